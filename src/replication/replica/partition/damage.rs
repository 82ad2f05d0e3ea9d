//! A replica that lacks records in the middle of its log: its disk has changed bytes or cannot read them, or
//! `ottla store repair` has cut them out. It gives up its place among the in-sync replicas, unless it is the last one,
//! until [`crate::replica::mender`] has got these records from other replicas. It keeps all that it has.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use tokio::time::Instant;
use tracing::{error, warn};

use super::lost_commits::LostCommits;
use super::{GivenUp, Partition, ReplicaError, rows};
use crate::cluster::PartitionState;
use crate::cluster::decide::losses::is_counted_on;
use crate::log::LogError;
use crate::log::patch::{PATCH_RUNS, remove_range};
use crate::replica::comparison::{COMPARED_OFFSETS, COMPARES};
use crate::replica::gathered::Gathered;
use crate::replica::mender::{
    ASKS_FOR_REFILL, ASKS_IF_CLEAN, ASKS_IF_COMPACTED, ASKS_IF_STABLE, WHOLE_LOG_ONLY, transaction_list,
};
use crate::store::StoreError;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

const NONE: i64 = i64::MAX;

/// Where records may be missing.
pub(super) struct Gap {
    /// The first offset. It follows from `damage`.
    from: AtomicI64,
    /// Whether some of them were not committed. Maybe nobody else has those, and then nobody can get in sync with this leader.
    stops_followers: AtomicBool,
    /// Below this offset, readers could get a deleted value. It follows from `damage` too.
    uncompared_below: AtomicI64,
    /// In a box, because few partitions have any.
    damage: Mutex<Option<Box<Damage>>>,
}

/// What a replica knows of its damage.
#[derive(Clone, Debug, Default)]
pub struct Damage {
    /// From here on, the log must still be searched for missing records.
    pub unchecked_from: Option<i64>,
    /// A damaged run that the scrub has found, until the mender has asked for it. The rest of the log needs no search.
    pub scrubbed: Option<Range<i64>>,
    /// Missing records that a replica may have which has not answered.
    pub awaited: Vec<Range<i64>>,
    /// What [`rows::AWAITED_FROM`] has.
    pub(super) stored_awaited_from: Option<i64>,
    /// Whether an earlier process has stored that, and this one has not read the records yet.
    pub(super) has_unchecked_note: bool,
    /// The parts of `awaited` in which records are missing without an error. Readers wait before them.
    holes: Vec<Range<i64>>,
    /// Damaged records that no replica has. So this one is as good as the others, and may be in sync.
    pub lost: Vec<Range<i64>>,
    /// The replicas that were last asked for them.
    pub(super) asked_for_lost: Vec<BrokerId>,
    /// What an earlier process has noted of such records, until a replica comes that it had not asked.
    pub(super) earlier_lost: Option<GivenUp>,
    /// Holes that no replica could fill. They are no gap.
    pub(super) given_up: Option<GivenUp>,
    /// Such holes that came from the leader, until the mender has added them to those.
    pub(super) copied_holes: Vec<GivenUp>,
    /// The newcomers whose values this compacted log has taken, until it has their tombstones too.
    pub newcomers_in_progress: Vec<BrokerId>,
    /// Whether a repair has cut records out. Unlike damaged ones, they are missing without an error.
    pub has_holes: bool,
    /// What [`rows::LACKS_ABORTS`] says. Readers before a hole wait too.
    pub lacks_aborts: bool,
    /// Whether the archive has given records to this log. If it is compacted, their tombstones must follow from there.
    pub follows_archive: bool,
    /// The replicas that have given it records whose tombstones it may have removed already.
    pub follows_replicas: Vec<BrokerId>,
    /// The mended offsets of a compacted or repaired log, until their commit markers are restored. Readers wait before them.
    /// Also what is left after a truncation among stand-ins.
    pub lacks_markers: Option<Range<i64>>,
    /// Below this offset, a compacted log may have values whose tombstones are lost.
    pub lacks_tombstones_below: Option<i64>,
    /// The replicas whose compaction it has taken over since then.
    pub compacted_like: Vec<BrokerId>,
    /// Whether readers wait for the first sound one among these.
    awaits_comparison: bool,
    /// Whether the log has said so.
    has_reported_wait: bool,
    /// Whether the index could not say if a repair or a mending has left work to do.
    pub has_unread_rows: bool,
    was_repaired: bool,
    pub(super) lost_commits: LostCommits,
    /// Whether a reader has met lost records since the last attempt to get them, or there is news of given-up ones.
    wants_lost: bool,
    /// Whether the log has said that an outdated replica needs a decision.
    has_declined: bool,
    /// The replicas for whose transaction markers this leader waits: the high watermark of each, and since when it has that.
    pub lagging_sources: BTreeMap<BrokerId, (i64, Instant)>,
    has_mender: bool,
}

