//! The console of one broker has a task run on another one, for its user. The room `console` knows the tasks.
//!
//! As in `node_status.rs`, a tagged field of DescribeCluster carries them, which old nodes ignore. The sender vouches for
//! the user, so it needs the right that Kafka's Envelope needs.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;
use kafka_protocol::protocol::StrBytes;
use std::sync::{Arc, Weak};

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::security::acl::Operation;

pub const TAG: i32 = 20_020;

pub trait ConsoleTasks: Send + Sync {
    /// # Errors
    /// A sentence that says why the task has not run.
    fn answer(self: Arc<Self>, task: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// The response always has the tag, so that a refusal does not look like an old node.
pub async fn handle(broker: &Broker, context: &RequestContext, task: Bytes) -> DescribeClusterResponse {
    let refused = |error: ResponseError, why: &str| {
        DescribeClusterResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(why.to_owned())))
            .with_unknown_tagged_field(TAG, Bytes::new())
    };
    let is_for_brokers = *context.connection.listener == *broker.config().listeners.inter_broker;
    if !is_for_brokers || !Access::of(broker, context).allows(Operation::ClusterAction, Resource::Cluster) {
        let why = "it takes tasks only from brokers: with ClusterAction on the cluster, at inter.broker.listener.name";
        return refused(ResponseError::ClusterAuthorizationFailed, why);
    }
    let Some(console) = broker.console.get().and_then(Weak::upgrade) else {
        return refused(ResponseError::BrokerNotAvailable, "it has ottla.console=off, or it is stopping");
    };
    match console.answer(task).await {
        Ok(answer) => DescribeClusterResponse::default().with_unknown_tagged_field(TAG, answer),
        Err(why) => refused(ResponseError::InvalidRequest, &why),
    }
}
