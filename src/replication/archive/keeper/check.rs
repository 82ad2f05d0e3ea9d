//! `ottla bucket check`: whether the bucket has every segment that the metadata names. Leaders then repair what it finds.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

use super::bases::Bases;
use super::fate::{PARALLEL_REQUESTS, Rest};
use super::{Keeper, KeeperError};
use crate::bucket::segment::Segment;
use crate::bucket::{Bucket, BucketError};
use crate::cluster::metadata::owner::Standing;
use crate::cluster::{Decision, MetadataImage};
use crate::types::TopicIdPartition;

/// The longest list in a report.
pub(super) const MAX_SHOWN: usize = 1000;
/// The bucket answers, but fails to deliver this object. It may be intact, so nothing replaces it.
const UNREADABLE: &str = "unreadable";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CheckReport {
    pub standing: Standing,
    pub segments: u64,
    pub bytes: u64,
    #[serde(flatten)]
    pub rest: Rest,
    pub fault_count: u64,
    /// The first of them.
    pub faults: Vec<Fault>,
    /// The last of each partition's losses that did not fit into `faults`. Its leader must hear of it all the same.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlisted: Vec<LostOffset>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LostOffset {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// `missing`, `damaged` or [`UNREADABLE`].
    pub what: String,
    pub key: String,
    pub topic: Arc<str>,
    pub partition: i32,
    pub first_offset: i64,
    pub end_offset: i64,
    pub sentence: String,
    pub advice: String,
}

/// A segment that should be in the bucket.
struct Expected {
    id: TopicIdPartition,
    segment: Segment,
    /// Without it, records are lost from here on. That is below its own records if no other footer leads to those.
    needed_from: i64,
}

/// The offsets that cannot be read, and why.
type Loss = (Range<i64>, BucketError);

impl CheckReport {
    pub fn is_good(&self) -> bool {
        self.standing == Standing::Own && self.fault_count == 0
    }

    /// An offset of each object that is to be repaired.
    pub fn lost_offsets(&self) -> impl Iterator<Item = LostOffset> {
        let listed = self.faults.iter().filter(|fault| fault.what != UNREADABLE).map(|fault| LostOffset {
            topic: Arc::clone(&fault.topic),
            partition: fault.partition,
            offset: fault.end_offset - 1,
        });
        listed.chain(self.unlisted.iter().cloned())
    }

    fn add_unlisted(&mut self, lost: LostOffset) {
        self.unlisted.pop_if(|last| last.topic == lost.topic && last.partition == lost.partition);
        self.unlisted.push(lost);
    }

    /// For a partition whose segments cannot be listed, because a footer is unreadable.
    fn add_unreachable(&mut self, image: &MetadataImage, id: TopicIdPartition, error: BucketError) {
        if let Some(segment) = image.archive(&id).and_then(|archive| Some(archive.chain?.newest.segment)) {
            self.add(image, &Expected { id, segment, needed_from: 0 }, (0..segment.end_offset, error));
        }
    }

    /// `image` is the newest one: the segment may have been deleted rightly during the check.
    fn add(&mut self, image: &MetadataImage, Expected { id, segment, .. }: &Expected, (offsets, error): Loss) {
        let (Some(topic), Some(archive)) = (image.topic_name(&id.topic_id), image.archive(id)) else { return };
        let Some(chain) = archive.chain.filter(|chain| chain.first_number <= segment.number) else { return };
        if offsets.end <= archive.start_offset {
            return;
        }
        self.fault_count += 1;
        if self.faults.len() == MAX_SHOWN {
            if error.is_loss() {
                let (topic, offset) = (Arc::clone(topic), offsets.end - 1);
                self.add_unlisted(LostOffset { topic, partition: id.partition, offset });
            }
            return;
        }

        let what = match error {
            BucketError::Missing { .. } => "missing",
            _ if error.is_loss() => "damaged",
            _ => UNREADABLE,
        };
        let advice = match chain.whole {
            _ if what == UNREADABLE => "repeat the check. If this error stays, make the object readable. If that is impossible, move it out of the bucket: the leader then uploads again what any replica has".to_owned(),
            Some(_) => "the leader now uploads the partition again; repeat the check in a minute".to_owned(),
            None => format!(
                "the leader now uploads again what any replica has; repeat the check in a minute. If these offsets are still missing then, start the brokers that are offline, or put the object back. The last way out is to give up all records below offset {} with `ottla delete-records`",
                offsets.end
            ),
        };
        let sentence = match segment.is_hole() {
            true => "these records are missing in the bucket, and no replica has delivered them".to_owned(),
            false => error.to_string(),
        };
        self.faults.push(Fault {
            what: what.to_owned(),
            key: segment.key(*id),
            topic: Arc::clone(topic),
            partition: id.partition,
            first_offset: offsets.start.max(archive.start_offset),
            end_offset: offsets.end,
            sentence,
            advice,
        });
    }
}

