//! Names the voters that are missing when the metadata quorum has no majority.

use std::time::Duration;
use tokio::time::sleep;

use super::raft::network::Network;
use super::raft::{Raft, WatchReceiver};

/// A voter that has answered within this time is there.
const ALIVE: Duration = Duration::from_secs(3);

/// How long a change waits for a majority before the one who asked is told that there is none.
const PATIENCE: Duration = Duration::from_secs(5);

/// Pause between two looks.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct Majority {
    pub network: Network,
    pub raft: Raft,
}

impl Majority {
    /// What is waited for, if the voters that answer are not more than half of all.
    pub fn missing(&self) -> Option<String> {
        let Network { member, contacts, .. } = &self.network;
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let is_silent = |voter: &super::raft::MemberId| voter != member && !contacts.answered_within(*voter, ALIVE);
        let name = |voter: super::raft::MemberId| {
            let logged = membership.get_node(&voter).map_or("", |node| &node.addr);
            format!("node {} ({})", voter.node_id, self.network.address(voter.node_id, logged))
        };
        let silent: Vec<String> = membership.voter_ids().filter(is_silent).map(name).collect();
        let is_lost = !silent.is_empty() && silent.len() * 2 >= membership.voter_ids().count();
        let verb = if silent.len() == 1 { "does" } else { "do" };
        is_lost.then(|| {
            format!("waiting for a majority of the metadata quorum: {} {verb} not answer", silent.join(" and "))
        })
    }

    /// Returns what is missing when there has been no majority for a while.
    pub async fn lost(&self) -> String {
        sleep(PATIENCE).await;
        loop {
            if let Some(missing) = self.missing() {
                return missing;
            }
            sleep(PAUSE).await;
        }
    }
}
