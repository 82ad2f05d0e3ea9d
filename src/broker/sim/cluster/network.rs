//! The network between followers and leaders, and what a leader answers to a Fetch.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, PartitionData,
};
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, FetchRequest, FetchResponse};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{Process, Processes, now};
use crate::api::request::error_code::ErrorCode;
use crate::archive::{known_losses, local_starts};
use crate::client::calls::{Call, Payload};
use crate::cluster::quorum::quorum_world::Wires;
use crate::cluster::{ApiError, Cluster};
use crate::log::read::ReadRange;
use crate::replica::followers::FollowerFetch;
use crate::replica::leaders::{LeaderConnection, LeaderError, LeaderFuture, Leaders};
use crate::replica::mender::{MENDER_ID, REPORTS_LOST_OBJECT};
use crate::replica::partition::lost_commits;
use crate::replica::partition::{Location, ReplicaError};
use crate::replica::{deleted_batches, gap_causes, holes, reopening};
use crate::types::BrokerId;

/// How often a leader looks for new records.
const LOOK: Duration = Duration::from_millis(10);

/// The pause before a lost message is sent again.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// A connection ends after so many lost messages.
const MOST_LOST: usize = 50;

/// How late a leader handles the last request of a connection: up to `LATE_STEP * LATE_STEPS`.
const LATE_STEP: Duration = Duration::from_millis(50);
const LATE_STEPS: u32 = 40;

const NOTHING_TOLD: (i64, i64) = (-1, -1);

#[derive(Clone)]
pub struct Network {
    /// The follower.
    pub own: Arc<Cluster>,
    pub wires: Arc<Wires>,
    pub processes: Processes,
}

/// A follower's connection to a leader's process, with its fetch session.
struct Link {
    network: Network,
    to: BrokerId,
    process: Arc<Process>,
    resets: usize,
    session: Mutex<BTreeMap<(Uuid, i32), Fetched>>,
    /// The request without an answer, and the number of requests.
    last: Mutex<(Option<FetchRequest>, u32)>,
}

struct Fetched {
    wanted: FetchPartition,
    /// Whether the present request names the partition.
    is_named: bool,
    /// High watermark and start of the log in the last answer.
    told: (i64, i64),
}

fn ended(to: BrokerId, what: &str) -> LeaderError {
    LeaderError::Unreachable { address: format!("broker {to}"), what: what.to_owned() }
}

impl Network {
    fn from(&self) -> BrokerId {
        self.own.node_id()
    }

    async fn carry(&self, from: BrokerId, to: BrokerId) -> Result<(), LeaderError> {
        for _ in 0..MOST_LOST {
            if self.wires.carry(from, to).await {
                return Ok(());
            }
            sleep(RETRANSMISSION).await;
        }
        Err(ended(to, "no answer"))
    }

    async fn reach(&self, leader: BrokerId) -> Result<Arc<Process>, LeaderError> {
        self.carry(self.from(), leader).await?;
        let process = self.processes.lock().get(&leader).cloned().ok_or_else(|| ended(leader, "it is down"))?;
        let image = self.own.image();
        let address = image.broker(leader).and_then(|broker| broker.endpoints.first()).map(|at| &*at.host);
        if address != Some(&self.wires.address(leader)) {
            return Err(ended(leader, "nobody is at this address"));
        }
        Ok(process)
    }
}

impl Leaders for Network {
    fn connect(&self, leader: BrokerId) -> LeaderFuture<'_, Box<dyn LeaderConnection>> {
        Box::pin(async move {
            let process = self.reach(leader).await?;
            let resets = process.resets.load(Ordering::Relaxed);
            let link = Link {
                network: self.clone(),
                to: leader,
                process,
                resets,
                session: Mutex::default(),
                last: Mutex::default(),
            };
            Ok(Box::new(link) as Box<dyn LeaderConnection>)
        })
    }

    fn call(&self, leader: BrokerId, request: DescribeClusterRequest) -> LeaderFuture<'_, DescribeClusterResponse> {
        Box::pin(async move {
            let process = self.reach(leader).await?;
            let replicas = &process.replicas;
            let answer = async {
                answer_call(&request, |question| reopening::answer(replicas, question))
                    .or_else(|| answer_call(&request, |question| deleted_batches::answer(replicas, question)))
                    .or_else(|| answer_call(&request, |question| gap_causes::answer(replicas, question)))
                    .or_else(|| answer_call(&request, |question| holes::answer(replicas, question)))
                    .or_else(|| answer_call(&request, |wish| lost_commits::answer(replicas, wish)))
                    .or_else(|| answer_call(&request, |question| local_starts::answer(replicas, question)))
                    .or_else(|| answer_call(&request, |question| known_losses::answer(replicas, question)))
                    .expect("a call that followers make")
            };
            let response = process.life.run(answer).await;
            self.carry(leader, self.from()).await?;
            Ok(response)
        })
    }
}

