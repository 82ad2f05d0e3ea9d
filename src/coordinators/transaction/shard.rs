//! The transactional ids of one partition of `__transaction_state`. Applies the rules of [`super::state`], and keeps what the partition's log describes.
//!
//! Reads no clock and does no IO.

mod rewound;
mod rewound_partitions;
mod surveyed;

use ahash::HashMap;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

use self::surveyed::Standing;
use super::commits::Commits;
use super::durability;
use super::losses::Losses;
use super::markers::longer;
use super::receipts::Receipts;
use super::records;
use super::sessions::Sessions;
use super::state::{Begun, EPOCH_PER_TRANSACTION, End, Ended, Partitions, Phase, Producer, Refusal, Transaction};
use super::survey::Survey;
use crate::cluster::MetadataImage;
use crate::coordinator::leadership::NoOp;
use crate::coordinator::log::AppendError;
use crate::coordinator::records::{CoordinatorRecord, Replayed};
use crate::coordinator::runtime::{Effects, Shard};
use crate::types::LeaderEpoch;

/// The settings and connections of all shards.
pub struct Surroundings {
    /// The newest metadata.
    pub image: Box<dyn Fn() -> Arc<MetadataImage> + Send + Sync>,
    /// `ottla.sync.single.replica`
    pub syncs_single_replica: bool,
    /// The level of `transaction.version`.
    pub feature_level: Box<dyn Fn() -> i16 + Send + Sync>,
    /// Whether what is written to these partitions cannot survive a power failure without what was written before to this partition of `__transaction_state`.
    pub share_fate: Box<dyn Fn(i32, &Partitions) -> bool + Send + Sync>,
    /// Writes the end markers of a transaction whose end is decided, and tells the shard then ([`TransactionShard::completed`]).
    pub write_markers: Box<dyn Fn(Ending) + Send + Sync>,
    /// See [`super::markers::Markers::can_logs_diverge`].
    pub can_logs_diverge: Box<dyn Fn() -> bool + Send + Sync>,
    /// Asks the partitions about the loaded producers, and tells the shard what they know.
    pub survey: Box<dyn Fn(Survey) + Send + Sync>,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`
    pub sweep_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`
    pub expiry_interval: Duration,
    /// `transactional.id.expiration.ms`
    pub expiration_ms: i64,
    /// See [`crate::replica::clock_jumps::ClockJumps::now_for_ms`].
    pub without_jumps: Box<dyn Fn(i64, i64) -> i64 + Send + Sync>,
    pub endings: AtomicU64,
    /// Notified when a shard has loaded a log that has lost records.
    pub lost_records: Arc<Notify>,
    /// The partitions that went back with the only broker, until all their producers are fenced.
    pub rewound: Arc<Mutex<BTreeSet<i32>>>,
    /// The offset to which a restore has rewound this partition, if the metadata cannot tell ([`super::restored`]).
    pub restored_to: Box<dyn Fn(i32) -> Option<i64> + Send + Sync>,
}

/// A decided end of a transaction.
#[derive(Clone, Debug)]
pub struct Ending {
    pub id: Arc<str>,
    /// Tells this end from all others of this process.
    pub number: u64,
    /// The partition of `__transaction_state`.
    pub partition: i32,
    /// For the markers: the leader epoch, or more if a partition knows a higher one.
    pub coordinator_epoch: Arc<AtomicI32>,
    pub commit: bool,
    /// Whether an earlier coordinator has decided it. The producer may have gone on since.
    pub is_resumed: bool,
    /// Where the decision is in the log, if it was loaded from there.
    pub loaded_offset: Option<i64>,
    pub transaction: Arc<Transaction>,
    /// Becomes `false` when another coordinator may have taken over.
    pub is_ours: Arc<AtomicBool>,
}

/// What a timer is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Due {
    TimedOut,
    Expired,
    /// The end markers of this id, once more.
    Markers(Arc<str>),
}

/// The state before a change, and the end that begins when the change is committed.
pub struct Changed {
    id: Arc<str>,
    before: Option<Arc<Transaction>>,
    ends: bool,
}

