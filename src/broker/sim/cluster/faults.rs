//! What happens to machines, processes, disks and the network.

use super::*;
use crate::cluster::decide::reassignments::{self, Permissions, Reassignment};
use crate::cluster::metadata::record::Replicas;

/// Joins later. It has no vote in the quorum.
pub const LATECOMER: BrokerId = 4;

/// After this time, all nodes know a process.
const KNOWN_AFTER: Duration = Duration::from_secs(5);

/// Who is silent for longer may have lost its place to a copy.
const SHORT_SILENCE: Duration = Duration::from_secs(2);

const LONGEST_PAUSE_MS: u64 = 15_000;

impl World {
    fn any(&mut self) -> BrokerId {
        let place = self.random.below(self.ids.len() as u64) as usize;
        self.ids[place]
    }

    pub async fn fail(&mut self) {
        failing_reads::switch(true);
        let (id, other) = (self.any(), self.any());
        match self.random.below(28) {
            0..2 => self.kill(id).await,
            2..5 => self.start(id).await,
            5 => self.power_off(id).await,
            6 => {
                self.note(format!("{id} is cut off"));
                self.quorum.isolate(id);
            }
            7 if id != other => {
                self.note(format!("nothing goes from {id} to {other}"));
                self.quorum.cut(id, other);
            }
            8 => {
                self.note("messages are lost and late".to_owned());
                self.quorum.noise(20, 60);
            }
            9 => {
                let hours = self.random.below(49) as i64 - 24;
                let are_all = id == other;
                for (_, clock) in self.clocks.iter().filter(|(of, _)| are_all || **of == id) {
                    clock.0.fetch_add(hours * 3_600_000, Ordering::Relaxed);
                }
                let whose = if are_all { "each machine".to_owned() } else { id.to_string() };
                self.note(format!("the clock of {whose} jumps by {hours} hours"));
            }
            10 => self.stop(id).await,
            11..13 => self.replace_disk(id).await,
            13 if self.is_synced => {
                for id in self.ids.clone() {
                    self.power_off(id).await;
                }
            }
            14..16 => {
                for id in self.ids.clone() {
                    self.start(id).await;
                }
            }
            16 => self.fail_disk(id),
            17 => self.damage(id).await,
            18..20 => self.stand_still(),
            20 => {
                self.kill(id).await;
                self.quorum.move_node(id);
                self.note(format!("{id} gets another address"));
                self.moved.insert(id);
                if BROKERS.iter().all(|voter| self.moved.contains(voter))
                    && self.processes.lock().contains_key(&LATECOMER)
                {
                    // It may know none of the new addresses. Then people have to name one, and start it again.
                    self.kill(LATECOMER).await;
                    self.start(LATECOMER).await;
                }
            }
            21 => self.join().await,
            22..24 => self.move_partition(),
            _ => {
                self.note("the network heals".to_owned());
                self.quorum.heal();
            }
        }
    }

    /// Whether another machine has all acknowledged records: then this one may lose its own. If the cluster cannot tell what is lost, the other one must also run
    /// (`must_run`), so that the cluster counts on it. If it does not run, the cluster must know that: a decision to count on others may be under way.
    fn others_have_all(&self, id: BrokerId, must_run: bool) -> bool {
        let Some(image) = self.newest_image() else { return false };
        let machines = self.machines.lock();
        // The cluster still counts on a machine whose disk has failed under a living process.
        if machines.iter().any(|(other, machine)| *other != id && machine.has_failed()) {
            return false;
        }
        let runs =
            |other: &BrokerId| self.processes.lock().get(other).is_some_and(|process| !process.life.stands_still());
        let is_fenced = |other: &BrokerId| image.broker(*other).is_some_and(|broker| broker.fenced);
        let is_whole = |other: &BrokerId| {
            let counts = runs(other) || (!must_run && is_fenced(other));
            *other != id && counts && machines.get(other).is_some_and(Machine::is_whole)
        };
        (0..PARTITIONS).all(|partition| {
            let place = TopicIdPartition { topic_id: self.topic_id, partition };
            image.partition(&place).is_some_and(|state| {
                let eligible = state.rare.iter().flat_map(|rare| &rare.eligible_leader_replicas);
                state.isr.iter().chain(eligible).any(is_whole)
            })
        })
    }

