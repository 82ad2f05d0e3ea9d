//! StreamsGroupHeartbeat v0-1 (KIP-1071): instances of Kafka Streams applications join, stay and leave with it. Also
//! answers StreamsGroupTopologyDescriptionUpdate.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::api::Broker;
use crate::api::request::access::{Access, Resource};
use crate::api::request::context::RequestContext;
use crate::api::request::error_code::NONE;
use crate::api::request::group_strings::{client_host, is_of_groups_course};
use crate::cluster::decide::features::STREAMS_VERSION;
use crate::group::consumer::{GroupError, LEFT_FOR_NOW_EPOCH};
use crate::group::environment::streams_settings;
use crate::group::streams::StatusCode;
use crate::group::streams::describe::from_key_values;
use crate::group::streams::heartbeat::{StreamsHeartbeat, StreamsReply};
use crate::group::streams::tasks::{TaskId, Tasks, from_ids, to_ids};
use crate::protocol::streams::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse, Subtopology, TaskOffset, Topology,
};
use crate::security::acl::Operation;
use crate::types::topic_name::is_internal;
use crate::types::topic_name::validate_topic_name;

/// First version with the status for missing tags.
const MISSING_TAGS_VERSION: i16 = 1;
/// The client did not send this number.
const NOT_SENT: i32 = -1;
/// In answers without the group's settings.
const UNKNOWN_LAG: i64 = -1;

pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let group_id = request.group_id.clone();
    match answered(broker, context, request).await {
        Ok(response) => response,
        Err(error) => {
            if !is_of_groups_course(error.code) {
                context.refused(error.code, &group_id, &error);
            }
            StreamsGroupHeartbeatResponse {
                error_code: error.code.code(),
                error_message: Some(error.message).filter(|message| !message.is_empty()),
                acceptable_recovery_lag: UNKNOWN_LAG,
                status: Some(Vec::new()),
                ..StreamsGroupHeartbeatResponse::default()
            }
        }
    }
}

/// Whether the cluster offers streams groups.
pub fn offers_streams_groups(broker: &Broker) -> bool {
    broker.cluster.image().feature_level(STREAMS_VERSION).is_some_and(|level| level >= 1)
        && broker.config().group_rebalance_protocols().iter().any(|protocol| protocol == "streams")
}

async fn answered(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
    if !offers_streams_groups(broker) {
        return Err(ResponseError::UnsupportedVersion.into());
    }
    let access = Access::of(broker, context);
    access.check(Operation::Read, Resource::Group(&request.group_id))?;
    if let Some(topology) = &request.topology {
        let topics = check_topics(topology)?;
        if !access.allows_topics(topics.iter().map(String::as_str)) {
            return Err(ResponseError::TopicAuthorizationFailed.into());
        }
    }
    drop(access);
    check(&request)?;
    let (group_id, member_id) = (Arc::from(request.group_id.as_str()), request.member_id.clone());
    context.connection.activity.set_membership(&group_id, &member_id);
    let epoch = request.member_epoch;
    let asked = to_coordinator(context, request)?;
    let reply = broker.groups.streams_heartbeat(&group_id, asked).await?;
    let mut response = to_client(reply.clone(), member_id);
    if epoch >= 0 {
        let settings = streams_settings(&group_id, &broker.groups.config(), &broker.cluster.image());
        response.task_offset_interval_ms = settings.task_offset_interval_ms;
        response.acceptable_recovery_lag = settings.acceptable_recovery_lag;
        let patience_ms = u64::try_from(settings.members.heartbeat_interval_ms).unwrap_or(0) * 2;
        let problem = match forbidden_creations(&Access::of(broker, context), &reply.missing) {
            Some(names) => Some(format!("Unauthorized to CREATE on topics {names}.")),
            None => {
                let patience = Duration::from_millis(patience_ms);
                let failures = broker.streams_topics.create(broker, context, reply.missing, patience);
                failures.map(|failures| format!("Creation failed: {failures}."))
            }
        };
        let missing =
            response.status.iter_mut().flatten().find(|status| StatusCode::MissingInternalTopics.is_of(status));
        if let (Some(status), Some(problem)) = (missing, problem) {
            status.status_detail.push_str(&format!("; {problem}"));
        }
    }
    Ok(response)
}

