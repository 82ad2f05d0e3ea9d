//! The registry's rules and state, on a topic and metadata in memory. compat-tests/registry has the real ones.

mod compaction;
mod model;
mod other_registries;

use serde_json::{Value, json};

use super::content::{Content, Stored};
use super::error::Result;
use super::parser::Parser;
use super::rules::{Change, Offer, Rules};
use super::settings::Mode;
use super::state::{Filter, State};
use crate::cluster::decide::schemas::use_ids;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::format::NEWEST_VERSION;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::schema_clock::SchemaClock;
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::cluster::{Delta, MetadataImage};
use crate::coordinator::records::CoordinatorRecord;

#[derive(Clone, Default)]
struct Registry {
    topic: Vec<CoordinatorRecord>,
    image: MetadataImage,
    state: State,
    now_ms: i64,
}

impl Registry {
    fn change(&mut self, change: &Change) -> Result<Value> {
        let used_ids = SchemaIds::of(&self.image);
        let decision = Rules { state: &self.state, parser: &Parser::default(), used_ids: &used_ids }.decide(change)?;

        for used in crate::ids::changed_by(&decision, &self.state) {
            self.commit(&use_ids(&self.image, &[used], self.now_ms).records);
        }
        if !decision.records.is_empty() {
            self.append(self.state.corrections(NEWEST_VERSION));
        }
        self.append(decision.records);
        Ok(decision.answer)
    }

    /// Returns the id and the version.
    fn register(&mut self, subject: &str, body: Value) -> Result<(i32, i32)> {
        let offer = Offer {
            subject: subject.into(),
            schema: serde_json::from_value(body).unwrap(),
            normalize: false,
            force: false,
        };
        self.change(&Change::Register(Box::new(offer))).map(|answer| serde_json::from_value(answer).unwrap())
    }

    fn commit(&mut self, records: &[Record]) {
        apply(&mut self.image, records, &mut Delta::default()).unwrap();
    }

    fn append(&mut self, records: Vec<CoordinatorRecord>) {
        for record in records {
            self.state.apply(&record.key, record.value.as_deref(), self.topic.len() as i64, 0).unwrap();
            self.topic.push(record);
        }
    }

    fn restart_with(&mut self, topic: Vec<CoordinatorRecord>) {
        *self = Self { image: MetadataImage::from_bytes(&self.image.to_bytes().unwrap()).unwrap(), ..Self::default() };
        self.append(topic);
    }

    fn mark_restored(&mut self, now_ms: i64, random: u32) {
        self.now_ms = now_ms;
        self.commit(&SchemaIds::of(&self.image).records_for_restore(self.image.offset(), now_ms, random));
    }

