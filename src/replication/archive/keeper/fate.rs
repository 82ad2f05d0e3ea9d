//! Which objects the cluster needs. Age never decides.
//!
//! An object goes only if its records are deleted, or if the bucket has them in the chain's segments. An orphan may be
//! the last copy: the metadata may come from a backup, or the chain may have lost an object.
//!
//! A snapshot of all disks can pass for its original. So **foreign** objects, whose records this cluster has never had,
//! go only if a person gives them up in a claim.

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::Keeper;
use super::bases::FIRST_GENERATION;
use super::claim::{Claim, Claimed};
use crate::archive::recovery::epochs_of;
use crate::bucket::inventory::{Object, unless_lost};
use crate::bucket::segment::{SEGMENTS, Segment, SegmentName};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::MetadataImage;
use crate::cluster::decide::archives::is_deleted_on_disable;
use crate::cluster::decide::forgotten_epochs;
use crate::cluster::metadata::archive::Archive;
use crate::cluster::metadata::doubted_numbers::{self, Doubted};
use crate::log::patch::is_stand_in_marker;
use crate::protocol::record_batch::Batches;
use crate::types::TopicIdPartition;

/// So many names are in memory at a time.
pub(super) const BATCH_OBJECTS: usize = 10_000;

pub(super) const PARALLEL_REQUESTS: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(super) struct Garbage {
    pub object: Object,
    pub reason: Unneeded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unneeded {
    TopicDeleted,
    /// All records of its chain are deleted, its topic has left the bucket, or a whole log was uploaded again.
    ChainEnded,
    BelowLogStart,
    /// The keeper has seen the segments that have its offsets.
    Superseded,
    /// Its topic is unknown, or this cluster has other records at its offsets.
    Foreign,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Needed,
    /// The quorum may still take it.
    Uncommitted,
    /// It has offsets that its chain has not reached.
    Ahead,
    Unneeded(Unneeded),
    /// Only the footers tell, or not even those.
    Open,
}

/// Whose records an object has, as far as that is known without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The keeper has seen it in a chain.
    Committed,
    Unknown,
    /// See [`doubted_numbers`].
    Doubted,
}

impl Origin {
    pub fn noted(image: &MetadataImage, name: &SegmentName) -> Self {
        if is_noted(image, name) { Self::Doubted } else { Self::Unknown }
    }

    /// Another history may have written any object. But after a restore, the leader epochs tell whose
    /// uploads a whole log's folder has. Its own outdated ones must go, because they have the values of deleted keys.
    fn before_claim(image: &MetadataImage, name: &SegmentName) -> Self {
        let chain = image.archive(&name.id).and_then(|archive| archive.chain);
        let is_whole = chain.is_some_and(|chain| chain.whole.is_some());
        let is_told_apart = forgotten_epochs::is_told_apart(image, name.id, name.leader_epoch);
        if is_whole && is_told_apart { Self::noted(image, name) } else { Self::Doubted }
    }
}

fn is_noted(image: &MetadataImage, name: &SegmentName) -> bool {
    doubted_numbers::get(image, name.id).is_some_and(|doubted| doubted.has(name.number, name.leader_epoch))
}

type Origins<'a> = &'a (dyn Fn(&SegmentName) -> Origin + Sync);

#[derive(Default)]
pub(super) struct Judged {
    pub unneeded: Vec<Garbage>,
    /// Objects with offsets that their chain has not reached.
    pub ahead: Vec<Object>,
    /// The other objects that stay although no chain is known to name them.
    pub undecided: Vec<Object>,
    /// The partitions that need one of the objects, or might.
    pub needing: Vec<TopicIdPartition>,
    pub unreadable: Vec<(TopicIdPartition, BucketError)>,
}

impl Judged {
    /// The foreign objects that no claim has reported.
    pub fn count_unclaimed(&self, image: &MetadataImage, claimed: Option<&Claimed>) -> usize {
        let is_reported = |name| is_noted(image, name) || claimed.is_some_and(|claimed| claimed.has_reported(name));
        let foreign = self.unneeded.iter().filter(|one| one.reason == Unneeded::Foreign);
        foreign.filter(|one| !is_reported(&one.object.name)).count()
    }

    /// Spares the foreign objects that are not given up. Returns how many it has spared.
    pub fn keep_foreign(&mut self, is_given_up: impl Fn(&SegmentName) -> bool) -> usize {
        let before = self.unneeded.len();
        self.unneeded.retain(|one| one.reason != Unneeded::Foreign || is_given_up(&one.object.name));
        before - self.unneeded.len()
    }
}

