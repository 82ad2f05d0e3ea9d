//! The search line, such as `from:2h key=42 header.type:order .customer.id>17`. It is no script: it only compares.

use chrono::{DateTime, NaiveDateTime};
use memchr::memmem::Finder;
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use super::decode::{Decoder, Part, Transaction};
use crate::protocol::records::Record;

const MAX_LINE_BYTES: usize = 4096;
/// Also the most steps in a field's path.
const MAX_TERMS: usize = 16;
/// To find a field takes memory for each of its neighbours.
const MAX_JSON_BYTES: usize = 16 * 1024 * 1024;
/// The longer ones first.
const OPERATORS: [&str; 7] = ["!=", "<=", ">=", "=", "<", ">", ":"];

pub struct Query {
    pub partitions: Option<BTreeSet<i32>>,
    pub offsets: Range<i64>,
    pub times_ms: RangeInclusive<i64>,
    /// Each with whether it is negated.
    terms: Vec<(bool, Term)>,
}

enum Term {
    Anywhere(Needle),
    In(Part, Needle),
    Header(String, Option<Needle>),
    Field { path: Vec<String>, operator: &'static str, wanted: String },
    Is(Transaction),
    Tombstone,
}

struct Needle {
    /// The text, and the ways in which JSON spells it.
    spellings: Vec<Finder<'static>>,
    is_whole: bool,
}

impl Needle {
    fn new(text: &str, is_whole: bool) -> Self {
        let escaped = |escape: fn(u16) -> String| -> String {
            let spell = |unit: u16| if unit < 128 { char::from(unit as u8).to_string() } else { escape(unit) };
            text.encode_utf16().map(spell).collect()
        };
        let all = [text.to_owned(), escaped(|unit| format!("\\u{unit:04x}")), escaped(|unit| format!("\\u{unit:04X}"))];
        Self { spellings: BTreeSet::from(all).iter().map(|one| Finder::new(one).into_owned()).collect(), is_whole }
    }

    fn is_in(&self, bytes: &[u8]) -> bool {
        self.spellings.iter().any(|one| if self.is_whole { one.needle() == bytes } else { one.find(bytes).is_some() })
    }

    /// The bytes come first, because most need no decoder.
    fn is_in_part(&self, part: Part, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        part.of(record).is_some_and(|bytes| self.is_in(bytes))
            || decoder.other_than_bytes(part, record).is_some_and(|text| self.is_in(text.as_bytes()))
    }
}

impl Query {
    /// # Errors
    /// A sentence that names the wrong term.
    pub fn parse(line: &str, now_ms: i64) -> Result<Self, String> {
        let words = (line.len() <= MAX_LINE_BYTES).then(|| words(line)).filter(|words| words.len() <= MAX_TERMS);
        let words = words.ok_or(format!("a search has at most {MAX_TERMS} terms and {MAX_LINE_BYTES} bytes"))?;
        let mut query =
            Self { partitions: None, offsets: 0..i64::MAX, times_ms: i64::MIN..=i64::MAX, terms: Vec::new() };
        for word in words {
            query.add(word, now_ms).map_err(|advice| format!("cannot search for {word}: {advice}"))?;
        }
        Ok(query)
    }

    fn add(&mut self, word: &str, now_ms: i64) -> Result<(), &'static str> {
        let negated = word.strip_prefix('-').filter(|rest| !rest.is_empty());
        let word = negated.unwrap_or(word);
        let (name, operator, value) = split(word).unwrap_or_default();
        let needle = || Needle::new(&value, operator != ":");
        let term = match (name, operator) {
            ("partition" | "offset" | "from" | "to", ":" | "=") if negated.is_none() => {
                return self.limit(name, &value, now_ms);
            }
            ("partition" | "offset" | "from" | "to", _) => return Err("write it as offset:5..9, and without a minus"),
            ("key", ":" | "=") => Term::In(Part::Key, needle()),
            ("value", ":" | "=") => Term::In(Part::Value, needle()),
            ("key" | "value", _) => return Err("use : for a part, = for the whole, and a minus before it to negate"),
            ("header", ":") => Term::Header(value, None),
            ("is", ":") => match value.as_str() {
                "aborted" => Term::Is(Transaction::Aborted),
                "open" => Term::Is(Transaction::Open),
                "tombstone" => Term::Tombstone,
                _ => return Err("use is:aborted, is:open or is:tombstone"),
            },
            _ => match name.split_once('.') {
                Some(("header", name)) if [":", "="].contains(&operator) => Term::Header(name.into(), Some(needle())),
                Some(("", path)) => {
                    let path = path.splitn(MAX_TERMS, ['.', '[', ']']).filter(|step| !step.is_empty());
                    Term::Field { path: path.map(str::to_owned).collect(), operator, wanted: value }
                }
                _ => Term::Anywhere(Needle::new(&unquoted(word), false)),
            },
        };
        self.terms.push((negated.is_some(), term));
        Ok(())
    }

