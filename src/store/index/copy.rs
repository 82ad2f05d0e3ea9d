//! A copy of the index, in a file beside the record files. With it, a lost or damaged index is made again exactly as it was.
//!
//! The record files alone are not enough: retention removes old ones with the state rows in them, and nothing in them says where the mover and compaction have
//! put runs. So `records/N.index` has all rows of the index as it was once, and every change since then.
//!
//! ```text
//! [begin: format, store id] [rows] [rows] ... [mark] [changes] [changes] [mark] [changes] ...
//! ```
//!
//! A mark stands where the index was flushed. The copy counts up to its last mark, and from there a start reads the record files as after a crash. For that, the files
//! must still be there: a record file is removed only after the copy that does not need it any more is on stable storage ([`IndexCopy::when_durable`]).
//!
//! A thread of its own writes the copy. If that fails, the copy is removed and the store goes on without it: no copy is better than one that misses a change.
//! Only the copy of a damaged index stays, and then no record file is removed until the next start.

use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, DBIterator, IteratorMode, ReadOptions, WriteBatch};
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use uuid::Uuid;

use crate::folder::note_damaged_index;
use crate::io::sync_folder;
use crate::types::crc::{crc32c, crc32c_append};
use crate::types::open_files::patiently;

const SUFFIX: &str = ".index";
/// The name of a copy that is not complete yet ends with this.
const UNFINISHED: &str = ".index.new";
const MAGIC: [u8; 4] = *b"oIDX";
const FORMAT: u32 = 1;
const HEADER_BYTES: usize = 24;

/// Small pieces are written together.
const BUFFER_BYTES: usize = 256 * 1024;
/// A new copy begins when the changes need more space than the rows, and more than this.
const SMALLEST_REWRITE_BYTES: u64 = 8 * 1024 * 1024;
/// If so many bytes of changes wait for a slow disk, the copy is given up, so that they do not fill the memory.
const MOST_QUEUED_BYTES: usize = 64 * 1024 * 1024;
/// How long to go on without a copy after one could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// How long a stop waits for a copy that is being made.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// What a piece of the file is. The byte is stored: add new ones, never change old ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
enum Kind {
    Begin = 1,
    /// Rows, or changes of them, as RocksDB writes them together.
    Changes = 2,
    Mark = 3,
}

/// Runs when everything before it is durable.
pub(crate) type Then = Box<dyn FnOnce() + Send>;

/// The result of reading all rows. The error says what is wrong with the index.
pub(crate) type AllRead = Receiver<Result<(), String>>;

enum Message {
    Begin { begun: SyncSender<()>, read: Sender<Result<(), String>> },
    Changes(Gathered),
    Mark,
    Settle,
    Then(Then),
}

/// Changes that are sent together, so that the thread does not wake up for each of them.
#[derive(Default)]
struct Gathered {
    changes: Vec<Vec<u8>>,
    bytes: usize,
}

#[derive(Default)]
struct Shared {
    /// Changes need not be sent: nobody writes them.
    is_off: AtomicBool,
    wants_new: AtomicBool,
    queued_bytes: AtomicUsize,
    is_stopping: AtomicBool,
    index_is_damaged: AtomicBool,
}

