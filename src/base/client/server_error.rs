//! Errors of Kafka's protocol: for each code, the exception of Kafka's Java client and its default message.
//!
//! Scripts search for these names and messages in the tools' output, so they are those of Kafka 4.4
//! (`org.apache.kafka.common.protocol.Errors`).

use kafka_protocol::ResponseError::{self, *};
use std::fmt;

use crate::protocol::error_name::error_name;

/// An error in a broker's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerError {
    pub code: ResponseError,
    /// The broker's message, or the default message for the code.
    pub message: String,
}

impl ServerError {
    /// With the default message.
    pub fn new(code: ResponseError) -> Self {
        Self { code, message: row_of(code).message.to_owned() }
    }

    /// `None` for code 0. An empty message counts as none.
    pub fn from_code(code: i16, message: Option<&str>) -> Option<Self> {
        let error = Self::new(ResponseError::try_from_code(code)?);
        match message.filter(|message| !message.is_empty()) {
            Some(message) => Some(Self { message: message.to_owned(), ..error }),
            None => Some(error),
        }
    }

    /// `Ok` for code 0. See [`Self::from_code`].
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        Self::from_code(code, message).map_or(Ok(()), Err)
    }

    /// For example `UNKNOWN_TOPIC_OR_PARTITION`.
    pub fn name(&self) -> String {
        error_name(self.code)
    }

    /// The full name of the Java exception. Java's tools print it for wrapped errors.
    pub fn class(&self) -> String {
        format!("org.apache.kafka.common.errors.{}", row_of(self.code).class)
    }

    /// Exception and message, as Java prints a cause.
    pub fn as_cause(&self) -> String {
        format!("{}: {}", self.class(), self.message)
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ServerError {}

struct Row {
    code: ResponseError,
    class: &'static str,
    message: &'static str,
}

const fn row(code: ResponseError, class: &'static str, message: &'static str) -> Row {
    Row { code, class, message }
}

/// Unknown codes from a newer Kafka become the unknown server error.
fn row_of(code: ResponseError) -> &'static Row {
    ROWS.iter().find(|row| row.code == code).unwrap_or(&UNKNOWN)
}

const UNKNOWN: Row = row(
    UnknownServerError,
    "UnknownServerException",
    "The server experienced an unexpected error when processing the request.",
);

