//! Watches the space of the log directories, and makes room before they are full.
//!
//! In this order: it evicts what the bucket has ([`cache`]), moves replicas to a log directory with room ([`balance`]),
//! and deletes the oldest records of topics with `ottla.disk.full.policy=delete` ([`deletion`]). If nothing of that
//! helps, the store refuses new records. [`forecast`] warns before.
//!
//! Old records make room only for what producers write. They never do for a reassignment, for records that wait for the
//! bucket, or for Kafka's files, and hardly for the files of other programs ([`claim`]) and of [`backups`].

mod backups;
mod balance;
mod cache;
mod choice;
mod claim;
mod deletion;
mod forecast;
mod host;
mod leaders;
mod pace;
mod pool;
mod space_note;
mod spread;
mod survey;
mod vacated;

use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::api::Broker;
use crate::replica::Partition;
use crate::status::losses::{Danger, DiskWarning, Losses, Obstacle};
use balance::{Balancer, Relief};
use deletion::{Deleter, Policy};
pub use host::Host;
use leaders::Leaders;
use pool::{Level, Pool, Pools};
pub use survey::Survey;

/// The interval between checks while room must be made, or soon must. Short, because producers can be fast.
const NEAR: Duration = Duration::from_millis(100);
const FAR: Duration = Duration::from_secs(1);

/// An older measurement, or request of a follower, deletes nothing: a person may have made room since.
const OUTDATED_AFTER: Duration = Duration::from_secs(3);

/// Deletion stops when the records that it may take are down to this share of the space. Otherwise each would go as
/// soon as it is acknowledged, once the topics that the policy must keep are over its limit.
const LEFT_PERCENT: u64 = 5;

struct Budget {
    broker: Arc<Host>,
    deleter: Deleter,
    balancer: Balancer,
    leaders: Leaders,
    measured_at: Instant,
}

/// What one check of all log directories has found.
#[derive(Default)]
struct Round {
    is_near: bool,
    space_bytes: u64,
    needs_uploads: bool,
    dangers: Vec<Danger>,
    warnings: Vec<DiskWarning>,
}

/// Runs until it is dropped.
pub async fn keep(broker: Arc<Broker>, losses: Arc<Losses>) {
    if !broker.config().is_broker() {
        return std::future::pending().await;
    }
    watch(Arc::new(Host::of(&broker)), Survey::new(&broker), losses).await;
}

/// Runs until it is dropped.
pub async fn watch(broker: Arc<Host>, survey: Survey, losses: Arc<Losses>) {
    Policy::current(&broker).log_default();
    let scraped = Arc::clone(&losses);
    broker.metrics.on_scrape(move |scrape| scraped.collect(scrape));

    let mut pools = Pools::find(&broker).await;
    let mut vacated = vacated::VacatedNotes::resume(&broker).await;
    let mut spreader = spread::Spreader::default();
    let mut budget = Budget {
        deleter: Deleter::new(&broker, survey, Arc::clone(&losses)),
        balancer: Balancer::default(),
        leaders: Leaders::new(&broker),
        broker: Arc::clone(&broker),
        measured_at: Instant::now(),
    };
    loop {
        budget.deleter.serve_followers().await;

        let mut round = Round::default();
        let budget_bytes = u64::try_from(broker.config().disk_budget_bytes).ok();
        pools.note_budget(budget_bytes).await;
        vacated.update(&broker).await;

        budget.measured_at = Instant::now();
        let measured = pools.measure(budget_bytes);
        let targets = pools.targets(&broker.config(), broker.cluster.image().is_vacated(broker.replicas.broker_id()));
        for (pool, level) in pools.all_mut().zip(measured) {
            pool.note_taken().await;
            let Some(level) = level else { continue };
            let obstacle = budget.make_room(pool, &level, &targets, &mut round).await;
            round.warnings.extend(forecast::look(&broker, pool, &level, obstacle));
        }

        spreader.look(&broker, &targets);
        budget.leaders.send();
        budget.deleter.warn(round.dangers);
        losses.set_disk_warnings(round.warnings);
        broker.replicas.archiving().note_space(round.space_bytes, round.needs_uploads);

        sleep(NEAR).await;
        if !round.is_near {
            let _ = timeout(FAR - NEAR, broker.replicas.space().deletion_requests.some()).await;
        }
    }
}

/// Tells the quorum's leader while no log directory has room for new partitions. Runs until it is dropped.
pub async fn report_to_controller(broker: Arc<Broker>) {
    loop {
        sleep(FAR).await;

        let config = broker.config();
        let directories = &broker.replicas.space().directories;
        if !directories.iter().any(|directory| directory.is_nearly_full()) {
            continue;
        }
        let is_full = directories.iter().all(|one| one.is_nearly_full() || config.is_cordoned(one.store.path()));
        if is_full && let Err(error) = broker.cluster.report_nearly_full().await {
            debug!(%error, "cannot tell the controller that the disks are nearly full");
        }
    }
}

