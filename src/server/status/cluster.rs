//! Asks the other nodes of the cluster for their reports, all at once and within a time limit.
//!
//! Each question has a connection of its own, with the encryption and the login that nodes use among themselves.

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use super::Status;
use super::why::{WhyAsked, readable};
use crate::api::Broker;
use crate::client::Connection;
use crate::client::calls::{self, AnsweredBy, Call, CallError, Encoded, Needs, Tag};
use crate::cluster::ApiError;
use crate::config::BrokerConfig;
use crate::peers::brokers::Brokers;
use crate::peers::leader::LeaderChannel;
use crate::security::dial::Dialer;
use crate::security::principal::Principal;
use crate::types::BrokerId;

/// Longer than a node waits for its coordinators, and shorter than `ottla why` waits for the page.
const TIME_LIMIT: Duration = Duration::from_secs(8);

/// DescribeCluster's endpoint types. An old node would log a refusal for the wrong one.
const BROKER_ENDPOINT: i8 = 1;
const CONTROLLER_ENDPOINT: i8 = 2;

/// The encryption and the logins with which this node connects to others.
pub trait Dialers: Send + Sync {
    /// May read files.
    ///
    /// # Errors
    /// A sentence, if this is a controller whose configuration has no way to the brokers.
    fn to_brokers(&self) -> Result<Arc<Dialer>, String>;
    fn to_controllers(&self) -> Arc<Dialer>;
}

/// Whether only known callers may see the names in this node's reports.
pub fn is_closed(config: &BrokerConfig) -> bool {
    config.http_login_required || config.has_authorizer()
}

/// Not every loopback address: a service mesh passes strangers on from 127.0.0.6.
pub fn is_this_machine(host: IpAddr) -> bool {
    host == Ipv4Addr::LOCALHOST || host == Ipv6Addr::LOCALHOST
}

/// For whom a node asks. Nodes can differ in their configuration, so each decides by itself what it shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Asker {
    /// Somebody whom the asking node has not checked.
    Anybody,
    /// Somebody on the machine of the asking node, which is closed to others.
    OnNode,
    /// A user who has logged in at the asking node.
    User { principal: Principal, address: SocketAddr },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Subject {
    Why(WhyAsked),
    Lag,
    Exporter,
}

#[derive(Debug, Serialize, Deserialize)]
struct Question {
    /// Another node may have the address by now.
    cluster_id: Arc<str>,
    node_id: BrokerId,
    asker: Asker,
    subject: Subject,
}

impl Call for Question {
    const TAG: Tag = Tag::Status;
    const NEEDS: Needs<Self> = Needs::Node;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Encoded;
}

/// Why a node's report is missing, for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Missing {
    NoAnswer,
    TooOld,
    Refused,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MissingNode {
    pub node_id: BrokerId,
    pub what: Missing,
    pub sentence: String,
}

/// Each node that was asked is in one of these.
pub(super) struct Answers<T> {
    pub reports: BTreeMap<BrokerId, T>,
    pub missing: Vec<MissingNode>,
}

type Answer<T> = Result<T, (Missing, String)>;

impl Status {
    /// The reports of these nodes. `own` makes the one of this node.
    pub(super) async fn ask_nodes<T: DeserializeOwned>(
        self: &Arc<Self>,
        broker: &Broker,
        mut nodes: BTreeSet<BrokerId>,
        (asker, subject): (&Asker, &Subject),
        own: impl Future<Output = Result<T, String>>,
    ) -> Answers<T> {
        nodes.remove(&broker.id);
        let others = nodes.into_iter().map(|node_id| {
            let cluster_id = Arc::clone(broker.cluster.image().cluster_id());
            let question = Question { cluster_id, node_id, asker: asker.clone(), subject: subject.clone() };
            in_time(node_id, self.ask_node(broker, question))
        });
        let own = in_time(broker.id, async { own.await.map_err(|why| (Missing::NoAnswer, why)) });
        let (own, others) = tokio::join!(own, join_all(others));
        let mut answers = Answers { reports: BTreeMap::new(), missing: Vec::new() };
        for (node_id, answer) in others.into_iter().chain([own]) {
            match answer {
                Ok(report) => drop(answers.reports.insert(node_id, report)),
                Err((what, sentence)) => answers.missing.push(MissingNode { node_id, what, sentence }),
            }
        }
        answers.missing.sort_by_key(|node| node.node_id);
        answers
    }

