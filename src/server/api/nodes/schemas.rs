//! One node's schema registry asks another's, in a tagged field of DescribeCluster. See `registry/message.rs`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;

use super::node_status::is_from_node;
use crate::api::Broker;
use crate::api::request::context::RequestContext;
pub use crate::registry::message::TAG;

pub async fn handle(broker: &Broker, context: &RequestContext, question: &[u8]) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default();
    if !is_from_node(broker, context) {
        let why =
            "only nodes may ask this: with ClusterAction on the cluster, at the listener inter.broker.listener.name";
        return response
            .with_error_code(ResponseError::ClusterAuthorizationFailed.code())
            .with_error_message(Some(why.into()));
    }
    response.with_unknown_tagged_field(TAG, broker.schemas.answer(question).await)
}