#[rustfmt::skip]
const ROWS: &[Row] = &[
    row(UnknownServerError, "UnknownServerException", "The server experienced an unexpected error when processing the request."),
    row(OffsetOutOfRange, "OffsetOutOfRangeException", "The requested offset is not within the range of offsets maintained by the server."),
    row(CorruptMessage, "CorruptRecordException", "This message has failed its CRC checksum, exceeds the valid size, has a null key for a compacted topic, or is otherwise corrupt."),
    row(UnknownTopicOrPartition, "UnknownTopicOrPartitionException", "This server does not host this topic-partition."),
    row(InvalidFetchSize, "InvalidFetchSizeException", "The requested fetch size is invalid."),
    row(LeaderNotAvailable, "LeaderNotAvailableException", "There is no leader for this topic-partition as we are in the middle of a leadership election."),
    row(NotLeaderOrFollower, "NotLeaderOrFollowerException", "For requests intended only for the leader, this error indicates that the broker is not the current leader. For requests intended for any replica, this error indicates that the broker is not a replica of the topic partition."),
    row(RequestTimedOut, "TimeoutException", "The request timed out."),
    row(BrokerNotAvailable, "BrokerNotAvailableException", "The broker is not available."),
    row(ReplicaNotAvailable, "ReplicaNotAvailableException", "The replica is not available for the requested topic-partition. Produce/Fetch requests and other requests intended only for the leader or follower return NOT_LEADER_OR_FOLLOWER if the broker is not a replica of the topic-partition."),
    row(MessageTooLarge, "RecordTooLargeException", "The request included a message larger than the max message size the server will accept."),
    row(StaleControllerEpoch, "ControllerMovedException", "The controller moved to another broker."),
    row(OffsetMetadataTooLarge, "OffsetMetadataTooLarge", "The metadata field of the offset request was too large."),
    row(NetworkException, "NetworkException", "The server disconnected before a response was received."),
    row(CoordinatorLoadInProgress, "CoordinatorLoadInProgressException", "The coordinator is loading and hence can't process requests."),
    row(CoordinatorNotAvailable, "CoordinatorNotAvailableException", "The coordinator is not available."),
    row(NotCoordinator, "NotCoordinatorException", "This is not the correct coordinator."),
    row(InvalidTopicException, "InvalidTopicException", "The request attempted to perform an operation on an invalid topic."),
    row(RecordListTooLarge, "RecordBatchTooLargeException", "The request included message batch larger than the configured segment size on the server."),
    row(NotEnoughReplicas, "NotEnoughReplicasException", "Messages are rejected since there are fewer in-sync replicas than required."),
    row(NotEnoughReplicasAfterAppend, "NotEnoughReplicasAfterAppendException", "Messages are written to the log, but to fewer in-sync replicas than required."),
    row(InvalidRequiredAcks, "InvalidRequiredAcksException", "Produce request specified an invalid value for required acks."),
    row(IllegalGeneration, "IllegalGenerationException", "Specified group generation id is not valid."),
    row(InconsistentGroupProtocol, "InconsistentGroupProtocolException", "The group member's supported protocols are incompatible with those of existing members or first group member tried to join with empty protocol type or empty protocol list."),
    row(InvalidGroupId, "InvalidGroupIdException", "The group id is invalid."),
    row(UnknownMemberId, "UnknownMemberIdException", "The coordinator is not aware of this member."),
    row(InvalidSessionTimeout, "InvalidSessionTimeoutException", "The session timeout is not within the range allowed by the broker (as configured by group.min.session.timeout.ms and group.max.session.timeout.ms)."),
    row(RebalanceInProgress, "RebalanceInProgressException", "The group is rebalancing, so a rejoin is needed."),
    row(InvalidCommitOffsetSize, "InvalidCommitOffsetSizeException", "The committing offset data size is not valid."),
    row(TopicAuthorizationFailed, "TopicAuthorizationException", "Topic authorization failed."),
    row(GroupAuthorizationFailed, "GroupAuthorizationException", "Group authorization failed."),
    row(ClusterAuthorizationFailed, "ClusterAuthorizationException", "Cluster authorization failed."),
    row(InvalidTimestamp, "InvalidTimestampException", "The timestamp of the message is out of acceptable range."),
    row(UnsupportedSaslMechanism, "UnsupportedSaslMechanismException", "The broker does not support the requested SASL mechanism."),
    row(IllegalSaslState, "IllegalSaslStateException", "Request is not valid given the current SASL state."),
    row(UnsupportedVersion, "UnsupportedVersionException", "The version of API is not supported."),
    row(TopicAlreadyExists, "TopicExistsException", "Topic with this name already exists."),
    row(InvalidPartitions, "InvalidPartitionsException", "Number of partitions is below 1."),
    row(InvalidReplicationFactor, "InvalidReplicationFactorException", "Replication factor is below 1 or larger than the number of available brokers."),
    row(InvalidReplicaAssignment, "InvalidReplicaAssignmentException", "Replica assignment is invalid."),
    row(InvalidConfig, "InvalidConfigurationException", "Configuration is invalid."),
    row(NotController, "NotControllerException", "This is not the correct controller for this cluster."),
    row(InvalidRequest, "InvalidRequestException", "This most likely occurs because of a request being malformed by the client library or the message was sent to an incompatible broker. See the broker logs for more details."),
    row(UnsupportedForMessageFormat, "UnsupportedForMessageFormatException", "The message format version on the broker does not support the request."),
    row(PolicyViolation, "PolicyViolationException", "Request parameters do not satisfy the configured policy."),
    row(OutOfOrderSequenceNumber, "OutOfOrderSequenceException", "The broker received an out of order sequence number."),
    row(DuplicateSequenceNumber, "DuplicateSequenceException", "The broker received a duplicate sequence number."),
    row(InvalidProducerEpoch, "InvalidProducerEpochException", "Producer attempted to produce with an old epoch."),
    row(InvalidTxnState, "InvalidTxnStateException", "The producer attempted a transactional operation in an invalid state."),
    row(InvalidProducerIdMapping, "InvalidPidMappingException", "The producer attempted to use a producer id which is not currently assigned to its transactional id."),
    row(InvalidTransactionTimeout, "InvalidTxnTimeoutException", "The transaction timeout is larger than the maximum value allowed by the broker (as configured by transaction.max.timeout.ms)."),
    row(ConcurrentTransactions, "ConcurrentTransactionsException", "The producer attempted to update a transaction while another concurrent operation on the same transaction was ongoing."),
    row(TransactionCoordinatorFenced, "TransactionCoordinatorFencedException", "Indicates that the transaction coordinator sending a WriteTxnMarker is no longer the current coordinator for a given producer."),
    row(TransactionalIdAuthorizationFailed, "TransactionalIdAuthorizationException", "Transactional Id authorization failed."),
    row(SecurityDisabled, "SecurityDisabledException", "Security features are disabled."),
    row(OperationNotAttempted, "OperationNotAttemptedException", "The broker did not attempt to execute this operation. This may happen for batched RPCs where some operations in the batch failed, causing the broker to respond without trying the rest."),
    row(KafkaStorageError, "KafkaStorageException", "Disk error when trying to access log file on the disk."),
    row(LogDirNotFound, "LogDirNotFoundException", "The user-specified log directory is not found in the broker config."),
    row(SaslAuthenticationFailed, "SaslAuthenticationException", "SASL Authentication failed."),
    row(UnknownProducerId, "UnknownProducerIdException", "This exception is raised by the broker if it could not locate the producer metadata associated with the producerId in question. This could happen if, for instance, the producer's records were deleted because their retention time had elapsed. Once the last records of the producerId are removed, the producer's metadata is removed from the broker, and future appends by the producer will return this exception."),
    row(ReassignmentInProgress, "ReassignmentInProgressException", "A partition reassignment is in progress."),
    row(DelegationTokenAuthDisabled, "DelegationTokenDisabledException", "Delegation Token feature is not enabled."),
    row(DelegationTokenNotFound, "DelegationTokenNotFoundException", "Delegation Token is not found on server."),
    row(DelegationTokenOwnerMismatch, "DelegationTokenOwnerMismatchException", "Specified Principal is not valid Owner/Renewer."),
    row(DelegationTokenRequestNotAllowed, "UnsupportedByAuthenticationException", "Delegation Token requests are not allowed on PLAINTEXT/1-way SSL channels and on delegation token authenticated channels."),
    row(DelegationTokenAuthorizationFailed, "DelegationTokenAuthorizationException", "Delegation Token authorization failed."),
    row(DelegationTokenExpired, "DelegationTokenExpiredException", "Delegation Token is expired."),
    row(InvalidPrincipalType, "InvalidPrincipalTypeException", "Supplied principalType is not supported."),
    row(NonEmptyGroup, "GroupNotEmptyException", "The group is not empty."),
    row(GroupIdNotFound, "GroupIdNotFoundException", "The group id does not exist."),
    row(FetchSessionIdNotFound, "FetchSessionIdNotFoundException", "The fetch session ID was not found."),
    row(InvalidFetchSessionEpoch, "InvalidFetchSessionEpochException", "The fetch session epoch is invalid."),
    row(ListenerNotFound, "ListenerNotFoundException", "There is no listener on the leader broker that matches the listener on which metadata request was processed."),
    row(TopicDeletionDisabled, "TopicDeletionDisabledException", "Topic deletion is disabled."),
    row(FencedLeaderEpoch, "FencedLeaderEpochException", "The leader epoch in the request is older than the epoch on the broker."),
    row(UnknownLeaderEpoch, "UnknownLeaderEpochException", "The leader epoch in the request is newer than the epoch on the broker."),
    row(UnsupportedCompressionType, "UnsupportedCompressionTypeException", "The requesting client does not support the compression type of given partition."),
    row(StaleBrokerEpoch, "StaleBrokerEpochException", "Broker epoch has changed."),
    row(OffsetNotAvailable, "OffsetNotAvailableException", "The leader high watermark has not caught up from a recent leader election so the offsets cannot be guaranteed to be monotonically increasing."),
    row(MemberIdRequired, "MemberIdRequiredException", "The group member needs to have a valid member id before actually entering a consumer group."),
    row(PreferredLeaderNotAvailable, "PreferredLeaderNotAvailableException", "The preferred leader was not available."),
    row(GroupMaxSizeReached, "GroupMaxSizeReachedException", "The group has reached its maximum size."),
    row(FencedInstanceId, "FencedInstanceIdException", "The broker rejected this static consumer since another consumer with the same group.instance.id has registered with a different member.id."),
    row(EligibleLeadersNotAvailable, "EligibleLeadersNotAvailableException", "Eligible topic partition leaders are not available."),
    row(ElectionNotNeeded, "ElectionNotNeededException", "Leader election not needed for topic partition."),
    row(NoReassignmentInProgress, "NoReassignmentInProgressException", "No partition reassignment is in progress."),
    row(GroupSubscribedToTopic, "GroupSubscribedToTopicException", "Deleting offsets of a topic is forbidden while the consumer group is actively subscribed to it."),
    row(InvalidRecord, "InvalidRecordException", "This record has failed the validation on broker and hence will be rejected."),
    row(UnstableOffsetCommit, "UnstableOffsetCommitException", "There are unstable offsets that need to be cleared."),
    row(ThrottlingQuotaExceeded, "ThrottlingQuotaExceededException", "The throttling quota has been exceeded."),
    row(ProducerFenced, "ProducerFencedException", "There is a newer producer with the same transactionalId which fences the current one."),
    row(ResourceNotFound, "ResourceNotFoundException", "A request illegally referred to a resource that does not exist."),
    row(DuplicateResource, "DuplicateResourceException", "A request illegally referred to the same resource twice."),
    row(UnacceptableCredential, "UnacceptableCredentialException", "Requested credential would not meet criteria for acceptability."),
    row(InconsistentVoterSet, "InconsistentVoterSetException", "Indicates that the either the sender or recipient of a voter-only request is not one of the expected voters."),
    row(InvalidUpdateVersion, "InvalidUpdateVersionException", "The given update version was invalid."),
    row(FeatureUpdateFailed, "FeatureUpdateFailedException", "Unable to update finalized features due to an unexpected server error."),
    row(PrincipalDeserializationFailure, "PrincipalDeserializationException", "Request principal deserialization failed during forwarding. This indicates an internal error on the broker cluster security setup."),
    row(SnapshotNotFound, "SnapshotNotFoundException", "Requested snapshot was not found."),
    row(PositionOutOfRange, "PositionOutOfRangeException", "Requested position is not greater than or equal to zero, and less than the size of the snapshot."),
    row(UnknownTopicId, "UnknownTopicIdException", "This server does not host this topic ID."),
    row(DuplicateBrokerRegistration, "DuplicateBrokerRegistrationException", "This broker ID is already in use."),
    row(BrokerIdNotRegistered, "BrokerIdNotRegisteredException", "The given broker ID was not registered."),
    row(InconsistentTopicId, "InconsistentTopicIdException", "The log's topic ID did not match the topic ID in the request."),
    row(InconsistentClusterId, "InconsistentClusterIdException", "The clusterId in the request does not match that found on the server."),
    row(TransactionalIdNotFound, "TransactionalIdNotFoundException", "The transactionalId could not be found."),
    row(FetchSessionTopicIdError, "FetchSessionTopicIdException", "The fetch session encountered inconsistent topic ID usage."),
    row(IneligibleReplica, "IneligibleReplicaException", "The new ISR contains at least one ineligible replica."),
    row(NewLeaderElected, "NewLeaderElectedException", "The AlterPartition request successfully updated the partition state but the leader has changed."),
    row(OffsetMovedToTieredStorage, "OffsetMovedToTieredStorageException", "The requested offset is moved to tiered storage."),
    row(FencedMemberEpoch, "FencedMemberEpochException", "The member epoch is fenced by the group coordinator. The member must abandon all its partitions and rejoin."),
    row(UnreleasedInstanceId, "UnreleasedInstanceIdException", "The instance ID is still used by another member in the consumer group. That member must leave first."),
    row(UnsupportedAssignor, "UnsupportedAssignorException", "The assignor or its version range is not supported by the consumer group."),
    row(StaleMemberEpoch, "StaleMemberEpochException", "The member epoch is stale. The member must retry after receiving its updated member epoch via the ConsumerGroupHeartbeat API."),
    row(MismatchedEndpointType, "MismatchedEndpointTypeException", "The request was sent to an endpoint of the wrong type."),
    row(UnsupportedEndpointType, "UnsupportedEndpointTypeException", "This endpoint type is not supported yet."),
    row(UnknownControllerId, "UnknownControllerIdException", "This controller ID is not known."),
    row(UnknownSubscriptionId, "UnknownSubscriptionIdException", "Client sent a push telemetry request with an invalid or outdated subscription ID."),
    row(TelemetryTooLarge, "TelemetryTooLargeException", "Client sent a push telemetry request larger than the maximum size the broker will accept."),
    row(InvalidRegistration, "InvalidRegistrationException", "The controller has considered the broker registration to be invalid."),
    row(TransactionAbortable, "TransactionAbortableException", "The server encountered an error with the transaction. The client can abort the transaction to continue using this transactional ID."),
    row(InvalidRecordState, "InvalidRecordStateException", "The record state is invalid. The acknowledgement of delivery could not be completed."),
    row(ShareSessionNotFound, "ShareSessionNotFoundException", "The share session was not found."),
    row(InvalidShareSessionEpoch, "InvalidShareSessionEpochException", "The share session epoch is invalid."),
    row(FencedStateEpoch, "FencedStateEpochException", "The share coordinator rejected the request because the share-group state epoch did not match."),
    row(InvalidVoterKey, "InvalidVoterKeyException", "The voter key doesn't match the receiving replica's key."),
    row(DuplicateVoter, "DuplicateVoterException", "The voter is already part of the set of voters."),
    row(VoterNotFound, "VoterNotFoundException", "The voter is not part of the set of voters."),
    row(InvalidRegularExpression, "InvalidRegularExpression", "The regular expression is not valid."),
    row(RebootstrapRequired, "RebootstrapRequiredException", "Client metadata is stale. The client should rebootstrap to obtain new metadata."),
    row(StreamsInvalidTopology, "StreamsInvalidTopologyException", "The supplied topology is invalid."),
    row(StreamsInvalidTopologyEpoch, "StreamsInvalidTopologyEpochException", "The supplied topology epoch is invalid."),
    row(StreamsTopologyFenced, "StreamsTopologyFencedException", "The supplied topology epoch is outdated."),
    row(ShareSessionLimitReached, "ShareSessionLimitReachedException", "The limit of share sessions has been reached."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_up_to_the_newest_has_one_row() {
        for code in (-1..=133).filter(|code| *code != 0) {
            let error = ResponseError::try_from_code(code).unwrap();
            assert_eq!(ROWS.iter().filter(|row| row.code == error).count(), 1, "{code}");
            assert!(!row_of(error).message.is_empty() && !row_of(error).class.is_empty(), "{code}");
        }
    }

    #[test]
    fn the_brokers_message_has_priority() {
        assert_eq!(ServerError::from_code(0, Some("x")), None);
        let error = ServerError::from_code(36, Some("Topic 'a' already exists.")).unwrap();
        assert_eq!(
            (error.name().as_str(), error.to_string().as_str()),
            ("TOPIC_ALREADY_EXISTS", "Topic 'a' already exists.")
        );
        assert_eq!(error.as_cause(), "org.apache.kafka.common.errors.TopicExistsException: Topic 'a' already exists.");
        assert_eq!(ServerError::from_code(36, Some("")).unwrap().message, "Topic with this name already exists.");
        assert_eq!(ServerError::from_code(9999, None).unwrap().name(), "UNKNOWN_SERVER_ERROR");
    }
}
