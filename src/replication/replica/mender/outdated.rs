//! A replica is **outdated** if its log ends before tombstones that are gone here, as after the restore of a backup.
//! Nothing tells its deleted keys from the others. So it is asked last, only for what nobody else has, and only if a
//! person allows it. Until then it counts as silent, so that nobody gives its records up.

use kafka_protocol::ResponseError;
use tracing::{error, warn};

use super::{Answer, Attempt, Undecided};
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::patch::Patch;
use crate::replica::partition::ReplicaError;
use crate::types::BrokerId;

impl Attempt<'_> {
    /// `None` if it does not answer. The ISR proves nothing: a broker that has gone back answers before the quorum has
    /// heard of that, and this node's metadata may be old.
    pub(super) async fn check_outdated(&mut self, source: BrokerId) -> Result<Option<bool>, ReplicaError> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::IsrIsUpToDate.is_back() && self.state.isr.contains(&source) {
            return Ok(Some(false));
        }

        if let Some(known) = self.is_outdated.get(&source) {
            return Ok(Some(*known));
        }

        let log = self.partition.log();
        let last_offset = log.purged_end()?.min(log.end_offset()) - 1;
        let Some(data) = self.fetch(source, last_offset, -1).await else { return Ok(None) };
        let is_outdated = match ResponseError::try_from_code(data.error_code) {
            Some(ResponseError::OffsetOutOfRange) => true,
            None | Some(ResponseError::CorruptMessage | ResponseError::OffsetMovedToTieredStorage) => false,
            Some(_) => return Ok(None),
        };
        self.is_outdated.insert(source, is_outdated);
        Ok(Some(is_outdated))
    }

    /// An outdated replica's values can come through a third replica, before that one has copied their tombstones.
    pub(super) fn may_have_outdated_values(&self) -> bool {
        OutdatedReplicaPolicy::of(&self.partition.config()) == OutdatedReplicaPolicy::Copy
            && !self.partition.damage().follows_replicas.is_empty()
    }

    /// Copies the tombstones and markers of outdated replicas. Returns false if one does not answer.
    ///
    /// Call it when nobody is asked for values any more. A batch of tombstones would hide that its values are missing.
    pub(super) async fn copy_deletions(&mut self, patch: &mut Patch) -> Result<bool, ReplicaError> {
        if self.needed_for_deletions.is_empty() {
            return Ok(true);
        }

        let mut with_deletions = patch.clone();
        with_deletions.takes_only_deletions = true;
        for source in self.needed_for_deletions.clone() {
            if self.copy_outdated(source, &mut with_deletions).await? == Answer::Silent {
                return Ok(false);
            }
        }

        *patch = with_deletions;
        Ok(true)
    }

    /// Adds the answers of those that are not among `answers`.
    pub(super) async fn ask_outdated(
        &mut self,
        patch: &mut Patch,
        answers: &mut Vec<(BrokerId, Answer)>,
    ) -> Result<(), ReplicaError> {
        for (source, is_outdated) in self.is_outdated.clone() {
            if is_outdated && answers.iter().all(|(id, _)| *id != source) {
                let answer = match OutdatedReplicaPolicy::of(&self.partition.config()) {
                    OutdatedReplicaPolicy::Wait => self.decline(source, patch).await?,
                    OutdatedReplicaPolicy::Copy => self.copy_outdated(source, patch).await?,
                    OutdatedReplicaPolicy::Ignore => Answer::Partial,
                };
                answers.push((source, answer));
            }
        }
        Ok(())
    }

    /// Takes nothing. A replica that would add nothing needs no decision.
    async fn decline(&mut self, source: BrokerId, patch: &Patch) -> Result<Answer, ReplicaError> {
        let mut trial = patch.clone();
        let answer = self.copy(source, &mut trial, Undecided::Take).await?;
        if trial.added_bytes() == patch.added_bytes() {
            return Ok(answer);
        }

        if self.partition.note_declined() {
            error!(topic = %self.partition.topic(), partition = self.partition.id().partition, offsets = ?patch.offsets, source, "only an outdated replica has these records, and deleted keys or aborted records could come back with them. Set ottla.outdated.replica.policy for the topic or for all brokers: copy takes them, and ignore lets `ottla store repair` give them up");
        }
        Ok(Answer::Silent)
    }

    async fn copy_outdated(&mut self, source: BrokerId, patch: &mut Patch) -> Result<Answer, ReplicaError> {
        // It never gets its markers. A person decides about all its values at once. But nobody is asked for its deletions,
        // and an aborted tombstone would delete a key.
        let takes_values = !patch.takes_only_deletions;
        let undecided = if takes_values { Undecided::Take } else { Undecided::LeaveOut };
        let bytes_before = patch.added_bytes();
        let answer = self.copy(source, patch, undecided).await?;
        if patch.added_bytes() > bytes_before {
            self.to_follow.push(source);
        }
        if patch.added_bytes() > bytes_before && takes_values {
            warn!(topic = %self.partition.topic(), partition = self.partition.id().partition, offsets = ?patch.offsets, source, "only an outdated replica has these records. Deleted keys or aborted records may come back with them");
        }
        Ok(answer)
    }
}
