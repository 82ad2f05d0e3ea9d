//! What Kafka would get from this node, and what it would lose. Making a plan changes nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use super::ancestry::{Ancestry, MetadataStore};
use super::retention::Retention;
use super::truncation::has_guard;
use super::view::{LocalStarts, View};
use super::{Node, changes, export, links};
use crate::cluster::MetadataImage;
use crate::cluster::decide::features::METADATA_VERSION;
use crate::cluster::decide::rewinds::UNKNOWN_REGISTRATION;
use crate::config::BrokerConfig;
use crate::config::directory_history::Mark;
use crate::config::meta_properties::{LAST_REGISTRATION, LAST_RUN, LOST_END, REPAIRED, STOPPED, boot_id};
use crate::folder::{if_there, image_at_swap, states};
use crate::metadata::{Metadata, Partition};
use crate::rank::Rank;
use crate::records::{Expected, KafkasFiles, Layout};
use crate::types::path_ext::PathExt;
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::types::{BrokerId, TopicIdPartition};
use crate::zookeeper::write::Ensemble;
use crate::{AdoptError, histories, kraft, overrides, refuse, settings, some_of, zookeeper};

const REACH_ZOOKEEPER: &str = "Let Kafka's ZooKeeper run, with its own image, where this command reaches it. Then run `ottla adopt --back --override zookeeper.connect=HOST:PORT` with the same arguments. That also works if other nodes have gone back already";

const DIVERGED: &str = "Kafka has run since the swap, and what it has written does not fit Ottla's history. Its partitions move to replaced/ in Ottla's folder, and it gets all of Ottla's anew. Copy the records that you need from Kafka first";

const OVERRULED: &str = "this controller has crashed or stopped with metadata that may not be committed. In Kafka they could replace what the other controllers have decided since. Start Ottla on all nodes, wait until all replicas are in sync, and stop it. If the others are lost for good, add --force";

/// How the metadata get to Kafka.
pub(super) enum Route {
    /// The files of a new metadata log.
    KRaft(Vec<(String, Vec<u8>)>),
    ZooKeeper(Ensemble),
    /// They do not, for this reason. Kafka goes on with those from the swap.
    Closed(String),
}

pub(super) struct Plan {
    pub ancestry: Ancestry,
    pub image: Arc<MetadataImage>,
    pub rank: Rank,
    pub route: Route,
    pub metadata: Metadata,
    pub layout: Layout,
    /// The changes since the swap that Kafka gets.
    pub carried: Vec<String>,
    pub notes: Vec<String>,
    /// Only `--force` passes them.
    pub obstacles: Vec<String>,
    /// They repeat in Kafka what it does not get.
    pub commands: Vec<String>,
}