/// How an attempt to get some records has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Awaited,
    /// As `Awaited`, for records that a repair has cut out.
    Hole,
    Lost,
}

/// What a replica has of some offsets, for another one that lacks them.
#[derive(Default)]
pub struct Offer {
    pub batches: Vec<Bytes>,
    /// The aborted and the open transactions among them ([`transaction_list`]).
    pub transactions: Vec<(i64, i64)>,
    /// Whether this replica may lack some of the records between them.
    pub is_partial: bool,
    /// As [`super::Location::Diverges`].
    pub diverging: Option<(LeaderEpoch, i64)>,
    /// The local start, if the first of the offsets is evicted. The answer has it in the place of the log start.
    pub evicted_below: Option<i64>,
}

impl Offer {
    /// Unlike other errors, `CorruptMessage` comes with records.
    pub fn error(&self) -> Option<ResponseError> {
        match self.evicted_below {
            Some(_) => Some(ResponseError::OffsetMovedToTieredStorage),
            None => self.is_partial.then_some(ResponseError::CorruptMessage),
        }
    }
}

impl Default for Gap {
    fn default() -> Self {
        Self {
            from: AtomicI64::new(NONE),
            stops_followers: AtomicBool::new(false),
            uncompared_below: AtomicI64::new(0),
            damage: Mutex::default(),
        }
    }
}

impl Damage {
    fn gap(&self) -> Option<i64> {
        self.lacks_markers.iter().map(|offsets| offsets.start).chain(self.gap_in_records()).min()
    }

    fn needs_mender(&self) -> bool {
        self.gap().is_some()
            || self.wants_lost
            || self.has_unread_rows
            || self.lost_commits.is_unmarked
            || self.has_unchecked_note
            || !self.copied_holes.is_empty()
            || self.lacks_tombstones_below.is_some()
    }

    /// Without missing markers, which a log restores from its own rows.
    pub(crate) fn gap_in_records(&self) -> Option<i64> {
        let known = self.awaited.iter().chain(&self.scrubbed);
        known.map(|offsets| offsets.start).chain(self.unchecked_from).min()
    }

    /// Lost records stop a reader anyway, and the comparison waits for their repair.
    fn uncompared_below(&self) -> i64 {
        self.lacks_tombstones_below.filter(|_| self.awaits_comparison && self.lost.is_empty()).unwrap_or(0)
    }

    /// Whether the mender is going to look at this offset for the first time.
    fn is_queued(&self, offset: i64) -> bool {
        self.unchecked_from.is_some_and(|from| from <= offset) || holds(self.scrubbed.as_slice(), offset)
    }

    fn check_from(&mut self, offset: i64) {
        self.unchecked_from = Some(self.unchecked_from.map_or(offset, |known| known.min(offset)));
    }
}

fn holds(ranges: &[Range<i64>], offset: i64) -> bool {
    ranges.iter().any(|offsets| offsets.contains(&offset))
}

