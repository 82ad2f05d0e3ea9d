//! What images ask for, on log directories that refuse it for a while.

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, FetchRequest, FetchResponse};
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use uuid::Uuid;

use super::{ReplicaManager, ReplicaOptions, submit_and_wait};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::{BrokerState, NO_LEADER, PartitionState, Record};
use crate::cluster::quorum::quorum_world::Quorum;
use crate::cluster::{ConfigResource, Decision, Delta, MetadataImage};
use crate::config::{BrokerConfig, Settings, TopicConfig};
use crate::log::append::BatchInfo;
use crate::log::fixtures::{build, plain};
use crate::log::partition_log::FutureLog;
use crate::log::producers::AppendOrigin;
use crate::metrics::Registry;
use crate::protocol::record_batch::BatchView;
use crate::replica::Partition;
use crate::replica::leaders::{LeaderConnection, LeaderFuture, Leaders};
use crate::replica::partition::{Acks, ReplicaError};
use crate::replica::replicator::{Replicator, ReplicatorOptions};
use crate::replica::rows;
use crate::replica::waiters::OffsetWait;
use crate::sim::broker;
use crate::sim::memory_store::MemoryStore;
use crate::store::offline::OfflineStore;
use crate::store::{LogStore, RecordStore, StoreError, Write};
use crate::types::lease::Lease;
use crate::types::{BrokerId, TopicIdPartition};

const BROKER: i32 = 1;

/// A broker's partitions, with the metadata that they follow.
pub(super) struct World {
    pub(super) stores: Vec<Arc<MemoryStore>>,
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) image: MetadataImage,
    /// Whether the next start finds one more log directory, which does not open.
    has_broken_directory: bool,
}

impl World {
    pub(super) fn new(log_directories: usize) -> Self {
        Self::on((0..log_directories).map(|_| Arc::new(MemoryStore::new())).collect())
    }

    fn on(stores: Vec<Arc<MemoryStore>>) -> Self {
        let replicas = Self::open(&stores, false);
        Self { stores, replicas, image: Self::new_image(), has_broken_directory: false }
    }

    fn new_image() -> MetadataImage {
        let mut image = MetadataImage::default();
        apply(&mut image, &[Record::BrokerRegistered(broker(BROKER, 0))], &mut Delta::default()).unwrap();
        image
    }

    /// Commits records that the broker does not hear of before its next start.
    pub(super) fn miss(&mut self, records: &[Record]) {
        apply(&mut self.image, records, &mut Delta::default()).unwrap();
    }

    /// A new quorum begins.
    pub(super) fn lose_metadata(&mut self) {
        self.image = Self::new_image();
    }

    /// Starts the broker again with the same stores and the newest image.
    pub(super) async fn restart(&mut self) {
        self.replicas = Self::open(&self.stores, self.has_broken_directory);
        let epoch = self.image.offset() + 1;
        self.miss(&[Record::BrokerRegistered(BrokerState { epoch, ..broker(BROKER, 0) })]);
        let topics_created = self.image.topics().map(|topic| topic.id).collect();
        self.replicas.apply(&self.image, &Delta { topics_created, ..Delta::default() }).await;
    }

    fn open(stores: &[Arc<MemoryStore>], has_broken_directory: bool) -> Arc<ReplicaManager> {
        let config = BrokerConfig::new(Settings::default()).unwrap();
        let broken = OfflineStore::new(Path::new("broken"), "it is broken".to_owned());
        let broken = has_broken_directory.then(|| Arc::new(broken) as Arc<dyn RecordStore>);
        let options = ReplicaOptions {
            lease: Arc::new(Lease::new(Duration::from_secs(9))),
            config: Arc::new(ArcSwap::from_pointee(config.clone())),
            broker_id: BROKER,
            incarnation_id: Uuid::nil(),
            stores: stores.iter().map(|store| Arc::clone(store) as Arc<dyn RecordStore>).chain(broken).collect(),
            resolve_config: Arc::new(move |image, topic| {
                let configs = image.configs(&ConfigResource::topic(topic));
                let configs = configs.iter().flat_map(|configs| configs.iter());
                let overrides: BTreeMap<String, String> =
                    configs.map(|(key, value)| (key.to_string(), value.to_string())).collect();
                TopicConfig::resolve(&config, &overrides).unwrap()
            }),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            metrics: Registry::new(),
        };
        Arc::new(ReplicaManager::open(options).unwrap())
    }

