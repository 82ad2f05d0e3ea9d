//! The writer's helper threads. One creates the next record file, cuts full ones to their length, removes dead ones, and watches the free space. The other one
//! syncs.
//!
//! Each of these can take long on a busy disk, and appends must not wait for it.

use parking_lot::{Condvar, Mutex};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use uuid::Uuid;

use super::spool::Backlog;
use crate::folder::BALLAST;
use crate::format::new_file::{NewFile, make_file};
use crate::format::record_file::{FileKind, file_name, index_names};
use crate::index::Index;
use crate::index::apply::DeadFile;
use crate::io::{Disk, DiskFile};
use crate::options::Reserves;
use crate::{Space, StoreError};

/// How often to look at free space while there is too little. [`SPACE_RECHECK`] is for normal times: other programs can fill the disk too.
const LOW_SPACE_RECHECK: Duration = Duration::from_millis(250);
const SPACE_RECHECK: Duration = Duration::from_secs(1);

/// How often a thread that waits for a new file checks that the helper thread is still alive.
const THREAD_CHECK: Duration = Duration::from_secs(1);

enum Job {
    Prepare { size_bytes: u64 },
    Seal { file: Arc<dyn DiskFile>, length_bytes: u64 },
    Remove(Vec<DeadFile>),
    CheckSpace,
    Stop,
}

/// The result of [`FileManager::sync`]: how long it took, or which file could not be synced.
pub(crate) type Synced = Result<Duration, (u64, io::Error)>;

enum Next {
    NotAsked,
    Asked,
    Ready(io::Result<NewFile>),
}

struct Shared {
    next: Mutex<Next>,
    synced: Mutex<Option<Synced>>,
    /// Changes of `next` and `synced`.
    ready: Condvar,
    /// Size of the dead files that are being removed. A file counts until `on_space` has seen its space free.
    removing_bytes: AtomicU64,
}

/// Called with the free space. Returns whether there is too little.
pub(crate) type OnSpace = Box<dyn Fn(io::Result<Space>) -> bool + Send>;

/// What is written and not durable yet.
pub(crate) struct Unsynced {
    pub backlog: Arc<Backlog>,
    /// Record files with their ids.
    pub files: Vec<(u64, Arc<dyn DiskFile>)>,
}

impl Unsynced {
    /// Blocks.
    pub(crate) fn sync(&self) -> Synced {
        let begun = Instant::now();
        self.backlog.drain()?;
        self.files.iter().try_for_each(|(file_id, file)| file.sync().map_err(|error| (*file_id, error)))?;
        Ok(begun.elapsed())
    }
}

/// Handle of the helper threads. Only the writer uses it.
pub(crate) struct FileManager {
    jobs: Sender<Job>,
    /// `None` after the stop.
    syncs: Option<Sender<Unsynced>>,
    shared: Arc<Shared>,
    /// Its copy may need files that the index itself does not need any more.
    index: Option<Arc<Index>>,
    thread: Option<JoinHandle<()>>,
    sync_thread: Option<JoinHandle<()>>,
}

struct Worker {
    disk: Arc<dyn Disk>,
    store_id: Uuid,
    next_file_id: u64,
    reserves: Reserves,
    shared: Arc<Shared>,
    on_space: OnSpace,
}

impl FileManager {
    /// `on_space` is called with the free space and returns whether there is too little.
    pub(crate) fn start(
        disk: Arc<dyn Disk>,
        store_id: Uuid,
        next_file_id: u64,
        reserves: Reserves,
        on_space: OnSpace,
    ) -> Result<Self, StoreError> {
        let (jobs, receiver) = channel();
        let shared = Arc::new(Shared {
            next: Mutex::new(Next::NotAsked),
            synced: Mutex::new(None),
            ready: Condvar::new(),
            removing_bytes: AtomicU64::new(0),
        });
        let worker = Worker { disk, store_id, next_file_id, reserves, shared: shared.clone(), on_space };
        let (syncs, to_sync) = channel();
        let for_syncs = shared.clone();
        let thread = spawn("store-files", move || worker.run(receiver))?;
        let sync_thread = spawn("store-sync", move || for_syncs.sync_all(&to_sync))?;
        let (syncs, thread, sync_thread) = (Some(syncs), Some(thread), Some(sync_thread));
        Ok(FileManager { jobs, syncs, shared, index: None, thread, sync_thread })
    }

