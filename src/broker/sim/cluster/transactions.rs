//! Transactions of both versions of the protocol in the simulated cluster, with the real coordinator on each broker. `CLUSTER_TRANSACTION_SEEDS` sets the number of
//! histories, and `CLUSTER_SEED` repeats one.
//!
//! The coordinators keep their state in the partitions that have the records. So the faults spare as much of it as of the records, and no more.
//!
//! Always: all replicas agree on whether a record is committed, and never change their minds. Afterwards no transaction is open, each is there whole and once or not at
//! all, and its producer was told the truth.

mod lost_ends;

use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use std::sync::Weak;

use super::*;
use crate::api::transactions::write_txn_markers;
use crate::cluster::quorum::quorum_world::Wires;
use crate::coordinator::partition_for;
use crate::coordinator::replica_log::ReplicaLog;
use crate::group::GroupCoordinator;
use crate::group::config::GroupConfig;
use crate::peers::brokers::Brokers;
use crate::peers::leader::LeaderChannel;
use crate::peers::link::Links;
use crate::protocol::batch_builder::BatchBuilder;
use crate::security::dial::Dialer;
use crate::transaction::hanging::{Question, Verdict};
use crate::transaction::markers::{Answer, Called, Markers, NoAnswer, OtherBrokers};
use crate::transaction::state::{EPOCH_PER_TRANSACTION, End, Partitions, Producer};
use crate::transaction::traces::{TraceRequest, Traces};
use crate::transaction::{TransactionCoordinator, TransactionMetrics};
use crate::types::budget::Budget;
use crate::types::time::SharedClock;

const CLIENTS: u64 = 4;
const TRANSACTION_TIMEOUT_MS: i32 = 5000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a client sends a request before it starts anew, and the pause between two tries.
const TRIES: usize = 10;
const PAUSE: Duration = Duration::from_millis(200);

/// Goes with tokio's time, and jumps with its machine's clock.
pub(super) struct RunningClock(pub Arc<JumpingClock>, pub Instant);

impl Clock for RunningClock {
    fn wall_ms(&self) -> i64 {
        self.0.wall_ms() + i64::try_from(self.1.elapsed().as_millis()).expect("short")
    }
}

#[derive(Clone)]
struct Node {
    process: Arc<Process>,
    coordinator: Arc<TransactionCoordinator>,
}

/// Ends a coordinator together with its process.
struct Coordinating(Node);

impl Drop for Coordinating {
    fn drop(&mut self) {
        self.0.coordinator.shutdown();
    }
}

impl Coordinating {
    async fn follow(self, state_topic: &'static str) {
        let Node { process, coordinator } = &self.0;
        loop {
            let image = process.cluster.image();
            process.cluster.wait_published(image.offset()).await;
            for (partition, state) in
                image.topic(state_topic).into_iter().flat_map(|topic| (0..).zip(&topic.partitions))
            {
                match state.leader == process.cluster.node_id() && process.replicas.may_lead(&image) {
                    true => coordinator.lead(partition, state.leader_epoch),
                    false => coordinator.resign(partition, Some(state.leader_epoch)),
                }
            }
            process.cluster.wait_applied(image.offset() + 1).await;
        }
    }
}

/// A transaction, as its client saw it.
#[derive(Debug, Default)]
struct Attempt {
    values: Vec<i64>,
    /// Whether the client has asked to commit it, and whether it was told that this is done.
    wants_commit: bool,
    is_committed: bool,
}

struct Nodes {
    processes: Processes,
    known: Mutex<BTreeMap<BrokerId, Node>>,
    wires: Arc<Wires>,
    clocks: BTreeMap<BrokerId, SharedClock>,
    config: Arc<BrokerConfig>,
    topic_id: Uuid,
    state_topic: &'static str,
    next_value: AtomicI64,
    attempts: Mutex<Vec<Attempt>>,
}

impl Nodes {
    fn new(world: &World, state_topic: &'static str) -> Arc<Self> {
        let running = |clock: &Arc<JumpingClock>| Arc::new(RunningClock(Arc::clone(clock), world.began)) as SharedClock;
        Arc::new(Self {
            processes: Arc::clone(&world.processes),
            known: Mutex::default(),
            wires: Arc::clone(&world.quorum.wires),
            clocks: world.clocks.iter().map(|(id, clock)| (*id, running(clock))).collect(),
            config: Arc::new(BrokerConfig::new(Settings::default()).expect("defaults")),
            topic_id: world.topic_id,
            next_value: AtomicI64::new(1),
            attempts: Mutex::default(),
            state_topic,
        })
    }

