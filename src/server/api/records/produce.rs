//! Produce v0-13 (KIP-98, KIP-467, KIP-516). Checks each partition's batch and appends it in the first stage. Answers
//! when the replicas that `acks` asks for have it.

use bytes::BytesMut;
use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::produce_in_transaction::{ADDING_VERSION, Confirmed};
use super::retries::{Condition, would_store_twice};
use super::reused_sequences::{Judge, Verdict, retries_with_same_headers};
use super::{fetch, produce_in_transaction, schema_validation};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::activity::Wait;
use crate::api::request::advertised;
use crate::api::request::context::{CloseReason, Outcome, Reply, RequestContext};
use crate::api::request::error_code::{ErrorCode, NONE};
use crate::api::request::quotas::Used;
use crate::api::request::refused_batches::Arrival;
use crate::config::RecordValidation;
use crate::config::topic::RemoteStorage;
use crate::log::Appended;
use crate::log::append::BatchInfo;
use crate::log::producers::{AppendOrigin, ProducerBatch, ProducerError, SameSequence};
use crate::protocol::batch_error::BatchError;
use crate::protocol::batch_validation::{self, BatchRules, ValidBatch};
use crate::protocol::message_set;
use crate::protocol::produce_request::{self, BATCH_VERSION, ProduceRequest, TopicData};
use crate::protocol::produce_response::{self, PartitionReply, ProduceReply, TopicReply};
use crate::protocol::record_batch::{BatchHeader, BatchView, TimestampType};
use crate::registry::RegistryError;
use crate::replica::Partition;
use crate::replica::partition::retries::FirstCopy;
use crate::replica::partition::{Acks, ReplicaError};
use crate::replica::produced::{self, info};
use crate::replica::space::TailCause;
use crate::replica::waiters::OffsetWait;
use crate::security::acl::Operation;
use crate::types::budget::{Budget, Reservation};
use crate::types::limits::{DECOMPRESSED_BATCH_MAX_BYTES, USUAL_COMPRESSION_RATIO};
use crate::types::{TopicIdPartition, topic_name};

/// First version that names topics by id (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
/// Up to this version, no client knows KAFKA_STORAGE_ERROR.
const NO_STORAGE_ERROR_VERSION: i16 = 2;
/// The only client id that may write to internal topics, as in Kafka.
const ADMIN_CLIENT_ID: &str = "__admin_client";

/// How long a request waits for space that old records free, all its partitions together.
const LONGEST_WAIT_FOR_SPACE: Duration = Duration::from_secs(5);
const SPACE_CHECK: Duration = Duration::from_millis(5);

/// `/why` names the partition of a write that waits longer than this.
const LONG_WAIT: Duration = Duration::from_millis(100);

/// A batch of up to this size is decompressed without a reservation, because a thread opens one at a time and keeps only a part of it.
const FREELY_OPENED_BYTES: usize = 16 * 1024 * 1024;
/// The smallest amount of memory reserved to convert a batch.
const LEAST_OPENED_BYTES: usize = 64 * 1024;

/// A partition's result after the first stage.
enum Stage {
    Failed(Failure),
    Appended { appended: Appended, log_append_time_ms: i64, partition: Arc<Partition>, wait: OffsetWait },
}

#[derive(Debug)]
struct Failure {
    error: ResponseError,
    /// The full error message, for the log.
    detail: String,
    /// The message for the client.
    message: Option<String>,
    record_errors: Vec<(i32, String)>,
    log_start_offset: i64,
    /// The current leader and its epoch, for NOT_LEADER_OR_FOLLOWER.
    leader: Option<(i32, i32)>,
}

impl Failure {
    fn of(error: ResponseError) -> Self {
        Self {
            error,
            detail: error.to_string(),
            message: None,
            record_errors: Vec::new(),
            log_start_offset: -1,
            leader: None,
        }
    }
}

struct TopicStage {
    name: Arc<str>,
    id: Uuid,
    partitions: Vec<(i32, Stage)>,
}

