//! Fetch v0-18 (KIP-74, KIP-227, KIP-320, KIP-516): reads the partitions one after the other within the request's
//! limits, and waits if there are too few bytes.

mod aborted_order;
mod empty_batch_clients;
mod empty_batches;
mod followers;
mod headers;
mod job;
mod kafka_go;
mod mending;
mod old_formats;
mod rights;

pub use followers::FollowerSessions;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;

use self::job::Job;
use self::rights::Rights;
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::advertised;
use crate::api::request::context::{CloseReason, Outcome, Reply, RequestContext};
use crate::api::request::error_code::{ErrorCode, NONE};
use crate::api::request::fetch_session::{Answered, FetchContext, FetchPartition, SessionError, SessionRequest};
use crate::api::request::quotas::Used;
use crate::api::request::request_metrics::CountedAs;
use crate::bucket::cache::Download;
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{BrokerState, NO_LEADER};
use crate::log::read::Records;
use crate::protocol::fetch_request::{self, BATCH_VERSION, FetchRequest};
use crate::protocol::fetch_response::{self, FetchReply, NodeEndpoint, PartitionReply, TopicReply};
use crate::replica::Partition;
use crate::replica::holes::HAS_HOLES;
use crate::replica::mender::MENDER_ID;
use crate::replica::partition::ReplicaError;
use crate::security::acl::Operation;
use crate::types::budget::Reservation;
use crate::types::piece::Piece;
use crate::types::{BrokerId, TopicIdPartition};

/// From this version on, consumers may read from followers (KIP-392).
const ANY_REPLICA_VERSION: i16 = 11;
/// First version that names topics by id (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
/// First version that returns the current leader (KIP-951).
const CURRENT_LEADER_VERSION: i16 = 16;
/// Up to this version, clients do not know KAFKA_STORAGE_ERROR.
const NO_STORAGE_ERROR_VERSION: i16 = 5;

/// A request above this length waits at most [`LONG_REQUEST_WAIT`] for records, because it holds memory that others may need.
const LONG_REQUEST_BYTES: usize = 64 * 1024;
const LONG_REQUEST_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Params {
    min_bytes: usize,
    max_bytes: usize,
    max_wait: Duration,
    /// How long the fetch waits at least if it has nothing but downloads (`remote.fetch.max.wait.ms`).
    download_wait: Duration,
    read_committed: bool,
    /// One of the request's limits is negative. Kafka then fails in each partition.
    limit_is_negative: bool,
    /// Set if the request comes from a follower: its id and broker epoch.
    follower: Option<(i32, i64)>,
    /// Only the leader may answer.
    leader_only: bool,
    /// Only such a client reads from a follower on purpose.
    has_rack: bool,
    /// Other brokers in the client's rack, if it should read from them (KIP-392).
    near: Vec<i32>,
}

impl Params {
    fn check(&self, partition: &Partition, current_leader_epoch: i32) -> Result<(), ReplicaError> {
        match self.leader_only {
            true => partition.check_leader(current_leader_epoch).map(|_| ())?,
            false => partition.check_readable(current_leader_epoch)?,
        }
        if self.follower.is_none() { partition.check_rewind_located() } else { Ok(()) }
    }

    /// Where a consumer must go that has chosen this follower (KIP-392), and asks for an offset that it lacks.
    ///
    /// Only the leader answers OFFSET_OUT_OF_RANGE. After that, some consumers reset their position at once, and would
    /// skip records that the leader or the bucket has. After NOT_LEADER_OR_FOLLOWER, KafkaJS would stay here.
    fn leader_to_prefer(&self, partition: &Partition) -> Option<BrokerId> {
        let leader = partition.leadership().leader;
        (self.has_rack && leader != NO_LEADER && partition.check_leader(-1).is_err()).then_some(leader)
    }

    /// The end of what this request may read.
    fn end_offset(&self, partition: &Partition) -> i64 {
        match self.follower {
            Some(_) => partition.log().end_offset(),
            None if self.read_committed => partition.last_stable_offset(),
            None => partition.high_watermark(),
        }
    }
}

/// A partition of the fetch that exists and can be read.
struct Readable {
    /// Its index in the context's partitions.
    place: usize,
    partition: Arc<Partition>,
}