    /// Whether a machine may lose what was not synced. If that is acknowledged, another one must have it.
    fn may_lose_unsynced(&self, id: BrokerId) -> bool {
        self.replaced.lock().is_none() && (self.is_synced || self.others_have_all(id, true))
    }

    /// Whether a machine may lose any records. From now on, no other one does, until all are in sync again.
    fn may_lose_any(&self, id: BrokerId, must_run: bool) -> bool {
        let may = self.replaced.lock().is_none_or(|other| other == id) && self.others_have_all(id, must_run);
        if may {
            *self.replaced.lock() = Some(id);
        }
        may
    }

    async fn power_off(&mut self, id: BrokerId) {
        if self.may_lose_unsynced(id) {
            self.kill(id).await;
            self.note(format!("the machine of {id} loses power"));
            self.change(id, |machine, _| machine.lose_power());
        }
    }

    pub fn in_any_order(&mut self) -> Vec<BrokerId> {
        let mut ids = self.ids.clone();
        ids.sort_by_cached_key(|_| self.random.next());
        ids
    }

    /// All machines of a healthy cluster lose power, and return one after the other. Each disk was last synced at another moment. Only records that none of them has
    /// may be lost.
    pub async fn black_out(&mut self, producer: &Producer) {
        let (mut disks, mut kept) = (BTreeMap::new(), BTreeSet::new());
        for id in self.in_any_order() {
            self.note(format!("{id} syncs for the last time"));
            for (_, number, partition) in self.hosted().into_iter().filter(|(host, ..)| *host == id) {
                kept.extend(values(&partition, i64::MAX).into_iter().map(|(offset, value)| ((number, offset), value)));
            }
            disks.insert(id, self.machines.lock()[&id].copy_of_running());
            for _ in 0..self.random.below(5) {
                producer.clone().produce(Random::new(self.random.next())).await;
            }
        }
        for id in self.in_any_order() {
            self.kill(id).await;
            // Sometimes the others have time to fence it.
            sleep(Duration::from_millis(self.random.below(2) * 500)).await;
        }
        self.note("all machines have lost power".to_owned());
        *self.machines.lock() = disks;
        self.seen.lock().acknowledged.retain(|place, value| kept.contains(&(*place, *value)));
        for id in self.in_any_order() {
            self.start(id).await;
            sleep(Duration::from_millis(self.random.below(2000))).await;
        }
    }

    fn change<T>(&mut self, id: BrokerId, change: impl FnOnce(&mut Machine, &mut Random) -> T) -> Option<T> {
        self.machines.lock().get_mut(&id).map(|machine| change(machine, &mut self.random))
    }

    /// A machine loses its records, whole or in part, and comes back without them, or with earlier ones.
    async fn replace_disk(&mut self, id: BrokerId) {
        let what = self.random.below(5);
        if !self.may_lose_any(id, what >= 2) {
            return;
        }
        self.kill(id).await;
        // As long as nothing was lost, all may have seemed to be well again.
        *self.replaced.lock() = Some(id);
        match what {
            0..2 => {
                self.change(id, Machine::empty);
                self.note(format!("{id} gets new disks"));
                if self.random.once_in(2) {
                    self.start(id).await;
                }
            }
            2 if self.copies.contains_key(&id) => {
                let copy = self.copies[&id].copy();
                self.machines.lock().insert(id, copy);
                self.note(format!("{id} is put back from a backup"));
            }
            2 => {
                let copy = self.machines.lock()[&id].copy();
                self.copies.insert(id, copy);
                self.note(format!("{id} is copied"));
            }
            _ => {
                let what = self.change(id, Machine::mount_or_unmount).unwrap_or_default();
                self.note(format!("{id} {what}"));
            }
        }
    }

    /// A disk reports an error, and takes no writes any more. The process lives on until somebody starts it again.
    fn fail_disk(&mut self, id: BrokerId) {
        if self.may_lose_unsynced(id) {
            self.note(format!("a disk of {id} fails"));
            self.change(id, Machine::fail_disk);
        }
    }

