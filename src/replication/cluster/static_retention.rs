//! Brokers note the retention of their properties in the metadata. A broker with the default retention inherits a longer
//! one. And in a rollback, any node may write Kafka's metadata, also a controller that has other properties.

use super::metadata::record::Record;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use super::{Cluster, ClusterError, ConfigResource, Decision, Delta, MetadataImage};
use crate::types::BrokerId;

/// No topic can have this name, so no client reaches its configuration.
const RESOURCE_NAME: &str = "static retention";

pub fn noted(image: &MetadataImage, id: BrokerId) -> Option<&str> {
    image.configs(&ConfigResource::topic(RESOURCE_NAME))?.get(id.to_string().as_str()).map(|text| &**text)
}

/// Whether the notes of the registered brokers may have changed.
pub fn may_have_changed(delta: &Delta) -> bool {
    !delta.brokers.is_empty() || delta.configs.contains(&ConfigResource::topic(RESOURCE_NAME))
}

pub(super) fn note(id: BrokerId, defaults: &str) -> Decision<()> {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    let record = Record::ConfigChanged { resource, key: id.to_string().into(), value: Some(defaults.into()) };
    Decision { records: vec![record], reply: () }
}

impl Cluster {
    /// Does nothing while the cluster has an older format version.
    ///
    /// # Errors
    /// If the quorum has no leader for long.
    pub async fn note_retention(&self, defaults: String) -> Result<(), ClusterError> {
        let request = BrokerRequest::NoteRetention { id: self.node_id, defaults };
        if self.image().format_version() < request.since() {
            return Ok(());
        }

        match self.ask_leader(request).await? {
            BrokerAnswer::RetentionNoted => Ok(()),
            other => Err(refusal(other)),
        }
    }
}
