//! `ottla.disk.budget.bytes`: deletes the oldest records when all records together need too much disk space.
//!
//! It first deletes records that every active group has read. If that is not enough, it deletes records that a group has
//! not read yet, and reports this in the log, on `/metrics` and on `/why`. It never deletes records of compacted topics
//! or of topics that keep everything (`retention.ms=-1`). If these fill the budget, producers receive an error.
//! The same holds for partitions that begin in Kafka's files, until `ottla adopt --finish`: those files stay anyway.
//!
//! With a bucket, archived records are evicted before any of that, and no record is deleted that is meant for the bucket.
//!
//! Old records make room for new ones, but hardly for the files of other programs ([`claim`]).

mod claim;
mod survey;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{info, warn};

use crate::api::Broker;
use crate::config::topic::RemoteStorage;
use crate::log::LogError;
use crate::log::removal::Reason;
use crate::metrics::table;
use crate::replica::Partition;
use crate::status::losses::{Danger, Loss, Losses};
use crate::store::{Health, Retention, StoreSpace};
use claim::{Claim, Inherited};
use survey::Survey;

/// The largest share of the budget for live records, in percent. The rest is for deleted records that are still on disk,
/// and for prepared files.
const LIVE_PERCENT: u64 = 85;
/// The same share if all deleted records are trapped in files with live ones.
const LIVE_AND_TRAPPED_PERCENT: u64 = 95;
/// The store copies live records out of files that have more trapped bytes than this share.
const MOST_TRAPPED_PERCENT: u64 = 25;
/// Files that are ready for the next records need a 32nd of the budget, and never more than this.
const MOST_PREPARED_BYTES: u64 = 512 * 1024 * 1024;
/// The interval between checks when a log directory is nearly full, or will be within [`SOON_S`]. Short, because producers can be fast.
const NEAR: Duration = Duration::from_millis(100);
const FAR: Duration = Duration::from_secs(1);
const SOON_S: f64 = 3.0;
/// Until the space of deleted records is free, clients write for about this time.
const RECLAIMED_AFTER_S: f64 = 1.0;
/// How often to say in the log that records were deleted.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// A group is warned when it will lose records within this time.
const WARNED_BEFORE: Duration = Duration::from_secs(3600);
/// The warning is repeated after this time.
const WARNED_AGAIN: Duration = Duration::from_secs(600);

/// How fast a log directory fills.
#[derive(Default)]
struct Pace {
    last: Option<(Instant, u64)>,
    /// Since the last measurement.
    deleted_bytes: u64,
    /// So much of it had to go. The rest went because only whole runs can.
    needed_bytes: u64,
    /// Between the last two measurements.
    latest_bytes_per_s: f64,
    /// The average of about ten seconds.
    bytes_per_s: f64,
}

impl Pace {
    /// Returns how many bytes clients have written, or how many they have deleted, since the last call.
    fn look(&mut self, live_bytes: u64) -> u64 {
        let now = Instant::now();
        let mut changed_bytes = 0;
        if let Some((at, before_bytes)) = self.last {
            changed_bytes = before_bytes.abs_diff(live_bytes + self.deleted_bytes);
            let seconds = now.duration_since(at).as_secs_f64().max(0.001);
            // With `deleted_bytes`, a full budget of 2 GiB copied 0.3 instead of 0.04 bytes for each produced one.
            let written = (live_bytes + self.needed_bytes).saturating_sub(before_bytes) as f64 / seconds;
            self.latest_bytes_per_s = written;
            let weight = (seconds / 10.0).min(1.0);
            self.bytes_per_s += (written - self.bytes_per_s) * weight;
        }
        self.last = Some((now, live_bytes));
        (self.deleted_bytes, self.needed_bytes) = (0, 0);
        changed_bytes
    }
}

struct Budget {
    broker: Arc<Broker>,
    /// By log directory.
    paces: Vec<(Pace, Claim, Inherited)>,
    warned: Option<Instant>,
    /// When the log last said that records were deleted.
    told: Option<Instant>,
    losses: Arc<Losses>,
    survey: Survey,
    /// Of the log directories so far in this round: their space, and whether one is full and waits for uploads.
    space_bytes: u64,
    needs_uploads: bool,
}

