//! Strays: partitions in a store that the metadata does not assign to this broker. There are two reasons. The topic was deleted, or the replica moved away, and the
//! store has not heard of it, for example because of a crash. Or the metadata was lost, or comes from an old backup, and does not know the topic any more.
//!
//! Only the first kind may be removed, and only after some days. The metadata has surely seen a partition's end if it knows other partitions of this broker, so it is not a
//! new one, and if it was past the partition's creation when this broker registered, so it is not an old copy. Everything else is kept for ever, as in Kafka;
//! `ottla store strays` removes it when people say so.
//!
//! The handover of a reassignment (`../handover.rs`) leaves out a broker that is away, which that broker cannot know. So
//! each downloads the objects of a replica that has moved away, and keeps the replica if one is lost. A cancellation has no
//! handover either. If only the leader is in sync after one of these, or the partition has used a bucket, the leader first
//! reads the records that the stray has.
//!
//! A replica also stays while its partition is offline, and if it has missed an unclean election: no leader has
//! compared its records with its own. And it stays while this broker's metadata may be old: the partition may have lost its
//! new replicas since. It also stays if a repair has given up records while this broker was away, or if the
//! leader's log has lost its end since.
//!
//! Disks and objects fail while a stray waits. So a handover counts only if the stray can go at once, and checks that
//! had a long pause are repeated. A lone leader must also answer just before the deletion.
//!
//! A leaving broker also checks the strays that it does not delete yet, because its removal waits until each has another
//! copy (`strays/removal.rs`). So does a broker that takes back its report of a last copy.
//!
//! Callers pass an image that contains everything that was committed before the start, so no partition in use is
//! touched.

mod holes;
mod lost_ends;
mod removal;
mod reports;
#[cfg(test)]
mod tests;

use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};
use uuid::Uuid;

use super::super::rows::{
    self, CREATED_AT, LAST_COPY, LEADER_LACKS_END, SECOND_COPY, STRAY_KEPT, STRAY_SINCE, UNARCHIVED, row,
};
use super::{Found, Partition, ReplicaManager, Standing, submit_and_wait};
use crate::bucket::BucketError;
use crate::client::calls::CallError;
use crate::cluster::metadata::image::MetadataImage;
use crate::replica::scrub::{Scrub, Scrubbed};
use crate::store::{Durability, Health, LocalId, PartitionRow, StateRow, StoreError, Write};
use crate::types::{BrokerId, TopicIdPartition};

/// If the metadata comes from an old copy, the other brokers may have added this many records before this one registers.
const MOST_BY_OTHERS: i64 = 1000;

/// In the place of a time, if this broker has seen the replica move away. Every delay since then is over.
const MOVED_AWAY: i64 = i64::MIN;

/// The value of [`STRAY_KEPT`] that only a restore of the metadata writes. Older versions ask only whether the row exists.
const KEPT_IN_RESTORE: i64 = 2;

/// After a longer pause, earlier checks prove nothing. It is several times the minute between two rounds, so that one
/// failed request does not repeat hours of downloads.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stray {
    since_ms: i64,
    /// Whether the metadata has surely seen the partition and its end. If not, it is never removed.
    is_over: bool,
    /// Whether restored metadata may have forgotten that it has newer records than the leader.
    may_be_newer: bool,
    checks: Checks,
    /// Whether the log has said that it stays, because of an unclean election or the leader's damage.
    is_reported: bool,
    /// The same because of a hole, which can follow that damage.
    is_hole_reported: bool,
    /// What the last complete round of checks has found. `None` before the first.
    has_other_copy: Option<bool>,
    /// When that round ended.
    checked_at: Option<Instant>,
    /// What the row [`LAST_COPY`] says.
    is_marked_as_last: Option<bool>,
}

