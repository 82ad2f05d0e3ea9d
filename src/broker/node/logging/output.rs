//! Writes the log on a thread of its own, so that a pipe that nobody reads stops nothing else.
//!
//! While the reader keeps up, whoever logs waits until the line is written, so a crash loses none. Otherwise lines wait in
//! memory. When that is full, they are dropped and counted.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

const MOST_QUEUED_BYTES: usize = 1024 * 1024;
/// If a line takes longer, nobody waits for [`NO_WAITING`].
const LINE_WAIT: Duration = Duration::from_millis(10);
const NO_WAITING: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Output {
    state: Mutex<State>,
    has_lines: Condvar,
    is_drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// With the line that is being written.
    queued_bytes: usize,
    dropped_lines: u64,
    /// When a line last took longer than [`LINE_WAIT`].
    slow_at: Option<Instant>,
}

impl Output {
    pub fn start(sink: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let output = Arc::new(Self::default());
        let for_thread = Arc::clone(&output);
        std::thread::Builder::new().name("log".into()).spawn(move || for_thread.serve(sink))?;
        Ok(output)
    }

    pub fn dropped_lines(&self) -> u64 {
        self.state.lock().dropped_lines
    }

    /// Waits until all lines are written, at most for `limit`.
    pub fn drain(&self, limit: Duration) {
        self.is_drained.wait_while_for(&mut self.state.lock(), |state| state.queued_bytes > 0, limit);
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.queued_bytes >= MOST_QUEUED_BYTES {
            state.dropped_lines += 1;
            return;
        }

        let keeps_up = state.queued_bytes == 0 && state.slow_at.is_none_or(|at| at.elapsed() >= NO_WAITING);
        state.queued_bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.has_lines.notify_one();

        if keeps_up && self.is_drained.wait_for(&mut state, LINE_WAIT).timed_out() {
            state.slow_at = Some(Instant::now());
        }
    }

    fn serve(&self, mut sink: impl Write) {
        let mut reported_lines = 0;
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                self.is_drained.notify_all();
                self.has_lines.wait(&mut state);
                continue;
            };

            let is_written = MutexGuard::unlocked(&mut state, || write_line(&mut sink, &line)).is_ok();
            state.dropped_lines += u64::from(!is_written);

            let lines = state.dropped_lines - reported_lines;
            if lines > 0 && is_written && state.queued_bytes < MOST_QUEUED_BYTES / 2 {
                reported_lines = state.dropped_lines;
                MutexGuard::unlocked(&mut state, || {
                    tracing::warn!(lines, "log lines were dropped, because standard output did not take them");
                });
            }
            state.queued_bytes -= line.len();
        }
    }
}

/// As `write_all`, but also for a pipe that its other user has made non-blocking.
fn write_line(sink: &mut impl Write, mut rest: &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        match sink.write(rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(written) => rest = rest.get(written..).unwrap_or_default(),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                std::thread::sleep(LINE_WAIT);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The subscriber passes each line in one call.
impl Write for &Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn each_line_is_written_whole_or_counted() {
        const LINES: usize = 5000;
        let (reader, writer) = io::pipe().unwrap();
        let output = Output::start(writer).unwrap();
        for number in 0..LINES {
            output.push(format!("{number:0999}\n").as_bytes());
        }

        let dropped = output.dropped_lines() as usize;
        assert!(dropped > 0);
        let lines = BufReader::new(reader).lines().take(LINES - dropped);
        let numbers: Vec<usize> = lines.map(|line| line.unwrap().parse().unwrap()).collect();
        assert!(numbers.is_sorted());

        output.drain(Duration::from_secs(60));
        output.push(b"the reader has ended\n");
        output.drain(Duration::from_secs(60));
        assert_eq!(output.dropped_lines() as usize, dropped + 1);
    }
}
