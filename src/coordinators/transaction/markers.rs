//! Writes the markers that end transactions: into partitions of this broker, and through WriteTxnMarkers into those of others.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerId, TopicName, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

use super::hanging::{Question, Verdict};
use super::receipts::{Landed, Receipts, Seen, put_tag, read_tag};
use super::shard::Ending;
use super::state::{EPOCH_PER_TRANSACTION, Partitions};
use super::traces::{TraceRequest, Traces};
use crate::client::calls::CallError;
use crate::cluster::MetadataImage;
use crate::coordinator::log::TransactionEnd;
use crate::coordinator::replica_log::shares_fate;
use crate::group::GroupCoordinator;
use crate::log::LogError;
use crate::log::producers::ProducerError;
use crate::peers::brokers::Brokers;
use crate::protocol::end_marker::EndMarker;
use crate::replica::ReplicaManager;
use crate::replica::partition::{Acks, ReplicaError};
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::types::{BrokerId, Clock, SystemClock, TopicIdPartition};

/// Pause before the first new try. It doubles with each try.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Well below the pause before a shard is loaded again.
const TAKEOVER_CHECK: Duration = Duration::from_millis(100);

/// The pause after the next failure.
pub(super) fn longer(pause: Duration) -> Duration {
    (pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE)
}

/// Why a partition has no marker yet.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MarkerError {
    #[error("the partition does not exist")]
    NoPartition,
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error("{0}")]
    Coordinator(ResponseError),
}

/// What the coordinator does about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Done,
    Landed(Landed),
    Repeat,
    /// There is a newer coordinator.
    Fenced,
}

impl MarkerError {
    fn fate(&self) -> Fate {
        match self {
            Self::Replica(ReplicaError::Log(LogError::Producer(ProducerError::CoordinatorFenced { .. }))) => {
                Fate::Fenced
            }
            Self::Replica(ReplicaError::Log(LogError::Producer(ProducerError::InvalidEpoch { .. }))) => Fate::Done,
            // The partition's leader asks for the outcome of what it has open ([`super::hanging`]).
            Self::Replica(ReplicaError::Log(LogError::Producer(ProducerError::InDoubt { .. }))) => Fate::Done,
            Self::Coordinator(error) => fate_of(error.code()),
            Self::NoPartition | Self::Replica(_) => Fate::Repeat,
        }
    }
}

fn fate_of(code: i16) -> Fate {
    match ResponseError::try_from_code(code) {
        None => Fate::Done,
        Some(ResponseError::TransactionCoordinatorFenced) => Fate::Fenced,
        // The transaction has already ended there, and its producer has gone on. Or it is in doubt there.
        Some(ResponseError::InvalidProducerEpoch) => Fate::Done,
        Some(_) => Fate::Repeat,
    }
}

/// How [`Markers::write_all`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    All,
    /// This broker coordinates the transaction no more.
    TakenOver,
    /// A partition knows a higher coordinator epoch.
    Fenced,
}

/// A transaction that has ended, but whose markers are missing in some partitions.
#[derive(Clone, Debug)]
pub struct Unfinished {
    pub id: Arc<str>,
    pub producer_id: i64,
    pub partitions: Partitions,
    pub since: Instant,
}

/// Another broker's answer. `None`: there is none, but the broker may have done what was asked.
pub type Answer<'a, T> = futures_util::future::BoxFuture<'a, Option<T>>;

/// Why one of Ottla's own calls has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    OlderVersion,
    Failed,
}

impl From<CallError> for NoAnswer {
    fn from(error: CallError) -> Self {
        if matches!(error, CallError::Unknown) { Self::OlderVersion } else { Self::Failed }
    }
}

pub type Called<'a, T> = futures_util::future::BoxFuture<'a, Result<T, NoAnswer>>;

/// Where the markers of a transaction are, as far as their leaders have said it.
pub(super) type Answers = BTreeMap<TopicIdPartition, Landed>;

/// What goes with the markers, by topic and partition.
type AllSeen = BTreeMap<Arc<str>, BTreeMap<i32, Seen>>;