    /// Bytes change on a disk. Sometimes people notice it first, and repair the store.
    async fn damage(&mut self, id: BrokerId) {
        if !self.may_lose_any(id, true) {
            return;
        }
        for _ in 0..=self.random.below(3) {
            let offset = self.change(id, Machine::damage).flatten();
            self.note(format!("{id} has damaged records at {offset:?}"));
        }
        if self.random.once_in(2) {
            self.kill(id).await;
            self.note(format!("{id} is repaired"));
            let machine = self.machines.lock().remove(&id);
            if let Some(mut machine) = machine {
                machine.repair().await;
                self.machines.lock().insert(id, machine);
            }
        }
    }

    /// One process, some or all stand still for some time, as if their machines were suspended.
    pub fn stand_still(&mut self) {
        let (count, first) = (1 + self.random.below(self.ids.len() as u64) as usize, self.any());
        let pause = Duration::from_millis(200 + self.random.below(LONGEST_PAUSE_MS));
        let all = self.ids.iter().cycle().skip_while(|id| **id != first).take(count);
        for id in all {
            let Some(process) = self.processes.lock().get(id).cloned() else { continue };
            self.note(format!("{id} stands still for {pause:?}"));
            process.life.stand_still();
            let (life, seen, began, id) = (process.life.clone(), Arc::clone(&self.seen), self.began, *id);
            tokio::spawn(async move {
                sleep(pause).await;
                if life.stands_still() {
                    note(&seen, began, format!("{id} goes on"));
                    life.go_on();
                }
            });
        }
    }

    pub async fn join(&mut self) {
        if !self.ids.contains(&LATECOMER) {
            self.ids.push(LATECOMER);
            let machine = Machine::new(&mut self.random);
            self.machines.lock().insert(LATECOMER, machine);
            self.start(LATECOMER).await;
        }
    }

    /// Another three brokers shall have the replicas of a partition.
    pub fn move_partition(&mut self) {
        let Some(leader) = self.quorum.running().into_iter().find(|node| node.is_leader() && node.has_quorum()) else {
            return;
        };
        let (partition, first) = (self.random.below(PARTITIONS as u64) as i32, self.any());
        let from_first = self.ids.iter().copied().cycle().skip_while(|id| *id != first);
        let replicas: Replicas = from_first.take(REPLICAS).collect();
        self.note(format!("partition {partition} shall be on {replicas:?}"));
        let wanted = [Reassignment { topic: TOPIC.to_owned(), partition, replicas: Some(replicas) }];
        let decide = move |image: &MetadataImage| {
            reassignments::alter(image, &wanted, &Permissions { replication_factor: false, unclean: &|_| false })
        };
        // Nobody waits for the answer.
        tokio::spawn(async move { timeout(Duration::from_secs(5), leader.propose(decide)).await.is_ok() });
    }

    /// A copy of a machine runs beside it, and has newer records for a moment. Then others die, and the original may lead.
    ///
    /// The original is never silent for long: the copy would speak for it, with an old log of the quorum, and no quorum can bear a voter that forgets.
    pub async fn copy_machine(&mut self) {
        let id = self.any();
        sleep(KNOWN_AFTER).await;
        let copied = task::Process::default();
        let copy = copied.run(self.quorum.copy(id)).await;
        self.note(format!("a copy of {id} starts"));
        let machine = self.machines.lock()[&id].copy_of_running();
        let machines = Arc::new(Mutex::new(BTreeMap::from([(id, machine)])));
        let process = self.open(copy, copied, &machines);
        sleep(Duration::from_millis(self.random.below(1000))).await;
        let original = self.quorum.wires.process(id);
        original.stand_still();
        sleep(SHORT_SILENCE).await;
        self.check();
        let leaders: Vec<BrokerId> =
            self.hosted().iter().filter(|(id, _, one)| one.leadership().leader == *id).map(|one| one.0).collect();
        for leader in leaders.into_iter().filter(|leader| *leader != id) {
            self.kill(leader).await;
        }
        original.go_on();
        self.note(format!("the copy of {id} ends"));
        process.tasks.lock().abort_all();
        process.cluster.close().await;
    }
}
