//! Ctrl-C and SIGTERM: long-running tools stop cleanly, with the exit code that shells expect.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::signal::unix::{SignalKind, signal};

use crate::Fault;

/// The exit code after SIGINT (128 + 2).
const INTERRUPTED: u8 = 130;
/// The exit code after SIGTERM (128 + 15).
const TERMINATED: u8 = 143;

/// Whether a signal arrived.
#[derive(Clone, Default)]
pub struct Interrupt {
    code: Arc<AtomicU8>,
}

impl Interrupt {
    /// Starts to listen. Calls `on_signal` at the first signal, on a separate thread. The second signal ends the process at
    /// once.
    ///
    /// # Errors
    /// If the system cannot install the handler or start a thread.
    pub fn listen(on_signal: impl FnOnce() + Send + 'static) -> Result<Self, Fault> {
        let interrupt = Self::default();
        let code = interrupt.code.clone();
        let wrong = |error: std::io::Error| Fault::thrown(format!("cannot listen for signals: {error}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().map_err(wrong)?;
        let (mut interrupts, mut terminations) = {
            let _inside = runtime.enter();
            (signal(SignalKind::interrupt()).map_err(wrong)?, signal(SignalKind::terminate()).map_err(wrong)?)
        };
        let listening = move || {
            runtime.block_on(async move {
                let mut on_signal = Some(on_signal);
                loop {
                    let came = tokio::select! {
                        _ = interrupts.recv() => INTERRUPTED,
                        _ = terminations.recv() => TERMINATED,
                    };
                    code.store(came, Ordering::SeqCst);
                    match on_signal.take() {
                        Some(on_signal) => on_signal(),
                        None => std::process::exit(i32::from(came)),
                    }
                }
            });
        };
        std::thread::Builder::new().name("signals".into()).spawn(listening).map_err(wrong)?;
        Ok(interrupt)
    }

    /// As [`Self::listen`], for a tool whose main thread waits for input: calls `on_signal`, then ends the process.
    pub fn listen_and_end(on_signal: impl FnOnce() + Send + 'static) -> Result<Self, Fault> {
        let interrupt = Arc::new(std::sync::OnceLock::<Self>::new());
        let own = interrupt.clone();
        let listening = Self::listen(move || {
            on_signal();
            let code = own.get().and_then(Self::code).unwrap_or(INTERRUPTED);
            std::process::exit(i32::from(code));
        })?;
        let _ = interrupt.set(listening.clone());
        Ok(listening)
    }

    /// The exit code if a signal arrived.
    pub fn code(&self) -> Option<u8> {
        Some(self.code.load(Ordering::SeqCst)).filter(|code| *code != 0)
    }

    pub fn is_set(&self) -> bool {
        self.code().is_some()
    }
}
