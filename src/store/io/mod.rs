//! The folder of record files as the store sees it. Tests put a simulated disk in its place.
//!
//! It knows names, bytes and when they are durable, but not what the bytes mean. Every call blocks. It also waits while descriptors or
//! memory are short, so its errors are those of the disk.

pub mod borrowed;
pub(super) mod buffers;
pub(super) mod errors;
pub(super) mod group_memory;
pub(super) mod pool;

use bytes::Bytes;
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::ptr::null_mut;
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, OFlags};
use rustix::io::Errno;
use rustix::mm::{self, MapFlags, ProtFlags};

use super::Space;
use crate::types::hard_links;
use crate::types::open_files::patiently;
use crate::types::piece::SendSource;
use buffers::Buffers;

pub use group_memory::huge_pages;

/// Positions and lengths of writes are multiples of this. All usual devices accept that for direct IO.
pub const BLOCK_BYTES: usize = 4096;

/// One system call loads this much into the page cache.
const LOAD_STEP_BYTES: usize = 1024 * 1024;

/// Where a read gets its data from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Through {
    /// The page cache. Consumers that read the same parts of a file share it.
    Cache,
    /// The device itself, if the file system supports direct IO. Shows what is really stored.
    Device,
}

/// A folder of record files.
pub trait Disk: Send + Sync {
    /// Names of the files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates a file of `size_bytes`. All blocks are allocated and read as zeros. The file must not exist. Its name and size are not durable yet.
    fn create(&self, name: &str, size_bytes: u64) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file for writing. Reads through it come from the device.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    fn open_for_read(&self, name: &str, through: Through) -> io::Result<Arc<dyn DiskFile>>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Gives a file bytes of its own if a backup shares them. Needed before the file is cut.
    fn unshare(&self, _name: &str) -> io::Result<()> {
        Ok(())
    }
    /// Whether the file has a second name, as in a copy by `cp -al`.
    fn is_shared(&self, _name: &str) -> io::Result<bool> {
        Ok(false)
    }
    /// Makes created and removed names durable.
    fn sync_names(&self) -> io::Result<()>;
    fn space(&self) -> io::Result<Space>;
    /// Whether [`WriteMode::Direct`] really goes past the page cache.
    fn has_direct_io(&self) -> bool {
        true
    }
    /// Whether some files lie elsewhere, and belong to Kafka. Does not block.
    fn borrows(&self) -> bool {
        false
    }
    /// The path of a file that lies elsewhere, from the store's folder.
    fn borrowed_path(&self, _name: &str) -> Option<String> {
        None
    }
}

/// How far the bytes have come when a write returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// In the page cache.
    Cached,
    /// On the device, but maybe only in its own memory.
    Direct,
    /// On stable storage. Earlier writes may not be.
    Durable,
}

