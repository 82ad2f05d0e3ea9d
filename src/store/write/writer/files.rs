//! When the writer begins a new record file, and how large that is.

use std::io;
use std::time::{Duration, Instant};

use super::{Current, Full, MOST_UNSYNCED, Writer, failed};
use crate::StoreError;
use crate::format::new_file::NewFile;
use crate::format::record_file::FILE_HEADER_BYTES;
use crate::reclaim::spare;

/// The smallest size of a record file, so that small stores do not need a new file all the time.
const SMALLEST_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// A small budget needs smaller files, down to this size: each counts in full until its last record is deleted.
const SMALLEST_BUDGET_FILE_BYTES: u64 = 1024 * 1024;
const FILES_OF_A_BUDGET: u64 = 32;
/// On a full disk.
const TINY_FILE_BYTES: u64 = 64 * 1024;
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
            let mut is_told = false;
            while let Err(error) = new.file.set_len(new.size_bytes) {
                if !self.waits_for_space(&error, &mut is_told)? {
                    return Err(failed("enlarging", seed.file_id, &error));
                }
            }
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

    /// Returns the next record file. While the disk is full it waits, because accepted writes must not be lost.
    fn next_file(&mut self, needed: u64) -> Result<NewFile, StoreError> {
        let mut is_told = false;
        let mut size_bytes = self.affordable_file_bytes(needed);
        loop {
            let error = match self.file_manager.take(size_bytes) {
                Ok(file) => return Ok(file),
                Err(error) => error,
            };
            if !self.waits_for_space(&error, &mut is_told)? {
                let what = format!("cannot create a record file: {error}");
                return Err(StoreError::Io { file: self.shared.path.display().to_string(), what });
            }
            // What frees space needs little.
            size_bytes = (needed + FILE_HEADER_BYTES as u64).max(TINY_FILE_BYTES);
        }
    }

    /// After an error: waits a moment if the disk is full. Otherwise returns false.
    fn waits_for_space(&mut self, error: &io::Error, is_told: &mut bool) -> Result<bool, StoreError> {
        if error.kind() != io::ErrorKind::StorageFull || self.shared.is_closed() {
            return Ok(false);
        }
        if spare::release(&self.shared.path, 2 * TINY_FILE_BYTES) > 0 {
            return Ok(true);
        }
        if !std::mem::replace(is_told, true) {
            let path = self.shared.path.display();
            tracing::error!(%path, %error, "the disk is full: writes wait until there is space");
        }
        self.remove_condemned()?;
        std::thread::sleep(FULL_DISK_WAIT);
        Ok(true)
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
