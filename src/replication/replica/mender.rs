//! Gets damaged records from other replicas or the bucket, and puts them into their place in the log ([`crate::log::patch`]).
//!
//! Any replica may have them, also one that does not lead, is not in sync, or has damage of its own. So replicas that are
//! damaged in different places mend each other, even while nobody leads. A replica is asked with a Fetch from
//! [`MENDER_ID`]. An older version answers that as it answers a consumer, which is enough for committed records.

mod adopted_start;
mod archive;
mod connections;
mod deleted_values;
mod lagging;
mod markers;
mod newcomers;
mod outdated;
pub mod transaction_list;

pub use connections::Connections;
pub(super) use connections::request;
pub(super) use newcomers::watch as watch_newcomers;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::PartitionData;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

use self::lagging::Undecided;
use self::transaction_list::{aborted_in, open_in};
use super::ask_leader::ask_replica;
use super::holes::AskHoles;
use super::partition::{Damage, GivenUp, LeaderLog, Location, Outcome, Partition, ReplicaError};
use super::replicator::Replicator;
use super::rows;
use crate::cluster::PartitionState;
use crate::log::LogError;
use crate::log::compaction::purged_end_row;
use crate::log::patch::{PATCH_BYTES, PATCH_RUNS, Patch, Source};
use crate::store::check::GAP_IS_RECORDED;
use crate::store::{RecordStore, Replacement, StateRow};
use crate::types::task::JoinSet;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;
use crate::types::{BrokerId, LeaderEpoch};

/// The replica id in a mender's Fetch. Kafka's tools use it to read from any replica; they send no broker epoch.
pub const MENDER_ID: BrokerId = -2;

/// As the most bytes of a mender's Fetch: it wants no records, but says that the bucket has lost the one at its offset.
pub const REPORTS_LOST_OBJECT: i32 = 0;

/// In the same place: only a replica without any known damage may answer.
pub(super) const WHOLE_LOG_ONLY: i32 = 2;

/// In the same place: it wants no records, but an error unless the replica is clean up to its offset ([`deleted_values`]).
pub(super) const ASKS_IF_CLEAN: i32 = 3;

/// As [`ASKS_IF_CLEAN`], but the replica may be damaged.
pub(super) const ASKS_IF_COMPACTED: i32 = 4;

/// In the same place: it wants no records, but an error unless all transactions up to its offset have ended there.
pub(super) const ASKS_IF_STABLE: i32 = 5;

/// In the same place: it wants records, also what is left of compacted batches. A refill can use those of a replica that may
/// lack values, because it asks the other replicas for more.
pub(super) const ASKS_FOR_REFILL: i32 = PATCH_BYTES as i32 + 1;

/// So many partitions of a log directory are mended at the same time. A disk that hangs keeps its turns.
const AT_ONCE: usize = 4;
/// The pause between two attempts. It doubles, up to the second value.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);
/// The pause after an attempt that has failed, or that was only about records that nobody had.
const LONG_PAUSE: Duration = Duration::from_secs(5);
/// A long hole is filled in steps of this size.
const STEP_BYTES: usize = 8 * PATCH_BYTES;
/// A damaged run is replaced in one step. If it was compacted, a replica that is not compacted yet may have far more.
const MOST_BYTES: usize = 128 * PATCH_BYTES;

pub(super) async fn keep(replicator: &Arc<Replicator>) {
    // Until then, the quorum may not know of the gaps that a repair has left.
    while own_epoch(replicator).is_none() {
        sleep(FIRST_PAUSE).await;
    }
    let searches = replicator.replicas.stores().iter().map(|store| find_missing_files(replicator, store));
    tokio::join!(biased; join_all(searches), start_menders(replicator));
}

async fn start_menders(replicator: &Arc<Replicator>) {
    let replicas = &replicator.replicas;
    let turns: Arc<[Semaphore]> = replicas.stores().iter().map(|_| Semaphore::new(AT_ONCE)).collect();
    let mut tasks = JoinSet::new();
    loop {
        replicas.pending_changes.mend.some().await;
        for id in replicas.pending_changes.mend.take() {
            if let Some(partition) = replicas.partition(id.topic_id, id.partition).filter(|one| one.begin_mending()) {
                tasks.spawn(mend(Arc::clone(replicator), partition, Arc::clone(&turns)));
            }
        }
        while tasks.try_join_next().is_some() {}
    }
}