    fn limit(&mut self, name: &str, value: &str, now_ms: i64) -> Result<(), &'static str> {
        let time = || time_ms(value, now_ms).ok_or("write a time as 90s, 15m, 2h, 7d or 2026-01-31T12:00:00Z");
        match name {
            "from" => self.times_ms = time()?..=*self.times_ms.end(),
            "to" => self.times_ms = *self.times_ms.start()..=time()?,
            "offset" => {
                let (first, last) = value.split_once("..").unwrap_or((value, value));
                let number = |text: &str, default: i64| if text.is_empty() { Some(default) } else { text.parse().ok() };
                let (first, last) = number(first, 0).zip(number(last, i64::MAX)).ok_or("write 5, 5..9, 5.. or ..9")?;
                self.offsets = first..last.saturating_add(1);
            }
            _ => {
                let partitions: Result<BTreeSet<i32>, _> = value.split(',').map(str::parse).collect();
                self.partitions = Some(partitions.map_err(|_| "write numbers, such as partition:0,2")?);
            }
        }
        Ok(())
    }

    pub fn matches(&self, record: &Record<'_>, transaction: Option<Transaction>, decoder: &mut Decoder) -> bool {
        self.times_ms.contains(&record.timestamp_ms)
            && self.terms.iter().all(|(is_negated, term)| term.matches(record, transaction, decoder) != *is_negated)
    }
}

impl Term {
    fn matches(&self, record: &Record<'_>, transaction: Option<Transaction>, decoder: &mut Decoder) -> bool {
        match self {
            Self::Anywhere(needle) => {
                [Part::Value, Part::Key].into_iter().any(|part| needle.is_in_part(part, record, decoder))
                    || record
                        .headers
                        .iter()
                        .any(|(name, value)| needle.is_in(name) || needle.is_in(value.unwrap_or(&[])))
            }
            Self::In(part, needle) => needle.is_in_part(*part, record, decoder),
            Self::Header(wanted, needle) => record.headers.iter().any(|(name, value)| {
                name == wanted.as_bytes()
                    && needle.as_ref().is_none_or(|one| value.is_some_and(|value| one.is_in(value)))
            }),
            Self::Field { path, operator, wanted } => decoder.json_value(record).is_some_and(|(json, is_avro)| {
                json.len() <= MAX_JSON_BYTES
                    && field(&json, path, is_avro).is_some_and(|found| compare(found, operator, wanted))
            }),
            Self::Is(wanted) => transaction == Some(*wanted),
            Self::Tombstone => record.value.is_none(),
        }
    }
}

/// Splits at spaces outside quotes.
fn words(line: &str) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_gap = move |letter: char| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter.is_whitespace() && !is_quoted
    };
    line.split(is_gap).filter(|word| !word.is_empty()).collect()
}

/// Quotes count only around the whole text, so that a piece of JSON can be pasted.
fn unquoted(text: &str) -> String {
    serde_json::from_str(text).unwrap_or_else(|_| text.to_owned())
}

/// The name, the operator and the value.
fn split(word: &str) -> Option<(&str, &'static str, String)> {
    let (name, rest) = word.split_at_checked(word.find(['!', '<', '>', '=', ':', '"'])?)?;
    OPERATORS.into_iter().find_map(|operator| Some((name, operator, unquoted(rest.strip_prefix(operator)?))))
}

/// An age, a date (in UTC if it names no zone), or milliseconds since 1970.
fn time_ms(text: &str, now_ms: i64) -> Option<i64> {
    let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000), ('w', 604_800_000)];
    let age = |(unit, unit_ms): (char, i64)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(unit_ms);
    let local = |rest: &str| format!("{}{rest}", text.trim_end_matches('Z')).parse::<NaiveDateTime>().ok();
    (text.parse().ok())
        .or_else(|| now_ms.checked_sub(units.into_iter().find_map(age)?))
        .or_else(|| Some(DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis()))
        .or_else(|| Some(["", ":00", "T00:00:00"].into_iter().find_map(local)?.and_utc().timestamp_millis()))
}

fn members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

/// Avro wraps the value of a union: `{"string":"a"}`.
fn in_union(json: &str) -> Option<&str> {
    members(json).filter(|members| members.len() == 1)?.into_values().next().map(RawValue::get)
}

fn child<'a>(json: &'a str, step: &str) -> Option<&'a str> {
    let item = || serde_json::from_str::<Vec<&RawValue>>(json).ok()?.get(step.parse::<usize>().ok()?).copied();
    members(json).and_then(|mut members| members.remove(step)).or_else(item).map(RawValue::get)
}

/// The JSON of a field. Numbers stay text, and so exact.
fn field<'a>(mut json: &'a str, path: &[String], is_avro: bool) -> Option<&'a str> {
    for step in path {
        json = child(json, step).or_else(|| child(in_union(is_avro.then_some(json)?)?, step))?;
    }
    Some(is_avro.then_some(json).and_then(in_union).unwrap_or(json))
}

fn compare(json: &str, operator: &str, wanted: &str) -> bool {
    // Protobuf's JSON has large numbers as strings.
    let found = unquoted(json);
    let order = match (found.parse::<i128>().ok().zip(wanted.parse::<i128>().ok()), wanted.parse::<f64>()) {
        (Some((found, wanted)), _) => Some(found.cmp(&wanted)),
        (None, Ok(wanted)) if wanted.is_finite() => {
            found.parse().ok().and_then(|found: f64| found.partial_cmp(&wanted))
        }
        _ => Some(found.as_str().cmp(wanted)),
    };
    match (operator, order) {
        (":", _) => found.contains(wanted),
        ("!=", order) => order != Some(Ordering::Equal),
        (_, Some(Ordering::Less)) => operator.contains('<'),
        (_, Some(Ordering::Equal)) => operator.contains('='),
        (_, Some(Ordering::Greater)) => operator.contains('>'),
        (_, None) => false,
    }
}
