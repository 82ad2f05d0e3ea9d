//! Decodes FetchRequest v0-18 in one pass. The generated decoder needs a pass of [`super::guard`] first, and its structs would have to be copied once more.

use std::sync::Arc;
use uuid::Uuid;

use super::codec::{CodecError, MAX_DECODED_BYTES};
use super::guard::DECODED_ELEMENT_BYTES;
use super::schema::ApiKey;
use super::wire::{self, WireError};

/// First version with a limit for the whole response (KIP-74).
pub const MAX_BYTES_VERSION: i16 = 3;
/// First version with transactions and record batches (KIP-98).
pub const BATCH_VERSION: i16 = 4;
const LOG_START_VERSION: i16 = 5;
/// First version with sessions (KIP-227).
const SESSION_VERSION: i16 = 7;
const LEADER_EPOCH_VERSION: i16 = 9;
const RACK_VERSION: i16 = 11;
/// First flexible version, which also has the last fetched epoch (KIP-482, KIP-595).
const FLEXIBLE_VERSION: i16 = 12;
/// First version that names topics by id (KIP-516).
const TOPIC_ID_VERSION: i16 = 13;
/// From this version on, a tagged field names the follower (KIP-903).
const REPLICA_STATE_VERSION: i16 = 15;

const REPLICA_STATE_TAG: u32 = 1;

type Reader<'a> = wire::Reader<&'a [u8]>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct FetchRequest {
    /// Negative for consumers and tools.
    pub replica_id: i32,
    /// The follower's broker epoch, or -1.
    pub replica_epoch: i64,
    pub max_wait_ms: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub isolation_level: i8,
    pub session_id: i32,
    pub session_epoch: i32,
    /// Each topic's name and id, and how many of `partitions` belong to it.
    pub topics: Vec<(Arc<str>, Uuid, usize)>,
    pub partitions: Vec<FetchPartition>,
    pub forgotten: Vec<PartitionName>,
    pub rack_id: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// Zero below v13.
    pub topic_id: Uuid,
    /// Empty from v13 on.
    pub topic: Arc<str>,
    pub partition: i32,
    pub fetch_offset: i64,
    pub max_bytes: i32,
    /// -1 if the client did not send it.
    pub current_leader_epoch: i32,
    /// -1 if the client did not send it.
    pub last_fetched_epoch: i32,
    /// Where the follower's log starts. -1 from a consumer.
    pub log_start_offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionName {
    pub topic_id: Uuid,
    pub topic: Arc<str>,
    pub partition: i32,
}

impl FetchPartition {
    pub fn name(&self) -> PartitionName {
        PartitionName { topic_id: self.topic_id, topic: Arc::clone(&self.topic), partition: self.partition }
    }
}

/// Decodes a request's body. Bytes after it are ignored, as in Kafka.
pub fn decode(api_version: i16, body: &[u8]) -> Result<FetchRequest, CodecError> {
    let api_key = ApiKey::Fetch as i16;
    let reader = Reader::new(body, api_version >= FLEXIBLE_VERSION);
    Decoder { reader, version: api_version, elements: 0 }.request().map_err(|refusal| match refusal {
        Refusal::Wire(error) => CodecError::Guard { api_key, api_version, error: error.into() },
        Refusal::TooLarge(bytes) => CodecError::TooLarge { api_key, api_version, bytes },
    })
}

enum Refusal {
    Wire(WireError),
    TooLarge(usize),
}

impl From<WireError> for Refusal {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}

struct Decoder<'a> {
    reader: Reader<'a>,
    version: i16,
    /// Of all arrays so far.
    elements: usize,
}

