use proptest::prelude::*;
use rocksdb::IteratorMode;

use super::*;
use crate::index::Batch;
use crate::index::fresh::Fresh;
use crate::index::values::Position;

const PARTITIONS: [LocalId; 3] = [LocalId(1), LocalId(2), LocalId(3)];

fn open() -> (tempfile::TempDir, Index) {
    let folder = tempfile::tempdir().expect("a folder");
    let index = Index::open(folder.path(), 64 * 1024).expect("open");
    (folder, index)
}

fn run(base_offset: i64, crc: u32) -> RunValue {
    RunValue {
        last_offset: base_offset + 1,
        max_timestamp_ms: base_offset,
        file_id: 1,
        position: base_offset as u64 * 1000,
        length_bytes: 1000,
        crc,
        max_timestamp_so_far_ms: base_offset,
    }
}

fn append(index: &Index, local_id: LocalId, base_offset: i64, value: RunValue) {
    let put = |fresh: &mut Fresh| {
        fresh.put_run(RunKey { local_id, base_offset }, value);
        Ok(())
    };
    index.add(Position::default(), put).expect("add");
}

fn all(index: &Index, local_id: LocalId) -> Vec<Row> {
    index.runs_from(local_id, 0).expect("runs").collect::<Result<_, _>>().expect("rows")
}

fn stored_values(index: &Index) -> Vec<(RunKey, Box<[u8]>)> {
    let stored = index.db.iterator_cf(index.families_with(Rows::All).expect("families").runs, IteratorMode::Start);
    stored.flatten().map(|(key, value)| (RunKey::decode(&key).expect("a key"), value)).collect()
}