    /// Gives each new process its coordinator.
    fn start_coordinators(self: &Arc<Self>) {
        let processes = self.processes.lock().clone();
        for (id, process) in processes.into_iter().filter(|(id, _)| self.running(*id).is_none()) {
            let node = Node { coordinator: self.coordinator(&process), process: Arc::clone(&process) };
            process.tasks.lock().spawn(process.life.run(Coordinating(node.clone()).follow(self.state_topic)));
            self.known.lock().insert(id, node);
        }
    }

    fn coordinator(self: &Arc<Self>, process: &Arc<Process>) -> Arc<TransactionCoordinator> {
        let dialer = Arc::new(Dialer::plaintext());
        let links = Arc::new(Links::new("unused".to_owned(), Arc::clone(&dialer)));
        let channel = Arc::new(LeaderChannel { cluster: Arc::clone(&process.cluster), links, broker_dialer: dialer });
        let log = ReplicaLog {
            topic: self.state_topic,
            config: Arc::new(ArcSwap::new(Arc::clone(&self.config))),
            quorum_leader: Arc::clone(&channel),
            replicas: Arc::clone(&process.replicas),
            load_memory: Budget::new(1 << 30),
        };
        let clock = Arc::clone(&self.clocks[&process.cluster.node_id()]);
        let groups = GroupCoordinator::new(GroupConfig::from(&*self.config), Arc::new(log.clone()), Arc::clone(&clock));
        let markers = Markers {
            replicas: Arc::clone(&process.replicas),
            groups: Arc::new(groups),
            brokers: Brokers::new(&channel, process.cluster.node_id(), "unused"),
            others: Box::new(Post { nodes: Arc::downgrade(self), from: Arc::clone(process) }),
            unfinished: Mutex::default(),
        };
        TransactionCoordinator::new(
            markers,
            &self.config,
            Arc::new(log),
            clock,
            TransactionMetrics::new(&Registry::new()),
        )
    }

    fn lives(&self, process: &Arc<Process>) -> bool {
        self.processes.lock().values().any(|other| Arc::ptr_eq(other, process))
    }

    fn running(&self, id: BrokerId) -> Option<Node> {
        self.known.lock().get(&id).filter(|node| self.lives(&node.process)).cloned()
    }

    /// The leader of a partition, as far as this process knows.
    fn leader(&self, asked: &Process, partition: i32) -> Option<Node> {
        let image = asked.cluster.image();
        self.running(image.partition(&TopicIdPartition { topic_id: self.topic_id, partition })?.leader)
    }

    /// A client's request. `None`: there is no answer.
    async fn ask<T>(&self, to: &Node, request: impl Future<Output = T>) -> Option<T> {
        timeout(REQUEST_TIMEOUT, to.process.life.run(request)).await.ok().filter(|_| self.lives(&to.process))
    }

    /// A broker's request.
    async fn send<T>(&self, from: &Arc<Process>, to: &Node, request: impl Future<Output = T>) -> Option<T> {
        let (here, there) = (from.cluster.node_id(), to.process.cluster.node_id());
        (self.lives(from) && (here == there || self.wires.carry(here, there).await)).then_some(())?;
        let answer = self.ask(to, request).await?;
        (here == there || self.wires.carry(there, here).await).then_some(answer)
    }
}

/// Carries a coordinator's markers.
struct Post {
    nodes: Weak<Nodes>,
    from: Arc<Process>,
}