/// What this broker has seen of the other copies of a stray's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Checks {
    /// The bucket has its records below this offset.
    verified_end: i64,
    /// Whether the object with the next record is lost.
    has_last_copy: bool,
    /// Whether an intact object lacks some of its records.
    has_unarchived: bool,
    /// The leader has read its own records below this offset.
    scrubbed_end: i64,
    /// Which leader that was.
    scrubbed_by: Option<BrokerId>,
    /// Whether the leader's last answer was that its records are damaged, or given up.
    is_leader_damaged: bool,
    /// Whether the leader's last answer was that its log lacks this one's end.
    has_lost_end: bool,
    /// When a handover ended, which has checked the replicas that stay.
    handed_over_at: Option<Instant>,
    /// When one of the two ends last moved.
    advanced_at: Option<Instant>,
    /// Whether a part of the checks was made before a long pause.
    has_paused: bool,
    /// [`crate::types::lease::Lease::absences`] when the checks began. The times above stand still in a suspended machine.
    absences: u64,
}

impl Checks {
    fn is_outdated(&self) -> bool {
        self.has_paused || self.advanced_at.is_some_and(|at| at.elapsed() > LONGEST_PAUSE)
    }

    /// Keeps only the faults that were found.
    fn begin_anew(&mut self, absences: u64) {
        let Self { has_last_copy, has_unarchived, is_leader_damaged, has_lost_end, .. } = *self;
        *self = Self { has_last_copy, has_unarchived, is_leader_damaged, has_lost_end, absences, ..Self::default() };
    }

    fn is_handed_over(&self) -> bool {
        self.handed_over_at.is_some_and(|at| at.elapsed() <= LONGEST_PAUSE)
    }

    fn note_advance(&mut self) {
        self.has_paused = self.is_outdated();
        self.advanced_at = Some(Instant::now());
    }

    /// The offsets that this leader must still read. The last one is always among them: the metadata learns only
    /// later that a broker or its disk has failed.
    fn unread(&self, leader: BrokerId, row: &PartitionRow) -> Range<i64> {
        let scrubbed_end = if self.scrubbed_by == Some(leader) { self.scrubbed_end } else { 0 };

        let last_offset = row.log_end_offset.saturating_sub(1);
        let start_offset = if self.is_handed_over() { last_offset } else { scrubbed_end.min(last_offset) };
        start_offset.max(row.log_start_offset)..row.log_end_offset
    }
}

impl Stray {
    fn new(since_ms: i64, is_over: bool) -> Self {
        Self {
            since_ms,
            is_over,
            may_be_newer: false,
            checks: Checks::default(),
            is_reported: false,
            is_hole_reported: false,
            has_other_copy: None,
            checked_at: None,
            is_marked_as_last: None,
        }
    }

    pub(super) fn lost_offset(self) -> Option<i64> {
        self.checks.has_last_copy.then_some(self.checks.verified_end)
    }
}

/// Whether the metadata knows the partition, or its deletion.
pub(super) fn accounts_for(image: &MetadataImage, id: &TopicIdPartition) -> bool {
    image.partition(id).is_some() || image.was_deleted(&id.topic_id)
}

/// Without a leader, nobody knows whether the partition's replicas still have its records.
pub(super) fn is_offline(image: &MetadataImage, id: &TopicIdPartition) -> bool {
    image.partition(id).is_some_and(|state| !state.has_leader())
}

/// For a replica that the image has just taken from this broker.
pub(super) fn may_delete_at_once(image: &MetadataImage, partition: &Partition) -> bool {
    let id = &partition.id();
    let relies_on_bucket = image.archive(id).is_some_and(|archive| archive.tiered().is_some());
    let matches_leader = !is_offline(image, id) && image.rewound_in(id) <= Some(partition.matched_epoch());
    accounts_for(image, id) && !relies_on_bucket && matches_leader
}

/// Stored when a partition is created.
pub(super) fn note_creation(local_id: LocalId, metadata_offset: i64) -> Write {
    Write::State { local_id, state: vec![row(CREATED_AT, Some(metadata_offset))] }
}

/// For an unused copy of a replica. Lets `ottla store strays` list and remove it.
pub(super) fn mark_as_kept(local_id: LocalId) -> Write {
    Write::State {
        local_id,
        state: vec![row(STRAY_SINCE, Some(MOVED_AWAY)), row(STRAY_KEPT, Some(1)), row(SECOND_COPY, Some(1))],
    }
}

impl ReplicaManager {
    /// Whether newer metadata may give this broker a partition back. After a restore, it offers its copies first.
    pub fn may_be_behind(&self, image: &MetadataImage) -> bool {
        // Before the registration, the lease knows nothing, and the metadata come in pages.
        self.options.lease.is_in_doubt() || !self.may_lead(image)
    }

