//! Before a follower starts over at its leader's log start, it asks for the last deleted batches of each producer.
//! When it leads later, a producer may send one of them again, and it must not be stored twice.
//! And it must not tell a coordinator that a transaction had no marker there.

use serde::{Deserialize, Serialize};

use super::leaders::Leaders;
use super::{Partition, ReplicaManager, ask_leader};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::last_markers::markers_until_ms;
use crate::log::partition_log::History;
use crate::log::producers::ProducerEntry;
use crate::types::{Clock, LeaderEpoch, SystemClock, TopicIdPartition};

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

#[derive(Default, Serialize, Deserialize)]
pub struct Page {
    producers: Vec<EncodedProducer>,
    /// See [`History::markers_until_ms`].
    markers_until_ms: Option<i64>,
}

impl Call for DeletedBatches {
    const TAG: Tag = Tag::DeletedBatches;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Page;
}

pub fn answer(replicas: &ReplicaManager, question: DeletedBatches) -> Result<Page, ApiError> {
    let DeletedBatches { id, leader_epoch, start_offset, below_offset } = question;
    ask_leader::answer(replicas, id, leader_epoch, |partition| {
        let log = partition.log();
        let producers = log.producers_before(start_offset, below_offset.unwrap_or(i64::MAX), PRODUCERS_PER_PAGE)?;
        Ok(Page {
            producers: producers.into_iter().map(|(id, entry)| (id, entry.encode().to_vec())).collect(),
            markers_until_ms: markers_until_ms(&log.producers()?, SystemClock.wall_ms()).max(log.expired_until_ms()?),
        })
    })
}

/// What a log that starts over at `start_offset` must know.
pub(super) async fn ask(
    leaders: Option<&dyn Leaders>,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    start_offset: i64,
) -> Result<History, LogError> {
    let Some(leaders) = leaders else { return Ok(History::default()) };
    let id = partition.id();
    let decode = |(producer_id, entry): EncodedProducer| Some((producer_id, ProducerEntry::decode(&entry)?));

    let (mut all, mut below_offset) = (Vec::new(), None);
    loop {
        let question = DeletedBatches { id, leader_epoch, start_offset, below_offset };
        let Page { producers, markers_until_ms } =
            ask_leader::ask(leaders, partition, &question).await?.unwrap_or_default();
        let page: Option<Vec<_>> = producers.into_iter().map(decode).collect();
        let page = page.ok_or(LogError::DamagedState { id, what: "a producer from the leader" })?;

        let oldest = page.last().and_then(|(_, entry)| entry.last_offset());
        let is_last = page.len() < PRODUCERS_PER_PAGE || oldest == below_offset;
        all.extend(page);
        if is_last {
            return Ok(History { producers: all, markers_until_ms, ..History::default() });
        }
        below_offset = oldest;
    }
}