impl OtherBrokers for Post {
    fn write_markers(&self, broker: BrokerId, request: WriteTxnMarkersRequest) -> Answer<'_, WriteTxnMarkersResponse> {
        Box::pin(async move {
            let nodes = self.nodes.upgrade()?;
            let to = nodes.running(broker)?;
            nodes.send(&self.from, &to, write_txn_markers::answer(&to.coordinator.markers, &request)).await
        })
    }

    fn describe_producers(&self, _: BrokerId, _: DescribeProducersRequest) -> Answer<'_, DescribeProducersResponse> {
        // Only needed after a person has written a marker.
        Box::pin(async { None })
    }

    fn traces<'a>(&'a self, _: &'a Brokers, broker: BrokerId, request: TraceRequest) -> Called<'a, Traces> {
        Box::pin(async move {
            let nodes = self.nodes.upgrade().ok_or(NoAnswer::Failed)?;
            let to = nodes.running(broker).ok_or(NoAnswer::Failed)?;
            let answer = nodes.send(&self.from, &to, to.coordinator.markers.traces(request)).await;
            answer.and_then(Result::ok).ok_or(NoAnswer::Failed)
        })
    }

    fn verdicts<'a>(&'a self, _: &'a Brokers, broker: BrokerId, question: Question) -> Called<'a, Vec<Verdict>> {
        Box::pin(async move {
            let nodes = self.nodes.upgrade().ok_or(NoAnswer::Failed)?;
            let to = nodes.running(broker).ok_or(NoAnswer::Failed)?;
            let answer = nodes.send(&self.from, &to, to.coordinator.answer_about_open(question)).await;
            answer.and_then(Result::ok).ok_or(NoAnswer::Failed)
        })
    }
}

/// A batch with one record.
#[derive(Clone)]
struct Sent {
    id: Arc<str>,
    version: i16,
    producer: Producer,
    partition: i32,
    sequence: i32,
    value: i64,
}

impl Sent {
    fn partitions(&self) -> Partitions {
        [(TOPIC.into(), [self.partition].into())].into()
    }

    async fn confirm(&self, coordinator: &TransactionCoordinator) -> Option<()> {
        if self.version >= EPOCH_PER_TRANSACTION {
            return coordinator.add(&self.id, self.producer, self.partitions(), self.version).await.ok();
        }
        let partitions = self.partitions();
        coordinator.verify(&self.id, self.producer, &partitions).await.ok()?.has_all(&partitions).then_some(())
    }

    /// What the leader does with it. `delay` comes between the coordinator's answer and the append.
    async fn produce(self, nodes: Arc<Nodes>, leader: Node, delay: Duration) -> Option<()> {
        let Self { producer: Producer { id, epoch }, sequence, .. } = self;
        let partition = leader.process.replicas.hosted(nodes.topic_id, self.partition).ok()?;
        let guard = partition.log().transaction_guard(id, epoch, sequence).ok()?;
        if guard.is_some() {
            let to = nodes.leader(&leader.process, partition_for(&self.id, PARTITIONS))?;
            nodes.send(&leader.process, &to, self.confirm(&to.coordinator)).await??;
        }
        sleep(delay).await;
        self.append(&partition, guard).await
    }

    async fn append(&self, partition: &Partition, guard: Option<u64>) -> Option<()> {
        let Self { producer: Producer { id, epoch }, sequence, .. } = *self;
        let mut batch = BatchBuilder::default().producer(id, epoch, sequence).transactional(true);
        batch.add(self.value, None, Some(b"value"), &[]);
        let records = batch.build().expect("a batch");
        let info = BatchInfo { guard, ..BatchInfo::new(0, &BatchView::parse(&records).expect("a batch").header, None) };
        partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None).ok()?.1.done().await.ok()
    }
}

struct Client {
    nodes: Arc<Nodes>,
    random: Random,
    id: Arc<str>,
    /// Of the transaction protocol.
    version: i16,
    sequences: [i32; PARTITIONS as usize],
}

impl Client {
    fn new(nodes: &Arc<Nodes>, seed: u64, number: u64) -> Self {
        Self {
            nodes: Arc::clone(nodes),
            random: Random::new(seed * 10 + number),
            id: format!("client-{number}").into(),
            version: if number < CLIENTS / 2 { 0 } else { EPOCH_PER_TRANSACTION },
            sequences: Default::default(),
        }
    }

    /// The leader that some node names.
    fn leader(&mut self, partition: i32) -> Option<Node> {
        let asked = self.nodes.running(BROKERS[self.random.below(BROKERS.len() as u64) as usize])?;
        self.nodes.leader(&asked.process, partition)
    }

    /// Sends a request to a partition's leader until it succeeds. Some answers are lost.
    async fn ask<T, F: Future<Output = Option<T>>>(
        &mut self,
        partition: i32,
        request: impl Fn(Node) -> F,
    ) -> Option<T> {
        for _ in 0..TRIES {
            if let Some(leader) = self.leader(partition)
                && let Some(Some(answer)) = self.nodes.ask(&leader, request(leader.clone())).await
                && !self.random.once_in(10)
            {
                return Some(answer);
            }
            sleep(PAUSE).await;
        }
        None
    }

