//! Each machine goes back to another moment of two transactions, and the cluster sees only a power failure.
//! `LOST_END_SEEDS` sets the number of random histories.
//!
//! A transaction ends the same way in both partitions, and as it was decided if any log still shows that.

use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;

use super::*;
use crate::cluster::decide::reassignments::{self, Permissions, Reassignment};
use crate::cluster::metadata::record::Record;
use crate::cluster::{ConfigResource, Decision};
use crate::log::removal::Reason;
use crate::transaction::state::Producer;
use crate::transaction::traces::is_inherited;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;

/// The moments of the first transaction. Those of the second are `NEXT` later.
const WRITTEN: usize = 0;
const DECIDED: usize = 1;
const COMPLETE: usize = 2;
const NEXT: usize = 3;

/// The usual topic of the simulation grows to three replicas.
const ORDERS: &str = "orders";
const ID: &str = "shop";
const TIMEOUT_MS: i32 = 15_000;
/// Enough for the timeout, and for the checks of hanging transactions.
const ENDS_WITHIN_SECONDS: usize = 60;

/// The replicas of `__transaction_state`, and of the two partitions.
type Layout = [&'static [BrokerId]; 3];
const APART: Layout = [&[1], &[2], &[3]];
const REPLICATED_RECORDS: Layout = [&[1], &[2, 3], &[1, 2]];
const REPLICATED_STATE: Layout = [&[1, 2], &[2], &[3]];

/// What the producer does afterwards.
#[derive(Clone, Copy, Debug)]
enum Then {
    Vanishes,
    /// It has been away for so long that the partitions have forgotten it.
    Expires,
    /// The same, and retention has deleted its markers.
    ExpiresWithMarkers,
    /// It vanishes. It had no receipts, as on a single broker that has just become a cluster.
    LeavesNoReceipts,
    /// It vanishes. Brokers 1 and 2 restart before any survey, and broker 3 comes back after the timeout.
    OutlastsRestarts,
    /// It vanishes. At first, broker 2 cannot read its records.
    MeetsFailingReads,
    /// It vanishes. Before the coordinator is back, the first partition loses its records to retention and moves.
    MeetsFreshCopy,
    Restarts,
    GoesOn,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    layout: Layout,
    /// Where each broker goes back to.
    moments: [usize; 3],
    version: i16,
    /// Commits and aborts take turns.
    first_commits: bool,
    then: Then,
}

impl Case {
    fn random(seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            layout: [APART, APART, REPLICATED_RECORDS, REPLICATED_STATE][random.below(4) as usize],
            moments: BROKERS.map(|_| random.below(2 * NEXT as u64) as usize),
            version: if random.once_in(3) { EPOCH_PER_TRANSACTION } else { 0 },
            first_commits: random.once_in(2),
            then: [Then::Vanishes, Then::Restarts, Then::GoesOn][random.below(3) as usize],
        }
    }

    fn commits(&self, number: usize) -> bool {
        self.first_commits == number.is_multiple_of(2)
    }

    fn last_moment(&self) -> usize {
        self.moments.into_iter().max().expect("three")
    }

    fn keeps_decision(&self, number: usize) -> bool {
        let has_decision = |id: &BrokerId| self.moments[*id as usize - 1] >= number * NEXT + DECIDED;
        self.last_moment() >= number * NEXT + COMPLETE || self.layout[0].iter().any(has_decision)
    }
}

async fn retry<T>(request: impl AsyncFn() -> Option<T>) -> Option<T> {
    for _ in 0..50 {
        if let Ok(Some(answer)) = timeout(REQUEST_TIMEOUT, request()).await {
            return Some(answer);
        }
        sleep(PAUSE).await;
    }
    None
}

async fn create(world: &World, name: &'static str, partitions: &[&[BrokerId]]) -> Uuid {
    let assignments = (0..).zip(partitions).map(|(index, replicas)| {
        let brokers = replicas.iter().map(|id| (*id).into()).collect();
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(brokers)
    });
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(name)))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignments.collect());

    let config = Arc::new(BrokerConfig::new(Settings::default()).expect("defaults"));
    let created = retry(async || {
        let leader = world.quorum.leader().await;
        let _ = leader.create_topics(vec![topic.clone()], Arc::clone(&config), false, no_quota()).await;
        leader.image().topic_id(name)
    });
    created.await.expect("the topic is not created")
}