    /// Has the broker follow the records; returns when their first attempt is over.
    pub(super) async fn follow(&mut self, records: &[Record]) {
        self.begin_to_follow(records).await;
    }

    fn begin_to_follow(&mut self, records: &[Record]) -> impl Future<Output = ()> + use<> {
        let mut delta = Delta::default();
        apply(&mut self.image, records, &mut delta).unwrap();
        self.replicas.apply(&self.image, &delta)
    }

    fn is_served(&self, topic_id: Uuid) -> bool {
        self.replicas.hosted(topic_id, 0).is_ok_and(|partition| partition.check_leader(-1).is_ok())
    }

    pub(super) fn stored(&self, directory: usize) -> Vec<TopicIdPartition> {
        self.stores[directory].partitions().unwrap().into_iter().map(|row| row.id).collect()
    }
}

pub(super) fn created(id: Uuid, name: &str, partitions: usize) -> Record {
    let state = PartitionState {
        replicas: [BROKER].into_iter().collect(),
        isr: [BROKER].into_iter().collect(),
        leader: BROKER,
        leader_epoch: 0,
        partition_epoch: 0,
        recovering: false,
        rare: None,
    };
    Record::TopicCreated { id, name: name.into(), partitions: vec![state; partitions] }
}

fn configured(topic: &str, key: &str, value: &str) -> Record {
    Record::ConfigChanged { resource: ConfigResource::topic(topic), key: key.into(), value: Some(value.into()) }
}

#[tokio::test]
async fn a_directory_delays_only_the_partitions_that_it_refuses() {
    let mut world = World::new(1);
    let (old, refused) = (Uuid::new_v4(), Uuid::new_v4());
    world.follow(&[created(old, "old", 1)]).await;
    world.stores[0].refuse_partitions(true);
    world.follow(&[created(refused, "refused", 1)]).await;
    let error = world.replicas.hosted(refused, 0).err();
    let is_refusal = |error: &StoreError| matches!(error, StoreError::Io { .. });
    assert!(matches!(&error, Some(ReplicaError::Offline { error, .. }) if is_refusal(error)), "{error:?}");
    let uncreated = world.replicas.uncreated();
    assert_eq!(uncreated.len(), 1);
    assert!(&*uncreated[0].topic == "refused" && uncreated[0].error.as_ref().is_some_and(is_refusal), "{uncreated:?}");

    world.follow(&[configured("old", "retention.ms", "7"), configured("refused", "retention.ms", "8")]).await;
    assert_eq!(world.replicas.hosted(old, 0).unwrap().config().retention_ms, 7);
    world.follow(&[Record::TopicDeleted { id: old }]).await;
    assert!(world.replicas.partition(old, 0).is_none() && world.stored(0).is_empty());

    world.stores[0].refuse_partitions(false);
    world.replicas.wait_created(&TopicIdPartition { topic_id: refused, partition: 0 }).await;
    assert!(world.is_served(refused) && world.replicas.uncreated().is_empty());
    let config = world.replicas.hosted(refused, 0).unwrap().config();
    assert_eq!(config.retention_ms, 8, "what changed while it could not be created holds");
}

