//! Log directories that share their space: those on one file system, or all of them under `ottla.disk.budget.bytes`.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

use super::Host;
use super::backups::SharedFiles;
use super::balance::Target;
use super::cache::uses_bucket;
use super::claim::{Claim, Inherited};
use super::forecast::Forecast;
use super::pace::{Change, Pace};
use super::space_note::{self, BUDGET, SpaceNote, TAKEN, UNREADABLE};
use crate::config::BrokerConfig;
use crate::replica::Partition;
use crate::replica::space::{DirectorySpace, EVICTION_PERCENT};
use crate::status::losses::Obstacle;
use crate::store::{Health, RecordStore};
use crate::types::TopicIdPartition;

/// The largest share of the space for live records, in percent. The rest is for deleted records that are still on disk,
/// and for prepared files.
const LIVE_PERCENT: u64 = 85;
/// The same share if all deleted records are trapped in files with live ones.
const LIVE_AND_TRAPPED_PERCENT: u64 = 95;
/// The store copies live records out of files that have more trapped bytes than this share.
const MOST_TRAPPED_PERCENT: u64 = 25;
/// Files that are ready for the next records need a 32nd of the budget, and never more than this in each directory.
const MOST_PREPARED_BYTES: u64 = 512 * 1024 * 1024;
const SOON_S: f64 = 3.0;
/// Until the space of deleted records is free, clients write for about this time.
const RECLAIMED_AFTER_S: f64 = 1.0;
/// A follower leaves the ISR when its disk is full for a moment. For this time it may still ask for room.
const IN_SYNC_LATELY: Duration = Duration::from_secs(60);

pub struct Pools {
    file_systems: Vec<Pool>,
    budget: Pool,
    budget_note: SpaceNote,
}

#[derive(Default)]
pub struct Pool {
    members: Vec<Arc<DirectorySpace>>,
    /// The members for which this pool is the nearest limit.
    pub limited: Vec<Arc<DirectorySpace>>,
    pub pace: Pace,
    pub forecast: Forecast,
    claim: Claim,
    claim_note: SpaceNote,
    inherited: Inherited,
    shared_files: SharedFiles,
    /// By how much copied records have brought the pool over its limit. They displace others only as clients write.
    copied_bytes: u64,
    /// Until the first measurement: by how much somebody has lowered the budget since the last run.
    lowered_bytes: Option<u64>,
    /// Kafka's files, at the last measurement.
    borrowed_bytes: u64,
    in_sync_at: HashMap<TopicIdPartition, Instant>,
    /// Of a file system, at the last measurement: what disk and budget have for records, and what these may take.
    capacity_bytes: u64,
    allowed_bytes: u64,
}

/// How full a pool is.
pub struct Level {
    pub live_bytes: u64,
    /// Where the stores begin to refuse records.
    pub capacity_bytes: u64,
    /// The same, with what other programs have taken beyond their share.
    pub limit_bytes: u64,
    /// Above this, records are deleted if their policy says so.
    pub allowed_bytes: u64,
    /// Above this, records are evicted.
    pub cache_bytes: u64,
    /// Whether `limit_bytes` comes from the budget, and not from a disk.
    pub is_budget: bool,
    /// Whether other programs have filled the disk.
    pub is_taken: bool,
    pub is_soon_over: bool,
}

/// The replicas in a pool.
#[derive(Default)]
pub struct Contents {
    pub own: Vec<Arc<Partition>>,
    /// Those that begin in Kafka's files. To delete their oldest records would free nothing.
    pub borrowers: Vec<Arc<Partition>>,
}

/// Space for which no record is deleted.
pub struct Spared {
    arriving_bytes: u64,
    bucket_bytes: u64,
    kafka_bytes: u64,
}

impl Spared {
    pub fn total_bytes(&self) -> u64 {
        self.arriving_bytes + self.bucket_bytes + self.kafka_bytes
    }

