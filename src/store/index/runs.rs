//! The rows of runs. Others see one row for each run, but RocksDB gets them in packs ([`pack`]).
//!
//! RocksDB spends about as much on a key as the rest of the broker on a short batch: it inserts it, writes it again at each level, and does the same for its deletion. A pack
//! shares that among many runs. Packs of a partition never overlap, and a pack is written again whenever one of its runs changes.

use rocksdb::{DBRawIterator, ReadOptions, WriteBatch};
use std::collections::BTreeMap;

use super::fresh::Rows;
use super::{Families, Index};
use crate::index::keys::{RunKey, partition_prefix};
use crate::index::values::{Row, RunValue, pack};
use crate::{LocalId, StoreError};

/// Such a pack takes about 2 KiB. A reader decodes all of it, even for one run.
const MOST_PACKED_RUNS: usize = 128;

/// A run's new row, or its removal.
pub(super) type Edit = (RunKey, Option<RunValue>);

impl Index {
    /// The runs that begin at these offsets, which must rise.
    pub(crate) fn runs_at(&self, local_id: LocalId, base_offsets: &[i64]) -> Result<Vec<Option<RunValue>>, StoreError> {
        let mut packs = Packs::of(self, self.families_with(Rows::Runs)?, local_id);
        let find = |wanted: &i64| {
            let rows = packs.reach(*wanted)?;
            let at = rows.binary_search_by_key(wanted, |(base_offset, _)| *base_offset).ok();
            Ok(at.and_then(|at| rows.get(at)).map(|(_, run)| *run))
        };
        base_offsets.iter().map(find).collect()
    }

    /// The run with the largest base offset at or below `offset`.
    pub(crate) fn run_before(&self, local_id: LocalId, offset: i64) -> Result<Option<Row>, StoreError> {
        Packs::of(self, self.families_with(Rows::Runs)?, local_id).row_before(offset)
    }

    /// The runs with a base offset of at least `from`, in order. They end with the first error.
    pub(crate) fn runs_from(
        &self,
        local_id: LocalId,
        from: i64,
    ) -> Result<impl Iterator<Item = Result<Row, StoreError>> + '_, StoreError> {
        let mut packs = Packs::of(self, self.families_with(Rows::Runs)?, local_id);
        packs.reach(from)?;
        Ok(packs.into_rows(from))
    }

    /// Like [`Self::runs_from`], but they begin with the run that contains `offset`. Both lookups see the same moment:
    /// in between, the mover could join that run to an earlier one, and a reader would skip it.
    pub(crate) fn runs_covering(
        &self,
        local_id: LocalId,
        offset: i64,
    ) -> Result<impl Iterator<Item = Result<Row, StoreError>> + '_, StoreError> {
        let mut packs = Packs::of(self, self.families_with(Rows::Runs)?, local_id);
        let first = packs.row_before(offset)?.filter(|(_, run)| run.last_offset >= offset);
        let from = first.map_or(offset, |(base_offset, _)| base_offset);

        packs.reach(from)?;
        Ok(packs.into_rows(from))
    }

    /// The partitions that have runs, also deleted ones.
    pub(crate) fn partitions_with_runs(&self) -> Result<Vec<LocalId>, StoreError> {
        let mut stored = self.db.raw_iterator_cf(self.families_with(Rows::Runs)?.runs);
        let mut found = Vec::new();
        stored.seek_to_first();
        while let Some(key) = stored.key() {
            let local_id = RunKey::decode(key).map_err(|error| self.malformed(error))?.local_id;
            found.push(local_id);
            let Some(next) = local_id.0.checked_add(1) else { break };
            stored.seek(partition_prefix(LocalId(next)));
        }
        stored.status().map_err(|error| self.failed(error))?;
        Ok(found)
    }

    /// Turns edits into changes of packs. Of two edits of one run, the later one counts. RocksDB must have all earlier changes.
    pub(super) fn edit_runs(&self, mut edits: Vec<Edit>, batch: &mut WriteBatch) -> Result<(), StoreError> {
        let mut packer = self.packer(batch)?;
        edits.sort_by_key(|(key, _)| *key);
        for mut edits in edits.chunk_by(|(one, _), (next, _)| one.local_id == next.local_id) {
            let Some(local_id) = edits.first().map(|(key, _)| key.local_id) else { continue };
            let mut packs = Packs::of(self, packer.families, local_id);
            while let Some((first, _)) = edits.first() {
                // The next edits concern either this pack, or the gap before it.
                let (old, through) = match packs.reach(first.base_offset)? {
                    [] => (&[][..], i64::MAX),
                    [(begin, _), ..] if first.base_offset < *begin => (&[][..], begin - 1),
                    old @ [.., (end, _)] => (old, *end),
                };
                let here;
                (here, edits) = edits.split_at(edits.partition_point(|(key, _)| key.base_offset <= through));
                packer.remove(local_id, old);
                packer.put(local_id, &edited(old, here));
            }
        }
        Ok(())
    }

    /// Like [`Self::edit_runs`], for runs behind the last one of their partition. It need not read anything.
    pub(super) fn append_runs(&self, mut runs: Vec<Edit>, batch: &mut WriteBatch) -> Result<(), StoreError> {
        let (mut packer, mut rows) = (self.packer(batch)?, Vec::new());
        runs.sort_by_key(|(key, _)| *key);
        for runs in runs.chunk_by(|(one, _), (next, _)| one.local_id == next.local_id) {
            let Some(local_id) = runs.first().map(|(key, _)| key.local_id) else { continue };
            rows.clear();
            rows.extend(runs.iter().filter_map(|(key, run)| Some((key.base_offset, (*run)?))));
            packer.put(local_id, &rows);
        }
        Ok(())
    }

    fn packer<'a>(&'a self, batch: &'a mut WriteBatch) -> Result<Packer<'a>, StoreError> {
        let most_runs = if self.may_pack() { MOST_PACKED_RUNS } else { 1 };
        Ok(Packer { families: self.families()?, batch, most_runs, value: Vec::new() })
    }
}

