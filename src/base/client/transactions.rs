//! Requests about transactions: what their coordinators know, and the producers of partitions (KIP-664).

use kafka_protocol::ResponseError::{
    self, ClusterAuthorizationFailed, ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable,
    InvalidProducerEpoch, InvalidTopicException, NotCoordinator, TopicAuthorizationFailed,
    TransactionCoordinatorFenced, TransactionalIdAuthorizationFailed, TransactionalIdNotFound, UnknownTopicOrPartition,
};
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest, ProducerId,
    TransactionalId, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::Request;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::admin::{leaders, text, topic_name};
use super::offsets::Partition;
use super::{Client, ClientError, ServerError, To};

pub fn transactional_id(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}

/// Time between two questions whether the last transaction has ended.
const LAST_TRANSACTION_PAUSE: Duration = Duration::from_millis(20);

/// Sends a request to the coordinator of a transactional id. Retries while the coordinator moves, loads, or ends the
/// last transaction. `code` reads the error code from the answer.
pub async fn ask<R: Request>(
    client: &Client,
    id: &str,
    call: &str,
    request: &R,
    at_most: i16,
    code: impl Fn(&R::Response) -> i16,
) -> Result<R::Response, ClientError> {
    client
        .retry(call, async || {
            let connection = client.connection(&To::Transaction(id.to_owned())).await?;
            let version = connection.version_of::<R>(at_most)?;
            let (answer, error) = loop {
                let answer = connection.send(request, version).await?;
                match ResponseError::try_from_code(code(&answer)) {
                    // The last transaction is about to end. That is no trouble, so nobody is told.
                    Some(ConcurrentTransactions) => tokio::time::sleep(LAST_TRANSACTION_PAUSE).await,
                    error => break (answer, error),
                }
            };
            if let Some(NotCoordinator | CoordinatorNotAvailable) = error {
                client.forget_coordinator(id);
            }
            match error {
                Some(CoordinatorLoadInProgress | NotCoordinator | CoordinatorNotAvailable) => {
                    let what = format!("coordinator that is ready for transactional id {id}");
                    Err(ClientError::NoSuchBroker { bootstrap: client.bootstrap(), what })
                }
                _ => Ok(answer),
            }
        })
        .await
}

/// Checks an error code. `told` is what Kafka's client says about it.
fn check(code: i16, told: impl FnOnce(ResponseError) -> String) -> Result<(), ClientError> {
    match ServerError::from_code(code, None) {
        None => Ok(()),
        Some(error) => Err(ServerError { code: error.code, message: told(error.code) }.into()),
    }
}

/// Which transactions to list. The default: all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub producer_ids: Vec<i64>,
    /// Only those that have been open for longer.
    pub duration_ms: Option<i64>,
    /// A regular expression for the whole transactional id.
    pub pattern: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Listing {
    pub transactional_id: String,
    pub coordinator: i32,
    pub producer_id: i64,
    pub state: String,
}

/// The transactions of all coordinators.
pub async fn list(client: &Client, filter: &Filter) -> Result<Vec<Listing>, ClientError> {
    let mut request = ListTransactionsRequest::default()
        .with_producer_id_filters(filter.producer_ids.iter().copied().map(ProducerId).collect())
        .with_transactional_id_pattern(filter.pattern.as_deref().map(text));
    if let Some(duration_ms) = filter.duration_ms {
        request = request.with_duration_filter(duration_ms);
    }
    let view = client.retry("findAllBrokers", async || client.view().await).await?;
    let mut found = Vec::new();
    for id in view.nodes.keys() {
        let answer = client
            .retry("listTransactions", async || {
                let connection = client.connection(&To::Broker(*id)).await?;
                let version = connection.version_of::<ListTransactionsRequest>(i16::MAX)?;
                let answer = connection.send(&request, version).await?;
                match ResponseError::try_from_code(answer.error_code) {
                    Some(CoordinatorLoadInProgress) => {
                        let what = format!("loaded transaction coordinator on broker {id}");
                        Err(ClientError::NoSuchBroker { bootstrap: client.bootstrap(), what })
                    }
                    _ => Ok(answer),
                }
            })
            .await?;
        check(answer.error_code, |code| match code {
            CoordinatorNotAvailable => {
                format!("ListTransactions request sent to broker {id} failed because the coordinator is shutting down")
            }
            _ => format!("ListTransactions request sent to broker {id} failed with an unexpected exception"),
        })?;
        found.extend(answer.transaction_states.into_iter().map(|of| Listing {
            transactional_id: of.transactional_id.0.to_string(),
            coordinator: *id,
            producer_id: of.producer_id.0,
            state: of.transaction_state.to_string(),
        }));
    }
    Ok(found)
}

