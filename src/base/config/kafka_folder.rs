//! Log directories that Apache Kafka has used. There, all of Ottla's files are in one folder, its home, so that Kafka can
//! come back. The room `adopt` fills the home. For all other code it is an ordinary log directory.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use std::path::{Path, PathBuf};

use super::broker::absolute;
use super::key::split_list;
use super::meta_properties::{self, KAFKAS, OWN};
use super::{Origin, Settings, properties};
use crate::types::BrokerId;
use crate::types::path_ext::PathExt;

/// Kafka refuses to start beside a folder that is no partition. But it skips the partitions of this topic.
const PREFIX: &str = "__cluster_metadata-";

/// The name of most homes.
pub const HOME: &str = "__cluster_metadata-1";

/// Homes have the numbers from 1 up to this one. Earlier homes that were set aside have this one or higher ones.
pub const FIRST_SET_ASIDE: u32 = 1000;

pub fn folder_name(number: u32) -> String {
    format!("{PREFIX}{number}")
}

pub fn is_home(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix(PREFIX)?.parse::<u32>().ok());
    number.is_some_and(|number| (1..FIRST_SET_ASIDE).contains(&number))
}

fn existing_home(log_dir: &Path) -> Option<PathBuf> {
    std::fs::read_dir(log_dir).ok()?.flatten().map(|entry| entry.path()).filter(|path| is_home(path)).min()
}

/// Kafka 2 loads a home as an empty partition, and stops if two log directories have the same one. So after ZooKeeper,
/// each gets a number of its own.
fn homes(log_dirs: &[&PathBuf], uses_zookeeper: bool) -> Vec<PathBuf> {
    let mut homes: Vec<PathBuf> = log_dirs.iter().filter_map(|dir| existing_home(dir)).collect();
    for dir in log_dirs {
        if !homes.iter().any(|home| configured(home) == dir.as_path()) {
            let is_free = |name: &String| !uses_zookeeper || !homes.iter().any(|home| home.ends_with(name));
            let name = (1..FIRST_SET_ASIDE).map(folder_name).find(is_free);
            homes.extend(name.map(|name| dir.join(name)));
        }
    }
    homes
}

/// What Kafka's `meta.properties` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaIdentity {
    pub node_id: BrokerId,
    /// Before Kafka 2.4 only ZooKeeper has it.
    pub cluster_id: Option<String>,
    /// A migration to KRaft does not change this in the file.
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

/// A cluster id as these log directories spell it. Some versions of Kafka decode the id and store its bytes encoded anew.
/// That drops padding, and the four spare bits of the last letter.
pub fn stored_spelling(given: &str, log_dirs: &[PathBuf]) -> String {
    let lenient = GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));
    let bytes = lenient.decode(given.trim_end_matches('=')).ok().filter(|bytes| bytes.len() == size_of::<u128>());
    let canonical = bytes.map(|bytes| lenient.encode(bytes)).filter(|canonical| canonical != given);

    let is_stored = |id: &String| {
        log_dirs.iter().any(|dir| KafkaIdentity::read(dir).is_ok_and(|found| found.cluster_id.as_ref() == Some(id)))
    };
    canonical.filter(is_stored).unwrap_or_else(|| given.to_owned())
}

/// Whether Kafka has run in this log directory. Ottla may have adopted it since.
pub fn is_of_kafka(log_dir: &Path) -> bool {
    let has = |name: &&str| log_dir.join(name).is_there();
    let is_of_zookeeper = || KafkaIdentity::read(log_dir).is_ok_and(|found| found.uses_zookeeper);
    !has(&OWN) && (KAFKAS.iter().any(has) || existing_home(log_dir).is_some() || is_of_zookeeper())
}

/// As [`is_of_kafka`], for a check that no error may switch off. `true` if the disk does not answer.
pub fn may_be_of_kafka(log_dir: &Path) -> bool {
    !log_dir.join(OWN).is_there() && KAFKAS.iter().any(|name| log_dir.join(name).may_be_there())
}

/// Where Ottla's files of a log directory are.
pub fn home_of(log_dir: &Path) -> PathBuf {
    if is_of_kafka(log_dir) { existing_home(log_dir).unwrap_or_else(|| log_dir.join(HOME)) } else { log_dir.to_owned() }
}

