//! A consumer, as a member of a group or with manually assigned partitions. It behaves like Kafka's Java consumer with
//! the classic protocol: eager rebalancing, automatic or manual commits, prefetching.
//!
//! The caller's thread calls `poll`. A second thread does the network and the heartbeats, because the caller may block,
//! for example to print records. The caller may work on the last records until the next poll: partitions are revoked
//! only during a poll, after their positions were committed.

pub mod assignor;
pub mod chunk;
pub mod config;
mod fetcher;
mod group;
mod metadata;
mod offsets;

pub use super::offsets::{Partition, Position};
pub use chunk::Chunk;
pub use config::{ConsumerConfig, Reset};
pub use group::read_assignment;

use kafka_protocol::ResponseError;
use parking_lot::{Condvar, Mutex};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::sync::{Notify, oneshot, watch};
use uuid::Uuid;

use super::{Client, ClientError, ClientProperties, Notices, ServerError};

#[derive(Clone, Debug, Error)]
pub enum ConsumeError {
    #[error("{0}")]
    Server(ServerError),
    #[error("{0}")]
    Client(ClientError),
    #[error("Undefined offset with no reset policy for partitions: [{}-{}]", .partition.0, .partition.1)]
    NoOffset { partition: Partition },
    #[error("Fetch position {position} is out of range for partition {}-{}, and no reset policy is set", .partition.0, .partition.1)]
    OutOfRange { partition: Partition, position: i64 },
    #[error("Topic {topic} not present in metadata after {waited_ms} ms.")]
    NoTopic { topic: String, waited_ms: u128 },
}

impl ConsumeError {
    /// The name of the matching Java exception.
    pub fn class(&self) -> String {
        let name = match self {
            Self::Server(error) => return error.class(),
            Self::Client(_) => "TimeoutException",
            Self::NoOffset { .. } => return "org.apache.kafka.clients.consumer.NoOffsetForPartitionException".into(),
            Self::OutOfRange { .. } => return "org.apache.kafka.clients.consumer.OffsetOutOfRangeException".into(),
            Self::NoTopic { .. } => "TimeoutException",
        };
        format!("org.apache.kafka.common.errors.{name}")
    }
}

/// Where to start reading a manually assigned partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    Offset(i64),
    Earliest,
    Latest,
    /// From the committed offset, otherwise by `auto.offset.reset`.
    Committed,
}

#[derive(Clone, Debug)]
pub enum Subscription {
    Topics(Vec<String>),
    /// All topics that match. See [`Subscription::matching`].
    Pattern(Regex),
    /// Manually assigned partitions.
    Partitions(Vec<(Partition, StartAt)>),
}

impl Subscription {
    /// All topics whose whole name matches.
    pub fn matching(pattern: &str) -> Result<Self, regex::Error> {
        // Alone first, so that an error shows the user's own text.
        Regex::new(pattern)?;
        Regex::new(&format!("^(?:{pattern})$")).map(Self::Pattern)
    }
}

/// The result of a poll.
#[derive(Clone, Debug)]
pub enum Polled {
    Records(Chunk),
    /// New partitions of this member.
    Assigned(Vec<Partition>),
    /// Revoked partitions. With automatic commits, their positions are committed.
    Revoked(Vec<Partition>),
    /// [`Waker::wake`] was called.
    Woken,
}

/// The state of one partition.
#[derive(Clone, Debug)]
struct Reading {
    /// The next offset to fetch; `None` until it is known.
    fetch_position: Option<i64>,
    /// The leader of this epoch had all records before `fetch_position` (KIP-320).
    fetched_epoch: Option<i32>,
    start: StartAt,
    /// The position of the caller, which is committed.
    consumed: Option<Position>,
    /// The caller may still work on records of an earlier topic of this name, so its position does not count.
    is_recreated: bool,
    /// Chunks that wait for a poll.
    queued: usize,
    /// Do not fetch before this time.
    not_before: Option<Instant>,
}

/// For each partition: its leader and the leader epoch.
type Leaders = BTreeMap<i32, (i32, i32)>;