/// This broker's epoch, if the cluster has let this process in.
fn own_epoch(replicator: &Replicator) -> Option<i64> {
    let image = replicator.cluster.image();
    let own = image.broker(replicator.replicas.broker_id())?;
    (own.is_active() && own.incarnation_id == replicator.cluster.incarnation_id()).then_some(own.epoch)
}

/// Nobody may read a follower's old records for a long time. Meanwhile the cluster would count on them.
async fn find_missing_files(replicator: &Replicator, store: &Arc<dyn RecordStore>) {
    let mut here = replicator.replicas.partitions();
    here.retain(|partition| partition.has_other_copy(0) && partition.log().is_in(store));
    let here: HashMap<_, _> = here.iter().map(|partition| (partition.log().place().local_id, partition)).collect();
    if here.is_empty() {
        return;
    }

    match store.find_missing().await {
        Ok(missing) => {
            for (local_id, error) in missing {
                if let Some(partition) = here.get(&local_id) {
                    partition.read_failed(&error.into());
                }
            }
        }
        Err(error) => warn!(log_dir = %store.path().display(), %error, "cannot look for missing record files"),
    }
}

/// Tries until the partition has no gap. `turns` are in the order of the stores.
async fn mend(replicator: Arc<Replicator>, partition: Arc<Partition>, turns: Arc<[Semaphore]>) {
    let mut pause = FIRST_PAUSE;
    while !partition.end_mending() {
        let directory = replicator.replicas.stores().iter().position(|store| partition.log().is_in(store));
        let Ok(turn) = turns[directory.unwrap_or(0)].acquire().await else { return };
        let (begun, was_mended) = (Instant::now(), partition.is_mended());
        let result = match Attempt::new(&replicator, &partition) {
            Some(attempt) => attempt.run().await,
            None => Ok(()),
        };
        drop(turn);
        let (topic, index) = (partition.topic(), partition.id().partition);
        let wait = match result {
            Err(error) if !is_passing(&error) => {
                warn!(%topic, partition = index, %error, "cannot mend damaged records; trying again");
                LONG_PAUSE
            }
            _ if was_mended && partition.is_mended() => LONG_PAUSE,
            // The attempt has found a gap.
            _ if was_mended => Duration::ZERO,
            _ if partition.is_mended() => {
                info!(%topic, partition = index, "this replica has all records again that any replica has");
                Duration::ZERO
            }
            // Long attempts that fail must leave the disks to others.
            _ => pause.max(begun.elapsed().min(LONG_PAUSE)),
        };
        sleep(wait).await;
        pause = (pause * 2).min(LAST_PAUSE);
    }
}

fn is_passing(error: &ReplicaError) -> bool {
    matches!(
        error,
        ReplicaError::FencedLeaderEpoch { .. } | ReplicaError::Unknown(_) | ReplicaError::Log(LogError::Truncating(_))
    )
}

/// Such a run may be intact, and differ from another replica's. Once it is replaced, no comparison would show that.
fn is_unreadable(patch: &Patch) -> bool {
    patch.damage.as_ref().is_some_and(|error| !error.is_damage())
}

/// What another replica has said about the offsets of a patch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// It has sent all that it has, and it has no damage there.
    Whole,
    /// It has sent all that it has, but it may lack records too.
    Partial,
    Silent,
}

/// One attempt to mend a partition.
struct Attempt<'a> {
    replicator: &'a Replicator,
    partition: &'a Partition,
    state: PartitionState,
    /// The other replicas, the leader first.
    others: Vec<BrokerId>,
    connections: Connections<'a>,
    /// Whether the leader has confirmed that this log is a beginning of its own.
    follows_leader: bool,
    /// This log has no epochs, and the fetcher has not compared it yet. So the leader's old messages may be refused.
    awaits_proof: bool,
    /// Whether a replica has answered with records that cannot be placed while nobody leads.
    awaits_election: bool,
    /// Whether offsets without records are normal in this log.
    is_compacted: bool,
    /// Below this offset, each run gets a patch of its own, so that a lost run holds up no other.
    singly_below: i64,
    /// The replicas that have given the current patch old values.
    to_follow: Vec<BrokerId>,
    /// Whether one of them was not clean, so that these values may be deleted ones.
    has_unclean_values: bool,
    /// Whether each replica that has answered lacks tombstones which are gone here.
    is_outdated: BTreeMap<BrokerId, bool>,
    /// The outdated replicas whose tombstones the current patch needs.
    needed_for_deletions: Vec<BrokerId>,
    /// The replicas that lack the markers for some records of the current patch.
    lagging: BTreeSet<BrokerId>,
    /// What the replicas with whole answers have given up. Each question takes a connection of its own.
    known_holes: BTreeMap<BrokerId, Option<GivenUp>>,
}

