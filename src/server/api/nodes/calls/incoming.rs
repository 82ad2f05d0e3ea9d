//! What happens to every call before its function runs: the check of its right, and the way to the node that answers.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::{RequestContext, Scope};
use crate::api::request::decision::error_in;
use crate::api::request::passed_on::by_leader;
use crate::client::calls::{AnsweredBy, Call, Needs, Payload, Tag};
use crate::cluster::{ApiError, ClusterError};
use crate::security::acl::Operation;
use crate::types::blocking::may_block;

/// To parse more than this would hold up other connections.
const SMALL_REQUEST_BYTES: usize = 64 * 1024;

pub type Answering<'a> = BoxFuture<'a, Result<Bytes, ApiError>>;

/// A call whose right is not checked yet.
pub struct Incoming<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    tag: Tag,
    json: Bytes,
}

impl<'a> Incoming<'a> {
    pub fn new(broker: &'a Broker, context: &'a RequestContext, tag: Tag, json: Bytes) -> Self {
        Self { broker, context, tag, json }
    }

    /// Runs `answer`, if the caller has the right and if it is for this node to answer.
    pub fn answer<C: Call, F>(self, answer: impl FnOnce(C) -> F + Send + 'a) -> Answering<'a>
    where
        F: Future<Output = Result<C::Answer, ApiError>> + Send + 'a,
    {
        debug_assert_eq!(self.tag, C::TAG, "the table has the function of another call");

        Box::pin(async move {
            let request = self.authorized_request::<C>()?;
            if C::ANSWERED_BY == AnsweredBy::ActiveController
                && let Some(answer) = self.forward().await?
            {
                return Ok(answer);
            }

            let encoded = answer(request).await?.into_payload();
            encoded.map_err(|error| ApiError::new(ResponseError::UnknownServerError, error.to_string()))
        })
    }

    /// For a call that a room above `api` answers. `why_absent` tells other nodes why that room does not run.
    pub async fn answer_above(self, why_absent: &str) -> Result<Bytes, ApiError> {
        match self.broker.services.get(self.tag) {
            Some(service) => service(self).await,
            None => {
                self.check_node(self.context.scope == Scope::Controller)?;
                Err(ApiError::new(ResponseError::BrokerNotAvailable, why_absent))
            }
        }
    }

    fn authorized_request<C: Call>(&self) -> Result<C, ApiError> {
        match C::NEEDS {
            Needs::Node => self.check_node(self.context.scope == Scope::Controller)?,
            Needs::Broker => self.check_node(false)?,
            Needs::Cluster(operation) => self.check(operation)?,
            Needs::ClusterByRequest(_) if self.json.len() > SMALL_REQUEST_BYTES => {
                let why = format!("this call may have at most {SMALL_REQUEST_BYTES} bytes");
                return Err(ApiError::new(ResponseError::InvalidRequest, why));
            }
            Needs::ClusterByRequest(operation_of) => self.check(operation_of(&self.parse::<C>()?))?,
        }
        self.parse()
    }

    fn parse<C: Call>(&self) -> Result<C, ApiError> {
        let parse = || serde_json::from_slice::<C>(&self.json);
        let parsed = if self.json.len() > SMALL_REQUEST_BYTES { may_block(parse) } else { parse() };

        parsed.map_err(|error| {
            let why = format!("node {} does not understand the call ({error}): upgrade it", self.broker.id);
            ApiError::new(ResponseError::InvalidRequest, why)
        })
    }

    fn check(&self, operation: Operation) -> Result<(), ApiError> {
        Access::of(self.broker, self.context)
            .check(operation, Resource::Cluster)
            .map_err(|error| ApiError::new(error, format!("this command needs the right {operation:?} on the cluster")))
    }

    /// A node may speak for its users, so it needs the right that Kafka's Envelope needs.
    fn check_node(&self, is_listener_allowed: bool) -> Result<(), ApiError> {
        let is_inter_broker = *self.context.connection.listener == *self.broker.config().listeners.inter_broker;
        if (is_listener_allowed || is_inter_broker) && self.check(Operation::ClusterAction).is_ok() {
            return Ok(());
        }

        let why =
            "only nodes may ask this: with ClusterAction on the cluster, at the listener inter.broker.listener.name";
        Err(ApiError::new(ResponseError::ClusterAuthorizationFailed, why))
    }

    /// The active controller's answer. `None` if this node is the active controller.
    async fn forward(&self) -> Result<Option<Bytes>, ApiError> {
        let cluster = &self.broker.cluster;
        let tag = self.tag as i32;

        // A new request, so that no other tag travels with the one that was checked.
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, self.json.clone());
        let Some(mut response) = by_leader(self.broker, self.context, &request).await else {
            return match cluster.is_leader() {
                true => Ok(None),
                false => Err(ClusterError::NotLeader { leader: cluster.leader() }.into()),
            };
        };

        let Some(answer) = response.unknown_tagged_fields.remove(&tag) else {
            let why = "the active controller runs an older Ottla, which does not know this command: upgrade it";
            return Err(ApiError::new(ResponseError::UnsupportedVersion, why));
        };
        error_in(response.error_code, response.error_message).map_or(Ok(Some(answer)), Err)
    }
}
