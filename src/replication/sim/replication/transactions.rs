//! Producers with transactions. Their coordinator never fails, and sends each marker until the partition has it.
//!
//! Always: consumers of committed records get no record before its transaction is decided, all records of committed transactions, and none of aborted ones.
//! Afterwards, no transaction is open.

use bytes::BytesMut;
use std::collections::HashSet;

use super::*;
use crate::log::LogError;
use crate::log::append::TransactionEnd;
use crate::protocol::batch_builder::BatchBuilder;
use crate::protocol::end_marker::EndMarker;
use crate::types::time::{Clock, SystemClock};

pub struct Producer {
    id: i64,
    epoch: i16,
    sequence: i32,
    /// What it has sent in this transaction.
    values: Vec<i64>,
    /// A batch without an answer.
    sent: Option<Wait>,
    /// Whether the transaction will be committed, as soon as that is decided.
    decision: Option<bool>,
    marker: Option<Wait>,
    /// The end of the transaction before. It may come once more, and late.
    last_end: Option<TransactionEnd>,
    /// A batch that a broker holds back between the question to the coordinator and the append.
    late: Option<(Arc<Partition>, Option<u64>, BytesMut)>,
}

/// The answer, if there is one.
fn answer(wait: &mut Option<Wait>) -> Option<Result<(), ReplicaError>> {
    match wait.as_mut()?.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Pending => None,
        Poll::Ready(answer) => {
            *wait = None;
            Some(answer)
        }
    }
}

fn append(partition: &Partition, records: BytesMut, guard: Option<u64>) -> Result<(i64, Wait), ReplicaError> {
    let header = BatchView::parse(&records).expect("batch").header;
    let info = BatchInfo { guard, ..BatchInfo::new(0, &header, None) };
    let (appended, wait) = partition.append(records, &[info], AppendOrigin::Client, Acks::All, -1, None)?;
    Ok((appended.base_offset, Box::pin(wait.done())))
}

impl Producer {
    pub fn new(id: i64) -> Self {
        let (values, sent, decision, marker, last_end, late) = (Vec::new(), None, None, None, None, None);
        Self { id, epoch: 0, sequence: 0, values, sent, decision, marker, last_end, late }
    }

    /// Whether each of its transactions has an epoch of its own (KIP-890).
    fn is_newer(&self) -> bool {
        self.id % 2 == 0
    }

    fn end(&self, committed: bool) -> TransactionEnd {
        let producer_epoch = self.epoch + i16::from(self.is_newer());
        let marker = EndMarker { producer_id: self.id, producer_epoch, coordinator_epoch: 1, committed };
        TransactionEnd { marker, version_2: self.is_newer(), repeated_by: None, is_manual: false }
    }

    /// The producer after its transaction.
    fn next(self, committed: bool) -> Self {
        let last_end = Some(self.end(committed));
        // Older producers only get another epoch after an error.
        let (epoch, sequence) =
            if committed && !self.is_newer() { (self.epoch, self.sequence) } else { (self.epoch + 1, 0) };
        Self { epoch, sequence, last_end, late: self.late, ..Self::new(self.id) }
    }

    fn batch(&mut self, value: i64) -> BytesMut {
        let mut batch = BatchBuilder::default().producer(self.id, self.epoch, self.sequence).transactional(true);
        batch.add(value, Some(b"key"), Some(b"value"), &[]);
        self.sequence += 1;
        self.values.push(value);
        batch.build().expect("batch")
    }
}

