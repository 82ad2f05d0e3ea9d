//! Topics and their partitions. The metadata has their shape, and each leader measures its logs.

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::groups::{self, GroupRow};
use super::history::{History, Rates, Series};
use super::list::{Column, Listing, columns};
use super::nodes::{MissingNodes, Task};
use super::{Fault, FaultKind, Visit, search};
use crate::api::request::access::Resource;
use crate::cluster::{ConfigResource, MetadataImage, PartitionState, Topic};
use crate::replica::Partition;
use crate::security::acl::Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
use crate::types::blocking::may_block;
use crate::types::{BrokerId, topic_name};

/// An offset by time can need several requests to the bucket.
const MEASURED_AT_ONCE: usize = 32;

#[derive(Clone, Debug, Serialize)]
pub struct TopicRow {
    pub name: Arc<str>,
    pub internal: bool,
    compacted: bool,
    pub partition_count: usize,
    replication_factor: i16,
    pub under_replicated: usize,
    pub offline: usize,
    pub unknown: usize,
    pub records: i64,
    pub size_bytes: u64,
    pub bucket_bytes: u64,
    #[serde(flatten)]
    pub rates: Rates,
    pub group_count: usize,
}

const COLUMNS: &[Column<TopicRow>] = columns!(
    name, partition_count, replication_factor, under_replicated, offline, records, size_bytes, bucket_bytes,
    group_count;
    rates: records_in_per_second, bytes_in_per_second, bytes_out_per_second
);

/// The sum over some partitions of a topic.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Load {
    partitions: usize,
    records: i64,
    size_bytes: u64,
    #[serde(default)]
    bucket_bytes: u64,
    rates: Option<Rates>,
}

impl Load {
    fn add(&mut self, other: Self) {
        self.partitions += other.partitions;
        self.records = self.records.saturating_add(other.records);
        self.size_bytes += other.size_bytes;
        self.bucket_bytes += other.bucket_bytes;
        if let Some(rates) = other.rates {
            *self.rates.get_or_insert_default() += rates;
        }
    }
}

/// The log of a partition, at its leader.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Log {
    pub start_offset: i64,
    pub end_offset: i64,
    pub stable_offset: i64,
    size_bytes: u64,
    #[serde(default)]
    bucket_bytes: u64,
    /// The first offset at or after the time that was asked for.
    pub offset_at_time: Option<i64>,
    /// A new leader does not know yet how much is committed.
    #[serde(default)]
    is_end_old: bool,
}

impl Log {
    fn of(partition: &Partition) -> Self {
        let start_offset = partition.start_offset();
        Self {
            is_end_old: partition.has_old_high_watermark(),
            start_offset,
            stable_offset: partition.known_stable_offset(),
            end_offset: partition.high_watermark().max(start_offset),
            size_bytes: partition.log().size_bytes(),
            bucket_bytes: partition.archive().map_or(0, |archive| archive.bytes()),
            offset_at_time: None,
        }
    }

    /// With the number of its partition.
    async fn at_time(visit: &Visit, partition: &Partition, time_ms: Option<i64>) -> Result<(i32, Self), Fault> {
        let mut log = Self::of(partition);
        if let Some(time_ms) = time_ms {
            log.offset_at_time = search::offset_at(visit, partition, time_ms).await?;
        }
        Ok((partition.id().partition, log))
    }

    fn load(&self) -> Load {
        Load {
            partitions: 1,
            records: self.end_offset - self.start_offset,
            size_bytes: self.size_bytes,
            bucket_bytes: self.bucket_bytes,
            rates: None,
        }
    }
}

