//! Saves the end of a follower's log to a file before it is truncated. After an unclean election, it may be the only
//! copy of acknowledged records. The follower cannot tell: its high watermark is behind that of its last leader.
//!
//! The files are `truncated/TOPIC-PARTITION/OFFSET.EPOCH.log` in the log directory, in the format of Kafka's segments.
//! Records that the bucket lacks are saved before an eviction, with `evicted` in the place of the epoch.
//! Only people delete those that end in [`KEPT`].

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};
use tracing::{error, info, warn};

use super::Partition;
use super::partition::{LeaderLog, Location};
use crate::config::TopicConfig;
use crate::config::topic::RemoteStorage;
use crate::log::epochs::Epochs;
use crate::log::read::{ReadRange, Records};
use crate::log::{LogError, PartitionLog};
use crate::protocol::record_batch::Batches;
use crate::store::{Health, TRUNCATED};
use crate::types::blocking::may_block;
use crate::types::limits::RUN_TARGET_BYTES;
use crate::types::log_limit::LogLimit;
use crate::types::path_ext::PathExt;
use crate::types::topic_name::is_internal;

/// For records that count as committed, unless their topic allows unclean elections. Either a person has elected
/// another replica, or the controllers have forgotten this one in a restore. The follower cannot tell which.
const KEPT: &str = ".committed.log";
/// The largest of the other files. Other partitions of the same leader are not copied while it is written.
const MOST_BYTES: u64 = 1024 * 1024 * 1024;
/// Such a file takes at most one of so many parts of the free space.
const FREE_SPACE_PARTS: u64 = 10;
/// It leaves one of so many parts of a full disk's reserve. Followers may have used half of it.
const RESERVE_PARTS: u64 = 3;
/// A tail of up to this size may use the rest of the reserve too, because its replica does not follow until it is saved.
const TINY_TAIL_BYTES: u64 = 64 * 1024;
/// It leaves this much, for a flush of the index.
const LEAST_FREE_BYTES: u64 = 512 * 1024;
/// Each attempt to save records may write half of the free space.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The tails whose last attempt began on a full disk. It has cost little, so the next one comes as soon as there is space.
static AWAIT_SPACE: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Keep it until the log is truncated. The fetchers of two leaders, the mender and the archive can all find the same
/// tail. Two saves at once would overwrite each other's file, or delete it as a duplicate.
#[must_use]
pub(crate) struct SavedTail<'a> {
    _exclusive: tokio::sync::MutexGuard<'a, ()>,
}

impl<'a> SavedTail<'a> {
    fn lock(partition: &'a Partition) -> Result<Self, LogError> {
        let exclusive = partition.tail_lock().try_lock().map_err(|_| LogError::Truncating(partition.id()))?;
        Ok(Self { _exclusive: exclusive })
    }
}

/// Saves the records that following this leader removes. If that fails, replication goes on, unless
/// they must stay and the disk has no room for them. `fills_holes`: they may be the ones that the leader has given up.
pub(super) async fn save<'a>(
    partition: &'a Partition,
    leader: &LeaderLog,
    mut cut: i64,
    fills_holes: bool,
) -> Result<SavedTail<'a>, LogError> {
    let log = partition.log();
    // Whoever has raised the leader's log start never saw the lost records, and nothing shows where they begin.
    let has_missed_loss = partition.has_missed_loss_at(cut);
    if cut.min(log.end_offset()) <= leader.log_start_offset && has_missed_loss {
        cut = log.start_offset();
    }

    // It has missed tombstones, and the leader has all that is left of these records.
    let epoch = log.latest_epoch()?.map_or(0, |latest| latest.epoch);
    let is_copied_anew = partition.may_be_compacted()?
        && leader.location == Location::Diverges { epoch, end_offset: log.start_offset() }
        && log.end_offset() < leader.high_watermark
        && !has_missed_loss;

    // A leader that may lack committed records proves nothing about those above this replica's high watermark.
    let was_committed = cut.max(log.start_offset()) < partition.high_watermark()
        || partition.was_rewound_after(epoch)
        || has_missed_loss;
    save_from(partition, cut, was_committed || fills_holes, is_copied_anew && !fills_holes).await
}

