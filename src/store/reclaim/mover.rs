//! The thread that copies runs. It moves live runs out of mostly dead files into new ones, sorted by partition, and writes the results of compaction.
//!
//! It writes to files of its own (`N.moved`), makes them durable, and reads them back. Then it asks the writer to
//! update the index ([`super::relocation`]). It changes nothing else, so a crash at any step only wastes a copy.

mod segments;
mod source;

use ahash::HashSet;
use smallvec::SmallVec;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

use self::source::{LiveRun, Round, Source};
use super::adoption::Adoption;
use super::move_jobs::{Job, Moves};
use super::relocation::{Relocation, Relocations};
use super::spare;
use crate::format::new_file::{NewFile, make_file};
use crate::format::record_file::{ENTRY_HEADER_BYTES, FILE_HEADER_BYTES, FileKind, file_id_of, file_name};
use crate::format::write_group::{Change, Entry, GROUP_TARGET_BYTES, GroupPlace, group_bytes, lay_out};
use crate::index::Index;
use crate::index::table::Table;
use crate::index::values::RunValue;
use crate::io::group_memory::Room;
use crate::io::{BLOCK_BYTES, Disk, WriteMode};
use crate::options::StoreOptions;
use crate::read::Reader;
use crate::stall::StallTimers;
use crate::types::crc::crc32c_append;
use crate::{Condition, LocalId, Replacement, StoreError};

/// After this many copied bytes the mover syncs them and asks for an update of the index.
const STEP_BYTES: u64 = 32 * 1024 * 1024;
/// It reads them back in pieces of this size.
const VERIFIED_PIECE_BYTES: u64 = 1024 * 1024;
/// The writer relocates at most this many runs at once, so that appends do not wait for long. It looks each of them up. So no more are joined, either.
const MOST_RELOCATED_RUNS: usize = 256;
/// Runs are joined only if their records are this close in time. A run can be deleted only when all its records are older than the retention.
const JOINED_SPAN_MS: i64 = 10 * 60 * 1000;

/// The smallest file for moved runs, so that many small jobs do not create many small files.
const SMALLEST_OUTPUT_BYTES: u64 = 4 * 1024 * 1024;
/// On a full disk, a move is tried several times a second.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Changes of the index that are not logged: messages to the writer, mostly from the mover.
pub(crate) enum Moved {
    Runs(Relocations),
    /// The mover has finished this file.
    FileIsFull(u64),
    Segments(Adoption),
    /// Answered when the index is flushed with all earlier changes.
    Sync(tokio::sync::oneshot::Sender<()>),
}

/// What the mover asks of the writer, which changes the index and knows the free space.
pub(crate) trait WriterLink: Send + Sync {
    /// Sends a message to the writer.
    fn submit_moved(&self, moved: Moved) -> Result<(), StoreError>;

    /// Whether the disk has room to flush this many bytes of the index. The budget for records does not count: only a
    /// flush lets dead files go.
    fn has_room_for(&self, bytes: u64) -> bool;

    /// Whether there is still room to copy a record file after a new file of this size.
    fn keeps_reserve_after(&self, bytes: u64) -> bool;

    /// Frees spare space for such a flush, if the disk is full. Blocks.
    fn make_room_for(&self, bytes: u64);

    /// Looks at the free space now. Blocks.
    fn check_space(&self);

    /// Whether dead files must be removed soon.
    fn is_short_of_space(&self) -> bool;
}

/// What the mover shares with the rest of its store.
pub(crate) struct MoverContext {
    pub options: StoreOptions,
    pub index: Arc<Index>,
    pub table: Arc<Table>,
    pub reader: Arc<Reader>,
    pub moves: Arc<Moves>,
    pub timers: Arc<StallTimers>,
    pub writer: Arc<dyn WriterLink>,
}

/// The file for copied runs.
struct Output {
    file: NewFile,
    /// Where the next group begins.
    position: u64,
    /// The disk has returned the right bytes up to here.
    verified_end: u64,
    /// The checksum of what was written since.
    unverified_crc: u32,
    sequence: u64,
    group_crc: u32,
    /// Whether the index has a row for this file.
    is_known: bool,
    /// Partitions whose creation is in the file, so that a tool can show their names.
    named: HashSet<LocalId>,
}

