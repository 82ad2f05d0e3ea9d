//! A replica goes back to a time before uploads, evictions and deletions. Another one does so too, or is damaged
//! (`setbacks.rs`). `OUTDATED_SEEDS` sets the number of histories.

use super::*;

const ROUNDS: usize = 2;
const STEPS: usize = 20;

impl History {
    async fn hinder(&mut self, unreliable: BrokerId) {
        for _ in 0..STEPS {
            self.world.hinder(unreliable).await;
            self.fail_bucket();
            self.audit();
        }
    }
}

async fn run(seed: u64) {
    let mut history = History::new(seed).await;
    for _ in 0..ROUNDS {
        let [first, second, _] = history.world.in_any_order()[..] else { panic!("three brokers") };
        history.clients.start(&mut history.world.random);
        history.grow(20).await;
        let first_copy = history.world.copy_of(first);
        history.grow(5).await;
        let second_copy = history.world.copy_of(second);
        let offsets = history.world.random.below(60) as i64;
        history.grow(offsets).await;
        history.calm_down().await;

        if history.world.random.once_in(2) {
            history.world.go_back(second, second_copy).await;
            history.hinder(second).await;
        } else {
            history.world.spoil_a_third(second).await;
        }
        history.world.go_back(first, first_copy).await;
        history.hinder(first).await;
        history.calm_down().await;
        history.check_replicas().await;
    }
    history.check_rest().await;
}

#[test]
fn outdated_replicas_of_a_tiered_log_lose_nothing() {
    let finding = |seed| failing_reads::allow(seed, || finding_in(seed, run(seed)));
    let found: Vec<String> = seeds("OUTDATED_SEEDS", 3).filter_map(finding).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N scripts/simulate.py of_a_tiered_log: {found:#?}");
}
