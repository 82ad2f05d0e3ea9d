//! `ottla.disk.full.policy=delete`: deletes the records that [`choice`] names, and reports which groups lose some.
//!
//! Only a leader deletes, and its followers do the same. A broker asks the leaders of the partitions that it follows.
//! If they do not delete, its disk fills: it never takes newer records of its own partitions instead.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};

use super::cache::uses_bucket;
use super::choice::{self, Bounds, Cut};
use super::leaders::Leaders;
use super::survey::Survey;
use super::{FAR, Host, OUTDATED_AFTER};
use crate::config::disk_full::{DiskFullPolicy, limits_retention};
use crate::config::{BrokerConfig, TopicConfig};
use crate::log::removal::Reason;
use crate::metrics::table;
use crate::replica::Partition;
use crate::replica::space::DeletionRequest;
use crate::status::losses::{Danger, Loss, Losses};
use crate::types::{BrokerId, TopicIdPartition};

/// How often the log says that records of a partition were deleted.
const TOLD_EVERY: Duration = Duration::from_secs(60);
/// A group is warned when it will lose records within this time.
const WARNED_BEFORE: Duration = Duration::from_secs(3600);
/// The warning is repeated after this time.
const WARNED_AGAIN: Duration = Duration::from_secs(600);
/// Producers wait so long for a leader to delete. Then they get an error.
const LEADER_PATIENCE: Duration = Duration::from_secs(10);
/// If a write of the metadata log takes longer, it may be a change of the policy.
const METADATA_STALL: Duration = Duration::from_secs(1);

/// What decides the policy of a topic, besides its own configuration.
pub struct Policy {
    config: Arc<BrokerConfig>,
    cluster_refuses: bool,
    may_have_moved_replicas: bool,
    /// Whether this broker may not have heard of a change to `refuse`.
    may_be_outdated: bool,
    /// Such a budget was meant in another unit, or as "off". To delete all records would gain nothing.
    is_budget_too_small: bool,
}

impl Policy {
    pub fn current(broker: &Host) -> Self {
        let image = broker.cluster.image();
        let config = broker.config();
        let budget_bytes = u64::try_from(config.disk_budget_bytes).unwrap_or(u64::MAX);
        let stores = broker.replicas.stores();
        Self {
            config,
            is_budget_too_small: stores.iter().any(|store| budget_bytes < store.smallest_budget_bytes()),
            cluster_refuses: image.refuses_when_full_by_default(),
            may_have_moved_replicas: image.may_have_moved_replicas(),
            may_be_outdated: broker.cluster.lease().is_over() || broker.cluster.stall(METADATA_STALL).is_some(),
        }
    }

    fn deletes(&self, topic: &TopicConfig) -> bool {
        if self.may_be_outdated || self.is_budget_too_small {
            return false;
        }

        // A replica that has moved to a small disk would lose its records on all brokers, so no default may delete.
        if self.may_have_moved_replicas {
            return DiskFullPolicy::configured(topic) == Some(DiskFullPolicy::Delete);
        }

        DiskFullPolicy::in_force(topic, &self.config, self.cluster_refuses) == DiskFullPolicy::Delete
    }

    pub fn deletes_by_default(&self) -> bool {
        self.deletes(&self.config.topic_defaults)
    }

    pub fn may_delete(&self, partition: &Partition) -> bool {
        let topic = partition.config();
        let has_retention = topic.cleanup_delete && limits_retention(topic.retention_ms, topic.retention_bytes);
        let is_for_bucket = topic.remote.is_enabled() || uses_bucket(partition);
        has_retention && self.deletes(&topic) && !partition.stays_whole() && !is_for_bucket
    }

    /// Says so if records will be deleted although nobody has set the policy, or if none will fit.
    pub fn log_default(&self) {
        if self.is_budget_too_small {
            warn!(
                budget_bytes = self.config.disk_budget_bytes,
                "ottla.disk.budget.bytes leaves no room for records, so producers are refused and nothing is deleted. Its unit is bytes, and -1 means no budget"
            );
        }
        if !self.deletes_by_default() || DiskFullPolicy::configured(&self.config.topic_defaults).is_some() {
            return;
        }

        let reason = match self.cluster_refuses {
            true => "ottla.disk.budget.bytes is set",
            false => "an earlier version created this cluster",
        };
        info!(
            "ottla.disk.full.policy is delete, because {reason}: a full disk deletes the oldest records, also unread ones. Set it to refuse to keep them"
        );
    }
}

