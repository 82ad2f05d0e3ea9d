//! Copies a log directory, for `ottla store backup`. A broker may write to it meanwhile.
//!
//! Full record files never change. So the backup gets hard links to them, and they stay there even if the broker removes them. Only the file that is written now, the
//! copy of the index and the metadata are really copied. The backup has no index: the first start makes one from its copy ([`super::rebuild`]).
//!
//! The order matters. The index's copy comes first, and then all record files that are there at that moment. If one has gone in between, everything begins again.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::folder::{OpenError, PROPERTIES, lock, read_or_make_properties};
use super::index_copy;
use super::io::{Disk, Folder, Through, sync_folder};
use super::quorum::DiskQuorumStore;
use super::record_file::{FILE_HEADER_BYTES, FIRST_MOVED_FILE, FileHeader, file_id_of, file_name};
use super::spool::replay;
use super::walk::{Cursor, Walked};

/// How often to begin again because the broker has removed a file.
const ATTEMPTS: usize = 100;

/// A broker that works needs a moment to drain its spool.
const SPOOL_WAIT: Duration = Duration::from_secs(60);

/// How much of a file is in memory at once.
const PIECE_BYTES: usize = 1024 * 1024;

/// The folder with the metadata quorum (`store/quorum.rs`).
const QUORUM: &str = "quorum";