    pub fn largest(&self) -> Option<Obstacle> {
        let parts = [
            (self.arriving_bytes, Obstacle::Reassignment),
            (self.bucket_bytes, Obstacle::Bucket),
            (self.kafka_bytes, Obstacle::KafkaFiles),
        ];
        parts.into_iter().max_by_key(|(bytes, _)| *bytes).map(|(_, obstacle)| obstacle)
    }
}

impl Pools {
    pub async fn find(broker: &Host) -> Self {
        let (mut budget, mut budget_note) = (Pool::default(), SpaceNote::default());
        let mut earlier_budget_bytes = None;
        let mut by_device: BTreeMap<Option<u64>, Pool> = BTreeMap::new();
        for directory in &broker.replicas.space().directories {
            if directory.store.offline().is_some() {
                directory.set_nearly_full(true);
                continue;
            }

            let path = directory.store.path().to_owned();
            let look = move || {
                let notes = [TAKEN, BUDGET].map(|file| space_note::read(&path, file));
                (path.metadata().ok().map(|found| found.dev()), notes)
            };
            let (device, [taken_bytes, budget_bytes]) =
                crate::types::task::spawn_blocking(look).await.unwrap_or_default();

            let pool = by_device.entry(device).or_default();
            pool.claim = Claim::after_restart(pool.claim_note.resume(taken_bytes));
            budget_note.resume(budget_bytes);
            earlier_budget_bytes = earlier_budget_bytes.max(budget_bytes);
            pool.members.push(Arc::clone(directory));
            budget.members.push(Arc::clone(directory));
        }

        let configured_bytes = u64::try_from(broker.config().disk_budget_bytes).ok();
        let lowered_bytes = lowered_bytes(earlier_budget_bytes, configured_bytes, budget.live_bytes());
        let mut pools = Self { file_systems: by_device.into_values().collect(), budget, budget_note };
        pools.all_mut().for_each(|pool| pool.lowered_bytes = Some(lowered_bytes));
        pools
    }

    /// For the next start.
    pub async fn note_budget(&mut self, configured_bytes: Option<u64>) {
        let log_dirs = self.budget.members.iter().map(|member| member.store.path());
        self.budget_note.update(log_dirs, BUDGET, configured_bytes).await;
    }

    pub fn all_mut(&mut self) -> impl Iterator<Item = &mut Pool> {
        self.file_systems.iter_mut().chain([&mut self.budget])
    }

    /// Gives the stores their limits. Returns the level of each pool that is the nearest limit of some directory.
    pub fn measure(&mut self, configured_bytes: Option<u64>) -> Vec<Option<Level>> {
        let most_prepared_bytes = MOST_PREPARED_BYTES * self.budget.members.len() as u64;
        let budget_bytes = configured_bytes.map(|bytes| bytes - (bytes / 32).min(most_prepared_bytes));
        let mut all_copied_bytes = 0;
        let mut levels = Vec::new();

        self.budget.limited.clear();
        for pool in &mut self.file_systems {
            let copied_bytes: u64 = pool.members.iter().map(|member| member.take_copied_bytes()).sum();
            all_copied_bytes += copied_bytes;

            let is_disk_smaller = pool.limit_stores(budget_bytes, &self.budget);
            pool.limited.clear();
            if is_disk_smaller {
                pool.limited.extend_from_slice(&pool.members);
            } else {
                self.budget.limited.extend_from_slice(&pool.members);
            }
            levels.push(pool.level(budget_bytes, copied_bytes));
        }

        self.budget.capacity_bytes = budget_bytes.unwrap_or(0);
        levels.push(self.budget.level(budget_bytes, all_copied_bytes));
        levels
    }

