//! Writes ShareFetchResponse v1 as a list of pieces, as [`super::fetch_response`] does. The generated encoder would
//! copy every record.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use uuid::Uuid;

use super::fetch_response::{NodeEndpoint, RecordsTooLong, put_endpoint};
use super::header;
use super::varint;
use super::wire::{put_length, put_nullable_string};
use crate::types::piece::Piece;

#[derive(Clone, Debug, Default)]
pub struct ShareFetchReply {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<String>,
    pub lock_timeout_ms: i32,
    pub topics: Vec<(Uuid, Vec<SharePartitionReply>)>,
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// First offset, last offset (inclusive) and number of deliveries.
pub type Acquired = (i64, i64, i16);

#[derive(Clone, Debug, Default)]
pub struct SharePartitionReply {
    pub partition_index: i32,
    pub error_code: i16,
    pub error_message: Option<String>,
    pub acknowledge_error_code: i16,
    pub acknowledge_error_message: Option<String>,
    /// Id and epoch of the leader, if the client has asked another broker.
    pub current_leader: Option<(i32, i32)>,
    pub records: Vec<Bytes>,
    pub acquired: Vec<Acquired>,
}

/// Encodes header and body.
///
/// # Errors
/// More than 2 GiB of records for one partition.
pub fn encode(version: i16, correlation_id: i32, reply: &ShareFetchReply) -> Result<Vec<Piece>, RecordsTooLong> {
    let mut pieces = Vec::new();
    let mut out = BytesMut::with_capacity(256);
    header::put_response(&mut out, ApiKey::ShareFetch as i16, version, correlation_id);
    out.put_i32(reply.throttle_time_ms);
    out.put_i16(reply.error_code);
    put_nullable_string(&mut out, true, reply.error_message.as_deref());
    out.put_i32(reply.lock_timeout_ms);
    put_length(&mut out, true, reply.topics.len());
    for (topic_id, partitions) in &reply.topics {
        out.put_u128(topic_id.as_u128());
        put_length(&mut out, true, partitions.len());
        for partition in partitions {
            put_partition(&mut out, &mut pieces, partition)?;
        }
        out.put_u8(0);
    }
    put_length(&mut out, true, reply.node_endpoints.len());
    reply.node_endpoints.iter().for_each(|endpoint| put_endpoint(&mut out, endpoint));
    out.put_u8(0);
    pieces.push(out.freeze().into());
    Ok(pieces)
}

fn put_partition(
    out: &mut BytesMut,
    pieces: &mut Vec<Piece>,
    partition: &SharePartitionReply,
) -> Result<(), RecordsTooLong> {
    out.put_i32(partition.partition_index);
    out.put_i16(partition.error_code);
    put_nullable_string(out, true, partition.error_message.as_deref());
    out.put_i16(partition.acknowledge_error_code);
    put_nullable_string(out, true, partition.acknowledge_error_message.as_deref());
    let (leader_id, leader_epoch) = partition.current_leader.unwrap_or((0, 0));
    out.put_i32(leader_id);
    out.put_i32(leader_epoch);
    out.put_u8(0);
    let bytes: usize = partition.records.iter().map(Bytes::len).sum();
    let length =
        u32::try_from(bytes).ok().filter(|length| *length < i32::MAX as u32).ok_or(RecordsTooLong { bytes })?;
    varint::put_unsigned(out, length + 1);
    if bytes > 0 {
        pieces.push(out.split().freeze().into());
        pieces.extend(partition.records.iter().cloned().map(Piece::Memory));
    }
    put_length(out, true, partition.acquired.len());
    for (first_offset, last_offset, delivery_count) in &partition.acquired {
        out.put_i64(*first_offset);
        out.put_i64(*last_offset);
        out.put_i16(*delivery_count);
        out.put_u8(0);
    }
    out.put_u8(0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::ShareFetchResponse;
    use kafka_protocol::protocol::Decodable;

    #[test]
    fn kafka_protocol_reads_what_is_written() {
        let partition = SharePartitionReply {
            partition_index: 3,
            acknowledge_error_code: 121,
            acknowledge_error_message: Some("held by another".into()),
            current_leader: Some((4, 5)),
            records: vec![Bytes::from_static(b"abc"), Bytes::from_static(b"def")],
            acquired: vec![(10, 19, 2)],
            ..SharePartitionReply::default()
        };
        let topic_id = Uuid::from_u128(7);
        let endpoint = NodeEndpoint { node_id: 4, host: "h".into(), port: 9092, rack: None };
        let reply = ShareFetchReply {
            lock_timeout_ms: 30_000,
            topics: vec![(topic_id, vec![partition])],
            node_endpoints: vec![endpoint],
            ..ShareFetchReply::default()
        };
        let mut bytes = BytesMut::new();
        for piece in encode(1, 9, &reply).unwrap() {
            bytes.extend_from_slice(&piece.into_memory().unwrap());
        }
        // Skips the correlation id and the header's tagged fields.
        let mut body = bytes.freeze().slice(5..);
        let read = ShareFetchResponse::decode(&mut body, 1).unwrap();
        assert!(body.is_empty());
        assert_eq!((read.acquisition_lock_timeout_ms, read.responses[0].topic_id), (30_000, topic_id));
        let partition = &read.responses[0].partitions[0];
        assert_eq!((partition.partition_index, partition.acknowledge_error_code), (3, 121));
        assert_eq!(partition.records.as_deref(), Some(&b"abcdef"[..]));
        assert_eq!((partition.acquired_records[0].last_offset, partition.acquired_records[0].delivery_count), (19, 2));
        assert_eq!((partition.current_leader.leader_epoch, &*read.node_endpoints[0].host), (5, "h"));
    }
}
