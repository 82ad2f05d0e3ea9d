//! The records of a dead letter topic, in Kafka's format (KIP-1191). Reads no clock and does no IO.

use bytes::BytesMut;

use crate::protocol::batch_builder::{BatchBuilder, HeaderPair};
use crate::protocol::batch_error::BatchError;
use crate::protocol::compression::Compression;
use crate::protocol::record_batch::BatchView;
use crate::protocol::records::{Record, RecordReader};
use crate::share::delivery::{Cause, Letters};
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

const TOPIC: &str = "__dlq.errors.topic";
const PARTITION: &str = "__dlq.errors.partition";
const OFFSET: &str = "__dlq.errors.offset";
const GROUP: &str = "__dlq.errors.group";
const DELIVERY_COUNT: &str = "__dlq.errors.delivery.count";
const MESSAGE: &str = "__dlq.errors.message";

/// An upper bound for the lengths, the offset and the timestamp of a record, and for the lengths of a header.
const RECORD_OVERHEAD_BYTES: usize = 40;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// Compressing a letter takes some times its size in memory.
const MOST_COMPRESSED_BYTES: usize = 16 * 1024 * 1024;

/// Where the records of a group come from.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub group_id: &'a str,
}

impl Cause {
    /// Kafka's text.
    fn message(self) -> &'static str {
        match self {
            Self::Rejected => "Offset rejected by client.",
            Self::DeliveredTooOften => "Offset delivery count exceeded the threshold.",
        }
    }
}

/// Adds the letter about one record, with a copy of the record if there is one. Returns false if the batch would get too
/// long. An empty batch takes every letter without a copy.
pub fn add(
    batch: &mut BatchBuilder,
    max_batch_bytes: usize,
    origin: &Origin<'_>,
    (letters, offset): (&Letters, i64),
    copied: Option<&Record<'_>>,
    now_ms: i64,
) -> bool {
    let (partition, offset) = (origin.partition.to_string(), offset.to_string());
    let deliveries = letters.deliveries.to_string();
    let told = [
        (TOPIC, origin.topic),
        (PARTITION, &partition),
        (OFFSET, &offset),
        (GROUP, origin.group_id),
        (DELIVERY_COUNT, &deliveries),
        (MESSAGE, letters.cause.message()),
    ];
    let told = told.map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
    let is_own = |header: &HeaderPair<'_>| told.iter().any(|(key, _)| *key == header.0);
    let own = || copied.into_iter().flat_map(|record| record.headers.iter()).filter(|header| !is_own(header));
    let (key, value) = copied.map_or((None, None), |record| (record.key, record.value));
    let bytes = RECORD_BATCH_HEADER_BYTES + batch.uncompressed_bytes() + size_bound(key, value, own().chain(told));
    let fits = bytes <= max_batch_bytes || (batch.is_empty() && copied.is_none());
    if fits {
        let headers: Vec<HeaderPair<'_>> = own().chain(told).collect();
        batch.add(now_ms, key, value, &headers);
    }
    fits
}

/// A batch with only this letter, for a copy that [`add`] finds too long. `None` if it is still too long, or
/// above [`MOST_COMPRESSED_BYTES`] before.
pub fn compressed(
    max_batch_bytes: usize,
    origin: &Origin<'_>,
    letter: (&Letters, i64),
    copied: &Record<'_>,
    now_ms: i64,
) -> Option<BytesMut> {
    // Every client reads gzip. A record that only zstd makes small enough has come that way.
    [Compression::Gzip, Compression::Zstd].into_iter().find_map(|compression| {
        let mut batch = BatchBuilder::new(compression);
        add(&mut batch, MOST_COMPRESSED_BYTES, origin, letter, Some(copied), now_ms).then_some(())?;
        batch.build().ok().filter(|batch| batch.len() <= max_batch_bytes)
    })
}