fn leader_of(nodes: &Nodes, topic: &str, partition: i32) -> Option<Node> {
    let image = nodes.running(1)?.process.cluster.image();
    nodes.running(image.topic(topic)?.partition(partition)?.leader)
}

fn coordinator(nodes: &Nodes) -> Option<Arc<TransactionCoordinator>> {
    Some(leader_of(nodes, TRANSACTION_STATE_TOPIC, 0)?.coordinator)
}

/// Writes the number of each transaction into both partitions.
struct Writer {
    nodes: Arc<Nodes>,
    version: i16,
    producer: Producer,
    sequence: i32,
}

impl Writer {
    async fn start(nodes: &Arc<Nodes>, version: i16) -> Self {
        Self::start_with_timeout(nodes, version, TIMEOUT_MS).await
    }

    async fn start_with_timeout(nodes: &Arc<Nodes>, version: i16, timeout_ms: i32) -> Self {
        let producer = retry(async || coordinator(nodes)?.begin(&ID.into(), None, timeout_ms).await.ok()).await;
        Self { nodes: Arc::clone(nodes), version, producer: producer.expect("no producer id"), sequence: 0 }
    }

    async fn produce(&self, index: i32, number: usize) -> Option<()> {
        let Self { version, producer, sequence, .. } = *self;
        let sent = Sent { id: ID.into(), version, producer, partition: index, sequence, value: number as i64 };
        let partitions: Partitions = [(ORDERS.into(), [index].into())].into();
        coordinator(&self.nodes)?.add(&sent.id, producer, partitions.clone(), version).await.ok()?;

        let leader = leader_of(&self.nodes, ORDERS, index)?;
        let partition = leader.process.replicas.hosted(self.nodes.topic_id, index).ok()?;
        let guard = partition.log().transaction_guard(producer.id, producer.epoch, sequence).ok()?;
        if guard.is_some() || is_inherited(&partition, producer.id) {
            leader.coordinator.end_older(ID, producer, &partitions).await.ok()?;
        }
        sent.append(&partition, guard).await
    }

    async fn write(&mut self, number: usize) -> Option<()> {
        for index in 0..PARTITIONS {
            retry(async || self.produce(index, number).await).await?;
        }
        self.sequence += 1;
        Some(())
    }

    async fn end(&mut self, commit: bool) -> Option<()> {
        let end = End { producer: self.producer, commit, version: self.version };
        let next = retry(async || coordinator(&self.nodes)?.end(&ID.into(), end).await.ok()).await?;
        if std::mem::replace(&mut self.producer, next) != next {
            self.sequence = 0;
        }
        Some(())
    }
}

async fn go_back(world: &mut World, writer: &mut Writer, case: Case) {
    let mut disks = BTreeMap::new();
    for moment in 0..=case.last_moment() {
        match moment % NEXT {
            WRITTEN => writer.write(moment / NEXT).await.expect("written"),
            DECIDED => writer.end(case.commits(moment / NEXT)).await.expect("decided"),
            _ => sleep(Duration::from_secs(1)).await,
        }
        if matches!(case.then, Then::Expires | Then::ExpiresWithMarkers) && moment == case.last_moment() {
            for (.., partition) in world.hosted() {
                partition.log().expire_producers(i64::MAX, 0).expect("in memory");
                if matches!(case.then, Then::ExpiresWithMarkers) {
                    let log = partition.log();
                    log.advance_start_offset(log.end_offset(), Reason::Retention).await.expect("in memory");
                }
            }
            world.settle();
        }
        for (id, _) in BROKERS.into_iter().zip(case.moments).filter(|(_, own)| *own == moment) {
            disks.insert(id, world.machines.lock()[&id].copy_of_running());
        }
    }

    for id in BROKERS {
        world.kill(id).await;
    }
    *world.machines.lock() = disks;
    if matches!(case.then, Then::OutlastsRestarts) {
        world.start(1).await;
        world.start(2).await;
        restart_without_third(world, &writer.nodes).await;
    }
    if matches!(case.then, Then::MeetsFreshCopy) {
        move_emptied_partition(world).await;
    }
    for id in BROKERS {
        world.start(id).await;
    }
    let disks = world.machines.lock()[&2].disks();
    disks.iter().for_each(|disk| disk.lack_descriptors(matches!(case.then, Then::MeetsFailingReads)));
    start_ending_hanging(&writer.nodes);
    if matches!(case.then, Then::MeetsFailingReads) {
        sleep(Duration::from_secs(30)).await;
        disks.iter().for_each(|disk| disk.lack_descriptors(false));
    }
}