/// Copies the log directory `from` to `to`, which must not exist. `notes` are small files that the backup gets, with their content; other small files are copied. Returns the size of the
/// records.
///
/// # Errors
/// When something cannot be read or written. Then there is no folder `to`.
pub fn back_up(from: &Path, to: &Path, copied: &[&str], notes: &[(&str, &str)]) -> io::Result<u64> {
    if to.exists() {
        return Err(io::Error::other(format!("{} exists already; name a new folder", to.display())));
    }
    let unfinished = beside(to, ".unfinished");
    remove_folder(&unfinished)?;
    fs::create_dir_all(&unfinished)?;
    let saved = (|| {
        let bytes = if from.join(PROPERTIES).is_file() { save_records(from, &unfinished)? } else { 0 };
        for name in copied.iter().chain([&PROPERTIES]).filter(|name| from.join(name).is_file()) {
            copy(&from.join(name), &unfinished.join(name), u64::MAX)?;
        }
        for (name, text) in notes {
            let mut file = File::create(unfinished.join(name))?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
        }
        // The metadata comes last. Topics that are newer than the records are empty then; records without a topic would be set aside.
        if from.join(QUORUM).is_dir() {
            save_quorum(&from.join(QUORUM), &unfinished.join(QUORUM))?;
        }
        sync_folder(&unfinished)?;
        fs::rename(&unfinished, to)?;
        sync_folder(to.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
        Ok(bytes)
    })();
    if saved.is_err() {
        // What is left takes only space, and the next backup removes it.
        let _ = remove_folder(&unfinished);
    }
    saved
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
    let mut file = File::create(to)?;
    let copied = io::copy(&mut File::open(from)?.take(length), &mut file)?;
    file.sync_all()?;
    Ok(copied)
}

/// As [`copy`], past the page cache.
fn copy_from_device(disk: &Folder, name: &str, to: &Path, length: u64) -> io::Result<u64> {
    let (from, mut file, mut position) = (disk.open_for_read(name, Through::Device)?, File::create(to)?, 0);
    while position < length {
        let piece =
            from.read_at(position, usize::try_from(length - position).unwrap_or(usize::MAX).min(PIECE_BYTES))?;
        if piece.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all(&piece)?;
        position += piece.len() as u64;
    }
    file.sync_all()?;
    Ok(position)
}

fn save_records(from: &Path, to: &Path) -> io::Result<u64> {
    let store_id = read_or_make_properties(from).map_err(io::Error::other)?.store_id;
    empty_spool(from)?;
    let saved = to.join("records");
    fs::create_dir(&saved)?;
    // Links need the same file system. If the backup is on another one, they hold the files until these are copied.
    let held = match fs::hard_link(from.join(PROPERTIES), to.join("link.probe")) {
        Ok(()) => {
            fs::remove_file(to.join("link.probe"))?;
            None
        }
        Err(_) => Some(from.join("backup.unfinished")),
    };
    let linked = held.as_deref().unwrap_or(to).join("records");
    let result = (|| {
        let mut attempts = 0;
        while !link_all(&from.join("records"), &linked)? {
            attempts += 1;
            if attempts == ATTEMPTS {
                return Err(io::Error::other(
                    "the broker removes record files all the time; try again, or stop it first",
                ));
            }
        }
        keep_whole(&linked, &saved, store_id, held.is_some())
    })();
    if let Some(held) = &held {
        remove_folder(held)?;
    }
    let bytes = result?;
    sync_folder(&saved)?;
    Ok(bytes)
}

/// Afterwards the record files have all that was acknowledged before the call.
fn empty_spool(from: &Path) -> io::Result<()> {
    let records = from.join("records");
    if !replay::is_in(&records) {
        return Ok(());
    }
    let disk = Folder::new(&records, true)?;
    match lock(from) {
        Ok(_killed) => replay::replay(&disk, from, |_| {}).map_err(io::Error::other),
        Err(OpenError::InUse { .. }) => replay::wait_until_drained(&disk, SPOOL_WAIT),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Links the copy of the index and then all record files. Returns false if a file has gone meanwhile.
fn link_all(records: &Path, linked: &Path) -> io::Result<bool> {
    remove_folder(linked)?;
    fs::create_dir_all(linked)?;
    let before = names(records)?;
    let link = |name: &String| match fs::hard_link(records.join(name), linked.join(name)) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    };
    for name in before.iter().filter(|name| index_copy::is_copy(name)) {
        // The broker goes on writing to the file behind the link. Only what is there now counts.
        if !link(name)? {
            return Ok(false);
        }
        let length = fs::metadata(linked.join(name))?.len();
        fs::write(linked.join(format!("{name}.length")), length.to_string())?;
    }
    let now = names(records)?;
    for name in now.iter().filter(|name| file_id_of(name).is_some()) {
        if !link(name)? {
            return Ok(false);
        }
    }
    let after = names(records)?;
    Ok(before.union(&now).all(|name| after.contains(name)))
}

/// Puts copies in the place of links to files that the broker still writes to. With `all`, copies everything to `saved`.
fn keep_whole(linked: &Path, saved: &Path, store_id: uuid::Uuid, all: bool) -> io::Result<u64> {
    let mut whole = None;
    for copy in index_copy::find_in(linked, store_id)? {
        let name = copy.path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
        let length = fs::read_to_string(linked.join(format!("{name}.length")))?;
        whole = whole.or(copy.up_to(length.parse().map_err(io::Error::other)?)?.map(|until| (name, until)));
    }
    let Some((index_name, index_bytes)) = whole else {
        let what = "there is no copy of the index yet; start the broker with this version of ottla once, and try again";
        return Err(io::Error::other(what));
    };
    let names = names(linked)?;
    let files: BTreeSet<u64> = names.iter().filter_map(|name| file_id_of(name)).collect();
    // The page cache can hold what was there before a direct write of the broker.
    let disk = Folder::new(linked, true)?;
    // The last file of the log with a group is the one that is written now. Those after it are only prepared.
    let mut log_end = None;
    for file_id in files.range(..FIRST_MOVED_FILE).rev() {
        let end = written_end(&disk, *file_id)?;
        if end > FILE_HEADER_BYTES as u64 {
            log_end = Some((*file_id, end));
            break;
        }
    }
    let newest_moved = files.range(FIRST_MOVED_FILE..).next_back().copied();
    let mut bytes = 0;
    for name in names {
        let (source, target) = (linked.join(&name), saved.join(&name));
        let length = match (file_id_of(&name), log_end) {
            _ if name == index_name => Some(index_bytes),
            (Some(file_id), _) if Some(file_id) == newest_moved => Some(u64::MAX),
            (Some(file_id), Some((last, end))) if file_id == last => {
                // The link must not be written to: it is the broker's own file.
                let own = beside(&target, ".tmp");
                bytes += copy_from_device(&disk, &name, &own, end)?;
                fs::rename(own, &target)?;
                continue;
            }
            (Some(file_id), _) if file_id >= FIRST_MOVED_FILE => None,
            (Some(file_id), Some((last, _))) if file_id < last => None,
            _ => {
                fs::remove_file(source)?;
                continue;
            }
        };
        bytes += match length {
            Some(length) => {
                let own = beside(&target, ".tmp");
                let copied = copy(&source, &own, length)?;
                fs::rename(own, &target)?;
                copied
            }
            None if all => copy(&source, &target, u64::MAX)?,
            None => {
                let file = File::open(&source)?;
                file.sync_all()?;
                file.metadata()?.len()
            }
        };
    }
    Ok(bytes)
}

/// Where the complete groups of a record file end. The broker may be writing the ones behind.
fn written_end(disk: &Folder, file_id: u64) -> io::Result<u64> {
    let name = file_name(file_id);
    let mut ended_at = None;
    loop {
        let file = disk.open_for_read(&name, Through::Device)?;
        let Ok(header) = FileHeader::decode(&file.read_at(0, FILE_HEADER_BYTES)?) else { return Ok(0) };
        let mut walked = Walked::new(file, header.seed).map_err(io::Error::other)?;
        let start = FILE_HEADER_BYTES as u64;
        let (mut position, mut synced_through) = (start, 0);
        while let Some(group) = walked.group_at(position).map_err(io::Error::other)? {
            synced_through = synced_through.max(group.header.synced_through);
            position = group.end;
        }
        let mut end = start;
        let mut next = None;
        while let Some((header, _)) = walked.header(end).map_err(io::Error::other)? {
            let cursor = Cursor { file_id, position: end, sequence: header.sequence, group_crc: header.previous_crc };
            next = Some(header.sequence);
            let Some(group) = walked.group(&cursor, synced_through).map_err(io::Error::other)? else { break };
            (end, next) = (group.end, Some(header.sequence + 1));
        }
        let Some(next) = next else { return Ok(end) };
        let is_damaged = walked.any_block(end, |header| header.is_some_and(|header| header.synced_through >= next));
        if !is_damaged.map_err(io::Error::other)? {
            return Ok(end);
        }
        if ended_at == Some(end) {
            return Err(io::Error::other(format!("{name} is damaged at byte {end}; see `ottla store check`")));
        }
        // The broker may have written more meanwhile.
        ended_at = Some(end);
    }
}

/// Copies the metadata. Its database may be open: while no file appears or goes, it only adds to the ends of files.
fn save_quorum(from: &Path, to: &Path) -> io::Result<()> {
    let is_data = |name: &String| !name.starts_with("LOG") && name != "LOCK";
    let mut last_error = None;
    for _ in 0..ATTEMPTS {
        remove_folder(to)?;
        fs::create_dir(to)?;
        let before: BTreeSet<String> = names(from)?.into_iter().filter(is_data).collect();
        let copied = before.iter().try_for_each(|name| copy(&from.join(name), &to.join(name), u64::MAX).map(drop));
        let after: BTreeSet<String> = names(from)?.into_iter().filter(is_data).collect();
        if before == after && copied.is_ok() {
            match DiskQuorumStore::open(to) {
                Ok(_) => return sync_folder(to),
                Err(error) => last_error = Some(io::Error::other(error)),
            }
        }
    }
    Err(last_error.unwrap_or_else(|| io::Error::other("the metadata changes all the time; try again")))
}
