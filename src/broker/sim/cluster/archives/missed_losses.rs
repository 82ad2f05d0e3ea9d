//! The bucket loses records while the largest disk, which has their last copy, is down. That disk returns in an outage,
//! and is full.

use super::last_copies::LARGEST;
use super::*;
use crate::cluster::metadata::owner::OwnerChange;
use crate::cluster::metadata::record::Record;
use crate::replica::rows;
use crate::store::Retention;

const EVERYTHING: Retention =
    Retention { older_than_ms: None, keep_bytes: Some(0), end_offset: i64::MAX, untimed_end_offset: 0 };

impl History {
    async fn without_largest_disk(replicas: &[BrokerId]) -> Self {
        let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
        let mut history = Self::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
        history.produce(120).await;
        history.calm_down().await;
        history.world.reassign_to(replicas).await;
        sleep(Duration::from_secs(4)).await;
        history.world.stop(LARGEST).await;
        sleep(Duration::from_secs(4)).await;
        history
    }

    /// Returns its offsets.
    fn lose_first_object(&mut self) -> Range<i64> {
        let (key, offsets) = self.objects_of(0).remove(0);
        self.remote.objects.remove(&key);
        offsets
    }

    fn leader(&self) -> BrokerId {
        self.image().partition(&self.id(0)).expect("a partition").leader
    }

    fn replica_on(&self, id: BrokerId) -> Arc<Partition> {
        self.world.processes.lock()[&id].replicas.partition(self.world.topic_id, 0).expect("a replica")
    }

    async fn restart_leader(&mut self) {
        let leader = self.leader();
        self.world.stop(leader).await;
        self.world.start(leader).await;
        sleep(Duration::from_secs(8)).await;
    }

    /// Returns whether the largest disk has evicted records of partition 0.
    async fn evicts_in_outage(&mut self, full_after: Duration) -> bool {
        self.remote.set_faults(Faults::OUTAGE);
        self.world.start(LARGEST).await;
        sleep(full_after).await;

        let replica = self.replica_on(LARGEST);
        let local_start = replica.log().start_offset();
        for _ in 0..10 {
            replica.evict(EVERYTHING).await.expect("a disk");
            sleep(Duration::from_millis(500)).await;
        }
        replica.log().start_offset() > local_start
    }

    /// The last copy stays, and goes to the bucket after the outage. Then a full disk evicts in an outage again.
    async fn check_return(mut self) {
        assert!(!self.evicts_in_outage(Duration::from_secs(1)).await, "the last copy is gone");

        self.remote.set_faults(delays(10));
        sleep(Duration::from_secs(15)).await;
        self.audit_archive(0).await;
        self.check_replicas().await;

        self.world.stop(LARGEST).await;
        assert!(self.evicts_in_outage(Duration::from_secs(3)).await, "a repaired loss still stops evictions");
        for id in BROKERS {
            self.world.kill(id).await;
        }
    }
}

#[test]
fn a_loss_of_evicted_records_is_not_forgotten_with_a_change_of_the_leader() {
    let history = async {
        let mut history = History::without_largest_disk(&[1, 3, LARGEST]).await;
        let lost = history.lose_first_object();
        for id in [1, 3] {
            let replica = history.replica_on(id);
            assert!(replica.log().start_offset() >= lost.end);
            replica.suspect(lost.start);
        }
        sleep(Duration::from_secs(4)).await;

        let first_leader = history.leader();
        history.restart_leader().await;
        assert_ne!(history.leader(), first_leader);
        history.check_return().await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_hole_that_only_an_audit_has_found_is_not_forgotten_with_a_restart() {
    let history = async {
        let mut history = History::without_largest_disk(&[1, LARGEST]).await;
        let lost = history.lose_first_object();
        // The next object is intact.
        history.replica_on(1).suspect(lost.end);
        sleep(Duration::from_secs(4)).await;

        history.restart_leader().await;
        history.check_return().await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_loss_that_only_a_follower_knows_keeps_the_last_copy() {
    let history = async {
        let mut history = History::without_largest_disk(&[1, 3, LARGEST]).await;
        let lost = history.lose_first_object();
        // A follower reports nothing that the bucket has not confirmed.
        history.remote.set_faults(Faults::OUTAGE);
        let follower = if history.leader() == 1 { 3 } else { 1 };
        history.replica_on(follower).suspect(lost.start);
        history.check_return().await;
    };
    assert_eq!(finding_in(1, history), None);
}

#[test]
fn a_follower_that_is_down_stops_no_eviction_in_an_outage() {
    let history = async {
        let mut history = History::without_largest_disk(&[1, 3, LARGEST]).await;
        // The quorum needs two of the three.
        history.world.start(LARGEST).await;
        sleep(Duration::from_secs(4)).await;
        history.world.stop(3).await;
        history.world.stop(LARGEST).await;

        assert!(history.evicts_in_outage(Duration::from_secs(8)).await);
        for id in [1, LARGEST] {
            history.world.kill(id).await;
        }
    };
    assert_eq!(finding_in(1, history), None);
}

/// The only replica is down.
async fn claim_empty_bucket() -> History {
    let mut history = History::without_largest_disk(&[LARGEST]).await;
    for (key, _) in history.objects_of(0) {
        history.remote.objects.remove(&key);
    }

    let claimed_in = history.image().owner().first_round;
    let claim = |image: &MetadataImage| {
        Some(Record::OwnerChanged(OwnerChange::Confirmed { base: image.owner().confirmed?, is_first: true }))
    };
    history.decide(claim).await;
    sleep(Duration::from_secs(1)).await;
    assert_ne!(history.image().owner().first_round, claimed_in);
    history
}

#[test]
fn a_replica_that_has_missed_a_claim_evicts_nothing_unseen() {
    assert_eq!(finding_in(1, async { claim_empty_bucket().await.check_return().await }), None);
}

#[test]
fn a_log_of_0_2_0_that_has_missed_a_claim_evicts_nothing_unseen() {
    let history = async {
        let mut history = claim_empty_bucket().await;
        // Its metadata have the claim before the upgrade.
        history.remote.set_faults(Faults::OUTAGE);
        history.world.start(LARGEST).await;
        sleep(Duration::from_secs(3)).await;
        history.world.stop(LARGEST).await;
        history.world.delete_row(LARGEST, rows::HANDLED_CLAIM);
        history.check_return().await;
    };
    assert_eq!(finding_in(1, history), None);
}