    /// Starts anew after each error, until it has ended so many transactions.
    async fn run(mut self, mut transactions: usize) {
        let id = &Arc::clone(&self.id);
        let mut known = None;
        while transactions > 0 {
            sleep(Duration::from_millis(self.random.below(500))).await;
            if let Some(producer) = known {
                known = self.transact(producer).await;
                transactions -= usize::from(known.is_some());
            } else {
                let begin = |to: Node| async move { to.coordinator.begin(id, None, TRANSACTION_TIMEOUT_MS).await.ok() };
                known = self.ask(partition_for(id, PARTITIONS), begin).await;
                self.sequences.fill(0);
            }
        }
    }

    /// Returns who the producer is afterwards, or `None` if it has to start anew.
    async fn transact(&mut self, producer: Producer) -> Option<Producer> {
        let (nodes, id, version) = (Arc::clone(&self.nodes), &Arc::clone(&self.id), self.version);
        let place = nodes.attempts.lock().len();
        nodes.attempts.lock().push(Attempt::default());
        for _ in 0..=self.random.below(4) {
            let partition = self.random.below(PARTITIONS as u64) as i32;
            let (sequence, value) =
                (self.sequences[partition as usize], nodes.next_value.fetch_add(1, Ordering::Relaxed));
            self.sequences[partition as usize] += 1;
            nodes.attempts.lock()[place].values.push(value);
            let sent = &Sent { id: Arc::clone(id), version, producer, partition, sequence, value };
            if version < EPOCH_PER_TRANSACTION {
                let add =
                    |to: Node| async move { to.coordinator.add(id, producer, sent.partitions(), version).await.ok() };
                self.ask(partition_for(id, PARTITIONS), add).await?;
            }
            let produce = |to: Node, delay| sent.clone().produce(Arc::clone(&nodes), to, delay);
            if self.random.once_in(12) {
                // The leader is so slow that the client gives up.
                let leader = self.leader(partition)?;
                tokio::spawn(leader.process.life.run(produce(leader.clone(), 2 * PAUSE)));
                sleep(PAUSE).await;
                self.end(producer, false).await;
                return None;
            }
            self.ask(partition, |to| produce(to, Duration::ZERO)).await?;
        }
        let commit = !self.random.once_in(4);
        nodes.attempts.lock()[place].wants_commit = commit;
        let next = self.end(producer, commit).await?;
        nodes.attempts.lock()[place].is_committed = commit;
        if next != producer {
            self.sequences.fill(0);
        }
        Some(next)
    }

    async fn end(&mut self, producer: Producer, commit: bool) -> Option<Producer> {
        let (id, end) = (&Arc::clone(&self.id), End { producer, commit, version: self.version });
        self.ask(partition_for(id, PARTITIONS), |to| async move { to.coordinator.end(id, end).await.ok() }).await
    }
}

/// The records of transactions below the last stable offset: the value of each committed one, and `None` for an aborted one.
fn stable(partition: &Partition) -> BTreeMap<i64, Option<i64>> {
    let (log, end_offset) = (partition.log(), partition.last_stable_offset());
    let (max_bytes, most_bytes) = (1 << 30, 1 << 30);
    let range = ReadRange { from_offset: log.start_offset(), end_offset, max_bytes, at_least_one: true, most_bytes };
    // Damaged records are copied again.
    let Ok(records) = now(log.read(&range)) else { return BTreeMap::new() };
    let aborted = log.aborted_in_read(range.from_offset, records.end_offset).expect("rows");
    let headers = records.pieces.iter().flat_map(|piece| Batches::new(piece)).map(|batch| batch.expect("batch").header);
    headers
        .filter(|header| header.attributes.is_transactional() && !header.attributes.is_control())
        .map(|header| {
            let mut own = aborted.iter().filter(|one| one.producer_id == header.producer_id);
            let is_aborted = own.any(|one| (one.first_offset..one.last_offset).contains(&header.base_offset));
            (header.base_offset, (!is_aborted).then_some(header.max_timestamp_ms))
        })
        .collect()
}

/// What consumers of committed records have got from any replica, as in [`stable`].
#[derive(Default)]
struct Consumed(BTreeMap<RecordId, Option<i64>>);

impl Consumed {
    fn read(&mut self, world: &World) {
        world.check();
        for (id, number, partition) in world.hosted() {
            for (offset, value) in stable(&partition) {
                let before = *self.0.entry((number, offset)).or_insert(value);
                assert_eq!(before, value, "{id} disagrees about {number}/{offset}: {:#?}", world.seen.lock().events);
            }
        }
    }

