//! Care for records that return into a hole after the log has gone on without them.

use std::collections::HashSet;

use super::{Batch, Patch};
use crate::log::{LogError, PartitionLog};
use crate::protocol::record_batch::BatchHeader;

impl Patch {
    /// A follower learns of an epoch from its first batch. If a copied hole may hide that batch, the log does not
    /// know where the epoch changes, and cannot tell the real records from a discarded tail of the older one.
    pub(super) fn is_epoch_certain(&self, log: &PartitionLog, header: &BatchHeader) -> Result<bool, LogError> {
        let Some(end_offset) = self.may_hide_epochs_below else { return Ok(true) };
        // A stand-in that was made here only repeats the log's guess.
        let next = self.batches.range(header.base_offset..).find(|(_, batch)| !batch.is_stand_in());
        let behind = next.map_or(end_offset - 1, |(base_offset, _)| *base_offset);
        Ok(header.leader_epoch < 0 || log.epoch_at(behind)?.unwrap_or(0) == header.leader_epoch)
    }

    /// Whether a committed transaction may have no marker because of what was added since `before`: it has new records,
    /// or has lost its stand-in, and no commit marker follows in this patch.
    pub fn may_lack_commits(&self, before: &Self) -> bool {
        let commits = |batch: &Batch| batch.marker().map(|marker| marker.committed);
        let stand_ins: Vec<(i64, i64)> = before.commit_stand_ins().collect();
        let mut stand_ins = stand_ins.into_iter().peekable();
        let mut unended = HashSet::new();

        for batch in self.batches() {
            let header = &batch.header;
            while let Some((_, producer_id)) = stand_ins.next_if(|(offset, _)| *offset <= header.last_offset()) {
                unended.insert(producer_id);
            }
            let is_data = header.attributes.is_transactional() && !header.attributes.is_control();
            let is_new = before.batches.get(&header.base_offset).is_none_or(Batch::is_stand_in);
            if is_data && is_new && !self.is_aborted(header) {
                unended.insert(header.producer_id);
            } else if let Some(committed) = commits(batch)
                && unended.remove(&header.producer_id)
                && !committed
            {
                return true;
            }
        }
        !unended.is_empty()
    }
}
