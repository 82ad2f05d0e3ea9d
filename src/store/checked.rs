//! Remembers which runs had a correct checksum a short while ago, and which parts of files were loaded into the page cache. So a second consumer does not cause
//! the same work again.
//!
//! It remembers a bounded number, and only for a while: the page cache drops old pages, and the device may return something else later.

use ahash::HashMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::io::DiskFile;
use super::values::RunValue;
use crate::types::limits::RUN_TARGET_BYTES;

/// How long a result counts. After a longer time the page cache may have dropped the run. Then `sendfile` would read it from the device and block a network
/// thread.
const COUNTS_FOR: Duration = Duration::from_secs(60);
/// Shorter runs are not remembered. So each slot of this many bytes has at most one run that begins in it.
pub(super) const SHORTEST_BYTES: usize = 8 * 1024;
/// Limit for files. Files of the smallest size (16 MiB) then take all of the slots below.
const MOST_FILES: usize = 512;
/// Slots of all files together. They take 8 MiB and cover 8 GiB of records.
const MOST_SLOTS: usize = 1024 * 1024;
/// Parts of one file that are remembered as loaded. Readers usually share a few. Beyond this number the oldest is forgotten and loaded again.
const MOST_PARTS: usize = 64;

/// What is known about one file.
pub(super) struct CheckedFile {
    since: Instant,
    /// One slot for each [`SHORTEST_BYTES`] of the file: the correct run that begins there; see [`mark_of`].
    slots: Box<[AtomicU64]>,
    pub(super) loaded: Loaded,
    length_bytes: u64,
    /// How many of its bytes readers have wanted.
    wanted_bytes: AtomicU64,
    /// Whether readers had wanted most of the other files when this one was first read.
    neighbours_follow: bool,
}

/// Which parts of a file are in the page cache.
#[derive(Default)]
pub(super) struct Loaded {
    /// Parts that do not touch, the newest last, at most [`MOST_PARTS`].
    parts: Mutex<Vec<Range<u64>>>,
    /// Used only for loading: the system reads ahead if one read of a handle follows the other. Locked meanwhile, so others that lack the same part wait for it.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
}

/// What the device has done for a load.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effort {
    pub read_bytes: u64,
    pub took: Duration,
}

impl Loaded {
    /// Where the rest begins that is missing of a part.
    fn missing_from(&self, part: &Range<u64>) -> u64 {
        self.parts.lock().iter().find(|known| known.contains(&part.start)).map_or(part.start, |known| known.end)
    }

    pub(super) fn has(&self, part: &Range<u64>) -> bool {
        self.missing_from(part) >= part.end
    }

    /// Loads what is missing of a part. Blocks.
    pub(super) fn load(
        &self,
        part: Range<u64>,
        open: impl FnOnce() -> io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Effort> {
        let mut kept = self.file.lock();
        let (from, begun) = (self.missing_from(&part), Instant::now());
        if from >= part.end {
            return Ok(Effort::default());
        }
        let file = match kept.take() {
            Some(file) => file,
            None => open().inspect(|file| file.will_go_on())?,
        };
        let effort = Effort { read_bytes: file.load(from, part.end - from)?, took: begun.elapsed() };
        *kept = Some(file);
        self.add(from..part.end);
        MutexGuard::unlock_fair(kept);
        Ok(effort)
    }

    fn add(&self, mut part: Range<u64>) {
        let mut parts = self.parts.lock();
        parts.retain(|known| {
            let apart = known.end < part.start || part.end < known.start;
            if !apart {
                part = part.start.min(known.start)..part.end.max(known.end);
            }
            apart
        });
        if parts.len() >= MOST_PARTS {
            parts.remove(0);
        }
        parts.push(part);
    }

    fn forget(&self, gone: &Range<u64>) {
        let around =
            |known: &Range<u64>| [known.start..known.end.min(gone.start), known.start.max(gone.end)..known.end];
        let mut parts = self.parts.lock();
        let left: Vec<_> = parts.iter().flat_map(around).filter(|part| !part.is_empty()).collect();
        *parts = left.iter().skip(left.len().saturating_sub(MOST_PARTS)).cloned().collect();
    }

    /// Closes the file. No reader is expected to continue soon.
    pub(super) fn close(&self) {
        *self.file.lock() = None;
    }
}

#[derive(Default)]
pub(super) struct Checked {
    files: RwLock<HashMap<u64, Arc<CheckedFile>>>,
}

/// Identifies one of the runs that may begin at the same place: by its checksum and its last offset (a truncation lowers that). Never 0.
fn mark_of(crc: u32, last_offset: i64) -> u64 {
    u64::from(crc) << 32 | (last_offset as u64 & 0x7fff_ffff) << 1 | 1
}

impl CheckedFile {
    fn new(length_bytes: u64, neighbours_follow: bool) -> Self {
        let slots = (length_bytes / SHORTEST_BYTES as u64 + 1).min(MOST_SLOTS as u64);
        Self {
            since: Instant::now(),
            slots: (0..slots).map(|_| AtomicU64::new(0)).collect(),
            loaded: Loaded::default(),
            length_bytes,
            wanted_bytes: AtomicU64::new(0),
            neighbours_follow,
        }
    }

