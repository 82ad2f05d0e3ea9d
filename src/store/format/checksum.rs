//! Continues a CRC-32C over bytes whose own CRC-32C is known, without reading them again.
//!
//! A CRC is the remainder of a polynomial. To append n bytes multiplies the remainder so far by x^(8n), and adds that of the new bytes. `checksum_combine` of the
//! library computes the same, but makes its tables anew in each call.

use bytes::Bytes;

use crate::CheckedEnd;
use crate::types::crc::{crc32c, crc32c_append};

/// Castagnoli's polynomial. The highest bit stands for x^0.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// x^(8n) for n = 1, 2, 4 and so on.
const POWERS: [u32; usize::BITS as usize] = {
    let mut powers = [1 << (31 - 8); usize::BITS as usize];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = multiply(powers[at - 1], powers[at - 1]);
        at += 1;
    }
    powers
};

const fn multiply(mut one: u32, mut other: u32) -> u32 {
    let mut product = 0;
    while one != 0 {
        product ^= other * (one >> 31);
        one <<= 1;
        other = (other >> 1) ^ (POLYNOMIAL * (other & 1));
    }
    product
}

/// A part of a run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RunPiece {
    pub bytes: Bytes,
    pub checked_end: Option<CheckedEnd>,
}

impl From<Bytes> for RunPiece {
    fn from(bytes: Bytes) -> Self {
        RunPiece { bytes, checked_end: None }
    }
}

impl RunPiece {
    /// The checksum up to the end of this piece, if `before` is the one up to its start.
    pub(crate) fn checksum_after(&self, before: u32) -> u32 {
        checksum_after(before, &self.bytes, self.checked_end)
    }
}

impl CheckedEnd {
    /// Shorter pieces are faster to read.
    pub const SHORTEST_BYTES: usize = 8 * 1024;

    /// For pieces that follow each other, each with its own checked end.
    pub fn of_all<'a>(pieces: impl Iterator<Item = (&'a [u8], CheckedEnd)>) -> Self {
        pieces.fold(CheckedEnd { length_bytes: 0, crc: 0 }, |all, (bytes, end)| CheckedEnd {
            length_bytes: all.length_bytes + bytes.len(),
            crc: checksum_after(all.crc, bytes, Some(end)),
        })
    }
}

fn checksum_after(before: u32, bytes: &[u8], checked_end: Option<CheckedEnd>) -> u32 {
    let checked_end = checked_end.filter(|end| (CheckedEnd::SHORTEST_BYTES..=bytes.len()).contains(&end.length_bytes));
    let Some(CheckedEnd { length_bytes, crc }) = checked_end else { return crc32c_append(before, bytes) };
    let (start, end) = bytes.split_at(bytes.len() - length_bytes);
    debug_assert_eq!(crc32c(end), crc, "the batch has changed since it was checked");
    let factors = POWERS.iter().enumerate().filter(|(bit, _)| (length_bytes >> bit) & 1 == 1);
    factors.fold(crc32c_append(before, start), |product, (_, power)| multiply(*power, product)) ^ crc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_the_same_as_by_reading() {
        let all: Bytes = (0..3_000_000_u32).map(|at| (at.wrapping_mul(0x9E37_79B9) >> 24) as u8).collect();
        for length_bytes in
            [0, CheckedEnd::SHORTEST_BYTES - 1, CheckedEnd::SHORTEST_BYTES, 16_383, 131_071, 1 << 20, 2_999_979]
        {
            for (start_bytes, before) in [(0, 0), (21, 0), (21, 0xDEAD_BEEF), (1, u32::MAX)] {
                let bytes = all.slice(..start_bytes + length_bytes);
                let checked_end = Some(CheckedEnd { length_bytes, crc: crc32c(&bytes[start_bytes..]) });
                let read = crc32c_append(before, &bytes);
                assert_eq!(RunPiece { bytes, checked_end }.checksum_after(before), read, "{length_bytes} bytes");
            }
        }
    }

    #[test]
    fn the_checksums_of_several_batches_give_that_of_all() {
        let all: Vec<u8> = (0..100_000_u32).map(|at| (at.wrapping_mul(0x9E37_79B9) >> 24) as u8).collect();
        let batches = [&all[..30_000], &all[30_000..30_100], &all[30_100..]];
        let checked = |batch: &[u8]| CheckedEnd { length_bytes: batch.len() - 21, crc: crc32c(&batch[21..]) };
        let joined = CheckedEnd::of_all(batches.into_iter().map(|batch| (batch, checked(batch))));
        assert_eq!(joined, CheckedEnd { length_bytes: all.len(), crc: crc32c(&all) });
    }
}
