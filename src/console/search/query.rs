//! The search line, such as `from:2h key=42 header.type:order .customer.id>17`. It is no script: it only compares.

use chrono::{DateTime, NaiveDate, NaiveDateTime};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::{Range, RangeInclusive};

use super::decode::{Decoder, Part, Transaction, header_number};
use super::fields::{Path, unquoted};
use super::needle::{Case, Needle};
use super::words;
use crate::access;
use crate::protocol::records::Record;

const MAX_LINE_BYTES: usize = 4096;
const MAX_TERMS: usize = 16;
const DAY_MS: i64 = 86_400_000;
const ALL_TIMES: RangeInclusive<i64> = i64::MIN..=i64::MAX;
const BRACKETS: &str = "brackets work only as in (a OR b) c. Put a text with brackets in quotes";

/// How a line is read. A stored search keeps its rules, or dead letters would be skipped or sent twice.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rules {
    /// With [`Case::Literal`], `key.id=5` is only text. Times in fields are text. The last `from:` and `to:` count.
    #[default]
    V1,
    V2,
}

impl Rules {
    pub const NEWEST: Self = Self::V2;
}

pub struct Query {
    pub partitions: Option<BTreeSet<i32>>,
    pub offsets: Range<i64>,
    pub times_ms: RangeInclusive<i64>,
    /// Whether Ottla 0.2 would take the line for something else.
    pub has_new_syntax: bool,
    /// Each `from:` and each `to:`.
    starts_ms: Vec<i64>,
    ends: Vec<End>,
    rules: Rules,
    terms: Vec<Term>,
}

struct End {
    time_ms: i64,
    is_date: bool,
}

impl End {
    /// `from:` and `to:` with the same date mean that day.
    fn last_ms(&self, from_ms: i64) -> i64 {
        let is_whole_day = self.is_date && (self.time_ms..self.time_ms + DAY_MS).contains(&from_ms);
        if is_whole_day { self.time_ms + DAY_MS - 1 } else { self.time_ms }
    }
}

enum Term {
    Anywhere(Needle),
    In(Part, Needle),
    Header(String, Option<Needle>),
    Field(Comparison),
    Is(Transaction),
    Tombstone,
    Not(Box<Term>),
    Either(Box<Term>, Box<Term>),
}

struct Comparison {
    name: String,
    path: Path,
    operator: &'static str,
    wanted: String,
    /// In UTC.
    wanted_time: Option<NaiveDateTime>,
    ignores_case: bool,
}

/// How the line was read. The times are numbers, so that the page can show them in its own zone.
#[derive(PartialEq, Serialize)]
pub struct Understood {
    terms: Vec<String>,
    from_ms: Option<i64>,
    to_ms: Option<i64>,
}

fn is_or(word: &str) -> bool {
    matches!(word, "OR" | "||")
}

fn is_and(word: &str) -> bool {
    matches!(word, "AND" | "&&")
}

impl Query {
    /// # Errors
    /// A sentence that names the wrong term.
    pub fn parse(line: &str, now_ms: i64, case: Case) -> Result<Self, String> {
        Self::parse_by(Rules::NEWEST, line, now_ms, case)
    }

    pub fn parse_by(rules: Rules, line: &str, now_ms: i64, case: Case) -> Result<Self, String> {
        let too_long = || format!("a search has at most {MAX_TERMS} terms and {MAX_LINE_BYTES} bytes");
        let spaced = (line.len() <= MAX_LINE_BYTES).then(|| words::split_at_spaces(line)).ok_or_else(too_long)?;
        let has_logic = spaced.len() > 2 && spaced.iter().any(|word| is_or(word) || is_and(word));
        let case = if case == Case::Literal && has_logic { Case::Exact } else { case };
        let mut words = words::joined(&spaced, case == Case::Literal);
        if words.len() > 2 {
            words.retain(|word| !is_and(word));
        }
        if words.iter().filter(|word| !is_or(word)).count() > MAX_TERMS {
            return Err(too_long());
        }

        let mut query = Self {
            partitions: None,
            offsets: 0..i64::MAX,
            times_ms: ALL_TIMES,
            has_new_syntax: words.len() != spaced.len(),
            starts_ms: Vec::new(),
            ends: Vec::new(),
            rules,
            terms: Vec::new(),
        };
        let has_or = words.iter().any(|word| is_or(word));
        for group in words.chunk_by(|one, next| is_or(one) || is_or(next)) {
            let added = match group {
                [word] if has_or && (word.starts_with('(') || word.ends_with(')')) => Err(BRACKETS),
                [word] => query.add(word, now_ms, case),
                _ => query.add_alternatives(group, case),
            };
            added.map_err(|advice| format!("cannot search for {}: {advice}", group.join(" ")))?;
        }

        query.intersect_times();
        if query.times_ms.is_empty() {
            return Err("cannot search from a time that is after to: swap them".to_owned());
        }
        Ok(query)
    }