fn start_ending_hanging(nodes: &Arc<Nodes>) {
    nodes.start_coordinators();
    for Node { process, coordinator } in nodes.known.lock().values() {
        process.tasks.lock().spawn(process.life.run(Arc::clone(coordinator).end_hanging()));
    }
}

/// From broker 2 to broker 3.
async fn move_emptied_partition(world: &mut World) {
    world.start(2).await;
    world.start(3).await;
    sleep(HEALS_WITHIN).await;
    for (.., partition) in world.hosted().into_iter().filter(|(_, index, _)| *index == 0) {
        let log = partition.log();
        log.advance_start_offset(log.end_offset(), Reason::Retention).await.expect("in memory");
    }

    let decide = |image: &MetadataImage| {
        let wish = Reassignment { topic: ORDERS.to_owned(), partition: 0, replicas: Some([3].into_iter().collect()) };
        reassignments::alter(image, &[wish], &Permissions { replication_factor: true, unclean: &|_| false })
    };
    world.quorum.leader().await.propose(decide).await.expect("a quorum");
    sleep(HEALS_WITHIN).await;
    assert!(world.hosted().iter().all(|(host, ..)| *host == 3), "it has not moved");
}

async fn restart_without_third(world: &mut World, nodes: &Arc<Nodes>) {
    for id in [1, 2] {
        sleep(HEALS_WITHIN).await;
        world.stop(id).await;
        world.start(id).await;
    }

    nodes.start_coordinators();
    sleep(2 * HEALS_WITHIN).await;
    assert!(coordinator(nodes).is_some(), "nobody could have aborted the transaction");
}

fn has_ended(world: &World) -> bool {
    let hosted = world.hosted();
    let is_led = |index| hosted.iter().any(|(_, own, one)| *own == index && one.check_leader(-1).is_ok());
    (0..PARTITIONS).all(is_led) && hosted.iter().all(|(.., one)| one.last_stable_offset() == one.log().end_offset())
}

async fn wait_for_ends(world: &World) {
    for _ in 0..ENDS_WITHIN_SECONDS {
        sleep(Duration::from_secs(1)).await;
        if has_ended(world) {
            break;
        }
    }
}

fn check(world: &World, case: Case) {
    let decided = (0..2).filter(|number| case.keeps_decision(*number));
    let mut outcomes: BTreeMap<i64, bool> = decided.map(|number| (number as i64, case.commits(number))).collect();
    for (_, index, partition) in world.hosted() {
        let numbers = values(&partition, i64::MAX);
        for (offset, read) in stable(&partition) {
            let expected = *outcomes.entry(numbers[&offset]).or_insert(read.is_some());
            assert_eq!(read.is_some(), expected, "the outcome at {index}/{offset} is wrong: {case:?}");
        }
    }
}

async fn start(layout: Layout) -> (World, Arc<Nodes>) {
    let mut world = World::switched_off(1);
    for id in BROKERS {
        world.start(id).await;
    }
    sleep(Duration::from_secs(3)).await;
    world.topic_id = create(&world, ORDERS, &layout[1..]).await;
    create(&world, TRANSACTION_STATE_TOPIC, &layout[..1]).await;
    let nodes = Nodes::new(&world, TRANSACTION_STATE_TOPIC);
    nodes.start_coordinators();
    (world, nodes)
}

/// Returns whether all transactions have ended without a person.
async fn play(case: Case) -> bool {
    let (mut world, nodes) = start(case.layout).await;

    let history = async {
        let mut writer = Writer::start(&nodes, case.version).await;
        go_back(&mut world, &mut writer, case).await;
        writer
    };
    let mut writer = match case.then {
        Then::LeavesNoReceipts => OldBug::LogsNeverCompared.put_back_during(history).await,
        _ => history.await,
    };
    let last = case.last_moment() / NEXT;
    match case.then {
        Then::Vanishes | Then::Expires | Then::ExpiresWithMarkers | Then::LeavesNoReceipts => {}
        Then::OutlastsRestarts | Then::MeetsFailingReads | Then::MeetsFreshCopy => {}
        Then::GoesOn if case.last_moment().is_multiple_of(NEXT) => {
            writer.end(case.commits(last)).await;
        }
        Then::GoesOn | Then::Restarts => {
            if matches!(case.then, Then::Restarts) {
                writer = Writer::start(&nodes, case.version).await;
            }
            let is_written = writer.write(last + 1).await.is_some();
            writer.end(is_written && case.commits(last + 1)).await;
        }
    }

    wait_for_ends(&world).await;
    check(&world, case);

    let has_ended = has_ended(&world);
    for id in BROKERS {
        world.kill(id).await;
    }
    has_ended
}

