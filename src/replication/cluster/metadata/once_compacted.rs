//! The topics whose own `cleanup.policy` had `compact` earlier. A replica that copies such a log cannot tell its gaps
//! from those of a repair. As a leader it must know that they may have been tombstones.

use uuid::Uuid;

use super::image::MetadataImage;
use super::record::Record;
use crate::cluster::ConfigResource;

/// No topic can have this name, so no client reaches its configuration. The keys are topic ids.
const RESOURCE_NAME: &str = "once compacted";
const POLICY: &str = "cleanup.policy";

pub fn contains(image: &MetadataImage, topic_id: Uuid) -> bool {
    let topics = image.configs(&ConfigResource::topic(RESOURCE_NAME));
    topics.is_some_and(|topics| topics.get(topic_id.to_string().as_str()).is_some())
}

/// What must be committed together with `record`.
pub(crate) fn follow(image: &MetadataImage, record: &Record) -> Option<Record> {
    match record {
        Record::ConfigChanged { resource, key, value } if **key == *POLICY => {
            let topic_id = image.topic_id(&resource.name)?;
            let was_compacted = image.configs(resource)?.get(POLICY)?.contains("compact");
            let is_compacted = value.as_ref().is_some_and(|policy| policy.contains("compact"));
            (was_compacted && !is_compacted).then(|| set(topic_id, true))
        }
        Record::TopicDeleted { id } => contains(image, *id).then(|| set(*id, false)),
        _ => None,
    }
}

fn set(topic_id: Uuid, is_listed: bool) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: topic_id.to_string().into(), value: is_listed.then(|| "true".into()) }
}
