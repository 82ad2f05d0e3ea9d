//! DescribeTransactions v0 (KIP-664): the state of transactional ids that this broker coordinates.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::{copied, str_bytes};
use crate::api::request::repeats;
use crate::security::acl::Operation;
use crate::transaction::state::Transaction;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut states = Vec::with_capacity(request.transactional_ids.len());
    let access = Access::of(broker, context);
    for id in repeats::limit(request.transactional_ids, Clone::clone) {
        let described = if let Err(error) = access.check(Operation::Describe, Resource::TransactionalId(&id)) {
            Err(error)
        } else if id.is_empty() {
            Err(ResponseError::InvalidRequest)
        } else {
            broker.transactions.describe(&copied(&id)).await
        };
        states.push(match described {
            Ok(transaction) => state(&access, id, &transaction),
            Err(error) => TransactionState::default().with_transactional_id(id).with_error_code(error.code()),
        });
    }
    DescribeTransactionsResponse::default().with_transaction_states(states)
}

fn state(access: &Access<'_>, id: TransactionalId, transaction: &Transaction) -> TransactionState {
    let shown = transaction.partitions.iter();
    let shown = shown.filter(|(topic, _)| access.shows(Operation::Describe, Resource::Topic(topic)));
    let topics = shown.map(|(topic, partitions)| {
        TopicData::default()
            .with_topic(TopicName(str_bytes(topic)))
            .with_partitions(partitions.iter().copied().collect())
    });
    TransactionState::default()
        .with_transactional_id(id)
        .with_transaction_state(StrBytes::from_static_str(transaction.phase.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.collect())
}
