//! What a follower does with its log: it appends what its leader has, and removes what its leader does not have.

use bytes::Bytes;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

use super::changes::Changes;
use super::{Course, History, LogError, LogState, PartitionLog, compaction, producer_row, state_rows};
use crate::log::append::BatchInfo;
use crate::log::epochs::EpochEntry;
use crate::log::removal::{Reason, removable_end};
use crate::log::reopened::Reopened;
use crate::log::transactions;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{ATTRIBUTES_AT, BatchHeader, Batches};
use crate::store::{Append, CheckedEnd, Condition, Durability, StateRow, StoreError, Write};
use crate::types::LeaderEpoch;

/// The result of a queued write.
type Pending = oneshot::Receiver<Result<(), StoreError>>;

/// How [`PartitionLog::append_replicated`] stores batches.
pub struct Copying {
    /// It is stored with them.
    pub row: StateRow,
    /// As in [`super::AppendRequest`].
    pub flush_messages: i64,
    /// Whether they are stored even if the disk is nearly full.
    pub may_use_reserve: bool,
    /// Below this offset, missing records count as compacted away. See [`PartitionLog::earlier_clean_end`].
    pub compacted_below: i64,
    /// Notes the holes among them. It is stored with them too.
    pub holes_row: Option<StateRow>,
}

impl Copying {
    /// Without a sync, for batches that nobody has compacted.
    pub fn with(row: StateRow) -> Self {
        Self { row, flush_messages: i64::MAX, may_use_reserve: false, compacted_below: 0, holes_row: None }
    }
}

/// Adjacent batches of one leader epoch.
pub(super) struct Part {
    pub(super) bytes: Range<usize>,
    pub(super) headers: SmallVec<(usize, BatchHeader), 1>,
}

impl Part {
    /// The end of the last batch that lacks records, or follows missing ones. The log ends at `next_offset` so far.
    pub(super) fn compacted_end(&self, mut next_offset: i64) -> Option<i64> {
        let mut compacted_end = None;
        for (_, header) in &self.headers {
            let end_offset = header.last_offset() + 1;
            if i64::from(header.record_count) < end_offset - next_offset {
                compacted_end = Some(end_offset);
            }
            next_offset = end_offset;
        }
        compacted_end
    }

    /// What follows from the batches' own checksums. Short batches are cheaper to read again.
    fn checked_end(&self, records: &[u8]) -> Option<CheckedEnd> {
        let batches = self.headers.iter().filter_map(|(position, header)| {
            let batch = records.get(*position..*position + header.size_bytes())?;
            Some((batch, CheckedEnd { length_bytes: batch.len() - ATTRIBUTES_AT, crc: header.crc }))
        });
        let are_long = self.bytes.len() >= self.headers.len() * CheckedEnd::SHORTEST_BYTES;
        are_long.then(|| CheckedEnd::of_all(batches)).filter(|all| all.length_bytes == self.bytes.len())
    }
}

impl PartitionLog {
    /// The offset that the next record gets. Records below it may not be written yet.
    pub fn next_offset(&self) -> i64 {
        self.state.lock().next_offset
    }

    /// How often records were removed from the end since the log was opened. It grows before other records take their offsets.
    pub fn truncations(&self) -> usize {
        self.truncations.load(Ordering::Acquire)
    }

    /// Whether a truncation is queued. Until it is written, the end offset and the high watermark count its records.
    pub fn is_truncating(&self) -> bool {
        // One that has begun holds the lock, and has not set the flag yet.
        let _state = self.state.lock();
        self.truncating.load(Ordering::Acquire)
    }

    /// Fails if a read may have missed records since [`Self::truncations`] had this value.
    pub fn check_untruncated(&self, truncations: usize) -> Result<(), LogError> {
        // In this order, because the store removes the records before the count grows.
        let has_changed = self.truncating.load(Ordering::Acquire) || self.truncations() != truncations;
        if has_changed { Err(LogError::Truncating(self.id)) } else { Ok(()) }
    }

