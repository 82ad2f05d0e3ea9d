//! Snapshots of the metadata image: built beside the running state machine from an immutable image, kept in the quorum store.

use openraft::{AnyError, ErrorSubject, ErrorVerb, RaftSnapshotBuilder, Snapshot, StorageIOError};
use parking_lot::Mutex;
use std::io::Cursor;
use std::sync::Arc;
use tokio::sync::watch;

use super::{LogId, Membership, QuorumTypes, SnapshotMeta, StorageError};
use crate::cluster::metadata::format::{decode, encode};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::quorum::storage::{QuorumStorage, QuorumWrite};
use crate::store::Durability;

pub(super) fn error(verb: ErrorVerb, cause: impl std::error::Error + 'static) -> StorageError {
    StorageError::from(StorageIOError::new(ErrorSubject::Snapshot(None), verb, AnyError::new(&cause)))
}

/// Where snapshots are kept.
#[derive(Clone)]
pub struct Snapshots {
    store: Arc<dyn QuorumStorage>,
    /// The index after the last entry that the stored snapshot holds.
    saved: watch::Sender<u64>,
    /// Raft builds a snapshot while it installs the leader's.
    one_at_a_time: Arc<Mutex<()>>,
}

fn next_index(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |last| last.index + 1)
}

/// An image at a place in the log, about to become a snapshot.
pub struct SnapshotBuilder {
    pub(super) snapshots: Snapshots,
    pub(super) image: Arc<MetadataImage>,
    pub(super) last_applied: Option<LogId>,
    pub(super) membership: Membership,
}

impl RaftSnapshotBuilder<QuorumTypes> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<QuorumTypes>, StorageError> {
        let snapshot_id = match &self.last_applied {
            Some(id) => format!("{}-{}-{}", id.leader_id.term, id.index, self.image.offset()),
            None => "empty".to_owned(),
        };
        let meta = SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
            snapshot_id: snapshot_id.clone(),
        };
        let image = self.image.clone();
        let snapshots = self.snapshots.clone();
        let saved = meta.clone();
        let bytes = crate::types::task::spawn_blocking(move || -> Result<Vec<u8>, StorageError> {
            let bytes = image.to_bytes().map_err(|cause| error(ErrorVerb::Write, cause))?;
            snapshots.save(&saved, bytes.clone())?;
            Ok(bytes)
        })
        .await
        .map_err(|cause| error(ErrorVerb::Write, cause))??;
        tracing::info!(snapshot = snapshot_id, bytes = bytes.len(), "saved a snapshot of the metadata");
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
    }
}

impl Snapshots {
    pub fn new(store: Arc<dyn QuorumStorage>) -> Self {
        Self { store, saved: watch::Sender::new(0), one_at_a_time: Arc::default() }
    }

    /// Tells the index after the last entry that the stored snapshot holds.
    pub fn saved(&self) -> watch::Receiver<u64> {
        self.saved.subscribe()
    }

    fn is_saved(&self, meta: &SnapshotMeta) {
        let next = next_index(meta);
        self.saved.send_if_modified(|saved| std::mem::replace(saved, next.max(*saved)) < next);
    }

    /// Makes this the stored snapshot, unless that is newer: the log may be purged up to there. Blocking.
    pub(super) fn save(&self, meta: &SnapshotMeta, bytes: Vec<u8>) -> Result<(), StorageError> {
        let _turn = self.one_at_a_time.lock();
        if next_index(meta) < *self.saved.borrow() {
            return Ok(());
        }

        let description = encode(meta).map_err(|cause| error(ErrorVerb::Write, cause))?;
        self.store
            .write(vec![QuorumWrite::Snapshot { description, bytes }], Durability::Synced)
            .map_err(|cause| error(ErrorVerb::Write, cause))?;
        self.is_saved(meta);
        Ok(())
    }

    /// The stored snapshot, if there is one, as Raft's description and the image's bytes.
    pub(super) fn load(&self) -> Result<Option<(SnapshotMeta, Vec<u8>)>, StorageError> {
        let Some(stored) = self.store.snapshot().map_err(|cause| error(ErrorVerb::Read, cause))? else {
            return Ok(None);
        };
        let meta =
            decode("a snapshot's description", &stored.description).map_err(|cause| error(ErrorVerb::Read, cause))?;
        self.is_saved(&meta);
        Ok(Some((meta, stored.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::quorum::storage::MemoryQuorumStore;

    #[test]
    fn a_snapshot_that_comes_late_does_not_replace_a_newer_one() {
        let snapshots = Snapshots::new(Arc::new(MemoryQuorumStore::default()));
        for index in [9, 5] {
            let meta =
                SnapshotMeta { last_log_id: Some(LogId { index, ..LogId::default() }), ..SnapshotMeta::default() };
            snapshots.save(&meta, Vec::new()).unwrap();
        }
        assert_eq!(snapshots.load().unwrap().map(|(meta, _)| next_index(&meta)), Some(10));
    }
}