/// One open file. It stays readable after its name is removed.
#[allow(clippy::len_without_is_empty, reason = "a file is no collection")]
pub trait DiskFile: Send + Sync {
    fn len(&self) -> io::Result<u64>;
    /// Returns `length` bytes from `position` on, or fewer at the end of the file.
    fn read_at(&self, position: u64, length: usize) -> io::Result<Bytes>;
    /// Fills `room` with the bytes from `position` on. With [`Through::Device`], the address, the length and the position must be multiples of [`BLOCK_BYTES`].
    fn read_into(&self, position: u64, room: &mut [u8]) -> io::Result<()> {
        io::Read::read_exact(&mut &*self.read_at(position, room.len())?, room)
    }
    /// Writes all of `bytes`. Their address, length and position must be multiples of [`BLOCK_BYTES`].
    fn write_at(&self, bytes: &[u8], position: u64, mode: WriteMode) -> io::Result<()>;
    /// Like [`Self::write_at`], for parts that follow each other.
    fn write_parts_at(&self, parts: &[Bytes], mut position: u64, mode: WriteMode) -> io::Result<()> {
        for part in parts {
            self.write_at(part, position, mode)?;
            position += part.len() as u64;
        }
        Ok(())
    }
    /// Makes all writes to this file durable, and its length too.
    fn sync(&self) -> io::Result<()>;
    /// Shortens the file, or extends it with allocated zeros.
    fn set_len(&self, length_bytes: u64) -> io::Result<()>;
    /// The first position from `position` on that may hold something other than zeros; `None` if there is none.
    fn next_data(&self, position: u64) -> io::Result<Option<u64>>;
    /// Removes clean pages from the page cache, so that the next read shows what the device has.
    fn drop_cache(&self);
    /// Asks the system to start reading a part into the page cache. The system may ignore it.
    fn will_need(&self, position: u64, length_bytes: u64);
    /// Reads a part into the page cache. If parts follow each other, the system also reads ahead. Blocks. Returns how much the device has to read for this, if the system tells.
    fn load(&self, position: u64, length_bytes: u64) -> io::Result<u64> {
        self.will_need(position, length_bytes);
        Ok(0)
    }
    /// Whether most of a part is in the page cache. `position` is a multiple of the system's page size. False if the system does not tell.
    fn is_cached(&self, _position: u64, _length: usize) -> bool {
        false
    }
    /// Tells the system that the parts for [`Self::load`] will follow each other. Then it reads further ahead.
    fn will_go_on(&self) {}
    /// Removes a part from the page cache, as far as nobody uses it.
    fn unload(&self, _position: u64, _length_bytes: u64) {}
    /// The file as a source for `sendfile`; `None` if the system cannot do that.
    fn into_source(self: Arc<Self>) -> Option<Arc<dyn SendSource>>;
}

/// Makes calls that some kernels, file systems and sandboxes refuse: gVisor, old seccomp profiles, tmpfs, network file systems. Each has a slower way around it.
#[derive(Clone, Copy, Default)]
struct Optional {
    /// Tests refuse all of them with this error.
    #[cfg(test)]
    refused_with: Option<Errno>,
}

impl Optional {
    /// Returns `None` if the system refuses the call.
    fn call<T>(self, mut call: impl FnMut() -> rustix::io::Result<T>) -> io::Result<Option<T>> {
        loop {
            #[cfg(test)]
            let result = self.refused_with.map_or_else(&mut call, Err);
            #[cfg(not(test))]
            let result = call();
            return match result {
                Ok(done) => Ok(Some(done)),
                Err(Errno::INTR) => continue,
                Err(Errno::NOSYS | Errno::OPNOTSUPP | Errno::INVAL | Errno::PERM) => Ok(None),
                Err(error) => Err(error.into()),
            };
        }
    }
}

/// A folder in the machine's file system. Uses direct IO if that is wanted and the file system supports it.
pub struct Folder {
    path: PathBuf,
    open_flags: i32,
    buffers: Buffers,
    nowhere: Option<Arc<File>>,
    optional: Optional,
}

impl Folder {
    /// The folder must exist.
    pub fn new(path: &Path, direct_io: bool) -> io::Result<Self> {
        Self::with(path, direct_io, Optional::default())
    }

    fn with(path: &Path, direct_io: bool, optional: Optional) -> io::Result<Self> {
        let open_flags = if direct_io { direct_flags(path, optional)? } else { 0 };
        let nowhere = OpenOptions::new().write(true).open("/dev/null").ok().map(Arc::new);
        Ok(Folder { path: path.to_owned(), open_flags, buffers: Buffers::default(), nowhere, optional })
    }

    fn file(&self, file: File) -> FolderFile {
        let (buffers, nowhere) = (self.buffers.clone(), self.nowhere.clone());
        FolderFile {
            file,
            cached: None,
            has_failed: Mutex::new(false),
            for_durable_writes: Mutex::default(),
            buffers,
            nowhere,
            optional: self.optional,
        }
    }

