//! TxnOffsetCommit v0-6 (KIP-98, KIP-447, KIP-890, KIP-1319): offsets that count once the producer's transaction is
//! committed.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TopicName, TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use std::sync::Arc;

use crate::api::Broker;
use crate::api::groups::committed_offsets::{Named, Results, TopicKey};
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{copied, copied_option, is_of_groups_course, str_bytes};
use crate::coordinator::records::Producer;
use crate::group::requests::{CommitPartition, CommitRequest, CommitTopic, TopicResults};
use crate::security::acl::Operation;

/// From this version on, requests and responses name topics by id.
const TOPIC_ID_VERSION: i16 = 6;
/// Producers before this version fail if the coordinator says that it is loading.
const LOADING_VERSION: i16 = 2;
/// First version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION: i16 = 4;
/// First version in which the broker adds the group to the transaction. Before, the client has done so (AddOffsetsToTxn).
const ADDING_VERSION: i16 = 5;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let by_id = context.api_version >= TOPIC_ID_VERSION;
    let mut results = Results::default();
    let access = Access::of(broker, context);
    let (id, group) = (Resource::TransactionalId(&request.transactional_id), Resource::Group(&request.group_id));
    let allowed = access.check(Operation::Write, id).and_then(|()| access.check(Operation::Read, group));
    if let Err(error) = allowed {
        context.refused(error, &request.group_id, &error);
        for topic in &request.topics {
            let key = TopicKey::new(by_id.then_some(topic.topic_id), &topic.name);
            results.refuse(key, topic.partitions.iter().map(|partition| partition.partition_index), error);
        }
        return to_client(results);
    }
    let topics = existing_topics(broker, &access, &request, by_id, &mut results);
    drop(access);
    if topics.is_empty() {
        return to_client(results);
    }
    let named = Named::new(&topics, by_id);
    let answer = commit(broker, context, &request, topics).await.map_err(|error| match error {
        ResponseError::CoordinatorLoadInProgress if context.api_version < LOADING_VERSION => {
            ResponseError::CoordinatorNotAvailable
        }
        other => other,
    });
    if let Err(error) = answer
        && !is_of_groups_course(error)
    {
        context.refused(error, request.group_id.as_str(), &error);
    }
    results.add(named, answer);
    to_client(results)
}

/// The error as clients of this version know it.
fn known_error(error: ResponseError, version: i16) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if version < ABORTABLE_VERSION => ResponseError::InvalidTxnState,
        // Older clients do not retry this error here.
        ResponseError::ConcurrentTransactions if version < ADDING_VERSION => ResponseError::CoordinatorLoadInProgress,
        other => other,
    }
}

async fn commit(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &TxnOffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicResults>, ResponseError> {
    let producer = Producer { id: *request.producer_id, epoch: request.producer_epoch };
    let asked = CommitRequest {
        group_id: copied(&request.group_id),
        member_id: copied(&request.member_id),
        instance_id: copied_option(request.group_instance_id.as_ref()),
        generation: request.generation_id_or_member_epoch,
        retention_ms: None,
        version: context.api_version,
        // Sarama sends the epoch 0 here, and can be set to name no software.
        passes_epochs_on: context.connection.software().is_none_or(|software| software.is_sarama()),
        topics,
    };
    let (id, group_id) = (copied(&request.transactional_id), Arc::clone(&asked.group_id));
    let adds = context.api_version >= ADDING_VERSION;
    let verify = || async {
        let confirmed = broker.confirm_offsets(&id, producer, &group_id, adds).await;
        confirmed.map_err(|error| known_error(error, context.api_version))
    };
    context.while_client_stays(broker.groups.commit_transactional_offsets(producer, asked, verify)).await?
}

fn existing_topics(
    broker: &Broker,
    access: &Access<'_>,
    request: &TxnOffsetCommitRequest,
    by_id: bool,
    results: &mut Results,
) -> Vec<CommitTopic> {
    let image = broker.cluster.image();
    let partition = |partition: &TxnOffsetCommitRequestPartition| CommitPartition {
        index: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: copied_option(partition.committed_metadata.as_ref()).unwrap_or_else(|| Arc::from("")),
    };
    let existing = request.topics.iter().filter_map(|asked| {
        let id = by_id.then_some(asked.topic_id);
        results.existing(&image, access, id, &asked.name, asked.partitions.iter().map(partition))
    });
    existing.collect()
}

fn to_client(results: Results) -> TxnOffsetCommitResponse {
    let partition = |index, error_code| {
        TxnOffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error_code)
    };
    let topic = |key, partitions| {
        let topic = TxnOffsetCommitResponseTopic::default().with_partitions(partitions);
        match key {
            TopicKey::Id(id) => topic.with_topic_id(id),
            TopicKey::Name(name) => topic.with_name(TopicName(str_bytes(&name))),
        }
    };
    TxnOffsetCommitResponse::default().with_topics(results.into_topics(partition, topic))
}
