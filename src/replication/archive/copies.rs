//! Reads a partition's stable records from wherever a copy is: this disk, the disks of other replicas, or objects.

use bytes::Bytes;
use std::ops::Range;
use tracing::error;

use super::builder::BLOCK_BYTES;
use super::marker_search::{MarkerSearch, UnstableRange};
use super::peers::{Offered, Peers, Reply};
use super::{ArchiveError, Archiver};
use crate::bucket::inventory::unless_lost;
use crate::bucket::segment::Segment;
use crate::cluster::metadata::purged_ends;
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::LogError;
use crate::log::epochs::Epochs;
use crate::log::read::ReadRange;
use crate::log::transactions::AbortedTransaction;
use crate::protocol::record_batch::{BatchHeader, Batches, NO_TIMESTAMP, empty_batch};
use crate::replica::Partition;
use crate::types::BrokerId;

pub(super) struct Copies<'a> {
    archiver: &'a Archiver,
    partition: &'a Partition,
    peers: Peers<'a>,
    /// The partition's leader epochs, as far as they are known. They tell committed batches from those of a deposed leader.
    pub epochs: Epochs,
    /// Objects with records of this partition. They may be damaged.
    objects: Vec<Segment>,
    /// Below this offset, only replicas count that are compacted up to it.
    purged_end: i64,
    /// The last one. Each chunk of a replica's unstable records needs the same.
    search: Option<MarkerSearch>,
    /// Why a run on this disk was passed over that may be intact.
    unreadable: Option<LogError>,
}

/// Adjacent batches.
pub(super) struct Chunk {
    pub batches: Bytes,
    pub end_offset: i64,
    /// The aborted transactions that touch them.
    pub aborted: Vec<AbortedTransaction>,
}

pub(super) enum Found {
    Records(Chunk),
    /// There is no copy of the records below this offset.
    NothingBelow(i64),
}

const NOTHING: Found = Found::NothingBelow(i64::MAX);

/// How far the batches of one source can be believed.
#[derive(Clone, Copy)]
struct Trust {
    /// It knows below this offset which records are committed, and which are aborted.
    stable_end: i64,
    /// Whether it may have the records of a deposed leader.
    may_diverge: bool,
    /// Whether offsets without a batch may be damage. Otherwise compaction has removed their records.
    is_partial: bool,
}

/// A replica that has fallen behind ends within open transactions. The copy of the next record tells how they have ended.
struct Outcomes {
    stable_end: i64,
    /// Those whose markers the replica lacks.
    aborted: Vec<AbortedTransaction>,
}

impl Outcomes {
    /// Completes a replica's own list, for its records below `end_offset`.
    fn added_to(self, mut own: Vec<AbortedTransaction>, end_offset: i64) -> Vec<AbortedTransaction> {
        own.retain(|one| self.aborted.iter().all(|other| other.first_offset != one.first_offset));
        own.extend(self.aborted.into_iter().filter(|one| one.first_offset < end_offset));
        own
    }
}

#[derive(Clone, Copy)]
enum Source {
    Disk,
    Peer(BrokerId),
    Object(Segment),
}

impl<'a> Copies<'a> {
    pub fn new(archiver: &'a Archiver, partition: &'a Partition, epochs: Epochs) -> Self {
        Self {
            archiver,
            partition,
            peers: Peers::new(archiver, partition.id()),
            epochs,
            objects: Vec::new(),
            purged_end: 0,
            search: None,
            unreadable: None,
        }
    }

    pub fn objects(&self) -> &[Segment] {
        &self.objects
    }

    pub fn set_objects(&mut self, objects: Vec<Segment>) {
        // These may have the markers that it has missed.
        self.search.take_if(|search| search.has_skipped && objects != self.objects);
        self.objects = objects;
    }

