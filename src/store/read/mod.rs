//! Reads from disk. Each read compares each run with its checksum, whoever the reader is: a batch's own checksum does not
//! cover its offset. The records of consumers come from the memory for scans ([`scanning`]), or from the page cache.
//!
//! Nothing here changes the store. A run that cannot be read is an error, never an empty answer.

#[cfg(test)]
pub(crate) mod damage_tests;
mod drop_behind;
mod loaded;
mod once;
mod parts;
mod read_ahead;
mod scan;
mod scanning;
pub(crate) mod scrub;
mod segments;
mod shape;
#[cfg(test)]
pub(crate) mod test_consumer;
mod unreadable;
mod way;

use ahash::HashMap;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use std::cmp;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use self::scanning::Scanned;
use super::format::record_file::{FileKind, Seed, file_name};
use super::index::Index;
use super::index::table::Table;
use super::index::values::{PartitionValue, Row, RunValue, UNKNOWN_TIMESTAMP};
use super::io::{Disk, DiskFile, Through};
use super::options::StoreOptions;
use super::telemetry::ReadWays;
use super::{LocalId, ReadRequest, Retention, Run, RunInfo, Select, StoreError};
use crate::types::piece::{FileSlice, Piece, SendSource};
use drop_behind::DropBehind;
use loaded::{ReadFile, ReadFiles};
use parts::Parts;
use read_ahead::ReadAhead;
use scan::Scans;
use segments::Divisions;
use shape::Shape;
use way::{Facts, Way};

/// This many record files stay open for reading.
const OPEN_FILES: usize = 256;
/// Parts of at least this length are sent from their file. Shorter ones are copied, because a packet for each would cost more. The full batches of Kafka's
/// producer are a little shorter than 16 KiB.
const SENT_FROM_FILE_BYTES: usize = 8 * 1024;

/// Reading ahead happens in steps of this size. Between steps, other readers of the same file get their turn.
const AHEAD_STEP_BYTES: u64 = 2 * 1024 * 1024;
/// The most that is loaded ahead of one reader.
const MOST_LOADED_AHEAD_BYTES: u64 = 16 * 1024 * 1024;

/// A reader of one of the last record files follows the writer.
const NEW_FILES: u64 = 32;
const FOLLOWED_FOR: Duration = Duration::from_secs(1);

/// A part of a file that a reader will want next.
pub(super) struct Ahead {
    file_id: u64,
    part: Range<u64>,
    /// The reader's partition, if it scans.
    scans: Option<LocalId>,
}

/// The write groups that count as written, but are only in the spool so far.
pub(super) trait SpooledGroups: Send + Sync {
    /// A part of a record file, if it is not there yet.
    fn find(&self, file_id: u64, position: u64, length: usize) -> Option<Bytes>;

    /// The file and the position of the oldest group.
    fn first(&self) -> Option<(u64, u64)>;
}

/// What the store needs for reads.
pub(super) struct Reader {
    pub(super) disk: Arc<dyn Disk>,
    index: Arc<Index>,
    table: Arc<Table>,
    spool: Arc<dyn SpooledGroups>,
    /// The salt of every record file that has a row in the index.
    salts: RwLock<HashMap<u64, u64>>,
    open: Mutex<HashMap<(u64, Through), Arc<dyn DiskFile>>>,
    /// The full files that the index knew at the start, with their lengths.
    pub(super) first_files: Vec<(u64, u64)>,
    divisions: Divisions,
    ahead: ReadAhead,
    read_files: ReadFiles,
    pub(super) drop_behind: DropBehind,
    pub(super) scans: Scans,
    counted: ReadWays,
    is_loading_ahead: AtomicBool,
    /// The id of the file that is being written, and how far it is written. Earlier files are complete.
    written: Mutex<(u64, u64)>,
    /// When somebody last read records from a file that was written a short time ago.
    followed: Mutex<Option<Instant>>,
}