/// The table's handler. It works on the body's own bytes, so that records are appended without a copy.
pub async fn handle(broker: Arc<Broker>, mut context: RequestContext, body: BytesMut) -> Outcome {
    if context.connection.refused_batches.has_overflowed() {
        return Err(CloseReason::TooManyRefusals);
    }

    let request_bytes = body.len();
    let mut request = produce_request::decode(context.api_version, body)
        .map_err(|error| CloseReason::Malformed(error.to_string()))?;
    let (raw_acks, timeout_ms) = (request.acks, request.timeout_ms);
    // First, so that no transaction's coordinator hears of a forbidden topic.
    let refused = refuse(&Access::of(&broker, &context), &broker, &context, &mut request);
    let confirmed = produce_in_transaction::confirm(&broker, context.api_version, &request).await;
    let mut topics = writing(&broker, pin!(append_all(&broker, &context, request, &confirmed))).await;
    topics.extend(refused);
    // From here on, the request only waits. Others may need its memory before that wait can end: the fetches of followers.
    context.memory = None;
    context.first_stage.end();
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    let mut response = answer(&broker, &context, topics, raw_acks == 1, timeout).await;
    let throttle_time_ms = broker.quotas.record(Used::Produced, &context, request_bytes as f64);
    if raw_acks == 0 {
        context.connection.mute(throttle_time_ms);
        return match first_error(&response) {
            None => Ok(None),
            Some(error) => Err(CloseReason::UnacknowledgedProduceFailed(error.to_string())),
        };
    }
    if context.api_version <= NO_STORAGE_ERROR_VERSION {
        hide_storage_errors(&mut response);
    }
    response.throttle_time_ms = broker.quotas.throttle(&context, throttle_time_ms);
    let bytes = produce_response::encode(context.api_version, context.correlation_id, &response);
    let errors = response.partitions().map(|partition| partition.error_code).collect();
    Ok(Some(Reply::new(vec![bytes.freeze().into()], errors)))
}

/// Old clients give up after an error that they do not know. With this one they try again.
fn hide_storage_errors(response: &mut ProduceReply) {
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|one| one.error_code == ResponseError::KafkaStorageError.code()) {
        partition.error_code = ResponseError::NotLeaderOrFollower.code();
    }
}

/// After each step of `stage`, writes all batches that it has queued together.
async fn writing<T>(broker: &Broker, mut stage: Pin<&mut impl Future<Output = T>>) -> T {
    std::future::poll_fn(|context| {
        let polled = stage.as_mut().poll(context);
        broker.replicas.write_queued();
        polled
    })
    .await
}

/// Takes the topics that the caller may not write to out of the request, and returns their answers. Without a right to the transactional id, these are all topics.
fn refuse(
    access: &Access<'_>,
    broker: &Broker,
    context: &RequestContext,
    request: &mut ProduceRequest,
) -> Vec<TopicStage> {
    let mut batches = request.topics.iter().flat_map(|topic| &topic.partitions).filter_map(|one| one.records.as_ref());
    let has_transaction =
        batches.any(|records| BatchHeader::parse(records).is_ok_and(|header| header.attributes.is_transactional()));
    let id = request.transactional_id.as_deref();
    if has_transaction && !id.is_some_and(|id| access.allows(Operation::Write, Resource::TransactionalId(id))) {
        let error = ResponseError::TransactionalIdAuthorizationFailed;
        return refused(context, std::mem::take(&mut request.topics), error);
    }
    if access.is_unlimited() {
        return Vec::new();
    }
    let image = broker.cluster.image();
    let mut answered = Vec::new();
    for topic in std::mem::take(&mut request.topics) {
        let name = if context.api_version < TOPIC_ID_VERSION {
            Some(topic.name.as_str())
        } else {
            image.topic_name(&topic.topic_id).map(|name| &**name)
        };
        match name.map(|name| access.allows(Operation::Write, Resource::Topic(name))) {
            Some(true) => request.topics.push(topic),
            Some(false) => answered.extend(refused(context, vec![topic], ResponseError::TopicAuthorizationFailed)),
            // It may exist by the time of the append.
            None => answered.extend(refused(context, vec![topic], ResponseError::UnknownTopicId)),
        }
    }
    answered
}

