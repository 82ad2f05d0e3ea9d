use std::time::Duration;
use uuid::Uuid;

use super::cache::{Cold, Source};
use super::segment::{Aborted, SegmentName};
use super::*;
use crate::config::Settings;
use crate::sim::bucket::{Faults, MemoryBucket};

const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::from_u128(7), partition: 3 };

/// With nothing in memory. It holds 16 blocks.
fn open(objects: &Arc<MemoryBucket>) -> Arc<Bucket> {
    let mut settings = Settings::default();
    settings.apply_override("ottla.bucket.memory.bytes=1048576").unwrap();
    let config = BrokerConfig::new(settings).unwrap();
    Bucket::new(objects.clone(), "c".into(), Arc::new(ArcSwap::from_pointee(config)))
}

fn footer(id: TopicIdPartition, blocks: Vec<Block>, earlier: Earlier) -> Footer {
    Footer { cluster_id: "c".into(), id, blocks, aborted: vec![], epochs: vec![], producers: vec![], earlier }
}

/// Each segment has one offset, which is also its content and its timestamp.
async fn chain(objects: &Arc<MemoryBucket>, id: TopicIdPartition, count: i64) -> (Vec<Segment>, Source) {
    let (bucket, mut earlier, mut segments) = (open(objects), Earlier::default(), Vec::new());
    for base_offset in 0..count {
        let (end_offset, max_timestamp_ms, random) = (base_offset + 1, base_offset, base_offset as u64);
        let content = Bytes::copy_from_slice(&base_offset.to_be_bytes());
        let block = Block { base_offset, end_offset, max_timestamp_ms, position: 0, bytes: 8, crc: crc32c(&content) };
        let mut segment = Segment { base_offset, end_offset, max_timestamp_ms, random, bytes: 8, ..Segment::default() };
        let footer = footer(id, vec![block], earlier.clone());
        let parts = footer.seal(&mut segment, vec![content]).unwrap();
        bucket.upload(&segment, footer, parts).await.unwrap();
        earlier.push(segment);
        segments.push(segment);
    }
    let newest = Link { segment: *segments.last().unwrap(), previous: segments.iter().rev().nth(1).copied() };
    (segments, Source { id, version: 0, newest })
}

