//! Records as Redpanda and Karapace write them.

use super::*;
use crate::cluster::decide::{Randomness, SeededRandomness};

type Written = (Value, Option<Value>);

/// The schema's text is the subject's name.
fn of_redpanda(seq: i64, subject: &str, id: i32) -> Written {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1, "seq": seq, "node": 0 });
    (key, Some(json!({ "subject": subject, "version": 1, "id": id, "schema": subject, "deleted": false })))
}

/// An offset whose record compaction has removed from this log.
const GAP: Written = (Value::Null, None);

const TRANSACTION_MARKER: Written = (Value::Bool(true), None);

fn tombstone_of(record: &Written) -> Written {
    (record.0.clone(), None)
}

/// With an id it is a schema, and without one a tombstone.
fn of_ottla(subject: &str, id: Option<i32>) -> Written {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 });
    (key, id.and_then(|id| of_redpanda(0, subject, id).1))
}

/// The live subjects with their ids.
fn read(records: &[Written]) -> String {
    let apply_all = |mut state: State| {
        for (offset, (key, value)) in (0..).zip(records).filter(|(_, record)| **record != GAP) {
            if *key == TRANSACTION_MARKER.0 {
                state.note_transaction_marker(offset);
                continue;
            }

            let value = value.as_ref().map(Value::to_string);
            let _ = state.apply(key.to_string().as_bytes(), value.as_deref().map(str::as_bytes), offset, 0);
        }
        state
    };

    let mut state = apply_all(State::default());
    while let Some(rewound) = state.for_second_reading() {
        state = apply_all(rewound);
    }

    let live = state.versions_in("").filter(|version| !version.is_deleted);
    live.map(|version| format!("{}={}", version.subject, version.id)).collect::<Vec<_>>().join(" ")
}

#[test]
fn redpanda_deletes_a_subject_without_naming_a_version() {
    let key = json!({ "keytype": "DELETE_SUBJECT", "subject": "a", "magic": 0, "seq": 1, "node": 0 });
    assert_eq!(read(&[of_redpanda(0, "a", 1), (key, Some(json!({ "subject": "a" })))]), "");
}

#[test]
fn a_write_loses_against_any_record_at_its_offset() {
    let first = of_redpanda(0, "a", 1);
    let tombstone = (first.0.clone(), None);

    assert_eq!(
        read(&[first.clone(), of_redpanda(0, "b", 1), of_redpanda(1, "c", 2), of_redpanda(3, "d", 2)]),
        "a=1 d=2"
    );
    assert_eq!(read(&[first, tombstone, of_redpanda(1, "b", 2), of_redpanda(3, "c", 3)]), "c=3");
}

#[test]
fn a_copy_may_close_gaps_and_repeat_records() {
    let repeated = of_redpanda(9, "b", 2);
    assert_eq!(read(&[of_redpanda(5, "a", 1), repeated.clone(), repeated, of_redpanda(10, "c", 3)]), "a=1 b=2 c=3");

    // Compaction has removed the winner at offset 1.
    assert_eq!(read(&[of_redpanda(1, "a", 1), of_redpanda(3, "b", 1), of_redpanda(4, "a", 2)]), "a=2 b=1");
}

#[test]
fn a_compacted_copy_with_its_tombstones_means_what_it_meant_in_redpanda() {
    for seed in 1..=300 {
        let mut random = SeededRandomness::new(seed);
        let mut topic: Vec<Written> = Vec::new();
        let mut winners: Vec<(Value, String)> = Vec::new();

        for offset in 0..30 {
            if !winners.is_empty() && random.below(4) == 0 {
                let (key, _) = winners.remove(random.below(winners.len()));
                topic.retain(|(other, _)| *other != key);
                topic.push((key, None));
                continue;
            }

            let seq = i32::max(0, offset - [0, 0, 1, 2][random.below(4)]);
            let subject = format!("s{offset:02}");
            let record = of_redpanda(i64::from(seq), &subject, seq + 1);
            if seq == offset {
                winners.push((record.0.clone(), format!("{subject}={}", seq + 1)));
            }
            topic.push(record);
        }

        let wanted: Vec<String> = winners.into_iter().map(|(_, shown)| shown).collect();
        assert_eq!(read(&topic), wanted.join(" "), "seed {seed}");
    }
}

#[test]
fn without_a_tombstone_the_offsets_or_the_retry_show_the_loser() {
    let filler = (json!({ "keytype": "NOOP", "magic": 0 }), None);
    assert_eq!(read(&[filler.clone(), of_redpanda(0, "a", 1), of_redpanda(2, "b", 2)]), "b=2");
    assert_eq!(read(&[filler, of_redpanda(0, "a", 1), of_redpanda(1, "b", 2)]), "a=1 b=2");

    let mut retry = of_redpanda(2, "a", 2);
    retry.0["version"] = json!(2);
    assert_eq!(read(&[of_redpanda(0, "a", 1), retry]), "a=2");
}

