//! Changes the configuration of a topic, a group or a broker.

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::command::{Command, Piece};
use super::topic_id::{TopicId, check_previewed, tagged_fields};
use super::{Change, Plan};
use crate::client::admin::text;
use crate::configs::{self, Configured};
use crate::fault::{check, only};
use crate::nodes::Task;
use crate::{Fault, FaultKind, Visit, topics};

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
    /// Older nodes neither send nor check it.
    #[serde(default)]
    topic_id: Option<TopicId>,
    configs: BTreeMap<String, Option<String>>,
    validate_only: bool,
}

impl Task for AlterConfigs {
    const NAME: &'static str = "alter_configs";
    type Answer = ();

    async fn run(self, visit: Visit) -> Result<(), Fault> {
        let (code, _, name) = self.of.parts();
        let mut resource = AlterConfigsResource::default()
            .with_resource_type(code)
            .with_resource_name(text(name))
            .with_unknown_tagged_fields(tagged_fields(self.topic_id));
        for (name, value) in self.configs {
            let config = AlterableConfig::default().with_config_operation(if value.is_some() { SET } else { DELETE });
            resource.configs.push(config.with_name(text(name)).with_value(value.map(text)));
        }
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let result = only(visit.client.call(1, &request.with_validate_only(self.validate_only)).await?.responses)?;
        check(result.error_code, result.error_message.as_deref())
    }
}

pub async fn alter(
    visit: &Visit,
    of: Configured,
    wanted: ConfigChange,
    previewed: Option<TopicId>,
) -> Result<Plan, Fault> {
    if wanted.configs.is_empty() {
        return Err(FaultKind::Invalid.because("name at least one key"));
    }
    let ((_, kind, name), node) = (of.parts(), of.node(visit)?);
    let mut task = AlterConfigs { of: of.clone(), topic_id: None, configs: wanted.configs, validate_only: true };
    visit.ask(node, task.clone()).await?;

    // The trial above has checked the user's right.
    let mut change = Change::default();
    if let Configured::Topic(name) = &of {
        let topic = visit.broker().cluster.image().topic(name).cloned();
        let topic = topic.ok_or_else(|| FaultKind::NotFound.because(format!("there is no topic {name}")))?;
        check_previewed(&topic, previewed)?;
        change.bind_to(&topic);
        task.topic_id = Some(TopicId::of(&topic));
    }

    let known = configs::describe(visit, of).await?.configs;
    let (mut added, mut deleted) = (Vec::new(), Vec::new());
    let mut pieces = Vec::new();
    for (key, value) in &task.configs {
        let known = known.iter().find(|config| config.name == *key);
        let is_secret = known.map_or(kind == "broker", |one| one.sensitive);
        let value = value.clone().map(|value| if is_secret { "SECRET".into() } else { value });
        match &value {
            Some(value) if value.contains([',', '=']) => added.push(format!("{key}=[{value}]")),
            Some(value) => added.push(format!("{key}={value}")),
            None => deleted.push(key.clone()),
        }
        if let Some(pair) = added.last().filter(|_| value.is_some()) {
            let comma = if pieces.is_empty() { "" } else { "," };
            pieces.extend(match is_secret {
                true => {
                    vec![Piece::Text(format!("{comma}{key}=[")), Piece::Secret(key.clone()), Piece::Text("]".into())]
                }
                false => vec![Piece::Text(format!("{comma}{pair}"))],
            });
        }

        let note = if value.is_none() { "the default" } else { "" };
        let (before, after) = (known.and_then(|one| one.value.clone()), value.or_else(|| known?.default.clone()));
        if removes_records(key, before.as_deref(), after.as_deref()) {
            change.warnings.push(format!("With the new {key}, the broker may delete records at once."));
            if kind == "topic" && topics::is_internal(&name) {
                change.blocked = Some("the broker keeps its own state there: use the command line".to_owned());
            }
        }
        let risk = risk(key, before.as_deref(), after.as_deref());
        change.warnings.extend(risk.map(|risk| format!("With the new {key}, {risk}.")));
        change.effect(key, before, after, note);
    }

    let all: Vec<String> = added.iter().cloned().chain(deleted.iter().map(|key| format!("default {key}"))).collect();
    change.summary = format!("Configure {kind} {name}: {}", all.join(", "));
    change.command = Command::tool(visit, "configs")
        .flag("alter")
        .option("entity-type", format!("{kind}s"))
        .option("entity-name", name)
        .option_of("add-config", &pieces)
        .options("delete-config", (!deleted.is_empty()).then(|| deleted.join(",")))
        .text();
    Ok(change.by(visit, |visit| async move { visit.ask(node, AlterConfigs { validate_only: false, ..task }).await }))
}

/// Also if the new limit is not known, because another key will set it.
fn is_lowered(before: Option<&str>, after: Option<&str>) -> bool {
    // -1 stands for no limit.
    let limit = |value: Option<&str>| {
        let number = value.and_then(|value| value.trim().parse::<i64>().ok());
        number.filter(|number| *number >= 0).unwrap_or(i64::MAX)
    };
    limit(after) < limit(before) || (before.is_some() && after.is_none())
}

fn removes_records(key: &str, before: Option<&str>, after: Option<&str>) -> bool {
    match key.trim_start_matches("log.") {
        "retention.ms" | "retention.bytes" | "ottla.disk.budget.bytes" => is_lowered(before, after),
        "cleanup.policy" => before != after,
        _ => false,
    }
}

/// Other ways in which a key can cost records.
fn risk(key: &str, before: Option<&str>, after: Option<&str>) -> Option<&'static str> {
    let is_lowered = is_lowered(before, after);
    let becomes = |word| before != after && after.is_some_and(|value| value.trim().eq_ignore_ascii_case(word));
    Some(match key.trim_start_matches("log.cleaner.") {
        "delete.retention.ms" if is_lowered => "slow consumers may miss tombstones",
        "min.compaction.lag.ms" | "max.compaction.lag.ms" if is_lowered => "compaction may delete older values at once",
        "min.insync.replicas" if is_lowered => "fewer failures can lose acknowledged records",
        "unclean.leader.election.enable" if becomes("true") => "a failover may lose acknowledged records",
        "ottla.disk.full.policy" if before != after && !becomes("refuse") => "a full disk may delete records at once",
        "ottla.outdated.replica.policy" if becomes("copy") => "deleted keys may come back",
        "ottla.outdated.replica.policy" if becomes("ignore") => "the last copy of damaged records may be given up",
        "remote.storage.enable" if becomes("false") => "the records in the bucket may be deleted",
        "remote.log.delete.on.disable" if becomes("true") => "the records in the bucket may be deleted",
        _ => return None,
    })
}
