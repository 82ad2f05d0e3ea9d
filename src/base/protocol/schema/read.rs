//! Reads messages into Rust structs, with serde. A struct may have only some of the fields.

use serde::de::value::{BorrowedStrDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;
use std::borrow::Cow;
use std::fmt::Display;
use thiserror::Error;

use super::{DefaultValue, Field, Kind, Message};
use crate::protocol::wire::{Reader, WireError};

/// Why a message cannot be read into a struct.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReadError {
    #[error(transparent)]
    Wire(WireError),
    // Kafka's tools print these two messages.
    #[error("non-nullable field {0} was serialized as null")]
    Null(&'static str),
    #[error("Tried to allocate a collection of size {count}, but there are only {have} bytes remaining.")]
    Elements { count: usize, have: usize },
    #[error("{0}")]
    Struct(String),
}

impl From<WireError> for ReadError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Elements { count, have, .. } => Self::Elements { count, have },
            other => Self::Wire(other),
        }
    }
}

impl de::Error for ReadError {
    fn custom<T: Display>(message: T) -> Self {
        Self::Struct(message.to_string())
    }
}

/// Fields that are not in the bytes get their defaults. Bytes after the message are ignored, as in Kafka.
pub fn read<'de, T: Deserialize<'de>>(
    message: &'static Message,
    version: i16,
    bytes: &'de [u8],
) -> Result<T, ReadError> {
    T::deserialize(root(message, &mut Reader::new(bytes, message.is_flexible(version)), version, true))
}

/// As [`read`], without the fields that are not in the bytes. For tools that show messages.
pub fn read_present<'de, T: Deserialize<'de>>(
    message: &'static Message,
    version: i16,
    bytes: &'de [u8],
) -> Result<T, ReadError> {
    T::deserialize(root(message, &mut Reader::new(bytes, message.is_flexible(version)), version, false))
}

/// Reads one value, in the encoding of flexible versions.
pub fn read_value<'de, T: Deserialize<'de>>(kind: Kind, bytes: &'de [u8]) -> Result<T, ReadError> {
    let reader = &mut Reader::new(bytes, true);
    let (name, version) = ("a value", i16::MAX);
    T::deserialize(Value { reader, version, with_defaults: true, name, kind, nullable: true, tagged: false })
}

fn root<'r, 'de>(
    message: &'static Message,
    reader: &'r mut Reader<&'de [u8]>,
    version: i16,
    with_defaults: bool,
) -> Value<'r, 'de> {
    let kind = Kind::Struct(message.fields);
    Value { reader, version, with_defaults, name: message.name, kind, nullable: false, tagged: false }
}

/// The next value in the bytes.
struct Value<'r, 'de> {
    reader: &'r mut Reader<&'de [u8]>,
    version: i16,
    /// Whether structs get the defaults of fields that are not in the bytes.
    with_defaults: bool,
    name: &'static str,
    kind: Kind,
    nullable: bool,
    tagged: bool,
}

impl<'r, 'de> Value<'r, 'de> {
    fn of(field: &'static Field, reader: &'r mut Reader<&'de [u8]>, version: i16, with_defaults: bool) -> Self {
        let (nullable, tagged) = (field.is_nullable(version), field.tag.is_some());
        Self { reader, version, with_defaults, name: field.name, kind: field.kind, nullable, tagged }
    }

    /// Reads the value if it is null.
    fn take_null(&mut self) -> Result<bool, ReadError> {
        let mut ahead = *self.reader;
        let is_null = match self.kind {
            Kind::Struct(_) => self.nullable && !ahead.struct_follows(self.tagged, self.name)?,
            Kind::String => ahead.string_length(self.name)?.is_none(),
            Kind::Bytes => ahead.bytes_length(self.name)?.is_none(),
            Kind::Array(_) => ahead.nullable_array(self.name)?.is_none(),
            _ => false,
        };
        if is_null {
            *self.reader = ahead;
        }
        if is_null && !self.nullable { Err(ReadError::Null(self.name)) } else { Ok(is_null) }
    }

