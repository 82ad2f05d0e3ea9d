//! Copies log directories, for `ottla store backup`. A broker may write to them meanwhile.
//!
//! Full record files never change. So the backup gets hard links to them, and they stay there even if the broker removes them. Only the file that is written now, the
//! copy of the index and the metadata are really copied. The backup has no index: the first start makes one from its copy ([`super::rebuild`]).
//!
//! The order matters. The index's copy comes first, and then all record files that are there at that moment. If one has come or gone in between, everything begins again.
//! Then the logs of all directories are cut at one moment ([`super::moment`]). The metadata come last.

mod bad_sectors;
mod log_end;
mod saved_index;
mod shared_files;
mod unfinished;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use uuid::Uuid;

use super::moment;
use crate::WrittenEnd;
use crate::folder::{OpenError, PROPERTIES, lock, read_or_make_properties};
use crate::format::record_file::{FILE_HEADER_BYTES, FileKind, Seed, file_id_of, file_name, owner_of};
use crate::format::walk::Walked;
use crate::index::copy;
use crate::index::values::Position;
use crate::io::borrowed::{self, Paths};
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, Folder, Through, sync_folder};
use crate::reclaim::spare;
use crate::types::path_ext::PathExt;
use crate::write::end_mark::EndMark;
use crate::write::spool::replay;
use bad_sectors::{Copied, copy_from_device, copy_whole};
use log_end::written_end;
use saved_index::SavedIndex;
pub use shared_files::shared_bytes;

pub use crate::write::end_mark::lacks_marked_end;
pub use crate::write::spool::replay::spool_in;
pub use crate::write::spool::salvage::spooled_runs;

/// How often to begin again because the broker has changed its files.
const ATTEMPTS: usize = 100;

/// A broker that works needs a moment to drain its spool.
const SPOOL_WAIT: Duration = Duration::from_secs(60);

/// How long a broker may take to tell a moment, and how often it is asked in vain.
const ANSWER_WAIT: Duration = Duration::from_secs(5);
const MOST_UNANSWERED: usize = 6;

/// How often to look for a moment in which a broker that does not answer writes nothing.
const QUIET_LOOKS: usize = 10;

/// What a folder with links to all record files may take.
const LINKS_BYTES: u64 = 512 * 1024;

/// The folder with the metadata quorum (`cluster/quorum/storage.rs`).
const QUORUM: &str = "quorum";
/// A file in that folder, which says how long the log must be.
pub const QUORUM_SYNC_MARK: &str = "SYNCED";

/// A log directory, and the place of its copy, which must not exist.
pub struct Place {
    pub from: PathBuf,
    pub to: PathBuf,
    /// Whether `from` must have all acknowledged writes. After a power failure or in a snapshot, it need not.
    pub has_kept_writes: bool,
}

impl Place {
    fn unfinished(&self) -> PathBuf {
        beside(&self.to, ".unfinished")
    }

    fn failed(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("from {} to {}: {error}", self.from.display(), self.to.display()))
    }
}

/// The records in the copy of a log directory.
#[derive(Debug, Default)]
pub struct Saved {
    pub bytes: u64,
    /// The parts of record files that the disk cannot read. The copy has zeros there.
    pub zeroed: Vec<(PathBuf, Range<u64>)>,
}

impl Saved {
    fn add(&mut self, original: &Path, copied: Copied) {
        self.bytes += copied.bytes;
        self.zeroed.extend(copied.zeroed.into_iter().map(|part| (original.to_owned(), part)));
    }
}

/// Grows with each acknowledged write. If it falls while a store is opened, that has found a loss.
pub fn acknowledged_end(log_dir: &Path) -> Option<u64> {
    EndMark::read(log_dir)
}

/// Opens the copy of the quorum's folder, and notes in it that it is from a backup.
pub type MarkRestored = fn(&Path) -> io::Result<()>;

