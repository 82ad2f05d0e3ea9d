//! Responses, field by field.
//! Written by compat-tests/oracle/rust_schema.py from the definitions in Apache Kafka 4.4.0. Do not edit.

use super::Kind::*;
use super::{Message, NEVER, f, m};

pub(super) static RESPONSES: [Option<Message>; 95] = [
    Some(m("ProduceResponse", 0, 13, 13, 9, &[
        f("responses", Array(&Struct(&[
            f("name", String).to(12).ignorable(), f("topicId", Uuid).from(13).ignorable(),
            f("partitionResponses", Array(&Struct(&[
                f("index", Int32), f("errorCode", Int16), f("baseOffset", Int64),
                f("logAppendTimeMs", Int64).from(2).default(-1).ignorable(),
                f("logStartOffset", Int64).from(5).default(-1).ignorable(),
                f("recordErrors", Array(&Struct(&[
                    f("batchIndex", Int32).from(8),
                    f("batchIndexErrorMessage", String).from(8).nullable(8).default_null(),
                ]))).from(8).ignorable(),
                f("errorMessage", String).from(8).nullable(8).default_null().ignorable(),
                f("currentLeader", Struct(&[
                    f("leaderId", Int32).from(10).default(-1), f("leaderEpoch", Int32).from(10).default(-1),
                ])).from(10).tag(0),
            ]))),
        ]))),
        f("throttleTimeMs", Int32).from(1).ignorable(),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(10), f("host", String).from(10), f("port", Int32).from(10),
            f("rack", String).from(10).nullable(10).default_null(),
        ]))).from(10).tag(0),
    ]).current_from(3)),
    Some(m("FetchResponse", 0, 18, 18, 12, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16).from(7).ignorable(),
        f("sessionId", Int32).from(7),
        f("responses", Array(&Struct(&[
            f("topic", String).to(12).ignorable(), f("topicId", Uuid).from(13).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("highWatermark", Int64),
                f("lastStableOffset", Int64).from(4).default(-1).ignorable(),
                f("logStartOffset", Int64).from(5).default(-1).ignorable(),
                f("divergingEpoch", Struct(&[
                    f("epoch", Int32).from(12).default(-1), f("endOffset", Int64).from(12).default(-1),
                ])).from(12).tag(0),
                f("currentLeader", Struct(&[
                    f("leaderId", Int32).from(12).default(-1), f("leaderEpoch", Int32).from(12).default(-1),
                ])).from(12).tag(1),
                f("snapshotId", Struct(&[
                    f("endOffset", Int64).default(-1), f("epoch", Int32).default(-1),
                ])).from(12).tag(2),
                f("abortedTransactions", Array(&Struct(&[
                    f("producerId", Int64).from(4), f("firstOffset", Int64).from(4),
                ]))).from(4).nullable(4).ignorable(),
                f("preferredReadReplica", Int32).from(11).default(-1), f("records", Bytes).nullable(0).default_null(),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(16), f("host", String).from(16), f("port", Int32).from(16),
            f("rack", String).from(16).nullable(16).default_null(),
        ]))).from(16).tag(0),
    ]).current_from(4)),
    Some(m("ListOffsetsResponse", 0, 11, 11, 6, &[
        f("throttleTimeMs", Int32).from(2).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("oldStyleOffsets", Array(&Int64)).to(0),
                f("timestamp", Int64).from(1).default(-1), f("offset", Int64).from(1).default(-1),
                f("leaderEpoch", Int32).from(4).default(-1),
            ]))),
        ]))),
    ]).current_from(1)),
    Some(m("MetadataResponse", 0, 13, 13, 9, &[
        f("throttleTimeMs", Int32).from(3).ignorable(),
        f("brokers", Array(&Struct(&[
            f("nodeId", Int32), f("host", String), f("port", Int32),
            f("rack", String).from(1).nullable(1).default_null().ignorable(),
        ]))),
        f("clusterId", String).from(2).nullable(2).default_null().ignorable(),
        f("controllerId", Int32).from(1).default(-1).ignorable(),
        f("topics", Array(&Struct(&[
            f("errorCode", Int16), f("name", String).nullable(12), f("topicId", Uuid).from(10).ignorable(),
            f("isInternal", Bool).from(1).ignorable(),
            f("partitions", Array(&Struct(&[
                f("errorCode", Int16), f("partitionIndex", Int32), f("leaderId", Int32),
                f("leaderEpoch", Int32).from(7).default(-1).ignorable(), f("replicaNodes", Array(&Int32)),
                f("isrNodes", Array(&Int32)), f("offlineReplicas", Array(&Int32)).from(5).ignorable(),
            ]))),
            f("topicAuthorizedOperations", Int32).from(8).default(-2147483648),
        ]))),
        f("clusterAuthorizedOperations", Int32).from(8).to(10).default(-2147483648),
        f("errorCode", Int16).from(13).ignorable(),
    ])),
    None,
    None,
    None,
    None,
    Some(m("OffsetCommitResponse", 0, 10, 10, 8, &[
        f("throttleTimeMs", Int32).from(3).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String).to(9).ignorable(), f("topicId", Uuid).from(10).ignorable(),
            f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
        ]))),
    ]).current_from(2)),
    Some(m("OffsetFetchResponse", 0, 10, 10, 6, &[
        f("throttleTimeMs", Int32).from(3).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String).to(7),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32).to(7), f("committedOffset", Int64).to(7),
                f("committedLeaderEpoch", Int32).from(5).to(7).default(-1).ignorable(),
                f("metadata", String).to(7).nullable(0), f("errorCode", Int16).to(7),
            ]))).to(7),
        ]))).to(7),
        f("errorCode", Int16).from(2).to(7).ignorable(),
        f("groups", Array(&Struct(&[
            f("groupId", String).from(8),
            f("topics", Array(&Struct(&[
                f("name", String).from(8).to(9).ignorable(), f("topicId", Uuid).from(10).ignorable(),
                f("partitions", Array(&Struct(&[
                    f("partitionIndex", Int32).from(8), f("committedOffset", Int64).from(8),
                    f("committedLeaderEpoch", Int32).from(8).default(-1).ignorable(),
                    f("metadata", String).from(8).nullable(8), f("errorCode", Int16).from(8),
                ]))).from(8),
            ]))).from(8),
            f("errorCode", Int16).from(8),
        ]))).from(8),
    ]).current_from(1)),
    Some(m("FindCoordinatorResponse", 0, 6, 6, 3, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16).to(3),
        f("errorMessage", String).from(1).to(3).nullable(1).ignorable(), f("nodeId", Int32).to(3),
        f("host", String).to(3), f("port", Int32).to(3),
        f("coordinators", Array(&Struct(&[
            f("key", String).from(4), f("nodeId", Int32).from(4), f("host", String).from(4), f("port", Int32).from(4),
            f("errorCode", Int16).from(4), f("errorMessage", String).from(4).nullable(4).ignorable(),
        ]))).from(4),
    ])),
    Some(m("JoinGroupResponse", 0, 9, 9, 6, &[
        f("throttleTimeMs", Int32).from(2).ignorable(), f("errorCode", Int16), f("generationId", Int32).default(-1),
        f("protocolType", String).from(7).nullable(7).default_null().ignorable(), f("protocolName", String).nullable(7),
        f("leader", String), f("skipAssignment", Bool).from(9), f("memberId", String),
        f("members", Array(&Struct(&[
            f("memberId", String), f("groupInstanceId", String).from(5).nullable(5).default_null().ignorable(),
            f("metadata", Bytes),
        ]))),
    ])),
    Some(m("HeartbeatResponse", 0, 4, 4, 4, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16),
    ])),
    Some(m("LeaveGroupResponse", 0, 5, 5, 4, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16),
        f("members", Array(&Struct(&[
            f("memberId", String).from(3), f("groupInstanceId", String).from(3).nullable(3),
            f("errorCode", Int16).from(3),
        ]))).from(3),
    ])),
    Some(m("SyncGroupResponse", 0, 5, 5, 4, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16),
        f("protocolType", String).from(5).nullable(5).default_null().ignorable(),
        f("protocolName", String).from(5).nullable(5).default_null().ignorable(), f("assignment", Bytes),
    ])),
    Some(m("DescribeGroupsResponse", 0, 6, 6, 5, &[
        f("throttleTimeMs", Int32).from(1).ignorable(),
        f("groups", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).from(6).nullable(6).default_null(), f("groupId", String),
            f("groupState", String), f("protocolType", String), f("protocolData", String),
            f("members", Array(&Struct(&[
                f("memberId", String), f("groupInstanceId", String).from(4).nullable(4).default_null().ignorable(),
                f("clientId", String), f("clientHost", String), f("memberMetadata", Bytes),
                f("memberAssignment", Bytes),
            ]))),
            f("authorizedOperations", Int32).from(3).default(-2147483648),
        ]))),
    ])),
    Some(m("ListGroupsResponse", 0, 5, 5, 3, &[
        f("throttleTimeMs", Int32).from(1).ignorable(), f("errorCode", Int16),
        f("groups", Array(&Struct(&[
            f("groupId", String), f("protocolType", String), f("groupState", String).from(4).ignorable(),
            f("groupType", String).from(5).ignorable(),
        ]))),
    ])),
    Some(m("SaslHandshakeResponse", 0, 1, 1, NEVER, &[
        f("errorCode", Int16), f("mechanisms", Array(&String)),
    ])),
    Some(m("ApiVersionsResponse", 0, 5, 5, 3, &[
        f("errorCode", Int16),
        f("apiKeys", Array(&Struct(&[f("apiKey", Int16), f("minVersion", Int16), f("maxVersion", Int16)]))),
        f("throttleTimeMs", Int32).from(1).ignorable(),
        f("supportedFeatures", Array(&Struct(&[
            f("name", String).from(3), f("minVersion", Int16).from(3), f("maxVersion", Int16).from(3),
        ]))).from(3).tag(0).ignorable(),
        f("finalizedFeaturesEpoch", Int64).from(3).tag(1).default(-1).ignorable(),
        f("finalizedFeatures", Array(&Struct(&[
            f("name", String).from(3), f("maxVersionLevel", Int16).from(3), f("minVersionLevel", Int16).from(3),
        ]))).from(3).tag(2).ignorable(),
        f("zkMigrationReady", Bool).from(3).tag(3).ignorable(),
    ])),
    Some(m("CreateTopicsResponse", 0, 7, 7, 5, &[
        f("throttleTimeMs", Int32).from(2).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String), f("topicId", Uuid).from(7).ignorable(), f("errorCode", Int16),
            f("errorMessage", String).from(1).nullable(1).ignorable(),
            f("topicConfigErrorCode", Int16).from(5).tag(0).ignorable(),
            f("numPartitions", Int32).from(5).default(-1).ignorable(),
            f("replicationFactor", Int16).from(5).default(-1).ignorable(),
            f("configs", Array(&Struct(&[
                f("name", String).from(5), f("value", String).from(5).nullable(5), f("readOnly", Bool).from(5),
                f("configSource", Int8).from(5).default(-1).ignorable(), f("isSensitive", Bool).from(5),
            ]))).from(5).nullable(5).ignorable(),
        ]))),
    ]).current_from(2)),
    Some(m("DeleteTopicsResponse", 0, 6, 6, 4, &[
        f("throttleTimeMs", Int32).from(1).ignorable(),
        f("responses", Array(&Struct(&[
            f("name", String).nullable(6), f("topicId", Uuid).from(6).ignorable(), f("errorCode", Int16),
            f("errorMessage", String).from(5).nullable(5).default_null().ignorable(),
        ]))),
    ]).current_from(1)),
    Some(m("DeleteRecordsResponse", 0, 2, 2, 2, &[
        f("throttleTimeMs", Int32),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("lowWatermark", Int64), f("errorCode", Int16),
            ]))),
        ]))),
    ])),
    Some(m("InitProducerIdResponse", 0, 6, 6, 2, &[
        f("throttleTimeMs", Int32).ignorable(), f("errorCode", Int16), f("producerId", Int64).default(-1),
        f("producerEpoch", Int16), f("ongoingTxnProducerId", Int64).from(6).default(-1),
        f("ongoingTxnProducerEpoch", Int16).from(6).default(-1),
    ])),
    Some(m("OffsetForLeaderEpochResponse", 0, 4, 4, 4, &[
        f("throttleTimeMs", Int32).from(2).ignorable(),
        f("topics", Array(&Struct(&[
            f("topic", String),
            f("partitions", Array(&Struct(&[
                f("errorCode", Int16), f("partition", Int32), f("leaderEpoch", Int32).from(1).default(-1).ignorable(),
                f("endOffset", Int64).default(-1),
            ]))),
        ]))),
    ]).current_from(2)),
    Some(m("AddPartitionsToTxnResponse", 0, 5, 5, 3, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16).from(4).ignorable(),
        f("resultsByTransaction", Array(&Struct(&[
            f("transactionalId", String).from(4),
            f("topicResults", Array(&Struct(&[
                f("name", String),
                f("resultsByPartition", Array(&Struct(&[f("partitionIndex", Int32), f("partitionErrorCode", Int16)]))),
            ]))).from(4),
        ]))).from(4),
        f("resultsByTopicV3AndBelow", Array(&Struct(&[
            f("name", String),
            f("resultsByPartition", Array(&Struct(&[f("partitionIndex", Int32), f("partitionErrorCode", Int16)]))),
        ]))).to(3),
    ])),
    Some(m("AddOffsetsToTxnResponse", 0, 4, 4, 3, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
    ])),
    Some(m("EndTxnResponse", 0, 5, 5, 3, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("producerId", Int64).from(5).default(-1).ignorable(),
        f("producerEpoch", Int16).from(5).default(-1).ignorable(),
    ])),
    Some(m("WriteTxnMarkersResponse", 1, 2, 2, 1, &[
        f("markers", Array(&Struct(&[
            f("producerId", Int64),
            f("topics", Array(&Struct(&[
                f("name", String),
                f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
            ]))),
        ]))),
    ])),
    Some(m("TxnOffsetCommitResponse", 0, 6, 6, 3, &[
        f("throttleTimeMs", Int32),
        f("topics", Array(&Struct(&[
            f("name", String).to(5).ignorable(), f("topicId", Uuid).from(6).ignorable(),
            f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
        ]))),
    ])),
    Some(m("DescribeAclsResponse", 0, 3, 3, 2, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("resources", Array(&Struct(&[
            f("resourceType", Int8), f("resourceName", String), f("patternType", Int8).from(1).default(3),
            f("acls", Array(&Struct(&[
                f("principal", String), f("host", String), f("operation", Int8), f("permissionType", Int8),
            ]))),
        ]))),
    ]).current_from(1)),
    Some(m("CreateAclsResponse", 0, 3, 3, 2, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[f("errorCode", Int16), f("errorMessage", String).nullable(0)]))),
    ]).current_from(1)),
    Some(m("DeleteAclsResponse", 0, 3, 3, 2, &[
        f("throttleTimeMs", Int32),
        f("filterResults", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0),
            f("matchingAcls", Array(&Struct(&[
                f("errorCode", Int16), f("errorMessage", String).nullable(0), f("resourceType", Int8),
                f("resourceName", String), f("patternType", Int8).from(1).default(3), f("principal", String),
                f("host", String), f("operation", Int8), f("permissionType", Int8),
            ]))),
        ]))),
    ]).current_from(1)),
    Some(m("DescribeConfigsResponse", 0, 4, 4, 4, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0), f("resourceType", Int8),
            f("resourceName", String),
            f("configs", Array(&Struct(&[
                f("name", String), f("value", String).nullable(0), f("readOnly", Bool), f("isDefault", Bool).to(0),
                f("configSource", Int8).from(1).default(-1).ignorable(), f("isSensitive", Bool),
                f("synonyms", Array(&Struct(&[
                    f("name", String).from(1), f("value", String).from(1).nullable(1), f("source", Int8).from(1),
                ]))).from(1).ignorable(),
                f("configType", Int8).from(3).ignorable(), f("documentation", String).from(3).nullable(3).ignorable(),
            ]))),
        ]))),
    ]).current_from(1)),
    Some(m("AlterConfigsResponse", 0, 2, 2, 2, &[
        f("throttleTimeMs", Int32),
        f("responses", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0), f("resourceType", Int8),
            f("resourceName", String),
        ]))),
    ])),
    Some(m("AlterReplicaLogDirsResponse", 0, 2, 2, 2, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
        ]))),
    ]).current_from(1)),
    Some(m("DescribeLogDirsResponse", 0, 5, 5, 2, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16).from(3).ignorable(),
        f("results", Array(&Struct(&[
            f("errorCode", Int16), f("logDir", String),
            f("topics", Array(&Struct(&[
                f("name", String),
                f("partitions", Array(&Struct(&[
                    f("partitionIndex", Int32), f("partitionSize", Int64), f("offsetLag", Int64),
                    f("isFutureKey", Bool),
                ]))),
            ]))),
            f("totalBytes", Int64).from(4).default(-1).ignorable(),
            f("usableBytes", Int64).from(4).default(-1).ignorable(), f("isCordoned", Bool).from(5).ignorable(),
        ]))),
    ]).current_from(1)),
    Some(m("SaslAuthenticateResponse", 0, 2, 2, 2, &[
        f("errorCode", Int16), f("errorMessage", String).nullable(0), f("authBytes", Bytes),
        f("sessionLifetimeMs", Int64).from(1).ignorable(),
    ])),
    Some(m("CreatePartitionsResponse", 0, 3, 3, 2, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[
            f("name", String), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        ]))),
    ])),
    Some(m("CreateDelegationTokenResponse", 0, 3, 3, 2, &[
        f("errorCode", Int16), f("principalType", String), f("principalName", String),
        f("tokenRequesterPrincipalType", String).from(3), f("tokenRequesterPrincipalName", String).from(3),
        f("issueTimestampMs", Int64), f("expiryTimestampMs", Int64), f("maxTimestampMs", Int64), f("tokenId", String),
        f("hmac", Bytes), f("throttleTimeMs", Int32),
    ]).current_from(1)),
    Some(m("RenewDelegationTokenResponse", 0, 2, 2, 2, &[
        f("errorCode", Int16), f("expiryTimestampMs", Int64), f("throttleTimeMs", Int32),
    ]).current_from(1)),
    Some(m("ExpireDelegationTokenResponse", 0, 2, 2, 2, &[
        f("errorCode", Int16), f("expiryTimestampMs", Int64), f("throttleTimeMs", Int32),
    ]).current_from(1)),
    Some(m("DescribeDelegationTokenResponse", 0, 3, 3, 2, &[
        f("errorCode", Int16),
        f("tokens", Array(&Struct(&[
            f("principalType", String), f("principalName", String), f("tokenRequesterPrincipalType", String).from(3),
            f("tokenRequesterPrincipalName", String).from(3), f("issueTimestamp", Int64), f("expiryTimestamp", Int64),
            f("maxTimestamp", Int64), f("tokenId", String), f("hmac", Bytes),
            f("renewers", Array(&Struct(&[f("principalType", String), f("principalName", String)]))),
        ]))),
        f("throttleTimeMs", Int32),
    ]).current_from(1)),
    Some(m("DeleteGroupsResponse", 0, 3, 3, 2, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[
            f("groupId", String), f("errorCode", Int16),
            f("errorMessage", String).from(3).nullable(3).default_null().ignorable(),
        ]))),
    ])),
    Some(m("ElectLeadersResponse", 0, 2, 2, 2, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16).from(1),
        f("replicaElectionResults", Array(&Struct(&[
            f("topic", String),
            f("partitionResult", Array(&Struct(&[
                f("partitionId", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
            ]))),
        ]))),
    ])),
    Some(m("IncrementalAlterConfigsResponse", 0, 1, 1, 1, &[
        f("throttleTimeMs", Int32),
        f("responses", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0), f("resourceType", Int8),
            f("resourceName", String),
        ]))),
    ])),
    Some(m("AlterPartitionReassignmentsResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("allowReplicationFactorChange", Bool).from(1).default(1).ignorable(),
        f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("responses", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
            ]))),
        ]))),
    ])),
    Some(m("ListPartitionReassignmentsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("replicas", Array(&Int32)), f("addingReplicas", Array(&Int32)),
                f("removingReplicas", Array(&Int32)),
            ]))),
        ]))),
    ])),
    Some(m("OffsetDeleteResponse", 0, 0, 0, NEVER, &[
        f("errorCode", Int16), f("throttleTimeMs", Int32).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String), f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
        ]))),
    ])),
    Some(m("DescribeClientQuotasResponse", 0, 1, 1, 1, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("entries", Array(&Struct(&[
            f("entity", Array(&Struct(&[f("entityType", String), f("entityName", String).nullable(0)]))),
            f("values", Array(&Struct(&[f("key", String), f("value", Float64)]))),
        ]))).nullable(0),
    ])),
    Some(m("AlterClientQuotasResponse", 0, 1, 1, 1, &[
        f("throttleTimeMs", Int32),
        f("entries", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0),
            f("entity", Array(&Struct(&[f("entityType", String), f("entityName", String).nullable(0)]))),
        ]))),
    ])),
    Some(m("DescribeUserScramCredentialsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("results", Array(&Struct(&[
            f("user", String), f("errorCode", Int16), f("errorMessage", String).nullable(0),
            f("credentialInfos", Array(&Struct(&[f("mechanism", Int8), f("iterations", Int32)]))),
        ]))),
    ])),
    Some(m("AlterUserScramCredentialsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32),
        f("results", Array(&Struct(&[
            f("user", String), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        ]))),
    ])),
    Some(m("VoteResponse", 0, 2, 2, 0, &[
        f("errorCode", Int16),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("leaderId", Int32), f("leaderEpoch", Int32),
                f("voteGranted", Bool),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).tag(0),
    ])),
    Some(m("BeginQuorumEpochResponse", 0, 1, 1, 1, &[
        f("errorCode", Int16),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("leaderId", Int32), f("leaderEpoch", Int32),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).tag(0),
    ])),
    Some(m("EndQuorumEpochResponse", 0, 1, 1, 1, &[
        f("errorCode", Int16),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("leaderId", Int32), f("leaderEpoch", Int32),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).tag(0),
    ])),
    Some(m("DescribeQuorumResponse", 0, 2, 2, 0, &[
        f("errorCode", Int16), f("errorMessage", String).from(2).nullable(2).ignorable(),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16),
                f("errorMessage", String).from(2).nullable(2).ignorable(), f("leaderId", Int32),
                f("leaderEpoch", Int32), f("highWatermark", Int64),
                f("currentVoters", Array(&Struct(&[
                    f("replicaId", Int32), f("replicaDirectoryId", Uuid).from(2), f("logEndOffset", Int64),
                    f("lastFetchTimestamp", Int64).from(1).default(-1).ignorable(),
                    f("lastCaughtUpTimestamp", Int64).from(1).default(-1).ignorable(),
                ]))),
                f("observers", Array(&Struct(&[
                    f("replicaId", Int32), f("replicaDirectoryId", Uuid).from(2), f("logEndOffset", Int64),
                    f("lastFetchTimestamp", Int64).from(1).default(-1).ignorable(),
                    f("lastCaughtUpTimestamp", Int64).from(1).default(-1).ignorable(),
                ]))),
            ]))),
        ]))),
        f("nodes", Array(&Struct(&[
            f("nodeId", Int32).from(2),
            f("listeners", Array(&Struct(&[
                f("name", String).from(2), f("host", String).from(2), f("port", Uint16).from(2),
            ]))).from(2),
        ]))).from(2),
    ])),
    Some(m("AlterPartitionResponse", 2, 3, 3, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("leaderId", Int32), f("leaderEpoch", Int32),
                f("isr", Array(&Int32)), f("leaderRecoveryState", Int8).ignorable(), f("partitionEpoch", Int32),
            ]))),
        ]))),
    ])),
    Some(m("UpdateFeaturesResponse", 0, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        f("results", Array(&Struct(&[
            f("feature", String), f("errorCode", Int16), f("errorMessage", String).nullable(0),
        ]))).to(1).ignorable(),
    ])),
    Some(m("EnvelopeResponse", 0, 0, 0, 0, &[
        f("responseData", Bytes).nullable(0).default_null(), f("errorCode", Int16),
    ])),
    Some(m("FetchSnapshotResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32).ignorable(), f("errorCode", Int16),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("index", Int32), f("errorCode", Int16),
                f("snapshotId", Struct(&[f("endOffset", Int64), f("epoch", Int32)])),
                f("currentLeader", Struct(&[f("leaderId", Int32), f("leaderEpoch", Int32)])).tag(0), f("size", Int64),
                f("position", Int64), f("unalignedRecords", Bytes).default_null(),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).tag(0),
    ])),
    Some(m("DescribeClusterResponse", 0, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        f("endpointType", Int8).from(1).default(1), f("clusterId", String), f("controllerId", Int32).default(-1),
        f("brokers", Array(&Struct(&[
            f("brokerId", Int32), f("host", String), f("port", Int32), f("rack", String).nullable(0).default_null(),
            f("isFenced", Bool).from(2),
        ]))),
        f("clusterAuthorizedOperations", Int32).default(-2147483648),
    ])),
    Some(m("DescribeProducersResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
                f("activeProducers", Array(&Struct(&[
                    f("producerId", Int64), f("producerEpoch", Int32), f("lastSequence", Int32).default(-1),
                    f("lastTimestamp", Int64).default(-1), f("coordinatorEpoch", Int32),
                    f("currentTxnStartOffset", Int64).default(-1),
                ]))),
            ]))),
        ]))),
    ])),
    Some(m("BrokerRegistrationResponse", 0, 4, 4, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("brokerEpoch", Int64).default(-1),
    ])),
    Some(m("BrokerHeartbeatResponse", 0, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("isCaughtUp", Bool), f("isFenced", Bool).default(1),
        f("shouldShutDown", Bool),
    ])),
    Some(m("UnregisterBrokerResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
    ])),
    Some(m("DescribeTransactionsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32),
        f("transactionStates", Array(&Struct(&[
            f("errorCode", Int16), f("transactionalId", String), f("transactionState", String),
            f("transactionTimeoutMs", Int32), f("transactionStartTimeMs", Int64), f("producerId", Int64),
            f("producerEpoch", Int16),
            f("topics", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))),
        ]))),
    ])),
    Some(m("ListTransactionsResponse", 0, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("unknownStateFilters", Array(&String)),
        f("transactionStates", Array(&Struct(&[
            f("transactionalId", String), f("producerId", Int64), f("transactionState", String),
        ]))),
    ])),
    Some(m("AllocateProducerIdsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("producerIdStart", Int64), f("producerIdLen", Int32),
    ])),
    Some(m("ConsumerGroupHeartbeatResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        f("memberId", String).nullable(0).default_null(), f("memberEpoch", Int32), f("heartbeatIntervalMs", Int32),
        f("assignment", Struct(&[
            f("topicPartitions", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
        ])).nullable(0).default_null(),
    ])),
    Some(m("ConsumerGroupDescribeResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32),
        f("groups", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(), f("groupId", String),
            f("groupState", String), f("groupEpoch", Int32), f("assignmentEpoch", Int32), f("assignorName", String),
            f("members", Array(&Struct(&[
                f("memberId", String), f("instanceId", String).nullable(0).default_null(),
                f("rackId", String).nullable(0).default_null(), f("memberEpoch", Int32), f("clientId", String),
                f("clientHost", String), f("subscribedTopicNames", Array(&String)),
                f("subscribedTopicRegex", String).nullable(0).default_null(),
                f("assignment", Struct(&[
                    f("topicPartitions", Array(&Struct(&[
                        f("topicId", Uuid), f("topicName", String), f("partitions", Array(&Int32)),
                    ]))),
                ])),
                f("targetAssignment", Struct(&[
                    f("topicPartitions", Array(&Struct(&[
                        f("topicId", Uuid), f("topicName", String), f("partitions", Array(&Int32)),
                    ]))),
                ])),
                f("memberType", Int8).from(1).default(-1).ignorable(),
            ]))),
            f("authorizedOperations", Int32).default(-2147483648),
        ]))),
    ])),
    Some(m("ControllerRegistrationResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
    ])),
    Some(m("GetTelemetrySubscriptionsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("clientInstanceId", Uuid), f("subscriptionId", Int32),
        f("acceptedCompressionTypes", Array(&Int8)), f("pushIntervalMs", Int32), f("telemetryMaxBytes", Int32),
        f("deltaTemporality", Bool), f("requestedMetrics", Array(&String)),
    ])),
    Some(m("PushTelemetryResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
    ])),
    Some(m("AssignReplicasToDirsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
        f("directories", Array(&Struct(&[
            f("id", Uuid),
            f("topics", Array(&Struct(&[
                f("topicId", Uuid),
                f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("errorCode", Int16)]))),
            ]))),
        ]))),
    ])),
    Some(m("ListConfigResourcesResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
        f("configResources", Array(&Struct(&[
            f("resourceName", String), f("resourceType", Int8).from(1).default(16).ignorable(),
        ]))),
    ])),
    Some(m("DescribeTopicPartitionsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32).ignorable(),
        f("topics", Array(&Struct(&[
            f("errorCode", Int16), f("name", String).nullable(0), f("topicId", Uuid).ignorable(),
            f("isInternal", Bool).ignorable(),
            f("partitions", Array(&Struct(&[
                f("errorCode", Int16), f("partitionIndex", Int32), f("leaderId", Int32),
                f("leaderEpoch", Int32).default(-1).ignorable(), f("replicaNodes", Array(&Int32)),
                f("isrNodes", Array(&Int32)), f("eligibleLeaderReplicas", Array(&Int32)).nullable(0).default_null(),
                f("lastKnownElr", Array(&Int32)).nullable(0).default_null(),
                f("offlineReplicas", Array(&Int32)).ignorable(),
            ]))),
            f("topicAuthorizedOperations", Int32).default(-2147483648),
        ]))),
        f("nextCursor", Struct(&[f("topicName", String), f("partitionIndex", Int32)])).nullable(0).default_null(),
    ])),
    Some(m("ShareGroupHeartbeatResponse", 1, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(),
        f("memberId", String).nullable(1).default_null(), f("memberEpoch", Int32), f("heartbeatIntervalMs", Int32),
        f("assignment", Struct(&[
            f("topicPartitions", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
        ])).nullable(1).default_null(),
    ])),
    Some(m("ShareGroupDescribeResponse", 1, 1, 1, 0, &[
        f("throttleTimeMs", Int32),
        f("groups", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(), f("groupId", String),
            f("groupState", String), f("groupEpoch", Int32), f("assignmentEpoch", Int32), f("assignorName", String),
            f("members", Array(&Struct(&[
                f("memberId", String), f("rackId", String).nullable(1).default_null(), f("memberEpoch", Int32),
                f("clientId", String), f("clientHost", String), f("subscribedTopicNames", Array(&String)),
                f("assignment", Struct(&[
                    f("topicPartitions", Array(&Struct(&[
                        f("topicId", Uuid), f("topicName", String), f("partitions", Array(&Int32)),
                    ]))),
                ])),
            ]))),
            f("authorizedOperations", Int32).default(-2147483648),
        ]))),
    ])),
    Some(m("ShareFetchResponse", 1, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(),
        f("acquisitionLockTimeoutMs", Int32),
        f("responses", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(),
                f("acknowledgeErrorCode", Int16), f("acknowledgeErrorMessage", String).nullable(1).default_null(),
                f("currentLeader", Struct(&[f("leaderId", Int32), f("leaderEpoch", Int32)])),
                f("records", Bytes).default_null(),
                f("acquiredRecords", Array(&Struct(&[
                    f("firstOffset", Int64), f("lastOffset", Int64), f("deliveryCount", Int16),
                ]))),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32), f("host", String), f("port", Int32), f("rack", String).nullable(1).default_null(),
        ]))),
    ])),
    Some(m("ShareAcknowledgeResponse", 1, 2, 2, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(),
        f("acquisitionLockTimeoutMs", Int32).from(2).ignorable(),
        f("responses", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(1).default_null(),
                f("currentLeader", Struct(&[f("leaderId", Int32), f("leaderEpoch", Int32)])),
            ]))),
        ]))),
        f("nodeEndpoints", Array(&Struct(&[
            f("nodeId", Int32), f("host", String), f("port", Int32), f("rack", String).nullable(1).default_null(),
        ]))),
    ])),
    Some(m("AddRaftVoterResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).ignorable(),
    ])),
    Some(m("RemoveRaftVoterResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).ignorable(),
    ])),
    Some(m("UpdateRaftVoterResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16),
        f("currentLeader", Struct(&[
            f("leaderId", Int32).default(-1), f("leaderEpoch", Int32).default(-1), f("host", String), f("port", Int32),
        ])).tag(0),
    ])),
    Some(m("InitializeShareGroupStateResponse", 0, 0, 0, 0, &[
        f("results", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
            ]))),
        ]))),
    ])),
    Some(m("ReadShareGroupStateResponse", 0, 0, 0, 0, &[
        f("results", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
                f("stateEpoch", Int32), f("startOffset", Int64),
                f("stateBatches", Array(&Struct(&[
                    f("firstOffset", Int64), f("lastOffset", Int64), f("deliveryState", Int8),
                    f("deliveryCount", Int16),
                ]))),
                f("createdMs", Int64).tag(63),
            ]))),
        ]))),
    ])),
    Some(m("WriteShareGroupStateResponse", 0, 1, 1, 0, &[
        f("results", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
            ]))),
        ]))),
    ])),
    Some(m("DeleteShareGroupStateResponse", 0, 0, 0, 0, &[
        f("results", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
            ]))),
        ]))),
    ])),
    Some(m("ReadShareGroupStateSummaryResponse", 0, 1, 1, 0, &[
        f("results", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
                f("stateEpoch", Int32), f("leaderEpoch", Int32), f("startOffset", Int64),
                f("deliveryCompleteCount", Int32).from(1).default(-1).ignorable(),
            ]))),
        ]))),
    ])),
    Some(m("StreamsGroupHeartbeatResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        f("memberId", String), f("memberEpoch", Int32), f("heartbeatIntervalMs", Int32),
        f("acceptableRecoveryLagLegacy", Int32).to(0), f("taskOffsetIntervalMs", Int32),
        f("acceptableRecoveryLag", Int64).from(1).default(-1).ignorable(),
        f("status", Array(&Struct(&[f("statusCode", Int8), f("statusDetail", String)]))).nullable(0),
        f("activeTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("standbyTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("warmupTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("topologyDescriptionRequired", Bool).from(1), f("endpointInformationEpoch", Int32),
        f("partitionsByUserEndpoint", Array(&Struct(&[
            f("userEndpoint", Struct(&[f("host", String), f("port", Uint16)])),
            f("activePartitions", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))),
            f("standbyPartitions", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))),
        ]))).nullable(0).default_null(),
    ])),
    Some(m("StreamsGroupDescribeResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32),
        f("groups", Array(&Struct(&[
            f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(), f("groupId", String),
            f("groupState", String), f("groupEpoch", Int32), f("assignmentEpoch", Int32),
            f("topology", Struct(&[
                f("epoch", Int32),
                f("subtopologies", Array(&Struct(&[
                    f("subtopologyId", String), f("sourceTopics", Array(&String)),
                    f("repartitionSinkTopics", Array(&String)),
                    f("stateChangelogTopics", Array(&Struct(&[
                        f("name", String), f("partitions", Int32), f("replicationFactor", Int16),
                        f("topicConfigs", Array(&Struct(&[f("key", String), f("value", String)]))),
                    ]))),
                    f("repartitionSourceTopics", Array(&Struct(&[
                        f("name", String), f("partitions", Int32), f("replicationFactor", Int16),
                        f("topicConfigs", Array(&Struct(&[f("key", String), f("value", String)]))),
                    ]))),
                ]))).nullable(0).default_null(),
            ])).nullable(0).default_null(),
            f("members", Array(&Struct(&[
                f("memberId", String), f("memberEpoch", Int32), f("instanceId", String).nullable(0).default_null(),
                f("rackId", String).nullable(0).default_null(), f("clientId", String), f("clientHost", String),
                f("topologyEpoch", Int32), f("processId", String),
                f("userEndpoint", Struct(&[f("host", String), f("port", Uint16)])).nullable(0).default_null(),
                f("clientTags", Array(&Struct(&[f("key", String), f("value", String)]))),
                f("taskOffsets", Array(&Struct(&[
                    f("subtopologyId", String), f("partition", Int32), f("offset", Int64),
                ]))),
                f("taskEndOffsets", Array(&Struct(&[
                    f("subtopologyId", String), f("partition", Int32), f("offset", Int64),
                ]))),
                f("assignment", Struct(&[
                    f("activeTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                    f("standbyTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                    f("warmupTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                ])),
                f("targetAssignment", Struct(&[
                    f("activeTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                    f("standbyTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                    f("warmupTasks", Array(&Struct(&[f("subtopologyId", String), f("partitions", Array(&Int32))]))),
                ])),
                f("isClassic", Bool),
            ]))),
            f("authorizedOperations", Int32).default(-2147483648),
            f("topologyDescription", Struct(&[
                f("subtopologies", Array(&Struct(&[
                    f("subtopologyId", String).from(1),
                    f("nodes", Array(&Struct(&[
                        f("name", String).from(1), f("nodeType", Int8).from(1),
                        f("sourceTopics", Array(&String)).from(1),
                        f("sinkTopic", String).from(1).nullable(1).default_null(), f("stores", Array(&String)).from(1),
                        f("successors", Array(&String)).from(1),
                    ]))).from(1),
                ]))).from(1),
                f("globalStores", Array(&Struct(&[
                    f("source", Struct(&[
                        f("name", String).from(1), f("nodeType", Int8).from(1),
                        f("sourceTopics", Array(&String)).from(1),
                        f("sinkTopic", String).from(1).nullable(1).default_null(), f("stores", Array(&String)).from(1),
                        f("successors", Array(&String)).from(1),
                    ])).from(1),
                    f("processor", Struct(&[
                        f("name", String).from(1), f("nodeType", Int8).from(1),
                        f("sourceTopics", Array(&String)).from(1),
                        f("sinkTopic", String).from(1).nullable(1).default_null(), f("stores", Array(&String)).from(1),
                        f("successors", Array(&String)).from(1),
                    ])).from(1),
                ]))).from(1),
            ])).from(1).nullable(1).default_null(),
            f("topologyDescriptionStatus", Int8).from(1),
            f("assignorName", String).from(1).nullable(1).default_null().ignorable(),
        ]))),
    ])),
    Some(m("DescribeShareGroupOffsetsResponse", 0, 1, 1, 0, &[
        f("throttleTimeMs", Int32),
        f("groups", Array(&Struct(&[
            f("groupId", String),
            f("topics", Array(&Struct(&[
                f("topicName", String), f("topicId", Uuid),
                f("partitions", Array(&Struct(&[
                    f("partitionIndex", Int32), f("startOffset", Int64), f("leaderEpoch", Int32),
                    f("lag", Int64).from(1).default(-1).ignorable(), f("errorCode", Int16),
                    f("errorMessage", String).nullable(0).default_null(),
                ]))),
            ]))),
            f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        ]))),
    ])),
    Some(m("AlterShareGroupOffsetsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        f("responses", Array(&Struct(&[
            f("topicName", String), f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
            ]))),
        ]))),
    ])),
    Some(m("DeleteShareGroupOffsetsResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
        f("responses", Array(&Struct(&[
            f("topicName", String), f("topicId", Uuid), f("errorCode", Int16),
            f("errorMessage", String).nullable(0).default_null(),
        ]))),
    ])),
    Some(m("StreamsGroupTopologyDescriptionUpdateResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0).default_null(),
    ])),
    Some(m("UnregisterControllerResponse", 0, 0, 0, 0, &[
        f("throttleTimeMs", Int32), f("errorCode", Int16), f("errorMessage", String).nullable(0),
    ])),
];
