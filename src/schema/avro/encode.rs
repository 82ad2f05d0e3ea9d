//! Turns JSON into Avro's binary encoding.

use std::fmt::LowerExp;
use std::str::FromStr;

use indexmap::IndexMap;

use super::logical::Logical;
use super::{Avro, Field, Kind, TypeId, split_name};
use crate::json::{Json, Object, reduced};
use crate::limits::{Budget, Exceeded, MAX_VALUE_BYTES, shortened};
use crate::wire::put_zigzag;
use crate::{Notation, ValueError};

impl Avro {
    pub fn encode(&self, json: &str, notation: Notation) -> Result<Vec<u8>, ValueError> {
        let value = Json::parse_to_encode(json)?;
        let plain = self.to_plain(self.root, &value, notation)?;
        if let (Kind::Bytes, Some(bytes)) = (&self.types[self.root].kind, latin1(plain.as_ref().unwrap_or(&value))) {
            // Confluent's serializers write the schema "bytes" without a length.
            return Ok(bytes);
        }
        let budget = Budget::for_value(json.len());
        let mut encoder = Encoder { avro: self, out: Vec::new(), notation, budget, is_in_default: false };
        encoder.value(self.root, &value, 0)?;
        Ok(encoder.out)
    }

    fn to_plain(&self, id: TypeId, value: &Json, notation: Notation) -> Result<Option<Json>, ValueError> {
        Logical::of(&self.types[id], notation).map_or(Ok(None), |logical| logical.to_plain(value))
    }
}

struct Encoder<'a> {
    avro: &'a Avro,
    out: Vec<u8>,
    notation: Notation,
    budget: Budget,
    is_in_default: bool,
}

