//! Takes over the compaction of another replica (`replica/mender/deleted_values.rs`).

use bytes::Bytes;
use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use super::{Batch, Patch, has_tombstone};
use crate::log::{LogError, PartitionLog};
use crate::protocol::batch_builder::{emptied, retain};
use crate::protocol::record_batch::{BatchView, Batches};
use crate::protocol::records::{Record, RecordReader};
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

impl Patch {
    /// Drops the values at these offsets that another replica lacks. `records` are all that it has from the first offset
    /// on. Returns the offset after them, or `None` if they are not from this log's history.
    pub fn compact_like(
        &mut self,
        log: &PartitionLog,
        records: &Bytes,
        offsets: Range<i64>,
    ) -> Result<Option<i64>, LogError> {
        let epochs = log.epochs()?;
        let mut others = BTreeMap::new();
        let mut end_offset = offsets.start;
        for view in Batches::new(records) {
            let view = view?;
            view.check_crc()?;
            end_offset = (view.header.last_offset() + 1).min(offsets.end);
            if view.header.base_offset >= offsets.end {
                break;
            }

            let other = Batch::of(&view, records);
            if !epochs.allows(end_offset - 1, view.header.leader_epoch) || self.contradicts(&other) {
                return Ok(None);
            }
            others.insert(view.header.base_offset, other);
        }

        let is_compared =
            |own: &&Batch| own.has_data() && (offsets.start..end_offset).contains(&own.header.last_offset());
        for own in self.batches.values().filter(is_compared).cloned().collect::<Vec<_>>() {
            let base_offset = own.header.base_offset;
            let other = others.get(&base_offset);
            if self.source_holes.contains(&own.header.last_offset()) && own.may_be_missing_in(other)? {
                self.has_kept_in_holes = true;
                continue;
            }

            let left = own.compacted_like(other)?;
            self.has_dropped |= left.as_ref().is_none_or(|left| left.header.record_count < own.header.record_count);
            match left {
                Some(left) => self.batches.insert(base_offset, left),
                None => self.batches.remove(&base_offset),
            };
        }
        Ok((end_offset > offsets.start).then_some(end_offset))
    }

    /// Whether [`Self::compact_like`] has kept a batch only because of [`Self::source_holes`].
    pub fn has_kept_in_holes(&self) -> bool {
        self.has_kept_in_holes
    }

    /// After [`Self::compact_like`]: adds the tombstones that only the other replica has, without the values beside them.
    /// The arguments are those of [`Self::add`]. Returns false if some may be aborted, and are left out.
    pub fn add_tombstones(
        &mut self,
        log: &PartitionLog,
        records: &Bytes,
        aborted: &[(i64, i64)],
    ) -> Result<bool, LogError> {
        let mut wanted = Vec::new();
        let mut has_new_tombstones = false;
        for view in Batches::new(records) {
            let view = view?;
            view.check_crc()?;
            let own = self.batches.get(&view.header.base_offset).filter(|own| own.has_data());
            let own_count = own.map_or(0, |own| own.header.record_count);

            if view.header.attributes.is_control() {
                // Markers tell which tombstones are aborted.
                wanted.extend_from_slice(view.bytes);
            } else if self.offsets.contains(&view.header.last_offset())
                && view.header.record_count > own_count
                && has_tombstone(&view)?
                && let Some(merged) = Batch::of(&view, records).compacted_like(own)?
                && merged.header.record_count > own_count
            {
                wanted.extend_from_slice(&merged.bytes);
                has_new_tombstones = true;
            }
        }

        if !has_new_tombstones {
            return Ok(true);
        }

        // The comparison has found the same history at these offsets.
        self.source_committed_end = self.offsets.end;
        Ok(!self.add(log, &wanted.into(), aborted)?.has_undecided)
    }

    /// Compaction never changes the bounds of a batch.
    fn contradicts(&self, other: &Batch) -> bool {
        let bounds = |batch: &Batch| (batch.header.base_offset, batch.header.last_offset());
        let before = self.batches.range(..=other.header.last_offset()).rev().map(|(_, own)| own);
        let mut overlapping = before.take_while(|own| own.header.last_offset() >= other.header.base_offset);
        !other.is_stand_in() && overlapping.any(|own| own.has_data() && bounds(own) != bounds(other))
    }
}

impl Batch {
    pub(super) fn has_data(&self) -> bool {
        self.header.record_count > 0 && !self.header.attributes.is_control()
    }

    /// For a batch within the other replica's holes. That replica can take a batch's tombstones long before its values.
    fn may_be_missing_in(&self, other: Option<&Self>) -> Result<bool, LogError> {
        let Some(other) = other.filter(|other| !other.is_stand_in()) else { return Ok(true) };
        let has_fewer = other.header.record_count < self.header.record_count;
        Ok(has_fewer && other.offsets_of(|record| record.value.is_some())?.is_empty())
    }

    fn offsets_of(&self, is_wanted: impl Fn(&Record<'_>) -> bool) -> Result<HashSet<i64>, LogError> {
        let mut offsets = HashSet::new();
        if self.has_data() {
            let view = BatchView::parse(&self.bytes)?;
            let mut records = RecordReader::new(&view, DECOMPRESSED_BATCH_MAX_BYTES)?;
            while let Some(record) = records.next().transpose()? {
                offsets.extend(is_wanted(&record).then_some(record.offset));
            }
        }
        Ok(offsets)
    }

    /// Tombstones stay, because the other replica may have shown their values before it compacted again.
    pub(super) fn compacted_like(&self, other: Option<&Self>) -> Result<Option<Self>, LogError> {
        if other.is_some_and(|other| other.header.crc == self.header.crc) {
            return Ok(Some(self.clone()));
        }

        let of_other = other.map(|other| other.offsets_of(|_| true)).transpose()?.unwrap_or_default();
        let stays = |record: &Record<'_>| record.value.is_none() || of_other.contains(&record.offset);
        let left = if !self.offsets_of(stays)?.is_empty() {
            let view = BatchView::parse(&self.bytes)?;
            retain(&view, self.header.delete_horizon_ms(), DECOMPRESSED_BATCH_MAX_BYTES, stays)?
        } else if other.is_some() {
            // The header may begin an epoch, or have a producer's last sequence.
            emptied(&self.header)?
        } else {
            return Ok(None);
        };
        Batch::parse(left.freeze()).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;

    #[test]
    fn a_batch_with_only_its_tombstones_does_not_show_that_its_values_were_compacted_away() {
        let mut builder = BatchBuilder::default();
        for (key, value) in [("first", Some("value")), ("second", Some("value")), ("gone", None)] {
            builder.add(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        }
        let bytes = Bytes::from(builder.build().unwrap());
        let view = BatchView::parse(&bytes).unwrap();
        let whole = Batch::of(&view, &bytes);
        let from_offset = |offset: i64| {
            let left = retain(&view, None, DECOMPRESSED_BATCH_MAX_BYTES, |record| record.offset >= offset).unwrap();
            let left = Bytes::from(left);
            Batch::of(&BatchView::parse(&left).unwrap(), &left)
        };

        assert_eq!(whole.may_be_missing_in(None), Ok(true));
        assert_eq!(whole.may_be_missing_in(Some(&from_offset(2))), Ok(true));
        assert_eq!(whole.may_be_missing_in(Some(&from_offset(1))), Ok(false));
        assert_eq!(from_offset(2).may_be_missing_in(Some(&from_offset(2))), Ok(false));
    }
}
