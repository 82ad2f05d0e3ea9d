//! Finds where the groups of a record file end, while a broker may write to it.

use std::io;
use std::sync::Arc;

use super::{damaged, unreadable_end};
use crate::StoreError;
use crate::format::loose_file::seed_of_groups;
use crate::format::record_file::{FILE_HEADER_BYTES, FileHeader, Seed, file_name};
use crate::format::walk::{Cursor, OnLoss, ReadGroup, Walked};
use crate::index::values::Position;
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through};

const FIRST_GROUP: u64 = FILE_HEADER_BYTES as u64;

/// Where the complete groups of a record file end, and the sequence number of the next one if that is known.
/// The broker may be writing the ones behind. Groups before `indexed` need not be intact.
pub(super) fn written_end(disk: &Folder, file_id: u64, indexed: Position) -> io::Result<(u64, Option<u64>)> {
    let name = file_name(file_id);
    let mut ended_at = None;
    loop {
        let file = disk.open_for_read(&name, Through::Device)?;
        let seed = seed_of(&file, file_id)?;
        let mut walked = Walked::new(file, seed.unwrap_or(Seed { file_id, salt: 0 })).map_err(io::Error::other)?;
        let found = match seed {
            Some(_) => end_of_groups(&mut walked, indexed),
            None => walked.holds_anything(FIRST_GROUP).map(|is_used| (0, None, is_used)),
        };

        let (end, next_sequence, is_damaged) = match found {
            Err(error) if walked.has_lost_part => return Err(unreadable_end(&error.to_string())),
            found => found.map_err(io::Error::other)?,
        };
        if !is_damaged {
            return Ok((end, next_sequence));
        }
        if ended_at == Some(end) {
            return Err(damaged(&format!("{name} is damaged at byte {end}")));
        }
        // The broker may have written more meanwhile.
        ended_at = Some(end);
    }
}

fn seed_of(file: &Arc<dyn DiskFile>, file_id: u64) -> io::Result<Option<Seed>> {
    let header = match file.read_at(0, FILE_HEADER_BYTES) {
        Err(error) if is_loss(&error) => None,
        read => FileHeader::decode(&read?).ok(),
    };
    match header {
        Some(header) => Ok(Some(header.seed)),
        None => seed_of_groups(file, file_id).map_err(io::Error::other),
    }
}

/// As [`written_end`]. Also returns whether a later group says that the first broken one was synced.
fn end_of_groups(walked: &mut Walked, indexed: Position) -> Result<(u64, Option<u64>, bool), StoreError> {
    let (mut end, mut next) = match indexed.file_id == walked.seed.file_id && reaches(walked, indexed.position)? {
        true => (indexed.position, Some(indexed.sequence)),
        false => (FIRST_GROUP, None),
    };

    let (mut position, mut synced_through) = (end, 0);
    while let Some(group) = walked.group_at(position)? {
        synced_through = synced_through.max(group.header.synced_through);
        position = group.end;
    }

    let file_id = walked.seed.file_id;
    while let Some((header, _)) = walked.header(end)? {
        let cursor = Cursor { file_id, position: end, sequence: header.sequence, group_crc: header.previous_crc };
        next = Some(header.sequence);
        let Some(group) = walked.group(&cursor, synced_through)? else { break };
        (end, next) = (group.end, Some(header.sequence + 1));
    }

    // If the file's first header is broken, only the one after it tells a missing sequence number.
    let is_damaged = walked
        .any_header(end, |_, header| header.synced_through >= *next.get_or_insert(header.sequence.saturating_sub(1)))?;
    Ok((end, next, is_damaged))
}

/// Whether the groups go up to the index's position, even if some are broken. They do not if the file's end is cut off
/// or zeroed, or if the newest records read back wrong.
fn reaches(strict: &Walked, indexed_bytes: u64) -> Result<bool, StoreError> {
    if indexed_bytes <= FIRST_GROUP || indexed_bytes > strict.length {
        return Ok(false);
    }
    let mut walked = Walked::new(Arc::clone(&strict.file), strict.seed)?;
    walked.on_loss = OnLoss::ReadZeros;
    let is_bad_sector = |position: u64| strict.file.read_at(position, BLOCK_BYTES).is_err_and(|error| is_loss(&error));
    let has_bad_sector = |start: u64| (start..indexed_bytes).step_by(BLOCK_BYTES).any(is_bad_sector);

    let last_block = indexed_bytes.saturating_sub(BLOCK_BYTES as u64);
    let has_last_block =
        walked.read(last_block, BLOCK_BYTES)?.iter().any(|byte| *byte != 0) || has_bad_sector(last_block);
    if has_last_block && walked.header(indexed_bytes)?.is_some() {
        return Ok(true);
    }

    let (mut position, mut intact_end) = (FIRST_GROUP, FIRST_GROUP);
    while position < indexed_bytes {
        let Some(ReadGroup { header, end, .. }) = walked.group_at(position)? else {
            position += BLOCK_BYTES as u64;
            continue;
        };
        if end >= indexed_bytes {
            let file_id = walked.seed.file_id;
            let cursor = Cursor { file_id, position, sequence: header.sequence, group_crc: header.previous_crc };
            return Ok(end == indexed_bytes && (walked.group(&cursor, 0)?.is_some() || has_bad_sector(position)));
        }
        (position, intact_end) = (end, end);
    }
    // The newest group is broken. The copy reports a bad sector, but nobody would report wrong bytes.
    Ok(has_last_block && has_bad_sector(intact_end))
}
