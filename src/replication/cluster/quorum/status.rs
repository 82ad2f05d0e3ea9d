//! How the quorum fares, as DescribeQuorum tells it (KIP-595, KIP-836).

use uuid::Uuid;

use super::contacts::{Contacts, Follower};
use super::raft::{MemberId, RaftMetrics};
use crate::types::BrokerId;

/// One member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub id: BrokerId,
    /// Of the directory that its log is in; nil when this node does not know.
    pub directory_id: Uuid,
    /// The offset that its next log entry gets; -1 when this node does not know.
    pub log_end_offset: i64,
    /// Wall-clock milliseconds of the last answer from it; -1 when there was none.
    pub last_fetch_timestamp_ms: i64,
    /// When it last had the whole log; -1 when never.
    pub last_caught_up_timestamp_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// -1 when there is none.
    pub leader_id: BrokerId,
    pub leader_epoch: i32,
    /// The offset after the last entry that is committed.
    pub high_watermark: i64,
    pub voters: Vec<ReplicaStatus>,
    /// Controllers without a vote, and brokers.
    pub observers: Vec<ReplicaStatus>,
}

fn end_offset(last_index: Option<u64>) -> i64 {
    last_index.map_or(0, |index| i64::try_from(index).map_or(i64::MAX, |index| index.saturating_add(1)))
}

impl QuorumStatus {
    pub(crate) fn new(metrics: &RaftMetrics, own: MemberId, now_ms: i64, contacts: &Contacts) -> Self {
        let replica = |member: MemberId| {
            let id = member.node_id;
            if member == own {
                let log_end_offset = end_offset(metrics.last_log_index);
                let fresh = if metrics.current_leader == Some(own) { now_ms } else { -1 };
                return ReplicaStatus {
                    id,
                    directory_id: member.directory_id,
                    log_end_offset,
                    last_fetch_timestamp_ms: fresh,
                    last_caught_up_timestamp_ms: fresh,
                };
            }
            let matched =
                metrics.replication.as_ref().and_then(|replication| replication.get(&member)).copied().flatten();
            let last_contact = contacts.last_answer_ms(member).unwrap_or(-1);
            let matched_index = matched.map(|log_id| log_id.index);
            ReplicaStatus {
                id,
                directory_id: member.directory_id,
                log_end_offset: if metrics.replication.is_some() { end_offset(matched_index) } else { -1 },
                last_fetch_timestamp_ms: last_contact,
                last_caught_up_timestamp_ms: if matched_index >= metrics.last_log_index { last_contact } else { -1 },
            }
        };
        let membership = metrics.membership_config.membership();
        Self {
            leader_id: metrics.current_leader.map_or(-1, |leader| leader.node_id),
            leader_epoch: i32::try_from(metrics.current_term).unwrap_or(i32::MAX),
            high_watermark: end_offset(metrics.last_applied.map(|log_id| log_id.index)),
            voters: membership.voter_ids().map(replica).collect(),
            observers: membership.non_write_voter_ids().map(replica).collect(),
        }
    }

    /// Adds the brokers outside the quorum. `newest` is the metadata's newest offset. A log entry has one record or more, so a broker that is behind is shown a little
    /// too far behind.
    pub(crate) fn add_followers(&mut self, followers: Vec<Follower>, newest: i64) {
        let is_member = |id: BrokerId| self.voters.iter().chain(&self.observers).any(|replica| replica.id == id);
        let mut others: Vec<ReplicaStatus> = followers
            .into_iter()
            .filter(|follower| !is_member(follower.member.node_id))
            .map(|follower| ReplicaStatus {
                id: follower.member.node_id,
                directory_id: follower.member.directory_id,
                log_end_offset: (self.high_watermark - (newest - follower.offset).max(0)).max(0),
                last_fetch_timestamp_ms: follower.heard_at_ms,
                last_caught_up_timestamp_ms: follower.caught_up_at_ms,
            })
            .collect();
        others.sort_by_key(|replica| replica.id);
        self.observers.extend(others);
    }
}
