//! Holes that no replica could fill. Readers pass them, but a replica that was not asked may still bring the records:
//! its broker was unregistered, or a reassignment adds it with an old log ([`crate::replica::mender`]).

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;
use tracing::warn;

use super::{LeaderLog, Partition, rows};
use crate::log::LogError;
use crate::log::patch::is_stand_in;
use crate::protocol::record_batch::Batches;
use crate::replica::ask_leader;
use crate::replica::gap_causes::{EpochStarts, GapCauses, end_of_gaps};
use crate::replica::holes::AskHoles;
use crate::replica::leaders::Leaders;
use crate::store::StateRow;
use crate::types::BrokerId;
use crate::types::topic_name::{SCHEMAS_TOPIC, is_internal};

/// The value of [`rows::GIVEN_UP`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// From the first hole to the last one.
    pub offsets: Range<i64>,
    /// The replicas that have given all they had of these offsets.
    pub asked: BTreeSet<BrokerId>,
    /// Whether a leader epoch may begin in a hole without this log knowing it. Only a hole that came from a leader hides one.
    pub may_hide_epochs: bool,
}

impl GivenUp {
    /// A replica counts as asked only if it was asked for both.
    pub fn join(self, other: Option<&Self>) -> Self {
        let Some(other) = other else { return self };
        let offsets = self.offsets.start.min(other.offsets.start)..self.offsets.end.max(other.offsets.end);
        Self {
            offsets,
            asked: &self.asked & &other.asked,
            may_hide_epochs: self.may_hide_epochs || other.may_hide_epochs,
        }
    }

    pub fn overlaps(&self, offsets: &Range<i64>) -> bool {
        self.offsets.start.max(offsets.start) < self.offsets.end.min(offsets.end)
    }

    /// Whether a log with these offsets on this broker may have the missing records. Its own holes prove nothing: they
    /// may be earlier ones with the same bounds.
    pub fn may_be_filled_by(&self, broker: BrokerId, offsets: &Range<i64>) -> bool {
        self.overlaps(offsets) && !self.asked.contains(&broker)
    }

    pub fn join_all(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().reduce(|joined, one| joined.join(Some(&one)))
    }

    /// With the copied holes that are not part of [`rows::GIVEN_UP`] yet.
    pub fn stored_in(rows: &rows::Rows) -> Option<Self> {
        let values = rows.suffixes(rows::COPIED_HOLES).chain(rows.bytes(rows::GIVEN_UP));
        Self::join_all(values.filter_map(Self::parse))
    }

    pub fn row(&self) -> StateRow {
        StateRow { value: Some(self.encode().into()), ..rows::row(rows::GIVEN_UP, None) }
    }

    /// See [`rows::COPIED_HOLES`].
    pub fn copied_row(&self) -> StateRow {
        rows::with_suffix(rows::COPIED_HOLES, &self.encode(), Some(1))
    }

    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::new();
        value.put_i64(self.offsets.start);
        value.put_i64(self.offsets.end);
        value.put_u8(self.may_hide_epochs.into());
        self.asked.iter().for_each(|id| value.put_i32(*id));
        value
    }

    pub(super) fn parse(mut value: &[u8]) -> Option<Self> {
        let offsets = value.try_get_i64().ok()?..value.try_get_i64().ok()?;
        let may_hide_epochs = value.try_get_u8().ok()? != 0;
        Some(Self { offsets, asked: std::iter::from_fn(|| value.try_get_i32().ok()).collect(), may_hide_epochs })
    }
}

impl Partition {
    /// `None` also if the holes have left the log.
    pub(in crate::replica) fn given_up(&self) -> Option<GivenUp> {
        let known = self.look_at_damage(|damage| damage.given_up.clone());
        known.filter(|known| known.offsets.end > self.log.start_offset())
    }

    pub(in crate::replica) fn set_given_up(&self, given_up: Option<GivenUp>) {
        self.change_damage(|damage| damage.given_up = given_up);
        self.pending_changes.given_up.add(self.id());
    }

    /// For an only replica that gets others. It had nobody to ask about the holes of its repairs. Blocks.
    pub(in crate::replica) fn find_given_up(&self) {
        let place = self.log.place();
        let rows = match rows::read(&*place.store, place.local_id) {
            Ok(rows) => rows,
            Err(error) => {
                warn!(partition = %self.id(), %error, "cannot read whether a new replica must be asked for missing records; the next start does it");
                return;
            }
        };

        self.resume_copied_holes(&rows);
        self.resume_lost(&rows);
        if let Some(given_up) = self.given_up_in(&rows) {
            self.set_given_up(Some(given_up));
        }
    }