fn add(ranges: &mut Vec<Range<i64>>, new: Range<i64>) {
    match ranges.last_mut().filter(|last| last.end == new.start) {
        Some(last) => last.end = new.end,
        None => ranges.push(new),
    }
}

impl Partition {
    /// The first offset that may be missing here, although the log goes on.
    pub fn gap(&self) -> Option<i64> {
        Some(self.gap.from.load(Ordering::Acquire)).filter(|offset| *offset != NONE)
    }

    /// Whether this log needs no other copy, as far as is known.
    pub(crate) fn is_mended(&self) -> bool {
        self.gap().is_none() && !self.awaits_comparison()
    }

    pub fn damage(&self) -> Damage {
        self.look_at_damage(Damage::clone)
    }

    /// Whether this process has found any, even if it is mended now.
    pub(crate) fn has_had_damage(&self) -> bool {
        self.gap.damage.lock().is_some()
    }

    pub(super) fn look_at_damage<T: Default>(&self, look: impl FnOnce(&Damage) -> T) -> T {
        self.gap.damage.lock().as_deref().map(look).unwrap_or_default()
    }

    pub(super) fn change_damage<T>(&self, change: impl FnOnce(&mut Damage) -> T) -> T {
        let mut damage = self.gap.damage.lock();
        let damage = damage.get_or_insert_default();
        let result = change(damage);
        self.gap.uncompared_below.store(damage.uncompared_below(), Ordering::Release);
        let gap = damage.gap().unwrap_or(NONE);
        let before = self.gap.from.swap(gap, Ordering::AcqRel);
        if gap < before || (gap == NONE && before != NONE) {
            self.pending_changes.gaps.fetch_add(1, Ordering::Release);
        }
        if gap == NONE {
            self.gap.stops_followers.store(false, Ordering::Release);
        }
        result
    }

    /// Reads whether `ottla store repair` has left a gap, or markers must be restored. Blocks.
    pub fn find_gap(&self) -> Option<i64> {
        let place = self.log.place();
        match rows::read(&*place.store, place.local_id) {
            Ok(rows) => self.take_gap_from(&rows),
            Err(error) => self.note_unread_rows(&error),
        }
        self.gap()
    }

    fn take_gap_from(&self, rows: &rows::Rows) {
        if let Some(given_up) = rows.bytes(rows::GIVEN_UP).and_then(GivenUp::parse) {
            self.set_given_up(Some(given_up));
        }
        self.resume_copied_holes(rows);
        self.resume_awaited(rows);
        self.resume_lost_commits(rows);
        if let Some(offset) = rows.number(rows::GAP) {
            self.change_damage(|damage| {
                damage.check_from(offset);
                (damage.has_holes, damage.was_repaired) = (true, true);
                damage.lacks_aborts = rows.number(rows::LACKS_ABORTS).is_some();
            });
            self.pending_changes.mend.add(self.id());
        }
        if let Some(offset) = rows.number(rows::LACKS_MARKERS) {
            self.add_lacks_markers(offset..self.log.end_offset());
            self.pending_changes.mend.add(self.id());
        }
    }

    /// Without its rows, this log may have a hole anywhere. Readers wait until the mender has searched it.
    fn note_unread_rows(&self, error: &StoreError) {
        warn!(partition = %self.id(), %error, "cannot read whether records are missing; this replica is compared with the others");
        self.change_damage(|damage| {
            damage.check_from(self.log.start_offset());
            damage.has_holes = true;
            damage.was_repaired = true;
            damage.has_unread_rows = true;
        });
        self.pending_changes.mend.add(self.id());
    }

    /// For a replica that begins to be served: [`Self::resume_following`], and [`Self::find_gap`] if another copy could
    /// fill a gap. After an error, the mender tries again. Blocks.
    pub(in crate::replica) fn resume_or_mend(&self, has_other_copy: bool) {
        if let Err(error) = self.resume_mending(has_other_copy) {
            self.note_unread_rows(&error);
        }
    }

