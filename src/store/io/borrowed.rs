//! Shows files of Kafka as if they were in the folder of record files. While they are **borrowed**, they are only read.
//!
//! The file `borrowed` lists them: on each line a name, and a path from the store's folder. So the volume may be mounted
//! anywhere. Links would be simpler, but not every file system has them, and many tools copy what they point to.
//!
//! A file may also have a hard link in [`KEPT`]. That one counts when Kafka has deleted or compacted its own.

mod comparison;

pub use comparison::Verdict;

use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::{Disk, DiskFile, Through, sync_folder};
use crate::Space;

pub const LIST: &str = "borrowed";

/// A folder in the store's folder, with borrowed files under names that Kafka cannot remove.
pub const KEPT: &str = "kept";

/// The path of each borrowed file, by its name in the store.
pub type Paths = BTreeMap<String, String>;

/// Where the files are now that the store in this folder has borrowed.
pub fn read_list(folder: &Path) -> io::Result<Paths> {
    Ok(Locations::find(folder)?.paths)
}

/// A segment whose link is not Kafka's file.
pub struct Pair {
    pub name: String,
    /// From the store's folder.
    pub kafkas_path: String,
    pub verdict: Verdict,
}

/// The list, brought up to date.
pub struct Locations {
    pub paths: Paths,
    pub pairs: Vec<Pair>,
}

impl Locations {
    /// Reads both files of each pair, and changes nothing.
    pub fn find(folder: &Path) -> io::Result<Self> {
        let mut paths = read_lent_paths(folder)?;
        let kept = folder.join(KEPT);

        let mut pairs = Vec::new();
        for (name, path) in &paths {
            let (kafkas, link) = (folder.join(path), kept.join(name));
            if is_segment(&kafkas) && link.try_exists()? && !is_same_file(&kafkas, &link) {
                let verdict = comparison::compare(&kafkas, &link).map_err(|error| {
                    let files = format!("{} with {}", kafkas.display(), link.display());
                    io::Error::new(
                        error.kind(),
                        format!("cannot compare {files}: {error}. Move the unreadable one away"),
                    )
                })?;
                pairs.push(Pair { name: name.clone(), kafkas_path: path.clone(), verdict });
            }
        }

        // Kafka's indexes are about its own file. A segment can be read without any.
        let lost: BTreeSet<&Path> = lost_paths(&pairs).map(Path::new).collect();
        for (name, path) in &mut paths {
            if lost.contains(&*Path::new(path).with_extension("log")) {
                *path = format!("{KEPT}/{name}");
            }
        }
        Ok(Self { paths, pairs })
    }

    /// Kafka's folders that have lost records since the list was written.
    pub fn incomplete_partitions(&self) -> BTreeSet<String> {
        lost_paths(&self.pairs).filter_map(partition_of).map(str::to_owned).collect()
    }

    pub fn save(&self, folder: &Path) -> io::Result<()> {
        write_list(folder, &self.paths)
    }
}

fn lost_paths(pairs: &[Pair]) -> impl Iterator<Item = &str> {
    pairs.iter().filter(|pair| pair.verdict.prefers_link()).map(|pair| pair.kafkas_path.as_str())
}

/// Kafka's folder of a borrowed file. `None` if only the store has the file.
pub fn partition_of(path: &str) -> Option<&str> {
    Some(path.strip_prefix("../")?.split_once('/')?.0)
}

pub fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Where the files were when the list was written.
pub fn read_lent_paths(folder: &Path) -> io::Result<Paths> {
    let text = match fs::read_to_string(folder.join(LIST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Paths::new()),
        text => text?,
    };
    let entry = |line: &str| line.split_once(' ').map(|(name, path)| (name.to_owned(), path.to_owned()));
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", folder.join(LIST).display()));
    let lines = text.split_inclusive('\n');
    lines.map(|line| entry(line.strip_suffix('\n')?)).collect::<Option<Paths>>().ok_or_else(damaged)
}

/// Replaces the list, durably.
pub fn write_list(folder: &Path, paths: &Paths) -> io::Result<()> {
    let lines: Vec<String> = paths.iter().map(|(name, path)| format!("{name} {path}\n")).collect();
    let unfinished = folder.join("borrowed.tmp");
    let mut file = File::create(&unfinished)?;
    file.write_all(lines.concat().as_bytes())?;
    file.sync_all()?;

    fs::rename(unfinished, folder.join(LIST))?;
    sync_folder(folder)
}

fn size_bytes(folder: &Path, paths: &Paths) -> u64 {
    let files = paths.values().filter_map(|path| fs::metadata(folder.join(path)).ok());
    // After a crash, Kafka's indexes are long and sparse.
    files.map(|file| file.len().min(file.blocks() * 512)).sum()
}

