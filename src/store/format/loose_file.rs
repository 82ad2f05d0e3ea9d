//! Finds the runs of a record file without the index, also behind damage. For tools.

use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::flip::find_flip;
use super::record_file::{FILE_HEADER_BYTES, FileHeader, FileKind, GROUP_HEADER_BYTES, Seed, file_id_of};
use super::walk::{ReadGroup, Walked};
use super::write_group::Change;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through};
use crate::types::TopicIdPartition;
use crate::{LocalId, StoreError};

/// It stays readable after its name is removed.
pub struct LooseFile {
    file: Arc<dyn DiskFile>,
    seed: Seed,
}

/// A run in a [`LooseFile`]. Only the index knows whether it is alive.
#[derive(Clone, Copy, Debug)]
pub struct LooseRun {
    /// Of its group. It tells the order of writing only in the files of the log: see [`place_in_log`].
    pub sequence: u64,
    pub local_id: LocalId,
    pub base_offset: i64,
    pub last_offset: i64,
    pub position: u64,
    pub length_bytes: usize,
    pub(crate) crc: u32,
}

/// The partition has given up its records from `end_offset` on, before the runs of the group `sequence` came.
#[derive(Clone, Copy, Debug)]
pub struct LooseTruncation {
    pub sequence: u64,
    pub local_id: LocalId,
    pub end_offset: i64,
}

#[derive(Default)]
pub struct Contents {
    pub runs: Vec<LooseRun>,
    pub created: Vec<(LocalId, TopicIdPartition)>,
    pub truncations: Vec<LooseTruncation>,
    /// The sequence numbers of the groups.
    pub sequences: Vec<u64>,
    /// Whether a group is unreadable, and a later one is not.
    pub has_holes: bool,
    /// The positions of such groups. Empty for a spool.
    pub holes: Vec<Range<u64>>,
    /// Where the last readable group ends. 0 for a spool.
    pub end_position: u64,
    /// One more than the highest sequence number of a group. 0 without groups.
    pub(crate) next_sequence: u64,
}

/// The `.rec` files of a folder in the order of writing, and then the `.moved` files.
pub fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Folder::new(folder, false)?.list()?;
    names.retain(|name| file_id_of(name).is_some_and(|file_id| FileKind::of(file_id) != FileKind::Segment));
    names.sort_by_key(|name| file_id_of(name));
    Ok(names.iter().map(|name| folder.join(name)).collect())
}

/// The number of a `.rec` file. Its groups go on with the sequence numbers of the file before it.
pub fn place_in_log(path: &Path) -> Option<u64> {
    file_id_of(path.file_name()?.to_str()?).filter(|file_id| FileKind::of(*file_id).is_in_log())
}

impl LooseFile {
    /// # Errors
    /// [`StoreError::Damaged`] if its header is broken, and no group can stand in for that.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let failed = |error: io::Error| StoreError::Io { file: path.display().to_string(), what: error.to_string() };
        let folder = Folder::new(path.parent().unwrap_or(path), false).map_err(failed)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let file = folder.open_for_read(&name, Through::Cache).map_err(failed)?;