impl Output {
    /// Makes the new groups durable, and reads them back. A disk can confirm a write that it has not stored, and the
    /// originals may be the only other copy.
    fn sync_and_verify(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let file = &self.file.file;
        file.sync()?;
        if !disk.has_direct_io() {
            file.drop_cache();
        }

        let mut crc = 0;
        for position in (self.verified_end..self.position).step_by(VERIFIED_PIECE_BYTES as usize) {
            let length = (self.position - position).min(VERIFIED_PIECE_BYTES);
            crc = crc32c_append(crc, &file.read_at(position, length as usize)?);
        }
        if crc != self.unverified_crc {
            let what = "the disk returns other bytes than were written, so the originals stay. Check the disk";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }

        self.verified_end = self.position;
        self.unverified_crc = 0;
        Ok(())
    }
}

/// Copies that become one run. They are not written yet.
struct Copied {
    relocation: Relocation,
    entry: Entry,
}

pub(crate) struct Mover {
    shared: MoverContext,
    disk: Arc<dyn Disk>,
    store_id: Uuid,
    next_file_id: u64,
    output: Option<Output>,
    /// Runs that are copied and not written yet.
    copied: Vec<Copied>,
    copied_bytes: u64,
    /// Runs that are written, but not in the index yet.
    relocations: Vec<Relocation>,
    unsynced_bytes: u64,
    /// Size of the next file.
    output_bytes: u64,
    told_of_full_disk_at: Option<Instant>,
    /// Apart from a full disk, whose warnings would hide it.
    told_of_failure_at: Option<Instant>,
}

impl Mover {
    pub(crate) fn new(shared: MoverContext, disk: Arc<dyn Disk>, store_id: Uuid, next_file_id: u64) -> Self {
        let output_bytes = SMALLEST_OUTPUT_BYTES.min(shared.options.record_file_bytes);
        Mover {
            output_bytes,
            shared,
            disk,
            store_id,
            next_file_id,
            output: None,
            copied: Vec::new(),
            copied_bytes: 0,
            relocations: Vec::new(),
            unsynced_bytes: 0,
            told_of_full_disk_at: None,
            told_of_failure_at: None,
        }
    }

    /// Runs until the store stops.
    pub(crate) fn run(mut self) {
        while let Some(job) = self.shared.moves.next() {
            match job {
                Job::Empty(file_ids) => {
                    if let Err(error) = self.empty(file_ids.clone()) {
                        self.postpone_source(&error, &file_ids);
                        self.give_up(&error);
                    }
                }
                Job::Replace(replacement, condition, done) => {
                    let result = self.replace(replacement, condition);
                    if let Err(error) = &result {
                        self.give_up(error);
                    }
                    let _ = done.send(result);
                }
            }
        }
        self.close_output();
    }

    /// If one of these files is the cause of the error, the next jobs empty the others.
    fn postpone_source(&self, error: &StoreError, file_ids: &[u64]) {
        if let StoreError::Io { file, .. } | StoreError::UnreadableRun { file, .. } = error
            && let Some(file_id) = file_id_of(file).filter(|file_id| file_ids.contains(file_id))
        {
            self.shared.moves.postpone(file_id);
        }
    }

