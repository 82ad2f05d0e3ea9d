//! Changes dynamic configurations (Kafka's `ConfigurationControlManager` and `ControllerConfigurationValidator`).
//!
//! Each resource's changes are made completely or not at all. [`ConfigRules`] knows the keys and their valid values.

use kafka_protocol::error::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApiError, ConfigRules, Decision};
use crate::cluster::metadata::change::MIN_IN_SYNC;
use crate::cluster::metadata::image::{Configs, MetadataImage};
use crate::cluster::metadata::record::{ConfigResource, Record, ResourceKind};
use crate::cluster::metadata::{leftover_settings, once_compacted};
use crate::config::disk_full;
use crate::types::topic_name::validate_topic_name;

/// Kafka's maximum length of a value, in UTF-16 units.
const MAX_VALUE_CHARS: usize = 32_767;

/// Kafka's `AlterConfigOp.OpType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOp {
    Set,
    Delete,
    Append,
    Subtract,
}

impl ConfigOp {
    pub fn code(self) -> i8 {
        match self {
            Self::Set => 0,
            Self::Delete => 1,
            Self::Append => 2,
            Self::Subtract => 3,
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    pub op: ConfigOp,
    /// Ignored by [`ConfigOp::Delete`].
    pub value: Option<Arc<str>>,
}

pub type ConfigChanges = BTreeMap<Arc<str>, ConfigChange>;

/// The result for each resource, in the order of the request.
pub type ConfigResults = Vec<(ConfigResource, Result<(), ApiError>)>;

/// IncrementalAlterConfigs (KIP-339). The resources must be distinct.
pub fn incremental_alter(
    image: &MetadataImage,
    rules: &dyn ConfigRules,
    resources: &[(ConfigResource, ConfigChanges)],
    validate_only: bool,
) -> Decision<ConfigResults> {
    collect(image, resources, validate_only, |resource, changes| {
        let values = changed_values(image, rules, resource, changes)?;
        let after = validate(image, rules, resource, &values, &[])?;
        check_exists(image, rules, resource)?;
        drop(after);
        Ok(records(resource, values))
    })
}

/// AlterConfigs, the old API: keys that are not in the request are removed. The resources must be distinct.
pub fn legacy_alter(
    image: &MetadataImage,
    rules: &dyn ConfigRules,
    resources: &[(ConfigResource, BTreeMap<Arc<str>, Option<Arc<str>>>)],
    validate_only: bool,
) -> Decision<ConfigResults> {
    collect(image, resources, validate_only, |resource, wanted| {
        let empty = Configs::new();
        let current = image.configs(resource).map_or(&empty, |configs| configs);
        let values: Vec<_> = wanted
            .iter()
            .filter(|(key, value)| must_write(resource, current.get(*key), value.as_ref()))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let removed: Vec<Arc<str>> = current
            .iter()
            .filter(|(key, value)| !wanted.contains_key(*key) && !outlasts_legacy_alter(key, value))
            .map(|(key, _)| key.clone())
            .collect();
        validate(image, rules, resource, &values, &removed)?;
        check_exists(image, rules, resource)?;
        let mut all = records(resource, values);
        all.extend(records(resource, removed.into_iter().map(|key| (key, None)).collect()));
        Ok(all)
    })
}

/// Tools for Kafka do not know this key, and may not send it back. Without it, a full disk could delete records.
fn outlasts_legacy_alter(key: &str, value: &str) -> bool {
    key == disk_full::POLICY && value.trim() == "refuse"
}

/// Sets the default `min.insync.replicas` of all brokers, unless it is at least as high already.
pub fn raise_default_min_in_sync(image: &MetadataImage, count: i32) -> Decision<ConfigResults> {
    collect(image, &[(ConfigResource::all_brokers(), ())], false, |resource, ()| {
        let stored = image.configs(resource).and_then(|configs| configs.get(MIN_IN_SYNC)?.trim().parse().ok());
        if count <= stored.unwrap_or(1) {
            return Ok(Vec::new());
        }
        Ok(records(resource, vec![(MIN_IN_SYNC.into(), Some(count.to_string().into()))]))
    })
}

/// Checks the configuration of a topic that the same decision creates.
///
/// # Errors
/// As for other alterations, except that the topic need not exist.
pub fn alter_new_topic(
    image: &MetadataImage,
    rules: &dyn ConfigRules,
    resource: &ConfigResource,
    changes: &ConfigChanges,
) -> Result<Vec<Record>, ApiError> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    let values = changed_values(image, rules, resource, changes)?;
    validate(image, rules, resource, &values, &[])?;
    Ok(records(resource, values))
}

fn collect<C>(
    image: &MetadataImage,
    resources: &[(ConfigResource, C)],
    validate_only: bool,
    mut alter: impl FnMut(&ConfigResource, &C) -> Result<Vec<Record>, ApiError>,
) -> Decision<ConfigResults> {
    let mut records = Vec::new();
    let mut reply = Vec::with_capacity(resources.len());
    for (resource, changes) in resources {
        let result = alter(resource, changes).map(|new| records.extend(new));
        reply.push((resource.clone(), result));
    }
    if validate_only {
        records.clear();
    }
    let noted: Vec<Record> = records.iter().filter_map(|record| once_compacted::follow(image, record)).collect();
    records.extend(noted);
    let unmarked: Vec<Record> = records.iter().filter_map(|record| leftover_settings::follow(image, record)).collect();
    records.extend(unmarked);
    records.extend(super::raised_minimums::follow(image, &records));
    records.extend(super::archives::fence_clearing(image, &records));
    if image.keeps_elr() {
        let cleared: Vec<Record> = records.iter().filter_map(|record| clears_eligible(image, record)).collect();
        records.extend(cleared);
    }
    Decision { records, reply }
}

/// Eligible leader replicas have all records only as long as `min.insync.replicas` stays the same.
fn clears_eligible(image: &MetadataImage, record: &Record) -> Option<Record> {
    match record {
        Record::ConfigChanged { resource, key, .. } if &**key == MIN_IN_SYNC => {
            Some(Record::EligibleReplicasCleared { topic_id: image.topic_id(&resource.name) })
        }
        _ => None,
    }
}

/// While there are eligible leader replicas, all nodes must know the same `min.insync.replicas`.
fn check_min_in_sync(
    image: &MetadataImage,
    resource: &ConfigResource,
    values: &Values,
    removed: &[Arc<str>],
) -> Result<(), ApiError> {
    if resource.kind != ResourceKind::Broker || !image.keeps_elr() {
        return Ok(());
    }
    let is_removed = removed.iter().any(|key| &**key == MIN_IN_SYNC);
    let change = values.iter().find(|(key, _)| &**key == MIN_IN_SYNC);
    let refuse = |what: &str| {
        let message = format!("{what} while ELR is enabled.");
        Err(ApiError::new(ResponseError::InvalidConfig, message))
    };
    // An adoption can leave a value for one broker.
    let is_of_one_broker = !resource.name.is_empty();
    let is_set = image.configs(resource).is_some_and(|configs| configs.contains_key(MIN_IN_SYNC));
    match change {
        Some((_, None)) if is_of_one_broker && is_set => Ok(()),
        Some(_) if is_of_one_broker => refuse("Broker-level min.insync.replicas cannot be altered"),
        Some((_, None)) => refuse("Cluster-level min.insync.replicas cannot be removed"),
        None if is_removed => refuse("Cluster-level min.insync.replicas cannot be removed"),
        _ => Ok(()),
    }
}

/// Brokers reload files such as a key store even if the path is the same, so such a record is always written
/// (KAFKA-14136).
fn must_write(resource: &ConfigResource, current: Option<&Arc<str>>, wanted: Option<&Arc<str>>) -> bool {
    current != wanted || resource.kind == ResourceKind::Broker
}

/// People who set the value that the controller has chosen want it to stay.
fn is_provisional(image: &MetadataImage, resource: &ConfigResource, key: &str) -> bool {
    let topic_id = image.topic_id(&resource.name).filter(|_| resource.kind == ResourceKind::Topic);
    key == MIN_IN_SYNC && topic_id.is_some_and(|id| image.has_provisional_min_in_sync(&id))
}

type Values = Vec<(Arc<str>, Option<Arc<str>>)>;

fn records(resource: &ConfigResource, values: Values) -> Vec<Record> {
    values.into_iter().map(|(key, value)| Record::ConfigChanged { resource: resource.clone(), key, value }).collect()
}

/// The new values of the changed keys.
fn changed_values(
    image: &MetadataImage,
    rules: &dyn ConfigRules,
    resource: &ConfigResource,
    changes: &ConfigChanges,
) -> Result<Values, ApiError> {
    let current = image.configs(resource);
    let mut values = Vec::new();
    for (key, change) in changes {
        let before = current.and_then(|configs| configs.get(key));
        let after = match change.op {
            ConfigOp::Set => change.value.clone(),
            ConfigOp::Delete => None,
            ConfigOp::Append | ConfigOp::Subtract => Some(changed_list(rules, resource, key, before, change)?),
        };
        if must_write(resource, before, after.as_ref()) || is_provisional(image, resource, key) {
            values.push((key.clone(), after));
        }
    }
    Ok(values)
}

fn changed_list(
    rules: &dyn ConfigRules,
    resource: &ConfigResource,
    key: &Arc<str>,
    before: Option<&Arc<str>>,
    change: &ConfigChange,
) -> Result<Arc<str>, ApiError> {
    if !rules.is_list(resource.kind, key) {
        return Err(ApiError::new(
            ResponseError::InvalidConfig,
            format!("Can't {} to key {key} because its type is not LIST.", change.op.name()),
        ));
    }
    let before = before.map(ToString::to_string).or_else(|| rules.default_value(resource.kind, key));
    let mut items: Vec<&str> =
        before.as_deref().unwrap_or_default().split(',').filter(|item| !item.is_empty()).collect();
    for item in change.value.as_deref().unwrap_or_default().split(',') {
        if change.op == ConfigOp::Subtract {
            if let Some(position) = items.iter().position(|other| *other == item) {
                items.remove(position);
            }
        } else if !items.contains(&item) {
            items.push(item);
        }
    }
    Ok(items.join(",").into())
}

/// Checks the resource's configuration after these changes, and returns `values`.
fn validate(
    image: &MetadataImage,
    rules: &dyn ConfigRules,
    resource: &ConfigResource,
    values: &Values,
    removed: &[Arc<str>],
) -> Result<Configs, ApiError> {
    let empty = Configs::new();
    let existing = image.configs(resource).map_or(&empty, |configs| configs);
    let mut after = existing.clone();
    for (key, value) in values {
        match value {
            None => {
                after.remove(key);
            }
            Some(value) if value.encode_utf16().count() > MAX_VALUE_CHARS => {
                return Err(ApiError::new(
                    ResponseError::InvalidConfig,
                    format!(
                        "The configuration value cannot be added because it exceeds the maximum value size of {MAX_VALUE_CHARS} bytes."
                    ),
                ));
            }
            Some(value) => {
                after.insert(key.clone(), value.clone());
            }
        }
    }
    for key in removed {
        after.remove(key);
    }
    validate_resource_name(resource)?;
    super::schemas::check_policy(resource, existing, &after)?;
    check_min_in_sync(image, resource, values, removed)?;
    let exists = resource.kind != ResourceKind::Topic || image.topic(&resource.name).is_some();
    rules.validate(resource, &after, exists.then_some(existing))?;
    super::archives::check_policy(image, resource, &after)?;
    Ok(after)
}

fn validate_resource_name(resource: &ConfigResource) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ResponseError::InvalidRequest, message));
    match resource.kind {
        ResourceKind::Topic if resource.name.is_empty() => invalid("Default topic resources are not allowed."),
        ResourceKind::Topic => validate_topic_name(&resource.name)
            .map_err(|message| ApiError::new(ResponseError::InvalidTopicException, message)),
        ResourceKind::Broker if resource.name.is_empty() => Ok(()),
        ResourceKind::Broker => match resource.name.parse::<i32>() {
            Err(_) => invalid("Unable to parse broker name as a base 10 number."),
            Ok(id) if id < 0 => invalid("Invalid negative broker ID."),
            Ok(_) => Ok(()),
        },
        ResourceKind::Group if resource.name.is_empty() => invalid("Default group resources are not allowed."),
        // The rules for client metrics check the resource's name.
        ResourceKind::Group | ResourceKind::ClientMetrics => Ok(()),
    }
}

/// Kafka's `ConfigResourceExistenceChecker`. Nodes and topics must exist; groups and client metrics are created with
/// their configuration.
fn check_exists(image: &MetadataImage, rules: &dyn ConfigRules, resource: &ConfigResource) -> Result<(), ApiError> {
    match resource.kind {
        ResourceKind::Topic if image.topic(&resource.name).is_none() => Err(ApiError::new(
            ResponseError::UnknownTopicOrPartition,
            format!("The topic '{}' does not exist.", resource.name),
        )),
        ResourceKind::Broker if !resource.name.is_empty() => {
            let known = resource.name.parse().is_ok_and(|id| image.broker(id).is_some() || rules.is_in_quorum(id));
            if known {
                Ok(())
            } else {
                Err(ApiError::new(
                    ResponseError::BrokerIdNotRegistered,
                    format!("No node with id {} found.", resource.name),
                ))
            }
        }
        _ => Ok(()),
    }
}
