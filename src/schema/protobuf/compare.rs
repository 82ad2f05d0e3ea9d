//! Whether one file reads the messages of another, with the verdicts of Confluent's registry. Fields go by number.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::Protobuf;
use super::names::{Definition, join};
use super::tree::{Block, Field, Keyword, encoding};
use crate::SchemaError;
use crate::finding::Findings;
use crate::limits::Budget;

/// With the name of their oneof.
type Fields<'a> = BTreeMap<i32, (&'a Field, Option<&'a str>)>;

pub fn compare(reader: &Protobuf, writer: &Protobuf) -> Result<Findings, SchemaError> {
    let (read, written) = (reader.main_file(), writer.main_file());
    let mut comparison =
        Comparison { reader, writer, queue: VecDeque::new(), seen: HashSet::new(), found: Findings::default() };
    if read.package != written.package {
        let problem = format!("The package is '{}' in <reader> and '{}' in <writer>", read.package, written.package);
        comparison.report("PACKAGE_CHANGED", problem);
    }
    comparison.messages_in((&read.package, &read.body), (&written.package, &written.body));
    let mut budget = Budget::for_schema();
    while let Some((read, written)) = comparison.queue.pop_front() {
        budget.spend(
            [read, written].iter().map(|it| 1 + it.block.fields_with_oneof().count() + it.block.blocks.len()).sum(),
        )?;
        comparison.message(read, written);
    }
    Ok(comparison.found)
}

struct Comparison<'a> {
    reader: &'a Protobuf,
    writer: &'a Protobuf,
    /// Pairs of messages, also imported ones.
    queue: VecDeque<(&'a Definition, &'a Definition)>,
    seen: HashSet<(&'a str, &'a str)>,
    found: Findings,
}

/// What a field, or each entry of a map, holds.
#[derive(Clone, Copy)]
enum Content<'a> {
    /// By its encoding.
    Scalar(&'static str),
    /// By its name without the package. A stored schema may lack the definition.
    Message(&'a str, Option<&'a Definition>),
}

fn local_name(definition: &Definition) -> &str {
    definition.full_name.strip_prefix(&definition.file.package).unwrap_or_default().trim_start_matches('.')
}

/// The encoding of the key if it is a map, and the content.
fn shape<'a>(schema: &'a Protobuf, scope: &str, field: &'a Field) -> (Option<&'static str>, Content<'a>) {
    let content = |name: &'a str| {
        encoding(name).map(Content::Scalar).unwrap_or_else(|| match schema.names.find(scope, name) {
            Some(found) if found.block.keyword == Keyword::Enum => Content::Scalar("varint"),
            found => Content::Message(found.map_or(name, local_name), found),
        })
    };
    let direct = content(&field.type_name);
    if let Content::Message(_, Some(found)) = direct
        && let Some((key, value)) = found.block.map_entry()
    {
        return (encoding(key), content(value));
    }
    (field.map_key.as_deref().and_then(encoding), direct)
}

fn place(message: &Definition, field: &Field, oneof: Option<&str>) -> String {
    let path = join(local_name(message), &join(oneof.unwrap_or_default(), &field.number.to_string()));
    format!("The field '{}' at path '#/{}'", field.name, path.replace('.', "/"))
}

fn declared(field: &Field) -> String {
    match &field.map_key {
        Some(key) => format!("map<{key}, {}>", field.type_name),
        None => format!("{} {}", field.label, field.type_name).trim_start().to_owned(),
    }
}

impl<'a> Comparison<'a> {
    fn report(&mut self, kind: &str, description: String) {
        self.found.add(Findings::one(kind, description, None));
    }

    fn enqueue(&mut self, reader: Option<&'a Definition>, writer: Option<&'a Definition>) {
        if let (Some(reader), Some(writer)) = (reader, writer)
            && self.seen.insert((&reader.full_name, &writer.full_name))
        {
            self.queue.push_back((reader, writer));
        }
    }

    /// Each side is a scope with its block.
    fn messages_in(&mut self, reader: (&str, &Block), writer: (&str, &Block)) {
        let kept: HashSet<_> = reader.1.all(Keyword::Message).map(|message| &message.name).collect();
        for Block { name, .. } in writer.1.all(Keyword::Message).filter(|message| message.map_entry().is_none()) {
            let written = self.writer.names.find(writer.0, name);
            if kept.contains(name) {
                self.enqueue(self.reader.names.find(reader.0, name), written);
            } else {
                let path = written.map_or(name.as_str(), local_name).replace('.', "/");
                self.report(
                    "MESSAGE_REMOVED",
                    format!("The message at path '#/{path}' of <writer> is missing in <reader>"),
                );
            }
        }
    }

