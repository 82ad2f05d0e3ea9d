//! A whole cluster in one process: three brokers that are also the quorum's voters, another one that joins later, their partitions, and producers. `cluster/faults.rs` has what
//! happens to them. The quorum, the replicas and their fetchers are the real ones; the network and the disks are simulated, and time is tokio's.
//! `CLUSTER_SEEDS` sets the number of histories, `CLUSTER_FIRST_SEED` the first one, and `CLUSTER_SEED` repeats one.
//!
//! Always: what consumers can read never changes. Afterwards, all heals within 30 simulated seconds: each partition is led, has all acknowledged records at their offsets, and
//! accepts new ones, and all replicas are in sync and equal. Some histories end with a power failure of all machines that takes acknowledged records: what any disk has
//! kept of them must stay.

mod archives;
mod balancing;
mod compacted;
mod damage;
mod disk_policies;
mod divergence;
mod failed_reads;
mod faults;
mod full_disks;
mod given_up;
mod handovers;
mod late_brokers;
mod machine;
mod memory_snapshots;
mod network;
mod setbacks;
mod transactions;
mod truncations;

use arc_swap::ArcSwap;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::old_bugs::OldBug;
use super::{Random, broker};
use crate::cluster::decide::losses::FoundDirectory;
use crate::cluster::decide::{features, no_quota};
use crate::cluster::metadata::record::{BrokerState, Endpoint};
use crate::cluster::quorum::quorum_world::Quorum;
use crate::cluster::{Cluster, ClusterError, Delta, MetadataImage};
use crate::config::Settings;
use crate::config::broker::BrokerConfig;
use crate::log::append::BatchInfo;
use crate::log::fixtures::{build, plain};
use crate::log::producers::AppendOrigin;
use crate::log::read::ReadRange;
use crate::metrics::Registry;
use crate::node::last_run;
use crate::protocol::record_batch::{BatchView, Batches, NO_TIMESTAMP};
use crate::replica::manager::ReplicaOptions;
use crate::replica::partition::Acks;
use crate::replica::replicator::{Replicator, ReplicatorOptions};
use crate::replica::{Partition, ReplicaManager, draining};
use crate::store::sim::failing_reads;
use crate::types::time::{Clock, SharedClock, SystemClock};
use crate::types::{BrokerId, TopicIdPartition, task};
use faults::LATECOMER;
use machine::Machine;
use network::Network;

const TOPIC: &str = "records";
const BROKERS: [BrokerId; 3] = [1, 2, 3];
const REPLICAS: usize = 3;
const PARTITIONS: i32 = 2;
const MIN_IN_SYNC: i32 = 2;
const FAULTS: usize = 25;
const HEALS_WITHIN: Duration = Duration::from_secs(30);

/// A machine's clock, which a test can change.
struct JumpingClock(AtomicI64);

