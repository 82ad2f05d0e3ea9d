//! Elects partition leaders (Kafka's `PartitionChangeBuilder` and `ReplicationControlManager.electLeaders`).

use kafka_protocol::error::ResponseError;
use std::collections::HashSet;
use std::sync::Arc;

use super::log_ends::{LogEnds, Undecided};
use super::{ApiError, Decision, rewinds};
pub use crate::cluster::metadata::change::Election;
use crate::cluster::metadata::change::{Conditions, PartitionChange};
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::{ConfigResource, PartitionState, Record};
use crate::types::{BrokerId, TopicIdPartition};

/// Where elections take place, and what is known for them.
#[derive(Clone, Copy)]
struct Electorate<'a> {
    image: &'a MetadataImage,
    ends: &'a LogEnds,
}

impl Electorate<'_> {
    /// Whether the replicas that have told what they have are enough, once the last leader is among them.
    fn is_safe(self, id: &TopicIdPartition) -> bool {
        self.ends.silent(self.image, id).is_empty() && !self.ends.may_drop_records(self.image, id)
    }

    /// Adds to the records of elections which of them may lose committed records.
    fn with_rewinds(self, mut records: Vec<Record>) -> Vec<Record> {
        let Self { image, ends } = self;
        let compared: HashSet<TopicIdPartition> = ends.undecided(image).map(|one| one.id).collect();
        let is_proven = |id: &TopicIdPartition| {
            let known = image.topic_by_id(&id.topic_id).zip(image.partition(id));
            let is_complete = known.is_some_and(|(topic, state)| ends.are_complete(image, topic, id, state));
            is_complete || (compared.contains(id) && self.is_safe(id))
        };

        records.extend(rewinds::after_changes(image, &records, is_proven));
        records
    }

    /// The partition after an election, or `None` if there is no better leader. If nobody is sure to have all records, the one with most leads.
    fn elect(
        self,
        topic: &Topic,
        index: i32,
        partition: &PartitionState,
        election: Election,
    ) -> Option<PartitionState> {
        let Self { image, ends } = self;
        let elr_below = image.elr_below(topic);
        let elect = |election, can_lead: &dyn Fn(BrokerId) -> bool| {
            let conditions = Conditions::new(image, election, can_lead, elr_below);
            PartitionChange::new(partition).finish(conditions).filter(PartitionState::has_leader)
        };
        let is_active = |id| image.is_active(id);
        if election != Election::Unclean {
            return elect(election, &is_active);
        }
        elect(Election::Online, &is_active).or_else(|| {
            let id = TopicIdPartition { topic_id: topic.id, partition: index };
            let best = ends.longer_damaged(image, &id).or_else(|| ends.best(image, &id, partition))?;
            elect(Election::Unclean, &|id| id == best)
        })
    }
}

/// A partition's index, and the error if it was not elected.
pub type ElectionResult = (i32, Result<(), ApiError>);

/// Elects leaders for the given partitions. With `None`, it does so for all partitions and omits those that need no
/// election from the result.
pub fn elect(
    image: &MetadataImage,
    election: Election,
    topics: Option<&[(String, Vec<i32>)]>,
    ends: &LogEnds,
) -> Decision<Vec<(String, Vec<ElectionResult>)>> {
    let mut records = Vec::new();
    let mut reply = Vec::new();
    let electorate = Electorate { image, ends };
    match topics {
        Some(topics) => {
            for (name, partitions) in topics {
                let topic = image.topic(name);
                let results = partitions
                    .iter()
                    .map(|index| {
                        (
                            *index,
                            elect_one(electorate, name, topic.map(|topic| &**topic), *index, election, &mut records),
                        )
                    })
                    .collect();
                reply.push((name.clone(), results));
            }
        }
        None => {
            for topic in image.topics() {
                let results = (0..topic.partition_count())
                    .map(|index| {
                        (index, elect_one(electorate, &topic.name, Some(topic), index, election, &mut records))
                    })
                    .filter(|(_, result)| {
                        !matches!(result, Err(ApiError { error: ResponseError::ElectionNotNeeded, .. }))
                    })
                    .collect();
                reply.push((topic.name.to_string(), results));
            }
        }
    }
    Decision { records: electorate.with_rewinds(records), reply }
}

fn elect_one(
    electorate: Electorate<'_>,
    name: &str,
    topic: Option<&Topic>,
    index: i32,
    election: Election,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let unknown = |what: String| ApiError::new(ResponseError::UnknownTopicOrPartition, what);
    let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
    let partition = topic.partition(index).ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
    let needless = match election {
        Election::Preferred => partition.has_preferred_leader(),
        Election::Online | Election::Unclean => partition.has_leader(),
    };
    if needless {
        return Err(ApiError::new(ResponseError::ElectionNotNeeded, "Leader election not needed for topic partition."));
    }
    match electorate.elect(topic, index, partition, election) {
        Some(state) => {
            records.push(Record::PartitionChanged { topic_id: topic.id, partition: index, state });
            Ok(())
        }
        None if election == Election::Preferred => {
            Err(ApiError::new(ResponseError::PreferredLeaderNotAvailable, "The preferred leader was not available."))
        }
        None => Err(ApiError::new(
            ResponseError::EligibleLeadersNotAvailable,
            "Eligible topic partition leaders are not available.",
        )),
    }
}

