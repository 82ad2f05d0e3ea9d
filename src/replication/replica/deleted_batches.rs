//! Before a follower starts over at its leader's log start, it asks for the last deleted batches of each producer.
//! When it leads later, a producer may send one of them again, and it must not be stored twice.

use serde::{Deserialize, Serialize};

use super::leaders::Leaders;
use super::{Partition, ReplicaManager, ask_leader};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::producers::ProducerEntry;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Keeps an answer below 10 MB.
const PRODUCERS_PER_PAGE: usize = 10_000;

#[derive(Serialize, Deserialize)]
pub struct DeletedBatches {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    start_offset: i64,
    /// Asks for the next page: the producers whose last deleted batch ends below this offset.
    #[serde(default)]
    below_offset: Option<i64>,
}

/// A producer id, and its entry as the log stores it.
type EncodedProducer = (i64, Vec<u8>);

impl Call for DeletedBatches {
    const TAG: Tag = Tag::DeletedBatches;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Vec<EncodedProducer>;
}

pub fn answer(replicas: &ReplicaManager, question: DeletedBatches) -> Result<Vec<EncodedProducer>, ApiError> {
    let DeletedBatches { id, leader_epoch, start_offset, below_offset } = question;
    let producers = ask_leader::answer(replicas, id, leader_epoch, |partition| {
        partition.log().producers_before(start_offset, below_offset.unwrap_or(i64::MAX), PRODUCERS_PER_PAGE)
    })?;
    Ok(producers.into_iter().map(|(id, entry)| (id, entry.encode().to_vec())).collect())
}

/// The producers that a log which starts over at `start_offset` must know.
pub(super) async fn ask(
    leaders: Option<&dyn Leaders>,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    start_offset: i64,
) -> Result<Vec<(i64, ProducerEntry)>, LogError> {
    let Some(leaders) = leaders else { return Ok(Vec::new()) };
    let id = partition.id();
    let decode = |(producer_id, entry): EncodedProducer| Some((producer_id, ProducerEntry::decode(&entry)?));

    let (mut all, mut below_offset) = (Vec::new(), None);
    loop {
        let question = DeletedBatches { id, leader_epoch, start_offset, below_offset };
        let encoded = ask_leader::ask(leaders, partition, &question).await?;
        let page: Option<Vec<_>> = encoded.into_iter().flatten().map(decode).collect();
        let page = page.ok_or(LogError::DamagedState { id, what: "a producer from the leader" })?;

        let oldest = page.last().and_then(|(_, entry)| entry.last_offset());
        let is_last = page.len() < PRODUCERS_PER_PAGE || oldest == below_offset;
        all.extend(page);
        if is_last {
            return Ok(all);
        }
        below_offset = oldest;
    }
}