fn refused(context: &RequestContext, topics: Vec<TopicData>, error: ResponseError) -> Vec<TopicStage> {
    let with_partitions = topics.into_iter().filter(|topic| !topic.partitions.is_empty());
    let stage = |topic: TopicData| {
        let subject = if topic.name.is_empty() { topic.topic_id.to_string() } else { topic.name.clone() };
        context.refused(error, &subject, &error);
        for data in &topic.partitions {
            let arrival = context.connection.refused_batches.arrive((&topic.name, topic.topic_id), data);
            note_refusal(context, arrival, error);
        }

        let partitions = topic.partitions.iter().map(|one| (one.index, Stage::Failed(Failure::of(error)))).collect();
        TopicStage { name: Arc::from(topic.name), id: topic.topic_id, partitions }
    };
    with_partitions.map(stage).collect()
}

fn note_refusal(context: &RequestContext, arrival: Option<Arrival<'_>>, error: ResponseError) {
    // Java's producer splits a batch that is too large, and sends the parts with the same sequence numbers.
    let is_repeated = error.is_retriable() || error == ResponseError::MessageTooLarge;
    if let Some(arrival) = arrival.filter(|arrival| is_repeated || arrival.earlier_sequence().is_some()) {
        context.connection.refused_batches.note(arrival);
    }
}

/// The first stage. It waits only for memory to decompress batches, if their topic requires that, for space on a full
/// disk, and for the first copy of a retry.
async fn append_all(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ProduceRequest,
    confirmed: &Confirmed,
) -> Vec<TopicStage> {
    let acks = match request.acks {
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        -1 => Some(Acks::All),
        _ => None,
    };
    let image = broker.cluster.image();
    let now = Instant::now();
    let space_by = now + LONGEST_WAIT_FOR_SPACE;
    let deadline = now + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let known = if context.api_version >= TOPIC_ID_VERSION {
            image.topic_by_id(&topic.topic_id)
        } else {
            image.topic(&topic.name)
        };
        let (name, id) = match known {
            Some(known) => (Arc::clone(&known.name), known.id),
            None => (Arc::from(topic.name.as_str()), topic.topic_id),
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            let arrival = context.connection.refused_batches.arrive((&topic.name, topic.topic_id), &wanted);
            let stage = match known.filter(|known| known.partition(wanted.index).is_some()) {
                None if known.is_none() && context.api_version >= TOPIC_ID_VERSION => {
                    Err(Failure::of(ResponseError::UnknownTopicId))
                }
                None => Err(Failure::of(ResponseError::UnknownTopicOrPartition)),
                Some(known) => {
                    let records = wanted.records.unwrap_or_default();
                    let target = Target {
                        topic_id: known.id,
                        topic: &known.name,
                        partition: wanted.index,
                        space_by,
                        deadline,
                        confirmed,
                        refused_sequence: arrival.and_then(|arrival| arrival.earlier_sequence()),
                    };
                    append_one(broker, context, &target, records, acks).await
                }
            };
            partitions.push((
                wanted.index,
                stage.unwrap_or_else(|failure| {
                    context.refused(failure.error, &format!("{name}-{}", wanted.index), &failure.detail);
                    note_refusal(context, arrival, failure.error);
                    Stage::Failed(failure)
                }),
            ));
        }
        // As in Kafka, the response does not contain topics without partitions.
        if !partitions.is_empty() {
            topics.push(TopicStage { name, id, partitions });
        }
    }
    topics
}

struct Target<'a> {
    topic_id: Uuid,
    topic: &'a str,
    partition: i32,
    /// Until when the batch may wait for space.
    space_by: Instant,
    /// When the request times out.
    deadline: Instant,
    /// What the transaction's coordinator says.
    confirmed: &'a Confirmed,
    /// Of an earlier batch of the same producer that this connection has refused.
    refused_sequence: Option<i32>,
}