    /// A deleted topic does not come back.
    pub(super) fn may_get_back(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        image.partition(id).is_some() && self.may_be_behind(image)
    }

    /// Sets aside all partitions that no image contains. `image` must have everything that was committed before this
    /// broker started. Returns the number of strays.
    pub async fn set_strays_aside(&self, image: &MetadataImage, now_ms: i64) -> Result<usize, StoreError> {
        self.delete_lost_futures(image).await;
        let unclaimed: Vec<(TopicIdPartition, Found)> = {
            let found = self.found.read();
            let strays = found.iter().filter(|(id, found)| found.suspended.is_none() && !self.is_given(image, id));
            strays.map(|(id, found)| (*id, found.clone())).collect()
        };
        let recognised = self.recognised.lock().take();
        if unclaimed.is_empty() {
            return Ok(0);
        }
        let registered_at = image.broker(self.options.broker_id).map(|broker| broker.epoch);
        let by_others = if image.brokers().count() > 1 { MOST_BY_OTHERS } else { 0 };
        let (mut kept, mut kept_bytes) = (0, 0);
        let mut unassigned = Vec::new();
        for (id, found) in &unclaimed {
            let Some(store) = self.options.stores.get(found.store) else { continue };
            let rows = rows::read(&**store, found.row.local_id)?;
            let since_ms = rows.number(STRAY_SINCE);
            let old_mark = rows.number(STRAY_KEPT);
            let has_seen =
                |created_at| recognised > Some(0) && registered_at.is_some_and(|at| created_at < at - by_others);
            let has_moved_away = recognised.is_some() && since_ms == Some(MOVED_AWAY);
            let is_over = accounts_for(image, id)
                && old_mark.is_none()
                && (has_moved_away || rows.number(CREATED_AT).is_some_and(has_seen));
            let may_be_newer = recognised.is_none() || old_mark == Some(KEPT_IN_RESTORE);
            let is_marked_as_last = rows.number(LAST_COPY).map(|mark| mark != 0);
            let has_lost_end = rows.number(LEADER_LACKS_END).is_some();
            let checks =
                Checks { has_lost_end, has_unarchived: rows.number(UNARCHIVED).is_some(), ..Checks::default() };
            let new = Stray::new(since_ms.unwrap_or(now_ms), is_over);
            let stray = Stray { may_be_newer, is_marked_as_last, checks, ..new };

            let mark = if may_be_newer { Some(KEPT_IN_RESTORE) } else { (!is_over).then_some(1) };
            if since_ms.is_none() || mark != old_mark {
                let state = vec![row(STRAY_SINCE, Some(stray.since_ms)), row(STRAY_KEPT, mark)];
                submit_and_wait(store, vec![Write::State { local_id: found.row.local_id, state }]).await?;
            }
            let (bytes, log_dir) = (found.row.size_bytes, store.path().display());
            let is_unclaimed = self.found.write().get_mut(id).map(|found| found.stray = Some(stray)).is_some();
            if !is_unclaimed {
                // Newer metadata have given it back meanwhile, perhaps before the mark was written.
                self.unmark(found);
            } else if self.has_missed_rewind(image, found) {
                self.report_missed_rewind(image, id);
            } else if is_over {
                warn!(partition = %id, bytes, since_ms = stray.since_ms, %log_dir, "set aside a partition of no topic");
            } else if image.partition(id).is_some() {
                unassigned.push(*id);
            } else {
                (kept, kept_bytes) = (kept + 1, kept_bytes + bytes);
            }
        }
        self.mark_last_copies(image);
        Self::report_unassigned(image, &unassigned);
        if kept > 0 {
            error!(
                partitions = kept,
                bytes = kept_bytes,
                "the metadata does not know some partitions in the log directories, and maybe never did: it may have been lost, or restored from an old backup. They are kept. If you do not need them, `ottla store strays --remove` removes them while the broker is stopped"
            );
        }
        Ok(unclaimed.len())
    }

    /// Returns when [`Self::remove_strays`] has new work that needs no delay.
    pub async fn next_suspension(&self) {
        self.has_suspended.notified().await;
    }

