//! Drains the spool of another process: one that has ended, or a broker that is being backed up.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::DRAIN_WAIT;
use super::slot::{Access, Group, Slot, Slots, if_found};
use crate::StoreError;
use crate::folder::{SPOOL, has_spool_mark, unmark_spool};
use crate::format::new_file::aligned;
use crate::format::walk::OnLoss;
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, Through, WriteMode};
use crate::types::path_ext::PathExt;

/// Writes what the spool has to the record files. The caller has locked the log directory `path`. It can be repeated
/// after a crash. It also copies broken groups, and those behind a lost one: the recovery corrects or saves them.
///
/// `salt_of` gives the salts that the index knows. Calls `on_loss` if there should be a spool and is none.
pub(crate) fn replay(
    disk: &dyn Disk,
    path: &Path,
    salt_of: &dyn Fn(u64) -> Option<u64>,
    acknowledged_below: u64,
    is_repair: bool,
    on_loss: fn(&Path),
) -> Result<(), StoreError> {
    let complete = |slot: Slot| {
        let file = &slot.record_file.file;
        // After a failed sync, the page cache may have what the device lacks.
        file.sync()?;
        file.drop_cache();
        // Blocks that are there already may be synced. A power failure during a second write could destroy them.
        for positions in lacking(&slot, acknowledged_below)? {
            file.write_at(&aligned(&slot.bytes(positions.clone())), positions.start, WriteMode::Direct)?;
        }
        file.sync()
    };

    let access = Access { disk, uses_device: true, salt_of, skips_bad_sectors: is_repair };
    let replayed = each_slot(access, complete).and_then(|is_there| {
        if !is_there && has_spool_mark(path)? {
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
        let advice = match is_repair {
            true => ". If that error stays, move this file to a safe place, and repeat the repair",
            false => ". If that error stays, `ottla store repair` goes on without the unreadable blocks",
        };
        StoreError::Io { file: SPOOL.into(), what: format!("{error}{}", if is_loss(&error) { advice } else { "" }) }
    })
}

/// Returns whether there is a spool.
fn each_slot(access: Access<'_>, mut each: impl FnMut(Slot) -> io::Result<()>) -> io::Result<bool> {
    let Some(slots) = Slots::open(access)? else { return Ok(false) };
    for number in slots.numbers()? {
        slots.read(number)?.into_iter().try_for_each(&mut each)?;
    }
    Ok(true)
}

/// The positions at which the record file lacks what the slot has. A broken group counts only if its sequence number is
/// below `acknowledged_below`. Otherwise a kill has torn it.
fn lacking(slot: &Slot, acknowledged_below: u64) -> io::Result<Vec<Range<u64>>> {
    let mut stored = slot.record_file.walked()?;
    // A write gives a bad sector a new place.
    stored.on_loss = OnLoss::ReadZeros;

    let mut lacking: Vec<Range<u64>> = Vec::new();
    for Group { positions, sequence, is_intact } in slot.groups()? {
        let spooled = slot.bytes(positions.clone());
        let found = stored.read(positions.start, spooled.len()).map_err(io::Error::other)?.to_vec();
        // A broken group must replace no block that may be intact, and a record can have a block of zeros.
        // After a bad sector in the record file, zeros prove nothing.
        let is_undrained = || !stored.has_lost_part && found.iter().all(|byte| *byte == 0);
        if !(is_intact || (sequence < acknowledged_below && is_undrained())) {
            continue;
        }

        let mut found_blocks = found.chunks(BLOCK_BYTES);
        for (position, block) in positions.step_by(BLOCK_BYTES).zip(spooled.chunks(BLOCK_BYTES)) {
            if found_blocks.next() != Some(block) {
                let start = lacking.pop_if(|last| last.end == position).map_or(position, |last| last.start);
                lacking.push(start..position + BLOCK_BYTES as u64);
            }
        }
    }
    Ok(lacking)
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
    Ok(has_spool_mark(path)? && if_found(disk.open_for_read(SPOOL, Through::Cache))?.is_none())
}

/// Whether this folder of record files has a spool.
pub(crate) fn is_in(records: &Path) -> bool {
    records.join(SPOOL).may_be_there()
}

/// The spool in this folder of record files, if there is one.
pub fn spool_in(records: &Path) -> Option<PathBuf> {
    is_in(records).then(|| records.join(SPOOL))
}

/// Waits until a running broker has drained what its spool has now.
pub(crate) fn wait_until_drained(disk: &dyn Disk, longest: Duration) -> io::Result<()> {
    let deadline = Instant::now() + longest;
    let wait = |slot: Slot| {
        // The broker may be writing a group right now, so no broken one counts.
        while !lacking(&slot, 0)?.is_empty() {
            if Instant::now() >= deadline {
                let what = "the broker does not write its newest records to the disk; stop it, and try again";
                return Err(io::Error::other(what));
            }
            std::thread::sleep(DRAIN_WAIT / 10);
        }
        Ok(())
    };
    each_slot(Access { disk, uses_device: true, salt_of: &|_| None, skips_bad_sectors: false }, wait).map(drop)
}
