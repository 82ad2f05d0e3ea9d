//! Shortens the uncompacted heads of logs before they fill a disk.
//!
//! Partitions share record files. So compaction must write much before the first file is worth freeing, and a full disk
//! has no room for that.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::replica::{Partition, ReplicaManager};

/// Heads stay whole until the compacted logs are so many times as large as the free space.
const CROWDED_FACTOR: u64 = 2;

/// The largest head in each log directory that needs a limit.
#[derive(Default)]
pub(super) struct HeadLimits(HashMap<PathBuf, u64>);

impl HeadLimits {
    pub(super) fn measure(replicas: &ReplicaManager, compacted: &[Arc<Partition>]) -> Self {
        let limits = replicas.stores().iter().filter_map(|store| {
            let logs = compacted.iter().map(|partition| partition.log());
            let here = logs.filter(|log| log.place().store.path() == store.path());
            let sizes: Vec<u64> = here.map(|log| log.size_bytes()).filter(|bytes| *bytes > 0).collect();
            Some((store.path().to_owned(), limit_bytes(&sizes, store.headroom_bytes())?))
        });
        Self(limits.collect())
    }

    pub(super) fn bytes_in(&self, log_dir: &Path) -> u64 {
        self.0.get(log_dir).copied().unwrap_or(u64::MAX)
    }
}

/// An equal share of the free space. It is a power of two, because each new limit has all runs counted again.
fn limit_bytes(sizes: &[u64], headroom_bytes: u64) -> Option<u64> {
    let is_crowded = sizes.iter().sum::<u64>() / CROWDED_FACTOR > headroom_bytes;
    is_crowded.then(|| (headroom_bytes / sizes.len() as u64).next_power_of_two())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_shrink_only_where_compacted_logs_outgrow_the_free_space() {
        assert_eq!(limit_bytes(&[], 0), None);
        assert_eq!(limit_bytes(&[1000, 1000], 1000), None);
        assert_eq!(limit_bytes(&[1000, 1000], 999), Some(512));
        assert_eq!(limit_bytes(&[1000, 1000], 100), Some(64));
    }
}
