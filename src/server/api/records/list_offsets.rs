//! ListOffsets v0-11 (KIP-79, KIP-734, KIP-1023): the earliest and latest offset, the record with the largest timestamp, and the
//! first record at or after a timestamp.

mod version_0;

use bytes::BytesMut;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::body::decode;
use crate::api::request::context::{Outcome, RequestContext};
use crate::api::request::decision::deadline;
use crate::api::request::error_code::ErrorCode;
use crate::api::request::reply::{Refusals, reply};
use crate::config::topic::RemoteStorage;
use crate::log::read::SearchMemory;
use crate::replica::Partition;
use crate::replica::partition::ReplicaError;
use crate::security::acl::Operation;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The replica id of a consumer. A follower sends its broker id.
const CONSUMER: i32 = -1;
/// The replica id of a tool that looks at one replica. It gets an answer from followers, too.
const DEBUGGER: i32 = -2;

/// First version with the error OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_VERSION: i16 = 5;

const SEARCHES_AT_ONCE: usize = 32;

#[derive(PartialEq, Eq)]
struct Found {
    timestamp_ms: i64,
    offset: i64,
    leader_epoch: Option<i32>,
}

const NOT_FOUND: Found = Found { timestamp_ms: -1, offset: -1, leader_epoch: None };

/// The table's handler.
pub async fn handle_any_version(broker: Arc<Broker>, context: RequestContext, body: BytesMut) -> Outcome {
    if context.api_version == 0 {
        return Box::pin(version_0::handle(&broker, &context, body)).await;
    }
    let request = decode(&context, body)?;
    reply(&broker, &context, Refusals::Reported, &handle(&broker, &context, request).await)
}

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let mut seen = HashSet::new();
    let mut twice = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            if !seen.insert((topic.name.as_str(), partition.partition_index)) {
                twice.insert((topic.name.as_str(), partition.partition_index));
            }
        }
    }
    let access = Access::to_read(broker, context);
    let until = bucket_deadline(broker, &request);
    let mut searched = match broker.replicas.bucket() {
        Some(_) => Box::pin(search_together(broker, context, &request, until)).await,
        None => HashMap::new(),
    };
    let mut response = ListOffsetsResponse::default();
    for topic in &request.topics {
        let mut answered = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
        if let Err(error) = access.check(Operation::Describe, Resource::Topic(&topic.name)) {
            context.refused(error, &topic.name, &error);
            let refused = topic.partitions.iter().map(|one| partition_response(one, Err(error), context.api_version));
            response.topics.push(answered.with_partitions(refused.collect()));
            continue;
        }
        for wanted in &topic.partitions {
            if twice.contains(&(topic.name.as_str(), wanted.partition_index))
                && answered.partitions.iter().any(|earlier| earlier.partition_index == wanted.partition_index)
            {
                continue;
            }
            let found = if twice.contains(&(topic.name.as_str(), wanted.partition_index)) {
                Err(ResponseError::InvalidRequest)
            } else if is_unsupported(wanted.timestamp, context.api_version) {
                Err(ResponseError::UnsupportedVersion)
            } else {
                match searched.remove(&(topic.name.as_str(), wanted.partition_index)) {
                    Some(found) => found,
                    None => list_one(broker, &topic.name, wanted, &request, context.api_version, until).await,
                }
            };
            let found = found.inspect_err(|error| {
                context.refused(*error, &format!("{}-{}", topic.name.as_str(), wanted.partition_index), error);
            });
            let found = found.map_err(|error| error_for_client(context, wanted, error));
            answered.partitions.push(partition_response(wanted, found, context.api_version));
        }
        if !answered.partitions.is_empty() {
            response.topics.push(answered);
        }
    }
    response
}

/// Another broker may know a new partition earlier than its leader. librdkafka would give up its wish to begin at the
/// start, and follow `auto.offset.reset`.
fn error_for_client(context: &RequestContext, wanted: &ListOffsetsPartition, error: ResponseError) -> ResponseError {
    let is_start_unknown = error == ResponseError::UnknownTopicOrPartition && wanted.timestamp == EARLIEST;
    if is_start_unknown && context.connection.is_librdkafka() { ResponseError::NotLeaderOrFollower } else { error }
}

/// How long a request may wait for the bucket (KIP-1075).
fn bucket_deadline(broker: &Broker, request: &ListOffsetsRequest) -> Instant {
    let default_ms = i32::try_from(broker.config().remote_list_offsets_request_timeout_ms).unwrap_or(i32::MAX);
    deadline(if request.timeout_ms > 0 { request.timeout_ms } else { default_ms })
}

/// A search by time can take several requests to the bucket, so the partitions do not wait for each other.
async fn search_together<'a>(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: &'a ListOffsetsRequest,
    until: Instant,
) -> HashMap<(&'a str, i32), Result<Found, ResponseError>> {
    let (access, mut searches) = (Access::to_read(broker, context), HashMap::new());
    for topic in request.topics.iter().filter(|topic| access.allows(Operation::Describe, Resource::Topic(&topic.name)))
    {
        for wanted in topic.partitions.iter().filter(|one| one.timestamp >= 0 || one.timestamp == MAX_TIMESTAMP) {
            searches.insert((topic.name.as_str(), wanted.partition_index), wanted);
        }
    }
    let (mut running, mut found) = (FuturesUnordered::new(), HashMap::new());
    for (key, wanted) in searches {
        running.push(async move { (key, list_one(broker, key.0, wanted, request, context.api_version, until).await) });
        if running.len() == SEARCHES_AT_ONCE {
            found.extend(running.next().await);
        }
    }
    while let Some((key, one)) = running.next().await {
        found.insert(key, one);
    }
    found
}

