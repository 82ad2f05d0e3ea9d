//! Whether two replicas' batches can come from the same write.

use super::Proof;
use crate::log::patch::is_stand_in_marker;
use crate::protocol::record_batch::{BatchHeader, BatchView};
use crate::protocol::records::RecordReader;
use crate::types::crc::crc32c;
use crate::types::limits::DECOMPRESSED_BATCH_MAX_BYTES;

pub(super) fn compare(one: &BatchView<'_>, other: &BatchView<'_>) -> Proof {
    let headers @ [first, second] = [&one.header, &other.header];
    let overlap = first.base_offset <= second.last_offset() && second.base_offset <= first.last_offset();
    let are_equal = first.base_offset == second.base_offset && first.crc == second.crc;
    // Each replica has converted Kafka's old messages by itself, with the epochs that it knew.
    let lacks_epoch = first.leader_epoch.min(second.leader_epoch) < 0;
    let fit_epochs = first.leader_epoch == second.leader_epoch || lacks_epoch;
    if !overlap || !fit_epochs || !headers.into_iter().all(has_original_records) {
        return Proof::Nothing;
    }

    // Kafka's compaction gives an old message new borders, so it still looks as produced. Then only the records tell.
    let has_same_borders = (first.base_offset, first.last_offset()) == (second.base_offset, second.last_offset());
    if headers.into_iter().all(is_as_produced) && (has_same_borders || !lacks_epoch) {
        return if are_equal { Proof::EqualBelow(first.last_offset() + 1) } else { Proof::Different };
    }

    let origin = |header: &BatchHeader| (header.producer_id, header.attributes.is_control());
    let differ = !are_equal && (origin(first) != origin(second) || first_difference(one, other).is_some());
    if differ { Proof::Different } else { Proof::Nothing }
}

/// A repair may put a stand-in marker at the offset of any lost record.
fn has_original_records(batch: &BatchHeader) -> bool {
    batch.record_count > 0 && !is_stand_in_marker(batch)
}

/// Each replica compacts by itself, and the way back to Kafka writes markers again.
fn is_as_produced(batch: &BatchHeader) -> bool {
    let has_all_records = i64::from(batch.record_count) == i64::from(batch.last_offset_delta) + 1;
    has_all_records && !batch.attributes.is_control() && !batch.attributes.has_delete_horizon()
}

/// The first offset at which both have a readable record, but not the same.
fn first_difference(one: &BatchView<'_>, other: &BatchView<'_>) -> Option<i64> {
    let is_marker = one.header.attributes.is_control();
    let mut records = RecordReader::new(one, DECOMPRESSED_BATCH_MAX_BYTES).ok()?;
    let mut other_records = RecordReader::new(other, DECOMPRESSED_BATCH_MAX_BYTES).ok()?;

    let mut digest = Digest::of_next(&mut records, is_marker)?;
    let mut other_digest = Digest::of_next(&mut other_records, is_marker)?;
    while digest.offset != other_digest.offset || digest == other_digest {
        if digest.offset <= other_digest.offset {
            digest = Digest::of_next(&mut records, is_marker)?;
        } else {
            other_digest = Digest::of_next(&mut other_records, is_marker)?;
        }
    }
    Some(digest.offset)
}

/// What stays of a record when its batch is compacted.
#[derive(PartialEq, Eq)]
struct Digest {
    offset: i64,
    timestamp_ms: i64,
    key_crc: Option<u32>,
    value_crc: Option<u32>,
}

impl Digest {
    fn of_next(records: &mut RecordReader<'_>, is_marker: bool) -> Option<Self> {
        let record = records.next()?.ok()?;
        // The key of a marker says how the transaction has ended. Its value is only the coordinator's epoch.
        let value_crc = record.value.filter(|_| !is_marker).map(crc32c);
        Some(Self {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key_crc: record.key.map(crc32c),
            value_crc,
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::end_marker::EndMarker;
    use crate::protocol::record_batch::NO_TIMESTAMP;

    const COMMIT: EndMarker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, committed: true };

    fn judge(one: &BytesMut, other: &BytesMut) -> Proof {
        let [one, other] = [one, other].map(|bytes| BatchView::parse(bytes).unwrap());
        assert_eq!(compare(&one, &other), compare(&other, &one));
        compare(&one, &other)
    }

    #[test]
    fn markers_differ_by_producer_outcome_and_time() {
        let marker = COMMIT.encode(5).unwrap();
        assert_eq!(judge(&marker, &COMMIT.encode(6).unwrap()), Proof::Different);
        assert_eq!(judge(&marker, &EndMarker { committed: false, ..COMMIT }.encode(5).unwrap()), Proof::Different);
        assert_eq!(judge(&marker, &EndMarker { producer_id: 8, ..COMMIT }.encode(5).unwrap()), Proof::Different);

        assert_eq!(judge(&marker, &marker), Proof::Nothing);
        assert_eq!(judge(&marker, &EndMarker { coordinator_epoch: 1, ..COMMIT }.encode(5).unwrap()), Proof::Nothing);
    }

    fn batch(base_offset: i64, leader_epoch: i32, values: &[&str]) -> BytesMut {
        let mut builder = BatchBuilder::default();
        for value in values {
            builder.add(5, None, Some(value.as_bytes()), &[]);
        }

        let mut batch = builder.build().unwrap();
        batch[..8].copy_from_slice(&base_offset.to_be_bytes());
        batch[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
        batch
    }

    #[test]
    fn a_batch_without_an_epoch_is_compared_with_any_other() {
        let old = batch(10, -1, &["a", "b"]);
        for epoch in [-1, 3] {
            assert_eq!(judge(&old, &batch(10, epoch, &["a", "b"])), Proof::EqualBelow(12));
            assert_eq!(judge(&old, &batch(10, epoch, &["a", "other"])), Proof::Different);
            assert_eq!(judge(&old, &batch(11, epoch, &["other"])), Proof::Different);
            assert_eq!(judge(&old, &batch(11, epoch, &["b"])), Proof::Nothing, "it may be compacted");
        }
        assert_eq!(judge(&batch(10, 2, &["a"]), &batch(10, 3, &["other"])), Proof::Nothing);
    }

    #[test]
    fn only_a_stand_in_may_have_the_offset_of_a_record() {
        let mut builder = BatchBuilder::default().producer(7, 0, 0);
        builder.add(5, None, Some(b"value"), &[]);
        let batch = builder.build().unwrap();

        assert_eq!(judge(&batch, &COMMIT.encode(5).unwrap()), Proof::Different);
        assert_eq!(judge(&batch, &COMMIT.encode(NO_TIMESTAMP).unwrap()), Proof::Nothing);
    }
}
