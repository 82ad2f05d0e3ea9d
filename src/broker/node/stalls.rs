//! Starts the watches for disks that hang, and keeps such a disk from holding up a stop.

use std::sync::Arc;
use std::time::Duration;

use super::Tasks;
use crate::api::Broker;
use crate::replica::stalls::StallWatch;
use crate::status::health::{hung_disks, stall_limit};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time in which a node that stops hands its partitions over.
const HANDOVER_WAIT: Duration = Duration::from_secs(10);

pub(super) fn watch(broker: &Broker, tasks: &mut Tasks) {
    let limit = stall_limit(broker);
    for store in broker.replicas.stores() {
        let replicas = Arc::clone(&broker.replicas);
        let cluster = Arc::clone(&broker.cluster);
        tasks.spawn(StallWatch { replicas, cluster, store: Arc::clone(store), limit }.run());
    }

    if broker.config().is_controller() {
        let cluster = Arc::clone(&broker.cluster);
        tasks.spawn(async move { cluster.watch_log(limit).await });
    }
}

/// Returns a sentence when a stop waits for a disk in vain.
pub(super) async fn blocks_stop(broker: Arc<Broker>) -> String {
    tokio::time::sleep(HANDOVER_WAIT.min(stall_limit(&broker))).await;
    loop {
        if let Some(sentence) = hung_disks(&broker).pop() {
            return sentence;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
