//! The first half of the way back: writes what Kafka lacks as segments, into the store's folder.
//!
//! They get no indexes. Kafka then reads them at its start, and learns their producers and transactions.

use bytes::BytesMut;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, BufWriter, Read as _, Write as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Runtime;

use super::damage::{Common, Finding, corrected_epoch};
use super::dialect::{Dialect, Translator};
use super::import::{ORIGINS, Origin, read_origins};
use super::install::{PLAN, Removal, STAGE};
use super::late_commits;
use super::listing::{file_name, is_leftover, names, partition_of, split_name};
use super::side_files::{
    CLEAN_ENDS, CLEAN_STOP, EPOCHS, HIGH_WATERMARKS, LOG_STARTS, Offsets, RECOVERY_POINTS, TOPIC_ID, checkpoint_text,
};
use super::stage::Stage;
use super::survey::{KafkaLog, read_offsets, survey};
use super::undo::incomplete_partitions;
use super::walk::Walk;
use super::{Progress, RecordsError, at, damaged, is_there, parent, sync_names, write_note};
use crate::cluster::MetadataImage;
use crate::config::kafka_folder::is_home;
use crate::log::compaction::CLEAN_END;
use crate::log::epochs::Epochs;
use crate::log::partition_log::Standing;
use crate::log::patch::MENDED;
use crate::log::producers::ProducerEntry;
use crate::log::transactions::AbortedTransaction;
use crate::metadata::derived_id;
use crate::protocol::batch_error::BatchError;
use crate::protocol::record_batch::{BatchHeader, BatchView, Batches, stamp};
use crate::replica::rows::{self, rank_of_copy};
use crate::store::{Health, PartitionRow, ReadRequest, RecordStore, Run, StateKind, StoreError};
use crate::types::id::uuid_text;
use crate::types::limits::RUN_TARGET_BYTES;
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Kafka's retention deletes whole segments, and their indexes must fit into `segment.index.bytes`.
const SEGMENT_BYTES: usize = 128 * 1024 * 1024;

/// Below the epoch of every batch.
const NO_EPOCH: LeaderEpoch = -1;

/// What Kafka's metadata will say. By default, Kafka only gets new records for the folders that it has.
#[derive(Debug, Default)]
pub struct Layout {
    /// Whether they are Ottla's. Otherwise they are from the swap.
    pub has_our_metadata: bool,
    /// The replicas of this node.
    pub expected: HashMap<TopicIdPartition, Expected>,
    /// The partitions that only Ottla has.
    pub unknown: BTreeSet<(String, i32)>,
    /// With KRaft, a folder without its topic's id counts as a stray.
    pub needs_topic_ids: bool,
    /// `None` takes that of each log directory.
    pub dialect: Option<Dialect>,
    pub kafkas_files: KafkasFiles,
    /// Ottla's metadata, for their lost tails.
    pub image: Arc<MetadataImage>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KafkasFiles {
    #[default]
    AsAtTheSwap,
    /// They may have what an earlier way back has given them.
    GivenBefore,
    /// Kafka has written to them. They are set aside, and it gets all partitions anew.
    Diverged,
}

#[derive(Debug)]
pub struct Expected {
    pub topic: String,
    pub leader_epoch: LeaderEpoch,
}

#[derive(Debug, Default)]
pub struct GivenBack {
    /// How many partitions Kafka gets changes of.
    pub partitions: usize,
    pub bytes: u64,
    /// Partitions with records that Kafka does not expect on this node.
    pub left_behind: Vec<TopicIdPartition>,
    /// The folders that Kafka loses, because their partitions were deleted or reassigned.
    pub set_aside: Vec<String>,
}

/// A partition as Ottla has it. It may have moved to another log directory.
pub(super) struct Replica<'a> {
    pub store: &'a dyn RecordStore,
    pub row: PartitionRow,
}

