//! `--cluster` and `--join HOST:PORT`: the settings that a node of a cluster needs, without anybody writing them.
//!
//! The first start asks the cluster. Later ones read the [`ClusterNote`], also if somebody forgets the option.

mod ask;
mod former;
mod listener;

pub(super) use ask::ask_once;

use std::fs;
use std::path::PathBuf;
use uuid::Uuid;

use super::switches::Wanted;
use crate::client::Address;
use crate::cluster::metadata::balance::BALANCE_ENABLE;
use crate::config::broker::absolute;
use crate::config::cluster_note::ClusterNote;
use crate::config::container::APACHE_CLUSTER_ID;
use crate::config::meta_properties::{self, MetaProperties};
use crate::config::{BrokerConfig, ConfigError, Origin, Settings, disk_full, kafka_folder};
use crate::protocol::join::{Join, Past, Welcome};
use crate::types::path_ext::PathExt;

const SERVERS: &str = "controller.quorum.bootstrap.servers";
const VOTERS: &str = "controller.quorum.voters";

/// A start between [`Self::prepare`] and [`Self::settle`]. `--secure` adds its settings in between.
pub(super) struct Clustering {
    seeds: Vec<Address>,
    directories: Vec<PathBuf>,
    note: ClusterNote,
    meta: Option<MetaProperties>,
    /// Those that the directories or people have chosen.
    cluster_id: Option<String>,
    has_node_id: bool,
    /// Whether people have named the controllers.
    has_servers: bool,
}

impl Clustering {
    /// Adds what is known without asking anybody. `None` for a node whose configuration says everything.
    pub fn prepare(settings: &mut Settings, wanted: &Wanted) -> Result<Option<Self>, ConfigError> {
        if wanted.is_cluster && !settings.contains(BALANCE_ENABLE) {
            settings.set(BALANCE_ENABLE, "true", Origin::Ottla);
        }
        if settings.get(VOTERS).is_some_and(|voters| !voters.trim().is_empty()) {
            return check_fixed_voters(settings, wanted).map(|()| None);
        }

        let directories = directories(settings);
        let note = ClusterNote::find(&directories)?;
        if note.is_none() && !wanted.is_cluster && wanted.seeds.is_empty() {
            return Ok(None);
        }
        if !wanted.is_secure {
            listener::add_for_controllers(settings)?;
        }

        // The start reports a file that cannot be read.
        let meta = directories
            .iter()
            .flat_map(|home| [home.as_path(), kafka_folder::configured(home)])
            .find_map(|place| meta_properties::read(place).ok().flatten());
        // `rm -r data/*` leaves the hidden note. Such a node has lost its disk, and asks again.
        let would_begin_cluster = meta.is_none()
            && wanted.is_cluster
            && wanted.seeds.is_empty()
            && !wanted.joins_by_token
            && !is_given(settings, SERVERS);
        let seeds = match &note {
            Some(note) if would_begin_cluster => former::noted_controllers(note),
            _ => wanted.seeds.clone(),
        };
        let note = note.filter(|_| meta.is_some()).unwrap_or_default();
        if note.has_joined || !seeds.is_empty() {
            keep_records_on_full_disk(settings);
        }

        // The image's script sets Apache's id if nobody has set one.
        let configured_id = settings.cluster_id().filter(|id| *id != APACHE_CLUSTER_ID).map(str::to_owned);
        let is_id_set = is_given(settings, "node.id") || is_given(settings, "broker.id");
        if !is_id_set && (meta.is_some() || !seeds.is_empty()) {
            // Any id does until the cluster has answered.
            settings.set("node.id", meta.as_ref().map_or(1, |meta| meta.node_id).to_string(), Origin::Ottla);
        }
        if let (None, Some(meta)) = (&configured_id, &meta) {
            settings.set_cluster_id(&meta.cluster_id);
        }

        let start = Self {
            seeds,
            cluster_id: meta.as_ref().map(|meta| meta.cluster_id.clone()).or(configured_id),
            has_node_id: is_id_set || meta.is_some(),
            has_servers: is_given(settings, SERVERS),
            directories,
            note,
            meta,
        };
        start.name_controllers(settings);
        Ok(Some(start))
    }

