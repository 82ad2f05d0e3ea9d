//! Writes Ottla's metadata into a running ZooKeeper, for the way back. No Kafka runs, so none needs a notification.
//!
//! Each node does that, and those that stopped later know more. So a znode says whose metadata ZooKeeper has.
//!
//! Only a broker that has gone back gets into an ISR. Until then the ISR is empty, so Kafka elects nobody.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use super::acl::Protection;
use super::client::{self, Lifetime, SESSION_MS, Session};
use super::connector::Connector;
use super::nodes::{self, CONFIGS, DEFAULT, DELETED, LITERAL_ACLS, PREFIXED_ACLS, TOKENS, TOPICS};
use super::{Fault, NONE};
use crate::cluster::metadata::quota::{EntityName, QuotaEntity};
use crate::cluster::{MetadataImage, NO_LEADER, ResourceKind};
use crate::config::BrokerConfig;
use crate::metadata::{Metadata, Topic, derived_id};
use crate::rank::Rank;
use crate::security::acl::PatternType;
use crate::types::BrokerId;
use crate::types::id::uuid_text;
use crate::{AdoptError, Say, some_of};

const MARK: &str = "/ottla-back";
const LOCK: &str = "/ottla-back-lock";
/// A child for each node that has gone back, with the ids of the topics of its replicas.
const HANDED_OVER: &str = "/ottla-back-topics";
const BROKERS: &str = "/brokers/ids";
const CONTROLLER_EPOCH: &str = "/controller_epoch";
const REASSIGNMENTS: &str = "/admin/reassign_partitions";

/// In the state of a partition with an empty ISR: the brokers that have all its records. Kafka ignores the field.
const CANDIDATES: &str = "ottla_candidates";

/// Longer than the session of a process that was killed.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

/// What Kafka encodes in the names of users and clients.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Default, Serialize, Deserialize)]
struct Mark {
    adoption_id: Option<String>,
    /// Of Ottla's metadata.
    #[serde(default)]
    rank: Rank,
    /// It rises when Kafka starts.
    controller_epoch: i32,
    /// The brokers that have gone back, with their broker epochs. One that has rejoined Ottla since has another.
    #[serde(default)]
    gone_back: BTreeMap<BrokerId, Option<i64>>,
}

/// What to do if Kafka has started with the metadata of an earlier way back.
#[derive(Clone, Copy)]
pub(crate) enum IfKafkaRan {
    Leave,
    Refuse,
    Overwrite,
}

/// The node that goes back.
pub(crate) struct Author<'a> {
    pub node_id: BrokerId,
    pub adoption_id: Option<String>,
    pub image: &'a MetadataImage,
    pub rank: Rank,
    pub if_kafka_ran: IfKafkaRan,
    pub is_forced: bool,
}

impl Author<'_> {
    fn epoch_of(&self, id: BrokerId) -> Option<i64> {
        self.image.broker(id).map(|broker| broker.epoch)
    }

    /// The ids of the topics of which this node has a replica.
    fn own_topics(&self) -> BTreeSet<String> {
        let own =
            self.image.topics().filter(|topic| topic.partitions.iter().any(|one| one.replicas.contains(&self.node_id)));
        own.map(|topic| uuid_text(topic.id)).collect()
    }
}

/// The ZooKeeper that has this cluster.
pub(crate) struct Ensemble {
    connector: Box<Connector>,
}

impl Ensemble {
    /// Also returns what it has now.
    ///
    /// # Errors
    /// The reason, as a part of a sentence.
    pub(crate) fn reach(config: &BrokerConfig, cluster_id: &str) -> Result<(Self, Metadata), String> {
        let connect = config.static_settings().zookeeper_connect().filter(|connect| *connect != NONE);
        let connect = connect.ok_or("this command has no zookeeper.connect")?;
        let connector = Box::new(Connector::of(config));

        let read = client::read(&connector, Duration::ZERO, |_| ()).and_then(|tree| {
            match nodes::cluster_id(&tree, "").as_deref() == Some(cluster_id) {
                true => nodes::read(&tree),
                false => Err(format!("it does not have the cluster {cluster_id}").into()),
            }
        });
        let metadata = read.map_err(|what| format!("ZooKeeper at {connect} cannot be used: {what}"))?;
        Ok((Self { connector }, metadata))
    }

