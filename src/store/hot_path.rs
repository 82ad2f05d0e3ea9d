//! What `benches/hot_paths` measures in the store. Nothing else may use it.

use super::Write;
use super::format::record_file::{FILE_HEADER_BYTES, Seed};
use super::format::write_group::{GroupBuilder, GroupPlace, lay_out};
use super::io::group_memory::Room;

/// Makes a write group as the writer does, up to the bytes of its one positional write. Returns how many bytes that are.
pub fn group_bytes(writes: Vec<Write>) -> usize {
    let mut builder = GroupBuilder::default();
    writes.into_iter().for_each(|write| builder.add(write));
    let place = GroupPlace {
        seed: Seed { file_id: 7, salt: 0x5eed },
        position: FILE_HEADER_BYTES as u64,
        sequence: 1,
        synced_through: 0,
        previous_crc: 0,
    };
    lay_out(&mut builder.take(), place, Room::alone).bytes.len()
}
