//! Several nodes in one process: elections, partitions of the network, snapshots, restarts, directories that are lost.

use futures_util::FutureExt;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

use super::quorum_world::{PATIENCE, Quorum};
use crate::cluster::metadata::record::Record;
use crate::cluster::tests::{create_topics, topic};
use crate::cluster::*;
use crate::sim::Random;
use crate::types::time::{Clock, SystemClock};

#[tokio::test(start_paused = true)]
async fn what_the_leader_decides_every_node_applies() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    assert_eq!(create_topics(&leader, vec![topic("a", 5)]).await.unwrap(), [0]);
    let image = quorum.agree().await;
    assert_eq!(image.topic("a").unwrap().partition_count(), 5);
    assert_eq!(&**image.cluster_id(), "test-cluster");
    let follower = quorum.node(quorum.ids.iter().copied().find(|node| *node != leader.node_id()).unwrap());
    assert_eq!(
        create_topics(&follower, vec![topic("b", 1)]).await,
        Err(ClusterError::NotLeader { leader: Some(leader.node_id()) })
    );
    let status = leader.quorum_status();
    assert_eq!(status.leader_id, leader.node_id());
    assert_eq!(status.voters.iter().map(|voter| voter.id).collect::<Vec<_>>(), quorum.ids);
    assert!(status.voters.iter().all(|voter| voter.last_fetch_timestamp_ms > 0), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_quorum_begins_when_all_voters_have_met_and_not_before() {
    let quorum = Quorum::new(3, 1);
    quorum.up(2).await;
    quorum.up(3).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(quorum.running().iter().all(|node| node.leader().is_none()));
    let Formation::Waits(said) = quorum.node(2).formation() else { panic!("{:?}", quorum.node(2).formation()) };
    assert!(said.contains("node 1 at node-1:1"), "{said}");
    let began = Instant::now();
    quorum.up(1).await;
    // Nobody asks for a change: the cluster must begin by itself.
    for node in quorum.running() {
        tokio::time::timeout(PATIENCE, node.joined()).await.expect("the cluster does not begin").unwrap();
    }
    assert!(began.elapsed() < Duration::from_millis(700), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_acknowledges_nothing_and_follows_the_next() {
    let quorum = Quorum::start(3).await;
    let old = quorum.leader().await;
    quorum.register_brokers(&old).await;
    assert_eq!(create_topics(&old, vec![topic("kept", 1)]).await.unwrap(), [0]);
    let began = Instant::now();
    quorum.isolate(old.node_id());
    // The old leader does not know yet. What it is asked now must not be acknowledged.
    let lost = tokio::spawn({
        let old = old.clone();
        async move { create_topics(&old, vec![topic("lost", 1)]).await }
    });
    let new = quorum.leader().await;
    assert_ne!(new.node_id(), old.node_id());
    assert!(began.elapsed() < Duration::from_millis(2500), "{:?}", began.elapsed());
    assert_eq!(create_topics(&new, vec![topic("kept-2", 1)]).await.unwrap(), [0]);
    quorum.heal();
    let image = quorum.agree().await;
    assert!(image.topic("kept").is_some() && image.topic("kept-2").is_some());
    match tokio::time::timeout(PATIENCE, lost).await.expect("a proposal on a deposed leader must be answered").unwrap()
    {
        Ok(codes) => {
            // Only right if it was handed to the new log after all, which it cannot have been.
            panic!("acknowledged by a leader without a quorum: {codes:?}");
        }
        Err(ClusterError::NotLeader { .. } | ClusterError::Superseded | ClusterError::Internal(_)) => {
            assert!(image.topic("lost").is_none());
        }
        Err(other) => panic!("{other}"),
    }
}

/// A follower that hears nobody must not depose a leader whom the others hear.
#[tokio::test(start_paused = true)]
async fn a_node_that_alone_misses_the_leader_changes_nothing() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.agree().await;
    let epoch = leader.quorum_status().leader_epoch;
    let deaf = quorum.ids.iter().copied().find(|node| *node != leader.node_id()).unwrap();
    quorum.cut(leader.node_id(), deaf);
    tokio::time::sleep(Duration::from_secs(20)).await;
    quorum.isolate(deaf);
    tokio::time::sleep(Duration::from_secs(20)).await;
    quorum.heal();
    quorum.agree().await;
    let status = quorum.leader().await.quorum_status();
    assert_eq!((status.leader_id, status.leader_epoch), (leader.node_id(), epoch));
}

#[tokio::test(start_paused = true)]
async fn short_noise_elects_nobody() {
    let quorum = Quorum::start(5).await;
    let leader = quorum.leader().await;
    quorum.agree().await;
    let epoch = leader.quorum_status().leader_epoch;
    for _ in 0..20 {
        for other in quorum.ids.clone() {
            quorum.isolate(other);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        quorum.heal();
        tokio::time::sleep(Duration::from_millis(2500)).await;
    }
    let status = quorum.leader().await.quorum_status();
    assert_eq!((status.leader_id, status.leader_epoch), (leader.node_id(), epoch));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_for_long_catches_up_by_a_snapshot() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    let away = quorum.ids.iter().copied().find(|node| *node != leader.node_id()).unwrap();
    create_topics(&leader, vec![topic("before", 1), topic("gone", 1)]).await.unwrap();
    quorum.agree().await;
    quorum.down(away).await;
    for number in 0..60 {
        create_topics(&leader, vec![topic(&format!("t-{number}"), 1)]).await.unwrap();
    }
    let gone = leader.image().topic_id("gone").unwrap();
    leader.propose(move |_| Decision { records: vec![Record::TopicDeleted { id: gone }], reply: () }).await.unwrap();
    leader.snapshot().await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    quorum.up(away).await;
    let (_, mut subscription) = quorum.node(away).subscribe();
    let image = quorum.agree().await;
    assert_eq!(image.topic_count(), 61);
    assert!(quorum.wires.snapshots.load(Ordering::Relaxed) > 0, "no snapshot was sent");
    // Its subscribers see all of it, however it came.
    let (mut created, mut deleted, mut offset) = (0, 0, -1);
    while offset < image.offset() {
        let publication = tokio::time::timeout(PATIENCE, subscription.next()).await.unwrap();
        created += publication.delta.topics_created.len();
        deleted += publication.delta.topics_deleted.len();
        offset = publication.image.offset();
    }
    assert!(created >= 60 && deleted <= 1, "{created} created, {deleted} deleted");
}

#[tokio::test(start_paused = true)]
async fn a_quorum_keeps_its_metadata_when_all_nodes_restart() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    for number in 0..30 {
        create_topics(&leader, vec![topic(&format!("t-{number}"), 2)]).await.unwrap();
    }
    let before = quorum.agree().await;
    for node in quorum.ids.clone() {
        quorum.down(node).await;
    }
    for node in quorum.ids.clone() {
        quorum.up(node).await;
    }
    assert_eq!(*quorum.agree().await, *before);
}

/// Until then, the quorum needs the majorities of both sets of voters.
#[tokio::test(start_paused = true)]
async fn a_change_of_voters_that_has_stopped_halfway_is_finished() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    let Part::Voter(voter) = leader.part() else { panic!("it has no vote") };
    let members = voter.members();

    let only_change = members.changing.lock().await;
    // The old and the new majority need not overlap, so there are two steps. The caller takes the second one.
    assert!(members.replace_voters([members.member].into()).now_or_never().is_none());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(members.unfinished_change().is_some());

    drop(only_change);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(members.unfinished_change(), None);
}

/// It has the longest log, so the other one cannot be elected.
#[tokio::test(start_paused = true)]
async fn a_leader_that_restarts_while_it_gives_up_its_vote_hands_over() {
    let quorum = Quorum::start(2).await;
    let leader = quorum.leader().await;
    let leaving = leader.node_id();
    let Part::Voter(voter) = leader.part() else { panic!("it has no vote") };
    let members = voter.members();
    let staying = members.membership().0.into_iter().find(|member| *member != members.member).unwrap();

    quorum.isolate(leaving);
    assert!(members.replace_voters([staying].into()).now_or_never().is_none());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(members.membership().0, [staying].into());
    quorum.down(leaving).await;
    quorum.heal();
    quorum.up(leaving).await;

    assert_eq!(quorum.leader().await.node_id(), staying.node_id);
}

/// openraft's leader refuses writes if the majority answers later than its lease lasts.
#[tokio::test(start_paused = true)]
async fn a_quorum_with_a_slow_network_takes_every_change() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;

    quorum.noise(0, 180);
    for change in 0..20 {
        create_topics(&leader, vec![topic(&format!("slow-{change}"), 1)]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
}

/// Under its old identity, an empty node could help to elect one that lacks what was committed.
#[tokio::test(start_paused = true)]
async fn a_voter_with_an_emptied_directory_comes_back_as_another_member() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    create_topics(&leader, vec![topic("kept", 1)]).await.unwrap();
    quorum.agree().await;
    let [behind, emptied] = quorum.ids.iter().copied().filter(|node| *node != leader.node_id()).collect::<Vec<_>>()[..]
    else {
        panic!("three nodes")
    };
    // One lacks the last topic; the other one loses it.
    quorum.down(behind).await;
    create_topics(&leader, vec![topic("last", 1)]).await.unwrap();
    quorum.down(emptied).await;
    quorum.empty(emptied);
    quorum.down(leader.node_id()).await;
    quorum.up(behind).await;
    quorum.up(emptied).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(quorum.running().iter().all(|node| !node.has_quorum()), "elected without those who know");
    quorum.up(leader.node_id()).await;
    let image = quorum.agree().await;
    assert!(image.topic("kept").is_some() && image.topic("last").is_some());
    // Its vote counts again: one of the others can go.
    tokio::time::sleep(Duration::from_secs(5)).await;
    quorum.down(behind).await;
    assert!(quorum.leader().await.image().topic("last").is_some());
    let voters = quorum.leader().await.quorum_status().voters;
    assert_eq!(voters.iter().map(|voter| voter.id).collect::<Vec<_>>(), quorum.ids);
}

/// A leader that does not know of its successor may take up a new voter. The successor has to hear of it, too.
#[tokio::test(start_paused = true)]
async fn a_voter_that_a_deposed_leader_took_up_finds_the_next_one() {
    let quorum = Quorum::start(5).await;
    let deposed = quorum.leader().await.node_id();
    quorum.isolate(deposed);
    let leader = quorum.leader().await.node_id();
    // Until the deposed leader does not count the other voters as alive any more.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let emptied = quorum.ids.iter().copied().find(|node| ![deposed, leader].contains(node)).unwrap();
    quorum.down(emptied).await;
    quorum.empty(emptied);
    quorum.heal();
    for other in quorum.ids.iter().copied().filter(|node| ![deposed, emptied].contains(node)) {
        quorum.cut(deposed, other);
        quorum.cut(other, deposed);
    }
    quorum.up(emptied).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    quorum.heal();
    quorum.agree().await;
}

#[tokio::test(start_paused = true)]
async fn one_node_becomes_the_first_of_three() {
    let quorum = Quorum::new(3, 1);
    quorum.up_among(1, &[1]).await;
    let alone = quorum.node(1);
    quorum.register_brokers(&alone).await;
    create_topics(&alone, vec![topic("kept", 4)]).await.unwrap();
    let before = alone.image();
    quorum.down(1).await;
    for node in [2, 3, 1] {
        quorum.up(node).await;
    }
    assert_eq!(*quorum.agree().await, *before);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(quorum.leader().await.quorum_status().voters.len(), 3);
    quorum.down(1).await;
    assert!(quorum.leader().await.image().topic("kept").is_some());
}

#[tokio::test(start_paused = true)]
async fn nodes_that_disagree_are_told_why() {
    let quorum = Quorum::new(3, 1);
    quorum.up(1).await;
    quorum.up(2).await;
    quorum.up_among(3, &[2, 3]).await;
    let said = quorum.node(3).joined().await.unwrap_err().to_string();
    assert!(said.contains("controller.quorum.voters") && said.contains("[2, 3]"), "{said}");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_off_by_an_hour_is_told() {
    struct Ahead;
    impl Clock for Ahead {
        fn wall_ms(&self) -> i64 {
            SystemClock.wall_ms() + 3_600_500
        }
    }
    let mut quorum = Quorum::new(3, 1);
    quorum.up(1).await;
    quorum.up(2).await;
    quorum.clock = Arc::new(Ahead);
    quorum.up(3).await;
    tokio::time::sleep(Duration::from_secs(90)).await;
    let said = quorum.node(1).wrong_clocks();
    assert!(said.len() == 1 && said[0].starts_with("the clock of node 3 is 3600 s ahead of"), "{said:?}");
    let said = quorum.node(3).wrong_clocks();
    assert!(said.len() == 2 && said.iter().all(|one| one.contains(" behind ")), "{said:?}");
}

#[tokio::test(start_paused = true)]
async fn controllers_that_only_have_addresses_begin_a_quorum_together() {
    let quorum = Quorum::new(3, 1);
    for node in [1, 2] {
        quorum.up_with_servers(node, &[1, 2, 3]).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(quorum.running().iter().all(|node| node.image().cluster_id().is_empty()), "not without the third");
    quorum.up_with_servers(3, &[1, 2, 3]).await;
    let leader = quorum.leader().await;
    let status = leader.quorum_status();
    assert_eq!(status.voters.iter().map(|voter| voter.id).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(status.voters.iter().all(|voter| !voter.directory_id.is_nil()));
    let emptied = leader.node_id() % 3 + 1;
    quorum.down(emptied).await;
    quorum.empty(emptied);
    tokio::time::sleep(Duration::from_secs(4)).await;
    quorum.up_with_servers(emptied, &[1, 2, 3]).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    quorum.agree().await;
    let voters = quorum.leader().await.quorum_status().voters;
    let now = voters.iter().find(|voter| voter.id == emptied).unwrap().directory_id;
    let before = status.voters.iter().find(|voter| voter.id == emptied).unwrap().directory_id;
    assert_ne!(now, before, "it replaces its former self");
}

#[tokio::test(start_paused = true)]
async fn controllers_get_and_lose_their_votes_on_request() {
    let quorum = Quorum::new(3, 1);
    quorum.up_among(1, &[1]).await;
    let first = quorum.node(1);
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let status = first.quorum_status();
    assert_eq!((status.voters.len(), status.observers.len()), (1, 2));
    let missing = first.add_voter(2, Uuid::from_u128(77)).await.unwrap_err();
    assert_eq!(missing.error, kafka_protocol::ResponseError::RequestTimedOut);
    for observer in &status.observers {
        first.add_voter(observer.id, observer.directory_id).await.unwrap();
    }
    assert_eq!(first.quorum_status().voters.len(), 3);
    let twice = first.add_voter(2, status.observers[0].directory_id).await.unwrap_err();
    assert_eq!(twice.error, kafka_protocol::ResponseError::DuplicateVoter);
    let own = status.voters[0].directory_id;
    first.remove_voter(1, own).await.unwrap();
    let leader = quorum.leader().await;
    assert_ne!(leader.node_id(), 1);
    assert_eq!(leader.quorum_status().voters.len(), 2);
    let gone = leader.remove_voter(1, own).await.unwrap_err();
    assert_eq!(gone.error, kafka_protocol::ResponseError::VoterNotFound);

    let has_vote = leader.quorum_status().voters.iter().find(|voter| voter.id != leader.node_id()).unwrap().id;
    for (id, message) in [(leader.node_id(), "itself"), (has_vote, "remove-controller"), (77, "77 is not currently")] {
        let refused = leader.unregister_controller(id).await.unwrap_err().to_string();
        assert!(refused.contains(message), "{refused}");
    }
    let knows_first = || leader.quorum_status().observers.iter().any(|observer| observer.id == 1);
    assert!(knows_first());
    leader.unregister_controller(1).await.unwrap();
    assert!(knows_first(), "it is alive");
    quorum.down(1).await;
    leader.unregister_controller(1).await.unwrap();
    assert!(!knows_first());
}

#[tokio::test(start_paused = true)]
async fn a_change_without_a_majority_says_who_is_missing() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    for node in quorum.ids.clone().into_iter().filter(|node| *node != leader.node_id()) {
        quorum.down(node).await;
    }
    let said = create_topics(&leader, vec![topic("t", 1)]).await.unwrap_err().to_string();
    for node in quorum.ids.iter().filter(|node| **node != leader.node_id()) {
        assert!(said.contains(&format!("node {node} (node-{node}:1)")), "{said}");
    }
}

/// Nodes go down, lose their directories and are cut off, messages are lost and late, while topics are made. Every topic whose creation was acknowledged must be
/// there in the end, on every node.
async fn nothing_acknowledged_is_lost(seed: u64) {
    let mut random = Random::new(seed);
    let size = if random.once_in(4) { 5 } else { 3 };
    let quorum = Quorum::new(size, seed);
    for node in quorum.ids.clone() {
        quorum.up(node).await;
    }
    let first = quorum.leader().await;
    quorum.register_brokers(&first).await;
    let mut acknowledged = Vec::new();
    for round in 0..12 {
        let victim = quorum.ids[usize::try_from(random.below(u64::from(size.unsigned_abs()))).unwrap()];
        let victim = if random.once_in(2) { quorum.leader().await.node_id() } else { victim };
        let fault = random.below(5);
        match fault {
            0 => quorum.isolate(victim),
            1 => quorum.ids.iter().filter(|other| **other != victim).for_each(|other| quorum.cut(victim, *other)),
            2 => quorum.noise(10, 50),
            _ => quorum.down(victim).await,
        }
        if fault == 4 {
            quorum.empty(victim);
        }
        for number in 0..3 {
            let name = format!("r{round}-{number}");
            let made = async {
                let leader = quorum.leader().await;
                create_topics(&leader, vec![topic(&name, 1)]).await
            };
            match tokio::time::timeout(3 * PATIENCE, made).await.expect("no answer") {
                Ok(codes) => {
                    assert_eq!(codes, [0], "{name}");
                    acknowledged.push(name);
                }
                Err(ClusterError::NotLeader { .. } | ClusterError::Superseded | ClusterError::TimedOut { .. }) => {}
                Err(other) => panic!("{name}: {other}"),
            }
        }
        quorum.heal();
        if fault > 2 {
            quorum.up(victim).await;
        }
        if fault == 4 {
            // A second directory may only be lost once the first is filled again.
            quorum.agree().await;
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
    }
    let image = quorum.agree().await;
    assert!(acknowledged.len() >= 20, "too few were acknowledged to say anything: {}", acknowledged.len());
    for name in &acknowledged {
        assert!(image.topic(name).is_some(), "{name} was acknowledged and is lost");
    }
}

/// `OTTLA_QUORUM_SEED` repeats one history.
#[test]
fn nothing_acknowledged_is_lost_while_leaders_come_and_go() {
    let seeds = match std::env::var("OTTLA_QUORUM_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => (1..=6).chain([25, 41]).collect(),
    };
    for seed in seeds {
        let run = std::panic::catch_unwind(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
            runtime.unwrap().block_on(nothing_acknowledged_is_lost(seed));
        });
        assert!(run.is_ok(), "repeat this with OTTLA_QUORUM_SEED={seed}");
    }
}
