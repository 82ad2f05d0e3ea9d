//! Removes damaged batches from a log that no broker uses, for `ottla store repair`. Also restores the markers of a mended log.
//!
//! The state rows still know how each transaction ended. But consumers, followers and coordinators learn that from the
//! markers among the records. So each lost marker that somebody needs gets a stand-in ([`super::patch`]).
//!
//! The stand-in for a commit marker may have another offset than the real one. So a truncation can fall between the two.
//! It then keeps a stand-in although the transaction is open again, or removes it although the transaction stays committed.
//! It may also have the offset of another producer's marker, and so be in the way when that one needs a stand-in.

use bytes::Bytes;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use tracing::{info, warn};

use super::partition_log::Unheard;
use super::patch::{PATCH_RUNS, Patch};
use super::reopened::Reopened;
use super::{LogError, PartitionLog};
use crate::protocol::record_batch::BatchHeader;
use crate::store::check::{self, Broken};
use crate::store::{LocalId, LogStore, PartitionRow};

/// Removes what is damaged in these runs, each named by its base offset, and notes that their partitions lack records.
/// Returns how many runs it has replaced.
pub async fn remove_damaged(store: Arc<dyn LogStore>, broken: &[(LocalId, i64)]) -> Result<usize, LogError> {
    // First the notes: after a crash, a partition may seem to lack records that are there, but never the other way round.
    check::note_gaps(&*store, broken).await?;
    let mut replaced = 0;
    for row in store.partitions()? {
        let own = broken.iter().filter(|(local_id, _)| *local_id == row.local_id);
        let listed: HashSet<i64> = own.map(|(_, base_offset)| *base_offset).collect();
        if !listed.is_empty() {
            let log = PartitionLog::open(Arc::clone(&store), &row, Arc::new(Unheard::default()));
            replaced += repair(&log, &listed).await?;
        }
    }
    Ok(replaced)
}

/// The batches that a repair removes from a damaged run although their records are intact.
pub async fn unplaced_batches(
    store: Arc<dyn LogStore>,
    row: &PartitionRow,
    broken: &Broken,
) -> Result<Vec<Bytes>, LogError> {
    let log = PartitionLog::open(store, row, Arc::new(Unheard::default()));
    let offsets = broken.base_offset.max(log.start_offset())..broken.last_offset + 1;
    Ok(log.begin_patch(offsets, 1).await?.unplaced)
}

async fn repair(log: &PartitionLog, listed: &HashSet<i64>) -> Result<usize, LogError> {
    let (mut commits, mut damaged) = (Commits::of(log, log.end_offset())?, Vec::new());
    let mut at = log.start_offset();
    while at < log.end_offset() {
        let patch = log.begin_patch(at..log.end_offset(), PATCH_RUNS).await?;
        check_removable(&patch, listed)?;
        commits.follow(&patch, patch.unknown());
        at = patch.offsets.end;
        if patch.damage.is_some() {
            damaged.push(patch.offsets);
        }
    }
    let (markers, mut replaced) = (commits.lost_markers().producers, 0);
    for offsets in damaged {
        let mut at = offsets.start;
        while at < offsets.end {
            let mut patch = log.begin_patch(at..offsets.end, PATCH_RUNS).await?;
            check_removable(&patch, listed)?;
            for (offset, producer_id) in markers.range(patch.offsets.clone()) {
                patch.put_marker(log, *offset, *producer_id, true)?;
            }
            let (end, runs) = (patch.offsets.end, if patch.damage.is_some() { patch.run_count() } else { 0 });
            // Otherwise the store has moved the runs meanwhile.
            if patch.apply(log).await? {
                (at, replaced) = (end, replaced + runs);
            }
        }
    }
    Ok(replaced)
}

/// Refuses runs that may be intact, and those that have only failed after the check. Nobody has agreed to lose them.
fn check_removable(patch: &Patch, listed: &HashSet<i64>) -> Result<(), LogError> {
    let Some(error) = patch.damage.as_ref().filter(|error| error.failed_run().is_some()) else { return Ok(()) };
    let are_listed = patch.base_offsets().all(|base_offset| listed.contains(&base_offset));
    if are_listed && error.is_damage() { Ok(()) } else { Err(error.clone()) }
}

/// Whether a truncation at `cut` may fall between a stand-in and the offset of its real marker. Then
/// [`remove_false_commits`] and [`restore_commit_markers`] must follow. `reopened` as for the truncation.
pub async fn has_stand_ins_around(log: &PartitionLog, cut: i64, reopened: &[Reopened]) -> Result<bool, LogError> {
    let own = log.ending_transactions(cut).into_iter().map(|(_, first_offset)| first_offset);
    let from_offset = reopened.iter().map(|one| one.ended_at(cut).first_offset).chain(own).fold(cut, i64::min);

    let end_offset = log.end_offset();
    let mut at = from_offset.max(log.start_offset());
    while at < end_offset {
        let patch = log.begin_patch(at..end_offset, PATCH_RUNS).await?;
        if patch.commit_stand_ins().next().is_some() {
            return Ok(true);
        }
        at = patch.offsets.end;
    }
    Ok(false)
}

