//! A bucket in a folder, on a second disk or a network drive. Several nodes may share it.
//!
//! It does not use the library, which makes a vanished folder again, and calls its objects missing. A drive that is not
//! mounted must neither look like a loss nor fill the disk below it.

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use uuid::Uuid;

use super::Failure;
use crate::bucket::objects::Listed;

/// Has files until they are complete and synced.
const PARTIAL: &str = "partial";
const SEGMENTS: &str = "segments";
/// A bucket in use has one of these folders. They stay when they are empty.
const WITNESSES: [&str; 2] = ["bases", SEGMENTS];

const CALL_BOUND: Duration = Duration::from_secs(25);
/// A call to a stalled drive keeps its thread and its memory.
const MAX_CALLS: usize = 16;
/// An object is written and synced in such steps, so that a slow drive finishes each of them in time.
const STEP_BYTES: usize = 8 << 20;
const WRITE_BYTES: usize = 256 << 10;
/// On a drive without locks, a partial file of this age has no writer.
const ABANDONED: Duration = Duration::from_secs(3600);
/// Another node may tidy up between two steps of a write.
const ATTEMPTS: usize = 10;

pub(super) struct Folder {
    root: PathBuf,
    was_in_use: AtomicBool,
    has_vanished: AtomicBool,
    /// Where the folder was last found in use.
    mount: Mutex<Option<Mount>>,
    calls: Arc<Semaphore>,
}

#[derive(Clone)]
struct Mount {
    /// It may change when the drive is mounted again.
    id: MountId,
    point: PathBuf,
}

impl Mount {
    fn of(folder: &Path, id: MountId) -> io::Result<Self> {
        let mut point = folder.canonicalize()?;
        while let Some(parent) = point.parent()
            && MountId::of(parent)? == id
        {
            point.pop();
        }
        Ok(Self { id, point })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct MountId {
    device: u64,
    /// A bind mount may have the same device as the folder that it hides. Linux tells this number since 5.8.
    number: Option<u64>,
}

impl MountId {
    fn of(path: &Path) -> io::Result<Self> {
        Ok(Self { device: fs::metadata(path)?.dev(), number: mount_number(path)? })
    }
}

#[cfg(target_os = "linux")]
fn mount_number(path: &Path) -> io::Result<Option<u64>> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

    match statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID) {
        Ok(found) => Ok((found.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(found.stx_mnt_id)),
        // An old kernel, or a container that forbids the call.
        Err(Errno::NOSYS | Errno::PERM) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn mount_number(_: &Path) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Locked while it is written.
struct PartialFile {
    file: File,
    path: PathBuf,
}

impl Folder {
    pub fn new(root: PathBuf) -> Self {
        Self {
            root,
            was_in_use: AtomicBool::new(false),
            has_vanished: AtomicBool::new(false),
            mount: Mutex::default(),
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
        }
    }

    pub fn has_vanished(&self) -> bool {
        self.has_vanished.load(Ordering::Acquire)
    }

    /// Runs work that blocks.
    pub async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let silent = || self.away("does not answer: check its drive");
        let turn =
            tokio::time::timeout(CALL_BOUND, Arc::clone(&self.calls).acquire_owned()).await.map_err(|_| silent())?;
        let folder = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work(&folder)
        });
        tokio::time::timeout(CALL_BOUND, done).await.map_err(|_| silent())?.map_err(|_| silent())?
    }

    fn away(&self, what: &str) -> Failure {
        Failure::Away(format!("the bucket's folder {} {what}", self.root.display()))
    }

