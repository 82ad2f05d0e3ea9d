//! Changes the state by the records of `_schemas`. Other programs write there too, so a record may hold anything.

use bytes::Bytes;
use serde_json::{Value, from_slice};
use std::error::Error;
use std::sync::Arc;

use super::races::Outcome;
use super::{Context, Filter, HiddenSchema, Place, State, Version};
use crate::content::{Content, SchemaJson, Stored};
use crate::message::Position;
use crate::record::{self, DeleteSubjectValue, Key, ModeValue, NoopValue};
use crate::schema::{Origin, Schema};
use crate::subject;

/// The error says why the record was skipped.
type Applied = Result<(), Box<dyn Error>>;

impl State {
    /// The state with which the topic must be read again, if later records have shown that earlier ones may not count.
    pub fn for_second_reading(&self) -> Option<Self> {
        (self.races.is_outdated() || self.hidden.is_outdated).then(|| self.rewound())
    }

    /// The state for reading the topic from its start. The used ids stay.
    pub fn rewound(&self) -> Self {
        let position = Position { offset: 0, ..self.position };
        let mut state =
            Self { position, races: self.races.rewound(), hidden: self.hidden.rewound(), ..Self::default() };
        self.highest_ids().into_iter().for_each(|(context, id)| state.note_id(context, id));
        state
    }

    /// Redpanda's registry uses no transactions, so a copy has added this offset.
    pub fn note_transaction_marker(&mut self, offset: i64) {
        self.races.note_offset(offset);
        self.races.note_moved();
    }

    pub fn apply(&mut self, key_bytes: &[u8], value: Option<&[u8]>, offset: i64, timestamp_ms: i64) -> Applied {
        let value = value.filter(|value| !value.is_empty());
        self.races.note_offset(offset);
        // A record of an unknown type has taken an offset too.
        let outcome = record::redpanda_seq(key_bytes).map(|seq| self.races.admit(key_bytes, seq, offset, value));
        let Some(key) = Key::decode(key_bytes)? else { return Ok(()) };
        self.note_spelling(&key, key_bytes, value.is_some());
        // A correction leaves the other spellings alone: one of them may be a hidden schema.
        let is_correction = self.outdated.remove(key_bytes).is_some() && !self.has(&key);
        if value.is_none() && !is_correction {
            self.note_other_spellings_outdated(&key, key_bytes);
        }
        if outcome.is_none() {
            self.races.note_other(&key, value.is_some());
        }

        if outcome == Some(Outcome::Repeated) {
            return Ok(());
        }
        if outcome == Some(Outcome::Lost) {
            if let (Key::Schema(subject, _), Some(value)) = (&key, value) {
                self.note_skipped_id(subject, value)?;
            }
            return Err("it has lost a race in Redpanda. If Redpanda serves its schema, import that with its id".into());
        }

        match (key, value) {
            (Key::Schema(subject, number), Some(value)) => {
                let applied = self.apply_schema((Arc::clone(&subject), number), key_bytes, value, offset, timestamp_ms);
                if applied.is_err() {
                    self.note_skipped_id(&subject, value)?;
                }
                applied?;
            }
            (Key::Schema(subject, number), None) => self.remove(&subject, number),
            (Key::Config(scope), Some(value)) => _ = self.configs.insert(scope, Arc::new(from_slice(value)?)),
            (Key::Config(scope), None) => _ = self.configs.remove(&scope),
            (Key::Mode(scope), Some(value)) => _ = self.modes.insert(scope, from_slice::<ModeValue>(value)?.mode),
            (Key::Mode(scope), None) => _ = self.modes.remove(&scope),
            (Key::DeleteSubject(subject), Some(value)) => {
                // Redpanda deletes all versions, even if its record names one.
                let named = from_slice::<DeleteSubjectValue>(value)?.version.filter(|_| outcome.is_none());
                let last = named.unwrap_or(i32::MAX);
                let live = self.versions(&subject, Filter::Live).filter(|version| version.number <= last);
                let deleted: Vec<_> = live.map(|version| Version { is_deleted: true, ..version.clone() }).collect();
                deleted.into_iter().for_each(|version| self.insert(version));
            }
            (Key::ClearSubject(scope), Some(_)) => {
                let deleted: Vec<_> = self.versions_in(&scope).filter(|version| version.is_deleted).cloned().collect();
                for Version { subject, number, id, .. } in deleted {
                    if self.hidden.has_id(subject::context(&subject), id) {
                        self.hidden.cleared_owners.insert((Arc::clone(&subject), number));
                    }
                    self.note_outdated(&Key::Schema(Arc::clone(&subject), number));
                    self.remove(&subject, number);
                }
            }
            (Key::Context(prefix), value) => self.context_mut(&prefix).has_record = value.is_some(),
            (Key::Noop, Some(value)) => {
                let NoopValue { highest_ids, hidden_schemas } = from_slice(value)?;
                highest_ids.iter().for_each(|(context, id)| self.note_id(context, *id));
                hidden_schemas.into_iter().for_each(|schema| self.note_listed(schema, offset));
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop, None) => {}
        }
        Ok(())
    }

