//! A replica that **lags** can have records without the marker of their transaction, while compaction has removed all
//! traces of that transaction here (`log/patch/outcomes.rs`). Usually it gets the marker soon. But the damage of a leader
//! can keep the marker from it for ever. So it is asked last, and a person decides if nothing else helps.

use std::time::Duration;
use tracing::warn;

use super::{Answer, Attempt};
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::patch::Patch;
use crate::replica::partition::ReplicaError;
use crate::types::BrokerId;

/// A source counts as stuck if it answers, but gets no further for this long.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// What becomes of records whose transaction is open at the source, and may be aborted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Undecided {
    /// The source counts as silent, and [`Attempt::lagging`] names it.
    Wait,
    Take,
    LeaveOut,
}

impl Attempt<'_> {
    /// As [`Self::copy`], but it takes nothing from a source for whose markers it must wait. Otherwise the mender would
    /// depend on that source for the tombstones.
    pub(super) async fn copy_unless_lagging(
        &mut self,
        source: BrokerId,
        patch: &mut Patch,
        undecided: Undecided,
    ) -> Result<Answer, ReplicaError> {
        self.lagging.remove(&source);
        let mut trial = patch.clone();
        let answer = self.copy(source, &mut trial, undecided).await?;
        if self.lagging.contains(&source) {
            return Ok(answer);
        }

        if undecided == Undecided::Take && trial.added_bytes() > patch.added_bytes() {
            warn!(topic = %self.partition.topic(), partition = self.partition.id().partition, offsets = ?patch.offsets, source, "taking records from a replica that lacks the markers of their transactions. Aborted records may come back with them");
        }
        *patch = trial;
        Ok(answer)
    }

    pub(super) fn note_lagging(&mut self, source: BrokerId, high_watermark: i64, patch: &Patch) {
        self.lagging.insert(source);
        if self.leads() && self.partition.note_lagging_source(source, high_watermark) {
            warn!(topic = %self.partition.topic(), partition = self.partition.id().partition, offsets = ?patch.offsets, source, "a replica that lags has these records, but not the markers of their transactions, so they may be aborted. If it is stuck for a minute and no other replica helps, ottla.outdated.replica.policy decides: copy takes them, and ignore lets `ottla store repair` give them up");
        }
    }

    /// For a source that lags, after the others have given `answers`. A followed one must still give its tombstones.
    pub(super) fn last_resort(&self, patch: &Patch, answers: &[(BrokerId, Answer)], is_followed: bool) -> Undecided {
        let has = |wanted: Answer| answers.iter().any(|(_, answer)| *answer == wanted);
        let is_needed = is_followed || !(has(Answer::Whole) || self.is_confirmed(patch));
        let damage = self.partition.damage();
        let is_stuck = |id| damage.lagging_sources.get(id).is_some_and(|(_, since)| since.elapsed() >= STUCK_AFTER);
        if !is_needed || has(Answer::Silent) || !self.leads() || !self.lagging.iter().all(is_stuck) {
            return Undecided::Wait;
        }

        match OutdatedReplicaPolicy::of(&self.partition.config()) {
            OutdatedReplicaPolicy::Copy => Undecided::Take,
            // Only a repair gives records up. A refill would go on without them, and without a word.
            OutdatedReplicaPolicy::Ignore if patch.damage.is_some() || damage.has_holes => Undecided::LeaveOut,
            OutdatedReplicaPolicy::Ignore | OutdatedReplicaPolicy::Wait => Undecided::Wait,
        }
    }
}
