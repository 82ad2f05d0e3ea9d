//! The committed records of some batches, from the bucket or from a fetch.

use std::collections::BTreeSet;

use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::BatchView;
use crate::protocol::records::RecordReader;
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

/// Ordered by offset. Two histories of a partition can have different records at one offset.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// The producer id and the first offset of each aborted transaction whose marker has not come yet.
pub(super) type Aborted = BTreeSet<(i64, i64)>;

/// Adds the batch's records, unless they are aborted. Call it for the batches in their order.
pub(super) fn add_committed(
    records: &mut BTreeSet<Record>,
    batch: &BatchView<'_>,
    aborted: &mut Aborted,
) -> Result<(), BatchError> {
    let header = &batch.header;
    let begun = (header.producer_id, i64::MIN)..=(header.producer_id, header.last_offset());
    if header.attributes.is_control() {
        while let Some(&ended) = aborted.range(begun.clone()).next() {
            aborted.remove(&ended);
        }
        return Ok(());
    }
    let is_aborted = header.attributes.is_transactional() && aborted.range(begun).next().is_some();
    if is_aborted { Ok(()) } else { add_all(records, batch) }
}

pub(super) fn add_all(records: &mut BTreeSet<Record>, batch: &BatchView<'_>) -> Result<(), BatchError> {
    if batch.header.record_count == 0 {
        return Ok(());
    }

    batch.check_crc()?;
    let mut reader = RecordReader::new(batch, DECOMPRESSED_BATCH_MAX_BYTES)?;
    while let Some(record) = reader.next().transpose()? {
        records.insert(Record {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.map(Vec::from),
            value: record.value.map(Vec::from),
            headers: record.headers.iter().map(|(key, value)| (key.to_vec(), value.map(Vec::from))).collect(),
        });
    }
    Ok(())
}