impl Replica<'_> {
    /// Asks about the batches below `end_offset` in their order, until the answer is yes.
    pub(super) fn has_batch(
        &self,
        runtime: &Runtime,
        end_offset: i64,
        is_wanted: &mut dyn FnMut(&BatchView<'_>) -> Result<bool, BatchError>,
    ) -> Result<bool, RecordsError> {
        let broken = |error| damaged(self.store.path(), format!("has an invalid batch of {}: {error}", self.row.id));

        let mut offset = self.row.log_start_offset;
        while offset < end_offset {
            let runs = self.read(runtime, offset..end_offset)?;
            for run in &runs {
                for batch in run.pieces.iter().flat_map(|piece| Batches::new(piece)) {
                    let batch = batch.map_err(broken)?;
                    let is_in_log = (offset..=run.info.last_offset).contains(&batch.header.last_offset());
                    if is_in_log && is_wanted(&batch).map_err(broken)? {
                        return Ok(true);
                    }
                }
            }
            offset = runs.last().map_or(end_offset, |last| last.info.last_offset + 1);
        }
        Ok(false)
    }

    /// The first runs with these offsets.
    fn read(&self, runtime: &Runtime, offsets: Range<i64>) -> Result<Vec<Run>, RecordsError> {
        let request = ReadRequest {
            local_id: self.row.local_id,
            from_offset: offsets.start,
            end_offset: offsets.end,
            max_bytes: RUN_TARGET_BYTES,
            most_bytes: usize::MAX,
        };
        match runtime.block_on(self.store.read(request)) {
            Err(error @ StoreError::BrokenRun { .. }) => {
                let advice = "Put an intact file there, or run `ottla store repair`. In a cluster, then run Ottla until all replicas are in sync";
                Err(damaged(self.store.path(), format!("has damaged records ({error}). {advice}")))
            }
            runs => Ok(runs?),
        }
    }
}

/// Stages the changes of all stores of a node that does not run. Kafka's files stay as they are until [`super::install()`].
pub fn give_back(
    stores: &[Arc<dyn RecordStore>],
    layout: &Layout,
    now_ms: i64,
    progress: Progress<'_>,
) -> Result<GivenBack, RecordsError> {
    for store in stores {
        if let Health::ReadOnly { reason } = store.health() {
            let what = format!("may lack its newest records ({reason}). Run `ottla store repair` first");
            return Err(damaged(store.path(), what));
        }
    }

    let replicas = replicas(stores)?;
    let all_bytes = replicas.values().map(|replica| replica.row.size_bytes).sum();
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(Path::new(STAGE)))?;
    let mut back =
        Back { replicas, layout, runtime, now_ms, progress, done_bytes: 0, all_bytes, given: GivenBack::default() };
    if let Err(error) = back.stage_all(stores) {
        // The cause may be a full disk.
        stores.iter().for_each(|store| drop(fs::remove_dir_all(store.path().join(STAGE))));
        return Err(error);
    }
    let with_records = back.replicas.values().filter(|one| one.row.log_start_offset < one.row.log_end_offset);
    back.given.left_behind = with_records.map(|one| one.row.id).collect();
    back.given.left_behind.sort_unstable_by_key(|id| (id.topic_id, id.partition));
    Ok(back.given)
}

/// The first offset of each replica in these stores.
pub fn local_starts(stores: &[Arc<dyn RecordStore>]) -> Result<BTreeMap<TopicIdPartition, i64>, RecordsError> {
    Ok(replicas(stores)?.into_iter().map(|(id, replica)| (id, replica.row.log_start_offset)).collect())
}

pub(super) fn replicas(
    stores: &[Arc<dyn RecordStore>],
) -> Result<HashMap<TopicIdPartition, Replica<'_>>, RecordsError> {
    let mut all = Vec::new();
    for store in stores {
        store.offline().map_or(Ok(()), Err)?;
        for row in store.partitions()? {
            let standing = Standing::read(&**store, row.local_id)?;
            if standing != Standing::Future {
                all.push((rank_of_copy(&**store, &row, standing)?, Replica { store: &**store, row }));
            }
        }
    }
    // Of two copies, the last one stays in the map.
    all.sort_by_key(|(rank, _)| *rank);
    Ok(all.into_iter().map(|(_, replica)| (replica.row.id, replica)).collect())
}

struct Back<'a> {
    /// Those that are not staged yet.
    replicas: HashMap<TopicIdPartition, Replica<'a>>,
    layout: &'a Layout,
    runtime: Runtime,
    now_ms: i64,
    progress: Progress<'a>,
    done_bytes: u64,
    all_bytes: u64,
    given: GivenBack,
}

