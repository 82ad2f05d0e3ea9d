//! Keeps the list of lost tails complete (`cluster/metadata/lost_tails.rs`).
//!
//! A partition's leader reports where its log went on. Each broker also keeps a copy of the list, because controllers
//! from a backup have forgotten losses that a group may not have heard of yet.

use futures_util::future::join_all;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::time::sleep;
use tracing::{debug, warn};

use super::retention_note::note_directories;
use crate::api::Broker;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::{ClusterError, MetadataImage};
use crate::config::directory_history;
use crate::types::TopicIdPartition;
use crate::types::blocking::may_block;

const FILE: &str = "lost-tails.json";
const PAUSE: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Tails = Vec<(TopicIdPartition, LostTail)>;

fn read(path: &Path) -> io::Result<Tails> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Tails::new()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}

/// Before the broker registers, so that groups hear of these losses before that of the restore itself.
pub(super) async fn report_forgotten(broker: &Broker, knows_last_run: bool) -> Result<(), ClusterError> {
    let image = broker.cluster.image();
    let is_restored = !knows_last_run || image.broker(broker.id).is_some_and(|own| image.was_restored_after(own.epoch));

    let mut tails = Tails::new();
    for directory in note_directories(broker) {
        let path = directory.join(directory_history::FOLDER).join(FILE);
        match read(&path) {
            Ok(noted) => tails.extend(noted),
            Err(error) if is_restored => {
                return Err(ClusterError::Start(format!(
                    "cannot read {} ({error}). Without it, groups may skip records after an unclean election that the restored controllers have forgotten. To start anyway, delete the file",
                    path.display()
                )));
            }
            Err(error) => warn!(%error, file = %path.display(), "cannot read the copy of the lost tails"),
        }
    }

    tails.retain(|(id, tail)| image.partition(id).is_some() && !image.knows_lost_tail(id, *tail));
    loop {
        match broker.cluster.report_lost_tails(&tails).await {
            // An older version has no such list.
            Ok(()) | Err(ClusterError::OldLeader { .. }) => return Ok(()),
            Err(error) => warn!(%error, "cannot report lost tails to the controller; trying again"),
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Runs for ever, after the registration.
pub(super) async fn keep(broker: Arc<Broker>) {
    let copies = note_directories(&broker).into_iter().map(|directory| keep_copy(&broker, directory));
    tokio::join!(report_resumptions(&broker), join_all(copies));
}

async fn wait_for_change(broker: &Broker, seen: &MetadataImage) {
    sleep(PAUSE).await;
    broker.cluster.wait_published(seen.offset() + 1).await;
}

async fn keep_copy(broker: &Broker, directory: PathBuf) {
    let mut copied = Arc::new(MetadataImage::default());
    let mut has_warned = false;
    loop {
        let image = broker.cluster.image();
        if !image.has_same_lost_tails(&copied)
            && let Err(error) = write(directory.clone(), Arc::clone(&image)).await
        {
            if !std::mem::replace(&mut has_warned, true) {
                warn!(%error, log_dir = %directory.display(), "cannot store the copy of the lost tails; trying again");
            }
            sleep(RETRY_AFTER).await;
            continue;
        }

        copied = image;
        wait_for_change(broker, &copied).await;
    }
}

async fn write(directory: PathBuf, image: Arc<MetadataImage>) -> io::Result<()> {
    let write = move || directory_history::write(&directory, FILE, &Tails::from_iter(image.lost_tails()));
    tokio::task::spawn_blocking(write).await?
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
            let locate = |(id, tail): &(_, LostTail)| Some((*id, locate(broker, &seen, id, *tail)?));
            let located: Tails = may_block(|| unlocated.iter().filter_map(locate).collect());
            if let Err(error) = broker.cluster.report_lost_tails(&located).await {
                debug!(%error, "cannot report where logs went on after a loss");
                sleep(RETRY_AFTER).await;
                continue;
            }
        }
        wait_for_change(broker, &seen).await;
    }
}

/// `None` if this broker does not lead the partition, or cannot read its epochs.
fn locate(broker: &Broker, image: &MetadataImage, id: &TopicIdPartition, tail: LostTail) -> Option<LostTail> {
    let partition = broker.replicas.partition(id.topic_id, id.partition)?;
    partition.check_leader(image.partition(id)?.leader_epoch).ok()?;

    let (_, offset) = partition.epoch_end_for_consumer(image, tail.leader_epoch - 1).ok()??;
    Some(LostTail { resumed_at: Some(offset), ..tail })
}
