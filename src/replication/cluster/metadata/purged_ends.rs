//! For each tiered chain, the offset below which compaction had removed tombstones before the upload. A replica that is
//! restored or has started over cannot tell that from its disk.

use super::image::MetadataImage;
use super::record::Record;
use crate::cluster::ConfigResource;
use crate::types::TopicIdPartition;

/// No topic can have this name, so no client reaches its configuration.
const RESOURCE_NAME: &str = "purged ends";

/// 0 if the chain lacks no tombstone, or was uploaded before the upgrade was finalised.
pub fn get(image: &MetadataImage, id: TopicIdPartition) -> i64 {
    let all = image.configs(&ConfigResource::topic(RESOURCE_NAME));
    all.and_then(|all| all.get(key(id).as_str())?.parse().ok()).unwrap_or(0)
}

/// `None` if nothing changes.
pub(crate) fn set(image: &MetadataImage, id: TopicIdPartition, offset: i64) -> Option<Record> {
    (offset != get(image, id)).then(|| Record::ConfigChanged {
        resource: ConfigResource::topic(RESOURCE_NAME),
        key: key(id).into(),
        value: (offset > 0).then(|| offset.to_string().into()),
    })
}

fn key(id: TopicIdPartition) -> String {
    format!("{}:{}", id.topic_id, id.partition)
}
