//! Reads a whole quorum store that no node uses, for `ottla store check`. It changes no file.

use rocksdb::IteratorMode;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;

use super::torn::{self, Faults, Found};
use super::{QuorumStoreError, sync_mark};

/// Compares all that is in `folder` with its checksums, and with the last sync.
///
/// # Errors
/// When a start would refuse the store or fail to read a part of it, or when a node uses it.
pub fn check(folder: &Path) -> Result<(), QuorumStoreError> {
    let unreadable = |what: String| QuorumStoreError::Read { path: folder.to_owned(), what };
    let _lock = lock(folder)?;

    let synced = sync_mark::read(folder).map_err(|error| unreadable(format!("SYNCED: {error}")))?;
    let found = sync_mark::recoverable(folder).map_err(|error| unreadable(error.into_string()))?;
    if Some(found.gap_after.unwrap_or(found.last)) < synced {
        return Err(QuorumStoreError::LostWrites { path: folder.to_owned() });
    }
    if let Found::Damage { file, at } =
        torn::find(folder, Faults::BeforeOtherWrites).map_err(|error| unreadable(error.to_string()))?
    {
        return Err(QuorumStoreError::DamagedLog { path: folder.to_owned(), file, at });
    }

    read_rows(folder).map_err(|error| unreadable(error.into_string()))
}

/// Keeps a node from opening the store. The files of a running one change, which would look like damage.
fn lock(folder: &Path) -> Result<Option<File>, QuorumStoreError> {
    // A copy may lack this file, and then nobody has opened it.
    let Ok(file) = File::open(folder.join("LOCK")) else { return Ok(None) };
    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::AGAIN | Errno::ACCESS) => {
            Err(QuorumStoreError::Open { path: folder.to_owned(), what: "a running node uses it".to_owned() })
        }
        _ => Ok(Some(file)),
    }
}

fn read_rows(folder: &Path) -> Result<(), rocksdb::Error> {
    let db = sync_mark::open_read_only(folder)?;
    db.iterator(IteratorMode::Start).try_for_each(|row| row.map(drop))
}
