//! The spool: a small file whose pages stay in the page cache, and are used again and again.
//!
//! A write that need not be durable only has to survive the process. New pages of the page cache would do that, but cost ten times the processor time of a copy into
//! old ones. A direct write would do it, too, but waits while the device is busy with a sync. So the writer copies the group into the spool, and it counts as written. The
//! thread `store-spool` **drains** the spool: it writes many groups at once to their record file, directly. A start does the same for what is left ([`replay`]).
//!
//! ```text
//! spool   [slot 8 MiB] [slot] ...
//! slot    [slot header 4 KiB: record file and position] [group] [group] ... as they follow each other in the record file
//! ```
//!
//! Nothing is ever erased in a slot. The checksums of a group hold only for its own file and position, so old bytes do no harm.

pub(crate) mod replay;
pub(crate) mod salvage;
mod slot;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::way::SpoolFacts;
use crate::folder::{Properties, SPOOL, mark_spool, unmark_spool};
use crate::format::new_file::aligned;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, WriteMode};
use crate::options::StoreOptions;
use crate::read::SpooledGroups;

const SLOT_MAGIC: [u8; 8] = *b"OTTLASPL";
/// A part of the format. Most groups are not much longer than [`crate::format::write_group::GROUP_TARGET_BYTES`].
pub(crate) const SLOT_BYTES: u64 = 8 * 1024 * 1024;
/// One bit of a `u64` stands for each.
const MOST_SLOTS: u64 = 64;

/// The spool is drained when it has so much, and also after [`DRAIN_WAIT`].
const DRAINED_FROM_BYTES: usize = 2 * 1024 * 1024;
const DRAIN_WAIT: Duration = Duration::from_millis(100);
/// The longest direct write. The system splits it, and gives the device all pieces at once.
const LONGEST_DRAIN_BYTES: usize = 16 * 1024 * 1024;
/// The file is removed after this time without a write.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// After the file could not be made or written, for example on a full disk, the store does without it for so long.
const RETRY_WAIT: Duration = Duration::from_secs(10);
/// The writer's traffic is measured over this time.
const TRAFFIC_WINDOW: Duration = Duration::from_millis(250);

/// A group that is in the spool, and not yet in its record file.
pub(crate) struct Spooled {
    pub file: Arc<dyn DiskFile>,
    pub file_id: u64,
    pub position: u64,
    pub bytes: Bytes,
}

impl Spooled {
    fn end(&self) -> (u64, u64) {
        (self.file_id, self.position + self.bytes.len() as u64)
    }
}

/// Room for one group. Only the writer takes room, so it stays free until the writer uses it.
pub(crate) struct Room {
    file: Arc<dyn DiskFile>,
    /// Where the group goes in the spool.
    at: u64,
}

#[derive(Default)]
struct State {
    /// The oldest first, each with its position in the spool.
    groups: VecDeque<(Spooled, u64)>,
    bytes: usize,
    /// `None` while nobody needs a spool.
    file: Option<Arc<dyn DiskFile>>,
    /// Whether the writer has asked for room since the thread last looked.
    is_wanted: bool,
    /// The record file that could not be written, and why. Its groups stay here for readers, and in the spool for the next start.
    failure: Option<(u64, String)>,
    /// When the file could not be made or written last.
    refused: Option<Instant>,
    stops: bool,
}

impl State {
    fn rests(&self) -> bool {
        self.failure.is_some() || self.refused.is_some_and(|since| since.elapsed() < RETRY_WAIT)
    }

    /// Where in the spool a group can go: behind the one that it follows, or into the first free slot. So the same few pages are used while the device keeps up.
    fn room_for(&self, place: (u64, u64), length_bytes: u64, slots: u64) -> Option<u64> {
        if let Some((last, at)) = self.groups.back()
            && last.end() == place
            && at % SLOT_BYTES + last.bytes.len() as u64 + length_bytes <= SLOT_BYTES
        {
            return Some(at + last.bytes.len() as u64);
        }
        let used = self.groups.iter().fold(0_u64, |used, (_, at)| used | 1 << (at / SLOT_BYTES));
        let free = u64::from(used.trailing_ones());
        let fits = free < slots.min(MOST_SLOTS) && BLOCK_BYTES as u64 + length_bytes <= SLOT_BYTES;
        fits.then_some(free * SLOT_BYTES + BLOCK_BYTES as u64)
    }

