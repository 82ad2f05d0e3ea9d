//! A broker that ran with `--secure` must not become open because somebody has forgotten the switch.
//!
//! The folder `secure` says that it was closed. If that folder may be missing, the last registration does.

use std::path::{Path, PathBuf};

use super::NodeError;
use crate::cluster::Backup;
use crate::cluster::quorum::storage::QuorumStorage;
use crate::config::listener::SecurityProtocol;
use crate::config::{BrokerConfig, ConfigError, secure_folder};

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

/// Whether the broker would be open, and was last registered with the one listener of `--secure`.
pub(super) fn would_open(config: &BrokerConfig, store: &dyn QuorumStorage) -> Result<bool, NodeError> {
    if config.has_authorizer() || config.listeners.broker.iter().all(|one| one.protocol.has_login()) {
        return Ok(false);
    }

    let closed = SecurityProtocol::SaslSsl as i16;
    Ok(Backup::read(store)?.image.broker(config.node_id).is_some_and(
        |broker| matches!(&broker.endpoints[..], [only] if &*only.name == "SASL_SSL" && only.security_protocol == closed),
    ))
}
