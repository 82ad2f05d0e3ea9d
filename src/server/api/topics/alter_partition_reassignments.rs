//! AlterPartitionReassignments v0-1 (KIP-455, KIP-860).

use futures_util::future::join_all;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignableTopic;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::{code_and_message, deadline, within};
use crate::api::request::meant_topics::MeantTopics;
use crate::archive::check_shrinking;
use crate::cluster::decide::reassignments::{self, Permissions, Reassignment};
use crate::cluster::decide::shrinking::verifier;
use crate::cluster::decide::{elections, last_copies};
use crate::cluster::{ApiError, Decision};
use crate::types::TopicIdPartition;

/// Each check may list a folder of the bucket.
const CHECKS_AT_ONCE: usize = 32;
const LONGEST_SHRINK_WAIT: Duration = Duration::from_secs(5);

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    // It may wait long for the bucket, or for leaders to drain.
    let reassigned = context.while_client_stays(reassign(broker, request)).await;
    reassigned.unwrap_or_else(|error| AlterPartitionReassignmentsResponse::default().with_error_code(error.code()))
}

async fn reassign(broker: &Broker, request: AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse {
    if request.topics.is_empty() {
        // Kafka also sends an empty message here, not null.
        return AlterPartitionReassignmentsResponse::default();
    }
    let allow_change = request.allow_replication_factor_change;
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(allow_change)
        .with_error_message(None);
    let wishes: Vec<Reassignment> = request.topics.iter().flat_map(wishes).collect();
    let checks = check_all(broker, &wishes).await;
    let wishes: Arc<[_]> =
        wishes.into_iter().zip(&checks).filter(|(_, check)| check.is_ok()).map(|(wish, _)| wish).collect();
    let (node, allows_unclean) = (broker.id, broker.config().topic_defaults.unclean_leader_election_enable);
    let meant = MeantTopics::of(request.topics.iter().map(|topic| (topic.name.as_str(), &topic.unknown_tagged_fields)));
    let proposal = broker.cluster.propose_draining(move |image| {
        if let Some(refusal) = wishes.iter().find_map(|wish| meant.check(image, &wish.topic).err()) {
            return Decision::unchanged(vec![Err(refusal); wishes.len()]);
        }

        let allowed = Permissions {
            replication_factor: allow_change,
            unclean: &|topic| elections::allows_unclean(image, topic, node, allows_unclean),
        };
        reassignments::alter(image, &wishes, &allowed)
    });
    match within(deadline(request.timeout_ms), proposal).await {
        Ok(decided) => {
            let until = deadline(request.timeout_ms / 2).min(Instant::now() + LONGEST_SHRINK_WAIT);
            let _ = timeout_at(until, shrunk(broker, &request.topics)).await;

            let mut decided = decided.into_iter();
            let results =
                checks.into_iter().filter_map(|check| if check.is_ok() { decided.next() } else { Some(check) });
            response.with_responses(responses(&request.topics, results.collect()))
        }
        Err(ApiError { error, message }) => {
            response.with_error_code(error.code()).with_error_message(message.map(StrBytes::from_string))
        }
    }
}

/// Kafka removes replicas at once if none is added. Here one first verifies its copy, which is quick for a small log.
async fn shrunk(broker: &Broker, topics: &[ReassignableTopic]) {
    let mut image = broker.cluster.image();
    for wish in topics.iter().flat_map(wishes) {
        let Some(topic_id) = image.topic_id(&wish.topic) else { continue };
        while verifier(&image, &TopicIdPartition { topic_id, partition: wish.partition }).is_some() {
            broker.cluster.wait_applied(image.offset() + 1).await;
            image = broker.cluster.image();
        }
    }
}

async fn check_all(broker: &Broker, wishes: &[Reassignment]) -> Vec<Result<(), ApiError>> {
    let image = broker.cluster.image();
    let mut results = Vec::new();
    for some in wishes.chunks(CHECKS_AT_ONCE) {
        let checks = join_all(some.iter().map(|wish| check_shrinking(broker.replicas.archiving(), &image, wish)));
        results.extend(checks.await);
    }

    if wishes.iter().any(|wish| last_copies::drops_unverified(&image, wish)) {
        // Only the active controller has reports, and on any other node the proposal fails too.
        let reports = broker.cluster.reported_damage(true).await.unwrap_or_default();
        for (result, wish) in results.iter_mut().zip(wishes).filter(|(result, _)| result.is_ok()) {
            *result = last_copies::check_reassignment(&image, &reports, wish);
        }
    }
    results
}

fn wishes(topic: &ReassignableTopic) -> impl Iterator<Item = Reassignment> {
    topic.partitions.iter().map(|partition| Reassignment {
        topic: topic.name.to_string(),
        partition: partition.partition_index,
        replicas: partition.replicas.as_ref().map(|replicas| replicas.iter().map(|id| id.0).collect()),
    })
}

/// `results` are in the order of the topics' partitions.
fn responses(topics: &[ReassignableTopic], results: Vec<Result<(), ApiError>>) -> Vec<ReassignableTopicResponse> {
    let mut results = results.into_iter();
    let of_topic = |topic: &ReassignableTopic| {
        let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(partition, result)| {
            let (code, message) = code_and_message(result.err());
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code)
                .with_error_message(message)
        });
        ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
    };
    topics.iter().map(of_topic).collect()
}