impl<'a> Attempt<'a> {
    fn new(replicator: &'a Replicator, partition: &'a Partition) -> Option<Self> {
        let image = replicator.cluster.image();
        own_epoch(replicator)?;
        let state = image.partition(&partition.id())?.clone();
        let mut others: Vec<BrokerId> = state.replicas.to_vec();
        // Nobody waits for a broker that people have unregistered. If it comes back, it is asked then (`newcomers.rs`).
        others.retain(|id| *id != replicator.replicas.broker_id() && image.expects_broker(*id));
        others.sort_by_key(|id| *id != state.leader);
        let connections =
            Connections::new(&*replicator.leaders, &image, replicator.replicas.broker_id(), partition.id());
        let is_compacted = partition.config().cleanup_compact;
        let (follows_leader, singly_below) = (false, 0);
        Some(Self {
            replicator,
            partition,
            state,
            others,
            connections,
            follows_leader,
            awaits_proof: false,
            awaits_election: false,
            is_compacted,
            singly_below,
            to_follow: Vec::new(),
            has_unclean_values: false,
            is_outdated: BTreeMap::new(),
            needed_for_deletions: Vec::new(),
            lagging: BTreeSet::new(),
            known_holes: BTreeMap::new(),
        })
    }

    async fn run(mut self) -> Result<(), ReplicaError> {
        let (partition, log) = (self.partition, self.partition.log());
        let Some(_unchanged) = log.keep_content() else { return Ok(()) };
        partition.retry_unread_rows().map_err(LogError::from)?;
        self.is_compacted |= partition.has_compacted_part()?;
        partition.check_awaited().await?;
        self.store_copied_holes().await?;
        self.ask_newcomers().await?;
        let has_other_leader = self.others.contains(&self.state.leader);
        if has_other_leader && log.latest_epoch()?.is_none() {
            self.follows_leader = partition.is_compared_in(self.state.leader_epoch);
            self.awaits_proof = !self.follows_leader;
        } else if has_other_leader && partition.gap().is_some() {
            // Without a gap, the fetcher changes the log.
            self.follows_leader = self.compare_with_leader().await?;
        }
        self.is_compacted |= !partition.damage().follows_replicas.is_empty();
        let Damage { awaited, scrubbed, .. } = partition.damage();
        for mut offsets in awaited.into_iter().chain(scrubbed).chain(partition.take_wanted()) {
            while !offsets.is_empty() {
                let Some(next) = self.step(offsets.clone()).await? else { return Ok(()) };
                offsets.start = next;
            }
        }
        let end_offset = log.end_offset();
        while let Some(from) = partition.damage().unchecked_from.filter(|from| *from < end_offset) {
            if self.step(from..end_offset).await?.is_none() {
                return Ok(());
            }
        }
        self.drop_deleted_values().await?;
        let has_new_damage = partition.damage().unchecked_from.is_some_and(|from| from < end_offset);
        if has_new_damage || !self.restore_markers().await? {
            return Ok(());
        }
        self.finish(end_offset).await
    }

