//! What Ottla would still correct in a node's logs, while Kafka would take it as it is.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::back::{Replica, epochs_of, replicas};
use super::share_lists::replay_since;
use super::{RecordsError, at};
use crate::cluster::MetadataImage;
use crate::cluster::decide::rewinds::complete;
use crate::log::last_markers::Position;
use crate::log::producers::{ProducerEntry, producer_id_of};
use crate::replica::partition::GivenUp;
use crate::replica::rows::{self, Rows};
use crate::store::{RecordStore, StateKind};
use crate::transaction::records;
use crate::transaction::state::{Phase, Producer, Transaction};
use crate::types::topic_name::{SCHEMAS_TOPIC, TRANSACTION_STATE_TOPIC, is_internal};
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unsettled {
    /// These still have to copy records, tombstones or markers from other replicas or the bucket. Kafka would take holes for compaction.
    pub unmended: BTreeSet<TopicIdPartition>,
    /// These have an open transaction that may have lost its marker, a part, or its coordinator's state. In Kafka, the
    /// producer's next marker would end it.
    pub with_doubtful_transaction: BTreeSet<TopicIdPartition>,
}

/// A replica that is no stray.
struct Assigned<'a> {
    replica: Replica<'a>,
    noted: Rows,
    others: Vec<BrokerId>,
}

/// # Errors
/// A store cannot be read.
pub fn unsettled(
    stores: &[Arc<dyn RecordStore>],
    image: &MetadataImage,
    own_id: BrokerId,
) -> Result<Unsettled, RecordsError> {
    let mut assigned = Vec::new();
    for (id, replica) in replicas(stores)? {
        if let Some(state) = image.partition(&id).filter(|state| state.replicas.contains(&own_id)) {
            let others: Vec<BrokerId> = state.replicas.iter().copied().filter(|other| *other != own_id).collect();
            assigned.push(Assigned { noted: rows::read(replica.store, replica.row.local_id)?, replica, others });
        }
    }

    let mut found = Unsettled::default();
    let mut coordinators = Coordinators::of(image, &assigned, own_id);
    for one in &assigned {
        let has_archive = image.archive(&one.replica.row.id).is_some_and(|archive| archive.chain.is_some());
        let has_other_copy = has_archive || !one.others.is_empty();
        if has_other_copy && (is_being_mended(&one.noted) || has_unasked_replica(image, one)) {
            found.unmended.insert(one.replica.row.id);
        }
        if has_doubtful_transaction(image, one, &mut coordinators)? {
            found.with_doubtful_transaction.insert(one.replica.row.id);
        }
    }
    Ok(found)
}

fn has_any(noted: &Rows, names: &[&[u8]]) -> bool {
    names.iter().any(|name| noted.bytes(name).is_some())
}

fn has_lost_records(noted: &Rows) -> bool {
    has_any(noted, &[rows::GAP, rows::GIVEN_UP, rows::LOST_END, rows::LOST_BELOW])
}

fn is_being_mended(noted: &Rows) -> bool {
    let may_have_deleted_keys = has_any(noted, &[rows::LACKS_TOMBSTONES]) && !has_any(noted, &[rows::COMPARED_ONCE]);
    has_any(noted, &[rows::GAP, rows::REFILLS, rows::FOLLOWS_ARCHIVE, rows::LACKS_MARKERS])
        || may_have_deleted_keys
        || noted.followed_replicas().next().is_some()
}

/// Whether a replica that has returned may have records that this one has given up.
fn has_unasked_replica(image: &MetadataImage, Assigned { replica, noted, others }: &Assigned<'_>) -> bool {
    let topic = image.topic_name(&replica.row.id.topic_id);
    let takes_returned_records = topic.is_some_and(|topic| !is_internal(topic) && **topic != *SCHEMAS_TOPIC);
    let offsets = replica.row.log_start_offset..replica.row.log_end_offset;
    let may_fill =
        |holes: GivenUp| others.iter().any(|id| image.expects_broker(*id) && holes.may_be_filled_by(*id, &offsets));

    takes_returned_records && GivenUp::stored_in(noted).is_some_and(may_fill)
}

