//! What a partition's log shows of a producer's transactions. Its leader answers a coordinator's [`super::survey`] with
//! that, and refuses a marker that was decided for another transaction than the open one.

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

use super::markers::{MarkerError, Markers};
use super::receipts::{Landed, Seen};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::coordinator::log::TransactionEnd;
use crate::log::last_markers::{LastMarker, Position};
use crate::log::producers::{ProducerEntry, ProducerError};
use crate::log::read::ReadRange;
use crate::log::{LogError, PartitionLog};
use crate::protocol::end_marker::EndMarker;
use crate::protocol::record_batch::Batches;
use crate::replica::partition::ReplicaError;
use crate::replica::{Partition, ReplicaManager};
use crate::store::StoreError;
use crate::types::{LeaderEpoch, TopicIdPartition, task};

/// A search that finds nothing within these limits, also when it is repeated, leaves the decision to a person.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const SEARCH_OFFSETS: i64 = 1_000_000;
const READ_BYTES: usize = 1 << 20;
const MOST_READ_BYTES: usize = 16 << 20;
/// By so much a partition's clock may be behind that of the coordinator.
const CLOCK_SKEW_MS: i64 = 60_000;

/// The names of the fields are part of the format, here and below.
#[derive(Default, Serialize, Deserialize)]
pub struct TraceRequest {
    pub(super) producer_ids: BTreeSet<i64>,
    pub(super) partitions: Vec<(TopicIdPartition, LeaderEpoch)>,
    pub(super) search: Option<Search>,
}

impl Call for TraceRequest {
    const TAG: Tag = Tag::ProducerTraces;
    const NEEDS: Needs<Self> = Needs::Node;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Traces;
}

#[derive(Default, Serialize, Deserialize)]
pub struct Traces {
    /// Only those that the broker leads, and can read.
    pub(super) partitions: Vec<(TopicIdPartition, Vec<Trace>)>,
    /// What the search has found.
    pub(super) is_committed: Option<bool>,
    /// Whether it has met a slow or a failed read, or no open log. Then another one may find more.
    #[serde(default)]
    pub(super) is_search_unfinished: bool,
    /// The latest [`PartitionLog::expired_until_ms`] of these partitions.
    #[serde(default)]
    pub(super) expired_until_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Trace {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Where its open transaction begins.
    pub open: Option<Position>,
    pub last_marker: Option<LastMarker>,
}

impl Trace {
    /// `None` if the epoch surely comes from a batch outside a transaction. Any writer can give that any id and epoch.
    fn of(log: &PartitionLog, producer_id: i64, entry: &ProducerEntry) -> Result<Option<Self>, LogError> {
        let last_marker = log.last_marker(producer_id)?;
        // The log lets no such batch raise the epoch of these entries.
        let is_transactional = entry.coordinator_epoch >= 0 || entry.current_txn_first_offset.is_some();
        // After a truncation or an emptied marker, nothing shows where the epoch came from. It counts then: a needless
        // fence leaves an open transaction to a person, but a missing one could commit a part of it.
        let proven_epoch = (is_transactional || entry.batches.is_empty()).then_some(entry.producer_epoch);
        let Some(producer_epoch) = proven_epoch.or(last_marker.map(|marker| marker.producer_epoch)) else {
            return Ok(None);
        };
        Ok(Some(Self { producer_id, producer_epoch, open: begin_of(log, entry)?, last_marker }))
    }
}

fn begin_of(log: &PartitionLog, entry: &ProducerEntry) -> Result<Option<Position>, LogError> {
    entry.current_txn_first_offset.map_or(Ok(None), |offset| log.position_at(offset))
}

/// Asks for the marker of the transaction that a coordinator has open.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Search {
    pub partition: TopicIdPartition,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// `None`: the epoch names the transaction. Otherwise it is the first one after these.
    pub seen: Option<Seen>,
}

impl Search {
    fn first_offset(&self, log: &PartitionLog) -> Result<Option<i64>, LogError> {
        let Some(seen) = self.seen else { return Ok(Some(log.start_offset().max(log.end_offset() - SEARCH_OFFSETS))) };
        let Some(end) = seen.end else { return Ok(Some(0)) };

        // In a log that has lost the marker before, the next one may be its replacement.
        let has_marker_before = log.epoch_at(end.offset.saturating_sub(1))? == Some(end.leader_epoch);
        Ok(has_marker_before.then_some(end.offset))
    }