    fn given_up_in(&self, rows: &rows::Rows) -> Option<GivenUp> {
        let noted = rows.bytes(rows::GIVEN_UP).and_then(GivenUp::parse);
        let unsearched = rows.number(rows::GAP).filter(|_| self.gap().is_none());
        let repaired = unsearched.map(|from| GivenUp {
            offsets: from..self.log.end_offset(),
            asked: BTreeSet::new(),
            may_hide_epochs: false,
        });
        repaired.map(|repaired| repaired.join(noted.as_ref())).or(noted)
    }

    /// The holes that repairs have left in this log. It reads the rows, because an only replica has not loaded them. Blocks.
    pub(in crate::replica) fn holes(&self) -> Result<Option<GivenUp>, LogError> {
        if !self.takes_returned_records() {
            return Ok(None);
        }

        // These come first, because the mender forgets them after it has stored them.
        let copied = self.copied_holes();
        let place = self.log.place();
        let rows = rows::read(&*place.store, place.local_id)?;

        // The rows of a former only replica say until its next start that it has asked nobody.
        let given_up = self.given_up().or_else(|| self.given_up_in(&rows));
        let stored = rows.suffixes(rows::COPIED_HOLES).filter_map(GivenUp::parse).chain(given_up);
        let holes = GivenUp::join_all(stored.chain(copied));
        // The bucket has got an evicted part with its holes, so a former replica may still have their last copy.
        Ok(holes.filter(|holes| holes.offsets.end > self.start_offset()))
    }

    /// Whether given-up records may come back into this topic. A coordinator or the registry has its state in memory, and
    /// would not notice them.
    pub(in crate::replica) fn takes_returned_records(&self) -> bool {
        !is_internal(self.topic()) && **self.topic() != *SCHEMAS_TOPIC
    }

    /// Call it after reading for a follower, so that it covers a hole that the mender has left during the read.
    pub fn has_holes_to_announce(&self) -> bool {
        let end_offset = self.look_at_damage(|damage| {
            damage.given_up.iter().chain(&damage.copied_holes).map(|holes| holes.offsets.end).max()
        });
        end_offset.is_some_and(|end_offset| end_offset > self.start_offset())
    }

    /// It holds until the next start: a later leader may have started over from the bucket, and know nothing of them.
    pub(in crate::replica) fn note_leader_has_holes(&self) {
        self.leader_has_holes.store(true, Ordering::Release);
    }

    /// Whether this log may have records that the leader has given up. A replica that is out of sync may have missed the
    /// leader's announcement.
    pub(in crate::replica) fn may_fill_holes(&self) -> bool {
        let has_records = self.log.start_offset() < self.log.end_offset();
        has_records && (self.leader_has_holes.load(Ordering::Acquire) || !self.is_counted_on.load(Ordering::Acquire))
    }

    pub(in crate::replica) fn set_newcomer_in_progress(&self, newcomer: BrokerId, is_in_progress: bool) {
        self.change_damage(|damage| {
            damage.newcomers_in_progress.retain(|other| *other != newcomer);
            damage.newcomers_in_progress.extend(is_in_progress.then_some(newcomer));
        });
    }

    pub(in crate::replica) fn is_or_was_compacted(&self) -> bool {
        let config = self.config.load();
        config.cleanup_compact || config.was_compacted
    }

    /// These replicas have none of the damaged records that count as lost.
    pub(in crate::replica) fn note_asked_for_lost(&self, replicas: &[BrokerId]) {
        self.change_damage(|damage| damage.asked_for_lost = replicas.to_vec());
        self.pending_changes.given_up.add(self.id());
    }

    /// Whether this log goes on without some records.
    pub(in crate::replica) fn has_given_up(&self) -> bool {
        self.given_up().is_some()
            || self.look_at_damage(|damage| !damage.lost.is_empty() || damage.earlier_lost.is_some())
    }

    /// Wakes the mender if this replica has not been asked for all such records.
    pub(in crate::replica) fn ask_if_new(&self, replica: BrokerId, may_fill_holes: bool) {
        self.search_earlier_lost(replica);
        let is_new = self.given_up().is_some_and(|known| may_fill_holes && !known.asked.contains(&replica))
            || self.look_at_damage(|damage| !damage.lost.is_empty() && !damage.asked_for_lost.contains(&replica));
        if is_new {
            self.want_lost();
        }
    }

