//! Histories in which several replicas are damaged at once: by changed bytes, bad sectors and missing files. Some are
//! repaired, while processes end and the network fails. Each record stays intact on one replica at least. So in the end
//! all replicas must have all records again. `DAMAGE_SEEDS` sets the number of histories, and `CLUSTER_SEED` repeats one.

use std::ops::Range;

use super::*;
use crate::cluster::decide::reassignments::{self, Permissions, Reassignment};
use crate::replica::rows;
use crate::sim::memory_store::{Fault, MemoryStore};
use crate::store::{Durability, LocalId, LogStore, ReadRequest, RunInfo, Write};

const ROUNDS: usize = 10;

/// A replica on its disk.
pub(super) struct Stored {
    pub disk: Arc<MemoryStore>,
    pub local_id: LocalId,
}

impl Stored {
    pub fn runs(&self) -> Vec<RunInfo> {
        now(self.disk.list_runs(self.local_id, 0, usize::MAX)).expect("runs")
    }

    /// Whether it can deliver the record at this offset, as that was acknowledged.
    fn has(&self, offset: i64, value: i64) -> bool {
        let (local_id, from_offset, end_offset) = (self.local_id, offset, offset + 1);
        let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: 1, most_bytes: usize::MAX };
        let runs = now(self.disk.read(request)).unwrap_or_default();
        let mut batches = runs.iter().flat_map(|run| &run.pieces).flat_map(|piece| Batches::new(piece).flatten());
        batches.any(|batch| (batch.header.base_offset, batch.header.max_timestamp_ms) == (offset, value))
    }
}

impl World {
    pub(super) fn stored(&self, id: BrokerId, partition: i32) -> Option<Stored> {
        self.machines.lock()[&id].disks().into_iter().find_map(|disk| {
            let row = disk.partitions().expect("rows").into_iter().find(|row| row.id.partition == partition)?;
            Some(Stored { disk, local_id: row.local_id })
        })
    }

    /// Deletes a row of all logs of a stopped broker, as if 0.2.0 had written them.
    pub(super) fn delete_row(&self, id: BrokerId, name: &'static [u8]) {
        for disk in self.machines.lock()[&id].disks() {
            for log in disk.partitions().expect("rows") {
                let write = Write::State { local_id: log.local_id, state: vec![rows::row(name, None)] };
                disk.submit(write, Durability::Synced, Box::new(|_| {})).expect("a disk");
            }
        }
        self.settle();
    }

