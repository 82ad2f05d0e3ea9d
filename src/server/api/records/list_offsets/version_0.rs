//! ListOffsets v0: a list of offsets for each partition, from the newest to the oldest.
//!
//! Kafka lists the starts of its segment files. Ottla has none, so it lists the exact offset and the log's start.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::{EARLIEST, LATEST, NOT_FOUND, bucket_deadline, list_one};
use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::body::decode;
use crate::api::request::context::{CloseReason, Outcome, RequestContext};
use crate::api::request::reply::{Refusals, finish};
use crate::protocol::{header, schema};
use crate::security::acl::Operation;

/// The request or the response.
#[derive(Deserialize, Serialize)]
struct Topics<P> {
    topics: Vec<Topic<P>>,
}

#[derive(Deserialize, Serialize)]
struct Topic<P> {
    name: String,
    partitions: Vec<P>,
}

/// What the struct of kafka-protocol lacks.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Limit {
    max_num_offsets: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    partition_index: i32,
    error_code: i16,
    old_style_offsets: Vec<i64>,
}

pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, body: BytesMut) -> Outcome {
    let (Some(asked), Some(answered)) = (schema::request(context.api_key), schema::response(context.api_key)) else {
        return Err(CloseReason::UnsupportedApi(context.api_key));
    };
    let request: ListOffsetsRequest = decode(context, body.clone())?;
    let limits: Topics<Limit> =
        schema::read(asked, 0, &body).map_err(|error| CloseReason::Malformed(error.to_string()))?;
    let access = Access::of(broker, context);
    let mut topics = Vec::new();
    for (topic, Topic { name, partitions: limits }) in request.topics.iter().zip(limits.topics) {
        let allowed = access.check(Operation::Describe, Resource::Topic(&name));
        let mut partitions = Vec::new();
        for (wanted, limit) in topic.partitions.iter().zip(limits) {
            let found = match allowed {
                Ok(()) => offsets(broker, &name, wanted, &request).await,
                Err(error) => Err(error),
            };
            let error_code = found.as_ref().err().map_or(0, |error| error.code());
            let mut old_style_offsets = found.unwrap_or_default();
            old_style_offsets.truncate(usize::try_from(limit.max_num_offsets).unwrap_or(0));
            partitions.push(Listed { partition_index: wanted.partition_index, error_code, old_style_offsets });
        }
        topics.push(Topic { name, partitions });
    }
    let mut out = BytesMut::new();
    header::put_response(&mut out, context.api_key, 0, context.correlation_id);
    schema::write(answered, 0, &Topics { topics }, &mut out)
        .map_err(|error| CloseReason::Internal(error.to_string()))?;
    finish(broker, context, Refusals::InResponse, out)
}

async fn offsets(
    broker: &Arc<Broker>,
    topic: &str,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
) -> Result<Vec<i64>, ResponseError> {
    if wanted.timestamp < EARLIEST {
        return Err(ResponseError::UnsupportedVersion);
    }
    let at = |timestamp| wanted.clone().with_timestamp(timestamp);
    let until = bucket_deadline(broker, request);
    let start_offset = list_one(broker, topic, &at(EARLIEST), request, 0, until).await?.offset;
    let mut found = list_one(broker, topic, wanted, request, 0, until).await?;
    if found == NOT_FOUND {
        found = list_one(broker, topic, &at(LATEST), request, 0, until).await?;
    }
    let mut offsets = vec![found.offset, start_offset];
    offsets.dedup();
    Ok(offsets)
}
