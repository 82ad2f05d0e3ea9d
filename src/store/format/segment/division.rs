//! Divides a segment into runs. With Kafka's indexes this reads one header for each run, and without them all headers.
//!
//! The indexes have no checksums. So an entry counts only if the batch there agrees with it.

use bytes::Bytes;
use std::io;

use super::{Header, are_intact, field};
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, DiskFile};
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// A multiple of the entries of both indexes. After a crash, an index ends with megabytes of zeros.
const INDEX_READ_BYTES: usize = 24 * 4096;
/// A run with a broken header reaches to the next intact batch, but takes at most the room of so many runs.
const LONGEST_DAMAGE_RUNS: u64 = 4;

/// A segment, or a run in it. Compaction may have left its first offsets without records, but not its last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub base_offset: i64,
    pub last_offset: i64,
    pub position: u64,
    pub length_bytes: u64,
    /// No record has a larger timestamp. It may be that of a record in another run of the segment.
    pub max_timestamp_ms: i64,
}

/// The entries of `N.index` and `N.timeindex`. Their offsets count from the segment's base offset.
#[derive(Default)]
pub(crate) struct Indexes {
    /// An offset, and the position of the first batch that was appended together with it.
    pub positions: Vec<(u32, u64)>,
    /// An offset, and the largest timestamp up to it.
    pub timestamps: Vec<(u32, i64)>,
}

impl Indexes {
    /// What is missing or unreadable only makes the division slower.
    pub(crate) fn read(offsets: Option<&dyn DiskFile>, times: Option<&dyn DiskFile>) -> Self {
        let number = |entry: &[u8], at| field(entry, at).map(u32::from_be_bytes);
        Indexes {
            positions: rising_entries(offsets, 8, |entry| Some((number(entry, 0)?, u64::from(number(entry, 4)?)))),
            timestamps: rising_entries(times, 12, |entry| {
                Some((number(entry, 8)?, i64::from_be_bytes(field(entry, 0)?)))
            }),
        }
    }

    /// Entries whose batches end at most `run_bytes` after each other, as far as there are such.
    fn ends(&self, run_bytes: u64) -> Vec<(u32, u64)> {
        let (mut ends, mut from) = (Vec::new(), 0);
        for (entry, (_, next_end)) in self.positions.iter().zip(self.positions.iter().skip(2)) {
            if next_end - from > run_bytes {
                ends.push(*entry);
                from = entry.1;
            }
        }
        ends
    }

    /// The first entry of the time index at this offset or behind it.
    fn time_entry_from(&self, offset: i64) -> Option<(u32, i64)> {
        let at = self.timestamps.partition_point(|(entry, _)| i64::from(*entry) < offset);
        self.timestamps.get(at).copied()
    }

    /// Where the search for this offset begins.
    fn position_before(&self, offset: u32) -> u64 {
        let earlier = self.positions.partition_point(|(entry, _)| *entry <= offset);
        self.positions[..earlier].last().map_or(0, |(_, position)| *position)
    }
}

fn rising_entries<T: Copy + Default + Ord>(
    file: Option<&dyn DiskFile>,
    entry_bytes: usize,
    parse: impl Fn(&[u8]) -> Option<(u32, T)>,
) -> Vec<(u32, T)> {
    let (mut entries, mut last) = (Vec::new(), (0, T::default()));
    while let Some(Ok(bytes)) = file.map(|file| file.read_at((entries.len() * entry_bytes) as u64, INDEX_READ_BYTES)) {
        for entry in bytes.chunks_exact(entry_bytes) {
            match parse(entry) {
                Some(entry) if entry.0 >= last.0 && entry.1 > last.1 => last = entry,
                _ => return entries,
            }
            entries.push(last);
        }
        if bytes.len() < INDEX_READ_BYTES {
            break;
        }
    }
    entries
}

/// Returns runs for all offsets of the segment. Only one with a single batch or with damage is longer than `run_bytes`.
/// Damage is no error here: the read of its run will tell.
pub(crate) fn divide(file: &dyn DiskFile, segment: Part, indexes: &Indexes, run_bytes: u64) -> io::Result<Vec<Part>> {
    let ends = indexes.ends(run_bytes);
    // So the device gets all these reads at once.
    ends.iter().for_each(|(_, position)| file.will_need(*position, RECORD_BATCH_HEADER_BYTES as u64));
    let mut division = Division { file, run_bytes, rest: segment, runs: Vec::new(), window: (0, Bytes::new()) };
    for (offset, position) in ends {
        let Some(end) = division.end_at(segment.base_offset.saturating_add(offset.into()), position)? else { continue };

        // Retention and the search by time would pass over a run whose limit is too low.
        let mut limit_ms = segment.max_timestamp_ms;
        if let Some((newest, timestamp_ms)) = indexes.time_entry_from(end.last_offset - segment.base_offset) {
            let offset = segment.base_offset.saturating_add(newest.into());
            if division.timestamp_at(offset, indexes.position_before(newest))? == Some(timestamp_ms) {
                limit_ms = limit_ms.min(timestamp_ms);
            }
        }
        division.take_up_to(end, limit_ms)?;
    }
    let end = End { last_offset: segment.last_offset, position: segment.length_bytes };
    division.take_up_to(end, segment.max_timestamp_ms)?;
    Ok(division.runs)
}

/// The end of a batch.
#[derive(Clone, Copy)]
struct End {
    last_offset: i64,
    position: u64,
}

struct Division<'a> {
    file: &'a dyn DiskFile,
    run_bytes: u64,
    /// What is in no run yet.
    rest: Part,
    runs: Vec<Part>,
    /// The last read, and its position.
    window: (u64, Bytes),
}

