//! Regular tasks: retention, compaction, syncs after a time, expiry of idle producers, removal of partitions that were
//! set aside, and metric samples.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tracing::{debug, info, warn};

use super::NodeError;
use super::disk_budget;
use crate::api::Broker;
use crate::cluster::decide::tokens;
use crate::metrics::registry::UPKEEP;
use crate::peers::brokers::Brokers;
use crate::replica::clock_jumps::RetentionTime;
use crate::replica::compactor::clean_ends::CleanEnds;
use crate::replica::compactor::confirmed_time::ConfirmedTime;
use crate::replica::compactor::{Compactor, CompactorParts};
use crate::replica::confirmed_time::confirmed_time;
use crate::replica::partition::ReplicaError;
use crate::replica::partition::retention::RetentionLimit;
use crate::replica::usage;
use crate::replica::{Chosen, Partition, truncated};
use crate::status::few_replicas;
use crate::status::gauges::{self, Workers};
use crate::status::lag::{self, Lags};
use crate::status::losses::Losses;
use crate::store::{Health, RecordStore};
use crate::types::blocking::may_block;
use crate::types::id::uuid_from_text;
use crate::types::limits::RUN_TARGET_BYTES;

/// The maximum interval between checks of partitions that were set aside.
const STRAY_CHECK: Duration = Duration::from_secs(60);
/// While replicas that have moved away wait for the newest metadata.
const STRAY_RETRY: Duration = Duration::from_secs(1);
const FULL_DISK_CHECK: Duration = Duration::from_secs(2);

/// How often to compare the size of partitions with their `retention.bytes`, if their log directory has grown by so much. More often while it grows.
const SIZE_CHECK: Duration = Duration::from_millis(250);
const FAST_SIZE_CHECK: Duration = Duration::from_millis(100);
const GROWTH_BYTES: u64 = 16 * 1024 * 1024;

/// The key accepts any number, and each checkpoint visits all partitions.
const SHORTEST_CHECKPOINT: Duration = Duration::from_millis(100);

const CONFIRMATION_RETRY: Duration = Duration::from_millis(500);
/// An election takes less.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(30);

/// The longest timer. The largest value of `log.flush.scheduler.interval.ms` means never.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tasks, which run until they are dropped. They are separate, so that one that waits for a disk does not delay the
/// others.
pub fn tasks(broker: &Arc<Broker>, losses: Arc<Losses>) -> Vec<Task> {
    let drop_check = crate::archive::drop_check(Arc::clone(&broker.replicas), Arc::clone(&broker.cluster));
    let mut tasks: Vec<Task> = vec![
        Box::pin(producers(Arc::clone(broker))),
        Box::pin(Arc::clone(&broker.transactions).end_hanging()),
        Box::pin(Arc::clone(&broker.transactions).keep_noting_settled()),
        Box::pin(Arc::clone(&broker.groups).keep_correcting_offsets()),
        Box::pin(Arc::clone(&broker.groups).keep_marking_losses()),
        Box::pin(super::lost_tails::keep_correcting_share_groups(Arc::clone(broker))),
        Box::pin(super::producer_limit::keep(Arc::clone(broker))),
        Box::pin(super::rewinds::finish_fences(Arc::clone(broker))),
        Box::pin(super::rewinds::mark_finalised_upgrade(Arc::clone(broker))),
        Box::pin(super::clock_note::keep(Arc::clone(broker))),
        Box::pin(super::scrubber::keep(Arc::clone(broker))),
        Box::pin(offset_expiry(Arc::clone(broker))),
        Box::pin(strays(Arc::clone(broker))),
        Box::pin(high_watermarks(Arc::clone(broker))),
        Box::pin(share_states(Arc::clone(broker))),
        Box::pin(delegation_tokens(Arc::clone(broker))),
        Box::pin(disk_budget::keep(Arc::clone(broker), losses)),
        Box::pin(disk_budget::report_to_controller(Arc::clone(broker))),
        Box::pin(usage::report(Arc::clone(&broker.replicas), Arc::clone(&broker.cluster), broker.shared_config())),
        Box::pin(Arc::clone(&broker.cluster).keep_balanced(broker.shared_config(), drop_check)),
        Box::pin(Arc::clone(&broker.schemas).follow()),
    ];
    for store in broker.replicas.stores() {
        tasks.push(Box::pin(retention(Arc::clone(broker), Arc::clone(store))));
        tasks.push(Box::pin(sizes(Arc::clone(broker), Arc::clone(store))));
        tasks.push(Box::pin(flushes(Arc::clone(broker), Arc::clone(store))));
    }
    tasks
}

