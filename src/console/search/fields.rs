//! Finds fields in JSON. Numbers stay text, and so exact.

use serde_json::value::RawValue;
use std::collections::BTreeMap;

use super::decimals;
use super::decode::Part;

/// To find a field takes memory for each of its neighbours.
const MAX_JSON_BYTES: usize = 16 * 1024 * 1024;
const MAX_STEPS: usize = 16;
const ANY_ITEM: &str = "*";

/// What the JSON was made from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Plain,
    /// It wraps the value of a union: `{"string":"a"}`.
    Avro,
    /// It spells the field `order_id` as `orderId`.
    Protobuf,
}

impl Dialect {
    pub fn of(format: &str) -> Self {
        match format {
            "avro" => Self::Avro,
            "protobuf" => Self::Protobuf,
            _ => Self::Plain,
        }
    }

    fn in_union(self, json: &str) -> Option<&str> {
        let members = if self == Self::Avro { members(json)? } else { return None };
        members.values().next().copied().filter(|_| members.len() == 1).map(RawValue::get)
    }
}

/// Such as `.items[0].sku`, `.items[].sku` or `key.id`.
pub struct Path {
    pub part: Part,
    steps: Vec<String>,
}

impl Path {
    pub fn parse(text: &str) -> Self {
        let (part, rest) = match text.split_once('.') {
            Some(("key", rest)) => (Part::Key, rest),
            Some(("" | "$" | "value", rest)) => (Part::Value, rest),
            _ => (Part::Value, text),
        };
        let rest = rest.replace("[]", "[*]");
        let steps = rest.splitn(MAX_STEPS, ['.', '[', ']']).filter(|step| !step.is_empty());
        Self { part, steps: steps.map(str::to_owned).collect() }
    }

    /// The JSON of each field that it names. It may leave out the envelope of Kafka Connect.
    pub fn find<'a>(&self, json: &'a str, dialect: Dialect) -> Vec<&'a str> {
        if json.len() > MAX_JSON_BYTES {
            return Vec::new();
        }

        let found = self.walk(json, dialect);
        if found.is_empty()
            && let Some(payload) = payload(json)
        {
            return self.walk(payload, dialect);
        }
        // Logs often have flat names with dots, such as `http.status`.
        if found.is_empty() && self.steps.len() > 1 {
            return Vec::from_iter(member(json, &self.steps.join("."), dialect));
        }
        found
    }

    fn walk<'a>(&self, json: &'a str, dialect: Dialect) -> Vec<&'a str> {
        let mut found = vec![json];
        for step in &self.steps {
            let below =
                |json| children(json, step, dialect).or_else(|| children(dialect.in_union(json)?, step, dialect));
            found = found.into_iter().filter_map(below).flatten().collect();
        }
        found.into_iter().map(|json| dialect.in_union(json).unwrap_or(json)).collect()
    }
}

pub fn members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

fn member<'a>(json: &'a str, name: &str, dialect: Dialect) -> Option<&'a str> {
    let mut members = members(json)?;
    let mut found = members.remove(name);
    if found.is_none() && dialect == Dialect::Protobuf {
        let joined = name.replace('_', "");
        found = members.into_iter().find(|(other, _)| other.eq_ignore_ascii_case(&joined)).map(|(_, value)| value);
    }
    found.map(RawValue::get)
}

fn children<'a>(json: &'a str, step: &str, dialect: Dialect) -> Option<Vec<&'a str>> {
    if !json.trim_start().starts_with('[') {
        return Some(vec![member(json, step, dialect)?]);
    }

    let mut items = serde_json::from_str::<Vec<&RawValue>>(json).ok()?.into_iter().map(RawValue::get);
    Some(match step.parse() {
        Ok(index) => vec![items.nth(index)?],
        Err(_) if step == ANY_ITEM => items.collect(),
        Err(_) => {
            let below = |item| member(item, step, dialect).or_else(|| member(dialect.in_union(item)?, step, dialect));
            items.filter_map(below).collect()
        }
    })
}

/// The text of a JSON string. Anything else stays as it is.
pub fn unquoted(text: &str) -> String {
    serde_json::from_str(text).unwrap_or_else(|_| text.to_owned())
}

/// Kafka Connect's `JsonConverter` repeats the schema in each record.
fn payload(json: &str) -> Option<&str> {
    let mut members = if json.contains("\"payload\"") { members(json)? } else { return None };
    let is_envelope = members.len() == 2 && members.contains_key("schema");
    members.remove("payload").filter(|_| is_envelope).map(RawValue::get)
}

/// The part of an envelope that tells its record from others. `None` if the JSON is no envelope.
pub fn summary(json: &str, dialect: Dialect) -> Option<String> {
    if json.len() > MAX_JSON_BYTES {
        return None;
    }
    let with_numbers = decimals::as_numbers(json);
    let json = with_numbers.as_deref().unwrap_or(json);
    let payload = payload(json);
    change_event(payload.unwrap_or(json), dialect).or_else(|| payload.map(str::to_owned))
}

/// The operation and the rows of an event from Debezium.
fn change_event(json: &str, dialect: Dialect) -> Option<String> {
    let members = members(json).filter(|members| members.contains_key("source") && members.contains_key("after"))?;
    let mut summary = format!("{{\"op\":{}", members.get("op")?.get());
    for name in ["after", "before"] {
        if let Some(row) = members.get(name).map(|row| row.get()).filter(|row| *row != "null") {
            summary += &format!(",\"{name}\":{}", dialect.in_union(row).unwrap_or(row));
        }
    }
    Some(summary + "}")
}
