//! A replica stores where it awaits damaged records. Otherwise it would pass for intact after a restart, until somebody
//! reads them again, and people could unregister the broker that has the last intact copy.
//!
//! It also notes those that no replica has: a broker that was unregistered may bring them back. The next process
//! searches for them only when such a broker comes, because a search takes this replica out of the ISR.

use tracing::debug;

use super::{Damage, GivenUp, Partition, rows};
use crate::log::LogError;
use crate::log::patch::PATCH_RUNS;
use crate::store::{Replacement, StateRow};
use crate::types::BrokerId;

/// From the first lost record to the last one.
fn all_lost(damage: &Damage) -> Option<GivenUp> {
    let asked = || damage.asked_for_lost.iter().copied().collect();
    let found =
        damage.lost.iter().map(|lost| GivenUp { offsets: lost.clone(), asked: asked(), may_hide_epochs: false });
    GivenUp::join_all(found.chain(damage.earlier_lost.clone()))
}

impl Partition {
    /// Whether this replica needs records or tombstones from another one, as far as is known.
    pub(in crate::replica) fn awaits_records(&self) -> bool {
        self.gap().is_some() || self.awaits_comparison() || self.look_at_damage(|damage| damage.has_unchecked_note)
    }

    /// Call it when damage is found. Waits for no disk.
    pub(super) fn store_new_damage(&self, offset: i64) {
        if self.look_at_damage(|damage| damage.stored_awaited_from.is_some_and(|stored| stored <= offset)) {
            return;
        }

        match self.log.store_rows(vec![rows::row(rows::AWAITED_FROM, Some(offset))]) {
            Ok(()) => self.change_damage(|damage| damage.stored_awaited_from = Some(offset)),
            // The search goes on in a read-only store, which reports its state itself.
            Err(error) => debug!(partition = %self.id(), %error, "cannot note damaged records for the next start"),
        }
    }

    /// Call it when the mender has made progress. The note stays until the whole log is searched and mended.
    pub(in crate::replica) async fn store_awaited(&self) {
        let (first, is_over) = self.look_at_damage(|damage| {
            let is_mended = damage.gap_in_records().is_none() && !damage.has_unchecked_note;
            let first = damage.awaited.iter().map(|offsets| offsets.start).min();
            (first, is_mended && damage.stored_awaited_from.is_some())
        });

        if let Some(offset) = first {
            self.store_new_damage(offset);
        } else if is_over {
            match self.remove_awaited().await {
                Ok(()) => {
                    // A reader that has found damage meanwhile has relied on the old note.
                    let found = self.change_damage(|damage| {
                        damage.stored_awaited_from = None;
                        damage.gap_in_records()
                    });
                    found.into_iter().for_each(|offset| self.store_new_damage(offset));
                }
                Err(error) => debug!(partition = %self.id(), %error, "the next start searches the mended log again"),
            }
        }
    }

    /// Not as a write: a crash that takes the patch back must take this back too.
    async fn remove_awaited(&self) -> Result<(), LogError> {
        self.log.flush().await?;
        let place = self.log.place();
        let lost = self.look_at_damage(all_lost).filter(|lost| lost.offsets.end > self.log.start_offset());
        let lost = StateRow { value: lost.and_then(|lost| lost.row().value), ..rows::row(rows::LOST_RECORDS, None) };
        let state = vec![rows::row(rows::AWAITED_FROM, None), lost];
        let change = Replacement { local_id: place.local_id, replaced: Vec::new(), runs: Vec::new(), state };
        place.store.replace(change).await?;
        Ok(())
    }

    pub(super) fn resume_awaited(&self, rows: &rows::Rows) {
        self.resume_lost(rows);
        let Some(offset) = rows.number(rows::AWAITED_FROM) else { return };
        let is_news = self.change_damage(|damage| {
            let is_news = damage.stored_awaited_from.replace(offset).is_none();
            damage.has_unchecked_note |= is_news;
            is_news
        });
        if is_news {
            self.want_lost();
        }
    }

    pub(super) fn resume_lost(&self, rows: &rows::Rows) {
        let knows_better =
            self.look_at_damage(|damage| !damage.lost.is_empty() || damage.stored_awaited_from.is_some());
        if let Some(lost) = rows.bytes(rows::LOST_RECORDS).and_then(GivenUp::parse).filter(|_| !knows_better) {
            self.change_damage(|damage| damage.earlier_lost = Some(lost));
            self.pending_changes.given_up.add(self.id());
        }
    }

    /// Has the mender search the records that an earlier process took for lost, unless that has asked this replica.
    pub(super) fn search_earlier_lost(&self, replica: BrokerId) {
        // A running mending comes first, because its end removes the note.
        let lost =
            self.look_at_damage(|damage| damage.earlier_lost.clone().filter(|_| damage.stored_awaited_from.is_none()));
        let Some(lost) = lost.filter(|lost| lost.may_be_filled_by(replica, &(self.log.start_offset()..i64::MAX)))
        else {
            return;
        };

        self.store_new_damage(lost.offsets.start);
        self.change_damage(|damage| {
            if damage.stored_awaited_from.is_some() {
                damage.has_unchecked_note = true;
                damage.earlier_lost = None;
            }
        });
        self.want_lost();
    }

    /// Searches the log from the first record that an earlier process has awaited. That one may be readable again, and
    /// a later one not. Damage counts as if a reader had found it.
    pub(in crate::replica) async fn check_awaited(&self) -> Result<(), LogError> {
        let noted = self.look_at_damage(|damage| damage.stored_awaited_from.filter(|_| damage.has_unchecked_note));
        let Some(offset) = noted else {
            // A mending that has just ended may have removed the note.
            self.change_damage(|damage| damage.has_unchecked_note &= damage.stored_awaited_from.is_some());
            return Ok(());
        };

        // From there on, the mender searches anyway.
        let unchecked_from = self.look_at_damage(|damage| damage.unchecked_from).unwrap_or(i64::MAX);
        let mut offsets = offset.max(self.log.start_offset())..self.log.end_offset().min(unchecked_from);
        while !offsets.is_empty() {
            let patch = self.log.begin_patch(offsets.clone(), PATCH_RUNS).await?;
            if let Some(error) = &patch.damage {
                self.read_failed(error);
                break;
            }
            offsets.start = patch.offsets.end.max(self.log.start_offset());
        }

        self.change_damage(|damage| damage.has_unchecked_note = false);
        self.store_awaited().await;
        Ok(())
    }
}
