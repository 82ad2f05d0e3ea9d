//! Tasks that a node cannot do without.
//!
//! A panic ends only its own task, and tokio can panic if it cannot create a thread. Without the task that applies the
//! metadata, a broker would delete by an old retention, admit by old ACLs, and acknowledge writes as a former leader.
//! So the process ends, which is as safe as a kill. A request, an upload or a compaction is not vital: it fails alone.

use futures_util::FutureExt;
use parking_lot::Mutex;
use std::io;
use std::panic::{self, AssertUnwindSafe, resume_unwind};
use tokio::runtime::{Builder, Runtime};

use super::task::JoinSet;

static EXIT: Mutex<Option<fn() -> !>> = Mutex::new(None);

/// While this exists, a panic in a [`vital`] task ends the process. A program that only embeds a node has none.
pub struct ExitOnPanic(());

impl ExitOnPanic {
    pub fn with(exit: fn() -> !) -> Self {
        *EXIT.lock() = Some(exit);
        Self(())
    }
}

impl Drop for ExitOnPanic {
    fn drop(&mut self) {
        *EXIT.lock() = None;
    }
}

/// The task may end or be cancelled, but it must not panic.
pub fn vital<F: Future>(task: F) -> impl Future<Output = F::Output> {
    AssertUnwindSafe(task).catch_unwind().map(|ended| {
        ended.unwrap_or_else(|panic| match *EXIT.lock() {
            Some(exit) => exit(),
            None => resume_unwind(panic),
        })
    })
}

/// If a worker cannot be created, tokio panics, and then waits for the other workers for ever. So this exits at once.
///
/// # Errors
/// As [`Builder::build`].
pub fn start_runtime(builder: &mut Builder) -> io::Result<Runtime> {
    let Some(exit) = *EXIT.lock() else { return builder.build() };

    let usual_hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        tracing::error!("{panic}");
        exit()
    }));
    let runtime = builder.build();
    panic::set_hook(usual_hook);
    runtime
}

/// [`vital`] tasks that are cancelled when this is dropped.
#[derive(Default)]
pub struct VitalTasks(JoinSet<()>);

impl VitalTasks {
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(vital(task));
    }

    pub fn abort_all(&mut self) {
        self.0.abort_all();
    }
}