    /// What this leader tells a follower about the gaps in its log. Blocks.
    pub(in crate::replica) fn gap_causes(&self) -> Result<GapCauses, LogError> {
        let (compacted_end, purged_end) = (self.log.compacted_end()?, self.log.purged_end()?);
        // Each copied gap raises the purged end, so only these notes show that one is a hole.
        let holes = self
            .look_at_damage(|damage| GivenUp::join_all(damage.given_up.iter().chain(&damage.copied_holes).cloned()));
        let first_hole = holes.as_ref().map_or(i64::MAX, |holes| holes.offsets.start);
        let holes_from = purged_end.min(first_hole).max(compacted_end);
        let (compacted_holes, noted_holes) =
            if self.is_or_was_compacted() { (self.holes()?, None) } else { (None, holes.clone()) };

        let known = holes.filter(|holes| !holes.may_hide_epochs);
        let epochs_in_holes = known.map(|holes| self.epoch_starts(holes.offsets)).transpose()?;
        let purged_end = purged_end.min(compacted_end);
        Ok(GapCauses { purged_end, holes_from, epochs_in_holes, compacted_holes, noted_holes })
    }

    fn epoch_starts(&self, offsets: Range<i64>) -> Result<EpochStarts, LogError> {
        let epochs = self.log.epochs()?;
        // A log that knows no epoch at an offset takes it for epoch 0.
        let starts = epochs.entries().iter().filter(|entry| entry.epoch > 0).map(|entry| entry.start_offset);
        Ok(EpochStarts { starts: starts.filter(|start| offsets.contains(start)).collect(), offsets })
    }

    /// For a compacted log that is copied anew: whether it may have records that its leader has given up.
    pub(super) async fn may_fill_holes_of(
        &self,
        leader: &LeaderLog,
        cut: i64,
        leaders: Option<&dyn Leaders>,
    ) -> Result<bool, LogError> {
        let offsets = self.log.start_offset().max(leader.log_start_offset)..self.log.end_offset();
        let is_copied_anew = cut <= offsets.start && !offsets.is_empty() && self.may_be_compacted()?;
        let Some(leaders) = leaders.filter(|_| is_copied_anew) else { return Ok(false) };

        let holes = ask_leader::ask(leaders, self, &AskHoles { id: self.id() }).await?.flatten();
        Ok(holes.is_some_and(|holes| holes.may_be_filled_by(self.broker_id, &offsets)))
    }

    /// A follower copies the holes that its leader has given up. Call it before the append.
    pub(super) fn holes_among(&self, records: &Bytes, causes: &GapCauses, leader: BrokerId) -> Option<GivenUp> {
        if let Some(holes) = &causes.compacted_holes {
            let gaps = self.log.next_offset()..end_of_gaps(records, self.log.next_offset())?;
            // The leader has all that the others had.
            return holes.overlaps(&gaps).then(|| GivenUp { asked: &holes.asked | &[leader].into(), ..holes.clone() });
        }
        if causes.holes_from == i64::MAX || self.is_or_was_compacted() {
            return None;
        }

        let mut next_offset = self.log.next_offset();
        let mut holes = Vec::new();
        for batch in Batches::new(records).map_while(Result::ok) {
            let end_offset = batch.header.last_offset() + 1;
            let is_hole = batch.header.base_offset > next_offset || is_stand_in(&batch.header);
            if is_hole && next_offset >= causes.holes_from {
                // With the batch behind it, which may be a stand-in.
                let offsets = next_offset..end_offset;
                let may_hide_epochs = causes.may_hide_epoch(next_offset..batch.header.base_offset);
                holes.push(GivenUp { asked: causes.asked_for(&offsets, leader), offsets, may_hide_epochs });
            }
            next_offset = next_offset.max(end_offset);
        }
        GivenUp::join_all(holes)
    }

    pub(super) fn resume_copied_holes(&self, rows: &rows::Rows) {
        self.add_copied_holes(rows.suffixes(rows::COPIED_HOLES).filter_map(GivenUp::parse));
    }

    pub(super) fn add_copied_holes(&self, all: impl IntoIterator<Item = GivenUp>) {
        for holes in all {
            self.change_damage(|damage| {
                if !damage.copied_holes.contains(&holes) {
                    damage.copied_holes.push(holes);
                }
            });
            self.want_lost();
        }
    }

    pub(in crate::replica) fn copied_holes(&self) -> Vec<GivenUp> {
        self.look_at_damage(|damage| damage.copied_holes.clone())
    }

