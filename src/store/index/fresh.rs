//! The newest rows of appends, before RocksDB gets them.
//!
//! One write to RocksDB costs more than everything else that the store does for a short batch. Many rows at once cost little, a partition's runs can share a pack, and
//! of a producer's state only the last row is needed. Whoever reads or changes the index passes the rows on first, so nobody sees the difference.

use ahash::{HashMap, HashSet};
use bytes::Bytes;

use super::runs::Edit;
use super::{Batch, Families};
use crate::index::keys::RunKey;
use crate::index::values::{Position, RunValue};
use crate::{LocalId, StateKind, StateRow};

/// So many rows take RocksDB less than a millisecond.
const MOST_RUNS: usize = 256;
/// With packs, RocksDB gets fewer keys. So it can take more runs in about the same time.
const MOST_PACKED_RUNS: usize = 4096;
const MOST_PACKED_PARTITIONS: usize = 1024;
/// More, because most of them are replaced before RocksDB has to see them.
const MOST_STATE_ROWS: usize = 2048;

/// Which rows to pass on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rows {
    Runs,
    All,
}

#[derive(Default)]
pub(crate) struct Fresh {
    runs: Vec<Edit>,
    /// The partitions in `runs`. Each needs at least one pack.
    partitions: HashSet<LocalId>,
    state: HashMap<(LocalId, StateKind, Bytes), Option<Bytes>>,
    /// Where the last applied group ends. `None` before the first one.
    pub(super) end: Option<Position>,
}

impl Fresh {
    pub fn put_run(&mut self, key: RunKey, value: RunValue) {
        self.runs.push((key, Some(value)));
        self.partitions.insert(key.local_id);
    }

    pub fn put_state(&mut self, local_id: LocalId, row: &StateRow) {
        self.state.insert((local_id, row.kind, row.key.clone()), row.value.clone());
    }

    /// The rows of which there are enough.
    pub(super) fn due(&self, may_pack: bool) -> Option<Rows> {
        let has_enough_runs = match may_pack {
            true => self.runs.len() >= MOST_PACKED_RUNS || self.partitions.len() >= MOST_PACKED_PARTITIONS,
            false => self.runs.len() >= MOST_RUNS,
        };
        match self.state.len() >= MOST_STATE_ROWS {
            true => Some(Rows::All),
            false => has_enough_runs.then_some(Rows::Runs),
        }
    }

    pub(super) fn has(&self, rows: Rows) -> bool {
        !self.runs.is_empty() || (rows == Rows::All && !self.state.is_empty())
    }

    /// The rows stay here until [`Self::forget`].
    pub(super) fn batch(&self, rows: Rows, families: Families<'_>) -> Batch {
        let mut batch = Batch { runs: self.runs.clone(), only_appends: true, ..Batch::default() };
        if rows == Rows::All {
            batch.complete_to = self.end;
            // RocksDB takes rows fastest in the order of their keys.
            let mut state: Vec<_> = self.state.iter().collect();
            state.sort_unstable_by_key(|(key, _)| *key);
            for ((local_id, kind, key), value) in state {
                families.put_state(
                    &mut batch,
                    *local_id,
                    &StateRow { kind: *kind, key: key.clone(), value: value.clone() },
                );
            }
        }
        batch
    }

    pub(super) fn forget(&mut self, rows: Rows) {
        self.runs.clear();
        self.partitions.clear();
        if rows == Rows::All {
            self.state.clear();
        }
    }
}
