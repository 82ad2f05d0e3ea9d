//! Who writes. Usually it is the store's thread `store-writer`. But to wake a thread costs more than a short write. So the thread that has queued one writes it
//! itself if nobody else is writing. Such a thread is a **guest**. It also writes what other threads queue in the meantime.

use parking_lot::{Mutex, MutexGuard};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::queue::Shared;
use super::writer::Writer;

/// A guest has clients of its own. After so many writes it leaves the rest to the store's thread.
const MOST_GUEST_WRITES: usize = 3;

/// The writer, and who may use it now.
pub(super) struct Desk {
    shared: Arc<Shared>,
    /// `None` after the last write, and after a panic.
    writer: Mutex<Option<Writer>>,
    /// The calls of [`Self::write_queued`] that are not served yet. The one that finds 0 is the guest.
    calls: AtomicUsize,
}

impl Desk {
    pub(super) fn new(shared: Arc<Shared>, writer: Writer) -> Self {
        Desk { shared, writer: Mutex::new(Some(writer)), calls: AtomicUsize::new(0) }
    }

    /// The work of the store's thread, until the store is closed or dropped. Returns after all queued writes are completed.
    pub(super) fn run(&self) {
        if self.guarded(Writer::begin).is_none() {
            return;
        }
        while let Some((idle_wait, enough_bytes)) = self.guarded(|writer| (writer.idle_wait(), writer.enough_bytes())) {
            self.shared.wait(idle_wait, enough_bytes);
            if self.guarded(Writer::step).unwrap_or(true) {
                break;
            }
        }
        let writer = self.writer.lock().take();
        if catch_unwind(AssertUnwindSafe(|| writer.map(Writer::finish))).is_err() {
            self.shared.lose_writer();
        }
    }

    /// Writes what is queued, or wakes the store's thread to do it. The caller holds no lock that a [`super::Done`] could need.
    pub(super) fn write_queued(&self) {
        if self.calls.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        for _ in 0..MOST_GUEST_WRITES {
            let served = self.calls.load(Ordering::Acquire);
            let write = |mut writer: MutexGuard<'_, _>| self.guard(&mut writer, Writer::write_short).unwrap_or(true);
            if !self.writer.try_lock().is_some_and(write) {
                break;
            }
            if self.calls.fetch_sub(served, Ordering::AcqRel) == served {
                return;
            }
        }
        // Reset the count first. Otherwise a caller could leave its write to a guest that has gone.
        self.calls.swap(0, Ordering::AcqRel);
        self.shared.wake_writer();
    }

    fn guarded<T>(&self, work: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        self.guard(&mut self.writer.lock(), work)
    }

    /// `None` if there is no writer any more. A panic ends all writes, because nobody knows what is written.
    fn guard<T>(&self, writer: &mut Option<Writer>, work: impl FnOnce(&mut Writer) -> T) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(|| writer.as_mut().map(work)));
        result.unwrap_or_else(|_| {
            *writer = None;
            self.shared.lose_writer();
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use crate::store::conformance::{append_of, create};
    use crate::store::disk::{DiskStore, StoreOptions};
    use crate::store::{Durability, RecordStore, Write};

    /// The store's thread has nothing else to do, so it would not find a forgotten write by chance.
    #[test]
    fn no_write_is_forgotten_when_threads_take_turns() {
        let folder = tempfile::tempdir().expect("a folder");
        let options = StoreOptions {
            flush_interval: Duration::from_secs(3600),
            flush_bytes: u64::MAX,
            sync_step_bytes: u64::MAX,
            free_space_floor_bytes: Some(0),
            ..StoreOptions::new(folder.path())
        };
        let store = DiskStore::open(options).expect("open");
        let ids: Vec<_> = (0..6).map(|partition| create(&store, partition)).collect();
        for offset in 0..300 {
            let (sender, receiver) = mpsc::channel();
            let start = std::sync::Barrier::new(ids.len());
            let append = |local_id| {
                let (write, sender) = (Write::Append(append_of(local_id, offset, 1, 100)), sender.clone());
                // The others call while the guest is here.
                let done = Box::new(move |result| {
                    std::thread::yield_now();
                    drop(sender.send(result));
                });
                start.wait();
                store.queue(write, Durability::Written, done).expect("accepted");
                store.write_queued();
            };
            std::thread::scope(|scope| ids.iter().for_each(|local_id| drop(scope.spawn(|| append(*local_id)))));
            for _ in &ids {
                receiver.recv_timeout(Duration::from_secs(60)).expect("somebody writes it").expect("written");
            }
        }
    }
}
