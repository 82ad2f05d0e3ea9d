//! How much of each partition Kafka's files had at the swap.

use std::fs;
use std::path::Path;

use super::import::read_origins;
use super::listing::partition_of;
use super::side_files::{self, EPOCHS};
use super::{RecordsError, if_there, parent};
use crate::log::epochs::Epochs;
use crate::types::TopicIdPartition;

pub struct KafkasCopy {
    pub end_offset: i64,
    /// Empty if their checkpoint is missing or damaged.
    pub epochs: Epochs,
}

pub fn kafkas_copies(store_dir: &Path) -> Result<Vec<(TopicIdPartition, KafkasCopy)>, RecordsError> {
    let mut copies = Vec::new();
    for origin in read_origins(store_dir)?.unwrap_or_default() {
        let Some((_, partition)) = partition_of(&origin.folder) else { continue };
        let checkpoint = if_there(&parent(store_dir).join(&origin.folder).join(EPOCHS), fs::read)?;
        let epochs = checkpoint.and_then(|bytes| side_files::epochs(&bytes)).unwrap_or_default();

        let id = TopicIdPartition { topic_id: origin.topic_id, partition };
        copies.push((id, KafkasCopy { end_offset: origin.end_offset, epochs }));
    }
    Ok(copies)
}
