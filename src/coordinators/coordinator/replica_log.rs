//! A coordinator's log on this broker's partitions of an internal topic.

use arc_swap::ArcSwap;
use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use std::ops::Range;
use std::sync::Arc;

use super::internal_topic;
use super::log::{AppendError, Batch, BoxFuture, CoordinatorLog, LoadChunk, LoadError, TopicUnavailable};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::adoption_time;
use crate::config::BrokerConfig;
use crate::log::LogError;
use crate::log::append::BatchInfo;
use crate::log::producers::{AppendOrigin, ProducerError};
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::peers::leader::LeaderChannel;
use crate::protocol::record_batch::BatchView;
use crate::replica::partition::{Acks, ReplicaError};
use crate::replica::{Partition, ReplicaManager, rows};
use crate::store::check::GAP_IS_RECORDED;
use crate::store::{Durability, StoreError, Write};
use crate::types::budget::Budget;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Bytes per read while loading.
const LOAD_BYTES: usize = 1024 * 1024;

/// For questions to the current leader, whatever its epoch.
const ANY_EPOCH: LeaderEpoch = -1;

/// An internal topic on this broker.
#[derive(Clone)]
pub struct ReplicaLog {
    pub topic: &'static str,
    pub config: Arc<ArcSwap<BrokerConfig>>,
    pub quorum_leader: Arc<LeaderChannel>,
    pub replicas: Arc<ReplicaManager>,
    /// Memory for all partitions that load at the same time.
    pub load_memory: Budget,
}

impl ReplicaLog {
    fn partition(&self, partition: i32, leader_epoch: LeaderEpoch) -> Result<Arc<Partition>, AppendError> {
        let image = self.quorum_leader.cluster.image();
        let topic = image.topic(self.topic).ok_or(AppendError::UnknownPartition { partition })?;
        let not_leader = AppendError::NotLeader { partition, leader_epoch };
        let found = self.replicas.partition(topic.id, partition).ok_or_else(|| not_leader.clone())?;
        match found.check_leader(leader_epoch) {
            Ok(_) => Ok(found),
            Err(_) => Err(not_leader),
        }
    }
}

impl CoordinatorLog for ReplicaLog {
    fn partition_count(&self) -> i32 {
        let image = self.quorum_leader.cluster.image();
        let existing = image.topic(self.topic).map(|topic| topic.partition_count());
        existing.unwrap_or_else(|| internal_topic::partition_count(&self.config.load(), self.topic))
    }

    fn ensure_topic(&self) -> BoxFuture<Result<(), TopicUnavailable>> {
        let (quorum_leader, config, name) = (Arc::clone(&self.quorum_leader), self.config.load_full(), self.topic);
        Box::pin(async move {
            let image = quorum_leader.cluster.image();
            if image.topic(name).is_some() {
                return Ok(());
            }
            let name = TopicName(StrBytes::from_static_str(name));
            let most_replicas = internal_topic::most_replicas(&quorum_leader.cluster, &config);
            let topic = internal_topic::creatable(&config, name, most_replicas);
            quorum_leader.ensure_topic(topic, config).await.map_err(TopicUnavailable)
        })
    }

    fn max_batch_bytes(&self) -> usize {
        let image = self.quorum_leader.cluster.image();
        let led = image.topic(self.topic).and_then(|topic| {
            (0..topic.partition_count()).find_map(|partition| self.replicas.partition(topic.id, partition))
        });
        let config = led.map_or_else(|| Arc::clone(&self.config.load().topic_defaults), |partition| partition.config());
        usize::try_from(config.max_message_bytes).unwrap_or(0)
    }

    fn append(&self, partition: i32, leader_epoch: LeaderEpoch, batch: Batch) -> BoxFuture<Result<(), AppendError>> {
        let begun = self.partition(partition, leader_epoch).and_then(|found| {
            let repeated_by = batch.ends.and_then(|end| end.repeated_by);
            let is_repeated = |state| shares_fate(&self.quorum_leader.cluster.image(), &self.replicas, state, &found);
            let may_be_lost = batch.may_be_lost || repeated_by.is_some_and(is_repeated);
            let acks = match (batch.must_sync, may_be_lost) {
                (true, _) => Acks::AllSynced,
                (false, true) => Acks::AllUnsynced,
                (false, false) => Acks::All,
            };
            begin_append(&found, leader_epoch, &batch, acks)
        });
        Box::pin(async move {
            // An append that is not acknowledged may still survive. Only `NotLeader` says so.
            begun?.done().await.map_err(|error| {
                tracing::warn!(partition, %error, "an append of a coordinator was not acknowledged");
                AppendError::NotLeader { partition, leader_epoch }
            })
        })
    }