    /// Records may carry the id of a schema that is skipped here.
    fn note_skipped_id(&mut self, subject: &str, value: &[u8]) -> Applied {
        if let Some(id) = from_slice::<Value>(value)?.get("id").and_then(Value::as_i64) {
            self.note_id(subject::context(subject), i32::try_from(id)?);
        }
        Ok(())
    }

    /// No new schema gets this id, or a lower one.
    pub fn note_id(&mut self, context: &str, id: i32) {
        let context = self.context_mut(context);
        context.highest_id = context.highest_id.max(id);
    }

    /// So many records are lost. Each may have given out an id.
    pub fn skip_ids(&mut self, count: i32) {
        let contexts: Vec<String> = self.contexts().map(str::to_owned).collect();
        for context in &contexts {
            self.note_id(context, self.highest_id(context).saturating_add(count));
        }
    }

    fn context_mut(&mut self, prefix: &str) -> &mut Context {
        self.contexts.entry(prefix.into()).or_default()
    }

    fn note_spelling(&mut self, key: &Key, bytes: &[u8], has_value: bool) {
        if matches!(key, Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop) || key.encode() == bytes {
            return;
        }
        let mut spellings = self.spellings.remove(key).unwrap_or_default();
        spellings.retain(|known| known != bytes);
        spellings.extend(has_value.then(|| Bytes::copy_from_slice(bytes)));
        if !spellings.is_empty() {
            spellings.shrink_to_fit();
            self.spellings.insert(key.clone(), spellings);
        }
    }

    fn apply_schema(
        &mut self,
        (subject, number): Place,
        key: &[u8],
        value: &[u8],
        offset: i64,
        timestamp_ms: i64,
    ) -> Applied {
        let has_own_spelling = self.spellings.contains_key(&Key::Schema(Arc::clone(&subject), number));
        let is_rewritten = has_own_spelling || record::is_from_karapace(value);
        let value: SchemaJson = from_slice(value)?;
        let id =
            value.id.filter(|_| number > 0 && value.schema.is_some()).ok_or("it lacks an id, a version or a schema")?;
        let (is_deleted, guid) = (value.deleted.unwrap_or(false), record::stored_guid(&value));
        let content = value.into_content()?;

        let as_hidden = HiddenSchema::new(subject::context(&subject), id, &content);
        if self.hidden.is_listed_after(&as_hidden, offset) {
            self.hidden.schemas.insert(as_hidden);
            return Err(format!("another schema had the id {id} first").into());
        }
        if self.races.has_won(key) {
            self.redefine(subject::context(&subject), id, &content, is_deleted);
            if !is_deleted {
                self.remove_first_try(&subject, id, &content);
            }
        }

        let decoded_key = Key::Schema(Arc::clone(&subject), number);
        let written = Stored::new(content, guid);
        let schema = self.resolve_id(subject::context(&subject), id, &written);
        if !is_same_text(&schema.content.text, &written.content.text) {
            self.hidden.schemas.insert(as_hidden);
            return Err(format!("an earlier schema has the id {id}").into());
        }
        if self.version(&subject, number, Filter::All).is_some_and(|old| old.id != id) {
            self.note_other_spellings_outdated(&decoded_key, key);
        }

        let subject = self.all_versions(&subject).first().map_or(subject, |first| Arc::clone(&first.subject));
        self.insert(Version { subject, number, id, is_deleted, is_rewritten, timestamp_ms, schema });
        Ok(())
    }

    /// The schema that the id stands for: the first one. Compaction can put a later one in front of it, so the
    /// metadata's checksum counts more than the order.
    fn resolve_id(&mut self, context: &str, id: i32, written: &Arc<Stored>) -> Arc<Stored> {
        let Some(known) = self.uses(context, id).next().map(|used| Arc::clone(&used.schema)) else {
            return Arc::clone(written);
        };
        if known.content == written.content {
            return known;
        }

        let is_conflict = !is_same_text(&known.content.text, &written.content.text);
        self.id_conflicts += u64::from(is_conflict);
        let first = self.used_ids.checksum(context, id);
        if first != Some(written.content.checksum()) || first == Some(known.content.checksum()) {
            return known;
        }

        let others: Vec<Version> = self.uses(context, id).cloned().collect();
        for other in &others {
            self.remove(&other.subject, other.number);
        }
        if is_conflict {
            self.hidden.schemas.insert(HiddenSchema::new(context, id, &known.content));
        } else {
            others.into_iter().for_each(|other| self.insert(Version { schema: Arc::clone(written), ..other }));
        }
        Arc::clone(written)
    }

