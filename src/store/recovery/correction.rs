//! Undoes a flipped bit in the header or the directory of a write group.
//!
//! Until the next checkpoint, only these bytes say which runs the group has. So one bit would cost the group and end
//! the log there, although all records are intact. The checksum that shows the bit also tells where it is.

use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Recovery, cursor_after};
use crate::StoreError;
use crate::format::flip::find_flip;
use crate::format::new_file::aligned;
use crate::format::record_file::{FILE_HEADER_BYTES, GroupHeader, file_name, padded};
use crate::format::walk::{Cursor, ReadGroup, Walked};
use crate::io::{BLOCK_BYTES, WriteMode};

impl Recovery<'_> {
    /// Corrects the groups from the cursor on, in their files.
    pub(super) fn correct_groups(&self, file_ids: &BTreeSet<u64>, mut cursor: Cursor) -> Result<(), StoreError> {
        for file_id in file_ids.range(cursor.file_id..) {
            let mut walked = match self.open(*file_id) {
                Err(StoreError::Damaged { .. }) => continue,
                opened => opened?,
            };
            if *file_id != cursor.file_id {
                cursor = Cursor { file_id: *file_id, position: FILE_HEADER_BYTES as u64, ..cursor };
            }

            while let Some(group) = intact_or_corrected(&mut walked, &cursor)? {
                cursor = cursor_after(&cursor, &group);
            }
            correct_behind_end(&mut walked, cursor.position)?;
        }
        Ok(())
    }
}

fn intact_or_corrected(walked: &mut Walked, cursor: &Cursor) -> Result<Option<ReadGroup>, StoreError> {
    if walked.group_at(cursor.position)?.is_none() {
        correct_group_at(walked, cursor.position)?;
    }
    // Whether the runs are complete is decided later.
    walked.group(cursor, u64::MAX)
}

/// The runs behind a lost write are saved only if their group is intact.
fn correct_behind_end(walked: &mut Walked, end: u64) -> Result<(), StoreError> {
    let mut positions = Vec::new();
    walked.any_block(end, |position, block| {
        positions.extend(GroupHeader::may_begin(block, position).then_some(position));
        false
    })?;

    for position in positions {
        if walked.group_at(position)?.is_none() {
            correct_group_at(walked, position)?;
        }
    }
    Ok(())
}

/// Changes nothing if the group has other damage, or if there is none.
fn correct_group_at(walked: &mut Walked, position: u64) -> Result<(), StoreError> {
    let Some((header, flip)) = find_flip(walked, position)? else { return Ok(()) };
    let Some(end) = header.used_end(position).map(padded).filter(|end| *end <= walked.length) else { return Ok(()) };
    let mut bytes = walked.read(position, (end - position) as usize)?.to_vec();
    flip.undo(&mut bytes);
    let bytes = Bytes::from(bytes);

    // The checksums of all runs must confirm the correction.
    let mut supposed = Walked::new(Arc::clone(&walked.file), walked.seed)?;
    supposed.suppose(position, bytes.clone());
    let file_id = walked.seed.file_id;
    let cursor = Cursor { file_id, position, sequence: header.sequence, group_crc: header.previous_crc };
    if supposed.group(&cursor, 0)?.is_none() {
        return Ok(());
    }

    let block_start = flip.at - flip.at % BLOCK_BYTES;
    let block = aligned(&bytes.slice(block_start..block_start + BLOCK_BYTES));
    let written = walked.file.write_at(&block, position + block_start as u64, WriteMode::Direct);
    let (file, byte) = (file_name(file_id), position + flip.at as u64);
    if let Err(error) = written.and_then(|()| walked.file.sync()) {
        return Err(StoreError::Io { file, what: format!("cannot correct byte {byte}: {error}") });
    }

    tracing::warn!(file, position = byte, "corrected a damaged byte in a record file; check the disk and the memory");
    walked.suppose(position, bytes);
    Ok(())
}
