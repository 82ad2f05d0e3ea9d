//! How the quorum's leader makes sure that it still leads, and so has the newest metadata.

use super::Voter;

impl Voter {
    /// The offset of the newest metadata, if a majority follows this node now. After a pause of the process, Raft's
    /// metrics still say what was true before it.
    pub async fn confirmed_offset(&self) -> Option<i64> {
        self.raft.ensure_linearizable().await.ok()?;
        Some(self.image().offset())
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
