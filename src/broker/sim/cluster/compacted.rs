//! Histories of a compacted partition with tombstones and transactions. Each replica compacts when it likes, the cleanup
//! policy changes, and meanwhile anything of `faults.rs` happens, or several replicas are damaged at once.
//!
//! Whenever a leader can be read to its end, and after healing on each replica, every key has its newest committed value.
//! `COMPACTED_SEEDS` sets the number of histories, `CLUSTER_FIRST_SEED` the first one, and `CLUSTER_SEED` repeats one.

mod deleted_keys;
mod given_up;
mod outdated;
mod table;
pub(super) mod unclean;

use std::ops::Range;

use self::table::{Entries, Entry, Reading};
use super::*;
use crate::cluster::metadata::record::Record;
use crate::cluster::{ConfigResource, Decision};
use crate::log::append::TransactionEnd;
use crate::log::compaction::pass::{Order, compact};
use crate::log::removal::Reason;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::replica::compactor::clean_ends;
use crate::replica::partition::ReplicaError;
use crate::replica::waiters::OffsetWait;
use crate::sim::memory_store::Fault;
use crate::store::{NewRun, ReadRequest, Replacement};
use crate::types::budget::Budget;

const ROUNDS: usize = 8;
const STEPS: usize = 40;
const KEYS: u64 = 12;
const TRANSACTIONAL_PRODUCERS: u64 = 3;

/// After so many attempts of one write, the faults end.
const PATIENCE: usize = 10;

/// A transactional producer. Each transaction has a new epoch.
#[derive(Default)]
struct Writer {
    epoch: i16,
    sequence: i32,
}

struct History {
    world: World,
    acknowledged: Entries,
    writers: BTreeMap<i64, Writer>,
    /// Gives values and times.
    counter: i64,
}

impl History {
    async fn new(seed: u64) -> Self {
        Self::of(World::new(seed).await).await
    }

    async fn of(mut world: World) -> Self {
        world.heal().await;
        Self { world, acknowledged: Entries::default(), writers: BTreeMap::new(), counter: 0 }
    }

    fn id(&self) -> TopicIdPartition {
        TopicIdPartition { topic_id: self.world.topic_id, partition: 0 }
    }

    fn replica(&self, id: BrokerId) -> Option<(task::Process, Arc<Partition>)> {
        let process = self.world.processes.lock().get(&id).cloned().filter(|one| !one.life.stands_still())?;
        Some((process.life.clone(), process.replicas.partition(self.world.topic_id, 0)?))
    }

    fn leader(&self) -> Option<(task::Process, Arc<Partition>)> {
        self.replica(self.world.newest_image()?.partition(&self.id())?.leader)
    }

    /// Repeats it until it is acknowledged. So the order of all writes is known.
    async fn append(&mut self, begin: impl Fn(&Partition) -> Result<OffsetWait, ReplicaError>) {
        let mut refusal = None;
        for attempt in 1..20 * PATIENCE {
            if let Some((life, leader)) = self.leader() {
                let write = life.run(async { begin(&leader)?.done().await });
                match timeout(Duration::from_secs(1), write).await {
                    Ok(Ok(())) => return self.check_if_readable(&leader),
                    failure => refusal = Some(failure),
                }
            }

            sleep(Duration::from_millis(500)).await;
            if attempt == PATIENCE {
                self.world.end_faults().await;
            }
        }
        self.world.heal().await;
        panic!("a write is never acknowledged: {refusal:?}\n{:#?}", self.world.seen.lock().events);
    }

    async fn write(&mut self, producer_id: Option<i64>) {
        let record_count = 1 + self.world.random.below(3) as i32;
        let mut builder = BatchBuilder::default();
        if let Some(id) = producer_id {
            let writer = self.writers.entry(id).or_default();
            builder = builder.producer(id, writer.epoch, writer.sequence).transactional(true);
            writer.sequence += record_count;
        }

        for _ in 0..record_count {
            self.counter += 1;
            // The keys shift, so that nobody overwrites a wrong value of an old one.
            let key = format!("k{}", self.counter as u64 / 8 + self.world.random.below(KEYS));
            let value = (!self.world.random.once_in(3)).then(|| self.counter.to_string());
            builder.add(1, Some(key.as_bytes()), value.as_deref().map(str::as_bytes), &[]);
            self.acknowledged.0.push(Entry { key, value, open_in: producer_id });
        }

        let batch = builder.build().expect("a batch");
        let header = BatchView::parse(&batch).expect("a batch").header;
        self.append(|leader| {
            let guard = match producer_id {
                Some(id) => leader.log().transaction_guard(id, header.producer_epoch, header.base_sequence)?,
                None => None,
            };
            let info = BatchInfo { guard, ..BatchInfo::new(0, &header, None) };
            Ok(leader.append(batch.clone(), &[info], AppendOrigin::Client, Acks::All, -1, None)?.1)
        })
        .await;
    }

