//! How the writer gets what it has written onto stable storage: at once, or by its helper thread.

use std::time::Instant;

use super::{Syncing, Writer, failed};
use crate::StoreError;
use crate::write::file_manager::Unsynced;

/// The pause after a sync by the helper thread, as a multiple of its time. A device that needs long for each gets fewer of them.
const SYNC_PAUSE: u32 = 4;

impl Writer {
    /// All groups below this sequence number are written.
    pub(super) fn written_below(&self) -> u64 {
        self.in_flight.first_unwritten().unwrap_or(self.sequence)
    }

    fn to_sync(&self) -> Unsynced {
        let files = self.unsynced.iter().map(|full| &full.file).chain(&self.current);
        let files = files.map(|file| (file.seed.file_id, file.file.clone())).collect();
        Unsynced { backlog: self.spool.backlog(), files }
    }

    pub(super) fn is_sync_due(&self) -> bool {
        self.next_sync().is_some_and(|at| at <= Instant::now())
    }

    /// When the helper thread should sync, if there is enough for it.
    pub(super) fn next_sync(&self) -> Option<Instant> {
        (self.syncing.is_none() && self.unsynced_bytes >= self.shared.options.sync_step_bytes).then_some(self.next_sync)
    }

    /// Has the helper thread make everything durable that is written so far.
    pub(super) fn begin_sync(&mut self) {
        self.shared.timers.syncs.begin();
        self.file_manager.sync(self.to_sync());
        self.syncing = Some(Syncing { below: self.written_below(), bytes: self.unsynced_bytes });
    }

    /// Notes what the helper thread has made durable. Its errors must be seen here: the system reports a failed sync only once.
    pub(super) fn end_sync(&mut self, wait: bool) -> Result<(), StoreError> {
        if self.syncing.is_none() {
            return Ok(());
        }
        let Some(synced) = self.file_manager.synced(wait) else { return Ok(()) };
        self.shared.timers.syncs.end(1);
        let took = synced.map_err(|(file_id, error)| failed("syncing", file_id, &error))?;
        self.shared.options.metrics.synced(took);
        self.next_sync = Instant::now() + self.shared.options.sync_pause.max(SYNC_PAUSE * took);
        if let Some(Syncing { below, bytes }) = self.syncing.take() {
            self.unsynced_bytes = self.unsynced_bytes.saturating_sub(bytes);
            self.note_synced(below);
        }
        Ok(())
    }

    /// Makes everything written so far durable.
    pub(super) fn sync_written(&mut self) -> Result<(), StoreError> {
        self.end_sync(true)?;
        let below = self.written_below();
        if self.synced_below >= below {
            return Ok(());
        }
        let took = self.to_sync().sync().map_err(|(file_id, error)| failed("syncing", file_id, &error))?;
        self.shared.options.metrics.synced(took);
        self.unsynced_bytes = 0;
        self.note_synced(below);
        Ok(())
    }

    /// Notes that all groups below this sequence number are on stable storage. Full files with only such groups are cut to their length.
    pub(super) fn note_synced(&mut self, below: u64) {
        self.synced_below = self.synced_below.max(below);
        let synced = self.unsynced.iter().take_while(|full| full.below <= self.synced_below).count();
        self.unsynced.drain(..synced).for_each(|full| self.file_manager.seal(full.file.file, full.file.position));
    }
}
