//! The requests of kafka-consumer-groups: groups, members, committed offsets and log offsets.

use kafka_protocol::ResponseError::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, GroupIdNotFound, LeaderNotAvailable, NotCoordinator,
    UnsupportedVersion,
};
use kafka_protocol::messages::consumer_group_describe_response::Assignment;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::Request;
use std::collections::{BTreeMap, BTreeSet};

use crate::Fault;
use crate::client::admin::{text, topic_name};
use crate::client::consumer::read_assignment;
use crate::client::offsets::{self, NEWEST_BY_NAME, Partition, Position, commit_request, fetch_request};
use crate::client::{Client, ClientError, ServerError, To};
use crate::common::java;
use crate::protocol::schema::ApiKey;

/// A group in the answer to ListGroups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    pub group_id: String,
    pub protocol_type: String,
    /// Empty if the broker does not say.
    pub state: String,
    pub group_type: String,
}

#[derive(Clone, Debug, Default)]
pub struct Member {
    pub member_id: String,
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub assignment: Vec<Partition>,
    /// This and the next two are only set with the protocol of KIP-848.
    pub target_assignment: Option<Vec<Partition>>,
    pub epoch: Option<i32>,
    /// Whether the member uses that protocol.
    pub upgraded: Option<bool>,
}

#[derive(Clone, Debug, Default)]
pub struct Group {
    pub state: String,
    pub assignor: String,
    pub members: Vec<Member>,
    pub epoch: Option<i32>,
    pub target_epoch: Option<i32>,
    /// `host:port  (id)`.
    pub coordinator: String,
}

/// Sends a request to the group's coordinator. Retries if the coordinator moves or loads; `code` reads the error code
/// from the answer.
pub async fn ask<R: Request>(
    client: &Client,
    group_id: &str,
    request: &R,
    at_most: i16,
    code: impl Fn(&R::Response) -> i16,
) -> Result<R::Response, ClientError> {
    let call = format!("{:?}", ApiKey::try_from(R::KEY));
    client
        .retry(&call, async || {
            let connection = client.connection(&To::Group(group_id.to_owned())).await?;
            let version = connection.version_of::<R>(at_most)?;
            let answer = connection.send(request, version).await?;
            match ResponseError::try_from_code(code(&answer)) {
                Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator) => {
                    client.forget_coordinator(group_id);
                    let what = format!("coordinator for group {group_id}");
                    Err(ClientError::NoSuchBroker { bootstrap: client.bootstrap(), what })
                }
                _ => Ok(answer),
            }
        })
        .await
}

/// The groups of all brokers, in the order of Kafka's hash maps. `states` and `types` filter if they are not empty. Without `types`,
/// there are no streams groups.
pub async fn list(client: &Client, states: &[String], types: &[String]) -> Result<Vec<Listing>, Fault> {
    let view = client.retry("findAllBrokers", async || client.view().await).await?;
    let mut found = Vec::new();
    for id in view.nodes.keys() {
        let all = |texts: &[String]| texts.iter().map(text).collect::<Vec<_>>();
        let answer = client
            .retry("listGroups", async || {
                let connection = client.connection(&To::Broker(*id)).await?;
                let version = connection.version_of::<ListGroupsRequest>(i16::MAX)?;
                let mut request = ListGroupsRequest::default();
                if version >= 4 {
                    request = request.with_states_filter(all(states));
                }
                if version >= 5 {
                    request = request.with_types_filter(all(types));
                }
                let answer = connection.send(&request, version).await?;
                match ResponseError::try_from_code(answer.error_code) {
                    Some(CoordinatorLoadInProgress | CoordinatorNotAvailable) => {
                        let what = format!("loaded group coordinator on broker {id}");
                        Err(ClientError::NoSuchBroker { bootstrap: client.bootstrap(), what })
                    }
                    _ => Ok(answer),
                }
            })
            .await?;
        ServerError::check(answer.error_code, None)?;
        let is_wanted = |protocol_type: &str| match protocol_type {
            "" | "consumer" | "share" => true,
            "streams" => types.iter().any(|wanted| wanted == "Streams"),
            _ => false,
        };
        let groups = answer.groups.into_iter().filter(|group| is_wanted(group.protocol_type.as_str()));
        found.extend(groups.map(|group| Listing {
            group_id: group.group_id.to_string(),
            protocol_type: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
            group_type: type_name(&group.group_type),
        }));
    }
    found.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    Ok(java::hash_map_order(found, java::HASH_MAP_BUCKETS, |group| java::hash(&group.group_id)))
}