    fn redpanda_seq(&self, version: &Version) -> Option<i64> {
        let spellings = self.spellings.get(&Key::Schema(Arc::clone(&version.subject), version.number))?;
        record::redpanda_seq(spellings.iter().rfind(|key| self.races.has_won(key))?)
    }

    /// Redpanda gives no second id to a schema that the subject has. So the earlier record has lost, and this is its retry.
    fn remove_first_try(&mut self, subject: &str, id: i32, content: &Content) {
        let same = self.versions(subject, Filter::Live).filter(|old| old.id != id && old.schema.content == *content);
        let losers = same.filter(|old| self.redpanda_seq(old).is_some_and(|seq| !self.races.is_confirmed(seq)));
        let numbers: Vec<i32> = losers.map(|old| old.number).collect();

        for number in numbers {
            self.remove(subject, number);
        }
    }

    /// Redpanda has written an id again. If the text differs, a newer release may just print it differently, and the last
    /// text counts. Or the earlier record has lost a race, and looked valid because compaction has removed the winner.
    fn redefine(&mut self, context: &str, id: i32, new: &Content, is_deletion: bool) {
        let is_same = |old: &Content| is_same_text(&old.text, &new.text) && has_same_references(old, new);
        let others: Vec<Version> =
            self.uses(context, id).take_while(|used| !is_same(&used.schema.content)).cloned().collect();

        let mut kept = Vec::new();
        for old in others {
            let Some(seq) = self.redpanda_seq(&old) else { continue };

            self.remove(&old.subject, old.number);
            if is_deletion || self.races.is_confirmed(seq) || is_reprinted(&old.schema.content, new) {
                kept.push(old);
            }
        }

        for old in kept {
            let known = self.uses(context, id).next().map(|used| Arc::clone(&used.schema));
            let schema = known.unwrap_or_else(|| Stored::new(new.clone(), None));
            self.insert(Version { schema, ..old });
        }
    }

    fn insert(&mut self, version: Version) {
        self.remove(&version.subject, version.number);
        let context = self.context_mut(subject::context(&version.subject));
        context.highest_id = context.highest_id.max(version.id);
        context.places.insert((version.id, place_of(&version)));
        if context.ids.insert((version.schema.guid, version.id)).is_none() {
            *self.id_counts.entry(version.schema.content.format).or_default() += 1;
        }
        self.references.extend(references_of(&version));
        // Most subjects have one version.
        let versions =
            self.subjects.entry(Arc::clone(&version.subject)).or_insert_with(|| Vec::with_capacity(1).into());
        let index = versions.partition_point(|other| other.number < version.number);
        Arc::make_mut(versions).insert(index, version);
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Ok(index) = versions.binary_search_by_key(&number, |version| version.number) else { return };
        let version = Arc::make_mut(versions).remove(index);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        for pair in references_of(&version) {
            self.references.remove(&pair);
        }
        let context = subject::context(subject);
        self.context_mut(context).places.remove(&(version.id, place_of(&version)));
        if self.uses(context, version.id).next().is_none() {
            self.context_mut(context).ids.remove(&(version.schema.guid, version.id));
            self.id_counts.entry(version.schema.content.format).and_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

/// Karapace can write one schema with its keys in different orders.
fn is_same_text(one: &str, other: &str) -> bool {
    let json = |text| serde_json::from_str::<Value>(text).ok();
    one == other || json(one).is_some_and(|one| Some(one) == json(other))
}

fn is_reprinted(one: &Content, other: &Content) -> bool {
    let normalized =
        |content: &Content| Schema::parse(content.format, &content.text, &[], Origin::Stored).ok()?.normalized().ok();
    has_same_references(one, other) && normalized(one).is_some_and(|text| Some(text) == normalized(other))
}

fn has_same_references(one: &Content, other: &Content) -> bool {
    let covers = |all: &Content, some: &Content| some.references.iter().all(|to| all.references.contains(to));
    covers(one, other) && covers(other, one)
}

fn place_of(version: &Version) -> Place {
    (Arc::clone(&version.subject), version.number)
}

fn references_of(version: &Version) -> impl Iterator<Item = (Place, Place)> {
    let references = version.schema.content.references.iter();
    references.map(|to| ((subject::beside(&version.subject, &to.subject).into(), to.version), place_of(version)))
}
