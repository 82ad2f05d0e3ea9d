//! Proof that a directory has not gone back in time since this node last used it.
//!
//! Nothing in a snapshot shows that it is one. But the kernel knows what a restore needs: a block device goes back only
//! while it is not mounted, and a file that is put back gets a new ctime. So a note names the boot, the mount, and the
//! ctime of a second file. Whatever cannot be read or written leaves no proof.

use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use uuid::Uuid;

use crate::config::directory_history::FOLDER;
use crate::config::meta_properties::{LAST_REGISTRATION, LAST_RUN, boot_id};
use crate::types::hard_links::open_in_place;

const NOTE: &str = "continuity";
/// A file cannot contain its own ctime.
const ANCHOR: &str = "continuity.anchor";

/// Each mount of these makes a new folder in `/sys/fs`, which containers see too. ZFS, btrfs, NFS and FUSE can go back
/// while they are mounted, and an overlay may lie on one of them.
const BLOCK_FILE_SYSTEMS: [&str; 2] = ["ext4", "xfs"];
const TMPFS_MAGIC: i128 = 0x0102_1994;

/// A number that stays the same only while the file system cannot have gone back.
fn mount_id(path: &Path) -> Option<u64> {
    if i128::from(rustix::fs::statfs(path).ok()?.f_type) == TMPFS_MAGIC {
        // It has no snapshots.
        return Some(0);
    }

    let device = rustix::fs::stat(path).ok()?.st_dev;
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    // Not by `/sys/dev/block`, which some container engines leave empty.
    let is_of_device = |mount: &fs::DirEntry| {
        let file = Path::new("/sys/class/block").join(mount.file_name()).join("dev");
        fs::read_to_string(file).is_ok_and(|text| text.trim() == number)
    };

    let kinds = BLOCK_FILE_SYSTEMS.into_iter().filter_map(|kind| fs::read_dir(Path::new("/sys/fs").join(kind)).ok());
    let mount = kinds.flatten().flatten().find(is_of_device)?;
    Some(mount.metadata().ok()?.ino())
}

fn fingerprint(folder: &Path) -> Option<String> {
    let anchor = fs::metadata(folder.join(ANCHOR)).ok()?;
    Some(format!("{} {} {} {}.{}", boot_id()?, mount_id(folder)?, anchor.ino(), anchor.ctime(), anchor.ctime_nsec()))
}

/// Whether the directory has the same files as at the last [`renew`], and has stayed mounted since.
pub fn is_proven(directory: &Path) -> bool {
    let folder = directory.join(FOLDER);
    let noted = fs::read_to_string(folder.join(NOTE)).unwrap_or_default();
    fingerprint(&folder).is_some_and(|now| noted.lines().next() == Some(now.as_str()))
}

/// Whether only the last process has died, so that the directory has all that it wrote.
pub fn is_kill_proven(directory: &Path) -> bool {
    let read = |name| fs::read_to_string(directory.join(name)).unwrap_or_default();
    let was_killed = boot_id().is_some_and(|now| read(LAST_RUN).trim() == now);
    // After a disk error, no registration follows the first line.
    was_killed && read(LAST_REGISTRATION).lines().count() > 1 && is_proven(directory)
}

/// Call this only when a missing proof has had its effect. It needs no fsync, because no proof outlives a boot.
pub fn renew(directory: &Path) {
    if let Err(error) = write(&directory.join(FOLDER)) {
        tracing::warn!(%error, directory = %directory.display(), "cannot note the mount of this directory; a crash will count as a power failure");
    }
}

fn write(folder: &Path) -> io::Result<()> {
    if !folder.try_exists()? {
        fs::create_dir(folder)?;
    }

    // In place, so that it works on a full disk.
    let put =
        |name: &str, line: String| open_in_place(&folder.join(name))?.write_all_at(format!("{line}\n").as_bytes(), 0);
    // New content, because tools like rsync skip files that are equal.
    put(ANCHOR, Uuid::new_v4().to_string())?;
    put(NOTE, fingerprint(folder).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_put_back_in_place_prove_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        assert!(!is_proven(directory));

        renew(directory);
        assert_eq!(is_proven(directory), mount_id(directory).is_some());

        // Longer than a tick of the kernel's clock.
        std::thread::sleep(std::time::Duration::from_millis(50));
        let anchor = directory.join(FOLDER).join(ANCHOR);
        fs::write(&anchor, fs::read(&anchor).unwrap()).unwrap();
        assert!(!is_proven(directory));
    }

    #[test]
    fn an_unknown_file_system_proves_nothing() {
        assert_eq!(mount_id(Path::new("/proc")), None);
    }
}
