//! The producer's network: finds leaders, sends batches and handles the answers.
//!
//! One task per broker sends up to `max.in.flight.requests.per.connection` requests at a time. One task refreshes the
//! metadata. The main task wakes them, gets producer ids (KIP-98, KIP-360) and removes expired batches. Batches of one
//! partition stay in order.

use ahash::AHashMap;
use bytes::Bytes;
use kafka_protocol::ResponseError::{self, *};
use kafka_protocol::messages::{InitProducerIdRequest, MetadataRequest, ProduceRequest, ProduceResponse};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

use super::super::admin::metadata_request;
use super::super::connection::Connection;
use super::super::produce_request::{self, PartitionBatch};
use super::super::{Client, ClientError, ServerError, To};
use super::batches::{Batch, ProducerIdentity};
use super::partitioner::Sticky;
use super::transactions::OLDER_PRODUCE;
use super::{Numbering, OnDone, Placed, SendError, Shared, Topic};
use crate::protocol::schema::ApiKey;

/// Maximum batches in one request. Each needs two pieces of a vectored write, and the kernel accepts 1,024 pieces.
const MAX_BATCHES: usize = 400;
/// How often the main task runs without being woken.
const LOOK_AROUND: Duration = Duration::from_millis(100);

/// Errors after which the leaders must be found again.
const STALE_METADATA: [ResponseError; 8] = [
    UnknownTopicOrPartition,
    LeaderNotAvailable,
    NotLeaderOrFollower,
    KafkaStorageError,
    FencedLeaderEpoch,
    UnknownLeaderEpoch,
    UnknownTopicId,
    NetworkException,
];
/// Errors after which a batch is also sent again.
const RETRIABLE: [ResponseError; 7] = [
    CorruptMessage,
    RequestTimedOut,
    ReplicaNotAvailable,
    NotEnoughReplicas,
    NotEnoughReplicasAfterAppend,
    ThrottlingQuotaExceeded,
    ConcurrentTransactions,
];
/// Errors after which another request for a producer id may succeed.
const NO_IDS_YET: [ResponseError; 4] =
    [CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, ConcurrentTransactions];
/// Errors after which the producer needs new sequence numbers.
const NUMBERING_LOST: [ResponseError; 3] = [OutOfOrderSequenceNumber, InvalidProducerEpoch, UnknownProducerId];
/// Errors that a broker also gives after it has appended the batch.
const MAY_BE_APPENDED: [ResponseError; 5] =
    [NotLeaderOrFollower, RequestTimedOut, NotEnoughReplicasAfterAppend, KafkaStorageError, NetworkException];

fn is_retriable(code: ResponseError) -> bool {
    STALE_METADATA.contains(&code) || RETRIABLE.contains(&code)
}

/// Shared by all tasks of one producer.
pub(super) struct Network<T> {
    pub(super) shared: Arc<Shared<T>>,
    pub(super) client: Client,
    on_done: Mutex<OnDone<T>>,
    brokers: Mutex<AHashMap<i32, Arc<Notify>>>,
    metadata: Notify,
}

/// Runs until the producer is closed and every record has its result.
pub(super) fn run<T: Send + 'static>(shared: Arc<Shared<T>>, client: Client, on_done: OnDone<T>) {
    let network = Arc::new(Network {
        shared: shared.clone(),
        client,
        on_done: Mutex::new(on_done),
        brokers: Mutex::default(),
        metadata: Notify::new(),
    });
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(network.main()),
        Err(error) => {
            let why = format!("cannot start the producer's network: {error}");
            shared.state.lock().fatal = Some(SendError::Client(ClientError::Config(why)));
        }
    }
    shared.state.lock().ended = true;
    shared.changed.notify_all();
}

