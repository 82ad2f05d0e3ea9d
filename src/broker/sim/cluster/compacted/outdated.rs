//! Replicas go back to a time before tombstones and markers that the others have removed, as after a power failure. Or
//! one goes back, before or while damaged ones are mended (`setbacks.rs`). Every third history has a bucket, and in another
//! third the cleanup policy changes. Some begin with records that have no leader epochs, and the last round moves replicas.
//! `OUTDATED_SEEDS` sets the number of histories.

use super::*;

const ROUNDS: usize = 3;

/// Each includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Allowed {
    Faults,
    /// New records are safe only if no other replica goes back later.
    Writes,
    /// Another round would not know who has the replicas.
    Moves,
}

impl History {
    async fn work_for(&mut self, steps: usize) {
        for _ in 0..steps {
            self.work().await;
        }
    }

    /// If all replicas are empty and none can be counted on, a partition waits for a person.
    async fn fill_other_partition(&self) {
        let mut builder = BatchBuilder::default();
        builder.add(1, Some(b"key"), Some(b"value"), &[]);
        let batch = builder.build().expect("a batch");
        let info = BatchInfo::new(0, &BatchView::parse(&batch).expect("a batch").header, None);

        let mut hosted = self.world.hosted().into_iter();
        let (.., leader) =
            hosted.find(|(id, number, one)| *number == 1 && one.leadership().leader == *id).expect("a leader");
        let (_, wait) = leader.append(batch, &[info], AppendOrigin::Client, Acks::All, -1, None).expect("appended");
        wait.done().await.expect("acknowledged");
    }

    async fn choose_policy(&mut self, may_delete: bool) {
        let policy = if may_delete && self.world.random.once_in(2) { "delete" } else { "compact" };
        set_policy(&self.world, policy).await;
    }

    /// No transaction stays open, because it would wait for a person if the whole ISR went back.
    async fn purge(&mut self) {
        for _ in 0..3 {
            self.work_for(STEPS / 2).await;
            for producer_id in 0..TRANSACTIONAL_PRODUCERS {
                self.end_transaction(producer_id as i64).await;
            }
            sleep(Duration::from_secs(1)).await;
            self.expire_producers();
            for id in self.world.in_any_order() {
                self.compact(id).await;
            }
        }
    }

    /// Leaves a transaction of each producer open, on all replicas.
    async fn begin_transactions(&mut self) {
        for producer_id in (0..TRANSACTIONAL_PRODUCERS).cycle().take(20) {
            self.write(None).await;
            self.write(Some(producer_id as i64)).await;
        }
        self.heal_and_check().await;
    }

    fn spoil_first_runs(&self, id: BrokerId, count: usize) {
        let stored = self.world.stored(id, 0).expect("a replica");
        for run in stored.runs().into_iter().take(count) {
            stored.disk.spoil(stored.local_id, run.base_offset, Fault::BadSector);
        }
    }

    /// Returns the damaged replica once it has found its damage.
    async fn begin_mending(&mut self, id: BrokerId) -> Arc<Partition> {
        self.world.start(id).await;
        divergence::until(|| self.replica(id).is_some()).await;
        let replica = divergence::replica(&self.world, id);
        values(&replica, i64::MAX);
        replica
    }

    /// Returns soon after the damaged replica has taken values from another one.
    async fn mend_for_a_moment(&mut self, id: BrokerId) {
        let replica = self.begin_mending(id).await;
        let has_values = || replica.gap().is_none() || !replica.damage().follows_replicas.is_empty();
        // Its sources may have nothing to give.
        let _ = timeout(divergence::SETTLED, divergence::until(has_values)).await;
        sleep(Duration::from_millis(self.world.random.below(30))).await;
    }

    async fn copy_later(&mut self, id: BrokerId) -> Machine {
        let steps = self.world.random.below(STEPS as u64) as usize;
        self.work_for(steps).await;
        self.world.copy_of(id)
    }

    async fn hinder(&mut self, unreliable: BrokerId, allowed: Allowed) {
        for _ in 0..STEPS / 2 {
            self.world.hinder(unreliable).await;
            let id = self.world.in_any_order()[0];
            match self.world.random.below(16) {
                0 => self.compact(id).await,
                1..3 if allowed >= Allowed::Writes => self.write(None).await,
                3..5 if allowed == Allowed::Moves => {
                    self.world.join().await;
                    self.world.move_partition();
                }
                _ => {}
            }
        }
    }
}

