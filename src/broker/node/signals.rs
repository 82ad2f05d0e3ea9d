//! The signals that stop a node, and the way to exit at once.

use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};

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
