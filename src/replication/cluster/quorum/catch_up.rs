//! Whether a voter has caught up since its start: it has applied all that the quorum had committed at some moment since.
//!
//! Until then its image may be of any age, and may have rights that were taken away long ago.

use openraft::raft::AppendEntriesRequest;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::raft::{QuorumTypes, Raft, WatchReceiver};

#[derive(Default)]
pub struct CatchUp {
    /// The first commit index that a leader has told this node.
    told: OnceLock<u64>,
    is_done: AtomicBool,
}

/// The commit index in a leader's message. A new leader knows it only when it has committed an entry of its own term.
pub fn commit_index(request: &AppendEntriesRequest<QuorumTypes>) -> Option<u64> {
    let committed = request.leader_commit?;
    (committed.leader_id.term == request.vote.leader_id.term).then_some(committed.index)
}

impl CatchUp {
    /// A leader that this node accepts has told its [`commit_index`].
    pub fn leader_has_committed(&self, index: u64) {
        let _ = self.told.set(index);
    }

    /// `is_followed`: whether this node leads, and a majority has answered it lately.
    pub fn is_done(&self, raft: &Raft, is_followed: impl FnOnce() -> bool) -> bool {
        if self.is_done.load(Ordering::Relaxed) {
            return true;
        }
        let is_followed = is_followed();
        let metrics = raft.metrics();
        let now = metrics.borrow_watched();
        let Some(applied) = now.last_applied else { return false };
        let as_leader = is_followed && applied.leader_id.term == now.current_term;
        let is_done = as_leader || self.told.get().is_some_and(|told| applied.index >= *told);
        self.is_done.fetch_or(is_done, Ordering::Relaxed);
        is_done
    }
}

#[cfg(test)]
mod tests {
    use super::super::quorum_world::Quorum;
    use std::time::Duration;
    use tokio::time::sleep;

    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test(start_paused = true)]
    async fn a_voter_has_not_caught_up_before_it_meets_a_majority() {
        let quorum = Quorum::start(3).await;
        sleep(LONG).await;
        // One of them was the leader.
        for first in [1, 2, 3] {
            assert!(quorum.running().iter().all(|node| node.has_caught_up()));
            for node in [1, 2, 3] {
                quorum.down(node).await;
            }
            quorum.up(first).await;
            sleep(LONG).await;
            assert!(!quorum.node(first).has_caught_up(), "{first}");
            for node in [1, 2, 3].into_iter().filter(|node| *node != first) {
                quorum.up(node).await;
            }
            sleep(LONG).await;
        }
        let leader = quorum.leader().await.node_id();
        quorum.isolate(leader);
        quorum.down(leader).await;
        quorum.up(leader).await;
        sleep(LONG).await;
        assert!(!quorum.node(leader).has_caught_up());
    }
}
