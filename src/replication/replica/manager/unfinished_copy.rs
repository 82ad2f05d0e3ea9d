//! People move replicas away from failing disks. So the unfinished copy of a move can be the last one of its records.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use tracing::error;

use super::strays;
use crate::log::partition_log::FutureLog;
use crate::log::read::ReadRange;
use crate::log::{LogError, PartitionLog};
use crate::protocol::record_batch::Batches;
use crate::replica::{Partition, rows, truncated};
use crate::store::{Durability, Health, Write};
use crate::types::limits::RUN_TARGET_BYTES;

/// The last offset and the checksum of each batch that has records.
type Checksums = BTreeSet<(i64, u32)>;

/// Keeps a restart from continuing the move, and lets a person give the copy up.
pub(super) fn mark_as_ended(future: &FutureLog) {
    let local_id = future.local_id();
    let ended = Write::State { local_id, state: vec![rows::row(rows::MOVE_ENDED, Some(1))] };
    // If this fails, the next start continues the move, which loses nothing.
    let _ =
        future.store().submit_all(vec![ended, strays::mark_as_kept(local_id)], Durability::Written, Box::new(|_| {}));
}

/// May block for an index read.
pub(super) fn has_ended(future: &FutureLog) -> bool {
    rows::read(&**future.store(), future.local_id()).is_ok_and(|rows| rows.number(rows::MOVE_ENDED).is_some())
}

/// So that the next start knows that the broker has begun this move by itself.
pub(super) fn mark_as_unasked(future: &FutureLog, balanced_bytes: u64) {
    let state = vec![rows::row(rows::MOVE_UNASKED, Some(balanced_bytes.cast_signed()))];
    // If this fails, so does the copy.
    let _ = future.store().submit(
        Write::State { local_id: future.local_id(), state },
        Durability::Written,
        Box::new(|_| {}),
    );
}

/// What [`mark_as_unasked`] has stored. May block for an index read.
pub(super) fn balanced_bytes(future: &FutureLog) -> Option<u64> {
    let rows = rows::read(&**future.store(), future.local_id()).ok()?;
    rows.number(rows::MOVE_UNASKED).map(i64::cast_unsigned)
}

/// Deletes the copy as soon as that loses nothing.
pub(super) async fn discard(partition: &Partition, future: &FutureLog) {
    // Compaction waits for the first attempt, because the records that it removes would count as lost.
    if try_to_save(partition, future).await.is_err() {
        future.release_log();
        save_last_records(partition, future).await;
    }
    future.discard();
}

/// Saves the records of the copy that the partition's log has lost, unless another replica has them. Waits for room.
pub(super) async fn save_last_records(partition: &Partition, future: &FutureLog) {
    while let Err(error) = try_to_save(partition, future).await {
        let id = partition.id();
        error!(topic = %partition.topic(), topic_id = %id.topic_id, partition = id.partition, log_dir = %future.store().path().display(), %error, "cannot save records that only the unfinished copy of a move has, so the copy stays. Free some space. To give them up, cancel the move, stop the broker, and run `ottla store strays --remove --topic-id ID --partition N`");
        tokio::time::sleep(truncated::RETRY_AFTER).await;
    }
}

async fn try_to_save(partition: &Partition, future: &FutureLog) -> io::Result<()> {
    let source = partition.log();
    let copy = future.as_log();
    let offsets = copy.start_offset().max(source.start_offset())..copy.end_offset();
    // After an unclean election, the whole ISR may lack records. So may the ISR from before this start.
    let is_replicated =
        partition.leadership().in_sync > 1 && partition.is_registered() && !partition.was_rewound_after(0);
    // A store that has failed deletes nothing.
    if offsets.is_empty() || partition.is_gone() || is_replicated || has_failed(&copy) {
        return Ok(());
    }

    // Reads of a failed disk prove nothing: they may come from the page cache.
    let lost = if has_failed(source) { Some(offsets) } else { lost_offsets(source, &copy, offsets).await };
    // Its topic may have been deleted meanwhile.
    match lost.filter(|_| !partition.is_gone()) {
        Some(lost) => truncated::save_copy(partition, &copy, lost).await,
        None => Ok(()),
    }
}

fn has_failed(log: &PartitionLog) -> bool {
    matches!(log.place().store.health(), Health::ReadOnly { .. })
}

/// One range with all batches of the copy that cannot be read from the source.
async fn lost_offsets(source: &PartitionLog, copy: &PartitionLog, mut left: Range<i64>) -> Option<Range<i64>> {
    let mut lost: Option<Range<i64>> = None;
    while !left.is_empty() {
        let (end_offset, is_shared) = match read_some(copy, left.clone()).await {
            Ok((end_offset, batches)) => (end_offset, has_all(source, left.start..end_offset, batches).await),
            Err(_) => (left.end, false),
        };
        if !is_shared {
            lost.get_or_insert(left.clone()).end = end_offset;
        }
        left.start = end_offset;
    }
    lost
}

async fn has_all(log: &PartitionLog, mut left: Range<i64>, mut wanted: Checksums) -> bool {
    left = left.start.max(log.start_offset())..left.end.min(log.end_offset());
    while !left.is_empty()
        && let Ok((end_offset, found)) = read_some(log, left.clone()).await
    {
        wanted.retain(|batch| !found.contains(batch));
        left.start = end_offset;
    }

    // Retention goes on meanwhile.
    wanted.iter().all(|(last_offset, _)| *last_offset < log.start_offset())
}

/// The first batches of these offsets, and where the next read begins.
async fn read_some(log: &PartitionLog, offsets: Range<i64>) -> Result<(i64, Checksums), LogError> {
    let range = ReadRange {
        from_offset: offsets.start,
        end_offset: offsets.end,
        max_bytes: RUN_TARGET_BYTES,
        at_least_one: true,
        most_bytes: usize::MAX,
    };
    let records = log.read_once(&range).await?;

    let mut checksums = Checksums::new();
    for piece in &records.pieces {
        for batch in Batches::new(piece) {
            let header = batch?.header;
            if header.record_count > 0 {
                checksums.insert((header.last_offset(), header.crc));
            }
        }
    }

    let end_offset = if records.end_offset > offsets.start { records.end_offset } else { offsets.end };
    Ok((end_offset, checksums))
}