/// `None` if a transaction has ended wrongly.
fn ends_alone(case: Case) -> Option<bool> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.expect("runtime").block_on(play(case)))).ok()
}

#[test]
fn a_search_for_the_marker_of_a_lost_decision_outlasts_failed_reads() {
    let (moments, then) = ([WRITTEN, COMPLETE, WRITTEN], Then::MeetsFailingReads);
    assert_eq!(ends_alone(Case { layout: APART, moments, version: 2, first_commits: true, then }), Some(true));
}

#[test]
fn a_lost_marker_or_decision_is_restored_from_the_other_logs() {
    let cases = [
        (APART, [COMPLETE, WRITTEN, COMPLETE], 0, false, Then::GoesOn),
        (REPLICATED_RECORDS, [COMPLETE, WRITTEN, WRITTEN], 0, false, Then::GoesOn),
        (APART, [NEXT, WRITTEN, NEXT], 0, true, Then::Restarts),
        (APART, [NEXT, WRITTEN, NEXT], 2, false, Then::GoesOn),
        (REPLICATED_STATE, [WRITTEN, WRITTEN, COMPLETE], 0, true, Then::Restarts),
        (APART, [WRITTEN, COMPLETE, WRITTEN], 2, true, Then::Vanishes),
        (APART, [WRITTEN, COMPLETE, WRITTEN], 0, true, Then::Expires),
        (REPLICATED_STATE, [WRITTEN, WRITTEN, COMPLETE], 0, true, Then::OutlastsRestarts),
    ];
    let cases = cases.map(|(layout, moments, version, first_commits, then)| Case {
        layout,
        moments,
        version,
        first_commits,
        then,
    });

    let with_bug = cases.map(|case| OldBug::LogsNeverCompared.put_back(|| ends_alone(case)));
    eprintln!("with the old bug: {with_bug:?}");
    assert!(with_bug.contains(&None));
    assert_eq!(cases.map(ends_alone), cases.map(|_| Some(true)));
}