impl Clock for JumpingClock {
    fn wall_ms(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A running process.
struct Process {
    cluster: Arc<Cluster>,
    replicas: Arc<ReplicaManager>,
    life: task::Process,
    tasks: Mutex<JoinSet<()>>,
    /// A node opens its listeners when its broker is registered.
    serves_clients: AtomicBool,
    /// Rises when its followers' connections break.
    resets: std::sync::atomic::AtomicUsize,
    /// By partition: the lowest offset that it has sent to a follower.
    sent_from: Mutex<BTreeMap<i32, i64>>,
}

type Machines = Arc<Mutex<BTreeMap<BrokerId, Machine>>>;

type Processes = Arc<Mutex<BTreeMap<BrokerId, Arc<Process>>>>;

/// Partition and offset of a record.
type RecordId = (i32, i64);

/// What producers and consumers have seen.
#[derive(Default)]
struct Seen {
    next_value: i64,
    acknowledged: BTreeMap<RecordId, i64>,
    readable: BTreeMap<RecordId, i64>,
    /// Whether an unclean election may have replaced readable records.
    is_unclean: bool,
    /// Each partition's leader and in-sync replicas, in words.
    leaders: BTreeMap<i32, String>,
    /// The last events, for the report.
    events: VecDeque<String>,
}

struct World {
    random: Random,
    /// All brokers.
    ids: Vec<BrokerId>,
    quorum: Quorum,
    clocks: BTreeMap<BrokerId, Arc<JumpingClock>>,
    machines: Machines,
    /// Backups of machines.
    copies: BTreeMap<BrokerId, Machine>,
    /// A machine that lost records other than by a power failure, until all replicas are in sync again. Meanwhile no other machine loses any: people would have to choose
    /// between what is left.
    replaced: Mutex<Option<BrokerId>>,
    /// Who got another address since the latecomer was started.
    moved: BTreeSet<BrokerId>,
    /// Whether all replicas sync each record (`flush.messages=1`), so that no power failure loses anything.
    is_synced: bool,
    remote: Option<archives::Remote>,
    small_disks: Option<disk_policies::SmallDisks>,
    /// If it is set, the processes run the balancer.
    balance_dead_ms: Option<i64>,
    processes: Processes,
    newest: Mutex<Option<Arc<MetadataImage>>>,
    seen: Arc<Mutex<Seen>>,
    began: Instant,
    topic_id: Uuid,
}

/// With `CLUSTER_LOG=info`, the brokers' log is printed among the events of a history.
fn print_log_if_asked() {
    let Some(level) = std::env::var("CLUSTER_LOG").ok().and_then(|text| text.parse::<tracing::Level>().ok()) else {
        return;
    };
    // Only the first history of a process installs it.
    let _ =
        tracing_subscriber::fmt().with_max_level(level).with_test_writer().with_ansi(false).without_time().try_init();
}

fn note(seen: &Mutex<Seen>, began: Instant, what: String) {
    if std::env::var_os("CLUSTER_LOG").is_some() {
        println!("{:>6} ms: {what}", began.elapsed().as_millis());
    }
    let events = &mut seen.lock().events;
    // To repeat one history is to look into it.
    if events.len() == 80 && std::env::var_os("CLUSTER_SEED").is_none() {
        events.pop_front();
    }
    events.push_back(format!("{:>6} ms: {what}", began.elapsed().as_millis()));
}

/// What a store in memory does is done at once.
fn now<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => done,
        Poll::Pending => panic!("not in memory"),
    }
}

/// The values of a partition's log before `to`, by offset. If some are damaged, those before them, and the partition hears of it.
fn values(partition: &Partition, to: i64) -> BTreeMap<i64, i64> {
    let log = partition.log();
    let (mut from_offset, mut values) = (log.start_offset(), BTreeMap::new());
    loop {
        let range =
            ReadRange { from_offset, end_offset: to, max_bytes: 1 << 30, at_least_one: true, most_bytes: 1 << 30 };
        let records = match now(log.read(&range)) {
            Ok(records) if !records.pieces.is_empty() => records,
            Ok(_) => return values,
            Err(error) => {
                partition.read_failed(&error);
                return values;
            }
        };
        for batch in records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let header = batch.expect("batch").header;
            // What a repair puts in the place of a lost batch has no time, and no records for consumers.
            if header.max_timestamp_ms != NO_TIMESTAMP {
                values.insert(header.base_offset, header.max_timestamp_ms);
            }
            from_offset = header.last_offset() + 1;
        }
    }
}

