//! The simulated cluster with a bucket, the real archivers and the real keeper. The bucket fails too, beside all other
//! faults. `CLUSTER_BUCKET_SEEDS` sets the number of histories, `CLUSTER_FIRST_SEED` the first one, and `CLUSTER_SEED`
//! repeats one.
//!
//! `archives/ledger.rs` has what always holds for readers, and `archives/audit.rs` what holds for the bucket and at rest.
//! Each history ends with lost disks (`archives/losses.rs`). `archives/last_copies.rs` has histories of its own, in
//! which the bucket loses objects.

mod audit;
mod clients;
mod damaged_objects;
mod deleted_keys;
mod former_logs;
mod last_copies;
mod ledger;
mod losses;
mod missed_losses;
mod outdated;
mod paused_collector;

pub use last_copies::with_overrides;

use std::ops::Range;

use super::transactions::RunningClock;
use super::*;
use crate::archive::{Archiver, Keeper};
use crate::bucket::{Bucket, Objects};
use crate::cluster::metadata::archive::Archive;
use crate::config::TopicConfig;
use crate::config::topic::RemoteStorage;
use crate::replica::manager::SharedConfig;
use crate::sim::bucket::{Faults, MemoryBucket};
use clients::Clients;
use paused_collector::{Braked, Brakes};

const SEGMENT_BYTES: u64 = 600;
const LOCAL_BYTES: u64 = 900;
const RETENTION_BYTES: u64 = 3000;

/// What becomes of the topic's old records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Kept,
    /// By `retention.bytes` and DeleteRecords.
    Deleted,
    Compacted,
}

impl Policy {
    fn of(seed: u64) -> Self {
        [Self::Kept, Self::Deleted, Self::Compacted][(seed % 3) as usize]
    }
}

/// The bucket of a [`World`].
#[derive(Clone)]
pub struct Remote {
    policy: Policy,
    loses_objects: bool,
    /// Without faults.
    objects: Arc<MemoryBucket>,
    /// Each machine's way to it.
    ways: BTreeMap<BrokerId, Arc<MemoryBucket>>,
    brakes: Option<Arc<Mutex<Brakes>>>,
}

impl Remote {
    fn new(seed: u64) -> Self {
        let objects = Arc::new(MemoryBucket::default());
        let way = |id: BrokerId| (id, Arc::new(objects.another_client(seed * 10 + id as u64)));
        let ways = BROKERS.into_iter().chain([LATECOMER]).map(way).collect();
        let remote = Self { policy: Policy::of(seed), loses_objects: false, objects, ways, brakes: None };
        remote.set_faults(delays(40));
        remote
    }

    pub fn compacted(seed: u64) -> Self {
        Self { policy: Policy::Compacted, ..Self::new(seed) }
    }

    pub fn settings() -> Settings {
        let mut settings = Settings::default();
        for setting in [
            "ottla.bucket.url=file:///never/opened",
            "ottla.bucket.interval.ms=200",
            "ottla.bucket.delete.interval.ms=1000",
            "ottla.bucket.sweep.interval.ms=1000",
        ] {
            settings.apply_override(setting).expect("a setting");
        }
        settings
    }

    pub fn configure(&self, id: BrokerId, topic: &mut TopicConfig) {
        (topic.remote, topic.retention_ms) = (RemoteStorage::Copy, -1);
        (topic.segment_bytes, topic.local_retention_bytes) = (SEGMENT_BYTES as i32, Some(LOCAL_BYTES));
        match self.policy {
            Policy::Kept if self.loses_objects => topic.local_retention_bytes = last_copies::local_bytes(id),
            Policy::Kept => {}
            Policy::Deleted => topic.retention_bytes = RETENTION_BYTES as i64,
            Policy::Compacted => (topic.cleanup_compact, topic.cleanup_delete) = (true, false),
        }
    }

