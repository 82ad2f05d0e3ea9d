//! Frees disk space: moves live runs out of files that are mostly dead, and keeps a reserve for a full disk.

pub(super) mod adoption;
pub(super) mod move_jobs;
pub(super) mod mover;
pub(super) mod relocation;
#[cfg(test)]
pub(crate) mod space_tests;
pub mod spare;
pub(super) mod victims;