#[test]
fn a_loser_that_an_older_version_has_deleted_and_compacted_hides_no_winner() {
    for seq in [0, 7] {
        let start = [of_redpanda(seq, "a", 1), GAP, GAP, tombstone_of(&of_redpanda(seq, "b", 1))];
        let with = |end: &[Written]| read(&[start.as_slice(), end].concat());

        assert_eq!(with(&[of_ottla("b", None)]), "a=1");
        assert_eq!(with(&[tombstone_of(&of_redpanda(seq + 2, "b", 2)), of_ottla("b", None)]), "a=1");
        assert_eq!(with(&[GAP, of_ottla("b", Some(3))]), "a=1 b=3");
    }
}

#[test]
fn a_winner_that_an_older_version_has_deleted_and_compacted_leaves_its_id_to_no_loser() {
    let highest_ids = (json!({ "keytype": "NOOP", "magic": 0 }), Some(json!({})));
    for seq in [1, 2, 7] {
        let copy = [of_redpanda(seq - 1, "a", 1), GAP, of_redpanda(seq, "loser", 2)];
        let deletion = [highest_ids.clone(), tombstone_of(&of_redpanda(seq, "b", 2)), of_ottla("b", None)];
        assert_eq!(read(&[copy, deletion].concat()), "a=1");
    }
}

#[test]
fn changes_before_and_after_the_copy_bring_back_no_loser() {
    let highest_ids = (json!({ "keytype": "NOOP", "magic": 0 }), Some(json!({})));
    let loser = of_redpanda(0, "loser", 1);
    let tombstone = tombstone_of(&of_redpanda(0, "a", 1));

    assert_eq!(read(&[highest_ids, loser.clone(), tombstone.clone()]), "");
    assert_eq!(read(&[loser.clone(), tombstone.clone(), GAP, of_ottla("a", Some(2))]), "a=2");
    assert_eq!(read(&[loser, tombstone, GAP, of_ottla("a", None)]), "");
}

#[test]
fn a_copy_that_keeps_the_offsets_serves_no_loser_at_any_length() {
    let topic =
        [of_redpanda(0, "a", 1), GAP, of_redpanda(1, "b", 2), GAP, of_redpanda(3, "c", 3), of_redpanda(5, "d", 4)];
    for length in 1..topic.len() {
        assert_eq!(read(&topic[..length]), "a=1");
    }
    assert_eq!(read(&topic), "a=1 d=4");

    // These copies have moved all later records.
    assert_eq!(read(&[of_redpanda(0, "a", 1), TRANSACTION_MARKER, of_redpanda(1, "b", 2)]), "a=1 b=2");
    assert_eq!(read(&[of_redpanda(0, "a", 1), GAP, of_redpanda(1, "b", 2), of_redpanda(2, "c", 3)]), "a=1 b=2 c=3");
}

#[test]
fn a_node_can_lose_against_itself_and_against_an_unknown_record() {
    assert_eq!(read(&[of_redpanda(0, "a", 1), of_redpanda(0, "a", 2), of_redpanda(1, "b", 3)]), "a=1");

    let unknown = (json!({ "keytype": "FUTURE", "seq": 0, "node": 1 }), Some(json!({})));
    assert_eq!(read(&[unknown, of_redpanda(0, "a", 1)]), "");
}

#[test]
fn a_repeated_record_undoes_nothing() {
    let first = of_redpanda(0, "a", 1);
    let tombstone = (first.0.clone(), None);

    assert_eq!(read(&[first.clone(), tombstone.clone(), first.clone()]), "");
    assert_eq!(read(&[first, tombstone.clone(), of_redpanda(2, "a", 2), tombstone]), "a=2");
}

#[test]
fn a_late_loser_may_differ_only_in_its_references() {
    let referring = |seq, subject, version: i32| {
        let references = json!([{ "name": "N", "subject": "n", "version": version }]);
        (of_redpanda(seq, subject, 1).0, Some(json!({ "id": 1, "schema": "N", "references": references })))
    };
    assert_eq!(read(&[referring(1, "a", 1), referring(3, "b", 2)]), "b=1");
}

#[test]
fn redpanda_ignores_the_version_in_the_deletion_of_a_subject() {
    let key = json!({ "keytype": "DELETE_SUBJECT", "subject": "a", "magic": 0, "seq": 1, "node": 0 });
    assert_eq!(read(&[of_redpanda(0, "a", 1), (key, Some(json!({ "subject": "a", "version": 0 })))]), "");
}

