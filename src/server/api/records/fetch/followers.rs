//! Fetches of followers. A broker may follow ten thousand partitions of this one, and few of them change between two fetches. So a session (KIP-227) notes which have
//! changed, and a fetch looks only at those.

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use tokio::time::{Instant, timeout_at};

use super::{Job, Params, Read, Readable, find, partition_reply, reply};
use crate::api::Broker;
use crate::api::request::context::{Outcome, Reply, RequestContext};
use crate::api::request::error_code::NONE;
use crate::api::request::fetch_session::{
    FINAL_EPOCH, FetchContext, FetchPartition, INITIAL_EPOCH, INVALID_SESSION_ID,
};
use crate::log::LogError;
use crate::log::read::{ReadRange, Records};
use crate::protocol::fetch_request::FetchRequest;
use crate::protocol::fetch_response::{FetchReply, TopicReply};
use crate::replica::Partition;
use crate::replica::waiters::Changes;
use crate::types::piece::Piece;
use crate::types::{BrokerId, TopicIdPartition};

/// The sessions of all followers, one for each broker.
#[derive(Default)]
pub struct FollowerSessions {
    sessions: Mutex<HashMap<BrokerId, Arc<tokio::sync::Mutex<Session>>>>,
    last_id: AtomicI32,
}

struct Followed {
    wanted: FetchPartition,
    partition: Arc<Partition>,
    /// High watermark and start of the log, as the follower knows them.
    told: (i64, i64),
}

/// What the follower knows of a partition that was not answered yet.
const NOTHING_TOLD: (i64, i64) = (-1, -1);

struct Session {
    id: i32,
    epoch: i32,
    /// Places are used again.
    followed: Vec<Option<Followed>>,
    places: HashMap<TopicIdPartition, usize, ahash::RandomState>,
    changes: Arc<Changes>,
}

impl Drop for Session {
    fn drop(&mut self) {
        for followed in self.followed.iter().flatten() {
            followed.partition.unsubscribe(&self.changes);
        }
    }
}

impl FollowerSessions {
    /// The broker does not work any more. If it does, it begins a new session.
    pub fn end(&self, broker: BrokerId) {
        self.sessions.lock().remove(&broker);
    }

    /// The session of a request, which may be a new one.
    async fn of(&self, replica: BrokerId, request: &FetchRequest) -> Result<SessionGuard, ResponseError> {
        if matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            let is_kept = request.session_epoch == INITIAL_EPOCH;
            let id = match is_kept {
                true => (self.last_id.fetch_add(1, Ordering::Relaxed) & i32::MAX).max(1),
                false => INVALID_SESSION_ID,
            };
            let (followed, places) = (Vec::new(), HashMap::default());
            let session = Session { id, epoch: 1, followed, places, changes: Arc::default() };
            let session = Arc::new(tokio::sync::Mutex::new(session));
            if is_kept {
                self.sessions.lock().insert(replica, Arc::clone(&session));
            }
            return Ok(session.lock_owned().await);
        }
        let known = self.sessions.lock().get(&replica).cloned();
        let mut session = known.ok_or(ResponseError::FetchSessionIdNotFound)?.lock_owned().await;
        if session.id != request.session_id {
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        if session.epoch != request.session_epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        Ok(session)
    }
}

type SessionGuard = tokio::sync::OwnedMutexGuard<Session>;

impl Session {
    /// Takes over what a request says. Returns the partitions that this broker does not have.
    fn update(
        &mut self,
        broker: &Arc<Broker>,
        request: FetchRequest,
        by_id: bool,
    ) -> Vec<(FetchPartition, ResponseError)> {
        let image = broker.cluster.image();
        for name in request.forgotten {
            let topic_id = if by_id { Some(name.topic_id) } else { image.topic_id(&name.topic) };
            let id = topic_id.map(|topic_id| TopicIdPartition { topic_id, partition: name.partition });
            if let Some(place) = id.and_then(|id| self.places.remove(&id))
                && let Some(gone) = self.followed.get_mut(place).and_then(Option::take)
            {
                gone.partition.unsubscribe(&self.changes);
            }
        }
        let mut missing = Vec::new();
        for wanted in request.partitions {
            let partition = match find(broker, &image, &wanted, by_id) {
                Ok(partition) => partition,
                Err(error) => {
                    missing.push((wanted, error));
                    continue;
                }
            };
            let place = match self.places.get(&partition.id()).copied() {
                Some(place) => place,
                None => self.add(&partition),
            };
            if let Some(slot) = self.followed.get_mut(place) {
                // The replica has left this broker and come back.
                if let Some(former) = slot.take_if(|followed| !Arc::ptr_eq(&followed.partition, &partition)) {
                    former.partition.unsubscribe(&self.changes);
                    partition.subscribe(place, &self.changes);
                }
                let told = slot.as_ref().map_or(NOTHING_TOLD, |followed| followed.told);
                *slot = Some(Followed { wanted, partition, told });
            }
            self.changes.add(place);
        }
        missing
    }

