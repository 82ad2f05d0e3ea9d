//! JSON Schema, drafts 4 to 2020-12. Draft 7 is the default, as in Confluent's registry.

mod compare;
mod parse;
mod pattern;
mod shape;
mod validate;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::OnceLock;

use indexmap::IndexMap;

use crate::json::{Json, decimal};
pub use compare::compare;

/// A place in [`JsonSchema::nodes`]. Only the parser makes them, so each is valid.
type NodeId = usize;

/// A graph in which every `$ref` is an edge. The first node is the root.
pub struct JsonSchema {
    nodes: Vec<Node>,
    patterns: HashMap<String, pattern::Compiled>,
    /// Whether the root has the draft 2019-09 or a later one.
    is_modern: bool,
}

/// One subschema. All drafts get the keywords of 2020-12, but the items after a tuple are `additionalItems`.
#[derive(Default)]
struct Node {
    /// Set for the schemas `true` and `false`.
    constant: Option<bool>,
    /// The keywords that hold no schemas.
    values: BTreeMap<&'static str, Json>,
    /// The others. The inner key is a name, an index, or empty for a single schema.
    children: IndexMap<&'static str, IndexMap<String, NodeId>>,
    /// Branches with the same text as an earlier one. They do not count in a comparison.
    repeated: BTreeSet<NodeId>,
    /// A `$ref` to an address that an earlier registry has fetched.
    unresolved: Option<String>,
    /// The steps that it takes to read its keywords once.
    size_steps: usize,
    assertions: OnceLock<Result<Option<Box<jsonschema::Validator>>, String>>,
}

impl Node {
    fn has(&self, keyword: &str) -> bool {
        self.values.contains_key(keyword) || self.children.contains_key(keyword)
    }

    fn child(&self, keyword: &str) -> Option<NodeId> {
        self.member(keyword, "")
    }

    fn member(&self, keyword: &str, name: &str) -> Option<NodeId> {
        self.children.get(keyword)?.get(name).copied()
    }

    fn members<'a>(&'a self, keyword: &str) -> impl Iterator<Item = (&'a str, NodeId)> + use<'a> {
        self.children.get(keyword).into_iter().flatten().map(|(name, id)| (name.as_str(), *id))
    }

    fn number(&self, keyword: &str) -> Option<f64> {
        self.values.get(keyword)?.as_number()
    }

    fn text(&self, keyword: &str) -> Option<&str> {
        self.values.get(keyword)?.as_str()
    }

    fn list(&self, keyword: &str) -> &[Json] {
        self.values.get(keyword).and_then(Json::as_array).unwrap_or_default()
    }
}

impl JsonSchema {
    pub fn record_name(&self) -> Option<String> {
        self.nodes[0].text("title").map(str::to_owned)
    }

    pub fn has_top_level_field(&self, name: &str) -> bool {
        self.nodes[0].member("properties", name).is_some()
    }
}

/// The canonical text has no white space, and its numbers are as Java's BigDecimal prints them.
pub fn canonical(mut document: Json) -> String {
    document.change_all(&|value| {
        if let Json::Number(text) = value
            && let Some(printed) = big_decimal(text)
        {
            *text = printed;
        }
    });
    document.to_string()
}

fn big_decimal(number: &str) -> Option<String> {
    let (mut digits, last_power) = decimal(number)?;
    let sign = if number.starts_with('-') && digits != "0" { "-" } else { "" };
    let first_power = last_power + digits.len() as i64 - 1;
    if last_power > 0 || first_power < -6 {
        if digits.len() > 1 {
            digits.insert(1, '.');
        }
        return Some(format!("{sign}{digits}E{first_power:+}"));
    }
    let places = last_power.unsigned_abs() as usize;
    if places > 0 {
        digits = format!("{digits:0>width$}", width = places + 1);
        digits.insert(digits.len() - places, '.');
    }
    Some(format!("{sign}{digits}"))
}
