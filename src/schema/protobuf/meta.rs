//! Copies the options of `confluent/meta.proto` from the text into a descriptor.
//!
//! Their tags tell clients which fields to encrypt. So they must not depend on the compiler, which loses them without
//! the import, in a package such as `io.confluent`, or beside any option that it does not know.

use std::collections::HashMap;

use prost_reflect::{DynamicMessage, MapKey, ReflectMessage, Value as Decoded};

use super::tree::{Block, Keyword, Setting, Value};

/// The same for files, messages, fields, enums and constants.
const EXTENSION_NUMBER: u32 = 1088;

/// `part` is the descriptor of `block`: a file, a message or an enum.
pub fn copy(block: &Block, part: &mut DynamicMessage) {
    set_meta(&block.options, part);

    // In a descriptor, the fields of a oneof or an `extend` belong to the block around it.
    let holders = || [block].into_iter().chain(block.all(Keyword::Oneof)).chain(block.all(Keyword::Extend));
    let fields: HashMap<_, _> = holders()
        .flat_map(|holder| &holder.fields)
        .map(|field| (if field.group.is_some() { field.name.to_lowercase() } else { field.name.clone() }, field))
        .collect();
    let types: HashMap<_, _> = holders()
        .flat_map(Block::inner)
        .filter(|inner| matches!(inner.keyword, Keyword::Message | Keyword::Enum))
        .map(|inner| (&inner.name, inner))
        .collect();

    for (list, items) in part.fields_mut() {
        for item in items.as_list_mut().into_iter().flatten().filter_map(Decoded::as_message_mut) {
            let name = text_of(item, "name");
            match (list.name(), fields.get(&name), types.get(&name)) {
                ("field" | "extension" | "value", Some(field), _) => _ = set_meta(&field.options, item),
                ("message_type" | "nested_type" | "enum_type", _, Some(inner)) => copy(inner, item),
                _ => {}
            }
        }
    }
}

fn text_of(message: &DynamicMessage, field: &str) -> String {
    message.get_field_by_name(field).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// `None` if there is nothing to set.
fn set_meta(settings: &[Setting], part: &mut DynamicMessage) -> Option<()> {
    settings.first()?;
    let extension =
        part.descriptor().get_field_by_name("options")?.kind().as_message()?.get_extension(EXTENSION_NUMBER)?;
    let is_meta = |setting: &&Setting| setting.name.trim_matches(['(', '.', ')']) == extension.full_name();
    settings.iter().find(is_meta)?;

    let mut meta = DynamicMessage::new(extension.kind().as_message()?.clone());
    for setting in settings.iter().filter(is_meta) {
        merge(&mut meta, &setting.path, &setting.value);
    }

    part.get_field_by_name_mut("options")?.as_message_mut()?.set_extension(&extension, Decoded::Message(meta));
    Some(())
}

/// Adds the value at `path`, and leaves out what the message does not know.
fn merge(message: &mut DynamicMessage, path: &[String], value: &Value) {
    match (path.split_first(), value) {
        (_, Value::List(items)) => items.iter().for_each(|item| merge(message, path, item)),
        (Some((name, rest)), _) => _ = merge_field(message, name, rest, value),
        (None, Value::Map(entries)) => {
            entries.iter().for_each(|(name, value)| merge(message, std::slice::from_ref(name), value));
        }
        (None, _) => {}
    }
}

/// All that is no message in these options is a string.
fn merge_field(message: &mut DynamicMessage, name: &str, rest: &[String], value: &Value) -> Option<()> {
    let field = message.descriptor().get_field_by_name(name)?;
    let item = match (field.kind().as_message(), value) {
        (Some(kind), _) => {
            let mut inner = DynamicMessage::new(kind.clone());
            merge(&mut inner, rest, value);
            Decoded::Message(inner)
        }
        (None, Value::Text(bytes)) => Decoded::String(String::from_utf8_lossy(bytes).into_owned()),
        (None, Value::Word(word)) => Decoded::String(word.clone()),
        (None, _) => return None,
    };

    match message.get_field_mut(&field) {
        Decoded::List(items) => items.push(item),
        Decoded::Map(entries) => {
            let entry = item.as_message()?;
            entries.insert(MapKey::String(text_of(entry, "key")), Decoded::String(text_of(entry, "value")));
        }
        single => *single = item,
    }
    Some(())
}
