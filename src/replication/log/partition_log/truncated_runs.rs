//! A run that is truncated in the middle keeps its whole length in the store. Retention by size must not count the
//! truncated bytes, or it would delete records in their place. So the log notes where it was truncated.

use super::{LogError, PartitionLog};
use crate::store::{StateKind, StateRow};

/// The key of a state row with offsets, in order.
const TRUNCATED_AT: &[u8] = b"truncated-at";

impl PartitionLog {
    /// Blocks for an index read.
    fn truncated_at(&self) -> Result<Vec<i64>, LogError> {
        let place = self.place();
        let rows = place.store.state_from(place.local_id, StateKind::Partition, TRUNCATED_AT, 1)?;
        let offsets = rows.iter().filter(|(key, _)| key == TRUNCATED_AT).flat_map(|(_, value)| value.as_chunks().0);
        Ok(offsets.copied().map(i64::from_be_bytes).collect())
    }

    /// The row to store with a truncation. Blocks for an index read.
    pub(super) fn truncated_at_row(&self, end_offset: i64) -> Result<StateRow, LogError> {
        let earlier = self.truncated_at()?.into_iter().filter(|offset| *offset < end_offset);
        let live = earlier.chain([end_offset]).filter(|offset| *offset > self.start_offset());

        let value: Vec<u8> = live.flat_map(i64::to_be_bytes).collect();
        let value = (!value.is_empty()).then(|| value.into());
        Ok(StateRow { kind: StateKind::Partition, key: TRUNCATED_AT.into(), value })
    }

    /// How many bytes of the runs from this offset on may be truncated, at most.
    pub async fn truncated_bytes(&self, from_offset: i64) -> Result<u64, LogError> {
        let place = self.place();
        let mut bytes = 0;
        for end_offset in self.truncated_at()?.into_iter().filter(|offset| *offset > from_offset) {
            bytes += place.store.truncated_bytes(place.local_id, end_offset).await?;
        }
        Ok(bytes)
    }
}
