//! Applies the quorum's log to the metadata image and publishes each new image with its delta.
//!
//! Keeps the image in memory only: at start it comes from the last snapshot and the log behind it.

use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, ErrorSubject, ErrorVerb, Snapshot, StorageIOError};
use std::io::Cursor;
use std::sync::Arc;

use super::snapshot::{SnapshotBuilder, Snapshots, error};
use super::{Applied, Entry, LogId, Membership, QuorumTypes, SnapshotMeta, StorageError};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::record::Command;
use crate::cluster::quorum::feed::Feed;

pub struct StateMachine {
    snapshots: Snapshots,
    publisher: Arc<Publisher>,
    feed: Arc<Feed>,
    last_applied: Option<LogId>,
    membership: Membership,
}

impl StateMachine {
    /// Takes up the stored snapshot, if there is one.
    ///
    /// # Errors
    /// When the snapshot cannot be read or is of a format that this build does not know.
    pub fn open(snapshots: Snapshots, publisher: Arc<Publisher>, feed: Arc<Feed>) -> Result<Self, StorageError> {
        let mut machine = Self { snapshots, publisher, feed, last_applied: None, membership: Membership::default() };
        if let Some((meta, bytes)) = machine.snapshots.load()? {
            machine.restore(&meta, &bytes)?;
        }
        Ok(machine)
    }

    fn restore(&mut self, meta: &SnapshotMeta, bytes: &[u8]) -> Result<(), StorageError> {
        let image = MetadataImage::from_bytes(bytes).map_err(|cause| error(ErrorVerb::Read, cause))?;
        let delta = Delta::between(&self.publisher.image(), &image);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.feed.clear();
        self.publisher.publish(image, delta);
        Ok(())
    }

    fn apply_command(
        image: &mut MetadataImage,
        delta: &mut Delta,
        log_id: LogId,
        command: &Command,
    ) -> Result<Applied, StorageError> {
        if command.base_offset != image.offset() {
            return Ok(Applied::Refused(image.offset()));
        }
        apply(image, &command.records, delta).map_err(|cause| {
            tracing::error!(%log_id, %cause, "the metadata log cannot be applied: this node stops following it");
            StorageIOError::new(ErrorSubject::Apply(log_id), ErrorVerb::Write, AnyError::new(&cause))
        })?;
        Ok(Applied::Offset(image.offset()))
    }
}

impl RaftStateMachine<QuorumTypes> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, StorageError>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let before = self.publisher.image();
        let mut image = MetadataImage::clone(&before);
        let mut delta = Delta::default();
        let mut replies = Vec::new();
        for entry in entries {
            let reply = match &entry.payload {
                EntryPayload::Blank => Applied::Nothing,
                EntryPayload::Membership(membership) => {
                    self.membership = Membership::new(Some(entry.log_id), membership.clone());
                    Applied::Nothing
                }
                EntryPayload::Normal(command) => {
                    let applied = Self::apply_command(&mut image, &mut delta, entry.log_id, command)?;
                    if matches!(applied, Applied::Offset(_)) {
                        self.feed.push(command);
                    }
                    applied
                }
            };
            self.last_applied = Some(entry.log_id);
            replies.push(reply);
        }
        if image.offset() != before.offset() {
            self.publisher.publish(image, delta);
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            snapshots: self.snapshots.clone(),
            image: self.publisher.image(),
            last_applied: self.last_applied,
            membership: self.membership.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let bytes = snapshot.into_inner();
        let (snapshots, saved_meta, saved) = (self.snapshots.clone(), meta.clone(), bytes.clone());
        crate::types::task::spawn_blocking(move || snapshots.save(&saved_meta, saved))
            .await
            .map_err(|cause| error(ErrorVerb::Write, cause))??;
        self.restore(meta, &bytes)
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<QuorumTypes>>, StorageError> {
        // A new node asks in the task that starts it, which may be one that cannot hand its thread over.
        let load = || self.snapshots.load();
        let loaded = if self.last_applied.is_some() { crate::types::blocking::may_block(load) } else { load() }?;
        Ok(loaded.map(|(meta, bytes)| Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) }))
    }
}