    fn resume_mending(&self, has_other_copy: bool) -> Result<rows::Rows, StoreError> {
        let place = self.log.place();
        let rows = rows::read(&*place.store, place.local_id)?;
        if has_other_copy {
            self.take_gap_from(&rows);
        }
        self.take_following_from(&rows);
        Ok(rows)
    }

    /// As [`Self::resume_following`]. After an error, the replica counts as incomplete, and the mender tries again.
    pub(in crate::replica) fn resume_following_or_mend(&self) {
        if let Err(error) = self.resume_following() {
            self.note_unread_rows(&error);
        }
    }

    /// Without a repair, the log has no holes after all. Otherwise a compacted one would take its gaps for holes, and
    /// fill them with deleted values or wait for ever. Blocks.
    pub(in crate::replica) fn retry_unread_rows(&self) -> Result<(), StoreError> {
        if !self.change_damage(|damage| std::mem::take(&mut damage.has_unread_rows)) {
            return Ok(());
        }

        let rows = self.resume_mending(self.has_other_copy(0));
        let may_have_holes = rows.as_ref().map_or(true, |rows| rows.number(rows::GAP).is_some());
        self.change_damage(|damage| {
            // Another read may have failed meanwhile.
            damage.has_unread_rows |= rows.is_err();
            damage.has_holes &= may_have_holes || damage.has_unread_rows;
        });
        rows.map(drop)
    }

    /// Whether a repair had left a gap at the start. A crash may bring it back, even if it is closed now.
    pub fn was_repaired(&self) -> bool {
        self.look_at_damage(|damage| damage.was_repaired)
    }

    /// A read has failed. If records are damaged, this replica leaves the in-sync replicas, and copies them from others.
    /// Returns whether the reader should try again, because that is under way.
    pub fn read_failed(&self, error: &LogError) -> bool {
        let pending = &self.pending_changes;
        let is_committed = error.failed_run().is_some_and(|run| run.last_offset < self.high_watermark());
        let can_drain = is_committed && self.check_leader(-1).is_ok();
        self.note_damage(error, None, if can_drain { &pending.scrubbed } else { &pending.lost })
    }

    /// As [`Self::read_failed`], for a run that ends at `end_offset`. A search of the whole log could keep this replica out
    /// of the ISR for hours, and the scrub reads the rest anyway. But the search is faster if there is more damage, and a
    /// compacted log needs it for its tombstones.
    pub(in crate::replica) fn scrub_failed(&self, error: &LogError, end_offset: i64) {
        if end_offset > self.high_watermark() {
            self.read_failed(error);
            return;
        }

        let is_compacted = self.config.load().cleanup_compact || self.has_compacted_part().unwrap_or(true);
        let only_below = (!is_compacted && !self.has_had_damage()).then_some(end_offset);
        self.note_damage(error, only_below, &self.pending_changes.scrubbed);
    }

    /// Without `only_below`, the mender searches the rest of the log. `leaves_isr` is the queue that tells the quorum.
    fn note_damage(&self, error: &LogError, only_below: Option<i64>, leaves_isr: &Gathered<TopicIdPartition>) -> bool {
        let offset = match error {
            LogError::DamagedRecords { offset, .. } => Some(*offset),
            _ => error.failed_run().map(|run| run.base_offset),
        };
        let Some(offset) = offset.filter(|offset| self.has_other_copy(*offset)) else { return false };
        let offset = offset.max(self.log.start_offset());
        if self.is_lost(offset) {
            self.want_lost();
            return false;
        }
        // Consumers try again and again. Nothing here may wait for a disk each time.
        let is_awaited = self.look_at_damage(|damage| holds(&damage.awaited, offset));
        if !is_awaited && !self.look_at_damage(|damage| damage.is_queued(offset)) {
            // `ottla store repair` may have left an earlier gap that nobody has read yet.
            if !self.was_repaired() {
                self.find_gap();
            }
            self.change_damage(|damage| match only_below.filter(|end_offset| offset < *end_offset) {
                Some(end_offset) => damage.scrubbed = Some(offset..end_offset),
                None => damage.check_from(offset),
            });
            self.store_new_damage(offset);
            error!(topic = %self.topic, partition = self.id().partition, offset, %error, "records are damaged; this broker copies them from another replica or the bucket");
            leaves_isr.add(self.id());
            self.pending_changes.mend.add(self.id());
        }
        // A run can reach beyond the high watermark, and no follower gets a part of it.
        let last_offset = error.failed_run().map_or(offset, |run| run.last_offset);
        if last_offset >= self.high_watermark() && !self.gap.stops_followers.swap(true, Ordering::AcqRel) {
            self.pending_changes.lost.add(self.id());
        }
        !is_awaited
    }

