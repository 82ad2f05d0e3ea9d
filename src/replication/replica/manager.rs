//! All partitions of this broker. They are created, configured, led and deleted as the metadata image says.
//!
//! Nothing here waits for a log directory. Each partition is created on its own and retried on its own (`creation.rs`), so a full or broken directory delays
//! nothing else.

mod creation;
mod moves;
pub mod newest_copies;
mod stock;
mod strays;
#[cfg(test)]
mod tests;
mod unfinished_copy;

use arc_swap::ArcSwap;
use metrics::Gauge;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::archiving::Archiving;
use super::clock_jumps::ClockJumps;
use super::copy_gate::CopyGate;
use super::followers::AbsentBrokers;
use super::gathered::Gathered;
use super::partition::{ArchiveNotes, IsrMetrics, Partition, PartitionParts, ReplicaError};
use super::pending_changes::PendingChanges;
use super::removals::Removals;
use super::rows;
use super::space::DiskSpace;
use super::throttle::Throttles;
use crate::bucket::Bucket;
use crate::cluster::metadata::archive::Archive;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::lost_tails::LostTail;
use crate::cluster::metadata::once_compacted;
use crate::cluster::metadata::record::{NO_LEADER, PartitionState, ResourceKind};
use crate::config::{BrokerConfig, TopicConfig};
use crate::log::partition_log::{Place, Standing};
use crate::metrics::{Registry, TopicMetrics, table};
use crate::peers::brokers::Brokers;
use crate::store::{Durability, PartitionRow, RecordStore, StoreError, Write};
use crate::types::lease::Lease;
use crate::types::topic_name::SCHEMAS_TOPIC;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition, task};
use creation::Creating;
pub use moves::Move;
use moves::Moves;
use stock::Missing;
use strays::Stray;

/// The cluster's format since which nobody can go back to a version that does not read the newest format of a store.
const NEWEST_STORES_SINCE: u8 = 5;

/// Finds a topic's configuration: the topic's own, the dynamic and static configuration of the broker, the defaults.
pub type ResolveConfig = Arc<dyn Fn(&MetadataImage, &str) -> Arc<TopicConfig> + Send + Sync>;

/// The broker's current configuration.
pub type SharedConfig = Arc<ArcSwap<BrokerConfig>>;

pub struct ReplicaOptions {
    pub broker_id: BrokerId,
    /// Of this process. See [`ReplicaManager::may_lead`].
    pub incarnation_id: Uuid,
    /// One per log directory.
    pub stores: Vec<Arc<dyn RecordStore>>,
    pub resolve_config: ResolveConfig,
    pub config: SharedConfig,
    /// Whether an acks=all write to a partition with one replica is synced before the answer.
    pub sync_sole_replica: bool,
    /// `replica.lag.time.max.ms`
    pub lag_time_max: Duration,
    pub metrics: Arc<Registry>,
    pub lease: Arc<Lease>,
}

type Partitions = HashMap<TopicIdPartition, Arc<Partition>, ahash::RandomState>;

pub struct ReplicaManager {
    options: ReplicaOptions,
    partitions: RwLock<Partitions>,
    changes: AtomicU64,
    /// Partitions that this broker should have, but that no log directory has yet. Locked before `partitions`.
    creating: Mutex<HashMap<TopicIdPartition, Creating, ahash::RandomState>>,
    /// Partitions that a store had at start, and that no image has contained yet. Also the strays.
    found: RwLock<HashMap<TopicIdPartition, Found, ahash::RandomState>>,
    /// How many partitions a store had at start that an image contains. `None` after [`Self::set_strays_aside`].
    recognised: Mutex<Option<usize>>,
    has_suspended: Notify,
    /// Partitions that may have to follow another leader.
    pub(super) led_anew: Gathered<TopicIdPartition>,
    pub(super) pending_changes: Arc<PendingChanges>,
    absent: Arc<AbsentBrokers>,
    /// The epoch with which each broker was last active.
    broker_epochs: Mutex<HashMap<BrokerId, i64>>,
    isr: IsrMetrics,
    removals: Arc<Removals>,
    throttles: Arc<Throttles>,
    archiving: Arc<Archiving>,
    space: Arc<DiskSpace>,
    copy_gate: CopyGate,
    clock_jumps: ClockJumps,
    moves: Moves,
    brokers: OnceLock<Brokers>,
    newest_copies: Arc<newest_copies::NewestCopies>,
    missing: Missing,
    /// Metadata changes that failed in a log directory.
    failures: Gauge,
}

