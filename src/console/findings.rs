//! The findings of `/why`, with how bad each is and what it is about.

use serde::{Deserialize, Serialize};

use crate::status::why;
use crate::types::BrokerId;

/// Normal states.
const HARMLESS: &[&str] = &[
    "at_log_end",
    "behind",
    "below_min_bytes",
    "bucket_backlog",
    "catching_up",
    "empty_group",
    "first_rebalance",
    "keeping_pace",
    "no_partitions",
    "stable_group",
    "waiting_for_target",
];
/// Records are lost, or cannot be read or written.
const SEVERE: &[&str] = &[
    "bucket_lost_object",
    "bucket_not_set",
    "bucket_recovery",
    "bucket_unavailable",
    "connector_failed",
    "lost_to_budget",
    "low_space",
    "no_quorum",
    "node_down",
    "offline_log_directory",
    "offline_partitions",
    "partitions_not_created",
    "read_only_store",
    "uploads_blocked",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Error,
    Warning,
    Info,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum About {
    Node,
    Topic,
    Group,
    Client,
    /// With an empty name: Kafka Connect as a whole.
    Connector,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub level: Level,
    about: About,
    name: String,
    /// The node that is down, if this only follows from that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caused_by_node: Option<BrokerId>,
    #[serde(flatten)]
    pub said: why::Finding,
}

impl About {
    pub fn found(self, name: impl ToString, said: why::Finding) -> Finding {
        let level = match &*said.what {
            what if HARMLESS.contains(&what) => Level::Info,
            what if SEVERE.contains(&what) => Level::Error,
            _ => Level::Warning,
        };
        Finding { level, about: self, name: name.to_string(), caused_by_node: None, said }
    }

    pub fn says(self, name: impl ToString, what: &'static str, sentence: String, advice: &str) -> Finding {
        self.found(name, why::Finding { what: what.into(), sentence, advice: advice.to_owned(), certain: true })
    }
}
