//! Explains refused requests and closed connections, and what to do about them.

use kafka_protocol::ResponseError;

use super::{Finding, readable};
use crate::api::request::activity::Refusal;
use crate::api::request::context::api_name;
use crate::protocol::schema::ApiKey;

pub fn of_refusal(refusal: &Refusal) -> Finding {
    let (what, advice) = kind(refusal.api_key, refusal.error);
    let subject = if refusal.subject.is_empty() { String::new() } else { format!(" of {}", refusal.subject) };
    let times = if refusal.count == 1 { String::new() } else { format!("{} times, most recently ", refusal.count) };
    let ago = readable(refusal.last.elapsed());
    let sentence = format!("{}{subject} was refused {times}{ago} ago: {}", api_name(refusal.api_key), refusal.message);
    Finding::new(what, sentence, advice)
}

fn kind(api_key: i16, error: ResponseError) -> (&'static str, &'static str) {
    let is_produce = api_key == ApiKey::Produce as i16;
    match error {
        ResponseError::UnknownTopicOrPartition | ResponseError::UnknownTopicId => (
            "unknown_topic",
            "create the topic, correct its name in the client, or set auto.create.topics.enable=true; until then clients retry forever",
        ),
        ResponseError::InvalidTopicException => (
            "invalid_topic",
            "a name has 1 to 249 of the characters a-z A-Z 0-9 . _ -; clients cannot write to internal topics",
        ),
        ResponseError::OffsetOutOfRange => (
            "offset_out_of_range",
            "the records at this offset were deleted, or the topic was deleted and created again: set auto.offset.reset, or reset the group with kafka-consumer-groups --reset-offsets",
        ),
        ResponseError::UnknownMemberId => (
            "not_a_member",
            "the group has removed this member (its session or max.poll.interval.ms expired, see the broker's log): the client must join again",
        ),
        ResponseError::IllegalGeneration => (
            "old_generation",
            "the group has rebalanced without this member: the client must join again before it commits",
        ),
        ResponseError::FencedInstanceId => {
            ("fenced_instance", "another consumer uses the same group.instance.id: give each consumer its own")
        }
        ResponseError::InconsistentGroupProtocol => (
            "inconsistent_protocol",
            "the members of a group need a common assignor: compare partition.assignment.strategy, and do not mix libraries or protocol types in a group",
        ),
        ResponseError::InvalidSessionTimeout => (
            "session_timeout",
            "session.timeout.ms must be between the broker's group.min.session.timeout.ms and group.max.session.timeout.ms",
        ),
        ResponseError::GroupMaxSizeReached => {
            ("group_full", "the group already has the maximum number of members, group.max.size")
        }
        ResponseError::NotLeaderOrFollower
        | ResponseError::LeaderNotAvailable
        | ResponseError::FencedLeaderEpoch
        | ResponseError::UnknownLeaderEpoch => (
            "no_leader",
            "this broker does not lead the partition: clients refresh their metadata and retry; if this continues, check kafka-topics --describe",
        ),
        ResponseError::NotEnoughReplicas | ResponseError::NotEnoughReplicasAfterAppend => (
            "not_enough_replicas",
            "restart the brokers of the missing replicas, or lower the topic's min.insync.replicas",
        ),
        ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge => (
            "too_large",
            "raise the topic's max.message.bytes (for all topics, the broker's message.max.bytes), or lower the producer's batch.size and max.request.size",
        ),
        ResponseError::InvalidTimestamp => (
            "timestamp",
            "the records' timestamps differ too much from the broker's clock: compare the clocks, or change the topic's message.timestamp.before.max.ms or message.timestamp.after.max.ms",
        ),
        ResponseError::KafkaStorageError => (
            "store",
            "a log directory or the bucket cannot be written or read: this broker's own findings, /healthz and /ready say why",
        ),
        ResponseError::CorruptMessage if !is_produce => (
            "damaged_records",
            "the disk has damaged these records. If the partition has other replicas, start their brokers and wait: they have a copy. If it has none, let the consumer seek behind the records, or stop the broker and run `ottla store repair`, which removes them",
        ),
        ResponseError::CorruptMessage | ResponseError::InvalidRecord => (
            "bad_records",
            "the producer sent invalid records: check its serializer, its library, and everything between it and the broker",
        ),
        ResponseError::RequestTimedOut if is_produce => (
            "not_acknowledged",
            "the records are written, but were not acknowledged within the producer's request.timeout.ms: check the disk's latency",
        ),
        ResponseError::OutOfOrderSequenceNumber | ResponseError::InvalidProducerEpoch => (
            "producer_sequence",
            "batches of an idempotent producer were lost, or two producers use the same id: restart the producer",
        ),
        ResponseError::TransactionalIdAuthorizationFailed => (
            "no_transactions",
            "permit the producer's user to write and describe this transactional.id, or change transactional.id",
        ),
        ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable => (
            "no_coordinator",
            "another broker coordinates it, or none until a leader is elected: clients look for it again by themselves",
        ),
        ResponseError::InvalidConfig => (
            "invalid_config",
            "the message names the key and the values that it allows; `ottla config-docs` lists all keys",
        ),
        ResponseError::InvalidPartitions | ResponseError::InvalidReplicationFactor => (
            "invalid_topic",
            "partitions can only be added, and there cannot be more replicas than brokers: also check num.partitions and default.replication.factor",
        ),
        ResponseError::TopicAlreadyExists => ("topic_exists", "use the existing topic, or choose another name"),
        ResponseError::TopicDeletionDisabled => {
            ("deletion_disabled", "set delete.topic.enable=true in the broker's configuration")
        }
        ResponseError::NonEmptyGroup | ResponseError::GroupSubscribedToTopic => {
            ("group_in_use", "stop the group's consumers first, or wait until their session.timeout.ms has expired")
        }
        ResponseError::GroupIdNotFound => {
            ("unknown_group", "compare it with the client's group.id; `kafka-consumer-groups --list` lists all groups")
        }
        ResponseError::UnsupportedVersion => (
            "feature_off",
            "the cluster has not finalised this feature since its last upgrade: when all nodes run the new version, run `kafka-features --bootstrap-server HOST:PORT upgrade --release-version 4.4`; for a group, also check group.coordinator.rebalance.protocols",
        ),
        ResponseError::SecurityDisabled => {
            ("no_authorizer", "this broker has no ACLs: every client that reaches its port may do everything")
        }
        _ => ("refused", "the message says what the broker refused"),
    }
}