/// As [`save`], if any of the records may have been acknowledged, such as those that the leader's machine has forgotten.
pub(crate) async fn save_acknowledged(partition: &Partition, cut: i64) -> Result<SavedTail<'_>, LogError> {
    save_from(partition, cut, true, false).await
}

/// As [`save`], before a replica starts over from an archive with these offsets and epochs. After an unclean election,
/// the archive can have other records at the same offsets.
pub(crate) async fn save_unarchived<'a>(
    partition: &'a Partition,
    archived: Range<i64>,
    epochs: &Epochs,
) -> Result<SavedTail<'a>, LogError> {
    let log = partition.log();
    let own_epochs = log.epochs()?;
    let start_offset = archived.start.max(log.start_offset());
    let epoch = own_epochs.latest().map_or(0, |latest| latest.epoch);
    let has_missed_loss = partition.was_rewound_after(epoch) || partition.has_missed_loss();

    let mut cut = if has_missed_loss && epochs.epoch_at(start_offset).is_none() {
        // The footer with the epochs is lost.
        start_offset
    } else {
        let unseen = own_epochs.first_unseen(epochs, start_offset..archived.end).filter(|_| has_missed_loss);
        let difference = own_epochs.first_difference(epochs, start_offset..archived.end);
        difference.into_iter().chain(unseen).min().unwrap_or(archived.end)
    };
    if has_missed_loss && cut.min(log.end_offset()) <= archived.start {
        // The logs may differ below the archive's start, too.
        cut = log.start_offset();
    }

    // Without its epoch, nothing shows whether the tail is in a lost object. So it has not counted as a copy of that.
    let tail_start = partition.high_watermark().max(archived.start);
    let is_unknown = tail_start < log.end_offset().min(archived.end) && epochs.epoch_at(tail_start).is_none();
    let may_be_last_copy = is_unknown && partition.config().remote != RemoteStorage::Delete;
    if may_be_last_copy {
        cut = cut.min(tail_start);
    }
    let was_committed = has_missed_loss || may_be_last_copy || cut < partition.high_watermark();

    if partition.save_records_in_gaps(cut).await? < cut {
        return Err(LogError::Truncating(partition.id()));
    }
    save_from(partition, cut, was_committed, false).await
}

async fn save_from(
    partition: &Partition,
    cut: i64,
    was_committed: bool,
    is_copied_anew: bool,
) -> Result<SavedTail<'_>, LogError> {
    let exclusive = SavedTail::lock(partition)?;
    write_tail(partition, cut, was_committed, is_copied_anew).await?;
    Ok(exclusive)
}

async fn write_tail(
    partition: &Partition,
    cut: i64,
    was_committed: bool,
    is_copied_anew: bool,
) -> Result<(), LogError> {
    let log = partition.log();
    let offsets = cut.max(log.start_offset())..log.end_offset();
    if offsets.is_empty() {
        return Ok(());
    }
    let Some(log_dir) = log_dir_of(log) else { return Ok(()) };
    // The report comes within a moment, and a saved log would stay until a person removes it.
    if offsets.start == log.start_offset() && partition.awaits_loss_offset() {
        return Err(LogError::Truncating(partition.id()));
    }

    let topic = partition.topic();
    let index = partition.id().partition;
    let epoch = log.latest_epoch()?.map_or(0, |latest| latest.epoch);
    let name = format!("{TRUNCATED}/{topic}-{index}/{:020}.{epoch}", offsets.start);
    let may_be_needed = !is_copied_anew && !partition.config().unclean_leader_election_enable;
    // An earlier attempt may have found the tail too long.
    let was_committed = was_committed || may_block(|| log_dir.join(format!("{name}{KEPT}")).may_be_there());
    let must_stay = was_committed && may_be_needed;
    let ending = if must_stay { KEPT } else { ".log" };

    let tail = log_dir.join(&name);
    let has_space = log.place().store.health() == Health::Writable;
    let has_space_again = has_space && AWAIT_SPACE.lock().contains(&tail);
    let path = may_block(|| match has_space_again {
        true => free_path_since(&log_dir, &name, ending, SystemTime::now()),
        false => free_path(&log_dir, &name, ending),
    });
    let Some(path) = path else { return Err(LogError::Truncating(partition.id())) };
    AWAIT_SPACE.lock().remove(&tail);

    let written = write(log, offsets.clone(), &path, was_committed).await;
    if must_stay
        && written.is_ok()
        && let Err(error) = may_block(|| remove_earlier_attempts(&path))
    {
        warn!(%topic, partition = index, %error, "cannot delete duplicates of saved records");
    }

    let file = path.display();
    match written {
        Ok(()) if was_committed => {
            warn!(%topic, partition = index, ?offsets, %file, "saved committed records before truncating them; `ottla dump-log --print-data-log --files FILE` prints them");
        }
        Ok(()) => info!(%topic, partition = index, ?offsets, %file, "saved records before truncating them"),
        Err(error) if must_stay && error.kind() != io::ErrorKind::InvalidData => {
            error!(%topic, partition = index, ?offsets, %file, %error, "cannot save committed records that the leader lacks, so this replica keeps them and does not follow. Free some space, or check the owner and mount of a file that cannot be read: the next attempt comes within a minute. Or give them up with unclean.leader.election.enable=true for the topic");
            // This frees the space, and notes the time of the attempt.
            let _ = may_block(|| File::create(&path));
            if !has_space {
                AWAIT_SPACE.lock().insert(tail);
            }
            return Err(LogError::Truncating(partition.id()));
        }
        Err(error) if may_be_needed && error.kind() != io::ErrorKind::InvalidData => {
            // They may be acknowledged: an only replica stores no high watermark, and restored metadata can forget it.
            let _ = may_block(|| fs::remove_file(&path));
            return Box::pin(write_tail(partition, cut, true, is_copied_anew)).await;
        }
        Err(error) if was_committed => {
            error!(%topic, partition = index, ?offsets, %file, %error, "cannot save all committed records before truncating them");
        }
        Err(error) => {
            warn!(%topic, partition = index, ?offsets, %file, %error, "cannot save all records before truncating them")
        }
    }
    Ok(())
}

