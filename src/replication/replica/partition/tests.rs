use super::*;
use crate::bucket::cache::Cold;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::record::RarePartitionState;
use crate::config::Settings;
use crate::config::broker::BrokerConfig;
use crate::log::fixtures::{build, plain, settle};
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::metrics::Registry;
use crate::protocol::record_batch::{BatchView, Batches, TimestampType, empty_batch, stamp};
use crate::replica::followers::FollowerFetch;
use crate::replica::truncated;
use crate::replica::waiters::FetchWaiter;
use crate::sim::memory_store::{Fault, MemoryStore};
use crate::store::{LocalId, Write};
use futures_util::FutureExt;
use std::sync::atomic::AtomicI32;

pub(super) const ME: BrokerId = 1;

/// A partition with the first `replicas` of the brokers 1, 2 and 3. The first `in_sync` of them are in sync.
pub(super) fn led_by(leader: BrokerId, leader_epoch: LeaderEpoch, replicas: usize, in_sync: usize) -> PartitionState {
    static CHANGES: AtomicI32 = AtomicI32::new(0);
    let first = |count| [ME, 2, 3].into_iter().take(count).collect();
    let partition_epoch = CHANGES.fetch_add(1, Ordering::Relaxed);
    let new = PartitionState::new(first(replicas), first(in_sync)).unwrap();
    PartitionState { leader, leader_epoch, partition_epoch, ..new }
}

/// Opens the partition as after a restart.
pub(super) fn open(store: &Arc<MemoryStore>) -> Partition {
    settle(&**store);
    let rows = store.partitions().unwrap();
    let registry = Registry::new();
    let counter = registry.counter(&crate::metrics::table::ISR_SHRINKS, &[]);
    let parts = PartitionParts {
        topic: "topic".into(),
        broker_id: ME,
        config: Arc::clone(&BrokerConfig::new(Settings::default()).unwrap().topic_defaults),
        sync_sole_replica: true,
        lag_time_max: Duration::from_secs(30),
        pending_changes: Arc::default(),
        absent: Arc::default(),
        metrics: registry.topic(&"topic".into()),
        isr: IsrMetrics { shrinks: counter.clone(), expands: counter },
        removals: Arc::default(),
        throttles: Arc::default(),
        lease: Arc::new(Lease::new(Duration::from_secs(9))),
    };
    let store: Arc<dyn LogStore> = Arc::<MemoryStore>::clone(store);
    let stored = super::rows::read(&*store, rows[0].local_id).unwrap().offsets();
    let partition = Partition::open(store, &rows[0], parts);
    partition.resume_offsets(stored);
    partition
}

pub(super) fn fixture() -> (Arc<MemoryStore>, Partition) {
    let store = Arc::new(MemoryStore::new());
    let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition: 0 };
    store.submit(Write::Create { local_id: LocalId(1), id }, Durability::Written, Box::new(|_| {})).unwrap();
    let partition = open(&store);
    (store, partition)
}

fn fixture_with_power_failures() -> (Arc<MemoryStore>, Partition) {
    let store = Arc::new(MemoryStore::with_power_failures());
    let id = TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition: 0 };
    store.submit(Write::Create { local_id: LocalId(1), id }, Durability::Synced, Box::new(|_| {})).unwrap();
    let partition = open(&store);
    (store, partition)
}

pub(super) fn append(partition: &Partition) -> Result<OffsetWait, ReplicaError> {
    append_with(partition, Acks::All)
}

pub(super) fn append_with(partition: &Partition, acks: Acks) -> Result<OffsetWait, ReplicaError> {
    let records = build(&plain(&[1]));
    let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
    partition.append(records, &[info], AppendOrigin::Client, acks, -1, None).map(|(_, wait)| wait)
}

#[tokio::test]
async fn a_sole_replica_commits_what_it_has_written() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 1, 1));
    append(&partition).unwrap().done().await.unwrap();
    assert_eq!(partition.high_watermark(), 1);
    let partition = open(&store);
    partition.set_leadership(&led_by(ME, 1, 1, 1));
    assert_eq!(partition.high_watermark(), 1);
}