    /// Holds while [`Self::truncations`] has this value.
    pub(in crate::log) fn while_untruncated(&self, truncations: usize) -> Condition {
        let count = Arc::clone(&self.truncations);
        Box::new(move || count.load(Ordering::Acquire) == truncations)
    }

    /// Call it before a clean end is stored [`Self::while_untruncated`], so that a later truncation takes it back.
    /// Fails as [`Self::check_untruncated`].
    pub(in crate::log) fn announce_clean_end(&self, offset: i64, truncations: usize) -> Result<(), LogError> {
        let mut state = self.state.lock();
        self.check_untruncated(truncations)?;
        state.announced_clean_end = offset;
        Ok(())
    }

    /// Compaction must begin anew, as after a truncation.
    pub(in crate::log) fn note_rewritten(&self) {
        self.truncations.fetch_add(1, Ordering::AcqRel);
    }

    /// The newest leader epoch of the log.
    pub fn latest_epoch(&self) -> Result<Option<EpochEntry>, LogError> {
        let mut state = self.state.lock();
        Ok(self.loaded(&mut state)?.epochs.latest())
    }

    /// Queues batches from the leader with their offsets and epochs. Skips batches that the log has. Returns the offset
    /// after the last record.
    pub fn append_replicated(self: &Arc<Self>, records: &Bytes, copying: &Copying) -> Result<i64, LogError> {
        let parts = parts(records)?;
        let mut state = self.state.lock();
        if self.truncating.load(Ordering::Acquire) {
            return Err(LogError::Truncating(self.id));
        }
        for mut part in parts {
            let next_offset = state.next_offset;
            part.headers.retain(|(_, header)| header.last_offset() >= next_offset);
            let Some((first_at, first)) = part.headers.first().copied() else { continue };
            // The leader's log may start in the middle of a batch, after DeleteRecords.
            if first.base_offset < next_offset && self.start_offset() == next_offset {
                self.step_back(&mut state, first.base_offset)?;
            } else if first.base_offset < next_offset {
                let what = format!("a batch from the leader begins at {} within the log", first.base_offset);
                return Err(LogError::DamagedRecords { id: self.id, offset: next_offset, what });
            }
            part.bytes.start = first_at;
            self.append_part(&mut state, records, &part, copying)?;
            self.invariants(&state);
        }
        Ok(state.next_offset)
    }

    /// Moves the start and the end of an empty log down to `offset`. The next append continues there.
    fn step_back(self: &Arc<Self>, state: &mut LogState, offset: i64) -> Result<(), LogError> {
        let log = Arc::clone(self);
        let rows = Vec::from_iter(self.evicted_row_below(offset));
        self.write(
            state,
            Write::Truncate { local_id: self.place.load().local_id, end_offset: offset, state: rows },
            Durability::Written,
            Box::new(move |result| {
                if result.is_ok() {
                    log.start_offset.fetch_min(offset, Ordering::AcqRel);
                    log.end_offset.fetch_min(offset, Ordering::AcqRel);
                    log.truncated_to.fetch_min(offset, Ordering::AcqRel);
                }
            }),
        )?;
        state.next_offset = offset;
        Ok(())
    }

