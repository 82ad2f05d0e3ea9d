//! Tells from the places of a read's runs whether a scan would serve it well.

use std::ops::Range;

use crate::read::read_ahead::{DENSE_SHARE, JOINED_GAP_BYTES};

/// `sendfile` sends longer runs of a dense read more cheaply, because it copies nothing.
const SHORT_RUN_BYTES: u64 = 32 * 1024;
/// A read that wants less than this share of its span is never a scan.
const THIN_SHARE: u64 = 256;

/// The runs that a read wants of one file.
#[derive(Clone, Debug)]
pub(crate) struct Shape {
    /// From the beginning of the first run in the file to the end of the last.
    pub span: Range<u64>,
    pub bytes: u64,
    runs: u64,
}

/// When a scan is better than the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pays {
    Always,
    /// If the other partitions in the span are read at the same time.
    WithNeighbours,
    Never,
}

impl Shape {
    pub(crate) fn of(place: &Range<u64>) -> Self {
        Shape { span: place.clone(), bytes: place.end - place.start, runs: 1 }
    }

    pub(crate) fn add(&mut self, place: &Range<u64>) {
        self.span = self.span.start.min(place.start)..self.span.end.max(place.end);
        self.bytes += place.end - place.start;
        self.runs += 1;
    }

    pub(crate) fn span_bytes(&self) -> u64 {
        self.span.end - self.span.start
    }

    pub(super) fn pays(&self) -> Pays {
        if self.bytes * DENSE_SHARE >= self.span_bytes() {
            return if self.bytes < self.runs * SHORT_RUN_BYTES { Pays::Always } else { Pays::Never };
        }
        // With short gaps, the page cache would read the whole span, too.
        if self.runs * JOINED_GAP_BYTES >= self.span_bytes() {
            return Pays::Always;
        }
        if self.bytes * THIN_SHARE >= self.span_bytes() { Pays::WithNeighbours } else { Pays::Never }
    }
}

#[cfg(test)]
impl Shape {
    /// One of so many partitions that take turns with runs of this length.
    pub(super) fn among(partitions: u64, run_bytes: u64, span: Range<u64>) -> Self {
        let runs = (span.end - span.start).div_ceil(partitions * run_bytes);
        Shape { bytes: (span.end - span.start) / partitions, span, runs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scans_are_for_runs_that_are_short_or_apart_but_not_too_far() {
        let pays = |partitions, run_bytes| Shape::among(partitions, run_bytes, 0..16 << 20).pays();
        assert_eq!([pays(1, 16_000), pays(6, 16_000), pays(50, 1_000)], [Pays::Always; 3]);
        assert_eq!([pays(16, 16_000), pays(200, 1_000), pays(100, 100_000)], [Pays::WithNeighbours; 3]);
        assert_eq!([pays(1, 100_000), pays(1_000, 1_000)], [Pays::Never; 2]);
    }
}
