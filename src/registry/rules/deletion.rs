//! Soft deletion hides a version, but its id still works. Hard deletion comes after it, and removes the version.

use serde_json::Value;
use std::sync::Arc;

use super::{Decision, Rules};
use crate::coordinator::records::CoordinatorRecord;
use crate::error::{RegistryError, Result, code};
use crate::record::{self, Key};
use crate::state::{Filter, Version};
use crate::subject;

const IS_SOFT_DELETED: &str = "was soft deleted.Set permanent=true to delete permanently";
const IS_NOT_SOFT_DELETED: &str = "was not deleted first before being permanently deleted";

impl Rules<'_> {
    pub(super) fn delete_version(self, subject: &str, number: i32, permanent: bool) -> Result<Decision> {
        let version = self.state.require(subject, number, Filter::All)?;
        let refused = |code, why| Err(RegistryError::new(code, format!("Subject '{subject}' Version {number} {why}")));
        if version.is_deleted && !permanent {
            return refused(code::VERSION_SOFT_DELETED, IS_SOFT_DELETED);
        }
        self.check_writable(subject)?;
        self.check_unreferenced(&[version])?;
        let records = match (permanent, version.is_deleted) {
            (false, _) => vec![record::schema(subject, version.number, version.id, &version.schema, true)],
            (true, false) => return refused(code::VERSION_NOT_SOFT_DELETED, IS_NOT_SOFT_DELETED),
            (true, true) => self.removal_from(subject, &[version])?,
        };
        Ok(Decision::new(records, version.number.into()))
    }

    pub(super) fn delete_subject(self, subject: &str, permanent: bool) -> Result<Decision> {
        let last = self.state.versions(subject, Filter::All).next_back();
        let last = last.ok_or_else(|| RegistryError::no_subject(subject))?;
        let refused = |code, why| Err(RegistryError::new(code, format!("Subject '{subject}' {why}")));
        let is_deleted = !self.state.has_subject(subject, Filter::Live);
        if is_deleted && !permanent {
            return refused(code::SUBJECT_SOFT_DELETED, IS_SOFT_DELETED);
        }
        self.check_writable(subject)?;
        let versions: Vec<_> =
            self.state.versions(subject, if permanent { Filter::All } else { Filter::Live }).collect();
        self.check_unreferenced(&versions)?;
        let records = match (permanent, is_deleted) {
            (false, _) => vec![record::delete_subject(subject, last.number)],
            (true, false) => return refused(code::SUBJECT_NOT_SOFT_DELETED, IS_NOT_SOFT_DELETED),
            (true, true) => self.removal_from(subject, &versions)?,
        };
        Ok(Decision::new(records, versions.iter().map(|version| version.number).collect()))
    }

    pub(super) fn delete_context(self, context: &str) -> Result<Decision> {
        if self.state.subjects(context).next().is_some() {
            let name = subject::context_name(context);
            let message = format!("The context '{name}' is not empty. Delete its subjects permanently first");
            return Err(RegistryError::new(code::CONTEXT_NOT_EMPTY, message));
        }
        Ok(Decision::new(self.state.tombstones(&Key::Context(context.into())), Value::Null))
    }

    /// A subject's settings go with its last version.
    fn removal_from(self, subject: &str, versions: &[&Version]) -> Result<Vec<CoordinatorRecord>> {
        let mut records = self.removal(versions)?;
        if self.state.versions(subject, Filter::All).count() == versions.len() {
            records.extend(self.state.tombstones(&Key::Config(subject.into())));
            records.extend(self.state.tombstones(&Key::Mode(subject.into())));
        }
        Ok(records)
    }

    /// The records of a hard deletion.
    pub(super) fn removal(self, versions: &[&Version]) -> Result<Vec<CoordinatorRecord>> {
        self.check_unreferenced(versions)?;
        let ids = (!versions.is_empty()).then(|| self.state.noop_record());
        let keys = versions.iter().map(|version| Key::Schema(Arc::clone(&version.subject), version.number));
        let losers = if versions.is_empty() { Vec::new() } else { self.state.tombstones_of_losers() };
        Ok(ids.into_iter().chain(losers).chain(keys.flat_map(|key| self.state.tombstones(&key))).collect())
    }

    fn check_unreferenced(self, versions: &[&Version]) -> Result<()> {
        let referenced = versions.iter().find(|version| self.state.referrers(version).next().is_some());
        let Some(Version { subject, number, .. }) = referenced else { return Ok(()) };
        let key = format!("{{magic=1,keytype=SCHEMA,subject={subject},version={number}}}");
        Err(RegistryError::new(code::REFERENCED, format!("One or more references exist to the schema {key}.")))
    }
}
