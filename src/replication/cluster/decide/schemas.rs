//! What the quorum decides for the schema registry.

use kafka_protocol::error::ResponseError;

use super::{ApiError, Decision};
use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::record::{ConfigResource, ResourceKind};
use crate::cluster::metadata::schema_ids::{SchemaIds, UsedId};
use crate::types::topic_name::SCHEMAS_TOPIC;

/// The ids must be of different contexts.
pub fn use_ids(image: &MetadataImage, ids: &[UsedId], now_ms: i64) -> Decision<()> {
    let known = SchemaIds::of(image);
    let current = ids.iter().filter(|used| !known.is_outdated(used) && !known.is_taken(used));
    let mut records: Vec<_> = current.flat_map(|used| known.records_for(used)).collect();
    if !records.is_empty() {
        records.extend(known.records_for_clock(ids, now_ms));
    }
    Decision { records, reply: () }
}

/// Commands for all topics also meet `_schemas`, which Kafka's tools do not count as internal.
pub(super) fn check_more_partitions(topic: &str) -> Result<(), ApiError> {
    if topic != SCHEMAS_TOPIC {
        return Ok(());
    }
    let message = "The topic _schemas gets no more partitions, because the schema registry needs its records in one \
        order. Leave this topic out.";
    Err(ApiError::new(ResponseError::InvalidPartitions, message))
}

/// Whether a topic's own configuration keeps retention away, whatever the brokers' defaults are.
pub fn is_only_compacted(configs: &Configs) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.split(',').all(|item| item.trim() == "compact"))
}

pub(super) fn check_policy(resource: &ConfigResource, before: &Configs, after: &Configs) -> Result<(), ApiError> {
    let is_store = resource.kind == ResourceKind::Topic && *resource.name == *SCHEMAS_TOPIC;
    if is_store && is_only_compacted(before) && !is_only_compacted(after) {
        let message = "The topic _schemas must keep cleanup.policy=compact, or retention would delete the registry's \
            schemas. Leave this topic out. To remove schemas, delete their subjects in the registry.";
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    }
    Ok(())
}
