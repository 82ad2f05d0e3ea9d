//! Decides which old records go to a consumer without a look at their checksum.
//!
//! The check costs more than everything else in such a read, and many clients do the same check. But the broker must hear of damage, so that it can copy the records
//! from another replica. A client that finds some does not ask for the records after it. So whoever asks for that part again gets it checked.

use ahash::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::LocalId;
use super::record_file::FIRST_MOVED_FILE;

/// Beyond these numbers, old parts are forgotten. If one has damage, its consumer fails once more.
const MOST_PARTS: usize = 16;
const MOST_PARTITIONS: usize = 10_000;

pub(super) struct Trust {
    /// Earlier files are from before the start, when anything may have happened to them. Or they may have damage, or a truncated run, whose dead batches must not be sent.
    first_file_id: AtomicU64,
    /// The same for files with moved runs. The mover has checked what it copies.
    first_moved_file_id: AtomicU64,
    /// The offsets that were sent unchecked, and after which no consumer has gone on yet. The oldest first.
    doubted: Mutex<HashMap<LocalId, SmallVec<[Range<i64>; 2]>>>,
}

impl Trust {
    /// Takes the ids of the first files that this process writes.
    pub(super) fn new(first_file_id: u64, first_moved_file_id: u64) -> Self {
        let (first_file_id, first_moved_file_id) = (first_file_id.into(), first_moved_file_id.into());
        Trust { first_file_id, first_moved_file_id, doubted: Mutex::default() }
    }

    fn first_of_kind(&self, file_id: u64) -> &AtomicU64 {
        if file_id < FIRST_MOVED_FILE { &self.first_file_id } else { &self.first_moved_file_id }
    }

    /// From now on, all runs in this file and in earlier ones of its kind are checked.
    pub(super) fn end_with(&self, file_id: u64) {
        self.first_of_kind(file_id).fetch_max(file_id + 1, Ordering::SeqCst);
    }

    /// Ask this after the runs' rows are read.
    pub(super) fn has_file(&self, file_id: u64) -> bool {
        self.first_of_kind(file_id).load(Ordering::SeqCst) <= file_id
    }

    /// Whether a consumer that checks for itself may get these offsets unchecked. It has accepted those before them.
    pub(super) fn allows(&self, local_id: LocalId, offsets: &Range<i64>) -> bool {
        let mut doubted = self.doubted.lock();
        let Some(parts) = doubted.get_mut(&local_id) else { return true };
        parts.retain(|part| part.end != offsets.start);
        parts.iter().all(|part| part.end <= offsets.start || offsets.end <= part.start)
    }

    pub(super) fn note_unchecked(&self, local_id: LocalId, offsets: Range<i64>) {
        let mut doubted = self.doubted.lock();
        if doubted.len() >= MOST_PARTITIONS && !doubted.contains_key(&local_id) {
            doubted.clear();
        }
        let parts = doubted.entry(local_id).or_default();
        if parts.len() >= MOST_PARTS {
            parts.remove(0);
        }
        parts.push(offsets);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use std::os::unix::fs::FileExt;
    use std::path::Path;
    use std::time::Duration;

    use crate::store::conformance::{append_of, block_on, content, create, write};
    use crate::store::disk::{DiskStore, StoreOptions};
    use crate::store::record_file::{FIRST_MOVED_FILE, file_name};
    use crate::store::space_tests::wait_until;
    use crate::store::test_consumer::consume;
    use crate::store::values::RunValue;
    use crate::store::*;

    const RUN_BYTES: usize = 100_000;

    fn open(path: &Path) -> DiskStore {
        let options = StoreOptions { dead_file_wait: Duration::from_millis(10), ..StoreOptions::new(path) };
        DiskStore::open(StoreOptions { record_file_bytes: 1 << 20, free_space_floor_bytes: Some(0), ..options })
            .expect("open")
    }

    /// A store with a wrong byte at offset 2, in a file that is full.
    fn damaged(path: &Path) -> (DiskStore, LocalId) {
        let store = open(path);
        let id = create(&store, 0);
        (0..30).for_each(|offset| write(&store, Write::Append(append_of(id, offset, 1, RUN_BYTES))).expect("append"));
        let (_, run) = store.reader().live_runs(id).expect("runs").flatten().nth(2).expect("a run");
        spoil(path, &run);
        (store, id)
    }

    fn spoil(path: &Path, run: &RunValue) {
        let file = std::fs::File::options().write(true).open(path.join("records").join(file_name(run.file_id)));
        file.expect("a file").write_all_at(b"wrong", run.position + 500).expect("write");
    }

    fn read(store: &DiskStore, local_id: LocalId, offset: i64, checks: bool) -> Result<Bytes, StoreError> {
        let (from_offset, end_offset) = (offset, offset + 1);
        let request = ReadRequest { local_id, from_offset, end_offset, max_bytes: 1, most_bytes: usize::MAX };
        Ok(consume(store, request, checks)?.bytes())
    }

    fn is_noticed(read: Result<Bytes, StoreError>) -> bool {
        matches!(read, Err(StoreError::BrokenRun { .. }))
    }

    #[test]
    fn a_consumer_that_asks_again_gets_the_records_checked() {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, id) = damaged(folder.path());
        for offset in [0, 1] {
            assert!(read(&store, id, offset, true).expect("read") == content(id, offset, RUN_BYTES));
        }
        assert!(read(&store, id, 2, true).expect("nobody has looked") != content(id, 2, RUN_BYTES));
        // It starts again from an offset that it has committed earlier.
        for offset in [0, 1] {
            read(&store, id, offset, true).expect("read");
        }
        assert!(is_noticed(read(&store, id, 2, true)));
    }

