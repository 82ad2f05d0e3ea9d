//! The folder in which a backup grows until it is whole. Two backups to one target must not share it.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::{Place, make_folder_like, parent, remove_folder};

/// Makes the place's unfinished folder, and removes one that an interrupted backup has left. The file is its lock.
pub(super) fn claim(place: &Place) -> io::Result<File> {
    let path = place.unfinished();
    fs::create_dir_all(parent(&place.to))?;

    match lock(&path) {
        Ok(_leftover) => remove_folder(&path)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    make_folder_like(&place.from, &path)?;
    lock(&path)
}

fn lock(path: &Path) -> io::Result<File> {
    let folder = File::open(path)?;
    // A file system that cannot lock folders still needs its backups.
    let is_locked = matches!(folder.try_lock(), Err(TryLockError::WouldBlock));
    let was_replaced = folder.metadata()?.ino() != fs::metadata(path)?.ino();
    if is_locked || was_replaced {
        return Err(io::Error::other("another backup is writing to that place; name a new folder"));
    }
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_that_no_backup_uses_is_taken_over() {
        let root = tempfile::tempdir().unwrap();
        let place = Place { from: root.path().to_owned(), to: root.path().join("monday"), has_kept_writes: true };
        let first = claim(&place).unwrap();
        let copied = place.unfinished().join("records");
        fs::create_dir(&copied).unwrap();

        assert!(claim(&place).unwrap_err().to_string().contains("another backup"));
        assert!(copied.exists());

        first.unlock().unwrap();
        claim(&place).unwrap();
        assert!(!copied.exists());
    }
}
