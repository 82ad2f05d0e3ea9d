//! Finds the partitions of a log directory, and all that an import needs to know of them. It only reads.

use parking_lot::Mutex;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use uuid::Uuid;

use super::gaps::{self, Evidence, Gap, Search};
use super::listing::{Listing, names, partition_of};
use super::recovery::{KafkaSegment, Recovered, Recovery};
use super::side_files::{
    self, CLEAN_ENDS, CLEAN_STOP, EPOCHS, HIGH_WATERMARKS, LOG_STARTS, Offsets, RECOVERY_POINTS, TOPIC_ID,
};
use super::{Progress, RecordsError, damaged, if_there};
use crate::config::kafka_folder::KafkaIdentity;
use crate::types::LeaderEpoch;
use crate::types::path_ext::PathExt;
use crate::zookeeper::CLOCK_MARGIN_MS;

/// They mostly wait for small reads, which a device answers at the same time.
const THREADS: usize = 16;
/// A running Kafka removes and cuts files. Then a partition is read again.
const ATTEMPTS: usize = 5;

#[derive(Debug, Default)]
pub struct Survey {
    pub path: PathBuf,
    pub stopped_cleanly: bool,
    /// Sorted by topic and partition.
    pub partitions: Vec<KafkaLog>,
    /// What people should know, in whole sentences.
    pub notes: Vec<String>,
}

/// A partition, as Kafka would serve it.
#[derive(Debug)]
pub struct KafkaLog {
    pub topic: String,
    pub partition: i32,
    pub topic_id: Option<Uuid>,
    pub start_offset: i64,
    pub end_offset: i64,
    pub last_epoch: Option<LeaderEpoch>,
    /// Whether Kafka has compacted it at least once.
    pub is_compacted: bool,
    pub bytes: u64,
    /// The size of the segments with the formats 0 and 1. The import copies them.
    pub old_format_bytes: u64,
    pub producers: usize,
    pub open_transactions: usize,
    pub max_producer_id: Option<i64>,
    pub(super) high_watermark: Option<i64>,
    pub(super) clean_end: Option<i64>,
    /// In the order of their offsets. The first may lie below `start_offset`.
    pub(super) gaps: Vec<Gap>,
    pub(super) recovered: Recovered,
}

impl KafkaLog {
    pub(super) fn folder_name(&self) -> String {
        format!("{}-{}", self.topic, self.partition)
    }

    /// When Kafka has surely still written to it. A copy changes the time of a file, and producers choose that of a record.
    /// So the earlier one counts.
    pub fn last_write_ms(&self) -> Option<i64> {
        // The way back writes no index.
        let is_kafkas = |segment: &&KafkaSegment| segment.files.offset_index.is_some();
        let is_dated = |segment: &&KafkaSegment| segment.content.length_bytes > 0 && !segment.content.has_old_format;
        // Otherwise only the time of the file would be left.
        let is_plausible = |KafkaSegment { files, content, .. }: &&KafkaSegment| {
            !content.has_file_time && content.max_timestamp_ms.saturating_sub(files.modified_ms) <= CLOCK_MARGIN_MS
        };
        let segments = self.recovered.segments.iter().filter(is_kafkas).filter(is_dated).filter(is_plausible);
        segments.map(|segment| segment.files.modified_ms.min(segment.content.max_timestamp_ms)).max()
    }

    /// The first offset that other replicas should be asked for.
    pub fn first_gap(&self, is_topic_compacted: bool) -> Option<i64> {
        // A lost end needs no search: it is like that after a power failure.
        let mut within = self.gaps.iter().filter(|gap| !gap.offsets.is_empty());
        let first = within.find(|gap| !is_topic_compacted || gap.evidence != Evidence::Weak)?.offsets.start;

        // Whatever has taken this segment may have taken earlier ones, whose gaps look like those of compaction.
        let hides_gaps = is_topic_compacted || self.is_compacted;
        Some(if hides_gaps { first.min(self.start_offset) } else { first })
    }