/// Copies log directories as they are at one moment. `copied` names small files and folders. `notes` are small files that each copy gets, with their content.
/// `finish` gets the folders of the copies before they have their final names.
///
/// # Errors
/// When something cannot be read or written, except for [`Saved::zeroed`]. Then there is no copy.
pub fn back_up_all(
    places: &[Place],
    copied: &[&str],
    notes: &[(&str, &str)],
    mark: MarkRestored,
    finish: impl FnOnce(&[PathBuf]) -> io::Result<()>,
) -> io::Result<Vec<Saved>> {
    if let Some(Place { to, .. }) = places.iter().find(|place| place.to.is_there()) {
        return Err(io::Error::other(format!("{} exists already; name a new folder", to.display())));
    }
    let each =
        |step: &dyn Fn(&Place) -> io::Result<()>| places.iter().try_for_each(|at| step(at).map_err(|e| at.failed(&e)));
    let mut locks = Vec::new();
    let saved = (|| {
        for place in places {
            locks.push(unfinished::claim(place).map_err(|error| place.failed(&error))?);
        }
        let records = save_records(places)?;
        // The metadata come last. Topics that are newer than the records are empty then; records without a topic would be set aside.
        each(&|place| save_the_rest(&place.from, &place.unfinished(), copied, notes, mark))?;
        finish(&places.iter().map(Place::unfinished).collect::<Vec<_>>())?;
        each(&|place| fs::rename(place.unfinished(), &place.to).and_then(|()| sync_folder(parent(&place.to))))?;
        Ok(records)
    })();
    for place in places.iter().take(locks.len()).filter(|_| saved.is_err()) {
        // What is left takes only space, and the next backup removes it.
        let _ = remove_folder(&place.unfinished());
    }
    saved
}

#[cfg(test)]
pub fn back_up(from: &Path, to: &Path, copied: &[&str], notes: &[(&str, &str)]) -> io::Result<Vec<Saved>> {
    let place = Place { from: from.to_owned(), to: to.to_owned(), has_kept_writes: true };
    back_up_all(&[place], copied, notes, |_| Ok(()), |_| Ok(()))
}

fn save_the_rest(
    from: &Path,
    to: &Path,
    copied: &[&str],
    notes: &[(&str, &str)],
    mark: MarkRestored,
) -> io::Result<()> {
    for name in copied.iter().chain([&PROPERTIES]) {
        copy_tree(&from.join(name), &to.join(name))?;
    }
    for (name, text) in notes {
        let mut file = File::create(to.join(name))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
    }
    if from.join(QUORUM).try_exists()? {
        save_quorum(&from.join(QUORUM), &to.join(QUORUM), mark)?;
    }
    sync_folder(to)
}

/// Copies a file or a folder, if it exists.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    match fs::metadata(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() => {
            make_folder_like(from, to)?;
            names(from)?.iter().try_for_each(|name| copy_tree(&from.join(name), &to.join(name)))?;
            sync_folder(to)
        }
        Ok(_) => copy_small(from, to),
    }
}

/// Its error names the file.
fn copy_small(from: &Path, to: &Path) -> io::Result<()> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("cannot copy {}: {error}", from.display()));
    copy(from, to, u64::MAX).map(drop).map_err(named)
}

/// The copy is at no time open to more people than the original. Its owner can always write to it.
fn make_folder_like(original: &Path, path: &Path) -> io::Result<()> {
    let mode = (fs::metadata(original)?.mode() & 0o777) | 0o700;
    fs::DirBuilder::new().mode(mode).create(path)?;
    // The umask may have taken some away. Not every file system has modes.
    let _ = fs::set_permissions(path, Permissions::from_mode(mode));
    Ok(())
}

/// As [`make_folder_like`], for a file.
fn make_file_like(original: &Path, path: &Path) -> io::Result<File> {
    let mode = fs::metadata(original)?.mode() & 0o777;
    let file = File::options().write(true).create(true).truncate(true).mode(mode).open(path)?;
    let _ = file.set_permissions(Permissions::from_mode(mode));
    Ok(file)
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    path.with_file_name(name)
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn names(folder: &Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    Ok(names)
}

/// Copies the first `length` bytes of a file, and makes them durable.
fn copy(from: &Path, to: &Path, length: u64) -> io::Result<u64> {
    let mut file = make_file_like(from, to)?;
    let copied = io::copy(&mut File::open(from)?.take(length), &mut file)?;
    file.sync_all()?;
    Ok(copied)
}

/// The records of one log directory, on their way into its backup.
struct Records<'a> {
    place: &'a Place,
    store_id: Uuid,
    /// Links need the same file system. If the backup is on another one, this folder holds the files until they are copied.
    held: Option<PathBuf>,
    borrowed: Paths,
    /// The end mark from before the backup. Version 0.2.0 has none.
    acknowledged: Option<(u64, Seed)>,
    /// As of the last [`Self::link`].
    index: RefCell<SavedIndex>,
}

