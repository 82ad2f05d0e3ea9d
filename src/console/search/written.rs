//! Looks in a partition for the batch of an interrupted round. The log has it longer than its leader knows its producer.

use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::task::spawn_blocking;

use super::read::{Chunk, Patience, failed, led, offset_at};
use crate::nodes::Task;
use crate::protocol::record_batch::Batches;
use crate::replica::Partition;
use crate::security::acl::Operation;
use crate::{Fault, Visit, topics};

const READ_BYTES: usize = 4 * 1024 * 1024;
/// The batch can have its time from another broker's clock.
const CLOCK_SKEW_MS: i64 = 300_000;

/// Where a search for a batch goes on.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Searched {
    offset: i64,
    /// Retention, compaction or damage may have taken the batch.
    has_gaps: bool,
}

#[derive(Serialize, Deserialize)]
pub enum Presence {
    Written,
    Missing { has_gaps: bool },
    Undecided(Searched),
}

#[derive(Serialize, Deserialize)]
pub struct FindBatch {
    pub topic: Arc<str>,
    pub partition: i32,
    pub producer_id: i64,
    pub epoch: i16,
    pub began_ms: i64,
    pub searched: Option<Searched>,
}

impl Task for FindBatch {
    const NAME: &'static str = "find_batch";
    type Answer = Presence;

    async fn run(self, visit: Visit) -> Result<Presence, Fault> {
        // It tells no more than the answer to a repeated write.
        let topic = visit.topic(Operation::Write, &self.topic)?;
        let partition = led(&visit, &topic, self.partition)?;
        let searched = match self.searched {
            Some(searched) => searched,
            None => {
                let end_offset = partition.high_watermark();
                let first = offset_at(&visit, &partition, self.began_ms.saturating_sub(CLOCK_SKEW_MS)).await?;
                let is_compacted = topics::cleanup(&visit, &visit.broker().cluster.image(), &topic).0;
                Searched { offset: first.unwrap_or(end_offset), has_gaps: is_compacted }
            }
        };

        let turn = super::reader_turn(&visit).await.ok_or_else(|| failed("other searches keep the broker busy"))?;
        let read = move || {
            let _turn = turn;
            self.read(&partition, searched)
        };
        spawn_blocking(read).await?
    }
}

impl FindBatch {
    /// After retention or compaction, the leader may still know the producer.
    fn is_remembered(&self, partition: &Partition, end_offset: i64) -> Result<bool, Fault> {
        let producers = partition.log().producers().map_err(failed)?;
        let own = producers.iter().find(|(id, entry)| *id == self.producer_id && entry.producer_epoch == self.epoch);
        Ok(own.and_then(|(_, entry)| entry.batches.last()).is_some_and(|batch| batch.last_offset < end_offset))
    }

    /// Reads once. Blocks.
    fn read(&self, partition: &Partition, Searched { offset, mut has_gaps }: Searched) -> Result<Presence, Fault> {
        let start_offset = partition.start_offset();
        let end_offset = partition.high_watermark();
        if self.is_remembered(partition, end_offset)? {
            return Ok(Presence::Written);
        }

        // Clients choose timestamps, so an older record that is left does not show that the batch would be left too.
        has_gaps |= start_offset > 0;
        if offset.max(start_offset) >= end_offset {
            return Ok(Presence::Missing { has_gaps });
        }

        let chunk = Chunk::read(partition, offset..end_offset, READ_BYTES, Patience::from_now())?;
        has_gaps |= chunk.damage.is_some();
        for batch in chunk.records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let header = batch.map_err(failed)?.header;
            if header.producer_id == self.producer_id && header.producer_epoch == self.epoch {
                return Ok(Presence::Written);
            }
        }

        Ok(match chunk.offsets.end {
            offset if offset < end_offset => Presence::Undecided(Searched { offset, has_gaps }),
            _ => Presence::Missing { has_gaps },
        })
    }
}