/// The result of reading one partition.
#[derive(Default)]
struct Read {
    error: i16,
    /// How often the log had been truncated before these offsets were taken.
    truncations: usize,
    /// As [`Params::end_offset`] when the partition was read.
    end_offset: i64,
    high_watermark: i64,
    last_stable_offset: i64,
    log_start_offset: i64,
    records: Records<Piece>,
    /// Producer and first offset of the aborted transactions in the records.
    aborted: Vec<(i64, i64)>,
    /// The records are from the bucket, and have come with their aborted transactions.
    is_archived: bool,
    diverging: Option<(i32, i64)>,
    current_leader: Option<(i32, i32)>,
    /// The client should read from this replica.
    preferred_replica: Option<i32>,
    /// Nothing was read, because the next batch needs this much memory.
    needs_bytes: Option<usize>,
    /// Nothing was read, because the records are on their way from the bucket.
    download: Option<Download>,
    /// The partition was not looked up. Kafka then returns an empty list of aborted transactions instead of null.
    unresolved: bool,
}

impl Read {
    /// Whether the fetch cannot wait for more records.
    fn must_answer(&self) -> bool {
        self.error != NONE || self.diverging.is_some() || self.preferred_replica.is_some()
    }

    fn failed(error: ResponseError) -> Self {
        let code = error.code();
        Self {
            error: code,
            end_offset: -1,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            ..Self::default()
        }
    }
}

/// The table's handler. The reply holds slices of the store's files, so it does not use the common encoder.
pub async fn handle(broker: Arc<Broker>, context: RequestContext, body: BytesMut) -> Outcome {
    let request =
        fetch_request::decode(context.api_version, &body).map_err(|error| CloseReason::Malformed(error.to_string()))?;
    drop(body);
    // No follower is that old.
    let is_old = context.api_version < BATCH_VERSION;
    let follower = (request.replica_id >= 0 && !is_old).then_some((request.replica_id, request.replica_epoch));
    let access = Access::of(&broker, &context);
    // Who only says that it is a follower may read nothing.
    let poses = follower.is_some() && !access.allows(Operation::ClusterAction, Resource::Cluster);
    if !matches!(request.isolation_level, 0 | 1) {
        return reply(&context, refused_whole(&context, &request), follower.is_some());
    }
    let image = broker.cluster.image();
    let most_at_once = if follower.is_some() { usize::MAX } else { broker.quotas.most_at_once(&context) };
    let config = broker.config();
    let max_bytes = usize::try_from(request.max_bytes.min(config.fetch_max_bytes)).unwrap_or(0);
    let max_bytes = max_bytes.min(most_at_once);
    let max_wait = access.limit_wait(Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)));
    let is_long = context.memory.as_ref().is_some_and(|memory| memory.bytes() > LONG_REQUEST_BYTES);
    let params = Params {
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_bytes,
        max_wait: if is_long { max_wait.min(LONG_REQUEST_WAIT) } else { max_wait },
        download_wait: Duration::from_millis(config.remote_fetch_max_wait_ms.unsigned_abs().into()),
        read_committed: request.isolation_level == 1,
        limit_is_negative: request.max_bytes < 0,
        follower,
        leader_only: follower.is_some() || context.api_version < ANY_REPLICA_VERSION,
        has_rack: follower.is_none() && !request.rack_id.is_empty() && config.selects_replicas_by_rack(),
        near: if follower.is_some() { Vec::new() } else { near(&broker, &image, &request.rack_id) },
    };
    if let Some((replica, _)) = follower.filter(|_| !poses) {
        drop(image);
        // In a box, so that the fetches of consumers need no space for it.
        return Box::pin(followers::handle(&broker, &context, request, &params, replica)).await;
    }
    if is_old {
        drop(image);
        return Box::pin(old_formats::handle(&broker, &context, request.partitions, params, most_at_once)).await;
    }
    let is_mender = request.replica_id == MENDER_ID && request.replica_epoch >= 0;
    if is_mender && access.allows(Operation::ClusterAction, Resource::Cluster) {
        drop(image);
        return Box::pin(mending::handle(&broker, &context, request, &params)).await;
    }
    if let Some(wanted) = kafka_go::partition_of(&context, &request) {
        drop(image);
        return Box::pin(kafka_go::handle(&broker, &context, wanted.clone(), params, most_at_once)).await;
    }
    let session = SessionRequest {
        session_id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids: context.api_version >= TOPIC_ID_VERSION,
    };
    let exists = |wanted: &FetchPartition| {
        topic_of(&image, wanted, session.uses_topic_ids).is_ok_and(|topic| topic.partition(wanted.partition).is_some())
    };
    let fetch = match broker.fetch_sessions.begin(session, request.partitions, &request.forgotten, exists) {
        Ok(fetch) => Arc::new(fetch),
        Err(error) => {
            return reply(
                &context,
                FetchReply { error_code: session_error(error).code(), ..FetchReply::default() },
                false,
            );
        }
    };
    let rights = if poses { Rights::None } else { Rights::Read(&access) };
    let (mut reads, readable) = resolve(&broker, &context, &image, &fetch, session.uses_topic_ids, &rights);
    drop(image);
    let job =
        Job { context: &context, fetch: &fetch, readable: &readable, params: &params, budget: &broker.read_memory };
    let memory = match empty_batch_clients::need_help(&context) {
        true => Box::pin(empty_batch_clients::read_or_wait(&job, &mut reads)).await,
        false => job.read_or_wait(&mut reads).await,
    };
    answer_within_quotas(&broker, &context, &fetch, &params, reads, most_at_once, memory)
}