    fn intersect_times(&mut self) {
        let count = if self.rules == Rules::V1 { 1 } else { MAX_TERMS };
        let from_ms = self.starts_ms.iter().rev().take(count).copied().fold(i64::MIN, i64::max);
        let to_ms = self.ends.iter().rev().take(count).map(|end| end.last_ms(from_ms)).fold(i64::MAX, i64::min);
        self.times_ms = from_ms..=to_ms;

        // Ottla 0.2 takes the last of each, as it is written.
        self.has_new_syntax |= self.starts_ms.last().is_some_and(|start_ms| *start_ms != from_ms);
        self.has_new_syntax |= self.ends.last().is_some_and(|end| end.time_ms != to_ms);
    }

    fn add(&mut self, word: &str, now_ms: i64, case: Case) -> Result<(), &'static str> {
        if let Some((name @ ("partition" | "offset" | "from" | "to"), ":" | "=", value)) = words::split(word) {
            return self.limit(name, &words::unquoted(value), now_ms);
        }

        let term = Term::parse(word, case, self.rules)?;
        let has_new_sign = ["==", "='", ":'", "[]", "[*]", "$."].iter().any(|sign| word.contains(sign));
        self.has_new_syntax |= has_new_sign && !matches!(term, Term::Anywhere(_));
        self.terms.push(term);
        Ok(())
    }

    /// `group` has words with OR between them, and may be in brackets.
    fn add_alternatives(&mut self, group: &[String], case: Case) -> Result<(), &'static str> {
        let mut words: Vec<&str> = group.iter().map(String::as_str).filter(|word| !is_or(word)).collect();
        if words.len() * 2 != group.len() + 1 {
            return Err("put OR between two terms, or in quotes to search for the word");
        }
        if let [first, .., last] = words.as_mut_slice()
            && let Some(inside) = first.strip_prefix('(').zip(last.strip_suffix(')'))
        {
            (*first, *last) = inside;
        }
        if words.iter().any(|word| word.is_empty() || word.trim_start_matches('-').starts_with('(')) {
            return Err(BRACKETS);
        }

        let terms = words.into_iter().map(|word| Term::parse(word, case, self.rules)).collect::<Result<Vec<_>, _>>()?;
        self.terms.extend(terms.into_iter().reduce(Term::or));
        self.has_new_syntax = true;
        Ok(())
    }

    fn limit(&mut self, name: &str, value: &str, now_ms: i64) -> Result<(), &'static str> {
        let time = || time_ms(value, now_ms).ok_or("write a time as 90s, 15m, 2h, 7d or 2026-01-31T12:00:00Z");
        match name {
            "from" => self.starts_ms.push(time()?),
            "to" => self.ends.push(End { time_ms: time()?, is_date: value.parse::<NaiveDate>().is_ok() }),
            "offset" => {
                let (first, last) = value.split_once("..").unwrap_or((value, value));
                let number = |text: &str, default: i64| if text.is_empty() { Some(default) } else { text.parse().ok() };
                let (first, last) = number(first, 0).zip(number(last, i64::MAX)).ok_or("write 5, 5..9, 5.. or ..9")?;
                self.offsets = self.offsets.start.max(first)..self.offsets.end.min(last.saturating_add(1));
            }
            _ => {
                let partitions: Result<BTreeSet<i32>, _> = value.split(',').map(str::parse).collect();
                let partitions = partitions.map_err(|_| "write numbers, such as partition:0,2")?;
                self.partitions = Some(self.partitions.as_ref().unwrap_or(&partitions) & &partitions);
            }
        }
        Ok(())
    }

    pub fn matches(&self, record: &Record<'_>, transaction: Option<Transaction>, decoder: &mut Decoder) -> bool {
        self.times_ms.contains(&record.timestamp_ms)
            && self.terms.iter().all(|term| term.matches(record, transaction, decoder))
    }

    pub fn has_times(&self) -> bool {
        self.times_ms != ALL_TIMES
    }

    /// Whether it finds every record of its partitions and offsets.
    pub fn matches_all(&self) -> bool {
        self.terms.is_empty() && !self.has_times()
    }

    pub fn understood(&self) -> Understood {
        let mut terms: Vec<String> = self.terms.iter().map(Term::to_string).collect();
        if let Some(partitions) = &self.partitions {
            let numbers: Vec<String> = partitions.iter().map(i32::to_string).collect();
            terms.push(match numbers.is_empty() {
                true => "no partition (write several as partition:0,2)".to_owned(),
                false => format!("partition {}", numbers.join(" or ")),
            });
        }
        match self.offsets {
            Range { start: 0, end: i64::MAX } => {}
            Range { start, end: i64::MAX } => terms.push(format!("offset {start} or higher")),
            Range { start, end } => terms.push(format!("offset {start} to {}", end - 1)),
        }

        let from_ms = Some(*self.times_ms.start()).filter(|time_ms| *time_ms > i64::MIN);
        let to_ms = Some(*self.times_ms.end()).filter(|time_ms| *time_ms < i64::MAX);
        Understood { terms, from_ms, to_ms }
    }
}