    fn add(&mut self, partition: &Arc<Partition>) -> usize {
        let has_free = self.places.len() < self.followed.len();
        let free = if has_free { self.followed.iter().position(Option::is_none) } else { None };
        let place = free.unwrap_or_else(|| {
            self.followed.push(None);
            self.followed.len() - 1
        });
        self.places.insert(partition.id(), place);
        partition.subscribe(place, &self.changes);
        place
    }

    /// The partitions at these places, for a [`Job`].
    fn look_at(&self, places: &[usize]) -> (Arc<FetchContext>, Vec<Readable>) {
        let followed = places.iter().filter_map(|place| self.followed.get(*place)?.as_ref());
        let (mut partitions, mut readable) = (Vec::with_capacity(places.len()), Vec::with_capacity(places.len()));
        for one in followed {
            readable.push(Readable { place: partitions.len(), partition: Arc::clone(&one.partition) });
            partitions.push(one.wanted.clone());
        }
        (Arc::new(FetchContext::without_session(partitions)), readable)
    }
}

pub(super) async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: FetchRequest,
    params: &Params,
    replica: BrokerId,
) -> Outcome {
    let mut session = match broker.follower_sessions.of(replica, &request).await {
        Ok(session) => session,
        Err(error) => {
            return reply(context, FetchReply { error_code: error.code(), ..FetchReply::default() }, true);
        }
    };
    let deadline = Instant::now() + params.max_wait;
    let missing = session.update(broker, request, context.api_version >= super::TOPIC_ID_VERSION);
    let mut is_late = params.max_wait.is_zero();
    loop {
        let mut places = session.changes.take();
        places.retain(|place| session.followed.get(*place).is_some_and(Option::is_some));
        let (fetch, readable) = session.look_at(&places);
        let mut reads: Vec<Read> = readable.iter().map(|_| Read::default()).collect();
        let job = Job { context, fetch: &fetch, readable: &readable, params, budget: &broker.read_memory };
        let all: Vec<usize> = (0..readable.len()).collect();
        let (answer_now, memory) = job.read_some(&all, &mut reads).await;
        let has_deleted = session.has_deleted(&places, &reads);
        if answer_now || is_late || has_deleted || !missing.is_empty() {
            let mut topics = Vec::new();
            for (wanted, error) in missing {
                put(&mut topics, context, &wanted, params, Read { unresolved: true, ..Read::failed(error) });
            }
            for ((place, wanted), read) in places.into_iter().zip(&fetch.partitions).zip(reads) {
                session.answer(place, wanted, &read).then(|| put(&mut topics, context, wanted, params, read));
            }
            let session_id = session.id;
            let answer = FetchReply { error_code: NONE, session_id, topics, ..FetchReply::default() };
            return reply(context, answer, true).map(|reply| reply.map(|reply| Reply { memory, ..reply }));
        }
        drop((reads, memory));
        // Not enough yet. These are looked at again with the next change, or when the time is over.
        places.into_iter().for_each(|place| session.changes.add(place));
        is_late = timeout_at(deadline, session.changes.grown()).await.is_err();
    }
}

impl Session {
    /// Whether a log starts later than the follower knows. Somebody may wait until it has deleted the same records.
    fn has_deleted(&self, places: &[usize], reads: &[Read]) -> bool {
        let told = places.iter().map(|place| self.followed.get(*place)?.as_ref().map(|followed| followed.told.1));
        told.zip(reads).any(|(told, read)| told.is_some_and(|told| (0..read.log_start_offset).contains(&told)))
    }

    /// Notes what an answer tells the follower. Returns whether it has to contain the partition.
    fn answer(&mut self, place: usize, wanted: &FetchPartition, read: &Read) -> bool {
        let Some(followed) = self.followed.get_mut(place).and_then(Option::as_mut) else { return true };
        if read.must_answer() {
            followed.told = NOTHING_TOLD;
            return true;
        }
        if read.records.bytes == 0 && wanted.fetch_offset < read.end_offset {
            // The answer was full. The next one has these records.
            self.changes.add(place);
        }
        let now = (read.high_watermark, read.log_start_offset);
        std::mem::replace(&mut followed.told, now) != now || read.records.bytes > 0
    }
}

/// Takes a follower over offsets that compaction has left without records. Otherwise it would never reach the end of the log.
pub(super) fn gap(partition: &Partition, range: &ReadRange) -> Result<Records<Piece>, LogError> {
    let batch = partition.log().empty_batch_at(range.end_offset - 1)?;
    Ok(Records { bytes: batch.len(), pieces: vec![Piece::Memory(batch)], ..Records::default() })
}

fn put(topics: &mut Vec<TopicReply>, context: &RequestContext, wanted: &FetchPartition, params: &Params, read: Read) {
    let is_same = |topic: &TopicReply| topic.topic_id == wanted.topic_id && *topic.topic == *wanted.topic;
    if !topics.last().is_some_and(is_same) {
        let (topic, topic_id) = (Arc::clone(&wanted.topic), wanted.topic_id);
        topics.push(TopicReply { topic, topic_id, partitions: Vec::new() });
    }
    if let Some(topic) = topics.last_mut() {
        topic.partitions.push(partition_reply(context, wanted, params, read));
    }
}