/// Removes the stand-ins from this offset on that commit a transaction which is open or aborted. Followers and
/// coordinators would believe them. Returns false if the log has changed meanwhile.
pub async fn remove_false_commits(log: &PartitionLog, from_offset: i64) -> Result<bool, LogError> {
    // In this order, because appends may go on.
    let truncations = log.truncations();
    let end_offset = log.end_offset();
    let commits = Commits::of(log, end_offset)?;
    let first_uncommitted = commits.uncommitted.values().flatten().map(|offsets| offsets.start).min();

    let mut at = first_uncommitted.unwrap_or(end_offset).max(from_offset).max(log.start_offset());
    while at < end_offset {
        let mut patch = log.begin_patch(at..end_offset, PATCH_RUNS).await?;
        log.check_untruncated(truncations)?;
        at = patch.offsets.end;

        let is_false = |&(offset, producer_id): &(i64, i64)| {
            // `commits` does not know the transactions of newer appends.
            offset < end_offset && commits.next_uncommitted(producer_id, offset) <= offset
        };
        let offsets: Vec<i64> = patch.commit_stand_ins().filter(is_false).map(|(offset, _)| offset).collect();
        // To apply a damaged patch would give up its lost records.
        if offsets.is_empty() || patch.damage.is_some() {
            continue;
        }

        for offset in &offsets {
            patch.remove_stand_in(log, *offset)?;
        }
        if !patch.apply(log).await? {
            return Ok(false);
        }
        info!(partition = %log.id(), ?offsets, "removed commit markers of a repair, because a truncation has opened their transactions again");
    }
    Ok(true)
}

/// Whether a marker may have been lost from this offset on. The offset of a stand-in counts as free.
pub async fn has_free_offsets(log: &PartitionLog, from_offset: i64) -> Result<bool, LogError> {
    let (mut at, end_offset) = (from_offset.max(log.start_offset()), log.end_offset());
    while at < end_offset {
        let patch = log.begin_patch(at..end_offset, PATCH_RUNS).await?;
        let has_room = !patch.free_offsets(at..end_offset).is_empty() || patch.commit_stand_ins().next().is_some();
        if patch.damage.is_none() && has_room {
            return Ok(true);
        }
        at = patch.offsets.end;
    }
    Ok(false)
}

