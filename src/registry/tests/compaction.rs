//! A topic of Confluent's registry or Karapace must mean the same before and after compaction.

use std::collections::HashSet;

use super::*;
use crate::cluster::decide::{Randomness, SeededRandomness};
use crate::record::{self, Key};

fn written(key: &str, value: Option<Value>) -> CoordinatorRecord {
    CoordinatorRecord { key: key.to_owned().into(), value: value.map(|value| value.to_string().into()) }
}

fn version(subject: &str, number: i32, id: i32, text: &str, is_deleted: bool) -> CoordinatorRecord {
    let content = Content { text: json!(text).to_string(), ..Content::default() };
    record::schema(subject, number, id, &Stored::new(content, None), is_deleted)
}

fn clear(subject: &str) -> CoordinatorRecord {
    CoordinatorRecord { key: Key::ClearSubject(subject.into()).encode(), value: Some("{}".into()) }
}

fn tombstone(record: CoordinatorRecord) -> CoordinatorRecord {
    CoordinatorRecord { value: None, ..record }
}

/// With the fields of its key in another order.
fn respelled(record: CoordinatorRecord) -> CoordinatorRecord {
    let key: Value = serde_json::from_slice(&record.key).unwrap();
    CoordinatorRecord { key: format!("{key:#}").into(), ..record }
}

/// Before `end`, only the last record of each key stays.
fn compacted(topic: &[CoordinatorRecord], end: usize, keeps_tombstones: bool) -> Vec<CoordinatorRecord> {
    let (old, new) = topic.split_at(end);
    let mut seen = HashSet::new();
    let is_kept =
        |record: &&CoordinatorRecord| seen.insert(record.key.to_vec()) && (keeps_tombstones || record.value.is_some());

    let kept: Vec<_> = old.iter().rev().filter(is_kept).collect();
    kept.into_iter().rev().chain(new).cloned().collect()
}

fn replayed(topic: &[CoordinatorRecord], image: &MetadataImage) -> State {
    let read = |mut state: State| {
        state.used_ids = SchemaIds::of(image);
        for (offset, record) in (0..).zip(topic) {
            let _ = state.apply(&record.key, record.value.as_deref(), offset, 0);
        }
        state
    };

    let mut state = read(State::default());
    while let Some(rewound) = state.for_second_reading() {
        state = read(rewound);
    }
    state
}

fn shown(state: &State) -> String {
    let versions = state.versions_in("").map(|version| {
        let Content { text, references, .. } = &version.schema.content;
        let referred: String = references.iter().map(|to| format!(">{}", to.subject)).collect();
        let mark = if version.is_deleted { " deleted" } else { "" };
        format!("{}/{} {}={}{referred}{mark}", version.subject, version.number, version.id, text.trim_matches('"'))
    });
    let configs = ["a", "b"].into_iter().filter_map(|scope| {
        let level = state.own_config(scope)?.fields().remove("compatibilityLevel")?;
        Some(format!("{scope} {level}"))
    });
    versions.chain(configs).collect::<Vec<_>>().join(", ")
}

/// The leader has read the topic, and has put its ids into the metadata.
fn migrated(topic: &[CoordinatorRecord]) -> Registry {
    let state = replayed(topic, &MetadataImage::default());
    let mut registry = Registry { topic: topic.to_vec(), state, ..Registry::default() };

    let known = SchemaIds::of(&registry.image);
    for used in crate::ids::Compared::default().only_in_topic(&registry.state, &known) {
        registry.commit(&known.records_for(&used));
    }
    registry
}

fn change_nothing(registry: &mut Registry) {
    registry.change(&Change::SetMode { scope: String::new(), mode: Some(Mode::ReadWrite), force: false }).unwrap();
}

#[track_caller]
fn assert_lasts(registry: &Registry, wanted: &str) {
    assert_eq!(shown(&registry.state), wanted);

    let topic = &registry.topic;
    for keeps_tombstones in [true, false] {
        for end in 0..=topic.len() {
            let state = replayed(&compacted(topic, end, keeps_tombstones), &registry.image);
            assert_eq!(shown(&state), wanted, "compacted up to {end}: {topic:#?}");
        }

        // A copy of the topic comes without the metadata.
        let state = replayed(&compacted(topic, topic.len(), keeps_tombstones), &MetadataImage::default());
        assert_eq!(shown(&state), wanted, "without the metadata: {topic:#?}");
    }
}

#[track_caller]
fn assert_lasts_after_a_change(topic: &[CoordinatorRecord], wanted: &str) {
    let mut registry = migrated(topic);
    change_nothing(&mut registry);
    assert_lasts(&registry, wanted);
}

#[test]
fn a_second_schema_with_an_id_stays_hidden_and_stays_in_the_topic() {
    let loser = version("b", 1, 1, "long", false);
    let mut registry = migrated(&[version("a", 1, 1, "int", false), loser.clone(), version("a", 1, 1, "int", true)]);
    change_nothing(&mut registry);

    let left = compacted(&registry.topic, registry.topic.len(), false);
    assert_eq!((&left[0].key, &left[0].value), (&loser.key, &loser.value));
    assert_eq!(shown(&replayed(&left, &registry.image)), "a/1 1=int deleted");
}