    /// Call it before you store what you read. A replica from a backup may have values whose tombstones are gone from
    /// the archive. That may be this replica. It still counts as a copy elsewhere, so that it keeps its records.
    pub fn leave_out_outdated_replicas(&mut self) -> Result<(), ArchiveError> {
        if OutdatedReplicaPolicy::of(&self.partition.config()) != OutdatedReplicaPolicy::Copy {
            let of_chain = purged_ends::get(&self.archiver.cluster.image(), self.partition.id());
            self.purged_end = self.partition.purged_end()?.max(of_chain);
        }
        Ok(())
    }

    /// The first of these offsets, and some after it.
    pub async fn read(&mut self, offsets: Range<i64>) -> Result<Found, ArchiveError> {
        let later = self.objects.iter().map(|object| object.base_offset).filter(|base| *base > offsets.start);
        let mut next = later.fold(offsets.end, i64::min);
        let mut outdated = None;
        for source in self.sources_of(offsets.start) {
            let outdated_id = if offsets.start < self.purged_end { self.id_if_outdated(source).await? } else { None };
            let found = match source {
                Source::Disk => self.read_disk(offsets.clone()).await?,
                Source::Peer(peer) => self.read_peer(peer, offsets.clone()).await?,
                Source::Object(segment) => self.read_object(&segment, offsets.clone()).await?,
            };
            match found {
                Found::Records(_) if outdated_id.is_some() => {
                    outdated = outdated_id;
                    next = next.min(self.purged_end);
                }
                Found::Records(_) => return Ok(found),
                Found::NothingBelow(offset) => next = next.min(offset.max(offsets.start + 1)),
            }
        }

        if let Some(source) = outdated
            && self.partition.note_declined()
        {
            error!(topic = %self.partition.topic(), partition = self.partition.id().partition, offset = offsets.start, source, "only a replica that has compacted less has these records, and deleted keys could come back with them. Put the lost object back, or take them with ottla.outdated.replica.policy=copy. That is safe if no key was ever deleted");
        }
        Ok(Found::NothingBelow(next))
    }

    /// Where this offset may be, in the order in which they are asked.
    fn sources_of(&self, offset: i64) -> Vec<Source> {
        let mut sources = vec![Source::Disk];
        sources.extend(self.peers.ids.iter().copied().map(Source::Peer));
        let holding = self.objects.iter().filter(|object| object.offsets().contains(&offset));
        sources.extend(holding.copied().map(Source::Object));
        sources
    }

    /// The source's broker, if that has not compacted up to the purged end.
    async fn id_if_outdated(&mut self, source: Source) -> Result<Option<BrokerId>, ArchiveError> {
        let own_id = self.archiver.replicas.broker_id();
        Ok(match source {
            Source::Disk => (!self.partition.is_compacted_beyond(self.purged_end - 1)?).then_some(own_id),
            Source::Peer(peer) => (!self.peers.is_compacted(peer, self.purged_end).await).then_some(peer),
            Source::Object(_) => None,
        })
    }

    /// The first of these offsets that has a copy, or their end.
    pub async fn first_copy(&mut self, mut offsets: Range<i64>) -> Result<i64, ArchiveError> {
        while !offsets.is_empty()
            && let Found::NothingBelow(next) = self.read(offsets.clone()).await?
        {
            offsets.start = next;
        }
        Ok(offsets.start)
    }

    /// Call it before the log is dropped because no copy was found. Fails if this disk may still have one.
    pub fn check_disk_was_read(&self) -> Result<(), LogError> {
        self.unreadable.clone().map_or(Ok(()), Err)
    }

    /// A replica that has not answered.
    pub fn unreached(&self) -> Option<BrokerId> {
        self.peers.unreached
    }