fn seen_in(seen: &AllSeen, topic: &str, partition: i32) -> Option<Seen> {
    seen.get(topic)?.get(&partition).copied()
}

/// The way to the leaders of other brokers' partitions. The simulated cluster has its own.
pub trait OtherBrokers: Send + Sync {
    fn write_markers(&self, broker: BrokerId, request: WriteTxnMarkersRequest) -> Answer<'_, WriteTxnMarkersResponse>;
    fn describe_producers(
        &self,
        broker: BrokerId,
        request: DescribeProducersRequest,
    ) -> Answer<'_, DescribeProducersResponse>;

    /// Calls go `via` other connections than markers, because they may wait for markers.
    fn traces<'a>(&'a self, via: &'a Brokers, broker: BrokerId, request: TraceRequest) -> Called<'a, Traces> {
        Box::pin(async move { via.call(broker, &request).await.map_err(NoAnswer::from) })
    }

    fn verdicts<'a>(&'a self, via: &'a Brokers, broker: BrokerId, question: Question) -> Called<'a, Vec<Verdict>> {
        Box::pin(async move { via.call(broker, &question).await.map_err(NoAnswer::from) })
    }
}

async fn until_taken_over(ending: &Ending) {
    while ending.is_ours.load(Ordering::Acquire) {
        sleep(TAKEOVER_CHECK).await;
    }
}

impl OtherBrokers for Brokers {
    fn write_markers(&self, broker: BrokerId, request: WriteTxnMarkersRequest) -> Answer<'_, WriteTxnMarkersResponse> {
        Box::pin(async move {
            let answered = self.send_alone(broker, &request).await;
            answered
                .inspect_err(|error| tracing::debug!(broker, %error, "cannot ask another broker to end a transaction"))
                .ok()
        })
    }

    fn describe_producers(
        &self,
        broker: BrokerId,
        request: DescribeProducersRequest,
    ) -> Answer<'_, DescribeProducersResponse> {
        Box::pin(async move { self.send(broker, &request).await.ok() })
    }
}

pub struct Markers {
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<GroupCoordinator>,
    /// For questions to other coordinators.
    pub brokers: Brokers,
    /// Has connections of its own, because those questions may wait for markers.
    pub others: Box<dyn OtherBrokers>,
    /// By the number of their [`Ending`].
    pub unfinished: Mutex<BTreeMap<u64, Unfinished>>,
}

impl Markers {
    /// The transactions that the first try has not ended everywhere.
    pub fn unfinished(&self) -> Vec<Unfinished> {
        self.unfinished.lock().values().cloned().collect()
    }

    /// The number of markers that wait until their partition has a leader.
    pub fn without_leader(&self) -> usize {
        let leaderless = |one: &Unfinished| {
            let mut leaderless = Partitions::new();
            self.by_leader(&one.partitions, &mut leaderless);
            leaderless.values().map(BTreeSet::len).sum::<usize>()
        };
        self.unfinished().iter().map(leaderless).sum()
    }

    fn note(&self, ending: &Ending, missing: &Partitions) {
        let mut unfinished = self.unfinished.lock();
        let known = unfinished.entry(ending.number).or_insert_with(|| Unfinished {
            id: Arc::clone(&ending.id),
            producer_id: ending.transaction.producer.id,
            partitions: Partitions::new(),
            since: Instant::now(),
        });
        known.partitions.clone_from(missing);
    }

    /// Ends a transaction in a partition that this broker leads. Returns when the marker is committed. In `__consumer_offsets`, the transaction's offsets can be
    /// read then.
    ///
    /// # Errors
    /// [`MarkerError`].
    pub async fn write_here(&self, topic: &str, partition: i32, end: TransactionEnd) -> Result<(), MarkerError> {
        let image = self.brokers.cluster.image();
        let known = image.topic(topic).filter(|topic| topic.partition(partition).is_some());
        let topic_id = known.ok_or(MarkerError::NoPartition)?.id;
        if topic == GROUP_METADATA_TOPIC {
            drop(image);
            let ended = self.groups.end_transaction(partition, end).await;
            return ended.map_err(MarkerError::Coordinator);
        }
        let written = {
            let led = self.replicas.hosted(topic_id, partition)?;
            let is_repeated = |state| shares_fate(&image, &self.replicas, state, &led);
            let acks = if end.repeated_by.is_some_and(is_repeated) { Acks::AllUnsynced } else { Acks::All };
            let now_ms = self.brokers.cluster.record_time_ms(SystemClock.wall_ms());
            led.append_marker(end, acks, now_ms)?
        };
        drop(image);
        Ok(written.done().await?)
    }