#[tokio::test]
async fn a_waiting_fetch_is_woken_for_records_that_were_written_in_an_earlier_epoch() {
    let (_store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 2, 2));
    append_with(&partition, Acks::Leader).unwrap().done().await.unwrap();
    partition.set_leadership(&led_by(ME, 1, 2, 2));
    let waiter = FetchWaiter::new(1);
    partition.register_fetch(0, false, &waiter);
    assert_eq!((partition.high_watermark(), waiter.enough().now_or_never()), (0, None));

    let fetch = FollowerFetch {
        replica: 2,
        broker_epoch: 7,
        leader_epoch: 1,
        fetch_offset: 1,
        last_fetched_epoch: 0,
        log_start_offset: 0,
    };
    partition.locate(&fetch).unwrap();
    assert_eq!((partition.high_watermark(), waiter.enough().now_or_never()), (1, Some(())));
}

/// A broker that is shut down leaves all in-sync replicas, but goes on fetching until its process ends.
#[tokio::test]
async fn the_last_fetches_of_a_broker_that_stops_do_not_hold_back_the_high_watermark() {
    let (_store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 2, 1));
    let fetch = |fetch_offset| FollowerFetch {
        replica: 2,
        broker_epoch: 7,
        leader_epoch: -1,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset: 0,
    };
    append(&partition).unwrap().done().await.unwrap();
    partition.absent.write().insert(2);
    partition.locate(&fetch(1)).unwrap();
    append(&partition).unwrap().done().await.unwrap();
    partition.absent.write().remove(&2);
    partition.locate(&fetch(2)).unwrap();
    let mut wait = std::pin::pin!(append(&partition).unwrap().done());
    assert!(tokio::time::timeout(Duration::from_millis(20), &mut wait).await.is_err(), "it has nearly caught up");
    partition.locate(&fetch(3)).unwrap();
    wait.await.unwrap();
}

#[tokio::test]
async fn a_partition_with_several_replicas_starts_with_the_stored_high_watermark() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 3, 1));
    append(&partition).unwrap().done().await.unwrap();
    partition.set_leadership(&led_by(ME, 0, 3, 3));
    // The other replicas do not have these records.
    let _waits = [append(&partition).unwrap(), append(&partition).unwrap()];
    settle(&*store);
    assert_eq!((partition.high_watermark(), partition.log().end_offset()), (1, 3));
    let partition = open(&store);
    partition.set_leadership(&led_by(2, 1, 3, 2));
    assert_eq!((partition.high_watermark(), partition.log().end_offset()), (1, 3));
}

#[tokio::test]
async fn a_former_leader_fails_uncommitted_records_and_its_high_watermark_can_go_back() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 3, 1));
    append(&partition).unwrap().done().await.unwrap();
    append(&partition).unwrap().done().await.unwrap();
    partition.set_leadership(&led_by(ME, 0, 3, 3));
    let lost = append(&partition).unwrap();
    partition.set_leadership(&led_by(2, 1, 3, 3));
    assert!(matches!(lost.done().await, Err(ReplicaError::NotLeader { .. })));
    assert!(matches!(append(&partition), Err(ReplicaError::NotLeader { .. })));
    // After an unclean election, even committed records can be truncated.
    partition.log().truncate(1).await.unwrap();
    assert_eq!((partition.high_watermark(), partition.log().end_offset()), (1, 1));
    partition.set_leadership(&led_by(ME, 2, 3, 3));
    let again = append(&partition).unwrap();
    settle(&*store);
    assert!(matches!(again, OffsetWait::Waiting(_)), "acknowledged because of the truncated record");
    assert_eq!(partition.high_watermark(), 1);
    partition.set_leadership(&led_by(ME, 2, 3, 1));
    again.done().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_cannot_change_in_the_middle_of_an_append() {
    let (store, partition) = fixture();
    let partition = Arc::new(partition);
    partition.set_leadership(&led_by(ME, 0, 1, 1));
    append(&partition).unwrap();
    let late = Arc::clone(&partition);
    let (sender, changed) = std::sync::mpsc::channel();
    store.after_next_submit(move || {
        let next = std::thread::spawn(move || {
            late.set_leadership(&led_by(2, 1, 1, 1));
            sender.send(()).unwrap();
        });
        let until = std::time::Instant::now() + std::time::Duration::from_millis(100);
        while !next.is_finished() && std::time::Instant::now() < until {
            std::thread::yield_now();
        }
        assert!(!next.is_finished(), "the leader changed in the middle of an append");
    });
    append(&partition).unwrap();
    changed.recv().unwrap();
    assert!(matches!(append(&partition), Err(ReplicaError::NotLeader { .. })));
}