/// What the bucket has besides the cluster's segments.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Rest {
    pub unneeded_objects: u64,
    pub unneeded_bytes: u64,
    /// Their names are not those of segments. They are never deleted.
    pub unknown_objects: u64,
    /// They have records that this cluster has never had, and stay until a person gives them up.
    #[serde(default)]
    pub foreign_objects: u64,
    /// They have offsets that this cluster has not uploaded yet. When it has, they are foreign or unneeded.
    #[serde(default)]
    pub ahead_objects: u64,
}

#[derive(Default)]
pub(super) struct Survey {
    pub rest: Rest,
    /// The partitions that have a segment.
    pub present: BTreeSet<TopicIdPartition>,
    /// By partition, the objects whose records this cluster may never have had.
    pub at_risk: BTreeMap<TopicIdPartition, Amount>,
    /// The numbers of those, and of the objects that cannot be judged yet.
    pub doubted: BTreeMap<TopicIdPartition, Doubted>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Amount {
    pub objects: u64,
    pub bytes: u64,
}

impl Survey {
    fn add_at_risk(&mut self, image: &MetadataImage, judged: &Judged) {
        // An older format takes each unknown topic for a deleted one.
        let may_be_foreign =
            |reason| reason == Unneeded::Foreign || (reason == Unneeded::TopicDeleted && !image.verifies_drops());
        let foreign = judged.unneeded.iter().filter(|one| may_be_foreign(one.reason)).map(|one| &one.object);

        for object in foreign.clone().chain(&judged.ahead) {
            let amount = self.at_risk.entry(object.name.id).or_default();
            amount.objects += 1;
            amount.bytes += object.size_bytes;
        }
        for object in foreign.chain(&judged.ahead).chain(&judged.undecided) {
            let SegmentName { id, number, leader_epoch, .. } = object.name;
            let one = Doubted { numbers: number..=number, last_epoch: leader_epoch };
            self.doubted.entry(id).and_modify(|all| all.add(&one)).or_insert(one);
        }
    }
}

fn by_name(image: &MetadataImage, generation: u64, name: &SegmentName, origin: Origin) -> Fate {
    let was_committed = origin == Origin::Committed;
    let Some(partition) = image.partition(&name.id) else {
        let was_deleted = image.was_deleted(&name.id.topic_id);
        return Fate::Unneeded(if was_deleted { Unneeded::TopicDeleted } else { Unneeded::Foreign });
    };
    let archive = image.archive(&name.id);
    let number = archive.map_or(0, |archive| archive.number);
    if name.number >= number {
        let may_be_committed = match generation {
            FIRST_GENERATION => name.leader_epoch >= partition.leader_epoch,
            // What is ahead of the metadata was left by the former owner.
            _ => (name.number, name.leader_epoch) == (number, partition.leader_epoch),
        };
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::DeletedBeforeCommit.is_back() {
            return Fate::Unneeded(Unneeded::Superseded);
        }
        return if may_be_committed { Fate::Uncommitted } else { Fate::Open };
    }
    let Some(chain) = archive.and_then(|archive| archive.chain.as_ref()) else {
        // If the chain of a backup or a snapshot expires, the number passes objects that these have never known.
        let may_be_forgotten = !was_committed && !is_deleted_on_disable(image, &name.id);
        return if may_be_forgotten { Fate::Open } else { Fate::Unneeded(Unneeded::ChainEnded) };
    };
    // A new chain frees only the objects of its own history.
    if name.number < chain.first_number && was_committed {
        return Fate::Unneeded(Unneeded::ChainEnded);
    }
    if *name == chain.newest.segment.name(name.id) { Fate::Needed } else { Fate::Open }
}

/// `image` must be newer than the list that has named the objects.
pub(super) async fn judge(
    bucket: &Bucket,
    image: &MetadataImage,
    generation: u64,
    objects: Vec<Object>,
    origins: Origins<'_>,
) -> Judged {
    let (mut judged, mut open) = (Judged::default(), Vec::new());
    for object in objects {
        match by_name(image, generation, &object.name, origins(&object.name)) {
            Fate::Needed => judged.needing.push(object.name.id),
            // A partition that was added again after a restore gives its first segment the same number and epoch.
            Fate::Uncommitted if image.archive(&object.name.id).is_none() => judged.ahead.push(object),
            Fate::Uncommitted => judged.undecided.push(object),
            Fate::Ahead => judged.ahead.push(object),
            Fate::Unneeded(reason) => judged.unneeded.push(Garbage { object, reason }),
            Fate::Open => open.push(object),
        }
    }
    open.sort_by_key(|object| object.name.id);
    let partitions: Vec<&[Object]> = open.chunk_by(|one, next| one.name.id == next.name.id).collect();
    for some in partitions.chunks(PARALLEL_REQUESTS) {
        for part in join_all(some.iter().map(|objects| by_footers(bucket, image, generation, objects, origins))).await {
            judged.unneeded.extend(part.unneeded);
            judged.needing.extend(part.needing);
            judged.ahead.extend(part.ahead);
            judged.undecided.extend(part.undecided);
            judged.unreadable.extend(part.unreadable);
        }
    }
    judged
}

/// For objects of one partition.
async fn by_footers(
    bucket: &Bucket,
    image: &MetadataImage,
    generation: u64,
    objects: &[Object],
    origins: Origins<'_>,
) -> Judged {
    let Some(id) = objects.first().map(|object| object.name.id) else { return Judged::default() };
    let archive = image.archive(&id).cloned().unwrap_or_default();
    let judge_all = async {
        let segments = match &archive.chain {
            Some(chain) => bucket.segments(id, &chain.newest, archive.start_offset).await?,
            None => Vec::new(),
        };

        let mut judged = Judged::default();
        for &object in objects {
            let place = segments.binary_search_by_key(&object.name.base_offset, |segment| segment.base_offset);
            let origin = origins(&object.name);
            if place.is_ok_and(|place| segments[place].name(id) == object.name) {
                judged.needing = vec![id];
            } else if place == Err(0)
                && segments.first().is_some_and(|first| !first.is_hole())
                && origin == Origin::Committed
            {
                // This is what retention leaves, so it must cost no request. Other objects may reach above the log start.
                judged.unneeded.push(Garbage { object, reason: Unneeded::BelowLogStart });
            } else {
                match judge_orphan(bucket, &segments, &archive, generation, object, origin).await? {
                    Fate::Unneeded(reason) => judged.unneeded.push(Garbage { object, reason }),
                    Fate::Open if object.name.number < archive.number => judged.undecided.push(object),
                    _ => judged.ahead.push(object),
                }
            }
        }
        Ok(judged)
    };
    judge_all.await.unwrap_or_else(|error| Judged {
        needing: vec![id],
        undecided: objects.to_vec(),
        unreadable: vec![(id, error)],
        ..Judged::default()
    })
}

/// For an object that is none of the chain's `segments`.
async fn judge_orphan(
    bucket: &Bucket,
    segments: &[Segment],
    archive: &Archive,
    generation: u64,
    object: Object,
    origin: Origin,
) -> Result<Fate, BucketError> {
    #[cfg(any(test, feature = "testing"))]
    if crate::sim::old_bugs::OldBug::OrphansDeleted.is_back() {
        return Ok(Fate::Unneeded(Unneeded::Superseded));
    }
    let SegmentName { id, base_offset, .. } = object.name;
    let (described, footer) = unless_lost(bucket.describe(object).await)?.unzip();
    let end_offset = described.map_or_else(|| end_by_size(segments, archive, object), |segment| segment.end_offset);
    if end_offset <= archive.start_offset {
        return Ok(Fate::Unneeded(Unneeded::BelowLogStart));
    }
    if segments.last().is_none_or(|newest| newest.end_offset < end_offset) {
        return Ok(Fate::Ahead);
    }

    let is_of_ended_chain = archive.chain.is_some_and(|chain| object.name.number < chain.first_number);
    let own_footer = match archive.chain {
        // Compaction changes batches, so only the leader epochs tell whose records a whole log's object has.
        Some(chain) if chain.whole.is_some() => Some(bucket.footer(id, &chain.newest.segment).await?),
        // They also spare each sweep the download of the objects that a claim has kept.
        Some(chain) if (origin == Origin::Doubted || is_of_ended_chain) && !chain.newest.segment.is_hole() => {
            unless_lost(bucket.footer(id, &chain.newest.segment).await)?
        }
        _ => None,
    };
    if let Some((footer, own_footer)) = footer.zip(own_footer) {
        if epochs_of(&footer).first_difference(&epochs_of(&own_footer), end_offset - 1..end_offset).is_some() {
            return Ok(Fate::Unneeded(Unneeded::Foreign));
        }
        // That chain may have been a whole log's, with the values of keys that are deleted by now.
        if is_of_ended_chain && origin != Origin::Doubted {
            return Ok(Fate::Unneeded(Unneeded::ChainEnded));
        }
    }

    if archive.chain.is_some_and(|chain| chain.whole.is_some()) {
        if is_of_ended_chain {
            let reason = if origin == Origin::Doubted { Unneeded::Foreign } else { Unneeded::ChainEnded };
            return Ok(Fate::Unneeded(reason));
        }
        // After a restore, it may be the chain that is outdated. Then a rebuild needs this later upload.
        if generation != FIRST_GENERATION && object.name.number >= archive.number {
            return Ok(Fate::Open);
        }
    }

    // A whole log's own batches may have changed, but equal epochs do not show that a doubted object has those.
    let mut unseen = match described.filter(|_| archive.tiered().is_some() || origin == Origin::Doubted) {
        Some(orphan) => read_batches(bucket, id, &orphan).await?.batches,
        None => BTreeSet::new(),
    };
    unseen.retain(|(_, last_offset, _)| *last_offset >= archive.start_offset);

    for segment in segments.iter().filter(|one| one.end_offset > base_offset && one.base_offset < end_offset) {
        let content = read_batches(bucket, id, segment).await?;
        // The orphan may have the only copy of what a stand-in marker has replaced.
        let has_original = |offset: &i64| unseen.iter().any(|(first, last, _)| (*first..=*last).contains(offset));
        if !content.is_intact || content.stand_ins.iter().any(has_original) {
            return Ok(Fate::Open);
        }
        unseen.retain(|batch| !content.batches.contains(batch));
    }
    Ok(Fate::Unneeded(if unseen.is_empty() { Unneeded::Superseded } else { Unneeded::Foreign }))
}

/// How far the records of an object without a readable footer may reach.
fn end_by_size(segments: &[Segment], archive: &Archive, object: Object) -> i64 {
    let mut end_offset = object.name.base_offset.saturating_add(1);
    let mut left_bytes = object.size_bytes;
    let mut later = segments.iter().filter(|segment| segment.base_offset >= object.name.base_offset);
    while left_bytes > 0 {
        let Some(segment) = later.next() else {
            // The disks have what follows the chain, unless the metadata is older than the object.
            return if object.name.number >= archive.number { i64::MAX } else { end_offset.max(archive.end_offset()) };
        };
        left_bytes = left_bytes.saturating_sub(segment.bytes);
        end_offset = segment.end_offset;
    }
    end_offset
}

#[derive(Default)]
struct Content {
    /// The first and last offset and the checksum of each readable batch that has original records.
    batches: BTreeSet<(i64, i64, u32)>,
    /// The offsets of the markers that a repair has written.
    stand_ins: Vec<i64>,
    is_intact: bool,
}

async fn read_batches(bucket: &Bucket, id: TopicIdPartition, segment: &Segment) -> Result<Content, BucketError> {
    let Some(footer) = unless_lost(bucket.download_footer(id, segment).await)? else { return Ok(Content::default()) };

    let mut content = Content { is_intact: true, ..Content::default() };
    for block in &footer.blocks {
        let Some(bytes) = unless_lost(bucket.block(id, segment, block).await)? else {
            content.is_intact = false;
            continue;
        };
        for header in Batches::new(&bytes).map_while(Result::ok).map(|batch| batch.header) {
            if is_stand_in_marker(&header) {
                content.stand_ins.push(header.base_offset);
            } else if header.record_count > 0 {
                content.batches.insert((header.base_offset, header.last_offset(), header.crc));
            }
        }
    }
    Ok(content)
}

impl Keeper {
    /// Counts what a sweep would delete: now, or after a claim of this generation.
    pub(super) async fn survey(&self, generation: u64, next_claim: Option<Claim>) -> Result<Survey, BucketError> {
        let claimed = self.term.lock().claimed.clone();
        let mut survey = Survey::default();
        let mut batch = Vec::new();
        let mut objects = self.bucket.objects().scan(SEGMENTS);
        loop {
            let next = objects.try_next().await?;
            if let Some(listed) = &next {
                match SegmentName::parse(&listed.key) {
                    Some(name) => batch.push(Object { name, size_bytes: listed.size_bytes }),
                    None => survey.rest.unknown_objects += 1,
                }
            }
            if next.is_none() || batch.len() == BATCH_OBJECTS {
                let image = self.cluster.image();
                let origins = |name: &SegmentName| match next_claim {
                    Some(_) => Origin::before_claim(&image, name),
                    None => Origin::noted(&image, name),
                };
                let mut judged = judge(&self.bucket, &image, generation, std::mem::take(&mut batch), &origins).await;
                survey.add_at_risk(&image, &judged);

                let is_given_up = |name: &SegmentName| match next_claim {
                    Some(claim) => claim.gives_up(&image),
                    None => claimed.as_ref().is_some_and(|claimed| claimed.gives_up(&image, name)),
                };
                let rest = &mut survey.rest;
                rest.foreign_objects += judged.keep_foreign(is_given_up) as u64;
                if let Some((_, error)) = judged.unreadable.into_iter().find(|(_, error)| !error.is_loss()) {
                    return Err(error);
                }
                rest.unneeded_objects += judged.unneeded.len() as u64;
                rest.unneeded_bytes += judged.unneeded.iter().map(|one| one.object.size_bytes).sum::<u64>();
                rest.ahead_objects += judged.ahead.len() as u64;
                survey.present.extend(judged.needing);
            }
            if next.is_none() {
                return Ok(survey);
            }
        }
    }
}
