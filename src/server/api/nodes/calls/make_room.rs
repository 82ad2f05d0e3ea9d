//! A follower whose disk is nearly full asks a leader to upload or delete records.
//!
//! The leader decides later, by its own configuration. The follower sees the result in its fetches, and asks again
//! until it has room. Older versions ignore the call.

use serde::{Deserialize, Serialize};

use crate::api::Broker;
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::replica::space::DeletionRequest;
use crate::types::TopicIdPartition;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct MakeRoom {
    pub uploads: Vec<TopicIdPartition>,
    pub deletions: Vec<DeletionRequest>,
}

impl Call for MakeRoom {
    const TAG: Tag = Tag::MakeRoom;
    const NEEDS: Needs<Self> = Needs::Node;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = ();
}

pub(super) fn answer(broker: &Broker, MakeRoom { uploads, mut deletions }: MakeRoom) -> Result<(), ApiError> {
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
    Ok(())
}