struct Known {
    transaction: Arc<Transaction>,
    /// The number of the [`Ending`], while there is one.
    ending: Option<u64>,
    /// The last pause before its markers were written again.
    pause: Duration,
    /// Requests that wait until the transaction is complete.
    waiting: Vec<oneshot::Sender<()>>,
    /// The offset of its last record when the log was loaded. `None` once an end was decided since.
    loaded_offset: Option<i64>,
    commits: Commits,
    sessions: Sessions,
    standing: Standing,
    /// Until when an offline partition has kept its open transaction from ending. Its timeout counts from then.
    held_until_ms: Option<i64>,
}

impl Known {
    fn is_late(&self, now_ms: i64) -> bool {
        let timeout_ms = u64::from(self.transaction.timeout_ms.unsigned_abs());
        self.transaction.is_late(now_ms) && self.held_until_ms.is_none_or(|ms| ms.abs_diff(now_ms) > timeout_ms)
    }
}

pub struct TransactionShard {
    partition: i32,
    leader_epoch: LeaderEpoch,
    coordinator_epoch: Arc<AtomicI32>,
    around: Arc<Surroundings>,
    known: HashMap<Arc<str>, Known>,
    is_ours: Arc<AtomicBool>,
    /// The partitions that have not answered the survey. `None`: all.
    unheard: Option<Partitions>,
    /// See [`Findings::doubted`](super::survey::Findings::doubted).
    doubted: BTreeSet<Arc<str>>,
    pub(super) losses: Losses,
    /// Producer ids that [`Self::retire`] has ended, each with its ongoing transaction if that was surely undecided.
    pub(super) retired: HashMap<i64, Option<Arc<Transaction>>>,
    /// By producer id: from this epoch on records may be lost, but no decision that still had markers to write.
    pub(super) undecided_from: HashMap<i64, i16>,
    /// The ids whose producers may be ahead of all logs, until their fences are stored.
    unfenced: BTreeSet<Arc<str>>,
}

/// Why a request is not answered now.
#[derive(Debug)]
pub enum Delay {
    Error(ResponseError),
    NeedsProducerId,
    /// The last transaction still waits for its end markers. The receiver tells when it is over.
    Completing(oneshot::Receiver<()>),
}

impl From<ResponseError> for Delay {
    fn from(error: ResponseError) -> Self {
        Self::Error(error)
    }
}

type TransactionEffects = Effects<TransactionShard>;

impl TransactionShard {
    pub fn new(partition: i32, leader_epoch: LeaderEpoch, around: Arc<Surroundings>) -> Self {
        let is_ours = Arc::new(AtomicBool::new(true));
        let coordinator_epoch = Arc::new(AtomicI32::new(leader_epoch));
        Self {
            partition,
            leader_epoch,
            coordinator_epoch,
            around,
            known: HashMap::default(),
            is_ours,
            unheard: None,
            doubted: BTreeSet::new(),
            losses: Losses::default(),
            retired: HashMap::default(),
            undecided_from: HashMap::default(),
            unfenced: BTreeSet::new(),
        }
    }

    fn get(&self, id: &str) -> Option<&Transaction> {
        self.known.get(id).map(|known| &*known.transaction)
    }

    /// All transactional ids with their states.
    pub fn all(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Transaction>)> {
        self.known.iter().map(|(id, known)| (id, &known.transaction))
    }

    pub fn describe(&self, id: &str) -> Option<Arc<Transaction>> {
        self.known.get(id).map(|known| Arc::clone(&known.transaction))
    }

    /// Whether the transaction that was written with this producer id and epoch is committed, if that is known.
    pub(super) fn is_committed(&self, id: &str, producer: Producer) -> Option<bool> {
        self.known.get(id)?.commits.is_committed(producer)
    }

    /// The same for a transaction that is surely over, if all of its epoch have ended alike.
    pub(super) fn are_all_committed(&self, id: &str, producer: Producer) -> Option<bool> {
        let known = self.known.get(id).filter(|_| self.losses.below.is_none())?;
        known.sessions.are_committed(producer, self.losses.gap_end)
    }

    /// Whether a transaction of this producer id has ended here, as far as the outcomes are remembered.
    pub(super) fn has_ended_some_of(&self, producer_id: i64) -> bool {
        self.known.values().any(|known| known.commits.has_producer(producer_id))
    }

