//! Whether the log still has a batch that a producer sends again. The producer's state outlasts damage and a repair, and
//! alone it would acknowledge records that are gone, or that it has never seen.

use bytes::Bytes;

use super::{Partition, ReplicaError};
use crate::log::LogError;
use crate::log::read::ReadRange;
use crate::protocol::record_batch::Batches;
use crate::types::budget::Budget;
use crate::types::limits::RUN_TARGET_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstCopy {
    /// Also if retention or compaction has removed it since.
    Stored,
    /// Another replica or a repair may bring it back.
    Unreadable,
    Lost,
}

impl Partition {
    /// For the leader. Reads one run.
    pub async fn first_copy(&self, base_offset: i64, memory: &Budget) -> FirstCopy {
        let is_queued = base_offset >= self.log.end_offset();
        if is_queued {
            return FirstCopy::Stored;
        }

        // Before the read, because the mender may finish meanwhile.
        let may_be_mended = self.gap().is_some_and(|gap| gap <= base_offset);
        match self.batch_at(base_offset, memory).await.map(|batch| batch.is_some()) {
            Ok(true) => FirstCopy::Stored,
            Ok(false) if may_be_mended => FirstCopy::Unreadable,
            Ok(false) if !self.may_have_compacted() => FirstCopy::Lost,
            Ok(false) | Err(LogError::OffsetOutOfRange { .. }) => match self.log.lost_batches() {
                Ok(lost) if lost.contains(&base_offset) => FirstCopy::Lost,
                Ok(_) => FirstCopy::Stored,
                Err(_) => FirstCopy::Unreadable,
            },
            Err(error) => {
                self.read_failed(&error);
                FirstCopy::Unreadable
            }
        }
    }

    /// Waits until the record at this offset can be read.
    pub async fn wait_written(&self, offset: i64) -> Result<(), ReplicaError> {
        self.progress.written.wait_for(offset + 1).done().await
    }

    /// The written batch at this offset. `None` if it is gone.
    pub async fn stored_batch(&self, base_offset: i64, memory: &Budget) -> Result<Option<Bytes>, LogError> {
        match self.batch_at(base_offset, memory).await {
            Err(LogError::OffsetOutOfRange { .. }) => Ok(None),
            Err(error) => {
                self.read_failed(&error);
                Err(error)
            }
            stored => stored,
        }
    }

    fn may_have_compacted(&self) -> bool {
        let config = self.config();
        config.cleanup_compact || config.was_compacted || self.has_compacted_part().unwrap_or(true)
    }

    /// `None` unless a batch with records begins there.
    async fn batch_at(&self, base_offset: i64, memory: &Budget) -> Result<Option<Bytes>, LogError> {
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
            header.base_offset == base_offset && header.record_count > 0 && !header.attributes.is_control()
        });
        Ok(first.map(|batch| piece.slice_ref(batch.bytes)))
    }
}
