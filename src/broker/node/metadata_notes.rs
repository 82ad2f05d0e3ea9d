//! Parts of the metadata that a broker copies into its log directories, to remind controllers that come from a backup.

use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::sleep;
use tracing::warn;

use super::retention_note::note_directories;
use crate::api::Broker;
use crate::cluster::decide::forgotten_replicas::is_first_start_after_restore;
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::{ClusterError, MetadataImage};
use crate::config::directory_history;
use crate::types::blocking::may_block;

const PAUSE: Duration = Duration::from_millis(50);
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) trait Note: Serialize + DeserializeOwned + 'static {
    const FILE: &str;
    /// What can happen after a restore without this note.
    const RISK: &str;

    fn of(image: &MetadataImage) -> Self;

    /// Runs at each change of the metadata, so it must be cheap.
    fn is_same(one: &MetadataImage, other: &MetadataImage) -> bool;

    /// Then no file is created.
    fn is_empty(&self) -> bool;
}

/// Repeats a request until the quorum's leader answers. `None` if that is an older version.
pub(super) async fn ask<T, Asked>(request: impl Fn() -> Asked) -> Option<T>
where
    Asked: Future<Output = Result<T, ClusterError>>,
{
    loop {
        match request().await {
            Ok(answer) => return Some(answer),
            Err(ClusterError::OldLeader { .. }) => return None,
            Err(error) => warn!(%error, "cannot prepare the registration with the controller; trying again"),
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Afterwards, this broker's image has all partitions, and tells of a restore.
pub(super) async fn catch_up(broker: &Broker) -> Result<(), ClusterError> {
    // The quorum may have stopped sending its log to a removed controller.
    if broker.config().is_controller() && broker.cluster.image().node_mark(broker.id) == Some(NodeMark::Removed) {
        return Ok(());
    }

    let caught_up = async {
        if let Some(offset) = ask(|| broker.cluster.committed_offset()).await {
            broker.cluster.wait_published(offset).await;
        }
    };
    tokio::select! {
        () = caught_up => Ok(()),
        why = broker.cluster.refused() => Err(ClusterError::Start(why)),
    }
}

fn path_in<N: Note>(directory: &Path) -> PathBuf {
    directory.join(directory_history::FOLDER).join(N::FILE)
}

/// The note of each directory that has one. Call it between [`catch_up`] and the registration.
///
/// # Errors
/// The metadata were restored, and only unreadable notes are there.
pub(super) fn read<N: Note>(broker: &Broker) -> Result<Vec<N>, ClusterError> {
    let mut notes = Vec::new();
    let mut problem = None;
    for path in note_directories(broker).iter().map(|directory| path_in::<N>(directory)) {
        match may_block(|| fs::read(&path)).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Ok(note) => notes.push(note),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                warn!(%error, file = %path.display(), "cannot read a note of the metadata");
                problem = Some(format!("cannot read {} ({error})", path.display()));
            }
        }
    }

    match problem {
        Some(problem) if notes.is_empty() && is_first_start_after_restore(&broker.cluster.image(), broker.id) => {
            Err(ClusterError::Start(format!("{problem}. Without it, {}. To start anyway, delete the file", N::RISK)))
        }
        _ => Ok(notes),
    }
}

/// Runs for ever, after the registration. A disk that hangs delays no other one.
pub(super) async fn keep<N: Note>(broker: Arc<Broker>) {
    join_all(note_directories(&broker).into_iter().map(|directory| keep_in::<N>(&broker, directory))).await;
}

pub(super) async fn wait_for_change(broker: &Broker, seen: &MetadataImage) {
    sleep(PAUSE).await;
    broker.cluster.wait_published(seen.offset() + 1).await;
}

async fn keep_in<N: Note>(broker: &Broker, directory: PathBuf) {
    let mut noted: Option<Arc<MetadataImage>> = None;
    let mut has_warned = false;
    loop {
        let image = broker.cluster.image();
        if noted.as_ref().is_none_or(|noted| !N::is_same(noted, &image))
            && let Err(error) = write::<N>(directory.clone(), Arc::clone(&image)).await
        {
            if !std::mem::replace(&mut has_warned, true) {
                warn!(%error, file = %path_in::<N>(&directory).display(), "cannot store a note of the metadata; trying again");
            }
            sleep(RETRY_AFTER).await;
            continue;
        }

        wait_for_change(broker, &image).await;
        noted = Some(image);
    }
}

async fn write<N: Note>(directory: PathBuf, image: Arc<MetadataImage>) -> io::Result<()> {
    let write = move || {
        let note = N::of(&image);
        if note.is_empty() && !path_in::<N>(&directory).try_exists()? {
            return Ok(());
        }
        directory_history::write(&directory, N::FILE, &note)
    };
    tokio::task::spawn_blocking(write).await?
}
