//! Whether a file is there. [`Path::exists`] says "no" for each error, so a bad inode or a stale handle would pass for a
//! missing file.

use std::fs::{self, FileType};
use std::io::{self, ErrorKind};
use std::path::Path;

/// If a file cannot be looked at, the list of its folder decides. Whoever then uses the file gets the error.
pub trait PathExt {
    /// # Errors
    /// The folder cannot be listed either.
    fn try_is_there(&self) -> io::Result<bool>;
    /// For a file whose absence would allow something. It is `true` if the disk does not answer.
    fn may_be_there(&self) -> bool;
    /// These three are `false` if the disk does not answer.
    fn is_there(&self) -> bool;
    fn is_there_as_file(&self) -> bool;
    fn is_there_as_folder(&self) -> bool;
}

impl PathExt for Path {
    fn try_is_there(&self) -> io::Result<bool> {
        file_type(self).map(|found| found.is_some())
    }

    fn may_be_there(&self) -> bool {
        self.try_is_there().unwrap_or(true)
    }

    fn is_there(&self) -> bool {
        self.try_is_there().unwrap_or(false)
    }

    fn is_there_as_file(&self) -> bool {
        matches!(file_type(self), Ok(Some(found)) if found.is_file() || found.is_symlink())
    }

    fn is_there_as_folder(&self) -> bool {
        matches!(file_type(self), Ok(Some(found)) if found.is_dir() || found.is_symlink())
    }
}

/// That of a link only if its target cannot be looked at.
fn file_type(path: &Path) -> io::Result<Option<FileType>> {
    let error = match fs::metadata(path) {
        Ok(metadata) => return Ok(Some(metadata.file_type())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        Err(error) => error,
    };

    let name = path.file_name().ok_or(error)?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name() == name {
            return entry.file_type().map(Some);
        }
    }
    Ok(None)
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
        assert!(!folder.path().join("missing").may_be_there());

        let unknown = unreadable.join("inside");
        assert!(unknown.try_is_there().is_err() && unknown.may_be_there() && !unknown.is_there());
        assert!(folder.path().is_there_as_folder() && !folder.path().is_there_as_file());
    }
}