    /// Empty if the transaction needs no receipts.
    fn seen_before(&self, image: &MetadataImage, ending: &Ending, is_doubted: bool) -> AllSeen {
        let mut all = AllSeen::new();
        if ending.transaction.version >= EPOCH_PER_TRANSACTION || !self.can_logs_diverge() {
            return all;
        }

        for (topic, id) in with_ids(image, &ending.transaction.partitions) {
            let mut seen = ending.transaction.receipts.seen(id);
            // No transaction can have followed a new decision, so the leader need not look for one.
            seen.all_since_epoch = seen.all_since_epoch.filter(|_| ending.is_resumed);
            if is_doubted {
                seen = seen.doubting(ending.transaction.producer.epoch);
                seen.doubted_since_ms = Some(ending.transaction.started_ms);
            }
            all.entry(Arc::clone(topic)).or_default().insert(id.partition, seen);
        }
        all
    }

    pub(super) fn receipts_after(&self, ending: &Ending, answers: &Answers) -> Arc<Receipts> {
        let image = self.brokers.cluster.image();
        let members = with_ids(&image, &ending.transaction.partitions);
        let answers: Vec<_> = members.map(|(_, id)| (id, answers.get(&id).copied())).collect();

        let mut receipts = Receipts::clone(&ending.transaction.receipts);
        receipts.retain_topics(|id| image.topic_by_id(id).is_some());
        receipts.add(&answers, ending.commit);
        Arc::new(receipts)
    }

    /// Ends the transaction in all these partitions. Repeats that until all have the marker, and leaves in `missing` those without.
    pub(super) async fn write_all(
        &self,
        ending: &Ending,
        is_doubted: bool,
        missing: &mut Partitions,
        answers: &mut Answers,
    ) -> Written {
        let marker = EndMarker {
            producer_id: ending.transaction.producer.id,
            producer_epoch: ending.transaction.producer.epoch,
            coordinator_epoch: ending.coordinator_epoch.load(Ordering::Acquire),
            committed: ending.commit,
        };
        let version = ending.transaction.version;
        let end = TransactionEnd {
            marker,
            version_2: version >= EPOCH_PER_TRANSACTION,
            repeated_by: Some(ending.partition),
            is_manual: false,
        };
        let mut pause = FIRST_PAUSE;
        loop {
            let image = self.brokers.cluster.image();
            let mut next = Partitions::new();
            let leaders = self.by_leader(missing, &mut next);
            let seen = &self.seen_before(&image, ending, is_doubted);
            let mut is_fenced = false;
            let written = leaders.into_iter().map(|(leader, partitions)| async move {
                if leader == self.brokers.own_id {
                    self.write_own(partitions, end, seen).await
                } else {
                    self.write_elsewhere(leader, partitions, &marker, version, seen).await
                }
            });
            // A shard that is loaded again can have the same epoch. So no request may stay on its way, and come late.
            let fates = tokio::select! {
                biased;
                fates = futures_util::future::join_all(written) => fates,
                () = until_taken_over(ending) => return Written::TakenOver,
            };
            for (topic, partition, fate) in fates.into_iter().flatten() {
                match fate {
                    Fate::Done => {}
                    Fate::Landed(landed) => {
                        answers.extend(
                            image.topic_id(&topic).map(|topic_id| (TopicIdPartition { topic_id, partition }, landed)),
                        );
                    }
                    Fate::Repeat => drop(next.entry(topic).or_default().insert(partition)),
                    Fate::Fenced => {
                        is_fenced = true;
                        next.entry(topic).or_default().insert(partition);
                    }
                }
            }
            *missing = next;
            if missing.is_empty() {
                return Written::All;
            }
            #[cfg(any(test, feature = "testing"))]
            if crate::sim::old_bugs::OldBug::ForgottenMarkers.is_back() {
                return Written::TakenOver;
            }
            self.note(ending, missing);
            if is_fenced {
                return Written::Fenced;
            }
            if pause == LONGEST_PAUSE {
                tracing::warn!(id = %ending.id, partitions = ?missing, "some partitions have not ended a transaction yet; trying again");
            }
            pause = match timeout(pause, self.other_leaders(missing, &image)).await {
                Ok(()) => FIRST_PAUSE,
                Err(_) => longer(pause),
            };
            if !ending.is_ours.load(Ordering::Acquire) {
                return Written::TakenOver;
            }
        }
    }

