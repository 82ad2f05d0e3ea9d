//! How the quorum's leader makes sure that it still leads, and so has the newest metadata.

use openraft::{Instant, LinearizerOption};
use std::time::Duration;
use tokio::time::sleep;

use super::Voter;
use crate::cluster::quorum::raft::WatchReceiver;
use crate::cluster::{ClusterError, Decision, MetadataImage};

/// Between two looks whether a majority has answered.
const PAUSE: Duration = Duration::from_millis(50);

/// A leader whom no majority has answered for this long may have a successor.
const QUORUM_ANSWER: Duration = Duration::from_secs(1);

impl Voter {
    /// Whether this node leads the quorum, and no other one can lead it by now.
    pub fn has_quorum(&self) -> bool {
        if self.leads_alone() {
            return true;
        }

        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        now.current_leader == Some(self.network.member)
            && now.last_quorum_acked.is_some_and(|acked_at| acked_at.elapsed() < QUORUM_ANSWER)
    }

    /// As [`Self::propose`]. But "there is nothing to do" also needs the majority: a leader that is cut off would
    /// acknowledge the undoing of a change that it has never seen.
    ///
    /// # Errors
    /// As there.
    pub async fn propose_for_client<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    ) -> Result<(T, i64), ClusterError> {
        let ((reply, has_changed), offset) = self.propose(|image| decide(image).noting_change()).await?;
        if !has_changed {
            self.confirm_leadership().await?;
        }
        Ok((reply, offset))
    }

    /// Returns when no other node can lead the quorum.
    ///
    /// # Errors
    /// Another node leads, or the majority is missing.
    pub async fn confirm_leadership(&self) -> Result<(), ClusterError> {
        let confirmed = async {
            while !self.has_quorum() {
                self.health().map_err(|_| ClusterError::Closed)?;
                let leader = self.raft.metrics().borrow_watched().current_leader;
                if leader != Some(self.network.member) {
                    return Err(ClusterError::NotLeader { leader: leader.map(|member| member.node_id) });
                }
                sleep(PAUSE).await;
            }
            Ok(())
        };

        tokio::select! {
            biased;
            confirmed = confirmed => confirmed,
            missing = self.majority.lost() => Err(ClusterError::TimedOut { what: missing.into() }),
        }
    }

    /// The offset of the newest metadata, if a majority answers a new heartbeat of this node.
    pub async fn confirmed_offset(&self) -> Option<i64> {
        let new_heartbeat = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(QUORUM_ANSWER);
        let confirmed = self.raft.get_read_linearizer(new_heartbeat).await.ok()?;
        confirmed.await_ready(&self.raft).await.ok()?;
        Some(self.image().offset())
    }

    /// Whether the quorum has lost metadata, given that another node has them up to this offset. Only a voter that leads
    /// alone decides that.
    pub(super) async fn has_lost_metadata(&self, offset: i64) -> bool {
        if offset <= self.image().offset() || !self.leads_alone() {
            return false;
        }
        // Other nodes can get a committed entry before this one has published it.
        self.confirmed_offset().await.is_some_and(|newest| offset > newest)
    }
}
