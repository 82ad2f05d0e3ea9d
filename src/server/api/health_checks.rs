//! Answers the health checks of a container whose broker waits for the metadata quorum.
//!
//! With ZooKeeper, a broker of Kafka is healthy alone, and compose files start the next one only then. So clients in the
//! same container get the truth that needs no quorum: this broker runs, and no partition has a leader.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use super::dispatch::Dispatcher;
use super::request::access::{Access, Resource};
use super::request::advertised::own_address;
use super::request::body::decode;
use super::request::context::{
    Begun, CloseReason, ClosedBy, Connection, Dispatch, FirstStage, Outcome, RequestContext, Scope,
};
use super::request::reply::{Refusals, reply};
use super::{Broker, table};
use crate::cluster::{NO_LEADER, Topic};
use crate::protocol::header;
use crate::protocol::schema::ApiKey;
use crate::security::acl::Operation;
use crate::types::budget::Reservation;
use crate::types::topic_name::is_internal;

pub struct HealthChecks {
    pub broker: Arc<Broker>,
    /// For versions and authentication.
    pub dispatcher: Arc<Dispatcher>,
}

impl Dispatch for HealthChecks {
    fn begin(&self, connection: &Arc<Connection>, frame: BytesMut, memory: Arc<Reservation>) -> Begun {
        let client = connection.client_address.ip().to_canonical();
        let is_local = client.is_loopback() || client == connection.local_address.ip().to_canonical();
        let key = frame.first_chunk().and_then(|key| ApiKey::try_from(i16::from_be_bytes(*key)).ok());

        let outcome = match key.filter(|_| is_local) {
            Some(ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) => {
                return self.dispatcher.begin(connection, frame, memory);
            }
            Some(ApiKey::Metadata | ApiKey::DescribeCluster) => self.answer(connection, frame, memory),
            _ => Err(CloseReason::NoQuorum),
        };
        Begun::alone(async move { outcome })
    }

    fn opened(&self, connection: &Arc<Connection>) {
        self.dispatcher.opened(connection);
    }

    fn closed(&self, connection: &Arc<Connection>, why: &str, by: ClosedBy) {
        self.dispatcher.closed(connection, why, by);
    }
}

impl HealthChecks {
    fn answer(&self, connection: &Arc<Connection>, mut frame: BytesMut, memory: Arc<Reservation>) -> Outcome {
        let parsed = header::parse_request(&mut frame).map_err(|error| CloseReason::Malformed(error.to_string()))?;
        if let Some(login) = connection.login() {
            login.admit(parsed.api_key)?;
        }
        let row = table::find(parsed.api_key, Scope::Broker);
        if !row.is_some_and(|row| (row.min_version..=row.max_version).contains(&parsed.api_version)) {
            return Err(CloseReason::UnsupportedApi(parsed.api_key));
        }

        let context = RequestContext {
            connection: Arc::clone(connection),
            api_key: parsed.api_key,
            api_version: parsed.api_version,
            correlation_id: parsed.correlation_id,
            client_id: parsed.client_id,
            principal: Some(connection.principal()),
            scope: Scope::Broker,
            memory: Some(memory),
            first_stage: FirstStage::default(),
            work: None,
        };
        let broker = &self.broker;
        let id = BrokerId(broker.id);
        let cluster_id = text(broker.cluster.image().cluster_id());
        let (host, port) = own_address(broker, connection, &connection.listener);

        if context.api_key == ApiKey::Metadata as i16 {
            let own = MetadataResponseBroker::default().with_node_id(id).with_host(text(&host)).with_port(port);
            let topics = self.topics(&context, decode(&context, frame)?);
            let response = MetadataResponse::default()
                .with_brokers(vec![own])
                .with_cluster_id(Some(cluster_id))
                .with_controller_id(id);
            return reply(broker, &context, Refusals::Reported, &response.with_topics(topics));
        }

        // Tagged fields carry Ottla's own calls.
        let request: DescribeClusterRequest = decode(&context, frame)?;
        if !request.unknown_tagged_fields.is_empty() {
            return Err(CloseReason::NoQuorum);
        }
        let own = DescribeClusterBroker::default().with_broker_id(id).with_host(text(&host)).with_port(port);
        let response = DescribeClusterResponse::default()
            .with_brokers(vec![own])
            .with_cluster_id(cluster_id)
            .with_controller_id(id);
        reply(broker, &context, Refusals::Reported, &response)
    }

    fn topics(&self, context: &RequestContext, request: MetadataRequest) -> Vec<MetadataResponseTopic> {
        if let Some(asked) = request.topics.filter(|asked| !asked.is_empty() || context.api_version > 0) {
            let failed = MetadataResponseTopic::default().with_error_code(ResponseError::LeaderNotAvailable.code());
            return asked
                .into_iter()
                .map(|topic| {
                    failed.clone().with_name(Some(topic.name.unwrap_or_default())).with_topic_id(topic.topic_id)
                })
                .collect();
        }

        let access = Access::of(&self.broker, context);
        let image = self.broker.cluster.image();
        let shown = image.topics().filter(|topic| access.shows(Operation::Describe, Resource::Topic(&topic.name)));
        shown.map(|topic| without_leaders(topic)).collect()
    }
}

fn without_leaders(topic: &Topic) -> MetadataResponseTopic {
    let partition = |index| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(NO_LEADER))
            .with_error_code(ResponseError::LeaderNotAvailable.code())
    };
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(&topic.name))))
        .with_topic_id(topic.id)
        .with_is_internal(is_internal(&topic.name))
        .with_partitions((0..topic.partition_count()).map(partition).collect())
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
