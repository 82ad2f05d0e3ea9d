//! Reads the spool of another process: one that has ended, or a broker that is being backed up.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{DRAIN_WAIT, MOST_SLOTS, SLOT_BYTES, place_in};
use crate::StoreError;
use crate::folder::{SPOOL, has_spool_mark, unmark_spool};
use crate::format::loose_file::{Contents, seed_of_groups};
use crate::format::new_file::aligned;
use crate::format::record_file::{
    ENTRY_HEADER_BYTES, EntryHeader, FILE_HEADER_BYTES, FileHeader, FileKind, GROUP_HEADER_BYTES, GroupHeader, Seed,
    file_id_of, file_name, padded,
};
use crate::format::walk::{Cursor, OnLoss, ReadGroup, Walked};
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through, WriteMode};

/// The salt of a record file, if the index knows it.
type SaltOf<'a> = &'a dyn Fn(u64) -> Option<u64>;

/// Opens a record file by its name.
type Open<'a> = &'a dyn Fn(&str) -> io::Result<Arc<dyn DiskFile>>;

/// The groups of one record file that the spool knows of: their positions, and the ends of those that are intact there.
type Found = BTreeMap<u64, Option<u64>>;

/// The complete groups of one slot.
struct Slot {
    /// The record file that they belong to.
    file: Arc<dyn DiskFile>,
    position: u64,
    bytes: Vec<u8>,
    seed: Seed,
    /// Where the first group is in the spool.
    start: u64,
}

impl Slot {
    /// `None` if it names no record file that exists.
    fn read(open: Open<'_>, spool: &dyn DiskFile, number: u64, salt_of: SaltOf<'_>) -> io::Result<Option<Self>> {
        let start = number * SLOT_BYTES + BLOCK_BYTES as u64;
        let header = spool.read_at(number * SLOT_BYTES, BLOCK_BYTES)?;
        let Some((file_id, position)) = place_in(&header) else { return Ok(None) };
        let Some(file) = if_found(open(&file_name(file_id)))? else { return Ok(None) };
        // The recovery goes on in a file whose header is damaged, so that file needs its groups too.
        let own_seed =
            FileHeader::decode(&read_unless_lost(&*file, 0, FILE_HEADER_BYTES)?).ok().map(|header| header.seed);
        let seed = match own_seed.or_else(|| Some(Seed { file_id, salt: salt_of(file_id)? })) {
            None => seed_of_groups(&file, file_id).map_err(io::Error::other)?,
            known => known,
        };
        let Some(seed) = seed else { return Ok(None) };
        let mut walked = Walked::new(file.clone(), seed).map_err(io::Error::other)?;
        let mut bytes = Vec::new();
        while let Some(group_position) = position.checked_add(bytes.len() as u64)
            && let Some((group, _)) = whole_group(spool, start + bytes.len() as u64, &mut walked, group_position)?
        {
            bytes.extend_from_slice(&group);
        }
        Ok(Some(Slot { file, position, bytes, seed, start }))
    }

    /// Adds the intact groups to `contents`, also those behind damage.
    fn search(&self, spool: &dyn DiskFile, found: &mut Found, contents: &mut Contents) -> io::Result<()> {
        let mut walked = Walked::new(self.file.clone(), self.seed).map_err(io::Error::other)?;
        let mut next_position = self.position;
        for offset in (0..SLOT_BYTES - BLOCK_BYTES as u64).step_by(BLOCK_BYTES) {
            let at = self.start + offset;
            let position = self.position.saturating_add(offset);
            match GroupHeader::decode(&spool.read_at(at, BLOCK_BYTES)?, self.seed, position) {
                Some((header, _)) => next_position = header.used_end(position).map_or(position, padded),
                None if position == next_position && self.has_headless_group(spool, at, position)? => {}
                None => continue,
            }

            // The first group may have lost its header. But without any group, the writer was only killed early.
            found.entry(self.position).or_default();
            let end = found.entry(position).or_default();
            if let Some((_, mut group)) = whole_group(spool, at, &mut walked, position)? {
                *end = Some(group.end);
                group.positions.iter_mut().for_each(|run| *run = at + (*run - position));
                contents.add(group);
            }
        }
        Ok(())
    }

