//! The configuration of topics, groups and brokers, and the quotas.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeConfigsRequest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::fault::{check, only};
use super::nodes::Task;
use super::{Fault, FaultKind, Visit};
use crate::client::admin::{BROKER_RESOURCE, TOPIC_RESOURCE, source, text};
use crate::types::BrokerId;

const GROUP_RESOURCE: i8 = 32;

/// What has a configuration.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Configured {
    Topic(String),
    Group(String),
    Broker(BrokerId),
}

impl Configured {
    /// Kafka's code, the word for people, and the name.
    pub(super) fn parts(&self) -> (i8, &'static str, String) {
        match self {
            Self::Topic(name) => (TOPIC_RESOURCE, "topic", name.clone()),
            Self::Group(name) => (GROUP_RESOURCE, "group", name.clone()),
            Self::Broker(id) => (BROKER_RESOURCE, "broker", id.to_string()),
        }
    }

    /// The broker to ask.
    pub(super) fn node(&self, visit: &Visit) -> Result<BrokerId, Fault> {
        let Self::Broker(id) = *self else { return Ok(visit.broker().id) };
        let known = visit.broker().cluster.image().broker(id).map(|broker| broker.id);
        known.ok_or_else(|| FaultKind::NotFound.because(format!("there is no broker {id}")))
    }
}

#[derive(Serialize, Deserialize)]
pub struct Config {
    pub name: String,
    pub value: Option<String>,
    pub default: Option<String>,
    source: String,
    changed: bool,
    read_only: bool,
    pub sensitive: bool,
    meaning: String,
}

#[derive(Serialize, Deserialize)]
pub struct Configs {
    pub configs: Vec<Config>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct DescribeConfigs {
    of: Configured,
}

impl Task for DescribeConfigs {
    const NAME: &'static str = "describe_configs";
    type Answer = Configs;

    async fn run(self, visit: Visit) -> Result<Configs, Fault> {
        let (code, kind, name) = self.of.parts();
        let resource = DescribeConfigsResource::default().with_resource_type(code).with_resource_name(text(name));
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_synonyms(true)
            .with_include_documentation(true);
        let result = only(visit.client.call(4, &request).await?.results)?;
        check(result.error_code, result.error_message.as_deref())?;
        let mut configs: Vec<Config> = result.configs.iter().map(|entry| config(entry, kind)).collect();
        configs.sort_by(|a, b| (!a.changed, &a.name).cmp(&(!b.changed, &b.name)));
        Ok(Configs { configs })
    }
}

fn config(entry: &DescribeConfigsResourceResult, kind: &str) -> Config {
    let source = match entry.config_source {
        source::TOPIC => "topic",
        source::GROUP => "group",
        source::BROKER => "broker",
        source::BROKER_DEFAULT => "cluster",
        source::DEFAULT => "default",
        _ => "file",
    };
    let changed = source == kind || (kind == "broker" && source != "default");
    let below = entry.synonyms.iter().find(|synonym| synonym.source != entry.config_source);
    let default = if changed { below.and_then(|synonym| synonym.value.as_deref()) } else { entry.value.as_deref() };
    Config {
        name: entry.name.to_string(),
        value: entry.value.as_deref().map(str::to_owned),
        default: default.map(str::to_owned),
        source: source.to_owned(),
        changed,
        read_only: entry.read_only,
        sensitive: entry.is_sensitive,
        meaning: entry.documentation.as_deref().unwrap_or_default().to_owned(),
    }
}

pub async fn describe(visit: &Visit, of: Configured) -> Result<Configs, Fault> {
    let is_topic = matches!(of, Configured::Topic(_));
    let mut described = visit.ask(of.node(visit)?, DescribeConfigs { of }).await?;
    // A topic's synonyms can have other units, such as log.retention.hours.
    if is_topic {
        let none = crate::cluster::metadata::image::Configs::new();
        for entry in crate::config::describe::topic(&visit.broker().config(), &none).unwrap_or_default() {
            if let Some(config) = described.configs.iter_mut().find(|config| config.name == entry.name) {
                config.default = entry.value;
            }
        }
    }
    Ok(described)
}

#[derive(Serialize)]
struct Quota {
    entity: BTreeMap<String, Option<String>>,
    values: BTreeMap<String, f64>,
}

#[derive(Serialize)]
pub struct Quotas {
    quotas: Vec<Quota>,
}

pub async fn quotas(visit: &Visit) -> Result<Quotas, Fault> {
    let response = visit.client.call(1, &DescribeClientQuotasRequest::default()).await?;
    check(response.error_code, response.error_message.as_deref())?;
    let quotas = response.entries.into_iter().flatten().map(|entry| {
        let parts = entry.entity.iter();
        Quota {
            entity: parts
                .map(|of| (of.entity_type.to_string(), of.entity_name.as_deref().map(str::to_owned)))
                .collect(),
            values: entry.values.iter().map(|one| (one.key.to_string(), one.value)).collect(),
        }
    });
    Ok(Quotas { quotas: quotas.collect() })
}