/// Keeps every log directory within its budget, until it is dropped.
pub async fn keep(broker: Arc<Broker>, losses: Arc<Losses>) {
    let paces = broker.replicas.stores().iter().map(|_| Default::default()).collect();
    let survey = Survey::new(&broker);
    let mut budget =
        Budget { broker, paces, warned: None, told: None, losses, survey, space_bytes: 0, needs_uploads: false };
    loop {
        let mut is_near = false;
        let stores = budget.broker.replicas.stores().to_vec();
        let configured = u64::try_from(budget.broker.config().disk_budget_bytes).ok();
        let share = configured.map(|bytes| {
            let bytes = bytes / stores.len().max(1) as u64;
            bytes - (bytes / 32).min(MOST_PREPARED_BYTES)
        });
        let mut dangers = Vec::new();
        for (number, store) in stores.into_iter().enumerate() {
            let store: Arc<dyn StoreSpace> = store;
            is_near |= budget.keep_one(number, &store, share, &mut dangers).await;
        }
        budget.warn(dangers);
        budget.broker.replicas.archiving().note_space(take(&mut budget.space_bytes), take(&mut budget.needs_uploads));
        tokio::time::sleep(if is_near { NEAR } else { FAR }).await;
    }
}

impl Budget {
    /// Deletes records if a log directory is over its budget. Returns whether it is nearly full.
    async fn keep_one(
        &mut self,
        number: usize,
        store: &Arc<dyn StoreSpace>,
        share: Option<u64>,
        dangers: &mut Vec<Danger>,
    ) -> bool {
        let there_bytes = store.limit_to(share);
        let live_bytes = store.live_bytes();
        let Some((pace, claim, inherited)) = self.paces.get_mut(number) else { return false };
        let mut changed_bytes = pace.look(live_bytes);
        let needed_bytes = live_bytes / LIVE_PERCENT * 100;
        if matches!(store.health(), Health::LowSpace { .. }) && !store.awaits_space() {
            // Records are refused, so only coordinators write. Old records do not make room for that.
            changed_bytes = 0;
            claim.shrink_to(needed_bytes);
        }
        let bytes_per_s = pace.bytes_per_s;
        let soon_bytes = live_bytes + (pace.latest_bytes_per_s * SOON_S) as u64;
        let limit_bytes = claim.limit(share, there_bytes, needed_bytes, changed_bytes);
        let written_meanwhile = ((bytes_per_s * RECLAIMED_AFTER_S) as u64).min(limit_bytes / 4);
        // To delete some more old records is cheaper than to copy live ones, which would take the disk from producers.
        let trapped_bytes = store.trapped_bytes().min(limit_bytes / 100 * MOST_TRAPPED_PERCENT);
        let allowed_bytes = (limit_bytes / 100 * LIVE_PERCENT)
            .min(limit_bytes / 100 * LIVE_AND_TRAPPED_PERCENT - trapped_bytes)
            .saturating_sub(written_meanwhile);
        let allowed_bytes = match share {
            None => {
                let is_refused = store.is_in_demand() && store.awaits_space();
                allowed_bytes.max(inherited.keep(allowed_bytes, live_bytes, changed_bytes, is_refused))
            }
            Some(_) => allowed_bytes,
        };
        let is_taken = there_bytes < limit_bytes;
        self.space_bytes += limit_bytes.min(there_bytes);
        let cache_bytes = allowed_bytes.min(there_bytes / 100 * LIVE_PERCENT);
        let space_comes = live_bytes > cache_bytes && self.evict(number, store, cache_bytes).await;
        if space_comes {
            store.expect_space(true);
            return true;
        }
        if live_bytes <= allowed_bytes / 100 * 80 {
            store.expect_space(!is_taken);
            return soon_bytes > allowed_bytes;
        }
        // There may be 100,000 partitions, so they are looked at only now.
        let partitions = self.partitions_in(store);
        let live_bytes = live_bytes.min(store.live_bytes());
        let is_known = self.survey.refresh().await;
        let tiered = partitions.iter().filter(|partition| partition.is_tiered());
        let cached_bytes: u64 = tiered.map(|partition| partition.log().size_bytes()).sum();
        let spare_bytes = (allowed_bytes + cached_bytes).saturating_sub(live_bytes);
        dangers.extend(self.dangers(&partitions, spare_bytes, bytes_per_s));
        if live_bytes <= allowed_bytes || !is_known {
            store.expect_space(!is_taken);
            return true;
        }
        // Delete a little more, so that this is not needed again after every new record.
        let too_much_bytes = live_bytes - allowed_bytes + limit_bytes / 100;
        // When other programs have taken the space, only a budget deletes more. And replicated partitions lose nothing:
        // other replicas lead until this disk has space again.
        let is_over_budget = share == Some(limit_bytes);
        let gives_way = |partition: &Partition| !is_taken || (is_over_budget && partition.leadership().replicas <= 1);
        let may_go = |partition: &Arc<Partition>| may_lose_records(partition) && gives_way(partition);
        let deletable: Vec<_> = partitions.into_iter().filter(may_go).collect();
        let mut deleted_bytes = self.delete_oldest(&deletable, too_much_bytes, Needed::ByNobody).await;
        if deleted_bytes < too_much_bytes {
            let left_bytes = too_much_bytes - deleted_bytes;
            deleted_bytes += self.delete_oldest(&deletable, left_bytes, Needed::BySomebody).await;
        }
        store.expect_space(!is_taken && deleted_bytes > 0);
        if let Some((pace, ..)) = self.paces.get_mut(number) {
            pace.deleted_bytes += deleted_bytes;
            pace.needed_bytes += deleted_bytes.min(too_much_bytes);
        }
        true
    }

