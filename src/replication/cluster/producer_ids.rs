//! This broker's block of producer ids (KIP-730): ids come from memory, a new block from the quorum when the last is used up.
//!
//! Ids of a block that is not used up when the broker stops are never given: each id is given at most once, ever.

use std::ops::Range;
use tokio::sync::Mutex;

use super::{Cluster, ClusterError};

#[derive(Default)]
pub(super) struct ProducerIds {
    block: Mutex<Range<i64>>,
}

impl Cluster {
    /// An id that no producer ever had.
    ///
    /// # Errors
    /// When a new block is needed and does not come; [`ClusterError::Refused`] before this broker is registered.
    pub async fn next_producer_id(&self) -> Result<i64, ClusterError> {
        let mut block = self.producer_ids.block.lock().await;
        if let Some(id) = block.next() {
            return Ok(id);
        }
        *block = self.producer_id_block().await?;
        block.next().ok_or_else(|| ClusterError::Internal("the block of producer ids is empty".to_owned()))
    }
}
