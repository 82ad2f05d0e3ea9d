//! What the balancer still has to do, and what keeps it from that. Only the active controller knows.

use std::time::Duration;

use super::{Finding, readable};
use crate::api::Broker;
use crate::cluster::decide::nodes::removed_sentence;
use crate::cluster::metadata::balance::NodeMark;

pub(super) fn findings(broker: &Broker) -> Vec<Finding> {
    if broker.cluster.image().node_mark(broker.id) == Some(NodeMark::Removed) {
        return vec![Finding::new("node_removed", removed_sentence(broker.id), "")];
    }
    let Some(progress) = broker.cluster.balance_progress() else { return Vec::new() };

    let mut findings = Vec::new();
    if progress.moves_left > 0 {
        let sentence = format!(
            "the balancer still has to move {} replicas with {} MB, which takes about {}",
            progress.moves_left,
            progress.bytes_left.div_ceil(1_000_000),
            readable(Duration::from_millis(progress.time_left_ms))
        );
        let advice = "wait: `ottla nodes` shows the progress, and ottla.balance.rate.bytes sets the speed";
        findings.push(Finding::new("replicas_moving", sentence, advice));
    }

    for obstacle in &progress.obstacles {
        let (sentence, advice) = obstacle.split_once(". ").unwrap_or((obstacle.as_str(), ""));
        findings.push(Finding::new("replicas_cannot_move", sentence, advice));
    }
    findings
}
