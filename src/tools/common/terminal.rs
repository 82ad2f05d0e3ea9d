//! The output of a tool. Standard output is buffered, and flushed before each line on standard error, so the two keep
//! their order. As in Java's tools, a closed output is not an error.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};

pub struct Terminal {
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
}

impl Terminal {
    /// For the process's own output.
    pub fn standard() -> Self {
        Self { out: Box::new(BufWriter::with_capacity(1 << 16, io::stdout())), err: Box::new(io::stderr()) }
    }

    /// For tests.
    #[cfg(test)]
    pub fn of(out: Box<dyn Write + Send>, err: Box<dyn Write + Send>) -> Self {
        Self { out, err }
    }

    pub fn print(&mut self, text: impl Display) {
        let _ = write!(self.out, "{text}");
    }

    pub fn line(&mut self, text: impl Display) {
        let _ = writeln!(self.out, "{text}");
    }

    /// The width of a column is that of its widest cell. A tab follows each cell (`ToolsUtils.prettyPrintTable`).
    pub fn table<const COLUMNS: usize>(&mut self, rows: &[[String; COLUMNS]]) {
        let mut widths = [0; COLUMNS];
        for row in rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        for row in rows {
            let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}\t"));
            self.line(cells.collect::<String>());
        }
    }

    /// Standard output itself, for tools that must notice when it is closed.
    pub fn out(&mut self) -> &mut (dyn Write + Send) {
        &mut *self.out
    }

    /// Prints a line to standard error.
    pub fn error(&mut self, text: impl Display) {
        self.flush();
        let _ = writeln!(self.err, "{text}");
        let _ = self.err.flush();
    }

    /// Prints text to standard error, without a newline.
    pub fn error_text(&mut self, text: impl Display) {
        self.flush();
        let _ = write!(self.err, "{text}");
        let _ = self.err.flush();
    }

    pub fn flush(&mut self) {
        let _ = self.out.flush();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.flush();
    }
}
