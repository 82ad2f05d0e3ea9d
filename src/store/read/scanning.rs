//! Serves the reads of consumers from the memory for scans ([`crate::read::scan`]).

use std::io;
use std::ops::Range;
use std::time::Instant;

use super::{Reader, end_of, is_long, place_of};
use crate::format::record_file::Seed;
use crate::index::values::RunValue;
use crate::io::{BLOCK_BYTES, Through};
use crate::read::loaded::Effort;
use crate::read::parts::Parts;
use crate::read::scan::{Scan, Window};
use crate::read::shape::Shape;
use crate::{LocalId, Select, StoreError};

/// The part of a file that a scan is at.
pub(super) struct Scanned {
    pub window: Window,
    seed: Seed,
}

/// The runs that a read has found so far in its latest file.
pub(super) struct Section {
    file_id: u64,
    shape: Shape,
    end: u64,
}

impl Reader {
    /// Whether a read should end before its next run, because it is a scan that has reached the end of its section. A megabyte of one partition among hundreds lies in more of
    /// the file than fits into memory. But a scan goes on through sections that others have passed: otherwise a partition that is behind would stay behind.
    pub(super) fn ends_scan(&self, section: &mut Option<Section>, next: &RunValue) -> bool {
        let Some(known) = section else {
            let (file_id, shape, end) = (next.file_id, Shape::of(&place_of(next)), self.end_of_section(next));
            *section = Some(Section { file_id, shape, end });
            return false;
        };
        let is_in_file = next.file_id == known.file_id;
        if !is_in_file || end_of(next) > known.end {
            known.end = u64::MAX;
            if self.scans.suit(&known.shape, Instant::now()) {
                known.end = self.end_of_section(next);
                if !self.scans.has_served(next.file_id, &(next.position..known.end)) {
                    return true;
                }
            }
        }
        if !is_in_file {
            *section = None;
            return self.ends_scan(section, next);
        }
        known.shape.add(&place_of(next));
        false
    }

    /// The end of the section that begins with this run.
    fn end_of_section(&self, first: &RunValue) -> u64 {
        let length = self.is_alive(first.file_id).then(|| self.length_of(first.file_id)).flatten();
        length.map_or(u64::MAX, |length| self.scans.end_of_section(first.position, length).min(length))
    }

    /// Gets these runs of one file into the memory for scans. `None` if they must come through the page cache.
    pub(super) fn scan(&self, local_id: LocalId, file_id: u64, shape: &Shape, may_read: bool) -> Option<Scanned> {
        let seed = Seed { file_id, salt: self.salt(file_id)? };
        let window = |scan: &Scan<'_>| self.scans.window(scan, shape, may_read, Instant::now());
        Some(Scanned { window: self.with_scan(local_id, file_id, window)??, seed })
    }

    pub(super) fn scan_ahead(&self, local_id: LocalId, file_id: u64, part: &Range<u64>) {
        self.with_scan(local_id, file_id, |scan| self.scans.read_ahead(scan, part, Instant::now()));
    }

    fn with_scan<T>(&self, local_id: LocalId, file_id: u64, work: impl FnOnce(&Scan<'_>) -> T) -> Option<T> {
        if !self.is_alive(file_id) {
            return None;
        }
        let end = match self.written_to(file_id) {
            u64::MAX => self.length_of(file_id).map(|length| length - length % BLOCK_BYTES as u64)?,
            written_to => written_to - written_to % self.scans.chunk_bytes(),
        };
        let read = |position, room: &mut [u8]| self.read_chunk(file_id, position, room);
        Some(work(&Scan { local_id, file_id, end, read: &read }))
    }

    fn read_chunk(&self, file_id: u64, position: u64, room: &mut [u8]) -> io::Result<()> {
        let cached = self.file(file_id, Through::Cache)?;
        // What a slow device has delivered should stay for the next consumer. But in the file that is being written, the system would read zeros ahead.
        let should_stay = self.drop_behind.was_slow_lately(Instant::now()) && self.written_to(file_id) == u64::MAX;
        if should_stay || cached.is_cached(position, room.len()) {
            return cached.read_into(position, room);
        }
        let (file, begun) = (self.file(file_id, Through::Device)?, Instant::now());
        file.read_into(position, room)?;
        self.drop_behind.note_speed(Effort { read_bytes: room.len() as u64, took: begun.elapsed() }, begun);
        Ok(())
    }

    /// Like [`Self::take_run`]. `None` if the run's checksum is wrong.
    pub(super) fn take_scanned(
        &self,
        scanned: &Scanned,
        base_offset: i64,
        run: &RunValue,
        select: &mut dyn Select,
        parts: &mut Parts,
    ) -> Option<Result<bool, StoreError>> {
        let (info, window) = (run.info(base_offset), &scanned.window);
        let batches = window.bytes(place_of(run))?;
        if !run.matches(base_offset, scanned.seed, &batches) {
            return None;
        }
        let cut = match select.cut(&info, &batches) {
            Ok(cut) => cut,
            Err(what) => return Some(Err(self.damaged(base_offset, run, &what))),
        };
        if let Some(wanted) = cut.range {
            if is_long(run) {
                let part = run.position + wanted.start as u64..run.position + wanted.end as u64;
                window.slices(part).for_each(|slice| parts.push(slice));
            } else {
                parts.copy(batches.get(wanted).unwrap_or_default());
            }
        }
        Some(Ok(!cut.full))
    }
}
