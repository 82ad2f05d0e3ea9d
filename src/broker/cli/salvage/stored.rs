//! Reads partitions from segments, record files and the spool, without an index.
//!
//! Files can overlap. So their batches are merged by offset, and equal records count once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::borrowed;
use super::intact_batches::{Found, IntactBatches, POSSIBLE_OFFSETS};
use super::outcomes::Outcomes;
use super::record_files::{End, Kind, RecordFile};
use super::records::{self, Record};
use super::truncations::Truncations;
use super::{LEADER_EPOCH_HEADER, SalvageError};
use crate::protocol::record_batch::{BatchView, Batches};
use crate::store::TRUNCATED;
use crate::store::backup::{lacks_marked_end, spool_in};
use crate::store::loose_file::{self, LooseFile, LooseRun};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// Adjacent batches are read together up to this size.
const EXTENT_BYTES: usize = 1 << 20;

/// The name in the list for the batch at an offset of a run.
type NameOf<'a> = &'a dyn Fn(&LooseRun, i64) -> String;

#[derive(Default)]
pub(super) struct Stored {
    /// By their segment or its folder, or by `FOLDER#LOCAL_ID` for record files.
    pub partitions: BTreeMap<String, StoredPartition>,
    /// A sentence for each file whose records are left out in part.
    pub losses: Vec<String>,
    /// The same for what is probably no loss.
    pub notes: Vec<String>,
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
        let mut files = Vec::new();
        for given in paths {
            files.extend(files_in(given).map_err(|error| unreadable(given, &error))?);
            // After a kill, only the spool has the newest records.
            files.extend(spool_in(given));
            this.note_loss(given, check_end(given));
        }

        let mut record_files = BTreeMap::<String, Vec<Rc<Path>>>::new();
        for path in files.iter().map(|path| Rc::from(path.as_path())) {
            if is_segment(&path) {
                let read = this.add_segment(&path);
                this.note_loss(&path, read);
            } else {
                record_files.entry(folder_of(&path)).or_default().push(path);
            }
        }
        for (folder, paths) in record_files {
            this.note_loss(Path::new(&folder), borrowed::check_given(Path::new(&folder), &files));
            this.add_folder(&folder, paths);
        }

