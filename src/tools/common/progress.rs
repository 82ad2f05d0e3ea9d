//! Shows the progress of long work: one line on standard error that is overwritten. Only if standard error is a
//! terminal, and the tool does not use it for other output.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// Shorter work shows no progress.
const FIRST: Duration = Duration::from_secs(1);
const BETWEEN: Duration = Duration::from_millis(500);

pub struct Progress {
    line: Option<Box<dyn Write + Send>>,
    next_at: Instant,
    is_shown: bool,
}

impl Progress {
    /// `is_in_use`: the tool reads from the terminal, or writes its result there.
    pub fn new(is_in_use: bool) -> Self {
        let line = (!is_in_use && io::stderr().is_terminal()).then(|| Box::new(io::stderr()) as Box<dyn Write + Send>);
        Self { line, next_at: Instant::now() + FIRST, is_shown: false }
    }

    /// Prints the text if it is time. The cursor returns to the start of the line, so a warning overwrites it.
    pub fn show(&mut self, text: impl FnOnce() -> String) {
        let Some(line) = &mut self.line else { return };
        let now = Instant::now();
        if now >= self.next_at {
            self.next_at = now + BETWEEN;
            self.is_shown = true;
            let _ = write!(line, "{}\x1b[K\r", text()).and_then(|()| line.flush());
        }
    }

    pub(crate) fn end(&mut self) {
        if let (Some(line), true) = (&mut self.line, std::mem::take(&mut self.is_shown)) {
            let _ = write!(line, "\x1b[K").and_then(|()| line.flush());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Written;

    #[test]
    fn a_line_is_written_over_when_it_is_time_and_cleared_at_the_end() {
        let written = Written::default();
        let mut progress = Progress { line: Some(Box::new(written.clone())), next_at: Instant::now(), is_shown: false };
        progress.show(|| "1 record".to_owned());
        progress.show(|| "2 records".to_owned());
        progress.next_at = Instant::now();
        progress.show(|| "3 records".to_owned());
        drop(progress);
        assert_eq!(written.text(), "1 record\u{1b}[K\r3 records\u{1b}[K\r\u{1b}[K");
        let written = Written::default();
        let mut short =
            Progress { line: Some(Box::new(written.clone())), next_at: Instant::now() + FIRST, is_shown: false };
        short.show(|| "1 record".to_owned());
        drop(short);
        assert_eq!(written.text(), "");
    }
}
