//! Notes which copy of a replica is the newest one of this broker.
//!
//! A log directory that has failed or was away can keep an old copy, while the replica goes on in another one. If that
//! other one is missing at a later start, the old copy must not pass for the replica. Kafka has each replica's directory
//! in the metadata (KIP-858). Here a file in each directory names only the replicas that may have an old copy.

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::warn;

use crate::config::directory_history;
use crate::log::partition_log::Standing;
use crate::replica::rows;
use crate::store::{Durability, LocalId, LogStore, PartitionRow, RecordStore, StoreError, Write, spare};
use crate::types::TopicIdPartition;
use crate::types::path_ext::PathExt;

const FILE: &str = "newest-copies.json";
/// The free space that writing it needs, and more for each entry.
const ROOM_BYTES: u64 = 64 * 1024;
const ENTRY_BYTES: u64 = 128;

/// Writes to the partition wait meanwhile. The note is stored later if its disk hangs.
const STORED_WITHIN: Duration = Duration::from_secs(5);

/// Rises with each new copy of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version {
    pub created_at: Option<i64>,
    pub moves: i64,
}

type Versions = BTreeMap<TopicIdPartition, Version>;

impl Version {
    /// `None` for the unfinished copy of a move. Reads the index, so it may block.
    pub(super) fn read(store: &dyn LogStore, local_id: LocalId) -> Result<Option<Self>, StoreError> {
        let Standing::Current { moves } = Standing::read(store, local_id)? else { return Ok(None) };
        Ok(Some(Self { created_at: rows::read(store, local_id)?.number(rows::CREATED_AT), moves }))
    }

    /// The version that a move gives to the copy of this replica. May block.
    pub(super) fn after_move(store: &dyn LogStore, local_id: LocalId) -> Result<Self, StoreError> {
        let moves = Standing::read(store, local_id)?.moves() + 1;
        Ok(Self { created_at: rows::read(store, local_id)?.number(rows::CREATED_AT), moves })
    }
}

/// Notes nothing before [`Self::load`].
#[derive(Default)]
pub struct NewestCopies {
    files: OnceLock<Vec<Arc<NoteFile>>>,
    versions: Arc<Mutex<Versions>>,
}

/// Each is written by itself, because any disk can fail or hang.
struct NoteFile {
    directory: PathBuf,
    versions: Arc<Mutex<Versions>>,
    /// What the file has, unless it is damaged. Held while it is written.
    stored: Mutex<Option<Versions>>,
    /// Set while a write for forgotten partitions waits. A topic can have very many.
    is_write_due: AtomicBool,
    has_failed: AtomicBool,
}

/// What the log directories have, where that differs from the notes.
#[derive(Default)]
pub struct Differences {
    /// Replicas whose newest copy is missing, and the log directory with an older one.
    pub outdated: Vec<(TopicIdPartition, PathBuf)>,
    found: Versions,
    /// Give each copy that is served the highest version.
    promotions: Vec<(Arc<dyn RecordStore>, Write)>,
}

type Copies<'a> = BTreeMap<TopicIdPartition, Vec<(&'a Arc<dyn RecordStore>, PartitionRow)>>;

fn copies_in(stores: &[Arc<dyn RecordStore>]) -> Result<Copies<'_>, StoreError> {
    let mut copies = Copies::new();
    for store in stores {
        for row in store.partitions()? {
            copies.entry(row.id).or_default().push((store, row));
        }
    }
    Ok(copies)
}

/// A stop in the last step of a move leaves no note, and the source may be in a log directory that is missing now.
fn was_moved(copies: &[(&Arc<dyn RecordStore>, PartitionRow)]) -> Result<bool, StoreError> {
    let Some((store, row)) = copies.first() else { return Ok(false) };
    match Standing::read(&***store, row.local_id) {
        Err(StoreError::UnknownPartition(_)) => Ok(false),
        standing => Ok(standing?.moves() > 0),
    }
}

