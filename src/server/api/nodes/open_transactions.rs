//! A partition's leader asks a coordinator about open transactions, in a tagged field of DescribeCluster. See
//! `transaction/hanging.rs`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;

use super::node_status::is_from_node;
use crate::api::Broker;
use crate::api::request::context::RequestContext;
pub use crate::transaction::hanging::TAG;

pub async fn handle(broker: &Broker, context: &RequestContext, question: &[u8]) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default();
    if !is_from_node(broker, context) {
        return response.with_error_code(ResponseError::ClusterAuthorizationFailed.code());
    }

    match broker.transactions.answer_about_open(question).await {
        Ok(answer) => response.with_unknown_tagged_field(TAG, answer),
        Err(error) => response.with_error_code(error.code()),
    }
}
