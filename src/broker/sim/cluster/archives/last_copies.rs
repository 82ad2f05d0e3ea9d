//! The rule of `log/removal.rs`, with unequal disks and a bucket that loses objects. After every step, each acknowledged
//! record has a copy somewhere. In the end, every replica delivers all of them.
//!
//! The bucket loses only what the largest disk has. That one evicts when the history says so, as a full disk would.

use std::ops::Range;

use super::clients::batch_of;
use super::*;
use crate::bucket::Objects;
use crate::bucket::inventory::Object;
use crate::bucket::segment::{self, SegmentName};
use crate::cluster::metadata::record::Record;
use crate::cluster::{ConfigResource, Decision};
use crate::protocol::batch_builder::BatchBuilder;
use crate::store::LogStore;

pub(super) const LARGEST: BrokerId = 2;
const STEPS: usize = 4;
pub(super) const ENABLE: &str = "remote.storage.enable";
pub(super) const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub(super) const COPY_DISABLE: &str = "remote.log.copy.disable";
pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";

/// How much of each partition stays on a broker's disk.
pub(super) fn local_bytes(id: BrokerId) -> Option<u64> {
    (id != LARGEST).then_some(LOCAL_BYTES / id as u64)
}

/// Applies the settings that take the topic out of the bucket.
pub fn with_overrides(image: &MetadataImage, mut config: Arc<TopicConfig>) -> Arc<TopicConfig> {
    let setting = |key: &str| image.configs(&ConfigResource::topic(TOPIC))?.get(key).map(|value| &**value);
    match [ENABLE, DELETE_ON_DISABLE, COPY_DISABLE].map(setting) {
        [_, Some("true"), _] => Arc::make_mut(&mut config).remote = RemoteStorage::Delete,
        [Some("false"), Some(_), _] => Arc::make_mut(&mut config).remote = RemoteStorage::Off,
        [_, _, Some("true")] => Arc::make_mut(&mut config).remote = RemoteStorage::ReadOnly,
        _ => {}
    }
    if let Some(policy) = setting(CLEANUP_POLICY) {
        let config = Arc::make_mut(&mut config);
        config.cleanup_compact = policy.contains("compact");
        // No history sets another policy first.
        config.was_compacted = !config.cleanup_compact;
    }
    config
}

impl History {
    /// The keys and offsets of a partition's intact objects, the oldest first.
    pub(super) fn objects_of(&mut self, number: i32) -> Vec<(String, Range<i64>)> {
        let bucket = Bucket::new(self.remote.objects.clone(), "simulated".into(), Arc::clone(&self.config));
        let mut objects = Vec::new();
        for listed in now(self.remote.objects.list(&segment::folder(self.id(number)))).expect("a list") {
            let offsets = self.described.entry(listed.key.clone()).or_insert_with(|| {
                let name = SegmentName::parse(&listed.key).expect("a segment");
                let described = now(bucket.describe(Object { name, size_bytes: listed.size_bytes }));
                described.ok().map(|(segment, _)| segment.offsets())
            });
            objects.extend(offsets.clone().map(|offsets| (listed.key, offsets)));
        }
        objects.sort_by_key(|(_, offsets)| offsets.start);
        objects
    }

    /// Also while no process runs there.
    pub(super) fn offsets_on(&self, id: BrokerId, number: i32) -> Range<i64> {
        let disks = self.world.machines.lock()[&id].disks();
        let rows = disks.iter().flat_map(|disk| disk.partitions().expect("rows"));
        let longest = rows.filter(|row| row.id.partition == number).max_by_key(|row| row.log_end_offset);
        longest.map_or(0..0, |row| row.log_start_offset..row.log_end_offset)
    }

    pub(super) fn check_copies(&mut self) {
        for number in 0..PARTITIONS {
            let mut copies: Vec<_> = self.objects_of(number).into_iter().map(|(_, offsets)| offsets).collect();
            copies.extend(BROKERS.map(|id| self.offsets_on(id, number)));
            copies.sort_by_key(|offsets| offsets.start);

            let start_offset = self.archive(number).start_offset;
            let covered_end =
                copies.iter().fold(start_offset, |end, next| if next.start <= end { end.max(next.end) } else { end });
            let ledger = self.clients.ledger(number);
            ledger.check_start(start_offset, &format!("partition {number}"));
            ledger.check_end(covered_end, &format!("the last copy of a record of partition {number} is gone"));
        }
    }

