//! Checks a document against a JSON Schema.
//!
//! The crate jsonschema checks single values. The walk through subschemas is here, because the crate has no limit for
//! it: a chain of `$ref` can be deeper than any stack, and each `allOf` that names the next twice doubles the work.

use std::collections::BTreeSet;

use jsonschema::{Draft, Validator};
use serde_json::{Map, Value};

use super::{JsonSchema, Node, NodeId, parse, pattern};
use crate::ValueError;
use crate::json::Json;
use crate::limits::{Budget, shortened};

/// The keywords that the crate checks.
const ASSERTIONS: &[&str] = &[
    "type",
    "enum",
    "const",
    "format",
    "minLength",
    "maxLength",
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minItems",
    "maxItems",
    "uniqueItems",
    "minProperties",
    "maxProperties",
    "dependentRequired",
];

enum Fault {
    Mismatch(ValueError),
    /// It ends the whole check. Otherwise `not` would turn it into a success.
    NoVerdict(ValueError),
}

impl Fault {
    fn at(self, locate: impl FnOnce(ValueError) -> ValueError) -> Self {
        match self {
            Self::Mismatch(error) => Self::Mismatch(locate(error)),
            Self::NoVerdict(error) => Self::NoVerdict(locate(error)),
        }
    }
}

impl From<crate::limits::Exceeded> for Fault {
    fn from(limit: crate::limits::Exceeded) -> Self {
        Self::NoVerdict(limit.into())
    }
}

fn mismatch(problem: impl std::fmt::Display) -> Fault {
    Fault::Mismatch(ValueError::new(problem))
}

fn no_verdict(problem: impl std::fmt::Display) -> Fault {
    Fault::NoVerdict(ValueError::new(problem))
}

/// The positions of the items or properties that a subschema has looked at, for `unevaluated…`.
type Evaluated = BTreeSet<usize>;

impl JsonSchema {
    pub fn validate(&self, payload: &[u8]) -> Result<(), ValueError> {
        let value =
            serde_json::from_slice(payload).map_err(|error| ValueError::new(format!("it is not JSON: {error}")))?;
        // Unlike in the binary formats, each value may be tried on many branches.
        let budget = Budget::for_value(4 * payload.len() + self.nodes.len());
        match (Walk { schema: self, budget }).check(0, &value, 0) {
            Ok(_) => Ok(()),
            Err(Fault::Mismatch(error) | Fault::NoVerdict(error)) => Err(error),
        }
    }
}

fn compile(node: &Node) -> Result<Option<Box<Validator>>, String> {
    let mut keywords = Map::new();
    for (keyword, value) in node.values.iter().filter(|(keyword, _)| ASSERTIONS.contains(keyword)) {
        // This format would compile every value.
        if (*keyword, value.as_str()) != ("format", Some("regex")) {
            let value = serde_json::from_str(&value.to_string()).map_err(|error| error.to_string())?;
            keywords.insert((*keyword).to_owned(), value);
        }
    }
    if keywords.is_empty() {
        return Ok(None);
    }
    let options = jsonschema::options().offline().with_draft(Draft::Draft202012).should_validate_formats(true);
    options.build(&Value::Object(keywords)).map(|built| Some(Box::new(built))).map_err(|error| error.to_string())
}

/// The steps that it takes to read all of a value.
fn weight(value: &Value) -> usize {
    1 + match value {
        Value::String(text) => text.len() / 32,
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(items) => items.iter().map(|(key, item)| key.len() / 32 + weight(item)).sum(),
        _ => 0,
    }
}

struct Walk<'a> {
    schema: &'a JsonSchema,
    budget: Budget,
}

