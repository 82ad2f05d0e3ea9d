//! What others learn about a streams group: StreamsGroupDescribe, `/why`, and the endpoints for the application itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{HeldTasks, TaskId, Tasks, to_ids};
use super::{StreamsGroup, StreamsMember, TaskProgress, Texts};
use crate::cluster::MetadataImage;
use crate::group::classic::status::{GroupStatus, MemberStatus};
use crate::group::kinds::GroupState;
use crate::protocol::streams::{
    Assignment, DescribedGroup, DescribedMember, DescribedSubtopology, DescribedTopology, EndpointToPartitions,
    KeyValue, PartitionsOfTopic, Subtopology, TaskOffset, TopicInfo,
};

impl StreamsGroup {
    /// For `/why`.
    pub fn status(&self) -> GroupStatus {
        let member = |(member_id, member): (&Arc<str>, &StreamsMember)| MemberStatus {
            member_id: member_id.clone(),
            instance_id: member.data.instance_id.clone(),
            client_id: member.data.client_id.clone(),
            client_host: member.data.client_host.clone(),
            has_joined: true,
            owes_sync: false,
            is_leader: false,
            assigned: Some(member.current.assigned.count()),
            revoking: member.current.revoking.count(),
            session: None,
        };
        GroupStatus {
            state: GroupState::Streams(self.state()),
            generation: self.data.epoch,
            since_ms: None,
            until_ms: None,
            is_initial: self.is_delayed,
            members: self.members.iter().map(member).collect(),
            expected: Vec::new(),
            problem: self.problem().map(str::to_owned),
        }
    }

    /// Why the application cannot work: topics are missing, or have the wrong number of partitions.
    pub fn problem(&self) -> Option<&str> {
        Some(&self.configured.as_ref()?.problem.as_ref()?.status_detail)
    }

    pub fn describe(&self) -> DescribedGroup {
        let members = self.members.iter().map(|(member_id, member)| self.describe_member(member_id, member));
        DescribedGroup {
            group_id: self.group_id.as_ref().to_owned(),
            group_state: self.state().name().to_owned(),
            group_epoch: self.data.epoch,
            assignment_epoch: self.target_epoch,
            topology: self.describe_topology(),
            members: members.collect(),
            ..DescribedGroup::default()
        }
    }

    fn describe_topology(&self) -> Option<DescribedTopology> {
        let topology = self.topology.as_ref()?;
        let subtopologies: BTreeMap<&str, &Subtopology> =
            match self.configured.as_ref().filter(|configured| configured.is_ready()) {
                Some(configured) => {
                    configured.subtopologies.iter().map(|(id, of_id)| (&**id, &of_id.subtopology)).collect()
                }
                None => topology.subtopologies.iter().map(|of_id| (of_id.subtopology_id.as_str(), of_id)).collect(),
            };
        Some(DescribedTopology {
            epoch: topology.epoch,
            subtopologies: Some(subtopologies.into_values().map(described_subtopology).collect()),
        })
    }

    fn describe_member(
        &self,
        member_id: &Arc<str>,
        StreamsMember { data, current }: &StreamsMember,
    ) -> DescribedMember {
        let text = |text: &Arc<str>| text.as_ref().to_owned();
        let nothing = TaskProgress::default();
        let progress = self.progress.get(member_id).unwrap_or(&nothing);
        let HeldTasks { active, standby, warmup } = &current.assigned;
        let target = self.targets.get(member_id);
        DescribedMember {
            member_id: text(member_id),
            member_epoch: current.epoch,
            instance_id: data.instance_id.as_ref().map(text),
            rack_id: data.rack_id.as_ref().map(text),
            client_id: text(&data.client_id),
            client_host: text(&data.client_host),
            topology_epoch: data.topology_epoch,
            process_id: text(&data.process_id),
            user_endpoint: data.endpoint.clone(),
            client_tags: key_values(&data.tags),
            task_offsets: task_offsets(&progress.offsets),
            task_end_offsets: task_offsets(&progress.end_offsets),
            assignment: Assignment {
                active_tasks: to_ids(active.keys()),
                standby_tasks: to_ids(standby),
                warmup_tasks: to_ids(warmup),
            },
            target_assignment: target.map(|target| assignment(target)).unwrap_or_default(),
        }
    }

    /// Which instance of the application has which partitions, for interactive queries. The member that asks comes
    /// last.
    pub fn endpoints(&self, asking: &str, image: &MetadataImage) -> Vec<EndpointToPartitions> {
        let others = self.members.iter().filter(|(member_id, _)| &***member_id != asking).map(|(_, member)| member);
        let endpoint = |StreamsMember { data, current }: &StreamsMember| {
            let HeldTasks { active, standby, warmup } = &current.assigned;
            Some(EndpointToPartitions {
                user_endpoint: data.endpoint.clone()?,
                active_partitions: self.partitions_of(active.keys(), image),
                standby_partitions: self.partitions_of(standby.union(warmup), image),
            })
        };
        others.chain(self.members.get(asking)).filter_map(endpoint).collect()
    }

    fn partitions_of<'a>(
        &self,
        tasks: impl Iterator<Item = &'a TaskId>,
        image: &MetadataImage,
    ) -> Vec<PartitionsOfTopic> {
        let mut found = Vec::new();
        for ids in to_ids(tasks) {
            let of_id = self.configured.as_ref().and_then(|c| c.subtopologies.get(ids.subtopology_id.as_str()));
            for topic in of_id.iter().flat_map(|of_id| of_id.subtopology.sources()) {
                let count = image.topic(topic).map_or(0, |topic| topic.partition_count());
                let partitions: Vec<i32> =
                    ids.partitions.iter().copied().filter(|partition| *partition < count).collect();
                if !partitions.is_empty() {
                    found.push(PartitionsOfTopic { topic: topic.to_owned(), partitions });
                }
            }
        }
        found
    }
}

fn described_subtopology(subtopology: &Subtopology) -> DescribedSubtopology {
    let sorted = |names: &[String]| {
        let mut names = names.to_vec();
        names.sort_unstable();
        names
    };
    let by_name = |topics: &[TopicInfo]| {
        let mut topics = topics.to_vec();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    };
    DescribedSubtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: sorted(&subtopology.source_topics),
        repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
        state_changelog_topics: by_name(&subtopology.state_changelog_topics),
        repartition_source_topics: by_name(&subtopology.repartition_source_topics),
    }
}

fn assignment(tasks: &Tasks) -> Assignment {
    Assignment {
        active_tasks: to_ids(&tasks.active),
        standby_tasks: to_ids(&tasks.standby),
        warmup_tasks: to_ids(&tasks.warmup),
    }
}

pub fn key_values(texts: &Texts) -> Vec<KeyValue> {
    texts
        .iter()
        .map(|(key, value)| KeyValue { key: key.as_ref().to_owned(), value: value.as_ref().to_owned() })
        .collect()
}

pub fn from_key_values(pairs: &[KeyValue]) -> Texts {
    pairs.iter().map(|KeyValue { key, value }| (key.as_str().into(), value.as_str().into())).collect()
}

fn task_offsets(offsets: &BTreeMap<TaskId, i64>) -> Vec<TaskOffset> {
    let offset = |(task, offset): (&TaskId, &i64)| TaskOffset {
        subtopology_id: task.subtopology.as_ref().to_owned(),
        partition: task.partition,
        offset: *offset,
    };
    offsets.iter().map(offset).collect()
}
