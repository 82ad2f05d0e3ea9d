//! Files that tell the next start a number of bytes. Without them, it would delete records that this process has spared.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::store::spare;
use crate::types::hard_links;
use crate::types::task::spawn_blocking;

// With the dot, no version takes these for somebody else's files.
/// What records had before other programs took some. Otherwise each start would give those another quarter.
pub const TAKEN: &str = ".space-taken";
/// `ottla.disk.budget.bytes`. A start deletes records only as far as somebody has lowered it.
pub const BUDGET: &str = ".disk-budget";
/// A person has moved a replica away from this log directory. Its number has no meaning.
pub const VACATED: &str = ".vacated";

/// What the spare space lends for one on a full disk.
const ROOM_BYTES: u64 = 64 * 1024;
/// A stalled disk must not stop the checks of the others.
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Stands for a number that cannot be read. It must spare the most records.
pub const UNREADABLE: u64 = u64::MAX;

/// Blocks.
pub fn read(log_dir: &Path, file: &str) -> Option<u64> {
    match fs::read_to_string(log_dir.join(file)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| text.parse().ok()).unwrap_or(UNREADABLE)),
    }
}

/// `None` removes the file. Blocks.
fn write(log_dir: &Path, file: &str, bytes: Option<u64>) -> io::Result<()> {
    let path = log_dir.join(file);
    let put = |bytes: u64| {
        hard_links::overwrite(&path, &bytes.to_string())?;
        // The records that it spares outlast a power failure too.
        [&*path, log_dir].into_iter().try_for_each(|changed| File::open(changed)?.sync_all())
    };
    let changed = match bytes {
        Some(bytes) => put(bytes).or_else(|_| spare::lend(log_dir, ROOM_BYTES, || put(bytes))),
        None => fs::remove_file(&path),
    };

    match changed {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

/// One file in several log directories. It makes one change at a time, so that an old one never lands last.
#[derive(Default)]
pub struct SpaceNote {
    noted_bytes: Option<u64>,
    running: Option<JoinHandle<io::Result<()>>>,
    failed_at: Option<Instant>,
}

impl SpaceNote {
    /// Takes what [`read`] has found in one more log directory. Returns the highest number so far.
    pub fn resume(&mut self, found_bytes: Option<u64>) -> u64 {
        self.noted_bytes = self.noted_bytes.max(found_bytes);
        self.noted_bytes.unwrap_or(0)
    }

    /// Writes the number if it differs by more than 1 %, or if the last write has failed.
    pub async fn update(&mut self, log_dirs: impl Iterator<Item = &Path>, file: &'static str, bytes: Option<u64>) {
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            return;
        }
        self.wait().await;

        let is_noted = match (self.noted_bytes, bytes) {
            (Some(noted), Some(now)) => noted.abs_diff(now) <= now / 100,
            (noted, now) => noted == now,
        };
        if is_noted && self.failed_at.is_none_or(|at| at.elapsed() < RETRY_PAUSE) {
            return;
        }

        self.noted_bytes = bytes;
        let log_dirs: Vec<PathBuf> = log_dirs.map(Path::to_owned).collect();
        self.running = Some(spawn_blocking(move || {
            // One that fails must not keep the others from their note.
            let results: Vec<_> = log_dirs.iter().map(|log_dir| write(log_dir, file, bytes)).collect();
            results.into_iter().collect()
        }));
        self.wait().await;
    }

    async fn wait(&mut self) {
        let Some(running) = &mut self.running else { return };
        let Ok(ended) = timeout(TIMEOUT, running).await else { return };
        let result = ended.map_err(io::Error::other).flatten();
        if let (Err(error), None) = (&result, self.failed_at) {
            warn!(%error, "cannot note for the next start what has filled the disk; trying again");
        }
        self.running = None;
        self.failed_at = result.is_err().then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn update(note: &mut SpaceNote, log_dir: &Path) {
        note.update([log_dir].into_iter(), TAKEN, Some(7)).await;
        while note.running.is_some() {
            note.wait().await;
        }
    }

    #[tokio::test]
    async fn a_failed_write_is_repeated() {
        let log_dir = tempfile::tempdir().unwrap();
        let mut note = SpaceNote::default();
        fs::create_dir(log_dir.path().join(TAKEN)).unwrap();
        update(&mut note, log_dir.path()).await;

        fs::remove_dir(log_dir.path().join(TAKEN)).unwrap();
        tokio::time::pause();
        tokio::time::advance(RETRY_PAUSE).await;
        update(&mut note, log_dir.path()).await;
        assert_eq!(read(log_dir.path(), TAKEN), Some(7));
    }
}
