//! Which dead letters of a partition were sent back. It is stored as the committed offset of a group, with metadata.
//!
//! So it is replicated and in backups, ends with its topic, and Kafka's tools can show and reset it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

use crate::client::admin::text;
use crate::client::offsets::{self, NEWEST_BY_NAME, Position};
use crate::fault::{check, only};
use crate::search::letters::{Decoding, Selection, Skipped};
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

/// The group's offsets are not what a send-back has stored.
pub fn foreign(topic: &str) -> Fault {
    FaultKind::Conflict.because(format!("another program uses group {}: reset or delete it", group_of(topic)))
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

#[derive(Clone, Default, Serialize, Deserialize)]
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

        let ledger = match stored.metadata.as_deref() {
            None | Some("") => Self::default(),
            Some(json) => serde_json::from_str(json).map_err(|_| foreign(topic))?,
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

    /// While a search runs, it is noted twice: as sent, and as pending. A pending round has no skipped letters.
    pub fn has_room_for(&self, new: &Selection) -> bool {
        let pending = Selection { skipped: Skipped::new(), ..new.clone() };
        let after = self.with(new);
        let bytes: usize =
            after.sent.iter().chain([&pending]).flat_map(serde_json::to_vec).map(|json| json.len()).sum();
        bytes <= MAX_SELECTIONS_BYTES || (self.moves_offset(new) && new.skipped.is_empty())
    }

    /// The offsets in which each letter is sent or skipped, once `new` is noted. They begin at the first skipped one.
    pub fn held_back(&self, new: &Selection) -> Option<Range<i64>> {
        let after = self.with(new);
        let holder = after.sent.iter().find(|one| after.moves_offset(one) && !one.skipped.is_empty())?;
        Some(after.offset..holder.offsets.end)
    }

    fn with(&self, new: &Selection) -> Self {
        let mut after = self.clone();
        after.note_sent(new.clone());
        after
    }

    /// Whether `new` leaves no letter unsent before its end, except those that it skips.
    fn moves_offset(&self, new: &Selection) -> bool {
        new.filter.is_none() && new.only.is_none() && new.offsets.start <= self.offset
    }

    /// What the slices that `next` continues have skipped.
    pub fn skipped_before(&self, next: &Selection) -> Skipped {
        let last_offset = next.offsets.start - 1;
        let earlier = self.sent.iter().filter(|old| old.filter == next.filter && old.offsets.contains(&last_offset));
        earlier.flat_map(|old| old.skipped.clone()).filter(|(_, from)| *from <= last_offset).collect()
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
            let Some(both) = joined(old, &new) else { return true };
            new = both;
            false
        });

        if self.moves_offset(&new) {
            let first_unsent = new.skipped.values().copied().fold(new.offsets.end, i64::min);
            self.offset = self.offset.max(first_unsent);
        }
        self.sent.push(new);
        self.sent.retain(|one| one.offsets.end > self.offset);
    }
}

/// One selection with exactly the letters of the two, if there is one.
fn joined(old: &Selection, new: &Selection) -> Option<Selection> {
    let (first, second) = if old.offsets.start <= new.offsets.start { (old, new) } else { (new, old) };
    let is_alike = old.filter == new.filter && old.only == new.only && new.decodes_like(old);
    if !is_alike || first.offsets.end < second.offsets.start {
        return None;
    }

    let offsets = first.offsets.start..first.offsets.end.max(second.offsets.end);
    let mut skipped = Skipped::new();
    for topic in old.skipped.keys().chain(new.skipped.keys()) {
        let earlier = sent_offsets(first, topic);
        let later = sent_offsets(second, topic);
        if !later.is_empty() && earlier.end < later.start {
            return None;
        }

        let from = if later.is_empty() { earlier.end } else { earlier.end.max(later.end) };
        if from < offsets.end {
            skipped.insert(topic.clone(), from);
        }
    }
    Some(Selection { offsets, skipped, ..new.clone() })
}

/// Where the letters for this topic were sent.
fn sent_offsets(Selection { offsets, skipped, .. }: &Selection, topic: &str) -> Range<i64> {
    offsets.start..skipped.get(topic).map_or(offsets.end, |from| offsets.end.min(*from).max(offsets.start))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(offsets: Range<i64>, skipped: &[(&str, i64)]) -> Selection {
        let skipped = skipped.iter().map(|(topic, from)| ((*topic).to_owned(), *from)).collect();
        Selection { offsets, filter: None, only: None, skipped, unknown_ids: Default::default(), decoding: None }
    }

    #[test]
    fn the_offset_stays_before_skipped_letters_and_later_runs_join() {
        let mut ledger = Ledger::default();
        ledger.note_sent(selection(0..10, &[("a", 5)]));
        assert_eq!(ledger.skipped_before(&selection(10..20, &[])), [("a".to_owned(), 5)].into());
        assert_eq!(ledger.skipped_before(&selection(0..20, &[])), Skipped::new());

        ledger.note_sent(selection(10..20, &[("a", 5), ("b", 15)]));
        ledger.note_sent(selection(0..30, &[("a", 5), ("b", 15)]));
        assert_eq!((ledger.offset, ledger.sent.len()), (5, 1));
        assert_eq!(ledger.held_back(&selection(0..0, &[])), Some(5..30));

        ledger.note_sent(selection(0..30, &[("b", 15)]));
        assert_eq!((ledger.offset, ledger.sent.len()), (15, 1));
        ledger.note_sent(selection(0..30, &[]));
        assert_eq!((ledger.offset, ledger.sent.len()), (30, 0));
    }

    #[test]
    fn a_join_neither_adds_nor_loses_a_letter() {
        let mut all = Vec::new();
        for (start, end) in (0..4).flat_map(|start| (start + 1..5).map(move |end| (start, end))) {
            all.push(selection(start..end, &[]));
            all.extend((0..end).map(|from| selection(start..end, &[("a", from)])));
        }

        let has = |one: &Selection, topic: &str, offset: i64| {
            one.offsets.contains(&offset) && one.skipped.get(topic).is_none_or(|from| offset < *from)
        };
        for (old, new) in all.iter().flat_map(|old| all.iter().map(move |new| (old, new))) {
            let Some(both) = joined(old, new) else { continue };
            for (topic, offset) in (0..5).flat_map(|offset| [("a", offset), ("b", offset)]) {
                assert_eq!(has(&both, topic, offset), has(old, topic, offset) || has(new, topic, offset));
            }
        }
    }
}