    /// Makes a stray of a replica that this process has served. It goes as soon as that is safe, without a delay.
    pub(super) fn suspend(&self, image: &MetadataImage, partition: Arc<Partition>) {
        // A broker that was away saw the handover begin. It may have been given up since, or have ended long ago.
        let is_handed_over = partition.is_handed_over() && !self.may_be_behind(image);
        let absences = self.options.lease.absences();
        let checks = Checks { handed_over_at: is_handed_over.then(Instant::now), absences, ..Checks::default() };
        partition.suspend();
        let (id, log) = (partition.id(), partition.log());
        let place = log.place();
        let Some(store) = self.options.stores.iter().position(|store| place.is_in(store)) else { return };
        let row = PartitionRow {
            local_id: place.local_id,
            id,
            log_start_offset: log.start_offset(),
            log_end_offset: log.next_offset(),
            size_bytes: log.size_bytes(),
        };

        info!(topic = %partition.topic(), partition = id.partition, "set a replica aside until it is sure that nobody needs it");
        let is_over = accounts_for(image, &id);
        let state = vec![rows::row(STRAY_SINCE, Some(MOVED_AWAY)), rows::row(STRAY_KEPT, (!is_over).then_some(1))];
        // If this fails, the next start sets it aside like any other stray.
        let _ = log.store_rows(state);

        let stray = Some(Stray { checks, ..Stray::new(MOVED_AWAY, is_over) });
        let found = Found {
            store,
            row,
            standing: Standing::Current { moves: 0 },
            offsets: rows::StoredOffsets::default(),
            stray,
            suspended: Some(partition),
        };
        self.found.write().insert(id, found);
        self.has_suspended.notify_one();
    }

    /// For a replica that the image has just taken from this broker.
    pub(super) fn needs_scrub(&self, image: &MetadataImage, partition: &Partition) -> bool {
        let has_records = partition.log().start_offset() < partition.log().end_offset();
        // No other replica is in sync that could mend it.
        let has_lone_leader = image.partition(&partition.id()).is_some_and(|state| state.isr.len() == 1);
        has_records && !partition.is_handed_over() && has_lone_leader && self.brokers.get().is_some()
    }

    /// Whether the bucket and the leader have the stray's records now.
    async fn has_other_copy(&self, image: &MetadataImage, found: &Found) -> bool {
        let id = &found.row.id;
        let absences = self.options.lease.absences();
        if self.checks(id).is_some_and(|checks| checks.absences != absences) {
            self.change_stray(id, |stray| {
                stray.checks.begin_anew(absences);
                stray.has_other_copy.take_if(|has_one| *has_one);
            });
        }

        if !self.finish_checks(image, found).await {
            self.change_checks(id, |checks| checks.handed_over_at = None);
            return false;
        }
        if self.checks(id).is_some_and(|checks| !checks.is_outdated()) {
            return true;
        }

        // Only now, or a stray that waits for weeks would download its objects again and again.
        self.change_checks(id, |checks| *checks = Checks { absences, ..Checks::default() });
        self.finish_checks(image, found).await
    }

    async fn finish_checks(&self, image: &MetadataImage, found: &Found) -> bool {
        let is_in_bucket = self.is_in_bucket(image, found).await.unwrap_or_else(|error| {
            debug!(partition = %found.row.id, %error, "a former replica stays until the bucket answers");
            false
        });
        is_in_bucket
            && self.fills_no_hole(image, found).await
            && self.has_leader_same_end(image, found).await
            && self.is_leader_intact(image, found).await
            && self.checks(&found.row.id).is_some_and(|checks| checks.absences == self.options.lease.absences())
    }

