//! A broker with the real coordinators, on one or two log directories that lose in power failures what was not synced. Producers write records and a group's offsets in
//! transactions. `TRANSACTION_SEEDS` sets the number of histories, and `TRANSACTION_SEED` repeats one.
//!
//! After each power failure: what was answered as committed is there, what was answered as aborted is not, and of each transaction all is there or nothing. No transaction
//! stays open.

use arc_swap::ArcSwap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::memory_store::MemoryStore;
use super::{Random, broker};
use crate::cluster::decide::{brokers, features, no_quota};
use crate::cluster::metadata::record::BrokerState;
use crate::cluster::quorum::quorum_world::Quorum;
use crate::cluster::{Cluster, Delta, MetadataImage};
use crate::config::broker::BrokerConfig;
use crate::config::fixtures::broker as config;
use crate::coordinator::replica_log::ReplicaLog;
use crate::group::GroupCoordinator;
use crate::group::config::GroupConfig;
use crate::group::requests::{CommitPartition, CommitRequest, CommitTopic, FetchRequest, FetchTopic};
use crate::log::append::{BatchInfo, TransactionEnd};
use crate::log::producers::AppendOrigin;
use crate::log::read::ReadRange;
use crate::metrics::Registry;
use crate::peers::brokers::Brokers;
use crate::peers::leader::LeaderChannel;
use crate::peers::link::Links;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::replica::manager::ReplicaOptions;
use crate::replica::partition::Acks;
use crate::replica::{Partition, ReplicaManager};
use crate::security::dial::Dialer;
use crate::store::RecordStore;
use crate::transaction::markers::Markers;
use crate::transaction::state::{End, Partitions, Producer};
use crate::transaction::{TransactionCoordinator, TransactionMetrics};
use crate::types::budget::Budget;
use crate::types::topic_name::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::types::{Clock, SystemClock};

const NODE: i32 = 1;
const TOPIC: &str = "records";
const PARTITIONS: i32 = 3;
const PRODUCERS: u64 = 4;
const POWER_FAILURES: usize = 4;
/// Transactions that their producers have left are aborted by then.
const ALL_ENDS_WITHIN: Duration = Duration::from_secs(60);

/// A transaction, as its client saw it.
#[derive(Clone, Debug)]
struct Seen {
    producer: u64,
    /// The timestamp of its records, and the offset of its group.
    value: i64,
    partitions: BTreeSet<i32>,
    has_offsets: bool,
    /// Whether it was committed, if the client knows.
    answered: Option<bool>,
}

/// Goes with tokio's time, which is paused.
struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn wall_ms(&self) -> i64 {
        1_700_000_000_000 + i64::try_from(self.0.elapsed().as_millis()).expect("short")
    }
}

struct Node {
    cluster: Arc<Cluster>,
    replicas: Arc<ReplicaManager>,
    groups: Arc<GroupCoordinator>,
    transactions: Arc<TransactionCoordinator>,
    tasks: Mutex<JoinSet<()>>,
}

