//! Keeps other users of the machine out of a folder with secrets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const GROUP: u32 = 0o070;
const GROUP_WRITES: u32 = 0o020;
const OTHERS: u32 = 0o007;

/// Takes the rights of other users from a folder and its files. The folder also protects the files that come later.
///
/// The group keeps its rights if somebody has chosen them: others have none, or the group may write. Containers whose
/// user changes at each start need that.
///
/// # Errors
/// This user does not own the folder, or its file system has no rights.
pub fn keep_private(folder: &Path) -> io::Result<()> {
    let mode = fs::metadata(folder)?.permissions().mode();
    let is_shared = mode & GROUP != 0 && (mode & OTHERS == 0 || mode & GROUP_WRITES != 0);
    let unwanted = if is_shared { OTHERS } else { GROUP | OTHERS };
    remove_rights(folder, unwanted)?;
    for entry in fs::read_dir(folder)?.flatten() {
        // A file may be gone by now, or belong to another user of the group.
        let _ = remove_rights(&entry.path(), unwanted);
    }
    Ok(())
}

fn remove_rights(path: &Path, unwanted: u32) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & unwanted == 0 { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(mode & !unwanted)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::quorum::storage::DiskQuorumStore;

    #[test]
    fn the_metadata_is_closed_to_other_users_also_in_an_old_folder() {
        let folder = tempfile::tempdir().unwrap();
        let quorum = folder.path().join("quorum");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let files = || fs::read_dir(&quorum).unwrap().map(|entry| entry.unwrap().path());
        drop(DiskQuorumStore::open(&quorum).unwrap());
        assert_eq!(mode(&quorum) & OTHERS, 0);
        for (before, after) in [(0o755, 0o700), (0o700, 0o700), (0o750, 0o750), (0o775, 0o770)] {
            fs::set_permissions(&quorum, Permissions::from_mode(before)).unwrap();
            files().for_each(|file| fs::set_permissions(file, Permissions::from_mode(0o644)).unwrap());
            drop(DiskQuorumStore::open(&quorum).unwrap());
            assert_eq!(mode(&quorum), after);
            files().for_each(|file| assert_eq!(mode(&file) & !after, 0, "{}", file.display()));
        }
    }
}
