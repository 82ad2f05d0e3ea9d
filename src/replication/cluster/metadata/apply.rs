//! Applies records to an image. Pure: reads no clock, randomness or configuration, so every node that applies the same log holds the same image.
//!
//! Never refuses part of a command: an error here says that the log and this build disagree, and the node must stop following it.

use std::sync::Arc;
use uuid::Uuid;

use super::change::MIN_IN_SYNC;
use super::delta::Delta;
use super::fence::{self, Rules};
use super::format::DISK_POLICY_SINCE;
use super::image::{Configs, MetadataImage, Topic};
use super::lost_tails::LostTail;
use super::quota::{QuotaEntity, QuotaKey, QuotaValue};
use super::record::{BrokerState, BrokerStatus, ConfigResource, Record, ResourceKind};
use crate::types::{BrokerId, TopicIdPartition};

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("metadata record {offset} cannot be applied: {what}")]
pub struct ApplyError {
    pub offset: i64,
    pub what: String,
}

/// Applies `records` in order and notes in `delta` what they changed.
///
/// # Errors
/// When a record contradicts the image. The image is then useless: keep the one from before.
pub fn apply(image: &mut MetadataImage, records: &[Record], delta: &mut Delta) -> Result<(), ApplyError> {
    for record in records {
        let offset = image.offset + 1;
        apply_one(image, record, delta).map_err(|what| ApplyError { offset, what })?;
        image.offset = offset;
    }

    // The command that creates a cluster also has its first feature levels.
    if matches!(records.first(), Some(Record::ClusterCreated { .. })) {
        image.refuses_when_full = image.format_version() >= DISK_POLICY_SINCE;
    }
    Ok(())
}

fn apply_one(image: &mut MetadataImage, record: &Record, delta: &mut Delta) -> Result<(), String> {
    match record {
        Record::ClusterCreated { cluster_id } => {
            if !image.cluster_id.is_empty() {
                return Err(format!("the cluster has the id {} already", image.cluster_id));
            }
            image.cluster_id = cluster_id.clone();
        }
        Record::TopicCreated { .. }
        | Record::PartitionsAdded { .. }
        | Record::PartitionChanged { .. }
        | Record::LogsRewound { .. }
        | Record::LogsDoubted { .. }
        | Record::TailsDoubted { .. }
        | Record::LostTailsReported { .. }
        | Record::TopicDeleted { .. } => return apply_topic(image, record, delta),
        Record::ConfigChanged { resource, key, value } => {
            set_config(image, resource, key, value.as_ref());
            delta.configs.insert(resource.clone());
            if super::address_ranges::is_noted_in(resource) {
                super::address_ranges::follow(image);
                delta.access_changed = true;
            }
        }
        Record::ElectionsAnnounced { leaders } => delta.to_drain.extend(leaders),
        Record::QuorumEndAnnounced => delta.quorum_ends = true,
        Record::LeaderRestarted { id } => restart_leader(image, *id, delta),
        Record::EligibleReplicasCleared { topic_id } => fence::clear_eligible(image, *topic_id, delta),
        Record::BrokerRegistered(_)
        | Record::BrokerChanged { .. }
        | Record::BrokerFenced { .. }
        | Record::BrokerUnfenced { .. }
        | Record::BrokerTurned { .. }
        | Record::BrokerUnregistered { .. } => return apply_broker(image, record, delta),
        Record::BrokersFenced { brokers } => {
            for (id, epoch) in brokers {
                registered(image, *id, *epoch)?.fenced = true;
                delta.brokers.insert(*id);
            }
            let ids: Vec<BrokerId> = brokers.iter().map(|(id, _)| *id).collect();
            fence::leave_partitions(image, &ids, Rules { keeps_elr: true, is_unreliable: false }, delta);
        }
        Record::ProducerIdsAllocated { next_producer_id, .. } => {
            if *next_producer_id <= image.next_producer_id {
                return Err(format!("next producer id {next_producer_id} after {}", image.next_producer_id));
            }
            image.next_producer_id = *next_producer_id;
            delta.producer_ids_changed = true;
        }
        Record::FeatureLevelChanged { name, level } => {
            if *level == 0 {
                image.features.remove(name);
            } else {
                image.features.insert(name.clone(), *level);
            }
            delta.features_changed = true;
        }
        Record::QuotaChanged { entity, key, value } => {
            set_quota(image, entity, *key, *value);
            delta.quotas_changed = true;
        }
        Record::AclCreated(acl) => {
            if !image.acls.insert(acl.clone()) {
                return Err(format!("there is an ACL already: {acl:?}"));
            }
            delta.access_changed = true;
        }
        Record::ScramCredentialChanged { user, hash, credential } => {
            let key = (Arc::clone(user), *hash);
            match credential {
                Some(credential) => image.scram_credentials.insert(key, Arc::new(credential.clone())),
                None => image.scram_credentials.remove(&key),
            };
            delta.access_changed = true;
        }
        Record::AclDeleted(acl) => {
            if !image.acls.remove(acl) {
                return Err(format!("there is no such ACL: {acl:?}"));
            }
            delta.access_changed = true;
        }
        Record::DelegationTokenChanged(token) => {
            image.delegation_tokens.insert(Arc::clone(&token.id), Arc::clone(token));
            delta.access_changed = true;
        }
        Record::DelegationTokenRemoved { id } => {
            if image.delegation_tokens.remove(id).is_none() {
                return Err(format!("there is no delegation token {id}"));
            }
            delta.access_changed = true;
        }
        Record::ArchiveChanged { id, archive } => {
            image.partition(id).ok_or_else(|| format!("no partition {id}"))?;
            image.archives.insert(*id, Arc::clone(archive));
            delta.archives.insert(*id);
        }
        Record::OwnerChanged(change) => {
            Arc::make_mut(&mut image.owner).apply(change);
            delta.owner_changed = true;
        }
        Record::BalanceChanged(change) => {
            image.balance.apply(change);
            delta.balance_changed = true;
        }
        #[cfg(test)]
        Record::MadeUp => {}
    }
    Ok(())
}

