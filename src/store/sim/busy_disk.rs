//! A disk that needs long for a sync or a write, because others keep it busy.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use uuid::Uuid;

use super::Random;
use super::disk::{Faults, SimDisk};
use super::store_model::{batch, batches_of, request};
use crate::disk::{DiskBacklog, DiskStore, StoreOptions};
use crate::reclaim::space_tests::wait_until;
use crate::types::TopicIdPartition;
use crate::*;

struct Busy {
    _folder: tempfile::TempDir,
    disk: SimDisk,
    store: DiskStore,
    random: Random,
    runtime: tokio::runtime::Runtime,
}

impl Busy {
    fn new() -> Self {
        Self::with(|options| options)
    }

    fn with(change: impl FnOnce(StoreOptions) -> StoreOptions) -> Self {
        let (folder, disk) = (tempfile::tempdir().expect("a folder"), SimDisk::default());
        let options = StoreOptions {
            record_file_bytes: 4 << 20,
            flush_bytes: 32 * 1024,
            cache_bytes: 1 << 20,
            sync_step_bytes: u64::MAX,
            free_space_floor_bytes: Some(0),
            ballast_bytes: Some(0),
            ..StoreOptions::new(&folder.path().join("log"))
        };
        let for_store = disk.clone();
        let store = DiskStore::open_with(change(options), || Ok(Arc::new(for_store))).expect("a new store");
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        Self { _folder: folder, disk, store, random: Random::new(1), runtime }
    }

    /// Has 8 MiB free, of which 4 MiB are the reserve. Writes do not change that.
    fn nearly_full(disk_backlog: DiskBacklog) -> Self {
        let busy = Self::with(|options| StoreOptions {
            record_file_bytes: 1 << 20,
            free_space_floor_bytes: Some(4 << 20),
            disk_backlog,
            ..options
        });
        busy.disk.set_usable_bytes(8 << 20);
        wait_until("the store knows its space", || match busy.store.space() {
            Ok(space) if space.usable_bytes == 8 << 20 => Ok(()),
            other => Err(format!("{other:?}")),
        });
        busy
    }

    fn offer(&mut self, local_id: LocalId, offset: i64, length_bytes: usize) -> Result<(), StoreError> {
        let write = self.append_of(local_id, offset, length_bytes);
        self.store.submit(write, Durability::Written, Box::new(|_| {}))
    }