async fn run(seed: u64) {
    let (has_bucket, changes_policy) = (seed % 3 == 1, seed % 3 == 2);
    let remote = has_bucket.then(|| archives::Remote::compacted(seed));
    let mut history = History::of(World { remote, ..World::switched_off(seed) }.switch_on().await).await;
    history.fill_other_partition().await;
    for round in 0..ROUNDS {
        history.choose_policy(changes_policy).await;
        let [first, second, third] = history.world.in_any_order()[..] else { panic!("three brokers") };
        let [first_copy, second_copy] = if round == 0 && seed % 2 == 1 && !has_bucket {
            history.begin_without_epochs().await;
            [first, second].map(|id| history.world.copy_of(id))
        } else {
            history.work_for(STEPS).await;
            history.heal_and_check().await;
            [history.copy_later(first).await, history.copy_later(second).await]
        };
        history.purge().await;
        history.choose_policy(changes_policy).await;
        history.heal_and_check().await;

        match history.world.random.below(6) {
            0..2 => {
                history.world.go_back(second, second_copy).await;
                history.hinder(second, Allowed::Faults).await;
            }
            2 => history.world.spoil_a_third(second).await,
            3 => {
                history.world.spoil_a_third(second).await;
                history.mend_for_a_moment(second).await;
                if history.world.random.once_in(2) {
                    history.world.cut_power(second).await;
                }
            }
            _ => {
                history.spoil_apart(&[second, third]);
                history.mend_for_a_moment(second).await;
            }
        }
        history.world.go_back(first, first_copy).await;
        history.hinder(first, if round + 1 < ROUNDS { Allowed::Writes } else { Allowed::Moves }).await;
        history.heal_and_check().await;
    }
}

fn finding(seed: u64) -> Option<String> {
    failing_reads::allow(seed, || archives::finding_in(seed, run(seed)))
}

