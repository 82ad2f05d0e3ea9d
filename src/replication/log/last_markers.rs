//! Where each producer's last transaction marker is. A coordinator that does not know this marker has lost records.
//!
//! A marker with a higher epoch than its records needs no row, because the epoch shows it. A row outlives a truncation:
//! its marker still proves that a decision was made.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::producers::ProducerEntry;
use super::{LogError, PartitionLog};
use crate::store::{StateKind, StateRow};
use crate::types::LeaderEpoch;

/// The producer id follows.
const KEY_PREFIX: &[u8] = b"marker";
/// The key of the row with [`PartitionLog::expired_until_ms`].
const EXPIRED_UNTIL: &[u8] = b"expired-until";

/// A moment in a partition's history. It keeps its order when the log loses its end, because the offsets are used again
/// only in a higher leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub leader_epoch: LeaderEpoch,
    pub offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastMarker {
    pub position: Position,
    pub producer_epoch: i16,
}

impl LastMarker {
    fn encode(self) -> Bytes {
        let mut value = BytesMut::with_capacity(14);
        value.put_i32(self.position.leader_epoch);
        value.put_i64(self.position.offset);
        value.put_i16(self.producer_epoch);
        value.freeze()
    }

    fn decode(mut value: &[u8]) -> Option<Self> {
        let position = Position { leader_epoch: value.try_get_i32().ok()?, offset: value.try_get_i64().ok()? };
        Some(Self { position, producer_epoch: value.try_get_i16().ok()? })
    }
}

fn key(producer_id: i64) -> Bytes {
    [KEY_PREFIX, &producer_id.to_be_bytes()].concat().into()
}

/// `None` deletes the row.
pub(super) fn row(producer_id: i64, marker: Option<LastMarker>) -> StateRow {
    StateRow { kind: StateKind::Partition, key: key(producer_id), value: marker.map(LastMarker::encode) }
}

/// The latest time that a marker of these producers can have, if none is from after `now_ms`.
pub fn markers_until_ms(producers: &[(i64, ProducerEntry)], now_ms: i64) -> Option<i64> {
    // The timestamp of an open transaction is the client's, which can be anything.
    let until_ms = |entry: &ProducerEntry| match entry.current_txn_first_offset {
        Some(_) => now_ms,
        None => entry.last_timestamp_ms.min(now_ms),
    };
    let with_marker = producers.iter().filter(|(_, entry)| entry.coordinator_epoch >= 0);
    with_marker.map(|(_, entry)| until_ms(entry)).max()
}

impl PartitionLog {
    /// The row that raises [`Self::expired_until_ms`], if it is lower.
    pub(super) fn expired_until_row(&self, until_ms: Option<i64>) -> Result<Option<StateRow>, LogError> {
        let is_later = until_ms.is_some() && until_ms > self.expired_until_ms()?;
        let value = until_ms.map(|until_ms| Bytes::copy_from_slice(&until_ms.to_be_bytes()));
        Ok(is_later.then(|| StateRow { kind: StateKind::Partition, key: Bytes::from_static(EXPIRED_UNTIL), value }))
    }

    /// The time of the newest marker whose producer the log has forgotten, or that it has never copied. Blocks for an index read.
    pub fn expired_until_ms(&self) -> Result<Option<i64>, LogError> {
        let place = self.place();
        let rows = place.store.state_from(place.local_id, StateKind::Partition, EXPIRED_UNTIL, 1)?;
        let found = rows.first().filter(|(key, _)| key == EXPIRED_UNTIL);
        Ok(found.map(|(_, value)| value.as_ref().try_into().map_or(i64::MAX, i64::from_be_bytes)))
    }

    /// Blocks for an index read.
    pub fn last_marker(&self, producer_id: i64) -> Result<Option<LastMarker>, LogError> {
        let place = self.place();
        let wanted = key(producer_id);
        let rows = place.store.state_from(place.local_id, StateKind::Partition, &wanted, 1)?;
        let Some((_, value)) = rows.first().filter(|(key, _)| *key == wanted) else { return Ok(None) };

        LastMarker::decode(value)
            .map(Some)
            .ok_or(LogError::DamagedState { id: self.id(), what: "a transaction marker" })
    }

    /// `None` if the log does not know the leader epoch of this offset any more.
    pub fn position_at(&self, offset: i64) -> Result<Option<Position>, LogError> {
        Ok(self.epoch_at(offset)?.map(|leader_epoch| Position { leader_epoch, offset }))
    }
}
