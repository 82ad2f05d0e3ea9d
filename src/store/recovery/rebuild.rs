//! Opens the index. If it is lost or damaged, makes it again from its copy ([`crate::index::copy`]).
//!
//! The new index is complete before it takes the place of the old one. So every step can be repeated after a crash.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io;
use std::path::Path;
use std::time::Instant;
use uuid::Uuid;

use crate::StoreError;
use crate::folder::{damaged_index, forget_damaged_index, note_lost_index, take_clean_stop};
use crate::format::record_file::{FileKind, Seed, file_id_of, file_name};
use crate::format::walk::Walked;
use crate::index::copy;
use crate::index::{Index, tells_of_shortage};
use crate::io::errors::tells_of_loss;
use crate::io::{Disk, Through, sync_folder};
use crate::options::StoreOptions;
use crate::reclaim::spare;
use crate::types::path_ext::PathExt;

/// An index of up to this size is read completely before the store opens. Larger ones are read in the background, and damage is repaired at the next start.
const CHECKED_BYTES: u64 = 32 * 1024 * 1024;

const UNFINISHED: &str = "index.new";

/// Opens the index, and begins to keep a copy of it. Returns whether it was made again, or has to catch up
/// ([`super::catch_up`]). Then a clean stop proves nothing about it.
pub(crate) fn open_index(options: &StoreOptions, store_id: Uuid, disk: &dyn Disk) -> Result<(Index, bool), StoreError> {
    let path = options.path.join("index");
    let mut usable_sequence = None;
    let mut may_be_current = false;
    let why = match damaged_index(&options.path) {
        Some(why) => why,
        None if !path.join("CURRENT").try_is_there().map_err(|error| failed(&path, &error))? => {
            "it is missing".to_owned()
        }
        None => match open_checked(options, store_id) {
            Ok(index) if index.is_past_checkpoint()? => "RocksDB has flushed it by itself".to_owned(),
            Ok(index) if fits(&index, disk)? => {
                let there = record_files(disk).map_err(|error| failed(&path, &error))?;
                if first_missing(&index, &there)?.is_none() {
                    return Ok((index, false));
                }
                // Either the file is lost, or the index is from before its runs were moved.
                usable_sequence = Some(sequence_of(&index)?);
                may_be_current = knows_moved_runs(&index, &there, disk)?;
                "it needs a record file whose records have moved".to_owned()
            }
            Ok(_) => "it is older than the record files".to_owned(),
            // That says nothing about the index.
            Err(error) if tells_of_shortage(&error.to_string()) => return Err(error),
            Err(error) => error.to_string(),
        },
    };
    let begun = Instant::now();
    let is_made = match make_again(options, store_id, disk, usable_sequence) {
        // A full disk must not keep the other records from being served. But an outdated index would replace its copy.
        Err(error) if may_be_current && path.join("CURRENT").is_there() => {
            tracing::warn!(path = %path.display(), %error, "cannot compare the index with its copy");
            remove_folder(&options.path.join(UNFINISHED)).map_err(|error| failed(&path, &error))?;
            false
        }
        made => made.map_err(|error| failed(&path, &error))?,
    };
    if !is_made
        && !path.join("CURRENT").is_there()
        && !record_files(disk).map_err(|error| failed(&path, &error))?.is_empty()
    {
        // An empty index looks like a new one at the next start.
        note_lost_index(&options.path).map_err(|error| failed(&path, &error))?;
    }
    let index = open_checked(options, store_id).map_err(|error| match error {
        StoreError::Io { file, what } if what.contains("Corruption") || tells_of_loss(&what) => {
            let advice = "If that error stays, no copy of the index can be used. Restore the log directory from a backup, or move index/ out of it and run `ottla store repair`";
            StoreError::Io { file, what: format!("{what}. {advice}") }
        }
        other => other,
    })?;
    if is_made {
        let partitions = index.partitions()?.len();
        tracing::warn!(
            path = %options.path.display(),
            why,
            partitions,
            took_ms = begun.elapsed().as_millis() as u64,
            "the index of this log directory was lost or damaged; made it again from its copy, with all records"
        );
    }
    let must_catch_up = index.is_past_checkpoint()?;
    Ok((index, is_made || must_catch_up))
}

/// Whether the file is there in which the log goes on after the index's position.
fn fits(index: &Index, disk: &dyn Disk) -> Result<bool, StoreError> {
    let Some(file_id) = index.position()?.map(|position| position.file_id).filter(|file_id| *file_id != 0) else {
        return Ok(true);
    };
    let names = disk.list().map_err(|error| failed(Path::new("records"), &error))?;
    Ok(names.contains(&file_name(file_id)))
}