impl Reader {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        index: Arc<Index>,
        table: Arc<Table>,
        spool: Arc<dyn SpooledGroups>,
        options: &StoreOptions,
    ) -> Self {
        let scan_bytes = if disk.has_direct_io() { options.scan_bytes } else { 0 };
        Reader {
            disk,
            index,
            table,
            spool,
            salts: RwLock::default(),
            open: Mutex::default(),
            first_files: Vec::new(),
            divisions: Divisions::default(),
            ahead: ReadAhead::default(),
            read_files: ReadFiles::default(),
            drop_behind: DropBehind::new(options.fast_read_bytes_per_s),
            scans: Scans::new(options.scan_chunk_bytes, scan_bytes),
            counted: options.metrics.read_ways.clone(),
            is_loading_ahead: AtomicBool::new(false),
            written: Mutex::default(),
            followed: Mutex::default(),
        }
    }

    pub(super) fn note_file(&self, seed: Seed) {
        self.salts.write().insert(seed.file_id, seed.salt);
    }

    #[cfg(test)]
    pub(super) fn index(&self) -> &Index {
        &self.index
    }

    pub(super) fn salt(&self, file_id: u64) -> Option<u64> {
        self.salts.read().get(&file_id).copied()
    }

    /// A dead file must not be opened again: it would keep its space on the disk.
    fn is_alive(&self, file_id: u64) -> bool {
        self.salt(file_id).is_some()
    }

    /// Forgets a dead file. Reads that have it open can finish.
    pub(super) fn forget_file(&self, file_id: u64) {
        self.salts.write().remove(&file_id);
        let mut open = self.open.lock();
        open.remove(&(file_id, Through::Cache));
        open.remove(&(file_id, Through::Device));
        drop(open);
        self.divisions.forget_file(file_id);
        self.ahead.forget_file(file_id);
        self.read_files.forget_file(file_id);
    }

    /// Notes that everything before this position is written. The writer calls this in order, before it applies the writes.
    pub(super) fn note_written(&self, file_id: u64, position: u64) {
        *self.written.lock() = (file_id, position);
    }

    /// What [`Self::note_written`] has heard last.
    pub(super) fn written(&self) -> (u64, u64) {
        *self.written.lock()
    }

    /// Whether a reader follows the writer, but is so far behind that it needs the files, and the device is too slow for that.
    pub(super) fn needs_page_cache(&self) -> bool {
        self.drop_behind.device_is_slow() && self.followed.lock().is_some_and(|last| last.elapsed() < FOLLOWED_FOR)
    }

    fn note_follower(&self, rows: &[Row]) {
        let current = self.written.lock().0;
        let is_new = |(_, run): &Row| run.file_id <= current && current - run.file_id <= NEW_FILES;
        if rows.last().is_some_and(is_new) {
            *self.followed.lock() = Some(Instant::now());
        }
    }

    fn written_to(&self, file_id: u64) -> u64 {
        match FileKind::of(file_id) {
            FileKind::Log => {}
            // The index has no row for a moved run before it is written.
            FileKind::Moved | FileKind::Segment => return u64::MAX,
        }
        // In this order: the writer puts a group into the spool before it counts as written.
        let written = *self.written.lock();
        let (current, position) = self.spool.first().map_or(written, |first| first.min(written));
        match file_id.cmp(&current) {
            cmp::Ordering::Less => u64::MAX,
            cmp::Ordering::Equal => position,
            cmp::Ordering::Greater => 0,
        }
    }

    pub(super) fn file(&self, file_id: u64, through: Through) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.open.lock().get(&(file_id, through)) {
            return Ok(file.clone());
        }
        let file = self.disk.open_for_read(&file_name(file_id), through)?;
        let most_files = crate::types::open_files::cache_files(OPEN_FILES);
        let mut open = self.open.lock();
        while open.len() >= most_files
            && let Some(any) = open.keys().next().copied()
        {
            open.remove(&any);
        }
        open.insert((file_id, through), file.clone());
        Ok(file)
    }

    fn value(&self, local_id: LocalId) -> Result<PartitionValue, StoreError> {
        self.table.value(local_id).ok_or(StoreError::UnknownPartition(local_id))
    }

    /// All live runs of a partition.
    pub(super) fn live_runs(
        &self,
        local_id: LocalId,
    ) -> Result<impl Iterator<Item = Result<Row, StoreError>> + '_, StoreError> {
        self.runs_from(local_id, 0)
    }

    /// Like [`Self::runs_from`], but an undivided segment is one row.
    fn rows_from(
        &self,
        local_id: LocalId,
        from_offset: i64,
    ) -> Result<impl Iterator<Item = Result<Row, StoreError>> + '_, StoreError> {
        Ok(self.live_rows(local_id, from_offset)?.0)
    }

    /// Like [`Self::rows_from`]. Also returns `from_offset`, or the log start offset if that is higher.
    fn live_rows(
        &self,
        local_id: LocalId,
        from_offset: i64,
    ) -> Result<(impl Iterator<Item = Result<Row, StoreError>> + '_, i64), StoreError> {
        let value = self.value(local_id)?;
        let from_offset = from_offset.max(value.log_start_offset);
        let rows = self.index.runs_covering(local_id, from_offset)?;
        // A new run may be in the index shortly before its group counts as applied.
        let rows = rows
            .take_while(move |row| row.as_ref().map_or(true, |(base_offset, _)| *base_offset < value.log_end_offset));
        Ok((rows, from_offset))
    }

    /// Calls `read` with the wanted rows. Tries again if the first run was moved to another file in the meantime, and if the index may keep the wanted rows back.
    fn with_rows<T>(
        &self,
        request: &ReadRequest,
        may_scan: bool,
        mut read: impl FnMut(&[Row], bool) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut has_waited = false;
        loop {
            let may_lack_rows = !has_waited && self.index.holds(request.local_id);
            let (rows, filled) = self.wanted_rows(request, may_scan)?;
            if rows.is_empty() && may_lack_rows {
                // Callers would take an empty answer for a gap that compaction has left.
                self.index.wait_for(request.local_id);
                has_waited = true;
                continue;
            }
            let result = read(&rows, filled);
            if result.is_err()
                && let Some((base_offset, run)) = rows.first()
                && self.run_at(request.local_id, *base_offset)?.as_ref() != Some(run)
            {
                continue;
            }
            return result;
        }
    }

    /// See [`super::LogStore::read`]. Blocks.
    pub(super) fn read(&self, request: &ReadRequest) -> Result<Vec<Run>, StoreError> {
        self.with_rows(request, false, |rows, filled| self.read_rows(rows, filled))
    }

    fn read_rows(&self, rows: &[Row], filled: bool) -> Result<Vec<Run>, StoreError> {
        self.note_follower(rows);
        self.will_read(rows, filled);
        let mut runs = Vec::new();
        for (base_offset, run) in rows {
            match self.read_run(*base_offset, run) {
                Ok((batches, _)) => {
                    let pinned_bytes = batches.len();
                    self.counted.read_ahead.increment(pinned_bytes as u64);
                    runs.push(Run { info: run.info(*base_offset), pieces: vec![batches], pinned_bytes });
                }
                Err(error) if runs.is_empty() => return Err(error),
                // The earlier runs are good. The reader gets the error when it asks for this run.
                Err(_) => break,
            }
        }
        Ok(runs)
    }

    /// See [`super::LogStore::read_parts`]. Blocks. Also returns what to read ahead.
    pub(super) fn read_parts(
        &self,
        request: &ReadRequest,
        select: &mut dyn Select,
    ) -> Result<(Vec<Piece>, Option<Ahead>), StoreError> {
        self.with_rows(request, true, |rows, filled| {
            self.note_follower(rows);
            let (parts, ahead) = self.parts_of_rows(request.local_id, rows, filled, select)?;
            Ok((parts.finish(), ahead))
        })
    }

    fn parts_of_rows(
        &self,
        local_id: LocalId,
        rows: &[Row],
        filled: bool,
        select: &mut dyn Select,
    ) -> Result<(Parts, Option<Ahead>), StoreError> {
        let short = rows.iter().map(|(_, run)| run).filter(|run| !is_long(run));
        let mut parts = Parts::with_room(short.map(|run| run.length_bytes as usize).sum());
        let mut ahead = None;
        for rows in rows.chunk_by(|(_, one), (_, next)| one.file_id == next.file_id) {
            let Some(((_, first), others)) = rows.split_first() else { break };
            let (file_id, mut shape) = (first.file_id, Shape::of(&place_of(first)));
            others.iter().for_each(|(_, run)| shape.add(&place_of(run)));
            let span = shape.span.clone();
            let (way, scanned) = self.begin_way(local_id, file_id, shape);
            let part = span.end..span.end + (span.end - span.start).min(MOST_LOADED_AHEAD_BYTES);
            let (goes_on, counter) = match way {
                Way::Scan { goes_on } => (goes_on, &self.counted.scan),
                Way::Load => (true, &self.counted.load),
                Way::ReadAhead => {
                    self.will_read(rows, filled);
                    (false, &self.counted.read_ahead)
                }
            };
            ahead = (filled && goes_on).then_some(Ahead { file_id, part, scans: scanned.as_ref().map(|_| local_id) });
            let before_bytes = parts.bytes();
            let taken = match scanned {
                Some(scanned) => {
                    self.take_runs(&At { scanned: Some(scanned), ..At::default() }, rows, select, &mut parts)?
                }
                None => {
                    let at = self.in_page_cache(file_id, &span);
                    let taken = self.take_runs(&at, rows, select, &mut parts)?;
                    let sent: Vec<_> = rows.iter().take(taken).map(|(_, run)| place_of(run)).collect();
                    self.drop_behind.note_sent(file_id, &sent);
                    taken
                }
            };
            counter.increment((parts.bytes() - before_bytes) as u64);
            if taken < rows.len() {
                break;
            }
        }
        Ok((parts, ahead))
    }

    /// Chooses the way for runs of one file, and scans or loads them. If that fails, it chooses again without that way.
    fn begin_way(&self, local_id: LocalId, file_id: u64, shape: Shape) -> (Way, Option<Scanned>) {
        let mut facts = Facts {
            // A segment has one partition, so nobody else needs its chunks.
            scans: self.scans.facts(Instant::now()).filter(|_| FileKind::of(file_id) != FileKind::Segment),
            is_in_scan_memory: self.scans.has_all(file_id, &shape.span),
            may_load: self.written_to(file_id) == u64::MAX,
            neighbours_follow: self.read_file(file_id).is_some_and(|file| file.want(shape.bytes)),
            shape,
        };
        loop {
            let way = way::choose(&facts);
            match way {
                Way::Scan { goes_on } => match self.scan(local_id, file_id, &facts.shape, goes_on) {
                    Some(scanned) => return (way, Some(scanned)),
                    None => facts.scans = None,
                },
                Way::Load if !self.load(file_id, facts.shape.span.clone()) => facts.may_load = false,
                Way::Load | Way::ReadAhead => return (way, None),
            }
        }
    }

    fn in_page_cache(&self, file_id: u64, part: &Range<u64>) -> At {
        // If the file cannot be opened, the first read of a run reports the error.
        let file = self.file(file_id, Through::Cache).ok();
        let source = file.clone().and_then(DiskFile::into_source);
        At {
            file: file.zip(self.salt(file_id).map(|salt| Seed { file_id, salt })),
            written_to: self.written_to(file_id),
            source: source.map(|source| self.drop_behind.hold(file_id, part, source)),
            ..At::default()
        }
    }

    /// Adds what is wanted of these runs. Returns the number of those after which more was wanted.
    fn take_runs(
        &self,
        at: &At,
        rows: &[Row],
        select: &mut dyn Select,
        parts: &mut Parts,
    ) -> Result<usize, StoreError> {
        for (taken, (base_offset, run)) in rows.iter().enumerate() {
            match self.take_run(at, *base_offset, run, select, parts) {
                Ok(true) => {}
                Err(error) if parts.is_empty() => return Err(error),
                // After an error, the earlier runs are good. The reader gets the error when it asks for this run.
                Ok(false) | Err(_) => return Ok(taken),
            }
        }
        Ok(rows.len())
    }

    /// Adds the wanted part of the next run. Returns false when nothing after it is wanted.
    fn take_run(
        &self,
        at: &At,
        base_offset: i64,
        run: &RunValue,
        select: &mut dyn Select,
        parts: &mut Parts,
    ) -> Result<bool, StoreError> {
        let info = run.info(base_offset);
        if select.ends_before(&info) {
            return Ok(false);
        }
        if let Some(scanned) = &at.scanned
            && let Some(taken) = self.take_scanned(scanned, base_offset, run, select, parts)
        {
            return taken;
        }
        let mut cut = |batches: &[u8]| select.cut(&info, batches).map_err(|what| self.damaged(base_offset, run, &what));
        if !is_long(run)
            && let Some(batches) = at.read_into(base_offset, run, parts.room(run.length_bytes as usize))
        {
            let cut = cut(batches)?;
            if let Some(wanted) = cut.range {
                parts.keep(wanted);
            }
            return Ok(!cut.full);
        }
        let (batches, lies_in_cache) = self.read_run(base_offset, run)?;
        let cut = cut(&batches)?;
        if let Some(wanted) = cut.range {
            let is_long = lies_in_cache && wanted.len() >= SENT_FROM_FILE_BYTES;
            match at.source.as_ref().filter(|_| is_long) {
                Some(source) => {
                    parts.push(FileSlice::new(source.clone(), run.position + wanted.start as u64, wanted.len()));
                }
                None => parts.copy(batches.get(wanted).unwrap_or_default()),
            }
        }
        Ok(!cut.full)
    }

    fn length_of(&self, file_id: u64) -> Option<u64> {
        self.file(file_id, Through::Cache).and_then(|file| file.len()).ok()
    }

    fn read_file(&self, file_id: u64) -> Option<Arc<ReadFile>> {
        self.read_files.known(file_id).or_else(|| Some(self.read_files.file(file_id, self.length_of(file_id)?)))
    }

    /// Loads a part of a full file into the page cache. Returns false if that is impossible.
    fn load(&self, file_id: u64, part: Range<u64>) -> bool {
        // Not for the file that is being written: the system would read zeros ahead of the writer and keep them.
        if self.written_to(file_id) != u64::MAX {
            return false;
        }
        let Some(file) = self.read_file(file_id) else { return false };
        if file.loaded.has(&part) {
            return true;
        }
        let Some(length) = self.length_of(file_id) else { return false };
        let part = part.start..part.end.min(length);
        let open = || self.disk.open_for_read(&file_name(file_id), Through::Cache);
        let Ok(effort) = file.loaded.load(part.clone(), open) else { return false };
        if part.end == length {
            file.loaded.close();
        }
        self.drop_behind.note_load(file_id, part, length, effort);
        true
    }

    /// Runs after a read is answered. Drops sent records from the page cache, and loads the next ones. Does nothing if another thread is doing this already. Blocks.
    pub(super) fn load_ahead(&self, Ahead { file_id, part, scans }: Ahead) {
        if self.is_loading_ahead.swap(true, Ordering::Acquire) {
            return;
        }
        while let Some((file_id, part)) = self.drop_behind.take_due() {
            self.unload(file_id, &part);
        }
        let load = |file_id, part| match scans {
            Some(local_id) => self.scan_ahead(local_id, file_id, &part),
            None => self.load_in_steps(file_id, part),
        };
        load(file_id, part.clone());
        // Record files follow each other in the order of time.
        let length =
            (self.is_alive(file_id) && FileKind::of(file_id).is_in_log()).then(|| self.length_of(file_id)).flatten();
        if let Some(length) = length.filter(|length| part.end > *length) {
            load(file_id + 1, 0..part.end - length);
        }
        self.is_loading_ahead.store(false, Ordering::Release);
    }

    fn load_in_steps(&self, file_id: u64, part: Range<u64>) {
        let mut from = part.start;
        while from < part.end && self.is_alive(file_id) {
            let to = (from + AHEAD_STEP_BYTES).min(part.end);
            if !self.load(file_id, from..to) {
                break;
            }
            from = to;
        }
    }

    fn unload(&self, file_id: u64, part: &Range<u64>) {
        if let Some(file) = self.read_files.known(file_id) {
            file.loaded.forget(part);
        }
        if self.is_alive(file_id)
            && let Ok(file) = self.file(file_id, Through::Cache)
        {
            file.unload(part.start, part.end - part.start);
        }
    }

    /// Tells the operating system what will be read. This is only a hint, so errors do not matter here.
    fn will_read(&self, rows: &[Row], filled: bool) {
        let written_to = |file_id| self.written_to(file_id);
        let wanted = rows.iter().map(|(_, run)| (run.file_id, place_of(run)));
        let wanted: Vec<_> = wanted.filter(|(file_id, part)| part.end <= written_to(*file_id)).collect();
        for (file_id, part) in self.ahead.parts(&wanted, filled.then_some(&written_to)) {
            if let Ok(file) = self.file(file_id, Through::Cache) {
                file.will_need(part.start, part.end - part.start);
            }
        }
    }

    /// The rows for a read, and whether a limit has ended it.
    fn wanted_rows(&self, request: &ReadRequest, may_scan: bool) -> Result<(Vec<Row>, bool), StoreError> {
        let mut rows = Vec::new();
        let (mut bytes, mut section) = (0, None);
        for row in self.runs_from(request.local_id, request.from_offset)? {
            let (base_offset, run) = row?;
            if base_offset >= request.end_offset || bytes >= request.max_bytes {
                break;
            }
            let length_bytes = run.length_bytes as usize;
            if length_bytes > request.most_bytes.saturating_sub(bytes) {
                if rows.is_empty() {
                    return Err(StoreError::LongRun { length_bytes, most_bytes: request.most_bytes });
                }
                break;
            }
            if may_scan && self.ends_scan(&mut section, &run) {
                return Ok((rows, true));
            }
            bytes = bytes.saturating_add(length_bytes);
            rows.push((base_offset, run));
        }
        Ok((rows, bytes >= request.max_bytes))
    }

    /// A run's batches, after comparing the checksum. Also returns whether the page cache has the same correct bytes.
    pub(super) fn read_run(&self, base_offset: i64, run: &RunValue) -> Result<(Bytes, bool), StoreError> {
        if let Some(spooled) = self.spool.find(run.file_id, run.position, run.length_bytes as usize) {
            // A slice would keep the memory of many groups in use.
            return Ok((Bytes::copy_from_slice(&spooled), false));
        }
        let failed = |what: String| StoreError::Io { file: file_name(run.file_id), what };
        let salt = self.salt(run.file_id);
        let seed = Seed { file_id: run.file_id, salt: salt.ok_or_else(|| failed("it is not in the index".into()))? };
        let read = |through| self.read_part(run.file_id, through, run.position, run.length_bytes as usize);
        // If the page cache cannot read the run, or returns wrong bytes, the device decides.
        if let Ok(found) = read(Through::Cache)
            && run.matches(base_offset, seed, &found)
        {
            return Ok((found, true));
        }
        let found = read(Through::Device).map_err(|error| self.unreadable(base_offset, run, &error))?;
        if found.len() < run.length_bytes as usize {
            return Err(self.damaged(base_offset, run, "the file ends within the run"));
        }
        if !run.matches(base_offset, seed, &found) {
            return Err(self.damaged(base_offset, run, "the run's checksum is wrong"));
        }
        Ok((found, false))
    }

    fn damaged(&self, base_offset: i64, run: &RunValue, what: &str) -> StoreError {
        let (file, position) = (self.name_of(run.file_id), run.position);
        StoreError::BrokenRun { run: run.info(base_offset), file, position, what: what.to_owned() }
    }

    /// Reads a part of a file. Returns less at the end of the file.
    fn read_part(&self, file_id: u64, through: Through, position: u64, length: usize) -> io::Result<Bytes> {
        self.file(file_id, through)?.read_at(position, length)
    }

    pub(super) fn list_runs(
        &self,
        local_id: LocalId,
        from_offset: i64,
        limit: usize,
    ) -> Result<Vec<RunInfo>, StoreError> {
        let rows = self.runs_from(local_id, from_offset)?.take(limit);
        rows.map(|row| row.map(|(base_offset, run)| run.info(base_offset))).collect()
    }

    /// The first row with such a timestamp. Uses binary search over the largest timestamps so far. Reads run by run only if a run before the first one
    /// has a larger timestamp than the wanted one, or if rows of an older version have no such timestamp.
    fn find_row_by_timestamp(
        &self,
        local_id: LocalId,
        timestamp_ms: i64,
        from_offset: i64,
    ) -> Result<Option<RunInfo>, StoreError> {
        let value = self.value(local_id)?;
        let Some(first) = self.rows_from(local_id, from_offset)?.next() else { return Ok(None) };
        let (base_offset, first) = first?;
        if first.max_timestamp_ms >= timestamp_ms {
            return Ok(Some(first.info(base_offset)));
        }
        if value.max_timestamp_so_far_ms < timestamp_ms {
            return Ok(None);
        }
        if first.max_timestamp_so_far_ms >= timestamp_ms {
            return self.find_in_order(local_id, timestamp_ms, first.last_offset.saturating_add(1));
        }
        // No run that begins below `low` matches. The run that begins at `high` matches, or `high` is the end.
        let (mut low, mut high) = (first.last_offset.saturating_add(1), value.log_end_offset);
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            // A run that the mover has just joined may begin below `low`.
            match self.index.run_before(local_id, middle)?.filter(|(_, run)| run.last_offset >= low) {
                Some((base_offset, run)) if run.max_timestamp_so_far_ms >= timestamp_ms => {
                    high = base_offset;
                    found = Some(run.info(base_offset));
                }
                Some((_, run)) => low = run.last_offset.saturating_add(1).max(middle + 1),
                None => low = middle + 1,
            }
        }
        match found {
            // A truncation has removed runs in the meantime, and new ones came.
            Some(info) if info.max_timestamp_ms < timestamp_ms => {
                self.find_in_order(local_id, timestamp_ms, from_offset)
            }
            found => Ok(found),
        }
    }

    fn find_in_order(
        &self,
        local_id: LocalId,
        timestamp_ms: i64,
        from_offset: i64,
    ) -> Result<Option<RunInfo>, StoreError> {
        for row in self.rows_from(local_id, from_offset)? {
            let (base_offset, run) = row?;
            if run.max_timestamp_ms >= timestamp_ms {
                return Ok(Some(run.info(base_offset)));
            }
        }
        Ok(None)
    }

    pub(super) fn retained_from(&self, local_id: LocalId, retention: &Retention) -> Result<i64, StoreError> {
        // Rows first, then the size: otherwise a change in between could make the partition look too large.
        let rows = self.index.runs_from(local_id, self.value(local_id)?.reaped_offset)?;
        let value = self.value(local_id)?;
        let mut left_bytes = value.size_bytes;
        let runs = rows.filter_map(|row| match row {
            Ok((base_offset, run)) => {
                left_bytes = left_bytes.saturating_sub(u64::from(run.length_bytes));
                (run.last_offset >= value.log_start_offset).then(|| Ok((run.info(base_offset), left_bytes)))
            }
            Err(error) => Some(Err(error)),
        });
        retention.start(value.log_start_offset, runs)
    }

    pub(super) fn max_timestamp(&self, local_id: LocalId) -> Result<Option<RunInfo>, StoreError> {
        let largest_ms = self.value(local_id)?.max_timestamp_so_far_ms;
        // The last row usually knows the largest timestamp. Not if that run is dead, or if the row is of an older version.
        if largest_ms != UNKNOWN_TIMESTAMP
            && let Some(found) = self.find_timestamp(local_id, largest_ms, 0)?
        {
            return Ok(Some(found));
        }
        let mut best: Option<RunInfo> = None;
        for row in self.rows_from(local_id, 0)? {
            let (base_offset, run) = row?;
            if best.is_none_or(|best| run.max_timestamp_ms > best.max_timestamp_ms) {
                best = Some(run.info(base_offset));
            }
        }
        // The row may stand for all runs of a segment.
        best.map_or(Ok(None), |row| self.find_timestamp(local_id, row.max_timestamp_ms, row.base_offset))
    }
}

/// The file that a read is at.
#[derive(Default)]
struct At {
    scanned: Option<Scanned>,
    file: Option<(Arc<dyn DiskFile>, Seed)>,
    /// Runs after this position may be only in the spool.
    written_to: u64,
    source: Option<Arc<dyn SendSource>>,
}

impl At {
    /// Reads a run from the page cache. `None` if it is not in its file yet, cannot be read, or has a wrong checksum. [`Reader::read_run`] handles these cases.
    fn read_into<'a>(&self, base_offset: i64, run: &RunValue, room: &'a mut [u8]) -> Option<&'a [u8]> {
        let (file, seed) = self.file.as_ref().filter(|_| end_of(run) <= self.written_to)?;
        file.read_into(run.position, room).ok()?;
        run.matches(base_offset, *seed, room).then_some(room)
    }
}

fn is_long(run: &RunValue) -> bool {
    run.length_bytes as usize >= SENT_FROM_FILE_BYTES
}

fn end_of(run: &RunValue) -> u64 {
    run.position + u64::from(run.length_bytes)
}

fn place_of(run: &RunValue) -> Range<u64> {
    run.position..end_of(run)
}
