//! Keeps nodes of different versions together: new kinds of records are held back until every node knows them, and somebody has finalised that ([`format::FEATURE`]).

use kafka_protocol::error::ResponseError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::contacts::Contacts;
use super::raft::{Raft, WatchReceiver};
use crate::cluster::metadata::format::{self, FIRST_VERSION, NEWEST_VERSION, TOO_OLD};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::Record;
use crate::cluster::{Cluster, ClusterError};
use crate::types::BrokerId;

/// What finalises a new version. Kafka's own tool does the same.
pub const FINALISE: &str = "kafka-features --bootstrap-server HOST:PORT upgrade --release-version 4.4";

/// How long a leader waits for controllers that it has not heard of yet.
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// Why these records cannot be written now, if an older node would not understand them. `image` already holds them.
pub fn hold_back(image: &MetadataImage, records: &[Record]) -> Option<ClusterError> {
    let since = records.iter().map(Record::since).max()?;
    (since > image.format_version()).then(|| ClusterError::Refused {
        code: ResponseError::UnsupportedVersion.code(),
        message: format!(
            "This needs level {since} of the feature {}. When all nodes run this version of ottla, and nobody wants to go back, run: {FINALISE}",
            format::FEATURE
        ),
    })
}

/// Why a node cannot join the quorum, if it cannot read what this cluster writes.
pub fn objection(image: &MetadataImage, reads: u8) -> Option<String> {
    (reads < image.format_version()).then(|| TOO_OLD.to_owned())
}

/// A snapshot for a node that reads up to this version. An older broker gets what it understands: then it asks for its registration, and is told why it cannot have
/// it. The parts that it does not know follow behind the others.
pub fn for_reader(mut snapshot: Vec<u8>, reads: u8) -> Vec<u8> {
    if let Some(version) = snapshot.first_mut() {
        *version = reads.min(*version);
    }
    snapshot
}

/// What a person may do after an upgrade. `None` if there is nothing.
pub fn advice(image: &MetadataImage) -> Option<String> {
    (image.format_version() < NEWEST_VERSION).then(|| {
        format!(
            "this cluster can still go back to an older version of ottla, so new features that need new metadata are off. When all nodes run this version and it has proved itself, run: {FINALISE}"
        )
    })
}

/// The first records of a new cluster, for controllers of different versions: the older ones must be able to read them.
pub fn for_all_members(mut records: Vec<Record>, raft: &Raft, contacts: &Contacts) -> Vec<Record> {
    let metrics = raft.server_metrics();
    let members = metrics.borrow_watched().membership_config.clone();
    // All have met before the quorum begins.
    let read = members.nodes().filter_map(|(member, _)| contacts.format_of(member.node_id));
    let common = read.min().unwrap_or(NEWEST_VERSION);
    records.retain_mut(|record| match record {
        Record::FeatureLevelChanged { name, level } if **name == *format::FEATURE => {
            *level = (*level).min(i16::from(common));
            *level > i16::from(FIRST_VERSION)
        }
        _ => record.since() <= common,
    });
    records
}

impl Cluster {
    /// Whether the quorum's leader is known not to read this format version.
    pub(crate) fn has_leader_older_than(&self, version: u8) -> bool {
        let leader_reads = self.leader().and_then(|leader| self.pulser.network.contacts.format_of(leader));
        leader_reads.is_some_and(|newest| newest < version)
    }

    /// The other controllers, and the highest format version that each reads. `None` for one that has not answered this node, which leads the quorum.
    pub async fn controller_formats(&self) -> Vec<(BrokerId, Option<u8>)> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.quorum_status();
            let others = status.voters.iter().chain(&status.observers).filter(|other| other.id != self.node_id);
            let contacts = &self.pulser.network.contacts;
            let formats: Vec<_> = others.map(|other| (other.id, contacts.format_of(other.id))).collect();
            if formats.iter().all(|(_, version)| version.is_some()) || Instant::now() > deadline {
                return formats;
            }
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::quorum_world::Quorum;
    use super::*;
    use crate::cluster::Decision;
    use crate::cluster::decide::features::{self, FeatureUpdate, Knowledge, UpgradeType};

    /// Tries to finalise the newest version, as UpdateFeatures does.
    async fn finalise(leader: &Arc<Cluster>) -> Result<(), String> {
        let controllers = leader.controller_formats().await;
        let supported = features::supported();
        let of_release = [(features::METADATA_VERSION, 29), (features::KRAFT_VERSION, 1)];
        let updates = of_release.map(|(name, level)| FeatureUpdate {
            name: name.into(),
            level,
            upgrade_type: UpgradeType::Upgrade,
        });
        let updates = features::to_release(updates.to_vec(), &supported);
        let knowledge = Knowledge { node_id: leader.node_id(), supported, min_in_sync: 1, controllers };
        let decided = leader.propose(move |image| features::update(image, &knowledge, &updates, false)).await;
        decided.unwrap().map_err(|refused| refused.message.unwrap_or_default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_kind_of_record_is_held_back_until_all_nodes_know_it_and_somebody_finalises() {
        let quorum = Quorum::start(3).await;
        let leader = quorum.leader().await;
        let write = || leader.propose(|_| Decision { records: vec![Record::MadeUp], reply: () });
        let older = quorum.ids.iter().copied().find(|id| *id != leader.node_id()).unwrap();
        quorum.wires.speaks_first_version(older, true);
        sleep(PATIENCE).await;
        let refused = write().await.unwrap_err().to_string();
        assert!(refused.contains(&format!("level {NEWEST_VERSION} of the feature ottla.version")), "{refused}");
        let refused = finalise(&leader).await.unwrap_err();
        assert!(refused.contains(&format!("Node {older} runs an older version")), "{refused}");
        // The old node still follows.
        let image = quorum.agree().await;
        assert_eq!(image.format_version(), FIRST_VERSION);

        quorum.wires.speaks_first_version(older, false);
        sleep(PATIENCE).await;
        assert!(write().await.is_err(), "nobody has finalised it");
        finalise(&leader).await.unwrap();
        write().await.unwrap();
        assert_eq!(quorum.agree().await.format_version(), NEWEST_VERSION);

        // Nobody goes back from here. An older node follows no more, and does not harm the others.
        quorum.wires.speaks_first_version(older, true);
        let offset = quorum.node(older).image().offset();
        write().await.unwrap();
        sleep(PATIENCE).await;
        assert_eq!(quorum.node(older).image().offset(), offset);
        quorum.wires.speaks_first_version(older, false);
        quorum.agree().await;
    }
}
