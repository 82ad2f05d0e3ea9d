//! The questions of `ottla bucket`. They travel in a tagged field of DescribeCluster, and the quorum's leader answers.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::decision::code_and_message;
use crate::api::request::passed_on::by_leader;
use crate::archive::keeper::jobs::{Answer, Question, Task};
use crate::cluster::metadata::archive::ARCHIVES_SINCE;
use crate::cluster::{ApiError, ClusterError};
use crate::security::acl::Operation;
use crate::types::TopicIdPartition;

pub const TAG: i32 = 20_030;

/// The response always has the tag, so that a refusal does not look like an old node.
pub async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: &DescribeClusterRequest,
    question: &[u8],
) -> DescribeClusterResponse {
    let answered = answer(broker, context, request, question).await;
    answered.inspect(|response| report_faults(broker, response)).unwrap_or_else(|error| {
        let (code, message) = code_and_message(Some(error));
        response(Bytes::new()).with_error_code(code).with_error_message(message)
    })
}

/// The replicas must keep the records of a lost object, and upload them again. A node that passes the answer on tells
/// them too, because a mere controller cannot.
fn report_faults(broker: &Broker, response: &DescribeClusterResponse) {
    let answer = response.unknown_tagged_fields.get(&TAG).and_then(|json| serde_json::from_slice(json).ok());
    let Some(Answer::Checked(report)) = answer else { return };

    let image = broker.cluster.image();
    for fault in &report.faults {
        if let Some(topic_id) = image.topic_id(&fault.topic) {
            let id = TopicIdPartition { topic_id, partition: fault.partition };
            broker.replicas.archiving().report_lost(id, fault.end_offset - 1);
        }
    }
}

fn response(answer: Bytes) -> DescribeClusterResponse {
    DescribeClusterResponse::default().with_unknown_tagged_field(TAG, answer)
}

async fn answer(
    broker: &Broker,
    context: &RequestContext,
    request: &DescribeClusterRequest,
    question: &[u8],
) -> Result<DescribeClusterResponse, ApiError> {
    let invalid = |why: String| ApiError::new(ResponseError::InvalidRequest, why);
    let question: Question = serde_json::from_slice(question)
        .map_err(|_| invalid(format!("node {} does not understand the command: upgrade it", broker.id)))?;
    let operation = match question.task {
        Task::Check { reads_all: false } => Operation::Describe,
        // To download the whole bucket costs money.
        Task::Check { reads_all: true } | Task::PreviewClaim | Task::Claim => Operation::Alter,
    };
    Access::of(broker, context)
        .check(operation, Resource::Cluster)
        .map_err(|error| ApiError::new(error, format!("this command needs the right {operation:?} on the cluster")))?;
    if broker.cluster.image().format_version() < ARCHIVES_SINCE {
        let why =
            format!("a bucket needs ottla.version {ARCHIVES_SINCE}: finish the upgrade with `ottla features upgrade`");
        return Err(invalid(why));
    }
    if let Some(response) = by_leader(broker, context, request).await {
        return Ok(response);
    }
    if !broker.cluster.is_leader() {
        return Err(ClusterError::NotLeader { leader: broker.cluster.leader() }.into());
    }
    let Some(keeper) = broker.keeper.get() else {
        return Err(invalid(format!("node {}, which leads the metadata quorum, has no ottla.bucket.url", broker.id)));
    };
    let answer = serde_json::to_vec(&keeper.answer(question).await).map_err(|error| invalid(error.to_string()))?;
    Ok(response(answer.into()))
}
