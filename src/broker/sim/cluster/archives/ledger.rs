//! What clients were told, and whether a read fits it: no record changes, is skipped or comes twice, and readers of
//! committed records get exactly those.

use bytes::Bytes;
use std::ops::Range;

use super::*;

/// The timestamp of a batch. No other batch has it, and it says what readers must do with the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value(pub i64);

impl Value {
    pub fn is_aborted(self) -> bool {
        self.0 % 2 == 1
    }

    /// Most batches share the key 0, and compaction removes them.
    pub fn key(self) -> i64 {
        if self.0 % 10 == 0 { self.0 } else { 0 }
    }
}

/// What a Fetch of committed records returns.
pub struct Fetched {
    pub offsets: Range<i64>,
    pub pieces: Vec<Bytes>,
    /// Producer and first offset.
    pub aborted: Vec<(i64, i64)>,
}

/// Of one partition.
pub struct Ledger {
    policy: Policy,
    /// The batches that were acknowledged or read, by first offset. Without markers.
    values: BTreeMap<i64, Value>,
    offsets: BTreeMap<Value, i64>,
    /// The longest batch that any leader has appended at an offset.
    sizes: BTreeMap<i64, u64>,
    /// The highest offset that DeleteRecords was asked for, and the highest that it has confirmed.
    may_start_at: i64,
    must_start_at: i64,
}

impl Ledger {
    pub fn new(policy: Policy) -> Self {
        let (values, offsets, sizes) = Default::default();
        Self { policy, values, offsets, sizes, may_start_at: 0, must_start_at: 0 }
    }

    pub fn may_delete(&mut self, offset: i64) {
        self.may_start_at = self.may_start_at.max(offset);
    }

    pub fn has_deleted(&mut self, offset: i64) {
        self.must_start_at = self.must_start_at.max(offset);
    }

    pub fn is_deleted(&self, offset: i64) -> bool {
        offset < self.must_start_at
    }

    fn may_start(&self, offset: i64) -> bool {
        let left_bytes = || self.sizes.range(offset..).map(|(_, bytes)| bytes).sum::<u64>();
        offset <= self.may_start_at || (self.policy == Policy::Deleted && left_bytes() >= RETENTION_BYTES)
    }

    pub fn appended(&mut self, offset: i64, bytes: usize) {
        let longest = self.sizes.entry(offset).or_default();
        *longest = (*longest).max(bytes as u64);
    }

    pub fn note(&mut self, offset: i64, value: Value, source: &str) {
        let before = *self.values.entry(offset).or_insert(value);
        assert!(before == value, "{source}: offset {offset} had {before:?}, and now has {value:?}");
        let other = *self.offsets.entry(value).or_insert(offset);
        // A log may forget the producer of a deleted batch.
        let is_single = other == offset || self.may_start(other.min(offset) + 1);
        assert!(is_single, "{source}: {value:?} is doubled, at {other} and {offset}");
    }

    /// All replicas may have lost the records from here on.
    pub fn forget_from(&mut self, offset: i64) {
        self.values.split_off(&offset);
    }

    pub fn check_end(&self, end_offset: i64, source: &str) {
        let lost = self.values.range(end_offset..).next();
        assert!(lost.is_none(), "{source}: the log ends at {end_offset}, without {lost:?}");
    }

    pub fn check_start(&self, offset: i64, source: &str) {
        assert!(self.may_start(offset), "{source}: young records are deleted, below {offset}");
    }

    /// Leaves out aborted records as Kafka's consumer does: from a transaction's first offset to the next abort marker.
    pub fn check(&mut self, fetched: &Fetched, source: &str) {
        let (mut listed, mut aborting, mut got) = (fetched.aborted.clone(), BTreeSet::new(), BTreeSet::new());
        let mut end_offset = i64::MIN;
        for view in fetched.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let view = view.expect("a batch");
            let batch = &view.header;
            let (offset, value) = (batch.base_offset, Value(batch.max_timestamp_ms));
            assert!(offset >= end_offset, "{source}: offset {offset} comes twice");
            end_offset = batch.last_offset() + 1;
            aborting.extend(listed.extract_if(.., |(_, first)| *first < end_offset).map(|(producer, _)| producer));
            if BatchInfo::replicated(0, batch, view.bytes).ends.is_some_and(|end| !end.marker.committed) {
                aborting.remove(&batch.producer_id);
            }
            if batch.attributes.is_control() || batch.record_count == 0 {
                continue;
            }
            self.note(offset, value, source);
            got.insert(offset);
            let is_hidden = batch.attributes.is_transactional() && aborting.contains(&batch.producer_id);
            assert!(is_hidden || !value.is_aborted(), "{source}: an aborted record is visible at {offset}");
            assert!(!is_hidden || value.is_aborted(), "{source}: a committed record is hidden at {offset}");
        }
        for (offset, value) in self.values.range(fetched.offsets.clone()) {
            let may_lack = self.policy == Policy::Compacted && value.key() == 0;
            assert!(got.contains(offset) || may_lack, "{source}: a read of {:?} skips {offset}", fetched.offsets);
        }
    }
}
