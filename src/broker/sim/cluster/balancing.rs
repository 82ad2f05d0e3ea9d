//! The simulated cluster with balancing on. Brokers count as dead after seconds, so replicas move all the time.
//! `BALANCE_SEEDS` sets the number of histories, and `CLUSTER_SEED` repeats one.

use super::*;
use crate::cluster::decide::strays::awaits_checks;
use crate::cluster::metadata::balance::NodeMark;
use crate::protocol::nodes::{ChangeNodes, Consent, NodesChange, Verdict};
use crate::replica::usage;

const HISTORIES: u64 = 20;
const BUDGET_BYTES: u64 = 1 << 30;
const QUICKLY_DEAD_MS: i64 = 2000;
const NEVER_DEAD_MS: i64 = 900_000;

const REMOVE: NodesChange =
    NodesChange::Remove { id: LATECOMER, consent: Consent { fewer_replicas: false, lose_records: false } };
const TAKE_BACK: NodesChange = NodesChange::CancelRemoval { id: LATECOMER };

pub fn config(dead_ms: i64) -> BrokerConfig {
    let mut settings = Settings::default();
    settings.apply_override(&format!("ottla.balance.dead.ms={dead_ms}")).expect("a setting");
    settings.apply_override("ottla.balance.rate.bytes=20000").expect("a setting");
    BrokerConfig::new(settings).expect("valid settings")
}

/// What a node runs for balancing.
pub fn start(process: &Process, config: &Arc<ArcSwap<BrokerConfig>>) {
    let Process { cluster, replicas, life, tasks, .. } = process;
    replicas.archiving().note_space(BUDGET_BYTES, false);
    replicas.space().directories.iter().for_each(|directory| directory.note_capacity(BUDGET_BYTES, 0));

    let drop_check = crate::archive::drop_check(Arc::clone(replicas), Arc::clone(cluster));
    let mut tasks = tasks.lock();
    tasks.spawn(life.run(usage::report(Arc::clone(replicas), Arc::clone(cluster), Arc::clone(config))));
    tasks.spawn(life.run(Arc::clone(cluster).keep_balanced(Arc::clone(config), drop_check)));
    tasks.spawn(life.run(remove_strays_to_leave(Arc::clone(replicas), Arc::clone(cluster))));
}

/// A removal waits for that.
async fn remove_strays_to_leave(replicas: Arc<ReplicaManager>, cluster: Arc<Cluster>) {
    loop {
        replicas.next_suspension().await;
        let image = cluster.image();
        if awaits_checks(&image, cluster.node_id()) {
            // If a disk has failed, the next report asks for another round.
            let _ = replicas.remove_strays(&image, 0, 1000).await;
        }
    }
}

async fn ask(node: Arc<Cluster>, change: NodesChange) -> Option<Verdict> {
    let config = BrokerConfig::new(Settings::default()).expect("defaults");
    let asked = node.change_nodes(&config, ChangeNodes { change, dry_run: false });
    timeout(Duration::from_secs(5), asked).await.ok()?.ok()
}

impl World {
    async fn balanced(seed: u64, dead_ms: i64) -> Self {
        let world = Self { balance_dead_ms: Some(dead_ms), ..Self::switched_off(seed) }.switch_on().await;
        world.command(NodesChange::BalanceOn { pin: Vec::new() }).await;
        world
    }

    async fn command(&self, change: NodesChange) -> Verdict {
        for _ in 0..100 {
            if let Some(verdict) = ask(self.quorum.leader().await, change.clone()).await {
                return verdict;
            }
            sleep(Duration::from_millis(200)).await;
        }
        panic!("no answer to {change:?}: {:#?}", self.seen.lock().events);
    }

    async fn until(&self, what: &str, within: Duration, holds: impl Fn(&MetadataImage) -> bool) {
        let deadline = Instant::now() + within;
        while !self.newest_image().is_some_and(|image| holds(&image)) {
            assert!(Instant::now() < deadline, "not in time: {what}: {:#?}", self.seen.lock().events);
            sleep(Duration::from_millis(100)).await;
            self.check();
        }
    }

    async fn restart_controller(&mut self) {
        let id = self.quorum.leader().await.node_id();
        self.kill(id).await;
        sleep(Duration::from_secs(1)).await;
        self.start(id).await;
    }

    /// Nobody waits for the answer.
    fn any_command(&mut self) {
        let change = match self.random.below(4) {
            0 => REMOVE,
            1 => NodesChange::Unpin { topics: vec![TOPIC.to_owned()] },
            _ => TAKE_BACK,
        };
        self.note(format!("{change:?}"));
        for process in self.processes.lock().values().filter(|process| process.cluster.is_leader()) {
            let asked = ask(Arc::clone(&process.cluster), change.clone());
            process.tasks.lock().spawn(process.life.run(async move { drop(asked.await) }));
        }
    }
}

