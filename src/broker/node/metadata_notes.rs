//! Parts of the metadata that a broker copies into its log directories, to remind controllers that come from a backup.
//!
//! A note in another directory or on another broker may be older, because that one may have been offline. So only a
//! second file in the same directory can stand in for a damaged note.

use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::api::Broker;
use crate::cluster::decide::forgotten_replicas::is_first_start_after_restore;
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::{ClusterError, MetadataImage};
use crate::config::directory_history::{self, unfinished};
use crate::config::directory_notes::DirectoryNotes;
use crate::store::spare;
use crate::types::blocking::may_block;
use crate::types::path_ext::PathExt;

const PAUSE: Duration = Duration::from_millis(50);
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A disk that is full or hangs must not keep the node from stopping.
const STOP_WAITS_AT_MOST: Duration = Duration::from_secs(1);
/// The free space that writing a note needs, besides its bytes.
const ROOM_BYTES: u64 = 64 * 1024;

pub(super) trait Note: Serialize + DeserializeOwned + Send + 'static {
    const FILE: &str;
    /// What can happen after a restore without this note.
    const RISK: &str;

    fn of(image: &MetadataImage) -> Self;

    /// Runs at each change of the metadata, so it must be cheap.
    fn is_same(one: &MetadataImage, other: &MetadataImage) -> bool;

    fn is_current(&self, image: &MetadataImage) -> bool;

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

/// Where a note outlasts a restore of the metadata.
pub(super) fn note_directories(broker: &Broker) -> Vec<PathBuf> {
    let config = broker.config();
    let online = broker.replicas.stores().iter().filter(|store| store.offline().is_none());
    let mut directories: Vec<_> = online.map(|store| store.path().to_owned()).collect();
    if !config.is_controller() && !directories.contains(&config.metadata_log_dir()) {
        directories.push(config.metadata_log_dir());
    }
    directories
}

pub(super) fn path_in(directory: &Path, file: &str) -> PathBuf {
    directory.join(directory_history::FOLDER).join(file)
}

/// `None` if there is no file: an older version ran last, or a person has removed it.
pub(super) fn read_file<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn copy_of(file: &str) -> String {
    file.replace(".json", ".copy.json")
}

fn read_file_or_copy<T: DeserializeOwned>(path: &Path, copy: &Path) -> io::Result<Option<T>> {
    match read_file(path) {
        Ok(None) => Ok(read_file(copy).unwrap_or(None)),
        Err(error) if !unfinished(copy).may_be_there() => {
            let note = read_file(copy).unwrap_or(None);
            if note.is_some() {
                warn!(%error, file = %path.display(), "cannot read a note of the metadata, so its copy counts");
            }
            note.map(Some).ok_or(error)
        }
        read => read,
    }
}

/// The note, and what a write has left that was to replace it. Blocks.
fn read_in<T: DeserializeOwned>(directory: &Path, file: &str) -> Vec<(io::Result<Option<T>>, PathBuf)> {
    let path = path_in(directory, file);
    let newer = unfinished(&path);
    let mut found = vec![(read_file_or_copy(&path, &path_in(directory, &copy_of(file))), path)];

    // People move a full directory to a larger disk, which counts as a restore.
    if !DirectoryNotes::read(directory).is_ok_and(|notes| notes.is_copy()) {
        let explain = |error| io::Error::other(format!("the last run could not store its newest note: {error}"));
        found.push((read_file(&newer).map_err(explain), newer));
    }
    found
}

/// The notes of all directories, with their paths.
///
/// # Errors
/// A note that `is_needed` is unreadable, or its disk has not taken it.
pub(super) fn read_all<T: DeserializeOwned>(
    broker: &Broker,
    file: &str,
    risk: &str,
    is_needed: impl Fn(&Path) -> bool,
) -> Result<Vec<(T, PathBuf)>, ClusterError> {
    let mut notes = Vec::new();
    for (read, path) in note_directories(broker).iter().flat_map(|directory| may_block(|| read_in(directory, file))) {
        match read {
            Ok(note) => notes.extend(note.map(|note| (note, path))),
            Err(error) if is_needed(&path) => {
                let path = path.display();
                return Err(ClusterError::Start(format!(
                    "cannot read {path} ({error}). Without it, {risk}. To start anyway, remove {path}"
                )));
            }
            Err(error) => warn!(%error, file = %path.display(), "cannot read a note of the metadata"),
        }
    }
    Ok(notes)
}

/// Call it between [`catch_up`] and the registration.
pub(super) fn read<N: Note>(broker: &Broker) -> Result<Vec<N>, ClusterError> {
    let is_needed = is_first_start_after_restore(&broker.cluster.image(), broker.id);
    let notes = read_all(broker, N::FILE, N::RISK, |_| is_needed)?;
    Ok(notes.into_iter().map(|(note, _)| note).collect())
}

/// For a stop, while [`keep`] still runs: it may not have stored the last change yet.
pub(super) async fn wait_until_stored<N: Note>(broker: &Broker) {
    let is_current = |stored: Option<N>| {
        let image = broker.cluster.image();
        stored.map_or_else(|| N::of(&image).is_empty(), |note| note.is_current(&image))
    };
    // The copy is written last.
    wait_for_files(broker, &copy_of(N::FILE), is_current).await;
}

/// Waits until this file `is_current` in all directories, but not for long.
pub(super) async fn wait_for_files<T>(broker: &Broker, file: &str, is_current: impl Fn(Option<T>) -> bool)
where
    T: DeserializeOwned + Send + 'static,
{
    let read = |path: PathBuf| async { tokio::task::spawn_blocking(move || read_file(&path)).await? };
    let all_stored = async {
        for directory in note_directories(broker) {
            while !read(path_in(&directory, file)).await.is_ok_and(&is_current) {
                sleep(PAUSE / 2).await;
            }
        }
    };
    let _ = timeout(STOP_WAITS_AT_MOST, all_stored).await;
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
    let mut has_failed = false;
    loop {
        let image = broker.cluster.image();
        if noted.as_ref().is_none_or(|noted| !N::is_same(noted, &image))
            && let Err(error) = write::<N>(directory.clone(), Arc::clone(&image), has_failed).await
        {
            if !std::mem::replace(&mut has_failed, true) {
                warn!(%error, file = %path_in(&directory, N::FILE).display(), "cannot store a note of the metadata; trying again");
            }
            // The disk may have a part of this change, so write again even if the metadata change back.
            noted = None;
            sleep(RETRY_AFTER).await;
            continue;
        }

        has_failed = false;
        wait_for_change(broker, &image).await;
        noted = Some(image);
    }
}

async fn write<N: Note>(directory: PathBuf, image: Arc<MetadataImage>, is_retry: bool) -> io::Result<()> {
    let write = move || {
        let note = N::of(&image);
        let files = [N::FILE.to_owned(), copy_of(N::FILE)];
        let mut paths = files.iter().map(|file| path_in(&directory, file));
        if note.is_empty() && !paths.any(|path| path.may_be_there() || unfinished(&path).may_be_there()) {
            return Ok(());
        }

        // Each attempt may give spare space to a program that fills the disk, and deletions need that space.
        let needed_bytes = if is_retry { 0 } else { ROOM_BYTES + 2 * serde_json::to_vec(&note)?.len() as u64 };
        let write_both = || files.iter().try_for_each(|file| directory_history::write(&directory, file, &note));
        spare::lend(&directory, needed_bytes, write_both)
    };
    tokio::task::spawn_blocking(write).await?
}
