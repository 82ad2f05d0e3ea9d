//! Creates, edits, pauses, restarts and deletes connectors.
//!
//! A preview does not let the worker validate: plugins would log in at half-typed addresses with the stored password.

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

use super::command::Command;
use super::{Change, Plan};
use crate::api::request::access::Resource;
use crate::connect::secrets::{HIDDEN, Secrets};
use crate::connect::{CLASS, Config, Info, rest};
use crate::security::acl::Operation;
use crate::{Fault, FaultKind, Visit};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewConnector {
    name: String,
    config: Config,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConnectorConfig {
    config: Config,
}

/// A connector works with its worker's rights. Whoever has these two can already give any right to themselves.
fn require_admin(visit: &Visit) -> Result<(), Fault> {
    visit.require(Operation::Alter, Resource::Cluster)?;
    visit.require(Operation::AlterConfigs, Resource::Cluster)
}

/// The path of a connector that exists, and its configuration.
async fn find(visit: &Visit, name: &str) -> Result<(String, Config), Fault> {
    let path = format!("connectors/{}", rest::segment(name)?);
    let info: Info = rest::get(visit, &path).await?;
    Ok((path, info.config))
}

fn by_worker(visit: &Visit, change: Change, secrets: Secrets, method: Method, path: String, body: String) -> Plan {
    change.by(visit, |visit| async move {
        let answer = rest::send(&visit, method, &path, body).await;
        answer.map(drop).map_err(|fault| match fault.message.strip_prefix(rest::ANSWERS) {
            Some(message) => fault.kind.because(format!("{}{}", rest::ANSWERS, secrets.scrub(message))),
            None => fault,
        })
    })
}

pub async fn create(visit: &Visit, NewConnector { name, mut config }: NewConnector) -> Result<Plan, Fault> {
    require_admin(visit)?;
    rest::segment(&name)?;
    let mut change = Change::new(format!("Create connector {name}"));
    let secrets = complete(visit, &mut change, &name, &Config::new(), &mut config).await?;

    change.command = Command::curl(visit, "/api/connectors", "@connector.json").text();
    let body = json!({ "name": name, "config": config }).to_string();
    Ok(by_worker(visit, change, secrets, Method::POST, "connectors".to_owned(), body))
}

pub async fn edit(visit: &Visit, name: String, ConnectorConfig { mut config }: ConnectorConfig) -> Result<Plan, Fault> {
    require_admin(visit)?;
    let (path, old) = find(visit, &name).await?;
    let mut change = Change::dangerous(format!("Configure connector {name}, which restarts it"));
    let secrets = complete(visit, &mut change, &name, &old, &mut config).await?;

    change.command = Command::curl(visit, &format!("/api/{path}/config"), "@config.json").text();
    Ok(by_worker(visit, change, secrets, Method::PUT, format!("{path}/config"), json!(config).to_string()))
}

/// Fills in the values that stay, and notes the others as effects. Returns the secrets of the result.
async fn complete(
    visit: &Visit,
    change: &mut Change,
    name: &str,
    old: &Config,
    new: &mut Config,
) -> Result<Secrets, Fault> {
    let class = new.get(CLASS).filter(|class| class.is_some());
    let class = class.ok_or_else(|| FaultKind::Invalid.because(format!("the configuration needs {CLASS}")))?;
    // Another plugin would not declare the old secrets, and they would be shown.
    let may_keep = old.get(CLASS) == Some(class);
    new.insert("name".to_owned(), Some(name.to_owned()));

    let mut kept = BTreeSet::new();
    for (key, value) in new.iter_mut().filter(|(_, value)| value.as_deref().is_none_or(|text| text.trim() == HIDDEN)) {
        let missing = || FaultKind::Invalid.because(format!("{key} has no old value for this {CLASS}: enter one"));
        *value = old.get(key).filter(|_| may_keep).ok_or_else(missing)?.clone();
        kept.insert(key.clone());
    }

    let old_secrets = Secrets::of(visit, old).await;
    let new_secrets = Secrets::of(visit, new).await;
    if let Some(key) = kept.iter().find(|key| old_secrets.has(key) && !new_secrets.has(key)) {
        return Err(
            FaultKind::Invalid.because(format!("{key} would no longer be hidden: enter its value, or remove it"))
        );
    }

    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).filter(|key| !kept.contains(*key)).collect();
    for key in keys {
        let is_secret = old_secrets.has(key) || new_secrets.has(key);
        let shown =
            |config: &Config| config.get(key)?.clone().map(|value| if is_secret { HIDDEN.into() } else { value });
        // An equal secret is listed too. Otherwise a preview would confirm a guess.
        if is_secret || old.get(key) != new.get(key) {
            // The mask would be stored in place of the secret, and the preview would not show that.
            if new.get(key).and_then(Option::as_deref).is_some_and(|text| text.contains(HIDDEN)) {
                let why = format!("{key} has {HIDDEN} inside its value: enter the whole value, or only {HIDDEN}");
                return Err(FaultKind::Invalid.because(why));
            }
            change.effect(key, shown(old), shown(new), "");
        }
    }
    Ok(new_secrets)
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    Pause,
    Resume,
    Restart,
    RestartFailed,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConnectorAction {
    action: Action,
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<u32>,
}

pub async fn act(visit: &Visit, name: String, wanted: ConnectorAction) -> Result<Plan, Fault> {
    visit.require(Operation::Alter, Resource::Cluster)?;
    let (verb, method, ending) = match (wanted.action, wanted.task) {
        (Action::Restart, Some(task)) => {
            (format!("Restart task {task} of"), Method::POST, format!("tasks/{task}/restart"))
        }
        (_, Some(_)) => return Err(FaultKind::Invalid.because("a single task can only be restarted")),
        (Action::Pause, _) => ("Pause".into(), Method::PUT, "pause".into()),
        (Action::Resume, _) => ("Resume".into(), Method::PUT, "resume".into()),
        (Action::Restart, _) => ("Restart all of".into(), Method::POST, "restart?includeTasks=true".into()),
        (Action::RestartFailed, _) => {
            ("Restart what has failed in".into(), Method::POST, "restart?includeTasks=true&onlyFailed=true".into())
        }
    };

    let (path, config) = find(visit, &name).await?;
    let secrets = Secrets::of(visit, &config).await;
    let mut change = Change::new(format!("{verb} connector {name}"));
    change.command = Command::curl(visit, &format!("/api/{path}/actions"), &json!(wanted).to_string()).text();
    Ok(by_worker(visit, change, secrets, method, format!("{path}/{ending}"), String::new()))
}

pub async fn delete(visit: &Visit, name: String) -> Result<Plan, Fault> {
    require_admin(visit)?;
    let (path, config) = find(visit, &name).await?;
    let secrets = Secrets::of(visit, &config).await;

    let mut change = Change::dangerous(format!("Delete connector {name}"));
    change.warnings.push("Its configuration is lost, with its secrets. Its topics and offsets stay.".to_owned());
    change.command = Command::curl(visit, &format!("/api/{path}"), "{}").option("request", "DELETE").text();
    Ok(by_worker(visit, change, secrets, Method::DELETE, path, String::new()))
}
