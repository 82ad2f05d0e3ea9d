//! Whether one schema reads all that another writes, by the rules of schema resolution in Avro's specification.

use std::collections::HashMap;

use indexmap::IndexMap;

use super::{Avro, Field, Kind, Type, TypeId, split_name};
use crate::SchemaError;
use crate::finding::Findings;
use crate::limits::{Budget, shortened};

type Outcome = Result<Findings, SchemaError>;

pub fn compare(reader: &Avro, writer: &Avro) -> Outcome {
    let (budget, known) = (Budget::for_schema(), HashMap::new());
    Comparison { reader, writer, budget, known, path: Vec::new(), fields: Vec::new() }.types(
        reader.root,
        writer.root,
        0,
    )
}

struct Comparison<'a> {
    reader: &'a Avro,
    writer: &'a Avro,
    budget: Budget,
    /// Pairs of named types. A pair counts as compatible while it is compared, which ends a recursion.
    known: HashMap<(TypeId, TypeId), Findings>,
    /// The parts of a JSON pointer into the reader's schema.
    path: Vec<String>,
    /// The same place for people.
    fields: Vec<&'a str>,
}

impl<'a> Comparison<'a> {
    fn finding(&mut self, kind: &str, last_step: &str, problem: &str, info: String) -> Outcome {
        let steps = self.path.iter().map(String::as_str).chain([last_step]).filter(|step| !step.is_empty());
        let path = steps.collect::<Vec<_>>().join("/");
        let subject =
            if self.fields.is_empty() { "type".to_owned() } else { format!("field '{}'", self.fields.join(".")) };
        let description = format!("The {subject} at path '/{path}' {problem}");
        self.budget.spend(description.len() / 16)?;
        Ok(Findings::one(kind, description, Some(info)))
    }

    fn below(&mut self, step: String, reader: TypeId, writer: TypeId, depth: usize) -> Outcome {
        self.path.push(step);
        let outcome = self.types(reader, writer, depth);
        self.path.pop();
        outcome
    }

