//! Requests that only the quorum's leader decides are passed on to it.

use kafka_protocol::protocol::Request;

use super::context::{RequestContext, Scope};
use crate::api::{Broker, table};
use crate::peers::leader::Caller;
use crate::protocol::codec;

/// The leader's answer to a client's request; `None` when it is for this node to answer.
pub async fn by_leader<R: Request>(broker: &Broker, context: &RequestContext, request: &R) -> Option<R::Response> {
    if context.scope == Scope::Node {
        return None;
    }

    // Never a version that Kafka 4 has dropped: the leader may be a release that does not know it.
    let version = codec::nearest_version::<R>(context.api_version);
    let caller = Caller { authorizer: broker.authorizer.as_ref(), ..context.caller() };
    let answer = broker.quorum_leader.ask(request, version, caller);
    if !table::needs_client_at_leader(R::KEY) {
        return answer.await;
    }

    // Giving up closes the connection to the leader, which tells it that the client has left.
    match context.while_client_stays(answer).await {
        Ok(answer) => answer,
        // This node must not decide instead. So this waits to be dropped with the rest of the connection.
        Err(_) => std::future::pending().await,
    }
}
