//! `/lag` for the whole cluster: the groups of all coordinators, and what is missing among them.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{GroupLag, LagReport};
use crate::cluster::MetadataImage;
use crate::status::Status;
use crate::status::cluster::{self, Answers, Asker, MissingNode, Subject};
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::types::{BrokerId, LeaderEpoch};

#[derive(Clone, Debug, Serialize)]
pub struct ClusterLag {
    pub groups: Vec<CoordinatedGroup>,
    /// Partitions of `__consumer_offsets` whose groups may be missing: their leader is missing, loads them, or has
    /// changed meanwhile.
    pub missing_partitions: BTreeSet<i32>,
    pub missing_nodes: Vec<MissingNode>,
}

#[derive(Clone, Debug, Serialize)]
pub struct CoordinatedGroup {
    #[serde(flatten)]
    pub lag: GroupLag,
    pub coordinator: BrokerId,
}

/// The leader of each partition of `__consumer_offsets`.
type Leaders = Vec<(BrokerId, LeaderEpoch)>;

impl Status {
    /// Asks all brokers. `None` until this node serves clients, because it does not know them before.
    pub async fn cluster_lag(self: &Arc<Self>, asker: &Asker) -> Option<ClusterLag> {
        let broker = self.progress.broker()?;
        let before = leaders(&broker.cluster.image());
        let own = async { self.lag().await.map(Option::unwrap_or_default).map_err(|error| error.to_string()) };
        let answers = self.ask_nodes(broker, cluster::brokers(broker), (asker, &Subject::Lag), own).await;
        Some(merge(answers, &before, &leaders(&broker.cluster.image())))
    }
}

fn leaders(image: &MetadataImage) -> Leaders {
    let partitions = image.topic(GROUP_METADATA_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
    partitions.map(|state| (state.leader, state.leader_epoch)).collect()
}

fn merge(answers: Answers<LagReport>, before: &Leaders, after: &Leaders) -> ClusterLag {
    let is_missing = |(index, leader): &(usize, &(BrokerId, LeaderEpoch))| {
        before.get(*index) != Some(*leader) || !answers.reports.contains_key(&leader.0)
    };
    let mut missing_partitions: BTreeSet<i32> =
        after.iter().enumerate().filter(is_missing).filter_map(|(index, _)| index.try_into().ok()).collect();
    // By name, because two nodes report a group that has just moved.
    let mut groups = BTreeMap::new();
    for (coordinator, report) in answers.reports {
        missing_partitions.extend(report.missing_partitions);
        for lag in report.groups {
            groups.insert(Arc::clone(&lag.group), CoordinatedGroup { lag, coordinator });
        }
    }
    ClusterLag { groups: groups.into_values().collect(), missing_partitions, missing_nodes: answers.missing }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_missing_unless_one_leader_has_answered_for_it() {
        let loading = LagReport { groups: Vec::new(), missing_partitions: vec![1] };
        let answers = Answers { reports: [(1, LagReport::default()), (2, loading)].into(), missing: Vec::new() };
        // Answered, loading, its leader is missing, it has no leader, it has moved.
        let before = vec![(1, 0), (2, 0), (3, 0), (-1, 1), (2, 0)];
        let after = vec![(1, 0), (2, 0), (3, 0), (-1, 1), (1, 1)];
        assert_eq!(merge(answers, &before, &after).missing_partitions, [1, 2, 3, 4].into());
    }
}