    /// Whether other replicas have all records at these offsets intact, and all of them were acknowledged.
    fn others_have(&self, id: BrokerId, partition: i32, offsets: Range<i64>) -> bool {
        let others = BROKERS.into_iter().filter(|other| *other != id);
        let others: Vec<Stored> = others.filter_map(|other| self.stored(other, partition)).collect();
        let Some(own) = self.stored(id, partition) else { return false };
        let (local_id, from_offset, end_offset) = (own.local_id, offsets.start, offsets.end);
        let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: 1, most_bytes: usize::MAX };
        let Ok(runs) = now(own.disk.read(request)) else { return false };
        let seen = self.seen.lock();
        let mut batches = runs.iter().flat_map(|run| &run.pieces).flat_map(|piece| Batches::new(piece).flatten());
        batches.all(|batch| {
            let (offset, value) = (batch.header.base_offset, batch.header.max_timestamp_ms);
            seen.acknowledged.get(&(partition, offset)) == Some(&value)
                && others.iter().any(|other| other.has(offset, value))
        })
    }

    /// Damages up to `count` runs in a row of each partition.
    fn spoil(&mut self, id: BrokerId, fault: Fault, count: usize) {
        for partition in 0..PARTITIONS {
            let Some(stored) = self.stored(id, partition) else { continue };
            let runs = stored.runs();
            let first = self.random.below(runs.len().max(1) as u64) as usize;
            for run in runs.iter().skip(first).take(count) {
                if self.others_have(id, partition, run.base_offset..run.last_offset + 1) {
                    stored.disk.spoil(stored.local_id, run.base_offset, fault);
                    self.note(format!("{id} has {fault:?} at {partition}/{}", run.base_offset));
                }
            }
        }
    }

    /// Damages two replicas or all three. Returns who lacks a file, which happens only while no process runs.
    fn spoil_several(&mut self) -> Vec<BrokerId> {
        let (spared, mut without_file) = (self.random.below(6) as BrokerId, Vec::new());
        for id in BROKERS.into_iter().filter(|id| *id != spared) {
            match self.random.below(4) {
                0 => without_file.push(id),
                1 => self.spoil(id, Fault::BadSector, 2),
                _ => {
                    let position = self.random.below(1000) as usize;
                    self.spoil(id, Fault::Byte(position), 1);
                }
            }
        }
        without_file
    }

    pub(super) async fn repair(&mut self, id: BrokerId) {
        self.note(format!("{id} is repaired"));
        let mut machine = self.machines.lock().remove(&id).expect("a machine");
        machine.repair().await;
        self.machines.lock().insert(id, machine);
    }

    async fn damage_several(&mut self) {
        failing_reads::switch(true);
        for id in self.spoil_several() {
            self.kill(id).await;
            self.spoil(id, Fault::MissingFile, 8);
        }
        let id = BROKERS[self.random.below(3) as usize];
        match self.random.below(8) {
            0 => self.kill(id).await,
            1 => self.stop(id).await,
            2 => {
                self.note(format!("{id} is cut off"));
                self.quorum.isolate(id);
            }
            3 => self.quorum.noise(20, 60),
            _ => self.quorum.heal(),
        }
        for id in BROKERS {
            if !self.random.once_in(3) {
                self.start(id).await;
            }
        }
    }

    /// People stop all nodes, and repair them.
    async fn repair_all(&mut self) {
        self.spoil_several();
        for id in BROKERS {
            self.kill(id).await;
        }
        for id in BROKERS {
            self.repair(id).await;
        }
    }

    async fn produce_some(&mut self) {
        for _ in 0..30 {
            self.producer().produce(Random::new(self.random.next())).await;
        }
    }

    /// Each replica is read again and again, so all damage is found.
    async fn heal_damage(&mut self) {
        self.heal().await;
        self.check_acknowledged();
        assert!(self.machines.lock().values().flat_map(Machine::disks).all(|disk| disk.broken().is_empty()));
    }

    pub(super) async fn reassign_to(&self, ids: &[BrokerId]) {
        self.begin_reassignment(ids).await;
        self.await_reassignment(ids).await;
    }

    /// For all partitions.
    pub(super) async fn begin_reassignment(&self, ids: &[BrokerId]) {
        let wish = |partition| Reassignment {
            topic: TOPIC.to_owned(),
            partition,
            replicas: Some(ids.iter().copied().collect()),
        };
        let wishes: Vec<_> = (0..PARTITIONS).map(wish).collect();
        let decide = move |image: &MetadataImage| {
            reassignments::alter(image, &wishes, &Permissions { replication_factor: true, unclean: &|_| false })
        };
        self.quorum.leader().await.propose(decide).await.expect("a quorum");
    }

    pub(super) async fn await_reassignment(&self, ids: &[BrokerId]) {
        let is_done = |(host, _, replica): &(BrokerId, i32, Arc<Partition>)| {
            let image = self.newest_image().expect("a broker");
            ids.contains(host) && image.partition(&replica.id()).is_some_and(|state| state.replicas[..] == *ids)
        };

        let deadline = Instant::now() + HEALS_WITHIN;
        while !self.hosted().iter().all(is_done) {
            assert!(Instant::now() < deadline, "the reassignment does not end: {:#?}", self.seen.lock().events);
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn end(mut self) {
        for id in BROKERS {
            self.kill(id).await;
        }
    }
}

pub(super) async fn run(seed: u64) {
    let mut world = World::new(seed).await;
    world.heal().await;
    world.produce_some().await;
    let mut producers = JoinSet::new();
    producers.spawn(world.producer().run(Random::new(seed)));
    for _ in 0..ROUNDS {
        world.damage_several().await;
        sleep(Duration::from_millis(world.random.below(1000))).await;
        // Damage that nobody has read piles up.
        if world.random.once_in(2) {
            world.check();
        }
    }
    if let Some(ended) = producers.try_join_next() {
        ended.expect("a producer ends only when it has found an error");
    }
    producers.shutdown().await;
    world.heal_damage().await;
    world.repair_all().await;
    world.heal_damage().await;
    world.end().await;
}

#[test]
fn replicas_that_are_damaged_at_once_mend_each_other() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = number("CLUSTER_SEED").map_or(0..number("DAMAGE_SEEDS").unwrap_or(40), |seed| seed..seed + 1);
    let fails = |seed: &u64| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        let history = || runtime.expect("runtime").block_on(run(*seed));
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(history)).is_err()
    };
    let failed: Vec<u64> = seeds.filter(fails).collect();
    assert!(failed.is_empty(), "repeat one of {failed:?} with CLUSTER_SEED=N cargo test --lib sim::cluster::damage");
}

