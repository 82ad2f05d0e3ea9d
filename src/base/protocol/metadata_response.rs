//! Encodes MetadataResponse v0-13 from borrowed parts. The generated struct would need three lists for each partition, and clients ask for thousands.

use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use super::fetch_response::NodeEndpoint;
use super::header;
use super::schema::ApiKey;
use super::wire::{put_length, put_nullable_string, put_string};

/// First version with racks, the controller and internal topics.
const RACK_VERSION: i16 = 1;
const CLUSTER_ID_VERSION: i16 = 2;
const THROTTLE_VERSION: i16 = 3;
const OFFLINE_VERSION: i16 = 5;
const LEADER_EPOCH_VERSION: i16 = 7;
const TOPIC_OPERATIONS_VERSION: i16 = 8;
/// The versions that say what the client may do with the cluster. Later, DescribeCluster does.
pub const CLUSTER_OPERATIONS_VERSIONS: std::ops::RangeInclusive<i16> = 8..=10;
const FLEXIBLE_VERSION: i16 = 9;
const TOPIC_ID_VERSION: i16 = 10;
/// First version with an error for the whole response (KIP-1102).
pub const ERROR_VERSION: i16 = 13;

/// What stands before the topics.
pub struct Cluster<'a> {
    pub brokers: &'a [NodeEndpoint],
    pub cluster_id: &'a str,
    pub controller_id: i32,
}

pub struct TopicHead<'a> {
    pub error_code: i16,
    /// `None` only for a topic that was asked for by its id.
    pub name: Option<&'a str>,
    pub topic_id: Uuid,
    pub is_internal: bool,
}

pub struct PartitionRow<'a> {
    pub error_code: i16,
    pub partition_index: i32,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub replicas: &'a [i32],
    pub isr: &'a [i32],
    pub offline_replicas: &'a [i32],
}

/// A response with its header. The caller adds as many topics and partitions as it has announced.
pub struct Encoder {
    out: BytesMut,
    version: i16,
    flexible: bool,
}

impl Encoder {
    pub fn begin(version: i16, correlation_id: i32, cluster: &Cluster<'_>, topics: usize) -> Self {
        let flexible = version >= FLEXIBLE_VERSION;
        let mut this = Encoder { out: BytesMut::with_capacity(512), version, flexible };
        header::put_response(&mut this.out, ApiKey::Metadata as i16, version, correlation_id);
        if version >= THROTTLE_VERSION {
            this.out.put_i32(0);
        }
        put_length(&mut this.out, flexible, cluster.brokers.len());
        for broker in cluster.brokers {
            this.out.put_i32(broker.node_id);
            put_string(&mut this.out, flexible, &broker.host);
            this.out.put_i32(broker.port);
            if version >= RACK_VERSION {
                put_nullable_string(&mut this.out, flexible, broker.rack.as_deref());
            }
            this.end_struct();
        }
        if version >= CLUSTER_ID_VERSION {
            put_string(&mut this.out, flexible, cluster.cluster_id);
        }
        if version >= RACK_VERSION {
            this.out.put_i32(cluster.controller_id);
        }
        put_length(&mut this.out, flexible, topics);
        this
    }

    pub fn begin_topic(&mut self, topic: &TopicHead<'_>, partitions: usize) {
        self.out.put_i16(topic.error_code);
        put_nullable_string(&mut self.out, self.flexible, topic.name);
        if self.version >= TOPIC_ID_VERSION {
            self.out.put_u128(topic.topic_id.as_u128());
        }
        if self.version >= RACK_VERSION {
            self.out.put_u8(u8::from(topic.is_internal));
        }
        put_length(&mut self.out, self.flexible, partitions);
    }

    pub fn add_partition(&mut self, partition: &PartitionRow<'_>) {
        self.out.put_i16(partition.error_code);
        self.out.put_i32(partition.partition_index);
        self.out.put_i32(partition.leader_id);
        if self.version >= LEADER_EPOCH_VERSION {
            self.out.put_i32(partition.leader_epoch);
        }
        self.put_ids(partition.replicas);
        self.put_ids(partition.isr);
        if self.version >= OFFLINE_VERSION {
            self.put_ids(partition.offline_replicas);
        }
        self.end_struct();
    }