    fn open_with(&self, name: &str, options: &mut OpenOptions) -> io::Result<FolderFile> {
        let path = self.path.join(name);
        let file = self.file(patiently(|| options.read(true).write(true).custom_flags(self.open_flags).open(&path))?);
        let cached =
            if self.open_flags == 0 { None } else { Some(patiently(|| OpenOptions::new().write(true).open(&path))?) };
        Ok(FolderFile { cached, ..file })
    }
}

impl Disk for Folder {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in patiently(|| std::fs::read_dir(&self.path))? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str, size_bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.open_with(name, OpenOptions::new().create_new(true))?;
        file.set_len(size_bytes)?;
        Ok(Arc::new(file))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(self.open_with(name, &mut OpenOptions::new())?))
    }

    fn open_for_read(&self, name: &str, through: Through) -> io::Result<Arc<dyn DiskFile>> {
        let flags = if through == Through::Device { self.open_flags } else { 0 };
        let file = patiently(|| OpenOptions::new().read(true).custom_flags(flags).open(self.path.join(name)))?;
        Ok(Arc::new(self.file(file)))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        std::fs::remove_file(self.path.join(name))
    }

    fn unshare(&self, name: &str) -> io::Result<()> {
        hard_links::unshare(&self.path.join(name))
    }

    fn is_shared(&self, name: &str) -> io::Result<bool> {
        Ok(std::fs::metadata(self.path.join(name))?.nlink() > 1)
    }

    fn sync_names(&self) -> io::Result<()> {
        sync_names_of(&self.path, self.optional)
    }

    fn space(&self) -> io::Result<Space> {
        space_of(&self.path)
    }

    fn has_direct_io(&self) -> bool {
        self.open_flags != 0
    }
}

/// The flags for direct IO; none if the file system does not support it (tmpfs before Linux 6.6, some overlays). Then writes go through the page cache.
fn direct_flags(path: &Path, optional: Optional) -> io::Result<i32> {
    let probe = path.join("direct-io.probe");
    let flags = OFlags::DIRECT.bits() as i32;
    let opened = OpenOptions::new().write(true).create(true).truncate(true).custom_flags(flags).open(&probe);
    let is_direct = match opened {
        Ok(file) => {
            // Some accept the flag and refuse the first write, for example because the device has larger blocks.
            let block = Buffers::default().take(BLOCK_BYTES);
            match optional.call(|| rustix::io::pwrite(&file, block.as_ref(), 0)) {
                Ok(written) => written.is_some(),
                Err(error) => errors::is_full(&error),
            }
        }
        Err(error) if error.raw_os_error() == Some(Errno::INVAL.raw_os_error()) => false,
        Err(error) => return Err(error),
    };
    match std::fs::remove_file(&probe) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(if is_direct { flags } else { 0 }),
    }
}

/// The size of the file system that holds `path`, and how much of it this process may still use.
pub fn space_of(path: &Path) -> io::Result<Space> {
    let told = rustix::fs::statvfs(path)?;
    // Some file systems without a limit do not tell a size, for example gVisor's tmpfs.
    if told.f_blocks == 0 {
        return Ok(Space::UNLIMITED);
    }
    let bytes = |blocks: u64| blocks.saturating_mul(told.f_frsize);
    Ok(Space { total_bytes: bytes(told.f_blocks), usable_bytes: bytes(told.f_bavail) })
}

/// Whether [`space_of`] only reads the kernel's counters. Other file systems may ask a server, which can hang.
pub(crate) fn has_space_in_memory(path: &Path) -> bool {
    const EXT4: u32 = 0xEF53;
    const XFS: u32 = 0x5846_5342;
    const BTRFS: u32 = 0x9123_683E;
    const TMPFS: u32 = 0x0102_1994;
    const OVERLAY: u32 = 0x794C_7630;
    rustix::fs::statfs(path).is_ok_and(|told| matches!(told.f_type as u32, EXT4 | XFS | BTRFS | TMPFS | OVERLAY))
}