    /// Why it should not be adopted if it is the only replica.
    pub fn objection_to_gaps(&self, log_dir: &Path) -> Option<String> {
        let sure = self.gaps.iter().find(|gap| gap.evidence == Evidence::Sure)?;
        Some(gaps::objection(&log_dir.join(self.folder_name()), sure))
    }
}

/// Reads a log directory of Kafka, which may be running.
pub fn survey(log_dir: &Path, progress: Progress<'_>) -> Result<Survey, RecordsError> {
    let (names, mut notes) = (names(log_dir)?, Vec::new());
    let mut dispensable = |name: &str| match read_offsets(&log_dir.join(name)) {
        Err(RecordsError::Damaged { path, .. }) => {
            notes.push(format!("{} is damaged. Ottla does without it.", path.display()));
            Ok(Offsets::new())
        }
        read => read,
    };
    let directory = Directory {
        trusts_epochs: !KafkaIdentity::read(log_dir).is_ok_and(|found| found.uses_zookeeper),
        path: log_dir,
        stopped_cleanly: names.contains(CLEAN_STOP),
        recovery_points: dispensable(RECOVERY_POINTS)?,
        high_watermarks: dispensable(HIGH_WATERMARKS)?,
        clean_ends: dispensable(CLEAN_ENDS)?,
        log_starts: read_offsets(&log_dir.join(LOG_STARTS))?,
    };
    let strays = names.iter().filter(|name| name.ends_with("-stray"));
    notes
        .extend(strays.map(|name| format!("Kafka has set {} aside. It is not adopted.", log_dir.join(name).display())));
    let folders: Vec<&String> =
        names.iter().filter(|name| partition_of(name).is_some() && !log_dir.join(name).is_there_as_file()).collect();
    let sized =
        in_parallel(&folders, |name| (*name, Listing::read(&log_dir.join(name)).map_or(0, |files| files.bytes())));
    let (all_bytes, done_bytes) = (sized.iter().map(|(_, bytes)| bytes).sum::<u64>(), AtomicU64::new(0));
    let read = in_parallel(&sized, |(name, bytes)| {
        let log = directory.read_patiently(name);
        progress(done_bytes.fetch_add(*bytes, Ordering::Relaxed) + bytes, all_bytes);
        log
    });
    let mut partitions = read.into_iter().filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()?;
    partitions.sort_unstable_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    partitions.iter_mut().for_each(|log| notes.append(&mut log.recovered.notes));
    Ok(Survey { path: log_dir.to_owned(), stopped_cleanly: directory.stopped_cleanly, partitions, notes })
}

/// Returns the results in any order.
pub(super) fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work_on = || {
        while let Some(result) = items.get(next.fetch_add(1, Ordering::Relaxed)).map(&work) {
            results.lock().push(result);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..THREADS.min(items.len()) {
            // If the system gives no thread, the others do its work.
            let _ = std::thread::Builder::new().name("adopt".into()).spawn_scoped(scope, work_on);
        }
        work_on();
    });
    results.into_inner()
}

pub(super) fn read_offsets(path: &Path) -> Result<Offsets, RecordsError> {
    let offsets = side_files::offsets(&if_there(path, fs::read)?.unwrap_or_default());
    offsets.ok_or_else(|| damaged(path, "is damaged. Remove it; then records that were deleted may be there again"))
}

struct Directory<'a> {
    path: &'a Path,
    stopped_cleanly: bool,
    /// Whether no message of an old format follows the first known leader epoch. Only brokers with ZooKeeper write such
    /// messages. They forget the epochs then, but not before Kafka 2.2, and a recovery after a crash brings them back.
    trusts_epochs: bool,
    recovery_points: Offsets,
    high_watermarks: Offsets,
    clean_ends: Offsets,
    log_starts: Offsets,
}

