//! Space that a node owns, so that it can start and delete something when other programs have filled the volume.
//!
//! The ballast ([`BALLAST`]) goes as soon as the volume is full, and the other program may take that space, too.
//! The file `.spare` gives its space in small steps, and only to work that cannot wait: a start, a write of the quorum,
//! a record file for accepted writes, and a move or a flush that frees files. All of this blocks, and none of it has to succeed.

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::folder::{BALLAST, PROPERTIES, SPOOL, lock, take_clean_stop};
use crate::format::record_file::{FileKind, file_id_of, file_name};
use crate::io::{BLOCK_BYTES, space_of};
use crate::types::path_ext::PathExt;

/// With the dot, no version takes it for somebody else's file.
const SPARE: &str = ".spare";
const MIB: u64 = 1024 * 1024;
/// For RocksDB's small files, a small record file, and the first writes.
const START_BYTES: u64 = 2 * MIB;
/// A start usually succeeds with this.
const LEAST_START_BYTES: u64 = START_BYTES / 2;
const CHECKS_BYTES: u64 = 64 * 1024;
/// For RocksDB's small files.
const REOPEN_BYTES: u64 = 384 * 1024;
/// Each attempt may give its space to the other program.
const MOST_REOPENS: usize = 4;
/// The file grows only while more than this is free.
const LEFT_FREE_BYTES: u64 = 4 * MIB;

/// Makes room for the small files that a start writes while it checks whether it may use the directory.
pub fn prepare_checks(directory: &Path) {
    release(directory, CHECKS_BYTES);
}

/// Call this for each log directory, and for that of the metadata, before anything in it is opened.
pub fn prepare_start(directory: &Path) {
    let needed_bytes = START_BYTES + recovery_bytes(&directory.join("quorum"));
    if !has_free(directory, needed_bytes) {
        tracing::warn!(path = %directory.display(), "the disk is full; Ottla frees a part of its small reserve to start: delete topics or records, or other files");
        let _ = fs::remove_file(directory.join("records").join(BALLAST));
        release(directory, needed_bytes);
    }
    if !has_free(directory, needed_bytes / 2)
        && let Err(error) = free_unwritten(directory)
    {
        tracing::debug!(%error, "cannot free the unwritten ends of record files");
    }
    let _ = File::create_new(directory.join(SPARE));
    refill(directory);
}

/// Opens the database in `path`. Tries again with more space if another program has taken that of [`prepare_start`].
pub fn open_with_room<T, E: Display>(path: &Path, open: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let directory = path.parent().unwrap_or(path);
    for _ in 0..MOST_REOPENS {
        match open() {
            Err(error) if tells_of_full_disk(&error.to_string()) => {
                release(directory, REOPEN_BYTES + recovery_bytes(path));
            }
            opened => return opened,
        }
    }
    open()
}

/// Adds the way out to the error of a start, if the disk was full.
pub fn with_advice(error: String) -> String {
    if !tells_of_full_disk(&error) {
        return error;
    }
    format!(
        "{error}. The disk was full: stop other programs that fill it, remove their files or enlarge it, and start the broker again. Delete none of Ottla's files"
    )
}

/// RocksDB's errors have only a text.
pub(super) fn tells_of_full_disk(error: &str) -> bool {
    error.contains("No space left on device") || error.contains("Disk quota exceeded")
}

pub fn has_free(directory: &Path, needed_bytes: u64) -> bool {
    free_bytes(directory) >= needed_bytes
}

fn free_bytes(directory: &Path) -> u64 {
    space_of(directory).map_or(u64::MAX, |space| space.usable_bytes)
}

/// Whether the file can give so much, and still has enough for a flush and a start.
pub(crate) fn has_surplus(directory: &Path, bytes: u64) -> bool {
    length_bytes(directory) >= bytes + 2 * START_BYTES
}

/// Whether the file can give all that is missing of `needed_bytes`, and still has enough for a start.
pub(crate) fn can_lend(directory: &Path, needed_bytes: u64) -> bool {
    has_free(directory, needed_bytes.saturating_sub(length_bytes(directory).saturating_sub(START_BYTES)))
}

pub(crate) fn allows_start(directory: &Path) -> bool {
    has_free(directory, LEAST_START_BYTES.saturating_sub(length_bytes(directory)))
}

