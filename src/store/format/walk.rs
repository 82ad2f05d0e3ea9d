//! Reads the groups of a record file, one after the other.

use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::record_file::{
    ENTRY_HEADER_BYTES, EntryHeader, FILE_HEADER_BYTES, FileHeader, GROUP_HEADER_BYTES, GroupHeader, PADDING, Seed,
    decode_rows, file_name, padded,
};
use super::write_group::{Change, Entry};
use crate::StoreError;
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, DiskFile};

/// Reads from the file have this size.
const WINDOW_BYTES: usize = 256 * 1024;

/// A record file, and the part of it that is in memory.
pub(crate) struct Walked {
    pub file: Arc<dyn DiskFile>,
    pub seed: Seed,
    pub length: u64,
    /// Whether a read has failed because the bytes are gone for good.
    pub has_lost_part: bool,
    pub on_loss: OnLoss,
    window: Bytes,
    window_start: u64,
}

/// What a read does that meets lost bytes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum OnLoss {
    Fail,
    /// Fails, and names the way past them.
    AdviseRepair,
    /// Returns zeros for the lost blocks. Their groups and runs then count as broken.
    ReadZeros,
}

/// A group that was read from a file.
pub(crate) struct ReadGroup {
    pub header: GroupHeader,
    pub entries: Vec<Entry>,
    /// Where the run of each entry begins in the file.
    pub positions: Vec<u64>,
    /// The checksum of the header.
    pub crc: u32,
    /// Where the next group begins.
    pub end: u64,
}

/// The current position in the log.
#[derive(Clone, Copy)]
pub(crate) struct Cursor {
    pub file_id: u64,
    pub position: u64,
    /// The sequence number of the next group.
    pub sequence: u64,
    /// The header checksum of the last group.
    pub group_crc: u32,
}

pub(crate) fn failed(file_id: u64, error: &io::Error) -> StoreError {
    StoreError::Io { file: file_name(file_id), what: error.to_string() }
}

/// Whether a group with this header is the next one.
pub(crate) fn follows(header: &GroupHeader, cursor: &Cursor) -> bool {
    header.sequence == cursor.sequence && header.previous_crc == cursor.group_crc
}

/// Whether the file has an intact header, but that of another record file.
pub(crate) fn is_other_file(file: &dyn DiskFile, seed: Seed) -> bool {
    let header = file.read_at(0, FILE_HEADER_BYTES).ok().and_then(|bytes| FileHeader::decode(&bytes).ok());
    header.is_some_and(|header| !header.seed.is_like(seed))
}

/// Reads block by block, and takes a lost one for zeros.
pub(crate) fn read_with_zeros(file: &dyn DiskFile, positions: Range<u64>) -> io::Result<Bytes> {
    let Range { start: mut position, end } = positions;
    let mut bytes = Vec::new();
    while position < end {
        let length = (padded(position + 1).min(end) - position) as usize;
        match file.read_at(position, length) {
            Ok(block) => bytes.extend_from_slice(&block),
            Err(error) if is_loss(&error) => bytes.resize(bytes.len() + length, 0),
            Err(error) => return Err(error),
        }
        position += length as u64;
    }
    Ok(bytes.into())
}

impl Walked {
    pub(crate) fn new(file: Arc<dyn DiskFile>, seed: Seed) -> Result<Self, StoreError> {
        let length = file.len().map_err(|error| failed(seed.file_id, &error))?;
        Ok(Walked {
            file,
            seed,
            length,
            has_lost_part: false,
            on_loss: OnLoss::Fail,
            window: Bytes::new(),
            window_start: 0,
        })
    }

    fn failed(&self, error: &io::Error) -> StoreError {
        failed(self.seed.file_id, error)
    }

    /// Up to `length` bytes from `position`; fewer at the end of the file.
    pub(crate) fn read(&mut self, position: u64, length: usize) -> Result<&[u8], StoreError> {
        let window_end = self.window_start + self.window.len() as u64;
        if position < self.window_start || position + length as u64 > window_end {
            let wanted = length.max(WINDOW_BYTES) as u64;
            let available = self.length.saturating_sub(position).min(wanted);
            // Frees the old window first, so that only one is in memory.
            self.window = Bytes::new();
            self.window_start = position;
            let read = match self.file.read_at(position, available as usize) {
                Err(error) if is_loss(&error) => self.meet_loss(error, position, position + available),
                read => read,
            };
            self.window = read.map_err(|error| failed(self.seed.file_id, &error))?;
        }
        let start = ((position - self.window_start) as usize).min(self.window.len());
        let end = (start + length).min(self.window.len());
        Ok(self.window.get(start..end).unwrap_or_default())
    }

    fn meet_loss(&mut self, error: io::Error, position: u64, end: u64) -> io::Result<Bytes> {
        self.has_lost_part = true;
        match self.on_loss {
            OnLoss::Fail => Err(error),
            OnLoss::AdviseRepair => Err(io::Error::other(format!(
                "{error}. If that error stays, `ottla store repair` goes on without the unreadable blocks"
            ))),
            OnLoss::ReadZeros => read_with_zeros(&*self.file, position..end),
        }
    }

    /// Lets the next reads find these bytes at `position`, whatever the file has there.
    pub(crate) fn suppose(&mut self, position: u64, bytes: Bytes) {
        (self.window_start, self.window) = (position, bytes);
    }

    pub(crate) fn header(&mut self, position: u64) -> Result<Option<(GroupHeader, u32)>, StoreError> {
        let seed = self.seed;
        Ok(GroupHeader::decode(self.read(position, GROUP_HEADER_BYTES)?, seed, position))
    }