impl Plan {
    pub(super) fn new(config: &BrokerConfig, node: &Node, view: &View, here: &LocalStarts) -> Result<Self, AdoptError> {
        let image = Arc::clone(&view.image);
        let Some(ancestry) = Ancestry::find(config, &node.adopted, &image)? else {
            return refuse(super::NOT_ADOPTED);
        };
        let node_id = node.id()?;
        let (route, kafkas) = find_route(config, node, &ancestry, &image)?;

        let mut metadata = export::of_image(&image);
        let none = Metadata::default();
        let notes = export::fit(&mut metadata, kafkas.as_ref().unwrap_or(&none), &ancestry);
        if config.registry_enable || image.brokers().count() > 1 {
            export::keep_schemas(&mut metadata, &image);
        }
        let mut obstacles = Vec::from_iter(raised_features(node, &ancestry, &image)?);
        obstacles.extend(export::misread_acls(&image, kafkas.as_ref().unwrap_or(&none), &ancestry));
        if view.may_be_overruled && !matches!(route, Route::Closed(_)) {
            obstacles.push(OVERRULED.to_owned());
        }
        obstacles.extend(without_candidate(&metadata));
        obstacles.extend(unlocated_losses(&metadata, &image));
        obstacles.extend(view.informed.objection(node_id));
        obstacles.extend(missing_replicas(&metadata, node_id, here));
        obstacles.extend(records_in_bucket(&metadata, &image, here));
        obstacles.extend(uncompared_logs(node, &image, here).or_else(|| lost_end(node)));
        obstacles.extend(links::to_original(&node.adopted)?);
        let retention = Retention::read(config, &node.all, &image, node_id)?;

        export::rank_candidates(&mut metadata, node_id, |id| here.contains_key(id));

        let layout = Layout {
            dialect: Some(ancestry.dialect),
            needs_topic_ids: matches!(route, Route::KRaft(_)),
            kafkas_files: histories::kafkas_files(&node.all)?,
            image: Arc::clone(&image),
            ..Layout::default()
        };
        if layout.kafkas_files == KafkasFiles::Diverged {
            if let Route::Closed(why) = &route {
                return refuse(format!(
                    "Kafka has run since the swap, so it needs Ottla's metadata, but {why}. {REACH_ZOOKEEPER}. Or start Ottla, and copy the records with MirrorMaker"
                ));
            }
            obstacles.push(DIVERGED.to_owned());
        }

        let mut plan = Self {
            ancestry,
            image,
            rank: view.rank,
            route,
            metadata,
            layout,
            carried: Vec::new(),
            notes,
            obstacles,
            commands: Vec::new(),
        };
        match (&plan.route, kafkas) {
            (Route::Closed(why), None) if node.adopted.is_empty() => {
                return refuse(format!("this node has none of Kafka's files, and {why}. {REACH_ZOOKEEPER}"));
            }
            (Route::Closed(why), None) => {
                let unknown = format!("it is unknown what Kafka would lose, because {why}. {REACH_ZOOKEEPER}");
                plan.obstacles.push(unknown);
            }
            (Route::Closed(why), Some(kafkas)) => plan.keep_kafkas_metadata(why.clone(), &kafkas, view, node_id),
            (_, kafkas) => plan.carry_metadata(kafkas.as_ref(), node_id),
        }
        plan.carry_retention(&retention, node.is_alone(Some(&view.image))?);
        plan.judge_overrides(overrides::changed(config, &node.adopted)?, node_id);

        if matches!(plan.route, Route::KRaft(_)) {
            plan.obstacles.extend(unguarded_leaders(&plan, node_id));
        }
        if let (Route::KRaft(files), MetadataStore::KRaft(voters)) = (&mut plan.route, &plan.ancestry.keeper) {
            plan.obstacles.extend(voters.objection_to(&view.voters));
            *files = kraft::write::files(&plan.metadata, &plan.image, plan.rank, voters, node_id)?;
        }
        Ok(plan)
    }

    fn carry_retention(&mut self, retention: &Retention, is_alone: bool) {
        self.obstacles.extend(retention.objection_to_policies(&self.image));
        self.obstacles.extend(super::retention::objections_to_leftovers(&self.image));
        if self.layout.has_our_metadata {
            self.notes.extend(retention.store(&mut self.metadata));
        }

        let is_sure = self.layout.has_our_metadata && retention.is_known() && (is_alone || retention.is_shared);
        if !is_sure {
            self.notes.push(retention.warning());
            self.obstacles.extend(retention.obstacles(&self.image));
        }
    }

    /// `changed` are the keys whose values in Ottla's properties are not those from the swap.
    fn judge_overrides(&mut self, mut changed: BTreeSet<String>, node_id: BrokerId) {
        let uses_zookeeper = !matches!(self.route, Route::KRaft(_));
        let mut kafkas = Metadata { configs: self.metadata.configs.clone(), ..Metadata::default() };
        let stored = settings::translate(&mut kafkas, node_id, uses_zookeeper).needed;
        if self.layout.has_our_metadata {
            changed.retain(|key| stored.contains_key(key));
        }

        let command = |keys: Vec<&str>| {
            let at = if uses_zookeeper { "--zookeeper HOST:PORT" } else { "--bootstrap-server BROKER" };
            format!(
                "`kafka-configs {at} --alter --entity-type brokers --entity-name {node_id} --delete-config {}` (or with --entity-default)",
                changes::word(&keys.join(","))
            )
        };
        if !changed.is_empty() {
            let when = match self.route {
                Route::ZooKeeper(_) => "Then repeat this command",
                Route::Closed(_) => "Then add --force",
                Route::KRaft(_) => "That needs a running Kafka, so add --force, and keep clients away until then",
            };
            self.obstacles.push(format!(
                "these properties have changed since the swap, but Kafka has stored their old values, which count more and may let removed users in: {}. Write the new values into Kafka's properties, and remove the stored ones: {}. {when}",
                some_of(&changed),
                command(changed.iter().map(String::as_str).collect())
            ));
        } else if !stored.is_empty() {
            // No change is known on a new disk, or if an older Ottla has adopted the folders.
            self.notes.push(format!(
                "Kafka has stored security settings that override its properties. If you have changed these there since the swap, for example to remove a user, remove the stored ones: {}",
                command(stored.keys().map(String::as_str).collect())
            ));
        }
    }