/// Handle of the thread that writes the copy.
pub(crate) struct IndexCopy {
    messages: Option<Sender<Message>>,
    gathered: Mutex<Gathered>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl IndexCopy {
    /// `log_dir` is the log directory. Nothing is written before [`Self::begin`].
    pub(crate) fn start(log_dir: &Path, store_id: Uuid, db: Arc<DB>) -> io::Result<Self> {
        let (messages, receiver) = channel();
        let shared = Arc::new(Shared::default());
        let copier = Copier {
            log_dir: log_dir.to_owned(),
            folder: log_dir.join("records"),
            store_id,
            db,
            shared: shared.clone(),
            current: None,
            is_settled: false,
            failed: None,
        };
        let thread =
            std::thread::Builder::new().name("store-index-copy".into()).spawn(move || copier.run(&receiver))?;
        Ok(IndexCopy { messages: Some(messages), gathered: Mutex::default(), shared, thread: Some(thread) })
    }

    fn send(&self, message: Message) {
        self.pass_on(&mut self.gathered.lock());
        self.post(message);
    }

    fn pass_on(&self, gathered: &mut Gathered) {
        let gathered = std::mem::take(gathered);
        if gathered.bytes > 0 {
            let queued_bytes = self.shared.queued_bytes.fetch_add(gathered.bytes, Ordering::Relaxed);
            if queued_bytes > MOST_QUEUED_BYTES {
                self.shared.is_off.store(true, Ordering::Relaxed);
            }
            self.post(Message::Changes(gathered));
        }
    }

    fn post(&self, message: Message) {
        if let Some(messages) = &self.messages {
            // A thread that has panicked takes nothing. Then there is no new copy, and the old one stays with the files that it needs.
            let _ = messages.send(message);
        }
    }

    /// Begins a new copy with the rows as they are now. Returns when later changes do no harm. The receiver gets the result when all rows are read.
    pub(crate) fn begin(&self) -> AllRead {
        let ((begun, has_begun), (read, all_read)) = (sync_channel(1), channel());
        self.shared.is_off.store(false, Ordering::Relaxed);
        self.shared.wants_new.store(false, Ordering::Relaxed);
        self.send(Message::Begin { begun, read });
        let _ = has_begun.recv();
        all_read
    }

    /// As [`Self::begin`], but only at the next [`Self::mark`].
    pub(crate) fn begin_at_next_mark(&self) {
        self.shared.is_off.store(true, Ordering::Relaxed);
        self.shared.wants_new.store(true, Ordering::Relaxed);
    }

    /// The bytes for [`Self::add`]. `None` while there is no copy to add them to.
    pub(crate) fn bytes_of(&self, changes: &WriteBatch) -> Option<Vec<u8>> {
        (!self.shared.is_off.load(Ordering::Relaxed)).then(|| changes.data().to_vec())
    }

    /// Adds changes that the index has made.
    pub(crate) fn add(&self, changes: Vec<u8>) {
        let mut gathered = self.gathered.lock();
        gathered.bytes += changes.len();
        gathered.changes.push(changes);
        if gathered.bytes >= BUFFER_BYTES {
            self.pass_on(&mut gathered);
        }
    }

    /// Says that the index is flushed with all changes up to here, and only with them.
    pub(crate) fn mark(&self) {
        match self.shared.wants_new.load(Ordering::Relaxed) {
            true => drop(self.begin()),
            false => self.send(Message::Mark),
        }
    }

    /// Lets the copy that was begun first take the place of all older ones.
    pub(crate) fn settle(&self) {
        self.send(Message::Settle);
    }

    /// The next start needs the copy. So it stays even if it cannot be continued, with the files that it names.
    pub(crate) fn note_damaged_index(&self) {
        self.shared.index_is_damaged.store(true, Ordering::Relaxed);
    }

    /// Calls `then` when everything up to here is on stable storage. Drops it if that needs a restart.
    pub(crate) fn when_durable(&self, then: Then) {
        self.send(Message::Then(then));
    }

    /// Waits until everything up to here is on stable storage, and the functions for [`Self::when_durable`] have run.
    pub(crate) fn finish(&self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        let (sender, receiver) = channel();
        self.when_durable(Box::new(move || {
            let _ = sender.send(());
        }));
        // Fails if the thread gives up a long copy. Then the older one stays.
        let _ = receiver.recv();
    }
}

impl Drop for IndexCopy {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.pass_on(&mut self.gathered.lock());
        self.messages = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The copy that is being written.
struct Current {
    file: File,
    number: u64,
    buffer: Vec<u8>,
    /// Length of the rows at the beginning, and of everything.
    rows_bytes: u64,
    bytes: u64,
    is_synced: bool,
}

impl Current {
    fn put(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        let at = self.buffer.len();
        self.buffer.extend_from_slice(&MAGIC);
        self.buffer.extend_from_slice(&[0; 4]);
        self.buffer.extend_from_slice(&[kind as u8, 0, 0, 0]);
        self.buffer.extend_from_slice(&u32::try_from(payload.len()).map_err(io::Error::other)?.to_le_bytes());
        self.buffer.extend_from_slice(&self.bytes.to_le_bytes());
        self.buffer.extend_from_slice(payload);
        let crc = crc32c(self.buffer.get(at + 8..).unwrap_or_default());
        if let Some(place) = self.buffer.get_mut(at + 4..at + 8) {
            place.copy_from_slice(&crc.to_le_bytes());
        }
        self.bytes += (HEADER_BYTES + payload.len()) as u64;
        self.is_synced = false;
        if self.buffer.len() >= BUFFER_BYTES { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_all(&self.buffer)?;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.write()?;
        if !self.is_synced {
            self.file.sync_data()?;
            self.is_synced = true;
        }
        Ok(())
    }
}

struct Copier {
    log_dir: PathBuf,
    folder: PathBuf,
    store_id: Uuid,
    db: Arc<DB>,
    shared: Arc<Shared>,
    current: Option<Current>,
    /// Whether the store is open, so that a complete copy replaces the older ones.
    is_settled: bool,
    /// When the last copy was given up.
    failed: Option<Instant>,
}

/// Why a copy is not made.
enum Unmade {
    /// The index cannot be read.
    Damaged(String),
    Failed(io::Error),
    Stopped,
}

impl From<io::Error> for Unmade {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

impl Copier {
    fn run(mut self, messages: &Receiver<Message>) {
        for message in messages {
            let done = match message {
                Message::Begin { begun, read } => match self.begin(&begun) {
                    Ok(()) => {
                        let _ = read.send(Ok(()));
                        if self.is_settled { self.replace_older() } else { Ok(()) }
                    }
                    Err(Unmade::Damaged(what)) => {
                        // If somebody waits for the result, he makes the index again at once.
                        if read.send(Err(what.clone())).is_err() {
                            note_damaged_index(&self.log_dir, &what);
                        }
                        self.shared.is_off.store(true, Ordering::Relaxed);
                        Ok(())
                    }
                    Err(Unmade::Failed(error)) => Err(error),
                    Err(Unmade::Stopped) => return,
                },
                Message::Changes(Gathered { changes, bytes }) => {
                    self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                    match (&mut self.current, self.shared.is_off.load(Ordering::Relaxed)) {
                        (Some(_), true) => Err(io::Error::other("the disk is too slow for it")),
                        (Some(current), false) => {
                            changes.iter().try_for_each(|changes| current.put(Kind::Changes, changes))
                        }
                        (None, _) => Ok(()),
                    }
                }
                Message::Mark => self.mark(),
                Message::Settle => {
                    self.is_settled = true;
                    if self.failed.is_some() {
                        self.remove_outdated();
                    }
                    self.replace_older()
                }
                Message::Then(then) => self.then(then),
            };
            if let Err(error) = done {
                self.give_up(&error);
            }
        }
        if let Some(Err(error)) = self.current.as_mut().map(Current::sync) {
            self.give_up(&error);
        }
    }

