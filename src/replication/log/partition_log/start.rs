//! Moves the start of a log, as far as [`removable_end`] allows.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

use super::{LogError, LogState, PartitionLog, state_rows};
use crate::log::removal::{Reason, removable_end};
use crate::store::{Done, Durability, Retention, StoreError, Write};

impl PartitionLog {
    /// Drops the records below `offset`, as far as the reason allows. Returns the local start.
    pub async fn advance_start_offset(self: &Arc<Self>, offset: i64, reason: Reason) -> Result<i64, LogError> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            let start = self.start_offset();
            let end = self.end_offset();
            if offset > end || offset < 0 {
                return Err(LogError::OffsetOutOfRange { offset, start, end });
            }
            if offset <= start && matches!(reason, Reason::DeleteRecords | Reason::LogStart) {
                self.delete_evicted(&mut state, offset)?;
            }

            let removed = start..removable_end(reason, start..offset, self.is_tiered());
            if removed.is_empty() {
                return Ok(start);
            }
            // The caller may stop waiting for a disk that hangs.
            let (log, end_offset) = (Arc::clone(self), removed.end);
            let done = move |result: Result<(), StoreError>| {
                if result.is_ok() {
                    log.listener.removed(reason, removed);
                }
                drop(sender.send(result));
            };
            self.queue_start(&mut state, end_offset, reason, Box::new(done))?;
        }

        receiver.await.unwrap_or(Err(StoreError::Closed))?;
        self.forget_aborted()?;
        Ok(self.start_offset())
    }

    /// Moves the log start offset over the records that `retention` removes. Returns the new start if it has moved.
    /// After a crash of the machine, the next check may have to repeat this.
    /// `still_applies` is asked after the search, which takes long on a slow disk.
    pub async fn retain(
        self: &Arc<Self>,
        retention: Retention,
        reason: Reason,
        still_applies: impl Fn() -> bool,
    ) -> Result<Option<i64>, LogError> {
        let (before, truncations) = (self.start_offset(), self.truncations());
        let retained_from = self.retained_from(retention).await?;
        if retained_from <= before || self.truncations() != truncations || !still_applies() {
            return Ok(None);
        }
        let after = self.advance_start_offset(retained_from, reason).await?;
        Ok((after > before).then_some(after))
    }

    /// Where [`Self::retain`] would let the log start.
    pub async fn retained_from(&self, retention: Retention) -> Result<i64, LogError> {
        let start_offset = self.start_offset();
        if start_offset >= self.end_offset() {
            return Ok(start_offset);
        }

        let place = self.place();
        let offset = place.store.retained_from(place.local_id, retention).await?;
        let Some(keep_bytes) = retention.keep_bytes.filter(|_| offset > self.start_offset()) else { return Ok(offset) };

        let truncated_bytes = self.truncated_bytes(offset).await?;
        if truncated_bytes == 0 {
            return Ok(offset);
        }
        let retention = Retention { keep_bytes: Some(keep_bytes.saturating_add(truncated_bytes)), ..retention };
        Ok(place.store.retained_from(place.local_id, retention).await?.min(offset))
    }

    fn queue_start(
        self: &Arc<Self>,
        state: &mut LogState,
        offset: i64,
        reason: Reason,
        done: Done,
    ) -> Result<(), LogError> {
        let loaded = self.loaded(state)?;
        let mut epochs = loaded.epochs.clone();
        // Only its epoch tells whether an open transaction began before a rewind, which may have taken its marker.
        // A truncation can open those again whose marker is not committed.
        let ended = self.listener.unstable().ended_from(0).into_iter().map(|ended| ended.first_offset);
        let first_open = loaded.producers.open_transactions().chain(ended).min().unwrap_or(i64::MAX);
        if self.truncating.load(Ordering::Acquire) || offset > state.next_offset {
            return Err(LogError::Truncating(self.id));
        }

        let evicted_row = self.note_local_start(offset, reason);
        if reason.is_local() {
            // Before the store drops anything, so that readers turn to the bucket.
            self.start_offset.fetch_max(offset, Ordering::AcqRel);
        }
        let mut rows = state_rows(epochs.trim_start(self.epochs_from(offset).min(first_open)));
        rows.extend(evicted_row);

        // DeleteRecords promises that the records stay deleted (KIP-107). A tiered log has that in the metadata.
        let must_last = matches!(reason, Reason::DeleteRecords | Reason::LogStart) && !self.is_tiered();
        let durability = if must_last { Durability::Synced } else { Durability::Written };
        let write = Write::SetLogStart { local_id: self.place.load().local_id, log_start_offset: offset, state: rows };
        let log = Arc::clone(self);
        let publish = move |result: Result<(), StoreError>| {
            if result.is_ok() {
                log.start_offset.fetch_max(offset, Ordering::AcqRel);
            }
            done(result);
        };
        self.write(state, write, durability, Box::new(publish))?;

        if let Some(loaded) = state.loaded.as_mut() {
            loaded.epochs = epochs;
        }
        Ok(())
    }
}
