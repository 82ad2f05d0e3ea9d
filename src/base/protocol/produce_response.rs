//! Encodes ProduceResponse v0-13. The generated struct and its encoder cost a short request a twentieth of its time.

use bytes::{BufMut, BytesMut};
use std::sync::Arc;
use uuid::Uuid;

use super::fetch_response::{NodeEndpoint, put_endpoints, put_leader};
use super::header;
use super::schema::ApiKey;
use super::wire::{put_length, put_nullable_string, put_string};

const THROTTLE_VERSION: i16 = 1;
const APPEND_TIME_VERSION: i16 = 2;
const LOG_START_VERSION: i16 = 5;
/// First version that explains errors (KIP-467).
const RECORD_ERRORS_VERSION: i16 = 8;
const FLEXIBLE_VERSION: i16 = 9;
/// First version that returns the current leader (KIP-951).
const CURRENT_LEADER_VERSION: i16 = 10;
/// First version that names topics by id (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;

const CURRENT_LEADER_TAG: u32 = 0;

#[derive(Debug, Default)]
pub struct ProduceReply {
    pub topics: Vec<TopicReply>,
    pub throttle_time_ms: i32,
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug)]
pub struct TopicReply {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partitions: Vec<PartitionReply>,
}

#[derive(Debug, Default)]
pub struct PartitionReply {
    pub index: i32,
    pub error_code: i16,
    pub base_offset: i64,
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
    /// The index of each wrong record in its batch, and what is wrong.
    pub record_errors: Vec<(i32, String)>,
    pub error_message: Option<String>,
    /// Leader id and epoch.
    pub current_leader: Option<(i32, i32)>,
}

impl ProduceReply {
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionReply> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }
}

/// Encodes the reply with its header. Leaves out what this version does not have.
pub fn encode(version: i16, correlation_id: i32, reply: &ProduceReply) -> BytesMut {
    let flexible = version >= FLEXIBLE_VERSION;
    let mut out = BytesMut::with_capacity(256);
    header::put_response(&mut out, ApiKey::Produce as i16, version, correlation_id);
    put_length(&mut out, flexible, reply.topics.len());
    for topic in &reply.topics {
        match version >= TOPIC_ID_VERSION {
            true => out.put_u128(topic.topic_id.as_u128()),
            false => put_string(&mut out, flexible, &topic.topic),
        }
        put_length(&mut out, flexible, topic.partitions.len());
        topic.partitions.iter().for_each(|partition| put_partition(&mut out, version, partition));
        if flexible {
            out.put_u8(0);
        }
    }
    if version >= THROTTLE_VERSION {
        out.put_i32(reply.throttle_time_ms);
    }
    if flexible {
        put_endpoints(&mut out, if version >= CURRENT_LEADER_VERSION { &reply.node_endpoints } else { &[] });
    }
    out
}

