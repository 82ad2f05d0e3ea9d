//! Numbers that the store keeps for a whole partition, by name.

use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::log::epochs::Epochs;
use crate::log::partition_log::{Standing, evicted_in};
use crate::store::{LocalId, LogStore, PartitionRow, StateKind, StateRow, StoreError};
use crate::types::{BrokerId, LeaderEpoch};

/// The metadata offset at which the partition was created.
pub const CREATED_AT: &[u8] = b"created-at";
/// When the partition was adopted from Kafka, in milliseconds since 1970.
pub const ADOPTED_AT: &[u8] = b"adopted-at";
/// When the partition was set aside, in milliseconds since 1970.
pub const STRAY_SINCE: &[u8] = b"stray-since";
/// Set on a partition that was set aside although its topic may never have been deleted. It is never removed.
/// 2 if a restore of the metadata was the reason, otherwise 1.
pub const STRAY_KEPT: &[u8] = b"stray-kept";
/// Set beside these on an unused copy of a replica. A person must name its topic to remove it.
pub const SECOND_COPY: &[u8] = b"second-copy";
/// 1 if a stray may have records that its partition lacks, and 0 if not. Without a 0, a person must name its topic too:
/// 0.2.0 writes no such row.
pub const LAST_COPY: &[u8] = b"last-copy";
/// Set on a stray while the leader's log lacks its end (`manager/strays/lost_ends.rs`).
pub const LEADER_LACKS_END: &[u8] = b"leader-lacks-end";
/// Set on a stray with records that their intact object lacks (`manager/strays/holes.rs`).
pub const UNARCHIVED: &[u8] = b"unarchived";
/// Set on the unfinished copy of a move that has ended. No start continues that move.
pub const MOVE_ENDED: &[u8] = b"move-ended";
/// Set on the copy of a move that no person has asked for. The number is its size that keeps to the balancer's rate.
pub const MOVE_UNASKED: &[u8] = b"move-unasked";
/// An epoch after the partition's last lost tail whose leader had all records of this log.
pub const MATCHED_EPOCH: &[u8] = b"matched-epoch";
/// The high watermark at the last append or checkpoint, of a partition with several replicas.
pub const HIGH_WATERMARK: &[u8] = crate::log::saved_runs::HIGH_WATERMARK;
/// The first offset that may be missing within the log, because `ottla store repair` has removed records. The replica copies them from another one.
pub const GAP: &[u8] = crate::store::check::GAP;
/// Set beside it if the rows of aborted transactions were lost with the records. Those may have begun before the gap.
pub const LACKS_ABORTS: &[u8] = b"lacks-aborts";
/// Set beside it if the gap begins below Kafka's first segment: where the log started there (`mender/adopted_start.rs`).
pub const ADOPTED_START: &[u8] = b"adopted-start";
/// Replaces [`GAP`] for the holes that no replica could fill, and says who was asked (`partition/given_up.rs`).
pub const GIVEN_UP: &[u8] = b"given-up";
/// Holes that came from the leader, until they are part of [`GIVEN_UP`]. Their description follows in the key, so that
/// the fetcher and the mender never overwrite each other's rows.
pub const COPIED_HOLES: &[u8] = b"copied-holes";
/// A replica has given records for the holes of this compacted log. Its broker id follows.
const FILLED_BY: &[u8] = b"filled-by";
/// The first damaged offset, until the log is mended. The next start searches the log from there.
pub const AWAITED_FROM: &[u8] = b"awaited-from";
/// Damaged records that no replica had, and who was asked, in the form of [`GIVEN_UP`] (`partition/awaited.rs`).
pub const LOST_RECORDS: &[u8] = b"lost-records";
/// Set if the log may have been longer before the repair.
pub const LOST_END: &[u8] = crate::store::check::LOST_END;
/// Replaces [`GAP`] in `__transaction_state` if no other replica could fill it: records below this offset may be lost for good.
pub const LOST_BELOW: &[u8] = b"lost-below";
/// In `__consumer_offsets`: records are lost for good, and no coordinator has marked that (`partition/lost_commits.rs`).
pub const UNMARKED_LOSS: &[u8] = b"unmarked-loss";
/// In the only replica of `__transaction_state`: each decision below this offset has all its markers.
pub const SETTLED_BELOW: &[u8] = b"settled-below";
/// Set there for good once the log has lost its end while other logs have kept theirs.
pub const LOST_DECISIONS: &[u8] = b"lost-decisions";
/// The first offset of a hanging transaction whose outcome nobody knew. Its producer id follows.
const DOUBTED_TRANSACTION: &[u8] = b"doubted-transaction";
/// From here on, a compacted log has taken old values from its archive, and may not have all their tombstones yet.
pub const FOLLOWS_ARCHIVE: &[u8] = b"follows-archive";
/// Set beside it: the first number of the chain that has these tombstones.
pub const FOLLOWED_CHAIN: &[u8] = b"followed-chain";
/// As [`FOLLOWS_ARCHIVE`], for old values from another replica. Its broker id follows.
const FOLLOWS_REPLICA: &[u8] = b"follows-replica";
/// In the place of that id, for a refill. It needs no certain replica until one has given it values.
pub const WHOEVER_LEADS: BrokerId = -1;
/// Set while a compacted log copies back the values that it had removed in favour of truncated records.
pub const REFILLS: &[u8] = b"refills";
/// From here on, a compacted or repaired log was mended, and may lack commit markers. A truncation among
/// stand-ins sets it too.
pub const LACKS_MARKERS: &[u8] = b"lacks-markers";
/// Below this offset, a compacted log may have values whose tombstones it has lost (`mender/deleted_values.rs`).
pub const LACKS_TOMBSTONES: &[u8] = b"lacks-tombstones";
/// Set beside it once the log has taken over the compaction of one other replica.
pub const COMPARED_ONCE: &[u8] = b"compared-once";
/// The object with an offset may be lost (`partition/eviction.rs`). The offset follows.
const SUSPECT: &[u8] = b"suspect";
/// The round of the last claim of the bucket that this replica has handled (`partition/eviction.rs`).
pub const HANDLED_CLAIM: &[u8] = b"handled-claim";
/// Records without a timestamp below this offset are older than [`UNTIMED_SEEN_AT`] (`partition/retention.rs`).
pub const UNTIMED_END: &[u8] = b"untimed-end";
/// Set beside it, in milliseconds since 1970.
pub const UNTIMED_SEEN_AT: &[u8] = b"untimed-seen-at";
/// Set beside it: the leader epoch of the last of these records.
pub const UNTIMED_EPOCH: &[u8] = b"untimed-epoch";

