//! Log directories that Apache Kafka has used. There, all of Ottla's files are in one folder, its home, so that Kafka can
//! come back. The room `adopt` fills the home. For all other code it is an ordinary log directory.

use std::path::{Path, PathBuf};

use super::broker::absolute;
use super::key::split_list;
use super::meta_properties::{self, KAFKAS, OWN};
use super::{Origin, Settings, properties};
use crate::types::BrokerId;

/// Kafka refuses to start beside a folder that is no partition. But it skips the partitions of this topic.
pub const HOME: &str = "__cluster_metadata-1";

/// What Kafka's `meta.properties` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaIdentity {
    pub node_id: BrokerId,
    /// Before Kafka 2.4 only ZooKeeper has it.
    pub cluster_id: Option<String>,
    pub uses_zookeeper: bool,
}

impl KafkaIdentity {
    /// # Errors
    /// What is wrong with the file.
    pub fn read(log_dir: &Path) -> Result<Self, String> {
        let bytes = std::fs::read(log_dir.join(meta_properties::FILE)).map_err(|error| error.to_string())?;
        let pairs = properties::parse(&bytes)?;
        let get = |name: &str| pairs.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.trim());
        let (uses_zookeeper, key) = match get("version") {
            Some("0") => (true, "broker.id"),
            Some("1") if get("cluster.id").is_some() => (false, "node.id"),
            _ => return Err("it needs version=0, or version=1 and cluster.id".to_owned()),
        };
        let node_id = get(key).and_then(|id| id.parse().ok()).ok_or_else(|| format!("it has no {key}"))?;
        Ok(Self { node_id, cluster_id: get("cluster.id").map(str::to_owned), uses_zookeeper })
    }
}

/// Whether Kafka has run in this log directory. Ottla may have adopted it since.
pub fn is_of_kafka(log_dir: &Path) -> bool {
    let has = |name: &&str| log_dir.join(name).exists();
    let is_of_zookeeper = || KafkaIdentity::read(log_dir).is_ok_and(|found| found.uses_zookeeper);
    !has(&OWN) && (has(&HOME) || KAFKAS.iter().any(has) || is_of_zookeeper())
}

/// Where Ottla's files of a log directory are.
pub fn home_of(log_dir: &Path) -> PathBuf {
    if is_of_kafka(log_dir) { log_dir.join(HOME) } else { log_dir.to_owned() }
}

/// The reverse of [`home_of`]: the name that people and clients know.
pub fn configured(home: &Path) -> &Path {
    home.parent().filter(|_| home.ends_with(HOME)).unwrap_or(home)
}

impl Settings {
    /// Looks once which log directories are Kafka's, and takes from them what ZooKeeper has chosen.
    pub(super) fn find_kafka_folders(&mut self) {
        let mut named = split_list(self.get("log.dirs").or_else(|| self.get("log.dir")).unwrap_or_default());
        named.extend(self.get("metadata.log.dir").map(|dir| dir.trim().to_owned()));
        self.kafka_folders = named.iter().map(|dir| absolute(dir)).filter(|dir| is_of_kafka(dir)).collect();
        let Some(found) = self.kafka_folders.iter().find_map(|dir| KafkaIdentity::read(dir).ok()) else { return };
        const IDS: [&str; 2] = ["node.id", "broker.id"];
        if IDS.iter().all(|key| self.get(key).is_none_or(|id| id.trim() == "-1")) {
            for key in IDS {
                self.set(key, found.node_id.to_string(), Origin::Ottla);
            }
        }
        if found.uses_zookeeper {
            // Kafka has ignored CLUSTER_ID, too.
            self.cluster_id = None;
        }
    }

    /// As [`home_of`], without a look at the disk.
    pub(super) fn home_of(&self, log_dir: PathBuf) -> PathBuf {
        if self.kafka_folders.contains(&log_dir) { log_dir.join(HOME) } else { log_dir }
    }

    /// The ZooKeeper that has the metadata of Kafka's log directories.
    pub fn zookeeper_connect(&self) -> Option<&str> {
        let all = [self.get(ZOOKEEPER_CONNECT), self.zookeeper_variable.as_deref(), self.get("zookeeper.connect")];
        all.into_iter().flatten().map(str::trim).find(|text| !text.is_empty())
    }
}

pub const ZOOKEEPER_CONNECT: &str = "ottla.adopt.zookeeper.connect";
