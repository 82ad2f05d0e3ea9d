//! Metadata and rule sets, which Confluent calls a data contract. The registry stores them, and clients run the rules.

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::error::{RegistryError, Result, code};

/// The property with a schema's version. It makes an old text a new schema.
pub const VERSION_PROPERTY: &str = "confluent:version";

const RULE_NAME_MAX_CHARS: usize = 256;

/// For fields that some clients send as `null`.
pub fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}

/// Takes numbers and booleans as their text.
fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let values: BTreeMap<String, Value> = or_default(from)?;
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(values.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key, text(value))).collect())
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

impl Metadata {
    /// Later layers win.
    pub fn merged(layers: [Option<&Self>; 3]) -> Option<Box<Self>> {
        let merged = layers.into_iter().flatten().cloned().reduce(|mut all, layer| {
            all.tags.extend(layer.tags);
            all.properties.extend(layer.properties);
            all.sensitive.extend(layer.sensitive);
            all
        });
        merged.map(Box::new)
    }

    pub fn add_to(&self, guid: &mut Md5) {
        let tags = self.tags.iter().flat_map(|(path, tags)| std::iter::once(path).chain(tags));
        let properties = self.properties.iter().flat_map(|(key, value)| [key, value]);
        guid.update([1]);
        tags.chain(properties).chain(&self.sensitive).for_each(|text| guid.update(text));
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

impl RuleSet {
    /// A rule of a later layer replaces the one with its name.
    pub fn merged(layers: [Option<&Self>; 3]) -> Option<Box<Self>> {
        fn add(rules: &mut Vec<Rule>, more: Vec<Rule>) {
            let names: BTreeSet<&String> = more.iter().map(|rule| &rule.name).collect();
            rules.retain(|rule| !names.contains(&rule.name));
            rules.extend(more);
        }
        let merged = layers.into_iter().flatten().cloned().reduce(|mut all, layer| {
            add(&mut all.migration_rules, layer.migration_rules);
            add(&mut all.domain_rules, layer.domain_rules);
            add(&mut all.encoding_rules, layer.encoding_rules);
            all.enable_at = layer.enable_at.or(all.enable_at);
            all
        });
        merged.map(Box::new)
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.migration_rules.iter().chain(&self.domain_rules).chain(&self.encoding_rules)
    }

    pub fn has_type(&self, rule_type: &str) -> bool {
        self.rules().any(|rule| rule.rule_type == rule_type)
    }

    pub fn add_to(&self, guid: &mut Md5) {
        guid.update([1]);
        self.rules().for_each(|rule| rule.add_to(guid));
        self.enable_at.iter().for_each(|text| guid.update(text));
    }

    pub fn check(&self) -> Result<()> {
        let mut names = BTreeSet::new();
        for (index, rule) in self.rules().enumerate() {
            let repeated = (!names.insert(&rule.name)).then_some("another rule has the same name");
            if let Some(fault) = repeated.or_else(|| rule.fault(index < self.migration_rules.len())) {
                let message = format!("The rule '{}' of the ruleSet is invalid: {fault}", rule.name);
                return Err(RegistryError::new(code::INVALID_RULES, message));
            }
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct RuleKind(String);

impl Default for RuleKind {
    fn default() -> Self {
        Self("TRANSFORM".to_owned())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct RuleMode(String);

impl Default for RuleMode {
    fn default() -> Self {
        Self("WRITEREAD".to_owned())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "or_default")]
    name: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    doc: String,
    #[serde(deserialize_with = "or_default")]
    kind: RuleKind,
    #[serde(deserialize_with = "or_default")]
    mode: RuleMode,
    #[serde(deserialize_with = "or_default", rename = "type")]
    rule_type: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(deserialize_with = "texts", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    expr: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_success: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_failure: String,
    #[serde(deserialize_with = "or_default")]
    disabled: bool,
}

impl Rule {
    fn add_to(&self, guid: &mut Md5) {
        [&self.name, &self.doc, &self.kind.0, &self.mode.0, &self.rule_type]
            .into_iter()
            .chain(&self.tags)
            .chain(self.params.iter().flat_map(|(key, value)| [key, value]))
            .chain([&self.expr, &self.on_success, &self.on_failure])
            .for_each(|text| guid.update(text));
        if self.disabled {
            guid.update([1]);
        }
    }

    fn fault(&self, is_migration: bool) -> Option<&'static str> {
        let is_name = self.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && self.name.chars().all(|one| one.is_alphanumeric() || matches!(one, '_' | '-'))
            && self.name.chars().count() <= RULE_NAME_MAX_CHARS;
        let mode = self.mode.0.as_str();
        let has_two_actions = self.on_success.contains(',') || self.on_failure.contains(',');
        if !is_name {
            Some("its name must have 1 to 256 letters, digits, '_' or '-', and begin with a letter or '_'")
        } else if !matches!(self.kind.0.as_str(), "TRANSFORM" | "CONDITION") {
            Some("its kind must be TRANSFORM or CONDITION")
        } else if is_migration && !matches!(mode, "UPGRADE" | "DOWNGRADE" | "UPDOWN") {
            Some("its mode must be UPGRADE, DOWNGRADE or UPDOWN")
        } else if !is_migration && !matches!(mode, "WRITE" | "READ" | "WRITEREAD") {
            Some("its mode must be WRITE, READ or WRITEREAD")
        } else if self.rule_type.is_empty() {
            Some("it has no type")
        } else if has_two_actions && !matches!(mode, "WRITEREAD" | "UPDOWN") {
            Some("two actions need the mode WRITEREAD or UPDOWN")
        } else {
            None
        }
    }
}