/// A partition in a store that this broker does not serve.
#[derive(Clone)]
struct Found {
    /// Index of the store.
    store: usize,
    row: PartitionRow,
    standing: Standing,
    offsets: rows::StoredOffsets,
    /// Set if the metadata does not contain the partition.
    stray: Option<Stray>,
    /// Set if this process has served it. Writes may still be queued, so it must not be opened a second time.
    suspended: Option<Arc<Partition>>,
}

impl ReplicaManager {
    /// Reads the partitions of the stores. Blocks.
    pub fn open(options: ReplicaOptions) -> Result<Self, StoreError> {
        let (mut found, mut futures): (HashMap<_, Found, _>, HashMap<_, Vec<Found>, _>) = Default::default();
        for (index, store) in options.stores.iter().enumerate() {
            for row in store.partitions()? {
                let rows = rows::read(&**store, row.local_id)?;
                let (standing, offsets) = (rows.standing(), rows.offsets());
                let mut held = Found { store: index, row, standing, offsets, stray: None, suspended: None };
                if standing == Standing::Future {
                    futures.entry(held.row.id).or_default().push(held);
                    continue;
                }

                if let Some(other) = found.remove(&held.row.id) {
                    let (kept, left) = newer(&options.stores, held, other)?;
                    leave(&options, &kept, &left);
                    held = kept;
                }
                found.insert(held.row.id, held);
            }
        }
        let throttles = Arc::new(Throttles::default());
        throttles.set(&options.config.load());
        let space = Arc::new(DiskSpace::new(&options.stores));
        let newest_copies = Arc::default();
        let moves = Moves::new(Arc::clone(&options.config), Arc::clone(&space), Arc::clone(&newest_copies), futures);
        let counter = |metric| options.metrics.counter(metric, &[]);
        let isr = IsrMetrics { shrinks: counter(&table::ISR_SHRINKS), expands: counter(&table::ISR_EXPANDS) };
        let failures = options.metrics.gauge(&table::METADATA_ERROR_COUNT, &[]);
        Ok(Self {
            removals: Arc::new(Removals::new(Arc::clone(&options.metrics))),
            options,
            partitions: RwLock::default(),
            copy_gate: CopyGate::default(),
            clock_jumps: ClockJumps::default(),
            changes: AtomicU64::new(0),
            creating: Mutex::default(),
            found: RwLock::new(found),
            recognised: Mutex::new(Some(0)),
            has_suspended: Notify::new(),
            led_anew: Gathered::default(),
            pending_changes: Arc::default(),
            absent: Arc::default(),
            broker_epochs: Mutex::default(),
            isr,
            throttles,
            archiving: Arc::default(),
            space,
            moves,
            brokers: OnceLock::new(),
            newest_copies,
            missing: Missing::default(),
            failures,
        })
    }

    pub fn broker_id(&self) -> BrokerId {
        self.options.broker_id
    }

    pub fn stores(&self) -> &[Arc<dyn RecordStore>] {
        &self.options.stores
    }

    pub fn clock_jumps(&self) -> &ClockJumps {
        &self.clock_jumps
    }

    /// Call it once, before the first image.
    pub fn set_bucket(&self, bucket: Arc<Bucket>) {
        self.archiving.bucket.get_or_init(|| bucket);
    }

    /// Call it once, before the first image. Without it, nobody is asked before a deletion.
    pub fn set_brokers(&self, brokers: Brokers) {
        self.brokers.get_or_init(|| brokers);
    }

    pub fn brokers(&self) -> Option<&Brokers> {
        self.brokers.get()
    }

    pub fn bucket(&self) -> Option<&Arc<Bucket>> {
        self.archiving.bucket.get()
    }

    pub fn newest_copies(&self) -> &Arc<newest_copies::NewestCopies> {
        &self.newest_copies
    }

    pub fn copy_gate(&self) -> &CopyGate {
        &self.copy_gate
    }

    pub fn space(&self) -> &DiskSpace {
        &self.space
    }

