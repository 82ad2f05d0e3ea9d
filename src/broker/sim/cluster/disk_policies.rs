//! Producers fill small and unequal disks under each `ottla.disk.full.policy`, while other faults happen. The real disk
//! budget runs on each broker. `DISK_POLICY_SEED` repeats a history.

use super::*;
use crate::api::nodes::calls::make_room::MakeRoom;
use crate::config::Origin;
use crate::node::disk_budget::{self, Host, Survey};
use crate::store::BoxFuture;

const HISTORIES: u64 = 8;
const SMALLEST_BYTES: u64 = 6000;
/// Producers overtake each other by fewer batches than these.
const REORDERED: i64 = 10;

#[derive(Clone)]
pub(super) struct SmallDisks {
    deletes: bool,
    /// Chooses who has the smallest one.
    seed: u64,
    have_grown: Arc<AtomicBool>,
}

impl SmallDisks {
    fn bytes(&self, id: BrokerId) -> u64 {
        match self.have_grown.load(Ordering::Relaxed) {
            true => 1 << 40,
            false => SMALLEST_BYTES + (self.seed + u64::from(id.unsigned_abs())) % 3 * SMALLEST_BYTES / 2,
        }
    }

    pub(super) fn config(&self, id: BrokerId) -> BrokerConfig {
        let mut settings = Settings::default();
        settings.set("ottla.disk.full.policy", if self.deletes { "delete" } else { "refuse" }, Origin::Ottla);
        settings.set("ottla.disk.budget.bytes", self.bytes(id).to_string().as_str(), Origin::Ottla);
        BrokerConfig::new(settings).expect("valid settings")
    }

    pub(super) fn start(&self, world: &World, process: &Process, config: Arc<ArcSwap<BrokerConfig>>) {
        let id = process.cluster.node_id();
        let wires = Arc::clone(&world.quorum.wires);
        let processes = Arc::clone(&world.processes);
        let ask_leader = move |leader: BrokerId, wanted: MakeRoom| -> BoxFuture<()> {
            let wires = Arc::clone(&wires);
            let replicas = processes.lock().get(&leader).map(|process| Arc::clone(&process.replicas));
            Box::pin(async move {
                if wires.carry(id, leader).await
                    && let Some(replicas) = replicas
                {
                    wanted.deletions.into_iter().for_each(|request| replicas.space().deletion_requests.add(request));
                }
            })
        };
        let host = Arc::new(Host {
            id,
            cluster: Arc::clone(&process.cluster),
            replicas: Arc::clone(&process.replicas),
            metrics: Registry::new(),
            config,
            ask_leader: Box::new(ask_leader),
        });

        let mut tasks = process.tasks.lock();
        tasks.spawn(self.clone().refuse_when_full(Arc::clone(&host), Arc::clone(&world.machines)));
        tasks.spawn(process.life.run(disk_budget::watch(host, Survey::without_groups(), Arc::default())));
    }

    /// As a real store does.
    async fn refuse_when_full(self, host: Arc<Host>, machines: Machines) {
        loop {
            let bytes = self.bytes(host.id);
            if host.config().disk_budget_bytes != bytes as i64 {
                host.config.store(Arc::new(self.config(host.id)));
            }
            let used_bytes: u64 = host.replicas.stores().iter().map(|store| store.used_bytes()).sum();
            machines.lock()[&host.id].set_full(used_bytes >= bytes);
            sleep(Duration::from_millis(50)).await;
        }
    }
}

impl World {
    /// The acknowledged values that some replica has deleted, and the others. A higher value is newer.
    fn deleted_and_kept(&self) -> (BTreeSet<i64>, BTreeSet<i64>) {
        let hosted = self.hosted();
        let mut deleted = BTreeSet::new();
        let mut kept = BTreeSet::new();
        for ((number, offset), value) in &self.seen.lock().acknowledged {
            let is_deleted =
                hosted.iter().any(|(_, of, replica)| of == number && *offset < replica.log().start_offset());
            let set = if is_deleted { &mut deleted } else { &mut kept };
            set.insert(*value);
        }
        (deleted, kept)
    }

    fn check_policy(&self, deletes: bool, has_faults: bool) {
        self.check();
        let (deleted, kept) = self.deleted_and_kept();
        let Some(newest_deleted) = deleted.last() else { return };
        let events = self.seen.lock().events.clone();
        assert!(deletes, "the policy refuse has deleted {deleted:?}: {events:#?}");

        // A replica that catches up is spared, and failed writes take space too.
        if !has_faults {
            assert!(kept.len() >= 25, "far more is deleted than the smallest disk needs: {kept:?}");
            let is_in_order = kept.iter().all(|value| value + REORDERED > *newest_deleted);
            assert!(is_in_order, "{newest_deleted} is deleted before older records: {kept:?}");
        }
    }
}

async fn run(seed: u64) {
    let deletes = seed % 2 == 1;
    let has_faults = seed % 8 >= 2;
    let disks = SmallDisks { deletes, seed, have_grown: Arc::default() };
    let mut world = World { small_disks: Some(disks.clone()), ..World::switched_off(seed) }.switch_on().await;
    world.heal().await;

    let processes = Arc::clone(&world.processes);
    let producer = Producer { processes, seen: Arc::clone(&world.seen), began: world.began, topic_id: world.topic_id };
    let mut producers = JoinSet::new();
    producers.spawn(producer.run(Random::new(seed)));
    // The smallest disk is nearly full then.
    sleep(Duration::from_secs(5)).await;
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(500 + world.random.below(1000))).await;
        world.check_policy(deletes, has_faults);
        if has_faults {
            world.fail().await;
        }
    }
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;

    if !has_faults {
        let seen = world.seen.lock();
        let refused = seen.next_value - seen.acknowledged.len() as i64;
        assert_eq!(refused < seen.next_value / 4, deletes, "{refused} of {} batches are refused", seen.next_value);
    }

    disks.have_grown.store(true, Ordering::Relaxed);
    world.heal().await;
    world.check_policy(deletes, has_faults);
    let (_, kept) = world.deleted_and_kept();
    assert!(!kept.is_empty(), "everything is deleted");
    world.seen.lock().acknowledged.retain(|_, value| kept.contains(value));
    world.check_acknowledged();
    for id in world.ids.clone() {
        world.kill(id).await;
    }
}

#[test]
fn small_and_unequal_disks_lose_only_what_their_policy_allows() {
    let repeated = std::env::var("DISK_POLICY_SEED").ok().and_then(|text| text.parse::<u64>().ok());
    for seed in repeated.map_or(0..HISTORIES, |seed| seed..seed + 1) {
        eprintln!("DISK_POLICY_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("runtime").block_on(run(seed));
    }
}
