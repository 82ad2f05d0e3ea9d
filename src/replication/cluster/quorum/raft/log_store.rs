//! Raft's log and vote on the quorum store.
//!
//! All writes go through one thread in the order in which Raft asked for them. Never lets go of an entry before a snapshot
//! that holds it is on disk.
//!
//! `append` returns only when its entries are on disk, although openraft would not wait. So a voter never sends or applies
//! an entry that a power failure could take from it, which its promises rely on (`witness.rs`). And a leader whose disk hangs
//! sends no heartbeats, so the others elect another one.

use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, mpsc};
use tokio::sync::{oneshot, watch};

use super::{Entry, LogId, QuorumTypes, Vote, version_of};
use crate::cluster::metadata::format::{decode, encode, encode_as};
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumStoreError, QuorumWrite};
use crate::store::Durability;
use crate::types::blocking::may_block;

/// Entries kept in memory after they are on disk: those that Raft is about to apply or to send.
const RECENT_ENTRIES: usize = 64;

/// The most that is sent to a member in one message, but for an entry that is longer by itself.
const APPEND_BYTES: usize = 256 * 1024;

/// A cloneable handle; clones share one log.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

struct Shared {
    store: Arc<dyn QuorumStorage>,
    state: Mutex<State>,
    /// `None` where writes take no time.
    writer: Option<mpsc::Sender<Job>>,
    /// The index after the last entry that the stored snapshot holds.
    saved: watch::Receiver<u64>,
}

#[derive(Default)]
struct State {
    /// The newest entries, with their stored length. They are on disk, too.
    recent: BTreeMap<u64, (Entry, usize)>,
    last: Option<LogId>,
    purged: Option<LogId>,
}

struct Job {
    writes: Vec<QuorumWrite>,
    durability: Durability,
    /// `None` if nobody waits.
    done: Option<oneshot::Sender<Result<(), QuorumStoreError>>>,
}

impl LogStore {
    /// Starts the writer thread, which ends when the last clone is gone. `saved` tells the index after the last entry that the stored snapshot holds.
    ///
    /// # Errors
    /// When the store cannot be read or holds what this build does not know.
    pub fn open(store: Arc<dyn QuorumStorage>, saved: watch::Receiver<u64>) -> io::Result<Self> {
        let purged = read_slot(&*store, QuorumSlot::Purged)?;
        let last = match store.last_entry().map_err(io::Error::other)? {
            Some((_, bytes)) => Some(decode::<Entry>("a log entry", &bytes).map_err(io::Error::other)?.log_id),
            None => purged,
        };
        let state = Mutex::new(State { recent: BTreeMap::new(), last, purged });
        if !store.writes_slowly() {
            return Ok(Self { shared: Arc::new(Shared { store, state, writer: None, saved }) });
        }
        let (jobs, queue) = mpsc::channel::<Job>();
        let shared = Arc::new(Shared { store: store.clone(), state, writer: Some(jobs), saved });
        std::thread::Builder::new().name("quorum-log".to_owned()).spawn(move || {
            while let Ok(first) = queue.recv() {
                write(&*store, std::iter::once(first).chain(queue.try_iter()));
            }
        })?;
        Ok(Self { shared })
    }

