//! Keeps the addresses of the other controllers in the log directories, for the next start.

use std::sync::Arc;
use std::time::Duration;

use crate::api::Broker;
use crate::cluster::metadata::balance::NodeMark;
use crate::config::cluster_note::ClusterNote;
use crate::config::meta_properties;

const PAUSE: Duration = Duration::from_secs(1);

/// All voters and a few learners, which are the next to vote.
const MAX_ADDRESSES: usize = 8;

/// Returns at once unless the node has begun with `--cluster` or `--join`.
pub(super) async fn keep(broker: Arc<Broker>) {
    let directories = broker.config().log_dirs();
    let searched = directories.clone();
    let Ok(Ok(Some(first))) = tokio::task::spawn_blocking(move || ClusterNote::find(&searched)).await else { return };

    let mut written = None;
    loop {
        tokio::time::sleep(PAUSE).await;
        let note = ClusterNote { controllers: other_controllers(&broker), ..first.clone() };
        if written.as_ref() == Some(&note) {
            continue;
        }

        let directories = directories.clone();
        let write = move || {
            let mounted = directories.iter().filter(|directory| directory.join(meta_properties::FILE).exists());
            let failures = mounted.filter(|directory| note.write(directory).is_err()).count();
            // The store reports a full or failed disk. This is tried again.
            (failures == 0).then_some(note)
        };
        written = tokio::task::spawn_blocking(write).await.ok().flatten();
    }
}

fn other_controllers(broker: &Broker) -> Vec<String> {
    let status = broker.cluster.quorum_status();
    let own = broker.cluster.own_address();

    let others = status.voters.iter().chain(&status.observers).filter(|other| other.id != broker.id);
    // A removed node may still follow the metadata.
    let image = broker.cluster.image();
    let others = others.filter(|other| image.node_mark(other.id) != Some(NodeMark::Removed));
    let addresses = others.filter_map(|other| broker.cluster.controller_address(other.id));
    addresses.filter(|address| *address != own).take(MAX_ADDRESSES).collect()
}
