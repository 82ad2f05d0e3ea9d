//! The configuration and the mode of a subject or a context.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::contract::{Metadata, RuleSet};
use super::error::{RegistryError, Result, code};
use crate::schema::{Direction, Policy};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

impl Level {
    pub fn directions(self) -> &'static [Direction] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Forward, Direction::Backward],
        }
    }

    /// With how many of the latest versions a new schema is compared.
    pub fn versions(self) -> usize {
        match self {
            Self::None => 0,
            Self::Backward | Self::Forward | Self::Full => 1,
            Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive => usize::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    #[default]
    ReadWrite,
    ReadOnly,
    /// In the default context, it holds for everything, whatever other modes are set.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    Import,
    /// Confluent's registry sets it while it moves to another one. Here it means the same as `Import`.
    Forward,
}

impl Mode {
    pub fn imports(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PolicyName {
    Strict,
    Lenient,
}

/// A level, a mode or a policy, from its name in upper or lower case.
pub fn from_name<T: DeserializeOwned>(name: &Value) -> Option<T> {
    serde_json::from_value(name.as_str()?.to_uppercase().into()).ok()
}

pub fn name_of(setting: impl Serialize) -> String {
    serde_json::json!(setting).as_str().unwrap_or_default().to_owned()
}

/// What is not set is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Config {
    pub alias: Option<String>,
    pub normalize: Option<bool>,
    pub validate_fields: Option<bool>,
    validate_rules: Option<bool>,
    pub compatibility_level: Option<Level>,
    compatibility_policy: Option<PolicyName>,
    /// A property of the metadata. Only schemas with the same value are compared.
    pub compatibility_group: Option<String>,
    pub default_metadata: Option<Metadata>,
    pub override_metadata: Option<Metadata>,
    pub default_rule_set: Option<RuleSet>,
    pub override_rule_set: Option<RuleSet>,
}

impl Config {
    pub fn policy(&self) -> Policy {
        if self.compatibility_policy == Some(PolicyName::Lenient) { Policy::Lenient } else { Policy::Strict }
    }

    pub fn adds_to_schemas(&self) -> bool {
        let has_metadata = self.default_metadata.is_some() || self.override_metadata.is_some();
        has_metadata || self.default_rule_set.is_some() || self.override_rule_set.is_some()
    }

    pub fn inherit(self, parent: Self) -> Self {
        Self {
            alias: self.alias,
            normalize: self.normalize.or(parent.normalize),
            validate_fields: self.validate_fields.or(parent.validate_fields),
            validate_rules: self.validate_rules.or(parent.validate_rules),
            compatibility_level: self.compatibility_level.or(parent.compatibility_level),
            compatibility_policy: self.compatibility_policy.or(parent.compatibility_policy),
            compatibility_group: self.compatibility_group.or(parent.compatibility_group),
            default_metadata: self.default_metadata.or(parent.default_metadata),
            override_metadata: self.override_metadata.or(parent.override_metadata),
            default_rule_set: self.default_rule_set.or(parent.default_rule_set),
            override_rule_set: self.override_rule_set.or(parent.override_rule_set),
        }
    }

    /// The fields that are set.
    pub fn fields(&self) -> Map<String, Value> {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(self) else { return Map::new() };
        fields.retain(|_, value| !value.is_null());
        fields
    }

    /// Applies the body of a PUT. A field that it lacks stays. `null` or an empty text removes one.
    pub fn updated(&self, update: &Map<String, Value>) -> Result<Self> {
        const LEVELS: &str = "Invalid compatibility level. Valid values are none, backward, forward, full, \
            backward_transitive, forward_transitive, and full_transitive";
        const POLICIES: &str = "Invalid compatibility policy. Valid values are strict and lenient";
        let invalid = |message| RegistryError::new(code::INVALID_LEVEL, message);
        let mut fields = self.fields();
        for (key, value) in update {
            let value = match (key.as_str(), value.as_str()) {
                // Only responses call it so.
                ("compatibilityLevel", _) => continue,
                _ if value.is_null() => Value::Null,
                ("compatibility", _) => name_of(from_name::<Level>(value).ok_or_else(|| invalid(LEVELS))?).into(),
                (_, Some("")) => Value::Null,
                ("compatibilityPolicy", _) => {
                    name_of(from_name::<PolicyName>(value).ok_or_else(|| invalid(POLICIES))?).into()
                }
                ("normalize" | "validateFields" | "validateRules", Some(text @ ("true" | "false"))) => {
                    (text == "true").into()
                }
                _ => value.clone(),
            };
            fields.insert(if key == "compatibility" { "compatibilityLevel" } else { key }.to_owned(), value);
        }
        let config: Self = serde_json::from_value(fields.into())
            .map_err(|error| RegistryError::new(code::BAD_REQUEST, format!("Invalid configuration: {error}")))?;
        config.default_rule_set.iter().chain(&config.override_rule_set).try_for_each(RuleSet::check)?;
        Ok(config)
    }
}
