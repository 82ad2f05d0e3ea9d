//! The part of ASN.1's encoding DER that Kerberos uses.
//!
//! Reading trusts no length, and makes no copies.

use chrono::{DateTime, NaiveDateTime};

use crate::security::tls::der as basic;
pub use basic::{BIT_STRING, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE, element};

const GENERAL_STRING: u8 = 0x1b;
const TIME: u8 = 0x18;
const TIME_FORMAT: &str = "%Y%m%d%H%M%SZ";

/// The tag `[APPLICATION number]`.
pub const fn application(number: u8) -> u8 {
    0x60 | number
}

const fn context(number: u8) -> u8 {
    0xa0 | number
}

#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    tag: u8,
    pub content: &'a [u8],
}

/// Reads one element. Returns what comes behind it, too.
pub fn read(bytes: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let (basic::Element { tag, content, .. }, rest) = basic::read(bytes)?;
    Some((Element { tag, content }, rest))
}

/// Reads one element that must have this tag.
pub fn open(bytes: &[u8], tag: u8) -> Option<Element<'_>> {
    read(bytes).map(|(element, _)| element).filter(|element| element.tag == tag)
}

impl<'a> Element<'a> {
    /// The elements of a list.
    pub fn items(self) -> impl Iterator<Item = Element<'a>> {
        let mut rest = self.content;
        std::iter::from_fn(move || {
            let (element, after) = read(rest)?;
            rest = after;
            Some(element)
        })
    }

    /// What the field `[number]` of a sequence contains.
    pub fn field(self, number: u8) -> Option<Element<'a>> {
        let found = self.items().find(|element| element.tag == context(number))?;
        read(found.content).map(|(element, _)| element)
    }

    pub fn with_tag(self, tag: u8) -> Option<Element<'a>> {
        (self.tag == tag).then_some(self)
    }

    /// The element inside another one, for example in `[APPLICATION 1]`.
    pub fn inside(self, tag: u8) -> Option<Element<'a>> {
        open(self.content, tag)
    }

    pub fn integer(self) -> Option<i64> {
        let bytes = self.with_tag(INTEGER)?.content;
        let is_negative = *bytes.first()? >= 0x80;
        let start = if is_negative { -1 } else { 0 };
        (bytes.len() <= 8).then(|| bytes.iter().fold(start, |value: i64, byte| value << 8 | i64::from(*byte)))
    }

    pub fn octets(self) -> Option<&'a [u8]> {
        self.with_tag(OCTET_STRING).map(|element| element.content)
    }

    /// The first 32 bits of a bit string.
    pub fn flags(self) -> Option<u32> {
        let (_unused_bits, bits) = self.with_tag(BIT_STRING)?.content.split_first()?;
        bits.first_chunk().map(|bits| u32::from_be_bytes(*bits))
    }

    pub fn text(self) -> Option<&'a str> {
        std::str::from_utf8(self.with_tag(GENERAL_STRING)?.content).ok()
    }

    /// Seconds since 1970.
    pub fn time(self) -> Option<i64> {
        let text = std::str::from_utf8(self.with_tag(TIME)?.content).ok()?;
        NaiveDateTime::parse_from_str(text, TIME_FORMAT).ok().map(|time| time.and_utc().timestamp())
    }
}

/// A sequence with its fields: `[number] value`.
pub fn fields(fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    list(fields.iter().map(|(number, value)| element(context(*number), value)))
}

pub fn list(items: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    element(SEQUENCE, &items.into_iter().flatten().collect::<Vec<_>>())
}

pub fn integer(value: i64) -> Vec<u8> {
    let bytes = value.to_be_bytes();
    let is_needed = |pair: &[u8]| !matches!(pair, [0, 0..=0x7f] | [0xff, 0x80..=0xff]);
    let start = bytes.windows(2).position(is_needed).unwrap_or(bytes.len() - 1);
    element(INTEGER, &bytes[start..])
}

pub fn octets(bytes: &[u8]) -> Vec<u8> {
    element(OCTET_STRING, bytes)
}

pub fn flags(bits: u32) -> Vec<u8> {
    element(BIT_STRING, &[&[0], &bits.to_be_bytes()[..]].concat())
}

pub fn text(text: &str) -> Vec<u8> {
    element(GENERAL_STRING, text.as_bytes())
}

/// `seconds` since 1970.
pub fn time(seconds: i64) -> Vec<u8> {
    let time = DateTime::from_timestamp(seconds, 0).unwrap_or_default();
    element(TIME, time.format(TIME_FORMAT).to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_can_be_read() {
        for value in [0, 1, 127, 128, 255, 256, -1, -128, -129, i64::from(u32::MAX), i64::MAX, i64::MIN] {
            assert_eq!(read(&integer(value)).unwrap().0.integer(), Some(value), "{value}");
        }
        assert_eq!(integer(127), [2, 1, 127]);
        assert_eq!(integer(128), [2, 2, 0, 128]);
        let long = "x".repeat(70_000);
        let bytes = fields(&[(0, text(&long)), (3, time(1_766_590_000)), (5, flags(1 << 31)), (6, octets(b"ab"))]);
        let sequence = open(&bytes, SEQUENCE).unwrap();
        assert_eq!(sequence.field(0).and_then(Element::text), Some(long.as_str()));
        assert_eq!(sequence.field(3).and_then(Element::time), Some(1_766_590_000));
        assert_eq!(sequence.field(5).and_then(Element::flags), Some(1 << 31));
        assert_eq!(sequence.field(6).and_then(Element::octets), Some(&b"ab"[..]));
        assert!(sequence.field(1).is_none() && sequence.field(0).and_then(Element::integer).is_none());
    }

    #[test]
    fn a_wrong_length_is_no_element() {
        for bytes in
            [&b""[..], b"\x30", b"\x30\x01", b"\x30\x84\xff\xff\xff\xff", b"\x30\x85\0\0\0\0\0", b"\x30\x80\0\0"]
        {
            assert!(read(bytes).is_none(), "{bytes:?}");
        }
    }
}