/// The changes of one log directory.
struct Directory {
    stage: Stage,
    dialect: Dialect,
    plan: Vec<Removal>,
    /// Those that have changed. [`Self::complete`] adds the others.
    log_starts: Offsets,
    /// How far Kafka had compacted at the swap. Below a higher offset, it would drop tombstones and keep their keys.
    clean_ends: Offsets,
    /// The first offset that Kafka has to read again, of each partition that changes.
    changed_from: Offsets,
    /// What Kafka's checkpoints say of these names is about an earlier folder.
    outdated: BTreeSet<(String, i32)>,
    /// The folders that have lost records since the swap.
    incomplete: BTreeSet<String>,
}

impl Directory {
    fn set_aside(&mut self, goes: impl Fn(&String) -> bool) -> Result<(), RecordsError> {
        for name in names(&self.stage.target)?.into_iter().filter(goes) {
            let Some((topic, partition)) = partition_of(&name) else { continue };
            self.outdated.insert((topic.to_owned(), partition));
            self.plan.push(Removal { folder: ".".into(), files: vec![name], cut: None });
        }
        Ok(())
    }

    /// Makes Kafka recover what has changed. Without a recovery point, it reads the whole partition.
    fn fit_recovery_points(&self, points: &mut Offsets) {
        // If Kafka is killed while it builds an index, its next start must build that again.
        limit(points, &self.changed_from);

        // Kafka 1.1 fails to recover a segment below the log start (KAFKA-7401).
        if self.dialect == Dialect::Before2_4 {
            for (partition, start_offset) in self.log_starts.iter().filter(|(_, offset)| **offset > 0) {
                let point = points.entry(partition.clone()).or_default();
                *point = (*point).max(*start_offset);
            }
        }
    }

    fn complete(mut self) -> Result<(), RecordsError> {
        // Kafka 1.1 takes missing indexes for empty ones, and would show aborted records. It reads a segment only after a crash.
        // Up to 2.6, the mark would also outlast a kill while Kafka builds the indexes. A folder does not tell 2.6 from 3.6.
        if self.dialect != Dialect::Current && !self.changed_from.is_empty() {
            self.plan.push(Removal { folder: ".".into(), files: vec![CLEAN_STOP.into()], cut: None });
        }

        for name in [LOG_STARTS, RECOVERY_POINTS, HIGH_WATERMARKS, CLEAN_ENDS] {
            let before = match read_offsets(&self.stage.target.join(name)) {
                // Kafka can do without their content, but would take the directory offline.
                Err(RecordsError::Damaged { .. }) if name != LOG_STARTS => None,
                read => Some(read?),
            };
            let mut offsets = before.clone().unwrap_or_default();
            offsets.retain(|partition, _| !self.outdated.contains(partition));

            if name == LOG_STARTS {
                offsets.append(&mut self.log_starts);
                self.log_starts.clone_from(&offsets);
            } else if name == RECOVERY_POINTS {
                self.fit_recovery_points(&mut offsets);
            } else if name == CLEAN_ENDS {
                limit(&mut offsets, &self.clean_ends);
            }
            if Some(&offsets) != before.as_ref() {
                self.stage.write_offsets(name, &offsets)?;
            }
        }

        write_note(&self.stage.path.join(PLAN), &self.plan)?;
        sync_names(parent(&self.stage.path))
    }
}

fn limit(offsets: &mut Offsets, limits: &Offsets) {
    for (partition, offset) in offsets {
        *offset = limits.get(partition).copied().unwrap_or(i64::MAX).min(*offset);
    }
}

