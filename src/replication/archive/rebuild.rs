//! Makes a new chain for an archive that has lost objects, or whose metadata are older than the leader's disk.
//!
//! Intact segments stay. Between them it takes orphans that fit, and uploads what any copy still has. The rest becomes
//! a hole, at which readers get an error. A later rebuild fills that if a replica or an object returns.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use tracing::{debug, warn};

use super::builder::{BLOCK_BYTES, Builder, Built, random_name};
use super::copies::{Copies, Found};
use super::orphans::{
    NEAREST_ANCESTORS, NOT_RESERVED, Orphans, Search, has_same_contents, may_stand_in, note_original,
};
use super::tails::SEGMENT_BYTES;
use super::{ArchiveError, Archiver};
use crate::bucket::Bucket;
use crate::bucket::inventory::{Inventory, Object, unless_lost};
use crate::bucket::segment::{Earlier, Footer, Link, Segment, SegmentName};
use crate::cluster::decide::archives::{ArchiveChange, ArchiveRequest};
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::cluster::metadata::rebuilt_numbers;
use crate::cluster::metadata::record::ConfigResource;
use crate::config::outdated_replica::{OutdatedReplicaPolicy, POLICY};
use crate::replica::Partition;
use crate::types::LeaderEpoch;

/// The footers of so many of the newest segments lead to all others: see [`Link`].
const LINKED_SEGMENTS: usize = 2;

pub(super) struct Rebuild<'a> {
    pub archiver: &'a Archiver,
    pub bucket: &'a Bucket,
    pub partition: &'a Partition,
    pub leader_epoch: LeaderEpoch,
    /// As it was before the rebuild. Only its number follows the commits.
    pub archive: Archive,
    /// Whether the old chain may have values whose tombstones are gone. Then its segments count only as orphans do.
    pub replaces_chain: bool,
    /// What the new chain must cover.
    pub offsets: Range<i64>,
    pub copies: Copies<'a>,
}

/// A segment of the new chain.
#[derive(Clone, Copy, Debug)]
struct Entry {
    segment: Segment,
    is_lost: bool,
    /// Another object had the same records. So a garbage collector may be about to delete this name.
    was_duplicate: bool,
    /// A garbage collector may have decided to delete this name, for any reason.
    needs_copy: bool,
}

impl Entry {
    fn intact(segment: Segment) -> Self {
        Self { segment, is_lost: false, was_duplicate: false, needs_copy: false }
    }

    fn lost(segment: Segment) -> Self {
        Self { is_lost: true, ..Self::intact(segment) }
    }
}

/// What a commit does with the entries that need a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    Kept,
    Replaced,
}

