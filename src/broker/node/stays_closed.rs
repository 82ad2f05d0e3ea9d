//! A broker that ran with `--secure` must not become open because somebody has forgotten the switch.
//!
//! The folder `secure` says that it was closed. If that folder may be missing, the last registration does.

use std::path::{Path, PathBuf};
use uuid::Uuid;

use super::{NodeError, overrules};
use crate::cluster::metadata::record::BrokerState;
use crate::cluster::quorum::storage::QuorumStorage;
use crate::cluster::{Backup, MetadataImage};
use crate::config::directory_history::Mark;
use crate::config::listener::SecurityProtocol;
use crate::config::{BrokerConfig, ConfigError, meta_properties, secure_folder};

/// # Errors
/// The broker would be open, and this log directory has its secrets. [`NodeError::Directory`] if that cannot be read.
pub(super) fn check_directory(config: &BrokerConfig, directory: &Path) -> Result<(), NodeError> {
    match secure_folder::refusal(config, directory) {
        Ok(None) => Ok(()),
        Ok(Some(refusal)) => Err(refusal.into()),
        Err(source) => Err(NodeError::Directory { path: directory.to_owned(), source }),
    }
}

/// # Errors
/// The broker would be open, and a log directory that it cannot use may have its secrets.
pub(super) fn check_left_out(
    config: &BrokerConfig,
    store: &dyn QuorumStorage,
    left_out: &[PathBuf],
) -> Result<(), NodeError> {
    match left_out.first() {
        Some(path) if would_open(config, store)? => Err(ConfigError::Relation(format!(
            "this broker let in only clients with a password, as with --secure, and {} cannot be used. Now whoever connects could do everything. Start it with --secure or OTTLA_SECURE=true, or with its earlier listeners. If you want an open broker, take that directory out of log.dirs",
            path.display()
        ))
        .into()),
        _ => Ok(()),
    }
}

/// A log directory of the last run was replaced or taken out. Its secrets get a stand-in, which a person can delete.
///
/// # Errors
/// The broker would be open.
pub(super) fn check_lost_directories(config: &BrokerConfig, image: &MetadataImage) -> Result<(), NodeError> {
    let directory = config.metadata_log_dir();
    let Some(before) = image.broker(config.node_id).filter(|before| is_open(config) && was_closed(before)) else {
        overrules::put(Mark::AskedOpen, &directory, false);
        return Ok(());
    };

    let present: Vec<Uuid> = config.log_dirs().iter().flat_map(|path| meta_properties::all_ids(path)).collect();
    if before.log_dirs.iter().all(|id| present.contains(id)) || Mark::AskedOpen.is_in(&directory) {
        return Ok(());
    }

    let noted = secure_folder::note_loss(&directory).and_then(|()| Mark::AskedOpen.put(&directory, true));
    noted.map_err(|source| NodeError::Directory { path: directory.clone(), source })?;
    check_directory(config, &directory)
}

/// Whether the broker would be open, and was last registered as a closed one.
pub(super) fn would_open(config: &BrokerConfig, store: &dyn QuorumStorage) -> Result<bool, NodeError> {
    Ok(is_open(config) && Backup::read(store)?.image.broker(config.node_id).is_some_and(|before| was_closed(before)))
}

fn is_open(config: &BrokerConfig) -> bool {
    let has_logins = config.is_broker() && config.listeners.broker.iter().all(|one| one.protocol.has_login());
    !config.has_authorizer() && !has_logins
}

/// Whether it had the one listener of `--secure`.
fn was_closed(broker: &BrokerState) -> bool {
    let closed = SecurityProtocol::SaslSsl as i16;
    matches!(&broker.endpoints[..], [only] if &*only.name == "SASL_SSL" && only.security_protocol == closed)
}
