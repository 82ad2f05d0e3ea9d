//! Whether the strays of a broker hold its removal up. People delete the disk of a removed node, and a stray may be the
//! last copy of its records (`replica/manager/strays.rs`).
//!
//! A broker that is down cannot say what it has. So every broker reports its findings all the time, and the metadata
//! keep whether there are any. Only a leaving broker must also check that each stray has another copy.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::plan::obstacles::name_partitions;
use crate::cluster::metadata::balance::{BalanceChange, NodeMark, StrayCheck};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{Record, Replicas};
use crate::types::{BrokerId, TopicIdPartition};

/// A broker that stops during its removal has this time to come back and check its strays.
pub const RESTART_PATIENCE: Duration = Duration::from_secs(60);

const MOST_NAMED_IDS: usize = 10;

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
    /// It has records that their intact object lacks.
    Unarchived,
}

impl Doubt {
    /// Whether only a check is missing. Nothing is known to be wrong.
    pub fn awaits_check(self) -> bool {
        matches!(self, Self::Unchecked | Self::Unanswered)
    }
}

/// What a broker reports with its usage. Its fields are part of the format of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayReport {
    pub broker_epoch: i64,
    /// Whether it was leaving and had no replicas. Otherwise more strays may follow.
    pub is_emptied: bool,
    /// Without the strays whose records have another copy, or are deleted.
    pub doubts: Vec<(TopicIdPartition, Doubt)>,
    /// All strays that have records. Their other copy may have failed since the search.
    pub former_replicas: Vec<TopicIdPartition>,
    /// The active brokers in the metadata that it had applied. A move to one of them may have left a stray since.
    pub active_brokers: Vec<BrokerId>,
    /// The folders in which it has saved committed records that the other replicas lack (`replica/truncated.rs`).
    pub saved_in: Vec<String>,
    /// The folders for such records that it cannot read, each with the error.
    pub unreadable: Vec<(String, String)>,
    /// The log directories that it could not open. They are no finding, but an earlier one may be in them.
    pub offline: Vec<String>,
}

impl StrayReport {
    pub fn has_findings(&self) -> bool {
        let may_have_saved = !self.saved_in.is_empty() || !self.unreadable.is_empty();
        may_have_saved || self.doubts.iter().any(|(_, doubt)| !doubt.awaits_check())
    }
}

/// What the active controller has heard from the brokers.
#[derive(Clone, Debug, Default)]
pub struct StrayReports {
    pub by_broker: BTreeMap<BrokerId, Arc<StrayReport>>,
    /// The brokers that it has missed for [`RESTART_PATIENCE`].
    pub long_down: BTreeSet<BrokerId>,
    /// The brokers that run, but cannot report yet.
    pub starting: BTreeSet<BrokerId>,
    /// The partitions of which the bucket has lost records. Any broker that is down may have those.
    pub with_lost_objects: BTreeSet<TopicIdPartition>,
    /// Whether a running broker may still report one, as after a change of the controller.
    pub awaits_usage: bool,
}

impl StrayReports {
    /// The report of the broker's newest process, if that runs.
    fn current(&self, image: &MetadataImage, id: BrokerId) -> Option<&StrayReport> {
        let broker = image.broker(id).filter(|broker| broker.is_active())?;
        self.by_broker.get(&id).map(|report| &**report).filter(|report| report.broker_epoch == broker.epoch)
    }

    /// The running brokers that may have more strays than they have said, of partitions whose brokers are down.
    pub fn silent(&self, image: &MetadataImage) -> Vec<BrokerId> {
        let is_complete = |report: &StrayReport| {
            report.offline.is_empty() && report.active_brokers.iter().all(|id| image.is_active(*id))
        };
        let active = image.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id);
        let unreported = active.filter(|id| !self.current(image, *id).is_some_and(is_complete));
        unreported.chain(self.starting.iter().copied()).collect()
    }

    /// The running brokers that have a stray of a partition. No list is empty.
    pub(super) fn holders(&self, image: &MetadataImage) -> BTreeMap<TopicIdPartition, Replicas> {
        let mut holders: BTreeMap<TopicIdPartition, Replicas> = BTreeMap::new();
        for broker in self.by_broker.keys().copied() {
            for id in self.current(image, broker).into_iter().flat_map(|report| &report.former_replicas) {
                holders.entry(*id).or_default().push(broker);
            }
        }
        holders
    }

    /// Whether the broker has said that it has no replicas and no last copy.
    fn has_passed(&self, image: &MetadataImage, id: BrokerId) -> bool {
        let is_clean = |report: &StrayReport| report.is_emptied && report.doubts.is_empty() && !report.has_findings();
        self.current(image, id).is_some_and(is_clean) && self.offline_after_finding(image, id).is_empty()
    }

    /// The offline log directories of a broker that has reported a possible last copy before.
    fn offline_after_finding(&self, image: &MetadataImage, id: BrokerId) -> &[String] {
        let is_noted = image.stray_check(id).is_some_and(StrayCheck::may_have_last_copy);
        self.current(image, id).filter(|_| is_noted).map_or(&[], |report| &report.offline)
    }

    /// Newer than the one in the metadata.
    fn check(&self, image: &MetadataImage, id: BrokerId) -> Option<StrayCheck> {
        if self.by_broker.get(&id).is_some_and(|report| report.has_findings()) {
            return Some(StrayCheck::HasFindings);
        }

        let noted = image.stray_check(id);
        let due = (is_leaving(image, id) && image.is_active(id)).then_some(StrayCheck::Due);
        match self.current(image, id) {
            Some(_) if !self.offline_after_finding(image, id).is_empty() => noted,
            Some(report) if report.doubts.is_empty() => due,
            Some(_) if noted.is_some_and(StrayCheck::may_have_last_copy) => Some(StrayCheck::HadFindings),
            _ => noted.or(due),
        }
    }
}