    /// Waits until neither another node nor Kafka uses it.
    pub(crate) fn lock<'a>(&'a self, author: Author<'a>, say: Say) -> Result<Update<'a>, AdoptError> {
        let session = self.open().map_err(|error| self.refusal(error.into()))?;
        let mut update = Update { ensemble: self, session, author, mark: Mark::default(), is_newest: false };
        update.wait(say).map_err(|what| self.refusal(what))?;

        let outdated = some_of(update.brokers_with_deleted_topics().map_err(|what| self.refusal(what))?);
        if !outdated.is_empty() {
            let danger = format!(
                "these brokers have stopped before a topic of theirs was deleted: {outdated}. Kafka would take its records for those of a new topic with that name"
            );
            if !update.author.is_forced {
                return Err(AdoptError::Refused(format!(
                    "{danger}. Run `ottla adopt --keep ottla` on the nodes that have gone back. Start Ottla on all nodes, wait until all replicas are in sync, and stop it. Or add --force, and remove the folders of the deleted topics on these brokers before you start Kafka. If `--back` was interrupted on another node, repeat it there first"
                )));
            }
            say(&format!("WARNING: {danger}. Remove the folders of the deleted topics there before you start Kafka"));
        }
        Ok(update)
    }

    fn open(&self) -> io::Result<Session> {
        let mut session = self.connector.open(SESSION_MS)?;

        // The command may run without Kafka's properties. New credentials must not lie open because of that.
        let sets_acl = match self.connector.sets_acl {
            Some(given) => given,
            None => session.acl(TOPICS)?.is_some_and(|acl| acl.needs_authentication()),
        };
        if sets_acl {
            session.protection = Protection::AsKafka;
        }
        Ok(session)
    }

    fn refusal(&self, what: Fault) -> AdoptError {
        AdoptError::Refused(format!(
            "cannot write Kafka's metadata to ZooKeeper at {}: {what}. Remove the cause, and run this command again. If Ottla cannot authenticate there, add `--override ottla.adopt.zookeeper.connect=none` to go back without the metadata",
            self.connector.connect
        ))
    }
}

/// A session that holds the lock.
pub(crate) struct Update<'a> {
    ensemble: &'a Ensemble,
    session: Session,
    author: Author<'a>,
    mark: Mark,
    /// False if ZooKeeper has newer metadata already.
    is_newest: bool,
}

impl Drop for Update<'_> {
    fn drop(&mut self) {
        self.session.close();
    }
}