impl Encoder<'_> {
    fn count(&mut self, count: usize) {
        put_zigzag(&mut self.out, count as i64);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn value(&mut self, id: TypeId, value: &Json, depth: usize) -> Result<(), ValueError> {
        let depth = self.budget.descend(depth)?;
        self.budget.spend(value.as_str().map_or(0, |text| text.len() / 64))?;
        if self.out.len() > MAX_VALUE_BYTES {
            return Err(Exceeded::Bytes(MAX_VALUE_BYTES).into());
        }
        let this = &self.avro.types[id];
        match (&this.kind, value) {
            (Kind::Union(branches), _) => return self.union(branches, value, depth),
            (Kind::Record { fields, .. }, Json::Object(given)) => return self.record(fields, given, depth),
            (Kind::Array(id), Json::Array(items)) => {
                self.count(items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*id, item, depth).map_err(|error| error.in_item(index))?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            (Kind::Map(id), Json::Object(items)) => {
                self.count(items.len());
                for (key, item) in items.iter() {
                    self.budget.spend(key.len() / 64)?;
                    self.bytes(key.as_bytes());
                    self.value(*id, item, depth).map_err(|error| error.in_field(key))?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            (kind, _) => {
                let plain = self.avro.to_plain(id, value, self.notation)?;
                self.scalar(kind, plain.as_ref().unwrap_or(value)).ok_or_else(|| mismatch(this.name(), value))?;
            }
        }
        Ok(())
    }

    fn scalar(&mut self, kind: &Kind, value: &Json) -> Option<()> {
        match (kind, value) {
            (Kind::Null, Json::Null) => {}
            (Kind::Boolean, Json::Bool(value)) => self.out.push(u8::from(*value)),
            (Kind::Int, _) => put_zigzag(&mut self.out, value.as_number::<i32>()?.into()),
            (Kind::Long, _) => put_zigzag(&mut self.out, value.as_number()?),
            (Kind::Float, _) => self.out.extend(float::<f32>(value)?.to_le_bytes()),
            (Kind::Double, _) => self.out.extend(float::<f64>(value)?.to_le_bytes()),
            (Kind::String, Json::String(text)) => self.bytes(text.as_bytes()),
            (Kind::Bytes, _) => self.bytes(&latin1(value)?),
            (Kind::Fixed(size), _) => self.out.extend(latin1(value).filter(|bytes| bytes.len() == *size)?),
            (Kind::Enum { symbols, .. }, Json::String(symbol)) => self.count(symbols.get_index_of(symbol)?),
            _ => return None,
        }
        Some(())
    }

    fn record(&mut self, fields: &IndexMap<String, Field>, given: &Object, depth: usize) -> Result<(), ValueError> {
        self.budget.spend(given.len())?;
        // Otherwise a misspelt field would silently get its default.
        if let Some(unknown) = given.keys().find(|key| !fields.contains_key(*key)) {
            return Err(ValueError::new("the schema has no such field").in_field(unknown));
        }
        for (name, field) in fields {
            let outcome = match (given.get(name), &field.default) {
                (Some(value), _) => self.value(field.type_id, value, depth),
                (None, Some(default)) => self.default(field.type_id, default, depth),
                (None, None) => Err(ValueError::new("it is missing, and has no default")),
            };
            outcome.map_err(|error| error.in_field(name))?;
        }
        Ok(())
    }

    /// A schema has its defaults in Avro's own notation, in which the decimal "0" is the byte 48.
    fn default(&mut self, id: TypeId, value: &Json, depth: usize) -> Result<(), ValueError> {
        let notation = std::mem::replace(&mut self.notation, Notation::Plain);
        let was_in_default = std::mem::replace(&mut self.is_in_default, true);
        let outcome = self.value(id, value, depth);
        self.is_in_default = was_in_default;
        self.notation = notation;
        outcome
    }

    /// Takes the branch that the value names, or else the first that fits. Branches that round come last.
    fn union(&mut self, branches: &[TypeId], value: &Json, depth: usize) -> Result<(), ValueError> {
        self.budget.spend(branches.len() / 16)?;
        let avro = self.avro;
        let names = || branches.iter().map(|id| avro.types[*id].name());
        let labelled = value.as_object().filter(|object| object.len() == 1).and_then(|object| {
            let (label, inner) = object.first()?;
            let index = names().position(|name| name == label);
            Some((index.or_else(|| names().position(|name| split_name(name).1 == label))?, inner))
        });

        let mut order = Vec::from_iter(0..branches.len());
        // Avro's specification gives a default to the first branch that fits.
        if let Json::Number(number) = value
            && !self.is_in_default
        {
            order.sort_by_cached_key(|index| Rounding::of(&avro.types[branches[*index]].kind, number));
        }

        let start = self.out.len();
        let mut closest = None;
        for (index, value) in labelled.into_iter().chain(order.into_iter().map(|index| (index, value))) {
            self.count(index);
            let Err(error) = self.value(branches[index], value, depth) else { return Ok(()) };
            // A limit is no reason to try the next branch.
            self.budget.descend(depth)?;
            self.out.truncate(start);
            let is_logical = Logical::of(&avro.types[branches[index]], self.notation).is_some();
            if labelled.is_some() || is_logical || !error.field.is_empty() {
                closest.get_or_insert(error);
            }
        }
        Err(closest.unwrap_or_else(|| mismatch(&names().collect::<Vec<_>>().join(" or "), value)))
    }
}

fn mismatch(wanted: &str, value: &Json) -> ValueError {
    ValueError::new(format!("expected {}, found {}", shortened(wanted), value.brief()))
}

/// Avro's JSON has one character for each byte.
fn latin1(value: &Json) -> Option<Vec<u8>> {
    value.as_str()?.chars().map(|c| u8::try_from(c).ok()).collect()
}

fn float<T: FromStr + Copy + Into<f64>>(value: &Json) -> Option<T> {
    match value.as_str() {
        Some(word @ ("NaN" | "Infinity" | "-Infinity")) => word.parse().ok(),
        // A number that is too large parses as infinity.
        _ => value.as_number::<T>().filter(|number| Into::<f64>::into(*number).is_finite()),
    }
}

/// What a type does to a number that it takes. The least harm is first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rounding {
    Exact,
    ToDouble,
    ToFloat,
}

impl Rounding {
    fn of(kind: &Kind, number: &str) -> Self {
        match kind {
            Kind::Float if !holds::<f32>(number) => Self::ToFloat,
            Kind::Double if !holds::<f64>(number) => Self::ToDouble,
            _ => Self::Exact,
        }
    }
}

/// No binary number is exactly 0.1. So for a fraction it is enough that a reader sees the same digits.
fn holds<T: FromStr + LowerExp>(number: &str) -> bool {
    let Ok(stored) = number.parse::<T>() else { return false };
    let given = reduced(number);
    let is_fraction = given.as_ref().is_some_and(|(_, power)| *power < 0);
    // A double has 767 digits at most.
    (is_fraction && reduced(&format!("{stored:e}")) == given) || reduced(&format!("{stored:.766e}")) == given
}
