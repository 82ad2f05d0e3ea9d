//! Puts a damaged part of a log together again, in its place.
//!
//! A patch begins with the batches that this log still has of some offsets. Batches of other replicas are added, and only
//! [`Patch::compact_like`] drops any. Then the store replaces the old runs in one step, after the new ones are on the disk.
//! Offsets stay as they are, so what the log knows of producers, transactions and epochs stays right.
//!
//! A **stand-in** is a batch that was made here in the place of a lost one: a marker, or an empty batch. It has no
//! timestamp, and it gives way to the real batch.

mod compact_like;
mod deletions;
mod lost_batches;
mod outcomes;
mod remains;
mod returned;

use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use self::remains::Remains;
use super::partition_log::Place;
use super::transactions::AbortedTransaction;
use super::{LogError, PartitionLog};
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchHeader, BatchView, Batches, NO_TIMESTAMP, TimestampType, empty_batch, stamp};
use crate::protocol::records::RecordReader;
use crate::store::{NewRun, ReadRequest, Replacement, Run, RunInfo, StateKind, StateRow, StoreError};
use crate::types::limits::{DECOMPRESSED_BATCH_MAX_BYTES, RUN_TARGET_BYTES};

/// A patch begins with about this much of its own log.
pub const PATCH_BYTES: usize = RUN_TARGET_BYTES;
/// The most runs that the store replaces at once. Appends wait while it does that.
pub const PATCH_RUNS: usize = 256;

/// The key of a state row: the log has taken records from elsewhere. So the files that it was adopted from lack some.
pub const MENDED: &[u8] = b"mended";

/// Where the batches come from that are added to a patch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Uncompared,
    /// Its log has matched this leader's. It may have gone back to a backup since.
    Follower,
    /// This log is a beginning of that one.
    Leader,
}

#[derive(Clone)]
pub struct Patch {
    /// The offsets that it is about.
    pub offsets: Range<i64>,
    /// Why its runs cannot be read. Either all of them can, or none.
    pub damage: Option<LogError>,
    /// Whether this log's compaction may have removed values that still count.
    pub is_refill: bool,
    pub source: Source,
    /// Whether the source may lack records itself.
    pub is_source_partial: bool,
    /// Below this offset, added batches are committed where they come from, and no rewind has taken that back.
    pub source_committed_end: i64,
    /// The transactions that have no marker there, as [`Self::open_transactions`] has them.
    pub open_at_source: Vec<(i64, i64)>,
    /// The source has given up batches at these offsets. So compaction may not be the reason why it lacks one.
    pub source_holes: Range<i64>,
    /// Whether it adds only markers and tombstones.
    pub takes_only_deletions: bool,
    /// The same below this offset, except where bytes are damaged. Elsewhere compaction has removed the missing values.
    pub keeps_gaps_below: i64,
    /// Set if an unknown epoch may begin in its holes. The log has a batch just below this offset, behind all of them.
    pub may_hide_epochs_below: Option<i64>,
    /// Whether the log may lack the rows of aborted transactions also where compaction has removed others.
    pub lacks_aborts: bool,
    place: Arc<Place>,
    runs: Vec<RunInfo>,
    /// By base offset. They do not overlap.
    batches: BTreeMap<i64, Batch>,
    /// The offsets of all damaged bytes.
    damaged: Vec<Range<i64>>,
    /// The offsets of damaged bytes for which no intact copy has answered yet. In order.
    unknown: Vec<Range<i64>>,
    /// Batches of damaged runs whose records are intact, but whose offsets are in doubt.
    pub unplaced: Vec<Bytes>,
    aborted: Vec<AbortedTransaction>,
    /// Those that have no row in this log yet.
    learned_aborts: Vec<AbortedTransaction>,
    added_bytes: usize,
    has_new_markers: bool,
    has_dropped: bool,
    has_kept_in_holes: bool,
    truncations: usize,
}

#[derive(Clone)]
pub(super) struct Batch {
    pub header: BatchHeader,
    bytes: Bytes,
}

