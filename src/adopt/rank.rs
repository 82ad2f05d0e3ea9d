//! Says whose metadata Kafka gets on the way back: those with the highest rank.

use serde::{Deserialize, Serialize};

/// An offset alone does not rank metadata: an entry that was never committed can have more records than all that the
/// majority has committed in its place. So such an entry counts for less than one committed record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Rank {
    pub committed_offset: i64,
    /// Whether the metadata have more records, which may be committed too.
    pub has_more: bool,
}

impl Rank {
    pub(crate) fn committed(offset: i64) -> Self {
        Self { committed_offset: offset, has_more: false }
    }
}
