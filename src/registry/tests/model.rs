//! Random requests and losses, with fixed seeds. A plain model says what each request must answer and leave.

use std::collections::{BTreeMap, HashSet};

use super::*;
use crate::cluster::decide::{Randomness, SeededRandomness};
use crate::error::code;
use crate::subject::context;

const SUBJECTS: [&str; 5] = ["a", "b", "c", ":.test:a", ":.test:b"];
const LEVELS: [&str; 6] = ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL"];

/// Each reads the data of those before it.
const TYPES: [&str; 4] = [r#""int""#, r#""long""#, r#""float""#, r#""double""#];

type Name = &'static str;

/// An error is its code.
type Answer = Result<Value, u32>;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Schema {
    /// An index of [`TYPES`].
    width: usize,
    /// A version of the subject `a` in the same context.
    reference: Option<i32>,
}

#[derive(Clone, Copy)]
struct Entry {
    schema: Schema,
    id: i32,
    is_deleted: bool,
}

#[derive(Clone, Default)]
struct Model {
    versions: BTreeMap<(Name, i32), Entry>,
    levels: BTreeMap<Name, &'static str>,
    read_only: BTreeMap<Name, bool>,
}

fn refuse_if(condition: bool, code: u32) -> Result<(), u32> {
    if condition { Err(code) } else { Ok(()) }
}

fn referenced_subject(from: Name) -> Name {
    if context(from).is_empty() { "a" } else { ":.test:a" }
}

impl Model {
    fn of(&self, subject: Name, filter: Filter) -> Vec<(i32, Entry)> {
        let own = self.versions.iter().filter(|((name, _), entry)| *name == subject && filter.takes(entry.is_deleted));
        own.map(|((_, number), entry)| (*number, *entry)).collect()
    }

    fn check_writable(&self, scope: Name) -> Result<(), u32> {
        let setting = self.read_only.get(scope).or(self.read_only.get(context(scope)));
        refuse_if(setting == Some(&true), code::NOT_PERMITTED)
    }

    fn is_referenced(&self, subject: Name, number: i32) -> bool {
        self.versions.iter().any(|((from, _), entry)| {
            !entry.is_deleted && referenced_subject(from) == subject && entry.schema.reference == Some(number)
        })
    }

    fn is_compatible(&self, subject: Name, new: Schema) -> bool {
        let level = *self.levels.get(subject).or(self.levels.get(context(subject))).unwrap_or(&"BACKWARD");
        let count = if level.ends_with("TRANSITIVE") { usize::MAX } else { 1 };

        self.of(subject, Filter::Live).iter().rev().take(count).all(|(_, old)| match level {
            "NONE" => true,
            "FULL" => new.width == old.schema.width,
            "BACKWARD" | "BACKWARD_TRANSITIVE" => new.width >= old.schema.width,
            _ => new.width <= old.schema.width,
        })
    }

    /// The model leaves the choice of a new id to the registry.
    fn register(&mut self, subject: Name, schema: Schema, new_id: i32) -> Result<(i32, i32), u32> {
        let live = self.of(subject, Filter::Live);
        let same = live.iter().rfind(|(_, old)| old.schema == schema);
        let inlined = live.iter().rfind(|(_, old)| schema.reference.is_none() && old.schema.width == schema.width);
        if let Some((number, old)) = same.or(inlined) {
            return Ok((old.id, *number));
        }

        self.check_writable(subject)?;
        if let Some(number) = schema.reference {
            let target = self.versions.get(&(referenced_subject(subject), number));
            refuse_if(target.is_none_or(|target| target.is_deleted), code::INVALID_SCHEMA)?;
        }
        refuse_if(!self.is_compatible(subject, schema), code::INCOMPATIBLE)?;

        let known =
            self.versions.iter().find(|((name, _), old)| context(name) == context(subject) && old.schema == schema);
        let id = known.map_or(new_id, |(_, old)| old.id);
        let mut number = self.of(subject, Filter::All).last().map_or(1, |(last, _)| last + 1);
        let referrers = self.versions.iter().filter(|((from, _), _)| referenced_subject(from) == subject);
        let referenced: Vec<i32> = referrers.filter_map(|(_, old)| old.schema.reference).collect();
        while referenced.contains(&number) {
            number += 1;
        }

        self.versions.retain(|(name, number), old| *name != subject || old.id != id || referenced.contains(number));
        self.versions.insert((subject, number), Entry { schema, id, is_deleted: false });
        Ok((id, number))
    }

    /// Without a number, the whole subject.
    fn delete(&mut self, subject: Name, number: Option<i32>, permanent: bool) -> Answer {
        let (soft_deleted, not_soft_deleted) = match number {
            Some(_) => (code::VERSION_SOFT_DELETED, code::VERSION_NOT_SOFT_DELETED),
            None => (code::SUBJECT_SOFT_DELETED, code::SUBJECT_NOT_SOFT_DELETED),
        };

        let mut chosen = self.of(subject, Filter::All);
        refuse_if(chosen.is_empty(), code::SUBJECT_NOT_FOUND)?;
        chosen.retain(|(own, _)| number.is_none_or(|number| number == *own));
        refuse_if(chosen.is_empty(), code::VERSION_NOT_FOUND)?;
        chosen.retain(|(_, entry)| permanent || !entry.is_deleted);
        refuse_if(chosen.is_empty(), soft_deleted)?;

        self.check_writable(subject)?;
        refuse_if(chosen.iter().any(|(own, _)| self.is_referenced(subject, *own)), code::REFERENCED)?;
        refuse_if(permanent && chosen.iter().any(|(_, entry)| !entry.is_deleted), not_soft_deleted)?;

        for (own, entry) in &chosen {
            match permanent {
                true => self.versions.remove(&(subject, *own)),
                false => self.versions.insert((subject, *own), Entry { is_deleted: true, ..*entry }),
            };
        }
        if self.of(subject, Filter::All).is_empty() {
            self.levels.remove(subject);
            self.read_only.remove(subject);
        }
        Ok(number.map_or_else(|| chosen.iter().map(|(own, _)| *own).collect(), Value::from))
    }
}

struct Run {
    random: SeededRandomness,
    now_ms: i64,
    registry: Registry,
    model: Model,
    backup: (Registry, Model),
    /// What clients have ever been told, by context and id. No loss takes that back.
    given: BTreeMap<(Name, i32), Schema>,
}

impl Run {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.below(items.len())]
    }

    fn ask(&mut self, change: &Change) -> Answer {
        self.registry.change(change).map_err(|error| error.error_code)
    }

    fn step(&mut self) {
        self.now_ms += 1000;
        let subject = self.pick(&SUBJECTS);
        let scope = self.pick(&[subject, subject, context(subject)]);

        match self.random.below(100) {
            0..45 => self.register(subject),
            45..75 => self.delete(subject),
            75..85 => self.set_level(scope),
            85..90 => self.set_mode(scope),
            90..95 => self.compact(),
            95..97 => self.backup = (self.registry.clone(), self.model.clone()),
            97 => {
                (self.registry, self.model) = self.backup.clone();
                self.registry.mark_restored(self.now_ms, 0);
            }
            // Only the topic goes back, as after an unclean election.
            98 => {
                self.registry.restart_with(self.backup.0.topic.clone());
                self.model = self.backup.1.clone();
            }
            _ => {
                self.registry.restart_with(Vec::new());
                self.model = Model::default();
            }
        }
    }

    fn register(&mut self, subject: Name) {
        let reference = self.pick(&[None, None, Some(1), Some(2)]).filter(|_| referenced_subject(subject) != subject);
        let schema = Schema { width: self.random.below(TYPES.len()), reference };
        let references = reference.map(|version| [json!({ "name": "A", "subject": "a", "version": version })]);

        let body = json!({ "schema": TYPES[schema.width], "references": references });
        let answer = self.registry.register(subject, body).map_err(|error| error.error_code);
        assert_eq!(
            answer,
            self.model.register(subject, schema, answer.map_or(0, |(id, _)| id)),
            "{subject} {schema:?}"
        );
    }

    fn delete(&mut self, name: Name) {
        let number = self.pick(&[None, None, Some(1), Some(2), Some(3)]);
        let permanent = self.pick(&[false, true]);

        let subject = name.to_owned();
        let change = match number {
            Some(version) => Change::DeleteVersion { subject, version, permanent },
            None => Change::DeleteSubject { subject, permanent },
        };
        assert_eq!(self.ask(&change), self.model.delete(name, number, permanent), "{change:?}");
    }

    fn set_level(&mut self, scope: Name) {
        let level = self.pick(&LEVELS);
        let update = [("compatibility".to_owned(), level.into())].into_iter().collect();

        let answer = self.ask(&Change::SetConfig { scope: scope.into(), update }).map(drop);
        assert_eq!(answer, self.model.check_writable(scope));
        if answer.is_ok() {
            self.model.levels.insert(scope, level);
        }
    }

    fn set_mode(&mut self, scope: Name) {
        let mode = self.pick(&[Mode::ReadOnly, Mode::ReadWrite, Mode::ReadWrite]);
        self.ask(&Change::SetMode { scope: scope.into(), mode: Some(mode), force: false }).unwrap();
        self.model.read_only.insert(scope, mode == Mode::ReadOnly);
    }

    /// Up to some offset, only the last value of each key stays, and no tombstone.
    fn compact(&mut self) {
        let (old, new) = self.registry.topic.split_at(self.random.below(self.registry.topic.len() + 1));
        let mut seen = HashSet::new();
        let is_kept = |record: &&CoordinatorRecord| seen.insert(record.key.to_vec()) && record.value.is_some();

        let mut topic: Vec<_> = old.iter().rev().filter(is_kept).cloned().collect();
        topic.reverse();
        topic.extend_from_slice(new);
        self.registry.restart_with(topic);
    }

    fn check(&mut self) {
        let state = &self.registry.state;
        for subject in SUBJECTS {
            let entries = self.model.of(subject, Filter::All);
            let wanted: Vec<_> = entries.iter().map(|(number, it)| (*number, it.id, it.is_deleted)).collect();
            let found: Vec<_> =
                state.versions(subject, Filter::All).map(|it| (it.number, it.id, it.is_deleted)).collect();
            assert_eq!(found, wanted, "{subject}");

            for (_, Entry { schema, id, .. }) in entries {
                assert_eq!(*self.given.entry((context(subject), id)).or_insert(schema), schema, "the id {id}");
                assert_eq!(state.by_id(id, context(subject)).unwrap().schema.content.text, TYPES[schema.width]);
            }
        }
    }
}

#[test]
fn the_rules_agree_with_the_model_and_no_id_means_two_schemas() {
    for seed in 1..=12 {
        println!("seed {seed}");
        let mut run = Run {
            random: SeededRandomness::new(seed),
            now_ms: SchemaClock::EARLIEST.start_ms,
            registry: Registry::default(),
            model: Model::default(),
            backup: Default::default(),
            given: BTreeMap::new(),
        };

        for _ in 0..400 {
            run.step();
            run.check();
        }
    }
}