/// The reverse of [`home_of`]: the name that people and clients know.
pub fn configured(home: &Path) -> &Path {
    home.parent().filter(|_| is_home(home)).unwrap_or(home)
}

impl Settings {
    /// Looks once which log directories are Kafka's, and takes from them what ZooKeeper has chosen.
    pub(super) fn find_kafka_folders(&mut self) {
        let mut named = split_list(self.get("log.dirs").or_else(|| self.get("log.dir")).unwrap_or_default());
        named.extend(self.get("metadata.log.dir").map(|dir| dir.trim().to_owned()));
        let named: Vec<PathBuf> = named.iter().map(|dir| absolute(dir)).collect();
        let kafkas: Vec<&PathBuf> = named.iter().filter(|dir| is_of_kafka(dir)).collect();
        let found = named.iter().find_map(|dir| KafkaIdentity::read(dir).ok());
        let uses_zookeeper = found.as_ref().is_some_and(|found| found.uses_zookeeper);
        self.homes = homes(&kafkas, uses_zookeeper);
        const IDS: [&str; 2] = ["node.id", "broker.id"];
        // The backup of an adopted folder is an ordinary one, and starts with the same configuration.
        if let Some(found) = found.filter(|_| !kafkas.is_empty() || self.zookeeper_connect().is_some())
            && IDS.iter().all(|key| self.get(key).is_none_or(|id| id.trim() == "-1"))
        {
            for key in IDS {
                self.set(key, found.node_id.to_string(), Origin::Ottla);
            }
        }
        if uses_zookeeper {
            // Kafka has ignored CLUSTER_ID, too.
            self.cluster_id = None;
        }
        self.cluster_id = self.cluster_id.take().map(|given| stored_spelling(&given, &named));
    }

    /// As [`home_of`], without a look at the disk.
    pub(super) fn home_of(&self, log_dir: PathBuf) -> PathBuf {
        self.homes.iter().find(|home| configured(home) == log_dir).cloned().unwrap_or(log_dir)
    }

    /// The ZooKeeper that has the metadata of Kafka's log directories.
    pub fn zookeeper_connect(&self) -> Option<&str> {
        let all = [self.get(ZOOKEEPER_CONNECT), self.zookeeper_variable.as_deref(), self.get("zookeeper.connect")];
        all.into_iter().flatten().map(str::trim).find(|text| !text.is_empty())
    }

    /// Only what a client of ZooKeeper needs: its address, TLS and login.
    #[must_use]
    pub fn for_zookeeper(&self) -> Self {
        let mut needed = Self::default();
        needed.jaas_file.clone_from(&self.jaas_file);
        needed.java_options.clone_from(&self.java_options);

        for (key, value, origin) in self.entries().filter(|(key, ..)| is_for_zookeeper(key)) {
            needed.set(key, value, origin);
        }
        if let Some(connect) = self.zookeeper_connect() {
            needed.set(ZOOKEEPER_CONNECT, connect, Origin::Ottla);
        }
        needed
    }
}

pub const ZOOKEEPER_CONNECT: &str = "ottla.adopt.zookeeper.connect";

pub const ZOOKEEPER_SET_ACL: &str = "zookeeper.set.acl";
/// From `KAFKA_ZOOKEEPER_USER` and `KAFKA_ZOOKEEPER_PASSWORD`, which Bitnami's image writes into a JAAS file.
pub const ZOOKEEPER_USER: &str = "zookeeper.user";
pub const ZOOKEEPER_PASSWORD: &str = "zookeeper.password";
pub const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";

/// Kafka 4 has removed these keys, but they count where Ottla replaces an older Kafka.
pub(super) fn is_old_key_in_use(name: &str) -> bool {
    [TIMESTAMP_DIFFERENCE, "authorizer.zookeeper.url", "host.name"].contains(&name) || is_for_zookeeper(name)
}

fn is_for_zookeeper(name: &str) -> bool {
    [ZOOKEEPER_SET_ACL, ZOOKEEPER_USER, ZOOKEEPER_PASSWORD].contains(&name) || name.starts_with("zookeeper.ssl.")
}
