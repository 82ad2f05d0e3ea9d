//! Requests and responses of streams groups (KIP-1071). The group's records have some of the same parts.

use anyhow::Context;
use bytes::BytesMut;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use serde::{Deserialize, Serialize};

use super::messages::api;
use super::schema::{self, ApiKey};

macro_rules! parts {
    ($($(#[$about:meta])* $name:ident { $($(#[$field_about:meta])* $field:ident: $kind:ty,)* })*) => {
        $(
            $(#[$about])*
            #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
            #[serde(rename_all = "camelCase")]
            pub struct $name {
                $($(#[$field_about])* pub $field: $kind,)*
            }
        )*
    };
}

parts! {
    KeyValue {
        key: String,
        value: String,
    }

    /// A topic that the broker creates for the application.
    TopicInfo {
        name: String,
        /// 0 if the broker decides.
        partitions: i32,
        /// 0 for the brokers' default.
        replication_factor: i16,
        topic_configs: Vec<KeyValue>,
    }

    /// Source topics with the same number of partitions, as indexes into the subtopology's lists.
    CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }

    Subtopology {
        subtopology_id: String,
        source_topics: Vec<String>,
        source_topic_regex: Vec<String>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<String>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }

    Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }

    /// Where other instances of the application find this one (`application.server`).
    Endpoint {
        host: String,
        port: u16,
    }

    TaskIds {
        subtopology_id: String,
        partitions: Vec<i32>,
    }

    /// The sum of a task's offsets in its changelog topics.
    TaskOffset {
        subtopology_id: String,
        partition: i32,
        offset: i64,
    }

    /// `None` means: not changed since the last heartbeat.
    StreamsGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<String>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }

    Status {
        status_code: i8,
        status_detail: String,
    }

    PartitionsOfTopic {
        topic: String,
        partitions: Vec<i32>,
    }

    EndpointToPartitions {
        user_endpoint: Endpoint,
        active_partitions: Vec<PartitionsOfTopic>,
        standby_partitions: Vec<PartitionsOfTopic>,
    }

    StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        member_id: String,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        task_offset_interval_ms: i32,
        acceptable_recovery_lag: i64,
        status: Option<Vec<Status>>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
    }

    StreamsGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
        include_topology_description: bool,
    }

    StreamsGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }

    DescribedGroup {
        error_code: i16,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        topology: Option<DescribedTopology>,
        members: Vec<DescribedMember>,
        authorized_operations: i32,
        topology_description_status: i8,
        assignor_name: Option<String>,
    }

    DescribedTopology {
        epoch: i32,
        subtopologies: Option<Vec<DescribedSubtopology>>,
    }

    DescribedSubtopology {
        subtopology_id: String,
        source_topics: Vec<String>,
        repartition_sink_topics: Vec<String>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_source_topics: Vec<TopicInfo>,
    }

    DescribedMember {
        member_id: String,
        member_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        client_id: String,
        client_host: String,
        topology_epoch: i32,
        process_id: String,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: Assignment,
        target_assignment: Assignment,
    }

    Assignment {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }

    /// Sends a topology to a plugin of the broker (KIP-1331).
    StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: String,
    }

    StreamsGroupTopologyDescriptionUpdateResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
    }
}

api!(StreamsGroupHeartbeat, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse);
api!(StreamsGroupDescribe, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse);
api!(
    StreamsGroupTopologyDescriptionUpdate,
    StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse
);

impl Subtopology {
    /// All topics that have to exist. Those of `repartition_sink_topics` are also a source of another subtopology.
    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.sources().chain(self.state_changelog_topics.iter().map(|topic| topic.name.as_str()))
    }

    pub fn sources(&self) -> impl Iterator<Item = &str> {
        let own = self.repartition_source_topics.iter().map(|topic| topic.name.as_str());
        self.source_topics.iter().map(String::as_str).chain(own)
    }
}
