//! One slice of a search, in the partitions that this broker leads.
//!
//! It always reads in the partition whose turn it is by time, and notes only the offsets of hits. Then it reads the hits
//! again to show them. So its memory does not grow with the number of partitions times the size of their records.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use super::cursor::{Lane, Order, UNKNOWN, UNREAD};
use super::decode::{Decoder, Shown, Style, size_bytes};
use super::needle::Case;
use super::pace::{SMALL_READ_BYTES, Turn};
use super::query::Query;
use super::read::{Chunk, Patience, charge, led, offset_at};
use crate::nodes::Task;
use crate::protocol::record_batch::BatchHeader;
use crate::replica::Partition;
use crate::security::acl::Operation;
use crate::types::limits::RUN_TARGET_BYTES;
use crate::{Fault, FaultKind, Visit};

/// For finding hits, and once more for showing them.
const SLICE_TIME: Duration = Duration::from_millis(800);
/// Reads in a partition begin small, because most searches end after a few records.
const FIRST_READ_BYTES: usize = 64 * 1024;
const MAX_READ_BYTES: usize = 4 * 1024 * 1024;
/// Reads are smaller if it takes longer than this to decompress and decode one.
const WALK_TIME: Duration = Duration::from_millis(50);
/// A slice ends with the record that passes this.
const MAX_SHOWN_BYTES: usize = 4 * 1024 * 1024;
/// Hits that wait in all partitions together.
const MAX_HITS: usize = 256 * 1024;
/// Hits for `to:` are unlikely behind the first record that is this much later. Producers' clocks differ.
const LATE_RECORDS_MS: i64 = 60_000;
/// More unlikely records than this are searched last.
const LATE_BYTES: f64 = 8e6;
/// So many hits with odd times do not hold back the rest of their partition. One that is far ahead takes so many along.
const ODD_TIMES: usize = 20;

#[derive(Clone, Serialize, Deserialize)]
pub struct Scan {
    pub(super) topic: Arc<str>,
    pub(super) line: String,
    /// When the search began, for terms such as `from:2h`.
    pub(super) now_ms: i64,
    pub(super) order: Order,
    pub(super) limit: usize,
    pub(super) style: Style,
    pub(super) lanes: Vec<Lane>,
    #[serde(default)]
    pub(super) case: Case,
    /// Asks for [`Scanned::has_other_case`].
    #[serde(default)]
    pub(super) tries_other_case: bool,
    #[serde(default)]
    pub(super) times_in_order: bool,
    #[serde(default)]
    pub(super) columns: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Scanned {
    /// In their final order.
    pub(super) records: VecDeque<Shown>,
    /// After these records. Without the partitions that have failed.
    pub(super) lanes: Vec<Lane>,
    pub(super) failed: Vec<(i32, String)>,
    /// Damage that the search has passed.
    pub(super) skipped: BTreeSet<(i32, String)>,
    pub(super) bytes: u64,
    /// False from Ottla 0.2.
    #[serde(default)]
    pub(super) knows_new_syntax: bool,
    /// Whether [`Case::Smart`] would have found a record.
    #[serde(default)]
    pub(super) has_other_case: bool,
}

impl Task for Scan {
    const NAME: &'static str = "scan";
    type Answer = Scanned;