    /// Evicts archived records, the oldest first, until the log directory has no more than `most_bytes`. Returns whether
    /// that has made space, or uploads soon will.
    async fn evict(&mut self, number: usize, store: &Arc<dyn StoreSpace>, most_bytes: u64) -> bool {
        if self.broker.replicas.bucket().is_none() {
            return false;
        }
        let mut partitions = self.partitions_in(store);
        partitions.retain(|partition| uses_bucket(partition) && !partition.stays_whole());
        let wanted_bytes = store.live_bytes().saturating_sub(most_bytes) + most_bytes / 50;
        let evicted_bytes = self.delete_oldest(&partitions, wanted_bytes, Needed::OnlyInBucket).await;
        if let Some((pace, ..)) = self.paces.get_mut(number) {
            pace.deleted_bytes += evicted_bytes;
            pace.needed_bytes += evicted_bytes.min(wanted_bytes);
        }
        if evicted_bytes >= wanted_bytes {
            return true;
        }
        self.needs_uploads = true;
        let copied = partitions.iter().filter(|partition| partition.config().remote == RemoteStorage::Copy);
        let tail_bytes: u64 = copied.map(|partition| partition.log().size_bytes()).sum();
        evicted_bytes + tail_bytes >= wanted_bytes && self.broker.replicas.archiving().makes_space()
    }

    /// The partitions of a log directory whose records free space when they go.
    fn partitions_in(&self, store: &Arc<dyn StoreSpace>) -> Vec<Arc<Partition>> {
        let (mut partitions, borrowers) = (self.broker.replicas.partitions(), store.borrowers());
        let borrows = |partition: &Partition| borrowers.binary_search(&partition.log().place().local_id).is_ok();
        partitions.retain(|partition| partition.log().is_in(store) && !borrows(partition));
        partitions
    }

    /// The groups that will soon lose unread records, because there are few records left that all groups have read.
    fn dangers(&self, partitions: &[Arc<Partition>], spare_bytes: u64, bytes_per_s: f64) -> Vec<Danger> {
        let read_bytes: f64 = partitions
            .iter()
            .filter(|partition| may_lose_records(partition))
            .map(|partition| {
                let (start, end) = (partition.log().start_offset(), partition.high_watermark());
                let read = (self.survey.reads.read_by_all(partition).min(end) - start).max(0) as f64;
                partition.log().size_bytes() as f64 * read / (end - start).max(1) as f64
            })
            .sum();
        let seconds = (spare_bytes as f64 + read_bytes) / bytes_per_s.max(1.0);
        if seconds > WARNED_BEFORE.as_secs_f64() {
            return Vec::new();
        }
        let in_time = Duration::from_secs_f64(seconds);
        let mut unread: BTreeMap<&Arc<str>, i64> = BTreeMap::new();
        for partition in partitions.iter().filter(|partition| may_lose_records(partition)) {
            for read in self.survey.reads.of_partition(partition) {
                *unread.entry(&read.group).or_default() += (partition.high_watermark() - read.offset).max(0);
            }
        }
        let behind = unread.into_iter().filter(|(_, records)| *records > 0);
        behind.map(|(group, records)| Danger { group: Arc::clone(group), records, in_time }).collect()
    }

    /// Logs which groups will lose records.
    fn warn(&mut self, dangers: Vec<Danger>) {
        if !dangers.is_empty() && self.warned.is_none_or(|at| at.elapsed() >= WARNED_AGAIN) {
            self.warned = Some(Instant::now());
            for Danger { group, records, in_time } in &dangers {
                warn!(%group, records, in_s = in_time.as_secs(), "the disk's budget is nearly full: the group loses records unless it reads them first (ottla.disk.budget.bytes)");
            }
        }
        self.losses.set_dangers(dangers);
    }

