//! Reads partitions from segments, record files and the spool, without an index.
//!
//! Files can overlap. So their batches are merged by offset, and equal records count once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::SalvageError;
use super::outcomes::Outcomes;
use super::records::{self, Record};
use crate::protocol::record_batch::{BatchView, Batches};
use crate::store::backup::{lacks_marked_end, spool_in, spooled_runs};
use crate::store::loose_file::{self, LooseFile};
use crate::types::TopicIdPartition;

/// A batch begins with its offset and the length of its rest.
const BATCH_PREFIX_BYTES: usize = 12;
/// Adjacent batches are read together up to this size.
const EXTENT_BYTES: usize = 1 << 20;
/// A larger length is damage.
const MOST_BATCH_BYTES: usize = 1 << 30;

#[derive(Default)]
pub(super) struct Stored {
    /// By the folder of their segments, or by `FOLDER#LOCAL_ID` for record files.
    pub partitions: BTreeMap<String, StoredPartition>,
    /// A sentence for each file whose records are left out in part.
    pub losses: Vec<String>,
}

#[derive(Default)]
pub(super) struct StoredPartition {
    /// Only the record file that has created a partition names it.
    pub id: Option<TopicIdPartition>,
    pub end_offset: i64,
    /// In the order of their offsets.
    extents: Vec<Extent>,
    outcomes: Outcomes,
}

/// Adjacent intact batches. The first has the lowest offset.
struct Extent {
    path: Rc<Path>,
    position: u64,
    length_bytes: usize,
    base_offset: i64,
}

impl Stored {
    /// Reads all these files once, and those in these folders.
    pub fn find(paths: &[PathBuf]) -> Result<Self, SalvageError> {
        let mut this = Self::default();
        for given in paths {
            for path in files_in(given).map_err(|error| unreadable(given, &error))? {
                let path = Rc::from(path);
                let read = if is_segment(&path) { this.add_segment(&path) } else { this.add_record_file(&path) };
                this.losses.extend(read.err().map(|error| format!("{}: {error}", path.display())));
            }
            // After a kill, only the spool has the newest records.
            if let Some(spool) = spool_in(given).map(Rc::from) {
                let read = this.add_spool(given, &spool);
                this.losses.extend(read.err().map(|error| format!("{}: {error}", spool.display())));
            }
            this.losses.extend(check_end(given).err().map(|error| format!("{}: {error}", given.display())));
        }

        this.partitions.retain(|_, partition| !partition.extents.is_empty());
        this.partitions.values_mut().for_each(|partition| partition.extents.sort_by_key(|extent| extent.base_offset));
        Ok(this)
    }

    fn add_record_file(&mut self, path: &Rc<Path>) -> io::Result<()> {
        let file = LooseFile::open(path).map_err(io::Error::other)?;
        let contents = file.contents().map_err(io::Error::other)?;
        let folder = folder_of(path);
        for (local_id, id) in contents.created {
            self.partitions.entry(format!("{folder}#{}", local_id.0)).or_default().id = Some(id);
        }

        let mut is_damaged = contents.has_holes;
        for run in &contents.runs {
            let partition = self.partitions.entry(format!("{folder}#{}", run.local_id.0)).or_default();
            let intact = file.read(run);
            let is_intact = intact.is_some();
            is_damaged |= !is_intact;
            let batches = intact.or_else(|| file.read_unchecked(run)).unwrap_or_default();
            for batch in Batches::new(&batches) {
                // In a damaged run, no checksum covers a batch's offset.
                let batch = batch.ok().filter(|batch| {
                    is_intact || (run.base_offset..=run.last_offset).contains(&batch.header.base_offset)
                });
                let is_added =
                    batch.is_some_and(|batch| partition.add(path, run.position + batch.position as u64, &batch));
                is_damaged |= !is_added;
            }
        }
        report_damage(is_damaged)
    }

    fn add_spool(&mut self, records: &Path, path: &Rc<Path>) -> io::Result<()> {
        let file = File::open(path)?;
        let folder = folder_of(path);
        let contents = spooled_runs(records)?;
        let mut is_damaged = contents.has_holes;
        for run in contents.runs {
            let partition = self.partitions.entry(format!("{folder}#{}", run.local_id.0)).or_default();
            let mut batches = vec![0; run.length_bytes];
            file.read_exact_at(&mut batches, run.position)?;
            for batch in Batches::new(&batches) {
                is_damaged |=
                    !batch.is_ok_and(|batch| partition.add(path, run.position + batch.position as u64, &batch));
            }
        }
        report_damage(is_damaged)
    }