/// Saves records of a move's unfinished copy, in the log directory of that copy.
pub(super) async fn save_copy(partition: &Partition, copy: &PartitionLog, offsets: Range<i64>) -> io::Result<()> {
    let Some(log_dir) = log_dir_of(copy) else { return Ok(()) };
    let topic = partition.topic();
    let index = partition.id().partition;
    let name = format!("{TRUNCATED}/{topic}-{index}/{:020}.move", offsets.start);
    let path = may_block(|| free_path(&log_dir, &name, KEPT));
    let path = path.ok_or_else(|| io::Error::other("the last attempt was interrupted"))?;

    if let Err(error) = write(copy, offsets.clone(), &path, true).await {
        // This only frees the space.
        let _ = may_block(|| fs::remove_file(&path));
        return Err(error);
    }
    warn!(%topic, partition = index, ?offsets, file = %path.display(), "saved records that may be only in the unfinished copy of a move; `ottla dump-log --print-data-log --files FILE` prints them");
    may_block(|| remove_earlier_attempts(&path))
}

/// Saves the records among these offsets, which their object lacks. Returns false if they must stay in the log.
pub(super) async fn save_missing_in_archive(partition: &Partition, offsets: Range<i64>) -> Result<bool, LogError> {
    let log = partition.log();
    let Some(log_dir) = log_dir_of(log) else { return Ok(true) };
    if !has_records(log, offsets.clone()).await? {
        return Ok(true);
    }

    let topic = partition.topic();
    let index = partition.id().partition;
    let name = format!("{TRUNCATED}/{topic}-{index}/{:020}.evicted", offsets.start);
    let _exclusive = SavedTail::lock(partition)?;
    let may_go_unsaved = partition.config().unclean_leader_election_enable;
    let Some(path) = may_block(|| free_path(&log_dir, &name, KEPT)) else { return Ok(may_go_unsaved) };

    let file = path.display();
    if let Err(error) = write(log, offsets.clone(), &path, true).await {
        // This frees the space, and notes the time of the attempt.
        let _ = may_block(|| File::create(&path));
        if may_go_unsaved {
            error!(%topic, partition = index, ?offsets, %file, %error, "cannot save records that the bucket lacks before evicting them");
        } else {
            error!(%topic, partition = index, ?offsets, %file, %error, "cannot save records that the bucket lacks, so this replica keeps them: it neither evicts them nor starts over from the bucket. Free some space: the next attempt comes within a minute. Or give them up with unclean.leader.election.enable=true for the topic");
        }
        return Ok(may_go_unsaved);
    }

    warn!(%topic, partition = index, ?offsets, %file, "saved records before evicting them, because the bucket has got the log without them after a repair. `ottla store salvage` copies them into a topic");
    if let Err(error) = may_block(|| remove_earlier_attempts(&path)) {
        warn!(%topic, partition = index, %error, "cannot delete duplicates of saved records");
    }
    Ok(true)
}