#[tokio::test]
async fn what_only_this_broker_will_have_is_synced_while_it_is_copied() {
    let (store, partition) = fixture_with_power_failures();
    let end_after_power_failure = || store.after_power_failure().partitions().unwrap()[0].log_end_offset;
    let mut state = led_by(2, 0, 2, 2);
    partition.set_leadership(&state);
    let batch = |offset: i64| {
        let mut records = build(&plain(&[1]));
        stamp(&mut records, offset, 0, TimestampType::CreateTime, 1).unwrap();
        records.freeze()
    };
    partition.append_replicated(&batch(0), 0).unwrap().done().await.unwrap();
    assert_eq!(end_after_power_failure(), 0, "the other one has it, too");
    let removing_replicas = [2].into_iter().collect();
    state.rare = Some(Box::new(RarePartitionState { removing_replicas, ..RarePartitionState::default() }));
    state.partition_epoch += 1000;
    partition.set_leadership(&state);
    partition.append_replicated(&batch(1), 0).unwrap().done().await.unwrap();
    assert_eq!(end_after_power_failure(), 2);
}

#[tokio::test]
async fn the_records_after_a_damaged_one_are_saved_before_a_truncation() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 1, 1));
    for _ in 0..3 {
        append(&partition).unwrap().done().await.unwrap();
    }
    store.spoil(LocalId(1), 1, Fault::Byte(30));

    let file = tempfile::NamedTempFile::new().unwrap();
    truncated::write(partition.log(), 0..3, file.path(), false).await.unwrap();
    let saved = std::fs::read(file.path()).unwrap();
    let headers = Batches::new(&saved).map(|batch| batch.unwrap().header);
    assert_eq!(headers.filter(|one| one.record_count > 0).map(|one| one.base_offset).collect::<Vec<_>>(), [0, 2]);
}

#[tokio::test]
async fn a_tail_is_not_saved_again_until_it_is_truncated() {
    let (_store, partition) = fixture();
    let first = truncated::save_acknowledged(&partition, 0).await.unwrap();
    assert!(matches!(truncated::save_acknowledged(&partition, 0).await, Err(LogError::Truncating(_))));

    drop(first);
    assert!(truncated::save_acknowledged(&partition, 0).await.is_ok());
}

/// A leader with a record that waits for its follower.
fn with_unsynced_record() -> (Arc<MemoryStore>, Partition, OffsetWait) {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 2, 2));
    let wait = append(&partition).unwrap();
    settle(&*store);
    (store, partition, wait)
}

#[tokio::test]
async fn a_leader_that_is_left_alone_acknowledges_nothing_that_it_cannot_sync() {
    let (store, partition, wait) = with_unsynced_record();
    store.fail_writes("the disk is broken");
    partition.set_leadership(&led_by(ME, 0, 2, 1));
    assert!(wait.done().await.is_err());
    assert_eq!(partition.high_watermark(), 0);
}

