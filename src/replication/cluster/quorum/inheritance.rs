//! The metadata that a new quorum takes over from Apache Kafka.
//!
//! Each voter brings what its own folder has, and some have stopped earlier than others. So the first leader asks all of
//! them, and writes the newest in the entry that creates the cluster. No image has the cluster without its ACLs.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::raft::message::{Refusal, Request, Response};
use super::raft::network::{Network, TransportError};
use super::raft::{Raft, WatchReceiver};
use crate::cluster::ClusterError;
use crate::cluster::metadata::record::Record;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inheritance {
    /// The epoch and the end offset of KRaft's log, or 0 and ZooKeeper's zxid. The highest has all that was committed.
    pub position: (i32, i64),
    /// They follow the first records of a new cluster.
    pub records: Vec<Record>,
}

impl Inheritance {
    /// KRaft gets its first users only when it is formatted. So a first user that it lacks now has been deleted, unless
    /// it was formatted without any and has none. With ZooKeeper, Bitnami's image creates them at each start.
    pub(in crate::cluster) fn has_all_users(&self) -> bool {
        let (kraft_epoch, _) = self.position;
        kraft_epoch > 0 && self.records.iter().any(|record| matches!(record, Record::ScramCredentialChanged { .. }))
    }
}

/// The newest inheritance of all voters.
///
/// # Errors
/// When there is one, and a voter that may have a newer one does not answer. Also when no majority answers: this node
/// may only have lost its disk.
pub(crate) async fn newest(
    own: Option<Arc<Inheritance>>,
    raft: &Raft,
    network: &Network,
) -> Result<Option<Arc<Inheritance>>, ClusterError> {
    let members = raft.server_metrics().borrow_watched().membership_config.clone();
    let others = members.nodes().filter(|(member, _)| {
        member.node_id != network.member.node_id && members.voter_ids().any(|voter| voter == **member)
    });
    let others: Vec<_> = others.map(|(member, node)| (member.node_id, node.addr.clone())).collect();
    let (mut found, mut silent, voters) = (Vec::from_iter(own), Vec::new(), others.len() + 1);
    for (node, address) in others {
        match network.ask(node, &address, None, Request::Inheritance).await {
            Ok(Response::Inheritance(other)) => found.extend(other),
            Err(TransportError::Refused { refusal: Refusal::Unreadable { .. }, .. }) => {}
            _ => silent.push(node),
        }
    }
    match silent.first().copied().filter(|_| !found.is_empty() || 2 * silent.len() >= voters) {
        Some(node) => {
            tracing::warn!(node, "the new cluster waits for this voter, which may have adopted metadata of Kafka");
            Err(ClusterError::TimedOut { what: format!("asking node {node} for its metadata of Kafka").into() })
        }
        None => Ok(found.into_iter().max_by_key(|inheritance| inheritance.position)),
    }
}