    #[test]
    fn other_readers_never_get_unchecked_records() {
        let folder = tempfile::tempdir().expect("a folder");
        let (store, id) = damaged(folder.path());
        assert!(is_noticed(read(&store, id, 2, false)));
        assert!(is_noticed(read(&store, id, 2, true)), "the damage is known now");
    }

    #[test]
    fn everything_from_before_a_start_or_a_truncation_is_checked() {
        let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
        let (store, id) = damaged(folders[0].path());
        write(&store, Write::Truncate { local_id: id, end_offset: 29, state: Vec::new() }).expect("truncate");
        assert!(is_noticed(read(&store, id, 2, true)));
        let (store, id) = damaged(folders[1].path());
        block_on(store.close()).expect("close");
        drop(store);
        assert!(is_noticed(read(&open(folders[1].path()), id, 2, true)));
    }

    /// Writes short runs from this offset on, until the mover has copied the partition's first run. Returns its new row.
    fn write_until_moved(store: &DiskStore, id: LocalId, from_offset: i64) -> RunValue {
        for offset in from_offset..from_offset + 1_000 {
            write(store, Write::Append(append_of(id, offset, 1, 500))).expect("append");
        }
        let first = || store.reader().live_runs(id).expect("runs").flatten().next().expect("a run").1;
        wait_until("the run is moved", || (first().file_id >= FIRST_MOVED_FILE).then_some(()).ok_or_else(String::new));
        first()
    }

    #[test]
    fn moved_runs_go_unchecked_until_a_truncation_or_a_start() {
        let folders = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
        let [fresh, truncated, restarted] = folders.each_ref().map(|folder| {
            let store = open(folder.path());
            let id = create(&store, 0);
            spoil(folder.path(), &write_until_moved(&store, id, 0));
            (store, id)
        });
        let (store, id) = fresh;
        read(&store, id, 0, true).expect("nobody has looked");
        assert!(is_noticed(read(&store, id, 0, true)));

        let (store, id) = truncated;
        write(&store, Write::Truncate { local_id: id, end_offset: 999, state: Vec::new() }).expect("truncate");
        assert!(is_noticed(read(&store, id, 0, true)));

        let (store, id) = restarted;
        block_on(store.close()).expect("close");
        drop(store);
        assert!(is_noticed(read(&open(folders[2].path()), id, 0, true)));
    }

    #[test]
    fn a_truncated_run_is_still_checked_after_a_move() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = open(folder.path());
        let id = create(&store, 0);
        write(&store, Write::Append(append_of(id, 0, 2, 10_000))).expect("append");
        write(&store, Write::Truncate { local_id: id, end_offset: 1, state: Vec::new() }).expect("truncate");
        spoil(folder.path(), &write_until_moved(&store, id, 1));
        assert!(is_noticed(read(&store, id, 0, true)));
    }
}
