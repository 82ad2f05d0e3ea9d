//! Runs a coordinator's shards: decide, append, and reply after the commit.
//!
//! One task owns a shard. It handles requests and timers one after the other, and the next one sees the changes at
//! once. Their records go into a queue. One batch per partition is in flight, and the records that arrive meanwhile
//! form the next one. So many requests share one commit. A request without records is answered after everything before
//! it is committed. If an append fails, everything that was decided after it fails too, and [`Shard::appended`] reverts
//! the changes in reverse order. Then memory is equal to the log again.
//!
//! Only [`Runtime::resign`] ends a shard for good. After anything else, also after an append whose fate is unknown, it is
//! loaded again.
//!
//! No lock is held across an await. Each shard has one map of timers, not a task per member.

use bytes::BytesMut;
use parking_lot::RwLock;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::log::{AppendError, Batch, BoxFuture, CoordinatorLog, LoadError, TransactionEnd};
use super::records::{CoordinatorRecord, Producer, Replayed, batch_size_bound_bytes, decode_batches, encode_batch};
use super::timers::Timers;
use crate::metrics::sampled::Sampled;
use crate::protocol::batch_error::BatchError;
use crate::protocol::compression::Compression;
use crate::types::time::SharedClock;
use crate::types::{LeaderEpoch, task};

/// Maximum number of requests in a shard's mailbox. Further senders wait.
const MAILBOX_CAPACITY: usize = 1024;
/// Maximum number of requests that are handled before a batch is sent. A burst shares a commit, and timers do not wait
/// long.
const MAX_OPERATIONS_PER_TURN: usize = 256;
/// Maximum bytes of records that wait for the log. Above this, requests are refused and clients retry.
const MAX_QUEUED_BYTES: usize = 16 * 1024 * 1024;
/// If a timer is late by more than this, the process stood still, and the heartbeats of its members wait in their
/// connections. They get this time to arrive before anybody counts as late.
const STANDSTILL: Duration = Duration::from_secs(1);
/// Pause before a partition is loaded again after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The state of one partition, and its rules.
pub trait Shard: Send + Sized + 'static {
    type Timer: Clone + Eq + Hash + Send;
    /// What to do after an append, or how to revert the change if it fails.
    type Followup: Send;
    /// Work that is too long for the shard's task, with all its data.
    type Job: Send + 'static;
    type Outcome: Send + 'static;

    /// Whether clients can go on after a power failure without this record. Then their answers do not wait for a sync.
    fn may_be_lost(&self, record: &CoordinatorRecord) -> bool;
    /// Whether this record needs a sync even if several replicas have it.
    fn must_sync(&self, _record: &CoordinatorRecord) -> bool {
        false
    }
    /// Applies a record while loading.
    fn replay(&mut self, replayed: Replayed<'_>);
    /// The log was adopted from Kafka at this time. Before that, no broker may have run for long.
    fn adopted(&mut self, _at_ms: i64) {}
    /// Records below this offset may be lost. So a key whose last record is below it may have had a newer one.
    fn lost_records(&mut self, _below_offset: i64) {}
    /// See [`super::log::LoadChunk::has_unrecorded_loss`] and [`Effects::note_recorded_loss`].
    fn unrecorded_loss(&mut self) {}
    /// The records below this offset have had all their effects outside of this log.
    fn settled_records(&mut self, _below_offset: i64) {}
    /// The replayed log ends at this offset. A repair may have removed its last records.
    fn reached_end(&mut self, _end_offset: i64) {}
    /// All records were replayed.
    fn loaded(&mut self, effects: &mut Effects<Self>);
    fn timer(&mut self, timer: Self::Timer, effects: &mut Effects<Self>);
    /// The records of this followup are committed, or they are not in the log.
    fn appended(&mut self, followup: Self::Followup, result: Result<(), &AppendError>, effects: &mut Effects<Self>);
    /// Runs on a thread of its own, while the shard continues.
    fn work(job: Self::Job) -> Self::Outcome;
    /// A job is done. There is no call for a job that fails.
    fn worked(&mut self, outcome: Self::Outcome, effects: &mut Effects<Self>);
    /// The leadership is lost. Waiting requests get an error. This is the last call.
    fn unload(&mut self);
}

