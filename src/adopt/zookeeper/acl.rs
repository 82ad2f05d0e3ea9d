//! The ACLs of znodes: those that Ottla gives, and what it concludes from those that it finds.

use bytes::BufMut;

use super::client::put_bytes;
use super::nodes::TOKENS;
use super::{Fault, text};
use crate::protocol::wire::Reader;

const READ: i32 = 1;
const ALL: i32 = 31;

/// Kafka hides these and all below them, because they have credentials.
const SENSITIVE: [&str; 3] = ["/config/users", "/config/brokers", TOKENS];

/// Who may change a new znode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    Open,
    /// All identities of the session, as with Kafka's `zookeeper.set.acl`. A session without any creates nothing.
    AsKafka,
    /// One identity, so that it has an [`Acl::sole_writer`]. A session without any creates an open znode.
    IfAuthenticated,
}

impl Protection {
    /// `path` is without the chroot. `user` has logged in with SASL.
    pub(super) fn encode(self, path: &str, user: Option<&str>) -> Vec<u8> {
        let mut entries = vec![match (self, user) {
            (Self::Open, _) => (ALL, "world", "anyone"),
            (Self::IfAuthenticated, Some(user)) => (ALL, "sasl", user),
            (Self::AsKafka | Self::IfAuthenticated, _) => (ALL, "auth", ""),
        }];
        if self != Self::Open && !SENSITIVE.iter().any(|root| path.starts_with(root)) {
            entries.push((READ, "world", "anyone"));
        }

        let mut out = Vec::new();
        out.put_u32(entries.len() as u32);
        for (permissions, scheme, id) in entries {
            out.put_i32(permissions);
            put_bytes(&mut out, scheme.as_bytes());
            put_bytes(&mut out, id.as_bytes());
        }
        out
    }
}

#[derive(PartialEq, Eq)]
pub struct Acl {
    /// All who may do more than read, as `SCHEME:ID`.
    writers: Vec<String>,
    /// Tells the znode from a later one with the same path.
    created_zxid: i64,
    /// How often the ACL was changed.
    version: i32,
    /// The owner of an ephemeral znode.
    pub session_id: i64,
}

impl Acl {
    pub(super) fn decode(answer: &[u8]) -> Result<Self, Fault> {
        let mut fields = Reader::new(answer, false);
        let mut writers = Vec::new();
        for _ in 0..fields.nullable_array("acl")?.unwrap_or(0) {
            let may_write = fields.i32("permissions")? & !READ != 0;
            let who = format!("{}:{}", text(&mut fields)?, text(&mut fields)?);
            writers.extend(may_write.then_some(who));
        }

        let created_zxid = fields.i64("czxid")?;
        fields.take(3 * 8 + 2 * 4, "mzxid, ctime, mtime, version and cversion")?;
        Ok(Self { writers, created_zxid, version: fields.i32("aversion")?, session_id: fields.i64("ephemeralOwner")? })
    }

    /// Whether it looks like the work of `zookeeper.set.acl=true`.
    pub(super) fn needs_authentication(&self) -> bool {
        self.writers.iter().all(|who| who.starts_with("sasl:") || who.starts_with("x509:"))
    }

    /// Who could ever change the znode, if that is a single SASL user or certificate.
    ///
    /// A changed ACL proves nothing: anybody can fill an open znode, and then give it to somebody else.
    pub fn sole_writer(&self) -> Option<&str> {
        let [writer] = self.writers.as_slice() else { return None };
        (self.version == 0 && self.needs_authentication()).then_some(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_acl_with_one_writer_is_trusted() {
        let acl = |writers: &str, version| Acl {
            writers: writers.split(' ').map(str::to_owned).collect(),
            created_zxid: 1,
            version,
            session_id: 0,
        };
        for writer in ["sasl:kafka", "x509:CN=a"] {
            assert_eq!(acl(writer, 0).sole_writer(), Some(writer));
            assert_eq!(acl(writer, 1).sole_writer(), None);
        }
        for writers in ["world:anyone", "digest:kafka", "sasl:kafka sasl:other"] {
            assert_eq!(acl(writers, 0).sole_writer(), None, "{writers}");
        }
    }
}