/// Makes the names in a folder durable.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    sync_names_of(path, Optional::default())
}

/// Some network file systems cannot sync a folder. They make names durable by themselves.
fn sync_names_of(path: &Path, optional: Optional) -> io::Result<()> {
    let folder = patiently(|| File::open(path))?;
    optional.call(|| rustix::fs::fsync(&folder)).map(|_| ())
}

struct FolderFile {
    file: File,
    /// The same file through the page cache, if `file` is for direct IO. Writes that need not be durable yet go there: they do not wait for the device, which
    /// may be busy with a sync. Writes have whole blocks of their own, so both ways never meet in a page.
    cached: Option<File>,
    /// Whether a sync has failed. Locked during each sync: the system reports lost pages only to one caller, and the others must not believe that theirs are safe.
    has_failed: Mutex<bool>,
    /// The same file, opened once more for each durable write that ran beside others. The system reports lost pages to each of these.
    for_durable_writes: Mutex<Vec<File>>,
    buffers: Buffers,
    /// `/dev/null`, for loading pages without a copy.
    nowhere: Option<Arc<File>>,
    optional: Optional,
}

impl FolderFile {
    /// `None` without direct IO, and if the file cannot be opened again.
    fn for_durable_write(&self) -> Option<File> {
        self.cached.as_ref()?;
        self.for_durable_writes.lock().pop().or_else(|| {
            let same = format!("/proc/self/fd/{}", self.file.as_raw_fd());
            OpenOptions::new().write(true).custom_flags(OFlags::DIRECT.bits() as i32).open(same).ok()
        })
    }

    fn through_cache(&self) -> &File {
        self.cached.as_ref().unwrap_or(&self.file)
    }

