//! CPU time and memory of processes, from `/proc`.

use rustix::param::clock_ticks_per_second;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::fs;
use std::io;

use super::BenchError;

/// CPU time and memory during the measured time.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Usage {
    pub cpu_user_s: f64,
    pub cpu_system_s: f64,
    pub rss_bytes: u64,
    /// The maximum since the process started, not only during the measured time.
    pub peak_rss_bytes: u64,
}

/// The CPU time before the measured time.
pub struct Watch {
    broker: Option<(u32, (f64, f64))>,
    own: (f64, f64),
}

impl Watch {
    /// Starts measuring.
    ///
    /// # Errors
    /// [`BenchError::Process`].
    pub fn start(broker: Option<u32>) -> Result<Self, BenchError> {
        let broker = broker.map(|pid| Ok::<_, BenchError>((pid, cpu_s(pid)?))).transpose()?;
        Ok(Self { broker, own: cpu_s(std::process::id())? })
    }

    /// Stops measuring. Returns the usage of the broker and of this process.
    ///
    /// # Errors
    /// [`BenchError::Process`].
    pub fn stop(&self) -> Result<(Option<Usage>, Usage), BenchError> {
        let broker = self.broker.map(|(pid, before)| usage(pid, before)).transpose()?;
        Ok((broker, usage(std::process::id(), self.own)?))
    }
}

/// The CPU time of the calling thread since it began, and the memory of its process.
///
/// # Errors
/// [`BenchError::Process`].
pub fn of_this_thread() -> Result<Usage, BenchError> {
    let process = usage(std::process::id(), (0.0, 0.0))?;
    // `/proc` counts in ticks, which are too long for one thread. So it only says how the exact time is divided.
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let cpu_s = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
    let cpu_user_s = cpu_s * process.cpu_user_s / (process.cpu_user_s + process.cpu_system_s).max(f64::MIN_POSITIVE);
    Ok(Usage { cpu_user_s, cpu_system_s: cpu_s - cpu_user_s, ..process })
}

fn usage(pid: u32, before: (f64, f64)) -> Result<Usage, BenchError> {
    let (user_s, system_s) = cpu_s(pid)?;
    let status = read(pid, "status")?;
    let memory = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim_start_matches(':').trim().trim_end_matches(" kB").parse::<u64>().ok()? * 1024)
    };
    Ok(Usage {
        cpu_user_s: user_s - before.0,
        cpu_system_s: system_s - before.1,
        rss_bytes: memory("VmRSS").unwrap_or(0),
        peak_rss_bytes: memory("VmHWM").unwrap_or(0),
    })
}

/// CPU seconds in user mode and in the kernel since the process started.
fn cpu_s(pid: u32) -> Result<(f64, f64), BenchError> {
    let stat = read(pid, "stat")?;
    // The name in parentheses may contain anything.
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let field = |at: usize| fields.get(at).and_then(|text| text.parse::<u64>().ok());
    match (field(11), field(12)) {
        (Some(user), Some(system)) => {
            let per_second = clock_ticks_per_second() as f64;
            Ok((user as f64 / per_second, system as f64 / per_second))
        }
        _ => Err(BenchError::Process { pid, source: io::Error::other(format!("/proc/{pid}/stat reads {stat:?}")) }),
    }
}

fn read(pid: u32, file: &str) -> Result<String, BenchError> {
    fs::read_to_string(format!("/proc/{pid}/{file}")).map_err(|source| BenchError::Process { pid, source })
}

/// Open files in addition to connections.
const OTHER_FILES: u64 = 128;

/// Raises the limit of open files for this many connections.
///
/// # Errors
/// [`BenchError::Wrong`] if the system does not allow it.
pub fn more_files(connections: u64) -> Result<(), BenchError> {
    let needed = connections + OTHER_FILES;
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    let current = limit.maximum.map_or(needed, |maximum| maximum.min(needed));
    let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(current), maximum: limit.maximum });
    match raised {
        Ok(()) if current >= needed => Ok(()),
        _ => Err(BenchError::Wrong(format!(
            "the limit of open files is {current}, but this run needs {needed}: raise it with ulimit -n {needed}"
        ))),
    }
}
