//! Records of the coordinators' topics, and what clients and brokers put into records and metadata, field by field.
//! Written by compat-tests/oracle/rust_schema.py from the definitions in Apache Kafka 4.4.0. Do not edit.

use super::Kind::*;
use super::{Message, NEVER, f, m};

pub static ABORTED_TXN: Message = m("AbortedTxn", 0, 0, 0, NEVER, &[
    f("producerId", Int64), f("firstOffset", Int64), f("lastOffset", Int64), f("lastStableOffset", Int64),
]);
pub static CONSUMER_PROTOCOL_ASSIGNMENT: Message = m("ConsumerProtocolAssignment", 0, 3, 3, NEVER, &[
    f("assignedPartitions", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))),
    f("userData", Bytes).nullable(0).default_null(),
]);
pub static CONSUMER_PROTOCOL_SUBSCRIPTION: Message = m("ConsumerProtocolSubscription", 0, 3, 3, NEVER, &[
    f("topics", Array(&String)), f("userData", Bytes).nullable(0).default_null(),
    f("ownedPartitions", Array(&Struct(&[
        f("topic", String).from(1), f("partitions", Array(&Int32)).from(1),
    ]))).from(1).ignorable(),
    f("generationId", Int32).from(2).default(-1).ignorable(),
    f("rackId", String).from(3).nullable(3).default_null().ignorable(),
]);
pub static CONTROL_RECORD_TYPE_SCHEMA: Message = m("ControlRecordTypeSchema", 0, 0, 0, NEVER, &[
    f("type", Int16),
]);
pub static DEFAULT_PRINCIPAL_DATA: Message = m("DefaultPrincipalData", 0, 0, 0, 0, &[
    f("type", String), f("name", String), f("tokenAuthenticated", Bool),
]);
pub static END_TXN_MARKER: Message = m("EndTxnMarker", 0, 0, 0, NEVER, &[
    f("coordinatorEpoch", Int32),
]);
pub static KRAFT_VERSION_RECORD: Message = m("KRaftVersionRecord", 0, 0, 0, 0, &[
    f("version", Int16), f("kRaftVersion", Int16),
]);
pub static LEADER_CHANGE_MESSAGE: Message = m("LeaderChangeMessage", 0, 1, 1, 0, &[
    f("version", Int16), f("leaderId", Int32),
    f("voters", Array(&Struct(&[f("voterId", Int32), f("voterDirectoryId", Uuid).from(1)]))),
    f("grantingVoters", Array(&Struct(&[f("voterId", Int32), f("voterDirectoryId", Uuid).from(1)]))),
]);
pub static SNAPSHOT_FOOTER_RECORD: Message = m("SnapshotFooterRecord", 0, 0, 0, 0, &[
    f("version", Int16),
]);
pub static SNAPSHOT_HEADER_RECORD: Message = m("SnapshotHeaderRecord", 0, 0, 0, 0, &[
    f("version", Int16), f("lastContainedLogTimestamp", Int64),
]);
pub static VOTERS_RECORD: Message = m("VotersRecord", 0, 0, 0, 0, &[
    f("version", Int16),
    f("voters", Array(&Struct(&[
        f("voterId", Int32), f("voterDirectoryId", Uuid),
        f("endpoints", Array(&Struct(&[f("name", String), f("host", String), f("port", Uint16)]))),
        f("kRaftVersionFeature", Struct(&[f("minSupportedVersion", Int16), f("maxSupportedVersion", Int16)])),
    ]))),
]);
pub static CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY: Message = m("ConsumerGroupCurrentMemberAssignmentKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE: Message = m("ConsumerGroupCurrentMemberAssignmentValue", 0, 0, 0, 0, &[
    f("memberEpoch", Int32), f("previousMemberEpoch", Int32), f("state", Int8),
    f("assignedPartitions", Array(&Struct(&[
        f("topicId", Uuid), f("partitions", Array(&Int32)), f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("partitionsPendingRevocation", Array(&Struct(&[
        f("topicId", Uuid), f("partitions", Array(&Int32)), f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
]);
pub static CONSUMER_GROUP_MEMBER_METADATA_KEY: Message = m("ConsumerGroupMemberMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static CONSUMER_GROUP_MEMBER_METADATA_VALUE: Message = m("ConsumerGroupMemberMetadataValue", 0, 0, 0, 0, &[
    f("instanceId", String).nullable(0), f("rackId", String).nullable(0), f("clientId", String),
    f("clientHost", String), f("subscribedTopicNames", Array(&String)), f("subscribedTopicRegex", String).nullable(0),
    f("rebalanceTimeoutMs", Int32).default(-1), f("serverAssignor", String).nullable(0),
    f("classicMemberMetadata", Struct(&[
        f("sessionTimeoutMs", Int32),
        f("supportedProtocols", Array(&Struct(&[f("name", String), f("metadata", Bytes)]))),
    ])).nullable(0).tag(0),
]);
pub static CONSUMER_GROUP_METADATA_KEY: Message = m("ConsumerGroupMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static CONSUMER_GROUP_METADATA_VALUE: Message = m("ConsumerGroupMetadataValue", 0, 0, 0, 0, &[
    f("epoch", Int32), f("metadataHash", Int64).tag(0),
]);
pub static CONSUMER_GROUP_PARTITION_METADATA_KEY: Message = m("ConsumerGroupPartitionMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static CONSUMER_GROUP_PARTITION_METADATA_VALUE: Message = m("ConsumerGroupPartitionMetadataValue", 0, 0, 0, 0, &[
    f("topics", Array(&Struct(&[
        f("topicId", Uuid), f("topicName", String), f("numPartitions", Int32),
        f("partitionMetadata", Array(&Struct(&[f("partition", Int32), f("racks", Array(&String))]))),
    ]))),
]);
pub static CONSUMER_GROUP_REGULAR_EXPRESSION_KEY: Message = m("ConsumerGroupRegularExpressionKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("regularExpression", String),
]);
pub static CONSUMER_GROUP_REGULAR_EXPRESSION_VALUE: Message = m("ConsumerGroupRegularExpressionValue", 0, 0, 0, 0, &[
    f("topics", Array(&String)), f("version", Int64), f("timestamp", Int64),
]);
pub static CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY: Message = m("ConsumerGroupTargetAssignmentMemberKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE: Message = m("ConsumerGroupTargetAssignmentMemberValue", 0, 0, 0, 0, &[
    f("topicPartitions", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
]);
pub static CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA_KEY: Message = m("ConsumerGroupTargetAssignmentMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE: Message = m("ConsumerGroupTargetAssignmentMetadataValue", 0, 0, 0, 0, &[
    f("assignmentEpoch", Int32), f("assignmentTimestamp", Int64).tag(0).ignorable(),
]);
pub static GROUP_METADATA_KEY: Message = m("GroupMetadataKey", 0, 0, 0, NEVER, &[
    f("group", String),
]);
pub static GROUP_METADATA_VALUE: Message = m("GroupMetadataValue", 0, 4, 4, 4, &[
    f("protocolType", String), f("generation", Int32), f("protocol", String).nullable(0),
    f("leader", String).nullable(0), f("currentStateTimestamp", Int64).from(2).default(-1).ignorable(),
    f("members", Array(&Struct(&[
        f("memberId", String), f("groupInstanceId", String).from(3).nullable(3).default_null().ignorable(),
        f("clientId", String), f("clientHost", String), f("rebalanceTimeout", Int32).from(1).default(-1).ignorable(),
        f("sessionTimeout", Int32), f("subscription", Bytes), f("assignment", Bytes),
    ]))),
]);
pub static LEGACY_OFFSET_COMMIT_KEY: Message = m("LegacyOffsetCommitKey", 0, 0, 0, NEVER, &[
    f("group", String), f("topic", String), f("partition", Int32),
]);
pub static LEGACY_OFFSET_COMMIT_VALUE: Message = m("LegacyOffsetCommitValue", 0, 0, 0, NEVER, &[
    f("offset", Int64), f("metadata", String), f("commitTimestamp", Int64),
]);
pub static OFFSET_COMMIT_KEY: Message = m("OffsetCommitKey", 0, 0, 0, NEVER, &[
    f("group", String), f("topic", String), f("partition", Int32),
]);
pub static OFFSET_COMMIT_VALUE: Message = m("OffsetCommitValue", 0, 4, 4, 4, &[
    f("offset", Int64), f("leaderEpoch", Int32).from(3).default(-1).ignorable(), f("metadata", String),
    f("commitTimestamp", Int64), f("expireTimestamp", Int64).from(1).to(1).default(-1).ignorable(),
    f("topicId", Uuid).from(4).tag(0).ignorable(),
]);
pub static SHARE_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY: Message = m("ShareGroupCurrentMemberAssignmentKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static SHARE_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE: Message = m("ShareGroupCurrentMemberAssignmentValue", 0, 0, 0, 0, &[
    f("memberEpoch", Int32), f("previousMemberEpoch", Int32), f("state", Int8),
    f("assignedPartitions", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
]);
pub static SHARE_GROUP_MEMBER_METADATA_KEY: Message = m("ShareGroupMemberMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static SHARE_GROUP_MEMBER_METADATA_VALUE: Message = m("ShareGroupMemberMetadataValue", 0, 0, 0, 0, &[
    f("rackId", String).nullable(0), f("clientId", String), f("clientHost", String),
    f("subscribedTopicNames", Array(&String)),
]);
pub static SHARE_GROUP_METADATA_KEY: Message = m("ShareGroupMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static SHARE_GROUP_METADATA_VALUE: Message = m("ShareGroupMetadataValue", 0, 0, 0, 0, &[
    f("epoch", Int32), f("metadataHash", Int64),
]);
pub static SHARE_GROUP_STATE_PARTITION_METADATA_KEY: Message = m("ShareGroupStatePartitionMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static SHARE_GROUP_STATE_PARTITION_METADATA_VALUE: Message = m("ShareGroupStatePartitionMetadataValue", 0, 0, 0, 0, &[
    f("initializingTopics", Array(&Struct(&[
        f("topicId", Uuid), f("topicName", String), f("partitions", Array(&Int32)),
    ]))),
    f("initializedTopics", Array(&Struct(&[
        f("topicId", Uuid), f("topicName", String), f("partitions", Array(&Int32)),
    ]))),
    f("deletingTopics", Array(&Struct(&[f("topicId", Uuid), f("topicName", String)]))),
]);
pub static SHARE_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY: Message = m("ShareGroupTargetAssignmentMemberKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static SHARE_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE: Message = m("ShareGroupTargetAssignmentMemberValue", 0, 0, 0, 0, &[
    f("topicPartitions", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
]);
pub static SHARE_GROUP_TARGET_ASSIGNMENT_METADATA_KEY: Message = m("ShareGroupTargetAssignmentMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static SHARE_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE: Message = m("ShareGroupTargetAssignmentMetadataValue", 0, 0, 0, 0, &[
    f("assignmentEpoch", Int32), f("assignmentTimestamp", Int64).tag(0).ignorable(),
]);
pub static STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY: Message = m("StreamsGroupCurrentMemberAssignmentKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE: Message = m("StreamsGroupCurrentMemberAssignmentValue", 0, 0, 0, 0, &[
    f("memberEpoch", Int32), f("previousMemberEpoch", Int32), f("state", Int8),
    f("activeTasks", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("standbyTasks", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("warmupTasks", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("activeTasksPendingRevocation", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("standbyTasksPendingRevocation", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
    f("warmupTasksPendingRevocation", Array(&Struct(&[
        f("subtopologyId", String), f("partitions", Array(&Int32)),
        f("assignmentEpochs", Array(&Int32)).nullable(0).tag(0),
    ]))),
]);
pub static STREAMS_GROUP_MEMBER_METADATA_KEY: Message = m("StreamsGroupMemberMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static STREAMS_GROUP_MEMBER_METADATA_VALUE: Message = m("StreamsGroupMemberMetadataValue", 0, 0, 0, 0, &[
    f("instanceId", String).nullable(0), f("rackId", String).nullable(0), f("clientId", String),
    f("clientHost", String), f("rebalanceTimeoutMs", Int32).default(-1), f("topologyEpoch", Int32),
    f("processId", String),
    f("userEndpoint", Struct(&[f("host", String), f("port", Uint16)])).nullable(0).default_null(),
    f("clientTags", Array(&Struct(&[f("key", String), f("value", String)]))),
]);
pub static STREAMS_GROUP_METADATA_KEY: Message = m("StreamsGroupMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static STREAMS_GROUP_METADATA_VALUE: Message = m("StreamsGroupMetadataValue", 0, 0, 0, 0, &[
    f("epoch", Int32), f("metadataHash", Int64), f("validatedTopologyEpoch", Int32).tag(0).default(-1),
    f("lastAssignmentConfigs", Array(&Struct(&[f("key", String), f("value", String)]))).nullable(0).tag(1),
    f("storedDescriptionTopologyEpoch", Int32).tag(2).default(-1),
    f("failedDescriptionTopologyEpoch", Int32).tag(3).default(-1),
]);
pub static STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY: Message = m("StreamsGroupTargetAssignmentMemberKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("memberId", String),
]);
pub static STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE: Message = m("StreamsGroupTargetAssignmentMemberValue", 0, 0, 0, 0, &[
    f("activeTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
    f("standbyTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
    f("warmupTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
]);
pub static STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_KEY: Message = m("StreamsGroupTargetAssignmentMetadataKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE: Message = m("StreamsGroupTargetAssignmentMetadataValue", 0, 0, 0, 0, &[
    f("assignmentEpoch", Int32), f("assignmentTimestamp", Int64).tag(0).ignorable(),
]);
pub static STREAMS_GROUP_TOPOLOGY_KEY: Message = m("StreamsGroupTopologyKey", 0, 0, 0, NEVER, &[
    f("groupId", String),
]);
pub static STREAMS_GROUP_TOPOLOGY_VALUE: Message = m("StreamsGroupTopologyValue", 0, 0, 0, 0, &[
    f("epoch", Int32),
    f("subtopologies", Array(&Struct(&[
        f("subtopologyId", String), f("sourceTopics", Array(&String)), f("sourceTopicRegex", Array(&String)),
        f("stateChangelogTopics", Array(&Struct(&[
            f("name", String), f("partitions", Int32), f("replicationFactor", Int16),
            f("topicConfigs", Array(&Struct(&[f("key", String), f("value", String)]))),
        ]))),
        f("repartitionSinkTopics", Array(&String)),
        f("repartitionSourceTopics", Array(&Struct(&[
            f("name", String), f("partitions", Int32), f("replicationFactor", Int16),
            f("topicConfigs", Array(&Struct(&[f("key", String), f("value", String)]))),
        ]))),
        f("copartitionGroups", Array(&Struct(&[
            f("sourceTopics", Array(&Int16)), f("sourceTopicRegex", Array(&Int16)),
            f("repartitionSourceTopics", Array(&Int16)),
        ]))),
    ]))),
]);
pub static TRANSACTION_LOG_KEY: Message = m("TransactionLogKey", 0, 0, 0, NEVER, &[
    f("transactionalId", String),
]);
pub static TRANSACTION_LOG_VALUE: Message = m("TransactionLogValue", 0, 1, 1, 1, &[
    f("producerId", Int64), f("previousProducerId", Int64).from(1).tag(0).default(-1),
    f("nextProducerId", Int64).from(1).tag(1).default(-1), f("producerEpoch", Int16),
    f("nextProducerEpoch", Int16).from(1).tag(3).default(-1), f("transactionTimeoutMs", Int32),
    f("transactionStatus", Int8),
    f("transactionPartitions", Array(&Struct(&[f("topic", String), f("partitionIds", Array(&Int32))]))).nullable(0),
    f("transactionLastUpdateTimestampMs", Int64), f("transactionStartTimestampMs", Int64),
    f("clientTransactionVersion", Int16).from(1).tag(2),
]);
pub static SHARE_SNAPSHOT_KEY: Message = m("ShareSnapshotKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("topicId", Uuid), f("partition", Int32),
]);
pub static SHARE_SNAPSHOT_VALUE: Message = m("ShareSnapshotValue", 0, 0, 0, 0, &[
    f("snapshotEpoch", Int32), f("stateEpoch", Int32), f("leaderEpoch", Int32), f("startOffset", Int64),
    f("deliveryCompleteCount", Int32).tag(0).default(-1), f("createTimestamp", Int64), f("writeTimestamp", Int64),
    f("stateBatches", Array(&Struct(&[
        f("firstOffset", Int64), f("lastOffset", Int64), f("deliveryState", Int8), f("deliveryCount", Int16),
    ]))),
]);
pub static SHARE_UPDATE_KEY: Message = m("ShareUpdateKey", 0, 0, 0, NEVER, &[
    f("groupId", String), f("topicId", Uuid), f("partition", Int32),
]);
pub static SHARE_UPDATE_VALUE: Message = m("ShareUpdateValue", 0, 0, 0, 0, &[
    f("snapshotEpoch", Int32), f("leaderEpoch", Int32), f("startOffset", Int64),
    f("deliveryCompleteCount", Int32).tag(0).default(-1),
    f("stateBatches", Array(&Struct(&[
        f("firstOffset", Int64), f("lastOffset", Int64), f("deliveryState", Int8), f("deliveryCount", Int16),
    ]))),
]);

/// Kind of record, key and value of `__consumer_offsets`.
pub static GROUP_RECORDS: &[(i16, &Message, &Message)] = &[
    (0, &LEGACY_OFFSET_COMMIT_KEY, &LEGACY_OFFSET_COMMIT_VALUE),
    (1, &OFFSET_COMMIT_KEY, &OFFSET_COMMIT_VALUE),
    (2, &GROUP_METADATA_KEY, &GROUP_METADATA_VALUE),
    (3, &CONSUMER_GROUP_METADATA_KEY, &CONSUMER_GROUP_METADATA_VALUE),
    (4, &CONSUMER_GROUP_PARTITION_METADATA_KEY, &CONSUMER_GROUP_PARTITION_METADATA_VALUE),
    (5, &CONSUMER_GROUP_MEMBER_METADATA_KEY, &CONSUMER_GROUP_MEMBER_METADATA_VALUE),
    (6, &CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA_KEY, &CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE),
    (7, &CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY, &CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE),
    (8, &CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY, &CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE),
    (10, &SHARE_GROUP_MEMBER_METADATA_KEY, &SHARE_GROUP_MEMBER_METADATA_VALUE),
    (11, &SHARE_GROUP_METADATA_KEY, &SHARE_GROUP_METADATA_VALUE),
    (12, &SHARE_GROUP_TARGET_ASSIGNMENT_METADATA_KEY, &SHARE_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE),
    (13, &SHARE_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY, &SHARE_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE),
    (14, &SHARE_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY, &SHARE_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE),
    (15, &SHARE_GROUP_STATE_PARTITION_METADATA_KEY, &SHARE_GROUP_STATE_PARTITION_METADATA_VALUE),
    (16, &CONSUMER_GROUP_REGULAR_EXPRESSION_KEY, &CONSUMER_GROUP_REGULAR_EXPRESSION_VALUE),
    (17, &STREAMS_GROUP_METADATA_KEY, &STREAMS_GROUP_METADATA_VALUE),
    (19, &STREAMS_GROUP_MEMBER_METADATA_KEY, &STREAMS_GROUP_MEMBER_METADATA_VALUE),
    (20, &STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_KEY, &STREAMS_GROUP_TARGET_ASSIGNMENT_METADATA_VALUE),
    (21, &STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_KEY, &STREAMS_GROUP_TARGET_ASSIGNMENT_MEMBER_VALUE),
    (22, &STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_KEY, &STREAMS_GROUP_CURRENT_MEMBER_ASSIGNMENT_VALUE),
    (23, &STREAMS_GROUP_TOPOLOGY_KEY, &STREAMS_GROUP_TOPOLOGY_VALUE),
];