    /// Whether the partition can do without the stray's records. The next call goes on where this one has stopped.
    async fn is_leader_intact(&self, image: &MetadataImage, found: &Found) -> bool {
        let id = found.row.id;
        let Some(checks) = self.checks(&id) else { return false };
        // Without a handover, all replicas in sync may have evicted records that the bucket no longer has.
        let may_all_lack = image.archive(&id).is_some() && checks.handed_over_at.is_none();
        let state = image.partition(&id).filter(|state| state.isr.len() == 1 || may_all_lack);
        let (Some(brokers), Some(leader)) = (self.brokers.get(), state.map(|state| state.leader)) else { return true };

        let mut unread = checks.unread(leader, &found.row);
        if unread.is_empty() {
            return true;
        }

        while !unread.is_empty() {
            // Each call to a leader that is gone would wait for its timeout.
            if !brokers.cluster.image().is_active(leader) {
                return false;
            }
            match brokers.call(leader, &Scrub { id, offsets: unread.clone() }).await {
                Ok(Scrubbed::IntactBelow(offset)) => unread.start = offset,
                Ok(Scrubbed::Damaged) => {
                    self.change_checks(&id, |checks| checks.is_leader_damaged = true);
                    self.report_damaged_leader(image, &id);
                    return false;
                }
                // An older version cannot say it.
                Err(CallError::Unknown) => return true,
                Err(error) => {
                    debug!(partition = %id, %error, "a former replica stays until the leader answers");
                    return false;
                }
            }
            self.change_checks(&id, |checks| {
                checks.scrubbed_end = unread.start;
                checks.scrubbed_by = Some(leader);
                checks.is_leader_damaged = false;
                checks.note_advance();
            });
        }
        info!(partition = %id, leader, "the leader has read its own copy of a former replica's records");
        true
    }

    fn change_stray<T>(&self, id: &TopicIdPartition, change: impl FnOnce(&mut Stray) -> T) -> Option<T> {
        self.found.write().get_mut(id)?.stray.as_mut().map(change)
    }

    /// `None` if the partition is in use again.
    fn checks(&self, id: &TopicIdPartition) -> Option<Checks> {
        Some(self.found.read().get(id)?.stray?.checks)
    }

    fn change_checks(&self, id: &TopicIdPartition, change: impl FnOnce(&mut Checks)) {
        self.change_stray(id, |stray| change(&mut stray.checks));
    }

    /// Whether the bucket has all archived records of a stray. The next call goes on where this one has stopped.
    async fn is_in_bucket(&self, image: &MetadataImage, found: &Found) -> Result<bool, BucketError> {
        let id = found.row.id;
        let Some(checks) = self.checks(&id) else { return Ok(false) };
        if self.has_unarchived_records(image, found) {
            return Ok(false);
        }

        let Some(archive) = image.archive(&id) else { return Ok(true) };
        let Some(chain) = archive.tiered() else { return Ok(true) };
        let note = |verified_end, has_last_copy| {
            self.change_checks(&id, |checks| *checks = Checks { verified_end, has_last_copy, ..*checks });
        };

        let mut next = checks.verified_end.max(found.row.log_start_offset).max(archive.start_offset);
        while next < found.row.log_end_offset.min(chain.end_offset()) {
            let (end_offset, gaps) = self.archiving.bucket()?.verified_gaps_at(id, &chain.newest, next).await?;
            let Some(gaps) = gaps else {
                if !checks.has_last_copy {
                    Self::report_lost_object(image, &id, next);
                }
                note(next, true);
                return Ok(false);
            };
            if self.may_fill_gaps(image, found, &gaps, next).await {
                note(next, false);
                return Ok(false);
            }
            next = end_offset;
            note(next, false);
            self.change_checks(&id, Checks::note_advance);
        }
        Ok(true)
    }

    /// Whether its partition has gone on without committed records that it may have, and the topic does not allow that.
    pub(super) fn has_missed_rewind(&self, image: &MetadataImage, found: &Found) -> bool {
        let Some(topic) = image.topic_name(&found.row.id.topic_id) else { return false };
        let PartitionRow { id, local_id, log_start_offset, log_end_offset, .. } = found.row;
        let doubted = image.lost_tails_of(&id).iter().rfind(|tail| tail.may_include(log_end_offset - 1));
        let doubted_in = doubted.map(|tail| tail.leader_epoch);
        let Some(lost_in) = image.rewound_in(&id).max(doubted_in) else { return false };
        if log_start_offset == log_end_offset
            || (self.options.resolve_config)(image, topic).unclean_leader_election_enable
        {
            return false;
        }

        // Rows that cannot be read prove nothing.
        let stored =
            self.options.stores.get(found.store).and_then(|store| rows::matched_epoch(&**store, local_id).ok()?);
        let in_memory = found.suspended.as_ref().map(|partition| partition.matched_epoch());
        stored.max(in_memory) < Some(lost_in)
    }

