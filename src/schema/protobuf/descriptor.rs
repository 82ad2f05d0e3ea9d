//! Compiles a schema into descriptors, for values and for `format=serialized`.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Value};

use super::tree::{Block, File, Range};
use super::{OWN_FILE, Protobuf, Style, bundled, escape, meta, print};
use crate::limits::{Budget, shortened};
use crate::{SchemaError, invalid};

impl Protobuf {
    pub(super) fn descriptor(&self) -> Result<FileDescriptor, SchemaError> {
        let compile = || {
            let mut pool = DescriptorPool::new();
            self.add(&mut pool, &self.file, &mut Vec::new(), &mut Budget::for_schema())?;
            pool.get_file_by_name(OWN_FILE).ok_or_else(|| not_compiled(OWN_FILE, "it has no descriptor"))
        };
        // prost-reflect trusts in places that protoc has checked its input.
        let guarded = || {
            catch_unwind(AssertUnwindSafe(compile)).unwrap_or_else(|_| Err(not_compiled(OWN_FILE, "it is malformed")))
        };
        self.descriptor.get_or_init(guarded).clone()
    }

    /// A FileDescriptorProto in base64.
    pub fn serialized(&self) -> Result<String, SchemaError> {
        let plain = self.descriptor();
        let is_escaped = plain.is_err();
        let compiled = plain.or_else(|error| self.escaped()?.descriptor().map_err(|_| error))?;

        let bytes = compiled.encode_to_vec();
        let decoded =
            bundled::file_descriptor_type().and_then(|kind| DynamicMessage::decode(kind, bytes.as_slice()).ok());
        let mut file = decoded.ok_or_else(|| not_compiled(OWN_FILE, "its descriptor does not decode"))?;
        let text = self.print(Style::Bare)?;
        let written = text.split("json_name = \"").skip(1).filter_map(|rest| rest.split('"').next());
        drop_json_names(&mut file, &written.collect());

        if is_escaped {
            escape::undo(&mut file);
        }
        meta::copy(&self.file.body, &mut file);
        Ok(BASE64_STANDARD.encode(file.encode_to_vec()))
    }

    fn source(&self, name: &str) -> Option<&File> {
        self.references.get(name).or_else(|| bundled::files().get(name)).map(AsRef::as_ref)
    }

    /// Adds a file after its imports. `importers` are the files that wait for it.
    fn add<'a>(
        &'a self,
        pool: &mut DescriptorPool,
        source: &'a File,
        importers: &mut Vec<&'a str>,
        budget: &mut Budget,
    ) -> Result<(), SchemaError> {
        budget.descend(importers.len())?;
        if importers.contains(&source.name.as_str()) {
            return Err(not_compiled(&source.name, "its imports form a circle"));
        }
        check_ranges(&source.body, budget)?;
        let file = self.with_true_imports(source)?;
        importers.push(&source.name);
        for import in file.imports.iter().chain(&file.public_imports) {
            if let (None, Some(import)) = (pool.get_file_by_name(import), self.source(import)) {
                self.add(pool, import, importers, budget)?;
            }
        }
        importers.pop();
        // Options whose definitions nobody has registered must not make the values unreadable.
        compile(pool, &file, Style::Canonical)
            .or_else(|_| compile(pool, &file, Style::WithoutExtensions))
            .or_else(|_| compile(pool, &file, Style::Standard))
            .or_else(|_| compile(pool, &file, Style::Bare))
    }

    /// Without the imports that have no reference, and with those that are used but not written.
    fn with_true_imports(&self, source: &File) -> Result<Box<File>, SchemaError> {
        let mut file = Box::new(source.clone());
        let mut visible = BTreeSet::from([source.name.clone()]);
        for imports in [&mut file.public_imports, &mut file.imports] {
            imports.retain(|name| self.source(name).is_some() && visible.insert(name.clone()));
        }
        let mut unread: Vec<_> = visible.iter().cloned().collect();
        while let Some(name) = unread.pop() {
            let passed_on = self.source(&name).into_iter().flat_map(|file| &file.public_imports);
            unread.extend(passed_on.filter(|name| visible.insert((*name).clone())).cloned());
        }
        let mut used = BTreeSet::new();
        self.names.used_files(&source.package, &source.body, &mut used)?;
        file.imports.extend(used.into_iter().filter(|name| !visible.contains(*name)).map(str::to_owned));
        Ok(file)
    }
}

