//! Metadata from a backup may name other brokers for a partition than those that have its records: it has moved since,
//! or between the backups of two nodes.
//!
//! So after a restore, each broker reports its unassigned copies before it registers, and they become replicas. The first
//! election waits for all brokers, and then compares the logs (`log_ends.rs`). Brokers also report the brokers that they
//! have seen join since the backup.

use uuid::Uuid;

use super::{Decision, features, rewinds};
use crate::cluster::NO_LEADER;
use crate::cluster::metadata::balance::{BalanceChange, NodeMark};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{BrokerState, PartitionState, Record, Replicas};
use crate::protocol::nodes::Consent;
use crate::types::{BrokerId, TopicIdPartition};

/// Whether the metadata were restored, and the broker has not registered since.
fn is_absent(image: &MetadataImage, id: BrokerId) -> bool {
    image.was_restored_after(image.broker(id).map_or(-1, |broker| broker.epoch))
}

fn has_gone_on(image: &MetadataImage, state: &PartitionState) -> bool {
    rewinds::complete(state).any(|id| !is_absent(image, *id))
}

/// Whether the metadata were restored, and some partition still waits for its first leader.
pub fn is_restoring(image: &MetadataImage) -> bool {
    let waits = |(id, state): (TopicIdPartition, &PartitionState)| {
        let lacks_replica = || state.replicas.iter().any(|broker| is_absent(image, *broker));
        !has_gone_on(image, state) && (image.awaits_resumption(&id) || lacks_replica())
    };
    image.was_restored_after(-1) && image.topics().flat_map(|topic| topic.partitions_by_id()).any(waits)
}

/// An unknown broker counts only during the restore. Later, it may be one that a person has unregistered.
pub fn is_first_start_after_restore(image: &MetadataImage, id: BrokerId) -> bool {
    is_absent(image, id) && (image.broker(id).is_some() || is_restoring(image))
}

pub fn takes_copies_of(image: &MetadataImage, id: BrokerId) -> bool {
    is_absent(image, id) && is_restoring(image)
}

/// A sentence for a person who is about to give this broker up.
pub fn awaited(image: &MetadataImage, id: BrokerId) -> Option<String> {
    (image.broker(id).is_some() && takes_copies_of(image, id)).then(|| {
        format!("Broker {id} has not started since the restore, and may have the newest copy of any partition")
    })
}

/// Registers unknown brokers as fenced ones from before the restore. So people see them, and can unregister them.
pub fn add_brokers(image: &MetadataImage, ids: &[BrokerId]) -> Decision<()> {
    let is_unknown = |id: BrokerId| image.broker(id).is_none() && image.node_mark(id) != Some(NodeMark::Removed);
    let placeholder = |id| BrokerState {
        id,
        epoch: 0,
        incarnation_id: Uuid::nil(),
        endpoints: Vec::new(),
        rack: None,
        features: features::supported(),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
    };

    let awaited = ids.iter().copied().filter(|id| is_unknown(*id) && takes_copies_of(image, *id));
    Decision { records: awaited.map(placeholder).map(Record::BrokerRegistered).collect(), reply: () }
}

/// Leaves out the partitions that have gone on since the restore. There the copy would be truncated.
pub fn add(image: &MetadataImage, holder: BrokerId, copies: &[TopicIdPartition]) -> Decision<()> {
    if !is_absent(image, holder) {
        return Decision::unchanged(());
    }

    let add_one = |id: &TopicIdPartition| {
        let mut state = image.partition(id)?.clone();
        if state.replicas.contains(&holder) || has_gone_on(image, &state) {
            return None;
        }

        state.replicas.push(holder);
        Some(compare_logs(*id, state, Replicas::from([holder])))
    };
    let mut records: Vec<Record> = copies.iter().filter_map(add_one).collect();

    // A removed node only idles. This one must hand its records over first.
    if !records.is_empty() && image.node_mark(holder) == Some(NodeMark::Removed) {
        records.push(BalanceChange::Mark { id: holder, mark: Some(NodeMark::Leaving(Consent::default())) }.into());
    }
    Decision { records, reply: () }
}

/// Leaves the next leader to a comparison of the logs. It begins when the first of `holders` has told what it has, even
/// if all others have nothing.
pub(super) fn compare_logs(id: TopicIdPartition, mut state: PartitionState, holders: Replicas) -> Record {
    state.isr.clear();
    state.leader = NO_LEADER;
    state.leader_epoch += 1;
    state.partition_epoch += 1;

    let rare = state.rare.get_or_insert_default();
    rare.eligible_leader_replicas.clear();
    rare.last_known_elr = holders;
    Record::PartitionChanged { topic_id: id.topic_id, partition: id.partition, state }
}