/// Follows the metadata, copies records, and registers the broker, as a node does.
async fn serve(
    process: Arc<Process>,
    network: Network,
    state: BrokerState,
    (found, was_repaired): (Vec<FoundDirectory>, bool),
    machines: Machines,
) {
    let Process { cluster, replicas, .. } = &*process;
    replicas.wait_for_registration();
    if cluster.joined().await.is_err() {
        return;
    }
    let (image, mut subscription) = cluster.subscribe();
    replicas.apply(&image, &Delta::between(&MetadataImage::default(), &image)).await;
    subscription.acknowledge(image.offset());
    let follow = async {
        loop {
            let next = subscription.next().await;
            replicas.apply(&next.image, &next.delta).await;
            subscription.acknowledge(next.image.offset());
        }
    };
    let options = ReplicatorOptions {
        fetch_wait_max: Duration::from_millis(500),
        fetch_min_bytes: 1,
        fetch_max_bytes: 1 << 20,
        fetch_response_max_bytes: 10 << 20,
        fetch_backoff: Duration::from_secs(1),
        lag_time_max: Duration::from_secs(30),
    };
    let (replicas, cluster) = (Arc::clone(replicas), Arc::clone(cluster));
    let stock = Arc::clone(&replicas);
    let copy = Replicator { replicas, cluster: Arc::clone(&cluster), leaders: Arc::new(network), options }.run();
    let register = async {
        stock.partitions().iter().for_each(|partition| partition.doubt_log_end());
        let take_stock = {
            let replicas = Arc::clone(&stock);
            move |image: &MetadataImage, lacks_directory| replicas.losses(image, lacks_directory, was_repaired)
        };
        let heartbeats = Duration::from_secs(2);
        // A real process ends when it is refused, and is started again.
        while cluster.register_broker(state.clone(), found.clone(), None, take_stock.clone(), heartbeats).await.is_err()
        {
            sleep(Duration::from_millis(500)).await;
        }
        stock.create_missing(cluster.image().offset());
        process.serves_clients.store(true, Ordering::Relaxed);
        let has_gaps = stock.partitions().iter().any(|partition| partition.was_repaired());
        if let Some(machine) = machines.lock().get_mut(&state.id) {
            machine.registered(state.incarnation_id, has_gaps);
        }
    };
    let (disks, id) = (Arc::clone(&machines), state.id);
    let distrust = move |directory: usize, _: &Path| {
        if let Some(machine) = disks.lock().get_mut(&id) {
            machine.distrust(directory);
        }
    };
    let watch = last_run::watch(Arc::clone(&stock), Arc::new(distrust));
    tokio::join!(follow, copy, register, watch);
}

/// What producers know.
#[derive(Clone)]
struct Producer {
    processes: Processes,
    seen: Arc<Mutex<Seen>>,
    began: Instant,
    topic_id: Uuid,
}

impl Producer {
    /// Produces one batch to the leader that some node names, and notes what is acknowledged.
    async fn produce(self, mut random: Random) {
        let (partition, records) = (random.below(PARTITIONS as u64) as i32, 1 + random.below(3) as usize);
        let leader = {
            let processes = self.processes.lock();
            let asked = processes.values().nth(random.below(3) as usize);
            let image = asked.map(|process| process.cluster.image());
            let id = TopicIdPartition { topic_id: self.topic_id, partition };
            let state = image.as_ref().and_then(|image| image.partition(&id));
            state.and_then(|state| processes.get(&state.leader)).cloned()
        };
        let Some(leader) = leader else { return };
        let value = {
            let mut seen = self.seen.lock();
            seen.next_value += 1;
            seen.next_value
        };
        let append = async {
            let hosted = leader.replicas.hosted(self.topic_id, partition)?;
            let batch = build(&plain(&vec![value; records]));
            let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("batch").header, None);
            hosted.append(batch, &[info], AppendOrigin::Client, Acks::All, -1, None)
        };
        let Ok((appended, wait)) = leader.life.run(append).await else { return };
        let (id, offset) = (leader.cluster.node_id(), appended.base_offset);
        drop(leader);
        if matches!(timeout(Duration::from_secs(5), wait.done()).await, Ok(Ok(()))) {
            note(&self.seen, self.began, format!("{id} acknowledges {value} at {partition}/{offset}"));
            let other = self.seen.lock().acknowledged.insert((partition, offset), value);
            let events = || self.seen.lock().events.clone();
            assert_eq!(other, None, "two records are acknowledged at {partition}/{offset}: {:#?}", events());
        }
    }

    /// Begins a batch every few milliseconds, whatever became of those before.
    async fn run(self, mut random: Random) {
        let mut under_way = JoinSet::new();
        loop {
            sleep(Duration::from_millis(10 + random.below(180))).await;
            under_way.spawn(self.clone().produce(Random::new(random.next())));
            while let Some(ended) = under_way.try_join_next() {
                ended.expect("a producer has found an error");
            }
        }
    }
}

impl World {
    async fn new(seed: u64) -> Self {
        Self::switched_off(seed).switch_on().await
    }

    async fn switch_on(mut self) -> Self {
        for id in BROKERS {
            self.start(id).await;
        }
        self.topic_id = timeout(HEALS_WITHIN, self.create_topic(REPLICAS)).await.expect("the topic is not created");
        self
    }