#[test]
fn a_schema_that_redpanda_prints_anew_stays_in_its_other_subjects() {
    let written = |seq, subject, text: &str, is_deleted: bool| {
        (of_redpanda(seq, subject, 1).0, Some(json!({ "id": 1, "schema": text, "deleted": is_deleted })))
    };

    assert_eq!(read(&[written(0, "a", "old", false), written(1, "b", "new", false)]), "a=1 b=1");
    assert_eq!(
        read(&[written(0, "a", "old", false), written(3, "b", "old", false), written(6, "b", "new", true)]),
        "a=1"
    );
    assert_eq!(read(&[written(0, "a", r#"{"type":"int"}"#, false), written(3, "b", r#""int""#, false)]), "a=1 b=1");
}

#[test]
fn a_loser_does_not_inherit_the_id_of_a_deleted_winner() {
    let mut registry = Registry::default();
    let loser = of_redpanda(0, "b", 1);
    for (key, value) in [of_redpanda(0, "a", 1), loser.clone()] {
        let _ = registry.state.apply(key.to_string().as_bytes(), Some(value.unwrap().to_string().as_bytes()), 0, 0);
    }

    for permanent in [false, true] {
        registry.change(&Change::DeleteSubject { subject: "a".into(), permanent }).unwrap();
    }
    let tombstone = registry.topic.iter().find(|record| record.key == loser.0.to_string().as_bytes());
    assert!(tombstone.unwrap().value.is_none());
}

#[test]
fn only_a_schema_that_karapace_has_sorted_is_found_in_any_order() {
    let sorted = json!(r#"{"maximum":1.5,"type":"number"}"#);
    let sent = json!({ "schema": r#"{"type":"number","maximum":1.50}"#, "schemaType": "JSON" });
    let of_karapace = format!(r#""schema":{sorted},"deleted":false,"schemaType":"JSON""#);
    let of_confluent = format!(r#""schemaType":"JSON","schema":{sorted},"deleted":false"#);

    for (fields, wanted) in [(of_karapace, (7, 1)), (of_confluent, (8, 2))] {
        let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
        let value = format!(r#"{{"subject":"a","version":1,"id":7,{fields}}}"#);

        let mut registry = Registry::default();
        registry.append(vec![CoordinatorRecord { key: key.into(), value: Some(value.into()) }]);
        assert_eq!(registry.register("a", sent.clone()), Ok(wanted));
    }

    let mut own = Registry::default();
    own.register("a", json!({ "schema": sorted, "schemaType": "JSON" })).unwrap();
    assert_eq!(own.register("a", sent), Ok((2, 2)));
}

#[test]
fn a_rewritten_schema_is_not_found_if_its_messages_have_other_indexes() {
    let entry = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
    let paid = "message Paid { int64 cents = 1; }";
    let file = |body: &str| format!("syntax = \"proto3\"; message Events {{ {body} }}");
    let stored = json!(file(&format!("map<string, string> tags = 1; {paid}")));

    for (nested, normalize, wanted) in
        [([paid, entry], false, (7, 1)), ([entry, paid], false, (8, 2)), ([entry, paid], true, (7, 1))]
    {
        let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
        let value = format!(
            r#"{{"subject":"a","version":1,"id":7,"schema":{stored},"deleted":false,"schemaType":"PROTOBUF"}}"#
        );
        let mut registry = Registry::default();
        registry.append(vec![CoordinatorRecord { key: key.into(), value: Some(value.into()) }]);

        let sent = file(&format!("repeated TagsEntry tags = 1; {}", nested.join(" ")));
        let schema = serde_json::from_value(json!({ "schema": sent, "schemaType": "PROTOBUF" })).unwrap();
        let offer = Offer { subject: "a".into(), schema, normalize, force: false };
        assert_eq!(registry.change(&Change::Register(Box::new(offer))), Ok(json!(wanted)));
    }
}

#[test]
fn a_stored_schema_with_two_definitions_of_a_type_keeps_its_id() {
    let record = |name: &str, types: &[Value]| {
        let fields = (0..).zip(types).map(|(number, kind)| json!({ "name": format!("f{number}"), "type": kind }));
        json!({ "type": "record", "name": name, "fields": fields.collect::<Vec<_>>() })
    };
    let mut registry = Registry::default();
    for (name, kind) in [("A", "int"), ("B", "long")] {
        let schema = record(name, &[record("Money", &[json!(kind)])]);
        registry.register(name, json!({ "schema": schema.to_string() })).unwrap();
    }

    // The spaces make it differ from the canonical text.
    let text = format!("{:#}", record("Both", &[json!("A"), json!("B")]));
    let references = ["A", "B"].map(|name| json!({ "name": name, "subject": name, "version": 1 }));
    let sent = json!({ "schema": text, "references": references });
    assert!(registry.register("both", sent.clone()).is_err());

    let key = r#"{"keytype":"SCHEMA","subject":"both","version":1,"magic":1}"#;
    let value =
        json!({ "subject": "both", "version": 1, "id": 7, "schema": text, "references": references, "deleted": false });
    registry.append(vec![CoordinatorRecord { key: key.into(), value: Some(value.to_string().into()) }]);
    assert_eq!(registry.register("both", sent), Ok((7, 1)));
}