/// `memory` is the reservation for the records in `reads`.
fn answer_within_quotas(
    broker: &Arc<Broker>,
    context: &RequestContext,
    fetch: &FetchContext,
    params: &Params,
    reads: Vec<Read>,
    most_at_once: usize,
    memory: Option<Reservation>,
) -> Outcome {
    let (throttle_time_ms, gets_records) = throttle(broker, context, &reads, most_at_once);
    if !gets_records {
        let nothing = FetchReply { throttle_time_ms, session_id: fetch.session_id(), ..FetchReply::default() };
        return reply(context, nothing, false);
    }
    answer(broker, context, fetch, params, reads, throttle_time_ms)
        .map(|reply| reply.map(|reply| Reply { memory, ..reply }))
}

/// Returns for how many milliseconds the client must wait for its quotas, and whether it gets the records now. If not, it
/// asks for the same again later.
fn throttle(broker: &Broker, context: &RequestContext, reads: &[Read], most_at_once: usize) -> (i32, bool) {
    let quotas = &broker.quotas;
    let bytes: usize = reads.iter().map(|read| read.records.bytes).sum();
    let bytes_ms = quotas.record(Used::Fetched, context, bytes as f64);
    let throttle_time_ms = bytes_ms.max(quotas.record_time(context));
    // A batch above the quota of a whole window is always too much. Kafka never sends it, so the consumer makes no progress.
    let gets_records = throttle_time_ms == 0 || bytes > most_at_once;
    if !gets_records {
        quotas.record(Used::Fetched, context, -(bytes as f64));
    }
    context.connection.mute(throttle_time_ms);
    (throttle_time_ms, gets_records)
}

/// The brokers in the client's rack. None if this broker is in it, too.
fn near(broker: &Broker, image: &MetadataImage, rack: &str) -> Vec<i32> {
    let config = broker.config();
    if rack.is_empty() || !config.selects_replicas_by_rack() || config.rack.as_deref() == Some(rack) {
        return Vec::new();
    }
    let is_near = |broker: &&Arc<BrokerState>| broker.is_active() && broker.rack.as_deref() == Some(rack);
    image.brokers().filter(is_near).map(|broker| broker.id).collect()
}