    /// Notes what a reader wants. Returns whether other readers are likely to want the rest.
    pub(super) fn want(&self, bytes: u64) -> bool {
        self.wanted_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.neighbours_follow
    }

    fn slot(&self, position: u64, length_bytes: usize) -> Option<&AtomicU64> {
        if length_bytes < SHORTEST_BYTES {
            return None;
        }
        self.slots.get(usize::try_from(position / SHORTEST_BYTES as u64).ok()?)
    }

    /// Notes that the page cache has this run as it was written, up to `last_offset`.
    pub(super) fn note(&self, position: u64, length_bytes: usize, crc: u32, last_offset: i64) {
        if let Some(slot) = self.slot(position, length_bytes) {
            slot.store(mark_of(crc, last_offset), Ordering::Relaxed);
        }
    }

    /// Whether the run was correct, and no truncation has changed it since.
    pub(super) fn is_whole(&self, run: &RunValue) -> bool {
        let slot = self.slot(run.position, run.length_bytes as usize);
        slot.is_some_and(|slot| slot.load(Ordering::Relaxed) == mark_of(run.crc, run.last_offset))
    }

    /// Forgets everything about a part that leaves the page cache, and about the runs that may reach into it.
    pub(super) fn forget(&self, part: &Range<u64>) {
        let slot_of = |position: u64| usize::try_from(position / SHORTEST_BYTES as u64).unwrap_or(usize::MAX);
        let slots =
            self.slots.iter().take(slot_of(part.end)).skip(slot_of(part.start.saturating_sub(RUN_TARGET_BYTES as u64)));
        slots.for_each(|slot| slot.store(0, Ordering::Relaxed));
        self.loaded.forget(part);
    }

    fn counts(&self) -> bool {
        self.since.elapsed() < COUNTS_FOR
    }
}

impl Checked {
    /// What is known about a file, if that is recent.
    pub(super) fn known(&self, file_id: u64) -> Option<Arc<CheckedFile>> {
        self.files.read().get(&file_id).filter(|file| file.counts()).cloned()
    }

    /// Like [`Self::known`], but adds the file if it is missing.
    pub(super) fn file(&self, file_id: u64, length_bytes: u64) -> Arc<CheckedFile> {
        if let Some(known) = self.known(file_id) {
            return known;
        }
        let mut files = self.files.write();
        // Another thread may have added it in the meantime.
        if let Some(known) = files.get(&file_id).filter(|file| file.counts()) {
            return Arc::clone(known);
        }
        files.remove(&file_id);
        let (mut wanted_bytes, mut all_bytes) = (0, 0);
        for file in files.values() {
            wanted_bytes += file.wanted_bytes.load(Ordering::Relaxed).min(file.length_bytes);
            all_bytes += file.length_bytes;
        }
        let new = Arc::new(CheckedFile::new(length_bytes, wanted_bytes > all_bytes / 2));
        let mut slots: usize = files.values().map(|file| file.slots.len()).sum();
        // Each may keep its file open.
        let most_files = crate::types::open_files::cache_files(MOST_FILES);
        while files.len() >= most_files || slots + new.slots.len() > MOST_SLOTS {
            let Some(oldest) = files.iter().min_by_key(|(_, file)| file.since).map(|(id, _)| *id) else { break };
            slots -= files.remove(&oldest).map_or(0, |file| file.slots.len());
        }
        files.insert(file_id, Arc::clone(&new));
        new
    }