fn partitions_in(broker: &Broker, store: &Arc<dyn RecordStore>) -> Vec<Arc<Partition>> {
    broker.replicas.partitions().into_iter().filter(|partition| partition.log().is_in(store)).collect()
}

/// Those that only measure and warn.
pub fn reports(broker: &Arc<Broker>, workers: Arc<Workers>, lags: Arc<Lags>) -> Vec<Task> {
    vec![
        Box::pin(samples(Arc::clone(broker), workers)),
        Box::pin(few_replicas::watch(Arc::clone(broker))),
        Box::pin(lag::watch(Arc::clone(broker), lags)),
    ]
}

fn has_cleaner(broker: &Broker) -> bool {
    let config = broker.config();
    config.log_cleaner_enable && config.log_cleaner_threads > 0
}

/// Starts the thread for compaction, if the broker has one.
pub fn compactor(broker: &Arc<Broker>) -> Result<Option<Compactor>, NodeError> {
    if !has_cleaner(broker) {
        return Ok(None);
    }
    let configured = Arc::clone(broker);
    let brokers = Brokers::new(&broker.quorum_leader, broker.id, &broker.config().listeners.inter_broker);
    let parts = CompactorParts {
        clean_ends: CleanEnds::new(brokers),
        time: ConfirmedTime::new(Arc::clone(&broker.cluster)),
        replicas: Arc::clone(&broker.replicas),
        config: Arc::new(move || configured.config()),
        clock: Arc::clone(&broker.clock),
        open_memory: broker.open_memory.clone(),
        metrics: Arc::clone(&broker.metrics),
    };
    Compactor::start(parts).map(Some).map_err(|source| NodeError::Io { what: "starting compaction", source })
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0)).clamp(Duration::from_millis(1), NEVER)
}

/// Ticks after `first`, then at each `interval`. Missed ticks are skipped.
fn every(first: Duration, interval: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(Instant::now() + first, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// For the time before [`tasks`] run. A histogram keeps each recorded value in memory until the next upkeep.
pub async fn metrics(broker: Arc<Broker>) {
    let mut ticks = every(UPKEEP, UPKEEP);
    loop {
        ticks.tick().await;
        broker.metrics.upkeep();
    }
}

async fn samples(broker: Arc<Broker>, workers: Arc<Workers>) {
    let mut ticks = every(Duration::ZERO, UPKEEP);
    loop {
        ticks.tick().await;
        gauges::sample(&broker, &workers);
    }
}

async fn producers(broker: Arc<Broker>) {
    let interval = millis(i64::from(broker.config().producer_id_expiration_check_interval_ms));
    let mut ticks = every(interval, interval);
    loop {
        ticks.tick().await;
        let time = wait_for_time(&broker).await;
        let expiration_ms = i64::from(broker.config().producer_id_expiration_ms);
        let now_ms = time.now_for_ms(expiration_ms);
        for partition in broker.replicas.partitions() {
            if let Err(error) = partition.log().expire_producers(now_ms, expiration_ms) {
                warn!(topic = %partition.topic(), partition = partition.id().partition, %error, "cannot remove idle producers");
            }
        }
    }
}

/// Removes delegation tokens that have expired. Only the quorum's leader does.
async fn delegation_tokens(broker: Arc<Broker>) {
    let interval = millis(broker.config().delegation_token_expiry_check_interval_ms);
    let mut ticks = every(interval, interval);
    loop {
        ticks.tick().await;
        let now_ms = broker.clock.wall_ms();
        let has_expired = broker.cluster.image().delegation_tokens().any(|token| token.is_expired(now_ms));
        if has_expired
            && broker.cluster.is_leader()
            && let Err(error) = broker.cluster.propose(move |image| tokens::remove_expired(image, now_ms)).await
        {
            warn!(%error, "cannot remove expired delegation tokens");
        }
    }
}

async fn strays(broker: Arc<Broker>) {
    if !broker.config().is_broker() {
        return;
    }

    let delay_ms = match broker.config().stray_delete_delay_ms {
        ..0 => i64::MAX,
        delay_ms => delay_ms,
    };
    let interval = millis(delay_ms / 4).clamp(Duration::from_millis(100), STRAY_CHECK);
    tokio::join!(remove_strays(&broker, interval, delay_ms), remove_truncated(&broker, interval, delay_ms));
}

async fn remove_strays(broker: &Broker, interval: Duration, delay_ms: i64) {
    let mut ticks = every(Duration::ZERO, interval);
    let mut was_behind = false;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = broker.replicas.next_suspension() => {}
            () = tokio::time::sleep(STRAY_RETRY), if was_behind => {}
        }
        let image = broker.cluster.image();
        was_behind = broker.replicas.may_be_behind(&image);
        let now_ms = broker.replicas.clock_jumps().now_for_ms(broker.clock.wall_ms(), delay_ms);
        if let Err(error) = broker.replicas.remove_strays(&image, now_ms, delay_ms).await {
            warn!(%error, "cannot remove partitions that were set aside");
        }
    }
}