fn apply_topic(image: &mut MetadataImage, record: &Record, delta: &mut Delta) -> Result<(), String> {
    match record {
        Record::TopicCreated { id, name, partitions } => {
            if image.topics.contains_key(id) || image.topic_ids.contains_key(name) {
                return Err(format!("topic {name} with id {id} exists"));
            }
            let topic = Topic { id: *id, name: name.clone(), partitions: partitions.clone() };
            image.insert_topic(Arc::new(topic));
            delta.topic_created(*id);
        }
        Record::PartitionsAdded { topic_id, first, partitions } => {
            let topic = image.topics.get_mut(topic_id).ok_or_else(|| format!("no topic with id {topic_id}"))?;
            if topic.partition_count() != *first {
                return Err(format!(
                    "partitions from {first} on for topic {}, which has {}",
                    topic.name,
                    topic.partition_count()
                ));
            }
            Arc::make_mut(topic).partitions.extend_from_slice(partitions);
            image.partition_count += partitions.len();
            for (partition, _) in (*first..).zip(partitions) {
                delta.partition_changed(TopicIdPartition { topic_id: *topic_id, partition });
            }
        }
        Record::PartitionChanged { topic_id, partition, state } => {
            let topic = image.topics.get_mut(topic_id).ok_or_else(|| format!("no topic with id {topic_id}"))?;
            let slot = usize::try_from(*partition)
                .ok()
                .and_then(|index| Arc::make_mut(topic).partitions.get_mut(index))
                .ok_or_else(|| format!("no partition {partition} in topic {topic_id}"))?;
            *slot = state.clone();
            delta.partition_changed(TopicIdPartition { topic_id: *topic_id, partition: *partition });
        }
        Record::LogsRewound { partitions } => {
            for id in partitions {
                let leader_epoch = image.partition(id).ok_or_else(|| format!("no partition {id}"))?.leader_epoch;
                image.rewinds.insert(*id, leader_epoch);
                image.note_lost_tail(*id, LostTail::before(leader_epoch));
                delta.partition_changed(*id);
            }
        }
        Record::LogsDoubted { partitions } => {
            for id in partitions {
                let leader_epoch = image.partition(id).ok_or_else(|| format!("no partition {id}"))?.leader_epoch;
                image.doubts.insert(*id, leader_epoch);
            }
        }
        Record::TailsDoubted { partitions } => {
            for id in partitions {
                let leader_epoch = image.partition(id).ok_or_else(|| format!("no partition {id}"))?.leader_epoch;
                image.note_lost_tail(*id, LostTail::before(leader_epoch));
                delta.partition_changed(*id);
            }
        }
        Record::LostTailsReported { tails } => {
            for (id, tail) in tails {
                image.partition(id).ok_or_else(|| format!("no partition {id}"))?;
                image.note_lost_tail(*id, *tail);
                delta.partition_changed(*id);
            }
        }
        Record::TopicDeleted { id } => {
            let topic = image.remove_topic(id).ok_or_else(|| format!("no topic with id {id}"))?;
            let resource = ConfigResource::topic(topic.name.clone());
            if image.configs.remove(&resource).is_some() {
                delta.configs.insert(resource);
            }
            if image.verifies_drops() {
                image.deleted_topics.add(*id);
            }
            delta.topic_deleted(topic);
        }
        _ => return Err("not a record about topics".to_owned()),
    }
    Ok(())
}

