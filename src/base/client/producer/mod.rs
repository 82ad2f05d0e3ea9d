//! A producer that behaves like Kafka's Java producer: batching with linger, compression, idempotence, and retries that
//! keep the order.
//!
//! The caller's thread calls `send`, which blocks only for memory and for a topic's metadata (`max.block.ms`). A second
//! thread does the network, because the caller may block, for example to wait for input. Every record gets exactly one
//! result, after the broker has answered (except with `acks=0`).

pub mod batches;
pub mod config;
pub mod partitioner;
mod sender;
mod transactions;

pub use batches::NewRecord;
pub use config::ProducerConfig;

use ahash::{AHashMap, AHashSet};
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::sync::Notify;

use super::{ClientError, ClientProperties, ServerError};
use batches::{Batches, ProducerIdentity};
use partitioner::Sticky;
use transactions::Transaction;

/// The messages are those of Kafka's Java producer.
#[derive(Clone, Debug, Error)]
pub enum SendError {
    #[error("Topic {topic} not present in metadata after {waited_ms} ms.")]
    NoMetadata { topic: String, waited_ms: u128 },
    #[error(
        "Partition {partition} of topic {topic} with partition count {count} is not present in metadata after {waited_ms} ms."
    )]
    NoPartition { topic: String, partition: i32, count: usize, waited_ms: u128 },
    #[error(
        "The message is {bytes} bytes when serialized which is larger than {most}, which is the value of the {key} configuration."
    )]
    TooLarge { bytes: usize, most: usize, key: &'static str },
    #[error(
        "Failed to allocate {bytes} bytes within the configured max blocking time {waited_ms} ms. Total memory: {total} bytes. Available memory: {free} bytes."
    )]
    NoMemory { bytes: usize, total: usize, free: usize, waited_ms: u128 },
    #[error("Expiring {records} record(s) for {topic}-{partition}:{age_ms} ms has passed since batch creation{last}")]
    Expired { topic: String, partition: i32, records: usize, age_ms: u128, last: String },
    #[error("{0}")]
    Server(ServerError),
    #[error("{0}")]
    Client(ClientError),
    #[error("Producer closed while send in progress")]
    Closed,
}

impl SendError {
    /// The name of the matching Java exception.
    pub fn class(&self) -> String {
        let name = match self {
            Self::Server(error) => return error.class(),
            Self::TooLarge { .. } => "RecordTooLargeException",
            Self::NoMemory { .. } => return "org.apache.kafka.clients.producer.BufferExhaustedException".into(),
            Self::NoMetadata { .. } | Self::NoPartition { .. } | Self::Expired { .. } => "TimeoutException",
            Self::Client(_) => "NetworkException",
            Self::Closed => return "org.apache.kafka.common.KafkaException".into(),
        };
        format!("org.apache.kafka.common.errors.{name}")
    }
}

/// Where a record was stored.
#[derive(Clone, Debug)]
pub struct Placed {
    pub topic: Arc<str>,
    pub partition: i32,
    /// -1 with `acks=0`.
    pub offset: i64,
}

/// Called for each record on the network thread, in the order of each partition.
pub type OnDone<T> = Box<dyn FnMut(T, Result<Placed, &SendError>) + Send>;

struct Topic {
    /// The leader of each partition; negative if there is none.
    leaders: Vec<i32>,
    sticky: Sticky,
}

/// The state of the sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Numbering {
    /// Not idempotent.
    Off,
    /// The producer needs a new identity. It asks for one when nothing is in flight. Until then, only batches with an
    /// unknown outcome are resent, under their old numbers.
    Wanted(Option<ProducerIdentity>),
    By(ProducerIdentity),
}

struct State<T> {
    batches: Batches<T>,
    topics: AHashMap<Arc<str>, Topic>,
    /// Topics whose leaders are unknown.
    wanted: AHashSet<Arc<str>>,
    /// Errors of topics for which a retry does not help.
    refused: AHashMap<Arc<str>, ServerError>,
    numbering: Numbering,
    transaction: Transaction,
    /// The number of callers that wait in `flush`.
    flushing: usize,
    /// Batches that have a result which the caller has not got yet.
    unreported: usize,
    closing: bool,
    /// The network thread has stopped.
    ended: bool,
    /// Why nothing can be sent any more.
    fatal: Option<SendError>,
    /// The last network error, to explain a timeout.
    trouble: Option<ClientError>,
    /// Brokers that cannot be reached, with the reason.
    unreachable: AHashMap<i32, ClientError>,
}