impl Node {
    async fn start(quorum: &Quorum, stores: &[Arc<MemoryStore>], config: &Arc<BrokerConfig>) -> Arc<Self> {
        quorum.up(NODE).await;
        let cluster = quorum.leader().await;
        let incarnation_id = cluster.incarnation_id();
        let state = BrokerState { incarnation_id, features: features::supported(), ..broker(NODE, 0) };
        let registered = cluster.propose(move |image| brokers::register_own(image, &state)).await;
        registered.expect("a quorum").expect("registered");
        let defaults = Arc::clone(&config.topic_defaults);
        let current = Arc::new(ArcSwap::new(Arc::clone(config)));
        let options = ReplicaOptions {
            lease: cluster.lease(),
            broker_id: NODE,
            incarnation_id,
            stores: stores.iter().map(|store| Arc::clone(store) as Arc<dyn RecordStore>).collect(),
            resolve_config: Arc::new(move |_, _| Arc::clone(&defaults)),
            config: Arc::clone(&current),
            sync_sole_replica: true,
            lag_time_max: Duration::from_secs(30),
            metrics: Registry::new(),
        };
        let replicas = Arc::new(ReplicaManager::open(options).expect("stores in memory"));
        let dialer = Arc::new(Dialer::plaintext());
        let quorum_leader = Arc::new(LeaderChannel {
            cluster: Arc::clone(&cluster),
            links: Arc::new(Links::new("node".to_owned(), Arc::clone(&dialer))),
            broker_dialer: dialer,
        });
        let log = ReplicaLog {
            topic: GROUP_METADATA_TOPIC,
            config: current,
            quorum_leader: Arc::clone(&quorum_leader),
            replicas: Arc::clone(&replicas),
            load_memory: Budget::new(1 << 30),
        };
        let clock = Arc::clone(&quorum.clock);
        let groups = GroupCoordinator::new(GroupConfig::from(&**config), Arc::new(log.clone()), Arc::clone(&clock));
        let groups = Arc::new(groups);
        let markers = Markers {
            replicas: Arc::clone(&replicas),
            groups: Arc::clone(&groups),
            brokers: Brokers::new(&quorum_leader, NODE, "PLAINTEXT"),
            others: Box::new(Brokers::new(&quorum_leader, NODE, "PLAINTEXT")),
            unfinished: Mutex::default(),
        };
        let log = Arc::new(ReplicaLog { topic: TRANSACTION_STATE_TOPIC, ..log });
        let transactions =
            TransactionCoordinator::new(markers, config, log, clock, TransactionMetrics::new(&Registry::new()));
        let node = Arc::new(Self { cluster, replicas, groups, transactions, tasks: Mutex::default() });
        let (image, mut subscription) = node.cluster.subscribe();
        node.follow(&image, &Delta::between(&MetadataImage::default(), &image)).await;
        subscription.acknowledge(image.offset());
        let following = Arc::clone(&node);
        node.tasks.lock().spawn(async move {
            loop {
                let next = subscription.next().await;
                following.follow(&next.image, &next.delta).await;
                subscription.acknowledge(next.image.offset());
            }
        });
        node
    }

    async fn follow(&self, image: &Arc<MetadataImage>, delta: &Delta) {
        self.replicas.apply(image, delta).await;
        self.groups.environment().follow(Arc::clone(image), delta);
        let led = |topic: &str| {
            let states = image.topic(topic).into_iter().flat_map(|topic| (0..).zip(topic.partitions.iter()));
            let led = states.filter(|(_, state)| state.leader == NODE);
            led.map(|(partition, state)| (partition, state.leader_epoch)).collect::<Vec<_>>()
        };
        led(GROUP_METADATA_TOPIC).into_iter().for_each(|(partition, epoch)| self.groups.lead(partition, epoch));
        led(TRANSACTION_STATE_TOPIC)
            .into_iter()
            .for_each(|(partition, epoch)| self.transactions.lead(partition, epoch));
    }

    async fn create_topics(&self, config: &Arc<BrokerConfig>) {
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
            .with_num_partitions(PARTITIONS)
            .with_replication_factor(1);
        let created = self.cluster.create_topics(vec![topic], Arc::clone(config), false, no_quota()).await;
        let (results, offset) = created.expect("a quorum");
        assert_eq!(results.expect("results")[0].error_code, 0);
        self.cluster.wait_published(offset).await;
        self.transactions.ensure_topic().await.expect("created");
        self.groups.ensure_topic().await.expect("created");
    }

    fn partition(&self, index: i32) -> Arc<Partition> {
        let topic_id = self.cluster.image().topic_id(TOPIC).expect("the topic");
        self.replicas.hosted(topic_id, index).expect("the partition")
    }