    /// The metadata are from a backup, so they prove nothing. Call it just before [`Self::set_strays_aside`].
    pub fn keep_all_strays(&self) {
        self.recognised.lock().take();
    }

    /// After a restore, marks the strays among these partitions as kept, so that only a person removes them.
    pub fn keep_strays(&self, ids: &[TopicIdPartition]) {
        for id in ids {
            self.change_stray(id, |stray| *stray = Stray { is_over: false, may_be_newer: true, ..*stray });
            let stray = self.found.read().get(id).filter(|found| found.stray.is_some()).cloned();
            if let Some(found) = stray {
                self.store_marks(
                    &found,
                    vec![row(STRAY_KEPT, Some(KEPT_IN_RESTORE))],
                    "cannot mark a former replica as kept",
                );
            }
        }
    }

    /// The metadata contains a partition that was set aside.
    pub(super) fn unmark(&self, found: &Found) {
        let marks = [STRAY_SINCE, STRAY_KEPT, SECOND_COPY, LAST_COPY, LEADER_LACKS_END, UNARCHIVED];
        let no_marks = marks.map(|name| row(name, None)).into();
        self.store_marks(found, no_marks, "a partition that was set aside is in use again, but its mark could not be removed; the next start removes it");
    }

    fn store_marks(&self, found: &Found, state: Vec<StateRow>, failure: &'static str) {
        let Some(store) = self.options.stores.get(found.store) else { return };
        let PartitionRow { id, local_id, .. } = found.row;
        let report = move |result: Result<(), StoreError>| {
            if let Err(error) = result {
                warn!(partition = %id, %error, "{failure}");
            }
        };
        report(match &found.suspended {
            // A move may have taken it to another log directory since.
            Some(partition) => partition.log().store_rows(state),
            None => store.submit(Write::State { local_id, state }, Durability::Written, Box::new(report)),
        });
    }

    /// Whether an earlier process may have set it aside. `ottla store strays --remove` goes only by that mark.
    pub(super) fn is_marked(&self, found: &Found) -> bool {
        let Some(store) = self.options.stores.get(found.store) else { return false };
        !rows::read(&**store, found.row.local_id).is_ok_and(|rows| rows.number(STRAY_SINCE).is_none())
    }

    /// Notes that the metadata contains a partition that a store had at the start.
    pub(super) fn recognise(&self) {
        if let Some(recognised) = &mut *self.recognised.lock() {
            *recognised += 1;
        }
    }

    /// Why a partition may exist although no store has it: until the start is over, each partition that is not found may be in a log directory that could not be
    /// opened. It must not be made anew, unless it can only be new.
    pub(super) fn unopened(&self) -> Option<StoreError> {
        self.recognised.lock().as_ref()?;
        self.options.stores.iter().find_map(|store| store.offline())
    }

    fn is_given(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        let state = image.topic_by_id(&id.topic_id).and_then(|topic| topic.partition(id.partition));
        state.is_some_and(|state| state.replicas.contains(&self.options.broker_id))
    }

    /// The known partitions of which this broker has records, but no replica. Without copies that have lost to another
    /// one on this broker. Blocks.
    pub fn unassigned_copies(&self, image: &MetadataImage) -> Result<Vec<TopicIdPartition>, StoreError> {
        let mut copies = Vec::new();
        for (id, found) in self.found.read().iter() {
            let Some(store) = self.options.stores.get(found.store) else { continue };
            let is_unassigned = image.partition(id).is_some() && !self.is_given(image, id);
            if is_unassigned
                && found.row.log_end_offset > 0
                && (found.suspended.is_some()
                    || rows::read(&**store, found.row.local_id)?.number(SECOND_COPY).is_none())
            {
                copies.push(*id);
            }
        }
        Ok(copies)
    }

    /// Whether it fills a disk, although a person has surely deleted its topic.
    fn wastes_last_space(&self, image: &MetadataImage, found: &Found) -> bool {
        let health = self.options.stores.get(found.store).map(|store| store.health());
        let is_deleted = image.verifies_drops() && image.was_deleted(&found.row.id.topic_id);
        is_deleted && matches!(health, Some(Health::LowSpace { .. }))
    }

