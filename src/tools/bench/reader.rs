//! One consumer on one connection. Like Kafka's consumer, it uses a fetch session (KIP-227) and checks every checksum.

use kafka_protocol::ResponseError::{self, FetchSessionIdNotFound, InvalidFetchSessionEpoch};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use std::collections::{BTreeMap, BTreeSet};

use super::payload::walk;
use super::{BenchError, Clock};
use crate::client::Connection;
use crate::client::admin::topic_name;
use crate::protocol::record_batch::Batches;

/// Later versions use topic ids.
const NEWEST_FETCH_VERSION: i16 = 12;
/// Defaults of Kafka's consumer.
const MAX_WAIT_MS: i32 = 500;
const MAX_BYTES: i32 = 50 * 1024 * 1024;
const MAX_PARTITION_BYTES: i32 = 1024 * 1024;

/// Reads partitions from given offsets.
pub struct Reader<'c> {
    connection: &'c Connection,
    topic: String,
    version: i16,
    positions: BTreeMap<i32, i64>,
    session_id: i32,
    session_epoch: i32,
    /// Partitions whose new position the broker's session does not know yet.
    moved: BTreeSet<i32>,
    isolation_level: i8,
}

/// The result of one fetch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fetched {
    pub records: u64,
    /// Bytes of the batches with their headers.
    pub bytes: u64,
}

impl<'c> Reader<'c> {
    /// # Errors
    /// [`BenchError::Client`] if the broker supports no common version of Fetch.
    pub fn new(connection: &'c Connection, topic: &str, positions: BTreeMap<i32, i64>) -> Result<Self, BenchError> {
        let version = connection.version_of::<FetchRequest>(NEWEST_FETCH_VERSION)?;
        let moved = positions.keys().copied().collect();
        Ok(Self {
            connection,
            topic: topic.to_owned(),
            version,
            positions,
            session_id: 0,
            session_epoch: 0,
            moved,
            isolation_level: 0,
        })
    }

    /// With `isolation.level=read_committed` if `only`. The records of aborted transactions are counted, too.
    pub fn committed(mut self, only: bool) -> Self {
        self.isolation_level = i8::from(only);
        self
    }

    pub fn positions(&self) -> &BTreeMap<i32, i64> {
        &self.positions
    }

    /// Fetches once. Calls `show` with the due time of each record.
    ///
    /// # Errors
    /// [`BenchError::Refused`], [`BenchError::Batch`] for invalid data, or an error of the connection.
    pub async fn fetch(&mut self, mut show: Option<impl FnMut(u64)>) -> Result<Fetched, BenchError> {
        let answer: FetchResponse = self.connection.send(&self.request(), self.version).await?;
        let refusal = ResponseError::try_from_code(answer.error_code);
        if matches!(refusal, Some(FetchSessionIdNotFound | InvalidFetchSessionEpoch)) {
            (self.session_id, self.session_epoch) = (0, 0);
            self.moved = self.positions.keys().copied().collect();
            return Ok(Fetched::default());
        }
        BenchError::check(answer.error_code, || format!("cannot read {}", self.topic))?;
        self.session_id = answer.session_id;
        self.session_epoch = if answer.session_id == 0 { 0 } else { self.session_epoch + 1 };
        if answer.session_id != 0 {
            self.moved.clear();
        }
        let mut fetched = Fetched::default();
        for data in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            BenchError::check(data.error_code, || format!("cannot read {}-{}", self.topic, data.partition_index))?;
            let Some(position) = self.positions.get_mut(&data.partition_index) else { continue };
            for view in Batches::new(&data.records.unwrap_or_default()) {
                // A fetch may end in the middle of a batch.
                let Ok(view) = view else { break };
                view.check_crc()?;
                let shown = view.header.last_offset().saturating_add(1);
                if shown <= *position {
                    continue;
                }
                *position = shown;
                self.moved.insert(data.partition_index);
                fetched.records += u64::try_from(view.header.record_count).unwrap_or(0);
                fetched.bytes += view.bytes.len() as u64;
                if let Some(show) = &mut show {
                    walk(&view, show)?;
                }
            }
        }
        Ok(fetched)
    }

    fn request(&self) -> FetchRequest {
        let asked = |index: &i32| {
            FetchPartition::default()
                .with_partition(*index)
                .with_fetch_offset(self.positions.get(index).copied().unwrap_or(0))
                .with_current_leader_epoch(-1)
                .with_last_fetched_epoch(-1)
                .with_log_start_offset(-1)
                .with_partition_max_bytes(MAX_PARTITION_BYTES)
        };
        let asked: Vec<_> = self.moved.iter().map(asked).collect();
        let topics = match asked.is_empty() {
            true => Vec::new(),
            false => vec![FetchTopic::default().with_topic(topic_name(&self.topic)).with_partitions(asked)],
        };
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(MAX_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(MAX_BYTES)
            .with_isolation_level(self.isolation_level)
            .with_session_id(self.session_id)
            .with_session_epoch(self.session_epoch)
            .with_topics(topics)
    }
}

/// Counts requests, records and latencies during the measured time.
pub struct Count {
    pub clock: Clock,
    pub from_us: u64,
    pub until_us: u64,
    pub requests: u64,
    pub records: u64,
    pub latencies: super::report::Latencies,
}

impl Count {
    fn is_measured(&self, now_us: u64) -> bool {
        (self.from_us..self.until_us).contains(&now_us)
    }

    pub fn add_request(&mut self, now_us: u64) {
        self.requests += u64::from(self.is_measured(now_us));
    }

    pub fn add(&mut self, due_us: u64, now_us: u64) {
        if self.is_measured(now_us) {
            self.records += 1;
            self.latencies.add(now_us.saturating_sub(due_us), 1);
        }
    }
}
