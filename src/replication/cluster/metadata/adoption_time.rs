//! When the cluster was adopted from Kafka. The retention of committed offsets begins anew then, also on a coordinator
//! whose replica is a later copy.

use super::image::MetadataImage;
use super::record::{ConfigResource, Record};

/// No topic can have this name, so no client reaches its configuration.
const RESOURCE_NAME: &str = "adoption time";
const KEY: &str = "ms";

pub fn record(now_ms: i64) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: KEY.into(), value: Some(now_ms.to_string().into()) }
}

/// `None` also if 0.2.0 has adopted it.
pub fn get(image: &MetadataImage) -> Option<i64> {
    image.configs(&ConfigResource::topic(RESOURCE_NAME))?.get(KEY)?.parse().ok()
}