    /// No process runs yet.
    fn switched_off(seed: u64) -> Self {
        print_log_if_asked();
        // Each begins some seconds ahead of the one before.
        let clock = |id| Arc::new(JumpingClock(AtomicI64::new(1_700_000_000_000 + 7_000 * i64::from(id))));
        let clocks: BTreeMap<_, _> = BROKERS.into_iter().chain([LATECOMER]).map(|id| (id, clock(id))).collect();
        let mut quorum = Quorum::new(3, seed);
        quorum.session_ms = 9000;
        quorum.own_clocks = clocks.iter().map(|(id, clock)| (*id, clock.clone() as SharedClock)).collect();
        quorum.features = features::SUPPORTED.iter().map(|(name, _, highest)| (Arc::from(*name), *highest)).collect();
        quorum.min_in_sync = MIN_IN_SYNC;
        let mut random = Random::new(seed);
        let machines = BROKERS.map(|id| (id, Machine::new(&mut random)));
        Self {
            random,
            ids: BROKERS.to_vec(),
            quorum,
            clocks,
            machines: Arc::new(Mutex::new(machines.into())),
            copies: BTreeMap::new(),
            replaced: Mutex::default(),
            moved: BTreeSet::new(),
            is_synced: seed.is_multiple_of(4),
            remote: None,
            small_disks: None,
            balance_dead_ms: None,
            processes: Processes::default(),
            newest: Mutex::default(),
            seen: Arc::default(),
            began: Instant::now(),
            topic_id: Uuid::nil(),
        }
    }

