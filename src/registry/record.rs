//! The records of `_schemas`, in Confluent's format. Karapace and Redpanda write the same with other bytes.
//!
//! Never write a new type of key: Confluent's registry stops reading at one that it does not know.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use memchr::memmem;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

use super::content::{SchemaJson, Stored};
use super::settings::{Config, Mode};
use super::state::HiddenSchema;
use super::subject;
use crate::coordinator::records::CoordinatorRecord;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Schema(Arc<str>, i32),
    Config(Arc<str>),
    Mode(Arc<str>),
    /// Soft-deletes the versions up to the one in the value.
    DeleteSubject(Arc<str>),
    /// Removes the soft-deleted versions of a scope.
    ClearSubject(Arc<str>),
    Context(Arc<str>),
    /// Other registries ignore its value. Ottla keeps a [`NoopValue`] there.
    Noop,
}

impl Key {
    /// `None` for a type that means nothing here.
    pub fn decode(bytes: &[u8]) -> serde_json::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Fields {
            keytype: String,
            subject: Option<String>,
            version: Option<i32>,
            context: Option<String>,
        }
        let fields: Fields = serde_json::from_slice(bytes)?;
        let subject: Arc<str> = fields.subject.unwrap_or_default().into();
        Ok(match fields.keytype.as_str() {
            "SCHEMA" => fields.version.map(|version| Self::Schema(subject, version)),
            "CONFIG" => Some(Self::Config(subject)),
            "MODE" => Some(Self::Mode(subject)),
            "DELETE_SUBJECT" => Some(Self::DeleteSubject(subject)),
            "CLEAR_SUBJECT" => Some(Self::ClearSubject(subject)),
            "CONTEXT" => fields.context.map(|name| Self::Context(subject::context_prefix(&name).into())),
            "NOOP" => Some(Self::Noop),
            _ => None,
        })
    }

    /// Confluent's exact bytes, because compaction compares them.
    pub fn encode(&self) -> Bytes {
        let of_scope = |keytype: &str, scope: &str| match scope {
            "" => format!(r#"{{"keytype":"{keytype}","magic":0}}"#),
            _ => format!(r#"{{"keytype":"{keytype}","subject":{},"magic":0}}"#, json!(scope)),
        };
        Bytes::from(match self {
            Self::Schema(subject, version) => {
                format!(r#"{{"keytype":"SCHEMA","subject":{},"version":{version},"magic":1}}"#, json!(subject))
            }
            Self::Config(scope) => of_scope("CONFIG", scope),
            Self::Mode(scope) => of_scope("MODE", scope),
            Self::DeleteSubject(subject) => of_scope("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => of_scope("CLEAR_SUBJECT", scope),
            Self::Context(prefix) => {
                let name = json!(subject::context_name(prefix));
                format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{name},"magic":0}}"#)
            }
            Self::Noop => of_scope("NOOP", ""),
        })
    }

    fn with(&self, value: &Value) -> CoordinatorRecord {
        CoordinatorRecord { key: self.encode(), value: Some(value.to_string().into()) }
    }
}

#[derive(Deserialize)]
pub struct ModeValue {
    pub mode: Mode,
}

#[derive(Deserialize)]
pub struct DeleteSubjectValue {
    /// Redpanda names none, and means all.
    pub version: Option<i32>,
}

/// The offset for which Redpanda has written this key.
pub fn redpanda_seq(key: &[u8]) -> Option<i64> {
    memmem::find(key, br#""seq""#)?;
    serde_json::from_slice::<Value>(key).ok()?.get("seq")?.as_i64()
}

/// Karapace can write Confluent's keys. Then only the order of a value's fields gives it away.
pub fn is_from_karapace(value: &[u8]) -> bool {
    let place = |field: &str| memmem::find(value, field.as_bytes());
    value.starts_with(br#"{"subject":"#)
        && place(r#""deleted":"#).is_some_and(|deleted| place(r#""schemaType":"#) > Some(deleted))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NoopValue {
    /// By context. After a hard deletion and compaction, no other record shows that these ids were used.
    #[serde(default)]
    pub highest_ids: BTreeMap<String, i32>,
    /// 0.2.0 ignores them.
    #[serde(default)]
    pub hidden_schemas: Vec<HiddenSchema>,
}

pub fn stored_guid(value: &SchemaJson) -> Option<Uuid> {
    Uuid::from_slice(&STANDARD.decode(value.md5.as_ref()?).ok()?).ok()
}

fn schema_without_subject(version: i32, id: i32, stored: &Stored, is_deleted: bool) -> SchemaJson {
    SchemaJson {
        version: Some(version),
        id: Some(id),
        md5: (stored.guid != stored.content.guid()).then(|| STANDARD.encode(stored.guid)),
        deleted: Some(is_deleted),
        ..SchemaJson::of(&stored.content)
    }
}

pub fn schema(subject: &str, version: i32, id: i32, stored: &Stored, is_deleted: bool) -> CoordinatorRecord {
    let fields = schema_without_subject(version, id, stored, is_deleted);
    Key::Schema(subject.into(), version).with(&json!(SchemaJson { subject: Some(subject.to_owned()), ..fields }))
}

/// As [`schema`], with the order of fields that [`is_from_karapace`] looks for: the subject, and then the sorted rest.
pub fn rewritten_schema(subject: &str, version: i32, id: i32, stored: &Stored, is_deleted: bool) -> CoordinatorRecord {
    let rest = json!(schema_without_subject(version, id, stored, is_deleted)).to_string();
    let value = rest.replacen('{', &format!(r#"{{"subject":{},"#, json!(subject)), 1);
    CoordinatorRecord { key: Key::Schema(subject.into(), version).encode(), value: Some(value.into()) }
}

pub fn config(scope: &str, config: &Config) -> CoordinatorRecord {
    Key::Config(scope.into()).with(&with_scope(scope, config.fields()))
}

pub fn mode(scope: &str, mode: Mode) -> CoordinatorRecord {
    Key::Mode(scope.into()).with(&with_scope(scope, Map::from_iter([("mode".to_owned(), json!(mode))])))
}

pub fn delete_subject(subject: &str, version: i32) -> CoordinatorRecord {
    Key::DeleteSubject(subject.into()).with(&json!({ "subject": subject, "version": version }))
}

pub fn context(prefix: &str) -> CoordinatorRecord {
    Key::Context(prefix.into()).with(&json!({ "tenant": "default", "context": subject::context_name(prefix) }))
}

pub fn noop(highest_ids: &BTreeMap<&str, i32>, hidden_schemas: &[&HiddenSchema]) -> CoordinatorRecord {
    Key::Noop.with(&match hidden_schemas {
        [] => json!({ "highestIds": highest_ids }),
        _ => json!({ "highestIds": highest_ids, "hiddenSchemas": hidden_schemas }),
    })
}

fn with_scope(scope: &str, mut fields: Map<String, Value>) -> Value {
    if !scope.is_empty() {
        fields.insert("subject".to_owned(), scope.into());
    }
    fields.into()
}
