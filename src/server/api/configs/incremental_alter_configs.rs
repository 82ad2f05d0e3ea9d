//! IncrementalAlterConfigs v0-1 (KIP-339): sets, deletes, appends to and subtracts from single keys. For each resource,
//! either all changes are made or none.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::broker_loggers;
use super::config_resource::{Alteration, Kind, alter, invalid_request};
use crate::api::Broker;
use crate::api::request::access::Access;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, error_in};
use crate::api::request::meant_topics::MeantTopics;
use crate::api::request::passed_on;
use crate::cluster::decide::configs::{self, ConfigChange, ConfigChanges, ConfigOp, ConfigResults};
use crate::cluster::{ApiError, ConfigResource, Decision, MetadataImage, ResourceKind};
use crate::config::broker::broker_key;
use crate::config::dynamic;
use crate::config::key::{ConfigKey, Kind as ValueKind};

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let validate_only = request.validate_only;
    let prepare = |resource: &AlterConfigsResource, alteration: &Alteration<'_>| {
        prepare(broker, context, resource, alteration, validate_only)
    };
    let after = |resource: &AlterConfigsResource| broker_configs(broker, resource);
    let ask_leader = async |resources| {
        let changes =
            IncrementalAlterConfigsRequest::default().with_resources(resources).with_validate_only(validate_only);
        let answer = passed_on::by_leader(broker, context, &changes).await?;
        Some(answer.responses.into_iter().map(|one| error_in(one.error_code, one.error_message)).collect())
    };
    let topics = request.resources.iter().filter(|resource| resource.resource_type == Kind::Topic.code());
    let meant = MeantTopics::of(topics.map(|topic| (topic.resource_name.as_str(), &topic.unknown_tagged_fields)));
    let access = Access::of(broker, context);
    let errors = alter(
        broker,
        (context, &access),
        &request.resources,
        alteration,
        (prepare, after),
        ask_leader,
        move |image, rules, changes| match refusals(image, &meant, changes) {
            Some(refusals) => Decision::unchanged(refusals),
            None => configs::incremental_alter(image, rules, changes, validate_only),
        },
    );
    let responses = request.resources.iter().zip(errors.await).map(|(resource, error)| {
        let (code, message) = code_and_message(error);
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
            .with_error_code(code)
            .with_error_message(message)
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

/// Refuses all changes if one of them is for a topic that was replaced.
fn refusals(
    image: &MetadataImage,
    meant: &MeantTopics,
    changes: &[(ConfigResource, ConfigChanges)],
) -> Option<ConfigResults> {
    let mut topics = changes.iter().filter(|(resource, _)| resource.kind == ResourceKind::Topic);
    let refusal = topics.find_map(|(topic, _)| meant.check(image, &topic.name).err())?;
    Some(changes.iter().map(|(resource, _)| (resource.clone(), Err(refusal.clone()))).collect())
}

fn alteration(resource: &AlterConfigsResource) -> Alteration<'_> {
    let needs_value = |operation: i8| ConfigOp::from_code(operation) != Some(ConfigOp::Delete);
    let without = resource.configs.iter().filter(|one| needs_value(one.config_operation) && one.value.is_none());
    Alteration {
        kind: Kind::of(resource.resource_type),
        type_code: resource.resource_type,
        name: resource.resource_name.as_str(),
        keys: resource.configs.iter().map(|one| one.name.as_str()).collect(),
        without_value: without.map(|one| one.name.as_str()).collect(),
    }
}

/// The change for the quorum. `None` for loggers, which each broker changes by itself.
fn prepare(
    broker: &Broker,
    context: &RequestContext,
    resource: &AlterConfigsResource,
    alteration: &Alteration<'_>,
    validate_only: bool,
) -> Result<Option<(ConfigResource, ConfigChanges)>, ApiError> {
    if alteration.kind == Some(Kind::BrokerLogger) {
        return broker_loggers::alter(broker, resource, validate_only).map(|()| None);
    }
    let stored = alteration.resource(broker, context, || broker_configs(broker, resource))?;
    let mut changes = ConfigChanges::new();
    for config in &resource.configs {
        let op = operation(config.config_operation)?;
        let value = config.value.as_ref().map(|value| Arc::from(value.as_str()));
        changes.insert(Arc::from(config.name.as_str()), ConfigChange { op, value });
    }
    Ok(Some((stored, changes)))
}

fn operation(code: i8) -> Result<ConfigOp, ApiError> {
    ConfigOp::from_code(code).ok_or_else(|| invalid_request(format!("Unknown operations type {code}")))
}

/// The complete dynamic configuration that the broker would have (`ConfigAdminManager.prepareIncrementalConfigs`).
fn broker_configs(broker: &Broker, resource: &AlterConfigsResource) -> Result<BTreeMap<String, String>, ApiError> {
    let name = resource.resource_name.as_str();
    let stored = ConfigResource::new(ResourceKind::Broker, name);
    let image = broker.cluster.image();
    let config = broker.config();
    let stored = image.configs(&stored);
    let usable = stored.map(|all| dynamic::usable(config.static_settings(), all, !name.is_empty()));
    let mut configs = usable.unwrap_or_default();

    // The broker runs without a stored value that no longer fits, so that must not block a change of other keys.
    let fitted = match name.is_empty() {
        true => config.with_fitting_dynamic(&configs, config.dynamic_broker()),
        false => config.with_fitting_dynamic(config.dynamic_default(), &configs),
    };
    if let Ok((fitted, _)) = fitted {
        let in_force = if name.is_empty() { fitted.dynamic_default() } else { fitted.dynamic_broker() };
        let is_named = |key: &str| resource.configs.iter().any(|change| change.name.as_str() == key);
        configs.retain(|key, _| in_force.contains_key(key) || is_named(key));
    }

    for config in &resource.configs {
        let key = config.name.as_str();
        let value = config.value.as_ref().map(|value| value.as_str()).unwrap_or_default();
        let op = operation(config.config_operation)?;
        let changed = match op {
            ConfigOp::Set => value.to_owned(),
            ConfigOp::Delete => {
                configs.remove(key);
                continue;
            }
            ConfigOp::Append | ConfigOp::Subtract => {
                let default = list_default(key, op)?;
                let before = configs.get(key).cloned().or(default).unwrap_or_default();
                changed_list(&before, value, op)
            }
        };
        configs.insert(key.to_owned(), changed);
    }
    Ok(configs)
}

fn list_default(name: &str, op: ConfigOp) -> Result<Option<String>, ApiError> {
    let invalid = |message: String| ApiError::new(ResponseError::InvalidConfig, message);
    let key: &ConfigKey = broker_key(name).ok_or_else(|| invalid(format!("Unknown config name: {name}")))?;
    if key.kind != ValueKind::List {
        let what = if op == ConfigOp::Append { "append" } else { "subtract" };
        return Err(invalid(format!("Config value {what} is not allowed for config key: {name}")));
    }
    Ok(key.default_value().ok().and_then(|value| value.to_text()))
}

fn changed_list(before: &str, value: &str, op: ConfigOp) -> String {
    let mut entries: Vec<&str> = before.split(',').filter(|entry| !entry.is_empty()).collect();
    for entry in value.split(',') {
        if op == ConfigOp::Subtract {
            if let Some(found) = entries.iter().position(|one| *one == entry) {
                entries.remove(found);
            }
        } else if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    entries.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_grow_and_shrink_without_doubles() {
        assert_eq!(changed_list("delete", "compact,delete", ConfigOp::Append), "delete,compact");
        assert_eq!(changed_list("", "compact", ConfigOp::Append), "compact");
        assert_eq!(changed_list("delete,compact", "delete,x", ConfigOp::Subtract), "compact");
        assert_eq!(changed_list("delete", "delete", ConfigOp::Subtract), "");
    }

    #[test]
    fn only_lists_are_appended_to() {
        assert_eq!(list_default("log.cleanup.policy", ConfigOp::Append), Ok(Some("delete".into())));
        let message = |name: &str, op: ConfigOp| list_default(name, op).unwrap_err().message.unwrap();
        assert_eq!(message("own", ConfigOp::Append), "Unknown config name: own");
        assert_eq!(
            message("message.max.bytes", ConfigOp::Subtract),
            "Config value subtract is not allowed for config key: message.max.bytes"
        );
    }
}
