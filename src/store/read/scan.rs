//! Memory for **scans**: reads that go through a file from front to back, and find their runs in many small places.
//!
//! The device writes whole **chunks** of the file into this memory, which costs almost no processor time. All runs in a chunk can then be checked and sent without a system
//! call for each. The memory is small, so this works only while the readers of a file's partitions stay close to each other. If they do not, scans pause, and the page cache
//! takes over.

mod window;

pub(crate) use window::Window;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::window::Chunk;
use super::shape::Shape;
use super::way::{DENSE_SHARE, ScanFacts, is_worth_a_scan};
use crate::LocalId;
use crate::io::group_memory::only_huge_pages;

/// The memory grows for long reads, and for each chunk that went too early. So many other reads of chunks make up for one of those.
const READS_PER_MISS: usize = 16;
/// A **section** is a part of a file with at most this share of the limit. The partitions of a large topic go through their files section by section. A section should fit into one answer.
const SECTION_SHARE: u64 = 10;
/// So many chunks are remembered after they have gone.
const MOST_GONE: usize = 1024;
/// Readers have no neighbours if they have wanted little of so many chunks.
const MOST_WASTED: usize = 16;
/// The memory goes back to the system if it is not used for so long.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// What has not worked is tried again after this time.
const PAUSE: Duration = Duration::from_secs(60);

/// A file's id, and the position at which a chunk begins.
type Place = (u64, u64);

/// The partitions that were read from a chunk. Each has a bit, which it shares with others only in stores with many partitions.
#[derive(Clone, Copy, Default)]
struct Served(u64);

impl Served {
    fn bit(local_id: LocalId) -> u64 {
        1 << (local_id.0 % 64)
    }

    fn add(&mut self, local_id: LocalId) {
        self.0 |= Self::bit(local_id);
    }

    fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn has(self, local_id: LocalId) -> bool {
        self.0 & Self::bit(local_id) != 0
    }
}

struct Kept {
    place: Place,
    /// Each read and each unsent answer that needs the chunk holds a clone.
    chunk: Arc<Chunk>,
    served: Served,
    /// About how much of it readers have wanted.
    wanted_bytes: u64,
}

impl Kept {
    fn is_free(&self) -> bool {
        Arc::strong_count(&self.chunk) == 1
    }
}

#[derive(Default)]
struct State {
    /// The one that was not used for longest comes first.
    kept: VecDeque<Kept>,
    /// Chunks whose memory others have got. The oldest comes first.
    gone: VecDeque<(Place, Served)>,
    /// Rises when a chunk had gone before one of its partitions was read. Falls by one with each other read of a chunk.
    misses: usize,
    /// The most chunks that one read has needed.
    widest: usize,
    used: Option<Instant>,
    lessons: Lessons,
}

/// What outlasts the memory.
#[derive(Clone, Copy, Default)]
struct Lessons {
    /// Rises with each chunk of which little was wanted, and falls with each other one.
    wasted: usize,
    /// Until then, reads that need neighbours are no scans.
    lonely_until: Option<Instant>,
    /// Until then there are no scans, because the memory was too small.
    paused_until: Option<Instant>,
}

impl Lessons {
    fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    fn note_end_of(&mut self, kept: &Kept, now: Instant) {
        let is_wasted = kept.wanted_bytes * DENSE_SHARE < kept.chunk.bytes.len() as u64;
        self.wasted = if is_wasted { self.wasted + 1 } else { self.wasted.saturating_sub(1) };
        if self.wasted >= MOST_WASTED {
            (self.wasted, self.lonely_until) = (0, Some(now + PAUSE));
        }
    }
}

/// What a scan reads.
pub(crate) struct Scan<'a> {
    pub local_id: LocalId,
    pub file_id: u64,
    /// Bytes before this position never change. It is the end of the file, or of a chunk.
    pub end: u64,
    /// Fills memory with the file's bytes from a position on.
    pub read: &'a dyn Fn(u64, &mut [u8]) -> io::Result<()>,
}

pub(crate) struct Scans {
    chunk_bytes: u64,
    most_chunks: usize,
    state: Mutex<State>,
    /// Locked while a chunk is read. So no chunk is read twice, and the time for one tells the device's speed.
    reading: Mutex<()>,
}

