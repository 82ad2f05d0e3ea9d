//! Notes which batches damage has taken while their producers could still send them again. In the log, such a gap looks
//! like one that compaction has left.

use super::Patch;
use crate::log::producers::BatchMetadata;
use crate::log::{LogError, PartitionLog};
use crate::store::{StateKind, StateRow};

/// The key of the state row with their base offsets, in order.
const LOST_BATCHES: &[u8] = b"lost-batches";

impl PartitionLog {
    /// Their base offsets, in order. Compaction may have removed some of them before the damage. Blocks for an index read.
    pub(crate) fn lost_batches(&self) -> Result<Vec<i64>, LogError> {
        let place = self.place();
        let rows = place.store.state_from(place.local_id, StateKind::Partition, LOST_BATCHES, 1)?;
        let offsets = rows.iter().filter(|(key, _)| key == LOST_BATCHES).flat_map(|(_, value)| value.as_chunks().0);
        Ok(offsets.copied().map(i64::from_be_bytes).collect())
    }

    /// The row to store with a truncation, if it changes. Other batches get these offsets. Blocks for an index read.
    pub(in crate::log) fn lost_batches_row_below(&self, end_offset: i64) -> Result<Option<StateRow>, LogError> {
        let noted = self.lost_batches()?;
        let kept = noted.partition_point(|offset| *offset < end_offset);
        Ok((kept < noted.len()).then(|| row(&noted[..kept])))
    }
}

fn row(lost: &[i64]) -> StateRow {
    let value = (!lost.is_empty()).then(|| lost.iter().flat_map(|offset| offset.to_be_bytes()).collect());
    StateRow { kind: StateKind::Partition, key: LOST_BATCHES.into(), value }
}

impl Patch {
    /// The row to store with its runs, if it changes.
    pub(super) fn lost_batches_row(&self, log: &PartitionLog) -> Result<Option<StateRow>, LogError> {
        let noted = log.lost_batches()?;
        if noted.is_empty() && self.damaged.is_empty() {
            return Ok(None);
        }

        let was_damaged = |offset: &i64| {
            noted.binary_search(offset).is_ok() || self.damaged.iter().any(|offsets| offsets.contains(offset))
        };
        let is_missing = |offset: &i64| self.batches.get(offset).is_none_or(super::Batch::is_stand_in);
        let producers = log.producers()?;
        let known = producers.iter().flat_map(|(_, entry)| &entry.batches).map(BatchMetadata::first_offset);
        let mut lost: Vec<i64> = known.filter(was_damaged).filter(is_missing).collect();
        lost.sort_unstable();

        Ok((lost != noted).then(|| row(&lost)))
    }
}