fn has_share(image: &MetadataImage) -> bool {
    image.hosts_replicas(LATECOMER) && image.balancer_moves().next().is_none()
}

async fn run(seed: u64) {
    let mut world = World::balanced(seed, QUICKLY_DEAD_MS).await;
    let mut producers = JoinSet::new();
    producers.spawn(world.producer().run(Random::new(seed)));
    world.join().await;
    sleep(Duration::from_millis(world.random.below(7000))).await;

    for _ in 0..FAULTS {
        sleep(Duration::from_millis(20 + world.random.below(2000))).await;
        world.check();
        if world.random.once_in(4) {
            world.any_command();
        }
        world.fail().await;
    }
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;

    world.end_faults().await;
    // Commands that are under way come first.
    sleep(Duration::from_secs(6)).await;
    world.command(TAKE_BACK).await;
    world.command(NodesChange::Unpin { topics: vec![TOPIC.to_owned()] }).await;
    world.heal().await;
    let is_even = |image: &MetadataImage| has_share(image) && BROKERS.iter().all(|id| image.hosts_replicas(*id));
    world.until("each broker has its share", HEALS_WITHIN, is_even).await;
    world.heal().await;
    world.check_acknowledged();
    for id in world.ids.clone() {
        world.kill(id).await;
    }
}

#[test]
fn a_balancing_cluster_survives_anything() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = number("CLUSTER_SEED").map_or(0..number("BALANCE_SEEDS").unwrap_or(HISTORIES), |seed| seed..seed + 1);
    let fails = |seed: &u64| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let history = || runtime.expect("runtime").block_on(run(*seed));
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(history)).is_err()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "repeat one with CLUSTER_SEED: {failed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_removal_outlasts_new_controllers_and_a_restart_of_all() {
    let mut world = World::balanced(1, NEVER_DEAD_MS).await;
    let producer = tokio::spawn(world.producer().run(Random::new(1)));
    world.join().await;
    world.until("the first move", Duration::from_secs(15), has_share).await;

    assert_eq!(world.command(REMOVE).await.refusals, [""; 0]);
    for _ in 0..3 {
        world.restart_controller().await;
    }
    world.until("the removal", HEALS_WITHIN, |image| image.node_mark(LATECOMER) == Some(NodeMark::Removed)).await;
    producer.abort();

    for node in world.quorum.running() {
        node.snapshot().await.expect("a snapshot");
    }
    sleep(Duration::from_secs(1)).await;
    for id in world.ids.clone() {
        world.kill(id).await;
    }
    world.end_faults().await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(world.quorum.leader().await.image().broker(LATECOMER), None);

    world.command(TAKE_BACK).await;
    world.until("its return", HEALS_WITHIN, has_share).await;
    world.heal().await;
    world.check_acknowledged();
}

#[tokio::test(start_paused = true)]
async fn each_controller_counts_anew_until_a_broker_is_dead() {
    let mut world = World::balanced(2, 30_000).await;
    world.join().await;
    world.until("the first move", HEALS_WITHIN, has_share).await;

    world.kill(LATECOMER).await;
    sleep(Duration::from_secs(20)).await;
    world.restart_controller().await;
    sleep(Duration::from_secs(20)).await;
    assert!(world.newest_image().is_some_and(|image| has_share(&image)));

    world.until("the rebuild", HEALS_WITHIN, |image| !image.hosts_replicas(LATECOMER)).await;
    world.start(LATECOMER).await;
    world.until("its return", HEALS_WITHIN, has_share).await;
}

#[tokio::test(start_paused = true)]
async fn of_all_that_ask_at_once_only_one_may_restart() {
    let mut world = World::balanced(3, NEVER_DEAD_MS).await;
    world.heal().await;

    let mut waiting = BROKERS.to_vec();
    let deadline = Instant::now() + 3 * HEALS_WITHIN;
    while !waiting.is_empty() {
        assert!(Instant::now() < deadline, "{waiting:?} never may");
        let asked = waiting.iter().map(|id| world.command(NodesChange::Hold { id: *id, duration_ms: 600_000 }));
        let verdicts = futures_util::future::join_all(asked).await;
        let allowed: Vec<usize> = (0..waiting.len()).filter(|index| verdicts[*index].refusals.is_empty()).collect();
        assert!(allowed.len() <= 1, "{verdicts:?}");

        if let Some(index) = allowed.first() {
            let image = world.newest_image().expect("an image");
            assert!(image.topics().flat_map(|topic| &topic.partitions).all(|state| state.isr.len() == REPLICAS));
            let id = waiting.remove(*index);
            world.stop(id).await;
            world.start(id).await;
        }
        sleep(Duration::from_millis(20)).await;
    }
}
