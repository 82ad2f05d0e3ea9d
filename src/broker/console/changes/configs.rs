//! Changes the configuration of a topic, a group or a broker.

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::command::Command;
use super::{Change, Plan};
use crate::client::admin::text;
use crate::console::configs::{self, Configured};
use crate::console::fault::{check, only};
use crate::console::nodes::Task;
use crate::console::{Fault, FaultKind, Visit, topics};

const SET: i8 = 0;
const DELETE: i8 = 1;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigChange {
    configs: BTreeMap<String, Option<String>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct AlterConfigs {
    of: Configured,
    configs: BTreeMap<String, Option<String>>,
    validate_only: bool,
}

impl Task for AlterConfigs {
    const NAME: &'static str = "alter_configs";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        let (code, _, name) = self.of.parts();
        let mut resource = AlterConfigsResource::default().with_resource_type(code).with_resource_name(text(name));
        for (name, value) in self.configs {
            let config = AlterableConfig::default().with_config_operation(if value.is_some() { SET } else { DELETE });
            resource.configs.push(config.with_name(text(name)).with_value(value.map(text)));
        }
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let result = only(visit.client.call(1, &request.with_validate_only(self.validate_only)).await?.responses)?;
        check(result.error_code, result.error_message.as_deref())
    }
}

pub async fn alter(visit: &Visit, of: Configured, wanted: ConfigChange) -> Result<Plan, Fault> {
    if wanted.configs.is_empty() {
        return Err(FaultKind::Invalid.because("name at least one key"));
    }
    let ((_, kind, name), node) = (of.parts(), of.node(visit)?);
    let task = AlterConfigs { of: of.clone(), configs: wanted.configs, validate_only: true };
    visit.ask(node, task.clone()).await?;
    let known = configs::describe(visit, of).await?.configs;
    let (mut change, mut added, mut deleted) = (Change::default(), Vec::new(), Vec::new());
    for (key, value) in &task.configs {
        let known = known.iter().find(|config| config.name == *key);
        let value = value
            .clone()
            .map(|value| if known.map_or(kind == "broker", |one| one.sensitive) { "SECRET".into() } else { value });
        match &value {
            Some(value) if value.contains([',', '=']) => added.push(format!("{key}=[{value}]")),
            Some(value) => added.push(format!("{key}={value}")),
            None => deleted.push(key.clone()),
        }
        let note = if value.is_none() { "the default" } else { "" };
        let (before, after) = (known.and_then(|one| one.value.clone()), value.or_else(|| known?.default.clone()));
        if removes_records(key, before.as_deref(), after.as_deref()) {
            change.warnings.push(format!("With the new {key}, the broker may delete records at once."));
        }
        change.effect(key, before, after, note);
    }
    if kind == "topic" && topics::is_internal(&name) && !change.warnings.is_empty() {
        change.blocked = Some("the broker keeps its own state there: use the command line".to_owned());
    }
    let all: Vec<String> = added.iter().cloned().chain(deleted.iter().map(|key| format!("default {key}"))).collect();
    change.summary = format!("Configure {kind} {name}: {}", all.join(", "));
    change.command = Command::tool(visit, "configs")
        .flag("alter")
        .option("entity-type", format!("{kind}s"))
        .option("entity-name", name)
        .options("add-config", (!added.is_empty()).then(|| added.join(",")))
        .options("delete-config", (!deleted.is_empty()).then(|| deleted.join(",")))
        .text();
    Ok(change.by(visit, |visit| async move { visit.ask(node, AlterConfigs { validate_only: false, ..task }).await }))
}

fn removes_records(key: &str, before: Option<&str>, after: Option<&str>) -> bool {
    // -1 stands for no limit.
    let limit = |value: Option<&str>| value.and_then(|value| value.trim().parse().ok()).unwrap_or(u64::MAX);
    match key.trim_start_matches("log.") {
        "retention.ms" | "retention.bytes" => limit(after) < limit(before),
        "cleanup.policy" => before != after,
        _ => false,
    }
}
