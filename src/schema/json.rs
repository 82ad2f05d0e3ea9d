//! JSON that keeps the order of keys and the digits of numbers, and prints as Java's Jackson does.
//!
//! The id of a schema depends on all three. serde_json keeps them only with features that would change all of Ottla.

use std::fmt::{self, Write};

use indexmap::IndexMap;

use crate::limits::{Exceeded, MAX_DEPTH, shortened};
use crate::{SchemaError, ValueError, invalid};

pub type Object = IndexMap<String, Json>;

#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Number(String),
    String(String),
    Array(Vec<Json>),
    Object(Box<Object>),
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl Json {
    pub fn parse(text: &str) -> Result<Self, SchemaError> {
        Parser { text, rest: text, comments: false, unique_keys: false }.document()
    }

    pub fn parse_with_comments(text: &str) -> Result<Self, SchemaError> {
        Parser { text, rest: text, comments: true, unique_keys: false }.document()
    }

    pub fn parse_value(text: &str) -> Result<Self, ValueError> {
        Self::parse(text).map_err(value_error)
    }

    /// Refuses a key that is given twice, because one value would be lost. Stored schemas and records may have such keys.
    pub fn parse_to_encode(text: &str) -> Result<Self, ValueError> {
        Parser { text, rest: text, comments: false, unique_keys: true }.document().map_err(value_error)
    }

    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.get(key)
    }

    pub fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_object(&self) -> Option<&Object> {
        if let Self::Object(object) = self { Some(object) } else { None }
    }

    pub fn as_number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// Calls `change` for every value, inner ones first.
    pub fn change_all(&mut self, change: &impl Fn(&mut Self)) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(|item| item.change_all(change)),
            Self::Object(object) => object.values_mut().for_each(|item| item.change_all(change)),
            _ => {}
        }
        change(self);
    }

    /// With the keys of all objects in Java's order.
    pub fn sorted(mut self) -> Self {
        self.change_all(&|value| {
            if let Self::Object(object) = value {
                object.sort_by(|a, _, b, _| a.encode_utf16().cmp(b.encode_utf16()));
            }
        });
        self
    }

    /// A few words for a message.
    pub fn brief(&self) -> String {
        match self {
            Self::Array(_) => "an array".to_owned(),
            Self::Object(_) => "an object".to_owned(),
            Self::String(text) => Quoted(&shortened(text)).to_string(),
            Self::Number(digits) => shortened(digits).into_owned(),
            _ => self.to_string(),
        }
    }

    /// An `f32` or `f64` as Java prints it. What JSON has no number for becomes a string.
    pub fn float<T: Copy + Into<f64> + fmt::Debug + fmt::UpperExp>(value: T) -> Self {
        let wide: f64 = value.into();
        if wide.is_nan() {
            "NaN".into()
        } else if wide.is_infinite() {
            if wide > 0.0 { "Infinity".into() } else { "-Infinity".into() }
        } else if wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
            Self::Number(format!("{value:?}"))
        } else {
            let text = format!("{value:E}");
            Self::Number(if text.contains('.') { text } else { format!("{value:.1E}") })
        }
    }
}

fn value_error(error: SchemaError) -> ValueError {
    match error {
        SchemaError::Invalid(problem) => ValueError::new(problem),
        SchemaError::TooLarge(_) => Exceeded::Depth(MAX_DEPTH).into(),
    }
}

/// The digits without a sign or leading zeros, and the power of ten of the last one.
pub fn decimal(number: &str) -> Option<(String, i64)> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{:0>1}", format!("{whole}{fraction}").trim_start_matches(['-', '0']));
    Some((digits, i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64))
}

