//! InitProducerId v0-5 (KIP-98, KIP-360, KIP-890): gives a producer its id and epoch. With a transactional id, this fences the producer that used it before.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use std::sync::Arc;
use std::time::Duration;

use super::{NOT_YET, are_on, for_old_clients, producer};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::ErrorCode;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::state::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, Producer};

/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION: i16 = 4;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    if let Err(error) = check(&Access::of(broker, context), &request) {
        context.refused(error, request.transactional_id.as_deref().map_or("", |id| id), &error);
        return failed(error);
    }
    if (request.producer_id.0 == NO_PRODUCER_ID) != (request.producer_epoch == NO_PRODUCER_EPOCH) {
        return failed(ResponseError::InvalidRequest);
    }
    let begun = match &request.transactional_id {
        None => match new_producer_id(broker).await {
            Ok(id) => Ok(Producer { id, epoch: 0 }),
            Err(error) => Err(error),
        },
        Some(id) => begin(broker, context, id.as_str(), &request).await,
    };
    match begun {
        Ok(Producer { id, epoch }) => {
            let is_new_id = epoch == 0;
            if is_new_id {
                let expiration = Duration::from_millis(broker.config().producer_id_expiration_ms.unsigned_abs().into());
                broker.producer_churn.count(context.connection.client_address.ip(), &context.client_id, expiration);
            }
            InitProducerIdResponse::default().with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
        }
        Err(error) if context.api_version < FENCED_VERSION => failed(for_old_clients(error)),
        Err(error) => failed(error),
    }
}

fn check(access: &Access<'_>, request: &InitProducerIdRequest) -> Result<(), ResponseError> {
    let Some(id) = &request.transactional_id else {
        let may_write = access.shows(Operation::IdempotentWrite, Resource::Cluster)
            || access.allows_any(Operation::Write, ResourceType::Topic);
        return if may_write { Ok(()) } else { Err(ResponseError::ClusterAuthorizationFailed) };
    };
    access.check(Operation::Write, Resource::TransactionalId(id))?;
    match request.enable_2_pc {
        true => access.check(Operation::TwoPhaseCommit, Resource::TransactionalId(id)),
        false => Ok(()),
    }
}

async fn new_producer_id(broker: &Broker) -> Result<i64, ResponseError> {
    broker.cluster.next_producer_id().await.map_err(|error| error.error())
}

/// The checks are those of Kafka's `TransactionCoordinator.handleInitProducerId`, in the same order.
async fn begin(
    broker: &Arc<Broker>,
    context: &RequestContext,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<Producer, ResponseError> {
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    let longest_ms = broker.config().transaction_max_timeout_ms;
    if !(1..=longest_ms).contains(&request.transaction_timeout_ms) {
        let error = ResponseError::InvalidTransactionTimeout;
        let asked_ms = request.transaction_timeout_ms;
        let why = format!(
            "transaction.timeout.ms is {asked_ms}; this broker allows 1 to {longest_ms} (transaction.max.timeout.ms)"
        );
        context.refused(error, id, &why);
        return Err(error);
    }
    if !are_on(&broker.cluster.image()) {
        context.refused(ResponseError::NotCoordinator, id, &NOT_YET);
        return Err(ResponseError::NotCoordinator);
    }
    let expected =
        Some(producer(request.producer_id, request.producer_epoch)).filter(|known| known.id != NO_PRODUCER_ID);
    let id: Arc<str> = Arc::from(id);
    let begun = broker.transactions.begin(&id, expected, request.transaction_timeout_ms);
    begun.await.inspect_err(|error| {
        if !matches!(
            error,
            ResponseError::ConcurrentTransactions
                | ResponseError::NotCoordinator
                | ResponseError::CoordinatorLoadInProgress
        ) {
            context.refused(*error, &id, error);
        }
    })
}

fn failed(error: ResponseError) -> InitProducerIdResponse {
    InitProducerIdResponse::default()
        .with_error_code(error.code())
        .with_producer_id(ProducerId(NO_PRODUCER_ID))
        .with_producer_epoch(NO_PRODUCER_EPOCH)
}