    /// As [`Self::read_failed`]. Returns the error for the client: it gives up on corrupt records, so it hears of those
    /// only if no other replica has delivered them.
    pub fn error_for_reader(&self, error: LogError) -> LogError {
        match self.read_failed(&error) {
            true => StoreError::Io { file: format!("partition {}", self.id()), what: error.to_string() }.into(),
            false => error,
        }
    }

    /// Whether the record at this offset is damaged, and no other replica has it.
    pub fn is_lost(&self, offset: i64) -> bool {
        self.look_at_damage(|damage| holds(&damage.lost, offset))
    }

    /// How far a reader may go that wants these offsets. Nothing would tell it of the records that a repair has cut
    /// out, so it waits until the other replicas have answered.
    pub fn checked_end(&self, wanted: Range<i64>) -> i64 {
        if (0..self.gap.uncompared_below.load(Ordering::Acquire)).contains(&wanted.start) {
            return wanted.start.min(wanted.end);
        }
        if self.gap().is_none() {
            return wanted.end;
        }

        let first_doubtful = self.look_at_damage(|damage| {
            let may_lack_tombstones = damage.follows_archive || !damage.follows_replicas.is_empty();
            let unchecked_from = damage.unchecked_from.filter(|_| damage.has_holes || may_lack_tombstones);
            #[cfg(any(test, feature = "testing"))]
            if crate::sim::old_bugs::OldBug::SkippedHoles.is_back() {
                return unchecked_from;
            }

            let ahead = damage.holes.iter().chain(&damage.lacks_markers).filter(|hole| hole.end > wanted.start);
            let first = ahead.map(|hole| hole.start).chain(unchecked_from).min();
            first.map(|offset| if damage.has_holes && damage.lacks_aborts { offset.min(wanted.start) } else { offset })
        });
        first_doubtful.map_or(wanted.end, |offset| offset.min(wanted.end))
    }

    /// Whether a repair may have removed records among these offsets that can still come back.
    pub(super) fn may_lack_records(&self, offsets: Range<i64>) -> bool {
        let overlaps = |hole: &Range<i64>| hole.start < offsets.end && offsets.start < hole.end;
        self.gap().is_some()
            && self.look_at_damage(|damage| {
                let is_unchecked = damage.unchecked_from.is_some_and(|from| from < offsets.end);
                (damage.has_holes && is_unchecked) || damage.holes.iter().any(overlaps)
            })
    }

    /// Returns false if a mender works on this partition already.
    pub(in crate::replica) fn begin_mending(&self) -> bool {
        self.change_damage(|damage| !std::mem::replace(&mut damage.has_mender, true))
    }

    /// Returns false if the mender must go on.
    pub(in crate::replica) fn end_mending(&self) -> bool {
        self.change_damage(|damage| {
            damage.has_mender = damage.needs_mender() && !self.is_gone();
            !damage.has_mender
        })
    }

    /// A compacted log takes archived records below this offset. All that follows must be compared with the archive.
    pub(in crate::replica) fn follow_archive_from(&self, offset: i64) {
        self.change_damage(|damage| {
            damage.follows_archive = true;
            damage.check_from(offset);
        });
    }

