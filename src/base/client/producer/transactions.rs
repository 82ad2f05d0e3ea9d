//! Transactions of the producer: a record begins one, and [`super::Producer::commit`] ends it.
//!
//! There are two protocols. In the older one (KIP-98) the producer tells the coordinator about each partition before it
//! sends to it, and keeps its epoch. In the newer one (KIP-890) the partition's leader tells the coordinator, and each
//! transaction has an epoch of its own. The cluster's level of `transaction.version` decides.
//!
//! After an error the producer sends nothing more: the caller cannot know which records are lost, so it must not commit.

use ahash::AHashSet;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProducerId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use super::super::admin::topic_name;
use super::super::transactions::{ask, transactional_id};
use super::super::{ClientError, ServerError, To};
use super::batches::ProducerIdentity;
use super::sender::Network;
use super::{Numbering, SendError};

/// The newest versions of the older protocol.
const OLDER_ADD: i16 = 3;
const OLDER_END: i16 = 4;
pub(super) const OLDER_PRODUCE: i16 = 11;
/// The first level of `transaction.version` with the newer protocol.
const NEWER_PROTOCOL: i16 = 2;

#[derive(Default)]
pub(super) struct Transaction {
    /// Whether the newer protocol is used.
    pub is_newer: bool,
    /// The partitions of the open transaction. In the older protocol, those that the coordinator knows.
    pub partitions: AHashSet<(Arc<str>, i32)>,
    /// A caller waits in `commit`.
    pub is_committing: bool,
}

impl Transaction {
    /// Whether records of this partition can be sent now. Notes that there are some.
    pub fn may_send(&mut self, topic: &Arc<str>, partition: i32) -> bool {
        let partition = (topic.clone(), partition);
        if self.is_newer {
            self.partitions.insert(partition);
            return true;
        }
        self.partitions.contains(&partition)
    }
}

impl<T: Send + 'static> Network<T> {
    /// Gets an identity for the transactional id. This ends an older producer with the same id, and its transaction.
    pub(super) async fn identify(&self, id: &str) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id(id)))
            .with_transaction_timeout_ms(self.shared.config.transaction_timeout_ms);
        let answer = ask(&self.client, id, "InitProducerId", &request, i16::MAX, |answer| answer.error_code).await?;
        ServerError::check(answer.error_code, None)?;
        let level = self.client.connection(&To::Transaction(id.to_owned())).await?.transaction_version();
        self.shared.state.lock().transaction.is_newer = level >= NEWER_PROTOCOL;
        Ok(ProducerIdentity { id: answer.producer_id.0, epoch: answer.producer_epoch })
    }

    /// The next steps of the open transaction.
    pub(super) async fn follow_transaction(&self) {
        let Some(id) = &self.shared.config.transactional_id else { return };
        if let Err(error) = self.take_steps(id).await {
            self.shared.state.lock().fatal.get_or_insert(error.into());
        }
    }

    async fn take_steps(&self, id: &str) -> Result<(), ClientError> {
        self.add_partitions(id).await?;
        {
            let mut state = self.shared.state.lock();
            let is_sent = state.batches.is_idle() && state.unreported == 0;
            if !state.transaction.is_committing || !is_sent || state.fatal.is_some() {
                return Ok(());
            }
            if state.transaction.partitions.is_empty() {
                state.transaction.is_committing = false;
                return Ok(());
            }
        }
        self.end_transaction(id, true).await
    }

    /// In the older protocol: tells the coordinator about partitions before their first records are sent.
    async fn add_partitions(&self, id: &str) -> Result<(), ClientError> {
        let (identity, new) = {
            let state = self.shared.state.lock();
            let Numbering::By(identity) = state.numbering else { return Ok(()) };
            if state.transaction.is_newer || state.fatal.is_some() {
                return Ok(());
            }
            let ready = state.batches.ready(Instant::now(), state.is_hurried(&self.shared.config));
            let is_new = |partition: &(Arc<str>, i32)| !state.transaction.partitions.contains(partition);
            (identity, ready.into_iter().filter(is_new).collect::<Vec<_>>())
        };
        if new.is_empty() {
            return Ok(());
        }
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        new.iter().for_each(|(topic, index)| topics.entry(topic).or_default().push(*index));
        let topics = topics.into_iter().map(|(topic, partitions)| {
            AddPartitionsToTxnTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
        });
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(transactional_id(id))
            .with_v3_and_below_producer_id(ProducerId(identity.id))
            .with_v3_and_below_producer_epoch(identity.epoch)
            .with_v3_and_below_topics(topics.collect());
        let code = |answer: &kafka_protocol::messages::AddPartitionsToTxnResponse| {
            let results = answer.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
            results.map(|result| result.partition_error_code).find(|code| *code != 0).unwrap_or(0)
        };
        let answer = ask(&self.client, id, "AddPartitionsToTxn", &request, OLDER_ADD, code).await?;
        ServerError::check(code(&answer), None)?;
        self.shared.state.lock().transaction.partitions.extend(new);
        Ok(())
    }

    async fn end_transaction(&self, id: &str, commit: bool) -> Result<(), ClientError> {
        let (identity, is_newer) = {
            let mut state = self.shared.state.lock();
            let (Numbering::By(identity) | Numbering::Wanted(Some(identity))) = state.numbering else { return Ok(()) };
            // Nothing is sent until the next transaction has its identity.
            state.numbering = Numbering::Wanted(None);
            (identity, state.transaction.is_newer)
        };
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional_id(id))
            .with_producer_id(ProducerId(identity.id))
            .with_producer_epoch(identity.epoch)
            .with_committed(commit);
        let at_most = if is_newer { i16::MAX } else { OLDER_END };
        let answer = ask(&self.client, id, "EndTxn", &request, at_most, |answer| answer.error_code).await?;
        ServerError::check(answer.error_code, None)?;
        let mut state = self.shared.state.lock();
        state.numbering = Numbering::By(identity);
        if is_newer {
            state.batches.renumber();
            state.numbering =
                Numbering::By(ProducerIdentity { id: answer.producer_id.0, epoch: answer.producer_epoch });
        }
        state.transaction.partitions.clear();
        state.transaction.is_committing = false;
        drop(state);
        self.shared.changed.notify_all();
        Ok(())
    }

    /// Aborts what was not committed, so that readers need not wait until the transaction times out.
    pub(super) async fn abandon_transaction(&self) {
        let Some(id) = &self.shared.config.transactional_id else { return };
        if self.shared.state.lock().transaction.partitions.is_empty() {
            return;
        }
        // If this fails, the coordinator aborts the transaction later.
        let _ = tokio::time::timeout(self.shared.config.request_timeout, self.end_transaction(id, false)).await;
    }
}

impl From<ClientError> for SendError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Server(error) => Self::Server(error),
            other => Self::Client(other),
        }
    }
}