/// Positions to commit, with the ids that their topics had when they were taken.
struct Offsets {
    positions: BTreeMap<Partition, Position>,
    topic_ids: BTreeMap<String, Uuid>,
}

struct Commit {
    offsets: Offsets,
    done: oneshot::Sender<Result<(), ConsumeError>>,
}

struct State {
    reading: BTreeMap<Partition, Reading>,
    /// Counts assignments and recreated topics. Answers to earlier requests are dropped.
    assignment: u64,
    /// The partitions are about to be given up, so nothing more is fetched.
    revoking: bool,
    queue: VecDeque<Polled>,
    error: Option<ConsumeError>,
    /// The caller works on the result of the last poll.
    busy: bool,
    polled_at: Instant,
    woken: bool,
    closing: bool,
    ended: bool,
    commits: Vec<Commit>,
    topics: BTreeMap<String, Leaders>,
    /// The topics that the positions belong to, even if they are deleted. Brokers before Kafka 2.8 have no ids.
    topic_ids: BTreeMap<String, Uuid>,
    /// The metadata must be refreshed.
    stale: bool,
    trouble: Option<ClientError>,
}

struct Shared {
    config: ConsumerConfig,
    subscription: Subscription,
    state: Mutex<State>,
    /// Wakes the caller: there is something to poll.
    news: Condvar,
    /// Wakes the group task: the caller polls or wants something.
    polls: Notify,
    /// Wakes the fetching tasks.
    changes: watch::Sender<u64>,
    /// Wakes the metadata task.
    metadata: Notify,
}

pub struct Consumer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// Lets a consumer's poll return at once, for signal handlers.
#[derive(Clone)]
pub struct Waker {
    shared: Arc<Shared>,
}

impl Waker {
    pub fn wake(&self) {
        self.shared.state.lock().woken = true;
        self.shared.news.notify_all();
    }
}