    async fn ask_node<T: DeserializeOwned>(self: &Arc<Self>, broker: &Broker, question: Question) -> Answer<T> {
        let no_answer = |why: String| (Missing::NoAnswer, why);
        let request = calls::request(&question).map_err(|error| no_answer(error.to_string()))?;
        let (connection, endpoint_type) = self.connect(broker, question.node_id).await.map_err(no_answer)?;
        let request = request.with_endpoint_type(endpoint_type);
        let response = connection.send(&request, 1).await.map_err(|error| no_answer(error.to_string()))?;

        let Encoded(report) = calls::answer::<Question>(response).map_err(|error| match error {
            CallError::Unknown => {
                let why = "it runs an older Ottla, which tells only its own pages: ask there, or upgrade it";
                (Missing::TooOld, why.to_owned())
            }
            error => (Missing::Refused, error.to_string()),
        })?;
        serde_json::from_slice(&report).map_err(|error| no_answer(format!("its answer does not parse: {error}")))
    }

    /// Brokers meet at their listener for each other. If one of the two nodes is no broker, a controller's listener
    /// comes first.
    async fn connect(self: &Arc<Self>, broker: &Broker, node_id: BrokerId) -> Result<(Arc<Connection>, i8), String> {
        let is_between_brokers = self.config.is_broker() && broker.cluster.image().broker(node_id).is_some();
        let Some(address) = broker.cluster.controller_address(node_id).filter(|_| !is_between_brokers) else {
            let broker_dialer = self.report(|status| status.dialers.to_brokers()).await;
            let broker_dialer = broker_dialer.map_err(|error| error.to_string())??;
            let (cluster, links) = (Arc::clone(&broker.cluster), Arc::clone(&broker.quorum_leader.links));
            let channel = LeaderChannel { cluster, links, broker_dialer };
            let brokers = Brokers::new(&channel, broker.id, &self.config.listeners.inter_broker);
            let connection = brokers.connection(node_id).await.map_err(|error| error.to_string())?;
            return Ok((connection, BROKER_ENDPOINT));
        };
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| format!("its address {address} is not host:port"))?;
        let stream = self.dialers.to_controllers().connect(host.trim_matches(['[', ']']), port).await;
        let stream = stream.map_err(|error| format!("cannot connect to {address}: {error}"))?;
        let connection = Connection::open(stream, address, &format!("node-{}", broker.id), TIME_LIMIT).await;
        Ok((Arc::new(connection.map_err(|error| error.to_string())?), CONTROLLER_ENDPOINT))
    }

    pub(super) fn answer_nodes(self: &Arc<Self>, broker: &Broker) {
        broker.services.add(self, |status: Arc<Self>, question: Question| async move {
            status
                .answer_node(question)
                .await
                .map(Encoded)
                .map_err(|why| ApiError::new(ResponseError::InvalidRequest, why))
        });
    }

    async fn answer_node(self: Arc<Self>, question: Question) -> Result<Bytes, String> {
        let clients = self.clients().ok_or("it is starting: ask again")?;
        let (own_id, cluster_id) = (clients.broker().id, Arc::clone(clients.broker().cluster.image().cluster_id()));
        if (question.node_id, &question.cluster_id) != (own_id, &cluster_id) {
            return Err(format!("node {own_id} of cluster {cluster_id} has its address: check advertised.listeners"));
        }
        let is_allowed = match question.asker {
            _ if !is_closed(&self.config) => true,
            // `/metrics` shows the same names.
            _ if matches!(question.subject, Subject::Exporter) && !self.config.http_login_required => true,
            Asker::Anybody => false,
            Asker::OnNode => true,
            Asker::User { principal, address } => clients.connect(principal, address).may_describe_cluster().await,
        };
        if !is_allowed {
            return Err("it shows names only to users with Describe on the cluster: log in, or ask there".to_owned());
        }
        let json = match question.subject {
            Subject::Why(asked) => serde_json::to_vec(&self.why(asked).await.map_err(|error| error.to_string())?),
            Subject::Exporter => serde_json::to_vec(&self.exporter_share().await?),
            Subject::Lag => serde_json::to_vec(&self.lag().await.map_err(|error| error.to_string())?),
        };
        json.map(Bytes::from).map_err(|error| error.to_string())
    }
}

/// All registered brokers, also fenced ones: they may still run, and know why.
pub(super) fn brokers(broker: &Broker) -> BTreeSet<BrokerId> {
    broker.cluster.image().brokers().map(|registered| registered.id).collect()
}

async fn in_time<T>(node_id: BrokerId, answer: impl Future<Output = Answer<T>>) -> (BrokerId, Answer<T>) {
    let late =
        |_| Err((Missing::NoAnswer, format!("it has not answered within {}: see its log", readable(TIME_LIMIT))));
    (node_id, tokio::time::timeout(TIME_LIMIT, answer).await.unwrap_or_else(late))
}
