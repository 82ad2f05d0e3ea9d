//! The control batch that ends a transaction in a partition (KIP-98). Consumers never see it.

use bytes::{Buf, BytesMut};

use super::batch_builder::BatchBuilder;
use super::batch_error::BatchError;
use super::record_batch::{BatchView, NO_SEQUENCE};
use super::records::RecordReader;

/// The version of key and value. Later versions only add fields.
const VERSION: i16 = 0;
/// The types in the key.
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// Markers are small and not compressed.
const MAX_BYTES: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EndMarker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The epoch in which the transaction's coordinator leads its partition. An older coordinator is fenced.
    pub coordinator_epoch: i32,
    pub committed: bool,
}

impl EndMarker {
    pub fn encode(&self, timestamp_ms: i64) -> Result<BytesMut, BatchError> {
        let mut batch = BatchBuilder::default()
            .producer(self.producer_id, self.producer_epoch, NO_SEQUENCE)
            .transactional(true)
            .control(true);
        let kind = if self.committed { COMMIT } else { ABORT };
        let key = [VERSION.to_be_bytes(), kind.to_be_bytes()].concat();
        let value = [&VERSION.to_be_bytes()[..], &self.coordinator_epoch.to_be_bytes()].concat();
        batch.add(timestamp_ms, Some(&key), Some(&value), &[]);
        batch.build()
    }

    /// `None` if the batch is something else, or if compaction has emptied it.
    pub fn parse(batch: &BatchView<'_>) -> Option<Self> {
        let header = &batch.header;
        if !header.attributes.is_control() || !header.has_producer_id() {
            return None;
        }
        let mut records = RecordReader::new(batch, MAX_BYTES).ok()?;
        let record = records.next()?.ok()?;
        let (mut key, mut value) = (record.key?, record.value?);
        if key.len() < 4 || value.len() < 6 || key.get_i16() < VERSION || value.get_i16() < VERSION {
            return None;
        }
        let committed = match key.get_i16() {
            ABORT => false,
            COMMIT => true,
            _ => return None,
        };
        Some(Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            coordinator_epoch: value.get_i32(),
            committed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::record_batch::BatchHeader;

    #[test]
    fn a_marker_has_the_format_of_kafka() {
        for committed in [false, true] {
            let marker = EndMarker { producer_id: 7, producer_epoch: 3, coordinator_epoch: 258, committed };
            let bytes = marker.encode(1000).unwrap();
            let batch = BatchView::parse(&bytes).unwrap();
            batch.check_crc().unwrap();
            let BatchHeader { attributes, base_sequence, record_count, max_timestamp_ms, .. } = batch.header;
            assert_eq!((attributes.0, base_sequence, record_count, max_timestamp_ms), (0x30, -1, 1, 1000));
            // Size, attributes, two deltas, key, value, no headers.
            let record = [32, 0, 0, 0, 8, 0, 0, 0, u8::from(committed), 12, 0, 0, 0, 0, 1, 2, 0];
            assert_eq!(batch.payload(), record);
            assert_eq!(EndMarker::parse(&batch), Some(marker));
        }
    }

    #[test]
    fn other_batches_are_no_markers() {
        let parsed = |control, key: &[u8], value: &[u8]| {
            let mut batch = BatchBuilder::default().producer(7, 0, -1).transactional(true).control(control);
            batch.add(0, Some(key), Some(value), &[]);
            EndMarker::parse(&BatchView::parse(&batch.build().unwrap()).unwrap())
        };
        assert!(parsed(true, &[0, 1, 0, 1], &[0, 1, 0, 0, 0, 1, 9]).is_some(), "a later version with another field");
        assert!(parsed(false, &[0, 0, 0, 1], &[0; 6]).is_none());
        assert!(parsed(true, &[0, 0, 0, 2], &[0; 6]).is_none(), "a change of the leader");
        assert!(parsed(true, &[0, 0, 0], &[0; 6]).is_none());
        assert!(parsed(true, &[0, 0, 0, 1], &[0; 5]).is_none());
    }
}
