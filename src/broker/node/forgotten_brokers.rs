//! Reminds restored controllers of the brokers that have joined since their backup. Partitions may have moved to those, so
//! the first elections must wait for them (`cluster/decide/forgotten_replicas.rs`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

use super::metadata_notes::{self, Note};
use crate::api::Broker;
use crate::cluster::decide::forgotten_replicas::takes_copies_of;
use crate::cluster::{ClusterError, MetadataImage};
use crate::config::directory_notes::DirectoryNotes;
use crate::types::BrokerId;

/// Enough for a broker that runs already, and waits for its controller.
const NEWER_BROKERS_COME_WITHIN: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct KnownBrokers {
    metadata_offset: i64,
    ids: BTreeSet<BrokerId>,
}

fn ids(image: &MetadataImage) -> impl Iterator<Item = BrokerId> {
    image.brokers().map(|broker| broker.id)
}

impl Note for KnownBrokers {
    const FILE: &str = "brokers.json";
    const RISK: &str = "partitions may not wait for brokers that have joined since the backup: start those first";

    fn of(image: &MetadataImage) -> Self {
        Self { metadata_offset: image.offset(), ids: ids(image).collect() }
    }

    fn is_same(one: &MetadataImage, other: &MetadataImage) -> bool {
        ids(one).eq(ids(other))
    }

    fn is_current(&self, image: &MetadataImage) -> bool {
        self.ids == ids(image).collect()
    }

    fn is_empty(&self) -> bool {
        self.ids.len() <= 1
    }
}

/// Before the broker registers, because elections wait for that.
pub(super) async fn report(broker: &Broker) -> Result<(), ClusterError> {
    let_newer_ones_go_first(broker).await;
    let image = broker.cluster.image();
    if !takes_copies_of(&image, broker.id) {
        return Ok(());
    }

    // A note from before the backup may name brokers that have left.
    let mut notes = metadata_notes::read::<KnownBrokers>(broker)?;
    notes.retain(|note| !image.was_restored_after(note.metadata_offset));
    let mut known: BTreeSet<BrokerId> = notes.into_iter().flat_map(|note| note.ids).collect();
    // Nodes with metadata from after the backup reach this one, but cannot register.
    known.extend(broker.cluster.forked_nodes());

    let forgotten: Vec<BrokerId> = known.into_iter().filter(|id| image.broker(*id).is_none()).collect();
    if !forgotten.is_empty() {
        info!(brokers = ?forgotten, "these brokers have joined since the backup, so partitions wait for them too");
        metadata_notes::ask(|| broker.cluster.report_forgotten_brokers(&forgotten)).await;
    }
    Ok(())
}

/// If all older brokers are from backups, none remembers the newer ones. People can start those before the other brokers,
/// but not before one that is also the controller.
async fn let_newer_ones_go_first(broker: &Broker) {
    let config = broker.config();
    let can_have_others = config.is_controller() && !config.listeners.controller.is_empty();
    let may_be_copy = || DirectoryNotes::read(&config.metadata_log_dir()).ok().is_none_or(|notes| notes.is_copy());
    if can_have_others && may_be_copy() {
        sleep(NEWER_BROKERS_COME_WITHIN).await;
    }
}