async fn append_one(
    broker: &Arc<Broker>,
    context: &RequestContext,
    target: &Target<'_>,
    mut records: BytesMut,
    acks: Option<Acks>,
) -> Result<Stage, Failure> {
    let is_old = context.api_version < BATCH_VERSION && message_set::is_old(&records);
    if is_old {
        records = Box::pin(from_messages(broker, &records)).await.map_err(|e| batch_failure(&e, -1))?;
    }
    let batch = batch_validation::produced_batch(&records, context.api_version).map_err(|e| batch_failure(&e, -1))?;
    let header = batch.header;
    let acks = acks.ok_or_else(|| Failure::of(ResponseError::InvalidRequiredAcks))?;
    if topic_name::is_internal(target.topic) && context.client_id.as_ref() != ADMIN_CLIENT_ID {
        return Err(Failure::of(ResponseError::InvalidTopicException));
    }
    let hosted = broker.replicas.hosted(target.topic_id, target.partition);
    let partition = hosted.map_err(|error| {
        let id = TopicIdPartition { topic_id: target.topic_id, partition: target.partition };
        let is_elsewhere = error.error() == ResponseError::NotLeaderOrFollower;
        let leader = is_elsewhere.then(|| advertised::leader(&broker.cluster.image(), &id));
        Failure { detail: error.to_string(), leader, ..Failure::of(error.error()) }
    })?;
    if is_old {
        partition.metrics().converted_for_produce(header.record_count.unsigned_abs().into());
    }
    let refused = records.len() as u64;
    records.truncate(header.size_bytes());
    let appended = append_valid(broker, context, &partition, header, records, acks, target).await;
    appended.inspect_err(|failure| {
        if comes_again(failure.error) && header.producer_id >= 0 {
            // A log that cannot be read refuses later batches anyway.
            let _ = partition.log().note_refused(header.producer_id, header.producer_epoch, header.base_sequence);
        }
        let is_too_large = matches!(failure.error, ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge);
        let rejected_bytes = if is_too_large { refused } else { 0 };
        partition.metrics().produce_refused(!is_too_large && !is_expected(failure.error), rejected_bytes);
    })
}

/// Converts messages of format 0 or 1. The batch takes their place, also in the request's reservation.
async fn from_messages(broker: &Broker, messages: &[u8]) -> Result<BytesMut, BatchError> {
    let convert = |most_bytes| message_set::produced_to_batch(messages, broker.record_time_ms(), most_bytes);
    let (batch, _) = with_memory(&broker.open_memory, messages.len(), DECOMPRESSED_BATCH_MAX_BYTES, convert).await?;
    Ok(batch)
}

/// Errors after which producers send the batch again, with its old sequence number.
fn comes_again(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::NotLeaderOrFollower | ResponseError::NotEnoughReplicas | ResponseError::KafkaStorageError
    )
}

/// Errors that are normal in a running cluster. The metrics do not count such a produce as failed
/// (`ReplicaManager.appendToLocalLog`).
fn is_expected(error: ResponseError) -> bool {
    matches!(
        error,
        ResponseError::UnknownTopicOrPartition
            | ResponseError::NotLeaderOrFollower
            | ResponseError::CorruptMessage
            | ResponseError::KafkaStorageError
            | ResponseError::UnknownTopicId
    )
}