fn has_doubtful_transaction(
    image: &MetadataImage,
    Assigned { replica, noted, .. }: &Assigned<'_>,
    coordinators: &mut Coordinators<'_>,
) -> Result<bool, RecordsError> {
    let id = replica.row.id;
    let topic = image.topic_name(&id.topic_id).map_or("", |name| name);

    for (key, value) in replica.store.state(replica.row.local_id, StateKind::Producer)? {
        let Some((producer_id, entry)) = producer_id_of(&key).zip(ProducerEntry::decode(&value)) else { continue };
        let Some(first_offset) = entry.current_txn_first_offset else { continue };

        let began_in = epochs_of(replica)?.epoch_at(first_offset);
        let may_lack_part = image.rewound_in(&id) > began_in;
        if may_lack_part || noted.doubted_transaction(producer_id) == Some(first_offset) {
            return Ok(true);
        }

        let may_hang =
            image.last_lost_tail(&id) > began_in || has_lost_records(noted) || coordinators.have_lost_records;
        let producer = Producer { id: producer_id, epoch: entry.producer_epoch };
        let begin = Position { leader_epoch: began_in.unwrap_or(-1), offset: first_offset };
        if may_hang && !coordinators.will_end(producer, begin, topic, id)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What this node knows of `__transaction_state`.
struct Coordinators<'a> {
    have_lost_records: bool,
    /// The replicas here that are in sync, until they are read. Each has the epoch since which it has surely lost nothing.
    unread: Vec<(&'a Replica<'a>, LeaderEpoch)>,
    /// By transactional id.
    states: HashMap<Arc<str>, Option<Transaction>>,
}

impl<'a> Coordinators<'a> {
    fn of(image: &MetadataImage, assigned: &'a [Assigned<'a>], own_id: BrokerId) -> Self {
        let mut found = Self { have_lost_records: false, unread: Vec::new(), states: HashMap::new() };
        for (id, state) in image.topic(TRANSACTION_STATE_TOPIC).into_iter().flat_map(|topic| topic.partitions_by_id()) {
            let here = assigned.iter().find(|one| one.replica.row.id == id);
            if image.rewound_in(&id).is_some() || here.is_some_and(|here| has_lost_records(&here.noted)) {
                found.have_lost_records = true;
            } else if complete(state).any(|broker| *broker == own_id) {
                let first_epoch = image.doubted_in(&id).unwrap_or(LeaderEpoch::MIN);
                found.unread.extend(here.map(|here| (&here.replica, first_epoch)));
            }
        }
        found
    }

    /// Whether one of them has not finished this producer's transaction in the partition.
    fn will_end(
        &mut self,
        producer: Producer,
        begin: Position,
        topic: &str,
        id: TopicIdPartition,
    ) -> Result<bool, RecordsError> {
        for (replica, first_epoch) in std::mem::take(&mut self.unread) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(replica.store.path()))?;
            replay_since(&runtime, replica, first_epoch, &mut |key, value| {
                self.states.extend(records::read(key, value).ok().flatten());
            })?;
        }

        let is_unfinished = |known: &Transaction| match known.phase {
            Phase::Ongoing => known.producer == producer,
            // The decision may have raised the epoch.
            Phase::Prepared(_) => {
                known.producer.id == producer.id && known.producer.epoch <= producer.epoch.saturating_add(1)
            }
            Phase::Empty | Phase::Complete(_) => false,
        };
        // An older client begins its next transaction with the same epoch.
        let is_this_one =
            |known: &Transaction| known.has(topic, id.partition) && !known.receipts.seen(id).has_ended(begin);
        Ok(self.states.values().flatten().any(|known| is_unfinished(known) && is_this_one(known)))
    }
}