    fn end_offset(&self, partition: i32) -> Option<i64> {
        self.partition(partition, ANY_EPOCH).ok().map(|found| found.high_watermark())
    }

    fn is_lease_in_doubt(&self) -> bool {
        self.quorum_leader.cluster.lease().is_in_doubt()
    }

    fn is_replicated(&self, partition: i32) -> bool {
        // If this broker has just learned of its successor, the append says so.
        !self.partition(partition, ANY_EPOCH).is_ok_and(|found| found.leadership().replicas <= 1)
    }

    fn adopted_at_ms(&self, partition: i32) -> Result<Option<i64>, LoadError> {
        let image = self.quorum_leader.cluster.image();
        let found = image.topic_id(self.topic).and_then(|id| self.replicas.partition(id, partition));
        let Some(place) = found.map(|found| found.log().place()) else { return Ok(None) };
        let rows = rows::read(&*place.store, place.local_id).map_err(|error| LoadError::Storage(error.to_string()))?;
        Ok(rows.number(rows::ADOPTED_AT).max(adoption_time::get(&image)))
    }

    fn has_lost_records(&self, partition: i32) -> bool {
        self.partition(partition, ANY_EPOCH).is_ok_and(|found| found.has_lost_commits())
    }

    fn note_recorded_loss(&self, partition: i32) {
        let Ok(found) = self.partition(partition, ANY_EPOCH) else { return };
        let place = found.log().place();
        let write = Write::State { local_id: place.local_id, state: vec![rows::row(GAP_IS_RECORDED, Some(1))] };
        found.forget_lost_commits();
        if let Err(error) = place.store.submit(write, Durability::Written, Box::new(|_| {})) {
            tracing::debug!(%error, "cannot note that a loss is recorded; the next load records it again");
        }
    }

    fn delete_before(&self, partition: i32, offset: i64) -> BoxFuture<Result<(), AppendError>> {
        let found = self.partition(partition, ANY_EPOCH);
        Box::pin(async move {
            let moved = found?.log().advance_start_offset(offset, Reason::DeleteRecords).await;
            moved.map(drop).map_err(|error| AppendError::Storage(error.to_string()))
        })
    }

    fn load(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        from_offset: i64,
    ) -> BoxFuture<Result<LoadChunk, LoadError>> {
        let log = self.clone();
        Box::pin(async move {
            // The partition is created shortly after the metadata makes this broker its leader, or much later if the disk is full.
            if let Some(topic_id) = log.quorum_leader.cluster.image().topic_id(log.topic) {
                log.replicas.wait_created(&TopicIdPartition { topic_id, partition }).await;
                if let Some(created) = log.replicas.partition(topic_id, partition) {
                    created.recovered(leader_epoch).await;
                }
            }
            let found = log.partition(partition, leader_epoch);
            let found = found.map_err(|_| LoadError::NotLeader { partition, leader_epoch })?;
            let mut chunk = load_chunk(&found, leader_epoch, from_offset, &log.load_memory).await?;
            if log.topic == TRANSACTION_STATE_TOPIC && chunk.next_offset.is_none() {
                let is_only_store =
                    log.replicas.stores().len() == 1 && log.quorum_leader.cluster.image().brokers().count() <= 1;
                let failed = |error: StoreError| LoadError::Storage(error.to_string());
                let rewound_to = found.rewound_to().map_err(|error| LoadError::Storage(error.to_string()))?;
                chunk.settled_below =
                    settled_below(&found, is_only_store).map_err(failed)?.filter(|_| rewound_to.is_none());
                chunk.lost_below = chunk.lost_below.max(rewound_to);
                chunk.lost_below = chunk.lost_below.max(repaired_below(&found, chunk.settled_below).map_err(failed)?);
            }
            if log.topic == GROUP_METADATA_TOPIC {
                chunk.has_unrecorded_loss =
                    has_unrecorded_loss(&found, &chunk).map_err(|error| LoadError::Storage(error.to_string()))?;
            }
            Ok(chunk)
        })
    }
}

