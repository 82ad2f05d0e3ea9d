//! The consumer's fetches: one at a time per broker, a few chunks ahead of the caller.
//!
//! Results for an old assignment are dropped. At most [`MAX_QUEUED`] chunks wait per partition.

use kafka_protocol::ResponseError::{OffsetOutOfRange, TopicAuthorizationFailed};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

use super::super::{Client, ClientError, ServerError, To};
use super::chunk::Chunk;
use super::offsets::by_reset;
use super::{ConsumeError, Partition, Polled, Position, Reading, Shared};

/// A fetch by name would go on in a recreated topic, at the position in the old one (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
const DIVERGING_EPOCH_VERSION: i16 = 12;
/// Chunks of a partition that wait for the caller.
const MAX_QUEUED: usize = 2;
/// How long a fetch waits for records if other partitions only wait for the caller.
const SHORT_WAIT: Duration = Duration::from_millis(10);

/// How long the task waits if nothing changes.
const REFUSED_PAUSE: Duration = Duration::from_millis(250);

/// The next fetch from a broker.
struct Round {
    assignment: u64,
    partitions: BTreeMap<Partition, Asked>,
    /// The names by topic id. `None` if a topic has no id.
    names: Option<BTreeMap<Uuid, String>>,
    wait: Duration,
}

#[derive(Clone, Copy)]
struct Asked {
    topic_id: Option<Uuid>,
    position: i64,
    leader_epoch: i32,
    fetched_epoch: Option<i32>,
}