    /// Whether the spool has a directory at `at`, and a run whose checksum holds for this `position` of the record file.
    ///
    /// Then a missing header is damage. A crash cannot tear it from the directory: they begin in the same sector. And
    /// the checksums of old bytes hold only for another place.
    fn has_headless_group(&self, spool: &dyn DiskFile, at: u64, position: u64) -> io::Result<bool> {
        let bytes = spool.read_at(at, (SLOT_BYTES - at % SLOT_BYTES) as usize)?;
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
            if self.seed.checksum(position.saturating_add(start as u64), run) == entry.run_crc {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a group from the first to the last found one is neither intact in the spool, nor in the record file.
    fn has_hole(&self, found: &Found) -> Result<bool, StoreError> {
        let mut stored = Walked::new(self.file.clone(), self.seed)?;
        let mut position = found.keys().next().copied().unwrap_or(0);
        while found.range(position..).next().is_some() {
            let end = match found.get(&position) {
                Some(Some(end)) => Some(*end),
                _ => stored.group_at(position)?.map(|group| group.end),
            };
            let Some(end) = end else { return Ok(true) };
            position = end;
        }
        Ok(false)
    }

    /// The parts that the record file does not have, with their positions.
    fn lacking(&self) -> io::Result<Vec<(u64, Bytes)>> {
        let mut file = Walked::new(self.file.clone(), self.seed).map_err(io::Error::other)?;
        // A write gives a bad sector a new place.
        file.on_loss = OnLoss::ReadZeros;
        let mut stored = file.read(self.position, self.bytes.len()).map_err(io::Error::other)?.chunks(BLOCK_BYTES);
        let lacks: Vec<bool> = self.bytes.chunks(BLOCK_BYTES).map(|block| stored.next() != Some(block)).collect();
        let (mut parts, mut from) = (Vec::new(), 0);
        for alike in lacks.chunk_by(|one, next| one == next) {
            let to = from + alike.len() * BLOCK_BYTES;
            if let Some(part) = self.bytes.get(from..to).filter(|_| alike.first() == Some(&true)) {
                parts.push((self.position + from as u64, aligned(part)));
            }
            from = to;
        }
        Ok(parts)
    }
}

/// The group for this `position` of a record file, if it is intact at `at` in the spool.
fn whole_group(
    spool: &dyn DiskFile,
    at: u64,
    walked: &mut Walked,
    position: u64,
) -> io::Result<Option<(Bytes, ReadGroup)>> {
    // A start may have cut the file after it read this spool. Groups behind the end do not count.
    if position >= walked.length {
        return Ok(None);
    }
    let first = spool.read_at(at, BLOCK_BYTES)?;
    let Some((header, _)) = GroupHeader::decode(&first, walked.seed, position) else { return Ok(None) };
    let Some(length) = header.used_end(position).map(|end| padded(end) - position) else { return Ok(None) };
    let bytes = spool.read_at(at, length.min(SLOT_BYTES) as usize)?;
    if bytes.len() as u64 != length {
        return Ok(None);
    }

    walked.suppose(position, bytes.clone());
    let file_id = walked.seed.file_id;
    let cursor = Cursor { file_id, position, sequence: header.sequence, group_crc: header.previous_crc };
    Ok(walked.group(&cursor, 0).map_err(io::Error::other)?.map(|group| (bytes, group)))
}

/// Returns nothing for a bad sector.
fn read_unless_lost(file: &dyn DiskFile, position: u64, length: usize) -> io::Result<Bytes> {
    file.read_at(position, length).or_else(|error| if is_loss(&error) { Ok(Bytes::new()) } else { Err(error) })
}

fn if_found<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// Returns whether there is a spool.
fn each_slot(
    disk: &dyn Disk,
    open: Open<'_>,
    salt_of: SaltOf<'_>,
    mut each: impl FnMut(Slot) -> io::Result<()>,
) -> io::Result<bool> {
    let Some(spool) = if_found(disk.open_for_read(SPOOL, Through::Cache))? else { return Ok(false) };
    for number in 0..spool.len()?.div_ceil(SLOT_BYTES).min(MOST_SLOTS) {
        Slot::read(open, &*spool, number, salt_of)?.map_or(Ok(()), &mut each)?;
    }
    Ok(true)
}

/// Writes what the spool has to the record files. The caller has locked the log directory `path`. It can be repeated after a crash.
///
/// Calls `on_loss` if there should be a spool and is none.
pub(crate) fn replay(disk: &dyn Disk, path: &Path, salt_of: SaltOf<'_>, on_loss: fn(&Path)) -> Result<(), StoreError> {
    let complete = |slot: Slot| {
        // After a failed sync, the page cache may have what the device lacks.
        slot.file.sync()?;
        slot.file.drop_cache();
        // Blocks that are there already may be synced. A power failure during a second write could destroy them.
        for (position, part) in slot.lacking()? {
            slot.file.write_at(&part, position, WriteMode::Direct)?;
        }
        slot.file.sync()
    };
    let replayed = each_slot(disk, &|name| disk.open(name), salt_of, complete).and_then(|is_there| {
        if !is_there && has_spool_mark(path) {
            tracing::error!(
                path = %path.join("records").join(SPOOL).display(),
                "this file was removed after the broker was killed, so the newest records of this log directory may be lost; partitions with other replicas copy them from there"
            );
            on_loss(path);
            unmark_spool(path)?;
        }
        Ok(())
    });
    replayed.map_err(|error| {
        let advice = ". If that error stays, move this file to a safe place, and run `ottla store repair`";
        StoreError::Io { file: SPOOL.into(), what: format!("{error}{}", if is_loss(&error) { advice } else { "" }) }
    })
}

/// After [`replay`]. That skips the groups of missing record files, so a start must first know that it needs none of those.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if if_found(disk.open_for_read(SPOOL, Through::Cache))?.is_some() {
        unmark_spool(path)?;
        disk.remove(SPOOL)?;
        disk.sync_names()?;
    }
    Ok(())
}