    /// Whether each decision that was ever in the log has all its markers.
    pub(super) fn is_settled(&self) -> bool {
        !self.losses.may_hide_decision() && self.all().all(|(_, known)| !matches!(known.phase, Phase::Prepared(_)))
    }

    fn delayed(&mut self, id: &str, refusal: Refusal) -> Delay {
        match refusal {
            Refusal::Error(error) => Delay::Error(error),
            Refusal::NeedsProducerId => Delay::NeedsProducerId,
            Refusal::Completing => {
                let (sender, receiver) = oneshot::channel();
                if let Some(known) = self.known.get_mut(id) {
                    known.waiting.retain(|waiting| !waiting.is_closed());
                    known.waiting.push(sender);
                }
                Delay::Completing(receiver)
            }
        }
    }

    /// Puts a state into memory and into the log.
    fn change(
        &mut self,
        id: &Arc<str>,
        mut next: Transaction,
        effects: &mut TransactionEffects,
    ) -> Result<(), ResponseError> {
        self.note_unsurveyed(id, &mut next);
        self.invariants(id, &next);
        let record = records::record(id, &next, (self.around.feature_level)());
        effects.append(record.map_err(|_| ResponseError::UnknownServerError)?);
        let ends = matches!(next.phase, Phase::Prepared(_));
        let before = self.put(id, Arc::new(next));
        effects.follow_up(Changed { id: Arc::clone(id), before, ends });
        Ok(())
    }

    /// What holds when `next` becomes the state of an id. States from the log are not checked: others may have written them.
    fn invariants(&self, id: &str, next: &Transaction) {
        if cfg!(debug_assertions) {
            let known = self.known.get(id);
            next.invariants(known.map(|known| &*known.transaction));
            debug_assert!(
                known.is_none_or(|known| known.ending.is_none()),
                "{id} changes while its markers are written"
            );
        }
    }

    fn put(&mut self, id: &Arc<str>, next: Arc<Transaction>) -> Option<Arc<Transaction>> {
        match self.known.get_mut(id) {
            Some(known) => {
                known.commits.follow(&next);
                known.sessions.follow(&next, self.losses.gap_end);
                known.held_until_ms.take_if(|_| next.phase != Phase::Ongoing);
                Some(std::mem::replace(&mut known.transaction, next))
            }
            None => {
                let mut commits = Commits::default();
                commits.follow(&next);
                let mut sessions = Sessions::default();
                sessions.follow(&next, self.losses.gap_end);
                let known = Known {
                    transaction: next,
                    ending: None,
                    pause: Duration::ZERO,
                    waiting: Vec::new(),
                    loaded_offset: None,
                    commits,
                    sessions,
                    standing: Standing::Newest,
                    held_until_ms: None,
                };
                self.known.insert(Arc::clone(id), known);
                None
            }
        }
    }

    /// InitProducerId with a transactional id.
    ///
    /// # Errors
    /// [`Delay`]. After `Completing`, ask again: the transaction of the producer before is aborted first.
    pub fn begin(
        &mut self,
        id: &Arc<str>,
        expected: Option<Producer>,
        timeout_ms: i32,
        new_producer_id: Option<i64>,
        effects: &mut TransactionEffects,
    ) -> Result<Producer, Delay> {
        self.fence_if_doubtful(id, effects);
        self.check_surveyed(id, &Partitions::new())?;
        let begun = Transaction::begin(self.get(id), expected, timeout_ms, new_producer_id, effects.now_ms);
        match begun.map_err(|refusal| self.delayed(id, refusal))? {
            Begun::Ready(mut next) => {
                let producer = next.producer;
                let is_new_epoch = self.get(id).is_none_or(|known| known.producer != producer);
                if is_new_epoch && (self.around.can_logs_diverge)() {
                    Arc::make_mut(&mut next.receipts).all_since_epoch = Some(producer.epoch);
                }
                self.change(id, next, effects)?;
                Ok(producer)
            }
            Begun::AbortsFirst(next) => {
                self.change(id, next, effects)?;
                Err(self.delayed(id, Refusal::Completing))
            }
        }
    }

