//! What transactions change of a partition: consumers with `isolation.level=read_committed` read only up to the last stable offset.

use tracing::warn;

use super::{Acks, Partition, ReplicaError};
use crate::log::LogError;
use crate::log::append::{BatchInfo, TransactionEnd};
use crate::log::producers::{AppendOrigin, ProducerError};
use crate::protocol::record_batch::BatchView;
use crate::replica::waiters::OffsetWait;

impl Partition {
    /// The first offset of a transaction that is open, or whose marker is not committed yet. Without one, the high watermark. May block for an index read.
    pub fn last_stable_offset(&self) -> i64 {
        let high_watermark = self.high_watermark();
        self.log.last_stable_offset(high_watermark).unwrap_or_else(|error| {
            warn!(partition = %self.id(), %error, "cannot read which transactions are open; read_committed consumers wait");
            self.log.start_offset()
        })
    }

    /// As [`Self::last_stable_offset`], but never blocks. It is the high watermark until somebody needs to know the transactions.
    pub fn known_stable_offset(&self) -> i64 {
        let high_watermark = self.high_watermark();
        let stable_offset = self.progress.unstable.stable_offset(high_watermark).unwrap_or(high_watermark);
        stable_offset.max(self.log.start_offset())
    }

    /// Whether both partitions are only in one store. It keeps a beginning of all its writes. So after a power failure, no write to one of them is there without all
    /// earlier ones to the other.
    pub fn shares_fate_with(&self, other: &Self) -> bool {
        let is_settled = |one: &Self| one.leadership().replicas == 1 && !one.log.is_moving();
        is_settled(self) && is_settled(other) && self.log.is_in(&other.log.place().store)
    }

    /// A transaction that was open where the log was rewound may have lost its marker. What its producer sends may
    /// belong to a later one. So it takes only a marker whose epoch names it, or a person's.
    #[cold]
    pub(super) fn check_not_in_doubt(&self, batches: &[BatchInfo]) -> Result<(), LogError> {
        for batch in batches {
            let producer_id = match (batch.ends, batch.producer) {
                (Some(end), _) if !end.is_manual => end.marker.producer_id,
                (None, Some(producer)) if producer.is_transactional => producer.producer_id,
                _ => continue,
            };
            let Some(entry) = self.log.producer(producer_id)? else { continue };
            let Some(first_offset) = entry.current_txn_first_offset else { continue };

            let next_epoch = entry.producer_epoch.saturating_add(1);
            let is_own_marker = batch.ends.is_some_and(|end| end.version_2 && end.marker.producer_epoch == next_epoch);
            if !is_own_marker && self.rewound_to()?.is_some_and(|offset| first_offset < offset) {
                return Err(ProducerError::InDoubt { producer_id, first_offset }.into());
            }
        }
        Ok(())
    }

