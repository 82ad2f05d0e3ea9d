//! Finds what prost-reflect loses without an error, on the way from JSON to a message and back.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::value::read;
use crate::ValueError;
use crate::json::{Json, reduced};
use crate::limits::{MAX_DEPTH, shortened};

const ANY: &str = "google.protobuf.Any";

/// Refuses a field that is given twice, and an integer that would change. The library must have accepted the JSON.
pub fn check_message(message: &MessageDescriptor, value: &Json) -> Result<(), ValueError> {
    match message.full_name() {
        "google.protobuf.Int64Value" => check_value(&Kind::Int64, value),
        "google.protobuf.UInt64Value" => check_value(&Kind::Uint64, value),
        // Their keys are data, not the names of fields.
        "google.protobuf.Struct" | "google.protobuf.Value" | "google.protobuf.ListValue" => Ok(()),
        ANY => match value.text_of("@type").and_then(|url| packed_type(message, url)) {
            Some(inner) if inner.package_name() == "google.protobuf" => {
                value.get("value").map_or(Ok(()), |wrapped| check_message(&inner, wrapped))
            }
            Some(inner) => check_fields(&inner, value),
            None => Ok(()),
        },
        _ if message.is_map_entry() => check_map(message, value),
        _ => check_fields(message, value),
    }
}

fn check_fields(message: &MessageDescriptor, value: &Json) -> Result<(), ValueError> {
    let mut names = BTreeMap::<u32, &str>::new();
    for (name, item) in value.as_object().into_iter().flatten() {
        let field = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
        let extension = || message.get_extension_by_json_name(name).map(|it| (it.number(), it.kind()));
        let Some((number, kind)) = field.map(|it| (it.number(), it.kind())).or_else(extension) else { continue };

        if let Some(other) = names.insert(number, name.as_str()) {
            let problem = format!("it is given twice, also as '{}': remove one", shortened(other));
            return Err(ValueError::new(problem).in_field(name));
        }
        check_value(&kind, item).map_err(|error| error.in_field(name))?;
    }
    Ok(())
}

fn check_map(entry: &MessageDescriptor, value: &Json) -> Result<(), ValueError> {
    let has_text_keys = matches!(entry.map_entry_key_field().kind(), Kind::String);
    let kind = entry.map_entry_value_field().kind();
    let mut numbers = BTreeSet::new();
    for (key, item) in value.as_object().into_iter().flatten() {
        // "1" and "01" are the same number.
        if !has_text_keys && key.parse::<i128>().is_ok_and(|number| !numbers.insert(number)) {
            return Err(ValueError::new("it is given twice: remove one").in_field(key));
        }
        check_value(&kind, item).map_err(|error| error.in_field(key))?;
    }
    Ok(())
}

fn check_value(kind: &Kind, value: &Json) -> Result<(), ValueError> {
    match (kind, value) {
        (_, Json::Array(items)) => items
            .iter()
            .enumerate()
            .try_for_each(|(index, item)| check_value(kind, item).map_err(|error| error.in_item(index))),
        (Kind::Message(inner), _) => check_message(inner, value),
        (Kind::Int64 | Kind::Sint64 | Kind::Sfixed64, Json::Number(number)) => check_integer::<i64>(number),
        (Kind::Uint64 | Kind::Fixed64, Json::Number(number)) => check_integer::<u64>(number),
        _ => Ok(()),
    }
}

/// The library reads a number as `f64` if it has a point or an exponent, or is out of range.
fn check_integer<T: TryFrom<i128>>(number: &str) -> Result<(), ValueError> {
    let whole = number.parse::<i128>().or_else(|_| number.parse::<f64>().map(|float| float as i128));
    if whole.is_ok_and(|whole| T::try_from(whole).is_ok() && reduced(&whole.to_string()) == reduced(number)) {
        return Ok(());
    }
    let found = shortened(number);
    Err(ValueError::new(format!("expected an integer within its type's range, in plain digits, found {found}")))
}

pub fn has_unknown_fields(message: &DynamicMessage, depth: usize) -> bool {
    // Each `Any` can hold the next one. A value of this depth is never decoded.
    if depth > MAX_DEPTH {
        return false;
    }

    let is_within = |value: &Value| value.as_message().is_some_and(|inner| has_unknown_fields(inner, depth + 1));
    let mut values = message.fields().map(|(_, value)| value).chain(message.extensions().map(|(_, value)| value));
    message.unknown_fields().next().is_some()
        || unpacked(message).is_some_and(|inner| has_unknown_fields(&inner, depth + 1))
        || values.any(|value| match value {
            Value::List(items) => items.iter().any(is_within),
            Value::Map(items) => items.values().any(is_within),
            _ => is_within(value),
        })
}

/// The message inside, if this is an `Any`.
fn unpacked(message: &DynamicMessage) -> Option<DynamicMessage> {
    let any = message.descriptor();
    if any.full_name() != ANY {
        return None;
    }

    let url = message.get_field_by_name("type_url")?;
    let value = message.get_field_by_name("value")?;
    let bytes = value.as_bytes()?;
    read(&packed_type(&any, url.as_str()?)?, bytes).ok()
}

fn packed_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit_once('/')?.1)
}
