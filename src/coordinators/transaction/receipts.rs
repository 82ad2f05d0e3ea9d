//! Where the markers of a producer id were written. Without version 2 of the protocol, all transactions of a producer
//! have the same epoch, and only these positions tell them apart.
//!
//! ```text
//!   a partition:  [ records  marker ][ records  marker ][ records ...
//!                 ^ alike_from                          ^ end
//! ```
//!
//! A transaction that is open before `end` has lost its marker. A marker after `end` has lost its decision. Each record
//! of the transactional id has all receipts, so compaction removes none. The order of all fields is part of the format.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

use crate::log::last_markers::{LastMarker, Position};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// The tagged field of WriteTxnMarkers: a topic of the request has [`Seen`] by partition, and a partition of the
/// response has [`Landed`].
const TAG: i32 = 20_072;

/// A receipt takes about 15 bytes, and a record must fit into a batch. Beyond this, only the last transaction's stay.
const MOST_RECEIPTS: usize = 10_000;

pub fn put_tag(fields: &mut BTreeMap<i32, Bytes>, value: &impl Serialize) {
    fields.extend(postcard::to_vec(value).ok().map(|bytes| (TAG, Bytes::from(bytes))));
}

pub fn read_tag<T: DeserializeOwned>(fields: &BTreeMap<i32, Bytes>) -> Option<T> {
    postcard::from_bytes(fields.get(&TAG)?).ok()
}

/// A leader's answer to a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Landed {
    /// Of the transaction that the marker has ended, if one was open.
    pub begin: Option<Position>,
    /// After the marker, and not after the producer's next records.
    pub end: Position,
}

/// What a coordinator knows of its markers in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// A new topic with the same name has other positions.
    pub topic_id: Uuid,
    pub end: Option<Position>,
    /// It has written no marker after `end` with this producer epoch or a higher one. `None`: it may have.
    pub all_since_epoch: Option<i16>,
    /// When the transaction began, if the coordinator may have lost the records after its decision.
    pub doubted_since_ms: Option<i64>,
}

impl Seen {
    /// Whether a marker was written for the transaction that begins here.
    pub fn has_ended(&self, begin: Position) -> bool {
        self.end.is_some_and(|end| begin < end && begin.offset < end.offset)
    }

    /// For a coordinator that may have lost records: a marker of this epoch without a receipt may be of a lost decision.
    pub(super) fn doubting(self, producer_epoch: i16) -> Self {
        Self { all_since_epoch: self.all_since_epoch.or(Some(producer_epoch)), ..self }
    }

