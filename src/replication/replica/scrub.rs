//! A leader reads its log before it tells a follower to copy that log anew (`partition/tombstones.rs`). If it finds
//! damage, the follower may have the last intact copy. A former replica asks for the same before it goes ([`Scrub`]).

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::gathered::Gathered;
use super::handover::{Obstacle, READ_WITHIN};
use super::{Partition, ReplicaManager};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::patch::PATCH_RUNS;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// A follower that waits for its mender asks again and again.
const VALID_FOR: Duration = Duration::from_secs(600);

/// Asks a leader to read the first of these offsets. With the last one, it also syncs them.
#[derive(Serialize, Deserialize)]
pub struct Scrub {
    pub id: TopicIdPartition,
    pub offsets: Range<i64>,
}

#[derive(Serialize, Deserialize)]
pub enum Scrubbed {
    IntactBelow(i64),
    /// Also if the leader has evicted records that the bucket does not have.
    Damaged,
}

impl Call for Scrub {
    const TAG: Tag = Tag::Scrub;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Scrubbed;
}

pub async fn answer(replicas: &ReplicaManager, Scrub { id, offsets }: Scrub) -> Result<Scrubbed, ApiError> {
    let is_whole_leader = |partition: &Arc<Partition>| partition.check_leader(-1).is_ok() && partition.gap().is_none();
    let partition = replicas.partition(id.topic_id, id.partition).filter(is_whole_leader);
    let partition = partition.ok_or_else(|| ApiError::bare(ResponseError::ReplicaNotAvailable))?;

    let gap = partition.untiered_gap();
    if gap.start.max(offsets.start) < gap.end.min(offsets.end) {
        // The former replica has checked only the objects of a tiered chain. It may have the last copy of these.
        return Ok(Scrubbed::Damaged);
    }

    let read = async {
        let next_offset = read_some(replicas, &partition, offsets.clone()).await?;
        if next_offset >= offsets.end {
            partition.log().flush().await?;
            sync_mended(&partition).await?;
        }
        Ok(next_offset)
    };
    match read.await {
        Ok(next_offset) => Ok(Scrubbed::IntactBelow(next_offset)),
        Err(Obstacle::Damaged) => Ok(Scrubbed::Damaged),
        Err(why) => Err(ApiError::new(ResponseError::KafkaStorageError, why.to_string())),
    }
}

#[derive(Debug, Default)]
pub struct Scrubs {
    wanted: Gathered<TopicIdPartition>,
    /// In another leader epoch, the log may have other records.
    passed_at: Mutex<HashMap<(TopicIdPartition, LeaderEpoch), Instant>>,
}

impl Scrubs {
    pub(super) fn has_passed(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch) -> bool {
        self.passed_at.lock().get(&(id, leader_epoch)).is_some_and(|at| at.elapsed() < VALID_FOR)
    }

    pub(super) fn request(&self, id: TopicIdPartition) {
        self.wanted.add(id);
    }

    fn note_passed(&self, id: TopicIdPartition, leader_epoch: LeaderEpoch) {
        let mut passed_at = self.passed_at.lock();
        passed_at.retain(|_, at| at.elapsed() < VALID_FOR);
        passed_at.insert((id, leader_epoch), Instant::now());
    }
}

/// One log at a time leaves the disks to clients.
pub(super) async fn keep(replicas: &ReplicaManager) {
    let scrubs = &replicas.pending_changes.scrubs;
    loop {
        scrubs.wanted.some().await;
        for id in scrubs.wanted.take() {
            let Some(partition) = replicas.partition(id.topic_id, id.partition) else { continue };
            let leader_epoch = partition.leadership().leader_epoch;
            if scrubs.has_passed(id, leader_epoch) {
                continue;
            }

            match scrub(replicas, &partition).await {
                Ok(()) => scrubs.note_passed(id, leader_epoch),
                Err(why) => {
                    warn!(topic = %partition.topic(), partition = id.partition, %why, "a follower cannot copy this log anew yet");
                }
            }
        }
    }
}

async fn scrub(replicas: &ReplicaManager, partition: &Partition) -> Result<(), Obstacle> {
    // Such a follower has no later records.
    let mut unread = 0..partition.log().purged_end()?;
    while !unread.is_empty() {
        unread.start = read_some(replicas, partition, unread.clone()).await?;
    }
    sync_mended(partition).await
}

/// Returns where to go on.
async fn read_some(replicas: &ReplicaManager, partition: &Partition, offsets: Range<i64>) -> Result<i64, Obstacle> {
    let log = partition.log();
    replicas.pending_changes.stalled.check(log)?;
    let unread = offsets.start.max(log.start_offset())..offsets.end.min(log.end_offset());
    if unread.is_empty() {
        return Ok(offsets.end);
    }

    let patch = timeout(READ_WITHIN, log.begin_patch(unread, PATCH_RUNS)).await.map_err(|_| Obstacle::Stalled)??;
    if let Some(error) = &patch.damage {
        partition.read_failed(error);
        return Err(Obstacle::Damaged);
    }
    Ok(patch.offsets.end)
}

/// Otherwise a crash could bring back damage that the other replica has just mended.
async fn sync_mended(partition: &Partition) -> Result<(), Obstacle> {
    if partition.has_had_damage() {
        let synced = timeout(READ_WITHIN, partition.log().place().store.sync_replacements()).await;
        synced.map_err(|_| Obstacle::Stalled)?.map_err(LogError::from)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::record::Record;
    use crate::log::partition_log::History;
    use crate::log::removal::Reason;
    use crate::sim::lone_broker::LoneBroker;

    #[tokio::test(start_paused = true)]
    async fn a_leader_does_not_vouch_for_evicted_records_that_no_chain_has() {
        let mut broker = LoneBroker::start(|_| {}).await;
        let id = broker.partition.id();
        let log = Arc::clone(broker.partition.log());
        broker.follow(Record::ArchiveChanged { id, archive: Arc::default() });
        log.start_over_with(100, History::default(), Reason::Evicted { seen_end: 100 }).await.unwrap();

        let scrub = |offsets| answer(&broker.replicas, Scrub { id, offsets });
        assert!(matches!(scrub(30..100).await, Ok(Scrubbed::Damaged)));

        log.advance_start_offset(50, Reason::DeleteRecords).await.unwrap();
        assert!(matches!(scrub(30..50).await, Ok(Scrubbed::IntactBelow(50))));
    }
}
