//! Keeps a store whole while Kafka runs again, so that Ottla can go on with it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tracing::warn;

use super::install::{REPLACED, move_one};
use super::listing::partition_of;
use super::{RecordsError, at, damaged, if_there, is_there, read_note, sync_names, write_note};
use crate::store::io::borrowed::{self, KEPT, Locations, Pair, Paths, Verdict, is_same_file, is_segment, read_list};
use crate::store::spare;

/// In the store's folder. Only people delete its files.
const OTHER_COPIES: &str = "other-copies";

/// A note with Kafka's folders that lack adopted records.
const INCOMPLETE: &str = "incomplete-logs";

/// The first start copies this much at most, and each later one compares it.
const MOST_COPIED_BYTES: u64 = 1 << 30;

fn topic_of(path: &str) -> Option<&str> {
    Some(partition_of(borrowed::partition_of(path)?)?.0)
}

/// Stores which segments the store reads from their links. Ottla 0.2 knows no links, but follows the list.
pub fn save_locations(store_dir: &Path, locations: &Locations) -> Result<(), RecordsError> {
    locations.pairs.iter().try_for_each(|pair| set_aside_unused(store_dir, pair))?;

    if !locations.incomplete_partitions().is_empty() {
        // The new list no longer shows them.
        write_note(&store_dir.join(INCOMPLETE), &all_incomplete(store_dir, locations)?)?;
        locations.save(store_dir).map_err(at(store_dir))?;
        warn!(
            partitions = crate::some_of(locations.incomplete_partitions()),
            "Kafka's segments are missing or have changed. Ottla reads its links to them, and `ottla adopt --back` writes these partitions anew"
        );
    }
    Ok(())
}

/// Kafka's folders that have lost records since the swap.
pub(super) fn incomplete_partitions(store_dir: &Path) -> Result<BTreeSet<String>, RecordsError> {
    all_incomplete(store_dir, &Locations::find(store_dir).map_err(at(store_dir))?)
}

fn all_incomplete(store_dir: &Path, locations: &Locations) -> Result<BTreeSet<String>, RecordsError> {
    let mut all: BTreeSet<String> = read_note(&store_dir.join(INCOMPLETE))?.unwrap_or_default();
    all.extend(locations.incomplete_partitions());
    Ok(all)
}

/// Where two files differ by damage, the one that the store does not read may be intact in other places.
fn set_aside_unused(store_dir: &Path, pair: &Pair) -> Result<(), RecordsError> {
    let (kafkas, link) = (store_dir.join(&pair.kafkas_path), store_dir.join(KEPT).join(&pair.name));
    let folder = store_dir.join(OTHER_COPIES);
    let place = unused_path(&folder, &pair.name)?;
    let used = match pair.verdict {
        Verdict::Complete | Verdict::Cleaned => return Ok(()),
        Verdict::Restored => {
            fs::create_dir_all(&folder).and_then(|()| fs::rename(link, &place)).map_err(at(&place))?;
            kafkas
        }
        Verdict::Suspect => {
            put(&place, |new| fs::hard_link(&kafkas, new).or_else(|_| copy(&kafkas, new))).map_err(|error| {
                damaged(&kafkas, format!("differs from Ottla's copy, and cannot be set aside ({error}). Move it away"))
            })?;
            link
        }
    };

    sync_names(&folder)?;
    sync_names(store_dir)?;
    warn!(
        used = %used.display(),
        unused = %place.display(),
        "two copies of an adopted segment differ. Stop the node and run `ottla store check`. If it finds no damage, remove the unused one. Otherwise try that one in the other's place"
    );
    Ok(())
}

fn unused_path(folder: &Path, name: &str) -> Result<PathBuf, RecordsError> {
    let mut number = 1;
    loop {
        let path = folder.join(format!("{name}.{number}"));
        if !is_there(&path)? {
            return Ok(path);
        }
        number += 1;
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to).and_then(|_| File::open(to)?.sync_all())
}

/// Links the borrowed files, so that they outlast Kafka's retention and compaction. If the file system refuses, it copies
/// the segments, if they are small and fit well. Returns the topics that have neither links nor copies.
pub fn link_borrowed(store_dir: &Path, paths: &Paths) -> Result<BTreeSet<String>, RecordsError> {
    let kept = store_dir.join(KEPT);

    let mut refused = Vec::new();
    for (name, path) in paths {
        let Some(topic) = topic_of(path) else { continue };
        let kafkas = store_dir.join(path);
        let Some(file) = if_there(&kafkas, fs::metadata)? else { continue };

        let link = kept.join(name);
        let is_linked = is_same_file(&kafkas, &link) || put(&link, |new| fs::hard_link(&kafkas, new)).is_ok();
        let has_copy = || fs::metadata(&link).is_ok_and(|copy| copy.len() == file.len());
        if !is_linked && is_segment(&kafkas) && !has_copy() {
            refused.push((topic, kafkas, link, file.len()));
        }
    }

    let needed_bytes: u64 = refused.iter().map(|(.., bytes)| bytes).sum();
    let may_copy = needed_bytes <= MOST_COPIED_BYTES && spare::has_free(store_dir, 2 * needed_bytes);
    let mut unprotected = BTreeSet::new();
    for (topic, kafkas, link, _) in refused {
        if !(may_copy && put(&link, |new| copy(&kafkas, new)).is_ok()) {
            unprotected.insert(topic.to_owned());
        }
    }

    if is_there(&kept)? {
        sync_names(&kept)?;
        sync_names(store_dir)?;
    }
    Ok(unprotected)
}

/// Creates or replaces a file at once.
fn put(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    fs::create_dir_all(super::parent(path))?;
    // After a crash this may be a link, and a copy would overwrite Kafka's file.
    let unfinished = path.with_file_name("unfinished");
    if unfinished.try_exists()? {
        fs::remove_file(&unfinished)?;
    }

    create(&unfinished).and_then(|()| fs::rename(&unfinished, path)).inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

/// Gives the store the borrowed files that [`super::install()`] has taken from Kafka, and makes room for the next ones.
pub fn take_replaced(store_dir: &Path) -> Result<(), RecordsError> {
    let replaced = store_dir.join(REPLACED);
    let kept = store_dir.join(KEPT);
    fs::create_dir_all(&kept).map_err(at(&kept))?;

    for (name, path) in read_list(store_dir).map_err(at(store_dir))? {
        let Some(kafkas) = path.strip_prefix("../") else { continue };
        let is_kept = if_there(&kept.join(&name), fs::metadata)?.is_some();
        if !is_kept && if_there(&replaced.join(kafkas), fs::metadata)?.is_some() {
            move_one(&replaced.join(kafkas), &kept.join(name))?;
        }
    }
    sync_names(&kept)?;
    sync_names(store_dir)?;

    let place = unused_path(store_dir, REPLACED)?;
    if_there(&replaced, |replaced| fs::rename(replaced, &place))?;
    sync_names(store_dir)
}