impl<'a> Records<'a> {
    /// `None` for a folder that has only metadata.
    fn of(place: &'a Place) -> io::Result<Option<Self>> {
        let (from, to) = (&place.from, place.unfinished());
        if !from.join(PROPERTIES).try_exists()? && !from.join("records").try_exists()? {
            return Ok(None);
        }
        let store_id = read_or_make_properties(from).map_err(io::Error::other)?.store_id;
        // The mark comes first, because it also counts the groups in the spool.
        let acknowledged = EndMark::read_with_seed(from);
        empty_spool(from)?;
        let held = match fs::hard_link(from.join(PROPERTIES), to.join("link.probe")) {
            Ok(()) => fs::remove_file(to.join("link.probe")).map(|()| None)?,
            Err(_) => Some(from.join("backup.unfinished")),
        };
        if held.is_some() {
            // A volume that is full needs its backup most. The broker takes this space back.
            spare::release(from, LINKS_BYTES);
        }
        let borrowed = borrowed::read_list(from)?;
        Ok(Some(Self { place, store_id, held, borrowed, acknowledged, index: RefCell::default() }))
    }

    fn linked(&self) -> PathBuf {
        self.held.clone().unwrap_or_else(|| self.place.unfinished()).join("records")
    }

    /// As [`link_all`].
    fn link(&self) -> io::Result<bool> {
        link_all(&self.place.from.join("records"), &self.linked(), names)
    }

    /// Call it after [`Self::link`].
    fn read_index(&self) -> io::Result<()> {
        self.index.replace(SavedIndex::find(&self.linked(), self.store_id)?);
        Ok(())
    }

    fn indexed(&self) -> Position {
        self.index.borrow().position
    }