/// Whether the last process left a spool that is gone now. The caller has locked the log directory `path`.
pub(crate) fn is_lost(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    Ok(has_spool_mark(path) && if_found(disk.open_for_read(SPOOL, Through::Cache))?.is_none())
}

/// Whether this folder of record files has a spool.
pub(crate) fn is_in(records: &Path) -> bool {
    records.join(SPOOL).exists()
}

/// The spool in this folder of record files, if there is one.
pub fn spool_in(records: &Path) -> Option<PathBuf> {
    is_in(records).then(|| records.join(SPOOL))
}

/// The intact runs in the spool of this folder, with their positions in the spool. The record files may have them too.
/// Damage counts as a hole unless the record file has that group. It changes no file.
///
/// # Errors
/// When a file cannot be read.
pub fn spooled_runs(records: &Path) -> io::Result<Contents> {
    let disk = Folder::new(records, false)?;
    let open = |name: &str| disk.open_for_read(name, Through::Cache);
    let mut contents = Contents::default();
    let Some(spool) = if_found(open(SPOOL))? else { return Ok(contents) };

    let mut files = BTreeMap::<u64, (Slot, Found)>::new();
    for number in 0..spool.len()?.div_ceil(SLOT_BYTES).min(MOST_SLOTS) {
        let Some(slot) = Slot::read(&open, &*spool, number, &|_| None)? else {
            contents.has_holes |= !names_dead_file(&disk, &spool.read_at(number * SLOT_BYTES, BLOCK_BYTES)?)?;
            continue;
        };
        let mut found = files.remove(&slot.seed.file_id).map(|(_, found)| found).unwrap_or_default();
        slot.search(&*spool, &mut found, &mut contents)?;
        files.insert(slot.seed.file_id, (slot, found));
    }

    for (slot, found) in files.values() {
        contents.has_holes |= slot.has_hole(found).map_err(io::Error::other)?;
    }
    Ok(contents)
}

/// A slot can outlast its record file. But the newest file of the log is never removed.
fn names_dead_file(disk: &dyn Disk, slot_header: &[u8]) -> io::Result<bool> {
    let Some((file_id, _)) = place_in(slot_header) else { return Ok(false) };
    let names = disk.list()?;
    let mut file_ids = names.iter().filter_map(|name| file_id_of(name));
    Ok(!names.contains(&file_name(file_id)) && file_ids.any(|id| id > file_id && FileKind::of(id).is_in_log()))
}

/// Waits until a running broker has drained what its spool has now.
pub(crate) fn wait_until_drained(disk: &dyn Disk, longest: Duration) -> io::Result<()> {
    let deadline = Instant::now() + longest;
    let wait = |slot: Slot| {
        while !slot.lacking()?.is_empty() {
            if Instant::now() >= deadline {
                let what = "the broker does not write its newest records to the disk; stop it, and try again";
                return Err(io::Error::other(what));
            }
            std::thread::sleep(DRAIN_WAIT / 10);
        }
        Ok(())
    };
    each_slot(disk, &|name| disk.open(name), &|_| None, wait).map(drop)
}