/// Whether a partition shares its fate in a power failure with this one of `__transaction_state` ([`Partition::shares_fate_with`]).
pub fn shares_fate(
    image: &MetadataImage,
    replicas: &ReplicaManager,
    state_partition: i32,
    partition: &Partition,
) -> bool {
    let state = image.topic_id(TRANSACTION_STATE_TOPIC).and_then(|id| replicas.partition(id, state_partition));
    state.is_some_and(|state| state.shares_fate_with(partition))
}

/// See [`LoadChunk::settled_below`]. If the cluster's only store loses its end, all logs go back to the same moment.
fn settled_below(partition: &Partition, is_only_store: bool) -> Result<Option<i64>, StoreError> {
    let place = partition.log().place();
    let noted = rows::read(&*place.store, place.local_id)?;

    let has_lost_end = noted.number(rows::LOST_END).is_some() && !is_only_store;
    // A copy does not know what repairs have removed from its original.
    let may_be_copy = partition.leadership().replicas > 1 || noted.number(rows::HIGH_WATERMARK).is_some();
    let is_unknown = has_lost_end || noted.number(rows::LOST_DECISIONS).is_some() || may_be_copy;
    Ok((!is_unknown).then(|| noted.number(rows::SETTLED_BELOW).unwrap_or(0)))
}

/// Where the log ended when `ottla store repair` last removed records that no other replica had.
fn repaired_below(partition: &Partition, settled_below: Option<i64>) -> Result<Option<i64>, StoreError> {
    let place = partition.log().place();
    let noted = rows::read(&*place.store, place.local_id)?;
    if partition.leadership().replicas > 1 || noted.number(rows::GAP).is_none() {
        // The mender may not have turned the second into the first yet.
        return Ok(noted.number(rows::LOST_BELOW).max(noted.number(rows::LOST_END)));
    }

    // This is the first load after the repair. Later ones must not doubt what is written from now on.
    let end_offset = Some(partition.log().end_offset());
    let state = vec![
        rows::row(rows::LOST_BELOW, end_offset),
        rows::row(rows::GAP, None),
        rows::row(rows::LOST_END, None),
        rows::row(rows::LOST_DECISIONS, end_offset.filter(|_| settled_below.is_none())),
    ];
    let write = Write::State { local_id: place.local_id, state };
    if let Err(error) = place.store.submit(write, Durability::Written, Box::new(|_| {})) {
        tracing::debug!(%error, "cannot note where a repaired log ended; the next load does it");
    }
    Ok(end_offset)
}

/// See [`LoadChunk::has_unrecorded_loss`].
fn has_unrecorded_loss(partition: &Partition, chunk: &LoadChunk) -> Result<bool, StoreError> {
    let is_replicated = partition.leadership().replicas > 1;
    if is_replicated && chunk.lost_below.is_some() {
        // No replica has the damaged records. After a repair of any one, all take the hole for compaction.
        return Ok(true);
    }
    if chunk.next_offset.is_some() {
        return Ok(false);
    }

    let place = partition.log().place();
    let noted = rows::read(&*place.store, place.local_id)?;
    // With several replicas, the mender finds out whether a gap is a loss. It may not have seen a lost end yet.
    let sign_of_repair = if is_replicated { rows::LOST_END } else { rows::GAP };
    let is_repaired = noted.number(sign_of_repair).is_some() && noted.number(GAP_IS_RECORDED).is_none();
    Ok(is_repaired || partition.has_lost_commits() || noted.number(rows::UNMARKED_LOSS).is_some())
}

fn begin_append(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    batch: &Batch,
    acks: Acks,
) -> Result<crate::replica::waiters::OffsetWait, AppendError> {
    let bytes = &batch.bytes;
    let header = BatchView::parse(bytes).map_err(|error| AppendError::Storage(error.to_string()))?.header;
    let max_bytes = usize::try_from(partition.config().max_message_bytes).unwrap_or(0);
    if bytes.len() > max_bytes {
        return Err(AppendError::TooLarge { bytes: bytes.len(), max_bytes });
    }
    let info = BatchInfo { ends: batch.ends, ..BatchInfo::new(0, &header, None) };
    let records = BytesMut::from(bytes.as_ref());
    // A shard has only one batch in flight, which limits the memory.
    let appended = partition.append(records, &[info], AppendOrigin::Coordinator, acks, leader_epoch, None);
    appended.map(|(_, wait)| wait).map_err(|error| match error {
        ReplicaError::NotLeader { .. }
        | ReplicaError::FencedLeaderEpoch { .. }
        | ReplicaError::UnknownLeaderEpoch { .. } => {
            AppendError::NotLeader { partition: partition.id().partition, leader_epoch }
        }
        ReplicaError::NotEnoughReplicas { .. } => AppendError::NotEnoughReplicas(error.to_string()),
        ReplicaError::Log(LogError::Producer(ProducerError::CoordinatorFenced { .. })) => {
            AppendError::Producer(ResponseError::TransactionCoordinatorFenced)
        }
        ReplicaError::Log(LogError::Producer(_)) => AppendError::Producer(ResponseError::InvalidProducerEpoch),
        other => AppendError::Storage(other.to_string()),
    })
}

