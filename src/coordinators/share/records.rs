//! The records of `__share_group_state`, in Kafka's formats: a snapshot of a partition's state (key type 0), and an
//! update (1).

use bytes::Bytes;

use super::SharePartitionId;
use super::state::{Fate, ShareState, StateBatch, UNKNOWN, Update};
use crate::coordinator::records::{CoordinatorRecord, FormatError, Reader, Writer};

const KEY_SNAPSHOT: i16 = 0;
const KEY_UPDATE: i16 = 1;
const VALUE_VERSION: i16 = 0;
/// The tagged field with the number of finished records.
const COMPLETE_TAG: u32 = 0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loaded {
    Snapshot(ShareState),
    Update(Update),
    Removed,
}

fn key(kind: i16, id: &SharePartitionId) -> Bytes {
    Writer::new(kind).string(&id.group_id).uuid(&id.topic_id).i32(id.partition).done()
}

pub fn snapshot(id: &SharePartitionId, state: &ShareState) -> CoordinatorRecord {
    let writer = Writer::new(VALUE_VERSION)
        .i32(state.snapshot_epoch)
        .i32(state.state_epoch)
        .i32(state.leader_epoch)
        .i64(state.start_offset)
        .i64(state.created_ms)
        .i64(state.written_ms);
    CoordinatorRecord { key: key(KEY_SNAPSHOT, id), value: Some(end(writer, &state.batches, state.complete)) }
}

pub fn update(id: &SharePartitionId, update: &Update) -> CoordinatorRecord {
    let writer =
        Writer::new(VALUE_VERSION).i32(update.snapshot_epoch).i32(update.leader_epoch).i64(update.start_offset);
    CoordinatorRecord { key: key(KEY_UPDATE, id), value: Some(end(writer, &update.batches, update.complete)) }
}

/// The partition's state is deleted.
pub fn removed(id: &SharePartitionId) -> CoordinatorRecord {
    CoordinatorRecord { key: key(KEY_SNAPSHOT, id), value: None }
}

fn end(mut writer: Writer, batches: &[StateBatch], complete: i32) -> Bytes {
    writer = writer.compact_count(batches.len());
    for batch in batches {
        writer = writer.i64(batch.first_offset).i64(batch.last_offset).i8(batch.fate.code()).i16(batch.delivery_count);
        writer = writer.tagged_fields(&[]);
    }
    let bytes = complete.to_be_bytes();
    let fields: &[(u32, &[u8])] = if complete == UNKNOWN { &[] } else { &[(COMPLETE_TAG, &bytes)] };
    writer.tagged_fields(fields).done()
}

/// Returns `None` for types that this build does not know.
///
/// # Errors
/// An invalid key or value.
pub fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<(SharePartitionId, Loaded)>, FormatError> {
    let mut reader = Reader(key);
    let kind = reader.i16("the kind of a key")?;
    if kind != KEY_SNAPSHOT && kind != KEY_UPDATE {
        return Ok(None);
    }
    let group_id = reader.string("a group's id")?;
    let id =
        SharePartitionId { group_id, topic_id: reader.uuid("a topic's id")?, partition: reader.i32("a partition")? };
    let Some(value) = value else { return Ok(Some((id, Loaded::Removed))) };
    let mut reader = Reader(value);
    let version = reader.i16("the version of a value")?;
    if version != VALUE_VERSION {
        return Err(FormatError::Version { what: "share state", version, latest: VALUE_VERSION });
    }
    let snapshot_epoch = reader.i32("a snapshot epoch")?;
    let loaded = if kind == KEY_SNAPSHOT {
        let mut state = ShareState {
            snapshot_epoch,
            state_epoch: reader.i32("a state epoch")?,
            leader_epoch: reader.i32("a leader epoch")?,
            start_offset: reader.i64("a start offset")?,
            created_ms: reader.i64("the time of creation")?,
            written_ms: reader.i64("the time of writing")?,
            complete: UNKNOWN,
            batches: Vec::new(),
        };
        (state.batches, state.complete) = read_end(reader)?;
        Loaded::Snapshot(state)
    } else {
        let (leader_epoch, start_offset) = (reader.i32("a leader epoch")?, reader.i64("a start offset")?);
        let (batches, complete) = read_end(reader)?;
        Loaded::Update(Update { snapshot_epoch, leader_epoch, start_offset, complete, batches })
    };
    Ok(Some((id, loaded)))
}

fn read_end(mut reader: Reader<'_>) -> Result<(Vec<StateBatch>, i32), FormatError> {
    let mut batches = Vec::new();
    for _ in 0..reader.compact_count("state batches")? {
        let (first_offset, last_offset) = (reader.i64("a first offset")?, reader.i64("a last offset")?);
        let code = reader.i8("a delivery state")?;
        let delivery_count = reader.i16("a delivery count")?;
        reader.tagged_fields(|_, _| ())?;
        // An unknown delivery state. The record is delivered again.
        let fate = Fate::from_code(code).unwrap_or(Fate::Available);
        batches.push(StateBatch { first_offset, last_offset, fate, delivery_count });
    }
    let mut complete = UNKNOWN;
    reader.tagged_fields(|tag, value| {
        if let (COMPLETE_TAG, Ok(bytes)) = (tag, value.try_into()) {
            complete = i32::from_be_bytes(bytes);
        }
    })?;
    Ok((batches, complete))
}