    /// The same for records from another replica.
    pub(in crate::replica) fn follow_replica_from(&self, broker: BrokerId, offset: i64) {
        self.change_damage(|damage| {
            if !damage.follows_replicas.contains(&broker) {
                damage.follows_replicas.push(broker);
            }
            damage.check_from(offset);
        });
    }

    /// Returns where [`Damage::lacks_markers`] begins now.
    pub(in crate::replica) fn add_lacks_markers(&self, offsets: Range<i64>) -> i64 {
        self.change_damage(|damage| {
            let known = damage.lacks_markers.get_or_insert(offsets.clone());
            *known = known.start.min(offsets.start)..known.end.max(offsets.end);
            known.start
        })
    }

    pub(in crate::replica) fn take_lacks_markers(&self) -> Option<Range<i64>> {
        self.change_damage(|damage| damage.lacks_markers.take())
    }

    pub(in crate::replica) fn set_lacks_tombstones_below(&self, offset: Option<i64>) {
        self.change_damage(|damage| {
            damage.lacks_tombstones_below = offset;
            damage.compacted_like.clear();
            damage.awaits_comparison = offset.is_some();
            damage.has_reported_wait = false;
        });
    }

    pub(in crate::replica) fn note_compacted_like(&self, replica: BrokerId) {
        self.change_damage(|damage| damage.compacted_like.push(replica));
    }

    /// Whether this log may have deleted values that only another replica can tell from the others.
    pub(in crate::replica) fn awaits_comparison(&self) -> bool {
        self.gap.uncompared_below.load(Ordering::Acquire) > self.log.start_offset()
    }

    /// Whether the log is compacted beyond this offset, and no mending may have brought a deleted value into it.
    /// Other replicas ask about offset -1 to learn only the second.
    pub fn is_compacted_beyond(&self, offset: i64) -> Result<bool, LogError> {
        // It may have copied a compacted part that it has not compacted itself.
        let is_compacted = offset < self.log.clean_end()?.max(self.log.purged_end()?);
        let may_have_deleted_values = self.awaits_comparison() || self.look_at_damage(|damage| damage.follows_archive);
        Ok(is_compacted && !may_have_deleted_values)
    }

    /// Returns whether it is news that readers wait for that.
    pub(in crate::replica) fn note_waiting_readers(&self) -> bool {
        self.change_damage(|damage| !std::mem::replace(&mut damage.has_reported_wait, true))
    }

    pub(in crate::replica) fn stop_awaiting_comparison(&self) {
        self.change_damage(|damage| damage.awaits_comparison = false);
    }

    /// Goes on with all these after a restart. Blocks.
    pub(in crate::replica) fn resume_following(&self) -> Result<(), StoreError> {
        self.resume_mending(false).map(drop)
    }

    fn take_following_from(&self, rows: &rows::Rows) {
        if let Some(offset) = rows.number(rows::FOLLOWS_ARCHIVE) {
            self.follow_archive_from(offset);
        }
        for (broker, offset) in rows.followed_replicas() {
            self.follow_replica_from(broker, offset);
        }
        if let Some(offset) = rows.number(rows::LACKS_MARKERS) {
            self.add_lacks_markers(offset..self.log.end_offset());
        }
        if let Some(offset) = rows.number(rows::LACKS_TOMBSTONES) {
            self.set_lacks_tombstones_below(Some(offset));
            if rows.number(rows::COMPARED_ONCE).is_some() {
                self.stop_awaiting_comparison();
            }
            self.pending_changes.mend.add(self.id());
        }

        if self.gap().is_some() {
            self.pending_changes.mend.add(self.id());
        }
    }

    /// Has the mender make one more attempt, even without a gap.
    pub(super) fn want_lost(&self) {
        self.change_damage(|damage| damage.wants_lost = true);
        self.pending_changes.mend.add(self.id());
    }

    pub(in crate::replica) fn needs_mender(&self) -> bool {
        self.look_at_damage(Damage::needs_mender)
    }

