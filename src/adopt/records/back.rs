//! The first half of the way back: writes what Kafka lacks as segments, into the store's folder.
//!
//! They get no indexes. Kafka then reads them at its start, and learns their producers, transactions and epochs.

use std::collections::HashMap;
use std::fs::{self, File, Permissions};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Runtime;

use super::dialect::{Dialect, Translator};
use super::import::{ORIGINS, Origin};
use super::install::{PLAN, Removal, STAGE};
use super::listing::{file_name, names, split_name};
use super::side_files::{CLEAN_STOP, EPOCHS, LOG_STARTS, Offsets, RECOVERY_POINTS, checkpoint_text};
use super::survey::{KafkaLog, read_offsets, survey};
use super::walk::Walk;
use super::{Progress, RecordsError, at, damaged, if_there, parent, read_note, sync_names, write_note};
use crate::log::epochs::Epochs;
use crate::log::partition_log::Standing;
use crate::protocol::record_batch::{BatchHeader, Batches};
use crate::store::{PartitionRow, ReadRequest, RecordStore, StateKind};
use crate::types::TopicIdPartition;
use crate::types::limits::RUN_TARGET_BYTES;

/// Kafka's retention deletes whole segments, and their indexes must fit into `segment.index.bytes`.
const SEGMENT_BYTES: usize = 128 * 1024 * 1024;

#[derive(Debug, Default)]
pub struct GivenBack {
    /// How many partitions Kafka gets changes of.
    pub partitions: usize,
    pub bytes: u64,
    /// Partitions with records for which Kafka has no folder on this node.
    pub left_behind: Vec<TopicIdPartition>,
    /// The same without records on the disk. They may have some in the bucket.
    pub left_empty: Vec<TopicIdPartition>,
    /// The folders of partitions that only Kafka still has.
    pub deleted: Vec<String>,
}

/// A partition as Ottla has it. It may have moved to another log directory.
struct Replica<'a> {
    store: &'a dyn RecordStore,
    row: PartitionRow,
}

/// Stages the changes of all stores of a node that does not run. Kafka's files stay as they are until [`super::install()`].
pub fn give_back(
    stores: &[Arc<dyn RecordStore>],
    now_ms: i64,
    progress: Progress<'_>,
) -> Result<GivenBack, RecordsError> {
    let replicas = replicas(stores)?;
    let all_bytes = replicas.values().map(|replica| replica.row.size_bytes).sum();
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(at(Path::new(STAGE)))?;
    let mut back = Back { replicas, runtime, now_ms, progress, done_bytes: 0, all_bytes, given: GivenBack::default() };
    if let Err(error) = stores.iter().try_for_each(|store| back.stage_directory(store.path())) {
        // The cause may be a full disk.
        stores.iter().for_each(|store| drop(fs::remove_dir_all(store.path().join(STAGE))));
        return Err(error);
    }
    for Replica { row, .. } in back.replicas.values() {
        match row.log_start_offset < row.log_end_offset {
            true => back.given.left_behind.push(row.id),
            false => back.given.left_empty.push(row.id),
        }
    }
    back.given.left_behind.sort_unstable_by_key(|id| (id.topic_id, id.partition));
    Ok(back.given)
}

/// A partition for which Kafka has a folder on this node.
pub struct Inherited {
    pub id: TopicIdPartition,
    pub folder: String,
    /// The first offset on this node's disks. `None` if they have no replica any more.
    pub local_start: Option<i64>,
}

pub fn inherited(stores: &[Arc<dyn RecordStore>]) -> Result<Vec<Inherited>, RecordsError> {
    let (replicas, mut all) = (replicas(stores)?, Vec::new());
    for store in stores {
        for Origin { folder, topic_id, .. } in
            read_note::<Vec<Origin>>(&store.path().join(ORIGINS))?.unwrap_or_default()
        {
            let Some(partition) = folder.rsplit('-').next().and_then(|number| number.parse().ok()) else { continue };
            let id = TopicIdPartition { topic_id, partition };
            all.push(Inherited { id, folder, local_start: replicas.get(&id).map(|one| one.row.log_start_offset) });
        }
    }
    Ok(all)
}

