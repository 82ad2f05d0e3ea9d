//! Faults that take records from two replicas at once, which `faults.rs` never does. The third one must have them all.

use super::*;
use crate::sim::memory_store::Fault;

impl World {
    /// As a backup or a power failure would leave it.
    pub fn copy_of(&self, id: BrokerId) -> Machine {
        self.machines.lock()[&id].copy_of_running()
    }

    pub async fn go_back(&mut self, id: BrokerId, copy: Machine) {
        self.kill(id).await;
        self.note(format!("{id} goes back"));
        self.machines.lock().insert(id, copy);
        if self.random.once_in(2) {
            self.start(id).await;
            if self.random.once_in(2) {
                self.spoil_a_third(id).await;
            }
        }
    }

    /// Sometimes people repair it.
    pub async fn spoil_a_third(&mut self, id: BrokerId) {
        for number in 0..PARTITIONS {
            let Some(stored) = self.stored(id, number) else { continue };
            for run in stored.runs() {
                if self.random.once_in(3) {
                    stored.disk.spoil(stored.local_id, run.base_offset, Fault::BadSector);
                    self.note(format!("{id} has a bad sector at {number}/{}-{}", run.base_offset, run.last_offset));
                }
            }
        }
        if self.random.once_in(3) {
            self.stop(id).await;
            self.repair(id).await;
        }
    }

    /// Whether or not another machine has what it loses.
    pub async fn cut_power(&mut self, id: BrokerId) {
        self.kill(id).await;
        self.note(format!("the machine of {id} loses power"));
        self.machines.lock().get_mut(&id).expect("a machine").lose_power();
    }

    /// One fault and a pause, while replicas catch up. Only `unreliable` loses what it has not synced.
    pub async fn hinder(&mut self, unreliable: BrokerId) {
        let id = self.in_any_order()[0];
        match self.random.below(18) {
            0 => self.kill(id).await,
            1 => self.cut_power(unreliable).await,
            2 => self.quorum.noise(20, 60),
            3..5 => failing_reads::switch(self.random.once_in(2)),
            // The replicas find their damage.
            5..8 => {
                let hosted = self.hosted().into_iter().filter(|(host, ..)| *host == id);
                hosted.for_each(|(.., replica)| drop(values(&replica, i64::MAX)));
            }
            8 => self.stand_still(),
            9 => {
                self.note(format!("{id} is cut off"));
                self.quorum.isolate(id);
            }
            10..12 => {
                self.note("all go on".to_owned());
                self.quorum.heal();
                self.processes.lock().values().for_each(|process| process.life.go_on());
            }
            12..14 => {
                let [from, to, ..] = self.in_any_order()[..] else { panic!("two brokers") };
                self.note(format!("nothing goes from {from} to {to}"));
                self.quorum.cut(from, to);
            }
            _ => self.start(id).await,
        }

        let longest_ms = [2, 20, 1500][self.random.below(3) as usize];
        sleep(Duration::from_millis(self.random.below(longest_ms))).await;
        self.note_leaders();
    }
}

/// All machines have lost power, and the elections wait for broker 3.
pub(super) async fn after_power_failure_without_third() -> World {
    let mut world = World::new(1).await;
    world.heal().await;
    for id in BROKERS {
        world.kill(id).await;
    }
    world.machines.lock().values_mut().for_each(Machine::lose_power);
    world.start(1).await;
    world.start(2).await;
    sleep(Duration::from_secs(15)).await;
    world
}

#[tokio::test(start_paused = true)]
async fn an_unclean_election_waits_for_a_replica_that_is_starting_but_not_for_one_that_is_down() {
    let world = after_power_failure_without_third().await;
    let waits = async || {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
        world.quorum.leader().await.ends_of_orphans(|_| true, deadline).await;
        tokio::time::Instant::now() >= deadline
    };
    assert!(!waits().await);

    // It takes part in the quorum, and has not registered as a broker yet.
    world.quorum.up(3).await;
    sleep(Duration::from_secs(5)).await;
    assert!(waits().await);
}
