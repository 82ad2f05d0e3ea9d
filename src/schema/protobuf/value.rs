//! Protobuf payloads: the indexes that name a message of the file, and then that message.

use std::collections::BTreeMap;
use std::io;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::WireType;
use prost_reflect::{Cardinality, DynamicMessage, FileDescriptor, Kind, MessageDescriptor, SerializeOptions, Syntax};

use super::names::join;
use super::{Protobuf, loss};
use crate::ValueError;
use crate::json::Json;
use crate::limits::{Budget, Exceeded, MAX_PROTOBUF_VALUE_DEPTH, MAX_VALUE_BYTES, shortened};
use crate::wire::{Input, put_zigzag, utf8};

impl Protobuf {
    fn main_descriptor(&self) -> Result<FileDescriptor, ValueError> {
        let own = self.descriptor().map_err(ValueError::new)?;
        Ok(own.parent_pool().get_file_by_name(&self.main_file().name).unwrap_or(own))
    }

    /// Reads the message indexes. An empty list stands for the first message.
    fn indexed_message(&self, input: &mut Input) -> Result<MessageDescriptor, ValueError> {
        let unknown = || ValueError::new("its message indexes name no message of the schema");
        let mut next = || usize::try_from(input.zigzag()?).map_err(|_| unknown());
        let count = next()?;
        let first = if count == 0 { 0 } else { next()? };
        let mut message = self.main_descriptor()?.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            let inner = message.child_messages().nth(next()?);
            message = inner.ok_or_else(unknown)?;
        }
        Ok(message)
    }

    pub fn split_message<'a>(&self, payload: &'a [u8]) -> Result<(String, &'a [u8]), ValueError> {
        let mut input = Input(payload);
        let message = self.indexed_message(&mut input)?;
        Ok((message.full_name().to_owned(), input.0))
    }

    pub fn validate(&self, payload: &[u8]) -> Result<(), ValueError> {
        let mut input = Input(payload);
        let message = self.indexed_message(&mut input)?;
        Walk(Budget::for_value(payload.len())).message(Some(&message), &mut input, None, 0)
    }

    pub fn decode(&self, payload: &[u8]) -> Result<String, ValueError> {
        let mut input = Input(payload);
        let message = read(&self.indexed_message(&mut input)?, input.0)?;
        let mut out = Output(Vec::new());
        let options = SerializeOptions::new().skip_default_fields(false);
        message
            .serialize_with_options(&mut serde_json::Serializer::with_formatter(&mut out, Depth(0)), &options)
            .map_err(ValueError::new)?;
        String::from_utf8(out.0).map_err(ValueError::new)
    }

    pub fn has_unknown_fields(&self, payload: &[u8]) -> Result<bool, ValueError> {
        let mut input = Input(payload);
        let message = read(&self.indexed_message(&mut input)?, input.0)?;
        Ok(loss::has_unknown_fields(&message, 0))
    }

    fn named_message(&self, name: Option<&str>) -> Result<MessageDescriptor, ValueError> {
        let file = self.main_descriptor()?;
        let by_name = |name: &str| file.parent_pool().get_message_by_name(name).filter(|it| it.parent_file() == file);
        let message = match name {
            Some(name) => by_name(name).or_else(|| by_name(&join(file.package_name(), name))),
            None => file.messages().next(),
        };
        let missing = || format!("the schema has no message {}", shortened(name.unwrap_or("at all")));
        message.ok_or_else(|| ValueError::new(missing()))
    }

    pub fn message_indexes(&self, name: &str) -> Result<Vec<u8>, ValueError> {
        self.named_message(Some(name)).map(|message| indexes_of(&message))
    }

    pub fn encode(&self, json: &str, name: Option<&str>) -> Result<Vec<u8>, ValueError> {
        let message = self.named_message(name)?;
        let value = Json::parse_to_encode(json)?;
        if levels(&value) > MAX_PROTOBUF_VALUE_DEPTH {
            return Err(Exceeded::Depth(MAX_PROTOBUF_VALUE_DEPTH).into());
        }
        let encoded = from_json(&message, json).map_err(|error| locate(&message, &value).unwrap_or(error))?;
        loss::check_message(&message, &value)?;

        let mut payload = indexes_of(&message);
        payload.extend(encoded.encode_to_vec());
        // The library does not check for required fields.
        self.validate(&payload).map(|()| payload)
    }
}

fn indexes_of(message: &MessageDescriptor) -> Vec<u8> {
    // A descriptor's path has the number of a list before each index.
    let mut indexes: Vec<_> = message.path().iter().skip(1).step_by(2).copied().collect();
    if indexes == [0] {
        indexes.clear();
    }
    let mut payload = Vec::new();
    put_zigzag(&mut payload, indexes.len() as i64);
    indexes.into_iter().for_each(|index| put_zigzag(&mut payload, index.into()));
    payload
}

