//! Which dead letters of a partition were sent back. It is stored as the committed offset of a group, with metadata.
//!
//! So it is replicated and in backups, ends with its topic, and Kafka's tools can show and reset it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::client::admin::text;
use crate::client::offsets::{self, NEWEST_BY_NAME, Position};
use crate::fault::{check, only};
use crate::search::letters::{Decoding, Selection};
use crate::search::written::Searched;
use crate::{Fault, FaultKind, Visit};

/// Leaves room for a [`Pending`] round in the default `offset.metadata.max.bytes`, so that all can still be sent.
const MAX_SELECTIONS_BYTES: usize = 3300;
/// With the usual week, dead letters that are kept longer would be sent again.
const RETENTION_MS: i64 = 100 * 365 * 86_400_000;
/// The last version of OffsetCommit in which a client chooses the retention (KIP-211).
const COMMIT_VERSION: i16 = 4;

pub fn group_of(topic: &str) -> String {
    format!("ottla-send-back-{topic}")
}

/// A round that may or may not be written: one batch for each partition of a topic, with the sequence 0. With the same
/// producer id and epoch, a leader takes its batch only once, until `producer.id.expiration.ms` has passed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pending {
    pub letters: Selection,
    /// Of the topic, when the round began.
    pub partition_count: i32,
    pub producer_id: i64,
    pub epoch: i16,
    #[serde(default)]
    pub began_ms: i64,
    #[serde(default)]
    pub was_compacted: bool,
    #[serde(default)]
    pub check: Check,
}

/// What the logs have shown of a [`Pending`] round. Its batches are written in the order of their partitions.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Check {
    /// Those before it have their batch.
    pub partition: i32,
    pub searched: Option<Searched>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    /// All below it are sent. This is the committed offset.
    #[serde(skip)]
    pub offset: i64,
    /// What is sent above it. A search is far shorter than the offsets of its hits.
    pub sent: Vec<Selection>,
    pub pending: Option<Pending>,
}

impl Ledger {
    /// Call it on the group's coordinator.
    pub async fn load(visit: &Visit, topic: &str, partition: i32) -> Result<Self, Fault> {
        let name = group_of(topic);
        let request = offsets::fetch_request(&name, Some(&[(topic.to_owned(), partition)]), NEWEST_BY_NAME);
        let group = only(visit.client.call(NEWEST_BY_NAME, &request).await?.groups)?;
        check(group.error_code, None)?;
        let stored = only(only(group.topics)?.partitions)?;
        check(stored.error_code, None)?;

        let foreign = |_| FaultKind::Conflict.because(format!("another program uses group {name}: reset or delete it"));
        let ledger = match stored.metadata.as_deref() {
            None | Some("") => Self::default(),
            Some(json) => serde_json::from_str(json).map_err(foreign)?,
        };
        Ok(Self { offset: stored.committed_offset.max(0), ..ledger })
    }

    /// Call it on the group's coordinator.
    pub async fn save(&self, visit: &Visit, topic: &str, partition: i32) -> Result<(), Fault> {
        let json = serde_json::to_string(self).map_err(|why| FaultKind::Unavailable.because(why))?;
        let position = Position { offset: self.offset, leader_epoch: -1 };
        let positions = BTreeMap::from([((topic.to_owned(), partition), position)]);
        let mut request = offsets::commit_request(&group_of(topic), &positions).with_retention_time_ms(RETENTION_MS);
        for one in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            one.committed_metadata = Some(text(&json));
        }

        let response = visit.client.call(COMMIT_VERSION, &request).await?;
        check(only(only(response.topics)?.partitions)?.error_code, None)
    }

    /// While a search runs, it is noted twice: as sent, and as pending.
    pub fn has_room_for(&self, new: &Selection) -> bool {
        let others = self.sent.iter().filter(|old| !can_join(old, new));
        let bytes: usize = others.chain([new, new]).flat_map(serde_json::to_vec).map(|json| json.len()).sum();
        bytes <= MAX_SELECTIONS_BYTES || self.moves_offset(new)
    }

    /// Whether no letter before the end of `new` stays unsent.
    fn moves_offset(&self, new: &Selection) -> bool {
        new.filter.is_none() && new.only.is_none() && new.targets.is_none() && new.offsets.start <= self.offset
    }

    /// Whether a slice that is noted just like `next` ends where that begins.
    pub fn is_continued_by(&self, next: &Selection) -> bool {
        self.sent.iter().any(|old| can_join(old, next) && old.offsets.end == next.offsets.start)
    }

    /// That of the slice that `next` continues. One search must not change its meaning halfway.
    pub fn decoding_before(&self, next: &Selection) -> Option<Decoding> {
        let last_offset = next.offsets.start - 1;
        self.sent.iter().rfind(|old| old.filter == next.filter && old.offsets.contains(&last_offset))?.decoding.clone()
    }

    pub fn note_sent(&mut self, mut new: Selection) {
        if new.offsets.is_empty() {
            return;
        }

        self.sent.retain(|old| {
            let joins = can_join(old, &new) && new.decodes_like(old);
            if joins {
                new.offsets = old.offsets.start.min(new.offsets.start)..old.offsets.end.max(new.offsets.end);
            }
            !joins
        });

        if self.moves_offset(&new) {
            self.offset = self.offset.max(new.offsets.end);
        }
        self.sent.push(new);
        self.sent.retain(|one| one.offsets.end > self.offset);
    }
}

fn can_join(one: &Selection, other: &Selection) -> bool {
    let is_alike = one.filter == other.filter && one.only == other.only && one.targets == other.targets;
    is_alike && one.offsets.start <= other.offsets.end && other.offsets.start <= one.offsets.end
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    fn selection(offsets: Range<i64>, target: Option<&str>) -> Selection {
        let targets = target.map(|name| [name.into()].into());
        Selection { offsets, filter: None, only: None, targets, unknown_ids: Default::default(), decoding: None }
    }

    #[test]
    fn the_offset_stays_before_skipped_letters() {
        let mut ledger = Ledger::default();
        ledger.note_sent(selection(0..5, None));
        ledger.note_sent(selection(0..10, Some("a")));
        assert!(ledger.is_continued_by(&selection(10..20, Some("a"))));
        assert!(!ledger.is_continued_by(&selection(10..20, Some("b"))));

        ledger.note_sent(selection(10..20, Some("a")));
        ledger.note_sent(selection(0..20, Some("b")));
        assert_eq!((ledger.offset, ledger.sent.len()), (5, 2));

        ledger.note_sent(selection(0..20, None));
        assert_eq!((ledger.offset, ledger.sent.len()), (20, 0));
    }
}