fn replicas(stores: &[Arc<dyn RecordStore>]) -> Result<HashMap<TopicIdPartition, Replica<'_>>, RecordsError> {
    let mut all = Vec::new();
    for store in stores {
        store.offline().map_or(Ok(()), Err)?;
        for row in store.partitions()? {
            all.push((Standing::read(&**store, row.local_id)?, Replica { store: &**store, row }));
        }
    }
    all.retain(|(standing, _)| *standing != Standing::Future);
    // After a crash during a move there are two. The last one counts.
    all.sort_by_key(|(standing, replica)| (*standing, replica.row.log_end_offset));
    Ok(all.into_iter().map(|(_, replica)| (replica.row.id, replica)).collect())
}

struct Back<'a> {
    /// Those that are not staged yet.
    replicas: HashMap<TopicIdPartition, Replica<'a>>,
    runtime: Runtime,
    now_ms: i64,
    progress: Progress<'a>,
    done_bytes: u64,
    all_bytes: u64,
    given: GivenBack,
}

impl Back<'_> {
    fn stage_directory(&mut self, store_dir: &Path) -> Result<(), RecordsError> {
        let Some(origins) = read_note::<Vec<Origin>>(&store_dir.join(ORIGINS))? else { return Ok(()) };
        let origins: HashMap<&String, &Origin> = origins.iter().map(|origin| (&origin.folder, origin)).collect();
        let log_dir = parent(store_dir);
        let stage = Stage::new(store_dir.join(STAGE), log_dir.to_owned())?;
        let (dialect, mut log_starts) = (Dialect::of(log_dir)?, read_offsets(&log_dir.join(LOG_STARTS))?);
        let (mut plan, starts_before) = (Vec::new(), log_starts.clone());
        let mut recovery_points = Offsets::new();
        for log in &survey(log_dir, &|_, _| (self.progress)(self.done_bytes, self.all_bytes))?.partitions {
            let Some(origin) = origins.get(&log.folder_name()) else { continue };
            let Some(replica) =
                self.replicas.remove(&TopicIdPartition { topic_id: origin.topic_id, partition: log.partition })
            else {
                self.given.deleted.push(log.folder_name());
                continue;
            };
            if replica.row.log_start_offset != log.start_offset {
                log_starts.insert((log.topic.clone(), log.partition), replica.row.log_start_offset);
            }
            let common_end = common_end(log, origin, &replica)?;
            if Some(common_end.max(log.start_offset)) < log.high_watermark {
                let what = format!(
                    "has committed records from offset {common_end} on that Ottla has truncated, so Ottla's do not fit behind them. Nothing is changed. Use MirrorMaker to copy the new records, or start Kafka without them"
                );
                return Err(damaged(&log_dir.join(&origin.folder), what));
            }
            if common_end < replica.row.log_end_offset.max(log.end_offset) {
                let translator = Translator { dialect, log, leader_epoch: origin.leader_epoch, now_ms: self.now_ms };
                let from_offset = self.stage_partition(&stage, &replica, &translator, common_end)?;
                let removal = removal(&log_dir.join(&origin.folder), log, from_offset)?;
                recovery_points
                    .insert((log.topic.clone(), log.partition), from_offset - i64::from(removal.cut.is_some()));
                plan.push(removal);
            }
            self.done_bytes += replica.row.size_bytes;
        }
        if log_starts != starts_before {
            stage.write_offsets(LOG_STARTS, &log_starts)?;
        }
        self.given.partitions += plan.len();
        if dialect == Dialect::Before2_4 && !plan.is_empty() {
            plan.push(force_recovery(&stage, recovery_points)?);
        }
        write_note(&stage.path.join(PLAN), &plan)?;
        sync_names(store_dir)
    }

    /// Returns the offset from which on the staged segments replace what Kafka has.
    fn stage_partition(
        &mut self,
        all: &Stage,
        replica: &Replica<'_>,
        translator: &Translator<'_>,
        mut from_offset: i64,
    ) -> Result<i64, RecordsError> {
        let log = translator.log;
        let begin = || Stage::new(all.path.join(log.folder_name()), all.target.join(log.folder_name()));
        let mut stage = begin()?;
        if !self.write_segments(&stage, replica, translator, from_offset)? {
            // Tombstones and markers may have gone, together with records that Kafka still has. So it gets the whole log.
            (stage, from_offset) = (begin()?, 0);
            self.write_segments(&stage, replica, translator, from_offset)?;
        }
        if from_offset < log.end_offset {
            let kept = log.recovered.epochs.entries().iter().filter(|entry| entry.start_offset < from_offset);
            stage
                .write(EPOCHS, &checkpoint_text(kept.map(|entry| format!("{} {}", entry.epoch, entry.start_offset))))?;
        }
        sync_names(&stage.path)?;
        Ok(from_offset)
    }

    /// Returns false if an offset has no record any more, unless it writes the whole log.
    fn write_segments(
        &mut self,
        stage: &Stage,
        replica: &Replica<'_>,
        translator: &Translator<'_>,
        from_offset: i64,
    ) -> Result<bool, RecordsError> {
        let PartitionRow { local_id, log_start_offset, log_end_offset: end_offset, .. } = replica.row;
        let broken = |error| damaged(&stage.target, format!("cannot get one of its new batches: {error}"));
        let mut at_offset = from_offset.max(log_start_offset);
        let mut segments = Segments { stage, current: None, next_offset: at_offset };
        let (mut offsets, mut bytes) = (0, 0);
        while at_offset < end_offset {
            let request = ReadRequest {
                local_id,
                from_offset: at_offset,
                end_offset,
                max_bytes: RUN_TARGET_BYTES,
                most_bytes: usize::MAX,
            };
            let runs = self.runtime.block_on(replica.store.read(request))?;
            let Some(last) = runs.last() else { break };
            for run in &runs {
                for batch in run.pieces.iter().flat_map(|piece| Batches::new(piece)) {
                    let batch = batch.map_err(broken)?;
                    if (at_offset..=run.info.last_offset).contains(&batch.header.last_offset()) {
                        segments.append(&batch.header, &translator.translate(&batch).map_err(broken)?)?;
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

/// Kafka 1.1 takes missing indexes for empty ones, and would show aborted records. It reads a segment only after a crash.
fn force_recovery(stage: &Stage, changed_from: Offsets) -> Result<Removal, RecordsError> {
    // Without a recovery point, Kafka reads the whole partition.
    let mut points = read_offsets(&stage.target.join(RECOVERY_POINTS)).unwrap_or_default();
    for (partition, offset) in changed_from {
        points.entry(partition).and_modify(|point| *point = offset.min(*point));
    }
    stage.write_offsets(RECOVERY_POINTS, &points)?;
    Ok(Removal { folder: ".".into(), files: vec![CLEAN_STOP.into()], cut: None })
}

/// Up to where both logs are the same. As a follower, Ottla may have truncated what Kafka had.
fn common_end(log: &KafkaLog, origin: &Origin, replica: &Replica<'_>) -> Result<i64, RecordsError> {
    let ours = Epochs::from_rows(&replica.store.state(replica.row.local_id, StateKind::LeaderEpoch)?);
    let ours =
        ours.ok_or_else(|| damaged(replica.store.path(), format!("has damaged leader epochs of {}", origin.folder)))?;
    let (theirs, start_offset) = (&log.recovered.epochs, log.start_offset.max(replica.row.log_start_offset));
    let changes = ours.entries().iter().chain(theirs.entries()).map(|entry| entry.start_offset.max(start_offset));
    let differences = changes.filter(|offset| ours.epoch_at(*offset) != theirs.epoch_at(*offset));
    Ok(differences.fold(origin.end_offset.min(log.end_offset).min(replica.row.log_end_offset), i64::min))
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

/// A folder with the files that one of Kafka's folders will get.
struct Stage {
    path: PathBuf,
    target: PathBuf,
}

impl Stage {
    fn new(path: PathBuf, target: PathBuf) -> Result<Self, RecordsError> {
        if_there(&path, fs::remove_dir_all)?;
        fs::create_dir(&path).map_err(at(&path))?;
        Ok(Stage { path, target })
    }

    /// Kafka may run as another user, and must be able to write to the file.
    fn create(&self, name: &str) -> Result<File, RecordsError> {
        let (path, folder) = (self.path.join(name), fs::metadata(&self.target).map_err(at(&self.target))?);
        let file = File::create(&path).map_err(at(&path))?;
        // Who may not give the file away can write to the folder through its mode, and so can Kafka to the file.
        let _ = file.set_permissions(Permissions::from_mode(folder.mode() & 0o666));
        let _ =
            fchown(&file, Some(folder.uid()), Some(folder.gid())).or_else(|_| fchown(&file, None, Some(folder.gid())));
        Ok(file)
    }

    fn write_offsets(&self, name: &str, offsets: &Offsets) -> Result<(), RecordsError> {
        self.write(
            name,
            &checkpoint_text(
                offsets.iter().map(|((topic, partition), offset)| format!("{topic} {partition} {offset}")),
            ),
        )
    }

    fn write(&self, name: &str, text: &str) -> Result<(), RecordsError> {
        let mut file = self.create(name)?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(at(&self.path))
    }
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