    pub fn archiving(&self) -> &Archiving {
        &self.archiving
    }

    /// Has the stores write what [`Partition::queue`] has queued.
    pub fn write_queued(&self) {
        self.options.stores.iter().for_each(|store| store.write_queued());
    }

    pub fn partition(&self, topic_id: Uuid, partition: i32) -> Option<Arc<Partition>> {
        self.partitions.read().get(&TopicIdPartition { topic_id, partition }).cloned()
    }

    /// The partition that a request is about. The metadata image must contain it.
    ///
    /// # Errors
    /// [`ReplicaError::Offline`] when it could not be created yet, [`ReplicaError::NotHere`] when this broker has no replica of it.
    pub fn hosted(&self, topic_id: Uuid, partition: i32) -> Result<Arc<Partition>, ReplicaError> {
        self.partition(topic_id, partition).ok_or_else(|| {
            let id = TopicIdPartition { topic_id, partition };
            match self.creation_error(&id) {
                Some(error) => ReplicaError::Offline { id, error },
                None => ReplicaError::NotHere(id),
            }
        })
    }

    /// In any order.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    /// Grows after each change of the partitions or of their configuration. So who works on a few of them need not look at all again and again.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Applies an image. Call it for every delta, in order. The first delta contains everything.
    ///
    /// Does not wait. The returned future ends when the new partitions are served and the old ones are deleted, or when the first attempt has failed. Dropping
    /// the future changes nothing. Must be called inside the runtime.
    pub fn apply(self: &Arc<Self>, image: &MetadataImage, delta: &Delta) -> impl Future<Output = ()> + Send + use<> {
        if image.format_version() >= NEWEST_STORES_SINCE {
            self.options.stores.iter().for_each(|store| store.allow_newest_format());
        }
        if delta.balance_changed {
            self.throttles.arrivals.follow(image);
        }
        self.follow_archives(image, delta);
        let mut changes = Changes::default();
        for (topic_id, topic) in &delta.topics_deleted {
            for partition in 0..topic.partition_count() {
                self.give_up(image, &TopicIdPartition { topic_id: *topic_id, partition }, &mut changes);
            }
        }
        // The quorum fences requests from old settings by a new leader epoch, so that must not act on them.
        let reconfigured = self.reconfigure(image, delta);
        for topic in delta.topics_created.iter().filter_map(|id| image.topic_by_id(id)) {
            let shared = self.shared(image, topic);
            for (partition, state) in (0..).zip(&topic.partitions) {
                self.place(image, topic, partition, state, &shared, &mut changes);
            }
        }
        for changed in &delta.partitions {
            let Some(topic) = image.topic_by_id(&changed.topic_id) else { continue };
            let Some(state) = topic.partition(changed.partition) else { continue };
            let shared = self.shared(image, topic);
            self.place(image, topic, changed.partition, state, &shared, &mut changes);
        }
        // Only now: this image may have deposed a leader that a lower minimum would let commit alone.
        for partition in reconfigured.iter().filter_map(|id| self.partition(id.topic_id, id.partition)) {
            partition.apply_min_in_sync();
        }
        self.note_brokers(image, delta);
        for (id, leader_epoch) in &delta.to_drain {
            if image.partition(id).is_some_and(|state| state.leader == self.options.broker_id) {
                self.pending_changes.drain.add((*id, *leader_epoch));
            }
        }
        if delta.quorum_ends {
            self.pending_changes.quorum_ends.notify_one();
        }
        let mut under_way = self.delete(changes.gone);
        under_way.extend(self.create(self.missing.hold(changes.new), image.offset()));
        async move {
            for task in under_way {
                // After a panic there is nothing to wait for either.
                let _ = task.await;
            }
        }
    }