/// What [`Patch::add`] has seen.
#[derive(Default)]
pub struct Added {
    /// The offset after the last batch. `None` if there was none.
    pub end_offset: Option<i64>,
    /// Some batches were of another leader epoch than this log has there.
    pub differs: bool,
    /// Some batches were left out, because nobody could tell whether they are aborted (`outcomes.rs`).
    pub has_undecided: bool,
}

impl Batch {
    fn of(view: &BatchView<'_>, all: &Bytes) -> Self {
        Batch { header: view.header, bytes: all.slice_ref(view.bytes) }
    }

    fn parse(bytes: Bytes) -> Result<Self, LogError> {
        Ok(Batch { header: BatchView::parse(&bytes)?.header, bytes })
    }

    fn lacks_records(&self) -> bool {
        i64::from(self.header.record_count) <= self.header.last_offset() - self.header.base_offset
    }

    fn is_compacted_otherwise_than(&self, other: &Self) -> bool {
        self.lacks_records()
            && other.header.record_count > 0
            && !other.is_stand_in()
            && self.header.crc != other.header.crc
    }

    fn is_stand_in(&self) -> bool {
        is_stand_in(&self.header)
    }

    fn is_filler(&self) -> bool {
        is_filler(&self.header)
    }

    fn marker(&self) -> Option<EndMarker> {
        EndMarker::parse(&BatchView::parse(&self.bytes).ok()?)
    }

    /// Of two batches for the same offset, the one with the higher rank stays. Compaction may have left less of one.
    fn rank(&self) -> (bool, i32) {
        (!self.is_stand_in(), self.header.record_count)
    }
}

impl PartitionLog {
    /// Reads what this log has from the first of these offsets on. The patch may end before or behind the last one.
    pub async fn begin_patch(&self, offsets: Range<i64>, most_runs: usize) -> Result<Patch, LogError> {
        let mut patch = Patch {
            offsets: offsets.clone(),
            damage: None,
            place: self.place(),
            runs: Vec::new(),
            batches: BTreeMap::new(),
            damaged: Vec::new(),
            unknown: Vec::new(),
            unplaced: Vec::new(),
            aborted: Vec::new(),
            learned_aborts: Vec::new(),
            added_bytes: 0,
            has_new_markers: false,
            has_dropped: false,
            has_kept_in_holes: false,
            is_refill: false,
            source: Source::Uncompared,
            is_source_partial: false,
            source_committed_end: 0,
            open_at_source: Vec::new(),
            source_holes: 0..0,
            takes_only_deletions: false,
            keeps_gaps_below: 0,
            may_hide_epochs_below: None,
            lacks_aborts: false,
            truncations: self.truncations(),
        };
        match read_runs(&patch.place, offsets.clone(), PATCH_BYTES).await {
            Ok(runs) => patch.take_intact(self, runs.iter().take(most_runs)),
            Err(error) => patch.take_damaged(self, error, most_runs).await?,
        }
        if let Some(last) = patch.runs.last() {
            patch.offsets.end = last.last_offset + 1;
        }
        // Nobody needs deleted records.
        patch.confirm(i64::MIN..self.start_offset());
        patch.damaged.clone_from(&patch.unknown);
        patch.aborted = self.aborted_between(patch.offsets.start, patch.offsets.end)?;
        Ok(patch)
    }

    /// Takes a reader over offsets without records. It has one offset only, so that no truncation falls into it.
    pub fn empty_batch_at(&self, offset: i64) -> Result<Bytes, LogError> {
        // The copy of a compacted log knows no epoch before its first batch. With a newer one than that batch has, a
        // follower would ignore all older epochs, and later truncate its log down to here.
        Ok(empty_batch(offset, offset, self.epoch_at(offset)?.unwrap_or(0)))
    }

    fn filler(&self, offset: i64) -> Result<Batch, LogError> {
        Batch::parse(self.empty_batch_at(offset)?)
    }
}

