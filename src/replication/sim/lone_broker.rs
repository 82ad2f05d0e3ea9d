//! The replicas of one broker, with metadata that a test changes by hand. Tokio's time must be paused.

use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

use super::broker;
use super::memory_store::MemoryStore;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::record::{PartitionState, Record};
use crate::cluster::{Delta, MetadataImage};
use crate::config::{BrokerConfig, Settings, TopicConfig};
use crate::metrics::Registry;
use crate::replica::manager::{ReplicaOptions, SharedConfig};
use crate::replica::{Partition, ReplicaManager};
use crate::types::lease::Lease;
use crate::types::{BrokerId, LeaderEpoch};

/// Broker 1, with one partition that it leads in epoch 0.
pub struct LoneBroker {
    pub config: SharedConfig,
    pub store: Arc<MemoryStore>,
    pub replicas: Arc<ReplicaManager>,
    pub partition: Arc<Partition>,
    image: MetadataImage,
}

impl LoneBroker {
    pub async fn start(configure: impl FnOnce(&mut TopicConfig)) -> Self {
        let config = BrokerConfig::new(Settings::default()).expect("defaults");
        let mut topic = TopicConfig::clone(&config.topic_defaults);
        configure(&mut topic);
        let topic = Arc::new(topic);
        let config = Arc::new(ArcSwap::from_pointee(config));

        let store = Arc::new(MemoryStore::simulated(1));
        let options = ReplicaOptions {
            lease: Arc::new(Lease::new(Duration::from_secs(9))),
            config: Arc::clone(&config),
            broker_id: 1,
            incarnation_id: Uuid::nil(),
            stores: vec![Arc::<MemoryStore>::clone(&store)],
            resolve_config: Arc::new(move |_, _| Arc::clone(&topic)),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            metrics: Registry::new(),
        };
        let replicas = Arc::new(ReplicaManager::open(options).expect("a store in memory"));

        let id = Uuid::from_u128(7);
        let created = Record::TopicCreated { id, name: "topic".into(), partitions: vec![led_by_first(&[1], 0)] };
        let mut image = MetadataImage::default();
        let mut delta = Delta::default();
        apply(&mut image, &[Record::BrokerRegistered(broker(1, 0)), created], &mut delta).expect("valid records");
        replicas.apply(&image, &delta).await;

        let partition = replicas.hosted(id, 0).expect("created");
        Self { config, store, replicas, partition, image }
    }

    /// No other task runs meanwhile.
    pub fn follow(&mut self, record: Record) {
        let mut delta = Delta::default();
        apply(&mut self.image, &[record], &mut delta).expect("a valid record");
        drop(self.replicas.apply(&self.image, &delta));
    }

    /// The first of these replicas leads, and only it is in sync.
    pub fn elect(&mut self, replicas: &[BrokerId], epoch: LeaderEpoch) {
        let topic_id = self.partition.id().topic_id;
        self.follow(Record::PartitionChanged { topic_id, partition: 0, state: led_by_first(replicas, epoch) });
    }
}

fn led_by_first(replicas: &[BrokerId], epoch: LeaderEpoch) -> PartitionState {
    let state = PartitionState::new(replicas.iter().copied().collect(), replicas.iter().copied().take(1).collect());
    PartitionState { leader_epoch: epoch, partition_epoch: epoch, ..state.expect("a replica") }
}