    /// Removes files only when the copy of this index is durable.
    pub(crate) fn removing_after(self, index: Arc<Index>) -> Self {
        FileManager { index: Some(index), ..self }
    }

    fn send(&self, job: Job) {
        // Sending cannot fail: the thread ends only after `Stop`, which is the last job.
        let _ = self.jobs.send(job);
    }

    /// Starts to create the next file, unless that was asked for already.
    pub(crate) fn prepare(&self, size_bytes: u64) {
        let mut next = self.shared.next.lock();
        if matches!(*next, Next::NotAsked) {
            *next = Next::Asked;
            self.send(Job::Prepare { size_bytes });
        }
    }

    /// Returns the next file. Waits until it is ready.
    pub(crate) fn take(&self, size_bytes: u64) -> io::Result<NewFile> {
        self.prepare(size_bytes);
        let mut next = self.shared.next.lock();
        loop {
            match std::mem::replace(&mut *next, Next::NotAsked) {
                Next::Ready(file) => return file,
                other => *next = other,
            }
            // A thread that has panicked will never create the file.
            if self.thread.as_ref().is_none_or(JoinHandle::is_finished) {
                return Err(io::Error::other("the thread that makes record files is gone"));
            }
            self.shared.ready.wait_for(&mut next, THREAD_CHECK);
        }
    }

    /// Begins a sync. [`Self::synced`] returns the result. Only one sync may run at a time.
    pub(crate) fn sync(&self, unsynced: Unsynced) {
        if let Some(syncs) = &self.syncs {
            // A thread that has panicked takes nothing, and `synced` reports that.
            let _ = syncs.send(unsynced);
        }
    }

    /// The result of the sync that was begun. `None` while it runs, unless `wait`.
    pub(crate) fn synced(&self, wait: bool) -> Option<Synced> {
        let mut synced = self.shared.synced.lock();
        while wait && synced.is_none() {
            if self.sync_thread.as_ref().is_none_or(JoinHandle::is_finished) {
                return Some(Err((0, io::Error::other("the thread that syncs record files is gone"))));
            }
            self.shared.ready.wait_for(&mut synced, THREAD_CHECK);
        }
        synced.take()
    }

    pub(crate) fn seal(&self, file: Arc<dyn DiskFile>, length_bytes: u64) {
        self.send(Job::Seal { file, length_bytes });
    }

    pub(crate) fn remove(&self, dead: Vec<DeadFile>) {
        self.shared.removing_bytes.fetch_add(length_bytes(&dead), Ordering::Relaxed);
        match self.index.as_ref().and_then(|index| index.copy()) {
            Some(copy) => {
                let jobs = self.jobs.clone();
                copy.when_durable(Box::new(move || {
                    let _ = jobs.send(Job::Remove(dead));
                }));
            }
            None => self.send(Job::Remove(dead)),
        }
    }

