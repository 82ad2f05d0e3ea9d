//! Saves a run that the background scrub could not read from the device, while it still has a copy.

use super::Partition;
use crate::log::LogError;
use crate::store::{Reserve, RunInfo};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// The page cache had it, and it is on the disk again. That lasts after `LogStore::sync_replacements`.
    Rewritten,
    /// The page cache has it, but a compaction, an upload, a move or a full disk is in the way.
    Postponed,
    /// The mender asks the other replicas and the bucket for it, and logs the result.
    Mending,
    NoOtherCopy,
    Deleted,
}

/// # Errors
/// The log cannot be read or written now.
pub async fn save(partition: &Partition, run: &RunInfo) -> Result<Verdict, LogError> {
    let log = partition.log();
    let unchanged = log.keep_content();
    let live = run.base_offset.max(log.start_offset())..log.end_offset().min(run.last_offset + 1);
    if live.is_empty() {
        return Ok(Verdict::Deleted);
    }

    let patch = log.begin_patch(live.clone(), 1).await?;
    if let Some(error) = &patch.damage {
        partition.scrub_failed(error, patch.offsets.end);
        let may_have_copy = partition.has_other_copy(live.start) && !partition.is_lost(live.start);
        return Ok(if may_have_copy { Verdict::Mending } else { Verdict::NoOtherCopy });
    }
    if patch.run_count() == 0 {
        return Ok(Verdict::Deleted);
    }

    let has_room = log.place().store.reserve_after(run.length_bytes) == Reserve::Enough;
    let is_rewritten = unchanged.is_some() && has_room && patch.rewrite(log).await?;
    Ok(if is_rewritten { Verdict::Rewritten } else { Verdict::Postponed })
}
