//! Asks the other replicas of a partition what their disks have, with the mender's Fetch (`replica/mender.rs`).

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::PartitionData;
use std::collections::BTreeMap;

use super::Archiver;
use crate::log::partition_log::abort_markers;
use crate::log::patch::PATCH_BYTES;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::record_batch::Batches;
use crate::replica::mender::transaction_list::aborted_in;
use crate::replica::mender::{Connections, REPORTS_LOST_OBJECT};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

pub(super) struct Peers<'a> {
    /// The other replicas. A broker that people have unregistered does not come back, and is left out.
    pub ids: Vec<BrokerId>,
    connections: Connections<'a>,
    /// By producer and first offset.
    aborted: BTreeMap<(i64, i64), AbortedTransaction>,
    /// The last one that a read has not reached.
    pub unreached: Option<BrokerId>,
}

/// What a replica says about an offset.
pub(super) enum Reply {
    Has(Offered),
    /// It has evicted the offset. This is its local start.
    StartsAt(i64),
    /// Its log ends before the offset.
    Lacks,
    Silent,
}

pub(super) struct Offered {
    pub batches: Bytes,
    /// Producer and first offset.
    pub aborted: Vec<(i64, i64)>,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    /// Whether offsets without a batch may be damage.
    pub is_partial: bool,
}

impl From<PartitionData> for Reply {
    fn from(data: PartitionData) -> Self {
        let is_partial = match ResponseError::try_from_code(data.error_code) {
            None => false,
            Some(ResponseError::CorruptMessage) => true,
            Some(ResponseError::OffsetMovedToTieredStorage) => return Self::StartsAt(data.log_start_offset),
            Some(ResponseError::OffsetOutOfRange) => return Self::Lacks,
            Some(_) => return Self::Silent,
        };
        let aborted = aborted_in(&data);
        let Some(batches) = data.records.filter(|batches| !batches.is_empty()) else { return Self::Silent };

        Self::Has(Offered {
            batches,
            aborted,
            log_start_offset: data.log_start_offset,
            last_stable_offset: data.last_stable_offset,
            high_watermark: data.high_watermark,
            is_partial,
        })
    }
}

fn is_about_log(data: &PartitionData) -> bool {
    use ResponseError::{CorruptMessage, OffsetMovedToTieredStorage, OffsetOutOfRange};
    let error = ResponseError::try_from_code(data.error_code);
    matches!(error, None | Some(CorruptMessage | OffsetMovedToTieredStorage | OffsetOutOfRange))
}

impl<'a> Peers<'a> {
    pub fn new(archiver: &'a Archiver, id: TopicIdPartition) -> Self {
        let image = archiver.cluster.image();
        let own_id = archiver.replicas.broker_id();
        let mut ids = image.partition(&id).map(|state| state.replicas.to_vec()).unwrap_or_default();
        ids.retain(|other| *other != own_id && image.expects_broker(*other));

        let connections = Connections::new(&*archiver.leaders, &image, own_id, id);
        Self { ids, connections, aborted: BTreeMap::new(), unreached: None }
    }

    pub async fn read(&mut self, peer: BrokerId, offset: i64) -> Reply {
        self.read_if_reached(peer, offset).await.unwrap_or(Reply::Silent)
    }

    /// `None` if no answer comes, or only an error that says nothing about its log, as during its start.
    pub async fn read_if_reached(&mut self, peer: BrokerId, offset: i64) -> Option<Reply> {
        let wanted = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(PATCH_BYTES as i32);
        let answer = self.connections.fetch(peer, wanted).await.filter(is_about_log);
        if answer.is_none() {
            self.unreached = Some(peer);
        }
        answer.map(Reply::from)
    }

    /// Whether a log that ends at this offset, in this leader epoch, is a beginning of the peer's.
    pub async fn continues(&mut self, peer: BrokerId, end_offset: i64, last_epoch: LeaderEpoch) -> bool {
        let wanted = FetchPartition::default()
            .with_fetch_offset(end_offset)
            .with_last_fetched_epoch(last_epoch)
            .with_partition_max_bytes(PATCH_BYTES as i32);
        let answer = self.connections.fetch(peer, wanted).await;
        answer.is_some_and(|data| data.error_code == 0 && data.diverging_epoch.epoch < 0)
    }

    /// Whether the peer is compacted up to this offset.
    pub async fn is_compacted(&mut self, peer: BrokerId, end_offset: i64) -> bool {
        self.connections.is_compacted(peer, end_offset).await
    }

    /// Tells all of them that the object with this offset is missing or damaged.
    pub async fn report_lost(&mut self, offset: i64) {
        let report = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(REPORTS_LOST_OBJECT);
        for peer in &self.ids {
            self.connections.fetch(*peer, report.clone()).await;
        }
    }

    /// The aborted transactions of an answer that begin below `end_offset`. A Fetch does not say where they end, so this
    /// reads on to their markers. `None` if the replica does not deliver those.
    pub async fn aborted(
        &mut self,
        peer: BrokerId,
        mut offered: Offered,
        end_offset: i64,
    ) -> Option<Vec<AbortedTransaction>> {
        let mut wanted = offered.aborted.clone();
        wanted.retain(|(_, first_offset)| *first_offset < end_offset);
        self.aborted.retain(|key, _| wanted.contains(key));

        let mut read_to = i64::MIN;
        loop {
            // A lower one than the real one only makes searches longer.
            let last_stable_offset = offered.aborted.iter().map(|(_, first_offset)| *first_offset).min().unwrap_or(0);
            for (producer_id, last_offset) in abort_markers(&offered.batches) {
                for &(_, first_offset) in wanted.iter().filter(|one| one.0 == producer_id && one.1 < last_offset) {
                    let ended = AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
                    self.aborted.entry((producer_id, first_offset)).or_insert(ended);
                }
            }
            if wanted.iter().all(|key| self.aborted.contains_key(key)) {
                return Some(self.aborted.values().copied().collect());
            }

            let last = Batches::new(&offered.batches).map_while(Result::ok).last()?;
            read_to = Some(last.header.last_offset() + 1).filter(|next| *next > read_to)?;
            let Reply::Has(next) = self.read(peer, read_to).await else { return None };
            offered = next;
        }
    }
}
