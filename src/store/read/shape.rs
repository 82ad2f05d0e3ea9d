//! How the runs that a read wants lie in one file.

use std::ops::Range;

/// The runs that a read wants of one file.
#[derive(Clone, Debug)]
pub(super) struct Shape {
    /// From the beginning of the first run in the file to the end of the last. Moved runs may lie in another order than
    /// their offsets.
    pub span: Range<u64>,
    pub bytes: u64,
    pub runs: u64,
}

impl Shape {
    pub(super) fn of(place: &Range<u64>) -> Self {
        Shape { span: place.clone(), bytes: place.end - place.start, runs: 1 }
    }

    pub(super) fn add(&mut self, place: &Range<u64>) {
        self.span = self.span.start.min(place.start)..self.span.end.max(place.end);
        self.bytes += place.end - place.start;
        self.runs += 1;
    }

    pub(super) fn span_bytes(&self) -> u64 {
        self.span.end - self.span.start
    }

    /// One of so many partitions that take turns with runs of this length.
    #[cfg(test)]
    pub(super) fn among(partitions: u64, run_bytes: u64, span: Range<u64>) -> Self {
        let runs = (span.end - span.start).div_ceil(partitions * run_bytes);
        Shape { bytes: (span.end - span.start) / partitions, span, runs }
    }
}