#[tokio::test]
async fn a_leader_that_is_left_alone_syncs_first_whatever_else_changes() {
    // Leader epochs and numbers of replicas.
    for changes in [&[(1, 1)][..], &[(0, 2), (1, 2)], &[(0, 2), (1, 1)]] {
        let (store, partition, wait) = with_unsynced_record();
        store.hold();
        for (leader_epoch, replicas) in changes {
            partition.set_leadership(&led_by(ME, *leader_epoch, *replicas, 1));
        }
        let before_sync = partition.high_watermark();

        store.release();
        wait.done().await.unwrap();
        assert_eq!(before_sync, 0, "{changes:?}");
    }
}

/// A follower with one record of epoch 0 and one of epoch 1. Its disk holds back the truncation of the second.
fn with_queued_truncation() -> (Arc<MemoryStore>, Partition, impl Future<Output = Result<(), LogError>>) {
    let (store, partition) = fixture();
    for leader_epoch in [0, 1] {
        partition.set_leadership(&led_by(ME, leader_epoch, 3, 3));
        let _wait = append(&partition).unwrap();
        settle(&*store);
    }
    partition.set_leadership(&led_by(2, 2, 3, 3));

    store.hold();
    let truncated = partition.log().truncate(1);
    (store, partition, truncated)
}

/// The next leader may still have the records. It would count them, and send those after them.
#[tokio::test]
async fn a_follower_does_not_fetch_while_a_truncation_is_queued() {
    let (store, partition, truncated) = with_queued_truncation();
    partition.set_leadership(&led_by(3, 3, 3, 3));
    let pause = partition.fetches_after();
    store.release();
    truncated.await.unwrap();

    assert!(!pause.is_zero(), "it would fetch from offset 2");
    assert!(partition.fetches_after().is_zero());
}

#[tokio::test]
async fn an_election_does_not_count_records_whose_truncation_is_queued() {
    let (store, partition, _truncated) = with_queued_truncation();
    let last = crate::replica::orphans::last(&partition);
    store.release();

    assert_eq!(last, Ok(Some((0, 1))));
}

#[tokio::test]
async fn a_new_leader_does_not_commit_records_whose_truncation_is_queued() {
    let (store, mut partition, truncated) = with_queued_truncation();
    partition.sync_sole_replica = false;
    partition.set_leadership(&led_by(ME, 3, 3, 1));
    let high_watermark = partition.high_watermark();
    store.release();
    truncated.await.unwrap();

    assert_eq!(high_watermark, 0);
    append(&partition).unwrap().done().await.unwrap();
    assert_eq!(partition.high_watermark(), 2);
}

#[tokio::test]
async fn no_reader_gets_records_whose_truncation_is_queued() {
    let (store, partition, _truncated) = with_queued_truncation();
    let range = ReadRange { from_offset: 1, end_offset: 2, max_bytes: 1000, at_least_one: true, most_bytes: 1000 };
    let read = partition.read_anywhere(&range, false).await;
    store.release();

    assert!(matches!(read, Cold::Ready(Err(LogError::Truncating(_)))));
}

#[tokio::test]
async fn a_consumer_reads_everything_again_if_the_loss_of_its_epoch_is_forgotten() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 3, 3));
    let _written = append(&partition).unwrap();
    settle(&*store);
    partition.set_leadership(&led_by(ME, 61, 3, 3));

    let mut image = MetadataImage::default();
    for (leader_epoch, offset) in [(10, 1), (20, 0)].into_iter().chain((30..=60).map(|epoch| (epoch, 1))) {
        let tail = LostTail { leader_epoch, resumed_at: Some(offset), is_at_log_start: false };
        image.note_lost_tail(partition.id(), tail);
    }
    let ends = [9, 25, 59].map(|epoch| partition.epoch_end_for_consumer(&image, epoch).unwrap());
    assert_eq!(ends, [Some((0, 1)), Some((0, 0)), Some((0, 1))]);
}