/// The type as Kafka's tools write it.
fn type_name(name: &str) -> String {
    let known = ["Classic", "Consumer", "Share", "Streams"];
    known.into_iter().find(|known| known.eq_ignore_ascii_case(name)).unwrap_or(name).to_owned()
}

/// # Errors
/// [`ClientError::Server`] with GROUP_ID_NOT_FOUND and similar, or Kafka's message for a group of another type.
pub async fn describe(client: &Client, group_id: &str) -> Result<Group, Fault> {
    let mut not_found = None;
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![GroupId(text(group_id))]);
    match ask(client, group_id, &request, i16::MAX, |answer| answer.groups.first().map_or(0, |group| group.error_code))
        .await
    {
        Ok(answer) => {
            if let Some(group) = answer.groups.into_iter().next() {
                match ServerError::from_code(group.error_code, group.error_message.as_deref()) {
                    None => return consumer_group(client, group_id, group).await,
                    Some(error) if error.code == GroupIdNotFound => not_found = Some(error),
                    Some(error) if error.code == UnsupportedVersion => {}
                    Some(error) => return Err(error.into()),
                }
            }
        }
        // The broker supports only the classic protocol.
        Err(ClientError::Unsupported { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId(text(group_id))]);
    let answer =
        ask(client, group_id, &request, i16::MAX, |answer| answer.groups.first().map_or(0, |group| group.error_code))
            .await?;
    let Some(group) = answer.groups.into_iter().next() else {
        return Err(Fault::thrown(format!("the coordinator's answer does not contain group {group_id}")));
    };
    if let Some(error) = ServerError::from_code(group.error_code, group.error_message.as_deref()) {
        return Err(not_found.filter(|_| error.code == GroupIdNotFound).unwrap_or(error).into());
    }
    classic_group(client, group_id, group).await
}

pub async fn coordinator(client: &Client, group_id: &str) -> Result<String, ClientError> {
    let id = client.coordinator(group_id).await?;
    let view = client.view().await?;
    Ok(match view.nodes.get(&id) {
        Some(node) => format!("{}  ({id})", node.address),
        None => format!("({id})"),
    })
}

async fn consumer_group(
    client: &Client,
    group_id: &str,
    group: kafka_protocol::messages::consumer_group_describe_response::DescribedGroup,
) -> Result<Group, Fault> {
    let partitions = |assignment: &Assignment| {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), *partition)))
            .collect::<Vec<_>>()
    };
    let members = group.members.iter().map(|member| Member {
        member_id: member.member_id.to_string(),
        group_instance_id: member.instance_id.as_ref().map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: partitions(&member.assignment),
        target_assignment: Some(partitions(&member.target_assignment)),
        epoch: Some(member.member_epoch),
        upgraded: (member.member_type != -1).then_some(member.member_type == 1),
    });
    Ok(Group {
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        members: members.collect(),
        epoch: Some(group.group_epoch),
        target_epoch: Some(group.assignment_epoch),
        coordinator: coordinator(client, group_id).await?,
    })
}

async fn classic_group(client: &Client, group_id: &str, group: DescribedGroup) -> Result<Group, Fault> {
    if !["", "consumer"].contains(&group.protocol_type.as_str()) {
        let what = format!("GroupId {group_id} is not a consumer group ({}).", group.protocol_type);
        return Err(Fault::thrown(format!("java.lang.IllegalArgumentException: {what}")));
    }
    let mut members = Vec::new();
    for member in &group.members {
        let assignment = read_assignment(&member.member_assignment)
            .map_err(|what| Fault::thrown(format!("the assignment of member {}: {what}", member.member_id.as_str())))?;
        members.push(Member {
            member_id: member.member_id.to_string(),
            group_instance_id: member.group_instance_id.as_ref().map(|id| id.to_string()),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            assignment,
            ..Member::default()
        });
    }
    Ok(Group {
        state: group.group_state.to_string(),
        assignor: group.protocol_data.to_string(),
        members,
        epoch: None,
        target_epoch: None,
        coordinator: coordinator(client, group_id).await?,
    })
}

