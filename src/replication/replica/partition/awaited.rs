//! A replica stores where it awaits damaged records. Otherwise it would pass for intact after a restart, until somebody
//! reads them again, and people could unregister the broker that has the last intact copy. That holds for records that
//! no replica has, too: a broker that was unregistered may bring them back.

use tracing::debug;

use super::{Partition, rows};
use crate::log::LogError;
use crate::log::patch::PATCH_RUNS;
use crate::store::Replacement;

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
        let start_offset = self.log.start_offset();
        let (first, is_over) = self.look_at_damage(|damage| {
            let is_mended = damage.gap_in_records().is_none() && !damage.has_unchecked_note;
            let lost = damage.lost.iter().filter(|offsets| offsets.end > start_offset);
            let first = damage.awaited.iter().chain(lost).map(|offsets| offsets.start).min();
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
        let state = vec![rows::row(rows::AWAITED_FROM, None)];
        let change = Replacement { local_id: place.local_id, replaced: Vec::new(), runs: Vec::new(), state };
        place.store.replace(change).await?;
        Ok(())
    }

    pub(super) fn resume_awaited(&self, rows: &rows::Rows) {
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

    /// Searches the log from the first record that an earlier process has awaited. That one may be readable again, and
    /// a later one not. Damage counts as if a reader had found it.
    pub(in crate::replica) async fn check_awaited(&self) -> Result<(), LogError> {
        let noted = self.look_at_damage(|damage| damage.stored_awaited_from.filter(|_| damage.has_unchecked_note));
        let Some(offset) = noted else { return Ok(()) };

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
