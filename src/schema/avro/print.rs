//! Prints a schema as Java's `Schema.toString` does. That is not Avro's Parsing Canonical Form, which drops defaults.

use std::collections::{HashMap, HashSet};

use indexmap::IndexSet;

use super::{Avro, Field, Kind, Type, TypeId, split_name};
use crate::json::{Json, Object};
use crate::limits::Budget;
use crate::{SchemaError, invalid};

#[derive(Clone, Copy, PartialEq)]
pub enum Style {
    Canonical,
    /// With sorted properties and aliases.
    Normalized,
    /// With the definitions from the references.
    Resolved,
}

impl Avro {
    pub fn print(&self, style: Style) -> Result<String, SchemaError> {
        let mut printer =
            Printer { avro: self, style, defined: HashMap::new(), alike: HashSet::new(), budget: Budget::for_schema() };
        Ok(printer.any_type(self.root, "", 0)?.to_string())
    }
}

struct Printer<'a> {
    avro: &'a Avro,
    style: Style,
    defined: HashMap<&'a str, TypeId>,
    alike: HashSet<(TypeId, TypeId)>,
    budget: Budget,
}

fn put(object: &mut Object, key: &str, value: Option<impl Into<Json>>) {
    object.extend(value.map(|value| (key.to_owned(), value.into())));
}

impl<'a> Printer<'a> {
    /// Returns whether this is the first use of the name. A text can define it only once.
    fn define(&mut self, name: &'a str, id: TypeId) -> Result<bool, SchemaError> {
        let Some(first) = self.defined.get(name) else { return Ok(self.defined.insert(name, id).is_none()) };
        if !self.avro.has_same_shape((*first, id), &mut self.alike, &mut self.budget)? {
            return Err(invalid(format!("the type '{name}' has two different definitions: keep only one")));
        }
        Ok(false)
    }

    /// `depth` counts the levels of JSON, as the parser does.
    fn any_type(&mut self, id: TypeId, outer_namespace: &'a str, depth: usize) -> Result<Json, SchemaError> {
        let depth = self.budget.descend(depth)?;
        let this = &self.avro.types[id];
        let mut namespace = outer_namespace;
        let mut object = Box::<Object>::default();
        let is_error = matches!(this.kind, Kind::Record { is_error: true, .. }) && self.style != Style::Normalized;
        put(&mut object, "type", Some(if is_error { "error" } else { this.kind.name() }));
        if let Some(named) = &this.named {
            let is_elsewhere = id < self.avro.first_own && self.style != Style::Resolved;
            if is_elsewhere || !self.define(&named.full_name, id)? {
                return Ok(relative_name(&named.full_name, namespace).into());
            }
            let name;
            (namespace, name) = split_name(&named.full_name);
            put(&mut object, "name", Some(name));
            put(&mut object, "namespace", (namespace != outer_namespace).then_some(namespace));
            put(
                &mut object,
                "doc",
                named.doc.as_deref().filter(|doc| !doc.is_empty() || self.style != Style::Normalized),
            );
        }
        let mut parts = Vec::new();
        match &this.kind {
            Kind::Union(branches) => {
                for branch in branches {
                    parts.push(self.any_type(*branch, namespace, depth)?);
                }
                return Ok(Json::Array(parts));
            }
            Kind::Record { fields, .. } => {
                for (name, field) in fields {
                    let printed_type = self.any_type(field.type_id, namespace, depth + 2)?;
                    parts.push(self.field(name, field, printed_type));
                }
                put(&mut object, "fields", Some(Json::Array(parts)));
            }
            Kind::Array(items) => put(&mut object, "items", Some(self.any_type(*items, namespace, depth)?)),
            Kind::Map(values) => put(&mut object, "values", Some(self.any_type(*values, namespace, depth)?)),
            Kind::Fixed(size) => put(&mut object, "size", Some(Json::Number(size.to_string()))),
            Kind::Enum { symbols, default } => {
                put(&mut object, "symbols", Some(Json::Array(symbols.iter().cloned().map(Json::String).collect())));
                put(&mut object, "default", default.as_deref());
            }
            _ if this.properties.is_empty() => return Ok(this.kind.name().into()),
            _ => {}
        }
        if self.style == Style::Normalized {
            logical_keys(this).iter().for_each(|key| put(&mut object, key, this.properties.get(*key).cloned()));
        }
        self.put_properties(&mut object, &this.properties);
        put(&mut object, "aliases", this.named.as_ref().and_then(|named| self.aliases(&named.aliases, namespace)));
        Ok(Json::Object(object))
    }

