//! EndTxn v0-5 (KIP-98, KIP-890): commits or aborts a producer's transaction. Answers when the decision is in the coordinator's log; the partitions follow.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use std::sync::Arc;

use super::{for_old_clients, producer};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::copied;
use crate::security::acl::Operation;
use crate::transaction::state::{EPOCH_PER_TRANSACTION, End};

/// First version that raises the producer's epoch.
const EPOCH_VERSION: i16 = 5;
/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let id = Resource::TransactionalId(&request.transactional_id);
    if let Err(error) = Access::of(broker, context).check(Operation::Write, id) {
        return failed(error);
    }
    if request.transactional_id.is_empty() {
        return failed(ResponseError::InvalidRequest);
    }
    let version = if context.api_version >= EPOCH_VERSION { EPOCH_PER_TRANSACTION } else { 0 };
    let end =
        End { producer: producer(request.producer_id, request.producer_epoch), commit: request.committed, version };
    // A client that has left repeats the request, and goes on. Then this one could end its next transaction.
    match context.while_client_stays(broker.transactions.end(&copied(&request.transactional_id), end)).await.flatten() {
        Ok(next) => EndTxnResponse::default().with_producer_id(ProducerId(next.id)).with_producer_epoch(next.epoch),
        Err(error) if context.api_version < FENCED_VERSION => failed(for_old_clients(error)),
        Err(error) => failed(error),
    }
}

fn failed(error: ResponseError) -> EndTxnResponse {
    EndTxnResponse::default().with_error_code(error.code()).with_producer_id(ProducerId(-1)).with_producer_epoch(-1)
}