#[test]
fn a_person_decides_if_no_log_shows_the_outcome_any_more() {
    for (moments, version, then) in [
        ([WRITTEN, COMPLETE, WRITTEN], 0, Then::ExpiresWithMarkers),
        ([WRITTEN, COMPLETE, WRITTEN], 2, Then::ExpiresWithMarkers),
        ([WRITTEN, COMPLETE, WRITTEN], 0, Then::MeetsFreshCopy),
        ([WRITTEN, COMPLETE, WRITTEN], 2, Then::MeetsFreshCopy),
        ([WRITTEN, COMPLETE, WRITTEN], 0, Then::LeavesNoReceipts),
        ([DECIDED, NEXT, NEXT + COMPLETE], 0, Then::LeavesNoReceipts),
    ] {
        let case = Case { layout: APART, moments, version, first_commits: true, then };
        assert_eq!(ends_alone(case), Some(false), "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_person_decides_if_the_only_marker_may_have_been_in_a_deleted_topic() {
    let (mut world, nodes) = start([&[1], &[2], &[2]]).await;
    let with_marker = create(&world, "invoices", &[&[3]]).await;
    let mut writer = Writer::start(&nodes, EPOCH_PER_TRANSACTION).await;
    writer.write(0).await.expect("written");
    let undecided = [1, 2].map(|id| (id, world.copy_of(id)));

    let invoices: Partitions = [("invoices".into(), [0].into())].into();
    let added = coordinator(&nodes).expect("one").add(&ID.into(), writer.producer, invoices, writer.version).await;
    added.expect("added");
    writer.end(true).await.expect("committed");
    sleep(Duration::from_secs(1)).await;
    for id in BROKERS {
        world.kill(id).await;
    }
    world.machines.lock().extend(undecided);
    world.start(1).await;
    world.start(2).await;
    start_ending_hanging(&nodes);
    sleep(HEALS_WITHIN).await;

    let deleted = move |_: &_| Decision { records: vec![Record::TopicDeleted { id: with_marker }], reply: () };
    world.quorum.leader().await.propose(deleted).await.expect("deleted");
    wait_for_ends(&world).await;
    assert!(coordinator(&nodes).is_some() && !has_ended(&world), "the committed transaction is aborted");

    // Offline partitions would not have ended either.
    let is_led_and_open =
        |one: &Partition| one.check_leader(-1).is_ok() && one.last_stable_offset() < one.high_watermark();
    assert_eq!(world.hosted().iter().filter(|(.., one)| is_led_and_open(one)).count(), PARTITIONS as usize);
}

#[tokio::test(start_paused = true)]
async fn a_person_decides_if_a_topic_of_the_producer_was_replaced_before_the_survey() {
    let (mut world, nodes) = start([&[1], &[2], &[2]]).await;
    let with_marker = create(&world, "invoices", &[&[3]]).await;
    let add_invoices = async |writer: &Writer| {
        let invoices: Partitions = [("invoices".into(), [0].into())].into();
        let added = coordinator(&nodes).expect("one").add(&ID.into(), writer.producer, invoices, writer.version).await;
        added.expect("added");
    };
    // Only older clients get receipts.
    let mut writer = Writer::start(&nodes, 0).await;
    add_invoices(&writer).await;
    writer.end(true).await.expect("committed");
    sleep(Duration::from_secs(1)).await;

    writer.write(0).await.expect("written");
    add_invoices(&writer).await;
    let undecided = [1, 2].map(|id| (id, world.copy_of(id)));
    writer.end(true).await.expect("committed");
    sleep(Duration::from_secs(1)).await;

    let deleted = move |_: &_| Decision { records: vec![Record::TopicDeleted { id: with_marker }], reply: () };
    world.quorum.leader().await.propose(deleted).await.expect("deleted");
    create(&world, "invoices", &[&[3]]).await;
    for id in BROKERS {
        world.kill(id).await;
    }
    world.machines.lock().extend(undecided);
    for id in BROKERS {
        world.start(id).await;
    }
    start_ending_hanging(&nodes);

    wait_for_ends(&world).await;
    assert!(coordinator(&nodes).is_some() && !has_ended(&world), "the committed transaction is aborted");
}

#[test]
fn logs_that_lose_nothing_need_no_person() {
    for (moment, then) in [(NEXT, Then::Restarts), (NEXT + DECIDED, Then::GoesOn)] {
        let case = Case { layout: APART, moments: [moment; 3], version: 0, first_commits: true, then };
        assert_eq!(ends_alone(case), Some(true), "{case:?}");
    }
}

#[test]
fn no_transaction_ends_wrongly_wherever_the_logs_end() {
    let seeds = std::env::var("LOST_END_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(12);
    let results: Vec<_> = (0..seeds).map(Case::random).map(|case| (case, ends_alone(case))).collect();
    for (case, _) in results.iter().filter(|(_, result)| *result == Some(false)) {
        eprintln!("waits for a person: {case:?}");
    }
    assert!(results.iter().all(|(_, result)| result.is_some()));
}

/// Returns whether a transaction that nobody has ended is read as committed.
async fn use_epoch_again() -> bool {
    const UNFINISHED: usize = 1;
    let (mut world, nodes) = start(REPLICATED_STATE).await;
    let mut first = Writer::start(&nodes, EPOCH_PER_TRANSACTION).await;
    first.write(0).await.expect("written");
    first.end(true).await.expect("decided");
    sleep(Duration::from_secs(1)).await;

    // Only broker 3 keeps a trace of the second producer.
    let mut disks = BTreeMap::from([1, 2].map(|id| (id, world.machines.lock()[&id].copy_of_running())));
    let second = Writer::start(&nodes, EPOCH_PER_TRANSACTION).await;
    retry(async || second.produce(1, UNFINISHED).await).await.expect("written");
    disks.insert(3, world.machines.lock()[&3].copy_of_running());
    for id in BROKERS {
        world.kill(id).await;
    }
    *world.machines.lock() = disks;

    world.start(1).await;
    world.start(2).await;
    nodes.start_coordinators();
    sleep(HEALS_WITHIN).await;
    let mut third = Writer::start(&nodes, EPOCH_PER_TRANSACTION).await;
    assert_eq!(third.producer, second.producer);
    retry(async || third.produce(0, 2).await).await.expect("written");
    third.end(true).await.expect("decided");

    restart_without_third(&mut world, &nodes).await;
    third.producer = second.producer;
    third.end(true).await.expect("a repeated EndTxn waits for broker 3");

    retry(async || third.produce(0, 3).await).await.expect("written");
    restart_without_third(&mut world, &nodes).await;
    let is_stable = |partition: &Partition| partition.last_stable_offset() == partition.log().end_offset();
    assert!(world.hosted().iter().all(|(.., one)| is_stable(one)), "a later transaction waits for broker 3");

    world.start(3).await;
    start_ending_hanging(&nodes);
    wait_for_ends(&world).await;
    let (.., partition) = world.hosted().into_iter().find(|(_, index, _)| *index == 1).expect("hosted");
    let numbers = values(&partition, i64::MAX);
    assert!(numbers.values().any(|number| *number == UNFINISHED as i64));
    let is_read =
        stable(&partition).into_iter().any(|(offset, read)| read.is_some() && numbers[&offset] == UNFINISHED as i64);
    for id in BROKERS {
        world.kill(id).await;
    }
    is_read
}

#[tokio::test(start_paused = true)]
async fn an_epoch_that_is_used_again_commits_no_transaction_of_an_offline_partition() {
    assert!(OldBug::ForgottenDoubt.put_back_during(use_epoch_again()).await);
    assert!(!use_epoch_again().await);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_survey_does_not_count_towards_the_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(200);

    for comes_back in [true, false] {
        let (mut world, nodes) = start(APART).await;
        let mut writer = Writer::start_with_timeout(&nodes, EPOCH_PER_TRANSACTION, TIMEOUT.as_millis() as i32).await;
        writer.write(0).await.expect("written");

        let disks = BTreeMap::from(BROKERS.map(|id| (id, world.machines.lock()[&id].copy_of_running())));
        for id in BROKERS {
            world.kill(id).await;
        }
        *world.machines.lock() = disks;
        world.start(1).await;
        world.start(2).await;
        nodes.start_coordinators();
        sleep(2 * TIMEOUT).await;
        restart_without_third(&mut world, &nodes).await;

        world.start(3).await;
        start_ending_hanging(&nodes);
        sleep(TIMEOUT / 4).await;
        assert!(!has_ended(&world), "it is aborted before its producer could commit it");

        if comes_back {
            writer.end(true).await.expect("committed");
        }
        sleep(TIMEOUT).await;
        assert!(has_ended(&world));
        for (.., partition) in world.hosted() {
            assert_eq!(stable(&partition).into_iter().any(|(_, read)| read.is_some()), comes_back);
        }

        for id in BROKERS {
            world.kill(id).await;
        }
    }
}

/// All machines lose their unsynced writes just after the answer to EndTxn. The records are on the disks by then.
async fn lose_power_after_decision(case: Case, flush_messages: Option<&str>) {
    let (mut world, nodes) = start(case.layout).await;
    let resource = ConfigResource::topic(ORDERS);
    let set = Record::ConfigChanged { resource, key: "flush.messages".into(), value: flush_messages.map(Arc::from) };
    world.quorum.leader().await.propose(move |_| Decision { records: vec![set], reply: () }).await.expect("set");

    let mut writer = Writer::start(&nodes, case.version).await;
    writer.write(0).await.expect("written");
    for Node { process, .. } in BROKERS.into_iter().filter_map(|id| nodes.running(id)) {
        for partition in process.replicas.partitions() {
            partition.log().flush().await.expect("in memory");
        }
    }
    // So no marker shows the decision.
    world.kill(3).await;
    writer.end(case.first_commits).await.expect("decided");

    for id in BROKERS {
        world.kill(id).await;
    }
    world.machines.lock().values_mut().for_each(Machine::lose_power);
    for id in BROKERS {
        world.start(id).await;
    }
    nodes.start_coordinators();

    writer.write(1).await.expect("written after the power failure");
    writer.end(case.commits(1)).await.expect("decided after the power failure");
    sleep(HEALS_WITHIN).await;
    assert!(has_ended(&world), "{case:?}");
    check(&world, case);
    for id in BROKERS {
        world.kill(id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_failure_takes_no_abort_and_no_commit_of_synced_records() {
    let single: Layout = [&[1, 2], &[3], &[3]];
    let replicated: Layout = [&[1, 2], &[3, 1, 2], &[3, 1, 2]];
    for (layout, first_commits, flush_messages) in
        [(replicated, false, None), (replicated, true, Some("1")), (single, true, None)]
    {
        let case = Case { layout, moments: [NEXT + COMPLETE; 3], version: 0, first_commits, then: Then::GoesOn };
        lose_power_after_decision(case, flush_messages).await;
    }
}