    fn write_slices(&self, file: &File, mut rest: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        while let Some(first) = rest.first() {
            let written = match self.optional.call(|| rustix::io::pwritev(file, rest, position))? {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(written) => written,
                None => file.write_all_at(first, position).map(|()| first.len())?,
            };
            position += written as u64;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    fn write_durably(&self, mut rest: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        let Some(own) = self.for_durable_write() else {
            return self.write_slices(&self.file, rest, position).and_then(|()| self.sync());
        };
        while !rest.is_empty() {
            let flags = rustix::io::ReadWriteFlags::DSYNC;
            match self.optional.call(|| rustix::io::pwritev2(&own, rest, position, flags))? {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                None => {
                    self.write_slices(self.through_cache(), rest, position).and_then(|()| self.sync())?;
                    break;
                }
            }
        }
        self.for_durable_writes.lock().push(own);
        Ok(())
    }
}

impl SendSource for FolderFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn read_at(&self, position: u64, length: usize) -> io::Result<Bytes> {
        DiskFile::read_at(self, position, length)
    }
}

impl DiskFile for FolderFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    /// Reads whole blocks into aligned memory, because direct IO needs that.
    fn read_at(&self, position: u64, length: usize) -> io::Result<Bytes> {
        let before = position as usize % BLOCK_BYTES;
        let mut buffer = self.buffers.take((before + length).next_multiple_of(BLOCK_BYTES));
        let mut filled = 0;
        while let Some(rest) = buffer.room().get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match patiently(|| self.file.read_at(rest, position - before as u64 + filled as u64)) {
                Ok(0) => break,
                // Only the end of the file returns a part of a block.
                Ok(read) if read % BLOCK_BYTES != 0 => {
                    filled += read;
                    break;
                }
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let found = filled.saturating_sub(before).min(length);
        buffer.narrow(before, before + found);
        Ok(Bytes::from_owner(buffer))
    }

    fn read_into(&self, position: u64, room: &mut [u8]) -> io::Result<()> {
        patiently(|| self.file.read_exact_at(room, position))
    }

    fn write_at(&self, bytes: &[u8], position: u64, mode: WriteMode) -> io::Result<()> {
        patiently(|| match mode {
            WriteMode::Cached => self.through_cache().write_all_at(bytes, position),
            WriteMode::Direct => self.file.write_all_at(bytes, position),
            WriteMode::Durable => self.write_durably(&mut [IoSlice::new(bytes)], position),
        })
    }

    fn write_parts_at(&self, parts: &[Bytes], position: u64, mode: WriteMode) -> io::Result<()> {
        if let [only] = parts {
            return self.write_at(only, position, mode);
        }
        patiently(|| {
            let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
            match mode {
                WriteMode::Cached => self.write_slices(self.through_cache(), &mut slices, position),
                WriteMode::Direct => self.write_slices(&self.file, &mut slices, position),
                WriteMode::Durable => self.write_durably(&mut slices, position),
            }
        })
    }

    fn sync(&self) -> io::Result<()> {
        let mut has_failed = self.has_failed.lock();
        if *has_failed {
            return Err(io::Error::other("an earlier sync of this file has failed"));
        }
        self.file.sync_data().inspect_err(|_| *has_failed = true)
    }

    fn set_len(&self, length_bytes: u64) -> io::Result<()> {
        let length_now = self.len()?;
        if length_bytes <= length_now {
            return self.file.set_len(length_bytes);
        }
        let (flags, more_bytes) = (FallocateFlags::empty(), length_bytes - length_now);
        match patiently(|| self.optional.call(|| rustix::fs::fallocate(&self.file, flags, length_now, more_bytes)))? {
            Some(()) => Ok(()),
            // Then blocks are allocated when they are written. A full disk shows up only then.
            None => self.file.set_len(length_bytes),
        }
    }

    fn next_data(&self, position: u64) -> io::Result<Option<u64>> {
        match self.optional.call(|| rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(position))) {
            Ok(Some(found)) => Ok(Some(found)),
            Ok(None) => Ok((position < self.len()?).then_some(position)),
            Err(error) if error.raw_os_error() == Some(Errno::NXIO.raw_os_error()) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn drop_cache(&self) {
        // A failure does no harm: the next read comes from the page cache, as it would have anyway.
        let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::DontNeed);
    }

    fn will_need(&self, position: u64, length_bytes: u64) {
        if let Some(length) = NonZeroU64::new(length_bytes) {
            let _ = rustix::fs::fadvise(&self.file, position, Some(length), Advice::WillNeed);
        }
    }

    /// Sends the part to `/dev/null`. This copies nothing, unlike a read. And the system can use large pages, unlike with `fadvise`: it needs a seventh of the
    /// processor time.
    fn load(&self, mut position: u64, length_bytes: u64) -> io::Result<u64> {
        let (end, read_before) = (position.saturating_add(length_bytes), read_for_this_thread_bytes());
        let Some(nowhere) = &self.nowhere else {
            self.will_need(position, length_bytes);
            return Ok(0);
        };
        while position < end {
            let length = usize::try_from(end - position).unwrap_or(usize::MAX).min(LOAD_STEP_BYTES);
            match self.optional.call(|| rustix::fs::sendfile(nowhere, &self.file, Some(&mut position), length))? {
                Some(0) => break,
                Some(_) => {}
                None => {
                    self.will_need(position, end - position);
                    break;
                }
            }
        }
        Ok(read_for_this_thread_bytes().saturating_sub(read_before))
    }

    #[allow(
        unsafe_code,
        reason = "there is no safe call for it, and a read that must not wait would begin to load the part"
    )]
    fn is_cached(&self, position: u64, length: usize) -> bool {
        let mut pages = vec![0_u8; length.div_ceil(rustix::param::page_size())];
        // SAFETY: the mapping is new, nothing can read it, and it ends here. `pages` has a byte for each of its pages.
        unsafe {
            let mapped = mm::mmap(null_mut(), length, ProtFlags::empty(), MapFlags::SHARED, &self.file, position);
            let Ok(address) = mapped else { return false };
            libc::mincore(address, length, pages.as_mut_ptr());
            let _ = mm::munmap(address, length);
        }
        pages.iter().filter(|page| *page & 1 == 1).count() > pages.len() / 2
    }

    fn will_go_on(&self) {
        let _ = rustix::fs::fadvise(&self.file, 0, None, Advice::Sequential);
    }

    fn unload(&self, position: u64, length_bytes: u64) {
        if let Some(length) = NonZeroU64::new(length_bytes) {
            let _ = rustix::fs::fadvise(&self.file, position, Some(length), Advice::DontNeed);
        }
    }

    fn into_source(self: Arc<Self>) -> Option<Arc<dyn SendSource>> {
        Some(self)
    }
}

