//! Creates and deletes topics (Kafka's `ReplicationControlManager`).

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use uuid::Uuid;

use super::configs::{self, ConfigChange, ConfigOp};
use super::partitions::validate_manual_assignment;
use super::{ApiError, ConfigRules, Decision, PartitionQuota, Randomness};
use crate::cluster::decide::placement::{usable_brokers, with_room};
use crate::cluster::metadata::balance::{BalanceChange, WantedFactor};
use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::once_compacted;
use crate::cluster::metadata::record::{ConfigResource, PartitionState, Record, Replicas};
use crate::types::BrokerId;
use crate::types::placement::place;
use crate::types::topic_name::validate_topic_name;

/// Kafka's maximum number of partitions in one request (`MAX_PARTITIONS_PER_BATCH`).
pub const MAX_PARTITIONS_PER_REQUEST: i64 = 10_000;

/// The sizes of a topic if the request does not contain them (KIP-464): the brokers' `num.partitions` and
/// `default.replication.factor`.
#[derive(Clone, Copy, Debug)]
pub struct TopicDefaults {
    pub partitions: i32,
    pub replication_factor: i16,
    /// Whether the configuration sets the factor. If not, balancing lets the topic grow.
    pub is_factor_chosen: bool,
}

/// Additional inputs for creating topics.
pub struct TopicCreation<'a> {
    pub defaults: TopicDefaults,
    pub rules: &'a dyn ConfigRules,
    pub random: &'a mut dyn Randomness,
    /// These brokers get replicas only if the others are too few.
    pub nearly_full: &'a [BrokerId],
    pub validate_only: bool,
    pub quota: PartitionQuota,
}

/// Creates topics. The names in `topics` must be distinct; the caller answers duplicates. The results are in the same
/// order.
///
/// # Errors
/// When the whole request is refused.
pub fn create(
    image: &MetadataImage,
    topics: &[CreatableTopic],
    mut how: TopicCreation<'_>,
) -> Result<Decision<Vec<CreatableTopicResult>>, ApiError> {
    check_total_partitions(topics, how.defaults)?;
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(topics.len());
    for topic in topics {
        let result = create_one(image, topic, &mut how, &mut records)
            .unwrap_or_else(|error| not_created(topic.name.clone(), error));
        reply.push(result);
    }
    if how.validate_only {
        records.clear();
    }
    Ok(Decision { records, reply })
}

fn check_total_partitions(topics: &[CreatableTopic], defaults: TopicDefaults) -> Result<(), ApiError> {
    let total: i64 = topics
        .iter()
        .map(|topic| match (topic.assignments.len(), topic.num_partitions) {
            (0, -1) => i64::from(defaults.partitions),
            (0, count) => i64::from(count.max(0)),
            (assigned, _) => i64::try_from(assigned).unwrap_or(i64::MAX),
        })
        .fold(0, i64::saturating_add);
    if total > MAX_PARTITIONS_PER_REQUEST {
        return Err(ApiError::new(
            ResponseError::PolicyViolation,
            "Excessively large number of partitions per request.",
        ));
    }
    Ok(())
}

/// Adds one topic's records, or none if it is refused.
fn create_one(
    image: &MetadataImage,
    topic: &CreatableTopic,
    how: &mut TopicCreation<'_>,
    records: &mut Vec<Record>,
) -> Result<CreatableTopicResult, ApiError> {
    let name: Arc<str> = topic.name.as_str().into();
    check_name(image, &name)?;
    let overrides = creation_configs(&topic.configs)?;
    let resource = ConfigResource::topic(name.clone());
    let changes: BTreeMap<Arc<str>, ConfigChange> = overrides
        .iter()
        .map(|(key, value)| (key.clone(), ConfigChange { op: ConfigOp::Set, value: Some(value.clone()) }))
        .collect();
    let config_records = configs::alter_new_topic(image, how.rules, &resource, &changes)?;
    let partitions = if topic.assignments.is_empty() {
        placed_partitions(image, topic, how)?
    } else {
        assigned_partitions(image, topic)?
    };
    (how.quota)(partitions.len())?;
    let id = how.random.topic_id();
    let result = created_result(image, topic, id, &partitions, &overrides, how.rules);
    records.push(Record::TopicCreated { id, name, partitions });
    records.extend(config_records);

    if !topic.assignments.is_empty() {
        records.extend(image.pin(id, 0..result.num_partitions));
    } else if topic.replication_factor == -1 && !how.defaults.is_factor_chosen && image.can_balance() {
        // Also while balancing is off: a single node may become a cluster.
        records.push(BalanceChange::Factor { topic_id: id, wanted: Some(WantedFactor::Automatic) }.into());
    }
    Ok(result)
}