    fn carry_metadata(&mut self, kafkas: Option<&Metadata>, node_id: BrokerId) {
        self.layout.has_our_metadata = true;
        self.layout.expected = expected(&self.metadata, node_id).collect();
        if let Some(kafkas) = kafkas {
            self.obstacles.extend(export::ignored_acls(&self.metadata, kafkas, self.ancestry.dialect));
            self.carried = changes::between(kafkas, &self.metadata).into_iter().map(|change| change.what).collect();
        }
    }

    fn keep_kafkas_metadata(&mut self, why: String, kafkas: &Metadata, view: &View, node_id: BrokerId) {
        let known: BTreeSet<_> = partitions(kafkas).map(|(id, ..)| id).collect();
        let unknown = partitions(&self.metadata).filter(|(id, ..)| !known.contains(id));
        self.layout.unknown = unknown.map(|(id, topic, _)| (topic.to_owned(), id.partition)).collect();
        self.layout.expected = expected(kafkas, node_id).collect();

        let mut losses = outdated_leaders(kafkas, view);
        for change in changes::between(kafkas, &self.metadata) {
            let list = if change.is_vital { &mut losses } else { &mut self.notes };
            list.push(format!("Kafka does not get {}", change.what));
            self.commands.push(change.command);
        }

        let cause = format!("Kafka's metadata stay as they were at the swap, because {why}");
        if losses.is_empty() {
            self.notes.push(cause);
            return;
        }
        let way_out = match self.ancestry.keeper {
            MetadataStore::UnreadZooKeeper => "Copy the records that you need with MirrorMaker",
            MetadataStore::ZooKeeper | MetadataStore::KRaft(_) => REACH_ZOOKEEPER,
        };
        self.obstacles.append(&mut losses);
        self.obstacles.push(format!("{cause}. {way_out}"));
    }
}

/// Also returns the metadata that Kafka has now, if this node can know them.
fn find_route(
    config: &BrokerConfig,
    node: &Node,
    ancestry: &Ancestry,
    image: &MetadataImage,
) -> Result<(Route, Option<Metadata>), AdoptError> {
    const UNREAD: &str = "Ottla has adopted the topics without ZooKeeper's metadata";
    let why = match ancestry.keeper {
        MetadataStore::KRaft(_) => {
            let has_log = kraft::folder_with_log(&node.adopted)?.is_some();
            let kafkas = match has_log.then(|| kraft::find(&node.adopted)).transpose() {
                // Kafka may have stopped just after it had truncated the log.
                Err(_) if histories::kafkas_files(&node.all)? == KafkasFiles::Diverged => None,
                Err(error) if ancestry.adoption_id.is_some() => {
                    return refuse(format!(
                        "{error}\nThe way back replaces Kafka's metadata with Ottla's. So you can also move the folder {} out of the log directory, and repeat the command",
                        kraft::LOG
                    ));
                }
                found => found?,
            };
            return Ok((Route::KRaft(Vec::new()), kafkas));
        }
        MetadataStore::UnreadZooKeeper => UNREAD.to_owned(),
        MetadataStore::ZooKeeper => match Ensemble::reach(config, image.cluster_id()) {
            Ok((ensemble, kafkas)) => {
                // Without an ancestry, only this shows guessed metadata. They would remove all users and ACLs.
                let is_closed = !kafkas.acls.is_empty() || !kafkas.users.is_empty();
                let knew_that = states(&node.adopted)?.iter().any(|one| one.guards.has_acls || one.guards.has_users);
                let is_single = image.brokers().count() <= 1;
                if ancestry.adoption_id.is_some() || !is_single || !is_closed || knew_that {
                    return Ok((Route::ZooKeeper(ensemble), Some(kafkas)));
                }
                UNREAD.to_owned()
            }
            Err(why) => why,
        },
    };
    Ok((Route::Closed(why), at_the_swap(config, node, ancestry, image)?))
}

fn at_the_swap(
    config: &BrokerConfig,
    node: &Node,
    ancestry: &Ancestry,
    image: &MetadataImage,
) -> Result<Option<Metadata>, AdoptError> {
    if let Some(first) = image_at_swap(&node.adopted)? {
        return Ok(Some(export::of_image(&first)));
    }
    if config.adopt_zookeeper_dirs.is_empty() {
        // The nodes that have Kafka's files judge the settings, users and ACLs.
        let topics = ancestry.topics.clone().filter(|_| node.adopted.is_empty());
        return Ok(topics.map(|topics| Metadata { topics, ..export::of_image(image) }));
    }
    Ok(zookeeper::find(config, Some(&**image.cluster_id()), &[], |_| ())?.map(|found| found.metadata))
}

