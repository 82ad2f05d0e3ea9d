//! Metrics of this process from the operating system: memory, CPU time, file descriptors. Empty if there is no /proc.

use super::scrape::Scrape;
use super::table;
use std::fs;

pub(super) fn collect(scrape: &mut Scrape) {
    scrape.set(&table::BUILD_INFO, &[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        // This includes the directory that is being read.
        scrape.set(&table::PROCESS_OPEN_FDS, &[], open.count().saturating_sub(1) as f64);
    }
    if let Some(limit) = max_fds() {
        scrape.set(&table::PROCESS_MAX_FDS, &[], limit);
    }
    // The file says kB, but means KiB.
    for (line, metric, unit) in [
        ("VmRSS:", &table::PROCESS_RESIDENT_MEMORY_BYTES, 1024.0),
        ("VmSize:", &table::PROCESS_VIRTUAL_MEMORY_BYTES, 1024.0),
        ("Threads:", &table::PROCESS_THREADS, 1.0),
    ] {
        if let Some(value) = number("/proc/self/status", line) {
            scrape.set(metric, &[], value * unit);
        }
    }
    // Bytes that reached the disks, without caches (as Kafka's LinuxIoMetricsCollector).
    for (line, metric) in [("read_bytes:", &table::DISK_READ_BYTES), ("write_bytes:", &table::DISK_WRITE_BYTES)] {
        if let Some(value) = number("/proc/self/io", line) {
            scrape.set(metric, &[], value);
        }
    }
    if let Some((cpu_seconds, started_seconds)) = times() {
        scrape.set(&table::PROCESS_CPU_SECONDS, &[], cpu_seconds);
        scrape.set(&table::PROCESS_START_TIME_SECONDS, &[], started_seconds);
    }
}

fn max_fds() -> Option<f64> {
    let limits = fs::read_to_string("/proc/self/limits").ok()?;
    let line = limits.lines().find(|line| line.starts_with("Max open files"))?;
    line.split_whitespace().nth(3)?.parse().ok()
}

/// The number after a word at the start of a line.
fn number(path: &str, word: &str) -> Option<f64> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().find(|line| line.starts_with(word))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// CPU seconds of the process, and its start time in seconds since 1970.
fn times() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The program's name is in parentheses and may contain anything. Numbers follow it; the first is the state.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = |index: usize| fields.get(index)?.parse::<f64>().ok();
    let ticks_per_second = rustix::param::clock_ticks_per_second() as f64;
    let system = fs::read_to_string("/proc/stat").ok()?;
    let booted: f64 = system.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()?;
    Some(((ticks(11)? + ticks(12)?) / ticks_per_second, booted + ticks(19)? / ticks_per_second))
}
