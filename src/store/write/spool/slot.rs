//! Reads the slots of another process's spool, also damaged ones.

use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::{MOST_SLOTS, SLOT_BYTES, place_in};
use crate::folder::SPOOL;
use crate::format::flip::flip_in_header;
use crate::format::loose_file::seed_of_groups;
use crate::format::record_file::{
    FILE_HEADER_BYTES, FileHeader, FileKind, GroupHeader, Seed, file_id_of, file_name, padded,
};
use crate::format::walk::{Cursor, ReadGroup, Walked, read_with_zeros};
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Through};
use crate::write::writer::MOST_UNSYNCED;

/// Only so many record files can lack groups of the spool: the unsynced ones and the current one. The next one is made
/// in advance.
const NEWEST_FILES: usize = MOST_UNSYNCED + 2;

/// How to read the spool and its record files.
#[derive(Clone, Copy)]
pub(super) struct Access<'a> {
    pub disk: &'a dyn Disk,
    /// Whether to open the record files as the store does. Otherwise they are only read, through the page cache.
    pub uses_device: bool,
    /// The salt of a record file, if the index knows it.
    pub salt_of: &'a dyn Fn(u64) -> Option<u64>,
    /// Whether a bad sector of the spool reads as zeros. Otherwise it is an error, if a group may be there.
    pub skips_bad_sectors: bool,
}

#[derive(Clone)]
pub(super) struct RecordFile {
    pub file: Arc<dyn DiskFile>,
    pub seed: Seed,
}

impl RecordFile {
    /// `None` if it does not exist, or if nothing tells its seed. To search its groups for that can take long.
    fn open(access: Access<'_>, file_id: u64, searches_seed: bool) -> io::Result<Option<Self>> {
        let Access { disk, salt_of, .. } = access;
        let name = file_name(file_id);
        let opened = if access.uses_device { disk.open(&name) } else { disk.open_for_read(&name, Through::Cache) };
        let Some(file) = if_found(opened)? else { return Ok(None) };

        // The recovery goes on in a file whose header is damaged, so that file needs its groups too.
        let header = match file.read_at(0, FILE_HEADER_BYTES) {
            Err(error) if is_loss(&error) => None,
            block => FileHeader::decode(&block?).ok(),
        };
        let seed = match header.map(|header| header.seed).or_else(|| Some(Seed { file_id, salt: salt_of(file_id)? })) {
            None if searches_seed => seed_of_groups(&file, file_id).map_err(io::Error::other)?,
            known => known,
        };
        Ok(seed.map(|seed| Self { file, seed }))
    }

    pub(super) fn walked(&self) -> io::Result<Walked> {
        Walked::new(Arc::clone(&self.file), self.seed).map_err(io::Error::other)
    }
}

pub(super) struct Slots<'a> {
    access: Access<'a>,
    spool: Arc<dyn DiskFile>,
    newest_files: Vec<RecordFile>,
}

impl<'a> Slots<'a> {
    /// `None` if there is no spool.
    pub(super) fn open(access: Access<'a>) -> io::Result<Option<Self>> {
        let Some(spool) = if_found(access.disk.open_for_read(SPOOL, Through::Cache))? else { return Ok(None) };
        let mut file_ids: Vec<u64> = access.disk.list()?.iter().filter_map(|name| file_id_of(name)).collect();
        file_ids.retain(|file_id| FileKind::of(*file_id).is_in_log());
        file_ids.sort_unstable();

        // An error counts only when a slot names that file.
        let open = |file_id| RecordFile::open(access, file_id, false).ok().flatten();
        let newest_files = file_ids.into_iter().rev().take(NEWEST_FILES).filter_map(open).collect();
        Ok(Some(Self { access, spool, newest_files }))
    }

    pub(super) fn numbers(&self) -> io::Result<Range<u64>> {
        Ok(0..self.spool.len()?.div_ceil(SLOT_BYTES).min(MOST_SLOTS))
    }

    /// The id of the record file and the position that a slot's header names.
    pub(super) fn named_place(&self, number: u64) -> io::Result<Option<(u64, u64)>> {
        let header = number * SLOT_BYTES..number * SLOT_BYTES + BLOCK_BYTES as u64;
        Ok(place_in(&read_with_zeros(&*self.spool, self.existing(header)?)?))
    }

    /// The slot at each place where it may belong. Mostly there is one, and none if its record file is gone.
    pub(super) fn read(&self, number: u64) -> io::Result<Vec<Slot>> {
        let positions = self.existing(number * SLOT_BYTES + BLOCK_BYTES as u64..(number + 1) * SLOT_BYTES)?;
        let Range { start, end } = positions;
        let error = match self.spool.read_at(start, (end - start) as usize) {
            Err(error) if is_loss(&error) => error,
            bytes => return self.place(number, start, &bytes?),
        };

        let bytes = read_with_zeros(&*self.spool, positions)?;
        let slots = self.place(number, start, &bytes)?;
        if !self.access.skips_bad_sectors {
            let mut used_bytes = 0;
            for slot in &slots {
                let groups = slot.groups()?;
                used_bytes = used_bytes.max(groups.last().map_or(0, |last| last.positions.end - slot.position));
            }
            // Another group may begin in the next block.
            let needed = bytes.slice(..bytes.len().min(used_bytes as usize + BLOCK_BYTES));
            if self.spool.read_at(start, needed.len())? != needed {
                return Err(error);
            }
        }
        Ok(slots)
    }

