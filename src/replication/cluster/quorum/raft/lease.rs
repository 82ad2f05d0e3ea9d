//! How long a voter refuses to vote after it has heard of its leader.
//!
//! openraft has one lease for two rules. A voter refuses votes while it lasts, which must be short for a quick failover.
//! And a leader refuses writes if the majority takes longer than that to answer, which a slow disk or network would make
//! permanent. So openraft's lease never ends in practice, and this file applies a short one to votes. Nothing else
//! relies on a lease: reads ask the majority.

use openraft::Instant;
use openraft::errors::RaftError;
use openraft::raft::{VoteRequest, VoteResponse};
use std::time::Duration;

use super::rpc::Candidacy;
use super::{QuorumTypes, Raft};

/// openraft's lease, which is its longest election time-out.
pub const ENDLESS_MS: u64 = u32::MAX as u64;

/// Shorter than the time after which a process without its sockets counts as dead.
const VOTE_LEASE: Duration = Duration::from_millis(68);

/// Grants or refuses this node's vote.
///
/// # Errors
/// Raft has stopped.
pub async fn vote(raft: &Raft, candidacy: Candidacy) -> Result<VoteResponse<QuorumTypes>, RaftError<QuorumTypes>> {
    let expired_vote = raft.with_raft_state(|state| {
        let is_expired = state.vote_last_modified().is_none_or(|heard_at| heard_at.elapsed() > VOTE_LEASE);
        is_expired.then(|| *state.vote_ref())
    });

    // openraft ignores its lease for a request that names the voter's current vote as the one that hands over.
    let leadership_transfer_from = expired_vote.await?;
    let Candidacy { vote, last_log_id } = candidacy;
    raft.vote(VoteRequest { vote, last_log_id, leadership_transfer_from }).await
}