    async fn read_disk(&mut self, offsets: Range<i64>) -> Result<Found, ArchiveError> {
        let log = self.partition.log();
        if offsets.start < log.start_offset() {
            return Ok(Found::NothingBelow(log.start_offset()));
        }
        let from_offset = offsets.start;
        let end_offset = offsets.end.min(log.end_offset());
        if from_offset >= end_offset {
            return Ok(NOTHING);
        }

        let high_watermark = self.partition.committed_end();
        let last_stable_offset = log.last_stable_offset(high_watermark)?;
        let unstable = UnstableRange { local_start: log.start_offset(), last_stable_offset, high_watermark };
        let outcomes = self.outcomes(unstable, end_offset).await?;
        let mut found = self.select_on_disk(from_offset..end_offset, outcomes.stable_end).await?;
        if let Found::Records(chunk) = &mut found {
            chunk.aborted = outcomes.added_to(log.aborted_in_read(from_offset, chunk.end_offset)?, chunk.end_offset);
        }
        Ok(found)
    }

    /// Without the aborted transactions.
    async fn select_on_disk(&mut self, offsets: Range<i64>, stable_end: i64) -> Result<Found, ArchiveError> {
        let (from_offset, end_offset) = (offsets.start, offsets.end);
        let trust = Trust {
            stable_end,
            may_diverge: self.partition.check_leader(-1).is_err(),
            is_partial: self.partition.gap().is_some(),
        };
        let range =
            ReadRange { from_offset, end_offset, max_bytes: BLOCK_BYTES, at_least_one: true, most_bytes: usize::MAX };
        let records = match self.partition.log().read_once(&range).await {
            Ok(records) => records,
            Err(error) => {
                self.partition.read_failed(&error);
                let Some(run) = error.failed_run() else { return Err(error.into()) };
                if !error.is_damage() {
                    self.unreadable = Some(error);
                }
                return Ok(Found::NothingBelow(run.last_offset + 1));
            }
        };
        Ok(select(&records.pieces.concat().into(), offsets, trust, &self.epochs))
    }

    async fn read_peer(&mut self, peer: BrokerId, offsets: Range<i64>) -> Result<Found, ArchiveError> {
        let offered = match self.peers.read(peer, offsets.start).await {
            Reply::Has(offered) => offered,
            Reply::StartsAt(offset) => return Ok(Found::NothingBelow(offset)),
            Reply::Lacks | Reply::Silent => return Ok(NOTHING),
        };

        let Offered { log_start_offset: local_start, last_stable_offset, high_watermark, .. } = offered;
        let outcomes =
            self.outcomes(UnstableRange { local_start, last_stable_offset, high_watermark }, offsets.end).await?;
        Ok(match select(&offered.batches, offsets, Trust::of_peer(&offered, outcomes.stable_end), &self.epochs) {
            Found::Records(chunk) => match self.peers.aborted(peer, offered, chunk.end_offset).await {
                Some(own) => Found::Records(Chunk { aborted: outcomes.added_to(own, chunk.end_offset), ..chunk }),
                None => NOTHING,
            },
            nothing => nothing,
        })
    }

    async fn outcomes(&mut self, unstable: UnstableRange, wanted_end: i64) -> Result<Outcomes, ArchiveError> {
        let UnstableRange { last_stable_offset, high_watermark, .. } = unstable;
        if last_stable_offset < high_watermark.min(wanted_end)
            && let Some(mut aborted) = self.aborted_across(high_watermark).await?
            // A leader that began within a transaction, and did not learn of it, has not listed it as aborted.
            && let Some(unlisted) = self.aborted_by_markers(unstable).await?
        {
            aborted.extend(unlisted);
            aborted.sort_by_key(|one| (one.last_offset, one.first_offset));
            aborted.dedup_by_key(|one| one.last_offset);
            return Ok(Outcomes { stable_end: high_watermark, aborted });
        }
        Ok(Outcomes { stable_end: last_stable_offset, aborted: Vec::new() })
    }

    /// Reads on to the markers of the transactions that are open at a replica's high watermark. It leaves out those
    /// whose markers have no copy. `None` if only a replica that does not answer may have one.
    async fn aborted_by_markers(
        &mut self,
        unstable: UnstableRange,
    ) -> Result<Option<Vec<AbortedTransaction>>, ArchiveError> {
        let known = self.search.take().filter(|search| search.unstable == unstable);
        let mut search = known.unwrap_or_else(|| MarkerSearch::new(unstable));
        while search.wants_more() {
            match self.committed_batches(search.next_offset).await? {
                Some(Found::Records(chunk)) => search.add(&chunk.batches, chunk.end_offset),
                Some(Found::NothingBelow(offset)) => search.skip_to(offset),
                None => break,
            }
        }

        let search = self.search.insert(search);
        Ok((!search.wants_more()).then(|| search.aborted.clone()))
    }

