//! Tells Ottla's tombstones for Redpanda's keys from those of Redpanda, which writes them only for the winners of races.
//!
//! Ottla deletes each spelling of a key, and Confluent's spelling last. Compaction removes that last tombstone before the
//! others only if a later record has its key.

use imbl::{OrdMap, OrdSet};

use crate::record::Key;

/// Tombstones for spellings of one key, at consecutive offsets.
#[derive(Clone)]
struct Run {
    key: Key,
    first_offset: i64,
    /// Whether this log has a gap where the deleted value can have been.
    may_be_compacted_here: bool,
}

#[derive(Clone, Default)]
pub struct OwnTombstones {
    /// It ends with the last record.
    run: Option<Run>,
    /// The first offsets of the runs whose next record is gone.
    cut_runs: OrdMap<Key, i64>,
    /// The first offsets of Ottla's runs.
    known: OrdSet<i64>,
    /// One of them was taken for Redpanda's in this reading.
    pub is_outdated: bool,
    /// Ottla has deleted something since Redpanda's last value.
    pub have_begun: bool,
}

impl OwnTombstones {
    pub fn rewound(&self) -> Self {
        Self { known: self.known.clone(), ..Self::default() }
    }

    pub fn note_gap(&mut self) {
        if let Some(run) = self.run.take().filter(|run| run.may_be_compacted_here) {
            self.cut_runs.insert(run.key, run.first_offset);
        }
    }

    pub fn note_value_of_redpanda(&mut self) {
        self.run = None;
        self.cut_runs.clear();
        self.have_begun = false;
    }

    /// Takes a tombstone that has a `seq`, and returns whether it is known as Ottla's.
    pub fn admit(&mut self, key: Option<Key>, offset: i64, may_be_compacted_here: bool) -> bool {
        self.have_begun |= self.known.contains(&offset);

        let continued = self.run.take().filter(|run| Some(&run.key) == key.as_ref());
        if !self.have_begun {
            self.run = continued.or(key.map(|key| Run { key, first_offset: offset, may_be_compacted_here }));
        }
        self.have_begun
    }

    /// Takes a record without a `seq`.
    pub fn note_other(&mut self, key: &Key, has_value: bool) {
        self.have_begun |= *key == Key::Noop && has_value;

        let ended = self.run.take().filter(|run| run.key == *key && !has_value).map(|run| run.first_offset);
        if let Some(offset) = ended.or_else(|| self.cut_runs.get(key).copied()) {
            self.is_outdated |= self.known.insert(offset).is_none();
        }
    }
}