#[tokio::test]
async fn a_running_replica_hears_of_a_loss_and_of_its_offset_from_records_and_from_snapshots() {
    for is_snapshot in [false, true] {
        let mut world = World::new(1);
        let id = TopicIdPartition { topic_id: Uuid::new_v4(), partition: 0 };
        let state = PartitionState::new([2, BROKER].into_iter().collect(), [2].into_iter().collect()).unwrap();
        let partitions = vec![PartitionState { leader_epoch: 3, ..state }];
        world.follow(&[Record::TopicCreated { id: id.topic_id, name: "records".into(), partitions }]).await;
        let partition = world.replicas.hosted(id.topic_id, 0).unwrap();

        let above_this_log = LostTail { leader_epoch: 3, resumed_at: Some(5), is_at_log_start: false };
        for (record, is_missed) in [
            (Record::TailsDoubted { partitions: vec![id] }, true),
            (Record::LostTailsReported { tails: vec![(id, above_this_log)] }, false),
        ] {
            if is_snapshot {
                let before = world.image.clone();
                world.miss(&[record]);
                world.replicas.apply(&world.image, &Delta::between(&before, &world.image)).await;
            } else {
                world.follow(&[record]).await;
            }
            assert_eq!(partition.has_missed_loss(), is_missed, "from a snapshot: {is_snapshot}");
        }
    }
}

#[tokio::test]
async fn a_partition_that_was_refused_and_deleted_is_never_created() {
    let mut world = World::new(1);
    let (gone, later) = (Uuid::new_v4(), Uuid::new_v4());
    world.stores[0].refuse_partitions(true);
    world.follow(&[created(gone, "gone", 1)]).await;
    world.follow(&[Record::TopicDeleted { id: gone }]).await;
    assert!(world.replicas.uncreated().is_empty());
    assert_eq!(world.replicas.hosted(gone, 0).err().map(|error| matches!(error, ReplicaError::NotHere(_))), Some(true));
    world.stores[0].refuse_partitions(false);
    world.follow(&[created(later, "later", 1)]).await;
    // Longer than until the next attempt for the one that is gone.
    tokio::time::sleep(3 * super::creation::FIRST_PAUSE).await;
    assert_eq!(world.stored(0), [TopicIdPartition { topic_id: later, partition: 0 }]);
}

#[tokio::test]
async fn a_partition_that_is_deleted_while_it_is_created_leaves_nothing() {
    let mut world = World::new(1);
    let topic = Uuid::new_v4();
    world.stores[0].hold();
    let creation = tokio::spawn(world.begin_to_follow(&[created(topic, "topic", 2)]));
    while world.stores[0].pending() == 0 {
        tokio::task::yield_now().await;
    }
    world.follow(&[Record::TopicDeleted { id: topic }]).await;
    world.stores[0].release();
    creation.await.unwrap();
    assert!(world.stored(0).is_empty() && world.replicas.partitions().is_empty());
}

#[tokio::test]
async fn new_partitions_go_to_the_directories_that_take_them() {
    let mut world = World::new(3);
    world.stores[1].fail_writes("a disk that is gone");
    // The failure shows with the first write.
    let first = Uuid::new_v4();
    world.follow(&[created(first, "first", 3)]).await;
    for partition in 0..3 {
        world.replicas.wait_created(&TopicIdPartition { topic_id: first, partition }).await;
    }
    assert!(world.stored(1).is_empty());
    assert_eq!(world.stored(0).len() + world.stored(2).len(), 3);
    world.follow(&[created(Uuid::new_v4(), "second", 5)]).await;
    assert_eq!((world.stored(0).len(), world.stored(2).len()), (4, 4));
    assert!(world.replicas.uncreated().is_empty());
}

