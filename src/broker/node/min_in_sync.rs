//! With eligible leader replicas (KIP-966), `min.insync.replicas` must be the same for all brokers. So a new cluster stores
//! that of its first controller as the default, which hides the brokers' properties.
//!
//! But people set the key only for brokers, as Kafka 3 allows. They must not get fewer copies than they have asked for.

use std::sync::Arc;
use tokio::time::sleep;
use tracing::{info, warn};

use super::bootstrap::set_configs;
use super::metadata_notes::RETRY_AFTER;
use crate::adopt::back::Ancestry;
use crate::api::Broker;
use crate::cluster::decide::configs::{ConfigChange, ConfigChanges, ConfigOp};
use crate::cluster::metadata::change::MIN_IN_SYNC;
use crate::cluster::{ConfigResource, MetadataImage};

fn stored(image: &MetadataImage, resource: &ConfigResource) -> Option<i32> {
    image.configs(resource)?.get(MIN_IN_SYNC)?.trim().parse().ok()
}

/// Whether Ottla has chosen the stored default, and no client has relied on it yet.
fn is_default_chosen_by_ottla(broker: &Broker, image: &MetadataImage, is_adopted: bool) -> bool {
    let is_first_start = image.broker(broker.id).is_none();
    let is_new_cluster = image.topics().next().is_none();
    is_first_start && (is_new_cluster || (is_adopted && Ancestry::had_no_default_min_in_sync(image)))
}

/// Call it before the broker registers. `is_adopted`: it has log directories of Kafka.
pub(super) async fn raise_default(broker: &Broker, is_adopted: bool) {
    let image = broker.cluster.image();
    let all = ConfigResource::all_brokers();
    let Some(default) = stored(&image, &all).filter(|_| image.keeps_elr()) else { return };

    // Only an adoption leaves a value for one broker. A lower one would let eligible replicas miss writes.
    let own = ConfigResource::broker(broker.id);
    let of_broker = stored(&image, &own);
    let config = broker.config();
    let of_properties = config.static_settings().get(MIN_IN_SYNC).and_then(|text| text.trim().parse().ok());
    let Some(wanted) = of_broker.or(of_properties) else { return };

    let may_raise = of_broker.is_some() || is_default_chosen_by_ottla(broker, &image, is_adopted);
    if wanted > default && !(may_raise && raise(broker, wanted).await) {
        warn!(
            "{MIN_IN_SYNC}={wanted} of this broker has no effect on the cluster's default, which is {default}. To raise that, run `ottla configs --alter --entity-type brokers --entity-default --add-config {MIN_IN_SYNC}={wanted}`"
        );
    } else if of_broker.is_some() {
        store(broker, own, None).await;
    }
}

/// As [`store`] for the default, but a higher value of another broker stays.
async fn raise(broker: &Broker, count: i32) -> bool {
    loop {
        match broker.cluster.raise_default_min_in_sync(count).await {
            Ok(true) => {
                info!(count, "the default {MIN_IN_SYNC} of all brokers is now at least that of this one");
                return true;
            }
            Ok(false) => return store(broker, ConfigResource::all_brokers(), Some(count)).await,
            Err(error) => warn!(%error, "cannot raise {MIN_IN_SYNC}; trying again"),
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Waits for the quorum's leader. Returns false if it refuses.
async fn store(broker: &Broker, resource: ConfigResource, count: Option<i32>) -> bool {
    let op = if count.is_some() { ConfigOp::Set } else { ConfigOp::Delete };
    let change = ConfigChange { op, value: count.map(|count| Arc::from(count.to_string())) };
    let changes = ConfigChanges::from([(Arc::from(MIN_IN_SYNC), change)]);
    loop {
        match set_configs(broker, resource.clone(), changes.clone()).await {
            Ok(Ok(())) => {
                info!(?resource, count, "changed {MIN_IN_SYNC}, so that it holds for all brokers");
                return true;
            }
            Ok(Err(reason)) => {
                warn!(?resource, reason, "cannot change {MIN_IN_SYNC}");
                return false;
            }
            Err(error) => warn!(%error, "cannot change {MIN_IN_SYNC}; trying again"),
        }
        sleep(RETRY_AFTER).await;
    }
}
