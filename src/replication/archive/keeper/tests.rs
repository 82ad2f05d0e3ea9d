//! The keeper with a real quorum of one, a bucket in memory and a paused clock.

mod claims;
mod late_trims;

use arc_swap::ArcSwap;
use bytes::Bytes;
use uuid::Uuid;

use super::claim::Claim;
use super::*;
use crate::bucket::Objects;
use crate::bucket::segment::{Block, Earlier, Footer, Link, SEGMENTS, Segment};
use crate::cluster::decide::archives::{self, ArchiveChange, ArchiveRequest};
use crate::cluster::decide::brokers;
use crate::cluster::metadata::archive::{Archive, Chain, Whole};
use crate::cluster::metadata::format::FEATURE;
use crate::cluster::metadata::owner::OwnerChange;
use crate::cluster::metadata::record::Record;
use crate::cluster::quorum::storage::{MemoryQuorumStore, QuorumStorage};
use crate::cluster::{Decision, MetadataImage, PartitionState, fixtures};
use crate::config::{BrokerConfig, Settings};
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::{BatchHeader, NO_TIMESTAMP, empty_batch};
use crate::sim::bucket::{Faults, MemoryBucket};
use crate::types::TopicIdPartition;
use crate::types::crc::crc32c;
use crate::types::task::JoinSet;

