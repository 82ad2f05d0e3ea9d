//! Cuts off the write during which the power failed.
//!
//! The disk may have kept some pages of that write, and not others. RocksDB opens a log whose last record is too short, but refuses one whose last record has a hole:
//! the hole could also be damage to older records, which were synced. Here is the difference: after the write that was on its way, no other one begins.
//!
//! Unsynced writes before it can have holes too. So each write notes the last sync. A hole is cut off if it looks
//! unwritten, and if every later write says that it came after the last sync.

use crate::types::crc::crc32c;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// RocksDB's log consists of blocks of this size. Records are cut into pieces that fit.
const BLOCK: usize = 32 * 1024;

/// Checksum (4 bytes), length (2), type (1).
const HEADER: usize = 7;

/// Types of pieces. A record is one whole piece, or a first one, some in the middle, and a last one.
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// A disk writes so many bytes whole, or not at all.
const SECTOR: usize = 512;

/// In a write batch: the tag of data that only the log has, and their length.
const SYNC_NOTE: [u8; 2] = [3, 8];

/// What was found in the newest log.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing wrong.
    Nothing,
    /// The last write was incomplete.
    Torn { file: PathBuf, at: u64, bytes: u64 },
    /// A record in the middle is damaged.
    Damage { file: PathBuf, at: u64 },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// RocksDB does not report all of these: where a header is zeros, it skips the rest of the block in silence. A log
    /// that another process writes has none, so this needs no lock.
    BeforeOtherWrites,
    /// Also an incomplete last write.
    All,
}

/// Looks for a torn write at the end of RocksDB's newest log in `folder`, and cuts it off.
pub fn cut(folder: &Path, faults: Faults) -> io::Result<Found> {
    let found = find(folder, faults)?;
    if let Found::Torn { file, at, .. } = &found {
        let opened = OpenOptions::new().write(true).open(file)?;
        opened.set_len(*at)?;
        opened.sync_all()?;
        File::open(folder)?.sync_all()?;
    }
    Ok(found)
}

/// Like [`cut`], but changes nothing.
pub fn find(folder: &Path, faults: Faults) -> io::Result<Found> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse::<u64>().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|extension| extension == "log")) {
            logs.push((number, path));
        }
    }
    logs.sort_unstable();

    let mut torn: Option<(PathBuf, Range<usize>)> = None;
    for (_, file) in logs {
        let log = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read?,
        };
        if log.is_empty() {
            continue;
        }

        // Only the newest log can be cut. RocksDB itself judges the incomplete end of an older one.
        if let Some((file, hole)) = torn.filter(|_| faults == Faults::BeforeOtherWrites) {
            return Ok(Found::Damage { file, at: hole.start as u64 });
        }
        torn = match first_fault(&log).filter(|fault| faults == Faults::All || !fault.is_last) {
            Some(Fault { at, is_torn: false, .. }) => return Ok(Found::Damage { file, at: at as u64 }),
            fault => fault.map(|fault| (file, fault.at..log.len())),
        };
    }
    let Some((file, tail)) = torn else { return Ok(Found::Nothing) };
    Ok(Found::Torn { file, at: tail.start as u64, bytes: tail.len() as u64 })
}

struct Fault {
    /// Where the first record begins that is not whole.
    at: usize,
    /// Whether no other record begins after it.
    is_last: bool,
    /// Whether a power failure explains it.
    is_torn: bool,
}

fn first_fault(log: &[u8]) -> Option<Fault> {
    let (mut at, mut record) = (0, None);
    let mut last_whole = None;
    while at < log.len() {
        if BLOCK - at % BLOCK < HEADER {
            at += BLOCK - at % BLOCK;
            continue;
        }
        let fits = |kind| (kind == WHOLE || kind == FIRST) == record.is_none();
        match piece(log, at) {
            Some((kind, end)) if fits(kind) => {
                if kind == WHOLE || kind == LAST {
                    last_whole = Some(record.unwrap_or(at));
                }
                record = (kind == FIRST || kind == MIDDLE).then(|| record.unwrap_or(at));
                at = end;
            }
            _ => {
                let later = records_after(log, at);
                let is_torn = is_unsynced_hole(log, at, last_whole, &later);
                return Some(Fault { at: record.unwrap_or(at), is_last: later.is_empty(), is_torn });
            }
        }
    }
    record.map(|at| Fault { at, is_last: true, is_torn: true })
}

/// The type of the piece at `at`, and where it ends. `None` if it is not whole.
fn piece(log: &[u8], at: usize) -> Option<(u8, usize)> {
    let header = log.get(at..at + HEADER)?;
    let stored = u32::from_le_bytes(header[..4].try_into().ok()?);
    let end = at + HEADER + usize::from(u16::from_le_bytes([header[4], header[5]]));
    if end > (at / BLOCK + 1) * BLOCK || !(WHOLE..=LAST).contains(&header[6]) {
        return None;
    }
    // The checksum is of the type and the data. RocksDB turns it and adds a number.
    let sum = crc32c(log.get(at + HEADER - 1..end)?);
    (stored == sum.rotate_right(15).wrapping_add(0xa282_ead8)).then_some((header[6], end))
}

/// The length of the faulty piece at `at` cannot be trusted, so every byte may be the beginning of a record.
fn records_after(log: &[u8], at: usize) -> Vec<usize> {
    let begins = |at: &usize| matches!(piece(log, *at), Some((WHOLE | FIRST, end)) if end > at + HEADER);
    (at + 1..log.len()).filter(begins).collect()
}

