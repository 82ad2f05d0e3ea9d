//! Gets a descriptor for files that Confluent's registry serves, but protoc refuses: with a hyphen in a name, or with
//! one constant in two enums. They are compiled under other names, which the descriptor then loses again.

use std::sync::{Arc, OnceLock};

use indexmap::IndexMap;
use prost_reflect::{DynamicMessage, Value as Decoded};

use super::names::{Names, scope_in};
use super::tree::{Block, Field, File, Keyword, Value};
use super::{Protobuf, bundled};
use crate::SchemaError;
use crate::limits::Budget;

/// In place of a hyphen. It has no underscore, so it stays the same in camel case.
const HYPHEN: &str = "X0hyphen0X";

/// Between a constant and the name of its enum.
const OF_ENUM: &str = "X0of0X";

impl Protobuf {
    pub(super) fn escaped(&self) -> Result<Self, SchemaError> {
        let file = self.escaped_file(&self.file);
        let references: IndexMap<_, _> =
            self.references.iter().map(|(name, file)| (name.clone(), self.escaped_file(file))).collect();

        let mut names = Names::default();
        let mut budget = Budget::for_schema();
        references.values().chain([&file]).try_for_each(|file| names.add(file, &mut budget))?;
        Ok(Self { file, references, names, descriptor: OnceLock::new() })
    }

    fn escaped_file(&self, source: &Arc<File>) -> Arc<File> {
        let mut escaped = Arc::clone(source);
        if !is_bundled(source) {
            let file = Arc::make_mut(&mut escaped);
            self.escape_block(&source.package, &mut file.body);
            escape(&mut file.package);
        }
        escaped
    }

    fn escape_block(&self, outer: &str, block: &mut Block) {
        let scope = scope_in(outer, block);
        for field in &mut block.fields {
            if block.keyword == Keyword::Enum {
                field.name = constant(&field.name, &block.name);
            }
            self.escape_field(&scope, field);
        }

        for method in &mut block.methods {
            escape(&mut method.name);
            method.messages.iter_mut().for_each(|(_, name)| escape(name));
        }
        block.blocks.iter_mut().for_each(|inner| self.escape_block(&scope, Arc::make_mut(inner)));
        escape(&mut block.name);
    }

    fn escape_field(&self, scope: &str, field: &mut Field) {
        let default = field.options.iter_mut().find(|option| option.name == "default");
        if let Some(Value::Word(word)) = default.map(|option| &mut option.value)
            && let Some(of_enum) = self.names.find(scope, &field.type_name).filter(|found| !is_bundled(&found.file))
        {
            *word = constant(word, &of_enum.block.name);
        }

        if let Some(group) = &mut field.group {
            self.escape_block(scope, Arc::make_mut(group));
        }
        escape(&mut field.name);
        escape(&mut field.type_name);
    }
}

fn is_bundled(file: &File) -> bool {
    bundled::files().contains_key(&file.name)
}

fn constant(name: &str, of_enum: &str) -> String {
    format!("{name}{OF_ENUM}{of_enum}").replace('-', HYPHEN)
}

fn escape(name: &mut String) {
    *name = name.replace('-', HYPHEN);
}

/// Gives a descriptor, or a part of one, its true names.
pub fn undo(part: &mut DynamicMessage) {
    for (_, value) in part.fields_mut() {
        match value {
            Decoded::String(text) => *text = text.split(OF_ENUM).next().unwrap_or_default().replace(HYPHEN, "-"),
            Decoded::List(items) => items.iter_mut().filter_map(Decoded::as_message_mut).for_each(undo),
            _ => {}
        }
    }
}
