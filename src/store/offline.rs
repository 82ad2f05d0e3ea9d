//! A log directory that could not be opened at the start. It has no partitions and takes none, and its node goes on with the others.

use bytes::Bytes;
use std::path::{Path, PathBuf};

use super::{
    BoxFuture, Done, Durability, Health, LocalId, LogStore, PartitionRow, ReadRequest, Replacement, Retention, Run,
    RunInfo, Select, Space, StateKind, StoreAdmin, StoreError, StoreSpace, StoreStatus, Write,
};
use crate::reclaim::spare;
use crate::types::piece::Piece;

pub struct OfflineStore {
    path: PathBuf,
    reason: String,
}

impl OfflineStore {
    /// `reason` says why the folder could not be opened.
    pub fn new(path: &Path, reason: String) -> Self {
        Self { path: path.to_owned(), reason: spare::with_advice(reason) }
    }

    fn error(&self) -> StoreError {
        StoreError::Offline { path: self.path.display().to_string(), reason: self.reason.clone() }
    }

    fn refuse<T: Send + 'static>(&self) -> BoxFuture<Result<T, StoreError>> {
        let error = self.error();
        Box::pin(async move { Err(error) })
    }
}

impl StoreStatus for OfflineStore {
    fn queued_writes(&self) -> usize {
        0
    }

    fn health(&self) -> Health {
        Health::ReadOnly { reason: self.reason.clone() }
    }

    fn offline(&self) -> Option<StoreError> {
        Some(self.error())
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

impl LogStore for OfflineStore {
    fn partitions(&self) -> Result<Vec<PartitionRow>, StoreError> {
        Ok(Vec::new())
    }

    fn allocate(&self) -> Result<LocalId, StoreError> {
        Err(self.error())
    }

    fn submit(&self, _: Write, _: Durability, _: Done) -> Result<(), StoreError> {
        Err(self.error())
    }

    fn submit_all(&self, _: Vec<Write>, _: Durability, _: Done) -> Result<(), StoreError> {
        Err(self.error())
    }

    fn read_cached(&self, _: &ReadRequest) -> Option<Vec<Run>> {
        None
    }

    fn read(&self, _: ReadRequest) -> BoxFuture<Result<Vec<Run>, StoreError>> {
        self.refuse()
    }

    fn read_parts(&self, _: ReadRequest, _: Box<dyn Select>) -> BoxFuture<Result<Vec<Piece>, StoreError>> {
        self.refuse()
    }

    fn list_runs(&self, _: LocalId, _: i64, _: usize) -> BoxFuture<Result<Vec<RunInfo>, StoreError>> {
        self.refuse()
    }

    fn find_timestamp(&self, _: LocalId, _: i64, _: i64) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        self.refuse()
    }

    fn max_timestamp(&self, _: LocalId) -> BoxFuture<Result<Option<RunInfo>, StoreError>> {
        self.refuse()
    }

    fn retained_from(&self, _: LocalId, _: Retention) -> BoxFuture<Result<i64, StoreError>> {
        self.refuse()
    }

    fn replace(&self, _: Replacement) -> BoxFuture<Result<bool, StoreError>> {
        self.refuse()
    }

    fn sync_replacements(&self) -> BoxFuture<Result<(), StoreError>> {
        self.refuse()
    }

    fn state_from(&self, _: LocalId, _: StateKind, _: &[u8], _: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        Err(self.error())
    }

    fn start_offset(&self, _: LocalId) -> i64 {
        0
    }

    fn size_bytes(&self, _: LocalId) -> u64 {
        0
    }
}

impl StoreSpace for OfflineStore {
    fn live_bytes(&self) -> u64 {
        0
    }

    fn used_bytes(&self) -> u64 {
        0
    }

    fn limit_to(&self, _: Option<u64>) -> u64 {
        0
    }

    fn space(&self) -> Result<Space, StoreError> {
        Err(self.error())
    }
}

impl StoreAdmin for OfflineStore {
    fn close(&self) -> BoxFuture<Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }
}