        let header = file.read_at(0, FILE_HEADER_BYTES).map_err(|error| error.to_string());
        let seed =
            match header.and_then(|block| FileHeader::decode(&block)) {
                Ok(header) => header.seed,
                Err(what) => seed_of_groups(&file, file_id_of(&name).unwrap_or(0))?
                    .ok_or_else(|| StoreError::Damaged { file: path.display().to_string(), position: 0, what })?,
            };
        Ok(Self { file, seed })
    }

    pub fn contents(&self) -> Result<Contents, StoreError> {
        let mut walked = Walked::new(Arc::clone(&self.file), self.seed)?;
        let mut contents = Contents::default();
        let mut position = FILE_HEADER_BYTES as u64;
        let mut last_end = position;
        while position < walked.length {
            let group = self.group_at(&mut walked, position)?;
            // Only where a group is due, because each attempt reads from the file.
            let corrected = || (position == last_end).then(|| self.corrected_group_at(position)).flatten();
            if let Some(group) = group.or_else(corrected) {
                contents.holes.extend((position != last_end).then_some(last_end..position));
                position = group.end;
                last_end = group.end;
                contents.add(group);
            } else {
                position += BLOCK_BYTES as u64;
            }
        }

        contents.has_holes = !contents.holes.is_empty();
        contents.end_position = last_end;
        Ok(contents)
    }

    /// The positions from `start` to the last block that was written. `None` if there are only zeros.
    pub fn written_from(&self, start: u64) -> Result<Option<Range<u64>>, StoreError> {
        let length = Walked::new(Arc::clone(&self.file), self.seed)?.length;
        let end_of = |position: u64| length.min(position + BLOCK_BYTES as u64);
        // A bad sector may have had a group.
        let is_unused = |position: &u64| {
            let block = self.file.read_at(*position, (end_of(*position) - position) as usize);
            block.is_ok_and(|block| block.iter().all(|byte| *byte == 0))
        };

        let last = (start..length).step_by(BLOCK_BYTES).filter(|position| !is_unused(position)).max();
        Ok(last.map(|position| start..end_of(position)))
    }

    fn group_at(&self, walked: &mut Walked, position: u64) -> Result<Option<ReadGroup>, StoreError> {
        let read = walked.begun_group_at(position);
        if read.is_ok() || !std::mem::take(&mut walked.has_lost_part) {
            return read;
        }

        // The bad sector may lie in what was read ahead.
        let Ok(block) = self.file.read_at(position, BLOCK_BYTES) else { return Ok(None) };
        walked.suppose(position, block);
        Ok(walked.begun_group_at(position).unwrap_or(None))
    }

    /// The group with one flipped bit in its header or its directory. The file stays as it is.
    fn corrected_group_at(&self, position: u64) -> Option<ReadGroup> {
        let mut walked = Walked::new(Arc::clone(&self.file), self.seed).ok()?;
        let (header, flip) = find_flip(&mut walked, position).ok()??;
        let length_bytes = (header.runs_position(position) - position) as usize;
        let mut bytes = walked.read(position, length_bytes).ok()?.to_vec();

        flip.undo(&mut bytes);
        walked.suppose(position, bytes.into());
        walked.begun_group_at(position).ok()?
    }

    /// `None` if the run is damaged.
    pub fn read(&self, run: &LooseRun) -> Option<Bytes> {
        self.file
            .read_at(run.position, run.length_bytes)
            .ok()
            .filter(|batches| self.seed.checksum(run.position, batches) == run.crc)
    }
}

/// The seed of a file whose header is broken.
///
/// A client's record can look like a group, except at the start of the file. So later groups must all agree.
pub(crate) fn seed_of_groups(file: &Arc<dyn DiskFile>, file_id: u64) -> Result<Option<Seed>, StoreError> {
    let mut walked = Walked::new(Arc::clone(file), Seed { file_id, salt: 0 })?;
    let mut agreed = None;
    for position in (FILE_HEADER_BYTES as u64..walked.length).step_by(BLOCK_BYTES) {
        let header = file.read_at(position, GROUP_HEADER_BYTES).unwrap_or_default();
        let Some(seed) = Seed::fitting(file_id, position, &header) else { continue };
        // The directory's checksum confirms it.
        walked.seed = seed;
        if !matches!(walked.begun_group_at(position), Ok(Some(_))) {
            continue;
        }

        if *agreed.get_or_insert(seed) != seed {
            return Ok(None);
        }
        if position == FILE_HEADER_BYTES as u64 {
            break;
        }
    }
    Ok(agreed)
}

impl Contents {
    pub(crate) fn add(&mut self, group: ReadGroup) {
        let sequence = group.header.sequence;
        self.sequences.push(sequence);
        self.next_sequence = self.next_sequence.max(sequence.saturating_add(1));
        for (entry, position) in group.entries.into_iter().zip(group.positions) {
            let local_id = entry.local_id;
            match entry.change {
                Change::Create(id) => self.created.push((local_id, id)),
                Change::Append { base_offset, last_offset, run_bytes, run_crc: crc, .. } => {
                    let length_bytes = run_bytes as usize;
                    let run = LooseRun { sequence, local_id, base_offset, last_offset, position, length_bytes, crc };
                    self.runs.push(run);
                }
                Change::Truncate(end_offset) => {
                    self.truncations.push(LooseTruncation { sequence, local_id, end_offset });
                }
                _ => {}
            }
        }
    }
}
