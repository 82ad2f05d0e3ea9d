//! Any set of voters comes back from backups. `OTTLA_RESTORE_SEED=7` repeats a random run.

mod only_voter;

use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::quorum_world::{PATIENCE, Quorum};
use super::raft::{LeaderId, LogId, MemberId, Vote, WatchReceiver};
use super::restored::{Outcome, conclude, replaces_applied};
use crate::cluster::decide::forgotten_epochs::is_told_apart;
use crate::cluster::metadata::format::{FEATURE, NEWEST_VERSION};
use crate::cluster::quorum::storage::{MemoryQuorumStore, QuorumSlot, QuorumStorage, QuorumWrite};
use crate::cluster::tests::{create_topics, topic};
use crate::cluster::*;
use crate::sim::Random;
use crate::store::Durability;

/// What `ottla store backup` keeps of a voter.
struct Saved(Uuid, MemoryQuorumStore);

impl Quorum {
    fn back_up(&self, node: BrokerId) -> Saved {
        let (id, store) = self.directories.lock()[&node].clone();
        let copy = store.copy();
        copy.mark_restored().unwrap();
        Saved(id, copy)
    }

    /// Nothing in it says that it is a copy.
    fn snapshot_of_disk(&self, node: BrokerId) -> Saved {
        let (id, store) = self.directories.lock()[&node].clone();
        Saved(id, store.copy())
    }

    /// Stops the node, and puts a copy of the backup in the place of its directory.
    async fn restore(&self, node: BrokerId, saved: &Saved) {
        self.down(node).await;
        self.directories.lock().insert(node, (saved.0, Arc::new(saved.1.copy())));
    }

    /// Returns when all nodes that run have it.
    async fn make(&self, name: &str) {
        // The leader may change at any time, and then the first attempt may have worked.
        while create_topics(&*self.leader().await, vec![topic(name, 1)]).await.is_err() {}
        assert!(self.agree().await.topic(name).is_some());
    }

    async fn all_join(&self) {
        for node in self.running() {
            let joined = timeout(PATIENCE, node.joined()).await;
            joined.unwrap_or_else(|_| panic!("node {}: {:?}", node.node_id(), node.formation())).unwrap();
        }
    }

    async fn topics(&self) -> BTreeSet<String> {
        self.all_join().await;
        self.agree().await.topics().map(|topic| topic.name.to_string()).collect()
    }

    /// Each node has a vote that counts.
    async fn bears_any_loss(&self) {
        sleep(Duration::from_secs(10)).await;
        for node in self.ids.clone() {
            self.down(node).await;
            self.make(&format!("without-{node}")).await;
            self.up(node).await;
        }
    }

    async fn waits_for(&self, node: BrokerId) -> String {
        assert!(timeout(PATIENCE, self.node(node).joined()).await.is_err(), "it goes on");
        assert!(self.running().iter().all(|node| !node.has_quorum()));
        let Formation::Waits(said) = self.node(node).formation() else { panic!("{:?}", self.node(node).formation()) };
        said
    }
}

async fn with_topic(quorum: Quorum) -> Quorum {
    for node in quorum.ids.clone() {
        quorum.up(node).await;
    }
    quorum.register_brokers(&*quorum.leader().await).await;
    quorum.make("old").await;
    quorum
}

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(ToString::to_string).collect()
}

/// Each node has a backup from another time. Some get it back, perhaps twice, and some crash on their way. No topic is lost that any disk still has.
async fn restore_any(seed: u64) {
    let mut random = Random::new(seed);
    let quorum = with_topic(Quorum::new([2, 3, 3, 5][random.below(4) as usize], seed)).await;
    let mut ids = quorum.ids.clone();
    ids.sort_by_cached_key(|_| random.next());
    let mut backups = BTreeMap::new();
    for node in &ids {
        backups.insert(*node, (quorum.back_up(*node), quorum.topics().await));
        // With many, the logs begin with snapshots.
        for number in 0..[0, 1, 25][random.below(3) as usize] {
            quorum.make(&format!("after-{node}-{number}")).await;
        }
    }
    ids.sort_by_cached_key(|_| random.next());
    let restored = ids[..=random.below(ids.len() as u64) as usize].to_vec();
    let expected = match restored.len() == ids.len() {
        true => backups.values().map(|(_, topics)| topics.clone()).max_by_key(BTreeSet::len).unwrap(),
        false => quorum.topics().await,
    };
    for _ in 0..=random.below(2) {
        let stopped = if random.once_in(2) { ids.clone() } else { restored.clone() };
        for node in &stopped {
            quorum.down(*node).await;
        }
        for node in &restored {
            quorum.restore(*node, &backups[node].0).await;
        }
        quorum.noise([0, 30][random.below(2) as usize], 20);
        for node in stopped.iter().rev() {
            quorum.up(*node).await;
            sleep(Duration::from_millis(random.below(2) * random.below(4000))).await;
        }
        for _ in 0..random.below(4) {
            sleep(Duration::from_millis(random.below(3000))).await;
            let crashed = ids[random.below(ids.len() as u64) as usize];
            quorum.down(crashed).await;
            quorum.up(crashed).await;
        }
        quorum.heal();
        assert_eq!(quorum.topics().await, expected, "restored: {restored:?} of {ids:?}");
    }
    quorum.make("new").await;
    if ids.len() > 2 {
        quorum.bears_any_loss().await;
    }
}

