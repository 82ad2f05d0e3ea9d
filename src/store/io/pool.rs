//! The store's own threads for work that blocks: reads of record files and of the index, and direct writes.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::sync::oneshot;

use crate::{BoxFuture, StoreError};

pub(crate) type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct PoolState {
    jobs: VecDeque<Job>,
    idle: usize,
    threads: Vec<JoinHandle<()>>,
    closed: bool,
}

/// Threads for calls that block. They start when they are first needed.
#[derive(Clone)]
pub(crate) struct IoPool {
    name: &'static str,
    state: Arc<(Mutex<PoolState>, Condvar)>,
    most_threads: usize,
}

impl IoPool {
    pub(crate) fn new(name: &'static str, most_threads: usize) -> Self {
        IoPool { name, state: Arc::default(), most_threads: most_threads.max(1) }
    }

    /// Runs `job` on a thread of the pool and returns its result.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> BoxFuture<Result<T, StoreError>> {
        let (job, result) = with_result(|| (job(), None::<fn()>));
        let started = self.start(job);
        Box::pin(async move { started.map(|()| result)?.await })
    }

    /// Like [`Self::run`], but no thread is woken before the caller waits for one of its jobs. A thread would end a short job before the next one is queued, and have to be
    /// woken for each. `job` may also return more work, which runs after the result was sent.
    pub(crate) fn queue<T: Send + 'static, N: FnOnce()>(
        &self,
        job: impl FnOnce() -> (Result<T, StoreError>, Option<N>) + Send + 'static,
    ) -> BoxFuture<Result<T, StoreError>> {
        let (job, result) = with_result(job);
        let (queued, pool) = (self.push(job).map(drop), self.clone());
        Box::pin(async move {
            queued.and_then(|()| pool.wake(&mut pool.state.0.lock(), usize::MAX))?;
            result.await
        })
    }

    /// Lets a thread of the pool run `job`.
    pub(crate) fn start(&self, job: Job) -> Result<(), StoreError> {
        let mut state = self.push(job)?;
        self.wake(&mut state, 1).inspect_err(|_| drop(state.jobs.pop_back()))
    }

    fn push(&self, job: Job) -> Result<MutexGuard<'_, PoolState>, StoreError> {
        let mut state = self.state.0.lock();
        if state.closed {
            return Err(StoreError::Closed);
        }
        state.jobs.push_back(job);
        Ok(state)
    }

    /// Wakes or starts a thread for each of up to `most_jobs` jobs, as far as there may be threads. Fails if there is none at all.
    fn wake(&self, state: &mut PoolState, most_jobs: usize) -> Result<(), StoreError> {
        if state.closed {
            return Ok(());
        }
        let missing = state.jobs.len().saturating_sub(state.idle).min(self.most_threads - state.threads.len());
        for _ in 0..missing.min(most_jobs) {
            let shared = self.state.clone();
            match std::thread::Builder::new().name(self.name.into()).spawn(move || serve(&shared)) {
                Ok(thread) => state.threads.push(thread),
                Err(error) if state.threads.is_empty() => {
                    return Err(StoreError::Io { file: format!("{} thread", self.name), what: error.to_string() });
                }
                Err(_) => break,
            }
        }
        for _ in 0..state.jobs.len().min(state.idle).min(most_jobs) {
            self.state.1.notify_one();
        }
        Ok(())
    }

    /// Finishes the queued jobs and ends the threads.
    pub(crate) fn stop(&self) {
        let threads = {
            let mut state = self.state.0.lock();
            state.closed = true;
            if state.threads.is_empty() {
                // Nobody has waited for them yet.
                state.jobs.clear();
            }
            std::mem::take(&mut state.threads)
        };
        self.state.1.notify_all();
        let own = std::thread::current().id();
        for thread in threads.into_iter().filter(|thread| thread.thread().id() != own) {
            let _ = thread.join();
        }
    }
}

/// A job that sends the result of `job`, and then does what that has left to do.
fn with_result<T: Send + 'static, N: FnOnce()>(
    job: impl FnOnce() -> (Result<T, StoreError>, Option<N>) + Send + 'static,
) -> (Job, impl Future<Output = Result<T, StoreError>> + Send + 'static) {
    let (sender, receiver) = oneshot::channel();
    let job: Job = Box::new(move || {
        let (result, then) = job();
        // The caller may have stopped waiting.
        let _ = sender.send(result);
        if let Some(then) = then {
            then();
        }
    });
    (job, async move { receiver.await.unwrap_or(Err(StoreError::Closed)) })
}

fn serve(shared: &(Mutex<PoolState>, Condvar)) {
    let (lock, wake) = shared;
    let mut state = lock.lock();
    loop {
        if let Some(job) = state.jobs.pop_front() {
            drop(state);
            // Without this, each panic would end one of the few threads.
            if catch_unwind(AssertUnwindSafe(job)).is_err() {
                tracing::error!("a read or write of the store has panicked; please report this");
            }
            state = lock.lock();
        } else if state.closed {
            return;
        } else {
            state.idle += 1;
            wake.wait(&mut state);
            state.idle -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;
    use crate::conformance::block_on;

    #[test]
    fn to_wait_for_one_queued_job_starts_all() {
        let (pool, all_run) = (IoPool::new("test", 3), Arc::new(Barrier::new(3)));
        // The first time, threads are started. The second time, they are woken.
        for _ in 0..2 {
            let [_dropped, _never_awaited, last] = [(); 3].map(|()| {
                let all_run = all_run.clone();
                pool.queue(move || (Ok(all_run.wait()), None::<fn()>))
            });
            assert!(block_on(last).is_ok());
        }
        pool.stop();
    }

    #[test]
    fn a_job_that_is_queued_before_a_stop_gets_an_answer() {
        let pool = IoPool::new("test", 3);
        let queued = pool.queue(|| (Ok(()), None::<fn()>));
        pool.stop();
        assert_eq!(block_on(queued), Err(StoreError::Closed));
    }
}
