//! Reads Avro's binary encoding, to check it or to print it in Avro's JSON encoding.

use std::fmt::{Display, Write};

use super::logical::Logical;
use super::{Avro, Kind, TypeId};
use crate::json::{Json, Quoted};
use crate::limits::{Budget, Exceeded, MAX_VALUE_BYTES};
use crate::wire::{Input, utf8};
use crate::{Notation, ValueError};

impl Avro {
    pub fn validate(&self, payload: &[u8]) -> Result<(), ValueError> {
        self.read(payload, None, Notation::Plain).map(drop)
    }

    pub fn decode(&self, payload: &[u8], notation: Notation) -> Result<String, ValueError> {
        self.read(payload, Some(String::new()), notation)
    }

    fn read(&self, payload: &[u8], out: Option<String>, notation: Notation) -> Result<String, ValueError> {
        let mut decoder =
            Decoder { avro: self, input: Input(payload), out, notation, budget: Budget::for_value(payload.len()) };
        if matches!(self.types[self.root].kind, Kind::Bytes) {
            // Confluent's serializers write the schema "bytes" without a length.
            decoder.bytes(self.root, payload.len())?;
        } else {
            decoder.value(self.root, 0)?;
        }
        match decoder.input.0.len() {
            0 => Ok(decoder.out.unwrap_or_default()),
            left => Err(ValueError::new(format!("{left} bytes are left after the last field"))),
        }
    }
}

struct Decoder<'a> {
    avro: &'a Avro,
    input: Input<'a>,
    /// None if the bytes are only checked.
    out: Option<String>,
    notation: Notation,
    budget: Budget,
}

impl<'a> Decoder<'a> {
    fn print<T: Display>(&mut self, text: impl FnOnce() -> T) -> Result<(), ValueError> {
        let Some(out) = &mut self.out else { return Ok(()) };
        write!(out, "{}", text()).map_err(ValueError::new)?;
        if out.len() > MAX_VALUE_BYTES { Err(Exceeded::Bytes(MAX_VALUE_BYTES).into()) } else { Ok(()) }
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), ValueError> {
        let depth = self.budget.descend(depth)?;
        match &self.avro.types[id].kind {
            Kind::Null => self.print(|| "null"),
            Kind::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.print(|| byte == 1),
                [byte] => Err(ValueError::new(format!("{byte} is not a boolean"))),
            },
            Kind::Int => match i32::try_from(self.input.zigzag()?) {
                Ok(number) => self.number(id, number.into()),
                Err(_) => Err(ValueError::new("the number is too large for an int")),
            },
            Kind::Long => self.input.zigzag().and_then(|number| self.number(id, number)),
            Kind::Float => self.input.array().and_then(|bytes| self.print(|| Json::float(f32::from_le_bytes(bytes)))),
            Kind::Double => self.input.array().and_then(|bytes| self.print(|| Json::float(f64::from_le_bytes(bytes)))),
            Kind::Bytes => self.input.zigzag().and_then(|length| self.bytes(id, length)),
            Kind::Fixed(size) => self.bytes(id, *size),
            Kind::String => self.string().map(drop),
            Kind::Enum { symbols, .. } => {
                let symbol = self.choice("the enum has no symbol", |index| symbols.get_index(index))?;
                self.print(|| Quoted(symbol))
            }
            Kind::Array(items) => self.blocks(*items, false, depth),
            Kind::Map(values) => self.blocks(*values, true, depth),
            Kind::Union(branches) => {
                let id = *self.choice("the union has no branch", |index| branches.get(index))?;
                let branch = &self.avro.types[id];
                if matches!(branch.kind, Kind::Null) {
                    return self.print(|| "null");
                }
                self.print(|| format!("{{{}:", Quoted(branch.name())))?;
                self.value(id, depth)?;
                self.print(|| '}')
            }
            Kind::Record { fields, .. } => {
                self.print(|| '{')?;
                for (index, (name, field)) in fields.iter().enumerate() {
                    self.print(|| format!("{}{}:", if index == 0 { "" } else { "," }, Quoted(name)))?;
                    self.value(field.type_id, depth).map_err(|error| error.in_field(name))?;
                }
                self.print(|| '}')
            }
        }
    }

    fn choice<T>(&mut self, problem: &str, pick: impl FnOnce(usize) -> Option<T>) -> Result<T, ValueError> {
        let index = self.input.zigzag()?;
        usize::try_from(index).ok().and_then(pick).ok_or_else(|| ValueError::new(format!("{problem} number {index}")))
    }

    fn number(&mut self, id: TypeId, number: i64) -> Result<(), ValueError> {
        if self.notation == Notation::Readable
            && let Some(time) = Logical::of(&self.avro.types[id], self.notation).and_then(|it| it.show_number(number))
        {
            return self.print(|| time);
        }
        self.print(|| number)
    }

    fn bytes(&mut self, id: TypeId, length: impl TryInto<usize>) -> Result<(), ValueError> {
        let bytes = self.input.take(length)?;
        let logical = Logical::of(&self.avro.types[id], self.notation).and_then(|it| it.show_bytes(bytes));
        self.print(|| logical.unwrap_or_else(|| Json::String(bytes.iter().copied().map(char::from).collect())))
    }

    fn string(&mut self) -> Result<&'a str, ValueError> {
        let length = self.input.zigzag()?;
        let text = utf8(self.input.take(length)?)?;
        self.print(|| Quoted(text)).map(|()| text)
    }

    fn blocks(&mut self, id: TypeId, is_map: bool, depth: usize) -> Result<(), ValueError> {
        self.print(|| if is_map { '{' } else { '[' })?;
        let mut index = 0;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.print(|| if is_map { '}' } else { ']' });
            }
            if count < 0 {
                // The size of the block, for readers that skip it.
                self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                self.print(|| if index == 0 { "" } else { "," })?;
                if is_map {
                    let key = self.string()?;
                    self.print(|| ':')?;
                    self.value(id, depth).map_err(|error| error.in_field(key))?;
                } else {
                    self.value(id, depth).map_err(|error| error.in_item(index))?;
                }
                index += 1;
            }
        }
    }
}
