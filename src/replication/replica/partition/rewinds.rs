//! A rewound partition goes on without its newest committed records (`cluster/decide/rewinds.rs`). A replica that was
//! away may have them, until its log has matched that of a later leader.

use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

use super::{Partition, ReplicaError, rows};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::log::LogError;
use crate::store::Replacement;
use crate::types::LeaderEpoch;

/// The other partitions of the same leader wait meanwhile, and the disk may be full.
const STORED_WITHIN: Duration = Duration::from_secs(5);

impl Partition {
    /// Takes [`crate::cluster::MetadataImage::rewound_in`], before the leadership of the same image.
    pub fn set_rewound_in(&self, leader_epoch: Option<LeaderEpoch>) {
        self.rewound_in.store(leader_epoch.unwrap_or(0), Ordering::Release);
    }

    /// Takes [`MetadataImage::lost_tails_of`], before the leadership of the same image.
    pub(in crate::replica) fn set_lost_tails(&self, tails: &[LostTail]) {
        *self.lost_tails.lock() = tails.into();
    }

    /// Takes whether the image has the registration of this process, before its leadership.
    pub(in crate::replica) fn set_registered(&self, is_registered: bool) {
        self.is_registered.store(is_registered, Ordering::Release);
    }

    pub(in crate::replica) fn is_registered(&self) -> bool {
        self.is_registered.load(Ordering::Acquire)
    }

    /// Whether a later leader than that of this epoch has gone on without committed records.
    pub(crate) fn was_rewound_after(&self, leader_epoch: LeaderEpoch) -> bool {
        self.rewound_in.load(Ordering::Acquire) > leader_epoch.max(0)
    }

    /// The offset to which the log was last rewound. Committed records that followed may be lost. May block for an index read.
    pub fn rewound_to(&self) -> Result<Option<i64>, LogError> {
        let leader_epoch = self.rewound_in.load(Ordering::Acquire);
        if leader_epoch == 0 {
            return Ok(None);
        }

        let end = self.log.end_offset_for_epoch(leader_epoch - 1)?;
        Ok(Some(end.map_or_else(|| self.log.end_offset(), |(_, offset)| offset)))
    }

    /// The high watermark, without the records that a queued truncation removes.
    pub fn lasting_high_watermark(&self) -> i64 {
        self.high_watermark().min(self.log.lasting_end_offset())
    }

    /// As [`Self::shared_epoch_end`]. If the metadata have forgotten where the consumer's log had left this one, it reads
    /// everything again.
    pub fn epoch_end_for_consumer(
        &self,
        image: &MetadataImage,
        requested: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
        let Some((epoch, end_offset)) = self.shared_epoch_end(image, requested)? else { return Ok(None) };
        let is_unknown = epoch < requested && image.forgotten_loss_epochs(&self.id()).contains(&requested);
        Ok(Some((epoch, if is_unknown { self.start_offset().min(end_offset) } else { end_offset })))
    }

    /// Up to where this log has the records that the partition had in this epoch. After a second unclean election, this
    /// can be the log from before the first one. Only the metadata know where the one in between had left it.
    pub fn shared_epoch_end(
        &self,
        image: &MetadataImage,
        requested: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, i64)>, LogError> {
        let Some((epoch, end_offset)) = self.log.end_offset_for_epoch(requested)? else { return Ok(None) };
        // The next epoch begins behind queued records, but a kill can still take those.
        let end_offset = end_offset.min(self.log.lasting_end_offset());
        let missed = image.lowest_resumption(&self.id(), epoch.saturating_add(1)..=requested);
        // Below the start, `auto.offset.reset` could send the consumer to the end.
        Ok(Some((epoch, missed.map_or(end_offset, |offset| offset.max(self.start_offset()).min(end_offset)))))
    }

