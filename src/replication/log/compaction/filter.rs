//! Decides which records of a batch stay, and builds the batch again without the others.
//!
//! A batch always keeps its first and last offset, because they give the sequences of an idempotent producer (KIP-98).

use bytes::Bytes;
use std::collections::HashMap;

use super::key_map::KeyMap;
use super::markers::Markers;
use crate::log::epochs::EpochEntry;
use crate::protocol::batch_builder;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{BatchHeader, BatchView};
use crate::protocol::records::{Record, RecordReader};

/// The last batch of a producer that the partition still knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastWrite {
    pub producer_epoch: i16,
    /// `None` if the partition knows only a marker of it.
    pub last_offset: Option<i64>,
}

/// The key is the producer id.
pub type LastWrites = HashMap<i64, LastWrite, ahash::RandomState>;

/// Keeps the newest record of each key. Tombstones stay for `delete.retention.ms`.
pub struct Filter<'a> {
    /// Holds all keys of the dirty part that ends at `mapped_end`. Records behind it stay.
    pub newest: &'a KeyMap,
    pub mapped_end: i64,
    /// Where the dirty part begins.
    pub clean_end: i64,
    /// The header of the last batch before this offset stays, even without records. Otherwise a consumer would never
    /// reach the end of the log.
    pub cleanable_end: i64,
    pub last_writes: &'a LastWrites,
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    /// See [`super::pass::Order::purgeable_end`].
    pub purgeable_end: i64,
    pub is_schemas_topic: bool,
    /// The leader epochs of the log, in order.
    pub epochs: &'a [EpochEntry],
}

/// What is left of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Left {
    /// The batch as it is.
    Whole,
    /// The new batch.
    Part(Bytes),
    Nothing,
}

/// What the header of a batch and its transaction decide, before its records are read.
#[derive(Clone, Copy, Debug)]
pub struct Fate {
    /// Its transaction was aborted, or it is a marker that nobody needs any more.
    pub drops_records: bool,
    /// A marker whose transaction has no batches left.
    pub marks_nothing: bool,
    /// Its header stays if no record does.
    keeps_header: bool,
}

#[derive(Default)]
struct Found {
    /// For each record, whether it stays.
    stays: Vec<bool>,
    left: usize,
    has_tombstones: bool,
}

