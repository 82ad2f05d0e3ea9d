//! Reads the text of an Avro schema.

use std::collections::{BTreeSet, HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::{Avro, Field, Kind, Named, Style, Type, TypeId, split_name};
use crate::json::{Json, Object};
use crate::limits::{Budget, check_name_length, shortened};
use crate::{Origin, Reference, SchemaError, invalid};

const TYPE_KEYS: &[&str] =
    &["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const FIELD_KEYS: &[&str] = &["name", "type", "doc", "default", "order", "aliases"];

impl Avro {
    pub fn parse(text: &str, references: &[Reference], origin: Origin) -> Result<Self, SchemaError> {
        let mut parser = Parser::default();
        for reference in references {
            parser.document(&reference.text).map_err(|error| error.in_reference(&reference.name))?;
        }
        parser.checks_names = origin == Origin::New;
        let root = parser.document(text)?;
        if let Some(name) = parser.undefined.first() {
            return Err(invalid(format!("the type '{name}' is not defined: define it, or add a reference to it")));
        }
        let avro = Self { types: parser.types, root, first_own: parser.first_own };
        avro.check_unions()?;
        if origin == Origin::New && parser.has_namesakes {
            // Clients keep one definition for a name, and would read the other one's bytes with it.
            avro.print(Style::Resolved)?;
        }

        Ok(avro)
    }

    fn check_unions(&self) -> Result<(), SchemaError> {
        for union in &self.types {
            let Kind::Union(branches) = &union.kind else { continue };
            let mut names = HashSet::new();
            for branch in branches.iter().map(|id| &self.types[*id]) {
                if matches!(branch.kind, Kind::Union(_)) {
                    return Err(invalid("a union has another union as a branch"));
                }
                if !names.insert(branch.name()) {
                    return Err(invalid(format!("a union has the branch '{}' twice", branch.name())));
                }
            }
        }
        Ok(())
    }

    pub fn check_defaults(&self) -> Result<(), SchemaError> {
        let mut budget = Budget::for_schema();
        for record in self.types.iter().skip(self.first_own) {
            let Kind::Record { fields, .. } = &record.kind else { continue };
            for (name, field) in fields {
                if let Some(default) = &field.default
                    && !self.is_default(field.type_id, default, &mut budget, 0)?
                {
                    let (default, wanted) = (default.brief(), self.types[field.type_id].name());
                    return Err(invalid(format!(
                        "Invalid default for field {name}: {default} does not fit the type {wanted}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Like Java, it does not look at the symbol of an enum or the length of a fixed value.
    fn is_default(&self, id: TypeId, value: &Json, budget: &mut Budget, depth: usize) -> Result<bool, SchemaError> {
        let depth = budget.descend(depth)?;
        let kind = &self.types[id].kind;
        let parts: Vec<(TypeId, Option<&Json>)> = match (kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Fixed(_) | Kind::Enum { .. }, Json::String(_)) => return Ok(true),
            (Kind::Float | Kind::Double, Json::String(text)) => return Ok(text == "NaN" || text.ends_with("Infinity")),
            (Kind::Int, _) => return Ok(value.as_number::<i32>().is_some()),
            (Kind::Long, _) => return Ok(value.as_number::<i64>().is_some()),
            (Kind::Array(id), Json::Array(items)) => items.iter().map(|item| (*id, Some(item))).collect(),
            (Kind::Map(id), Json::Object(items)) => items.values().map(|item| (*id, Some(item))).collect(),
            (Kind::Union(branches), _) => branches.iter().map(|id| (*id, Some(value))).collect(),
            (Kind::Record { fields, .. }, Json::Object(given)) => {
                fields.iter().map(|(name, field)| (field.type_id, given.get(name).or(field.default.as_ref()))).collect()
            }
            _ => return Ok(false),
        };
        budget.spend(parts.len())?;
        let one_is_enough = matches!(kind, Kind::Union(_));
        for (id, part) in parts {
            let Some(part) = part else { return Ok(false) };
            if self.is_default(id, part, budget, depth)? == one_is_enough {
                return Ok(one_is_enough);
            }
        }
        Ok(!one_is_enough)
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: HashMap<String, TypeId>,
    /// Names that were used before their definition. Each has its place in `types` already.
    undefined: BTreeSet<String>,
    first_own: TypeId,
    checks_names: bool,
    /// Whether two documents define the same name.
    has_namesakes: bool,
    budget: Budget,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let mut json = Json::parse_with_comments(text)?;
        // Java holds every number with a fraction as a double.
        json.change_all(&|value| {
            if matches!(value, Json::Number(digits) if digits.contains(['.', 'e', 'E'])) {
                *value = Json::float(value.as_number::<f64>().unwrap_or_default());
            }
        });
        self.first_own = self.types.len();
        self.any_type(&json, "")
    }

    fn add(&mut self, kind: Kind, properties: Object) -> TypeId {
        self.types.push(Type { kind, named: None, properties });
        self.types.len() - 1
    }

    fn reserve(&mut self, full_name: &str) -> TypeId {
        let id = self.add(Kind::Null, Object::new());
        self.names.insert(full_name.to_owned(), id);
        id
    }

    fn any_type(&mut self, json: &Json, namespace: &str) -> Result<TypeId, SchemaError> {
        let name = match json {
            Json::String(name) => name,
            Json::Object(_) => required_text(json, "type")?,
            Json::Array(branches) => {
                let mut ids = Vec::new();
                for branch in branches {
                    ids.push(self.any_type(branch, namespace)?);
                }
                return Ok(self.add(Kind::Union(ids), Object::new()));
            }
            _ => return Err(invalid(format!("{} is not a type", json.brief()))),
        };
        let kind = match (Kind::primitive(name), json.as_object().map(|_| name)) {
            (Some(kind), _) => kind,
            (_, Some("array")) => Kind::Array(self.any_type(required(json, "items")?, namespace)?),
            (_, Some("map")) => Kind::Map(self.any_type(required(json, "values")?, namespace)?),
            (_, Some("record" | "error" | "enum" | "fixed")) => return self.definition(json, name, namespace),
            _ => return self.by_name(name, namespace),
        };
        Ok(self.add(kind, properties(json, TYPE_KEYS)))
    }

    fn by_name(&mut self, name: &str, namespace: &str) -> Result<TypeId, SchemaError> {
        let full_name = self.full_name(name, namespace)?;
        if let Some(id) = self.names.get(&full_name).or_else(|| self.names.get(name)) {
            return Ok(*id);
        }
        let id = self.reserve(&full_name);
        self.undefined.insert(full_name);
        Ok(id)
    }

    fn definition(&mut self, json: &Json, keyword: &str, namespace: &str) -> Result<TypeId, SchemaError> {
        let named = self.named(json, namespace)?;
        let name = named.full_name.as_str();
        let (id, is_repeated) = match self.names.get(name).copied() {
            Some(id) if self.undefined.remove(name) => (id, false),
            Some(id) if id >= self.first_own => (id, true),
            // Two references may bring two versions of one type.
            known => {
                self.has_namesakes |= known.is_some();
                (self.reserve(name), false)
            }
        };
        let mut properties = properties(json, TYPE_KEYS);
        let kind = match keyword {
            "fixed" => {
                let size = required(json, "size")?.as_number::<i32>().and_then(|size| size.try_into().ok());
                Kind::Fixed(size.ok_or_else(|| invalid(format!("the size of '{name}' is not a number of bytes")))?)
            }
            "enum" => {
                properties.shift_remove("default");
                self.enumeration(json, name)?
            }
            _ => Kind::Record { fields: self.fields(json, name)?, is_error: keyword == "error" },
        };
        let place = &mut self.types[id];
        if !is_repeated {
            *place = Type { kind, named: Some(named), properties };
        } else if matches!(kind, Kind::Record { .. }) || place.kind != kind || place.properties != properties {
            return Err(invalid(format!("the type '{name}' is defined twice: use its name the second time")));
        }
        Ok(id)
    }

    fn named(&mut self, json: &Json, namespace: &str) -> Result<Box<Named>, SchemaError> {
        let name = self.full_name(required_text(json, "name")?, json.text_of("namespace").unwrap_or(namespace))?;
        // Before Avro 1.12, any namespace was valid. Connectors make them from host names, with hyphens.
        self.check_name(split_name(&name).1)?;
        if Kind::primitive(&name).is_some() {
            return Err(invalid(format!("'{name}' is a primitive type, and cannot be the name of another type")));
        }
        let aliases = texts(json, "aliases")?.into_iter().map(|alias| self.full_name(alias, split_name(&name).0));
        let aliases = aliases.collect::<Result<_, _>>()?;
        Ok(Box::new(Named { full_name: name, doc: json.text_of("doc").map(str::to_owned), aliases }))
    }

    fn full_name(&mut self, name: &str, namespace: &str) -> Result<String, SchemaError> {
        let full_name = match name.rsplit_once('.').unwrap_or((namespace, name)) {
            ("", name) => name.to_owned(),
            (namespace, name) => format!("{namespace}.{name}"),
        };
        self.budget.spend(full_name.len() / 16)?;
        check_name_length(&full_name).map(|()| full_name)
    }

    fn check_name(&self, name: &str) -> Result<(), SchemaError> {
        check_name_length(name)?;
        let is_valid = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || c == '_');
        if is_valid || !self.checks_names {
            return Ok(());
        }
        Err(invalid(format!("'{name}' is not a valid name: use letters, digits and '_', and no digit at the start")))
    }

    fn enumeration(&self, json: &Json, name: &str) -> Result<Kind, SchemaError> {
        required(json, "symbols")?;
        let mut symbols = IndexSet::new();
        for symbol in texts(json, "symbols")? {
            self.check_name(symbol)?;
            if !symbols.insert(symbol.to_owned()) {
                return Err(invalid(format!("the enum '{name}' has the symbol '{symbol}' twice")));
            }
        }
        let default = json.text_of("default");
        if self.checks_names && default.is_some_and(|default| !symbols.contains(default)) {
            return Err(invalid(format!("the default of the enum '{name}' is not one of its symbols")));
        }
        Ok(Kind::Enum { symbols, default: default.map(str::to_owned) })
    }

    fn fields(&mut self, json: &Json, record: &str) -> Result<IndexMap<String, Field>, SchemaError> {
        let list = required(json, "fields")?.as_array();
        let mut fields = IndexMap::new();
        for json in list.ok_or_else(|| invalid(format!("the fields of '{record}' are not an array")))? {
            let name = required_text(json, "name")?;
            self.check_name(name)?;
            let type_id = self.any_type(required(json, "type")?, split_name(record).0)?;
            if fields.insert(name.to_owned(), self.field(json, name, type_id)?).is_some() {
                return Err(invalid(format!("the record '{record}' has the field '{name}' twice")));
            }
        }
        Ok(fields)
    }

    fn field(&self, json: &Json, name: &str, type_id: TypeId) -> Result<Field, SchemaError> {
        let order = json.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase());
        if !matches!(order.as_deref(), None | Some("ascending" | "descending" | "ignore")) {
            return Err(invalid(format!("the order of the field '{name}' is not ascending, descending or ignore")));
        }
        let default = match (json.get("default"), &self.types[type_id].kind) {
            (Some(Json::String(text)), Kind::Float | Kind::Double) => {
                Some(text.trim().parse::<f64>().map_or_else(|_| text.as_str().into(), Json::float))
            }
            (default, _) => default.cloned(),
        };
        Ok(Field {
            type_id,
            doc: json.text_of("doc").map(str::to_owned),
            default,
            order: order.filter(|order| order != "ascending"),
            aliases: texts(json, "aliases")?.into_iter().map(str::to_owned).collect(),
            properties: properties(json, FIELD_KEYS),
        })
    }
}

fn fault(json: &Json, key: &str, problem: &str) -> SchemaError {
    invalid(format!("\"{key}\" {problem} in {}", shortened(&json.to_string())))
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json, SchemaError> {
    json.get(key).ok_or_else(|| fault(json, key, "is missing"))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str, SchemaError> {
    required(json, key)?.as_str().ok_or_else(|| fault(json, key, "is not a string"))
}

fn texts<'a>(json: &'a Json, key: &str) -> Result<Vec<&'a str>, SchemaError> {
    let Some(list) = json.get(key) else { return Ok(Vec::new()) };
    let texts = list.as_array().and_then(|items| items.iter().map(Json::as_str).collect());
    texts.ok_or_else(|| fault(json, key, "is not an array of strings"))
}

fn properties(json: &Json, reserved: &[&str]) -> Object {
    let own = json.as_object().into_iter().flatten().filter(|(key, _)| !reserved.contains(&key.as_str()));
    own.map(|(key, value)| (key.clone(), value.clone())).collect()
}