impl Differences {
    /// For a broker that lacks the notes of its last run. A newer copy of each replica may have been created up to this
    /// offset of the metadata. Blocks.
    pub fn without_notes(
        stores: &[Arc<dyn RecordStore>],
        metadata_offset: i64,
        is_replica: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<Self, StoreError> {
        let newest = Version { created_at: Some(metadata_offset), moves: i64::MAX };
        let mut differences = Self::default();
        for (_, places) in copies_in(stores)?.into_iter().filter(|(id, _)| is_replica(id)) {
            differences.compare(&places, Some(newest))?;
        }
        Ok(differences)
    }

    fn compare(
        &mut self,
        copies: &[(&Arc<dyn RecordStore>, PartitionRow)],
        noted: Option<Version>,
    ) -> Result<(), StoreError> {
        let mut complete = Vec::new();
        for (store, row) in copies {
            let read = || {
                let Some(version) = Version::read(&***store, row.local_id)? else { return Ok(None) };
                let rank = rows::rank_of_copy(&***store, row, Standing::Current { moves: version.moves })?;
                Ok(Some((rank, version, *store, row)))
            };
            match read() {
                // This start deletes the source of a finished move in the background.
                Err(StoreError::UnknownPartition(_)) => {}
                copy => complete.extend(copy?),
            }
        }
        complete.sort_by_key(|(rank, ..)| *rank);
        let Some((_, mut version, store, row)) = complete.pop() else { return Ok(()) };

        let of_others = complete.iter().map(|(_, version, ..)| *version).max();
        if noted > of_others.max(Some(version)) {
            self.outdated.push((row.id, store.path().to_owned()));
        }

        // The other copies will lack what this one takes from now on.
        if let Some(highest) = noted.max(of_others).filter(|highest| *highest > version) {
            version.created_at = Some(highest.created_at.unwrap_or(0) + 1);
            let state = vec![rows::row(rows::CREATED_AT, version.created_at)];
            self.promotions.push((Arc::clone(store), Write::State { local_id: row.local_id, state }));
        }
        if noted != Some(version) {
            self.found.insert(row.id, version);
        }
        Ok(())
    }
}

impl NewestCopies {
    /// Reads the notes, and compares them with the log directories. Blocks.
    pub fn load(&self, metadata_dir: &Path, stores: &[Arc<dyn RecordStore>]) -> Result<Differences, StoreError> {
        let online = stores.iter().filter(|store| store.offline().is_none()).map(|store| store.path());
        let mut noted = Versions::new();
        let mut files = Vec::new();
        for (directory, stored) in read_all(online.chain([metadata_dir]).collect())? {
            for (id, version) in stored.iter().flatten() {
                let newest = noted.entry(*id).or_insert(*version);
                *newest = (*newest).max(*version);
            }
            files.push(Arc::new(NoteFile {
                directory: directory.to_owned(),
                versions: Arc::clone(&self.versions),
                stored: Mutex::new(stored),
                is_write_due: AtomicBool::new(false),
                has_failed: AtomicBool::new(false),
            }));
        }

        let copies = if stores.len() > 1 || !noted.is_empty() { copies_in(stores)? } else { Copies::new() };
        let mut differences = Differences::default();
        for (id, places) in copies {
            if places.len() > 1 || noted.contains_key(&id) || was_moved(&places)? {
                differences.compare(&places, noted.get(&id).copied())?;
            }
        }

        *self.versions.lock() = noted;
        self.files.get_or_init(|| files);
        Ok(differences)
    }

    /// The broker goes on with what it has found.
    pub async fn accept(&self, differences: Differences) -> Result<(), StoreError> {
        // All are submitted first, so that they share their fsyncs.
        let mut results = Vec::new();
        for (store, promotion) in differences.promotions {
            let (sender, synced) = oneshot::channel();
            store.submit(promotion, Durability::Synced, Box::new(|result| drop(sender.send(result))))?;
            results.push(synced);
        }
        for synced in results {
            synced.await.unwrap_or(Err(StoreError::Closed))?;
        }

        self.store(differences.found).await;
        Ok(())
    }

    fn files(&self) -> &[Arc<NoteFile>] {
        self.files.get().map_or(&[], Vec::as_slice)
    }

