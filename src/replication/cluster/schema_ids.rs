//! Lets the schema registry store its used ids in the metadata ([`super::metadata::schema_ids`]).

use super::metadata::schema_ids::UsedId;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use super::{Cluster, ClusterError};

impl Cluster {
    /// Returns when this node's image has the ids, which must be of different contexts. That can take any time.
    /// It does nothing while an older version leads the quorum.
    ///
    /// # Errors
    /// After any of them, the ids may still be stored.
    pub async fn use_schema_ids(&self, ids: Vec<UsedId>) -> Result<(), ClusterError> {
        let request = BrokerRequest::UseSchemaIds(ids);
        if self.has_leader_older_than(request.since()) {
            return Ok(());
        }

        match self.ask_leader(request).await {
            Ok(BrokerAnswer::SchemaIdsUsed(offset)) => {
                self.wait_applied(offset).await;
                Ok(())
            }
            Ok(other) => Err(refusal(other)),
            Err(ClusterError::OldLeader { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