async fn load_chunk(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    from_offset: i64,
    budget: &Budget,
) -> Result<LoadChunk, LoadError> {
    // Otherwise the newest commits could be missing: those of the last leader, or one that was on its way when this coordinator stopped.
    partition.all_committed().await.map_err(|error| match error {
        ReplicaError::Store(error) => LoadError::Storage(error.to_string()),
        _ => LoadError::NotLeader { partition: partition.id().partition, leader_epoch },
    })?;
    let log = partition.log();
    if log.is_truncating() {
        return Err(LoadError::NotLeader { partition: partition.id().partition, leader_epoch });
    }
    let from_offset = from_offset.max(log.start_offset());
    let end_offset = partition.high_watermark();
    if from_offset >= end_offset {
        return Ok(LoadChunk::default());
    }
    let check_whole = || match partition.checked_end(from_offset..end_offset) < end_offset {
        true => Err(LoadError::Damaged("other replicas are asked for the records that a repair has removed".into())),
        false => Ok(()),
    };
    check_whole()?;
    let mut range =
        ReadRange { from_offset, end_offset, max_bytes: LOAD_BYTES, at_least_one: true, most_bytes: 2 * LOAD_BYTES };
    let (records, memory) = loop {
        let mut memory = budget.reserve(range.most_bytes).await;
        match log.read(&range).await {
            Ok(records) => {
                // A damaged run may have been replaced meanwhile, by one that lacks markers or tombstones.
                check_whole()?;
                memory.shrink_to(records.bytes);
                break (records, memory);
            }
            Err(LogError::Store(error @ StoreError::BrokenRun { run, .. })) => {
                // Without these records some groups lack their last commits, and would read again what they have read.
                if partition.has_other_copy(run.base_offset) && !partition.is_lost(run.last_offset) {
                    partition.read_failed(&LogError::Store(error.clone()));
                    return Err(LoadError::Damaged(error.to_string()));
                }
                // Nobody else has them. Waiting would keep all groups of the partition from working.
                tracing::error!(topic = %partition.topic(), partition = partition.id().partition, %error, "a coordinator is loaded without damaged records, so consumers without a committed offset may wait. Stop this broker, and run `ottla store repair`");
                let chunk = load_remains(partition, run.base_offset.max(from_offset)..end_offset).await;
                let chunk = chunk.map_err(|error| LoadError::Storage(error.to_string()))?;
                return Ok(LoadChunk { memory: Some(Arc::new(memory)), ..chunk });
            }
            Err(error) => match error.long_run_bytes().filter(|needed| *needed > range.most_bytes) {
                Some(needed) => range.most_bytes = needed,
                None if partition.read_failed(&error) => return Err(LoadError::Damaged(error.to_string())),
                None => return Err(LoadError::Storage(error.to_string())),
            },
        }
    };
    let last = records.pieces.last().and_then(|piece| crate::protocol::record_batch::Batches::new(piece).last());
    let next_offset = match last {
        Some(batch) => batch.map_err(|error| LoadError::Storage(error.to_string()))?.header.last_offset() + 1,
        // No records up to the high watermark: compaction can leave such a gap at the end.
        None => end_offset,
    };
    let next_offset = (next_offset < end_offset).then_some(next_offset);
    Ok(LoadChunk { batches: records.pieces, next_offset, memory: Some(Arc::new(memory)), ..LoadChunk::default() })
}

