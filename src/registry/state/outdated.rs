//! Finds the records of other registries that would mean something else after compaction, and overwrites them.
//!
//! Compaction keeps the last record for the bytes of each key. That record is *outdated* if only another one keeps it
//! from counting: a CLEAR_SUBJECT, or a record whose key has another spelling.
//!
//! A schema that is hidden because another one has its id is not outdated. Nobody has asked to delete it
//! (`hidden.rs`).
//!
//! Redpanda's keys are left to `races.rs`. Compaction keeps all their records.

use bytes::Bytes;

use super::hidden::LISTED_SINCE;
use super::{Filter, State, Version};
use crate::coordinator::records::CoordinatorRecord;
use crate::record::{self, Key};

impl State {
    /// The spellings that may have a value in the topic, without Redpanda's.
    fn compacted_spellings(&self, key: &Key) -> Vec<Bytes> {
        let all = self.tombstones(key).into_iter().map(|record| record.key);
        all.filter(|bytes| record::redpanda_seq(bytes).is_none()).collect()
    }

    /// Call it before the key loses its value.
    pub(super) fn note_outdated(&mut self, key: &Key) {
        for bytes in self.compacted_spellings(key) {
            self.outdated.insert(bytes, key.clone());
        }
    }

    /// The record with these bytes takes the key's value away, but compaction will not remove the other spellings.
    pub(super) fn note_other_spellings_outdated(&mut self, key: &Key, bytes: &[u8]) {
        if record::redpanda_seq(bytes).is_none() {
            self.note_outdated(key);
            self.outdated.remove(bytes);
        }
    }

    /// Records that change nothing in this state, but make it outlast compaction. Empty if no record is outdated, and
    /// no schema hidden.
    pub fn corrections(&self, format_version: u8) -> Vec<CoordinatorRecord> {
        let mut records = Vec::new();
        for (bytes, key) in &self.outdated {
            // An old setting does no harm before a newer one. An old schema would claim its id.
            let version = match key {
                Key::Schema(subject, number) => self.version(subject, *number, Filter::All),
                _ => None,
            };
            let hides_for_old_nodes = format_version < LISTED_SINCE
                && matches!(key, Key::Schema(subject, number) if self.hidden.cleared_owners.contains(&(subject.clone(), *number)));
            if version.is_some() || !(self.has(key) || hides_for_old_nodes) {
                records.push(CoordinatorRecord { key: bytes.clone(), value: version.and_then(value_of) });
            }
        }

        // Tombstones first, because they may free an id.
        records.sort_by_key(|record| record.value.is_some());
        // Another writer may have replaced the last list of hidden schemas.
        if !records.is_empty() || !self.hidden.schemas.is_empty() {
            records.insert(0, self.noop_record());
        }
        records
    }
}

fn value_of(version: &Version) -> Option<Bytes> {
    let Version { subject, number, id, schema, is_deleted, .. } = version;
    let encode = if version.is_rewritten { record::rewritten_schema } else { record::schema };
    encode(subject, *number, *id, schema, *is_deleted).value
}
