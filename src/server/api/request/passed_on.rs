//! Requests that only the quorum's leader decides are passed on to it.

use kafka_protocol::protocol::Request;

use super::context::{RequestContext, Scope};
use crate::api::Broker;
use crate::protocol::codec;

/// The leader's answer to a client's request; `None` when it is for this node to answer.
pub async fn by_leader<R: Request>(broker: &Broker, context: &RequestContext, request: &R) -> Option<R::Response> {
    if context.scope == Scope::Node {
        return None;
    }
    // Never a version that Kafka 4 has dropped: the leader may be a release that does not know it.
    broker.quorum_leader.ask(request, codec::nearest_version::<R>(context.api_version), context.caller()).await
}