fn is_filler(header: &BatchHeader) -> bool {
    header.record_count == 0 && !header.has_producer_id()
}

/// Whether this batch only stands in the place of a lost one.
pub(crate) fn is_stand_in(header: &BatchHeader) -> bool {
    is_stand_in_marker(header) || (header.max_timestamp_ms == NO_TIMESTAMP && is_filler(header))
}

/// Whether a repair has written this marker in the place of a lost one.
pub(crate) fn is_stand_in_marker(header: &BatchHeader) -> bool {
    header.attributes.is_control() && header.max_timestamp_ms == NO_TIMESTAMP
}

pub(crate) fn remove_range(ranges: &mut Vec<Range<i64>>, gone: &Range<i64>) {
    let around = |known: &Range<i64>| [known.start..known.end.min(gone.start), known.start.max(gone.end)..known.end];
    *ranges = ranges.iter().flat_map(around).filter(|offsets| !offsets.is_empty()).collect();
}

fn has_tombstone(batch: &BatchView<'_>) -> Result<bool, LogError> {
    if batch.header.record_count == 0 {
        return Ok(false);
    }

    let mut records = RecordReader::new(batch, DECOMPRESSED_BATCH_MAX_BYTES)?;
    while let Some(record) = records.next().transpose()? {
        if record.value.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn read_runs(place: &Place, offsets: Range<i64>, max_bytes: usize) -> Result<Vec<Run>, LogError> {
    let (local_id, from_offset, end_offset) = (place.local_id, offsets.start, offsets.end);
    let request = ReadRequest { local_id, from_offset, end_offset, max_bytes, most_bytes: usize::MAX };
    Ok(place.store.read(request).await?)
}

impl Patch {
    fn take_intact<'a>(&mut self, log: &PartitionLog, runs: impl Iterator<Item = &'a Run>) {
        for run in runs {
            let of = |piece: &'a Bytes| Batches::new(piece).map(move |view| view.map(|view| Batch::of(&view, piece)));
            match run.pieces.iter().flat_map(of).collect::<Result<Vec<Batch>, _>>() {
                Ok(batches) => {
                    // A truncation leaves dead batches in a run.
                    let live = batches.into_iter().filter(|batch| batch.header.base_offset <= run.info.last_offset);
                    self.batches.extend(live.map(|batch| (batch.header.base_offset, batch)));
                    self.runs.push(run.info);
                }
                Err(error) if self.runs.is_empty() => {
                    let (id, offset) = (log.id(), run.info.base_offset);
                    self.damage = Some(LogError::DamagedRecords { id, offset, what: error.to_string() });
                    self.unknown.push(offset..run.info.last_offset + 1);
                    return self.runs.push(run.info);
                }
                Err(_) => return,
            }
        }
    }

    /// Takes the run that `error` names, and the next ones as long as they cannot be read either.
    async fn take_damaged(&mut self, log: &PartitionLog, error: LogError, most_runs: usize) -> Result<(), LogError> {
        let Some(mut run) = error.failed_run() else { return Err(error) };
        if run.base_offset > self.offsets.start {
            // The offsets without records before it are a patch of their own.
            self.offsets.end = run.base_offset;
            return Ok(());
        }
        self.offsets.start = run.base_offset.max(log.start_offset()).min(self.offsets.start);
        self.damage = Some(error);
        let mut bytes = 0;
        loop {
            self.take_remains(log, &run).await?;
            self.runs.push(run);
            bytes += run.length_bytes;
            let rest = run.last_offset + 1..self.offsets.end;
            if rest.is_empty() || self.runs.len() >= most_runs || bytes >= PATCH_BYTES as u64 {
                return Ok(());
            }
            match read_runs(&self.place, rest, 1).await.err().and_then(|error| error.failed_run()) {
                Some(next) => run = next,
                None => return Ok(()),
            }
        }
    }

    async fn take_remains(&mut self, log: &PartitionLog, run: &RunInfo) -> Result<(), LogError> {
        let bytes = match self.place.store.read_remains(self.place.local_id, run.base_offset).await {
            // Other replicas can still replace it. But whoever would drop the run must see that it may be intact.
            Err(StoreError::UnreadableRun { file, what, .. }) => {
                // The mender begins at the run that the error names.
                let first_run = *self.runs.first().unwrap_or(run);
                self.damage = Some(StoreError::UnreadableRun { run: first_run, file, what }.into());
                Bytes::new()
            }
            bytes => bytes?,
        };
        let epochs = log.epochs()?;
        let start_offset = log.start_offset();
        let is_deleted = |header: &BatchHeader| header.last_offset() < start_offset;
        let Remains { intact, unknown, unplaced } = Remains::of(&bytes, run, |header| {
            // Old messages can follow batches with an epoch, if somebody has lowered `message.format.version`.
            is_deleted(header) || header.leader_epoch == -1 || epochs.allows(header.last_offset(), header.leader_epoch)
        });

        let live = intact.into_iter().filter(|batch| !is_deleted(&batch.header));
        self.batches.extend(live.map(|batch| (batch.header.base_offset, batch)));
        self.unknown.extend(unknown);
        self.unplaced.extend(unplaced);
        Ok(())
    }

    /// The offsets at which damage may still hide records.
    pub fn unknown(&self) -> &[Range<i64>] {
        &self.unknown
    }

    /// Call it when an intact copy has sent all its batches for these offsets.
    pub fn confirm(&mut self, known: Range<i64>) {
        remove_range(&mut self.unknown, &known);
    }

    /// Whether it is damaged, and intact copies have shown all that the damage hides.
    pub fn is_confirmed(&self) -> bool {
        self.damage.is_some() && self.unknown.is_empty()
    }

    /// For an offer from this offset on: keeps a part that is intact, or one that is unknown. So the other replica can
    /// tell the gaps of compaction from damage. Returns whether it is intact.
    pub fn narrow(&mut self, from_offset: i64) -> bool {
        let next = self.unknown.iter().find(|offsets| offsets.end > from_offset);
        let is_intact = next.is_none_or(|next| from_offset < next.start);
        let end_offset = next.map_or(self.offsets.end, |next| if is_intact { next.start } else { next.end });

        self.offsets = from_offset..end_offset;
        self.batches.retain(|base_offset, _| *base_offset < end_offset);
        self.aborted.retain(|one| one.last_offset >= from_offset);
        is_intact
    }

    /// For an offer: leaves out the batches below this offset. A patch has the whole of a damaged run.
    pub fn skip_to(&mut self, offset: i64) {
        self.offsets.start = self.offsets.start.max(offset);
    }

    /// For an offer: leaves out the batches from which compaction has removed records.
    pub fn keep_only_complete_batches(&mut self) {
        self.batches.retain(|_, batch| !batch.lacks_records());
    }

    /// Those of its runs.
    pub(super) fn base_offsets(&self) -> impl Iterator<Item = i64> {
        self.runs.iter().map(|run| run.base_offset)
    }

    pub fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// How much it has got from other replicas.
    pub fn added_bytes(&self) -> usize {
        self.added_bytes
    }

    /// Whether it replaces damaged runs, or adds records.
    pub fn is_mending(&self) -> bool {
        self.damage.is_some() || self.added_bytes > 0
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.batches.values()
    }

    /// The offset after the last record that it may lack. A tombstone that another replica has removed may have been there.
    pub fn compacted_end(&self) -> Option<i64> {
        let mut end_offset = self.offsets.end;
        for Batch { header, .. } in
            self.batches.values().rev().filter(|batch| batch.header.base_offset < self.offsets.end)
        {
            if i64::from(header.record_count) < end_offset - header.base_offset {
                break;
            }
            end_offset = header.base_offset;
        }
        (end_offset > self.offsets.start).then_some(end_offset)
    }

    /// Where [`Self::put_marker`] would replace nothing that somebody needs. In order.
    pub(super) fn free_offsets(&self, within: Range<i64>) -> Vec<Range<i64>> {
        let is_needed = |batch: &&Batch| {
            let is_single = batch.header.base_offset == batch.header.last_offset();
            batch.header.record_count > 0 || !is_single || !(batch.header.attributes.is_control() || batch.is_filler())
        };

        let mut free = Vec::new();
        let mut offset = within.start.max(self.offsets.start);
        let end_offset = within.end.min(self.offsets.end);
        for Batch { header, .. } in self.batches.values().filter(is_needed) {
            free.push(offset..header.base_offset.min(end_offset));
            offset = offset.max(header.last_offset() + 1);
        }
        free.push(offset..end_offset);
        free.retain(|offsets| !offsets.is_empty());
        free
    }

    /// The first of its offsets from `offset` on for which it has no real batch.
    pub fn first_missing(&self, mut offset: i64) -> Option<i64> {
        let from = self.batches.range(..=offset).next_back().map_or(offset, |(base_offset, _)| *base_offset);
        for batch in self.batches.range(from..).map(|(_, batch)| batch) {
            if batch.header.base_offset > offset || (batch.is_stand_in() && batch.header.last_offset() >= offset) {
                break;
            }
            offset = offset.max(batch.header.last_offset() + 1);
        }
        (offset < self.offsets.end).then_some(offset)
    }

    /// Adds what is new among the batches of another replica. `aborted` is the list that came with them: producers, and
    /// the first offsets of their transactions.
    pub fn add(&mut self, log: &PartitionLog, records: &Bytes, aborted: &[(i64, i64)]) -> Result<Added, LogError> {
        let mut added = Added::default();
        let mut later = aborted.to_vec();
        later.sort_unstable_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
        // The first offset of each producer's aborted transaction, until its marker.
        let mut aborting = HashMap::new();
        let common_end = self.source_committed_end.max(self.end_of_equal_batches(records));
        for view in Batches::new(records) {
            let view = view?;
            view.check_crc()?;
            let (header, batch) = (view.header, Batch::of(&view, records));
            added.end_offset = Some(header.last_offset() + 1);
            while let Some((producer_id, from)) = later.pop_if(|(_, from)| *from <= header.last_offset()) {
                aborting.insert(producer_id, from);
            }
            let is_abort = batch.marker().is_some_and(|marker| !marker.committed);
            let aborted_from = if is_abort { aborting.remove(&header.producer_id) } else { None };
            if batch.is_filler() {
                continue;
            }
            if !self.offsets.contains(&header.last_offset()) {
                // A damaged run ends with a batch, so one that crosses its end is of another history.
                added.differs |= self.damage.is_some()
                    && header.base_offset < self.offsets.end
                    && header.last_offset() >= self.offsets.end;
                continue;
            }
            if !self.takes_values_of(&header) && !header.attributes.is_control() && !has_tombstone(&view)? {
                continue;
            }
            if !self.is_of_history(log, &header, common_end)? || !self.is_epoch_certain(log, &header)? {
                added.differs = true;
                continue;
            }
            let is_data = header.attributes.is_transactional() && !header.attributes.is_control();
            // Compaction has removed this transaction here, or it began in a copied hole.
            if is_data && aborting.contains_key(&header.producer_id) && self.would_be_visible(log, &header)? {
                continue;
            }
            if is_data && self.is_undecided(log, &header)? {
                added.has_undecided = true;
            } else if self.wanted_part(batch)?.is_some_and(|wanted| self.put(wanted)) {
                self.added_bytes += header.size_bytes();
                aborted_from.map_or(Ok(()), |first_offset| self.note_abort(log, &header, first_offset))?;
            }
        }
        Ok(added)
    }

    /// Whether added batches replace those of which compaction has left other records, even if these are more.
    fn replaces_compacted(&self) -> bool {
        self.is_refill && self.source == Source::Leader && !self.is_source_partial
    }

    /// After a second unclean election, each of two logs can have a value of a batch that the other one has compacted away.
    fn with_own_records(&self, added: Batch) -> Result<Batch, LogError> {
        let is_at_risk = |own: &&Batch| {
            own.has_data()
                && own.header.last_offset() == added.header.last_offset()
                && own.is_compacted_otherwise_than(&added)
        };
        let own = self.batches.get(&added.header.base_offset).filter(is_at_risk);
        let Some(own) = own.filter(|_| self.is_refill && !self.replaces_compacted()) else { return Ok(added) };

        let merged = own.merged_with(&added)?;
        Ok(match merged.header.record_count {
            count if count == own.header.record_count => own.clone(),
            count if count == added.header.record_count => added,
            _ => merged,
        })
    }

    /// Logs that have diverged do not meet again. So both have one history up to the last batch that they share.
    fn end_of_equal_batches(&self, records: &Bytes) -> i64 {
        let is_equal = |header: &BatchHeader| {
            let own = self.batches.get(&header.base_offset);
            own.is_some_and(|own| own.has_data() && own.header.crc == header.crc)
        };
        let headers = Batches::new(records).map_while(Result::ok).map(|view| view.header);
        headers.filter(is_equal).last().map_or(0, |header| header.last_offset() + 1)
    }

    /// One leader writes each offset only once. So the same epoch means the same batch. Below `common_end`, the source is
    /// known to have this log's history.
    fn is_of_history(&self, log: &PartitionLog, header: &BatchHeader, common_end: i64) -> Result<bool, LogError> {
        let offset = header.last_offset();
        // A leader of 0.2.0 may have given a gap too new an epoch. This log has ignored all older ones since.
        let is_proven = self.source == Source::Leader || (self.source == Source::Follower && offset < common_end);
        if is_proven && header.leader_epoch >= 0 && log.epoch_at(offset)? > Some(header.leader_epoch) {
            return Ok(true);
        }
        if header.leader_epoch >= 0 || offset < log.start_offset() {
            return log.has_epoch_of(header, self.source != Source::Uncompared);
        }

        // One of Kafka's old messages has no epoch, so it could be a failed write of a former leader.
        Ok(match self.source {
            Source::Leader => true,
            Source::Follower => offset < common_end || log.epoch_at(offset)?.is_none(),
            Source::Uncompared => offset < common_end,
        })
    }

    /// Returns false if it has these offsets already.
    fn put(&mut self, batch: Batch) -> bool {
        let before = self.batches.range(..=batch.header.last_offset()).rev().map(|(_, other)| other);
        let overlapping: Vec<&Batch> =
            before.take_while(|other| other.header.last_offset() >= batch.header.base_offset).collect();
        let is_outdated = |other: &Batch| self.replaces_compacted() && other.is_compacted_otherwise_than(&batch);
        if overlapping.iter().any(|other| other.rank() >= batch.rank() && !is_outdated(other)) {
            return false;
        }
        let replaced: Vec<i64> = overlapping.iter().map(|other| other.header.base_offset).collect();
        replaced.iter().for_each(|base_offset| drop(self.batches.remove(base_offset)));
        self.batches.insert(batch.header.base_offset, batch);
        true
    }

    /// Puts a stand-in for a marker at an offset where it has no records.
    pub(super) fn put_marker(
        &mut self,
        log: &PartitionLog,
        offset: i64,
        producer_id: i64,
        committed: bool,
    ) -> Result<(), LogError> {
        let known = log.producer(producer_id)?;
        let (producer_epoch, coordinator_epoch) =
            known.map_or((0, 0), |known| (known.producer_epoch.max(0), known.coordinator_epoch));
        let mut bytes = EndMarker { producer_id, producer_epoch, coordinator_epoch, committed }.encode(NO_TIMESTAMP)?;
        stamp(&mut bytes, offset, log.epoch_at(offset)?.unwrap_or(0), TimestampType::CreateTime, NO_TIMESTAMP)?;
        // Another replica's compaction may have left the header of the marker.
        if self.batches.get(&offset).is_some_and(|other| other.header.last_offset() == offset) {
            self.batches.remove(&offset);
        }
        self.has_new_markers |= self.put(Batch::parse(bytes.freeze())?);
        Ok(())
    }

    /// The offset and the producer of each stand-in for a commit marker among its offsets.
    pub(super) fn commit_stand_ins(&self) -> impl Iterator<Item = (i64, i64)> {
        let is_wanted = |batch: &&Batch| batch.is_stand_in() && batch.marker().is_some_and(|marker| marker.committed);
        let all = self.batches().filter(is_wanted).map(|batch| (batch.header.base_offset, batch.header.producer_id));
        all.filter(|(offset, _)| self.offsets.contains(offset))
    }

    /// Puts an empty batch in the place of one of [`Self::commit_stand_ins`].
    pub(super) fn remove_stand_in(&mut self, log: &PartitionLog, offset: i64) -> Result<(), LogError> {
        let removed = self.batches.insert(offset, log.filler(offset)?);
        assert!(removed.is_some_and(|batch| batch.is_stand_in()), "{}: no stand-in at {offset}", log.id());
        self.has_new_markers = true;
        Ok(())
    }

    /// A consumer leaves out the records of a producer until it sees the marker of the aborted transaction. Without the
    /// marker, it would leave out all later transactions too.
    fn put_abort_markers(&mut self, log: &PartitionLog) -> Result<(), LogError> {
        for AbortedTransaction { producer_id, last_offset, .. } in self.aborted.clone() {
            let marker = self.batches.get(&last_offset).and_then(Batch::marker);
            if self.offsets.contains(&last_offset) && marker.is_none_or(|marker| marker.committed) {
                self.put_marker(log, last_offset, producer_id, false)?;
            }
        }
        Ok(())
    }

    /// A follower learns of an epoch from its first batch. If it took the epoch to begin behind a hole, it would let an
    /// old leader keep a discarded tail there, and take that tail for the missing records.
    fn put_epoch_starts(&mut self, log: &PartitionLog) -> Result<(), LogError> {
        for entry in log.epochs()?.entries().iter().skip(1) {
            if self.damaged.iter().any(|offsets| offsets.contains(&entry.start_offset)) {
                self.put(log.filler(entry.start_offset)?);
            }
        }
        Ok(())
    }

    /// Without a batch at the last offset, a reader would never get there.
    fn put_end(&mut self, log: &PartitionLog) -> Result<(), LogError> {
        self.put(log.filler(self.offsets.end - 1)?);
        Ok(())
    }

    /// Its batches for another replica, and the aborted transactions among them.
    pub fn offer(mut self, log: &PartitionLog) -> Result<(Vec<Bytes>, Vec<AbortedTransaction>), LogError> {
        self.put_abort_markers(log)?;
        self.put_end(log)?;
        let wanted = self.batches.into_values().filter(|batch| batch.header.last_offset() >= self.offsets.start);
        Ok((wanted.map(|batch| batch.bytes).collect(), self.aborted))
    }

    /// Puts its batches in the place of its runs. Returns false, and changes nothing, if the log has changed there.
    /// Nobody may compact or move the log meanwhile.
    pub async fn apply(self, log: &PartitionLog) -> Result<bool, LogError> {
        if self.damage.is_none() && self.added_bytes == 0 && !self.has_new_markers && !self.has_dropped {
            return Ok(true);
        }
        let is_mended = self.added_bytes > 0;
        self.replace_runs(log, is_mended).await
    }

    /// As [`Self::apply`], for runs that only the page cache has intact.
    pub async fn rewrite(self, log: &PartitionLog) -> Result<bool, LogError> {
        self.replace_runs(log, true).await
    }

    async fn replace_runs(mut self, log: &PartitionLog, is_mended: bool) -> Result<bool, LogError> {
        self.take_overlapped_runs(log).await?;
        self.put_abort_markers(log)?;
        self.put_epoch_starts(log)?;
        // A stand-in may lie within the offsets of a real batch, so a run should not end there.
        let ends_with_stand_in = self.batches.values().next_back().is_some_and(Batch::is_stand_in);
        if self.offsets.end >= log.end_offset() || ends_with_stand_in {
            self.put_end(log)?;
        }
        if log.truncations() != self.truncations {
            return Ok(false);
        }
        // Old values may have come back. They must go again before their tombstones do.
        let is_dirty_again = self.added_bytes > 0 && self.offsets.start < log.clean_end()?;
        let mut state = if is_dirty_again { log.dirty_again_rows()? } else { Vec::new() };
        if is_mended {
            state.push(StateRow { kind: StateKind::Partition, key: MENDED.into(), value: Some(Bytes::new()) });
        }
        state.extend(self.lost_batches_row(log)?);
        state.extend(self.rows_of_aborts(log));
        let runs = self.new_runs();
        let replacement = Replacement { local_id: self.place.local_id, replaced: self.runs, runs, state };
        let is_replaced = self.place.store.replace_if(replacement, log.while_untruncated(self.truncations)).await?;
        if is_dirty_again || self.has_dropped {
            log.note_rewritten();
        }
        Ok(is_replaced)
    }

    /// Its first batch may reach back over stand-ins at the end of earlier runs. These runs must be replaced too.
    async fn take_overlapped_runs(&mut self, log: &PartitionLog) -> Result<(), LogError> {
        let Some(first_offset) = self.batches.keys().next() else { return Ok(()) };
        let own_start = self.runs.first().map_or(i64::MAX, |run| run.base_offset).min(self.offsets.start);
        let mut overlapped = log.start_offset().max(*first_offset)..own_start;

        while !overlapped.is_empty() {
            let earlier = log.begin_patch(overlapped.clone(), PATCH_RUNS).await?;
            if let Some(error) = earlier.damage {
                return Err(error);
            }
            overlapped.start = earlier.offsets.end;
            self.runs.extend(earlier.runs);
            for batch in earlier.batches.into_values() {
                self.put(batch);
            }
        }
        self.runs.sort_unstable_by_key(|run| run.base_offset);
        Ok(())
    }

    fn new_runs(&self) -> Vec<NewRun> {
        let batches: Vec<&Batch> = self.batches.values().collect();
        let mut bytes = 0;
        let fits = |last: &&Batch, next: &&Batch| {
            bytes += last.bytes.len();
            let fits = bytes + next.bytes.len() <= RUN_TARGET_BYTES || last.is_stand_in();
            if !fits {
                bytes = 0;
            }
            fits
        };
        // Retention needs a time for a run that has only stand-ins.
        let old_ms = self.runs.iter().map(|run| run.max_timestamp_ms).max().unwrap_or(NO_TIMESTAMP);
        let run = |batches: &[&Batch]| {
            let timestamps = batches.iter().map(|batch| batch.header.max_timestamp_ms);
            Some(NewRun {
                base_offset: batches.first()?.header.base_offset,
                last_offset: batches.last()?.header.last_offset(),
                max_timestamp_ms: timestamps.max().filter(|newest_ms| *newest_ms >= 0).unwrap_or(old_ms),
                batches: batches.iter().map(|batch| &batch.bytes[..]).collect::<Vec<_>>().concat().into(),
            })
        };
        batches.chunk_by(fits).filter_map(run).collect()
    }
}

impl PartitionLog {
    /// Whether this log has the same leader epoch at the batch's offsets.
    fn has_epoch_of(&self, header: &BatchHeader, is_from_matching_log: bool) -> Result<bool, LogError> {
        // The log knows no epochs before its start, which may lie within a batch.
        let offset = header.last_offset();
        if offset < self.start_offset() {
            return Ok(false);
        }

        // Compaction keeps the first batch of each epoch, except for epoch 0 and the one at the log start.
        Ok(match self.epoch_at(offset)? {
            None if is_from_matching_log => self.epochs()?.allows(offset, header.leader_epoch),
            known => known.unwrap_or(0) == header.leader_epoch,
        })
    }
}