fn check_name(image: &MetadataImage, name: &Arc<str>) -> Result<(), ApiError> {
    // Kafka checks for an existing topic last, but this error has priority.
    if image.topic(name).is_some() {
        return Err(ApiError::new(ResponseError::TopicAlreadyExists, format!("Topic '{name}' already exists.")));
    }
    validate_topic_name(name).map_err(|message| ApiError::new(ResponseError::InvalidTopicException, message))?;
    match image.similar_topic(name) {
        Some(other) => Err(ApiError::new(
            ResponseError::InvalidTopicException,
            format!("Topic '{name}' collides with existing topic: {other}"),
        )),
        None => Ok(()),
    }
}

fn creation_configs(configs: &[CreatableTopicConfig]) -> Result<Configs, ApiError> {
    let nulls: Vec<&str> =
        configs.iter().filter(|config| config.value.is_none()).map(|config| config.name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(ApiError::new(
            ResponseError::InvalidConfig,
            format!("Null value not supported for topic configs: {}", nulls.join(",")),
        ));
    }
    Ok(configs
        .iter()
        .filter_map(|config| Some((config.name.as_str().into(), config.value.as_ref()?.as_str().into())))
        .collect())
}

fn assigned_partitions(image: &MetadataImage, topic: &CreatableTopic) -> Result<Vec<PartitionState>, ApiError> {
    let refuse = |error, message: String| Err(ApiError::new(error, message));
    if topic.replication_factor != -1 {
        return refuse(
            ResponseError::InvalidRequest,
            "A manual partition assignment was specified, but replication factor was not set to -1.".to_owned(),
        );
    }
    if topic.num_partitions != -1 {
        return refuse(
            ResponseError::InvalidRequest,
            "A manual partition assignment was specified, but numPartitions was not set to -1.".to_owned(),
        );
    }
    let mut by_index: HashMap<i32, PartitionState> = HashMap::new();
    let mut replication_factor = None;
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if by_index.contains_key(&index) {
            return refuse(
                ResponseError::InvalidReplicaAssignment,
                format!("Found multiple manual partition assignments for partition {index}"),
            );
        }
        let replicas: Replicas = assignment.broker_ids.iter().map(|id| id.0).collect();
        validate_manual_assignment(image, &replicas, replication_factor)?;
        replication_factor = Some(replicas.len());
        by_index.insert(index, manual_partition(image, index, replicas)?);
    }
    let mut partitions = Vec::with_capacity(by_index.len());
    for index in 0..i32::try_from(by_index.len()).unwrap_or(i32::MAX) {
        let Some(partition) = by_index.remove(&index) else {
            return refuse(
                ResponseError::InvalidReplicaAssignment,
                "partitions should be a consecutive 0-based integer sequence".to_owned(),
            );
        };
        partitions.push(partition);
    }
    Ok(partitions)
}

/// A partition on brokers chosen by a client.
pub(super) fn manual_partition(
    image: &MetadataImage,
    index: i32,
    replicas: Replicas,
) -> Result<PartitionState, ApiError> {
    let isr = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
    PartitionState::new(replicas, isr).ok_or_else(|| {
        ApiError::new(
            ResponseError::InvalidReplicaAssignment,
            format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in controlled shutdown."
            ),
        )
    })
}

/// Partitions on brokers chosen by the placement.
pub(super) fn place_partitions(
    image: &MetadataImage,
    count: usize,
    replication_factor: i16,
    nearly_full: &[BrokerId],
    random: &mut dyn Randomness,
) -> Result<Vec<PartitionState>, ApiError> {
    let unable = |why: &dyn std::fmt::Display| {
        ApiError::new(
            ResponseError::InvalidReplicationFactor,
            format!("Unable to replicate the partition {replication_factor} time(s): {why}"),
        )
    };
    let brokers = with_room(usable_brokers(image), nearly_full, usize::try_from(replication_factor).unwrap_or(1));
    let placed = place(&brokers, count, replication_factor, random).map_err(|error| unable(&error))?;
    placed
        .into_iter()
        .map(|replicas| {
            let isr = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
            PartitionState::new(replicas, isr)
                .ok_or_else(|| unable(&"All brokers are currently fenced or in controlled shutdown."))
        })
        .collect()
}