    fn path(&self, number: u64, suffix: &str) -> PathBuf {
        self.folder.join(format!("{number}{suffix}"))
    }

    /// Writes all rows. `begun` hears when later changes of the index do not matter any more.
    fn begin(&mut self, begun: &SyncSender<()>) -> Result<(), Unmade> {
        self.current = None;
        // An iterator sees the rows as they are when it is made.
        let families = ["default", super::RUNS, super::STATE].map(|name| self.db.cf_handle(name));
        let families: Vec<_> = families.into_iter().flatten().collect();
        let options = || {
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            options
        };
        let mut rows: Vec<_> = families
            .iter()
            .map(|family| (*family, self.db.iterator_cf_opt(*family, options(), IteratorMode::Start)))
            .collect();
        let _ = begun.send(());

        let number = copies(&self.folder)?.first().map_or(1, |newest| newest + 1);
        let written = self.write_rows(number, &mut rows);
        if written.is_err() {
            // It may have filled the disk.
            let _ = fs::remove_file(self.path(number, UNFINISHED));
        }
        // Older copies go after a failed write. So the index must be intact.
        if matches!(written, Err(Unmade::Failed(_)))
            && let Some(error) = rows.into_iter().flat_map(|(_, rest)| rest).find_map(Result::err)
        {
            return Err(Unmade::Damaged(error.into_string()));
        }
        self.current = Some(written?);
        self.failed = None;
        Ok(())
    }