impl Filter<'_> {
    /// Takes the next batch of the log. Call this once for each batch, in order.
    pub fn fate(&self, batch: &BatchView<'_>, markers: &mut Markers) -> Fate {
        let header = &batch.header;
        let is_control = header.attributes.is_control();
        let (is_aborted, marks_nothing) = match is_control {
            true => (false, markers.marks_nothing(batch)),
            false => (markers.is_aborted(batch), false),
        };
        Fate {
            drops_records: is_aborted || (marks_nothing && self.is_over(header)),
            marks_nothing,
            keeps_header: self.is_last_write(header)
                || self.begins_epoch(header)
                || header.last_offset() + 1 == self.cleanable_end,
        }
    }

    /// Whether the tombstones and markers of a batch may go (KIP-534).
    pub(super) fn is_over(&self, header: &BatchHeader) -> bool {
        header.last_offset() < self.purgeable_end.min(self.clean_end)
            && header.delete_horizon_ms().is_some_and(|horizon_ms| horizon_ms <= self.now_ms)
    }

    /// A follower copies a tombstone with the leader's delete horizon, but may still have the deleted value. A reader of
    /// that value needs time to reach the tombstone. Half of `delete.retention.ms` counts as enough, or each retry of a
    /// pass would rewrite the batch.
    fn has_early_horizon(&self, header: &BatchHeader) -> bool {
        let earliest_ms = self.now_ms.saturating_add(self.delete_retention_ms / 2);
        header.last_offset() >= self.clean_end && header.delete_horizon_ms().is_some_and(|ms| ms < earliest_ms)
    }

    /// Whether a follower needs this batch to know where the leader epoch before it ended. Without it, that follower
    /// would later, as leader, let an old leader keep records there that were never committed.
    fn begins_epoch(&self, header: &BatchHeader) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::LateEpochStarts.is_back() {
            return false;
        }

        let next = self.epochs.partition_point(|entry| entry.start_offset < header.base_offset);
        self.epochs.get(next).is_some_and(|entry| entry.epoch > 0 && entry.start_offset <= header.last_offset())
    }

    /// Whether a follower needs this batch to know the last sequence of its producer.
    fn is_last_write(&self, header: &BatchHeader) -> bool {
        let last = header.has_producer_id().then(|| self.last_writes.get(&header.producer_id)).flatten();
        last.is_some_and(|last| match last.last_offset {
            Some(last_offset) => header.last_offset() == last_offset,
            None => header.attributes.is_control() && header.producer_epoch == last.producer_epoch,
        })
    }

    /// Needs memory for `max_decompressed_bytes` if the batch is compressed and loses records.
    pub fn left_of(
        &self,
        batch: &BatchView<'_>,
        fate: Fate,
        max_decompressed_bytes: usize,
    ) -> Result<Left, BatchError> {
        let header = &batch.header;
        let found = match fate.drops_records {
            true => Found::default(),
            false => self.look(batch, max_decompressed_bytes)?,
        };
        if found.left == 0 {
            return match (fate.keeps_header, header.record_count) {
                (false, _) => Ok(Left::Nothing),
                (true, 0) => Ok(Left::Whole),
                (true, _) => Ok(Left::Part(batch_builder::emptied(header)?.freeze())),
            };
        }
        // The time of a tombstone starts when everything that it deletes is gone. That needs its key in the map.
        let is_mapped = header.last_offset() < self.mapped_end;
        let lacks_horizon = header.delete_horizon_ms().is_none() && (found.has_tombstones || fate.marks_nothing);
        let needs_new_horizon =
            self.has_early_horizon(header) && (found.has_tombstones || header.attributes.is_control());
        let starts_clock = is_mapped && (lacks_horizon || needs_new_horizon);
        if found.left == found.stays.len() && !starts_clock {
            return Ok(Left::Whole);
        }
        let horizon_ms = match starts_clock {
            true => Some(self.now_ms.saturating_add(self.delete_retention_ms)),
            false => header.delete_horizon_ms(),
        };
        let mut stays = found.stays.iter();
        let left = batch_builder::retain(batch, horizon_ms, max_decompressed_bytes, |_| stays.next() == Some(&true))?;
        Ok(Left::Part(left.freeze()))
    }

    fn look(&self, batch: &BatchView<'_>, max_decompressed_bytes: usize) -> Result<Found, BatchError> {
        let (is_control, is_over) = (batch.header.attributes.is_control(), self.is_over(&batch.header));
        let mut found = Found::default();
        let mut records = RecordReader::new(batch, max_decompressed_bytes)?;
        while let Some(record) = records.next() {
            let record = record?;
            let stays = is_control || self.stays(&record, is_over);
            found.stays.push(stays);
            found.left += usize::from(stays);
            found.has_tombstones |= stays && !is_control && record.value.is_none();
        }
        Ok(found)
    }

    fn stays(&self, record: &Record<'_>, tombstones_are_over: bool) -> bool {
        if record.offset >= self.mapped_end {
            return true;
        }
        // Such records are older than the topic's `cleanup.policy=compact`. Nothing could ever replace them.
        let Some(key) = record.key else { return false };
        if self.is_schemas_topic && is_key_of_redpanda(key) {
            return true;
        }
        let is_newest = self.newest.newest(key).is_none_or(|newest| record.offset >= newest);
        is_newest && (record.value.is_some() || !tombstones_are_over)
    }
}

/// Redpanda's records in `_schemas` count only at the offset `seq` of their key. Without one of them, the registry could
/// take the loser of a race for its winner.
fn is_key_of_redpanda(key: &[u8]) -> bool {
    const FIELD: &[u8] = br#""seq":"#;
    key.windows(FIELD.len()).any(|bytes| bytes == FIELD)
}
