//! The rules of one transactional id: its producer, and the transaction that it has open or has ended last.
//!
//! Old clients (version 0) keep their epoch from transaction to transaction. Newer ones (version 2, KIP-890) get another
//! epoch at each end, so nothing that comes late can reach the next transaction.

use kafka_protocol::ResponseError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::receipts::Receipts;
pub use crate::coordinator::records::Producer;

pub const NO_PRODUCER_ID: i64 = -1;
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// Clients never get the highest epoch, so that the coordinator can always fence them.
const LAST_CLIENT_EPOCH: i16 = i16::MAX - 1;
/// From this version of the protocol on, each end of a transaction raises the epoch.
pub const EPOCH_PER_TRANSACTION: i16 = 2;

/// The partitions of a transaction, by topic.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// Where the transaction is. `bool`: whether it is committed (or else aborted).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Empty,
    Ongoing,
    /// The decision is in the log. The partitions do not all have their end markers yet.
    Prepared(bool),
    Complete(bool),
}

impl Phase {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepared(true),
        Self::Prepared(false),
        Self::Complete(true),
        Self::Complete(false),
    ];

    /// Kafka's number in the log.
    pub fn code(self) -> i8 {
        match self {
            Self::Empty => 0,
            Self::Ongoing => 1,
            Self::Prepared(true) => 2,
            Self::Prepared(false) => 3,
            Self::Complete(true) => 4,
            Self::Complete(false) => 5,
        }
    }

    /// Whether a transactional id may go from this phase to `next`.
    fn may_become(self, next: Self) -> bool {
        match (self, next) {
            (Self::Empty | Self::Complete(_), Self::Empty | Self::Ongoing) => true,
            // Newer clients also abort a transaction in which they have written nothing.
            (Self::Empty | Self::Complete(_), Self::Prepared(commit)) => !commit,
            (Self::Ongoing, Self::Ongoing | Self::Prepared(_)) => true,
            (Self::Prepared(decided), Self::Complete(committed)) => decided == committed,
            _ => false,
        }
    }

    /// The name that tools show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepared(true) => "PrepareCommit",
            Self::Prepared(false) => "PrepareAbort",
            Self::Complete(true) => "CompleteCommit",
            Self::Complete(false) => "CompleteAbort",
        }
    }
}

/// Why a request changes nothing now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Error(ResponseError),
    /// The last transaction still waits for its end markers.
    Completing,
    /// The epochs of the producer id are used up, or there is no producer id yet. Ask again with a new one.
    NeedsProducerId,
}

impl From<ResponseError> for Refusal {
    fn from(error: ResponseError) -> Self {
        Self::Error(error)
    }
}

/// EndTxn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    pub producer: Producer,
    pub commit: bool,
    /// Of the transaction protocol.
    pub version: i16,
}

/// What follows from InitProducerId.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Begun {
    Ready(Transaction),
    /// The producer before left a transaction open. It is aborted first, and then the client is answered.
    AbortsFirst(Transaction),
}

/// What follows from EndTxn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The client has asked again. It continues as this producer.
    Before(Producer),
    Now(Transaction, Producer),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: Producer,
    /// The producer id of the last transaction.
    pub previous_producer_id: i64,
    /// Follows when the transaction is complete. -1: the same one.
    pub next_producer_id: i64,
    /// The epoch with which the client asked for the current one, so that it can ask again. Only in memory.
    pub last_epoch: i16,
    pub timeout_ms: i32,
    pub phase: Phase,
    pub partitions: Partitions,
    /// -1: no transaction has begun.
    pub started_ms: i64,
    pub updated_ms: i64,
    /// The protocol's version that the client used last.
    pub version: i16,
    pub receipts: Arc<Receipts>,
}

