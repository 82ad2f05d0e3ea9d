//! Tries all that a start does with the configuration, before an adoption touches Kafka's folders.
//!
//! `ottla adopt --check` and the first start run the same steps. A new reason to refuse a start belongs here too.

use rustix::fs::{Access, access};
use std::io;
use std::path::Path;

use super::channel_security::{ChannelSecurity, ignored_keys};
use super::{NodeError, backups, bootstrap, bucket, endpoints, logging};
use crate::adopt::NextStart;
use crate::config::kafka_folder::{KafkaIdentity, configured, is_home};
use crate::config::meta_properties::{self, MetaError};
use crate::config::topic::topic_key;
use crate::config::{BrokerConfig, ConfigError};
use crate::net::listener::{NetError, Server};
use crate::net::settings::NetSettings;
use crate::web;

/// See [`crate::adopt::Rehearse`]. Blocks.
pub fn rehearse(config: &BrokerConfig, start: NextStart) -> Vec<String> {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(failures(config, start)).iter().map(ToString::to_string).collect(),
        Err(error) => vec![format!("cannot try the configuration: {error}")],
    }
}

pub(super) async fn failures(config: &BrokerConfig, NextStart { adopts, broker_runs }: NextStart) -> Vec<NodeError> {
    let steps = [
        logging::first_levels().map(drop).map_err(NodeError::from),
        backups::left_out(config).map(drop).map_err(NodeError::from),
        declared_topics(config).map_err(NodeError::from),
        directories(config),
        listeners(config, broker_runs),
        if adopts { ignored_keys::check(config).map_err(NodeError::from) } else { Ok(()) },
    ];
    let mut failures: Vec<NodeError> = steps.into_iter().filter_map(Result::err).collect();
    failures.extend(http_ports(config, broker_runs).await.err());
    failures.extend(bucket::rehearse(config).await.err());
    failures
}

fn declared_topics(config: &BrokerConfig) -> Result<(), ConfigError> {
    for topic in bootstrap::declared(config)? {
        for (name, value) in &topic.configs {
            let wrong = |what: String| ConfigError::Relation(format!("the declared topic {}: {what}", topic.name));
            let key = topic_key(name).ok_or_else(|| wrong(format!("{name} is no key of a topic")))?;
            key.parse(value).map_err(|error| wrong(error.to_string()))?;
        }
    }
    Ok(())
}

/// Whether this process could write in the folder, or create it.
pub(super) fn check_writable(folder: &Path) -> io::Result<()> {
    let existing = folder.ancestors().find(|path| path.exists()).unwrap_or(folder);
    if !existing.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Ok(access(existing, Access::WRITE_OK)?)
}

fn directories(config: &BrokerConfig) -> Result<(), NodeError> {
    let metadata = config.metadata_log_dir();
    let all = [config.log_dirs(), vec![metadata.clone()]].concat();
    let mut homes = all.iter().filter(|path| is_home(path));
    let cluster_id = homes.find_map(|home| KafkaIdentity::read(configured(home)).ok()?.cluster_id);

    for directory in &all {
        // A node starts without any other directory that it cannot use.
        let is_needed = is_home(directory) || *directory == metadata;
        match check_writable(directory) {
            Err(source) if is_needed => {
                return Err(NodeError::Directory { path: configured(directory).to_owned(), source });
            }
            Ok(()) if !is_home(directory) => added_directory(config, directory, cluster_id.as_deref())?,
            _ => {}
        }
    }
    Ok(())
}

/// A log directory in which Kafka has not run.
fn added_directory(config: &BrokerConfig, directory: &Path, cluster_id: Option<&str>) -> Result<(), MetaError> {
    meta_properties::check_owner(directory)?;
    let Some(found) = meta_properties::read(directory)? else { return Ok(()) };

    let path = directory.join(meta_properties::FILE);
    if found.node_id != config.node_id {
        return Err(MetaError::OtherNode { path, stored: found.node_id, configured: config.node_id });
    }
    match cluster_id.filter(|id| *id != found.cluster_id) {
        Some(id) => Err(MetaError::OtherCluster { path, stored: found.cluster_id, configured: id.to_owned() }),
        None => Ok(()),
    }
}

fn listeners(config: &BrokerConfig, broker_runs: bool) -> Result<(), NodeError> {
    let channels = ChannelSecurity::new(config)?;
    for endpoint in endpoints(&config.listeners, &channels) {
        match Server::bind(&[endpoint], NetSettings::of(config)) {
            Err(NetError::InUse { .. } | NetError::OutgoingConnection { .. }) if broker_runs => {}
            bound => drop(bound?),
        }
    }
    Ok(())
}

async fn http_ports(config: &BrokerConfig, broker_runs: bool) -> Result<(), NodeError> {
    if let Some(address) = config.metrics_address() {
        let is_default = config.origin("metrics.address").is_none();
        let mut listeners = config.listeners.broker.iter().chain(&config.listeners.controller);
        if !is_default
            && address.port != 0
            && listeners.any(|one| one.bind.port == address.port && one.bind.host == address.host)
        {
            return Err(
                ConfigError::Relation("metrics.address is also in listeners: choose another port".into()).into()
            );
        }
        // Kafka's Java agent may have the port.
        super::http::listen(&address, is_default || broker_runs).await?;
    }

    let Some(address) = config.registry_address().filter(|_| config.is_broker()) else { return Ok(()) };
    match web::server::bind(&address).await {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => Err(NodeError::RegistryAddress(error)),
        _ => Ok(()),
    }
}
