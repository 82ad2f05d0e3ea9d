//! Snapshots of the metadata image: built beside the running state machine from an immutable image, kept in the quorum store.

use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

use super::{LogId, Membership, QuorumTypes, Snapshot, SnapshotMeta};
use crate::cluster::metadata::format::{decode, encode};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumWrite};
use crate::store::Durability;

/// What is stored and sent with a snapshot's bytes. The order of the fields is part of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotDescription {
    pub last_log_id: Option<LogId>,
    pub last_membership: Membership,
    /// Tells the chunks of two snapshots apart.
    #[serde(rename = "snapshot_id")]
    pub id: String,
}

impl SnapshotDescription {
    pub fn new(meta: &SnapshotMeta, size_bytes: usize) -> Self {
        let id = match meta.last_log_id {
            Some(last) => format!("{}-{}-{size_bytes}", last.leader_id.term, last.index),
            None => "empty".to_owned(),
        };
        Self { last_log_id: meta.last_log_id, last_membership: meta.last_membership.clone(), id }
    }

    pub fn meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_log_id, last_membership: self.last_membership }
    }
}

/// Since when the voters are the same. The order of the fields is part of the format.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct VotersSince {
    /// The last entry that has changed any member.
    pub membership: Option<LogId>,
    /// The last entry that has changed the voters. A later one, if that is not known or a former voter has written more.
    pub entry: Option<LogId>,
}

impl VotersSince {
    /// If nothing is known of earlier members.
    pub(super) fn at(membership: &Membership) -> Self {
        Self { membership: *membership.log_id(), entry: *membership.log_id() }
    }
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
    pub(super) voters_since: VotersSince,
}

impl RaftSnapshotBuilder<QuorumTypes> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        let image = self.image.clone();
        let snapshots = self.snapshots.clone();
        let saved = meta.clone();
        let voters_since = self.voters_since;
        let bytes = crate::types::task::spawn_blocking(move || -> io::Result<Vec<u8>> {
            let bytes = image.to_bytes().map_err(io::Error::other)?;
            snapshots.save(&saved, voters_since, bytes.clone())?;
            Ok(bytes)
        })
        .await
        .map_err(io::Error::other)??;

        let snapshot = SnapshotDescription::new(&meta, bytes.len()).id;
        tracing::info!(snapshot, bytes = bytes.len(), "saved a snapshot of the metadata");
        Ok(Snapshot { meta, snapshot: bytes })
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
    pub(super) fn save(&self, meta: &SnapshotMeta, voters_since: VotersSince, bytes: Vec<u8>) -> io::Result<()> {
        let _turn = self.one_at_a_time.lock();
        if next_index(meta) < *self.saved.borrow() {
            return Ok(());
        }

        let description = encode(&SnapshotDescription::new(meta, bytes.len())).map_err(io::Error::other)?;
        let voters_since = QuorumWrite::Slot(QuorumSlot::VotersSince, encode(&voters_since).map_err(io::Error::other)?);
        let writes = vec![QuorumWrite::Snapshot { description, bytes }, voters_since];
        self.store.write(writes, Durability::Synced).map_err(io::Error::other)?;
        self.is_saved(meta);
        Ok(())
    }

    /// For the stored snapshot, which has these members.
    pub(super) fn voters_since(&self, membership: &Membership) -> io::Result<VotersSince> {
        let stored = self.store.slot(QuorumSlot::VotersSince).map_err(io::Error::other)?;
        let stored = stored.map(|bytes| decode::<VotersSince>("the age of the voters", &bytes));
        let stored = stored.transpose().map_err(io::Error::other)?;

        let is_current = |stored: &VotersSince| stored.membership == *membership.log_id();
        Ok(stored.filter(is_current).unwrap_or_else(|| VotersSince::at(membership)))
    }

    /// The stored snapshot, if there is one.
    pub(super) fn load(&self) -> io::Result<Option<Snapshot>> {
        let Some(stored) = self.store.snapshot().map_err(io::Error::other)? else {
            return Ok(None);
        };
        let description = decode::<SnapshotDescription>("a snapshot's description", &stored.description);
        let meta = description.map_err(io::Error::other)?.meta();
        self.is_saved(&meta);
        Ok(Some(Snapshot { meta, snapshot: stored.bytes }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LeaderId, MemberId};
    use super::*;
    use crate::cluster::quorum::storage::MemoryQuorumStore;

    #[test]
    fn a_snapshot_that_comes_late_does_not_replace_a_newer_one() {
        let snapshots = Snapshots::new(Arc::new(MemoryQuorumStore::default()));
        for index in [9, 5] {
            let leader_id = LeaderId { term: 1, node_id: MemberId::default() };
            let meta = SnapshotMeta { last_log_id: Some(LogId { leader_id, index }), ..SnapshotMeta::default() };
            snapshots.save(&meta, VotersSince::default(), Vec::new()).unwrap();
        }
        assert_eq!(snapshots.load().unwrap().map(|stored| next_index(&stored.meta)), Some(10));
    }
}
