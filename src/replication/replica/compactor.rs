//! Compacts partitions with `cleanup.policy=compact` in the background: one after the other, the dirtiest first.
//!
//! The compactor has its own thread with a low priority. Requests and the store's writer come first when the processors
//! are busy.

pub mod clean_ends;
pub mod confirmed_time;
mod heads;
mod status;

use ahash::RandomState;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::{Chosen, Partition, ReplicaManager};
use crate::config::BrokerConfig;
use crate::config::topic::TopicConfig;
use crate::log::LogError;
use crate::log::compaction::dirt::{Dirt, Rules};
use crate::log::compaction::pass::{CompactionError, Order, Report, compact};
use crate::metrics::Registry;
use crate::store::{Health, Reserve, StoreError};
use crate::types::budget::Budget;
use crate::types::pace::Pace;
use crate::types::time::SharedClock;
use crate::types::{TopicIdPartition, topic_name};
use clean_ends::CleanEnds;
use confirmed_time::{ConfirmedTime, Limit};
use heads::HeadLimits;
use status::{Status, Tally};

/// Added to the nice value of the thread. With this, the thread gets a tenth of a processor that one other thread keeps
/// busy, and less if there are more.
const NICENESS: i32 = 10;

/// The newest records of an internal topic that are not compacted. A coordinator reads its whole log before it answers,
/// so this log must stay short.
const INTERNAL_HEAD_BYTES: u64 = 1024 * 1024;

/// How often to look at internal topics, if `log.cleaner.backoff.ms` is longer.
const INTERNAL_CHECK: Duration = Duration::from_secs(1);

/// The pause before a partition is tried again after an error.
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub struct CompactorParts {
    pub replicas: Arc<ReplicaManager>,
    pub clean_ends: CleanEnds,
    pub time: ConfirmedTime,
    /// Returns the current configuration.
    pub config: Arc<dyn Fn() -> Arc<BrokerConfig> + Send + Sync>,
    pub clock: SharedClock,
    /// For decompressed batches.
    pub open_memory: Budget,
    pub metrics: Arc<Registry>,
}

/// The running thread. The drop stops it and waits for its end, which comes after the current batch.
pub struct Compactor {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Compactor {
    pub fn start(parts: CompactorParts) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let (stop, stopped) = oneshot::channel();
        let status = Status::shown_by(&parts.metrics, &parts.clock);
        let (pace, shown) = (Arc::default(), Arc::clone(&status));
        let work = Work {
            parts,
            status,
            compacted: Chosen::default(),
            known: HashMap::default(),
            heads: HeadLimits::default(),
            was_last_internal: false,
            pace,
        };
        let thread = std::thread::Builder::new().name("compactor".into()).spawn(move || {
            if let Err(error) = lower_priority() {
                debug!(%error, "cannot lower the priority of the compaction thread");
            }
            let until_stopped = async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    () = work.run() => {}
                }
            };
            if catch_unwind(AssertUnwindSafe(|| LocalSet::new().block_on(&runtime, until_stopped))).is_err() {
                shown.died();
                error!("the compaction thread has panicked, so nothing is compacted any more; restart the broker and report the panic");
            }
        })?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Changes the calling thread only: on Linux, each thread has its own priority.
fn lower_priority() -> rustix::io::Result<()> {
    let before = rustix::process::getpriority_process(None)?;
    rustix::process::setpriority_process(None, before + NICENESS)
}

/// What the compactor remembers of a partition.
struct Known {
    /// A replica that has moved away and back has the same id, and another log.
    partition: Weak<Partition>,
    dirt: Dirt,
    /// A run below this offset has a batch that cannot be opened. `i64::MAX` stands for damage. It is not tried again until the log
    /// starts there, or the broker restarts.
    uncleanable_below: i64,
    /// Whether its last pass ended because the disk had no room.
    lacked_room: bool,
    rests_until: Instant,
}

