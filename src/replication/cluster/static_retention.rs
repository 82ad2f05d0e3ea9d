//! Brokers note the retention of their properties in the metadata. A broker with the default retention inherits a longer
//! one. And in a rollback, any node may write Kafka's metadata, also a controller that has other properties.

use std::collections::BTreeMap;

use super::metadata::once_compacted;
use super::metadata::record::Record;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use super::{Cluster, ClusterError, ConfigResource, Decision, Delta, MetadataImage};
use crate::types::BrokerId;

/// No topic can have this name, so no client reaches its configuration.
const RESOURCE_NAME: &str = "static retention";

/// The format version since which a controller takes such notes.
pub(super) const NOTES_SINCE: u8 = 7;

pub fn noted(image: &MetadataImage, id: BrokerId) -> Option<&str> {
    image.configs(&ConfigResource::topic(RESOURCE_NAME))?.get(id.to_string().as_str()).map(|text| &**text)
}

/// The notes of all other brokers. Also of unregistered ones: their records have moved to those that stay.
pub fn of_others(image: &MetadataImage, own_id: BrokerId) -> impl Iterator<Item = &str> {
    let notes = image.configs(&ConfigResource::topic(RESOURCE_NAME)).into_iter().flat_map(|notes| notes.iter());
    notes.filter(move |(key, _)| key.parse() != Ok(own_id)).map(|(_, text)| &**text)
}

/// Until an upgrade is finalised, a broker may go back to a version that does not update its note.
pub fn are_current(image: &MetadataImage) -> bool {
    image.format_version() >= NOTES_SINCE
}

pub fn have_changed(delta: &Delta) -> bool {
    delta.configs.contains(&ConfigResource::topic(RESOURCE_NAME))
}

pub(super) fn note(image: &MetadataImage, id: BrokerId, defaults: &str) -> Decision<()> {
    // A person has replaced these values, and cannot do that for brokers that are gone.
    let replaced = noted(image, id).filter(|before| *before != defaults);
    let mut records = Vec::from_iter(replaced.map(|before| change(&key_of_unregistered(before), None)));
    records.push(change(&id.to_string(), Some(defaults)));

    let values: BTreeMap<String, String> = serde_json::from_str(defaults).unwrap_or_default();
    records.extend(values.get("cleanup.policy").and_then(|policy| once_compacted::follow_default(image, policy)));
    Decision { records, reply: () }
}

/// Moves a broker's note to a key that a new broker with the same id does not overwrite.
pub(super) fn unregister(image: &MetadataImage, id: BrokerId) -> Vec<Record> {
    let Some(defaults) = noted(image, id) else { return Vec::new() };
    vec![change(&key_of_unregistered(defaults), Some(defaults)), change(&id.to_string(), None)]
}

/// Brokers with the same values share it.
fn key_of_unregistered(defaults: &str) -> String {
    format!("unregistered {defaults}")
}

fn change(key: &str, defaults: Option<&str>) -> Record {
    let resource = ConfigResource::topic(RESOURCE_NAME);
    Record::ConfigChanged { resource, key: key.into(), value: defaults.map(Into::into) }
}

impl Cluster {
    /// Does nothing while an older version leads the quorum.
    ///
    /// # Errors
    /// If the quorum has no leader for long.
    pub async fn note_retention(&self, defaults: String) -> Result<(), ClusterError> {
        let request = BrokerRequest::NoteRetention { id: self.node_id, defaults };
        if self.has_leader_older_than(request.since()) {
            return Ok(());
        }

        match self.ask_leader(request).await? {
            BrokerAnswer::RetentionNoted => Ok(()),
            other => Err(refusal(other)),
        }
    }
}
