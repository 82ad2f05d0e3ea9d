//! Finds the runs in a spool, and whether some are lost. For tools. It changes no file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::slot::{Access, RecordFile, Slot, Slots};
use crate::format::loose_file::Contents;
use crate::format::record_file::{
    ENTRY_HEADER_BYTES, EntryHeader, FileKind, GROUP_HEADER_BYTES, file_id_of, file_name, padded,
};
use crate::io::{Disk, Folder};

/// The groups of one record file that the spool knows of: their positions, and the ends of those that are intact there.
type Found = BTreeMap<u64, Option<u64>>;

/// The intact runs in the spool of this folder, with their positions in the spool. The record files may have them too.
/// Damage counts as a hole unless the record file has that group.
///
/// # Errors
/// When a file cannot be read.
pub fn spooled_runs(records: &Path) -> io::Result<Contents> {
    let disk = Folder::new(records, false)?;
    let mut contents = Contents::default();
    let access = Access { disk: &disk, uses_device: false, salt_of: &|_| None, skips_bad_sectors: true };
    let Some(slots) = Slots::open(access)? else { return Ok(contents) };

    let mut files = BTreeMap::<u64, (RecordFile, Found)>::new();
    for number in slots.numbers()? {
        let placed = slots.read(number)?;
        if placed.is_empty() {
            let file_id = slots.named_place(number)?.map(|(file_id, _)| file_id);
            contents.has_holes |= !is_dead_file(&disk, file_id)?;
        }
        for slot in placed {
            let file = &slot.record_file;
            let (_, found) = files.entry(file.seed.file_id).or_insert_with(|| (file.clone(), Found::new()));
            search(&slot, found, &mut contents)?;
        }
    }

    for (file, found) in files.values() {
        contents.has_holes |= has_hole(file, found)?;
    }
    Ok(contents)
}

/// Adds the intact groups to `contents`, also those behind damage.
fn search(slot: &Slot, found: &mut Found, contents: &mut Contents) -> io::Result<()> {
    let mut walked = slot.record_file.walked()?;
    let mut next_position = slot.position;
    for position in slot.block_positions() {
        match slot.header(position) {
            Some(header) => next_position = header.used_end(position).map_or(position, padded),
            None if position == next_position && has_headless_group(slot, position) => {}
            None => continue,
        }

        // The first group may have lost its header. But without any group, the writer was only killed early.
        found.entry(slot.position).or_default();
        let end = found.entry(position).or_default();
        if let Some(mut group) = slot.intact_group(&mut walked, position)? {
            *end = Some(group.end);
            group.positions.iter_mut().for_each(|run| *run = slot.start + (*run - slot.position));
            contents.add(group);
        }
    }
    Ok(())
}

/// Whether the slot has a directory for this `position` of the record file, and a run whose checksum holds there.
///
/// Then a missing header is damage. A crash cannot tear it from the directory: they begin in the same sector. And
/// the checksums of old bytes hold only for another place.
fn has_headless_group(slot: &Slot, position: u64) -> bool {
    let bytes = slot.bytes(position..slot.end());
    let mut directory_end = GROUP_HEADER_BYTES;
    let mut runs_bytes = 0;
    // With its distance from the first run. The shortest one keeps the search cheap.
    let mut shortest: Option<(usize, EntryHeader)> = None;

    // Only the header knew where the directory ends, so each entry may be the last.
    while let Some(entry) = bytes.get(directory_end..).and_then(EntryHeader::decode) {
        directory_end += ENTRY_HEADER_BYTES + entry.rows_bytes as usize;
        if entry.run_bytes > 0 && shortest.is_none_or(|(_, other)| entry.run_bytes < other.run_bytes) {
            shortest = Some((runs_bytes, entry));
        }
        runs_bytes += entry.run_bytes as usize;

        let Some((distance, entry)) = shortest else { continue };
        let start = directory_end + distance;
        let Some(run) = bytes.get(start..start + entry.run_bytes as usize) else { break };
        if slot.record_file.seed.checksum(position.saturating_add(start as u64), run) == entry.run_crc {
            return true;
        }
    }
    false
}

/// Whether a group from the first to the last found one is neither intact in the spool, nor in the record file.
fn has_hole(file: &RecordFile, found: &Found) -> io::Result<bool> {
    let mut stored = file.walked()?;
    let mut position = found.keys().next().copied().unwrap_or(0);
    while found.range(position..).next().is_some() {
        let end = match found.get(&position) {
            Some(Some(end)) => Some(*end),
            _ => stored.group_at(position).map_err(io::Error::other)?.map(|group| group.end),
        };
        let Some(end) = end else { return Ok(true) };
        position = end;
    }
    Ok(false)
}

/// A slot can outlast its record file. But the newest file of the log is never removed.
fn is_dead_file(disk: &dyn Disk, file_id: Option<u64>) -> io::Result<bool> {
    let Some(file_id) = file_id else { return Ok(false) };
    let names = disk.list()?;
    let mut file_ids = names.iter().filter_map(|name| file_id_of(name));
    Ok(!names.contains(&file_name(file_id)) && file_ids.any(|id| id > file_id && FileKind::of(id).is_in_log()))
}