#[derive(Clone, Debug)]
pub struct Description {
    pub coordinator: i32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub state: String,
    pub timeout_ms: i32,
    pub started_ms: Option<i64>,
    /// Those without a marker so far.
    pub partitions: Vec<Partition>,
}

/// What the coordinator knows about a transactional id.
pub async fn describe(client: &Client, id: &str) -> Result<Description, ClientError> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id(id)]);
    let answer = ask(client, id, "describeTransactions", &request, i16::MAX, |answer| {
        answer.transaction_states.first().map_or(0, |state| state.error_code)
    })
    .await?;
    let begin = format!("DescribeTransactions request for transactionalId `{id}` failed");
    let Some(state) = answer.transaction_states.into_iter().next() else {
        return Err(ServerError { code: TransactionalIdNotFound, message: begin }.into());
    };
    check(state.error_code, |code| match code {
        TransactionalIdAuthorizationFailed => format!("{begin} due to authorization failure"),
        TransactionalIdNotFound => format!("{begin} because the ID could not be found"),
        _ => format!("{begin} due to unexpected error"),
    })?;
    let partitions = state.topics.iter().flat_map(|topic| {
        let name = topic.topic.to_string();
        topic.partitions.iter().map(move |partition| (name.clone(), *partition))
    });
    Ok(Description {
        coordinator: client.find_coordinator(super::TRANSACTION, id).await?,
        producer_id: state.producer_id.0,
        producer_epoch: state.producer_epoch,
        state: state.transaction_state.to_string(),
        timeout_ms: state.transaction_timeout_ms,
        started_ms: Some(state.transaction_start_time_ms).filter(|ms| *ms >= 0),
        partitions: partitions.collect(),
    })
}

/// Ends the producer with this transactional id, and aborts its open transaction.
pub async fn fence(client: &Client, id: &str) -> Result<(), ClientError> {
    let timeout_ms = i32::try_from(client.request_timeout().as_millis()).unwrap_or(i32::MAX);
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(transactional_id(id)))
        .with_transaction_timeout_ms(timeout_ms);
    let answer = ask(client, id, "fenceProducers", &request, i16::MAX, |answer| answer.error_code).await?;
    let begin = format!("InitProducerId request for transactionalId `{id}` failed due to");
    check(answer.error_code, |code| match code {
        ClusterAuthorizationFailed => format!("{begin} cluster authorization failure"),
        TransactionalIdAuthorizationFailed => format!("{begin} transactional ID authorization failure"),
        _ => format!("{begin} unexpected error"),
    })
}

/// A producer as a replica of a partition knows it.
#[derive(Clone, Debug)]
pub struct ProducerState {
    pub producer_id: i64,
    pub producer_epoch: i32,
    pub last_sequence: i32,
    pub last_timestamp_ms: i64,
    /// -1: no transaction has ended.
    pub coordinator_epoch: i32,
    /// Where its open transaction begins.
    pub open_since_offset: Option<i64>,
}

