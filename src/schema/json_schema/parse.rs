//! Builds the graph of a JSON Schema. A `$ref` is looked up among the given references, and nowhere else.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use jsonschema::uri;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::{JsonSchema, Node, NodeId, pattern};
use crate::json::{Json, Object};
use crate::limits::{Budget, MAX_SUBSCHEMAS, check_name_length, shortened};
use crate::{Origin, Reference, SchemaError, invalid};

/// The address of a schema without `$id`.
const ROOT_ADDRESS: &str = "schema://registry/";
const TYPES: &[&str] = &["null", "boolean", "integer", "number", "string", "array", "object"];

/// What a keyword holds.
#[derive(Clone, Copy, PartialEq)]
enum Holds {
    Schema,
    SchemaList,
    SchemaMap,
    Types,
    Integer,
    Number,
    Text,
    Texts,
    TextsMap,
    List,
    Flag,
    Anything,
}

const KEYWORDS: &[(Holds, &[&str])] = &[
    (Holds::Types, &["type"]),
    (Holds::Text, &["title", "description", "pattern", "format"]),
    (Holds::SchemaMap, &["properties", "patternProperties", "dependentSchemas"]),
    (Holds::SchemaList, &["allOf", "anyOf", "oneOf", "prefixItems"]),
    (Holds::Schema, &["additionalProperties", "unevaluatedProperties", "propertyNames", "not", "if", "then", "else"]),
    (Holds::Schema, &["items", "additionalItems", "unevaluatedItems", "contains"]),
    (Holds::Integer, &["minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"]),
    (Holds::Integer, &["minContains", "maxContains"]),
    (Holds::Number, &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
    (Holds::Texts, &["required"]),
    (Holds::TextsMap, &["dependentRequired"]),
    (Holds::List, &["enum"]),
    (Holds::Flag, &["uniqueItems"]),
    (Holds::Anything, &["const", "default", "connect.type"]),
];

/// Drafts before 2019-09 ignore these.
const MODERN_KEYWORDS: &[&str] = &[
    "prefixItems",
    "unevaluatedItems",
    "unevaluatedProperties",
    "dependentRequired",
    "dependentSchemas",
    "minContains",
    "maxContains",
    "$dynamicRef",
    "$recursiveRef",
];

fn is_schema(json: &Json) -> bool {
    matches!(json, Json::Object(_) | Json::Bool(_))
}

impl Holds {
    /// What `value` should be, if it is not.
    fn wanted(self, value: &Json) -> Option<&'static str> {
        let list_of = |fits: fn(&Json) -> bool| value.as_array().is_some_and(|items| items.iter().all(fits));
        let map_of = |fits: fn(&Json) -> bool| value.as_object().is_some_and(|items| items.values().all(fits));
        let is_type = |json: &Json| json.as_str().is_some_and(|name| TYPES.contains(&name));
        let (fits, wanted) = match self {
            Self::Schema => (is_schema(value), "a schema"),
            Self::SchemaList => (list_of(is_schema), "an array of schemas"),
            Self::SchemaMap => (map_of(is_schema), "an object of schemas"),
            Self::Types => {
                (is_type(value) || list_of(is_type), "null, boolean, integer, number, string, array or object")
            }
            Self::Integer => (value.as_number::<f64>().is_some_and(|number| number.fract() == 0.0), "an integer"),
            Self::Number => (matches!(value, Json::Number(_)), "a number"),
            Self::Text => (value.as_str().is_some(), "a string"),
            Self::Texts => (list_of(|item| item.as_str().is_some()), "an array of strings"),
            Self::TextsMap => (map_of(|item| Self::Texts.wanted(item).is_none()), "an object of arrays of strings"),
            Self::List => (value.as_array().is_some(), "an array"),
            Self::Flag => (matches!(value, Json::Bool(_)), "true or false"),
            Self::Anything => return None,
        };
        (!fits).then_some(wanted)
    }
}

