//! `/why` for the whole cluster: the report of each node, and the nodes whose report is missing.

use serde::Serialize;
use std::fmt::Write;
use std::sync::Arc;

use super::groups::{GroupReport, UNKNOWN_STATE};
use super::{WhyAsked, WhyReport, printable};
use crate::status::Status;
use crate::status::cluster::{self, Answers, Asker, MissingNode, Subject};
use crate::types::BrokerId;

#[derive(Clone, Debug, Serialize)]
pub struct ClusterWhy {
    pub nodes: Vec<NodeWhy>,
    pub missing_nodes: Vec<MissingNode>,
}

#[derive(Clone, Debug, Serialize)]
pub struct NodeWhy {
    pub node_id: BrokerId,
    #[serde(flatten)]
    pub report: WhyReport,
}

impl Status {
    /// Asks all brokers and all voters. `None` until this node serves clients, because it does not know them before.
    pub async fn cluster_why(self: &Arc<Self>, asker: &Asker, asked: WhyAsked) -> Option<ClusterWhy> {
        let broker = self.progress.broker()?;
        let mut nodes = cluster::brokers(broker);
        nodes.extend(broker.cluster.quorum_status().voters.iter().map(|voter| voter.id));
        let subject = Subject::Why(asked.clone());
        let own = async { self.why(asked).await.map_err(|error| error.to_string()) };
        let Answers { mut reports, missing } = self.ask_nodes(broker, nodes, (asker, &subject), own).await;
        // Only a group's coordinator knows it. That the other nodes do not is no finding.
        let is_known = |group: &GroupReport| group.state != UNKNOWN_STATE;
        if reports.values().any(|report| report.groups.iter().any(is_known)) {
            reports.values_mut().for_each(|report| report.groups.retain(is_known));
        }
        let nodes = reports.into_iter().map(|(node_id, report)| NodeWhy { node_id, report }).collect();
        Some(ClusterWhy { nodes, missing_nodes: missing })
    }
}

impl ClusterWhy {
    pub fn text(&self) -> String {
        let mut out = String::new();
        for MissingNode { node_id, sentence, .. } in &self.missing_nodes {
            let _ = writeln!(out, "node {node_id} is missing here: {sentence}");
        }
        for NodeWhy { node_id, report } in &self.nodes {
            let text = report.text();
            let _ = writeln!(out, "node {node_id}:{}", if text.is_empty() { " nothing to report" } else { "" });
            for line in text.lines() {
                let _ = writeln!(out, "  {line}");
            }
        }
        printable(&out)
    }
}
