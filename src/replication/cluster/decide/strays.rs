//! Whether the strays of a leaving broker hold its removal up. People delete the disk of a removed node, and a stray
//! may be the last copy of its records (`replica/manager/strays.rs`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::plan::obstacles::name_partitions;
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::metadata::image::MetadataImage;
use crate::types::{BrokerId, TopicIdPartition};

/// Why a stray may be a last copy. The order is part of the format of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Doubt {
    /// The first check of the other copies has not ended.
    Unchecked,
    /// The bucket or the leader has not answered a check.
    Unanswered,
    NoLeader,
    LostObject,
    DamagedLeader,
    MissedRewind,
    /// The metadata knows neither the partition nor its deletion.
    Forgotten,
}

impl Doubt {
    /// Whether only a check is missing. Nothing is known to be wrong.
    pub fn awaits_check(self) -> bool {
        matches!(self, Self::Unchecked | Self::Unanswered)
    }
}

/// What a leaving broker reports once it has no replicas. Its fields are part of the format of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayReport {
    pub broker_epoch: i64,
    /// Without the strays whose records have another copy, or are deleted.
    pub doubts: Vec<(TopicIdPartition, Doubt)>,
}

impl StrayReport {
    pub fn has_findings(&self) -> bool {
        self.doubts.iter().any(|(_, doubt)| !doubt.awaits_check())
    }
}

pub type StrayReports = BTreeMap<BrokerId, Arc<StrayReport>>;

/// Whether the node is leaving, and has no replicas any more. Looks at all partitions if it is leaving.
pub fn is_emptied(image: &MetadataImage, id: BrokerId) -> bool {
    matches!(image.node_mark(id), Some(NodeMark::Leaving(_))) && !image.hosts_replicas(id)
}

/// A broker that runs must have said that it has no last copy. One that is down cannot, and may never return. So there
/// only its earlier findings count.
pub fn hold_up(image: &MetadataImage, reports: &StrayReports, id: BrokerId) -> bool {
    let must_keep_records = matches!(image.node_mark(id), Some(NodeMark::Leaving(consent)) if !consent.lose_records);
    let Some(broker) = image.broker(id).filter(|_| must_keep_records) else { return false };

    let report = reports.get(&id);
    match broker.is_active() {
        true => !report.is_some_and(|report| report.broker_epoch == broker.epoch && report.doubts.is_empty()),
        false => report.is_some_and(|report| report.has_findings()),
    }
}

/// A sentence for each broker and reason.
pub fn obstacles(image: &MetadataImage, reports: &StrayReports) -> Vec<String> {
    let mut groups: BTreeMap<(BrokerId, Doubt), Vec<TopicIdPartition>> = BTreeMap::new();
    for (broker, report) in reports.iter().filter(|(broker, _)| hold_up(image, reports, **broker)) {
        for (id, doubt) in &report.doubts {
            groups.entry((*broker, *doubt)).or_default().push(*id);
        }
    }
    groups.into_iter().filter_map(|((broker, doubt), ids)| explain(image, broker, doubt, &ids)).collect()
}

/// `None` for what is part of every removal.
fn explain(image: &MetadataImage, node: BrokerId, doubt: Doubt, ids: &[TopicIdPartition]) -> Option<String> {
    let what = name_partitions(image, ids);
    let add_back =
        format!("Use `ottla nodes remove {node} --cancel`, and add the node to them with `ottla reassign-partitions`");

    let reason = match doubt {
        Doubt::Unchecked => return None,
        Doubt::Unanswered => format!(
            "{what} whose bucket or leader does not answer. Check that node {node} reaches the bucket and the other brokers"
        ),
        Doubt::NoLeader => format!("{what} without a leader. Start the brokers that are down"),
        Doubt::LostObject => format!(
            "{what} with records that the bucket has lost. {add_back}: the leader then uploads the records again"
        ),
        Doubt::DamagedLeader => {
            format!("{what} whose leader has damaged records. {add_back}: the leader then copies the records")
        }
        Doubt::MissedRewind => format!(
            "{what} with records that may have been lost in an unclean election or a restore. {add_back}: it then saves such records in truncated/ of its log directory. Copy that folder before you remove the node"
        ),
        Doubt::Forgotten => format!(
            "{} {} that the metadata does not know. To keep the records, stop the node, copy its log directories, and use `ottla store salvage` on the records/ folder in each",
            ids.len(),
            if ids.len() == 1 { "partition" } else { "partitions" }
        ),
    };
    Some(format!(
        "Node {node} is not removed yet, because it may have the last copy of {reason}. To go on without these records, use `ottla nodes remove {node} --lose-records`."
    ))
}
