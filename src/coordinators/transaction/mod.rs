//! The transaction coordinator (KIP-98, KIP-890). It keeps the state of each transactional id in `__transaction_state`.
//!
//! [`state`] has the rules of one id, [`shard`] applies them to the ids of one partition, and [`records`] has their format in the log. [`markers`] ends
//! transactions in the partitions that have their records.

mod commits;
mod durability;
pub mod hanging;
mod losses;
pub mod markers;
pub mod receipts;
pub mod records;
mod restored;
mod rewinds;
mod sessions;
pub mod shard;
pub mod state;
pub mod survey;
pub mod traces;

use kafka_protocol::ResponseError;
use metrics::{Counter, Histogram};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::markers::{Answers, Markers, Written, longer};
use self::restored::Restored;
use self::shard::{Delay, Ending, Surroundings, TransactionShard};
use self::state::{End, Partitions, Producer, Transaction};
use crate::config::BrokerConfig;
use crate::coordinator::log::{CoordinatorLog, TopicUnavailable};
use crate::coordinator::partition_for;
use crate::coordinator::replica_log::shares_fate;
use crate::coordinator::runtime::{Effects, Runtime};
use crate::metrics::sampled::Sampled;
use crate::metrics::{Registry, table};
use crate::protocol::compression::Compression;
use crate::types::time::SharedClock;
use crate::types::vital::vital;
use crate::types::{LeaderEpoch, task};

/// The feature with the version of the transaction protocol that clients may use.
pub const TRANSACTION_VERSION: &str = crate::cluster::decide::features::TRANSACTION_VERSION;

/// How long a request waits until the last transaction is complete. Clients that are told to ask again pause for up to 100 ms.
const PATIENCE: Duration = Duration::from_millis(100);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Coordinates the transactional ids whose partition of `__transaction_state` this broker leads.
pub struct TransactionCoordinator {
    log: Arc<dyn CoordinatorLog>,
    runtime: Runtime<TransactionShard>,
    pub markers: Markers,
    pub metrics: TransactionMetrics,
    /// See [`Surroundings::lost_records`].
    lost_records: Arc<Notify>,
    /// See [`Surroundings::rewound`].
    rewound: Arc<Mutex<BTreeSet<i32>>>,
    restored: Mutex<Restored>,
}

/// Kafka's `AddPartitionsToTxnManager`: what leaders ask the coordinators of transactions.
pub struct TransactionMetrics {
    pub verification_ms: Histogram,
    pub verification_failures: Counter,
}

impl TransactionMetrics {
    pub fn new(registry: &Registry) -> Self {
        Self {
            verification_ms: registry.histogram(&table::VERIFICATION_TIME_MS, &[]),
            verification_failures: registry.counter(&table::VERIFICATION_FAILURES, &[]),
        }
    }
}

/// Has the shard decide something about an ending. Repeats that until the decision is in the log, because nobody else would go on with the ending. `None`: this broker
/// coordinates the transaction no more.
async fn decide_in_the_end<R: Send + 'static>(
    runtime: &Runtime<TransactionShard>,
    ending: &Ending,
    decide: impl Fn(&mut TransactionShard, &Arc<str>, u64, &mut Effects<TransactionShard>) -> Result<R, ResponseError>
    + Clone
    + Send
    + 'static,
) -> Option<R> {
    let mut pause = Duration::ZERO;
    loop {
        let (id, number) = (Arc::clone(&ending.id), ending.number);
        let decide = decide.clone();
        let decided = runtime.decide(ending.partition, move |shard, effects| decide(shard, &id, number, effects));
        match decided.await {
            Ok(answer) => return Some(answer),
            Err(error) => tracing::debug!(id = %ending.id, %error, "the end of a transaction is not stored yet"),
        }
        pause = longer(pause);
        sleep(pause).await;
        if !ending.is_ours.load(Ordering::Acquire) {
            return None;
        }
    }
}