    fn types(&mut self, reader_id: TypeId, writer_id: TypeId, depth: usize) -> Outcome {
        let depth = self.budget.descend(depth)?;
        let (reader, writer) = (&self.reader.types[reader_id], &self.writer.types[writer_id]);
        let mut found = Findings::default();
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                for (index, branch) in branches.iter().enumerate() {
                    // A union holds no union, so this level need not count.
                    found.add(self.below(index.to_string(), reader_id, *branch, depth - 1)?);
                }
            }
            (Kind::Union(branches), _) => return self.some_branch(branches, writer_id, depth),
            (Kind::Array(reader), Kind::Array(writer)) => return self.below("items".into(), *reader, *writer, depth),
            (Kind::Map(reader), Kind::Map(writer)) => return self.below("values".into(), *reader, *writer, depth),
            (read, written) if !kind_reads(read, written) => {
                let problem =
                    format!("is {} in <reader>, which cannot read {} from <writer>", reader.name(), writer.name());
                let (read, written) = (read.name().to_uppercase(), written.name().to_uppercase());
                let info = format!("reader type: {read} not compatible with writer type: {written}");
                return self.finding("TYPE_MISMATCH", "", &problem, info);
            }
            _ if reader.named.is_some() => {
                if let Some(known) = self.known.get(&(reader_id, writer_id)) {
                    return Ok(known.clone());
                }
                self.known.insert((reader_id, writer_id), Findings::default());
                found = self.named(reader, writer, depth)?;
                self.known.insert((reader_id, writer_id), found.clone());
            }
            _ => {}
        }
        Ok(found)
    }

    fn some_branch(&mut self, branches: &[TypeId], writer_id: TypeId, depth: usize) -> Outcome {
        let writer = &self.writer.types[writer_id];
        let mut closest = Findings::default();
        for id in branches {
            self.budget.spend(1)?;
            let branch = &self.reader.types[*id];
            if kind_reads(&branch.kind, &writer.kind) && name_reads(branch, writer) {
                closest = self.types(*id, writer_id, depth)?;
                if closest.is_empty() {
                    return Ok(closest);
                }
            }
        }
        let problem = format!("has no branch in <reader> that reads {} from <writer>", writer.name());
        let info = format!("reader union lacking writer type: {}", writer.kind.name().to_uppercase());
        let mut found = self.finding("MISSING_UNION_BRANCH", "", &problem, info)?;
        // Java stops here, and leaves people to search a large optional record for the field.
        found.add(closest);
        Ok(found)
    }

    fn named(&mut self, reader: &'a Type, writer: &'a Type, depth: usize) -> Outcome {
        let mut found = Findings::default();
        if !name_reads(reader, writer) {
            let problem =
                format!("is named {} in <reader>, with no alias for {} in <writer>", reader.name(), writer.name());
            found = self.finding("NAME_MISMATCH", "name", &problem, format!("expected: {}", writer.name()))?;
        }
        match (&reader.kind, &writer.kind) {
            (Kind::Fixed(read), Kind::Fixed(written)) if read != written => {
                let problem = format!("has {read} bytes in <reader> and {written} in <writer>");
                found.add(self.finding(
                    "FIXED_SIZE_MISMATCH",
                    "size",
                    &problem,
                    format!("expected: {written}, found: {read}"),
                )?);
            }
            (Kind::Enum { symbols: read, default: None }, Kind::Enum { symbols: written, .. }) => {
                self.budget.spend(written.len())?;
                let mut missing: Vec<_> = written.difference(read).map(String::as_str).collect();
                missing.sort_unstable();
                if !missing.is_empty() {
                    let list = format!("[{}]", shortened(&missing.join(", ")));
                    let problem =
                        format!("has the symbols {list} in <writer>, and <reader> has neither them nor a default");
                    found.add(self.finding("MISSING_ENUM_SYMBOLS", "symbols", &problem, list)?);
                }
            }
            (Kind::Record { fields: read, .. }, Kind::Record { fields: written, .. }) => {
                for (index, (name, field)) in read.iter().enumerate() {
                    self.path.push(format!("fields/{index}"));
                    self.fields.push(name);
                    found.add(self.field(name, field, written, depth)?);
                    self.fields.pop();
                    self.path.pop();
                }
            }
            _ => {}
        }
        Ok(found)
    }

    fn field(&mut self, name: &str, field: &Field, written: &IndexMap<String, Field>, depth: usize) -> Outcome {
        self.budget.spend(1 + field.aliases.len())?;
        let aliases = field.aliases.iter().map(String::as_str).filter(|alias| *alias != name);
        let mut sources = aliases.chain([name]).filter_map(|name| written.get(name));
        let (kind, problem) = match (sources.next(), sources.next()) {
            (Some(source), None) => return self.below("type".into(), field.type_id, source.type_id, depth),
            (None, _) if field.default.is_some() => return Ok(Findings::default()),
            (None, _) => {
                ("READER_FIELD_MISSING_DEFAULT_VALUE", "has no default value in <reader>, and is missing in <writer>")
            }
            _ => ("NAME_MISMATCH", "has aliases in <reader> that match several fields of <writer>"),
        };
        self.finding(kind, "", problem, name.to_owned())
    }
}

fn kind_reads(reader: &Kind, writer: &Kind) -> bool {
    reader.name() == writer.name()
        || matches!(
            (reader, writer),
            (Kind::Long, Kind::Int)
                | (Kind::Float, Kind::Int | Kind::Long)
                | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
                | (Kind::String, Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        )
}

fn name_reads(reader: &Type, writer: &Type) -> bool {
    let Some(named) = &reader.named else { return true };
    split_name(&named.full_name).1 == split_name(writer.name()).1 || named.aliases.contains(writer.name())
}