/// What a subschema inherits from those around it.
#[derive(Clone)]
struct Scope {
    address: Rc<str>,
    /// 4, 7 or 2019. The other drafts are read like the closest of these.
    draft: u16,
    origin: Origin,
}

#[derive(Default)]
struct Builder<'a> {
    /// Documents by name or address, and anchors as `address#anchor`.
    targets: HashMap<String, &'a Json>,
    scopes: HashMap<*const Json, Scope>,
    ids: HashMap<*const Json, NodeId>,
    /// By node. A queue, since a chain of `$ref` can be longer than any stack.
    sources: Vec<&'a Json>,
}

impl JsonSchema {
    pub fn parse(root: &Json, references: &[Reference], origin: Origin) -> Result<Self, SchemaError> {
        if !is_schema(root) {
            return Err(invalid(format!("a JSON Schema is an object or a boolean, not {}", root.brief())));
        }
        let parse = |it: &Reference| Json::parse(&it.text).map_err(|error| error.in_reference(&it.name));
        let documents = references.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        let mut builder = Builder::default();
        builder.targets.insert(ROOT_ADDRESS.to_owned(), root);
        let scope = builder.index(root, Scope { address: ROOT_ADDRESS.into(), draft: 7, origin })?;
        let is_modern = scope.draft >= 2019;
        for (reference, document) in references.iter().zip(&documents).rev() {
            let name = reference.name.trim_end_matches('#');
            let address = join(&scope.address, name)?;
            builder.targets.entry(name.to_owned()).or_insert(document);
            builder.targets.entry(address.clone()).or_insert(document);
            builder.index(document, Scope { address: address.into(), draft: scope.draft, origin: Origin::Stored })?;
        }
        builder.id(root);
        let mut budget = Budget::for_schema();
        let mut schema = Self { nodes: Vec::new(), patterns: HashMap::new(), is_modern };
        while let Some(source) = builder.sources.get(schema.nodes.len()).copied() {
            check_count(builder.sources.len())?;
            let scope = builder.scopes.get(&std::ptr::from_ref(source)).unwrap_or(&scope).clone();
            let mut node = builder.node(source, &scope)?;
            let names = node.children.values().flat_map(|members| members.keys()).map(|name| 1 + name.len() / 32);
            node.size_steps = node.values.values().map(|value| value.to_string().len() / 16).chain(names).sum();
            budget.spend(node.size_steps)?;
            builder.mark_repeated(&mut node, &mut budget)?;
            for text in node.members("patternProperties").map(|(text, _)| text).chain(node.text("pattern")) {
                if scope.origin == Origin::New && !pattern::is_balanced(text) {
                    return Err(invalid(format!("the pattern '{}' is not a regular expression", shortened(text))));
                }
                schema.patterns.entry(text.to_owned()).or_default();
            }
            schema.nodes.push(node);
        }
        Ok(schema)
    }
}

fn check_count(subschemas: usize) -> Result<(), SchemaError> {
    if subschemas <= MAX_SUBSCHEMAS {
        return Ok(());
    }
    Err(SchemaError::TooLarge(format!("the schema has more than {MAX_SUBSCHEMAS} subschemas")))
}

fn join(base: &str, relative: &str) -> Result<String, SchemaError> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ');
    let escaped = utf8_percent_encode(relative, ESCAPED).to_string();
    let joined = uri::from_str(base).and_then(|base| uri::resolve_against(&base.borrow(), &escaped));
    let address = joined.map_or(escaped, |address| address.as_str().to_owned());
    check_name_length(&address).map(|()| address)
}