    /// Some objects of those that the largest disk has, the newest ones of them, or all.
    /// `committed_ends`: its replicas are known to agree with the leaders below these offsets.
    fn lose_objects(&mut self, committed_ends: &[i64]) {
        for number in 0..PARTITIONS {
            let kept = self.offsets_on(LARGEST, number);
            let mut objects = self.objects_of(number);
            objects
                .retain(|(_, offsets)| kept.start <= offsets.start && offsets.end <= committed_ends[number as usize]);
            match self.world.random.below(3) {
                0 => objects.retain(|_| self.world.random.once_in(2)),
                1 => drop(objects.drain(..objects.len().saturating_sub(2))),
                _ => {}
            }

            for (key, offsets) in objects {
                self.world.note(format!("the bucket loses {offsets:?} of partition {number}"));
                self.described.remove(&key);
                match self.world.random.once_in(3) {
                    true => self.remote.objects.damage(&key),
                    false => drop(self.remote.objects.remove(&key)),
                }
            }
        }
    }

    /// It forgets the footers in its memory, and another broker leads.
    async fn restart(&mut self, id: BrokerId) {
        self.world.stop(id).await;
        self.world.heal().await;
    }

    /// The largest disk evicts all that is archived now. So the lost objects must be replaced first.
    pub(super) async fn empty_largest_disk(&mut self) {
        let ends: Vec<i64> = (0..PARTITIONS).map(|number| self.archive(number).end_offset()).collect();
        self.wait(async |history| {
            let mut kept = None;
            for (_, number, replica) in history.world.hosted().into_iter().filter(|(id, ..)| *id == LARGEST) {
                let result = replica.evict_below(ends[number as usize]).await;
                if replica.log().start_offset() < ends[number as usize] {
                    kept = Some(format!("partition {number} stays on the largest disk: {result:?}"));
                }
            }
            kept
        })
        .await;
    }

    pub(super) async fn produce(&mut self, offsets: i64) {
        self.clients.start(&mut self.world.random);
        self.grow(offsets).await;
        self.finish_clients().await;
    }

    /// As if the controllers were restored from a backup, while the brokers kept their disks.
    async fn forget_uploads(&mut self) {
        let backup = |number| Record::ArchiveChanged { id: self.id(number), archive: self.archive(number) };
        let records: Vec<Record> = (0..PARTITIONS).map(backup).collect();
        self.produce(60).await;
        self.empty_largest_disk().await;
        for id in BROKERS {
            self.restart(id).await;
        }

        // The garbage collector comes first, unless its node leads the partition.
        sleep(Duration::from_secs(8)).await;
        let keeper = self.world.quorum.leader().await;
        self.remote.set_faults(Faults::OUTAGE);
        self.remote.ways[&keeper.node_id()].set_faults(delays(10));
        self.world.note("the metadata forgets uploads".to_owned());
        keeper.propose(move |_| Decision { records, reply: () }).await.expect("a quorum");
        sleep(Duration::from_secs(3)).await;
        self.remote.set_faults(delays(40));
        self.produce(120).await;
    }

    async fn step(&mut self) {
        let kind = self.world.random.below(5);
        if kind == 0 {
            return self.forget_uploads().await;
        }
        self.produce(60).await;
        self.world.heal().await;
        if kind == 1 {
            // The largest disk's logs end within transactions.
            self.clients.start(&mut self.world.random);
            self.grow(30).await;
        }
        let mut committed_ends = vec![0; PARTITIONS as usize];
        for (_, number, replica) in self.world.hosted().into_iter().filter(|(id, ..)| *id == LARGEST) {
            committed_ends[number as usize] = replica.high_watermark();
        }
        if kind != 1 {
            // A replica stores its high watermark with the next append.
            self.clients.send_to_each(batch_of(BatchBuilder::default(), self.clients.value(false))).await;
        }

        let other = self.world.in_any_order().into_iter().find(|id| *id != LARGEST).expect("a broker");
        let away = match kind {
            1 => LARGEST,
            _ => other,
        };
        self.world.stop(away).await;
        match kind {
            1 => {
                self.grow(60).await;
                self.finish_clients().await;
            }
            2 => self.empty(other),
            _ => {}
        }
        self.lose_objects(&committed_ends);

        self.clients.start(&mut self.world.random);
        self.world.heal().await;
        self.remote.set_faults(Faults { longest_delay_ms: 60, refused_in: 60, unanswered_in: 60, late_in: 60 });
        let id = self.world.in_any_order()[0];
        self.world.kill(id).await;
        self.world.start(id).await;
        self.world.heal().await;
        self.empty_largest_disk().await;
        self.calm_down().await;
    }