    pub(crate) fn removing_bytes(&self) -> u64 {
        self.shared.removing_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn check_space(&self) {
        self.send(Job::CheckSpace);
    }

    /// Finishes all jobs, removes an unused new file, and ends the threads.
    pub(crate) fn stop(&mut self) {
        if let Some(copy) = self.index.as_ref().and_then(|index| index.copy()) {
            copy.finish();
        }
        self.send(Job::Stop);
        self.syncs = None;
        for thread in [self.thread.take(), self.sync_thread.take()].into_iter().flatten() {
            let _ = thread.join();
        }
    }
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, StoreError> {
    let failed = |error: io::Error| StoreError::Io { file: format!("{name} thread"), what: error.to_string() };
    std::thread::Builder::new().name(name.into()).spawn(run).map_err(failed)
}

impl Shared {
    /// Runs until the writer stops.
    fn sync_all(&self, syncs: &Receiver<Unsynced>) {
        for unsynced in syncs {
            let synced = unsynced.sync();
            *self.synced.lock() = Some(synced);
            self.ready.notify_all();
        }
    }
}

impl Worker {
    fn run(mut self, jobs: Receiver<Job>) {
        let mut is_low = self.look_at_space();
        loop {
            let job = jobs.recv_timeout(if is_low { LOW_SPACE_RECHECK } else { SPACE_RECHECK });
            match job {
                Ok(Job::Prepare { size_bytes }) => {
                    let file = self.make(size_bytes);
                    *self.shared.next.lock() = Next::Ready(file);
                    self.shared.ready.notify_all();
                }
                Ok(Job::Seal { file, length_bytes }) => {
                    let sealed = file.set_len(length_bytes).and_then(|()| file.sync());
                    if let Err(error) = sealed {
                        // This wastes only space. The file's content is synced already, and the next start cuts the file.
                        tracing::warn!(%error, "a full record file could not be cut to its length");
                    }
                }
                Ok(Job::Remove(dead)) => {
                    self.remove(dead.iter().map(|file| file.file_id));
                    is_low = self.look_at_space();
                    // Only after the check: the sum of used and free space must never seem to shrink, or else old records are deleted.
                    self.shared.removing_bytes.fetch_sub(length_bytes(&dead), Ordering::Relaxed);
                    continue;
                }
                Ok(Job::CheckSpace) | Err(RecvTimeoutError::Timeout) => {}
                Ok(Job::Stop) | Err(RecvTimeoutError::Disconnected) => break,
            }
            is_low = self.look_at_space();
        }
        if let Next::Ready(Ok(unused)) = std::mem::replace(&mut *self.shared.next.lock(), Next::NotAsked) {
            self.remove(std::iter::once(unused.seed.file_id));
        }
    }

    /// Reports the free space, and returns whether there is too little. Removes the ballast when other programs have filled the disk, and creates it again
    /// later.
    fn look_at_space(&self) -> bool {
        let space = match self.disk.space() {
            Ok(space) => space,
            unknown => return (self.on_space)(unknown),
        };
        let Reserves { floor_bytes, ballast_bytes } = self.reserves;
        if ballast_bytes > 0 {
            if space.usable_bytes < ballast_bytes {
                if self.disk.remove(BALLAST).is_ok() {
                    tracing::warn!(
                        free_bytes = space.usable_bytes,
                        ballast_bytes,
                        "the disk is full; Ottla has freed its small reserve: delete topics or records now"
                    );
                    return (self.on_space)(self.disk.space());
                }
            } else if space.usable_bytes > floor_bytes.saturating_add(2 * ballast_bytes) {
                // The ballast usually exists. Then this fails at once and does nothing.
                let _ = self.disk.create(BALLAST, ballast_bytes);
            }
        }
        (self.on_space)(Ok(space))
    }

    fn make(&mut self, size_bytes: u64) -> io::Result<NewFile> {
        let file_id = self.next_file_id;
        self.next_file_id += 1;
        make_file(&*self.disk, self.store_id, file_id, size_bytes)
    }

    fn remove(&self, file_ids: impl Iterator<Item = u64>) {
        for file_id in file_ids {
            if let Err(error) = remove_file(&*self.disk, file_id) {
                tracing::warn!(%error, file_id, "cannot remove a record file that is no longer needed");
            }
        }
        if let Err(error) = self.disk.sync_names() {
            tracing::warn!(%error, "cannot sync the removal of record files; after a crash the next start repeats it");
        }
    }
}

/// Removes a dead file. A segment goes after its indexes, because only its own name is looked for at a start.
pub(crate) fn remove_file(disk: &dyn Disk, file_id: u64) -> io::Result<()> {
    let remove_if_there = |name: String| match disk.remove(&name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    match FileKind::of(file_id) {
        FileKind::Log | FileKind::Moved => disk.remove(&file_name(file_id)),
        FileKind::Segment => index_names(file_id).into_iter().chain([file_name(file_id)]).try_for_each(remove_if_there),
    }
}

fn length_bytes(dead: &[DeadFile]) -> u64 {
    dead.iter().map(|file| file.length_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::disk::{Faults, SimDisk};

    #[test]
    fn waiting_for_a_file_fails_if_the_helper_thread_has_panicked() {
        let disk = SimDisk::default();
        let reserves = Reserves { floor_bytes: 0, ballast_bytes: 0 };
        let mut file_manager =
            FileManager::start(Arc::new(disk.clone()), Uuid::nil(), 1, reserves, Box::new(|_| false)).unwrap();
        assert_eq!(file_manager.take(0).unwrap().seed.file_id, 1);
        disk.set_faults(Faults { panic_in_write: Some(0), ..Faults::default() });
        assert!(file_manager.take(0).err().unwrap().to_string().contains("gone"));
        assert!(file_manager.take(0).is_err());
        file_manager.stop();
    }
}