impl<'a> Decoder<'a> {
    fn request(mut self) -> Result<FetchRequest, Refusal> {
        let has_session = self.version >= SESSION_VERSION;
        let mut request = FetchRequest {
            replica_id: if self.version < REPLICA_STATE_VERSION { self.reader.i32("replicaId")? } else { -1 },
            replica_epoch: -1,
            max_wait_ms: self.reader.i32("maxWaitMs")?,
            min_bytes: self.reader.i32("minBytes")?,
            max_bytes: if self.version >= MAX_BYTES_VERSION { self.reader.i32("maxBytes")? } else { i32::MAX },
            isolation_level: if self.version >= BATCH_VERSION { self.reader.i8("isolationLevel")? } else { 0 },
            session_id: if has_session { self.reader.i32("sessionId")? } else { 0 },
            session_epoch: self.i32_from(SESSION_VERSION, "sessionEpoch")?,
            ..FetchRequest::default()
        };
        for _ in 0..self.array("topics")? {
            let ((topic, topic_id), count) = (self.topic()?, self.array("partitions")?);
            for _ in 0..count {
                request.partitions.push(self.partition(&topic, topic_id)?);
            }
            request.topics.push((topic, topic_id, count));
            self.reader.skip_tagged_fields("topics")?;
        }
        for _ in 0..if has_session { self.array("forgottenTopicsData")? } else { 0 } {
            let (topic, topic_id) = self.topic()?;
            for _ in 0..self.array("partitions")? {
                let partition = self.reader.i32("partitions")?;
                request.forgotten.push(PartitionName { topic_id, topic: Arc::clone(&topic), partition });
            }
            self.reader.skip_tagged_fields("forgottenTopicsData")?;
        }
        if self.version >= RACK_VERSION {
            self.text("rackId")?.clone_into(&mut request.rack_id);
        }
        if self.reader.is_flexible() {
            self.tagged_fields(&mut request)?;
        }
        Ok(request)
    }

    fn partition(&mut self, topic: &Arc<str>, topic_id: Uuid) -> Result<FetchPartition, WireError> {
        let partition = FetchPartition {
            topic_id,
            topic: Arc::clone(topic),
            partition: self.reader.i32("partition")?,
            current_leader_epoch: self.i32_from(LEADER_EPOCH_VERSION, "currentLeaderEpoch")?,
            fetch_offset: self.reader.i64("fetchOffset")?,
            last_fetched_epoch: self.i32_from(FLEXIBLE_VERSION, "lastFetchedEpoch")?,
            log_start_offset: if self.version >= LOG_START_VERSION { self.reader.i64("logStartOffset")? } else { -1 },
            max_bytes: self.reader.i32("partitionMaxBytes")?,
        };
        self.reader.skip_tagged_fields("partitions")?;
        Ok(partition)
    }

    fn tagged_fields(&mut self, request: &mut FetchRequest) -> Result<(), WireError> {
        const TAGS: &str = "tagged fields";
        for _ in 0..self.reader.unsigned_varint(TAGS)? {
            let (tag, length) = (self.reader.unsigned_varint(TAGS)?, self.reader.unsigned_varint(TAGS)?);
            let mut field = Reader::new(self.reader.take(length as usize, TAGS)?, true);
            if tag == REPLICA_STATE_TAG && self.version >= REPLICA_STATE_VERSION {
                (request.replica_id, request.replica_epoch) = (field.i32("replicaId")?, field.i64("replicaEpoch")?);
            }
        }
        Ok(())
    }

    fn topic(&mut self) -> Result<(Arc<str>, Uuid), WireError> {
        Ok(match self.version >= TOPIC_ID_VERSION {
            true => (Arc::from(""), self.reader.uuid("topicId")?),
            false => (Arc::from(self.text("topic")?), Uuid::nil()),
        })
    }

    /// -1 in earlier versions.
    fn i32_from(&mut self, version: i16, what: &'static str) -> Result<i32, WireError> {
        if self.version >= version { self.reader.i32(what) } else { Ok(-1) }
    }

