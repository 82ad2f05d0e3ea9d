//! The oracle compares these formats with Kafka's. Here are the cases that no client can send.

use super::*;

const CODECS: [Compression; 4] = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
const PLENTY: usize = 1 << 20;

type Seen = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn each_format() -> impl Iterator<Item = (i8, Compression)> {
    [0, 1].into_iter().flat_map(|magic| CODECS.map(|codec| (magic, codec)))
}

/// A batch after compaction, with the offsets 102, 103 and 109.
fn compacted(builder: BatchBuilder) -> BytesMut {
    let mut builder = builder.base_offset(100);
    builder.add_at(2, 7_000, Some(b"k"), Some(&[5; 300]), std::iter::empty());
    builder.add_at(3, 9_000, None, Some(b""), std::iter::empty());
    builder.add_at(9, 8_000, Some(b"gone"), None, std::iter::empty());
    builder.build().unwrap()
}

fn messages(batch: &[u8], magic: i8, from_offset: i64) -> Vec<u8> {
    from_batch(&BatchView::parse(batch).unwrap(), magic, from_offset, PLENTY).unwrap()
}

fn records(batch: &[u8]) -> Vec<Seen> {
    let batch = BatchView::parse(batch).unwrap();
    batch.check_crc().unwrap();
    let (mut reader, mut seen) = (RecordReader::new(&batch, PLENTY).unwrap(), Vec::new());
    while let Some(record) = reader.next() {
        let one = record.unwrap();
        seen.push((one.offset, one.timestamp_ms, one.key.map(<[u8]>::to_vec), one.value.map(<[u8]>::to_vec)));
    }
    seen
}

fn stored(mut log: &[u8]) -> Result<Vec<Seen>, BatchError> {
    let mut seen = Vec::new();
    while !log.is_empty() {
        let message = Message::parse(log)?;
        seen.extend(records(&stored_to_batch(&message, 3, PLENTY)?));
        log = &log[message.bytes.len()..];
    }
    Ok(seen)
}

#[test]
fn stored_messages_keep_their_offsets_and_times() {
    for (magic, codec) in each_format() {
        for builder in [BatchBuilder::new(codec), BatchBuilder::new(codec).log_append_time(55)] {
            let batch = compacted(builder);
            let mut wanted = records(&batch);
            if magic == 0 {
                wanted.iter_mut().for_each(|record| record.1 = NO_TIMESTAMP);
            }
            assert_eq!(stored(&messages(&batch, magic, 0)), Ok(wanted), "{magic} {codec:?}");
        }
    }
}

#[test]
fn a_batch_with_only_earlier_records_gives_nothing() {
    for (magic, codec) in each_format() {
        let batch = compacted(BatchBuilder::new(codec));
        assert!(!messages(&batch, magic, 109).is_empty());
        assert!(messages(&batch, magic, 110).is_empty());
    }
}

#[test]
fn a_producer_hears_of_a_second_lz4_frame_and_a_stored_one_stays_unread() {
    for magic in [0, 1] {
        let single = messages(&compacted(BatchBuilder::new(Compression::Lz4)), magic, 0);
        let wrapper = Message::parse(&single).unwrap();
        let frames = wrapper.content.value.unwrap().repeat(2);
        let mut double = Vec::new();
        Content { value: Some(&frames), ..wrapper.content }.write(magic, wrapper.offset, &mut double);

        assert!(produced_to_batch(&single, 0, PLENTY).is_ok());
        assert_eq!(produced_to_batch(&double, 0, PLENTY), Err(BatchError::Message("it has more than one lz4 frame")));
        assert_eq!(stored(&double), stored(&single));
    }
}

#[test]
fn damage_gets_no_new_checksum() {
    let mut batch = compacted(BatchBuilder::default());
    batch[100] ^= 1;
    let converted = from_batch(&BatchView::parse(&batch).unwrap(), 1, 0, PLENTY);
    assert!(matches!(converted, Err(BatchError::Checksum { .. })));
}

#[test]
fn memory_is_limited_in_both_directions() {
    for (magic, codec) in each_format() {
        let batch = compacted(BatchBuilder::new(codec));
        assert_eq!(from_batch(&BatchView::parse(&batch).unwrap(), magic, 0, 350), Err(BatchError::Bomb(350)));
        if codec != Compression::None {
            assert_eq!(produced_to_batch(&messages(&batch, magic, 0), 1, 350), Err(BatchError::Bomb(350)));
        }
    }
}

#[test]
fn a_cut_or_changed_byte_gives_an_error_or_fewer_records() {
    for (magic, codec) in each_format() {
        let whole = messages(&compacted(BatchBuilder::new(codec)), magic, 0);
        let wanted = records(&produced_to_batch(&whole, 1, PLENTY).unwrap());
        assert_eq!(wanted.iter().map(|record| record.0).collect::<Vec<_>>(), [0, 1, 2]);
        for (at, bits) in (0..whole.len()).flat_map(|at| [(at, 1), (at, 0x80)]) {
            let mut changed = whole.clone();
            changed[at] ^= bits;
            for bytes in [&whole[..at], &changed[..]] {
                let got = produced_to_batch(bytes, 1, PLENTY).map(|batch| records(&batch)).unwrap_or_default();
                assert!(wanted.starts_with(&got), "{magic} {codec:?} at {at}");
                // Offsets have no checksum.
                let got = stored(bytes).unwrap_or_default();
                assert!(got.iter().zip(&wanted).all(|(got, wanted)| got.3 == wanted.3), "{magic} {codec:?} at {at}");
            }
        }
    }
}
