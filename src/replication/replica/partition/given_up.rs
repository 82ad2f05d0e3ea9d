//! Holes that no replica could fill. Readers pass them, but a replica that was not asked may still bring the records:
//! its broker was unregistered, or a reassignment adds it with an old log ([`crate::replica::mender`]).

use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeSet;
use std::ops::Range;
use tracing::warn;

use super::{Partition, rows};
use crate::log::LogError;
use crate::log::patch::is_stand_in;
use crate::protocol::record_batch::Batches;
use crate::replica::gap_causes::GapCauses;
use crate::store::StateRow;
use crate::types::BrokerId;

/// The value of [`rows::GIVEN_UP`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// From the first hole to the last one.
    pub offsets: Range<i64>,
    /// The replicas that have given all they had of these offsets.
    pub asked: BTreeSet<BrokerId>,
    /// Whether some holes came from a leader. This log has never seen the leader epochs within those.
    pub is_copied: bool,
}

impl GivenUp {
    /// A replica counts as asked only if it was asked for both.
    pub fn join(self, other: Option<&Self>) -> Self {
        let Some(other) = other else { return self };
        let offsets = self.offsets.start.min(other.offsets.start)..self.offsets.end.max(other.offsets.end);
        Self { offsets, asked: &self.asked & &other.asked, is_copied: self.is_copied || other.is_copied }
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
        value.put_u8(self.is_copied.into());
        self.asked.iter().for_each(|id| value.put_i32(*id));
        value
    }

    pub(super) fn parse(mut value: &[u8]) -> Option<Self> {
        let offsets = value.try_get_i64().ok()?..value.try_get_i64().ok()?;
        let is_copied = value.try_get_u8().ok()? != 0;
        Some(Self { offsets, asked: std::iter::from_fn(|| value.try_get_i32().ok()).collect(), is_copied })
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
        let noted = rows.bytes(rows::GIVEN_UP).and_then(GivenUp::parse);
        let unsearched = rows.number(rows::GAP).filter(|_| self.gap().is_none());
        let repaired = unsearched.map(|from| GivenUp {
            offsets: from..self.log.end_offset(),
            asked: BTreeSet::new(),
            is_copied: false,
        });
        if let Some(given_up) = repaired.map(|repaired| repaired.join(noted.as_ref())).or(noted) {
            self.set_given_up(Some(given_up));
        }
    }

    /// These replicas have none of the damaged records that count as lost.
    pub(in crate::replica) fn note_asked_for_lost(&self, replicas: &[BrokerId]) {
        self.change_damage(|damage| damage.asked_for_lost = replicas.to_vec());
        self.pending_changes.given_up.add(self.id());
    }

    /// Whether this log goes on without some records.
    pub(in crate::replica) fn has_given_up(&self) -> bool {
        self.given_up().is_some() || self.look_at_damage(|damage| !damage.lost.is_empty())
    }

    /// Wakes the mender if this replica has not been asked for all such records.
    pub(in crate::replica) fn ask_if_new(&self, replica: BrokerId, may_fill_holes: bool) {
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
        let first_hole = self.look_at_damage(|damage| {
            damage.given_up.iter().chain(&damage.copied_holes).map(|holes| holes.offsets.start).min()
        });
        let holes_from = purged_end.min(first_hole.unwrap_or(i64::MAX)).max(compacted_end);
        Ok(GapCauses { purged_end: purged_end.min(compacted_end), holes_from })
    }

    /// A follower copies the holes that its leader has given up. Call it before the append.
    pub(super) fn holes_among(&self, records: &Bytes, holes_from: i64, leader: BrokerId) -> Option<GivenUp> {
        let config = self.config.load();
        if holes_from == i64::MAX || config.cleanup_compact || config.was_compacted {
            return None;
        }

        let mut next_offset = self.log.next_offset();
        let mut offsets: Option<Range<i64>> = None;
        for batch in Batches::new(records).map_while(Result::ok) {
            let end_offset = batch.header.last_offset() + 1;
            let is_hole = batch.header.base_offset > next_offset || is_stand_in(&batch.header);
            if is_hole && next_offset >= holes_from {
                // With the batch behind it, which may be a stand-in.
                offsets = Some(offsets.map_or(next_offset, |known| known.start)..end_offset);
            }
            next_offset = next_offset.max(end_offset);
        }
        offsets.map(|offsets| GivenUp { offsets, asked: [leader].into(), is_copied: true })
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
        let causes = GapCauses { purged_end: 0, holes_from: 0 };
        copy_gap(&partition, causes).await;

        let restarted = open(&store);
        assert_eq!(restarted.find_gap(), None);
        assert_eq!(restarted.copied_holes(), [GivenUp { offsets: 0..11, asked: [LEADER].into(), is_copied: true }]);
        assert_eq!(restarted.gap_causes(), Ok(causes));
    }

    #[tokio::test]
    async fn a_gap_that_may_be_from_compaction_is_no_hole() {
        for (told, purged_end) in [(GapCauses { purged_end: 11, holes_from: 11 }, 11), (GapCauses::UNKNOWN, 0)] {
            let (_store, partition) = fixture();
            copy_gap(&partition, told).await;

            assert_eq!(partition.copied_holes(), []);
            assert_eq!(partition.gap_causes(), Ok(GapCauses { purged_end, holes_from: 11 }));
        }
    }

    #[test]
    fn joined_holes_are_stored_with_the_replicas_that_were_asked_for_all() {
        let earlier = GivenUp { offsets: 5..9, asked: [1, 2, 4].into(), is_copied: true };
        let joined = GivenUp { offsets: 20..30, asked: [2, 3, 4].into(), is_copied: false }.join(Some(&earlier));
        assert_eq!(joined, GivenUp { offsets: 5..30, asked: [2, 4].into(), is_copied: true });
        assert_eq!(joined.row().value.as_deref().and_then(GivenUp::parse), Some(joined));
        assert_eq!(GivenUp::parse(&[0; 15]), None);
    }
}