    /// Call it before these copies take records.
    pub(super) async fn note(&self, mut new: Versions) {
        // An only directory is never missing while its notes are there.
        if self.files().len() <= 1 {
            let noted = self.versions.lock();
            new.retain(|id, _| noted.contains_key(id));
        }
        if !new.is_empty() {
            self.store(new).await;
        }
    }

    /// The partition is not on this broker any more, so an old copy of it is only a stray.
    pub(super) fn forget(&self, id: &TopicIdPartition) {
        if self.versions.lock().remove(id).is_some() {
            self.files().iter().for_each(NoteFile::write_soon);
        }
    }

    /// Repeats the writes that have failed.
    pub(super) fn retry(&self) {
        let failed = self.files().iter().filter(|file| file.has_failed.swap(false, Ordering::AcqRel));
        failed.for_each(NoteFile::write_soon);
    }

    async fn store(&self, new: Versions) {
        self.versions.lock().extend(new);

        let writes = self.files().iter().cloned().map(|file| tokio::task::spawn_blocking(move || file.write()));
        let _ = tokio::time::timeout(STORED_WITHIN, join_all(writes)).await;
    }
}

impl NoteFile {
    fn write_soon(self: &Arc<Self>) {
        if !self.is_write_due.swap(true, Ordering::AcqRel) {
            let this = Arc::clone(self);
            tokio::task::spawn_blocking(move || this.write());
        }
    }

    fn write(&self) {
        // Otherwise threads would pile up behind a disk that hangs.
        let stored = self.stored.try_lock_for(STORED_WITHIN);
        self.is_write_due.store(false, Ordering::Release);
        let Some(mut stored) = stored else { return self.has_failed.store(true, Ordering::Release) };
        let versions = self.versions.lock().clone();
        if stored.as_ref() == Some(&versions) {
            return;
        }

        let write = || directory_history::write(&self.directory, FILE, &Vec::from_iter(&versions));
        match spare::lend(&self.directory, ROOM_BYTES + ENTRY_BYTES * versions.len() as u64, write) {
            Ok(()) => *stored = Some(versions),
            // People move replicas because a disk fails, so that must go on.
            Err(error) => {
                self.has_failed.store(true, Ordering::Release);
                warn!(path = %self.directory.display(), %error, "cannot note which copies of replicas are the newest; trying again later");
            }
        }
    }
}

/// `None` for a file that cannot be read. One intact file is enough.
fn read_all(directories: BTreeSet<&Path>) -> Result<Vec<(&Path, Option<Versions>)>, StoreError> {
    let all: Vec<_> = directories.into_iter().map(|directory| (directory, read(directory))).collect();
    let has_intact = all.iter().any(|(directory, notes)| notes.is_ok() && path_in(directory).is_there());

    let tolerate = |(directory, notes): (_, Result<_, StoreError>)| match notes {
        Err(error) if has_intact => {
            warn!(%error, "cannot read a note of the newest copies; using that of another directory");
            Ok((directory, None))
        }
        notes => Ok((directory, Some(notes?))),
    };
    all.into_iter().map(tolerate).collect()
}

fn path_in(directory: &Path) -> PathBuf {
    directory.join(directory_history::FOLDER).join(FILE)
}

fn read(directory: &Path) -> Result<Versions, StoreError> {
    let path = path_in(directory);
    match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Vec<_>>(&bytes)?)) {
        Ok(all) => Ok(Versions::from_iter(all)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Versions::new()),
        Err(error) => Err(StoreError::Io {
            file: path.display().to_string(),
            what: format!("{error}. If all log directories of this broker are mounted, you can delete this file"),
        }),
    }
}

/// The notes of a directory, for its backup. Read them first: later ones could name a copy that the backup lacks.
pub struct SavedNotes(Versions);

impl SavedNotes {
    pub fn read(directory: &Path) -> Result<Self, StoreError> {
        read(directory).map(Self)
    }

    pub fn write(&self, backup: &Path) -> io::Result<()> {
        if self.0.is_empty() { Ok(()) } else { directory_history::write(backup, FILE, &Vec::from_iter(&self.0)) }
    }
}
