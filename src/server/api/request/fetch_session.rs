//! Fetch sessions (KIP-227): a consumer sends its partitions once. After that, requests and responses contain only
//! changes.
//!
//! The cache has a limited size and evicts sessions by Kafka's rules (`FetchSessionCacheShard`).

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use uuid::Uuid;

pub use crate::protocol::fetch_request::{FetchPartition, PartitionName};

/// No session.
pub const INVALID_SESSION_ID: i32 = 0;
/// The epoch of a request that starts a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The epoch of a request that closes its session and does not want another one.
pub const FINAL_EPOCH: i32 = -1;

/// The memory that a partition takes in a session, roughly.
fn kept_bytes(wanted: &FetchPartition) -> usize {
    size_of::<Entry>() + 2 * size_of::<PartitionName>() + wanted.topic.len()
}

/// What the client knows about a partition. A response contains the partition only if this changes or there are
/// records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SentState {
    high_watermark: i64,
    log_start_offset: i64,
}

/// As Kafka's `CachedPartition` before its first response.
const NOTHING_SENT: SentState = SentState { high_watermark: -1, log_start_offset: -1 };

impl FetchContext {
    pub fn without_session(partitions: Vec<FetchPartition>) -> Self {
        Self { partitions, kind: Kind::Sessionless }
    }

    /// The session that the request belongs to. It has none before its first response with partitions.
    pub fn session_id(&self) -> i32 {
        match self.kind {
            Kind::Incremental { session_id, .. } => session_id,
            Kind::Sessionless | Kind::Full { .. } => INVALID_SESSION_ID,
        }
    }
}

/// The parts of a partition's response that a session depends on.
#[derive(Clone, Copy, Debug)]
pub struct Answered {
    pub high_watermark: i64,
    pub log_start_offset: i64,
    pub has_records: bool,
    pub is_error: bool,
    pub has_diverging_epoch: bool,
    /// The client should read from another replica.
    pub has_preferred_replica: bool,
}

impl Answered {
    /// Whether the client must get the partition in any case.
    fn is_news(&self) -> bool {
        self.has_records || self.is_error || self.has_diverging_epoch || self.has_preferred_replica
    }
}

#[derive(Debug)]
struct Entry {
    wanted: FetchPartition,
    sent: SentState,
}

#[derive(Debug)]
struct Session {
    id: i32,
    epoch: i32,
    uses_topic_ids: bool,
    created: Instant,
    last_used: Instant,
    /// The memory of partitions that did not exist when they were added.
    unknown_bytes: usize,
    /// In the order of fetching. A partition that returned records moves to the end, so that each gets its turn.
    entries: Vec<Entry>,
    places: HashMap<PartitionName, usize, ahash::RandomState>,
}

/// The partitions that a request wants, and the kind of response.
#[derive(Debug)]
pub struct FetchContext {
    pub partitions: Vec<FetchPartition>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    /// All partitions. The response starts a session if there is room.
    Full {
        uses_topic_ids: bool,
        unknown_bytes: usize,
    },
    /// The response contains only changes.
    Incremental {
        session_id: i32,
        epoch: i32,
    },
}

/// Why the whole request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionError {
    IdNotFound,
    InvalidEpoch,
    TopicIdMismatch,
}

/// A request's session fields.
#[derive(Clone, Copy, Debug)]
pub struct SessionRequest {
    pub session_id: i32,
    pub epoch: i32,
    /// Set from v13 on.
    pub uses_topic_ids: bool,
}

/// All sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    /// `max.incremental.fetch.session.cache.slots`
    slots: usize,
    /// A session that was used within this time is not evicted for a larger one (2 minutes).
    eviction: Duration,
    sessions: Mutex<HashMap<i32, Session, ahash::RandomState>>,
    evictions: AtomicU64,
}

/// A constant in Kafka, too (`ServerConfigs`).
const EVICTION: Duration = Duration::from_secs(120);

/// The most memory of a session for partitions that did not exist when they were added. It must keep them, because a consumer
/// names a partition only once and then expects its records as soon as it exists. Kafka has no limit here. Clients accept that
/// a session ends at any time.
const MAX_UNKNOWN_BYTES: usize = 64 * 1024;

