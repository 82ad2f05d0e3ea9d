//! Ottla's znodes, below the chroot of `zookeeper.connect`.
//!
//! ```text
//! /ottla/brokers/ID   ephemeral: a running broker
//! /ottla/founder      ephemeral: its owner may begin a quorum, if no broker runs
//! /ottla/session-ID   ephemeral: shows a session the name of its own certificate
//! /ottla/begun-ID     stays: that quorum was begun here, so this ZooKeeper has seen all who joined it
//! /ottla/several      stays: a cluster of several brokers has been here
//! ```
//!
//! With `zookeeper.set.acl=true`, only the brokers can change them. But anybody can create a znode with any ACL, so an entry
//! is trusted only if `/ottla/brokers` has always been closed, too.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::note::Note;
use crate::types::BrokerId;
use crate::zookeeper::acl::{Acl, Protection};
use crate::zookeeper::client::{Lifetime, Session, is_denied};
use crate::zookeeper::connector::Connector;

const BROKERS: &str = "/ottla/brokers";
const FOUNDER: &str = "/ottla/founder";
const BEGUN: &str = "/ottla/begun-";
const PROBE: &str = "/ottla/session-";
const SEVERAL: &str = "/ottla/several";

/// The entry of a killed broker stays for this time.
const SESSION_MS: i32 = 6000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub note: Note,
    /// Whether it is in its quorum, so that others can join.
    pub has_joined: bool,
    /// For clients that know only ZooKeeper's address.
    pub listeners: Vec<String>,
    /// Whether it may direct the broker that has read it. Otherwise it only shows that somebody is there.
    #[serde(skip)]
    pub is_trusted: bool,
}

impl Entry {
    pub fn new(note: Note, listeners: Vec<String>) -> Self {
        Self { note, has_joined: false, listeners, is_trusted: true }
    }
}

/// Which entries a session trusts.
#[derive(PartialEq, Eq)]
enum Trust {
    All,
    /// Those that only its own identity can have written, as `SCHEME:ID`.
    Closed(String),
    /// It needs closed ones, but has no identity.
    Nothing,
}

pub(super) struct Board {
    session: Session,
    trust: Trust,
    is_founder: bool,
    /// What this session has written about its broker.
    posted: Option<Entry>,
}

impl Board {
    pub fn open(connector: &Connector) -> io::Result<Self> {
        let mut session = connector.open(SESSION_MS)?;
        let trust = if !connector.is_protected() {
            Trust::All
        } else if session.user().is_some() || connector.uses_tls() {
            session.protection = Protection::IfAuthenticated;
            own_identity(&mut session)?.map_or(Trust::Nothing, Trust::Closed)
        } else {
            Trust::Nothing
        };
        Ok(Self { session, trust, is_founder: false, posted: None })
    }

    pub fn login_failure(&self) -> Option<&str> {
        self.session.login_failure()
    }

    /// Why an entry is not trusted, and what helps.
    pub fn describe_distrust(&self) -> String {
        let login = self.session.describe_login();
        match self.trust {
            Trust::Nothing => format!(
                "Ottla cannot protect its znodes ({login}). Let all brokers log in at a real ZooKeeper, with the same user or certificate subject"
            ),
            Trust::All | Trust::Closed(_) => format!(
                "others may have written to {BROKERS} ({login}). Stop all brokers, delete what is left in that znode, and start them with this setting and the same login"
            ),
        }
    }

    /// The ACL, if this session cares about it, and only the brokers could ever change the znode.
    fn closed_acl(&mut self, path: &str) -> io::Result<Option<Acl>> {
        let Trust::Closed(identity) = &self.trust else { return Ok(None) };
        Ok(self.session.acl(path)?.filter(|acl| acl.sole_writer() == Some(identity.as_str())))
    }

    pub fn entries(&mut self) -> io::Result<Vec<Entry>> {
        let parent = self.closed_acl(BROKERS)?;
        let mut entries = Vec::new();
        for id in self.session.children(BROKERS)? {
            let path = format!("{BROKERS}/{id}");
            // One bad entry must not hide the others. It still keeps a quorum from beginning.
            let Some(entry) = self.session.data(&path)?.and_then(|data| serde_json::from_slice::<Entry>(&data).ok())
            else {
                continue;
            };

            // Somebody may have replaced the parent while it was empty.
            let is_closed =
                parent.is_some() && self.closed_acl(&path)?.is_some() && self.closed_acl(BROKERS)? == parent;
            entries.push(Entry { is_trusted: is_closed || self.trust == Trust::All, ..entry });
        }
        Ok(entries)
    }

