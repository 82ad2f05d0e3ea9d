//! The brokers of an adopted Kafka cluster that have not registered yet. Their replicas may have the most records.
//!
//! Without this list, they would look like brokers that people have unregistered, for which no election waits.

use super::balance::NodeMark;
use super::image::MetadataImage;
use super::record::{ConfigResource, Record};
use crate::types::BrokerId;

/// No topic can have this name, so no client reaches its configuration. The keys are broker ids.
const RESOURCE_NAME: &str = "adopted brokers";

fn set(id: BrokerId, is_awaited: bool) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: id.to_string().into(), value: is_awaited.then(|| "true".into()) }
}

/// The records that follow Kafka's metadata.
pub fn await_all(adopted: &MetadataImage) -> Vec<Record> {
    adopted.brokers_and_hosts().into_iter().map(|id| set(id, true)).collect()
}

/// The broker registers, or people give it up. `None` if it was not awaited.
pub fn end_wait(image: &MetadataImage, id: BrokerId) -> Option<Record> {
    awaited(image).any(|other| other == id).then(|| set(id, false))
}

fn awaited(image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
    let keys = image.configs(&ConfigResource::topic(RESOURCE_NAME)).into_iter().flat_map(|all| all.keys());
    keys.filter_map(|key| key.parse().ok()).filter(|id| image.node_mark(*id) != Some(NodeMark::Removed))
}

impl MetadataImage {
    /// Whether this broker is registered, or is adopted and still has to register.
    pub fn expects_broker(&self, id: BrokerId) -> bool {
        self.broker(id).is_some() || awaited(self).any(|other| other == id)
    }

    /// Whether no other broker is expected.
    pub fn is_only_broker(&self, id: BrokerId) -> bool {
        self.brokers().all(|other| other.id == id) && awaited(self).all(|other| other == id)
    }
}