impl Term {
    fn parse(word: &str, case: Case, rules: Rules) -> Result<Self, &'static str> {
        match word.strip_prefix('-').filter(|rest| !rest.is_empty()) {
            Some(rest) => Ok(Self::Not(Box::new(Self::positive(rest, case, rules)?))),
            None => Self::positive(word, case, rules),
        }
    }

    fn positive(word: &str, case: Case, rules: Rules) -> Result<Self, &'static str> {
        let (name, operator, spelled) = words::split(word).unwrap_or_default();
        let value = words::unquoted(spelled);
        let needle = || Needle::new(&value, operator != ":", case);
        let text = || Needle::new(&unquoted(word), false, case).map(Self::Anywhere);
        let field = || Self::Field(Comparison::new(name, operator, &value, case, rules));

        // `status=FAILED` can be a piece of a log line, or a field without its dot.
        let may_be_field = name.starts_with(char::is_alphabetic) && !value.is_empty() && !value.starts_with("//");
        Ok(match (name, operator) {
            ("partition" | "offset" | "from" | "to", _) => {
                return Err("write it as offset:5..9 or partition:0,2, and without a minus or OR");
            }
            ("key", ":" | "=") => Self::In(Part::Key, needle()?),
            ("value", ":" | "=") => Self::In(Part::Value, needle()?),
            ("key" | "value", _) => return Err("use : for a part, = for the whole, and a minus before it to negate"),
            ("header", ":") => Self::Header(value, None),
            ("is", ":") => match value.as_str() {
                "aborted" => Self::Is(Transaction::Aborted),
                "open" => Self::Is(Transaction::Open),
                "tombstone" => Self::Tombstone,
                _ => return Err("use is:aborted, is:open or is:tombstone"),
            },
            _ => match name.split_once('.') {
                Some(("header", name)) if [":", "="].contains(&operator) => Self::Header(name.into(), Some(needle()?)),
                Some(("header", _)) => return Err("use : or = for a header, and a minus before it to negate"),
                Some(("" | "$", _)) if spelled.starts_with('~') => {
                    return Err("there are no patterns: use : for a part");
                }
                Some(("" | "$", _)) => field(),
                // A field of the key has no other spelling.
                Some(("key", _)) if may_be_field && rules != Rules::V1 => text()?.or(field()),
                _ if may_be_field && case != Case::Literal => text()?.or(field()),
                _ => text()?,
            },
        })
    }

    fn or(self, other: Self) -> Self {
        Self::Either(Box::new(self), Box::new(other))
    }

    fn matches(&self, record: &Record<'_>, transaction: Option<Transaction>, decoder: &mut Decoder) -> bool {
        match self {
            Self::Anywhere(needle) => {
                [Part::Value, Part::Key].into_iter().any(|part| is_in_part(needle, part, record, decoder))
                    || record
                        .headers
                        .iter()
                        .any(|(name, value)| needle.is_in(name) || is_in_header(needle, name, value))
            }
            Self::In(part, needle) => is_in_part(needle, *part, record, decoder),
            Self::Header(wanted, needle) => record.headers.iter().any(|(name, value)| {
                name == wanted.as_bytes() && needle.as_ref().is_none_or(|needle| is_in_header(needle, name, value))
            }),
            Self::Field(comparison) => comparison.matches(record, decoder),
            Self::Is(wanted) => transaction == Some(*wanted),
            Self::Tombstone => record.value.is_none(),
            Self::Not(term) => !term.matches(record, transaction, decoder),
            Self::Either(one, other) => [one, other].iter().any(|term| term.matches(record, transaction, decoder)),
        }
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anywhere(needle) => write!(f, "{needle}"),
            Self::In(part, needle) => write!(f, "{} {needle}", access::word(part)),
            Self::Header(name, Some(needle)) => write!(f, "header {name} {needle}"),
            Self::Header(name, None) => write!(f, "has the header {name}"),
            Self::Field(Comparison { name, operator, wanted, ignores_case, .. }) => {
                let verb = if *operator == ":" { "contains" } else { operator };
                write!(f, "field {name} {verb} {wanted:?}{}", if *ignores_case { " in any case" } else { "" })
            }
            Self::Is(state) => write!(f, "its transaction is {}", access::word(state)),
            Self::Tombstone => f.write_str("value is null"),
            Self::Not(term) => write!(f, "not ({term})"),
            Self::Either(one, other) => write!(f, "{one} or {other}"),
        }
    }
}

