//! A replica evicts records only after it has seen their objects in the bucket.
//!
//! An offset is **suspect** if its object may be missing or damaged. Eviction stops there until `archive/repair.rs` has
//! found the object intact, or has replaced it. Suspects are stored, because a restart during an outage could not find
//! them again, and a full disk would then evict the last copy. So is the last claim of the bucket that a replica has
//! handled: it may be down during the next one.
//!
//! A footer does not show damage in the blocks, so a replica downloads the whole object. Only the followers of the leader
//! that has uploaded it leave that to their leader: it keeps its copy until the object has passed. If it has evicted long
//! before them, does not answer, or may run 0.2.0, they download the object too (`archive/local_starts.rs`).
//! So do followers that are out of sync, or whose leader has holes ([`gaps`]).

mod gaps;

use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use super::archive::Known;
use super::{Partition, rows};
use crate::bucket::inventory::unless_lost;
use crate::bucket::segment::{Footer, Segment};
use crate::bucket::{Bucket, BucketError};
use crate::cluster::metadata::archive::{Archive, Chain};
use crate::log::LogError;
use crate::log::epochs::Epochs;
use crate::log::removal::Reason;
use crate::store::Retention;

const SEGMENTS_AT_ONCE: usize = 16;
const DOWNLOADS_AT_ONCE: usize = 4;
/// A full disk cannot wait longer for the bucket.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long it waits after that for any answer at all.
const ANY_ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The disk budget evicts in small steps. They share one look at a segment.
const SEEN_FOR: Duration = Duration::from_millis(200);
/// The rest of an object may be evicted days after its first part. It can be damaged by then. A slow partition evicts
/// an object in hundreds of steps, which must share their downloads.
const VERIFIED_FOR: Duration = Duration::from_secs(12 * 3600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const MOST_SUSPECTS: usize = 4096;
/// Differs from the round of every claim.
const NO_CLAIM: i64 = -1;
/// Enough for a follower to start over after the archive, and to fetch again.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Evidence(Mutex<Findings>);

#[derive(Default)]
struct Findings {
    /// When the log last told of an object that cannot be read.
    warned_at: Option<Instant>,
    suspects: BTreeSet<i64>,
    /// The round of that claim. `None` until the archiver first sees a log that began empty.
    handled_claim: Option<i64>,
    /// Whether the archive should be compared with the bucket at once.
    wants_audit: bool,
    /// The log's end when it was opened. A replica does not know what was found while it was offline.
    end_at_start: i64,
    /// A leader may have evicted the records below this offset some time ago, so its download proves nothing any more.
    leader_start: i64,
    /// The objects that this replica has downloaded, by their end offset and the random part of their name. A new chain
    /// has other objects for the same offsets.
    verified: BTreeMap<(i64, u64), Verified>,
    /// The log belongs on the disk, but does not fit.
    lacks_room: bool,
    /// The offsets whose objects were seen last, and when.
    seen: Option<(Range<i64>, Instant)>,
    /// When this leader began to wait for a follower that had asked for evicted records.
    awaits_follower_since: Option<Instant>,
}

struct Verified {
    at: Instant,
    /// See [`gaps`].
    gaps: Vec<Range<i64>>,
}

impl Evidence {
    /// For a log that is opened with records below `end_offset`.
    pub(super) fn new(end_offset: i64) -> Self {
        Self(Mutex::new(Findings { end_at_start: end_offset, ..Findings::default() }))
    }
}

impl Partition {
    /// The object with this offset may be missing or damaged.
    pub fn suspect(&self, offset: i64) {
        let mut findings = self.archive.evidence.0.lock();
        findings.seen = None;
        if !findings.suspects.insert(offset) {
            return;
        }

        findings.wants_audit = true;
        self.store_suspect(offset, true);
        if findings.suspects.len() > MOST_SUSPECTS
            && let Some(last) = findings.suspects.pop_last()
        {
            self.store_suspect(last, false);
        }
    }

    /// Call it under the lock of the findings, so that the rows change in the same order.
    fn store_suspect(&self, offset: i64, is_suspect: bool) {
        if let Err(error) = self.log.store_rows(vec![rows::suspect(offset, is_suspect)]) {
            warn!(partition = %self.id(), offset, %error, "cannot note for the next start whether an object may be lost");
        }
    }

    pub(super) fn resume_findings(&self, suspects: Vec<i64>, handled_claim: Option<i64>) {
        let mut findings = self.archive.evidence.0.lock();
        findings.suspects.extend(suspects);
        // The log may be from 0.2.0, which has stored neither. Then it may have missed any claim.
        findings.handled_claim = handled_claim.or((findings.end_at_start > 0).then_some(NO_CLAIM));
    }

    pub(crate) fn handled_claim(&self) -> Option<i64> {
        self.archive.evidence.0.lock().handled_claim
    }

    /// Call it after [`Self::suspect_all`], so that a crash cannot leave this row without the suspect's.
    pub(crate) fn note_handled_claim(&self, round: i64) {
        let is_new = self.archive.evidence.0.lock().handled_claim.replace(round) != Some(round);
        if is_new && let Err(error) = self.log.store_rows(vec![rows::row(rows::HANDLED_CLAIM, Some(round))]) {
            // Then the next start handles it again.
            debug!(partition = %self.id(), %error, "cannot store the last claim of the bucket");
        }
    }

    /// The bucket is gone or newly claimed, and may have lost everything.
    pub(crate) fn suspect_all(&self) {
        let start_offset = self.log.start_offset().max(self.start_offset());
        let chain_end = self.archive().and_then(|archive| archive.tiered().map(Chain::end_offset));
        if chain_end.is_some_and(|end_offset| start_offset < end_offset) {
            self.suspect(start_offset);
        }
    }

    /// In ascending order.
    pub(crate) fn suspects(&self) -> Vec<i64> {
        self.archive.evidence.0.lock().suspects.iter().copied().collect()
    }

    pub(crate) fn is_suspect(&self, offsets: Range<i64>) -> bool {
        let findings = self.archive.evidence.0.lock();
        findings.suspects.range(offsets.start..).next().is_some_and(|first| *first < offsets.end)
    }

    pub(crate) fn clear_suspect(&self, offset: i64) {
        let mut findings = self.archive.evidence.0.lock();
        if findings.suspects.remove(&offset) {
            self.store_suspect(offset, false);
        }
    }

    pub(crate) fn request_audit(&self) {
        self.archive.evidence.0.lock().wants_audit = true;
    }

    pub(crate) fn take_audit_request(&self) -> bool {
        std::mem::take(&mut self.archive.evidence.0.lock().wants_audit)
    }

    /// A log that has become compacted evicts only while its records do not fit on the disk.
    pub(crate) fn set_lacks_room(&self, lacks_room: bool) {
        self.archive.evidence.0.lock().lacks_room = lacks_room;
    }

    /// A follower has asked for evicted records. One that cannot catch up must not stop all evictions.
    pub(super) fn await_follower(&self) {
        let since = &mut self.archive.evidence.0.lock().awaits_follower_since;
        if since.is_none_or(|since| since.elapsed() >= 2 * CATCH_UP_TIME) {
            *since = Some(Instant::now());
        }
    }

    /// Whether `local.retention.*` waits. Otherwise a follower of a busy partition could find its new start evicted
    /// each time, and never join the ISR.
    pub(crate) fn awaits_follower(&self) -> bool {
        let leadership = self.leadership();
        let since = &mut self.archive.evidence.0.lock().awaits_follower_since;
        if leadership.in_sync == leadership.replicas {
            *since = None;
        }
        since.is_some_and(|since| since.elapsed() < CATCH_UP_TIME)
    }

    pub(crate) fn note_leader_start(&self, offset: i64) {
        self.archive.evidence.0.lock().leader_start = offset;
    }

    fn needs_download(&self, segment: &Segment) -> bool {
        let leadership = self.leadership();
        let is_handed_over = self.handed_over_end().is_some();
        let may_trust_leader = self.known_archive().is_some_and(|known| {
            let knows_start =
                known.archiving.absences_at_leader_starts.load(Ordering::Acquire) == self.lease.absences();
            knows_start && known.archiving.leaders_verify.load(Ordering::Acquire)
        });
        let may_have_more = self.may_fill_holes();
        let findings = self.archive.evidence.0.lock();
        let leader_verifies = leadership.leader != self.broker_id
            && may_trust_leader
            && !may_have_more
            && !is_handed_over
            && segment.leader_epoch == leadership.leader_epoch
            && segment.base_offset >= findings.end_at_start.max(findings.leader_start);

        let verified = findings.verified.get(&(segment.end_offset, segment.random));
        !leader_verifies && verified.is_none_or(|verified| verified.at.elapsed() >= VERIFIED_FOR)
    }

    /// Whether a segment with a good footer may replace this replica's copy.
    pub(crate) async fn verify_blocks(&self, bucket: &Bucket, segment: &Segment) -> Result<bool, BucketError> {
        let has_copy = segment.base_offset < self.log.end_offset() && segment.end_offset > self.log.start_offset();
        if !has_copy || !self.needs_download(segment) {
            return Ok(true);
        }
        let Some(gaps) = unless_lost(self.verify_with_gaps(bucket, segment).await)? else {
            self.suspect(segment.base_offset.max(self.log.start_offset()));
            return Ok(false);
        };

        let verified = &mut self.archive.evidence.0.lock().verified;
        *verified = verified.split_off(&(self.log.start_offset() + 1, 0));
        verified.insert((segment.end_offset, segment.random), Verified { at: Instant::now(), gaps });
        Ok(true)
    }

    /// No eviction goes beyond this offset. May block for an index read.
    pub fn evictable_end(&self) -> i64 {
        let Some(known) = self.known_archive().filter(|_| self.config.load().remote.is_enabled()) else { return 0 };
        let Some(chain) = known.archive.tiered().filter(|_| known.archiving.may_evict()) else {
            return 0;
        };
        if self.log.start_offset() < known.notes.uncopied_end {
            // The garbage collector may be about to delete these objects.
            return 0;
        }

        if chain.end_epoch.is_none() && self.has_missed_loss() {
            // Only its leader can tell whether the archive has this log's records.
            return 0;
        }

        // A log that may differ from the archive keeps the record that shows it.
        let end_offset = chain.end_offset() - i64::from(self.may_diverge_from(chain));
        let findings = self.archive.evidence.0.lock();
        if self.belongs_on_disk() && !findings.lacks_room {
            return 0;
        }
        let first_suspect = findings.suspects.range(self.log.start_offset()..).next().copied();
        end_offset.min(self.high_watermark()).min(first_suspect.unwrap_or(i64::MAX))
    }

    /// For a full disk: drops the runs that `retention` allows, if the bucket has them. Returns about their size.
    pub async fn evict(&self, retention: Retention) -> Result<u64, LogError> {
        let Some(known) = self.known_archive() else { return Ok(0) };
        let offset = self.eviction_target(retention).await?;
        let size_bytes = self.log.size_bytes();
        let written_bytes = self.written_bytes();

        match self.evict_below(offset).await {
            Err(LogError::Bucket(_)) if known.archiving.is_in_outage() && self.may_evict_unseen(&known) => {
                let reason = Reason::EvictedInOutage { archive_end: self.evictable_end() };
                self.drop_from_disk(self.save_records_in_gaps(offset).await?, reason).await?;
            }
            Err(LogError::Bucket(_)) | Ok(()) => {}
            Err(error) => return Err(error),
        }
        Ok((size_bytes + self.written_bytes() - written_bytes).saturating_sub(self.log.size_bytes()))
    }

    /// Only the footers tell which other offsets share the object of a suspect one. So any suspect stops this. So does
    /// a claim that this replica has not handled: the bucket may be a new one. And it may have missed a report of a loss.
    fn may_evict_unseen(&self, known: &Known) -> bool {
        let claim = known.archiving.claim_round.load(Ordering::Acquire);
        let has_missed_claim = self.handled_claim().is_some_and(|handled| handled != claim);
        let others_know_no_loss = self.leadership().replicas == 1 || known.archiving.others_know_no_loss(&self.id());
        let is_loss_ruled_out = others_know_no_loss && !has_missed_claim && !self.is_suspect(0..i64::MAX);
        is_loss_ruled_out && !self.may_end_with_lost_records(&known.archive) && !self.may_have_unarchived_records()
    }

    /// The local start after an eviction by `retention`.
    pub(crate) async fn eviction_target(&self, retention: Retention) -> Result<i64, LogError> {
        let end_offset = retention.end_offset.min(self.evictable_end());
        if end_offset <= self.log.start_offset() {
            return Ok(0);
        }

        let place = self.log.place();
        let offset = place.store.retained_from(place.local_id, Retention { end_offset, ..retention }).await?;
        self.round_eviction(offset.min(end_offset))
    }

    /// These offsets are evicted together or not at all. The archive may come from a replica that had compacted less. A
    /// reader would get old values from there, and then miss their tombstones on this disk.
    pub(super) fn purged_offsets(&self) -> Result<Range<i64>, LogError> {
        let end_offset = if self.has_compacted_part()? { self.log.purged_end()? } else { 0 };
        Ok(self.start_offset().max(self.log.start_offset())..end_offset)
    }

    /// Moves a new local start out of [`Self::purged_offsets`].
    fn round_eviction(&self, offset: i64) -> Result<i64, LogError> {
        let purged = self.purged_offsets()?;
        if offset <= purged.start || offset >= purged.end {
            return Ok(offset);
        }
        Ok(if purged.end <= self.evictable_end() { purged.end } else { purged.start })
    }

    /// Drops the records below `offset` from the disk, up to the first one whose object is lost.
    ///
    /// # Errors
    /// [`LogError::Bucket`] if the bucket does not answer.
    pub async fn evict_below(&self, offset: i64) -> Result<(), LogError> {
        loop {
            let wanted = self.log.start_offset()..self.round_eviction(offset.min(self.evictable_end()))?;
            if wanted.is_empty() {
                return Ok(());
            }

            let purged = self.purged_offsets()?;
            let mut seen_end = self.seen_end(wanted.clone()).await?;
            while purged.start < seen_end && seen_end < purged.end.min(wanted.end) {
                match self.seen_end(seen_end..wanted.end).await? {
                    further if further > seen_end => seen_end = further,
                    _ => break,
                }
            }

            let seen_end = self.save_records_in_gaps(seen_end.min(wanted.end)).await?;

            // The bucket may have taken long, and the topic may have left it meanwhile.
            let mut end_offset = wanted.end.min(self.evictable_end());
            if purged.contains(&end_offset.min(seen_end)) {
                end_offset = purged.start;
            }
            if self.drop_from_disk(end_offset, Reason::Evicted { seen_end }).await? <= wanted.start {
                return Ok(());
            }
        }
    }

    /// Returns the new local start.
    async fn drop_from_disk(&self, end_offset: i64, reason: Reason) -> Result<i64, LogError> {
        if end_offset > self.log.start_offset() {
            self.note_upload()?;
        }
        self.log.advance_start_offset(end_offset, reason).await
    }

    /// How far the bucket has the first of these offsets now.
    async fn seen_end(&self, offsets: Range<i64>) -> Result<i64, BucketError> {
        let Some(known) = self.known_archive() else { return Ok(0) };
        let Some(chain) = known.archive.tiered() else { return Ok(0) };
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::EvictedUnseen.is_back() {
            return Ok(chain.end_offset());
        }
        if offsets.start < known.archive.start_offset {
            // These are deleted, so they need no other copy.
            return Ok(if self.must_keep_deleted_offsets() { 0 } else { known.archive.start_offset });
        }
        let last = self.archive.evidence.0.lock().seen.clone();
        if let Some((seen, _)) = last.filter(|(seen, at)| seen.contains(&offsets.start) && at.elapsed() < SEEN_FOR) {
            return Ok(seen.end);
        }

        let no_answer = || BucketError::Unavailable("the bucket does not answer".to_owned());
        if known.archiving.is_in_outage() {
            return Err(no_answer());
        }
        let began = Instant::now();
        let look = self.look_at_segments(known.archiving.bucket()?, chain, offsets.clone());
        let result = timeout(ANSWER_WITHIN, look).await.unwrap_or_else(|_| Err(no_answer()));
        let is_answered = result.is_ok() || answers(known.archiving.bucket()?).await;
        known.archiving.note_look(began, is_answered);
        if let Some(error) = result.as_ref().err().filter(|_| is_answered) {
            self.warn_of_unreadable(offsets.start, error);
        }

        let end_offset = self.verified_end(known.archiving.bucket()?, &result?).await?.max(offsets.start);
        self.archive.evidence.0.lock().seen = Some((offsets.start..end_offset, Instant::now()));
        Ok(end_offset)
    }

    fn warn_of_unreadable(&self, offset: i64, error: &BucketError) {
        let warned_at = &mut self.archive.evidence.0.lock().warned_at;
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            warn!(partition = %self.id(), offset, %error, "records stay on the disk, because the bucket cannot deliver their object");
        }
    }

    /// Where the first of these adjacent segments end that are intact. It has no time limit: a slow bucket is no outage.
    async fn verified_end(&self, bucket: &Bucket, segments: &[Segment]) -> Result<i64, BucketError> {
        let mut end_offset = 0;
        for some in segments.chunks(DOWNLOADS_AT_ONCE) {
            let results = join_all(some.iter().map(|segment| self.verify_blocks(bucket, segment))).await;
            for (segment, is_intact) in some.iter().zip(results) {
                if !is_intact? {
                    return Ok(end_offset);
                }
                end_offset = segment.end_offset;
            }
        }
        Ok(end_offset)
    }

    /// After an unclean election, a segment can have this log's offsets without having its records.
    fn has_other_records(&self, chain: &Chain, segment: &Segment, footer: &Footer) -> bool {
        let shared = segment.base_offset.max(self.log.start_offset())..segment.end_offset.min(self.log.end_offset());
        let archived = Epochs::from_starts(&footer.epochs);
        let agrees = |own: Epochs| {
            let unseen = own.first_unseen(&archived, shared.clone()).filter(|_| self.has_missed_rewind());
            own.first_difference(&archived, shared.clone()).or(unseen).is_none()
        };
        self.may_diverge_from(chain) && !self.log.epochs().is_ok_and(agrees)
    }

    /// Whether this log may end with records that its partition has lost. Only the footers could rule that out.
    fn may_end_with_lost_records(&self, archive: &Archive) -> bool {
        let epoch = self.log.latest_epoch().ok().flatten().map_or(0, |latest| latest.epoch);
        self.was_rewound_after(epoch) && archive.tiered().is_some_and(|chain| self.may_diverge_from(chain))
    }

    /// The first segments with these offsets whose footers the bucket has. One request for each.
    async fn look_at_segments(
        &self,
        bucket: &Bucket,
        chain: &Chain,
        offsets: Range<i64>,
    ) -> Result<Vec<Segment>, BucketError> {
        let mut segments = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end && segments.len() < SEGMENTS_AT_ONCE {
            let found = unless_lost(bucket.find(self.id(), &chain.newest, next, |_| true).await)?.flatten();
            let Some(segment) = found.filter(|segment| segment.base_offset <= next) else {
                self.suspect(next);
                break;
            };
            next = segment.end_offset;
            segments.push(segment);
        }

        let footers = join_all(segments.iter().map(|segment| bucket.download_footer(self.id(), segment))).await;
        // Not only the first one: a list does not show damage, so each of the others would need a rebuild of its own.
        for (segment, footer) in segments.iter().zip(&footers) {
            if footer.as_ref().is_err_and(BucketError::is_loss) {
                self.suspect(segment.base_offset.max(offsets.start));
            }
        }

        let mut seen_end = offsets.start;
        for (segment, footer) in segments.iter().zip(footers) {
            match footer {
                Ok(footer) if self.has_other_records(chain, segment, &footer) => break,
                Ok(_) if !self.is_suspect(segment.offsets()) => seen_end = segment.end_offset,
                Err(error) if !error.is_loss() && seen_end == offsets.start => return Err(error),
                Err(error) if !error.is_loss() => break,
                Ok(_) | Err(_) => {
                    self.suspect(seen_end);
                    break;
                }
            }
        }
        segments.retain(|segment| segment.end_offset <= seen_end);
        Ok(segments)
    }
}

/// An object that a working bucket cannot deliver is no outage. It may be unreadable for good, as on a bad sector.
async fn answers(bucket: &Bucket) -> bool {
    timeout(ANY_ANSWER_WITHIN, bucket.answers()).await.unwrap_or(false)
}