    /// Waits until there are enough brokers.
    async fn create_topic(&self, replicas: usize) -> Uuid {
        let config = Arc::new(BrokerConfig::new(Settings::default()).expect("defaults"));
        let name = TopicName(StrBytes::from_static_str(TOPIC));
        let topic = CreatableTopic::default()
            .with_name(name)
            .with_num_partitions(PARTITIONS)
            .with_replication_factor(replicas as i16);
        loop {
            let leader = self.quorum.leader().await;
            let created = leader.create_topics(vec![topic.clone()], Arc::clone(&config), false, no_quota()).await;
            let is_done = |results: &Vec<_>| {
                results.iter().all(|result: &kafka_protocol::messages::create_topics_response::CreatableTopicResult| {
                    result.error_code == 0
                })
            };
            if let Ok((Ok(results), _)) = &created
                && is_done(results)
                && let Some(id) = leader.image().topic_id(TOPIC)
            {
                return id;
            }
            assert!(!matches!(created, Err(ClusterError::Closed)), "{created:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn note(&self, what: String) {
        note(&self.seen, self.began, what);
    }

    async fn start(&mut self, id: BrokerId) {
        if self.processes.lock().contains_key(&id) {
            return;
        }
        self.note(format!("{id} starts"));
        match id {
            LATECOMER => {
                self.moved.clear();
                self.quorum.up_outside(id).await;
            }
            _ => self.quorum.up(id).await,
        }
        let process = self.open(self.quorum.node(id), self.quorum.wires.process(id), &self.machines);
        self.processes.lock().insert(id, process);
    }

    /// The rest of a process whose part in the quorum has begun.
    fn open(&self, cluster: Arc<Cluster>, life: task::Process, machines: &Machines) -> Arc<Process> {
        let (id, incarnation_id) = (cluster.node_id(), cluster.incarnation_id());
        let settings = if self.remote.is_some() { archives::Remote::settings() } else { Settings::default() };
        let config = BrokerConfig::new(settings).expect("valid settings");
        let config = self.small_disks.as_ref().map_or(config, |disks| disks.config(id));
        let config = self.balance_dead_ms.map_or(config, balancing::config);
        let flush_messages = if self.is_synced { 1 } else { i64::MAX };
        let mut defaults = (*config.topic_defaults).clone();
        (defaults.flush_messages, defaults.min_insync_replicas) = (flush_messages, MIN_IN_SYNC);
        if let Some(remote) = &self.remote {
            remote.configure(id, &mut defaults);
        }
        let (config, defaults) = (Arc::new(ArcSwap::from_pointee(config)), Arc::new(defaults));
        let (found, stores) = {
            let mut machines = machines.lock();
            let machine = machines.get_mut(&id).expect("a machine");
            (machine.begin(incarnation_id), machine.stores())
        };
        let options = ReplicaOptions {
            lease: cluster.lease(),
            broker_id: id,
            incarnation_id,
            stores,
            resolve_config: Arc::new(move |image, _| {
                archives::with_overrides(image, late_brokers::topic_config(image, &defaults))
            }),
            config: Arc::clone(&config),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            metrics: Registry::new(),
        };
        let host = Arc::from(self.quorum.wires.address(id));
        let state = BrokerState {
            incarnation_id,
            endpoints: vec![Endpoint { name: Arc::from(""), host, port: 1, security_protocol: 0 }],
            features: late_brokers::features(),
            fenced: true,
            log_dirs: found.0.iter().map(|directory| directory.id).collect(),
            ..broker(id, 0)
        };
        let replicas = Arc::new(ReplicaManager::open(options).expect("open"));
        let process = Arc::new(Process {
            cluster: Arc::clone(&cluster),
            replicas,
            life: life.clone(),
            tasks: Mutex::default(),
            serves_clients: AtomicBool::new(false),
            resets: 0.into(),
            sent_from: Mutex::default(),
        });
        if let Some(disks) = &self.small_disks {
            disks.start(self, &process, Arc::clone(&config));
        }
        if self.balance_dead_ms.is_some() {
            balancing::start(&process, &config);
        }
        if let Some(remote) = &self.remote {
            remote.start(self, &process, config);
        }
        let network =
            Network { own: cluster, wires: Arc::clone(&self.quorum.wires), processes: Arc::clone(&self.processes) };
        let serving = serve(Arc::clone(&process), network, state, found, Arc::clone(machines));
        process.tasks.lock().spawn(life.run(serving));
        process
    }

    async fn kill(&mut self, id: BrokerId) {
        self.note_leaders();
        let process = self.processes.lock().remove(&id);
        if let Some(process) = process {
            self.note(format!("{id} is killed"));
            process.life.go_on();
            process.tasks.lock().abort_all();
            self.quorum.down(id).await;
            self.settle();
            if let Some(machine) = self.machines.lock().get_mut(&id) {
                machine.lose_process();
            }
        }
    }

    /// As after SIGTERM: others lead what the broker led, before its process ends.
    async fn stop(&mut self, id: BrokerId) {
        let process = self.processes.lock().get(&id).cloned();
        if let Some(process) = process {
            self.note(format!("{id} is stopped"));
            process.life.go_on();
            let began = tokio::time::Instant::now();
            draining::before_stop(&process.replicas, &process.cluster).await;
            process.cluster.leave(began).await;
            drop(process);
            self.kill(id).await;
        }
    }

    fn settle(&self) {
        self.machines.lock().values().for_each(Machine::settle);
    }

    fn hosted(&self) -> Vec<(BrokerId, i32, Arc<Partition>)> {
        let processes = self.processes.lock();
        let of = |(id, process): (&BrokerId, &Arc<Process>)| {
            let hosted = |number| Some((*id, number, process.replicas.partition(self.topic_id, number)?));
            (0..PARTITIONS).filter_map(hosted).collect::<Vec<_>>()
        };
        processes.iter().flat_map(of).collect()
    }

    /// The newest metadata that any process has or had.
    fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        let mut newest = self.newest.lock();
        let images: Vec<_> = self.processes.lock().values().map(|process| process.cluster.image()).collect();
        *newest = images.into_iter().chain(newest.take()).max_by_key(|image| image.offset());
        newest.clone()
    }

    /// Notes who leads and who is in sync, if that has changed.
    fn note_leaders(&self) {
        let Some(image) = self.newest_image() else { return };
        let mut states = (0..PARTITIONS).map(|partition| {
            image.partition(&TopicIdPartition { topic_id: self.topic_id, partition }).map_or(0, |state| state.isr.len())
        });
        if states.all(|in_sync| in_sync == REPLICAS) && self.machines.lock().values().all(Machine::is_whole) {
            *self.replaced.lock() = None;
        }
        for partition in 0..PARTITIONS {
            let Some(state) = image.partition(&TopicIdPartition { topic_id: self.topic_id, partition }) else {
                continue;
            };
            let eligible = state.rare.as_ref().map(|rare| &rare.eligible_leader_replicas[..]).unwrap_or_default();
            let (leader, isr) = (state.leader, &state.isr);
            let told = format!("{leader} leads partition {partition}, in sync: {isr:?}, eligible: {eligible:?}");
            let is_new = self.seen.lock().leaders.insert(partition, told.clone()).as_ref() != Some(&told);
            if is_new {
                self.note(told);
            }
        }
    }

    /// What a consumer has read stays, whichever replica it reads from.
    fn check(&self) {
        self.note_leaders();
        for (id, number, partition) in self.hosted() {
            for (offset, value) in values(&partition, partition.high_watermark()) {
                let seen = &mut *self.seen.lock();
                let before = *seen.readable.entry((number, offset)).or_insert(value);
                assert!(
                    before == value || seen.is_unclean,
                    "consumers see another record at {number}/{offset} on {id}: {:#?}",
                    seen.events
                );
            }
        }
    }

    /// Each replica has all acknowledged records.
    fn check_acknowledged(&self) {
        for (id, number, partition) in self.hosted() {
            let held = values(&partition, i64::MAX);
            let seen = self.seen.lock();
            for ((_, offset), value) in seen.acknowledged.range((number, 0)..(number + 1, 0)) {
                assert_eq!(
                    held.get(offset),
                    Some(value),
                    "{id} lacks {value} at {number}/{offset}: {:#?}",
                    seen.events
                );
            }
        }
    }

    /// Whether all brokers work, each partition has a leader, all replicas in sync, and the same records everywhere.
    fn is_healed(&self) -> bool {
        let works = |(id, process): (&BrokerId, &Arc<Process>)| {
            let image = process.cluster.image();
            let registered = image.broker(*id);
            registered.is_some_and(|one| one.is_active() && one.incarnation_id == process.cluster.incarnation_id())
        };
        if !self.processes.lock().iter().all(works) {
            return false;
        }
        let images: Vec<_> = self.processes.lock().values().map(|process| process.cluster.image()).collect();
        let states = images.iter().flat_map(|image| {
            let id = |partition| TopicIdPartition { topic_id: self.topic_id, partition };
            (0..PARTITIONS).filter_map(move |partition| image.partition(&id(partition)).cloned())
        });
        let all_in_sync = states.into_iter().all(|state| {
            (state.isr.len(), state.replicas.len()) == (REPLICAS, REPLICAS) && state.isr.contains(&state.leader)
        });
        let hosted = self.hosted();
        let ends = |number| {
            let of_number = hosted.iter().filter(move |(_, partition, _)| *partition == number);
            of_number
                .map(|(.., partition)| (partition.log().end_offset(), partition.high_watermark()))
                .collect::<Vec<_>>()
        };
        let is_equal = |number| {
            let ends = ends(number);
            ends.len() == REPLICAS && ends.iter().all(|(end, committed)| end == committed && *end == ends[0].0)
        };
        all_in_sync && (0..PARTITIONS).all(is_equal) && hosted.iter().all(|(.., partition)| partition.gap().is_none())
    }

    async fn end_faults(&mut self) {
        self.note("all heals".to_owned());
        failing_reads::switch(false);
        self.quorum.heal();
        self.processes.lock().values().for_each(|process| process.life.go_on());
        for id in self.ids.clone() {
            if self.machines.lock().get(&id).is_some_and(Machine::has_failed) {
                self.kill(id).await;
            }
            self.start(id).await;
        }
    }

    async fn heal(&mut self) {
        self.end_faults().await;
        let deadline = Instant::now() + HEALS_WITHIN;
        self.check();
        while !self.is_healed() {
            if Instant::now() >= deadline {
                let hosted = self.hosted();
                let told = |(id, number, partition): &(BrokerId, i32, Arc<Partition>)| {
                    let ends = (partition.log().end_offset(), partition.high_watermark());
                    let gap = partition.gap().map(|_| partition.damage());
                    format!(
                        "{id}: partition {number}: {:?}, end and high watermark {ends:?}, {gap:?}",
                        partition.leadership()
                    )
                };
                let mut told: Vec<_> = hosted.iter().map(told).collect();
                let known = |number| TopicIdPartition { topic_id: self.topic_id, partition: number };
                for (id, process) in self.processes.lock().iter() {
                    let image = process.cluster.image();
                    let own = image.broker(*id);
                    let is_own = own.is_some_and(|one| one.incarnation_id == process.cluster.incarnation_id());
                    let is_active = own.is_some_and(|one| one.is_active());
                    told.push(format!("{id} has registered: {is_own}, and is active: {is_active}"));
                    let states: Vec<_> =
                        (0..PARTITIONS).map(|number| image.partition(&known(number)).cloned()).collect();
                    told.push(format!(
                        "{id} knows the metadata up to {:?}: {states:?}",
                        process.cluster.quorum_status()
                    ));
                }
                panic!("does not heal within {HEALS_WITHIN:?}: {told:#?} {:#?}", self.seen.lock().events);
            }
            sleep(Duration::from_millis(50)).await;
            self.check();
        }
    }
}

/// Runs one history. Returns the number of acknowledged batches.
async fn run(seed: u64) -> usize {
    let mut world = World::new(seed).await;
    let mut producers = JoinSet::new();
    let producer = Producer {
        processes: Arc::clone(&world.processes),
        seen: Arc::clone(&world.seen),
        began: world.began,
        topic_id: world.topic_id,
    };
    for number in 0..2 {
        producers.spawn(producer.clone().run(Random::new(seed * 10 + number)));
    }
    if world.random.once_in(8) {
        world.copy_machine().await;
    }
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(20 + world.random.below(1000))).await;
        world.check();
        world.fail().await;
    }
    // A failed assertion of a producer must not be lost.
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;
    world.heal().await;
    let before = world.seen.lock().acknowledged.len();
    let mut random = Random::new(seed);
    for _ in 0..20 {
        producer.clone().produce(Random::new(random.next())).await;
        // A leader may have changed just now. Clients try again, too.
        sleep(Duration::from_millis(50)).await;
    }
    assert!(
        world.seen.lock().acknowledged.len() > before,
        "nothing is accepted after all has healed: {:#?}",
        world.seen.lock().events
    );
    world.heal().await;
    world.check_acknowledged();
    if !world.is_synced && world.random.once_in(3) {
        world.black_out(&producer).await;
        world.heal().await;
        world.check_acknowledged();
    }
    let acknowledged = world.seen.lock().acknowledged.len();
    for id in world.ids.clone() {
        world.kill(id).await;
    }
    acknowledged
}