    pub fn misses(&self, marker: LastMarker) -> bool {
        self.all_since_epoch.is_some_and(|epoch| marker.producer_epoch >= epoch) && Some(marker.position) >= self.end
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    /// All transactions from here to `end` have the same outcome.
    alike_from: Position,
    end: Position,
    is_committed: bool,
    /// Whether no later transaction has ended there without a receipt.
    is_last: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipts {
    topics: BTreeMap<Uuid, BTreeMap<i32, Receipt>>,
    /// Since this producer epoch, each marker has got a receipt.
    pub(super) all_since_epoch: Option<i16>,
    /// Records about this producer epoch and later ones are lost.
    pub(super) lost_from_epoch: Option<i16>,
    /// Rewinds up to these epochs have taken no records of the current transaction (`shard/rewound_partitions.rs`).
    pub(super) earlier_rewinds: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// Records about this producer epoch and later ones may be lost, and some partitions have not been asked yet.
    pub(super) unsurveyed_from_epoch: Option<i16>,
}

impl Receipts {
    fn get(&self, id: TopicIdPartition) -> Option<&Receipt> {
        self.topics.get(&id.topic_id)?.get(&id.partition)
    }

    pub fn seen(&self, id: TopicIdPartition) -> Seen {
        let receipt = self.get(id);
        let all_since_epoch = if receipt.is_some_and(|one| one.is_last) { Some(0) } else { self.all_since_epoch };
        Seen { topic_id: id.topic_id, end: receipt.map(|one| one.end), all_since_epoch, doubted_since_ms: None }
    }

    /// The outcome of the transaction that begins here, if it has ended and is not too old.
    pub(super) fn is_committed(&self, id: TopicIdPartition, begin: Position) -> Option<bool> {
        let receipt = self.get(id).filter(|_| self.seen(id).has_ended(begin))?;
        (receipt.alike_from <= begin).then_some(receipt.is_committed)
    }

    /// Takes the answers of all partitions of a transaction.
    pub(super) fn add(&mut self, answers: &[(TopicIdPartition, Option<Landed>)], is_committed: bool) {
        self.earlier_rewinds.clear();
        if self.topics.values().map(BTreeMap::len).sum::<usize>() > MOST_RECEIPTS {
            self.topics.clear();
            self.all_since_epoch = None;
        }

        for (number, (id, landed)) in answers.iter().enumerate() {
            match landed.filter(|_| number < MOST_RECEIPTS) {
                Some(landed) => self.put(*id, landed, is_committed),
                None => self.note_missing(*id),
            }
        }
    }

    fn put(&mut self, id: TopicIdPartition, landed: Landed, is_committed: bool) {
        let alike_from = match self.get(id).filter(|before| before.is_last) {
            Some(before) if before.is_committed == is_committed => before.alike_from,
            Some(before) => before.end,
            None => landed.begin.unwrap_or(landed.end),
        };

        let receipt = Receipt { alike_from, end: landed.end, is_committed, is_last: true };
        self.topics.entry(id.topic_id).or_default().insert(id.partition, receipt);
    }

    fn note_missing(&mut self, id: TopicIdPartition) {
        self.all_since_epoch = None;
        if let Some(before) = self.topics.get_mut(&id.topic_id).and_then(|topic| topic.get_mut(&id.partition)) {
            before.is_last = false;
        }
    }

    /// The topics that still existed when the last transaction ended.
    pub(super) fn topic_ids(&self) -> impl Iterator<Item = &Uuid> {
        self.topics.keys()
    }

    pub(super) fn retain_topics(&mut self, exists: impl Fn(&Uuid) -> bool) {
        self.topics.retain(|id, _| exists(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TopicIdPartition = TopicIdPartition { topic_id: Uuid::from_u128(7), partition: 0 };

    fn at(leader_epoch: i32, offset: i64) -> Position {
        Position { leader_epoch, offset }
    }

    fn after(outcomes: &[bool]) -> Receipts {
        let mut receipts = Receipts::default();
        for (number, is_committed) in (0..).zip(outcomes) {
            let landed = Landed { begin: Some(at(1, number * 10)), end: at(1, number * 10 + 5) };
            receipts.add(&[(ID, Some(landed))], *is_committed);
        }
        receipts
    }

    #[test]
    fn an_outcome_is_known_back_to_the_last_other_one() {
        let receipts = after(&[false, true, true]);
        let outcomes = [0, 10, 20, 25].map(|offset| receipts.is_committed(ID, at(1, offset)));
        assert_eq!(outcomes, [None, Some(true), Some(true), None]);

        assert!(receipts.seen(ID).has_ended(at(1, 0)));
        assert!(!receipts.seen(ID).has_ended(at(2, 10)), "a new transaction at an offset that is used again");
    }

    #[test]
    fn a_marker_without_a_receipt_is_no_sign_of_a_loss() {
        let mut receipts = after(&[true]);
        let marker = |offset| LastMarker { position: at(1, offset), producer_epoch: 0 };
        assert!(!receipts.seen(ID).misses(marker(4)));
        assert!(receipts.seen(ID).misses(marker(5)));

        receipts.add(&[(ID, None)], true);
        assert!(!receipts.seen(ID).misses(marker(5)));
    }
}