impl<T: Send + 'static> Network<T> {
    async fn main(self: Arc<Self>) {
        let metadata = tokio::spawn(self.clone().follow_metadata());
        loop {
            self.renew_identity().await;
            self.follow_transaction().await;
            self.let_go_of_the_old();
            let now = Instant::now();
            self.give_out_work(now);
            let next = {
                let state = self.shared.state.lock();
                if state.closing && state.batches.is_idle() {
                    break;
                }
                state.batches.next_ready_after(now)
            };
            let soon = Instant::now() + LOOK_AROUND;
            let until = next.map_or(soon, |next| next.min(soon));
            tokio::select! {
                () = self.shared.wake.notified() => {}
                () = tokio::time::sleep_until(until.into()) => {}
            }
            // Callers that wait may wake this task again at once, and the others need their turn.
            tokio::task::consume_budget().await;
        }
        metadata.abort();
        self.abandon_transaction().await;
        self.client.close().await;
    }

    /// Wakes the tasks of brokers that can send, and starts missing ones.
    fn give_out_work(self: &Arc<Self>, now: Instant) {
        let mut state = self.shared.state.lock();
        let ready = state.batches.ready(now, state.is_hurried(&self.shared.config));
        for (topic, partition) in ready {
            match state.leader(&topic, partition) {
                Some(leader) => self.broker(leader).notify_one(),
                None => drop(state.wanted.insert(topic)),
            }
        }
        if !state.wanted.is_empty() {
            self.metadata.notify_one();
        }
        self.shared.changed.notify_all();
    }

    fn broker(self: &Arc<Self>, id: i32) -> Arc<Notify> {
        let mut brokers = self.brokers.lock();
        let notify = brokers.entry(id).or_insert_with(|| {
            let notify = Arc::new(Notify::new());
            tokio::spawn(self.clone().serve_broker(id, notify.clone()));
            notify
        });
        notify.clone()
    }

    /// Fails the batches that are older than `delivery.timeout.ms`, or all if nothing can be sent any more.
    fn let_go_of_the_old(&self) {
        let mut state = self.shared.state.lock();
        let fatal = state.fatal.clone();
        let timeout = if fatal.is_some() { Duration::ZERO } else { self.shared.config.delivery_timeout };
        let Ok(expired) = state.batches.expired(Instant::now(), timeout) else { return };
        if expired.iter().any(|batch| batch.sequence != -1) {
            state.lose_numbering();
        }
        state.unreported += expired.len();
        let troubles: Vec<Option<ClientError>> = expired.iter().map(|batch| state.trouble_of(batch)).collect();
        drop(state);
        for (batch, trouble) in expired.into_iter().zip(troubles) {
            let error = fatal.clone().unwrap_or_else(|| self.expired(&batch, trouble.as_ref()));
            self.break_transaction(&error);
            self.finish(batch, Err(&error));
        }
    }

    /// A transaction that lacks a record must not be committed.
    fn break_transaction(&self, error: &SendError) {
        if self.shared.config.transactional_id.is_some() {
            self.shared.state.lock().fatal.get_or_insert_with(|| error.clone());
        }
    }

    fn expired(&self, batch: &Batch<T>, trouble: Option<&ClientError>) -> SendError {
        SendError::Expired {
            topic: batch.topic.to_string(),
            partition: batch.partition,
            records: batch.record_count(),
            age_ms: batch.begun_at.elapsed().as_millis(),
            last: trouble.map_or_else(String::new, |trouble| format!(" ({trouble})")),
        }
    }

    /// Gives the caller the results of a batch, which counts as unreported.
    fn finish(&self, batch: Batch<T>, outcome: Result<i64, &SendError>) {
        let mut on_done = self.on_done.lock();
        for (index, tag) in batch.tags.into_iter().enumerate() {
            let outcome = outcome.map(|base_offset| {
                let offset = if base_offset < 0 { -1 } else { base_offset.saturating_add(index as i64) };
                Placed { topic: batch.topic.clone(), partition: batch.partition, offset }
            });
            on_done(tag, outcome);
        }
        drop(on_done);
        self.shared.state.lock().unreported -= 1;
        self.shared.changed.notify_all();
    }

    /// Gets a new producer id if one is needed and nothing is in flight.
    async fn renew_identity(&self) {
        {
            let state = self.shared.state.lock();
            // A producer with a transactional id ends its predecessor at once.
            let transactional = self.shared.config.transactional_id.is_some();
            let idle = state.batches.is_idle() && state.topics.is_empty() && !transactional;
            let idle = idle || state.fatal.is_some();
            if !matches!(state.numbering, Numbering::Wanted(_)) || !state.batches.may_renumber() || idle {
                return;
            }
        }
        let outcome = match &self.shared.config.transactional_id {
            Some(id) => self.identify(id).await,
            None => self.any_identity().await,
        };
        let mut state = self.shared.state.lock();
        match outcome {
            Ok(identity) => {
                state.batches.renumber();
                state.numbering = Numbering::By(identity);
            }
            Err(ClientError::Server(error)) => {
                if !is_retriable(error.code) && !NO_IDS_YET.contains(&error.code) {
                    // A retry does not help.
                    state.fatal = Some(SendError::Server(error));
                }
            }
            Err(error @ (ClientError::Unsupported { .. } | ClientError::NotLetIn { .. })) => {
                state.fatal = Some(SendError::Client(error));
            }
            Err(error) => {
                self.client.tell_trouble(&error);
                state.trouble = Some(error);
            }
        }
    }

    /// Old versions cannot renew an existing id. A new id has the same effect as a new epoch.
    async fn any_identity(&self) -> Result<ProducerIdentity, ClientError> {
        let request =
            InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
        let connection = self.client.connection(&To::Any).await?;
        let version = connection.version_of::<InitProducerIdRequest>(i16::MAX)?;
        let answer = connection.send(&request, version).await?;
        ServerError::check(answer.error_code, None)?;
        Ok(ProducerIdentity { id: answer.producer_id.0, epoch: answer.producer_epoch })
    }

    /// Refreshes the metadata of topics without leaders, and of all topics when it is old.
    async fn follow_metadata(self: Arc<Self>) {
        let mut asked_at = Instant::now();
        loop {
            let max_age = self.shared.config.metadata_max_age;
            let _ = tokio::time::timeout(max_age, self.metadata.notified()).await;
            let mut topics: Vec<Arc<str>> = {
                let state = self.shared.state.lock();
                state.wanted.iter().cloned().collect()
            };
            if asked_at.elapsed() >= max_age {
                topics = self.shared.state.lock().topics.keys().cloned().collect();
            }
            if topics.is_empty() {
                continue;
            }
            match self.ask_for(&topics).await {
                Ok(()) => asked_at = Instant::now(),
                Err(error) => {
                    self.client.forget_view();
                    self.client.tell_trouble(&error);
                    let mut state = self.shared.state.lock();
                    if matches!(error, ClientError::NotLetIn { .. }) {
                        state.fatal.get_or_insert(SendError::Client(error.clone()));
                    }
                    state.trouble = Some(error);
                }
            }
            self.shared.wake.notify_one();
            self.shared.changed.notify_all();
            // Wait before asking again for topics without a leader.
            if !self.shared.state.lock().wanted.is_empty() {
                tokio::time::sleep(self.shared.config.retry_backoff).await;
            }
        }
    }

    async fn ask_for(&self, topics: &[Arc<str>]) -> Result<(), ClientError> {
        let connection = self.client.connection(&To::Any).await?;
        let version = connection.version_of::<MetadataRequest>(i16::MAX)?;
        let request = metadata_request(topics.iter().map(|topic| &**topic)).with_allow_auto_topic_creation(true);
        let answer = connection.send(&request, version).await?;
        // Addresses may have changed with the leaders.
        self.client.forget_view();
        let mut state = self.shared.state.lock();
        for topic in answer.topics {
            let Some(name) = topic.name.map(|name| Arc::<str>::from(name.as_str())) else { continue };
            match ServerError::from_code(topic.error_code, None) {
                None => {}
                Some(error) if [InvalidTopicException, TopicAuthorizationFailed].contains(&error.code) => {
                    state.wanted.remove(&name);
                    state.refused.insert(name, error);
                    continue;
                }
                Some(_) => continue,
            }
            let mut leaders = vec![-1; topic.partitions.len()];
            for partition in &topic.partitions {
                let place = usize::try_from(partition.partition_index).ok().and_then(|index| leaders.get_mut(index));
                if let Some(leader) = place {
                    *leader = if partition.error_code == 0 || partition.leader_id.0 >= 0 {
                        partition.leader_id.0
                    } else {
                        -1
                    };
                }
            }
            if leaders.iter().all(|leader| *leader >= 0) && !leaders.is_empty() {
                state.wanted.remove(&name);
            }
            let seed = rand_seed();
            let new = || Topic { leaders: Vec::new(), sticky: Sticky::new(seed) };
            let known = state.topics.entry(Arc::clone(&name)).or_insert_with(new);
            let before = std::mem::replace(&mut known.leaders, leaders.clone());
            for (partition, _) in (0..).zip(before.iter().zip(&leaders)).filter(|(_, (old, new))| old != new) {
                state.batches.note_new_leader(&name, partition);
            }
        }
        state.trouble = None;
        Ok(())
    }

    /// Sends to one broker until the producer ends.
    async fn serve_broker(self: Arc<Self>, id: i32, notify: Arc<Notify>) {
        let config = &self.shared.config;
        let mut backoff = config.retry_backoff.min(Duration::from_millis(50));
        loop {
            notify.notified().await;
            if !self.has_work(id) {
                continue;
            }
            match self.client.connection(&To::Broker(id)).await {
                Ok(connection) => {
                    self.shared.state.lock().unreachable.remove(&id);
                    backoff = config.retry_backoff.min(Duration::from_millis(50));
                    Broker { network: &self, id, connection: &connection, flying: VecDeque::new() }
                        .drive(&notify)
                        .await;
                }
                Err(error) => {
                    self.client.forget_view();
                    self.cannot_reach(id, error);
                    tokio::time::sleep(backoff).await;
                    backoff = (backoff * 2).min(config.retry_backoff_max);
                }
            }
            self.shared.wake.notify_one();
        }
    }

    fn cannot_reach(&self, id: i32, error: ClientError) {
        self.client.tell_trouble(&error);
        let mut state = self.shared.state.lock();
        state.want_led_by(id);
        state.unreachable.insert(id, error);
    }

    fn has_work(&self, id: i32) -> bool {
        let state = self.shared.state.lock();
        let ready = state.batches.ready(Instant::now(), state.is_hurried(&self.shared.config));
        ready.iter().any(|(topic, partition)| state.leader(topic, *partition) == Some(id))
    }

    /// Handles a batch that failed or got no answer.
    fn failed(&self, mut batch: Batch<T>, error: SendError, uncertain: bool) {
        let config = &self.shared.config;
        let now = Instant::now();
        let mut state = self.shared.state.lock();
        let code = match &error {
            SendError::Server(error) => error.code,
            _ => NetworkException,
        };
        if code == MessageTooLarge {
            batch = match state.batches.split(batch) {
                Ok(()) => return,
                Err(batch) => batch,
            };
        }
        if STALE_METADATA.contains(&code) {
            state.wanted.insert(batch.topic.clone());
            self.metadata.notify_one();
        }
        let lost = NUMBERING_LOST.contains(&code) && batch.sequence != -1;
        let follows = lost && state.batches.has_earlier(&batch);
        // The other errors refuse the producer as a whole, even if the log has this batch.
        let is_absent = code == OutOfOrderSequenceNumber;
        let may_be_stored = batch.uncertain && !is_absent;
        // A new identity would abort the transaction, or store the batch twice.
        let hopeless = lost && (may_be_stored || (!follows && config.transactional_id.is_some()));
        if lost && !follows {
            state.lose_numbering();
            if is_absent {
                state.batches.rule_out_later(&batch);
            }
        }
        // If the outcome is unknown, the broker's answer to the next attempt tells whether the batch had arrived, but
        // only with the same sequence numbers.
        batch.uncertain = if lost { false } else { batch.uncertain || uncertain };
        let expired = now.saturating_duration_since(batch.begun_at) >= config.delivery_timeout;
        let again = is_retriable(code) || (lost && !hopeless);
        if again && !expired && batch.attempts <= config.retries {
            let factor = 2u32.saturating_pow(batch.attempts.saturating_sub(1).min(16));
            let wait = (config.retry_backoff.saturating_mul(factor)).min(config.retry_backoff_max);
            state.batches.put_back(batch, now + wait);
            return;
        }
        if batch.sequence != -1 {
            // Its sequence numbers are now missing, so later batches would be out of order.
            state.lose_numbering();
        }
        state.batches.done(&batch);
        state.unreported += 1;
        drop(state);
        let error = match expired && again {
            true => self.expired(&batch, None),
            false => error,
        };
        self.break_transaction(&error);
        self.finish(batch, Err(&error));
    }

    fn arrived(&self, batch: Batch<T>, base_offset: i64) {
        {
            let mut state = self.shared.state.lock();
            state.batches.arrived(&batch);
            state.unreported += 1;
        }
        self.finish(batch, Ok(base_offset));
    }
}