    /// A start without the login leaves an open parent. The next entry creates a closed one.
    fn remove_open_parent(&mut self) -> io::Result<()> {
        if matches!(self.trust, Trust::Closed(_)) && self.closed_acl(BROKERS)?.is_none() {
            // ZooKeeper refuses this while there are entries. Then nobody trusts them.
            let _ = self.session.delete(BROKERS);
        }
        Ok(())
    }

    /// What shows other brokers to a session that may only read.
    pub fn evidence_of_others(&mut self, own_id: BrokerId) -> Option<String> {
        let entries = self.entries().unwrap_or_default();
        if let Some(other) = entries.iter().find(|entry| entry.note.node_id != own_id || entry.note.is_reachable()) {
            Some(format!("broker {} uses that ZooKeeper", other.note.node_id))
        } else if self.had_several().unwrap_or(false) || self.kafkas_with_data().is_ok_and(|ids| ids.len() > 1) {
            Some("several brokers have used that ZooKeeper".to_owned())
        } else {
            None
        }
    }

    /// Whether this session may begin a quorum.
    pub fn may_found(&mut self) -> io::Result<bool> {
        self.is_founder = self.is_founder || self.session.create(FOUNDER, &[], Lifetime::Ephemeral)?;
        // After a write, this server of an ensemble also has all earlier ones.
        Ok(self.is_founder && self.session.children(BROKERS)?.is_empty())
    }

    /// Returns false if another session has the broker's id.
    pub fn post(&mut self, entry: &Entry) -> io::Result<bool> {
        if self.posted.as_ref() == Some(entry) {
            return Ok(true);
        }

        if self.posted.is_none() {
            self.remove_open_parent()?;
        }

        let path = format!("{BROKERS}/{}", entry.note.node_id);
        let data = serde_json::to_vec(entry)?;
        if self.posted.is_some() {
            self.session.set_data(&path, &data)?;
        } else if !self.session.create(&path, &data, Lifetime::Ephemeral)? {
            return Ok(false);
        }
        self.posted = Some(entry.clone());

        if !entry.note.is_alone() {
            self.session.create(SEVERAL, &[], Lifetime::Persistent)?;
        }
        Ok(true)
    }

    pub fn note_beginning(&mut self, note: &Note) -> io::Result<()> {
        let Some(founding) = note.founding else { return Ok(()) };
        self.session.create(&format!("{BEGUN}{}", founding.id), &[], Lifetime::Persistent).map(drop)
    }

    /// Whether nobody has ever joined this broker. A ZooKeeper that has lost its data cannot tell.
    pub fn proves_single(&mut self, note: &Note) -> io::Result<bool> {
        let Some(founding) = note.founding else { return Ok(false) };
        Ok(self.session.data(&format!("{BEGUN}{}", founding.id))?.is_some() && !self.had_several()?)
    }

    pub fn had_several(&mut self) -> io::Result<bool> {
        Ok(self.session.data(SEVERAL)?.is_some())
    }

    pub fn kafkas_cluster_id(&mut self) -> io::Result<Option<String>> {
        #[derive(Deserialize)]
        struct Cluster {
            id: String,
        }
        self.session.data("/cluster/id")?.map(|data| Ok(serde_json::from_slice::<Cluster>(&data)?.id)).transpose()
    }

    pub fn running_kafkas(&mut self) -> io::Result<Vec<BrokerId>> {
        self.session.running_kafkas()
    }

    /// The brokers to which Kafka has given replicas.
    pub fn kafkas_with_data(&mut self) -> io::Result<BTreeSet<BrokerId>> {
        #[derive(Deserialize)]
        struct Topic {
            partitions: BTreeMap<i32, Vec<BrokerId>>,
        }
        let mut brokers = BTreeSet::new();
        for name in self.session.children("/brokers/topics")? {
            if let Some(data) = self.session.data(&format!("/brokers/topics/{name}"))? {
                brokers.extend(serde_json::from_slice::<Topic>(&data)?.partitions.into_values().flatten());
            }
        }
        Ok(brokers)
    }
}

/// Only ZooKeeper knows how it spells a certificate's subject. The ACL of a new znode shows that.
fn own_identity(session: &mut Session) -> io::Result<Option<String>> {
    if let Some(user) = session.user() {
        return Ok(Some(format!("sasl:{user}")));
    }

    let path = format!("{PROBE}{}", uuid::Uuid::new_v4());
    match session.create(&path, &[], Lifetime::Ephemeral) {
        // It must still see the others, or it would begin a second cluster.
        Err(error) if is_denied(&error) => return Ok(None),
        created => created?,
    };

    // Whoever owns the parent can replace the znode, but not with one of this session.
    let acl = session.acl(&path)?.filter(|acl| acl.session_id == session.id);
    Ok(acl.and_then(|acl| acl.sole_writer().map(str::to_owned)))
}

impl Drop for Board {
    fn drop(&mut self) {
        self.session.close();
    }
}