    async fn write(&self, writes: Vec<QuorumWrite>) -> io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        self.begin(Job { writes, durability: Durability::Synced, done: Some(sender) })?;
        receiver.await.map_err(|_| writer_is_gone())?.map_err(io::Error::other)
    }

    /// Queues a write for which nobody waits.
    pub fn note(&self, slot: QuorumSlot, bytes: Vec<u8>) {
        let writes = vec![QuorumWrite::Slot(slot, bytes)];
        // A writer that is gone is told by the next append.
        let _ = self.begin(Job { writes, durability: Durability::Written, done: None });
    }

    fn begin(&self, job: Job) -> Result<(), io::Error> {
        match &self.shared.writer {
            Some(writer) => writer.send(job).map_err(|_| writer_is_gone()),
            None => {
                write(&*self.shared.store, std::iter::once(job));
                Ok(())
            }
        }
    }

    /// The entries from `from` on, up to `end` (exclusive): at least the first one, and more as long as they are within `max_bytes`.
    fn read(&self, from: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if from >= end {
            return Ok(Vec::new());
        }
        // Memory is asked first, and the disk for what lies before it.
        let recent: Vec<(Entry, usize)> =
            self.shared.state.lock().recent.range(from..end).map(|(_, entry)| entry.clone()).collect();
        let first_recent = recent.first().map_or(end, |(entry, _)| entry.log_id.index);
        let mut entries = Vec::new();
        let mut bytes = 0;
        if from < first_recent {
            for (_, stored) in
                may_block(|| self.shared.store.entries(from, first_recent, max_bytes)).map_err(io::Error::other)?
            {
                bytes += stored.len();
                entries.push(decode::<Entry>("a log entry", &stored).map_err(io::Error::other)?);
            }
            if entries.last().is_some_and(|last| last.log_id.index + 1 < first_recent) {
                return Ok(entries);
            }
        }
        for (entry, length) in recent {
            bytes += length;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

fn read_slot<T: serde::de::DeserializeOwned>(store: &dyn QuorumStorage, slot: QuorumSlot) -> io::Result<Option<T>> {
    match store.slot(slot).map_err(io::Error::other)? {
        Some(bytes) => decode("a marker", &bytes).map(Some).map_err(io::Error::other),
        None => Ok(None),
    }
}

fn writer_is_gone() -> io::Error {
    io::Error::other("the quorum log's writer is gone")
}

/// Writes what is queued with one sync, and tells each who waits.
fn write(store: &dyn QuorumStorage, jobs: impl Iterator<Item = Job>) {
    let mut writes = Vec::new();
    let mut waiting = Vec::new();
    let mut durability = Durability::Written;
    for job in jobs {
        writes.extend(job.writes);
        waiting.extend(job.done);
        if job.durability == Durability::Synced {
            durability = Durability::Synced;
        }
    }

    let result = store.write(writes, durability);
    for sender in waiting {
        // Nobody waits any more when Raft was shut down.
        let _ = sender.send(result.clone());
    }
}

impl RaftLogReader<QuorumTypes> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, APPEND_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        read_slot(&*self.shared.store, QuorumSlot::Vote)
    }
}

impl RaftLogStorage<QuorumTypes> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<QuorumTypes>> {
        let state = self.shared.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = encode(vote).map_err(io::Error::other)?;
        self.write(vec![QuorumWrite::Slot(QuorumSlot::Vote, bytes)]).await
    }

    /// Not synced: it only saves a restarted follower from waiting for its leader to apply what was committed.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let bytes = encode(&committed).map_err(io::Error::other)?;
        self.note(QuorumSlot::Committed, bytes);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        read_slot::<Option<LogId>>(&*self.shared.store, QuorumSlot::Committed).map(Option::flatten)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<QuorumTypes>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut writes = Vec::new();
        let mut appended = Vec::new();
        for entry in entries {
            let stored = encode_as(version_of(&entry), &entry).map_err(io::Error::other)?;
            let index = entry.log_id.index;
            appended.push((entry, stored.len()));
            writes.push(QuorumWrite::Append { index, entry: stored });
        }
        self.write(writes).await?;

        let mut state = self.shared.state.lock();
        for (entry, length) in appended {
            state.last = Some(entry.log_id);
            state.recent.insert(entry.log_id.index, (entry, length));
        }
        while state.recent.len() > RECENT_ENTRIES {
            state.recent.pop_first();
        }
        drop(state);

        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let first_removed = last.map_or(0, |last| last.index + 1);
        {
            let mut state = self.shared.state.lock();
            state.recent.split_off(&first_removed);
            state.last = state.last.filter(|own| own.index < first_removed).or(last).or(state.purged);
        }
        self.write(vec![QuorumWrite::TruncateFrom(first_removed)]).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let bytes = encode(&log_id).map_err(io::Error::other)?;
        // A snapshot that came from the leader must be on disk before its entries go.
        let mut saved = self.shared.saved.clone();
        saved.wait_for(|saved| *saved > log_id.index).await.map_err(io::Error::other)?;
        self.write(vec![QuorumWrite::PurgeTo(log_id.index), QuorumWrite::Slot(QuorumSlot::Purged, bytes)]).await?;
        let mut state = self.shared.state.lock();
        state.recent = state.recent.split_off(&log_id.index.saturating_add(1));
        state.purged = Some(log_id);
        if state.last < state.purged {
            state.last = state.purged;
        }
        Ok(())
    }
}
