//! Brokers for the tests: one inside this process, and the built program for tests of the process itself.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use ottla::EmbeddedBroker;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use crate::client::Client;
use crate::{PATIENCE, eventually};

/// A broker in this process. Stopped when dropped.
pub struct Embedded {
    broker: Option<EmbeddedBroker>,
    runtime: Runtime,
}

impl Embedded {
    pub fn start(overrides: &[(&str, &str)]) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let broker = runtime.block_on(EmbeddedBroker::start_with(overrides)).unwrap();
        Self { broker: Some(broker), runtime }
    }

    pub fn address(&self) -> &str {
        self.broker.as_ref().unwrap().bootstrap()
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address())
    }
}

/// Without the stop, the last test's broker closes RocksDB while the process exits, which aborts it.
impl Drop for Embedded {
    fn drop(&mut self) {
        if let Some(broker) = self.broker.take() {
            self.runtime.block_on(broker.stop());
        }
    }
}

/// The built program. The caller owns its folder, so it can be killed and started again. Killed when dropped.
pub struct Process {
    child: Child,
    address: String,
    output: Arc<Mutex<String>>,
}

/// Why the program did not start.
#[derive(Debug)]
pub struct Refusal {
    pub code: Option<i32>,
    pub output: String,
}

/// The program without environment variables that would configure it.
pub fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KAFKA_") || name.to_string_lossy().starts_with("OTTLA_") {
            command.env_remove(name);
        }
    }
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A free port of the loopback address. The system does not give it to outgoing connections, as it does with those from 32768 on. So a broker that starts again
/// gets it back.
pub fn free_port() -> u16 {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = std::process::id().wrapping_mul(101).wrapping_add(TRIED.fetch_add(1, Ordering::Relaxed));
        let port = 20_000 + (number % 9_000) as u16;
        if std::net::TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// `ottla serve` with this data folder, on a port that it chooses.
pub fn serve(folder: &Path, overrides: &[(&str, &str)]) -> Command {
    let mut command = command(&["serve"]);
    let folder = folder.to_str().unwrap();
    let defaults = [
        ("log.dirs", folder),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("metrics.address", ""),
        ("offsets.topic.num.partitions", "2"),
        // Tests use old timestamps.
        ("log.retention.ms", "-1"),
        ("group.initial.rebalance.delay.ms", "0"),
    ];
    for (name, value) in defaults.iter().chain(overrides) {
        command.arg("--override").arg(format!("{name}={value}"));
    }
    command
}

impl Process {
    /// Starts the program and waits until it is ready.
    pub fn start(folder: &Path, overrides: &[(&str, &str)]) -> Self {
        Self::try_start(folder, overrides).unwrap_or_else(|refusal| panic!("the broker did not start: {refusal:?}"))
    }

    pub fn try_start(folder: &Path, overrides: &[(&str, &str)]) -> Result<Self, Refusal> {
        Self::try_spawn(serve(folder, overrides))
    }

    /// Runs a command that starts the program, and waits until that is ready.
    pub fn try_spawn(mut command: Command) -> Result<Self, Refusal> {
        let mut child = command.spawn().unwrap();
        let output = Arc::new(Mutex::new(String::new()));
        let ready = gather(child.stdout.take().unwrap(), Arc::clone(&output), true);
        let failed = gather(child.stderr.take().unwrap(), Arc::clone(&output), false);
        match ready.recv_timeout(PATIENCE) {
            Ok(address) => Ok(Self { child, address, output }),
            Err(_) => {
                let _ = child.kill();
                let status = child.wait().unwrap();
                // Wait for the end of the pipe, so that the output is complete.
                let _ = failed.recv_timeout(PATIENCE);
                let output = output.lock().clone();
                Err(Refusal { code: status.code(), output })
            }
        }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The output so far, from both streams.
    pub fn output(&self) -> String {
        self.output.lock().clone()
    }

    /// `kill -9`.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM. Returns the exit status and the time until the end.
    pub fn terminate(mut self) -> (ExitStatus, Duration) {
        let began = Instant::now();
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
        let status = eventually("the broker ends after SIGTERM", || self.child.try_wait().unwrap());
        (status, began.elapsed())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Collects a stream's output. Sends the address from the line that says "ready". The channel closes when the stream
/// ends.
fn gather(stream: impl Read + Send + 'static, output: Arc<Mutex<String>>, wants_ready: bool) -> Receiver<String> {
    let (send, receive) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if wants_ready && line.contains(" ready ") {
                let behind = ["\"PLAINTEXT\": ", "\"SASL_SSL\": "].iter().find_map(|name| line.split(name).nth(1));
                let address = behind.and_then(|rest| rest.split(['}', ',']).next());
                if let Some(address) = address {
                    let _ = send.send(address.trim().to_owned());
                }
            }
            let mut output = output.lock();
            output.push_str(&line);
            output.push('\n');
        }
    });
    receive
}
