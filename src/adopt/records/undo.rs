//! Keeps a store whole while Kafka runs again, so that Ottla can go on with it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::install::{REPLACED, move_one};
use super::listing::partition_of;
use super::{RecordsError, at, if_there, sync_names};
use crate::store::io::borrowed::{self, KEPT, is_same_file, read_list};
use crate::store::spare;

fn topic_of(path: &str) -> Option<&str> {
    Some(partition_of(borrowed::partition_of(path)?)?.0)
}

/// Links the borrowed files, so that they outlast Kafka's retention and compaction. If the file system refuses, it copies
/// those of the topics that `needs_copy` names, if they fit well. Returns the topics that have neither.
pub fn link_borrowed(store_dir: &Path, needs_copy: impl Fn(&str) -> bool) -> Result<BTreeSet<String>, RecordsError> {
    let paths = read_list(store_dir).map_err(at(store_dir))?;
    let kept = store_dir.join(KEPT);

    let mut refused = Vec::new();
    for (name, path) in &paths {
        let Some(topic) = topic_of(path) else { continue };
        let kafkas = store_dir.join(path);
        let Some(file) = if_there(&kafkas, fs::metadata)? else { continue };

        let link = kept.join(name);
        let is_linked = is_same_file(&kafkas, &link) || put(&link, |new| fs::hard_link(&kafkas, new)).is_ok();
        if !is_linked && !link.exists() {
            refused.push((topic, kafkas, link, file.len()));
        }
    }

    let needed_bytes: u64 = refused.iter().filter(|(topic, ..)| needs_copy(topic)).map(|(.., bytes)| bytes).sum();
    let has_room = spare::has_free(store_dir, 2 * needed_bytes);
    let mut unprotected = BTreeSet::new();
    for (topic, kafkas, link, _) in refused {
        let copy = |new: &Path| fs::copy(&kafkas, new).and_then(|_| File::open(new)?.sync_all());
        if !(needs_copy(topic) && has_room && put(&link, copy).is_ok()) {
            unprotected.insert(topic.to_owned());
        }
    }

    if kept.exists() {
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

/// Removes the links of these topics. A link stays if the store uses it.
pub fn unlink_borrowed(store_dir: &Path, is_unneeded: impl Fn(&str) -> bool) -> Result<(), RecordsError> {
    for (name, path) in read_list(store_dir).map_err(at(store_dir))? {
        if topic_of(&path).is_some_and(&is_unneeded) {
            if_there(&store_dir.join(KEPT).join(name), fs::remove_file)?;
        }
    }
    Ok(())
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

    let mut places = (1..u32::MAX).map(|number| store_dir.join(format!("{REPLACED}.{number}")));
    let place = places.find(|place| !place.exists()).unwrap_or_default();
    if_there(&replaced, |replaced| fs::rename(replaced, &place))?;
    sync_names(store_dir)
}