    fn check(&self, world: &World, attempts: &[Attempt]) {
        let events = world.seen.lock().events.clone();
        for (id, number, partition) in world.hosted() {
            let read = self.0.range((number, 0)..(number + 1, 0)).count();
            assert_eq!(stable(&partition).len(), read, "{id} has lost records of partition {number}: {events:#?}");
        }
        let mut values = BTreeSet::new();
        for value in self.0.values().flatten() {
            assert!(values.insert(*value), "{value} is there twice: {events:#?}");
        }
        for one in attempts {
            let there = one.values.iter().filter(|value| values.contains(*value)).count();
            assert!(there == 0 || one.wants_commit, "aborted records were read: {one:?} {events:#?}");
            assert!(there == 0 || there == one.values.len(), "only a part was read: {one:?} {events:#?}");
            assert!(there > 0 || !one.is_committed, "committed records are lost: {one:?} {events:#?}");
        }
    }
}

/// Waits until no transaction is open, and all replicas know it.
async fn all_ended(world: &mut World) {
    let deadline = Instant::now() + HEALS_WITHIN;
    loop {
        sleep(Duration::from_secs(1)).await;
        world.heal().await;
        let mut hosted = world.hosted().into_iter();
        let Some((id, number, open)) = hosted.find(|(.., one)| one.last_stable_offset() < one.high_watermark()) else {
            return;
        };
        assert!(
            Instant::now() < deadline,
            "a transaction hangs in partition {number} on {id}: {:?} {:#?}",
            open.log().producers(),
            world.seen.lock().events
        );
    }
}

/// Runs one history. Returns the number of committed transactions.
pub(super) async fn run(seed: u64) -> usize {
    let mut world = World::new(seed).await;
    let nodes = Nodes::new(&world, TOPIC);
    let start_clients = |transactions| -> JoinSet<()> {
        (0..CLIENTS).map(|number| Client::new(&nodes, seed, number).run(transactions)).collect()
    };
    let (mut clients, mut consumed) = (start_clients(usize::MAX), Consumed::default());
    nodes.start_coordinators();
    if world.random.once_in(8) {
        world.copy_machine().await;
    }
    for _ in 0..FAULTS {
        sleep(Duration::from_millis(20 + world.random.below(1000))).await;
        consumed.read(&world);
        world.fail().await;
        nodes.start_coordinators();
    }
    assert!(clients.try_join_next().is_none(), "a client has failed");
    // They leave their transactions to the coordinators.
    clients.shutdown().await;
    world.heal().await;
    nodes.start_coordinators();
    all_ended(&mut world).await;
    let went_on = timeout(HEALS_WITHIN, start_clients(1).join_all()).await;
    assert!(went_on.is_ok(), "a client cannot go on after all has healed: {:#?}", world.seen.lock().events);
    all_ended(&mut world).await;
    consumed.read(&world);
    let attempts = std::mem::take(&mut *nodes.attempts.lock());
    consumed.check(&world, &attempts);
    for id in world.ids.clone() {
        world.kill(id).await;
    }
    attempts.iter().filter(|one| one.is_committed).count()
}

fn history(seed: u64) -> std::thread::Result<usize> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.expect("runtime").block_on(run(seed))))
}

#[test]
fn transactions_survive_anything() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds =
        number("CLUSTER_SEED").map_or(0..number("CLUSTER_TRANSACTION_SEEDS").unwrap_or(20), |seed| seed..seed + 1);
    let (mut committed, mut failed) = (0, Vec::new());
    for seed in seeds {
        match history(seed) {
            Ok(transactions) => committed += transactions,
            Err(_) => failed.push(seed),
        }
    }
    eprintln!("{committed} transactions were committed");
    assert!(failed.is_empty(), "repeat one of {failed:?} with CLUSTER_SEED=N cargo test --lib transactions_survive");
    assert!(committed > 0);
}

#[test]
fn old_bugs_of_coordinators_are_found() {
    for bug in [OldBug::LateBatches, OldBug::ForgottenMarkers] {
        let found = (0..100).find(|seed| bug.put_back(|| history(*seed).is_err()) && history(*seed).is_ok());
        eprintln!("{bug:?} is found with the seed {found:?}");
        assert!(found.is_some(), "no history shows {bug:?}");
    }
}