    /// Links the files of the log that are newer than [`link_all`]. Returns false if one has come and gone meanwhile.
    fn link_newer(&self) -> io::Result<bool> {
        let (records, linked) = (self.place.from.join("records"), self.linked());
        let newest = log_files(&linked)?.last().copied().unwrap_or(0);
        for file_id in newest + 1..=log_files(&records)?.last().copied().unwrap_or(0) {
            match fs::hard_link(records.join(file_name(file_id)), linked.join(file_name(file_id))) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
                linked => linked?,
            }
        }
        Ok(true)
    }

    /// Where the log ends in the linked files. The last file with a group is the one that is written now. Those after it are only prepared.
    fn end(&self) -> io::Result<WrittenEnd> {
        // The page cache can hold what was there before a direct write of the broker.
        let disk = Folder::new(&self.linked(), true)?;
        for file_id in log_files(&self.linked())?.into_iter().rev() {
            let (end, next_sequence) = written_end(&disk, file_id, self.indexed())?;
            // A recovery has cut off its first group. The index may have its position there.
            let is_cut = end > 0 && fs::metadata(self.linked().join(file_name(file_id)))?.len() == end;
            if end > FILE_HEADER_BYTES as u64 || is_cut {
                return self.check_end(file_id, next_sequence).map(|()| (file_id, end));
            }
        }
        self.check_end(0, None).map(|()| (0, 0))
    }

    /// In the files alone, a damaged or missing end looks like a write that is still on its way.
    fn check_end(&self, last_file_id: u64, next_sequence: Option<u64>) -> io::Result<()> {
        match self.file_with_lost_end(last_file_id, next_sequence) {
            Some(file_id) if self.place.has_kept_writes => Err(lost_end(file_id)),
            _ => Ok(()),
        }
    }

    /// The end mark's file, if the log ends before the mark.
    fn file_with_lost_end(&self, last_file_id: u64, next_sequence: Option<u64>) -> Option<u64> {
        let (sequence, Seed { file_id, .. }) = self.acknowledged?;
        let lacks_groups = last_file_id == file_id && next_sequence.is_some_and(|next| next < sequence);
        (last_file_id < file_id || lacks_groups).then_some(file_id)
    }

    /// Whether acknowledged writes may lie behind `end`, in a directory that need not have them all.
    fn may_have_lost_end(&self, (last_file_id, end): WrittenEnd) -> io::Result<bool> {
        let disk = Folder::new(&self.linked(), true)?;
        if self.acknowledged.is_some() {
            let next_sequence =
                if last_file_id == 0 { None } else { written_end(&disk, last_file_id, self.indexed())?.1 };
            return Ok(self.file_with_lost_end(last_file_id, next_sequence).is_some());
        }

        // Without a mark, only bytes behind the end show it. A running broker writes there.
        if matches!(lock(&self.place.from), Err(OpenError::InUse { .. })) {
            return Ok(false);
        }
        for &file_id in log_files(&self.linked())?.range(last_file_id..) {
            let start = if file_id == last_file_id { end } else { FILE_HEADER_BYTES as u64 };
            let file = disk.open_for_read(&file_name(file_id), Through::Device)?;
            let found =
                Walked::new(file, Seed { file_id, salt: 0 }).and_then(|mut walked| walked.holds_anything(start));
            if found.map_err(io::Error::other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the linked files have everything up to an end that the broker has told.
    fn reaches(&self, (file_id, position): WrittenEnd) -> io::Result<bool> {
        empty_spool(&self.place.from)?;
        let linked = self.linked();
        if !self.link_newer()? || (file_id != 0 && !log_files(&linked)?.contains(&file_id)) {
            return Ok(false);
        }
        Ok(file_id == 0 || written_end(&Folder::new(&linked, true)?, file_id, self.indexed())?.0 >= position)
    }

    fn save(&self, end: WrittenEnd) -> io::Result<Saved> {
        check_indexed_end(self.indexed(), end)?;
        let saved = self.place.unfinished().join("records");
        fs::create_dir_all(&saved)?;
        // A broken end that nobody can read is a reason to warn, too.
        let may_have_lost_end = !self.place.has_kept_writes && self.may_have_lost_end(end).unwrap_or(true);
        let mut records = self.keep_whole(&saved, end)?;
        if may_have_lost_end {
            tracing::warn!(
                path = %self.place.from.display(),
                "the end of the record files is broken or missing, so the backup may lack the newest acknowledged records. After a power failure or in a snapshot that is usual; otherwise check the disk, and keep a copy of the stopped broker's folder with `cp -a`"
            );
        }

        self.save_borrowed(&saved, &mut records)?;
        fs::set_permissions(&saved, fs::metadata(self.place.from.join("records"))?.permissions()).ok();
        sync_folder(&saved).map(|()| records)
    }

    /// Puts copies in the place of links to files that the broker still writes to. On another file system, copies everything to `saved`.
    fn keep_whole(&self, saved: &Path, log_end: WrittenEnd) -> io::Result<Saved> {
        let linked = self.linked();
        let index = self.index.borrow();
        let names = names(&linked)?;
        let files = names.iter().filter_map(|name| file_id_of(name));
        let newest_moved = files.filter(|file_id| FileKind::of(*file_id) == FileKind::Moved).max();
        // The page cache can hold what was there before a direct write of the broker.
        let disk = Folder::new(&linked, true)?;

        let mut records = Saved::default();
        for name in names {
            let (source, target) = (linked.join(&name), saved.join(&name));
            // The link must not be written to: it is the broker's own file.
            let own = beside(&target, ".tmp");
            let replace = |copied: Copied| fs::rename(&own, &target).map(|()| copied);
            let owner = owner_of(&name).map(|file_id| (FileKind::of(file_id), file_id));
            let copied = match (owner, log_end) {
                _ if name == index.name => {
                    replace(Copied { bytes: copy(&source, &own, index.length_bytes)?, zeroed: Vec::new() })?
                }
                (Some((FileKind::Moved, file_id)), _) if Some(file_id) == newest_moved => {
                    replace(copy_whole(&disk, &source, &own)?)?
                }
                (Some((FileKind::Log, file_id)), (last, end)) if file_id == last => {
                    replace(copy_from_device(&disk, &source, &own, Some(end))?)?
                }
                (Some((FileKind::Log, file_id)), (last, _)) if file_id < last && has_unused_end(&disk, &name)? => {
                    // The index may know runs behind a broken group.
                    let is_indexed = file_id < index.position.file_id;
                    let end = if is_indexed { None } else { Some(written_end(&disk, file_id, index.position)?.0) };
                    replace(copy_from_device(&disk, &source, &own, end)?)?
                }
                _ if owner.is_none_or(|(kind, file_id)| kind == FileKind::Log && file_id > log_end.0) => {
                    fs::remove_file(source)?;
                    continue;
                }
                _ if self.held.is_some() => copy_whole(&disk, &source, &target)?,
                _ => {
                    let file = File::open(&source)?;
                    file.sync_all()?;
                    Copied { bytes: file.metadata()?.len(), zeroed: Vec::new() }
                }
            };

            if let Some((FileKind::Log, file_id)) = owner {
                check_zeroed(file_id, &copied, index.position)?;
            }
            records.add(&self.place.from.join("records").join(name), copied);
        }
        Ok(records)
    }

    /// The backup owns its segments. They are no links, because Kafka writes to its files if people go back to it.
    fn save_borrowed(&self, saved: &Path, records: &mut Saved) -> io::Result<()> {
        let from = &self.place.from;
        for (name, path) in &self.borrowed {
            // A copy onto a link would empty the broker's file.
            if saved.join(name).try_exists()? {
                continue;
            }
            for source in [from.join(path), from.join("records").join(name)] {
                match copy_whole(&Folder::new(parent(&source), false)?, &source, &saved.join(name)) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    copied => records.add(&source, copied?),
                }
                break;
            }
        }
        if borrowed::read_list(from)? != self.borrowed {
            return Err(io::Error::other("the adoption of Kafka's files was finished meanwhile; try again"));
        }
        Ok(())
    }
}

impl Drop for Records<'_> {
    fn drop(&mut self) {
        if let Some(held) = &self.held {
            // The next backup tries it again.
            let _ = remove_folder(held);
        }
    }
}