    fn commit_request(&self, producer: u64, value: i64) -> CommitRequest {
        let partitions = vec![CommitPartition { index: 0, offset: value, leader_epoch: -1, metadata: "".into() }];
        let topic_id = self.cluster.image().topic_id(TOPIC).expect("the topic");
        CommitRequest {
            group_id: group(producer),
            member_id: "".into(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            version: 5,
            passes_epochs_on: false,
            topics: vec![CommitTopic { name: TOPIC.into(), topic_id, partitions }],
        }
    }

    /// The offset that a producer's group has, -1 if there is none.
    async fn offset(&self, producer: u64) -> Result<i64, ResponseError> {
        let topic_id = self.cluster.image().topic_id(TOPIC).expect("the topic");
        let asked = vec![FetchTopic { name: TOPIC.into(), topic_id, partitions: vec![0] }];
        let request = FetchRequest::from_outside(Some(asked), true);
        let fetched = self.groups.fetch_offsets(&group(producer), request).await?;
        let partition = &fetched[0].partitions[0];
        partition.error.map_or(Ok(partition.offset), Err)
    }
}

fn group(producer: u64) -> Arc<str> {
    format!("group-{producer}").into()
}

/// A client that runs one transaction after the other, until the power fails.
struct Client {
    node: Arc<Node>,
    number: u64,
    seen: Arc<Mutex<Vec<Seen>>>,
    random: Random,
    /// Of the transaction protocol.
    version: i16,
}

impl Client {
    async fn run(mut self) {
        let id: Arc<str> = format!("producer-{}", self.number).into();
        loop {
            let Ok(mut producer) = self.node.transactions.begin(&id, None, 1000).await else {
                sleep(Duration::from_millis(20)).await;
                continue;
            };
            while let Some(next) = self.transact(&id, producer).await {
                if self.version < 2 {
                    // With the same epoch, its sequence numbers would have to go on.
                    break;
                }
                producer = next;
            }
        }
    }

    /// Runs a transaction. Returns who the producer is then, or `None` if something has failed.
    async fn transact(&mut self, id: &Arc<str>, producer: Producer) -> Option<Producer> {
        let partitions: BTreeSet<i32> = (0..PARTITIONS).filter(|_| self.random.once_in(2)).collect();
        let has_offsets = partitions.is_empty() || self.random.once_in(3);
        let place = {
            let mut seen = self.seen.lock();
            let value = 1 + i64::try_from(seen.len()).expect("few");
            let (partitions, producer) = (partitions.clone(), self.number);
            seen.push(Seen { producer, value, partitions, has_offsets, answered: None });
            seen.len() - 1
        };
        let value = 1 + i64::try_from(place).expect("few");
        for index in partitions {
            for sequence in 0..=i32::try_from(self.random.below(2)).expect("small") {
                self.append(id, producer, index, (value, sequence)).await?;
            }
        }
        if has_offsets {
            let partition = self.node.groups.partition_for(&group(self.number));
            let of_group: Partitions = [(GROUP_METADATA_TOPIC.into(), [partition].into())].into();
            let verify = || self.node.transactions.add(id, producer, of_group.clone(), self.version);
            let request = self.node.commit_request(self.number, value);
            let committed = self.node.groups.commit_transactional_offsets(producer, request, verify).await.ok()?;
            committed[0].partitions[0].1.is_none().then_some(())?;
        }
        let commit = !self.random.once_in(4);
        let end = End { producer, commit, version: self.version };
        loop {
            match self.node.transactions.end(id, end).await {
                Ok(next) => {
                    self.seen.lock()[place].answered = Some(commit);
                    return Some(next);
                }
                Err(ResponseError::ConcurrentTransactions) => {}
                Err(_) => return None,
            }
        }
    }

    async fn append(&self, id: &Arc<str>, producer: Producer, index: i32, record: (i64, i32)) -> Option<()> {
        let (value, sequence) = record;
        let partition = self.node.partition(index);
        let ask = || partition.log().transaction_guard(producer.id, producer.epoch, sequence).ok();
        let mut guard = ask()?;
        while guard.is_some() {
            let added = [(TOPIC.into(), [index].into())].into();
            self.node.transactions.add(id, producer, added, self.version).await.ok()?;
            // The marker of the transaction before takes the permission away.
            let before = std::mem::replace(&mut guard, ask()?);
            if guard == before {
                break;
            }
        }
        let mut batch = BatchBuilder::default().producer(producer.id, producer.epoch, sequence).transactional(true);
        batch.add(value, Some(b"key"), Some(b"value"), &[]);
        let records = batch.build().expect("a batch");
        let header = BatchView::parse(&records).expect("a batch").header;
        let info = BatchInfo { guard, ..BatchInfo::new(0, &header, None) };
        let appended = partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None);
        appended.ok()?.1.done().await.ok()
    }
}

