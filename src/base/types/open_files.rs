//! Shares the process's file descriptors out, so that clients cannot take those that the store needs.
//!
//! The system always gives the lowest free descriptor. So its number says how many are open at least, and nothing has
//! to be counted. A connection with a high number is closed, and the highest numbers stay free for files.
//!
//! ```text
//! 0                                                   the reserve: a quarter of the limit           limit
//! | clients, and everything else                      | brokers | controllers | files, HTTP, outgoing |
//! ```

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use super::log_limit::LogLimit;

/// Linux allows no more by default (`fs.nr_open`), whatever the hard limit says.
const HIGHEST_LIMIT: u64 = 1024 * 1024;
const LARGEST_RESERVE: u64 = 4096;
/// A cache of open files has at most this part of the limit.
const CACHE_PART: u64 = 32;
/// And only so many files while the reserve is in use.
const SMALLEST_CACHE_FILES: usize = 4;
/// RocksDB opens at most so many files for a flush or a compaction.
const FLUSH_FILES: usize = 8;
const SHORTAGE_WAIT: Duration = Duration::from_millis(100);

static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

/// Who may keep a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenTo {
    Clients,
    /// Other nodes, on any listener.
    Nodes,
    /// Other nodes, on a listener for controllers.
    Controllers,
    Nobody,
}

impl OpenTo {
    pub fn of(descriptor: &impl AsRawFd) -> Self {
        Self::of_number(u64::try_from(descriptor.as_raw_fd()).unwrap_or(0), limit())
    }

    fn of_number(number: u64, limit: u64) -> Self {
        let reserve = (limit / 4).min(LARGEST_RESERVE);
        match number.checked_sub(limit - reserve) {
            None => Self::Clients,
            Some(used) if used < reserve / 4 => Self::Nodes,
            Some(used) if used < reserve / 4 + reserve / 8 => Self::Controllers,
            Some(_) => Self::Nobody,
        }
    }
}

/// How many files the process may have open. Others can change that while it runs.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit to the hard one, as Java does.
pub fn raise_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let wanted = maximum.unwrap_or(u64::MAX).min(HIGHEST_LIMIT);
    if limit() < wanted
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        tracing::warn!(%error, limit = limit(), wanted, "cannot raise the limit of open files; raise it with ulimit -n");
    }
}

/// How many files a cache may keep open now, if it would like to keep `wanted`.
pub fn cache_files(wanted: usize) -> usize {
    match any_descriptor().map(|next| OpenTo::of(&next)) {
        Ok(OpenTo::Clients) => {
            usize::try_from(limit() / CACHE_PART).unwrap_or(wanted).max(SMALLEST_CACHE_FILES).min(wanted)
        }
        _ => SMALLEST_CACHE_FILES.min(wanted),
    }
}

fn any_descriptor() -> io::Result<OwnedFd> {
    Ok(rustix::fs::open("/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

/// Whether the process or the machine lacks descriptors or memory. That passes, and says nothing about a disk.
pub fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

/// Repeats `call` while it fails because of a shortage. Blocks.
pub fn patiently<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if is_shortage(&error) => {
                if let Some(suppressed) = LOG_LIMIT.pass(&error.raw_os_error()) {
                    tracing::warn!(%error, limit = limit(), suppressed, "the store waits until there are file descriptors and memory again; check the limit of open files (ulimit -n) and the machine's fs.file-max");
                }
                std::thread::sleep(SHORTAGE_WAIT);
            }
            result => return result,
        }
    }
}

/// Fails if RocksDB could not open files in this folder now. It would not try again, so ask before it has to.
pub fn check_descriptors(folder: &Path) -> io::Result<()> {
    let opened: io::Result<Vec<File>> = (0..FLUSH_FILES).map(|_| File::open(folder)).collect();
    opened.err().filter(is_shortage).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_descriptors_are_kept_back() {
        use OpenTo::*;
        let numbers = [767, 768, 831, 832, 863, 864];
        assert_eq!(
            numbers.map(|number| OpenTo::of_number(number, 1024)),
            [Clients, Nodes, Nodes, Controllers, Controllers, Nobody]
        );
        assert_eq!([95_903, 95_904].map(|number| OpenTo::of_number(number, 100_000)), [Clients, Nodes]);
        assert_eq!(OpenTo::of_number(1 << 30, u64::MAX), Clients);
    }

    #[test]
    fn a_shortage_is_waited_out_and_an_error_of_the_disk_is_not() {
        let mut errors = [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::IO, Errno::MFILE].into_iter();
        let error = patiently(|| errors.next().map_or(Ok(()), |errno| Err(errno.into()))).unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO));
    }
}
