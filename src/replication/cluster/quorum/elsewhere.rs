//! What others know about this node and it has forgotten: the quorum in which it was before its folder was emptied.
//!
//! Such a node must not begin a new quorum beside the old one. Its configuration may name no other node, but those that know it do not rest until they reach it:
//! the quorum's leader sends it the log, and every node opens its pulse to it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

use super::raft::MemberId;
use super::raft::message::{Introduction, Message, Request};
use crate::types::BrokerId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// The voters of a quorum, as its members and brokers name them.
    pub voters: BTreeMap<BrokerId, String>,
    /// A node that has this cluster's metadata.
    pub informed: Option<BrokerId>,
    /// A node that looks for this one under the identity of another folder, and its cluster.
    pub seeker: Option<(BrokerId, Arc<str>)>,
    /// Whether a seeker had this node's cluster id, but the id of another quorum.
    pub is_other_quorum: bool,
    /// The leader of another quorum of this cluster, if it counts this node among its members.
    pub leader: Option<BrokerId>,
}

#[derive(Default)]
pub struct Elsewhere {
    seen: Mutex<Seen>,
    /// Notified of every leader.
    pub news: Notify,
}

impl Elsewhere {
    pub fn seen(&self) -> Seen {
        self.seen.lock().clone()
    }

    /// This node is in a quorum with others now, whose former selves may still be spoken to.
    pub fn forget(&self) {
        *self.seen.lock() = Seen::default();
    }

    /// A node of an existing quorum has introduced itself.
    pub fn met(&self, other: &Introduction) {
        let mut seen = self.seen.lock();
        seen.informed = Some(other.member.node_id);
        seen.voters.extend(other.voters.iter().filter(|(id, _)| **id >= 0).map(|(id, address)| (*id, address.clone())));
        if !other.address.is_empty() {
            seen.voters.insert(other.member.node_id, other.address.clone());
        }
    }

    pub fn sought_by_other_quorum(&self, message: &Message) {
        self.seen.lock().is_other_quorum = true;
        self.sought(message.from, &message.cluster_id, &message.request, true);
    }

    /// Somebody has sent a message to a member that this node is not. `is_same_cluster`: the message names this node's cluster.
    pub fn sought(&self, from: MemberId, cluster_id: &Arc<str>, request: &Request, is_same_cluster: bool) {
        let mut seen = self.seen.lock();
        seen.seeker = Some((from.node_id, cluster_id.clone()));
        // Only who was elected sends these.
        if is_same_cluster && matches!(request, Request::Append(_) | Request::InstallSnapshot(_)) {
            seen.leader = Some(from.node_id);
            self.news.notify_one();
        }
    }
}