    fn add_segment(&mut self, path: &Rc<Path>) -> io::Result<()> {
        // All adopted segments lie in one folder, whatever their partition.
        let is_adopted = path.extension().is_some_and(|extension| extension == "kafka");
        let name = if is_adopted { path.display().to_string() } else { folder_of(path) };
        let partition = self.partitions.entry(name).or_default();

        let file = File::open(path)?;
        let file_bytes = file.metadata()?.len();
        let mut position = 0;
        let mut is_damaged = false;
        while position < file_bytes {
            let broken = || io::Error::other(format!("no batch can be read from byte {position} on"));
            let bytes = batch_at(&file, position).ok_or_else(broken)?;
            let batch = BatchView::parse(&bytes).map_err(|_| broken())?;
            is_damaged |= !partition.add(path, position, &batch);
            position += bytes.len() as u64;
        }
        report_damage(is_damaged)
    }
}

impl StoredPartition {
    /// Returns false if the batch is damaged.
    fn add(&mut self, path: &Rc<Path>, position: u64, batch: &BatchView<'_>) -> bool {
        let base_offset = batch.header.base_offset;
        // No checksum covers the offset, and sums must not overflow.
        if !(0..i64::MAX / 2).contains(&base_offset) || batch.check_crc().is_err() {
            return false;
        }
        self.outcomes.add(batch);
        self.end_offset = self.end_offset.max(batch.header.last_offset() + 1);

        let length_bytes = batch.bytes.len();
        let continues = |last: &&mut Extent| {
            let is_adjacent = Rc::ptr_eq(&last.path, path) && last.position + last.length_bytes as u64 == position;
            is_adjacent && last.base_offset <= base_offset && last.length_bytes < EXTENT_BYTES
        };
        match self.extents.last_mut().filter(continues) {
            Some(last) => last.length_bytes += length_bytes,
            None => self.extents.push(Extent { path: Rc::clone(path), position, length_bytes, base_offset }),
        }
        true
    }

    pub fn start_offset(&self) -> i64 {
        self.extents.first().map_or(0, |first| first.base_offset)
    }

    /// A sentence, if offsets are missing between the first and the last one.
    pub fn missing(&self) -> Option<String> {
        let gaps = self.outcomes.gaps();
        let first = gaps.first()?;
        let count: i64 = gaps.iter().map(|gap| gap.end - gap.start).sum();
        Some(format!("{count} offsets are missing, first {} to {}", first.start, first.end - 1))
    }

    pub fn records(&self) -> StoredRecords<'_> {
        StoredRecords { unread: &self.extents, outcomes: &self.outcomes, ahead: BTreeMap::new() }
    }
}

/// The records that are not known to be aborted, in the order of their offsets.
pub(super) struct StoredRecords<'a> {
    unread: &'a [Extent],
    outcomes: &'a Outcomes,
    ahead: BTreeMap<Record, bool>,
}

impl StoredRecords<'_> {
    /// Also returns whether it is known to be committed.
    pub fn next(&mut self) -> Result<Option<(Record, bool)>, SalvageError> {
        while let Some((extent, rest)) = self.unread.split_first()
            && self.ahead.keys().next().is_none_or(|first| extent.base_offset <= first.offset)
        {
            self.unread = rest;
            self.read(extent)?;
        }
        Ok(self.ahead.pop_first())
    }

    fn read(&mut self, extent: &Extent) -> Result<(), SalvageError> {
        let mut bytes = vec![0; extent.length_bytes];
        let read = File::open(&extent.path).and_then(|file| file.read_exact_at(&mut bytes, extent.position));
        read.map_err(|error| unreadable(&extent.path, &error))?;

        for batch in Batches::new(&bytes) {
            let batch = batch?;
            let is_committed = self.outcomes.is_committed(&batch.header);
            if batch.header.attributes.is_control() || is_committed == Some(false) {
                continue;
            }

            let mut records = BTreeSet::new();
            records::add_all(&mut records, &batch)?;
            for record in records {
                *self.ahead.entry(record).or_default() |= is_committed.is_some();
            }
        }
        Ok(())
    }
}

fn files_in(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut files = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| is_segment(file));
    files.extend(loose_file::list(path)?);
    Ok(files)
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log" || extension == "kafka")
}

fn folder_of(path: &Path) -> String {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")).display().to_string()
}

fn batch_at(file: &File, position: u64) -> Option<Vec<u8>> {
    let mut prefix = [0; BATCH_PREFIX_BYTES];
    file.read_exact_at(&mut prefix, position).ok()?;
    let rest_bytes = u32::from_be_bytes(*prefix.last_chunk()?) as usize;
    if rest_bytes > MOST_BATCH_BYTES {
        return None;
    }

    let mut bytes = vec![0; BATCH_PREFIX_BYTES + rest_bytes];
    file.read_exact_at(&mut bytes, position).ok().map(|()| bytes)
}

fn check_end(records: &Path) -> io::Result<()> {
    match lacks_marked_end(records)? {
        true => Err(io::Error::other("the newest acknowledged writes are damaged or missing, and are left out")),
        false => Ok(()),
    }
}

fn report_damage(is_damaged: bool) -> io::Result<()> {
    if is_damaged { Err(io::Error::other("damaged records are left out")) } else { Ok(()) }
}

fn unreadable(path: &Path, error: &io::Error) -> SalvageError {
    SalvageError::Refused(format!("cannot read {}: {error}", path.display()))
}