fn placed_partitions(
    image: &MetadataImage,
    topic: &CreatableTopic,
    how: &mut TopicCreation<'_>,
) -> Result<Vec<PartitionState>, ApiError> {
    let replication_factor = match topic.replication_factor {
        -1 if !how.defaults.is_factor_chosen && image.is_balancing() => {
            let replicas = usable_brokers(image).len().clamp(1, WantedFactor::Automatic.replicas());
            i16::try_from(replicas).unwrap_or(1)
        }
        -1 => how.defaults.replication_factor,
        factor if factor < 1 => {
            return Err(ApiError::new(
                ResponseError::InvalidReplicationFactor,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            ));
        }
        factor => factor,
    };
    let count = match topic.num_partitions {
        -1 => how.defaults.partitions,
        count if count < 1 => {
            return Err(ApiError::new(
                ResponseError::InvalidPartitions,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }
        count => count,
    };
    place_partitions(image, usize::try_from(count).unwrap_or(0), replication_factor, how.nearly_full, how.random)
}

fn created_result(
    image: &MetadataImage,
    topic: &CreatableTopic,
    id: Uuid,
    partitions: &[PartitionState],
    overrides: &Configs,
    rules: &dyn ConfigRules,
) -> CreatableTopicResult {
    let configs = rules
        .effective_topic_configs(image, overrides)
        .into_iter()
        .map(|config| {
            CreatableTopicConfigs::default()
                .with_name(StrBytes::from_string(config.name))
                .with_value(if config.sensitive { None } else { config.value.map(StrBytes::from_string) })
                .with_read_only(config.read_only)
                .with_config_source(config.source)
                .with_is_sensitive(config.sensitive)
        })
        .collect();
    let replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len());
    CreatableTopicResult::default()
        .with_name(topic.name.clone())
        .with_topic_id(id)
        .with_error_message(None)
        .with_num_partitions(i32::try_from(partitions.len()).unwrap_or(i32::MAX))
        .with_replication_factor(i16::try_from(replication_factor).unwrap_or(i16::MAX))
        .with_configs(Some(configs))
}

/// The result for a topic that is not created.
pub fn not_created(name: TopicName, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
        .with_error_code(error.error.code())
        .with_error_message(error.message.map(StrBytes::from_string))
}

/// A topic in a DeleteTopics request. The caller has already answered duplicates.
#[derive(Clone, Debug)]
pub enum DeletionTarget {
    Name(TopicName),
    Id(Uuid),
}

/// The result for one [`DeletionTarget`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// `None` if the id is unknown.
    pub name: Option<TopicName>,
    /// Nil when a name is not known.
    pub id: Uuid,
    pub error: Option<ApiError>,
}

/// Deletes topics. The results are in the order of `targets`, with the errors of Kafka's `ControllerApis.deleteTopics`.
pub fn delete(image: &MetadataImage, targets: &[DeletionTarget], mut quota: PartitionQuota) -> Decision<Vec<Deleted>> {
    let ids: Vec<Uuid> = targets
        .iter()
        .filter_map(|target| match target {
            DeletionTarget::Id(id) => Some(*id),
            DeletionTarget::Name(_) => None,
        })
        .collect();
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(targets.len());
    // An id whose topic also appears by name is refused, and the topic is not deleted.
    let named_twice: Vec<Uuid> = targets
        .iter()
        .filter_map(|target| match target {
            DeletionTarget::Name(name) => image.topic_id(name.as_str()).filter(|id| ids.contains(id)),
            DeletionTarget::Id(_) => None,
        })
        .collect();
    for target in targets {
        let deleted = match target {
            DeletionTarget::Name(name) => match image.topic_id(name.as_str()) {
                None => Deleted {
                    name: Some(name.clone()),
                    id: Uuid::nil(),
                    error: Some(ApiError::new(
                        ResponseError::UnknownTopicOrPartition,
                        "This server does not host this topic-partition.",
                    )),
                },
                Some(id) if named_twice.contains(&id) => Deleted {
                    name: Some(name.clone()),
                    id,
                    error: Some(ApiError::new(
                        ResponseError::InvalidRequest,
                        "The provided topic name maps to an ID that was already supplied.",
                    )),
                },
                Some(id) => {
                    let error = delete_one(image, id, &mut quota, &mut records).err();
                    Deleted { name: Some(name.clone()), id, error }
                }
            },
            DeletionTarget::Id(id) if named_twice.contains(id) => continue,
            DeletionTarget::Id(id) => match image.topic_name(id) {
                None => Deleted {
                    name: None,
                    id: *id,
                    error: Some(ApiError::new(
                        ResponseError::UnknownTopicId,
                        "This server does not host this topic ID.",
                    )),
                },
                Some(name) => {
                    let error = delete_one(image, *id, &mut quota, &mut records).err();
                    let name = TopicName(StrBytes::from_string(name.to_string()));
                    Deleted { name: Some(name), id: *id, error }
                }
            },
        };
        reply.push(deleted);
    }
    Decision { records, reply }
}

fn delete_one(
    image: &MetadataImage,
    id: Uuid,
    quota: &mut PartitionQuota,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    quota(image.topic_by_id(&id).map_or(0, |topic| topic.partitions.len()))?;
    let deleted = Record::TopicDeleted { id };
    records.extend(once_compacted::follow(image, &deleted));
    records.extend(super::archives::forget_notes(image, id));
    records.push(deleted);
    Ok(())
}