impl<'a> Builder<'a> {
    /// Notes the scope of every object, and the addresses and anchors that they declare.
    fn index(&mut self, json: &'a Json, mut scope: Scope) -> Result<Scope, SchemaError> {
        for item in json.as_array().unwrap_or_default() {
            self.index(item, scope.clone())?;
        }
        let Some(object) = json.as_object() else { return Ok(scope) };
        check_count(self.targets.len())?;
        match json.text_of("$schema") {
            Some(draft) if draft.contains("/draft/20") => scope.draft = 2019,
            Some(draft) if draft.contains("/draft-04") => scope.draft = 4,
            Some(_) => scope.draft = 7,
            None => {}
        }
        let id = json.text_of(if scope.draft == 4 { "id" } else { "$id" }).unwrap_or_default();
        let (address, anchor) = id.split_once('#').unwrap_or((id, ""));
        if !address.is_empty() {
            let address = join(&scope.address, address)?;
            let is_document = self.targets.get(&*scope.address).is_some_and(|known| std::ptr::eq(*known, json));
            let owner = *self.targets.entry(address.clone()).or_insert(json);
            // People copy a file with its `$id`. Each copy must still find its own definitions.
            if std::ptr::eq(owner, json) || !is_document {
                scope.address = address.into();
            }
        }
        let anchors = [Some(anchor), json.text_of("$anchor"), json.text_of("$dynamicAnchor")];
        for anchor in anchors.into_iter().flatten().filter(|anchor| !anchor.is_empty()) {
            self.targets.entry(format!("{}#{anchor}", scope.address)).or_insert(json);
        }
        for (key, item) in object {
            if !matches!((key.as_str(), item), ("enum" | "examples", Json::Array(_))) {
                self.index(item, scope.clone())?;
            }
        }
        self.scopes.insert(json, scope.clone());
        Ok(scope)
    }