async fn append_valid(
    broker: &Arc<Broker>,
    context: &RequestContext,
    partition: &Arc<Partition>,
    header: BatchHeader,
    records: BytesMut,
    acks: Acks,
    target: &Target<'_>,
) -> Result<Stage, Failure> {
    partition.check_leader(-1).map_err(|error| replica_failure(&error, partition))?;
    let batch = BatchView { header, bytes: &records, position: 0 };
    let opens_all = broker.config().record_validation == RecordValidation::Full;
    let rules = produced::rules(partition, opens_all, broker.record_time_ms());
    let checked = check(&broker.open_memory, &batch, partition, &rules).await;
    let refusal = |error| batch_failure(&error, partition.start_offset());
    let (valid, mut anew) = checked.map_err(refusal)?;
    let schema_rules = partition.config().schema_validation;
    if let Some(rules) = schema_rules {
        // In a box, so that the requests of other topics need no space for it.
        let records = anew.as_ref().map_or(&records, |(anew, _)| anew);
        let checked = Box::pin(schema_validation::check(broker, context, rules, target.topic, records)).await;
        checked.map_err(registry_failure)?.map_err(refusal)?;
    }
    let guard = target.confirmed.guard(partition).map_err(|error| {
        let message = (error == ResponseError::InvalidTxnState)
            .then(|| "the producer has not added this partition to its transaction".to_owned());
        Failure { message, ..Failure::of(error) }
    })?;
    let (mut info, size) = (BatchInfo { guard, ..info(&valid) }, header.size_bytes());
    if let Some(earlier) = target.refused_sequence {
        check_not_overtaking(partition, &header, earlier)?;
    }
    wait_for_space(broker, partition, target.space_by).await?;
    match broker.retries.condition(partition, &header) {
        None => {}
        Some(Condition::Awaits(offset)) => {
            Box::pin(check_first_copy(broker, context, partition, &header, offset)).await?
        }
        Some(Condition::Fenced) => return Err(fenced_after_repair()),
    }
    if let Some(producer) = info.producer.filter(|_| guard.is_some() && context.api_version >= ADDING_VERSION) {
        check_first_sequence(partition, &producer)?;
    }

    let compared = batches_to_compare(context, partition, &info)?;
    if let Some(stored) = compared.as_deref().filter(|stored| !stored.is_empty()) {
        // The comparison may wait for the memory that a converted batch holds.
        let was_converted = anew.take().is_some();
        let judged = reused_offset(broker, context, partition, &batch, stored, target.deadline);
        info.reuses_sequence_of = Box::pin(judged).await?;
        if was_converted {
            (_, anew) = Box::pin(check(&broker.open_memory, &batch, partition, &rules)).await.map_err(refusal)?;
        }
    }

    let (records, memory) = match anew {
        Some((anew, memory)) => (anew, Some(Arc::new(memory))),
        None => (records, context.memory.clone()),
    };
    let (appended, wait) = partition
        .queue(records, &[info], AppendOrigin::Client, acks, -1, memory)
        .map_err(|error| replica_failure(&error, partition))?;
    if appended.duplicate_timestamp_ms.is_some() {
        if let Some(compared) = &compared {
            check_was_compared(partition, &header, compared, appended.base_offset)?;
        }
        Box::pin(check_first_copy(broker, context, partition, &header, appended.base_offset)).await?;
    }

    let record_count = u64::try_from(valid.header.record_count).unwrap_or(0);
    partition.metrics().produced(record_count, size as u64);
    context.connection.activity.wrote(partition.topic(), record_count, size as u64);
    let log_append_time_ms = match (valid.timestamp_type, appended.duplicate_timestamp_ms) {
        (_, Some(timestamp_ms)) => timestamp_ms,
        (TimestampType::LogAppendTime, None) => valid.max_timestamp_ms,
        (TimestampType::CreateTime, None) => -1,
    };
    Ok(Stage::Appended { appended, log_append_time_ms, partition: Arc::clone(partition), wait })
}

fn check_not_overtaking(partition: &Partition, header: &BatchHeader, earlier: i32) -> Result<(), Failure> {
    let producer_id = header.producer_id;
    let error = match partition.log().awaits_sequence(producer_id, header.producer_epoch, earlier) {
        Ok(false) => return Ok(()),
        Ok(true) => ProducerError::EarlierRefused { producer_id, earlier }.into(),
        Err(error) => error,
    };
    Err(replica_failure(&ReplicaError::Log(error), partition))
}

/// With transaction version 2, each transaction begins at sequence 0 (KAFKA-18202). So a higher sequence from an unknown
/// producer means that the log lacks its earlier batches.
fn check_first_sequence(partition: &Partition, batch: &ProducerBatch) -> Result<(), Failure> {
    let ProducerBatch { producer_id, producer_epoch: epoch, base_sequence: got, .. } = *batch;
    if got == 0 {
        return Ok(());
    }

    let error = match partition.log().producer(producer_id) {
        Ok(Some(_)) => return Ok(()),
        Ok(None) => ProducerError::NewEpochMustStartAtZero { producer_id, epoch, got }.into(),
        Err(error) => error,
    };
    Err(replica_failure(&ReplicaError::Log(error), partition))
}

/// The stored batches with the same sequence numbers. `None` if these numbers alone prove a retry.
fn batches_to_compare(
    context: &RequestContext,
    partition: &Partition,
    info: &BatchInfo,
) -> Result<Option<Vec<SameSequence>>, Failure> {
    let producer = info.producer.filter(|one| one.is_transactional || context.connection.may_reuse_sequences());
    let stored = producer.map(|producer| partition.log().with_same_sequence(&producer));
    stored.transpose().map_err(|error| replica_failure(&error.into(), partition))
}

