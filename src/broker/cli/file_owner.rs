//! Makes sure that the files of `ottla store` and `ottla adopt` belong to the broker's user, also under `sudo`.
//!
//! Root changes only the owner of its new files, and keeps its rights: the way to a container's volume, or the place of
//! a backup, is often closed to the broker's user. A `chown` at the end would not happen after Ctrl-C.

use rustix::fs::Mode;
use rustix::process::{getegid, geteuid, umask};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::config::meta_properties;

const SECBIT_NO_SETUID_FIXUP: libc::c_ulong = 1 << 2;

const SET_GROUP_ID: u32 = 0o2000;
const GROUP_WRITES: u32 = 0o020;
const OTHERS_WRITE: u32 = 0o002;
const ALL_READ: u32 = 0o444;
const GROUP_AND_OTHERS: u32 = 0o077;

/// From now on, this thread and those that it starts create files that the broker of these log directories can use.
///
/// # Errors
/// Why that is impossible, and what to do.
pub(super) fn follow(directories: &[PathBuf]) -> Result<(), String> {
    let found: Vec<_> = directories.iter().filter_map(|path| Some((path, file_of_broker(path)?))).collect();
    let own_user = geteuid().as_raw();
    let Some((path, file)) = found.iter().find(|(_, file)| file.uid() != own_user) else { return Ok(()) };

    let owner = file.uid();
    if let Some((other, _)) = found.iter().find(|(_, file)| file.uid() != owner) {
        return Err(format!(
            "{} and {} belong to different users: run this command for each folder alone",
            path.display(),
            other.display()
        ));
    }

    // A broker that runs as root can use everybody's files.
    let is_usable = owner == 0 || create_files_as(owner, file.gid()) || is_shared(path, file);
    if !is_usable {
        return Err(format!(
            "{} belongs to user {owner}, who could not use the files that this command makes there: run it as that user, for example with `sudo -u '#{owner}'`",
            path.display()
        ));
    }

    // Whoever may read the broker's files may also enter its folders.
    let allowed = file.mode() | ((file.mode() & ALL_READ) >> 2);
    umask(Mode::from_raw_mode(!allowed & GROUP_AND_OTHERS));
    Ok(())
}

/// The directory itself tells less: a volume often belongs to root. Root may also have formatted it.
fn file_of_broker(directory: &Path) -> Option<Metadata> {
    let names = [meta_properties::OWN, "records", "quorum/CURRENT"];
    names.iter().find_map(|name| fs::metadata(directory.join(name)).ok())
}

/// Whether several users write there, as in containers whose user changes at each start.
fn is_shared(directory: &Path, file: &Metadata) -> bool {
    let passes_group_on = fs::metadata(directory).is_ok_and(|folder| folder.mode() & SET_GROUP_ID != 0);
    let has_same_group = passes_group_on || getegid().as_raw() == file.gid();
    file.mode() & OTHERS_WRITE != 0 || (has_same_group && file.mode() & GROUP_WRITES != 0)
}

/// Returns whether this process may do that.
#[allow(unsafe_code, reason = "there are no safe calls for it")]
fn create_files_as(user: u32, group: u32) -> bool {
    let unused: libc::c_ulong = 0;
    // SAFETY: all arguments are numbers, and the calls use no memory of this process.
    let in_force = unsafe {
        // If a container forbids this, the command goes on with the owner's rights.
        libc::prctl(libc::PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, unused, unused, unused);
        libc::setfsgid(group);
        libc::setfsuid(user);
        // It reports no error, only the value from before the call.
        libc::setfsuid(user)
    };
    in_force.cast_unsigned() == user
}