    /// As after a swap from Kafka's old message formats, which have no transactions either.
    async fn begin_without_epochs(&mut self) {
        for _ in 0..STEPS {
            self.write(None).await;
        }
        truncations::remove_all_epochs(&mut self.world).await;
    }

    async fn end_transaction(&mut self, producer_id: i64) {
        let Some(writer) = self.writers.get_mut(&producer_id).filter(|writer| writer.sequence > 0) else { return };
        let committed = !self.world.random.once_in(3);
        let marker = EndMarker { producer_id, producer_epoch: writer.epoch, coordinator_epoch: 0, committed };
        *writer = Writer { epoch: writer.epoch + 1, sequence: 0 };

        self.acknowledged.end_transaction(producer_id, committed);
        let end = TransactionEnd { marker, version_2: false, repeated_by: None, is_manual: false };
        self.append(|leader| leader.append_marker(end, Acks::All, SystemClock.wall_ms())).await;
    }

    /// One pass, under the rules of `replica/compactor.rs`.
    async fn compact(&mut self, id: BrokerId) {
        let Some((_, replica)) = self.replica(id) else { return };
        if !replica.config().cleanup_compact || replica.gap().is_some() {
            return;
        }

        let image = self.world.processes.lock()[&id].cluster.image();
        let others = image.partition(&self.id()).expect("a partition").replicas.iter().filter(|other| **other != id);
        let clean_end_of = |id: &BrokerId| self.replica(*id).map_or(0, |(_, one)| clean_ends::of(&one).expect("rows"));
        let purgeable_end = others.map(clean_end_of).fold(replica.purgeable_end(), i64::min);

        let log = replica.log();
        self.counter += 2;
        let order = Order {
            clean_end: log.clean_end().expect("rows"),
            cleanable_end: replica.last_stable_offset(),
            now_ms: self.counter,
            delete_retention_ms: 1,
            purgeable_end,
            is_schemas_topic: false,
            is_internal: false,
            key_bytes: 1 << 16,
            load_factor: 0.9,
            truncations: log.truncations(),
        };
        if order.cleanable_end < order.clean_end {
            return;
        }

        let result = compact(log, &order, &Budget::new(1 << 30), async |_| true).await.map(|report| report.clean_end);
        self.world.note(format!("{id} compacts to {result:?}, and has purged to {:?}", log.purged_end()));
        if result.is_ok() {
            self.split_runs(&replica).await;
        }
    }

    /// Compaction has joined these few bytes to one run. Real logs have many, with other bounds on each replica.
    async fn split_runs(&mut self, replica: &Partition) {
        let place = replica.log().place();
        let local_id = place.local_id;
        let end_offset = replica.log().clean_end().expect("rows");
        let request = ReadRequest { local_id, from_offset: 0, end_offset, max_bytes: 1 << 30, most_bytes: usize::MAX };

        for run in place.store.read(request).await.unwrap_or_default() {
            let bytes = run.pieces.concat();
            let is_live = |batch: &BatchView<'_>| batch.header.base_offset <= run.info.last_offset;
            let batches: Vec<_> = Batches::new(&bytes).flatten().filter(is_live).collect();
            let new_run = |batches: &[BatchView<'_>]| NewRun {
                base_offset: batches[0].header.base_offset,
                last_offset: batches[batches.len() - 1].header.last_offset(),
                max_timestamp_ms: run.info.max_timestamp_ms,
                batches: batches.iter().flat_map(|batch| batch.bytes).copied().collect(),
            };

            let runs: Vec<NewRun> = batches.chunk_by(|_, _| !self.world.random.once_in(4)).map(new_run).collect();
            if runs.len() > 1 {
                let replacement = Replacement { local_id, replaced: vec![run.info], runs, state: Vec::new() };
                // Its disk may have failed.
                let _ = place.store.replace(replacement).await;
            }
        }
    }

    async fn store_high_watermarks(&self) {
        sleep(Duration::from_secs(1)).await;
        self.world.hosted().iter().for_each(|(.., replica)| replica.store_high_watermark());
    }