/// What a directory leaves that failed while it created a partition, which another one created then.
#[tokio::test]
async fn of_a_partition_in_two_directories_the_one_with_records_is_served() {
    let topic = Uuid::new_v4();
    let id = TopicIdPartition { topic_id: topic, partition: 0 };
    for full in [0, 1] {
        let stores: Vec<Arc<MemoryStore>> = (0..2).map(|_| Arc::new(MemoryStore::new())).collect();
        for store in &stores {
            let local_id = store.allocate().unwrap();
            let store = Arc::clone(store) as Arc<dyn RecordStore>;
            let mut writes = vec![Write::Create { local_id, id }];
            if Arc::ptr_eq(&store, &(Arc::clone(&stores[full]) as Arc<dyn RecordStore>)) {
                writes.push(Write::SetLogStart { local_id, log_start_offset: 7, state: Vec::new() });
            }
            submit_and_wait(&store, writes).await.unwrap();
        }
        let mut world = World::on(stores);
        world.follow(&[created(topic, "topic", 1)]).await;
        assert_eq!(world.replicas.hosted(topic, 0).unwrap().log().end_offset(), 7);
        // Any write that comes later ends after the removal.
        world.follow(&[created(Uuid::new_v4(), "next", 2)]).await;
        assert!(world.stored(full).contains(&id) && !world.stored(1 - full).contains(&id));
    }
}

fn append(partition: &Partition) -> Result<OffsetWait, ReplicaError> {
    let records = build(&plain(&[1]));
    let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
    partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None).map(|(_, wait)| wait)
}

/// A partition with one record in the first log directory.
pub(super) async fn with_a_record(world: &mut World) -> Arc<Partition> {
    let topic = Uuid::new_v4();
    world.follow(&[created(topic, "topic", 1)]).await;
    let partition = world.replicas.hosted(topic, 0).unwrap();
    assert_eq!(world.stored(0), [partition.id()]);
    append(&partition).unwrap().done().await.unwrap();
    partition
}

/// Waits until no replica moves, and until the numbers of partitions in the log directories are these.
async fn settled(world: &World, stored: &[usize]) {
    let counts = || (0..stored.len()).map(|directory| world.stored(directory).len()).collect::<Vec<_>>();
    let until = Instant::now() + Duration::from_secs(30);
    while !world.replicas.moves().is_empty() || counts() != stored {
        assert!(Instant::now() < until, "{} moves, {:?}", world.replicas.moves().len(), counts());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn a_directory_that_returns_keeps_a_replica_that_had_moved_there() {
    let mut world = World::new(2);
    let partition = with_a_record(&mut world).await;
    world.replicas.move_to(&partition, 1).await.unwrap();
    settled(&world, &[0, 1]).await;

    let away = world.stores.pop().unwrap();
    world.restart().await;
    settled(&world, &[1]).await;

    world.stores.push(away);
    world.restart().await;
    submit_and_wait(&world.replicas.stores()[1], vec![Write::Barrier]).await.unwrap();
    assert_eq!(world.stored(1), [partition.id()]);
}

#[tokio::test]
async fn the_source_of_a_move_stays_the_replica_if_it_has_gone_on_without_the_target() {
    let mut world = World::new(2);
    let partition = with_a_record(&mut world).await;
    let TopicIdPartition { topic_id, .. } = partition.id();
    let before_deletion = Arc::new(world.stores[0].copy());
    world.replicas.move_to(&partition, 1).await.unwrap();
    settled(&world, &[0, 1]).await;

    let target = world.stores.pop().unwrap();
    world.stores = vec![before_deletion];
    world.restart().await;
    let mut state = world.image.partition(&partition.id()).unwrap().clone();
    state.leader_epoch += 1;
    state.partition_epoch += 1;
    world.follow(&[Record::PartitionChanged { topic_id, partition: 0, state }]).await;
    append(&world.replicas.hosted(topic_id, 0).unwrap()).unwrap().done().await.unwrap();

    world.stores.push(target);
    world.restart().await;
    assert_eq!(world.replicas.hosted(topic_id, 0).unwrap().log().end_offset(), 2);
}

#[tokio::test]
async fn an_unfinished_copy_stays_while_its_source_is_offline() {
    let mut world = World::new(2);
    let partition = with_a_record(&mut world).await;
    let _future = FutureLog::create(Arc::clone(partition.log()), world.stores[1].clone()).await.unwrap();

    world.stores.remove(0);
    world.has_broken_directory = true;
    world.restart().await;
    world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
    assert_eq!(world.stored(0), [partition.id()]);
}

#[tokio::test]
async fn an_unfinished_copy_stays_if_older_metadata_do_not_know_its_topic() {
    let mut world = World::new(2);
    world.follow(&[Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 }]).await;
    let backup = world.image.clone();
    let partition = with_a_record(&mut world).await;
    let _future = FutureLog::create(Arc::clone(partition.log()), world.stores[1].clone()).await.unwrap();

    world.stores.remove(0);
    world.image = backup;
    world.restart().await;
    world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
    assert_eq!(world.stored(0), [partition.id()]);
}

#[tokio::test]
async fn a_removed_replica_stays_only_if_it_has_missed_an_unclean_election() {
    for (is_stopped, has_rejoined) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut world = World::new(1);
        let id = with_a_record(&mut world).await.id();
        world.follow(&[created(Uuid::new_v4(), "other", 1)]).await;
        let changed = |epoch, replicas: &[BrokerId], isr: &[BrokerId]| {
            let state = PartitionState::new(replicas.iter().copied().collect(), isr.iter().copied().collect()).unwrap();
            let state = PartitionState { leader_epoch: epoch, partition_epoch: epoch, ..state };
            Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }
        };

        world.follow(&[changed(1, &[2, BROKER], &[2]), Record::LogsRewound { partitions: vec![id] }]).await;
        if has_rejoined {
            world.follow(&[changed(2, &[2, BROKER], &[2, BROKER])]).await;
        }
        if is_stopped {
            world.miss(&[changed(3, &[2], &[2])]);
            world.restart().await;
            world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
        } else {
            world.follow(&[changed(3, &[2], &[2])]).await;
        }
        world.replicas.remove_strays(&world.image, 1, 0).await.unwrap();
        assert_eq!(world.stored(0).contains(&id), !has_rejoined, "stopped: {is_stopped}");

        world.follow(&[Record::TopicDeleted { id: id.topic_id }]).await;
        world.replicas.remove_strays(&world.image, 1, 0).await.unwrap();
        assert!(!world.stored(0).contains(&id));
    }
}

