//! Writes records that a share group gives up to the group's dead letter topic (KIP-1191, Kafka's
//! `ShareGroupDLQStateManager`). The topic's leader may be another broker.
//!
//! Records that the topic refuses are in the broker's log only: they must not keep the group from going on. But while
//! the topic is only unavailable, they wait. Kafka gives them up then, and nobody would ever process them.

mod letter;
mod target;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use self::letter::Origin;
use self::target::Target;
pub use self::target::{COPY_KEY, Route, TOPIC_KEY};
use super::SharePartitionId;
use super::delivery::Letters;
use super::telemetry::ShareMetrics;
use crate::bucket::cache::Cold;
use crate::config::BrokerConfig;
use crate::log::LogError;
use crate::log::producers::AppendOrigin;
use crate::log::read::{ReadRange, Records};
use crate::peers::brokers::Brokers;
use crate::peers::leader::LeaderChannel;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::protocol::records::{Record, RecordReader};
use crate::replica::partition::{Acks, ReplicaError};
use crate::replica::{Partition, ReplicaManager, produced};
use crate::store::StoreError;
use crate::types::LeaderEpoch;
use crate::types::blocking::may_block;
use crate::types::budget::{Budget, Reservation};
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;
use crate::types::time::SharedClock;

/// How long a read that fails on this disk is tried again.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a batch is tried again. Then its memory goes to other partitions, and its letters are made anew.
const RETRY_TIME: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// How long the leader may wait for other replicas.
const ACKNOWLEDGE_TIME: Duration = Duration::from_secs(8);

/// Bytes per read of records that are copied.
const READ_BYTES: usize = 1024 * 1024;
/// The memory for a decompressed batch at the first try. A larger batch is read again.
const OPENED_BYTES: usize = 8 * 1024 * 1024;

/// Why a batch is not in the dead letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Fault {
    /// Another try may help.
    Passing(String),
    /// The topic does not take this batch.
    Refused(String),
    /// The group's topic may not be used.
    Unusable(String),
}

/// The topic is unavailable. The letters from this offset on must be written later.
#[derive(Debug)]
pub struct Postponed {
    pub from_offset: i64,
    pub reason: String,
}

pub struct DeadLetters {
    pub config: Arc<ArcSwap<BrokerConfig>>,
    pub quorum_leader: Arc<LeaderChannel>,
    pub replicas: Arc<ReplicaManager>,
    /// Connections of their own: an answer may take long.
    pub brokers: Brokers,
    /// For records that are copied.
    pub memory: Budget,
    pub clock: SharedClock,
    pub metrics: Arc<ShareMetrics>,
}

impl DeadLetters {
    /// Writes about these records of a partition, in the order of their offsets. Those that are not postponed are in
    /// the dead letter topic afterwards, or it refuses them.
    ///
    /// # Errors
    /// `leader_epoch` has ended before all records were read. The next leader writes the letters.
    pub async fn write(
        &self,
        id: &SharePartitionId,
        source: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        letters: &[Letters],
    ) -> Result<Option<Postponed>, ReplicaError> {
        let origin = Origin { topic: source.topic(), partition: id.partition, group_id: &id.group_id };
        let image = self.quorum_leader.cluster.image();
        let Route { topic, copies } = Route::of_group(&image, &id.group_id);
        let topic = topic.cloned();
        // The letters may wait long for their records.
        drop(image);

        let route = Route { topic: topic.as_ref(), copies };
        let max_batch_bytes = self.max_batch_bytes(route.topic);
        let mut post = Post {
            office: self,
            origin,
            id,
            route,
            max_batch_bytes,
            batch: BatchBuilder::default(),
            descriptions: (copies && self.validates_schemas(route.topic)).then(BatchBuilder::default),
            held: Vec::new(),
            closed: None,
            postponed_from: None,
        };
        for letters in letters {
            if copies {
                post.put_copies(source, leader_epoch, letters).await?;
            } else {
                post.put_each(letters, letters.first_offset, letters.last_offset).await;
            }
        }
        post.send().await;
        Ok(post.postponed_from.zip(post.closed).map(|(from_offset, reason)| Postponed { from_offset, reason }))
    }

