//! Puts the rows of Kafka's segments into the index. Like a relocation, this is not logged: a checkpoint makes it durable.

use crate::format::record_file::Seed;
use crate::index::Batch;
use crate::index::apply::Applier;
use crate::index::keys::RunKey;
use crate::index::values::{NO_TIMESTAMP, Row};
use crate::{Done, LocalId, StoreError};

/// What a partition gets.
pub(crate) struct SegmentRows {
    pub local_id: LocalId,
    pub end_offset: i64,
    pub rows: Vec<Row>,
}

impl SegmentRows {
    /// A segment needs no salt. Its row names its partition instead.
    pub(crate) fn seeds(&self) -> impl Iterator<Item = Seed> + '_ {
        self.rows.iter().map(|(_, run)| Seed { file_id: run.file_id, salt: self.local_id.0 })
    }
}

pub(crate) struct Adoption {
    pub partitions: Vec<SegmentRows>,
    /// Called when the index is flushed.
    pub done: Done,
}

impl Applier {
    pub(crate) fn adopt(&mut self, adopted: &SegmentRows) -> Result<(), StoreError> {
        let local_id = adopted.local_id;
        let slot = self.table.slot(local_id).ok_or(StoreError::UnknownPartition(local_id))?;
        let mut value = slot.lock().value;
        adopted.seeds().for_each(|seed| self.note_file(seed));
        for (base_offset, run) in &adopted.rows {
            self.note_length(run.file_id, run.length_bytes.into());
            self.run_lives(run);
            value.size_bytes += u64::from(run.length_bytes);
            value.reaped_offset = value.reaped_offset.min(*base_offset);
        }
        // Segments may lie before appended runs, which then need a new largest timestamp so far.
        let mut rows = self.index.runs_from(local_id, 0)?.collect::<Result<Vec<Row>, _>>()?;
        rows.extend(&adopted.rows);
        rows.sort_unstable_by_key(|(base_offset, _)| *base_offset);
        let (mut batch, mut so_far_ms) = (Batch::default(), NO_TIMESTAMP);
        for (base_offset, mut run) in rows {
            so_far_ms = so_far_ms.max(run.max_timestamp_ms);
            run.max_timestamp_so_far_ms = so_far_ms;
            batch.put_run(RunKey { local_id, base_offset }, run);
        }
        self.write(batch)?;
        value.max_timestamp_so_far_ms = so_far_ms;
        value.log_end_offset = value.log_end_offset.max(adopted.end_offset);
        let mut slot = slot.lock();
        slot.value = value;
        // Readers expect that nothing lies between or behind the runs in memory.
        slot.drop_tail_through(i64::MAX);
        self.dirty_partitions.insert(local_id);
        Ok(())
    }
}