    /// The lost records, if somebody has wanted them since the last call.
    pub(in crate::replica) fn take_wanted(&self) -> Vec<Range<i64>> {
        self.change_damage(|damage| match std::mem::take(&mut damage.wants_lost) {
            true => damage.lost.clone(),
            false => Vec::new(),
        })
    }

    /// The mender has dealt with these offsets. Returns whether the outcome is a new one for them.
    pub(in crate::replica) fn note_mended(&self, offsets: Range<i64>, outcome: Outcome) -> bool {
        self.change_damage(|damage| {
            let (was_lost, was_awaited) = (holds(&damage.lost, offsets.start), holds(&damage.awaited, offsets.start));
            remove_range(&mut damage.lost, &offsets);
            remove_range(&mut damage.awaited, &offsets);
            remove_range(&mut damage.holes, &offsets);
            if let Some(run) = damage.scrubbed.take_if(|run| offsets.contains(&run.start)) {
                damage.scrubbed = Some(offsets.end..run.end).filter(|rest| !rest.is_empty());
            }
            if damage.unchecked_from.is_some_and(|offset| offsets.contains(&offset)) {
                damage.unchecked_from = Some(offsets.end);
            }
            match outcome {
                Outcome::Done => return true,
                Outcome::Hole => {
                    add(&mut damage.holes, offsets.clone());
                    add(&mut damage.awaited, offsets);
                }
                Outcome::Awaited if !was_lost => add(&mut damage.awaited, offsets),
                Outcome::Awaited | Outcome::Lost => add(&mut damage.lost, offsets),
            }
            !was_lost && (!was_awaited || outcome == Outcome::Lost)
        })
    }

    /// This replica cannot take what it needs from an outdated one, or from the bucket. Returns whether that is news.
    pub(crate) fn note_declined(&self) -> bool {
        self.change_damage(|damage| !std::mem::replace(&mut damage.has_declined, true))
    }

    /// Returns whether that is news.
    pub(in crate::replica) fn note_lagging_source(&self, source: BrokerId, high_watermark: i64) -> bool {
        self.change_damage(|damage| {
            let known = damage.lagging_sources.get(&source).map(|(known, _)| *known);
            if known != Some(high_watermark) {
                damage.lagging_sources.insert(source, (high_watermark, Instant::now()));
            }
            known.is_none()
        })
    }

    /// It does not answer. When it is back, it needs time to catch up.
    pub(in crate::replica) fn forget_lagging_source(&self, source: BrokerId) {
        self.change_damage(|damage| damage.lagging_sources.remove(&source));
    }

    /// The mender has searched the log up to its end, which was at `end_offset`.
    pub(in crate::replica) fn note_checked(&self, end_offset: i64) {
        self.change_damage(|damage| {
            damage.unchecked_from = damage.unchecked_from.filter(|offset| *offset < end_offset);
            damage.has_holes &= damage.gap().is_some();
            damage.follows_archive &= damage.gap().is_some();
            if damage.gap().is_none() {
                damage.follows_replicas.clear();
                if damage.lost.is_empty() {
                    damage.has_declined &= damage.awaits_comparison;
                    damage.lagging_sources.clear();
                }
            }
        });
    }

