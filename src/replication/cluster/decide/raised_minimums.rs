//! The topics whose `min.insync.replicas` was raised while too few replicas were in sync. Their newest records have only
//! as many copies as the earlier value demanded, so no election may count on more (`log_ends.rs`).
//!
//! A partition with fewer replicas than that setting needs only those. So a new replica can raise its minimum too.

use std::collections::BTreeMap;
use uuid::Uuid;

use super::rewinds::complete;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::change::MIN_IN_SYNC;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{ConfigResource, PartitionState, Record};

/// No topic can have this name, so no client reaches its configuration. The keys are topic ids.
const RESOURCE_NAME: &str = "raised minimums";

/// The topic's minimum before it was raised.
pub(super) fn earlier(image: &MetadataImage, topic_id: Uuid) -> Option<usize> {
    image.configs(&ConfigResource::topic(RESOURCE_NAME))?.get(topic_id.to_string().as_str())?.parse().ok()
}

fn has_too_few(image: &MetadataImage, topic: &Topic) -> bool {
    let needed = image.stored_min_in_sync(topic).unwrap_or(0);
    topic.partitions.iter().any(|state| state.isr.len() < needed.min(state.replicas.len()))
}

fn set(topic_id: &str, count: Option<usize>) -> Record {
    let value = count.map(|count| count.to_string().into());
    Record::ConfigChanged { resource: ConfigResource::topic(RESOURCE_NAME), key: topic_id.into(), value }
}

/// What must be committed together with these changes of configurations.
pub(super) fn follow(image: &MetadataImage, records: &[Record]) -> Vec<Record> {
    let is_of_minimum = |record: &Record| matches!(record, Record::ConfigChanged { key, .. } if **key == *MIN_IN_SYNC);
    if !records.iter().any(is_of_minimum) {
        return Vec::new();
    }
    let mut after = image.clone();
    let Ok(()) = apply(&mut after, records, &mut Delta::default()) else { return Vec::new() };

    let note = |topic: &Topic| {
        let before = image.stored_min_in_sync(topic)?;
        let is_lowest = earlier(image, topic.id).is_none_or(|earlier| before < earlier);
        let is_raised = after.stored_min_in_sync(topic) > Some(before);
        (is_raised && is_lowest && has_too_few(&after, topic)).then(|| set(&topic.id.to_string(), Some(before)))
    };
    image.topics().filter_map(|topic| note(topic)).collect()
}

/// What must be committed together with these reassignments. One that replaces another may no longer list a partial
/// copy as being added. One that drops a replica may drop one of the few that had the newest records.
pub(super) fn follow_reassignments(image: &MetadataImage, records: &[Record]) -> Vec<Record> {
    let old_replicas = |state: &PartitionState| state.replicas.len().saturating_sub(state.adding().len());

    let mut lowest = BTreeMap::new();
    for record in records {
        let Record::PartitionChanged { topic_id, partition, state: after } = record else { continue };
        let Some(topic) = image.topic_by_id(topic_id) else { continue };
        let Some(before) = topic.partition(*partition) else { continue };
        let mut copies = old_replicas(before);
        if before.replicas.iter().any(|id| !after.replicas.contains(id)) {
            copies = copies.min(complete(after).count().max(1));
        }

        let counted = lowest.get(topic_id).copied().or(earlier(image, *topic_id)).or(image.stored_min_in_sync(topic));
        let needed = counted.unwrap_or(0).min(old_replicas(after));
        if copies < needed && after.isr.len() < needed {
            lowest.insert(*topic_id, copies);
        }
    }
    lowest.into_iter().map(|(topic_id, count)| set(&topic_id.to_string(), Some(count))).collect()
}

/// Forgets the topics that have enough replicas in sync by now, or are deleted.
pub(super) fn forget_settled(image: &MetadataImage) -> Vec<Record> {
    let noted = image.configs(&ConfigResource::topic(RESOURCE_NAME)).into_iter().flat_map(|all| all.iter());
    let is_settled = |topic_id: &str| {
        let topic = topic_id.parse().ok().and_then(|id| image.topic_by_id(&id));
        topic.is_none_or(|topic| !has_too_few(image, topic))
    };
    noted.filter(|(topic_id, _)| is_settled(topic_id)).map(|(topic_id, _)| set(topic_id, None)).collect()
}