    /// Finds the node's cluster, if it has one, and notes it. Waits until the cluster answers.
    pub fn settle(mut self, settings: &mut Settings) -> Result<(), ConfigError> {
        let mut provisional = settings.clone();
        if let Some(seed) = self.seeds.first() {
            provisional.set(SERVERS, seed.to_string(), Origin::Ottla);
        }
        let config = BrokerConfig::new(provisional)?;
        super::secure::check_not_forgotten(&config).map_err(|error| ConfigError::Relation(error.to_string()))?;

        let join = self.question(&config);
        if let Some(welcome) = self.find_cluster(&config, &join).map_err(ConfigError::Relation)? {
            if matches!(join.past, Past::New { .. }) {
                settings.add_notice(format!("this is node {} of cluster {}", welcome.node_id, welcome.cluster_id));
                settings.set_cluster_id(&welcome.cluster_id);
            }
            if !self.has_node_id {
                settings.set("node.id", welcome.node_id.to_string(), Origin::Ottla);
            }
            self.note = ClusterNote { has_joined: true, controllers: welcome.controllers };
            self.note.controllers.retain(|other| Some(other) != join.address.as_ref());
            self.name_controllers(settings);
        }
        self.write_note()
    }

    fn question(&self, config: &BrokerConfig) -> Join {
        let has_metadata = self.directories.iter().any(|directory| directory.join(meta_properties::OWN).is_there());
        let past = match &self.meta {
            _ if self.note.has_joined || !self.note.controllers.is_empty() => Past::Joined,
            Some(meta) if has_metadata => Past::Used { directory_id: meta.directory_id.unwrap_or_default() },
            _ => Past::New { ticket: Uuid::new_v4() },
        };
        Join {
            cluster_id: self.cluster_id.clone(),
            node_id: self.has_node_id.then_some(config.node_id),
            address: listener::controller_address(config),
            past,
        }
    }

    fn find_cluster(&self, config: &BrokerConfig, join: &Join) -> Result<Option<Welcome>, String> {
        if self.seeds.is_empty() {
            let may_have_lost_disk = self.meta.is_none() && !self.has_servers;
            return if may_have_lost_disk { former::return_to_cluster(config, join) } else { Ok(None) };
        }

        let seeds = ask::Seeds::new(config, self.seeds.clone())?;
        if join.past == Past::Joined {
            return Ok(seeds.ask_briefly(join));
        }
        // A second process at the address of a dead node must not get its id.
        listener::bind_controller_port(config)?;
        seeds.ask_until(join, None).map(Some)
    }

    /// The list lacks this node, so that it follows a quorum but never begins one.
    fn name_controllers(&self, settings: &mut Settings) {
        let keeps_own_list = self.has_servers && self.seeds.is_empty();
        if !keeps_own_list && !self.note.controllers.is_empty() {
            settings.set(SERVERS, self.note.controllers.join(","), Origin::Ottla);
        }
    }

    fn write_note(&self) -> Result<(), ConfigError> {
        // An empty directory beside used ones may be a volume that is not mounted.
        let used = self.directories.iter().find(|directory| directory.join(meta_properties::FILE).exists());
        let Some(directory) = used.or(self.directories.first()) else { return Ok(()) };

        match fs::create_dir_all(directory).and_then(|()| self.note.write(directory)) {
            // A node with a full disk must start.
            Err(error) if used.is_none() => {
                let hint = meta_properties::hint(&error);
                Err(ConfigError::Relation(format!("cannot write to {}: {error}{hint}", directory.display())))
            }
            _ => Ok(()),
        }
    }
}

/// A budget alone means the policy `delete`. But a node that joins gets replicas unasked, and its small disk would then
/// delete their records on all brokers.
fn keep_records_on_full_disk(settings: &mut Settings) {
    if settings.contains("ottla.disk.budget.bytes") && !settings.contains(disk_full::POLICY) {
        settings.set(disk_full::POLICY, "refuse", Origin::Ottla);
    }
}

fn check_fixed_voters(settings: &mut Settings, wanted: &Wanted) -> Result<(), ConfigError> {
    if !wanted.seeds.is_empty() {
        return Err(ConfigError::Relation(format!("{VOTERS} is set, but --join finds the voters: remove one of them")));
    }
    if wanted.is_cluster {
        settings.add_notice(format!("WARNING: nodes that join get no vote while {VOTERS} is set. Remove that key"));
    }
    Ok(())
}

fn is_given(settings: &Settings, key: &str) -> bool {
    settings.origin(key).is_some_and(|origin| !matches!(origin, Origin::ContainerImage(_) | Origin::Ottla))
}

fn directories(settings: &Settings) -> Vec<PathBuf> {
    let mut resolved = settings.clone();
    // The start reports what cannot be resolved.
    let settings = if resolved.resolve().is_ok() { &resolved } else { settings };
    let listed = settings.get("log.dirs").or_else(|| settings.get("log.dir")).unwrap_or_default();
    let folders = listed.split(',').map(str::trim).filter(|folder| !folder.is_empty());
    folders.map(|folder| kafka_folder::home_of(&absolute(folder))).collect()
}
