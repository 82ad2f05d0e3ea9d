//! Ottla's own calls, which Kafka's protocol does not have. `api/nodes/calls` answers them.
//!
//! A call and its answer travel as JSON in a tagged field of DescribeCluster. A node that does not know the tag answers
//! without it (KIP-482), so a call needs no format version. Other versions read the JSON: never rename a field, and
//! give a new one a default.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::{Client, ClientError, ServerError, To};
use crate::protocol::join::{Join, JoinAnswer};
use crate::protocol::nodes::{ChangeNodes, DescribeNodes, MayRestart, NodesState, Verdict};
use crate::security::acl::Operation;

macro_rules! tags {
    ($($name:ident = $number:literal,)*) => {
        /// The numbers are far above Kafka's tags, and below those of `protocol::newer`. Never reuse one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Tag {
            $($name = $number,)*
        }

        impl Tag {
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

tags! {
    Status = 20_003,
    Registry = 20_010,
    Console = 20_020,
    Bucket = 20_030,
    LocalStarts = 20_031,
    KnownLosses = 20_032,
    MakeRoom = 20_051,
    CleanEnd = 20_052,
    Scrub = 20_053,
    WallTime = 20_054,
    SeenJumps = 20_055,
    OpenTransactions = 20_070,
    ProducerTraces = 20_071,
    OpenAt = 20_073,
    DeletedBatches = 20_074,
    GapCauses = 20_075,
    MarkLoss = 20_076,
    GroupOffsets = 20_077,
    Holes = 20_078,
    DescribeNodes = 20_080,
    MayRestart = 20_081,
    ChangeNodes = 20_082,
    Join = 20_110,
}

/// The request of a call.
pub trait Call: Serialize + DeserializeOwned + Send + 'static {
    const TAG: Tag;
    const NEEDS: Needs<Self>;
    const ANSWERED_BY: AnsweredBy;
    type Answer: Payload + Send;
}

/// The right that the caller of `C` needs.
pub enum Needs<C> {
    /// ClusterAction on the cluster, at `inter.broker.listener.name` or at a controller's listener.
    Node,
    /// ClusterAction on the cluster, at `inter.broker.listener.name`.
    Broker,
    /// This operation on the cluster, at any listener.
    Cluster(Operation),
    /// As `Cluster`, for an operation that depends on the request. Anybody's request is parsed for that, so it must be
    /// small.
    ClusterByRequest(fn(&C) -> Operation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The node that the call was sent to.
    Receiver,
    /// Any node forwards the call, with its principal. After a failover it may be carried out a second time. The
    /// listener is not forwarded, so the call must need an operation on the cluster.
    ActiveController,
}

/// The bytes of an answer.
pub trait Payload: Sized {
    fn into_payload(self) -> serde_json::Result<Bytes>;
    fn from_payload(bytes: Bytes) -> serde_json::Result<Self>;
}

impl<T: Serialize + DeserializeOwned> Payload for T {
    fn into_payload(self) -> serde_json::Result<Bytes> {
        serde_json::to_vec(&self).map(Bytes::from)
    }

    fn from_payload(bytes: Bytes) -> serde_json::Result<Self> {
        serde_json::from_slice(&bytes)
    }
}

/// An answer that the caller decodes, because its type depends on the request.
pub struct Encoded(pub Bytes);

impl Payload for Encoded {
    fn into_payload(self) -> serde_json::Result<Bytes> {
        Ok(self.0)
    }

    fn from_payload(bytes: Bytes) -> serde_json::Result<Self> {
        Ok(Self(bytes))
    }
}

#[derive(Debug, Error)]
pub enum CallError {
    #[error("the server does not know this command: it is an older Ottla, or not Ottla")]
    Unknown,
    #[error(transparent)]
    Refused(ServerError),
    #[error("cannot read the answer ({0}): use the cluster's version of ottla")]
    Malformed(#[from] serde_json::Error),
    /// The call may have been carried out.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// The request that carries a call.
pub fn request<C: Call>(call: &C) -> Result<DescribeClusterRequest, CallError> {
    let json = serde_json::to_vec(call)?;
    Ok(DescribeClusterRequest::default().with_unknown_tagged_field(C::TAG as i32, json.into()))
}

/// The answer in the response to a [`request`].
pub fn answer<C: Call>(response: DescribeClusterResponse) -> Result<C::Answer, CallError> {
    Ok(C::Answer::from_payload(payload(C::TAG, response)?)?)
}

fn payload(tag: Tag, mut response: DescribeClusterResponse) -> Result<Bytes, CallError> {
    let payload = response.unknown_tagged_fields.remove(&(tag as i32));

    match ServerError::from_code(response.error_code, response.error_message.as_deref()) {
        None => payload.ok_or(CallError::Unknown),
        // A controller has taken the request for a plain DescribeCluster.
        Some(error) if error.code == ResponseError::MismatchedEndpointType => Err(CallError::Unknown),
        // Also without the tag: the registry of 0.2.0 refuses so.
        Some(error) => Err(CallError::Refused(error)),
    }
}

impl Client {
    /// Retries as [`Self::send`] does.
    pub async fn call<C: Call>(&self, to: &To, call: &C) -> Result<C::Answer, CallError> {
        let request = request(call)?;
        answer::<C>(self.send(to, &request).await?)
    }
}

impl Call for Join {
    const TAG: Tag = Tag::Join;
    const NEEDS: Needs<Self> = Needs::Cluster(Operation::ClusterAction);
    const ANSWERED_BY: AnsweredBy = AnsweredBy::ActiveController;
    type Answer = JoinAnswer;
}

impl Call for DescribeNodes {
    const TAG: Tag = Tag::DescribeNodes;
    const NEEDS: Needs<Self> = Needs::Cluster(Operation::Describe);
    const ANSWERED_BY: AnsweredBy = AnsweredBy::ActiveController;
    type Answer = NodesState;
}

impl Call for MayRestart {
    const TAG: Tag = Tag::MayRestart;
    const NEEDS: Needs<Self> = Needs::Cluster(Operation::Describe);
    const ANSWERED_BY: AnsweredBy = AnsweredBy::ActiveController;
    type Answer = Verdict;
}

impl Call for ChangeNodes {
    const TAG: Tag = Tag::ChangeNodes;
    const NEEDS: Needs<Self> = Needs::Cluster(Operation::Alter);
    const ANSWERED_BY: AnsweredBy = AnsweredBy::ActiveController;
    type Answer = Verdict;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_does_not_look_like_an_old_node() {
        let with_code = |code| payload(Tag::Registry, DescribeClusterResponse::default().with_error_code(code));

        assert!(matches!(with_code(0), Err(CallError::Unknown)));
        assert!(matches!(with_code(ResponseError::MismatchedEndpointType.code()), Err(CallError::Unknown)));
        assert!(matches!(with_code(ResponseError::ClusterAuthorizationFailed.code()), Err(CallError::Refused(_))));
    }
}
