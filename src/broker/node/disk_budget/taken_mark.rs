//! A file that tells the next start how many bytes records had before other programs took some. Without it, each start
//! would delete another quarter of the records for them.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

use crate::store::spare;
use crate::types::task::spawn_blocking;

/// With the dot, no version takes it for somebody else's file.
const FILE: &str = ".space-taken";
/// What the spare space lends for it on a full disk.
const ROOM_BYTES: u64 = 64 * 1024;
/// A stalled disk must not stop the checks of the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Blocks. If the number is unreadable, other programs count as having got their whole quarter.
pub fn read(log_dir: &Path) -> Option<u64> {
    match fs::read_to_string(log_dir.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| text.parse().ok()).unwrap_or(u64::MAX)),
    }
}

pub async fn set(log_dir: PathBuf, claim_bytes: Option<u64>) {
    let change = move || {
        let path = log_dir.join(FILE);
        let write = |bytes: u64| fs::write(&path, bytes.to_string());
        let changed = match claim_bytes {
            Some(bytes) => write(bytes).or_else(|_| spare::lend(&log_dir, ROOM_BYTES, || write(bytes))),
            None => fs::remove_file(&path),
        };

        if let Err(error) = changed
            && error.kind() != ErrorKind::NotFound
        {
            warn!(path = %path.display(), %error, "cannot note for the next start whether other programs have filled the disk");
        }
    };
    let _ = timeout(TIMEOUT, spawn_blocking(change)).await;
}
