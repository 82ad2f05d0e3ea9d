//! Turns a record into text. If a decoder fails, the next one shows the bytes, so no record is ever hidden.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rmpv::ValueRef;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt::Write;

use crate::console::Visit;
use crate::console::changes::dead_letters;
use crate::console::schemas::Schemas;
use crate::protocol::record_batch::BatchHeader;
use crate::protocol::records::Record;

const MAX_HEADERS: usize = 100;
/// Each byte can become a value in memory.
const MAX_MSGPACK_BYTES: usize = 1024 * 1024;
const MAX_MSGPACK_DEPTH: usize = 128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    #[default]
    Auto,
    Schema,
    Json,
    Msgpack,
    Text,
    Int,
    Hex,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub(super) fn of<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        if self == Self::Key { record.key } else { record.value }
    }

    /// Newer serializers can name the schema in a header.
    fn schema_header<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        let wanted: &[u8] = if self == Self::Key { b"__key_schema_id" } else { b"__value_schema_id" };
        record.headers.iter().filter(|(name, _)| *name == wanted).last()?.1
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transaction {
    Committed,
    Aborted,
    Open,
}

/// How records are shown.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Style {
    pub key: Format,
    pub value: Format,
    pub max_bytes: usize,
    pub with_bytes: bool,
}

#[derive(Serialize, Deserialize)]
struct Failure {
    format: Format,
    why: String,
}

#[derive(Serialize, Deserialize)]
pub struct Data {
    format: Cow<'static, str>,
    pub text: String,
    size_bytes: usize,
    cut: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_id: Option<i32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failures: Vec<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    base64: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Header {
    pub name: String,
    pub value: Option<Data>,
}

#[derive(Serialize, Deserialize)]
pub struct Shown {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<Data>,
    pub value: Option<Data>,
    pub headers: Vec<Header>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_left_out: Option<usize>,
    size_bytes: usize,
    compression: Cow<'static, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction: Option<Transaction>,
    #[serde(skip_serializing_if = "Option::is_none")]
    producer_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    original_topic: Option<String>,
}

impl Shown {
    /// About what it takes in memory.
    pub(super) fn memory_bytes(&self) -> usize {
        let of = |data: &Option<Data>| {
            data.as_ref().map_or(0, |data| data.text.len() + data.base64.as_ref().map_or(0, String::len))
        };
        let headers = self.headers.iter().map(|one| size_of::<Header>() + one.name.len() + of(&one.value));
        size_of::<Self>() + of(&self.key) + of(&self.value) + headers.sum::<usize>()
    }
}

pub fn size_bytes(record: &Record<'_>) -> usize {
    let headers = record.headers.iter().flat_map(|(name, value)| [Some(name), value]);
    [record.key, record.value].into_iter().chain(headers).flatten().map(<[u8]>::len).sum()
}

struct Decoded<'a> {
    format: &'static str,
    text: Cow<'a, str>,
    schema_id: Option<i32>,
}

/// Its methods may block.
pub struct Decoder {
    style: Style,
    schemas: Schemas,
}

impl Decoder {
    pub fn new(visit: &Visit, topic: &str, style: Style) -> Self {
        Self { style, schemas: Schemas::new(visit, topic) }
    }

    pub fn show(&mut self, partition: i32, batch: &BatchHeader, record: &Record<'_>, of: Option<Transaction>) -> Shown {
        let [key, value] = [Part::Key, Part::Value].map(|part| {
            let (bytes, format, schema_header) = self.find(part, record)?;
            Some(self.data(bytes, format, schema_header))
        });
        let headers = record.headers.iter().take(MAX_HEADERS).map(|(name, value)| Header {
            name: String::from_utf8_lossy(name.get(..self.style.max_bytes.max(256)).unwrap_or(name)).into_owned(),
            value: value.map(|bytes| self.data(bytes, Format::Auto, None)),
        });
        Shown {
            partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key,
            value,
            headers: headers.collect(),
            headers_left_out: Some(record.headers.iter().skip(MAX_HEADERS).count()).filter(|count| *count > 0),
            size_bytes: size_bytes(record),
            compression: batch.attributes.compression().map_or("unknown", |codec| codec.name()).into(),
            transaction: of,
            producer_id: batch.has_producer_id().then(|| batch.producer_id.to_string()),
            original_topic: dead_letters::origin(record.headers.iter()).map(|(topic, _)| topic),
        }
    }