const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::from_u128(700), partition: 0 };
const INTERVAL: Duration = Duration::from_secs(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(300);
const RECORDS: &[u8] = b"ten records";

struct Node {
    keeper: Arc<Keeper>,
    /// Counts only this node's requests.
    objects: Arc<MemoryBucket>,
    tasks: JoinSet<()>,
}

impl Node {
    async fn new(bucket: &MemoryBucket) -> Self {
        Self::from_backup(bucket, &MetadataImage::default(), Faults::default()).await
    }

    /// A new process with the archive and the owner of `backup`.
    async fn from_backup(bucket: &MemoryBucket, backup: &MetadataImage, faults: Faults) -> Self {
        Self::open(bucket, Arc::default(), records_of(backup), faults).await
    }

    async fn open(bucket: &MemoryBucket, store: Arc<MemoryQuorumStore>, records: Vec<Record>, faults: Faults) -> Self {
        let mut options = fixtures::options(1, store);
        options.features.insert(FEATURE.into(), ARCHIVES_SINCE.into());
        options.timing.session_ms = 1_000_000_000;
        let cluster = Cluster::open(options).await.unwrap();
        cluster.propose(|_| Decision { records, reply: () }).await.unwrap();
        let mut settings = Settings::default();
        for (name, interval) in [("delete", INTERVAL), ("sweep", SWEEP_INTERVAL)] {
            settings.apply_override(&format!("ottla.bucket.{name}.interval.ms={}", interval.as_millis())).unwrap();
        }
        let config = BrokerConfig::new(settings).unwrap();
        let (config, objects) = (Arc::new(ArcSwap::from_pointee(config)), Arc::new(bucket.another_client(1)));
        objects.set_faults(faults);
        let bucket = Bucket::new(objects.clone(), "test-cluster".into(), Arc::clone(&config));
        let keeper = Keeper::new(cluster, bucket, config, &Registry::new());
        let mut node = Self { keeper, objects, tasks: JoinSet::new() };
        node.register().await;
        assert_eq!(node.rights(), (false, false), "it has not looked yet");
        node.tasks.spawn(Arc::clone(&node.keeper).run());
        sleep(10 * TICK).await;
        node
    }

    async fn kill(mut self) {
        self.tasks.abort_all();
        self.keeper.cluster.close().await;
    }

    async fn copy(&self, bucket: &MemoryBucket) -> Self {
        Self::from_backup(bucket, &self.image(), Faults::default()).await
    }

    /// Also begins a new leader epoch.
    async fn register(&self) {
        let mut broker = fixtures::broker(1);
        broker.features.insert(FEATURE.into(), (0, 7));
        self.keeper.cluster.propose(move |image| brokers::register_own(image, &broker)).await.unwrap().unwrap();
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.keeper.cluster.image()
    }

    fn archive(&self) -> Arc<Archive> {
        self.image().archive(&ID).cloned().unwrap_or_default()
    }

    /// Whether it may upload, and whether it may evict.
    fn rights(&self) -> (bool, bool) {
        let (bucket, image) = (&self.keeper.bucket, self.image());
        (
            may_upload(bucket, &image, 1),
            image.owner().standing.keeps_segments() && bucket.sight.lock().allows_eviction(),
        )
    }

    fn problems(&self) -> Vec<&'static str> {
        self.keeper.problems().iter().map(|problem| problem.what).collect()
    }

    /// Uploads the next ten offsets, past the keeper's cache.
    async fn upload(&self) -> Chain {
        self.upload_block(RECORDS.into()).await
    }

    async fn upload_block(&self, records: Bytes) -> Chain {
        self.upload_after(&self.archive(), records).await
    }

    /// Commits the first ten offsets as a new chain.
    async fn rewrite_whole_log(&self) -> Segment {
        let without_chain = Archive { chain: None, ..*self.archive() };
        let whole = Some(Whole { written_ms: 0, clean_end: 0 });
        let chain = Chain { whole, ..self.upload_after(&without_chain, RECORDS.into()).await };
        self.change(0, ArchiveChange::Commit(Box::new(chain))).await;
        chain.oldest
    }

    async fn upload_after(&self, archive: &Archive, records: Bytes) -> Chain {
        let (base_offset, end_offset) = (archive.end_offset(), archive.end_offset() + 10);
        let previous = archive.chain.map(|chain| chain.newest.segment);
        let mut earlier = Earlier::default();
        if let Some(previous) = previous {
            earlier = self.keeper.bucket.download_footer(ID, &previous).await.unwrap().earlier;
            earlier.push(previous);
            earlier.trim(archive.start_offset);
        }
        let mut segment = Segment {
            number: archive.number,
            leader_epoch: self.image().partition(&ID).unwrap().leader_epoch,
            base_offset,
            end_offset,
            random: Uuid::new_v4().as_u64_pair().1,
            bytes_before: previous.map_or(0, |previous| previous.bytes_to_end()),
            bytes: records.len() as u64,
            ..Segment::default()
        };
        let (bytes, crc) = (records.len() as u32, crc32c(&records));
        let blocks = vec![Block { base_offset, end_offset, max_timestamp_ms: 0, position: 0, bytes, crc }];
        let (aborted, producers) = Default::default();
        let epochs = vec![(segment.leader_epoch, base_offset)];
        let footer = Footer { cluster_id: "test-cluster".into(), id: ID, blocks, aborted, epochs, producers, earlier };
        let parts = footer.seal(&mut segment, vec![records]).unwrap();
        self.objects.put(&segment.key(ID), parts).await.unwrap();
        let first_number = archive.chain.map_or(archive.number, |chain| chain.first_number);
        Chain { first_number, oldest: segment, newest: Link { segment, previous }, ..Chain::default() }
    }

    async fn change(&self, start_offset: i64, change: ArchiveChange) {
        let decide = move |image: &MetadataImage| {
            let leader_epoch = image.partition(&ID).unwrap().leader_epoch;
            let request = ArchiveRequest { id: ID, leader_epoch, start_offset, change };
            archives::change(image, 1, image.broker(1).unwrap().epoch, &request)
        };
        self.keeper.cluster.propose(decide).await.unwrap().unwrap();
    }

    async fn add(&self, count: usize) -> Vec<Segment> {
        let mut segments = Vec::new();
        for _ in 0..count {
            let chain = self.upload().await;
            self.change(0, ArchiveChange::Commit(Box::new(chain))).await;
            segments.push(chain.oldest);
        }
        segments
    }

    async fn trim_to(&self, oldest: Segment) {
        self.change(oldest.base_offset, ArchiveChange::Trim(Some(oldest))).await;
    }

    async fn lose_records(&self) -> claim::ClaimReport {
        let report = self.keeper.preview_claim(Claim::LosesRecords).await.unwrap();
        self.keeper.claim_as_previewed(Claim::LosesRecords, report).await.unwrap()
    }

    /// The kind and the offsets of each fault.
    async fn faults(&self, reads_all: bool) -> Vec<String> {
        let faults = self.keeper.check(reads_all, |_| {}).await.unwrap().faults;
        faults.iter().map(|fault| format!("{} {}..{}", fault.what, fault.first_offset, fault.end_offset)).collect()
    }
}