fn led_here(visit: &Visit, topic: &Topic) -> Vec<Arc<Partition>> {
    let here = (0..topic.partition_count()).filter_map(|index| visit.broker().replicas.partition(topic.id, index));
    here.filter(|partition| partition.check_leader(-1).is_ok()).collect()
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MeasureTopics {}

impl Task for MeasureTopics {
    const NAME: &'static str = "measure_topics";
    type Answer = Vec<(Arc<str>, Load)>;

    async fn run(self, visit: Visit) -> Result<Self::Answer, Fault> {
        may_block(|| {
            let (image, rates, mut loads) = (visit.broker().cluster.image(), visit.console.rates(), Vec::new());
            for topic in image.topics().filter(|topic| visit.sees(Resource::Topic(&topic.name))) {
                let mut load = Load { rates: rates.get(&topic.name).copied(), ..Load::default() };
                led_here(&visit, topic).iter().for_each(|partition| load.add(Log::of(partition).load()));
                if load.partitions > 0 || load.rates.is_some() {
                    loads.push((Arc::clone(&topic.name), load));
                }
            }
            Ok(loads)
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MeasureLogs {
    topic: Arc<str>,
    time_ms: Option<i64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Measured {
    logs: Vec<(i32, Log)>,
    rates: Option<Rates>,
    history: Series,
}

impl Task for MeasureLogs {
    const NAME: &'static str = "measure_logs";
    type Answer = Measured;

    async fn run(self, visit: Visit) -> Result<Measured, Fault> {
        let (topic, mut logs) = (visit.topic(Describe, &self.topic)?, Vec::new());
        for some in led_here(&visit, &topic).chunks(MEASURED_AT_ONCE) {
            let measured: Vec<_> = some.iter().map(|partition| Log::at_time(&visit, partition, self.time_ms)).collect();
            logs.extend(try_join_all(measured).await?);
        }
        let rates = may_block(|| visit.console.rates()).remove(&self.topic);
        Ok(Measured { logs, rates, history: visit.console.recorder.of_topic(&self.topic) })
    }
}

/// The logs of a topic, as far as their leaders have answered.
pub(super) struct Logs {
    topic: Arc<Topic>,
    known: BTreeMap<i32, Log>,
    missing: MissingNodes,
}

impl Logs {
    pub async fn of(visit: &Visit, topic: &Arc<Topic>, time_ms: Option<i64>) -> Self {
        let (answers, missing) = visit.ask_all(MeasureLogs { topic: Arc::clone(&topic.name), time_ms }).await;
        Self { topic: Arc::clone(topic), known: answers.into_iter().flat_map(|(_, one)| one.logs).collect(), missing }
    }

    /// For changes, which must not go by an old end.
    pub fn get(&self, partition: i32) -> Result<Log, Fault> {
        let leader = leader(&self.topic, partition)?;
        if self.known.get(&partition).is_some_and(|log| log.is_end_old) {
            let why = format!("the new leader of {}-{partition} waits for its replicas: try again", self.topic.name);
            return Err(FaultKind::Unavailable.because(why));
        }
        self.known.get(&partition).copied().ok_or_else(|| {
            let node = self.missing.0.iter().find(|node| node.node_id == leader);
            let why = node.map_or("it has no leader now", |node| &node.sentence);
            FaultKind::Unavailable.because(format!("{}-{partition} is not available: {why}", self.topic.name))
        })
    }

    pub fn size_bytes(&self, partition: i32) -> Option<u64> {
        self.known.get(&partition).map(|log| log.size_bytes)
    }
}

pub(super) fn state(topic: &Topic, partition: i32) -> Result<&PartitionState, Fault> {
    let missing = || FaultKind::NotFound.because(format!("topic {} has no partition {partition}", topic.name));
    topic.partition(partition).ok_or_else(missing)
}

/// -1 if the partition has none.
pub(super) fn leader(topic: &Topic, partition: i32) -> Result<BrokerId, Fault> {
    Ok(state(topic, partition)?.leader)
}

/// Whether the broker keeps its own state there.
pub(super) fn is_internal(name: &str) -> bool {
    topic_name::is_internal(name) || name == topic_name::SCHEMAS_TOPIC
}

/// Whether `cleanup.policy` has `compact`, and whether it has `delete`.
pub(super) fn cleanup(visit: &Visit, image: &MetadataImage, topic: &Topic) -> (bool, bool) {
    let configs = image.configs(&ConfigResource::topic(Arc::clone(&topic.name)));
    match configs.and_then(|configs| configs.get("cleanup.policy")) {
        Some(policy) => (policy.contains("compact"), policy.contains("delete")),
        None => {
            let config = visit.broker().config();
            (config.topic_defaults.cleanup_compact, config.topic_defaults.cleanup_delete)
        }
    }
}

fn row(visit: &Visit, image: &MetadataImage, topic: &Topic, load: Load, group_count: usize) -> TopicRow {
    // A replica that a move adds is not missing.
    let wanted = |state: &PartitionState| {
        state.replicas.len().saturating_sub(state.rare.as_ref().map_or(0, |rare| rare.adding_replicas.len()))
    };
    TopicRow {
        name: Arc::clone(&topic.name),
        internal: is_internal(&topic.name),
        compacted: cleanup(visit, image, topic).0,
        partition_count: topic.partitions.len(),
        replication_factor: topic.replication_factor(),
        under_replicated: topic.partitions.iter().filter(|state| state.isr.len() < wanted(state)).count(),
        offline: topic.partitions.iter().filter(|state| !state.has_leader()).count(),
        unknown: topic.partitions.len().saturating_sub(load.partitions),
        records: load.records,
        size_bytes: load.size_bytes,
        bucket_bytes: load.bucket_bytes,
        rates: load.rates.unwrap_or_default(),
        group_count,
    }
}

/// All topics and groups that the user may know of, by name.
pub(super) async fn with_groups(visit: &Visit) -> (Vec<TopicRow>, Vec<GroupRow>, MissingNodes) {
    let ((answers, mut missing), (groups, without_groups)) =
        tokio::join!(visit.ask_all(MeasureTopics {}), groups::all(visit));
    missing.merge(without_groups);
    let topics = may_block(|| {
        let mut known: HashMap<Arc<str>, (Load, usize)> = HashMap::new();
        for (name, load) in answers.into_iter().flat_map(|(_, loads)| loads) {
            known.entry(name).or_default().0.add(load);
        }
        for read in groups.iter().flat_map(|group| &group.topics) {
            known.entry(Arc::clone(&read.topic)).or_default().1 += 1;
        }
        let (image, mut rows) = (visit.broker().cluster.image(), Vec::new());
        for topic in image.topics().filter(|topic| visit.sees(Resource::Topic(&topic.name))) {
            let (load, group_count) = known.get(&topic.name).copied().unwrap_or_default();
            rows.push(row(visit, &image, topic, load, group_count));
        }
        rows
    });
    (topics, groups, missing)
}

#[derive(Serialize)]
pub struct Topics {
    total: usize,
    topics: Vec<TopicRow>,
    missing_nodes: MissingNodes,
}

pub async fn list(visit: &Visit, listing: Listing) -> Result<Topics, Fault> {
    let (mut topics, _, missing_nodes) = with_groups(visit).await;
    may_block(|| {
        topics.retain(|topic| (listing.internal || !topic.internal) && listing.matches(&topic.name));
        Ok(Topics { total: topics.len(), topics: listing.page(topics, COLUMNS)?, missing_nodes })
    })
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i32,
    leader: Option<BrokerId>,
    replicas: Vec<BrokerId>,
    in_sync: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    stable_offset: Option<i64>,
    size_bytes: Option<u64>,
    bucket_bytes: Option<u64>,
}

#[derive(Serialize)]
pub struct TopicPage {
    #[serde(flatten)]
    pub row: TopicRow,
    may: Vec<String>,
    /// From `ottla.console.protobuf.topics`.
    key_message: Option<String>,
    value_message: Option<String>,
    partitions: Vec<PartitionRow>,
    pub groups: Vec<GroupRow>,
    history: Option<History>,
    missing_nodes: MissingNodes,
}

pub async fn describe(visit: &Visit, name: String) -> Result<TopicPage, Fault> {
    let topic = visit.topic(Describe, &name)?;
    let measure = MeasureLogs { topic: Arc::clone(&topic.name), time_ms: None };
    let ((answers, mut missing_nodes), (mut groups, without_groups)) =
        tokio::join!(visit.ask_all(measure), groups::all(visit));
    missing_nodes.merge(without_groups);
    groups.retain(|group| group.topics.iter().any(|read| read.topic == topic.name));
    let (mut load, mut logs, mut series) = (Load::default(), BTreeMap::new(), Vec::new());
    for (_, measured) in answers {
        load.add(Load { rates: measured.rates, ..Load::default() });
        logs.extend(measured.logs);
        series.push(("records_in_per_second".to_owned(), measured.history));
    }
    logs.values().for_each(|log| load.add(log.load()));
    let partitions = topic.partitions.iter().zip(0..).map(|(state, partition)| {
        let (log, rare) = (logs.get(&partition), state.rare.as_deref());
        PartitionRow {
            partition,
            leader: state.has_leader().then_some(state.leader),
            replicas: state.replicas.to_vec(),
            in_sync: state.isr.to_vec(),
            adding: rare.map(|rare| rare.adding_replicas.to_vec()).unwrap_or_default(),
            removing: rare.map(|rare| rare.removing_replicas.to_vec()).unwrap_or_default(),
            start_offset: log.map(|log| log.start_offset),
            end_offset: log.map(|log| log.end_offset),
            stable_offset: log.map(|log| log.stable_offset),
            size_bytes: log.map(|log| log.size_bytes),
            bucket_bytes: log.map(|log| log.bucket_bytes),
        }
    });
    Ok(TopicPage {
        row: row(visit, &visit.broker().cluster.image(), &topic, load, groups.len()),
        may: visit.may(
            Resource::Topic(&name),
            &[Describe, Read, DescribeConfigs],
            &[Write, Delete, Alter, AlterConfigs],
        ),
        key_message: visit.console.proto_files.name_for(&name, search::Part::Key).map(str::to_owned),
        value_message: visit.console.proto_files.name_for(&name, search::Part::Value).map(str::to_owned),
        partitions: partitions.collect(),
        groups,
        history: series.iter().all(|(_, part)| !part.is_empty()).then(|| History::of(visit, series)),
        missing_nodes,
    })
}
