//! Holes that no replica could fill. Readers pass them, but a replica that was not asked may still bring the records:
//! its broker was unregistered, or a reassignment adds it with an old log ([`crate::replica::mender`]).

use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeSet;
use std::ops::Range;
use tracing::warn;

use super::{Partition, rows};
use crate::log::patch::is_stand_in;
use crate::protocol::record_batch::Batches;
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
        let mut value = Vec::new();
        value.put_i64(self.offsets.start);
        value.put_i64(self.offsets.end);
        value.put_u8(self.is_copied.into());
        self.asked.iter().for_each(|id| value.put_i32(*id));
        StateRow { value: Some(value.into()), ..rows::row(rows::GIVEN_UP, None) }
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

    /// A follower copies the holes that its leader has given up. `from_offset` is where the log ended before `records`.
    pub(super) fn note_copied_holes(&self, from_offset: i64, records: &Bytes, leader: BrokerId) {
        let config = self.config.load();
        if config.cleanup_compact || config.was_compacted {
            return;
        }

        let mut next_offset = from_offset;
        for batch in Batches::new(records).map_while(Result::ok) {
            let end_offset = batch.header.last_offset() + 1;
            if batch.header.base_offset > next_offset || is_stand_in(&batch.header) {
                // With the batch behind it, which may be a stand-in.
                self.add_copied_holes(GivenUp {
                    offsets: next_offset..end_offset,
                    asked: [leader].into(),
                    is_copied: true,
                });
            }
            next_offset = next_offset.max(end_offset);
        }
    }

    pub(in crate::replica) fn add_copied_holes(&self, holes: GivenUp) {
        self.change_damage(|damage| damage.copied_holes = Some(holes.join(damage.copied_holes.as_ref())));
        self.want_lost();
    }

    pub(in crate::replica) fn take_copied_holes(&self) -> Option<GivenUp> {
        self.change_damage(|damage| damage.copied_holes.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joined_holes_are_stored_with_the_replicas_that_were_asked_for_all() {
        let earlier = GivenUp { offsets: 5..9, asked: [1, 2, 4].into(), is_copied: true };
        let joined = GivenUp { offsets: 20..30, asked: [2, 3, 4].into(), is_copied: false }.join(Some(&earlier));
        assert_eq!(joined, GivenUp { offsets: 5..30, asked: [2, 4].into(), is_copied: true });
        assert_eq!(joined.row().value.as_deref().and_then(GivenUp::parse), Some(joined));
        assert_eq!(GivenUp::parse(&[0; 15]), None);
    }
}