impl<T> super::State<T> {
    fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        let leaders = &self.topics.get(topic)?.leaders;
        leaders.get(usize::try_from(partition).ok()?).copied().filter(|leader| *leader >= 0)
    }

    /// The reason why a batch was not sent: its leader cannot be reached, or another network error.
    fn trouble_of(&self, batch: &Batch<T>) -> Option<ClientError> {
        let of_leader = self.leader(&batch.topic, batch.partition).and_then(|leader| self.unreachable.get(&leader));
        of_leader.or(self.trouble.as_ref()).cloned()
    }

    /// Whether batches are sent without lingering, because a caller waits in `flush` or for memory.
    pub(super) fn is_hurried(&self, config: &super::ProducerConfig) -> bool {
        let full = self.batches.charged_bytes() + config.rules.batch_bytes * 2 > config.buffer_bytes;
        self.flushing > 0 || self.closing || full
    }

    fn lose_numbering(&mut self) {
        if let Numbering::By(identity) = self.numbering {
            self.numbering = Numbering::Wanted(Some(identity));
        }
    }

    fn want_led_by(&mut self, id: i32) {
        let led = self.topics.iter().filter(|(_, topic)| topic.leaders.contains(&id)).map(|(name, _)| name.clone());
        self.wanted.extend(led.collect::<Vec<_>>());
    }
}

