//! What the metadata knows of a partition's segments in the bucket. Its size does not depend on their number: the
//! newest segment leads to the others.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::image::MetadataImage;
use crate::bucket::segment::{Link, Segment};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The format version that first had archives.
pub const ARCHIVES_SINCE: u8 = 6;

/// The format version since which a leader can replace a tiered chain, and replicas can bring evicted records back.
pub const REBUILDS_SINCE: u8 = 7;

/// The format version since which a footer names the transactions that are open at its segment's end.
pub const OPEN_TRANSACTIONS_SINCE: u8 = 7;

/// It stays until its topic is deleted, so that no number comes twice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    /// What the next segments are made for. It rises with each commit, and when all segments are deleted.
    pub number: u64,
    /// Records below this offset are deleted.
    pub start_offset: i64,
    pub chain: Option<Chain>,
}

/// Segments without a gap between them. The newest one ends above the log start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// The number of its first commit.
    pub first_number: u64,
    /// No earlier segment is needed. After DeleteRecords, later ones may be unneeded too, until the leader has looked.
    pub oldest: Segment,
    pub newest: Link,
    /// The leader epoch of the last record. `None` if compaction has removed it.
    pub end_epoch: Option<LeaderEpoch>,
    /// No record has a larger timestamp.
    pub max_timestamp_ms: i64,
    pub committed_ms: i64,
    /// Set if every replica keeps all records on its disk, as for a compacted topic.
    pub whole: Option<Whole>,
}

/// When the first segments of a chain were made from a whole log, and how far that log was compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whole {
    pub written_ms: i64,
    pub clean_end: i64,
}

impl Archive {
    /// What holds after each change. Debug builds check it.
    pub fn invariants(&self, before: &Self) {
        debug_assert!(self.number >= before.number && self.start_offset >= before.start_offset, "{before:?} {self:?}");
        let Some(chain) = &self.chain else { return };
        debug_assert!((chain.oldest.base_offset..chain.end_offset()).contains(&self.start_offset), "{self:?}");
        debug_assert!((chain.first_number..self.number).contains(&chain.newest.segment.number), "{self:?}");
        debug_assert!(before.tiered().is_none_or(|old| old.end_offset() <= chain.end_offset()), "{before:?} {self:?}");
    }

    /// Where the tail begins.
    pub fn end_offset(&self) -> i64 {
        self.chain.as_ref().map_or(self.start_offset, Chain::end_offset)
    }

    pub fn bytes(&self) -> u64 {
        let bytes = |chain: &Chain| chain.newest.segment.bytes_to_end().saturating_sub(chain.oldest.bytes_before);
        self.chain.as_ref().map_or(0, bytes)
    }

    /// The chain, if replicas may drop its records from their disks.
    pub fn tiered(&self) -> Option<&Chain> {
        self.chain.as_ref().filter(|chain| chain.whole.is_none())
    }
}

impl Chain {
    pub fn end_offset(&self) -> i64 {
        self.newest.segment.end_offset
    }
}

impl MetadataImage {
    pub fn archive(&self, id: &TopicIdPartition) -> Option<&Arc<Archive>> {
        self.archives.get(id)
    }

    pub fn archives(&self) -> impl Iterator<Item = (&TopicIdPartition, &Arc<Archive>)> {
        self.archives.iter()
    }
}