    fn text(&mut self, what: &'static str) -> Result<&'a str, WireError> {
        let length = self.reader.string_length(what)?.ok_or(WireError::Length { what, length: -1 })?;
        std::str::from_utf8(self.reader.take(length, what)?).map_err(|_| WireError::NotUtf8 { what })
    }

    fn array(&mut self, what: &'static str) -> Result<usize, Refusal> {
        let count = self.reader.array(what)?;
        self.elements += count;
        match self.elements.saturating_mul(DECODED_ELEMENT_BYTES) {
            0..=MAX_DECODED_BYTES => Ok(count),
            bytes => Err(Refusal::TooLarge(bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::messages::{BrokerId, FetchRequest as Generated, TopicName, fetch_request as generated};
    use kafka_protocol::protocol::{Encodable, StrBytes};

    /// A request with everything that its version has, and what it means.
    fn sample(version: i16) -> (BytesMut, FetchRequest) {
        let since = |first: i16, value: i32| if version >= first { value } else { -1 };
        let (topic, topic_id): (Arc<str>, _) =
            if version >= 13 { ("".into(), Uuid::max()) } else { ("ü".into(), Uuid::nil()) };
        let name = TopicName(StrBytes::from_string(topic.to_string()));
        let wanted = |partition| FetchPartition {
            topic_id,
            topic: Arc::clone(&topic),
            partition,
            fetch_offset: 1 << 40,
            max_bytes: 1000,
            current_leader_epoch: since(9, 4),
            last_fetched_epoch: since(12, 3),
            log_start_offset: since(5, 77).into(),
        };
        let meant = FetchRequest {
            replica_id: 2,
            replica_epoch: since(15, 9).into(),
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 5000,
            isolation_level: 1,
            session_id: since(7, 12).max(0),
            session_epoch: since(7, 6),
            topics: [0, 3].map(|count| (Arc::clone(&topic), topic_id, count)).into(),
            partitions: (0..3).map(wanted).collect(),
            forgotten: (8..since(7, 10)).map(|partition| wanted(partition).name()).collect(),
            rack_id: if version >= 11 { "east".into() } else { String::new() },
        };
        let partitions = meant.partitions.iter().map(|one| {
            generated::FetchPartition::default()
                .with_partition(one.partition)
                .with_current_leader_epoch(one.current_leader_epoch)
                .with_fetch_offset(one.fetch_offset)
                .with_last_fetched_epoch(one.last_fetched_epoch)
                .with_log_start_offset(one.log_start_offset)
                .with_partition_max_bytes(one.max_bytes)
                .with_replica_directory_id(Uuid::max())
                .with_high_watermark(5)
        });
        let empty = generated::FetchTopic::default().with_topic(name.clone()).with_topic_id(topic_id);
        let mut request = Generated::default()
            .with_cluster_id(Some(StrBytes::from_static_str("cluster")))
            .with_max_wait_ms(meant.max_wait_ms)
            .with_min_bytes(meant.min_bytes)
            .with_max_bytes(meant.max_bytes)
            .with_isolation_level(meant.isolation_level)
            .with_session_id(meant.session_id)
            .with_session_epoch(meant.session_epoch)
            .with_topics(vec![empty.clone(), empty.with_partitions(partitions.collect())])
            .with_rack_id(StrBytes::from_string(meant.rack_id.clone()))
            .with_unknown_tagged_field(55, Bytes::from_static(b"later"));
        match version >= 15 {
            true => {
                request.replica_state =
                    generated::ReplicaState::default().with_replica_id(BrokerId(2)).with_replica_epoch(9)
            }
            false => request.replica_id = BrokerId(2),
        }
        if version >= 7 {
            let forgotten = generated::ForgottenTopic::default().with_topic(name).with_topic_id(topic_id);
            request.forgotten_topics_data.push(forgotten.with_partitions(vec![8, 9]));
        }
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        (body, meant)
    }

    #[test]
    fn requests_of_kafka_protocol_are_read_in_all_versions() {
        for version in 4..=18 {
            let (mut body, meant) = sample(version);
            for cut in 0..body.len() {
                assert!(decode(version, &body[..cut]).is_err(), "version {version} cut at {cut}");
            }
            body.extend_from_slice(b"trailing bytes are ignored");
            assert_eq!(decode(version, &body), Ok(meant), "version {version}");
        }
    }

    #[test]
    fn whatever_the_generated_decoder_takes_is_taken() {
        for version in 4..=18 {
            let (body, _) = sample(version);
            for (at, byte) in (0..body.len()).flat_map(|at| [0, 1, 2, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
                let mut changed = body.clone();
                changed[at] = byte;
                let ours = decode(version, &changed);
                if let Ok(theirs) = super::super::codec::decode::<Generated>(1, version, changed.freeze()) {
                    let offsets = theirs.topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.fetch_offset);
                    assert!(
                        ours.unwrap().partitions.iter().map(|one| one.fetch_offset).eq(offsets),
                        "{version} at {at}"
                    );
                }
            }
        }
    }

    #[test]
    fn too_many_partitions_are_refused_before_they_take_memory() {
        let forgotten = generated::ForgottenTopic::default().with_partitions(vec![0; 300_000]);
        let mut body = BytesMut::new();
        Generated::default().with_forgotten_topics_data(vec![forgotten]).encode(&mut body, 12).unwrap();
        assert!(matches!(decode(12, &body), Err(CodecError::TooLarge { .. })));
    }
}