impl Transaction {
    /// InitProducerId. `known`: the id's state, if there is one. `expected`: who the client was until now.
    ///
    /// # Errors
    /// [`Refusal`], with `ProducerFenced` if there is a newer producer.
    pub fn begin(
        known: Option<&Self>,
        expected: Option<Producer>,
        timeout_ms: i32,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Begun, Refusal> {
        let Some(known) = known else {
            let id = new_producer_id.ok_or(Refusal::NeedsProducerId)?;
            return Ok(Begun::Ready(Self {
                producer: Producer { id, epoch: 0 },
                previous_producer_id: NO_PRODUCER_ID,
                next_producer_id: NO_PRODUCER_ID,
                last_epoch: NO_PRODUCER_EPOCH,
                timeout_ms,
                phase: Phase::Empty,
                partitions: Partitions::new(),
                started_ms: -1,
                updated_ms: now_ms,
                version: 0,
                receipts: Arc::default(),
            }));
        };
        let Producer { id, epoch } = known.producer;
        let is_known =
            |one: Producer| one.id == id || (one.id == known.previous_producer_id && one.epoch >= LAST_CLIENT_EPOCH);
        if !expected.is_none_or(is_known) {
            return Err(ResponseError::ProducerFenced.into());
        }
        match known.phase {
            Phase::Prepared(_) => return Err(Refusal::Completing),
            Phase::Ongoing => return Ok(Begun::AbortsFirst(known.fenced(now_ms))),
            Phase::Empty | Phase::Complete(_) => {}
        }
        let mut next = Self {
            timeout_ms,
            phase: Phase::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            next_producer_id: NO_PRODUCER_ID,
            ..known.clone()
        };
        let is_current = expected.is_none_or(|one| one.epoch == epoch);
        if is_current {
            next.last_epoch = expected.map_or(NO_PRODUCER_EPOCH, |one| one.epoch);
            if epoch >= LAST_CLIENT_EPOCH {
                next.producer = Producer { id: new_producer_id.ok_or(Refusal::NeedsProducerId)?, epoch: 0 };
                next.previous_producer_id = id;
                next.receipts = Arc::default();
            } else {
                next.producer.epoch = epoch + 1;
            }
        } else if expected.is_some_and(|one| one.epoch != known.last_epoch) {
            return Err(ResponseError::ProducerFenced.into());
        }
        Ok(Begun::Ready(next))
    }

    /// Aborts the transaction and raises the epoch, so that its producer can't continue.
    pub fn fenced(&self, now_ms: i64) -> Self {
        Self {
            producer: Producer { epoch: self.producer.epoch.saturating_add(1), ..self.producer },
            last_epoch: NO_PRODUCER_EPOCH,
            phase: Phase::Prepared(false),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    fn check(&self, producer: Producer) -> Result<(), Refusal> {
        if self.next_producer_id != NO_PRODUCER_ID && producer.id == self.next_producer_id {
            return Err(Refusal::Completing);
        }
        if producer.id != self.producer.id {
            return Err(ResponseError::InvalidProducerIdMapping.into());
        }
        if producer.epoch != self.producer.epoch {
            return Err(ResponseError::ProducerFenced.into());
        }
        match self.phase {
            Phase::Prepared(_) => Err(Refusal::Completing),
            _ => Ok(()),
        }
    }

    pub fn has(&self, topic: &str, partition: i32) -> bool {
        self.partitions.get(topic).is_some_and(|partitions| partitions.contains(&partition))
    }

    pub fn has_all(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, some)| some.iter().all(|partition| self.has(topic, *partition)))
    }

    /// Adds partitions, which begins a transaction if none is open. `None`: it has them already.
    ///
    /// # Errors
    /// [`Refusal`], with `InvalidProducerIdMapping` or `ProducerFenced` for another producer.
    pub fn add(
        &self,
        producer: Producer,
        added: &Partitions,
        version: i16,
        now_ms: i64,
    ) -> Result<Option<Self>, Refusal> {
        self.check(producer)?;
        let is_open = self.phase == Phase::Ongoing;
        if is_open && added.iter().all(|(topic, some)| some.iter().all(|partition| self.has(topic, *partition))) {
            return Ok(None);
        }
        let mut next = self.clone();
        for (topic, partitions) in added {
            next.partitions.entry(Arc::clone(topic)).or_default().extend(partitions);
        }
        if !is_open {
            next.started_ms = now_ms;
        }
        Ok(Some(Self { phase: Phase::Ongoing, updated_ms: now_ms, version, ..next }))
    }

    /// Checks that the producer has this transaction open. Ask [`Self::has`] for its partitions then.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn verify(&self, producer: Producer) -> Result<(), Refusal> {
        self.check(producer)
    }

    /// Whether the client can have got the current producer from an answer that it missed. Old clients get none.
    fn is_repeated(&self, end: &End) -> bool {
        let asked = end.producer;
        let raised = asked.id == self.producer.id && asked.epoch.checked_add(1) == Some(self.producer.epoch);
        let renewed = asked.id == self.previous_producer_id
            && asked.epoch == LAST_CLIENT_EPOCH
            && self.producer.epoch == 0
            && matches!(self.phase, Phase::Complete(_));
        end.version.min(self.version) >= EPOCH_PER_TRANSACTION && (raised || renewed)
    }

