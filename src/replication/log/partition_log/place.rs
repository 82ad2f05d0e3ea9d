//! Where a log is stored: as a partition of one log directory's store. This changes when the replica moves (KIP-113).

use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::warn;

use crate::store::{Durability, LocalId, LogStore, StateKind, StateRow, StoreError, StoreStatus, Write};

/// The key of a row that only future replicas have.
const FUTURE: &[u8] = b"future";
/// The key of a row with the number of moves so far. Without it, the replica never moved.
const MOVES: &[u8] = b"moves";

pub struct Place {
    pub store: Arc<dyn LogStore>,
    pub local_id: LocalId,
    is_left: AtomicBool,
}

impl Place {
    pub fn new(store: Arc<dyn LogStore>, local_id: LocalId) -> Self {
        Self { store, local_id, is_left: AtomicBool::new(false) }
    }

    pub fn is_in(&self, store: &Arc<impl StoreStatus + ?Sized>) -> bool {
        std::ptr::addr_eq(Arc::as_ptr(&self.store), Arc::as_ptr(store))
    }

    /// Deletes the records here when the last reader has finished.
    pub(super) fn leave(&self) {
        self.is_left.store(true, Ordering::Release);
    }

    /// Takes back [`Self::leave`].
    pub(super) fn stay(&self) {
        self.is_left.store(false, Ordering::Release);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !*self.is_left.get_mut() {
            return;
        }
        let (log_dir, local_id) = (self.store.path().display().to_string(), self.local_id);
        let report = move |result: Result<(), StoreError>| match result {
            Ok(()) | Err(StoreError::Closed | StoreError::UnknownPartition(_)) => {}
            Err(error) => {
                warn!(%log_dir, ?local_id, %error, "cannot delete the old copy of a replica; the next start deletes it")
            }
        };
        let told = report.clone();
        // If a power failure brought the copy back, a start without the new one's directory would refuse.
        if let Err(error) = self.store.submit(Write::Delete { local_id }, Durability::Synced, Box::new(report)) {
            told(Err(error));
        }
    }
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {}", self.local_id, self.store.path().display())
    }
}

/// Which of several replicas of a partition in the log directories of one broker is the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It may lack records.
    Future,
    /// It is complete. If there are two, the one with more moves is newer, and the other one should have been deleted.
    Current { moves: i64 },
}

impl Standing {
    /// Reads the index, so it may block.
    pub fn read(store: &dyn LogStore, local_id: LocalId) -> Result<Self, StoreError> {
        Ok(Self::of(&store.state(local_id, StateKind::Partition)?))
    }

    /// `rows` are all of [`StateKind::Partition`].
    pub fn of(rows: &[(Bytes, Bytes)]) -> Self {
        if rows.iter().any(|(key, _)| key == FUTURE) {
            return Self::Future;
        }
        let moves = rows.iter().find(|(key, _)| key == MOVES).and_then(|(_, value)| value.as_ref().try_into().ok());
        Self::Current { moves: moves.map_or(0, i64::from_be_bytes) }
    }

    pub fn moves(self) -> i64 {
        match self {
            Self::Future => 0,
            Self::Current { moves } => moves,
        }
    }

    /// The rows that give a replica this standing.
    pub(super) fn rows(self) -> Vec<StateRow> {
        let row = |key, value: Option<&[u8]>| StateRow {
            kind: StateKind::Partition,
            key: Bytes::from_static(key),
            value: value.map(Bytes::copy_from_slice),
        };
        match self {
            Self::Future => vec![row(FUTURE, Some(&[1]))],
            Self::Current { moves } => vec![row(FUTURE, None), row(MOVES, Some(&moves.to_be_bytes()))],
        }
    }
}

/// Whether a row says which standing its replica has.
pub(super) fn is_of_standing(kind: StateKind, key: &[u8]) -> bool {
    kind == StateKind::Partition && (key == FUTURE || key == MOVES)
}