/// Explains why the broker closed a connection. `why` is the reason in the log.
pub fn of_closed(why: &str, listener: &str) -> Finding {
    let (what, advice) = if why.contains("TLS") {
        ("tls_to_plaintext", format!("listener {listener} is plaintext: set security.protocol=PLAINTEXT in the client"))
    } else if why.contains("HTTP") {
        (
            "http_to_kafka",
            format!("listener {listener} is for Kafka clients: metrics and /why are on the port in metrics.address"),
        )
    } else if why.contains("is not supported") {
        ("unknown_version", "the client uses an API version that this broker does not support: let it send ApiVersions first, or set an older version of Kafka in it".to_owned())
    } else if why.contains("socket.request.max.bytes") {
        (
            "too_long",
            "let the client send less at once (max.request.size), or raise socket.request.max.bytes or the broker's memory limit; or the client does not use Kafka's protocol"
                .to_owned(),
        )
    } else if why.contains("max.connections.per.ip") {
        (
            "too_many_connections",
            "close unneeded connections (check for a new client per request or a pool without a limit), or raise max.connections.per.ip, which needs no restart"
                .to_owned(),
        )
    } else if why.contains("acks=0") {
        (
            "unacknowledged_produce_failed",
            "with acks=0 a producer receives no errors: use acks=1 or acks=all to see the reason".to_owned(),
        )
    } else {
        (
            "closed",
            "check the client's library and everything between it and the broker (a proxy, a load balancer)".to_owned(),
        )
    };
    Finding::new(what, format!("its connection to listener {listener} was closed: {why}"), advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::time::Instant;

    #[test]
    fn a_refusal_has_its_count_reason_and_advice() {
        let refusal = Refusal {
            api_key: 1,
            error: ResponseError::OffsetOutOfRange,
            subject: Arc::from("orders-0"),
            message: Arc::from("offset 7 is outside of 10..20"),
            count: 3,
            last: Instant::now(),
        };
        let finding = of_refusal(&refusal);
        assert!(
            finding.sentence.starts_with("Fetch of orders-0 was refused 3 times, most recently ")
                && finding.sentence.ends_with(" ago: offset 7 is outside of 10..20"),
            "{finding:?}"
        );
        assert!(finding.what == "offset_out_of_range" && finding.advice.contains("auto.offset.reset"));
    }

    #[test]
    fn each_kind_of_refusal_has_its_advice() {
        let produce = ApiKey::Produce as i16;
        for (error, what, part) in [
            (ResponseError::NotLeaderOrFollower, "no_leader", "kafka-topics --describe"),
            (ResponseError::NotEnoughReplicas, "not_enough_replicas", "min.insync.replicas"),
            (ResponseError::KafkaStorageError, "store", "/healthz"),
            (ResponseError::RequestTimedOut, "not_acknowledged", "request.timeout.ms"),
            (ResponseError::NonEmptyGroup, "group_in_use", "stop the group's consumers"),
            (ResponseError::UnsupportedVersion, "feature_off", "kafka-features"),
        ] {
            let (found, advice) = kind(produce, error);
            assert!(found == what && advice.contains(part), "{error:?}: {found}: {advice}");
        }
        let (found, advice) = kind(ApiKey::Fetch as i16, ResponseError::CorruptMessage);
        assert!(found == "damaged_records" && advice.contains("ottla store repair"), "{found}: {advice}");
    }

    #[test]
    fn the_reason_of_a_closed_connection_selects_the_advice() {
        for (why, what) in [
            ("the client uses TLS, but this listener is plaintext", "tls_to_plaintext"),
            ("the client uses HTTP, but this listener is for Kafka clients", "http_to_kafka"),
            ("Produce version 99 is not supported, only 0 to 13", "unknown_version"),
            (
                "the request has 99 bytes, but this broker takes at most 9 (socket.request.max.bytes, or a quarter of the memory that it may use)",
                "too_long",
            ),
            ("the request's length is -1", "closed"),
            (
                "max.connections.per.ip allows 2 connections per address
",
                "too_many_connections",
            ),
        ] {
            assert_eq!(of_closed(why, "PLAINTEXT").what, what);
        }
    }
}