fn partitions(metadata: &Metadata) -> impl Iterator<Item = (TopicIdPartition, &str, &Partition)> {
    metadata.topics.iter().flat_map(|(name, topic)| {
        topic.partitions.iter().map(move |(index, partition)| {
            (TopicIdPartition { topic_id: topic.id, partition: *index }, name.as_str(), partition)
        })
    })
}

fn expected(metadata: &Metadata, node_id: BrokerId) -> impl Iterator<Item = (TopicIdPartition, Expected)> {
    let own = partitions(metadata).filter(move |(.., partition)| partition.replicas.contains(&node_id));
    own.map(|(id, topic, partition)| (id, Expected { topic: topic.to_owned(), leader_epoch: partition.leader_epoch }))
}

/// Kafka elects a replica that was in sync at the swap, and cuts all others to its length.
fn outdated_leaders(kafkas: &Metadata, view: &View) -> Vec<String> {
    let mut outdated = Vec::new();
    for (id, topic, then) in partitions(kafkas) {
        let Some(now) = view.image.partition(&id) else { continue };
        let lacks_records = |one: &&BrokerId| !now.replicas.contains(*one) || view.behind.contains(&(id, **one));
        let found = then.candidates().iter().filter(lacks_records);
        outdated.extend(found.map(|broker| format!("{topic}-{} on broker {broker}", id.partition)));
    }

    let sentence = format!(
        "Kafka may elect replicas that are behind or have moved away, and lose acknowledged records: {}",
        outdated.join(", ")
    );
    if outdated.is_empty() { Vec::new() } else { vec![sentence] }
}

fn raised_features(node: &Node, ancestry: &Ancestry, image: &MetadataImage) -> Result<Option<String>, AdoptError> {
    let noted = states(&node.adopted)?.into_iter().map(|state| state.levels).find(|levels| !levels.is_empty());
    let levels = noted.unwrap_or_else(|| {
        let kafkas = Metadata { features: ancestry.features.clone(), ..Metadata::default() };
        kafkas.levels().map(|(name, level)| (name.to_owned(), level)).collect()
    });
    let raised =
        levels.iter().filter(|(name, level)| name != METADATA_VERSION && image.feature_level(name) > Some(*level));
    let raised = crate::some_of(raised.map(|(name, _)| name));

    Ok((!raised.is_empty()).then(|| {
        format!(
            "these features were raised since the swap: {raised}. Kafka may fail to load the groups and transactions that have used them"
        )
    }))
}

fn without_candidate(ours: &Metadata) -> Option<String> {
    let is_offline =
        |one: &Partition| one.replicas.len() > 1 && one.isr.is_empty() && one.rare.eligible_leader_replicas.is_empty();
    let offline = ours.partitions().filter(|(.., partition)| is_offline(partition));
    let offline = crate::some_of(offline.map(|(topic, index, _)| format!("{topic}-{index}")));

    (!offline.is_empty()).then(|| {
        format!("no replica of {offline} is known to have all records. Start Ottla on all nodes, and wait until these partitions have leaders")
    })
}

fn missing_replicas(ours: &Metadata, node_id: BrokerId, here: &LocalStarts) -> Option<String> {
    let missing = partitions(ours).filter(|(id, _, one)| one.candidates().contains(&node_id) && !here.contains_key(id));
    let missing: Vec<_> = missing.map(|(id, topic, _)| format!("{topic}-{}", id.partition)).collect();

    (!missing.is_empty()).then(|| {
        format!(
            "this node counts as in sync, but its folders do not have {}. Name all of its log directories, or start Ottla and wait until all replicas are in sync",
            missing.join(", ")
        )
    })
}

fn records_in_bucket(ours: &Metadata, image: &MetadataImage, here: &LocalStarts) -> Option<String> {
    let tiered = image.archives().filter(|(_, archive)| archive.tiered().is_some());
    let starts: LocalStarts = tiered.map(|(id, archive)| (*id, archive.start_offset)).collect();

    let mut evicted = Vec::new();
    for (id, topic, _) in partitions(ours) {
        if let Some((start, local)) = starts.get(&id).zip(here.get(&id)).filter(|(start, local)| start < local) {
            evicted.push(format!("{topic}-{} (offsets {start} to {})", id.partition, local - 1));
        }
    }

    (!evicted.is_empty()).then(|| {
        format!(
            "these records are in the bucket, but not on this node, and Kafka cannot read them there: {}. Copy them from the running Ottla with a client if you need them. Kafka's logs will begin after them, and the bucket stays as it is",
            evicted.join(", ")
        )
    })
}