impl Rebuild<'_> {
    /// Returns the offsets of which it has found no copy.
    pub async fn run(mut self, inventory: &Inventory) -> Result<Vec<Range<i64>>, ArchiveError> {
        let orphans = self.find_orphans(inventory).await?;
        self.copies.leave_out_outdated_replicas()?;

        let lost = inventory.lost.iter().map(|segment| Entry::lost(*segment));
        let mut named: Vec<Entry> = inventory.intact.iter().copied().map(Entry::intact).chain(lost).collect();
        named.sort_by_key(|entry| entry.segment.base_offset);
        if self.replaces_chain {
            named.clear();
        }
        let kept_segments = named.iter().filter(|entry| !entry.is_lost).count();

        let mut entries = Vec::new();
        for entry in named {
            self.fill_unnamed(&mut entries, entry.segment.base_offset, &orphans).await?;
            if entry.is_lost {
                self.replace(&mut entries, entry.segment, &orphans).await?;
            } else {
                entries.push(entry);
            }
        }
        let objects_end = self.objects_end();
        self.fill_unnamed(&mut entries, objects_end, &orphans).await?;
        self.fill_unnamed(&mut entries, self.offsets.end, &Orphans::default()).await?;

        let recovered_segments = entries.iter().filter(|entry| !entry.is_lost).count() - kept_segments;
        let holes: Vec<_> = entries.iter().filter(|entry| entry.is_lost).map(|entry| entry.segment.offsets()).collect();
        if let Some(hole) = holes.iter().find(|hole| hole.end > objects_end) {
            // The old chain may have the only intact copy.
            return Err(damaged_replacement(hole.start));
        }
        if recovered_segments > 0 || self.partition.uncopied_end() > 0 || !self.old_chain_works().await? {
            self.take_earlier_copies(&mut entries, inventory).await?;
            for entry in &mut entries {
                entry.needs_copy = self.needs_copy(entry, &orphans);
            }
            let copied = if self.copies_ended_chain(&entries) {
                self.commit(&mut entries, &orphans, Names::Kept).await?;
                self.commit(&mut entries, &orphans, Names::Replaced).await
            } else {
                self.commit(&mut entries, &orphans, Names::Replaced).await?;
                Ok(())
            };

            let partition = self.partition.id().partition;
            let doubted_objects: usize = holes.iter().map(|hole| orphans.doubted_in(hole)).sum();
            warn!(topic = %self.partition.topic(), partition, recovered_segments, holes = holes.len(), doubted_objects, "rebuilt the partition's archive in the bucket");
            if doubted_objects > 0 {
                warn!(topic = %self.partition.topic(), partition, ?holes, "the bucket has objects with these offsets, but they may be of a discarded history, or bring deleted keys back. Put the lost objects back. If that is not enough, move the wrong ones away, and set ottla.outdated.replica.policy=copy for the topic until it is readable");
            }
            copied?;
        } else {
            debug!(topic = %self.partition.topic(), partition = self.partition.id().partition, ?holes, "a rebuild has found nothing new");
        }
        Ok(holes)
    }

    /// The chain has the old names of uncopied objects, so no hole asks for what a failed attempt has copied.
    async fn take_earlier_copies(&self, entries: &mut [Entry], inventory: &Inventory) -> Result<(), ArchiveError> {
        let is_current =
            |name: SegmentName| (name.number, name.leader_epoch) == (self.archive.number, self.leader_epoch);
        let current = inventory.orphans.iter().filter(|object| is_current(object.name));
        let copies: HashMap<i64, Object> = current.map(|object| (object.name.base_offset, *object)).collect();

        let uncopied_end = self.partition.uncopied_end();
        for entry in entries.iter_mut().filter(|one| !one.is_lost && one.segment.base_offset < uncopied_end) {
            let Some(object) = copies.get(&entry.segment.base_offset) else { continue };
            let Some((copy, footer)) = unless_lost(self.bucket.describe(*object).await)? else { continue };

            // The blocks have checksums.
            let original = unless_lost(self.bucket.download_footer(self.partition.id(), &entry.segment).await)?;
            if original.is_some_and(|original| original.blocks == footer.blocks) {
                entry.segment = Segment { max_timestamp_ms: entry.segment.max_timestamp_ms, ..copy };
            }
        }
        Ok(())
    }

    fn needs_copy(&self, entry: &Entry, orphans: &Orphans) -> bool {
        let segment = entry.segment;
        // The garbage collector spares what the quorum may still take. So the copies of a failed attempt count.
        let is_current = (segment.number, segment.leader_epoch) == (self.archive.number, self.leader_epoch);
        let is_uncopied = segment.base_offset < self.partition.uncopied_end();
        let may_be_freed = entry.was_duplicate || is_uncopied || orphans.maybe_freed.contains(&segment.random);
        !entry.is_lost && !is_current && may_be_freed
    }

    /// The garbage collector's next round deletes the objects of an ended chain, and copying them can take hours. So
    /// a first commit must protect them under their old names. It notes them, so that the copying is repeated until it works.
    fn copies_ended_chain(&self, entries: &[Entry]) -> bool {
        let mut unlinked = entries.iter().rev().skip(LINKED_SEGMENTS);
        self.archive.chain.is_none() && unlinked.any(|one| one.needs_copy && one.segment.number < self.archive.number)
    }

    fn check_leader(&self) -> Result<(), ArchiveError> {
        if self.partition.elected_in() != Some(self.leader_epoch) {
            self.partition.check_leader(self.leader_epoch)?;
        }
        Ok(())
    }

    fn replaces_tiered_chain(&self) -> bool {
        self.replaces_chain && self.archive.tiered().is_some()
    }

    /// Objects count only below this offset. Those of an outdated chain may have deleted keys, and the disk has none.
    fn objects_end(&self) -> i64 {
        let local_start = self.partition.log().start_offset();
        if self.replaces_tiered_chain() { self.offsets.end.min(local_start) } else { self.offsets.end }
    }

    fn next_offset(&self, entries: &[Entry]) -> i64 {
        entries.last().map_or(self.offsets.start, |last| last.segment.end_offset)
    }

    /// Whether readers find every segment through the old chain, and uploads can follow it.
    async fn old_chain_works(&self) -> Result<bool, ArchiveError> {
        let Some(chain) = self.archive.tiered().filter(|chain| chain.end_offset() >= self.offsets.end) else {
            return Ok(false);
        };
        let segments = self.bucket.uncached().segments(self.partition.id(), &chain.newest, self.offsets.start).await;
        Ok(unless_lost(segments)?.is_some())
    }

    /// Leaves out those of another history: from before an unclean election, or from a copy of this cluster.
    async fn find_orphans(&mut self, inventory: &Inventory) -> Result<Orphans, ArchiveError> {
        let id = self.partition.id();
        let offsets = self.offsets.clone();
        let config = self.partition.config();
        let log = self.partition.log();
        let purged_end = self.partition.purged_end()?;
        let has_gaps = purged_end > 0 || log.purged_end()? > 0;
        let search = Search {
            bucket: self.bucket,
            id,
            chain: self.archive.chain,
            replaces_chain: self.replaces_chain,
            number: self.archive.number,
            rebuilt_number: rebuilt_numbers::get(&self.archiver.cluster.image(), id),
            inventory,
            offsets,
            evicted_end: log.start_offset(),
            is_vouched_for: is_vouched_for(self.archiver, self.partition),
            was_compacted: config.cleanup_compact || config.was_compacted || has_gaps,
            purged_end: purged_end.min(log.start_offset()),
            evicted_to: log.evicted_to()?,
        };
        let mut orphans = Box::pin(search.run(&mut self.copies)).await?;

        // After the commit nobody would compare it again.
        if let (Some(orphan), Some(replica)) = (orphans.unconfirmed, self.copies.unreached()) {
            return Err(ArchiveError::Waits(format!(
                "only broker {replica} may know whether the object {} is of a discarded history. Start that broker, move the partition away from it, or unregister it",
                orphan.key(id)
            )));
        }

        for segment in orphans.usable.iter_mut().filter(|segment| segment.max_timestamp_ms < 0) {
            segment.max_timestamp_ms = self.archiver.record_time_ms();
        }
        Ok(orphans)
    }

    /// Covers the offsets of a lost segment.
    async fn replace(
        &mut self,
        entries: &mut Vec<Entry>,
        lost: Segment,
        orphans: &Orphans,
    ) -> Result<(), ArchiveError> {
        let usable = &orphans.usable;
        let equal: Vec<Segment> = usable.iter().filter(|orphan| has_same_contents(orphan, &lost)).copied().collect();
        if let Some(orphan) = self.first_intact(equal).await? {
            entries.push(Entry { was_duplicate: true, ..Entry::intact(orphan) });
            return Ok(());
        }

        self.copies.set_objects(usable.iter().filter(|one| may_stand_in(one, &lost)).copied().collect());
        if self.copies.first_copy(self.next_offset(entries)..lost.end_offset).await? == lost.end_offset {
            // It keeps its name, so that people know what to put back.
            entries.push(Entry::lost(lost));
            return Ok(());
        }

        // Some of its blocks may be intact.
        self.copies.set_objects([self.copies.objects(), &[lost]].concat());
        while self.next_offset(entries) < lost.end_offset {
            self.upload_next(entries, lost.end_offset, orphans).await?;
        }
        Ok(())
    }

    /// Covers the offsets up to `end_offset`, for which the old chain names no segment.
    async fn fill_unnamed(
        &mut self,
        entries: &mut Vec<Entry>,
        end_offset: i64,
        orphans: &Orphans,
    ) -> Result<(), ArchiveError> {
        let usable = &orphans.usable;
        while self.next_offset(entries) < end_offset {
            let offset = self.next_offset(entries);
            let holding = usable.iter().filter(|orphan| orphan.offsets().contains(&offset));
            self.copies.set_objects(holding.copied().collect());

            let mut fitting = self.copies.objects().to_vec();
            if self.archive.chain.is_none() || self.replaces_chain {
                // Older uploads may be of a whole log, with values that compaction has deleted since.
                fitting.truncate(1);
            }
            fitting.retain(|one| one.end_offset <= end_offset && (one.base_offset == offset || entries.is_empty()));
            if let Some(orphan) = self.first_intact(fitting).await? {
                entries.push(Entry { was_duplicate: self.copies.objects().len() > 1, ..Entry::intact(orphan) });
                continue;
            }

            let later = usable.iter().map(|orphan| orphan.base_offset).filter(|base_offset| *base_offset > offset);
            let until = later.fold(end_offset, i64::min);
            self.upload_next(entries, until, orphans).await?;
        }
        Ok(())
    }

    /// An orphan may be the very object whose damage began an earlier rebuild.
    async fn first_intact(&self, orphans: Vec<Segment>) -> Result<Option<Segment>, ArchiveError> {
        for orphan in orphans {
            let is_suspect = self.partition.is_suspect(orphan.offsets());
            if !is_suspect || unless_lost(self.bucket.verify(self.partition.id(), &orphan).await)?.is_some() {
                return Ok(Some(orphan));
            }
        }
        Ok(None)
    }

    /// Adds one segment or one hole.
    async fn upload_next(
        &mut self,
        entries: &mut Vec<Entry>,
        end_offset: i64,
        orphans: &Orphans,
    ) -> Result<(), ArchiveError> {
        self.check_leader()?;
        let base_offset = self.next_offset(entries);
        let first_copy = self.copies.first_copy(base_offset..end_offset).await?;
        if first_copy > base_offset {
            entries.push(self.hole(base_offset..first_copy));
            return Ok(());
        }

        let _memory = self.bucket.upload_memory.reserve(SEGMENT_BYTES as usize + BLOCK_BYTES).await;
        let log = self.partition.log();
        let mut builder = Builder::new(log, self.bucket, self.archive.number, self.leader_epoch, base_offset);
        builder.names_open_transactions = true;
        builder.earlier = orphans.earlier(&[]);
        match entries.last().filter(|before| !before.is_lost) {
            Some(before) => builder.take_producers(&before.segment).await?,
            None => builder.take_producers_of_log()?,
        }

        let mut aborted = Vec::new();
        builder.begin();
        while builder.wants_more(end_offset, SEGMENT_BYTES)
            && let Found::Records(chunk) = self.copies.read(builder.end_offset()..end_offset).await?
        {
            builder.add_blocks(chunk.batches)?;
            aborted.extend(chunk.aborted);
        }
        if builder.end_offset() == base_offset {
            // The replica with the copy has stopped answering.
            return Ok(());
        }
        aborted.sort_by_key(|one| (one.last_offset, one.first_offset));
        aborted.dedup_by_key(|one| one.last_offset);

        let Built { segment, footer, parts } =
            builder.seal(aborted, &self.copies.epochs, self.archiver.record_time_ms())?;
        self.bucket.upload(&segment, footer, parts).await?;
        entries.push(Entry::intact(segment));
        Ok(())
    }

    fn hole(&self, offsets: Range<i64>) -> Entry {
        // Retention must not take a hole before it would have taken its records.
        let is_newer = offsets.end > self.archive.end_offset() && self.partition.log().has_evicted();
        let known_ms = self.archive.chain.filter(|_| !is_newer).map(|chain| chain.max_timestamp_ms);
        let segment = Segment {
            number: self.archive.number,
            leader_epoch: self.leader_epoch,
            base_offset: offsets.start,
            end_offset: offsets.end,
            max_timestamp_ms: known_ms.unwrap_or_else(|| self.archiver.record_time_ms()),
            ..Segment::default()
        };
        Entry::lost(segment)
    }

    /// Turns each row of lost segments among the linked ones into one hole. Readers must not follow their footers,
    /// which would name the old chain if somebody put them back.
    fn merge_last_holes(&self, entries: &mut Vec<Entry>) {
        let mut linked = Vec::new();
        while linked.len() < LINKED_SEGMENTS
            && let Some(last) = entries.pop()
        {
            let mut offsets = last.segment.offsets();
            while let Some(before) = entries.pop_if(|before| before.is_lost && last.is_lost) {
                offsets.start = before.segment.base_offset;
            }
            linked.push(if last.is_lost { self.hole(offsets) } else { last });
        }
        entries.extend(linked.into_iter().rev());
    }

    /// Afterwards the entries have the committed segments.
    async fn commit(&mut self, entries: &mut Vec<Entry>, orphans: &Orphans, names: Names) -> Result<(), ArchiveError> {
        self.merge_last_holes(entries);
        let first_linked = entries.len().saturating_sub(LINKED_SEGMENTS);
        let mut segments: Vec<Segment> = Vec::new();
        let mut uncopied_end = 0;
        for entry in entries {
            let bytes_before = segments.last().map_or(0, Segment::bytes_to_end);
            let mut segment = Segment { bytes_before, ..entry.segment };
            if segment.is_hole() {
                segment.random = orphans.reservation(&segment.offsets()).unwrap_or(NOT_RESERVED);
            }
            if !entry.is_lost && segments.len() >= first_linked {
                segment = self.relink(segment, orphans.earlier(&segments)).await?;
            } else if entry.needs_copy && names == Names::Replaced {
                // Readers follow only the linked ones. A whole list in each copy would need quadratic space.
                let mut earlier = orphans.earlier(&segments[segments.len().saturating_sub(NEAREST_ANCESTORS)..]);
                if !entry.was_duplicate {
                    // A duplicate may be of an outdated upload, whose other objects must stay out.
                    note_original(&mut earlier, &segment, self.archive.number);
                }
                segment = self.relink(segment, earlier).await?;
            } else if entry.needs_copy {
                uncopied_end = segment.end_offset;
            }
            entry.segment = segment;
            segments.push(segment);
        }
        invariants(&segments, &self.offsets);

        let (Some(&oldest), Some((&newest, earlier))) = (segments.first(), segments.split_last()) else {
            return Ok(());
        };
        let same_end = self.archive.chain.filter(|chain| chain.end_offset() == newest.end_offset);
        // The garbage collector deletes all objects below the first number, and the one for a hole may have any number.
        let numbers = segments.iter().map(|segment| if segment.is_hole() { 0 } else { segment.number });
        let lowest_number = numbers.fold(newest.number, u64::min);
        let old_number = self.archive.chain.map(|chain| chain.first_number);
        // So the outdated objects go, and no later rebuild takes them, unless the new chain may still need one.
        let first_number = match old_number {
            Some(old_number) if self.replaces_tiered_chain() => old_number.max(lowest_number),
            _ => old_number.unwrap_or(lowest_number),
        };
        let chain = Chain {
            first_number,
            oldest,
            newest: Link { segment: newest, previous: earlier.last().copied() },
            end_epoch: same_end.map_or(self.copies.epochs.epoch_at(newest.end_offset - 1), |chain| chain.end_epoch),
            max_timestamp_ms: segments.iter().map(|segment| segment.max_timestamp_ms).fold(-1, i64::max),
            committed_ms: self.archiver.clock.wall_ms(),
            whole: None,
        };
        let highest_number = segments.iter().map(|segment| segment.number).fold(0, u64::max);
        let purged_end = self.partition.purged_end()?;
        let request = ArchiveRequest {
            id: self.partition.id(),
            leader_epoch: self.leader_epoch,
            start_offset: self.offsets.start,
            change: ArchiveChange::Rebuild { chain: Box::new(chain), highest_number, purged_end, uncopied_end },
        };
        self.archiver.cluster.change_archive(request).await?;
        // Not from the metadata: if anything else has changed the number, a second commit must fail.
        self.archive.number = self.archive.number.max(highest_number).saturating_add(1);
        Ok(())
    }

    /// Copies a segment under a new name, with a footer that names these earlier ones.
    async fn relink(&self, old: Segment, earlier: Earlier) -> Result<Segment, ArchiveError> {
        self.check_leader()?;
        let id = self.partition.id();
        let _memory = self.bucket.upload_memory.reserve(old.object_bytes() as usize).await;
        let download = async {
            let footer = self.bucket.download_footer(id, &old).await?;
            let mut blocks = Vec::new();
            for block in &footer.blocks {
                blocks.push(self.bucket.block(id, &old, block).await?);
            }
            Ok((footer, blocks))
        };
        let Some((footer, blocks)) = unless_lost(download.await)? else {
            self.partition.suspect(old.end_offset - 1);
            return Err(ArchiveError::Waits(format!("the object {} is damaged too", old.key(id))));
        };

        let footer = Footer { earlier, ..footer };
        let mut new =
            Segment { number: self.archive.number, leader_epoch: self.leader_epoch, random: random_name(), ..old };
        let parts = footer.seal(&mut new, blocks)?;
        self.bucket.upload(&new, footer, parts).await?;
        Ok(new)
    }
}