impl Budget {
    /// Returns why nothing is deleted, if the policy would allow it.
    async fn make_room(
        &mut self,
        pool: &mut Pool,
        level: &Level,
        targets: &[balance::Target],
        round: &mut Round,
    ) -> Option<Obstacle> {
        let policy = Policy::current(&self.broker);
        let has_bucket = self.broker.replicas.bucket().is_some();
        round.space_bytes = round.space_bytes.saturating_add(level.capacity_bytes);
        round.is_near |= level.is_soon_over;

        if level.live_bytes <= level.cache_bytes.min(level.allowed_bytes / 100 * 80) {
            pool.expect_space(!level.is_taken && (has_bucket || policy.deletes_by_default()));
            return None;
        }

        // There may be 100,000 partitions, so they are looked at only now.
        let contents = pool.contents(&self.broker);
        let mut space_comes = false;
        if has_bucket {
            let shrunk = cache::shrink(&self.broker, &contents.own, level, &mut self.leaders).await;
            pool.pace.count_dropped(shrunk.evicted_bytes, shrunk.wanted_bytes);
            round.needs_uploads |= shrunk.needs_uploads;
            round.is_near = true;
            space_comes = shrunk.space_comes;
        }

        // When other programs have taken the space, only a budget deletes more. And replicated partitions lose nothing:
        // other replicas lead until this disk has space again.
        let gives_way = |one: &Partition| !level.is_taken || (level.is_budget && one.leadership().replicas <= 1);
        let mut deletable = contents.own.clone();
        deletable.retain(|partition| policy.may_delete(partition) && gives_way(partition));
        deletable.retain(|partition| !pool.is_arriving(partition));
        if deletable.is_empty() {
            pool.expect_space(space_comes);
            return None;
        }
        round.is_near = true;

        // The survey may take seconds, in which somebody may have made room.
        let knows_reads = self.deleter.refresh().await;
        let live_bytes = level.live_bytes.min(pool.live_bytes());
        let spared = pool.spared(&contents, live_bytes, level.is_budget);
        let counted_bytes = live_bytes.saturating_sub(spared.total_bytes());
        let spare_bytes = level.allowed_bytes.saturating_sub(counted_bytes);
        round.dangers.extend(self.deleter.dangers(&deletable, spare_bytes, pool.pace.bytes_per_s));

        if counted_bytes <= level.allowed_bytes || !knows_reads {
            let is_blocked = knows_reads && live_bytes > level.allowed_bytes + level.limit_bytes / 50;
            pool.expect_space(space_comes || !(level.is_taken || is_blocked));
            return spared.largest().filter(|_| is_blocked && !space_comes);
        }

        let relief = match level.is_budget {
            true => Relief::NoRoom,
            false => self.balancer.relieve(&self.broker, pool, &contents.own, targets).await,
        };
        let (room_comes, obstacle) = match relief {
            Relief::Moving => (true, None),
            Relief::NothingFits { log_dir } => (false, Some(Obstacle::OtherDirectory { log_dir })),
            Relief::Emptied { log_dir } => (false, Some(Obstacle::EmptiedDirectory { log_dir })),
            Relief::NoRoom => self.delete(pool, level, &deletable, counted_bytes).await,
        };
        pool.expect_space(space_comes || (room_comes && !level.is_taken));
        obstacle
    }

    /// Returns whether room comes, or else why not.
    async fn delete(
        &mut self,
        pool: &mut Pool,
        level: &Level,
        deletable: &[Arc<Partition>],
        counted_bytes: u64,
    ) -> (bool, Option<Obstacle>) {
        let is_held = if level.is_budget { Some(false) } else { pool.is_held_by_backup(level.live_bytes).await };
        if is_held == Some(true) {
            return (false, Some(Obstacle::Backup));
        }
        if is_held.is_none() || self.measured_at.elapsed() > OUTDATED_AFTER {
            return (true, None);
        }

        // A little more, so that this is not needed again after every new record.
        let excess_bytes = counted_bytes - level.allowed_bytes + level.limit_bytes / 100;
        let deletable_bytes: u64 = deletable.iter().map(|partition| partition.log().size_bytes()).sum();
        let most_bytes = deletable_bytes.saturating_sub(level.capacity_bytes / 100 * LEFT_PERCENT);
        if most_bytes == 0 {
            return (false, Some(Obstacle::KeptTopics));
        }

        let wanted_bytes = excess_bytes.min(most_bytes);
        let deleted = self.deleter.delete_oldest(deletable, wanted_bytes, &mut self.leaders).await;
        pool.pace.count_dropped(deleted.bytes, wanted_bytes);

        let room_comes = deleted.bytes > 0 || deleted.awaits_leaders;
        if room_comes {
            pool.forecast.note_deletion();
        }
        let unwilling = deleted.unwilling_leader.map(|broker_id| Obstacle::Leader { broker_id });
        (room_comes, unwilling.or((most_bytes < excess_bytes).then_some(Obstacle::KeptTopics)))
    }
}