    /// Call it before the process follows the metadata.
    pub(super) fn start(&self, world: &World, process: &Process, config: SharedConfig) {
        let (cluster, replicas) = (Arc::clone(&process.cluster), Arc::clone(&process.replicas));
        let way = Arc::clone(&self.ways[&cluster.node_id()]);
        let objects: Arc<dyn Objects> = match self.brakes.clone() {
            Some(brakes) => Arc::new(Braked { way, brakes }),
            None => way,
        };
        let bucket = Bucket::new(objects, "simulated".into(), Arc::clone(&config));
        replicas.set_bucket(Arc::clone(&bucket));
        let clock = Arc::new(RunningClock(Arc::clone(&world.clocks[&cluster.node_id()]), world.began));
        let wires = Arc::clone(&world.quorum.wires);
        let leaders = Arc::new(Network { own: Arc::clone(&cluster), wires, processes: Arc::clone(&world.processes) });
        let work = async move {
            if cluster.joined().await.is_ok() {
                let keeper = Keeper::new(Arc::clone(&cluster), bucket, Arc::clone(&config), &Registry::new());
                tokio::join!(keeper.run(), Archiver { replicas, cluster, leaders, config, clock }.run());
            }
        };
        process.tasks.lock().spawn(process.life.run(work));
    }

    fn set_faults(&self, faults: Faults) {
        self.ways.values().for_each(|way| way.set_faults(faults));
    }
}

fn delays(longest_delay_ms: u64) -> Faults {
    Faults { longest_delay_ms, ..Faults::default() }
}

struct History {
    world: World,
    remote: Remote,
    clients: Arc<Clients>,
    /// For the audit's own reads.
    config: SharedConfig,
    /// The keys of the segments that the audit has read.
    audited: BTreeSet<String>,
    /// The offsets of objects by their keys. `None` for a damaged one.
    described: BTreeMap<String, Option<Range<i64>>>,
    archives: BTreeMap<i32, Arc<Archive>>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (id, number, replica) in self.world.hosted() {
                let log = replica.log();
                let offsets = [
                    replica.start_offset(),
                    log.start_offset(),
                    replica.last_stable_offset(),
                    replica.high_watermark(),
                    log.end_offset(),
                ];
                eprintln!("{id} has partition {number}: {offsets:?} {:?} {:?}", log.epochs(), replica.damage());
            }
            eprintln!("{:#?}", self.world.seen.lock().events);
        }
    }
}

impl History {
    async fn new(seed: u64) -> Self {
        let remote = Remote::new(seed);
        Self::of(World { remote: Some(remote), ..World::switched_off(seed) }.switch_on().await)
    }

    /// The broker is the only voter. Another one could become the active controller, and would run no keeper here.
    async fn of_one_node(seed: u64, remote: Remote) -> Self {
        let mut world = World { remote: Some(remote), ..World::switched_off(seed) };
        world.quorum.ids = vec![1];
        world.start(1).await;
        world.topic_id = timeout(HEALS_WITHIN, world.create_topic(1)).await.expect("the topic is not created");
        Self::of(world)
    }

    fn of(world: World) -> Self {
        let remote = world.remote.clone().expect("a bucket");
        let clients = Arc::new(Clients::new(&world, remote.policy));
        let config = Arc::new(ArcSwap::from_pointee(BrokerConfig::new(Settings::default()).expect("defaults")));
        Self {
            world,
            remote,
            clients,
            config,
            audited: BTreeSet::new(),
            described: BTreeMap::new(),
            archives: BTreeMap::new(),
        }
    }

