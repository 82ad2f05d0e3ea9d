//! Cuts off the write during which the power failed.
//!
//! The disk may have kept some pages of that write, and not others. RocksDB opens a log whose last record is too short, but refuses one whose last record has a hole:
//! the hole could also be damage to older records, which were synced. Here is the difference: after the write that was on its way, no other one begins.

use crate::types::crc::crc32c;
use std::fs::{self, File, OpenOptions};
use std::io;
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

/// What was found in the newest log.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing wrong.
    Nothing,
    /// The last write was incomplete. It has been cut off.
    Torn { file: PathBuf, bytes: u64 },
    /// A record in the middle is damaged.
    Damage { file: PathBuf, at: u64 },
}

/// Looks for a torn write at the end of RocksDB's newest log in `folder`, and cuts it off.
pub fn cut(folder: &Path) -> io::Result<Found> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()).and_then(|stem| stem.parse::<u64>().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|extension| extension == "log")) {
            logs.push((number, path));
        }
    }
    logs.sort_unstable();
    while let Some((_, file)) = logs.pop() {
        let log = fs::read(&file)?;
        if log.is_empty() {
            continue;
        }
        return match first_fault(&log) {
            None => Ok(Found::Nothing),
            Some(Fault { at, is_last: false }) => Ok(Found::Damage { file, at: at as u64 }),
            Some(Fault { at, is_last: true }) => {
                let opened = OpenOptions::new().write(true).open(&file)?;
                opened.set_len(at as u64)?;
                opened.sync_all()?;
                File::open(folder)?.sync_all()?;
                Ok(Found::Torn { file, bytes: (log.len() - at) as u64 })
            }
        };
    }
    Ok(Found::Nothing)
}

struct Fault {
    /// Where the first record begins that is not whole.
    at: usize,
    /// Whether no other record begins after it.
    is_last: bool,
}

fn first_fault(log: &[u8]) -> Option<Fault> {
    let (mut at, mut record) = (0, None);
    while at < log.len() {
        if BLOCK - at % BLOCK < HEADER {
            at += BLOCK - at % BLOCK;
            continue;
        }
        let fits = |kind| (kind == WHOLE || kind == FIRST) == record.is_none();
        match piece(log, at) {
            Some((kind, end)) if fits(kind) => {
                record = (kind == FIRST || kind == MIDDLE).then(|| record.unwrap_or(at));
                at = end;
            }
            _ => return Some(Fault { at: record.unwrap_or(at), is_last: !another_begins(log, at) }),
        }
    }
    record.map(|at| Fault { at, is_last: true })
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

/// Whether a record begins after the faulty piece at `at`. The length of that piece cannot be trusted, so every byte of its block may be the beginning.
fn another_begins(log: &[u8], at: usize) -> bool {
    let next_block = (at / BLOCK + 1) * BLOCK;
    let begins = |at| matches!(piece(log, at), Some((WHOLE | FIRST, end)) if end > at + HEADER);
    if (at + 1..next_block.min(log.len())).any(begins) {
        return true;
    }
    let mut at = next_block;
    while at < log.len() {
        match piece(log, at) {
            Some((WHOLE | FIRST, _)) => return true,
            Some((_, end)) if BLOCK - end % BLOCK >= HEADER && end % BLOCK != 0 => at = end,
            _ => at = (at / BLOCK + 1) * BLOCK,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::super::{DiskQuorumStore, QuorumStorage, QuorumStoreError, QuorumWrite};
    use super::*;
    use crate::store::Durability;

    const PAGE: usize = 4096;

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
            assert!(matches!(cut(folder.path()).unwrap(), Found::Torn { .. }), "page {hole}");
            assert_eq!(fs::read(&log).unwrap().len(), begin);
        }
        let mut torn = whole.clone();
        torn[(begin / PAGE + 2) * PAGE..][..PAGE].fill(0);
        fs::write(&log, &torn).unwrap();
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        assert_eq!(store.last_entry().unwrap().unwrap().0, 19);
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