/// The log takes a batch for the retry of the one at `base_offset`. Another connection may have written that one just now.
fn check_was_compared(
    partition: &Partition,
    header: &BatchHeader,
    compared: &[SameSequence],
    base_offset: i64,
) -> Result<(), Failure> {
    if compared.iter().any(|stored| stored.base_offset == base_offset) {
        return Ok(());
    }

    let error = ProducerError::WroteMeanwhile { producer_id: header.producer_id };
    Err(replica_failure(&ReplicaError::Log(error.into()), partition))
}

/// For a batch with the sequence numbers of `stored` ones. Returns the offset of the newest if it is no retry.
async fn reused_offset(
    broker: &Broker,
    context: &RequestContext,
    partition: &Partition,
    batch: &BatchView<'_>,
    stored: &[SameSequence],
    deadline: Instant,
) -> Result<Option<i64>, Failure> {
    let judge = Judge {
        partition,
        read_memory: &broker.search_memory,
        open_memory: &broker.open_memory,
        deadline,
        may_reuse: context.connection.may_reuse_sequences(),
        compares_headers: retries_with_same_headers(context),
    };
    let verdict = judge.judge(batch, stored).await.map_err(|error| replica_failure(&error, partition))?;
    let (error, base_offset, cause) = match verdict {
        Verdict::Retry => return Ok(None),
        Verdict::New { base_offset } => return Ok(Some(base_offset)),
        Verdict::TimedOut => return Err(Failure::of(ResponseError::RequestTimedOut)),
        Verdict::Refused { base_offset, cause } => (ResponseError::OutOfOrderSequenceNumber, base_offset, cause),
        Verdict::Unreadable { base_offset } => {
            // This also holds the producer's later batches back.
            check_first_copy(broker, context, partition, &batch.header, base_offset).await?;
            (ResponseError::KafkaStorageError, base_offset, "cannot be read")
        }
    };

    let detail = format!("the batch at offset {base_offset} has this producer's sequence numbers already, but {cause}");
    let log_start_offset = partition.start_offset();
    Err(Failure { message: Some(detail.clone()), detail, log_start_offset, ..Failure::of(error) })
}

fn fenced_after_repair() -> Failure {
    let detail = "a repair has removed one of this producer's unanswered batches, and the others would be stored twice. Start a new producer".to_owned();
    Failure { message: Some(detail.clone()), detail, ..Failure::of(ResponseError::ProducerFenced) }
}

async fn check_first_copy(
    broker: &Broker,
    context: &RequestContext,
    partition: &Partition,
    header: &BatchHeader,
    base_offset: i64,
) -> Result<(), Failure> {
    let is_java = || context.connection.software().is_some_and(|software| software.is_java());
    let (error, cause) = match broker.retries.check(partition, header, base_offset, &broker.search_memory).await {
        FirstCopy::Stored => return Ok(()),
        FirstCopy::Unreadable => (ResponseError::KafkaStorageError, "cannot be read"),
        // At once, because the next leader would not know of this refusal.
        FirstCopy::Lost if is_java() && would_store_twice(partition, header, base_offset) => {
            return Err(fenced_after_repair());
        }
        // Kafka's error for a producer whose records are gone (KIP-360).
        FirstCopy::Lost => (ResponseError::UnknownProducerId, "a repair has removed it"),
    };

    let detail = format!("a batch that this producer has sent again was stored at offset {base_offset}, but {cause}");
    let log_start_offset = partition.start_offset();
    Err(Failure { message: Some(detail.clone()), detail, log_start_offset, ..Failure::of(error) })
}

/// While old records make room for new ones, a fast producer waits. An error would make it send the batch again.
async fn wait_for_space(broker: &Broker, partition: &Partition, until: Instant) -> Result<(), Failure> {
    loop {
        let held = broker.replicas.holds_producers(partition);
        let space_comes = match &held {
            // Uploads may fail although this partition's has not: one with few new records may not have tried yet.
            Some(cause) => *cause == TailCause::Slow && broker.replicas.archiving().makes_space(),
            None => partition.log().awaits_space(),
        };
        if !space_comes || Instant::now() >= until {
            return held.map_or(Ok(()), |cause| Err(tail_failure(&cause)));
        }
        sleep(SPACE_CHECK).await;
    }
}