    fn expire_producers(&self) {
        for (.., replica) in self.world.hosted() {
            replica.log().expire_producers(i64::MAX / 2, 1).expect("a working disk");
        }
    }

    async fn work(&mut self) {
        let producer_id = self.world.random.below(TRANSACTIONAL_PRODUCERS) as i64;
        match self.world.random.below(10) {
            0..2 => self.write(None).await,
            // In synced histories all machines can lose power, after which an open transaction waits for a person.
            2..4 => self.write((!self.world.is_synced).then_some(producer_id)).await,
            4..7 => self.end_transaction(producer_id).await,
            _ => {
                let id = self.world.in_any_order()[0];
                self.compact(id).await;
            }
        }
    }

    fn spoil_several(&mut self) {
        let mut ids = self.world.in_any_order();
        ids.retain(|id| self.replica(*id).is_some());
        self.spoil_apart(&ids);
    }

    /// Each offset stays intact on one of these replicas at least. All must be in sync and whole.
    fn spoil_apart(&mut self, ids: &[BrokerId]) {
        let mut spoiled: Vec<Vec<Range<i64>>> = Vec::new();
        for &id in ids {
            let stored = self.world.stored(id, 0).expect("a replica");
            let mut own = Vec::new();
            let mut offset = 0;
            for run in stored.runs() {
                let offsets = offset..run.last_offset + 1;
                offset = offsets.end;
                let overlaps = |other: &Range<i64>| other.start < offsets.end && offsets.start < other.end;
                let intact_copies = ids.len() - spoiled.iter().filter(|all| all.iter().any(overlaps)).count();
                if intact_copies == 1 || !self.world.random.once_in(5) {
                    continue;
                }

                let position = self.world.random.below(1000) as usize;
                let fault = if self.world.random.once_in(2) { Fault::BadSector } else { Fault::Byte(position) };
                stored.disk.spoil(stored.local_id, run.base_offset, fault);
                self.world.note(format!("{id} has {fault:?} at {}-{}", run.base_offset, run.last_offset));
                own.push(offsets);
            }
            spoiled.push(own);
        }
    }

    /// A fault that costs no more records.
    async fn disturb(&mut self) {
        let id = self.world.in_any_order()[0];
        match self.world.random.below(8) {
            0 => self.world.kill(id).await,
            1 => {
                self.world.stop(id).await;
                self.world.repair(id).await;
            }
            2 => self.world.quorum.noise(20, 60),
            // The replica finds its damage.
            3..5 => drop(self.replica(id).map(|(_, replica)| values(&replica, i64::MAX))),
            _ => self.world.start(id).await,
        }
    }

    fn check_if_readable(&self, replica: &Partition) {
        let end_offset = replica.log().end_offset();
        if replica.checked_end(0..end_offset) == end_offset
            && let Some(reading) = Reading::of(replica)
        {
            self.check("the leader", &reading);
        }
    }

    fn check(&self, who: &str, reading: &Reading) {
        let fail = |what: String| panic!("{what} on {who}{}\n{:#?}", reading.text, self.world.seen.lock().events);
        let open = self.acknowledged.open_producers();
        if reading.by_markers.open_producers() != open {
            fail("a transaction has no marker".to_owned());
        }

        let right = self.acknowledged.table();
        let consumed = open.is_empty().then(|| reading.by_list.table());
        for found in consumed.into_iter().chain([reading.by_markers.table()]) {
            if let Some(key) = right.keys().chain(found.keys()).find(|key| right.get(*key) != found.get(*key)) {
                fail(format!("{key} is {:?} instead of {:?}", found.get(key), right.get(key)));
            }
        }
    }

    async fn heal_and_check(&mut self) {
        // While its source is mended too, a replica takes damaged records for lost. It asks again when they are read.
        let deadline = Instant::now() + HEALS_WITHIN;
        self.world.heal().await;
        while self.world.hosted().iter().any(|(.., one)| !one.damage().lost.is_empty()) && Instant::now() < deadline {
            sleep(Duration::from_secs(1)).await;
            self.world.heal().await;
        }

        for (id, _, replica) in self.world.hosted().into_iter().filter(|(_, number, _)| *number == 0) {
            let reading = Reading::of(&replica);
            let reading = reading.unwrap_or_else(|| panic!("{id} stays damaged\n{:#?}", self.world.seen.lock().events));
            self.check(&id.to_string(), &reading);

            let open = replica.log().producers_in_transaction().expect("rows").into_iter().map(|(id, _)| id);
            let events = &self.world.seen.lock().events;
            assert!(
                open.collect::<BTreeSet<_>>() == self.acknowledged.open_producers(),
                "other transactions are open on {id}{}\n{events:#?}",
                reading.text
            );
        }
    }
}