    /// Adds partitions to the producer's transaction.
    ///
    /// # Errors
    /// [`Delay`].
    pub fn add(
        &mut self,
        id: &Arc<str>,
        producer: Producer,
        partitions: &Partitions,
        version: i16,
        effects: &mut TransactionEffects,
    ) -> Result<(), Delay> {
        self.fence_if_doubtful(id, effects);
        self.check_surveyed(id, partitions)?;
        let known = self.get(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        let added = known.add(producer, partitions, version, effects.now_ms);
        if let Some(mut next) = added.map_err(|refusal| self.delayed(id, refusal))? {
            self.note_earlier_rewinds(id, partitions, &mut next);
            self.change(id, next, effects)?;
        }
        Ok(())
    }

    /// Checks that the producer has a transaction open, and returns it.
    ///
    /// # Errors
    /// [`Delay`].
    pub fn verify(&mut self, id: &str, producer: Producer) -> Result<Arc<Transaction>, Delay> {
        self.check_surveyed(id, &Partitions::new())?;
        if self.unfenced.contains(id) {
            return Err(self.delayed(id, Refusal::Completing));
        }

        let known = self.describe(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        known.verify(producer).map_err(|refusal| self.delayed(id, refusal))?;
        Ok(known)
    }

    /// Decides how the producer's transaction ends. Returns who the producer is then.
    ///
    /// # Errors
    /// [`Delay`].
    pub fn end(
        &mut self,
        id: &Arc<str>,
        end: &End,
        new_producer_id: Option<i64>,
        effects: &mut TransactionEffects,
    ) -> Result<Producer, Delay> {
        self.fence_if_doubtful(id, effects);
        self.check_surveyed(id, &Partitions::new())?;
        let known = self.get(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        let ended = known.end(end, new_producer_id, effects.now_ms);
        match ended.map_err(|refusal| self.delayed(id, refusal))? {
            Ended::Before(_) if self.may_have_gone_on(id) => Err(self.delayed(id, Refusal::Completing)),
            Ended::Before(producer) => Ok(producer),
            Ended::Now(next, told) => {
                if end.commit {
                    self.abort_if_partition_is_rewound(id, effects)?;
                }
                self.change(id, next, effects)?;
                Ok(told)
            }
        }
    }

    /// Writes the decision of this [`Ending`] once more. When that is committed, no other coordinator had taken over before. `false` if the ending is over.
    ///
    /// # Errors
    /// The record cannot be encoded.
    pub fn confirm(&self, id: &Arc<str>, number: u64, effects: &mut TransactionEffects) -> Result<bool, ResponseError> {
        let Some(known) = self.known.get(id).filter(|known| known.ending == Some(number)) else { return Ok(false) };
        let mut decided = Transaction::clone(&known.transaction);
        self.note_unsurveyed(id, &mut decided);
        let record = records::record(id, &decided, (self.around.feature_level)());
        effects.append(record.map_err(|_| ResponseError::UnknownServerError)?);
        Ok(true)
    }

    /// All partitions have the end markers of this [`Ending`].
    pub fn completed(&mut self, id: &Arc<str>, number: u64, receipts: Arc<Receipts>, effects: &mut TransactionEffects) {
        let Some(known) = self.known.get_mut(id).filter(|known| known.ending == Some(number)) else { return };
        known.ending = None;
        let waiting = std::mem::take(&mut known.waiting);
        let ended = Transaction { receipts, ..Transaction::clone(&known.transaction) };
        self.warn_if_partition_is_rewound(id);
        if let Some(mut next) = ended.complete(effects.now_ms) {
            if next.producer.id != ended.producer.id && ended.receipts.unsurveyed_from_epoch.is_some() {
                Arc::make_mut(&mut next.receipts).unsurveyed_from_epoch = Some(0);
            }
            if let Err(error) = self.change(id, next, effects) {
                tracing::error!(%id, %error, "cannot complete a transaction");
            }
        }
        // It could not be fenced at the load, because its transaction was ending.
        self.fence_if_doubtful(id, effects);
        for waiting in waiting {
            let _ = waiting.send(());
        }
    }

    fn write_markers(&mut self, id: &Arc<str>) {
        let Some(known) = self.known.get_mut(id) else { return };
        let Phase::Prepared(commit) = known.transaction.phase else { return };
        let number = self.around.endings.fetch_add(1, Ordering::Relaxed);
        known.ending = Some(number);
        (self.around.write_markers)(Ending {
            id: Arc::clone(id),
            number,
            partition: self.partition,
            coordinator_epoch: Arc::clone(&self.coordinator_epoch),
            commit,
            loaded_offset: known.loaded_offset,
            is_resumed: known.loaded_offset.is_some() || matches!(known.standing, Standing::Behind(_)),
            transaction: Arc::clone(&known.transaction),
            is_ours: Arc::clone(&self.is_ours),
        });
    }

    fn some(&self, wanted: impl Fn(&Transaction) -> bool) -> Vec<Arc<str>> {
        let found = self.known.iter().filter(|(_, known)| wanted(&known.transaction));
        let mut ids: Vec<Arc<str>> = found.map(|(id, _)| Arc::clone(id)).collect();
        ids.sort();
        ids
    }

    fn abort_late(&mut self, effects: &mut TransactionEffects) {
        let now_ms = effects.now_ms;
        for id in self.some(|transaction| transaction.is_late(now_ms)) {
            self.fence_if_doubtful(&id, effects);
            if self.awaits_survey(&id, &Partitions::new()) {
                continue;
            }
            let Some(late) = self.known.get(&id).filter(|known| known.is_late(now_ms)) else { continue };
            let next = late.transaction.fenced(now_ms);
            tracing::info!(%id, producer_id = next.producer.id, timeout_ms = next.timeout_ms, "a transaction is aborted, because it took longer than its producer allowed (transaction.timeout.ms)");
            effects.cut();
            if let Err(error) = self.change(&id, next, effects) {
                tracing::error!(%id, %error, "cannot abort a transaction");
            }
        }
        effects.set_timer(Due::TimedOut, self.around.sweep_interval);
    }

    /// Aborts what an id has open, and uses up its epochs, because lost records may have given out any of them.
    /// Does nothing while a transaction ends.
    fn fence(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        let Some(known) = self.get(id).filter(|known| !matches!(known.phase, Phase::Prepared(_))) else { return };
        let mut next = known.fenced(effects.now_ms);
        next.producer.epoch = i16::MAX;
        // No survey asks about a fenced producer id, so its epochs that may be used twice stay in doubt.
        if let Some(from_epoch) = next.receipts.unsurveyed_from_epoch {
            let lost_from_epoch = &mut Arc::make_mut(&mut next.receipts).lost_from_epoch;
            *lost_from_epoch = Some(lost_from_epoch.map_or(from_epoch, |lost| lost.min(from_epoch)));
        }
        tracing::warn!(%id, producer_id = next.producer.id, "a producer is fenced, because records about its transaction may be lost; restart it if it still runs");

        effects.cut();
        if let Err(error) = self.change(id, next, effects) {
            tracing::error!(%id, %error, "cannot fence a producer");
        }
    }

    /// Fences the producer, and leaves open what it has open. Its epochs are used up, so its successor gets another
    /// producer id, whose markers end none of that. Does nothing while a transaction ends.
    pub(super) fn retire(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        let Some(known) = self.get(id).filter(|known| !matches!(known.phase, Phase::Prepared(_))) else { return };
        if known.producer.epoch == i16::MAX {
            // Its next state has another producer id, about which nothing is lost.
            if let Some(known) = self.known.get_mut(id) {
                known.loaded_offset = None;
                known.standing = Standing::Newest;
            }
            return;
        }

        // If the record fails, this state comes back. It cannot be committed.
        let mut forgotten = Transaction {
            producer: Producer { epoch: i16::MAX - 1, ..known.producer },
            phase: Phase::Empty,
            partitions: Partitions::new(),
            ..known.clone()
        };
        let producer_id = known.producer.id;
        let mut is_undecided = known.phase == Phase::Ongoing && !self.is_outdated(id);
        if let Some(behind) = self.behind(id) {
            let has_ended_loaded = self.known.get(id).is_some_and(|known| known.loaded_offset.is_none());
            is_undecided &= behind.loaded.phase != Phase::Ongoing || has_ended_loaded;
            Arc::make_mut(&mut forgotten.receipts).lost_from_epoch = Some(behind.lost_from_epoch());
        }

        let before = self.put(id, Arc::new(forgotten));
        // Its markers could also end an older transaction. So each partition asks, and aborts only this one.
        self.retired.entry(producer_id).or_insert(before.filter(|_| is_undecided));
        self.fence(id, effects);
    }

    /// Also runs before each change of the id, because the log may have refused the record at the load.
    fn fence_if_doubtful(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        self.catch_up(id, effects);
        if self.losses.below.is_none() || !self.is_doubtful(id) {
            return self.fence_if_rewound(id, effects);
        }
        if self.is_outdated(id) && self.losses.may_hide_decision() {
            return self.retire(id, effects);
        }

        if let Some(producer) = self.get(id).map(|known| known.producer) {
            self.undecided_from.entry(producer.id).or_insert(producer.epoch);
        }
        self.fence(id, effects);
    }

    /// Whether the id may have had a newer record than the one that was loaded.
    fn is_outdated(&self, id: &str) -> bool {
        self.known.get(id).and_then(|known| known.loaded_offset).is_some_and(|offset| self.losses.may_follow(offset))
    }

    /// Writes the markers of a loaded decision again, unless they could end a later transaction with the same epoch,
    /// or commit a part of one in partitions that went back too. Then each partition asks ([`super::hanging`]).
    fn resume(&mut self, id: &Arc<str>, now_ms: i64) {
        let is_unsafe = |known: &&Transaction| {
            let may_commit_part = known.phase == Phase::Prepared(true) && self.losses.may_be_rewound();
            (known.version < EPOCH_PER_TRANSACTION || may_commit_part) && self.is_outdated(id)
        };
        match self.get(id).filter(is_unsafe).and_then(|known| known.complete(now_ms)) {
            Some(complete) => drop(self.put(id, Arc::new(complete))),
            None => self.write_markers(id),
        }
    }

    /// A producer whose newest record may be lost must not commit: its transaction may have partitions that this
    /// coordinator does not know. Returns whether all these fences are stored.
    pub(super) fn fence_doubtful(&mut self, effects: &mut TransactionEffects) -> bool {
        if self.losses.below.is_none() {
            return true;
        }
        let mut ids: Vec<Arc<str>> = self.known.keys().filter(|id| self.is_doubtful(id)).cloned().collect();
        ids.sort();

        ids.iter().for_each(|id| self.fence_if_doubtful(id, effects));
        self.around.lost_records.notify_one();
        ids.is_empty()
    }

    fn is_doubtful(&self, id: &str) -> bool {
        self.known.get(id).is_some_and(|known| known.loaded_offset.is_some() && known.loaded_offset < self.losses.below)
    }

    /// The leader epoch in which this shard was loaded.
    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    fn forget_expired(&mut self, effects: &mut TransactionEffects) {
        let expiration_ms = self.around.expiration_ms;
        let now_ms = (self.around.without_jumps)(effects.now_ms, expiration_ms);
        for id in self.some(|transaction| transaction.is_forgotten(now_ms, expiration_ms)) {
            // If its tombstone failed, the id would come back as one that needs no survey.
            if self.known.get(&id).is_some_and(|known| !matches!(known.standing, Standing::Newest)) {
                continue;
            }
            let Some(known) = self.known.remove(&id) else { continue };
            effects.cut();
            effects.append(records::removed(&id));
            effects.follow_up(Changed { id, before: Some(known.transaction), ends: false });
        }
        effects.set_timer(Due::Expired, self.around.expiry_interval);
    }
}

impl NoOp for TransactionShard {
    fn no_op() -> CoordinatorRecord {
        records::removed("")
    }
}

impl Shard for TransactionShard {
    type Timer = Due;
    type Followup = Changed;
    type Job = ();
    type Outcome = ();

    /// Without the record that a transaction is complete, its end markers are written once more. A record that adds partitions may go if the transaction's records in them go
    /// with it.
    fn may_be_lost(&self, record: &CoordinatorRecord) -> bool {
        match records::phase(record) {
            Some(Phase::Complete(_)) => true,
            Some(Phase::Ongoing) => {
                let read = records::read(&record.key, record.value.as_deref());
                matches!(read, Ok(Some((_, Some(open)))) if (self.around.share_fate)(self.partition, &open.partitions))
            }
            _ => false,
        }
    }

    fn must_sync(&self, record: &CoordinatorRecord) -> bool {
        let Some(Phase::Prepared(_)) = records::phase(record) else { return false };
        let Ok(Some((_, Some(decided)))) = records::read(&record.key, record.value.as_deref()) else { return true };
        durability::must_sync(&(self.around.image)(), &decided, self.around.syncs_single_replica)
    }

    fn replay(&mut self, replayed: Replayed<'_>) {
        let Replayed::Record { key, value, offset, .. } = replayed else { return };
        self.losses.replayed(offset);
        match records::read(key, value) {
            Ok(Some((id, Some(transaction)))) => {
                if transaction.producer.epoch == i16::MAX && transaction.partitions.is_empty() {
                    self.retired.insert(transaction.producer.id, None);
                }
                self.put(&id, Arc::new(transaction));
                if let Some(known) = self.known.get_mut(&id) {
                    known.loaded_offset = Some(offset);
                }
            }
            Ok(Some((id, None))) => drop(self.known.remove(&id)),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(partition = self.partition, offset, %error, "skipped an invalid record of a transaction");
            }
        }
    }

    fn lost_records(&mut self, below_offset: i64) {
        self.losses.below = self.losses.below.max(Some(below_offset));
    }

    fn settled_records(&mut self, below_offset: i64) {
        self.losses.settled_below = Some(below_offset);
    }

    fn loaded(&mut self, effects: &mut Effects<Self>) {
        if let Some(offset) = (self.around.restored_to)(self.partition) {
            self.lost_records(offset);
            self.losses.settled_below = None;
        }

        let prepared = self.some(|transaction| matches!(transaction.phase, Phase::Prepared(_)));
        tracing::debug!(
            partition = self.partition,
            ids = self.known.len(),
            to_complete = prepared.len(),
            "transactions loaded"
        );
        prepared.iter().for_each(|id| self.resume(id, effects.now_ms));
        self.fence_doubtful(effects);
        self.begin_survey();
        self.begin_fencing(effects);
        effects.set_timer(Due::TimedOut, self.around.sweep_interval);
        effects.set_timer(Due::Expired, self.around.expiry_interval);
    }

    fn timer(&mut self, timer: Due, effects: &mut Effects<Self>) {
        match timer {
            Due::TimedOut => self.abort_late(effects),
            Due::Expired => self.forget_expired(effects),
            Due::Markers(id) => self.write_markers(&id),
        }
    }

    fn appended(&mut self, followup: Changed, result: Result<(), &AppendError>, effects: &mut Effects<Self>) {
        let Changed { id, before, ends } = followup;
        match (result, before) {
            (Ok(()), _) if ends => {
                if let Some(known) = self.known.get_mut(&id) {
                    known.pause = Duration::ZERO;
                    known.loaded_offset = None;
                }
                self.write_markers(&id);
            }
            (Ok(()), _) => {}
            (Err(_), Some(before)) => {
                let was_prepared = matches!(before.phase, Phase::Prepared(_));
                self.put(&id, before);
                if was_prepared && let Some(known) = self.known.get_mut(&id) {
                    // The record of its completion is not in the log, which may refuse the next one at once, too.
                    known.pause = longer(known.pause);
                    effects.set_timer(Due::Markers(id), known.pause);
                }
            }
            (Err(_), None) => drop(self.known.remove(&id)),
        }
    }

    fn work((): ()) {}

    fn worked(&mut self, (): (), _: &mut Effects<Self>) {}

    fn unload(&mut self) {
        self.is_ours.store(false, Ordering::Release);
    }
}

impl Drop for TransactionShard {
    /// Also after a panic, when nobody calls `unload`.
    fn drop(&mut self) {
        self.is_ours.store(false, Ordering::Release);
    }
}
