//! The only voter goes back to a disk snapshot, and goes on for a while before it hears the later voters.

use super::{PATIENCE, Quorum, WITNESSED, grown_after_snapshot, set, with_learners};
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::quorum::founding_tests::give_votes;
use crate::cluster::quorum::restored::{Backup, TERM_JUMP};
use crate::cluster::tests::{create_topics, topic};
use crate::types::BrokerId;
use tokio::time::{sleep, timeout};

/// After so many changes, the log has lost its beginning.
const PURGING: usize = 44;

impl Quorum {
    async fn restart_alone(&self) {
        self.down(1).await;
        self.up_alone(1).await;
    }

    /// Node 1 needs no other node for it.
    async fn make_alone(&self, name: &str) {
        create_topics(&self.node(1), vec![topic(name, 1)]).await.unwrap();
    }

    fn stored(&self, node: BrokerId) -> Backup {
        Backup::read(&*self.directories.lock()[&node].1).unwrap()
    }

    /// Node 1 stops, and nobody has lost a topic until then.
    async fn check_only_first_stops(&self) -> Result<(), String> {
        let topics = || -> Vec<Vec<String>> {
            let of = |node| self.stored(node).image.topics().map(|topic| topic.name.to_string()).collect();
            [1, 2, 3].map(of).into()
        };
        let before = topics();

        self.heal();
        let why = timeout(PATIENCE, self.node(1).refused()).await.unwrap_or_else(|_| "it goes on".to_owned());
        if let Some(changed) = topics().iter().zip(before).position(|(now, before)| *now != before) {
            return Err(format!("node {} has other topics now", changed + 1));
        }
        for node in self.running().iter().filter(|node| node.node_id() != 1) {
            if timeout(WITNESSED, node.refused()).await.is_ok() {
                return Err(format!("node {} stops", node.node_id()));
            }
        }
        if !why.contains("Start it again") {
            return Err(why);
        }

        let late = create_topics(&self.node(1), vec![topic("late", 1)]).await;
        if late.is_ok() { Err("it still commits changes".to_owned()) } else { Ok(()) }
    }
}

