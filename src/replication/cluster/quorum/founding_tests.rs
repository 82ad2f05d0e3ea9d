//! How quorums begin and stay reachable: nodes that grow into a cluster, move, lose their folders or are copied.

use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::quorum_world::{PATIENCE, Quorum};
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::tests::{create_topics, topic};
use crate::cluster::*;

async fn make_topic(quorum: &Quorum, name: &str) {
    let leader = quorum.leader().await;
    assert_eq!(create_topics(&leader, vec![topic(name, 1)]).await.unwrap(), [0]);
}

/// Three controllers, of which only the first one has a configuration that would let it begin a quorum. As docs/cluster.md has it.
async fn grown() -> Quorum {
    let quorum = Quorum::new(3, 1);
    quorum.up_alone(1).await;
    quorum.node(1).joined().await.unwrap();
    let first = quorum.node(1);
    quorum.register_brokers(&first).await;
    make_topic(&quorum, "kept").await;
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
        quorum.node(node).joined().await.unwrap();
    }
    give_votes(&first).await;
    quorum.agree().await;
    quorum
}

pub(crate) async fn give_votes(leader: &Cluster) {
    let all_follow = async {
        while leader.quorum_status().observers.len() < 2 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, all_follow).await.expect("the others do not follow");
    for observer in leader.quorum_status().observers {
        while leader.add_voter(observer.id, observer.directory_id).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_began_without_a_listener_becomes_the_first_of_three() {
    let quorum = Quorum::new(3, 1);
    quorum.up_plain(1).await;
    let alone = quorum.node(1);
    quorum.register_brokers(&alone).await;
    make_topic(&quorum, "kept").await;
    quorum.down(1).await;
    quorum.up_alone(1).await;
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
        timeout(PATIENCE, quorum.node(node).joined()).await.expect("it does not find the first one").unwrap();
    }
    give_votes(&quorum.node(1)).await;
    assert!(quorum.agree().await.topic("kept").is_some());
    quorum.down(1).await;
    make_topic(&quorum, "later").await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_has_moved_is_found_again() {
    let quorum = grown().await;
    for node in [2, 1] {
        quorum.down(node).await;
        quorum.move_node(node);
        // Its configuration still names the first node, which moves later.
        quorum.up_with_servers(node, &[1, 2, 3]).await;
        sleep(Duration::from_secs(15)).await;
        assert!(quorum.agree().await.topic("kept").is_some());
    }
    // Everybody counts: one can go.
    quorum.down(3).await;
    make_topic(&quorum, "later").await;
}

#[tokio::test(start_paused = true)]
async fn a_majority_that_has_moved_finds_itself_by_the_configuration() {
    for has_names in [true, false] {
        let quorum = match has_names {
            true => Quorum::start(3).await,
            false => grown().await,
        };
        let leader = quorum.leader().await;
        quorum.register_brokers(&leader).await;
        make_topic(&quorum, "before").await;
        quorum.agree().await;
        for node in [1, 2] {
            quorum.down(node).await;
            quorum.move_node(node);
        }
        for node in [1, 2] {
            match has_names {
                true => quorum.up(node).await,
                false => quorum.up_with_servers(node, &[1, 2, 3]).await,
            }
        }
        // The third one still has the old configuration.
        sleep(Duration::from_secs(10)).await;
        assert!(quorum.agree().await.topic("before").is_some());
        make_topic(&quorum, "after").await;
        quorum.down(1).await;
        make_topic(&quorum, "later").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_outside_the_quorum_follows_voters_that_move() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    quorum.up_outside(9).await;
    quorum.agree().await;
    for node in [1, 2, 3] {
        quorum.down(node).await;
        quorum.move_node(node);
        quorum.up(node).await;
        sleep(Duration::from_secs(10)).await;
    }
    make_topic(&quorum, "after").await;
    let image = quorum.agree().await;
    assert!(image.topic("after").is_some() && *quorum.node(9).image() == *image);
    assert_eq!(quorum.node(9).leader(), Some(quorum.leader().await.node_id()));
}

/// Its configuration names nobody else. The others tell it where they are.
#[tokio::test(start_paused = true)]
async fn a_founder_that_has_lost_its_folder_comes_back_to_its_quorum() {
    let quorum = grown().await;
    quorum.down(1).await;
    quorum.empty(1);
    sleep(Duration::from_secs(5)).await;
    quorum.up_alone(1).await;
    timeout(PATIENCE, quorum.node(1).joined()).await.expect("it does not come back").unwrap();
    assert!(quorum.agree().await.topic("kept").is_some());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(quorum.leader().await.quorum_status().voters.len(), 3);
    quorum.down(2).await;
    make_topic(&quorum, "later").await;
}

/// It could not be reached when it began. It stops as soon as it is, and does not go on at its next start.
#[tokio::test(start_paused = true)]
async fn a_second_quorum_of_the_same_cluster_ends() {
    let quorum = grown().await;
    quorum.down(1).await;
    quorum.empty(1);
    quorum.isolate(1);
    quorum.up_alone(1).await;
    timeout(PATIENCE, quorum.node(1).joined()).await.expect("nobody can tell it").unwrap();
    quorum.heal();
    let why = timeout(PATIENCE, quorum.node(1).refused()).await.expect("it goes on");
    assert!(why.contains("second metadata quorum"), "{why}");
    quorum.down(1).await;
    quorum.up_alone(1).await;
    let refused = timeout(PATIENCE, quorum.node(1).joined()).await.expect("it waits").unwrap_err().to_string();
    assert!(refused.contains("second metadata quorum"), "{refused}");
    quorum.down(1).await;
    assert!(quorum.agree().await.topic("kept").is_some());
    // When the others are given up, it may go on.
    quorum.down(2).await;
    quorum.down(3).await;
    quorum.up_alone(1).await;
    timeout(PATIENCE, quorum.node(1).joined()).await.expect("it waits for those who are gone").unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_second_quorum_ends_also_if_the_first_has_only_one_voter() {
    let quorum = Quorum::new(2, 1);
    quorum.up_alone(1).await;
    quorum.node(1).joined().await.unwrap();
    quorum.up_with_servers(2, &[1]).await;
    timeout(PATIENCE, quorum.node(2).joined()).await.expect("it is no learner").unwrap();

    quorum.down(1).await;
    quorum.down(2).await;
    quorum.empty(2);
    quorum.up_alone(2).await;
    timeout(PATIENCE, quorum.node(2).joined()).await.expect("nobody can tell it").unwrap();

    quorum.up_alone(1).await;
    let why = timeout(PATIENCE, quorum.node(2).refused()).await.expect("it goes on");
    assert!(why.contains("second metadata quorum"), "{why}");
}

/// A single controller without its folder. The brokers have the only copy of the metadata.
#[tokio::test(start_paused = true)]
async fn the_only_controller_does_not_begin_anew_beside_brokers_that_know_more() {
    let quorum = Quorum::new(1, 1);
    quorum.up_alone(1).await;
    quorum.node(1).joined().await.unwrap();
    quorum.up_outside(9).await;
    quorum.node(9).joined().await.unwrap();
    quorum.down(1).await;
    quorum.empty(1);
    quorum.up_alone(1).await;
    assert!(timeout(PATIENCE, quorum.node(1).joined()).await.is_err(), "it begins a second cluster");
    let Formation::Waits(said) = quorum.node(1).formation() else { panic!("{:?}", quorum.node(1).formation()) };
    assert!(said.contains("Node 9 still knows them"), "{said}");
    quorum.down(9).await;
    quorum.down(1).await;
    quorum.up_alone(1).await;
    timeout(PATIENCE, quorum.node(1).joined()).await.expect("nobody objects any more").unwrap();
}

/// The configuration says that there is one voter, so it begins at once. A broker must not mix the metadata of both quorums.
#[tokio::test(start_paused = true)]
async fn a_broker_with_metadata_that_the_quorum_has_lost_stops() {
    let quorum = Quorum::new(1, 1);
    quorum.up(1).await;
    let first = quorum.node(1);
    quorum.register_brokers(&first).await;
    quorum.up_outside(9).await;
    quorum.agree().await;
    quorum.down(1).await;
    quorum.empty(1);
    quorum.up(1).await;
    let why = timeout(PATIENCE, quorum.node(9).refused()).await.expect("it goes on");
    assert!(why.contains("start it again"), "{why}");
    quorum.down(9).await;
    quorum.up_outside(9).await;
    quorum.agree().await;
}

#[tokio::test(start_paused = true)]
async fn a_copied_machine_is_kept_out() {
    let quorum = Quorum::start(3).await;
    let leader = quorum.leader().await;
    quorum.register_brokers(&leader).await;
    make_topic(&quorum, "kept").await;
    quorum.agree().await;
    // Until all have opened their pulses: who is first is heard.
    sleep(Duration::from_secs(5)).await;
    for original in quorum.ids.clone() {
        let epoch = quorum.leader().await.quorum_status().leader_epoch;
        let copy = quorum.copy(original).await;
        let why = timeout(PATIENCE, copy.refused()).await.expect("it goes on");
        assert!(why.contains(&format!("another process is node {original}, too")), "{why}");
        assert!(create_topics(&copy, vec![topic("lost", 1)]).await.is_err());
        copy.close().await;
        quorum.agree().await;
        assert_eq!(quorum.leader().await.quorum_status().leader_epoch, epoch, "it has deposed the leader");
        for node in quorum.running() {
            assert!(timeout(Duration::from_secs(15), node.refused()).await.is_err(), "the original stops, too");
        }
    }
}

/// The second quorum has more records than the first, so its metadata look newer.
#[tokio::test(start_paused = true)]
async fn a_running_broker_takes_nothing_from_a_second_quorum() {
    for first_level in [6, NEWEST_VERSION] {
        let mut quorum = Quorum::new(1, 1);
        quorum.features.insert(FEATURE.into(), first_level.into());
        quorum.up(1).await;
        quorum.up_outside(9).await;
        let before = quorum.agree().await;
        quorum.down(1).await;
        let disk = quorum.directories.lock()[&1].clone();

        quorum.empty(1);
        quorum.isolate(1);
        quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
        quorum.up(1).await;
        add_records(&quorum, 20).await;
        quorum.heal();
        assert!(timeout(PATIENCE, quorum.node(9).refused()).await.is_err(), "it does not wait for its own quorum");
        assert_eq!(quorum.node(9).image().offset(), before.offset());

        quorum.down(1).await;
        quorum.directories.lock().insert(1, disk);
        quorum.up(1).await;
        add_records(&quorum, 1).await;
        quorum.agree().await;
    }
}

async fn add_records(quorum: &Quorum, count: usize) {
    let record = metadata::record::Record::FeatureLevelChanged { name: "any".into(), level: 1 };
    let records = vec![record; count];
    quorum.node(1).propose(move |_| Decision { records, reply: () }).await.unwrap();
}
