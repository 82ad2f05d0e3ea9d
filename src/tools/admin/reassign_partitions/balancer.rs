//! `--replication-factor` while balancing is on. A reassignment would pin the topic, so the balancer gets the task.

use super::{FACTOR, Mover, NO_FACTOR, THROTTLE, TOPIC};
use crate::Fault;
use crate::client::calls::CallError;
use crate::client::{ClientError, To};
use crate::protocol::nodes::{ChangeNodes, DescribeNodes, NodesChange};

impl Mover<'_> {
    /// Returns false if this tool has to reassign the partitions itself.
    pub(super) async fn leave_to_balancer(&mut self) -> Result<bool, Fault> {
        let Some(replicas) = self.parsed.number::<u16>(FACTOR)? else { return Ok(false) };
        // The balancer would ignore these options.
        if self.parsed.has(THROTTLE) || self.parsed.has(NO_FACTOR) || !self.is_balancing().await? {
            return Ok(false);
        }
        self.wait_for_brokers(usize::from(replicas)).await?;

        // One refused topic must leave all of them as they are.
        for dry_run in [true, false] {
            for topic in self.parsed.value(TOPIC)?.unwrap_or_default().split(',') {
                let change = NodesChange::ReplicationFactor { topic: topic.trim().to_owned(), replicas };
                let verdict = self.client.call(&To::Any, &ChangeNodes { change, dry_run }).await?;
                if !verdict.refusals.is_empty() {
                    return Err(Fault::thrown(verdict.refusals.join("\n")));
                }
            }
        }

        self.terminal.line(format_args!(
            "The balancer changes the replication factor to {replicas}. `ottla nodes` shows the progress."
        ));
        Ok(true)
    }

    async fn is_balancing(&self) -> Result<bool, Fault> {
        match self.client.call(&To::Any, &DescribeNodes {}).await {
            Ok(state) => Ok(state.is_balancing),
            Err(CallError::Client(error @ ClientError::Expired { .. })) => Err(error.into()),
            // Kafka, or an older Ottla. Any other cause makes the reassignment fail too.
            Err(_) => Ok(false),
        }
    }
}