/// `None` deletes the row.
pub fn row(name: &'static [u8], number: Option<i64>) -> StateRow {
    let value = number.map(|number| Bytes::copy_from_slice(&number.to_be_bytes()));
    StateRow { kind: StateKind::Partition, key: Bytes::from_static(name), value }
}

/// One of several rows with this name. `None` deletes it.
pub fn with_suffix(name: &'static [u8], suffix: &[u8], number: Option<i64>) -> StateRow {
    StateRow { key: [name, suffix].concat().into(), ..row(name, number) }
}

/// `None` deletes the row.
pub fn follows_replica(broker: BrokerId, from_offset: Option<i64>) -> StateRow {
    with_suffix(FOLLOWS_REPLICA, &broker.to_be_bytes(), from_offset)
}

pub fn filled_by(broker: BrokerId) -> StateRow {
    with_suffix(FILLED_BY, &broker.to_be_bytes(), Some(1))
}

pub fn suspect(offset: i64, is_suspect: bool) -> StateRow {
    with_suffix(SUSPECT, &offset.to_be_bytes(), is_suspect.then_some(1))
}

pub fn doubted_transaction(producer_id: i64, first_offset: i64) -> StateRow {
    with_suffix(DOUBTED_TRANSACTION, &producer_id.to_be_bytes(), Some(first_offset))
}

pub struct Rows(Vec<(Bytes, Bytes)>);

/// Reads the index, so it may block.
pub fn read(store: &dyn LogStore, local_id: LocalId) -> Result<Rows, StoreError> {
    store.state(local_id, StateKind::Partition).map(Rows)
}

