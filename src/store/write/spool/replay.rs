//! Reads the spool of another process: one that has ended, or a broker that is being backed up.

use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{DRAIN_WAIT, MOST_SLOTS, SLOT_BYTES, place_in};
use crate::StoreError;
use crate::folder::{SPOOL, has_spool_mark, unmark_spool};
use crate::format::loose_file::LooseRun;
use crate::format::new_file::aligned;
use crate::format::record_file::{FILE_HEADER_BYTES, FileHeader, GroupHeader, Seed, file_name, padded};
use crate::format::walk::{Cursor, Walked};
use crate::format::write_group::Change;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through, WriteMode};

/// The salt of a record file, if the index knows it.
type SaltOf<'a> = &'a dyn Fn(u64) -> Option<u64>;

/// Opens a record file by its name.
type Open<'a> = &'a dyn Fn(&str) -> io::Result<Arc<dyn DiskFile>>;

/// The complete groups of one slot.
struct Slot {
    /// The record file that they belong to.
    file: Arc<dyn DiskFile>,
    position: u64,
    bytes: Vec<u8>,
    /// With their positions in the spool.
    runs: Vec<LooseRun>,
}

impl Slot {
    /// `None` if it names no record file that exists.
    fn read(open: Open<'_>, spool: &dyn DiskFile, number: u64, salt_of: SaltOf<'_>) -> io::Result<Option<Self>> {
        let start = number * SLOT_BYTES + BLOCK_BYTES as u64;
        let header = spool.read_at(number * SLOT_BYTES, BLOCK_BYTES)?;
        let Some((file_id, position)) = place_in(&header) else { return Ok(None) };
        let Some(file) = if_found(open(&file_name(file_id)))? else { return Ok(None) };
        // The recovery goes on in a file whose header is damaged, so that file needs its groups too.
        let own_seed = FileHeader::decode(&file.read_at(0, FILE_HEADER_BYTES)?).ok().map(|header| header.seed);
        let Some(seed) = own_seed.or_else(|| Some(Seed { file_id, salt: salt_of(file_id)? })) else { return Ok(None) };
        // A start may have cut the file after it read this spool. Groups behind the end do not count.
        let mut walked = Walked::new(file.clone(), seed).map_err(io::Error::other)?;
        let mut bytes = Vec::new();
        let mut runs = Vec::new();
        while let Some(group_position) = position.checked_add(bytes.len() as u64).filter(|at| *at < walked.length) {
            let at = start + bytes.len() as u64;
            let first = spool.read_at(at, BLOCK_BYTES)?;
            let Some((header, _)) = GroupHeader::decode(&first, seed, group_position) else { break };
            let Some(length) = header.used_end(group_position).map(|end| padded(end) - group_position) else { break };
            let group = spool.read_at(at, length.min(SLOT_BYTES) as usize)?;
            walked.suppose(group_position, group.clone());
            let cursor =
                Cursor { file_id, position: group_position, sequence: header.sequence, group_crc: header.previous_crc };
            if group.len() as u64 != length {
                break;
            }
            let Some(read) = walked.group(&cursor, 0).map_err(io::Error::other)? else { break };

            bytes.extend_from_slice(&group);
            for (entry, in_file) in read.entries.iter().zip(read.positions) {
                if let Change::Append { base_offset, last_offset, run_bytes, run_crc: crc, .. } = entry.change {
                    let position = at + (in_file - group_position);
                    let length_bytes = run_bytes as usize;
                    runs.push(LooseRun {
                        local_id: entry.local_id,
                        base_offset,
                        last_offset,
                        position,
                        length_bytes,
                        crc,
                    });
                }
            }
        }
        Ok(Some(Slot { file, position, bytes, runs }))
    }

    /// The parts that the record file does not have, with their positions.
    fn lacking(&self) -> io::Result<Vec<(u64, Bytes)>> {
        let stored = self.file.read_at(self.position, self.bytes.len())?;
        let mut stored = stored.chunks(BLOCK_BYTES);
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
    replayed.map_err(|error| StoreError::Io { file: SPOOL.into(), what: error.to_string() })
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
/// It changes no file.
///
/// # Errors
/// When a file cannot be read.
pub fn spooled_runs(records: &Path) -> io::Result<Vec<LooseRun>> {
    let disk = Folder::new(records, false)?;
    let mut runs = Vec::new();
    each_slot(&disk, &|name| disk.open_for_read(name, Through::Cache), &|_| None, |slot| {
        runs.extend(slot.runs);
        Ok(())
    })?;
    Ok(runs)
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
