//! Compares an application's topology with the cluster's topics: the number of tasks, and the topics that the broker
//! has to create.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::protocol::StrBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::StatusCode;
use crate::cluster::MetadataImage;
use crate::group::consumer::GroupError;
use crate::protocol::streams::{CopartitionGroup, Status, Subtopology, TopicInfo, Topology};

/// Maximum number of topics that a message names.
const MOST_NAMED: usize = 3;

/// A topology with the partition counts of all topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Configured {
    /// Empty if source topics are missing or do not fit.
    pub subtopologies: BTreeMap<Arc<str>, ConfiguredSubtopology>,
    /// Why the application cannot work yet.
    pub problem: Option<Status>,
    /// Internal topics that do not exist yet.
    pub missing: Vec<CreatableTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredSubtopology {
    pub task_count: i32,
    /// With the partition counts of its internal topics.
    pub subtopology: Subtopology,
}

impl Configured {
    pub fn is_ready(&self) -> bool {
        self.problem.is_none()
    }
}

/// A reason why there is no configuration.
enum Refusal {
    /// The cluster's topics are to blame. The application waits until they are as it needs them.
    Topics(Status),
    /// The topology makes no sense.
    Topology(String),
}

impl Refusal {
    fn partitions(detail: String) -> Self {
        Self::Topics(StatusCode::IncorrectlyPartitionedTopics.with(detail))
    }
}

/// # Errors
/// `StreamsInvalidTopology`.
pub fn configure(topology: &Topology, image: &MetadataImage) -> Result<Configured, GroupError> {
    let counting = Counting { topology, image, decided: BTreeMap::new() };
    match counting.configure() {
        Ok(configured) => Ok(configured),
        Err(Refusal::Topics(status)) => Ok(Configured { problem: Some(status), ..Configured::default() }),
        Err(Refusal::Topology(message)) => Err(GroupError::new(ResponseError::StreamsInvalidTopology, message)),
    }
}

struct Counting<'a> {
    topology: &'a Topology,
    image: &'a MetadataImage,
    /// The numbers of partitions of internal topics.
    decided: BTreeMap<&'a str, i32>,
}

