//! Avro's logical types as people write them. Each conversion has its exact inverse here.

use chrono::{DateTime, Datelike, SecondsFormat};

use super::decimal::Decimal;
use super::{Kind, Type};
use crate::json::Json;
use crate::wire::{Input, put_zigzag};
use crate::{Notation, ValueError};

const SECOND_NS: i128 = 1_000_000_000;
const DAY_NS: i128 = 86_400 * SECOND_NS;

#[derive(Clone, Copy)]
pub(super) enum Logical {
    Decimal {
        precision: usize,
        scale: i64,
        fixed_bytes: usize,
    },
    /// Each value has its own scale.
    BigDecimal,
    Uuid,
    Time {
        shape: Shape,
        unit_ns: i128,
    },
}

/// Which part of `2026-01-31T12:00:00Z` a type has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    Date,
    TimeOfDay,
    Local,
    Instant,
}

impl Shape {
    /// What stands before and after it in the whole text.
    fn rest(self) -> (&'static str, &'static str) {
        match self {
            Self::Date => ("", "T00:00:00Z"),
            Self::TimeOfDay => ("1970-01-01T", "Z"),
            Self::Local => ("", "Z"),
            Self::Instant => ("", ""),
        }
    }

    fn example(self) -> &'static str {
        match self {
            Self::Date => "2026-01-31",
            Self::TimeOfDay => "12:00:00",
            Self::Local => "2026-01-31T12:00:00",
            Self::Instant => "2026-01-31T12:00:00Z",
        }
    }
}

impl Logical {
    /// `None` also for a logical type that does not fit its type. Avro's specification says to ignore those.
    pub fn of(this: &Type, notation: Notation) -> Option<Self> {
        if notation == Notation::Plain {
            return None;
        }

        let number = |key: &str| this.properties.get(key).and_then(Json::as_number::<u32>);
        let decimal = |fixed_bytes| Self::Decimal {
            precision: number("precision").map_or(usize::MAX, |precision| precision as usize),
            scale: number("scale").unwrap_or(0).into(),
            fixed_bytes,
        };
        let time = |shape, unit_ns| Self::Time { shape, unit_ns };
        Some(match (this.properties.get("logicalType")?.as_str()?, &this.kind) {
            ("decimal", Kind::Bytes) => decimal(0),
            ("decimal", Kind::Fixed(size)) => decimal(*size),
            ("big-decimal", Kind::Bytes) => Self::BigDecimal,
            ("uuid", Kind::Fixed(16)) => Self::Uuid,
            ("date", Kind::Int) => time(Shape::Date, DAY_NS),
            ("time-millis", Kind::Int) => time(Shape::TimeOfDay, 1_000_000),
            ("time-micros", Kind::Long) => time(Shape::TimeOfDay, 1000),
            ("timestamp-millis", Kind::Long) => time(Shape::Instant, 1_000_000),
            ("timestamp-micros", Kind::Long) => time(Shape::Instant, 1000),
            ("timestamp-nanos", Kind::Long) => time(Shape::Instant, 1),
            ("local-timestamp-millis", Kind::Long) => time(Shape::Local, 1_000_000),
            ("local-timestamp-micros", Kind::Long) => time(Shape::Local, 1000),
            ("local-timestamp-nanos", Kind::Long) => time(Shape::Local, 1),
            _ => return None,
        })
    }

    pub fn show_bytes(self, bytes: &[u8]) -> Option<Json> {
        match self {
            Self::Decimal { scale, .. } => Some(Json::Number(Decimal::from_bytes(bytes, scale)?.text())),
            Self::BigDecimal => {
                let mut input = Input(bytes);
                let length = input.zigzag().ok()?;
                let unscaled = input.take(length).ok()?;
                Some(Json::Number(Decimal::from_bytes(unscaled, input.zigzag().ok()?)?.text()))
            }
            Self::Uuid => {
                let mut text = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
                [20, 16, 12, 8].into_iter().for_each(|at| text.insert(at, '-'));
                Some(Json::String(text))
            }
            Self::Time { .. } => None,
        }
    }

    /// `None` for a number outside the calendar.
    pub fn show_number(self, number: i64) -> Option<Json> {
        let Self::Time { shape, unit_ns } = self else { return None };
        let time_ns = i128::from(number) * unit_ns;
        let seconds = time_ns.div_euclid(SECOND_NS).try_into().ok()?;
        let time = DateTime::from_timestamp(seconds, time_ns.rem_euclid(SECOND_NS) as u32)?;
        let text = (0..=9999).contains(&time.year()).then(|| time.to_rfc3339_opts(SecondsFormat::AutoSi, true))?;

        let (before, after) = shape.rest();
        Some(text.strip_prefix(before)?.strip_suffix(after)?.into())
    }

    /// The value in Avro's own JSON encoding. `None` if it is in that already.
    pub fn to_plain(self, value: &Json) -> Result<Option<Json>, ValueError> {
        let (Json::Number(text) | Json::String(text)) = value else { return Ok(None) };
        let expected = |what: &str| ValueError::new(format!("expected {what}, found {}", value.brief()));
        let decimal = || Decimal::parse(text).ok_or_else(|| expected("a decimal number such as 19.99"));

        let bytes = match self {
            Self::Decimal { .. } | Self::BigDecimal if is_binary(text) => return Ok(None),
            Self::Decimal { precision, scale, fixed_bytes } => {
                let too_long = || expected(&format!("at most {precision} digits, {scale} of them after the point"));
                decimal()?.rescaled(precision, scale).ok_or_else(too_long)?.to_bytes(fixed_bytes)
            }
            Self::BigDecimal => with_scale(&decimal()?),
            Self::Uuid if text.chars().count() == 16 => return Ok(None),
            Self::Uuid => {
                let digits = text.replace('-', "");
                let number = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
                number.ok_or_else(|| expected("a UUID"))?.to_be_bytes().to_vec()
            }
            Self::Time { .. } if matches!(value, Json::Number(_)) => return Ok(None),
            Self::Time { shape, unit_ns } => {
                let wrong = || expected(&format!("a time such as {}, no finer than its type", shape.example()));
                let time_ns = time_ns(shape, text).filter(|time_ns| time_ns % unit_ns == 0).ok_or_else(wrong)?;
                return Ok(Some(Json::Number((time_ns / unit_ns).to_string())));
            }
        };
        Ok(Some(Json::String(bytes.into_iter().map(char::from).collect())))
    }
}

/// Whether a text is surely Avro's spelling of bytes. A mistyped number, such as `19,99` or `£5`, must not pass for that.
fn is_binary(text: &str) -> bool {
    let has_digit = text.contains(|letter: char| letter.is_ascii_digit());
    text.trim().contains(char::is_control) || !(has_digit || text.is_ascii())
}

fn with_scale(decimal: &Decimal) -> Vec<u8> {
    let unscaled = decimal.to_bytes(0);
    let mut bytes = Vec::new();
    put_zigzag(&mut bytes, unscaled.len() as i64);
    bytes.extend(unscaled);
    put_zigzag(&mut bytes, decimal.scale);
    bytes
}

fn time_ns(shape: Shape, text: &str) -> Option<i128> {
    let (before, after) = shape.rest();
    let time = DateTime::parse_from_rfc3339(&format!("{before}{text}{after}")).ok()?;
    Some(i128::from(time.timestamp()) * SECOND_NS + i128::from(time.timestamp_subsec_nanos()))
}