/// A request's answer. With `acks=0` it is empty, after the request was written.
type Reply<'c> = Pin<Box<dyn Future<Output = Result<Bytes, ClientError>> + Send + 'c>>;

struct Flight<'c, T> {
    batches: Vec<Batch<T>>,
    version: i16,
    reply: Reply<'c>,
}

/// Sends to one broker over one connection.
struct Broker<'n, T> {
    network: &'n Network<T>,
    id: i32,
    connection: &'n Connection,
    flying: VecDeque<Flight<'n, T>>,
}

impl<T: Send + 'static> Broker<'_, T> {
    /// Runs until there is no more work or the connection breaks. Answers come in the order of the requests.
    async fn drive(mut self, notify: &Notify) {
        let max_in_flight = self.network.shared.config.max_in_flight;
        loop {
            while self.flying.len() < max_in_flight {
                if !self.send_some() {
                    break;
                }
            }
            let Some(first) = self.flying.front_mut() else { return };
            tokio::select! {
                biased;
                reply = &mut first.reply => {
                    if let Some(flight) = self.flying.pop_front() {
                        self.settle(flight, reply);
                    }
                    self.network.shared.wake.notify_one();
                }
                () = notify.notified() => {}
            }
        }
    }

    /// Sends one request with the batches that are ready. `false` if there are none.
    fn send_some(&mut self) -> bool {
        let config = &self.network.shared.config;
        let id = config.transactional_id.as_deref();
        let at_most = match id.is_some() && !self.network.shared.state.lock().transaction.is_newer {
            true => OLDER_PRODUCE,
            false => produce_request::NEWEST_VERSION,
        };
        let version = match self.connection.version_of::<ProduceRequest>(at_most) {
            Ok(version) => version,
            Err(error) => {
                self.network.shared.state.lock().fatal = Some(SendError::Client(error));
                return false;
            }
        };
        let batches = self.network.take_ready(self.id);
        if batches.is_empty() {
            return false;
        }
        let parts: Vec<PartitionBatch<'_>> = batches
            .iter()
            .map(|batch| PartitionBatch { topic: &batch.topic, partition: batch.partition, batch: batch.to_bytes() })
            .collect();
        let body = produce_request::body(version, id, config.acks, config.request_timeout, &parts);
        drop(parts);
        let key = ApiKey::Produce as i16;
        // Without an answer, a request is in flight until it is written. So unwritten data counts for the producer's
        // limited memory, and flush and close wait for it.
        let begun: Result<Reply<'_>, ClientError> = match config.acks {
            0 => self.connection.begin_unanswered(key, version, body).map(|unanswered| {
                let written = unanswered.written(config.request_timeout);
                Box::pin(async { written.await.map(|()| Bytes::new()) }) as Reply<'_>
            }),
            _ => self
                .connection
                .begin(key, version, body)
                .map(|pending| Box::pin(pending.wait(config.request_timeout)) as Reply<'_>),
        };
        let reply = begun.unwrap_or_else(|error| Box::pin(std::future::ready(Err(error))));
        self.flying.push_back(Flight { batches, version, reply });
        true
    }