#[test]
fn any_set_of_voters_comes_back_from_backups() {
    let given = std::env::var("OTTLA_RESTORE_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    for seed in given.map_or(1..=12, |seed| seed..=seed) {
        println!("OTTLA_RESTORE_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(restore_any(seed));
    }
}

/// Only the two had the topic. The third one and the backup would be a majority without it.
#[tokio::test(start_paused = true)]
async fn a_restored_voter_waits_for_the_one_that_has_what_it_has_forgotten() {
    let quorum = with_topic(Quorum::new(3, 1)).await;
    let saved = quorum.back_up(1);
    quorum.down(3).await;
    quorum.make("acknowledged").await;
    quorum.down(2).await;
    quorum.restore(1, &saved).await;
    for node in [1, 3] {
        quorum.up(node).await;
    }
    let said = quorum.waits_for(1).await;
    assert!(said.starts_with("node 2 (") && said.ends_with("ottla.restore.without.nodes=2"), "{said}");
    // It has compared itself, but node 2 is gone again before it has sent anything.
    quorum.cut(2, 3);
    quorum.cut(3, 2);
    quorum.up(2).await;
    while quorum.node(1).comparing().is_some() {
        sleep(Duration::from_millis(1)).await;
    }
    quorum.down(2).await;
    quorum.down(1).await;
    quorum.up(1).await;
    assert!(quorum.waits_for(1).await.contains("newest metadata"));
    quorum.heal();
    quorum.up(2).await;
    assert_eq!(quorum.topics().await, set(&["old", "acknowledged"]));
}

#[tokio::test(start_paused = true)]
async fn a_restored_voter_does_not_wait_if_the_others_have_a_leader() {
    let quorum = with_topic(Quorum::new(5, 1)).await;
    let saved = quorum.back_up(1);
    quorum.make("newer").await;
    quorum.down(5).await;
    quorum.restore(1, &saved).await;
    quorum.up(1).await;
    assert_eq!(quorum.topics().await, set(&["old", "newer"]));
}

fn tells_of_restore(image: &MetadataImage) -> bool {
    metadata::schema_ids::SchemaIds::of(image).restore_offset().is_some()
}

/// Returns whether the metadata tell of a restore, if the first leader dies as soon as another voter has its log.
async fn outlasts_first_leader(quorum: &Quorum, first: BrokerId) -> bool {
    // Otherwise the leader's first command follows in the same instant.
    quorum.noise(0, 40);
    for node in quorum.ids.clone() {
        quorum.up(node).await;
    }

    let others = || quorum.ids.iter().filter(|node| **node != first);
    let stored = |node: &BrokerId| super::restored::Backup::read(&*quorum.directories.lock()[node].1).unwrap();
    let has_log = |node| stored(node).last.is_some_and(|last| last.leader_id.term > super::restored::TERM_JUMP);
    let copied = async {
        while !others().any(has_log) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, copied).await.unwrap();
    quorum.isolate(first);
    assert!(!others().any(|node| tells_of_restore(&stored(node).image)), "too late for this test");
    quorum.down(first).await;

    quorum.make("new").await;
    tells_of_restore(&*quorum.agree().await)
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_recorded_although_the_voter_with_the_newest_backup_dies() {
    for are_others_empty in [false, true] {
        let quorum = with_topic(Quorum::new(3, 1)).await;
        let older = [1, 3].map(|node| (node, quorum.back_up(node)));
        quorum.make("newer").await;
        quorum.restore(2, &quorum.back_up(2)).await;
        for (node, saved) in &older {
            quorum.restore(*node, saved).await;
            if are_others_empty {
                quorum.empty(*node);
            }
        }
        assert!(outlasts_first_leader(&quorum, 2).await, "empty: {are_others_empty}");
    }
}

/// Voter 2 cannot know what the others have committed without it.
#[tokio::test(start_paused = true)]
async fn it_is_a_restore_if_most_voters_come_from_backups_although_another_has_more() {
    for (restored, is_restore) in [(&[1][..], false), (&[1, 3], true)] {
        let quorum = with_topic(Quorum::new(3, 1)).await;
        let older: Vec<_> = restored.iter().map(|node| (*node, quorum.back_up(*node))).collect();
        quorum.make("newer").await;
        for node in [2, 1, 3] {
            quorum.down(node).await;
        }
        for (node, saved) in &older {
            quorum.restore(*node, saved).await;
        }

        for node in [1, 2, 3] {
            quorum.up(node).await;
        }
        quorum.all_join().await;
        quorum.make("new").await;
        assert_eq!(tells_of_restore(&*quorum.agree().await), is_restore, "{restored:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_backup_and_empty_folders_are_a_cluster() {
    let quorum = with_topic(Quorum::new(3, 1)).await;
    let saved = quorum.back_up(2);
    quorum.restore(2, &saved).await;
    for node in [1, 3] {
        quorum.down(node).await;
        quorum.empty(node);
    }
    for node in [1, 3, 2] {
        quorum.up(node).await;
    }
    assert_eq!(quorum.topics().await, set(&["old"]));
    quorum.bears_any_loss().await;
}

#[tokio::test(start_paused = true)]
async fn an_earlier_restore_tells_no_later_epochs_apart() {
    let mut quorum = Quorum::new(1, 1);
    quorum.features.insert(FEATURE.into(), NEWEST_VERSION.into());
    let quorum = with_topic(quorum).await;
    let image = quorum.agree().await;
    let (id, before) = image.topic("old").unwrap().partitions_by_id().next().unwrap();
    assert!(!is_told_apart(&image, id, before.leader_epoch));

    quorum.restore(1, &quorum.back_up(1)).await;
    quorum.up(1).await;
    quorum.make("new").await;

    let image = quorum.agree().await;
    assert!(is_told_apart(&image, id, before.leader_epoch));
    // A snapshot could make the cluster use this one twice.
    assert!(!is_told_apart(&image, id, image.partition(&id).unwrap().leader_epoch));
}

#[tokio::test(start_paused = true)]
async fn a_backup_goes_on_alone_if_people_say_so() {
    let mut quorum = with_topic(Quorum::new(3, 1)).await;
    let saved = quorum.back_up(3);
    quorum.make("lost").await;
    quorum.restore(3, &saved).await;
    for node in [1, 2] {
        quorum.down(node).await;
        quorum.empty(node);
    }
    quorum.up(3).await;
    assert!(quorum.waits_for(3).await.ends_with("ottla.restore.without.nodes=1,2"));
    quorum.down(3).await;
    quorum.restores_without = [1, 2].into();
    quorum.up(3).await;
    assert_eq!(quorum.topics().await, set(&["old"]));
    for node in [1, 2] {
        quorum.up(node).await;
    }
    assert_eq!(quorum.topics().await, set(&["old"]));
    quorum.bears_any_loss().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_left_out_does_not_mix_two_histories() {
    assert!(return_after_restore(0).await.contains("start this node with empty folders"));
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_was_left_out_does_not_lose_its_topics_to_a_snapshot() {
    assert!(return_after_restore(80).await.contains("restored from backups without this node"));
}

/// Node 3 has these slots of a comparison, and the log up to its floor or only a part. It returns after a restore of the
/// others, which have only a snapshot for it. Also returns their topics.
async fn return_with_floor(slots: &[QuorumSlot], is_below: bool) -> (Quorum, BTreeSet<String>) {
    let mut quorum = with_topic(Quorum::new(3, 1)).await;
    quorum.down(3).await;
    quorum.make("newer").await;
    let backups = [1, 2].map(|node| (node, quorum.back_up(node)));

    let Saved(_, longest) = quorum.back_up(if is_below { 1 } else { 3 });
    let floor = Backup::read(&longest).unwrap().last;
    let outcome = Outcome { floor, keeps_log: false, term: 2, membership: None, has_leader: false };
    let Saved(_, compared) = quorum.back_up(3);
    conclude(&compared, MemberId::default(), &Backup::read(&compared).unwrap(), outcome).unwrap();
    let writes = slots.iter().map(|slot| QuorumWrite::Slot(*slot, compared.slot(*slot).unwrap().unwrap())).collect();
    quorum.directories.lock()[&3].1.write(writes, Durability::Synced).unwrap();

    quorum.restores_without = [3].into();
    for (node, saved) in &backups {
        quorum.restore(*node, saved).await;
    }
    for node in [1, 2] {
        quorum.up(node).await;
    }
    for number in 0..80 {
        quorum.make(&format!("new-{number}")).await;
    }
    let expected = quorum.topics().await;

    quorum.up(3).await;
    (quorum, expected)
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_is_still_catching_up_after_a_restore_takes_a_snapshot() {
    let (quorum, expected) = return_with_floor(&[QuorumSlot::Restored, QuorumSlot::CopiesUpTo], true).await;
    assert_eq!(quorum.topics().await, expected);
}

/// After a disk snapshot, a voter gets a floor too, but keeps its log.
#[tokio::test(start_paused = true)]
async fn a_voter_below_its_floor_does_not_lose_its_own_log_to_a_restore() {
    let (quorum, _) = return_with_floor(&[QuorumSlot::Restored], true).await;
    let why = timeout(PATIENCE, quorum.node(3).refused()).await.expect("it goes on");
    assert!(why.contains("restored from backups without this node"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_has_caught_up_after_a_restore_notices_that_it_has_missed_the_next() {
    let (quorum, _) = return_with_floor(&[QuorumSlot::Restored, QuorumSlot::CopiesUpTo], false).await;
    let why = timeout(PATIENCE, quorum.node(3).refused()).await.expect("it goes on");
    assert!(why.contains("restored from backups without this node"), "{why}");
}

/// Returns why the voter refuses that comes back after so many further changes.
async fn return_after_restore(changes: usize) -> String {
    let mut quorum = with_topic(Quorum::new(3, 1)).await;
    let backups = [1, 2].map(|node| (node, quorum.back_up(node)));
    quorum.make("lost").await;
    quorum.down(3).await;
    quorum.restores_without = [3].into();
    for (node, saved) in &backups {
        quorum.restore(*node, saved).await;
    }
    for node in [1, 2] {
        quorum.up(node).await;
    }
    quorum.make("new").await;
    for number in 0..changes {
        quorum.make(&format!("new-{number}")).await;
    }
    let expected = quorum.topics().await;

    quorum.up(3).await;
    let why = timeout(PATIENCE, quorum.node(3).refused()).await.expect("it goes on");
    quorum.down(3).await;
    quorum.empty(3);
    quorum.up(3).await;
    assert_eq!(quorum.topics().await, expected);
    assert!(expected.contains("old") && !expected.contains("lost"));
    why
}

/// Its backup and its configuration know no other node, and the quorum's log begins with it as the only voter.
#[tokio::test(start_paused = true)]
async fn a_backup_from_before_the_cluster_grew_does_not_lead_alone() {
    for are_others_up in [true, false] {
        let quorum = Quorum::new(3, 1);
        quorum.up_alone(1).await;
        quorum.all_join().await;
        quorum.register_brokers(&quorum.node(1)).await;
        let saved = quorum.back_up(1);
        for node in [2, 3] {
            quorum.up_with_servers(node, &[1]).await;
        }
        super::founding_tests::give_votes(&quorum.node(1)).await;
        quorum.make("newer").await;
        quorum.restore(1, &saved).await;
        if are_others_up {
            quorum.up_alone(1).await;
            assert_eq!(quorum.topics().await, set(&["newer"]));
            continue;
        }
        quorum.isolate(1);
        quorum.up_alone(1).await;
        timeout(PATIENCE, quorum.node(1).joined()).await.expect("nobody can tell it").unwrap();
        quorum.heal();
        let why = timeout(PATIENCE, quorum.node(1).refused()).await.expect("it goes on");
        assert!(why.contains("second metadata quorum"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_node_starts_at_once_and_a_broker_with_newer_metadata_stops() {
    let quorum = with_topic(Quorum::new(1, 1)).await;
    let saved = quorum.back_up(1);
    quorum.restore(1, &saved).await;
    quorum.up(1).await;
    assert!(quorum.node(1).is_leader() && quorum.node(1).image().topic("old").is_some());

    let quorum = with_topic(Quorum::new(3, 1)).await;
    let backups = [1, 2, 3].map(|node| (node, quorum.back_up(node)));
    quorum.up_outside(9).await;
    quorum.make("lost").await;
    for (node, saved) in &backups {
        quorum.restore(*node, saved).await;
    }
    for node in [1, 2, 3] {
        quorum.up(node).await;
    }
    let why = timeout(PATIENCE, quorum.node(9).refused()).await.expect("it goes on");
    assert!(why.contains("start it again"), "{why}");
}

/// Nodes hear of each other, and store that, within this time.
const WITNESSED: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn a_leader_or_follower_from_a_disk_snapshot_catches_up() {
    for node in [1, 2, 3] {
        let quorum = with_topic(Quorum::new(3, 1)).await;
        let saved = quorum.snapshot_of_disk(node);
        quorum.make("newer").await;
        quorum.restore(node, &saved).await;
        quorum.up(node).await;

        quorum.make("newest").await;
        assert_eq!(quorum.topics().await, set(&["old", "newer", "newest"]));
        quorum.bears_any_loss().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_from_a_disk_snapshot_elects_nobody_who_lacks_what_it_has_forgotten() {
    for (restored, complete, behind, gives_up) in [(1, 2, 3, false), (2, 3, 1, false), (3, 1, 2, true)] {
        let mut quorum = with_topic(Quorum::new(3, 1)).await;
        let saved = quorum.snapshot_of_disk(restored);
        quorum.make("witnessed").await;
        sleep(WITNESSED).await;
        quorum.down(behind).await;
        quorum.make("acknowledged").await;
        quorum.down(complete).await;
        quorum.restore(restored, &saved).await;

        quorum.up(behind).await;
        for _ in 0..2 {
            quorum.up(restored).await;
            sleep(5 * WITNESSED).await;
            assert!(quorum.running().iter().all(|node| !node.has_quorum()), "{restored} has voted");
            quorum.down(restored).await;
        }

        let mut expected = set(&["old", "witnessed"]);
        if gives_up {
            quorum.restores_without = [complete].into();
        } else {
            quorum.up(complete).await;
            expected.insert("acknowledged".to_owned());
        }
        quorum.up(restored).await;
        assert_eq!(quorum.topics().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn all_voters_come_back_from_disk_snapshots_of_different_times() {
    let quorum = with_topic(Quorum::new(3, 1)).await;
    let mut snapshots = Vec::new();
    for (node, name) in [(1, "a"), (2, "b"), (3, "lost")] {
        sleep(WITNESSED).await;
        snapshots.push((node, quorum.snapshot_of_disk(node)));
        quorum.make(name).await;
    }

    for (node, saved) in &snapshots {
        quorum.restore(*node, saved).await;
    }
    for node in [1, 2, 3] {
        quorum.up(node).await;
        sleep(3 * WITNESSED).await;
    }
    assert_eq!(quorum.topics().await, set(&["old", "a", "b"]));
}

#[tokio::test(start_paused = true)]
async fn a_disk_snapshot_from_before_the_cluster_grew_stops_and_then_joins() {
    let quorum = Quorum::new(3, 1);
    quorum.up_alone(1).await;
    quorum.all_join().await;
    quorum.register_brokers(&quorum.node(1)).await;
    let saved = quorum.snapshot_of_disk(1);
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    super::founding_tests::give_votes(&quorum.node(1)).await;
    quorum.make("newer").await;

    quorum.restore(1, &saved).await;
    quorum.up_alone(1).await;
    let why = timeout(PATIENCE, quorum.node(1).refused()).await.expect("it goes on");
    assert!(why.contains("Start it again"), "{why}");

    quorum.down(1).await;
    quorum.up_alone(1).await;
    assert_eq!(quorum.topics().await, set(&["newer"]));
}

/// Node 1 knows the others as its learners.
async fn with_learners(quorum: Quorum) -> (Quorum, Saved) {
    quorum.up_alone(1).await;
    quorum.all_join().await;
    quorum.register_brokers(&quorum.node(1)).await;
    for node in [2, 3] {
        quorum.up_with_servers(node, &[1]).await;
    }
    sleep(WITNESSED).await;

    let saved = quorum.snapshot_of_disk(1);
    (quorum, saved)
}

/// The snapshot is of node 1, from the time when it knew the others as its learners.
async fn grown_after_snapshot() -> (Quorum, Saved) {
    let (quorum, saved) = with_learners(Quorum::new(3, 1)).await;
    super::founding_tests::give_votes(&quorum.node(1)).await;
    quorum.make("newer").await;
    sleep(WITNESSED).await;
    (quorum, saved)
}

/// Each start gives the only voter a new term, so its log seems to be the newest.
#[tokio::test(start_paused = true)]
async fn a_disk_snapshot_of_an_only_voter_does_not_replace_the_log_of_later_voters() {
    // The starts write more entries than the snapshot lacks. Older nodes send no testimony.
    for (unheard_starts, others_have_leader, are_others_old) in
        [(0, true, false), (9, true, false), (9, false, false), (1, true, true)]
    {
        let (quorum, saved) = grown_after_snapshot().await;
        let expected = quorum.topics().await;

        for node in [2, 3] {
            quorum.wires.speaks_first_version(node, are_others_old);
        }
        quorum.isolate(1);
        if !others_have_leader {
            quorum.isolate(2);
        }
        quorum.restore(1, &saved).await;
        for _ in 0..unheard_starts {
            quorum.up_alone(1).await;
            sleep(WITNESSED).await;
            quorum.down(1).await;
        }

        quorum.heal();
        if !others_have_leader {
            quorum.cut(2, 3);
        }
        quorum.up_alone(1).await;
        let why = timeout(PATIENCE, quorum.node(1).refused()).await.expect("it goes on");
        assert!(why.contains("Start it again"), "{why}");

        quorum.down(1).await;
        quorum.up_alone(1).await;
        sleep(5 * WITNESSED).await;
        quorum.heal();
        assert_eq!(quorum.topics().await, expected, "{unheard_starts}");
    }
}

/// Its start has applied an entry of a new term. After a disk snapshot, a later leader has an older one at that index.
#[tokio::test(start_paused = true)]
async fn an_only_voter_refuses_a_leader_with_another_entry_in_the_place_of_its_own() {
    let quorum = Quorum::start(1).await;
    quorum.down(1).await;
    quorum.up(1).await;
    let node = quorum.leader().await;
    let Part::Voter(voter) = node.part() else { panic!("it has no vote") };
    let raft = &voter.members().raft;
    let applied = raft.metrics().borrow_watched().last_applied.unwrap();

    let is_refused = |term, index| {
        let previous = LogId { leader_id: LeaderId { term, ..applied.leader_id }, index };
        let vote = Vote::new_committed(applied.leader_id.term + 1, MemberId::default());
        let request =
            AppendEntriesRequest { vote, prev_log_id: Some(previous), entries: Vec::new(), leader_commit: None };
        replaces_applied(raft, &request)
    };
    let term = applied.leader_id.term;
    assert!(is_refused(term - 1, applied.index) && is_refused(term - 1, applied.index + 1));
    assert!(!is_refused(term, applied.index) && !is_refused(term - 1, applied.index - 1));
}

/// With 80 changes, the leader has only a snapshot for the voter, and far higher offsets.
#[tokio::test(start_paused = true)]
async fn nodes_that_a_majority_of_snapshots_has_left_behind_stop_with_their_metadata() {
    for (changes, elections) in [(1, 1), (80, 1), (8, 12)] {
        let mut quorum = Quorum::new(3, 1);
        quorum.features.insert(metadata::format::FEATURE.into(), 7);
        for node in [1, 2, 3] {
            quorum.up(node).await;
        }
        let broker = metadata::record::BrokerState {
            features: decide::features::supported(),
            ..crate::cluster::tests::broker(101)
        };
        let register = move |image: &MetadataImage| decide::brokers::register_own(image, &broker);
        quorum.leader().await.propose(register).await.unwrap().unwrap();
        quorum.up_outside(9).await;
        quorum.down(2).await;
        let saved = quorum.snapshot_of_disk(1);
        quorum.make("acknowledged").await;
        quorum.down(3).await;
        quorum.isolate(9);
        quorum.restore(1, &saved).await;

        quorum.up(2).await;
        for election in 0..elections {
            quorum.down(1).await;
            quorum.down(2).await;
            quorum.up(1).await;
            quorum.up(2).await;
            for change in 0..changes {
                let name = format!("fork-{election}-{change}");
                while create_topics(&*quorum.leader().await, vec![topic(&name, 1)]).await.is_err() {}
            }
        }

        quorum.heal();
        quorum.up(3).await;
        for node in [3, 9] {
            let why = timeout(PATIENCE, quorum.node(node).refused()).await.expect("it goes on");
            assert!(why.contains("two histories"), "{why}");
            assert!(quorum.node(node).image().topic("acknowledged").is_some());
        }
        assert!(timeout(WITNESSED, quorum.node(1).refused()).await.is_err(), "the majority goes on");
    }
}
