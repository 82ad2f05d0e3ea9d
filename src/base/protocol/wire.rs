//! Reads and writes the protocol's primitive types. A read that fails returns an error with the name of the field.

use bytes::{Buf, BufMut, BytesMut};
use thiserror::Error;
use uuid::Uuid;

use super::varint;

/// Why bytes are not what the protocol says.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    #[error("{wanted} bytes wanted for {what}, {have} left")]
    Short { what: &'static str, wanted: usize, have: usize },
    #[error("{count} elements of {what} do not fit in the {have} bytes that are left")]
    Elements { what: &'static str, count: usize, have: usize },
    #[error("{what} has length {length}")]
    Length { what: &'static str, length: i64 },
    #[error("{what} is not UTF-8")]
    NotUtf8 { what: &'static str },
    #[error("a variable-length integer in {what} does not end")]
    Varint { what: &'static str },
    #[error("the tagged field {what} says {said} bytes and has {has}")]
    TagSize { what: &'static str, said: usize, has: usize },
}

/// Bytes that can be split without a copy.
pub trait Source: Buf {
    type Piece: AsRef<[u8]>;

    /// Removes the first `length` bytes. There must be as many.
    fn cut(&mut self, length: usize) -> Self::Piece;
}

impl<'a> Source for &'a [u8] {
    type Piece = &'a [u8];

    #[inline]
    fn cut(&mut self, length: usize) -> &'a [u8] {
        let (piece, rest) = self.split_at_checked(length).unwrap_or_default();
        *self = rest;
        piece
    }
}

impl<'a> Source for &mut &'a [u8] {
    type Piece = &'a [u8];

    fn cut(&mut self, length: usize) -> &'a [u8] {
        Source::cut(&mut **self, length)
    }
}

impl Source for &mut BytesMut {
    type Piece = BytesMut;

    fn cut(&mut self, length: usize) -> BytesMut {
        self.split_to(length)
    }
}

/// Reads from the front of the bytes, and removes what it has read.
#[derive(Clone, Copy, Debug)]
pub struct Reader<S> {
    rest: S,
    /// Compact lengths and tagged fields (KIP-482).
    flexible: bool,
}

impl<S: Source> Reader<S> {
    pub fn new(rest: S, flexible: bool) -> Self {
        Self { rest, flexible }
    }

    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.remaining()
    }

    #[inline]
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    #[inline]
    fn need(&self, what: &'static str, wanted: usize) -> Result<(), WireError> {
        let have = self.rest.remaining();
        if have < wanted { Err(WireError::Short { what, wanted, have }) } else { Ok(()) }
    }

    #[inline]
    pub fn skip(&mut self, bytes: usize, what: &'static str) -> Result<(), WireError> {
        self.need(what, bytes)?;
        self.rest.advance(bytes);
        Ok(())
    }

    pub fn take(&mut self, bytes: usize, what: &'static str) -> Result<S::Piece, WireError> {
        self.need(what, bytes)?;
        Ok(self.rest.cut(bytes))
    }

    pub fn i8(&mut self, what: &'static str) -> Result<i8, WireError> {
        self.need(what, 1)?;
        Ok(self.rest.get_i8())
    }

    pub fn i16(&mut self, what: &'static str) -> Result<i16, WireError> {
        self.need(what, 2)?;
        Ok(self.rest.get_i16())
    }

    pub fn i32(&mut self, what: &'static str) -> Result<i32, WireError> {
        self.need(what, 4)?;
        Ok(self.rest.get_i32())
    }

    pub fn i64(&mut self, what: &'static str) -> Result<i64, WireError> {
        self.need(what, 8)?;
        Ok(self.rest.get_i64())
    }

    pub fn uuid(&mut self, what: &'static str) -> Result<Uuid, WireError> {
        self.need(what, 16)?;
        Ok(Uuid::from_u128(self.rest.get_u128()))
    }

    pub fn unsigned_varint(&mut self, what: &'static str) -> Result<u32, WireError> {
        match varint::read_unsigned(self.rest.chunk()) {
            Some((value, taken)) => {
                self.rest.advance(taken);
                Ok(value)
            }
            None if self.rest.remaining() >= varint::MAX_BYTES => Err(WireError::Varint { what }),
            None => Err(WireError::Short { what, wanted: self.rest.remaining() + 1, have: self.rest.remaining() }),
        }
    }

    /// The length of a string. `None` is null. Checks that there are as many bytes.
    #[inline]
    pub fn string_length(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        let length = if self.flexible { self.compact_length(what)? } else { i64::from(self.i16(what)?) };
        let length = not_negative(length, what)?;
        self.need(what, length.unwrap_or(0))?;
        Ok(length)
    }

    /// The length of a bytes field. `None` is null. Checks that there are as many bytes.
    #[inline]
    pub fn bytes_length(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        let length = self.long_length(what)?;
        self.need(what, length.unwrap_or(0))?;
        Ok(length)
    }

    /// The number of elements of an array. `None` is null. Checks that there are as many bytes: each element takes at least one.
    #[inline]
    pub fn nullable_array(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        let (length, have) = (self.long_length(what)?, self.rest.remaining());
        match length {
            Some(count) if count > have => Err(WireError::Elements { what, count, have }),
            length => Ok(length),
        }
    }

    /// As [`Self::nullable_array`], for an array that cannot be null.
    pub fn array(&mut self, what: &'static str) -> Result<usize, WireError> {
        self.nullable_array(what)?.ok_or(WireError::Length { what, length: -1 })
    }

    fn long_length(&mut self, what: &'static str) -> Result<Option<usize>, WireError> {
        let length = if self.flexible { self.compact_length(what)? } else { i64::from(self.i32(what)?) };
        not_negative(length, what)
    }

    fn compact_length(&mut self, what: &'static str) -> Result<i64, WireError> {
        Ok(i64::from(self.unsigned_varint(what)?) - 1)
    }

    pub fn nullable_string(&mut self, what: &'static str) -> Result<Option<String>, WireError> {
        let Some(length) = self.string_length(what)? else { return Ok(None) };
        let text = self.rest.cut(length);
        std::str::from_utf8(text.as_ref()).map(|text| Some(text.to_owned())).map_err(|_| WireError::NotUtf8 { what })
    }

    /// Does not copy the bytes.
    pub fn nullable_bytes(&mut self, what: &'static str) -> Result<Option<S::Piece>, WireError> {
        Ok(self.bytes_length(what)?.map(|length| self.rest.cut(length)))
    }

    /// Reads the byte before a struct that can be null. It is 1 if the struct follows, otherwise -1, or 0 for a tagged field.
    pub fn struct_follows(&mut self, is_tagged: bool, what: &'static str) -> Result<bool, WireError> {
        let mark = if is_tagged { i64::from(self.unsigned_varint(what)?) } else { i64::from(self.i8(what)?) };
        match mark {
            1 => Ok(true),
            0 if is_tagged => Ok(false),
            mark if mark < 0 => Ok(false),
            length => Err(WireError::Length { what, length }),
        }
    }

    /// Skips the tagged fields that end a structure in flexible versions.
    pub fn skip_tagged_fields(&mut self, what: &'static str) -> Result<(), WireError> {
        if !self.flexible {
            return Ok(());
        }
        for _ in 0..self.unsigned_varint(what)? {
            self.unsigned_varint(what)?;
            let length = self.unsigned_varint(what)? as usize;
            self.skip(length, what)?;
        }
        Ok(())
    }
}

/// `None` means null, which is -1.
fn not_negative(length: i64, what: &'static str) -> Result<Option<usize>, WireError> {
    match usize::try_from(length) {
        Ok(length) => Ok(Some(length)),
        Err(_) if length == -1 => Ok(None),
        Err(_) => Err(WireError::Length { what, length }),
    }
}

/// Writes the length of bytes or of an array. In flexible versions it is compact: the length plus one.
pub fn put_length(out: &mut impl BufMut, flexible: bool, length: usize) {
    let length = u32::try_from(length).unwrap_or(u32::MAX);
    if flexible {
        varint::put_unsigned(out, length.saturating_add(1));
    } else {
        out.put_u32(length);
    }
}

/// Writes a string, with a compact length in flexible versions.
pub fn put_string(out: &mut impl BufMut, flexible: bool, text: &str) {
    if flexible {
        put_length(out, true, text.len());
    } else {
        out.put_u16(u16::try_from(text.len()).unwrap_or(u16::MAX));
    }
    out.put_slice(text.as_bytes());
}

/// Writes a string that may be null.
pub fn put_nullable_string(out: &mut impl BufMut, flexible: bool, text: Option<&str>) {
    match text {
        Some(text) => put_string(out, flexible, text),
        None if flexible => out.put_u8(0),
        None => out.put_i16(-1),
    }
}

/// Writes a tagged field.
pub fn put_tagged(out: &mut impl BufMut, tag: u32, bytes: &[u8]) {
    varint::put_unsigned(out, tag);
    varint::put_unsigned(out, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(bytes);
}
