//! Runs tasks on the brokers of the cluster, as the user. Each broker checks the user's rights by itself.
//!
//! Tasks and answers are JSON. Other versions read them: never rename a task or a field, and give a new field a default.

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::ResponseError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    Console, Fault, FaultKind, Visit, brokers, changes, clients, configs, groups, search, topics, transactions,
};
use crate::client::calls::{AnsweredBy, Call, CallError, Encoded, Needs, Tag};
use crate::cluster::ApiError;
use crate::cluster::metadata::format::CHECKED_CALLERS_SINCE;
use crate::security::principal::Principal;
use crate::status::cluster::{Missing, MissingNode};
use crate::types::BrokerId;
use crate::types::blocking::may_block;

/// As long as a connection between brokers waits.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// For the requests that a task sends, so that their own error arrives.
pub const REQUEST_TIMEOUT_MS: i32 = 8000;

/// Something that only one broker knows or can do. Add a new one to [`run_named`].
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    const NAME: &'static str;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    fn run(self, visit: Visit) -> impl Future<Output = Result<Self::Answer, Fault>> + Send;
}

async fn run_named(visit: Visit, name: &str, task: &RawValue) -> serde_json::Result<Vec<u8>> {
    macro_rules! tasks {
        ($($task:ty),*) => {$(
            if name == <$task>::NAME {
                let task: $task = may_block(|| serde_json::from_str(task.get()))?;
                let answer = start(visit, task).await;
                return may_block(|| serde_json::to_vec(&answer));
            }
        )*};
    }
    tasks!(brokers::DescribeNode, clients::ListClients, transactions::ListTransactions);
    tasks!(topics::MeasureTopics, topics::MeasureLogs, groups::ListGroups, groups::DescribeGroup);
    tasks!(search::Scan, search::ReadRecord, configs::DescribeConfigs, changes::configs::AlterConfigs);
    tasks!(changes::produce::Append, changes::topics::DeleteRecords);
    tasks!(changes::groups::SetOffsets, changes::groups::DeleteGroup, changes::groups::DeleteOffsets);
    tasks!(search::count::CountRecords, search::letters::FindLetters, changes::send_back::Drain);
    tasks!(search::written::FindBatch);
    serde_json::to_vec(&Err::<(), _>(too_old(visit.broker().id)))
}

/// In a task of its own, so that several can block at the same time.
fn start<T: Task>(visit: Visit, task: T) -> BoxFuture<'static, Result<T::Answer, Fault>> {
    let (sender, answer) = tokio::sync::oneshot::channel();
    // Boxed, so that the runtime's code is compiled once for all tasks.
    let work: BoxFuture<'static, ()> = Box::pin(async move { drop(sender.send(task.run(visit).await)) });
    tokio::spawn(work);
    Box::pin(async move { answer.await.map_err(|_| crate::status::ReportFailed)? })
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    /// Another node may have the address by now.
    cluster_id: Arc<str>,
    node_id: BrokerId,
    /// The receiver's, which only nodes know. A receiver without an authorizer has no other way to tell a node from a
    /// client that names any principal, and it would pass that principal on to closed nodes.
    #[serde(default)]
    incarnation_id: Option<Uuid>,
    principal: Principal,
    address: SocketAddr,
    name: String,
    task: Box<RawValue>,
}

impl Call for Envelope {
    const TAG: Tag = Tag::Console;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Encoded;
}

impl Console {
    pub(super) fn answer_brokers(self: &Arc<Self>) {
        self.broker.services.add(self, |console: Arc<Self>, asked: Envelope| async move {
            console
                .answer_broker(asked)
                .await
                .map(Encoded)
                .map_err(|why| ApiError::new(ResponseError::InvalidRequest, why))
        });
    }

    async fn answer_broker(self: Arc<Self>, asked: Envelope) -> Result<Bytes, String> {
        let unclear = |error: serde_json::Error| format!("it does not understand the task ({error}): upgrade it");
        let image = self.broker.cluster.image();
        let (own_id, cluster_id) = (self.broker.id, image.cluster_id());
        if (asked.node_id, &asked.cluster_id) != (own_id, cluster_id) {
            return Err(format!("node {own_id} of cluster {cluster_id} has its address"));
        }

        let is_from_node = image.broker(own_id).is_some_and(|own| asked.incarnation_id == Some(own.incarnation_id));
        if !is_from_node && image.format_version() >= CHECKED_CALLERS_SINCE {
            return Err("only nodes may send tasks. If it has just restarted, try again".to_owned());
        }

        let client = self.status.clients().ok_or("it is starting")?.connect(asked.principal, asked.address);
        run_named(self.visit(client), &asked.name, &asked.task).await.map(Bytes::from).map_err(unclear)
    }
}

