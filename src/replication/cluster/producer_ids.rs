//! This broker's block of producer ids (KIP-730): ids come from memory, a new block from the quorum when the last is used up.
//!
//! Ids of a block that is not used up when the broker stops are never given: each id is given at most once, ever.

use std::ops::Range;
use tokio::sync::Mutex;

use super::quorum::unproven::ClockWatch;
use super::{Cluster, ClusterError};
use crate::types::time::SharedClock;

pub(super) struct ProducerIds {
    block: Mutex<Range<i64>>,
    clock_watch: parking_lot::Mutex<ClockWatch>,
}

impl ProducerIds {
    pub(super) fn new(clock: SharedClock) -> Self {
        Self { block: Mutex::default(), clock_watch: ClockWatch::new(clock).into() }
    }
}

impl Cluster {
    /// An id that no producer ever had.
    ///
    /// # Errors
    /// When a new block is needed and does not come; [`ClusterError::Refused`] before this broker is registered.
    pub async fn next_producer_id(&self) -> Result<i64, ClusterError> {
        let mut block = self.producer_ids.block.lock().await;
        if self.producer_ids.clock_watch.lock().take_step_ms().is_some() {
            // The machine may have gone back to a snapshot, after which it had given these ids.
            *block = Range::default();
        }
        if let Some(id) = block.next() {
            return Ok(id);
        }
        *block = self.producer_id_block().await?;
        block.next().ok_or_else(|| ClusterError::Internal("the block of producer ids is empty".to_owned()))
    }
}
