//! A truncation can leave the stand-ins for commit markers at odds with the transactions ([`crate::log::repair`]). Then
//! the mender puts them right, and readers wait for it.

use super::{Partition, rows};
use crate::log::LogError;
use crate::log::reopened::Reopened;
use crate::log::repair::has_stand_ins_around;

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
}

#[cfg(test)]
mod tests {
    use crate::log::fixtures::{build, plain, settle};
    use crate::protocol::end_marker::EndMarker;
    use crate::protocol::record_batch::{NO_TIMESTAMP, TimestampType, stamp};
    use crate::replica::partition::tests::{fixture, led_by, open};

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
