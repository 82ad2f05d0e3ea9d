//! What a partition of `__transaction_state` has lost, and whether a decision can be among it.
//!
//! A lost decision matters only while some partition lacks its marker. So the coordinator notes beside its log up to
//! where all markers are written. If only records below that are lost, what is still open was never committed.

use kafka_protocol::ResponseError;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::TransactionCoordinator;
use crate::replica::rows;
use crate::store::{Durability, Write};
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;

const NOTE_INTERVAL: Duration = Duration::from_secs(1);
/// A stalled disk must not keep the broker from stopping.
const LAST_NOTE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Losses {
    /// Records below this offset may be lost.
    pub below: Option<i64>,
    /// See [`crate::coordinator::log::LoadChunk::settled_below`].
    pub settled_below: Option<i64>,
    /// After the last replayed record.
    next_offset: i64,
    /// After the last offset that the replay has skipped. Compaction leaves such gaps too.
    pub gap_end: i64,
}

impl Losses {
    pub(super) fn replayed(&mut self, offset: i64) {
        if offset > self.next_offset {
            self.gap_end = offset;
        }
        self.next_offset = offset + 1;
    }

    /// After the last record that may be lost.
    fn end(&self) -> Option<i64> {
        let below = self.below?;
        let lacks_last = self.settled_below.is_none() || self.next_offset < below;
        Some(if lacks_last { below } else { self.gap_end.min(below) })
    }

    /// Whether a record after this one may be lost.
    pub(super) fn may_follow(&self, offset: i64) -> bool {
        self.end().is_some_and(|end| offset < end)
    }

    /// Whether a decision may be lost whose markers are not all written.
    pub(super) fn may_hide_decision(&self) -> bool {
        self.end() > self.settled_below
    }

    /// Whether this log proves that a producer which it does not know has no decision that waits for markers.
    pub(super) fn rule_out_decision(&self) -> bool {
        self.settled_below.is_some() && !self.may_hide_decision()
    }

    /// Whether records are lost, and nothing tells which. It is so after the restore of a cluster.
    pub(super) fn may_be_rewound(&self) -> bool {
        self.below.is_some() && self.settled_below.is_none()
    }

    /// Whether records are lost, and no coordinator has written to the log since.
    pub(super) fn are_new(&self) -> bool {
        self.below.is_some_and(|below| self.next_offset <= below)
    }
}

impl TransactionCoordinator {
    /// Notes up to where all markers are written. Runs until it is dropped.
    pub async fn keep_noting_settled(self: Arc<Self>) {
        let mut noted = HashMap::new();
        loop {
            sleep(NOTE_INTERVAL).await;
            self.note_settled(&mut noted).await;
        }
    }

    /// Does that once more, while this broker still leads.
    pub async fn note_settled_before_stop(&self) {
        let _ = timeout(LAST_NOTE_TIMEOUT, self.note_settled(&mut HashMap::new())).await;
    }

    /// `noted` has the last offset of each partition. A note that fails only leaves more for people to decide.
    async fn note_settled(&self, noted: &mut HashMap<i32, i64>) {
        let Some(topic_id) = self.markers.brokers.cluster.image().topic_id(TRANSACTION_STATE_TOPIC) else { return };
        for index in self.runtime.partitions() {
            let Some(partition) = self.markers.replicas.partition(topic_id, index) else { continue };
            let end_offset = partition.log().end_offset();
            if partition.leadership().replicas > 1 || end_offset == noted.get(&index).copied().unwrap_or(0) {
                continue;
            }

            let is_settled = self.runtime.decide(index, |shard, _| Ok::<_, ResponseError>(shard.is_settled())).await;
            if is_settled != Ok(true) {
                continue;
            }

            let place = partition.log().place();
            let state = vec![rows::row(rows::SETTLED_BELOW, Some(end_offset))];
            let write = Write::State { local_id: place.local_id, state };
            if place.store.submit(write, Durability::Written, Box::new(|_| {})).is_ok() {
                noted.insert(index, end_offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loss_above_the_settled_records_can_hide_a_decision() {
        for (offsets, below, settled_below, expected) in [
            (&[0, 2, 3][..], None, None, false),
            (&[0, 2, 3], Some(4), Some(2), false),
            (&[0, 2, 3], Some(4), Some(1), true),
            (&[0, 1, 2], Some(4), Some(3), true),
            (&[0, 1, 2], Some(4), Some(4), false),
            (&[0, 1, 2], Some(3), Some(0), false),
            (&[0, 1, 2], Some(3), None, true),
        ] {
            let mut losses = Losses { below, settled_below, ..Losses::default() };
            offsets.iter().for_each(|offset| losses.replayed(*offset));
            assert_eq!(losses.may_hide_decision(), expected, "{offsets:?} {below:?} {settled_below:?}");
        }
    }
}