fn not_compiled(name: &str, problem: impl ToString) -> SchemaError {
    let error = invalid(format!("the Protobuf file does not compile: {}", shortened(&problem.to_string())));
    if name == OWN_FILE { error } else { error.in_reference(name) }
}

/// The library tries each range with each number, and keeps an error for every pair that overlaps.
fn check_ranges(block: &Block, budget: &mut Budget) -> Result<(), SchemaError> {
    let items: Vec<_> = block.reserved.iter().chain(&block.extensions).flat_map(|ranges| &ranges.items).collect();
    let numbers: BTreeSet<_> = block.fields_with_oneof().map(|(field, _)| field.number).collect();
    budget.spend(items.len() * (items.len() + block.fields_with_oneof().count()) / 32)?;
    let ranges = items.iter().filter_map(|item| match item {
        Range::Numbers(first, last) => Some((*first, last.unwrap_or(*first))),
        Range::Name(_) => None,
    });
    let mut ranges: Vec<_> = ranges.chain(numbers.into_iter().map(|number| (number, number))).collect();
    ranges.sort_unstable();
    if let Some([_, (number, _)]) = ranges.windows(2).find(|pair| pair[0].1 >= pair[1].0) {
        return Err(not_compiled(OWN_FILE, format!("'{}' reserves or uses the number {number} twice", block.name)));
    }
    block.inner().try_for_each(|inner| check_ranges(inner, budget))
}

fn compile(pool: &mut DescriptorPool, file: &File, style: Style) -> Result<(), SchemaError> {
    let name = &file.name;
    let proto = if let Some(known) = DescriptorPool::global().get_file_by_name(name) {
        known.file_descriptor_proto().clone()
    } else {
        let mut proto =
            protox_parse::parse(name, &print::file(file, style)?).map_err(|error| not_compiled(name, error))?;
        proto.source_code_info = None;
        proto.syntax = Some(file.syntax.clone()).filter(|syntax| !syntax.is_empty());
        reorder(&mut proto.message_type, &mut proto.enum_type, file.syntax == "proto3");
        proto
    };
    pool.add_file_descriptor_proto(proto).map_err(|error| not_compiled(name, error))
}

fn reorder(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto], is_proto3: bool) {
    // Message indexes count the messages of the text. So the entries that were made for `map<…>` come last.
    messages.sort_by_key(|message| message.options.as_ref().is_some_and(|options| options.map_entry()));
    for message in messages {
        reorder(&mut message.nested_type, &mut message.enum_type, is_proto3);
    }
    // proto3 wants zero first, but the normalized text starts with negative numbers.
    for constants in enums.iter_mut().map(|it| &mut it.value) {
        if is_proto3 && constants.first().is_some_and(|first| first.number() != 0) {
            constants.sort_by_key(|constant| constant.number() != 0);
        }
    }
}

/// The pool gives every field a `json_name`. A client that sends the descriptor back must find the same schema.
fn drop_json_names(part: &mut DynamicMessage, written: &BTreeSet<&str>) {
    let is_derived = |name: &str| !written.contains(name) && name.chars().all(|c| c.is_ascii_alphanumeric());
    if part.get_field_by_name("json_name").is_some_and(|name| name.as_str().is_some_and(is_derived)) {
        part.clear_field_by_name("json_name");
    }
    for (_, value) in part.fields_mut() {
        value
            .as_list_mut()
            .into_iter()
            .flatten()
            .filter_map(Value::as_message_mut)
            .for_each(|inner| drop_json_names(inner, written));
    }
}
