//! What the records of KRaft's log mean, from Kafka 3.3 to 4.4. A kind or a version that is not known here is an error.

use std::collections::BTreeMap;
use uuid::Uuid;

use super::Fault;
use crate::cluster::metadata::quota::{CLIENT_ID, EntityName, IP, QuotaEntity, USER};
use crate::cluster::metadata::record::Replicas;
use crate::cluster::{ConfigResource, ResourceKind};
use crate::metadata::{Metadata, Partition, Topic, no_credentials, quota_key};
use crate::protocol::wire::Reader;
use crate::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::security::delegation_token::DelegationToken;
use crate::security::principal::Principal;
use crate::security::sasl::{ScramCredential, ScramHash};

pub(super) const REGISTER_BROKER: u32 = 0;
const UNREGISTER_BROKER: u32 = 1;
pub(super) const TOPIC: u32 = 2;
pub(super) const PARTITION: u32 = 3;
pub(super) const CONFIG: u32 = 4;
const PARTITION_CHANGE: u32 = 5;
const REMOVE_TOPIC: u32 = 9;
pub(super) const TOKEN: u32 = 10;
pub(super) const USER_CREDENTIAL: u32 = 11;
pub(super) const FEATURE_LEVEL: u32 = 12;
pub(super) const QUOTA: u32 = 14;
pub(super) const PRODUCER_IDS: u32 = 15;
pub(super) const ACL: u32 = 18;
const REMOVE_ACL: u32 = 19;
const MIGRATION_STATE: u32 = 21;
const REMOVE_USER_CREDENTIAL: u32 = 22;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;
const REMOVE_TOKEN: u32 = 26;
const CLEAR_ELR: u32 = 28;
/// Fencing, other changes of a registration, records without content, and controllers. All nodes register anew.
const WITHOUT_MEANING: [u32; 6] = [7, 8, 17, 20, 27, 29];

pub(super) const CONTROL_LEADER_CHANGE: i16 = 2;
pub(super) const CONTROL_SNAPSHOT_FOOTER: i16 = 4;
pub(super) const CONTROL_VOTERS: i16 = 6;

const NO_LEADER_CHANGE: i32 = -2;

type Fields<'a> = Reader<&'a [u8]>;

#[derive(Default)]
pub(super) struct Replay {
    pub metadata: Metadata,
    pub has_footer: bool,
    names: BTreeMap<Uuid, String>,
    acls: BTreeMap<Uuid, Acl>,
    /// Records that count only if their transaction ends (KIP-868).
    transaction: Option<Vec<Vec<u8>>>,
}

impl Replay {
    pub(super) fn finish(self) -> Metadata {
        Metadata { acls: self.acls.into_values().collect(), ..self.metadata }
    }

    pub(super) fn control(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let (mut key, mut fields) = (Reader::new(key, false), Reader::new(value, true));
        key.i16("version")?;
        let kind = key.i16("kind")?;
        self.has_footer = kind == CONTROL_SNAPSHOT_FOOTER;
        if kind == CONTROL_VOTERS {
            self.metadata.voters_record = Some(value.to_vec());
        }
        if [CONTROL_LEADER_CHANGE, CONTROL_VOTERS].contains(&kind) {
            fields.i16("version")?;
            if kind == CONTROL_LEADER_CHANGE {
                fields.i32("leader")?;
            }
            self.metadata.voters = fields.array("voters")?;
        }
        Ok(())
    }

    pub(super) fn record(&mut self, value: &[u8]) -> Result<(), Fault> {
        let mut fields = Reader::new(value, true);
        if fields.unsigned_varint("frame")? != 1 {
            return Err("the record is from a preview of KRaft".into());
        }
        let (kind, version) = (fields.unsigned_varint("kind")?, fields.unsigned_varint("version")?);
        match (kind, &mut self.transaction) {
            (BEGIN_TRANSACTION, open) => *open = Some(Vec::new()),
            (ABORT_TRANSACTION, open) => *open = None,
            (END_TRANSACTION, open) => {
                for value in open.take().unwrap_or_default() {
                    self.record(&value)?;
                }
            }
            (_, Some(open)) => open.push(value.to_vec()),
            (_, None) => self.apply(kind, version, &mut fields)?,
        }
        Ok(())
    }