/// Whether a producer's record among these offsets can be read.
async fn has_records(log: &PartitionLog, mut offsets: Range<i64>) -> Result<bool, LogError> {
    while !offsets.is_empty() {
        let records = read_intact(log, offsets.clone()).await?;
        if records.pieces.iter().any(|piece| has_records_in(piece, &offsets)) {
            return Ok(true);
        }

        if records.end_offset <= offsets.start {
            break;
        }
        offsets.start = records.end_offset;
    }
    Ok(false)
}

/// Whether a batch among these offsets has a producer's records.
pub(super) fn has_records_in(batches: &[u8], offsets: &Range<i64>) -> bool {
    Batches::new(batches).map_while(Result::ok).map(|batch| batch.header).any(|header| {
        header.record_count > 0 && !header.attributes.is_control() && offsets.contains(&header.last_offset())
    })
}

/// A store in memory has no folder. If the disk cannot say that, the attempt to save fails too.
fn log_dir_of(log: &PartitionLog) -> Option<PathBuf> {
    let log_dir = log.place().store.path().to_owned();
    may_block(|| log_dir.join("records").try_exists().unwrap_or(true)).then_some(log_dir)
}

/// Deletes the files beside `saved` that are a beginning of it. Each truncation that is interrupted leaves one.
fn remove_earlier_attempts(saved: &Path) -> io::Result<()> {
    for entry in fs::read_dir(saved.parent().unwrap_or(saved))? {
        let other = entry?.path();
        if other != saved && is_kept(&other) && begins_with(saved, &other)? {
            fs::remove_file(&other)?;
            info!(file = %other.display(), copy = %saved.display(), "deleted a duplicate of saved records");
        }
    }
    Ok(())
}

