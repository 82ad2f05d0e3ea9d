//! Whether the log still has a batch that a producer sends again. The producer's state outlasts damage and a repair, and
//! alone it would acknowledge records that are gone, or that it has never seen.

use bytes::Bytes;

use super::{Partition, ReplicaError};
use crate::log::LogError;
use crate::log::read::ReadRange;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::protocol::records::RecordReader;
use crate::types::budget::Budget;
use crate::types::limits::RUN_TARGET_BYTES;

/// Batches are compared up to this size after decompression. That needs no reservation of memory.
const COMPARED_BYTES: usize = 16 * 1024 * 1024;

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

    /// Whether the written batch at this offset has other keys or values than `batch`. `None` if it is gone.
    pub async fn has_other_records_than(
        &self,
        batch: &BatchView<'_>,
        base_offset: i64,
        memory: &Budget,
    ) -> Result<Option<bool>, LogError> {
        let stored = match self.batch_at(base_offset, memory).await {
            Ok(Some(stored)) => stored,
            Ok(None) | Err(LogError::OffsetOutOfRange { .. }) => return Ok(None),
            Err(error) => {
                self.read_failed(&error);
                return Err(error);
            }
        };
        Ok(Some(BatchView::parse(&stored).and_then(|stored| differs(&stored, batch)).unwrap_or(false)))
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

/// Compaction may have removed some of the stored records. Timestamps and headers do not count, because Sarama sets them
/// anew for a retry.
fn differs(stored: &BatchView<'_>, sent: &BatchView<'_>) -> Result<bool, BatchError> {
    let mut stored_records = RecordReader::new(stored, COMPARED_BYTES)?;
    let mut sent_records = RecordReader::new(sent, COMPARED_BYTES)?;

    while let Some(kept) = stored_records.next().transpose()? {
        let index = kept.offset - stored.header.base_offset;
        while let Some(record) = sent_records.next().transpose()? {
            if i64::from(record.index) < index {
                continue;
            }
            if (record.key, record.value) != (kept.key, kept.value) {
                return Ok(true);
            }
            break;
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::compression::Compression;

    fn batch(mut builder: BatchBuilder, records: &[(i32, &str)]) -> Vec<u8> {
        for (delta, value) in records {
            builder.add_at(*delta, 5, None, Some(value.as_bytes()), std::iter::empty());
        }
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn only_the_records_that_compaction_has_left_are_compared() {
        let stored = batch(BatchBuilder::new(Compression::Gzip).base_offset(70), &[(1, "b"), (3, "d")]);
        for (values, expected) in
            [(["a", "b", "c", "d"], false), (["x", "b", "x", "d"], false), (["a", "b", "c", "x"], true)]
        {
            let sent = batch(BatchBuilder::default(), &Vec::from_iter((0..).zip(values)));
            let (stored, sent) = (BatchView::parse(&stored).unwrap(), BatchView::parse(&sent).unwrap());
            assert_eq!(differs(&stored, &sent).unwrap(), expected, "{values:?}");
        }
    }
}