pub(super) async fn set_policy(world: &World, policy: &'static str) {
    world.note(format!("the cleanup policy is {policy}"));
    let decide = move |_: &MetadataImage| {
        let resource = ConfigResource::topic(TOPIC);
        let record = Record::ConfigChanged { resource, key: "cleanup.policy".into(), value: Some(policy.into()) };
        Decision { records: vec![record], reply: () }
    };
    while world.quorum.leader().await.propose(decide).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

pub(super) async fn run(seed: u64) {
    let mut history = History::new(seed).await;
    for round in 0..ROUNDS {
        let policy = if round > 0 && history.world.random.once_in(5) { "delete" } else { "compact" };
        set_policy(&history.world, policy).await;
        if history.world.random.once_in(2) {
            history.expire_producers();
        }
        for _ in 0..STEPS {
            history.work().await;
        }
        history.heal_and_check().await;

        let is_spoiled = history.world.random.once_in(2);
        if is_spoiled {
            history.spoil_several();
        }
        for _ in 0..STEPS {
            sleep(Duration::from_millis(history.world.random.below(60))).await;
            history.world.note_leaders();
            match history.world.random.once_in(4) {
                true if is_spoiled => history.disturb().await,
                true => history.world.fail().await,
                false => history.work().await,
            }
        }
        history.heal_and_check().await;
    }

    for id in history.world.ids.clone() {
        history.world.kill(id).await;
    }
}

fn finding(seed: u64) -> Option<String> {
    archives::finding_in(seed, run(seed))
}

#[test]
fn a_compacted_partition_keeps_its_meaning() {
    let found: Vec<String> = archives::seeds("COMPACTED_SEEDS", 8).filter_map(finding).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N scripts/simulate.py compacted: {found:#?}");
}

/// Broker 1 keeps old transactions, which the others compact away with their markers. Then its markers are damaged.
async fn lose_purged_markers() {
    let mut history = History::new(1).await;
    set_policy(&history.world, "compact").await;
    for producer_id in 0..10 {
        history.write(Some(producer_id)).await;
        history.end_transaction(producer_id).await;
    }
    history.heal_and_check().await;
    history.compact(1).await;

    for _ in 0..30 {
        history.write(None).await;
    }
    history.heal_and_check().await;
    // Otherwise their last batches would stay, and so would the markers.
    history.expire_producers();
    for id in [2, 3].repeat(4) {
        history.compact(id).await;
    }

    let stored = history.world.stored(1, 0).expect("a replica");
    for run in stored.runs() {
        stored.disk.spoil(stored.local_id, run.base_offset, Fault::Byte(run.length_bytes as usize - 1));
    }
    history.heal_and_check().await;
}

#[test]
fn a_mended_replica_gets_the_commit_markers_that_the_others_have_purged() {
    let finding = || archives::finding_in(1, lose_purged_markers());
    assert_eq!(finding(), None);
    assert_eq!(OldBug::DeletedValuesStay.put_back(finding), None, "also while it keeps the old transactions");
    assert_eq!(OldBug::PurgedCommitMarker.put_back(finding).as_deref(), Some("1: a transaction has no marker on 1"));
}

/// The next leader writes a marker where the old one has failed writes, and its log start passes that place.
async fn hide_marker_below_log_start(failed_writes: usize) {
    let mut history = History::new(1).await;
    history.write(Some(0)).await;
    let [old_leader, ..] = divergence::roles(&history.world);
    let marker_offset = divergence::replica(&history.world, old_leader).log().end_offset();
    history.world.quorum.isolate(old_leader);
    (0..failed_writes).for_each(|_| drop(divergence::begin_write(&history.world, "key", Some("failed"))));
    history.world.kill(old_leader).await;
    sleep(divergence::SETTLED).await;

    history.end_transaction(0).await;
    let (_, leader) = history.leader().expect("a leader");
    leader.log().advance_start_offset(marker_offset + 1, Reason::DeleteRecords).await.expect("deleted");
    history.acknowledged = Entries::default();
    history.write(None).await;
    history.heal_and_check().await;
}

#[test]
fn an_old_leader_keeps_no_transaction_open_whose_marker_is_below_the_log_start() {
    for failed_writes in [1, 5] {
        assert_eq!(archives::finding_in(1, hide_marker_below_log_start(failed_writes)), None);
    }
}
