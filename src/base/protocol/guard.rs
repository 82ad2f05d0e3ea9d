//! Checks a request's body before it is decoded: every length and every count must match the bytes that are there.
//!
//! The decoders of kafka-protocol allocate as many array elements as the request claims, so a frame of 30 bytes could make them allocate gigabytes. After this
//! check, [`Walk::decoded_bytes`] is the limit for what a decoder allocates. Bytes after the last field are ignored, as in Kafka.

#[cfg(test)]
mod tests;

use thiserror::Error;

use super::schema::{self, Field, Kind};
use super::wire::{Reader, WireError};

/// The maximum memory for a decoded array element, without the bytes of the frame that it refers to. A test compares this with the largest elements.
pub const DECODED_ELEMENT_BYTES: usize = 256;
/// An unknown tagged field counts as this many elements, because the decoder stores it in a tree.
const ELEMENTS_PER_UNKNOWN_TAG: usize = 3;

/// Kafka's limit. The coordinators' records have no room for a longer id.
const MAX_STRING_BYTES: usize = i16::MAX as usize;
/// The name of the fields without that limit. Ottla has always stored longer values, such as certificates.
const CONFIG_VALUE: &str = "value";

/// Why a body does not match the schema of its version.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GuardError {
    #[error("API key {api_key} has no version {version} here")]
    NoSchema { api_key: i16, version: i16 },
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// The result of a check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Walk {
    /// Bytes of the request's fields.
    pub consumed: usize,
    /// The number of array elements, and of other things that need memory of their own.
    pub elements: usize,
}

impl Walk {
    /// The maximum memory for the decoded request, in addition to its frame.
    pub fn decoded_bytes(&self) -> usize {
        self.elements.saturating_mul(DECODED_ELEMENT_BYTES)
    }
}

/// Checks a request's body, which follows the header.
pub fn walk(api_key: i16, version: i16, body: &[u8]) -> Result<Walk, GuardError> {
    let request = schema::request(api_key)
        .filter(|request| request.has(version))
        .ok_or(GuardError::NoSchema { api_key, version })?;
    let mut walker = Walker { reader: Reader::new(body, request.is_flexible(version)), version, elements: 0 };
    walker.fields(request.fields)?;
    Ok(Walk { consumed: body.len() - walker.reader.remaining(), elements: walker.elements })
}

/// Reads the bytes of a field without decoding them.
pub fn take<'a>(reader: &mut Reader<&'a [u8]>, field: &'static Field, version: i16) -> Result<&'a [u8], WireError> {
    let mut walker = Walker { reader: *reader, version, elements: 0 };
    walker.field(field)?;
    let length = reader.remaining() - walker.reader.remaining();
    reader.take(length, field.name)
}

struct Walker<'a> {
    reader: Reader<&'a [u8]>,
    version: i16,
    elements: usize,
}

impl Walker<'_> {
    fn fields(&mut self, fields: &'static [Field]) -> Result<(), WireError> {
        for field in fields {
            if field.tag.is_none() && field.is_in(self.version) {
                self.field(field)?;
            }
        }
        if self.reader.is_flexible() { self.tagged(fields) } else { Ok(()) }
    }

    fn tagged(&mut self, fields: &'static [Field]) -> Result<(), WireError> {
        const TAGS: &str = "tagged fields";
        for _ in 0..self.reader.unsigned_varint(TAGS)? {
            let tag = self.reader.unsigned_varint(TAGS)?;
            let said = self.reader.unsigned_varint(TAGS)? as usize;
            let before = self.reader.remaining();
            match fields.iter().find(|field| field.tag == Some(tag) && field.is_in(self.version)) {
                Some(field) => {
                    self.field(field)?;
                    let has = before - self.reader.remaining();
                    if has != said {
                        return Err(WireError::TagSize { what: field.name, said, has });
                    }
                }
                None => {
                    self.elements += ELEMENTS_PER_UNKNOWN_TAG;
                    self.reader.skip(said, TAGS)?;
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn field(&mut self, field: &'static Field) -> Result<(), WireError> {
        if let Kind::Struct(_) = field.kind
            && field.is_nullable(self.version)
            && !self.reader.struct_follows(field.tag.is_some(), field.name)?
        {
            return Ok(());
        }
        self.value(&field.kind, field.name)
    }

    /// Accepts null everywhere. The decoder checks whether it is allowed.
    fn value(&mut self, kind: &'static Kind, name: &'static str) -> Result<(), WireError> {
        if let Some(size) = kind.size() {
            return self.reader.skip(size, name);
        }
        match kind {
            Kind::String => {
                let length = self.reader.string_length(name)?.unwrap_or(0);
                if length > MAX_STRING_BYTES && name != CONFIG_VALUE {
                    return Err(WireError::Length { what: name, length: length as i64 });
                }
                self.reader.skip(length, name)
            }
            Kind::Array(element) => {
                let count = self.reader.nullable_array(name)?.unwrap_or(0);
                self.elements += count;
                match element.size() {
                    Some(size) => self.reader.skip(count.saturating_mul(size), name),
                    None => (0..count).try_for_each(|_| self.value(element, name)),
                }
            }
            Kind::Struct(fields) => self.fields(fields),
            _ => {
                let length = self.reader.bytes_length(name)?.unwrap_or(0);
                self.reader.skip(length, name)
            }
        }
    }
}