/// As [`decimal`], without zeros at the end. So all spellings of a number give the same result.
pub fn reduced(number: &str) -> Option<(String, i64)> {
    let (digits, last_power) = decimal(number)?;
    let kept = digits.trim_end_matches('0');
    let power = if kept.is_empty() { 0 } else { last_power + (digits.len() - kept.len()) as i64 };
    Some((kept.to_owned(), power))
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index| if index == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => value.fmt(f),
            Self::Number(digits) => f.write_str(digits),
            Self::String(text) => Quoted(text).fmt(f),
            Self::Array(items) => {
                f.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(index))?;
                }
                f.write_char(']')
            }
            Self::Object(object) => {
                f.write_char('{')?;
                for (index, (key, item)) in object.iter().enumerate() {
                    write!(f, "{}{}:{item}", comma(index), Quoted(key))?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Prints as a JSON string.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for c in self.0.chars() {
            match c {
                '"' | '\\' => write!(f, "\\{c}"),
                '\n' => f.write_str("\\n"),
                '\r' => f.write_str("\\r"),
                '\t' => f.write_str("\\t"),
                '\x08' => f.write_str("\\b"),
                '\x0c' => f.write_str("\\f"),
                ..' ' => write!(f, "\\u{:04X}", u32::from(c)),
                _ => f.write_char(c),
            }?;
        }
        f.write_char('"')
    }
}

/// Reads the structure. serde_json reads the strings and checks the numbers.
struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    comments: bool,
    unique_keys: bool,
}

impl Parser<'_> {
    fn document(mut self) -> Result<Json, SchemaError> {
        let value = self.value(0)?;
        self.skip_space();
        if self.rest.is_empty() { Ok(value) } else { Err(self.expected("the end")) }
    }

    fn expected(&self, what: &str) -> SchemaError {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let (line, column) = (read.split('\n').count(), read.chars().rev().take_while(|c| *c != '\n').count() + 1);
        invalid(format!("it is not JSON: expected {what} at line {line}, column {column}"))
    }

    fn skip_space(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
            let after_comment = match self.rest.split_at_checked(2).filter(|_| self.comments) {
                Some(("//", rest)) => Some(rest.split_once('\n').unwrap_or_default()),
                Some(("/*", rest)) => rest.split_once("*/"),
                _ => None,
            };
            let Some((_, rest)) = after_comment else { return };
            self.rest = rest;
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        self.skip_space();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn value(&mut self, depth: usize) -> Result<Json, SchemaError> {
        if depth > MAX_DEPTH {
            return Err(Exceeded::Depth(MAX_DEPTH).into());
        }
        if self.eat("[") {
            let mut items = Vec::new();
            while self.has_more("]", items.is_empty())? {
                items.push(self.value(depth + 1)?);
            }
            Ok(Json::Array(items))
        } else if self.eat("{") {
            let mut object = Box::<Object>::default();
            while self.has_more("}", object.is_empty())? {
                let key = self.string()?;
                if !self.eat(":") {
                    return Err(self.expected("':'"));
                }
                if self.unique_keys && object.contains_key(&key) {
                    return Err(invalid(format!("the key '{}' is given twice: remove one", shortened(&key))));
                }
                object.insert(key, self.value(depth + 1)?);
            }
            Ok(Json::Object(object))
        } else if self.rest.starts_with('"') {
            self.string().map(Json::String)
        } else {
            self.word()
        }
    }

    fn has_more(&mut self, end: &str, is_first: bool) -> Result<bool, SchemaError> {
        if self.eat(end) {
            return Ok(false);
        }
        if is_first || self.eat(",") { Ok(true) } else { Err(self.expected(&format!("',' or '{end}'"))) }
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        self.skip_space();
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = strings.next().and_then(Result::ok).ok_or_else(|| self.expected("a string"))?;
        self.rest = self.rest.get(strings.byte_offset()..).unwrap_or_default();
        Ok(text)
    }

    fn word(&mut self) -> Result<Json, SchemaError> {
        let rest = self.rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'));
        let value = match &self.rest[..self.rest.len() - rest.len()] {
            "null" => Json::Null,
            "true" => Json::Bool(true),
            "false" => Json::Bool(false),
            "-0" => Json::Number("0".to_owned()),
            // Jackson has the same limit.
            word if word.len() <= 1000 && serde_json::from_str::<serde::de::IgnoredAny>(word).is_ok() => {
                Json::Number(word.to_owned())
            }
            _ => return Err(self.expected("a value")),
        };
        self.rest = rest;
        Ok(value)
    }
}