/// Whether the mover has written nothing that the index lacks.
fn knows_moved_runs(index: &Index, there: &HashSet<u64>, disk: &dyn Disk) -> Result<bool, StoreError> {
    let known: HashMap<_, _> = index.files()?.into_iter().collect();
    let knows_all_of = |file_id: u64| {
        let indexed = known.get(&file_id)?;
        let file = disk.open_for_read(&file_name(file_id), Through::Cache).ok()?;
        let mut walked = Walked::new(file, Seed { file_id, salt: indexed.salt }).ok()?;
        Some(walked.length <= indexed.length_bytes || walked.group_at(indexed.length_bytes).ok()?.is_none())
    };
    let mut moved = there.iter().filter(|file_id| FileKind::of(**file_id) == FileKind::Moved);
    Ok(moved.all(|file_id| knows_all_of(*file_id) == Some(true)))
}

fn record_files(disk: &dyn Disk) -> io::Result<HashSet<u64>> {
    Ok(disk.list()?.iter().filter_map(|name| file_id_of(name)).collect())
}

fn sequence_of(index: &Index) -> Result<u64, StoreError> {
    Ok(index.position()?.map_or(0, |position| position.sequence))
}

fn failed(path: &Path, error: &io::Error) -> StoreError {
    StoreError::Io { file: path.display().to_string(), what: error.to_string() }
}

fn open_checked(options: &StoreOptions, store_id: Uuid) -> Result<Index, StoreError> {
    let path = options.path.join("index");
    let index = spare::open_with_room(&path, || Index::open(&path, options.index_cache_bytes))?;
    if index.is_past_checkpoint()? {
        // An index that is made from a copy of these rows would look like a checkpoint.
        index.keep_copy_from_next_flush(&options.path, store_id).map_err(|error| failed(&path, &error))?;
        return Ok(index);
    }

    let all_read = index.keep_copy(&options.path, store_id).map_err(|error| failed(&path, &error))?;
    if index.size_bytes()? <= CHECKED_BYTES
        && let Ok(Err(what)) = all_read.recv()
    {
        return Err(StoreError::Io { file: path.display().to_string(), what });
    }
    Ok(index)
}

/// Puts a new index in the place of the old one. Returns false if there is no copy that can be used.
/// `usable_sequence`: the position of an old one that works. Then the copy must be as new, and lack no file.
fn make_again(
    options: &StoreOptions,
    store_id: Uuid,
    disk: &dyn Disk,
    usable_sequence: Option<u64>,
) -> io::Result<bool> {
    let (path, unfinished) = (options.path.join("index"), options.path.join(UNFINISHED));
    let there = record_files(disk)?;
    for copy in copy::find(&options.path, store_id)? {
        remove_folder(&unfinished)?;
        let (missing, sequence) = {
            let index = Index::open(&unfinished, options.index_cache_bytes).map_err(io::Error::other)?;
            copy.replay(|changes| index.apply_copied(changes).map_err(io::Error::other))?;
            index.flush(true).map_err(io::Error::other)?;
            (first_missing(&index, &there).map_err(io::Error::other)?, sequence_of(&index).map_err(io::Error::other)?)
        };
        if usable_sequence.is_some_and(|usable| missing.is_some() || sequence < usable) {
            continue;
        }
        if let Some(file_id) = missing.filter(|_| !options.cut_damage) {
            tracing::error!(copy = %copy.path.display(), missing = file_name(file_id), "cannot make the index again from this copy: a record file that it needs is missing");
            continue;
        }
        // The copy may be from before the last clean stop.
        take_clean_stop(&options.path)?;
        remove_folder(&path)?;
        fs::rename(&unfinished, &path)?;
        forget_damaged_index(&options.path)?;
        sync_folder(&options.path)?;
        return Ok(true);
    }
    remove_folder(&unfinished)?;
    Ok(false)
}

/// A record file that the index needs and that is not there.
fn first_missing(index: &Index, there: &HashSet<u64>) -> Result<Option<u64>, StoreError> {
    let log_file_id = index.position()?.map(|position| position.file_id).filter(|file_id| *file_id != 0);
    let with_runs = index.files()?.into_iter().filter(|(_, file)| file.live_bytes > 0).map(|(file_id, _)| file_id);
    Ok(log_file_id.into_iter().chain(with_runs).find(|file_id| !there.contains(file_id)))
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