        this.partitions.retain(|_, partition| !partition.extents.is_empty());
        this.partitions.values_mut().for_each(|partition| partition.extents.sort_by_key(|extent| extent.base_offset));
        Ok(this)
    }

    fn note_loss(&mut self, path: &Path, read: io::Result<()>) {
        self.losses.extend(read.err().map(|error| format!("{}: {error}", path.display())));
    }

    fn add_folder(&mut self, folder: &str, paths: Vec<Rc<Path>>) {
        let mut files = Vec::new();
        for path in paths {
            let read = RecordFile::read(Path::new(folder), Rc::clone(&path)).map(|file| files.push(file));
            self.note_loss(&path, read);
        }

        let truncations = Truncations::in_files(&files);
        for file in &files {
            let name_of = |run: &LooseRun, offset| match truncations.cause(file.kind, run, offset) {
                None => format!("{folder}#{}", run.local_id.0),
                Some(cause) => format!("{folder}#{} discarded by {cause}", run.local_id.0),
            };
            let read = match file.kind {
                Kind::Log(_) | Kind::Moved => self.add_record_file(folder, file, &name_of),
                Kind::Spool => self.add_spool(file, &name_of),
            };
            self.note_loss(&file.path, read);

            let end = file.end(&files);
            self.note_end(&file.path, end);

            let rest = file.rest.iter().filter(|_| end != End::Intact);
            for positions in file.contents.holes.iter().chain(rest) {
                let read = self.add_unassigned(&file.path, positions.clone());
                self.note_loss(&file.path, read);
            }
        }
    }

    fn note_end(&mut self, path: &Path, end: End) {
        let path = path.display();
        match end {
            End::Intact => {}
            End::Torn => self.notes.push(format!("{path}: its last write is broken. That is usual after a crash")),
            End::Lost => self
                .losses
                .push(format!("{path}: writes after its last readable one are damaged or missing, and are left out")),
        }
    }

    fn add_record_file(&mut self, folder: &str, file: &RecordFile, name_of: NameOf<'_>) -> io::Result<()> {
        let RecordFile { path, contents, .. } = file;
        let file = LooseFile::open(path).map_err(io::Error::other)?;
        for (local_id, id) in &contents.created {
            self.partitions.entry(format!("{folder}#{}", local_id.0)).or_default().id = Some(*id);
        }

        let mut is_damaged = contents.has_holes;
        for run in &contents.runs {
            if let Some(batches) = file.read(run) {
                is_damaged |= !self.add_run(path, run, &batches, name_of);
            } else {
                // In a damaged run, no checksum covers a batch's offset.
                let offsets = run.base_offset..run.last_offset.saturating_add(1);
                let positions = run.position..run.position + run.length_bytes as u64;
                self.add_intact(&|offset| name_of(run, offset), path, positions, offsets)?;
                is_damaged = true;
            }
        }
        report_damage(is_damaged)
    }

    fn add_spool(&mut self, RecordFile { path, contents, .. }: &RecordFile, name_of: NameOf<'_>) -> io::Result<()> {
        let file = File::open(path)?;
        let mut is_damaged = contents.has_holes;
        for run in &contents.runs {
            let mut batches = vec![0; run.length_bytes];
            file.read_exact_at(&mut batches, run.position)?;
            is_damaged |= !self.add_run(path, run, &batches, name_of);
        }
        report_damage(is_damaged)
    }

    /// Returns false if one of the batches is damaged.
    fn add_run(&mut self, path: &Rc<Path>, run: &LooseRun, batches: &[u8], name_of: NameOf<'_>) -> bool {
        let mut is_intact = true;
        for batch in Batches::new(batches) {
            is_intact &= batch.is_ok_and(|batch| {
                let partition = self.partitions.entry(name_of(run, batch.header.base_offset)).or_default();
                partition.add(path, run.position + batch.position as u64, &batch)
            });
        }
        is_intact
    }

    /// Adds the intact batches of groups whose header or directory is lost. Each can be of any partition, or only the
    /// value of a damaged record. So they never join a known partition.
    fn add_unassigned(&mut self, path: &Rc<Path>, positions: Range<u64>) -> io::Result<()> {
        let file = File::open(path)?;
        let mut last: Option<(String, Found)> = None;
        for found in IntactBatches::new(&file, positions) {
            let name = match last.take().filter(|(_, last)| found.goes_on_after(last)) {
                Some((name, _)) => name,
                None if found.header.attributes.is_control() => continue,
                None => format!("{} at byte {}, of an unknown partition", path.display(), found.position),
            };

            let partition = self.partitions.entry(name.clone()).or_default();
            // The offsets of two partitions can fit by chance.
            partition.outcomes.distrust_markers();
            partition.add_found(path, &found);
            last = Some((name, found));
        }
        Ok(())
    }

    fn add_segment(&mut self, path: &Rc<Path>) -> io::Result<()> {
        let name = if is_part_of_log(path) { folder_of(path) } else { path.display().to_string() };

        let file_bytes = fs::metadata(path)?.len();
        let intact_bytes = self.add_intact(&|_| name.clone(), path, 0..file_bytes, POSSIBLE_OFFSETS)?;
        report_damage(intact_bytes != file_bytes)
    }

    /// Adds the intact batches at these positions that begin within `offsets`. Returns their size.
    fn add_intact(
        &mut self,
        name_at: &dyn Fn(i64) -> String,
        path: &Rc<Path>,
        positions: Range<u64>,
        offsets: Range<i64>,
    ) -> io::Result<u64> {
        let file = File::open(path)?;
        let mut add = |found: &Found, suffix: &str| {
            let offset = found.header.base_offset;
            offsets.contains(&offset)
                && self.partitions.entry(name_at(offset) + suffix).or_default().add_found(path, found)
        };

        let mut intact_bytes = 0;
        let mut end_offset = offsets.start;
        let mut unframed: Vec<Stretch> = Vec::new();
        for found in IntactBatches::new(&file, positions.clone()) {
            intact_bytes += found.bytes.len() as u64;
            if !found.is_framed {
                let base_offset = found.header.base_offset;
                unframed.push(Stretch { positions: found.position..found.end(), base_offset });
            } else if let Some(last) = unframed.last_mut() {
                // It is only as certain as the batch whose length leads to it.
                last.positions.end = found.end();
            } else if add(&found, "") {
                end_offset = found.header.last_offset() + 1;
            }
        }

        for stretch in unframed {
            // A record's value can look like batches. So people choose those that do not clearly go on with the others.
            // The damaged batch had an offset too. Without that gap, a marker in its last header would decide a transaction.
            let suffix = match stretch.positions.end == positions.end && stretch.base_offset > end_offset {
                true => String::new(),
                false => format!(" behind damage, at byte {} of {}", stretch.positions.start, path.display()),
            };
            for found in IntactBatches::new(&file, stretch.positions) {
                add(&found, &suffix);
            }
        }
        Ok(intact_bytes)
    }
}

/// Adjacent batches to which no length leads from those before.
struct Stretch {
    positions: Range<u64>,
    base_offset: i64,
}

impl StoredPartition {
    fn add_found(&mut self, path: &Rc<Path>, found: &Found) -> bool {
        BatchView::parse(&found.bytes).is_ok_and(|batch| self.add(path, found.position, &batch))
    }

    /// Returns false if the batch is damaged.
    fn add(&mut self, path: &Rc<Path>, position: u64, batch: &BatchView<'_>) -> bool {
        let base_offset = batch.header.base_offset;
        if !POSSIBLE_OFFSETS.contains(&base_offset) || batch.check_crc().is_err() {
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
        let has_two_histories = self.outcomes.has_two_histories();
        StoredRecords { unread: &self.extents, outcomes: &self.outcomes, ahead: BTreeMap::new(), has_two_histories }
    }
}

/// The records that are not known to be aborted, in the order of their offsets.
pub(super) struct StoredRecords<'a> {
    unread: &'a [Extent],
    outcomes: &'a Outcomes,
    ahead: BTreeMap<Record, Origin>,
    /// From then on, the records get a header with their leader epoch.
    pub has_two_histories: bool,
}