/// What a consumer of committed records reads.
fn committed(partition: &Partition) -> BTreeSet<i64> {
    let (log, end_offset) = (partition.log(), partition.last_stable_offset());
    let (max_bytes, most_bytes) = (1 << 30, 1 << 30);
    let range = ReadRange { from_offset: 0, end_offset, max_bytes, at_least_one: true, most_bytes };
    let records = log.try_read(&range).expect("in memory").expect("readable");
    let aborted = log.aborted_between(0, end_offset).expect("rows");
    let batches = records.pieces.iter().flat_map(|piece| Batches::new(piece)).map(|batch| batch.expect("batch").header);
    let batches = batches.filter(|header| !header.attributes.is_control());
    let is_aborted = |offset, id| {
        aborted.iter().any(|one| one.producer_id == id && (one.first_offset..one.last_offset).contains(&offset))
    };
    batches
        .filter(|header| !is_aborted(header.base_offset, header.producer_id))
        .map(|header| header.max_timestamp_ms)
        .collect()
}

/// Waits until no transaction is open.
async fn all_ended(node: &Node) {
    let deadline = Instant::now() + ALL_ENDS_WITHIN;
    loop {
        let mut open = Vec::new();
        for index in 0..PARTITIONS {
            let partition = node.partition(index);
            let ends = (partition.last_stable_offset(), partition.high_watermark());
            if ends.0 < ends.1 {
                open.push(format!("{TOPIC}-{index} {ends:?}: {:?}", partition.log().producers()));
            }
        }
        for producer in 0..PRODUCERS {
            open.extend(node.offset(producer).await.err().map(|error| format!("{}: {error:?}", group(producer))));
        }
        if open.is_empty() {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "a transaction is open for ever: {open:#?} {:?}",
            node.transactions.list().await
        );
        sleep(Duration::from_millis(100)).await;
    }
}

async fn check(node: &Node, seen: &[Seen]) {
    let readable: Vec<_> = (0..PARTITIONS).map(|index| committed(&node.partition(index))).collect();
    for producer in 0..PRODUCERS {
        let offset = node.offset(producer).await.expect("an offset");
        let of_producer = seen.iter().filter(|one| one.producer == producer);
        let mut last_offset = -1;
        for one in of_producer {
            let there: BTreeSet<bool> =
                one.partitions.iter().map(|index| readable[*index as usize].contains(&one.value)).collect();
            assert!(there.len() < 2, "only a part is there of {one:?}");
            // Without records, only the offset tells.
            let is_there = there.first().copied().unwrap_or(offset >= one.value && one.answered != Some(false));
            assert!(one.answered.is_none_or(|answered| answered == is_there), "{one:?}, there: {is_there}, {offset}");
            if is_there && one.has_offsets {
                last_offset = one.value;
            }
        }
        assert_eq!(offset, last_offset, "the group of producer {producer}: {seen:#?}");
    }
}

/// `kafka-transactions abort` takes any coordinator epoch.
#[tokio::test(start_paused = true)]
async fn a_coordinator_epoch_that_never_was_keeps_no_transaction_open() {
    let config = Arc::new(config(&[("transaction.state.log.num.partitions", "1")]).unwrap());
    let mut quorum = Quorum::new(1, 1);
    quorum.features = levels();
    quorum.clock = Arc::new(SimulatedClock(Instant::now()));
    let stores = [Arc::new(MemoryStore::simulated(1))];
    let mut node = Node::start(&quorum, &stores, &config).await;
    node.create_topics(&config).await;
    let id: Arc<str> = "producer".into();
    let new_client = |node: &Arc<Node>| Client {
        node: Arc::clone(node),
        number: 0,
        seen: Arc::default(),
        random: Random::new(1),
        version: 2,
    };
    let mut client = new_client(&node);
    let mut producer = loop {
        match node.transactions.begin(&id, None, 60_000).await {
            Ok(producer) => break producer,
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    };
    for coordinator_epoch in [1000, 2000] {
        client.append(&id, producer, 0, (7, 0)).await.unwrap();
        let marker =
            EndMarker { producer_id: producer.id, producer_epoch: producer.epoch, coordinator_epoch, committed: false };
        let end = TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false };
        node.partition(0).append_marker(end, Acks::All, SystemClock.wall_ms()).unwrap().done().await.unwrap();
        for _ in 0..3 {
            producer = node.transactions.end(&id, End { producer, commit: true, version: 2 }).await.unwrap();
            client.append(&id, producer, 0, (8, 0)).await.unwrap();
        }
        producer = node.transactions.end(&id, End { producer, commit: true, version: 2 }).await.unwrap();
        all_ended(&node).await;
        // The next coordinator does not know the higher epoch either.
        node = restarted(&quorum, &node, &stores, &config).await;
        client = new_client(&node);
        while node.transactions.describe(&id).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    }
    assert_eq!(committed(&node.partition(0)).into_iter().collect::<Vec<_>>(), [8]);
}