impl FetchSessions {
    pub fn new(slots: usize) -> Self {
        Self { slots, eviction: EVICTION, sessions: Mutex::default(), evictions: AtomicU64::new(0) }
    }

    pub fn len(&self) -> usize {
        self.sessions.lock().len()
    }

    /// The number of partitions in all sessions.
    pub fn partitions(&self) -> usize {
        self.sessions.lock().values().map(|session| session.entries.len()).sum()
    }

    /// The number of sessions evicted to make room for others.
    pub fn evictions(&self) -> u64 {
        self.evictions.load(Ordering::Relaxed)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Decides which partitions a request wants (`FetchManager.newContext`). `exists` says whether the metadata has a partition.
    pub fn begin(
        &self,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[PartitionName],
        exists: impl Fn(&FetchPartition) -> bool,
    ) -> Result<FetchContext, SessionError> {
        let SessionRequest { session_id, epoch, uses_topic_ids } = request;
        let mut sessions = self.sessions.lock();
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            let partitions = distinct(partitions);
            sessions.remove(&session_id);
            if epoch == FINAL_EPOCH {
                return Ok(FetchContext { partitions, kind: Kind::Sessionless });
            }
            let unknown = partitions.iter().filter(|wanted| !exists(wanted));
            let unknown_bytes: usize = unknown.map(kept_bytes).sum();
            let kind = match unknown_bytes {
                0..=MAX_UNKNOWN_BYTES => Kind::Full { uses_topic_ids, unknown_bytes },
                _ => Kind::Sessionless,
            };
            return Ok(FetchContext { partitions, kind });
        }
        let session = sessions.get_mut(&session_id).ok_or(SessionError::IdNotFound)?;
        if session.epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.uses_topic_ids != uses_topic_ids {
            return Err(SessionError::TopicIdMismatch);
        }
        session.update(&partitions, forgotten, exists);
        let partitions = session.entries.iter().map(|entry| entry.wanted.clone()).collect();
        if session.entries.is_empty() || session.unknown_bytes > MAX_UNKNOWN_BYTES {
            // Session id 0 in the response tells the client that the session has ended.
            sessions.remove(&session_id);
            return Ok(FetchContext { partitions, kind: Kind::Sessionless });
        }
        session.last_used = Instant::now();
        session.epoch = next_epoch(session.epoch);
        Ok(FetchContext { partitions, kind: Kind::Incremental { session_id, epoch: session.epoch } })
    }

    /// Completes a response: its session id, and for each partition of the context whether the response contains it.
    pub fn finish(&self, context: &FetchContext, answered: &[Answered]) -> (i32, Vec<bool>) {
        match context.kind {
            Kind::Sessionless => (INVALID_SESSION_ID, vec![true; answered.len()]),
            Kind::Full { uses_topic_ids, unknown_bytes } => {
                (self.create(context, answered, uses_topic_ids, unknown_bytes), vec![true; answered.len()])
            }
            Kind::Incremental { session_id, epoch } => {
                let mut sessions = self.sessions.lock();
                // A later request of the same session may have overtaken this one or evicted the session. Then the
                // response contains everything, which is always correct.
                match sessions.get_mut(&session_id).filter(|session| session.epoch == epoch) {
                    Some(session) => (session_id, session.settle(answered)),
                    None => (session_id, vec![true; answered.len()]),
                }
            }
        }
    }

    fn create(&self, context: &FetchContext, answered: &[Answered], uses_topic_ids: bool, unknown_bytes: usize) -> i32 {
        let mut sessions = self.sessions.lock();
        let now = Instant::now();
        if sessions.len() >= self.slots {
            if !evict(&mut sessions, context.partitions.len(), self.eviction, now) {
                return INVALID_SESSION_ID;
            }
            self.evictions.fetch_add(1, Ordering::Relaxed);
        }
        let mut id = random_id();
        while sessions.contains_key(&id) {
            id = random_id();
        }
        let mut session = Session {
            id,
            epoch: next_epoch(INITIAL_EPOCH),
            uses_topic_ids,
            created: now,
            last_used: now,
            unknown_bytes,
            entries: Vec::with_capacity(context.partitions.len()),
            places: HashMap::default(),
        };
        for (wanted, answered) in context.partitions.iter().zip(answered) {
            session.places.insert(wanted.name(), session.entries.len());
            session.entries.push(Entry { wanted: wanted.clone(), sent: sent_state(answered) });
        }
        debug_assert_eq!(session.id, id);
        sessions.insert(id, session);
        id
    }
}

