//! The threads that talk to the bucket.

use rustix::process::{getpriority_process, setpriority_process};
use std::io;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::types::vital::start_runtime;

/// Such a thread gets a quarter of a busy core. With less, uploads would fall behind the producers.
const NICENESS: i32 = 5;
/// With one thread, readers would wait while it hashes a segment.
const MIN_THREADS: usize = 2;
const MAX_THREADS: usize = 4;

pub(super) struct Threads {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl Threads {
    pub fn start() -> io::Result<Arc<Self>> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let priority = getpriority_process(None).unwrap_or(0) + NICENESS;
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads((cores / 4).clamp(MIN_THREADS, MAX_THREADS))
            .thread_name("ottla-bucket")
            // On Linux, each thread has its own priority. Where a sandbox refuses, the usual one will do.
            .on_thread_start(move || setpriority_process(None, priority).unwrap_or_default())
            .enable_all();
        let runtime = start_runtime(&mut builder)?;
        Ok(Arc::new(Self { handle: runtime.handle().clone(), runtime: Some(runtime) }))
    }

    pub fn spawn<T: Send + 'static>(self: &Arc<Self>, work: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task { handle: self.handle.spawn(work), _threads: Arc::clone(self) }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A call to a network drive may never return.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Dropping it ends the work, which frees its memory.
pub(super) struct Task<T> {
    handle: JoinHandle<T>,
    _threads: Arc<Threads>,
}

impl<T> Task<T> {
    /// `None` if the work has panicked.
    pub async fn result(mut self) -> Option<T> {
        (&mut self.handle).await.ok()
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.handle.abort();
    }
}
