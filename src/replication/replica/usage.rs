//! Tells the active controller how full this broker is, and how large its replicas are. The planner needs both.
//! It also tells whether it may have a last copy, because a removal depends on that (`cluster/decide/strays.rs`).

mod last_copies;

use arc_swap::ArcSwap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{Partition, ReplicaManager};
use crate::cluster::Cluster;
use crate::cluster::decide::plan::{FULL_PERCENT, Usage};
use crate::cluster::decide::strays;
use crate::config::BrokerConfig;
use crate::protocol::nodes::DiskUse;
use crate::store::Health;
use last_copies::{Searches, active_brokers};

/// While replicas move, people watch the progress.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// With this few partitions a report costs next to nothing, and fresh sizes make better plans.
const FEW_PARTITIONS: usize = 1000;
/// A broker whose disks have shown no space this long after its start has none. Its replicas must still be able to leave.
const MEASURED_WITHIN: Duration = Duration::from_secs(30);
/// The planner needs the report most when a disk hangs.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub async fn report(replicas: Arc<ReplicaManager>, cluster: Arc<Cluster>, config: Arc<ArcSwap<BrokerConfig>>) {
    let began = Instant::now();
    let mut reported_at = began;
    let mut reported_in = None;
    let mut searches = Searches::default();
    loop {
        sleep(BUSY_INTERVAL).await;

        let image = cluster.image();
        // A controller forgets the reports when it or this broker has been away.
        let active_brokers = active_brokers(&image);
        let has_others = active_brokers.len() > 1;
        // It must hear of damage at once, because it refuses to unregister the last intact copy.
        let gaps = replicas.pending_changes.gaps.load(Ordering::Acquire);
        let situation = Some((cluster.leader(), active_brokers, gaps));
        if !image.can_balance() || !image.is_active(cluster.node_id()) {
            reported_in = None;
            continue;
        }

        let is_emptied = strays::is_emptied(&image, cluster.node_id());
        let is_cheap = has_others && image.partition_count() <= FEW_PARTITIONS;
        let is_busy = image.balancer_moves().next().is_some() || is_cheap || is_emptied;
        if !is_busy && reported_in == situation && reported_at.elapsed() < IDLE_INTERVAL {
            continue;
        }

        let space_bytes = replicas.archiving().space_bytes().or((began.elapsed() > MEASURED_WITHIN).then_some(0));
        let Some(space_bytes) = space_bytes else { continue };
        let mut usage = measure(&replicas, &config.load_full(), space_bytes);
        // Until then, the replicas that have just left may not be strays yet.
        if timeout(APPLIED_WITHIN, cluster.wait_published(image.offset())).await.is_ok() {
            usage.strays = searches.report(&replicas, &image, cluster.node_id(), is_emptied).await;
        }
        match cluster.report_usage(usage).await {
            Ok(()) => {
                reported_at = Instant::now();
                reported_in = situation;
            }
            Err(error) => debug!(%error, "cannot tell the controller how full the disks are"),
        }
    }
}

/// What a disk must keep of a replica. The rest is in the bucket, and can be evicted.
fn kept_bytes(partition: &Partition) -> u64 {
    match partition.archive().filter(|_| partition.drains_to_bucket()) {
        Some(archive) => partition.estimated_bytes_from(archive.end_offset()),
        None => partition.log().size_bytes(),
    }
}

fn measure(replicas: &ReplicaManager, config: &BrokerConfig, space_bytes: u64) -> Usage {
    let configured_bytes = u64::try_from(config.disk_budget_bytes).unwrap_or(u64::MAX);
    let budget_bytes = space_bytes.min(configured_bytes);

    let mut sizes = Vec::new();
    let mut damaged = BTreeSet::new();
    let mut with_lost_objects = BTreeSet::new();
    let mut evictable_bytes = 0;
    for partition in replicas.partitions() {
        let local_bytes = partition.log().size_bytes();
        let bytes = kept_bytes(&partition);
        evictable_bytes += local_bytes.saturating_sub(bytes);
        damaged.extend(partition.awaits_records().then(|| partition.id()));
        let is_object_lost = partition.is_suspect(partition.start_offset()..partition.log().start_offset());
        with_lost_objects.extend(is_object_lost.then(|| partition.id()));
        if bytes > 0 {
            sizes.push((partition.id(), bytes));
        }
    }
    sizes.sort_unstable();

    let directories = &replicas.space().directories;
    let live_bytes: u64 = directories.iter().map(|one| one.store.live_bytes()).sum();
    // Kafka's files are part of the replicas, but neither of the live bytes nor of the budget.
    let borrowed_bytes: u64 = directories.iter().map(|one| one.store.borrowed_bytes()).sum();
    let disk = DiskUse {
        used_bytes: (live_bytes + borrowed_bytes).saturating_sub(evictable_bytes),
        budget_bytes: budget_bytes.saturating_add(borrowed_bytes),
    };

    let open = directories
        .iter()
        .filter(|one| one.store.health() == Health::Writable && !config.is_cordoned(one.store.path()));
    let room_bytes = open.map(|one| one.room_bytes_below(FULL_PERCENT) + evictable_bytes).max();
    Usage { disk, room_bytes, sizes, damaged, with_lost_objects, has_bucket: replicas.bucket().is_some(), strays: None }
}