struct Origin {
    leader_epoch: LeaderEpoch,
    is_committed: bool,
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
        let Some((mut record, Origin { leader_epoch, is_committed })) = self.ahead.pop_first() else { return Ok(None) };

        // The epochs do not show it if a machine went back within one.
        self.has_two_histories |= self.ahead.keys().next().is_some_and(|next| next.offset == record.offset);
        if self.has_two_histories {
            record.headers.push((LEADER_EPOCH_HEADER.into(), Some(leader_epoch.to_string().into())));
        }
        Ok(Some((record, is_committed)))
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
                let origin = Origin { leader_epoch: batch.header.leader_epoch, is_committed: false };
                self.ahead.entry(record).or_insert(origin).is_committed |= is_committed.is_some();
            }
        }
        Ok(())
    }
}

fn files_in(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    // Other folders stay shallow: RocksDB has `*.log` files too.
    let has_partitions = std::path::absolute(path)?.ends_with(TRUNCATED);
    let mut files = loose_file::list(path)?;
    for entry in fs::read_dir(path)? {
        let inner = entry?.path();
        if is_segment(&inner) {
            files.push(inner);
        } else if has_partitions && fs::metadata(&inner)?.is_dir() {
            files.extend(files_in(&inner)?);
        }
    }
    Ok(files)
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log" || extension == "kafka")
}

/// Only in Kafka's folder of a partition are all segments of one log. Their names are plain offsets.
///
/// Adopted segments share a folder, whatever their partition. The files of a folder in `truncated/` can be of several
/// histories, or of topics that had the same name. Then offsets, leader epochs and producer ids repeat.
fn is_part_of_log(segment: &Path) -> bool {
    let offset = segment.file_name().and_then(|name| name.to_str()?.strip_suffix(".log"));
    offset.is_some_and(|offset| offset.parse::<u64>().is_ok())
}

fn folder_of(path: &Path) -> String {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")).display().to_string()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::batch_builder::BatchBuilder;
    use crate::protocol::compression::Compression;

    const LENGTH_AT: usize = 8;

    fn batch(offset: i64, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None).base_offset(offset);
        builder.add(0, None, Some(value), &[]);
        builder.build().unwrap().to_vec()
    }

    /// Their headers lie on both sides of the borders of blocks.
    fn batches() -> Vec<Vec<u8>> {
        (0..8).map(|offset| batch(offset, &[7; 4_010])).collect()
    }

    /// The offsets of each partition in the list, and whether the command reports a loss.
    fn salvaged(batches: &[Vec<u8>]) -> (Vec<Vec<i64>>, bool) {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("0.log"), batches.concat()).unwrap();
        let stored = Stored::find(&[folder.path().to_owned()]).unwrap();

        let offsets = |partition: &StoredPartition| {
            let mut records = partition.records();
            std::iter::from_fn(|| records.next().unwrap()).map(|(record, _)| record.offset).collect()
        };
        (stored.partitions.values().map(offsets).collect(), !stored.losses.is_empty())
    }

    #[test]
    fn a_wrong_byte_in_a_header_costs_only_its_batch() {
        assert_eq!(salvaged(&batches()), (vec![Vec::from_iter(0..8)], false));

        for damaged in 0..8 {
            // The length's bytes, the magic and the checksum.
            for at in [8, 9, 10, 11, 16, 17] {
                let mut batches = batches();
                batches[damaged][at] ^= 0x10;
                let others = (0..8).filter(|offset| *offset != damaged as i64).collect();
                assert_eq!(salvaged(&batches), (vec![others], true), "byte {at} of batch {damaged}");
            }
        }
    }

    #[test]
    fn batches_between_two_lost_lengths_are_listed_apart() {
        let mut batches = batches();
        batches[1][100] ^= 1;
        batches[3].fill(0);
        batches[6].fill(0);
        assert_eq!(salvaged(&batches), (vec![vec![0, 2, 7], vec![4, 5]], true));
    }

    #[test]
    fn a_batch_at_the_end_of_a_damaged_one_does_not_take_its_offset() {
        let mut batches = batches();
        let hidden = batch(3, b"in the last header");
        batches[3].fill(0);
        batches[3].extend_from_slice(&hidden);
        assert_eq!(salvaged(&batches), (vec![vec![0, 1, 2], vec![3, 4, 5, 6, 7]], true));
    }

    #[test]
    fn a_value_that_is_a_batch_does_not_join_the_partition() {
        let mut batches = batches();
        batches[3] = batch(3, &batch(900, b"a value"));
        batches[3][LENGTH_AT] ^= 1;
        assert_eq!(salvaged(&batches), (vec![vec![0, 1, 2, 4, 5, 6, 7], vec![900]], true));
    }
}
