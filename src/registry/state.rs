//! All subjects, schemas and settings at one offset of `_schemas`. A copy is cheap, so readers need no lock.

mod apply;
mod hidden;
mod outdated;
mod own_tombstones;
mod races;
mod references;

pub use hidden::HiddenSchema;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use uuid::Uuid;

use super::content::{Content, LATEST, Stored};
use super::error::{RegistryError, Result};
use super::message::Position;
use super::record::Key;
use super::settings::{Config, Mode};
use super::subject::{self, ANY_CONTEXT, GLOBAL};
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::coordinator::records::CoordinatorRecord;
use crate::schema::Format;

/// One version of a subject.
#[derive(Clone)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub id: i32,
    /// Soft-deleted: consumers still get the schema by its id.
    pub is_deleted: bool,
    /// Karapace or Redpanda has stored it, so its text may be in another order than the one that clients send.
    pub is_rewritten: bool,
    pub timestamp_ms: i64,
    pub schema: Arc<Stored>,
}

/// A subject and the number of a version.
type Place = (Arc<str>, i32);

fn first_place() -> Place {
    (Arc::default(), i32::MIN)
}

/// Which versions a question is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Filter {
    Live,
    All,
    Deleted,
}

impl Filter {
    pub fn takes(self, is_deleted: bool) -> bool {
        self == Self::All || is_deleted == (self == Self::Deleted)
    }
}

/// Each context has its own ids.
#[derive(Clone, Default)]
struct Context {
    places: OrdSet<(i32, Place)>,
    /// An import can give one schema several ids.
    ids: OrdSet<(Uuid, i32)>,
    highest_id: i32,
    has_record: bool,
}

#[derive(Clone, Default)]
pub struct State {
    pub(super) position: Position,
    /// See [`Self::is_being_deleted`].
    pub(super) being_deleted: Option<String>,
    /// Sorted by number, and never empty.
    subjects: OrdMap<Arc<str>, Arc<Vec<Version>>>,
    contexts: OrdMap<Arc<str>, Context>,
    /// A version, and one that refers to it.
    references: OrdSet<(Place, Place)>,
    configs: OrdMap<Arc<str>, Arc<Config>>,
    modes: OrdMap<Arc<str>, Mode>,
    /// Keys that other registries have written with other bytes than Confluent's.
    spellings: OrdMap<Key, Vec<Bytes>>,
    /// By the bytes of the key.
    outdated: OrdMap<Bytes, Key>,
    /// Their checksums tell which of two schemas had an id first, if compaction has changed their order.
    pub(super) used_ids: SchemaIds,
    races: races::Races,
    id_counts: HashMap<Format, usize>,
    /// The number of records whose id another schema had.
    pub(super) id_conflicts: u64,
    hidden: hidden::Hidden,
}

impl State {
    /// Whether the leader had an uncommitted soft deletion in this subject when this state was read.
    pub fn is_being_deleted(&self, subject: &str) -> bool {
        self.being_deleted.as_deref() == Some(subject)
    }

    fn all_versions(&self, subject: &str) -> &[Version] {
        self.subjects.get(subject).map_or(&[], |versions| versions.as_slice())
    }

