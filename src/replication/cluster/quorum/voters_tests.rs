//! Nodes that join, get votes and lose them by themselves.

use futures_util::FutureExt;
use openraft::ServerState;
use std::time::Duration;
use tokio::time::sleep;
use uuid::Uuid;

use super::quorum_world::{PATIENCE, Quorum};
use super::raft::WatchReceiver;
use crate::cluster::metadata::balance::{BALANCE_ENABLE, BalanceChange, NodeMark};
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::metadata::record::{ConfigResource, Record};
use crate::cluster::{Decision, Part};
use crate::protocol::join::{Join, JoinAnswer, Past};
use crate::types::BrokerId;

async fn write(quorum: &Quorum, record: Record) {
    quorum.leader().await.propose(move |_| Decision { records: vec![record], reply: () }).await.unwrap();
}

async fn mark(quorum: &Quorum, id: BrokerId, mark: Option<NodeMark>) {
    write(quorum, BalanceChange::Mark { id, mark }.into()).await;
}

async fn voters_after(quorum: &Quorum, seconds: u64) -> Vec<BrokerId> {
    sleep(Duration::from_secs(seconds)).await;
    quorum.leader().await.quorum_status().voters.iter().map(|voter| voter.id).collect()
}

async fn grown_to(size: BrokerId) -> Quorum {
    let mut quorum = Quorum::new(size, 1);
    quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
    quorum.up_alone(1).await;
    let resource = ConfigResource::all_brokers();
    write(&quorum, Record::ConfigChanged { resource, key: BALANCE_ENABLE.into(), value: Some("true".into()) }).await;

    for node in 2..=size {
        quorum.up_with_servers(node, &[1]).await;
    }
    sleep(Duration::from_secs(10)).await;
    quorum
}

#[tokio::test(start_paused = true)]
async fn dead_voters_are_replaced_but_never_dropped() {
    let quorum = grown_to(6).await;
    let before = voters_after(&quorum, 0).await;
    assert_eq!(before.len(), 5);

    quorum.down(before[0]).await;
    quorum.down(before[1]).await;
    assert_eq!(voters_after(&quorum, 40).await, before);

    let after = voters_after(&quorum, 30).await;
    assert_eq!(after.len(), 5);
    assert!(quorum.running().iter().all(|node| after.contains(&node.node_id())), "{after:?}");
}

#[tokio::test(start_paused = true)]
async fn a_vote_that_a_person_took_stays_away_after_a_restart_of_all() {
    let quorum = grown_to(3).await;
    let directory = quorum.directories.lock()[&3].0;
    quorum.leader().await.remove_voter(3, directory).await.unwrap();
    quorum.agree().await;

    for node in 1..=3 {
        quorum.node(node).snapshot().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        quorum.down(node).await;
    }
    for node in 1..=3 {
        quorum.up_with_servers(node, &[1, 2]).await;
    }
    assert_eq!(voters_after(&quorum, 15).await, [1, 2]);

    quorum.leader().await.add_voter(3, directory).await.unwrap();
    assert_eq!(voters_after(&quorum, 5).await, [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn removed_nodes_lose_their_votes_and_can_come_back_with_their_folders() {
    let quorum = grown_to(4).await;
    quorum.down(2).await;
    mark(&quorum, 2, Some(NodeMark::Removed)).await;
    assert_eq!(voters_after(&quorum, 5).await, [1, 3, 4]);

    // The leader, who wrote all that node 2 has.
    mark(&quorum, 1, Some(NodeMark::Removed)).await;
    assert_eq!(voters_after(&quorum, 3).await, [3]);
    quorum.down(1).await;
    sleep(Duration::from_secs(70)).await;
    assert_eq!(quorum.leader().await.quorum_status().observers.len(), 1);

    mark(&quorum, 2, None).await;
    quorum.up_with_servers(2, &[4]).await;
    assert_eq!(voters_after(&quorum, 20).await, [2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_learner_with_a_new_disk_votes_with_that_disk() {
    let quorum = grown_to(4).await;
    let voters = voters_after(&quorum, 0).await;
    let learner = (1..=4).find(|node| !voters.contains(node)).unwrap();
    quorum.down(learner).await;
    quorum.empty(learner);
    quorum.up_with_servers(learner, &[1]).await;
    sleep(Duration::from_secs(12)).await;

    mark(&quorum, voters[1], Some(NodeMark::Removed)).await;
    sleep(Duration::from_secs(5)).await;
    let directory = quorum.directories.lock()[&learner].0;
    assert!(quorum.leader().await.quorum_status().voters.iter().any(|voter| voter.directory_id == directory));
}

async fn id_at(quorum: &Quorum, address: &str, ticket: u128) -> Option<BrokerId> {
    let past = Past::New { ticket: Uuid::from_u128(ticket) };
    let join = Join { cluster_id: None, node_id: None, address: Some(address.to_owned()), past };
    match quorum.leader().await.admit(join).await.unwrap() {
        JoinAnswer::Welcome(welcome) => Some(welcome.node_id),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn no_id_is_given_twice_also_by_the_next_leader() {
    let quorum = grown_to(3).await;
    assert_eq!(id_at(&quorum, "a:1", 1).await, Some(4));
    assert_eq!(id_at(&quorum, "node-1:1", 2).await, None, "it is alive");

    quorum.down(1).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(id_at(&quorum, "b:1", 3).await, Some(5));
    assert_eq!(id_at(&quorum, "a:1", 1).await, Some(4), "the answer was lost");
    assert_eq!(id_at(&quorum, "node-1:1", 4).await, Some(1), "it has a new disk");

    mark(&quorum, 1, Some(NodeMark::Removed)).await;
    assert_eq!(id_at(&quorum, "node-1:1", 5).await, Some(6));
}

/// openraft refuses a change of members until the leader has committed an entry, and logs an error.
#[tokio::test(start_paused = true)]
async fn a_new_leader_finishes_a_change_of_voters_without_an_error_in_the_log() {
    let quorum = grown_to(3).await;
    let leader = quorum.leader().await;
    let Part::Voter(voter) = leader.part() else { panic!("it has no vote") };
    let members = voter.members();
    let _only_change = members.changing.lock().await;
    assert!(members.replace_voters([members.member].into()).now_or_never().is_none());
    sleep(Duration::from_secs(1)).await;
    assert!(members.unfinished_change().is_some());
    for node in [1, 2, 3] {
        quorum.down(node).await;
    }

    let log = tempfile::NamedTempFile::new().unwrap();
    let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR).with_writer(log.reopen().unwrap());
    let _logging = tracing::subscriber::set_default(errors.finish());
    quorum.noise(0, 20);
    for node in [1, 2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    let restarted = quorum.node(leader.node_id());
    let Part::Voter(voter) = restarted.part() else { panic!("it has no vote") };
    let raft = &voter.members().raft;
    raft.wait(Some(PATIENCE)).state(ServerState::Leader, "it is elected").await.unwrap();

    // So its first entry is not committed for a while.
    quorum.isolate(leader.node_id());
    sleep(Duration::from_secs(1)).await;
    let now = raft.data_metrics().borrow_watched().clone();
    assert!(now.last_applied < now.last_log, "too late for this test");
    assert!(voter.members().unfinished_change().is_some());
    quorum.heal();

    assert_eq!(voters_after(&quorum, 3).await, [leader.node_id()]);
    let logged = std::fs::read_to_string(log.path()).unwrap();
    assert!(!logged.contains("openraft::raft::api"), "{logged}");
}