    /// Drops unfinished work. The runs stay where they are.
    fn give_up(&mut self, error: &StoreError) {
        self.copied.clear();
        self.copied_bytes = 0;
        self.relocations.clear();
        self.unsynced_bytes = 0;
        self.close_output();

        let warned_at = match spare::tells_of_full_disk(&error.to_string()) {
            true => &mut self.told_of_full_disk_at,
            false => &mut self.told_of_failure_at,
        };
        if !self.shared.moves.is_stopped() && warned_at.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
            *warned_at = Some(Instant::now());
            tracing::warn!(path = %self.shared.options.path.display(), %error, "cannot move records to free disk space; trying again later");
        }
    }

    /// Copies the live runs out of these files.
    fn empty(&mut self, mut file_ids: Vec<u64>) -> Result<(), StoreError> {
        // In the order of time, so that a round has runs that can be joined.
        file_ids.sort_unstable();
        let mut round = Round::default();
        for file_id in file_ids {
            match self.collect(file_id, &mut round) {
                Err(error @ (StoreError::Damaged { .. } | StoreError::BrokenRun { .. })) => self.leave_alone(&error),
                collected => collected?,
            }
        }
        self.move_runs(round.runs)?;
        // Only a full file can be deleted or emptied.
        if self.shared.writer.is_short_of_space() {
            self.close_output();
        }
        Ok(())
    }

    /// Adds the live runs of a file to the round. Moves them whenever it is full.
    fn collect(&mut self, file_id: u64, round: &mut Round) -> Result<(), StoreError> {
        match FileKind::of(file_id) {
            FileKind::Log | FileKind::Moved => {}
            FileKind::Segment => return self.collect_segment(file_id, round),
        }
        let Some(mut source) = Source::open(&self.shared, file_id)? else { return Ok(()) };
        while source.fill(&self.shared, round, self.shared.options.move_round_bytes)? {
            self.move_runs(std::mem::take(round).runs)?;
        }
        Ok(())
    }

    fn move_runs(&mut self, mut runs: Vec<LiveRun>) -> Result<(), StoreError> {
        runs.sort_unstable_by_key(|run| (run.local_id, run.base_offset));
        let live_bytes: u64 = runs.iter().map(|run| u64::from(run.row.length_bytes)).sum();
        let largest = self.shared.options.record_file_bytes;
        self.output_bytes = match self.shared.writer.is_short_of_space() {
            // Each group is padded, and there may be one for every few runs.
            true => live_bytes + live_bytes / 8,
            false => (live_bytes + live_bytes / 8).max(SMALLEST_OUTPUT_BYTES),
        }
        .min(largest);
        if spare::has_surplus(&self.shared.options.path, self.output_bytes) {
            // A file may be a little larger than planned.
            self.shared.writer.make_room_for(self.output_bytes + self.output_bytes / 8 + 16 * BLOCK_BYTES as u64);
        }
        let (begun, mut bytes) = (Instant::now(), 0);
        let mut rest = &runs[..];
        while !rest.is_empty() {
            let (joined, after) = rest.split_at(self.joined_runs(rest)?);
            rest = after;
            bytes += match self.copy(joined) {
                Ok(bytes) => bytes,
                Err(error @ (StoreError::Damaged { .. } | StoreError::BrokenRun { .. })) => {
                    self.leave_alone(&error);
                    0
                }
                Err(_) if joined.iter().any(|run| self.shared.reader.salt(run.row.file_id).is_none()) => 0,
                Err(error) => return Err(error),
            };
            if self.copied_bytes >= GROUP_TARGET_BYTES as u64 {
                self.write_copied()?;
                self.shared.moves.pace(begun, bytes);
            }
            if self.unsynced_bytes >= STEP_BYTES {
                self.relocate()?;
            }
            if self.shared.moves.is_stopped() {
                return Err(StoreError::Closed);
            }
        }
        self.write_copied()?;
        self.relocate()?;
        Ok(())
    }

    /// Excludes a damaged file from later moves. Its correct runs stay readable.
    fn leave_alone(&self, error: &StoreError) {
        let (StoreError::Damaged { file, .. } | StoreError::BrokenRun { file, .. }) = error else { return };
        if file_id_of(file).is_some_and(|file_id| self.shared.moves.leave_alone(file_id)) {
            tracing::error!(path = %self.shared.options.path.display(), %error, "a record file is damaged; its space cannot be freed before a repair");
        }
    }

    /// Reads runs that become one. Returns how many bytes they have.
    fn copy(&mut self, runs: &[LiveRun]) -> Result<u64, StoreError> {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return Ok(0) };
        let mut pieces = SmallVec::new();
        for run in runs {
            let read = || self.shared.reader.read_run(run.base_offset, &run.row).map(|(batches, _)| batches);
            pieces.push(run.batches.clone().map_or_else(read, Ok)?.into());
        }
        let length_bytes: u64 = runs.iter().map(|run| u64::from(run.row.length_bytes)).sum();
        let max_timestamp_ms = runs.iter().map(|run| run.row.max_timestamp_ms).max().unwrap_or(-1);
        let entry = Entry {
            local_id: first.local_id,
            change: Change::Append {
                base_offset: first.base_offset,
                last_offset: last.written_last_offset,
                leader_epoch: -1,
                max_timestamp_ms,
                run_bytes: length_bytes as u32,
                run_crc: 0,
                may_leave_gap: true,
                pieces,
            },
            rows: Vec::new(),
        };
        let new = RunValue { max_timestamp_ms, length_bytes: length_bytes as u32, ..last.row };
        let relocation = Relocation {
            local_id: first.local_id,
            old: runs.iter().map(|run| (run.base_offset, run.row)).collect(),
            new: vec![(first.base_offset, new)],
            changes_content: false,
            state: Vec::new(),
        };
        self.copied_bytes += length_bytes;
        self.copied.push(Copied { relocation, entry });
        Ok(length_bytes)
    }

    /// Replaces runs with new content, if they have not changed since they were read. Returns whether it did.
    fn replace(&mut self, replacement: Replacement, condition: Condition) -> Result<bool, StoreError> {
        let Replacement { local_id, replaced, runs, state } = replacement;
        let Some(old) = self.rows_to_replace(local_id, &replaced)? else { return Ok(false) };
        // From here on, the rows' places in the files show any change. The writer asks again, because there may be no rows.
        if !condition() {
            return Ok(false);
        }

        let mut so_far_ms = old.last().map_or(i64::MAX, |(_, row)| row.max_timestamp_so_far_ms);
        let mut relocation = Relocation { local_id, old, new: Vec::new(), changes_content: true, state };
        // Earlier copies go first, so that the answer is only about this relocation.
        self.write_copied()?;
        self.relocate()?;
        if runs.is_empty() {
            self.relocations.push(relocation);
            return self.relocate_if(Some(condition)).map(|happened| happened > 0);
        }
        let mut entries = Vec::with_capacity(runs.len());
        for run in runs {
            let change = Change::Append {
                base_offset: run.base_offset,
                last_offset: run.last_offset,
                leader_epoch: -1,
                max_timestamp_ms: run.max_timestamp_ms,
                run_bytes: run.batches.len() as u32,
                run_crc: 0,
                may_leave_gap: true,
                pieces: SmallVec::from([run.batches.into()]),
            };
            entries.push(Entry { local_id, change, rows: Vec::new() });
        }
        self.output_bytes = self.replacement_file_bytes();
        for (base_offset, mut row) in self.write_entries(entries)? {
            so_far_ms = so_far_ms.max(row.max_timestamp_ms);
            row.max_timestamp_so_far_ms = so_far_ms;
            relocation.new.push((base_offset, row));
        }
        self.relocations.push(relocation);
        self.relocate_if(Some(condition)).map(|happened| happened > 0)
    }

    /// On a disk whose reserve is scarce, 0: the file is then just large enough for one replacement.
    fn replacement_file_bytes(&self) -> u64 {
        let usual_bytes = SMALLEST_OUTPUT_BYTES.min(self.shared.options.record_file_bytes);
        if !self.shared.writer.is_short_of_space() {
            self.output_bytes.max(usual_bytes)
        } else if self.shared.writer.keeps_reserve_after(usual_bytes) {
            usual_bytes
        } else {
            0
        }
    }

    /// Writes the copied runs as one group.
    fn write_copied(&mut self) -> Result<(), StoreError> {
        self.copied_bytes = 0;
        let (mut relocations, entries): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.copied).into_iter().map(|copied| (copied.relocation, copied.entry)).unzip();
        if entries.is_empty() {
            return Ok(());
        }
        let rows = self.write_entries(entries)?;
        for (relocation, (_, written)) in relocations.iter_mut().zip(rows) {
            for (_, row) in &mut relocation.new {
                (row.file_id, row.position, row.crc) = (written.file_id, written.position, written.crc);
            }
        }
        self.relocations.append(&mut relocations);
        Ok(())
    }

    /// Writes runs to the output file. Returns their rows for the index.
    fn write_entries(&mut self, mut entries: Vec<Entry>) -> Result<Vec<(i64, RunValue)>, StoreError> {
        // The group may also have to name each partition.
        let needed = group_bytes(&entries) + (entries.len() * ENTRY_HEADER_BYTES) as u64 + BLOCK_BYTES as u64;
        if self.output.as_ref().is_some_and(|output| output.position + needed > output.file.size_bytes) {
            self.relocate()?;
            self.close_output();
        }
        let output = match &mut self.output {
            Some(output) => output,
            None => {
                let size_bytes = self.output_bytes.max(needed + FILE_HEADER_BYTES as u64);
                // An attempt that fails would take the space of a flush for a moment.
                if !self.shared.writer.has_room_for(size_bytes) {
                    return Err(failed(self.next_file_id, &rustix::io::Errno::NOSPC.into()));
                }
                let _running = self.shared.timers.syncs.run();
                let file = make_file(&*self.disk, self.store_id, self.next_file_id, size_bytes)
                    .map_err(|error| failed(self.next_file_id, &error))?;
                self.next_file_id += 1;
                self.shared.writer.check_space();
                let position = FILE_HEADER_BYTES as u64;
                self.output.insert(Output {
                    file,
                    position,
                    verified_end: position,
                    unverified_crc: 0,
                    sequence: 1,
                    group_crc: 0,
                    is_known: false,
                    named: HashSet::default(),
                })
            }
        };
        let mut names = Vec::new();
        for entry in &entries {
            if let Some(value) = self.shared.table.value(entry.local_id)
                && output.named.insert(entry.local_id)
            {
                names.push(Entry { local_id: entry.local_id, change: Change::Create(value.id), rows: Vec::new() });
            }
        }
        entries.splice(..0, names);
        let seed = output.file.seed;
        let place = GroupPlace {
            seed,
            position: output.position,
            sequence: output.sequence,
            synced_through: 0,
            previous_crc: output.group_crc,
        };
        let laid_out = lay_out(&mut entries, place, Room::alone);
        let running = self.shared.timers.syncs.run();
        let written = output.file.file.write_at(&laid_out.bytes, output.position, WriteMode::Cached);
        drop(running);
        written.map_err(|error| failed(seed.file_id, &error))?;
        output.position += laid_out.bytes.len() as u64;
        output.unverified_crc = crc32c_append(output.unverified_crc, &laid_out.bytes);
        output.sequence += 1;
        output.group_crc = laid_out.header_crc;
        self.unsynced_bytes += laid_out.bytes.len() as u64;
        self.shared.options.metrics.moved_bytes.increment(laid_out.bytes.len() as u64);
        let rows = entries.iter().zip(&laid_out.positions).filter_map(|(entry, position)| {
            let Change::Append { base_offset, last_offset, max_timestamp_ms, run_bytes, run_crc, .. } = &entry.change
            else {
                return None;
            };
            let row = RunValue {
                last_offset: *last_offset,
                max_timestamp_ms: *max_timestamp_ms,
                file_id: seed.file_id,
                position: *position,
                length_bytes: *run_bytes,
                crc: *run_crc,
                max_timestamp_so_far_ms: *max_timestamp_ms,
            };
            Some((*base_offset, row))
        });
        Ok(rows.collect())
    }

    /// Makes the output file durable and lets the writer update the index. Returns how many relocations happened.
    fn relocate(&mut self) -> Result<usize, StoreError> {
        self.relocate_if(None)
    }

    /// A condition is for a single relocation.
    fn relocate_if(&mut self, mut condition: Option<Condition>) -> Result<usize, StoreError> {
        self.unsynced_bytes = 0;
        if self.relocations.is_empty() {
            return Ok(0);
        }
        let place = match &mut self.output {
            Some(output) => {
                let _running = self.shared.timers.syncs.run();
                output.sync_and_verify(&*self.disk).map_err(|error| failed(output.file.seed.file_id, &error))?;
                output.is_known = true;
                Some((output.file.seed, output.position))
            }
            None => None,
        };
        let mut happened = 0;
        let relocations = std::mem::take(&mut self.relocations);
        for items in steps(&relocations) {
            let (sender, receiver) = std::sync::mpsc::channel();
            let done = Box::new(move |result| {
                let _ = sender.send(result);
            });
            let relocations = Relocations { place, items: items.to_vec(), condition: condition.take(), done };
            self.shared.writer.submit_moved(Moved::Runs(relocations))?;
            // A writer that stops drops the sender.
            happened += receiver.recv().unwrap_or(Err(StoreError::Closed))?;
        }
        Ok(happened)
    }

    /// Cuts the unused end of the output file. Later runs go to a new file.
    fn close_output(&mut self) {
        let Some(output) = self.output.take() else { return };
        let file_id = output.file.seed.file_id;
        let closed = match output.is_known {
            true => output.file.file.set_len(output.verified_end).and_then(|()| output.file.file.sync()),
            false => self.disk.remove(&file_name(file_id)),
        };
        if let Err(error) = closed {
            tracing::warn!(%error, file = file_name(file_id), "cannot free the unused part of a file with moved records");
        }
        if output.is_known {
            // This fails only when the store stops, and then it does not matter.
            let _ = self.shared.writer.submit_moved(Moved::FileIsFull(file_id));
        }
    }

    /// How many of the next runs become one.
    fn joined_runs(&self, runs: &[LiveRun]) -> Result<usize, StoreError> {
        let Some(first) = runs.first() else { return Ok(0) };
        let mut bytes = first.row.length_bytes as usize;
        let (mut earliest_ms, mut latest_ms) = (first.row.max_timestamp_ms, first.row.max_timestamp_ms);
        for (number, (last, next)) in runs.iter().zip(runs.iter().skip(1)).enumerate() {
            earliest_ms = earliest_ms.min(next.row.max_timestamp_ms);
            latest_ms = latest_ms.max(next.row.max_timestamp_ms);
            bytes += next.row.length_bytes as usize;
            if next.local_id != first.local_id
                || bytes > self.shared.options.joined_run_bytes
                || latest_ms.saturating_sub(earliest_ms) > JOINED_SPAN_MS
                || last.is_cut()
                || number + 1 == MOST_RELOCATED_RUNS
                || !self.are_neighbours(last, next)?
            {
                return Ok(number + 1);
            }
        }
        Ok(runs.len())
    }

    /// Whether no other run lies between the two: one may be in a file that is not emptied.
    fn are_neighbours(&self, last: &LiveRun, next: &LiveRun) -> Result<bool, StoreError> {
        let after = last.row.last_offset.saturating_add(1);
        if next.base_offset == after {
            return Ok(true);
        }
        // Compaction leaves gaps between runs.
        let following = self.shared.index.runs_from(last.local_id, after)?.next().transpose()?;
        Ok(following.is_some_and(|(base_offset, _)| base_offset == next.base_offset))
    }
}