pub fn is_leaving(image: &MetadataImage, id: BrokerId) -> bool {
    matches!(image.node_mark(id), Some(NodeMark::Leaving(_)))
}

/// Whether the node is leaving, and has no replicas any more. Looks at all partitions if it is leaving.
pub fn is_emptied(image: &MetadataImage, id: BrokerId) -> bool {
    is_leaving(image, id) && !image.hosts_replicas(id)
}

/// Whether the controller waits for the broker to check all its strays, also those whose delay is not over.
pub fn awaits_checks(image: &MetadataImage, id: BrokerId) -> bool {
    image.stray_check(id) == Some(StrayCheck::HadFindings) || is_emptied(image, id)
}

/// A sentence for a person who is about to give this broker up.
pub fn reported_last_copy(image: &MetadataImage, id: BrokerId) -> Option<String> {
    let has_reported = image.broker(id).is_some() && image.stray_check(id).is_some_and(StrayCheck::may_have_last_copy);
    has_reported.then(|| {
        format!(
            "Broker {id} has reported that it may have the last copy of some records, in a former replica or in truncated/. While it runs, `ottla nodes remove {id} --dry-run` names them"
        )
    })
}

/// For the moment of the command. It must follow the broker's mark.
pub fn expect_check(image: &MetadataImage, id: BrokerId) -> Option<Record> {
    let is_new = image.is_active(id) && image.stray_check(id).is_none();
    is_new.then(|| BalanceChange::StrayCheck { id, check: Some(StrayCheck::Due) }.into())
}

/// Keeps in the metadata what the next active controller must know of a broker that is down by then.
pub fn note_checks(image: &MetadataImage, reports: &StrayReports) -> Vec<Record> {
    let note = |id: BrokerId| {
        let check = reports.check(image, id);
        (check != image.stray_check(id)).then(|| Record::from(BalanceChange::StrayCheck { id, check }))
    };
    image.brokers().filter_map(|broker| note(broker.id)).collect()
}

/// A broker that runs must have said that it has no last copy. One that is down cannot, and may never return. So only
/// its earlier findings hold it up for long, and records that the bucket has lost.
pub fn hold_up(image: &MetadataImage, reports: &StrayReports, id: BrokerId) -> bool {
    let must_keep_records = matches!(image.node_mark(id), Some(NodeMark::Leaving(consent)) if !consent.lose_records);
    if !must_keep_records || image.broker(id).is_none() {
        return false;
    }
    if image.is_active(id) {
        return !reports.has_passed(image, id);
    }
    if reports.awaits_usage || !reports.with_lost_objects.is_empty() {
        return true;
    }

    match reports.check(image, id) {
        Some(StrayCheck::HasFindings | StrayCheck::HadFindings) => true,
        Some(StrayCheck::Due) => !reports.long_down.contains(&id) || image.hold(id).is_some(),
        None => false,
    }
}

/// A sentence for each broker and reason.
pub fn obstacles(image: &MetadataImage, reports: &StrayReports) -> Vec<String> {
    let mut sentences = Vec::new();
    for (broker, _) in image.node_marks().filter(|(broker, _)| hold_up(image, reports, *broker)) {
        sentences.extend(explain_report(image, reports, broker));

        let mut doubts = reports.by_broker.get(&broker).into_iter().flat_map(|report| &report.doubts);
        if doubts.all(|(_, doubt)| doubt.awaits_check()) && !image.is_active(broker) && is_emptied(image, broker) {
            sentences.push(explain_absence(image, reports, broker));
        }
    }
    sentences
}