/// The names of the internal topics that the caller may not create. As in Kafka, none is created then.
fn forbidden_creations(access: &Access<'_>, missing: &[CreatableTopic]) -> Option<String> {
    if missing.is_empty() || access.is_unlimited() || access.shows(Operation::Create, Resource::Cluster) {
        return None;
    }
    let names = missing.iter().map(|topic| topic.name.as_str());
    let forbidden: Vec<&str> = names.filter(|name| !access.allows(Operation::Create, Resource::Topic(name))).collect();
    (!forbidden.is_empty()).then(|| forbidden.join(", "))
}

fn to_coordinator(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeat, GroupError> {
    let owned = match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
        (Some(active), Some(standby), Some(warmup)) => {
            Some(Tasks { active: from_ids(active), standby: from_ids(standby), warmup: from_ids(warmup) })
        }
        _ => None,
    };
    Ok(StreamsHeartbeat {
        member_id: request.member_id.into(),
        epoch: request.member_epoch,
        instance_id: request.instance_id.map(Arc::from),
        rack_id: request.rack_id.map(Arc::from),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != NOT_SENT),
        topology: request.topology,
        owned,
        process_id: request.process_id.map(Arc::from),
        endpoint: request.user_endpoint,
        tags: request.client_tags.as_deref().map(from_key_values),
        offsets: request.task_offsets.as_deref().map(task_offsets).transpose()?,
        end_offsets: request.task_end_offsets.as_deref().map(task_offsets).transpose()?,
        shuts_down: request.shutdown_application,
        endpoints_epoch: request.endpoint_information_epoch,
        client_id: Arc::clone(&context.client_id),
        client_host: client_host(&context.connection.client_address),
        knows_missing_tags: context.api_version >= MISSING_TAGS_VERSION,
    })
}

fn task_offsets(told: &[TaskOffset]) -> Result<BTreeMap<TaskId, i64>, GroupError> {
    let mut offsets = BTreeMap::new();
    for TaskOffset { subtopology_id, partition, offset } in told {
        let task = TaskId { subtopology: subtopology_id.as_str().into(), partition: *partition };
        if offsets.insert(task, *offset).is_some() {
            let message = format!(
                "Task offsets contain a duplicate entry for subtopology {subtopology_id} and partition {partition}."
            );
            return Err(GroupError::new(ResponseError::InvalidRequest, message));
        }
    }
    Ok(offsets)
}

fn to_client(reply: StreamsReply, member_id: String) -> StreamsGroupHeartbeatResponse {
    let Tasks { active, standby, warmup } = reply.tasks.clone().unwrap_or_default();
    let told = |ids| reply.tasks.is_some().then_some(ids);
    StreamsGroupHeartbeatResponse {
        throttle_time_ms: 0,
        error_code: NONE,
        error_message: None,
        member_id,
        member_epoch: reply.epoch,
        heartbeat_interval_ms: reply.interval_ms,
        task_offset_interval_ms: 0,
        acceptable_recovery_lag: UNKNOWN_LAG,
        active_tasks: told(to_ids(&active)),
        standby_tasks: told(to_ids(&standby)),
        warmup_tasks: told(to_ids(&warmup)),
        status: Some(reply.status),
        endpoint_information_epoch: reply.endpoints_epoch,
        partitions_by_user_endpoint: reply.endpoints,
    }
}