/// As `api/nodes/calls`. `None` if the request carries another call.
fn answer_call<C: Call>(
    request: &DescribeClusterRequest,
    answer: impl FnOnce(C) -> Result<C::Answer, ApiError>,
) -> Option<DescribeClusterResponse> {
    let tag = C::TAG as i32;
    let question = serde_json::from_slice(request.unknown_tagged_fields.get(&tag)?).expect("JSON");
    let response = DescribeClusterResponse::default();
    Some(match answer(question) {
        Ok(answer) => response.with_unknown_tagged_field(tag, answer.into_payload().expect("JSON")),
        Err(_) => response.with_error_code(ResponseError::NotLeaderOrFollower.code()),
    })
}

impl LeaderConnection for Link {
    fn fetch<'a>(&'a self, request: &'a FetchRequest) -> LeaderFuture<'a, FetchResponse> {
        Box::pin(async move {
            if request.replica_state.replica_id.0 == MENDER_ID {
                return self.ask_for_offer(request).await;
            }
            {
                let mut last = self.last.lock();
                *last = (Some(request.clone()), last.1 + 1);
            }
            self.network.carry(self.network.from(), self.to).await?;
            self.process.life.run(async { self.update(request) }).await;
            let deadline = Instant::now() + Duration::from_millis(u64::try_from(request.max_wait_ms).expect("a wait"));
            let topics = loop {
                if !self.network.processes.lock().get(&self.to).is_some_and(|now| Arc::ptr_eq(now, &self.process)) {
                    return Err(ended(self.to, "its process has ended"));
                }
                if self.process.resets.load(Ordering::Relaxed) != self.resets {
                    self.last.lock().0 = None;
                    return Err(ended(self.to, "the connection was reset"));
                }
                let topics = self.process.life.run(async { self.answer(request) }).await;
                if !topics.is_empty() || Instant::now() >= deadline {
                    break topics;
                }
                sleep(LOOK).await;
            };
            self.last.lock().0 = None;
            self.network.carry(self.to, self.network.from()).await?;
            Ok(FetchResponse::default().with_session_id(1).with_responses(topics))
        })
    }
}

/// The leader may handle the last request of a connection after its end, when the follower or its next process has already sent another one by another connection.
impl Drop for Link {
    fn drop(&mut self) {
        let (Some(request), count) = std::mem::take(&mut *self.last.lock()) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let (process, from) = (Arc::clone(&self.process), self.network.from());
        runtime.spawn(async move {
            sleep(LATE_STEP * (count % LATE_STEPS)).await;
            let answer = async {
                for topic in &request.topics {
                    for wanted in &topic.partitions {
                        // Nobody gets the answer.
                        let _ = read(&process, from, &request, topic.topic_id, wanted);
                    }
                }
            };
            process.life.run(answer).await;
        });
    }
}

impl Link {
    async fn ask_for_offer(&self, request: &FetchRequest) -> Result<FetchResponse, LeaderError> {
        self.network.carry(self.network.from(), self.to).await?;
        if !self.network.processes.lock().get(&self.to).is_some_and(|now| Arc::ptr_eq(now, &self.process)) {
            return Err(ended(self.to, "its process has ended"));
        }
        let topic = &request.topics[0];
        let offered = self.process.life.run(offer(&self.process, topic.topic_id, &topic.partitions[0])).await;
        let hosted = self.process.replicas.partition(topic.topic_id, topic.partitions[0].partition);
        let refused = PartitionData::default().with_log_start_offset(hosted.map_or(-1, |one| one.start_offset()));
        let data = offered.unwrap_or_else(|error| refused.with_error_code(error.code()));
        self.network.carry(self.to, self.network.from()).await?;
        Ok(FetchResponse::default().with_responses(vec![FetchableTopicResponse::default().with_partitions(vec![data])]))
    }

    fn update(&self, request: &FetchRequest) {
        let mut session = self.session.lock();
        if request.session_id == 0 {
            session.clear();
        }
        for topic in &request.forgotten_topics_data {
            topic.partitions.iter().for_each(|partition| drop(session.remove(&(topic.topic_id, *partition))));
        }
        for topic in &request.topics {
            for wanted in &topic.partitions {
                let key = (topic.topic_id, wanted.partition);
                let told = session.get(&key).map_or(NOTHING_TOLD, |fetched| fetched.told);
                session.insert(key, Fetched { wanted: wanted.clone(), is_named: true, told });
            }
        }
    }

    /// The partitions that have something new for the follower.
    fn answer(&self, request: &FetchRequest) -> Vec<FetchableTopicResponse> {
        let mut topics = Vec::new();
        for ((topic_id, _), fetched) in self.session.lock().iter_mut() {
            // As a real leader, which does not look at partitions without news.
            if !std::mem::take(&mut fetched.is_named) && !self.has_news(*topic_id, fetched) {
                continue;
            }
            let read = read(&self.process, self.network.from(), request, *topic_id, &fetched.wanted);
            let data = read.unwrap_or_else(|error| {
                PartitionData::default().with_partition_index(fetched.wanted.partition).with_error_code(error.code())
            });
            let now = (data.high_watermark, data.log_start_offset);
            let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
            let must_answer = data.error_code != 0 || data.diverging_epoch.epoch >= 0;
            if has_records || must_answer || fetched.told != now {
                fetched.told = if must_answer { NOTHING_TOLD } else { now };
                let topic = FetchableTopicResponse::default().with_topic_id(*topic_id);
                topics.push(topic.with_partitions(vec![data]));
            }
        }
        topics
    }