impl World {
    /// The next step of a producer, or of its coordinator, with this broker.
    pub fn transact(&mut self, id: BrokerId, which: usize, ends: bool) {
        let Some(partition) = self.nodes[&id].partition.clone().filter(|one| one.check_leader(-1).is_ok()) else {
            return;
        };
        let mut producer = self.producers.remove(which);
        if matches!(answer(&mut producer.sent), Some(Err(_))) {
            self.decide(&mut producer, false);
        }
        if let Some(committed) = producer.decision {
            let written = answer(&mut producer.marker);
            if matches!(written, Some(Ok(()))) {
                producer = producer.next(committed);
            } else if producer.marker.is_none() {
                let end = producer.end(committed);
                match partition.append_marker(end, Acks::All, SystemClock.wall_ms()) {
                    Ok(wait) => producer.marker = Some(Box::pin(wait.done())),
                    Err(ReplicaError::Log(LogError::Producer(error))) => {
                        panic!("{id} never ends a transaction: {error}: {:#?}", self.trace)
                    }
                    Err(_) => {}
                }
                self.note(format!("{id} gets {:?}", end.marker));
            }
        } else if ends || self.random.once_in(4) {
            // A client that gets no answer in time gives up.
            let is_complete = producer.sent.is_none() && producer.late.is_none();
            let committed = is_complete && !self.random.once_in(3);
            self.decide(&mut producer, committed);
        } else if producer.sent.is_none() && producer.late.is_none() {
            let (value, epoch, sequence) = (self.next_value, producer.epoch, producer.sequence);
            self.next_value += 1;
            if let Ok(guard) = partition.log().transaction_guard(producer.id, epoch, sequence) {
                let records = producer.batch(value);
                if self.random.once_in(5) {
                    producer.late = Some((Arc::clone(&partition), guard, records));
                } else if let Ok((offset, wait)) = append(&partition, records, guard) {
                    producer.sent = Some(wait);
                    self.note(format!("{id} appends {value} of producer {} at {offset}", producer.id));
                } else {
                    self.decide(&mut producer, false);
                }
            }
        }
        if let Some(end) = producer.last_end.filter(|end| end.version_2 && self.random.once_in(6)) {
            let appended = partition.append_marker(end, Acks::All, SystemClock.wall_ms()).is_ok();
            self.note(format!("{id} gets {:?} late, and accepts it: {appended}", end.marker));
        }
        let is_same = |late: &mut (Arc<Partition>, _, _)| Arc::ptr_eq(&late.0, &partition);
        if self.random.once_in(4)
            && let Some((_, guard, records)) = producer.late.take_if(is_same)
        {
            let appended = append(&partition, records, guard).map(|(offset, _)| offset);
            self.note(format!("{id} goes on with a batch of producer {}: {appended:?}", producer.id));
            // The producer does not wait for the answer.
            self.decide(&mut producer, false);
        }
        // A process that is dead does not go on.
        let lives = |late: &(Arc<Partition>, _, _)| {
            let mut all = self.nodes.values().filter_map(|node| node.partition.as_ref());
            all.any(|other| Arc::ptr_eq(other, &late.0))
        };
        if !producer.late.as_ref().is_none_or(lives) {
            producer.late = None;
            self.decide(&mut producer, false);
        }
        self.producers.insert(which, producer);
    }

    /// The coordinator decides, if there is a transaction and nothing was decided before.
    fn decide(&mut self, producer: &mut Producer, committed: bool) {
        if producer.decision.is_none() && !producer.values.is_empty() {
            producer.decision = Some(committed);
            self.decided.extend(producer.values.iter().map(|value| (*value, committed)));
        }
    }

    pub fn has_transactions(&self) -> bool {
        self.producers.iter().any(|producer| !producer.values.is_empty() || producer.late.is_some())
    }

    /// Reads as a consumer of committed records.
    pub fn check_committed(&self, id: BrokerId, partition: &Partition) {
        let (high_watermark, end_offset) = (partition.high_watermark(), partition.last_stable_offset());
        let log = partition.log();
        let from_offset = log.start_offset();
        if from_offset >= end_offset {
            return;
        }
        assert!(end_offset <= high_watermark);
        let (max_bytes, most_bytes) = (1 << 30, 1 << 30);
        let range = ReadRange { from_offset, end_offset, max_bytes, at_least_one: true, most_bytes };
        let records = log.try_read(&range).expect("in memory").expect("readable");
        let mut aborted = log.aborted_between(from_offset, records.end_offset).expect("rows");
        aborted.sort_unstable_by_key(|one| std::cmp::Reverse(one.first_offset));
        let mut aborting = HashSet::new();
        for batch in records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
            let batch = batch.expect("batch");
            let header = &batch.header;
            while let Some(next) = aborted.pop_if(|next| next.first_offset <= header.last_offset()) {
                aborting.insert(next.producer_id);
            }
            if let Some(marker) = EndMarker::parse(&batch) {
                if !marker.committed {
                    aborting.remove(&marker.producer_id);
                }
            } else if header.attributes.is_transactional() {
                let is_read = !aborting.contains(&header.producer_id);
                let decided = self.decided.get(&header.max_timestamp_ms);
                assert_eq!(
                    decided,
                    Some(&is_read),
                    "{id} shows the record at {} below {end_offset}: {:#?}",
                    header.base_offset,
                    self.trace
                );
            }
        }
    }
}