    fn id(&self, partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.world.topic_id, partition }
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.world.newest_image().expect("an image")
    }

    fn archive(&self, partition: i32) -> Arc<Archive> {
        self.image().archive(&self.id(partition)).cloned().unwrap_or_default()
    }

    /// The bucket changes for one machine, or for all.
    fn fail_bucket(&mut self) {
        let random = &mut self.world.random;
        let faults = match random.below(12) {
            0 => Faults::OUTAGE,
            1 => delays(1500),
            2..5 => Faults { longest_delay_ms: 100, refused_in: 12, unanswered_in: 12, late_in: 12 },
            5..9 => delays(40),
            _ => return,
        };
        let id = random.below(10) as BrokerId;
        if let Some(way) = self.remote.ways.get(&id) {
            way.set_faults(faults);
            self.world.note(format!("for {id}, the bucket has {faults:?}"));
        } else {
            self.remote.set_faults(faults);
            self.world.note(format!("the bucket has {faults:?}"));
        }
    }

    /// Only the keeper gets quick answers. So its sweeps meet objects that wait for their commit.
    async fn slow_down_uploads(&self) {
        let keeper = self.world.quorum.leader().await.node_id();
        self.remote.ways.iter().filter(|(id, _)| **id != keeper).for_each(|(_, way)| way.set_faults(delays(900)));
    }

    /// Audits until `missing` finds nothing to say.
    async fn wait(&mut self, missing: impl AsyncFn(&mut Self) -> Option<String>) {
        let deadline = Instant::now() + 4 * HEALS_WITHIN;
        loop {
            self.audit();
            let Some(what) = missing(self).await else { return };
            if Instant::now() >= deadline {
                let processes = self.world.processes.lock().clone();
                let reports: Vec<_> = processes.values().map(|one| one.replicas.archiving().report()).collect();
                panic!("{what}: {reports:?} {:?}", self.image().owner());
            }
            sleep(Duration::from_millis(300)).await;
        }
    }

    /// While producers write: waits until each archive has so many more offsets.
    async fn grow(&mut self, offsets: i64) {
        let ends: Vec<i64> = (0..PARTITIONS).map(|number| self.archive(number).end_offset() + offsets).collect();
        self.wait(async |history| {
            let short = (0..).zip(&ends).find(|(number, end)| history.archive(*number).end_offset() < **end);
            short.map(|(number, _)| format!("the archive of partition {number} does not grow"))
        })
        .await;
    }

    /// All faults end, and producers finish their transactions.
    async fn calm_down(&mut self) {
        self.remote.set_faults(delays(10));
        self.clients.finish();
        self.world.heal().await;
        self.finish_clients().await;
        self.world.heal().await;
    }

    async fn finish_clients(&mut self) {
        self.clients.finish();
        self.wait(async |history| history.clients.are_running().then(|| "a client cannot finish".to_owned())).await;
    }
}

pub(super) async fn run(seed: u64) {
    let mut history = History::new(seed).await;
    history.clients.start(&mut history.world.random);
    if history.world.random.once_in(8) {
        history.world.copy_machine().await;
    }
    // Otherwise the faults meet the first base and the first segments.
    if !history.world.random.once_in(4) && history.world.processes.lock().len() == BROKERS.len() {
        history.grow(40).await;
    }
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(20 + history.world.random.below(1000))).await;
        history.audit();
        history.world.fail().await;
        history.fail_bucket();
    }
    history.calm_down().await;
    history.check_rest().await;
    history.clients.start(&mut history.world.random);
    history.slow_down_uploads().await;
    history.grow(60).await;
    history.calm_down().await;
    history.check_rest().await;
    if history.remote.policy != Policy::Compacted {
        history.repair_archived().await;
    }
    history.empty_one_machine().await;
    history.lose_tails().await;
    history.check_use();
    history.delete_topic().await;
    for id in history.world.ids.clone() {
        history.world.kill(id).await;
    }
}

fn finding(seed: u64) -> Option<String> {
    finding_in(seed, run(seed))
}

/// Runs a history in a runtime of its own. Returns what it has found.
pub(super) fn finding_in(seed: u64, history: impl Future<Output = ()>) -> Option<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let history = || runtime.expect("runtime").block_on(Box::pin(history));
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(history)).err()?;
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    Some(format!("{seed}: {}", message.and_then(|all| all.lines().next()).unwrap_or("?")))
}

pub(super) fn seeds(count_variable: &str, default_count: u64) -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("CLUSTER_FIRST_SEED").unwrap_or(0);
    let all = first..first + number(count_variable).unwrap_or(default_count);
    number("CLUSTER_SEED").map_or(all, |seed| seed..seed + 1)
}

#[test]
fn archives_survive_anything() {
    let found: Vec<String> = seeds("CLUSTER_BUCKET_SEEDS", 12).filter_map(finding).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N cargo test --lib archives_survive: {found:#?}");
}

#[test]
fn old_bugs_of_archives_are_found() {
    for (bug, policy, symptom) in [
        (OldBug::SizeCountedTwice, Policy::Deleted, "young records are deleted"),
        (OldBug::AbortedAtTheSeam, Policy::Kept, "an aborted record is visible"),
        (OldBug::DeletedBeforeCommit, Policy::Kept, "is missing in the bucket"),
    ] {
        let seeds = (0..450).filter(|seed| Policy::of(*seed) == policy);
        let found = seeds.filter_map(|seed| bug.put_back(|| finding(seed))).find(|what| what.contains(symptom));
        eprintln!("{bug:?} is found with the seed {found:?}");
        assert!(found.is_some(), "no history shows {bug:?}");
    }
}
