use kafka_protocol::error::ResponseError::{self, *};
use std::ops::Range;

use super::archives::{ArchiveChange, ArchiveRequest, change, fence_clearing, forget_notes};
use super::isr_tests::{FIRST, TOPIC, partition, world};
use crate::bucket::segment::{Link, Segment};
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::archive::{Chain, Whole};
use crate::cluster::metadata::record::{ConfigResource, PartitionState, RarePartitionState, Record};
use crate::cluster::metadata::{purged_ends, rebuilt_numbers, uncopied_ends};
use crate::cluster::{Delta, MetadataImage};

/// One segment with a byte for each offset.
fn commit(first_number: u64, number: u64, offsets: Range<i64>) -> ArchiveRequest {
    let (base_offset, end_offset) = (offsets.start, offsets.end);
    let (bytes_before, bytes) = (base_offset as u64, offsets.count() as u64);
    let segment =
        Segment { number, leader_epoch: 5, base_offset, end_offset, bytes_before, bytes, ..Segment::default() };
    let chain = Chain { first_number, oldest: segment, newest: Link { segment, previous: None }, ..Chain::default() };
    ArchiveRequest { change: ArchiveChange::Commit(Box::new(chain)), ..trim(0) }
}

fn trim(start_offset: i64) -> ArchiveRequest {
    ArchiveRequest { id: FIRST, leader_epoch: 5, start_offset, change: ArchiveChange::Trim(None) }
}

/// Returns the archive's offsets and bytes.
fn decide(image: &mut MetadataImage, request: ArchiveRequest) -> Result<(Range<i64>, u64), ResponseError> {
    let decision = change(image, 1, 10, &request);
    apply(image, &decision.records, &mut Delta::default()).unwrap();
    decision.reply.map_err(|refused| refused.error)?;
    let archive = image.archive(&FIRST).unwrap();
    Ok((archive.start_offset..archive.end_offset(), archive.bytes()))
}

#[test]
fn only_the_leader_adds_segments_once_and_at_the_end() {
    let image = &mut world(partition(&[1, 2], &[1, 2]));
    assert_eq!(decide(image, commit(0, 0, 3..10)), Err(InvalidUpdateVersion), "it lacks the log's start");
    assert_eq!(decide(image, commit(0, 0, 0..10)), Ok((0..10, 10)));
    for wrong in [commit(0, 0, 10..20), commit(0, 1, 9..20), commit(0, 1, 11..20), commit(1, 1, 0..20)] {
        assert_eq!(decide(image, wrong), Err(InvalidUpdateVersion));
    }
    assert_eq!(decide(image, ArchiveRequest { leader_epoch: 4, ..commit(0, 1, 10..20) }), Err(NotLeaderOrFollower));
    assert!(change(image, 2, 20, &commit(0, 1, 10..20)).reply.is_err());
    assert_eq!(decide(image, commit(0, 1, 10..20)), Ok((0..20, 20)));
}

#[test]
fn an_upload_brings_no_deleted_records_back() {
    let image = &mut world(partition(&[1], &[1]));
    decide(image, commit(0, 0, 0..10)).unwrap();
    decide(image, trim(4)).unwrap();
    assert_eq!(decide(image, commit(0, 1, 10..20)), Ok((4..20, 20)));
    assert_eq!(decide(image, trim(25)), Ok((25..25, 0)));
    assert_eq!(decide(image, commit(0, 2, 20..30)), Err(InvalidUpdateVersion));
    assert_eq!(decide(image, commit(3, 3, 25..30)), Ok((25..30, 5)));
}

#[test]
fn an_archive_is_in_snapshots_and_ends_with_its_topic() {
    let mut image = world(partition(&[1], &[1]));
    let before = image.clone();
    decide(&mut image, commit(0, 0, 0..10)).unwrap();
    assert_eq!(MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap(), image);
    assert!(Delta::between(&before, &image).archives.contains(&FIRST));
    apply(&mut image, &[Record::TopicDeleted { id: TOPIC }], &mut Delta::default()).unwrap();
    assert_eq!(image.archives().count(), 0);
}

