//! Copies records between brokers: has a [`Fetcher`] for each broker that leads partitions of which this broker has a replica, and keeps the in-sync replicas of the
//! partitions that this broker leads.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::cut_off;
use super::draining;
use super::fetcher::{Fetcher, Following};
use super::handover;
use super::in_sync;
use super::leaders::Leaders;
use super::leaving;
use super::manager::ReplicaManager;
use super::mender;
use super::orphans;
use super::partition::Partition;
use super::scrub;
use crate::cluster::{Cluster, NO_LEADER};
use crate::types::vital::VitalTasks;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// The keys `replica.*` of the configuration.
#[derive(Clone, Debug)]
pub struct ReplicatorOptions {
    pub fetch_wait_max: Duration,
    pub fetch_min_bytes: i32,
    /// Per partition.
    pub fetch_max_bytes: i32,
    pub fetch_response_max_bytes: i32,
    pub fetch_backoff: Duration,
    pub lag_time_max: Duration,
}

pub struct Replicator {
    pub replicas: Arc<ReplicaManager>,
    pub cluster: Arc<Cluster>,
    pub leaders: Arc<dyn Leaders>,
    pub options: ReplicatorOptions,
}

impl Replicator {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let replicator = Arc::new(self);
        // `orphans::tell` blocks while it reads an index. On a hung disk, that would stop all the loops below.
        let (mut tasks, for_orphans) = (VitalTasks::default(), Arc::clone(&replicator));
        tasks.spawn(async move { orphans::tell(&for_orphans).await });

        tokio::join!(
            replicator.follow_leaders(),
            in_sync::keep(&replicator),
            leaving::keep(&replicator),
            leaving::confess(&replicator),
            leaving::confess_scrubbed(&replicator),
            leaving::give_way(&replicator),
            mender::keep(&replicator),
            mender::watch_newcomers(&replicator),
            handover::keep(&replicator),
            draining::keep(&replicator),
            draining::keep_elr_complete(&replicator),
            scrub::keep(&replicator.replicas),
            cut_off::keep(&replicator)
        );
    }

    /// Gives each partition to the fetcher of its leader.
    async fn follow_leaders(self: &Arc<Self>) {
        let mut leaders: HashMap<TopicIdPartition, (Arc<Partition>, BrokerId, LeaderEpoch)> = HashMap::new();
        let mut fetchers: BTreeMap<BrokerId, Arc<Following>> = BTreeMap::new();
        let mut tasks = VitalTasks::default();
        loop {
            self.replicas.led_anew.some().await;
            for id in self.replicas.led_anew.take() {
                let partition = self.replicas.partition(id.topic_id, id.partition);
                let now = partition.map(|partition| {
                    let leadership = partition.leadership();
                    (partition, leadership.leader, leadership.leader_epoch)
                });
                let now = now.filter(|(_, leader, _)| *leader != NO_LEADER && *leader != self.replicas.broker_id());
                let before = leaders.remove(&id);
                if let (Some(before), Some(now)) = (&before, &now)
                    // It may have been given up, and created anew in the same epoch.
                    && Arc::ptr_eq(&before.0, &now.0)
                    && (before.1, before.2) == (now.1, now.2)
                {
                    leaders.extend([(id, now.clone())]);
                    continue;
                }
                if let Some(fetcher) = before.and_then(|(_, leader, _)| fetchers.get(&leader)) {
                    fetcher.remove(&id);
                }
                let Some((partition, leader, leader_epoch)) = now else { continue };
                leaders.insert(id, (Arc::clone(&partition), leader, leader_epoch));
                let fetcher = fetchers.entry(leader).or_insert_with(|| {
                    let following = Arc::new(Following::default());
                    let fetcher = Fetcher::new(leader, Arc::clone(self), Arc::clone(&following));
                    tasks.spawn(fetcher.run());
                    following
                });
                fetcher.add(partition);
            }
        }
    }
}
