//! Finds out which log directories a start can use, and opens their stores. The others are offline.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};
use tracing::error;

use super::{NodeError, generation, last_run, membership};
use crate::config::BrokerConfig;
use crate::config::directory_notes::DirectoryNotes;
use crate::config::meta_properties::{self, MetaError, Metadata};
use crate::store::disk::{DiskBacklog, DiskStore, StoreOptions, has_records};
use crate::store::offline::OfflineStore;
use crate::store::telemetry::StoreMetrics;
use crate::store::{RecordStore, StoreError};

/// Log directories that cannot be used now, and why.
pub(super) type Unusable = Vec<(PathBuf, String)>;

/// The folders of the log directories and of the metadata.
pub(super) fn find(config: &BrokerConfig) -> Result<(Vec<PathBuf>, Unusable), NodeError> {
    let mut directories = config.log_dirs();
    let metadata = config.metadata_log_dir();
    if !directories.contains(&metadata) {
        directories.push(metadata.clone());
    }
    let usable = |path: &PathBuf| {
        fs::create_dir_all(path)?;
        match meta_properties::read(path) {
            Err(error @ MetaError::Io { .. }) => Err(io::Error::other(error)),
            _ => DirectoryNotes::read(path).map(drop).map_err(io::Error::other),
        }
    };
    let (mut used, mut unusable) = (Vec::new(), Vec::new());
    for path in directories {
        match usable(&path) {
            Ok(()) => used.push(path),
            Err(source) if path == metadata => return Err(NodeError::Directory { path, source }),
            Err(error) => unusable.push((path, error.to_string())),
        }
    }
    let (mounted, unmounted) = meta_properties::leave_out_unmounted(used.clone())?;
    // Somebody has moved everything away, to begin a new cluster.
    let is_emptied = config.is_controller()
        && mounted.contains(&metadata)
        && matches!(meta_properties::find_metadata(&mounted, &metadata, false, has_records), Ok(Metadata::None));
    if !is_emptied {
        used = mounted;
        unusable.extend(unmounted);
    }
    match unusable.iter().find(|(path, _)| *path == metadata) {
        Some((path, reason)) => {
            Err(NodeError::Directory { path: path.clone(), source: io::Error::other(reason.clone()) })
        }
        None => Ok((used, unusable)),
    }
}

/// The log directories whose stores did not open.
pub(super) fn offline(stores: &[Arc<dyn RecordStore>]) -> Vec<PathBuf> {
    stores.iter().filter(|store| store.offline().is_some()).map(|store| store.path().to_owned()).collect()
}

/// Opens every log directory. Blocks: after a kill, it reads the records that the index does not contain yet. If one cannot be opened, its partitions are offline, and
/// the others are served.
pub(super) fn open_stores(
    config: &BrokerConfig,
    unusable: &Unusable,
    metrics: &StoreMetrics,
) -> Result<Vec<Arc<dyn RecordStore>>, NodeError> {
    let directories = config.log_dirs();
    // The configured memory is for all log directories together.
    let share = |bytes: u64| usize::try_from(bytes / directories.len().max(1) as u64).unwrap_or(usize::MAX);
    let mut backlogs = HashMap::<_, DiskBacklog>::new();
    let mut open = |path: &PathBuf| {
        let mut options = StoreOptions::new(path);
        if let Ok(folder) = rustix::fs::stat(path) {
            options.disk_backlog = backlogs.entry(folder.st_dev).or_default().clone();
        }
        options.metrics = metrics.clone();
        options.on_failure = last_run::suspect;
        options.has_kept_writes = crate::store::continuity::is_kill_proven(path);
        options.has_other_replicas = !membership::is_alone(config) && generation::was_replicated(path);
        let tail = config.store_tail_memory();
        (options.cache_bytes, options.resting_cache_bytes) = (share(tail.most_bytes), share(tail.resting_bytes));
        options.spool_bytes = options.spool_bytes.min(options.cache_bytes as u64);
        options.scan_bytes = options.scan_bytes.min(options.cache_bytes / 2);
        // The mover syncs each time this memory is full. So it keeps at least an eighth of the default.
        options.move_round_bytes =
            (options.cache_bytes / 2).clamp(options.move_round_bytes / 8, options.move_round_bytes);
        options.direct_io = config.store_direct_io;
        options.index_cache_bytes = share(u64::try_from(config.store_index_memory_bytes).unwrap_or(0));
        options.record_file_bytes = u64::try_from(config.store_record_file_bytes).unwrap_or(options.record_file_bytes);
        DiskStore::open(options.paced())
    };
    let mut stores: Vec<Arc<dyn RecordStore>> = Vec::new();
    let mut failed = None;
    for path in &directories {
        if let Some((_, reason)) = unusable.iter().find(|(unusable, _)| unusable == path) {
            stores.push(Arc::new(OfflineStore::new(path, reason.clone())));
            continue;
        }
        match open(path) {
            Ok(store) => stores.push(Arc::new(store)),
            Err(error) if error.is_refusal() => return Err(error.into()),
            Err(error) => {
                stores.push(Arc::new(OfflineStore::new(path, error.to_string())));
                failed.get_or_insert(error);
            }
        }
    }
    let offline: Vec<StoreError> = stores.iter().filter_map(|store| store.offline()).collect();
    if offline.len() == stores.len() {
        let first = offline.into_iter().next().map(NodeError::Store);
        return failed.map(NodeError::OpenStore).or(first).map_or(Ok(stores), Err);
    }
    offline.iter().for_each(|error| error!(%error, "the partitions of this log directory are not served"));
    Ok(stores)
}
