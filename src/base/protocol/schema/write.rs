//! Writes Rust structs as messages, with serde. A struct may have only some of the fields, in the order of the schema.

use bytes::{BufMut, Bytes, BytesMut};
use serde::ser::{self, Impossible, Serialize, SerializeSeq, SerializeStruct, Serializer};
use std::fmt::Display;
use thiserror::Error;

use super::{DefaultValue, Field, Kind, Message};
use crate::protocol::varint;
use crate::protocol::wire::{put_length, put_string, put_tagged};

/// Why a struct cannot be written as a message.
#[derive(Clone, Debug, Error)]
pub enum WriteError {
    #[error("the message has no field {name}, or it belongs before a field that the struct has first")]
    NoField { name: &'static str },
    #[error("version {version} has no field {name}")]
    NotInVersion { name: &'static str, version: i16 },
    #[error("{name}: expected {kind:?}, got {what}")]
    Kind { name: &'static str, what: &'static str, kind: Kind },
    #[error("{0}")]
    Struct(String),
}

impl ser::Error for WriteError {
    fn custom<T: Display>(message: T) -> Self {
        Self::Struct(message.to_string())
    }
}

/// Fields that the struct does not have get their defaults.
pub fn write<T: Serialize>(
    message: &'static Message,
    version: i16,
    value: &T,
    out: &mut BytesMut,
) -> Result<(), WriteError> {
    let layout = Layout { version, flexible: message.is_flexible(version) };
    value.serialize(Value { layout, name: message.name, kind: Kind::Struct(message.fields), mark: None, out })
}

/// Writes one value, in the encoding of flexible versions.
pub fn write_value<T: Serialize>(kind: Kind, value: &T) -> Result<Bytes, WriteError> {
    let mut out = BytesMut::new();
    let layout = Layout { version: i16::MAX, flexible: true };
    value.serialize(Value { layout, name: "a value", kind, mark: None, out: &mut out })?;
    Ok(out.freeze())
}

/// Writes the default of a field.
pub fn put_default(field: &'static Field, version: i16, flexible: bool, out: &mut BytesMut) {
    // This cannot fail: the default has the type of its field.
    let _ = Fields::place(Layout { version, flexible }, field, out).default(field.default);
}

#[derive(Clone, Copy)]
struct Layout {
    version: i16,
    flexible: bool,
}

/// Writes one value.
struct Value<'a> {
    layout: Layout,
    name: &'static str,
    kind: Kind,
    /// For a struct that may be null: the byte that means null.
    mark: Option<u8>,
    out: &'a mut BytesMut,
}

impl Value<'_> {
    fn no<T>(&self, what: &'static str) -> Result<T, WriteError> {
        Err(WriteError::Kind { name: self.name, what, kind: self.kind })
    }

    fn number(self, number: i64) -> Result<(), WriteError> {
        let too_large = |_| WriteError::Kind { name: self.name, what: "a number so large", kind: self.kind };
        match self.kind {
            Kind::Int8 => self.out.put_i8(number.try_into().map_err(too_large)?),
            Kind::Int16 => self.out.put_i16(number.try_into().map_err(too_large)?),
            Kind::Uint16 => self.out.put_u16(number.try_into().map_err(too_large)?),
            Kind::Int32 => self.out.put_i32(number.try_into().map_err(too_large)?),
            Kind::Uint32 => self.out.put_u32(number.try_into().map_err(too_large)?),
            Kind::Int64 => self.out.put_i64(number),
            _ => return self.no("a number"),
        }
        Ok(())
    }

    fn null(self) -> Result<(), WriteError> {
        match (self.kind, self.mark) {
            (Kind::Struct(_), Some(mark)) => self.out.put_u8(mark),
            (Kind::String | Kind::Bytes | Kind::Array(_), _) if self.layout.flexible => self.out.put_u8(0),
            (Kind::String, _) => self.out.put_i16(-1),
            (Kind::Bytes | Kind::Array(_), _) => self.out.put_i32(-1),
            _ => return self.no("null"),
        }
        Ok(())
    }

    fn default(self, default: DefaultValue) -> Result<(), WriteError> {
        let number = match default {
            DefaultValue::Null => return self.null(),
            DefaultValue::Number(number) => number,
            DefaultValue::Zero => 0,
        };
        match self.kind {
            Kind::Bool => self.out.put_u8(u8::from(number != 0)),
            Kind::Float64 => self.out.put_f64(number as f64),
            Kind::Uuid => self.out.put_u128(0),
            Kind::String => put_string(self.out, self.layout.flexible, ""),
            Kind::Bytes | Kind::Array(_) => put_length(self.out, self.layout.flexible, 0),
            Kind::Struct(_) => return self.serialize_struct("", 0)?.end(),
            _ => return self.number(number),
        }
        Ok(())
    }
}

macro_rules! numbers {
    ($($method:ident: $number:ty),*) => {
        $(fn $method(self, value: $number) -> Result<(), WriteError> {
            self.number(value.into())
        })*
    };
}

impl<'a> Serializer for Value<'a> {
    type Ok = ();
    type Error = WriteError;
    type SerializeSeq = Elements<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeTuple = Impossible<(), WriteError>;
    type SerializeTupleStruct = Impossible<(), WriteError>;
    type SerializeTupleVariant = Impossible<(), WriteError>;
    type SerializeMap = Impossible<(), WriteError>;
    type SerializeStructVariant = Impossible<(), WriteError>;

    fn serialize_bool(self, value: bool) -> Result<(), WriteError> {
        match self.kind {
            Kind::Bool => self.out.put_u8(value.into()),
            _ => return self.no("true or false"),
        }
        Ok(())
    }