    /// Writes a batch, and tries again while that may help.
    async fn send(&self, id: &SharePartitionId, route: Route<'_>, batch: &BytesMut) -> Result<(), Fault> {
        let deadline = Instant::now() + RETRY_TIME;
        let mut pause = FIRST_PAUSE;
        loop {
            self.metrics.letters_sent(&id.group_id);
            let fault = match self.send_once(id, route, batch).await {
                Ok(()) => return Ok(()),
                Err(fault) => fault,
            };
            if !matches!(fault, Fault::Passing(_)) || Instant::now() + pause > deadline {
                self.metrics.letters_failed(&id.group_id);
                return Err(fault);
            }
            tracing::debug!(share_partition = %id, ?fault, "cannot write to a dead letter topic yet");
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    async fn send_once(&self, id: &SharePartitionId, route: Route<'_>, batch: &BytesMut) -> Result<(), Fault> {
        let name = Route::of_group(&self.quorum_leader.cluster.image(), &id.group_id).topic_for(route).cloned();
        let name = name.ok_or_else(|| Fault::Unusable("the group has no dead letter topic any more".to_owned()))?;
        let target = self.target(id, &name).await?;
        // Only the handler of Produce can ask the schema registry.
        if target.leader == self.brokers.own_id && !self.validates_schemas(Some(&name)) {
            let appended = async { self.append(&target, batch.clone())?.await.map_err(|error| fault_of(&error)) };
            return timeout(ACKNOWLEDGE_TIME, appended)
                .await
                .unwrap_or_else(|_| Err(Fault::Passing("its replicas do not answer".to_owned())));
        }
        let partition = PartitionProduceData::default()
            .with_index(target.partition)
            .with_records(Some(Bytes::copy_from_slice(batch)));
        let topic = TopicProduceData::default().with_topic_id(target.topic_id).with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(i32::try_from(ACKNOWLEDGE_TIME.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(vec![topic]);
        let answer = self.brokers.send(target.leader, &request).await;
        let answer = answer.map_err(|error| Fault::Passing(error.to_string()))?;
        let result = answer.responses.iter().flat_map(|topic| &topic.partition_responses).next();
        let result = result.ok_or_else(|| Fault::Passing("its leader sent an empty answer".to_owned()))?;
        match ResponseError::try_from_code(result.error_code) {
            None => Ok(()),
            Some(ResponseError::TopicAuthorizationFailed) => {
                Err(Fault::Passing("the brokers' own principal needs the right Write on it".to_owned()))
            }
            // The same batch would be corrupt again.
            Some(error) if error.is_retriable() && error != ResponseError::CorruptMessage => {
                Err(Fault::Passing(error.to_string()))
            }
            Some(error) => {
                let message = result.error_message.as_ref().map_or_else(|| error.to_string(), ToString::to_string);
                Err(Fault::Refused(message))
            }
        }
    }

    /// Appends to a partition of this broker. The future completes when all in-sync replicas have the batch.
    fn append(
        &self,
        target: &Target,
        batch: BytesMut,
    ) -> Result<impl Future<Output = Result<(), ReplicaError>> + use<>, Fault> {
        let partition = self.replicas.hosted(target.topic_id, target.partition).map_err(|error| fault_of(&error))?;
        let refused = |error: &dyn std::fmt::Display| Fault::Refused(error.to_string());
        let rules = produced::rules(&partition, false, self.clock.wall_ms());
        let view = BatchView::parse(&batch).map_err(|error| refused(&error))?;
        let (valid, anew) = produced::check(&view, &partition, &rules).map_err(|error| refused(&error))?;
        let (info, size, count) = (produced::info(&valid), batch.len() as u64, valid.header.record_count);
        let appended = partition.append(anew.unwrap_or(batch), &[info], AppendOrigin::Client, Acks::All, -1, None);
        let (_, wait) = appended.map_err(|error| fault_of(&error))?;
        partition.metrics().produced(u64::try_from(count).unwrap_or(0), size);
        Ok(wait.done())
    }

    /// Reads records that are copied. Those in the bucket or on other replicas are awaited until they come or are deleted.
    async fn read(&self, source: &Partition, from_offset: i64, opened_bytes: usize) -> Result<Read, ReplicaError> {
        let mut range = ReadRange {
            from_offset,
            end_offset: from_offset,
            max_bytes: READ_BYTES,
            at_least_one: true,
            most_bytes: 2 * READ_BYTES,
        };
        let deadline = Instant::now() + PATIENCE;
        loop {
            // In this order, an old high watermark that rises meanwhile does not pass for the end.
            let may_have_more = source.has_old_high_watermark();
            let high_watermark = source.high_watermark();
            range.end_offset = source.checked_end(range.from_offset..high_watermark);
            if range.end_offset <= range.from_offset && (may_have_more || range.from_offset < high_watermark) {
                wait_for_copy(source).await?;
                range.from_offset = range.from_offset.max(source.start_offset());
                continue;
            }

            let memory = self.memory.reserve(range.most_bytes + opened_bytes).await;
            match source.read_anywhere(&range, false).await {
                Cold::Ready(Ok(read)) => {
                    // A run that was mended meanwhile may still lack records.
                    let end_offset = read.records.end_offset.min(range.end_offset);
                    if source.checked_end(range.from_offset..end_offset) >= end_offset {
                        return Ok(Read::Records(read.records, memory));
                    }
                }
                Cold::Pending(download) => {
                    drop(memory);
                    download.ended().await;
                }
                Cold::Ready(Err(_)) if source.start_offset() > range.from_offset => {
                    range.from_offset = source.start_offset()
                }
                Cold::Ready(Err(error)) if may_come_back(source, &error) || may_pass(&error, deadline) => {
                    drop(memory);
                    wait_for_copy(source).await?;
                }
                Cold::Ready(Err(error)) => match error.long_run_bytes().filter(|needed| *needed > range.most_bytes) {
                    Some(needed) => range.most_bytes = needed,
                    None => {
                        tracing::warn!(topic = %source.topic(), partition = source.id().partition, from_offset, %error, "cannot copy records to a dead letter topic; writing only where they are");
                        let last_offset = failed_offsets(&error).map_or(i64::MAX, |(_, last_offset)| last_offset);
                        return Ok(Read::Failed { last_offset: last_offset.max(range.from_offset) });
                    }
                },
            }
        }
    }
}

enum Read {
    Records(Records, Reservation),
    /// The disk cannot read the records up to this one, and there is no other copy.
    Failed {
        last_offset: i64,
    },
}

/// The first and the last one, if the error is about certain records.
fn failed_offsets(error: &LogError) -> Option<(i64, i64)> {
    match error {
        LogError::DamagedRecords { offset, .. } => Some((*offset, *offset)),
        _ => error.failed_run().map(|run| (run.base_offset, run.last_offset)),
    }
}

/// Whether the bucket or another replica may still deliver what a read has failed on.
fn may_come_back(source: &Partition, error: &LogError) -> bool {
    let damaged = failed_offsets(error);
    let is_awaited = damaged.is_some_and(|(first, last)| source.has_other_copy(first) && !source.is_lost(last));
    matches!(error, LogError::Bucket(_) | LogError::Truncating(_)) || source.read_failed(error) || is_awaited
}

/// A shortage passes. But a damaged index gives the same error, and must not stop the group for good.
fn may_pass(error: &LogError, deadline: Instant) -> bool {
    matches!(error, LogError::Store(StoreError::Io { .. } | StoreError::Closed)) && Instant::now() < deadline
}

/// Fails if this broker no longer leads. The next leader then writes the letters.
async fn wait_for_copy(source: &Partition) -> Result<(), ReplicaError> {
    sleep(LONGEST_PAUSE).await;
    source.check_leader(-1).map(drop)
}

fn fault_of(error: &ReplicaError) -> Fault {
    match error {
        // Only these are about the letters. If the disk is full, hangs or has failed, another replica can take over.
        ReplicaError::Log(LogError::Producer(_) | LogError::Batch(_)) => Fault::Refused(error.to_string()),
        _ => Fault::Passing(error.to_string()),
    }
}

/// How far copying has come, with the offset of the next letter.
enum Copied {
    Until(i64),
    /// The next batch is too large for the reserved memory.
    NeedsMemory(i64),
}

/// The letters of one partition on their way.
struct Post<'a> {
    office: &'a DeadLetters,
    origin: Origin<'a>,
    id: &'a SharePartitionId,
    /// That of the group when the letters were begun.
    route: Route<'a>,
    max_batch_bytes: usize,
    batch: BatchBuilder,
    /// The same letters without keys and values, for a topic whose schemas may refuse those.
    descriptions: Option<BatchBuilder>,
    /// The offsets of the records that wait.
    held: Vec<i64>,
    /// Why the topic could not be reached. The rest would not arrive, either.
    closed: Option<String>,
    /// If the topic is only unavailable: the first offset whose letter must be written again.
    postponed_from: Option<i64>,
}

impl Post<'_> {
    /// Describes these records.
    async fn put_each(&mut self, letters: &Letters, first: i64, last: i64) {
        for offset in first..=last {
            self.put(letters, offset, None).await;
        }
    }

    /// Copies these records. Those that have left the log are only described.
    async fn put_copies(
        &mut self,
        source: &Arc<Partition>,
        leader_epoch: LeaderEpoch,
        letters: &Letters,
    ) -> Result<(), ReplicaError> {
        let (mut at, mut opened_bytes) = (letters.first_offset, OPENED_BYTES);
        while at <= letters.last_offset && self.closed.is_none() {
            let from_offset = at.max(source.start_offset());
            if from_offset > letters.last_offset {
                break;
            }
            let read = self.office.read(source, from_offset, opened_bytes).await?;
            // After an unclean election, other records can have these offsets.
            source.check_leader(leader_epoch)?;
            let (records, _memory) = match read {
                Read::Records(records, memory) => (records, memory),
                Read::Failed { last_offset } => {
                    let last_offset = last_offset.min(letters.last_offset);
                    self.put_each(letters, at, last_offset).await;
                    at = last_offset + 1;
                    continue;
                }
            };
            match self.put_from(&records, letters, at, opened_bytes).await {
                Copied::Until(next) if next <= at => break,
                Copied::Until(next) => at = next,
                Copied::NeedsMemory(next) => (at, opened_bytes) = (next, DECOMPRESSED_BATCH_MAX_BYTES),
            }
        }

        if at <= letters.last_offset {
            // They may only be missing because this log was truncated.
            source.check_leader(leader_epoch)?;
            self.put_each(letters, at, letters.last_offset).await;
        }
        Ok(())
    }

    /// Copies records from `at` on, as far as they were read.
    async fn put_from(&mut self, records: &Records, letters: &Letters, mut at: i64, opened_bytes: usize) -> Copied {
        let needs_memory =
            |error: &BatchError| matches!(error, BatchError::Bomb(_)) && opened_bytes < DECOMPRESSED_BATCH_MAX_BYTES;
        for piece in &records.pieces {
            for batch in Batches::new(piece).filter_map(Result::ok) {
                let mut reader = match RecordReader::new(&batch, opened_bytes) {
                    Ok(reader) => reader,
                    Err(error) if needs_memory(&error) => return Copied::NeedsMemory(at),
                    Err(_) => continue,
                };
                // A transaction marker is only described: its copy would pass for a producer's record.
                while !batch.header.attributes.is_control()
                    && let Some(record) = reader.next()
                {
                    let record = match record {
                        Ok(record) => record,
                        Err(error) if needs_memory(&error) => return Copied::NeedsMemory(at),
                        Err(_) => break,
                    };
                    let offset = record.offset;
                    if offset > letters.last_offset {
                        return Copied::Until(at);
                    }
                    if offset < at {
                        // Other tasks must not wait while a large batch is skipped.
                        tokio::task::coop::consume_budget().await;
                    } else {
                        self.put_each(letters, at, offset - 1).await;
                        self.put(letters, offset, Some(&record)).await;
                        at = offset + 1;
                    }
                }
                // Records at the end of the batch may have been compacted away.
                let end = batch.header.last_offset().min(letters.last_offset);
                self.put_each(letters, at, end).await;
                at = at.max(end + 1);
            }
        }
        Copied::Until(at)
    }

    async fn put(&mut self, letters: &Letters, offset: i64, copied: Option<&Record<'_>>) {
        if self.closed.is_none() {
            let (now_ms, most) = (self.office.clock.wall_ms(), self.max_batch_bytes);
            let letter = (letters, offset);
            if !letter::add(&mut self.batch, most, &self.origin, letter, copied, now_ms) {
                self.send().await;
                if !letter::add(&mut self.batch, most, &self.origin, letter, copied, now_ms) {
                    if let Some(record) = copied
                        && self.send_compressed(letter, record).await
                    {
                        return;
                    }
                    letter::add(&mut self.batch, most, &self.origin, letter, None, now_ms);
                }
            }
            if let Some(descriptions) = &mut self.descriptions {
                letter::add(descriptions, most, &self.origin, letter, None, now_ms);
            }
        }
        self.held.push(offset);
    }

    /// For a copy that is longer than a batch may be. Returns whether it has arrived.
    async fn send_compressed(&mut self, letter: (&Letters, i64), record: &Record<'_>) -> bool {
        if self.closed.is_some() {
            return false;
        }

        let now_ms = self.office.clock.wall_ms();
        let sent = match may_block(|| letter::compressed(self.max_batch_bytes, &self.origin, letter, record, now_ms)) {
            Some(batch) => self.office.send(self.id, self.route, &batch).await,
            None => Err(Fault::Refused(format!("its max.message.bytes is {}", self.max_batch_bytes))),
        };
        match &sent {
            Ok(()) => self.office.metrics.letters_written(&self.id.group_id, 1),
            Err(Fault::Refused(reason)) => {
                tracing::error!(share_partition = %self.id, offset = record.offset, reason, "a dead letter topic does not take the copy of a large record; writing only where it is");
            }
            Err(Fault::Passing(reason)) => self.postpone(record.offset, reason.clone()),
            Err(Fault::Unusable(reason)) => self.closed = Some(reason.clone()),
        }
        sent.is_ok()
    }

    fn postpone(&mut self, from_offset: i64, reason: String) {
        self.postponed_from = Some(from_offset);
        self.closed = Some(reason);
    }

    async fn send_or_describe(&self, letter: &BytesMut, description: Option<&BytesMut>) -> Result<(), Fault> {
        let sent = self.office.send(self.id, self.route, letter).await;
        let (Err(Fault::Refused(reason)), Some(description)) = (&sent, description) else { return sent };

        tracing::warn!(share_partition = %self.id, reason, "a dead letter topic refuses the copy of a record; writing only where it is");
        self.office.send(self.id, self.route, description).await
    }

    /// The topic may refuse a batch for one of its letters, such as one without a key or a schema. This sends each on
    /// its own, so a pause in between repeats none.
    async fn send_singly(&mut self, offsets: &[i64], batch: &BytesMut, descriptions: Option<BatchBuilder>) {
        let descriptions = descriptions.and_then(|all| letter::split(&all.build().ok()?).ok()).unwrap_or_default();
        let singles = match letter::split(batch) {
            Ok(singles) => singles,
            Err(error) => return self.settle(offsets, Err(Fault::Refused(error.to_string()))),
        };

        for (place, single) in singles.iter().enumerate() {
            let sent = self.send_or_describe(single, descriptions.get(place)).await;
            let rest = offsets.get(place..).unwrap_or_default();
            if matches!(sent, Err(Fault::Passing(_) | Fault::Unusable(_))) {
                return self.settle(rest, sent);
            }
            self.settle(rest.get(..1).unwrap_or_default(), sent);
        }
    }

    async fn send(&mut self) {
        let offsets = std::mem::take(&mut self.held);
        if offsets.is_empty() || self.postponed_from.is_some() {
            return;
        }

        let descriptions = self.descriptions.as_mut().map(std::mem::take);
        let sent = match (&self.closed, std::mem::take(&mut self.batch).build()) {
            (Some(reason), _) => Err(Fault::Refused(reason.clone())),
            (None, Ok(batch)) => match self.office.send(self.id, self.route, &batch).await {
                Err(Fault::Refused(_)) if self.route.copies && (offsets.len() > 1 || descriptions.is_some()) => {
                    return self.send_singly(&offsets, &batch, descriptions).await;
                }
                sent => sent,
            },
            (None, Err(error)) => Err(Fault::Refused(error.to_string())),
        };
        self.settle(&offsets, sent);
    }

    /// Notes what has become of the letters for these offsets.
    fn settle(&mut self, offsets: &[i64], sent: Result<(), Fault>) {
        let (Some(&first_offset), Some(&last_offset)) = (offsets.first(), offsets.last()) else { return };
        let count = offsets.len() as u64;
        let reason = match sent {
            Ok(()) => return self.office.metrics.letters_written(&self.id.group_id, count),
            Err(Fault::Refused(reason)) => reason,
            Err(Fault::Passing(reason)) => return self.postpone(first_offset, reason),
            Err(Fault::Unusable(reason)) => {
                self.closed = Some(reason.clone());
                reason
            }
        };
        tracing::error!(share_partition = %self.id, first_offset, last_offset, count, reason, "a share group gives up these records, and its dead letter topic does not have them");
    }
}

#[cfg(test)]
mod tests {
    use ottla_replication::sim::lone_broker::LoneBroker;

    use super::*;
    use crate::cluster::quorum::quorum_world::Quorum;
    use crate::log::append::BatchInfo;
    use crate::log::fixtures::{build, plain};
    use crate::metrics::Registry;
    use crate::peers::link::Links;
    use crate::security::dial::Dialer;
    use crate::share::delivery::Cause;

    fn office(quorum: &Quorum, broker: &LoneBroker) -> DeadLetters {
        let broker_dialer = Arc::new(Dialer::plaintext());
        let links = Arc::new(Links::new("node".to_owned(), Arc::clone(&broker_dialer)));
        let quorum_leader = Arc::new(LeaderChannel { cluster: quorum.node(1), links, broker_dialer });
        DeadLetters {
            config: Arc::clone(&broker.config),
            brokers: Brokers::new(&quorum_leader, 1, "PLAINTEXT"),
            quorum_leader,
            replicas: Arc::clone(&broker.replicas),
            memory: Budget::new(1 << 30),
            clock: Arc::clone(&quorum.clock),
            metrics: Arc::new(ShareMetrics::new(&Registry::new())),
        }
    }

    async fn broker_with_one_record() -> LoneBroker {
        let broker = LoneBroker::start(|_| {}).await;
        add_record(&broker).await;
        broker
    }

    async fn add_record(broker: &LoneBroker) {
        let records = build(&plain(&[1]));
        let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
        let appended = broker.partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None);
        appended.unwrap().1.done().await.unwrap();
    }

    fn post<'a>(office: &'a DeadLetters, id: &'a SharePartitionId) -> Post<'a> {
        Post {
            office,
            origin: Origin { topic: "topic", partition: 0, group_id: "group" },
            id,
            route: Route { topic: None, copies: true },
            max_batch_bytes: 1 << 20,
            batch: BatchBuilder::default(),
            descriptions: None,
            held: Vec::new(),
            closed: None,
            postponed_from: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn records_behind_a_damaged_one_are_copied() {
        let quorum = Quorum::start(1).await;
        let broker = broker_with_one_record().await;
        add_record(&broker).await;
        broker.store.break_run(0);

        let office = office(&quorum, &broker);
        let id = SharePartitionId { group_id: "group".into(), topic_id: broker.partition.id().topic_id, partition: 0 };
        let mut post = post(&office, &id);
        let letters = Letters { first_offset: 0, last_offset: 1, deliveries: 1, cause: Cause::Rejected };
        post.put_copies(&broker.partition, 0, &letters).await.unwrap();

        let batch = post.batch.build().unwrap();
        let batch = BatchView::parse(&batch).unwrap();
        let mut reader = RecordReader::new(&batch, OPENED_BYTES).unwrap();
        let has_value = Vec::from_iter(std::iter::from_fn(|| Some(reader.next()?.unwrap().value.is_some())));
        assert_eq!(has_value, [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_record_is_read_again_after_a_shortage_of_descriptors() {
        let quorum = Quorum::start(1).await;
        let broker = broker_with_one_record().await;
        let office = office(&quorum, &broker);

        broker.store.lack_descriptors(true);
        let mut reading = std::pin::pin!(office.read(&broker.partition, 0, OPENED_BYTES));
        assert!(timeout(PATIENCE / 2, &mut reading).await.is_err(), "it has given up");

        broker.store.lack_descriptors(false);
        assert!(matches!(reading.await, Ok(Read::Records(records, _)) if records.end_offset == 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_record_is_copied_only_in_the_leader_epoch_that_has_rejected_it() {
        let quorum = Quorum::start(1).await;
        let mut broker = broker_with_one_record().await;
        let source = Arc::clone(&broker.partition);

        let office = office(&quorum, &broker);
        let id = SharePartitionId { group_id: "group".into(), topic_id: source.id().topic_id, partition: 0 };
        let mut post = post(&office, &id);
        let letters = Letters { first_offset: 0, last_offset: 0, deliveries: 1, cause: Cause::Rejected };
        post.put_copies(&source, 0, &letters).await.unwrap();
        assert_eq!(std::mem::take(&mut post.held), [0]);

        // It leads again, but another leader may have replaced the record in between.
        broker.elect(&[1], 2);
        let copied = post.put_copies(&source, 0, &letters).await;
        assert!(matches!(copied, Err(ReplicaError::FencedLeaderEpoch { got: 0, current: 2 })), "{copied:?}");
        assert!(post.held.is_empty());
    }
}