/// Starts a task for each broker that leads a partition.
pub(super) async fn run(shared: Arc<Shared>, client: Arc<Client>) {
    let mut tasks: BTreeMap<i32, tokio::task::JoinHandle<()>> = BTreeMap::new();
    let mut changes = shared.changes.subscribe();
    loop {
        changes.borrow_and_update();
        let leaders: BTreeSet<i32> = {
            let state = shared.state.lock();
            let leader = |(topic, partition): &Partition| {
                state.topics.get(topic).and_then(|leaders| leaders.get(partition)).map(|(leader, _)| *leader)
            };
            state.reading.keys().filter_map(leader).filter(|leader| *leader >= 0).collect()
        };
        for leader in leaders {
            tasks.entry(leader).or_insert_with(|| tokio::spawn(serve(shared.clone(), client.clone(), leader)));
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

async fn serve(shared: Arc<Shared>, client: Arc<Client>, leader: i32) {
    let mut backoff = Duration::from_millis(50);
    let mut changes = shared.changes.subscribe();
    loop {
        changes.borrow_and_update();
        let Some(round) = next_round(&shared, leader) else {
            // Without a change, only refused partitions become due again.
            let _ = tokio::time::timeout(REFUSED_PAUSE, changes.changed()).await;
            continue;
        };
        match fetch(&shared, &client, leader, &round).await {
            Ok(answer) => {
                backoff = Duration::from_millis(50);
                take_over(&shared, &round, answer);
            }
            Err(error) => {
                client.forget_view();
                client.tell_trouble(&error);
                shared.state.lock().trouble = Some(error);
                shared.want_metadata();
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(Duration::from_secs(1));
            }
        }
    }
}

/// The next fetch; `None` if there is nothing to fetch.
fn next_round(shared: &Shared, leader: i32) -> Option<Round> {
    let state = shared.state.lock();
    let now = Instant::now();
    let mut partitions = BTreeMap::new();
    let mut others_wait = false;
    for (partition, reading) in &state.reading {
        let led = state.topics.get(&partition.0).and_then(|leaders| leaders.get(&partition.1));
        let Some((_, epoch)) = led.filter(|(id, _)| *id == leader) else { continue };
        let Some(position) = reading.fetch_position else { continue };
        if reading.queued >= MAX_QUEUED || reading.not_before.is_some_and(|instant| instant > now) {
            others_wait = true;
            continue;
        }
        let topic_id = state.topic_ids.get(&partition.0).copied();
        let asked = Asked { topic_id, position, leader_epoch: *epoch, fetched_epoch: reading.fetched_epoch };
        partitions.insert(partition.clone(), asked);
    }
    if partitions.is_empty() || state.revoking || state.error.is_some() {
        return None;
    }
    let wait = shared.config.fetch_max_wait;
    let wait = if others_wait { wait.min(SHORT_WAIT) } else { wait };
    let names = partitions.iter().map(|((topic, _), asked)| Some((asked.topic_id?, topic.clone()))).collect();
    Some(Round { assignment: state.assignment, partitions, names, wait })
}

async fn fetch(shared: &Shared, client: &Client, leader: i32, round: &Round) -> Result<FetchResponse, ClientError> {
    let config = &shared.config;
    let connection = client.connection(&To::Broker(leader)).await?;
    let newest_version = if round.names.is_some() { TOPIC_ID_VERSION } else { TOPIC_ID_VERSION - 1 };
    let version = connection.version_of::<FetchRequest>(newest_version)?;
    let mut topics: BTreeMap<(&str, Option<Uuid>), Vec<FetchPartition>> = BTreeMap::new();
    for ((topic, partition), asked) in &round.partitions {
        let fetched_epoch = asked.fetched_epoch.filter(|_| version >= DIVERGING_EPOCH_VERSION);
        let wanted = FetchPartition::default()
            .with_partition(*partition)
            .with_fetch_offset(asked.position)
            .with_current_leader_epoch(asked.leader_epoch)
            .with_last_fetched_epoch(fetched_epoch.unwrap_or(-1))
            .with_log_start_offset(-1)
            .with_partition_max_bytes(config.max_partition_fetch_bytes);
        topics.entry((topic, asked.topic_id)).or_default().push(wanted);
    }
    let topics = topics.into_iter().map(|((topic, id), partitions)| {
        FetchTopic::default()
            .with_topic(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_topic_id(id.unwrap_or_default())
            .with_partitions(partitions)
    });
    let mut request = FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(i32::try_from(round.wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(config.fetch_min_bytes)
        .with_max_bytes(config.fetch_max_bytes)
        .with_isolation_level(i8::from(config.read_committed))
        .with_session_id(0)
        .with_session_epoch(-1)
        .with_topics(topics.collect());
    if version >= 11 {
        request = request.with_rack_id(StrBytes::from_string(config.rack.clone()));
    }
    let answer = connection.send(&request, version).await?;
    ServerError::check(answer.error_code, None)?;
    Ok(answer)
}

fn take_over(shared: &Shared, round: &Round, answer: FetchResponse) {
    let mut again = false;
    for topic in answer.responses {
        let by_id = round.names.as_ref().and_then(|names| names.get(&topic.topic_id));
        let name: Arc<str> = Arc::from(by_id.map_or(topic.topic.as_str(), String::as_str));
        for data in topic.partitions {
            let partition = (name.to_string(), data.partition_index);
            let Some(&asked) = round.partitions.get(&partition) else { continue };
            again |= match ServerError::from_code(data.error_code, None) {
                None => {
                    take_records(shared, round, &name, &partition, asked, data);
                    false
                }
                Some(error) => refused(shared, round, &partition, asked.position, error),
            };
        }
    }
    if again {
        shared.want_metadata();
    }
    shared.look();
}

fn take_records(
    shared: &Shared,
    round: &Round,
    topic: &Arc<str>,
    partition: &Partition,
    Asked { position, leader_epoch, .. }: Asked,
    data: PartitionData,
) {
    let records = data.records.unwrap_or_default();
    let last = Chunk::headers(&records).map(|header| (header.last_offset(), header.leader_epoch)).max();

    let mut state = shared.state.lock();
    if state.assignment != round.assignment {
        return;
    }
    let Some(reading) = state.reading.get_mut(partition) else { return };
    if reading.fetch_position != Some(position) {
        return;
    }
    if data.diverging_epoch.end_offset >= 0 {
        // No leader truncates within its own epoch. So a fetch by name has met a recreated topic, and the next answer
        // says "out of range".
        let is_other_topic = data.diverging_epoch.epoch == leader_epoch;
        return go_back(reading, if is_other_topic { position } else { data.diverging_epoch.end_offset.min(position) });
    }

    let Some((last_offset, batch_epoch)) = last.filter(|(last_offset, _)| *last_offset >= position) else {
        reading.fetched_epoch = reading.fetched_epoch.or(Some(leader_epoch).filter(|epoch| *epoch >= 0));
        return;
    };
    reading.fetch_position = Some(last_offset.saturating_add(1));
    reading.fetched_epoch = Some(batch_epoch).filter(|epoch| *epoch >= 0);
    reading.queued += 1;

    let aborted = shared.config.read_committed.then(|| {
        let aborted = data.aborted_transactions.unwrap_or_default();
        aborted.iter().map(|aborted| (aborted.producer_id.0, aborted.first_offset)).collect()
    });
    state.queue.push_back(Polled::Records(Chunk {
        topic: topic.clone(),
        partition: partition.1,
        position,
        records,
        aborted,
        check_crcs: shared.config.check_crcs,
    }));
    drop(state);
    shared.news.notify_all();
}

/// The log was truncated to this offset, and new records follow there.
fn go_back(reading: &mut Reading, offset: i64) {
    reading.fetch_position = Some(offset);
    reading.fetched_epoch = None;
    if reading.consumed.is_some_and(|consumed| consumed.offset > offset) {
        reading.consumed = Some(Position { offset, leader_epoch: -1 });
    }
}

/// Returns whether the metadata must be refreshed.
fn refused(shared: &Shared, round: &Round, partition: &Partition, position: i64, error: ServerError) -> bool {
    let mut state = shared.state.lock();
    if state.assignment != round.assignment {
        return false;
    }
    let Some(reading) = state.reading.get_mut(partition) else { return false };
    match error.code {
        // A leader that does not know the epoch says so too, although it may have the offset.
        OffsetOutOfRange if reading.fetched_epoch.take().is_some() => false,
        OffsetOutOfRange => {
            match by_reset(shared.config.reset) {
                Some(start) => {
                    reading.start = start;
                    reading.fetch_position = None;
                }
                None => {
                    let error = ConsumeError::OutOfRange { partition: partition.clone(), position };
                    state.error.get_or_insert(error);
                    shared.news.notify_all();
                }
            }
            false
        }
        TopicAuthorizationFailed => {
            state.error.get_or_insert(ConsumeError::Server(error));
            shared.news.notify_all();
            false
        }
        _ => {
            reading.not_before = Some(Instant::now() + shared.config.retry_backoff);
            true
        }
    }
}
