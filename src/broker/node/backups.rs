//! What a node does for backups: it tells them one moment of its log directories, and it notices at a start that its folder is one.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use super::NodeError;
use crate::cluster::Backup;
use crate::cluster::quorum::storage::QuorumStorage;
use crate::config::listener::SecurityProtocol;
use crate::config::meta_properties::{LAST_RUN, MetaError, OLDER_BACKUP};
use crate::config::{BrokerConfig, ConfigError};
use crate::store::moment;
use crate::store::{RecordStore, StoreAdmin};
use crate::types::BrokerId;

/// Answers `ottla store backup`. A single log directory needs no answer.
pub(super) async fn tell_moments(stores: Vec<Arc<dyn RecordStore>>) {
    let stores: Arc<[_]> = stores.into_iter().map(|store| store as Arc<dyn StoreAdmin>).collect();
    while stores.len() > 1 {
        tokio::time::sleep(moment::POLL_INTERVAL).await;
        let stores = Arc::clone(&stores);
        let _ = tokio::task::spawn_blocking(move || moment::answer(&stores)).await;
    }
}

/// Marks the quorum's log if an older version has made this backup, which has not done so.
///
/// # Errors
/// Also when the broker was closed and would be open now. Such a backup lacks the folder `secure`, so only its metadata tell.
pub(super) fn notice_older(config: &BrokerConfig, store: &dyn QuorumStorage) -> Result<(), NodeError> {
    let path = config.metadata_log_dir().join(LAST_RUN);
    if !fs::read_to_string(&path).is_ok_and(|text| text.trim() == OLDER_BACKUP) {
        return Ok(());
    }
    store.mark_restored()?;
    let is_open = !config.has_authorizer() && config.listeners.broker.iter().any(|one| !one.protocol.has_login());
    if is_open && was_closed(&Backup::read(store)?, config.node_id) {
        return Err(ConfigError::Relation(format!(
            "this folder is the backup of a broker that let in only clients with a password, as with --secure. Now whoever connects could do everything. Start it with --secure or OTTLA_SECURE=true, or with its earlier listeners. If you want an open broker, delete {}",
            path.display()
        ))
        .into());
    }
    // The mark is in the log now, and must not be set again after the comparison. Without the file, the folder still counts as one that lacks records.
    Ok(fs::remove_file(&path).map_err(|source| MetaError::Io { path, source })?)
}

/// Whether the broker was last registered with the one listener of `--secure`.
fn was_closed(backup: &Backup, node_id: BrokerId) -> bool {
    let closed = SecurityProtocol::SaslSsl;
    backup.image.broker(node_id).is_some_and(|broker| {
        matches!(&broker.endpoints[..], [only] if &*only.name == "SASL_SSL" && only.security_protocol == closed as i16)
    })
}

/// `ottla.restore.without.nodes`
pub(super) fn left_out(config: &BrokerConfig) -> Result<BTreeSet<BrokerId>, ConfigError> {
    let parse = |id: &String| {
        let wrong = |_| ConfigError::Relation(format!("ottla.restore.without.nodes has {id}, which is no node.id"));
        id.trim().parse().map_err(wrong)
    };
    config.restore_without_nodes.iter().map(parse).collect()
}
