//! A tool's table of options, and what is made from it: parsers, help, completions and man pages.

pub mod argparse;
pub mod completions;
pub mod help;
pub mod jopt;
pub mod man;
pub mod options;
