//! AlterConfigs v0-2 (KIP-133), the old API: a resource keeps only the keys in the request.

use kafka_protocol::messages::alter_configs_request::AlterConfigsResource;
use kafka_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::config_resource::{Alteration, Kind, alter};
use crate::api::Broker;
use crate::api::request::access::Access;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, error_in};
use crate::api::request::passed_on;
use crate::cluster::decide::configs;
use crate::cluster::{ApiError, ConfigResource};

type Wanted = BTreeMap<Arc<str>, Option<Arc<str>>>;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let validate_only = request.validate_only;
    let prepare = |resource: &AlterConfigsResource, alteration: &Alteration<'_>| {
        prepare(broker, context, resource, alteration).map(Some)
    };
    let ask_leader = async |resources| {
        let changes = AlterConfigsRequest::default().with_resources(resources).with_validate_only(validate_only);
        let answer = passed_on::by_leader(broker, context, &changes).await?;
        Some(answer.responses.into_iter().map(|one| error_in(one.error_code, one.error_message)).collect())
    };
    let access = Access::of(broker, context);
    let errors = alter(
        broker,
        (context, &access),
        &request.resources,
        alteration,
        (prepare, broker_configs),
        ask_leader,
        move |image, rules, changes| configs::legacy_alter(image, rules, changes, validate_only),
    );
    let responses = request.resources.iter().zip(errors.await).map(|(resource, error)| {
        let (code, message) = code_and_message(error);
        AlterConfigsResourceResponse::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone())
            .with_error_code(code)
            .with_error_message(message)
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

fn alteration(resource: &AlterConfigsResource) -> Alteration<'_> {
    let without = resource.configs.iter().filter(|one| one.value.is_none());
    Alteration {
        kind: Kind::of(resource.resource_type),
        type_code: resource.resource_type,
        name: resource.resource_name.as_str(),
        keys: resource.configs.iter().map(|one| one.name.as_str()).collect(),
        without_value: without.map(|one| one.name.as_str()).collect(),
    }
}

/// The complete dynamic configuration that the broker would have.
fn broker_configs(resource: &AlterConfigsResource) -> Result<BTreeMap<String, String>, ApiError> {
    let text = |value: &Option<StrBytes>| value.as_ref().map(ToString::to_string).unwrap_or_default();
    Ok(resource.configs.iter().map(|one| (one.name.to_string(), text(&one.value))).collect())
}

/// The change for the quorum. This API has no loggers.
fn prepare(
    broker: &Broker,
    context: &RequestContext,
    resource: &AlterConfigsResource,
    alteration: &Alteration<'_>,
) -> Result<(ConfigResource, Wanted), ApiError> {
    let stored = alteration.resource(broker, context, || broker_configs(resource))?;
    let pair = |name: &StrBytes, value: &Option<StrBytes>| {
        (Arc::from(name.as_str()), value.as_ref().map(|value| Arc::from(value.as_str())))
    };
    Ok((stored, resource.configs.iter().map(|one| pair(&one.name, &one.value)).collect()))
}
