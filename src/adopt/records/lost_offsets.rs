//! Finds the partitions of `__consumer_offsets` that may have lost commits.
//!
//! Ottla tells their groups the log start where they have no offset. Kafka tells them nothing, and they may skip records.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Runtime;

use super::back::{Replica, replicas};
use super::share_lists::replay;
use super::{RecordsError, at};
use crate::cluster::MetadataImage;
use crate::group::records::{Key, parse_key};
use crate::group::shard::LOSS_MARK_PREFIX;
use crate::replica::rows;
use crate::store::RecordStore;
use crate::store::check::GAP_IS_RECORDED;
use crate::types::TopicIdPartition;
use crate::types::topic_name::GROUP_METADATA_TOPIC;

/// # Errors
/// A store cannot be read.
pub fn lost_offsets(
    stores: &[Arc<dyn RecordStore>],
    image: &MetadataImage,
) -> Result<Vec<TopicIdPartition>, RecordsError> {
    let Some(topic) = image.topic(GROUP_METADATA_TOPIC) else { return Ok(Vec::new()) };
    let replicas = replicas(stores)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(Path::new(GROUP_METADATA_TOPIC)))?;

    let mut found = Vec::new();
    for (id, state) in topic.partitions_by_id() {
        let Some(replica) = replicas.get(&id) else { continue };
        if has_unmarked_loss(replica, state.replicas.len())? || has_loss_mark(&runtime, replica)? {
            found.push(id);
        }
    }
    Ok(found)
}

/// Whether no coordinator has run since `ottla store repair`, or since this replica has noted a loss.
fn has_unmarked_loss(replica: &Replica<'_>, replica_count: usize) -> Result<bool, RecordsError> {
    let stored = rows::read(replica.store, replica.row.local_id)?;
    let is_repaired = stored.number(rows::GAP).is_some() && stored.number(GAP_IS_RECORDED).is_none();
    Ok((is_repaired && replica_count == 1) || stored.number(rows::UNMARKED_LOSS).is_some())
}

fn has_loss_mark(runtime: &Runtime, replica: &Replica<'_>) -> Result<bool, RecordsError> {
    let mut marks = BTreeSet::new();
    replay(runtime, replica, &mut |key, value| {
        let Ok(Key::Offset { group, topic: GROUP_METADATA_TOPIC, .. }) = parse_key(key) else { return };
        if value.is_none() {
            marks.remove(group);
        } else if group.starts_with(LOSS_MARK_PREFIX) {
            marks.insert(group.to_owned());
        }
    })?;
    Ok(!marks.is_empty())
}