#[test]
fn outdated_replicas_bring_no_deleted_key_back() {
    let found: Vec<String> = archives::seeds("OUTDATED_SEEDS", 6).filter_map(finding).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N scripts/simulate.py outdated_replicas: {found:#?}");
}

/// The copy has open transactions, so it cannot say which of their records are aborted.
async fn mend_before_the_quorum_knows(seed: u64) {
    let mut history = History::new(seed).await;
    set_policy(&history.world, "compact").await;
    let [_, damaged, outdated] = divergence::roles(&history.world);
    history.begin_transactions().await;
    let copy = history.world.copy_of(outdated);
    history.purge().await;
    history.heal_and_check().await;

    history.spoil_first_runs(damaged, usize::MAX);
    history.world.kill(outdated).await;
    history.world.machines.lock().insert(outdated, copy);
    history.world.start(outdated).await;
    values(&divergence::replica(&history.world, damaged), i64::MAX);
    history.heal_and_check().await;
}

#[test]
fn a_replica_that_has_gone_back_is_outdated_while_it_is_still_in_the_isr() {
    let finding = |seed| archives::finding_in(seed, mend_before_the_quorum_knows(seed));
    assert_eq!((0..8).find_map(finding), None);
    assert_eq!(OldBug::OpenIsCommitted.put_back(|| (0..8).find_map(finding)), None, "also without the second guard");

    let found = OldBug::IsrIsUpToDate.put_back(|| (0..100).find_map(finding));
    assert!(found.as_ref().is_some_and(|said| said.contains("instead of")), "{found:?}");
}

/// It has given values, so its tombstones must follow. Some of those are in transactions that were aborted later.
async fn go_back_while_giving_values(seed: u64, stays_outdated: bool) {
    let mut history = History::new(seed).await;
    set_policy(&history.world, "compact").await;
    let [source, damaged, third] = divergence::roles(&history.world);
    history.work_for(STEPS).await;
    history.begin_transactions().await;
    let copy = history.world.copy_of(source);
    history.purge().await;
    history.heal_and_check().await;

    history.world.spoil_a_third(damaged).await;
    let replica = history.begin_mending(damaged).await;
    divergence::until(|| replica.gap().is_none() || replica.damage().follows_replicas.contains(&source)).await;
    history.world.kill(source).await;
    history.world.machines.lock().insert(source, copy);
    if stays_outdated {
        // Otherwise it mostly catches up before it is asked.
        history.world.quorum.cut(source, third);
        history.world.start(source).await;
        sleep(divergence::SETTLED).await;
    }
    history.heal_and_check().await;
}

/// The new copy has never seen the aborted records, and the replica that lags has not seen their marker. Returns the
/// leader, the copy and the one that lags, which is stopped.
async fn copy_while_one_lags(seed: u64) -> (History, [BrokerId; 3]) {
    let mut history = History::new(seed).await;
    set_policy(&history.world, "compact").await;
    let [leader, copy, lagging] = divergence::roles(&history.world);
    history.begin_transactions().await;
    history.world.stop(lagging).await;
    history.world.quorum.up(lagging).await;
    for producer_id in 0..TRANSACTIONAL_PRODUCERS {
        history.end_transaction(producer_id as i64).await;
    }
    history.expire_producers();
    history.compact(leader).await;

    history.world.stop(copy).await;
    history.world.machines.lock().get_mut(&copy).expect("a machine").empty(&mut Random::new(seed));
    history.world.start(copy).await;
    sleep(divergence::SETTLED).await;
    (history, [leader, copy, lagging])
}

async fn mend_copy_from_lagging_replica(seed: u64) {
    let (mut history, [leader, copy, lagging]) = copy_while_one_lags(seed).await;
    history.world.quorum.cut(lagging, leader);
    history.world.start(lagging).await;
    sleep(divergence::SETTLED).await;
    history.spoil_first_runs(copy, 1);
    let damaged = divergence::replica(&history.world, copy);
    values(&damaged, i64::MAX);
    sleep(divergence::SETTLED).await;
    assert_eq!(damaged.gap(), None, "it waits for the replica that lags, although its leader is intact");
    history.heal_and_check().await;
}

fn check_open_transactions(history: impl AsyncFn(u64)) {
    let finding = |seed| archives::finding_in(seed, history(seed));
    assert_eq!((0..8).find_map(finding), None);

    // Few seeds ask a source before it has caught up. The search ends with the first one.
    let found = OldBug::OpenIsCommitted.put_back(|| (0..1000).find_map(finding));
    assert!(found.as_ref().is_some_and(|said| said.contains("instead of")), "{found:?}");
}

#[test]
fn no_aborted_tombstone_comes_from_a_source_that_goes_back() {
    let catches_up = |seed| archives::finding_in(seed, go_back_while_giving_values(seed, false));
    assert_eq!((0..8).find_map(catches_up), None);

    check_open_transactions(async |seed| go_back_while_giving_values(seed, true).await);
}

#[test]
fn no_deleted_value_comes_with_the_tombstones_of_a_source_that_goes_back() {
    let finding = |seed| archives::finding_in(seed, go_back_while_giving_values(seed, true));
    assert_eq!(archives::seeds("OUTDATED_SEEDS", 8).find_map(finding), None);

    let found = OldBug::ValuesBesideTombstones.put_back(|| (0..1000).find_map(finding));
    assert!(found.as_ref().is_some_and(|said| said.contains("instead of None")), "{found:?}");
}

#[test]
fn no_aborted_record_comes_from_a_source_that_lacks_the_marker() {
    check_open_transactions(mend_copy_from_lagging_replica);
}

/// The copy leads, and its damage keeps the markers from the replica that lags. The third one is away, or returns empty.
async fn awaits_stuck_source(policy: &str, third_returns: bool) -> bool {
    let (mut history, [third, copy, lagging]) = copy_while_one_lags(0).await;
    history.world.stop(third).await;
    history.world.quorum.up(third).await;

    let leader = divergence::replica(&history.world, copy);
    leader.set_config(divergence::compacted_with_policy(policy));
    history.spoil_first_runs(copy, usize::MAX);
    values(&leader, i64::MAX);
    history.world.start(lagging).await;
    if third_returns {
        history.world.machines.lock().get_mut(&third).expect("a machine").empty(&mut Random::new(0));
        history.world.start(third).await;
    }

    let waits = || !leader.damage().awaited.is_empty();
    sleep(2 * divergence::SETTLED).await;
    assert!(waits(), "the source had no time to catch up");
    sleep(4 * divergence::SETTLED).await;
    assert_eq!(leader.leadership().leader, copy);
    waits()
}

#[test]
fn a_person_decides_about_a_source_that_cannot_get_its_markers_once_no_other_replica_can_help() {
    for (policy, third_returns, waits) in
        [("wait", true, true), ("ignore", true, false), ("copy", true, false), ("copy", false, true)]
    {
        let run = async { assert_eq!(awaits_stuck_source(policy, third_returns).await, waits) };
        assert_eq!(archives::finding_in(0, run), None, "{policy}, {third_returns}");
    }
}

/// The simulated controllers have `ottla.recovery.wait.ms`. The damaged replica waits for a decision about the others.
async fn return_with_longest_log_damaged() {
    let mut history = History::new(0).await;
    set_policy(&history.world, "compact").await;
    history.fill_other_partition().await;
    history.work_for(STEPS).await;
    history.heal_and_check().await;
    let [damaged, others @ ..] = divergence::roles(&history.world);
    let copies = others.map(|id| (id, history.world.copy_of(id)));
    history.purge().await;
    let end_offset = divergence::replica(&history.world, damaged).log().end_offset();

    for (id, copy) in copies {
        history.world.kill(id).await;
        history.world.machines.lock().insert(id, copy);
    }
    history.spoil_first_runs(damaged, 1);
    history.begin_mending(damaged).await;
    sleep(divergence::SETTLED).await;
    // It loses nothing, but cannot prove that. So it leaves the ISR.
    let copy = history.world.copy_of(damaged);
    history.world.kill(damaged).await;
    history.world.machines.lock().insert(damaged, copy);
    history.world.end_faults().await;
    sleep(2 * divergence::SETTLED).await;

    let replica = divergence::replica(&history.world, damaged);
    assert_eq!(replica.log().end_offset(), end_offset, "the newest records are dropped");
    replica.set_config(divergence::compacted_with_policy("copy"));
    history.world.heal().await;
    assert_eq!(replica.high_watermark(), end_offset);
}

#[test]
fn the_limit_of_the_recovery_wait_drops_no_record_of_a_running_replica() {
    // Each run has another order of the tasks. In some, the mending ends before the election.
    let finding = |_| archives::finding_in(0, return_with_longest_log_damaged());
    assert_eq!((0..3).find_map(finding), None);

    let found = OldBug::OverdueBesideLongerLog.put_back(|| (0..10).find_map(finding));
    assert!(found.as_ref().is_some_and(|said| said.contains("the newest records are dropped")), "{found:?}");
}

/// The outdated replicas would offer deleted values for the gaps of compaction, and the leader would wait for a decision.
#[test]
fn a_failed_read_at_the_start_leaves_no_holes_behind() {
    for seed in 0..12 {
        let run = async {
            let mut history = History::new(seed).await;
            set_policy(&history.world, "compact").await;
            history.fill_other_partition().await;
            history.work_for(STEPS).await;
            let [leader, followers @ ..] = divergence::roles(&history.world);
            let copies = followers.map(|id| (id, history.world.copy_of(id)));
            history.purge().await;

            for (id, copy) in copies {
                history.world.stop(id).await;
                history.world.machines.lock().insert(id, copy);
            }
            history.world.kill(leader).await;
            failing_reads::switch(true);
            history.world.start(leader).await;
            sleep(Duration::from_secs(1)).await;
            history.heal_and_check().await;
        };
        assert_eq!(failing_reads::allow(seed, || archives::finding_in(seed, run)), None);
    }
}

/// With a gap at its start, such a log asks for the same as an empty one.
#[test]
fn an_outdated_log_without_epochs_is_copied_anew() {
    for seed in 0..8 {
        let is_damaged = seed % 2 == 1;
        let run = async {
            let mut history = History::new(seed).await;
            set_policy(&history.world, "compact").await;
            history.begin_without_epochs().await;
            let [_, other, outdated] = divergence::roles(&history.world);
            // It would drop records that it does not know as committed.
            history.store_high_watermarks().await;
            sleep(Duration::from_secs(1)).await;
            let copy = history.world.copy_of(outdated);
            history.purge().await;

            history.world.kill(outdated).await;
            history.world.machines.lock().insert(outdated, copy);
            history.world.start(outdated).await;
            if is_damaged {
                divergence::until(|| history.replica(outdated).is_some()).await;
                let stored = history.world.stored(outdated, 0).expect("a replica");
                stored.disk.spoil(stored.local_id, 0, Fault::BadSector);
                // The mender waits for that one, so the leader sees the gap.
                history.world.quorum.cut(outdated, other);
                values(&divergence::replica(&history.world, outdated), i64::MAX);
                sleep(divergence::SETTLED).await;
            }
            history.heal_and_check().await;
        };
        assert_eq!(archives::finding_in(seed, run), None);
    }
}
