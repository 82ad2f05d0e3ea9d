//! What a node that starts with `--join` asks the active controller.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::types::BrokerId;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// From its configuration or its log directories.
    pub cluster_id: Option<String>,
    pub node_id: Option<BrokerId>,
    /// Of its controller listener. A node that is only a broker has none.
    pub address: Option<String>,
    pub past: Past,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Past {
    /// It has no metadata. A repeated question has the same ticket, and gets the same id.
    New { ticket: Uuid },
    /// It has metadata, maybe of a cluster of its own. Containers share a default cluster id, so that proves nothing.
    Used { directory_id: Uuid },
    /// It has joined before, and only asks where the controllers are now.
    Joined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinAnswer {
    Welcome(Welcome),
    /// Why it has to ask again later.
    Wait(String),
    /// The cluster's format version has no record for ids. The text says how to raise it.
    OldFormat(String),
    /// It belongs to another cluster.
    Stranger,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub cluster_id: String,
    pub node_id: BrokerId,
    /// The addresses of the other voters.
    pub controllers: Vec<String>,
}
