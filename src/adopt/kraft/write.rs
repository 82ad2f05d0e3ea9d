//! Writes a new metadata log for KRaft. Each record has its oldest version, which all of Kafka 3.3 to 4.4 read.
//!
//! Each node writes its own log, and those that stopped later know more. To Raft these logs look like the uncommitted
//! entries of different leaders, because each has an epoch of its own. It elects a node whose epoch is the highest of
//! a majority, and all others drop their logs and fetch that one's.

use bytes::Bytes;
use serde_json::json;
use uuid::Uuid;

use super::replay::{
    ACL, CONFIG, CONTROL_LEADER_CHANGE, CONTROL_SNAPSHOT_FOOTER, CONTROL_VOTERS, FEATURE_LEVEL, PARTITION,
    PRODUCER_IDS, QUOTA, REGISTER_BROKER, TOKEN, TOPIC, USER_CREDENTIAL,
};
use super::voters::{QUORUM_STATE, Voters};
use crate::cluster::decide::features::METADATA_VERSION;
use crate::cluster::{MetadataImage, NO_LEADER};
use crate::coordinator::records::Writer;
use crate::metadata::Metadata;
use crate::protocol::batch_builder::BatchBuilder;
use crate::rank::Rank;
use crate::types::BrokerId;
use crate::{AdoptError, failed, now_ms, refuse};

const CONTROL_SNAPSHOT_HEADER: i16 = 3;
const CONTROL_KRAFT_VERSION: i16 = 5;

/// Above the epochs of Kafka's earlier log, which a node has kept if it has not gone back.
pub(crate) const FIRST_EPOCH: i64 = 1 << 24;
/// Kafka's own elections go on from here. If one had the epoch of a written log, Raft would take two logs for the same.
/// It leaves room for 16 million elections.
const ELECTION_EPOCH: i64 = (1 << 31) - (1 << 24);
/// The epochs for each rank of Ottla's metadata: one for each voter, and one for all other nodes.
const PLACES: i64 = 16;

/// Kafka's limit for a batch.
const MAX_BYTES: usize = 8 * 1024 * 1024;

/// The names and contents of the files in the log's folder.
pub(crate) fn files(
    metadata: &Metadata,
    image: &MetadataImage,
    rank: Rank,
    voters: &Voters,
    node_id: BrokerId,
) -> Result<Vec<(String, Vec<u8>)>, AdoptError> {
    let mut records = Records::default();
    records.features(metadata);
    records.brokers(image);
    records.topics(metadata);
    records.settings(metadata);
    records.access(metadata);
    records.add(PRODUCER_IDS, fields().i32(node_id).i64(0).i64(metadata.next_producer_id));

    // One batch, so that no broker ever sees a part of the topics: it would delete the others.
    let epoch = epoch(rank, voters, node_id);
    let time_ms = now_ms();
    let mut batch = BatchBuilder::default().leader_epoch(epoch);
    records.0.iter().for_each(|value| batch.add(time_ms, None, Some(value.as_slice()), &[]));
    let mut log = batch.build().map_err(failed)?.to_vec();
    if log.len() > MAX_BYTES {
        return refuse(format!(
            "the metadata have {} bytes, but Kafka can take only {MAX_BYTES} at once. Delete topics or ACLs that you do not need, or move with MirrorMaker",
            log.len()
        ));
    }

    let quorum = [vec![(CONTROL_LEADER_CHANGE, leader_change(voters, node_id))], dynamic_quorum(voters)].concat();
    log.extend(control_batch(records.0.len(), epoch, &quorum)?);

    let mut files = vec![
        (format!("{:020}.log", 0), log),
        ("leader-epoch-checkpoint".to_owned(), format!("0\n1\n{epoch} 0\n").into_bytes()),
        (QUORUM_STATE.to_owned(), quorum_state(voters)),
    ];
    if voters.record.is_some() {
        files.push((format!("{:020}-{:010}.checkpoint", 0, 0), first_snapshot(voters)?));
    }
    Ok(files)
}

