//! How the quorum's leader makes sure that it still leads, and so has the newest metadata.

use std::time::Duration;
use tokio::time::sleep;

use super::Voter;
use crate::cluster::{ClusterError, Decision, MetadataImage};

/// Between two looks whether a majority has answered.
const PAUSE: Duration = Duration::from_millis(50);

impl Voter {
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
        let mut metrics = self.raft.metrics();
        let confirmed = async {
            while !self.leads_alone() {
                // Makes Raft renew its metrics, which may be from before a pause of the process.
                metrics.mark_unchanged();
                self.raft.trigger().heartbeat().await.map_err(|_| ClusterError::Closed)?;
                metrics.changed().await.map_err(|_| ClusterError::Closed)?;

                let leader = metrics.borrow().current_leader;
                if leader != Some(self.network.member) {
                    return Err(ClusterError::NotLeader { leader: leader.map(|member| member.node_id) });
                }
                if self.has_quorum() {
                    break;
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

    /// The offset of the newest metadata, if a majority follows this node now. After a pause of the process, Raft's
    /// metrics still say what was true before it.
    pub async fn confirmed_offset(&self) -> Option<i64> {
        self.raft.ensure_linearizable().await.ok()?;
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

    /// As [`Self::confirmed_offset`], but waits for Raft's next heartbeats. For regular use: a check of its own makes
    /// openraft log an error for each voter that is down.
    pub async fn offset_after_heartbeat(&self) -> Option<i64> {
        let began = tokio::time::Instant::now();
        let mut metrics = self.raft.metrics();
        let last_index = metrics.borrow().last_log_index;
        loop {
            // Before the report is made, so that a pause of the process cannot make an old answer look new.
            let waited_ms = began.elapsed().as_millis();
            metrics.mark_unchanged();
            metrics.changed().await.ok()?;

            let now = metrics.borrow();
            if now.current_leader != Some(self.network.member) {
                return None;
            }
            let is_followed = now.millis_since_quorum_ack.is_some_and(|ms| u128::from(ms) < waited_ms);
            if is_followed && now.last_applied.map(|id| id.index) >= last_index {
                return Some(self.image().offset());
            }
        }
    }
}