type Reply = Box<dyn FnOnce(Result<(), ResponseError>) + Send>;

/// When a timer was set last, and when it is due. `None` if it is not set.
pub type TimerTimes = Option<(Instant, Instant)>;

enum TimerCommand<K> {
    Set(K, Duration),
    SetIfAbsent(K, Duration),
    Cancel(K),
    Look(Vec<K>, Box<dyn FnOnce(Vec<TimerTimes>) + Send>),
}

/// What a batch is for. Records of different kinds never share one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Plain,
    /// Its records belong to a transaction of this producer.
    InTransaction(Producer),
    /// It ends a transaction, and has no records of the shard.
    End(TransactionEnd),
}

/// Records that go into the same batch, with their followups and replies.
struct Entry<S: Shard> {
    kind: Kind,
    records: Vec<CoordinatorRecord>,
    followups: Vec<S::Followup>,
    replies: Vec<Reply>,
    /// Whether it must not be stored without the entry before it.
    continues: bool,
}

impl<S: Shard> Entry<S> {
    fn new(kind: Kind) -> Self {
        Self { kind, records: Vec::new(), followups: Vec::new(), replies: Vec::new(), continues: false }
    }

    /// Whether something has to be written.
    fn has_content(&self) -> bool {
        !self.records.is_empty() || matches!(self.kind, Kind::End(_))
    }

    fn is_empty(&self) -> bool {
        !self.has_content() && self.followups.is_empty() && self.replies.is_empty()
    }

    /// Whether both can be written as one batch, this one first.
    fn can_share_with(&self, next: &Self) -> bool {
        !next.has_content() || (self.kind == next.kind && !matches!(self.kind, Kind::End(_)))
    }

    fn size_bound_bytes(&self) -> usize {
        self.records.iter().map(CoordinatorRecord::size_bound_bytes).sum()
    }
}

/// What a decision asks for, in addition to the changes that it has already made.
pub struct Effects<S: Shard> {
    /// Wall clock, read once per decision.
    pub now_ms: i64,
    entries: Vec<Entry<S>>,
    current: Entry<S>,
    timers: Vec<TimerCommand<S::Timer>>,
    jobs: Vec<S::Job>,
    has_recorded_loss: bool,
}

impl<S: Shard> Effects<S> {
    pub fn new(now_ms: i64) -> Self {
        Self {
            now_ms,
            entries: Vec::new(),
            current: Entry::new(Kind::Plain),
            timers: Vec::new(),
            jobs: Vec::new(),
            has_recorded_loss: false,
        }
    }

    pub fn append(&mut self, record: CoordinatorRecord) {
        self.turn_to(Kind::Plain);
        self.current.records.push(record);
    }

    /// Appends a record that belongs to a producer's transaction.
    pub fn append_in(&mut self, transaction: Producer, record: CoordinatorRecord) {
        self.turn_to(Kind::InTransaction(transaction));
        self.current.records.push(record);
    }

    /// Appends the marker that ends a transaction.
    pub fn end_transaction(&mut self, end: TransactionEnd) {
        self.turn_to(Kind::End(end));
    }

    /// Whether the decision writes something.
    pub(super) fn has_content(&self) -> bool {
        !self.entries.is_empty() || self.current.has_content()
    }

    fn turn_to(&mut self, kind: Kind) {
        if !self.current.has_content() {
            self.current.kind = kind;
        } else if self.current.kind != kind {
            self.entries.push(std::mem::replace(&mut self.current, Entry::new(kind)));
        }
    }

