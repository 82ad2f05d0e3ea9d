//! The connectors of a Kafka Connect cluster. Connect has no ACLs, so the rights on this cluster decide.

pub(super) mod rest;
pub(super) mod secrets;
mod words;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::findings::{About, Finding};
use super::{Fault, Visit, counted};
use crate::api::request::access::Resource;
use crate::security::acl::Operation::{Describe, DescribeConfigs};
use secrets::Secrets;

pub(super) const CLASS: &str = "connector.class";
const FAILED: &str = "FAILED";
/// The overview and the flow do not wait longer for Connect.
const PATIENCE: Duration = Duration::from_secs(4);
/// The errors and the topics of a connector take a request each.
const MAX_DETAILED: usize = 40;
const MAX_CAUSE_LETTERS: usize = 300;

/// Between the console and its users, null stands for a secret.
pub(super) type Config = BTreeMap<String, Option<String>>;

/// A connector itself, or one of its tasks.
#[derive(Serialize, Deserialize)]
struct Instance {
    id: Option<i32>,
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
}

#[derive(Deserialize)]
struct Status {
    connector: Instance,
    tasks: Vec<Instance>,
}

#[derive(Deserialize)]
pub(super) struct Info {
    pub config: Config,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[derive(Deserialize)]
struct Expanded {
    info: Info,
    /// A new connector has none yet.
    status: Option<Status>,
}

#[derive(Serialize)]
pub struct Connector {
    pub name: String,
    kind: String,
    class: Option<String>,
    state: String,
    worker_id: Option<String>,
    trace: Option<String>,
    tasks: Vec<Instance>,
    pub failed: bool,
    /// The innermost cause of the first failure.
    cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<Arc<str>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Config>,
    /// The key `topics` of a sink.
    #[serde(skip)]
    subscribed: Option<String>,
}

impl Expanded {
    fn has_failed(&self) -> bool {
        let mut all = self.status.iter().flat_map(|status| status.tasks.iter().chain([&status.connector]));
        all.any(|one| one.state == FAILED)
    }

    /// The configuration and the errors are details. They pass only through the secrets.
    async fn shown(self, visit: &Visit, name: String, with_details: bool) -> Connector {
        let failed = self.has_failed();
        let Info { mut config, kind } = self.info;
        let may_see = with_details && visit.access().shows(DescribeConfigs, Resource::Cluster);
        let secrets = if may_see { Some(Secrets::of(visit, &config).await) } else { None };

        let unassigned = Instance { id: None, state: "UNASSIGNED".to_owned(), worker_id: None, trace: None };
        let Status { mut connector, mut tasks } =
            self.status.unwrap_or(Status { connector: unassigned, tasks: Vec::new() });
        for one in tasks.iter_mut().chain([&mut connector]) {
            one.trace = one.trace.take().zip(secrets.as_ref()).map(|(trace, secrets)| secrets.scrub(&trace));
        }
        let cause = [&connector].into_iter().chain(&tasks).find_map(|one| cause_in(one.trace.as_ref()?));

        let class = config.get(CLASS).cloned().flatten();
        let subscribed = config.get("topics").cloned().flatten().filter(|_| kind.as_deref() == Some("sink"));
        let config = secrets.map(|secrets| {
            config.retain(|_, value| value.is_some());
            config.iter_mut().filter(|(key, _)| secrets.has(key)).for_each(|(_, value)| *value = None);
            config
        });
        let Instance { state, worker_id, trace, .. } = connector;
        let kind = kind.unwrap_or_else(|| "unknown".to_owned());
        Connector { name, kind, class, state, worker_id, trace, tasks, failed, cause, topics: None, config, subscribed }
    }
}

fn cause_in(trace: &str) -> Option<String> {
    let innermost = trace.lines().rev().find_map(|line| line.strip_prefix("Caused by: "));
    Some(innermost.or_else(|| trace.lines().next())?.chars().take(MAX_CAUSE_LETTERS).collect())
}

impl Connector {
    /// Those that it has used, if Connect tracks that, and those that a sink names.
    async fn find_topics(&mut self, visit: &Visit) {
        #[derive(Deserialize)]
        struct Used {
            topics: Vec<Arc<str>>,
        }

        let Ok(name) = rest::segment(&self.name) else { return };
        let used = rest::get::<BTreeMap<String, Used>>(visit, &format!("connectors/{name}/topics")).await;
        let mut topics: BTreeSet<Arc<str>> =
            used.unwrap_or_default().into_values().flat_map(|used| used.topics).collect();
        topics.extend(self.subscribed.iter().flat_map(|all| all.split(',')).map(|one| Arc::<str>::from(one.trim())));

        topics.retain(|topic| !topic.is_empty() && visit.sees(Resource::Topic(topic)));
        self.topics = Some(Vec::from_iter(topics));
    }