    /// Batches from this offset on that a high watermark has passed, also those of open transactions.
    /// `None` if only a replica that does not answer may have them.
    async fn committed_batches(&mut self, offset: i64) -> Result<Option<Found>, ArchiveError> {
        let (mut next, mut all_have_answered) = (i64::MAX, true);
        for source in self.sources_of(offset) {
            match self.committed_batches_of(source, offset).await? {
                Some(Found::NothingBelow(later)) => next = next.min(later),
                None => all_have_answered = false,
                records => return Ok(records),
            }
        }

        // The bucket comes last, because a topic can leave it while it is away.
        if let Some(segment) = self.segment_with(offset).await? {
            match self.read_object(&segment, offset..segment.end_offset).await? {
                Found::NothingBelow(later) => next = next.min(later),
                records => return Ok(Some(records)),
            }
        }
        Ok(all_have_answered.then(|| Found::NothingBelow(next.max(offset + 1))))
    }

    async fn committed_batches_of(&mut self, source: Source, offset: i64) -> Result<Option<Found>, ArchiveError> {
        let (local_start, committed_end) = (self.partition.log().start_offset(), self.partition.committed_end());
        Ok(match source {
            Source::Disk if offset < local_start => Some(Found::NothingBelow(local_start)),
            Source::Disk if offset >= committed_end => Some(NOTHING),
            Source::Disk => Some(self.select_on_disk(offset..committed_end, committed_end).await?),
            Source::Peer(peer) => self.peers.read_if_reached(peer, offset).await.and_then(|reply| match reply {
                Reply::Has(offered) if offset < offered.high_watermark => {
                    let trust = Trust::of_peer(&offered, offered.high_watermark);
                    Some(select(&offered.batches, offset..offered.high_watermark, trust, &self.epochs))
                }
                // It has just started, and has yet to hear that its last records are committed.
                Reply::Has(_) if offset < committed_end => None,
                Reply::StartsAt(start) => Some(Found::NothingBelow(start)),
                _ => Some(NOTHING),
            }),
            Source::Object(segment) => Some(self.read_object(&segment, offset..segment.end_offset).await?),
        })
    }

    /// The segment of the partition's chain that has this offset, if it can be found.
    async fn segment_with(&self, offset: i64) -> Result<Option<Segment>, ArchiveError> {
        let Some(chain) = self.partition.archive().and_then(|archive| archive.chain) else { return Ok(None) };
        let bucket = self.archiver.replicas.archiving().bucket()?.retrying();
        let segment = unless_lost(bucket.find(self.partition.id(), &chain.newest, offset, |_| true).await)?.flatten();
        Ok(segment.filter(|segment| segment.offsets().contains(&offset)))
    }

    /// The aborted transactions that touch this offset, if any stable copy of it is left.
    async fn aborted_across(&mut self, offset: i64) -> Result<Option<Vec<AbortedTransaction>>, ArchiveError> {
        let id = self.partition.id();
        let log = self.partition.log();
        if (log.start_offset()..log.last_stable_offset(self.partition.committed_end())?).contains(&offset) {
            return Ok(Some(log.aborted_in_read(offset, offset + 1)?));
        }

        if let Some(segment) = self.segment_with(offset).await? {
            let bucket = self.archiver.replicas.archiving().bucket()?.retrying();
            if let Some(footer) = unless_lost(bucket.footer(id, &segment).await)? {
                let later = footer.aborted.iter().filter(|one| one.last_offset >= offset);
                return Ok(Some(later.copied().map(AbortedTransaction::from).collect()));
            }
        }

        for peer in self.peers.ids.clone() {
            if let Reply::Has(offered) = self.peers.read(peer, offset).await
                && offered.last_stable_offset > offset
                && !offered.is_partial
                && let Some(aborted) = self.peers.aborted(peer, offered, offset).await
            {
                return Ok(Some(aborted));
            }
        }
        Ok(None)
    }

