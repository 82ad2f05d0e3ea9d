//! Brings evicted records back to the disk. A store only appends, so they go into a copy of the log in the same log
//! directory. The log's own records follow, and then the copy takes over, as at the end of a move.
//!
//! After a crash, the copy counts as an ordinary move. That drops the evicted records again, and a new backfill follows.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Content, FutureLog, last_batch, parts, submit};
use crate::log::transactions::AbortedTransaction;
use crate::log::{LogError, PartitionLog};
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::Batches;
use crate::store::{Durability, StateKind, StateRow, Write};
use crate::types::budget::Budget;

/// What a copy has before the log's local start.
pub(super) struct Prefix {
    pub start_offset: i64,
    /// The log's local start. If that moves, the two no longer fit together.
    pub end_offset: i64,
    /// They take the place of the log's rows with the same keys.
    pub rows: Vec<StateRow>,
    /// The offset after the last abort marker that they name. A truncation below it makes them wrong.
    pub markers_end: i64,
    /// Below this offset, it may lack tombstones.
    pub purged_end: i64,
}

/// Dropping it deletes the copy.
pub struct Backfill {
    copy: FutureLog,
    unchanged: Content,
    prefix: Prefix,
    /// By the first offset, and that of the marker.
    aborted: BTreeMap<(i64, i64), AbortedTransaction>,
    /// Producer and offset.
    abort_markers: BTreeSet<(i64, i64)>,
}

/// The producer and the offset of each abort marker.
pub fn abort_markers(batches: &[u8]) -> impl Iterator<Item = (i64, i64)> {
    Batches::new(batches).map_while(Result::ok).filter_map(|batch| {
        let aborts = EndMarker::parse(&batch).is_some_and(|marker| !marker.committed);
        aborts.then_some((batch.header.producer_id, batch.header.base_offset))
    })
}

fn by_offsets(transaction: &AbortedTransaction) -> ((i64, i64), AbortedTransaction) {
    ((transaction.first_offset, transaction.last_offset), *transaction)
}

/// The aborted transactions up to the last one of the prefix. A replica that began within a transaction has noted too
/// high a stable offset with the others, and a search for aborted ones would end there.
fn merged(
    mut all: BTreeMap<i64, AbortedTransaction>,
    own: Vec<AbortedTransaction>,
) -> BTreeMap<i64, AbortedTransaction> {
    let last_marker = all.keys().next_back().copied();
    for transaction in own.into_iter().filter(|one| Some(one.last_offset) < last_marker) {
        all.entry(transaction.last_offset).or_insert(transaction);
    }

    let mut open_from = i64::MAX;
    for transaction in all.values_mut().rev() {
        transaction.last_stable_offset = transaction.last_stable_offset.min(open_from);
        open_from = open_from.min(transaction.first_offset);
    }
    all
}

impl Backfill {
    /// `None` while the log is being moved, mended or uploaded.
    pub async fn begin(log: &Arc<PartitionLog>, start_offset: i64) -> Result<Option<Self>, LogError> {
        let Some(unchanged) = log.keep_content() else { return Ok(None) };
        log.truncated_to.store(i64::MAX, Ordering::Release);
        let prefix =
            Prefix { start_offset, end_offset: log.start_offset(), rows: Vec::new(), markers_end: 0, purged_end: 0 };

        let copy = FutureLog::create(Arc::clone(log), Arc::clone(&log.place().store)).await?;
        copy.discard();
        Ok(Some(Self { copy, unchanged, prefix, aborted: BTreeMap::new(), abort_markers: BTreeSet::new() }))
    }

    /// The offsets that it still needs.
    pub fn missing(&self) -> std::ops::Range<i64> {
        self.copy.end_offset().max(self.prefix.start_offset)..self.prefix.end_offset
    }

    /// Adds the next batches, with the aborted transactions that touch them.
    pub async fn append(&mut self, batches: &Bytes, aborted: &[AbortedTransaction]) -> Result<(), LogError> {
        for part in parts(batches)? {
            self.prefix.purged_end = part.compacted_end(self.missing().start).unwrap_or(self.prefix.purged_end);
            let append = self.copy.append_of(batches, &part);
            let end_offset = append.last_offset + 1;
            submit(self.copy.store(), vec![Write::Append(append)], Durability::Written).await?;
            self.copy.end_offset.store(end_offset, Ordering::Release);
        }

        self.abort_markers.extend(abort_markers(batches));
        self.aborted.extend(aborted.iter().map(by_offsets));
        Ok(())
    }

    /// Copies the log's own records, and takes its place.
    pub async fn finish(self, memory: &Budget) -> Result<(), LogError> {
        assert!(self.missing().is_empty(), "a backfill must not leave a hole at {:?}", self.missing());
        let own = self.copy.log.aborted_transactions(&self.copy.log.place())?;
        let aborted = self.find_markers(&own, memory).await?;
        let Self { mut copy, unchanged, mut prefix, .. } = self;

        for transaction in merged(aborted, own).values() {
            copy.log.last_aborted.append(transaction.last_offset);
            prefix.markers_end = transaction.last_offset + 1;
            let (key, value) = transaction.row();
            prefix.rows.push(StateRow { kind: StateKind::AbortedTransaction, key, value: Some(value) });
        }
        prefix.rows.push(super::super::evicted::row(copy.log.undeleted_from()..prefix.start_offset));

        let local_id = copy.place.local_id;
        let start = Write::SetLogStart { local_id, log_start_offset: prefix.start_offset, state: Vec::new() };
        submit(copy.store(), vec![start], Durability::Written).await?;
        copy.prefix = Some(prefix);

        while copy.copy_some(memory).await?.more {}
        copy.sync().await?;
        copy.place.stay();
        copy.take_over(unchanged, memory, async {}).await.inspect_err(|_| copy.discard())
    }

    /// The aborted transactions by the offsets of their markers. Without its marker, one would hide the later records
    /// of its producer from consumers.
    ///
    /// If a marker was lost with the tail, an old footer still has its offset. A later footer or one of the log's `own`
    /// rows names the marker that the next leader has written.
    async fn find_markers(
        &self,
        own: &[AbortedTransaction],
        memory: &Budget,
    ) -> Result<BTreeMap<i64, AbortedTransaction>, LogError> {
        let mut unfound: BTreeMap<i64, i64> = self.aborted.keys().copied().collect();
        let mut candidates: BTreeMap<_, _> = own.iter().map(by_offsets).collect();
        candidates.extend(&self.aborted);

        let mut found = BTreeMap::new();
        for transaction in candidates.into_values() {
            if unfound.contains_key(&transaction.first_offset) && self.has_marker(&transaction, memory).await? {
                unfound.remove(&transaction.first_offset);
                // A replica that began within a transaction has a later first offset for it.
                found.entry(transaction.last_offset).or_insert(transaction);
            }
        }

        let Some((_, offset)) = unfound.pop_first() else { return Ok(found) };
        let what = "the marker of an aborted transaction is not there".to_owned();
        Err(LogError::DamagedRecords { id: self.copy.log.id, offset, what })
    }

    async fn has_marker(&self, transaction: &AbortedTransaction, memory: &Budget) -> Result<bool, LogError> {
        let marker = (transaction.producer_id, transaction.last_offset);
        if self.abort_markers.contains(&marker) {
            return Ok(true);
        }

        let batch = last_batch(&self.copy.log, transaction.last_offset + 1, memory).await?.unwrap_or_default();
        Ok(abort_markers(&batch).any(|found| found == marker))
    }
}