    pub fn end_topic(&mut self, authorized_operations: i32) {
        if self.version >= TOPIC_OPERATIONS_VERSION {
            self.out.put_i32(authorized_operations);
        }
        self.end_struct();
    }

    /// The time for quotas comes last, because it includes the encoding.
    pub fn finish(mut self, authorized_operations: i32, throttle_time_ms: i32) -> BytesMut {
        if CLUSTER_OPERATIONS_VERSIONS.contains(&self.version) {
            self.out.put_i32(authorized_operations);
        }
        if self.version >= ERROR_VERSION {
            self.out.put_i16(0);
        }
        self.end_struct();
        let body = self.out.get_mut(header::response_size(ApiKey::Metadata as i16, self.version)..);
        if let Some(place) = body.and_then(<[u8]>::first_chunk_mut).filter(|_| self.version >= THROTTLE_VERSION) {
            *place = throttle_time_ms.to_be_bytes();
        }
        self.out
    }

    fn put_ids(&mut self, ids: &[i32]) {
        put_length(&mut self.out, self.flexible, ids.len());
        ids.iter().for_each(|id| self.out.put_i32(*id));
    }

    fn end_struct(&mut self) {
        if self.flexible {
            self.out.put_u8(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode_reply;
    use kafka_protocol::messages::metadata_response::*;
    use kafka_protocol::messages::{BrokerId, TopicName};
    use kafka_protocol::protocol::StrBytes;

    #[test]
    fn each_version_has_the_bytes_of_the_generated_encoder() {
        let (text, topic_id) = (StrBytes::from_static_str, Uuid::from_u128(77));
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let (replicas, isr, offline_replicas): (&[i32], &[i32], &[i32]) = (&[3, 1, 2], &[3, 1], &[2]);
        for version in 0..=13 {
            let brokers = [NodeEndpoint { node_id: 3, host: "host".into(), port: 9092, rack: Some("east".into()) }];
            let cluster = Cluster { brokers: &brokers, cluster_id: "cluster", controller_id: 3 };
            let mut encoder = Encoder::begin(version, 42, &cluster, 2);
            encoder.begin_topic(&TopicHead { error_code: 0, name: Some("known"), topic_id, is_internal: true }, 1);
            let (partition_index, leader_id, leader_epoch) = (4, 3, 8);
            let row = PartitionRow {
                error_code: 9,
                partition_index,
                leader_id,
                leader_epoch,
                replicas,
                isr,
                offline_replicas,
            };
            encoder.add_partition(&row);
            encoder.end_topic(248);
            let name = (version < 12).then_some("missing");
            encoder.begin_topic(&TopicHead { error_code: 100, name, topic_id, is_internal: false }, 0);
            encoder.end_topic(i32::MIN);

            // The generated encoder refuses values that a version cannot hold.
            let since = |first: i16, value: i32| if version >= first { value } else { i32::MIN };
            let partition = MetadataResponsePartition::default()
                .with_error_code(9)
                .with_partition_index(4)
                .with_leader_id(BrokerId(3))
                .with_leader_epoch(8)
                .with_replica_nodes(ids(replicas))
                .with_isr_nodes(ids(isr))
                .with_offline_replicas(ids(offline_replicas));
            let topic = MetadataResponseTopic::default().with_topic_id(topic_id);
            let known = topic.clone().with_name(Some(TopicName(text("known")))).with_is_internal(true);
            let known = known.with_partitions(vec![partition]).with_topic_authorized_operations(since(8, 248));
            let missing = topic.with_error_code(100).with_name(name.map(|name| TopicName(text(name))));
            let broker = MetadataResponseBroker::default().with_node_id(BrokerId(3)).with_host(text("host"));
            let generated = MetadataResponse::default()
                .with_throttle_time_ms(5)
                .with_brokers(vec![broker.with_port(9092).with_rack(Some(text("east")))])
                .with_cluster_id(Some(text("cluster")))
                .with_controller_id(BrokerId(3))
                .with_topics(vec![known, missing])
                .with_cluster_authorized_operations(if version <= 10 { since(8, 6) } else { i32::MIN });
            let generated = encode_reply(ApiKey::Metadata as i16, version, 42, &generated).expect("encoded");
            assert_eq!(encoder.finish(6, 5), generated, "version {version}");
        }
    }
}