/// How much devices have read for this thread since its start. 0 if the system does not count that.
#[allow(unsafe_code, reason = "there is no safe call for it")]
fn read_for_this_thread_bytes() -> u64 {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes only into `usage`. That consists of numbers, so it is valid even if the call fails.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr());
        usage.assume_init()
    };
    u64::try_from(usage.ru_inblock).unwrap_or(0) * 512
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{append_of, block_on, create, write};
    use crate::disk::{DiskStore, StoreOptions};
    use crate::io::group_memory::Room;
    use crate::{Health, LogStore as _, ReadRequest, StoreAdmin as _, StoreStatus as _, Write};

    #[test]
    fn parts_arrive_in_order_in_every_mode() {
        for refused_with in [None, Some(Errno::NOSYS)] {
            let folder = tempfile::tempdir().expect("a folder");
            let disk = Folder::with(folder.path(), true, Optional { refused_with }).expect("a folder");
            for mode in [WriteMode::Cached, WriteMode::Direct, WriteMode::Durable] {
                let part = |blocks: u8| {
                    let mut bytes = Room::alone(usize::from(blocks) * BLOCK_BYTES).bytes;
                    bytes.resize(usize::from(blocks) * BLOCK_BYTES, blocks);
                    bytes.freeze()
                };
                let (parts, position) = ([2, 1, 3].map(part), BLOCK_BYTES as u64);
                let file = disk.create(&format!("{mode:?}"), 1 << 20).expect("a file");
                file.write_parts_at(&parts, position, mode).expect("written");
                assert!(file.read_at(position, 6 * BLOCK_BYTES).expect("read") == parts.concat(), "{mode:?}");
            }
        }
    }

    /// Containers and file systems refuse different calls with different errors.
    #[test]
    fn a_store_works_where_the_system_refuses_everything_optional() {
        for refused_with in [Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL, Errno::PERM] {
            let folder = tempfile::tempdir().expect("a folder");
            let options = StoreOptions { record_file_bytes: 1 << 20, ..StoreOptions::new(folder.path()) };
            let records = folder.path().join("records");
            let optional = Optional { refused_with: Some(refused_with) };
            let open =
                || DiskStore::open_with(options.clone(), || Ok(Arc::new(Folder::with(&records, true, optional)?)));
            let mut local_id = None;
            for round in 0..3 {
                let store = open().expect("open");
                let id = *local_id.get_or_insert_with(|| create(&store, 0));
                for offset in round * 40..(round + 1) * 40 {
                    write(&store, Write::Append(append_of(id, offset, 1, 100_000))).expect("a synced write");
                }
                assert_eq!(store.health(), Health::Writable, "after {refused_with}");
                if round == 1 {
                    block_on(store.close()).expect("close");
                }
            }
            let store = open().expect("open");
            let id = local_id.expect("an id");
            let everything = ReadRequest {
                local_id: id,
                from_offset: 0,
                end_offset: i64::MAX,
                max_bytes: usize::MAX,
                most_bytes: usize::MAX,
            };
            let runs = block_on(store.read(everything)).expect("read");
            assert_eq!(runs.last().map(|run| run.info.last_offset), Some(119));
        }
    }
}
