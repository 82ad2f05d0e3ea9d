//! AddRaftVoter v0-1 and RemoveRaftVoter v0 (KIP-853): which controllers have a vote in the metadata quorum. Both are answered when the change is committed,
//! also if version 1 does not ask for it.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use kafka_protocol::protocol::StrBytes;
use std::sync::Arc;
use uuid::Uuid;

use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::api::request::decision::code_and_message;
use crate::cluster::ApiError;

pub async fn add(broker: &Arc<Broker>, _: &RequestContext, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
    let added = async {
        check(broker, request.cluster_id.as_ref(), "adding")?;
        let invalid = |message: String| Err(ApiError::new(ResponseError::InvalidRequest, message));
        if request.voter_id < 0 || request.voter_directory_id.is_nil() {
            return invalid("Add voter request didn't include a valid voter".to_owned());
        }
        let listener = broker.config().listeners.controller_names.first().cloned().unwrap_or_default();
        if request.listeners.iter().all(|offered| offered.name.as_str() != listener) {
            return invalid(format!(
                "Add voter request didn't include the endpoint for the default listener ListenerName({listener})"
            ));
        }
        broker.cluster.add_voter(request.voter_id, request.voter_directory_id).await
    };
    let (code, message) = code_and_message(added.await.err());
    AddRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}

pub async fn remove(
    broker: &Arc<Broker>,
    _: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> RemoveRaftVoterResponse {
    let removed = async {
        check(broker, request.cluster_id.as_ref(), "removing")?;
        let directory: Uuid = request.voter_directory_id;
        if request.voter_id < 0 || directory.is_nil() {
            let message = "Remove voter request didn't include a valid voter";
            return Err(ApiError::new(ResponseError::InvalidRequest, message));
        }
        broker.cluster.remove_voter(request.voter_id, directory).await
    };
    let (code, message) = code_and_message(removed.await.err());
    RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}

fn check(broker: &Broker, asked: Option<&StrBytes>, what: &str) -> Result<(), ApiError> {
    let image = broker.cluster.image();
    let own = image.cluster_id();
    if let Some(asked) = asked.filter(|asked| asked.as_str() != &**own) {
        let message = format!("The given id \"{}\" doesn't match the cluster id \"{own}\"", asked.as_str());
        return Err(ApiError::new(ResponseError::InconsistentClusterId, message));
    }
    if broker.config().voters.is_empty() {
        return Ok(());
    }
    // The configuration names the voters, as with kraft.version 0.
    let message = format!("Cluster doesn't support {what} voter because the kraft.version feature is 0");
    Err(ApiError::new(ResponseError::UnsupportedVersion, message))
}
