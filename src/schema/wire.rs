//! Confluent's framing of a key or value: a zero byte, the schema's id, and the payload.

use crate::ValueError;

pub const HEADER_BYTES: usize = 5;

pub fn frame(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// The schema's id and the payload.
pub fn unframe(bytes: &[u8]) -> Result<(i32, &[u8]), ValueError> {
    match bytes.split_first_chunk::<HEADER_BYTES>() {
        Some(([0, id @ ..], payload)) => Ok((i32::from_be_bytes(*id), payload)),
        _ => Err(ValueError::new("it does not start with the magic byte 0 and a schema id")),
    }
}

/// The unread rest of a payload.
pub(crate) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn take(&mut self, count: impl TryInto<usize>) -> Result<&'a [u8], ValueError> {
        let count = count.try_into().map_err(|_| ValueError::new("a length is negative"))?;
        self.0.split_off(..count).ok_or_else(ends_early)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], ValueError> {
        self.take(N)?.try_into().map_err(|_| ends_early())
    }

    pub fn varint(&mut self) -> Result<u64, ValueError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ValueError::new("a number has more than 64 bits"))
    }

    pub fn zigzag(&mut self) -> Result<i64, ValueError> {
        let value = self.varint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }
}

fn ends_early() -> ValueError {
    ValueError::new("the bytes end too early")
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, ValueError> {
    str::from_utf8(bytes).map_err(|_| ValueError::new("the text is not UTF-8"))
}

pub(crate) fn put_zigzag(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
