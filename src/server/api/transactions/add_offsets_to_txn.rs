//! AddOffsetsToTxn v0-4 (KIP-98): a transaction will contain a group's offsets.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use std::sync::Arc;

use super::{for_old_clients, producer};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::group_strings::copied;
use crate::security::acl::Operation;
use crate::types::topic_name::GROUP_METADATA_TOPIC;

/// First version that knows PRODUCER_FENCED.
const FENCED_VERSION: i16 = 2;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let access = Access::of(broker, context);
    let (id, group) = (Resource::TransactionalId(&request.transactional_id), Resource::Group(&request.group_id));
    let allowed = access.check(Operation::Write, id).and_then(|()| access.check(Operation::Read, group));
    if let Err(error) = allowed {
        return AddOffsetsToTxnResponse::default().with_error_code(error.code());
    }
    drop(access);
    let error = match add(broker, &request).await {
        Ok(()) => return AddOffsetsToTxnResponse::default(),
        Err(error) if context.api_version < FENCED_VERSION => for_old_clients(error),
        Err(error) => error,
    };
    AddOffsetsToTxnResponse::default().with_error_code(error.code())
}

async fn add(broker: &Arc<Broker>, request: &AddOffsetsToTxnRequest) -> Result<(), ResponseError> {
    if request.transactional_id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    if let Err(error) = broker.groups.ensure_topic().await {
        tracing::warn!(%error, "cannot find the group's coordinator");
        return Err(ResponseError::CoordinatorNotAvailable);
    }
    let partition = broker.groups.partition_for(&request.group_id);
    let partitions = [(Arc::from(GROUP_METADATA_TOPIC), [partition].into())].into();
    let producer = producer(request.producer_id, request.producer_epoch);
    broker.transactions.add(&copied(&request.transactional_id), producer, partitions, 0).await
}