    fn apply(&mut self, kind: u32, version: u32, fields: &mut Fields<'_>) -> Result<(), Fault> {
        let metadata = &mut self.metadata;
        match (kind, version) {
            (REGISTER_BROKER, 0..=4) => self.register_broker(version, fields)?,
            (UNREGISTER_BROKER, 0) => _ = metadata.listeners.remove(&fields.i32("broker")?),
            (TOPIC, 0) => {
                let (name, id) = (text(fields)?, fields.uuid("topic")?);
                metadata.topics.insert(name.clone(), Topic { id, partitions: BTreeMap::new() });
                self.names.insert(id, name);
            }
            (REMOVE_TOPIC, 0) => {
                let name = self.names.remove(&fields.uuid("topic")?).ok_or("its topic is unknown")?;
                metadata.topics.remove(&name);
                metadata.configs.remove(&ConfigResource::topic(name));
            }
            (PARTITION, 0..=2) => self.add_partition(version, fields)?,
            (PARTITION_CHANGE, 0..=2) => self.change_partition(fields)?,
            (CLEAR_ELR, 0) => self.clear_eligible(&text(fields)?),
            (CONFIG, 0) => {
                let kind = code(fields, ResourceKind::from_code)?;
                let configs = metadata.configs.entry(ConfigResource::new(kind, text(fields)?)).or_default();
                match (text(fields)?, fields.nullable_string("value")?) {
                    (name, Some(value)) => configs.insert(name, value),
                    (name, None) => configs.remove(&name),
                };
            }
            (FEATURE_LEVEL, 0) => _ = metadata.features.insert(text(fields)?, fields.i16("level")?),
            (QUOTA, 0) => self.change_quota(fields)?,
            (PRODUCER_IDS, 0) => {
                fields.skip(4 + 8, "broker and epoch")?;
                metadata.next_producer_id = fields.i64("producer id")?;
            }
            (ACL, 0) => _ = self.acls.insert(fields.uuid("ACL")?, acl(fields)?),
            (REMOVE_ACL, 0) => _ = self.acls.remove(&fields.uuid("ACL")?),
            (USER_CREDENTIAL, 0) => _ = metadata.users.insert(user(fields)?, credential(fields)?),
            (REMOVE_USER_CREDENTIAL, 0) => _ = metadata.users.remove(&user(fields)?),
            (TOKEN, 0) => {
                let token = token(fields)?;
                metadata.tokens.insert(token.id.to_string(), token);
            }
            (REMOVE_TOKEN, 0) => _ = metadata.tokens.remove(&text(fields)?),
            // 0 is a cluster that never had a ZooKeeper, and 3 one that has left it.
            (MIGRATION_STATE, 0) => metadata.is_migrating = ![0, 3].contains(&fields.i8("state")?),
            _ if WITHOUT_MEANING.contains(&kind) => {}
            _ => return Err(format!("this Ottla does not know records of type {kind} and version {version}").into()),
        }
        Ok(())
    }

    fn register_broker(&mut self, version: u32, fields: &mut Fields<'_>) -> Result<(), Fault> {
        let id = fields.i32("broker")?;
        fields.skip(usize::from(version >= 2) + 16 + 8, "migration, incarnation and epoch")?;
        let mut listeners = BTreeMap::new();
        for _ in 0..fields.array("listeners")? {
            let (name, _host, _port) = (text(fields)?, text(fields)?, fields.i16("port")?);
            listeners.insert(name.to_uppercase(), fields.i16("protocol")?);
            fields.skip_tagged_fields("listener")?;
        }
        self.metadata.listeners.insert(id, listeners);
        Ok(())
    }