/// Returns the names of all topics.
fn check_topics(topology: &Topology) -> Result<BTreeSet<String>, GroupError> {
    let sinks = |subtopology: &Subtopology| subtopology.repartition_sink_topics.clone();
    let topics: BTreeSet<String> = topology
        .subtopologies
        .iter()
        .flat_map(|subtopology| subtopology.topics().map(str::to_owned).chain(sinks(subtopology)))
        .collect();
    let refused = |message: String| Err(GroupError::new(ResponseError::StreamsInvalidTopology, message));
    let all = |wrong: fn(&str) -> bool| -> String {
        topics.iter().map(String::as_str).filter(|topic| wrong(topic)).collect::<Vec<_>>().join(",")
    };
    let (prohibited, invalid) = (all(is_internal), all(|topic| validate_topic_name(topic).is_err()));
    if !prohibited.is_empty() {
        return refused(format!(
            "Use of Kafka internal topics {prohibited} in a Kafka Streams topology is prohibited."
        ));
    }
    if topics.iter().any(|topic| validate_topic_name(topic).is_err()) {
        return refused(format!("Topic names {invalid} are not valid topic names."));
    }
    Ok(topics)
}

/// The checks that need only the request, in Kafka's order.
fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let invalid = |message: &str| Err(GroupError::new(ResponseError::InvalidRequest, message));
    let is_blank = |text: &String| text.trim().is_empty();
    let subtopologies = || request.topology.iter().flat_map(|topology| &topology.subtopologies);
    if subtopologies().any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
        return invalid("Regular expressions for source topics are not supported yet.");
    }
    if is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&request.group_id) {
        return invalid("GroupId can't be empty.");
    }
    if request.instance_id.as_ref().is_some_and(is_blank) {
        return invalid("InstanceId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(is_blank) {
        return invalid("RackId can't be empty.");
    }
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    match request.member_epoch {
        0 => {
            if request.rebalance_timeout_ms == NOT_SENT {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            for (tasks, what) in tasks.iter().zip(["ActiveTasks", "StandbyTasks", "WarmupTasks"]) {
                if tasks.as_ref().is_none_or(|tasks| !tasks.is_empty()) {
                    return invalid(&format!("{what} must be empty when (re-)joining."));
                }
            }
            if request.topology.is_none() {
                return invalid("Topology must be non-null when (re-)joining.");
            }
            let mut changelogs = subtopologies().flat_map(|subtopology| &subtopology.state_changelog_topics);
            if let Some(topic) = changelogs.find(|topic| topic.partitions != 0) {
                let message = format!(
                    "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                    topic.name, topic.partitions
                );
                return Err(GroupError::new(ResponseError::StreamsInvalidTopology, message));
            }
        }
        LEFT_FOR_NOW_EPOCH if request.instance_id.is_none() => return invalid("InstanceId can't be null."),
        epoch if epoch < LEFT_FOR_NOW_EPOCH => {
            return invalid(&format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."));
        }
        _ => {}
    }
    if tasks.iter().any(|tasks| tasks.is_some()) && tasks.iter().any(|tasks| tasks.is_none()) {
        return invalid("If one task-type is non-null, all must be non-null.");
    }
    if request.member_epoch != 0 && request.topology.is_some() {
        return invalid("Topology can only be provided when (re-)joining.");
    }
    Ok(())
}

/// Kafka passes the topology to a plugin (KIP-1331). Without one it refuses, and Ottla has no plugins.
pub async fn update_description(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    let access = Access::of(broker, context);
    if let Err(error) = access.check(Operation::Read, Resource::Group(&request.group_id)) {
        context.refused(error, &request.group_id, &error);
        return StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: error.code(),
            ..StreamsGroupTopologyDescriptionUpdateResponse::default()
        };
    }
    StreamsGroupTopologyDescriptionUpdateResponse {
        throttle_time_ms: 0,
        error_code: ResponseError::UnsupportedVersion.code(),
        error_message: Some("The broker has no streams group topology description plugin configured.".to_owned()),
    }
}
