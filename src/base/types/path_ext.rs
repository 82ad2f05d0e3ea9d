//! Whether a file is there. [`Path::exists`] says "no" for each error, so a bad inode or a stale handle would pass for a
//! missing file.

use std::fs::{self, FileType};
use std::io::ErrorKind;
use std::path::Path;

/// If a file cannot be looked at, the list of its folder decides. Whoever then uses the file gets the error.
pub trait PathExt {
    fn is_there(&self) -> bool;
    fn is_there_as_file(&self) -> bool;
    fn is_there_as_folder(&self) -> bool;
}

impl PathExt for Path {
    fn is_there(&self) -> bool {
        file_type(self).is_some()
    }

    fn is_there_as_file(&self) -> bool {
        file_type(self).is_some_and(|found| found.is_file() || found.is_symlink())
    }

    fn is_there_as_folder(&self) -> bool {
        file_type(self).is_some_and(|found| found.is_dir() || found.is_symlink())
    }
}

/// That of a link only if its target cannot be looked at.
fn file_type(path: &Path) -> Option<FileType> {
    match fs::metadata(path) {
        Ok(metadata) => Some(metadata.file_type()),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
        Err(_) => {
            let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
            let name = path.file_name()?;
            fs::read_dir(folder).ok()?.flatten().find(|entry| entry.file_name() == name)?.file_type().ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_although_its_file_cannot_be_looked_at() {
        let folder = tempfile::tempdir().unwrap();
        let unreadable = folder.path().join("loop");
        std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();

        assert!(!unreadable.exists());
        assert!(unreadable.is_there() && unreadable.is_there_as_file() && unreadable.is_there_as_folder());
        assert!(!folder.path().join("missing").is_there());
        assert!(folder.path().is_there_as_folder() && !folder.path().is_there_as_file());
    }
}