    /// One directory of each file system that can take replicas from the others. People may also have emptied one by
    /// reassignments to other brokers. Those vacate the whole broker.
    pub fn targets(&self, config: &BrokerConfig, is_broker_vacated: bool) -> Vec<Target> {
        if self.file_systems.len() < 2 {
            return Vec::new();
        }

        let target = |pool: &Pool| {
            let takes_replicas = |one: &&Arc<DirectorySpace>| {
                one.store.health() == Health::Writable && !config.is_cordoned(one.store.path())
            };
            let directory = pool.members.iter().filter(takes_replicas).min_by_key(|one| one.vacated_at())?;
            Some(Target {
                store: Arc::clone(&directory.store),
                is_vacated: directory.vacated_at().is_some() || is_broker_vacated,
                live_bytes: pool.live_bytes(),
                allowed_bytes: pool.allowed_bytes,
                capacity_bytes: pool.capacity_bytes,
                all_stores: pool.stores().cloned().collect(),
            })
        };
        self.file_systems.iter().filter_map(target).collect()
    }
}

impl Pool {
    pub fn stores(&self) -> impl Iterator<Item = &Arc<dyn RecordStore>> {
        self.members.iter().map(|member| &member.store)
    }

    pub fn live_bytes(&self) -> u64 {
        self.stores().map(|store| store.live_bytes()).sum()
    }

    pub fn refuses_records(&self) -> bool {
        let refuses = |store: &dyn RecordStore| is_low(store) && !store.awaits_space();
        self.limited.iter().any(|member| refuses(&*member.store))
    }

    /// Notes for the next start what other programs have taken from the records.
    pub async fn note_taken(&mut self) {
        let log_dirs = self.members.iter().map(|member| member.store.path());
        self.claim_note.update(log_dirs, TAKEN, self.claim.bytes_to_remember()).await;
    }

    /// Whether the oldest records would have to go without freeing any space, because a backup has their files.
    /// `None` if that is not known yet.
    pub async fn is_held_by_backup(&mut self, live_bytes: u64) -> Option<bool> {
        let log_dirs = self.members.iter().map(|member| member.store.path());
        self.shared_files.hold_too_much(log_dirs, live_bytes).await
    }

    /// Says whether producers should wait when the pool is full, or get an error.
    pub fn expect_space(&self, comes: bool) {
        self.limited.iter().for_each(|member| member.store.expect_space(comes));
    }

    fn others(&self, member: &Arc<DirectorySpace>) -> impl Iterator<Item = &Arc<dyn RecordStore>> {
        self.members.iter().filter(move |other| !Arc::ptr_eq(other, member)).map(|other| &other.store)
    }

    /// Each store may take what the others have left of the budget. Returns whether the disk has less than that.
    fn limit_stores(&mut self, budget_bytes: Option<u64>, all: &Pool) -> bool {
        let mut capacity_bytes = u64::MAX;
        let mut is_disk_smaller = false;
        for member in &self.members {
            let others_bytes = |pool: &Pool| pool.others(member).map(|store| store.used_bytes()).sum::<u64>();
            let share_bytes = budget_bytes.map(|bytes| bytes.saturating_sub(others_bytes(all)));
            let own_bytes = member.store.limit_to(share_bytes);
            is_disk_smaller |= share_bytes != Some(own_bytes);
            capacity_bytes = capacity_bytes.min(own_bytes.saturating_add(others_bytes(self)));
        }

        self.capacity_bytes = capacity_bytes;
        is_disk_smaller
    }