    fn failed(&self, verb: &str, error: &io::Error) -> Failure {
        let sentence = format!("cannot {verb} the bucket's folder {}: {error}", self.root.display());
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Failure::Wrong(format!(
                "{sentence}; give the broker's user the right to read and write there (with systemd, also ReadWritePaths)"
            )),
            ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
                Failure::Wrong(format!("{sentence}; ottla.bucket.url must name a folder"))
            }
            _ => Failure::Away(sentence),
        }
    }

    /// Fails if the folder is gone, or if it is empty although it should be in use.
    fn check(&self, expects_use: bool) -> Result<(), Failure> {
        let expects_use = expects_use || self.was_in_use.load(Ordering::Acquire);
        let exists = |path: &Path| {
            path.try_exists().map_err(|error| {
                // A deleted NFS export and a dead disk stay mounted, and only give errors.
                self.has_vanished.fetch_or(!is_unreachable(&error), Ordering::AcqRel);
                self.failed("read", &error)
            })
        };
        for name in WITNESSES {
            if exists(&self.root.join(name))? {
                self.check_mounted()?;
                self.was_in_use.store(true, Ordering::Release);
                self.has_vanished.store(false, Ordering::Release);
                return Ok(());
            }
        }
        self.has_vanished.store(true, Ordering::Release);
        match exists(&self.root)? {
            true if !expects_use => Ok(()),
            true => {
                Err(self
                    .away("is empty: mount its drive; if that is lost, restart the node and see `ottla bucket claim`"))
            }
            false => Err(self.away("does not exist: mount its drive, correct ottla.bucket.url, or create the folder")),
        }
    }

    /// The folder under a mount point may have an old copy of the bucket. What is written there is hidden later.
    fn check_mounted(&self) -> Result<(), Failure> {
        let failed = |error| self.failed("read", &error);
        let id = MountId::of(&self.root).map_err(failed)?;
        let known = self.mount.lock().clone();
        if known.as_ref().is_some_and(|known| known.id == id) {
            return Ok(());
        }

        let mount = Mount::of(&self.root, id).map_err(failed)?;
        if let Some(known) = known.filter(|known| known.point != mount.point && known.point.starts_with(&mount.point)) {
            self.has_vanished.store(true, Ordering::Release);
            let point = known.point.display();
            return Err(
                self.away(&format!("has lost its drive: mount {point} again, or restart the node to do without"))
            );
        }
        *self.mount.lock() = Some(mount);
        Ok(())
    }

    /// The result counts only if the drive was there before and after.
    fn checked<T>(&self, verb: &str, work: impl FnOnce() -> io::Result<T>) -> Result<T, Failure> {
        self.check(false)?;
        let result = work();
        self.check(false)?;
        result.map_err(|error| self.failed(verb, &error))
    }

    pub fn create(&self) -> Result<(), Failure> {
        let new = self.root.ancestors().take_while(|folder| !folder.exists()).count();
        let made =
            fs::create_dir_all(&self.root).and_then(|()| self.root.ancestors().skip(1).take(new).try_for_each(sync));
        made.map_err(|error| self.failed("create", &error))
    }

    pub async fn put(self: &Arc<Self>, key: String, parts: Vec<Bytes>) -> Result<(), Failure> {
        let mut partial = self.call(|folder| folder.checked("write to", || again_if_gone(|| folder.begin()))).await?;
        for step in steps(parts) {
            partial = self.call(move |folder| folder.checked("write to", || partial.append(&step))).await?;
        }
        self.call(move |folder| folder.checked("write to", || again_if_gone(|| folder.finish(&partial, &key)))).await
    }

    fn begin(&self) -> io::Result<PartialFile> {
        make_folder(&self.root.join(PARTIAL))?;
        // Otherwise failed attempts would fill the drive.
        self.remove_leftovers();
        let path = self.root.join(PARTIAL).join(Uuid::new_v4().simple().to_string());
        let file = File::create_new(&path)?;
        let _ = file.lock();
        // Until the lock, it looked like a leftover.
        fs::metadata(&path)?;
        Ok(PartialFile { file, path })
    }

    fn finish(&self, partial: &PartialFile, key: &str) -> io::Result<()> {
        let folders = self.folders_above(key);
        folders.iter().try_for_each(|folder| make_folder(folder))?;
        fs::rename(&partial.path, self.root.join(key))?;
        // All of them, because another writer may have made one and not synced it yet.
        folders.iter().rev().chain([&self.root]).try_for_each(|folder| sync(folder))
    }

    /// From the top, without the root.
    fn folders_above(&self, key: &str) -> Vec<PathBuf> {
        key.match_indices('/').map(|(end, _)| self.root.join(&key[..end])).collect()
    }

    /// Removes the files of failed and killed writers. A mistake loses nothing: it makes that write fail.
    fn remove_leftovers(&self) {
        for entry in fs::read_dir(self.root.join(PARTIAL)).into_iter().flatten().flatten() {
            if Uuid::try_parse(&entry.file_name().to_string_lossy()).is_err() {
                continue;
            }
            let Ok(file) = File::options().write(true).open(entry.path()) else { continue };
            let is_left = match file.try_lock() {
                Ok(()) => true,
                Err(TryLockError::WouldBlock) => false,
                Err(TryLockError::Error(_)) => {
                    let changed = file.metadata().and_then(|metadata| metadata.modified());
                    changed.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED))
                }
            };
            if is_left {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    fn remove_empty_folders(&self, key: &str) {
        let _ = self.folders_above(key).iter().skip(1).rev().try_for_each(fs::remove_dir);
    }

    pub fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, Failure> {
        self.check(key.starts_with(SEGMENTS))?;
        let failed = |error: io::Error| {
            match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::NotADirectory => self.failed("read", &error),
            _ if is_unreachable(&error) => self.failed("read", &error),
            // Network drives give the same errors for a moment as a bad sector does for good. So this is no loss yet.
            _ => self.away(&format!(
                "cannot deliver {key}: {error}. If only this file fails, and for good, move it out of the folder: then a replica that has its records uploads them again"
            )),
        }
        };
        let Some(file) = unless_gone(File::open(self.root.join(key))).map_err(failed)? else {
            return self.check(false).and(Err(Failure::missing(key)));
        };
        if file.metadata().map_err(failed)?.len() < range.end {
            return Err(Failure::too_short(key, range.end));
        }
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start).map_err(failed)?;
        Ok(bytes.into())
    }

    pub async fn list(self: &Arc<Self>, below: String, found: mpsc::Sender<Listed>) -> Result<(), Failure> {
        let mut waiting = vec![below];
        while let Some(next) = waiting.pop() {
            let (objects, folders) = self.call(move |folder| folder.checked("list", || folder.entries(&next))).await?;
            waiting.extend(folders);
            for object in objects {
                let _ = found.send(object).await;
            }
        }
        Ok(())
    }

    /// The objects and the folders in one folder.
    fn entries(&self, folder: &str) -> io::Result<(Vec<Listed>, Vec<String>)> {
        let (mut objects, mut folders) = (Vec::new(), Vec::new());
        for entry in unless_gone(fs::read_dir(self.root.join(folder)))?.into_iter().flatten() {
            let entry = entry?;
            let key = format!("{folder}{}", entry.file_name().to_string_lossy());
            match unless_gone(entry.metadata())? {
                Some(metadata) if !metadata.is_dir() => objects.push(Listed { key, size_bytes: metadata.len() }),
                Some(_) if key != PARTIAL && key != "lost+found" => folders.push(key + "/"),
                _ => {}
            }
        }
        if objects.is_empty() && folders.is_empty() && folder.starts_with(SEGMENTS) {
            self.remove_empty_folders(folder);
        }
        Ok((objects, folders))
    }

    /// Does not sync: the next sweep deletes what a power failure brings back.
    pub fn delete(&self, keys: &[String]) -> Result<(), Failure> {
        self.checked("delete in", || {
            for key in keys {
                unless_gone(fs::remove_file(self.root.join(key)))?;
                self.remove_empty_folders(key);
            }
            Ok(())
        })
    }
}

