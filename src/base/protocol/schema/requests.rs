//! Requests, field by field.
//! Written by compat-tests/oracle/rust_schema.py from the definitions in Apache Kafka 4.4.0. Do not edit.

use super::Kind::*;
use super::{Message, NEVER, f, m};

pub(super) static REQUESTS: [Option<Message>; 95] = [
    Some(m("ProduceRequest", 0, 13, 13, 9, &[
        f("transactionalId", String).from(3).nullable(3).default_null(), f("acks", Int16), f("timeoutMs", Int32),
        f("topicData", Array(&Struct(&[
            f("name", String).to(12).ignorable(), f("topicId", Uuid).from(13).ignorable(),
            f("partitionData", Array(&Struct(&[f("index", Int32), f("records", Bytes).nullable(0).default_null()]))),
        ]))),
    ]).current_from(3)),
    Some(m("FetchRequest", 0, 18, 18, 12, &[
        f("clusterId", String).from(12).nullable(12).tag(0).default_null().ignorable(),
        f("replicaId", Int32).to(14).default(-1),
        f("replicaState", Struct(&[
            f("replicaId", Int32).from(15).default(-1), f("replicaEpoch", Int64).from(15).default(-1),
        ])).from(15).tag(1),
        f("maxWaitMs", Int32), f("minBytes", Int32), f("maxBytes", Int32).from(3).default(2147483647).ignorable(),
        f("isolationLevel", Int8).from(4).ignorable(), f("sessionId", Int32).from(7).ignorable(),
        f("sessionEpoch", Int32).from(7).default(-1).ignorable(),
        f("topics", Array(&Struct(&[
            f("topic", String).to(12).ignorable(), f("topicId", Uuid).from(13).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("currentLeaderEpoch", Int32).from(9).default(-1).ignorable(),
                f("fetchOffset", Int64), f("lastFetchedEpoch", Int32).from(12).default(-1),
                f("logStartOffset", Int64).from(5).default(-1).ignorable(), f("partitionMaxBytes", Int32),
                f("replicaDirectoryId", Uuid).from(17).tag(0).ignorable(),
                f("highWatermark", Int64).from(18).tag(1).default(9223372036854775807).ignorable(),
            ]))),
        ]))),
        f("forgottenTopicsData", Array(&Struct(&[
            f("topic", String).from(7).to(12).ignorable(), f("topicId", Uuid).from(13).ignorable(),
            f("partitions", Array(&Int32)).from(7),
        ]))).from(7),
        f("rackId", String).from(11).ignorable(),
    ]).current_from(4)),
    Some(m("ListOffsetsRequest", 0, 11, 11, 6, &[
        f("replicaId", Int32), f("isolationLevel", Int8).from(2),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("currentLeaderEpoch", Int32).from(4).default(-1).ignorable(),
                f("timestamp", Int64), f("maxNumOffsets", Int32).to(0).default(1),
            ]))),
        ]))),
        f("timeoutMs", Int32).from(10).ignorable(),
    ]).current_from(1)),
    Some(m("MetadataRequest", 0, 13, 13, 9, &[
        f("topics", Array(&Struct(&[
            f("topicId", Uuid).from(10).ignorable(), f("name", String).nullable(10),
        ]))).nullable(1),
        f("allowAutoTopicCreation", Bool).from(4).default(1),
        f("includeClusterAuthorizedOperations", Bool).from(8).to(10),
        f("includeTopicAuthorizedOperations", Bool).from(8),
    ])),
    None,
    None,
    None,
    None,
    Some(m("OffsetCommitRequest", 0, 10, 10, 8, &[
        f("groupId", String), f("generationIdOrMemberEpoch", Int32).from(1).default(-1).ignorable(),
        f("memberId", String).from(1).ignorable(), f("groupInstanceId", String).from(7).nullable(7).default_null(),
        f("retentionTimeMs", Int64).from(2).to(4).default(-1).ignorable(),
        f("topics", Array(&Struct(&[
            f("name", String).to(9).ignorable(), f("topicId", Uuid).from(10).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("committedOffset", Int64),
                f("committedLeaderEpoch", Int32).from(6).default(-1).ignorable(),
                f("commitTimestamp", Int64).from(1).to(1).default(-1), f("committedMetadata", String).nullable(0),
            ]))),
        ]))),
    ]).current_from(2)),
    Some(m("OffsetFetchRequest", 0, 10, 10, 6, &[
        f("groupId", String).to(7),
        f("topics", Array(&Struct(&[
            f("name", String).to(7), f("partitionIndexes", Array(&Int32)).to(7),
        ]))).to(7).nullable(2),
        f("groups", Array(&Struct(&[
            f("groupId", String).from(8), f("memberId", String).from(9).nullable(9).default_null().ignorable(),
            f("memberEpoch", Int32).from(9).default(-1).ignorable(),
            f("topics", Array(&Struct(&[
                f("name", String).from(8).to(9).ignorable(), f("topicId", Uuid).from(10).ignorable(),
                f("partitionIndexes", Array(&Int32)).from(8),
            ]))).from(8).nullable(8),
        ]))).from(8),
        f("requireStable", Bool).from(7),
    ]).current_from(1)),
    Some(m("FindCoordinatorRequest", 0, 6, 6, 3, &[
        f("key", String).to(3), f("keyType", Int8).from(1), f("coordinatorKeys", Array(&String)).from(4),
    ])),
    Some(m("JoinGroupRequest", 0, 9, 9, 6, &[
        f("groupId", String), f("sessionTimeoutMs", Int32),
        f("rebalanceTimeoutMs", Int32).from(1).default(-1).ignorable(), f("memberId", String),
        f("groupInstanceId", String).from(5).nullable(5).default_null(), f("protocolType", String),
        f("protocols", Array(&Struct(&[f("name", String), f("metadata", Bytes)]))),
        f("reason", String).from(8).nullable(8).default_null().ignorable(),
    ])),
    Some(m("HeartbeatRequest", 0, 4, 4, 4, &[
        f("groupId", String), f("generationId", Int32), f("memberId", String),
        f("groupInstanceId", String).from(3).nullable(3).default_null(),
    ])),
    Some(m("LeaveGroupRequest", 0, 5, 5, 4, &[
        f("groupId", String), f("memberId", String).to(2),
        f("members", Array(&Struct(&[
            f("memberId", String).from(3), f("groupInstanceId", String).from(3).nullable(3).default_null(),
            f("reason", String).from(5).nullable(5).default_null().ignorable(),
        ]))).from(3),
    ])),
    Some(m("SyncGroupRequest", 0, 5, 5, 4, &[
        f("groupId", String), f("generationId", Int32), f("memberId", String),
        f("groupInstanceId", String).from(3).nullable(3).default_null(),
        f("protocolType", String).from(5).nullable(5).default_null().ignorable(),
        f("protocolName", String).from(5).nullable(5).default_null().ignorable(),
        f("assignments", Array(&Struct(&[f("memberId", String), f("assignment", Bytes)]))),
    ])),
    Some(m("DescribeGroupsRequest", 0, 6, 6, 5, &[
        f("groups", Array(&String)), f("includeAuthorizedOperations", Bool).from(3),
    ])),
    Some(m("ListGroupsRequest", 0, 5, 5, 3, &[
        f("statesFilter", Array(&String)).from(4), f("typesFilter", Array(&String)).from(5),
    ])),
    Some(m("SaslHandshakeRequest", 0, 1, 1, NEVER, &[
        f("mechanism", String),
    ])),
    Some(m("ApiVersionsRequest", 0, 5, 5, 3, &[
        f("clientSoftwareName", String).from(3).ignorable(), f("clientSoftwareVersion", String).from(3).ignorable(),
        f("clusterId", String).from(5).nullable(5).default_null().ignorable(),
        f("nodeId", Int32).from(5).default(-1).ignorable(),
    ])),
    Some(m("CreateTopicsRequest", 0, 7, 7, 5, &[
        f("topics", Array(&Struct(&[
            f("name", String), f("numPartitions", Int32), f("replicationFactor", Int16),
            f("assignments", Array(&Struct(&[f("partitionIndex", Int32), f("brokerIds", Array(&Int32))]))),
            f("configs", Array(&Struct(&[f("name", String), f("value", String).nullable(0)]))),
        ]))),
        f("timeoutMs", Int32).default(60000), f("validateOnly", Bool).from(1),
    ]).current_from(2)),
    Some(m("DeleteTopicsRequest", 0, 6, 6, 4, &[
        f("topics", Array(&Struct(&[
            f("name", String).from(6).nullable(6).default_null(), f("topicId", Uuid).from(6),
        ]))).from(6),
        f("topicNames", Array(&String)).to(5).ignorable(), f("timeoutMs", Int32),
    ]).current_from(1)),
    Some(m("DeleteRecordsRequest", 0, 2, 2, 2, &[
        f("topics", Array(&Struct(&[
            f("name", String), f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("offset", Int64)]))),
        ]))),
        f("timeoutMs", Int32),
    ])),
    Some(m("InitProducerIdRequest", 0, 5, 6, 2, &[
        f("transactionalId", String).nullable(0), f("transactionTimeoutMs", Int32),
        f("producerId", Int64).from(3).default(-1), f("producerEpoch", Int16).from(3).default(-1),
        f("enable2Pc", Bool).from(6), f("keepPreparedTxn", Bool).from(6),
    ])),
    Some(m("OffsetForLeaderEpochRequest", 0, 4, 4, 4, &[
        f("replicaId", Int32).from(3).default(-2).ignorable(),
        f("topics", Array(&Struct(&[
            f("topic", String),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("currentLeaderEpoch", Int32).from(2).default(-1).ignorable(),
                f("leaderEpoch", Int32),
            ]))),
        ]))),
    ]).current_from(2)),
    Some(m("AddPartitionsToTxnRequest", 0, 5, 5, 3, &[
        f("transactions", Array(&Struct(&[
            f("transactionalId", String).from(4), f("producerId", Int64).from(4), f("producerEpoch", Int16).from(4),
            f("verifyOnly", Bool).from(4),
            f("topics", Array(&Struct(&[f("name", String), f("partitions", Array(&Int32))]))).from(4),
        ]))).from(4),
        f("v3AndBelowTransactionalId", String).to(3), f("v3AndBelowProducerId", Int64).to(3),
        f("v3AndBelowProducerEpoch", Int16).to(3),
        f("v3AndBelowTopics", Array(&Struct(&[f("name", String), f("partitions", Array(&Int32))]))).to(3),
    ])),
    Some(m("AddOffsetsToTxnRequest", 0, 4, 4, 3, &[
        f("transactionalId", String), f("producerId", Int64), f("producerEpoch", Int16), f("groupId", String),
    ])),
    Some(m("EndTxnRequest", 0, 5, 5, 3, &[
        f("transactionalId", String), f("producerId", Int64), f("producerEpoch", Int16), f("committed", Bool),
    ])),
    Some(m("WriteTxnMarkersRequest", 1, 2, 2, 1, &[
        f("markers", Array(&Struct(&[
            f("producerId", Int64), f("producerEpoch", Int16), f("transactionResult", Bool),
            f("topics", Array(&Struct(&[f("name", String), f("partitionIndexes", Array(&Int32))]))),
            f("coordinatorEpoch", Int32), f("transactionVersion", Int8).from(2).ignorable(),
        ]))),
    ])),
    Some(m("TxnOffsetCommitRequest", 0, 6, 6, 3, &[
        f("transactionalId", String), f("groupId", String), f("producerId", Int64), f("producerEpoch", Int16),
        f("generationIdOrMemberEpoch", Int32).from(3).default(-1), f("memberId", String).from(3),
        f("groupInstanceId", String).from(3).nullable(3).default_null(),
        f("topics", Array(&Struct(&[
            f("name", String).to(5).ignorable(), f("topicId", Uuid).from(6).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("committedOffset", Int64),
                f("committedLeaderEpoch", Int32).from(2).default(-1).ignorable(),
                f("committedMetadata", String).nullable(0),
            ]))),
        ]))),
    ])),
    Some(m("DescribeAclsRequest", 0, 3, 3, 2, &[
        f("resourceTypeFilter", Int8), f("resourceNameFilter", String).nullable(0),
        f("patternTypeFilter", Int8).from(1).default(3), f("principalFilter", String).nullable(0),
        f("hostFilter", String).nullable(0), f("operation", Int8), f("permissionType", Int8),
    ]).current_from(1)),
    Some(m("CreateAclsRequest", 0, 3, 3, 2, &[
        f("creations", Array(&Struct(&[
            f("resourceType", Int8), f("resourceName", String), f("resourcePatternType", Int8).from(1).default(3),
            f("principal", String), f("host", String), f("operation", Int8), f("permissionType", Int8),
        ]))),
    ]).current_from(1)),
    Some(m("DeleteAclsRequest", 0, 3, 3, 2, &[
        f("filters", Array(&Struct(&[
            f("resourceTypeFilter", Int8), f("resourceNameFilter", String).nullable(0),
            f("patternTypeFilter", Int8).from(1).default(3), f("principalFilter", String).nullable(0),
            f("hostFilter", String).nullable(0), f("operation", Int8), f("permissionType", Int8),
        ]))),
    ]).current_from(1)),
    Some(m("DescribeConfigsRequest", 0, 4, 4, 4, &[
        f("resources", Array(&Struct(&[
            f("resourceType", Int8), f("resourceName", String), f("configurationKeys", Array(&String)).nullable(0),
        ]))),
        f("includeSynonyms", Bool).from(1), f("includeDocumentation", Bool).from(3),
    ]).current_from(1)),
    Some(m("AlterConfigsRequest", 0, 2, 2, 2, &[
        f("resources", Array(&Struct(&[
            f("resourceType", Int8), f("resourceName", String),
            f("configs", Array(&Struct(&[f("name", String), f("value", String).nullable(0)]))),
        ]))),
        f("validateOnly", Bool),
    ])),
    Some(m("AlterReplicaLogDirsRequest", 0, 2, 2, 2, &[
        f("dirs", Array(&Struct(&[
            f("path", String), f("topics", Array(&Struct(&[f("name", String), f("partitions", Array(&Int32))]))),
        ]))),
    ]).current_from(1)),
    Some(m("DescribeLogDirsRequest", 0, 5, 5, 2, &[
        f("topics", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))).nullable(0),
    ]).current_from(1)),
    Some(m("SaslAuthenticateRequest", 0, 2, 2, 2, &[
        f("authBytes", Bytes),
    ])),
    Some(m("CreatePartitionsRequest", 0, 3, 3, 2, &[
        f("topics", Array(&Struct(&[
            f("name", String), f("count", Int32),
            f("assignments", Array(&Struct(&[f("brokerIds", Array(&Int32))]))).nullable(0),
        ]))),
        f("timeoutMs", Int32), f("validateOnly", Bool),
    ])),
    Some(m("CreateDelegationTokenRequest", 0, 3, 3, 2, &[
        f("ownerPrincipalType", String).from(3).nullable(3), f("ownerPrincipalName", String).from(3).nullable(3),
        f("renewers", Array(&Struct(&[f("principalType", String), f("principalName", String)]))),
        f("maxLifetimeMs", Int64),
    ]).current_from(1)),
    Some(m("RenewDelegationTokenRequest", 0, 2, 2, 2, &[
        f("hmac", Bytes), f("renewPeriodMs", Int64),
    ]).current_from(1)),
    Some(m("ExpireDelegationTokenRequest", 0, 2, 2, 2, &[
        f("hmac", Bytes), f("expiryTimePeriodMs", Int64),
    ]).current_from(1)),
    Some(m("DescribeDelegationTokenRequest", 0, 3, 3, 2, &[
        f("owners", Array(&Struct(&[f("principalType", String), f("principalName", String)]))).nullable(0),
    ]).current_from(1)),
    Some(m("DeleteGroupsRequest", 0, 3, 3, 2, &[
        f("groupsNames", Array(&String)),
    ])),
    Some(m("ElectLeadersRequest", 0, 2, 2, 2, &[
        f("electionType", Int8).from(1),
        f("topicPartitions", Array(&Struct(&[f("topic", String), f("partitions", Array(&Int32))]))).nullable(0),
        f("timeoutMs", Int32).default(60000),
    ])),
    Some(m("IncrementalAlterConfigsRequest", 0, 1, 1, 1, &[
        f("resources", Array(&Struct(&[
            f("resourceType", Int8), f("resourceName", String),
            f("configs", Array(&Struct(&[
                f("name", String), f("configOperation", Int8), f("value", String).nullable(0),
            ]))),
        ]))),
        f("validateOnly", Bool),
    ])),
    Some(m("AlterPartitionReassignmentsRequest", 0, 1, 1, 0, &[
        f("timeoutMs", Int32).default(60000), f("allowReplicationFactorChange", Bool).from(1).default(1),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("replicas", Array(&Int32)).nullable(0).default_null(),
            ]))),
        ]))),
    ])),
    Some(m("ListPartitionReassignmentsRequest", 0, 0, 0, 0, &[
        f("timeoutMs", Int32).default(60000),
        f("topics", Array(&Struct(&[
            f("name", String), f("partitionIndexes", Array(&Int32)),
        ]))).nullable(0).default_null(),
    ])),
    Some(m("OffsetDeleteRequest", 0, 0, 0, NEVER, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("name", String), f("partitions", Array(&Struct(&[f("partitionIndex", Int32)]))),
        ]))),
    ])),
    Some(m("DescribeClientQuotasRequest", 0, 1, 1, 1, &[
        f("components", Array(&Struct(&[
            f("entityType", String), f("matchType", Int8), f("match", String).nullable(0),
        ]))),
        f("strict", Bool),
    ])),
    Some(m("AlterClientQuotasRequest", 0, 1, 1, 1, &[
        f("entries", Array(&Struct(&[
            f("entity", Array(&Struct(&[f("entityType", String), f("entityName", String).nullable(0)]))),
            f("ops", Array(&Struct(&[f("key", String), f("value", Float64), f("remove", Bool)]))),
        ]))),
        f("validateOnly", Bool),
    ])),
    Some(m("DescribeUserScramCredentialsRequest", 0, 0, 0, 0, &[
        f("users", Array(&Struct(&[f("name", String)]))).nullable(0),
    ])),
    Some(m("AlterUserScramCredentialsRequest", 0, 0, 0, 0, &[
        f("deletions", Array(&Struct(&[f("name", String), f("mechanism", Int8)]))),
        f("upsertions", Array(&Struct(&[
            f("name", String), f("mechanism", Int8), f("iterations", Int32), f("salt", Bytes),
            f("saltedPassword", Bytes),
        ]))),
    ])),
    Some(m("VoteRequest", 0, 2, 2, 0, &[
        f("clusterId", String).nullable(0).default_null(), f("voterId", Int32).from(1).default(-1).ignorable(),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("replicaEpoch", Int32), f("replicaId", Int32),
                f("replicaDirectoryId", Uuid).from(1).ignorable(), f("voterDirectoryId", Uuid).from(1).ignorable(),
                f("lastOffsetEpoch", Int32), f("lastOffset", Int64), f("preVote", Bool).from(2),
            ]))),
        ]))),
    ])),
    Some(m("BeginQuorumEpochRequest", 0, 1, 1, 1, &[
        f("clusterId", String).nullable(0).default_null(), f("voterId", Int32).from(1).default(-1).ignorable(),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("voterDirectoryId", Uuid).from(1).ignorable(), f("leaderId", Int32),
                f("leaderEpoch", Int32),
            ]))),
        ]))),
        f("leaderEndpoints", Array(&Struct(&[
            f("name", String).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).ignorable(),
    ])),
    Some(m("EndQuorumEpochRequest", 0, 1, 1, 1, &[
        f("clusterId", String).nullable(0).default_null(),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("leaderId", Int32), f("leaderEpoch", Int32),
                f("preferredSuccessors", Array(&Int32)).to(0).ignorable(),
                f("preferredCandidates", Array(&Struct(&[
                    f("candidateId", Int32).from(1), f("candidateDirectoryId", Uuid).from(1),
                ]))).from(1).ignorable(),
            ]))),
        ]))),
        f("leaderEndpoints", Array(&Struct(&[
            f("name", String).from(1), f("host", String).from(1), f("port", Uint16).from(1),
        ]))).from(1).ignorable(),
    ])),
    Some(m("DescribeQuorumRequest", 0, 2, 2, 0, &[
        f("topics", Array(&Struct(&[
            f("topicName", String), f("partitions", Array(&Struct(&[f("partitionIndex", Int32)]))),
        ]))),
    ])),
    Some(m("AlterPartitionRequest", 2, 3, 3, 0, &[
        f("brokerId", Int32), f("brokerEpoch", Int64).default(-1),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid).ignorable(),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32), f("leaderEpoch", Int32), f("newIsr", Array(&Int32)).to(2),
                f("newIsrWithEpochs", Array(&Struct(&[
                    f("brokerId", Int32).from(3), f("brokerEpoch", Int64).from(3).default(-1),
                ]))).from(3),
                f("leaderRecoveryState", Int8), f("partitionEpoch", Int32),
            ]))),
        ]))),
    ])),
    Some(m("UpdateFeaturesRequest", 0, 2, 2, 0, &[
        f("timeoutMs", Int32).default(60000),
        f("featureUpdates", Array(&Struct(&[
            f("feature", String), f("maxVersionLevel", Int16), f("allowDowngrade", Bool).to(0),
            f("upgradeType", Int8).from(1).default(1),
        ]))),
        f("validateOnly", Bool).from(1),
    ])),
    Some(m("EnvelopeRequest", 0, 0, 0, 0, &[
        f("requestData", Bytes), f("requestPrincipal", Bytes).nullable(0), f("clientHostAddress", Bytes),
    ])),
    Some(m("FetchSnapshotRequest", 0, 1, 1, 0, &[
        f("clusterId", String).nullable(0).tag(0).default_null(), f("replicaId", Int32).default(-1),
        f("maxBytes", Int32).default(2147483647),
        f("topics", Array(&Struct(&[
            f("name", String),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("currentLeaderEpoch", Int32),
                f("snapshotId", Struct(&[f("endOffset", Int64), f("epoch", Int32)])), f("position", Int64),
                f("replicaDirectoryId", Uuid).from(1).tag(0).ignorable(),
            ]))),
        ]))),
    ])),
    Some(m("DescribeClusterRequest", 0, 2, 2, 0, &[
        f("includeClusterAuthorizedOperations", Bool), f("endpointType", Int8).from(1).default(1),
        f("includeFencedBrokers", Bool).from(2),
    ])),
    Some(m("DescribeProducersRequest", 0, 0, 0, 0, &[
        f("topics", Array(&Struct(&[f("name", String), f("partitionIndexes", Array(&Int32))]))),
    ])),
    Some(m("BrokerRegistrationRequest", 0, 4, 4, 0, &[
        f("brokerId", Int32), f("clusterId", String), f("incarnationId", Uuid),
        f("listeners", Array(&Struct(&[
            f("name", String), f("host", String), f("port", Uint16), f("securityProtocol", Int16),
        ]))),
        f("features", Array(&Struct(&[
            f("name", String), f("minSupportedVersion", Int16), f("maxSupportedVersion", Int16),
        ]))),
        f("rack", String).nullable(0), f("isMigratingZkBroker", Bool).from(1),
        f("logDirs", Array(&Uuid)).from(2).ignorable(), f("previousBrokerEpoch", Int64).from(3).default(-1).ignorable(),
    ])),
    Some(m("BrokerHeartbeatRequest", 0, 2, 2, 0, &[
        f("brokerId", Int32), f("brokerEpoch", Int64).default(-1), f("currentMetadataOffset", Int64),
        f("wantFence", Bool), f("wantShutDown", Bool), f("offlineLogDirs", Array(&Uuid)).from(1).tag(0),
        f("cordonedLogDirs", Array(&Uuid)).from(2).nullable(2).tag(1).default_null(),
    ])),
    Some(m("UnregisterBrokerRequest", 0, 0, 0, 0, &[
        f("brokerId", Int32),
    ])),
    Some(m("DescribeTransactionsRequest", 0, 0, 0, 0, &[
        f("transactionalIds", Array(&String)),
    ])),
    Some(m("ListTransactionsRequest", 0, 2, 2, 0, &[
        f("stateFilters", Array(&String)), f("producerIdFilters", Array(&Int64)),
        f("durationFilter", Int64).from(1).default(-1),
        f("transactionalIdPattern", String).from(2).nullable(2).default_null(),
    ])),
    Some(m("AllocateProducerIdsRequest", 0, 0, 0, 0, &[
        f("brokerId", Int32), f("brokerEpoch", Int64).default(-1),
    ])),
    Some(m("ConsumerGroupHeartbeatRequest", 0, 1, 1, 0, &[
        f("groupId", String), f("memberId", String), f("memberEpoch", Int32),
        f("instanceId", String).nullable(0).default_null(), f("rackId", String).nullable(0).default_null(),
        f("rebalanceTimeoutMs", Int32).default(-1),
        f("subscribedTopicNames", Array(&String)).nullable(0).default_null(),
        f("subscribedTopicRegex", String).from(1).nullable(1).default_null(),
        f("serverAssignor", String).nullable(0).default_null(),
        f("topicPartitions", Array(&Struct(&[
            f("topicId", Uuid), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
    ])),
    Some(m("ConsumerGroupDescribeRequest", 0, 1, 1, 0, &[
        f("groupIds", Array(&String)), f("includeAuthorizedOperations", Bool),
    ])),
    Some(m("ControllerRegistrationRequest", 0, 0, 0, 0, &[
        f("controllerId", Int32), f("incarnationId", Uuid), f("zkMigrationReady", Bool),
        f("listeners", Array(&Struct(&[
            f("name", String), f("host", String), f("port", Uint16), f("securityProtocol", Int16),
        ]))),
        f("features", Array(&Struct(&[
            f("name", String), f("minSupportedVersion", Int16), f("maxSupportedVersion", Int16),
        ]))),
    ])),
    Some(m("GetTelemetrySubscriptionsRequest", 0, 0, 0, 0, &[
        f("clientInstanceId", Uuid),
    ])),
    Some(m("PushTelemetryRequest", 0, 0, 0, 0, &[
        f("clientInstanceId", Uuid), f("subscriptionId", Int32), f("terminating", Bool), f("compressionType", Int8),
        f("metrics", Bytes),
    ])),
    Some(m("AssignReplicasToDirsRequest", 0, 0, 0, 0, &[
        f("brokerId", Int32), f("brokerEpoch", Int64).default(-1),
        f("directories", Array(&Struct(&[
            f("id", Uuid),
            f("topics", Array(&Struct(&[
                f("topicId", Uuid), f("partitions", Array(&Struct(&[f("partitionIndex", Int32)]))),
            ]))),
        ]))),
    ])),
    Some(m("ListConfigResourcesRequest", 0, 1, 1, 0, &[
        f("resourceTypes", Array(&Int8)).from(1),
    ])),
    Some(m("DescribeTopicPartitionsRequest", 0, 0, 0, 0, &[
        f("topics", Array(&Struct(&[f("name", String)]))), f("responsePartitionLimit", Int32).default(2000),
        f("cursor", Struct(&[f("topicName", String), f("partitionIndex", Int32)])).nullable(0).default_null(),
    ])),
    Some(m("ShareGroupHeartbeatRequest", 1, 1, 1, 0, &[
        f("groupId", String), f("memberId", String), f("memberEpoch", Int32),
        f("rackId", String).nullable(1).default_null(),
        f("subscribedTopicNames", Array(&String)).nullable(1).default_null(),
    ])),
    Some(m("ShareGroupDescribeRequest", 1, 1, 1, 0, &[
        f("groupIds", Array(&String)), f("includeAuthorizedOperations", Bool),
    ])),
    Some(m("ShareFetchRequest", 1, 2, 2, 0, &[
        f("groupId", String).nullable(1).default_null(), f("memberId", String).nullable(1),
        f("shareSessionEpoch", Int32), f("maxWaitMs", Int32), f("minBytes", Int32),
        f("maxBytes", Int32).default(2147483647), f("maxRecords", Int32), f("batchSize", Int32),
        f("shareAcquireMode", Int8).from(2).ignorable(), f("isRenewAck", Bool).from(2),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32),
                f("acknowledgementBatches", Array(&Struct(&[
                    f("firstOffset", Int64), f("lastOffset", Int64), f("acknowledgeTypes", Array(&Int8)),
                ]))),
            ]))),
        ]))),
        f("forgottenTopicsData", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Int32))]))),
    ])),
    Some(m("ShareAcknowledgeRequest", 1, 2, 2, 0, &[
        f("groupId", String).nullable(1).default_null(), f("memberId", String).nullable(1),
        f("shareSessionEpoch", Int32), f("isRenewAck", Bool).from(2),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partitionIndex", Int32),
                f("acknowledgementBatches", Array(&Struct(&[
                    f("firstOffset", Int64), f("lastOffset", Int64), f("acknowledgeTypes", Array(&Int8)),
                ]))),
            ]))),
        ]))),
    ])),
    Some(m("AddRaftVoterRequest", 0, 1, 1, 0, &[
        f("clusterId", String).nullable(0), f("timeoutMs", Int32), f("voterId", Int32), f("voterDirectoryId", Uuid),
        f("listeners", Array(&Struct(&[f("name", String), f("host", String), f("port", Uint16)]))),
        f("ackWhenCommitted", Bool).from(1).default(1),
    ])),
    Some(m("RemoveRaftVoterRequest", 0, 0, 0, 0, &[
        f("clusterId", String).nullable(0), f("voterId", Int32), f("voterDirectoryId", Uuid),
    ])),
    Some(m("UpdateRaftVoterRequest", 0, 0, 0, 0, &[
        f("clusterId", String).nullable(0), f("currentLeaderEpoch", Int32), f("voterId", Int32),
        f("voterDirectoryId", Uuid),
        f("listeners", Array(&Struct(&[f("name", String), f("host", String), f("port", Uint16)]))),
        f("kRaftVersionFeature", Struct(&[f("minSupportedVersion", Int16), f("maxSupportedVersion", Int16)])),
    ])),
    Some(m("InitializeShareGroupStateRequest", 0, 0, 0, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("stateEpoch", Int32), f("startOffset", Int64), f("createdMs", Int64).tag(63),
            ]))),
        ]))),
    ])),
    Some(m("ReadShareGroupStateRequest", 0, 0, 0, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid), f("partitions", Array(&Struct(&[f("partition", Int32), f("leaderEpoch", Int32)]))),
        ]))),
    ])),
    Some(m("WriteShareGroupStateRequest", 0, 1, 1, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid),
            f("partitions", Array(&Struct(&[
                f("partition", Int32), f("stateEpoch", Int32), f("leaderEpoch", Int32), f("startOffset", Int64),
                f("deliveryCompleteCount", Int32).from(1).default(-1).ignorable(),
                f("stateBatches", Array(&Struct(&[
                    f("firstOffset", Int64), f("lastOffset", Int64), f("deliveryState", Int8),
                    f("deliveryCount", Int16),
                ]))),
                f("createdMs", Int64).tag(63),
            ]))),
        ]))),
    ])),
    Some(m("DeleteShareGroupStateRequest", 0, 0, 0, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[f("topicId", Uuid), f("partitions", Array(&Struct(&[f("partition", Int32)])))]))),
    ])),
    Some(m("ReadShareGroupStateSummaryRequest", 0, 1, 1, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("topicId", Uuid), f("partitions", Array(&Struct(&[f("partition", Int32), f("leaderEpoch", Int32)]))),
        ]))),
    ])),
    Some(m("StreamsGroupHeartbeatRequest", 0, 1, 1, 0, &[
        f("groupId", String), f("memberId", String), f("memberEpoch", Int32), f("endpointInformationEpoch", Int32),
        f("instanceId", String).nullable(0).default_null(), f("rackId", String).nullable(0).default_null(),
        f("rebalanceTimeoutMs", Int32).default(-1),
        f("topology", Struct(&[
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
        ])).nullable(0).default_null(),
        f("activeTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("standbyTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("warmupTasks", Array(&Struct(&[
            f("subtopologyId", String), f("partitions", Array(&Int32)),
        ]))).nullable(0).default_null(),
        f("processId", String).nullable(0).default_null(),
        f("userEndpoint", Struct(&[f("host", String), f("port", Uint16)])).nullable(0).default_null(),
        f("clientTags", Array(&Struct(&[f("key", String), f("value", String)]))).nullable(0).default_null(),
        f("taskOffsets", Array(&Struct(&[
            f("subtopologyId", String), f("partition", Int32), f("offset", Int64),
        ]))).nullable(0).default_null(),
        f("taskEndOffsets", Array(&Struct(&[
            f("subtopologyId", String), f("partition", Int32), f("offset", Int64),
        ]))).nullable(0).default_null(),
        f("shutdownApplication", Bool),
    ])),
    Some(m("StreamsGroupDescribeRequest", 0, 1, 1, 0, &[
        f("groupIds", Array(&String)), f("includeAuthorizedOperations", Bool),
        f("includeTopologyDescription", Bool).from(1),
    ])),
    Some(m("DescribeShareGroupOffsetsRequest", 0, 1, 1, 0, &[
        f("groups", Array(&Struct(&[
            f("groupId", String),
            f("topics", Array(&Struct(&[f("topicName", String), f("partitions", Array(&Int32))]))).nullable(0),
        ]))),
    ])),
    Some(m("AlterShareGroupOffsetsRequest", 0, 0, 0, 0, &[
        f("groupId", String),
        f("topics", Array(&Struct(&[
            f("topicName", String),
            f("partitions", Array(&Struct(&[f("partitionIndex", Int32), f("startOffset", Int64)]))),
        ]))),
    ])),
    Some(m("DeleteShareGroupOffsetsRequest", 0, 0, 0, 0, &[
        f("groupId", String), f("topics", Array(&Struct(&[f("topicName", String)]))),
    ])),
    Some(m("StreamsGroupTopologyDescriptionUpdateRequest", 0, 0, 0, 0, &[
        f("groupId", String), f("memberId", String), f("topologyEpoch", Int32),
        f("topologyDescription", Struct(&[
            f("subtopologies", Array(&Struct(&[
                f("subtopologyId", String),
                f("nodes", Array(&Struct(&[
                    f("name", String), f("nodeType", Int8), f("sourceTopics", Array(&String)),
                    f("sinkTopic", String).nullable(0).default_null(), f("stores", Array(&String)),
                    f("successors", Array(&String)),
                ]))),
            ]))),
            f("globalStores", Array(&Struct(&[
                f("source", Struct(&[
                    f("name", String), f("nodeType", Int8), f("sourceTopics", Array(&String)),
                    f("sinkTopic", String).nullable(0).default_null(), f("stores", Array(&String)),
                    f("successors", Array(&String)),
                ])),
                f("processor", Struct(&[
                    f("name", String), f("nodeType", Int8), f("sourceTopics", Array(&String)),
                    f("sinkTopic", String).nullable(0).default_null(), f("stores", Array(&String)),
                    f("successors", Array(&String)),
                ])),
            ]))),
        ])),
    ])),
    Some(m("UnregisterControllerRequest", 0, 0, 0, 0, &[
        f("controllerId", Int32),
    ])),
];
