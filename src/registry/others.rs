//! Finds out whether another registry runs on this cluster. Two writers could give one id twice, so Ottla only reads then.
//!
//! Confluent's registry and Karapace elect their writer in a group with the protocol type `sr`. Its name is a setting.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListGroupsRequest;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::SchemaRegistry;
use super::error::{RegistryError, Result, code};
use super::message::{Position, Question, unanswered};
use crate::cluster::metadata::record::NO_LEADER;
use crate::types::BrokerId;
use crate::types::topic_name::GROUP_METADATA_TOPIC;

const PROTOCOL_TYPE: &str = "sr";

const STATES_WITH_MEMBERS: [&str; 3] = ["PreparingRebalance", "CompletingRebalance", "Stable"];

const PATIENCE: Duration = Duration::from_millis(500);

/// A result holds so many times as long as its search took. So many groups do not slow an import down.
const VALIDITY_FACTOR: u32 = 10;

pub struct Search {
    group: Option<String>,
    valid_until: Instant,
    topic_id: Uuid,
    /// Where `_schemas` ends if only this node has written since the search.
    end_offset: i64,
}

impl Search {
    pub(super) fn note_own_records(&mut self, count: usize) {
        self.end_offset += count as i64;
    }
}

impl SchemaRegistry {
    /// `end` is the end of `_schemas`.
    pub(super) async fn check_no_other_registry(&self, last: &mut Option<Search>, end: Position) -> Result<()> {
        // Records of anybody else may come from a registry that has started since.
        last.take_if(|last| (last.topic_id, last.end_offset) != (end.topic_id, end.offset));

        let began = Instant::now();
        if last.as_ref().is_none_or(|last| last.valid_until <= began) {
            // Without such records the last result holds, so that one silent broker does not stop all changes.
            let group = self.other_registry().await.or_else(|error| last.take().map(|last| last.group).ok_or(error))?;
            let valid_until = began + began.elapsed() * VALIDITY_FACTOR;
            *last = Some(Search { group, valid_until, topic_id: end.topic_id, end_offset: end.offset });
        }

        let Some(group) = last.as_ref().and_then(|last| last.group.as_ref()) else { return Ok(()) };
        Err(RegistryError::not_permitted(format!(
            "Another schema registry runs on this cluster, in the group '{group}', so Ottla's is read-only. Send \
             changes to that registry, or stop it"
        )))
    }

    async fn other_registry(&self) -> Result<Option<String>> {
        let image = self.brokers.cluster.image();
        let partitions = image.topic(GROUP_METADATA_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        let coordinators: BTreeSet<BrokerId> = partitions.map(|state| state.leader).collect();
        let mut result = Ok(None);
        for answer in join_all(coordinators.into_iter().map(|broker| self.other_registry_at(broker))).await {
            match answer {
                Ok(Some(_)) => return answer,
                Ok(None) => {}
                Err(_) => result = answer,
            }
        }
        result
    }

    async fn other_registry_at(&self, broker: BrokerId) -> Result<Option<String>> {
        // A registry can go on writing while its group has no coordinator.
        if broker == NO_LEADER {
            let message = "The registry cannot tell whether another one runs on this cluster, because a partition of \
                __consumer_offsets has no leader. Start its brokers. If they are gone for good, reassign it and run an \
                unclean election, which loses its groups' offsets";
            return Err(RegistryError::new(code::FORWARDING, message));
        }
        if broker == self.brokers.own_id {
            return self.other_registry_here().await;
        }
        let asked = timeout(PATIENCE, self.ask(broker, &Question::OtherRegistry)).await;
        if let Some((group, _)) = asked.map_err(|error| unanswered(broker, error))?? {
            return Ok(group);
        }
        // Only for older nodes, because ListGroups needs a right that nodes may lack.
        let request = ListGroupsRequest::default().with_states_filter(STATES_WITH_MEMBERS.map(Into::into).to_vec());
        let listed = self.brokers.send_alone(broker, &request).await.map_err(|error| unanswered(broker, error))?;
        if listed.error_code != 0 {
            return Err(unanswered(broker, "it cannot list its groups"));
        }
        let group = listed.groups.iter().find(|group| group.protocol_type.as_str() == PROTOCOL_TYPE);
        Ok(group.map(|group| group.group_id.as_str().to_owned()))
    }

    pub(super) async fn other_registry_here(&self) -> Result<Option<String>> {
        let states = STATES_WITH_MEMBERS.map(str::to_owned).to_vec();
        let (listed, errors) = self.groups.list_available(states, Vec::new()).await;
        // A shard that is still loading must not hide what another one has.
        if let Some(group) = listed.iter().find(|group| *group.protocol_type == *PROTOCOL_TYPE) {
            return Ok(Some(group.group_id.to_string()));
        }

        match errors.into_iter().find(|error| *error != ResponseError::NotCoordinator) {
            Some(error) => Err(unanswered(self.brokers.own_id, format!("it cannot list its groups: {error}"))),
            None => Ok(None),
        }
    }
}