    fn settle(&self, flight: Flight<'_, T>, reply: Result<Bytes, ClientError>) {
        if reply.is_ok() && self.network.shared.config.acks == 0 {
            return flight.batches.into_iter().for_each(|batch| self.network.arrived(batch, -1));
        }
        let decoded = reply.and_then(|reply| self.connection.decode_reply::<ProduceRequest>(reply, flight.version));
        let answer = match decoded {
            Ok(answer) => answer,
            Err(error) => {
                self.network.shared.state.lock().trouble = Some(error.clone());
                for batch in flight.batches {
                    self.network.failed(batch, SendError::Client(error.clone()), true);
                }
                return;
            }
        };
        for batch in flight.batches {
            match outcome_of(&answer, &batch) {
                Ok(base_offset) => self.network.arrived(batch, base_offset),
                Err(error) => {
                    let uncertain = MAY_BE_APPENDED.contains(&error.code);
                    self.network.failed(batch, SendError::Server(error), uncertain);
                }
            }
        }
    }
}

/// The base offset of a batch, or the broker's error.
fn outcome_of<T>(answer: &ProduceResponse, batch: &Batch<T>) -> Result<i64, ServerError> {
    let found = answer
        .responses
        .iter()
        .filter(|topic| topic.name.as_str() == &*batch.topic)
        .flat_map(|topic| &topic.partition_responses)
        .find(|partition| partition.index == batch.partition);
    let Some(partition) = found else {
        let what = format!("the broker's answer does not contain {}-{}", batch.topic, batch.partition);
        return Err(ServerError { code: UnknownServerError, message: what });
    };
    if partition.error_code == DuplicateSequenceNumber.code() {
        return Ok(-1);
    }
    ServerError::check(partition.error_code, partition.error_message.as_deref())?;
    Ok(partition.base_offset)
}

