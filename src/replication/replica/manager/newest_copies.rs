//! Notes which copy of a replica is the newest one of this broker.
//!
//! A log directory that has failed or was away can keep an old copy, while the replica goes on in another one. If that
//! other one is missing at a later start, the old copy must not pass for the replica. Kafka has each replica's directory
//! in the metadata (KIP-858). Here a file beside the metadata names only the replicas that may have an old copy.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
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
use crate::store::{Durability, LocalId, LogStore, PartitionRow, RecordStore, StoreError, Write};
use crate::types::TopicIdPartition;

const FILE: &str = "newest-copies.json";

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
}

/// Notes nothing before [`Self::load`].
#[derive(Default)]
pub struct NewestCopies {
    metadata_dir: OnceLock<PathBuf>,
    versions: Mutex<Versions>,
    /// What the file has, if this process has written it. Held while it is written.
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

impl Differences {
    fn compare(
        &mut self,
        copies: &[(&Arc<dyn RecordStore>, PartitionRow)],
        noted: Option<Version>,
    ) -> Result<(), StoreError> {
        let mut complete = Vec::new();
        for (store, row) in copies {
            if let Some(version) = Version::read(&***store, row.local_id)? {
                let rank = rows::rank_of_copy(&***store, row, Standing::Current { moves: version.moves })?;
                complete.push((rank, version, *store, row));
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
        let noted = read(metadata_dir)?;
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        if stores.len() > 1 || !noted.is_empty() {
            for store in stores {
                for row in store.partitions()? {
                    copies.entry(row.id).or_default().push((store, row));
                }
            }
        }
        copies.retain(|id, places| places.len() > 1 || noted.contains_key(id));

        let mut differences = Differences::default();
        for (id, places) in copies {
            differences.compare(&places, noted.get(&id).copied())?;
        }

        *self.versions.lock() = noted;
        self.metadata_dir.get_or_init(|| metadata_dir.to_owned());
        Ok(differences)
    }

    /// The broker goes on with what it has found.
    pub async fn accept(self: &Arc<Self>, differences: Differences) -> Result<(), StoreError> {
        for (store, promotion) in differences.promotions {
            let (sender, synced) = oneshot::channel();
            store.submit(promotion, Durability::Synced, Box::new(|result| drop(sender.send(result))))?;
            synced.await.unwrap_or(Err(StoreError::Closed))?;
        }
        self.store(differences.found).await;
        Ok(())
    }

    /// Call it before these copies in this log directory take records.
    pub(super) async fn note(self: &Arc<Self>, log_dir: &Path, mut new: Versions) {
        // That directory is never missing while the notes are there.
        if self.metadata_dir.get().is_some_and(|path| path == log_dir) {
            let noted = self.versions.lock();
            new.retain(|id, _| noted.contains_key(id));
        }
        self.store(new).await;
    }

    /// The partition is not on this broker any more, so an old copy of it is only a stray.
    pub(super) fn forget(self: &Arc<Self>, id: &TopicIdPartition) {
        if self.versions.lock().remove(id).is_some() {
            self.write_soon();
        }
    }

    /// Repeats a write that has failed.
    pub(super) fn retry(self: &Arc<Self>) {
        if self.has_failed.swap(false, Ordering::AcqRel) {
            self.write_soon();
        }
    }

    fn write_soon(self: &Arc<Self>) {
        if !self.is_write_due.swap(true, Ordering::AcqRel) {
            let this = Arc::clone(self);
            tokio::task::spawn_blocking(move || this.write());
        }
    }

    async fn store(self: &Arc<Self>, new: Versions) {
        if new.is_empty() || self.metadata_dir.get().is_none() {
            return;
        }
        self.versions.lock().extend(new);

        let this = Arc::clone(self);
        let _ = tokio::time::timeout(STORED_WITHIN, tokio::task::spawn_blocking(move || this.write())).await;
    }

    fn write(&self) {
        let mut stored = self.stored.lock();
        self.is_write_due.store(false, Ordering::Release);
        let versions = self.versions.lock().clone();
        let Some(metadata_dir) = self.metadata_dir.get().filter(|_| stored.as_ref() != Some(&versions)) else { return };

        match directory_history::write(metadata_dir, FILE, &Vec::from_iter(&versions)) {
            Ok(()) => *stored = Some(versions),
            // People move replicas because a disk is full, so that must go on.
            Err(error) => {
                self.has_failed.store(true, Ordering::Release);
                warn!(path = %metadata_dir.display(), %error, "cannot note which copies of replicas are the newest; trying again later");
            }
        }
    }
}

fn read(metadata_dir: &Path) -> Result<Versions, StoreError> {
    let path = metadata_dir.join(directory_history::FOLDER).join(FILE);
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