    pub fn stray_count(&self) -> usize {
        self.found.read().values().filter(|found| found.stray.is_some()).count()
    }

    pub fn stray_topics(&self) -> BTreeSet<Uuid> {
        self.found.read().iter().filter(|(_, found)| found.stray.is_some()).map(|(id, _)| id.topic_id).collect()
    }

    /// Ends the wait in [`Self::next_suspension`].
    pub fn check_strays_soon(&self) {
        self.has_suspended.notify_one();
    }

    /// Whether the stray could go now. Remembers the answer for [`Self::doubted_strays`].
    async fn check(&self, image: &MetadataImage, found: &Found) -> bool {
        let id = &found.row.id;
        let has_other_copy = self.has_other_copy(image, found).await;
        if has_other_copy && self.has_changed_since(image, id) {
            self.check_strays_soon();
            return false;
        }

        self.change_stray(id, |stray| {
            stray.has_other_copy = Some(has_other_copy);
            stray.checked_at = Some(Instant::now());
            // A check also passes without a new answer, for example if the leader has got a follower.
            stray.checks.has_last_copy &= !has_other_copy;
            stray.checks.is_leader_damaged &= !has_other_copy;
            stray.checks.has_lost_end &= !has_other_copy;
        });
        has_other_copy
    }

    /// Removes strays that were set aside at least `delay_ms` ago, if the metadata has surely seen their end.
    pub async fn remove_strays(&self, image: &MetadataImage, now_ms: i64, delay_ms: i64) -> Result<usize, StoreError> {
        self.newest_copies.retry();
        self.mark_last_copies(image);

        let is_due = |found: &Found| {
            let Some(stray) = found.stray else { return false };
            let has_waited = stray.is_over && now_ms.saturating_sub(stray.since_ms) >= delay_ms;
            has_waited || (delay_ms < i64::MAX && self.wastes_last_space(image, found))
        };
        let due: Vec<(TopicIdPartition, Found)> = {
            let found = self.found.read();
            let due = found
                .iter()
                .filter(|(id, found)| is_due(found) && !self.is_given(image, id))
                .filter(|(id, _)| accounts_for(image, id) && !is_offline(image, id) && !self.may_get_back(image, id));
            due.map(|(id, found)| (*id, found.clone())).collect()
        };
        let mut removed = 0;
        for (id, stray) in &due {
            if self.has_missed_rewind(image, stray) {
                self.report_missed_rewind(image, id);
                continue;
            }
            let Some(store) = self.options.stores.get(stray.store) else { continue };
            let is_stalled = || self.pending_changes.stalled.has_directory(store.path());
            if is_stalled() || !self.check(image, stray).await || is_stalled() || !self.forget_stray(stray) {
                continue;
            }
            removed += 1;
            self.newest_copies.forget(id);
            if let Some(partition) = &stray.suspended {
                self.unless_directory_stalled(store.path(), join_all(self.delete(vec![Arc::clone(partition)]))).await;
                continue;
            }
            let deleted = submit_and_wait(store, vec![Write::Delete { local_id: stray.row.local_id }]);
            if self.unless_directory_stalled(store.path(), deleted).await.transpose()?.is_some() {
                info!(partition = %id, log_dir = %store.path().display(), "removed a partition that had been set aside");
            }
        }

        self.check_for_removal(image, is_due).await;
        Ok(removed)
    }

    /// The checks of all strays can take hours. Meanwhile the partition may have lost its new replicas.
    fn has_changed_since(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        let Some(now) = self.brokers.get().map(|brokers| brokers.cluster.image()) else { return false };
        now.partition(id) != image.partition(id) || self.may_get_back(&now, id)
    }

    /// From now on no image can use it: a partition with this id is created again. False if it was used meanwhile.
    fn forget_stray(&self, stray: &Found) -> bool {
        let mut all = self.found.write();
        let is_unchanged = all.get(&stray.row.id).is_some_and(|found| found.row == stray.row);
        is_unchanged && all.remove(&stray.row.id).is_some()
    }
}
