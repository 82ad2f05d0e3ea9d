//! Who a caller is (Kafka's `KafkaPrincipal`).

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, LazyLock};

/// The only type of principals that Kafka's own login makes.
pub const USER: &str = "User";

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Principal {
    /// Case matters.
    pub kind: Arc<str>,
    pub name: Arc<str>,
}

/// The name of a caller that did not have to say who it is.
pub const ANONYMOUS: &str = "ANONYMOUS";

static NOBODY: LazyLock<Arc<Principal>> = LazyLock::new(|| Arc::new(Principal::user(ANONYMOUS)));

impl Principal {
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { kind: USER.into(), name: name.into() }
    }

    pub fn anonymous() -> Arc<Self> {
        Arc::clone(&NOBODY)
    }

    /// Reads `Type:name`. `None` if the colon is missing. Kafka also takes an empty type, which no caller has.
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        Some(Self { kind: kind.into(), name: name.into() })
    }

    /// For a type and a name from a client. ACLs match the whole text, so the type ends at its first colon, as there.
    pub fn from_parts(kind: &str, name: &str) -> Self {
        match kind.split_once(':') {
            Some((kind, start)) => Self { kind: kind.into(), name: format!("{start}:{name}").into() },
            None => Self { kind: kind.into(), name: name.into() },
        }
    }

    /// Whether this is the principal's text, as [`Self::parse`] reads it.
    pub fn is_written(&self, text: &str) -> bool {
        text.split_once(':') == Some((&self.kind, &self.name))
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_reads_as_it_is_written() {
        for text in ["User:alice", "User:CN=a,OU=b:c", "User:", "Group:x", ":x"] {
            assert_eq!(Principal::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(Principal::parse("alice"), None);
    }
}