#[derive(Clone, Debug)]
enum Step {
    /// So many runs, to all partitions in turn.
    Append(usize),
    /// A partition, the first offset, how many offsets, and whether they get a run or lose it.
    Edit(Vec<(usize, i64, i64, bool)>),
    AllowPacks,
    /// Ends a hold, or begins one.
    Hold,
    Read(i64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let edit = (0..PARTITIONS.len(), 0..900_i64, prop_oneof![1..4_i64, 1..400_i64], any::<bool>());
    let step = prop_oneof![
        3 => (1..600_usize).prop_map(Step::Append),
        4 => proptest::collection::vec(edit, 1..5).prop_map(Step::Edit),
        2 => Just(Step::AllowPacks),
        1 => Just(Step::Hold),
        2 => (0..1000_i64).prop_map(Step::Read),
    ];
    proptest::collection::vec(step, 1..25)
}

fn assert_same(index: &Index, local_id: LocalId, wanted: &BTreeMap<i64, RunValue>, offset: i64) {
    let copied = |(base_offset, run): (&i64, &RunValue)| (*base_offset, *run);
    let found: Result<Vec<_>, _> = index.runs_from(local_id, offset).expect("runs").collect();
    assert!(found == Ok(wanted.range(offset..).map(copied).collect()), "from {offset}");
    assert_eq!(index.run_before(local_id, offset), Ok(wanted.range(..=offset).next_back().map(copied)));

    let containing = wanted.range(..=offset).next_back().filter(|(_, run)| run.last_offset >= offset);
    let from = containing.map_or(offset, |(base_offset, _)| *base_offset);
    let found: Result<Vec<_>, _> = index.runs_covering(local_id, offset).expect("runs").collect();
    assert!(found == Ok(wanted.range(from..).map(copied).collect()), "covering {offset}");

    let offsets = [0, 1, 2, 3, 200, 201, 700].map(|more| offset + more);
    assert_eq!(index.runs_at(local_id, &offsets), Ok(offsets.map(|offset| wanted.get(&offset).copied()).to_vec()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

    #[test]
    fn packs_behave_like_one_row_for_each_run(steps in steps()) {
        let (_folder, index) = open();
        index.end_recovery().expect("rows");
        let mut wanted = PARTITIONS.map(|_| BTreeMap::new());
        for (number, step) in (0..).zip(steps) {
            match step {
                Step::Append(runs) => {
                    for at in (0..PARTITIONS.len()).cycle().take(runs) {
                        let base_offset = wanted[at].last_key_value().map_or(0, |(last, _)| last + 2);
                        append(&index, PARTITIONS[at], base_offset, run(base_offset, number));
                        wanted[at].insert(base_offset, run(base_offset, number));
                    }
                }
                Step::Edit(edits) => {
                    let mut batch = Batch::default();
                    for (at, first, count, puts) in edits {
                        for base_offset in first..first + count {
                            let key = RunKey { local_id: PARTITIONS[at], base_offset };
                            if puts {
                                batch.put_run(key, run(base_offset, number));
                                wanted[at].insert(base_offset, run(base_offset, number));
                            } else {
                                batch.delete_run(key);
                                wanted[at].remove(&base_offset);
                            }
                        }
                    }
                    index.apply(batch).expect("apply");
                }
                Step::AllowPacks => index.allow_packs(),
                Step::Hold if index.keeps_changes_back() => index.release().expect("release"),
                Step::Hold => {
                    index.apply(Batch::default()).expect("apply");
                    index.hold();
                }
                Step::Read(_) if index.keeps_changes_back() => {}
                Step::Read(offset) => (0..3).for_each(|at| assert_same(&index, PARTITIONS[at], &wanted[at], offset)),
            }
        }
        index.release().expect("release");
        (0..3).for_each(|at| assert_same(&index, PARTITIONS[at], &wanted[at], 0));
    }
}

#[test]
fn older_versions_can_read_the_rows_until_packs_are_allowed() {
    let (_folder, index) = open();
    index.end_recovery().expect("rows");
    let append_all = |offsets: std::ops::Range<i64>| {
        for base_offset in offsets.step_by(2) {
            PARTITIONS.iter().for_each(|local_id| append(&index, *local_id, base_offset, run(base_offset, 0)));
        }
    };
    append_all(0..2_000);
    let old = stored_values(&index);
    assert!(old.len() == 3_000 && old.iter().all(|(key, value)| RunValue::decode(key.base_offset, value).is_ok()));
    index.allow_packs();
    append_all(2_000..22_000);
    let packs = stored_values(&index).len() - old.len();
    assert!(packs < 300, "{packs} keys for 30,000 runs");
}

/// After a full disk, RocksDB may flush by itself. Then the index has runs from behind its checkpoint, and the recovery adds them again.
#[test]
fn a_recovery_may_add_runs_that_the_index_has() {
    let (_folder, index) = open();
    index.allow_packs();
    for offsets in [0..400, 300..500] {
        offsets.step_by(2).for_each(|offset| append(&index, LocalId(1), offset, run(offset, 0)));
        index.apply(Batch::default()).expect("apply");
    }
    index.end_recovery().expect("rows");
    assert!(all(&index, LocalId(1)).iter().map(|(base_offset, _)| *base_offset).eq((0..500).step_by(2)));
}

#[test]
fn a_reader_finds_its_offset_while_runs_are_joined() {
    let (_folder, index) = open();
    let key = |base_offset| RunKey { local_id: PARTITIONS[0], base_offset };
    let set_joined = |is_joined| {
        let mut batch = Batch::default();
        if is_joined {
            batch.put_run(key(0), RunValue { last_offset: 3, ..run(0, 0) });
            batch.delete_run(key(2));
        } else {
            batch.put_run(key(0), run(0, 0));
            batch.put_run(key(2), run(2, 0));
        }
        index.apply(batch).expect("apply");
    };
    set_joined(false);

    std::thread::scope(|scope| {
        let mover = scope.spawn(|| (0..3000).for_each(|round| set_joined(round % 2 == 0)));
        while !mover.is_finished() {
            let first = index.runs_covering(PARTITIONS[0], 3).expect("runs").next();
            assert_eq!(first.map(|row| row.expect("a row").1.last_offset), Some(3));
        }
    });
}