    fn begin(&self, write: Write) -> Receiver<Result<(), StoreError>> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let done = Box::new(move |result| drop(sender.send(result)));
        self.store.submit(write, Durability::Written, done).expect("accepted");
        receiver
    }

    fn write(&self, write: Write) {
        let written = self.begin(write);
        written.recv_timeout(Duration::from_secs(60)).expect("it does not wait for the sync").expect("written");
    }

    fn create(&self) -> LocalId {
        let local_id = self.store.allocate().expect("an id");
        let id = TopicIdPartition { topic_id: Uuid::from_u128(1), partition: local_id.0 as i32 };
        self.write(Write::Create { local_id, id });
        local_id
    }

    fn append(&mut self, local_id: LocalId, offset: i64) {
        let write = self.append_of(local_id, offset, 4000);
        self.write(write);
    }

    fn append_of(&mut self, local_id: LocalId, offset: i64, length_bytes: usize) -> Write {
        let batches = batch(local_id, offset, offset, length_bytes, &mut self.random);
        Write::Append(Append {
            local_id,
            base_offset: offset,
            last_offset: offset,
            leader_epoch: 0,
            max_timestamp_ms: offset,
            batches,
            state: Vec::new(),
            may_leave_gap: true,
            may_use_reserve: false,
            checked_end: None,
        })
    }

    /// From now on, a sync does not end, and a checkpoint waits for it.
    fn be_busy(&mut self) {
        self.disk.set_faults(Faults { sync_takes: Duration::from_secs(3600), ..Faults::default() });
        let other = self.create();
        // Only the writer's thread decides when a checkpoint begins.
        let deadline = Instant::now() + Duration::from_secs(60);
        (0..20).for_each(|offset| self.append(other, offset));
        while !self.store.index_keeps_changes_back() {
            assert!(Instant::now() < deadline, "no checkpoint has begun");
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Fails if `call` waits for the disk. Afterwards the disk rests.
    fn without_waiting<T: Send>(&self, call: impl FnOnce(&DiskStore) -> T + Send) -> T {
        std::thread::scope(|scope| {
            let (ends, has_ended) = std::sync::mpsc::channel::<()>();
            let caller = scope.spawn(move || (call(&self.store), drop(ends)).0);
            let waited = has_ended.recv_timeout(Duration::from_secs(60));
            self.rest();
            assert_eq!(waited, Err(RecvTimeoutError::Disconnected), "the caller waits for the disk");
            caller.join().expect("no assertion fails")
        })
    }

    fn rest(&self) {
        self.disk.set_faults(Faults::default());
    }
}

/// Clients that do not wait for it can write, and all readers see what they wrote.
#[test]
fn writes_go_on_while_a_checkpoint_waits_for_a_sync() {
    let mut busy = Busy::new();
    let local_id = busy.create();
    busy.disk.set_faults(Faults { sync_takes: Duration::from_secs(3600), ..Faults::default() });
    (0..100).for_each(|offset| busy.append(local_id, offset));
    let everything = request(local_id, 0, usize::MAX);
    let last = |runs: Vec<Run>| runs.last().map(|run| run.info.last_offset);
    assert_eq!(last(busy.store.read_cached(&everything).expect("in memory")), Some(99));
    // Retention needs only the oldest runs.
    let retention =
        Retention { older_than_ms: None, keep_bytes: Some(390_000), end_offset: 100, untimed_end_offset: 0 };
    let start = busy.runtime.block_on(busy.store.retained_from(local_id, retention)).expect("a search");
    assert_eq!(start, 3);
    busy.write(Write::SetLogStart { local_id, log_start_offset: start, state: Vec::new() });
    let found = busy.store.find_timestamp(local_id, 99, 0);
    busy.rest();
    assert_eq!(busy.runtime.block_on(found).expect("a search").map(|run| run.base_offset), Some(99));
    busy.write(Write::SetLogStart { local_id, log_start_offset: 98, state: Vec::new() });
    busy.runtime.block_on(busy.store.close()).expect("closed");
}

/// An empty answer would mean that compaction has removed everything up to the end.
#[test]
fn records_behind_a_gap_are_found_while_a_checkpoint_waits_for_a_sync() {
    let mut busy = Busy::new();
    let local_id = busy.create();
    busy.be_busy();
    busy.append(local_id, 4321);
    let everything = request(local_id, 0, usize::MAX);
    assert!(busy.store.read_cached(&everything).is_none(), "there may be more before the first run in memory");
    let found = busy.store.read(everything);
    busy.rest();
    let found = busy.runtime.block_on(found).expect("read");
    assert_eq!(found.first().map(|run| run.info.base_offset), Some(4321));
}

/// The index would still have the runs that are cut off, and readers would get them.
#[test]
fn a_truncation_waits_for_the_index() {
    let mut busy = Busy::new();
    let local_id = busy.create();
    (0..5).for_each(|offset| busy.append(local_id, offset));
    busy.be_busy();
    let truncated = busy.begin(Write::Truncate { local_id, end_offset: 2, state: Vec::new() });
    assert!(truncated.recv_timeout(Duration::from_millis(200)).is_err());
    busy.rest();
    truncated.recv_timeout(Duration::from_secs(60)).expect("the sync ends").expect("truncated");
}

/// The threads of clients must not wait for the device, and nobody may hear of a write before the device has it.
#[test]
fn large_writes_wait_for_the_device_together_and_without_their_clients() {
    const WRITES: i64 = 100;
    for durability in [Durability::Written, Durability::Synced] {
        let mut busy = Busy::with(|options| StoreOptions {
            record_file_bytes: 16 << 20,
            flush_bytes: u64::MAX,
            large_group_bytes: 32 * 1024,
            ..options
        });
        let local_id = busy.create();
        crate::conformance::write(&busy.store, Write::Barrier).expect("synced");
        busy.disk.set_faults(Faults { holds_direct_writes: true, ..Faults::default() });
        let (before, (sender, receiver)) = (busy.disk.direct_writes(), std::sync::mpsc::channel());
        let mut queue = |offset| {
            let (write, sender) = (busy.append_of(local_id, offset, 70_000), sender.clone());
            let done = Box::new(move |result| drop(sender.send((offset, result))));
            busy.store.queue(write, durability, done).expect("accepted");
            busy.store.write_queued();
        };
        (0..WRITES).for_each(&mut queue);
        assert!(receiver.try_recv().is_err(), "a write counts before the device has it");
        busy.rest();
        for offset in 0..WRITES {
            assert_eq!(receiver.recv_timeout(Duration::from_secs(60)), Ok((offset, Ok(()))));
        }
        let writes = busy.disk.direct_writes() - before;
        assert!(writes <= 20, "{writes} direct writes");
        let runs = busy.runtime.block_on(busy.store.read(request(local_id, 0, usize::MAX))).expect("read");
        let found = runs.iter().flat_map(|run| batches_of(local_id, run, 0)).map(|(base_offset, ..)| base_offset);
        assert!(found.eq(0..WRITES));
    }
}

/// Otherwise the writer would wait for space for ever, and deletions behind it.
#[test]
fn queued_records_count_as_used_space() {
    for space_comes in [false, true] {
        let backlog = DiskBacklog::default();
        let (mut busy, mut neighbour) = (Busy::nearly_full(backlog.clone()), Busy::nearly_full(backlog));
        let (local_id, neighbours_id) = (busy.create(), neighbour.create());
        busy.store.expect_space(space_comes);

        let (stops, has_stopped) = std::sync::mpsc::channel();
        let (hold, held) = std::sync::mpsc::channel::<()>();
        let stop_writer = Box::new(move |_| {
            let _ = stops.send(());
            let _ = held.recv();
        });
        busy.store.submit(Write::Barrier, Durability::Written, stop_writer).expect("accepted");
        has_stopped.recv().expect("the writer stands still");

        let accepted = (0..20).take_while(|offset| busy.offer(local_id, *offset, 500_000).is_ok()).count();
        assert_eq!(accepted, 11, "the space above the reserve, and one record file");
        assert_eq!(busy.store.awaits_space(), space_comes);
        let accepted = (0..5).take_while(|offset| neighbour.offer(neighbours_id, *offset, 500_000).is_ok()).count();
        assert!(accepted <= 1, "another store on this disk has taken {accepted} writes");

        drop(hold);
        busy.write(Write::Barrier);
        wait_until("written records do not count twice", || {
            busy.offer(local_id, 11, 500_000).map_err(|error| error.to_string())
        });
    }
}

#[test]
fn a_write_that_is_larger_than_the_free_space_is_refused() {
    let mut busy = Busy::nearly_full(DiskBacklog::default());
    let local_id = busy.create();
    assert!(matches!(busy.offer(local_id, 0, 9 << 20), Err(StoreError::LowSpace { .. })));
    assert_eq!(busy.offer(local_id, 0, 2 << 20), Ok(()));
}

/// A client's thread has other clients.
#[test]
fn a_short_write_that_stalls_holds_up_no_caller() {
    let mut busy = Busy::with(|options| StoreOptions { flush_bytes: u64::MAX, ..options });
    let local_id = busy.create();
    for offset in 0..10 {
        busy.disk.set_faults(Faults { holds_cached_writes: true, ..Faults::default() });
        let (write, (sender, written)) = (busy.append_of(local_id, offset, 100), std::sync::mpsc::channel());
        busy.without_waiting(|store| {
            store
                .queue(write, Durability::Written, Box::new(move |result| drop(sender.send(result))))
                .expect("accepted");
            store.write_queued();
            assert!(written.recv_timeout(Duration::from_millis(10)).is_err(), "the write has not stalled");
            assert!(store.health() == Health::Writable && store.space().is_ok());
            written
        })
        .recv_timeout(Duration::from_secs(60))
        .expect("the write ends")
        .expect("written");
    }
}

/// A fetch of committed records reads such rows, on a thread that serves sockets.
#[test]
fn state_rows_are_read_while_a_checkpoint_waits_for_a_sync() {
    let mut busy = Busy::new();
    let (local_id, kind) = (busy.create(), StateKind::AbortedTransaction);
    let change = |busy: &Busy, rows: &[(u8, Option<u8>)]| {
        let row = |(key, value): &(u8, Option<u8>)| StateRow {
            kind,
            key: vec![*key].into(),
            value: value.map(|value| vec![value].into()),
        };
        busy.write(Write::State { local_id, state: rows.iter().map(row).collect() });
    };
    change(&busy, &[(1, Some(10)), (2, Some(20)), (3, Some(30)), (5, Some(50))]);
    busy.be_busy();
    change(&busy, &[(1, None), (2, None), (3, Some(31)), (6, Some(60))]);
    let read = |store: &DiskStore, from_key: u8, limit| -> Vec<(u8, u8)> {
        let rows = store.state_from(local_id, kind, &[from_key], limit).expect("rows");
        rows.iter().map(|(key, value)| (key[0], value[0])).collect()
    };
    busy.without_waiting(|store| {
        assert_eq!(read(store, 0, 2), [(3, 31), (5, 50)]);
        change(&busy, &[(4, Some(40)), (6, None)]);
        assert_eq!(read(store, 4, usize::MAX), [(4, 40), (5, 50)]);
        assert!(store.index_keeps_changes_back());
    });
    assert_eq!(read(&busy.store, 0, usize::MAX), [(3, 31), (4, 40), (5, 50)]);
}
