//! How far a node's start or stop is: what `/ready` waits for, and the broker's state as a Kafka metric.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use super::why::readable;
use crate::api::Broker;
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::{Cluster, Formation, PartitionState};
use crate::metrics::{Registry, table};
use crate::types::{BrokerId, TopicIdPartition};

/// The steps of a start, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    OpeningLogDirectories,
    JoiningQuorum,
    FollowingMetadata,
    Registering,
    MakingDeclaredTopics,
}

impl Step {
    fn sentence(self) -> &'static str {
        match self {
            Self::OpeningLogDirectories => {
                "opening the log directories (after a kill, this reads the end of their record files)"
            }
            Self::JoiningQuorum => "waiting for the other controllers in controller.quorum.voters",
            Self::FollowingMetadata => "applying the metadata to its partitions",
            Self::Registering => "registering with the cluster",
            Self::MakingDeclaredTopics => "creating the topics declared in ottla.bootstrap.file",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Starting(Step),
    Serving { since: Instant },
    Stopping,
}

/// How long a node that has started waits for partitions without a leader, and for replicas that a reassignment adds.
/// Neither gets worse if the next node restarts, and both can last for days.
const WAIT_FOR_OTHERS: Duration = Duration::from_secs(600);

pub struct Progress {
    began: Instant,
    stage: Mutex<Stage>,
    cluster: OnceLock<Weak<Cluster>>,
    broker: OnceLock<Arc<Broker>>,
    /// Whether all replicas have been in sync since the start.
    has_caught_up: AtomicBool,
}

impl Progress {
    /// Also registers the metric for the broker's state.
    pub fn new(metrics: &Registry) -> Arc<Self> {
        let progress = Arc::new(Self {
            began: Instant::now(),
            stage: Mutex::new(Stage::Starting(Step::OpeningLogDirectories)),
            cluster: OnceLock::new(),
            broker: OnceLock::new(),
            has_caught_up: AtomicBool::new(false),
        });
        // A weak reference, because the broker owns the registry.
        let weak = Arc::downgrade(&progress);
        metrics.on_scrape(move |scrape| {
            if let Some(progress) = weak.upgrade() {
                scrape.set(&table::BROKER_STATE, &[], progress.broker_state());
            }
        });
        progress
    }

    pub fn takes(&self, step: Step) {
        *self.stage.lock() = Stage::Starting(step);
    }

    pub fn joins(&self, cluster: &Arc<Cluster>) {
        let _ = self.cluster.set(Arc::downgrade(cluster));
        self.takes(Step::JoiningQuorum);
    }

    /// The node serves clients from now on.
    pub fn serves(&self, broker: &Arc<Broker>) {
        let _ = self.broker.set(Arc::clone(broker));
        *self.stage.lock() = Stage::Serving { since: Instant::now() };
    }

    pub fn stops(&self) {
        *self.stage.lock() = Stage::Stopping;
    }

    /// The broker, once it serves clients.
    pub fn broker(&self) -> Option<&Arc<Broker>> {
        self.broker.get()
    }

    /// Whether the node has started as far as a removed node does.
    pub fn idles_as_removed(&self, node: BrokerId) -> bool {
        let is_registering = *self.stage.lock() == Stage::Starting(Step::Registering);
        let cluster = self.cluster.get().filter(|_| is_registering).and_then(Weak::upgrade);
        cluster.is_some_and(|cluster| cluster.image().node_mark(node) == Some(NodeMark::Removed))
    }

    /// Why clients are not served yet; `None` if they are.
    pub fn awaited(&self) -> Option<String> {
        match *self.stage.lock() {
            Stage::Starting(step) => {
                let cluster = self.cluster.get().and_then(Weak::upgrade).filter(|_| step == Step::JoiningQuorum);
                let details = match cluster.map(|cluster| cluster.formation()) {
                    Some(Formation::Waits(what)) => format!(". It waits for {what}"),
                    _ => String::new(),
                };
                let time = readable(self.began.elapsed());
                Some(format!("the node has been starting for {time}: {}{details}", step.sentence()))
            }
            Stage::Serving { since } => self.catches_up(since),
            Stage::Stopping => Some("the node is stopping".to_owned()),
        }
    }

    /// After a start, a node is ready when its replicas are in sync again. Then the next node can be restarted without refused writes.
    fn catches_up(&self, since: Instant) -> Option<String> {
        let broker = self.broker.get()?;
        if self.has_caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let image = broker.cluster.image();
        let serves_for = since.elapsed();
        let lags = |(id, state): &(TopicIdPartition, &PartitionState)| {
            // A new node serves clients while it gets its share.
            let is_new_share = state.adding().contains(&broker.id) && image.balancer_move(id).is_some();
            !is_new_share && delays_readiness(state, broker.id, serves_for)
        };
        let lagging = image.topics().flat_map(|topic| topic.partitions_by_id()).filter(lags).count();
        if lagging == 0 {
            self.has_caught_up.store(true, Ordering::Relaxed);
            return None;
        }
        Some(format!("{lagging} of this node's partitions are not in sync yet: it copies what it has missed"))
    }

    /// The state as Kafka's number.
    fn broker_state(&self) -> f64 {
        match *self.stage.lock() {
            Stage::Starting(Step::OpeningLogDirectories) => 1.0,
            Stage::Starting(_) => 2.0,
            Stage::Serving { .. } => 3.0,
            Stage::Stopping => 7.0,
        }
    }
}

fn delays_readiness(state: &PartitionState, node: BrokerId, serves_for: Duration) -> bool {
    let lags = state.replicas.contains(&node) && !state.isr.contains(&node);
    let is_added = state.rare.as_ref().is_some_and(|rare| rare.adding_replicas.contains(&node));
    let copies_what_it_missed = state.has_leader() && !is_added;
    lags && (copies_what_it_missed || serves_for <= WAIT_FOR_OTHERS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::NO_LEADER;

    #[test]
    fn a_replica_that_catches_up_delays_readiness_for_as_long_as_it_takes() {
        let day = Duration::from_secs(86_400);
        let led = PartitionState::new([1, 2].into_iter().collect(), [1].into_iter().collect()).unwrap();
        assert_eq!([1, 2, 3].map(|node| delays_readiness(&led, node, day)), [false, true, false]);

        let leaderless = PartitionState { leader: NO_LEADER, ..led.clone() };
        let mut reassigned = led;
        reassigned.rare.get_or_insert_default().adding_replicas.push(2);
        for state in [leaderless, reassigned] {
            assert!(delays_readiness(&state, 2, Duration::ZERO) && !delays_readiness(&state, 2, day));
        }
    }
}