/// The bytes come first, because most need no decoder.
fn is_in_part(needle: &Needle, part: Part, record: &Record<'_>, decoder: &mut Decoder) -> bool {
    part.of(record).is_some_and(|bytes| needle.is_in(bytes))
        || decoder.other_than_bytes(part, record).is_some_and(|text| needle.is_in_decoded(&text))
}

fn is_in_header(needle: &Needle, name: &[u8], value: Option<&[u8]>) -> bool {
    let Some(bytes) = value else { return false };
    needle.is_in(bytes) || header_number(name, bytes).is_some_and(|number| needle.is_in(number.to_string().as_bytes()))
}

impl Comparison {
    fn new(name: &str, operator: &'static str, wanted: &str, case: Case, rules: Rules) -> Self {
        let may_ignore = operator == ":" || (case == Case::Ignore && matches!(operator, "=" | "!="));
        let ignores_case = may_ignore && case.is_ignored_for(wanted);
        let wanted_time = field_time(wanted).filter(|_| operator != ":" && rules != Rules::V1);
        Self {
            name: name.to_owned(),
            path: Path::parse(name),
            operator,
            wanted: wanted.to_owned(),
            wanted_time,
            ignores_case,
        }
    }

    fn matches(&self, record: &Record<'_>, decoder: &mut Decoder) -> bool {
        // So an Avro timestamp can be compared with a number, and with a date.
        let times_as_text = self.wanted.parse::<f64>().is_err();
        let Some((json, dialect)) = decoder.json(self.path.part, record, times_as_text) else { return false };

        // Protobuf's JSON has large numbers as strings.
        self.path.find(&json, dialect).into_iter().map(unquoted).any(|found| self.holds_for(&found))
    }

    fn holds_for(&self, found: &str) -> bool {
        if let Some(wanted) = self.wanted_time
            && let Some(found) = field_time(found)
        {
            return allows(self.operator, Some(found.cmp(&wanted)));
        }

        match self.ignores_case {
            true => compare(&found.to_lowercase(), self.operator, &self.wanted.to_lowercase()),
            false => compare(found, self.operator, &self.wanted),
        }
    }
}

/// An age, a date (in UTC if it names no zone), or milliseconds since 1970.
fn time_ms(text: &str, now_ms: i64) -> Option<i64> {
    let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000), ('w', 604_800_000)];
    let age = |(unit, unit_ms): (char, i64)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(unit_ms);
    (text.parse().ok())
        .or_else(|| now_ms.checked_sub(units.into_iter().find_map(age)?))
        .or_else(|| Some(utc_time(text)?.and_utc().timestamp_millis()))
}

fn utc_time(text: &str) -> Option<NaiveDateTime> {
    let local =
        |rest: &str| format!("{}{rest}", text.trim_end_matches('Z').replace(' ', "T")).parse::<NaiveDateTime>().ok();
    let with_zone = text.parse().or_else(|_| DateTime::parse_from_str(&text.replace(' ', "T"), "%FT%R%z"));
    with_zone.ok().map(|time| time.naive_utc()).or_else(|| ["", ":00", "T00:00:00"].into_iter().find_map(local))
}

/// It needs a full date, because a code such as `1-2-3` is no time.
fn field_time(text: &str) -> Option<NaiveDateTime> {
    let has_date = matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, ..]);
    if has_date { utc_time(text) } else { None }
}

fn compare(found: &str, operator: &str, wanted: &str) -> bool {
    let order = match (found.parse::<i128>().ok().zip(wanted.parse::<i128>().ok()), wanted.parse::<f64>()) {
        (Some((found, wanted)), _) => Some(found.cmp(&wanted)),
        (None, Ok(wanted)) if wanted.is_finite() => {
            found.parse().ok().and_then(|found: f64| found.partial_cmp(&wanted))
        }
        _ => Some(found.cmp(wanted)),
    };
    if operator == ":" { found.contains(wanted) } else { allows(operator, order) }
}

fn allows(operator: &str, order: Option<Ordering>) -> bool {
    match (operator, order) {
        ("!=", order) => order != Some(Ordering::Equal),
        (_, Some(Ordering::Less)) => operator.contains('<'),
        (_, Some(Ordering::Equal)) => operator.contains('='),
        (_, Some(Ordering::Greater)) => operator.contains('>'),
        (_, None) => false,
    }
}