fn log_files(records: &Path) -> io::Result<BTreeSet<u64>> {
    Ok(names(records)?.iter().filter_map(|name| file_id_of(name)).filter(|id| FileKind::of(*id).is_in_log()).collect())
}

/// Does a step for each directory. An error says in which one it was.
fn for_all<T>(all: &[&Records], step: impl Fn(&Records) -> io::Result<T>) -> io::Result<Vec<T>> {
    all.iter().map(|records| step(records).map_err(|error| records.place.failed(&error))).collect()
}

fn save_records(places: &[Place]) -> io::Result<Vec<Saved>> {
    let found = places.iter().map(|place| Records::of(place).map_err(|error| place.failed(&error)));
    let found = found.collect::<io::Result<Vec<Option<Records>>>>()?;
    let all: Vec<&Records> = found.iter().flatten().collect();
    let mut ends = link_at_one_moment(&all)?.into_iter();
    let save = |records: &Option<Records>| match records.as_ref().and_then(|records| Some((records, ends.next()?))) {
        Some((records, end)) => records.save(end).map_err(|error| records.place.failed(&error)),
        None => Ok(Saved::default()),
    };
    found.iter().map(save).collect()
}

/// Links all files, and returns where each log ends at one moment after that.
fn link_at_one_moment(all: &[&Records]) -> io::Result<Vec<WrittenEnd>> {
    let mut unanswered = 0;
    for _ in 0..ATTEMPTS {
        if for_all(all, |records| records.link())?.contains(&false) {
            continue;
        }
        for_all(all, |records| records.read_index())?;
        if all.len() == 1 {
            return for_all(all, |records| records.end());
        }
        let directories = all.iter().map(|records| records.place.from.as_path());
        let in_use: Vec<&Path> =
            directories.filter(|path| matches!(lock(path), Err(OpenError::InUse { .. }))).collect();
        if let Some(told) = moment::ask(&in_use, ANSWER_WAIT) {
            let end = |records: &Records| match in_use.iter().zip(&told).find(|(path, _)| **path == records.place.from)
            {
                Some((_, end)) => Ok(records.reaches(*end)?.then_some(*end)),
                None => records.end().map(Some),
            };
            match for_all(all, end)?.into_iter().collect() {
                Some(ends) => return Ok(ends),
                None => continue,
            }
        }
        if let Some(ends) = quiet_ends(all)? {
            return Ok(ends);
        }
        unanswered += 1;
        if unanswered == MOST_UNANSWERED {
            return Err(io::Error::other(
                "the broker writes all the time, and does not tell one moment for all its log directories. It may be of an older version. Upgrade it, or stop it for the backup",
            ));
        }
    }
    Err(io::Error::other("the broker changes its record files all the time; try again, or stop it first"))
}