struct Due {
    partition: Arc<Partition>,
    /// The settings by which it is due.
    config: Arc<TopicConfig>,
    clean_end: i64,
    cleanable_end: i64,
    truncations: usize,
    priority: Priority,
}

/// A broker that is cut off would not hear that a person has taken a wrong setting back.
fn may_have_old_settings(partition: &Partition) -> bool {
    partition.is_lease_over() && !topic_name::is_internal(partition.topic())
}

/// Whether a pass that began under the settings `before` could remove what those of `now` keep.
fn keeps_more(now: &TopicConfig, before: &TopicConfig) -> bool {
    !now.cleanup_compact
        || now.min_compaction_lag_ms > before.min_compaction_lag_ms
        || now.delete_retention_ms > before.delete_retention_ms
}

/// The highest goes first, and earlier fields count more.
///
/// A pass that waits for room holds up all others, and its log stays as dirty as it was. So the ratio alone would let a
/// few such logs keep the compactor busy for ever.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
struct Priority {
    /// Internal topics may use all of the reserve.
    has_room: bool,
    /// On a full disk, internal topics and others take turns, because commits never end.
    is_its_turn: bool,
    had_room_last_time: bool,
    ratio: f64,
}

struct Work {
    parts: CompactorParts,
    status: Arc<Status>,
    /// The partitions with `cleanup.policy=compact`.
    compacted: Chosen,
    known: HashMap<TopicIdPartition, Known, RandomState>,
    heads: HeadLimits,
    was_last_internal: bool,
    pace: Arc<Pace>,
}

impl Work {
    async fn run(mut self) {
        let mut looked_at_all = Instant::now();
        loop {
            let backoff_ms = (self.parts.config)().log_cleaner_backoff_ms;
            let backoff = Duration::from_millis(u64::try_from(backoff_ms).unwrap_or(0).max(1));
            tokio::time::sleep(backoff.min(INTERNAL_CHECK)).await;
            let only_internal = looked_at_all.elapsed() < backoff;
            self.parts.time.forget();
            while let Some(due) = self.dirtiest(only_internal).await {
                self.compact(&due).await;
                self.was_last_internal = topic_name::is_internal(due.partition.topic());
                // Otherwise steady commits could keep this round going, and no other topic would be looked at.
                if only_internal && looked_at_all.elapsed() >= backoff {
                    break;
                }
            }
            if !only_internal {
                looked_at_all = Instant::now();
            }
        }
    }

    /// Checks the partitions with `cleanup.policy=compact`. Returns the dirtiest one that should be compacted.
    async fn dirtiest(&mut self, only_internal: bool) -> Option<Due> {
        let now_ms = self.parts.clock.wall_ms();
        let replicas = Arc::clone(&self.parts.replicas);
        let log_dirs = replicas.stores().iter().map(|store| (store.path().display().to_string(), (0, 0)));
        let mut tally = Tally { uncleanable: log_dirs.collect(), ..Tally::default() };
        let mut dirtiest: Option<Due> = None;
        if self.compacted.follow(&replicas, |partition| partition.config().cleanup_compact) {
            let present: HashSet<_> = self.compacted.partitions().iter().map(Arc::as_ptr).collect();
            self.known.retain(|_, known| present.contains(&known.partition.as_ptr()));
        }
        let compacted = std::mem::take(&mut self.compacted);
        let has_others = || compacted.partitions().iter().any(|partition| !topic_name::is_internal(partition.topic()));
        if !only_internal && has_others() {
            self.parts.time.renew(Arc::clone(&replicas), compacted.partitions()).await;
            self.heads = HeadLimits::measure(&replicas, compacted.partitions());
        }
        for partition in compacted.partitions() {
            let limit = match topic_name::is_internal(partition.topic()) {
                // Coordinators need only the newest values, whatever the settings say.
                true => Some(Limit { now_ms, end_offset: i64::MAX }),
                false => self.parts.time.limit_of(partition),
            };
            let Some(limit) = limit else { continue };
            match self.look(partition, limit, &mut tally).await {
                Ok(Some(due)) if dirtiest.as_ref().is_none_or(|most| due.priority > most.priority) => {
                    dirtiest = Some(due)
                }
                Ok(_) => {}
                Err(error) => self.failed(partition, &error.into()),
            }
        }
        self.compacted = compacted;
        if !only_internal {
            self.status.looked(now_ms, tally);
        }
        dirtiest
    }

