//! Rewrites a file so that its text and its descriptor print the same. Messages keep their order, since records name
//! a message by its position. But as in Confluent's registry, those behind a map's entry move up.

use std::sync::Arc;

use indexmap::IndexMap;

use super::names::{Names, scope_in};
use super::tree::{Block, Field, File, Keyword, Range, Ranges, Setting, Value, encoding, integer};
use super::{Protobuf, Style, print};
use crate::SchemaError;

impl Protobuf {
    pub fn normalized(&self) -> Result<String, SchemaError> {
        let mut file = File::clone(&self.file);
        if file.syntax == "proto2" {
            file.syntax.clear();
        }
        for imports in [&mut file.imports, &mut file.public_imports] {
            imports.sort();
            imports.dedup();
        }
        Scope { names: &self.names, name: file.package.clone() }.block(&mut file.body)?;
        print::file(&file, Style::Canonical)
    }
}

struct Scope<'a> {
    names: &'a Names,
    name: String,
}

impl Scope<'_> {
    fn qualify(&self, type_name: &mut String) -> Result<(), SchemaError> {
        if !type_name.is_empty() && encoding(type_name).is_none() {
            *type_name = format!(".{}", self.names.require(&self.name, type_name)?.full_name);
        }
        Ok(())
    }

    fn inner(&self, block: &mut Arc<Block>) -> Result<(), SchemaError> {
        Scope { names: self.names, name: scope_in(&self.name, block) }.block(Arc::make_mut(block))
    }

    fn block(&self, block: &mut Block) -> Result<(), SchemaError> {
        self.options(&mut block.options);
        self.ranges(&mut block.reserved);
        self.ranges(&mut block.extensions);
        block.fields.iter_mut().try_for_each(|field| self.field(field))?;
        block.fields.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
        for method in &mut block.methods {
            method.messages.iter_mut().try_for_each(|(_, name)| self.qualify(name))?;
            self.options(&mut method.options);
        }
        let mut extended = IndexMap::<String, Block>::new();
        for extend in block.all(Keyword::Extend) {
            let mut name = extend.name.clone();
            self.qualify(&mut name)?;
            extended
                .entry(name.clone())
                .or_insert_with(|| Block::new(Keyword::Extend, name))
                .fields
                .extend_from_slice(&extend.fields);
        }
        block.blocks.retain(|inner| match inner.keyword {
            Keyword::Extend => false,
            Keyword::Oneof => !inner.fields.is_empty(),
            _ => inner.map_entry().is_none(),
        });
        block.blocks.extend(extended.into_values().map(Arc::new));
        block.blocks.iter_mut().try_for_each(|inner| self.inner(inner))?;
        block
            .blocks
            .sort_by_key(|it| it.fields.first().filter(|_| it.keyword == Keyword::Oneof).map(|first| first.number));
        Ok(())
    }

    fn field(&self, field: &mut Field) -> Result<(), SchemaError> {
        self.options(&mut field.options);
        if let Some(group) = &mut field.group {
            return self.inner(group);
        }
        self.qualify(&mut field.type_name)?;
        if let Some((key, value)) = self.names.find("", &field.type_name).and_then(|found| found.block.map_entry()) {
            (field.label, field.map_key, field.type_name) = ("", Some(key.to_owned()), value.to_owned());
            self.qualify(&mut field.type_name)?;
        }
        Ok(())
    }

    /// One statement for each range. Those that share options stay together, since copies could fill the memory.
    fn ranges(&self, statements: &mut Vec<Ranges>) {
        for mut statement in std::mem::take(statements) {
            for item in &mut statement.items {
                if let Range::Numbers(first, last) = item {
                    last.take_if(|last| last == first);
                }
            }
            self.options(&mut statement.options);
            if statement.options.is_empty() {
                statements
                    .extend(statement.items.into_iter().map(|item| Ranges { items: vec![item], options: Vec::new() }));
            } else {
                statements.push(statement);
            }
        }
        statements.sort_by(|a, b| a.items.cmp(&b.items));
    }

    /// `(a).b = 1` and `(a).c = 2` become `(full.a) = { b: 1, c: 2 }`.
    fn options(&self, options: &mut Vec<Setting>) {
        let mut singular = IndexMap::<&str, Setting>::new();
        for mut option in std::mem::take(options) {
            let extension = inside(&option.name, '(', ')').and_then(|name| self.names.extension(&self.name, name));
            let Some((full_name, field)) = extension else {
                options.push(option);
                continue;
            };
            option.name = format!("({full_name})");
            while let Some(step) = option.path.pop() {
                option.value = Value::Map(IndexMap::from([(step.replace('(', "[").replace(')', "]"), option.value)]));
            }
            match singular.get_mut(full_name.as_str()) {
                _ if field.label == "repeated" => options.push(option),
                Some(earlier) => self.merge(Some((full_name, field)), &mut earlier.value, option.value),
                None => singular.extend([(full_name.as_str(), option)]),
            }
        }
        options.extend(singular.into_values());
        options.iter_mut().for_each(|option| self.value(&mut option.value));
        options.sort_by(|a, b| a.name.trim_matches(['(', ')']).cmp(b.name.trim_matches(['(', ')'])));
    }

    /// `field` is the one that both values are for, with its scope.
    fn merge(&self, field: Option<(&str, &Field)>, earlier: &mut Value, later: Value) {
        match (field.filter(|(_, field)| field.label != "repeated" && field.map_key.is_none()), earlier, later) {
            (None, earlier, later) => earlier.append(later),
            (Some((scope, field)), Value::Map(entries), Value::Map(more)) => {
                let message = self.names.find(scope, &field.type_name);
                for (key, value) in more {
                    let Some(earlier) = entries.get_mut(&key) else {
                        entries.insert(key, value);
                        continue;
                    };
                    let inner = message.and_then(|message| {
                        let (field, _) = message.block.fields_with_oneof().find(|(field, _)| field.name == key)?;
                        Some((message.full_name.as_str(), field))
                    });
                    self.merge(inner, earlier, value);
                }
            }
            (_, earlier, later) => *earlier = later,
        }
    }

    fn value(&self, value: &mut Value) {
        match value {
            Value::Word(word) => {
                let float = word
                    .trim_end_matches(['f', 'F'])
                    .parse::<f64>()
                    .ok()
                    .filter(|number| number.abs() < 1e18)
                    .map(|number| number.to_string());
                if let Some(number) = integer(word).map(|number| number.to_string()).or(float) {
                    *word = number;
                }
            }
            Value::Text(_) => {}
            Value::List(items) => {
                items.iter_mut().for_each(|item| self.value(item));
                if items.len() == 1 {
                    *value = items.remove(0);
                }
            }
            Value::Map(entries) => {
                for (key, mut value) in std::mem::take(entries) {
                    self.value(&mut value);
                    let extension = inside(&key, '[', ']').and_then(|name| self.names.extension(&self.name, name));
                    if !matches!(&value, Value::List(items) if items.is_empty()) {
                        entries.insert(extension.map_or(key, |(full_name, _)| format!("[{full_name}]")), value);
                    }
                }
                entries.sort_keys();
            }
        }
    }
}

fn inside(text: &str, open: char, close: char) -> Option<&str> {
    text.strip_prefix(open)?.strip_suffix(close)
}