impl Keeper {
    /// `progress` is told the number of checked segments.
    pub async fn check(&self, reads_all: bool, progress: impl Fn(u64)) -> Result<CheckReport, KeeperError> {
        let bases = self.current_bases().await?;
        let mut report = CheckReport { standing: bases.standing, ..CheckReport::default() };
        let ids: Vec<TopicIdPartition> = self.cluster.image().archives().map(|(id, _)| *id).collect();
        for ids in ids.chunks(PARALLEL_REQUESTS) {
            let image = self.cluster.image();
            let bucket = self.bucket.uncached();
            let mut all = Vec::new();
            for (id, found) in ids.iter().zip(join_all(ids.iter().map(|id| expected(&bucket, &image, *id))).await) {
                match found {
                    Ok(expected) => all.extend(expected),
                    Err(error) => report.add_unreachable(&self.cluster.image(), *id, of_object(&bucket, error).await?),
                }
            }

            for some in all.chunks(PARALLEL_REQUESTS) {
                let losses = join_all(some.iter().map(|one| loss(&bucket, one, reads_all))).await;
                for (one, loss) in some.iter().zip(losses) {
                    let loss = match loss {
                        Ok(loss) => loss,
                        Err(error) => Some((one.segment.offsets(), of_object(&bucket, error).await?)),
                    };
                    report.segments += 1;
                    report.bytes += one.segment.object_bytes();
                    if let Some(loss) = loss {
                        report.add(&self.cluster.image(), one, loss);
                    }
                }
                progress(report.segments);
            }
        }
        report.rest = self.survey(bases.generation(), None).await?.rest;
        Ok(report)
    }

    pub(super) async fn current_bases(&self) -> Result<Bases, KeeperError> {
        // A new leader first applies what its predecessor has committed.
        self.cluster.propose(|_| Decision::unchanged(())).await?;
        let _turn = self.turn.lock().await;
        self.list_bases().await
    }
}

async fn expected(bucket: &Bucket, image: &MetadataImage, id: TopicIdPartition) -> Result<Vec<Expected>, BucketError> {
    let Some(archive) = image.archive(&id) else { return Ok(Vec::new()) };
    let Some(chain) = &archive.chain else { return Ok(Vec::new()) };
    let segments = bucket.reachable_segments(id, &chain.newest, archive.start_offset).await?;
    let mut end_offset = archive.start_offset;
    let expected = segments.into_iter().map(|segment| {
        let needed_from = std::mem::replace(&mut end_offset, segment.end_offset);
        Expected { id, segment, needed_from }
    });
    Ok(expected.collect())
}

/// Fails with the error if the whole bucket is its cause. One object must not hide what the others lack.
async fn of_object(bucket: &Bucket, error: BucketError) -> Result<BucketError, BucketError> {
    if bucket.answers().await { Ok(error) } else { Err(error) }
}

/// A bucket that does not answer is an error, and no loss.
async fn loss(bucket: &Bucket, expected: &Expected, reads_all: bool) -> Result<Option<Loss>, BucketError> {
    let Expected { id, ref segment, needed_from } = *expected;
    let read = async {
        let length = segment.object_bytes();
        bucket.objects().get(&segment.key(id), length - 1..length).await.map_err(|error| match error {
            BucketError::Damaged { key, .. } => {
                BucketError::Damaged { key, what: format!("it is shorter than its {length} bytes") }
            }
            other => other,
        })?;
        bucket.download_footer(id, segment).await
    };
    let blocks = match read.await {
        Ok(footer) if reads_all => footer.blocks,
        Ok(_) => return Ok(None),
        Err(error) if error.is_loss() => return Ok(Some((needed_from..segment.end_offset, error))),
        Err(error) => return Err(error),
    };
    let mut loss: Option<Loss> = None;
    for block in blocks {
        match bucket.block(id, segment, &block).await {
            Ok(_) => {}
            Err(error) if error.is_loss() => {
                loss.get_or_insert((block.base_offset..block.end_offset, error)).0.end = block.end_offset;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(loss)
}
