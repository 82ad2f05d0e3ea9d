//! A leader reads its log before it tells a follower to copy that log anew (`partition/tombstones.rs`). If it finds
//! damage, the follower may have the last intact copy.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::gathered::Gathered;
use super::handover::{Obstacle, READ_WITHIN};
use super::{Partition, ReplicaManager};
use crate::log::LogError;
use crate::log::patch::PATCH_RUNS;
use crate::types::TopicIdPartition;

/// A follower that waits for its mender asks again and again.
const VALID_FOR: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub struct Scrubs {
    wanted: Gathered<TopicIdPartition>,
    passed_at: Mutex<HashMap<TopicIdPartition, Instant>>,
}

impl Scrubs {
    pub(super) fn has_passed(&self, id: TopicIdPartition) -> bool {
        self.passed_at.lock().get(&id).is_some_and(|at| at.elapsed() < VALID_FOR)
    }

    pub(super) fn request(&self, id: TopicIdPartition) {
        self.wanted.add(id);
    }

    fn note_passed(&self, id: TopicIdPartition) {
        let mut passed_at = self.passed_at.lock();
        passed_at.retain(|_, at| at.elapsed() < VALID_FOR);
        passed_at.insert(id, Instant::now());
    }
}

/// One log at a time leaves the disks to clients.
pub(super) async fn keep(replicas: &ReplicaManager) {
    let scrubs = &replicas.pending_changes.scrubs;
    loop {
        scrubs.wanted.some().await;
        for id in scrubs.wanted.take().into_iter().filter(|id| !scrubs.has_passed(*id)) {
            let Some(partition) = replicas.partition(id.topic_id, id.partition) else { continue };
            match scrub(replicas, &partition).await {
                Ok(()) => scrubs.note_passed(id),
                Err(why) => {
                    warn!(topic = %partition.topic(), partition = id.partition, %why, "a follower cannot copy this log anew yet");
                }
            }
        }
    }
}

async fn scrub(replicas: &ReplicaManager, partition: &Partition) -> Result<(), Obstacle> {
    let log = partition.log();
    // Such a follower has no later records.
    let end_offset = log.purged_end()?;
    let mut offset = 0;
    loop {
        replicas.pending_changes.stalled.check(log)?;
        let unread = offset.max(log.start_offset())..end_offset.min(log.end_offset());
        if unread.is_empty() {
            break;
        }

        let patch =
            timeout(READ_WITHIN, log.begin_patch(unread, PATCH_RUNS)).await.map_err(|_| Obstacle::Stalled)??;
        if let Some(error) = &patch.damage {
            partition.read_failed(error);
            return Err(Obstacle::Damaged);
        }
        offset = patch.offsets.end;
    }

    // Otherwise a crash could bring back damage that the follower has just mended.
    if partition.has_had_damage() {
        let synced = timeout(READ_WITHIN, log.place().store.sync_replacements()).await;
        synced.map_err(|_| Obstacle::Stalled)?.map_err(LogError::from)?;
    }
    Ok(())
}
