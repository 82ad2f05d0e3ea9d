//! The archive wins: a replica that lacks archived records, or has others in their place, starts over from the archive.
//! Until `archive/recovery.rs` has done that, it does not lead or fetch.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Partition, ReplicaError};
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::cluster::{NO_LEADER, PartitionState};
use crate::log::LogError;
use crate::log::epochs::Epochs;
use crate::log::partition_log::History;
use crate::log::removal::Reason;
use crate::protocol::end_marker::EndMarker;
use crate::types::LeaderEpoch;

/// How often a follower or a coordinator looks whether the recovery has ended.
pub(super) const RECOVERY_CHECK: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Recovery {
    /// The state from the image, while it names this broker as leader and the broker does not lead yet. Locked before the
    /// leadership.
    elected: Mutex<Option<Box<PartitionState>>>,
    /// This follower waits to start over at the archive's end.
    skips_archive: AtomicBool,
}

impl Partition {
    /// Applies the partition's state from the image. If this broker becomes the leader, a new epoch begins at the end of
    /// its log. No append runs at the same time.
    pub fn set_leadership(&self, state: &PartitionState) {
        let Some(known) = self.known_archive() else { return self.apply_leadership(state, false) };
        let mut elected = self.recovery.elected.lock();
        // Another broker may have led in between, in epochs that this one never saw.
        let before = self.leadership();
        let begins = state.leader == self.broker_id
            && (before.leader, before.leader_epoch) != (state.leader, state.leader_epoch);
        let may_differ = |chain| self.may_diverge_from(chain) || self.has_missed_history_of(chain) != Ok(false);
        let may_lack = || {
            self.log.lasting_end_offset() < known.archive.end_offset()
                || known.archive.chain.as_ref().is_some_and(may_differ)
                || !self.lost_markers(&known.archive).is_ok_and(|markers| markers.is_empty())
        };
        let was_waiting = elected.take().is_some();
        if begins && (was_waiting || may_lack()) {
            *elected = Some(Box::new(state.clone()));
            self.apply_leadership(&PartitionState { leader: NO_LEADER, ..state.clone() }, false);
            known.archiving.to_recover.add(self.id());
        } else {
            self.apply_leadership(state, false);
        }
    }

    /// Whether the log has another leader epoch at the chain's end. That proves nothing: a replica that has copied a
    /// compacted log does not know where each epoch began.
    pub(crate) fn may_diverge_from(&self, chain: &Chain) -> bool {
        chain.end_epoch.is_some() && self.log.epoch_at(chain.end_offset() - 1) != Ok(chain.end_epoch)
    }

    /// Whether this log has missed both a rewind and the leader of the chain's last upload.
    pub(crate) fn has_missed_history_of(&self, chain: &Chain) -> Result<bool, LogError> {
        if !self.was_rewound_after(0) {
            return Ok(false);
        }

        let latest_epoch = self.log.latest_epoch()?.map_or(0, |latest| latest.epoch);
        Ok(latest_epoch < chain.newest.segment.leader_epoch && self.was_rewound_after(latest_epoch))
    }

    /// Every transaction that begins in the archive had a committed marker. Returns those that are open in this log: the
    /// first offset, and a marker that would abort it.
    pub(crate) fn lost_markers(&self, archive: &Archive) -> Result<Vec<(i64, EndMarker)>, LogError> {
        let archived = archive.start_offset..archive.end_offset();
        let open = self.log.producers()?.into_iter().filter_map(|(producer_id, entry)| {
            let first_offset = entry.current_txn_first_offset.filter(|offset| archived.contains(offset))?;
            let (producer_epoch, coordinator_epoch) = (entry.producer_epoch.max(0), entry.coordinator_epoch);
            Some((first_offset, EndMarker { producer_id, producer_epoch, coordinator_epoch, committed: false }))
        });
        Ok(open.collect())
    }

    /// The high watermark, also of an only replica that does not lead yet.
    pub(crate) fn committed_end(&self) -> i64 {
        if self.leadership().replicas == 1 { self.log.end_offset() } else { self.high_watermark() }
    }

    /// The epoch in which this broker will lead when its log agrees with the archive.
    pub fn elected_in(&self) -> Option<LeaderEpoch> {
        self.recovery.elected.lock().as_ref().map(|state| state.leader_epoch)
    }

    /// Returns when this broker does not wait any more to lead in this epoch.
    pub async fn recovered(&self, leader_epoch: LeaderEpoch) {
        while self.elected_in() == Some(leader_epoch) && !self.is_gone() {
            tokio::time::sleep(RECOVERY_CHECK).await;
        }
    }

    /// The log agrees with the archive. Does nothing if the epoch is over.
    pub(crate) fn begin_to_lead(&self, leader_epoch: LeaderEpoch) {
        let mut elected = self.recovery.elected.lock();
        if let Some(state) = elected.take_if(|state| state.leader_epoch == leader_epoch && !self.is_gone()) {
            self.apply_leadership(&state, true);
            self.pending_changes.change.add(self.id());
        }
    }

    /// If this follower's log ends within the archive, it copies only the tail (KIP-1023).
    pub(crate) fn skip_archive(&self) {
        if let Some(known) = self.known_archive()
            && known.archive.tiered().is_some_and(|chain| self.log.end_offset() < chain.end_offset())
        {
            self.recovery.skips_archive.store(true, Ordering::Release);
            known.archiving.to_recover.add(self.id());
        }
    }

    pub(crate) fn skips_archive(&self) -> bool {
        self.recovery.skips_archive.load(Ordering::Acquire)
    }

    /// The follower fetches again, from wherever its log ends.
    pub(crate) fn end_skipping(&self) {
        self.recovery.skips_archive.store(false, Ordering::Release);
    }

    /// Removes all records, and continues at `offset`. Fails unless the epoch holds and this broker does not lead.
    pub(crate) async fn start_over(
        &self,
        leader_epoch: LeaderEpoch,
        offset: i64,
        history: History,
        reason: Reason,
    ) -> Result<(), ReplicaError> {
        let queued = {
            let _unchanged = self.check_follower(leader_epoch)?;
            if reason.is_local() {
                self.note_upload()?;
            }
            self.log.start_over_with(offset, history, reason)
        };
        queued.await?;
        self.commit_archived(offset);
        Ok(())
    }

    /// Removes the epochs without records. Fails as [`Self::start_over`] does.
    pub(crate) async fn drop_empty_epochs(&self, leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        let queued = {
            let _unchanged = self.check_follower(leader_epoch)?;
            self.log.truncate(self.log.end_offset())
        };
        Ok(queued.await?)
    }

    /// The log is downloaded. Fails as [`Self::start_over`] does.
    pub(crate) fn end_download(
        &self,
        leader_epoch: LeaderEpoch,
        end_offset: i64,
        epochs: Epochs,
    ) -> Result<(), ReplicaError> {
        let _unchanged = self.check_follower(leader_epoch)?;
        self.log.replace_epochs(epochs)?;
        self.commit_archived(end_offset);
        Ok(())
    }

    /// What is in the archive is committed.
    pub(crate) fn commit_archived(&self, end_offset: i64) {
        self.progress.written.with_reached(|written| self.progress.commit(end_offset.min(written), 0));
    }
}
