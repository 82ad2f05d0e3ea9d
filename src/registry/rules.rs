//! What a request means: state + request -> records and an answer, or an error. This writes nothing, but it parses
//! schemas, so it blocks.

mod compatibility;
mod deletion;
mod lookup;
mod register;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::content::SchemaJson;
use super::error::{RegistryError, Result, code};
use super::parser::Parser;
use super::record::{self, Key};
use super::settings::Mode;
use super::state::{State, Version};
use super::subject;
use crate::cluster::metadata::schema_ids::{SchemaIds, UsedId};
use crate::coordinator::records::CoordinatorRecord;

/// A schema that a client sends for a subject.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Offer {
    pub subject: String,
    pub schema: SchemaJson,
    pub normalize: bool,
    /// Lets an import take the id of a lost schema, or say where the ids go on after a restore with a wrong clock.
    #[serde(default)]
    pub force: bool,
}

/// Nodes send these to the leader as JSON, so the names must stay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Change {
    Register(Box<Offer>),
    /// `version` is never "latest", which may mean another one when the leader decides.
    DeleteVersion {
        subject: String,
        version: i32,
        permanent: bool,
    },
    DeleteSubject {
        subject: String,
        permanent: bool,
    },
    DeleteContext {
        context: String,
    },
    SetConfig {
        scope: String,
        update: Map<String, Value>,
    },
    DeleteConfig {
        scope: String,
    },
    SetMode {
        scope: String,
        mode: Option<Mode>,
        force: bool,
    },
    DeleteMode {
        scope: String,
    },
}

impl Change {
    /// Whether it may be sent again although the last leader may have stored it. A second deletion would remove what
    /// others have added since, or report that there is nothing to delete.
    pub(super) fn is_repeatable(&self) -> bool {
        match self {
            Self::Register(_) | Self::SetConfig { .. } | Self::SetMode { .. } | Self::DeleteContext { .. } => true,
            Self::DeleteVersion { .. }
            | Self::DeleteSubject { .. }
            | Self::DeleteConfig { .. }
            | Self::DeleteMode { .. } => false,
        }
    }

    pub(super) fn soft_deleted_subject(&self) -> Option<&str> {
        match self {
            Self::DeleteVersion { subject, permanent: false, .. }
            | Self::DeleteSubject { subject, permanent: false } => Some(subject),
            _ => None,
        }
    }
}

pub struct Decision {
    pub records: Vec<CoordinatorRecord>,
    pub answer: Value,
    /// The metadata must have it before the records are written.
    pub used_id: Option<UsedId>,
}

impl Decision {
    fn new(records: Vec<CoordinatorRecord>, answer: Value) -> Self {
        Self { records, answer, used_id: None }
    }
}

#[derive(Clone, Copy)]
pub struct Rules<'a> {
    pub state: &'a State,
    pub parser: &'a Parser,
    pub used_ids: &'a SchemaIds,
}

impl Rules<'_> {
    pub fn decide(self, change: &Change) -> Result<Decision> {
        match change {
            Change::Register(offer) => self.register(offer),
            Change::DeleteVersion { subject, version, permanent } => self.delete_version(subject, *version, *permanent),
            Change::DeleteSubject { subject, permanent } => self.delete_subject(subject, *permanent),
            Change::DeleteContext { context } => self.delete_context(context),
            Change::SetConfig { scope, update } => self.set_config(scope, update),
            Change::DeleteConfig { scope } => {
                let config = self.state.shown_config(scope).ok_or_else(|| RegistryError::no_subject(scope))?;
                self.check_writable(scope)?;
                let records = self.state.tombstones(&Key::Config(scope.as_str().into()));
                Ok(Decision::new(records, config.fields().into()))
            }
            Change::SetMode { scope, mode, force } => self.set_mode(scope, *mode, *force),
            Change::DeleteMode { scope } => {
                let mode = self.state.shown_mode(scope).ok_or_else(|| RegistryError::no_subject(scope))?;
                let records = self.state.tombstones(&Key::Mode(scope.as_str().into()));
                Ok(Decision::new(records, json!({ "mode": mode })))
            }
        }
    }

    fn check_writable(self, scope: &str) -> Result<()> {
        if !matches!(self.state.mode(scope), Mode::ReadOnly | Mode::ReadOnlyOverride) {
            return Ok(());
        }
        let what = if scope.is_empty() { "The registry".to_owned() } else { format!("Subject {scope}") };
        Err(RegistryError::not_permitted(format!("{what} is in read-only mode. Set the mode READWRITE first")))
    }

    fn set_config(self, scope: &str, update: &Map<String, Value>) -> Result<Decision> {
        subject::check_scope(scope)?;
        let own = self.state.own_config(scope);
        let config = own.cloned().unwrap_or_default().updated(update)?;
        self.check_writable(scope)?;
        let mut answer = config.fields();
        if let Some(level) = answer.remove("compatibilityLevel") {
            answer.insert("compatibility".to_owned(), level);
        }
        let record = (own != Some(&config)).then(|| record::config(scope, &config));
        Ok(Decision::new(record.into_iter().collect(), answer.into()))
    }

    fn set_mode(self, scope: &str, mode: Option<Mode>, force: bool) -> Result<Decision> {
        subject::check_scope(scope)?;
        let Some(mode) = mode else {
            return Ok(Decision::new(self.state.tombstones(&Key::Mode(scope.into())), json!({})));
        };
        if mode == Mode::Forward && scope != subject::GLOBAL {
            return Err(RegistryError::new(code::INVALID_MODE, "Invalid mode. FORWARD is only for :.__GLOBAL:"));
        }
        let mut records = Vec::new();
        if mode == Mode::Import && !force && self.state.mode(scope) != Mode::Import {
            let versions: Vec<&Version> = self.state.versions_in(scope).collect();
            if versions.iter().any(|version| !version.is_deleted) {
                return Err(RegistryError::not_permitted(
                    "Cannot import since found existing subjects. Delete them, or add force=true",
                ));
            }
            // Their ids and numbers would be in the way of the imported ones.
            records = self.removal(&versions)?;
        }
        records.push(record::mode(scope, mode));
        Ok(Decision::new(records, json!({ "mode": mode })))
    }
}