impl<T> Network<T> {
    /// Takes one ready batch per partition that the broker leads, up to `max.request.size`.
    fn take_ready(&self, id: i32) -> Vec<Batch<T>> {
        let config = &self.shared.config;
        let mut state = self.shared.state.lock();
        let (identity, only_uncertain) = match state.numbering {
            Numbering::Off => (None, false),
            Numbering::By(identity) => (Some(identity), false),
            Numbering::Wanted(Some(old)) => (Some(old), true),
            Numbering::Wanted(None) => return Vec::new(),
        };
        if state.fatal.is_some() {
            return Vec::new();
        }
        let transactional = config.transactional_id.is_some();
        let mut taken: Vec<Batch<T>> = Vec::new();
        let mut bytes = 0;
        for (topic, partition) in state.batches.ready(Instant::now(), state.is_hurried(config)) {
            let kept = only_uncertain && !state.batches.has_uncertain(&topic, partition);
            if kept || state.leader(&topic, partition) != Some(id) {
                continue;
            }
            if taken.len() == MAX_BATCHES || bytes >= config.max_request_bytes {
                break;
            }
            if transactional && !state.transaction.may_send(&topic, partition) {
                continue;
            }
            if let Ok(Some(batch)) = state.batches.take(&topic, partition, identity) {
                bytes += batch.size_bytes();
                taken.push(batch);
            }
        }
        // Batches of one topic must be next to each other in the request.
        taken.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        taken
    }
}

fn rand_seed() -> u64 {
    let id = uuid::Uuid::new_v4().as_u128();
    (id as u64) ^ ((id >> 64) as u64)
}
