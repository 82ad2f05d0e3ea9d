//! The `ottla` command.

use git_version::git_version;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The version and the commit. Without git, for example in an unpacked archive, only the version.
///
/// The macro reads the commit when the compiler comes here. So after a commit, only this file is compiled again.
const VERSION: &str = git_version!(
    args = ["--always", "--exclude=*", "--abbrev=10", "--dirty=-modified"],
    prefix = concat!(env!("CARGO_PKG_VERSION"), " ("),
    suffix = ")",
    cargo_prefix = ""
);

fn main() -> ExitCode {
    ottla::run(VERSION)
}
