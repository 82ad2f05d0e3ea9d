//! APIs of transactions. This file has what the handlers of transactions share: where a transaction's coordinator is, what it says about a producer's writes, and Kafka's codes for old clients.

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod describe_transactions;
pub mod end_txn;
pub mod init_producer_id;
pub mod list_transactions;
pub mod txn_offset_commit;
pub mod write_txn_markers;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, ProducerId, TopicName, TransactionalId};
use std::sync::Arc;
use std::time::Instant;

use super::Broker;
use super::request::group_strings::str_bytes;
use crate::cluster::MetadataImage;
use crate::transaction::state::{EPOCH_PER_TRANSACTION, Partitions, Producer};
use crate::types::topic_name::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};

/// The cluster's format since which all nodes know transactions.
const FORMAT_VERSION: u8 = 5;

/// Told while a cluster is upgraded.
pub const NOT_YET: &str = "This cluster has transactions when all its nodes are upgraded and the new version is finalised: kafka-features upgrade --release-version 4.4";

/// Whether clients may have transactions.
pub fn are_on(image: &MetadataImage) -> bool {
    image.format_version() >= FORMAT_VERSION
}

/// Clients that do not know PRODUCER_FENCED get INVALID_PRODUCER_EPOCH.
pub fn for_old_clients(error: ResponseError) -> ResponseError {
    match error {
        ResponseError::ProducerFenced => ResponseError::InvalidProducerEpoch,
        other => other,
    }
}

/// The topic's partitions that the request names but the cluster does not have.
pub fn missing(image: &MetadataImage, partitions: &Partitions) -> Partitions {
    let mut missing = Partitions::new();
    for (topic, partitions) in partitions {
        let known = image.topic(topic);
        let of_topic = partitions.iter().copied();
        let gone = of_topic.filter(|partition| known.is_none_or(|known| known.partition(*partition).is_none()));
        let gone: std::collections::BTreeSet<i32> = gone.collect();
        if !gone.is_empty() {
            missing.insert(Arc::clone(topic), gone);
        }
    }
    missing
}

impl Broker {
    /// Asks the transaction's coordinator, on this broker or another one, whether the producer has it open with these partitions. With `adds`, the coordinator adds
    /// what is missing.
    ///
    /// # Errors
    /// Kafka's codes: `TransactionAbortable` if a partition is missing, and those of [`crate::transaction::TransactionCoordinator::add`].
    pub async fn confirm_transaction(
        &self,
        id: &Arc<str>,
        producer: Producer,
        partitions: Partitions,
        adds: bool,
    ) -> Result<(), ResponseError> {
        let (metrics, began) = (&self.transactions.metrics, Instant::now());
        let confirmed = self.ask_coordinator(id, producer, partitions.clone(), adds).await;
        metrics.verification_ms.record(began.elapsed().as_secs_f64() * 1000.0);
        metrics.verification_failures.increment(u64::from(confirmed.is_err()));
        confirmed?;

        self.transactions.end_older(id, producer, &partitions).await
    }

    async fn ask_coordinator(
        &self,
        id: &Arc<str>,
        producer: Producer,
        partitions: Partitions,
        adds: bool,
    ) -> Result<(), ResponseError> {
        let coordinator = {
            let image = self.cluster.image();
            let state = image.topic(TRANSACTION_STATE_TOPIC);
            let state = state.and_then(|topic| topic.partition(self.transactions.partition_for(id)));
            state.map_or(-1, |state| state.leader)
        };
        if coordinator < 0 {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        if coordinator != self.id {
            return self.confirm_elsewhere(coordinator, id, producer, &partitions, adds).await;
        }
        if adds {
            return self.transactions.add(id, producer, partitions, EPOCH_PER_TRANSACTION).await;
        }
        let known = self.transactions.verify(id, producer, &partitions).await?;
        if known.has_all(&partitions) { Ok(()) } else { Err(ResponseError::TransactionAbortable) }
    }

    async fn confirm_elsewhere(
        &self,
        coordinator: i32,
        id: &Arc<str>,
        producer: Producer,
        partitions: &Partitions,
        adds: bool,
    ) -> Result<(), ResponseError> {
        let topics = partitions.iter().map(|(topic, partitions)| {
            AddPartitionsToTxnTopic::default()
                .with_name(TopicName(str_bytes(topic)))
                .with_partitions(partitions.iter().copied().collect())
        });
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(TransactionalId(str_bytes(id)))
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_verify_only(!adds)
            .with_topics(topics.collect());
        let request = AddPartitionsToTxnRequest::default().with_transactions(vec![transaction]);
        // A broker handles the requests of a connection one after the other, and each of these may wait for replicas.
        let answer = self.transactions.markers.brokers.send_alone(coordinator, &request).await.map_err(|error| {
            tracing::debug!(coordinator, %error, "cannot ask the coordinator of a transaction");
            ResponseError::CoordinatorNotAvailable
        })?;
        let results = answer.results_by_transaction.iter().flat_map(|of_one| &of_one.topic_results);
        let codes = results.flat_map(|topic| &topic.results_by_partition).map(|result| result.partition_error_code);
        let first = std::iter::once(answer.error_code).chain(codes).find_map(ResponseError::try_from_code);
        first.map_or(Ok(()), Err)
    }

    /// Checks that a producer's transaction contains the offsets of a group, before TxnOffsetCommit stores them. `adds`: the client leaves it to the broker to
    /// add them (KIP-890).
    ///
    /// # Errors
    /// As [`Self::confirm_transaction`].
    pub async fn confirm_offsets(
        &self,
        id: &Arc<str>,
        producer: Producer,
        group_id: &str,
        adds: bool,
    ) -> Result<(), ResponseError> {
        let partition = self.groups.partition_for(group_id);
        let partitions = [(Arc::from(GROUP_METADATA_TOPIC), [partition].into())].into();
        self.confirm_transaction(id, producer, partitions, adds).await
    }
}

/// The producer that a request names.
pub fn producer(id: ProducerId, epoch: i16) -> Producer {
    Producer { id: id.0, epoch }
}