impl Back<'_> {
    fn stage_all(&mut self, stores: &[Arc<dyn RecordStore>]) -> Result<(), RecordsError> {
        // Kafka's folders come first: a replica may be in another store than the one that adopted it.
        let directories: Vec<_> =
            stores.iter().map(|store| self.stage_directory(store.path())).collect::<Result<_, _>>()?;

        let layout = self.layout;
        for (store, mut directory) in stores.iter().zip(directories) {
            for (id, expected) in &layout.expected {
                let is_here = self.replicas.get(id).is_some_and(|replica| replica.store.path() == store.path());
                if is_here && let Some(replica) = self.replicas.remove(id) {
                    self.stage_new_folder(&mut directory, &replica, expected)?;
                }
            }
            self.given.partitions += directory.changed_from.len();
            directory.complete()?;
        }
        Ok(())
    }

    fn stage_directory(&mut self, store_dir: &Path) -> Result<Directory, RecordsError> {
        let (origins, files) = match read_origins(store_dir) {
            // Nothing says any more what Kafka's files have, so it gets all partitions anew.
            Err(RecordsError::Damaged { .. }) if self.layout.has_our_metadata => {
                (Some(Vec::new()), KafkasFiles::Diverged)
            }
            origins => (origins?, self.layout.kafkas_files),
        };
        if origins.is_none() && is_home(store_dir) && files == KafkasFiles::AsAtTheSwap {
            return Err(damaged(
                &store_dir.join(ORIGINS),
                "is missing. Put it back, or copy the records with MirrorMaker",
            ));
        }
        // A new disk has a home since an earlier way back.
        let origins = origins.or_else(|| is_home(store_dir).then(Vec::new));
        let log_dir = if origins.is_some() { parent(store_dir) } else { store_dir };
        let mut directory = Directory {
            stage: Stage::of_log_dir(store_dir.join(STAGE), log_dir)?,
            dialect: self.layout.dialect.map_or_else(|| Dialect::of(log_dir), Ok)?,
            plan: Vec::new(),
            log_starts: Offsets::new(),
            clean_ends: Offsets::new(),
            changed_from: Offsets::new(),
            outdated: BTreeSet::new(),
            incomplete: incomplete_partitions(store_dir)?,
        };
        let Some(origins) = origins else { return Ok(directory) };

        // Kafka would go on with such a move, and bring back records that Ottla has compacted.
        let unfinished = names(log_dir)?.into_iter().filter(|name| is_leftover(name) && name.ends_with("-future"));
        directory.plan.extend(unfinished.map(|name| Removal { folder: ".".into(), files: vec![name], cut: None }));

        let origins: HashMap<&String, &Origin> = origins.iter().map(|origin| (&origin.folder, origin)).collect();
        match files {
            KafkasFiles::AsAtTheSwap => {}
            KafkasFiles::GivenBefore => directory.set_aside(|name| !origins.contains_key(name))?,
            KafkasFiles::Diverged => {
                directory.set_aside(|_| true)?;
                return Ok(directory);
            }
        }

        let surveyed = survey(log_dir, &|_, _| (self.progress)(self.done_bytes, self.all_bytes))?;
        for log in &surveyed.partitions {
            let Some(origin) = origins.get(&log.folder_name()) else { continue };
            let id = TopicIdPartition { topic_id: origin.topic_id, partition: log.partition };
            if self.layout.has_our_metadata && !self.layout.expected.contains_key(&id) {
                directory.plan.push(Removal { folder: ".".into(), files: vec![log.folder_name()], cut: None });
                directory.outdated.insert((log.topic.clone(), log.partition));
                self.given.set_aside.push(log.folder_name());
            } else if let Some(replica) = self.replicas.remove(&id) {
                self.stage_kafkas_folder(&mut directory, &replica, log, origin)?;
            }
        }
        Ok(directory)
    }

    fn stage_kafkas_folder(
        &mut self,
        directory: &mut Directory,
        replica: &Replica<'_>,
        log: &KafkaLog,
        origin: &Origin,
    ) -> Result<(), RecordsError> {
        let layout = self.layout;
        let key = (log.topic.clone(), log.partition);
        let folder = directory.stage.target.join(&origin.folder);
        directory.clean_ends.insert(key.clone(), origin.clean_end.min(own_clean_end(replica)?));
        if replica.row.log_start_offset != log.start_offset {
            directory.log_starts.insert(key.clone(), replica.row.log_start_offset);
        }

        let mut common_end = common_end(log, origin, replica)?;
        if Some(common_end.max(log.start_offset)) < log.high_watermark {
            // Otherwise only Kafka's checkpoint of the epochs may be damaged.
            let is_truncated = Some(own_start(replica, origin)?.max(log.start_offset)) < log.high_watermark;
            if is_truncated && !layout.has_our_metadata {
                let what = format!(
                    "has committed records from offset {common_end} on that Ottla has truncated, so Ottla's do not fit behind them. Nothing is changed. Use MirrorMaker to copy the new records, or start Kafka without them"
                );
                return Err(damaged(&folder, what));
            }
            // Kafka gets the whole log, so that its files are kept and not cut.
            common_end = 0;
            directory.outdated.insert(key.clone());
            directory.log_starts.insert(key.clone(), replica.row.log_start_offset);
        }

        let has_lost_start =
            layout.kafkas_files == KafkasFiles::GivenBefore && log.start_offset > replica.row.log_start_offset;
        if has_lost_start
            || directory.incomplete.contains(&origin.folder)
            || was_mended(replica)?
            || self.is_damaged(&folder, log, replica, &common_part(replica, common_end, directory.dialect)?)?
        {
            // Kafka's files lack records that Ottla has: its retention has deleted them, or they were damaged.
            common_end = 0;
        }

        let translator = Translator {
            dialect: directory.dialect,
            layout,
            topic: &log.topic,
            log: Some(log),
            leader_epoch: origin.leader_epoch,
            now_ms: self.now_ms,
            late_commits: late_commits::find(&self.runtime, &log.topic, replica)?,
        };
        // A batch may need a translation although Kafka has it already.
        if translator.may_have_wrong_positions()
            && replica.has_batch(&self.runtime, common_end, &mut |batch| translator.has_wrong_position(batch))?
        {
            common_end = 0;
        }

        let mut staged = None;
        if common_end < replica.row.log_end_offset.max(log.end_offset) {
            let (stage, from_offset) = self.stage_partition(&directory.stage, replica, log, &translator, common_end)?;
            let mut removal = removal(&folder, log, from_offset)?;
            let needs_recovery = removal.cut.is_some() || follows_unsynced_segment(log, from_offset);
            directory.changed_from.insert(key, from_offset - i64::from(needs_recovery));
            copy_instead_of_cut(&mut removal, log, &stage)?;
            directory.plan.push(removal);
            staged = Some(stage);
        }

        // Kafka deletes a folder with another id, or sets it aside.
        let is_wrong = |id| id != origin.topic_id && origin.topic_id != derived_id(&log.topic);
        if log.topic_id.map_or(layout.needs_topic_ids, is_wrong) {
            write_topic_id(&staged.map_or_else(|| directory.stage.folder(&origin.folder), Ok)?, replica)?;
        }
        self.done_bytes += replica.row.size_bytes;
        Ok(())
    }

    fn is_damaged(
        &self,
        folder: &Path,
        log: &KafkaLog,
        replica: &Replica<'_>,
        common: &Common,
    ) -> Result<bool, RecordsError> {
        let progress =
            |bytes: u64| (self.progress)(self.done_bytes + bytes.min(replica.row.size_bytes), self.all_bytes);
        match common.inspect(folder, log, &progress)? {
            Finding::Damaged => Ok(true),
            Finding::Intact { gaps } => self.has_records_in(replica, &gaps),
        }
    }

    fn has_records_in(&self, replica: &Replica<'_>, ranges: &[Range<i64>]) -> Result<bool, RecordsError> {
        for offsets in ranges {
            let runs = replica.read(&self.runtime, offsets.clone())?;
            let pieces = runs.iter().flat_map(|run| &run.pieces);
            let mut batches = pieces.flat_map(|piece| Batches::new(piece).map_while(Result::ok));
            if batches.any(|batch| offsets.contains(&batch.header.last_offset())) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn stage_new_folder(
        &mut self,
        directory: &mut Directory,
        replica: &Replica<'_>,
        expected: &Expected,
    ) -> Result<(), RecordsError> {
        let layout = self.layout;
        let topic = expected.topic.as_str();
        let partition = replica.row.id.partition;
        let stage = directory.stage.folder(&format!("{topic}-{partition}"))?;

        let leader_epoch = if layout.has_our_metadata { NO_EPOCH } else { expected.leader_epoch };
        let translator = Translator {
            dialect: directory.dialect,
            layout,
            topic,
            log: None,
            leader_epoch,
            now_ms: self.now_ms,
            late_commits: late_commits::find(&self.runtime, topic, replica)?,
        };
        self.write_segments(&stage, replica, &translator, 0)?;
        write_epochs(&stage, replica, &translator)?;
        if layout.needs_topic_ids {
            write_topic_id(&stage, replica)?;
        }

        let key = (topic.to_owned(), partition);
        directory.log_starts.insert(key.clone(), replica.row.log_start_offset);
        directory.changed_from.insert(key.clone(), 0);
        // A folder of this name can only be that of an earlier topic.
        if directory.outdated.insert(key) && is_there(&stage.target)? {
            directory.plan.push(Removal { folder: ".".into(), files: vec![format!("{topic}-{partition}")], cut: None });
        }
        self.done_bytes += replica.row.size_bytes;
        sync_names(&stage.path)
    }

    /// Returns the offset from which on the staged segments replace what Kafka has.
    fn stage_partition(
        &mut self,
        all: &Stage,
        replica: &Replica<'_>,
        log: &KafkaLog,
        translator: &Translator<'_>,
        mut from_offset: i64,
    ) -> Result<(Stage, i64), RecordsError> {
        let begin = || all.folder(&log.folder_name());
        let mut stage = begin()?;
        if !self.write_segments(&stage, replica, translator, from_offset)? {
            // Tombstones and markers may have gone, together with records that Kafka still has. So it gets the whole log.
            (stage, from_offset) = (begin()?, 0);
            self.write_segments(&stage, replica, translator, from_offset)?;
        }
        write_epochs(&stage, replica, translator)?;
        Ok((stage, from_offset))
    }

    /// Returns false if an offset has no record any more, unless it writes the whole log.
    fn write_segments(
        &mut self,
        stage: &Stage,
        replica: &Replica<'_>,
        translator: &Translator<'_>,
        from_offset: i64,
    ) -> Result<bool, RecordsError> {
        let PartitionRow { log_start_offset, log_end_offset: end_offset, .. } = replica.row;
        let broken = |error| damaged(&stage.target, format!("cannot get one of its new batches: {error}"));
        let mut at_offset = from_offset.max(log_start_offset);
        let mut segments = Segments { stage, current: None, next_offset: at_offset };
        let epochs = epochs_of(replica)?;
        let (mut offsets, mut bytes) = (0, 0);
        while at_offset < end_offset {
            let runs = replica.read(&self.runtime, at_offset..end_offset)?;
            let Some(last) = runs.last() else { break };
            for run in &runs {
                for batch in run.pieces.iter().flat_map(|piece| Batches::new(piece)) {
                    let batch = batch.map_err(broken)?;
                    if (at_offset..=run.info.last_offset).contains(&batch.header.last_offset()) {
                        segments.append(&batch.header, &for_kafka(&batch, translator, &epochs).map_err(broken)?)?;
                        offsets += i64::from(batch.header.record_count);
                        bytes += batch.bytes.len() as u64;
                    }
                }
            }
            at_offset = last.info.last_offset + 1;
            (self.progress)(self.done_bytes + bytes, self.all_bytes);
        }
        if from_offset > 0 && offsets != end_offset - from_offset {
            return Ok(false);
        }
        self.given.bytes += bytes;
        segments.end_at(end_offset).map(|()| true)
    }
}

fn for_kafka(batch: &BatchView<'_>, translator: &Translator<'_>, epochs: &Epochs) -> Result<BytesMut, BatchError> {
    let header = &batch.header;
    let Some(epoch) = corrected_epoch(header, epochs) else { return translator.translate(batch) };

    let mut bytes = BytesMut::from(batch.bytes);
    stamp(&mut bytes, header.base_offset, epoch, header.timestamp_type(), header.max_timestamp_ms)?;
    translator.translate(&BatchView::parse(&bytes)?)
}

/// Kafka does not learn the epochs when it builds an index. A leader without them would make its followers truncate
/// the new records again and again.
fn write_epochs(stage: &Stage, replica: &Replica<'_>, translator: &Translator<'_>) -> Result<(), RecordsError> {
    let highest = if translator.layout.has_our_metadata { LeaderEpoch::MAX } else { translator.leader_epoch };
    let epochs = epochs_of(replica)?;
    let used =
        epochs.entries().iter().filter(|entry| entry.epoch >= 0 && entry.start_offset < replica.row.log_end_offset);

    let mut starts: Vec<_> = used.map(|entry| (entry.epoch.min(highest), entry.start_offset)).collect();
    starts.dedup_by_key(|(epoch, _)| *epoch);
    stage.write(EPOCHS, checkpoint_text(starts.iter().map(|(epoch, offset)| format!("{epoch} {offset}"))))
}

pub(super) fn epochs_of(replica: &Replica<'_>) -> Result<Epochs, RecordsError> {
    let epochs = Epochs::from_rows(&replica.store.state(replica.row.local_id, StateKind::LeaderEpoch)?);
    epochs.ok_or_else(|| damaged(replica.store.path(), format!("has damaged leader epochs of {}", replica.row.id)))
}

fn common_part(replica: &Replica<'_>, end_offset: i64, dialect: Dialect) -> Result<Common, RecordsError> {
    let rows = |kind| replica.store.state(replica.row.local_id, kind);
    let aborts = rows(StateKind::AbortedTransaction)?;
    let producers = rows(StateKind::Producer)?;
    let mut open = producers.iter().filter_map(|(_, value)| ProducerEntry::decode(value)?.current_txn_first_offset);

    Ok(Common {
        offsets: replica.row.log_start_offset..end_offset,
        aborted: aborts.iter().filter_map(|(key, value)| AbortedTransaction::from_row(key, value)).collect(),
        has_open_transaction: open.any(|first_offset| first_offset < end_offset),
        epochs: epochs_of(replica)?,
        dialect,
    })
}

/// It falls when old values come back from another replica.
fn own_clean_end(replica: &Replica<'_>) -> Result<i64, RecordsError> {
    Ok(rows::read(replica.store, replica.row.local_id)?.number(CLEAN_END).unwrap_or(0))
}

fn was_mended(replica: &Replica<'_>) -> Result<bool, RecordsError> {
    Ok(replica.store.state(replica.row.local_id, StateKind::Partition)?.iter().any(|(key, _)| key == MENDED))
}

fn write_topic_id(stage: &Stage, replica: &Replica<'_>) -> Result<(), RecordsError> {
    stage.write(TOPIC_ID, format!("version: 0\ntopic_id: {}\n", uuid_text(replica.row.id.topic_id)))
}

/// Where the records begin that Ottla's leaders have written.
fn own_start(replica: &Replica<'_>, origin: &Origin) -> Result<i64, RecordsError> {
    let epochs = epochs_of(replica)?;
    let first = epochs.entries().iter().find(|entry| entry.epoch > origin.leader_epoch);
    Ok(first.map_or(replica.row.log_end_offset, |entry| entry.start_offset))
}

/// Up to where both logs are the same. As a follower, Ottla may have truncated what Kafka had.
fn common_end(log: &KafkaLog, origin: &Origin, replica: &Replica<'_>) -> Result<i64, RecordsError> {
    let ours = epochs_of(replica)?;
    let (theirs, start_offset) = (&log.recovered.epochs, log.start_offset.max(replica.row.log_start_offset));
    let changes = ours.entries().iter().chain(theirs.entries()).map(|entry| entry.start_offset.max(start_offset));
    let differences = changes.filter(|offset| ours.epoch_at(*offset) != theirs.epoch_at(*offset));
    Ok(differences.fold(origin.end_offset.min(log.end_offset).min(replica.row.log_end_offset), i64::min))
}

/// Kafka recovers only from the segment with its recovery point on, which may be the first new one. But a crash leaves
/// zeros at the end of a time index, and for those Kafka's retention would delete the segment before it.
fn follows_unsynced_segment(log: &KafkaLog, offset: i64) -> bool {
    let before = log.recovered.segments.iter().rfind(|segment| segment.files.base_offset < offset);
    before.is_some_and(|segment| segment.is_unsynced)
}

/// What makes Kafka's log end at `end_offset`. At a torn end, Kafka would delete all later segments.
fn removal(folder: &Path, log: &KafkaLog, end_offset: i64) -> Result<Removal, RecordsError> {
    let goes = |(offset, kind): (i64, &str)| offset > end_offset || (offset == end_offset && kind != "snapshot");
    let files = names(folder)?.into_iter().filter(|name| split_name(name).is_some_and(goes)).collect();
    let mut removal = Removal { folder: log.folder_name(), files, cut: None };
    let Some(last) = log.recovered.segments.iter().rfind(|segment| segment.files.base_offset < end_offset) else {
        return Ok(removal);
    };
    let (files, mut length_bytes) = (&last.files, last.content.length_bytes);
    if last.content.end_offset > end_offset {
        let mut walk = Walk::open(&folder.join(&files.log), files.base_offset, Some(end_offset))?;
        while let Some(batch) = walk.peek()? {
            walk.pass(&batch);
        }
        length_bytes = walk.position;
    }
    if length_bytes < files.file_bytes {
        removal.cut = Some((files.log.clone(), length_bytes));
        removal
            .files
            .extend([&files.offset_index, &files.time_index, &files.transaction_index].into_iter().flatten().cloned());
    }
    Ok(removal)
}

/// The store borrows all whole batches of a segment, also truncated ones. It needs them if the way back is undone.
fn copy_instead_of_cut(removal: &mut Removal, log: &KafkaLog, stage: &Stage) -> Result<(), RecordsError> {
    let cuts_batches = |(name, length_bytes): &mut (String, u64)| {
        log.recovered.segments.iter().any(|one| one.files.log == *name && *length_bytes < one.content.length_bytes)
    };
    let Some((name, length_bytes)) = removal.cut.take_if(cuts_batches) else { return Ok(()) };

    let path = stage.target.join(&name);
    let mut beginning = File::open(&path).map_err(at(&path))?.take(length_bytes);
    let mut copy = stage.create(&name)?;
    io::copy(&mut beginning, &mut copy).and_then(|_| copy.sync_all()).map_err(at(&stage.path))?;
    removal.files.push(name);
    sync_names(&stage.path)
}

/// Writes one partition's batches.
struct Segments<'a> {
    stage: &'a Stage,
    /// The last segment, its base offset and its size.
    current: Option<(BufWriter<File>, i64, usize)>,
    next_offset: i64,
}

