//! Before a transaction's first records in a partition are appended, its coordinator must know of the partition. Otherwise the transaction could end without them,
//! and nobody would ever end it there (KIP-890).

use kafka_protocol::ResponseError;
use std::collections::HashSet;
use std::sync::Arc;

use crate::api::Broker;
use crate::cluster::MetadataImage;
use crate::log::LogError;
use crate::protocol::produce_request::{ProduceRequest, TopicData};
use crate::protocol::record_batch::BatchHeader;
use crate::replica::Partition;
use crate::transaction::state::{Partitions, Producer};
use crate::transaction::traces::is_inherited;
use crate::types::TopicIdPartition;
use crate::types::topic_name::is_internal;

/// First version with which the broker adds partitions to the transaction. Before, clients do.
pub(super) const ADDING_VERSION: i16 = 12;
/// First version that knows TRANSACTION_ABORTABLE.
const ABORTABLE_VERSION: i16 = 11;

/// How often the coordinator is asked again because the transaction before ended meanwhile.
const MOST_QUESTIONS: usize = 3;

/// What the coordinator says about a request's batches.
#[derive(Default)]
pub struct Confirmed {
    /// Each partition whose transaction begins with this request, with the log's permission.
    guards: Vec<Guarded>,
    refused: Option<ResponseError>,
    /// Those that this broker did not lead yet. They are refused if it leads them by the time of the append, because
    /// only a leader ends what an earlier transaction has left open.
    followed: Vec<TopicIdPartition>,
}

struct Guarded {
    partition: Arc<Partition>,
    producer: Producer,
    /// `None` for an open transaction of an earlier leader, which may have lost its marker.
    guard: Option<u64>,
}

/// Each log counts its own guards, so a number means nothing without its partition.
type Permission = (TopicIdPartition, Option<u64>);

impl Guarded {
    fn permission(&self) -> Permission {
        (self.partition.id(), self.guard)
    }
}

/// Whether the coordinator was asked about all these.
fn are_among(asked: &HashSet<Permission>, mut now: impl Iterator<Item = Permission>) -> bool {
    now.all(|permission| asked.contains(&permission))
}

impl Confirmed {
    /// The permission for a partition's batch. `None`: it needs none.
    ///
    /// # Errors
    /// What the coordinator has answered.
    pub fn guard(&self, partition: &Arc<Partition>) -> Result<Option<u64>, ResponseError> {
        if self.followed.contains(&partition.id()) && partition.check_leader(-1).is_ok() {
            return Err(ResponseError::NotLeaderOrFollower);
        }
        match (self.guards.iter().find(|one| Arc::ptr_eq(&one.partition, partition)), self.refused) {
            (Some(_), Some(error)) => Err(error),
            (Some(one), None) => Ok(one.guard),
            (None, _) => Ok(None),
        }
    }
}

/// Asks the coordinator about all partitions of the request whose transaction is not open yet.
pub async fn confirm(broker: &Broker, api_version: i16, request: &ProduceRequest) -> Confirmed {
    match request.transactional_id.as_deref() {
        // In a box, so that other requests need no space for it.
        Some(id) => Box::pin(ask(broker, api_version, request, Arc::from(id))).await,
        None => Confirmed::default(),
    }
}

async fn ask(broker: &Broker, api_version: i16, request: &ProduceRequest, id: Arc<str>) -> Confirmed {
    let mut followed = Vec::new();
    let (mut guards, mut partitions) = begun(broker, api_version, request, &mut followed);
    for _ in 0..MOST_QUESTIONS {
        let Some(producer) = guards.first().map(|one| one.producer) else { break };
        if guards.iter().any(|one| one.producer != producer) {
            return Confirmed { guards, followed, refused: Some(ResponseError::InvalidProducerIdMapping) };
        }
        let adds = api_version >= ADDING_VERSION;
        if let Err(error) = broker.confirm_transaction(&id, producer, partitions, adds).await {
            return Confirmed { guards, followed, refused: Some(for_producers(error, api_version)) };
        }
        // The end of the transaction before takes the permissions away, because nobody knows which of the two the batches belong to. Then there are new ones.
        let asked: HashSet<Permission> = guards.iter().map(Guarded::permission).collect();
        (guards, partitions) = begun(broker, api_version, request, &mut followed);
        if are_among(&asked, guards.iter().map(Guarded::permission)) {
            return Confirmed { guards, followed, refused: None };
        }
    }
    let refused = (!guards.is_empty()).then_some(ResponseError::NotEnoughReplicas);
    Confirmed { guards, followed, refused }
}

