//! One moment for all log directories of a running broker, for their backup.
//!
//! A transaction has its records, its decision and its markers in different directories. Copies from different moments would have half of it. Only the broker
//! can see where all logs end at the same moment, so the backup asks it. They talk by files, which works across containers, too:
//!
//! 1. the backup makes `.backup-ID.request` in one directory;
//! 2. the broker writes `.backup-ID.end` into each directory, and then removes the request.
//!
//! No write of a client waits for this.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

use crate::{StoreAdmin, WrittenEnd};

const PREFIX: &str = ".backup-";
const REQUEST: &str = ".request";
const ANSWER: &str = ".end";

/// How often the broker looks for requests.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn names(directory: &Path) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(|name| name.starts_with(PREFIX))
}

/// Answers the requests in these stores' directories. Blocks.
pub fn answer(stores: &[Arc<dyn StoreAdmin>]) {
    for asked in stores.iter().filter(|store| store.offline().is_none()) {
        for name in names(asked.path()) {
            let Some(stem) = name.strip_suffix(REQUEST) else { continue };
            for (store, end) in stores.iter().zip(ends_now(stores)) {
                let Some((file_id, position)) = end else { continue };
                let path = store.path().join(format!("{stem}{ANSWER}"));
                if let Err(error) = fs::write(&path, format!("{file_id} {position}\n")) {
                    tracing::warn!(%error, path = %path.display(), "cannot tell a backup where the log ends");
                }
            }
            // If it stays, the backup does not trust the answers.
            let _ = fs::remove_file(asked.path().join(&name));
        }
    }
}

/// Ends only grow. So if none has changed between two looks, all were like this between them.
fn ends_now(stores: &[Arc<dyn StoreAdmin>]) -> Vec<Option<WrittenEnd>> {
    let look = || stores.iter().map(|store| store.written_end()).collect::<Vec<_>>();
    let mut before = look();
    loop {
        let now = look();
        if now == before {
            return now;
        }
        before = now;
    }
}

/// Asks the broker that uses these directories. `None` if it does not answer for all of them: it may be of an older version, or a disk may be full.
pub(crate) fn ask(directories: &[&Path], patience: Duration) -> Option<Vec<WrittenEnd>> {
    let stem = format!("{PREFIX}{}", Uuid::new_v4());
    let request = directories.first()?.join(format!("{stem}{REQUEST}"));
    let read = |directory: &&Path| {
        let text = fs::read_to_string(directory.join(format!("{stem}{ANSWER}"))).ok()?;
        let (file_id, position) = text.strip_suffix('\n')?.split_once(' ')?;
        Some((file_id.parse().ok()?, position.parse().ok()?))
    };
    let ends = match wait_for_answer(&request, patience) {
        Ok(()) => directories.iter().map(read).collect(),
        Err(_) => None,
    };
    // Also what a backup has left that was killed.
    for directory in directories {
        names(directory).for_each(|name| drop(fs::remove_file(directory.join(name))));
    }
    ends
}

fn wait_for_answer(request: &Path, patience: Duration) -> io::Result<()> {
    fs::write(request, "")?;
    let deadline = Instant::now() + patience;
    while request.try_exists()? {
        if Instant::now() >= deadline {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_INTERVAL / 20);
    }
    Ok(())
}
