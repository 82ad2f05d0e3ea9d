//! The active controller answers the questions of `ottla bucket`.

use kafka_protocol::ResponseError;

use crate::api::Broker;
use crate::archive::keeper::jobs::{Answer, Question};
use crate::cluster::ApiError;
use crate::cluster::metadata::archive::ARCHIVES_SINCE;
use crate::types::TopicIdPartition;

/// The replicas must keep the records of a lost object, and upload them again. A node that passes the answer on tells
/// them too, because a mere controller cannot.
pub fn report_faults(broker: &Broker, json: &[u8]) {
    let Ok(Answer::Checked(report)) = serde_json::from_slice(json) else { return };

    let image = broker.cluster.image();
    for lost in report.lost_offsets() {
        if let Some(topic_id) = image.topic_id(&lost.topic) {
            let id = TopicIdPartition { topic_id, partition: lost.partition };
            broker.replicas.archiving().report_lost(id, lost.offset);
        }
    }
}

pub async fn answer(broker: &Broker, question: Question) -> Result<Answer, ApiError> {
    let invalid = |why: String| ApiError::new(ResponseError::InvalidRequest, why);
    if broker.cluster.image().format_version() < ARCHIVES_SINCE {
        let why =
            format!("a bucket needs ottla.version {ARCHIVES_SINCE}: finish the upgrade with `ottla features upgrade`");
        return Err(invalid(why));
    }

    let Some(keeper) = &broker.keeper else {
        return Err(invalid(format!("node {}, which leads the metadata quorum, has no ottla.bucket.url", broker.id)));
    };
    Ok(keeper.answer(question).await)
}
