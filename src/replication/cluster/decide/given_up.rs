//! What `ottla nodes remove --lose-records` does to partitions whose brokers are all down and given up.
//!
//! The command gives up the records of these brokers, and no others. So a partition goes on from a former replica if a
//! running broker has one (`strays.rs`), and begins empty only otherwise.

use std::collections::BTreeSet;

use super::placement::usable_brokers;
use super::plan::obstacles::name_partitions;
use super::strays::StrayReports;
use super::{forgotten_replicas, moves, rewinds};
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::metadata::change::{Election, PartitionChange};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::record::{PartitionState, Record, Replicas};
use crate::types::{BrokerId, TopicIdPartition};

/// Gives other brokers to the partitions that `leaving` leaves without a replica. This happens only at the moment of
/// the command: a leaving node that fails later must not cost records that nobody was told about. The error is a refusal.
pub(super) fn replace_replicas(
    image: &MetadataImage,
    reports: &StrayReports,
    leaving: &BTreeSet<BrokerId>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Record>, String> {
    let usable = usable_brokers(image).into_iter().map(|broker| broker.id);
    let mut targets: Vec<BrokerId> = usable.filter(|id| image.is_active(*id) && !leaving.contains(id)).collect();
    let holders = reports.holders(image);

    let mut records = Vec::new();
    let (mut emptied, mut rewound) = (Vec::new(), Vec::new());
    for (id, state) in image.topics().flat_map(|topic| topic.partitions_by_id()) {
        if !is_given_up(image, leaving, state) || targets.is_empty() {
            continue;
        }

        let factor = state.replicas.len().saturating_sub(state.removing().len()).max(1);
        match holders.get(&id) {
            Some(holders) => {
                records.push(go_on_from_strays(id, state, holders, &targets, factor));
                rewound.push(id);
            }
            None => {
                records.extend(start_empty(image, id, state, targets.iter().copied().take(factor).collect()));
                emptied.push(id);
            }
        }
        targets.rotate_left(1);
    }
    let silent = reports.silent(image).into_iter().find(|id| !leaving.contains(id) || image.is_active(*id));
    if let Some(silent) = silent.filter(|_| !records.is_empty()) {
        return Err(format!(
            "Broker {silent} has not reported whether it has a former replica of {} or not. Try again. If that stays, one of its log directories is offline, hangs or cannot be read: repair it, or restart the broker without it. If you stop the broker instead, none of its former replicas is used.",
            name_partitions(image, &[emptied, rewound].concat())
        ));
    }
    records.extend(rewinds::after_changes(image, &records, |_| false));

    if !emptied.is_empty() {
        warnings.push(format!("{} will lose all records that are not in a bucket.", name_partitions(image, &emptied)));
        let down = image.brokers().filter(|broker| !broker.is_active() && !leaving.contains(&broker.id));
        warnings.extend(
            down.map(|broker| format!("Broker {} is down, so a former replica on it cannot be used.", broker.id)),
        );
    }
    if !rewound.is_empty() {
        warnings.push(format!(
            "{} will go on from former replicas, and lose the newer records that are not in a bucket. Keys and records that were deleted since can come back.",
            name_partitions(image, &rewound)
        ));
        // The election cannot tell: it compares only the logs that are left.
        records.push(Record::LogsRewound { partitions: rewound });
    }
    Ok(records)
}

fn is_given_up(image: &MetadataImage, leaving: &BTreeSet<BrokerId>, state: &PartitionState) -> bool {
    let is_gone = |id: &BrokerId| {
        let was_given_up = matches!(image.node_mark(*id), Some(NodeMark::Leaving(consent)) if consent.lose_records);
        !image.is_active(*id) && (leaving.contains(id) || was_given_up)
    };
    state.replicas.iter().all(is_gone) && state.replicas.iter().any(|broker| leaving.contains(broker))
}

fn start_empty(
    image: &MetadataImage,
    id: TopicIdPartition,
    state: &PartitionState,
    replicas: Replicas,
) -> Option<Record> {
    let mut change = PartitionChange::new(state);
    change.replicas = replicas;
    change.isr.clear();
    change.adding.clear();
    change.removing.clear();
    moves::finish(image, id, change, Election::Unclean)
}

/// All holders become replicas, even more than `factor`: only their logs show who has most.
fn go_on_from_strays(
    id: TopicIdPartition,
    state: &PartitionState,
    holders: &Replicas,
    targets: &[BrokerId],
    factor: usize,
) -> Record {
    let mut replicas = holders.clone();
    let others = targets.iter().copied().filter(|target| !holders.contains(target));
    replicas.extend(others.take(factor.saturating_sub(holders.len())));

    let state = PartitionState { replicas, rare: None, ..state.clone() };
    forgotten_replicas::compare_logs(id, state, holders.clone())
}