fn epoch(rank: Rank, voters: &Voters, node_id: BrokerId) -> i32 {
    let place = match voters.ids.is_empty() {
        true => Some(i64::from(node_id)),
        false => voters.ids.iter().position(|id| *id == node_id).map(|place| place as i64),
    };
    let place = place.map_or(0, |place| 1 + place.rem_euclid(PLACES - 1));

    let highest_offset = (ELECTION_EPOCH - FIRST_EPOCH) / (2 * PLACES) - 1;
    let step = 2 * rank.committed_offset.clamp(0, highest_offset) + i64::from(rank.has_more);
    (FIRST_EPOCH + step * PLACES + place) as i32
}

fn quorum_state(voters: &Voters) -> Vec<u8> {
    let ids: Vec<_> = voters.ids.iter().map(|id| json!({ "voterId": id })).collect();
    let state = json!({
        "clusterId": "", "leaderId": -1, "leaderEpoch": ELECTION_EPOCH, "votedId": -1, "appliedOffset": 0,
        "currentVoters": ids, "data_version": 0,
    });
    state.to_string().into_bytes()
}

fn leader_change(voters: &Voters, node_id: BrokerId) -> Bytes {
    let list = |writer: Writer| {
        let counted = writer.compact_count(voters.ids.len());
        voters.ids.iter().fold(counted, |writer, id| writer.i32(*id).tagged_fields(&[]))
    };
    // All voters, and those that have voted for the leader.
    list(list(Writer::new(0).i32(node_id))).tagged_fields(&[]).done()
}

fn dynamic_quorum(voters: &Voters) -> Vec<(i16, Bytes)> {
    let Some(record) = &voters.record else { return Vec::new() };
    let version = Writer::new(0).i16(1).tagged_fields(&[]).done();
    vec![(CONTROL_KRAFT_VERSION, version), (CONTROL_VOTERS, Bytes::copy_from_slice(record))]
}

/// By it a node still knows the voters while it has dropped its log.
fn first_snapshot(voters: &Voters) -> Result<Vec<u8>, AdoptError> {
    let header = (CONTROL_SNAPSHOT_HEADER, Writer::new(0).i64(0).tagged_fields(&[]).done());
    let footer = (CONTROL_SNAPSHOT_FOOTER, Writer::new(0).tagged_fields(&[]).done());
    let first = [vec![header], dynamic_quorum(voters)].concat();
    Ok([control_batch(0, 0, &first)?, control_batch(first.len(), 0, &[footer])?].concat())
}

fn control_batch(base_offset: usize, epoch: i32, records: &[(i16, Bytes)]) -> Result<Vec<u8>, AdoptError> {
    let mut batch = BatchBuilder::default().base_offset(base_offset as i64).leader_epoch(epoch).control(true);
    for (kind, value) in records {
        batch.add(now_ms(), Some(&Writer::new(0).i16(*kind).done()[..]), Some(&value[..]), &[]);
    }
    Ok(batch.build().map_err(failed)?.to_vec())
}

fn fields() -> Writer {
    Writer::default()
}

fn broker_list(writer: Writer, ids: &[BrokerId]) -> Writer {
    ids.iter().fold(writer.compact_count(ids.len()), |writer, id| writer.i32(*id))
}

#[derive(Default)]
struct Records(Vec<Vec<u8>>);

impl Records {
    fn add(&mut self, kind: u32, body: Writer) {
        // The frame's version, the kind and the record's version. Each fits into one byte of a varint.
        self.0.push([&[1, kind as u8, 0][..], &body.tagged_fields(&[]).done()[..]].concat());
    }

    fn features(&mut self, metadata: &Metadata) {
        let mut features: Vec<_> = metadata.features.iter().filter(|(_, level)| **level > 0).collect();
        features.sort_by_key(|(name, _)| name.as_str() != METADATA_VERSION);
        for (name, level) in features {
            self.add(FEATURE_LEVEL, fields().compact_string(name).i16(*level));
        }
    }

    /// All are fenced, and register anew. Until then, their listeners tell a later adoption how they were protected.
    fn brokers(&mut self, image: &MetadataImage) {
        for broker in image.brokers() {
            let broker_epoch = self.0.len() as i64;
            let mut body = fields().i32(broker.id).uuid(&broker.incarnation_id).i64(broker_epoch);

            body = body.compact_count(broker.endpoints.len());
            for endpoint in &broker.endpoints {
                body = body.compact_string(&endpoint.name).compact_string(&endpoint.host);
                body = body.i16(endpoint.port.cast_signed()).i16(endpoint.security_protocol).tagged_fields(&[]);
            }

            let without_features = body.compact_count(0);
            self.add(REGISTER_BROKER, without_features.compact_nullable_string(broker.rack.as_deref()).i8(1));
        }
    }