    async fn look(
        &mut self,
        partition: &Arc<Partition>,
        Limit { now_ms, end_offset }: Limit,
        tally: &mut Tally,
    ) -> Result<Option<Due>, LogError> {
        let log = partition.log();
        let place = log.place();
        let health = place.store.health();
        let is_internal = topic_name::is_internal(partition.topic());
        let config = partition.config();
        let mut rules = Rules::of(&config, matches!(health, Health::LowSpace { .. }));
        let most_head_bytes = if is_internal { INTERNAL_HEAD_BYTES } else { self.heads.bytes_in(place.store.path()) };
        rules.head_bytes = rules.head_bytes.min(most_head_bytes);
        rules.min_lag_ms = rules.min_lag_ms.saturating_add(self.parts.time.jumped_ms(rules.min_lag_ms));
        let known = match self.known.entry(partition.id()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let clean_end = log.clean_end();
                let dirt = Dirt::new(clean_end.as_ref().map_or(0, |offset| *offset), rules);
                let known = place.insert(Known {
                    partition: Arc::downgrade(partition),
                    dirt,
                    uncleanable_below: 0,
                    lacked_room: false,
                    rests_until: Instant::now(),
                });
                clean_end?;
                known
            }
        };
        if log.start_offset() < known.uncleanable_below {
            if let Some((partitions, bytes)) = tally.uncleanable.get_mut(&place.store.path().display().to_string()) {
                *partitions += 1;
                *bytes += known.dirt.cleanable_bytes();
            }
            return Ok(None);
        }
        let is_held = log.is_moving() || log.is_content_kept() || partition.gap().is_some() || partition.is_tiered();
        let is_held = is_held || may_have_old_settings(partition);
        // A pass on a hung disk would stop the compaction of all other log directories.
        let is_stalled = self.parts.replicas.is_stalled(log);
        if matches!(health, Health::ReadOnly { .. }) || is_stalled || is_held || known.rests_until > Instant::now() {
            return Ok(None);
        }
        let update = known.dirt.update(log, || partition.last_stable_offset().min(end_offset), rules, now_ms);
        if self.parts.replicas.unless_stalled(log, update).await.transpose()?.is_none() {
            return Ok(None);
        }
        let (dirt, size_bytes) = (&known.dirt, log.size_bytes());
        let ratio = dirt.ratio(size_bytes);
        tally.max_ratio = tally.max_ratio.max(ratio);
        tally.max_delay_ms = tally.max_delay_ms.max(dirt.delay_ms(now_ms));
        let (clean_end, cleanable_end, truncations) = (dirt.clean_end(), dirt.cleanable_end(), dirt.truncations());
        let is_due = dirt.is_due(size_bytes, now_ms);
        let priority = Priority {
            has_room: place.store.reserve_after(0) == Reserve::Enough || (is_internal && !known.lacked_room),
            is_its_turn: is_internal != self.was_last_internal && place.store.headroom_bytes() == 0,
            had_room_last_time: !known.lacked_room,
            ratio,
        };
        Ok(is_due.then(|| Due {
            partition: Arc::clone(partition),
            config,
            clean_end,
            cleanable_end,
            truncations,
            priority,
        }))
    }

    async fn compact(&mut self, due: &Due) {
        let (partition, config, begun) = (&due.partition, (self.parts.config)(), Instant::now());
        let mut purgeable_end = partition.purgeable_end();
        if purgeable_end > 0 {
            purgeable_end = purgeable_end.min(self.parts.clean_ends.lowest(partition.id()).await);
        }

        // If the clocks differ, tombstones stay from the later time on, until the earlier one has passed their horizon.
        let own_ms = self.parts.clock.wall_ms();
        let delete_retention_ms = due.config.delete_retention_ms;
        let now_ms = self.parts.time.advanced_ms(delete_retention_ms).map_or(own_ms, |time_ms| time_ms.min(own_ms));
        let order = Order {
            clean_end: due.clean_end,
            cleanable_end: due.cleanable_end,
            now_ms,
            delete_retention_ms: delete_retention_ms.saturating_add(own_ms - now_ms),
            purgeable_end,
            is_schemas_topic: **partition.topic() == *topic_name::SCHEMAS_TOPIC,
            is_internal: topic_name::is_internal(partition.topic()),
            key_bytes: usize::try_from(config.compaction_memory_bytes()).unwrap_or(usize::MAX),
            load_factor: config.log_cleaner_io_buffer_load_factor,
            truncations: due.truncations,
        };

        // A pass on a disk that hangs is left running. If it were dropped, a move or the mender could begin before the
        // store has done the replacement that it has queued.
        let pass = spawn_local(self.pass(due, order));
        let Some(ended) = self.parts.replicas.unless_stalled(partition.log(), pass).await else { return };
        match ended.unwrap_or_else(|error| resume_unwind(error.into_panic())) {
            Ok(report) => {
                let took = begun.elapsed();
                self.status.compacted(&report, took);
                debug!(topic = %partition.topic(), partition = partition.id().partition, took_ms = took.as_millis(), ?report, "compacted");
                if let Some(known) = self.known.get_mut(&partition.id()) {
                    known.dirt = known.dirt.clean_up_to(report.clean_end);
                    known.lacked_room = false;
                }
            }
            Err(error) => self.failed(partition, &error),
        }
    }

    fn pass(&self, due: &Due, order: Order) -> impl Future<Output = Result<Report, CompactionError>> + use<> {
        let (partition, begun_under) = (Arc::clone(&due.partition), Arc::clone(&due.config));
        let (pace, config) = (Arc::clone(&self.pace), Arc::clone(&self.parts.config));
        let open_memory = self.parts.open_memory.clone();
        async move {
            // The topic may be changed or deleted during the compaction.
            let go_on = async |bytes| {
                pace.spend(bytes, || config().log_cleaner_io_max_bytes_per_second).await;
                // A move and the mender wait for its end.
                let is_in_the_way = partition.log().is_moving() || partition.gap().is_some();
                let may_keep_more = keeps_more(&partition.config(), &begun_under) || may_have_old_settings(&partition);
                !may_keep_more && !partition.is_gone() && !is_in_the_way
            };
            compact(partition.log(), &order, &open_memory, go_on).await
        }
    }

    fn failed(&mut self, partition: &Partition, error: &CompactionError) {
        let Some(known) = self.known.get_mut(&partition.id()) else { return };
        known.rests_until = Instant::now() + RETRY_AFTER;
        known.lacked_room = *error == CompactionError::NoRoom;
        let (topic, index) = (partition.topic(), partition.id().partition);
        match error {
            CompactionError::Stopped => known.rests_until = Instant::now(),
            // The topic was deleted.
            CompactionError::Log(LogError::Store(StoreError::UnknownPartition(_))) => {}
            // It is copied again from another replica.
            CompactionError::Log(error) if partition.read_failed(error) => {}
            // The mender has said why it cannot.
            CompactionError::Log(error) if error.is_damage() && partition.leadership().replicas > 1 => {}
            CompactionError::Log(error) if error.is_damage() => {
                known.uncleanable_below = i64::MAX;
                error!(%topic, partition = index, %error, "cannot compact a damaged partition; if it has no other replica to copy from, stop the broker and run `ottla store repair`");
            }
            CompactionError::Unreadable { offset, .. } => {
                known.uncleanable_below = offset + 1;
                error!(%topic, partition = index, %error, "cannot compact a partition until that batch is deleted");
            }
            error => {
                warn!(%topic, partition = index, %error, "cannot compact a partition; the broker tries again in a minute")
            }
        }
    }
}
