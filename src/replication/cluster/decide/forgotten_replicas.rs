//! Metadata from a backup may name other brokers for a partition than those that have its records: it has moved since,
//! or between the backups of two nodes.
//!
//! So after a restore, each broker reports its unassigned copies before it registers, and they become replicas. The first
//! election waits for all brokers, and then compares the logs (`log_ends.rs`).

use super::{Decision, rewinds};
use crate::cluster::NO_LEADER;
use crate::cluster::metadata::balance::{BalanceChange, NodeMark};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{Record, Replicas};
use crate::protocol::nodes::Consent;
use crate::types::{BrokerId, TopicIdPartition};

/// Leaves out the partitions that have gone on since the restore. There the copy would be truncated.
pub fn add(image: &MetadataImage, holder: BrokerId, copies: &[TopicIdPartition]) -> Decision<()> {
    let is_absent = |id: &BrokerId| image.was_restored_after(image.broker(*id).map_or(-1, |broker| broker.epoch));
    if !is_absent(&holder) {
        return Decision::unchanged(());
    }

    let add_one = |id: &TopicIdPartition| {
        let mut state = image.partition(id)?.clone();
        if state.replicas.contains(&holder) || !rewinds::complete(&state).all(is_absent) {
            return None;
        }

        state.replicas.push(holder);
        state.isr.clear();
        state.leader = NO_LEADER;
        state.leader_epoch += 1;
        state.partition_epoch += 1;

        // The comparison begins when this broker has told what it has, even if all others have nothing.
        let rare = state.rare.get_or_insert_default();
        rare.eligible_leader_replicas.clear();
        rare.last_known_elr = Replicas::from_slice(&[holder]);
        Some(Record::PartitionChanged { topic_id: id.topic_id, partition: id.partition, state })
    };
    let mut records: Vec<Record> = copies.iter().filter_map(add_one).collect();

    // A removed node only idles. This one must hand its records over first.
    if !records.is_empty() && image.node_mark(holder) == Some(NodeMark::Removed) {
        records.push(BalanceChange::Mark { id: holder, mark: Some(NodeMark::Leaving(Consent::default())) }.into());
    }
    Decision { records, reply: () }
}