#[tokio::test]
async fn a_loss_counts_as_missed_until_it_is_known_to_lie_above_this_log() {
    let (_store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 3, 3));
    let _written = append(&partition).unwrap();
    partition.log().flush().await.unwrap();

    for (resumed_at, is_missed) in [(None, true), (Some(0), true), (Some(1), false)] {
        partition.set_lost_tails(&[LostTail { leader_epoch: 2, resumed_at, is_at_log_start: false }]);
        assert_eq!(partition.awaits_loss_offset(), resumed_at.is_none());
        assert_eq!(partition.has_missed_loss(), is_missed, "resumed at {resumed_at:?}");
    }
}

#[tokio::test]
async fn consumers_wait_until_a_rewind_is_located() {
    let (_store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 2, 1, 1));
    append(&partition).unwrap().done().await.unwrap();

    for (rewound_in, resumed_at, must_wait) in [(Some(2), None, true), (Some(2), Some(0), false), (None, None, false)] {
        partition.set_rewound_in(rewound_in);
        partition.set_lost_tails(&[LostTail { leader_epoch: 2, resumed_at, is_at_log_start: false }]);
        assert_eq!(partition.check_rewind_located().is_err(), must_wait, "{rewound_in:?} {resumed_at:?}");
    }
}

#[tokio::test]
async fn a_leader_knows_where_it_went_on_after_its_log_start_has_passed_that() {
    let (_store, partition) = fixture();
    for (leader_epoch, records) in [(0, 1), (2, 3)] {
        partition.set_leadership(&led_by(ME, leader_epoch, 1, 1));
        for _ in 0..records {
            append(&partition).unwrap().done().await.unwrap();
        }
    }
    partition.log().advance_start_offset(3, Reason::Retention).await.unwrap();
    assert_eq!(partition.resumed_at(&MetadataImage::default(), 2), Ok(Some(1)));
}

#[tokio::test]
async fn groups_go_back_to_what_is_written_and_not_to_what_is_queued() {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 3, 3));
    let _written = append(&partition).unwrap();
    settle(&*store);

    store.hold();
    let _queued = append(&partition).unwrap();
    partition.set_leadership(&led_by(ME, 2, 3, 3));
    let end = partition.epoch_end_for_consumer(&MetadataImage::default(), 1);
    store.release();

    assert_eq!(end, Ok(Some((0, 1))));
}

#[tokio::test]
async fn the_log_start_does_not_pass_a_queued_truncation() {
    let (store, partition, truncated) = with_queued_truncation();
    let moved = partition.log().advance_start_offset(2, Reason::Retention).now_or_never();
    store.release();
    truncated.await.unwrap();

    assert_eq!(moved, Some(Err(LogError::Truncating(partition.id()))));
}

/// A partition whose replicas 1, 2 and 3 are in a reassignment.
fn reassigning(leader: BrokerId, isr: &[BrokerId], adding: &[BrokerId], removing: &[BrokerId]) -> PartitionState {
    let (adding_replicas, removing_replicas) = (adding.iter().copied().collect(), removing.iter().copied().collect());
    let rare = RarePartitionState { adding_replicas, removing_replicas, ..RarePartitionState::default() };
    PartitionState { isr: isr.iter().copied().collect(), rare: Some(Box::new(rare)), ..led_by(leader, 0, 3, 3) }
}

#[tokio::test]
async fn a_leader_that_is_moved_away_acknowledges_only_what_its_followers_have() {
    for (removed, waits) in [(ME, true), (2, false)] {
        let (_store, partition) = fixture();
        partition.set_leadership(&reassigning(ME, &[ME, 2], &[3], &[removed]));
        let records = build(&plain(&[1]));
        let info = BatchInfo::new(0, &BatchView::parse(&records).unwrap().header, None);
        let (appended, wait) =
            partition.append(records, &[info], AppendOrigin::Client, Acks::Leader, -1, None).unwrap();
        wait.done().await.unwrap();

        assert_eq!(partition.confirm_written(&appended).unwrap().done().now_or_never().is_none(), waits);
    }
}

