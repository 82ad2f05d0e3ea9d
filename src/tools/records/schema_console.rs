//! Confluent's `kafka-avro-console-producer` and `-consumer`, and those for JSON Schema and Protobuf.
//!
//! They are the console producer and consumer, with a step between a line of JSON and the bytes of a record.

mod decoder;
mod encoder;
mod http;
mod registry;

use std::collections::BTreeMap;

use ottla_schema::Format;

use crate::Tool;
use crate::records::{console_consumer, console_producer};
pub use decoder::Decoder;
pub use encoder::Encoder;

const fn producer(name: &'static str, about: &'static str) -> Tool {
    Tool { name, about, grammar: console_producer::GRAMMAR, run: console_producer::run }
}

const fn consumer(name: &'static str, about: &'static str) -> Tool {
    Tool { name, about, grammar: console_consumer::GRAMMAR, run: console_consumer::run }
}

pub static AVRO_PRODUCER: Tool = producer(
    "kafka-avro-console-producer",
    "This tool sends lines of JSON as records with an Avro schema. Give it --property value.schema=SCHEMA.",
);
pub static AVRO_CONSUMER: Tool =
    consumer("kafka-avro-console-consumer", "This tool prints records with an Avro schema as lines of JSON.");
pub static JSON_PRODUCER: Tool = producer(
    "kafka-json-schema-console-producer",
    "This tool sends lines of JSON as records with a JSON Schema. Give it --property value.schema=SCHEMA.",
);
pub static JSON_CONSUMER: Tool =
    consumer("kafka-json-schema-console-consumer", "This tool prints records with a JSON Schema as lines of JSON.");
pub static PROTOBUF_PRODUCER: Tool = producer(
    "kafka-protobuf-console-producer",
    "This tool sends lines of JSON as records with a Protobuf schema. Give it --property value.schema=SCHEMA.",
);
pub static PROTOBUF_CONSUMER: Tool =
    consumer("kafka-protobuf-console-consumer", "This tool prints records with a Protobuf schema as lines of JSON.");

/// The format that a tool's name asks for, or Confluent's class in `--line-reader` or `--formatter`.
pub fn format_of(tool: &Tool, class: &str) -> Option<Format> {
    let class = class.strip_prefix("io.confluent.kafka.formatter.").unwrap_or_default();
    let starts = [
        (Format::Avro, "kafka-avro-", "AvroMessage"),
        (Format::Json, "kafka-json-schema-", "json.JsonSchemaMessage"),
        (Format::Protobuf, "kafka-protobuf-", "protobuf.ProtobufMessage"),
    ];
    let found =
        starts.iter().find(|(_, of_tool, of_class)| tool.name.starts_with(of_tool) || class.starts_with(of_class));
    found.map(|(format, ..)| *format)
}

/// The properties of the line reader or the formatter.
#[derive(Clone, Copy)]
struct Properties<'a>(&'a BTreeMap<String, String>);

impl<'a> Properties<'a> {
    /// Confluent's client takes its keys with and without the prefix.
    fn get(self, key: &str) -> Option<&'a str> {
        self.0.get(&format!("schema.registry.{key}")).or_else(|| self.0.get(key)).map(String::as_str)
    }

    fn require(self, key: &str) -> Result<&'a str, String> {
        self.get(key).ok_or_else(|| format!("The property {key} is missing"))
    }

    fn flag(self, key: &str) -> Option<bool> {
        self.get(key).map(|value| value.trim().eq_ignore_ascii_case("true"))
    }
}