    fn follow_archives(&self, image: &MetadataImage, delta: &Delta) {
        self.archiving.claim_round.store(image.owner().first_round, Ordering::Release);
        self.archiving.may_evict.store(image.owner().standing.keeps_segments(), Ordering::Release);
        self.archiving.least_base_round.store(image.least_base_round(self.options.broker_id), Ordering::Release);
        self.archiving.may_upload.store(image.may_use_bucket(self.options.broker_id), Ordering::Release);
        self.archiving.leaders_verify.store(image.verifies_drops(), Ordering::Release);
        for id in &delta.archives {
            let Some(archive) = image.archive(id) else { continue };
            let notes = ArchiveNotes::of(image, *id);
            if let Some(creating) = self.creating.lock().get_mut(id) {
                creating.wanted.archive = Some(Arc::clone(archive));
                creating.wanted.archive_notes = notes;
            } else if let Some(partition) = self.partition(id.topic_id, id.partition) {
                // The eviction must know of losses before it sees a later log start.
                partition.set_rewound_in(image.rewound_in(id));
                partition.set_lost_tails(image.lost_tails_of(id));
                partition.set_archive(archive, notes, &self.archiving);
                self.archiving.to_evict.add(*id);
            }
        }
    }

    /// Tells the partitions that this broker leads which other brokers do not work any more, and which do again.
    fn note_brokers(&self, image: &MetadataImage, delta: &Delta) {
        let (back, lost): (Vec<BrokerId>, Vec<BrokerId>) = delta.brokers.iter().partition(|id| image.is_active(**id));
        {
            let mut absent = self.absent.write();
            absent.retain(|id| !back.contains(id));
            absent.extend(&lost);
        }
        if back.is_empty() && lost.is_empty() {
            return;
        }

        // One that was only fenced must fetch again: its disk may have failed since its last fetch.
        let has_new_epoch = |id: &BrokerId| {
            image.broker(*id).is_some_and(|now| self.broker_epochs.lock().insert(*id, now.epoch) != Some(now.epoch))
        };
        let restarted: Vec<BrokerId> = back.iter().copied().filter(has_new_epoch).collect();
        for partition in self.partitions() {
            lost.iter().for_each(|broker| partition.follower_lost(*broker));
            if !back.is_empty() {
                partition.followers_are_back(&restarted);
            }
        }
    }

    /// `None` if the image has no such topic.
    pub fn topic_config(&self, image: &MetadataImage, topic: &str) -> Option<Arc<TopicConfig>> {
        image.topic(topic).map(|_| (self.options.resolve_config)(image, topic))
    }

    fn shared(&self, image: &MetadataImage, topic: &Topic) -> TopicShared {
        TopicShared {
            config: (self.options.resolve_config)(image, &topic.name),
            metrics: self.options.metrics.topic(&topic.name),
        }
    }

    /// Whether the image has the registration of this process. An earlier process may have led partitions. Its leader epochs must not go on, because this process may
    /// lack records of them (after a power failure) and would give their offsets to others.
    /// A registration from before a restore does not count: one record in a new epoch would let a short log win the comparison.
    pub fn may_lead(&self, image: &MetadataImage) -> bool {
        let registered = image.broker(self.options.broker_id);
        registered.is_some_and(|broker| {
            broker.incarnation_id == self.options.incarnation_id && !image.was_restored_after(broker.epoch)
        })
    }

    fn without_old_leader(&self, image: &MetadataImage, state: &PartitionState) -> PartitionState {
        let is_old = state.leader == self.options.broker_id && !self.may_lead(image);
        PartitionState { leader: if is_old { NO_LEADER } else { state.leader }, ..state.clone() }
    }

