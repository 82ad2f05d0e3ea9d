//! The way of a write: the queue, the writer's thread, and how groups reach their file.

pub(crate) mod accepted_offsets;
pub(super) mod backlog;
mod burst;
pub(super) mod end_mark;
pub(super) mod file_manager;
mod in_flight;
pub(super) mod queue;
pub(super) mod spool;
mod way;
pub(super) mod writer;
