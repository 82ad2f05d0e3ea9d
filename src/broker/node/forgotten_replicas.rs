//! After a restore of the metadata, offers this broker's unassigned copies (`cluster/decide/forgotten_replicas.rs`).

use std::sync::Arc;
use tracing::{error, warn};

use super::{NodeError, metadata_notes};
use crate::api::Broker;
use crate::cluster::decide::forgotten_replicas::takes_copies_of;
use crate::cluster::{ClusterError, MetadataImage};
use crate::types::TopicIdPartition;
use crate::types::blocking::may_block;

pub(super) struct Offer {
    copies: Vec<TopicIdPartition>,
    /// The broker's epoch before this start.
    last_epoch: i64,
}

impl Offer {
    /// Before the broker registers, because elections wait for that.
    pub(super) async fn send(broker: &Broker) -> Result<Self, NodeError> {
        let image = broker.cluster.image();
        check_directories(broker, &image)?;

        let last_epoch = image.broker(broker.id).map_or(-1, |own| own.epoch);
        let copies = may_block(|| broker.replicas.unassigned_copies(&image))?;
        metadata_notes::ask(|| broker.cluster.report_forgotten_replicas(&copies)).await;
        Ok(Self { copies, last_epoch })
    }

    /// When the image has the answer.
    pub(super) fn conclude(self, broker: &Broker) {
        if !self.copies.is_empty() && broker.cluster.image().was_restored_after(self.last_epoch) {
            broker.replicas.keep_all_strays();
            // A running broker has set them aside already.
            broker.replicas.keep_strays(&self.copies);
            log_results(broker, &self.copies);
        }
    }
}

/// A broker that was frozen or cut off through a restore registers again without a start.
pub(super) fn offer_before_renewal(broker: &Arc<Broker>) {
    let weak = Arc::downgrade(broker);
    broker.cluster.before_renewal(Box::new(move || {
        let broker = weak.upgrade();
        Box::pin(async move { Ok(offer_if_restored(&*broker.ok_or(ClusterError::Closed)?).await?) })
    }));
}

async fn offer_if_restored(broker: &Broker) -> Result<(), NodeError> {
    metadata_notes::catch_up(broker).await?;
    if takes_copies_of(&broker.cluster.image(), broker.id) {
        let offer = Offer::send(broker).await?;
        metadata_notes::catch_up(broker).await?;
        offer.conclude(broker);
    }
    Ok(())
}

/// A registration says that the broker has offered all its copies.
fn check_directories(broker: &Broker, image: &MetadataImage) -> Result<(), ClusterError> {
    let offline = broker.replicas.stores().iter().find_map(|store| Some((store.path(), store.offline()?)));
    let Some((path, error)) = offline else { return Ok(()) };

    let is_alone = image.brokers().all(|other| other.id == broker.id);
    if is_alone || !takes_copies_of(image, broker.id) {
        return Ok(());
    }
    Err(ClusterError::Start(format!(
        "the controllers were restored, and {} may have the newest copy of partitions that have moved since their backup. Mount or repair it. If it is lost for good, take it out of log.dirs. Its error: {error}",
        path.display()
    )))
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
