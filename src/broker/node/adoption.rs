//! What a node does in log directories that Apache Kafka has used. The room `adopt` blocks, so it runs on other threads.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{NodeError, inherited_retention, last_run, rehearsal};
use crate::adopt::back::{Ancestry, Witness};
use crate::adopt::meeting::{self, Met, Presence};
use crate::adopt::{self, AdoptError, Adopted};
use crate::api::Broker;
use crate::cluster::{Decision, MetadataImage};
use crate::config::BrokerConfig;
use crate::status::Status;

/// How often a node looks whether somebody has run `ottla adopt --finish` or `--back --check`.
const LOOK: Duration = Duration::from_millis(500);
/// A cluster with an older format version may be adopted without its metadata saying so yet.
const ANCESTRY_SINCE: u8 = 7;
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

/// Tells the meeting where the quorum reaches the other brokers, and `/why` what the meeting has found. Never ends.
pub(super) async fn follow_meeting(presence: Arc<Presence>, broker: Arc<Broker>, status: Arc<Status>) {
    let mut noted = Vec::new();
    loop {
        *status.second_cluster.lock() = presence.warning();

        let address = |id| Some((id, broker.cluster.controller_address(id)?));
        let addresses: Vec<_> = broker.cluster.image().brokers().filter_map(|other| address(other.id)).collect();
        if addresses != noted {
            noted.clone_from(&addresses);
            let presence = Arc::clone(&presence);
            // It logs its own failures.
            let _ = tokio::task::spawn_blocking(move || presence.note_controllers(addresses)).await;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Adopts Kafka's folders at the first start. At later ones, checks that Kafka has not run meanwhile.
pub(super) async fn prepare(config: &Arc<BrokerConfig>) -> Result<Arc<Adopted>, NodeError> {
    if adopt::Folder::all(config).is_empty() {
        return Ok(Arc::default());
    }

    let asked = Arc::clone(config);
    let is_pending = blocking(move || Adopted::is_pending(&asked)).await?;
    let start = adopt::NextStart { adopts: true, broker_runs: false };
    if is_pending && let Some(failure) = rehearsal::failures(config, start).await.into_iter().next() {
        return Err(failure);
    }

    let config = Arc::clone(config);
    blocking(move || {
        let adopted = Adopted::open(&config)?;
        if adopted.inheritance.is_some() && !adopted.may_lack_replicated_records(&config) {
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

/// `None` if this node has nothing to do with an adoption. Call it before the node copies records.
pub(super) async fn witness(adopted: &Adopted, broker: &Broker) -> Option<Arc<Witness>> {
    let image = broker.cluster.image();
    let may_go_back = !adopted.folders.is_empty() || Ancestry::is_in(&image) || image.format_version() < ANCESTRY_SINCE;
    if !may_go_back {
        return None;
    }

    let witness = Arc::new(Witness::new(broker.config(), Arc::clone(&broker.cluster), Arc::clone(&broker.replicas)));
    let prepared = Arc::clone(&witness);
    if let Err(error) = blocking(move || prepared.prepare()).await {
        tracing::warn!(%error, "cannot keep Kafka from starting here without `ottla adopt --back`; trying again");
    }
    Some(witness)
}

/// Serves `ottla adopt` until the adoption is finished.
pub(super) async fn keep_way_back(folders: Vec<adopt::Folder>, broker: Arc<Broker>, witness: Arc<Witness>) {
    while folders.is_empty() && !Ancestry::is_in(&broker.cluster.image()) {
        if broker.cluster.image().format_version() >= ANCESTRY_SINCE {
            return;
        }
        tokio::time::sleep(LOOK).await;
    }

    let following = async {
        tokio::join!(
            follow_metadata(&broker, &witness),
            store_ancestry(&folders, &broker),
            inherited_retention::publish(&broker)
        )
    };
    tokio::select! {
        _ = following => {}
        () = answer_commands(&folders, &broker, &witness) => {}
    }

    // Nodes without Kafka's files learn it from the metadata. The quorum's leader tells them.
    while Ancestry::is_in(&broker.cluster.image()) {
        if broker.cluster.propose(|_| Decision { records: vec![Ancestry::removal()], reply: () }).await.is_err() {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
        }
    }
}

/// Ottla 0.2 has stored none, and nodes with new disks cannot go back without it. Only the quorum's leader can store it.
async fn store_ancestry(folders: &[adopt::Folder], broker: &Broker) {
    let folders = folders.to_vec();
    let config = broker.config();
    let image = broker.cluster.image();
    let found = blocking(move || Ancestry::missing_record(&config, &folders, &image)).await;
    let found =
        found.inspect_err(|error| tracing::warn!(%error, "cannot prepare the way back for nodes with new disks"));
    let Ok(Some(record)) = found else { return };

    while !Ancestry::is_in(&broker.cluster.image()) {
        if broker.cluster.is_leader() {
            let records = vec![record.clone()];
            // After a failure, the next turn tries again.
            let _ = broker.cluster.propose(move |_| Decision { records, reply: () }).await;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Never ends.
async fn follow_metadata(broker: &Broker, witness: &Witness) {
    let (mut image, mut subscription) = broker.cluster.subscribe();
    loop {
        subscription.acknowledge(image.offset());
        let next = subscription.next().await;
        witness.follow(&image, &next.image, &next.delta);
        image = next.image;
    }
}

async fn answer_commands(folders: &[adopt::Folder], broker: &Arc<Broker>, witness: &Arc<Witness>) {
    let mut has_warned = false;
    loop {
        let folders = folders.to_vec();
        let broker = Arc::clone(broker);
        let witness = Arc::clone(witness);
        let looked = blocking(move || {
            let is_finished = match folders.is_empty() {
                true => !Ancestry::is_in(&broker.cluster.image()),
                // Followers may wait for the witness.
                false => adopt::finish::carry_out(&folders, broker.replicas.stores())
                    .inspect_err(|_| drop(witness.look()))?,
            };
            Ok((is_finished, if is_finished { witness.end() } else { witness.look() }))
        });

        match looked.await {
            Ok((true, _)) => return,
            Ok((false, noted)) => {
                // This must not delay `--finish`, which is a way out of a full disk.
                if !has_warned && let Err(error) = &noted {
                    tracing::warn!(%error, "cannot note the metadata for `ottla adopt --back`");
                }
                has_warned = noted.is_err();
                tokio::time::sleep(LOOK).await;
            }
            Err(error) => {
                tracing::error!(%error, "cannot finish the adoption; trying again soon");
                tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }
}

/// Lets Kafka in again. `serving` is from before the node began to stop.
pub(super) async fn stopped(adopted: Arc<Adopted>, witness: Option<Arc<Witness>>, serving: Arc<MetadataImage>) {
    let may_go_back = !adopted.folders.is_empty() || Ancestry::is_in(&serving);
    if let Some(witness) = witness.filter(|_| may_go_back)
        && let Err(error) = blocking(move || witness.stopped(&serving)).await
    {
        tracing::warn!(%error, "cannot note the metadata; `ottla adopt --back` may need --force");
    }
    drop(adopted);
}