/// Special timestamps that this version does not support. Smaller numbers have no meaning in any version.
fn is_unsupported(timestamp: i64, version: i16) -> bool {
    match timestamp {
        MAX_TIMESTAMP => version < 7,
        EARLIEST_LOCAL => version < 8,
        LATEST_TIERED => version < 9,
        EARLIEST_PENDING_UPLOAD => version < 11,
        other => other < EARLIEST_PENDING_UPLOAD,
    }
}

async fn list_one(
    broker: &Arc<Broker>,
    topic: &str,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
    version: i16,
    until: Instant,
) -> Result<Found, ResponseError> {
    let image = broker.cluster.image();
    let topic = image.topic(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
    topic.partition(wanted.partition_index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let partition = broker.replicas.hosted(topic.id, wanted.partition_index).map_err(|error| error.error())?;
    if !matches!(request.isolation_level, 0 | 1) {
        return Err(ResponseError::UnknownServerError);
    }
    // Only a replica that has led all the time knows whether its high watermark is old.
    let leader_epoch = partition.leadership().leader_epoch;
    let checked = match request.replica_id.0 {
        DEBUGGER => partition.check_replica(wanted.current_leader_epoch),
        _ => partition.check_leader(wanted.current_leader_epoch).map(|_| ()),
    };
    checked.map_err(|error| error.error())?;

    let read_committed = request.isolation_level == 1;
    let is_end_old = request.replica_id.0 == CONSUMER && partition.has_old_high_watermark();
    let end_offset = if request.replica_id.0 != CONSUMER {
        partition.log().end_offset()
    } else if read_committed && !matches!(wanted.timestamp, EARLIEST | EARLIEST_LOCAL) {
        // Without the open transactions, the end is unknown. A client that restores its state would stop too early.
        partition
            .log()
            .last_stable_offset(partition.high_watermark())
            .map_err(|error| ReplicaError::from(error).error())?
    } else {
        partition.high_watermark()
    };
    let memory = SearchMemory { runs: &broker.search_memory, opened: &broker.open_memory };
    let found = find(&partition, wanted, end_offset, &memory);
    let found = match partition.is_tiered() {
        true => timeout_at(until, found).await.map_err(|_| ResponseError::RequestTimedOut)?,
        false => found.await,
    };
    let found = found.map_err(|error| error.error())?;
    if found == NOT_FOUND && wanted.timestamp >= 0 && request.replica_id.0 == CONSUMER {
        // The client would go on at the end.
        partition.check_no_successor(leader_epoch).map_err(|error| error.error())?;
    }
    // The offset could be lower than one that the client already knows (KIP-207).
    let may_be_wrong = wanted.timestamp == LATEST || found == NOT_FOUND;
    if may_be_wrong && request.replica_id.0 == CONSUMER {
        partition.check_still_leads(leader_epoch).map_err(|error| error.error())?;
    }
    if may_be_wrong && is_end_old {
        return Err(match version >= OFFSET_NOT_AVAILABLE_VERSION {
            true => ResponseError::OffsetNotAvailable,
            false => ResponseError::LeaderNotAvailable,
        });
    }
    Ok(found)
}

async fn find(
    partition: &Arc<Partition>,
    wanted: &ListOffsetsPartition,
    end_offset: i64,
    memory: &SearchMemory<'_>,
) -> Result<Found, ReplicaError> {
    let log = partition.log();
    match wanted.timestamp {
        LATEST => {
            let leader_epoch = Some(partition.leadership().leader_epoch);
            Ok(Found { timestamp_ms: -1, offset: end_offset, leader_epoch })
        }
        EARLIEST | EARLIEST_LOCAL => {
            let local_start = if wanted.timestamp == EARLIEST_LOCAL { log.start_offset() } else { 0 };
            let offset = partition.start_offset().max(local_start);
            Ok(Found { timestamp_ms: -1, offset, leader_epoch: log.epoch_at(offset)? })
        }
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let archive_end = partition.archive().and_then(|archive| archive.chain).map(|chain| chain.end_offset());
            let is_on = matches!(partition.config().remote, RemoteStorage::Copy | RemoteStorage::ReadOnly);
            let offset = match (wanted.timestamp, archive_end) {
                (LATEST_TIERED, Some(end)) => end - 1,
                (EARLIEST_PENDING_UPLOAD, _) if is_on => partition.start_offset().max(archive_end.unwrap_or(0)),
                _ => -1,
            };
            Ok(Found { timestamp_ms: -1, offset, leader_epoch: log.epoch_at(offset)?.or(Some(-1)) })
        }
        timestamp => {
            let found = if timestamp == MAX_TIMESTAMP {
                partition
                    .offset_of_max_timestamp(memory)
                    .await
                    .map(|found| found.filter(|found| found.offset < end_offset))
            } else {
                partition.offset_for_timestamp(timestamp, end_offset, memory).await
            };
            let found = found.map_err(|error| partition.error_for_reader(error))?;
            let Some(found) = found else { return Ok(NOT_FOUND) };
            let leader_epoch = log.epoch_at(found.offset)?;
            Ok(Found { timestamp_ms: found.timestamp_ms, offset: found.offset, leader_epoch })
        }
    }
}

fn partition_response(
    wanted: &ListOffsetsPartition,
    found: Result<Found, ResponseError>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (error_code, found) = match found {
        Ok(found) => (0, found),
        Err(error) => (error.code(), NOT_FOUND),
    };
    let mut response = ListOffsetsPartitionResponse::default()
        .with_partition_index(wanted.partition_index)
        .with_error_code(error_code)
        .with_timestamp(found.timestamp_ms)
        .with_offset(found.offset);
    if version >= 4 {
        response.leader_epoch = found.leader_epoch.unwrap_or(-1);
    }
    response
}