/// What happens while node 1 does not hear the others.
#[derive(Clone, Copy, Debug)]
struct Unheard {
    changes: usize,
    unregistered: &'static [BrokerId],
    others: Others,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Others {
    HaveNoLeader,
    HaveLeader,
    /// Their term is higher, and they have only a snapshot for node 1.
    RunAhead,
}

async fn return_after(unheard: Unheard) -> Result<(), String> {
    let (quorum, saved) = grown_after_snapshot().await;
    quorum.down(1).await;
    match unheard.others {
        Others::HaveNoLeader => quorum.down(3).await,
        Others::HaveLeader => {}
        Others::RunAhead => {
            for _ in 0..3 {
                let leader = quorum.leader().await.node_id();
                quorum.down(leader).await;
                quorum.up_with_servers(leader, &[1]).await;
            }
            for change in 0..PURGING + 10 {
                quorum.make(&format!("ahead-{change}")).await;
            }
        }
    }
    let expected = quorum.node(2).image().topics().map(|topic| topic.name.to_string()).collect();

    quorum.isolate(1);
    quorum.restore(1, &saved).await;
    quorum.up_alone(1).await;
    for node in unheard.unregistered {
        quorum.node(1).unregister_controller(*node).await.unwrap();
    }
    for change in 0..unheard.changes {
        quorum.make_alone(&format!("unheard-{change}")).await;
    }
    sleep(WITNESSED).await;
    quorum.restart_alone().await;
    quorum.check_only_first_stops().await?;

    quorum.restart_alone().await;
    if unheard.others == Others::HaveNoLeader {
        quorum.up_with_servers(3, &[1]).await;
    }
    assert_eq!(quorum.topics().await, expected, "{unheard:?}");
    Ok(())
}

/// The upgrade is not finalised, so the metadata have no lineage.
#[tokio::test(start_paused = true)]
async fn it_stops_although_it_has_purged_its_log_or_changed_its_members() {
    let mut failures = Vec::new();
    for unheard in [
        Unheard { changes: PURGING, unregistered: &[3], others: Others::HaveNoLeader },
        Unheard { changes: PURGING, unregistered: &[2, 3], others: Others::HaveLeader },
        Unheard { changes: 9, unregistered: &[3], others: Others::RunAhead },
    ] {
        failures.extend(return_after(unheard).await.err().map(|why| format!("{unheard:?}: {why}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Both histories have a start of node 1, so they use the same term.
#[tokio::test(start_paused = true)]
async fn it_stops_although_its_log_ends_with_the_same_id_as_that_of_the_later_voters() {
    let (quorum, saved) = with_learners(Quorum::new(3, 1)).await;
    quorum.restart_alone().await;
    sleep(WITNESSED).await;
    give_votes(&quorum.node(1)).await;
    quorum.make("newer").await;
    for node in [3, 2, 1] {
        quorum.down(node).await;
    }

    quorum.restore(1, &saved).await;
    quorum.up_alone(1).await;
    while quorum.stored(1).last < quorum.stored(2).last {
        quorum.make_alone(&format!("unheard-{}", quorum.node(1).image().offset())).await;
    }
    assert_eq!(quorum.stored(1).last, quorum.stored(2).last);
    quorum.up_with_servers(2, &[1]).await;
    quorum.check_only_first_stops().await.unwrap();

    // A leader would add an entry before node 1 has compared itself.
    quorum.cut(2, 3);
    quorum.restart_alone().await;
    quorum.up_with_servers(3, &[1]).await;
    sleep(2 * WITNESSED).await;
    quorum.heal();
    assert_eq!(quorum.topics().await, set(&["newer"]));
}

/// The other one does not know yet that it has lost its vote.
#[tokio::test(start_paused = true)]
async fn it_goes_on_beside_a_former_voter() {
    let (quorum, _) = with_learners(Quorum::new(3, 1)).await;
    give_votes(&quorum.node(1)).await;
    quorum.make("old").await;
    quorum.down(3).await;
    for node in [3, 2] {
        let directory_id = quorum.directories.lock()[&node].0;
        quorum.node(1).remove_voter(node, directory_id).await.unwrap();
    }
    for change in 0..PURGING {
        quorum.make(&format!("alone-{change}")).await;
    }

    quorum.restart_alone().await;
    quorum.up_with_servers(3, &[1]).await;
    assert_eq!(quorum.topics().await.len(), PURGING + 1);
    assert!(timeout(PATIENCE, quorum.node(1).refused()).await.is_err());
}

/// Its configuration names another controller, but not those that have joined.
#[tokio::test(start_paused = true)]
async fn after_its_stop_it_waits_for_the_later_voters() {
    let mut quorum = Quorum::new(4, 1);
    quorum.up_alone(1).await;
    quorum.all_join().await;
    quorum.register_brokers(&quorum.node(1)).await;
    let saved = quorum.snapshot_of_disk(1);
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    give_votes(&quorum.node(1)).await;
    quorum.make("newer").await;

    quorum.restore(1, &saved).await;
    quorum.up_alone(1).await;
    timeout(PATIENCE, quorum.node(1).refused()).await.expect("it goes on");
    for node in [1, 2, 3] {
        quorum.down(node).await;
    }

    quorum.may_have_grown = true;
    quorum.up_with_servers(4, &[1]).await;
    quorum.up_with_servers(1, &[1, 4]).await;
    let said = quorum.waits_for(1).await;
    assert!(said.starts_with("the controllers that may have joined"), "{said}");

    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    assert_eq!(quorum.topics().await, set(&["newer"]));
}

/// Each start begins a term, and a restore begins many.
#[tokio::test(start_paused = true)]
async fn a_learner_does_not_take_its_many_starts_for_a_restore() {
    let mut quorum = Quorum::new(3, 1);
    quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
    let (quorum, _) = with_learners(quorum).await;
    for node in [2, 3] {
        quorum.down(node).await;
    }
    for _ in 0..TERM_JUMP / 2 {
        quorum.restart_alone().await;
    }
    for change in 0..PURGING {
        quorum.make(&format!("missed-{change}")).await;
    }

    quorum.up_with_servers(2, &[1]).await;
    assert_eq!(timeout(WITNESSED, quorum.node(2).refused()).await.ok(), None);
    assert_eq!(quorum.topics().await.len(), PURGING);
}
