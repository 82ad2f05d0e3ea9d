//! openraft's own suite for log stores and state machines, on memory and on disk.

use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;

use super::log_store::LogStore;
use super::snapshot::Snapshots;
use super::state_machine::StateMachine;
use super::{MemberId, QuorumTypes};
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::quorum::storage::{DiskQuorumStore, MemoryQuorumStore, QuorumStorage};

/// The suite numbers its members with small unsigned numbers.
impl From<u64> for MemberId {
    fn from(id: u64) -> Self {
        Self::new(i32::try_from(id).unwrap(), uuid::Uuid::nil())
    }
}

type StorageError = openraft::StorageError<QuorumTypes>;

struct OnMemory;
struct OnDisk;

fn build(store: Arc<dyn QuorumStorage>) -> (LogStore, StateMachine) {
    // The suite purges entries without a snapshot.
    let (_, all_saved) = tokio::sync::watch::channel(u64::MAX);
    (
        LogStore::open(store.clone(), all_saved).unwrap(),
        StateMachine::open(Snapshots::new(store), Publisher::new(), Arc::default()).unwrap(),
    )
}

impl StoreBuilder<QuorumTypes, LogStore, StateMachine> for OnMemory {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError> {
        let (log, machine) = build(Arc::new(MemoryQuorumStore::default()));
        Ok(((), log, machine))
    }
}

impl StoreBuilder<QuorumTypes, LogStore, StateMachine, tempfile::TempDir> for OnDisk {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError> {
        let folder = tempfile::tempdir().unwrap();
        let (log, machine) = build(Arc::new(DiskQuorumStore::open(folder.path()).unwrap()));
        Ok((folder, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_conforms() {
    Suite::test_all(OnMemory).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_conforms() {
    Suite::test_all(OnDisk).await.unwrap();
}
