//! Whether the log still has a batch that a producer sends again. The producer's state outlasts damage and a repair, and
//! alone it would acknowledge records that are gone.

use bytes::Bytes;

use super::Partition;
use crate::log::LogError;
use crate::log::read::ReadRange;
use crate::protocol::record_batch::Batches;
use crate::types::budget::Budget;
use crate::types::limits::RUN_TARGET_BYTES;

#[derive(Debug)]
pub enum FirstCopy {
    /// Without the batch if it is only queued or in the bucket, or if retention or compaction has removed it.
    Stored(Option<Bytes>),
    /// Another replica or a repair may bring it back.
    Unreadable,
    Lost,
}

impl Partition {
    /// For the leader. Reads one run.
    pub async fn first_copy(&self, base_offset: i64, memory: &Budget) -> FirstCopy {
        let is_queued = base_offset >= self.log.end_offset();
        if is_queued {
            return FirstCopy::Stored(None);
        }

        // Before the read, because the mender may finish meanwhile.
        let may_be_mended = self.gap().is_some_and(|gap| gap <= base_offset);
        match self.read_batch(base_offset, memory).await {
            Ok(Some(batch)) => FirstCopy::Stored(Some(batch)),
            Ok(None) if may_be_mended => FirstCopy::Unreadable,
            Ok(None) if !self.may_have_compacted() => FirstCopy::Lost,
            Ok(None) | Err(LogError::OffsetOutOfRange { .. }) => match self.log.lost_batches() {
                Ok(lost) if lost.contains(&base_offset) => FirstCopy::Lost,
                Ok(_) => FirstCopy::Stored(None),
                Err(_) => FirstCopy::Unreadable,
            },
            Err(error) => {
                self.read_failed(&error);
                FirstCopy::Unreadable
            }
        }
    }

    /// May block for an index read.
    pub fn may_have_compacted(&self) -> bool {
        let config = self.config();
        config.cleanup_compact || config.was_compacted || self.has_compacted_part().unwrap_or(true)
    }

    /// A producer's batch, even if it is only a header. Not what a repair has put in its place.
    async fn read_batch(&self, base_offset: i64, memory: &Budget) -> Result<Option<Bytes>, LogError> {
        let end_offset = self.log.end_offset();
        let range = ReadRange {
            from_offset: base_offset,
            end_offset,
            max_bytes: 1,
            at_least_one: true,
            most_bytes: usize::MAX,
        };
        let records = match self.log.try_read(&range) {
            Some(cached) => cached?,
            None => {
                let _memory = memory.reserve(RUN_TARGET_BYTES).await;
                self.log.read(&range).await?
            }
        };

        let Some(piece) = records.pieces.first() else { return Ok(None) };
        let first = Batches::new(piece).next().transpose()?.filter(|batch| {
            let header = batch.header;
            header.base_offset == base_offset && header.has_producer_id() && !header.attributes.is_control()
        });
        Ok(first.map(|batch| piece.slice_ref(batch.bytes)))
    }
}
