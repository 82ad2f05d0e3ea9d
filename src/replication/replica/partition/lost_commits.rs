//! A replica of `__consumer_offsets` has found that no copy has some records. After a repair, the hole looks like the
//! work of compaction. So the replica keeps a note until the coordinator's mark of that loss is committed. A follower
//! asks its leader for the mark.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use tracing::{info, warn};

use super::{Partition, rows};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::replica::leaders::Leaders;
use crate::replica::{ReplicaManager, ask_leader};
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

#[derive(Clone, Debug, Default)]
pub(super) struct LostCommits {
    /// See [`rows::UNMARKED_LOSS`].
    pub is_unmarked: bool,
    /// The followers that have asked for a mark, until they have heard that it is committed.
    waiting: BTreeSet<(LeaderEpoch, BrokerId)>,
}

#[derive(Serialize, Deserialize)]
pub struct MarkLoss {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    follower: BrokerId,
}

impl Call for MarkLoss {
    const TAG: Tag = Tag::MarkLoss;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    /// Whether the mark is committed. If not, the follower asks again.
    type Answer = bool;
}

pub fn answer(replicas: &ReplicaManager, wish: MarkLoss) -> Result<bool, ApiError> {
    ask_leader::answer(replicas, wish.id, wish.leader_epoch, |partition| {
        let is_marked = partition.change_damage(|damage| {
            let LostCommits { is_unmarked, waiting } = &mut damage.lost_commits;
            if !*is_unmarked && waiting.remove(&(wish.leader_epoch, wish.follower)) {
                return true;
            }
            waiting.insert((wish.leader_epoch, wish.follower));
            *is_unmarked = true;
            false
        });
        if !is_marked {
            partition.keep_note_of_lost_commits();
        }
        Ok(is_marked)
    })
}

impl Partition {
    pub fn has_lost_commits(&self) -> bool {
        self.look_at_damage(|damage| damage.lost_commits.is_unmarked)
    }

    /// Does nothing in other topics.
    pub(in crate::replica) fn note_lost_commits(&self) {
        if &**self.topic() == GROUP_METADATA_TOPIC {
            self.change_damage(|damage| damage.lost_commits.is_unmarked = true);
            self.keep_note_of_lost_commits();
        }
    }

    fn keep_note_of_lost_commits(&self) {
        self.store_lost_commits();
        // If this replica loses the lead before the mark is committed, its mender asks the next leader.
        self.pending_changes.mend.add(self.id());
    }

    /// Call it when a mark is committed.
    pub fn forget_lost_commits(&self) {
        if self.has_lost_commits() {
            self.change_damage(|damage| damage.lost_commits.is_unmarked = false);
        }
        self.store_lost_commits();
    }

    fn store_lost_commits(&self) {
        let row = rows::row(rows::UNMARKED_LOSS, self.has_lost_commits().then_some(1));
        if let Err(error) = self.log.store_rows(vec![row]) {
            warn!(partition = %self.id(), %error, "cannot note for the next start whether committed offsets are lost");
        }
    }

    pub(super) fn resume_lost_commits(&self, rows: &rows::Rows) {
        if rows.number(rows::UNMARKED_LOSS).is_some() {
            self.change_damage(|damage| damage.lost_commits.is_unmarked = true);
            self.want_lost();
        }
    }

    /// For a follower. Its note stays if the leader does not answer, or has an older version.
    pub(in crate::replica) async fn ask_for_loss_mark(&self, leaders: &dyn Leaders, leader_epoch: LeaderEpoch) {
        let wish = MarkLoss { id: self.id(), leader_epoch, follower: self.broker_id };
        if self.has_lost_commits() && matches!(ask_leader::ask(leaders, self, &wish).await, Ok(Some(true))) {
            info!(partition = %self.id(), "the coordinator has marked the loss of committed offsets");
            self.forget_lost_commits();
        }
    }
}