#[test]
fn a_cleared_version_goes_on_hiding_the_second_schema_with_its_id() {
    assert_lasts_after_a_change(&[version("a", 1, 1, "int", true), version("b", 1, 1, "long", false), clear("a")], "");
}

#[test]
fn a_cleared_version_that_hides_a_schema_does_not_return() {
    let topic = [version("a", 1, 1, "int", true), version("b", 1, 1, "long", false), clear("a"), tombstone(clear("a"))];
    assert_lasts_after_a_change(&topic, "");
}

/// Nodes of 0.2.0 do not read the list of hidden schemas.
#[test]
fn a_cleared_version_that_hides_a_schema_stays_until_the_upgrade_is_finalised() {
    let hiding = version("a", 1, 1, "int", true);
    let other = version("a", 2, 2, "bytes", true);
    let registry = migrated(&[hiding.clone(), other.clone(), version("b", 1, 1, "long", false), clear("a")]);

    let is_removed = |record: &CoordinatorRecord, format_version| {
        registry.state.corrections(format_version).iter().any(|one| one.key == record.key && one.value.is_none())
    };
    assert!(is_removed(&other, 6) && !is_removed(&hiding, 6));
    assert!(is_removed(&hiding, 7));
}

/// The id 1 had two schemas, and the first one is deleted permanently.
fn after_deletion_of_first_schema() -> Registry {
    let mut registry = migrated(&[version("a", 1, 1, "int", false), version("b", 1, 1, "long", false)]);
    for permanent in [false, true] {
        registry.change(&Change::DeleteSubject { subject: "a".into(), permanent }).unwrap();
    }
    registry
}