    async fn run(mut self, visit: Visit) -> Result<Scanned, Fault> {
        let topic = visit.topic(Operation::Read, &self.topic)?;
        let query = Query::parse(&self.line, self.now_ms, self.case).map_err(|why| FaultKind::Invalid.because(why))?;
        let mut scanned = Scanned { knows_new_syntax: true, ..Scanned::default() };
        let mut readers = Vec::new();
        for lane in std::mem::take(&mut self.lanes) {
            match led(&visit, &topic, lane.partition).and_then(|partition| Reader::new(partition, lane)) {
                Ok(reader) if reader.lane.remaining() == 0 => scanned.lanes.push(reader.lane),
                Ok(reader) => readers.push(reader),
                Err(fault) => scanned.failed.push((lane.partition, fault.message)),
            }
        }
        if readers.is_empty() {
            return Ok(scanned);
        }
        let turn = match charge(&visit, 0) {
            Duration::ZERO => super::reader_turn(&visit).await,
            wait => {
                tokio::time::sleep(wait.min(SLICE_TIME)).await;
                None
            }
        };
        let Some(turn) = turn else {
            scanned.lanes.extend(readers.iter().map(|reader| reader.lane));
            return Ok(scanned);
        };
        let slice = move || {
            let (_turn, decoder) = (turn, Decoder::new(&visit, &self.topic, self.style));
            let max_hits = self.limit.min(MAX_HITS / readers.len()).max(1);
            let other_case = self.tries_other_case.then(|| Query::parse(&self.line, self.now_ms, Case::Smart));
            let other_case = other_case.and_then(Result::ok).filter(|other| other.understood() != query.understood());
            Slice { visit, scan: self, query, other_case, decoder, max_hits, patience: Patience::from_now(), scanned }
                .run(readers)
        };
        Ok(spawn_blocking(slice).await?)
    }
}

#[derive(Clone, Copy)]
struct Hit {
    offset: i64,
    /// By which partitions are merged: see [`pass_odd_times`].
    timestamp_ms: i64,
    size_bytes: usize,
}

/// Gives each hit the most urgent time among the next ones. Otherwise one old record at the end of a partition would
/// hide the new records before it, until all other partitions are shown. Times that are in order stay as they are.
fn pass_odd_times(mut hits: &mut [Hit], order: Order) {
    // Behind a longer run of odd times, the hits count if they are too many to be odd themselves.
    let mut ranks: Vec<i64> = hits.iter().map(|hit| order.rank(hit.timestamp_ms)).collect();
    ranks.sort_unstable();

    while let Some((hit, rest)) = hits.split_first_mut() {
        let own = order.rank(hit.timestamp_ms);
        let has_many_ahead = ranks.iter().nth_back(ODD_TIMES).is_some_and(|rank| *rank > own);
        if let Ok(place) = ranks.binary_search(&own) {
            ranks.remove(place);
        }

        for next in rest.iter().take(if has_many_ahead { usize::MAX } else { ODD_TIMES }) {
            hit.timestamp_ms = order.first_ms(hit.timestamp_ms, next.timestamp_ms);
        }
        hits = rest;
    }
}

struct Reader {
    partition: Arc<Partition>,
    /// After `hits`.
    lane: Lane,
    hits: VecDeque<Hit>,
    read_bytes: usize,
    /// A guess, to read backwards in steps of `read_bytes`.
    bytes_per_offset: f64,
    /// The next read, if it has begun, and the guess after it.
    ahead: Option<JoinHandle<(Result<Chunk, Fault>, f64)>>,
    fault: Option<Fault>,
}

impl Reader {
    fn new(partition: Arc<Partition>, mut lane: Lane) -> Result<Self, Fault> {
        let is_end_old = partition.has_old_high_watermark();
        let (start, end) = (partition.start_offset(), partition.high_watermark());
        if is_end_old && lane.to > end {
            let why = format!("its new leader waits for its replicas: try again, or search the offsets below {end}");
            return Err(FaultKind::Unavailable.because(why));
        }

        lane.from = lane.from.max(start);
        if lane.end == UNKNOWN {
            (lane.end, lane.to) = (end, lane.to.min(end));
            lane.total = lane.remaining();
        }
        let local_offsets = end - partition.log().start_offset();
        let bytes_per_offset = partition.log().size_bytes().max(1) as f64 / local_offsets.max(1) as f64;
        Ok(Self {
            partition,
            lane,
            hits: VecDeque::new(),
            read_bytes: FIRST_READ_BYTES,
            bytes_per_offset,
            ahead: None,
            fault: None,
        })
    }

    /// The rank of what comes next here, and whether that is a hit.
    fn turn(&self, order: Order) -> Option<(i64, bool)> {
        match self.hits.front() {
            Some(hit) => Some((order.rank(hit.timestamp_ms), true)),
            None => (self.lane.remaining() > 0 && self.fault.is_none()).then_some((self.lane.rank, false)),
        }
    }

