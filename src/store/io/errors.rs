//! Tells from an error of the disk whether the bytes are lost, or whether it passes.

use rustix::io::Errno;
use std::io;

/// What devices and file systems say of bad sectors and wrong checksums.
const LOSSES: [Errno; 4] = [Errno::IO, Errno::BADMSG, Errno::NODATA, Errno::ILSEQ];
/// What XFS and ext4 say of their own damaged structures (`EUCLEAN`).
const DAMAGED_FILE_SYSTEM: i32 = 117;
const SHORTAGES: [Errno; 6] = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::NOBUFS, Errno::AGAIN, Errno::INTR];

/// Whether the bytes are gone for good.
pub(crate) fn is_loss(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error() == Some(DAMAGED_FILE_SYSTEM)
        || Errno::from_io_error(error).is_some_and(|errno| LOSSES.contains(&errno))
}

/// As [`is_loss`] for a file that exists. An error of RocksDB has only the system's words.
pub fn tells_of_loss(error: &str) -> bool {
    let mut codes = LOSSES.iter().map(|errno| errno.raw_os_error()).chain([DAMAGED_FILE_SYSTEM]);
    codes.any(|code| {
        let text = io::Error::from_raw_os_error(code).to_string();
        text.split_once(" (os error").is_some_and(|(words, _)| error.contains(words))
    })
}

/// A quota counts as a full disk. ZFS and NFS limit volumes in that way.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the error says nothing about the file, and passes by itself.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::OutOfMemory
        || Errno::from_io_error(error).is_some_and(|errno| SHORTAGES.contains(&errno))
}