#[tokio::test]
async fn a_removed_replica_stays_while_its_partition_has_no_leader() {
    let mut world = World::new(1);
    let id = with_a_record(&mut world).await.id();
    for (epoch, leader) in [(1, NO_LEADER), (2, 2)] {
        let state = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
        let state = PartitionState { leader, leader_epoch: epoch, partition_epoch: epoch, ..state };
        world.follow(&[Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }]).await;

        world.replicas.remove_strays(&world.image, 1, 0).await.unwrap();
        assert_eq!(world.stored(0).contains(&id), leader == NO_LEADER);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_replica_stays_until_the_broker_has_the_newest_metadata() {
    let mut world = World::new(1);
    let id = with_a_record(&mut world).await.id();
    let lease = Arc::clone(&world.replicas.options.lease);
    lease.renew(tokio::time::Instant::now());
    tokio::time::advance(Duration::from_secs(10)).await;

    let state = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
    let state = PartitionState { leader_epoch: 1, partition_epoch: 1, ..state };
    world.follow(&[Record::PartitionChanged { topic_id: id.topic_id, partition: 0, state }]).await;
    assert_eq!(world.replicas.remove_strays(&world.image, 1, 0).await, Ok(0));
    assert_eq!(world.replicas.unassigned_copies(&world.image), Ok(vec![id]));

    lease.confirm(tokio::time::Instant::now());
    assert_eq!(world.replicas.remove_strays(&world.image, 1, 0).await, Ok(1));
    assert!(world.stored(0).is_empty());
}

#[tokio::test]
async fn a_lower_minimum_commits_nothing_on_a_leader_that_the_same_image_deposes() {
    let mut world = World::new(1);
    let topic_id = Uuid::new_v4();
    let led_by = |leader: BrokerId, epoch| {
        let state = PartitionState::new([BROKER, 2].into_iter().collect(), [leader].into_iter().collect()).unwrap();
        let state = PartitionState { leader, leader_epoch: epoch, partition_epoch: epoch, ..state };
        Record::PartitionChanged { topic_id, partition: 0, state }
    };
    let minimum = |count| configured("records", "min.insync.replicas", count);
    world.follow(&[created(topic_id, "records", 1), minimum("2"), led_by(BROKER, 1)]).await;

    let partition = world.replicas.hosted(topic_id, 0).unwrap();
    let records = build(&plain(&[1]));
    let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
    let (_, written) = partition.append(records, &[info], AppendOrigin::Client, Acks::Leader, -1, None).unwrap();
    written.done().await.unwrap();

    world.follow(&[led_by(2, 2), minimum("1")]).await;
    assert_eq!((partition.high_watermark(), partition.config().min_insync_replicas), (0, 1));
}

#[tokio::test]
async fn a_stray_loses_its_mark_if_the_next_start_has_the_right_metadata() {
    let mut world = World::new(1);
    let backup = world.image.clone();
    let local_id = with_a_record(&mut world).await.log().place().local_id;

    for (image, is_stray) in [(backup, true), (world.image.clone(), false)] {
        world.image = image;
        world.restart().await;
        world.replicas.set_strays_aside(&world.image, 0).await.unwrap();
        submit_and_wait(&world.replicas.stores()[0], vec![Write::Barrier]).await.unwrap();
        let mark = rows::read(&*world.stores[0], local_id).unwrap().number(rows::STRAY_SINCE);
        assert_eq!(mark.is_some(), is_stray);
    }
}

#[tokio::test]
async fn a_replica_that_comes_back_while_it_is_set_aside_keeps_no_mark() {
    let mut world = World::new(1);
    let partition = with_a_record(&mut world).await;
    let topic_id = partition.id().topic_id;
    let local_id = partition.log().place().local_id;
    let assigned = |epoch, replicas: &[BrokerId]| {
        let state = PartitionState::new(replicas.iter().copied().collect(), [2].into_iter().collect()).unwrap();
        let state = PartitionState { leader_epoch: epoch, partition_epoch: epoch, ..state };
        Record::PartitionChanged { topic_id, partition: 0, state }
    };
    world.miss(&[assigned(1, &[2])]);
    world.restart().await;

    // The mark waits in the queue, so the next image does not see it.
    world.stores[0].hold();
    let replicas = Arc::clone(&world.replicas);
    let image = world.image.clone();
    let mut setting_aside = pin!(replicas.set_strays_aside(&image, 0));
    assert!(setting_aside.as_mut().now_or_never().is_none());
    let followed = world.begin_to_follow(&[assigned(2, &[2, BROKER])]);
    world.stores[0].release();
    followed.await;
    setting_aside.await.unwrap();

    assert!(replicas.partition(topic_id, 0).is_some());
    submit_and_wait(&replicas.stores()[0], vec![Write::Barrier]).await.unwrap();
    let marks = rows::read(&*world.stores[0], local_id).unwrap();
    assert_eq!([rows::STRAY_SINCE, rows::STRAY_KEPT].map(|key| marks.number(key)), [None, None]);
}

#[tokio::test]
async fn a_second_request_replaces_or_cancels_the_first() {
    let mut world = World::new(3);
    let partition = with_a_record(&mut world).await;
    world.replicas.move_to(&partition, 1).await.unwrap();
    world.stores[1].hold();
    world.replicas.move_to(&partition, 0).await.unwrap();
    assert!(world.replicas.moves().is_empty());
    world.stores[1].release();
    settled(&world, &[1, 0, 0]).await;

    world.replicas.move_to(&partition, 1).await.unwrap();
    world.stores[1].hold();
    world.replicas.move_to(&partition, 2).await.unwrap();
    world.stores[1].release();
    settled(&world, &[0, 0, 1]).await;
    append(&partition).unwrap().done().await.unwrap();
    assert_eq!(partition.log().end_offset(), 2);
}

#[tokio::test]
async fn a_move_that_nobody_has_asked_for_can_be_cancelled_after_a_restart() {
    for (is_asked_for, stored) in [(true, [0, 1]), (false, [1, 0])] {
        let mut world = World::new(2);
        let partition = with_a_record(&mut world).await;
        match is_asked_for {
            true => world.replicas.move_to(&partition, 1).await.unwrap(),
            false => world.replicas.move_for_space(&partition, 1).await.unwrap(),
        }
        world.replicas.stop_moves().await;
        drop(partition);
        submit_and_wait(&world.replicas.stores()[1], vec![Write::Barrier]).await.unwrap();

        world.stores[0].hold();
        world.restart().await;
        world.replicas.cancel_unasked_moves_into(&world.replicas.stores()[1]);
        world.stores[0].release();
        settled(&world, &stored).await;
    }
}

#[tokio::test]
async fn a_directory_that_takes_no_records_ends_the_move() {
    let mut world = World::new(2);
    let partition = with_a_record(&mut world).await;
    world.replicas.move_to(&partition, 1).await.unwrap();
    world.stores[1].set_low_space(true);
    settled(&world, &[1, 0]).await;
    assert!(matches!(world.replicas.move_to(&partition, 1).await, Err(StoreError::LowSpace { .. })));
    world.stores[1].set_low_space(false);
    world.replicas.move_to(&partition, 1).await.unwrap();
    world.stores[1].fail_writes("a disk that is gone");
    append(&partition).unwrap().done().await.unwrap();
    while !world.replicas.moves().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    append(&partition).unwrap().done().await.unwrap();
    assert_eq!((partition.log().end_offset(), world.stored(0).len()), (3, 1));
}

#[tokio::test]
async fn a_partition_that_is_deleted_while_it_moves_leaves_nothing() {
    let mut world = World::new(2);
    let partition = with_a_record(&mut world).await;
    world.replicas.move_to(&partition, 1).await.unwrap();
    world.stores[1].hold();
    world.follow(&[Record::TopicDeleted { id: partition.id().topic_id }]).await;
    world.stores[1].release();
    settled(&world, &[0, 0]).await;
}

#[tokio::test]
async fn a_partition_comes_to_the_directory_that_was_named_before() {
    let mut world = World::new(2);
    let topic = Uuid::new_v4();
    let id = TopicIdPartition { topic_id: topic, partition: 0 };
    world.replicas.want_directory(id, 1);
    world.follow(&[created(topic, "topic", 1)]).await;
    assert_eq!((world.stored(0), world.stored(1)), (vec![], vec![id]));
}

/// A partition that broker 2 leads, and of which this broker has a replica.
fn followed(id: Uuid, name: &str, isr: &[BrokerId], partition_epoch: i32) -> Record {
    let state = PartitionState::new([2, BROKER].into_iter().collect(), isr.iter().copied().collect()).unwrap();
    Record::TopicCreated { id, name: name.into(), partitions: vec![PartitionState { partition_epoch, ..state }] }
}

#[tokio::test]
async fn what_a_broken_directory_cannot_have_is_created() {
    let mut world = World::new(1);
    let [known, new] = [(); 2].map(|()| Uuid::new_v4());
    world.miss(&[followed(known, "known", &[2], 1), followed(new, "new", &[2], 0)]);
    world.has_broken_directory = true;
    world.restart().await;
    assert_eq!(world.stored(0), [TopicIdPartition { topic_id: new, partition: 0 }]);
    assert!(matches!(world.replicas.hosted(known, 0).err(), Some(ReplicaError::Offline { .. })));
}

/// A leader that does not know the partitions it is asked for. Counts the requests that name some.
#[derive(Clone, Default)]
struct Forgetful(Arc<AtomicUsize>);

impl Leaders for Forgetful {
    fn connect(&self, _: BrokerId) -> LeaderFuture<'_, Box<dyn LeaderConnection>> {
        Box::pin(async { Ok(Box::new(self.clone()) as Box<dyn LeaderConnection>) })
    }

    fn call(&self, _: BrokerId, _: DescribeClusterRequest) -> LeaderFuture<'_, DescribeClusterResponse> {
        Box::pin(async { Ok(DescribeClusterResponse::default()) })
    }
}