fn apply_broker(image: &mut MetadataImage, record: &Record, delta: &mut Delta) -> Result<(), String> {
    let id = match record {
        Record::BrokerRegistered(broker) => {
            image.brokers.insert(broker.id, Arc::new(broker.clone()));
            broker.id
        }
        Record::BrokerFenced { id, epoch } => {
            registered(image, *id, *epoch)?.fenced = true;
            fence::leave_partitions(image, &[*id], Rules::FIRST, delta);
            *id
        }
        Record::BrokerUnfenced { id, epoch } => {
            registered(image, *id, *epoch)?.fenced = false;
            fence::lead_orphans(image, Rules::FIRST, delta);
            *id
        }
        Record::BrokerTurned { id, epoch, to } => {
            let broker = registered(image, *id, *epoch)?;
            broker.in_controlled_shutdown |= *to == BrokerStatus::ShutsDown;
            match to {
                BrokerStatus::Active => broker.fenced = false,
                BrokerStatus::Fenced | BrokerStatus::Unreliable => broker.fenced = true,
                BrokerStatus::ShutsDown => {}
            }
            let rules = Rules { keeps_elr: true, is_unreliable: *to == BrokerStatus::Unreliable };
            match to {
                BrokerStatus::Active => fence::lead_orphans(image, rules, delta),
                _ => fence::leave_partitions(image, &[*id], rules, delta),
            }
            *id
        }
        Record::BrokerChanged { id, epoch, fenced, in_controlled_shutdown } => {
            let broker = registered(image, *id, *epoch)?;
            broker.fenced = fenced.unwrap_or(broker.fenced);
            broker.in_controlled_shutdown = in_controlled_shutdown.unwrap_or(broker.in_controlled_shutdown);
            *id
        }
        Record::BrokerUnregistered { id, epoch } => {
            registered(image, *id, *epoch)?;
            image.brokers.remove(id);
            image.balance.forget_stray_check(*id);
            *id
        }
        _ => return Err("not a record about brokers".to_owned()),
    };
    delta.brokers.insert(id);
    Ok(())
}

/// The broker's registration with this epoch.
fn registered(image: &mut MetadataImage, id: BrokerId, epoch: i64) -> Result<&mut BrokerState, String> {
    let broker = image.brokers.get_mut(&id).ok_or_else(|| format!("no broker {id}"))?;
    if broker.epoch != epoch {
        return Err(format!("broker {id} has epoch {}, not {epoch}", broker.epoch));
    }
    Ok(Arc::make_mut(broker))
}

fn restart_leader(image: &mut MetadataImage, id: BrokerId, delta: &mut Delta) {
    let leads = |topic: &&Arc<Topic>| topic.partitions.iter().any(|partition| partition.leader == id);
    let topics: Vec<Uuid> = image.topics.values().filter(leads).map(|topic| topic.id).collect();
    for topic_id in topics {
        let Some(topic) = image.topics.get_mut(&topic_id) else { continue };
        for (partition, state) in (0..).zip(&mut Arc::make_mut(topic).partitions) {
            if state.leader == id {
                state.leader_epoch += 1;
                state.partition_epoch += 1;
                delta.partition_changed(TopicIdPartition { topic_id, partition });
            }
        }
    }
}

fn set_config(image: &mut MetadataImage, resource: &ConfigResource, key: &Arc<str>, value: Option<&Arc<str>>) {
    if resource.kind == ResourceKind::Topic
        && **key == *MIN_IN_SYNC
        && let Some(topic_id) = image.topic_id(&resource.name)
    {
        image.balance.min_in_sync_changed(&topic_id);
    }

    match value {
        Some(value) => {
            let configs = image.configs.entry(resource.clone()).or_insert_with(|| Arc::new(Configs::new()));
            Arc::make_mut(configs).insert(key.clone(), value.clone());
        }
        None => {
            if let Some(configs) = image.configs.get_mut(resource) {
                let configs = Arc::make_mut(configs);
                configs.remove(key);
                if configs.is_empty() {
                    image.configs.remove(resource);
                }
            }
        }
    }
}

fn set_quota(image: &mut MetadataImage, entity: &QuotaEntity, key: QuotaKey, value: Option<QuotaValue>) {
    let mut quotas = image.quotas.get(entity).map(|quotas| (**quotas).clone()).unwrap_or_default();
    match value {
        Some(value) => quotas.insert(key, value),
        None => quotas.remove(&key),
    };
    if quotas.is_empty() {
        image.quotas.remove(entity);
    } else {
        image.quotas.insert(entity.clone(), Arc::new(quotas));
    }
}