    /// Ends a producer's transaction in this partition, as its leader. The marker gets its offset at once. It counts when the returned future has completed.
    /// A repeated marker does no harm.
    pub fn append_marker(&self, end: TransactionEnd, acks: Acks, now_ms: i64) -> Result<OffsetWait, ReplicaError> {
        let records = end.marker.encode(now_ms).map_err(LogError::from)?;
        let header = BatchView::parse(&records).map_err(LogError::from)?.header;
        let batch = BatchInfo { ends: Some(end), ..BatchInfo::new(0, &header, None) };
        let (_, wait) = self.append(records, &[batch], AppendOrigin::Coordinator, acks, -1, None)?;
        Ok(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ME, fixture, led_by, open};
    use super::*;
    use crate::log::fixtures::settle;
    use crate::log::transactions::AbortedTransaction;
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::end_marker::EndMarker;
    use crate::protocol::record_batch::NO_SEQUENCE;
    use crate::types::time::{Clock, SystemClock};

    /// Appends a batch of two records. Returns its first offset.
    async fn append(
        partition: &Partition,
        producer: (i64, i16, i32),
        guard: Option<Option<u64>>,
        origin: AppendOrigin,
    ) -> Result<i64, ReplicaError> {
        let (id, epoch, sequence) = producer;
        let mut batch = BatchBuilder::default().producer(id, epoch, sequence).transactional(guard.is_some());
        (0..2).for_each(|_| batch.add(1000, Some(b"key"), Some(b"value"), &[]));
        let records = batch.build().unwrap();
        let header = BatchView::parse(&records).unwrap().header;
        let info = BatchInfo { guard: guard.flatten(), ..BatchInfo::new(0, &header, None) };
        let (appended, wait) = partition.append(records, &[info], origin, Acks::All, -1, None)?;
        wait.done().await?;
        Ok(appended.base_offset)
    }

    fn refused<T>(result: Result<T, ReplicaError>) -> Option<ProducerError> {
        match result {
            Err(ReplicaError::Log(LogError::Producer(error))) => Some(error),
            _ => None,
        }
    }

    fn ends(partition: &Partition) -> (i64, i64) {
        (partition.last_stable_offset(), partition.high_watermark())
    }

    async fn write_marker(partition: &Partition, marker: &EndMarker, version_2: bool) -> Result<(), ReplicaError> {
        let end = TransactionEnd { marker: *marker, version_2, repeated_by: None, is_manual: false };
        partition.append_marker(end, Acks::All, SystemClock.wall_ms())?.done().await
    }

    fn marker(producer_id: i64, producer_epoch: i16, committed: bool) -> EndMarker {
        EndMarker { producer_id, producer_epoch, coordinator_epoch: 3, committed }
    }

    #[tokio::test]
    async fn readers_of_committed_records_wait_for_the_end_of_a_transaction() {
        use AppendOrigin::{Client, Coordinator};
        let (store, partition) = fixture();
        partition.set_leadership(&led_by(ME, 0, 1, 1));
        let log = partition.log();
        let first = log.transaction_guard(7, 0, 0).unwrap();
        assert!(first.is_some());
        assert!(matches!(
            refused(append(&partition, (7, 0, 0), Some(None), Client).await),
            Some(ProducerError::NotInTransaction { .. })
        ));
        assert_eq!(append(&partition, (7, 0, 0), Some(first), Client).await, Ok(0));
        assert_eq!(append(&partition, (8, 0, 0), None, Client).await, Ok(2), "a producer without transactions");
        assert_eq!(ends(&partition), (0, 4));
        assert_eq!(log.transaction_guard(7, 0, 2), Ok(None), "the transaction is open");
        assert_eq!(append(&partition, (7, 0, 2), Some(None), Client).await, Ok(4));
        assert!(matches!(
            refused(append(&partition, (7, 0, 4), None, Client).await),
            Some(ProducerError::InTransaction { .. })
        ));
        // Offsets of a group have no sequence, and their coordinator asks in another way.
        assert_eq!(append(&partition, (9, 1, NO_SEQUENCE), Some(None), Coordinator).await, Ok(6));
        assert_eq!(append(&partition, (9, 1, NO_SEQUENCE), Some(None), Coordinator).await, Ok(8));

        let partition = open(&store);
        partition.set_leadership(&led_by(ME, 1, 1, 1));
        assert_eq!(ends(&partition), (0, 10), "open after a restart");
        write_marker(&partition, &marker(7, 0, false), false).await.unwrap();
        assert_eq!(ends(&partition), (6, 11));
        write_marker(&partition, &marker(9, 2, true), true).await.unwrap();
        assert_eq!(ends(&partition), (12, 12));
        write_marker(&partition, &marker(9, 2, true), true).await.unwrap();
        assert_eq!(ends(&partition), (13, 13), "a repeated marker");

        let partition = open(&store);
        partition.set_leadership(&led_by(ME, 2, 1, 1));
        let log = partition.log();
        let aborted = AbortedTransaction { producer_id: 7, first_offset: 0, last_offset: 10, last_stable_offset: 6 };
        assert_eq!(log.aborted_between(0, 13), Ok(vec![aborted]));
        assert_eq!(log.aborted_between(0, 1), Ok(vec![aborted]));
        assert_eq!(log.aborted_between(11, 13), Ok(vec![]));
        let producers: Vec<_> = log.producers().unwrap();
        let seven = &producers.iter().find(|(id, _)| *id == 7).unwrap().1;
        assert_eq!((seven.last_sequence(), seven.coordinator_epoch, seven.current_txn_first_offset), (3, 3, None));
        assert!(producers.iter().any(|(id, nine)| *id == 9 && nine.producer_epoch == 2 && nine.batches.is_empty()));
    }

    #[tokio::test]
    async fn a_transaction_that_may_have_lost_its_marker_does_not_merge_with_the_next() {
        let (_store, partition) = fixture();
        let write = async |producer_id: i64, sequence: i32| {
            let guard = partition.log().transaction_guard(producer_id, 0, sequence).unwrap();
            append(&partition, (producer_id, 0, sequence), Some(guard), AppendOrigin::Client).await
        };
        partition.set_leadership(&led_by(ME, 0, 1, 1));
        write(7, 0).await.unwrap();
        write(8, 0).await.unwrap();
        partition.set_rewound_in(Some(1));
        partition.set_leadership(&led_by(ME, 1, 1, 1));
        write(9, 0).await.unwrap();
        partition.set_leadership(&led_by(ME, 2, 1, 1));
        // The log start changes nothing about which of them are in doubt.
        partition.log().advance_start_offset(6, crate::log::removal::Reason::Retention).await.unwrap();

        let in_doubt = Some(ProducerError::InDoubt { producer_id: 7, first_offset: 0 });
        assert_eq!(refused(write(7, 2).await), in_doubt);
        for (epoch, version_2) in [(0, false), (1, false), (2, true)] {
            assert_eq!(refused(write_marker(&partition, &marker(7, epoch, false), version_2).await), in_doubt);
        }

        let end = TransactionEnd { marker: marker(7, 0, true), version_2: false, repeated_by: None, is_manual: true };
        partition.append_marker(end, Acks::All, SystemClock.wall_ms()).unwrap().done().await.unwrap();
        write_marker(&partition, &marker(8, 1, true), true).await.unwrap();
        write_marker(&partition, &marker(9, 0, true), false).await.unwrap();
        assert_eq!(ends(&partition), (9, 9));
    }

    /// Another leader may not have the marker. Readers of committed records would have seen records that can still be aborted.
    #[tokio::test]
    async fn a_marker_that_is_not_committed_holds_back_readers_after_a_restart() {
        let (store, partition) = fixture();
        partition.set_leadership(&led_by(ME, 0, 3, 1));
        let guard = partition.log().transaction_guard(7, 0, 0).unwrap();
        append(&partition, (7, 0, 0), Some(guard), AppendOrigin::Client).await.unwrap();
        partition.set_leadership(&led_by(ME, 0, 3, 3));
        let end = TransactionEnd { marker: marker(7, 0, true), version_2: false, repeated_by: None, is_manual: false };
        let _not_committed = partition.append_marker(end, Acks::All, SystemClock.wall_ms()).unwrap();
        settle(&*store);
        assert_eq!(ends(&partition), (0, 2));
        let partition = open(&store);
        partition.set_leadership(&led_by(2, 1, 3, 2));
        assert_eq!((ends(&partition), partition.log().end_offset()), ((0, 2), 3));
        partition.log().truncate(2).await.unwrap();
        let partition = open(&store);
        partition.set_leadership(&led_by(ME, 2, 3, 1));
        assert_eq!(ends(&partition), (0, 2), "the transaction is open again");
        write_marker(&partition, &marker(7, 0, true), false).await.unwrap();
        assert_eq!(ends(&partition), (3, 3));
        let partition = open(&store);
        partition.set_leadership(&led_by(ME, 3, 3, 1));
        partition.all_committed().await.unwrap();
        assert_eq!(ends(&partition), (3, 3));
    }

    #[tokio::test]
    async fn what_comes_after_the_end_of_its_transaction_is_refused() {
        let (_store, partition) = fixture();
        partition.set_leadership(&led_by(ME, 0, 1, 1));
        let guard = partition.log().transaction_guard(7, 5, 0).unwrap();
        // The coordinator has permitted the batch. Before it comes, the transaction ends.
        write_marker(&partition, &marker(7, 5, false), false).await.unwrap();
        assert_eq!(
            refused(append(&partition, (7, 5, 0), Some(guard), AppendOrigin::Client).await),
            Some(ProducerError::GuardGone { producer_id: 7 })
        );
        let next = partition.log().transaction_guard(7, 5, 0).unwrap();
        assert_eq!(append(&partition, (7, 5, 0), Some(next), AppendOrigin::Client).await, Ok(1));
        let old_epoch = write_marker(&partition, &marker(7, 4, true), false).await;
        assert!(matches!(refused(old_epoch), Some(ProducerError::InvalidEpoch { .. })));
        let of_the_last_one = write_marker(&partition, &marker(7, 5, true), true).await;
        assert!(matches!(refused(of_the_last_one), Some(ProducerError::InvalidEpoch { .. })));
        let old_coordinator = EndMarker { coordinator_epoch: 2, ..marker(7, 6, true) };
        let old_coordinator = write_marker(&partition, &old_coordinator, true).await;
        assert!(matches!(refused(old_coordinator), Some(ProducerError::CoordinatorFenced { .. })));
        assert_eq!(ends(&partition), (1, 3));
    }
}