fn records_of(backup: &MetadataImage) -> Vec<Record> {
    let backup = MetadataImage::from_bytes(&backup.to_bytes().unwrap()).unwrap();
    let new = PartitionState::new([1].into_iter().collect(), [1].into_iter().collect());
    let partitions = vec![backup.partition(&ID).cloned().or(new).unwrap()];
    let mut records = vec![Record::TopicCreated { id: ID.topic_id, name: "t".into(), partitions }];
    records.extend(backup.archive(&ID).cloned().map(|archive| Record::ArchiveChanged { id: ID, archive }));
    if let Some(base) = backup.owner().confirmed {
        let changes = [OwnerChange::Announced(base), OwnerChange::Confirmed { base, is_first: false }];
        records.extend(changes.map(Record::OwnerChanged));
    }
    // Rounds are offsets, so the log must be at least as long.
    records.extend((0..backup.offset()).map(|_| Record::OwnerChanged(OwnerChange::Found(backup.owner().standing))));
    records
}

/// Longer than a new keeper waits.
async fn rest() {
    sleep(5 * INTERVAL).await;
}

fn within(bucket: &MemoryBucket, folder: &str) -> Vec<String> {
    bucket.keys().into_iter().filter(|key| key.starts_with(folder)).collect()
}

fn keys(segments: &[Segment]) -> Vec<String> {
    segments.iter().map(|segment| segment.key(ID)).collect()
}

/// A node that has swept.
async fn with_segments(count: usize) -> (MemoryBucket, Node, Vec<Segment>) {
    let bucket = MemoryBucket::default();
    let node = Node::new(&bucket).await;
    assert_eq!(node.rights(), (true, true));
    rest().await;
    let segments = node.add(count).await;
    sleep(2 * INTERVAL).await;
    (bucket, node, segments)
}