/// The partitions in which a transaction would begin or may have ended, also by name. Adds to [`Confirmed::followed`].
fn begun(
    broker: &Broker,
    api_version: i16,
    request: &ProduceRequest,
    followed: &mut Vec<TopicIdPartition>,
) -> (Vec<Guarded>, Partitions) {
    let image = broker.cluster.image();
    let (mut guards, mut partitions) = (Vec::new(), Partitions::new());
    for topic in &request.topics {
        // No client adds a coordinator's partition to its transaction. The append refuses a batch without a permission.
        let Some((name, topic_id)) = named(&image, topic).filter(|(name, _)| !is_internal(name)) else { continue };
        for wanted in &topic.partitions {
            let header = wanted.records.as_ref().and_then(|records| BatchHeader::parse(records).ok());
            let Some(header) = header.filter(|header| header.attributes.is_transactional()) else { continue };
            let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
            // The append says what is wrong with other partitions.
            let Ok(partition) = broker.replicas.hosted(topic_id, wanted.index) else { continue };
            followed.extend(partition.check_leader(-1).is_err().then(|| partition.id()));
            let (guard, is_unknown) =
                match partition.log().transaction_guard(producer.id, producer.epoch, header.base_sequence) {
                    Ok(guard) => (guard, false),
                    // The append may be able to read the producers, and find an open transaction.
                    Err(LogError::Store(_)) => (None, true),
                    Err(_) => continue,
                };
            // Newer clients have another epoch in their next transaction. Even a single log directory can have a decision
            // without its marker, which would then end these records too.
            let may_have_ended = || api_version < ADDING_VERSION && is_inherited(&partition, producer.id);
            if guard.is_some() || is_unknown || may_have_ended() {
                partitions.entry(Arc::clone(&name)).or_default().insert(wanted.index);
                guards.push(Guarded { partition, producer, guard });
            }
        }
    }
    (guards, partitions)
}

fn named(image: &MetadataImage, topic: &TopicData) -> Option<(Arc<str>, uuid::Uuid)> {
    let known = if topic.name.is_empty() { image.topic_by_id(&topic.topic_id) } else { image.topic(&topic.name) };
    known.map(|known| (Arc::clone(&known.name), known.id))
}

/// Producers retry some of the coordinator's errors only under another name.
fn for_producers(error: ResponseError, api_version: i16) -> ResponseError {
    match error {
        ResponseError::CoordinatorLoadInProgress
        | ResponseError::CoordinatorNotAvailable
        | ResponseError::NotCoordinator => ResponseError::NotEnoughReplicas,
        ResponseError::ConcurrentTransactions if api_version < ADDING_VERSION => ResponseError::NotEnoughReplicas,
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        ResponseError::TransactionAbortable if api_version < ABORTABLE_VERSION => ResponseError::InvalidTxnState,
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_permission_is_not_taken_for_that_of_another_partition() {
        let of = |partition, guard| (TopicIdPartition { topic_id: uuid::Uuid::from_u128(7), partition }, Some(guard));
        let asked = HashSet::from([of(0, 5), of(1, 4)]);
        assert!(are_among(&asked, [of(0, 5), of(1, 4)].into_iter()));
        assert!(are_among(&asked, [of(1, 4)].into_iter()), "the other transaction has begun meanwhile");
        // The marker of the transaction before has come to partition 1.
        assert!(!are_among(&asked, [of(0, 5), of(1, 5)].into_iter()));
    }
}
