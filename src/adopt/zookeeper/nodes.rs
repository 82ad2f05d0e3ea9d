//! What Kafka 1.1 to 3.9 keep in ZooKeeper's nodes. A node that cannot be understood is an error.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Debug;

use super::{Fault, Tree};
use crate::cluster::metadata::quota::{EntityName, QuotaEntity};
use crate::cluster::metadata::record::{RarePartitionState, Replicas};
use crate::cluster::{ConfigResource, ResourceKind};
use crate::metadata::{Metadata, Partition, Topic, derived_id, no_credentials, quota_key};
use crate::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::security::delegation_token::DelegationToken;
use crate::security::principal::Principal;
use crate::security::sasl::{ScramCredential, ScramHash};
use crate::some_of;
use crate::types::id::uuid_from_text;

const CLUSTER_ID: &str = "/cluster/id";
pub(super) const TOPICS: &str = "/brokers/topics";
pub(super) const DELETED: &str = "/admin/delete_topics";
pub(super) const CONFIGS: &str = "/config";
pub(super) const LITERAL_ACLS: &str = "/kafka-acl";
pub(super) const PREFIXED_ACLS: &str = "/kafka-acl-extended/prefixed";
pub(super) const TOKENS: &str = "/delegation_token/tokens";
const PRODUCER_IDS: &str = "/latest_producer_id_block";
const MIGRATION: &str = "/migration";
const CONSUMERS: &str = "/consumers";

/// All that is read is at or below these.
pub(super) const ROOTS: &[&str] =
    &[CLUSTER_ID, TOPICS, DELETED, CONFIGS, LITERAL_ACLS, PREFIXED_ACLS, TOKENS, PRODUCER_IDS, MIGRATION, CONSUMERS];

pub(super) const DEFAULT: &str = "<default>";

#[derive(Deserialize)]
struct TopicNode {
    topic_id: Option<String>,
    partitions: BTreeMap<i32, Replicas>,
    #[serde(default)]
    adding_replicas: BTreeMap<i32, Replicas>,
    #[serde(default)]
    removing_replicas: BTreeMap<i32, Replicas>,
}

#[derive(Deserialize)]
struct StateNode {
    leader_epoch: i32,
    isr: Replicas,
}