    fn fields(self) -> Result<Fields<'r, 'de>, ReadError> {
        let name = self.name;
        let Kind::Struct(fields) = self.kind else { return Err(ReadError::Struct(format!("{name} is no struct"))) };
        if self.nullable && !self.reader.struct_follows(self.tagged, name)? {
            return Err(ReadError::Null(name));
        }

        Ok(Fields {
            reader: self.reader,
            version: self.version,
            with_defaults: self.with_defaults,
            fields,
            untagged: fields.iter(),
            tagged: None,
            seen: 0,
            next: None,
        })
    }

    fn piece(&mut self, length: Option<usize>) -> Result<&'de [u8], ReadError> {
        Ok(self.reader.take(length.ok_or(ReadError::Null(self.name))?, self.name)?)
    }
}

impl<'de> Deserializer<'de> for Value<'_, 'de> {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ReadError> {
        let name = self.name;
        match self.kind {
            Kind::Bool => visitor.visit_bool(self.reader.i8(name)? != 0),
            Kind::Int8 => visitor.visit_i8(self.reader.i8(name)?),
            Kind::Int16 => visitor.visit_i16(self.reader.i16(name)?),
            Kind::Uint16 => visitor.visit_u16(self.reader.i16(name)? as u16),
            Kind::Int32 => visitor.visit_i32(self.reader.i32(name)?),
            Kind::Uint32 => visitor.visit_u32(self.reader.i32(name)? as u32),
            Kind::Int64 => visitor.visit_i64(self.reader.i64(name)?),
            Kind::Float64 => visitor.visit_f64(f64::from_bits(self.reader.i64(name)? as u64)),
            Kind::Uuid => visitor.visit_u128(self.reader.uuid(name)?.as_u128()),
            Kind::String => {
                let length = self.reader.string_length(name)?;
                // Invalid UTF-8 is replaced, as in Java.
                match String::from_utf8_lossy(self.piece(length)?) {
                    Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
                    Cow::Owned(text) => visitor.visit_string(text),
                }
            }
            Kind::Bytes => {
                let length = self.reader.bytes_length(name)?;
                visitor.visit_borrowed_bytes(self.piece(length)?)
            }
            Kind::Array(element) => {
                let left = self.reader.nullable_array(name)?.ok_or(ReadError::Null(name))?;
                visitor.visit_seq(Elements { of: self, element: *element, left })
            }
            Kind::Struct(_) => visitor.visit_map(self.fields()?),
        }
    }