    fn field(&self, name: &str, field: &Field, printed_type: Json) -> Json {
        let mut default = field.default.clone();
        if self.style == Style::Normalized {
            default = default.map(|default| self.typed_default(field.type_id, default).sorted());
        }
        let mut object = Box::<Object>::default();
        put(&mut object, "name", Some(name));
        put(&mut object, "type", Some(printed_type));
        put(&mut object, "doc", field.doc.as_deref());
        put(&mut object, "default", default);
        put(&mut object, "order", field.order.as_deref());
        put(&mut object, "aliases", self.aliases(&field.aliases, ""));
        self.put_properties(&mut object, &field.properties);
        Json::Object(object)
    }

    /// Writes the default 1 of a double as 1.0.
    fn typed_default(&self, id: TypeId, mut value: Json) -> Json {
        let retype = |id, item: &mut Json| *item = self.typed_default(id, std::mem::replace(item, Json::Null));
        match (&self.avro.types[id].kind, &mut value) {
            (Kind::Float | Kind::Double, Json::Number(_)) => {
                return value.as_number::<f64>().map_or(value, Json::float);
            }
            (Kind::Union(branches), value) => branches.iter().take(1).for_each(|id| retype(*id, value)),
            (Kind::Array(id), Json::Array(items)) => items.iter_mut().for_each(|item| retype(*id, item)),
            (Kind::Map(id), Json::Object(items)) => items.values_mut().for_each(|item| retype(*id, item)),
            (Kind::Record { fields, .. }, Json::Object(items)) => {
                for (name, item) in items.iter_mut() {
                    if let Some(field) = fields.get(name) {
                        retype(field.type_id, item);
                    }
                }
            }
            _ => {}
        }
        value
    }

    fn put_properties(&self, object: &mut Object, properties: &Object) {
        let all = Json::Object(Box::new(properties.clone()));
        let all = if self.style == Style::Normalized { all.sorted() } else { all };
        if let Json::Object(all) = all {
            object.extend(*all);
        }
    }

    fn aliases(&self, aliases: &IndexSet<String>, namespace: &str) -> Option<Json> {
        let mut aliases: Vec<_> = aliases.iter().collect();
        if self.style == Style::Normalized {
            aliases.sort();
        }
        let names = aliases.iter().map(|alias| relative_name(alias, namespace).into());
        (!aliases.is_empty()).then(|| Json::Array(names.collect()))
    }
}

fn relative_name<'a>(full_name: &'a str, namespace: &str) -> &'a str {
    let (own_namespace, name) = split_name(full_name);
    let is_keyword =
        Kind::primitive(name).is_some() || ["record", "enum", "array", "map", "union", "fixed"].contains(&name);
    if own_namespace == namespace && !is_keyword { name } else { full_name }
}

/// The properties that stand first in a normalized type: those of a logical type that Java knows.
fn logical_keys(this: &Type) -> &'static [&'static str] {
    let number = |key: &str| this.properties.get(key).and_then(Json::as_number::<u32>).unwrap_or(0);
    let name = this.properties.get("logicalType").and_then(Json::as_str).unwrap_or_default();
    match (name, &this.kind) {
        ("decimal", Kind::Bytes | Kind::Fixed(_)) if number("precision") >= number("scale").max(1) => {
            if number("scale") == 0 { &["logicalType", "precision"] } else { &["logicalType", "precision", "scale"] }
        }
        ("date" | "time-millis", Kind::Int)
        | ("time-micros" | "timestamp-millis" | "timestamp-micros" | "timestamp-nanos", Kind::Long)
        | ("local-timestamp-millis" | "local-timestamp-micros" | "local-timestamp-nanos", Kind::Long)
        | ("uuid", Kind::String | Kind::Fixed(16))
        | ("duration", Kind::Fixed(12))
        | ("big-decimal", Kind::Bytes) => &["logicalType"],
        _ => &[],
    }
}