struct Shared<T> {
    config: ProducerConfig,
    state: Mutex<State<T>>,
    /// Notifies callers: memory is free, metadata arrived, or everything is sent.
    changed: Condvar,
    /// Wakes the sender.
    wake: Notify,
}

pub struct Producer<T> {
    shared: Arc<Shared<T>>,
    thread: Option<JoinHandle<()>>,
}

/// The maximum time of one wait, so that a lost wake-up does not matter.
const WAIT_STEP: Duration = Duration::from_millis(500);

impl<T: Send + 'static> Producer<T> {
    /// Starts the network thread. It calls `on_done` once per record that [`Self::send`] accepted, and `notice` once
    /// per address that cannot be reached.
    ///
    /// # Errors
    /// [`ClientError::Config`], also if there is a `transactional.id`: nobody would commit the records.
    pub fn start(
        properties: &ClientProperties,
        on_done: OnDone<T>,
        notice: Option<super::Notice>,
    ) -> Result<Self, ClientError> {
        match properties.get("transactional.id") {
            Some(id) => Err(ClientError::Config(format!(
                "transactional.id={id}: this tool does not commit transactions. Remove this setting"
            ))),
            None => Self::start_with_transactions(properties, on_done, notice),
        }
    }

    /// As [`Self::start`]. With a `transactional.id`, the caller commits ([`Self::commit`]).
    pub fn start_with_transactions(
        properties: &ClientProperties,
        on_done: OnDone<T>,
        notice: Option<super::Notice>,
    ) -> Result<Self, ClientError> {
        let config = ProducerConfig::new(properties)?;
        let client = super::Client::new(properties)?.sharing(super::Notices::new(notice));
        let state = State {
            batches: Batches::new(config.rules),
            topics: AHashMap::new(),
            wanted: AHashSet::new(),
            refused: AHashMap::new(),
            numbering: if config.idempotent { Numbering::Wanted(None) } else { Numbering::Off },
            transaction: Transaction::default(),
            flushing: 0,
            unreported: 0,
            closing: false,
            ended: false,
            fatal: None,
            trouble: None,
            unreachable: AHashMap::new(),
        };
        let shared =
            Arc::new(Shared { config, state: Mutex::new(state), changed: Condvar::new(), wake: Notify::new() });
        let of_thread = shared.clone();
        let thread = std::thread::Builder::new()
            .name("producer-network".into())
            .spawn(move || sender::run(of_thread, client, on_done))
            .map_err(|error| ClientError::Config(format!("cannot start a thread for the producer: {error}")))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Adds a record. Without a partition, its key or a random choice decides. `on_done` gets `tag` back.
    ///
    /// # Errors
    /// If the record was not accepted. Then `on_done` is not called for it.
    pub fn send(&self, topic: &str, partition: Option<i32>, record: &NewRecord<'_>, tag: T) -> Result<(), SendError> {
        let config = &self.shared.config;
        let bytes = record.size_bound();
        let too_large = |most, key| SendError::TooLarge { bytes, most, key };
        if bytes > config.max_request_bytes {
            return Err(too_large(config.max_request_bytes, "max.request.size"));
        }
        if bytes > config.buffer_bytes {
            return Err(too_large(config.buffer_bytes, "buffer.memory"));
        }
        let begun_at = Instant::now();
        let mut state = self.shared.state.lock();
        let partition = loop {
            state.check_open()?;
            match state.partition(topic, partition, record, config) {
                Ok(Some(found)) => break found,
                Ok(None) => {}
                Err(error) => return Err(error),
            }
            let waited = begun_at.elapsed();
            if waited >= config.max_block {
                return Err(state.no_metadata(topic, partition, config.max_block.as_millis()));
            }
            if state.wanted.insert(Arc::from(topic)) {
                self.shared.wake.notify_one();
            }
            self.shared.changed.wait_for(&mut state, WAIT_STEP.min(config.max_block - waited));
        };
        while state.batches.charged_bytes() + bytes > config.buffer_bytes {
            state.check_open()?;
            let waited = begun_at.elapsed();
            if waited >= config.max_block {
                let free = config.buffer_bytes.saturating_sub(state.batches.charged_bytes());
                let waited_ms = config.max_block.as_millis();
                return Err(SendError::NoMemory { bytes, total: config.buffer_bytes, free, waited_ms });
            }
            self.shared.wake.notify_one();
            self.shared.changed.wait_for(&mut state, WAIT_STEP.min(config.max_block - waited));
        }
        let added = state
            .batches
            .add(topic, partition, record, tag, Instant::now())
            .map_err(|error| SendError::Client(ClientError::Config(format!("cannot create a batch: {error}"))))?;
        drop(state);
        if added.look {
            self.shared.wake.notify_one();
        }
        Ok(())
    }

    /// Waits until every accepted record has its result.
    pub fn flush(&self) {
        let mut state = self.shared.state.lock();
        state.flushing += 1;
        self.shared.wake.notify_one();
        while (!state.batches.is_idle() || state.unreported > 0) && !state.ended {
            self.shared.changed.wait_for(&mut state, WAIT_STEP);
        }
        state.flushing -= 1;
    }

    /// With a `transactional.id`: sends all remaining records and commits them. The next record begins another
    /// transaction. Without a commit, [`Self::close`] aborts the transaction.
    ///
    /// # Errors
    /// If a record or the commit has failed. Then the producer can send nothing more.
    pub fn commit(&self) -> Result<(), SendError> {
        let mut state = self.shared.state.lock();
        state.flushing += 1;
        state.transaction.is_committing = true;
        self.shared.wake.notify_one();
        while state.transaction.is_committing && state.fatal.is_none() && !state.ended {
            self.shared.changed.wait_for(&mut state, WAIT_STEP);
        }
        state.flushing -= 1;
        state.check_open()
    }

    /// Sends all remaining records and stops.
    pub fn close(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.shared.state.lock().closing = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic was printed already.
            let _ = thread.join();
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl<T> Producer<T> {
    pub fn wake_network(&self) {
        self.shared.wake.notify_one();
    }
}

impl<T> Drop for Producer<T> {
    fn drop(&mut self) {
        self.shared.state.lock().closing = true;
        self.shared.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl<T> State<T> {
    fn check_open(&self) -> Result<(), SendError> {
        match (&self.fatal, self.ended || self.closing) {
            (Some(fatal), _) => Err(fatal.clone()),
            (None, true) => Err(SendError::Closed),
            (None, false) => Ok(()),
        }
    }

    /// The partition for a record. `None` if the topic's metadata is not known yet.
    fn partition(
        &mut self,
        topic: &str,
        asked: Option<i32>,
        record: &NewRecord<'_>,
        config: &ProducerConfig,
    ) -> Result<Option<i32>, SendError> {
        if let Some(refused) = self.refused.remove(topic) {
            return Err(SendError::Server(refused));
        }
        let Some(known) = self.topics.get_mut(topic) else { return Ok(None) };
        let count = known.leaders.len();
        if let Some(asked) = asked {
            return Ok(usize::try_from(asked).is_ok_and(|asked| asked < count).then_some(asked));
        }
        if count == 0 {
            return Ok(None);
        }
        let chosen = match record.key {
            Some(key) => partitioner::of_key(key, count),
            None => known.sticky.next(count, record.size_bound(), config.rules.batch_bytes),
        };
        Ok(i32::try_from(chosen).ok())
    }

    fn no_metadata(&self, topic: &str, partition: Option<i32>, waited_ms: u128) -> SendError {
        match (self.topics.get(topic), partition) {
            (Some(known), Some(partition)) => {
                let count = known.leaders.len();
                SendError::NoPartition { topic: topic.to_owned(), partition, count, waited_ms }
            }
            // The network error says more than the timeout.
            _ => match &self.trouble {
                Some(trouble) => SendError::Client(trouble.clone()),
                None => SendError::NoMetadata { topic: topic.to_owned(), waited_ms },
            },
        }
    }
}
