//! Lists what one record file contains, for tools: each change, with its runs of record batches.
//!
//! It only reads, and needs neither the index nor the lock, so a broker may be running. It compares every checksum, and stops at the end of the written part or
//! at the first damage. It knows only local ids, and the partition's name if the file contains the partition's creation.

use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::record_file::{FILE_HEADER_BYTES, FileHeader, GROUP_HEADER_BYTES, GroupHeader, Seed, padded};
use super::walk::read_directory;
use super::write_group::Change;
use crate::types::TopicIdPartition;
use crate::{LocalId, StoreError};

/// A change of a partition.
#[derive(Clone, Debug)]
pub enum Step {
    Created(TopicIdPartition),
    /// Record batches at `position` in the file.
    Appended {
        batches: Bytes,
        position: u64,
        intact: bool,
    },
    TruncatedTo(i64),
    LogStartAt(i64),
    Deleted,
    /// State rows without records. Only the broker understands them.
    State,
}

/// Why reading ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The end of what was written.
    Clean { position: u64 },
    /// The bytes here are not a complete group of this file.
    Broken { position: u64, what: String },
}

struct Reader<'a> {
    path: &'a Path,
    file: File,
    length: u64,
}

impl Reader<'_> {
    fn failed(&self, error: &io::Error) -> StoreError {
        StoreError::Io { file: self.path.display().to_string(), what: error.to_string() }
    }

    /// Up to `length` bytes from `position`; fewer at the end of the file.
    fn read(&self, position: u64, length: u64) -> Result<Vec<u8>, StoreError> {
        let length = self.length.saturating_sub(position).min(length);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        self.file.read_exact_at(&mut bytes, position).map_err(|error| self.failed(&error))?;
        Ok(bytes)
    }
}

/// Calls `show` for every change in the file, in order, until `show` returns false.
///
/// # Errors
/// [`StoreError::Io`], or [`StoreError::Damaged`] when the file's header is broken.
pub fn walk(path: &Path, mut show: impl FnMut(LocalId, Step) -> bool) -> Result<End, StoreError> {
    let failed = |error: io::Error| StoreError::Io { file: path.display().to_string(), what: error.to_string() };
    let file = File::open(path).map_err(failed)?;
    let length = file.metadata().map_err(failed)?.len();
    let reader = Reader { path, file, length };
    let header = FileHeader::decode(&reader.read(0, FILE_HEADER_BYTES as u64)?);
    let damaged = |what| StoreError::Damaged { file: path.display().to_string(), position: 0, what };
    let seed = header.map_err(damaged)?.seed;
    let mut position = FILE_HEADER_BYTES as u64;
    while position < length {
        match group(&reader, seed, position, &mut show)? {
            Walked::On(next) => position = next,
            Walked::Enough => break,
            Walked::Ended(end) => return Ok(end),
        }
    }
    Ok(End::Clean { position })
}

enum Walked {
    On(u64),
    Enough,
    Ended(End),
}

fn group(
    reader: &Reader<'_>,
    seed: Seed,
    position: u64,
    show: &mut impl FnMut(LocalId, Step) -> bool,
) -> Result<Walked, StoreError> {
    let broken = |what: &str| Ok(Walked::Ended(End::Broken { position, what: what.to_owned() }));
    let first = reader.read(position, GROUP_HEADER_BYTES as u64)?;
    if first.iter().all(|byte| *byte == 0) {
        return Ok(Walked::Ended(End::Clean { position }));
    }
    let Some((header, _)) = GroupHeader::decode(&first, seed, position) else {
        return broken("no group of this file begins there");
    };
    let Some(end) = header.used_end(position).map(padded).filter(|end| *end <= reader.length) else {
        return broken("the group does not end within the file");
    };
    let directory_position = GroupHeader::directory_position(position);
    let directory = reader.read(directory_position, u64::from(header.directory_bytes))?;
    if seed.checksum(directory_position, &directory) != header.directory_crc {
        return broken("the group's directory does not match its checksum");
    }
    let Some((entries, positions)) = read_directory(&directory, header.entry_count, header.runs_position(position))
    else {
        return broken("the group's directory is no directory");
    };
    for (entry, run_position) in entries.into_iter().zip(positions) {
        let step = match entry.change {
            Change::Create(id) => Step::Created(id),
            Change::Append { run_bytes, run_crc, .. } => {
                let batches = reader.read(run_position, u64::from(run_bytes))?;
                let intact = seed.checksum(run_position, &batches) == run_crc;
                Step::Appended { batches: Bytes::from(batches), position: run_position, intact }
            }
            Change::Truncate(end_offset) => Step::TruncatedTo(end_offset),
            Change::SetLogStart(log_start_offset) => Step::LogStartAt(log_start_offset),
            Change::Delete => Step::Deleted,
            Change::State => Step::State,
        };
        if !show(entry.local_id, step) {
            return Ok(Walked::Enough);
        }
    }
    Ok(Walked::On(end))
}