impl Consumer {
    /// Starts the network thread, which joins the group and begins to read.
    ///
    /// # Errors
    /// [`ClientError::Config`]. All subscriptions except manually assigned partitions need a group id.
    pub fn start(
        properties: &ClientProperties,
        subscription: Subscription,
        notice: Option<super::Notice>,
    ) -> Result<Self, ClientError> {
        let config = ConsumerConfig::new(properties)?;
        if config.group_id.is_none() && !matches!(subscription, Subscription::Partitions(_)) {
            return Err(ClientError::Config(
                "To use the group management or offset commit APIs, you must provide a valid group.id in the consumer configuration."
                    .into(),
            ));
        }
        // Two clients, so that a heartbeat never waits behind a fetch.
        let notices = Notices::new(notice);
        let for_group = Client::new(properties)?.sharing(notices.clone());
        let for_records = Client::new(properties)?.sharing(notices);
        let mut reading = BTreeMap::new();
        if let Subscription::Partitions(partitions) = &subscription {
            for (partition, start) in partitions {
                reading.insert(partition.clone(), Reading::new(*start));
            }
        }
        let state = State {
            reading,
            assignment: 0,
            revoking: false,
            queue: VecDeque::new(),
            error: None,
            busy: false,
            polled_at: Instant::now(),
            woken: false,
            closing: false,
            ended: false,
            commits: Vec::new(),
            topics: BTreeMap::new(),
            topic_ids: BTreeMap::new(),
            stale: true,
            trouble: None,
        };
        let shared = Arc::new(Shared {
            config,
            subscription,
            state: Mutex::new(state),
            news: Condvar::new(),
            polls: Notify::new(),
            changes: watch::Sender::new(0),
            metadata: Notify::new(),
        });
        let of_thread = shared.clone();
        let thread = std::thread::Builder::new()
            .name("consumer-network".into())
            .spawn(move || run(&of_thread, for_group, for_records))
            .map_err(|error| ClientError::Config(format!("cannot start a thread for the consumer: {error}")))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    pub fn waker(&self) -> Waker {
        Waker { shared: self.shared.clone() }
    }

    /// Waits up to `timeout`. The caller must have finished the result of the last poll, as reported with
    /// [`Self::consumed`].
    pub fn poll(&self, timeout: Duration) -> Result<Option<Polled>, ConsumeError> {
        let deadline = Instant::now().checked_add(timeout);
        let mut state = self.shared.state.lock();
        state.busy = false;
        state.polled_at = Instant::now();
        self.shared.polls.notify_one();
        loop {
            if std::mem::take(&mut state.woken) {
                return Ok(Some(Polled::Woken));
            }
            if let Some(polled) = state.queue.pop_front() {
                if let Polled::Records(chunk) = &polled {
                    let key = (chunk.topic.to_string(), chunk.partition);
                    if let Some(reading) = state.reading.get_mut(&key) {
                        reading.queued = reading.queued.saturating_sub(1);
                        reading.is_recreated = false;
                    }
                    self.shared.look();
                }
                state.busy = true;
                return Ok(Some(polled));
            }
            if let Some(error) = state.error.clone() {
                return Err(error);
            }
            if state.ended {
                return Err(ConsumeError::Client(ClientError::Config(
                    "the consumer's network thread has stopped".into(),
                )));
            }
            let now = Instant::now();
            state.polled_at = now;
            match deadline {
                Some(deadline) if now >= deadline => return Ok(None),
                Some(deadline) => drop(self.shared.news.wait_for(&mut state, deadline - now)),
                None => drop(self.shared.news.wait_for(&mut state, Duration::from_secs(3600))),
            }
        }
    }

    /// Reports that the caller has processed all records below `position`.
    pub fn consumed(&self, topic: &str, partition: i32, position: Position) {
        let mut state = self.shared.state.lock();
        if let Some(reading) = state.reading.get_mut(&(topic.to_owned(), partition))
            && !reading.is_recreated
        {
            reading.consumed = Some(position);
        }
    }

    /// Commits these positions and waits for the result.
    ///
    /// # Errors
    /// The coordinator's error, or [`ConsumeError::Client`] if it cannot be reached within `default.api.timeout.ms`.
    /// A position in a topic that was deleted gets `UnknownTopicId`, also if the topic was created again.
    pub fn commit(&self, mut positions: BTreeMap<Partition, Position>) -> Result<(), ConsumeError> {
        let (done, outcome) = oneshot::channel();
        let asked_count = positions.len();

        let mut state = self.shared.state.lock();
        positions.retain(|partition, _| !state.reading.get(partition).is_some_and(|reading| reading.is_recreated));
        let has_all = positions.len() == asked_count;
        let offsets = Offsets { positions, topic_ids: state.topic_ids.clone() };
        state.commits.push(Commit { offsets, done });
        drop(state);

        self.shared.polls.notify_one();
        let ended = || ConsumeError::Client(ClientError::Config("the consumer's network thread has stopped".into()));
        outcome.blocking_recv().unwrap_or_else(|_| Err(ended()))?;
        if has_all { Ok(()) } else { Err(ConsumeError::Server(ServerError::new(ResponseError::UnknownTopicId))) }
    }

    /// Waits until every partition has a position. After that, no new record is missed.
    ///
    /// # Errors
    /// As [`Self::poll`], or [`ConsumeError::NoTopic`] after `timeout`.
    pub fn wait_for_positions(&self, timeout: Duration) -> Result<(), ConsumeError> {
        let begun_at = Instant::now();
        let mut state = self.shared.state.lock();
        loop {
            if let Some(error) = state.error.clone() {
                return Err(error);
            }
            let missing = state.reading.iter().find(|(_, reading)| reading.fetch_position.is_none());
            let Some(((topic, _), _)) = missing else { return Ok(()) };
            if begun_at.elapsed() >= timeout {
                return Err(match &state.trouble {
                    Some(trouble) => ConsumeError::Client(trouble.clone()),
                    None => ConsumeError::NoTopic { topic: topic.clone(), waited_ms: timeout.as_millis() },
                });
            }
            self.shared.news.wait_for(&mut state, Duration::from_millis(100));
        }
    }

    /// Commits (if commits are automatic), leaves the group, and stops.
    pub fn close(mut self) {
        self.end();
    }

    fn end(&mut self) {
        {
            let mut state = self.shared.state.lock();
            state.closing = true;
            state.busy = false;
        }
        self.shared.polls.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// What tests look at without a poll.
#[cfg(any(test, feature = "testing"))]
impl Consumer {
    pub fn has_lost_partitions(&self) -> bool {
        self.shared.state.lock().queue.iter().any(|polled| matches!(polled, Polled::Revoked(_)))
    }

    pub fn is_revoking(&self) -> bool {
        self.shared.state.lock().revoking
    }

    pub fn current_positions(&self) -> BTreeMap<Partition, Position> {
        self.shared.positions().positions
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.end();
    }
}

impl Reading {
    fn new(start: StartAt) -> Self {
        let fetch_position = match start {
            StartAt::Offset(offset) => Some(offset),
            _ => None,
        };
        let consumed = fetch_position.map(|offset| Position { offset, leader_epoch: -1 });
        Self { fetch_position, fetched_epoch: None, start, consumed, is_recreated: false, queued: 0, not_before: None }
    }
}

impl State {
    /// If the topic was deleted and created again, all its records are new. So its partitions are read from the start.
    fn note_topic_id(&mut self, topic: &str, id: Uuid) {
        if id.is_nil() || self.topic_ids.insert(topic.to_owned(), id).is_none_or(|known| known == id) {
            return;
        }

        self.assignment += 1;
        self.queue.retain(|polled| !matches!(polled, Polled::Records(chunk) if *chunk.topic == *topic));
        for (_, reading) in self.reading.iter_mut().filter(|((name, _), _)| name == topic) {
            // Older brokers take commits by name. They may have the old position for the new topic, so replace it.
            let consumed = Some(Position { offset: 0, leader_epoch: -1 });
            *reading = Reading { consumed, is_recreated: true, ..Reading::new(StartAt::Earliest) };
        }
    }
}

impl Shared {
    /// Queues a result for the caller.
    fn queue(&self, polled: Polled) {
        self.state.lock().queue.push_back(polled);
        self.news.notify_all();
    }

    /// Wakes the fetching tasks.
    fn look(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Stops the consumer with an error.
    fn fail(&self, error: ConsumeError) {
        self.state.lock().error.get_or_insert(error);
        self.news.notify_all();
    }

    fn is_closing(&self) -> bool {
        self.state.lock().closing
    }

    /// Requests a refresh of the metadata.
    fn want_metadata(&self) {
        self.state.lock().stale = true;
        self.metadata.notify_one();
    }

    /// The positions to commit.
    fn positions(&self) -> Offsets {
        let state = self.state.lock();
        let known = |(partition, reading): (&Partition, &Reading)| Some((partition.clone(), reading.consumed?));
        Offsets { positions: state.reading.iter().filter_map(known).collect(), topic_ids: state.topic_ids.clone() }
    }

    /// The topics that are subscribed by name.
    fn named_topics(&self) -> Option<BTreeSet<String>> {
        match &self.subscription {
            Subscription::Topics(topics) => Some(topics.iter().cloned().collect()),
            Subscription::Partitions(partitions) => {
                Some(partitions.iter().map(|((topic, _), _)| topic.clone()).collect())
            }
            Subscription::Pattern(_) => None,
        }
    }
}

fn run(shared: &Arc<Shared>, for_group: Client, for_records: Client) {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            let for_records = Arc::new(for_records);
            let metadata = tokio::spawn(metadata::follow(shared.clone(), for_records.clone()));
            let fetching = tokio::spawn(fetcher::run(shared.clone(), for_records.clone()));
            let positions = tokio::spawn(offsets::find_positions(shared.clone(), for_records));
            group::Member::new(shared.clone(), for_group).run().await;
            [metadata, fetching, positions].iter().for_each(tokio::task::JoinHandle::abort);
        }),
        Err(error) => {
            let why = format!("cannot start the consumer's network: {error}");
            shared.fail(ConsumeError::Client(ClientError::Config(why)));
        }
    }
    shared.state.lock().ended = true;
    shared.news.notify_all();
}