/// All committed offsets of a group.
pub async fn committed(client: &Client, group_id: &str) -> Result<BTreeMap<Partition, Position>, Fault> {
    committed_in(client, group_id, None).await
}

/// `None` stands for all partitions. Only for named ones, Ottla notices that an offset may be lost.
pub async fn committed_in(
    client: &Client,
    group_id: &str,
    partitions: Option<&[Partition]>,
) -> Result<BTreeMap<Partition, Position>, Fault> {
    let connection =
        client.retry("listConsumerGroupOffsets", async || client.connection(&To::Group(group_id.to_owned())).await);
    // The request has two forms for different versions.
    let version = connection.await?.version_of::<OffsetFetchRequest>(NEWEST_BY_NAME)?;
    let request = fetch_request(group_id, partitions, version);
    let answer = ask(client, group_id, &request, version, |answer| {
        answer.groups.first().map_or(answer.error_code, |group| group.error_code)
    })
    .await?;
    Ok(offsets::committed(&answer)?)
}

/// The offsets for a timestamp, or -1 if there is no record at or after it. Leaves out partitions without a leader.
pub async fn offsets(
    client: &Client,
    partitions: &BTreeSet<Partition>,
    timestamp: i64,
) -> Result<BTreeMap<Partition, i64>, Fault> {
    let mut found = BTreeMap::new();
    for (partition, outcome) in offsets::list(client, partitions, timestamp).await? {
        match outcome {
            Ok(offset) => drop(found.insert(partition, offset)),
            Err(error) if error.server_code() == Some(LeaderNotAvailable) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(found)
}

/// Commits offsets without being a member of the group.
pub async fn commit(client: &Client, group_id: &str, offsets: &BTreeMap<Partition, i64>) -> Result<(), Fault> {
    if offsets.is_empty() {
        return Ok(());
    }
    let positions = offsets.iter().map(|(partition, offset)| {
        let position = Position { offset: *offset, leader_epoch: -1 };
        (partition.clone(), position)
    });
    let request = commit_request(group_id, &positions.collect());
    let first = |answer: &<OffsetCommitRequest as Request>::Response| {
        answer.topics.first().and_then(|topic| topic.partitions.first()).map_or(0, |of| of.error_code)
    };
    let answer = ask(client, group_id, &request, NEWEST_BY_NAME, first).await?;
    for of in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        ServerError::check(of.error_code, None)?;
    }
    Ok(())
}

/// # Errors
/// Why the group was not deleted.
pub async fn delete(client: &Client, group_id: &str) -> Result<(), Fault> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(group_id))]);
    let code =
        |answer: &<DeleteGroupsRequest as Request>::Response| answer.results.first().map_or(0, |of| of.error_code);
    let answer = ask(client, group_id, &request, i16::MAX, code).await?;
    for of in &answer.results {
        ServerError::check(of.error_code, None)?;
    }
    Ok(())
}

/// Returns the result for each partition, or an error for the whole group.
pub async fn delete_offsets(
    client: &Client,
    group_id: &str,
    partitions: &BTreeSet<Partition>,
) -> Result<Result<BTreeMap<Partition, Option<ServerError>>, ServerError>, Fault> {
    let mut topics: BTreeMap<&str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(OffsetDeleteRequestPartition::default().with_partition_index(*partition));
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        OffsetDeleteRequestTopic::default().with_name(topic_name(topic)).with_partitions(partitions)
    });
    let request = OffsetDeleteRequest::default().with_group_id(GroupId(text(group_id))).with_topics(topics.collect());
    let answer = ask(client, group_id, &request, i16::MAX, |answer| answer.error_code).await?;
    if let Some(error) = ServerError::from_code(answer.error_code, None) {
        return Ok(Err(error));
    }
    let mut outcomes = BTreeMap::new();
    for topic in &answer.topics {
        for of in &topic.partitions {
            let partition = (topic.name.to_string(), of.partition_index);
            outcomes.insert(partition, ServerError::from_code(of.error_code, None));
        }
    }
    Ok(Ok(outcomes))
}