/// A healthy cluster with some records.
async fn filled() -> World {
    let mut world = World::new(1).await;
    world.heal().await;
    world.produce_some().await;
    world.heal().await;
    world
}

#[tokio::test(start_paused = true)]
async fn a_missing_file_is_copied_before_anybody_reads_it() {
    let mut world = filled().await;
    world.kill(2).await;
    world.spoil(2, Fault::MissingFile, 8);
    let broken =
        |world: &World| world.machines.lock()[&2].disks().iter().map(|disk| disk.broken().len()).sum::<usize>();
    assert!(broken(&world) > 0);
    world.start(2).await;
    sleep(HEALS_WITHIN).await;
    assert_eq!(broken(&world), 0);
    world.end().await;
}

/// What happens to the disk that stays while a reassignment removes the others.
#[derive(Clone, Copy, Debug)]
enum Trouble {
    None,
    Full,
    Stalled,
}

impl World {
    fn set_trouble(&self, id: BrokerId, trouble: Trouble, is_on: bool) {
        for disk in self.machines.lock()[&id].disks() {
            match trouble {
                Trouble::None => {}
                Trouble::Full => disk.set_low_space(is_on),
                Trouble::Stalled if is_on => disk.hold(),
                Trouble::Stalled => disk.release(),
            }
        }
    }
}

async fn shrink_to_damaged_replica(id: BrokerId, trouble: Trouble) {
    let mut world = filled().await;
    world.spoil(id, Fault::Byte(30), 2);
    assert!(!world.machines.lock()[&id].is_whole());

    world.set_trouble(id, trouble, true);
    world.begin_reassignment(&[id]).await;
    if !matches!(trouble, Trouble::None) {
        sleep(Duration::from_secs(10)).await;
    }
    world.set_trouble(id, trouble, false);
    world.await_reassignment(&[id]).await;

    world.kill(id).await;
    world.machines.lock().get_mut(&id).expect("a machine").lose_power();
    world.start(id).await;
    sleep(HEALS_WITHIN).await;
    assert_eq!(world.hosted().iter().filter(|(host, ..)| *host == id).count(), PARTITIONS as usize);
    assert!(world.machines.lock()[&id].disks().iter().all(|disk| disk.broken().is_empty()), "the last copy is damaged");
    world.check_acknowledged();
    world.end().await;
}