/// The producers of partitions, as their leaders know them, or as one broker does.
///
/// # Errors
/// An error of the client, or the cluster's error for the first partition that has one.
pub async fn producers(
    client: &Client,
    partitions: &BTreeSet<Partition>,
    broker: Option<i32>,
) -> Result<BTreeMap<Partition, Vec<ProducerState>>, ClientError> {
    let mut asked: BTreeMap<i32, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
    let leaders = match broker {
        Some(_) => BTreeMap::new(),
        None => leaders(client, partitions).await?,
    };
    for partition in partitions {
        let to = match (broker, leaders.get(partition)) {
            (Some(broker), _) => broker,
            (None, Some(leader)) => leader.clone()?,
            (None, None) => return Err(ServerError::new(UnknownTopicOrPartition).into()),
        };
        asked.entry(to).or_default().entry(&partition.0).or_default().push(partition.1);
    }
    let mut found = BTreeMap::new();
    for (to, topics) in asked {
        let topics = topics
            .into_iter()
            .map(|(name, indexes)| TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(indexes));
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let answer = client.send(&To::Broker(to), &request).await?;
        for topic in answer.topics {
            for partition in topic.partitions {
                let name = topic.name.to_string();
                let index = partition.partition_index;
                check(partition.error_code, |code| refused(code, &name, index, broker))?;
                let producers = partition.active_producers.into_iter().map(|producer| ProducerState {
                    producer_id: producer.producer_id.0,
                    producer_epoch: producer.producer_epoch,
                    last_sequence: producer.last_sequence,
                    last_timestamp_ms: producer.last_timestamp,
                    coordinator_epoch: producer.coordinator_epoch.max(-1),
                    open_since_offset: Some(producer.current_txn_start_offset).filter(|offset| *offset >= 0),
                });
                found.insert((name, index), producers.collect());
            }
        }
    }
    Ok(found)
}

fn refused(code: ResponseError, topic: &str, index: i32, broker: Option<i32>) -> String {
    let begin = format!("Failed to describe active producers for partition {topic}-{index}");
    match (code, broker) {
        (ResponseError::NotLeaderOrFollower, Some(broker)) => format!("{begin} on brokerId {broker}"),
        (InvalidTopicException, _) => {
            format!("Failed to fetch metadata for partition {topic}-{index} due to invalid topic error: {code}")
        }
        (TopicAuthorizationFailed, _) => format!("{begin} due to authorization failure on topic `{topic}`"),
        _ => format!("{begin} due to unexpected error"),
    }
}

/// An open transaction in one partition.
#[derive(Clone, Debug)]
pub struct OpenTransaction {
    pub partition: Partition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

/// As Java's `AbortTransactionSpec`.
impl fmt::Display for OpenTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition: (topic, index), producer_id, producer_epoch, coordinator_epoch } = self;
        write!(
            f,
            "AbortTransactionSpec(topicPartition={topic}-{index}, producerId={producer_id}, producerEpoch={producer_epoch}, coordinatorEpoch={coordinator_epoch})"
        )
    }
}

/// Writes a marker that ends a transaction in one partition, without its coordinator.
pub async fn end(client: &Client, open: &OpenTransaction, commits: bool) -> Result<(), ClientError> {
    let leaders = leaders(client, &BTreeSet::from([open.partition.clone()])).await?;
    let leader = leaders.get(&open.partition).cloned();
    let leader = leader.unwrap_or_else(|| Err(ServerError::new(UnknownTopicOrPartition)))?;
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name(open.partition.0.as_str()))
        .with_partition_indexes(vec![open.partition.1]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(ProducerId(open.producer_id))
        .with_producer_epoch(open.producer_epoch)
        .with_transaction_result(commits)
        .with_topics(vec![topic])
        .with_coordinator_epoch(open.coordinator_epoch);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let answer = client.send(&To::Broker(leader), &request).await?;
    let begin = format!("WriteTxnMarkers request with {open} failed");
    let results = answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
    for result in results {
        check(result.error_code, |code| match code {
            ClusterAuthorizationFailed => format!("{begin} due to cluster authorization error"),
            InvalidProducerEpoch => format!("{begin} due an invalid producer epoch"),
            TransactionCoordinatorFenced => format!(
                "{begin} since the provided coordinator epoch {} has been fenced by the active coordinator",
                open.coordinator_epoch
            ),
            _ => format!("{begin} due to unexpected error: {}", ServerError::new(code)),
        })?;
    }
    Ok(())
}
