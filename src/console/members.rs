//! The members of a group, in one shape for all four kinds. It asks the handlers of Kafka's APIs on the coordinator.

use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ShareGroupDescribeRequest,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::fault::{check, only};
use super::{Fault, Visit};
use crate::api::request::access::Resource;
use crate::client::admin::text;
use crate::group::consumer_protocol::parse_assignment;
use crate::protocol::streams::StreamsGroupDescribeRequest;

#[derive(Serialize, Deserialize)]
pub struct Assigned {
    pub topic: Arc<str>,
    pub partitions: Vec<i32>,
}

impl Assigned {
    pub fn new(topic: &str, partitions: &[i32]) -> Self {
        Self { topic: topic.into(), partitions: partitions.to_vec() }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Member {
    pub member_id: String,
    instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub assigned: Vec<Assigned>,
}

fn member(id: &str, instance_id: Option<&str>, client_id: &str, host: &str, assigned: Vec<Assigned>) -> Member {
    Member {
        member_id: id.to_owned(),
        instance_id: instance_id.map(str::to_owned),
        client_id: client_id.to_owned(),
        host: host.trim_start_matches('/').to_owned(),
        assigned,
    }
}

pub async fn of(visit: &Visit, name: &str, kind: &str) -> Result<Vec<Member>, Fault> {
    let ids = vec![GroupId(text(name))];
    let mut members = match kind {
        "consumer" => consumer(visit, ids).await?,
        "share" => share(visit, ids).await?,
        "streams" => streams(visit, name).await?,
        _ => classic(visit, ids).await?,
    };
    for member in &mut members {
        member.assigned.retain(|one| visit.sees(Resource::Topic(&one.topic)));
    }
    members.sort_by(|a, b| (&a.client_id, &a.member_id).cmp(&(&b.client_id, &b.member_id)));
    Ok(members)
}

async fn classic(visit: &Visit, ids: Vec<GroupId>) -> Result<Vec<Member>, Fault> {
    let group = only(visit.client.call(5, &DescribeGroupsRequest::default().with_groups(ids)).await?.groups)?;
    check(group.error_code, None)?;
    let members = group.members.iter().map(|one| {
        // Other protocols, such as Kafka Connect's, assign no partitions.
        let parsed = parse_assignment(&one.member_assignment).ok().filter(|_| &*group.protocol_type == "consumer");
        let assigned = parsed.unwrap_or_default().partitions.into_iter();
        let assigned = assigned.map(|(topic, partitions)| Assigned { topic, partitions }).collect();
        member(&one.member_id, one.group_instance_id.as_deref(), &one.client_id, &one.client_host, assigned)
    });
    Ok(members.collect())
}

async fn consumer(visit: &Visit, ids: Vec<GroupId>) -> Result<Vec<Member>, Fault> {
    let group = only(visit.client.call(0, &ConsumerGroupDescribeRequest::default().with_group_ids(ids)).await?.groups)?;
    check(group.error_code, group.error_message.as_deref())?;
    let members = group.members.iter().map(|one| {
        let assigned = one.assignment.topic_partitions.iter().map(|of| Assigned::new(&of.topic_name, &of.partitions));
        member(&one.member_id, one.instance_id.as_deref(), &one.client_id, &one.client_host, assigned.collect())
    });
    Ok(members.collect())
}

async fn share(visit: &Visit, ids: Vec<GroupId>) -> Result<Vec<Member>, Fault> {
    let group = only(visit.client.call(1, &ShareGroupDescribeRequest::default().with_group_ids(ids)).await?.groups)?;
    check(group.error_code, group.error_message.as_deref())?;
    let members = group.members.iter().map(|one| {
        let assigned = one.assignment.topic_partitions.iter().map(|of| Assigned::new(&of.topic_name, &of.partitions));
        member(&one.member_id, None, &one.client_id, &one.client_host, assigned.collect())
    });
    Ok(members.collect())
}

/// A task reads one partition of each source topic of its subtopology.
async fn streams(visit: &Visit, name: &str) -> Result<Vec<Member>, Fault> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let group = only(visit.client.call(0, &request).await?.groups)?;
    check(group.error_code, group.error_message.as_deref())?;
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default();
    let members = group.members.iter().map(|one| {
        let mut assigned = Vec::new();
        for tasks in &one.assignment.active_tasks {
            for part in subtopologies.iter().filter(|part| part.subtopology_id == tasks.subtopology_id) {
                let sources = part.source_topics.iter().chain(part.repartition_source_topics.iter().map(|of| &of.name));
                assigned.extend(sources.map(|topic| Assigned::new(topic, &tasks.partitions)));
            }
        }
        member(&one.member_id, one.instance_id.as_deref(), &one.client_id, &one.client_host, assigned)
    });
    Ok(members.collect())
}
