//! The signals that stop a node, and the way to exit at once.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Threads that do not wait for a disk end much sooner.
const THREADS_END_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Came {
    pub(super) name: &'static str,
    number: i32,
}

impl Signals {
    /// After this call, the signals no longer end the process by themselves.
    pub(super) fn listen() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    pub(super) async fn next(&mut self) -> Came {
        let (name, kind) = tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", SignalKind::terminate()),
            _ = self.interrupt.recv() => ("SIGINT", SignalKind::interrupt()),
        };
        Came { name, number: kind.as_raw_value() }
    }
}

impl Came {
    /// Ends the process at once, with the exit code that shells use for the signal. Not with `std::process::exit`,
    /// which would destroy data that RocksDB's threads still use.
    pub(super) fn leave(self) -> ! {
        super::logging::flush();
        signal_hook::low_level::exit(128 + self.number)
    }
}

/// Exits as [`Came::leave`] does, with the code of a failure. It leaves no mark of a clean stop.
pub(super) fn leave_after_panic() -> ! {
    tracing::error!(
        "the node cannot go on after this panic: exiting at once; the next start recovers. If it could not create a thread, raise the limit of processes (ulimit -u, or the container's pids limit)"
    );
    super::logging::flush();
    signal_hook::low_level::exit(1)
}

/// Ends the process unless it is dropped soon. It is for the time after a clean stop, when only threads are left to end.
pub(super) struct ExitDeadline {
    _cancel: Sender<()>,
}

impl ExitDeadline {
    pub(super) fn start() -> Self {
        let (cancel, cancelled) = mpsc::channel();
        let watch = move || {
            if cancelled.recv_timeout(THREADS_END_WITHIN) == Err(RecvTimeoutError::Timeout) {
                tracing::warn!(
                    "a thread has not ended after the stop, perhaps in a read of a disk; exiting without it"
                );
                super::logging::flush();
                signal_hook::low_level::exit(0);
            }
        };
        // Without this thread, the process only waits longer.
        let _ = std::thread::Builder::new().name("exit-deadline".into()).spawn(watch);
        Self { _cancel: cancel }
    }
}
