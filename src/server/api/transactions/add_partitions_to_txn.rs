//! AddPartitionsToTxn v0-5 (KIP-98, KIP-890): a client adds partitions to its transaction. From v4 on for brokers, which ask before they accept a producer's
//! records: they check many transactions at once, or add the partition for the client.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TransactionalId};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{for_old_clients, missing, producer};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::copied;
use crate::cluster::MetadataImage;
use crate::security::acl::Operation;
use crate::transaction::state::{EPOCH_PER_TRANSACTION, Partitions, Producer};
use crate::types::topic_name::is_internal;

/// First version for brokers.
const BROKERS_VERSION: i16 = 4;
/// First version with which a broker adds partitions for clients of the newer protocol.
const ADDING_VERSION: i16 = 5;
/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let response = AddPartitionsToTxnResponse::default();
    let access = Access::of(broker, context);
    if context.api_version < BROKERS_VERSION {
        if let Some(refused) = forbidden(&access, &broker.cluster.image(), &request) {
            return response.with_results_by_topic_v3_and_below(refused);
        }
        let producer = producer(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
        let topics = &request.v3_and_below_topics;
        let results = add(broker, &request.v3_and_below_transactional_id, producer, topics, 0).await;
        let known = |error| if context.api_version < FENCED_VERSION { for_old_clients(error) } else { error };
        return response
            .with_results_by_topic_v3_and_below(each(topics, |topic, partition| results(topic, partition).map(known)));
    }
    if let Err(error) = access.check(Operation::ClusterAction, Resource::Cluster) {
        return response.with_error_code(error.code());
    }
    let mut of_transactions = Vec::with_capacity(request.transactions.len());
    for one in &request.transactions {
        of_transactions.push(answer(broker, context.api_version, one).await);
    }
    response.with_results_by_transaction(of_transactions)
}

/// The answer to a client that may not use the transactional id, or not write to one of the topics. Then none is added.
fn forbidden(
    access: &Access<'_>,
    image: &MetadataImage,
    request: &AddPartitionsToTxnRequest,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let topics = &request.v3_and_below_topics;
    let id = Resource::TransactionalId(&request.v3_and_below_transactional_id);
    if let Err(error) = access.check(Operation::Write, id) {
        return Some(each(topics, |_, _| Some(error)));
    }
    let refused = topics.iter().map(|topic| topic.name.as_str());
    // As in Kafka, no right lets a client get markers into the coordinators' logs this way.
    let is_refused = |name: &&str| is_internal(name) || !access.allows(Operation::Write, Resource::Topic(name));
    let refused: BTreeSet<&str> = refused.filter(is_refused).collect();
    let missing = missing(image, &wanted(topics));
    (!refused.is_empty()).then(|| {
        each(topics, |topic, partition| {
            let is_refused = refused.contains(topic);
            Some(if is_refused {
                ResponseError::TopicAuthorizationFailed
            } else {
                self::refused(&missing, topic, partition)
            })
        })
    })
}

async fn answer(
    broker: &Arc<Broker>,
    api_version: i16,
    one: &AddPartitionsToTxnTransaction,
) -> AddPartitionsToTxnResult {
    let producer = producer(one.producer_id, one.producer_epoch);
    let wanted = wanted(&one.topics);
    let missing = missing(&broker.cluster.image(), &wanted);
    let topic_results = if one.verify_only && !missing.is_empty() {
        each(&one.topics, |topic, partition| Some(refused(&missing, topic, partition)))
    } else if one.verify_only {
        let verified = broker.transactions.verify(&copied(&one.transactional_id), producer, &wanted).await;
        each(&one.topics, |topic, partition| match &verified {
            Ok(transaction) if transaction.has(topic, partition) => None,
            Ok(_) => Some(ResponseError::TransactionAbortable),
            Err(error) => Some(*error),
        })
    } else {
        let version = if api_version >= ADDING_VERSION { EPOCH_PER_TRANSACTION } else { 0 };
        let results = add(broker, &one.transactional_id, producer, &one.topics, version).await;
        each(&one.topics, results)
    };
    AddPartitionsToTxnResult::default()
        .with_transactional_id(one.transactional_id.clone())
        .with_topic_results(topic_results)
}

fn each(
    topics: &[AddPartitionsToTxnTopic],
    error: impl Fn(&str, i32) -> Option<ResponseError>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let result = |topic: &AddPartitionsToTxnTopic, partition: i32| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(partition)
            .with_partition_error_code(error(&topic.name, partition).map_or(NONE, |error| error.code()))
    };
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let results = topic.partitions.iter().map(|partition| result(topic, *partition));
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(results.collect())
    };
    topics.iter().map(of_topic).collect()
}

/// Adds all partitions, or none if one does not exist. Returns the error of each.
async fn add(
    broker: &Arc<Broker>,
    id: &TransactionalId,
    producer: Producer,
    topics: &[AddPartitionsToTxnTopic],
    version: i16,
) -> impl Fn(&str, i32) -> Option<ResponseError> + use<> {
    let partitions = wanted(topics);
    let missing = missing(&broker.cluster.image(), &partitions);
    let added = match () {
        () if id.is_empty() => Err(ResponseError::InvalidRequest),
        () if !missing.is_empty() => Ok(()),
        () => broker.transactions.add(&copied(id), producer, partitions, version).await,
    };
    move |topic, partition| match added {
        Ok(()) if !missing.is_empty() => Some(refused(&missing, topic, partition)),
        added => added.err(),
    }
}

fn wanted(topics: &[AddPartitionsToTxnTopic]) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics {
        partitions.entry(Arc::from(topic.name.as_str())).or_default().extend(&topic.partitions);
    }
    partitions
}

/// The error of a partition in a request in which some are missing.
fn refused(missing: &Partitions, topic: &str, partition: i32) -> ResponseError {
    match missing.get(topic) {
        Some(missing) if missing.contains(&partition) => ResponseError::UnknownTopicOrPartition,
        _ => ResponseError::OperationNotAttempted,
    }
}