impl<'a> Counting<'a> {
    fn configure(mut self) -> Result<Configured, Refusal> {
        self.check_sources()?;
        self.count_repartition_topics()?;
        for subtopology in &self.topology.subtopologies {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group)?;
            }
        }
        let mut subtopologies = BTreeMap::new();
        for subtopology in &self.topology.subtopologies {
            let sources = subtopology.sources().map(|topic| self.known_count(topic));
            let Some(task_count) = sources.collect::<Result<Vec<_>, _>>()?.into_iter().max() else {
                let message = format!("No source topics found for subtopology {}", subtopology.subtopology_id);
                return Err(Refusal::Topology(message));
            };
            self.decided
                .extend(subtopology.state_changelog_topics.iter().map(|topic| (topic.name.as_str(), task_count)));
            let mut subtopology = subtopology.clone();
            for topic in subtopology.repartition_source_topics.iter_mut().chain(&mut subtopology.state_changelog_topics)
            {
                if topic.partitions == 0 {
                    topic.partitions = self.decided.get(topic.name.as_str()).copied().unwrap_or(task_count);
                }
            }
            let id = subtopology.subtopology_id.as_str().into();
            subtopologies.insert(id, ConfiguredSubtopology { task_count, subtopology });
        }
        let missing = self.missing(&subtopologies)?;
        let names: Vec<&str> = missing.iter().map(|topic| topic.name.as_str()).collect();
        let problem = (!missing.is_empty()).then(|| {
            StatusCode::MissingInternalTopics.with(format!("Internal topics are missing: {}", some_of(&names)))
        });
        Ok(Configured { subtopologies, problem, missing })
    }

    /// If the topic exists, its real number of partitions.
    fn count(&self, topic: &str) -> Option<i32> {
        let existing = self.image.topic(topic).map(|topic| topic.partition_count());
        existing.or_else(|| self.decided.get(topic).copied())
    }

    fn known_count(&self, topic: &str) -> Result<i32, Refusal> {
        self.count(topic)
            .ok_or_else(|| Refusal::Topology(format!("Number of partitions is not set for topic: {topic}")))
    }

    fn check_sources(&self) -> Result<(), Refusal> {
        let sources = self.topology.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics);
        let missing: BTreeSet<&str> =
            sources.map(String::as_str).filter(|topic| self.image.topic(topic).is_none()).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = missing.into_iter().collect();
        let detail = format!("Source topics {} are missing.", some_of(&names));
        Err(Refusal::Topics(StatusCode::MissingSourceTopics.with(detail)))
    }

    /// A repartition topic has as many partitions as the largest source of the subtopology that writes to it. That may
    /// be another repartition topic.
    fn count_repartition_topics(&mut self) -> Result<(), Refusal> {
        let subtopologies = &self.topology.subtopologies;
        let read = || subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
        let fixed = read().filter(|topic| topic.partitions != 0);
        let mut counts: BTreeMap<&str, i32> = fixed.map(|topic| (topic.name.as_str(), topic.partitions)).collect();
        loop {
            let (mut progress, mut unknown) = (false, false);
            for subtopology in subtopologies {
                for sink in &subtopology.repartition_sink_topics {
                    if counts.contains_key(sink.as_str()) {
                        continue;
                    }
                    let own = subtopology
                        .repartition_source_topics
                        .iter()
                        .filter_map(|t| counts.get(t.name.as_str()).copied());
                    let others = subtopology.source_topics.iter().filter_map(|topic| self.count(topic));
                    match own.chain(others).max() {
                        Some(count) => {
                            counts.insert(sink, count);
                            progress = true;
                        }
                        None => unknown = true,
                    }
                }
            }
            if !unknown {
                break;
            }
            if !progress {
                let message = "Failed to compute number of partitions for all repartition topics. There may be loops in the topology that cannot be resolved.";
                return Err(Refusal::Topology(message.to_owned()));
            }
        }
        if read().any(|topic| !counts.contains_key(topic.name.as_str())) {
            let message = "Failed to compute number of partitions for all repartition topics, because a repartition source topic is never used as a sink topic.";
            return Err(Refusal::Topology(message.to_owned()));
        }
        self.decided = counts;
        Ok(())
    }

    /// Topics that are joined need the same number of partitions. Only repartition topics without a fixed number can
    /// adapt.
    fn copartition(&mut self, subtopology: &'a Subtopology, group: &CopartitionGroup) -> Result<(), Refusal> {
        let topics = &self.topology.subtopologies;
        let repartition = || topics.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
        let fixed: BTreeSet<&str> =
            repartition().filter(|topic| topic.partitions != 0).map(|topic| topic.name.as_str()).collect();
        let all: BTreeSet<&str> = repartition().map(|topic| topic.name.as_str()).collect();
        let mut internal = BTreeMap::new();
        let mut external = BTreeMap::new();
        for topic in members(subtopology, group)? {
            let side = if all.contains(topic) { &mut internal } else { &mut external };
            side.insert(topic, self.known_count(topic)?);
        }
        let count = if !external.is_empty() {
            same_count(&external, &external)?
        } else if !fixed.is_empty() {
            let of_fixed = fixed.iter().map(|topic| Ok((*topic, self.known_count(topic)?)));
            same_count(&of_fixed.collect::<Result<_, Refusal>>()?, &internal)?
        } else {
            internal.values().copied().max()
        };
        let Some(count) = count else { return Ok(()) };
        for (topic, own) in internal {
            if fixed.contains(topic) && own != count {
                return Err(Refusal::partitions(format!(
                    "Number of partitions [{own}] of repartition topic [{topic}] doesn't match number of partitions [{count}] of the source topic."
                )));
            }
            self.decided.insert(topic, count);
        }
        Ok(())
    }

    fn missing(
        &self,
        subtopologies: &BTreeMap<Arc<str>, ConfiguredSubtopology>,
    ) -> Result<Vec<CreatableTopic>, Refusal> {
        let mut missing = BTreeMap::new();
        for ConfiguredSubtopology { subtopology, .. } in subtopologies.values() {
            for topic in subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics) {
                let Some(existing) = self.image.topic(&topic.name) else {
                    missing.insert(topic.name.as_str(), creatable(topic));
                    continue;
                };
                let (expected, found) = (topic.partitions, existing.partition_count());
                if found != expected {
                    return Err(Refusal::partitions(format!(
                        "Existing topic {} has different number of partitions: expected {expected}, found {found}",
                        topic.name
                    )));
                }
            }
        }
        Ok(missing.into_values().collect())
    }
}

fn members<'a>(subtopology: &'a Subtopology, group: &CopartitionGroup) -> Result<BTreeSet<&'a str>, Refusal> {
    let place = |index: &i16| usize::try_from(*index).unwrap_or(usize::MAX);
    let sources =
        group.source_topics.iter().map(|index| subtopology.source_topics.get(place(index)).map(String::as_str));
    let repartition = group
        .repartition_source_topics
        .iter()
        .map(|index| subtopology.repartition_source_topics.get(place(index)).map(|topic| topic.name.as_str()));
    sources.chain(repartition).collect::<Option<_>>().ok_or_else(|| {
        Refusal::Topology(format!(
            "A copartition group of subtopology {} names a topic that is not there",
            subtopology.subtopology_id
        ))
    })
}

/// The number of partitions that all topics have. `told` is for the message.
fn same_count(topics: &BTreeMap<&str, i32>, told: &BTreeMap<&str, i32>) -> Result<Option<i32>, Refusal> {
    let first = topics.values().next().copied();
    if topics.values().all(|count| Some(*count) == first) {
        return Ok(first);
    }
    let told: Vec<String> = told.iter().map(|(topic, count)| format!("{topic}={count}")).collect();
    Err(Refusal::partitions(format!(
        "Following topics do not have the same number of partitions: [{{{}}}]",
        told.join(", ")
    )))
}

fn creatable(topic: &TopicInfo) -> CreatableTopic {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let config = |config: &crate::protocol::streams::KeyValue| {
        CreatableTopicConfig::default().with_name(text(&config.key)).with_value(Some(text(&config.value)))
    };
    CreatableTopic::default()
        .with_name(TopicName(text(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
        .with_configs(topic.topic_configs.iter().map(config).collect())
}

fn some_of(names: &[&str]) -> String {
    let shown = names.iter().take(MOST_NAMED).copied().collect::<Vec<_>>().join(", ");
    match names.len().checked_sub(MOST_NAMED) {
        Some(more @ 1..) => format!("{shown} and {more} additional topics"),
        _ => shown,
    }
}