pub(crate) struct Borrowing {
    own: Arc<dyn Disk>,
    folder: PathBuf,
    paths: RwLock<Paths>,
    /// Whether there are paths. For those who must not wait for their lock.
    borrows: AtomicBool,
    bytes: AtomicU64,
}

impl Borrowing {
    /// `own` is `records` in the store's folder.
    pub(crate) fn open(own: Arc<dyn Disk>, folder: &Path) -> io::Result<Self> {
        let paths = read_list(folder)?;
        let borrows = AtomicBool::new(!paths.is_empty());
        let bytes = AtomicU64::new(size_bytes(folder, &paths));
        Ok(Borrowing { own, folder: folder.to_owned(), paths: RwLock::new(paths), borrows, bytes })
    }

    /// The size of the borrowed files.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds files, durably. A file that is borrowed already loses its old name.
    pub(crate) fn borrow(&self, new: Paths) -> io::Result<()> {
        let mut paths = self.paths.write();
        let names: BTreeMap<&String, &String> = paths.iter().chain(&new).map(|(name, path)| (path, name)).collect();
        write_list(&self.folder, &names.into_iter().map(|(path, name)| (name.clone(), path.clone())).collect())?;
        *paths = read_list(&self.folder)?;
        self.bytes.store(size_bytes(&self.folder, &paths), Ordering::Relaxed);
        self.borrows.store(!paths.is_empty(), Ordering::Release);
        Ok(())
    }

    /// Moves all borrowed files into the store's folder. Each has at least one of its two names at any time, so this can be repeated.
    pub(crate) fn take_all(&self) -> io::Result<()> {
        let records = self.folder.join("records");
        for (name, path) in read_list(&self.folder)? {
            let (from, to) = (self.folder.join(path), records.join(name));
            if !to.try_exists()? && from.try_exists()? {
                let failed = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", from.display()));
                take(&from, &to, &self.folder).map_err(failed)?;
            }
        }
        sync_folder(&records)?;
        match fs::remove_file(self.folder.join(LIST)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => sync_folder(&self.folder)?,
        }
        self.paths.write().clear();
        self.bytes.store(0, Ordering::Relaxed);
        self.borrows.store(false, Ordering::Release);
        Ok(())
    }
}

/// A partition's folder can be on another disk. Then its segments are copied.
///
/// Behind a symbolic link they also stay, because this log directory may be a copy whose original has the same link.
fn take(from: &Path, to: &Path, folder: &Path) -> io::Result<()> {
    let must_stay = from.parent().is_some_and(Path::is_symlink);
    match if must_stay { fs::hard_link(from, to) } else { fs::rename(from, to) } {
        Err(error) if must_stay || error.kind() == io::ErrorKind::CrossesDevices => {}
        taken => return taken,
    }

    let unfinished = folder.join("segment.unfinished");
    if let Err(error) = fs::copy(from, &unfinished).and_then(|_| File::open(&unfinished)?.sync_all()) {
        // The cause may be a full disk.
        let _ = fs::remove_file(&unfinished);
        return Err(error);
    }
    fs::rename(unfinished, to)?;
    sync_folder(to.parent().unwrap_or(folder))?;
    if must_stay { Ok(()) } else { fs::remove_file(from) }
}

impl Disk for Borrowing {
    fn list(&self) -> io::Result<Vec<String>> {
        let paths = self.paths.read().clone();
        let there = paths.into_iter().filter(|(_, path)| self.folder.join(path).try_exists().unwrap_or(true));
        let mut names: Vec<String> = there.map(|(name, _)| name).collect();
        names.extend(self.own.list()?);

        // After half of `take_all`, a file can be here and still have its link.
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn create(&self, name: &str, size_bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.own.create(name, size_bytes)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.own.open(name)
    }

    fn open_for_read(&self, name: &str, through: Through) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.paths.read().get(name).map(|path| format!("../{path}"));
        match path.map(|path| self.own.open_for_read(&path, through)) {
            Some(Ok(file)) => Ok(file),
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.own.open_for_read(name, through),
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.paths.read().contains_key(name) {
            return Ok(());
        }
        self.own.remove(name)
    }

    fn unshare(&self, name: &str) -> io::Result<()> {
        self.own.unshare(name)
    }

    fn is_shared(&self, name: &str) -> io::Result<bool> {
        self.own.is_shared(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.own.sync_names()
    }

    fn space(&self) -> io::Result<Space> {
        self.own.space()
    }

    fn has_direct_io(&self) -> bool {
        self.own.has_direct_io()
    }

    fn borrows(&self) -> bool {
        self.borrows.load(Ordering::Acquire)
    }

    fn borrowed_path(&self, name: &str) -> Option<String> {
        self.paths.read().get(name).cloned()
    }
}
