//! What a node does in log directories that Apache Kafka has used. The room `adopt` blocks, so it runs on other threads.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{NodeError, last_run};
use crate::adopt::meeting::{self, Met, Presence};
use crate::adopt::{self, AdoptError, Adopted};
use crate::api::Broker;
use crate::cluster::MetadataImage;
use crate::config::BrokerConfig;
use crate::replica::ReplicaManager;

/// How often a node looks whether somebody has run `ottla adopt --finish`.
const LOOK: Duration = Duration::from_millis(500);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(30);

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, AdoptError> + Send + 'static,
) -> Result<T, NodeError> {
    let failed = |error| NodeError::Io { what: "adopting Kafka's log directories", source: io::Error::other(error) };
    Ok(tokio::task::spawn_blocking(work).await.map_err(failed)??)
}

/// This node among the brokers that share its ZooKeeper. It leaves when this is dropped.
#[derive(Default)]
pub(super) struct Meeting(Option<Arc<Presence>>);

impl Meeting {
    pub async fn attend(&mut self, config: Arc<BrokerConfig>) -> Result<Met, NodeError> {
        let met = blocking(move || meeting::attend(config)).await?;
        self.0.clone_from(&met.presence);
        Ok(met)
    }

    /// Why the node must stop, if that ever happens.
    pub async fn refused(&self) -> AdoptError {
        match &self.0 {
            Some(presence) => presence.refused().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Meeting {
    fn drop(&mut self) {
        if let Some(presence) = &self.0 {
            presence.leave();
        }
    }
}

/// Adopts Kafka's folders at the first start. At later ones, checks that Kafka has not run meanwhile.
pub(super) async fn prepare(config: &Arc<BrokerConfig>) -> Result<Arc<Adopted>, NodeError> {
    if adopt::Folder::all(config).is_empty() {
        return Ok(Arc::default());
    }
    let config = Arc::clone(config);
    blocking(move || {
        let adopted = Adopted::open(&config)?;
        if adopted.inheritance.is_some() {
            // They have all that Kafka's metadata count on, so the replicas stay in sync.
            last_run::directories(&config).iter().for_each(|directory| last_run::end(directory));
        }
        Ok(Arc::new(adopted))
    })
    .await
}

/// The node has the quorum's metadata, and has not served anybody yet.
pub(super) async fn joined(adopted: &Arc<Adopted>, broker: &Broker) -> Result<(), NodeError> {
    if adopted.inheritance.is_none() {
        return Ok(());
    }
    let (adopted, image, config) = (Arc::clone(adopted), broker.cluster.image(), broker.config());
    blocking(move || adopted.joined(&image, &config)).await
}

/// Ends when no folder has a way back any more.
pub(super) async fn finish_when_asked(folders: Vec<adopt::Folder>, replicas: Arc<ReplicaManager>) {
    if folders.is_empty() {
        return;
    }
    loop {
        let (folders, stores) = (folders.clone(), replicas.stores().to_vec());
        match blocking(move || adopt::finish::carry_out(&folders, &stores)).await {
            Ok(true) => return,
            Ok(false) => tokio::time::sleep(LOOK).await,
            Err(error) => {
                tracing::error!(%error, "cannot finish the adoption; trying again soon");
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }
}

/// Lets Kafka in again. `serving` is from before the node began to stop.
pub(super) async fn stopped(adopted: Arc<Adopted>, broker: &Broker, serving: Arc<MetadataImage>) {
    let (node_id, last) = (broker.id, broker.cluster.image());
    if !adopted.folders.is_empty()
        && let Err(error) = blocking(move || adopted.stopped(node_id, &serving, &last)).await
    {
        tracing::warn!(%error, "cannot note which replicas were in sync; `ottla adopt --back` may need --force");
    }
}
