//! For each archive, its number after the last rebuild. That rebuild may have replaced any object with a lower number,
//! and so have freed it for the garbage collector. This is no field of `Archive`, which belongs to format version 6.

use super::image::MetadataImage;
use super::record::Record;
use crate::cluster::ConfigResource;
use crate::types::TopicIdPartition;

/// No topic can have this name, so no client reaches its configuration.
const RESOURCE_NAME: &str = "rebuilt numbers";

/// 0 if the archive was never rebuilt.
pub fn get(image: &MetadataImage, id: TopicIdPartition) -> u64 {
    let all = image.configs(&ConfigResource::topic(RESOURCE_NAME));
    all.and_then(|all| all.get(key(id).as_str())?.parse().ok()).unwrap_or(0)
}

/// `None` if nothing changes.
pub(crate) fn set(image: &MetadataImage, id: TopicIdPartition, number: u64) -> Option<Record> {
    (number != get(image, id)).then(|| Record::ConfigChanged {
        resource: ConfigResource::topic(RESOURCE_NAME),
        key: key(id).into(),
        value: (number > 0).then(|| number.to_string().into()),
    })
}

fn key(id: TopicIdPartition) -> String {
    format!("{}:{}", id.topic_id, id.partition)
}