    fn topic(&mut self, id: Uuid) -> Result<&mut Topic, Fault> {
        let name = self.names.get(&id).ok_or("its topic is unknown")?;
        Ok(self.metadata.topics.get_mut(name).ok_or("its topic is unknown")?)
    }

    fn add_partition(&mut self, version: u32, fields: &mut Fields<'_>) -> Result<(), Fault> {
        let (index, topic) = (fields.i32("partition")?, self.topic(fields.uuid("topic")?)?);
        let mut partition = Partition::default();
        let Partition { replicas, isr, rare, leader_epoch } = &mut partition;
        for list in [replicas, isr, &mut rare.removing_replicas, &mut rare.adding_replicas] {
            replace(list, fields)?;
        }
        fields.i32("leader")?;
        *leader_epoch = fields.i32("leader epoch")?;
        fields.i32("partition epoch")?;
        if version >= 1 {
            let count = fields.array("directories")?;
            fields.skip(count * 16, "directories")?;
        }
        each_tag(fields, |tag, field| match tag {
            1 => replace(&mut rare.eligible_leader_replicas, field),
            2 => replace(&mut rare.last_known_elr, field),
            _ => Ok(()),
        })?;
        topic.partitions.insert(index, partition);
        Ok(())
    }

    fn change_partition(&mut self, fields: &mut Fields<'_>) -> Result<(), Fault> {
        let (index, topic) = (fields.i32("partition")?, self.topic(fields.uuid("topic")?)?);
        let Partition { replicas, isr, rare, leader_epoch } =
            topic.partitions.get_mut(&index).ok_or("its partition is unknown")?;
        each_tag(fields, |tag, field| match tag {
            0 => replace(isr, field),
            1 => {
                *leader_epoch = leader_epoch.saturating_add(i32::from(field.i32("leader")? != NO_LEADER_CHANGE));
                Ok(())
            }
            2 => replace(replicas, field),
            3 => replace(&mut rare.removing_replicas, field),
            4 => replace(&mut rare.adding_replicas, field),
            6 => replace(&mut rare.eligible_leader_replicas, field),
            7 => replace(&mut rare.last_known_elr, field),
            _ => Ok(()),
        })
    }

    /// An empty name means all topics.
    fn clear_eligible(&mut self, wanted: &str) {
        let topics = self.metadata.topics.iter_mut().filter(|(name, _)| wanted.is_empty() || name.as_str() == wanted);
        for partition in topics.flat_map(|(_, topic)| topic.partitions.values_mut()) {
            partition.rare.eligible_leader_replicas.clear();
            partition.rare.last_known_elr.clear();
        }
    }

    fn change_quota(&mut self, fields: &mut Fields<'_>) -> Result<(), Fault> {
        let mut parts = BTreeMap::new();
        for _ in 0..fields.array("entity")? {
            parts.insert(text(fields)?, EntityName::from_option(fields.nullable_string("name")?.as_deref()));
            fields.skip_tagged_fields("entity")?;
        }
        let entity = match (parts.remove(USER), parts.remove(CLIENT_ID), parts.remove(IP)) {
            (Some(user), None, None) => QuotaEntity::User(user),
            (None, Some(client), None) => QuotaEntity::ClientId(client),
            (Some(user), Some(client), None) => QuotaEntity::UserAndClientId(user, client),
            (None, None, Some(address)) => QuotaEntity::Ip(address),
            _ => return Err("a quota is for an unknown kind of entity".into()),
        };
        let name = text(fields)?;
        let place = (entity, quota_key(&name).ok_or_else(|| format!("the quota {name} is unknown"))?);
        let value = f64::from_bits(fields.i64("value")?.cast_unsigned());
        match fields.i8("remove")? == 0 && value.is_finite() {
            true => self.metadata.quotas.insert(place, value),
            false => self.metadata.quotas.remove(&place),
        };
        Ok(())
    }
}

fn text(fields: &mut Fields<'_>) -> Result<String, Fault> {
    Ok(fields.nullable_string("a name")?.ok_or("a name is missing")?)
}