/// A partition that appears twice keeps its first position and its last values.
fn distinct(partitions: Vec<FetchPartition>) -> Vec<FetchPartition> {
    let mut places: HashMap<PartitionName, usize, ahash::RandomState> =
        HashMap::with_capacity_and_hasher(partitions.len(), ahash::RandomState::default());
    let mut kept: Vec<FetchPartition> = Vec::with_capacity(partitions.len());
    for wanted in partitions {
        match places.get(&wanted.name()).and_then(|place| kept.get_mut(*place)) {
            Some(earlier) => *earlier = wanted,
            None => {
                places.insert(wanted.name(), kept.len());
                kept.push(wanted);
            }
        }
    }
    kept
}

impl Session {
    fn update(
        &mut self,
        partitions: &[FetchPartition],
        forgotten: &[PartitionName],
        exists: impl Fn(&FetchPartition) -> bool,
    ) {
        for wanted in partitions {
            match self.places.get(&wanted.name()).and_then(|place| self.entries.get_mut(*place)) {
                Some(entry) => entry.wanted = wanted.clone(),
                None => {
                    if !exists(wanted) {
                        self.unknown_bytes += kept_bytes(wanted);
                    }
                    self.places.insert(wanted.name(), self.entries.len());
                    self.entries.push(Entry { wanted: wanted.clone(), sent: NOTHING_SENT });
                }
            }
        }
        if !forgotten.is_empty() {
            let gone: Vec<usize> = forgotten.iter().filter_map(|name| self.places.get(name).copied()).collect();
            let mut place = 0;
            self.entries.retain(|_| {
                place += 1;
                !gone.contains(&(place - 1))
            });
            self.index();
        }
    }

    /// `answered` is in the order of the entries: they have not changed since the request began.
    fn settle(&mut self, answered: &[Answered]) -> Vec<bool> {
        debug_assert_eq!(answered.len(), self.entries.len());
        let is_included = |(entry, answer): (&mut Entry, &Answered)| {
            let now = sent_state(answer);
            std::mem::replace(&mut entry.sent, now) != now || answer.is_news()
        };
        let included = self.entries.iter_mut().zip(answered).map(is_included).collect();
        let gave_records: Vec<usize> =
            (0..).zip(answered).filter(|(_, one)| one.has_records).map(|(at, _)| at).collect();
        if !gave_records.is_empty() && gave_records.len() < self.entries.len() {
            self.move_to_end(&gave_records);
        }
        included
    }

    /// `moved` are places in rising order.
    fn move_to_end(&mut self, moved: &[usize]) {
        let mut places = 0..;
        let is_moved = |_: &mut Entry| places.next().is_some_and(|place| moved.binary_search(&place).is_ok());
        let mut last: Vec<Entry> = self.entries.extract_if(.., is_moved).collect();
        let others = self.entries.len();
        self.entries.append(&mut last);
        for place in self.places.values_mut() {
            *place = moved.binary_search(place).map_or_else(|moved_before| *place - moved_before, |rank| others + rank);
        }
    }

    fn index(&mut self) {
        self.places = self.entries.iter().enumerate().map(|(place, entry)| (entry.wanted.name(), place)).collect();
    }
}

/// After an error, the next response must contain the partition in any case.
fn sent_state(answered: &Answered) -> SentState {
    if answered.is_error {
        return NOTHING_SENT;
    }
    SentState { high_watermark: answered.high_watermark, log_start_offset: answered.log_start_offset }
}