/// Kafka's answer to an unknown isolation level: UNKNOWN_SERVER_ERROR for the whole request.
fn refused_whole(context: &RequestContext, request: &FetchRequest) -> FetchReply {
    let error_code = ResponseError::UnknownServerError.code();
    let mut topics = Vec::new();
    if context.api_version < TOPIC_ID_VERSION {
        let mut wanted = request.partitions.iter();
        for (topic, topic_id, count) in &request.topics {
            let partitions = wanted.by_ref().take(*count).map(|partition| PartitionReply {
                partition_index: partition.partition,
                error_code,
                high_watermark: -1,
                last_stable_offset: -1,
                log_start_offset: -1,
                diverging_epoch: None,
                current_leader: None,
                aborted_transactions: Some(Vec::new()),
                preferred_read_replica: -1,
                records: Vec::new(),
            });
            topics.push(TopicReply { topic: Arc::clone(topic), topic_id: *topic_id, partitions: partitions.collect() });
        }
    }
    FetchReply { error_code, topics, session_id: request.session_id, ..FetchReply::default() }
}

/// Finds the partitions. An unknown one gets its error, but the others still wait, as in Kafka.
fn resolve(
    broker: &Arc<Broker>,
    context: &RequestContext,
    image: &MetadataImage,
    fetch: &FetchContext,
    by_id: bool,
    rights: &Rights<'_>,
) -> (Vec<Read>, Vec<Readable>) {
    let mut readable = Vec::with_capacity(fetch.partitions.len());
    let mut reads = Vec::with_capacity(fetch.partitions.len());
    // A waiting consumer pays this for each record, so the topic and its rights are looked up once for all its partitions in a row.
    for in_a_row in fetch.partitions.chunk_by(|one, next| one.topic_id == next.topic_id && one.topic == next.topic) {
        let Some(first) = in_a_row.first() else { continue };
        let topic = rights.check(image, first, by_id).and_then(|()| topic_of(image, first, by_id));
        for wanted in in_a_row {
            match topic.and_then(|topic| hosted(broker, topic, wanted)) {
                Ok(partition) => {
                    readable.push(Readable { place: reads.len(), partition });
                    reads.push(Read::default());
                }
                Err(error) => reads.push(not_found(context, image, wanted, by_id, error)),
            }
        }
    }
    (reads, readable)
}

#[cold]
fn not_found(
    context: &RequestContext,
    image: &MetadataImage,
    wanted: &FetchPartition,
    by_id: bool,
    error: ResponseError,
) -> Read {
    let subject = match by_id {
        true => format!("topic {}, partition {}", wanted.topic_id, wanted.partition),
        false => format!("{}-{}", wanted.topic, wanted.partition),
    };
    context.refused(error, &subject, &error);
    let is_elsewhere = error == ResponseError::NotLeaderOrFollower;
    let topic = topic_of(image, wanted, by_id).ok().filter(|_| is_elsewhere);
    let id = topic.map(|topic| TopicIdPartition { topic_id: topic.id, partition: wanted.partition });
    let current_leader = id.map(|id| advertised::leader(image, &id));
    // Kafka finds out later that another broker has the partition.
    Read { unresolved: !is_elsewhere, current_leader, ..Read::failed(error) }
}

fn find(
    broker: &Arc<Broker>,
    image: &MetadataImage,
    wanted: &FetchPartition,
    by_id: bool,
) -> Result<Arc<Partition>, ResponseError> {
    hosted(broker, topic_of(image, wanted, by_id)?, wanted)
}

fn topic_of<'a>(image: &'a MetadataImage, wanted: &FetchPartition, by_id: bool) -> Result<&'a Topic, ResponseError> {
    match by_id {
        true => image.topic_by_id(&wanted.topic_id).ok_or(ResponseError::UnknownTopicId),
        false => image.topic(&wanted.topic).ok_or(ResponseError::UnknownTopicOrPartition),
    }
    .map(Arc::as_ref)
}

fn hosted(broker: &Broker, topic: &Topic, wanted: &FetchPartition) -> Result<Arc<Partition>, ResponseError> {
    topic.partition(wanted.partition).ok_or(ResponseError::UnknownTopicOrPartition)?;
    broker.replicas.hosted(topic.id, wanted.partition).map_err(|error| error.error())
}

