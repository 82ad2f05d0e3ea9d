//! The bytes of record files: how write groups are laid out, checked and read back.

pub(super) mod checksum;
pub mod dump;
pub(super) mod far_copy;
pub(super) mod flip;
pub mod loose_file;
pub(super) mod new_file;
pub(super) mod record_file;
pub(super) mod segment;
pub(super) mod walk;
pub(super) mod write_group;
