//! Keeps the list of lost tails complete (`cluster/metadata/lost_tails.rs`).
//!
//! A partition's leader reports where its log went on. Each broker also keeps a copy of the list, because controllers
//! from a backup have forgotten losses that a group may not have heard of yet.

use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::metadata_notes::{self, Note, RETRY_AFTER, wait_for_change};
use crate::api::Broker;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::{ClusterError, MetadataImage};
use crate::log::LogError;
use crate::replica::Partition;
use crate::types::TopicIdPartition;
use crate::types::blocking::may_block;

const SHARE_GROUP_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Tails = Vec<(TopicIdPartition, LostTail)>;

impl Note for Tails {
    const FILE: &str = "lost-tails.json";
    const RISK: &str = "groups may skip records after an unclean election that the restored controllers have forgotten. Other log directories and brokers report it if they were online then. If none was, stop all consumers now, and reset their groups to the earliest offsets after the start";

    fn of(image: &MetadataImage) -> Self {
        image.lost_tails().collect()
    }

    fn is_same(one: &MetadataImage, other: &MetadataImage) -> bool {
        one.has_same_lost_tails(other)
    }

    fn is_current(&self, image: &MetadataImage) -> bool {
        self.iter().copied().eq(image.lost_tails())
    }

    fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }
}

/// Before the broker registers, so that groups hear of these losses before that of the restore itself.
pub(super) async fn report_forgotten(broker: &Broker) -> Result<(), ClusterError> {
    let image = broker.cluster.image();
    let mut tails = metadata_notes::read::<Tails>(broker)?.concat();
    tails.retain(|(id, tail)| image.partition(id).is_some() && !image.knows_lost_tail(id, *tail));

    metadata_notes::ask(|| broker.cluster.report_lost_tails(&tails)).await;
    Ok(())
}

/// Runs for ever, after the registration.
pub(super) async fn keep(broker: Arc<Broker>) {
    tokio::join!(report_resumptions(&broker), metadata_notes::keep::<Tails>(Arc::clone(&broker)));
}

/// Runs for ever.
pub(super) async fn keep_correcting_share_groups(broker: Arc<Broker>) {
    loop {
        sleep(SHARE_GROUP_INTERVAL).await;
        broker.share_groups.states.coordinator.follow_lost_tails(&broker.cluster.image()).await;
    }
}

async fn report_resumptions(broker: &Broker) {
    let mut seen = Arc::new(MetadataImage::default());
    let mut unlocated = Tails::new();
    loop {
        let image = broker.cluster.image();
        broker.cluster.wait_published(image.offset()).await;
        if !image.has_same_lost_tails(&seen) {
            unlocated = image.lost_tails().filter(|(_, tail)| tail.resumed_at.is_none()).collect();
        }
        seen = image;

        if !unlocated.is_empty() {
            let mut located = Tails::new();
            let mut must_repeat = false;
            may_block(|| {
                for (id, tail) in &unlocated {
                    match locate(broker, &seen, id, *tail) {
                        Ok(Some(tail)) => located.push((*id, tail)),
                        // An elected broker may first copy from the bucket. No record tells when it begins to lead.
                        Ok(None) => must_repeat |= seen.partition(id).is_some_and(|state| state.leader == broker.id),
                        Err(_) => must_repeat = true,
                    }
                }
            });
            if let Err(error) = broker.cluster.report_lost_tails(&located).await {
                debug!(%error, "cannot report where logs went on after a loss");
                must_repeat = true;
            }
            if must_repeat {
                // A change still ends the wait, so that one partition does not delay the reports of others.
                let _ = timeout(RETRY_AFTER, wait_for_change(broker, &seen)).await;
                continue;
            }
        }
        wait_for_change(broker, &seen).await;
    }
}

/// `None` if this broker does not lead the partition, or its log has no epochs.
fn locate(
    broker: &Broker,
    image: &MetadataImage,
    id: &TopicIdPartition,
    tail: LostTail,
) -> Result<Option<LostTail>, LogError> {
    let leads = |partition: &Arc<Partition>| {
        image.partition(id).is_some_and(|state| partition.check_leader(state.leader_epoch).is_ok())
    };
    let Some(partition) = broker.replicas.partition(id.topic_id, id.partition).filter(leads) else { return Ok(None) };

    let Some(offset) = partition.resumed_at(image, tail.leader_epoch)? else { return Ok(None) };
    Ok(Some(LostTail { resumed_at: Some(offset), is_at_log_start: offset <= partition.start_offset(), ..tail }))
}