impl Division<'_> {
    fn header(&mut self, position: u64) -> io::Result<Option<Header>> {
        let (from, bytes) = &self.window;
        let end = position + RECORD_BATCH_HEADER_BYTES as u64;
        if position < *from || end > from + bytes.len() as u64 {
            let length = (end.next_multiple_of(BLOCK_BYTES as u64) - position) as usize;
            self.window = match self.file.read_at(position, length) {
                Err(error) if is_loss(&error) => return Ok(None),
                read => (position, read?),
            };
        }
        let (from, bytes) = &self.window;
        Ok(bytes.get((position - from) as usize..).and_then(Header::parse))
    }

    /// The end of the batch that an entry of the index means, if it is there, and something follows it.
    fn end_at(&mut self, offset: i64, from: u64) -> io::Result<Option<End>> {
        let (rest, mut position) = (self.rest, from);
        while (rest.position..from + self.run_bytes).contains(&position)
            && let Some(Header { base_offset, last_offset, size_bytes, .. }) = self.header(position)?
        {
            position += size_bytes;
            if last_offset >= offset {
                // Before version 2.0, Kafka noted the first offset. A wrong one would reach into the next batch.
                let agrees = (last_offset == offset || base_offset == offset)
                    && self.header(position)?.is_none_or(|next| next.base_offset > last_offset);
                let is_inside = (rest.base_offset..rest.last_offset).contains(&last_offset)
                    && position < rest.position + rest.length_bytes;
                return Ok((agrees && is_inside).then_some(End { last_offset, position }));
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the batch with this offset, if it is near `from`.
    fn timestamp_at(&mut self, offset: i64, from: u64) -> io::Result<Option<i64>> {
        let mut position = from;
        while position < from + self.run_bytes
            && let Some(header) = self.header(position)?
        {
            if header.last_offset >= offset {
                return Ok(Some(header.max_timestamp_ms));
            }
            position += header.size_bytes;
        }
        Ok(None)
    }

    /// Makes runs of everything before `end`. If that is too much for one, it goes from header to header.
    fn take_up_to(&mut self, end: End, limit_ms: i64) -> io::Result<()> {
        let mut seen = End { last_offset: self.rest.base_offset - 1, position: self.rest.position };
        let mut seen_ms = -1;
        while end.position - self.rest.position > self.run_bytes && seen.position < end.position {
            let fits = |header: &Header| {
                header.base_offset > seen.last_offset
                    && header.last_offset <= end.last_offset
                    && seen.position + header.size_bytes <= end.position
            };
            let Some(header) = self.header(seen.position)?.filter(fits) else {
                let most_bytes = seen.position - self.rest.position + LONGEST_DAMAGE_RUNS * self.run_bytes;
                let is_too_long = end.position - self.rest.position > most_bytes;
                let found = if is_too_long { self.end_of_damage(seen.position + 1, end)? } else { None };
                self.take(found.unwrap_or(end), limit_ms, most_bytes);

                let Some(found) = found else { return Ok(()) };
                (seen, seen_ms) = (found, -1);
                continue;
            };
            let next = End { last_offset: header.last_offset, position: seen.position + header.size_bytes };
            if seen.position > self.rest.position && next.position - self.rest.position > self.run_bytes {
                self.take(seen, if seen_ms < 0 { limit_ms } else { seen_ms }, u64::MAX);
                seen_ms = -1;
            }
            (seen, seen_ms) = (next, seen_ms.max(header.max_timestamp_ms));
        }
        self.take(end, limit_ms, u64::MAX);
        Ok(())
    }

    /// Searches for the next intact batch. Block by block, so that a bad sector takes nothing else with it.
    fn end_of_damage(&mut self, from: u64, end: End) -> io::Result<Option<End>> {
        for start in (from..end.position).step_by(BLOCK_BYTES) {
            let block = match self.file.read_at(start, BLOCK_BYTES + RECORD_BATCH_HEADER_BYTES) {
                Err(error) if is_loss(&error) => continue,
                Ok(block) if block.is_empty() => break,
                read => read?,
            };
            for (position, bytes) in (start..).zip(block.windows(RECORD_BATCH_HEADER_BYTES)) {
                if let Some(header) = Header::parse(bytes)
                    && self.is_batch_at(position, header, end)?
                {
                    return Ok(Some(End { last_offset: header.base_offset - 1, position }));
                }
            }
        }
        Ok(None)
    }

    /// A record's value can be a batch, too. But from there, the headers do not lead on for as long as a run.
    fn is_batch_at(&mut self, position: u64, first: Header, end: End) -> io::Result<bool> {
        if first.base_offset <= self.rest.base_offset || first.last_offset > end.last_offset {
            return Ok(false);
        }

        let mut seen = End { last_offset: first.last_offset, position: position + first.size_bytes };
        let far_enough = end.position.min(seen.position + self.run_bytes);
        while seen.position < far_enough {
            let Some(next) = self.header(seen.position)?.filter(|next| next.base_offset > seen.last_offset) else {
                return Ok(false);
            };
            seen = End { last_offset: next.last_offset, position: seen.position + next.size_bytes };
        }
        if seen.position > end.position {
            return Ok(false);
        }

        match self.file.read_at(position, first.size_bytes as usize) {
            Err(error) if is_loss(&error) => Ok(false),
            read => Ok(are_intact(&read?, first.base_offset..=first.last_offset)),
        }
    }

    fn take(&mut self, End { last_offset, position }: End, max_timestamp_ms: i64, most_bytes: u64) {
        let (rest, bytes) = (self.rest, position - self.rest.position);
        self.runs.push(Part { last_offset, length_bytes: bytes.min(most_bytes), max_timestamp_ms, ..rest });
        self.rest = Part { base_offset: last_offset + 1, position, length_bytes: rest.length_bytes - bytes, ..rest };
    }
}