    /// The oldest first.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        filter: Filter,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        self.all_versions(subject).iter().filter(move |version| filter.takes(version.is_deleted))
    }

    pub fn has_subject(&self, subject: &str, filter: Filter) -> bool {
        self.versions(subject, filter).next_back().is_some()
    }

    /// [`LATEST`] is never a deleted version.
    pub fn version(&self, subject: &str, number: i32, filter: Filter) -> Option<&Version> {
        if number == LATEST {
            return self.versions(subject, Filter::Live).next_back();
        }
        let versions = self.all_versions(subject);
        let index = versions.binary_search_by_key(&number, |version| version.number).ok()?;
        versions.get(index).filter(|version| filter.takes(version.is_deleted))
    }

    /// `error`, unless the whole subject is missing.
    pub fn not_found(&self, subject: &str, filter: Filter, error: RegistryError) -> RegistryError {
        if self.has_subject(subject, filter) { error } else { RegistryError::no_subject(subject) }
    }

    pub fn require(&self, subject: &str, number: i32, filter: Filter) -> Result<&Version> {
        self.version(subject, number, filter)
            .ok_or_else(|| self.not_found(subject, filter, RegistryError::no_version(number)))
    }

    /// The subjects of the prefix's context that begin with it, sorted. Deleted ones are among them.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let start = if prefix.starts_with(ANY_CONTEXT) { "" } else { prefix };
        let names = self.subjects.range::<_, Arc<str>>(Arc::<str>::from(start)..).map(|(name, _)| name);
        names.take_while(move |name| name.starts_with(start)).filter(move |name| subject::has_prefix(name, prefix))
    }

    pub fn versions_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        let subjects = self.subjects(if scope == GLOBAL { ANY_CONTEXT } else { scope });
        subjects.filter(move |name| subject::is_in_scope(name, scope)).flat_map(|name| self.all_versions(name))
    }

    /// The prefixes of all contexts. The default one is the first.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        let used = self.contexts.iter().filter(|(_, context)| context.has_record || !context.places.is_empty());
        std::iter::once("").chain(used.map(|(prefix, _)| &**prefix).filter(|prefix| !prefix.is_empty()))
    }

    /// Where a read looks for this subject: in all contexts, unless it names one.
    pub fn candidates<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = String> + 'a {
        let count = if subject::context(subject).is_empty() { usize::MAX } else { 1 };
        self.contexts().take(count).map(move |prefix| format!("{prefix}{subject}"))
    }

    /// The versions with this id, sorted by subject.
    pub fn uses<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.uses_from(context, id, first_place())
    }

    fn uses_from<'a>(&'a self, context: &str, id: i32, from: Place) -> impl Iterator<Item = &'a Version> + use<'a> {
        let places = self.contexts.get(context).map(|context| context.places.range((id, from)..));
        let places = places.into_iter().flatten().take_while(move |(other, _)| *other == id);
        places.filter_map(|(_, (subject, number))| self.version(subject, *number, Filter::All))
    }

    /// The subject's last version with this id.
    pub fn use_in(&self, subject: &str, id: i32) -> Option<&Version> {
        let uses = self.uses_from(subject::context(subject), id, (subject.into(), i32::MIN));
        uses.take_while(|version| *version.subject == *subject).last()
    }

    /// `hint` is a context or a subject. Only in the default context, the subject need not have the id.
    pub fn by_id(&self, id: i32, hint: &str) -> Option<&Version> {
        if subject::is_context(hint) {
            return self.uses(hint, id).next();
        }
        let in_subject = self.candidates(hint).find_map(|subject| self.use_in(&subject, id));
        in_subject.or_else(|| self.uses("", id).next().filter(|_| subject::context(hint).is_empty()))
    }

    /// Whether [`Self::by_id`] can only fall back to the default context.
    pub fn falls_back(&self, id: i32, hint: &str) -> bool {
        !subject::is_context(hint) && self.candidates(hint).all(|subject| self.use_in(&subject, id).is_none())
    }

    /// Whether a context other than the default one has a subject of this name.
    pub fn is_in_other_context(&self, subject: &str) -> bool {
        self.candidates(subject).skip(1).any(|subject| self.versions(&subject, Filter::All).next().is_some())
    }

    pub fn ids_of_guid<'a>(&'a self, context: &str, guid: Uuid) -> impl Iterator<Item = i32> + use<'a> {
        let ids = self.contexts.get(context).map(|context| context.ids.range((guid, i32::MIN)..=(guid, i32::MAX)));
        ids.into_iter().flatten().map(|(_, id)| *id)
    }

    /// The versions with this guid, in all contexts.
    pub fn uses_of_guid(&self, guid: Uuid) -> impl Iterator<Item = &Version> {
        self.contexts()
            .flat_map(move |context| self.ids_of_guid(context, guid).flat_map(move |id| self.uses(context, id)))
    }

    pub fn id_of(&self, context: &str, content: &Content) -> Option<i32> {
        // Two schemas can have one guid: it does not cover the format, and MD5 has collisions.
        let is_same = |id: &i32| self.uses(context, *id).next().is_some_and(|used| used.schema.content == *content);
        self.ids_of_guid(context, content.guid()).filter(is_same).last()
    }

    pub fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// In ascending order, once for each version.
    pub fn ids_from<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = i32> + use<'a> {
        let places = self.contexts.get(context).map(|context| context.places.range((id, first_place())..));
        places.into_iter().flatten().map(|(id, _)| *id)
    }

    pub fn highest_ids(&self) -> BTreeMap<&str, i32> {
        self.contexts.iter().map(|(prefix, context)| (&**prefix, context.highest_id)).collect()
    }

    pub fn id_count(&self, format: Format) -> usize {
        self.id_counts.get(&format).copied().unwrap_or(0)
    }

    pub fn live_subject_count(&self) -> usize {
        self.subjects.values().filter(|versions| versions.iter().rev().any(|version| !version.is_deleted)).count()
    }

    pub fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope).map(|config| &**config)
    }

    /// With all that the scope inherits. It always has a level.
    pub fn config(&self, scope: &str) -> Config {
        let parents = [subject::context(scope), GLOBAL].into_iter().filter_map(|scope| self.own_config(scope));
        let mut config = parents.cloned().fold(self.own_config(scope).cloned().unwrap_or_default(), Config::inherit);
        config.compatibility_level.get_or_insert_default();
        config
    }

    /// What GET and DELETE show: the scope's own configuration, with the level that holds there.
    pub fn shown_config(&self, scope: &str) -> Option<Config> {
        let (mut config, level) = match self.own_config(scope) {
            Some(own) => (own.clone(), self.config(scope).compatibility_level),
            None if is_top(scope) => (Config::default(), None),
            None => return None,
        };
        config.compatibility_level = Some(level.unwrap_or_default());
        Some(config)
    }

    /// The subject for which this one is another name.
    pub fn alias_target(&self, subject: &str) -> Option<String> {
        let alias = self.own_config(subject)?.alias.as_deref()?;
        (!alias.is_empty() && !subject::is_context(subject)).then(|| subject::beside(subject, alias))
    }

    /// Each alias with its target.
    pub fn aliases(&self) -> impl Iterator<Item = (&Arc<str>, String)> {
        self.configs.keys().filter_map(|alias| Some((alias, self.alias_target(alias)?)))
    }

    fn overriding_mode(&self) -> Option<Mode> {
        self.modes.get("").or_else(|| self.modes.get(GLOBAL)).copied().filter(|mode| *mode == Mode::ReadOnlyOverride)
    }

    /// The mode that holds in the scope.
    pub fn mode(&self, scope: &str) -> Mode {
        let nearest = [scope, subject::context(scope), GLOBAL].into_iter().find_map(|scope| self.modes.get(scope));
        self.overriding_mode().or(nearest.copied()).unwrap_or_default()
    }

    /// What GET and DELETE show.
    pub fn shown_mode(&self, scope: &str) -> Option<Mode> {
        self.overriding_mode().or(self.modes.get(scope).copied()).or(is_top(scope).then(Mode::default))
    }

    pub fn has(&self, key: &Key) -> bool {
        match key {
            Key::Schema(subject, number) => self.version(subject, *number, Filter::All).is_some(),
            Key::Config(scope) => self.configs.contains_key(scope),
            Key::Mode(scope) => self.modes.contains_key(scope),
            Key::Context(prefix) => self.contexts.get(prefix).is_some_and(|context| context.has_record),
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop => false,
        }
    }

    /// The records that remove the key, if it exists. Each spelling needs one, or it would return after compaction.
    pub fn tombstones(&self, key: &Key) -> Vec<CoordinatorRecord> {
        let spellings = self.spellings.get(key).into_iter().flatten().cloned();
        spellings.chain(self.has(key).then(|| key.encode())).map(|key| CoordinatorRecord { key, value: None }).collect()
    }

    /// Removes the schemas that have lost a race in Redpanda. They would count once compaction has removed the winner.
    pub fn tombstones_of_losers(&self) -> Vec<CoordinatorRecord> {
        let unused = self.spellings.iter().filter(|(key, _)| matches!(key, Key::Schema(..)) && !self.has(key));
        let losers = unused.flat_map(|(_, spellings)| spellings).filter(|key| self.races.has_lost(key));
        losers.map(|key| CoordinatorRecord { key: key.clone(), value: None }).collect()
    }
}

/// These scopes have settings even if nobody has set any.
fn is_top(scope: &str) -> bool {
    scope.is_empty() || scope == GLOBAL
}
