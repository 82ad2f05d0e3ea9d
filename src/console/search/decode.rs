//! Turns a record into text. If a decoder fails, the next one shows the bytes, so no record is ever hidden.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rmpv::ValueRef;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;

use super::decimals;
use super::fields::{self, Dialect, Path};
use crate::Visit;
use crate::changes::dead_letters;
use crate::proto_files::Message;
use crate::protocol::record_batch::BatchHeader;
use crate::protocol::records::Record;
use crate::schema::Notation;
use crate::schemas::Schemas;

const MAX_HEADERS: usize = 100;
const MAX_COLUMN_BYTES: usize = 256;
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub(super) fn of<'a>(self, record: &Record<'a>) -> Option<&'a [u8]> {
        if self == Self::Key { record.key } else { record.value }
    }

    /// Newer serializers can name the schema in a header.
    pub fn schema_header<'a>(self, headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<&'a [u8]> {
        let wanted: &[u8] = if self == Self::Key { b"__key_schema_id" } else { b"__value_schema_id" };
        headers.filter(|(name, _)| *name == wanted).last()?.1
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
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Style {
    pub key: Format,
    pub value: Format,
    pub max_bytes: usize,
    pub with_bytes: bool,
    /// For people: times as text, binary numbers as numbers, and a summary of envelopes.
    #[serde(default)]
    pub readable: bool,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<String>,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    original_partition: Option<i32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<Option<String>>,
    /// Between brokers only: the time by which partitions are merged, if that is not its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merged_at_ms: Option<i64>,
}

impl Shown {
    pub(super) fn merge_time_ms(&self) -> i64 {
        self.merged_at_ms.unwrap_or(self.timestamp_ms)
    }

    /// About what it takes in memory.
    pub(super) fn memory_bytes(&self) -> usize {
        let of = |data: &Option<Data>| {
            data.as_ref().map_or(0, |data| {
                data.text.len() + data.base64.iter().chain(&data.summary).map(String::len).sum::<usize>()
            })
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
    message: Option<String>,
}

impl<'a> Decoded<'a> {
    fn plain(format: &'static str, text: Cow<'a, str>) -> Self {
        Self { format, text, schema_id: None, message: None }
    }
}

/// Its methods may block.
pub struct Decoder {
    style: Style,
    pub(crate) schemas: Schemas,
    /// From `.proto` files, for the key and the value.
    messages: [Option<Result<Arc<Message>, String>>; 2],
    /// Whether other `.proto` files could have given a search another text.
    pub(super) depends_on_files: bool,
    /// The outage that has kept a text from a search, which then cannot tell whether the record matches.
    pub(super) missed_text: Option<String>,
}

impl Decoder {
    pub fn new(visit: &Visit, topic: &str, style: Style) -> Self {
        let messages = [Part::Key, Part::Value].map(|part| visit.console.proto_files.message_for(topic, part));
        Self { style, schemas: Schemas::new(visit, topic), messages, depends_on_files: false, missed_text: None }
    }

    /// It changes with the topic's `.proto` files, also if they come or go.
    pub(super) fn files_checksum(&self) -> u32 {
        let of = |part| self.message(part).and_then(Result::ok).map_or(0, |message| message.checksum);
        of(Part::Key).rotate_left(1) ^ of(Part::Value)
    }

    /// The message that the configuration names for this topic.
    pub(crate) fn message(&self, part: Part) -> Option<Result<&Message, &String>> {
        let [key, value] = &self.messages;
        Some((if part == Part::Key { key } else { value }).as_ref()?.as_deref())
    }

    /// Why records may have stayed undecoded although their schema exists.
    pub(super) fn outage(&self) -> Option<&String> {
        self.schemas.outage().or_else(|| self.messages.iter().flatten().find_map(|message| message.as_ref().err()))
    }

    pub fn show(&mut self, partition: i32, batch: &BatchHeader, record: &Record<'_>, of: Option<Transaction>) -> Shown {
        let [key, value] = [Part::Key, Part::Value]
            .map(|part| Some(self.part(part, part.of(record)?, part.schema_header(record.headers.iter()))));
        let headers = record.headers.iter().take(MAX_HEADERS).map(|(name, value)| Header {
            name: String::from_utf8_lossy(name.get(..self.style.max_bytes.max(256)).unwrap_or(name)).into_owned(),
            value: value.map(|bytes| self.header(name, bytes)),
        });
        let (original_topic, original_partition) = dead_letters::origin(record.headers.iter()).unzip();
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
            original_topic,
            original_partition: original_partition.flatten(),
            columns: Vec::new(),
            merged_at_ms: None,
        }
    }

    /// A key or a value.
    pub fn part(&mut self, part: Part, bytes: &[u8], schema_header: Option<&[u8]>) -> Data {
        let Style { max_bytes, readable, .. } = self.style;
        let format = self.format(part, bytes, schema_header);
        let (decoded, failure) = match self.decode(part, bytes, format, schema_header, max_bytes, readable) {
            Ok(decoded) => (decoded, None),
            Err(why) => (text_or_hex(bytes, max_bytes), Some(Failure { format, why })),
        };

        // A large Long begins like a schema's id. In a value, a failure is more likely, and must stay visible.
        let may_guess = readable && self.chosen(part) == Format::Auto && schema_header.is_none();
        let may_be_number =
            decoded.format == "hex" && (part == Part::Key || bytes.starts_with(&[0, 0]) && failure.is_none());
        match binary_integer(bytes).filter(|_| may_guess && may_be_number) {
            Some(number) => self.data(bytes, Decoded::plain("int", number.to_string().into()), None),
            None => self.data(bytes, decoded, failure),
        }
    }

    fn header(&self, name: &[u8], bytes: &[u8]) -> Data {
        let decoded = match header_number(name, bytes).filter(|_| self.style.readable) {
            Some(number) => Decoded::plain("int", number.to_string().into()),
            None => text_or_hex(bytes, self.style.max_bytes),
        };
        self.data(bytes, decoded, None)
    }

    /// The text of a key or a value, if that is something else than its bytes.
    pub fn other_than_bytes<'a>(&mut self, part: Part, record: &Record<'a>) -> Option<Cow<'a, str>> {
        let (bytes, format, header) = self.find(part, record)?;
        let decoded = match format {
            Format::Json if self.style.readable && bytes.starts_with(br#"{"schema""#) => {
                str::from_utf8(bytes).ok().and_then(decimals::as_numbers).map(Cow::Owned)
            }
            Format::Auto | Format::Json | Format::Text => None,
            _ => self.decode_whole(part, bytes, format, header, self.style.readable).map(|one| one.text),
        };
        decoded.or_else(|| Some(binary_integer(bytes)?.to_string().into()))
    }

    /// A key or a value as text that may be JSON.
    pub(super) fn json<'a>(
        &mut self,
        part: Part,
        record: &Record<'a>,
        times_as_text: bool,
    ) -> Option<(Cow<'a, str>, Dialect)> {
        match self.find(part, record)? {
            (bytes, format @ (Format::Schema | Format::Msgpack), header) => {
                let decoded = self.decode_whole(part, bytes, format, header, times_as_text)?;
                Some((decoded.text, Dialect::of(decoded.format)))
            }
            (bytes, ..) => {
                let text = str::from_utf8(bytes).ok()?;
                let wants_numbers = self.style.readable || !times_as_text;
                let with_numbers = if wants_numbers { decimals::as_numbers(text) } else { None };
                Some((with_numbers.map_or(Cow::Borrowed(text), Cow::Owned), Dialect::Plain))
            }
        }
    }

    /// The text of a field such as `.customer.id` or `key.id`, or of `header.NAME`.
    pub(super) fn column(&mut self, name: &str, record: &Record<'_>) -> Option<String> {
        if let Some(wanted) = name.strip_prefix("header.") {
            let (name, value) = record.headers.iter().filter(|(name, _)| *name == wanted.as_bytes()).last()?;
            return Some(beginning(&self.header(name, value?).text, MAX_COLUMN_BYTES));
        }

        let path = Path::parse(name);
        let (json, dialect) = self.json(path.part, record, self.style.readable)?;
        let found: Vec<String> = path.find(&json, dialect).into_iter().map(fields::unquoted).collect();
        (!found.is_empty()).then(|| beginning(&found.join(", "), MAX_COLUMN_BYTES))
    }

    /// The bytes, their format, and the header that names a schema.
    fn find<'a>(&mut self, part: Part, record: &Record<'a>) -> Option<(&'a [u8], Format, Option<&'a [u8]>)> {
        let bytes = part.of(record)?;
        let header = part.schema_header(record.headers.iter());
        self.depends_on_files |= header.is_none() && matches!(self.chosen(part), Format::Auto | Format::Schema);
        Some((bytes, self.format(part, bytes, header), header))
    }

    fn chosen(&self, part: Part) -> Format {
        if part == Part::Key { self.style.key } else { self.style.value }
    }

    /// What the user or the beginning of the bytes suggests.
    fn format(&self, part: Part, bytes: &[u8], schema_header: Option<&[u8]>) -> Format {
        match (self.chosen(part), bytes) {
            (Format::Auto, _) if schema_header.is_some() || self.message(part).is_some() => Format::Schema,
            // No schema has the id 0, but small 64-bit numbers begin like this.
            (Format::Auto, [0, 0, 0, 0, 0, ..]) => Format::Auto,
            (Format::Auto, [0, _, _, _, _, ..]) => Format::Schema,
            (Format::Auto, [b'{' | b'[', ..]) => Format::Json,
            (Format::Auto, [0x80..=0x9f | 0xdc..=0xdf, ..]) => Format::Msgpack,
            (format, _) => format,
        }
    }

    fn data(&self, bytes: &[u8], decoded: Decoded<'_>, failure: Option<Failure>) -> Data {
        let Style { max_bytes, with_bytes, readable, .. } = self.style;
        let Decoded { format, text, schema_id, message } = decoded;
        let summary = if readable && format != "text" { fields::summary(&text, Dialect::of(format)) } else { None };
        Data {
            format: format.into(),
            text: beginning(&text, max_bytes),
            size_bytes: bytes.len(),
            cut: text.len() > max_bytes,
            schema_id,
            message,
            summary: summary.map(|summary| beginning(&summary, max_bytes)),
            failures: failure.into_iter().collect(),
            base64: (with_bytes && bytes.len() <= max_bytes).then(|| STANDARD.encode(bytes)),
        }
    }

    /// For a search.
    fn decode_whole<'a>(
        &mut self,
        part: Part,
        bytes: &'a [u8],
        format: Format,
        schema_header: Option<&[u8]>,
        times_as_text: bool,
    ) -> Option<Decoded<'a>> {
        let why = match self.decode(part, bytes, format, schema_header, usize::MAX, times_as_text) {
            Ok(decoded) => return Some(decoded),
            Err(why) => why,
        };

        let lacks_files = matches!(self.message(part), Some(Err(cause)) if *cause == why);
        if lacks_files || self.schemas.is_due_to_outage(&why, bytes) {
            self.missed_text = Some(why);
        }
        None
    }

    /// The text may end anywhere after `max_bytes`.
    fn decode<'a>(
        &mut self,
        part: Part,
        bytes: &'a [u8],
        format: Format,
        schema_header: Option<&[u8]>,
        max_bytes: usize,
        times_as_text: bool,
    ) -> Result<Decoded<'a>, String> {
        let (format, text) = match format {
            Format::Auto => return Ok(text_or_hex(bytes, max_bytes)),
            Format::Schema => {
                // No Protobuf message begins like the registry's framing.
                let is_bare = schema_header.is_none() && !matches!(bytes, [0 | 1, ..]);
                if is_bare && let Some(message) = self.message(part).transpose()? {
                    let decoded = Decoded::plain("protobuf", message.decode(bytes)?.into());
                    return Ok(Decoded { message: Some(message.name.clone()), ..decoded });
                }

                let notation = if times_as_text { Notation::Readable } else { Notation::Numeric };
                let by = self.schemas.decode(part, bytes, schema_header, notation)?;
                return Ok(Decoded {
                    format: by.format,
                    text: by.json.into(),
                    schema_id: Some(by.id),
                    message: by.message,
                });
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
        Ok(Decoded::plain(format, text))
    }
}