impl Scans {
    pub(crate) fn new(chunk_bytes: usize, most_bytes: usize) -> Self {
        let (chunk_bytes, most_chunks) = (chunk_bytes as u64, most_bytes / chunk_bytes);
        Scans { chunk_bytes, most_chunks, state: Mutex::default(), reading: Mutex::default() }
    }

    pub(crate) fn chunk_bytes(&self) -> u64 {
        self.chunk_bytes
    }

    /// What scans can do now. `None` while they pause.
    pub(super) fn facts(&self, now: Instant) -> Option<ScanFacts> {
        let lessons = self.state.lock().lessons;
        (!lessons.is_paused(now)).then(|| ScanFacts {
            chunk_bytes: self.chunk_bytes,
            most_chunks: self.most_chunks as u64,
            expect_neighbours: lessons.lonely_until.is_none_or(|until| until <= now),
        })
    }

    /// Whether the memory has all chunks of this part of a file.
    pub(super) fn has_all(&self, file_id: u64, part: &Range<u64>) -> bool {
        let state = self.state.lock();
        (part.start / self.chunk_bytes..part.end.div_ceil(self.chunk_bytes))
            .all(|number| state.has((file_id, number * self.chunk_bytes)))
    }

    /// Whether chunks should be read for these runs.
    pub(super) fn suit(&self, shape: &Shape, now: Instant) -> bool {
        self.facts(now).is_some_and(|facts| is_worth_a_scan(shape, &facts))
    }

    /// Where a scan that begins at this position should end at the latest. All partitions of a file get the same ends, so they need the same chunks. A file's sections are
    /// equally long: some partitions would skip a short last one, and get ahead of the others.
    pub(crate) fn end_of_section(&self, position: u64, file_bytes: u64) -> u64 {
        let most_bytes = (self.most_chunks as u64 / SECTION_SHARE).max(1) * self.chunk_bytes;
        let section_bytes = file_bytes.div_ceil(file_bytes.div_ceil(most_bytes).max(1)).max(1);
        ((position + section_bytes / 2) / section_bytes + 1) * section_bytes
    }

    /// Whether the memory has chunks of this section that a reader has used.
    pub(crate) fn has_served(&self, file_id: u64, section: &Range<u64>) -> bool {
        // Its first chunks may have served the section before.
        let later_part = (file_id, section.start.midpoint(section.end))..(file_id, section.end);
        self.state.lock().kept.iter().any(|kept| later_part.contains(&kept.place) && !kept.served.is_empty())
    }

    /// The chunks with these runs. Reads them if `may_read`. `None` if the page cache must serve the runs. Blocks.
    pub(super) fn window(&self, scan: &Scan<'_>, shape: &Shape, may_read: bool, now: Instant) -> Option<Window> {
        let positions = || self.positions(scan, &shape.span);
        let mut state = self.state.lock();
        if shape.span.end > scan.end || !(may_read || positions().all(|position| state.has((scan.file_id, position)))) {
            return None;
        }
        let wide = positions().count();
        state.widest = state.widest.max(wide);
        drop(state);
        let wanted_bytes = shape.bytes.div_ceil(wide.max(1) as u64);
        let chunks = positions().map(|position| self.chunk(scan, position, wanted_bytes, now));
        Some(Window { chunks: chunks.collect::<Option<_>>()?, chunk_bytes: self.chunk_bytes })
    }

    /// Reads the chunks that a scan will want next. Blocks.
    pub(crate) fn read_ahead(&self, scan: &Scan<'_>, part: &Range<u64>, now: Instant) {
        let _ = self.positions(scan, part).try_for_each(|position| self.chunk(scan, position, 0, now).map(drop));
    }

    /// Gives the system back the memory that nobody has needed for a while. Dead files need no call of their own: their ids are not used again.
    pub(crate) fn release(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.used.is_some_and(|used| now < used + KEPT_FOR) {
            return;
        }
        let (free, in_use): (VecDeque<_>, _) = state.kept.drain(..).partition(Kept::is_free);
        *state = State { kept: in_use, lessons: state.lessons, ..State::default() };
        free.iter().for_each(|kept| state.lessons.note_end_of(kept, now));
        // Freeing takes a while, and needs no lock.
        drop(state);
    }

    fn positions(&self, scan: &Scan<'_>, part: &Range<u64>) -> impl Iterator<Item = u64> + use<> {
        (part.start - part.start % self.chunk_bytes..part.end.min(scan.end)).step_by(self.chunk_bytes as usize)
    }