impl PartialFile {
    fn append(self, parts: &[Bytes]) -> io::Result<Self> {
        let mut writer = BufWriter::with_capacity(WRITE_BYTES, &self.file);
        parts.iter().try_for_each(|part| writer.write_all(part))?;
        writer.into_inner()?.sync_all()?;
        Ok(self)
    }
}

/// At least one step, so that an empty object is synced too.
fn steps(parts: Vec<Bytes>) -> Vec<Vec<Bytes>> {
    let (mut steps, mut step, mut room) = (Vec::new(), Vec::new(), STEP_BYTES);
    for mut part in parts {
        while part.len() > room {
            step.push(part.split_to(room));
            steps.push(std::mem::take(&mut step));
            room = STEP_BYTES;
        }
        room -= part.len();
        step.push(part);
    }
    steps.push(step);
    steps
}

/// Whether the server of a network drive does not answer.
fn is_unreachable(error: &io::Error) -> bool {
    let errors = [Errno::TIMEDOUT, Errno::HOSTDOWN, Errno::HOSTUNREACH, Errno::NETUNREACH, Errno::CONNREFUSED];
    Errno::from_io_error(error).is_some_and(|errno| errors.contains(&errno))
}

fn sync(folder: &Path) -> io::Result<()> {
    match File::open(folder)?.sync_all() {
        // Some network drives cannot sync a folder. Their server has changed it when a call returns.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

/// Never makes the folder above.
fn make_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir(folder).or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

fn again_if_gone<T>(work: impl Fn() -> io::Result<T>) -> io::Result<T> {
    (1..ATTEMPTS).find_map(|_| unless_gone(work()).transpose()).unwrap_or_else(&work)
}