/// `last_whole` and `later` are the beginnings of the records around the faulty piece at `at`.
fn is_unsynced_hole(log: &[u8], at: usize, last_whole: Option<usize>, later: &[usize]) -> bool {
    let Some(&next) = later.first() else { return true };
    // No write has a lower number than 1.
    let faulty = last_whole.and_then(|at| next_sequence(log, at)).unwrap_or(1);

    let is_unwritten = |end: usize| log[(end - SECTOR).max(at)..end].iter().all(|byte| *byte == 0);
    let has_hole = ((at + 1).next_multiple_of(SECTOR)..=next).step_by(SECTOR).any(is_unwritten);
    has_hole && later.iter().all(|at| last_sync(log, *at).is_some_and(|synced| synced < faulty))
}

/// The sequence number of the write batch at `at`, the number of its changes, and the rest of its first piece.
fn batch(log: &[u8], at: usize) -> Option<(u64, u32, &[u8])> {
    let (_, end) = piece(log, at)?;
    let (sequence, rest) = log[at + HEADER..end].split_first_chunk()?;
    let (count, rest) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*sequence), u32::from_le_bytes(*count), rest))
}

fn next_sequence(log: &[u8], at: usize) -> Option<u64> {
    batch(log, at).and_then(|(sequence, count, _)| sequence.checked_add(count.into()))
}

/// `None` if an older version wrote it.
fn last_sync(log: &[u8], at: usize) -> Option<u64> {
    let (.., rest) = batch(log, at)?;
    Some(u64::from_le_bytes(*rest.strip_prefix(&SYNC_NOTE)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::super::{DiskQuorumStore, QuorumStorage, QuorumStoreError, QuorumWrite};
    use super::*;
    use crate::store::Durability;

    const PAGE: usize = 4096;

    /// It is not synced itself.
    fn lose_sync_mark(folder: &Path) {
        fs::remove_file(folder.join("SYNCED")).unwrap();
    }

    /// A folder whose log holds 20 short entries and then a long one, and where in the log the last one begins.
    fn written() -> (tempfile::TempDir, PathBuf, usize) {
        let folder = tempfile::tempdir().unwrap();
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        let write = |index: u64, bytes: usize| {
            let entry = (0..bytes).map(|byte| (byte % 251) as u8 + 1).collect();
            store.write(vec![QuorumWrite::Append { index, entry }], Durability::Synced).unwrap();
        };
        (0..20).for_each(|index| write(index, 1000));
        let logs = || fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let log = logs().filter(|path| path.extension().is_some_and(|kind| kind == "log")).max().unwrap();
        let begin = fs::read(&log).unwrap().len();
        write(20, 100_000);
        drop(store);
        lose_sync_mark(folder.path());
        (folder, log, begin)
    }

    #[test]
    fn a_write_that_the_power_failure_tore_is_cut_off() {
        let (folder, log, begin) = written();
        let whole = fs::read(&log).unwrap();
        assert!(first_fault(&whole).is_none());
        for hole in (begin / PAGE + 1..whole.len() / PAGE).step_by(3) {
            let mut torn = whole.clone();
            torn[hole * PAGE..(hole + 1) * PAGE].fill(0);
            fs::write(&log, &torn).unwrap();
            assert!(matches!(cut(folder.path(), Faults::All).unwrap(), Found::Torn { .. }), "page {hole}");
            assert_eq!(fs::read(&log).unwrap().len(), begin);
        }
        let mut torn = whole.clone();
        torn[(begin / PAGE + 2) * PAGE..][..PAGE].fill(0);
        fs::write(&log, &torn).unwrap();
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        assert_eq!(store.last_entry().unwrap().unwrap().0, 19);
    }

    #[test]
    fn a_hole_before_other_writes_is_cut_off_only_if_no_sync_has_covered_it() {
        use Durability::{Synced, Written};

        for (later, is_cut) in [
            ([Written, Written, Synced], true),
            ([Synced, Written, Written], false),
            ([Written, Synced, Written], false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let store = DiskQuorumStore::open(folder.path()).unwrap();
            for (index, durability) in (0..).zip([Synced].into_iter().chain(later)) {
                store.write(vec![QuorumWrite::Append { index, entry: vec![7; 3000] }], durability).unwrap();
            }
            drop(store);
            lose_sync_mark(folder.path());

            // The first page is still as the first write has left it.
            let files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
            let log = files.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max().unwrap();
            let mut bytes = fs::read(&log).unwrap();
            let (_, first_end) = piece(&bytes, 0).unwrap();
            bytes[first_end..PAGE].fill(0);
            fs::write(&log, &bytes).unwrap();

            let last = DiskQuorumStore::open(folder.path()).map(|store| store.last_entry().unwrap().unwrap().0);
            assert_eq!(last.ok(), is_cut.then_some(0), "{later:?}");
        }
    }

    #[test]
    fn damage_to_synced_entries_is_not_cut_off() {
        for at in [5_000, 15_000] {
            let (folder, log, _) = written();
            let mut damaged = fs::read(&log).unwrap();
            damaged[at] ^= 1;
            fs::write(&log, &damaged).unwrap();
            let refused = DiskQuorumStore::open(folder.path()).map(drop).unwrap_err();
            assert!(matches!(refused, QuorumStoreError::DamagedLog { .. }), "{refused}");
            assert_eq!(fs::read(&log).unwrap().len(), damaged.len());
        }
    }
}
