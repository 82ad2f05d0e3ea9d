//! One node asks another for a status report, such as `/why` or `/lag`. The room `status` knows what they mean.
//!
//! Question and answer travel in a tagged field of DescribeCluster. A node that does not know the tag ignores it and
//! answers without it (KIP-482). So this needs no format version, and it works on every listener between nodes.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;
use kafka_protocol::protocol::StrBytes;
use std::sync::{Arc, Weak};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::{RequestContext, Scope};
use crate::security::acl::Operation;

/// Far above Kafka's tags, and below those of `protocol::newer`.
pub const TAG: i32 = 20_003;

pub trait StatusReports: Send + Sync {
    /// # Errors
    /// A sentence that says why there is no report.
    fn answer(self: Arc<Self>, question: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The response always has the tag, so that a refusal does not look like an old node.
pub async fn handle(broker: &Broker, context: &RequestContext, question: Bytes) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default();
    match answer(broker, context, question).await {
        Ok(answer) => response.with_unknown_tagged_field(TAG, answer),
        Err((error, why)) => response
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(why)))
            .with_unknown_tagged_field(TAG, Bytes::new()),
    }
}

pub fn is_from_node(broker: &Broker, context: &RequestContext) -> bool {
    let is_for_nodes =
        context.scope == Scope::Controller || *context.connection.listener == *broker.config().listeners.inter_broker;
    is_for_nodes && Access::of(broker, context).allows(Operation::ClusterAction, Resource::Cluster)
}

async fn answer(broker: &Broker, context: &RequestContext, question: Bytes) -> Result<Bytes, (ResponseError, String)> {
    if !is_from_node(broker, context) {
        let why = "only nodes may ask for a status report: with ClusterAction on the cluster, at the listener inter.broker.listener.name or at a controller's";
        return Err((ResponseError::ClusterAuthorizationFailed, why.to_owned()));
    }
    let Some(reports) = broker.status_reports.get().and_then(Weak::upgrade) else {
        return Err((ResponseError::BrokerNotAvailable, "the node is starting or stopping: ask again".to_owned()));
    };
    reports.answer(question).await.map_err(|why| (ResponseError::InvalidRequest, why))
}