fn tail_failure(cause: &TailCause) -> Failure {
    let detail = format!("the disk is low on space, and the partition's records do not leave for the bucket: {cause}");
    Failure { message: Some(detail.clone()), detail, ..Failure::of(ResponseError::KafkaStorageError) }
}

/// Validates a batch. If it must be converted, also returns the new one with the reservation of its memory.
async fn check(
    budget: &Budget,
    batch: &BatchView<'_>,
    partition: &Partition,
    rules: &BatchRules,
) -> Result<(ValidBatch, Option<(BytesMut, Reservation)>), BatchError> {
    let most = rules.max_decompressed_bytes;
    let limited = |max_decompressed_bytes| BatchRules { max_decompressed_bytes, ..*rules };
    let valid = match batch_validation::validate(batch, &limited(most.min(FREELY_OPENED_BYTES))) {
        Err(BatchError::Bomb(_)) => {
            let _memory = budget.reserve(most).await;
            batch_validation::validate(batch, rules)?
        }
        checked => checked?,
    };
    if !produced::is_converted(&valid, partition)? {
        return Ok((valid, None));
    }
    let convert = |most_bytes| produced::convert(batch, partition, &limited(most_bytes));
    Ok((valid, Some(with_memory(budget, batch.bytes.len(), most, convert).await?)))
}

/// Reserves memory for `convert`: first for a usual compression ratio, and if that is too little, `most` bytes.
async fn with_memory(
    budget: &Budget,
    packed_bytes: usize,
    most: usize,
    convert: impl Fn(usize) -> Result<BytesMut, BatchError>,
) -> Result<(BytesMut, Reservation), BatchError> {
    let mut bytes = packed_bytes.saturating_mul(USUAL_COMPRESSION_RATIO).clamp(LEAST_OPENED_BYTES.min(most), most);
    loop {
        let mut memory = budget.reserve(bytes).await;
        match convert(bytes) {
            Err(BatchError::Bomb(_)) if bytes < most => bytes = most,
            Err(error) => return Err(error),
            Ok(anew) => {
                memory.shrink_to(anew.len());
                return Ok((anew, memory));
            }
        }
    }
}

async fn answer(
    broker: &Arc<Broker>,
    context: &RequestContext,
    topics: Vec<TopicStage>,
    acks_leader: bool,
    timeout: Duration,
) -> ProduceReply {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut response = ProduceReply { topics: Vec::with_capacity(topics.len()), ..ProduceReply::default() };
    for topic in topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (index, stage) in topic.partitions {
            partitions.push(match stage {
                Stage::Failed(failure) => failed(index, failure),
                Stage::Appended { appended, log_append_time_ms, partition, wait } => {
                    let mut done = acknowledge(context, &partition, wait, deadline).await;
                    if acks_leader && done.is_ok() {
                        done = match partition.confirm_written(&appended) {
                            Ok(OffsetWait::Passed) => Ok(()),
                            Ok(wait) => {
                                Box::pin(acknowledge_in_doubt(context, &partition, &appended, wait, deadline)).await
                            }
                            Err(error) => Err(error.error()),
                        };
                    }
                    let error = done.err().inspect(|error| {
                        context.refused(*error, &format!("{}-{index}", topic.name), error);
                    });
                    PartitionReply {
                        index,
                        error_code: error.map_or(NONE, |error| error.code()),
                        base_offset: appended.base_offset,
                        log_append_time_ms,
                        log_start_offset: partition.start_offset(),
                        // A broker that is about to stop gives up the partition while clients wait. They go on at once if they know where.
                        current_leader: error.and_then(|error| leader_elsewhere(error, &partition)),
                        ..PartitionReply::default()
                    }
                }
            });
        }
        response.topics.push(TopicReply { topic: topic.name, topic_id: topic.id, partitions });
    }
    let leaders: Vec<_> = response.partitions().filter_map(|one| Some(one.current_leader?.0)).collect();
    response.node_endpoints = fetch::endpoints(broker, context, &leaders);
    response
}