    fn target(&self, reference: &str, scope: &Scope) -> Option<&'a Json> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let address = if name.is_empty() { scope.address.to_string() } else { join(&scope.address, name).ok()? };
        let names = [address.as_str(), name, name.trim_start_matches("./")];
        let Some(document) = names.iter().find_map(|name| self.targets.get(*name).copied()) else {
            // Any value passes for a schema, where one is asked for.
            return address.contains("://json-schema.org/draft").then_some(&Json::Bool(true));
        };
        let fragment = percent_decode_str(fragment).decode_utf8_lossy();
        if !fragment.is_empty() && !fragment.starts_with('/') {
            let address = &self.scopes.get(&std::ptr::from_ref(document))?.address;
            return self.targets.get(&format!("{address}#{fragment}")).copied();
        }
        let follow = |start: &'a Json| {
            fragment.split('/').skip(1).try_fold(start, |json, step| match json {
                Json::Array(items) => items.get(step.parse::<usize>().ok()?),
                _ => json.get(&step.replace("~1", "/").replace("~0", "~")).or_else(|| match step {
                    // Confluent's registry takes one for the other.
                    "$defs" => json.get("definitions"),
                    "definitions" => json.get("$defs"),
                    _ => None,
                }),
            })
        };
        // It also reads a pointer from the root, whatever `$id` stands in between.
        follow(document).or_else(|| follow(self.sources.first().filter(|_| name.is_empty())?))
    }

    fn id(&mut self, json: &'a Json) -> NodeId {
        *self.ids.entry(json).or_insert_with(|| {
            self.sources.push(json);
            self.sources.len() - 1
        })
    }

    fn link(&mut self, node: &mut Node, keyword: &'static str, name: &str, json: &'a Json) {
        node.children.entry(keyword).or_default().insert(name.to_owned(), self.id(json));
    }

    fn node(&mut self, json: &'a Json, scope: &Scope) -> Result<Node, SchemaError> {
        let mut node = Node::default();
        let Some(object) = json.as_object() else {
            node.constant = Some(*json != Json::Bool(false));
            return Ok(node);
        };
        let is_modern = scope.draft >= 2019;
        let is_only_reference = !is_modern && json.text_of("$ref").is_some();
        for (key, value) in object {
            let key = key.as_str();
            match (key, value) {
                _ if !is_modern && MODERN_KEYWORDS.contains(&key) => {}
                ("$ref" | "$dynamicRef" | "$recursiveRef", Json::String(reference)) => {
                    match self.target(reference, scope).filter(|target| is_schema(target)) {
                        Some(target) => self.link(&mut node, "$ref", key, target),
                        None if scope.origin == Origin::Stored => node.unresolved = Some(reference.clone()),
                        None => return Err(invalid(unresolved(reference))),
                    }
                }
                _ if is_only_reference && !["title", "default"].contains(&key) => {}
                // Since 2019-09 it is only a note.
                ("format", _) if is_modern => {}
                ("items", Json::Array(_)) => self.keyword(&mut node, "prefixItems", value, scope)?,
                ("items", _) if is_modern && object.contains_key("prefixItems") => {
                    self.keyword(&mut node, "additionalItems", value, scope)?;
                }
                ("exclusiveMinimum" | "exclusiveMaximum", Json::Bool(is_exclusive)) => {
                    let limit = object.get(if key == "exclusiveMinimum" { "minimum" } else { "maximum" });
                    if let Some(limit) = limit.filter(|_| *is_exclusive) {
                        self.keyword(&mut node, key, limit, scope)?;
                    }
                }
                ("dependencies", Json::Object(dependencies)) => self.dependencies(&mut node, dependencies),
                _ => self.keyword(&mut node, key, value, scope)?,
            }
        }
        Ok(node)
    }

    fn mark_repeated(&self, node: &mut Node, budget: &mut Budget) -> Result<(), SchemaError> {
        for branches in ["allOf", "anyOf", "oneOf"].iter().filter_map(|keyword| node.children.get(keyword)) {
            let mut texts = HashSet::new();
            for id in branches.values() {
                let text = self.sources[*id].to_string();
                budget.spend(text.len() / 16)?;
                if !texts.insert(text) {
                    node.repeated.insert(*id);
                }
            }
        }
        Ok(())
    }

    fn dependencies(&mut self, node: &mut Node, dependencies: &'a Object) {
        let mut required = Box::<Object>::default();
        for (name, dependency) in dependencies {
            if is_schema(dependency) {
                self.link(node, "dependentSchemas", name, dependency);
            } else {
                required.insert(name.clone(), dependency.clone());
            }
        }
        node.values.entry("dependentRequired").or_insert(Json::Object(required));
    }

    fn keyword(&mut self, node: &mut Node, key: &str, value: &'a Json, scope: &Scope) -> Result<(), SchemaError> {
        let known =
            KEYWORDS.iter().find_map(|(holds, keys)| Some((*holds, *keys.iter().find(|known| **known == key)?)));
        let Some((holds, keyword)) = known else { return Ok(()) };
        match (holds.wanted(value), holds, value) {
            (Some(wanted), ..) if scope.origin == Origin::New => {
                return Err(invalid(format!("\"{key}\" must be {wanted}, not {}", shortened(&value.to_string()))));
            }
            (Some(_), ..) => {}
            (_, Holds::Schema, _) => self.link(node, keyword, "", value),
            (_, Holds::SchemaList, Json::Array(items)) => {
                node.children
                    .insert(keyword, (0..).zip(items).map(|(at, it)| (format!("{at}"), self.id(it))).collect());
            }
            (_, Holds::SchemaMap, Json::Object(items)) => {
                node.children.insert(keyword, items.iter().map(|(name, it)| (name.clone(), self.id(it))).collect());
            }
            _ if keyword == "description" => {}
            // Only its presence matters.
            _ if keyword == "default" => node.values.extend([(keyword, Json::Null)]),
            _ => node.values.extend([(keyword, value.clone())]),
        }
        Ok(())
    }
}

pub fn unresolved(reference: &str) -> String {
    format!(
        "the $ref '{}' is neither in the schema nor among its references, and Ottla fetches nothing",
        shortened(reference)
    )
}