    fn has_news(&self, topic_id: Uuid, fetched: &Fetched) -> bool {
        let Ok(partition) = self.process.replicas.hosted(topic_id, fetched.wanted.partition) else { return true };
        let log = partition.log();
        partition.check_leader(fetched.wanted.current_leader_epoch).is_err()
            || log.end_offset() > fetched.wanted.fetch_offset
            || (partition.high_watermark(), partition.start_offset()) != fetched.told
    }
}

/// As `api/records/fetch/mending.rs`.
async fn offer(process: &Process, topic_id: Uuid, wanted: &FetchPartition) -> Result<PartitionData, ReplicaError> {
    let partition = process.replicas.hosted(topic_id, wanted.partition)?;
    if wanted.partition_max_bytes == REPORTS_LOST_OBJECT {
        partition.suspect(wanted.fetch_offset);
        return Ok(PartitionData::default());
    }
    let offer = partition
        .offer(wanted.fetch_offset, wanted.last_fetched_epoch, wanted.current_leader_epoch, wanted.partition_max_bytes)
        .await?;
    let (epoch, end_offset) = offer.diverging.unwrap_or((-1, -1));
    let aborted = offer.transactions.iter().map(|(producer_id, first_offset)| {
        AbortedTransaction::default().with_producer_id((*producer_id).into()).with_first_offset(*first_offset)
    });
    Ok(PartitionData::default()
        .with_error_code(offer.error().map_or(0, |error| error.code()))
        .with_high_watermark(partition.high_watermark())
        .with_last_stable_offset(partition.known_stable_offset())
        .with_log_start_offset(offer.evicted_below.unwrap_or(partition.start_offset()))
        .with_diverging_epoch(EpochEndOffset::default().with_epoch(epoch).with_end_offset(end_offset))
        .with_aborted_transactions(Some(aborted.collect()))
        .with_records(Some(offer.batches.concat().into())))
}

fn read(
    process: &Process,
    from: BrokerId,
    request: &FetchRequest,
    topic_id: Uuid,
    wanted: &FetchPartition,
) -> Result<PartitionData, ReplicaError> {
    let partition = process.replicas.hosted(topic_id, wanted.partition)?;
    partition.check_leader(wanted.current_leader_epoch)?;
    let location = partition.locate(&FollowerFetch {
        replica: from,
        broker_epoch: request.replica_state.replica_epoch,
        leader_epoch: wanted.current_leader_epoch,
        fetch_offset: wanted.fetch_offset,
        last_fetched_epoch: wanted.last_fetched_epoch,
        log_start_offset: wanted.log_start_offset,
    })?;
    let log = partition.log();
    let data =
        PartitionData::default().with_partition_index(wanted.partition).with_log_start_offset(partition.start_offset());
    let mut data = data.with_high_watermark(partition.high_watermark());
    if partition.has_holes_to_announce() {
        let (producer_id, first_offset) = holes::HAS_HOLES;
        let mark = AbortedTransaction::default().with_producer_id(producer_id.into()).with_first_offset(first_offset);
        data.aborted_transactions = Some(vec![mark]);
    }
    Ok(match location {
        Location::Continues => {
            let range = ReadRange {
                from_offset: wanted.fetch_offset,
                end_offset: partition.checked_end(wanted.fetch_offset..log.end_offset()),
                max_bytes: 1000,
                at_least_one: true,
                most_bytes: 1 << 30,
            };
            let records = now(log.read(&range)).map_err(|error| partition.error_for_reader(error))?;
            if records.bytes == 0 && range.from_offset < range.end_offset && partition.config().cleanup_compact {
                return Ok(data.with_records(Some(log.empty_batch_at(range.end_offset - 1)?)));
            }
            if records.bytes > 0 {
                let mut sent_from = process.sent_from.lock();
                let lowest = sent_from.entry(wanted.partition).or_insert(i64::MAX);
                *lowest = wanted.fetch_offset.min(*lowest);
            }
            data.with_records(Some(records.pieces.concat().into()))
        }
        Location::Diverges { epoch, end_offset } => {
            let data = data.with_high_watermark(partition.known_committed_end()?);
            data.with_diverging_epoch(EpochEndOffset::default().with_epoch(epoch).with_end_offset(end_offset))
        }
        Location::Outside if partition.is_in_tier(wanted.fetch_offset) => {
            data.with_error_code(ResponseError::OffsetMovedToTieredStorage.code())
        }
        Location::Outside => {
            let error_code = ResponseError::OffsetOutOfRange.code();
            data.with_high_watermark(log.end_offset()).with_error_code(error_code)
        }
    })
}
