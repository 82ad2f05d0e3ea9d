//! Makes room by evicting records that the bucket has, and by asking for early uploads of the others.

use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use tracing::{debug, warn};

use super::Host;
use super::choice::{self, Bounds, Cut};
use super::leaders::Leaders;
use super::pool::Level;
use crate::config::topic::RemoteStorage;
use crate::replica::space::TailCause;
use crate::replica::{Partition, ReplicaManager};
use crate::store::Retention;

/// Each eviction asks the bucket first.
const EVICTIONS_AT_ONCE: usize = 16;

#[derive(Default)]
pub struct Shrunk {
    pub wanted_bytes: u64,
    pub evicted_bytes: u64,
    pub needs_uploads: bool,
    /// Whether there is room now, or uploads will soon make it.
    pub space_comes: bool,
}

pub fn uses_bucket(partition: &Partition) -> bool {
    partition.config().remote == RemoteStorage::Copy || partition.is_tiered()
}

/// About how much of the local log is not in the bucket yet.
fn tail_bytes(partition: &Partition) -> u64 {
    partition.estimated_bytes_from(partition.archive().map_or(0, |archive| archive.end_offset()))
}

pub async fn shrink(broker: &Host, partitions: &[Arc<Partition>], level: &Level, leaders: &mut Leaders) -> Shrunk {
    if level.live_bytes <= level.cache_bytes {
        return Shrunk { space_comes: !level.is_taken, ..Shrunk::default() };
    }

    let wanted_bytes = level.live_bytes - level.cache_bytes + level.cache_bytes / 50;
    let evicted_bytes = evict_oldest(&broker.replicas, partitions, wanted_bytes).await;
    if evicted_bytes >= wanted_bytes {
        return Shrunk { wanted_bytes, evicted_bytes, needs_uploads: false, space_comes: true };
    }

    let draining = partitions.iter().filter(|partition| partition.drains_to_bucket());
    let mut tails: Vec<_> = draining.map(|partition| (tail_bytes(partition), partition)).collect();
    let all_bytes: u64 = tails.iter().map(|(bytes, _)| bytes).sum();
    tails.retain(|(_, partition)| broker.replicas.tail_cause(partition) == TailCause::Slow);
    let movable_bytes: u64 = tails.iter().map(|(bytes, _)| bytes).sum();

    // Other topics may keep the disk this full for good. Then each batch must not become an object.
    let free_bytes = level.capacity_bytes.saturating_sub(level.live_bytes);
    let needs_uploads = all_bytes > free_bytes / 8;
    if needs_uploads {
        tails.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        let mut left_bytes = movable_bytes;
        for (bytes, partition) in tails {
            if left_bytes > free_bytes / 8 {
                leaders.ask_to_upload(partition);
            }
            left_bytes -= bytes;
        }
    }

    let space_comes = evicted_bytes + movable_bytes >= wanted_bytes && broker.replicas.archiving().makes_space();
    Shrunk { wanted_bytes, evicted_bytes, needs_uploads, space_comes }
}

/// Returns how many bytes have left the disk.
async fn evict_oldest(replicas: &ReplicaManager, partitions: &[Arc<Partition>], wanted_bytes: u64) -> u64 {
    let mut cached = partitions.to_vec();
    cached.retain(|partition| uses_bucket(partition) && !partition.stays_whole());
    cached.retain(|partition| !replicas.is_stalled(partition.log()));
    let bounds = |partition: &Partition| Bounds {
        read_offset: i64::MAX,
        end_offset: partition.evictable_end(),
        latest_plausible_ms: i64::MAX,
    };

    let mut evicted_bytes = 0;
    while evicted_bytes < wanted_bytes {
        let chosen = choice::oldest(replicas, &cached, bounds, wanted_bytes - evicted_bytes).await;
        let cuts = chosen.inspect_err(|error| debug!(%error, "cannot choose records to evict")).unwrap_or_default();
        if cuts.is_empty() {
            break;
        }

        // A partition keeps what it does not find in the bucket. Then others give more.
        let mut kept = HashSet::new();
        for some in cuts.chunks(EVICTIONS_AT_ONCE) {
            let evicted = join_all(some.iter().map(|cut| evict(replicas, cut))).await;
            for (cut, bytes) in some.iter().zip(evicted) {
                evicted_bytes += bytes;
                if bytes == 0 {
                    kept.insert(cut.partition.id());
                }
            }
        }
        cached.retain(|partition| !kept.contains(&partition.id()));
    }
    evicted_bytes
}

async fn evict(replicas: &ReplicaManager, Cut { partition, offset }: &Cut) -> u64 {
    let retention = Retention { older_than_ms: None, keep_bytes: Some(0), end_offset: *offset, untimed_end_offset: 0 };
    let evicted = replicas.unless_stalled(partition.log(), partition.evict(retention)).await;
    evicted.unwrap_or(Ok(0)).unwrap_or_else(|error| {
        warn!(topic = %partition.topic(), partition = partition.id().partition, %error, "cannot evict records from a nearly full disk");
        0
    })
}
