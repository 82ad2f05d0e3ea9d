//! Applies the quorum's log to the metadata image and publishes each new image with its delta.
//!
//! Keeps the image in memory only: at start it comes from the last snapshot and the log behind it.

use futures_util::{Stream, TryStreamExt};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftStateMachine};
use std::io;
use std::sync::Arc;
use tokio::sync::watch;

use super::snapshot::{SnapshotBuilder, Snapshots, VotersSince};
use super::{Applied, LogId, Membership, QuorumTypes, Snapshot, SnapshotMeta};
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
    voters_since: watch::Sender<VotersSince>,
}

impl StateMachine {
    /// Takes up the stored snapshot, if there is one.
    ///
    /// # Errors
    /// When the snapshot cannot be read or is of a format that this build does not know.
    pub fn open(snapshots: Snapshots, publisher: Arc<Publisher>, feed: Arc<Feed>) -> io::Result<Self> {
        let mut machine = Self {
            snapshots,
            publisher,
            feed,
            last_applied: None,
            membership: Membership::default(),
            voters_since: watch::Sender::default(),
        };
        if let Some(stored) = machine.snapshots.load()? {
            machine.restore(&stored.meta, &stored.snapshot)?;
            machine.voters_since.send_replace(machine.snapshots.voters_since(&machine.membership)?);
        }
        Ok(machine)
    }

    /// Follows the applied entries.
    pub fn voters_since(&self) -> watch::Receiver<VotersSince> {
        self.voters_since.subscribe()
    }

    fn apply_membership(&mut self, next: Membership) {
        let mut voters_since = VotersSince::at(&next);
        if next.membership().get_joint_config() == self.membership.membership().get_joint_config() {
            voters_since.entry = self.voters_since.borrow().entry;
        }

        self.voters_since.send_replace(voters_since);
        self.membership = next;
    }

    /// A leader that has given up its vote may be elected once more, to commit that. It must not pass for a later one.
    fn note_former_leader(&self, log_id: LogId) {
        let mut voters = self.membership.voter_ids();
        if let (Some(only_voter), None) = (voters.next(), voters.next())
            && log_id.leader_id.node_id != only_voter
        {
            self.voters_since.send_modify(|since| since.entry = Some(log_id));
        }
    }

    fn restore(&mut self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        let image = MetadataImage::from_bytes(bytes).map_err(io::Error::other)?;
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
    ) -> io::Result<Applied> {
        if command.base_offset != image.offset() {
            return Ok(Applied::Refused(image.offset()));
        }
        apply(image, &command.records, delta).map_err(|cause| {
            tracing::error!(%log_id, %cause, "the metadata log cannot be applied: this node stops following it");
            io::Error::other(cause)
        })?;
        Ok(Applied::Offset(image.offset()))
    }
}

impl RaftStateMachine<QuorumTypes> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<QuorumTypes>>> + Unpin + Send,
    {
        let before = self.publisher.image();
        let mut image = MetadataImage::clone(&before);
        let mut delta = Delta::default();
        let mut replies = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = match &entry.payload {
                EntryPayload::Blank => Applied::Nothing,
                EntryPayload::Membership(membership) => {
                    self.apply_membership(Membership::new(Some(entry.log_id), membership.clone()));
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
            self.note_former_leader(entry.log_id);
            self.last_applied = Some(entry.log_id);
            replies.extend(responder.map(|responder| (responder, reply)));
        }
        if image.offset() != before.offset() {
            self.publisher.publish(image, delta);
        }

        // Only now, because whoever gets an answer expects its change in the image.
        for (responder, reply) in replies {
            responder.send(reply);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            snapshots: self.snapshots.clone(),
            image: self.publisher.image(),
            last_applied: self.last_applied,
            membership: self.membership.clone(),
            voters_since: *self.voters_since.borrow(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        let (snapshots, saved_meta, saved) = (self.snapshots.clone(), meta.clone(), bytes.clone());
        let voters_since = VotersSince::at(&meta.last_membership);
        crate::types::task::spawn_blocking(move || snapshots.save(&saved_meta, voters_since, saved))
            .await
            .map_err(io::Error::other)??;

        self.voters_since.send_replace(voters_since);
        self.restore(meta, &bytes)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        // A new node asks in the task that starts it, which may be one that cannot hand its thread over.
        let load = || self.snapshots.load();
        if self.last_applied.is_some() { crate::types::blocking::may_block(load) } else { load() }
    }
}
