//! What a schema id stands for: a text with its references, metadata and rules.

use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock, Weak};
use uuid::Uuid;

use super::contract::{Metadata, RuleSet, or_default};
use super::error::{RegistryError, Result};
use crate::schema::{Format, Schema};

/// In place of a version.
pub const LATEST: i32 = -1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reference {
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    #[serde(deserialize_with = "or_default")]
    pub subject: String,
    #[serde(deserialize_with = "or_default")]
    pub version: i32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
    pub metadata: Option<Box<Metadata>>,
    pub rule_set: Option<Box<RuleSet>>,
}

impl Content {
    /// The same as in Confluent's registry, because records name their schema by it.
    pub fn guid(&self) -> Uuid {
        let mut guid = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            guid.update(&reference.name);
            guid.update(&reference.subject);
            guid.update(reference.version.to_be_bytes());
        }
        self.metadata.iter().for_each(|metadata| metadata.add_to(&mut guid));
        self.rule_set.iter().for_each(|rules| rules.add_to(&mut guid));
        Uuid::from_bytes(guid.finalize().into())
    }

    /// Of what decides how records are read. The metadata store it, so it must never change.
    pub fn checksum(&self) -> u32 {
        let mut references: Vec<_> = self.references.iter().map(|to| (&to.subject, to.version)).collect();
        references.sort_unstable();
        references.dedup();

        let mut digest = Md5::new_with_prefix(&self.text);
        for (subject, version) in references {
            digest.update(subject);
            digest.update(version.to_be_bytes());
        }
        let [a, b, c, d, ..]: [u8; 16] = digest.finalize().into();
        u32::from_be_bytes([a, b, c, d])
    }

    pub fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

/// A schema of the registry. All versions with its id share it.
pub struct Stored {
    pub content: Content,
    pub guid: Uuid,
    /// The cache in `parser.rs` keeps it alive.
    pub(super) parsed: Mutex<Weak<Schema>>,
    /// See `rules/lookup.rs`.
    pub(super) fingerprint: OnceLock<Option<u64>>,
    pub(super) loose_fingerprint: OnceLock<Option<u64>>,
}

impl Stored {
    pub fn new(content: Content, guid: Option<Uuid>) -> Arc<Self> {
        let guid = guid.unwrap_or_else(|| content.guid());
        Arc::new(Self {
            content,
            guid,
            parsed: Mutex::default(),
            fingerprint: OnceLock::new(),
            loose_fingerprint: OnceLock::new(),
        })
    }
}

/// A schema as JSON: in a request, in a response, and in a record of `_schemas`. Each has only some of the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SchemaJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub guid: Option<Uuid>,
    /// The guid in base64. Confluent's registry stores it if it has encrypted a part of the metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<RuleSet>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub max_id: Option<i32>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<Arc<str>>,
}

impl SchemaJson {
    pub fn of(content: &Content) -> Self {
        let Content { format, text, references, metadata, rule_set } = content.clone();
        let schema_type = (format != Format::Avro).then(|| format.name().to_owned());
        Self { schema_type, schema: Some(text), references, metadata, rule_set, ..Self::default() }
    }

    pub fn into_content(self) -> Result<Content> {
        let format = match self.schema_type.as_deref() {
            None | Some("") => Format::Avro,
            Some(name) => Format::from_name(name).ok_or_else(|| {
                RegistryError::invalid_schema(format!("the schema type {name} is none of AVRO, JSON and PROTOBUF"))
            })?,
        };
        let Self { schema, references, metadata, rule_set, .. } = self;
        Ok(Content { format, text: schema.unwrap_or_default(), references, metadata, rule_set })
    }

    /// The id that a request asks for.
    pub fn wanted_id(&self) -> Option<i32> {
        self.id.filter(|id| *id >= 0)
    }

    /// The version that a request asks for. [`LATEST`] means the next one, unless the latest has this schema.
    pub fn wanted_version(&self) -> Option<i32> {
        self.version.filter(|version| *version != 0).map(|version| version.max(LATEST))
    }
}
