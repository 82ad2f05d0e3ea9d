//! The random histories, while reads of records and of the index also fail. `FAILED_READS_SEEDS` sets their number.

use super::*;

fn check<F: Future<Output: Sized>>(default_count: u64, run: impl Fn(u64) -> F) {
    let finding = |seed| failing_reads::allow(seed, || archives::finding_in(seed, async { drop(run(seed).await) }));
    let found: Vec<String> = archives::seeds("FAILED_READS_SEEDS", default_count).filter_map(finding).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N scripts/simulate.py failed_reads: {found:#?}");
}

#[test]
fn a_cluster_survives_failed_reads() {
    check(20, run);
}

#[test]
fn archives_survive_failed_reads() {
    check(3, archives::run);
}

#[test]
fn a_compacted_partition_survives_failed_reads() {
    check(4, compacted::run);
}

#[test]
fn damaged_replicas_survive_failed_reads() {
    check(8, damage::run);
}

#[test]
fn transactions_survive_failed_reads() {
    check(4, transactions::run);
}

#[test]
fn unclean_elections_survive_failed_reads() {
    check(2, compacted::unclean::run);
}

/// The other partition keeps the fetch session alive.
#[test]
fn a_follower_goes_on_after_it_could_not_read_its_epochs() {
    for seed in 0..12 {
        let history = async {
            let mut world = World::new(seed).await;
            world.heal().await;
            divergence::write(&world, "key", Some("value")).await;

            let [.., follower] = divergence::roles(&world);
            world.stop(follower).await;
            failing_reads::switch(true);
            world.start(follower).await;
            sleep(divergence::SETTLED).await;
            world.heal().await;
        };
        assert_eq!(failing_reads::allow(seed, || archives::finding_in(seed, history)), None);
    }
}