#[test]
fn a_second_schema_does_not_inherit_the_id_of_a_deleted_one() {
    let mut registry = after_deletion_of_first_schema();
    assert_lasts(&registry, "");

    // The next leader has never seen the first schema.
    registry.topic = compacted(&registry.topic, registry.topic.len(), false);
    registry.state = replayed(&registry.topic, &registry.image);
    registry.register("c", json!({ "schema": r#""bytes""# })).unwrap();
    for permanent in [false, true] {
        registry.change(&Change::DeleteSubject { subject: "c".into(), permanent }).unwrap();
    }
    assert_lasts(&registry, "");

    let first = version("a", 1, 1, "int", false);
    assert_lasts_after_a_change(&[first.clone(), version("b", 1, 1, "long", false), tombstone(first)], "");
}

#[test]
fn an_import_can_give_the_id_of_a_deleted_schema_to_the_hidden_one_or_to_another() {
    for (subject, text) in [("b", "long"), ("c", "bytes")] {
        let mut registry = after_deletion_of_first_schema();
        registry.change(&Change::SetMode { scope: String::new(), mode: Some(Mode::Import), force: true }).unwrap();
        registry.register(subject, json!({ "schema": json!(text).to_string(), "id": 1 })).unwrap();
        let wanted = format!("{subject}/1 1={text}");
        assert_lasts(&registry, &wanted);

        change_nothing(&mut registry);
        assert_lasts(&registry, &wanted);
    }
}

#[test]
fn a_correction_leaves_a_hidden_schema_in_another_spelling() {
    let hidden = respelled(version("a", 1, 2, "bytes", false));
    let topic = [version("a", 1, 1, "int", true), clear("a"), version("b", 1, 2, "long", false), hidden.clone()];
    let mut registry = migrated(&topic);
    change_nothing(&mut registry);
    change_nothing(&mut registry);

    let left = compacted(&registry.topic, registry.topic.len(), false);
    assert!(left.iter().any(|record| (&record.key, &record.value) == (&hidden.key, &hidden.value)));
}

#[test]
fn cleared_versions_do_not_return() {
    let start = [version("a", 1, 1, "int", false), version("a", 2, 2, "long", false), record::delete_subject("a", 2)];
    let with = |end: &[CoordinatorRecord]| [start.as_slice(), &[clear("a")], end].concat();

    assert_lasts_after_a_change(&with(&[tombstone(clear("a"))]), "");
    assert_lasts_after_a_change(&with(&[version("b", 1, 1, "bytes", false), clear("a")]), "b/1 1=bytes");

    let mut registry = migrated(&with(&[]));
    assert_eq!(registry.register("a", json!({ "schema": r#""bytes""# })), Ok((3, 1)));
    registry.change(&Change::DeleteSubject { subject: "a".into(), permanent: false }).unwrap();
    assert_lasts(&registry, "a/1 3=bytes deleted");
}

#[test]
fn the_ids_of_cleared_versions_stay_used() {
    let mut registry = migrated(&[version("a", 1, 7, "int", true), clear("a")]);
    change_nothing(&mut registry);

    let copy = compacted(&registry.topic, registry.topic.len(), false);
    assert_eq!(replayed(&copy, &MetadataImage::default()).highest_id(""), 7);
}

#[test]
fn our_tombstones_cover_each_spelling() {
    let mut registry = migrated(&[respelled(version("a", 1, 1, "int", false))]);
    for permanent in [false, true] {
        registry.change(&Change::DeleteSubject { subject: "a".into(), permanent }).unwrap();
    }
    assert_lasts(&registry, "");
}

#[test]
fn a_foreign_tombstone_in_another_spelling_lasts() {
    for value in [version("a", 1, 1, "int", false), level("a", "NONE")] {
        assert_lasts_after_a_change(&[respelled(value.clone()), tombstone(value.clone())], "");
        assert_lasts_after_a_change(&[value.clone(), tombstone(respelled(value))], "");
    }
}

#[test]
fn a_version_of_karapace_is_still_found_after_it_was_written_again() {
    let sorted = json!(r#"{"maximum":1.5,"type":"number"}"#);
    let value =
        format!(r#"{{"subject":"a","version":1,"id":7,"schema":{sorted},"deleted":false,"schemaType":"JSON"}}"#);
    let newer = CoordinatorRecord { value: Some(value.into()), ..version("a", 1, 7, "", false) };
    let mut registry = migrated(&[respelled(version("a", 1, 6, "long", false)), newer]);
    change_nothing(&mut registry);

    let sent = json!({ "schema": r#"{"type":"number","maximum":1.50}"#, "schemaType": "JSON" });
    assert_eq!(registry.register("a", sent), Ok((7, 1)));
}

#[test]
fn an_orderly_topic_gets_no_further_records() {
    let old = version("a", 1, 1, "int", false);
    let topic = [
        old.clone(),
        tombstone(old),
        respelled(version("a", 1, 2, "long", false)),
        version("a", 1, 2, "long", true),
        version("b", 1, 2, "long", false),
        record::delete_subject("b", 1),
        written(r#"{"keytype":"SCHEMA","subject":"c","version":1,"magic":1}"#, Some(json!({ "schemaType": "XML" }))),
    ];
    let mut registry = migrated(&topic);
    change_nothing(&mut registry);
    assert_eq!(registry.topic.len(), topic.len() + 1);
}

fn level(subject: &str, level: &str) -> CoordinatorRecord {
    record::config(subject, &serde_json::from_value(json!({ "compatibilityLevel": level })).unwrap())
}

fn random_record(random: &mut SeededRandomness) -> CoordinatorRecord {
    let subject = ["a", "b"][random.below(2)];
    let number = [1, 2][random.below(2)];
    let record = match random.below(10) {
        0 => clear([subject, ""][random.below(2)]),
        // Other registries never take the deletion of a subject back, by a lower version or by a tombstone.
        1 | 2 => return record::delete_subject(subject, 2),
        3 => level(subject, ["NONE", "FULL"][random.below(2)]),
        _ => {
            let (id, text) = [(1, "int"), (2, "long"), (3, "int")][random.below(3)];
            version(subject, number, id, text, random.below(3) == 0)
        }
    };

    let record = if random.below(3) == 0 { respelled(record) } else { record };
    if random.below(5) == 0 { tombstone(record) } else { record }
}

#[test]
fn any_topic_without_id_conflicts_keeps_its_meaning_after_the_first_change() {
    for seed in 1..=1000 {
        let mut random = SeededRandomness::new(seed);
        let topic: Vec<_> = (0..=random.below(16)).map(|_| random_record(&mut random)).collect();
        let mut registry = migrated(&topic);
        let wanted = shown(&registry.state);

        change_nothing(&mut registry);
        assert_lasts(&registry, &wanted);

        let length = registry.topic.len();
        change_nothing(&mut registry);
        assert_eq!(registry.topic.len(), length + 1, "seed {seed}");
    }
}

#[test]
fn no_id_gets_another_schema_through_compaction_after_the_first_change() {
    let served = |state: &State| state.by_id(1, "").map(|version| version.schema.content.text.clone());
    for seed in 1..=300 {
        let mut random = SeededRandomness::new(seed);
        let mut topic = Vec::new();
        for _ in 0..=random.below(12) {
            let subject = ["a", "b", "c"][random.below(3)];
            let record = version(subject, 1, 1, ["int", "long", "bytes"][random.below(3)], random.below(2) == 0);
            topic.push(match random.below(6) {
                0 => clear(subject),
                1 => tombstone(record),
                _ => record,
            });
        }
        let mut registry = migrated(&topic);
        change_nothing(&mut registry);

        for end in 0..=registry.topic.len() {
            let found = served(&replayed(&compacted(&registry.topic, end, false), &registry.image));
            assert!(found.is_none() || found == served(&registry.state), "seed {seed}, up to {end}: {found:?}");
        }
    }
}