#[test]
fn the_replica_that_stays_is_mended_and_synced_before_the_others_go() {
    let finding = |id, trouble| archives::finding_in(1, shrink_to_damaged_replica(id, trouble));
    for id in BROKERS {
        for trouble in [Trouble::None, Trouble::Full, Trouble::Stalled] {
            assert_eq!(finding(id, trouble), None, "broker {id}, {trouble:?}");
        }
    }

    let found = OldBug::RemovedUnverified.put_back(|| finding(1, Trouble::None));
    assert_eq!(found.as_deref(), Some("1: the last copy is damaged"));
}

/// Broker 2 is offline while it loses its replicas and gets them back, so it still has their logs.
async fn move_to_damaged_former_replica(trouble: Trouble, detour: Detour) {
    let mut world = filled().await;
    world.stop(2).await;
    world.spoil(2, Fault::Byte(30), 1);
    assert!(!world.machines.lock()[&2].is_whole());
    world.reassign_to(&[1]).await;

    match detour {
        Detour::None => {
            world.begin_reassignment(&[2]).await;
            world.start(2).await;
        }
        Detour::JoinsFirst => {
            world.begin_reassignment(&[1, 2, 3]).await;
            world.stop(3).await;
            world.start(2).await;
            sleep(HEALS_WITHIN).await;
            world.begin_reassignment(&[2]).await;
        }
    }
    world.set_trouble(2, trouble, true);
    sleep(Duration::from_secs(10)).await;
    world.set_trouble(2, trouble, false);

    world.await_reassignment(&[2]).await;
    sleep(HEALS_WITHIN).await;
    assert!(world.machines.lock()[&2].disks().iter().all(|disk| disk.broken().is_empty()), "the last copy is damaged");
    world.check_acknowledged();
    world.end().await;
}

#[derive(Clone, Copy, Debug)]
enum Detour {
    None,
    /// It joins the ISR during a reassignment that removes nobody, and that waits for a stopped broker.
    JoinsFirst,
}

#[test]
fn a_former_replica_is_mended_before_it_replaces_another() {
    for detour in [Detour::None, Detour::JoinsFirst] {
        let finding = |trouble| archives::finding_in(1, move_to_damaged_former_replica(trouble, detour));
        for trouble in [Trouble::None, Trouble::Full, Trouble::Stalled] {
            assert_eq!(finding(trouble), None, "{detour:?}, {trouble:?}");
        }

        let found = OldBug::RemovedUnverified.put_back(|| finding(Trouble::None));
        assert_eq!(found.as_deref(), Some("1: the last copy is damaged"), "{detour:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shortage_is_no_damage() {
    let world = filled().await;
    let disks: Vec<_> = world.machines.lock().values().flat_map(Machine::disks).collect();
    disks.iter().for_each(|disk| disk.lack_descriptors(true));
    world.check();
    assert!(world.hosted().iter().all(|(.., partition)| partition.gap().is_none()));
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_record_that_all_replicas_have_lost_stops_only_its_readers_until_one_is_repaired() {
    let mut world = filled().await;
    for stored in BROKERS.map(|id| world.stored(id, 0).expect("a replica")) {
        // In the header of the first batch.
        stored.disk.spoil(stored.local_id, 0, Fault::Byte(30));
    }
    world.check();
    sleep(HEALS_WITHIN).await;
    world.heal().await;
    let replicas = |world: &World| world.hosted().into_iter().filter(|(_, number, _)| *number == 0).collect::<Vec<_>>();
    assert!(replicas(&world).iter().all(|(.., partition)| partition.is_lost(0) && values(partition, 1).is_empty()));
    let before = world.seen.lock().acknowledged.len();
    world.produce_some().await;
    assert_eq!(world.seen.lock().acknowledged.len(), before + 30);

    world.stop(1).await;
    world.repair(1).await;
    world.seen.lock().acknowledged.remove(&(0, 0));
    world.heal().await;
    world.check();
    sleep(HEALS_WITHIN).await;
    world.heal_damage().await;
    world.end().await;
}
