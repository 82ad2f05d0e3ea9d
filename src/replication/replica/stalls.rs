//! Hands partitions over while their log directory hangs. Nothing is lost there, so its replicas only leave the ISR, and
//! follow again when the disk answers.

use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use super::{Partition, ReplicaManager};
use crate::cluster::Cluster;
use crate::log::{LogError, PartitionLog};
use crate::store::{RecordStore, StoreError};
use crate::types::TopicIdPartition;

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// This node may lead the quorum, with its log on the same disk.
const QUORUM_WAIT: Duration = Duration::from_secs(5);

/// The log directories that hang. Their partitions take no records from producers or leaders.
#[derive(Debug, Default)]
pub struct Stalled {
    /// So that appends need no lock.
    has_any: AtomicBool,
    paths: Mutex<Vec<PathBuf>>,
}

impl Stalled {
    pub(super) fn has(&self, log: &PartitionLog) -> bool {
        self.has_any.load(Ordering::Acquire) && self.has_directory(log.place().store.path())
    }

    pub(super) fn has_directory(&self, path: &Path) -> bool {
        self.paths.lock().iter().any(|stalled| stalled == path)
    }

    /// Waiting writes would take the request memory that other log directories need.
    pub(super) fn check(&self, log: &PartitionLog) -> Result<(), LogError> {
        if !self.has(log) {
            return Ok(());
        }
        let what = "the disk of its log directory does not answer".to_owned();
        Err(StoreError::Refused { local_id: log.place().local_id, what }.into())
    }

    pub(super) fn set(&self, path: &Path, is_stalled: bool) {
        let mut paths = self.paths.lock();
        paths.retain(|other| other != path);
        paths.extend(is_stalled.then(|| path.to_owned()));
        self.has_any.store(!paths.is_empty(), Ordering::Release);
    }
}

impl ReplicaManager {
    pub fn is_stalled(&self, log: &PartitionLog) -> bool {
        self.pending_changes.stalled.has(log)
    }

    /// For a loop that also serves other log directories: drops the work once this log's directory counts as stalled.
    /// What the work has queued in the store is still written when the disk answers.
    pub async fn unless_stalled<T>(&self, log: &PartitionLog, work: impl Future<Output = T>) -> Option<T> {
        // It must not hold the log's place: after a move, that would keep the old copy on its disk.
        unless(|| self.is_stalled(log), work).await
    }

    /// As [`Self::unless_stalled`], for work that has no open log.
    pub async fn unless_directory_stalled<T>(&self, directory: &Path, work: impl Future<Output = T>) -> Option<T> {
        unless(|| self.pending_changes.stalled.has_directory(directory), work).await
    }
}

async fn unless<T>(is_stalled: impl Fn() -> bool, work: impl Future<Output = T>) -> Option<T> {
    let stalls = async {
        while !is_stalled() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stalls => None,
        done = work => Some(done),
    }
}

/// Watches one log directory.
pub struct StallWatch {
    pub replicas: Arc<ReplicaManager>,
    pub cluster: Arc<Cluster>,
    pub store: Arc<dyn RecordStore>,
    /// `ottla.disk.stall.timeout.ms`
    pub limit: Duration,
}

impl StallWatch {
    /// Runs for ever.
    pub async fn run(self) {
        let stalled = &self.replicas.pending_changes.stalled;
        let path = self.store.path();
        loop {
            while !self.hangs() {
                sleep(CHECK_INTERVAL).await;
            }
            stalled.set(path, true);
            error!(path = %path.display(), limit_ms = self.limit.as_millis(), "this log directory does not answer (ottla.disk.stall.timeout.ms): it refuses records until it does; check its disk");

            self.stay_out_of_isr().await;
            stalled.set(path, false);
            info!(path = %path.display(), "this log directory answers again");
        }
    }

    fn hangs(&self) -> bool {
        self.store.stall(self.limit).is_some()
    }

    /// Returns when the disk answers, and this broker knows who leads now. Its metadata may have hung, too, and then it
    /// would acknowledge `acks=1` writes that the new leaders lack.
    async fn stay_out_of_isr(&self) {
        let mut may_have_left = false;
        loop {
            if self.hangs() {
                may_have_left |= self.leave_isr().await;
                self.partitions().filter(|one| one.leadership().replicas > 1).for_each(|one| one.end_hung_writes());
            } else if !may_have_left || self.cluster.is_up_to_date().await {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether it has asked the quorum.
    async fn leave_isr(&self) -> bool {
        let ids = self.shared_partitions();
        if ids.is_empty() {
            return false;
        }

        match timeout(QUORUM_WAIT, self.cluster.leave_isr(ids.clone())).await {
            Ok(Ok(0)) => {}
            Ok(Ok(partitions)) => warn!(partitions, "this broker's disk hangs, so other replicas go on without it"),
            failed => {
                debug!(?failed, "cannot leave the in-sync replicas; trying again");
                // The request may still depose this leader after its disk has answered.
                let named = ids.iter().filter_map(|id| self.replicas.partition(id.topic_id, id.partition));
                named.for_each(|one| one.begin_drain(one.leadership().leader_epoch));
            }
        }
        true
    }

    fn partitions(&self) -> impl Iterator<Item = Arc<Partition>> {
        self.replicas.partitions().into_iter().filter(|partition| partition.log().is_in(&self.store))
    }

    /// The partitions of this directory whose ISR has this broker and another one.
    fn shared_partitions(&self) -> Vec<TopicIdPartition> {
        let image = self.cluster.image();
        let own_id = self.replicas.broker_id();
        let is_shared = |id: &TopicIdPartition| {
            image.partition(id).is_some_and(|state| state.isr.len() > 1 && state.isr.contains(&own_id))
        };
        self.partitions().map(|partition| partition.id()).filter(is_shared).collect()
    }
}
