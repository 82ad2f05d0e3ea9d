//! Finds a flipped bit in the header or the directory of a write group, by the checksum that shows it.

use super::record_file::{GROUP_HEADER_BYTES, GroupHeader, Seed, one_byte_earlier};
use super::walk::Walked;
use crate::StoreError;

/// Other damage looks like a flipped bit by chance, once in 2^32 for each bit of the directory. So a long directory
/// stays broken.
const LONGEST_DIRECTORY_BYTES: usize = 64 * 1024;

/// The bits that are wrong in one byte of a group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Flip {
    /// From the beginning of the group.
    pub at: usize,
    bits: u8,
}

impl Flip {
    pub(crate) fn undo(self, group: &mut [u8]) {
        if let Some(byte) = group.get_mut(self.at) {
            *byte ^= self.bits;
        }
    }
}

/// Also returns the group's correct header.
pub(crate) fn find_flip(walked: &mut Walked, position: u64) -> Result<Option<(GroupHeader, Flip)>, StoreError> {
    let seed = walked.seed;
    let Some((header, _)) = walked.header(position)? else {
        return Ok(flip_in_header(walked.read(position, GROUP_HEADER_BYTES)?, seed, position));
    };
    if header.directory_bytes as usize > LONGEST_DIRECTORY_BYTES {
        return Ok(None);
    }

    let directory_position = GroupHeader::directory_position(position);
    let directory = walked.read(directory_position, header.directory_bytes as usize)?;
    let difference = seed.checksum(directory_position, directory) ^ header.directory_crc;
    Ok(flip_in_directory(difference, directory.len()).map(|flip| (header, flip)))
}

/// Tries every value of every byte. There are few, and the directory must confirm most fields.
pub(crate) fn flip_in_header(stored: &[u8], seed: Seed, position: u64) -> Option<(GroupHeader, Flip)> {
    let stored: &[u8; GROUP_HEADER_BYTES] =
        stored.first_chunk().filter(|_| GroupHeader::may_begin(stored, position))?;
    let mut flips = (0..GROUP_HEADER_BYTES).flat_map(|at| (1..=u8::MAX).map(move |bits| Flip { at, bits }));

    flips.find_map(|flip| {
        let mut tried = *stored;
        flip.undo(&mut tried);
        GroupHeader::decode(&tried, seed, position).map(|(header, _)| (header, flip))
    })
}

/// Runs the difference of the checksums backwards, to the byte at which it is a single bit.
fn flip_in_directory(mut difference: u32, directory_bytes: usize) -> Option<Flip> {
    (0..directory_bytes).rev().find_map(|at| {
        difference = one_byte_earlier(difference);
        let bits = u8::try_from(difference).ok().filter(|bits| bits.is_power_of_two())?;
        Some(Flip { at: GROUP_HEADER_BYTES + at, bits })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: Seed = Seed { file_id: 3, salt: 77 };

    fn found_after(flips: &[Flip]) -> Option<Flip> {
        let intact: Vec<u8> = (0..GROUP_HEADER_BYTES + 150).map(|at| (at * 7) as u8).collect();
        let mut damaged = intact.clone();
        for flip in flips {
            flip.undo(&mut damaged);
        }

        let checksum = |group: &[u8]| SEED.checksum(4160, &group[GROUP_HEADER_BYTES..]);
        flip_in_directory(checksum(&intact) ^ checksum(&damaged), 150)
    }

    #[test]
    fn each_bit_of_a_directory_is_found_and_two_are_never_taken_for_one() {
        let first = Flip { at: GROUP_HEADER_BYTES + 20, bits: 4 };
        assert_eq!(found_after(&[]), None);

        for bit in 0..150 * 8 {
            let flip = Flip { at: GROUP_HEADER_BYTES + bit / 8, bits: 1 << (bit % 8) };
            assert_eq!(found_after(&[flip]), Some(flip));
            assert_eq!(found_after(&[first, flip]), None);
        }
    }
}
