//! Keeps the time of retention in a file, so that the next start can tell how far the clock has moved
//! (`replica/clock_jumps.rs`).

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::timeout;
use tracing::warn;

use super::metadata_notes::{path_in, read_file};
use crate::api::Broker;
use crate::config::{BrokerConfig, directory_history};
use crate::replica::ReplicaManager;
use crate::replica::clock_jumps::{NOTE_FILE, RetentionTime};

/// The note's age looks like a stop to the next start, so this must be well below the least jump.
const INTERVAL: Duration = Duration::from_secs(600);
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// `None` at the first start of this version.
fn read(directory: &Path) -> Option<RetentionTime> {
    let path = path_in(directory, NOTE_FILE);
    read_file(&path).unwrap_or_else(|error| {
        warn!(%error, file = %path.display(), "cannot read when this broker last ran, so it counts as long ago");
        Some(RetentionTime::default())
    })
}

/// Call it before anything expires. Blocks.
pub(super) fn resume(config: &BrokerConfig, replicas: &ReplicaManager) {
    // The note stays behind if people move the metadata to another directory.
    let mut directories = std::iter::once(config.metadata_log_dir()).chain(config.log_dirs());
    if config.retention_trust_clock {
        // Usually there is none. An old one would look like a long stop when the setting is removed.
        directories.for_each(|directory| drop(fs::remove_file(path_in(&directory, NOTE_FILE))));
    } else {
        replicas.clock_jumps().watch(directories.find_map(|directory| read(&directory)));
    }
}

/// Runs for ever.
pub(super) async fn keep(broker: Arc<Broker>) {
    let jumps = broker.replicas.clock_jumps();
    let mut has_failed = false;
    loop {
        let _ = timeout(if has_failed { RETRY_AFTER } else { INTERVAL }, jumps.next_news()).await;
        let Some(time) = jumps.last() else { continue };

        let result = write(broker.config().metadata_log_dir(), time).await;
        if let Err(error) = &result
            && !has_failed
        {
            warn!(%error, file = NOTE_FILE, "cannot note the time, so the next start may misjudge the age of records; trying again");
        }
        has_failed = result.is_err();
    }
}

async fn write(directory: PathBuf, time: RetentionTime) -> io::Result<()> {
    tokio::task::spawn_blocking(move || directory_history::write(&directory, NOTE_FILE, &time)).await?
}