/// A batch for each letter of this one.
pub fn split(batch: &[u8]) -> Result<Vec<BytesMut>, BatchError> {
    let batch = BatchView::parse(batch)?;
    let mut letters = RecordReader::new(&batch, batch.bytes.len())?;
    let mut singles = Vec::new();
    while let Some(letter) = letters.next() {
        let letter = letter?;
        let headers: Vec<HeaderPair<'_>> = letter.headers.iter().collect();
        let mut single = BatchBuilder::default();
        single.add(batch.header.max_timestamp_ms, letter.key, letter.value, &headers);
        singles.push(single.build()?);
    }
    Ok(singles)
}

fn size_bound<'a>(key: Option<&[u8]>, value: Option<&[u8]>, headers: impl Iterator<Item = HeaderPair<'a>>) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = headers.map(|(key, value)| HEADER_OVERHEAD_BYTES + key.len() + length(value));
    RECORD_OVERHEAD_BYTES + length(key) + length(value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: Origin<'_> = Origin { topic: "orders", partition: 3, group_id: "g" };
    const LETTERS: Letters =
        Letters { first_offset: 7, last_offset: 9, deliveries: 5, cause: Cause::DeliveredTooOften };

    type Shown = (Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, String)>);

    fn shown(batch: BatchBuilder) -> Vec<Shown> {
        let bytes = batch.build().unwrap();
        let mut reader = RecordReader::new(&BatchView::parse(&bytes).unwrap(), usize::MAX).unwrap();
        let mut all = Vec::new();
        while let Some(record) = reader.next() {
            let record = record.unwrap();
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let headers = record.headers.iter().map(|(key, value)| (text(key), text(value.unwrap()))).collect();
            all.push((record.key.map(<[u8]>::to_vec), record.value.map(<[u8]>::to_vec), headers));
        }
        all
    }

    fn source(value: &[u8]) -> bytes::BytesMut {
        let mut batch = BatchBuilder::default();
        let headers: [HeaderPair<'_>; 2] = [(b"trace", Some(b"1")), (b"__dlq.errors.topic", Some(b"before"))];
        batch.add(5, Some(b"k"), Some(value), &headers);
        batch.build().unwrap()
    }

    #[test]
    fn a_letter_tells_where_its_record_was_and_may_copy_it() {
        let bytes = source(b"v");
        let mut reader = RecordReader::new(&BatchView::parse(&bytes).unwrap(), usize::MAX).unwrap();
        let record = reader.next().unwrap().unwrap();
        let mut batch = BatchBuilder::default();
        assert!(add(&mut batch, 10_000, &ORIGIN, (&LETTERS, 8), None, 1));
        assert!(add(&mut batch, 10_000, &ORIGIN, (&LETTERS, 9), Some(&record), 1));
        let told = |offset: &str| {
            [
                ("__dlq.errors.topic", "orders"),
                ("__dlq.errors.partition", "3"),
                ("__dlq.errors.offset", offset),
                ("__dlq.errors.group", "g"),
                ("__dlq.errors.delivery.count", "5"),
                ("__dlq.errors.message", "Offset delivery count exceeded the threshold."),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .to_vec()
        };
        let with_trace = [vec![("trace".to_owned(), "1".to_owned())], told("9")].concat();
        assert_eq!(shown(batch), [(None, None, told("8")), (Some(b"k".to_vec()), Some(b"v".to_vec()), with_trace)]);
    }

    #[test]
    fn batches_keep_their_limit_and_a_copy_that_is_too_long_is_compressed() {
        let bytes = source(&[b'x'; 2000]);
        let mut reader = RecordReader::new(&BatchView::parse(&bytes).unwrap(), usize::MAX).unwrap();
        let record = reader.next().unwrap().unwrap();
        let mut batch = BatchBuilder::default();
        let mut count = 0;
        while add(&mut batch, 1500, &ORIGIN, (&LETTERS, 8), None, 1) {
            count += 1;
        }
        assert!(count > 1 && batch.build().unwrap().len() <= 1500);
        let mut batch = BatchBuilder::default();
        assert!(!add(&mut batch, 1500, &ORIGIN, (&LETTERS, 8), Some(&record), 1) && batch.is_empty());
        assert!(compressed(1500, &ORIGIN, (&LETTERS, 8), &record, 1).is_some_and(|batch| batch.len() <= 1500));
        assert!(compressed(100, &ORIGIN, (&LETTERS, 8), &record, 1).is_none());
    }
}