fn answer(
    broker: &Arc<Broker>,
    context: &RequestContext,
    fetch: &FetchContext,
    params: &Params,
    mut reads: Vec<Read>,
    throttle_time_ms: i32,
) -> Outcome {
    let answered: Vec<Answered> = reads
        .iter()
        .map(|read| Answered {
            high_watermark: read.high_watermark,
            log_start_offset: read.log_start_offset,
            has_records: read.records.bytes > 0,
            is_error: read.error != NONE,
            has_diverging_epoch: read.diverging.is_some(),
            has_preferred_replica: read.preferred_replica.is_some(),
        })
        .collect();
    let (session_id, included) = broker.fetch_sessions.finish(fetch, &answered);
    let mut topics: Vec<TopicReply> = Vec::new();
    let mut leaders = Vec::new();
    for ((wanted, read), _) in fetch.partitions.iter().zip(&mut reads).zip(included).filter(|(_, included)| *included) {
        leaders.extend(read.current_leader.map(|(leader, _)| leader));
        let same = |topic: &TopicReply| topic.topic_id == wanted.topic_id && *topic.topic == *wanted.topic;
        if !topics.last().is_some_and(same) {
            topics.push(TopicReply {
                topic: Arc::clone(&wanted.topic),
                topic_id: wanted.topic_id,
                partitions: Vec::new(),
            });
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(partition_reply(context, wanted, params, std::mem::take(read)));
        }
    }
    if context.api_version < CURRENT_LEADER_VERSION {
        leaders.clear();
    }
    let node_endpoints = endpoints(broker, context, &leaders);
    let response = FetchReply { throttle_time_ms, error_code: NONE, session_id, topics, node_endpoints };
    reply(context, response, false)
}

/// The addresses of leaders, for clients that have asked another broker.
pub fn endpoints(broker: &Broker, context: &RequestContext, leaders: &[BrokerId]) -> Vec<NodeEndpoint> {
    if leaders.is_empty() {
        return Vec::new();
    }
    let nodes = advertised::nodes(broker, context).into_iter().filter(|node| leaders.contains(&node.id));
    nodes.map(|node| NodeEndpoint { node_id: node.id, host: node.host, port: node.port, rack: node.rack }).collect()
}

fn partition_reply(
    context: &RequestContext,
    wanted: &FetchPartition,
    params: &Params,
    mut read: Read,
) -> PartitionReply {
    if read.aborted.len() > 1
        && context.connection.software().is_none()
        && aborted_order::sort(&mut read.aborted, wanted.fetch_offset, &read.records.pieces).is_err()
    {
        read = Read::failed(ResponseError::KafkaStorageError);
    }

    let storage_error = ResponseError::KafkaStorageError.code();
    let error_code = match read.error {
        code if code == storage_error && context.api_version <= NO_STORAGE_ERROR_VERSION => {
            ResponseError::NotLeaderOrFollower.code()
        }
        code => code,
    };
    let announces_holes = params.follower.is_some() && read.aborted == [HAS_HOLES];
    PartitionReply {
        partition_index: wanted.partition,
        error_code,
        high_watermark: read.high_watermark,
        last_stable_offset: read.last_stable_offset,
        log_start_offset: read.log_start_offset,
        diverging_epoch: read.diverging,
        current_leader: read.current_leader.filter(|_| context.api_version >= CURRENT_LEADER_VERSION),
        aborted_transactions: (read.unresolved || announces_holes || (params.read_committed && error_code == NONE))
            .then_some(read.aborted),
        preferred_read_replica: read.preferred_replica.unwrap_or(-1),
        records: read.records.pieces,
    }
}

fn reply(context: &RequestContext, reply: FetchReply, from_follower: bool) -> Outcome {
    let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
    let errors = std::iter::once(reply.error_code).chain(partitions.map(|partition| partition.error_code)).collect();
    let counted_as = if from_follower { CountedAs::FetchFollower } else { CountedAs::FetchConsumer };
    fetch_response::encode(context.api_version, context.correlation_id, &reply)
        .map(|pieces| Some(Reply { counted_as: Some(counted_as), ..Reply::new(pieces, errors) }))
        .map_err(|error| CloseReason::Internal(error.to_string()))
}

fn session_error(error: SessionError) -> ResponseError {
    match error {
        SessionError::IdNotFound => ResponseError::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ResponseError::InvalidFetchSessionEpoch,
        SessionError::TopicIdMismatch => ResponseError::FetchSessionTopicIdError,
    }
}
