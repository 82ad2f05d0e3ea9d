//! Finds the live runs in a file that the mover empties.
//!
//! A slow producer leaves a short run in each block. A system call and a lookup in the index for each of them would cost more than the copy. So the
//! file is read once from front to back, short runs are kept on the way, and the index is asked for many neighbours at once.

use bytes::{Bytes, BytesMut};

use super::MoverContext;
use crate::format::record_file::{FILE_HEADER_BYTES, Seed, file_name};
use crate::format::walk::{Walked, failed};
use crate::format::write_group::Change;
use crate::index::values::RunValue;
use crate::io::Through;
use crate::io::errors::is_loss;
use crate::{LocalId, StoreError};

/// Longer runs are read when they are copied, and only if they are alive.
const KEPT_RUN_BYTES: u32 = 32 * 1024;
/// Kept runs lie one after the other in pieces of memory of this size.
const PIECE_BYTES: usize = 256 * 1024;

/// A live run to copy.
pub(super) struct LiveRun {
    pub local_id: LocalId,
    pub base_offset: i64,
    pub row: RunValue,
    /// The last offset when the run was written. A truncation may have lowered the offset in `row`.
    pub written_last_offset: i64,
    /// Its batches, if they were kept and have the right checksum.
    pub batches: Option<Bytes>,
}

impl LiveRun {
    /// Whether dead batches follow its last offset. Then no other run may be joined behind it.
    pub(super) fn is_cut(&self) -> bool {
        self.row.last_offset != self.written_last_offset
    }
}

/// The runs that are sorted and copied together.
#[derive(Default)]
pub(super) struct Round {
    pub runs: Vec<LiveRun>,
    /// Also of runs that have turned out to be dead: they share their pieces with live ones.
    memory_bytes: usize,
    piece: BytesMut,
}

impl Round {
    fn keep(&mut self, batches: &[u8]) -> Bytes {
        if self.piece.capacity() < batches.len() {
            self.piece = BytesMut::with_capacity(PIECE_BYTES);
        }
        self.memory_bytes += batches.len();
        self.piece.extend_from_slice(batches);
        self.piece.split().freeze()
    }
}

/// A run in the file, which may be dead.
struct Found {
    local_id: LocalId,
    base_offset: i64,
    last_offset: i64,
    position: u64,
    batches: Option<Bytes>,
}

/// A full file, and how far it was read.
pub(super) struct Source {
    walked: Walked,
    position: u64,
}

impl Source {
    /// `None` if the file is gone, because all its runs were deleted meanwhile.
    pub(super) fn open(shared: &MoverContext, file_id: u64) -> Result<Option<Self>, StoreError> {
        let Some(salt) = shared.reader.salt(file_id) else { return Ok(None) };
        let open = |through| {
            let file = shared.reader.file(file_id, through).map_err(|error| match is_loss(&error) {
                true => StoreError::Damaged { file: file_name(file_id), position: 0, what: error.to_string() },
                false => failed(file_id, &error),
            })?;
            Walked::new(file, Seed { file_id, salt })
        };
        // The file will be deleted, so it is not worth new pages of the page cache.
        let cached = open(Through::Cache)?;
        let walked = if cached.file.is_cached(0, cached.length as usize) { cached } else { open(Through::Device)? };
        Ok(Some(Source { walked, position: FILE_HEADER_BYTES as u64 }))
    }

    /// Adds the next live runs to the round, until it takes about `most_bytes` of memory. Returns whether the file has more.
    pub(super) fn fill(
        &mut self,
        shared: &MoverContext,
        round: &mut Round,
        most_bytes: usize,
    ) -> Result<bool, StoreError> {
        let mut found = Vec::new();
        while self.position < self.walked.length && round.memory_bytes <= most_bytes {
            match self.read_group(shared, round, &mut found) {
                // Another attempt would fail too, and would keep other files from being emptied.
                Err(StoreError::Io { file, what }) if self.walked.has_lost_part => {
                    return Err(StoreError::Damaged { file, position: self.position, what });
                }
                read => read?,
            }
        }
        found.sort_unstable_by_key(|run| (run.local_id, run.base_offset, run.position));
        let follows = |one: &Found, next: &Found| {
            one.local_id == next.local_id && one.last_offset.checked_add(1) == Some(next.base_offset)
        };
        for neighbours in found.chunk_by_mut(follows) {
            self.add_live(shared, neighbours, &mut round.runs)?;
        }
        Ok(self.position < self.walked.length)
    }

    fn read_group(
        &mut self,
        shared: &MoverContext,
        round: &mut Round,
        found: &mut Vec<Found>,
    ) -> Result<(), StoreError> {
        let seed = self.walked.seed;
        let Some(group) = self.walked.group_at(self.position)? else {
            // A full file ends with zeros if it was not cut.
            if self.walked.holds_anything(self.position)? {
                let what = "no group of writes begins there".into();
                return Err(StoreError::Damaged { file: file_name(seed.file_id), position: self.position, what });
            }
            self.position = self.walked.length;
            return Ok(());
        };
        for (entry, position) in group.entries.iter().zip(group.positions) {
            let Change::Append { base_offset, last_offset, run_bytes, run_crc, .. } = entry.change else { continue };
            if shared.table.value(entry.local_id).is_none_or(|value| last_offset < value.log_start_offset) {
                continue;
            }
            let batches = (run_bytes <= KEPT_RUN_BYTES).then(|| self.walked.read(position, run_bytes as usize));
            // If something is wrong with a live run, the read for its copy will tell.
            let batches = batches.and_then(Result::ok).filter(|batches| seed.checksum(position, batches) == run_crc);
            let batches = batches.map(|batches| round.keep(batches));
            round.memory_bytes += size_of::<Found>() + size_of::<LiveRun>();
            found.push(Found { local_id: entry.local_id, base_offset, last_offset, position, batches });
        }
        self.position = group.end;
        Ok(())
    }

    /// Takes those of a partition's runs that the index has in this place.
    fn add_live(
        &self,
        shared: &MoverContext,
        neighbours: &mut [Found],
        live: &mut Vec<LiveRun>,
    ) -> Result<(), StoreError> {
        let Some(local_id) = neighbours.first().map(|run| run.local_id) else { return Ok(()) };
        let Some(value) = shared.table.value(local_id) else { return Ok(()) };
        let base_offsets: Vec<i64> = neighbours.iter().map(|run| run.base_offset).collect();
        for (run, row) in neighbours.iter_mut().zip(shared.index.runs_at(local_id, &base_offsets)?) {
            let is_here = |row: &RunValue| (row.file_id, row.position) == (self.walked.seed.file_id, run.position);
            if let Some(row) = row.filter(|row| is_here(row) && row.last_offset >= value.log_start_offset) {
                let (base_offset, written_last_offset) = (run.base_offset, run.last_offset);
                live.push(LiveRun { local_id, base_offset, row, written_last_offset, batches: run.batches.take() });
            }
        }
        Ok(())
    }
}