    /// Removes the records that the leader does not have, as each follower does. Nobody has a copy of those.
    async fn compare_with_leader(&mut self) -> Result<bool, ReplicaError> {
        let (log, leader_epoch) = (self.partition.log(), self.state.leader_epoch);
        loop {
            let (end_offset, Some(last)) = (log.end_offset(), log.latest_epoch()?) else { return Ok(false) };
            let Some(data) = self.fetch(self.state.leader, end_offset, last.epoch).await else { return Ok(false) };
            let (epoch, diverges_at) = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset);
            let location = match data.error_code {
                0 if epoch >= 0 => Location::Diverges { epoch, end_offset: diverges_at },
                0 => Location::Continues,
                _ if end_offset < data.log_start_offset => Location::Outside,
                _ => return Ok(false),
            };
            let (high_watermark, log_start_offset) = (data.high_watermark, data.log_start_offset);
            let leader = LeaderLog { location, high_watermark, log_start_offset, log_end_offset: high_watermark };
            self.partition.follow_leader(&leader, leader_epoch, Some(&*self.replicator.leaders)).await?;
            if location == Location::Continues || (log.end_offset(), log.latest_epoch()?) == (end_offset, Some(last)) {
                return Ok(location == Location::Continues);
            }
        }
    }

    /// Deals with the first of these offsets. Returns where to go on, or `None` if the attempt must begin again.
    async fn step(&mut self, offsets: Range<i64>) -> Result<Option<i64>, ReplicaError> {
        let (partition, log) = (self.partition, self.partition.log());
        let live = offsets.start.max(log.start_offset())..offsets.end.min(log.end_offset());
        if live.is_empty() {
            partition.note_mended(offsets.clone(), Outcome::Done);
            partition.store_awaited().await;
            return Ok(Some(offsets.end));
        }
        let most_runs = if live.start < self.singly_below { 1 } else { PATCH_RUNS };
        let mut patch = log.begin_patch(live, most_runs).await?;
        self.to_follow.clear();
        self.needed_for_deletions.clear();
        self.has_unclean_values = false;
        // Until the next attempt has read them, the gaps of compaction would pass for holes.
        let has_unread_rows = || partition.damage().has_unread_rows;
        if has_unread_rows() {
            return Ok(None);
        }
        let mut outcome = self.fill(&mut patch).await?;
        if outcome == Outcome::Done && !self.copy_deletions(&mut patch).await? {
            outcome = if patch.damage.is_some() { Outcome::Awaited } else { Outcome::Hole };
        }
        if has_unread_rows() {
            return Ok(None);
        }

        if outcome == Outcome::Done {
            self.note_purged(&patch).await?;
        }
        let (end, damage) = (patch.offsets.end, patch.damage.clone());
        if outcome != Outcome::Done && damage.is_some() {
            // The runs stay, so that readers get an error and do not skip the records.
            if patch.run_count() > 1 {
                self.singly_below = end;
                return Ok(Some(offsets.start));
            }
        } else if !self.apply(patch, outcome).await? {
            return Ok(None);
        }
        if outcome == Outcome::Lost && !partition.is_lost(offsets.start) {
            partition.note_lost_commits();
        }
        let is_news = partition.note_mended(offsets.start..end, outcome);
        if outcome == Outcome::Lost {
            partition.note_asked_for_lost(&self.others);
        }
        if is_news {
            let (topic, index, from, to) = (partition.topic(), partition.id().partition, offsets.start, end - 1);
            match (outcome, damage) {
                (Outcome::Lost, Some(error)) => {
                    error!(%topic, partition = index, from, to, %error, "no replica has these damaged records; to go on without them, stop one of the brokers and run `ottla store repair`");
                }
                (Outcome::Hole, _) if self.awaits_election => {
                    warn!(%topic, partition = index, from, to, "records are missing, and those of another replica can be copied only when the partition has a leader. If it gets none although all replicas run, `ottla leader-election --election-type unclean` elects the longest log");
                }
                (Outcome::Hole, _) => {
                    warn!(%topic, partition = index, from, to, replicas = ?self.others, "records are missing, and a replica or the bucket that may have them does not answer; consumers wait there. Bring it back, or run `ottla cluster unregister --force` for a broker that is gone for good");
                }
                (Outcome::Awaited, Some(error)) if !error.is_damage() => {
                    warn!(%topic, partition = index, from, to, %error, "this broker cannot read records that may be intact, and no replica in the ISR has delivered them. Make the file readable for it");
                }
                (Outcome::Awaited, _) => {
                    warn!(%topic, partition = index, from, to, replicas = ?self.others, "cannot get missing records yet; waiting until all other replicas answer, and the bucket if there is one. If all replicas log this for the same offsets, or no follower gets past them, stop one that logs it and run `ottla store repair`");
                }
                _ => {}
            }
        }
        partition.store_awaited().await;
        Ok(Some(end))
    }

    /// A damaged tombstone does not come back if the other replicas have removed it. Followers that have missed it must
    /// then copy the log anew.
    async fn note_purged(&self, patch: &Patch) -> Result<(), LogError> {
        let may_lose_tombstones = self.is_compacted && (patch.damage.is_some() || self.partition.damage().has_holes);
        let Some(compacted_end) = patch.compacted_end().filter(|_| may_lose_tombstones) else { return Ok(()) };

        self.note_lost_tombstones(patch, compacted_end).await?;
        let purged_end = compacted_end.min(self.partition.uploaded_tombstones_end());
        if purged_end > self.partition.log().purged_end()? {
            self.store_rows(vec![purged_end_row(purged_end)]).await?;
        }
        Ok(())
    }

    /// First notes from which replicas the tombstones must follow, and that markers may be missing.
    async fn apply(&self, patch: Patch, outcome: Outcome) -> Result<bool, LogError> {
        if self.may_lack_markers(&patch, outcome) {
            self.note_missing_markers(patch.offsets.clone()).await?;
        }
        if self.has_unclean_values {
            self.plan_comparison(self.partition.log().purged_end()?).await?;
        }
        for source in &self.to_follow {
            if !self.partition.damage().follows_replicas.contains(source) {
                let first = self.partition.gap().unwrap_or(i64::MAX).min(patch.offsets.start);
                self.store_rows(vec![rows::follows_replica(*source, Some(first))]).await?;
            }
            self.partition.follow_replica_from(*source, patch.offsets.end);
        }
        patch.apply(self.partition.log()).await
    }

    /// Asks the other replicas for what the patch lacks.
    async fn fill(&mut self, patch: &mut Patch) -> Result<Outcome, ReplicaError> {
        let (is_damaged, has_holes) = (patch.damage.is_some(), self.partition.damage().has_holes);
        // Behind a mended part of a compacted log, this one may have dropped a tombstone whose old value is back.
        if !is_damaged && !has_holes && !self.is_compacted {
            return Ok(Outcome::Done);
        }
        let follows = self.state.has_leader() && !self.leads();
        if is_unreadable(patch) && follows && !self.partition.is_compared_in(self.state.leader_epoch) {
            return Ok(Outcome::Awaited);
        }
        let Some(mut answers) = self.ask_replicas(patch).await? else {
            return Ok(if is_damaged { Outcome::Awaited } else { Outcome::Hole });
        };
        // Of a compacted log, the archive has more old values than a replica. So it comes last.
        let lacks_records = (is_damaged || has_holes) && patch.first_missing(patch.offsets.start).is_some();
        let is_complete = self.is_compacted && answers.iter().any(|(_, answer)| *answer == Answer::Whole);
        if (lacks_records && !is_complete && !self.is_confirmed(patch)) || self.partition.damage().follows_archive {
            let answer = self.ask_archive(patch).await?;
            // A batch that has lost its tombstone still has all its offsets.
            let awaits_tombstones = archive::awaits_tombstones(self.partition) && patch.compacted_end().is_some();
            match answer {
                Some(Answer::Whole) => return Ok(Outcome::Done),
                Some(Answer::Silent) if awaits_tombstones || patch.first_missing(patch.offsets.start).is_some() => {
                    return Ok(if is_damaged { Outcome::Awaited } else { Outcome::Hole });
                }
                _ => {}
            }
        }
        if patch.first_missing(patch.offsets.start).is_none() || (!is_damaged && !has_holes) {
            return Ok(Outcome::Done);
        }
        if answers.iter().all(|(_, answer)| *answer == Answer::Partial) && !self.is_confirmed(patch) {
            self.ask_outdated(patch, &mut answers).await?;
            if patch.first_missing(patch.offsets.start).is_none() {
                return Ok(Outcome::Done);
            }
        }
        let all_have_answered = answers.iter().all(|(_, answer)| *answer != Answer::Silent);
        let is_leader = |id: BrokerId| self.follows_leader && id == self.state.leader;
        // A follower may have copied a hole from a repaired leader. But what the leader lacks, the partition lacks.
        let is_final = |(id, answer): &(BrokerId, Answer)| {
            *answer == Answer::Whole && (is_leader(*id) || all_have_answered || self.is_compacted)
        };
        let outcome = match is_damaged {
            _ if answers.iter().any(is_final) || self.is_confirmed(patch) => Outcome::Done,
            // People have agreed to lose these records.
            false if all_have_answered => Outcome::Done,
            #[cfg(any(test, feature = "testing"))]
            false if self.leads() && crate::sim::old_bugs::OldBug::ForgottenHoles.is_back() => Outcome::Done,
            false => Outcome::Hole,
            // Records that are not committed go when another replica leads.
            true if all_have_answered && patch.offsets.end <= self.partition.high_watermark() => Outcome::Lost,
            _ => Outcome::Awaited,
        };

        if outcome == Outcome::Done {
            let is_lost = !(is_complete || self.is_confirmed(patch));
            if !self.give_up(patch, &answers, is_lost).await? {
                return Ok(if is_damaged { Outcome::Awaited } else { Outcome::Hole });
            }
            let log = self.partition.log();
            // In the compacted part, offsets without records are normal.
            let dirty_from = log.clean_end()?.max(log.purged_end()?).max(patch.offsets.start);
            if is_lost || patch.first_missing(dirty_from).is_some() {
                self.note_loss(patch.offsets.end).await?;
            }
            // A replica that has answered in whole may only have compacted further. If not, it reports the loss itself.
            if is_lost && is_damaged {
                self.partition.note_lost_commits();
            } else if is_lost {
                self.note_repaired_commits()?;
            }
        }
        Ok(outcome)
    }

    /// A compacted log lacks offsets anyway. So it is enough that each damaged place is intact in some other copy.
    fn is_confirmed(&self, patch: &Patch) -> bool {
        self.is_compacted && patch.is_confirmed() && !self.partition.damage().has_holes
    }

    /// `None` if one is silent that has brought old values back: perhaps only it has their tombstones.
    async fn ask_replicas(&mut self, patch: &mut Patch) -> Result<Option<Vec<(BrokerId, Answer)>>, ReplicaError> {
        let purged_end = if self.is_compacted { self.partition.log().purged_end()? } else { 0 };
        let lacks_tombstones = patch.offsets.start < purged_end;
        #[cfg(any(test, feature = "testing"))]
        let lacks_tombstones = lacks_tombstones && !crate::sim::old_bugs::OldBug::MissedTombstones.is_back();

        let is_refill = self.partition.is_refilling()?;
        let may_lack_values = is_refill || self.partition.damage().has_holes || self.partition.has_missed_rewind();
        if lacks_tombstones && !may_lack_values {
            patch.keeps_gaps_below = purged_end;
        }
        patch.lacks_aborts = self.partition.damage().lacks_aborts;
        patch.is_refill = is_refill;

        let mut is_refilled = false;
        let mut answers = Vec::new();
        let mut sources = VecDeque::from(self.others.clone());
        self.lagging.clear();
        while let Some(source) = sources.pop_front() {
            let is_followed = (lacks_tombstones && self.partition.damage().follows_replicas.contains(&source))
                || (is_refill && source == self.state.leader);
            let lacks_offsets = match is_refill {
                true => !is_refilled && patch.compacted_end().is_some(),
                false => patch.first_missing(patch.offsets.start).is_some(),
            };
            if !(is_followed || lacks_offsets || (self.is_compacted && answers.is_empty())) {
                continue;
            }
            // Only the replicas in the ISR have surely compared their logs.
            if is_unreadable(patch) && !self.state.isr.contains(&source) {
                if is_followed {
                    return Ok(None);
                }
                answers.push((source, Answer::Silent));
                continue;
            }

            if lacks_tombstones {
                let needs_deletions = is_followed || self.may_have_outdated_values();
                match self.check_outdated(source).await? {
                    Some(false) => {}
                    Some(true) => {
                        self.needed_for_deletions.extend(needs_deletions.then_some(source));
                        continue;
                    }
                    None if is_followed => return Ok(None),
                    None => {
                        answers.push((source, Answer::Silent));
                        continue;
                    }
                }
            }

            let is_unclean = lacks_tombstones && !self.connections.is_clean(source, purged_end).await;
            #[cfg(any(test, feature = "testing"))]
            let is_unclean = is_unclean && !(is_refill && crate::sim::old_bugs::OldBug::UncomparedRefill.is_back());

            let bytes_before = patch.added_bytes();
            let is_leader = self.follows_leader && source == self.state.leader;
            let is_last_try = self.lagging.contains(&source);
            let undecided = if is_last_try { self.last_resort(patch, &answers, is_followed) } else { Undecided::Wait };
            let answer = self.copy_unless_lagging(source, patch, undecided).await?;
            if self.lagging.contains(&source) && !is_last_try {
                sources.push_back(source);
                continue;
            }
            is_refilled |= is_refill && is_leader && answer == Answer::Whole;

            let has_added = lacks_tombstones && patch.added_bytes() > bytes_before;
            if has_added {
                self.to_follow.push(source);
                self.has_unclean_values |= is_unclean;
            }

            if answer == Answer::Silent && (is_followed || has_added) {
                return Ok(None);
            }
            answers.push((source, answer));
        }

        // If the leader is damaged here, a silent replica may be the only one with the values.
        let has = |wanted: Answer| answers.iter().any(|(_, answer)| *answer == wanted);
        let must_wait = is_refill && !has(Answer::Whole) && has(Answer::Silent) && patch.compacted_end().is_some();
        Ok((!must_wait).then_some(answers))
    }

    /// Tells the transaction coordinator that records below this offset are lost for good.
    async fn note_loss(&self, below_offset: i64) -> Result<(), LogError> {
        if &**self.partition.topic() != TRANSACTION_STATE_TOPIC {
            return Ok(());
        }
        let place = self.partition.log().place();
        let before = rows::read(&*place.store, place.local_id)?.number(rows::LOST_BELOW);
        self.store_rows(vec![rows::row(rows::LOST_BELOW, before.max(Some(below_offset)))]).await
    }

    /// For records that a repair has removed. A coordinator may have marked that while this was the only replica.
    fn note_repaired_commits(&self) -> Result<(), LogError> {
        let place = self.partition.log().place();
        if rows::read(&*place.store, place.local_id)?.number(GAP_IS_RECORDED).is_none() {
            self.partition.note_lost_commits();
        }
        Ok(())
    }

    fn leads(&self) -> bool {
        self.state.leader == self.replicator.replicas.broker_id()
    }

    /// A follower compares its log before it fetches.
    fn kind_of(&self, source: BrokerId) -> Source {
        if self.follows_leader && source == self.state.leader {
            Source::Leader
        } else if self.leads() && (self.state.isr.contains(&source) || self.partition.has_fetched(source)) {
            Source::Follower
        } else {
            Source::Uncompared
        }
    }

    /// Whether records that a patch has refused for lack of an epoch may be accepted once the two logs are compared. That
    /// needs a leader. A damaged log does not wait for it, because the follower's comparison waits for its repair.
    fn may_accept_later(&self, patch: &Patch, offset: i64) -> Result<bool, LogError> {
        let may_be_compared = self.leads() || !self.state.has_leader();
        let awaits_comparison = may_be_compared && patch.source == Source::Uncompared && patch.damage.is_none();
        Ok(self.awaits_proof || (awaits_comparison && self.partition.log().epoch_at(offset)?.is_none()))
    }

    /// Adds what one replica has to the patch.
    async fn copy(
        &mut self,
        source: BrokerId,
        patch: &mut Patch,
        undecided: Undecided,
    ) -> Result<Answer, ReplicaError> {
        patch.source = self.kind_of(source);
        let (mut at, mut answer) = (patch.offsets.start, Answer::Whole);
        // A compacted batch may lack records without lacking offsets.
        while let Some(from) = if self.is_compacted { Some(at) } else { patch.first_missing(at) }
            && from < patch.offsets.end
        {
            let Some(mut data) = self.fetch(source, from, -1).await else { return Ok(Answer::Silent) };
            let records = data.records.take().unwrap_or_default();
            match ResponseError::try_from_code(data.error_code) {
                // Only an older version sends nothing.
                None if records.is_empty() && data.last_stable_offset >= patch.offsets.end => return Ok(answer),
                None => {}
                Some(ResponseError::CorruptMessage) => answer = Answer::Partial,
                Some(ResponseError::OffsetOutOfRange) => return Ok(Answer::Partial),
                // The rest of the patch may be on its disk. If our metadata lacks the segment, it counts as silent.
                Some(ResponseError::OffsetMovedToTieredStorage)
                    if self
                        .partition
                        .archive()
                        .is_some_and(|archive| archive.end_offset() >= data.log_start_offset) =>
                {
                    answer = Answer::Partial;
                    at = data.log_start_offset.max(from + 1);
                    continue;
                }
                Some(_) => return Ok(Answer::Silent),
            }
            patch.is_source_partial = data.error_code != 0;
            patch.source_committed_end = if self.partition.was_rewound_after(0) { 0 } else { data.high_watermark };
            patch.open_at_source = if undecided == Undecided::Take { Vec::new() } else { open_in(&data) };
            let added = match patch.add(self.partition.log(), &records, &aborted_in(&data)) {
                Err(LogError::Batch(_)) => return Ok(Answer::Silent),
                added => added?,
            };
            if added.has_undecided && undecided == Undecided::Wait {
                self.note_lagging(source, data.high_watermark, patch);
                return Ok(Answer::Silent);
            }
            if added.differs && self.may_accept_later(patch, from)? {
                self.awaits_election |= !self.state.has_leader();
                return Ok(Answer::Silent);
            }
            if added.has_undecided || (added.differs && patch.source != Source::Leader) {
                answer = Answer::Partial;
            }
            let Some(end_offset) = added.end_offset.filter(|end| *end > from) else { return Ok(Answer::Silent) };
            if data.error_code == 0 && !added.differs && !added.has_undecided && !patch.takes_only_deletions {
                patch.confirm(from..end_offset);
            }
            at = end_offset;
            if patch.damage.is_none() && patch.added_bytes() >= STEP_BYTES {
                patch.offsets.end = patch.offsets.end.min(at);
            } else if patch.added_bytes() >= MOST_BYTES && at < patch.offsets.end {
                return Ok(Answer::Silent);
            }
        }
        Ok(answer)
    }

    /// The log is searched up to its end.
    async fn finish(&self, end_offset: i64) -> Result<(), ReplicaError> {
        let (damage, place) = (self.partition.damage(), self.partition.log().place());
        if damage.has_holes {
            let noted = rows::read(&*place.store, place.local_id).map_err(LogError::from)?;
            let lacks_end = noted.number(rows::LOST_END).is_some() || noted.number(rows::GAP) >= Some(end_offset);
            if lacks_end && !self.state.has_leader() {
                // The election must know that this log was longer.
                return Ok(());
            }
            if let Some(lost_end) = noted.number(rows::LOST_END).filter(|_| self.leads()) {
                self.note_loss(lost_end).await?;
                self.note_repaired_commits()?;
            }
            if damage.awaited.is_empty() {
                self.restore_adopted_start(&noted).await?;
                let done = [rows::GAP, rows::LOST_END, rows::LACKS_ABORTS, rows::ADOPTED_START];
                self.store_rows(done.map(|name| rows::row(name, None)).into()).await?;
            }
        }
        if damage.follows_archive && damage.awaited.is_empty() {
            self.store_rows(vec![rows::row(rows::FOLLOWS_ARCHIVE, None), rows::row(rows::FOLLOWED_CHAIN, None)])
                .await?;
        }
        if !damage.follows_replicas.is_empty() && damage.awaited.is_empty() {
            let followed = damage.follows_replicas.iter().map(|id| rows::follows_replica(*id, None));
            self.store_rows(followed.chain([rows::row(rows::REFILLS, None)]).collect()).await?;
        }
        if self.others.contains(&self.state.leader) {
            self.partition.ask_for_loss_mark(&*self.replicator.leaders, self.state.leader_epoch).await;
        }
        self.partition.note_checked(end_offset);
        self.partition.store_awaited().await;
        // Other copies may go from now on. Nobody waits for it here, because the disk may be full.
        drop(place.store.sync_replacements());
        Ok(())
    }

    /// Not as a write: a crash that takes the patches back must take these rows back too.
    async fn store_rows(&self, state: Vec<StateRow>) -> Result<(), LogError> {
        let place = self.partition.log().place();
        let change = Replacement { local_id: place.local_id, replaced: Vec::new(), runs: Vec::new(), state };
        place.store.replace(change).await?;
        Ok(())
    }

    /// The outer `None` if the replica does not answer. An older version knows of no holes.
    async fn holes_of(&self, source: BrokerId) -> Option<Option<GivenUp>> {
        let answer = ask_replica(&*self.replicator.leaders, source, &AskHoles { id: self.partition.id() }).await;
        answer.inspect_err(|why| debug!(source, why, "cannot ask a replica about its holes")).ok().map(Option::flatten)
    }

    /// `None` if the replica does not answer.
    async fn fetch(&mut self, source: BrokerId, offset: i64, last_epoch: LeaderEpoch) -> Option<PartitionData> {
        // The leader's answer counts more, so it must still lead. And a replica that has not heard of a rewind yet would
        // take the gaps of its own compaction for final.
        let needs_same_epoch =
            source == self.state.leader || (self.is_compacted && self.partition.was_rewound_after(0));
        let leader_epoch = if needs_same_epoch { self.state.leader_epoch } else { -1 };
        let max_bytes = if self.partition.is_refilling().ok()? { ASKS_FOR_REFILL } else { PATCH_BYTES as i32 };
        let wanted = FetchPartition::default()
            .with_current_leader_epoch(leader_epoch)
            .with_fetch_offset(offset)
            .with_last_fetched_epoch(last_epoch)
            .with_partition_max_bytes(max_bytes);

        let data = self.connections.fetch(source, wanted).await;
        if data.is_none() {
            self.partition.forget_lagging_source(source);
        }
        data
    }
}