/// As [`run`], in a runtime of its own. An error is a panic.
fn history(seed: u64) -> std::thread::Result<usize> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.expect("runtime").block_on(run(seed))))
}

#[test]
fn a_cluster_survives_anything() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("CLUSTER_SEED") {
        Some(seed) => seed..seed + 1,
        None => {
            let first = number("CLUSTER_FIRST_SEED").unwrap_or(0);
            first..first + number("CLUSTER_SEEDS").unwrap_or(300)
        }
    };
    let (mut acknowledged, mut failed) = (0, Vec::new());
    for seed in seeds {
        match history(seed) {
            Ok(batches) => acknowledged += batches,
            Err(_) => failed.push(seed),
        }
    }
    assert!(
        failed.is_empty(),
        "repeat it with CLUSTER_SEED={} cargo test --lib sim::cluster; all: {failed:?}",
        failed[0]
    );
    assert!(acknowledged > 0, "nothing was ever acknowledged");
}

#[test]
fn old_bugs_are_found() {
    for bug in [OldBug::NeverRecovers, OldBug::EmptyIsWhole, OldBug::CopiesCount, OldBug::LastLeaderLeads] {
        // The history must pass without the bug, or it would show something else.
        let shows = |seed: &u64| bug.put_back(|| history(*seed).is_err()) && history(*seed).is_ok();
        let found = (0..100).find(shows);
        eprintln!("{bug:?} is found with the seed {found:?}");
        assert!(found.is_some(), "no history shows {bug:?}");
    }
}

/// The quorum's leader keeps in memory what brokers have of partitions without a leader. After a quick restart it may lead again.
#[tokio::test(start_paused = true)]
async fn a_restarted_leader_of_the_quorum_hears_again_what_replicas_have() {
    let mut world = setbacks::after_power_failure_without_third().await;
    let leader = world.quorum.leader().await.node_id();
    world.kill(leader).await;
    world.end_faults().await;
    sleep(Duration::from_secs(10)).await;
    let leads = |(_, _, replica): &(BrokerId, i32, Arc<Partition>)| replica.check_leader(-1).is_ok();
    let led = world.hosted().into_iter().filter(leads).count();
    assert_eq!(led, PARTITIONS as usize, "the election waits for a replica that is there");
    world.heal().await;
}