    fn append_part(
        self: &Arc<Self>,
        state: &mut LogState,
        records: &Bytes,
        part: &Part,
        copying: &Copying,
    ) -> Result<(), LogError> {
        let Copying { flush_messages, may_use_reserve, compacted_below, .. } = *copying;
        let (Some((_, first)), Some((_, last))) = (part.headers.first(), part.headers.last()) else { return Ok(()) };
        let loaded = self.loaded(state)?;
        loaded.note_epoch(first.leader_epoch, first.base_offset);
        // The leader has checked the producers.
        let mut changes = Changes::default();
        for (position, header) in &part.headers {
            let batch = BatchInfo::replicated(*position, header, records);
            changes.add(&loaded.producers, &batch, header.last_offset());
        }
        let mut rows = changes.begin(self, first.leader_epoch, true);
        rows.extend(state_rows(loaded.unsaved_epochs.clone()));
        rows.push(copying.row.clone());
        rows.extend(copying.holes_row.clone());
        if let Some(compacted_end) = part.compacted_end(state.next_offset) {
            // What is missing may have been a tombstone, a marker or the start of an epoch.
            rows.push(compaction::purged_end_row(compacted_end));
            if state.next_offset < compacted_below {
                rows.push(compaction::earlier_clean_end_row(compacted_end.min(compacted_below)));
            }
        }
        let append = Append {
            local_id: self.place.load().local_id,
            base_offset: first.base_offset,
            last_offset: last.last_offset(),
            leader_epoch: first.leader_epoch,
            max_timestamp_ms: part.headers.iter().map(|(_, header)| header.max_timestamp_ms).max().unwrap_or(-1),
            batches: records.slice(part.bytes.clone()),
            state: rows,
            may_leave_gap: true,
            may_use_reserve,
            checked_end: part.checked_end(records),
        };
        let (from_offset, next_offset) = (state.next_offset, append.last_offset + 1);
        let unsynced = state.unsynced_records + (next_offset - from_offset);
        let durability = if unsynced >= flush_messages { Durability::Synced } else { Durability::Written };
        if let Err(error) = self.submit(state, append, durability, None) {
            changes.undo(self, state.loaded.as_deref(), first.base_offset);
            return Err(error.into());
        }
        state.next_offset = next_offset;
        match durability {
            Durability::Synced => state.synced(),
            Durability::Written => state.unsynced_records = unsynced,
        }
        if let Some(loaded) = state.loaded.as_mut() {
            loaded.unsaved_epochs.clear();
            changes.finish(&mut loaded.producers);
        }
        Ok(())
    }

    /// Where the log must be cut so that it continues the leader's. The leader says that `epoch` ends at `end_offset` there, and that the log differs after that
    /// (KIP-595). The leader may have to say so again after the cut.
    pub fn diverges_at(&self, epoch: LeaderEpoch, end_offset: i64) -> Result<i64, LogError> {
        let own = self.end_offset_for_epoch(epoch)?;
        let log_end_offset = self.end_offset();
        Ok(match own {
            Some((own_epoch, own_end_offset)) if own_epoch == epoch => own_end_offset.min(end_offset),
            // This log does not have the epoch. The next fetch asks about an older one.
            Some((_, own_end_offset)) => own_end_offset,
            None => end_offset,
        }
        .min(log_end_offset))
    }