    /// The text of a key or a value, if that is something else than its bytes.
    pub fn other_than_bytes<'a>(&mut self, part: Part, record: &Record<'a>) -> Option<Cow<'a, str>> {
        match self.find(part, record)? {
            (_, Format::Auto | Format::Json | Format::Text, _) => None,
            (bytes, format, header) => Some(self.decode(bytes, format, header, usize::MAX).ok()?.text),
        }
    }

    /// The value as text that may be JSON, and whether it comes from Avro.
    pub fn json_value<'a>(&mut self, record: &Record<'a>) -> Option<(Cow<'a, str>, bool)> {
        match self.find(Part::Value, record)? {
            (bytes, format @ (Format::Schema | Format::Msgpack), header) => {
                self.decode(bytes, format, header, usize::MAX).ok().map(|one| (one.text, one.format == "avro"))
            }
            (bytes, ..) => Some((str::from_utf8(bytes).ok()?.into(), false)),
        }
    }

    /// The bytes, the format that the user or their beginning suggests, and the header that names a schema.
    fn find<'a>(&self, part: Part, record: &Record<'a>) -> Option<(&'a [u8], Format, Option<&'a [u8]>)> {
        let (bytes, header) = (part.of(record)?, part.schema_header(record));
        let format = match (if part == Part::Key { self.style.key } else { self.style.value }, bytes) {
            (Format::Auto, _) if header.is_some() => Format::Schema,
            // No schema has the id 0, but small 64-bit numbers begin like this.
            (Format::Auto, [0, 0, 0, 0, 0, ..]) => Format::Auto,
            (Format::Auto, [0, _, _, _, _, ..]) => Format::Schema,
            (Format::Auto, [b'{' | b'[', ..]) => Format::Json,
            (Format::Auto, [0x80..=0x9f | 0xdc..=0xdf, ..]) => Format::Msgpack,
            (format, _) => format,
        };
        Some((bytes, format, header))
    }

    fn data(&mut self, bytes: &[u8], format: Format, schema_header: Option<&[u8]>) -> Data {
        let (Style { max_bytes, with_bytes, .. }, mut failures) = (self.style, Vec::new());
        let Decoded { format, text, schema_id } =
            self.decode(bytes, format, schema_header, max_bytes).unwrap_or_else(|why| {
                failures.push(Failure { format, why });
                text_or_hex(bytes, max_bytes)
            });
        Data {
            format: format.into(),
            text: text.get(..text.floor_char_boundary(max_bytes)).unwrap_or_default().to_owned(),
            size_bytes: bytes.len(),
            cut: text.len() > max_bytes,
            schema_id,
            failures,
            base64: (with_bytes && bytes.len() <= max_bytes).then(|| STANDARD.encode(bytes)),
        }
    }

    /// The text may end anywhere after `max_bytes`.
    fn decode<'a>(
        &mut self,
        bytes: &'a [u8],
        format: Format,
        schema_header: Option<&[u8]>,
        max_bytes: usize,
    ) -> Result<Decoded<'a>, String> {
        let (format, text) = match format {
            Format::Auto => return Ok(text_or_hex(bytes, max_bytes)),
            Format::Schema => {
                let by = self.schemas.decode(bytes, schema_header)?;
                return Ok(Decoded { format: by.format, text: by.json.into(), schema_id: Some(by.id) });
            }
            Format::Json => {
                let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
                serde_json::from_str::<IgnoredAny>(text).map_err(|error| error.to_string())?;
                ("json", Cow::Borrowed(text))
            }
            Format::Msgpack => ("msgpack", msgpack(bytes)?.into()),
            Format::Text => ("text", String::from_utf8_lossy(bytes)),
            Format::Int => ("int", integer(bytes).ok_or("a number has 1, 2, 4 or 8 bytes")?.to_string().into()),
            Format::Hex => ("hex", hex(bytes, max_bytes).into()),
        };
        Ok(Decoded { format, text, schema_id: None })
    }
}

fn text_or_hex(bytes: &[u8], max_bytes: usize) -> Decoded<'_> {
    // Text can have a bell or colours, but hardly the lowest codes.
    let (format, text) = match str::from_utf8(bytes) {
        Ok(text) if bytes.iter().take(max_bytes).all(|byte| *byte >= 7) => ("text", text.into()),
        _ => ("hex", hex(bytes, max_bytes).into()),
    };
    Decoded { format, text, schema_id: None }
}

fn hex(bytes: &[u8], max_bytes: usize) -> String {
    let digits = bytes.iter().take(max_bytes / 2 + 1).flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// As Kafka's serializers write it: signed, the highest byte first.
fn integer(bytes: &[u8]) -> Option<i64> {
    let (first, rest) = bytes.split_first().filter(|_| [1, 2, 4, 8].contains(&bytes.len()))?;
    Some(rest.iter().fold(i64::from(first.cast_signed()), |number, byte| number << 8 | i64::from(*byte)))
}

fn msgpack(mut bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > MAX_MSGPACK_BYTES {
        return Err(format!("it has more than {MAX_MSGPACK_BYTES} bytes"));
    }
    let value = rmpv::decode::read_value_ref_with_max_depth(&mut bytes, MAX_MSGPACK_DEPTH);
    let (value, mut json) = (value.map_err(|error| error.to_string())?, String::new());
    if !bytes.is_empty() {
        return Err(format!("{} bytes are left after the value", bytes.len()));
    }
    write_json(&mut json, &value).map_err(|_| "a map's key is itself a map or an array")?;
    Ok(json)
}

fn write_json(out: &mut String, value: &ValueRef<'_>) -> std::fmt::Result {
    use serde_json::Value;
    match value {
        ValueRef::Nil => out.write_str("null"),
        ValueRef::Boolean(value) => write!(out, "{value}"),
        ValueRef::Integer(value) => write!(out, "{value}"),
        ValueRef::F32(value) if value.is_finite() => write!(out, "{value:?}"),
        ValueRef::F64(value) if value.is_finite() => write!(out, "{value:?}"),
        ValueRef::F32(_) | ValueRef::F64(_) => write!(out, "\"{value}\""),
        ValueRef::String(text) => write!(out, "{}", Value::from(String::from_utf8_lossy(text.as_bytes()))),
        ValueRef::Binary(bytes) => write!(out, "\"{}\"", STANDARD.encode(bytes)),
        ValueRef::Ext(kind, bytes) => write!(out, "{{\"ext\":{kind},\"base64\":\"{}\"}}", STANDARD.encode(bytes)),
        ValueRef::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                write_json(out, item)?;
            }
            out.write_char(']')
        }
        ValueRef::Map(members) => {
            out.push('{');
            for (index, (key, value)) in members.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { "," });
                match key {
                    ValueRef::String(_) | ValueRef::Binary(_) => write_json(out, key)?,
                    ValueRef::Array(_) | ValueRef::Map(_) => return Err(std::fmt::Error),
                    _ => write!(out, "\"{key}\"")?,
                }
                out.push(':');
                write_json(out, value)?;
            }
            out.write_char('}')
        }
    }
}