    /// For a leader: the first offset that was written after the loss in this epoch. A higher log start trims the log's
    /// epochs, so the start of the current epoch counts too.
    pub fn resumed_at(&self, image: &MetadataImage, lost_in: LeaderEpoch) -> Result<Option<i64>, LogError> {
        // A change of the leader sets both under this lock.
        let own_start = {
            let leadership = self.leadership.read();
            (leadership.leader == self.broker_id).then(|| self.epoch_start_offset.load(Ordering::Acquire))
        };
        let shared_end = self.shared_epoch_end(image, lost_in - 1)?;
        Ok(shared_end.zip(own_start).map(|((_, offset), own_start)| offset.min(own_start)))
    }

    /// The leader of this epoch has all records of this log.
    pub(super) fn note_match(&self, leader_epoch: LeaderEpoch) {
        let before = self.matched_epoch.swap(leader_epoch, Ordering::Relaxed);
        let has_passed = |last: &LostTail| before < last.leader_epoch && last.leader_epoch <= leader_epoch;
        if before < leader_epoch && self.lost_tails.lock().last().is_some_and(has_passed) {
            // If this fails, the replica only keeps more than it must.
            let _ = self.log.store_rows(vec![rows::row(rows::MATCHED_EPOCH, Some(leader_epoch.into()))]);
        }
    }

    /// The last epoch of [`Self::note_match`] since the start of the process.
    pub(in crate::replica) fn matched_epoch(&self) -> LeaderEpoch {
        self.matched_epoch.load(Ordering::Relaxed)
    }

    /// As [`Self::matched_epoch`], with what earlier processes have stored. May block for an index read.
    pub(in crate::replica) fn read_matched_epoch(&self) -> Result<LeaderEpoch, LogError> {
        let place = self.log.place();
        Ok(rows::matched_epoch(&*place.store, place.local_id)?.unwrap_or(0).max(self.matched_epoch()))
    }

    /// Whether this log may have records that the partition has lost. May block for an index read.
    pub(crate) fn has_missed_rewind(&self) -> bool {
        self.was_rewound_after(self.matched_epoch()) && self.was_rewound_after(self.read_matched_epoch().unwrap_or(0))
    }

    /// As [`Self::has_missed_rewind`], but a power failure of the only replica in sync counts too, if the partition may
    /// have gone on below this log's end. That disk may have gone back far, for example to a snapshot.
    pub(crate) fn has_missed_loss(&self) -> bool {
        self.has_missed_loss_at(i64::MAX)
    }

    /// The same for a log that differs from its leader's from `cut` on. If the partition went on above that, the
    /// records from there on were discarded before.
    pub(crate) fn has_missed_loss_at(&self, cut: i64) -> bool {
        let last_offset = cut.min(self.log.end_offset() - 1);
        let is_within = |tail: &&LostTail| tail.may_include(last_offset);
        let lost_in = self.lost_tails.lock().iter().rfind(is_within).map_or(0, |tail| tail.leader_epoch);
        let is_missed = |matched_epoch: LeaderEpoch| lost_in > matched_epoch.max(0);

        self.has_missed_rewind()
            || (is_missed(self.matched_epoch()) && is_missed(self.read_matched_epoch().unwrap_or(0)))
    }

    /// Whether the leader's report of where it went on can still show that this log has missed no loss.
    pub(in crate::replica) fn awaits_loss_offset(&self) -> bool {
        let last = self.lost_tails.lock().last().copied();
        let is_unmatched = |tail: &LostTail| tail.leader_epoch > self.read_matched_epoch().unwrap_or(0);
        last.is_some_and(|tail| tail.resumed_at.is_none() && is_unmatched(&tail)) && !self.has_missed_rewind()
    }

    /// Below the archive's start, this log may have other records than those that were deleted. It must save them first.
    pub(crate) fn must_keep_deleted_offsets(&self) -> bool {
        self.has_missed_loss() || self.awaits_archive_after_rewind()
    }

    /// Whether this broker is elected, but the archive may still replace its records.
    fn awaits_archive_after_rewind(&self) -> bool {
        self.was_rewound_after(0) && self.elected_in().is_some()
    }

