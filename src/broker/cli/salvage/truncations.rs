//! Which batches of record files a later truncation has discarded. They stay in their file until that is removed.

use std::collections::BTreeMap;

use super::record_files::{Kind, RecordFile};
use crate::store::LocalId;
use crate::store::loose_file::LooseRun;

/// A write that changes the end offset of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    sequence: u64,
    from_offset: i64,
    end_offset: i64,
}

/// The steps of each partition that begin below its end, in the order of writing.
pub(super) struct Truncations(BTreeMap<LocalId, Vec<Step>>);

impl Truncations {
    /// An append that goes back counts too, because the file with the truncation itself may be gone.
    pub fn in_files(files: &[RecordFile]) -> Self {
        let mut steps = BTreeMap::<LocalId, Vec<Step>>::new();
        for RecordFile { contents, .. } in files.iter().filter(|file| file.kind != Kind::Moved) {
            for run in &contents.runs {
                let end_offset = run.last_offset.saturating_add(1);
                let step = Step { sequence: run.sequence, from_offset: run.base_offset, end_offset };
                steps.entry(run.local_id).or_default().push(step);
            }
            for one in &contents.truncations {
                let step = Step { sequence: one.sequence, from_offset: one.end_offset, end_offset: one.end_offset };
                steps.entry(one.local_id).or_default().push(step);
            }
        }

        for steps in steps.values_mut() {
            steps.sort_unstable();
            // The spool repeats groups of the record files.
            steps.dedup();
            let going_back = steps.array_windows().filter(|[last, next]| next.from_offset < last.end_offset);
            *steps = going_back.map(|[_, next]| *next).collect();
        }
        Self(steps)
    }

    /// What has discarded the batch at this offset of a run, for its name in the list. Each truncation ends another history.
    pub fn cause(&self, kind: Kind, run: &LooseRun, offset: i64) -> Option<String> {
        if kind == Kind::Moved {
            // Nothing tells when a run was moved. But it takes the batches along that a truncation has cut off before.
            return (offset > run.last_offset).then(|| format!("a truncation to offset {}", run.last_offset + 1));
        }

        let mut numbered = (1..).zip(self.0.get(&run.local_id)?);
        let (number, _) = numbered.find(|(_, step)| step.sequence > run.sequence && step.from_offset <= offset)?;
        Some(format!("truncation {number}"))
    }
}