fn begins_with(whole: &Path, part: &Path) -> io::Result<bool> {
    let mut whole = BufReader::new(File::open(whole)?).bytes();
    for byte in BufReader::new(File::open(part)?).bytes() {
        if whole.next().transpose()? != Some(byte?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A path that overwrites no records which must stay. `None` if an attempt to save them has just failed, or
/// the folder cannot be read.
fn free_path(log_dir: &Path, name: &str, ending: &str) -> Option<PathBuf> {
    // A kill leaves an empty file too, so those of earlier processes do not count.
    static FIRST_ATTEMPT: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);
    free_path_since(log_dir, name, ending, *FIRST_ATTEMPT)
}

fn free_path_since(log_dir: &Path, name: &str, ending: &str, since: SystemTime) -> Option<PathBuf> {
    let mut path = log_dir.join(format!("{name}{ending}"));
    let mut number = 1;
    while ending == KEPT && is_taken(&path)? {
        if let Ok(found) = fs::metadata(&path)
            && found.len() == 0
        {
            let age = found.modified().ok().filter(|at| *at >= since).and_then(|at| at.elapsed().ok());
            return age.is_none_or(|age| age >= RETRY_AFTER).then_some(path);
        }

        number += 1;
        path = log_dir.join(format!("{name}.{number}{ending}"));
    }
    Some(path)
}

/// `None` if the disk does not say.
fn is_taken(path: &Path) -> Option<bool> {
    static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

    let found = path.try_is_there();
    if let Err(error) = &found
        && LOG_LIMIT.pass(&path).is_some()
    {
        error!(file = %path.display(), %error, "cannot see whether this file has saved records, so its replica keeps its tail and does not follow. If that error stays, move the file's folder away");
    }
    found.ok()
}

/// `syncs` is false for what every failover leaves: an fsync for each partition would delay the broker's return.
pub(super) async fn write(log: &PartitionLog, mut offsets: Range<i64>, path: &Path, syncs: bool) -> io::Result<()> {
    let (mut file, mut room_bytes) = may_block(|| create(path))?;
    let mut tail_bytes = 0;
    while !offsets.is_empty() {
        let records = read_intact(log, offsets.clone()).await.map_err(io_error)?;
        if records.end_offset <= offsets.start {
            break;
        }

        tail_bytes += records.bytes as u64;
        let health = log.place().store.health();
        let may_write = match health {
            Health::Writable => true,
            // Coordinators may use all of the reserve.
            Health::LowSpace { .. } if !is_kept(path) && path.parent().and_then(topic_of).is_some_and(is_internal) => {
                true
            }
            Health::LowSpace { .. } if tail_bytes <= TINY_TAIL_BYTES => {
                may_block(|| free_bytes(&file))? >= LEAST_FREE_BYTES + records.bytes as u64
            }
            // A failover must work on a full disk, so its short tails may use the reserve.
            Health::LowSpace { needed_bytes, .. } if !is_kept(path) => {
                may_block(|| free_bytes(&file))? >= needed_bytes / RESERVE_PARTS + records.bytes as u64
            }
            Health::LowSpace { .. } | Health::ReadOnly { .. } => false,
        };
        let left_bytes = room_bytes.checked_sub(records.bytes as u64).filter(|_| may_write);
        let kind = if health == Health::Writable { io::ErrorKind::FileTooLarge } else { io::ErrorKind::StorageFull };
        room_bytes =
            left_bytes.ok_or_else(|| io::Error::new(kind, format!("no room from offset {} on", offsets.start)))?;
        may_block(|| records.pieces.iter().try_for_each(|piece| file.write_all(piece)))?;
        offsets.start = records.end_offset;
    }

    if syncs {
        // The file, and the three folders that may have a new entry.
        may_block(|| path.ancestors().take(4).try_for_each(|path| File::open(path)?.sync_all()))?;
    }
    Ok(())
}

/// The first of these offsets, without damaged batches.
async fn read_intact(log: &PartitionLog, offsets: Range<i64>) -> Result<Records, LogError> {
    let range = ReadRange {
        from_offset: offsets.start,
        end_offset: offsets.end,
        max_bytes: RUN_TARGET_BYTES,
        at_least_one: true,
        most_bytes: usize::MAX,
    };
    match log.read_once(&range).await {
        Err(error) if error.is_damage() => {
            warn!(partition = %log.id(), %error, "cannot save damaged records; going on after them");
            intact_batches(log, offsets).await
        }
        read => read,
    }
}

/// What can be read of the first run with these offsets.
async fn intact_batches(log: &PartitionLog, offsets: Range<i64>) -> Result<Records, LogError> {
    let mut patch = log.begin_patch(offsets.clone(), 1).await?;
    if let Some(error) = patch.damage.take_if(|error| !error.is_damage()) {
        return Err(error);
    }

    patch.skip_to(offsets.start);
    let end_offset = patch.offsets.end;
    let mut pieces = patch.unplaced.clone();
    pieces.extend(patch.offer(log)?.0);
    Ok(Records { bytes: pieces.iter().map(|piece| piece.len()).sum(), pieces, more: true, end_offset })
}

fn io_error(error: LogError) -> io::Error {
    let kind = if error.is_damage() { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
    io::Error::new(kind, error)
}

/// Also returns how many bytes the file may take.
fn create(path: &Path) -> io::Result<(File, u64)> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    let file = File::create(path)?;
    let free_bytes = free_bytes(&file)?;
    let room_bytes = if is_kept(path) { free_bytes / 2 } else { MOST_BYTES.min(free_bytes / FREE_SPACE_PARTS) };
    Ok((file, room_bytes))
}

fn free_bytes(file: &File) -> io::Result<u64> {
    let volume = rustix::fs::fstatvfs(file)?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// For a partition's folder in `truncated/`.
fn topic_of(folder: &Path) -> Option<&str> {
    folder.file_name()?.to_str()?.rsplit_once('-').map(|(topic, _)| topic)
}

fn is_kept(path: &Path) -> bool {
    path.to_string_lossy().ends_with(KEPT)
}

/// How long a topic's settings want its records kept. Even a tail above the high watermark may have been acknowledged.
pub fn retention(config: &TopicConfig) -> Duration {
    if config.unclean_leader_election_enable {
        return Duration::ZERO;
    }
    let retention_ms = u64::try_from(config.retention_ms).ok().filter(|_| config.cleanup_delete);
    retention_ms.map_or(Duration::MAX, Duration::from_millis)
}

/// Whether the folder `truncated/` has records that only people delete. Blocks.
pub(super) fn has_kept_files(root: &Path) -> io::Result<bool> {
    if !root.try_exists()? {
        return Ok(false);
    }

    for folder in fs::read_dir(root)? {
        let folder = folder?.path();
        if !fs::metadata(&folder)?.is_dir() {
            continue;
        }
        for file in fs::read_dir(folder)? {
            let file = file?;
            if is_kept(&file.path()) && file.metadata()?.len() > 0 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Deletes the saved files of a log directory that are older than their topic's delay. Blocks.
///
/// # Errors
/// A folder cannot be read, or a file cannot be deleted.
pub fn remove_old(log_dir: &Path, now: SystemTime, delay_of: impl Fn(&str) -> Duration) -> io::Result<()> {
    let root = log_dir.join(TRUNCATED);
    if !root.is_there_as_folder() {
        return Ok(());
    }

    for folder in fs::read_dir(root)? {
        let folder = folder?.path();
        let delay = topic_of(&folder).map_or(Duration::MAX, &delay_of);

        for file in fs::read_dir(&folder)? {
            let file = file?;
            if !is_kept(&file.path()) && now.duration_since(file.metadata()?.modified()?).is_ok_and(|age| age >= delay)
            {
                fs::remove_file(file.path())?;
                info!(file = %file.path().display(), "deleted truncated records after their retention");
                // This fails unless it was the last file.
                let _ = fs::remove_dir(&folder);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_records_are_not_overwritten_and_a_failed_attempt_is_repeated_later() {
        let log_dir = tempfile::tempdir().unwrap();
        let next = || free_path_since(log_dir.path(), "0.0", KEPT, SystemTime::UNIX_EPOCH);
        let first = next().unwrap();
        let mut file = File::create(&first).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(1)).unwrap();
        assert_eq!(next(), None);
        let after_restart = free_path_since(log_dir.path(), "0.0", KEPT, SystemTime::now());
        assert_eq!(after_restart.as_ref(), Some(&first));

        file.set_modified(SystemTime::now() - 2 * RETRY_AFTER).unwrap();
        assert_eq!(next().as_ref(), Some(&first));

        file.write_all(b"records").unwrap();
        assert!(next().is_some_and(|second| second != first && is_kept(&second)));

        let second = next().unwrap();
        for (content, keeps_first) in [("others", true), ("records and more", false)] {
            fs::write(&second, content).unwrap();
            remove_earlier_attempts(&second).unwrap();
            assert_eq!((first.exists(), second.exists()), (keeps_first, true));
        }
    }

    #[test]
    fn no_name_counts_as_free_in_a_folder_that_cannot_be_read() {
        let log_dir = tempfile::tempdir().unwrap();
        let unreadable = log_dir.path().join("loop");
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();

        assert_eq!(free_path(log_dir.path(), "loop/0.0", KEPT), None);
    }

    #[test]
    fn a_folder_that_cannot_be_read_may_have_kept_files() {
        let root = tempfile::tempdir().unwrap();
        assert!(!has_kept_files(root.path()).unwrap());

        let unreadable = root.path().join("loop-0");
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();
        assert!(has_kept_files(root.path()).is_err());
    }

    #[test]
    fn only_old_files_are_deleted() {
        let log_dir = tempfile::tempdir().unwrap();
        let delay = Duration::from_secs(3600);
        let [old, new] = ["old-0", "new-0"].map(|name| log_dir.path().join(TRUNCATED).join(name));
        create(&old.join("0.0.log")).unwrap().0.set_modified(SystemTime::now() - 2 * delay).unwrap();
        create(&new.join("0.0.log")).unwrap();
        let kept = new.join(format!("0.0{KEPT}"));
        create(&kept).unwrap().0.set_modified(SystemTime::now() - 2 * delay).unwrap();

        remove_old(log_dir.path(), SystemTime::now(), |topic| if topic == "old" { 3 * delay } else { delay }).unwrap();
        assert!(old.exists());

        remove_old(log_dir.path(), SystemTime::now(), |_| delay).unwrap();
        assert!(!old.exists() && new.join("0.0.log").exists() && kept.exists());
    }
}