    fn topics(&mut self, metadata: &Metadata) {
        for (name, topic) in &metadata.topics {
            self.add(TOPIC, fields().compact_string(name).uuid(&topic.id));
            for (index, partition) in &topic.partitions {
                let isr = partition.isr.get(..1).unwrap_or_default();
                // The last two are those of a reassignment.
                let lists: [&[BrokerId]; 4] = [&partition.replicas, isr, &[], &[]];
                let body = lists.into_iter().fold(fields().i32(*index).uuid(&topic.id), broker_list);

                let leader = partition.isr.first().copied().unwrap_or(NO_LEADER);
                let partition_epoch = partition.leader_epoch;
                self.add(PARTITION, body.i32(leader).i32(partition.leader_epoch).i32(partition_epoch));
            }
        }
    }

    fn settings(&mut self, metadata: &Metadata) {
        for (resource, configs) in &metadata.configs {
            for (key, value) in configs {
                let owner = fields().i8(resource.kind.code()).compact_string(&resource.name);
                self.add(CONFIG, owner.compact_string(key).compact_string(value));
            }
        }

        for ((entity, key), limit) in &metadata.quotas {
            let mut body = fields().compact_count(entity.parts().count());
            for (kind, name) in entity.parts() {
                body = body.compact_string(kind).compact_nullable_string(name.as_option()).tagged_fields(&[]);
            }
            self.add(QUOTA, body.compact_string(key.name()).i64(limit.to_bits().cast_signed()).i8(0));
        }
    }

    fn access(&mut self, metadata: &Metadata) {
        for ((user, hash), credential) in &metadata.users {
            let body = fields().compact_string(user).i8(hash.code()).compact_bytes(&credential.salt);
            let body = body.compact_bytes(&credential.stored_key).compact_bytes(&credential.server_key);
            self.add(USER_CREDENTIAL, body.i32(credential.iterations));
        }

        for acl in &metadata.acls {
            let body = fields().uuid(&Uuid::new_v4()).i8(acl.resource_type.code()).compact_string(&acl.resource);
            let body = body.i8(acl.pattern_type.code()).compact_string(&acl.principal.to_string());
            self.add(ACL, body.compact_string(&acl.host).i8(acl.operation.code()).i8(acl.permission.code()));
        }

        for token in metadata.tokens.values() {
            let mut body = fields().compact_string(&token.owner.to_string());
            body = body.compact_string(&token.requester.to_string()).compact_count(token.renewers.len());
            for renewer in &token.renewers {
                body = body.compact_string(&renewer.to_string());
            }
            body = body.i64(token.issued_at_ms).i64(token.latest_expiry_ms).i64(token.expires_at_ms);
            self.add(TOKEN, body.compact_string(&token.id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_kafka_takes_in_a_batch_is_refused() {
        let mut metadata = Metadata::default();
        let settings = (0..=MAX_BYTES / 1024).map(|key| (key.to_string(), "x".repeat(1024))).collect();
        metadata.configs.insert(crate::cluster::ConfigResource::all_brokers(), settings);

        let written = files(&metadata, &MetadataImage::default(), Rank::default(), &Voters::default(), 1);
        assert!(written.is_err_and(|error| error.is_refusal()));
    }

    #[test]
    fn no_two_voters_share_an_epoch_and_newer_metadata_win() {
        let voters = Voters { ids: vec![1000, 2000, 3000], record: None };
        let nodes = [7, 1000, 2000, 3000];
        let ranks_at = |committed_offset| [false, true].map(|has_more| Rank { committed_offset, has_more });
        let ranks = [0, 1, 50_000_000, i64::MAX].map(ranks_at).concat();
        let epochs = Vec::from_iter(ranks.iter().flat_map(|rank| nodes.map(|id| epoch(*rank, &voters, id))));

        assert!(ranks.is_sorted());
        assert!(epochs.is_sorted_by(|one, next| one < next), "{epochs:?}");
        assert!(epochs.iter().all(|epoch| i64::from(*epoch) < ELECTION_EPOCH));
    }
}
