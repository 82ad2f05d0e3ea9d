//! Before `ottla adopt --finish`, Kafka's segments are outside of `records/`. A salvage must not pass them in silence.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{self, Path, PathBuf};

use crate::store::io::borrowed::{KEPT, read_list};

/// Fails if the store of this folder has borrowed segments that are not among the `given` files.
pub(super) fn check_given(records: &Path, given: &[PathBuf]) -> io::Result<()> {
    let records = records.canonicalize()?;
    let Some(home) = records.parent() else { return Ok(()) };

    let mut segments = read_list(home)?;
    // The links count if the list is lost.
    for name in links_in(&home.join(KEPT))? {
        segments.entry(name.clone()).or_insert_with(|| format!("{KEPT}/{name}"));
    }

    let given = given.iter().map(path::absolute).collect::<io::Result<Vec<_>>>()?;
    let given: BTreeSet<_> = given.iter().map(|file| last_names(file)).collect();
    let mut folders = BTreeSet::new();
    for (name, path) in &segments {
        let path = home.join(path);
        // An interrupted `--finish` has moved some of them.
        let is_given = [&path, &records.join(name)].iter().any(|file| given.contains(&last_names(file)));
        if is_segment(name) && !is_given {
            let folder = path.parent().unwrap_or(&path);
            folders.insert(folder.canonicalize().as_deref().unwrap_or(folder).display().to_string());
        }
    }

    if folders.is_empty() {
        return Ok(());
    }
    let folders = Vec::from_iter(folders).join(" ");
    Err(io::Error::other(format!("the records from Kafka are left out. Name their folders too: {folders}")))
}

fn links_in(kept: &Path) -> io::Result<Vec<String>> {
    if !kept.try_exists()? {
        return Ok(Vec::new());
    }
    fs::read_dir(kept)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// By its name in the store. Indexes are borrowed too.
fn is_segment(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "kafka")
}

/// The names of a file and its folder. They stay the same if people move `records/` away from Kafka's folders.
fn last_names(file: &Path) -> Vec<&OsStr> {
    file.iter().rev().take(2).collect()
}