impl Update<'_> {
    fn wait(&mut self, say: Say) -> Result<(), Fault> {
        wait_while("another node writes to ZooKeeper", say, || {
            Ok(!self.session.create(LOCK, &[], Lifetime::Ephemeral)?)
        })?;

        let controller_epoch = match self.session.data(CONTROLLER_EPOCH)? {
            Some(text) => std::str::from_utf8(&text)?.trim().parse::<i32>()?,
            None => 0,
        };
        let earlier = self.session.data(MARK)?;
        let earlier = earlier.map(|data| serde_json::from_slice::<Mark>(&data)).transpose()?;
        let rank = self.author.rank;
        if let Some(earlier) = earlier.filter(|earlier| earlier.adoption_id == self.author.adoption_id) {
            self.mark = earlier;
            let has_kafka_run = self.mark.controller_epoch != controller_epoch;
            match has_kafka_run.then_some(self.author.if_kafka_ran) {
                None if self.mark.rank > rank => return Ok(()),
                None => {}
                Some(IfKafkaRan::Leave) => {
                    say("WARNING: Kafka has started already, with the metadata of another node. They stay as they are");
                    return Ok(());
                }
                Some(IfKafkaRan::Refuse) => {
                    return Err(
                        "Kafka has run since an earlier way back, and only --force on every node replaces its metadata"
                            .into(),
                    );
                }
                Some(IfKafkaRan::Overwrite) => self.mark.gone_back.clear(),
            }
        }

        wait_while("brokers of Kafka are registered in ZooKeeper", say, || {
            Ok(!self.session.children(BROKERS)?.is_empty())
        })?;
        let gone_back = std::mem::take(&mut self.mark.gone_back);
        self.mark = Mark { adoption_id: self.author.adoption_id.clone(), rank, controller_epoch, gone_back };
        self.is_newest = true;
        Ok(())
    }

    /// Kafka gets folders without their topic's id. Of two nodes that disagree, the one that goes back later notices it.
    fn brokers_with_deleted_topics(&mut self) -> Result<Vec<BrokerId>, Fault> {
        if self.mark.rank > self.author.rank {
            let newer = nodes::read(&self.session.tree()?)?;
            let known = newer.topics.values().map(|topic| uuid_text(topic.id)).collect();
            return Ok(Vec::from_iter((!self.author.own_topics().is_subset(&known)).then_some(self.author.node_id)));
        }

        let known = self.author.image.topics().map(|topic| uuid_text(topic.id)).collect();
        let mut outdated = Vec::new();
        for (&id, &epoch) in &self.mark.gone_back {
            // With another epoch, the broker has rejoined Ottla since, and will go back again.
            if id == self.author.node_id || epoch != self.author.epoch_of(id) {
                continue;
            }
            let Some(data) = self.session.data(&format!("{HANDED_OVER}/{id}"))? else { continue };
            if !serde_json::from_slice::<BTreeSet<String>>(&data)?.is_subset(&known) {
                outdated.push(id);
            }
        }
        Ok(outdated)
    }

    /// After a failure, the same call completes it.
    pub(crate) fn write(mut self, metadata: &Metadata, say: Say) -> Result<(), AdoptError> {
        self.write_all(metadata, say).map_err(|what| self.ensemble.refusal(what))
    }

    /// Enters the empty ISRs that wait for this broker.
    fn enter_isrs(&mut self, stored: &Metadata) -> Result<(), Fault> {
        let own_id = json!(self.author.node_id);
        for (name, index, _) in stored.partitions().filter(|(.., partition)| partition.isr.is_empty()) {
            let path = format!("{TOPICS}/{name}/partitions/{index}/state");
            let Some(data) = self.session.data(&path)? else { continue };
            let mut state: serde_json::Map<String, Value> = serde_json::from_slice(&data)?;

            let candidates = state.remove(CANDIDATES).unwrap_or_default();
            if candidates.as_array().is_some_and(|ids| ids.contains(&own_id)) {
                state.insert("isr".to_owned(), json!([own_id]));
                self.put(&path, &Value::Object(state))?;
            }
        }
        Ok(())
    }

    fn write_all(&mut self, new: &Metadata, say: Say) -> Result<(), Fault> {
        // Another node may have written since the plan was made.
        let old = nodes::read(&self.session.tree()?)?;

        self.put(&format!("{HANDED_OVER}/{}", self.author.node_id), &json!(self.author.own_topics()))?;
        self.mark.gone_back.insert(self.author.node_id, self.author.epoch_of(self.author.node_id));
        let mark = serde_json::to_value(&self.mark)?;
        self.put(MARK, &mark)?;
        if !self.is_newest {
            return self.enter_isrs(&old);
        }

        for (name, topic) in &old.topics {
            if new.topics.get(name).is_none_or(|now| now.id != topic.id) {
                self.remove(&format!("{TOPICS}/{name}"))?;
                say(&format!("removed the deleted topic {name} from ZooKeeper"));
            }
        }

        let before = settings_and_access(&old);
        let after = settings_and_access(new);
        for (path, value) in after.iter().filter(|(path, value)| before.get(*path) != Some(*value)) {
            self.put(path, value)?;
        }
        for path in before.keys().filter(|path| !after.contains_key(*path)) {
            self.remove(path)?;
        }

        for (name, topic) in &new.topics {
            if !old.topics.contains_key(name) {
                // Kafka may have been deleting an earlier topic of this name.
                self.remove(&format!("{TOPICS}/{name}"))?;
                self.remove(&format!("{DELETED}/{name}"))?;
            }
            self.put_topic(name, topic)?;
        }
        Ok(self.remove(REASSIGNMENTS)?)
    }

    fn put_topic(&mut self, name: &str, topic: &Topic) -> io::Result<()> {
        let replicas: BTreeMap<_, _> = topic
            .partitions
            .iter()
            .map(|(index, partition)| (index.to_string(), partition.replicas.to_vec()))
            .collect();
        let node = match topic.id == derived_id(name) {
            true => json!({ "version": 1, "partitions": replicas }),
            false => json!({ "version": 3, "partitions": replicas, "topic_id": uuid_text(topic.id) }),
        };
        self.put(&format!("{TOPICS}/{name}"), &node)?;

        for (index, partition) in &topic.partitions {
            let has_gone_back = |id: &BrokerId| self.mark.gone_back.get(id) == Some(&self.author.epoch_of(*id));
            let leader = partition.isr.iter().copied().find(has_gone_back);
            let mut state = json!({
                "version": 1,
                "controller_epoch": self.mark.controller_epoch,
                "leader": leader.unwrap_or(NO_LEADER),
                "leader_epoch": partition.leader_epoch,
                "isr": leader.as_slice(),
            });
            if leader.is_none() {
                state[CANDIDATES] = json!(partition.isr.to_vec());
            }
            self.put(&format!("{TOPICS}/{name}/partitions/{index}/state"), &state)?;
        }
        Ok(())
    }

    fn put(&mut self, path: &str, value: &Value) -> io::Result<()> {
        let data = value.to_string();
        match self.session.data(path)? {
            Some(_) => self.session.set_data(path, data.as_bytes()),
            None => self.session.create(path, data.as_bytes(), Lifetime::Persistent).map(drop),
        }
    }

    /// With all below it.
    fn remove(&mut self, path: &str) -> io::Result<()> {
        for child in self.session.children(path)? {
            self.remove(&format!("{path}/{child}"))?;
        }
        self.session.delete(path)
    }
}