#[test]
fn the_purged_end_stays_within_its_chain_and_ends_with_it() {
    let image = &mut world(partition(&[1], &[1]));
    for (number, offsets, purged_end, expected) in [(0, 0..10, 15, 10), (1, 10..20, 15, 15), (2, 20..30, 0, 15)] {
        let ArchiveChange::Commit(chain) = commit(0, number, offsets).change else { panic!("no commit") };
        decide(image, ArchiveRequest { change: ArchiveChange::CommitCompacted { chain, purged_end }, ..trim(0) })
            .unwrap();
        assert_eq!(purged_ends::get(image, FIRST), expected);
    }
    assert_eq!(purged_ends::get(&MetadataImage::from_bytes(&image.to_bytes().unwrap()).unwrap(), FIRST), 15);
    assert_eq!(forget_notes(image, TOPIC).count(), 1);

    decide(image, ArchiveRequest { change: ArchiveChange::Clear, ..trim(0) }).unwrap();
    assert_eq!(purged_ends::get(image, FIRST), 0);
}

#[test]
fn the_number_after_a_rebuild_is_kept_until_the_topic_is_deleted() {
    let image = &mut world(partition(&[1], &[1]));
    decide(image, commit(0, 0, 0..10)).unwrap();
    assert_eq!(rebuilt_numbers::get(image, FIRST), 0);

    let ArchiveChange::Commit(chain) = commit(0, 1, 0..10).change else { panic!("no commit") };
    let rebuild = ArchiveChange::Rebuild { chain, highest_number: 4, purged_end: 0, uncopied_end: 0 };
    decide(image, ArchiveRequest { change: rebuild, ..trim(0) }).unwrap();
    decide(image, commit(0, 5, 10..20)).unwrap();
    assert_eq!(rebuilt_numbers::get(image, FIRST), 5);

    let records: Vec<Record> = forget_notes(image, TOPIC).collect();
    apply(image, &records, &mut Delta::default()).unwrap();
    assert_eq!(rebuilt_numbers::get(image, FIRST), 0);
}

#[test]
fn a_late_trim_puts_no_replaced_segment_into_a_rebuilt_chain() {
    let chain_of = |request: ArchiveRequest| match request.change {
        ArchiveChange::Commit(chain) => chain,
        other => panic!("{other:?}"),
    };
    for (number, base_offset) in [(2, 0), (3, 10)] {
        let image = &mut world(partition(&[1], &[1]));
        decide(image, commit(0, 0, 0..10)).unwrap();
        decide(image, commit(0, 1, 10..20)).unwrap();
        let newest = chain_of(commit(0, 2, 10..20)).newest;
        let chain = Box::new(Chain { newest, ..*chain_of(commit(0, 2, 0..10)) });
        let rebuild = ArchiveChange::Rebuild { chain, highest_number: 2, purged_end: 0, uncopied_end: 0 };
        decide(image, ArchiveRequest { change: rebuild, ..trim(0) }).unwrap();

        let change = ArchiveChange::TrimChain { oldest: newest.segment, number };
        assert_eq!(decide(image, ArchiveRequest { change, ..trim(10) }).unwrap().0, 10..20);
        assert_eq!(image.archive(&FIRST).unwrap().chain.unwrap().oldest.base_offset, base_offset);
    }
}

#[test]
fn objects_wait_for_their_copies_until_their_records_are_deleted() {
    let image = &mut world(partition(&[1], &[1]));
    let ArchiveChange::Commit(chain) = commit(0, 0, 0..10).change else { panic!("no commit") };
    let rebuild = ArchiveChange::Rebuild { chain, highest_number: 0, purged_end: 0, uncopied_end: 5 };
    decide(image, ArchiveRequest { change: rebuild, ..trim(0) }).unwrap();
    decide(image, commit(0, 1, 10..20)).unwrap();

    for (start_offset, expected) in [(4, 5), (5, 0)] {
        decide(image, trim(start_offset)).unwrap();
        assert_eq!(uncopied_ends::get(image, FIRST), expected);
    }
}

