//! A coordinator's log in memory, for tests. It can fail, be slow or lose the leadership on request.

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::log::{AppendError, Batch, BoxFuture, CoordinatorLog, LoadChunk, LoadError, TopicUnavailable};
use crate::protocol::record_batch::{BatchHeader, Batches, stamp};
use crate::types::LeaderEpoch;

/// What happens to the next append.
#[derive(Clone, Debug)]
pub enum Fault {
    /// It fails.
    Fail(AppendError),
    /// It takes this long.
    Slow(Duration),
    /// The leadership is lost during the append.
    LoseLeadership { survives: bool },
}

#[derive(Debug, Default)]
struct Partition {
    batches: Vec<Bytes>,
    end_offset: i64,
    /// Appends with an older epoch are refused.
    leader_epoch: LeaderEpoch,
    faults: VecDeque<Fault>,
    load_faults: VecDeque<LoadError>,
    appends: usize,
    loads: usize,
}

#[derive(Debug)]
pub struct MemoryLog {
    partition_count: i32,
    max_batch_bytes: usize,
    partitions: Arc<Mutex<HashMap<i32, Partition>>>,
}

impl MemoryLog {
    pub fn new(partition_count: i32, max_batch_bytes: usize) -> Arc<Self> {
        Arc::new(Self { partition_count, max_batch_bytes, partitions: Arc::default() })
    }

    pub fn inject(&self, partition: i32, fault: Fault) {
        self.partitions.lock().entry(partition).or_default().faults.push_back(fault);
    }

    /// Forgets the faults that have not happened yet.
    pub fn heal(&self, partition: i32) {
        self.partitions.lock().entry(partition).or_default().faults.clear();
    }

    /// Removes a batch and leaves a gap in the offsets, as `ottla store repair` does.
    pub fn lose_batch(&self, partition: i32, index: usize) {
        self.partitions.lock().entry(partition).or_default().batches.remove(index);
    }

    pub fn fail_load(&self, partition: i32, error: LoadError) {
        self.partitions.lock().entry(partition).or_default().load_faults.push_back(error);
    }

    pub fn set_leader_epoch(&self, partition: i32, leader_epoch: LeaderEpoch) {
        self.partitions.lock().entry(partition).or_default().leader_epoch = leader_epoch;
    }

    pub fn batches(&self, partition: i32) -> Vec<Bytes> {
        self.partitions.lock().get(&partition).map(|p| p.batches.clone()).unwrap_or_default()
    }

    /// The number of appends, successful or not.
    pub fn appends(&self, partition: i32) -> usize {
        self.partitions.lock().get(&partition).map_or(0, |p| p.appends)
    }
}

impl MemoryLog {
    /// How often the partition was read from its start.
    pub fn loads(&self, partition: i32) -> usize {
        self.partitions.lock().get(&partition).map_or(0, |p| p.loads)
    }
}

impl Partition {
    fn push(&mut self, batch: Bytes) {
        let mut bytes = BytesMut::from(&batch[..]);
        let header = BatchHeader::parse(&batch).expect("coordinators write whole batches");
        let (epoch, clock) = (header.leader_epoch, header.timestamp_type());
        stamp(&mut bytes, self.end_offset, epoch, clock, header.max_timestamp_ms).expect("a whole header");
        self.end_offset += i64::from(header.last_offset_delta) + 1;
        self.batches.push(bytes.freeze());
    }
}

impl CoordinatorLog for MemoryLog {
    fn partition_count(&self) -> i32 {
        self.partition_count
    }

    fn ensure_topic(&self) -> BoxFuture<Result<(), TopicUnavailable>> {
        Box::pin(async { Ok(()) })
    }

    fn max_batch_bytes(&self) -> usize {
        self.max_batch_bytes
    }

    fn append(&self, partition: i32, leader_epoch: LeaderEpoch, batch: Batch) -> BoxFuture<Result<(), AppendError>> {
        let batch = batch.bytes;
        assert!(batch.len() <= self.max_batch_bytes, "a batch of {} bytes", batch.len());
        assert_eq!(Batches::new(&batch).count(), 1);
        let partitions = self.partitions.clone();
        let fault = {
            let mut partitions = partitions.lock();
            let state = partitions.entry(partition).or_default();
            state.appends += 1;
            if state.leader_epoch > leader_epoch {
                Some(Fault::LoseLeadership { survives: false })
            } else {
                state.faults.pop_front()
            }
        };
        Box::pin(async move {
            // A disk never answers immediately.
            tokio::task::yield_now().await;
            let push = || {
                if let Some(state) = partitions.lock().get_mut(&partition) {
                    state.push(batch);
                }
            };
            match fault {
                None => push(),
                Some(Fault::Slow(pause)) => {
                    tokio::time::sleep(pause).await;
                    push();
                }
                Some(Fault::Fail(error)) => return Err(error),
                Some(Fault::LoseLeadership { survives }) => {
                    if survives {
                        push();
                    }
                    return Err(AppendError::NotLeader { partition, leader_epoch });
                }
            }
            Ok(())
        })
    }

    fn end_offset(&self, partition: i32) -> Option<i64> {
        Some(self.partitions.lock().get(&partition).map_or(0, |state| state.end_offset))
    }

    fn delete_before(&self, partition: i32, offset: i64) -> BoxFuture<Result<(), AppendError>> {
        if let Some(state) = self.partitions.lock().get_mut(&partition) {
            state.batches.retain(|batch| BatchHeader::parse(batch).is_ok_and(|header| header.last_offset() >= offset));
        }
        Box::pin(async { Ok(()) })
    }

    fn load(
        &self,
        partition: i32,
        _leader_epoch: LeaderEpoch,
        from_offset: i64,
    ) -> BoxFuture<Result<LoadChunk, LoadError>> {
        let partitions = self.partitions.clone();
        Box::pin(async move {
            tokio::task::yield_now().await;
            let mut partitions = partitions.lock();
            let state = partitions.entry(partition).or_default();
            state.loads += usize::from(from_offset == 0);
            if let Some(error) = state.load_faults.pop_front() {
                return Err(error);
            }
            // One batch at a time, so tests see loading in several parts.
            let mut next = None;
            let mut found = None;
            for batch in &state.batches {
                let header = Batches::new(batch).next().expect("a batch").expect("a whole batch").header;
                if header.base_offset >= from_offset && found.is_none() {
                    found = Some(batch.clone());
                } else if found.is_some() && next.is_none() {
                    next = Some(header.base_offset);
                }
            }
            Ok(LoadChunk { batches: found.into_iter().collect(), next_offset: next, ..LoadChunk::default() })
        })
    }
}
