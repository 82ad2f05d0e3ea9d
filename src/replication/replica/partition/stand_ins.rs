//! A truncation can leave the stand-ins for commit markers at odds with the transactions ([`crate::log::repair`]). Then
//! the mender puts them right, and readers wait for it.
//!
//! A stand-in can also lie within the offsets of a lost batch. A follower whose log ends there must remove it before it
//! can copy that batch.

use bytes::Bytes;
use tracing::info;

use super::{Location, Partition, ReplicaError, rows};
use crate::log::LogError;
use crate::log::patch::{PATCH_BYTES, is_stand_in};
use crate::log::read::ReadRange;
use crate::log::reopened::Reopened;
use crate::log::repair::has_stand_ins_around;
use crate::protocol::record_batch::{BatchView, Batches};
use crate::replica::leaders::Leaders;
use crate::replica::reopening;
use crate::types::LeaderEpoch;

impl Partition {
    /// Call it just before [`Self::queue_truncation`]. A log that cannot be read may have some.
    pub(super) async fn meets_stand_ins(&self, cut: i64, reopened: &[Reopened]) -> bool {
        let keeps_a_part = self.log.start_offset() < cut && cut < self.log.end_offset();
        // The mender may put one behind the search.
        let may_get_some = self.damage().lacks_markers.is_some();
        keeps_a_part && (may_get_some || has_stand_ins_around(&self.log, cut, reopened).await.unwrap_or(true))
    }

    /// As [`crate::log::PartitionLog::truncate_and_reopen`].
    pub(super) fn queue_truncation(
        &self,
        cut: i64,
        reopened: &[Reopened],
        meets_stand_ins: bool,
    ) -> impl Future<Output = Result<(), LogError>> + Send + use<> {
        // A transaction that loses its stand-in may have begun anywhere.
        let start_offset = self.log.start_offset();
        let row = meets_stand_ins.then(|| rows::row(rows::LACKS_MARKERS, Some(start_offset)));
        let truncated = self.log.truncate_and_reopen(cut, reopened, row);

        // Not earlier, or the mender could finish first. Not later, because the caller may stop waiting.
        if meets_stand_ins {
            self.add_lacks_markers(start_offset..cut);
            self.pending_changes.mend.add(self.id());
        }
        truncated
    }

    /// For records from the leader that this log has refused. Returns whether it has removed stand-ins that were in the
    /// way of their first batch.
    pub(in crate::replica) async fn remove_stand_ins_within(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
        leaders: Option<&dyn Leaders>,
    ) -> Result<bool, ReplicaError> {
        let Ok(first) = BatchView::parse(records) else { return Ok(false) };
        let (cut, end_offset) = (first.header.base_offset, self.log.end_offset());
        let ends_within = cut < end_offset && end_offset <= first.header.last_offset();
        if !ends_within || cut < self.log.start_offset() || !self.has_only_stand_ins(cut, end_offset).await? {
            return Ok(false);
        }

        let planned = reopening::plan(leaders, self, leader_epoch, Location::Continues, cut).await?;
        if planned.cut < cut {
            return Ok(false);
        }
        let meets_stand_ins = self.meets_stand_ins(cut, &planned.reopened).await;
        let truncated = {
            let _unchanged = self.check_follower(leader_epoch)?;
            if self.log.next_offset() != end_offset {
                return Err(LogError::Truncating(self.id()).into());
            }
            info!(partition = %self.id(), from = end_offset, to = cut, "removing a repair's stand-ins, because the leader has the real records");
            self.queue_truncation(cut, &planned.reopened, meets_stand_ins)
        };
        truncated.await?;
        Ok(true)
    }

    async fn has_only_stand_ins(&self, from_offset: i64, end_offset: i64) -> Result<bool, LogError> {
        let range =
            ReadRange { from_offset, end_offset, max_bytes: PATCH_BYTES, at_least_one: true, most_bytes: usize::MAX };
        let records = self.log.read(&range).await?;
        let mut batches = records.pieces.iter().flat_map(|piece| Batches::new(piece));
        Ok(!records.more && batches.all(|batch| batch.is_ok_and(|batch| is_stand_in(&batch.header))))
    }
}

#[cfg(test)]
mod tests {
    use crate::log::fixtures::{build, plain, settle};
    use crate::protocol::end_marker::EndMarker;
    use crate::protocol::record_batch::{NO_TIMESTAMP, TimestampType, empty_batch, stamp};
    use crate::replica::partition::tests::{fixture, led_by, open};
    use bytes::Bytes;

    fn records_at(offset: i64, count: usize) -> Bytes {
        let mut batch = build(&plain(&vec![1; count]));
        stamp(&mut batch, offset, 0, TimestampType::CreateTime, 1).unwrap();
        batch.freeze()
    }

    #[tokio::test]
    async fn a_log_that_ends_within_the_leaders_batch_gives_way_only_with_stand_ins() {
        for (last, gives_way) in [(empty_batch(2, 2, 0), true), (records_at(2, 1), false)] {
            let (_store, partition) = fixture();
            partition.set_leadership(&led_by(2, 0, 3, 3));
            for batch in [records_at(0, 2), last] {
                partition.append_replicated(&batch, 0).unwrap().done().await.unwrap();
            }

            let real = records_at(2, 3);
            assert!(partition.append_replicated(&real, 0).is_err());
            assert_eq!(partition.remove_stand_ins_within(&real, 0, None).await, Ok(gives_way));
            assert_eq!(partition.append_replicated(&real, 0).is_ok(), gives_way);
            assert_eq!(partition.log().next_offset(), if gives_way { 5 } else { 3 });
        }
    }

    #[tokio::test]
    async fn only_a_truncation_among_stand_ins_leaves_work_for_the_mender() {
        for (marker_ms, expected) in [(NO_TIMESTAMP, Some(0..1)), (1, None)] {
            let (store, partition) = fixture();
            partition.set_leadership(&led_by(2, 0, 3, 3));
            let marker = EndMarker { producer_id: 7, producer_epoch: 0, coordinator_epoch: 0, committed: true };
            let batches = [(build(&plain(&[1])), 1), (marker.encode(marker_ms).unwrap(), marker_ms)];
            for (offset, (mut batch, time_ms)) in (0..).zip(batches) {
                stamp(&mut batch, offset, 0, TimestampType::CreateTime, time_ms).unwrap();
                drop(partition.append_replicated(&batch.freeze(), 0).unwrap());
            }
            settle(&*store);

            let meets_stand_ins = partition.meets_stand_ins(1, &[]).await;
            partition.queue_truncation(1, &[], meets_stand_ins).await.unwrap();
            assert_eq!(partition.damage().lacks_markers, expected);

            let restarted = open(&store);
            restarted.find_gap();
            assert_eq!(restarted.damage().lacks_markers, expected, "after a restart");
            assert_eq!(restarted.damage().gap_in_records(), None, "it would lose an election to a shorter log");
        }
    }
}