    /// Deletes the oldest records of these partitions until `wanted_bytes` are free. Returns how many bytes it deleted.
    async fn delete_oldest(&mut self, partitions: &[Arc<Partition>], mut wanted_bytes: u64, needed: Needed) -> u64 {
        let mut oldest = BinaryHeap::new();
        for (number, partition) in partitions.iter().enumerate() {
            if let Some(first) = self.first_run(partition, needed).await {
                oldest.push(Reverse((first.timestamp_ms, number, first.bytes)));
            }
        }
        let mut deleted: BTreeMap<usize, u64> = BTreeMap::new();
        while wanted_bytes > 0
            && let Some(Reverse((_, number, first_bytes))) = oldest.pop()
            && let Some(partition) = partitions.get(number)
        {
            // In steps, so that the oldest records of all partitions are deleted first.
            let step_bytes = first_bytes.max(wanted_bytes / 16);
            match self.delete_some(partition, step_bytes, needed).await {
                Ok(0) => continue,
                Ok(bytes) => {
                    wanted_bytes = wanted_bytes.saturating_sub(bytes);
                    *deleted.entry(number).or_default() += bytes;
                }
                Err(error) => {
                    let (topic, partition) = (partition.topic(), partition.id().partition);
                    warn!(%topic, partition, %error, "cannot delete old records to keep the disk's budget");
                    continue;
                }
            }
            if let Some(next) = self.first_run(partition, needed).await {
                oldest.push(Reverse((next.timestamp_ms, number, next.bytes)));
            }
        }
        let deleted_bytes = deleted.values().sum();
        if deleted.is_empty() || needed == Needed::OnlyInBucket || self.told.is_some_and(|at| at.elapsed() < TOLD_EVERY)
        {
            return deleted_bytes;
        }
        self.told = Some(Instant::now());
        for (number, bytes) in deleted {
            if let Some(partition) = partitions.get(number) {
                let log_start_offset = partition.log().start_offset();
                let (topic, partition) = (partition.topic(), partition.id().partition);
                info!(%topic, partition, bytes, log_start_offset, "deleted the oldest records to keep the disk's budget (ottla.disk.budget.bytes)");
            }
        }
        deleted_bytes
    }

    /// Only records before this offset may be deleted.
    fn end_offset(&self, partition: &Partition, needed: Needed) -> i64 {
        match needed {
            Needed::ByNobody => partition.high_watermark().min(self.survey.reads.read_by_all(partition)),
            Needed::OnlyInBucket => partition.evictable_end(),
            Needed::BySomebody => partition.high_watermark(),
        }
    }

    async fn first_run(&self, partition: &Partition, needed: Needed) -> Option<First> {
        let log = partition.log();
        let start = log.start_offset();
        if start >= self.end_offset(partition, needed) {
            return None;
        }
        let place = log.place();
        let found = place.store.find_timestamp(place.local_id, i64::MIN, start).await.ok().flatten()?;
        let goes = found.last_offset < self.end_offset(partition, needed);
        goes.then_some(First { timestamp_ms: found.max_timestamp_ms, bytes: found.length_bytes })
    }

    /// Deletes about `bytes` from the beginning of a partition. Returns the number of deleted bytes.
    async fn delete_some(&self, partition: &Partition, bytes: u64, needed: Needed) -> Result<u64, LogError> {
        let log = partition.log();
        let (before, size_bytes) = (log.start_offset(), log.size_bytes());
        let retention = Retention {
            older_than_ms: None,
            keep_bytes: Some(size_bytes.saturating_sub(bytes)),
            end_offset: self.end_offset(partition, needed),
        };
        if needed == Needed::OnlyInBucket {
            return partition.evict(retention).await;
        }
        let Some(after) = log.retain(retention, Reason::FullDisk).await? else { return Ok(0) };
        if needed == Needed::BySomebody {
            self.tell_losses(partition, before, after);
        }
        Ok(size_bytes.saturating_sub(log.size_bytes()))
    }

    /// Reports which groups have lost unread records.
    fn tell_losses(&self, partition: &Partition, before: i64, after: i64) {
        for read in self.survey.reads.of_partition(partition) {
            let records = after - read.offset.max(before);
            if records <= 0 {
                continue;
            }
            let (group, topic, partition) = (&read.group, partition.topic(), partition.id().partition);
            warn!(%group, %topic, partition, records, log_start_offset = after, "the group has lost records that it had not read: the disk's budget is full (ottla.disk.budget.bytes)");
            let labels = [("consumergroup", &**group), ("topic", &**topic)];
            self.broker.metrics.counter(&table::RECORDS_LOST_TO_BUDGET, &labels).increment(records.unsigned_abs());
            let (group, topic) = (Arc::clone(group), Arc::clone(topic));
            self.losses.note(Loss { group, topic, partition, records, at: Instant::now() });
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Needed {
    OnlyInBucket,
    ByNobody,
    BySomebody,
}

struct First {
    timestamp_ms: i64,
    bytes: u64,
}

/// Whether this broker may delete old records of the partition. Followers delete what their leader deletes. If a follower's disk is full, it stops following, and no record
/// is lost.
fn may_lose_records(partition: &Partition) -> bool {
    let (config, leadership) = (partition.config(), partition.leadership());
    if leadership.replicas > 1 && partition.check_leader(-1).is_err() {
        return false;
    }
    config.cleanup_delete && (config.retention_ms >= 0 || config.retention_bytes >= 0) && !uses_bucket(partition)
}

fn uses_bucket(partition: &Partition) -> bool {
    partition.config().remote == RemoteStorage::Copy || partition.is_tiered()
}
