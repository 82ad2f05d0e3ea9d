//! When the writer begins a new record file, and how large that is.

use std::io;
use std::time::{Duration, Instant};

use super::{Current, Full, MOST_UNSYNCED, Writer, failed};
use crate::StoreError;
use crate::format::new_file::NewFile;
use crate::format::record_file::FILE_HEADER_BYTES;
use crate::io::errors::is_full;
use crate::reclaim::spare;

/// The smallest size of a record file, so that small stores do not need a new file all the time.
const SMALLEST_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// A small budget needs smaller files, down to this size: each counts in full until its last record is deleted.
pub(crate) const SMALLEST_BUDGET_FILE_BYTES: u64 = 1024 * 1024;
const FILES_OF_A_BUDGET: u64 = 32;
/// On a full disk.
const TINY_FILE_BYTES: u64 = 64 * 1024;
/// What a file system may need for a file, besides its content.
const FILE_SYSTEM_BYTES: u64 = 64 * 1024;
/// A record file has about 1/64 of the size of all live records. So the dead records that share a file with live ones, and the space allocated in advance, stay
/// small compared to the live records.
const FILES_OF_A_STORE: u64 = 64;
/// Fast clients get larger files than that, up to this size: each file costs several syncs. One is enough for [`FAST_FILE_TIME`].
const FAST_FILE_BYTES: u64 = 64 * 1024 * 1024;
const FAST_FILE_TIME: Duration = Duration::from_millis(250);
/// How often to try again to create a file while the disk is full.
const FULL_DISK_WAIT: Duration = Duration::from_millis(100);

impl Writer {
    /// Makes sure that the current record file has room for a group of this size.
    pub(super) fn make_room(&mut self, needed: u64) -> Result<(), StoreError> {
        if let Some(current) = &self.current
            && current.position + needed <= current.size_bytes
        {
            if current.position + needed > current.size_bytes / 2 {
                self.file_manager.prepare(self.affordable_file_bytes(0));
            }
            return Ok(());
        }
        if self.unsynced.len() >= MOST_UNSYNCED {
            self.complete(true)?;
            self.sync_written()?;
        }
        let NewFile { file, seed, size_bytes } = self.next_file(needed)?;
        let position = FILE_HEADER_BYTES as u64;
        let mut new = Current { file, seed, size_bytes, position };
        if position + needed > size_bytes {
            new.size_bytes = position + needed;
            let missing_bytes = || new.size_bytes.saturating_sub(new.file.len().unwrap_or(size_bytes));
            self.allocate(missing_bytes, |_| new.file.set_len(new.size_bytes))?
                .map_err(|error| failed("enlarging", seed.file_id, &error))?;
        }
        let filled_in = std::mem::replace(&mut self.file_begun, Instant::now()).elapsed();
        if let Some(full) = self.current.replace(new) {
            self.bytes_per_s = full.position as f64 / filled_in.as_secs_f64().max(0.001);
            // The full file must be synced before groups in the next file can count as durable. The helper thread may cut it only after that: the kernel
            // reports a failed sync only once, and the writer must get that error.
            self.applier.note_length(full.seed.file_id, full.position);
            if self.synced_below < self.sequence {
                self.unsynced.push(Full { file: full, below: self.sequence });
            } else {
                self.file_manager.seal(full.file, full.position);
            }
        }
        self.applier.note_file(seed);
        self.shared.reader.note_file(seed);
        self.note_used_bytes();
        self.file_manager.check_space();
        Ok(())
    }

    /// The current file counts in full, and may be from before the budget was known. Its unused space alone can exceed
    /// the budget, and then no record would ever come to fill it.
    pub(super) fn shorten_current_file(&mut self) {
        if self.shared.used_bytes() <= self.shared.budget_bytes() {
            return;
        }
        let room_bytes = self.next_file_bytes(0);
        let Some(current) = self.current.as_mut().filter(|current| current.room_bytes() > 2 * room_bytes) else {
            return;
        };

        let size_bytes = current.position + room_bytes;
        match current.file.set_len(size_bytes) {
            Ok(()) => current.size_bytes = size_bytes,
            Err(error) => return tracing::debug!(%error, "cannot shorten the current record file"),
        }
        self.note_used_bytes();
        self.file_manager.check_space();
    }

    fn next_file(&mut self, needed: u64) -> Result<NewFile, StoreError> {
        let mut file = self.file_manager.take(self.affordable_file_bytes(needed));
        if is_disk_full(&file) {
            // What frees space needs little.
            let size_bytes = (needed + FILE_HEADER_BYTES as u64).max(TINY_FILE_BYTES);
            file = self.allocate(|| size_bytes, |writer| writer.file_manager.take(size_bytes))?;
        }

        file.map_err(|error| StoreError::Io {
            file: self.shared.path.display().to_string(),
            what: format!("cannot create a record file: {error}"),
        })
    }

    /// Repeats `attempt` while the disk is full, because accepted writes must not be lost. Returns its last result.
    fn allocate<T>(
        &mut self,
        missing_bytes: impl Fn() -> u64,
        attempt: impl Fn(&Self) -> io::Result<T>,
    ) -> Result<io::Result<T>, StoreError> {
        let mut is_told = false;
        loop {
            let path = &self.shared.path;
            let bytes = missing_bytes();
            let needed_bytes = bytes + FILE_SYSTEM_BYTES;
            // A deletion may take the last of the spare space. Records leave enough for a start, which is their way out.
            let may_borrow = bytes <= TINY_FILE_BYTES || spare::can_lend(path, needed_bytes);
            let result = if may_borrow { spare::lend(path, needed_bytes, || attempt(self)) } else { attempt(self) };

            let must_wait = is_disk_full(&result) && !self.shared.is_closed();
            self.shared.note_restart_helps(must_wait && !may_borrow && spare::allows_start(path));
            if !must_wait {
                return Ok(result);
            }

            if !std::mem::replace(&mut is_told, true) {
                tracing::error!(path = %path.display(), needed_bytes, "the disk is full: writes wait until there is space");
            }
            self.remove_condemned()?;
            std::thread::sleep(FULL_DISK_WAIT);
        }
    }

    /// As [`Self::next_file_bytes`], but smaller on a full disk.
    pub(super) fn affordable_file_bytes(&self, needed: u64) -> u64 {
        let most_bytes = self.shared.largest_file_bytes().max(TINY_FILE_BYTES).max(needed + FILE_HEADER_BYTES as u64);
        self.next_file_bytes(needed).min(most_bytes)
    }

    /// The size of the next record file. Small stores have small files.
    pub(super) fn next_file_bytes(&self, needed: u64) -> u64 {
        let largest = self.shared.options.record_file_bytes;
        let for_speed = (self.bytes_per_s * FAST_FILE_TIME.as_secs_f64()) as u64;
        let for_speed = for_speed.min(FAST_FILE_BYTES).min(self.shared.budget_bytes() / FILES_OF_A_STORE);
        let size = (self.applier.live_bytes() / FILES_OF_A_STORE).max(for_speed);
        let for_budget = self.shared.budget_bytes() / FILES_OF_A_BUDGET;
        let smallest = for_budget.clamp(SMALLEST_BUDGET_FILE_BYTES, SMALLEST_FILE_BYTES);
        let size = size.clamp(smallest.min(largest), largest);
        size.max(needed + FILE_HEADER_BYTES as u64)
    }
}

fn is_disk_full<T>(result: &io::Result<T>) -> bool {
    result.as_ref().is_err_and(is_full)
}