fn beginning(text: &str, max_bytes: usize) -> String {
    text.get(..text.floor_char_boundary(max_bytes)).unwrap_or_default().to_owned()
}

fn text_or_hex(bytes: &[u8], max_bytes: usize) -> Decoded<'_> {
    // Text can have a bell or colours, but hardly the lowest codes.
    let (format, text) = match str::from_utf8(bytes) {
        Ok(text) if bytes.iter().take(max_bytes).all(|byte| *byte >= 7) => ("text", text.into()),
        _ => ("hex", hex(bytes, max_bytes).into()),
    };
    Decoded::plain(format, text)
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

/// An Integer or a Long, unless the bytes are text.
fn binary_integer(bytes: &[u8]) -> Option<i64> {
    let is_text = || bytes.iter().all(|byte| *byte >= 7) && str::from_utf8(bytes).is_ok();
    if matches!(bytes.len(), 4 | 8) && !is_text() { integer(bytes) } else { None }
}

/// Spring writes offsets, partitions, times and attempts in binary, some with only as many bytes as they need.
pub(super) fn header_number(name: &[u8], bytes: &[u8]) -> Option<i64> {
    const STARTS: [&str; 3] = ["kafka_", "retry_topic-", "x-original-"];
    const ENDS: [&str; 5] = ["-offset", "-partition", "-timestamp", "-attempts", "_deliveryAttempt"];

    let is_known = STARTS.iter().any(|start| name.starts_with(start.as_bytes()))
        && ENDS.iter().any(|end| name.ends_with(end.as_bytes()));
    let is_number = is_known && bytes.len() <= 8 && !bytes.iter().all(u8::is_ascii_graphic);
    is_number.then(|| bytes.iter().fold(0, |number, byte| number << 8 | i64::from(*byte)))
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