#[derive(Default)]
pub struct Deleted {
    /// Of the partitions that this broker leads.
    pub bytes: u64,
    pub awaits_leaders: bool,
    /// A leader that was asked for long, and has deleted nothing.
    pub unwilling_leader: Option<BrokerId>,
}

/// Since when a leader is asked to delete while the log starts at this offset.
struct Asked {
    start_offset: i64,
    first_at: Instant,
    last_at: Instant,
}

pub struct Deleter {
    broker: Arc<Host>,
    losses: Arc<Losses>,
    survey: Survey,
    warned_at: Option<Instant>,
    told_at: HashMap<TopicIdPartition, Instant>,
    asked: HashMap<TopicIdPartition, Asked>,
    requests_taken_at: Instant,
}

impl Deleter {
    pub fn new(broker: &Arc<Host>, survey: Survey, losses: Arc<Losses>) -> Self {
        Self {
            broker: Arc::clone(broker),
            losses,
            survey,
            warned_at: None,
            told_at: HashMap::new(),
            asked: HashMap::new(),
            requests_taken_at: Instant::now(),
        }
    }

    /// Returns whether it is known how far the groups have read.
    pub async fn refresh(&mut self) -> bool {
        self.told_at.retain(|_, at| at.elapsed() < TOLD_EVERY);
        self.asked.retain(|_, asked| asked.last_at.elapsed() < LEADER_PATIENCE);
        self.survey.refresh().await
    }

    pub async fn delete_oldest(
        &mut self,
        partitions: &[Arc<Partition>],
        wanted_bytes: u64,
        leaders: &mut Leaders,
    ) -> Deleted {
        let (reads, latest_plausible_ms) = (&self.survey.reads, self.survey.latest_plausible_ms());
        let bounds = |one: &Partition| Bounds {
            read_offset: reads.read_by_all(one),
            end_offset: one.high_watermark(),
            latest_plausible_ms,
        };
        let chosen = choice::oldest(&self.broker.replicas, partitions, bounds, wanted_bytes).await;
        let cuts = chosen.inspect_err(|error| debug!(%error, "cannot choose records to delete")).unwrap_or_default();

        let mut deleted = Deleted::default();
        for Cut { partition, offset } in cuts {
            let leader = partition.leadership().leader;
            if leader == self.broker.id {
                deleted.bytes += self.delete(&partition, offset, leader).await;
                continue;
            }

            if !Policy::current(&self.broker).may_delete(&partition) {
                continue;
            }
            leaders.ask_to_delete(&partition, offset);
            if self.asked_for(&partition) < LEADER_PATIENCE {
                deleted.awaits_leaders = true;
            } else {
                deleted.unwilling_leader = Some(leader);
            }
        }
        deleted
    }

    /// For how long the leader has been asked in vain.
    fn asked_for(&mut self, partition: &Partition) -> Duration {
        let start_offset = partition.log().start_offset();
        let last_at = Instant::now();
        let before = self.asked.get(&partition.id()).filter(|asked| asked.start_offset == start_offset);
        let first_at = before.map_or(last_at, |asked| asked.first_at);

        self.asked.insert(partition.id(), Asked { start_offset, first_at, last_at });
        last_at - first_at
    }

    /// Deletes what followers have asked for, if this broker's policy allows it too.
    pub async fn serve_followers(&mut self) {
        let requests = self.fresh_requests().await;

        let image = self.broker.cluster.image();
        for DeletionRequest { follower, id, leader_epoch, offset } in requests {
            let Some(partition) = self.broker.replicas.partition(id.topic_id, id.partition) else { continue };
            let Some(state) = image.partition(&id) else { continue };
            let is_reassigned = state.rare.as_ref().is_some_and(|rare| {
                rare.adding_replicas.contains(&follower) || rare.removing_replicas.contains(&follower)
            });
            if state.leader_epoch == leader_epoch && state.replicas.contains(&follower) && !is_reassigned {
                self.delete(&partition, offset, follower).await;
            }
        }
    }

