//! Variable-length integers as in Kafka: at most 5 bytes for 32 bits, or 10 bytes for 64 bits. Surplus high bits are ignored.

use bytes::BufMut;

/// The maximum length of a 32-bit number.
pub const MAX_BYTES: usize = 5;

/// Reads an unsigned 32-bit number. Returns it with its length in bytes. `None` if it is incomplete or longer than 5 bytes.
#[inline]
pub fn read_unsigned(bytes: &[u8]) -> Option<(u32, usize)> {
    let mut value = 0u32;
    for (i, &byte) in bytes.iter().take(MAX_BYTES).enumerate() {
        value |= u32::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            return Some((value, i + 1));
        }
    }
    None
}

/// Reads a signed (zig-zag) 32-bit number. Returns it with its length in bytes.
pub fn read_i32(bytes: &[u8]) -> Option<(i32, usize)> {
    let (raw, length) = read_unsigned(bytes)?;
    Some((((raw >> 1) as i32) ^ -((raw & 1) as i32), length))
}

/// Reads a signed (zig-zag) 64-bit number. Returns it with its length in bytes.
pub fn read_i64(bytes: &[u8]) -> Option<(i64, usize)> {
    let (raw, length) = read_u64(bytes)?;
    Some((((raw >> 1) as i64) ^ -((raw & 1) as i64), length))
}

/// Reads an unsigned 64-bit number. Returns it with its length in bytes.
#[inline]
pub fn read_u64(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0u64;
    for (i, &byte) in bytes.iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            return Some((value, i + 1));
        }
    }
    None
}

/// Writes an unsigned number.
pub fn put_unsigned(out: &mut impl BufMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8((value as u8) | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Writes a signed (zig-zag) 32-bit number.
pub fn put_i32(out: &mut Vec<u8>, value: i32) {
    put_unsigned(out, ((value << 1) ^ (value >> 31)) as u32);
}

/// Writes a signed (zig-zag) 64-bit number.
pub fn put_i64(out: &mut Vec<u8>, value: i64) {
    let mut raw = ((value << 1) ^ (value >> 63)) as u64;
    while raw >= 0x80 {
        out.push((raw as u8) | 0x80);
        raw >>= 7;
    }
    out.push(raw as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_numbers_are_read_back() {
        for value in [0, 1, -1, 63, -64, 64, -65, 8191, i64::from(i32::MAX), i64::from(i32::MIN), i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            put_i64(&mut out, value);
            assert_eq!(read_i64(&out), Some((value, out.len())));
            for cut in 0..out.len() {
                assert_eq!(read_i64(&out[..cut]), None);
            }
            if let Ok(small) = i32::try_from(value) {
                out.clear();
                put_i32(&mut out, small);
                assert_eq!(read_i32(&out), Some((small, out.len())));
            }
        }
    }

    #[test]
    fn a_varint_that_does_not_end_is_refused() {
        assert_eq!(read_unsigned(&[0x80; 5]), None);
        assert_eq!(read_i64(&[0x80; 10]), None);
    }
}