fn edited(rows: &[Row], edits: &[Edit]) -> Vec<Row> {
    let old = rows.iter().map(|(base_offset, run)| (*base_offset, Some(*run)));
    let mut all: BTreeMap<i64, Option<RunValue>> = old.collect();
    all.extend(edits.iter().map(|(key, run)| (key.base_offset, *run)));
    all.into_iter().filter_map(|(base_offset, run)| Some((base_offset, run?))).collect()
}

/// Adds changes of packs to a batch.
struct Packer<'a> {
    families: Families<'a>,
    batch: &'a mut WriteBatch,
    most_runs: usize,
    value: Vec<u8>,
}

impl Packer<'_> {
    fn put(&mut self, local_id: LocalId, rows: &[Row]) {
        for rows in rows.chunks(self.most_runs) {
            let Some(&(base_offset, _)) = rows.last() else { continue };
            self.value.clear();
            pack::encode(rows, &mut self.value);
            self.batch.put_cf(self.families.runs, RunKey { local_id, base_offset }.encode(), &self.value);
        }
    }

    fn remove(&mut self, local_id: LocalId, pack: &[Row]) {
        if let Some(&(base_offset, _)) = pack.last() {
            self.batch.delete_cf(self.families.runs, RunKey { local_id, base_offset }.encode());
        }
    }
}

/// Goes forward through the packs of one partition, as they were when it began.
struct Packs<'a> {
    index: &'a Index,
    local_id: LocalId,
    stored: DBRawIterator<'a>,
    has_begun: bool,
    /// The runs of the current pack. Empty behind the last one, and after an error.
    rows: Vec<Row>,
}

impl<'a> Packs<'a> {
    fn of(index: &'a Index, families: Families<'a>, local_id: LocalId) -> Self {
        let mut read = ReadOptions::default();
        let end = partition_prefix(LocalId(local_id.0.saturating_add(1)));
        read.set_iterate_range(partition_prefix(local_id).to_vec()..end.to_vec());
        // The other kind of iterator copies each key and value.
        let stored = index.db.raw_iterator_cf_opt(families.runs, read);
        Packs { index, local_id, stored, has_begun: false, rows: Vec::new() }
    }

    /// Goes to the first pack with a run that begins at `offset` or later, and returns its runs.
    fn reach(&mut self, offset: i64) -> Result<&[Row], StoreError> {
        let is_before = |rows: &[Row]| rows.last().is_some_and(|(base_offset, _)| *base_offset < offset);
        // A step is much cheaper than a search, and most often enough.
        if is_before(&self.rows) {
            self.next()?;
        }
        if !std::mem::replace(&mut self.has_begun, true) || is_before(&self.rows) {
            self.stored.seek(RunKey { local_id: self.local_id, base_offset: offset }.encode());
            self.read()?;
        }
        Ok(&self.rows)
    }

    fn next(&mut self) -> Result<(), StoreError> {
        self.stored.next();
        self.read()
    }

    /// Goes to the last run that begins at or below `offset`.
    fn row_before(&mut self, offset: i64) -> Result<Option<Row>, StoreError> {
        if let Some(row) = self.reach(offset)?.iter().rfind(|(base_offset, _)| *base_offset <= offset) {
            return Ok(Some(*row));
        }

        self.stored.seek_for_prev(RunKey { local_id: self.local_id, base_offset: offset }.encode());
        self.read()?;
        // Before the first pack, only a new search leads forward.
        self.has_begun = !self.rows.is_empty();
        Ok(self.rows.last().copied())
    }

    /// The runs of the current pack that begin at `from` or later, and those of all later packs.
    fn into_rows(mut self, from: i64) -> impl Iterator<Item = Result<Row, StoreError>> + 'a {
        let mut at = self.rows.partition_point(|(base_offset, _)| *base_offset < from);
        std::iter::from_fn(move || {
            if at > 0 && at == self.rows.len() {
                at = 0;
                if let Err(error) = self.next() {
                    return Some(Err(error));
                }
            }
            let row = self.rows.get(at)?;
            at += 1;
            Some(Ok(*row))
        })
    }

    fn read(&mut self) -> Result<(), StoreError> {
        self.rows.clear();
        let Some((key, value)) = self.stored.item() else {
            return self.stored.status().map_err(|error| self.index.failed(error));
        };
        let decoded = RunKey::decode(key).and_then(|key| pack::decode(key.base_offset, value, &mut self.rows));
        decoded.inspect_err(|_| self.rows.clear()).map_err(|error| self.index.malformed(error))
    }
}

#[cfg(test)]
mod tests;