    /// The group at `position`, if its header and directory are correct. Does not check its runs.
    pub(crate) fn group_at(&mut self, position: u64) -> Result<Option<ReadGroup>, StoreError> {
        Ok(self.begun_group_at(position)?.filter(|group| group.end <= self.length))
    }

    /// As [`Self::group_at`], but the file may end before the group does.
    pub(crate) fn begun_group_at(&mut self, position: u64) -> Result<Option<ReadGroup>, StoreError> {
        let Some((header, crc)) = self.header(position)? else { return Ok(None) };
        let Some(end) = header.used_end(position).map(padded) else { return Ok(None) };
        let seed = self.seed;
        let directory_position = GroupHeader::directory_position(position);
        let directory = self.read(directory_position, header.directory_bytes as usize)?;
        if directory.len() != header.directory_bytes as usize
            || seed.checksum(directory_position, directory) != header.directory_crc
        {
            return Ok(None);
        }
        let read = read_directory(directory, header.entry_count, header.runs_position(position));
        Ok(read.map(|(entries, positions)| ReadGroup { header, entries, positions, crc, end }))
    }

    /// The group at the cursor, if it is correct and the next one. Does not check the runs of groups up to `synced_through`.
    pub(crate) fn group(&mut self, cursor: &Cursor, synced_through: u64) -> Result<Option<ReadGroup>, StoreError> {
        let Some(group) = self.group_at(cursor.position)?.filter(|group| follows(&group.header, cursor)) else {
            return Ok(None);
        };
        if cursor.sequence > synced_through {
            let seed = self.seed;
            let runs_position = group.header.runs_position(cursor.position);
            let runs = self.read(runs_position, (group.end - runs_position) as usize)?;
            if runs.len() as u64 != group.end - runs_position || !runs_match(runs, seed, runs_position, &group) {
                return Ok(None);
            }
        }
        Ok(Some(group))
    }

    /// Whether `found` returns true for any group header from `start` on. It also gets the header's position.
    pub(crate) fn any_header(
        &mut self,
        start: u64,
        mut found: impl FnMut(u64, GroupHeader) -> bool,
    ) -> Result<bool, StoreError> {
        let seed = self.seed;
        self.any_block(start, |position, block| {
            GroupHeader::decode(block, seed, position).is_some_and(|(header, _)| found(position, header))
        })
    }

    /// The same for the first bytes of each block, as many as a header has. It may leave out blocks of zeros.
    pub(crate) fn any_block(
        &mut self,
        start: u64,
        mut found: impl FnMut(u64, &[u8]) -> bool,
    ) -> Result<bool, StoreError> {
        let mut position = start;
        while position < self.length {
            let next = self.file.next_data(position).map_err(|error| self.failed(&error))?;
            let Some(next) = next.filter(|next| *next < self.length) else { break };
            // A hole ends at a block of the file system, which may be smaller than ours.
            position = position.max(next - next % BLOCK_BYTES as u64);
            let until = (position + WINDOW_BYTES as u64).min(self.length);
            while position < until {
                if found(position, self.read(position, GROUP_HEADER_BYTES)?) {
                    return Ok(true);
                }
                position += BLOCK_BYTES as u64;
            }
        }
        Ok(false)
    }

    /// Whether any byte from `start` on is not zero.
    pub(crate) fn holds_anything(&mut self, start: u64) -> Result<bool, StoreError> {
        let mut position = start;
        while position < self.length {
            let block = self.read(position, BLOCK_BYTES)?;
            if block.iter().any(|byte| *byte != 0) {
                return Ok(true);
            }
            position += BLOCK_BYTES as u64;
        }
        Ok(false)
    }
}

/// The entries of a group's directory, and the position of each one's run; `None` if no writer makes such a directory.
pub(crate) fn read_directory(directory: &[u8], count: u32, runs_position: u64) -> Option<(Vec<Entry>, Vec<u64>)> {
    let most = directory.len() / ENTRY_HEADER_BYTES;
    let mut entries = Vec::with_capacity(most.min(count as usize));
    let mut positions = Vec::with_capacity(most.min(count as usize));
    let mut rest = directory;
    let mut position = runs_position;
    for _ in 0..count {
        let header = EntryHeader::decode(rest)?;
        let (rows, after) = rest.get(ENTRY_HEADER_BYTES..)?.split_at_checked(header.rows_bytes as usize)?;
        let rows = match header.row_count {
            0 if rows.is_empty() => Vec::new(),
            row_count => decode_rows(Bytes::copy_from_slice(rows), row_count)?,
        };
        entries.push(Entry { local_id: header.local_id, change: Change::of(&header)?, rows });
        positions.push(position);
        position += u64::from(header.run_bytes);
        rest = after;
    }
    rest.is_empty().then_some((entries, positions))
}

/// Whether `runs` matches the directory. It contains everything from the first run to the end of the padding.
fn runs_match(runs: &[u8], seed: Seed, runs_position: u64, group: &ReadGroup) -> bool {
    let mut rest = runs;
    let mut position = runs_position;
    for entry in &group.entries {
        let Change::Append { run_bytes, run_crc, .. } = &entry.change else { continue };
        let Some((run, after)) = rest.split_at_checked(*run_bytes as usize) else { return false };
        if seed.checksum(position, run) != *run_crc {
            return false;
        }
        position += u64::from(*run_bytes);
        rest = after;
    }
    position - runs_position == group.header.runs_bytes && rest.iter().all(|byte| *byte == PADDING)
}