    pub(super) fn forget_file(&self, file_id: u64) {
        self.files.write().remove(&file_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: u32 = SHORTEST_BYTES as u32;

    fn run(position: u64, length_bytes: u32, last_offset: i64, crc: u32) -> RunValue {
        RunValue {
            last_offset,
            max_timestamp_ms: 0,
            file_id: 1,
            position,
            length_bytes,
            crc,
            max_timestamp_so_far_ms: 0,
        }
    }

    #[test]
    fn a_checked_run_is_remembered_for_a_while() {
        let checked = Checked::default();
        let file = checked.file(1, 1 << 20);
        file.note(4096, SHORTEST_BYTES, 5, 9);
        assert!(file.is_whole(&run(4096, LONG, 9, 5)));
        // Not whole: a truncated run, other bytes, a run that is too short to be remembered, an unknown place.
        assert!(!file.is_whole(&run(4096, LONG, 7, 5)) && !file.is_whole(&run(4096, LONG, 9, 6)));
        file.note(40_000, SHORTEST_BYTES - 1, 5, 9);
        assert!(!file.is_whole(&run(40_000, LONG - 1, 9, 5)) && !file.is_whole(&run(60_000, LONG, 9, 5)));
        // Beyond the length that the file had at first.
        file.note(1 << 30, SHORTEST_BYTES, 5, 9);
        assert!(!file.is_whole(&run(1 << 30, LONG, 9, 5)));
        // The page cache drops the end of the run.
        file.forget(&(LONG.into()..32_768));
        assert!(!file.is_whole(&run(4096, LONG, 9, 5)));
        file.note(4096, SHORTEST_BYTES, 5, 9);
        drop(file);
        if let Some(file) = checked.files.write().get_mut(&1).and_then(Arc::get_mut) {
            file.since = file.since.checked_sub(COUNTS_FOR).expect("a clock that has run for a while");
        }
        assert!(checked.known(1).is_none());
        assert!(!checked.file(1, 1 << 20).is_whole(&run(4096, LONG, 9, 5)));
        assert!(checked.known(1).is_some() && checked.known(2).is_none());
        checked.forget_file(1);
        assert!(checked.known(1).is_none());
    }

    #[test]
    fn loaded_parts_are_not_loaded_again() {
        use super::super::io::{Disk, Folder, Through};
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("1.rec"), vec![7; 1 << 20]).expect("a file");
        let disk = Folder::new(folder.path(), true).expect("a disk");
        let loaded = Loaded::default();
        let load = |part: Range<u64>| {
            loaded.load(part, || disk.open_for_read("1.rec", Through::Cache)).expect("a part");
            let mut parts: Vec<_> = loaded.parts.lock().iter().map(|part| (part.start, part.end)).collect();
            parts.sort_unstable();
            parts
        };
        assert_eq!(load(100..200), [(100, 200)]);
        assert_eq!(load(300..400), [(100, 200), (300, 400)]);
        // The next read continues, and a neighbour began a little earlier. Both meet the part that lies ahead.
        assert_eq!(load(150..250), [(100, 250), (300, 400)]);
        assert_eq!(load(50..120), [(50, 250), (300, 400)]);
        assert_eq!(load(250..300), [(50, 400)]);
        assert_eq!(load(60..390), [(50, 400)]);
        loaded.forget(&(100..200));
        assert!(loaded.has(&(50..100)) && loaded.has(&(200..400)) && !loaded.has(&(90..110)));
        assert_eq!(load(60..390), [(50, 400)]);
        // Reading behind the end of the file is no error.
        assert_eq!(load(1 << 20..1 << 21), [(50, 400), (1 << 20, 1 << 21)]);
        for part in 0..2 * MOST_PARTS as u64 {
            assert!(load(10_000 + 10 * part..10_005 + 10 * part).len() <= MOST_PARTS);
        }
        assert_eq!(load(60..390).first(), Some(&(60, 390)));
        loaded.close();
        loaded.load(60..390, || Err(io::ErrorKind::NotFound.into())).expect("it is there");
        loaded.load(60..500, || Err(io::ErrorKind::NotFound.into())).expect_err("there is no file");
    }

    #[test]
    fn readers_of_most_of_a_file_are_expected_in_the_next_one() {
        let checked = Checked::default();
        let first = checked.file(1, 1 << 20);
        assert!(!first.want(100_000), "nothing is known yet");
        assert!(!checked.file(2, 1 << 20).want(1));
        for _ in 0..10 {
            first.want(100_000);
        }
        checked.file(2, 1 << 20).want(100_000);
        assert!(checked.file(3, 1 << 20).want(1));
    }

    #[test]
    fn the_memory_of_files_is_bounded() {
        let checked = Checked::default();
        for file_id in 0..3 * MOST_FILES as u64 {
            checked.file(file_id, 1 << 20);
        }
        assert_eq!(checked.files.read().len(), MOST_FILES);
        for file_id in 1000..1100 {
            checked.file(file_id, 1 << 30);
        }
        let slots: usize = checked.files.read().values().map(|file| file.slots.len()).sum();
        assert!(slots <= MOST_SLOTS, "{slots}");
        // The newest one is always kept, whatever its length.
        assert!(checked.known(1099).is_some());
        assert!(checked.file(2000, u64::MAX).slots.len() <= MOST_SLOTS);
    }
}