    /// A follower repeats its request for as long as it is full. None while it is unknown how far the groups have read.
    async fn fresh_requests(&mut self) -> Vec<DeletionRequest> {
        let broker = Arc::clone(&self.broker);
        let queue = &broker.replicas.space().deletion_requests;
        let knows_reads = !queue.is_empty() && self.refresh().await;

        if knows_reads && self.requests_taken_at.elapsed() > OUTDATED_AFTER {
            queue.take();
            let _ = timeout(FAR, queue.some()).await;
        }
        self.requests_taken_at = Instant::now();
        let requests = queue.take();
        if knows_reads { requests } else { Vec::new() }
    }

    /// Deletes the records before `offset`, because the disk of `full_broker` is full. Returns about their size.
    async fn delete(&mut self, partition: &Partition, offset: i64, full_broker: BrokerId) -> u64 {
        let log = partition.log();
        let before = log.start_offset();
        // The choice took time, or another broker made it.
        let is_allowed = Policy::current(&self.broker).may_delete(partition) && partition.check_leader(-1).is_ok();
        if !is_allowed
            || self.broker.replicas.is_stalled(log)
            || offset <= before
            || offset > partition.high_watermark()
        {
            return 0;
        }

        let topic = partition.topic();
        let index = partition.id().partition;
        let size_bytes = log.size_bytes();
        let written_bytes = partition.written_bytes();
        let deletion = log.advance_start_offset(offset, Reason::FullDisk);
        let log_start_offset = match self.broker.replicas.unless_stalled(log, deletion).await {
            Some(Ok(log_start_offset)) => log_start_offset,
            None => {
                warn!(%topic, partition = index, offset, "a full disk hangs; the records below this offset go when it answers (ottla.disk.full.policy=delete)");
                self.tell_losses(partition, before, offset);
                return 0;
            }
            Some(Err(error)) => {
                warn!(%topic, partition = index, %error, "cannot delete old records of a full disk");
                return 0;
            }
        };
        partition.wake_followers();

        let bytes = (size_bytes + partition.written_bytes() - written_bytes).saturating_sub(log.size_bytes());
        self.told_at.entry(partition.id()).or_insert_with(|| {
            info!(%topic, partition = index, bytes, log_start_offset, full_broker, "deleted the oldest records to keep the disk's budget (ottla.disk.full.policy=delete)");
            Instant::now()
        });
        self.tell_losses(partition, before, log_start_offset.min(offset));
        bytes
    }

    /// The groups that will soon lose unread records, because there are few records left that all groups have read.
    pub fn dangers(&self, partitions: &[Arc<Partition>], spare_bytes: u64, bytes_per_s: f64) -> Vec<Danger> {
        let read_bytes: f64 = partitions
            .iter()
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
        for partition in partitions {
            for read in self.survey.reads.of_partition(partition) {
                *unread.entry(&read.group).or_default() += (partition.high_watermark() - read.offset).max(0);
            }
        }
        let behind = unread.into_iter().filter(|(_, records)| *records > 0);
        behind.map(|(group, records)| Danger { group: Arc::clone(group), records, in_time }).collect()
    }

    /// Logs which groups will lose records.
    pub fn warn(&mut self, dangers: Vec<Danger>) {
        if !dangers.is_empty() && self.warned_at.is_none_or(|at| at.elapsed() >= WARNED_AGAIN) {
            self.warned_at = Some(Instant::now());
            for Danger { group, records, in_time } in &dangers {
                warn!(%group, records, in_s = in_time.as_secs(), "the disk's budget is nearly full: the group loses records unless it reads them first (ottla.disk.full.policy=delete)");
            }
        }
        self.losses.set_dangers(dangers);
    }

    /// Reports which groups have lost unread records.
    fn tell_losses(&self, partition: &Partition, before: i64, after: i64) {
        for read in self.survey.reads.of_partition(partition) {
            let records = after - read.offset.max(before);
            if records <= 0 {
                continue;
            }
            let (group, topic, partition) = (&read.group, partition.topic(), partition.id().partition);
            warn!(%group, %topic, partition, records, log_start_offset = after, "the group has lost records that it had not read: the disk's budget is full (ottla.disk.full.policy=delete)");
            let labels = [("consumergroup", &**group), ("topic", &**topic)];
            self.broker.metrics.counter(&table::RECORDS_LOST_TO_BUDGET, &labels).increment(records.unsigned_abs());
            let (group, topic) = (Arc::clone(group), Arc::clone(topic));
            self.losses.note(Loss { group, topic, partition, records, at: Instant::now().into_std() });
        }
    }
}