async fn acknowledge(
    context: &RequestContext,
    partition: &Partition,
    wait: OffsetWait,
    deadline: tokio::time::Instant,
) -> Result<(), ResponseError> {
    let mut waiting = pin!(wait.done());
    // Most writes have ended by now, and need no timer.
    if let Some(done) = waiting.as_mut().now_or_never() {
        return done.map_err(|error| error.error());
    }
    let activity = &context.connection.activity;
    let _reported = activity.waits(Wait::Acknowledgement);
    let mut done = timeout_at(deadline.min(tokio::time::Instant::now() + LONG_WAIT), &mut waiting).await;
    if done.is_err() {
        activity.set_awaited(partition.id());
        done = timeout_at(deadline, waiting).await;
    }
    done.map_or(Err(ResponseError::RequestTimedOut), |done| done.map_err(|error| error.error()))
}

/// For an `acks=1` write while another broker may lead. Either the followers or the quorum prove that none does.
async fn acknowledge_in_doubt(
    context: &RequestContext,
    partition: &Partition,
    appended: &Appended,
    wait: OffsetWait,
    deadline: tokio::time::Instant,
) -> Result<(), ResponseError> {
    tokio::select! {
        biased;
        done = acknowledge(context, partition, wait, deadline) => done,
        confirmed = partition.until_confirmed(appended) => confirmed.map_err(|error| error.error()),
    }
}

fn failed(index: i32, failure: Failure) -> PartitionReply {
    PartitionReply {
        index,
        error_code: failure.error.code(),
        base_offset: -1,
        log_append_time_ms: -1,
        log_start_offset: failure.log_start_offset,
        record_errors: failure.record_errors,
        error_message: failure.message,
        current_leader: failure.leader,
    }
}

fn batch_failure(error: &BatchError, log_start_offset: i64) -> Failure {
    let record_errors = error.record_errors().iter().map(|e| (e.index, e.message.clone())).collect::<Vec<_>>();
    let code = error.code();
    // Kafka sends a message and the log start offset only for errors of its validator.
    let validator =
        matches!(error, BatchError::Refused { .. } | BatchError::Length { .. } | BatchError::UnknownMagic(_));
    let known_offset = !matches!(code, ResponseError::CorruptMessage | ResponseError::MessageTooLarge);
    Failure {
        error: code,
        detail: error.to_string(),
        message: validator.then(|| error.to_string()),
        record_errors,
        log_start_offset: if known_offset { log_start_offset } else { -1 },
        leader: None,
    }
}

/// With this code, every producer sends the batch again.
fn registry_failure(error: RegistryError) -> Failure {
    let detail = format!("the topic checks schemas, but the schema registry cannot answer: {error}");
    Failure { message: Some(detail.clone()), detail, ..Failure::of(ResponseError::NotEnoughReplicas) }
}

fn replica_failure(error: &ReplicaError, partition: &Partition) -> Failure {
    let code = error.error();
    let silent = matches!(
        code,
        ResponseError::UnknownTopicOrPartition | ResponseError::NotLeaderOrFollower | ResponseError::KafkaStorageError
    );
    let leader = leader_elsewhere(code, partition);
    let mut detail = error.to_string();
    if matches!(error, ReplicaError::Log(error) if error.is_low_space())
        && partition.config().remote == RemoteStorage::Copy
    {
        detail.push_str("; records leave the disk only when they are in the bucket, and /why says whether that works");
    }
    let message = (code == ResponseError::KafkaStorageError).then(|| detail.clone());
    let log_start_offset = if silent { -1 } else { partition.start_offset() };
    Failure { error: code, detail, message, record_errors: Vec::new(), log_start_offset, leader }
}

fn leader_elsewhere(error: ResponseError, partition: &Partition) -> Option<(i32, i32)> {
    let leadership = partition.leadership();
    (error == ResponseError::NotLeaderOrFollower).then_some((leadership.leader, leadership.leader_epoch))
}

fn first_error(response: &ProduceReply) -> Option<ResponseError> {
    response.partitions().find_map(|partition| ResponseError::try_from_code(partition.error_code))
}