    numbers! { serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_u8: u8, serialize_u16: u16, serialize_u32: u32 }

    fn serialize_u64(self, value: u64) -> Result<(), WriteError> {
        match i64::try_from(value) {
            Ok(value) => self.number(value),
            Err(_) => self.no("a number so large"),
        }
    }

    fn serialize_f32(self, value: f32) -> Result<(), WriteError> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<(), WriteError> {
        match self.kind {
            Kind::Float64 => self.out.put_f64(value),
            _ => return self.no("a fraction"),
        }
        Ok(())
    }

    fn serialize_char(self, _: char) -> Result<(), WriteError> {
        self.no("a character")
    }

    fn serialize_str(self, value: &str) -> Result<(), WriteError> {
        match self.kind {
            Kind::String if self.layout.flexible || value.len() <= i16::MAX as usize => {
                put_string(self.out, self.layout.flexible, value);
            }
            Kind::String => return self.no("a text so long"),
            _ => return self.no("text"),
        }
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), WriteError> {
        match self.kind {
            Kind::Bytes => put_length(self.out, self.layout.flexible, value.len()),
            Kind::Uuid if value.len() == 16 => {}
            _ => return self.no("bytes"),
        }
        self.out.put_slice(value);
        Ok(())
    }

    fn serialize_none(self) -> Result<(), WriteError> {
        self.null()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), WriteError> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), WriteError> {
        self.no("nothing")
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), WriteError> {
        self.no("nothing")
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, _: &'static str) -> Result<(), WriteError> {
        self.no("an enum")
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<(), WriteError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<(), WriteError> {
        self.no("an enum")
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Elements<'a>, WriteError> {
        let (Kind::Array(element), Some(length)) = (self.kind, length) else { return self.no("a list") };
        put_length(self.out, self.layout.flexible, length);
        Ok(Elements { layout: self.layout, name: self.name, element: *element, out: self.out })
    }

    fn serialize_tuple(self, _: usize) -> Result<Self::SerializeTuple, WriteError> {
        self.no("a tuple")
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self::SerializeTupleStruct, WriteError> {
        self.no("a tuple")
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, WriteError> {
        self.no("an enum")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self::SerializeMap, WriteError> {
        self.no("a map")
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Fields<'a>, WriteError> {
        let Kind::Struct(fields) = self.kind else { return self.no("a struct") };
        if self.mark.is_some() {
            self.out.put_u8(1);
        }
        Ok(Fields { layout: self.layout, rest: fields.iter(), tagged: Vec::new(), out: self.out })
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, WriteError> {
        self.no("an enum")
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

struct Elements<'a> {
    layout: Layout,
    name: &'static str,
    element: Kind,
    out: &'a mut BytesMut,
}

impl SerializeSeq for Elements<'_> {
    type Ok = ();
    type Error = WriteError;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), WriteError> {
        value.serialize(Value { layout: self.layout, name: self.name, kind: self.element, mark: None, out: self.out })
    }

    fn end(self) -> Result<(), WriteError> {
        Ok(())
    }
}

/// Writes the fields of a struct.
struct Fields<'a> {
    layout: Layout,
    rest: std::slice::Iter<'static, Field>,
    /// Tags and values. They come last.
    tagged: Vec<(u32, BytesMut)>,
    out: &'a mut BytesMut,
}

impl Fields<'_> {
    fn place<'o>(layout: Layout, field: &'static Field, out: &'o mut BytesMut) -> Value<'o> {
        let null = if field.tag.is_some() { 0 } else { 0xff };
        // A version without the field can compare null too.
        let mark = field.is_nullable(layout.version.max(field.first)).then_some(null);
        Value { layout, name: field.name, kind: field.kind, mark, out }
    }

    fn leave_out(&mut self, field: &'static Field) -> Result<(), WriteError> {
        if field.tag.is_some() || !field.is_in(self.layout.version) {
            return Ok(());
        }
        Self::place(self.layout, field, self.out).default(field.default)
    }

    fn put(
        &mut self,
        field: &'static Field,
        write: impl FnOnce(Value<'_>) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        let version = self.layout.version;
        if field.tag.is_none() && field.is_in(version) {
            return write(Self::place(self.layout, field, self.out));
        }
        // Tagged fields with their default are not written. Neither are fields that the version does not have.
        let (mut given, mut default) = (BytesMut::new(), BytesMut::new());
        write(Self::place(self.layout, field, &mut given))?;
        Self::place(self.layout, field, &mut default).default(field.default)?;
        if given != default {
            match field.tag {
                Some(tag) if field.is_in(version) => self.tagged.push((tag, given)),
                _ if field.ignorable => {}
                _ => return Err(WriteError::NotInVersion { name: field.name, version }),
            }
        }
        Ok(())
    }
}

impl SerializeStruct for Fields<'_> {
    type Ok = ();
    type Error = WriteError;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), WriteError> {
        while let Some(field) = self.rest.next() {
            if field.name == name {
                return self.put(field, |place| value.serialize(place));
            }
            self.leave_out(field)?;
        }
        Err(WriteError::NoField { name })
    }

    fn end(mut self) -> Result<(), WriteError> {
        while let Some(field) = self.rest.next() {
            self.leave_out(field)?;
        }
        if self.layout.flexible {
            self.tagged.sort_unstable_by_key(|(tag, _)| *tag);
            varint::put_unsigned(self.out, self.tagged.len() as u32);
            for (tag, bytes) in &self.tagged {
                put_tagged(self.out, *tag, bytes);
            }
        }
        Ok(())
    }
}