fn failed(file_id: u64, error: &io::Error) -> StoreError {
    crate::format::walk::failed(file_id, error)
}

/// Splits relocations into what the writer gets at once. One with too many runs goes alone.
fn steps(relocations: &[Relocation]) -> impl Iterator<Item = &[Relocation]> {
    let mut rest = relocations;
    std::iter::from_fn(move || {
        let mut runs = 0;
        let fits = |relocation: &&Relocation| {
            runs += relocation.old.len();
            runs <= MOST_RELOCATED_RUNS
        };
        let step;
        (step, rest) = rest.split_at_checked(rest.iter().take_while(fits).count().max(1))?;
        Some(step)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_limited_by_its_runs() {
        let run = RunValue {
            last_offset: 0,
            max_timestamp_ms: 0,
            file_id: 1,
            position: 0,
            length_bytes: 1,
            crc: 0,
            max_timestamp_so_far_ms: 0,
        };
        let of = |runs| Relocation {
            local_id: LocalId(1),
            old: vec![(0, run); runs],
            new: Vec::new(),
            changes_content: false,
            state: Vec::new(),
        };
        let relocations = [1, 200, 55, 1, 300, 2].map(of);
        assert_eq!(steps(&relocations).map(<[_]>::len).collect::<Vec<_>>(), [3, 1, 1, 1]);
    }
}