    /// What this replica has from `from_offset` on, whether it leads or not, and even between damaged batches. With
    /// `last_epoch`, it only compares its log with one that ends there.
    pub async fn offer(
        &self,
        from_offset: i64,
        last_epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
        max_bytes: i32,
    ) -> Result<Offer, ReplicaError> {
        self.check_replica(leader_epoch)?;
        // After a restart, the metadata name this broker as the leader until it has registered. Its log may be short.
        let only_seems_to_lead = last_epoch >= 0 && leader_epoch >= 0 && self.check_leader(leader_epoch).is_err();
        if only_seems_to_lead || self.went_back() {
            self.give_way_if_gone_back();
            return Err(self.not_leader());
        }
        if last_epoch >= 0 {
            return Ok(Offer { diverging: self.log.diverging_epoch(last_epoch, from_offset)?, ..Offer::default() });
        }
        let is_damaged = self.look_at_damage(|damage| damage.gap().is_some() || !damage.lost.is_empty());
        if [ASKS_IF_CLEAN, ASKS_IF_COMPACTED].contains(&max_bytes) {
            let is_clean = self.is_compacted_beyond(from_offset)? && (max_bytes == ASKS_IF_COMPACTED || !is_damaged);
            return Ok(Offer { is_partial: !is_clean, ..Offer::default() });
        }
        if max_bytes == ASKS_IF_STABLE {
            return Ok(Offer { is_partial: self.last_stable_offset() <= from_offset, ..Offer::default() });
        }
        if max_bytes == WHOLE_LOG_ONLY && is_damaged {
            return Ok(Offer { is_partial: true, ..Offer::default() });
        }
        // Not "out of range": the other replica may not know of the segment yet, and would give the records up.
        let evicted = || Offer { evicted_below: Some(self.log.start_offset()), ..Offer::default() };
        if self.is_evicted(from_offset) {
            return Ok(evicted());
        }
        let truncations = self.log.truncations();
        let (start, end) = (self.log.start_offset(), self.log.end_offset());
        if from_offset.max(start) >= end {
            return Err(LogError::OffsetOutOfRange { offset: from_offset, start, end }.into());
        }
        let has_holes = self.look_at_damage(|damage| damage.has_holes);
        let until = if max_bytes == COMPARES { end.min(from_offset.max(start) + COMPARED_OFFSETS) } else { end };
        let mut patch = self.log.begin_patch(from_offset.max(start)..until, PATCH_RUNS).await?;
        // Truncated records would look like a gap of compaction.
        self.log.check_untruncated(truncations)?;
        if self.is_evicted(from_offset) {
            // The patch may lack their aborted transactions.
            return Ok(evicted());
        }
        if let Some(error) = &patch.damage {
            self.read_failed(error);
            if !error.is_damage() {
                // The other replica must not take this for "it has no copy".
                return Err(error.clone().into());
            }
        }
        let is_intact = patch.narrow(from_offset.max(start));
        let lacks_values = max_bytes != COMPARES && self.may_lack_values()?;
        if lacks_values && max_bytes != ASKS_FOR_REFILL {
            patch.keep_only_complete_batches();
        }
        // A comparison must tell damage, which the other replica may mend, from records that are given up.
        let may_lack_more = max_bytes != COMPARES && (has_holes || from_offset < self.log.start_offset());
        let is_partial = !is_intact || lacks_values || may_lack_more;
        let open = patch.open_transactions(&self.log, end)?;
        let (batches, aborted) = patch.offer(&self.log)?;
        let aborted: Vec<_> = aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect();
        Ok(Offer { batches, transactions: transaction_list::join(&aborted, &open), is_partial, ..Offer::default() })
    }

    /// This replica leads, and others are in sync or let in again. Until now, nobody could take over.
    pub(super) fn tell_gap_again(&self) {
        if self.gap().is_some() {
            self.pending_changes.lost.add(self.id());
        }
    }

    /// This replica follows a leader that has committed everything below `committed`. The quorum must not make it leader
    /// while it lacks some of that.
    pub(in crate::replica) fn follow_with_gap(&self, committed: i64) {
        if self.gap().is_some_and(|gap| gap < committed) && self.is_counted_on.load(Ordering::Acquire) {
            self.pending_changes.lost.add(self.id());
        }
    }

    pub(super) fn stops_followers(&self) -> bool {
        self.gap.stops_followers.load(Ordering::Acquire)
    }

    /// This replica begins to lead. If somebody has more, that one takes over when it is in sync.
    pub(super) fn lead_with_gap(&self, state: &PartitionState) {
        self.gap.stops_followers.store(false, Ordering::Release);
        if state.replicas.iter().any(|id| *id != self.broker_id && is_counted_on(state, *id)) {
            self.tell_gap_again();
        }
    }
}