/// The log must replace an outdated chain, and lacks records itself. If it is the only replica, a person must decide.
pub(super) fn damaged_replacement(offset: i64) -> ArchiveError {
    ArchiveError::Waits(format!(
        "the archive may have deleted keys, and the log that must replace it is damaged at or after offset {offset}. If no other replica has these records, set {POLICY} for the topic: copy takes what the archive has of them, though deleted keys may come back, and ignore lets `ottla store repair` give them up"
    ))
}

/// The brokers' default does not count: whoever has set it has not looked at this topic's objects.
pub(super) fn is_vouched_for(archiver: &Archiver, partition: &Partition) -> bool {
    let image = archiver.cluster.image();
    let own = image.configs(&ConfigResource::topic(Arc::clone(partition.topic())));
    own.is_some_and(|configs| configs.contains_key(POLICY))
        && OutdatedReplicaPolicy::of(&partition.config()) == OutdatedReplicaPolicy::Copy
}

/// The garbage collector deletes what a chain leaves out, so every build checks this.
fn invariants(segments: &[Segment], offsets: &Range<i64>) {
    for (one, next) in segments.iter().zip(segments.iter().skip(1)) {
        assert_eq!(one.end_offset, next.base_offset, "{next:?} does not follow {one:?}");
    }
    assert!(segments.first().is_some_and(|first| first.base_offset <= offsets.start), "the start of {offsets:?}");
    assert!(segments.last().is_some_and(|last| last.end_offset >= offsets.end), "the end of {offsets:?}");
}