    fn level(&mut self, budget_bytes: Option<u64>, counted_bytes: u64) -> Option<Level> {
        let lowered_bytes = self.lowered_bytes.take();
        let live_bytes = self.live_bytes();
        let capacity_bytes = self.capacity_bytes;
        // `ottla adopt --finish` turns Kafka's files into live records, which no client has written.
        let borrowed_bytes = self.stores().map(|store| store.borrowed_bytes()).sum();
        let adopted_bytes = std::mem::replace(&mut self.borrowed_bytes, borrowed_bytes).saturating_sub(borrowed_bytes);
        let counted_bytes = counted_bytes + adopted_bytes;
        let Change { mut client_bytes, copied_bytes } = self.pace.measure(Instant::now(), live_bytes, counted_bytes);
        if self.limited.is_empty() {
            self.claim = Claim::default();
            self.allowed_bytes = capacity_bytes / 100 * LIVE_PERCENT;
            return None;
        }
        for member in &self.limited {
            member.note_capacity(capacity_bytes, self.others(member).map(|store| store.live_bytes()).sum());
        }

        let needed_bytes = live_bytes / LIVE_PERCENT * 100;
        if self.refuses_records() {
            // Only coordinators write. Old records do not make room for that.
            client_bytes = 0;
            self.claim.shrink_to(needed_bytes);
        }
        let limit_bytes = self.claim.limit(budget_bytes, capacity_bytes, needed_bytes, client_bytes);

        let written_meanwhile = ((self.pace.bytes_per_s * RECLAIMED_AFTER_S) as u64).min(limit_bytes / 4);
        // To delete some more old records is cheaper than to copy live ones, which would take the disk from producers.
        let trapped_bytes: u64 = self.stores().map(|store| store.trapped_bytes()).sum();
        let trapped_bytes = trapped_bytes.min(limit_bytes / 100 * MOST_TRAPPED_PERCENT);
        let mut allowed_bytes = (limit_bytes / 100 * LIVE_PERCENT)
            .min(limit_bytes / 100 * LIVE_AND_TRAPPED_PERCENT - trapped_bytes)
            .saturating_sub(written_meanwhile);
        if budget_bytes.is_none() {
            let is_refused = self.stores().any(|store| store.is_in_demand() && store.awaits_space());
            allowed_bytes = allowed_bytes.max(self.inherited.keep(allowed_bytes, live_bytes, client_bytes, is_refused));
        }
        self.allowed_bytes = allowed_bytes.min(capacity_bytes);

        // On a full disk no client could write, so the copied records would be spared for ever.
        let for_room_bytes = if self.stores().any(|store| is_low(&**store)) { live_bytes / 100 } else { 0 };
        self.copied_bytes =
            self.copied_bytes.saturating_add(copied_bytes).saturating_sub(client_bytes + for_room_bytes);
        let excess_bytes = live_bytes.saturating_sub(allowed_bytes);
        self.copied_bytes = self.copied_bytes.min(excess_bytes);
        if let Some(lowered_bytes) = lowered_bytes {
            // The last process may have copied records up to its end, so no note could say how many.
            self.copied_bytes = self.copied_bytes.max(excess_bytes.saturating_sub(lowered_bytes));
        }

        let soon_bytes = (self.pace.latest_bytes_per_s * SOON_S) as u64;
        Some(Level {
            live_bytes,
            capacity_bytes,
            limit_bytes,
            allowed_bytes,
            cache_bytes: allowed_bytes.min((capacity_bytes / 100 * EVICTION_PERCENT).saturating_sub(written_meanwhile)),
            is_budget: budget_bytes == Some(limit_bytes),
            is_taken: capacity_bytes < limit_bytes,
            is_soon_over: soon_bytes > allowed_bytes.abs_diff(live_bytes),
        })
    }

    pub fn contents(&mut self, broker: &Host) -> Contents {
        let partitions = broker.replicas.partitions();
        let mut contents = Contents::default();
        for store in self.stores() {
            let borrowers = store.borrowers();
            for partition in partitions.iter().filter(|partition| partition.log().is_in(store)) {
                let borrows = borrowers.binary_search(&partition.log().place().local_id).is_ok();
                let list = if borrows { &mut contents.borrowers } else { &mut contents.own };
                list.push(Arc::clone(partition));
            }
        }

        let now = Instant::now();
        let in_sync = contents.own.iter().filter(|one| one.leadership().replicas > 1 && !one.is_catching_up());
        self.in_sync_at.extend(in_sync.map(|partition| (partition.id(), now)));
        self.in_sync_at.retain(|_, at| now.duration_since(*at) < IN_SYNC_LATELY);
        contents
    }