    /// Whether the next read goes to the bucket.
    fn is_in_bucket(&self, order: Order) -> bool {
        self.partition.is_evicted(if order == Order::Newest { self.lane.to - 1 } else { self.lane.from })
    }

    /// In a long search, the disk reads the next partition while this thread searches another one.
    fn read_ahead(&mut self, order: Order, patience: Patience) {
        if self.ahead.is_none() && self.hits.is_empty() && self.read_bytes >= RUN_TARGET_BYTES {
            let (partition, hits) = (Arc::clone(&self.partition), VecDeque::new());
            let mut copy = Self { partition, hits, ahead: None, fault: None, ..*self };
            self.ahead = Some(spawn_blocking(move || (copy.read(order, patience), copy.bytes_per_offset)));
        }
    }

    fn read(&mut self, order: Order, patience: Patience) -> Result<Chunk, Fault> {
        match (self.ahead.take(), order) {
            (Some(ahead), _) => {
                let (chunk, bytes_per_offset) = Handle::current().block_on(ahead)?;
                self.bytes_per_offset = bytes_per_offset;
                chunk
            }
            (None, Order::Newest) => self.read_last(patience),
            (None, Order::Oldest) => {
                Chunk::read(&self.partition, self.lane.from..self.lane.to, self.read_bytes, patience)
            }
        }
    }

    /// Reads the last of the remaining offsets. A log can only be read forwards, so this guesses where to begin.
    fn read_last(&mut self, patience: Patience) -> Result<Chunk, Fault> {
        let (to, max_bytes) = (self.lane.to, 2 * (self.read_bytes + RUN_TARGET_BYTES));
        let mut count = (self.read_bytes as f64 / self.bytes_per_offset) as i64;
        loop {
            if self.is_in_bucket(Order::Newest) {
                return Chunk::read_last_blocks(&self.partition, self.lane.from..to, self.read_bytes, patience);
            }
            count = count.min(self.lane.remaining()).min(to - self.partition.log().start_offset()).max(1);
            let mut chunk = Chunk::read(&self.partition, to - count..to, max_bytes, patience)?;
            if chunk.offsets.end < to {
                count = (count / 2).min(to - chunk.offsets.end);
                continue;
            }
            // The whole first batch, so that the next read does not open it again.
            let first = chunk.records.pieces.first().and_then(|piece| BatchHeader::parse(piece).ok());
            let from = first.map_or(to, |first| first.base_offset).min(to - count).max(self.lane.from);
            chunk.offsets.start = from.max(self.partition.start_offset());
            self.bytes_per_offset = (chunk.records.bytes as f64 / (to - from) as f64).max(self.bytes_per_offset / 8.0);
            return Ok(chunk);
        }
    }
}

/// All its methods block.
struct Slice {
    visit: Visit,
    scan: Scan,
    query: Query,
    /// Until it has found a record.
    other_case: Option<Query>,
    decoder: Decoder,
    /// For each partition.
    max_hits: usize,
    patience: Patience,
    scanned: Scanned,
}

impl Slice {
    fn run(mut self, mut readers: Vec<Reader>) -> Scanned {
        let hits = self.find(&mut readers);
        self.patience = Patience::from_now();
        let shown = self.show(&mut readers, &hits);
        for (place, hit) in hits.into_iter().skip(shown).rev() {
            readers.get_mut(place).into_iter().for_each(|reader| reader.hits.push_front(hit));
        }
        for Reader { mut lane, hits, fault, .. } in readers {
            if let Some(next) = hits.front() {
                lane.go_to(self.scan.order, next.offset, next.timestamp_ms);
            }
            // Records that come before the failure must arrive first. The next slice meets it again.
            match fault.filter(|_| self.scanned.records.iter().all(|record| record.partition != lane.partition)) {
                Some(fault) => self.scanned.failed.push((lane.partition, fault.message)),
                None => self.scanned.lanes.push(lane),
            }
        }
        self.scanned
    }