    fn finding(&self) -> Finding {
        let what = match self.tasks.iter().filter(|task| task.state == FAILED).count() {
            0 => "it has failed".to_owned(),
            failed => format!("it has failed in {failed} of {}", counted(self.tasks.len(), "task")),
        };
        let cause = self.cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
        About::Connector.says(&self.name, "connector_failed", what + &cause, "repair the cause, then restart it")
    }
}

pub(super) fn is_offered(visit: &Visit) -> bool {
    !visit.console.status.config.console_connect_urls.is_empty() && visit.sees(Resource::Cluster)
}

/// The failed ones first.
async fn all(visit: &Visit) -> Result<Vec<Connector>, Fault> {
    let found: BTreeMap<String, Expanded> = rest::get(visit, "connectors?expand=info&expand=status").await?;
    let mut found = Vec::from_iter(found);
    found.sort_by_key(|(_, one)| !one.has_failed());

    let mut shown = Vec::new();
    for (name, one) in found {
        let with_details = one.has_failed() && shown.len() < MAX_DETAILED;
        shown.push(one.shown(visit, name, with_details));
    }
    Ok(join_all(shown).await.into_iter().map(|one| Connector { config: None, ..one }).collect())
}

#[derive(Serialize)]
pub struct Connectors {
    connectors: Vec<Connector>,
}

pub async fn list(visit: &Visit) -> Result<Connectors, Fault> {
    visit.require(Describe, Resource::Cluster)?;
    Ok(Connectors { connectors: all(visit).await? })
}

pub async fn describe(visit: &Visit, name: String) -> Result<Connector, Fault> {
    visit.require(Describe, Resource::Cluster)?;
    let path = format!("connectors/{}", rest::segment(&name)?);
    let info = rest::get(visit, &path).await?;
    let status = match rest::get(visit, &format!("{path}/status")).await {
        Err(fault) if fault.kind == super::FaultKind::NotFound => None,
        status => Some(status?),
    };

    let mut connector = Expanded { info, status }.shown(visit, name, true).await;
    connector.find_topics(visit).await;
    Ok(connector)
}

#[derive(Serialize, Deserialize)]
struct Plugin {
    class: String,
}

#[derive(Serialize)]
pub struct Plugins {
    plugins: Vec<Plugin>,
}

pub async fn plugins(visit: &Visit) -> Result<Plugins, Fault> {
    visit.require(Describe, Resource::Cluster)?;
    Ok(Plugins { plugins: rest::get(visit, "connector-plugins").await? })
}

/// The number of connectors, and what is wrong with them.
pub(super) async fn for_overview(visit: &Visit) -> (Option<usize>, Vec<Finding>) {
    if !is_offered(visit) {
        return (None, Vec::new());
    }

    match timeout(PATIENCE, all(visit)).await.unwrap_or_else(|late| Err(rest::no_answer(late))) {
        Ok(all) => (Some(all.len()), all.iter().filter(|one| one.failed).map(Connector::finding).collect()),
        Err(fault) => {
            let advice = "start its workers, or check ottla.console.connect.urls";
            (None, vec![About::Connector.says("", "connect_unavailable", fault.message, advice)])
        }
    }
}

/// With their topics. Without Connect, the flow still has their clients, and the overview says why.
pub(super) async fn for_flow(visit: &Visit) -> Vec<Connector> {
    if !is_offered(visit) {
        return Vec::new();
    }

    let mut connectors = timeout(PATIENCE, all(visit)).await.ok().and_then(Result::ok).unwrap_or_default();
    connectors.truncate(MAX_DETAILED);
    let asked: Vec<_> = connectors.iter_mut().map(|one| one.find_topics(visit)).collect();
    let _ = timeout(PATIENCE, join_all(asked)).await;
    connectors
}