fn wait_while(what: &str, say: Say, mut holds: impl FnMut() -> io::Result<bool>) -> Result<(), Fault> {
    if !holds()? {
        return Ok(());
    }
    say(&format!("waiting up to {} s, because {what}", PATIENCE.as_secs()));

    let began = Instant::now();
    while holds()? {
        if began.elapsed() >= PATIENCE {
            return Err(what.into());
        }
        std::thread::sleep(PAUSE);
    }
    Ok(())
}

fn encoded(name: &impl ToString) -> String {
    utf8_percent_encode(&name.to_string(), ENCODED).to_string()
}

/// All znodes but those of the partitions, by their paths.
fn settings_and_access(metadata: &Metadata) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    for (path, config) in settings(metadata) {
        all.insert(format!("{CONFIGS}/{path}"), json!({ "version": 1, "config": config }));
    }

    let mut acls: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for acl in &metadata.acls {
        let root = if acl.pattern_type == PatternType::Literal { LITERAL_ACLS } else { PREFIXED_ACLS };
        acls.entry(format!("{root}/{:?}/{}", acl.resource_type, acl.resource)).or_default().push(json!({
            "principal": acl.principal.to_string(),
            "permissionType": format!("{:?}", acl.permission),
            "operation": format!("{:?}", acl.operation),
            "host": acl.host.to_string(),
        }));
    }
    all.extend(acls.into_iter().map(|(path, acls)| (path, json!({ "version": 1, "acls": acls }))));

    for (id, token) in &metadata.tokens {
        let renewers: Vec<String> = token.renewers.iter().map(encoded).collect();
        let node = json!({
            "version": 1,
            "owner": encoded(&token.owner),
            "tokenRequester": encoded(&token.requester),
            "renewers": renewers,
            "issueTimestamp": token.issued_at_ms,
            "maxTimestamp": token.latest_expiry_ms,
            "expiryTimestamp": token.expires_at_ms,
            "tokenId": id,
        });
        all.insert(format!("{TOKENS}/{id}"), node);
    }
    all
}

/// Settings, quotas and credentials, by their paths below `/config`.
fn settings(metadata: &Metadata) -> BTreeMap<String, BTreeMap<String, String>> {
    let mut all: BTreeMap<String, BTreeMap<String, String>> =
        metadata.topics.keys().map(|name| (format!("topics/{name}"), BTreeMap::new())).collect();
    for (resource, configs) in &metadata.configs {
        let path = match (resource.kind, &*resource.name) {
            (ResourceKind::Topic, name) => format!("topics/{name}"),
            (ResourceKind::Broker, "") => format!("brokers/{DEFAULT}"),
            (ResourceKind::Broker, id) => format!("brokers/{id}"),
            (ResourceKind::ClientMetrics | ResourceKind::Group, _) => continue,
        };
        all.insert(path, configs.clone());
    }

    let part = |name: &EntityName| name.as_option().map_or_else(|| DEFAULT.to_owned(), |name| encoded(&name));
    for ((entity, key), limit) in &metadata.quotas {
        let path = match entity {
            QuotaEntity::User(user) => format!("users/{}", part(user)),
            QuotaEntity::ClientId(client) => format!("clients/{}", part(client)),
            QuotaEntity::Ip(address) => format!("ips/{}", part(address)),
            QuotaEntity::UserAndClientId(user, client) => {
                // Kafka reads the parent, too.
                all.entry(format!("users/{}", part(user))).or_default();
                format!("users/{}/clients/{}", part(user), part(client))
            }
        };
        all.entry(path).or_default().insert(key.name().to_owned(), limit.to_string());
    }

    for ((user, hash), credential) in &metadata.users {
        let text = format!(
            "salt={},stored_key={},server_key={},iterations={}",
            STANDARD.encode(&credential.salt),
            STANDARD.encode(&credential.stored_key),
            STANDARD.encode(&credential.server_key),
            credential.iterations
        );
        all.entry(format!("users/{}", encoded(user))).or_default().insert(hash.mechanism().name().to_owned(), text);
    }
    all
}