    /// The header has no checksum, and the groups can be damaged or from an earlier use of the slot. So both count.
    fn place(&self, number: u64, start: u64, bytes: &Bytes) -> io::Result<Vec<Slot>> {
        let at = |record_file, position| Slot { record_file, position, start, bytes: bytes.clone() };
        let named = match self.named_place(number)? {
            Some((file_id, position)) => RecordFile::open(self.access, file_id, true)?.map(|file| at(file, position)),
            None => None,
        };

        let files = self.newest_files.iter().chain(named.as_ref().map(|slot| &slot.record_file));
        let newest = files.flat_map(|file| hints(bytes, file)).max_by_key(|hint| hint.sequence);
        let found = newest.map(|hint| at(hint.file.clone(), hint.slot_position));
        let place = |slot: &Slot| (slot.record_file.seed.file_id, slot.position);
        let other = found.filter(|found| named.as_ref().map(place) != Some(place(found)));
        Ok(named.into_iter().chain(other).collect())
    }

    fn existing(&self, positions: Range<u64>) -> io::Result<Range<u64>> {
        Ok(positions.start..self.spool.len()?.clamp(positions.start, positions.end))
    }
}

/// What a group's header says of the place of its slot.
struct Hint<'a> {
    sequence: u64,
    file: &'a RecordFile,
    slot_position: u64,
}

fn hints<'a>(slot: &'a [u8], file: &'a RecordFile) -> impl Iterator<Item = Hint<'a>> {
    (0..).step_by(BLOCK_BYTES).zip(slot.chunks(BLOCK_BYTES)).filter_map(move |(distance, block)| {
        let position = GroupHeader::claimed_position(block)?;
        let (header, _) = GroupHeader::decode(block, file.seed, position)?;
        Some(Hint { sequence: header.sequence, file, slot_position: position.checked_sub(distance)? })
    })
}

pub(super) struct Slot {
    pub record_file: RecordFile,
    /// Where `bytes` belong in the record file.
    pub position: u64,
    /// Where they are in the spool.
    pub start: u64,
    /// All behind the slot's header. Old bytes can follow the groups.
    bytes: Bytes,
}

pub(super) struct Group {
    /// In the record file.
    pub positions: Range<u64>,
    pub sequence: u64,
    pub is_intact: bool,
}

impl Slot {
    /// The position in the record file of each block.
    pub(super) fn block_positions(&self) -> impl Iterator<Item = u64> {
        (self.position..self.end()).step_by(BLOCK_BYTES)
    }

    pub(super) fn end(&self) -> u64 {
        self.position.saturating_add((self.bytes.len() - self.bytes.len() % BLOCK_BYTES) as u64)
    }

    /// The bytes for these positions of the record file, as far as the slot has them.
    pub(super) fn bytes(&self, positions: Range<u64>) -> Bytes {
        let index = |position: u64| position.saturating_sub(self.position).min(self.bytes.len() as u64) as usize;
        self.bytes.slice(index(positions.start)..index(positions.end.max(positions.start)))
    }

    pub(super) fn header(&self, position: u64) -> Option<GroupHeader> {
        GroupHeader::decode(&self.bytes(position..u64::MAX), self.record_file.seed, position).map(|(header, _)| header)
    }

    /// The group for this position of the record file, if it is intact in the slot.
    pub(super) fn intact_group(&self, walked: &mut Walked, position: u64) -> io::Result<Option<ReadGroup>> {
        let Some(header) = self.header(position) else { return Ok(None) };
        // A start may have cut the file after it read this spool. Groups behind the end do not count.
        let end = header.used_end(position).map(padded).filter(|end| *end <= self.end().min(walked.length));
        let Some(end) = end else { return Ok(None) };

        walked.suppose(position, self.bytes(position..end));
        let file_id = walked.seed.file_id;
        let cursor = Cursor { file_id, position, sequence: header.sequence, group_crc: header.previous_crc };
        walked.group(&cursor, 0).map_err(io::Error::other)
    }

    /// The groups whose header is intact or can be corrected, as far as the record file has room for them.
    pub(super) fn groups(&self) -> io::Result<Vec<Group>> {
        let mut walked = self.record_file.walked()?;
        let slot_end = self.end().min(walked.length);
        let mut groups = Vec::new();
        let mut last_end = self.position;

        for position in self.block_positions().filter(|position| *position < slot_end) {
            let header = self.header(position).or_else(|| self.corrected_header(position, position == last_end));
            let Some(header) = header else { continue };
            let Some(end) = header.used_end(position).map(padded).filter(|end| *end <= slot_end) else { continue };

            let is_intact = self.intact_group(&mut walked, position)?.is_some();
            groups.push(Group { positions: position..end, sequence: header.sequence, is_intact });
            last_end = end;
        }
        Ok(groups)
    }

    /// The search is too slow for each of the old headers in a slot.
    fn corrected_header(&self, position: u64, is_expected: bool) -> Option<GroupHeader> {
        let stored = self.bytes(position..u64::MAX);
        if !is_expected && !GroupHeader::has_position(&stored, position) {
            return None;
        }
        flip_in_header(&stored, self.record_file.seed, position).map(|(header, _)| header)
    }
}

pub(super) fn if_found<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}
