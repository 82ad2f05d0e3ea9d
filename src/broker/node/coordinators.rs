//! Creates the coordinators, and tells them which partitions this broker leads.

use parking_lot::Mutex;
use std::sync::Arc;

use super::rewinds;
use crate::api::Broker;
use crate::cluster::{Delta, MetadataImage};
use crate::config::BrokerConfig;
use crate::coordinator::replica_log::ReplicaLog;
use crate::group::GroupCoordinator;
use crate::group::config::GroupConfig;
use crate::group::environment::share_delivery;
use crate::group::lost_tails::PartitionLeaders;
use crate::group::telemetry::GroupMetrics;
use crate::metrics::{Registry, table};
use crate::peers::brokers::Brokers;
use crate::share::dead_letters::DeadLetters;
use crate::share::groups::ShareGroups;
use crate::share::leader::ShareLeaders;
use crate::share::persister::{PATIENCE, Persister};
use crate::share::telemetry::ShareMetrics;
use crate::share::{ShareCoordinator, Surroundings};
use crate::transaction::markers::Markers;
use crate::transaction::{TransactionCoordinator, TransactionMetrics};
use crate::types::budget::Budget;
use crate::types::limits::DEAD_LETTER_MEMORY_BYTES;
use crate::types::time::SharedClock;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Groups and their offsets, with their state in `log`.
pub fn groups(
    log: ReplicaLog,
    config: &BrokerConfig,
    clock: &SharedClock,
    metrics: &Registry,
) -> Arc<GroupCoordinator> {
    let brokers = Brokers::new(&log.quorum_leader, config.node_id, &config.listeners.inter_broker);
    let leaders = PartitionLeaders { replicas: Arc::clone(&log.replicas), brokers };
    let groups = GroupCoordinator::counting(
        GroupConfig::from(config),
        Arc::new(log),
        Arc::clone(clock),
        GroupMetrics::new(metrics),
    );
    Arc::new(groups.with_leaders(leaders))
}

/// Share groups, with their state in `log`.
pub fn share_groups(
    groups: Arc<GroupCoordinator>,
    log: ReplicaLog,
    config: &BrokerConfig,
    clock: &SharedClock,
    metrics: &Arc<Registry>,
) -> Arc<ShareGroups> {
    let cluster = Arc::clone(&log.quorum_leader.cluster);
    let connections = || Brokers::new(&log.quorum_leader, config.node_id, &config.listeners.inter_broker);
    let dead_letters = DeadLetters {
        config: Arc::clone(&log.config),
        quorum_leader: Arc::clone(&log.quorum_leader),
        replicas: Arc::clone(&log.replicas),
        brokers: connections(),
        memory: Budget::new(DEAD_LETTER_MEMORY_BYTES),
        clock: Arc::clone(clock),
        metrics: Arc::new(ShareMetrics::new(metrics)),
    };
    let brokers = Arc::new(connections());
    let (environment, for_limits) = (Arc::clone(groups.environment()), Arc::clone(&cluster));
    let limits_of =
        move |group_id: &Arc<str>| share_delivery(group_id, &environment.config(), &for_limits.image()).limits;
    let for_deleted = Arc::clone(&cluster);
    let for_losses = Arc::clone(&cluster);
    let for_own_losses = Arc::clone(&cluster);
    let around = Surroundings {
        partition_count: Box::new(move |topic_id| {
            cluster.image().topic_by_id(&topic_id).map_or(0, |topic| topic.partition_count())
        }),
        was_deleted: Box::new(move |topic_id| for_deleted.image().was_deleted(&topic_id)),
        last_lost_tail: Box::new(move |id| for_losses.image().last_lost_tail(&id).unwrap_or(0)),
        own_lost_tails: Box::new(move |partition| {
            let image = for_own_losses.image();
            let Some(topic) = image.topic(SHARE_GROUP_STATE_TOPIC) else { return Vec::new() };
            image.lost_tails_of(&TopicIdPartition { topic_id: topic.id, partition }).to_vec()
        }),
        updates_per_snapshot: u32::try_from(config.share_coordinator_snapshot_update_records_per_snapshot).unwrap_or(0),
        writes: metrics.counter(&table::SHARE_STATE_WRITES, &[]),
    };
    let coordinator = Arc::new(ShareCoordinator::new(around, Arc::new(log), Arc::clone(clock)));
    let states = Arc::new(Persister { coordinator, brokers: Some(brokers), patience: PATIENCE });
    let leaders = ShareLeaders::new(Arc::clone(&states), dead_letters, Box::new(limits_of));
    Arc::new(ShareGroups { groups, states, leaders })
}

/// Transactions, with their state in `log`.
pub fn transactions(
    groups: Arc<GroupCoordinator>,
    log: ReplicaLog,
    config: &BrokerConfig,
    clock: &SharedClock,
    metrics: &Registry,
) -> Arc<TransactionCoordinator> {
    let connections = || Brokers::new(&log.quorum_leader, config.node_id, &config.listeners.inter_broker);
    let (brokers, others) = (connections(), Box::new(connections()));
    let markers =
        Markers { replicas: Arc::clone(&log.replicas), groups, brokers, others, unfinished: Mutex::default() };
    TransactionCoordinator::new(markers, config, Arc::new(log), Arc::clone(clock), TransactionMetrics::new(metrics))
}

/// Starts and stops coordinating groups and transactions when the leadership of their partitions changes.
pub fn follow(broker: &Broker, image: &MetadataImage, delta: &Delta) {
    rewinds::follow_restore(broker, image);

    let (groups, share_groups, transactions) = (&broker.groups, &broker.share_groups, &broker.transactions);
    follow_topic(
        broker,
        GROUP_METADATA_TOPIC,
        image,
        delta,
        |partition, epoch| groups.lead(partition, epoch),
        |partition, epoch| groups.resign(partition, epoch),
    );
    follow_topic(
        broker,
        SHARE_GROUP_STATE_TOPIC,
        image,
        delta,
        |partition, epoch| share_groups.states.coordinator.lead(partition, epoch),
        |partition, epoch| share_groups.states.coordinator.resign(partition, epoch),
    );
    follow_topic(
        broker,
        TRANSACTION_STATE_TOPIC,
        image,
        delta,
        |partition, epoch| transactions.lead(partition, epoch),
        |partition, epoch| transactions.resign(partition, epoch),
    );
    share_groups.leaders.resign(|partition| partition.check_leader(-1).is_err());
}

/// Does this for one internal topic.
fn follow_topic(
    broker: &Broker,
    topic: &str,
    image: &MetadataImage,
    delta: &Delta,
    lead: impl Fn(i32, LeaderEpoch),
    resign: impl Fn(i32, Option<LeaderEpoch>),
) {
    if let Some(gone) = delta.topics_deleted.values().find(|gone| *gone.name == *topic) {
        (0..gone.partition_count()).for_each(|partition| resign(partition, None));
    }
    let Some(topic) = image.topic(topic) else { return };
    let created = delta.topics_created.contains(&topic.id);
    for (partition, state) in (0..).zip(&topic.partitions) {
        let id = TopicIdPartition { topic_id: topic.id, partition };
        if !created && !delta.partitions.contains(&id) {
            continue;
        }
        if state.leader == broker.id && broker.replicas.may_lead(image) {
            lead(partition, state.leader_epoch);
        } else {
            resign(partition, Some(state.leader_epoch));
        }
    }
}