/// Decodes a message, after a check that bounds its depth and its number of fields.
pub fn read(message: &MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage, ValueError> {
    Walk(Budget::for_schema()).message(Some(message), &mut Input(bytes), None, 0)?;
    DynamicMessage::decode(message.clone(), bytes).map_err(ValueError::new)
}

fn levels(value: &Json) -> usize {
    match value {
        Json::Array(items) => 1 + items.iter().map(levels).max().unwrap_or(0),
        Json::Object(items) => 1 + items.values().map(levels).max().unwrap_or(0),
        _ => 0,
    }
}

fn from_json(message: &MessageDescriptor, json: &str) -> Result<DynamicMessage, ValueError> {
    DynamicMessage::deserialize(message.clone(), &mut serde_json::Deserializer::from_str(json)).map_err(|error| {
        let text = error.to_string();
        ValueError::new(shortened(text.rsplit_once(" at line ").map_or(&text, |(problem, _)| problem)))
    })
}

/// The library does not say which field it refuses. So this offers it one field at a time.
fn locate(message: &MessageDescriptor, value: &Json) -> Option<ValueError> {
    let fields = value.as_object().filter(|_| message.package_name() != "google.protobuf")?;
    fields.iter().find_map(|(name, value)| {
        let error = from_json(message, &format!("{{{}:{value}}}", Json::from(name.as_str()))).err()?;
        let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
        let inner = match (field.filter(|field| !field.is_map()).map(|field| field.kind()), value) {
            (Some(Kind::Message(inner)), Json::Array(items)) => {
                items.iter().enumerate().find_map(|(index, item)| Some(locate(&inner, item)?.in_item(index)))
            }
            (Some(Kind::Message(inner)), _) => locate(&inner, value),
            _ => None,
        };
        Some(inner.unwrap_or(error).in_field(name))
    })
}

/// Checks bytes without building a message. Unknown fields are valid, as everywhere in Protobuf.
struct Walk(Budget);

impl Walk {
    /// `group` is the field number whose end tag ends the message.
    fn message(
        &mut self,
        message: Option<&MessageDescriptor>,
        input: &mut Input,
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), ValueError> {
        if depth >= MAX_PROTOBUF_VALUE_DEPTH {
            return Err(Exceeded::Depth(MAX_PROTOBUF_VALUE_DEPTH).into());
        }
        let mut missing = BTreeMap::new();
        if let Some(message) = message.filter(|it| it.parent_file().syntax() == Syntax::Proto2) {
            self.0.spend(message.fields().len() / 16)?;
            missing.extend(
                message.fields().filter(|it| it.cardinality() == Cardinality::Required).map(|it| (it.number(), it)),
            );
        }
        while !input.0.is_empty() || group.is_some() {
            self.0.spend(2)?;
            let tag = input.varint()?;
            let (Ok(number @ 1..0x2000_0000), Ok(wire_type)) = (u32::try_from(tag >> 3), WireType::try_from(tag & 7))
            else {
                return Err(ValueError::new(format!("{tag} is not the tag of a field")));
            };
            if wire_type == WireType::EndGroup && group == Some(number) {
                break;
            }
            missing.remove(&number);
            let field = message.and_then(|message| message.get_field(number));
            let outcome = match (&field, field.as_ref().map(|field| field.kind())) {
                (Some(field), Some(kind)) => {
                    match if field.is_group() { WireType::StartGroup } else { kind.wire_type() } {
                        wanted if wanted == wire_type => self.value(Some(&kind), wire_type, number, input, depth),
                        wanted if field.is_list() && !field.is_group() && wire_type == WireType::LengthDelimited => {
                            self.packed(wanted, input)
                        }
                        _ => Err(ValueError::new(format!("expected {kind:?}, found the wire type {wire_type:?}"))),
                    }
                }
                _ => self.value(None, wire_type, number, input, depth),
            };
            outcome
                .map_err(|error| error.in_field(&field.map_or(number.to_string(), |field| field.name().to_owned())))?;
        }
        missing
            .values()
            .next()
            .map_or(Ok(()), |it| Err(ValueError::new("it is required, but missing").in_field(it.name())))
    }

    fn packed(&mut self, wire_type: WireType, input: &mut Input) -> Result<(), ValueError> {
        let length = input.varint()?;
        let mut items = Input(input.take(length)?);
        while !items.0.is_empty() {
            self.0.spend(1)?;
            self.value(None, wire_type, 0, &mut items, 0)?;
        }
        Ok(())
    }

    fn value(
        &mut self,
        kind: Option<&Kind>,
        wire_type: WireType,
        number: u32,
        input: &mut Input,
        depth: usize,
    ) -> Result<(), ValueError> {
        match wire_type {
            WireType::Varint => input.varint().map(drop),
            WireType::SixtyFourBit => input.take(8).map(drop),
            WireType::ThirtyTwoBit => input.take(4).map(drop),
            WireType::StartGroup => self.message(kind.and_then(Kind::as_message), input, Some(number), depth + 1),
            WireType::EndGroup => Err(ValueError::new("a group ends that has not started")),
            WireType::LengthDelimited => {
                let length = input.varint()?;
                match (kind, input.take(length)?) {
                    (Some(Kind::String), bytes) => utf8(bytes).map(drop),
                    (Some(Kind::Message(inner)), bytes) => {
                        self.message(Some(inner), &mut Input(bytes), None, depth + 1)
                    }
                    _ => Ok(()),
                }
            }
        }
    }
}

/// Bounds the size of the JSON.
struct Output(Vec<u8>);

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_VALUE_BYTES {
            return Err(io::Error::other(ValueError::from(Exceeded::Bytes(MAX_VALUE_BYTES))));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Bounds the depth of the JSON. The library decodes an `Any` only while it prints, and that may hold the next one.
struct Depth(usize);

impl serde_json::ser::Formatter for Depth {
    fn begin_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 += 1;
        if self.0 > MAX_PROTOBUF_VALUE_DEPTH {
            return Err(io::Error::other(ValueError::from(Exceeded::Depth(MAX_PROTOBUF_VALUE_DEPTH))));
        }
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.0 = self.0.saturating_sub(1);
        writer.write_all(b"}")
    }
}