    /// Removes all records at `end_offset` and above: a follower does this with records that its leader does not have.
    /// `end_offset` must be the beginning of a batch. Epochs, producers and transactions go back, too. When this returns, the truncation is queued; the future ends when it is
    /// done. It fails with `Truncating` during another one, and in the last step of a move or a backfill.
    pub fn truncate(self: &Arc<Self>, end_offset: i64) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        self.truncate_and_reopen(end_offset, &[], None)
    }

    /// As [`Self::truncate`], also below the high watermark. `reopened` comes from the leader's [`Self::open_at`].
    /// `row` is stored with the truncation.
    pub fn truncate_and_reopen(
        self: &Arc<Self>,
        end_offset: i64,
        reopened: &[Reopened],
        row: Option<StateRow>,
    ) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        self.listener.removed(Reason::Diverged, end_offset.max(self.start_offset())..self.end_offset());
        let begun = self.begin_truncation(end_offset, false, reopened, row);
        Self::truncated(begun)
    }

    async fn truncated(begun: Result<Option<Pending>, LogError>) -> Result<(), LogError> {
        match begun? {
            Some(done) => Ok(done.await.unwrap_or(Err(StoreError::Closed))?),
            None => Ok(()),
        }
    }

    /// `None` if there is nothing to remove. `forgets_all`: nothing before `end_offset` counts any more.
    fn begin_truncation(
        self: &Arc<Self>,
        end_offset: i64,
        forgets_all: bool,
        reopened: &[Reopened],
        row: Option<StateRow>,
    ) -> Result<Option<Pending>, LogError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        // A held truncation would reach the log's next place with rows that were chosen for this one. After a backfill,
        // that place has more aborted transactions.
        let changes_place = matches!(state.course, Course::Held(_));
        if changes_place || self.truncating.load(Ordering::Acquire) {
            return Err(LogError::Truncating(self.id));
        }
        let has_records = end_offset < state.next_offset;
        let announced_end = state.announced_clean_end;
        let loaded = self.loaded(&mut state)?;
        let mut epochs = loaded.epochs.clone();
        let mut rows = loaded.unsaved_epochs.clone();
        let kept_to = if forgets_all { 0 } else { end_offset };
        // Also without records to remove: an epoch without records would differ from the leader's for ever (KAFKA-10706).
        rows.extend(epochs.trim_end(kept_to));
        let mut ended = self.ended_from(kept_to)?;
        ended.extend(reopened.iter().map(|one| one.ended_at(end_offset)));
        let mut producers = match forgets_all {
            true => loaded.producers.iter().map(|(id, _)| (id, None)).collect(),
            false => loaded.producers.before(end_offset, &ended),
        };
        reopened.iter().for_each(|one| one.restore_epoch(&mut producers));
        if !has_records && rows.is_empty() && producers.is_empty() && ended.is_empty() {
            return Ok(None);
        }
        let of_producers = producers.iter().map(|(id, entry)| producer_row(*id, entry.as_ref()));
        // The row of a committed marker stays until the next transaction ends.
        let stored = Self::stored_ends(&self.place.load())?;
        let markers = ended.iter().chain(&stored).map(|ended| ended.marker_offset).filter(|offset| *offset >= kept_to);
        let of_ended = markers.flat_map(|marker| [transactions::removed(marker), transactions::end_committed(marker)]);
        // What comes in their place was never compacted.
        let clean_end = (self.clean_end()?.max(announced_end) > end_offset).then(|| compaction::clean_end_row(None));
        let purged_end = (self.purged_end()? > end_offset).then(|| compaction::purged_end_row(end_offset));
        let compacted_end = self.compacted_end()?.max(announced_end);
        let earlier_end = (compacted_end > end_offset).then(|| compaction::earlier_clean_end_row(end_offset));
        let of_compaction = clean_end.into_iter().chain(purged_end).chain(earlier_end);
        let of_size = has_records.then(|| self.truncated_at_row(end_offset)).transpose()?;
        let of_damage = self.lost_batches_row_below(end_offset)?.into_iter().chain(row);
        let of_start = self.evicted_row_below(end_offset);
        let others = of_producers.chain(of_ended).chain(of_compaction).chain(of_size).chain(of_damage).chain(of_start);
        let rows = state_rows(rows).into_iter().chain(others).collect();
        let log = Arc::clone(self);
        self.truncating.store(true, Ordering::Release);
        let submitted = self.write(
            &mut state,
            Write::Truncate { local_id: self.place.load().local_id, end_offset, state: rows },
            Durability::Written,
            Box::new(move |result| {
                if result.is_ok() {
                    log.start_offset.fetch_min(end_offset, Ordering::AcqRel);
                    log.end_offset.fetch_min(end_offset, Ordering::AcqRel);
                    log.truncated_to.fetch_min(end_offset, Ordering::AcqRel);
                    log.listener.truncated(end_offset);
                    log.truncations.fetch_add(usize::from(has_records), Ordering::AcqRel);
                }
                log.truncating.store(false, Ordering::Release);
                let _ = sender.send(result);
            }),
        );
        if let Err(error) = submitted {
            self.truncating.store(false, Ordering::Release);
            return Err(error.into());
        }
        state.next_offset = state.next_offset.min(end_offset);
        state.announced_clean_end = announced_end.min(end_offset);
        state.leader_epoch_start = state.leader_epoch_start.filter(|start| start.start_offset < end_offset);
        if let Some(loaded) = state.loaded.as_mut() {
            loaded.retry_window.truncate(end_offset);
            loaded.epochs = epochs;
            loaded.unsaved_epochs.clear();
            producers.into_iter().for_each(|(id, entry)| loaded.producers.set(id, entry));
            self.listener.unstable().reset(loaded.producers.open_transactions(), kept_to);
        }
        Ok(Some(receiver))
    }

    #[cfg(test)]
    pub fn start_over_at(self: &Arc<Self>, offset: i64) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        self.start_over_with(offset, History::default(), Reason::LogStart)
    }

    /// Removes all records and continues at `offset`: the leader no longer has the records that this log lacks.
    /// `history` and `reason` are about the records before `offset`. Later ones count as diverged.
    /// As [`Self::truncate`], queues the change at once.
    pub fn start_over_with(
        self: &Arc<Self>,
        offset: i64,
        history: History,
        reason: Reason,
    ) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        let earlier = self.start_offset()..offset.min(self.end_offset());
        let removable = removable_end(reason, earlier.clone(), self.is_tiered());
        assert!(removable >= earlier.end, "{}: {reason:?} is no reason to drop {earlier:?}", self.id);
        self.listener.removed(Reason::Diverged, offset.max(earlier.start)..self.end_offset());
        self.listener.removed(reason, earlier);

        // Producers and transactions may have gone on in the records that this log never gets.
        let truncated = self.begin_truncation(self.start_offset().min(offset), true, &[], None);
        let begun = truncated.as_ref().map_err(LogError::clone).and_then(|_| self.begin_at(offset, history, reason));
        let truncated = Self::truncated(truncated);
        async move {
            truncated.await?;
            Ok(begun?.await.unwrap_or(Err(StoreError::Closed))?)
        }
    }

    /// Moves the start and the end of an empty log to `offset`.
    fn begin_at(self: &Arc<Self>, offset: i64, history: History, reason: Reason) -> Result<Pending, LogError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let log = Arc::clone(self);
        let local_id = self.place.load().local_id;
        let epochs = history.epochs.entries().iter().map(EpochEntry::row).map(|(key, value)| (key, Some(value)));
        let mut rows = state_rows(epochs.collect());
        rows.extend(history.producers.iter().map(|(id, entry)| producer_row(*id, Some(entry))));
        rows.extend(self.expired_until_row(history.markers_until_ms)?);
        rows.extend(self.note_local_start(offset, reason));
        self.write(
            &mut state,
            Write::SetLogStart { local_id, log_start_offset: offset, state: rows },
            Durability::Written,
            Box::new(move |result| {
                if result.is_ok() {
                    // The log never starts behind its end.
                    log.end_offset.fetch_max(offset, Ordering::AcqRel);
                    log.start_offset.fetch_max(offset, Ordering::AcqRel);
                    log.listener.written(offset, 0);
                }
                let _ = sender.send(result);
            }),
        )?;
        state.next_offset = state.next_offset.max(offset);
        if let Some(loaded) = state.loaded.as_mut() {
            loaded.epochs = history.epochs;
            history.producers.into_iter().for_each(|(id, entry)| loaded.producers.put(id, entry));
            self.listener.unstable().reset(loaded.producers.open_transactions(), offset);
        }
        self.invariants(&state);
        Ok(receiver)
    }
}

/// Checks the batches and separates them where the leader epoch changes.
pub(super) fn parts(records: &Bytes) -> Result<SmallVec<Part, 1>, BatchError> {
    let mut parts: SmallVec<Part, 1> = SmallVec::new();
    for batch in Batches::new(records) {
        let batch = batch?;
        batch.check_crc()?;
        let (start, end) = (batch.position, batch.position + batch.bytes.len());
        let epoch = batch.header.leader_epoch;
        match parts.last_mut().filter(|part| part.headers.iter().all(|(_, header)| header.leader_epoch == epoch)) {
            Some(part) => {
                part.bytes.end = end;
                part.headers.push((start, batch.header));
            }
            None => parts.push(Part { bytes: start..end, headers: SmallVec::from([(start, batch.header)]) }),
        }
    }
    Ok(parts)
}