    /// The oldest groups, as far as one write can take them.
    fn next_write(&self, most_groups: usize) -> Vec<Bytes> {
        let (mut parts, mut bytes, mut end) = (Vec::new(), 0, None);
        for (group, _) in self.groups.iter().take(most_groups) {
            if bytes >= LONGEST_DRAIN_BYTES || end.is_some_and(|end| end != (group.file_id, group.position)) {
                break;
            }
            bytes += group.bytes.len();
            end = Some(group.end());
            parts.push(group.bytes.clone());
        }
        parts
    }
}

/// The groups that wait in the spool. The writer adds them, readers look into them, and whoever needs them in the record files drains them.
#[derive(Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    wake: Condvar,
    /// Locked by the one who drains.
    draining: Mutex<()>,
}

impl SpooledGroups for Backlog {
    fn find(&self, file_id: u64, position: u64, length: usize) -> Option<Bytes> {
        let state = self.state.lock();
        let holder = state.groups.partition_point(|(group, _)| group.end() <= (file_id, position));
        let (group, _) = state.groups.get(holder).filter(|(group, _)| group.file_id == file_id)?;
        let from = usize::try_from(position.checked_sub(group.position)?).ok()?;
        (from + length <= group.bytes.len()).then(|| group.bytes.slice(from..from + length))
    }

    fn first(&self) -> Option<(u64, u64)> {
        self.state.lock().groups.front().map(|(group, _)| (group.file_id, group.position))
    }
}

impl Backlog {
    /// Writes all groups that are there now to their record files. Blocks. The error names the file.
    pub(crate) fn drain(&self) -> Result<(), (u64, io::Error)> {
        let _alone = self.draining.lock();
        let mut state = self.state.lock();
        let mut left = state.groups.len();
        while state.failure.is_none()
            && let Some((first, _)) = state.groups.front().filter(|_| left > 0)
        {
            let (file, file_id, position) = (first.file.clone(), first.file_id, first.position);
            let parts = state.next_write(left);
            let write = || catch_unwind(AssertUnwindSafe(|| file.write_parts_at(&parts, position, WriteMode::Direct)));
            match MutexGuard::unlocked(&mut state, write) {
                Ok(Ok(())) => {
                    state.groups.drain(..parts.len());
                    state.bytes -= parts.iter().map(Bytes::len).sum::<usize>();
                    left -= parts.len();
                    MutexGuard::unlocked(&mut state, || drop(parts));
                }
                Ok(Err(error)) => state.failure = Some((file_id, error.to_string())),
                Err(_) => state.failure = Some((file_id, "the thread that writes has panicked".to_owned())),
            }
        }
        state.failure.clone().map_or(Ok(()), |(file_id, what)| Err((file_id, io::Error::other(what))))
    }

    /// The work of the thread `store-spool`: it makes the file, drains it, and removes it when the writes have ended.
    fn serve(&self, home: &Home) {
        let mut last_wanted = Instant::now();
        let mut state = self.state.lock();
        while !state.stops {
            let is_wanted = std::mem::take(&mut state.is_wanted);
            if is_wanted {
                last_wanted = Instant::now();
            }
            if state.file.is_none() && is_wanted {
                state.file = MutexGuard::unlocked(&mut state, || home.make());
                state.refused = state.file.is_none().then(Instant::now);
            } else if !state.groups.is_empty() && state.failure.is_none() {
                // The writer hears of a failure at its next sync.
                let _ = MutexGuard::unlocked(&mut state, || self.drain());
            } else if state.groups.is_empty()
                && last_wanted.elapsed() >= KEPT_FOR
                && let Some(file) = state.file.take()
            {
                MutexGuard::unlocked(&mut state, || home.remove(file));
                continue;
            }
            let has_enough = state.bytes >= DRAINED_FROM_BYTES && state.failure.is_none();
            if state.stops || has_enough {
                continue;
            }
            match state.file {
                Some(_) => drop(self.wake.wait_for(&mut state, DRAIN_WAIT)),
                None if state.is_wanted && !state.rests() => {}
                None => self.wake.wait(&mut state),
            }
        }
    }
}