    fn write_rows(&self, number: u64, rows: &mut [(&ColumnFamily, DBIterator<'_>)]) -> Result<Current, Unmade> {
        let file = patiently(|| File::create(self.path(number, UNFINISHED)))?;
        let mut new = Current { file, number, buffer: Vec::new(), rows_bytes: 0, bytes: 0, is_synced: false };
        new.put(Kind::Begin, &[&FORMAT.to_le_bytes()[..], self.store_id.as_bytes()].concat())?;
        let mut stopping: Option<Instant> = None;
        let mut batch = WriteBatch::default();
        for (family, rows) in rows {
            for row in rows {
                let (key, value) = row.map_err(|error| Unmade::Damaged(error.into_string()))?;
                batch.put_cf(*family, key, value);
                if batch.size_in_bytes() >= BUFFER_BYTES {
                    new.put(Kind::Changes, batch.data())?;
                    batch.clear();
                    if self.shared.is_stopping.load(Ordering::Relaxed)
                        && stopping.get_or_insert_with(Instant::now).elapsed() >= STOP_WAIT
                    {
                        return Err(Unmade::Stopped);
                    }
                }
            }
        }
        new.put(Kind::Changes, batch.data())?;
        new.put(Kind::Mark, &[])?;
        new.write()?;
        new.rows_bytes = new.bytes;
        Ok(new)
    }

    /// Gives the new copy its name, and removes all others.
    fn replace_older(&mut self) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        current.sync()?;
        let number = current.number;
        fs::rename(self.path(number, UNFINISHED), self.path(number, SUFFIX))?;
        sync_folder(&self.folder)?;
        self.remove_all_but(Some(number))
    }

    fn remove_all_but(&self, kept: Option<u64>) -> io::Result<()> {
        for entry in patiently(|| fs::read_dir(&self.folder))? {
            let name = entry?.file_name();
            let Some(name) = name.to_str().filter(|name| name.ends_with(SUFFIX) || name.ends_with(UNFINISHED)) else {
                continue;
            };
            if kept.is_none_or(|kept| name != format!("{kept}{SUFFIX}")) {
                fs::remove_file(self.folder.join(name))?;
            }
        }
        sync_folder(&self.folder)
    }

    fn mark(&mut self) -> io::Result<()> {
        let Some(current) = &mut self.current else {
            if self.failed.is_some_and(|failed| failed.elapsed() >= RETRY_AFTER) {
                self.shared.wants_new.store(true, Ordering::Relaxed);
            }
            return Ok(());
        };
        current.put(Kind::Mark, &[])?;
        if current.bytes - current.rows_bytes > current.rows_bytes.max(SMALLEST_REWRITE_BYTES) {
            self.shared.wants_new.store(true, Ordering::Relaxed);
        }
        current.write()
    }

    fn then(&mut self, then: Then) -> io::Result<()> {
        if let Some(Err(error)) = self.current.as_mut().map(Current::sync) {
            self.give_up(&error);
        }

        // Otherwise the index is damaged, and the next start needs the last copy with its files.
        if self.current.is_some() || self.failed.is_some() {
            then();
        }
        Ok(())
    }

    /// Goes on without a copy.
    fn give_up(&mut self, error: &io::Error) {
        self.shared.is_off.store(true, Ordering::Relaxed);
        if let Some(current) = self.current.take() {
            let _ = fs::remove_file(self.path(current.number, UNFINISHED));
        }
        if self.shared.index_is_damaged.load(Ordering::Relaxed) {
            tracing::error!(path = %self.folder.display(), %error, "cannot continue the copy of the damaged index, so no record file is deleted any more. Make room for a second index, and restart the broker");
            return;
        }

        tracing::warn!(path = %self.folder.display(), %error, "cannot keep a copy of the index; if the index is lost before the next try, records may be lost with it");
        self.failed = Some(Instant::now());
        // Until the store is open, it may still find that it needs the older copy.
        if self.is_settled {
            self.remove_outdated();
        }
    }

    fn remove_outdated(&self) {
        if let Err(error) = self.remove_all_but(None) {
            tracing::warn!(path = %self.folder.display(), %error, "cannot remove an old copy of the index (*.index); remove it before you restore the index from it");
        }
    }
}

/// The numbers of the complete copies, the newest first.
fn copies(records: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in patiently(|| fs::read_dir(records))? {
        let name = entry?.file_name();
        numbers.extend(
            name.to_str().and_then(|name| name.strip_suffix(SUFFIX)).and_then(|number| number.parse::<u64>().ok()),
        );
    }
    numbers.sort_unstable_by(|a: &u64, b| b.cmp(a));
    Ok(numbers)
}

/// Whether a file in `records` is a complete copy of the index.
pub(crate) fn is_copy(name: &str) -> bool {
    name.strip_suffix(SUFFIX).is_some_and(|number| number.parse::<u64>().is_ok())
}

/// The copies that have a mark, the newest first.
pub(crate) fn find(log_dir: &Path, store_id: Uuid) -> io::Result<Vec<Found>> {
    find_in(&log_dir.join("records"), store_id)
}

/// As [`find`], for the folder with the record files.
pub(crate) fn find_in(records: &Path, store_id: Uuid) -> io::Result<Vec<Found>> {
    let mut found = Vec::new();
    for number in copies(records)? {
        let copy = Found { path: records.join(format!("{number}{SUFFIX}")), store_id, until: 0 };
        found.extend(copy.up_to(u64::MAX)?.map(|until| Found { until, ..copy }));
    }
    Ok(found)
}

/// A copy of the index that can be used.
pub(crate) struct Found {
    pub path: PathBuf,
    store_id: Uuid,
    /// The end of the last mark.
    until: u64,
}

impl Found {
    /// The end of the last mark within the first `length` bytes. `None` if there is none, or if the copy is of another store.
    pub(crate) fn up_to(&self, length: u64) -> io::Result<Option<u64>> {
        let mut pieces = Pieces::open(&self.path)?;
        pieces.length = pieces.length.min(length);
        let begin = [&FORMAT.to_le_bytes()[..], self.store_id.as_bytes()].concat();
        if !pieces.read_next()?.is_some_and(|(kind, payload)| kind == Kind::Begin && payload == begin) {
            return Ok(None);
        }
        let mut until = None;
        while let Some((kind, _)) = pieces.read_next()? {
            if kind == Kind::Mark {
                until = Some(pieces.position);
            }
        }
        Ok(until)
    }

