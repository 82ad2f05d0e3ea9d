//! What a caller must be allowed to do before an API's handler runs. Each row of `table` says it.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::Request;

use super::access::{Access, Resource};
use super::context::{CloseReason, Outcome, RequestContext};
use super::reply::{Refusals, finish};
use crate::api::Broker;
use crate::protocol::refusal::{self, Refusal};
use crate::protocol::{codec, header, schema};
use crate::security::acl::Operation;

#[derive(Clone, Copy, Debug)]
pub enum Needs {
    /// No ACL: everybody may call it, or who owns what it is about.
    Nothing,
    /// The handler asks [`Access`] about each topic, group and so on.
    ByHandler,
    /// One of these operations on the cluster.
    Cluster(&'static [Operation], Told),
}

/// Which parts of a response tell the caller that it is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// The response's own error.
    Whole,
    /// That, and each item that the request names.
    Each,
}

/// The answer to a caller that may not send this request. `None`: the handler answers.
#[inline]
pub fn refuse<R: Request>(needs: &Needs, broker: &Broker, context: &RequestContext, request: &R) -> Option<Outcome> {
    let Needs::Cluster(operations, told) = needs else { return None };
    let (last, others) = operations.split_last()?;
    let access = Access::of(broker, context);
    let is_allowed = others.iter().any(|operation| access.shows(*operation, Resource::Cluster))
        || access.allows(*last, Resource::Cluster);
    (!is_allowed).then(|| refused(broker, context, request, operations, *told))
}

fn refused<R: Request>(
    broker: &Broker,
    context: &RequestContext,
    request: &R,
    operations: &[Operation],
    told: Told,
) -> Outcome {
    let (api_key, version) = (context.api_key, context.api_version);
    let internal = |error: String| CloseReason::Internal(error);
    let (Some(asked), Some(answered)) = (schema::request(api_key), schema::response(api_key)) else {
        return Err(internal("no definition of its messages".to_owned()));
    };
    let encoded_as = codec::nearest_version::<R>(version);
    let mut body = BytesMut::new();
    request.encode(&mut body, encoded_as).map_err(|error| internal(format!("{error:#}")))?;
    let operations: Vec<String> = operations.iter().map(|operation| format!("{operation:?}")).collect();
    let message = format!("This needs the operation {} on the cluster.", operations.join(" or "));
    let error_code = ResponseError::ClusterAuthorizationFailed.code();
    let refusal = Refusal { error_code, message: &message, repeats: told == Told::Each };
    let mut out = BytesMut::new();
    header::put_response(&mut out, api_key, version, context.correlation_id);
    refusal::write(asked, answered, (encoded_as, &body), (version, &mut out), refusal).map_err(internal)?;
    finish(broker, context, Refusals::InResponse, out)
}