    fn message(&mut self, reader: &'a Definition, writer: &'a Definition) {
        let [read, written]: [Fields; 2] =
            [reader, writer].map(|it| it.block.fields_with_oneof().map(|entry| (entry.0.number, entry)).collect());
        self.joined_fields(reader, &written);
        let oneofs: HashSet<_> = reader.block.all(Keyword::Oneof).map(|oneof| oneof.name.as_str()).collect();
        for (number, &(field, oneof)) in &written {
            let kept = read.get(number);
            if oneof.is_some_and(|name| oneofs.contains(name)) && kept.is_none_or(|(_, now)| *now != oneof) {
                let problem = "is in a oneof of <writer>, and missing from that oneof in <reader>";
                self.report("ONEOF_FIELD_REMOVED", format!("{} {problem}", place(writer, field, oneof)));
            } else if kept.is_none() && field.label == "required" {
                let problem = "is required in <writer>, and missing in <reader>";
                self.report("REQUIRED_FIELD_REMOVED", format!("{} {problem}", place(writer, field, oneof)));
            }
        }
        for (number, &(field, oneof)) in &read {
            if let Some((old, _)) = written.get(number) {
                if let Some(kind) = self.change(&reader.full_name, field, &writer.full_name, old) {
                    let problem = format!("is {} in <reader> and {} in <writer>", declared(field), declared(old));
                    self.report(kind, format!("{} {problem}", place(reader, field, oneof)));
                }
            } else if field.label == "required" {
                let problem = "is required in <reader>, and missing in <writer>";
                self.report("REQUIRED_FIELD_ADDED", format!("{} {problem}", place(reader, field, oneof)));
            }
        }
        self.messages_in((&reader.full_name, &reader.block), (&writer.full_name, &writer.block));
    }

    /// A oneof keeps only one of the fields that the writer may set together.
    fn joined_fields(&mut self, reader: &Definition, written: &Fields) {
        for oneof in reader.block.all(Keyword::Oneof) {
            let mut by_origin = HashMap::<Option<&str>, Vec<&Field>>::new();
            for field in &oneof.fields {
                if let Some((_, origin)) = written.get(&field.number) {
                    by_origin.entry(*origin).or_default().push(field);
                }
            }
            let moved = by_origin.iter().filter(|(origin, _)| **origin != Some(oneof.name.as_str()));
            let Some(field) = moved.flat_map(|(_, fields)| fields).max_by_key(|field| field.number) else { continue };
            let kind = match (by_origin.get(&None).map_or(0, Vec::len), by_origin.len()) {
                (2.., _) => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                (_, 2..) => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            let problem = "shares a oneof in <reader> with a field that <writer> may set at the same time";
            self.report(kind, format!("{} {problem}", place(reader, field, Some(&oneof.name))));
        }
    }

    /// The error type, if the field has changed too much.
    fn change(
        &mut self,
        reader_scope: &str,
        reader: &'a Field,
        writer_scope: &str,
        writer: &'a Field,
    ) -> Option<&'static str> {
        let (read_key, read) = shape(self.reader, reader_scope, reader);
        let (written_key, written) = shape(self.writer, writer_scope, writer);
        let is_relabelled = reader.label != writer.label && !reader.label.is_empty() && !writer.label.is_empty();
        match (read, written) {
            _ if read_key.is_some() != written_key.is_some() => Some("FIELD_KIND_CHANGED"),
            _ if read_key != written_key => Some("FIELD_SCALAR_KIND_CHANGED"),
            (Content::Scalar(read), Content::Scalar(written)) if read != written => Some("FIELD_SCALAR_KIND_CHANGED"),
            (Content::Scalar(both), Content::Scalar(_)) => {
                (is_relabelled && both != "bytes").then_some("FIELD_NUMERIC_LABEL_CHANGED")
            }
            (Content::Message(read, _), Content::Message(written, _)) if read != written => {
                Some("FIELD_NAMED_TYPE_CHANGED")
            }
            (Content::Message(_, read), Content::Message(_, written)) => {
                self.enqueue(read, written);
                None
            }
            _ => Some("FIELD_KIND_CHANGED"),
        }
    }
}