impl Segments<'_> {
    fn append(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), RecordsError> {
        let reaches = |base_offset: i64| header.last_offset() - base_offset <= i64::from(i32::MAX);
        if !self.current.as_ref().is_some_and(|(_, base_offset, bytes)| *bytes < SEGMENT_BYTES && reaches(*base_offset))
        {
            // The first name is the log start, even if compaction has removed the record there.
            let lowest = self.next_offset.min(header.base_offset);
            if self.current.is_none() && !reaches(lowest) {
                self.roll(lowest)?;
            }
            self.roll(if reaches(lowest) { lowest } else { header.base_offset })?;
        }
        if let Some((file, _, bytes)) = &mut self.current {
            file.write_all(batch).map_err(at(&self.stage.path))?;
            *bytes += batch.len();
        }
        self.next_offset = header.last_offset() + 1;
        Ok(())
    }

    fn roll(&mut self, base_offset: i64) -> Result<(), RecordsError> {
        self.close()?;
        let file = self.stage.create(&file_name(base_offset, "log"))?;
        self.current = Some((BufWriter::with_capacity(RUN_TARGET_BYTES, file), base_offset, 0));
        Ok(())
    }

    fn close(&mut self) -> Result<(), RecordsError> {
        let Some((mut file, ..)) = self.current.take() else { return Ok(()) };
        file.flush().and_then(|()| file.get_ref().sync_all()).map_err(at(&self.stage.path))
    }

    /// If no batch tells Kafka the end offset, an empty segment does.
    fn end_at(mut self, end_offset: i64) -> Result<(), RecordsError> {
        if self.current.is_none() || self.next_offset < end_offset {
            self.roll(end_offset)?;
        }
        self.close()
    }
}
