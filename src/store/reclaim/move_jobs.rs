//! The jobs of the mover ([`super::mover`]): the writer and compaction add them, and the mover's thread takes them.

use ahash::{HashMap, HashSet};
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

use crate::{Condition, Replacement, StoreError};

/// How long a file that could not be read is left out.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(20);

/// Work for the mover.
pub(crate) enum Job {
    /// Copy the live runs out of these files.
    Empty(Vec<u64>),
    Replace(Replacement, Condition, oneshot::Sender<Result<bool, StoreError>>),
}

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    is_busy: bool,
    is_stopped: bool,
}

/// The queue of the mover's work.
pub(crate) struct Moves {
    jobs: Mutex<Jobs>,
    changed: Condvar,
    /// The limit for copying.
    bytes_per_s: AtomicU64,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Files with damage. They stay as they are until a repair.
    damaged_files: Mutex<HashSet<u64>>,
    /// Files that may be intact but could not be read, and when that was.
    unreadable_files: Mutex<HashMap<u64, Instant>>,
}

impl Default for Moves {
    fn default() -> Self {
        Moves {
            jobs: Mutex::default(),
            changed: Condvar::new(),
            bytes_per_s: AtomicU64::new(u64::MAX),
            thread: Mutex::default(),
            damaged_files: Mutex::default(),
            unreadable_files: Mutex::default(),
        }
    }
}

impl Moves {
    /// Starts the mover's thread, which calls `run`.
    pub(crate) fn start(&self, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = std::thread::Builder::new().name("store-mover".into()).spawn(run)?;
        *self.thread.lock() = Some(thread);
        Ok(())
    }

    /// Waits until the thread has ended. Call [`Self::stop`] first.
    pub(crate) fn join(&self) {
        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }

    /// Whether the mover has nothing to do.
    pub(crate) fn is_idle(&self) -> bool {
        let jobs = self.jobs.lock();
        !jobs.is_busy && jobs.waiting.is_empty()
    }

    pub(crate) fn ask(&self, job: Job) {
        let mut jobs = self.jobs.lock();
        if !jobs.is_stopped {
            jobs.waiting.push_back(job);
            self.changed.notify_all();
        }
    }

    pub(crate) fn set_bytes_per_s(&self, bytes_per_s: u64) {
        self.bytes_per_s.store(bytes_per_s, Ordering::Relaxed);
        self.changed.notify_all();
    }

    /// Excludes a file from moves. Returns whether this is new.
    pub(crate) fn leave_alone(&self, file_id: u64) -> bool {
        self.damaged_files.lock().insert(file_id)
    }

    /// Excludes a file from moves for a while. Otherwise each job would begin with it.
    pub(crate) fn postpone(&self, file_id: u64) {
        let mut files = self.unreadable_files.lock();
        files.retain(|_, failed_at| failed_at.elapsed() < UNREADABLE_PAUSE);
        files.insert(file_id, Instant::now());
    }

    pub(crate) fn is_left_alone(&self, file_id: u64) -> bool {
        let failed_at = self.unreadable_files.lock().get(&file_id).copied();
        failed_at.is_some_and(|at| at.elapsed() < UNREADABLE_PAUSE) || self.damaged_files.lock().contains(&file_id)
    }

    /// Ends the thread after its current step. Drops the jobs that it has not begun.
    pub(crate) fn stop(&self) {
        let mut jobs = self.jobs.lock();
        jobs.is_stopped = true;
        jobs.waiting.clear();
        self.changed.notify_all();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.jobs.lock().is_stopped
    }

    /// Waits for the next job. `None` after [`Self::stop`].
    pub(crate) fn next(&self) -> Option<Job> {
        let mut jobs = self.jobs.lock();
        jobs.is_busy = false;
        loop {
            if jobs.is_stopped {
                return None;
            }
            if let Some(job) = jobs.waiting.pop_front() {
                jobs.is_busy = true;
                return Some(job);
            }
            self.changed.wait(&mut jobs);
        }
    }

    /// Sleeps until the copied bytes are within the rate limit. Returns at once if somebody waits for a job behind this one.
    pub(crate) fn pace(&self, begun: Instant, bytes: u64) {
        loop {
            let rate = self.bytes_per_s.load(Ordering::Relaxed).max(1);
            let due = Duration::from_secs_f64(bytes as f64 / rate as f64);
            let wait = due.saturating_sub(begun.elapsed());
            let mut jobs = self.jobs.lock();
            if wait.is_zero() || jobs.is_stopped || !jobs.waiting.is_empty() {
                return;
            }
            self.changed.wait_for(&mut jobs, wait);
        }
    }
}