    /// Call it when the given-up holes include these.
    pub(in crate::replica) fn forget_copied_holes(&self, stored: &[GivenUp]) {
        self.change_damage(|damage| damage.copied_holes.retain(|holes| !stored.contains(holes)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{fixture, led_by, open};
    use super::*;
    use crate::protocol::record_batch::empty_batch;

    const LEADER: BrokerId = 3;

    /// The log is empty, so the offsets below 10 are a gap.
    async fn copy_gap(partition: &Partition, causes: GapCauses) {
        partition.set_leadership(&led_by(LEADER, 0, 3, 3));
        let written = partition.queue_replicated(&empty_batch(10, 10, 0), 0, causes, || 2).unwrap();
        partition.log().write_queued();
        written.done().await.unwrap();
    }

    #[tokio::test]
    async fn a_copied_hole_is_known_after_a_restart_and_is_passed_on_as_one() {
        let (store, partition) = fixture();
        let causes = GapCauses { holes_from: 0, ..GapCauses::UNKNOWN };
        copy_gap(&partition, causes.clone()).await;

        let restarted = open(&store);
        assert_eq!(restarted.find_gap(), None);
        let holes = GivenUp { offsets: 0..11, asked: [LEADER].into(), may_hide_epochs: true };
        assert_eq!(restarted.copied_holes(), std::slice::from_ref(&holes));
        assert_eq!(restarted.gap_causes(), Ok(GapCauses { noted_holes: Some(holes), ..causes }));
    }

    #[tokio::test]
    async fn a_copy_takes_over_whom_its_leader_has_asked_for_this_hole() {
        for (offsets, asked) in [(0..10, vec![LEADER, 4]), (20..30, vec![LEADER])] {
            let (_store, partition) = fixture();
            let noted_holes = Some(GivenUp { offsets, asked: [4].into(), may_hide_epochs: false });
            copy_gap(&partition, GapCauses { holes_from: 0, noted_holes, ..GapCauses::UNKNOWN }).await;

            assert_eq!(partition.copied_holes()[0].asked, BTreeSet::from_iter(asked));
        }
    }

    #[test]
    fn records_are_fetched_again_if_the_leader_may_have_filled_their_hole_since() {
        let asked = |brokers: &[BrokerId]| {
            let holes = GivenUp { offsets: 0..10, asked: brokers.iter().copied().collect(), may_hide_epochs: false };
            GapCauses { noted_holes: Some(holes), ..GapCauses::UNKNOWN }
        };

        assert!(asked(&[2]).has_asked_since(None));
        assert!(asked(&[2, 4]).has_asked_since(Some(&asked(&[2]))));
        assert!(!asked(&[2]).has_asked_since(Some(&asked(&[2]))));
        assert!(!GapCauses::UNKNOWN.has_asked_since(None));
    }

    #[tokio::test]
    async fn a_copy_knows_the_epochs_in_a_hole_only_if_its_leader_does_and_none_begins_in_a_gap() {
        for (offsets, start, is_known) in [(0..11, 10, true), (0..11, 9, false), (1..11, 10, false), (0..9, 10, false)]
        {
            let (_store, partition) = fixture();
            let epochs_in_holes = Some(EpochStarts { offsets, starts: vec![start] });
            copy_gap(&partition, GapCauses { holes_from: 0, epochs_in_holes, ..GapCauses::UNKNOWN }).await;

            assert_eq!(partition.copied_holes()[0].may_hide_epochs, !is_known);
            assert_eq!(partition.gap_causes().unwrap().epochs_in_holes.is_some(), is_known);
        }
    }

    #[tokio::test]
    async fn a_gap_that_may_be_from_compaction_is_no_hole() {
        let compacted = GapCauses { purged_end: 11, holes_from: 11, ..GapCauses::UNKNOWN };
        for (told, purged_end) in [(compacted, 11), (GapCauses::UNKNOWN, 0)] {
            let (_store, partition) = fixture();
            copy_gap(&partition, told).await;

            assert_eq!(partition.copied_holes(), []);
            assert_eq!(partition.gap_causes(), Ok(GapCauses { purged_end, holes_from: 11, ..GapCauses::UNKNOWN }));
        }
    }

    #[test]
    fn only_a_log_that_reaches_the_holes_and_was_not_asked_may_fill_them() {
        let holes = GivenUp { offsets: 10..20, asked: [2].into(), may_hide_epochs: false };

        assert!(holes.may_be_filled_by(3, &(0..15)));
        assert!(!holes.may_be_filled_by(3, &(0..10)));
        assert!(!holes.may_be_filled_by(2, &(0..15)));
    }

    #[test]
    fn joined_holes_are_stored_with_the_replicas_that_were_asked_for_all() {
        let earlier = GivenUp { offsets: 5..9, asked: [1, 2, 4].into(), may_hide_epochs: true };
        let joined = GivenUp { offsets: 20..30, asked: [2, 3, 4].into(), may_hide_epochs: false }.join(Some(&earlier));
        assert_eq!(joined, GivenUp { offsets: 5..30, asked: [2, 4].into(), may_hide_epochs: true });
        assert_eq!(joined.row().value.as_deref().and_then(GivenUp::parse), Some(joined));
        assert_eq!(GivenUp::parse(&[0; 15]), None);
    }
}
