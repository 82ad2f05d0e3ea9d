//! Which batches are so new that their producers may still send them again.
//!
//! Producers expire by their records' timestamps, as in Kafka. But one that copies old records is not idle. If the log
//! forgot it, a retry would be stored twice.

use std::time::Duration;
use tokio::time::Instant;

use super::producers::RETRY_WINDOW_MS;

#[derive(Debug)]
pub(super) struct RetryWindow {
    start_offset: i64,
    /// The log's end at `noted_at`. It becomes the start when it is old enough.
    noted_offset: i64,
    noted_at: Instant,
}

impl RetryWindow {
    /// For a log that is just loaded. Nobody knows how new its batches are.
    pub(super) fn new(end_offset: i64) -> Self {
        Self { start_offset: 0, noted_offset: end_offset, noted_at: Instant::now() }
    }

    /// Returns the offset below which no batch comes again.
    pub(super) fn advance(&mut self, end_offset: i64) -> i64 {
        if self.noted_at.elapsed() >= Duration::from_millis(RETRY_WINDOW_MS) {
            *self = Self { start_offset: self.noted_offset, ..Self::new(end_offset) };
        }
        self.start_offset
    }

    /// Begins anew: what is noted after the next window becomes the start only after another one.
    pub(super) fn hold(&mut self) {
        self.noted_offset = self.start_offset;
        self.noted_at = Instant::now();
    }

    pub(super) fn truncate(&mut self, end_offset: i64) {
        self.start_offset = self.start_offset.min(end_offset);
        self.noted_offset = self.noted_offset.min(end_offset);
    }
}