/// A sentence for each reason why this broker's report would hold its removal up.
pub fn explain_report(image: &MetadataImage, reports: &StrayReports, broker: BrokerId) -> Vec<String> {
    let Some(report) = reports.by_broker.get(&broker) else { return Vec::new() };
    let mut groups: BTreeMap<Doubt, Vec<TopicIdPartition>> = BTreeMap::new();
    for (id, doubt) in &report.doubts {
        groups.entry(*doubt).or_default().push(*id);
    }

    let mut sentences = Vec::new();
    sentences.extend(groups.iter().filter_map(|(doubt, ids)| explain(image, broker, *doubt, ids)));
    sentences.extend(report.saved_in.iter().map(|folder| explain_saved_records(broker, folder)));
    sentences.extend(report.unreadable.iter().map(|(folder, error)| explain_unreadable(broker, folder, error)));
    sentences
        .extend(reports.offline_after_finding(image, broker).iter().map(|log_dir| explain_offline(broker, log_dir)));
    sentences
}

fn explain_offline(node: BrokerId, log_dir: &str) -> String {
    format!(
        "Node {node} is not removed yet, because it has reported that it may have the last copy of some records, and its log directory {log_dir} is offline. Repair the disk and restart the node. If the disk is lost, take it out of log.dirs and restart the node, or use `ottla nodes remove {node} --lose-records`."
    )
}

fn explain_saved_records(node: BrokerId, folder: &str) -> String {
    format!(
        "Node {node} is not removed yet, because it has saved records in {folder} that no replica has. Move that folder to another disk: `ottla store salvage` copies them into a topic. To go on without these records, use `ottla nodes remove {node} --lose-records`."
    )
}

fn explain_unreadable(node: BrokerId, folder: &str, error: &str) -> String {
    format!(
        "Node {node} is not removed yet, because it cannot read {folder}: {error}. That folder may have records that no replica has. Make it readable, or move it to another disk. To go on without the check, use `ottla nodes remove {node} --lose-records`."
    )
}

fn explain_absence(image: &MetadataImage, reports: &StrayReports, node: BrokerId) -> String {
    let reason = match image.stray_check(node) {
        Some(StrayCheck::HasFindings | StrayCheck::HadFindings) => {
            "it has reported that it may have the last copy of some records. Start it to learn which".to_owned()
        }
        _ if !reports.with_lost_objects.is_empty() => format!(
            "the bucket has lost records of {} that it may have. Start it, so that it checks its former replicas. Or put the objects back, or give their records up with `ottla delete-records`",
            name_partitions(image, &Vec::from_iter(reports.with_lost_objects.iter().copied()))
        ),
        _ if reports.awaits_usage => {
            "some running brokers have not reported to the controller yet. That normally takes seconds".to_owned()
        }
        _ => format!(
            "it has stopped during its removal. Start it, so that it checks its former replicas. Otherwise it is removed when it has been down for {} s and holds no permission to restart",
            RESTART_PATIENCE.as_secs()
        ),
    };
    format!(
        "Node {node} is not removed yet, because {reason}. To go on without the check, use `ottla nodes remove {node} --lose-records`."
    )
}

/// For partitions whose topics have no known name.
fn name_topic_ids(ids: &[TopicIdPartition]) -> String {
    let topic_ids: BTreeSet<_> = ids.iter().map(|id| id.topic_id).collect();
    let named: Vec<String> = topic_ids.iter().take(MOST_NAMED_IDS).map(ToString::to_string).collect();

    match topic_ids.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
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
            format!(
                "{what} whose leader has damaged records, or has given some up. {add_back}: the leader then copies the records"
            )
        }
        Doubt::MissedRewind => format!(
            "{what} with records that may have been lost in an unclean election or a restore. {add_back}: it then saves such records in truncated/ of its log directory"
        ),
        Doubt::Unarchived => format!(
            "{what} with records that a repair had given up before their upload to the bucket. Stop the node, copy its log directories, and use `ottla store salvage` on the records/ folder in each. Then delete the former replicas with `ottla store strays --remove --config server.properties --topic-id ID --partition N` (topic ids: {}), and start it again",
            name_topic_ids(ids)
        ),
        Doubt::Forgotten => format!(
            "{} {} that the metadata does not know (topic ids: {}). These may be topics that were deleted before the upgrade to 0.3.0, or that a restore has forgotten. To delete the records, stop the node, run `ottla store strays --remove --config server.properties --topic-id ID` for each id, and start it again. To keep them, stop the node, copy its log directories, and use `ottla store salvage` on the records/ folder in each",
            ids.len(),
            if ids.len() == 1 { "partition" } else { "partitions" },
            name_topic_ids(ids)
        ),
    };
    Some(format!(
        "Node {node} is not removed yet, because it may have the last copy of {reason}. To go on without these records, use `ottla nodes remove {node} --lose-records`."
    ))
}