impl Directory<'_> {
    /// `None` if Kafka has deleted the partition meanwhile.
    fn read_patiently(&self, name: &str) -> Result<Option<KafkaLog>, RecordsError> {
        let Some((topic, partition)) = partition_of(name) else { return Ok(None) };
        let (folder, key) = (self.path.join(name), (topic.to_owned(), partition));
        for _ in 1..ATTEMPTS {
            match self.read(&folder, &key) {
                Err(RecordsError::Io { error, .. })
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {}
                read => return read.map(Some),
            }
        }
        if_there(&folder, fs::symlink_metadata)?.map(|_| self.read(&folder, &key)).transpose()
    }

    fn read(&self, folder: &Path, key: &(String, i32)) -> Result<KafkaLog, RecordsError> {
        let read = |name: &str| if_there(&folder.join(name), fs::read).map(Option::unwrap_or_default);
        let epochs = side_files::epochs(&read(EPOCHS)?);
        let epochs = epochs
            .ok_or_else(|| damaged(&folder.join(EPOCHS), "is damaged. Remove it; the batches have the epochs too"))?;
        let (listing, recovery_point) = (&Listing::read(folder)?, self.recovery_points.get(key).copied());
        let first_epoch = epochs.entries().first().filter(|_| self.trusts_epochs);
        let old_formats_end = first_epoch.map_or(i64::MAX, |first| first.start_offset);
        let (stopped_cleanly, rebuilds_epochs) = (self.stopped_cleanly, epochs.entries().is_empty());
        let recovery = Recovery { folder, listing, stopped_cleanly, recovery_point, old_formats_end, rebuilds_epochs };
        let mut recovered = recovery.run(epochs)?;
        let first_offset = listing.segments.first().map_or(0, |first| first.base_offset);
        let start_offset = self.log_starts.get(key).map_or(first_offset, |start| first_offset.max(*start));
        let end_offset = recovered.end_offset().max(start_offset);
        let last_epoch = recovered.epochs.latest().map(|entry| entry.epoch);
        let is_compacted = self.clean_ends.contains_key(key);
        let clean_end = self.clean_ends.get(key).copied().filter(|offset| *offset <= end_offset);

        let noted_start = self.log_starts.get(key).copied();
        let search = Search {
            folder,
            listing,
            log: &recovered,
            has_noted_epochs: !rebuilds_epochs,
            stopped_cleanly,
            noted_start,
            clean_end,
            recovery_point,
        };
        let mut gaps = search.run()?;
        gaps.retain(|gap| !is_compacted || gap.evidence != Evidence::Weak);
        recovered.notes.extend(gaps.first().map(|gap| gap.note(folder)));

        recovered.epochs.trim_end(end_offset);
        // Records of missing first segments need their epochs when they come back.
        recovered.epochs.trim_start(gaps.first().map_or(start_offset, |gap| gap.offsets.start.min(start_offset)));
        if folder.is_symlink() {
            recovered.notes.push(format!(
                "{} is a link. If this log directory is a copy, copy that folder too: the original must not get the records of a trial.",
                folder.display()
            ));
        }

        let contents = || recovered.segments.iter().map(|segment| segment.content);
        Ok(KafkaLog {
            topic: key.0.clone(),
            partition: key.1,
            topic_id: side_files::topic_id(&read(TOPIC_ID)?),
            start_offset,
            end_offset,
            last_epoch,
            is_compacted,
            bytes: contents().map(|content| content.length_bytes).sum(),
            old_format_bytes: contents().filter(|content| content.has_old_format).map(|old| old.length_bytes).sum(),
            producers: recovered.producers.entries.len(),
            open_transactions: recovered.producers.open_transactions(),
            max_producer_id: recovered.producers.entries.keys().next_back().copied(),
            high_watermark: self.high_watermarks.get(key).map(|offset| end_offset.min(*offset)),
            clean_end,
            gaps,
            recovered,
        })
    }
}
