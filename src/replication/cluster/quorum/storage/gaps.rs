//! Shows that writes are missing before the newest ones.
//!
//! RocksDB has two logs until it has flushed the older one, and a full disk makes that last. It opens without complaint
//! if the older log is short or missing, and its sequence number is then that of the newer one. So each write deletes
//! the key of the write before it, and puts its own. Where writes are missing, a second key is left.

use rocksdb::{DB, Direction, ErrorKind, IteratorMode, WriteBatch};
use std::path::Path;
use std::{fs, io};

use super::sync_mark;

const WRITE: u8 = b'w';

fn key(sequence: u64) -> [u8; 9] {
    let mut key = [WRITE; 9];
    key[1..].copy_from_slice(&sequence.to_be_bytes());
    key
}

/// The sequence numbers of the writes that have no successor, in order. Older versions leave none.
pub fn ends(db: &DB) -> Result<Vec<u64>, rocksdb::Error> {
    let mut ends = Vec::new();
    for row in db.iterator(IteratorMode::From(&key(0), Direction::Forward)) {
        let (key, _) = row?;
        let sequence = key.strip_prefix(&[WRITE]).and_then(|bytes| bytes.try_into().ok());
        ends.extend(sequence.map(u64::from_be_bytes));
    }
    Ok(ends)
}

/// Makes this batch the successor of the store's last write.
pub fn link(batch: &mut WriteBatch, db: &DB) {
    let last = db.latest_sequence_number();
    batch.delete(key(last));
    batch.put(key(last + batch.len() as u64 + 1), []);
}

/// Leaves only the key of the last write. It must be in a table, or it would be lost together with the first log.
pub fn begin(db: &DB) -> Result<(), rocksdb::Error> {
    let ends = ends(db)?;
    if ends == [db.latest_sequence_number()] {
        return Ok(());
    }

    let mut batch = WriteBatch::default();
    ends.into_iter().for_each(|sequence| batch.delete(key(sequence)));
    link(&mut batch, db);
    db.write(batch)?;
    db.flush()
}

/// Renames the logs that follow a gap, so that the store opens as it was before it. Raft cannot use a log with a hole.
pub fn set_later_logs_aside(folder: &Path) -> io::Result<()> {
    let has_gap = || match sync_mark::recoverable(folder) {
        Err(error) if error.kind() == ErrorKind::IOError => Err(io::Error::other(error)),
        found => Ok(found.is_ok_and(|found| found.gap_after.is_some())),
    };
    let aside = |log: &Path| log.with_extension("after-gap");
    if !has_gap()? {
        return Ok(());
    }

    let mut renamed = Vec::new();
    let mut gap_stays = Ok(true);
    for log in sync_mark::logs(folder)?.into_iter().rev() {
        if let Err(error) = fs::rename(&log, aside(&log)) {
            gap_stays = Err(error);
            break;
        }
        gap_stays = has_gap();
        if let Ok(false) = gap_stays {
            tracing::warn!(file = %log.display(), "writes before this log of the quorum are missing, so it is set aside");
            return fs::File::open(folder)?.sync_all();
        }
        renamed.push(log);
        if gap_stays.is_err() {
            break;
        }
    }

    // Without an error, an older version has gone on with the gap, so it is in the tables.
    renamed.iter().rev().try_for_each(|log| fs::rename(aside(log), log))?;
    fs::File::open(folder)?.sync_all()?;
    gap_stays.map(drop)
}

#[cfg(test)]
mod tests {
    use super::super::{DiskQuorumStore, QuorumStorage, QuorumStoreError, QuorumWrite, entry_key, options};
    use super::*;
    use crate::store::Durability::{self, Synced, Written};
    use std::path::PathBuf;

    /// Entry 0 is synced. Entry 1 ends the older log, and entry 2 is in the newer one. Also returns where entry 1 begins.
    fn two_logs(later: Durability) -> (tempfile::TempDir, PathBuf, u64) {
        let folder = tempfile::tempdir().unwrap();
        let store = DiskQuorumStore::open(folder.path()).unwrap();
        let older = sync_mark::logs(folder.path()).unwrap().pop().unwrap();
        let ends = [(0, Synced), (1, later), (2, later)].map(|(index, durability)| {
            store.write(vec![QuorumWrite::Append { index, entry: vec![7; 1000] }], durability).unwrap();
            fs::metadata(&older).unwrap().len()
        });
        drop(store);

        let bytes = fs::read(&older).unwrap();
        let (first, second) = bytes.split_at(ends[1] as usize);
        fs::write(&older, first).unwrap();
        fs::write(folder.path().join("000100.log"), second).unwrap();
        (folder, older, ends[0])
    }

    fn entries(folder: &Path) -> Result<Vec<u64>, QuorumStoreError> {
        let entries = DiskQuorumStore::open(folder)?.entries(0, 9, usize::MAX)?;
        Ok(entries.into_iter().map(|(index, _)| index).collect())
    }

    fn shorten(log: &Path, bytes: u64) {
        fs::File::options().write(true).open(log).unwrap().set_len(bytes).unwrap();
    }

    #[test]
    fn a_short_or_missing_older_log_is_refused_until_it_is_put_back() {
        let (folder, older, second_at) = two_logs(Synced);
        let whole = fs::read(&older).unwrap();

        shorten(&older, second_at);
        assert!(matches!(entries(folder.path()), Err(QuorumStoreError::LostWrites { .. })));
        fs::remove_file(&older).unwrap();
        assert!(matches!(entries(folder.path()), Err(QuorumStoreError::LostWrites { .. })));

        fs::write(&older, whole).unwrap();
        assert_eq!(entries(folder.path()), Ok(vec![0, 1, 2]));
    }

    #[test]
    fn an_accepted_loss_leaves_no_hole() {
        let (folder, older, second_at) = two_logs(Synced);
        shorten(&older, second_at);
        fs::rename(folder.path().join("SYNCED"), folder.path().join(sync_mark::ACCEPTED)).unwrap();

        assert_eq!([entries(folder.path()), entries(folder.path())], [Ok(vec![0]), Ok(vec![0])]);
    }

    #[test]
    fn a_power_failure_may_take_unsynced_writes_from_the_older_log() {
        let (folder, older, second_at) = two_logs(Written);
        shorten(&older, second_at);

        assert_eq!(entries(folder.path()), Ok(vec![0]));
    }

    #[test]
    fn a_gap_with_which_an_older_version_has_gone_on_costs_no_later_write() {
        let (folder, older, second_at) = two_logs(Written);
        shorten(&older, second_at);
        DB::open(&options(), folder.path()).unwrap().put(entry_key(3), [7]).unwrap();

        assert_eq!(entries(folder.path()), Ok(vec![0, 2, 3]));
    }

    #[test]
    fn the_writes_of_an_older_version_are_no_gap() {
        let (folder, ..) = two_logs(Synced);
        for index in [3, 4] {
            DB::open(&options(), folder.path()).unwrap().put(entry_key(index), [7]).unwrap();
            DiskQuorumStore::open(folder.path()).unwrap().mark_restored().unwrap();
        }

        assert_eq!(entries(folder.path()), Ok(vec![0, 1, 2, 3, 4]));
    }
}