    pub(super) async fn configure(&mut self, key: &'static str, value: &'static str) {
        self.decide(move |_| {
            Some(Record::ConfigChanged {
                resource: ConfigResource::topic(TOPIC),
                key: key.into(),
                value: Some(value.into()),
            })
        })
        .await;
    }

    pub(super) async fn await_untiered(&mut self) {
        self.wait(async |history| {
            let tiered = history.world.hosted().into_iter().find(|(.., replica)| replica.is_tiered());
            tiered.map(|(id, number, _)| format!("partition {number} on {id} is still tiered"))
        })
        .await;
    }

    /// With `cleanup.policy`, every replica gets all records. Otherwise those of the largest disk stay.
    async fn leave_bucket(&mut self, key: &'static str, value: &'static str) {
        self.produce(60).await;
        self.restart(LARGEST).await;
        for number in (0..PARTITIONS).filter(|_| key == DELETE_ON_DISABLE) {
            let lowest_start = BROKERS.map(|id| self.offsets_on(id, number).start).into_iter().min();
            self.clients.ledger(number).may_delete(lowest_start.expect("a broker"));
        }

        self.clients.start(&mut self.world.random);
        self.configure(key, value).await;
        sleep(Duration::from_millis(self.world.random.below(800))).await;
        let id = self.world.in_any_order()[0];
        self.world.kill(id).await;
        self.world.heal().await;

        self.await_untiered().await;
        self.calm_down().await;
    }
}

async fn run(seed: u64) {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(seed) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(seed) }.switch_on().await);
    for _ in 0..STEPS {
        history.step().await;
    }
    history.calm_down().await;
    history.check_replicas().await;

    let (key, value) = if seed.is_multiple_of(2) { (DELETE_ON_DISABLE, "true") } else { (CLEANUP_POLICY, "compact") };
    history.leave_bucket(key, value).await;
    history.check_replicas().await;
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

/// `ottla store repair` cuts archived records out of the only replica of a compacted log.
async fn run_with_damage(seed: u64) {
    let remote = Remote { policy: Policy::Compacted, ..Remote::new(seed) };
    let mut history = History::of_one_node(seed, remote).await;
    history.produce(60).await;

    history.world.kill(1).await;
    history.cut_out(1, |run, archive_end| run.last_offset < archive_end).await;
    history.start_alone().await;
    history.produce(60).await;
    history.check_replicas().await;
    history.world.kill(1).await;
}

#[test]
fn no_last_copy_is_dropped() {
    let found: Vec<String> = seeds("CLUSTER_BUCKET_SEEDS", 4).filter_map(|seed| finding_in(seed, run(seed))).collect();
    assert!(found.is_empty(), "repeat one with CLUSTER_SEED=N cargo test --lib no_last_copy: {found:#?}");
}

#[test]
fn a_damaged_compacted_log_takes_its_records_from_the_bucket() {
    let finding = |seed| finding_in(seed, run_with_damage(seed));
    assert_eq!(seeds("CLUSTER_BUCKET_SEEDS", 4).find_map(finding), None);

    let found =
        OldBug::MendedWithoutBucket.put_back(|| (0..100).filter_map(finding).find(|what| what.contains("skips")));
    assert!(found.is_some(), "no history needs the bucket");
}

/// What the broker does that a reassignment removes.
#[derive(Clone, Copy, Debug)]
enum Removed {
    Runs,
    Restarts,
    IsOffline,
}

/// What a broker has when a reassignment gives it a replica again.
#[derive(Clone, Copy, Debug)]
enum Added {
    Empty,
    WithFormerLog,
}