    /// Whether the replica comes by a reassignment, or is copied again after its broker was away.
    pub fn is_arriving(&self, partition: &Partition) -> bool {
        partition.is_catching_up() && !self.in_sync_at.contains_key(&partition.id())
    }

    pub fn spared(&self, contents: &Contents, live_bytes: u64, is_budget: bool) -> Spared {
        let size_bytes = |partition: &Arc<Partition>| partition.log().size_bytes();
        let is_for_bucket = |partition: &Partition| uses_bucket(partition) && !partition.stays_whole();
        let bucket_bytes = contents.own.iter().filter(|one| is_for_bucket(one)).map(size_bytes).sum();

        let arriving = contents.own.iter().filter(|one| self.is_arriving(one) && !is_for_bucket(one));
        let mut arriving_bytes: u64 = arriving.map(size_bytes).sum();

        // Future replicas, partitions that have just left or are set aside, and what borrowers have appended.
        let other_bytes = live_bytes.saturating_sub(contents.own.iter().map(size_bytes).sum());
        let mut kafka_bytes = 0;
        if self.borrowed_bytes == 0 {
            arriving_bytes += other_bytes;
        } else {
            let borrowers_bytes: u64 = contents.borrowers.iter().map(size_bytes).sum();
            kafka_bytes = spared_for_kafka(self.borrowed_bytes, borrowers_bytes, other_bytes, is_budget);
        }

        let arriving_bytes = arriving_bytes.max(self.copied_bytes);
        Spared { arriving_bytes, bucket_bytes, kafka_bytes }
    }
}

/// By how much a budget is below the one that the last run has noted. A backup and a folder of 0.2.0 have no note
/// either, so a budget counts as new only if the records exceed it.
fn lowered_bytes(noted_bytes: Option<u64>, configured_bytes: Option<u64>, live_bytes: u64) -> u64 {
    match (noted_bytes, configured_bytes) {
        (Some(UNREADABLE), _) | (_, None) => 0,
        (None, Some(configured)) if live_bytes <= configured => 0,
        (None, Some(_)) => u64::MAX,
        // A note may be 1 % off.
        (Some(noted), Some(configured)) => noted.saturating_sub(configured + configured / 100),
    }
}

fn is_low(store: &dyn RecordStore) -> bool {
    matches!(store.health(), Health::LowSpace { .. })
}

/// Kafka's expired segments, and what was appended to partitions that begin in its files. These have `borrowers_bytes`
/// in all, and cannot give their share.
fn spared_for_kafka(files_bytes: u64, borrowers_bytes: u64, appended_bytes: u64, is_budget: bool) -> u64 {
    let expired_bytes = files_bytes.saturating_sub(borrowers_bytes.saturating_sub(appended_bytes));
    // A budget does not count Kafka's files.
    appended_bytes + if is_budget { 0 } else { expired_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_deletes_only_for_a_new_or_lower_budget() {
        assert_eq!(lowered_bytes(None, Some(1000), 1001), u64::MAX);
        assert_eq!(lowered_bytes(None, Some(1000), 900), 0);
        assert_eq!(lowered_bytes(Some(3000), Some(1000), 900), 1990);
        for noted in [500, 1000, 1010, UNREADABLE] {
            assert_eq!(lowered_bytes(Some(noted), Some(1000), 900), 0);
        }
        assert_eq!(lowered_bytes(Some(1000), None, 900), 0);
    }

    #[test]
    fn nothing_is_deleted_for_kafkas_expired_segments() {
        assert_eq!(spared_for_kafka(550, 550, 0, false), 0);
        assert_eq!(spared_for_kafka(550, 550, 200, false), 400);
        assert_eq!(spared_for_kafka(550, 0, 0, false), 550);
        assert_eq!(spared_for_kafka(550, 550, 200, true), 200);
    }
}