    pub fn follow_up(&mut self, followup: S::Followup) {
        self.current.followups.push(followup);
    }

    /// The following records may go into another batch. For decisions with many independent records.
    pub fn cut(&mut self) {
        if self.current.has_content() {
            self.entries.push(std::mem::replace(&mut self.current, Entry::new(Kind::Plain)));
        }
    }

    /// As [`Self::cut`], but the following records fail if the earlier ones are too large for a batch.
    pub fn continue_in_next_batch(&mut self) {
        if self.current.has_content() {
            self.cut();
            self.current.continues = true;
        }
    }

    /// Called after everything decided until here is committed, or with the error for the client.
    pub fn after_commit(&mut self, reply: impl FnOnce(Result<(), ResponseError>) + Send + 'static) {
        self.current.replies.push(Box::new(reply));
    }

    pub fn set_timer(&mut self, timer: S::Timer, after: Duration) {
        self.timers.push(TimerCommand::Set(timer, after));
    }

    /// Does not change a timer that is already set.
    pub fn set_timer_if_absent(&mut self, timer: S::Timer, after: Duration) {
        self.timers.push(TimerCommand::SetIfAbsent(timer, after));
    }

    /// Runs the job on another thread. [`Shard::worked`] gets the result.
    pub fn have_done(&mut self, job: S::Job) {
        self.jobs.push(job);
    }

    pub fn cancel_timer(&mut self, timer: S::Timer) {
        self.timers.push(TimerCommand::Cancel(timer));
    }

    /// Call it when the record of [`Shard::unrecorded_loss`] is committed.
    pub fn note_recorded_loss(&mut self) {
        self.has_recorded_loss = true;
    }

    /// For the page `/why`.
    pub fn look_at_timers(&mut self, timers: Vec<S::Timer>, tell: impl FnOnce(Vec<TimerTimes>) + Send + 'static) {
        self.timers.push(TimerCommand::Look(timers, Box::new(tell)));
    }
}

/// A request's turn on its shard.
pub enum Turn<'a, S: Shard> {
    Run(&'a mut S, &'a mut Effects<S>),
    Refused(ResponseError),
}

