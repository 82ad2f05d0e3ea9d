//! Runs of a store in memory that cannot be read.

use bytes::Bytes;
use std::collections::{BTreeSet, HashMap};

use super::{MemoryStore, Partition};
use crate::sim::failing_reads;
use crate::{LocalId, Replacement, Run, StoreError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The byte at this position of the run has changed.
    Byte(usize),
    /// The device answers with an error.
    BadSector,
    /// The file is gone. A start notices that.
    MissingFile,
}

pub(super) fn broken(run: &Run) -> StoreError {
    StoreError::BrokenRun { run: run.info, file: "memory".into(), position: 0, what: "a simulated fault".into() }
}

impl Partition {
    pub(super) fn remains(&self, base_offset: i64) -> Bytes {
        let (Some(run), Some(Fault::Byte(position))) = (self.runs.get(&base_offset), self.broken.get(&base_offset))
        else {
            return Bytes::new();
        };
        let mut bytes = run.pieces.concat();
        let length = bytes.len();
        bytes[position % length] ^= 4;
        bytes.into()
    }

    /// Whether the new runs lie within the log, and share no offsets with runs that stay.
    pub(super) fn has_room(&self, replacement: &Replacement) -> bool {
        let (Some(first), Some(last)) = (replacement.runs.first(), replacement.runs.last()) else { return true };
        let mut there = self.runs_from(first.base_offset).take_while(|run| run.info.base_offset <= last.last_offset);
        last.last_offset < self.log_end_offset && there.all(|run| replacement.replaced.contains(&run.info))
    }
}

impl MemoryStore {
    /// Damages the runs that begin at this offset.
    pub fn break_run(&self, base_offset: i64) {
        let ids: Vec<LocalId> = self.shared.partitions.read().keys().copied().collect();
        ids.into_iter().for_each(|local_id| self.spoil(local_id, base_offset, Fault::BadSector));
    }

    pub fn spoil(&self, local_id: LocalId, base_offset: i64, fault: Fault) {
        let mut synced = self.shared.synced.lock();
        let mut partitions = self.shared.partitions.write();
        let both = synced.iter_mut().chain([&mut *partitions]);
        for partition in both.filter_map(|all: &mut HashMap<LocalId, Partition>| all.get_mut(&local_id)) {
            if partition.runs.contains_key(&base_offset) {
                partition.broken.insert(base_offset, fault);
            }
        }
    }

    /// While this is set, each read fails, as in a process that has too many open files.
    pub fn lack_descriptors(&self, lacks: bool) {
        self.shared.faults.lock().lacks_descriptors = lacks;
    }

    pub(super) fn check_descriptors(&self) -> Result<(), StoreError> {
        match self.shared.faults.lock().lacks_descriptors {
            true => Err(StoreError::Io { file: "memory".into(), what: "too many open files".into() }),
            false => Ok(()),
        }
    }

    pub(super) fn read_partition<T>(
        &self,
        local_id: LocalId,
        read: impl FnOnce(&Partition) -> T,
    ) -> Result<T, StoreError> {
        failing_reads::check()?;
        self.shared.with_partition(local_id, read)
    }

    /// The offsets at which runs begin, in any partition.
    pub fn run_starts(&self) -> BTreeSet<i64> {
        self.shared.partitions.read().values().flat_map(|partition| partition.runs.keys().copied()).collect()
    }

    /// What `ottla store check` finds.
    pub fn broken(&self) -> Vec<(LocalId, i64)> {
        let partitions = self.shared.partitions.read();
        let of = |(id, partition): (&LocalId, &Partition)| {
            partition.broken.keys().map(|base_offset| (*id, *base_offset)).collect::<Vec<_>>()
        };
        partitions.iter().flat_map(of).collect()
    }

    pub(super) fn missing(&self) -> Vec<(LocalId, StoreError)> {
        let first = |(id, partition): (&LocalId, &Partition)| {
            let (base_offset, _) = partition.broken.iter().find(|(_, fault)| **fault == Fault::MissingFile)?;
            Some((*id, broken(partition.runs.get(base_offset)?)))
        };
        self.shared.partitions.read().iter().filter_map(first).collect()
    }
}
