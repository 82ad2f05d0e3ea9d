//! Brokers tell the quorum's leader when their disks are nearly full, so that new partitions go to others.

use super::metadata::format::DISK_POLICY_SINCE;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use super::{Cluster, ClusterError, Part};
use crate::types::BrokerId;

impl Cluster {
    /// Must be repeated while it is true: the leader keeps it in memory, for a few seconds.
    ///
    /// # Errors
    /// If the quorum has no leader for long.
    pub async fn report_nearly_full(&self) -> Result<(), ClusterError> {
        if self.image().format_version() < DISK_POLICY_SINCE {
            return Ok(());
        }

        match self.ask_leader(BrokerRequest::NearlyFull { id: self.node_id }).await? {
            BrokerAnswer::NearlyFullNoted => Ok(()),
            other => Err(refusal(other)),
        }
    }

    /// Only the quorum's leader knows them.
    pub fn nearly_full_brokers(&self) -> Vec<BrokerId> {
        match self.part() {
            Part::Voter(voter) => voter.sessions.nearly_full(),
            Part::Observer(_) => Vec::new(),
        }
    }
}