#[tokio::test]
async fn a_new_replica_syncs_its_copy_if_no_old_one_stays() {
    for (adding, removing, end_offset) in [(&[ME, 3][..], &[2][..], 1), (&[ME], &[2], 0)] {
        let (store, partition) = fixture_with_power_failures();
        partition.set_leadership(&reassigning(2, &[2, 3], adding, removing));
        let mut records = build(&plain(&[1]));
        stamp(&mut records, 0, 0, TimestampType::CreateTime, 1).unwrap();
        partition.append_replicated(&records.freeze(), 0).unwrap().done().await.unwrap();

        assert_eq!(store.after_power_failure().partitions().unwrap()[0].log_end_offset, end_offset, "{adding:?}");
    }
}

/// A leader of two replicas with three records, of which the follower has the first.
fn leader_that_is_ahead() -> (Arc<MemoryStore>, Partition) {
    let (store, partition) = fixture();
    partition.set_leadership(&led_by(ME, 0, 2, 2));
    for _ in 0..3 {
        drop(append(&partition).unwrap());
    }
    settle(&*store);

    let fetch = FollowerFetch {
        replica: 2,
        broker_epoch: 7,
        leader_epoch: -1,
        fetch_offset: 1,
        last_fetched_epoch: -1,
        log_start_offset: 0,
    };
    partition.locate(&fetch).unwrap();
    assert_eq!(partition.high_watermark(), 1);
    (store, partition)
}

fn broken_run(last_offset: i64) -> LogError {
    let run = crate::store::RunInfo { base_offset: 0, last_offset, max_timestamp_ms: 0, length_bytes: 100 };
    StoreError::BrokenRun { run, file: "memory".into(), position: 0, what: "a simulated fault".into() }.into()
}

#[tokio::test]
async fn a_damaged_run_stops_followers_if_it_reaches_past_the_high_watermark() {
    for (last_offset, stops_followers) in [(0, false), (2, true)] {
        let (_store, partition) = leader_that_is_ahead();
        partition.read_failed(&broken_run(last_offset));
        assert_eq!(partition.stops_followers(), stops_followers, "a run up to offset {last_offset}");
    }
}

#[tokio::test]
async fn damage_that_is_found_while_its_note_is_removed_outlasts_a_restart() {
    let (store, partition) = leader_that_is_ahead();
    partition.store_new_damage(0);

    store.hold();
    let mut removal = Box::pin(partition.store_awaited());
    assert!(futures_util::poll!(&mut removal).is_pending());
    partition.read_failed(&broken_run(0));
    store.release();
    removal.await;

    let partition = open(&store);
    partition.resume_or_mend(true);
    assert!(partition.awaits_records());
}

#[tokio::test]
async fn a_tail_that_begins_without_an_epoch_can_be_contested() {
    let (_store, partition) = fixture();
    partition.set_leadership(&led_by(3, 2, 3, 3));
    let batches = [empty_batch(0, 79, -1), empty_batch(80, 80, 2)].concat().into();
    partition.append_replicated(&batches, 2).unwrap().done().await.unwrap();

    let tail = crate::replica::orphans::tail(&partition, &MetadataImage::default()).unwrap();
    assert_eq!(tail.contested_from((1, 100)), Some(80));
    assert_eq!(tail.contested_from((-1, 80)), None);
}

#[tokio::test(start_paused = true)]
async fn a_source_that_lags_counts_as_stuck_only_since_its_last_progress() {
    let (_store, partition) = fixture();
    let stuck_secs = || partition.damage().lagging_sources[&2].1.elapsed().as_secs();
    partition.note_lagging_source(2, 5);

    for (high_watermark, expected_secs) in [(5, 40), (6, 0), (6, 40)] {
        tokio::time::advance(std::time::Duration::from_secs(40)).await;
        partition.note_lagging_source(2, high_watermark);
        assert_eq!(stuck_secs(), expected_secs);
    }
}