async fn read(bucket: &Arc<Bucket>, source: &Source, offset: i64) -> Result<i64, BucketError> {
    loop {
        match bucket.cached(source, offset) {
            Cold::Pending(download) => download.ended().await,
            Cold::Ready(block) => return Ok(i64::from_be_bytes(block?.batches.as_ref().try_into().unwrap())),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn any_record_is_four_requests_away() {
    let objects = Arc::default();
    let (segments, source) = chain(&objects, ID, 600).await;
    for offset in [0, 254, 255, 256, 511, 512, 598, 599] {
        let (bucket, before) = (open(&objects), objects.requests().gets);
        assert_eq!(read(&bucket, &source, offset).await, Ok(offset));
        assert!(objects.requests().gets - before <= 4);
        assert_eq!(bucket.segments(ID, &source.newest, offset).await.unwrap(), segments[offset as usize..]);
        let by_time = bucket.find(ID, &source.newest, 0, |segment| segment.max_timestamp_ms >= offset).await;
        assert_eq!(by_time, Ok(Some(segments[offset as usize])));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_costs_only_its_own_records() {
    let objects = Arc::default();
    let (segments, source) = chain(&objects, ID, 513).await;
    objects.remove(&segments[255].key(ID));
    objects.damage_range(&segments[512].key(ID), 30..31);
    objects.damage_range(&segments[7].key(ID), 10..11);
    let bucket = open(&objects);
    assert_eq!(bucket.segments(ID, &source.newest, 0).await.unwrap(), segments);
    for offset in [0, 254, 256, 511] {
        assert_eq!(read(&bucket, &source, offset).await, Ok(offset));
    }
    for offset in [7, 255, 512] {
        let error = read(&bucket, &source, offset).await.unwrap_err();
        assert!(error.is_loss() && error.to_string().contains(&segments[offset as usize].key(ID)), "{error}");
    }
}

/// Uploads the segment under a new name, with this list in its footer.
async fn relink(bucket: &Bucket, old: Segment, earlier: Earlier) -> Segment {
    let footer = Footer { earlier, ..bucket.download_footer(ID, &old).await.unwrap() };
    let content = bucket.block(ID, &old, &footer.blocks[0]).await.unwrap();
    let mut new = Segment { random: old.random + 1000, ..old };
    let parts = footer.seal(&mut new, vec![content]).unwrap();
    bucket.upload(&new, footer, parts).await.unwrap();
    new
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_hides_no_segment_of_a_long_rebuilt_chain() {
    // If a rebuilt chain ends in a hole, only one segment has a new footer.
    // The one before it has its old footer, or names only the segments from `short_from` on.
    for (relinked, short_from) in [(298..300, None), (299..300, None), (299..300, Some(234)), (299..300, Some(298))] {
        let objects = Arc::default();
        let (mut segments, _) = chain(&objects, ID, 301).await;
        let bucket = open(&objects);
        let flat = |segments: &[Segment]| Earlier { pages: Vec::new(), segments: segments.to_vec() };
        if let Some(first) = short_from {
            segments[298] = relink(&bucket, segments[298], flat(&segments[first..298])).await;
        }
        for index in relinked.clone() {
            segments[index] = relink(&bucket, segments[index], flat(&segments[..index])).await;
        }

        let mut earlier = flat(&segments[..299]);
        earlier.push(segments[299]);
        segments[300] = relink(&bucket, segments[300], earlier).await;
        let newest = Link { segment: segments[300], previous: Some(segments[299]) };
        objects.remove(&segments[299].key(ID));

        let bucket = open(&objects);
        let (first, all) = (bucket.find(ID, &newest, 1, |_| true).await, bucket.segments(ID, &newest, 0).await);
        if relinked.len() == 2 {
            assert_eq!(first, Ok(Some(segments[1])));
            assert_eq!(all.unwrap(), segments);
            assert_eq!(bucket.reachable_segments(ID, &newest, 0).await.unwrap(), segments);
        } else {
            assert!(first.unwrap_err().is_loss() && all.unwrap_err().is_loss());
        }
        if let Some(first) = short_from {
            assert_eq!(bucket.segments(ID, &newest, first as i64).await.unwrap(), segments[first..]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_segments_are_not_needed_to_find_later_ones() {
    let objects = Arc::default();
    let (segments, source) = chain(&objects, ID, 300).await;
    for start_offset in [100, 255, 256, 299] {
        segments[..start_offset].iter().for_each(|segment| drop(objects.remove(&segment.key(ID))));
        let found = open(&objects).segments(ID, &source.newest, start_offset as i64).await;
        assert_eq!(found.unwrap(), segments[start_offset..]);
    }
}

#[tokio::test(start_paused = true)]
async fn more_readers_than_memory_download_each_block_once() {
    let (objects, mut sources) = (Arc::default(), Vec::new());
    for partition in 0..50 {
        sources.push(chain(&objects, TopicIdPartition { partition, ..ID }, 2).await.1);
    }
    objects.set_faults(Faults { longest_delay_ms: 200, refused_in: 0, ..Faults::OUTAGE });
    let bucket = &open(&objects);
    let readers = sources.iter().map(|source| async move {
        for offset in 0..2 {
            assert_eq!(read(bucket, source, offset).await, Ok(offset));
            bucket.consumed(source, offset + 1, 2);
        }
    });
    futures_util::future::join_all(readers).await;
    assert_eq!(objects.requests().gets, 50 * 4, "a footer and a block of each segment");
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_of_many_partitions_keeps_its_blocks_and_holds_nobody_up() {
    let objects = Arc::default();
    let mut unread = Vec::new();
    for partition in 0..51 {
        unread.push(chain(&objects, TopicIdPartition { partition, ..ID }, 1).await.1);
    }
    let mut other = unread.pop();
    let bucket = open(&objects);

    while !unread.is_empty() {
        // A fetch is full with eight blocks.
        let mut room = 8;
        unread.retain(|source| {
            let is_taken = room > 0 && matches!(bucket.cached(source, 0), Cold::Ready(Ok(_)));
            if is_taken {
                room -= 1;
                bucket.consumed(source, 1, 1);
            }
            !is_taken
        });
        tokio::time::sleep(Duration::from_secs(8)).await;

        if let Some(other) = other.take() {
            assert_eq!(tokio::time::timeout(Duration::from_secs(1), read(&bucket, &other, 0)).await, Ok(Ok(0)));
        }
    }
    assert_eq!(objects.requests().gets, 51 * 2 + 1, "each footer and block, and the one that made room");
}

#[tokio::test(start_paused = true)]
async fn reading_goes_on_after_an_outage_and_ahead_of_the_reader() {
    let objects = Arc::default();
    let (_, source) = chain(&objects, ID, 3).await;
    let bucket = open(&objects);
    objects.set_faults(Faults::OUTAGE);
    assert!(!read(&bucket, &source, 0).await.unwrap_err().is_loss());
    objects.set_faults(Faults { refused_in: 0, ..Faults::OUTAGE });
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(read(&bucket, &source, 0).await, Ok(0));
    bucket.consumed(&source, 1, 3);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(matches!(bucket.cached(&source, 2), Cold::Ready(Ok(_))));
}

/// Buckets outlive programs, so these bytes and this name must stay readable.
#[test]
fn the_format_of_version_1_stays() {
    let mut segment = Segment {
        number: 1,
        leader_epoch: 2,
        base_offset: 3,
        random: 4,
        end_offset: 5,
        max_timestamp_ms: 6,
        bytes_before: 7,
        bytes: 8,
        footer_bytes: 9,
        footer_crc: 10,
    };
    let key = "segments/00000000-0000-0000-0000-000000000007/3/0000000001-2-3-0000000000000004";
    assert_eq!(SegmentName::parse(key), Some(segment.name(ID)));
    assert_eq!(SegmentName::parse(&format!("{key}-copy")), None);
    let block = Block { base_offset: 1, end_offset: 2, max_timestamp_ms: 3, position: 4, bytes: 5, crc: 6 };
    let page = segment::Page { last: Link { segment, previous: None }, max_timestamp_ms: 11 };
    let expected = Footer {
        aborted: vec![Aborted { producer_id: 1, first_offset: 2, last_offset: 3, last_stable_offset: 4 }],
        epochs: vec![(5, 6)],
        producers: vec![(7, vec![8])],
        ..footer(ID, vec![block], Earlier { pages: vec![page], segments: vec![] })
    };
    let fields: [&[u8]; 7] = [
        b"OTTLA\0S\x01\x01c\x10",
        ID.topic_id.as_bytes(),
        &[6, 1, 2, 4, 6, 4, 5, 6],
        &[1, 2, 4, 6, 8],
        &[1, 10, 12],
        &[1, 14, 1, 8],
        &[1, 1, 4, 6, 4, 10, 12, 7, 8, 9, 10, 0, 22, 0],
    ];
    let mut stored = fields.concat();
    segment.footer_crc = crc32c(&stored);
    assert_eq!(Footer::decode(ID, &segment, &stored), Ok(expected));
    stored[7] = 200;
    segment.footer_crc = crc32c(&stored);
    assert!(!Footer::decode(ID, &segment, &stored).unwrap_err().is_loss(), "a newer version is no damage");
}
