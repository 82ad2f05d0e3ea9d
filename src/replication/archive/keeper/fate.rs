//! Which objects the cluster needs. Age never decides.

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use super::Keeper;
use super::bases::FIRST_GENERATION;
use crate::bucket::segment::{SEGMENTS, SegmentName};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::MetadataImage;
use crate::types::TopicIdPartition;

/// So many names are in memory at a time.
pub(super) const BATCH_OBJECTS: usize = 10_000;

pub(super) const PARALLEL_REQUESTS: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Object {
    pub name: SegmentName,
    pub size_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Needed,
    /// The quorum may still take it.
    Uncommitted,
    Unneeded,
    /// Only the footers tell.
    Open,
}

#[derive(Default)]
pub(super) struct Judged {
    pub unneeded: Vec<Object>,
    /// The partitions that need one of the objects, or might.
    pub needing: Vec<TopicIdPartition>,
    pub unreadable: Vec<(TopicIdPartition, BucketError)>,
}

/// What the bucket has besides the cluster's segments.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rest {
    pub unneeded_objects: u64,
    pub unneeded_bytes: u64,
    /// Their names are not those of segments. They are never deleted.
    pub unknown_objects: u64,
}

fn by_name(image: &MetadataImage, generation: u64, name: &SegmentName) -> Fate {
    let Some(partition) = image.partition(&name.id) else { return Fate::Unneeded };
    let archive = image.archive(&name.id);
    let number = archive.map_or(0, |archive| archive.number);
    if name.number >= number {
        let may_be_committed = match generation {
            FIRST_GENERATION => name.leader_epoch >= partition.leader_epoch,
            // What is ahead of the metadata was left by the former owner.
            _ => (name.number, name.leader_epoch) == (number, partition.leader_epoch),
        };
        #[cfg(any(test, feature = "testing"))]
        let may_be_committed = may_be_committed && !crate::sim::old_bugs::OldBug::DeletedBeforeCommit.is_back();
        return if may_be_committed { Fate::Uncommitted } else { Fate::Unneeded };
    }
    let Some(chain) = archive.and_then(|archive| archive.chain.as_ref()) else { return Fate::Unneeded };
    if name.number < chain.first_number || name.base_offset < chain.oldest.base_offset {
        Fate::Unneeded
    } else if *name == chain.newest.segment.name(name.id) {
        Fate::Needed
    } else {
        Fate::Open
    }
}

/// `image` must be newer than the list that has named the objects.
pub(super) async fn judge(bucket: &Bucket, image: &MetadataImage, generation: u64, objects: Vec<Object>) -> Judged {
    let (mut judged, mut open) = (Judged::default(), Vec::new());
    for object in objects {
        match by_name(image, generation, &object.name) {
            Fate::Needed => judged.needing.push(object.name.id),
            Fate::Uncommitted => {}
            Fate::Unneeded => judged.unneeded.push(object),
            Fate::Open => open.push(object),
        }
    }
    open.sort_by_key(|object| object.name.id);
    let partitions: Vec<&[Object]> = open.chunk_by(|one, next| one.name.id == next.name.id).collect();
    for some in partitions.chunks(PARALLEL_REQUESTS) {
        for part in join_all(some.iter().map(|objects| by_footers(bucket, image, objects))).await {
            judged.unneeded.extend(part.unneeded);
            judged.needing.extend(part.needing);
            judged.unreadable.extend(part.unreadable);
        }
    }
    judged
}

/// For objects of one partition.
async fn by_footers(bucket: &Bucket, image: &MetadataImage, objects: &[Object]) -> Judged {
    let Some(id) = objects.first().map(|object| object.name.id) else { return Judged::default() };
    let Some(archive) = image.archive(&id) else { return Judged::default() };
    let Some(chain) = &archive.chain else { return Judged::default() };
    let segments = match bucket.segments(id, &chain.newest, archive.start_offset).await {
        Ok(segments) => segments,
        Err(error) => return Judged { unneeded: Vec::new(), needing: vec![id], unreadable: vec![(id, error)] },
    };
    let is_needed = |name: &SegmentName| {
        let first = segments.partition_point(|segment| segment.base_offset < name.base_offset);
        let mut same_offset = segments.iter().skip(first).take_while(|one| one.base_offset == name.base_offset);
        same_offset.any(|segment| segment.name(id) == *name)
    };
    let unneeded: Vec<Object> = objects.iter().filter(|object| !is_needed(&object.name)).copied().collect();
    let needing = if unneeded.len() < objects.len() { vec![id] } else { Vec::new() };
    Judged { unneeded, needing, unreadable: Vec::new() }
}

impl Keeper {
    /// Counts what a sweep in this generation would delete. Also returns the partitions that have a segment.
    pub(super) async fn survey(&self, generation: u64) -> Result<(Rest, BTreeSet<TopicIdPartition>), BucketError> {
        let (mut rest, mut needing, mut batch) = (Rest::default(), BTreeSet::new(), Vec::new());
        let mut objects = self.bucket.objects().scan(SEGMENTS);
        loop {
            let next = objects.try_next().await?;
            if let Some(listed) = &next {
                match SegmentName::parse(&listed.key) {
                    Some(name) => batch.push(Object { name, size_bytes: listed.size_bytes }),
                    None => rest.unknown_objects += 1,
                }
            }
            if next.is_none() || batch.len() == BATCH_OBJECTS {
                let judged = judge(&self.bucket, &self.cluster.image(), generation, std::mem::take(&mut batch)).await;
                if let Some((_, error)) = judged.unreadable.into_iter().find(|(_, error)| !error.is_loss()) {
                    return Err(error);
                }
                rest.unneeded_objects += judged.unneeded.len() as u64;
                rest.unneeded_bytes += judged.unneeded.iter().map(|object| object.size_bytes).sum::<u64>();
                needing.extend(judged.needing);
            }
            if next.is_none() {
                return Ok((rest, needing));
            }
        }
    }
}