/// The log directory that the spool is in.
#[derive(Clone)]
struct Home {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    properties: Arc<Properties>,
}

impl Home {
    fn make(&self) -> Option<Arc<dyn DiskFile>> {
        let make = || {
            // The last removal may have failed.
            unmark_spool(&self.path)?;
            let _ = self.disk.remove(SPOOL);
            let file = self.disk.create(SPOOL, 0)?;
            self.disk.sync_names()?;
            mark_spool(&self.properties).map(|()| file)
        };
        make()
            .inspect_err(|error| tracing::debug!(%error, "cannot make the spool; writes go through the page cache"))
            .ok()
    }

    /// The spool has nothing that the record files lack. So it does no harm if it stays, or comes back after a crash.
    fn remove(&self, file: Arc<dyn DiskFile>) {
        drop(file);
        let _ = unmark_spool(&self.path).and_then(|()| self.disk.remove(SPOOL));
    }
}

/// How much the writer has written lately.
#[derive(Clone, Copy)]
struct Traffic {
    since: Instant,
    bytes: u64,
    /// Of the window before.
    earlier_bytes: u64,
}

impl Traffic {
    fn new(since: Instant) -> Self {
        Traffic { since, bytes: 0, earlier_bytes: 0 }
    }

    fn with(mut self, bytes: u64, now: Instant) -> Self {
        let age = now.saturating_duration_since(self.since);
        if age >= TRAFFIC_WINDOW {
            let earlier_bytes = if age < 2 * TRAFFIC_WINDOW { self.bytes } else { 0 };
            self = Traffic { since: now, bytes: 0, earlier_bytes };
        }
        Traffic { bytes: self.bytes + bytes, ..self }
    }

    fn bytes_per_s(&self) -> u64 {
        (self.bytes.max(self.earlier_bytes) as f64 / TRAFFIC_WINDOW.as_secs_f64()) as u64
    }
}

/// The writer's side of the spool. If it is dropped, the file stays as it is, as after a kill.
pub(crate) struct Spool {
    home: Home,
    backlog: Arc<Backlog>,
    /// It starts when it is first needed.
    thread: Option<JoinHandle<()>>,
    least_bytes_per_s: u64,
    large_group_bytes: u64,
    traffic: Traffic,
    /// The part of it in large groups.
    bulk: Traffic,
    /// Whether clients were faster than the device for so long that the spool was full.
    was_full: bool,
}