const UNCLEAN_KEY: &str = "unclean.leader.election.enable";

/// Whether a replica that may lack records may lead the topic, if no other can. `default` is what the configuration of the quorum's leader says, `leader`.
pub fn allows_unclean(image: &MetadataImage, topic: &Topic, leader: BrokerId, default: bool) -> bool {
    let layers =
        [ConfigResource::topic(topic.name.clone()), ConfigResource::broker(leader), ConfigResource::all_brokers()];
    let configured = layers.iter().find_map(|layer| image.configs(layer)?.get(UNCLEAN_KEY));
    configured.map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
}

/// Elects leaders for at most `most` partitions that have none, where the topic takes any replica. The reply is the number of elections.
pub fn elect_unclean(
    image: &MetadataImage,
    ends: &LogEnds,
    allows: impl Fn(&Topic) -> bool,
    most: usize,
) -> Decision<usize> {
    let leaderless = |topic: &Topic| topic.partitions.iter().any(|partition| !partition.has_leader());
    let topics = image.topics().filter(|topic| leaderless(topic) && allows(topic));
    // A partial copy that the balancer was adding must not cause an election that would not be held without it.
    let is_orphan = |topic: &Topic, partition, state: &PartitionState| {
        let id = TopicIdPartition { topic_id: topic.id, partition };
        let target = image.balancer_move(&id).and_then(|one| one.to);
        let is_arriving = |id: &BrokerId| target == Some(*id) && state.adding().contains(id);
        // After a restore, the broker that starts first may have only an old copy.
        let is_restoring = image.absent_since_restore().next().is_some() && image.awaits_resumption(&id);
        let has_candidate = state.replicas.iter().any(|id| image.is_active(*id) && !is_arriving(id));
        !state.has_leader() && !is_restoring && has_candidate
    };
    elect_where(Electorate { image, ends }, topics, Election::Unclean, is_orphan, most)
}

/// Elects leaders for at most `most` partitions of which nobody knows who was in sync, where the replicas that are left have everything together. The reply is the number
/// of elections.
pub fn elect_complete(image: &MetadataImage, ends: &LogEnds, most: usize) -> Decision<usize> {
    let are_complete = |topic: &Topic, partition, state: &PartitionState| {
        ends.are_complete(image, topic, &TopicIdPartition { topic_id: topic.id, partition }, state)
    };
    elect_where(Electorate { image, ends }, image.topics(), Election::Unclean, are_complete, most)
}

/// Elects leaders for at most `most` partitions whose last leader is back but may lack records: if all replicas have told what they have, or if the wait for them
/// is over (`overdue`). The reply is the number of elections.
pub fn elect_compared(
    image: &MetadataImage,
    ends: &LogEnds,
    overdue: &HashSet<Undecided>,
    most: usize,
) -> Decision<usize> {
    let electorate = Electorate { image, ends };
    let is_due = |one: &Undecided| overdue.contains(one) || electorate.is_safe(&one.id);
    let record = |Undecided { id: TopicIdPartition { topic_id, partition }, .. }| {
        let topic = image.topic_by_id(&topic_id)?;
        let state = electorate.elect(topic, partition, topic.partition(partition)?, Election::Unclean)?;
        Some(Record::PartitionChanged { topic_id, partition, state })
    };
    let records: Vec<Record> = ends.undecided(image).filter(is_due).filter_map(record).take(most).collect();
    Decision { reply: records.len(), records: electorate.with_rewinds(records) }
}

/// Has preferred replicas lead at most `most` partitions that others lead. The reply is the number of elections.
pub fn balance(image: &MetadataImage, most: usize) -> Decision<usize> {
    let is_led_by_other = |_: &Topic, _, partition: &PartitionState| !partition.has_preferred_leader();
    let electorate = Electorate { image, ends: &LogEnds::default() };
    elect_where(electorate, image.topics(), Election::Preferred, is_led_by_other, most)
}

fn elect_where<'a>(
    electorate: Electorate<'_>,
    topics: impl Iterator<Item = &'a Arc<Topic>>,
    election: Election,
    is_to_be: impl Fn(&Topic, i32, &PartitionState) -> bool,
    most: usize,
) -> Decision<usize> {
    let in_topic =
        |topic: &'a Arc<Topic>| (0..).zip(&topic.partitions).map(move |(index, state)| (topic, index, state));
    let elections = topics.flat_map(in_topic).filter(|(topic, index, partition)| is_to_be(topic, *index, partition));
    let record = |(topic, partition, state): (&Arc<Topic>, i32, &PartitionState)| {
        let state = electorate.elect(topic, partition, state, election)?;
        Some(Record::PartitionChanged { topic_id: topic.id, partition, state })
    };
    let records: Vec<Record> = elections.filter_map(record).take(most).collect();
    Decision { reply: records.len(), records: electorate.with_rewinds(records) }
}
