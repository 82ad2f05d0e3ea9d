//! After a restore of the metadata, offers this broker's unassigned copies (`cluster/decide/forgotten_replicas.rs`).

use std::time::Duration;
use tokio::time::sleep;
use tracing::{error, warn};

use super::{NodeError, last_run};
use crate::api::Broker;
use crate::cluster::ClusterError;
use crate::types::TopicIdPartition;
use crate::types::blocking::may_block;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Enough for a broker that runs already, and waits for its controller.
const NEWER_BROKERS_COME_WITHIN: Duration = Duration::from_secs(3);

/// No election waits for brokers that have joined since the backup. People can start those before the other brokers, but
/// not before one that is also the controller.
pub(super) async fn let_newer_brokers_go_first(broker: &Broker) {
    let config = broker.config();
    let can_have_others = config.is_controller() && !config.listeners.controller.is_empty();
    if can_have_others && last_run::is_copy(&config.metadata_log_dir()) {
        sleep(NEWER_BROKERS_COME_WITHIN).await;
    }
}

pub(super) struct Offer {
    copies: Vec<TopicIdPartition>,
    /// The broker's epoch before this start.
    last_epoch: i64,
}

impl Offer {
    /// Before the broker registers, because elections wait for that. So far, only the quorum's leader may know of a restore.
    pub(super) async fn send(broker: &Broker) -> Result<Self, NodeError> {
        let image = broker.cluster.image();
        let last_epoch = image.broker(broker.id).map_or(-1, |own| own.epoch);
        let copies = may_block(|| broker.replicas.unassigned_copies(&image))?;
        loop {
            match broker.cluster.report_forgotten_replicas(&copies).await {
                Ok(()) | Err(ClusterError::OldLeader { .. }) => return Ok(Self { copies, last_epoch }),
                Err(error) => warn!(%error, "cannot report unassigned copies to the controller; trying again"),
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// After the registration.
    pub(super) fn conclude(self, broker: &Broker) {
        if !self.copies.is_empty() && broker.cluster.image().was_restored_after(self.last_epoch) {
            broker.replicas.keep_all_strays();
            log_results(broker, &self.copies);
        }
    }
}

fn log_results(broker: &Broker, copies: &[TopicIdPartition]) {
    let image = broker.cluster.image();
    for id in copies {
        let Some((topic, state)) = image.topic_name(&id.topic_id).zip(image.partition(id)) else { continue };
        if state.replicas.contains(&broker.id) {
            warn!(%topic, partition = id.partition, replicas = ?state.replicas, "the restored metadata did not know this broker's copy, so the partition has one more replica now. Remove one with `ottla reassign-partitions`: at once if its broker is gone for good, because it counts for min.insync.replicas");
        } else {
            error!(%topic, partition = id.partition, "the partition has gone on without this broker's copy, which may have records that it lacks. The copy stays. If you add this broker as a replica, it saves those records in a file");
        }
    }
}