/// A mended log may have committed records whose marker no other copy has. Gives these a stand-in at a free offset from
/// `mended_from` on. `evicted`: the producers whose committed transaction begins below the local start, and ends above it.
/// Returns false if the log has changed meanwhile.
pub async fn restore_commit_markers(log: &PartitionLog, mended_from: i64, evicted: &[i64]) -> Result<bool, LogError> {
    let truncations = log.truncations();
    let mut markers = find_lost_markers(log, mended_from, evicted, StandIns::Stay).await?;
    // A stand-in that ends damaged records looks needless.
    if !markers.without_room.is_empty() && !markers.has_met_damage {
        let moved = find_lost_markers(log, mended_from, evicted, StandIns::Move).await?;
        if moved.without_room.len() < markers.without_room.len() {
            markers = moved;
        }
    }

    for (offset, producer_id) in markers.producers {
        let mut patch = log.begin_patch(offset..offset + 1, 1).await?;
        // A truncation may have removed the marker. Then the transaction is open again, and the leader may abort it.
        log.check_untruncated(truncations)?;
        patch.put_marker(log, offset, producer_id, true)?;
        if patch.damage.is_some() || !patch.apply(log).await? {
            return Ok(false);
        }
    }

    if !markers.without_room.is_empty() {
        warn!(partition = %log.id(), producer_ids = ?markers.without_room, "committed transactions have no readable marker here, and no offset is free for one. Unless another replica brings the markers, a copy of this log takes these transactions for open or aborted");
    }
    Ok(true)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StandIns {
    Stay,
    /// Their offsets are given out again.
    Move,
}

#[derive(Default)]
struct LostMarkers {
    /// By the offset of the stand-in.
    producers: BTreeMap<i64, i64>,
    /// The producers for which no offset is left.
    without_room: Vec<i64>,
    /// Whether the search has left out a damaged run.
    has_met_damage: bool,
}

/// Changes nothing.
async fn find_lost_markers(
    log: &PartitionLog,
    mended_from: i64,
    evicted: &[i64],
    stand_ins: StandIns,
) -> Result<LostMarkers, LogError> {
    // In this order, because appends may go on.
    let end_offset = log.end_offset();
    let mut commits = Commits::of(log, end_offset)?;
    commits.unended.extend(evicted.iter().map(|producer_id| (*producer_id, log.start_offset())));

    let mut has_met_damage = false;
    let mut at = log.start_offset();
    while at < end_offset {
        let mut patch = log.begin_patch(at..end_offset, PATCH_RUNS).await?;
        // A repair or a later mending deals with runs that are still damaged.
        has_met_damage |= patch.damage.is_some();
        let usable = if patch.damage.is_none() { mended_from..end_offset } else { 0..0 };
        if stand_ins == StandIns::Move {
            let offsets = patch.commit_stand_ins().map(|(offset, _)| offset).filter(|offset| usable.contains(offset));
            for offset in Vec::from_iter(offsets) {
                patch.remove_stand_in(log, offset)?;
            }
        }

        commits.follow(&patch, &patch.free_offsets(usable));
        at = patch.offsets.end;
    }
    Ok(LostMarkers { has_met_damage, ..commits.lost_markers() })
}

/// Finds committed transactions whose marker is lost. No row says where it was. A follower would take their records for a
/// part of the producer's next transaction, which may be aborted, or for one that never ends.
struct Commits {
    /// A run may go on behind it, with transactions that `uncommitted` does not know.
    end_offset: i64,
    /// For each producer, the offsets of its aborted transactions with their markers, and of its open one. In order.
    uncommitted: HashMap<i64, Vec<Range<i64>>>,
    /// The producers with committed records and no marker so far, and the offset after these records.
    unended: HashMap<i64, i64>,
    /// A producer, and the offsets among which it needs a marker.
    wanted: Vec<(i64, Range<i64>)>,
    /// The offsets that a lost marker may have had, in order.
    lost: Vec<Range<i64>>,
}

impl Commits {
    /// A transaction that ends at `end_offset` or later may count as open.
    fn of(log: &PartitionLog, end_offset: i64) -> Result<Self, LogError> {
        // In this order, a transaction that is aborted meanwhile is in at least one of the three.
        let producers = log.producers()?.into_iter();
        let mut open: Vec<_> =
            producers.filter_map(|(id, entry)| Some((id, entry.current_txn_first_offset?))).collect();
        open.extend(log.ending_transactions(end_offset));
        open.sort_unstable();

        let mut uncommitted: HashMap<i64, Vec<Range<i64>>> = HashMap::new();
        for aborted in log.aborted_transactions(&log.place())? {
            uncommitted.entry(aborted.producer_id).or_default().push(aborted.first_offset..aborted.last_offset + 1);
        }
        for (producer_id, first_offset) in open {
            uncommitted.entry(producer_id).or_default().push(first_offset..i64::MAX);
        }
        Ok(Self { end_offset, uncommitted, unended: HashMap::new(), wanted: Vec::new(), lost: Vec::new() })
    }

    /// Takes the next part of the log, and its offsets that a lost marker may have had.
    fn follow(&mut self, patch: &Patch, lost: &[Range<i64>]) {
        for header in patch.batches().map(|batch| &batch.header) {
            // Only its record makes a batch a marker.
            let is_emptied_marker = header.attributes.is_control() && header.record_count == 0;
            let is_wanted = header.last_offset() >= patch.offsets.start && header.base_offset < self.end_offset;
            if header.attributes.is_transactional() && !is_emptied_marker && is_wanted {
                self.take(header);
            }
        }

        if !self.unended.is_empty() || !self.wanted.is_empty() {
            self.lost.extend_from_slice(lost);
        }
    }

    fn take(&mut self, header: &BatchHeader) {
        let producer_id = header.producer_id;
        if let Some(from) = self.unended.remove(&producer_id) {
            let until = self.next_uncommitted(producer_id, from);
            if until <= header.base_offset {
                self.wanted.push((producer_id, from..until));
            }
        }
        let is_committed = self.next_uncommitted(producer_id, header.base_offset) > header.base_offset;
        if is_committed && !header.attributes.is_control() {
            self.unended.insert(producer_id, header.last_offset() + 1);
        }
    }

    /// The first offset of the producer's aborted or open transaction that holds `offset`, or of the next one.
    fn next_uncommitted(&self, producer_id: i64, offset: i64) -> i64 {
        let all = self.uncommitted.get(&producer_id).map_or(&[][..], Vec::as_slice);
        all.get(all.partition_point(|offsets| offsets.end <= offset)).map_or(i64::MAX, |offsets| offsets.start)
    }

    /// Each marker had one of the lost offsets, so there is one for each if those with the least room choose first.
    fn lost_markers(mut self) -> LostMarkers {
        for (producer_id, from) in std::mem::take(&mut self.unended) {
            self.wanted.push((producer_id, from..self.next_uncommitted(producer_id, from)));
        }
        self.wanted.sort_unstable_by_key(|(_, among)| (among.end, among.start));
        let marker_of = |offsets: &Range<i64>| offsets.end - 1;
        let aborts: HashSet<i64> = self.uncommitted.values().flatten().map(marker_of).collect();
        let mut markers = LostMarkers::default();
        for (producer_id, among) in self.wanted {
            let mut offsets = self.lost.iter().flat_map(|lost| lost.start.max(among.start)..lost.end.min(among.end));
            match offsets.find(|offset| !aborts.contains(offset) && !markers.producers.contains_key(offset)) {
                Some(free) => _ = markers.producers.insert(free, producer_id),
                None => markers.without_room.push(producer_id),
            }
        }
        markers
    }
}