/// The stored ISRs still name a node that has lost records, and Kafka's other replicas would truncate to its logs.
fn uncompared_logs(node: &Node, image: &MetadataImage, here: &LocalStarts) -> Option<String> {
    let are_whole = node.stores().iter().all(|home| has_all_records(home).unwrap_or(false));
    let has_other_replicas = here.keys().filter_map(|id| image.partition(id)).any(|state| state.replicas.len() > 1);

    (has_other_replicas && !are_whole).then(|| {
        "this node may lack records that other replicas have, after a power failure, a repair or a disk error. Start Ottla on all nodes, wait until all replicas are in sync, and stop it. If the others are lost for good, add --force".to_owned()
    })
}

/// Without other replicas, nothing brings these records back. But a group in another log directory may be ahead now.
fn lost_end(node: &Node) -> Option<String> {
    let has_lost_writes =
        |home: &PathBuf| home.join(LOST_END).may_be_there() || Mark::KeptLaterWrites.path_in(home).may_be_there();
    node.stores().iter().any(has_lost_writes).then(|| {
        "this node has lost its newest writes, after a power failure or a disk error. Start Ottla without clients, reset the offsets of groups with a negative lag, and stop it".to_owned()
    })
}

/// Groups must go back to where a log went on after a loss (`records/positions.rs`). Only its leader can tell that.
fn unlocated_losses(ours: &Metadata, image: &MetadataImage) -> Option<String> {
    image.topic(GROUP_METADATA_TOPIC)?;
    let is_unlocated = |id: &TopicIdPartition| image.lost_tails_of(id).iter().any(|tail| tail.resumed_at.is_none());
    let unlocated = partitions(ours).filter(|(id, ..)| is_unlocated(id));
    let names = some_of(unlocated.map(|(id, topic, _)| format!("{topic}-{}", id.partition)));

    (!names.is_empty()).then(|| {
        format!("{names} may have lost records, and groups that had read those would skip new ones. Start Ottla on all nodes, and wait until these partitions have leaders")
    })
}

/// Reads the files that `node/last_run.rs` writes.
fn has_all_records(home: &Path) -> io::Result<bool> {
    let last_run = fs::read_to_string(home.join(LAST_RUN))?;
    let has_kept_power = last_run.trim() == STOPPED || boot_id().is_some_and(|now| last_run.trim() == now);

    // After a disk error, no registration follows the first line. An unknown one shows a start that did not register.
    let registration = home.join(LAST_REGISTRATION);
    let text = fs::read_to_string(&registration)?;
    let is_registered = text.lines().count() > 1 && !text.contains(&UNKNOWN_REGISTRATION.to_string());

    // A registration tells the quorum of the repair, but may leave its mark.
    let is_repair_known = match if_there(fs::metadata(home.join(REPAIRED)))? {
        Some(mark) => mark.modified()? < fs::metadata(&registration)?.modified()?,
        None => true,
    };
    Ok(has_kept_power && is_registered && is_repair_known && !home.join(LOST_END).try_exists()?)
}

/// Ottla 0.2 raises no barrier. If `--back` is skipped on such a leader, the others truncate to its files from the swap.
fn unguarded_leaders(plan: &Plan, node_id: BrokerId) -> Option<String> {
    let mut brokers = BTreeSet::new();
    for (name, index, partition) in plan.metadata.partitions() {
        let at_swap = plan.ancestry.topics.as_ref().and_then(|topics| topics.get(name)?.partitions.get(&index));
        let Some((at_swap, &leader)) = at_swap.zip(partition.isr.first()) else { continue };

        let is_upgraded = plan.image.broker(leader).is_some_and(|broker| has_guard(broker));
        if leader != node_id && !at_swap.isr.contains(&leader) && !is_upgraded {
            brokers.insert(leader);
        }
    }

    (plan.ancestry.adoption_id.is_none() && !brokers.is_empty()).then(|| {
        format!(
            "Kafka would elect brokers that may have been behind at the swap, and on which Ottla 0.2 ran last: {}. Start and stop all nodes with this version. Or add --force, and leave none of them out",
            crate::some_of(brokers)
        )
    })
}