    /// Fails with an error that may pass.
    async fn run(&self, log: &PartitionLog) -> Result<Option<bool>, LogError> {
        let end_offset = log.end_offset();
        let Some(mut from_offset) = self.first_offset(log)? else { return Ok(None) };
        let mut has_records = false;
        loop {
            let range = ReadRange {
                from_offset,
                end_offset,
                max_bytes: READ_BYTES,
                at_least_one: true,
                most_bytes: MOST_READ_BYTES,
            };
            let records = match log.read_once(&range).await {
                Ok(records) if !records.pieces.is_empty() => records,
                Err(error @ LogError::Store(StoreError::Io { .. } | StoreError::UnreadableRun { .. })) => {
                    return Err(error);
                }
                _ => return Ok(None),
            };
            for batch in records.pieces.iter().flat_map(|piece| Batches::new(piece)) {
                let Ok(batch) = batch else { return Ok(None) };
                let header = &batch.header;
                let may_skip_transaction = self.seen.is_some() && header.base_offset > from_offset;
                if may_skip_transaction {
                    return Ok(None);
                }

                from_offset = header.last_offset() + 1;
                if header.producer_id != self.producer_id || header.producer_epoch < self.producer_epoch {
                    continue;
                }
                if !header.attributes.is_control() {
                    // The marker is lost. The next one ends a later transaction.
                    if has_records && header.producer_epoch > self.producer_epoch {
                        return Ok(None);
                    }
                    has_records |= header.producer_epoch == self.producer_epoch;
                } else if has_records || self.seen.is_some() {
                    return Ok(EndMarker::parse(&batch).filter(|_| has_records).map(|marker| marker.committed));
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

impl TraceRequest {
    /// Blocks.
    fn read(&self, replicas: &ReplicaManager) -> Traces {
        let mut expired_until_ms = None;
        let of_partition = |(id, leader_epoch): &(TopicIdPartition, LeaderEpoch)| {
            let partition = replicas.partition(id.topic_id, id.partition)?;
            partition.check_leader(*leader_epoch).ok()?;

            let producers = partition.log().producers().ok()?;
            let wanted = producers.iter().filter(|(producer_id, _)| self.producer_ids.contains(producer_id));
            let traces = wanted.map(|(producer_id, entry)| Trace::of(partition.log(), *producer_id, entry));
            let traces = traces.filter_map(Result::transpose).collect::<Result<Vec<Trace>, _>>().ok()?;
            expired_until_ms = expired_until_ms.max(partition.log().expired_until_ms().ok()?);
            Some((*id, traces))
        };
        let partitions = self.partitions.iter().filter_map(of_partition).collect();
        Traces { partitions, expired_until_ms, ..Traces::default() }
    }
}

/// Whether the producer has a transaction open to which this leader has added nothing. Only such a one can have lost
/// its marker.
pub fn is_inherited(partition: &Partition, producer_id: i64) -> bool {
    let log = partition.log();
    let Ok(Some(entry)) = log.producer(producer_id) else { return false };
    let Some(first_offset) = entry.current_txn_first_offset else { return false };

    let last_offset = entry.batches.last().map_or(first_offset, |batch| batch.last_offset);
    log.epoch_at(last_offset).ok().flatten() < Some(partition.leadership().leader_epoch)
}

/// Whether the marker is for a later transaction than the one whose records have `open_epoch`.
fn skips_epoch(marker: &EndMarker, open_epoch: i16) -> bool {
    // An abort with the highest epoch fences a producer after a repair, whatever epoch it has open. A commit with that
    // epoch is just the last transaction of its producer id.
    let is_fence = marker.producer_epoch == i16::MAX && !marker.committed;
    !is_fence && (0..marker.producer_epoch.saturating_sub(1)).contains(&open_epoch)
}

/// Whether a log that has forgotten the markers until `expired_until_ms` may have had one of this transaction.
pub(super) fn may_have_expired(started_ms: i64, expired_until_ms: i64) -> bool {
    started_ms <= expired_until_ms.saturating_add(CLOCK_SKEW_MS)
}

/// Whether a marker that the coordinator does not know may lie before the open transaction.
fn has_unseen_marker(
    log: &PartitionLog,
    producer_id: i64,
    seen: Seen,
    begin: Option<Position>,
) -> Result<bool, LogError> {
    if let Some(last) = log.last_marker(producer_id)? {
        return Ok(seen.misses(last) && Some(last.position) < begin);
    }
    let Some(started_ms) = seen.doubted_since_ms else { return Ok(false) };
    Ok(log.expired_until_ms()?.is_some_and(|until_ms| may_have_expired(started_ms, until_ms)))
}

/// Returns where the transaction begins that the marker will end.
fn check_marker(partition: &Partition, marker: &EndMarker, seen: Option<Seen>) -> Result<Option<Position>, LogError> {
    let log = partition.log();
    let producer_id = marker.producer_id;
    let Some(entry) = log.producer(producer_id)? else { return Ok(None) };
    let Some(first_offset) = entry.current_txn_first_offset else { return Ok(None) };
    let begin = begin_of(log, &entry)?;

    let has_ended = seen.zip(begin).is_some_and(|(seen, begin)| seen.has_ended(begin));
    let is_earlier = (skips_epoch(marker, entry.producer_epoch) || has_ended) && is_inherited(partition, producer_id);

    let is_later = match seen.filter(|seen| seen.all_since_epoch.is_some()) {
        Some(seen) => has_unseen_marker(log, producer_id, seen, begin)?,
        None => false,
    };

    if is_earlier || is_later {
        return Err(ProducerError::InDoubt { producer_id, first_offset }.into());
    }
    Ok(begin)
}

impl Markers {
    /// Whether one log can lose records while another keeps later ones. A single log directory keeps a beginning of all
    /// its writes.
    pub fn can_logs_diverge(&self) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::LogsNeverCompared.is_back() {
            return false;
        }
        self.replicas.stores().len() > 1 || self.brokers.cluster.image().brokers().nth(1).is_some()
    }

    /// As [`Self::write_here`], if the marker belongs to the open transaction. With `seen`, it returns a receipt.
    ///
    /// # Errors
    /// [`MarkerError`].
    pub async fn write_checked(
        &self,
        topic: &str,
        index: i32,
        end: TransactionEnd,
        seen: Option<Seen>,
    ) -> Result<Option<Landed>, MarkerError> {
        let image = self.brokers.cluster.image();
        let topic_id = image.topic(topic).filter(|topic| topic.partition(index).is_some()).map(|topic| topic.id);
        drop(image);
        if end.is_manual || !self.can_logs_diverge() {
            return self.write_here(topic, index, end).await.map(|()| None);
        }

        let topic_id = topic_id.ok_or(MarkerError::NoPartition)?;
        if seen.is_some_and(|seen| seen.topic_id != topic_id) {
            // A late marker must not end a transaction in a new topic with this name. If only one side is behind in the
            // metadata, the coordinator tries again.
            return Err(MarkerError::NoPartition);
        }
        let partition = self.replicas.hosted(topic_id, index)?;
        let leader_epoch = partition.check_leader(-1)?.leader_epoch;
        let begin = check_marker(&partition, &end.marker, seen).map_err(ReplicaError::from)?;
        self.write_here(topic, index, end).await?;
        if seen.is_none() {
            return Ok(None);
        }

        let offset = partition.log().end_offset();
        partition.check_leader(leader_epoch)?;
        Ok(Some(Landed { begin, end: Position { leader_epoch, offset } }))
    }

    /// Answers a coordinator.
    ///
    /// # Errors
    /// The broker stops.
    pub async fn traces(&self, request: TraceRequest) -> Result<Traces, ApiError> {
        let (mut is_committed, mut is_search_unfinished) = (None, false);
        if let Some(search) = request.search {
            let partition = self.replicas.partition(search.partition.topic_id, search.partition.partition);
            let run = async { search.run(partition?.log()).await.ok() };
            match timeout(SEARCH_TIMEOUT, run).await {
                Ok(Some(found)) => is_committed = found,
                Ok(None) | Err(_) => is_search_unfinished = true,
            }
        }

        let replicas = Arc::clone(&self.replicas);
        let traces = task::spawn_blocking(move || request.read(&replicas)).await;
        let traces = traces.map_err(|_| ApiError::bare(ResponseError::BrokerNotAvailable))?;
        Ok(Traces { is_committed, is_search_unfinished, ..traces })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_commit_of_a_producer_id_does_not_commit_the_transaction_before() {
        let commit = EndMarker { producer_id: 7, producer_epoch: i16::MAX, coordinator_epoch: 0, committed: true };
        assert!(!skips_epoch(&commit, i16::MAX - 1));
        assert!(skips_epoch(&commit, i16::MAX - 2));
        assert!(!skips_epoch(&EndMarker { committed: false, ..commit }, 5), "a fence aborts any epoch");
    }
}
