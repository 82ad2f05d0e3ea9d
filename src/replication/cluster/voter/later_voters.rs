//! Keeps an only voter from following another leader. If there is one, this node's disk went back to the time before
//! the others got their votes, and their log would replace what this node has committed since.

use super::Voter;
use crate::cluster::quorum::raft::message::Request;
use crate::cluster::quorum::raft::{LogId, MemberId, Vote};

impl Voter {
    /// Tells the witness of a leader that this node cannot have elected.
    pub(super) async fn notice_later_leader(&self, from: MemberId, request: &Request) {
        let leader_id = match request {
            Request::Append(append) => append.vote.leader_id,
            Request::InstallSnapshot(chunk) => chunk.vote.leader_id,
            _ => return,
        };
        let Some((since, own_vote)) = self.alone().await else { return };

        // A member with a lower vote may be a former leader. This node asks it when it sends entries there.
        if leader_id > own_vote.leader_id || (self.members.is_stranger(from) && leader_id > since.leader_id) {
            self.contacts().witness.hear_of_other_voters(LogId { leader_id, ..since });
        }
    }

    /// An only voter can always elect itself. With a vote for another node, it would not notice a later leader.
    pub(super) async fn withholds_vote(&self, request: &Request) -> bool {
        matches!(request, Request::Vote(_)) && self.alone().await.is_some()
    }

    /// Since which entry this node is the only voter, and its vote. Asks Raft itself, because its metrics lag behind.
    async fn alone(&self) -> Option<(LogId, Vote)> {
        // A voter that copies the log anew passes the time when it was alone.
        if self.proposals.watch.is_below_floor() {
            return None;
        }
        let since = self.contacts().witness.alone_since()?;

        let member = self.network.member;
        let vote = self.raft.with_raft_state(move |state| {
            let is_only_voter = state.membership_state.effective().voter_ids().eq([member]);
            is_only_voter.then(|| *state.vote_ref())
        });
        Some((since, vote.await.ok()??))
    }
}
