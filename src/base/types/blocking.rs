//! Calls that may wait for a disk, on a thread that serves sockets.
//!
//! There are few such threads, and one that waits can hold up every connection. So it first hands its other tasks to
//! another thread. That costs about as much as to wake a thread. Async code should prefer the store's own threads.

use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Whoever holds a lock for longer than this most likely waits for a disk.
const LONGEST_TURN: Duration = Duration::from_millis(5);

/// Runs `call` here. Meanwhile other threads run the other tasks of this one, if its runtime has several threads.
#[expect(clippy::expect_used, reason = "the closure has run once")]
pub fn may_block<T>(call: impl FnOnce() -> T) -> T {
    let mut call = Some(call);
    let mut result = None;
    // Through `dyn`, so that the runtime's code is compiled once for all callers.
    hand_over_and_run(&mut || result = call.take().map(|call| call()));

    result.expect("the call has run")
}

fn hand_over_and_run(call: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        // Outside a task, nobody else needs this thread.
        Ok(RuntimeFlavor::MultiThread) if tokio::task::try_id().is_some() => tokio::task::block_in_place(call),
        _ => call(),
    }
}

/// A mutex whose holder may wait for a disk, rarely. Those who wait for it then hold up no other tasks.
#[derive(Debug, Default)]
pub struct SlowMutex<T>(Mutex<T>);

impl<T> SlowMutex<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(LONGEST_TURN).unwrap_or_else(|| may_block(|| self.0.lock()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, mpsc};

    #[test]
    fn tasks_that_wait_for_a_slow_mutex_hold_up_no_others() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let mutex = Arc::new(SlowMutex::new(()));
        let held = mutex.lock();
        let (sender, receiver) = mpsc::channel();
        for _ in 0..3 {
            let (mutex, sender) = (Arc::clone(&mutex), sender.clone());
            runtime.spawn(async move {
                sender.send(()).unwrap();
                drop(mutex.lock());
            });
            receiver.recv_timeout(Duration::from_secs(60)).expect("the only worker waits for the mutex");
        }
        drop(held);
    }
}
