//! Reads state rows. Threads that serve sockets do that, so a read never waits for a checkpoint: it looks into the
//! changes that the index keeps back. And it tells its runtime before it reads from the disk.

use bytes::Bytes;
use rocksdb::{ErrorKind, IteratorMode, ReadOptions, ReadTier, WriteBatchIteratorCf};
use std::collections::BTreeMap;
use std::ops::Range;

use super::fresh::Rows;
use super::{Held, Index};
use crate::index::keys::StateKey;
use crate::types::blocking::may_block;
use crate::{LocalId, StateKind, StoreError};

/// RocksDB's id of the column family `default`. A batch has changes of that one and of state rows, and no others.
const DEFAULT_FAMILY_ID: u32 = 0;

/// New values by key. `None`: the row is deleted.
type Changes = BTreeMap<Vec<u8>, Option<Bytes>>;

/// The state rows in the changes that are kept back. They are collected only when somebody reads.
#[derive(Default)]
pub(super) struct HeldState {
    changes: Changes,
    collected_batches: usize,
}

impl WriteBatchIteratorCf for HeldState {
    fn put_cf(&mut self, family_id: u32, key: &[u8], value: &[u8]) {
        if family_id != DEFAULT_FAMILY_ID {
            self.changes.insert(key.to_vec(), Some(Bytes::copy_from_slice(value)));
        }
    }

    fn delete_cf(&mut self, family_id: u32, key: &[u8]) {
        if family_id != DEFAULT_FAMILY_ID {
            self.changes.insert(key.to_vec(), None);
        }
    }

    /// The index has no merges.
    fn merge_cf(&mut self, _: u32, _: &[u8], _: &[u8]) {}
}

impl Held {
    fn state_changes(&mut self, keys: &Range<Vec<u8>>) -> Changes {
        for batch in self.batches.iter().skip(self.state.collected_batches) {
            batch.inner.iterate_cf(&mut self.state);
        }
        self.state.collected_batches = self.batches.len();
        self.state.changes.range(keys.clone()).map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

impl Index {
    /// Up to `limit` state rows of one kind, in key order, from this key on.
    pub(crate) fn state(
        &self,
        local_id: LocalId,
        kind: StateKind,
        from_key: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let (from, to) = StateKey::range_of(local_id, kind);
        let keys = [&from[..], from_key].concat()..to.to_vec();
        let family = self.families()?.state;
        let (changes, snapshot) = {
            let mut fresh = self.fresh.lock();
            self.pass_on(&mut fresh, Rows::All)?;
            let changes = self.held.lock().as_mut().map(|held| held.state_changes(&keys));
            let changes = changes.unwrap_or_default();
            // The rows that these changes follow.
            let snapshot = (!changes.is_empty()).then(|| self.db.snapshot());
            (changes, snapshot)
        };
        let read = |tier| {
            let mut options = ReadOptions::default();
            options.set_iterate_range(keys.clone());
            if let Some(snapshot) = &snapshot {
                options.set_snapshot(snapshot);
            }
            options.set_read_tier(tier);
            // Each change may delete one of them.
            let rows =
                self.db.iterator_cf_opt(family, options, IteratorMode::Start).take(limit.saturating_add(changes.len()));
            rows.map(|row| row.map(|(key, value)| (key.into_vec(), Some(Bytes::from(value)))))
                .collect::<Result<Changes, _>>()
        };
        let stored = match read(ReadTier::BlockCache) {
            Err(error) if error.kind() == ErrorKind::Incomplete => may_block(|| read(ReadTier::All)),
            cached => cached,
        };
        let mut rows = stored.map_err(|error| self.failed(error))?;
        rows.extend(changes);
        let rows = rows.into_iter().filter_map(|(key, value)| Some((Bytes::from(key).slice(from.len()..), value?)));
        Ok(rows.take(limit).collect())
    }
}
