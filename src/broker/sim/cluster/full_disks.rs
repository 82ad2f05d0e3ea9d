//! The disks of all machines fill up, one after the other, while producers write and other faults happen. Then records
//! are refused, but transactions must still end, and nothing that was acknowledged is lost.
//! `FULL_DISKS_SEED` repeats a history.

use super::*;
use crate::log::append::TransactionEnd;
use crate::protocol::end_marker::EndMarker;

const HISTORIES: u64 = 20;

impl World {
    fn set_full(&self, ids: &[BrokerId], is_full: bool) {
        let machines = self.machines.lock();
        ids.iter().filter_map(|id| machines.get(id)).for_each(|machine| machine.set_full(is_full));
    }

    /// The disks fill up in any order. So some followers lack records that their leader has taken.
    async fn fill_all_disks(&mut self, has_other_faults: bool) {
        let mut full = Vec::new();
        while let Some(id) = self.in_any_order().into_iter().find(|id| !full.contains(id)) {
            self.note(format!("the disks of {id} are full"));
            full.push(id);
            self.set_full(&full, true);
            if has_other_faults {
                self.fail().await;
                self.set_full(&full, true);
            }
            sleep(Duration::from_millis(self.random.below(1500))).await;
            self.check();
        }
    }

    /// All faults end, but the disks stay full.
    async fn heal_all_but_disks(&mut self) {
        self.quorum.heal();
        self.processes.lock().values().for_each(|process| process.life.go_on());
        for id in self.ids.clone() {
            if self.machines.lock().get(&id).is_some_and(Machine::has_failed) {
                self.kill(id).await;
            }
            self.start(id).await;
            self.set_full(&[id], true);
        }
    }

    /// Tries again, as a coordinator does, until the marker is committed.
    async fn end_transaction(&self, partition: i32) {
        let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, committed: false };
        let end = TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false };
        loop {
            for (.., hosted) in self.hosted().into_iter().filter(|(_, number, _)| *number == partition) {
                let Ok(wait) = hosted.append_marker(end, Acks::All, SystemClock.wall_ms()) else { continue };
                if matches!(timeout(Duration::from_secs(5), wait.done()).await, Ok(Ok(()))) {
                    return;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn run(seed: u64) {
    let mut world = World::new(seed).await;
    world.heal().await;
    let (processes, seen) = (Arc::clone(&world.processes), Arc::clone(&world.seen));
    let producer = Producer { processes, seen, began: world.began, topic_id: world.topic_id };
    let mut producers = JoinSet::new();
    producers.spawn(producer.run(Random::new(seed)));
    sleep(Duration::from_secs(1)).await;
    world.fill_all_disks(seed % 2 == 1).await;
    world.heal_all_but_disks().await;
    for partition in 0..PARTITIONS {
        let ended = timeout(2 * HEALS_WITHIN, world.end_transaction(partition)).await;
        assert!(ended.is_ok(), "no transaction ends in partition {partition}: {:#?}", world.seen.lock().events);
    }
    world.check();
    // What was accepted before has its answer after this time.
    sleep(Duration::from_secs(6)).await;
    let acknowledged = || world.seen.lock().acknowledged.len();
    let before = acknowledged();
    sleep(Duration::from_secs(2)).await;
    assert_eq!(acknowledged(), before, "full disks take records: {:#?}", world.seen.lock().events);

    world.set_full(&world.ids, false);
    let takes_records = async {
        while acknowledged() == before {
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(timeout(HEALS_WITHIN, takes_records).await.is_ok(), "space does not help: {:#?}", world.seen.lock().events);
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;
    world.heal().await;
    world.check_acknowledged();
    for id in world.ids.clone() {
        world.kill(id).await;
    }
}

#[test]
fn transactions_end_while_all_disks_are_full() {
    let repeated = std::env::var("FULL_DISKS_SEED").ok().and_then(|text| text.parse::<u64>().ok());
    for seed in repeated.map_or(0..HISTORIES, |seed| seed..seed + 1) {
        eprintln!("FULL_DISKS_SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("runtime").block_on(run(seed));
    }
}