/// The ends of the logs, if none of them grows for a moment. A power failure in that moment would have left the same.
fn quiet_ends(all: &[&Records]) -> io::Result<Option<Vec<WrittenEnd>>> {
    let mut before = None;
    for _ in 0..QUIET_LOOKS {
        if for_all(all, |records| records.link_newer())?.contains(&false) {
            return Ok(None);
        }
        let now = Some(for_all(all, |records| records.end())?);
        if now == before {
            return Ok(now);
        }
        before = now;
    }
    Ok(None)
}

/// Afterwards the record files have all that was acknowledged before the call.
fn empty_spool(from: &Path) -> io::Result<()> {
    let records = from.join("records");
    if !replay::is_in(&records) && !crate::folder::has_spool_mark(from)? {
        return Ok(());
    }
    let disk = Folder::new(&records, true)?;
    match lock(from) {
        // The backup would not show that records are missing.
        Ok(_killed) if replay::is_lost(&disk, from)? => Err(io::Error::other(OpenError::lost_spool(from))),
        Ok(_killed) => {
            let acknowledged_below = EndMark::read_after_crash(from).map_err(io::Error::other)?;
            replay::replay(&disk, from, &|_| None, acknowledged_below, false, |_| {}).map_err(io::Error::other)
        }
        Err(OpenError::InUse { .. }) => replay::wait_until_drained(&disk, SPOOL_WAIT),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Links the copy of the index and then all record files. Returns false if one that it needs may be missing.
/// Tests pause in `list`, which names the files of a folder.
fn link_all(records: &Path, linked: &Path, list: impl Fn(&Path) -> io::Result<BTreeSet<String>>) -> io::Result<bool> {
    remove_folder(linked)?;
    fs::create_dir_all(linked)?;
    let before = list(records)?;
    let link = |name: &String| match fs::hard_link(records.join(name), linked.join(name)) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    };

    let mut copies = Vec::new();
    for name in before.iter().filter(|name| copy::is_copy(name)) {
        if !link(name)? {
            return Ok(false);
        }
        copies.push((name, fs::metadata(linked.join(name))?.len()));
    }

    // A listing takes time. It can have a new file, and lack the one that was made before that.
    if list(records)? != before {
        return Ok(false);
    }
    for (name, length) in copies {
        // A file that came and went is in neither listing. But the copy grows or goes before a file that it needs does.
        if !fs::metadata(records.join(name)).is_ok_and(|file| file.len() == length) {
            return Ok(false);
        }
        // The broker goes on writing to the file behind the link. Only what is there now counts.
        fs::write(linked.join(format!("{name}.length")), length.to_string())?;
    }

    for name in before.iter().filter(|name| owner_of(name).is_some()) {
        if !link(name)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The broker cuts a full file only after its next sync. A link would then be shorter than the backup's manifest says.
fn has_unused_end(disk: &Folder, name: &str) -> io::Result<bool> {
    let file = disk.open_for_read(name, Through::Device)?;
    match file.read_at(file.len()?.saturating_sub(BLOCK_BYTES as u64), BLOCK_BYTES) {
        Err(error) if is_loss(&error) => Ok(true),
        last_block => Ok(last_block?.iter().all(|byte| *byte == 0)),
    }
}

/// A start from the backup reads the groups from the index's position on, and would end at zeros.
fn check_zeroed(file_id: u64, copied: &Copied, indexed: Position) -> io::Result<()> {
    let is_needed = |part: &&Range<u64>| {
        part.end > FILE_HEADER_BYTES as u64 && (file_id, part.end) > (indexed.file_id, indexed.position)
    };
    match copied.zeroed.iter().find(is_needed) {
        Some(part) => Err(unreadable_end(&format!("{} cannot be read at byte {}", file_name(file_id), part.start))),
        None => Ok(()),
    }
}

fn unreadable_end(what: &str) -> io::Error {
    io::Error::other(format!(
        "{what}. The newest records may be there. If the broker runs, try again in two minutes. Otherwise copy the folder, and this file with `dd bs=4096 conv=noerror,sync`. Then run `ottla store repair`, and try again"
    ))
}

fn damaged(what: &str) -> io::Error {
    io::Error::other(format!(
        "{what}. To keep all that is left, stop the broker and copy the folder with `cp -a`. Then see `ottla store check`"
    ))
}

fn lost_end(file_id: u64) -> io::Error {
    damaged(&format!("{} is damaged or missing, and has acknowledged records", file_name(file_id)))
}

/// The index knows only synced groups. So it proves a lost end also after a power failure, and without an end mark.
fn check_indexed_end(Position { file_id, position, .. }: Position, end: WrittenEnd) -> io::Result<()> {
    let has_groups = position > FILE_HEADER_BYTES as u64;
    if has_groups && end < (file_id, position) { Err(lost_end(file_id)) } else { Ok(()) }
}

/// Copies the metadata, and marks them as a backup. Their database may be open: while no file appears or goes, it only adds to the ends of files.
fn save_quorum(from: &Path, to: &Path, mark: MarkRestored) -> io::Result<()> {
    let is_data = |name: &String| !name.starts_with("LOG") && name != "LOCK";
    let mut last_error = None;
    for _ in 0..ATTEMPTS {
        remove_folder(to)?;
        make_folder_like(from, to)?;
        let before: BTreeSet<String> = names(from)?.into_iter().filter(is_data).collect();
        // The mark must not be newer than the log.
        let mut in_order = Vec::from_iter(&before);
        in_order.sort_by_key(|name| *name != QUORUM_SYNC_MARK);
        let copied = in_order.iter().try_for_each(|name| copy_small(&from.join(name), &to.join(name)));
        let after: BTreeSet<String> = names(from)?.into_iter().filter(is_data).collect();
        if before == after {
            match copied.and_then(|()| mark(to)) {
                Ok(()) => return sync_folder(to),
                Err(error) => last_error = Some(error),
            }
        }
    }
    Err(last_error.unwrap_or_else(|| io::Error::other("the metadata changes all the time; try again")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Links a folder in which the broker does `meanwhile` after the backup has measured the copy of the index.
    fn links_despite(meanwhile: impl Fn(&Path)) -> bool {
        let [records, linked] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::write(records.path().join("1.index"), "mark").unwrap();
        fs::write(records.path().join("1.rec"), "").unwrap();

        let listings = Cell::new(0);
        let list = |folder: &Path| {
            listings.set(listings.get() + 1);
            if listings.get() == 2 {
                meanwhile(folder);
            }
            names(folder)
        };
        link_all(records.path(), &linked.path().join("records"), list).unwrap()
    }

    #[test]
    fn a_backup_begins_again_if_a_file_may_have_come_and_gone() {
        assert!(links_despite(|_| {}));
        // The log would lack 2.rec.
        assert!(!links_despite(|records| fs::write(records.join("3.rec"), "").unwrap()));
        // A file with moved runs needs no successor, so only a new mark tells that it has gone.
        assert!(!links_despite(|records| fs::write(records.join("1.index"), "mark mark").unwrap()));
    }
}