#[derive(Deserialize)]
struct ConfigNode {
    config: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct AclNode {
    acls: Vec<AclEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AclEntry {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenNode {
    owner: String,
    token_requester: Option<String>,
    renewers: Vec<String>,
    issue_timestamp: i64,
    max_timestamp: i64,
    expiry_timestamp: i64,
    token_id: String,
}

/// The parser's own message could show a secret.
fn json<T: DeserializeOwned>(data: &[u8]) -> Result<T, Fault> {
    Ok(serde_json::from_slice(data).map_err(|error| format!("unexpected JSON at column {}", error.column()))?)
}

fn field(tree: &Tree, path: &str, name: &str) -> Option<String> {
    Some(json::<Value>(tree.data(path)?).ok()?.get(name)?.as_str()?.to_owned())
}

pub(super) fn cluster_id(tree: &Tree, chroot: &str) -> Option<String> {
    field(tree, &format!("{chroot}{CLUSTER_ID}"), "id")
}

/// Where the cluster with this id is. Several can share a ZooKeeper.
pub(super) fn chroot_of<'a>(tree: &'a Tree, wanted: Option<&str>) -> Option<&'a str> {
    let mut chroots = tree.nodes.keys().filter_map(|path| path.strip_suffix(CLUSTER_ID));
    chroots.find(|chroot| wanted.is_some() && cluster_id(tree, chroot).as_deref() == wanted)
}

pub(super) fn read(tree: &Tree) -> Result<Metadata, Fault> {
    let is_migrating = tree.data(MIGRATION).is_some();
    let mut metadata = Metadata { position: (0, tree.zxid), is_migrating, ..Metadata::default() };
    for name in tree.children(TOPICS).into_iter().filter(|name| tree.data(&format!("{DELETED}/{name}")).is_none()) {
        let topic = topic(tree, name).map_err(|what| format!("{TOPICS}/{name}: {what}"))?;
        metadata.topics.insert(name.to_owned(), topic);
    }
    for root in [CONFIGS, LITERAL_ACLS, PREFIXED_ACLS, TOKENS] {
        for (path, data) in tree.below(root).filter(|(_, data)| !data.is_empty()) {
            let added = match root {
                CONFIGS => add_configs(&mut metadata, path, data),
                LITERAL_ACLS => add_acls(&mut metadata, PatternType::Literal, path, data),
                PREFIXED_ACLS => add_acls(&mut metadata, PatternType::Prefixed, path, data),
                _ => add_token(&mut metadata, data),
            };
            added.map_err(|what| format!("{root}/{path}: {what}"))?;
        }
    }
    if let Some(end) = field(tree, PRODUCER_IDS, "block_end") {
        metadata.next_producer_id = end.parse::<i64>()?.saturating_add(1);
    }
    Ok(metadata)
}

/// Sentences about what Ottla has no place for.
pub(super) fn left_out(tree: &Tree) -> Vec<String> {
    let has_offsets = |group: &&str| tree.data(&format!("{CONSUMERS}/{group}/offsets")).is_some();
    let groups = some_of(tree.children(CONSUMERS).into_iter().filter(has_offsets));
    let note = format!("offsets that consumers keep in ZooKeeper itself are left out: those of the groups {groups}");
    if groups.is_empty() { Vec::new() } else { vec![note] }
}

fn topic(tree: &Tree, name: &str) -> Result<Topic, Fault> {
    let mut node: TopicNode = json(tree.data(&format!("{TOPICS}/{name}")).unwrap_or_default())?;
    let id = match &node.topic_id {
        Some(text) => uuid_from_text(text).ok_or("its id is not valid")?,
        None => derived_id(name),
    };
    let mut partitions = BTreeMap::new();
    for (index, replicas) in node.partitions {
        let StateNode { leader_epoch, isr } = match tree.data(&format!("{TOPICS}/{name}/partitions/{index}/state")) {
            Some(data) => json(data)?,
            // It has never had a leader.
            None => StateNode { leader_epoch: 0, isr: replicas.clone() },
        };
        let rare = RarePartitionState {
            adding_replicas: node.adding_replicas.remove(&index).unwrap_or_default(),
            removing_replicas: node.removing_replicas.remove(&index).unwrap_or_default(),
            ..RarePartitionState::default()
        };
        partitions.insert(index, Partition { replicas, isr, rare, leader_epoch });
    }
    Ok(Topic { id, partitions })
}

/// Kafka encodes the names of users and clients as in a URL.
fn decoded(name: &str) -> String {
    percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()
}

fn add_configs(metadata: &mut Metadata, path: &str, data: &[u8]) -> Result<(), Fault> {
    let named =
        |name: &str| if name == DEFAULT { EntityName::Default } else { EntityName::Named(decoded(name).into()) };
    let parts: Vec<&str> = path.split('/').collect();
    let resource = match parts[..] {
        ["topics", name] => ConfigResource::topic(name),
        ["brokers", DEFAULT] => ConfigResource::all_brokers(),
        ["brokers", id] => ConfigResource::new(ResourceKind::Broker, id),
        ["users", user] => return add_entity(metadata, &QuotaEntity::User(named(user)), data),
        ["clients", client] => return add_entity(metadata, &QuotaEntity::ClientId(named(client)), data),
        ["ips", address] => return add_entity(metadata, &QuotaEntity::Ip(named(address)), data),
        ["users", user, "clients", client] => {
            return add_entity(metadata, &QuotaEntity::UserAndClientId(named(user), named(client)), data);
        }
        _ => return Ok(()),
    };
    metadata.configs.insert(resource, json::<ConfigNode>(data)?.config);
    Ok(())
}

/// A user's node has both quotas and credentials.
fn add_entity(metadata: &mut Metadata, entity: &QuotaEntity, data: &[u8]) -> Result<(), Fault> {
    for (name, value) in json::<ConfigNode>(data)?.config {
        let hash = ScramHash::ALL.into_iter().find(|hash| hash.mechanism().name() == name);
        if let (Some(hash), QuotaEntity::User(EntityName::Named(user))) = (hash, entity) {
            metadata.users.insert((user.to_string(), hash), credential(&value).ok_or("its credential is not valid")?);
        } else if let Some(key) = quota_key(&name) {
            let limit = value.trim().parse::<f64>().ok().filter(|limit| limit.is_finite());
            metadata.quotas.insert((entity.clone(), key), limit.ok_or("a quota is no number")?);
        }
    }
    Ok(())
}

fn credential(text: &str) -> Option<ScramCredential> {
    let parts: BTreeMap<&str, &str> = text.split(',').filter_map(|part| part.split_once('=')).collect();
    let key = |name: &str| STANDARD.decode(parts.get(name)?).ok();
    let iterations = parts.get("iterations")?.parse().ok()?;
    Some(ScramCredential {
        salt: key("salt")?,
        stored_key: key("stored_key")?,
        server_key: key("server_key")?,
        iterations,
    })
}

/// Ottla's variants have the names that Kafka stores.
fn variant<T: Copy + Debug>(all: &[T], name: &str) -> Result<T, Fault> {
    let found = all.iter().find(|one| format!("{one:?}").eq_ignore_ascii_case(name));
    Ok(*found.ok_or_else(|| format!("{name} is unknown"))?)
}

fn principal(text: &str) -> Result<Principal, Fault> {
    Ok(Principal::parse(text).ok_or("a principal has no type")?)
}

fn add_acls(metadata: &mut Metadata, pattern_type: PatternType, path: &str, data: &[u8]) -> Result<(), Fault> {
    let Some((kind, resource)) = path.split_once('/') else { return Ok(()) };
    for entry in json::<AclNode>(data)?.acls {
        metadata.acls.insert(Acl {
            resource_type: variant(ResourceType::ALL, kind)?,
            pattern_type,
            resource: resource.into(),
            principal: principal(&entry.principal)?,
            host: entry.host.into(),
            operation: variant(Operation::ALL, &entry.operation)?,
            permission: variant(Permission::ALL, &entry.permission_type)?,
        });
    }
    Ok(())
}

fn add_token(metadata: &mut Metadata, data: &[u8]) -> Result<(), Fault> {
    let node: TokenNode = json(data)?;
    let who = |name: &String| principal(&decoded(name));
    let token = DelegationToken {
        id: node.token_id.as_str().into(),
        owner: who(&node.owner)?,
        requester: who(node.token_requester.as_ref().unwrap_or(&node.owner))?,
        renewers: node.renewers.iter().map(who).collect::<Result<_, _>>()?,
        issued_at_ms: node.issue_timestamp,
        expires_at_ms: node.expiry_timestamp,
        latest_expiry_ms: node.max_timestamp,
        credentials: no_credentials(),
    };
    metadata.tokens.insert(node.token_id, token);
    Ok(())
}