fn code<T>(fields: &mut Fields<'_>, meaning: fn(i8) -> Option<T>) -> Result<T, Fault> {
    let code = fields.i8("a code")?;
    Ok(meaning(code).ok_or_else(|| format!("the code {code} is unknown"))?)
}

/// Reads a list of brokers. Null leaves the list as it is.
fn replace(list: &mut Replicas, fields: &mut Fields<'_>) -> Result<(), Fault> {
    if let Some(count) = fields.nullable_array("brokers")? {
        *list = (0..count).map(|_| fields.i32("broker")).collect::<Result<Replicas, _>>()?;
    }
    Ok(())
}

fn each_tag(
    fields: &mut Fields<'_>,
    mut each: impl FnMut(u32, &mut Fields<'_>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    for _ in 0..fields.unsigned_varint("tags")? {
        let (tag, size) = (fields.unsigned_varint("tag")?, fields.unsigned_varint("size")?);
        each(tag, &mut Reader::new(fields.take(size as usize, "a tagged field")?, true))?;
    }
    Ok(())
}

fn principal(fields: &mut Fields<'_>) -> Result<Principal, Fault> {
    Ok(Principal::parse(&text(fields)?).ok_or("a principal has no type")?)
}

fn acl(fields: &mut Fields<'_>) -> Result<Acl, Fault> {
    Ok(Acl {
        resource_type: code(fields, ResourceType::from_code)?,
        resource: text(fields)?.into(),
        pattern_type: code(fields, PatternType::from_code)?,
        principal: principal(fields)?,
        host: text(fields)?.into(),
        operation: code(fields, Operation::from_code)?,
        permission: code(fields, Permission::from_code)?,
    })
}

fn user(fields: &mut Fields<'_>) -> Result<(String, ScramHash), Fault> {
    Ok((text(fields)?, code(fields, ScramHash::from_code)?))
}

fn credential(fields: &mut Fields<'_>) -> Result<ScramCredential, Fault> {
    let mut bytes = || fields.nullable_bytes("a key").map(|bytes| bytes.unwrap_or_default().to_vec());
    let (salt, stored_key, server_key) = (bytes()?, bytes()?, bytes()?);
    Ok(ScramCredential { salt, stored_key, server_key, iterations: fields.i32("iterations")? })
}

fn token(fields: &mut Fields<'_>) -> Result<DelegationToken, Fault> {
    Ok(DelegationToken {
        owner: principal(fields)?,
        requester: principal(fields)?,
        renewers: (0..fields.array("renewers")?).map(|_| principal(fields)).collect::<Result<_, _>>()?,
        issued_at_ms: fields.i64("time of issue")?,
        latest_expiry_ms: fields.i64("latest expiry")?,
        expires_at_ms: fields.i64("expiry")?,
        id: text(fields)?.into(),
        credentials: no_credentials(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_transactions_that_end_count() {
        let feature = |name: u8| vec![1, 12, 0, 2, name, 0, 1, 0];
        let mark = |kind: u32| vec![1, kind as u8, 0, 0];
        let mut replay = Replay::default();
        for (name, end) in [(b'a', ABORT_TRANSACTION), (b'b', END_TRANSACTION), (b'c', 20)] {
            for record in [mark(BEGIN_TRANSACTION), feature(name), mark(end)] {
                replay.record(&record).unwrap();
            }
        }
        assert_eq!(Vec::from_iter(replay.finish().features.into_keys()), ["b"]);
    }

    #[test]
    fn what_a_newer_kafka_writes_is_never_skipped() {
        for record in [[1, 99, 0, 0], [1, ACL as u8, 1, 0]] {
            assert!(Replay::default().record(&record).unwrap_err().to_string().contains("does not know"));
        }
    }

    proptest! {
        #[test]
        fn no_record_makes_it_panic(body in prop::collection::vec(prop_oneof![0..5u8, any::<u8>()], 0..80)) {
            for kind in 0..30 {
                let _ = Replay::default().record(&[&[1, kind, 0], &body[..]].concat());
            }
        }
    }
}