    /// The next hits in their order, each with the place of its reader.
    fn find(&mut self, readers: &mut [Reader]) -> Vec<(usize, Hit)> {
        let (order, began) = (self.scan.order, Instant::now());
        let turns = readers.iter().enumerate().filter_map(|(place, reader)| Some((reader.turn(order)?, place)));
        let mut turns: BinaryHeap<_> = turns.collect();
        let (mut hits, mut shown_bytes, mut may_read) = (Vec::new(), 0, true);
        let (console, mut is_alone) = (Arc::clone(&self.visit.console), false);
        while hits.len() < self.scan.limit
            && shown_bytes < MAX_SHOWN_BYTES
            && let Some((_, place)) = turns.pop()
        {
            if may_read
                && is_alone
                && let Some(next) = turns.peek().and_then(|(_, next)| readers.get_mut(*next))
            {
                next.read_ahead(order, self.patience);
            }
            let Some(reader) = readers.get_mut(place) else { break };
            if let Some(hit) = reader.hits.pop_front() {
                shown_bytes += hit.size_bytes.min(self.scan.style.max_bytes);
                hits.push((place, hit));
            } else if may_read {
                let bytes_before = self.scanned.bytes;
                let mut turn = console.pace.turn(&console.broker);
                is_alone = turn.is_none();
                turn.take_if(|_| reader.is_in_bucket(order));
                if turn.is_some() {
                    reader.read_bytes = reader.read_bytes.min(SMALL_READ_BYTES);
                }
                reader.fault = self.step(reader).err();
                turn.map_or_else(std::thread::yield_now, Turn::rest);
                let wait = charge(&self.visit, (self.scanned.bytes - bytes_before) as usize);
                may_read = reader.fault.is_some() || (wait.is_zero() && began.elapsed() < SLICE_TIME);
            } else {
                break;
            }
            turns.extend(reader.turn(order).map(|turn| (turn, place)));
        }
        hits
    }

    /// Reads once, and notes the hits.
    fn step(&mut self, reader: &mut Reader) -> Result<(), Fault> {
        if reader.lane.rank == UNREAD {
            self.limit_by_time(reader)?;
        }
        reader.lane.from = reader.lane.from.max(reader.partition.start_offset());
        if reader.lane.remaining() == 0 {
            return Ok(());
        }
        let order = self.scan.order;
        let mut chunk = reader.read(order, self.patience)?;
        chunk.offsets.start = chunk.offsets.start.max(reader.lane.from);
        self.scanned.skipped.extend(chunk.damage.take().map(|why| (reader.lane.partition, why)));
        let began = Instant::now();
        self.scanned.bytes += chunk.records.bytes as u64;
        // More hits than are kept, to know where and when to go on.
        let (mut hits, mut reached_ms, most) = (VecDeque::new(), None, self.max_hits + 1 + ODD_TIMES);
        self.decoder.missed_text = None;
        chunk.walk(|_, record, transaction| {
            // The time of the last record alone may be odd.
            reached_ms = Some(order.first_ms(reached_ms.unwrap_or(record.timestamp_ms), record.timestamp_ms));
            if self.other_case.take_if(|other| other.matches(record, transaction, &mut self.decoder)).is_some() {
                self.scanned.has_other_case = true;
            }
            let has_room = order == Order::Newest || hits.len() < most;
            if has_room && self.query.matches(record, transaction, &mut self.decoder) {
                let hit =
                    Hit { offset: record.offset, timestamp_ms: record.timestamp_ms, size_bytes: size_bytes(record) };
                if order == Order::Newest {
                    hits.push_front(hit)
                } else {
                    hits.push_back(hit)
                };
                hits.truncate(most);
            }
        })?;
        // The lane stays before these records, so that they are searched after the outage.
        if let Some(why) = &self.decoder.missed_text {
            return Err(FaultKind::Unavailable.because(format!("its records cannot be decoded now: {why}")));
        }

        let factor = WALK_TIME.div_duration_f64(began.elapsed()).min(4.0);
        reader.read_bytes = ((reader.read_bytes as f64 * factor) as usize).clamp(FIRST_READ_BYTES, MAX_READ_BYTES);
        let lane = &mut reader.lane;
        match order {
            Order::Newest => lane.to = chunk.offsets.start.min(lane.to),
            Order::Oldest => lane.from = chunk.offsets.end,
        }
        lane.rank = reached_ms.map_or(lane.rank.min(UNREAD - 1), |time_ms| order.rank(time_ms));
        pass_odd_times(hits.make_contiguous(), order);
        if let Some(next) = hits.get(self.max_hits) {
            lane.go_to(order, next.offset, next.timestamp_ms);
        }
        hits.truncate(self.max_hits);
        reader.hits = hits;
        Ok(())
    }

