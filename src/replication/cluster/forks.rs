//! Stops a node whose metadata the quorum has left ([`super::metadata::lineage`]). If it followed the other history, it
//! would truncate and delete records that only it may have.

use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

use super::metadata::lineage::{Lineage, Position};
use super::quorum::quorum_id::FORK_ADVICE;
use super::{Cluster, ClusterError, Part};
use crate::types::BrokerId;

const FIRST_NOTICE: Duration = Duration::from_secs(3);
const NEXT_NOTICE: Duration = Duration::from_secs(30);

pub(super) fn left_behind() -> String {
    format!(
        "the metadata have two histories: the controllers went back to disk snapshots, or were restored from backups without this node. {FORK_ADVICE}"
    )
}

impl Cluster {
    /// The nodes whose last message had another history.
    pub fn forked_nodes(&self) -> BTreeSet<BrokerId> {
        self.pulser.network.quorum.forked_nodes()
    }

    /// Why this node must stop, if so many voters have another history that its own has no majority.
    pub(super) fn outvoted(&self) -> Option<String> {
        let forked = self.forked_nodes();
        if forked.is_empty() {
            return None;
        }

        let voters = match self.part() {
            Part::Voter(voter) => voter.voters()(),
            Part::Observer(observer) => observer.voters(),
        };
        let forked_voters = voters.keys().filter(|voter| forked.contains(voter)).count();
        (forked_voters > 0 && 2 * forked_voters >= voters.len()).then(left_behind)
    }

    /// Waits until the metadata contain all that this broker had followed before its start. Returns false if they may
    /// never do, because a person has restored older ones.
    ///
    /// # Errors
    /// They have another history.
    pub async fn reached(&self, position: Position) -> Result<bool, ClusterError> {
        let mut notice_at = Instant::now() + FIRST_NOTICE;
        loop {
            let image = self.image();
            if Position::of(&image).is_some_and(|now| now.restored_at_ms > position.restored_at_ms) {
                tracing::warn!(
                    "the controllers were restored from backups: this broker follows them, and keeps the replicas that they do not know"
                );
                return Ok(false);
            }
            if Lineage::from(position).contradicts(&image) {
                return Err(ClusterError::Start(left_behind()));
            }
            if image.offset() >= position.offset {
                return Ok(true);
            }
            if timeout_at(notice_at, self.wait_applied(image.offset() + 1)).await.is_ok() {
                continue;
            }

            notice_at = Instant::now() + NEXT_NOTICE;
            tracing::warn!(
                own_offset = position.offset,
                controller_offset = image.offset(),
                "this broker has seen newer metadata than the controllers have, and waits for them. Start all controllers. If they run, they went back to snapshots or backups. {FORK_ADVICE}"
            );
        }
    }
}