async fn remove_truncated(broker: &Broker, interval: Duration, delay_ms: i64) {
    let mut ticks = every(Duration::ZERO, interval);
    loop {
        ticks.tick().await;
        let time = wait_for_time(broker).await;
        let now = UNIX_EPOCH + Duration::from_millis(time.now_ms.try_into().unwrap_or(0));
        let image = broker.cluster.image();
        for store in broker.replicas.stores() {
            let log_dir = store.path().to_owned();
            let delay = Duration::from_millis(delay_ms.unsigned_abs());
            let (replicas, image) = (Arc::clone(&broker.replicas), Arc::clone(&image));
            let time = time.clone();
            let delay_of = move |topic: &str| {
                // The store's recovery knows only the ids of topics.
                let by_id = uuid_from_text(topic).and_then(|id| image.topic_name(&id));
                let topic = by_id.map_or(topic, |name| &**name);
                let config = replicas.topic_config(&image, topic);
                let delay = config.map_or(delay, |config| truncated::retention(&config).max(delay));

                let jumped_ms = time.jumped_ms(delay.as_millis().try_into().unwrap_or(i64::MAX));
                delay.saturating_add(Duration::from_millis(jumped_ms.unsigned_abs()))
            };
            let removal = async { spawn_blocking(move || truncated::remove_old(&log_dir, now, delay_of)).await };
            if let Some(Ok(Err(error))) = broker.replicas.unless_directory_stalled(store.path(), removal).await {
                warn!(log_dir = %store.path().display(), %error, "cannot delete old files of truncated records");
            }
        }
    }
}

/// `retention.ms` and `retention.bytes`, every `log.retention.check.interval.ms`.
async fn retention(broker: Arc<Broker>, store: Arc<dyn RecordStore>) {
    let config = broker.config();
    let mut ticks = every(millis(config.log_initial_task_delay_ms), millis(config.log_retention_check_interval_ms));
    ticks.tick().await;
    loop {
        let changes = broker.replicas.changes();
        let moved = retention_round(&broker, || partitions_in(&broker, &store)).await;
        if moved > 0 {
            info!(partitions = moved, "deleted expired records");
        }

        tokio::select! {
            _ = ticks.tick() => {}
            () = wait_for_change_on_full_disk(&broker, changes) => {}
        }
    }
}

/// Producers are refused, and somebody may have lowered a retention to make room for them.
async fn wait_for_change_on_full_disk(broker: &Broker, seen_changes: u64) {
    let is_full = || broker.replicas.stores().iter().any(|store| matches!(store.health(), Health::LowSpace { .. }));
    loop {
        tokio::time::sleep(FULL_DISK_CHECK).await;
        if broker.replicas.changes() != seen_changes && is_full() {
            return;
        }
    }
}

/// `retention.bytes` between these checks. Fast clients would fill the disk until the next one.
async fn sizes(broker: Arc<Broker>, store: Arc<dyn RecordStore>) {
    let (mut limited, mut checked_bytes, mut pause) = (Chosen::default(), 0, SIZE_CHECK);
    loop {
        tokio::time::sleep(pause).await;
        checked_bytes = store.live_bytes().min(checked_bytes);
        if store.live_bytes() < checked_bytes + GROWTH_BYTES {
            pause = SIZE_CHECK;
            continue;
        }
        pause = FAST_SIZE_CHECK;
        limited.follow(&broker.replicas, |partition| partition.config().retention_bytes >= 0);
        let is_too_large = |partition: &Arc<Partition>| {
            let most_bytes = u64::try_from(partition.config().retention_bytes).unwrap_or(u64::MAX);
            // One run more than that may stay.
            let is_over = partition.log().size_bytes() > most_bytes.saturating_add(RUN_TARGET_BYTES as u64);
            is_over && partition.log().is_in(&store)
        };
        let too_large = || Vec::from_iter(limited.partitions().iter().filter(|one| is_too_large(one)).cloned());
        let has_deleted = !too_large().is_empty() && retention_round(&broker, too_large).await > 0;

        // A round does not count what was written meanwhile, so another one may have to follow.
        checked_bytes = if has_deleted { 0 } else { store.live_bytes() };
    }
}

