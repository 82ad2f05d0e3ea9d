//! The SCRAM users of a voter that has no metadata yet, because its folder is empty or from a backup.
//!
//! The quorum's leader has to log in before it can send the log, and the users are in that log. But this node can log in to the others. So at the first login
//! it pulls the metadata as a broker would, and uses them for nothing but logins.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

use super::raft::network::Network;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::quorum::observer::Observer;

#[derive(Default)]
pub struct EarlyUsers {
    /// The metadata of the backup, until the node has joined the quorum.
    pub backup: Mutex<Option<Arc<MetadataImage>>>,
    pulled: Mutex<Option<Arc<Publisher>>>,
    are_wanted: Notify,
}

impl EarlyUsers {
    /// The newest metadata that this node has seen. `own` is what it has applied.
    pub fn newest(&self, own: Arc<MetadataImage>) -> Arc<MetadataImage> {
        if own.cluster_id().is_empty() {
            self.are_wanted.notify_one();
        }
        let pulled = self.pulled.lock().as_ref().map(|pulled| pulled.image());
        let early = pulled.filter(|pulled| !pulled.cluster_id().is_empty()).or_else(|| self.backup.lock().clone());
        early.filter(|early| early.offset() > own.offset()).unwrap_or(own)
    }

    /// Ends when the node has the metadata itself.
    pub async fn run(self: Arc<Self>, network: Network, own: Arc<Publisher>) {
        let pulled = Publisher::new();
        let pull = async {
            self.are_wanted.notified().await;
            *self.pulled.lock() = Some(pulled.clone());
            let voters = (*network.configured).clone();
            Arc::new(Observer::new(network, pulled.clone(), voters)).run().await;
        };
        tokio::select! {
            biased;
            () = own.wait_applied(0) => {}
            () = pull => {}
        }
        own.wait_applied(pulled.image().offset()).await;
        *self.pulled.lock() = None;
    }
}