fn put_partition(out: &mut BytesMut, version: i16, partition: &PartitionReply) {
    let flexible = version >= FLEXIBLE_VERSION;
    out.put_i32(partition.index);
    out.put_i16(partition.error_code);
    out.put_i64(partition.base_offset);
    if version >= APPEND_TIME_VERSION {
        out.put_i64(partition.log_append_time_ms);
    }
    if version >= LOG_START_VERSION {
        out.put_i64(partition.log_start_offset);
    }
    if version >= RECORD_ERRORS_VERSION {
        put_length(out, flexible, partition.record_errors.len());
        for (batch_index, message) in &partition.record_errors {
            out.put_i32(*batch_index);
            put_string(out, flexible, message);
            if flexible {
                out.put_u8(0);
            }
        }
        put_nullable_string(out, flexible, partition.error_message.as_deref());
    }
    if flexible {
        // Kafka leaves out a tagged field that has its default value.
        let leader = partition.current_leader.filter(|leader| version >= CURRENT_LEADER_VERSION && *leader != (-1, -1));
        out.put_u8(u8::from(leader.is_some()));
        leader.into_iter().for_each(|leader| put_leader(out, CURRENT_LEADER_TAG, leader));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode_reply;
    use kafka_protocol::messages::produce_response as generated;
    use kafka_protocol::messages::{BrokerId, ProduceResponse, TopicName};
    use kafka_protocol::protocol::StrBytes;

    fn sample(has_errors: bool) -> ProduceReply {
        let written = |index| PartitionReply {
            index,
            base_offset: 1 << 40,
            log_append_time_ms: -1,
            log_start_offset: 7,
            ..PartitionReply::default()
        };
        let refused = |current_leader| PartitionReply {
            error_code: 87,
            record_errors: vec![(3, "no key".into()), (5, "late".repeat(50))],
            error_message: Some("two records are wrong".into()),
            current_leader,
            ..written(9)
        };
        let topic = |number: u8| {
            let errors = [None, Some((2, 11)), Some((-1, -1))].map(refused).into_iter().filter(|_| has_errors);
            let partitions = (0..number.into()).map(written).chain(errors).collect();
            TopicReply { topic: format!("topic-{number}").into(), topic_id: Uuid::from_u128(number.into()), partitions }
        };
        let endpoint =
            |rack: Option<&str>| NodeEndpoint { node_id: 2, host: "b".into(), port: 9, rack: rack.map(Arc::from) };
        let node_endpoints = [None, Some("east")].map(endpoint).into_iter().filter(|_| has_errors).collect();
        ProduceReply { topics: [0, 1, 200].map(topic).into(), throttle_time_ms: 30, node_endpoints }
    }

    fn as_generated(reply: &ProduceReply, version: i16) -> ProduceResponse {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let has_leaders = version >= CURRENT_LEADER_VERSION;
        let partition = |one: &PartitionReply| {
            let (leader, epoch) = one.current_leader.filter(|_| has_leaders).unwrap_or((-1, -1));
            let leader =
                generated::LeaderIdAndEpoch::default().with_leader_id(BrokerId(leader)).with_leader_epoch(epoch);
            let errors = one.record_errors.iter().map(|(index, message)| {
                let error = generated::BatchIndexAndErrorMessage::default().with_batch_index(*index);
                error.with_batch_index_error_message(Some(text(message)))
            });
            generated::PartitionProduceResponse::default()
                .with_index(one.index)
                .with_error_code(one.error_code)
                .with_base_offset(one.base_offset)
                .with_log_append_time_ms(one.log_append_time_ms)
                .with_log_start_offset(one.log_start_offset)
                .with_record_errors(errors.collect())
                .with_error_message(one.error_message.as_deref().map(text))
                .with_current_leader(leader)
        };
        let topics = reply.topics.iter().map(|topic| {
            generated::TopicProduceResponse::default()
                .with_name(TopicName(text(&topic.topic)))
                .with_topic_id(topic.topic_id)
                .with_partition_responses(topic.partitions.iter().map(partition).collect())
        });
        let endpoints = reply.node_endpoints.iter().filter(|_| has_leaders).map(|node| {
            let endpoint = generated::NodeEndpoint::default().with_node_id(BrokerId(node.node_id));
            endpoint.with_host(text(&node.host)).with_port(node.port).with_rack(node.rack.as_deref().map(text))
        });
        let response = ProduceResponse::default().with_responses(topics.collect());
        response.with_throttle_time_ms(reply.throttle_time_ms).with_node_endpoints(endpoints.collect())
    }

    #[test]
    fn the_bytes_are_those_of_the_generated_encoder() {
        for version in 0..=13 {
            for reply in [ProduceReply::default(), sample(false), sample(true)] {
                let wanted = encode_reply(ApiKey::Produce as i16, version, 5, &as_generated(&reply, version)).unwrap();
                assert_eq!(encode(version, 5, &reply), wanted, "version {version}");
            }
        }
    }
}
