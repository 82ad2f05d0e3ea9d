//! An empty file that tells the next start that other programs have got their share of the disk. Without it, each start
//! would delete another quarter of the records for them.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;
use tracing::warn;

use crate::store::spare;
use crate::types::task::spawn_blocking;

/// With the dot, no version takes it for somebody else's file.
const FILE: &str = ".space-taken";
/// Some file systems need space even for an empty file.
const ROOM_BYTES: u64 = 64 * 1024;
/// A stalled disk must not stop the checks of the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Blocks.
pub fn exists(log_dir: &Path) -> bool {
    log_dir.join(FILE).exists()
}

pub async fn set(log_dir: PathBuf, is_taken: bool) {
    let change = move || {
        let path = log_dir.join(FILE);
        let create = || File::create(&path).map(drop);
        let changed = match is_taken {
            true => create().or_else(|_| spare::lend(&log_dir, ROOM_BYTES, create)),
            false => fs::remove_file(&path),
        };

        if let Err(error) = changed
            && error.kind() != ErrorKind::NotFound
        {
            warn!(path = %path.display(), %error, "cannot note for the next start whether other programs have filled the disk");
        }
    };
    let _ = timeout(TIMEOUT, spawn_blocking(change)).await;
}