    fn import(&mut self, id: i32) {
        self.change(&Change::SetMode { scope: "imported".into(), mode: Some(Mode::Import), force: true }).unwrap();
        self.register("imported", json!({ "schema": r#""null""#, "id": id })).unwrap();
    }
}

#[test]
fn a_thousand_restores_leave_ids() {
    let mut registry = Registry::default();
    let mut last_id = 0;

    for round in 0..1000 {
        registry.restart_with(Vec::new());
        registry.mark_restored(SchemaClock::EARLIEST.start_ms + round * 86_400_000, 5_000_000);
        let (id, _) = registry.register("a", json!({ "schema": r#""int""# })).unwrap();
        assert!(id > last_id + 10_000, "{id} after {last_id}");
        last_id = id;
    }
}

#[test]
fn each_restore_of_one_backup_goes_on_above_all_earlier_ids() {
    for imported in [None, Some(1), Some(1_000_001), Some(900_000_000)] {
        let mut now_ms = SchemaClock::EARLIEST.start_ms + 1_000_000_000;
        let mut backup = Registry { now_ms, ..Registry::default() };
        if let Some(id) = imported {
            backup.import(id);
        }

        let mut last_id = imported.unwrap_or(0);
        for pause_ms in [1, 0, 10_000_000, 0, 9_000_000, 100_000_000_000, 0, 1] {
            now_ms += pause_ms;
            let mut registry = backup.clone();
            registry.mark_restored(now_ms, 0);

            for name in ["int", "long", "bytes"] {
                let (id, _) = registry.register(name, json!({ "schema": json!(name).to_string() })).unwrap();
                assert!(id > last_id, "{id} after {last_id}");
                last_id = id;
                now_ms += SchemaIds::of(&registry.image).clock("").wait_for(id, now_ms).as_millis() as i64;
            }
        }
    }
}

#[test]
fn a_restore_with_a_wrong_time_gives_no_id_until_the_clock_or_a_person_tells_one() {
    let start_ms = SchemaClock::EARLIEST.start_ms + 1_000_000;
    let mut backup = Registry { now_ms: start_ms, ..Registry::default() };
    backup.import(1);
    backup.now_ms += 5000;
    backup.import(2);

    let new_id = |registry: &mut Registry, name: &str| {
        registry.register(name, json!({ "schema": json!(name).to_string() })).map(|(id, _)| id)
    };
    for wrong_ms in [0, start_ms - 1000, start_ms + 4999] {
        let mut registry = backup.clone();
        registry.mark_restored(wrong_ms, 0);
        registry.import(3);
        assert!(new_id(&mut registry, "int").unwrap_err().message.contains("clock"));
        assert_eq!(new_id(&mut registry, "null"), Ok(3));

        let mut corrected = registry.clone();
        corrected.mark_restored(start_ms + 6000, 0);
        assert!(new_id(&mut corrected, "int").unwrap() > 1_000_000);

        let schema = serde_json::from_value(json!({ "schema": r#""null""#, "id": 500 })).unwrap();
        let offer = Offer { subject: "imported".into(), schema, normalize: false, force: true };
        registry.change(&Change::Register(Box::new(offer))).unwrap();
        assert_eq!(new_id(&mut registry, "int"), Ok(501));

        registry.mark_restored(wrong_ms + 1, 0);
        assert_eq!(new_id(&mut registry, "long").is_ok(), wrong_ms > 0);
    }
}

#[test]
fn controllers_whose_clocks_differ_a_little_block_no_id() {
    let mut registry = Registry::default();
    for time_ms in [100_000, 95_000] {
        registry.mark_restored(SchemaClock::EARLIEST.start_ms + time_ms, 0);
    }
    assert!(registry.register("a", json!({ "schema": r#""int""# })).is_ok());
}

#[test]
fn the_quorum_stores_no_id_that_was_chosen_before_a_restore_was_known() {
    let mut registry = Registry::default();
    let chosen = SchemaIds::of(&registry.image).next("", 0).unwrap();
    registry.mark_restored(0, 0);

    assert!(SchemaIds::of(&registry.image).is_outdated(&chosen));
    assert!(use_ids(&registry.image, &[chosen], 0).records.is_empty());
}

#[test]
fn a_deposed_leader_does_not_take_the_id_that_its_successor_has_given() {
    let mut registry = Registry::default();
    let mut late = SchemaIds::of(&registry.image).next("", 0).unwrap();
    late.checksums.insert(late.id, 7);
    assert_eq!(registry.register("a", json!({ "schema": r#""int""# })), Ok((late.id, 1)));

    assert!(use_ids(&registry.image, &[late], 0).records.is_empty());
}

#[test]
fn the_version_minus_one_adds_a_version_that_inherits() {
    let mut registry = Registry::default();
    let schema = r#""int""#;
    registry.register("a", json!({ "schema": schema, "metadata": { "properties": { "owner": "shop" } } })).unwrap();

    assert_eq!(registry.register("a", json!({ "schema": schema })), Ok((1, 1)));
    assert_eq!(registry.register("a", json!({ "schema": schema, "version": -1 })), Ok((2, 2)));
}

#[test]
fn an_import_does_not_change_what_a_soft_deleted_schema_refers_to() {
    let record = |first: &str, second: &str| {
        let fields = [first, second].map(|name| json!({ "name": name, "type": "int" }));
        json!({ "type": "record", "name": "Point", "fields": fields }).to_string()
    };
    let delete = |permanent| Change::DeleteSubject { subject: "user".into(), permanent };
    let mut registry = Registry::default();
    registry.register("point", json!({ "schema": record("x", "y") })).unwrap();
    let references = json!([{ "name": "Point", "subject": "point", "version": 1 }]);
    registry.register("user", json!({ "schema": r#"["null","Point"]"#, "references": references })).unwrap();
    registry.change(&delete(false)).unwrap();

    registry.change(&Change::SetMode { scope: "point".into(), mode: Some(Mode::Import), force: true }).unwrap();
    let swapped = json!({ "schema": record("y", "x"), "id": 7, "version": 1 });
    let refusal = registry.register("point", swapped.clone()).unwrap_err().to_string();
    assert!(refusal.contains("a soft-deleted schema refers to it"), "{refusal}");

    registry.change(&delete(true)).unwrap();
    assert_eq!(registry.register("point", swapped), Ok((7, 1)));
}

#[test]
fn a_descriptor_with_editions_gets_only_the_id_that_an_older_version_gave_it() {
    // The message `M`, and the syntax `editions`.
    let descriptor = json!({ "schema": "IgMKAU1iCGVkaXRpb25z", "schemaType": "PROTOBUF" });
    let mut registry = Registry::default();
    registry.register("old", json!({ "schema": "message M {}", "schemaType": "PROTOBUF" })).unwrap();
    assert_eq!(registry.register("old", descriptor.clone()), Ok((1, 1)));
    assert!(registry.register("new", descriptor.clone()).unwrap_err().message.contains("editions"));

    let mut imported = descriptor;
    imported["id"] = json!(7);
    registry.change(&Change::SetMode { scope: "new".into(), mode: Some(Mode::Import), force: true }).unwrap();
    assert!(registry.register("new", imported).unwrap_err().message.contains("editions"));
}

#[test]
fn the_metadata_learn_all_ids_of_another_registry() {
    let content = |id: i32| Content { text: id.to_string(), ..Content::default() };
    let stored = |id| crate::record::schema(&format!("s{id}"), 1, id, &Stored::new(content(id), None), false);
    let mut registry = Registry::default();
    registry.append((1..2100).map(stored).collect());

    let mut compared = crate::ids::Compared::default();
    for has_more in [true, true, false] {
        let known = SchemaIds::of(&registry.image);
        let missing = compared.only_in_topic(&registry.state, &known);
        assert_eq!(missing.len(), usize::from(has_more));
        missing.iter().for_each(|used| registry.commit(&known.records_for(used)));
    }

    let known = SchemaIds::of(&registry.image);
    assert!((1..2100).all(|id| known.checksum("", id) == Some(content(id).checksum())));
    assert_eq!(known.checksum("", 1), Some(0xc4ca_4238));
}