    /// EndTxn.
    ///
    /// # Errors
    /// [`Refusal`]: `InvalidProducerIdMapping` and `ProducerFenced` for another producer, `InvalidTxnState` if there is nothing to end.
    pub fn end(&self, end: &End, new_producer_id: Option<i64>, now_ms: i64) -> Result<Ended, Refusal> {
        let raises_epoch = end.version >= EPOCH_PER_TRANSACTION;
        // The client may know its next epoch already, and end a transaction in which it has written nothing.
        if raises_epoch && matches!(self.phase, Phase::Prepared(_)) {
            return Err(Refusal::Completing);
        }
        let is_repeated = self.is_repeated(end);
        if end.producer.id != self.producer.id && !is_repeated {
            return Err(ResponseError::InvalidProducerIdMapping.into());
        }
        let is_current = end.producer == self.producer;
        let is_valid = match self.phase {
            Phase::Empty | Phase::Ongoing | Phase::Prepared(_) => is_current,
            Phase::Complete(_) => is_current || is_repeated,
        };
        if !is_valid {
            return Err(ResponseError::ProducerFenced.into());
        }
        match self.phase {
            Phase::Prepared(_) => Err(Refusal::Completing),
            Phase::Ongoing => self.prepare(end, new_producer_id, now_ms),
            Phase::Complete(committed) if is_repeated || !raises_epoch => {
                match (committed, end.commit) {
                    // A time-out took the last epoch, which no client may have. Ending nothing once more leads to a new producer id.
                    (false, false) if raises_epoch && self.producer.epoch > LAST_CLIENT_EPOCH => {
                        self.prepare(end, new_producer_id, now_ms)
                    }
                    (before, now) if before == now => Ok(Ended::Before(self.producer)),
                    // It was aborted because it took too long. The client may go on with a new producer.
                    (false, true) if is_repeated => Err(ResponseError::ProducerFenced.into()),
                    _ => Err(ResponseError::InvalidTxnState.into()),
                }
            }
            // The client does not know whether it has written anything.
            Phase::Empty | Phase::Complete(_) if raises_epoch && !end.commit => {
                self.prepare(end, new_producer_id, now_ms)
            }
            Phase::Empty | Phase::Complete(_) => Err(ResponseError::InvalidTxnState.into()),
        }
    }

    fn prepare(&self, end: &End, new_producer_id: Option<i64>, now_ms: i64) -> Result<Ended, Refusal> {
        let mut next =
            Self { phase: Phase::Prepared(end.commit), updated_ms: now_ms, version: end.version, ..self.clone() };
        if self.phase != Phase::Ongoing {
            next.started_ms = now_ms;
        }
        if end.version < EPOCH_PER_TRANSACTION {
            return Ok(Ended::Now(next, self.producer));
        }
        next.last_epoch = self.producer.epoch;
        next.producer.epoch = self.producer.epoch.saturating_add(1);
        let mut told = next.producer;
        if self.producer.epoch >= LAST_CLIENT_EPOCH {
            told = Producer { id: new_producer_id.ok_or(Refusal::NeedsProducerId)?, epoch: 0 };
            next.next_producer_id = told.id;
        }
        Ok(Ended::Now(next, told))
    }

    /// All partitions have their end markers. `None` if no end was prepared.
    pub fn complete(&self, now_ms: i64) -> Option<Self> {
        let Phase::Prepared(committed) = self.phase else { return None };
        let mut next = Self {
            phase: Phase::Complete(committed),
            partitions: Partitions::new(),
            updated_ms: now_ms,
            previous_producer_id: self.producer.id,
            next_producer_id: NO_PRODUCER_ID,
            ..self.clone()
        };
        if self.next_producer_id != NO_PRODUCER_ID {
            next.producer = Producer { id: self.next_producer_id, epoch: 0 };
            next.receipts = Arc::default();
        }
        Some(next)
    }

    /// What holds for each state that these rules make. `before`: the state that it follows, if the id had one.
    pub fn invariants(&self, before: Option<&Self>) {
        let (producer, is_prepared) = (self.producer, matches!(self.phase, Phase::Prepared(_)));
        let is_over = matches!(self.phase, Phase::Empty | Phase::Complete(_));
        debug_assert!(!is_over || self.partitions.is_empty(), "partitions without a transaction: {self:?}");
        debug_assert!(is_prepared || self.next_producer_id == NO_PRODUCER_ID, "a next producer id is left: {self:?}");
        let Some(before) = before else {
            debug_assert!(self.phase == Phase::Empty && producer.epoch == 0, "a new id begins as {self:?}");
            return;
        };
        debug_assert!(before.phase.may_become(self.phase), "{:?} became {:?}", before.phase, self.phase);
        if producer.id == before.producer.id {
            debug_assert!(producer.epoch >= before.producer.epoch, "the epoch fell from {before:?} to {self:?}");
        } else {
            debug_assert!(is_over && producer.epoch == 0, "the producer id changed from {before:?} to {self:?}");
        }
        if before.phase == Phase::Ongoing {
            // A partition that is left out would get no marker.
            let is_kept = |(topic, some): (&Arc<str>, &BTreeSet<i32>)| some.iter().all(|one| self.has(topic, *one));
            debug_assert!(before.partitions.iter().all(is_kept), "partitions were lost from {before:?} to {self:?}");
        }
    }

    /// Whether the transaction is open for longer than its producer wanted. After a clock was set back, its start can lie in the future. Readers must not wait until
    /// then.
    pub fn is_late(&self, now_ms: i64) -> bool {
        let timeout_ms = u64::try_from(self.timeout_ms).unwrap_or(0);
        self.phase == Phase::Ongoing && self.started_ms.abs_diff(now_ms) > timeout_ms
    }

    /// Whether nobody has used the id for this time.
    pub fn is_forgotten(&self, now_ms: i64, expiration_ms: i64) -> bool {
        matches!(self.phase, Phase::Empty | Phase::Complete(_))
            && now_ms.saturating_sub(self.updated_ms) >= expiration_ms
    }
}

#[cfg(test)]
mod tests;
