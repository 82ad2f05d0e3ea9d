//! CRC-32C, the checksum of record batches and of the store's files.

use crc_fast::{CrcAlgorithm, Digest};

pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// The checksum up to the end of `bytes`, if `before` is the one up to their start.
pub fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier versions wrote their files with the other library.
    #[test]
    fn another_library_agrees_at_any_length_and_address() {
        let all: Vec<u8> = (0..200_000_u32).map(|at| (at.wrapping_mul(0x9E37_79B9) >> 24) as u8).collect();
        for length in (0..1_100).chain([4_096, 16_383, 131_073]) {
            for start in [0, 1, 7, 21, 63] {
                let bytes = &all[start..start + length];
                assert_eq!(crc32c(bytes), ::crc32c::crc32c(bytes), "{length} bytes from {start}");
                for before in [0, 0xDEAD_BEEF, u32::MAX] {
                    assert_eq!(crc32c_append(before, bytes), ::crc32c::crc32c_append(before, bytes));
                }
            }
        }
    }
}