    /// The copy as it was at an earlier mark, which [`Self::up_to`] has found.
    pub(crate) fn ending_at(self, until: u64) -> Self {
        Self { until, ..self }
    }

    /// Whether these bytes behind the last readable mark have another one. Then the copy is damaged, and the files
    /// that the readable part needs may be gone.
    pub(crate) fn has_mark_in(&self, rest: Range<u64>) -> io::Result<bool> {
        let mut bytes = vec![0; (rest.end - rest.start) as usize];
        File::open(&self.path)?.read_exact_at(&mut bytes, rest.start)?;

        // The damage may be in the mark, so either half of it is enough.
        Ok(bytes.windows(HEADER_BYTES).zip(rest).any(|(header, position)| {
            let begins_as_mark = header[..4] == MAGIC && header[8] == Kind::Mark as u8;
            let ends_as_mark = header[12..16] == [0; 4] && header[16..] == position.to_le_bytes();
            begins_as_mark || ends_as_mark
        }))
    }

    /// Calls `apply` with all rows and changes, in order.
    pub(crate) fn replay<E: From<io::Error>>(&self, mut apply: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut pieces = Pieces::open(&self.path)?;
        while pieces.position < self.until
            && let Some((kind, payload)) = pieces.read_next()?
        {
            if kind == Kind::Changes {
                apply(&payload)?;
            }
        }
        Ok(())
    }
}

/// Reads a copy.
struct Pieces {
    file: BufReader<File>,
    length: u64,
    position: u64,
}

impl Pieces {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Pieces { length: file.metadata()?.len(), file: BufReader::with_capacity(BUFFER_BYTES, file), position: 0 })
    }

    /// The next piece. `None` at the end, and where the bytes are not what was written.
    fn read_next(&mut self) -> io::Result<Option<(Kind, Vec<u8>)>> {
        let mut header = [0; HEADER_BYTES];
        if self.length - self.position < HEADER_BYTES as u64 {
            return Ok(None);
        }
        self.file.read_exact(&mut header)?;
        let number =
            |at: usize| header.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map_or(0, u32::from_le_bytes);
        let (crc, payload_bytes) = (number(4), u64::from(number(12)));
        let kind = [Kind::Begin, Kind::Changes, Kind::Mark].into_iter().find(|kind| *kind as u8 == header[8]);
        let is_here = header[..4] == MAGIC && header[16..] == self.position.to_le_bytes();
        let end = self.position + HEADER_BYTES as u64 + payload_bytes;
        let Some(kind) = kind.filter(|_| is_here && end <= self.length) else { return Ok(None) };
        let mut payload = vec![0; payload_bytes as usize];
        self.file.read_exact(&mut payload)?;
        if crc32c_append(crc32c(&header[8..]), &payload) != crc {
            return Ok(None);
        }
        self.position = end;
        Ok(Some((kind, payload)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_of_a_damaged_index_stays_with_its_files_after_a_failure() {
        for is_damaged in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join("records")).unwrap();
            let db = Arc::new(DB::open_default(folder.path().join("index")).unwrap());
            let copy = IndexCopy::start(folder.path(), Uuid::nil(), db).unwrap();
            copy.begin().recv().unwrap().unwrap();
            copy.settle();
            if is_damaged {
                copy.note_damaged_index();
            }

            // As if the disk were too slow.
            copy.shared.is_off.store(true, Ordering::Relaxed);
            copy.add(vec![0]);
            let (remove_files, removals) = channel();
            copy.when_durable(Box::new(move || remove_files.send(()).unwrap()));
            copy.finish();

            assert_eq!(find(folder.path(), Uuid::nil()).unwrap().len(), usize::from(is_damaged));
            assert_eq!(removals.try_recv().is_err(), is_damaged);
        }
    }
}
