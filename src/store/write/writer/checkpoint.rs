//! Checkpoints: the index is flushed after the record files are synced.

use std::time::{Duration, Instant};
use tokio::sync::oneshot::Sender;

use super::{CHECKPOINT_BATCH_BYTES, Checkpoint, LogEnd, Writer};
use crate::StoreError;
use crate::index::flush::FlushState;
use crate::index::values::Position;
use crate::reclaim::mover::WriterLink;

/// The callers of [`crate::LogStore::sync_replacements`].
#[derive(Default)]
pub(super) struct FlushWaiters {
    /// Whether runs were moved or replaced since the last checkpoint.
    has_relocated: bool,
    for_next: Vec<Sender<()>>,
    for_last: Vec<Sender<()>>,
}

impl FlushWaiters {
    pub(super) fn note_relocation(&mut self) {
        self.has_relocated = true;
    }

    pub(super) fn add(&mut self, waiter: Sender<()>) {
        if self.has_relocated { self.for_next.push(waiter) } else { self.for_last.push(waiter) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.for_next.is_empty() && self.for_last.is_empty()
    }

    pub(super) fn need_checkpoint(&self) -> bool {
        !self.for_next.is_empty()
    }

    fn note_checkpoint(&mut self) {
        self.has_relocated = false;
        self.for_last.append(&mut self.for_next);
    }
}

impl Writer {
    /// Call it only while no checkpoint waits for a sync.
    pub(super) fn answer_flush_waiters(&mut self) -> Result<(), StoreError> {
        let FlushWaiters { for_next, for_last, .. } = &mut self.flush_waiters;
        if for_last.is_empty() {
            return Ok(());
        }

        match self.shared.index.flush_state()? {
            FlushState::Done => for_last.drain(..).for_each(|waiter| _ = waiter.send(())),
            FlushState::Failed { .. } => for_next.append(for_last),
            FlushState::Running => {}
        }
        Ok(())
    }

    /// Whether there are so many changes that the index must be flushed.
    pub(super) fn is_flush_due(&self) -> bool {
        self.next_flush().is_some_and(|at| at <= Instant::now())
    }

    /// When the index must be flushed, if there are enough changes.
    pub(super) fn next_flush(&self) -> Option<Instant> {
        let options = &self.shared.options;
        if self.applier.batch_bytes() >= CHECKPOINT_BATCH_BYTES {
            return Some(self.last_checkpoint);
        }
        // Only a flush frees dead files, and fast clients need their space soon.
        let pause = if self.applier.has_dead_file() { Duration::ZERO } else { options.flush_pause };
        (self.since_checkpoint_bytes >= options.flush_bytes).then(|| self.last_checkpoint + pause)
    }

    /// Whether dead files wait for a flush that has failed. Without them, the next regular flush is soon enough.
    pub(super) fn must_repeat_flush(&self) -> Result<bool, StoreError> {
        Ok(!self.condemned.is_empty() && matches!(self.shared.index.flush_state()?, FlushState::Failed { .. }))
    }

    fn is_too_soon_after(&self, last_flush: FlushState) -> bool {
        match last_flush {
            FlushState::Done => false,
            FlushState::Running => true,
            FlushState::Failed { attempts } => self.last_checkpoint.elapsed() < Duration::from_secs(attempts),
        }
    }

    /// Flushes the index as it is now, after the record files are synced. Without `wait`, both happen in the background.
    pub(super) fn checkpoint(&mut self, wait: bool) -> Result<(), StoreError> {
        if wait {
            self.finish_checkpoint(true)?;
            self.sync_written()?;
        }
        // Only one flush runs at a time. A memtable can hold far more than what arrives in the meantime.
        let hurry = self.applier.batch_bytes() >= 4 * CHECKPOINT_BATCH_BYTES;
        let last_flush = self.shared.index.flush_state()?;
        if !wait && !hurry && (self.is_too_soon_after(last_flush) || self.shared.index.lacks_descriptors()) {
            return Ok(());
        }
        let left_bytes = if last_flush == FlushState::Done { 0 } else { self.last_flush_bytes };
        let flush_bytes = left_bytes + 2 * self.applier.batch_bytes() as u64;
        let frees_files = self.applier.has_dead_file() || !self.condemned.is_empty();
        // The disk may have filled up since the last look.
        if wait || frees_files || self.flush_waiters.need_checkpoint() || self.shared.has_room_for(flush_bytes) {
            self.shared.make_room_for(flush_bytes);
        }
        if !wait && !self.shared.has_room_for(flush_bytes) {
            // On a full disk the flush would fail. It happens later, when there is space.
            return Ok(());
        }
        let position = self.position();
        let dead = self.applier.checkpoint(&position)?;
        self.last_checkpoint = Instant::now();
        self.last_flush_bytes = flush_bytes;
        self.since_checkpoint_bytes = 0;
        self.dirty_since = None;
        self.flush_waiters.note_checkpoint();
        self.checkpoint = Some(Checkpoint { below: self.end.sequence, dead });
        if self.synced_below < self.end.sequence {
            self.shared.index.hold();
        }
        match wait {
            true => self.flush_index(true),
            false => self.finish_checkpoint(false),
        }
    }

    /// Flushes the index if the record files are synced. If they are not, `must_end` syncs them now. Clients have to wait for that also if they have filled the
    /// memory for the newest runs.
    pub(super) fn finish_checkpoint(&mut self, must_end: bool) -> Result<(), StoreError> {
        let Some(Checkpoint { below, .. }) = &self.checkpoint else { return Ok(()) };
        if self.synced_below < *below {
            if !must_end && self.since_checkpoint_bytes < self.shared.options.cache_bytes as u64 {
                if self.syncing.is_none() {
                    self.begin_sync();
                }
                return Ok(());
            }
            self.sync_written()?;
        }
        self.flush_index(false)
    }

    fn flush_index(&mut self, wait: bool) -> Result<(), StoreError> {
        self.shared.index.flush(wait)?;
        self.shared.index.release()?;
        self.condemned.extend(self.checkpoint.take().into_iter().flat_map(|checkpoint| checkpoint.dead));
        self.tail.shrink(&self.shared.table, Instant::now());
        Ok(())
    }

    fn position(&self) -> Position {
        let LogEnd { sequence, group_crc, file_id, position } = self.end;
        Position { file_id, position, sequence, group_crc, next_local_id: self.applier.next_local_id() }
    }
}