/// The last epoch whose leader is known to have had all records of a stored log.
pub fn matched_epoch(store: &dyn LogStore, local_id: LocalId) -> Result<Option<LeaderEpoch>, StoreError> {
    let epochs = Epochs::from_rows(&store.state(local_id, StateKind::LeaderEpoch)?);
    let written_in = epochs.and_then(|epochs| epochs.latest()).map(|latest| latest.epoch);
    let noted = read(store, local_id)?.number(MATCHED_EPOCH).and_then(|epoch| epoch.try_into().ok());
    Ok(written_in.max(noted))
}

/// What a replica must know before it is served. The start reads it, because only the start can fail: no guess is safe.
#[derive(Clone, Default)]
pub struct StoredOffsets {
    pub high_watermark: Option<i64>,
    pub evicted: Option<Range<i64>>,
    pub suspects: Vec<i64>,
    pub handled_claim: Option<i64>,
}

impl Rows {
    pub fn standing(&self) -> Standing {
        Standing::of(&self.0)
    }

    pub fn filled_by(&self) -> BTreeSet<BrokerId> {
        self.suffixes(FILLED_BY).flat_map(<[u8; 4]>::try_from).map(BrokerId::from_be_bytes).collect()
    }

    /// What [`doubted_transaction`] has stored.
    pub fn doubted_transaction(&self, producer_id: i64) -> Option<i64> {
        self.number(&[DOUBTED_TRANSACTION, &producer_id.to_be_bytes()].concat())
    }

    pub fn offsets(&self) -> StoredOffsets {
        let suspects = self.suffixes(SUSPECT).flat_map(<[u8; 8]>::try_from).map(i64::from_be_bytes).collect();
        StoredOffsets {
            high_watermark: self.number(HIGH_WATERMARK),
            evicted: evicted_in(&self.0),
            suspects,
            handled_claim: self.number(HANDLED_CLAIM),
        }
    }

    /// What [`follows_replica`] has stored.
    pub fn followed_replicas(&self) -> impl Iterator<Item = (BrokerId, i64)> {
        self.0.iter().filter_map(|(key, _)| {
            let broker = BrokerId::from_be_bytes(key.strip_prefix(FOLLOWS_REPLICA)?.try_into().ok()?);
            Some((broker, self.number(key)?))
        })
    }

    /// What [`with_suffix`] has stored.
    pub fn suffixes(&self, name: &'static [u8]) -> impl Iterator<Item = &[u8]> {
        self.0.iter().filter_map(move |(key, _)| key.strip_prefix(name))
    }

    pub fn number(&self, name: &[u8]) -> Option<i64> {
        self.bytes(name)?.try_into().ok().map(i64::from_be_bytes)
    }

    pub fn bytes(&self, name: &[u8]) -> Option<&[u8]> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_ref())
    }
}

/// Of a partition's copies in the log directories of one broker, the highest one is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyRank {
    /// A copy that has moved has the row of the first one.
    created_at: Option<i64>,
    /// After a crash at the end of a move, the old copy goes on if the directory of the new one is away.
    latest_epoch: Option<LeaderEpoch>,
    /// It can also go on within one epoch.
    end_offset: i64,
    standing: Standing,
}

impl CopyRank {
    /// Whether a completed move has made `other` from this copy.
    pub fn has_moved_to(self, other: Self) -> bool {
        self.created_at == other.created_at && self.standing < other.standing
    }
}

/// Reads the index, so it may block.
pub fn rank_of_copy(store: &dyn LogStore, row: &PartitionRow, standing: Standing) -> Result<CopyRank, StoreError> {
    let created_at = read(store, row.local_id)?.number(CREATED_AT);
    let epochs = Epochs::from_rows(&store.state(row.local_id, StateKind::LeaderEpoch)?);
    let latest_epoch = epochs.and_then(|epochs| epochs.latest()).map(|latest| latest.epoch);
    Ok(CopyRank { created_at, latest_epoch, end_offset: row.log_end_offset, standing })
}