impl Walk<'_> {
    fn check(&mut self, id: NodeId, value: &Value, depth: usize) -> Result<Evaluated, Fault> {
        let depth = self.budget.descend(depth)?;
        let node = &self.schema.nodes[id];
        self.assertions(node, value)?;
        let mut evaluated = self.combinations(node, value, depth)?;
        match value {
            Value::Array(items) => self.items(node, items, &mut evaluated, depth)?,
            Value::Object(properties) => self.properties(node, properties, &mut evaluated, depth)?,
            _ => {}
        }
        Ok(evaluated)
    }

    /// A check whose mismatch is not the end.
    fn attempt(&mut self, id: NodeId, value: &Value, depth: usize) -> Result<Result<Evaluated, ValueError>, Fault> {
        match self.check(id, value, depth) {
            Err(Fault::Mismatch(error)) => Ok(Err(error)),
            other => other.map(Ok),
        }
    }

    fn matches(&mut self, pattern: &str, text: &str) -> Result<bool, Fault> {
        self.budget.spend(pattern::cost(pattern, text))?;
        self.schema.matches(pattern, text).map_err(no_verdict)
    }

    fn assertions(&mut self, node: &Node, value: &Value) -> Result<(), Fault> {
        if node.constant == Some(false) {
            return Err(mismatch("the schema does not allow it"));
        }
        if let Some(reference) = &node.unresolved {
            return Err(no_verdict(parse::unresolved(reference)));
        }
        if value.is_string() || node.has("uniqueItems") {
            self.budget.spend(weight(value))?;
        }
        self.budget.spend(node.size_steps / 16)?;
        let compiled = node.assertions.get_or_init(|| compile(node)).as_ref();
        if let Some(validator) =
            compiled.map_err(|why| no_verdict(format!("the schema is invalid: {}", shortened(why))))?
            && let Err(error) = validator.validate(value)
        {
            self.budget.spend(node.size_steps)?;
            // The message may go into a log, so it does not show the value.
            return Err(mismatch(shortened(&error.masked_with("the value").to_string())));
        }
        if let (Some(pattern), Value::String(text)) = (node.text("pattern"), value)
            && !self.matches(pattern, text)?
        {
            return Err(mismatch(format!("the value does not match the pattern '{}'", shortened(pattern))));
        }
        Ok(())
    }

    /// The subschemas that apply to the value itself.
    fn combinations(&mut self, node: &Node, value: &Value, depth: usize) -> Result<Evaluated, Fault> {
        let mut evaluated = Evaluated::new();
        let dependent = node.members("dependentSchemas").filter(|(name, _)| value.get(name).is_some());
        for (_, id) in node.members("$ref").chain(node.members("allOf")).chain(dependent) {
            evaluated.append(&mut self.check(id, value, depth)?);
        }
        for keyword in ["anyOf", "oneOf"].into_iter().filter(|keyword| node.has(keyword)) {
            let (mut fitting, mut closest) = (0, ValueError::new(format!("it fits no branch of {keyword}")));
            for (_, id) in node.members(keyword) {
                match self.attempt(id, value, depth)? {
                    Ok(mut more) => {
                        fitting += 1;
                        evaluated.append(&mut more);
                    }
                    Err(error) if error.field.len() > closest.field.len() => closest = error,
                    Err(_) => {}
                }
            }
            match fitting {
                0 => return Err(Fault::Mismatch(closest)),
                2.. if keyword == "oneOf" => return Err(mismatch("it fits more than one branch of oneOf")),
                _ => {}
            }
        }
        if let Some(id) = node.child("not")
            && self.attempt(id, value, depth)?.is_ok()
        {
            return Err(mismatch("it fits what \"not\" forbids"));
        }
        if let Some(id) = node.child("if") {
            let condition = self.attempt(id, value, depth)?;
            if let Some(id) = node.child(if condition.is_ok() { "then" } else { "else" }) {
                evaluated.append(&mut self.check(id, value, depth)?);
            }
            evaluated.append(&mut condition.unwrap_or_default());
        }
        Ok(evaluated)
    }

    fn items(&mut self, node: &Node, items: &[Value], evaluated: &mut Evaluated, depth: usize) -> Result<(), Fault> {
        self.budget.spend(items.len())?;
        if let Some(id) = node.child("contains") {
            let mut count = 0.0;
            for (index, item) in items.iter().enumerate() {
                if self.attempt(id, item, depth)?.is_ok() {
                    count += 1.0;
                    evaluated.insert(index);
                }
            }
            if count < node.number("minContains").unwrap_or(1.0) || count > node.number("maxContains").unwrap_or(count)
            {
                return Err(mismatch(format!("{count} items fit \"contains\", which is too few or too many")));
            }
        }
        let mut tuple = node.members("prefixItems").map(|(_, id)| id);
        let rest = node.child(if node.has("prefixItems") { "additionalItems" } else { "items" });
        let unevaluated = node.child("unevaluatedItems");
        for (index, item) in items.iter().enumerate() {
            if let Some(id) = tuple.next().or(rest).or(unevaluated.filter(|_| !evaluated.contains(&index))) {
                self.check(id, item, depth).map_err(|fault| fault.at(|error| error.in_item(index)))?;
                evaluated.insert(index);
            }
        }
        Ok(())
    }

    fn properties(
        &mut self,
        node: &Node,
        properties: &Map<String, Value>,
        evaluated: &mut Evaluated,
        depth: usize,
    ) -> Result<(), Fault> {
        let mut required = node.list("required").iter().filter_map(Json::as_str);
        if let Some(missing) = required.find(|name| !properties.contains_key(*name)) {
            return Err(Fault::Mismatch(ValueError::new("it is required, but missing").in_field(missing)));
        }
        let mut ids = Vec::new();
        for (index, (name, value)) in properties.iter().enumerate() {
            self.budget.spend(1 + name.len() / 32)?;
            let locate = |fault: Fault| fault.at(|error| error.in_field(name));
            if let Some(id) = node.child("propertyNames") {
                self.check(id, &Value::from(name.as_str()), depth).map_err(locate)?;
            }
            ids.extend(node.member("properties", name));
            for (pattern, id) in node.members("patternProperties") {
                ids.extend(self.matches(pattern, name)?.then_some(id));
            }
            if ids.is_empty() {
                let unevaluated = node.child("unevaluatedProperties").filter(|_| !evaluated.contains(&index));
                ids.extend(node.child("additionalProperties").or(unevaluated));
            }
            for id in ids.drain(..) {
                self.check(id, value, depth).map_err(locate)?;
                evaluated.insert(index);
            }
        }
        Ok(())
    }
}