    /// Asks the log's index, so that a search for an hour begins with that hour. The index knows that no earlier
    /// record is newer, but not that no later one is older.
    fn limit_by_time(&self, Reader { partition, lane, bytes_per_offset, .. }: &mut Reader) -> Result<(), Fault> {
        let find = |time_ms| match partition.is_evicted(partition.start_offset()) {
            true => self.patience.wait(offset_at(&self.visit, partition, time_ms))?,
            false => Handle::current().block_on(offset_at(&self.visit, partition, time_ms)),
        };
        let (from_ms, to_ms) = (*self.query.times_ms.start(), *self.query.times_ms.end());
        if from_ms > i64::MIN {
            lane.from = lane.from.max(find(from_ms)?.unwrap_or(lane.to));
        }
        lane.total = lane.remaining();

        let Some(late_ms) = to_ms.checked_add(LATE_RECORDS_MS) else { return Ok(()) };
        let late_from = find(late_ms)?.unwrap_or(lane.to).max(lane.from).min(lane.to);
        let is_far = (lane.to - late_from) as f64 * *bytes_per_offset > LATE_BYTES || partition.is_evicted(late_from);
        if self.scan.times_in_order {
            lane.to = late_from;
            lane.total = lane.remaining();
        } else if is_far && lane.late_from.is_none() {
            lane.to = late_from;
            lane.late_from = Some(late_from);
        }
        Ok(())
    }

    /// Returns how many of the hits it has dealt with. Retention or compaction may have removed some meanwhile.
    fn show(&mut self, readers: &mut [Reader], hits: &[(usize, Hit)]) -> usize {
        let mut ready: BTreeMap<_, Option<Shown>> = hits.iter().map(|(at, hit)| ((*at, hit.offset), None)).collect();
        let (began, mut bytes) = (Instant::now(), 0);
        for (done, &(place, Hit { offset, timestamp_ms, .. })) in hits.iter().enumerate() {
            let Some(reader) = readers.get_mut(place) else { return done };
            if matches!(ready.get(&(place, offset)), Some(None)) {
                if done > 0 && (bytes >= MAX_SHOWN_BYTES || began.elapsed() > SLICE_TIME) {
                    return done;
                }
                // The other hits in this batch are shown too, so that it is opened once.
                let read =
                    Chunk::read(&reader.partition, offset..offset + 1, 1, self.patience).and_then(|mut chunk| {
                        let first = chunk.records.pieces.first().and_then(|piece| BatchHeader::parse(piece).ok());
                        chunk.offsets = first.map_or(0..0, |first| first.base_offset..chunk.records.end_offset);
                        chunk.walk(|batch, record, transaction| {
                            if let Some(slot) = ready.get_mut(&(place, record.offset))
                                && (record.offset == offset || bytes < 4 * MAX_SHOWN_BYTES)
                            {
                                let mut shown = self.decoder.show(reader.lane.partition, batch, record, transaction);
                                shown
                                    .columns
                                    .extend(self.scan.columns.iter().map(|name| self.decoder.column(name, record)));
                                bytes += slot.insert(shown).memory_bytes();
                            }
                        })
                    });
                if let Err(fault) = read {
                    reader.fault = Some(fault);
                    return done;
                }
            }
            if let Some(mut shown) = ready.remove(&(place, offset)).flatten() {
                shown.merged_at_ms = Some(timestamp_ms).filter(|time_ms| *time_ms != shown.timestamp_ms);
                self.scanned.records.push_back(shown);
            }
        }
        hits.len()
    }
}