/// The reassignment removes the first replica of `before`. The oldest object whose records that one has is damaged.
/// Sizes and footers are right, so only a download shows it.
async fn reassign_with_damaged_objects(before: &[BrokerId], after: &[BrokerId], removed: Removed, added: Added) {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
    history.produce(120).await;
    history.calm_down().await;
    history.world.reassign_to(before).await;
    // An eviction that is still due would take the records of the damaged object, which it has verified earlier.
    sleep(Duration::from_secs(10)).await;
    if matches!(added, Added::Empty) {
        for id in BROKERS {
            let process = Arc::clone(&history.world.processes.lock()[&id]);
            process.replicas.remove_strays(&process.cluster.image(), 0, 1000).await.expect("a disk");
            assert_eq!(process.replicas.stray_count(), 0);
        }
    }

    for (_, number, replica) in history.world.hosted().into_iter().filter(|(id, ..)| *id == LARGEST) {
        let objects = history.objects_of(number);
        // Otherwise a new replica would copy the whole log.
        replica.evict_below(objects[1].1.start).await.expect("an eviction");

        let local_start = history.offsets_on(before[0], number).start;
        let (key, _) = objects.iter().find(|(_, offsets)| offsets.end > local_start).expect("a local object");
        history.remote.objects.damage_range(key, 40..41);
    }

    if matches!(removed, Removed::IsOffline) {
        history.world.stop(before[0]).await;
    }
    history.world.begin_reassignment(after).await;
    if matches!(removed, Removed::Restarts) {
        history.world.kill(before[0]).await;
        sleep(Duration::from_secs(5)).await;
        history.world.start(before[0]).await;
    }
    history.world.await_reassignment(after).await;

    for number in 0..PARTITIONS {
        // It downloads each segment, without a broker's cache.
        history.audit_archive(number).await;
    }
    history.check_replicas().await;
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

#[test]
fn damaged_objects_are_replaced_before_a_reassignment_removes_their_copy() {
    let cases: [(&[BrokerId], &[BrokerId], Removed); 6] = [
        (&[LARGEST, 1, 3], &[3], Removed::Runs),
        (&[LARGEST, 1, 3], &[3], Removed::Restarts),
        (&[LARGEST], &[3], Removed::Runs),
        (&[LARGEST, 1], &[1, 3], Removed::Restarts),
        (&[1, LARGEST], &[LARGEST, 3], Removed::Runs),
        (&[1, LARGEST], &[LARGEST, 3], Removed::IsOffline),
    ];
    for (before, after, removed) in cases {
        for added in [Added::Empty, Added::WithFormerLog] {
            let finding = finding_in(1, reassign_with_damaged_objects(before, after, removed, added));
            assert_eq!(finding, None, "from {before:?} to {after:?}, {removed:?}, {added:?}");
        }
    }

    for (before, after, removed) in [cases[0], cases[4]] {
        let finding = || finding_in(1, reassign_with_damaged_objects(before, after, removed, Added::Empty));
        assert!(OldBug::RemovedUnverified.put_back(finding).is_some(), "from {before:?} to {after:?}");
    }
}

/// Broker 3 takes the place of the largest disk, while the topic deletes its archive.
async fn reassign_while_leaving_the_bucket(before: &[BrokerId]) {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
    history.produce(120).await;
    history.calm_down().await;
    let on_third: Vec<_> = history.world.hosted().into_iter().filter(|(id, ..)| *id == 3).collect();
    history.world.reassign_to(before).await;
    for number in 0..PARTITIONS {
        history.clients.ledger(number).may_delete(history.offsets_on(LARGEST, number).start);
    }

    // The backfills of broker 3 are slower than the reassignment.
    let delays: Vec<_> =
        on_third.iter().map(|(.., replica)| replica.log().keep_content().expect("it is idle")).collect();
    history.configure(ENABLE, "false").await;
    history.configure(DELETE_ON_DISABLE, "true").await;
    history.world.begin_reassignment(&[3]).await;
    sleep(Duration::from_secs(10)).await;
    drop(delays);
    history.world.await_reassignment(&[3]).await;

    history.await_untiered().await;
    history.check_copies();
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

#[test]
fn a_reassignment_keeps_the_records_on_disks_while_the_archive_is_deleted() {
    for before in [&[LARGEST, 3][..], &[LARGEST, 1]] {
        let finding = || finding_in(1, reassign_while_leaving_the_bucket(before));
        assert_eq!(finding(), None, "from {before:?}");

        let found = OldBug::RemovedUnverified.put_back(finding);
        assert!(found.as_ref().is_some_and(|what| what.contains("young records are deleted")), "{before:?}: {found:?}");
    }
}

/// The largest disk misses the reassignment that removes it. The others have evicted partition 0's damaged object.
async fn return_with_the_last_copy() {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
    history.produce(120).await;
    history.calm_down().await;
    let (key, offsets) = history.objects_of(0).remove(0);
    assert!([1, 3].iter().all(|id| history.offsets_on(*id, 0).start >= offsets.end));

    let absent = Arc::clone(&history.world.processes.lock()[&LARGEST]);
    absent.life.stand_still();
    sleep(Duration::from_secs(60)).await;
    history.remote.objects.damage_range(&key, 40..41);
    history.world.begin_reassignment(&[1, 3]).await;
    sleep(Duration::from_secs(60)).await;
    absent.life.go_on();
    history.world.await_reassignment(&[1, 3]).await;
    // It removes nothing until the quorum has confirmed that it has the newest metadata.
    sleep(Duration::from_secs(10)).await;

    let removed = absent.replicas.remove_strays(&absent.cluster.image(), 0, 1000).await.expect("a disk");
    assert_eq!((removed, absent.replicas.stray_count()), (PARTITIONS as usize - 1, 1));
    assert_eq!(history.offsets_on(LARGEST, 0).start, 0);

    history.world.reassign_to(&[1, 3, LARGEST]).await;
    sleep(Duration::from_secs(30)).await;
    history.audit_archive(0).await;
    history.produce(10).await;
    history.calm_down().await;
    history.check_replicas().await;
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

#[test]
fn a_broker_that_missed_its_removal_keeps_what_the_bucket_has_lost() {
    assert_eq!(finding_in(1, return_with_the_last_copy()), None);
}

/// The only replica evicts the first part of an object, and the rest much later. It is damaged by then.
async fn evict_in_two_steps() {
    let remote = Remote { policy: Policy::Kept, loses_objects: true, ..Remote::new(1) };
    let mut history = History::of(World { remote: Some(remote), ..World::switched_off(1) }.switch_on().await);
    history.produce(120).await;
    history.calm_down().await;
    history.world.reassign_to(&[LARGEST]).await;
    let mut hosted = history.world.hosted().into_iter();
    let (.., replica) = hosted.find(|(id, number, _)| (*id, *number) == (LARGEST, 0)).expect("a replica");
    let (key, offsets) = history.objects_of(0).into_iter().find(|(_, it)| it.end - it.start > 1).expect("an object");
    replica.evict_below(offsets.start + 1).await.expect("an eviction");
    assert_eq!(replica.log().start_offset(), offsets.start + 1);

    tokio::time::advance(Duration::from_secs(13 * 3600)).await;
    sleep(Duration::from_secs(30)).await;
    history.remote.objects.damage_range(&key, 40..41);
    replica.evict_below(offsets.end).await.expect("an answer");
    assert_eq!(replica.log().start_offset(), offsets.start + 1, "the last copy is gone");
    for id in BROKERS {
        history.world.kill(id).await;
    }
}

#[test]
fn an_old_download_does_not_vouch_for_the_rest_of_an_object() {
    assert_eq!(finding_in(1, evict_in_two_steps()), None);
}

#[test]
fn old_losses_of_the_last_copy_are_found() {
    for (bug, symptom) in [
        (OldBug::EvictedUnseen, "the last copy"),
        (OldBug::SkippedUnseen, "the last copy"),
        (OldBug::OrphansDeleted, "the last copy"),
        (OldBug::StartFromOneDisk, "young records are deleted"),
    ] {
        let mut findings = (0..40).filter_map(|seed| bug.put_back(|| finding_in(seed, run(seed))));
        let found = findings.find(|what| what.contains(symptom));
        eprintln!("{bug:?} is found with the seed {found:?}");
        assert!(found.is_some(), "no history shows {bug:?}");
    }
}
