//! A replica stores where it awaits damaged records. Otherwise it would pass for intact after a restart, until somebody
//! reads them again, and people could unregister the broker that has the last intact copy.

use tracing::debug;

use super::{Partition, rows};
use crate::log::LogError;
use crate::store::Replacement;

impl Partition {
    /// Whether this replica needs records from another one, as far as is known.
    pub(in crate::replica) fn awaits_records(&self) -> bool {
        self.gap().is_some() || self.look_at_damage(|damage| damage.has_unchecked_note)
    }

    /// Call it when the awaited records may have changed.
    pub(in crate::replica) async fn store_awaited(&self) {
        let (first, stored) = self.look_at_damage(|damage| {
            (damage.awaited.iter().map(|offsets| offsets.start).min(), damage.stored_awaited_from)
        });
        if first == stored {
            return;
        }

        let is_new_damage = first.unwrap_or(i64::MAX) < stored.unwrap_or(i64::MAX);
        match self.write_awaited(first, is_new_damage).await {
            Ok(()) => self.change_damage(|damage| damage.stored_awaited_from = first),
            // The search goes on in a read-only store, which reports its state itself.
            Err(error) => debug!(partition = %self.id(), %error, "cannot note damaged records for the next start"),
        }
    }

    async fn write_awaited(&self, offset: Option<i64>, is_new_damage: bool) -> Result<(), LogError> {
        let state = vec![rows::row(rows::AWAITED_FROM, offset)];
        if is_new_damage {
            return Ok(self.log.store_rows(state)?);
        }

        // Not as a write: a crash that takes the patch back must take this back too.
        self.log.flush().await?;
        let place = self.log.place();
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

    /// Reads the records that an earlier process has awaited. Damage in them counts as if a reader had found it.
    pub(in crate::replica) async fn check_awaited(&self) -> Result<(), LogError> {
        let noted = self.look_at_damage(|damage| damage.stored_awaited_from.filter(|_| damage.has_unchecked_note));
        let Some(offset) = noted else { return Ok(()) };

        let offsets = offset.max(self.log.start_offset())..self.log.end_offset();
        if !offsets.is_empty()
            && let Some(error) = self.log.begin_patch(offsets, 1).await?.damage
        {
            self.read_failed(&error);
        }
        self.change_damage(|damage| damage.has_unchecked_note = false);
        if self.gap().is_none() {
            self.store_awaited().await;
        }
        Ok(())
    }
}