impl LeaderConnection for Forgetful {
    fn fetch<'a>(&'a self, request: &'a FetchRequest) -> LeaderFuture<'a, FetchResponse> {
        let unknown = |partition| {
            let error = ResponseError::UnknownTopicOrPartition.code();
            PartitionData::default().with_partition_index(partition).with_error_code(error)
        };
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| unknown(asked.partition)).collect();
            FetchableTopicResponse::default().with_topic_id(topic.topic_id).with_partitions(partitions)
        });
        let answer = FetchResponse::default().with_session_id(1).with_responses(topics.collect());
        Box::pin(async move {
            self.0.fetch_add(usize::from(!answer.responses.is_empty()), Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(1)).await;
            Ok(answer)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_fetches_partitions_that_are_gone() {
    let quorum = Quorum::start(1).await;
    let registered =
        |_: &MetadataImage| Decision { records: vec![Record::BrokerRegistered(broker(BROKER, 0))], reply: () };
    quorum.node(1).propose(registered).await.unwrap();
    let mut world = World::new(1);
    let [deleted, moved] = [(); 2].map(|()| Uuid::new_v4());
    world.follow(&[followed(deleted, "deleted", &[2, 1], 0), followed(moved, "moved", &[2, 1], 0)]).await;
    let leader = Forgetful::default();
    let options = ReplicatorOptions {
        fetch_wait_max: Duration::from_millis(5),
        fetch_min_bytes: 1,
        fetch_max_bytes: 1 << 20,
        fetch_response_max_bytes: 10 << 20,
        fetch_backoff: Duration::from_millis(5),
        lag_time_max: Duration::from_secs(30),
    };
    let (replicas, cluster) = (Arc::clone(&world.replicas), quorum.node(1));
    let replicator = Replicator { replicas, cluster, leaders: Arc::new(leader.clone()), options };
    let copies = tokio::spawn(replicator.run());
    let asks = || leader.0.swap(0, Ordering::Relaxed) > 0;
    let pause = || tokio::time::sleep(Duration::from_millis(200));
    pause().await;
    assert!(asks());
    let elsewhere = PartitionState::new([2].into_iter().collect(), [2].into_iter().collect()).unwrap();
    let state = PartitionState { leader_epoch: 1, partition_epoch: 1, ..elsewhere };
    world.follow(&[Record::PartitionChanged { topic_id: moved, partition: 0, state }]).await;
    pause().await;
    assert!(asks(), "one is left");
    world.follow(&[Record::TopicDeleted { id: deleted }]).await;
    pause().await;
    asks();
    pause().await;
    assert!(!asks());
    copies.abort();
}

#[tokio::test]
async fn idle_partitions_are_looked_at_only_after_a_change() {
    let mut world = World::new(1);
    world.follow(&[created(Uuid::new_v4(), "idle", 3)]).await;
    let is_limited = |partition: &Partition| partition.config().retention_bytes >= 0;
    let mut limited = crate::replica::Chosen::default();
    assert!(limited.follow(&world.replicas, is_limited) && limited.partitions().is_empty());
    assert!(!limited.follow(&world.replicas, |_| panic!("nothing has changed")));
    world.follow(&[configured("idle", "retention.bytes", "7")]).await;
    assert!(limited.follow(&world.replicas, is_limited));
    assert_eq!(limited.partitions().len(), 3);
}
