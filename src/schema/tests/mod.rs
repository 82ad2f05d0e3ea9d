//! Tests through the public interface. compat-tests/registry compares Avro with its Java library.

mod avro;
mod json_schema;
mod limits;
mod properties;
mod protobuf;

use crate::{Direction, Format, Origin, Policy, Reference, Schema, SchemaError, frame, unframe};

/// The tests write JSON with single quotes.
fn quotes(text: &str) -> String {
    text.replace('\'', "\"")
}

fn try_parse(format: Format, text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|(name, text)| Reference { name: (*name).to_owned(), text: quotes(text) }).collect();
    Schema::parse(format, &quotes(text), &references, Origin::New)
}

#[track_caller]
fn parse(format: Format, text: &str) -> Schema {
    try_parse(format, text, &[]).unwrap()
}

fn messages(old: &Schema, new: &Schema) -> Vec<String> {
    new.incompatibilities(old, Direction::Backward, Policy::Strict).unwrap()
}

/// Each line is `old => new => the error types`.
#[track_caller]
fn check_changes(table: &str, parse: impl Fn(&str) -> Schema) {
    for line in table.lines() {
        let cells: Vec<_> = line.split("=>").map(str::trim).collect();
        let messages = messages(&parse(cells[0]), &parse(cells[1]));
        let kinds: Vec<_> = messages.iter().map(|message| message.split(['\'', '"']).nth(1).unwrap()).collect();
        assert_eq!(kinds.join(" "), cells[2], "{line}");
    }
}

#[track_caller]
fn assert_says<T>(outcome: Result<T, impl ToString>, words: &str) {
    let text = outcome.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(text.contains(words), "{text:?} does not say {words:?}");
}

#[test]
fn a_frame_has_the_magic_byte_and_the_id() {
    assert_eq!(frame(258, b"x"), b"\0\0\0\x01\x02x");
    assert_eq!(unframe(b"\0\0\0\x01\x02x"), Ok((258, &b"x"[..])));
    assert!(unframe(b"\0\0\0\x01").is_err() && unframe(b"plain text").is_err());
}

#[test]
fn formats_do_not_read_each_other() {
    assert_eq!(messages(&parse(Format::Avro, "{'type':'string'}"), &parse(Format::Json, "{'type':'string'}")).len(), 1);
}

#[test]
fn threads_can_share_a_schema() {
    let schema = std::sync::Arc::new(parse(Format::Avro, "'int'"));
    assert_eq!(std::thread::spawn(move || schema.decode(&[3])).join().unwrap().unwrap(), "-2");
}

#[test]
fn only_encoding_refuses_a_key_that_is_given_twice() {
    let twice = quotes("{'a':1,'a':2}");
    let json = parse(Format::Json, "{'type':'string','type':'object'}");
    assert_eq!(json.decode(twice.as_bytes()).unwrap(), quotes("{'a':2}"));
    assert_eq!(json.validate(twice.as_bytes()), Ok(()));

    let avro = parse(Format::Avro, "{'type':'map','values':'string','values':'int'}");
    for schema in [json, avro, parse(Format::Protobuf, "message M { optional int32 a = 1; }")] {
        assert_says(schema.encode(&twice, None), "'a' is given twice");
    }
}
