//! Kafka Connect's `JsonConverter` writes a decimal as base64, and its scale into the schema beside it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use serde_json::value::RawValue;

use super::fields::{members, unquoted};

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// Each level of the payload is parsed again.
const MAX_ENVELOPE_BYTES: usize = 1024 * 1024;

/// The envelope with its decimals as numbers. `None` if it has none.
pub fn as_numbers(json: &str) -> Option<String> {
    if json.len() > MAX_ENVELOPE_BYTES || !json.contains(DECIMAL) {
        return None;
    }
    let envelope = members(json)?;
    let schema: Value = serde_json::from_str(envelope.get("schema")?.get()).ok()?;

    let mut found = Vec::new();
    collect(&schema, envelope.get("payload")?.get(), &mut found);
    found.sort_by_key(|(spelled, _)| spelled.as_ptr());

    let mut result = String::new();
    let mut copied = 0;
    for (spelled, number) in found {
        let at = spelled.as_ptr().addr() - json.as_ptr().addr();
        result += json.get(copied..at)?;
        result += &number;
        copied = at + spelled.len();
    }
    Some(result + json.get(copied..)?)
}

/// Adds the pieces of `json` that are decimals, each with its number. The parser has limited the schema's depth.
fn collect<'a>(schema: &Value, json: &'a str, found: &mut Vec<(&'a str, String)>) -> Option<()> {
    if schema.get("name").and_then(Value::as_str) == Some(DECIMAL) {
        let scale = schema.pointer("/parameters/scale")?.as_str()?.parse().ok()?;
        found.push((json, number(json, scale)?));
    } else if let Some(of_items) = schema.get("items") {
        for item in serde_json::from_str::<Vec<&RawValue>>(json).ok()? {
            collect(of_items, item.get(), found);
        }
    } else {
        let fields = schema.get("fields")?.as_array()?;
        let mut values = members(json)?;
        for field in fields {
            if let Some(value) = values.remove(field.get("field")?.as_str()?) {
                collect(field, value.get(), found);
            }
        }
    }
    Some(())
}

/// `None` for more than 38 digits, and for what is a number or null already.
fn number(json: &str, scale: u8) -> Option<String> {
    let bytes = STANDARD.decode(unquoted(json)).ok().filter(|_| json.starts_with('"'))?;
    let (first, rest) = bytes.split_first().filter(|_| bytes.len() <= size_of::<i128>())?;
    let unscaled = rest.iter().fold(i128::from(first.cast_signed()), |number, byte| number << 8 | i128::from(*byte));

    let scale = usize::from(scale);
    let sign = if unscaled < 0 { "-" } else { "" };
    let mut text = format!("{sign}{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    Some(text)
}
