//! Tells the shards that the only broker went back in time, and waits for their fences (`shard/rewound.rs`).

use kafka_protocol::ResponseError;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::TransactionCoordinator;
use super::markers::longer;
use crate::cluster::MetadataImage;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;

/// A start waits no longer. A shard that loads later still fences its producers.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

impl TransactionCoordinator {
    /// Call it before the broker leads.
    pub fn fence_at_load(&self, image: &MetadataImage) {
        let partition_count = image.topic(TRANSACTION_STATE_TOPIC).map_or(0, |topic| topic.partition_count());
        *self.rewound.lock() = (0..partition_count).collect();
    }

    /// Waits until the fences after a restore are in the log. Returns false if that takes too long.
    pub async fn wait_until_fenced(&self) -> bool {
        let all_stored = async {
            let mut pause = Duration::ZERO;
            while !self.rewound.lock().is_empty() || !self.restored.lock().pending.is_empty() {
                sleep(pause).await;
                pause = longer(pause);

                self.fence_restored().await;
                let partitions = self.rewound.lock().clone();
                for index in partitions {
                    if self.is_gone(index) || self.fence_shard(index).await == Ok(true) {
                        self.rewound.lock().remove(&index);
                    }
                }
            }
        };
        timeout(FENCE_TIMEOUT, all_stored).await.is_ok()
    }

    async fn fence_shard(&self, index: i32) -> Result<bool, ResponseError> {
        self.runtime.decide(index, |shard, effects| Ok(shard.fence_rewound(effects))).await
    }

    /// Whether the partition is deleted, or another broker leads it. The cluster may have grown after the backup.
    fn is_gone(&self, index: i32) -> bool {
        let image = self.markers.brokers.cluster.image();
        let state = image.topic(TRANSACTION_STATE_TOPIC).and_then(|topic| topic.partition(index));
        state.is_none_or(|state| state.has_leader() && state.leader != self.markers.brokers.own_id)
    }
}
