//! Remembers which parts of files were loaded into the page cache, so that a second consumer does not load them again.
//!
//! It remembers a bounded number, and only for a while: the page cache drops old pages.

use ahash::HashMap;
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::io::DiskFile;

/// After a longer time the page cache may have dropped what was loaded.
const COUNTS_FOR: Duration = Duration::from_secs(60);
const MOST_FILES: usize = 512;
/// Parts of one file that are remembered as loaded. Readers usually share a few. Beyond this number the oldest is forgotten and loaded again.
const MOST_PARTS: usize = 64;

/// What is known about one file.
pub(crate) struct ReadFile {
    since: Instant,
    pub(crate) loaded: Loaded,
    length_bytes: u64,
    /// How many of its bytes readers have wanted.
    wanted_bytes: AtomicU64,
    /// Whether readers had wanted most of the other files when this one was first read.
    neighbours_follow: bool,
}

/// Which parts of a file are in the page cache.
#[derive(Default)]
pub(crate) struct Loaded {
    /// Parts that do not touch, the newest last, at most [`MOST_PARTS`].
    parts: Mutex<Vec<Range<u64>>>,
    /// Used only for loading: the system reads ahead if one read of a handle follows the other. Locked meanwhile, so others that lack the same part wait for it.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
}

/// What the device has done for a load.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Effort {
    pub read_bytes: u64,
    pub took: Duration,
}

impl Loaded {
    /// Where the rest begins that is missing of a part.
    fn missing_from(&self, part: &Range<u64>) -> u64 {
        self.parts.lock().iter().find(|known| known.contains(&part.start)).map_or(part.start, |known| known.end)
    }

    pub(crate) fn has(&self, part: &Range<u64>) -> bool {
        self.missing_from(part) >= part.end
    }

    /// Loads what is missing of a part. Blocks.
    pub(crate) fn load(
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

    /// Forgets a part that leaves the page cache.
    pub(crate) fn forget(&self, gone: &Range<u64>) {
        let around =
            |known: &Range<u64>| [known.start..known.end.min(gone.start), known.start.max(gone.end)..known.end];
        let mut parts = self.parts.lock();
        let left: Vec<_> = parts.iter().flat_map(around).filter(|part| !part.is_empty()).collect();
        *parts = left.iter().skip(left.len().saturating_sub(MOST_PARTS)).cloned().collect();
    }

    /// Closes the file. No reader is expected to continue soon.
    pub(crate) fn close(&self) {
        *self.file.lock() = None;
    }
}

#[derive(Default)]
pub(crate) struct ReadFiles {
    files: RwLock<HashMap<u64, Arc<ReadFile>>>,
}

impl ReadFile {
    fn new(length_bytes: u64, neighbours_follow: bool) -> Self {
        Self {
            since: Instant::now(),
            loaded: Loaded::default(),
            length_bytes,
            wanted_bytes: AtomicU64::new(0),
            neighbours_follow,
        }
    }

    /// Notes what a reader wants. Returns whether other readers are likely to want the rest.
    pub(crate) fn want(&self, bytes: u64) -> bool {
        self.wanted_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.neighbours_follow
    }

    fn counts(&self) -> bool {
        self.since.elapsed() < COUNTS_FOR
    }
}

impl ReadFiles {
    /// What is known about a file, if that is recent.
    pub(crate) fn known(&self, file_id: u64) -> Option<Arc<ReadFile>> {
        self.files.read().get(&file_id).filter(|file| file.counts()).cloned()
    }

    /// Like [`Self::known`], but adds the file if it is missing.
    pub(crate) fn file(&self, file_id: u64, length_bytes: u64) -> Arc<ReadFile> {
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
        let new = Arc::new(ReadFile::new(length_bytes, wanted_bytes > all_bytes / 2));
        // Each may keep its file open.
        let most_files = crate::types::open_files::cache_files(MOST_FILES);
        while files.len() >= most_files
            && let Some(oldest) = files.iter().min_by_key(|(_, file)| file.since).map(|(id, _)| *id)
        {
            files.remove(&oldest);
        }
        files.insert(file_id, Arc::clone(&new));
        new
    }

    pub(crate) fn forget_file(&self, file_id: u64) {
        self.files.write().remove(&file_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_remembered_for_a_while() {
        let known = ReadFiles::default();
        known.file(1, 1 << 20).loaded.add(0..100);
        assert!(known.file(1, 1 << 20).loaded.has(&(0..100)));
        if let Some(file) = known.files.write().get_mut(&1).and_then(Arc::get_mut) {
            file.since = file.since.checked_sub(COUNTS_FOR).expect("a clock that has run for a while");
        }
        assert!(known.known(1).is_none());
        assert!(!known.file(1, 1 << 20).loaded.has(&(0..100)));
        assert!(known.known(1).is_some() && known.known(2).is_none());
        known.forget_file(1);
        assert!(known.known(1).is_none());
    }

    #[test]
    fn loaded_parts_are_not_loaded_again() {
        use crate::io::{Disk, Folder, Through};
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
        let known = ReadFiles::default();
        let first = known.file(1, 1 << 20);
        assert!(!first.want(100_000), "nothing is known yet");
        assert!(!known.file(2, 1 << 20).want(1));
        for _ in 0..10 {
            first.want(100_000);
        }
        known.file(2, 1 << 20).want(100_000);
        assert!(known.file(3, 1 << 20).want(1));
    }

    #[test]
    fn the_memory_of_files_is_bounded() {
        let known = ReadFiles::default();
        for file_id in 0..3 * MOST_FILES as u64 {
            known.file(file_id, 1 << 20);
        }
        assert_eq!(known.files.read().len(), MOST_FILES);
    }
}