impl TransactionCoordinator {
    pub fn new(
        markers: Markers,
        config: &BrokerConfig,
        log: Arc<dyn CoordinatorLog>,
        clock: SharedClock,
        metrics: TransactionMetrics,
    ) -> Arc<Self> {
        let cluster = Arc::clone(&markers.brokers.cluster);
        let (replicas, image_of) = (Arc::clone(&markers.replicas), Arc::clone(&cluster));
        let share_fate = move |state_partition, partitions: &Partitions| {
            let image = image_of.image();
            partitions.iter().all(|(topic, some)| {
                let Some(topic_id) = image.topic_id(topic) else { return false };
                let here = |index: &i32| replicas.partition(topic_id, *index);
                some.iter()
                    .all(|index| here(index).is_some_and(|one| shares_fate(&image, &replicas, state_partition, &one)))
            })
        };
        let replicas = Arc::clone(&markers.replicas);
        let without_jumps = move |wall_ms, period_ms| replicas.clock_jumps().now_for_ms(wall_ms, period_ms);
        let millis = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(1).max(1));
        Arc::new_cyclic(|coordinator: &Weak<Self>| {
            let for_shards = Arc::clone(&cluster);
            let asked = Weak::clone(coordinator);
            let of_restore = Weak::clone(coordinator);
            let surveyor = Weak::clone(coordinator);
            let coordinator = Weak::clone(coordinator);
            let lost_records = Arc::new(Notify::new());
            let around = Arc::new(Surroundings {
                image: Box::new(move || for_shards.image()),
                syncs_single_replica: config.sync_single_replica,
                feature_level: Box::new(move || cluster.image().feature_level(TRANSACTION_VERSION).unwrap_or(0)),
                share_fate: Box::new(share_fate),
                write_markers: Box::new(move |ending| {
                    if let Some(coordinator) = coordinator.upgrade() {
                        task::spawn(vital(async move { coordinator.write_markers(ending).await }));
                    }
                }),
                can_logs_diverge: Box::new(move || asked.upgrade().is_some_and(|one| one.markers.can_logs_diverge())),
                survey: Box::new(move |survey| {
                    if let Some(coordinator) = surveyor.upgrade() {
                        task::spawn(vital(async move { coordinator.survey(survey).await }));
                    }
                }),
                sweep_interval: millis(config.transaction_abort_timed_out_transaction_cleanup_interval_ms),
                expiry_interval: millis(config.transaction_remove_expired_transaction_cleanup_interval_ms),
                expiration_ms: i64::from(config.transactional_id_expiration_ms),
                without_jumps: Box::new(without_jumps),
                endings: AtomicU64::new(0),
                lost_records: Arc::clone(&lost_records),
                rewound: Arc::default(),
                restored_to: Box::new(move |index| of_restore.upgrade()?.restored_to(index)),
            });
            let rewound = Arc::clone(&around.rewound);
            let make =
                move |partition, leader_epoch| TransactionShard::new(partition, leader_epoch, Arc::clone(&around));
            let runtime = Runtime::new(Arc::clone(&log), clock, Compression::None, make);
            Self { log, runtime, markers, metrics, lost_records, rewound, restored: Mutex::default() }
        })
    }

    /// The partition of `__transaction_state` for this id. Its leader is the id's coordinator.
    pub fn partition_for(&self, id: &str) -> i32 {
        partition_for(id, self.log.partition_count())
    }

    /// Creates `__transaction_state` if it does not exist.
    ///
    /// # Errors
    /// It cannot be created.
    pub async fn ensure_topic(&self) -> Result<(), TopicUnavailable> {
        self.log.ensure_topic().await
    }

    /// This broker now leads a partition of `__transaction_state`.
    pub fn lead(&self, partition: i32, leader_epoch: LeaderEpoch) {
        self.runtime.lead(partition, leader_epoch);
    }

    /// This broker no longer leads a partition of `__transaction_state`, up to `leader_epoch` if it is known.
    pub fn resign(&self, partition: i32, leader_epoch: Option<LeaderEpoch>) {
        self.runtime.resign(partition, leader_epoch);
    }

    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }

    /// Writes the end markers of a transaction, then completes it.
    async fn write_markers(&self, ending: Ending) {
        let mut answers = Answers::new();
        let is_written = self.write_all_markers(&ending, &mut answers).await;
        self.markers.unfinished.lock().remove(&ending.number);
        if !is_written {
            return;
        }

        let mut receipts = self.markers.receipts_after(&ending, &answers);
        if self.doubts(&ending) {
            // The survey may not have reported yet.
            Arc::make_mut(&mut receipts).unsurveyed_from_epoch.get_or_insert(ending.transaction.producer.epoch);
        }
        // Otherwise another coordinator, or this one after it has loaded the log again, writes the markers once more.
        let _ = decide_in_the_end(&self.runtime, &ending, move |shard, id, number, effects| {
            shard.completed(id, number, Arc::clone(&receipts), effects);
            Ok(())
        })
        .await;
    }

    /// `false` if another coordinator has taken over.
    async fn write_all_markers(&self, ending: &Ending, answers: &mut Answers) -> bool {
        let mut missing = ending.transaction.partitions.clone();
        loop {
            match self.markers.write_all(ending, self.doubts(ending), &mut missing, answers).await {
                Written::All => return true,
                Written::TakenOver => return false,
                Written::Fenced => {}
            }
            // Before the confirmation: after it, a successor may have written markers, and this one would outrank it.
            let known_epoch = self.markers.highest_known_epoch(ending, &missing).await;
            // Usually another coordinator has taken over. If not, somebody has written a marker with a wrong epoch, and the transaction would never end.
            if decide_in_the_end(&self.runtime, ending, |shard, id, number, effects| shard.confirm(id, number, effects))
                .await
                != Some(true)
            {
                return false;
            }
            Markers::rise(ending, &missing, known_epoch).await;
        }
    }

    /// How long partitions took to load, in milliseconds.
    pub fn load_ms(&self) -> &Sampled {
        &self.runtime.load_ms
    }

    async fn new_producer_id(&self) -> Result<i64, ResponseError> {
        self.markers.brokers.cluster.next_producer_id().await.map_err(|error| {
            tracing::warn!(%error, "no new producer id");
            ResponseError::CoordinatorNotAvailable
        })
    }

    /// Asks the shard again until the last transaction is complete, and with a new producer id where it needs one.
    async fn decide<R, F>(&self, ask: impl Fn(Option<i64>) -> F) -> Result<R, ResponseError>
    where
        F: Future<Output = Result<R, Delay>>,
    {
        let deadline = Instant::now() + PATIENCE;
        let mut producer_id = None;
        loop {
            match ask(producer_id).await {
                Ok(answer) => return Ok(answer),
                Err(Delay::Error(error)) => return Err(error),
                Err(Delay::NeedsProducerId) => producer_id = Some(self.new_producer_id().await?),
                Err(Delay::Completing(over)) => {
                    if timeout_at(deadline, over).await.is_err() {
                        return Err(ResponseError::ConcurrentTransactions);
                    }
                }
            }
        }
    }

    /// InitProducerId with a transactional id. `expected`: who the client was until now.
    ///
    /// # Errors
    /// Kafka's codes: `ProducerFenced`, `ConcurrentTransactions`, and those of a coordinator.
    pub async fn begin(
        &self,
        id: &Arc<str>,
        expected: Option<Producer>,
        timeout_ms: i32,
    ) -> Result<Producer, ResponseError> {
        let partition = self.partition_for(id);
        self.decide(|producer_id| {
            let id = Arc::clone(id);
            self.runtime.decide_as_leader(partition, is_refusal, move |shard, effects| {
                shard.begin(&id, expected, timeout_ms, producer_id, effects)
            })
        })
        .await
    }

    /// Adds partitions to the producer's transaction, which begins with the first one.
    ///
    /// # Errors
    /// Kafka's codes: `InvalidProducerIdMapping`, `ProducerFenced`, `ConcurrentTransactions`, and those of a coordinator.
    pub async fn add(
        &self,
        id: &Arc<str>,
        producer: Producer,
        partitions: Partitions,
        version: i16,
    ) -> Result<(), ResponseError> {
        let (partition, partitions) = (self.partition_for(id), Arc::new(partitions));
        self.decide(|_| {
            let (id, partitions) = (Arc::clone(id), Arc::clone(&partitions));
            self.runtime.decide_as_leader(partition, is_refusal, move |shard, effects| {
                shard.add(&id, producer, &partitions, version, effects)
            })
        })
        .await
    }

    /// The producer's transaction, if it has one open. The caller refuses those of `partitions` that it lacks.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub async fn verify(
        &self,
        id: &Arc<str>,
        producer: Producer,
        partitions: &Partitions,
    ) -> Result<Arc<Transaction>, ResponseError> {
        let partition = self.partition_for(id);
        self.decide(|_| {
            let (id, partitions) = (Arc::clone(id), partitions.clone());
            let needs_proof = move |answer: &Result<Arc<Transaction>, Delay>| {
                is_refusal(answer) || answer.as_ref().is_ok_and(|open| !open.has_all(&partitions))
            };
            self.runtime.decide_as_leader(partition, needs_proof, move |shard, _| shard.verify(&id, producer))
        })
        .await
    }

    /// Decides how the producer's transaction ends. Returns who the producer is then.
    ///
    /// # Errors
    /// As [`Self::add`], and `InvalidTxnState` if there is nothing to end.
    pub async fn end(&self, id: &Arc<str>, end: End) -> Result<Producer, ResponseError> {
        let partition = self.partition_for(id);
        self.decide(|producer_id| {
            let id = Arc::clone(id);
            // A success without a record takes the request for a repetition. But older clients keep their epoch, so it
            // may be about a later transaction that only another coordinator knows.
            let needs_proof = |answer: &Result<Producer, Delay>| answer.is_ok() || is_refusal(answer);
            self.runtime.decide_as_leader(partition, needs_proof, move |shard, effects| {
                shard.end(&id, &end, producer_id, effects)
            })
        })
        .await
    }

    /// DescribeTransactions.
    ///
    /// # Errors
    /// `TransactionalIdNotFound`, and those of a coordinator.
    pub async fn describe(&self, id: &Arc<str>) -> Result<Arc<Transaction>, ResponseError> {
        let described = Arc::clone(id);
        let decided = self.runtime.decide(self.partition_for(id), move |shard, _| {
            shard.describe(&described).ok_or(ResponseError::TransactionalIdNotFound)
        });
        decided.await
    }

    /// All transactional ids that this broker coordinates, sorted by id.
    ///
    /// # Errors
    /// Those of a coordinator, for example while it loads.
    pub async fn list(&self) -> Result<Vec<(Arc<str>, Arc<Transaction>)>, ResponseError> {
        let mut all: HashMap<Arc<str>, Arc<Transaction>> = HashMap::new();
        for partition in self.runtime.partitions() {
            let listed = self.runtime.decide(partition, |shard, _| {
                let of_shard = shard.all().map(|(id, transaction)| (Arc::clone(id), Arc::clone(transaction)));
                Ok::<_, ResponseError>(of_shard.collect::<Vec<_>>())
            });
            // A partition that lacks replicas commits nothing, and so answers nothing.
            match timeout(LIST_TIMEOUT, listed).await.unwrap_or(Err(ResponseError::CoordinatorNotAvailable)) {
                Ok(listed) => all.extend(listed),
                // The partition has another leader now.
                Err(ResponseError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        let mut all: Vec<_> = all.into_iter().collect();
        all.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(all)
    }
}

/// Whether the producer gives up its transaction, or ends, after this answer.
fn is_refusal<R>(answer: &Result<R, Delay>) -> bool {
    use ResponseError::{
        InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, ProducerFenced, TransactionAbortable,
    };
    matches!(
        answer,
        Err(Delay::Error(
            InvalidProducerIdMapping | ProducerFenced | InvalidProducerEpoch | InvalidTxnState | TransactionAbortable
        ))
    )
}

#[cfg(test)]
mod tests;
