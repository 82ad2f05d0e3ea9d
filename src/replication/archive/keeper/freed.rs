//! Where the metadata has freed segments since the last deletion. This only says where to look: `fate.rs` decides, and
//! the next sweep finds what is missed here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

use crate::bucket::Bucket;
use crate::bucket::segment::Segment;
use crate::cluster::MetadataImage;
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::types::TopicIdPartition;

/// With more freed segments than this, the partition's folder is listed.
const MAX_NAMED: usize = 10_000;

#[derive(Default)]
pub(super) struct Freed {
    /// Rises whenever an archive changes.
    pub changes: u64,
    pub places: Places,
}

#[derive(Default)]
pub(super) struct Places {
    /// Each changed archive as it was before.
    pub archives: BTreeMap<TopicIdPartition, Arc<Archive>>,
    /// Archives as they were when their chain was given up above the log start, unless a whole log has replaced it.
    /// The key has the archive's number, so that a round that fails does not put one back twice.
    pub given_up: BTreeMap<(TopicIdPartition, u64), Arc<Archive>>,
    pub deleted_topics: BTreeSet<Uuid>,
    /// Partitions whose footers the bucket did not send.
    pub postponed: BTreeSet<TopicIdPartition>,
}

impl Freed {
    pub fn note(&mut self, before: &MetadataImage, after: &MetadataImage) {
        if before.archives.ptr_eq(&after.archives) {
            return;
        }
        // Both are sorted, so one pass compares them.
        let mut old = before.archives().peekable();
        for (id, archive) in after.archives() {
            while let Some((gone, _)) = old.next_if(|(old_id, _)| *old_id < id) {
                self.note_deleted(gone.topic_id);
            }
            let former = old.next_if(|(old_id, _)| *old_id == id).map(|(_, former)| former);
            if former != Some(archive) {
                self.changes += 1;
                self.places.archives.entry(*id).or_insert_with(|| former.cloned().unwrap_or_default());
                let given_up = former.filter(|former| is_given_up(former, archive));
                self.places.given_up.extend(given_up.map(|former| ((*id, former.number), Arc::clone(former))));
            }
        }
        old.for_each(|(gone, _)| self.note_deleted(gone.topic_id));
    }

    fn note_deleted(&mut self, topic_id: Uuid) {
        self.changes += 1;
        self.places.deleted_topics.insert(topic_id);
    }
}

impl Places {
    /// Takes back what could not be deleted.
    pub fn add_earlier(&mut self, earlier: Self) {
        self.archives.extend(earlier.archives);
        self.given_up.extend(earlier.given_up);
        self.deleted_topics.extend(earlier.deleted_topics);
        self.postponed.extend(earlier.postponed);
    }
}

fn is_given_up(before: &Archive, after: &Archive) -> bool {
    before.chain.is_some_and(|old| {
        let has_ended = after.chain.is_none_or(|new| new.first_number != old.first_number && new.whole.is_none());
        has_ended && old.end_offset() > after.start_offset
    })
}

/// The offset up to which the former chain is freed. `None` if segments may have come and gone that it does not name.
fn freed_up_to(before: &Archive, after: &Archive) -> Option<i64> {
    let is_untrimmed = |chain: &Chain| chain.oldest.bytes_before == 0 && chain.oldest.end_offset > after.start_offset;
    match (&before.chain, &after.chain) {
        (Some(old), Some(new)) if old.first_number == new.first_number => {
            (after.start_offset <= old.end_offset()).then_some(after.start_offset)
        }
        (_, Some(new)) => (new.first_number == before.number && is_untrimmed(new)).then_some(before.end_offset()),
        (_, None) => (after.number <= before.number + 1).then_some(before.end_offset()),
    }
}

/// The segments that `before` had and `after` has not, or `None` if only a list tells. A list costs as much as twelve
/// reads, and grows with the archive. If only the oldest segment is freed, this needs no request.
pub(super) async fn segments(
    bucket: &Bucket,
    id: TopicIdPartition,
    before: &Archive,
    after: &Archive,
) -> Option<Vec<Segment>> {
    let end_offset = freed_up_to(before, after)?;
    let (mut freed, mut offset) = (Vec::new(), before.start_offset);
    while let Some(chain) = &before.chain
        && offset < end_offset
    {
        let next = match chain.oldest.end_offset > offset {
            true => chain.oldest,
            false => bucket.find(id, &chain.newest, offset, |_| true).await.ok()??,
        };
        if freed.len() == MAX_NAMED {
            return None;
        }
        if next.end_offset <= end_offset {
            freed.push(next);
        }
        offset = next.end_offset;
        tokio::task::coop::consume_budget().await;
    }
    Some(freed)
}