    /// Without the other kinds, which would be compiled for each struct.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        visitor.visit_map(self.fields()?)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ReadError> {
        if self.take_null()? { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, ReadError> {
        if self.take_null()? { visitor.visit_none() } else { self.deserialize_any(visitor) }
    }

    /// `uuid::Uuid` calls this.
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.kind {
            Kind::Uuid => visitor.visit_borrowed_bytes(self.reader.take(16, self.name)?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string byte_buf unit unit_struct seq tuple tuple_struct map enum identifier
    }
}

struct Elements<'r, 'de> {
    of: Value<'r, 'de>,
    element: Kind,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = ReadError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ReadError> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let Value { version, with_defaults, name, .. } = self.of;
        let (reader, kind) = (&mut *self.of.reader, self.element);
        seed.deserialize(Value { reader, version, with_defaults, name, kind, nullable: false, tagged: false }).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The field whose name was read last.
enum Next<'de> {
    Untagged(&'static Field),
    Tagged(&'static Field, &'de [u8]),
    Default(&'static Field),
}

/// The fields of a struct.
struct Fields<'r, 'de> {
    reader: &'r mut Reader<&'de [u8]>,
    version: i16,
    with_defaults: bool,
    fields: &'static [Field],
    untagged: std::slice::Iter<'static, Field>,
    /// The number of tagged fields that are left. `None` before the first.
    tagged: Option<u32>,
    /// A bit for each tag that was in the bytes. Kafka's tags are small numbers.
    seen: u64,
    next: Option<Next<'de>>,
}

impl<'de> Fields<'_, 'de> {
    fn advance(&mut self) -> Result<Option<Next<'de>>, ReadError> {
        for field in self.untagged.by_ref() {
            match (field.tag, field.is_in(self.version)) {
                (None, true) => return Ok(Some(Next::Untagged(field))),
                (None, false) if self.with_defaults => return Ok(Some(Next::Default(field))),
                _ => {}
            }
        }
        const TAGS: &str = "tagged fields";
        let mut left = match self.tagged {
            Some(left) => left,
            None if self.reader.is_flexible() => self.reader.unsigned_varint(TAGS)?,
            None => 0,
        };
        while left > 0 {
            left -= 1;
            self.tagged = Some(left);
            let tag = self.reader.unsigned_varint(TAGS)?;
            let length = self.reader.unsigned_varint(TAGS)? as usize;
            let bytes = self.reader.take(length, TAGS)?;
            if let Some(field) = self.fields.iter().find(|field| field.tag == Some(tag) && field.is_in(self.version)) {
                self.seen |= bit(tag);
                return Ok(Some(Next::Tagged(field, bytes)));
            }
        }
        self.tagged = Some(0);
        let seen = self.seen;
        let absent = self.fields.iter().find(|field| field.tag.is_some_and(|tag| seen & bit(tag) == 0));
        Ok(absent.filter(|_| self.with_defaults).map(|field| {
            self.seen |= field.tag.map_or(0, bit);
            Next::Default(field)
        }))
    }
}

fn bit(tag: u32) -> u64 {
    1u64.checked_shl(tag).unwrap_or(0)
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = ReadError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, ReadError> {
        self.next = self.advance()?;
        let name = match &self.next {
            Some(Next::Untagged(field) | Next::Tagged(field, _) | Next::Default(field)) => field.name,
            None => return Ok(None),
        };
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, ReadError> {
        let (version, with_defaults) = (self.version, self.with_defaults);
        match self.next.take() {
            Some(Next::Untagged(field)) => seed.deserialize(Value::of(field, self.reader, version, with_defaults)),
            Some(Next::Tagged(field, bytes)) => {
                seed.deserialize(Value::of(field, &mut Reader::new(bytes, true), version, with_defaults))
            }
            Some(Next::Default(field)) => seed.deserialize(Absent { kind: field.kind, default: field.default }),
            None => Err(de::Error::custom("a value was asked for before its name")),
        }
    }
}

/// The default of a field that is not in the bytes.
struct Absent {
    kind: Kind,
    default: DefaultValue,
}

impl<'de> Deserializer<'de> for Absent {
    type Error = ReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        let number = match self.default {
            DefaultValue::Null => return visitor.visit_none(),
            DefaultValue::Number(number) => number,
            DefaultValue::Zero => 0,
        };
        match self.kind {
            Kind::Bool => visitor.visit_bool(number != 0),
            Kind::Float64 => visitor.visit_f64(number as f64),
            Kind::Uuid => visitor.visit_u128(0),
            Kind::String => visitor.visit_borrowed_str(""),
            Kind::Bytes => visitor.visit_borrowed_bytes(&[]),
            Kind::Array(_) => visitor.visit_seq(SeqDeserializer::new(std::iter::empty::<u8>())),
            Kind::Struct(fields) => {
                let names = fields.iter().map(|field| (field.name, Self { kind: field.kind, default: field.default }));
                visitor.visit_map(MapDeserializer::new(names))
            }
            _ => visitor.visit_i64(number),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        if self.default == DefaultValue::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.kind {
            Kind::Uuid => visitor.visit_borrowed_bytes(&[0; 16]),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string byte_buf unit unit_struct seq tuple tuple_struct map struct enum identifier
        ignored_any
    }
}

impl IntoDeserializer<'_, ReadError> for Absent {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
