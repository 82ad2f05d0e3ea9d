//! A follower whose disk is nearly full asks a leader to upload or delete records, in a tagged field of DescribeCluster.
//!
//! The leader decides later, by its own configuration. The follower sees the result in its fetches, and asks again
//! until it has room. Older versions ignore the field.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterResponse;
use serde::{Deserialize, Serialize};

use super::node_status::is_from_node;
use crate::api::Broker;
use crate::api::request::context::RequestContext;
use crate::replica::space::DeletionRequest;
use crate::types::TopicIdPartition;

pub const TAG: i32 = 20_051;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MakeRoom {
    pub uploads: Vec<TopicIdPartition>,
    pub deletions: Vec<DeletionRequest>,
}

pub fn handle(broker: &Broker, context: &RequestContext, json: &[u8]) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default();
    if !is_from_node(broker, context) {
        return response.with_error_code(ResponseError::ClusterAuthorizationFailed.code());
    }
    let Ok(MakeRoom { uploads, mut deletions }) = serde_json::from_slice(json) else {
        return response.with_error_code(ResponseError::InvalidRequest.code());
    };

    let replicas = &broker.replicas;
    let is_here = |id: &TopicIdPartition| replicas.partition(id.topic_id, id.partition).is_some();
    for id in uploads.into_iter().filter(is_here) {
        replicas.archiving().upload_early(id);
    }

    deletions.sort_unstable_by_key(|request| request.id);
    deletions.dedup_by_key(|request| request.id);
    for request in deletions.into_iter().filter(|request| is_here(&request.id)) {
        replicas.space().deletion_requests.add(request);
    }
    response
}