fn length_bytes(directory: &Path) -> u64 {
    fs::metadata(directory.join(SPARE)).map_or(0, |file| file.len())
}

/// Frees as much as is missing of `needed_bytes`, if there is so much. Returns how much that was.
pub fn release(directory: &Path, needed_bytes: u64) -> u64 {
    let missing_bytes = needed_bytes.saturating_sub(free_bytes(directory)).next_multiple_of(BLOCK_BYTES as u64);
    let shrink = || -> io::Result<u64> {
        let (file, length_bytes) = open(directory)?;
        let left_bytes = length_bytes.saturating_sub(missing_bytes);
        match file.set_len(left_bytes) {
            Ok(()) => Ok(length_bytes - left_bytes),
            // Some file systems need space even for that.
            Err(_) => fs::remove_file(directory.join(SPARE)).map(|()| length_bytes),
        }
    };
    if missing_bytes == 0 { 0 } else { shrink().unwrap_or(0) }
}

/// Frees `needed_bytes` for `work`, and takes back what is left of them before another program does.
pub fn lend<T>(directory: &Path, needed_bytes: u64, work: impl FnOnce() -> T) -> T {
    let lent_bytes = release(directory, needed_bytes);
    let result = work();
    if lent_bytes > 0 {
        let _ = grow(directory, lent_bytes.min(free_bytes(directory)));
    }
    result
}

/// Lets the file grow to its full size, as far as there is space.
pub(crate) fn refill(directory: &Path) {
    let (Ok(file), Ok(space)) = (fs::metadata(directory.join(SPARE)), space_of(directory)) else { return };
    let missing_bytes = (space.total_bytes / 32).clamp(4 * MIB, 12 * MIB).saturating_sub(file.len());
    let _ = grow(directory, missing_bytes.min(space.usable_bytes.saturating_sub(LEFT_FREE_BYTES)));
}

fn grow(directory: &Path, more_bytes: u64) -> io::Result<()> {
    let more_bytes = more_bytes - more_bytes % BLOCK_BYTES as u64;
    if more_bytes > 0 {
        let (file, length_bytes) = open(directory)?;
        // From the beginning, because a copy of the directory may have holes.
        fallocate(&file, FallocateFlags::empty(), 0, length_bytes + more_bytes)?;
    }
    Ok(())
}

/// How much space it takes to open the database in `path`: RocksDB copies its logs into a new file.
pub fn recovery_bytes(path: &Path) -> u64 {
    let files = fs::read_dir(path).into_iter().flatten().flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
    logs.filter_map(|log| log.metadata().ok()).map(|log| log.len()).sum()
}

/// The file and its length. It is locked, because the store and the quorum share it.
fn open(directory: &Path) -> io::Result<(File, u64)> {
    let file = File::options().write(true).open(directory.join(SPARE))?;
    file.lock()?;
    let length_bytes = file.metadata()?.len();
    Ok((file, length_bytes))
}

/// The last resort: the newest record files have space for records that were never written. It reads as zeros before
/// and after.
fn free_unwritten(directory: &Path) -> io::Result<()> {
    let records = directory.join("records");
    // The start writes a spool's records into that space, and then removes the spool.
    if !directory.join(PROPERTIES).is_there() || records.join(SPOOL).may_be_there() {
        return Ok(());
    }
    let _locked = lock(directory).map_err(io::Error::other)?;
    // Without the mark, the next records go to a new file.
    take_clean_stop(directory)?;
    let names = fs::read_dir(&records)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut file_ids: Vec<u64> =
        names.filter_map(|name| file_id_of(&name)).filter(|id| FileKind::of(*id).is_in_log()).collect();
    file_ids.sort_unstable();
    for file_id in file_ids.into_iter().rev().take(2) {
        let file = File::options().write(true).open(records.join(file_name(file_id)))?;
        let length_bytes = file.metadata()?.len();
        let Ok(hole) = seek(&file, SeekFrom::Hole(0)) else { continue };
        if hole < length_bytes && seek(&file, SeekFrom::Data(hole)) == Err(rustix::io::Errno::NXIO) {
            fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, hole, length_bytes - hole)?;
        }
    }
    Ok(())
}