    /// Waits until one of the partitions has another leader than in this image.
    async fn other_leaders(&self, partitions: &Partitions, before: &MetadataImage) {
        let leader = |image: &MetadataImage, topic: &str, index| Some(image.topic(topic)?.partition(index)?.leader);
        loop {
            let now = self.brokers.cluster.image();
            if each(partitions.clone())
                .any(|(topic, index)| leader(&now, &topic, index) != leader(before, &topic, index))
            {
                return;
            }
            self.brokers.cluster.wait_applied(now.offset() + 1).await;
        }
    }

    /// The highest [`Self::known_epoch`] of all leaders.
    pub(super) async fn highest_known_epoch(&self, ending: &Ending, missing: &Partitions) -> Option<i32> {
        let known =
            self.by_leader(missing, &mut Partitions::new()).into_iter().map(|(leader, partitions)| async move {
                self.known_epoch(leader, &partitions, ending.transaction.producer.id).await
            });
        futures_util::future::join_all(known).await.into_iter().flatten().max()
    }

    /// Chooses a coordinator epoch above the one that these partitions know. Only for a coordinator that has made sure
    /// since that it is the only one.
    pub(super) async fn rise(ending: &Ending, missing: &Partitions, known: Option<i32>) {
        let own = ending.coordinator_epoch.load(Ordering::Acquire);
        if let Some(known) = known.filter(|known| *known > own) {
            // The sum grows with the leader epoch. So a marker that an earlier coordinator has sent in this way, and that comes late, is fenced.
            let epoch = known.saturating_add(own).saturating_add(1);
            tracing::warn!(id = %ending.id, partitions = ?missing, known, epoch, "partitions know a transaction coordinator that does not exist, perhaps from kafka-transactions abort; going on with a higher epoch");
            ending.coordinator_epoch.fetch_max(epoch, Ordering::AcqRel);
        }
        sleep(FIRST_PAUSE).await;
    }

    /// The highest epoch of a coordinator that these partitions have heard of for this producer.
    async fn known_epoch(&self, leader: BrokerId, partitions: &Partitions, producer_id: i64) -> Option<i32> {
        if leader == self.brokers.own_id {
            let image = self.brokers.cluster.image();
            let known = each(partitions.clone()).filter_map(|(topic, partition)| {
                let producers = self.replicas.partition(image.topic_id(&topic)?, partition)?.log().producers().ok()?;
                producers.into_iter().find(|(id, _)| *id == producer_id).map(|(_, entry)| entry.coordinator_epoch)
            });
            return known.max();
        }
        let topics = partitions.iter().map(|(topic, partitions)| {
            TopicRequest::default()
                .with_name(TopicName(StrBytes::from_string(topic.to_string())))
                .with_partition_indexes(partitions.iter().copied().collect())
        });
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let answer = self.others.describe_producers(leader, request).await?;
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let producers = partitions.flat_map(|partition| &partition.active_producers);
        producers.filter(|producer| producer.producer_id.0 == producer_id).map(|known| known.coordinator_epoch).max()
    }