/// The intact batches of the damaged run with the first of these offsets. After compaction, it may have all groups.
async fn load_remains(partition: &Partition, offsets: Range<i64>) -> Result<LoadChunk, LogError> {
    let mut patch = partition.log().begin_patch(offsets.clone(), 1).await?;
    patch.skip_to(offsets.start);
    let run_end = patch.offsets.end;
    let (batches, _) = patch.offer(partition.log())?;

    let next_offset = (run_end < offsets.end).then_some(run_end);
    Ok(LoadChunk { batches, next_offset, lost_below: Some(run_end), ..LoadChunk::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::PartitionState;
    use crate::config::Settings;
    use crate::log::fixtures::{build, plain, settle};
    use crate::metrics::{Registry, table};
    use crate::replica::partition::{IsrMetrics, PartitionParts};
    use crate::sim::memory_store::MemoryStore;
    use crate::store::{LocalId, LogStore};
    use crate::types::lease::Lease;
    use std::time::Duration;

    /// A partition that broker 1 leads. The first `in_sync` of its replicas are in sync.
    fn led(replicas: usize, in_sync: usize) -> (Arc<MemoryStore>, Partition) {
        let store = Arc::new(MemoryStore::new());
        let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition: 0 };
        store.submit(Write::Create { local_id: LocalId(1), id }, Durability::Written, Box::new(|_| {})).unwrap();
        settle(&*store);
        let registry = Registry::new();
        let counter = registry.counter(&table::ISR_SHRINKS, &[]);
        let parts = PartitionParts {
            lease: Arc::new(Lease::new(Duration::from_secs(9))),
            topic: "topic".into(),
            broker_id: 1,
            config: Arc::clone(&BrokerConfig::new(Settings::default()).unwrap().topic_defaults),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            pending_changes: Arc::default(),
            absent: Arc::default(),
            metrics: registry.topic(&"topic".into()),
            isr: IsrMetrics { shrinks: counter.clone(), expands: counter },
            removals: Arc::default(),
            throttles: Arc::default(),
        };
        let dynamic: Arc<dyn LogStore> = Arc::<MemoryStore>::clone(&store);
        let partition = Partition::open(dynamic, &store.partitions().unwrap()[0], parts);
        lead(&partition, replicas, in_sync);
        (store, partition)
    }

    fn lead(partition: &Partition, replicas: usize, in_sync: usize) {
        let first = |count| [1, 2, 3].into_iter().take(count).collect();
        let new = PartitionState::new(first(replicas), first(in_sync)).unwrap();
        let partition_epoch = partition.leadership().partition_epoch + 1;
        partition.set_leadership(&PartitionState { leader: 1, leader_epoch: 0, partition_epoch, ..new });
    }

    fn append(partition: &Partition) {
        let batch = Batch { bytes: build(&plain(&[1])).freeze(), may_be_lost: false, must_sync: false, ends: None };
        drop(begin_append(partition, 0, &batch, Acks::All).unwrap());
    }

    /// The number of batches.
    async fn load(partition: &Partition) -> Result<usize, LoadError> {
        let (mut next, mut batches) = (Some(0), 0);
        while let Some(from_offset) = next {
            let chunk = load_chunk(partition, 0, from_offset, &Budget::new(1 << 30)).await?;
            // An empty batch stands in for a lost one.
            batches += chunk
                .batches
                .iter()
                .filter(|batch| BatchView::parse(batch).is_ok_and(|batch| batch.header.record_count > 0))
                .count();
            next = chunk.next_offset;
        }
        Ok(batches)
    }

    #[tokio::test]
    async fn a_log_that_had_other_replicas_does_not_vouch_for_its_past() {
        for (replicas, expected) in [(1, Some(0)), (2, None)] {
            let (store, partition) = led(replicas, 1);
            append(&partition);
            settle(&*store);
            lead(&partition, 1, 1);
            assert_eq!(settled_below(&partition, false), Ok(expected));
        }
    }

    #[tokio::test]
    async fn a_load_waits_for_what_the_same_leader_has_appended_before() {
        let (store, partition) = led(3, 3);
        append(&partition);
        settle(&*store);
        let mut loaded = std::pin::pin!(load(&partition));
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut loaded).await.is_err(), "nobody else has it yet");
        lead(&partition, 3, 1);
        assert_eq!(loaded.await, Ok(1));
    }

    #[tokio::test]
    async fn groups_are_loaded_without_damaged_records_only_if_no_other_replica_has_them() {
        for replicas in [1, 3] {
            let (store, partition) = led(replicas, 1);
            (0..3).for_each(|_| append(&partition));
            settle(&*store);
            store.break_run(1);
            match load(&partition).await {
                Ok(batches) => assert_eq!((batches, replicas), (2, 1)),
                Err(error) => assert!(replicas > 1 && matches!(error, LoadError::Damaged(_)), "{error}"),
            }
        }
    }
}
