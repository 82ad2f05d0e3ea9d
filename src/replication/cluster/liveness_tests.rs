//! Brokers that register, die, are cut off and come back, on three voters in one process.

use crate::cluster::decide;
use crate::cluster::metadata::record;
use crate::cluster::quorum::raft;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::decide::isr::IsrChange;
use super::decide::losses::Losses;
use super::metadata::record::PartitionState;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, Heartbeat};
use super::quorum::quorum_world::{PATIENCE, Quorum};
use super::tests::{broker, create_topics, topic};
use super::*;
use crate::types::TopicIdPartition;
use kafka_protocol::ResponseError;

const HEARTBEAT: Duration = Duration::from_secs(2);

/// Registers a node as a broker, in the process that it runs in.
async fn serve(quorum: &Quorum, node: BrokerId) {
    let cluster = quorum.node(node);
    let (_, mut subscription) = cluster.subscribe();
    subscription.acknowledge(cluster.image().offset());
    tokio::spawn(async move {
        loop {
            let next = subscription.next().await;
            subscription.acknowledge(next.image.offset());
        }
    });
    let state = record::BrokerState { incarnation_id: cluster.incarnation_id(), ..broker(node) };
    cluster.register_broker(state, Vec::new(), None, |_, _| Losses::default(), HEARTBEAT).await.unwrap();
}

/// How long it takes until every node that runs says so of the broker.
async fn until_fenced(quorum: &Quorum, broker: BrokerId, fenced: bool) -> Duration {
    let began = Instant::now();
    let all = async {
        while !quorum.running().iter().all(|node| node.image().broker(broker).is_some_and(|b| b.fenced == fenced)) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, all).await.expect("the brokers stay as they are");
    began.elapsed()
}

async fn three_brokers() -> Quorum {
    let mut quorum = Quorum::new(3, 1);
    quorum.session_ms = 9000;
    for node in quorum.ids.clone() {
        quorum.up(node).await;
    }
    quorum.leader().await;
    for node in quorum.ids.clone() {
        serve(&quorum, node).await;
    }
    quorum.agree().await;
    // Pulses to voters that started later begin by and by.
    sleep(Duration::from_secs(1)).await;
    quorum
}

