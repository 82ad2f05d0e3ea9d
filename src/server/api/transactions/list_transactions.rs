//! ListTransactions v0-2 (KIP-664, KIP-994, KIP-1152): the transactional ids that this broker coordinates.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::str_bytes;
use crate::group::re2;
use crate::security::acl::Operation;
use crate::transaction::state::{Phase, Transaction};

/// States that Kafka knows, but never has when somebody asks.
const OTHER_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let failed = |error: ResponseError| ListTransactionsResponse::default().with_error_code(error.code());
    let pattern = request.transactional_id_pattern.as_ref().filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(|pattern| re2::compile(pattern)).transpose() else {
        return failed(ResponseError::InvalidRegularExpression);
    };
    let listed = match broker.transactions.list().await {
        Ok(listed) => listed,
        Err(error) => return failed(error),
    };
    let is_known = |name: &str| Phase::ALL.iter().any(|phase| phase.name() == name) || OTHER_STATES.contains(&name);
    let (states, unknown): (Vec<StrBytes>, Vec<StrBytes>) =
        request.state_filters.into_iter().partition(|name| is_known(name));
    let now_ms = broker.clock.wall_ms();
    let has_filter = !states.is_empty() || !unknown.is_empty();
    let is_wanted = |id: &str, transaction: &Transaction| {
        let producers = &request.producer_id_filters;
        let lasts_ms = if transaction.started_ms < 0 { 0 } else { now_ms - transaction.started_ms };
        (!has_filter || states.iter().any(|name| name.as_str() == transaction.phase.name()))
            && (producers.is_empty() || producers.contains(&ProducerId(transaction.producer.id)))
            && (request.duration_filter < 0 || lasts_ms > request.duration_filter)
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
    };
    let access = Access::of(broker, context);
    let is_shown = |id: &str| access.shows(Operation::Describe, Resource::TransactionalId(id));
    let wanted = listed.iter().filter(|(id, transaction)| is_wanted(id, transaction) && is_shown(id));
    let states = wanted.map(|(id, transaction)| {
        TransactionState::default()
            .with_transactional_id(TransactionalId(str_bytes(id)))
            .with_producer_id(ProducerId(transaction.producer.id))
            .with_transaction_state(StrBytes::from_static_str(transaction.phase.name()))
    });
    ListTransactionsResponse::default().with_transaction_states(states.collect()).with_unknown_state_filters(unknown)
}