    /// `wanted_bytes` is 0 if the chunk is read ahead.
    fn chunk(&self, scan: &Scan<'_>, position: u64, wanted_bytes: u64, now: Instant) -> Option<Arc<Chunk>> {
        let place = (scan.file_id, position);
        let mut state = self.state.lock();
        if state.lessons.is_paused(now) {
            return None;
        }
        state.used = Some(now);
        if let Some(chunk) = state.find(place, scan.local_id, wanted_bytes) {
            return Some(chunk);
        }
        drop(state);
        let reading = self.reading.lock();
        let mut state = self.state.lock();
        if let Some(chunk) = state.find(place, scan.local_id, wanted_bytes) {
            return Some(chunk);
        }
        state.note_read(place, scan.local_id, wanted_bytes == 0);
        let Some(reused) = self.make_room(&mut state, now) else {
            tracing::debug!("readers of old records are too far apart for scans; using the page cache for a minute");
            state.lessons.paused_until = Some(now + PAUSE);
            return None;
        };
        drop(state);
        let mut bytes = reused.unwrap_or_else(|| only_huge_pages(self.chunk_bytes as usize));
        bytes.resize((scan.end - position).min(self.chunk_bytes) as usize, 0);
        // The reads of single runs will tell which of them the error concerns.
        (scan.read)(position, &mut bytes).ok()?;
        let mut state = self.state.lock();
        state.kept.push_back(Kept {
            place,
            chunk: Arc::new(Chunk { position, bytes }),
            served: Served::default(),
            wanted_bytes: 0,
        });
        // A reader that waits for this chunk gets its turn before the next one is read ahead.
        MutexGuard::unlock_fair(reading);
        state.find(place, scan.local_id, wanted_bytes)
    }

    /// Makes room for one more chunk, and returns memory for it if there is some. `None` if the limit is too low for these readers.
    fn make_room(&self, state: &mut State, now: Instant) -> Option<Option<BytesMut>> {
        let missed_chunks = state.misses / READS_PER_MISS;
        if missed_chunks > self.most_chunks / 4 * 3 {
            return None;
        }
        // As much is read ahead as a read needs.
        let wanted_chunks = (2 * state.widest + 1 + missed_chunks).min(self.most_chunks);
        let free = state.kept.iter().position(Kept::is_free).filter(|_| state.kept.len() >= wanted_chunks);
        let Some(oldest) = free.and_then(|at| state.kept.remove(at)) else {
            return (state.kept.len() < self.most_chunks).then_some(None);
        };
        state.lessons.note_end_of(&oldest, now);
        if state.gone.len() >= MOST_GONE {
            state.gone.pop_front();
        }
        state.gone.push_back((oldest.place, oldest.served));
        Some(Arc::into_inner(oldest.chunk).map(|chunk| chunk.bytes))
    }
}

impl State {
    fn has(&self, place: Place) -> bool {
        self.kept.iter().any(|kept| kept.place == place)
    }

    fn find(&mut self, place: Place, local_id: LocalId, wanted_bytes: u64) -> Option<Arc<Chunk>> {
        let mut kept = self.kept.remove(self.kept.iter().rposition(|kept| kept.place == place)?)?;
        if wanted_bytes > 0 {
            kept.served.add(local_id);
            kept.wanted_bytes += wanted_bytes;
        }
        let chunk = Arc::clone(&kept.chunk);
        self.kept.push_back(kept);
        Some(chunk)
    }

    /// A second consumer of a partition makes the device read its records again, and that is accepted. But the device must not read a chunk once for each partition in it.
    fn note_read(&mut self, place: Place, local_id: LocalId, is_ahead: bool) {
        let gone = self.gone.iter().rposition(|(gone, _)| *gone == place).and_then(|at| self.gone.remove(at));
        // Nobody needs what is read ahead of a topic's end.
        let gone = gone.filter(|(_, served)| !(is_ahead && served.is_empty()));
        let is_miss = gone.is_some_and(|(_, served)| !served.has(local_id));
        if is_miss {
            // There are neighbours. They only came too late.
            self.lessons.wasted = 0;
        }
        self.misses = if is_miss { self.misses + READS_PER_MISS } else { self.misses.saturating_sub(1) };
    }
}

#[cfg(test)]
mod tests;
