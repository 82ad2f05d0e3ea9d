//! Random writes and restarts, compared with a model.

use super::*;

/// A simple model of a partition: its live record bytes and rows.
#[derive(Default, Clone, PartialEq, Debug)]
struct Model {
    start: i64,
    end: i64,
    rows: std::collections::BTreeMap<String, String>,
}

pub(crate) fn random_histories_match_a_model(subject: &mut dyn Subject) {
    let mut random = 0x2545_F491_4F6C_DD1D_u64;
    let mut next = move |below: u64| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random % below
    };
    let mut models: Vec<(LocalId, Model)> =
        (0..4).map(|partition| (create(&*subject.store(), partition), Model::default())).collect();
    for step in 0..600 {
        let which = next(4) as usize;
        let (id, model) = &mut models[which];
        let state = vec![row(&format!("k{}", next(5)), (next(3) > 0).then_some(&step.to_string()))];
        let longest = if next(10) == 0 { 50_000 } else { 300 };
        let length = 1 + next(longest) as usize;
        let records = 1 + next(20) as i64;
        for row in &state {
            let key = String::from_utf8_lossy(&row.key).into_owned();
            match &row.value {
                Some(value) => model.rows.insert(key, String::from_utf8_lossy(value).into_owned()),
                None => model.rows.remove(&key),
            };
        }
        let change = match next(20) {
            0 => {
                let end_offset = model.start + next((model.end - model.start + 1) as u64) as i64;
                model.end = end_offset;
                Write::Truncate { local_id: *id, end_offset, state }
            }
            1 => {
                let log_start_offset = model.start + next((model.end - model.start + 1) as u64) as i64;
                model.start = log_start_offset;
                Write::SetLogStart { local_id: *id, log_start_offset, state }
            }
            2 if next(4) == 0 => {
                write(&*subject.store(), Write::Delete { local_id: *id }).expect("delete");
                *id = create(&*subject.store(), step + 100);
                *model = Model::default();
                Write::Barrier
            }
            _ => {
                let append = Append { state, ..append_of(*id, model.end, records, length) };
                model.end += records;
                Write::Append(append)
            }
        };
        write(&*subject.store(), change).expect("write");
        if next(60) == 0 {
            subject.restart();
        }
        check_model(&*subject.store(), &models);
    }
}

fn check_model(store: &dyn RecordStore, models: &[(LocalId, Model)]) {
    assert_eq!(store.partitions().expect("partitions").len(), models.len());
    for (id, model) in models {
        let now = partition(store, *id);
        assert_eq!((now.log_start_offset, now.log_end_offset), (model.start, model.end), "{id:?}");
        let runs = read(store, *id, 0);
        assert_eq!(runs.iter().map(|run| run.info.length_bytes).sum::<u64>(), now.size_bytes, "{id:?}");
        let mut expected = model.start;
        for run in &runs {
            assert!(run.info.base_offset <= expected && run.info.last_offset >= expected, "{id:?} {:?}", run.info);
            let length = run.info.length_bytes as usize;
            assert!(run.pieces.concat() == content(*id, run.info.base_offset, length), "{id:?} {:?}", run.info);
            expected = run.info.last_offset + 1;
        }
        assert_eq!(expected, model.end, "{id:?} {:?}", offsets(&runs));
        let rows: Vec<_> = model.rows.clone().into_iter().collect();
        assert_eq!(state(store, *id), rows, "{id:?}");
    }
}
