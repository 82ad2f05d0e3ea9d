//! Files that have a second name, in a backup or in a copy by `cp -al`. A write in place would change that one too.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Gives the file bytes of its own if it has a second name. The caller syncs the folder if that must be durable.
///
/// # Errors
/// The file is missing, or cannot be copied. It stays as it is then.
pub fn unshare(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.nlink() <= 1 {
        return Ok(());
    }

    let own = path.with_added_extension("own");
    let replaced =
        fs::copy(path, &own).and_then(|_| File::open(&own)?.sync_all()).and_then(|()| fs::rename(&own, path));
    if replaced.is_err() {
        // The cause may be a full disk.
        let _ = fs::remove_file(&own);
    }
    replaced
}

/// Opens or creates a small file for writes in place. These also work on a full disk, unless the file has a second name.
///
/// # Errors
/// Those of the disk.
pub fn open_in_place(path: &Path) -> io::Result<File> {
    let open = || File::options().write(true).create(true).truncate(false).open(path);
    let file = open()?;
    if file.metadata().is_ok_and(|found| found.nlink() > 1) {
        unshare(path)?;
        return open();
    }
    Ok(file)
}

/// As [`fs::write`], for a small file.
///
/// # Errors
/// Those of the disk.
pub fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = open_in_place(path)?;
    file.set_len(0)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_place_keeps_the_rest_and_spares_the_second_name() {
        let folder = tempfile::tempdir().unwrap();
        let (original, copy) = (folder.path().join("original"), folder.path().join("copy"));
        fs::write(&original, "old text").unwrap();
        fs::hard_link(&original, &copy).unwrap();

        open_in_place(&copy).unwrap().write_all(b"new").unwrap();

        assert_eq!(fs::read_to_string(&original).unwrap(), "old text");
        assert_eq!(fs::read_to_string(&copy).unwrap(), "new text");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