    fn place(
        &self,
        image: &MetadataImage,
        topic: &Topic,
        partition: i32,
        state: &PartitionState,
        shared: &TopicShared,
        changes: &mut Changes,
    ) {
        if self.serves_nothing() {
            return;
        }

        let id = TopicIdPartition { topic_id: topic.id, partition };
        if !state.replicas.contains(&self.options.broker_id) {
            return self.give_up(image, &id, changes);
        }
        let wanted = Wanted {
            topic: Arc::clone(&topic.name),
            metrics: Arc::clone(&shared.metrics),
            state: self.without_old_leader(image, state),
            config: Arc::clone(&shared.config),
            archive: image.archive(&id).cloned(),
            archive_notes: ArchiveNotes::of(image, id),
            rewound_in: image.rewound_in(&id),
            lost_tails: image.lost_tails_of(&id).into(),
            is_registered: self.may_lead(image),
        };
        let mut creating = self.creating.lock();
        if self.is_without_hope(state) && !self.has(&id) {
            creating.remove(&id);
            return;
        }
        if let Some(under_way) = creating.get_mut(&id) {
            under_way.wanted = wanted;
            return;
        }
        let known = self.partitions.read().get(&id).cloned();
        if let Some(known) = known {
            // After the lock, because it may wait for the partition's state to load.
            drop(creating);
            let gets_others = state.replicas.len() > 1 && known.leadership().replicas == 1;
            wanted.apply_state(&known);
            if gets_others && known.log().end_offset() > 0 {
                known.find_given_up();
            }
            self.led_anew.add(id);
            return;
        }
        if let Some(found) = self.found.write().remove(&id) {
            if found.stray.is_some() || self.is_marked(&found) {
                self.unmark(&found);
            }
            self.recognise();
            let partition = match found.suspended {
                Some(partition) => {
                    partition.set_config(Arc::clone(&wanted.config));
                    let partition = self.begin_to_serve(partition, &found.row, wanted);
                    partition.resume();
                    Some(partition)
                }
                None => self.serve(found.store, &found.row, found.offsets, wanted),
            };
            if let Some(offset) = found.stray.and_then(Stray::lost_offset) {
                partition.iter().for_each(|partition| partition.suspect(offset));
                self.archiving.report_lost(id, offset);
            }
            partition.iter().for_each(|partition| self.continue_move(partition));
            return;
        }
        creating.insert(id, Creating::new(wanted));
        changes.new.push(id);
    }

    /// Whether a log directory has the partition.
    fn has(&self, id: &TopicIdPartition) -> bool {
        self.partitions.read().contains_key(id) || self.found.read().contains_key(id)
    }

    fn serve(
        &self,
        store: usize,
        row: &PartitionRow,
        offsets: rows::StoredOffsets,
        wanted: Wanted,
    ) -> Option<Arc<Partition>> {
        let store = self.options.stores.get(store)?;
        let parts = PartitionParts {
            topic: Arc::clone(&wanted.topic),
            broker_id: self.options.broker_id,
            config: Arc::clone(&wanted.config),
            sync_sole_replica: self.options.sync_sole_replica,
            lag_time_max: self.options.lag_time_max,
            pending_changes: Arc::clone(&self.pending_changes),
            absent: Arc::clone(&self.absent),
            metrics: Arc::clone(&wanted.metrics),
            isr: self.isr.clone(),
            removals: Arc::clone(&self.removals),
            throttles: Arc::clone(&self.throttles),
            lease: Arc::clone(&self.options.lease),
        };
        let partition = Arc::new(Partition::open(store.clone(), row, parts));
        partition.resume_offsets(offsets);
        Some(self.begin_to_serve(partition, row, wanted))
    }

    fn begin_to_serve(&self, partition: Arc<Partition>, row: &PartitionRow, wanted: Wanted) -> Arc<Partition> {
        // Metadata from a backup may not know the archive.
        let archive = wanted.archive.clone().or_else(|| partition.log().has_evicted().then(Arc::default));
        if let Some(archive) = &archive {
            partition.set_archive(archive, wanted.archive_notes, &self.archiving);
            // If the bucket is lost or another cluster's, the leader's disk may have the last copy.
            let may_skip = self.options.config.load().follower_fetch_last_tiered_offset_enable
                && self.archiving.may_evict.load(Ordering::Acquire)
                && partition.config().remote.is_enabled();
            if row.log_end_offset == 0 && may_skip {
                partition.skip_archive();
            }
        }
        // A repair may have cut records out while the replica was set aside or offline. Then no start has seen that.
        let has_other_copy = wanted.state.replicas.len() > 1 || partition.has_other_copy(0);
        let config = partition.config();
        let is_compacted = config.cleanup_compact || config.was_compacted || partition.stays_whole();
        if (has_other_copy || is_compacted || wanted.rewound_in.is_some()) && row.log_end_offset > 0 {
            partition.resume_or_mend(has_other_copy);
        }
        wanted.apply_state(&partition);
        self.partitions.write().insert(row.id, Arc::clone(&partition));
        if partition.needs_mender() {
            // The mender finds the partition only now.
            self.pending_changes.mend.add(row.id);
        }
        if partition.has_given_up() {
            self.pending_changes.given_up.add(row.id);
        }
        if wanted.state.is_reassigning() {
            // The verifier finds the partition only now.
            self.pending_changes.handover.add(row.id);
        }
        if archive.is_some() {
            // The archiver finds the partition only now.
            self.archiving.to_recover.add(row.id);
            self.archiving.to_evict.add(row.id);
        }
        self.changes.fetch_add(1, Ordering::Release);
        if wanted.state.replicas.len() > 1 {
            self.led_anew.add(row.id);
        }
        partition
    }