#[tokio::test(start_paused = true)]
async fn what_the_metadata_frees_is_deleted_without_a_sweep() {
    let (bucket, node, segments) = with_segments(300).await;
    // A list would find it.
    let stray = Segment { random: 0, ..segments[0] }.key(ID);
    bucket.put(&stray, Vec::new()).await.unwrap();
    let before = node.objects.requests();
    for (oldest, gets) in [(1, 2), (270, 2)] {
        node.trim_to(segments[oldest]).await;
        sleep(2 * INTERVAL).await;
        assert_eq!(within(&bucket, SEGMENTS), [vec![stray.clone()], keys(&segments[oldest..])].concat());
        let after = node.objects.requests();
        assert_eq!(after.gets - before.gets, gets + after.puts - before.puts, "the footers, and each new base");
    }
    node.change(2715, ArchiveChange::Trim(None)).await;
    sleep(2 * INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS)[1..], keys(&segments[271..]), "the start lies within a segment");

    let brief = node.add(3).await;
    node.trim_to(brief[2]).await;
    sleep(2 * INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&brief[2..]));

    node.objects.set_faults(Faults::OUTAGE);
    node.change(0, ArchiveChange::Clear).await;
    sleep(2 * INTERVAL).await;
    assert_eq!(node.problems(), ["bucket_keeper"]);
    node.objects.set_faults(Faults::default());
    sleep(2 * INTERVAL).await;
    assert_eq!((within(&bucket, SEGMENTS), node.problems()), (vec![], vec![]));

    node.add(2).await;
    sleep(INTERVAL).await;
    let records = vec![Record::TopicDeleted { id: ID.topic_id }];
    node.keeper.cluster.propose(|_| Decision { records, reply: () }).await.unwrap();
    sleep(2 * INTERVAL).await;
    assert_eq!(bucket.keys(), [bases::key(&node.image().owner().confirmed.unwrap())]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_lists_once_in_each_interval() {
    let (_, node, _) = with_segments(3).await;
    let (before, offset) = (node.objects.requests(), node.image().offset());
    sleep(10 * INTERVAL).await;
    assert_eq!(node.objects.requests(), crate::sim::bucket::Requests { lists: before.lists + 10, ..before });
    assert_eq!(node.image().offset(), offset);
}

#[tokio::test(start_paused = true)]
async fn a_sweep_leaves_what_may_be_committed_and_unknown_names() {
    let (bucket, node, mut segments) = with_segments(2).await;
    let old_base = within(&bucket, "bases/").remove(0);
    node.upload().await;
    segments.extend(node.add(1).await);
    node.upload().await;
    node.register().await;
    assert_eq!(node.rights(), (false, true), "no base is newer than the registration");
    segments.extend(node.add(1).await);
    segments.push(node.upload().await.oldest);
    rest().await;
    let unknown = format!("{}.copy", segments[4].key(ID));
    let of_no_topic = TopicIdPartition { topic_id: Uuid::from_u128(5), partition: 0 };
    let many = (0..=fate::BATCH_OBJECTS as u64).map(|random| Segment { random, ..segments[0] }.key(of_no_topic));
    for key in many.chain([unknown.clone(), old_base]) {
        bucket.put(&key, Vec::new()).await.unwrap();
    }
    let counted = node.keeper.check(false, |_| {}).await.unwrap().rest;
    assert_eq!((counted.unneeded_objects, counted.unknown_objects), (fate::BATCH_OBJECTS as u64 + 3, 1));
    sleep(SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), [keys(&segments), vec![unknown]].concat());
    assert_eq!((within(&bucket, "bases/").len(), node.rights()), (1, (true, true)));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_deleted_that_a_lost_footer_may_name() {
    let (bucket, node, segments) = with_segments(5).await;
    bucket.damage(&segments[3].key(ID));
    bucket.damage(&segments[4].key(ID));
    sleep(SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&segments));
    assert_eq!(node.faults(false).await, ["damaged 0..40", "damaged 40..50"]);
    node.change(50, ArchiveChange::Trim(None)).await;
    rest().await;
    assert!(within(&bucket, SEGMENTS).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_keeper_without_its_quorum_deletes_nothing() {
    let (bucket, mut node, _) = with_segments(1).await;
    node.tasks.abort_all();
    node.keeper.cluster.close().await;
    // Of a topic that the next leader has created.
    let newer = Segment::default().key(TopicIdPartition { topic_id: Uuid::from_u128(5), partition: 0 });
    bucket.put(&newer, Vec::new()).await.unwrap();
    let lists = node.objects.requests().lists;
    let _ = timeout(SWEEP_INTERVAL, node.keeper.keep_deleting()).await;
    assert!(node.objects.requests().lists > lists && bucket.keys().contains(&newer));
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_touches_nothing_until_it_claims() {
    let (bucket, first, _) = with_segments(3).await;
    let before = bucket.keys();
    let second = Node::new(&bucket).await;
    assert_eq!(
        second.keeper.preview_claim(Claim::KeepsRecords).await.unwrap().rest.unneeded_objects,
        0,
        "no segment has their offsets"
    );
    rest().await;
    assert_eq!((second.problems(), second.rights()), (vec!["bucket_foreign"], (false, false)));
    assert_eq!((first.problems(), bucket.keys()), (vec![], before));
    second.keeper.claim().await.unwrap();
    let own = second.add(3).await;
    rest().await;
    assert_eq!((first.problems(), first.rights()), (vec!["bucket_ousted"], (false, false)));
    assert_eq!((second.problems(), second.rights()), (vec![], (true, true)));
    second.register().await;
    sleep(SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&own));
}

#[tokio::test(start_paused = true)]
async fn segments_without_a_base_are_not_taken_over() {
    let bucket = MemoryBucket::default();
    bucket.put(&Segment::default().key(ID), Vec::new()).await.unwrap();
    let node = Node::new(&bucket).await;
    rest().await;
    assert_eq!((node.problems(), bucket.keys().len()), (vec!["bucket_foreign"], 1));
}

#[tokio::test(start_paused = true)]
async fn a_copy_and_its_idle_original_delete_nothing_until_a_claim() {
    let (bucket, original, mut segments) = with_segments(3).await;
    let deletes = original.objects.requests().deletes;
    let copy = original.copy(&bucket).await;
    let of_copy = copy.add(2).await;
    copy.trim_to(of_copy[0]).await;
    rest().await;
    segments.extend(original.add(3).await);
    sleep(SWEEP_INTERVAL).await;
    for node in [&original, &copy] {
        assert_eq!((node.problems(), node.rights()), (vec!["bucket_shared"], (true, true)));
    }
    assert_eq!((original.objects.requests().deletes, copy.objects.requests().deletes), (deletes, 0));
    assert_eq!(original.keeper.claim().await.unwrap().rest.unneeded_objects, 2);
    rest().await;
    assert_eq!((within(&bucket, SEGMENTS), within(&bucket, "bases/").len()), (keys(&segments), 1));
    assert_eq!((copy.problems(), copy.rights()), (vec!["bucket_ousted"], (false, false)));
}

#[tokio::test(start_paused = true)]
async fn an_old_backup_deletes_nothing() {
    for stops_cleanly in [false, true] {
        let (bucket, original, _) = with_segments(1).await;
        let backup = original.image();
        original.add(2).await;
        match stops_cleanly {
            true => original.keeper.leave().await,
            false => sleep(2 * INTERVAL / BASES_PER_INTERVAL).await,
        }
        drop(original);
        let restored = Node::from_backup(&bucket, &backup, Faults::default()).await;
        rest().await;
        assert_eq!((restored.problems(), restored.objects.requests().deletes), (vec!["bucket_shared"], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_knows_the_last_base_deletes_nothing_until_a_claim() {
    let (bucket, store) = (MemoryBucket::default(), Arc::new(MemoryQuorumStore::default()));
    let start = |records| Node::open(&bucket, Arc::clone(&store), records, Faults::default());
    let mut node = start(records_of(&MetadataImage::default())).await;
    let known = node.add(1).await;
    // The backup lacks its commit.
    let later = node.upload().await.oldest;
    store.mark_restored().unwrap();
    for _ in 0..2 {
        node.kill().await;
        node = start(Vec::new()).await;
        rest().await;
        assert_eq!(within(&bucket, SEGMENTS), keys(&[known[0], later]));
        assert_eq!((node.problems(), node.rights()), (vec!["bucket_restored"], (true, true)));
    }
    node.keeper.claim().await.unwrap();
    node.kill().await;
    let node = start(Vec::new()).await;
    rest().await;
    assert_eq!((node.problems(), within(&bucket, SEGMENTS)), (vec![], keys(&[known[0], later])));

    // Until now, a leader could have needed it.
    let next = node.add(1).await;
    sleep(SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[known[0], next[0]]));
}

/// The first ten offsets. The keeper compares only the headers.
fn batch_with(crc: u32) -> Bytes {
    let empty = BatchHeader::parse(&empty_batch(0, 9, 0)).unwrap();
    Bytes::copy_from_slice(&BatchHeader { crc, record_count: 10, ..empty }.to_bytes())
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_passes_for_its_original_keeps_the_newer_records_until_a_claim() {
    let (bucket, node, _) = with_segments(0).await;
    let [deleted, newer] = [5, 6].map(Uuid::from_u128);
    let partitions = vec![node.image().partition(&ID).unwrap().clone()];
    let records = vec![
        Record::FeatureLevelChanged { name: FEATURE.into(), level: 7 },
        Record::TopicCreated { id: deleted, name: "deleted".into(), partitions },
        Record::TopicDeleted { id: deleted },
    ];
    node.keeper.cluster.propose(|_| Decision { records, reply: () }).await.unwrap();

    // The original had another topic, another partition, and other records.
    let key_of = |topic_id, partition| Segment::default().key(TopicIdPartition { topic_id, partition });
    let mut kept = vec![key_of(newer, 0), key_of(ID.topic_id, 1)];
    for key in kept.iter().chain([&key_of(deleted, 0)]) {
        bucket.put(key, Vec::new()).await.unwrap();
    }
    kept.push(node.upload_block(batch_with(1)).await.oldest.key(ID));

    node.upload_block(batch_with(2)).await;
    let own = node.upload_block(batch_with(2)).await;
    node.change(0, ArchiveChange::Commit(Box::new(own))).await;
    kept.push(own.oldest.key(ID));
    kept.sort();

    sleep(SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), kept);
    assert_eq!(node.keeper.check(false, |_| {}).await.unwrap().rest.foreign_objects, 3);

    assert_eq!(node.lose_records().await.rest.unneeded_objects, 3);
    rest().await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[own.oldest]));
}

#[tokio::test(start_paused = true)]
async fn a_claim_during_a_sweep_leaves_time_to_salvage_foreign_objects() {
    let (bucket, node, _) = with_segments(0).await;
    let foreign = node.upload_block(batch_with(1)).await.oldest.key(ID);
    let own = node.upload_block(batch_with(2)).await;
    node.change(0, ArchiveChange::Commit(Box::new(own))).await;
    rest().await;

    // The sweep has the right to delete, and waits for a footer.
    node.objects.set_faults(Faults { longest_delay_ms: 1000, ..Faults::default() });
    node.keeper.term.lock().swept_at = None;
    let before = node.objects.requests();
    while node.objects.requests().gets == before.gets {
        sleep(Duration::from_millis(1)).await;
    }
    node.objects.set_faults(Faults::default());

    node.lose_records().await;
    sleep(2 * INTERVAL).await;
    assert!(bucket.keys().contains(&foreign));
    rest().await;
    assert!(!bucket.keys().contains(&foreign));
}

#[tokio::test(start_paused = true)]
async fn a_claim_names_forgotten_partitions_also_if_they_were_added_again() {
    let (bucket, node, _) = with_segments(2).await;
    assert_eq!(node.keeper.preview_claim(Claim::KeepsRecords).await.unwrap().at_risk_count, 0);

    let state = node.image().partition(&ID).unwrap().clone();
    let first = Segment { leader_epoch: state.leader_epoch, ..Segment::default() };
    let records = vec![Record::PartitionsAdded { topic_id: ID.topic_id, first: 1, partitions: vec![state] }];
    node.keeper.cluster.propose(|_| Decision { records, reply: () }).await.unwrap();
    for (topic_id, partition) in [(Uuid::from_u128(5), 0), (ID.topic_id, 1), (ID.topic_id, 2)] {
        bucket.put(&first.key(TopicIdPartition { topic_id, partition }), vec![RECORDS.into()]).await.unwrap();
    }

    let report = node.keeper.preview_claim(Claim::KeepsRecords).await.unwrap();
    let named = Vec::from_iter(report.at_risk.iter().map(|one| (one.topic.as_deref(), one.partition, one.exists)));
    assert_eq!(named, [(Some("t"), 1, true), (Some("t"), 2, false), (None, 0, false)]);
    assert!(report.at_risk.iter().all(|one| one.objects == 1 && one.bytes == RECORDS.len() as u64));
    assert_eq!(node.keeper.claim().await.unwrap().at_risk_count, 3);
}

#[tokio::test(start_paused = true)]
async fn an_orphan_stays_while_the_segment_with_its_offsets_has_a_damaged_block() {
    let (bucket, node, _) = with_segments(0).await;
    let orphan = node.upload().await.oldest;
    let committed = node.add(1).await[0];
    bucket.damage_range(&committed.key(ID), 10..11);

    sleep(SWEEP_INTERVAL).await;
    assert!(within(&bucket, SEGMENTS).contains(&orphan.key(ID)));
}

#[tokio::test(start_paused = true)]
async fn an_empty_bucket_stops_uploads_and_evictions_until_it_is_filled_or_claimed() {
    let (bucket, node, _) = with_segments(2).await;
    let (filled, claimed) = (MemoryBucket::default(), MemoryBucket::default());
    let (waits, claims) = (node.copy(&filled).await, node.copy(&claimed).await);
    assert_eq!((waits.problems(), waits.rights(), filled.keys()), (vec!["bucket_missing"], (false, false), vec![]));
    for key in bucket.keys() {
        filled.put(&key, vec![bucket.remove(&key).unwrap()]).await.unwrap();
    }
    assert_eq!(claims.keeper.claim().await.unwrap().lost_archives, ["t-0, offsets 0 to 19"]);
    rest().await;
    for node in [&waits, &claims] {
        assert_eq!((node.problems(), node.rights()), (vec![], (true, true)));
    }
    assert_eq!(claims.archive(), waits.archive(), "a claim forgets no archive");
    assert_eq!(node.problems(), ["bucket_missing"], "its bucket was emptied while it ran");
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_another_url_neither_uploads_nor_evicts() {
    let (_, node, _) = with_segments(1).await;
    let (cluster, config) = (Arc::clone(&node.keeper.cluster), Arc::clone(&node.keeper.config));
    let objects = Arc::new(MemoryBucket::default());
    let bucket = Bucket::new(objects.clone(), "test-cluster".into(), Arc::clone(&config));
    let other = Node { keeper: Keeper::new(cluster, bucket, config, &Registry::new()), objects, tasks: JoinSet::new() };
    let _ = timeout(INTERVAL, other.keeper.watch_own_url()).await;
    assert_eq!((other.problems(), other.rights()), (vec!["bucket_differs"], (false, false)));
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_stops_when_the_keeper_writes_to_another_bucket() {
    let (_, node, _) = with_segments(1).await;
    let (cluster, config) = (Arc::clone(&node.keeper.cluster), Arc::clone(&node.keeper.config));
    let objects = Arc::new(MemoryBucket::default());
    let bucket = Bucket::new(objects.clone(), "test-cluster".into(), Arc::clone(&config));
    let other = Node { keeper: Keeper::new(cluster, bucket, config, &Registry::new()), objects, tasks: JoinSet::new() };
    let newest = || node.image().owner().confirmed.unwrap();
    let look = async || {
        let _ = timeout(INTERVAL, other.keeper.watch_own_url()).await;
        (other.problems(), other.rights())
    };
    other.objects.put(&bases::key(&newest()), vec![RECORDS.into()]).await.unwrap();
    assert_eq!(look().await, (vec![], (true, true)));

    node.add(1).await;
    sleep(INTERVAL).await;
    other.objects.set_faults(Faults::OUTAGE);
    assert_eq!(look().await, (vec![], (true, true)), "an outage says nothing about the bucket");
    other.objects.set_faults(Faults::default());

    let mut later = newest();
    later.round += 100;
    other.objects.put(&bases::key(&later), vec![RECORDS.into()]).await.unwrap();
    assert_eq!(look().await, (vec![], (true, true)), "its metadata only lags");

    other.objects.remove(&bases::key(&later));
    assert_eq!(look().await, (vec!["bucket_differs"], (false, false)));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_restarts_during_an_outage_evicts() {
    let (bucket, mut node, _) = with_segments(1).await;
    node.tasks.abort_all();
    let node = Node::from_backup(&bucket, &node.image(), Faults::OUTAGE).await;
    assert_eq!(node.rights(), (false, true));
    assert!(node.keeper.check(false, |_| {}).await.is_err());
    node.objects.set_faults(Faults::default());
    rest().await;
    assert_eq!((node.problems(), node.rights(), within(&bucket, "bases/").len()), (vec![], (true, true), 1));
}

#[tokio::test(start_paused = true)]
async fn a_check_names_missing_short_and_damaged_objects() {
    let (bucket, node, segments) = with_segments(260).await;
    let report = node.keeper.check(true, |_| {}).await.unwrap();
    assert!(report.is_good() && report.segments == 260, "{report:?}");
    let keys = keys(&segments);
    bucket.damage_range(&keys[1], 10..11);
    let whole: Bytes = bucket.remove(&keys[2]).unwrap();
    bucket.put(&keys[2], vec![whole.slice(..whole.len() - 1)]).await.unwrap();
    // The footers of these two lead to others, and are in memory.
    bucket.remove(&keys[255]);
    bucket.damage(&keys[259]);
    assert_eq!(node.faults(false).await, ["damaged 20..30", "missing 2550..2560", "damaged 2590..2600"]);
    assert_eq!(node.faults(true).await[..2], ["damaged 10..20", "damaged 20..30"]);
    node.change(2560, ArchiveChange::Trim(None)).await;
    assert_eq!(node.faults(true).await, ["damaged 2590..2600"]);
}

#[tokio::test(start_paused = true)]
async fn a_check_goes_on_behind_an_unreadable_object_and_does_not_take_it_for_lost() {
    let (bucket, node, segments) = with_segments(5).await;
    let keys = keys(&segments);
    bucket.make_unreadable(&keys[1]);
    bucket.remove(&keys[3]);
    assert_eq!(node.faults(false).await, ["unreadable 10..20", "missing 30..40"]);
    let report = node.keeper.check(false, |_| {}).await.unwrap();
    assert_eq!(Vec::from_iter(report.lost_offsets().map(|lost| lost.offset)), [39]);

    bucket.make_unreadable(&keys[4]);
    assert_eq!(node.faults(false).await, ["unreadable 0..50"]);
}

#[tokio::test(start_paused = true)]
async fn a_check_passes_on_a_loss_that_its_list_has_no_room_for() {
    let (bucket, node, segments) = with_segments(1020).await;
    // The footers of these lead to the other segments.
    let is_page = |index: usize| (index + 1).is_multiple_of(256) || index == 1019;
    for (_, key) in keys(&segments).iter().enumerate().filter(|(index, _)| !is_page(*index)) {
        bucket.remove(key);
    }

    let report = node.keeper.check(false, |_| {}).await.unwrap();
    assert_eq!(report.faults.len(), check::MAX_SHOWN);
    assert_eq!(report.lost_offsets().last().map(|lost| lost.offset), Some(10_189));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_keeps_the_newer_records_of_a_compacted_log_until_a_claim() {
    let (bucket, node, _) = with_segments(0).await;
    let of_original = node.upload().await.oldest;
    node.register().await;

    for _ in 0..2 {
        let own = node.rewrite_whole_log().await;
        sleep(SWEEP_INTERVAL + INTERVAL).await;
        assert_eq!(within(&bucket, SEGMENTS), keys(&[of_original, own]));
    }

    node.lose_records().await;
    rest().await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[node.archive().chain.unwrap().oldest]));
}

#[tokio::test(start_paused = true)]
async fn a_stand_in_marker_makes_no_orphan_foreign() {
    let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, committed: false };
    let stand_in = marker.encode(NO_TIMESTAMP).unwrap().freeze();
    for (of_orphan, of_chain, stays) in [(batch_with(1), stand_in.clone(), true), (stand_in, batch_with(1), false)] {
        let (bucket, node, _) = with_segments(0).await;
        let orphan = node.upload_block(of_orphan).await.oldest;
        let chain = node.upload_block(of_chain).await;
        node.change(0, ArchiveChange::Commit(Box::new(chain))).await;
        assert_eq!(node.keeper.check(false, |_| {}).await.unwrap().rest.foreign_objects, 0);

        node.lose_records().await;
        rest().await;
        assert_eq!(within(&bucket, SEGMENTS).contains(&orphan.key(ID)), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_restored_chain_frees_no_later_object() {
    let (bucket, node, _) = with_segments(1).await;
    let backup = node.image();
    let later = node.upload().await.newest.segment;
    node.kill().await;

    let node = Node::from_backup(&bucket, &backup, Faults::default()).await;
    node.register().await;
    node.keeper.claim().await.unwrap();
    node.change(later.base_offset, ArchiveChange::Trim(None)).await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[later]));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_snapshots_chain_frees_no_object_of_its_original() {
    let (bucket, node, _) = with_segments(1).await;
    let of_original = node.upload_block(batch_with(1)).await.newest.segment;
    node.register().await;

    node.change(of_original.base_offset, ArchiveChange::Trim(None)).await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[of_original]));

    let own = node.upload_block(batch_with(2)).await;
    node.change(0, ArchiveChange::Commit(Box::new(own))).await;
    sleep(2 * SWEEP_INTERVAL).await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[of_original, own.oldest]));
}

#[tokio::test(start_paused = true)]
async fn a_cleared_chain_goes_with_its_newest_segments_although_the_log_start_stays() {
    let (bucket, node, _) = with_segments(1).await;
    rest().await;
    node.add(2).await;
    sleep(2 * TICK).await;
    node.change(0, ArchiveChange::Clear).await;
    rest().await;
    assert_eq!(within(&bucket, SEGMENTS), keys(&[]));
}

#[tokio::test(start_paused = true)]
async fn a_claim_ends_with_its_command() {
    let bucket = MemoryBucket::default();
    let original = Node::new(&bucket).await;
    original.upload().await;
    sleep(2 * INTERVAL).await;
    let second = Node::new(&bucket).await;
    second.objects.set_faults(Faults { longest_delay_ms: 5000, ..Faults::default() });

    let interrupted = jobs::Question { id: Uuid::from_u128(1), task: jobs::Task::Claim };
    assert!(matches!(second.keeper.answer(interrupted).await, jobs::Answer::Running { .. }));
    sleep(SWEEP_INTERVAL).await;
    assert_ne!(second.image().owner().standing, Standing::Own);

    let awaited = jobs::Question { id: Uuid::from_u128(2), ..interrupted };
    while matches!(second.keeper.answer(awaited).await, jobs::Answer::Running { .. }) {}
    assert_eq!(second.image().owner().standing, Standing::Own);
}