type Operation<S> = Box<dyn FnOnce(Turn<'_, S>) + Send>;

enum Mailbox<S: Shard> {
    /// Perhaps another broker leads already, and this one has not heard of it. Clients should ask for the coordinator.
    InDoubt,
    Loading,
    Active(mpsc::Sender<Operation<S>>),
}

struct Slot<S: Shard> {
    /// The number of the [`Term`]. A topic that is made again can have the same epochs.
    term: u64,
    leader_epoch: LeaderEpoch,
    mailbox: Mailbox<S>,
}

type Slots<S> = Arc<RwLock<HashMap<i32, Slot<S>>>>;

/// The shards of the partitions that this broker leads.
pub struct Runtime<S: Shard> {
    pub(super) log: Arc<dyn CoordinatorLog>,
    clock: SharedClock,
    slots: Slots<S>,
    terms: AtomicU64,
    compression: Compression,
    make_shard: Arc<dyn Fn(i32, LeaderEpoch) -> S + Send + Sync>,
    /// How long partitions took to load.
    pub load_ms: Arc<Sampled>,
}

impl<S: Shard> Runtime<S> {
    pub fn new(
        log: Arc<dyn CoordinatorLog>,
        clock: SharedClock,
        compression: Compression,
        make_shard: impl Fn(i32, LeaderEpoch) -> S + Send + Sync + 'static,
    ) -> Self {
        let (slots, terms) = (Arc::default(), AtomicU64::new(0));
        Self { log, clock, slots, terms, compression, make_shard: Arc::new(make_shard), load_ms: Arc::default() }
    }

    /// This broker is now the leader of the partition: loads its shard, and loads it again after any failure, until
    /// [`Self::resign`]. Does nothing if the epoch is not newer. Call it in a tokio runtime.
    pub fn lead(&self, partition: i32, leader_epoch: LeaderEpoch) {
        let number = self.terms.fetch_add(1, Ordering::Relaxed);
        {
            let mut slots = self.slots.write();
            if slots.get(&partition).is_some_and(|slot| slot.leader_epoch >= leader_epoch) {
                return;
            }
            // This closes the mailbox of an older shard, which ends it.
            slots.insert(partition, Slot { term: number, leader_epoch, mailbox: Mailbox::Loading });
        }
        let term = Term {
            number,
            partition,
            leader_epoch,
            log: self.log.clone(),
            clock: self.clock.clone(),
            compression: self.compression,
            slots: self.slots.clone(),
            make_shard: self.make_shard.clone(),
            load_ms: self.load_ms.clone(),
        };
        task::spawn(supervise(term));
    }

    /// This broker is no longer the leader. `leader_epoch`: the last epoch, if it is known.
    pub fn resign(&self, partition: i32, leader_epoch: Option<LeaderEpoch>) {
        let mut slots = self.slots.write();
        let stale = |slot: &Slot<S>| leader_epoch.is_none_or(|epoch| slot.leader_epoch <= epoch);
        if slots.get(&partition).is_some_and(stale) {
            slots.remove(&partition);
        }
    }

    /// Drops all shards.
    pub fn shutdown(&self) {
        self.slots.write().clear();
    }

    /// All partitions that this broker leads, sorted.
    pub fn partitions(&self) -> Vec<i32> {
        let mut partitions: Vec<i32> = self.slots.read().keys().copied().collect();
        partitions.sort_unstable();
        partitions
    }

    /// Runs an operation on a partition's shard. If this returns an error, the operation never runs.
    /// Errors: `NotCoordinator`, `CoordinatorLoadInProgress`.
    pub async fn submit(
        &self,
        partition: i32,
        operation: impl FnOnce(Turn<'_, S>) + Send + 'static,
    ) -> Result<(), ResponseError> {
        let sender = match self.slots.read().get(&partition) {
            None | Some(Slot { mailbox: Mailbox::InDoubt, .. }) => return Err(ResponseError::NotCoordinator),
            Some(Slot { mailbox: Mailbox::Loading, .. }) => return Err(ResponseError::CoordinatorLoadInProgress),
            Some(Slot { mailbox: Mailbox::Active(sender), .. }) => sender.clone(),
        };
        sender.send(Box::new(operation)).await.map_err(|_| ResponseError::NotCoordinator)
    }

    /// Runs `decide` on a shard. Answers after everything that was decided until then is committed; an error is returned
    /// at once.
    pub async fn decide<R: Send + 'static, E: From<ResponseError> + Send + 'static>(
        &self,
        partition: i32,
        decide: impl FnOnce(&mut S, &mut Effects<S>) -> Result<R, E> + Send + 'static,
    ) -> Result<R, E> {
        let (sender, receiver) = oneshot::channel();
        let operation = move |turn: Turn<'_, S>| match turn {
            Turn::Run(shard, effects) => match decide(shard, effects) {
                Ok(value) => effects.after_commit(move |result| {
                    let _ = sender.send(result.map(|()| value).map_err(E::from));
                }),
                Err(error) => {
                    let _ = sender.send(Err(error));
                }
            },
            Turn::Refused(error) => {
                let _ = sender.send(Err(error.into()));
            }
        };
        self.submit(partition, operation).await?;
        receiver.await.unwrap_or_else(|_| Err(ResponseError::NotCoordinator.into()))
    }
}

/// Kafka's error codes for failed appends (`CoordinatorOperationExceptionHelper`).
pub fn client_error(error: &AppendError) -> ResponseError {
    match error {
        AppendError::NotLeader { .. } | AppendError::Storage(_) => ResponseError::NotCoordinator,
        AppendError::UnknownPartition { .. } | AppendError::NotEnoughReplicas(_) | AppendError::AfterFailure => {
            ResponseError::CoordinatorNotAvailable
        }
        AppendError::Producer(error) => *error,
        AppendError::TooLarge { .. } => ResponseError::UnknownServerError,
    }
}

/// The time in which this broker leads a partition with one epoch.
struct Term<S: Shard> {
    number: u64,
    partition: i32,
    leader_epoch: LeaderEpoch,
    log: Arc<dyn CoordinatorLog>,
    clock: SharedClock,
    compression: Compression,
    slots: Slots<S>,
    make_shard: Arc<dyn Fn(i32, LeaderEpoch) -> S + Send + Sync>,
    load_ms: Arc<Sampled>,
}

impl<S: Shard> Term<S> {
    fn worker(&self) -> Worker<S> {
        Worker {
            partition: self.partition,
            leader_epoch: self.leader_epoch,
            log: self.log.clone(),
            clock: self.clock.clone(),
            compression: self.compression,
            shard: (self.make_shard)(self.partition, self.leader_epoch),
            timers: Timers::default(),
            queue: VecDeque::new(),
            queued_bytes: 0,
            in_flight: None,
            jobs: JoinSet::new(),
        }
    }

    fn lasts(&self) -> bool {
        self.slots.read().get(&self.partition).is_some_and(|slot| slot.term == self.number)
    }

    /// `false` if the term is over.
    fn set_mailbox(&self, mailbox: Mailbox<S>) -> bool {
        match self.slots.write().get_mut(&self.partition) {
            Some(slot) if slot.term == self.number => {
                slot.mailbox = mailbox;
                true
            }
            _ => false,
        }
    }
}

/// Runs a shard until the term is over. Whatever ends it earlier, only its memory is lost: it is loaded again.
async fn supervise<S: Shard>(term: Term<S>) {
    let (partition, leader_epoch) = (term.partition, term.leader_epoch);
    let term = Arc::new(term);
    loop {
        let mailbox = match task::spawn(load_and_run(term.clone())).await {
            Ok(()) => Mailbox::InDoubt,
            Err(error) if error.is_panic() => {
                tracing::error!(partition, %error, "a part of a coordinator failed and is loaded again");
                Mailbox::Loading
            }
            // The program ends.
            Err(_) => return,
        };
        if !term.set_mailbox(mailbox) {
            return;
        }
        tracing::debug!(partition, leader_epoch, "the coordinator's partition is loaded again");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns when the term is over, or when it is unknown what the log contains.
async fn load_and_run<S: Shard>(term: Arc<Term<S>>) {
    let (partition, leader_epoch) = (term.partition, term.leader_epoch);
    let begun = Instant::now();
    let mut worker = term.worker();
    let mut last_error = String::new();
    loop {
        if !term.lasts() {
            return;
        }
        // Once the log can be read, this broker leads, and clients should wait for it.
        let error = match worker.load(|| term.set_mailbox(Mailbox::Loading)).await {
            Ok(true) => break,
            Ok(false) => return,
            Err(error) => error,
        };
        let is_in_doubt = matches!(error, LoadFailure::Log(LoadError::NotLeader { .. }));
        if is_in_doubt && !term.set_mailbox(Mailbox::InDoubt) {
            return;
        }
        // It can take hours until another node is back. One line says it.
        let message = error.to_string();
        if message != last_error && !is_in_doubt {
            tracing::error!(partition, leader_epoch, %error, "cannot load a partition of a coordinator; trying again");
        }
        last_error = message;
        tokio::time::sleep(RETRY_PAUSE).await;
        worker = term.worker();
    }
    let (sender, mailbox) = mpsc::channel(MAILBOX_CAPACITY);
    if !term.set_mailbox(Mailbox::Active(sender)) {
        return;
    }
    term.load_ms.record(begun.elapsed().as_secs_f64() * 1000.0);
    tracing::debug!(partition, leader_epoch, took = ?begun.elapsed(), "the coordinator's partition is loaded");
    worker.run(mailbox).await;
}

#[derive(Debug, thiserror::Error)]
enum LoadFailure {
    #[error(transparent)]
    Log(#[from] LoadError),
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("a read of the log failed: {0}")]
    Read(#[from] JoinError),
}

struct InFlight<S: Shard> {
    entries: Vec<Entry<S>>,
    append: BoxFuture<Result<(), AppendError>>,
}

/// The task that owns a shard.
struct Worker<S: Shard> {
    partition: i32,
    leader_epoch: LeaderEpoch,
    log: Arc<dyn CoordinatorLog>,
    clock: SharedClock,
    compression: Compression,
    shard: S,
    timers: Timers<S::Timer>,
    /// Records that were not sent to the log yet.
    queue: VecDeque<Entry<S>>,
    queued_bytes: usize,
    in_flight: Option<InFlight<S>>,
    jobs: JoinSet<S::Outcome>,
}

enum Event<S: Shard> {
    Worked(Result<S::Outcome, JoinError>),
    Appended(Result<(), AppendError>),
    TimersDue,
    Operation(Operation<S>),
    Closed,
}

impl<S: Shard> Worker<S> {
    /// Returns `true` when everything is loaded, `false` if this broker is not the leader any more.
    async fn load(&mut self, is_ours: impl Fn() -> bool) -> Result<bool, LoadFailure> {
        let read = |from_offset| task::spawn(self.log.load(self.partition, self.leader_epoch, from_offset));
        let mut reading = Some(read(0));
        while let Some(chunk) = reading.take() {
            let chunk = chunk.await??;
            if !is_ours() {
                return Ok(false);
            }
            // Another thread reads the next chunk while this one is decoded.
            reading = chunk.next_offset.map(read);
            if let Some(offset) = chunk.lost_below {
                self.shard.lost_records(offset);
            }
            if chunk.has_unrecorded_loss {
                self.shard.unrecorded_loss();
            }
            if let Some(offset) = chunk.settled_below {
                self.shard.settled_records(offset);
            }
            for batches in &chunk.batches {
                decode_batches(batches, &mut |replayed| self.shard.replay(replayed))?;
            }
        }
        if let Some(end_offset) = self.log.end_offset(self.partition) {
            self.shard.reached_end(end_offset);
        }
        if let Some(at_ms) = self.log.adopted_at_ms(self.partition)? {
            self.shard.adopted(at_ms);
        }
        Ok(true)
    }

    async fn run(mut self, mut mailbox: mpsc::Receiver<Operation<S>>) {
        self.decide(|shard, effects| shard.loaded(effects));
        loop {
            self.send_next();
            match self.next_event(&mut mailbox).await {
                Event::Appended(Ok(())) => self.committed(),
                Event::Appended(Err(error @ AppendError::NotLeader { .. })) => {
                    tracing::info!(partition = self.partition, %error, "a coordinator has given up its partition; if this broker still leads it, it is loaded again");
                    break;
                }
                Event::Appended(Err(error)) => self.failed(&error),
                Event::Worked(Ok(outcome)) => self.decide(|shard, effects| shard.worked(outcome, effects)),
                Event::Worked(Err(error)) => {
                    tracing::error!(partition = self.partition, %error, "a job of the coordinator failed");
                }
                Event::TimersDue => self.fire_timers(),
                Event::Operation(operation) => {
                    self.operate(operation);
                    for _ in 1..MAX_OPERATIONS_PER_TURN {
                        let Ok(operation) = mailbox.try_recv() else { break };
                        self.operate(operation);
                    }
                }
                Event::Closed => break,
            }
        }
        mailbox.close();
        self.let_go();
        while let Ok(operation) = mailbox.try_recv() {
            operation(Turn::Refused(ResponseError::NotCoordinator));
        }
    }

    async fn next_event(&mut self, mailbox: &mut mpsc::Receiver<Operation<S>>) -> Event<S> {
        let deadline = self.timers.next_look();
        let appending = self.in_flight.is_some();
        let append = async {
            match &mut self.in_flight {
                Some(in_flight) => in_flight.append.as_mut().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            result = append, if appending => Event::Appended(result),
            Some(outcome) = self.jobs.join_next(), if !self.jobs.is_empty() => Event::Worked(outcome),
            () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => Event::TimersDue,
            operation = mailbox.recv() => operation.map_or(Event::Closed, Event::Operation),
        }
    }

    /// The maximum size of a batch before compression. Codecs can make incompressible data a little larger.
    fn max_batch_bytes(&self) -> usize {
        let max_bytes = self.log.max_batch_bytes();
        if self.compression == Compression::None { max_bytes } else { max_bytes - max_bytes / 64 }
    }

    fn decide(&mut self, decision: impl FnOnce(&mut S, &mut Effects<S>)) {
        let mut effects = Effects::new(self.clock.wall_ms());
        decision(&mut self.shard, &mut effects);
        self.take(effects);
    }

    fn operate(&mut self, operation: Operation<S>) {
        if self.queued_bytes > MAX_QUEUED_BYTES {
            return operation(Turn::Refused(ResponseError::CoordinatorNotAvailable));
        }
        self.decide(|shard, effects| operation(Turn::Run(shard, effects)));
    }

    fn fire_timers(&mut self) {
        let now = Instant::now();
        let late = self.timers.next_look().map_or(Duration::ZERO, |look| now.saturating_duration_since(look));
        if late > STANDSTILL {
            tracing::debug!(partition = self.partition, ?late, "this process stood still: its groups get more time");
            return self.timers.put_off(late + STANDSTILL);
        }
        while let Some(timer) = self.timers.pop_due(now) {
            self.decide(|shard, effects| shard.timer(timer, effects));
        }
    }

    fn take(&mut self, effects: Effects<S>) {
        let Effects { mut entries, current, timers, jobs, has_recorded_loss, .. } = effects;
        if has_recorded_loss {
            self.log.note_recorded_loss(self.partition);
        }
        for job in jobs {
            self.jobs.spawn_blocking(move || S::work(job));
        }
        let now = Instant::now();
        for command in timers {
            match command {
                TimerCommand::Set(timer, after) => self.timers.set(timer, now, after),
                TimerCommand::SetIfAbsent(timer, _) if self.timers.is_set(&timer) => {}
                TimerCommand::SetIfAbsent(timer, after) => self.timers.set(timer, now, after),
                TimerCommand::Cancel(timer) => self.timers.cancel(&timer),
                TimerCommand::Look(timers, tell) => tell(timers.iter().map(|timer| self.timers.times(timer)).collect()),
            }
        }
        if !current.is_empty() {
            entries.push(current);
        }
        let max_bytes = self.max_batch_bytes();
        let mut refusal = None;
        let mut entries = entries.into_iter().peekable();
        while let Some(entry) = entries.next() {
            let bytes = entry.size_bound_bytes();
            if !entry.records.is_empty() && batch_size_bound_bytes(bytes) > max_bytes {
                let error = AppendError::TooLarge { bytes: batch_size_bound_bytes(bytes), max_bytes };
                tracing::warn!(partition = self.partition, %error, "records of a coordinator are too large for a batch");
                let rest = std::iter::from_fn(|| entries.next_if(|next| next.continues));
                self.undo(std::iter::once(entry).chain(rest).collect(), &error);
                refusal = Some(error);
            } else if let Some(error) = refusal.as_ref().filter(|_| !entry.has_content()) {
                // Its replies say that the records before it are stored.
                self.undo(vec![entry], error);
            } else {
                self.queued_bytes += bytes;
                self.queue.push_back(entry);
            }
        }
    }

    /// Sends replies that need no commit, and the next batch if none is in flight.
    fn send_next(&mut self) {
        while self.in_flight.is_none() {
            let Some(first) = self.queue.pop_front() else { return };
            if !first.has_content() {
                self.end_well(first);
                continue;
            }
            let max_bytes = self.max_batch_bytes();
            let kind = first.kind;
            let mut bytes = first.size_bound_bytes();
            let mut entries = vec![first];
            while let Some(next) = self.queue.front()
                && entries.first().is_some_and(|first| first.can_share_with(next))
                && batch_size_bound_bytes(bytes + next.size_bound_bytes()) <= max_bytes
            {
                bytes += next.size_bound_bytes();
                entries.extend(self.queue.pop_front());
            }
            self.queued_bytes = self.queued_bytes.saturating_sub(bytes);
            self.send(kind, entries);
        }
    }

    fn send(&mut self, kind: Kind, mut entries: Vec<Entry<S>>) {
        let records: Vec<CoordinatorRecord> =
            entries.iter_mut().flat_map(|entry| std::mem::take(&mut entry.records)).collect();
        let now_ms = self.clock.wall_ms();
        let (encoded, ends) = match kind {
            Kind::Plain => (encode_batch(&records, None, now_ms, self.compression), None),
            Kind::InTransaction(producer) => (encode_batch(&records, Some(producer), now_ms, self.compression), None),
            Kind::End(end) => (end.marker.encode(now_ms).map(BytesMut::freeze), Some(end)),
        };
        match encoded {
            Ok(bytes) => {
                let may_be_lost = ends.is_none() && records.iter().all(|record| self.shard.may_be_lost(record));
                let must_sync = records.iter().any(|record| self.shard.must_sync(record));
                let batch = Batch { bytes, may_be_lost, must_sync, ends };
                let append = self.log.append(self.partition, self.leader_epoch, batch);
                self.in_flight = Some(InFlight { entries, append });
            }
            Err(error) => {
                let error = AppendError::Storage(error.to_string());
                self.undo(entries, &error);
            }
        }
    }

    fn committed(&mut self) {
        let Some(in_flight) = self.in_flight.take() else { return };
        for entry in in_flight.entries {
            self.end_well(entry);
        }
    }

    fn end_well(&mut self, entry: Entry<S>) {
        for followup in entry.followups {
            self.decide(|shard, effects| shard.appended(followup, Ok(()), effects));
        }
        for reply in entry.replies {
            reply(Ok(()));
        }
    }

    /// The batch in flight has failed, and so has everything that was decided after it.
    fn failed(&mut self, error: &AppendError) {
        error.log(self.partition, self.leader_epoch);
        let later: Vec<Entry<S>> = self.queue.drain(..).collect();
        self.queued_bytes = 0;
        // What is wrong with one producer does not concern the others.
        let of_later = if matches!(error, AppendError::Producer(_)) { &AppendError::AfterFailure } else { error };
        self.undo(later, of_later);
        let entries = self.in_flight.take().map_or_else(Vec::new, |in_flight| in_flight.entries);
        self.undo(entries, error);
    }

    fn undo(&mut self, mut entries: Vec<Entry<S>>, error: &AppendError) {
        for entry in entries.iter_mut().rev() {
            for followup in std::mem::take(&mut entry.followups).into_iter().rev() {
                self.decide(|shard, effects| shard.appended(followup, Err(error), effects));
            }
        }
        for reply in entries.into_iter().flat_map(|entry| entry.replies) {
            reply(Err(client_error(error)));
        }
    }

    fn let_go(&mut self) {
        self.shard.unload();
        let waiting = self.in_flight.take().map_or_else(Vec::new, |in_flight| in_flight.entries);
        for entry in waiting.into_iter().chain(self.queue.drain(..)) {
            for reply in entry.replies {
                reply(Err(ResponseError::NotCoordinator));
            }
        }
    }
}