    /// The topic was deleted, or the partition was moved to other brokers.
    fn give_up(&self, image: &MetadataImage, id: &TopicIdPartition, changes: &mut Changes) {
        self.moves.forget(id);
        self.newest_copies.forget(id);
        let mut creating = self.creating.lock();
        creating.remove(id);
        let gone = self.partitions.write().remove(id);
        if let Some(partition) = gone {
            let must_wait = self.may_get_back(image, id)
                || self.needs_scrub(image, &partition)
                || self.must_ask_for_holes(image, &partition);
            if strays::may_delete_at_once(image, &partition) && !must_wait {
                changes.gone.push(partition);
            } else {
                self.suspend(image, partition);
            }
            // Its fetcher must end, too, or it asks the leader for ever.
            self.led_anew.add(*id);
        }
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Stops the partitions and starts to delete their records. Each log directory has a task.
    fn delete(&self, gone: Vec<Arc<Partition>>) -> Vec<JoinHandle<()>> {
        gone.iter().for_each(|partition| partition.stop());
        let places: Vec<Arc<Place>> = gone.iter().map(|partition| partition.log().end()).collect();
        let mut tasks = Vec::new();
        for store in &self.options.stores {
            let here = places.iter().filter(|place| place.is_in(store));
            let writes: Vec<Write> = here.map(|place| Write::Delete { local_id: place.local_id }).collect();
            if writes.is_empty() {
                continue;
            }
            let (store, failures, partitions) = (Arc::clone(store), self.failures.clone(), writes.len());
            tasks.push(task::spawn(async move {
                let log_dir = store.path().display();
                match submit_and_wait(&store, writes).await {
                    Ok(()) => info!(partitions, %log_dir, "deleted partitions"),
                    Err(error) => {
                        failures.increment(1.0);
                        error!(partitions, %log_dir, %error, "cannot delete partitions; the next start sets them aside and deletes them later");
                    }
                }
            }));
        }
        tasks
    }

    /// Returns the partitions that have got a new configuration.
    fn reconfigure(&self, image: &MetadataImage, delta: &Delta) -> Vec<TopicIdPartition> {
        let changes_brokers = delta.configs.iter().any(|resource| resource.kind == ResourceKind::Broker);
        if changes_brokers {
            self.throttles.set(&self.options.config.load());
        }
        let all = changes_brokers || once_compacted::has_changed(delta);
        let mut topics: Vec<&str> =
            delta.configs.iter().filter(|r| r.kind == ResourceKind::Topic).map(|r| r.name.as_ref()).collect();
        // Its retention depends on whether there are other brokers.
        if !delta.brokers.is_empty() && image.topic(SCHEMAS_TOPIC).is_some() {
            topics.push(SCHEMAS_TOPIC);
        }
        if !all && topics.is_empty() {
            return Vec::new();
        }

        let mut resolved: HashMap<Arc<str>, Arc<TopicConfig>> = HashMap::new();
        let mut config_of = |topic: &Arc<str>| {
            let is_changed = all || topics.contains(&topic.as_ref());
            let resolve = || (self.options.resolve_config)(image, topic);
            is_changed.then(|| Arc::clone(resolved.entry(Arc::clone(topic)).or_insert_with(resolve)))
        };
        // These first: they join the others when they are created.
        for creating in self.creating.lock().values_mut() {
            if let Some(config) = config_of(&creating.wanted.topic) {
                creating.wanted.config = config;
            }
        }
        let mut reconfigured = Vec::new();
        for partition in self.partitions() {
            if let Some(config) = config_of(partition.topic()) {
                partition.store_config(config);
                reconfigured.push(partition.id());
            }
        }
        self.changes.fetch_add(1, Ordering::Release);
        reconfigured
    }
}

/// Sorts two copies of a partition in different log directories: the one that counts comes first. There are three reasons for two copies: a crash after a move, a
/// directory that failed while it created the partition, which was then created in another one, and a directory that was not there for some time.
fn newer(stores: &[Arc<dyn RecordStore>], one: Found, other: Found) -> Result<(Found, Found), StoreError> {
    Ok(if rank(stores, &one)? > rank(stores, &other)? { (one, other) } else { (other, one) })
}

fn rank(stores: &[Arc<dyn RecordStore>], found: &Found) -> Result<rows::CopyRank, StoreError> {
    let store = stores.get(found.store).ok_or(StoreError::Closed)?;
    rows::rank_of_copy(&**store, &found.row, found.standing)
}

/// In directories from different times, a copy from before a move can have got records since.
fn may_have_own_records(options: &ReplicaOptions, copy: &Found) -> bool {
    let Some(store) = options.stores.get(copy.store) else { return true };
    options.config.load().restore_partial
        || !rows::read(&**store, copy.row.local_id).is_ok_and(|rows| rows.number(rows::STRAY_KEPT).is_none())
}

/// The mark tells later starts that the copy stays, and lets a person remove it.
fn keep(options: &ReplicaOptions, copy: &Found) {
    let Some(store) = options.stores.get(copy.store) else { return };
    if let Err(error) = store.submit(strays::mark_as_kept(copy.row.local_id), Durability::Synced, Box::new(|_| {})) {
        warn!(partition = %copy.row.id, %error, "cannot mark a copy as kept; if ottla.restore.partial is set, leave it set");
    }
}

/// Removes a copy of a partition that is served from another log directory, if it is empty or from before a move. Another copy with records stays.
fn leave(options: &ReplicaOptions, kept: &Found, left: &Found) {
    let stores = &options.stores;
    let path = |found: &Found| stores.get(found.store).map(|store| store.path().display().to_string());
    let (id, serves, other) = (left.row.id, path(kept), path(left));

    let has_moved = matches!((rank(stores, left), rank(stores, kept)), (Ok(left), Ok(kept)) if left.has_moved_to(kept));
    let has_records = left.row.log_end_offset > 0;
    if has_records && (!has_moved || may_have_own_records(options, left)) {
        keep(options, left);
        warn!(partition = %id, ?serves, ?other, "a partition is in two log directories; serving the newer copy. The other one may have records that this one lacks, so it stays until `ottla store strays --remove --topic-id ID`");
        return;
    }
    let done = move |result: Result<(), StoreError>| {
        if let Err(error) = result {
            warn!(partition = %id, ?other, %error, "cannot remove the old copy of a partition that is served from another log directory");
        }
    };
    let delete = Write::Delete { local_id: left.row.local_id };
    if let Some(Err(error)) = stores.get(left.store).map(|s| s.submit(delete, Durability::Written, Box::new(done))) {
        warn!(partition = %id, %error, "cannot remove the old copy of a partition that is served from another log directory");
    }
}

/// The partitions that an image adds to this broker and removes from it.
#[derive(Default)]
struct Changes {
    new: Vec<TopicIdPartition>,
    gone: Vec<Arc<Partition>>,
}

/// Shared by all partitions of a topic.
struct TopicShared {
    config: Arc<TopicConfig>,
    metrics: Arc<TopicMetrics>,
}

/// What the newest image says about a partition of this broker.
struct Wanted {
    topic: Arc<str>,
    metrics: Arc<TopicMetrics>,
    state: PartitionState,
    rewound_in: Option<LeaderEpoch>,
    lost_tails: Box<[LostTail]>,
    is_registered: bool,
    archive: Option<Arc<Archive>>,
    archive_notes: ArchiveNotes,
    config: Arc<TopicConfig>,
}

impl Wanted {
    fn apply_state(&self, partition: &Partition) {
        partition.set_rewound_in(self.rewound_in);
        partition.set_lost_tails(&self.lost_tails);
        partition.set_registered(self.is_registered);
        partition.set_leadership(&self.state);
    }
}

async fn submit_and_wait(store: &Arc<dyn RecordStore>, writes: Vec<Write>) -> Result<(), StoreError> {
    let (sender, receiver) = oneshot::channel();
    // Not synced, because the metadata log is. The next start creates missing partitions.
    store.submit_all(
        writes,
        Durability::Written,
        Box::new(move |result| {
            let _ = sender.send(result);
        }),
    )?;
    receiver.await.unwrap_or(Err(StoreError::Closed))
}