#[tokio::test(start_paused = true)]
async fn a_dead_process_is_fenced_at_once_whoever_led_the_quorum() {
    let quorum = three_brokers().await;
    for round in 0..6 {
        let leader = quorum.leader().await.node_id();
        let victim = if round % 2 == 0 { leader } else { leader % 3 + 1 };
        quorum.down(victim).await;
        let began = Instant::now();
        sleep(Duration::from_millis(1)).await;
        for node in quorum.running() {
            let image = node.image_for_clients().await;
            assert!(image.broker(victim).unwrap().fenced, "round {round}: clients would try the dead broker");
        }
        until_fenced(&quorum, victim, true).await;
        let took = began.elapsed();
        let allowed = if victim == leader { 300 } else { 150 };
        assert!(took < Duration::from_millis(allowed), "round {round}: {took:?}");
        quorum.up(victim).await;
        serve(&quorum, victim).await;
        assert!(until_fenced(&quorum, victim, false).await < Duration::from_millis(100));
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_is_fenced_when_its_session_is_over_and_let_in_again() {
    let quorum = three_brokers().await;
    let leader = quorum.leader().await;
    let silent = leader.node_id() % 3 + 1;
    create_topics(&leader, (0..60).map(|n| topic(&format!("t-{n}"), 1)).collect()).await.unwrap();
    let led = |image: &MetadataImage| image.topics().filter(|t| t.partitions[0].leader == silent).count();
    let led_before = led(&leader.image());
    assert!(led_before > 0);
    quorum.isolate(silent);
    let began = Instant::now();
    while !leader.image().broker(silent).unwrap().fenced {
        sleep(Duration::from_millis(10)).await;
    }
    let took = began.elapsed();
    assert!((7..=10).contains(&took.as_secs()), "{took:?}");
    assert_eq!(led(&leader.image()), 0);
    quorum.heal();
    until_fenced(&quorum, silent, false).await;
    let image = quorum.agree().await;
    assert_eq!(led(&image), led_before, "it has the only records");
}

#[tokio::test(start_paused = true)]
async fn brokers_outside_the_quorum_follow_any_voter() {
    let quorum = three_brokers().await;
    let leader = quorum.leader().await;
    // More than is kept of commands, so that the image has to come as a whole.
    for number in 0..6 {
        create_topics(&leader, vec![topic(&format!("large-{number}"), 9_999)]).await.unwrap();
    }
    quorum.up_outside(7).await;
    serve(&quorum, 7).await;
    let outside = quorum.node(7);
    assert_eq!(outside.image().partition_count(), 59_994);
    let offset = {
        create_topics(&leader, vec![topic("later", 1)]).await.unwrap();
        leader.image().offset()
    };
    timeout(Duration::from_millis(50), outside.wait_applied(offset)).await.expect("news come at once");
    quorum.down(leader.node_id()).await;
    let next = quorum.leader().await;
    create_topics(&next, vec![topic("last", 1)]).await.unwrap();
    let same = async {
        while *outside.image() != *next.image() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, same).await.expect("it does not follow the next leader");
    assert!(outside.image().topic("last").is_some());
    assert!(outside.next_producer_id().await.unwrap() >= 0);
    quorum.down(7).await;
    assert!(until_fenced(&quorum, 7, true).await < Duration::from_millis(150));
}

/// Has a broker outside the quorum pull from this voter.
async fn pull_from(quorum: &Quorum, broker: BrokerId, voter: BrokerId) {
    for other in quorum.ids.iter().filter(|id| **id != voter) {
        quorum.cut(*other, broker);
    }
    sleep(Duration::from_secs(25)).await;
    quorum.heal();
}

/// The quorum's leader after the one that has just been cut off, which believes for one second more that it leads.
async fn next_leader(quorum: &Quorum) -> Arc<Cluster> {
    sleep(Duration::from_millis(1200)).await;
    quorum.leader().await
}

/// The others have elected a new leader then, and brokers that reach all voters must hear of it.
#[tokio::test(start_paused = true)]
async fn nobody_stays_with_a_quorum_leader_that_has_lost_its_majority() {
    let quorum = three_brokers().await;
    quorum.up_outside(7).await;
    serve(&quorum, 7).await;
    let (old, outside) = (quorum.leader().await, quorum.node(7));
    pull_from(&quorum, 7, old.node_id()).await;
    for other in quorum.ids.iter().filter(|id| **id != old.node_id()) {
        quorum.cut(old.node_id(), *other);
        quorum.cut(*other, old.node_id());
    }
    let new = next_leader(&quorum).await;
    assert_ne!(new.node_id(), old.node_id());
    let Part::Voter(voter) = old.part() else { panic!("it has no vote") };
    let epoch = old.image().broker(7).unwrap().epoch;
    let heartbeat = Heartbeat { id: 7, epoch, offset: epoch, leaves: false };
    let answer = voter.decide(BrokerRequest::Heartbeat(heartbeat)).await;
    assert!(matches!(answer, BrokerAnswer::NotHere), "{answer:?}");
    create_topics(&new, vec![topic("new", 1)]).await.unwrap();
    let offset = new.image().offset();
    timeout(Duration::from_secs(1), outside.wait_applied(offset)).await.expect("it stays with the old leader");
    // Longer than a session.
    sleep(Duration::from_secs(12)).await;
    assert_eq!((old.leader(), outside.leader()), (None, Some(new.node_id())));
    assert!(old.lease().is_over() && !outside.lease().is_over());
    let image = new.image();
    assert!(image.broker(old.node_id()).unwrap().fenced && !image.broker(7).unwrap().fenced);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_disappears_silently_delays_metadata_for_a_few_seconds() {
    let quorum = three_brokers().await;
    quorum.up_outside(7).await;
    serve(&quorum, 7).await;
    let (old, outside) = (quorum.leader().await, quorum.node(7));
    pull_from(&quorum, 7, old.node_id()).await;
    quorum.isolate(old.node_id());
    let began = Instant::now();
    let new = next_leader(&quorum).await;
    create_topics(&new, vec![topic("new", 1)]).await.unwrap();
    outside.wait_applied(new.image().offset()).await;
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_broker_registers_again_after_a_power_failure() {
    let quorum = three_brokers().await;
    quorum.up_outside(7).await;
    let (before, process) = (quorum.node(7), quorum.wires.process(7));
    process.run(serve(&quorum, 7)).await;
    sleep(Duration::from_secs(1)).await;
    // Nobody closes its connections.
    process.stand_still();
    quorum.up_outside(7).await;
    let began = Instant::now();
    serve(&quorum, 7).await;
    assert!((5..=11).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    drop(before);
}

#[tokio::test(start_paused = true)]
async fn a_second_broker_with_the_same_id_is_told_so() {
    let quorum = three_brokers().await;
    let node = quorum.leader().await.node_id() % 3 + 1;
    let state = record::BrokerState { incarnation_id: Uuid::new_v4(), ..broker(node) };
    let refused = quorum
        .node(node)
        .register_broker(state, Vec::new(), None, |_, _| Losses::default(), HEARTBEAT)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains(&format!("node.id {node} is alive")), "{refused}");
}

/// The leader of each partition of the topic.
fn leaders(image: &MetadataImage, topic: &str) -> Vec<BrokerId> {
    image.topic(topic).unwrap().partitions.iter().map(|partition| partition.leader).collect()
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_leaves_hands_over_what_it_leads_before_it_stops() {
    let quorum = three_brokers().await;
    let leader = quorum.leader().await;
    for leaving in [leader.node_id() % 3 + 1, leader.node_id()] {
        let name = format!("led-by-{leaving}");
        assert_eq!(create_topics(&leader, vec![topic(&name, 9).with_replication_factor(3)]).await, Ok(vec![0]));
        assert!(leaders(&leader.image(), &name).contains(&leaving));
        let began = Instant::now();
        quorum.node(leaving).leave(began).await;
        let took = began.elapsed();
        // Just after a restart, another broker may be confirming its lease. But nobody waits for a regular heartbeat.
        let limit = if leaving == leader.node_id() { HEARTBEAT / 2 } else { Duration::from_millis(100) };
        assert!(took < limit, "{took:?}");
        let follower = quorum.node(leaving % 3 + 1);
        let leaders = leaders(&follower.image(), &name);
        assert!(!leaders.contains(&leaving) && !leaders.contains(&NO_LEADER), "others know who leads: {leaders:?}");
        assert!(until_fenced(&quorum, leaving, true).await < Duration::from_millis(10));
        quorum.down(leaving).await;
        quorum.up(leaving).await;
        serve(&quorum, leaving).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_has_closed_the_pulses_does_not_fence_running_brokers_with_one_that_ends() {
    for is_killed in [false, true] {
        let quorum = three_brokers().await;
        let controller = quorum.leader().await;
        let ending = controller.node_id() % 3 + 1;
        let running = ending % 3 + 1;
        assert_eq!(create_topics(&controller, vec![topic("t", 9).with_replication_factor(3)]).await, Ok(vec![0]));
        let epochs = || {
            let image = controller.image();
            let led = image.topic("t").unwrap().partitions.iter().filter(|state| state.leader == running);
            led.map(|state| state.leader_epoch).collect::<Vec<_>>()
        };
        let led_before = epochs().len();

        if is_killed {
            quorum.down(ending).await;
            sleep(Duration::from_millis(1)).await;
            quorum.close_pulses_at(controller.node_id());
        } else {
            quorum.close_pulses_at(controller.node_id());
            quorum.node(ending).leave(Instant::now()).await;
        }

        until_fenced(&quorum, ending, true).await;
        let kept = epochs().into_iter().filter(|epoch| *epoch == 0).count();
        assert!(led_before > 0 && kept == led_before, "killed: {is_killed}; it leads in the epochs {:?}", epochs());
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_leaves_does_not_wait_for_a_quorum_that_is_gone() {
    let quorum = three_brokers().await;
    let last = quorum.leader().await.node_id();
    for node in quorum.ids.clone().into_iter().filter(|node| *node != last) {
        quorum.down(node).await;
    }
    let began = Instant::now();
    quorum.node(last).leave(began).await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn leaders_change_isrs_and_get_their_preferred_partitions_back() {
    let quorum = three_brokers().await;
    let leader = quorum.leader().await;
    create_topics(&leader, vec![topic("t", 6).with_replication_factor(3)]).await.unwrap();
    let preferred = leaders(&leader.image(), "t");
    let victim = leader.node_id() % 3 + 1;
    quorum.down(victim).await;
    until_fenced(&quorum, victim, true).await;
    assert!(!leaders(&leader.image(), "t").contains(&victim));
    quorum.up(victim).await;
    serve(&quorum, victim).await;
    let image = quorum.agree().await;
    let topic = image.topic("t").unwrap();
    assert!(topic.partitions.iter().all(|partition| !partition.isr.contains(&victim)), "it may lack records");
    for (index, partition) in (0..).zip(&topic.partitions) {
        let change = IsrChange {
            id: TopicIdPartition { topic_id: topic.id, partition: index },
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: partition.replicas.iter().map(|id| (*id, image.broker(*id).unwrap().epoch)).collect(),
            recovered: true,
        };
        let changed = quorum.node(partition.leader).change_isr(vec![change.clone()]).await.unwrap();
        assert_eq!(changed, [Ok(())]);
        let again = quorum.node(partition.leader).change_isr(vec![change]).await.unwrap();
        assert_eq!(again[0].as_ref().unwrap_err().error, ResponseError::InvalidUpdateVersion);
    }
    let image = quorum.agree().await;
    assert_ne!(leaders(&image, "t"), preferred);
    // Longer than `leader.imbalance.check.interval.seconds` here.
    sleep(Duration::from_secs(61)).await;
    let image = quorum.agree().await;
    assert_eq!(leaders(&image, "t"), preferred);
}

/// 30 brokers with 10,000 partitions, or 100 with 100,000 if `LARGE_CLUSTER` is set.
#[tokio::test(start_paused = true)]
async fn all_partitions_are_led_again_two_seconds_after_a_tenth_of_the_brokers_died() {
    let (brokers, topics) = if std::env::var_os("LARGE_CLUSTER").is_some() { (100, 100) } else { (30, 10) };
    let quorum = three_brokers().await;
    for node in 4..=brokers {
        quorum.up_outside(node).await;
        serve(&quorum, node).await;
    }
    let leader = quorum.leader().await;
    for number in 0..topics {
        let topic = topic(&format!("t-{number}"), 1000).with_replication_factor(3);
        assert_eq!(create_topics(&leader, vec![topic]).await, Ok(vec![0]));
    }
    quorum.agree().await;
    // The quorum's leader dies, too.
    let victims: BTreeSet<BrokerId> =
        (4..=brokers).step_by(10).take(brokers as usize / 10 - 1).chain([leader.node_id()]).collect();
    drop(leader);
    let (began, computed) = (Instant::now(), std::time::Instant::now());
    for victim in &victims {
        quorum.down(*victim).await;
    }
    let dead = |id: &BrokerId| victims.contains(id);
    let is_led = |partition: &PartitionState| {
        !dead(&partition.leader) && (partition.has_leader() || partition.replicas.iter().all(dead))
    };
    let all_know = async {
        for node in quorum.running() {
            while !node.image().topics().all(|topic| topic.partitions.iter().all(is_led)) {
                sleep(Duration::from_millis(10)).await;
            }
        }
    };
    timeout(PATIENCE, all_know).await.expect("some partitions stay without a leader");
    let took = began.elapsed();
    println!(
        "{} of {brokers} brokers died: {} partitions led again after {} simulated ms ({} ms of computing for all)",
        victims.len(),
        topics * 1000,
        took.as_millis(),
        computed.elapsed().as_millis()
    );
    assert!(took < Duration::from_secs(2), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_was_fenced_gets_no_lease_before_it_knows_that() {
    let quorum = three_brokers().await;
    quorum.up_outside(7).await;
    serve(&quorum, 7).await;
    let outside = quorum.node(7);
    // As a broker whose partitions are slow to follow the metadata.
    let (image, slow) = outside.subscribe();
    slow.acknowledge(image.offset());
    quorum.isolate(7);
    sleep(Duration::from_secs(14)).await;
    assert!(outside.lease().is_over() && quorum.leader().await.image().broker(7).unwrap().fenced);
    quorum.heal();
    until_fenced(&quorum, 7, false).await;
    sleep(Duration::from_secs(5)).await;
    assert!(outside.lease().is_over(), "its partitions still believe that they lead");
    drop(slow);
    sleep(Duration::from_secs(3)).await;
    assert!(!outside.lease().is_over());
}

#[tokio::test(start_paused = true)]
async fn a_broker_is_not_up_to_date_after_the_first_of_several_slow_answers() {
    let quorum = three_brokers().await;
    quorum.up_outside(7).await;
    serve(&quorum, 7).await;
    let (leader, outside) = (quorum.leader().await, quorum.node(7));
    quorum.isolate(7);
    // No two of them fit into one answer.
    for number in 0..15 {
        create_topics(&leader, vec![topic(&format!("large-{number}"), 2_600)]).await.unwrap();
    }

    quorum.heal();
    quorum.noise(0, 150);
    let offset = leader.image().offset();
    let up_to_date = async {
        while !outside.is_up_to_date().await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, up_to_date).await.unwrap();
    assert!(outside.image().offset() >= offset);
}

#[tokio::test(start_paused = true)]
async fn leases_begin_again_after_all_nodes_were_cut_off() {
    let quorum = three_brokers().await;
    quorum.ids.iter().for_each(|id| quorum.isolate(*id));
    sleep(Duration::from_secs(14)).await;
    assert!(quorum.running().iter().all(|node| node.lease().is_over()));
    quorum.heal();
    sleep(Duration::from_secs(8)).await;
    assert!(quorum.running().iter().all(|node| !node.lease().is_over()));
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_restarts_is_not_taken_for_a_stranger() {
    let quorum = three_brokers().await;
    let leader = quorum.leader().await;
    let Part::Voter(voter) = leader.part() else { panic!("it has no vote") };
    let id = quorum.ids.iter().copied().find(|id| *id != leader.node_id()).unwrap();
    let member = quorum.node(id).pulser.network.member;
    quorum.down(id).await;
    sleep(Duration::from_secs(5)).await;
    // Older versions introduce themselves with an id that is new at each start.
    let other = raft::MemberId::new(id, Uuid::new_v4());
    let (address, voters) = (quorum.wires.address(id), voter.voters()());
    let introduction = raft::message::Introduction { member: other, address, voters, has_log: true, objection: None };
    assert_eq!(voter.members().meet(&introduction, None).await.objection, None);
    quorum.offer_new_id(id);
    quorum.up(id).await;
    assert_eq!(quorum.node(id).pulser.network.member, member);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(voter.members().strangers(), BTreeSet::new());
    assert_eq!(voter.members().membership().1.len(), 3);
}

/// Controllers of their own change no metadata when they start, or when another one leads.
#[tokio::test(start_paused = true)]
async fn internal_topics_grow_after_a_restart_of_the_only_controller() {
    let quorum = Quorum::start(1).await;
    let old = quorum.leader().await;
    let target = decide::growth::Target { replicas: 2, min_in_sync: None };
    let mut records = Vec::new();
    for id in [101, 102] {
        let mut state = record::BrokerState { fenced: false, ..broker(id) };
        state.features.extend([target.feature("internal")]);
        records.push(record::Record::BrokerRegistered(state));
    }
    let only = || [101].into_iter().collect();
    let partitions = vec![PartitionState::new(only(), only()).unwrap()];
    records.push(record::Record::TopicCreated { id: Uuid::from_u128(7), name: "internal".into(), partitions });
    // As an older version, which adds no replicas.
    old.tasks.lock().abort_all();
    old.propose(|_| Decision { records, reply: () }).await.unwrap();
    let replicas = || quorum.node(1).image().topic("internal").unwrap().replication_factor();
    assert_eq!(replicas(), 1);
    quorum.down(1).await;
    quorum.up(1).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(replicas(), 2);
}
