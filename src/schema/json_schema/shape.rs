//! Splits a subschema into the parts that Confluent's registry compares one by one.
//!
//! `{"type":"string","enum":["a"]}` is all of a string and an enum. `{"type":["string","null"]}` is any of two types.

use super::{JsonSchema, Node, NodeId};
use crate::json::Json;

/// Without `type`, these keywords imply one.
const IMPLIED_TYPES: &[(&str, &[&str])] = &[
    (
        "array",
        &[
            "items",
            "prefixItems",
            "additionalItems",
            "unevaluatedItems",
            "minItems",
            "maxItems",
            "uniqueItems",
            "contains",
        ],
    ),
    (
        "object",
        &[
            "properties",
            "required",
            "minProperties",
            "maxProperties",
            "dependentRequired",
            "dependentSchemas",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "propertyNames",
        ],
    ),
    ("number", &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]),
    ("string", &["minLength", "maxLength", "pattern", "format"]),
];

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Part<'a> {
    Anything,
    Nothing,
    /// A type, with the keywords that limit it.
    Type(&'a str),
    /// `enum`, `const`, `not`, `if`, `allOf`, `anyOf` or `oneOf`.
    Keyword(&'static str),
    Unresolved(&'a str),
    AnyOfTypes,
    AllOfParts,
}

#[derive(Clone, Copy)]
pub struct Shape<'a> {
    pub schema: &'a JsonSchema,
    pub node: &'a Node,
    pub part: Part<'a>,
}

pub type ShapeId<'a> = (*const Node, Part<'a>);

fn parts(node: &Node) -> Vec<Part<'_>> {
    let keywords = ["enum", "const", "not", "if", "allOf", "anyOf", "oneOf"];
    let mut parts: Vec<_> = keywords.into_iter().filter(|keyword| node.has(keyword)).map(Part::Keyword).collect();
    parts.extend(node.unresolved.as_deref().map(Part::Unresolved));
    match node.values.get("type") {
        Some(Json::String(name)) => parts.push(Part::Type(name)),
        Some(_) => parts.push(Part::AnyOfTypes),
        None => {
            let implied = IMPLIED_TYPES.iter().filter(|(_, keywords)| keywords.iter().any(|keyword| node.has(keyword)));
            parts.extend(implied.map(|(name, _)| Part::Type(name)));
        }
    }
    parts
}

impl<'a> Shape<'a> {
    pub fn new(schema: &'a JsonSchema, id: NodeId) -> Self {
        let mut node = &schema.nodes[id];
        // What is left of a longer chain, or of a circle, counts as a combination with one branch.
        for _ in 0..8 {
            let part = match (parts(node).as_slice(), node.members("$ref").next()) {
                ([], Some((_, target))) => {
                    node = &schema.nodes[target];
                    continue;
                }
                ([], None) if node.constant == Some(false) => Part::Nothing,
                ([], None) => Part::Anything,
                ([only], None) => *only,
                _ => break,
            };
            return Self { schema, node, part };
        }
        Self { schema, node, part: Part::AllOfParts }
    }

    pub fn id(self) -> ShapeId<'a> {
        (self.node, self.part)
    }

    pub fn at(self, id: NodeId) -> Self {
        Self::new(self.schema, id)
    }

    /// `true` is the same as no keyword.
    pub fn child(self, keyword: &str) -> Option<Self> {
        self.node.child(keyword).map(|id| self.at(id)).filter(|child| child.node.constant != Some(true))
    }

    pub fn name(self) -> &'a str {
        match self.part {
            Part::Anything => "anything",
            Part::Nothing => "false",
            Part::Type(name) | Part::Keyword(name) => name,
            Part::Unresolved(_) => "$ref",
            Part::AnyOfTypes => "anyOf",
            Part::AllOfParts => "allOf",
        }
    }

    /// None unless it is a combination.
    pub fn branches(self) -> Option<Vec<Self>> {
        let below = |keyword| {
            self.node.members(keyword).filter(|(_, id)| !self.node.repeated.contains(id)).map(|(_, id)| self.at(id))
        };
        let beside = |part| Self { part, ..self };
        Some(match self.part {
            Part::Keyword(keyword @ ("allOf" | "anyOf" | "oneOf")) => below(keyword).collect(),
            Part::AnyOfTypes => {
                self.node.list("type").iter().filter_map(Json::as_str).map(Part::Type).map(beside).collect()
            }
            Part::AllOfParts => parts(self.node).into_iter().map(beside).chain(below("$ref")).collect(),
            _ => return None,
        })
    }
}