impl Spool {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        properties: Arc<Properties>,
        backlog: Arc<Backlog>,
        options: &StoreOptions,
    ) -> Self {
        Spool {
            home: Home { disk, path: options.path.clone(), properties },
            backlog,
            thread: None,
            least_bytes_per_s: options.spool_from_bytes_per_s,
            large_group_bytes: options.large_group_bytes as u64,
            traffic: Traffic::new(Instant::now()),
            bulk: Traffic::new(Instant::now()),
            was_full: false,
        }
    }

    pub(crate) fn backlog(&self) -> Arc<Backlog> {
        Arc::clone(&self.backlog)
    }

    /// Notes that the writer has no direct writes in flight. Until then, a spool that was full takes nothing, because clients wait for the device anyway.
    pub(crate) fn device_keeps_up(&mut self) {
        self.was_full = self.was_full && self.backlog.first().is_some();
    }

    /// All traffic and that in large groups, with one more group.
    fn traffic_with(&self, length_bytes: u64, now: Instant) -> (Traffic, Traffic) {
        let large_bytes = if length_bytes >= self.large_group_bytes { length_bytes } else { 0 };
        (self.traffic.with(length_bytes, now), self.bulk.with(large_bytes, now))
    }

    /// Notes a group that the spool has taken, or could have taken with other traffic.
    pub(super) fn note_traffic(&mut self, length_bytes: u64, now: Instant) {
        (self.traffic, self.bulk) = self.traffic_with(length_bytes, now);
    }

    /// The traffic with the next group. `None` if the spool, which may have `most_bytes`, takes nothing now.
    pub(super) fn facts(&self, length_bytes: u64, most_bytes: u64, now: Instant) -> Option<SpoolFacts> {
        let (all, large) = self.traffic_with(length_bytes, now);
        (most_bytes >= SLOT_BYTES && !self.was_full).then(|| SpoolFacts {
            bytes_per_s: all.bytes_per_s(),
            large_bytes_per_s: large.bytes_per_s(),
            least_bytes_per_s: self.least_bytes_per_s,
        })
    }

    /// Room for a group at this file and position. `None` if the spool, which may have `most_bytes`, has none now.
    pub(crate) fn room_for(&mut self, place: (u64, u64), length_bytes: u64, most_bytes: u64) -> Option<Room> {
        let mut state = self.backlog.state.lock();
        if state.rests() {
            return None;
        }
        state.is_wanted = true;
        let Some(file) = state.file.clone() else {
            drop(state);
            self.ask_for_file();
            return None;
        };
        let at = state.room_for(place, length_bytes, most_bytes / SLOT_BYTES);
        self.was_full = at.is_none();
        at.map(|at| Room { file, at })
    }

    fn ask_for_file(&mut self) {
        if self.thread.is_none() {
            let (backlog, home) = (self.backlog(), self.home.clone());
            let thread = std::thread::Builder::new().name("store-spool".into()).spawn(move || backlog.serve(&home));
            self.thread = thread.ok();
        }
        self.backlog.wake.notify_one();
    }

    /// Copies a group into the spool. Returns false if that has failed. Then the caller must write the group in another way.
    pub(crate) fn write(&mut self, Room { file, at }: Room, group: Spooled) -> bool {
        let slot_at = at - at % SLOT_BYTES;
        let begins_slot = at == slot_at + BLOCK_BYTES as u64;
        let written = match begins_slot {
            true => file.write_at(&slot_header(group.file_id, group.position), slot_at, WriteMode::Cached),
            false => Ok(()),
        };
        if let Err(error) = written.and_then(|()| file.write_at(&group.bytes, at, WriteMode::Cached)) {
            tracing::debug!(%error, "cannot write to the spool; writes go through the page cache");
            self.backlog.state.lock().refused = Some(Instant::now());
            return false;
        }
        let mut state = self.backlog.state.lock();
        // If this thread has stood still for long, the file may be gone.
        if !state.file.as_ref().is_some_and(|current| Arc::ptr_eq(current, &file)) {
            return false;
        }
        let had_enough = state.bytes >= DRAINED_FROM_BYTES;
        state.bytes += group.bytes.len();
        state.groups.push_back((group, at));
        if !had_enough && state.bytes >= DRAINED_FROM_BYTES {
            drop(state);
            self.backlog.wake.notify_one();
        }
        true
    }

    /// Ends the thread, and removes the file if it is drained.
    pub(crate) fn close(&mut self) {
        self.stop();
        let mut state = self.backlog.state.lock();
        if state.groups.is_empty()
            && let Some(file) = state.file.take()
        {
            self.home.remove(file);
        }
    }

    fn stop(&mut self) {
        self.backlog.state.lock().stops = true;
        self.backlog.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.stop();
    }
}

fn slot_header(file_id: u64, position: u64) -> Bytes {
    aligned(&[SLOT_MAGIC, file_id.to_le_bytes(), position.to_le_bytes()].concat())
}

/// The record file and the position that a slot's header names. It has no checksum, but the groups tell the same.
fn place_in(header: &[u8]) -> Option<(u64, u64)> {
    let (file_id, rest) = header.strip_prefix(&SLOT_MAGIC)?.split_first_chunk()?;
    Some((u64::from_le_bytes(*file_id), u64::from_le_bytes(*rest.first_chunk()?)))
}
