//! A follower learns which records its leader has evicted.
//!
//! It leaves the download of an object to its leader, which verifies that before its own eviction. But a follower with a
//! larger disk may evict days later. If the object was damaged meanwhile, it would drop the last intact copy.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use super::{Archiver, millis};
use crate::client::calls::{self, AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::replica::ReplicaManager;
use crate::types::{BrokerId, TopicIdPartition};

/// Keeps a question below 1 MB.
const PARTITIONS_PER_CALL: usize = 10_000;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
pub struct LocalStarts {
    ids: Vec<TopicIdPartition>,
}

type Starts = Vec<(TopicIdPartition, i64)>;
type Offsets = BTreeMap<TopicIdPartition, i64>;

impl Call for LocalStarts {
    const TAG: Tag = Tag::LocalStarts;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Starts;
}

pub fn answer(replicas: &ReplicaManager, question: LocalStarts) -> Result<Starts, ApiError> {
    let partitions = question.ids.into_iter().filter_map(|id| replicas.partition(id.topic_id, id.partition));
    Ok(partitions.map(|partition| (partition.id(), partition.log().start_offset())).collect())
}

pub(super) async fn keep(archiver: &Archiver) {
    loop {
        let absences = archiver.cluster.lease().absences();
        let answers = join_all(by_leader(archiver).into_iter().map(|(leader, ends)| ask(archiver, leader, ends))).await;

        // Equal replicas evict within one check of each other. An earlier use would make all of them download.
        sleep(millis(archiver.config.load().log_retention_check_interval_ms)).await;
        for (id, start_offset) in answers.into_iter().flatten() {
            if let Some(partition) = archiver.replicas.partition(id.topic_id, id.partition) {
                partition.note_leader_start(start_offset);
            }
        }
        archiver.replicas.archiving().absences_at_leader_starts.store(absences, Ordering::Release);
    }
}

/// The followed partitions that have records to evict, with the ends of their chains.
fn by_leader(archiver: &Archiver) -> BTreeMap<BrokerId, Offsets> {
    let image = archiver.cluster.image();
    let mut ends = BTreeMap::<BrokerId, Offsets>::new();
    for partition in archiver.replicas.partitions() {
        let leader = partition.leadership().leader;
        let Some(chain_end) = partition.archive().and_then(|archive| Some(archive.tiered()?.end_offset())) else {
            continue;
        };
        let has_copies = partition.log().start_offset() < chain_end;
        if has_copies && leader != archiver.replicas.broker_id() && image.is_active(leader) {
            ends.entry(leader).or_default().insert(partition.id(), chain_end);
        }
    }
    ends
}

/// Returns the leader's local starts. If it does not answer, it may have evicted up to the ends of the chains.
async fn ask(archiver: &Archiver, leader: BrokerId, chain_ends: Offsets) -> Offsets {
    let ids: Vec<TopicIdPartition> = chain_ends.keys().copied().collect();
    let mut starts = chain_ends;
    for some in ids.chunks(PARTITIONS_PER_CALL) {
        let call = async {
            let request = calls::request(&LocalStarts { ids: some.to_vec() }).ok()?;
            calls::answer::<LocalStarts>(archiver.leaders.call(leader, request).await.ok()?).ok()
        };
        let Ok(Some(answer)) = timeout(ANSWER_WITHIN, call).await else { break };
        starts.extend(answer);
    }
    starts
}