    async fn read_object(&self, segment: &Segment, offsets: Range<i64>) -> Result<Found, ArchiveError> {
        let id = self.partition.id();
        let bucket = self.archiver.replicas.archiving().bucket()?.retrying();
        let Some(footer) = unless_lost(bucket.footer(id, segment).await)? else { return Ok(NOTHING) };
        let Some(block) = footer.blocks.iter().find(|block| block.end_offset > offsets.start) else {
            return Ok(NOTHING);
        };
        let Some(batches) = unless_lost(bucket.block(id, segment, block).await)? else {
            return Ok(Found::NothingBelow(block.end_offset));
        };

        let trust = Trust { stable_end: i64::MAX, may_diverge: false, is_partial: false };
        let mut found = select(&batches, offsets.start..offsets.end.min(block.end_offset), trust, &self.epochs);
        if let Found::Records(chunk) = &mut found {
            chunk.aborted = footer.aborted.iter().copied().map(AbortedTransaction::from).collect();
            chunk.aborted.retain(|one| one.first_offset < chunk.end_offset && one.last_offset >= offsets.start);
        }
        Ok(found)
    }
}

impl Trust {
    fn of_peer(offered: &Offered, stable_end: i64) -> Self {
        Self { stable_end, may_diverge: true, is_partial: offered.is_partial }
    }

    fn covers(self, header: &BatchHeader, epochs: &Epochs) -> bool {
        let is_stable = header.last_offset() < self.stable_end;
        let known_epoch = epochs.epoch_at(header.last_offset()).filter(|_| header.leader_epoch >= 0);
        // One leader writes each offset only once. So the same epoch means the same batch.
        let is_committed = !self.may_diverge || known_epoch.map_or(is_stable, |epoch| epoch == header.leader_epoch);
        let is_stand_in = self.is_partial && header.record_count == 0 && header.max_timestamp_ms == NO_TIMESTAMP;

        is_committed && !is_stand_in && (is_stable || !header.attributes.is_transactional())
    }
}

/// The batches from the first of these offsets on, as far as they can be believed.
fn select(batches: &Bytes, offsets: Range<i64>, trust: Trust, epochs: &Epochs) -> Found {
    let mut taken: Option<Range<usize>> = None;
    let mut end_offset = offsets.start;
    for batch in Batches::new(batches) {
        let Ok(batch) = batch else { return NOTHING };
        let header = &batch.header;
        if header.last_offset() < offsets.start {
            continue;
        }
        if header.base_offset >= offsets.end {
            break;
        }

        let follows_hole = trust.is_partial && header.base_offset > end_offset;
        if follows_hole || !trust.covers(header, epochs) || batch.check_crc().is_err() {
            match taken {
                Some(_) => break,
                None if follows_hole => return Found::NothingBelow(header.base_offset),
                None => return Found::NothingBelow(header.last_offset() + 1),
            }
        }
        taken.get_or_insert(batch.position..batch.position).end += batch.bytes.len();
        end_offset = header.last_offset() + 1;
    }

    match taken {
        Some(bytes) => Found::Records(Chunk { batches: batches.slice(bytes), end_offset, aborted: Vec::new() }),
        None if trust.is_partial || trust.stable_end < offsets.end => NOTHING,
        None => {
            // Compaction has left nothing. Readers need a batch that takes them to the end.
            let last_offset = offsets.end - 1;
            let batches = empty_batch(last_offset, last_offset, epochs.epoch_at(last_offset).unwrap_or(0));
            Found::Records(Chunk { batches, end_offset: offsets.end, aborted: Vec::new() })
        }
    }
}