fn levels() -> BTreeMap<Arc<str>, i16> {
    features::SUPPORTED.iter().map(|(name, _, highest)| (Arc::from(*name), *highest)).collect()
}

/// The next process with these log directories.
async fn restarted(quorum: &Quorum, node: &Node, stores: &[Arc<MemoryStore>], config: &Arc<BrokerConfig>) -> Arc<Node> {
    node.tasks.lock().abort_all();
    node.transactions.shutdown();
    node.groups.shutdown();
    quorum.down(NODE).await;
    Node::start(quorum, stores, config).await
}

/// Runs one history. Returns the number of committed transactions.
async fn run(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let mut quorum = Quorum::new(1, seed);
    quorum.features = levels();
    quorum.clock = Arc::new(SimulatedClock(Instant::now()));
    let directories = 1 + seed % 2;
    let mut stores: Vec<_> =
        (0..directories).map(|number| Arc::new(MemoryStore::simulated(seed * 2 + number))).collect();
    let settings = [
        ("transaction.state.log.num.partitions", "2"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000"),
    ];
    let config = Arc::new(config(&settings).expect("settings"));
    let seen: Arc<Mutex<Vec<Seen>>> = Arc::default();
    let mut node = Node::start(&quorum, &stores, &config).await;
    node.create_topics(&config).await;
    for _ in 0..POWER_FAILURES {
        let mut clients = JoinSet::new();
        for number in 0..PRODUCERS {
            let (node, seen, random) = (Arc::clone(&node), Arc::clone(&seen), Random::new(random.next()));
            clients.spawn(Client { node, number, seen, random, version: if number % 2 == 0 { 2 } else { 0 } }.run());
        }
        sleep(Duration::from_millis(random.below(600))).await;
        // All log directories at the same moment.
        stores = stores.iter().map(|store| Arc::new(store.after_power_failure())).collect();
        if let Some(ended) = clients.try_join_next() {
            ended.expect("a client ends only when it has found an error");
        }
        clients.shutdown().await;
        node = restarted(&quorum, &node, &stores, &config).await;
        all_ended(&node).await;
        let seen = seen.lock().clone();
        check(&node, &seen).await;
    }
    node.tasks.lock().abort_all();
    quorum.down(NODE).await;
    let seen = seen.lock();
    seen.iter().filter(|one| one.answered == Some(true)).count()
}

#[test]
fn no_power_failure_tears_a_transaction() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("TRANSACTION_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TRANSACTION_SEEDS").unwrap_or(10),
    };
    let mut committed = 0;
    for seed in seeds {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let history = async { timeout(Duration::from_secs(3600), run(seed)).await.expect("it ends") };
        let history = std::panic::AssertUnwindSafe(|| runtime.expect("runtime").block_on(history));
        match std::panic::catch_unwind(history) {
            Ok(transactions) => committed += transactions,
            Err(error) => {
                eprintln!("repeat it with TRANSACTION_SEED={seed} cargo test --lib sim::transactions");
                std::panic::resume_unwind(error);
            }
        }
    }
    assert!(committed > 0, "nothing was ever committed");
}
