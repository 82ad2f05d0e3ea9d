//! The records of streams groups in `__consumer_offsets`, in Kafka's formats: keys of type 17 to 23, and values of version 0.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use super::describe::{from_key_values, key_values};
use super::tasks::{ActiveTasks, HeldTasks, TaskId, Tasks, from_ids, to_ids};
use super::{GroupData, NO_TOPOLOGY, StreamsChange, StreamsCurrent, StreamsMemberData, TaskState};
use crate::coordinator::records::{CoordinatorRecord, FormatError, Reader, Writer};
use crate::protocol::schema::{self, Message, records as schemas};
use crate::protocol::streams::{Assignment, Endpoint, KeyValue, TaskIds};

const KEY_GROUP: i16 = 17;
const KEY_MEMBER: i16 = 19;
const KEY_TARGET_MADE: i16 = 20;
const KEY_TARGET: i16 = 21;
const KEY_CURRENT: i16 = 22;
const KEY_TOPOLOGY: i16 = 23;

const VALUE_VERSION: i16 = 0;
/// The epoch of a target that was removed.
const NO_TARGET: i32 = -1;

type Loaded = crate::group::consumer::change::Loaded<StreamsChange>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupValue {
    epoch: i32,
    metadata_hash: i64,
    validated_topology_epoch: i32,
    last_assignment_configs: Option<Vec<KeyValue>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MemberValue {
    instance_id: Option<String>,
    rack_id: Option<String>,
    client_id: String,
    client_host: String,
    rebalance_timeout_ms: i32,
    topology_epoch: i32,
    process_id: String,
    user_endpoint: Option<Endpoint>,
    client_tags: Vec<KeyValue>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TargetMadeValue {
    assignment_epoch: i32,
    assignment_timestamp: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TasksWithEpochs {
    subtopology_id: String,
    partitions: Vec<i32>,
    assignment_epochs: Option<Vec<i32>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CurrentValue {
    member_epoch: i32,
    previous_member_epoch: i32,
    state: i8,
    active_tasks: Vec<TasksWithEpochs>,
    standby_tasks: Vec<TaskIds>,
    warmup_tasks: Vec<TaskIds>,
    active_tasks_pending_revocation: Vec<TasksWithEpochs>,
    standby_tasks_pending_revocation: Vec<TaskIds>,
    warmup_tasks_pending_revocation: Vec<TaskIds>,
}

/// Writes the record for a change.
pub fn record(group_id: &str, change: &StreamsChange) -> CoordinatorRecord {
    let of_group = |kind: i16| Writer::new(kind).string(group_id).done();
    let of_member = |kind: i16, member_id: &str| Writer::new(kind).string(group_id).string(member_id).done();
    let (key, value) = match change {
        StreamsChange::Group(data) => (of_group(KEY_GROUP), Some(group_value(data))),
        StreamsChange::Topology(topology) => {
            let value = topology.as_ref().map(|topology| value(&schemas::STREAMS_GROUP_TOPOLOGY_VALUE, &**topology));
            (of_group(KEY_TOPOLOGY), value)
        }
        StreamsChange::Member(id, data) => (of_member(KEY_MEMBER, id), data.as_deref().map(member_value)),
        StreamsChange::Current(id, current) => (of_member(KEY_CURRENT, id), current.as_deref().map(current_value)),
        StreamsChange::Target(id, target) => (of_member(KEY_TARGET, id), target.as_deref().map(target_value)),
        StreamsChange::TargetMade { epoch, timestamp_ms } => {
            let made = TargetMadeValue { assignment_epoch: *epoch, assignment_timestamp: *timestamp_ms };
            let made = value(&schemas::STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE, &made);
            (of_group(KEY_TARGET_MADE), Some(made))
        }
    };
    CoordinatorRecord { key, value }
}

/// The last records of a removed group.
pub fn tombstones(group_id: &str) -> [CoordinatorRecord; 3] {
    [KEY_TARGET_MADE, KEY_GROUP, KEY_TOPOLOGY]
        .map(|kind| CoordinatorRecord { key: Writer::new(kind).string(group_id).done(), value: None })
}

fn value<T: Serialize>(message: &'static Message, content: &T) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VALUE_VERSION);
    // This cannot fail: the structs have the fields of their messages.
    if let Err(error) = schema::write(message, VALUE_VERSION, content, &mut out) {
        tracing::error!(message = message.name, %error, "cannot write a record");
    }
    out.freeze()
}

fn group_value(data: &GroupData) -> Bytes {
    let group = GroupValue {
        epoch: data.epoch,
        metadata_hash: data.metadata_hash,
        validated_topology_epoch: data.validated_epoch,
        last_assignment_configs: Some(key_values(&data.assignment_configs)),
    };
    value(&schemas::STREAMS_GROUP_METADATA_VALUE, &group)
}

fn member_value(data: &StreamsMemberData) -> Bytes {
    let text = |text: &Arc<str>| text.as_ref().to_owned();
    let member = MemberValue {
        instance_id: data.instance_id.as_ref().map(text),
        rack_id: data.rack_id.as_ref().map(text),
        client_id: text(&data.client_id),
        client_host: text(&data.client_host),
        rebalance_timeout_ms: data.rebalance_timeout_ms,
        topology_epoch: data.topology_epoch,
        process_id: text(&data.process_id),
        user_endpoint: data.endpoint.clone(),
        client_tags: key_values(&data.tags),
    };
    value(&schemas::STREAMS_GROUP_MEMBER_METADATA_VALUE, &member)
}

fn target_value(target: &Tasks) -> Bytes {
    let target = Assignment {
        active_tasks: to_ids(&target.active),
        standby_tasks: to_ids(&target.standby),
        warmup_tasks: to_ids(&target.warmup),
    };
    value(&schemas::STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE, &target)
}

fn current_value(current: &StreamsCurrent) -> Bytes {
    let current = CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: code_of(current.state),
        active_tasks: with_epochs(&current.assigned.active),
        standby_tasks: to_ids(&current.assigned.standby),
        warmup_tasks: to_ids(&current.assigned.warmup),
        active_tasks_pending_revocation: with_epochs(&current.revoking.active),
        standby_tasks_pending_revocation: to_ids(&current.revoking.standby),
        warmup_tasks_pending_revocation: to_ids(&current.revoking.warmup),
    };
    value(&schemas::STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE, &current)
}

fn with_epochs(tasks: &ActiveTasks) -> Vec<TasksWithEpochs> {
    let mut epochs = tasks.values().copied();
    let with_epochs = |ids: TaskIds| TasksWithEpochs {
        assignment_epochs: Some(epochs.by_ref().take(ids.partitions.len()).collect()),
        subtopology_id: ids.subtopology_id,
        partitions: ids.partitions,
    };
    to_ids(tasks.keys()).into_iter().map(with_epochs).collect()
}

fn code_of(state: TaskState) -> i8 {
    match state {
        TaskState::Stable => 1,
        TaskState::UnrevokedTasks => 2,
        TaskState::UnreleasedTasks => 3,
        TaskState::Unknown => 127,
    }
}

/// Returns `None` for records of other types.
///
/// # Errors
/// An invalid key or value.
pub fn parse(key: &[u8], value: Option<&[u8]>) -> Result<Option<(Arc<str>, Loaded)>, FormatError> {
    let mut reader = Reader(key);
    let kind = reader.i16("the kind of a key")?;
    if !matches!(kind, KEY_GROUP | KEY_MEMBER..=KEY_TOPOLOGY) {
        return Ok(None);
    }
    let group_id = reader.string("a group's id")?;
    let change = match (kind, value) {
        (KEY_GROUP, None) => return Ok(Some((group_id, Loaded::Removed))),
        (KEY_GROUP, Some(value)) => StreamsChange::Group(read_group(value)?),
        (KEY_TOPOLOGY, value) => {
            let read = |value| content(&schemas::STREAMS_GROUP_TOPOLOGY_VALUE, value);
            StreamsChange::Topology(value.map(read).transpose()?.map(Arc::new))
        }
        (KEY_TARGET_MADE, None) => StreamsChange::TargetMade { epoch: NO_TARGET, timestamp_ms: 0 },
        (KEY_TARGET_MADE, Some(value)) => {
            let made: TargetMadeValue = content(&schemas::STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE, value)?;
            StreamsChange::TargetMade { epoch: made.assignment_epoch, timestamp_ms: made.assignment_timestamp }
        }
        (KEY_MEMBER, value) => {
            let data = value.map(read_member).transpose()?.map(Box::new);
            StreamsChange::Member(reader.string("a member's id")?, data)
        }
        (KEY_TARGET, value) => {
            let target = value.map(read_target).transpose()?.map(Arc::new);
            StreamsChange::Target(reader.string("a member's id")?, target)
        }
        (_, value) => {
            let current = value.map(read_current).transpose()?.map(Box::new);
            StreamsChange::Current(reader.string("a member's id")?, current)
        }
    };
    Ok(Some((group_id, Loaded::Change(change))))
}

fn content<'a, T: Deserialize<'a>>(message: &'static Message, value: &'a [u8]) -> Result<T, FormatError> {
    let mut reader = Reader(value);
    let version = reader.i16("the version of a value")?;
    if version != VALUE_VERSION {
        return Err(FormatError::Version { what: message.name, version, latest: VALUE_VERSION });
    }
    schema::read(message, version, reader.0).map_err(|error| FormatError::Content { what: message.name, error })
}

fn read_group(value: &[u8]) -> Result<GroupData, FormatError> {
    let group: GroupValue = content(&schemas::STREAMS_GROUP_METADATA_VALUE, value)?;
    Ok(GroupData {
        epoch: group.epoch,
        metadata_hash: group.metadata_hash,
        validated_epoch: group.validated_topology_epoch.max(NO_TOPOLOGY),
        assignment_configs: from_key_values(&group.last_assignment_configs.unwrap_or_default()),
    })
}

fn read_member(value: &[u8]) -> Result<StreamsMemberData, FormatError> {
    let member: MemberValue = content(&schemas::STREAMS_GROUP_MEMBER_METADATA_VALUE, value)?;
    Ok(StreamsMemberData {
        instance_id: member.instance_id.map(Arc::from),
        rack_id: member.rack_id.map(Arc::from),
        client_id: member.client_id.into(),
        client_host: member.client_host.into(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.into(),
        endpoint: member.user_endpoint,
        tags: from_key_values(&member.client_tags),
    })
}

fn read_target(value: &[u8]) -> Result<Tasks, FormatError> {
    let target: Assignment = content(&schemas::STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE, value)?;
    Ok(Tasks {
        active: from_ids(&target.active_tasks),
        standby: from_ids(&target.standby_tasks),
        warmup: from_ids(&target.warmup_tasks),
    })
}

fn read_current(value: &[u8]) -> Result<StreamsCurrent, FormatError> {
    let read: CurrentValue = content(&schemas::STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE, value)?;
    let held = |active: &[TasksWithEpochs], standby: &[TaskIds], warmup: &[TaskIds]| HeldTasks {
        active: read_active(active, read.member_epoch),
        standby: from_ids(standby),
        warmup: from_ids(warmup),
    };
    Ok(StreamsCurrent {
        epoch: read.member_epoch,
        previous_epoch: read.previous_member_epoch,
        state: match read.state {
            1 => TaskState::Stable,
            2 => TaskState::UnrevokedTasks,
            3 => TaskState::UnreleasedTasks,
            _ => TaskState::Unknown,
        },
        assigned: held(&read.active_tasks, &read.standby_tasks, &read.warmup_tasks),
        revoking: held(
            &read.active_tasks_pending_revocation,
            &read.standby_tasks_pending_revocation,
            &read.warmup_tasks_pending_revocation,
        ),
    })
}

/// Kafka 4.1 wrote no epochs. Then the member's own epoch counts.
fn read_active(tasks: &[TasksWithEpochs], member_epoch: i32) -> ActiveTasks {
    let mut active = ActiveTasks::new();
    for of_subtopology in tasks {
        let subtopology: Arc<str> = of_subtopology.subtopology_id.as_str().into();
        let epochs = of_subtopology.assignment_epochs.as_deref().unwrap_or_default();
        for (place, partition) in of_subtopology.partitions.iter().enumerate() {
            let task = TaskId { subtopology: subtopology.clone(), partition: *partition };
            active.insert(task, epochs.get(place).copied().unwrap_or(member_epoch));
        }
    }
    active
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::streams::{CopartitionGroup, Subtopology, TopicInfo, Topology};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn task(subtopology: &str, partition: i32) -> TaskId {
        TaskId { subtopology: subtopology.into(), partition }
    }

    fn topology() -> Topology {
        let pair = || KeyValue { key: "k".into(), value: "v".into() };
        let repartition =
            TopicInfo { name: "r".into(), partitions: 0, replication_factor: 3, topic_configs: vec![pair()] };
        let subtopology = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["t".into()],
            repartition_sink_topics: vec!["s".into()],
            repartition_source_topics: vec![repartition],
            copartition_groups: vec![CopartitionGroup {
                source_topics: vec![0],
                source_topic_regex: Vec::new(),
                repartition_source_topics: vec![0],
            }],
            ..Subtopology::default()
        };
        Topology { epoch: 4, subtopologies: vec![subtopology] }
    }

    /// Apache Kafka 4.4.0 has written these keys and values.
    #[test]
    fn the_records_are_kafkas() {
        let group = GroupData {
            epoch: 3,
            metadata_hash: 7,
            validated_epoch: 0,
            assignment_configs: [("num.standby.replicas".into(), "1".into())].into(),
        };
        let member = StreamsMemberData {
            instance_id: Some("i".into()),
            rack_id: None,
            client_id: "c".into(),
            client_host: "h".into(),
            rebalance_timeout_ms: 5,
            topology_epoch: 0,
            process_id: "p".into(),
            endpoint: Some(Endpoint { host: "e".into(), port: 65_000 }),
            tags: [("k".into(), "v".into())].into(),
        };
        let target = Tasks {
            active: [task("0", 0), task("0", 1)].into(),
            standby: [task("1", 2)].into(),
            warmup: Default::default(),
        };
        let current = StreamsCurrent {
            epoch: 3,
            previous_epoch: 2,
            state: TaskState::UnrevokedTasks,
            assigned: HeldTasks {
                active: [(task("0", 0), 2), (task("0", 1), 3)].into(),
                standby: [task("1", 2)].into(),
                warmup: Default::default(),
            },
            revoking: HeldTasks { active: [(task("1", 0), 1)].into(), ..HeldTasks::default() },
        };
        let cases = [
            (
                StreamsChange::Group(group),
                "0011000167",
                "000000000003000000000000000702000400000000011902156e756d2e7374616e6462792e7265706c69636173023100",
            ),
            (
                StreamsChange::Member("m".into(), Some(Box::new(member))),
                "001300016700016d",
                "00000269000263026800000005000000000270010265fde80002026b02760000",
            ),
            (
                StreamsChange::TargetMade { epoch: 3, timestamp_ms: 9 },
                "0014000167",
                "0000000000030100080000000000000009",
            ),
            (
                StreamsChange::Target("m".into(), Some(Arc::new(target))),
                "001500016700016d",
                "0000020230030000000000000001000202310200000002000100",
            ),
            (
                StreamsChange::Current("m".into(), Some(Box::new(current))),
                "001600016700016d",
                "00000000000300000002020202300300000000000000010100090300000002000000030202310200000002000102023102000000000100050200000001010100",
            ),
            (
                StreamsChange::Topology(Some(Arc::new(topology()))),
                "0017000167",
                "000000000004020230020274010102027302027200000000000302026b027600000202000001020000000000",
            ),
        ];
        for (change, key, value) in cases {
            let written = record("g", &change);
            let bytes = written.value.unwrap_or_default();
            assert_eq!((&*hex(&written.key), &*hex(&bytes)), (key, value), "{change:?}");
            assert_eq!(parse(&written.key, Some(&bytes)), Ok(Some(("g".into(), Loaded::Change(change)))));
            assert!(parse(&written.key, Some(&bytes[..bytes.len() / 2])).is_err());
        }
        let removed = tombstones("g").map(|record| parse(&record.key, None).unwrap().unwrap().1);
        assert_eq!(removed[1], Loaded::Removed);
    }
}
