//! Reads the batches ahead of groups to find [`Gaps`]. Each look reads only a little, and the next one goes on there.

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use super::Reach;
use super::gaps::{Found, Gaps};
use crate::api::Broker;
use crate::bucket::cache::Cold;
use crate::client::admin::topic_name;
use crate::client::consumer::Chunk;
use crate::log::archived::Archived;
use crate::log::read::ReadRange;
use crate::peers::brokers::Brokers;
use crate::replica::Partition;
use crate::types::TopicIdPartition;

/// The size of one read, unless its first batch is longer.
const READ_BYTES: usize = 256 * 1024;
/// The longest run that is read.
const RUN_MAX_BYTES: usize = 16 * 1024 * 1024;

/// What one look may read. A read counts as [`LEAST_READ_BYTES`] at least.
const LOOK_BYTES: usize = 8 * 1024 * 1024;
const LEAST_READ_BYTES: usize = 8 * 1024;
/// A slow disk or broker must not delay the other numbers for longer.
const LOOK_TIME: Duration = Duration::from_secs(1);

/// With so many gaps in memory (16 MiB), only the first batches ahead of each group are read.
const MOST_GAPS: usize = 1 << 20;

/// The newest version of Fetch with topic names.
const FETCH_VERSION: i16 = 12;

/// Reads where that was done longest ago, as far as one look may.
pub async fn read_on(
    broker: &Broker,
    brokers: &Brokers,
    reaches: &HashMap<TopicIdPartition, Reach>,
    all: &mut HashMap<TopicIdPartition, Gaps>,
) {
    let end_of = |id: &TopicIdPartition| reaches.get(id).map_or(0, |reach| reach.end_offset);
    let mut wanted = Vec::new();
    for (id, gaps) in all.iter() {
        wanted.extend(gaps.wanted(end_of(id)).map(|(read_at, offset)| (read_at, *id, offset)));
    }
    wanted.sort_unstable_by_key(|(read_at, ..)| *read_at);
    let mut wanted = VecDeque::from(wanted);
    let (deadline, mut bytes) = (tokio::time::Instant::now() + LOOK_TIME, 0);
    let mut gap_count: usize = all.values().map(Gaps::count).sum();
    while let Some((read_at, id, offset)) = wanted.pop_front() {
        if bytes >= LOOK_BYTES || tokio::time::Instant::now() >= deadline {
            return;
        }
        let Some(gaps) = all.get_mut(&id).filter(|_| read_at.is_none() || gap_count < MOST_GAPS) else { continue };
        if cold_end(broker, id).is_some_and(|end| offset < end && !gaps.allow_cold_read(offset..end)) {
            continue;
        }
        let found = timeout_at(deadline, read(broker, brokers, id, offset)).await.ok().flatten();
        let now = Instant::now();
        gaps.note(offset, found.as_ref(), now);
        let found = found.unwrap_or_default();
        bytes += found.bytes.max(LEAST_READ_BYTES);
        gap_count += found.gaps.len();
        if found.end_offset > offset && gaps.wanted(end_of(&id)).any(|(_, next)| next == found.end_offset) {
            wanted.push_back((Some(now), id, found.end_offset));
        }
    }
}

/// Below this offset, [`read`] may need the bucket.
fn cold_end(broker: &Broker, id: TopicIdPartition) -> Option<i64> {
    let image = broker.cluster.image();
    let archived_end = image.archive(&id)?.tiered()?.end_offset();
    match image.partition(&id)?.isr.contains(&broker.id) {
        true => Some(broker.replicas.partition(id.topic_id, id.partition)?.log().start_offset()),
        false => Some(archived_end),
    }
}

/// Reads as a consumer with `isolation.level=read_committed`: from this broker's replica if it is in sync, or else from
/// the leader.
async fn read(broker: &Broker, brokers: &Brokers, id: TopicIdPartition, position: i64) -> Option<Found> {
    let image = broker.cluster.image();
    let (state, topic) = (image.partition(&id)?, Arc::clone(image.topic_name(&id.topic_id)?));
    let empty =
        Chunk { topic, partition: id.partition, position, records: Bytes::new(), aborted: None, check_crcs: false };
    let (chunk, stable_offset) = match state.isr.contains(&broker.id) {
        true => read_here(broker.replicas.partition(id.topic_id, id.partition)?, empty).await?,
        false => fetch(brokers, state.leader, empty).await?,
    };
    let find = move || {
        let (gaps, end_offset) = chunk.gaps().ok()?;
        let has_transaction = Chunk::headers(&chunk.records).any(|header| header.attributes.is_transactional());
        let (bytes, may_have_gaps) = (chunk.records.len(), has_transaction || !gaps.is_empty());
        let is_full = bytes > 0 && end_offset < stable_offset;
        Some(Found { gaps, end_offset, bytes, may_have_gaps, is_full })
    };
    // It may decompress batches.
    spawn_blocking(find).await.ok()?
}

/// Fills the chunk. Also returns the last stable offset.
async fn read_here(partition: Arc<Partition>, chunk: Chunk) -> Option<(Chunk, i64)> {
    let (from_offset, asked) = (chunk.position, Arc::clone(&partition));
    let end_offset = spawn_blocking(move || asked.last_stable_offset()).await.ok()?;
    let range =
        ReadRange { from_offset, end_offset, max_bytes: READ_BYTES, at_least_one: true, most_bytes: RUN_MAX_BYTES };
    let Archived { records, aborted } = match partition.try_read_archived(&range) {
        Some(Cold::Ready(read)) => read.ok()?,
        // The next look finds the block.
        Some(Cold::Pending(_)) => return None,
        None => {
            let records = partition.log().read(&range).await.ok()?;
            let read_to = records.end_offset;
            let aborted = spawn_blocking(move || partition.log().aborted_in_read(from_offset, read_to));
            Archived { records, aborted: aborted.await.ok()?.ok()? }
        }
    };
    let aborted = Some(aborted.iter().map(|one| (one.producer_id, one.first_offset)).collect());
    Some((Chunk { records: records.pieces.concat().into(), aborted, ..chunk }, end_offset))
}

/// As [`read_here`], from another broker.
async fn fetch(brokers: &Brokers, leader: i32, chunk: Chunk) -> Option<(Chunk, i64)> {
    let max_bytes = i32::try_from(READ_BYTES).ok()?;
    let partition = FetchPartition::default()
        .with_partition(chunk.partition)
        .with_fetch_offset(chunk.position)
        .with_partition_max_bytes(max_bytes);
    let topic = FetchTopic::default().with_topic(topic_name(&*chunk.topic)).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_bytes(max_bytes).with_isolation_level(1).with_topics(vec![topic]);
    let answer = brokers.connection(leader).await.ok()?.send(&request, FETCH_VERSION).await.ok()?;
    let data = answer.responses.into_iter().next()?.partitions.into_iter().find(|data| data.error_code == 0)?;
    let aborted = data.aborted_transactions.unwrap_or_default();
    let aborted = Some(aborted.iter().map(|one| (one.producer_id.0, one.first_offset)).collect());
    Some((Chunk { records: data.records.unwrap_or_default(), aborted, ..chunk }, data.last_stable_offset))
}