    /// [`Self::check_replica`] for a consumer. The metadata send it to a new leader before that one leads.
    pub fn check_readable(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ReplicaError> {
        self.check_replica(current_leader_epoch)?;
        if self.awaits_archive_after_rewind() { Err(self.not_leader()) } else { Ok(()) }
    }

    /// Consumers wait until the metadata say where a rewound log went on. Another unclean election may bring the old log
    /// back, and only this log knows from where they must read again then. May block for an index read.
    pub fn check_rewind_located(&self) -> Result<(), ReplicaError> {
        let rewound_in = self.rewound_in.load(Ordering::Acquire);
        let is_unlocated = |tail: &LostTail| tail.leader_epoch == rewound_in && tail.resumed_at.is_none();
        if rewound_in == 0 || !self.lost_tails.lock().iter().any(is_unlocated) {
            return Ok(());
        }

        // A log without epochs cannot report.
        match self.log.end_offset_for_epoch(rewound_in - 1)? {
            Some(_) => Err(self.not_leader()),
            None => Ok(()),
        }
    }

    /// Before a truncation. Compaction may have removed older values in favour of the records that go, and the leader
    /// still has those values. Returns true if so. Then [`Self::resume_following`] or a restart has the mender copy them.
    pub(super) async fn plan_refill(&self, cut: i64) -> Result<bool, LogError> {
        let start_offset = self.log.start_offset();
        if !self.may_be_compacted()? || cut <= start_offset || cut >= self.log.end_offset() {
            return Ok(false);
        }
        // A pass that was interrupted has stored no end.
        if cut >= self.high_watermark().max(self.log.clean_end()?) && !self.has_missed_rewind() {
            return Ok(false);
        }
        self.store_refill(cut).await
    }

    /// The same for a log that has missed a rewind, and needs no truncation. It may be the unfinished copy of a log that
    /// was compacted in favour of the lost records.
    pub(in crate::replica) async fn begin_refill_of_copy(&self) -> Result<(), LogError> {
        let is_copy = self.may_be_compacted()? && self.log.purged_end()? > self.log.start_offset();
        if is_copy && self.store_refill(self.log.end_offset()).await? {
            self.resume_following()?;
        }
        Ok(())
    }

    /// Whether the mender still has to copy such values. May block for an index read.
    pub(in crate::replica) fn is_refilling(&self) -> Result<bool, LogError> {
        let place = self.log.place();
        let follows_replicas = !self.damage().follows_replicas.is_empty();
        Ok(follows_replicas && rows::read(&*place.store, place.local_id)?.number(rows::REFILLS).is_some())
    }

    /// Whether compaction may have removed values here that still count. Then a gap proves nothing to another replica.
    pub(super) fn may_lack_values(&self) -> Result<bool, LogError> {
        Ok((self.has_missed_rewind() && self.may_be_compacted()?) || self.is_refilling()?)
    }

    async fn store_refill(&self, cut: i64) -> Result<bool, LogError> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::CompactedBeforeRewind.is_back() {
            return Ok(false);
        }

        let place = self.log.place();
        let state = vec![
            rows::follows_replica(rows::WHOEVER_LEADS, Some(self.log.start_offset())),
            rows::row(rows::REFILLS, Some(cut)),
        ];
        let known = rows::read(&*place.store, place.local_id)?;
        let is_repeated = state.iter().all(|row| known.bytes(&row.key) == row.value.as_deref());
        let change = Replacement { local_id: place.local_id, replaced: Vec::new(), runs: Vec::new(), state };
        let stored = async {
            // Each replacement needs a flush of its own. On a slow disk, no attempt would end in time.
            if !is_repeated {
                place.store.replace(change).await?;
            }
            place.store.sync_replacements().await
        };
        let Ok(stored) = timeout(STORED_WITHIN, stored).await else {
            warn!(topic = %self.topic, partition = self.id().partition, "this replica cannot follow its leader before the index is flushed; the disk may be full or slow");
            return Err(LogError::Truncating(self.id()));
        };
        stored?;

        // A move to another log directory may have missed these rows. The next attempt stores them there.
        if !self.log.stays_in(&place) {
            return Err(LogError::Truncating(self.id()));
        }
        Ok(true)
    }
}
