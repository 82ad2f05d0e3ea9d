//! Counts records by reading them. Offsets say too much: markers, aborted records and compacted ones have them too.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

use super::decode::Transaction;
use super::pace::SMALL_READ_BYTES;
use super::read::{Chunk, Patience, failed, led};
use crate::cluster::Topic;
use crate::nodes::Task;
use crate::replica::Partition;
use crate::security::acl::Operation;
use crate::types::BrokerId;
use crate::{Fault, Visit, counted, topics};

/// What one broker spends on a count.
const MAX_BYTES: usize = 16 * 1024 * 1024;
const MAX_TIME: Duration = Duration::from_secs(3);

/// The offsets to read, by partition.
pub type Spans = BTreeMap<i32, Range<i64>>;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Tally {
    /// Without the aborted ones.
    pub records: i64,
    pub aborted: i64,
    /// Where the count has stopped.
    pub end_offset: i64,
}

#[derive(Serialize, Deserialize)]
pub struct CountRecords {
    topic: Arc<str>,
    spans: Spans,
    /// For each partition.
    stop_after: Option<i64>,
}

impl Task for CountRecords {
    const NAME: &'static str = "count_records";
    /// Without the partitions that are too large, or cannot be read.
    type Answer = BTreeMap<i32, Tally>;

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        let topic = visit.topic(Operation::Describe, &self.topic)?;
        let turn = super::reader_turn(&visit).await.ok_or_else(|| failed("other searches keep the broker busy"))?;
        let count = move || {
            let _turn = turn;
            let mut counter = Counter { stop_after: self.stop_after, began: Instant::now(), bytes: 0 };
            let tally = |(index, span)| Some((index, counter.count(&*led(&visit, &topic, index).ok()?, span)?));
            self.spans.into_iter().filter_map(tally).collect()
        };
        Ok(spawn_blocking(count).await?)
    }
}

struct Counter {
    stop_after: Option<i64>,
    began: Instant,
    bytes: usize,
}

impl Counter {
    /// Blocks.
    fn count(&mut self, partition: &Partition, span: Range<i64>) -> Option<Tally> {
        let end_offset = span.end.min(partition.high_watermark());
        let most = self.stop_after.unwrap_or(i64::MAX);
        let mut tally = Tally { records: 0, aborted: 0, end_offset: span.start.max(partition.start_offset()) };

        while tally.end_offset < end_offset && tally.records < most {
            // A mere figure is not worth requests to the bucket.
            let is_cold = self.stop_after.is_none() && partition.is_evicted(tally.end_offset);
            if is_cold || self.bytes > MAX_BYTES || self.began.elapsed() > MAX_TIME {
                return None;
            }

            let chunk =
                Chunk::read(partition, tally.end_offset..end_offset, SMALL_READ_BYTES, Patience::from_now()).ok()?;
            self.bytes += chunk.records.bytes;
            tally.end_offset = chunk.offsets.end;
            let walked = chunk.walk(|_, record, transaction| match transaction {
                _ if tally.records == most => {}
                Some(Transaction::Aborted) => tally.aborted += 1,
                _ => {
                    tally.records += 1;
                    if tally.records == most {
                        tally.end_offset = record.offset + 1;
                    }
                }
            });
            walked.ok()?;
        }
        Some(tally)
    }
}

/// As [`CountRecords`], from all leaders.
pub async fn tallies(visit: &Visit, topic: &Topic, spans: &Spans, stop_after: Option<i64>) -> BTreeMap<i32, Tally> {
    let mut by_leader: BTreeMap<BrokerId, Spans> = BTreeMap::new();
    for (partition, span) in spans {
        if let Ok(leader) = topics::leader(topic, *partition) {
            by_leader.entry(leader).or_default().insert(*partition, span.clone());
        }
    }

    let mut asked = Vec::new();
    for (leader, spans) in by_leader {
        asked.push(visit.ask(leader, CountRecords { topic: Arc::clone(&topic.name), spans, stop_after }));
    }
    join_all(asked).await.into_iter().flatten().flatten().collect()
}

/// A number of records for a preview.
#[derive(Clone, Copy, Default)]
pub struct Amount {
    records: i64,
    is_upper_bound: bool,
}

impl Amount {
    pub fn of(span: &Range<i64>, tally: Option<&Tally>) -> Self {
        let records = tally.map_or(span.end - span.start, |tally| tally.records);
        Self { records, is_upper_bound: tally.is_none() && records > 0 }
    }
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.records = self.records.saturating_add(other.records);
        self.is_upper_bound = self.is_upper_bound || other.is_upper_bound;
    }
}

impl std::fmt::Display for Amount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", if self.is_upper_bound { "at most " } else { "" }, counted(self.records, "record"))
    }
}

#[derive(Serialize)]
pub struct Count {
    /// `None` if the topic is too large, or a partition cannot be read.
    pub records: Option<i64>,
}

pub async fn of_topic(visit: &Visit, name: String) -> Result<Count, Fault> {
    let topic = visit.topic(Operation::Describe, &name)?;
    let spans: Spans = (0..topic.partition_count()).map(|partition| (partition, 0..i64::MAX)).collect();
    let tallies = tallies(visit, &topic, &spans, None).await;
    Ok(Count { records: (tallies.len() == spans.len()).then(|| tallies.values().map(|tally| tally.records).sum()) })
}