/// Frees a slot: the session that has been unused for longest if it is stale, otherwise the smallest one if it is old
/// enough and smaller than the new one.
fn evict(
    sessions: &mut HashMap<i32, Session, ahash::RandomState>,
    new_size: usize,
    eviction: Duration,
    now: Instant,
) -> bool {
    let stale = sessions.values().min_by_key(|session| session.last_used);
    if let Some(id) = stale.filter(|s| now.duration_since(s.last_used) > eviction).map(|s| s.id) {
        return sessions.remove(&id).is_some();
    }
    let evictable = sessions.values().filter(|session| now.duration_since(session.created) > eviction);
    let smallest = evictable.min_by_key(|session| session.entries.len());
    match smallest.filter(|session| session.entries.len() < new_size).map(|session| session.id) {
        Some(id) => sessions.remove(&id).is_some(),
        None => false,
    }
}

fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

/// A random positive id, so that clients do not use each other's sessions by mistake.
fn random_id() -> i32 {
    let bits = Uuid::new_v4().as_u128() as u32 & 0x7fff_ffff;
    i32::try_from(bits).unwrap_or(1).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wants(partition: i32, fetch_offset: i64) -> FetchPartition {
        FetchPartition {
            topic_id: Uuid::nil(),
            topic: "t".into(),
            partition,
            fetch_offset,
            max_bytes: 100,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
        }
    }

    fn quiet(high_watermark: i64) -> Answered {
        Answered {
            high_watermark,
            log_start_offset: 0,
            has_records: false,
            is_error: false,
            has_diverging_epoch: false,
            has_preferred_replica: false,
        }
    }

    fn request(session_id: i32, epoch: i32) -> SessionRequest {
        SessionRequest { session_id, epoch, uses_topic_ids: false }
    }

    /// A request for partitions that exist.
    fn begin(
        sessions: &FetchSessions,
        request: SessionRequest,
        partitions: Vec<FetchPartition>,
        forgotten: &[PartitionName],
    ) -> Result<FetchContext, SessionError> {
        sessions.begin(request, partitions, forgotten, |_| true)
    }

    fn begun(sessions: &FetchSessions) -> i32 {
        let context = begin(sessions, request(0, INITIAL_EPOCH), vec![wants(0, 0), wants(1, 0)], &[]).expect("full");
        let (id, included) = sessions.finish(&context, &[quiet(5), quiet(6)]);
        assert_eq!(included, vec![true, true]);
        id
    }

    #[test]
    fn an_incremental_fetch_returns_only_changes() {
        let sessions = FetchSessions::new(10);
        let id = begun(&sessions);
        assert_ne!(id, INVALID_SESSION_ID);
        let context = begin(&sessions, request(id, 1), vec![], &[]).expect("incremental");
        assert_eq!(context.partitions.len(), 2);
        assert_eq!(sessions.finish(&context, &[quiet(5), quiet(7)]), (id, vec![false, true]));
        let context = begin(&sessions, request(id, 2), vec![wants(1, 7)], &[wants(0, 0).name()]).expect("incremental");
        assert_eq!(context.partitions, vec![wants(1, 7)]);
    }

    #[test]
    fn each_kind_of_news_is_returned() {
        let news: [fn(&mut Answered); 6] = [
            |answered| answered.has_records = true,
            |answered| answered.is_error = true,
            |answered| answered.has_diverging_epoch = true,
            |answered| answered.has_preferred_replica = true,
            |answered| answered.high_watermark += 1,
            |answered| answered.log_start_offset += 1,
        ];
        for (kind, change) in news.into_iter().enumerate() {
            let sessions = FetchSessions::new(10);
            let id = begun(&sessions);
            let context = begin(&sessions, request(id, 1), vec![], &[]).expect("incremental");
            let mut answered = quiet(6);
            change(&mut answered);
            assert_eq!(sessions.finish(&context, &[quiet(5), answered]), (id, vec![false, true]), "kind {kind}");
        }
    }

    #[test]
    fn epochs_and_ids_are_checked() {
        let sessions = FetchSessions::new(10);
        let id = begun(&sessions);
        let wrong = |request| begin(&sessions, request, vec![], &[]).map(|_| ()).expect_err("refused");
        assert_eq!(wrong(request(id, 2)), SessionError::InvalidEpoch);
        assert_eq!(wrong(request(id.wrapping_add(1), 1)), SessionError::IdNotFound);
        assert_eq!(wrong(SessionRequest { uses_topic_ids: true, ..request(id, 1) }), SessionError::TopicIdMismatch);
    }

    #[test]
    fn a_session_without_partitions_and_one_that_is_closed_end() {
        let sessions = FetchSessions::new(10);
        let id = begun(&sessions);
        let all = [wants(0, 0).name(), wants(1, 0).name()];
        let context = begin(&sessions, request(id, 1), vec![], &all).expect("sessionless");
        assert_eq!(sessions.finish(&context, &[]), (INVALID_SESSION_ID, vec![]));
        let id = begun(&sessions);
        assert!(begin(&sessions, request(id, FINAL_EPOCH), vec![], &[]).is_ok());
        assert!(sessions.is_empty());
    }

    #[test]
    fn a_new_offset_reaches_its_partition_after_the_order_has_changed() {
        let sessions = FetchSessions::new(10);
        let all = |offset: i64| (0..5).map(|partition| wants(partition, offset + i64::from(partition))).collect();
        let context = begin(&sessions, request(0, INITIAL_EPOCH), all(0), &[]).expect("full");
        let (id, _) = sessions.finish(&context, &[quiet(5); 5]);
        let context = begin(&sessions, request(id, 1), vec![], &[]).expect("incremental");
        let gave = Answered { has_records: true, ..quiet(9) };
        sessions.finish(&context, &[quiet(5), gave, quiet(5), gave, quiet(5)]);
        let context = begin(&sessions, request(id, 2), all(100), &[]).expect("incremental");
        assert_eq!(context.partitions, [0, 2, 4, 1, 3].map(|partition| wants(partition, 100 + i64::from(partition))));
    }

    #[test]
    fn partitions_that_gave_records_go_last() {
        let sessions = FetchSessions::new(10);
        let id = begun(&sessions);
        let context = begin(&sessions, request(id, 1), vec![], &[]).expect("incremental");
        sessions.finish(&context, &[Answered { has_records: true, ..quiet(9) }, quiet(6)]);
        let context = begin(&sessions, request(id, 2), vec![], &[]).expect("incremental");
        assert_eq!(context.partitions.iter().map(|p| p.partition).collect::<Vec<_>>(), vec![1, 0]);
    }

    #[test]
    fn a_full_cache_gives_no_session_to_a_newcomer_while_all_are_fresh() {
        let sessions = FetchSessions::new(1);
        let first = begun(&sessions);
        assert_eq!(begun(&sessions), INVALID_SESSION_ID);
        assert!(begin(&sessions, request(first, 1), vec![], &[]).is_ok());
        let mut impatient = FetchSessions::new(1);
        impatient.eviction = Duration::ZERO;
        begun(&impatient);
        std::thread::sleep(Duration::from_millis(2));
        assert_ne!(begun(&impatient), INVALID_SESSION_ID);
    }
    #[test]
    fn a_session_keeps_some_partitions_that_do_not_exist_and_ends_with_too_many() {
        let sessions = FetchSessions::new(10);
        let id = begun(&sessions);
        let unknown = |count: i32| (10..10 + count).map(|partition| wants(partition, 0)).collect::<Vec<_>>();
        let add = |id, epoch, partitions| {
            let context = sessions.begin(request(id, epoch), partitions, &[], |wanted| wanted.partition < 10);
            let context = context.expect("taken");
            let answered = vec![quiet(0); context.partitions.len()];
            (context.partitions.len(), sessions.finish(&context, &answered).0)
        };
        assert_eq!(add(id, 1, unknown(50)), (52, id));
        assert_eq!(add(id, 2, vec![]), (52, id), "they are still asked for");
        assert_eq!(add(id, 3, unknown(1000)), (1002, INVALID_SESSION_ID));
        assert_eq!(begin(&sessions, request(id, 4), vec![], &[]).err(), Some(SessionError::IdNotFound));
        assert_eq!(add(0, INITIAL_EPOCH, unknown(1000)), (1000, INVALID_SESSION_ID));
        assert!(sessions.is_empty());
        assert_ne!(add(0, INITIAL_EPOCH, unknown(50)).1, INVALID_SESSION_ID);
    }
}