/// Gives the groups the time by which their offsets expire.
async fn offset_expiry(broker: Arc<Broker>) {
    let environment = broker.groups.environment();
    let mut ticks = every(Duration::ZERO, millis(environment.config().offsets_retention_check_interval_ms / 2));
    loop {
        ticks.tick().await;
        let time = wait_for_time(&broker).await;
        environment.limit_expiry(time.now_for_ms(environment.config().offsets_retention_ms));
    }
}

/// Waits until the other nodes confirm a time.
async fn wait_for_time(broker: &Broker) -> RetentionTime {
    until_confirmed(|| confirmed_time(&broker.cluster, &broker.replicas)).await
}

async fn until_confirmed<T, F: Future<Output = Option<T>>>(ask: impl Fn() -> F) -> T {
    let mut warns_at = Some(Instant::now() + CONFIRMED_WITHIN);
    loop {
        if let Some(confirmed) = ask().await {
            return confirmed;
        }
        if warns_at.take_if(|at| *at <= Instant::now()).is_some() {
            warn!("retention and compaction wait until the quorum confirms that this broker has the newest settings");
        }
        tokio::time::sleep(CONFIRMATION_RETRY).await;
    }
}

/// Deletes what had expired before the quorum confirmed this broker's settings. Returns in how many partitions.
async fn retention_round(broker: &Broker, partitions: impl Fn() -> Vec<Arc<Partition>> + Sync) -> u32 {
    let ask = || async {
        let mut limits = Vec::new();
        for partition in partitions() {
            match partition.retention_limit(needs_room(broker, &partition)).await {
                Ok(limit) => limits.push((partition, limit)),
                Err(error) => warn_of_failed_retention(&partition, &error),
            }
        }
        confirmed_time(&broker.cluster, &broker.replicas).await.map(|time| (limits, time))
    };
    let (limits, time) = until_confirmed(ask).await;

    let mut moved = 0;
    for (partition, limit) in limits {
        moved += u32::from(retain(broker, &partition, limit, &time).await);
    }
    moved
}

fn needs_room(broker: &Broker, partition: &Partition) -> bool {
    broker.replicas.space().directories.iter().any(|one| partition.log().is_in(&one.store) && one.needs_room())
}

fn warn_of_failed_retention(partition: &Partition, error: &ReplicaError) {
    let (topic, index) = (partition.topic(), partition.id().partition);
    warn!(%topic, partition = index, %error, "cannot delete expired records; trying again at the next check");
}

/// Returns whether records were deleted.
async fn retain(broker: &Broker, partition: &Partition, limit: RetentionLimit, time: &RetentionTime) -> bool {
    // In Kafka, only the cleaner applies the retention of `compact,delete`.
    if partition.config().cleanup_compact && !has_cleaner(broker) {
        return false;
    }

    let (topic, index) = (partition.topic(), partition.id().partition);
    match partition.retain(limit, time).await {
        Ok(None) => false,
        Ok(Some(log_start_offset)) => {
            debug!(%topic, partition = index, log_start_offset, "deleted expired records");
            true
        }
        Err(error) => {
            warn_of_failed_retention(partition, &error);
            false
        }
    }
}

/// `flush.ms`, every `log.flush.scheduler.interval.ms`.
async fn flushes(broker: Arc<Broker>, store: Arc<dyn RecordStore>) {
    let interval = millis(broker.config().log_flush_scheduler_interval_ms);
    if interval == NEVER {
        return;
    }
    let mut ticks = every(interval, interval);
    loop {
        ticks.tick().await;
        for partition in partitions_in(&broker, &store) {
            let flush_ms = partition.config().flush_ms;
            if let Err(error) = partition.log().flush_after(flush_ms, broker.clock.wall_ms()).await {
                warn!(topic = %partition.topic(), partition = partition.id().partition, %error, "cannot sync");
            }
        }
    }
}

async fn high_watermarks(broker: Arc<Broker>) {
    let interval = millis(broker.config().replica_high_watermark_checkpoint_interval_ms).max(SHORTEST_CHECKPOINT);
    let mut ticks = every(interval, interval);
    loop {
        ticks.tick().await;
        store_high_watermarks(&broker);
    }
}

pub(super) fn store_high_watermarks(broker: &Broker) {
    if broker.cluster.image().brokers().count() > 1 {
        may_block(|| broker.replicas.partitions().iter().for_each(|partition| partition.store_high_watermark()));
    }
}

/// Deletes old records of `__share_group_state`.
async fn share_states(broker: Arc<Broker>) {
    let interval = millis(broker.config().share_coordinator_state_topic_prune_interval_ms.into());
    let mut ticks = every(interval, interval);
    loop {
        ticks.tick().await;
        broker.share_groups.states.coordinator.prune().await;
    }
}