    /// Leaves out partitions that do not exist any more. Those without a leader are put into `later`.
    fn by_leader(&self, partitions: &Partitions, later: &mut Partitions) -> BTreeMap<BrokerId, Partitions> {
        let image = self.brokers.cluster.image();
        let mut leaders: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
        for (topic, partitions) in partitions {
            let Some(known) = image.topic(topic) else { continue };
            for partition in partitions {
                let Some(state) = known.partition(*partition) else { continue };
                let of_leader = if state.leader < 0 { &mut *later } else { leaders.entry(state.leader).or_default() };
                of_leader.entry(Arc::clone(topic)).or_default().insert(*partition);
            }
        }
        leaders
    }

    async fn write_own(
        &self,
        partitions: Partitions,
        end: TransactionEnd,
        seen: &AllSeen,
    ) -> Vec<(Arc<str>, i32, Fate)> {
        let write = |(topic, partition): (Arc<str>, i32)| async move {
            let written = self.write_checked(&topic, partition, end, seen_in(seen, &topic, partition)).await;
            let fate = written.map_or_else(
                |error| {
                    tracing::debug!(%topic, partition, %error, "a transaction is not ended yet");
                    error.fate()
                },
                |landed| landed.map_or(Fate::Done, Fate::Landed),
            );
            (topic, partition, fate)
        };
        futures_util::future::join_all(each(partitions).map(write)).await
    }

    async fn write_elsewhere(
        &self,
        leader: BrokerId,
        partitions: Partitions,
        marker: &EndMarker,
        version: i16,
        seen: &AllSeen,
    ) -> Vec<(Arc<str>, i32, Fate)> {
        let topics = partitions.iter().map(|(topic, partitions)| {
            let mut wanted = WritableTxnMarkerTopic::default()
                .with_name(TopicName(StrBytes::from_string(topic.to_string())))
                .with_partition_indexes(partitions.iter().copied().collect());
            if let Some(seen) = seen.get(topic) {
                let own: BTreeMap<_, _> = seen.iter().filter(|(index, _)| partitions.contains(*index)).collect();
                put_tag(&mut wanted.unknown_tagged_fields, &own);
            }
            wanted
        });
        let wanted = WritableTxnMarker::default()
            .with_producer_id(ProducerId(marker.producer_id))
            .with_producer_epoch(marker.producer_epoch)
            .with_transaction_result(marker.committed)
            .with_coordinator_epoch(marker.coordinator_epoch)
            // Version 0 would pass for the marker of a person.
            .with_transaction_version(i8::try_from(version.max(1)).unwrap_or(1))
            .with_topics(topics.collect());
        let request = WriteTxnMarkersRequest::default().with_markers(vec![wanted]);
        let answered = self.others.write_markers(leader, request).await;
        let results = answered.into_iter().flat_map(|answer| answer.markers).flat_map(|marker| marker.topics);
        let mut fates: BTreeMap<(String, i32), Fate> = BTreeMap::new();
        for topic in results {
            for partition in topic.partitions {
                let fate =
                    read_tag(&partition.unknown_tagged_fields).map_or(fate_of(partition.error_code), Fate::Landed);
                fates.insert((topic.name.to_string(), partition.partition_index), fate);
            }
        }
        let found = each(partitions).map(|(topic, partition)| {
            let fate = fates.get(&(topic.to_string(), partition)).copied().unwrap_or(Fate::Repeat);
            (topic, partition, fate)
        });
        found.collect()
    }
}

/// Leaves out topics that do not exist any more.
pub(super) fn with_ids<'a>(
    image: &'a MetadataImage,
    partitions: &'a Partitions,
) -> impl Iterator<Item = (&'a Arc<str>, TopicIdPartition)> {
    let topics = partitions.iter().filter_map(move |(topic, some)| Some((topic, image.topic_id(topic)?, some)));
    topics.flat_map(|(topic, topic_id, some)| {
        some.iter().map(move |&partition| (topic, TopicIdPartition { topic_id, partition }))
    })
}

fn each(partitions: Partitions) -> impl Iterator<Item = (Arc<str>, i32)> {
    partitions
        .into_iter()
        .flat_map(|(topic, partitions)| partitions.into_iter().map(move |partition| (Arc::clone(&topic), partition)))
}