#[test]
fn an_archive_stays_while_a_new_replica_may_have_skipped_it() {
    for (isr, expected) in [(&[1][..], Err(InvalidUpdateVersion)), (&[1, 2], Ok((0..0, 0)))] {
        let adding = RarePartitionState { adding_replicas: [2].into_iter().collect(), ..RarePartitionState::default() };
        let image = &mut world(PartitionState { rare: Some(Box::new(adding)), ..partition(&[1, 2], isr) });
        decide(image, commit(0, 0, 0..10)).unwrap();
        assert_eq!(decide(image, ArchiveRequest { change: ArchiveChange::Clear, ..trim(0) }), expected);
    }
}

#[test]
fn a_late_request_does_not_clear_the_archive_of_a_topic_that_stays_in_the_bucket() {
    let own = ConfigResource::topic(world(partition(&[1], &[1])).topic_name(&TOPIC).unwrap().clone());
    let (kept, cleared) = (Err(NotLeaderOrFollower), Ok((0..0, 0)));
    for (resource, key, value, expected) in [
        (own.clone(), "cleanup.policy", Some("delete"), &kept),
        (own.clone(), "cleanup.policy", None, &kept),
        (own.clone(), "remote.storage.enable", Some("true"), &kept),
        (own.clone(), "remote.log.delete.on.disable", None, &kept),
        (ConfigResource::all_brokers(), "log.cleanup.policy", Some("delete"), &kept),
        (own.clone(), "cleanup.policy", Some("compact, delete"), &cleared),
        (ConfigResource::all_brokers(), "log.cleanup.policy", Some("old"), &cleared),
        (own, "segment.ms", Some("1"), &cleared),
        (ConfigResource::topic("other"), "cleanup.policy", Some("delete"), &cleared),
    ] {
        let image = &mut world(partition(&[1], &[1]));
        decide(image, commit(0, 0, 0..10)).unwrap();
        let before = Record::ConfigChanged { resource: resource.clone(), key: key.into(), value: Some("old".into()) };
        apply(image, &[before], &mut Delta::default()).unwrap();
        let changed = Record::ConfigChanged { resource, key: key.into(), value: value.map(Into::into) };
        let fences = fence_clearing(image, &[changed]);
        apply(image, &fences, &mut Delta::default()).unwrap();
        assert_eq!(&decide(image, ArchiveRequest { change: ArchiveChange::Clear, ..trim(0) }), expected, "{key}");
    }
}

#[test]
fn a_repeated_request_does_not_clear_the_chain_that_follows_the_cleared_one() {
    let image = &mut world(partition(&[1], &[1]));
    let clear = || ArchiveRequest { change: ArchiveChange::Clear, ..trim(0) };
    decide(image, commit(0, 0, 0..10)).unwrap();
    decide(image, clear()).unwrap();

    let resource = ConfigResource::topic(image.topic_name(&TOPIC).unwrap().clone());
    let enabled = Record::ConfigChanged { resource, key: "remote.storage.enable".into(), value: Some("true".into()) };
    let fences = fence_clearing(image, &[enabled]);
    apply(image, &fences, &mut Delta::default()).unwrap();
    assert_eq!(decide(image, clear()), Err(NotLeaderOrFollower));
}

#[test]
fn a_raised_retention_begins_no_epoch_for_a_whole_log() {
    for (whole, fence_count) in [(None, 1), (Some(Whole { written_ms: 0, clean_end: 0 }), 0)] {
        let image = &mut world(partition(&[1], &[1]));
        let mut request = commit(0, 0, 0..10);
        if let ArchiveChange::Commit(chain) = &mut request.change {
            chain.whole = whole;
        }
        decide(image, request).unwrap();

        let (resource, key) = (ConfigResource::all_brokers(), "log.retention.ms".into());
        let raised = Record::ConfigChanged { resource, key, value: Some("-1".into()) };
        assert_eq!(fence_clearing(image, &[raised]).len(), fence_count);
    }
}
