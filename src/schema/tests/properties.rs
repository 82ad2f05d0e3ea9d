//! Properties of generated schemas. Each choice comes from one byte, so a small change gives a similar schema.

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};

use super::*;

/// (Avro, JSON Schema, Protobuf, a value of each).
const SCALARS: &[(&str, &str, &str, &str)] = &[
    ("'int'", "{'type':'integer','maximum':99}", "int32", "-7"),
    ("'long'", "{'type':'integer'}", "int64", "9007199254740993"),
    ("'double'", "{'type':'number'}", "double", "0.5"),
    ("'string'", "{'type':'string'}", "string", "'tea'"),
    ("'boolean'", "{'enum':[true,false]}", "bool", "true"),
];

/// A type in each of [`Format::ALL`], and a value of it.
struct Sample {
    texts: [String; 3],
    value: Value,
}

fn record(name: &str, choices: &[u8]) -> Sample {
    let (mut fields, mut properties, mut lines, mut required, mut value) =
        (vec![], vec![], String::new(), vec![], json!({}));
    for (number, choices) in (1..).zip(choices.chunks(choices.len() / 3)).filter(|(_, choices)| choices[0] % 8 != 0) {
        let (avro, json, proto, example) = SCALARS[usize::from(choices[1]) % SCALARS.len()];
        let (mut avro, mut json, mut proto) = (avro.to_owned(), json.to_owned(), proto.to_owned());
        let mut example: Value = serde_json::from_str(&quotes(example)).unwrap();
        if choices.len() > 2 && choices[1] > 127 {
            proto = format!("{name}{number}");
            let message;
            Sample { texts: [json, message, avro], value: example } = record(&proto, &choices[2..]);
            lines += &message;
        }
        let mut label = "optional";
        match choices[0] % 8 {
            1 | 2 => {
                (avro, json) =
                    (format!("{{'type':'array','items':{avro}}}"), format!("{{'type':'array','items':{json}}}"));
                (label, example) = ("repeated", json!([example, example]));
            }
            3..=5 => {
                (avro, json) =
                    (format!("['null',{avro}],'default':null"), format!("{{'oneOf':[{{'type':'null'}},{json}]}}"));
                example = if choices[0] > 127 { Value::Null } else { example };
            }
            _ => required.push(format!("'f{number}'")),
        }
        fields.push(format!("{{'name':'f{number}','type':{avro}}}"));
        properties.push(format!("'f{number}':{json}"));
        lines += &format!("{label} {proto} f{number} = {number};");
        value[format!("f{number}")] = example;
    }
    let [fields, properties, required] = [fields, properties, required].map(|list| list.join(","));
    let texts = [
        format!(
            "{{'type':'object','properties':{{{properties}}},'required':[{required}],'additionalProperties':false}}"
        ),
        format!("message {name} {{ {lines} }}"),
        format!("{{'type':'record','name':'{name}','fields':[{fields}]}}"),
    ];
    Sample { texts, value }
}

fn random() -> TestRng {
    TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32])
}

/// Schemas, each with a changed one.
fn pairs(count: usize) -> impl Iterator<Item = (Sample, Sample)> {
    let mut random = random();
    (0..count).map(move |_| {
        let mut choices = [0; 24].map(|_| random.next_u32() as u8);
        let old = record("R", &choices);
        for _ in 0..3 {
            choices[random.next_u32() as usize % 24] = random.next_u32() as u8;
        }
        (old, record("R", &choices))
    })
}

#[test]
fn the_spelling_of_a_schema_does_not_matter() {
    for (sample, _) in pairs(100) {
        for (format, text) in Format::ALL.into_iter().zip(&sample.texts) {
            let schema = parse(format, text);
            let spaced = text.replace('{', " {\n\t").replace(';', " /* note */ ;").replace("'long'", "{'type':'long'}");
            for other in [spaced.as_str(), schema.canonical()] {
                assert_eq!(parse(format, other).canonical(), schema.canonical());
            }
            // serde_json sorts the keys.
            let reordered = serde_json::from_str::<Value>(&quotes(text)).map(|value| value.to_string());
            for other in [reordered.or_else(|_| schema.formatted("serialized")), schema.normalized()] {
                assert_eq!(parse(format, &other.unwrap()).normalized(), schema.normalized());
            }
        }
    }
}

/// An Avro reader skips the fields that it does not have.
fn known_fields(value: &Value, reader: &str, name: &str) -> Value {
    let Some(fields) = value.as_object() else {
        let items = value.as_array().map(|items| items.iter().map(|item| known_fields(item, reader, name)).collect());
        return items.unwrap_or_else(|| value.clone());
    };
    let record = try_parse(Format::Avro, &format!("'{name}'"), &[("R", reader)]).unwrap();
    let known = fields.iter().filter(|(key, _)| record.has_top_level_field(key));
    known.map(|(key, value)| (key.clone(), known_fields(value, reader, &key.replace('f', name)))).collect()
}

#[test]
fn a_compatible_schema_reads_what_the_old_one_wrote() {
    for (index, format) in Format::ALL.into_iter().enumerate() {
        let mut verdicts = [0, 0];
        for (old, new) in pairs(400).filter(|(old, new)| old.texts != new.texts) {
            let (writer, reader) = (parse(format, &old.texts[index]), parse(format, &new.texts[index]));
            let payload = writer.encode(&old.value.to_string(), None).unwrap();
            assert_eq!(writer.encode(&writer.decode(&payload).unwrap(), None).unwrap(), payload);
            let is_compatible = messages(&writer, &reader).is_empty();
            verdicts[usize::from(is_compatible)] += 1;
            let outcome = match format {
                _ if !is_compatible => continue,
                Format::Avro => {
                    reader.encode(&known_fields(&old.value, &new.texts[index], "R").to_string(), None).map(drop)
                }
                _ => reader.validate(&payload),
            };
            assert_eq!(outcome, Ok(()), "{writer:?} {reader:?}");
        }
        assert!(verdicts.iter().all(|count| *count > 20), "{format:?}: {verdicts:?}");
    }
}

#[test]
fn damaged_input_gives_an_error_or_a_sound_result() {
    let mut random = random();
    let mut damaged = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        let [from, to] = [0, 0].map(|_| random.next_u32() as usize % (bytes.len() + 1));
        let byte = bytes.get(from).copied().filter(|_| from % 2 == 0).unwrap_or(random.next_u32() as u8);
        bytes.splice(to..bytes.len().min(to + from % 3), [byte]);
        bytes
    };
    for (sample, _) in pairs(50) {
        for (format, text) in Format::ALL.into_iter().zip(&sample.texts) {
            let schema = parse(format, text);
            let payload = schema.encode(&sample.value.to_string(), None).unwrap();
            for text in [schema.canonical(), &schema.formatted("serialized").unwrap()].repeat(10) {
                let bytes = damaged(&payload);
                assert!(schema.decode(&bytes).is_ok() || schema.validate(&bytes).is_err(), "{schema:?} {bytes:?}");
                if let Ok(other) =
                    Schema::parse(format, &String::from_utf8_lossy(&damaged(text.as_bytes())), &[], Origin::New)
                {
                    let stored = Schema::parse(format, other.canonical(), &[], Origin::Stored).unwrap();
                    assert_eq!(stored.canonical(), other.canonical());
                    assert_eq!(stored.validate(&payload).is_ok(), other.validate(&payload).is_ok());
                }
            }
        }
    }
}
