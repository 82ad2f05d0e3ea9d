//! A `_schemas` with several partitions, as `num.partitions` or a command for all topics has left it.
//!
//! Partitions cannot be removed. So the registry uses the first one, as long as the others are empty.

use std::collections::BTreeMap;
use tokio::time::timeout;

use super::error::{RegistryError, Result};
use super::message::{Question, unanswered};
use super::{LEADER_PATIENCE, SchemaRegistry};
use crate::types::BrokerId;
use crate::types::topic_name::SCHEMAS_TOPIC;

impl SchemaRegistry {
    /// All partitions but the first, by their leader.
    pub(super) fn spare_partitions(&self) -> BTreeMap<BrokerId, Vec<i32>> {
        let image = self.brokers.cluster.image();
        let partitions = image.topic(SCHEMAS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);

        let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
        for (index, state) in (0..).zip(partitions).skip(1) {
            by_leader.entry(state.leader).or_default().push(index);
        }
        by_leader
    }

    pub(super) async fn check_spare_partitions(&self) -> Result<()> {
        for (leader, partitions) in self.spare_partitions() {
            if !self.are_empty_at(leader, partitions).await? {
                return Err(RegistryError::store(
                    "it has records outside partition 0, so they have no order. Copy them, and create it again with one \
                     partition",
                ));
            }
        }
        Ok(())
    }

    async fn are_empty_at(&self, leader: BrokerId, partitions: Vec<i32>) -> Result<bool> {
        if leader < 0 {
            return Err(RegistryError::no_leader(format!("its partitions {partitions:?} have no leader")));
        }
        if leader == self.brokers.own_id {
            return self.are_empty_here(&partitions);
        }

        let asked = timeout(LEADER_PATIENCE, self.ask(leader, &Question::AreEmpty(partitions))).await;
        let answer = asked.map_err(|error| unanswered(leader, error))??;
        answer.map(|(are_empty, _)| are_empty).ok_or_else(|| unanswered(leader, "it runs an older version"))
    }

    pub(super) fn are_empty_here(&self, partitions: &[i32]) -> Result<bool> {
        let topic_id = self.brokers.cluster.image().topic_id(SCHEMAS_TOPIC);
        for index in partitions {
            let partition = topic_id.and_then(|id| self.log.replicas.partition(id, *index));
            let partition = partition.ok_or_else(|| RegistryError::no_leader("it does not have the partition yet"))?;
            if partition.log().end_offset() > partition.start_offset() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
