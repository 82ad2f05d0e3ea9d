//! Finds the positions of share groups that Kafka would reset.
//!
//! A position is in `__share_group_state`, and the group's list of partitions is in `__consumer_offsets`. A partition that
//! the list has lost is initialized again when a member joins. Ottla then keeps the position, but Kafka replaces it.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Runtime;

use super::back::{Replica, replicas};
use super::{RecordsError, at};
use crate::cluster::MetadataImage;
use crate::coordinator::partition_for;
use crate::group::consumer::change::Loaded as GroupRecord;
use crate::group::share::ShareChange;
use crate::group::share::topics::ShareTopics;
use crate::protocol::records::RecordReader;
use crate::share::records::Loaded as StateRecord;
use crate::store::RecordStore;
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;
use crate::types::share_partition::{NOT_BEGUN, SharePartitionId};
use crate::types::topic_name::{GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC};
use crate::types::{LeaderEpoch, TopicIdPartition};
use crate::{group, share};

type Positions = BTreeSet<SharePartitionId>;
/// By the id of their group.
type Lists = HashMap<Arc<str>, Arc<ShareTopics>>;

/// It judges a position only if these stores also have the partition of its group.
///
/// # Errors
/// A store cannot be read.
pub fn unlisted_positions(stores: &[Arc<dyn RecordStore>], image: &MetadataImage) -> Result<Positions, RecordsError> {
    let Some((states, groups)) = image.topic(SHARE_GROUP_STATE_TOPIC).zip(image.topic(GROUP_METADATA_TOPIC)) else {
        return Ok(Positions::new());
    };
    let replicas = replicas(stores)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(Path::new(GROUP_METADATA_TOPIC)))?;

    // On a running node, the order matters: a partition is in the list before a member gets a position there.
    let mut positions = Positions::new();
    for replica in states.partitions_by_id().filter_map(|(id, _)| replicas.get(&id)) {
        replay(&runtime, replica, &mut |key, value| note_position(&mut positions, key, value))?;
    }
    positions
        .retain(|id| image.partition(&TopicIdPartition { topic_id: id.topic_id, partition: id.partition }).is_some());

    let mut unlisted = Positions::new();
    for (id, _) in groups.partitions_by_id() {
        let is_here = |one: &&SharePartitionId| partition_for(&one.group_id, groups.partition_count()) == id.partition;
        let mut here = positions.iter().filter(is_here).peekable();
        let Some(replica) = replicas.get(&id).filter(|_| here.peek().is_some()) else { continue };

        let mut lists = Lists::new();
        replay(&runtime, replica, &mut |key, value| note_list(&mut lists, key, value))?;
        unlisted.extend(here.filter(|one| !is_listed(&lists, one)).cloned());
    }
    Ok(unlisted)
}

/// A position that somebody has begun to delete counts as listed.
fn is_listed(lists: &Lists, id: &SharePartitionId) -> bool {
    let list = lists.get(&id.group_id);
    list.is_some_and(|list| list.has_begun(&id.topic_id, id.partition) || list.ending.contains_key(&id.topic_id))
}

fn note_position(positions: &mut Positions, key: &[u8], value: Option<&[u8]>) {
    let Ok(Some((id, record))) = share::records::read(key, value) else { return };
    let has_position = match record {
        StateRecord::Snapshot(state) => state.start_offset != NOT_BEGUN,
        StateRecord::Update(update) => update.start_offset != NOT_BEGUN || positions.contains(&id),
        StateRecord::Removed => false,
    };

    if has_position {
        positions.insert(id);
    } else {
        positions.remove(&id);
    }
}

fn note_list(lists: &mut Lists, key: &[u8], value: Option<&[u8]>) {
    if let Ok(Some((group_id, GroupRecord::Change(ShareChange::Topics(list))))) =
        group::share::records::parse(key, value)
    {
        lists.insert(group_id, list);
    }
}

type Apply<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>);

/// Gives it the key and the value of each record.
pub(super) fn replay(runtime: &Runtime, replica: &Replica<'_>, apply: Apply<'_>) -> Result<(), RecordsError> {
    replay_since(runtime, replica, LeaderEpoch::MIN, apply)
}

/// Leaves out what the leaders before `first_epoch` have written.
pub(super) fn replay_since(
    runtime: &Runtime,
    replica: &Replica<'_>,
    first_epoch: LeaderEpoch,
    apply: Apply<'_>,
) -> Result<(), RecordsError> {
    replica.has_batch(runtime, replica.row.log_end_offset, &mut |batch| {
        let header = &batch.header;
        if header.attributes.is_control() || header.record_count == 0 || header.leader_epoch < first_epoch {
            return Ok(false);
        }

        let mut records = RecordReader::new(batch, DECOMPRESSED_BATCH_MAX_BYTES)?;
        while let Some(record) = records.next() {
            let record = record?;
            apply(record.key.unwrap_or_default(), record.value);
        }
        Ok(false)
    })?;
    Ok(())
}