/// The nodes whose part is missing in an answer, each once.
#[derive(Debug, Default, Serialize)]
pub struct MissingNodes(pub Vec<MissingNode>);

impl MissingNodes {
    pub fn add(&mut self, node_id: BrokerId, fault: Fault) {
        let what = match fault.kind {
            FaultKind::TooOld => Missing::TooOld,
            FaultKind::Unavailable => Missing::NoAnswer,
            _ => Missing::Refused,
        };
        self.merge(Self(vec![MissingNode { node_id, what, sentence: fault.message }]));
    }

    /// No broker reports the `things` whose partition of a coordinators' topic has no leader.
    pub fn add_leaderless(&mut self, visit: &Visit, topic: &str, things: &str) {
        let image = visit.broker().cluster.image();
        let partitions = image.topic(topic).into_iter().flat_map(|topic| &topic.partitions);
        for id in partitions.filter(|state| !state.has_leader()).filter_map(|state| state.replicas.first()) {
            let why = format!("some {things} have no coordinator: check broker {id} and its disks");
            self.add(*id, FaultKind::Unavailable.because(why));
        }
    }

    pub fn is_silent(&self, node_id: BrokerId) -> bool {
        self.0.iter().any(|node| node.node_id == node_id && node.what == Missing::NoAnswer)
    }

    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
        self.0.sort_by_key(|node| node.node_id);
        self.0.dedup_by_key(|node| node.node_id);
    }
}

impl Visit {
    pub(super) fn ask<T: Task>(&self, node_id: BrokerId, task: T) -> BoxFuture<'_, Result<T::Answer, Fault>> {
        let answer = async move {
            if node_id == self.broker().id {
                return start(self.clone(), task).await;
            }
            let task = may_block(|| to_raw_value(&task)).map_err(|error| no_answer(node_id, error))?;
            let answer = self.send(node_id, T::NAME, task).await?;
            let answer: serde_json::Result<Result<T::Answer, Fault>> = may_block(|| serde_json::from_slice(&answer));
            answer.map_err(|error| no_answer(node_id, error))?
        };
        let late = move |_| no_answer(node_id, format!("{} s have passed", TIME_LIMIT.as_secs()));
        Box::pin(async move { timeout(TIME_LIMIT, answer).await.map_err(late)? })
    }

    /// Asks all brokers at once.
    pub(super) async fn ask_all<T: Task + Clone>(&self, task: T) -> (Vec<(BrokerId, T::Answer)>, MissingNodes) {
        let nodes: Vec<BrokerId> = self.broker().cluster.image().brokers().map(|broker| broker.id).collect();
        let asked: Vec<_> = nodes.iter().map(|node_id| self.ask(*node_id, task.clone())).collect();
        let (mut answers, mut missing) = (Vec::new(), MissingNodes::default());
        for (answer, node_id) in join_all(asked).await.into_iter().zip(nodes) {
            match answer {
                Ok(answer) => answers.push((node_id, answer)),
                Err(fault) => missing.add(node_id, fault),
            }
        }
        (answers, missing)
    }

    async fn send(&self, node_id: BrokerId, name: &str, task: Box<RawValue>) -> Result<Bytes, Fault> {
        let image = self.broker().cluster.image();
        if node_id < 0 {
            return Err(FaultKind::Unavailable.because("the partition has no leader: start its brokers"));
        }
        // A dead machine would make every page wait.
        let Some(receiver) = image.broker(node_id).filter(|broker| !broker.fenced) else {
            return Err(FaultKind::Unavailable.because(format!("broker {node_id} is down")));
        };
        let envelope = Envelope {
            cluster_id: Arc::clone(image.cluster_id()),
            node_id,
            incarnation_id: Some(receiver.incarnation_id),
            principal: Principal::clone(&self.context.connection.principal()),
            address: self.context.connection.client_address,
            name: name.to_owned(),
            task,
        };

        match self.console.brokers.call(node_id, &envelope).await {
            Ok(Encoded(answer)) => Ok(answer),
            Err(CallError::Unknown) => Err(too_old(node_id)),
            Err(CallError::Refused(why)) => {
                Err(FaultKind::Conflict.because(format!("broker {node_id} refuses: {why}")))
            }
            Err(error) => Err(no_answer(node_id, error)),
        }
    }
}

fn no_answer(node_id: BrokerId, why: impl std::fmt::Display) -> Fault {
    FaultKind::Unavailable.because(format!("broker {node_id} does not answer: {why}"))
}

pub fn too_old(node_id: BrokerId) -> Fault {
    FaultKind::TooOld.because(format!("broker {node_id} runs an older Ottla, which cannot tell this: upgrade it"))
}
