//! Brokers that come late: the topic is created while one broker runs, and grows as an internal topic does.

use super::*;
use crate::cluster::ConfigResource;
use crate::cluster::decide::growth::Target;
use crate::cluster::metadata::change::MIN_IN_SYNC as MIN_IN_SYNC_KEY;
use crate::config::TopicConfig;

const HISTORIES: u64 = 30;

/// What a broker registers with.
pub fn features() -> BTreeMap<Arc<str>, (i16, i16)> {
    let mut all = features::supported();
    all.extend([Target { replicas: REPLICAS, min_in_sync: None }.feature(TOPIC)]);
    all
}

/// The topic has a `min.insync.replicas` of its own while it grows.
fn own_min_in_sync(image: &MetadataImage) -> Option<i32> {
    image.configs(&ConfigResource::topic(TOPIC))?.get(MIN_IN_SYNC_KEY)?.parse().ok()
}

pub fn topic_config(image: &MetadataImage, defaults: &Arc<TopicConfig>) -> Arc<TopicConfig> {
    let Some(min_in_sync) = own_min_in_sync(image) else { return Arc::clone(defaults) };
    let mut config = (**defaults).clone();
    config.min_insync_replicas = min_in_sync;
    Arc::new(config)
}

impl World {
    /// All nodes vote, but only the first is a broker. It has the only replicas.
    async fn with_one_broker(seed: u64) -> Self {
        let mut world = Self::switched_off(seed);
        world.start(1).await;
        world.quorum.up(2).await;
        world.quorum.up(3).await;
        world.topic_id = timeout(HEALS_WITHIN, world.create_topic(1)).await.expect("the topic is not created");
        world
    }

    /// Starts a node as a broker, if it is none yet or does not run.
    async fn come(&mut self, id: BrokerId) {
        if !self.processes.lock().contains_key(&id) {
            self.quorum.down(id).await;
            self.start(id).await;
        }
    }

    pub(super) fn producer(&self) -> Producer {
        let (processes, seen) = (Arc::clone(&self.processes), Arc::clone(&self.seen));
        Producer { processes, seen, began: self.began, topic_id: self.topic_id }
    }

    /// A broker comes, or a fault that takes no records: there may be only one copy.
    async fn come_or_fail(&mut self) {
        let id = BROKERS[self.random.below(3) as usize];
        match self.random.below(9) {
            0..4 => self.come(id).await,
            4 => self.kill(id).await,
            5 => self.stop(id).await,
            6 => {
                self.note(format!("{id} is cut off"));
                self.quorum.isolate(id);
            }
            _ => {
                self.note("the network heals".to_owned());
                self.quorum.heal();
            }
        }
    }
}

async fn run(seed: u64) {
    let mut world = World::with_one_broker(seed).await;
    let mut producers = JoinSet::new();
    producers.spawn(world.producer().run(Random::new(seed)));
    sleep(Duration::from_secs(3)).await;
    for _ in 0..12 {
        world.come_or_fail().await;
        // Often too short for a new replica to catch up.
        let longest_ms = [20, 200, 2000][world.random.below(3) as usize];
        sleep(Duration::from_millis(world.random.below(longest_ms))).await;
        world.check();
    }
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;
    for id in BROKERS {
        world.come(id).await;
    }
    world.heal().await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(own_min_in_sync(&world.newest_image().expect("an image")), None, "seed {seed}");
    // What the first broker has acknowledged alone survives the loss of its disks now.
    world.kill(1).await;
    let mut random = Random::new(seed);
    world.machines.lock().get_mut(&1).expect("a machine").empty(&mut random);
    world.heal().await;
    assert!(!world.seen.lock().acknowledged.is_empty(), "seed {seed}: nothing was acknowledged");
    world.check_acknowledged();
    for id in BROKERS {
        world.kill(id).await;
    }
}

#[test]
fn a_topic_grows_when_brokers_come_late() {
    let chosen = std::env::var("CLUSTER_SEED").ok().and_then(|text| text.parse::<u64>().ok());
    for seed in chosen.map_or(0..HISTORIES, |seed| seed..seed + 1) {
        eprintln!("CLUSTER_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("runtime").block_on(run(seed));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_that_copies_nothing_stops_no_write() {
    let mut world = World::with_one_broker(1).await;
    // It registers, but has no fetchers and no partitions.
    let late = world.quorum.node(2);
    let state = BrokerState { incarnation_id: late.incarnation_id(), features: features(), ..broker(2, 0) };
    late.register_broker(state, Vec::new(), None, |_, _| Default::default(), Duration::from_secs(2))
        .await
        .expect("a broker");
    sleep(Duration::from_secs(2)).await;
    let image = world.newest_image().expect("an image");
    let partitions = &image.topic(TOPIC).expect("the topic").partitions;
    assert!(partitions.iter().all(|one| (one.replicas.len(), one.isr.len()) == (2, 1)), "{partitions:?}");
    for seed in 0..20 {
        world.producer().produce(Random::new(seed)).await;
    }
    assert!(!world.seen.lock().acknowledged.is_empty());
    world.kill(1).await;
}
