//! A copy of a log directory keeps its symbolic links, so they still lead to the original's partitions.

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::folder::Folder;
use crate::{AdoptError, names, some_of};

/// The times of a new link may differ by this much.
const SAME_MOMENT: Duration = Duration::from_secs(1);

/// An obstacle, if the way back would write the records of a trial into another log directory.
pub(super) fn to_original(folders: &[Folder]) -> Result<Option<String>, AdoptError> {
    let mut links = Vec::new();
    for folder in folders {
        let entries = names(&folder.path)?.into_iter().map(|name| folder.path.join(name));
        links
            .extend(entries.filter(|entry| *entry != folder.home && is_copied_link(entry, &folder.path) == Some(true)));
    }

    let links = some_of(links.iter().map(|link| link.display()));
    Ok((!links.is_empty()).then(|| {
        format!(
            "these links seem to be copies, and lead to the folders of the original: {links}. Kafka would get new records there too. Replace each link by a copy of its folder (`cp -a`). If no other log directory uses these folders, add --force"
        )
    }))
}

/// Whether the link was copied without the folder behind it. `None` for other files, and if the file system notes no
/// times of creation.
fn is_copied_link(entry: &Path, log_dir: &Path) -> Option<bool> {
    let link = fs::symlink_metadata(entry).ok().filter(fs::Metadata::is_symlink)?;
    let target_created = fs::metadata(entry).ok().filter(fs::Metadata::is_dir)?.created().ok()?;
    // `cp -a` and `rsync -a` give a copy the time at which the original link was made.
    let first_linked = link.modified().ok()? + SAME_MOMENT;

    let is_link_younger = link.created().ok()? > first_linked;
    // An original is older than its partitions.
    let is_log_dir_younger = fs::metadata(log_dir).ok()?.created().ok()? > target_created;
    let is_target_copied = target_created > first_linked;
    Some((is_link_younger || is_log_dir_younger) && !is_target_copied)
}
