//! Finds the end of the log at every start. Reads the record files from the position that the index knows, and applies the groups that it finds there.
//!
//! [`correction`] undoes a flipped bit first. Everything after the first broken group is cut off, in all partitions and files, and [`salvage`] saves what is intact of it.
//! The exception: a later group says that the broken one was on stable
//! storage. Then it is damage: nothing is cut or written, and the store opens read-only. The index never proves what a record file contains.
//! Every step can be repeated, so a crash during recovery does no harm.

pub mod backup;
mod catch_up;
#[cfg(test)]
mod catch_up_tests;
mod correction;
pub mod moment;
#[cfg(test)]
mod moment_tests;
pub(super) mod rebuild;
#[cfg(test)]
mod rebuild_tests;
pub(super) mod salvage;
pub(super) mod unfinished_cut;

use parking_lot::Mutex;
use std::collections::BTreeSet;
use uuid::Uuid;

use super::StoreError;
use super::format::loose_file::seed_of_groups;
use super::format::record_file::{FILE_HEADER_BYTES, FileHeader, FileKind, Seed, file_id_of, file_name, padded};
use super::format::walk::{Cursor, OnLoss, ReadGroup, Walked, failed, follows, is_other_file};
use super::index::apply::Applier;
use super::index::values::Position;
use super::io::errors::is_loss;
use super::io::{BLOCK_BYTES, Disk, Through};
use super::options::StoreOptions;
use super::write::writer::{Current, LogEnd};
use salvage::{Salvage, SavedRuns};

/// Where the log of a new store begins.
const BEGINNING: Cursor = Cursor { file_id: 0, position: 0, sequence: 1, group_crc: 0 };

/// The result of recovery.
pub(super) struct Recovered {
    pub end: LogEnd,
    /// Larger than the id of every file that the log has or had.
    pub next_file_id: u64,
    /// Larger than the id of every file with moved runs.
    pub next_moved_file_id: u64,
    /// The last file, if the writer can continue in it.
    pub current: Option<Current>,
    pub groups_applied: u64,
    /// Files that the index does not need. They are removed like other dead files, because the index's copy may still need them.
    pub leftovers: Vec<u64>,
    /// Set if synced bytes are broken. Then the store must not write.
    pub damage: Option<StoreError>,
    pub saved: Vec<SavedRuns>,
}

pub(super) struct Recovery<'a> {
    disk: &'a dyn Disk,
    store_id: Uuid,
    applier: &'a mut Applier,
    /// Whether the last stop was clean.
    clean: bool,
    /// Whether the index was lost, and could not be made again.
    index_is_lost: bool,
    options: &'a StoreOptions,
    /// Clients may have heard of the groups below this one. After a power failure, also of later ones.
    acknowledged_below: u64,
    /// Whether a group begins at or after the end of the log.
    has_groups_after_end: bool,
    /// Files that are synced and removed from the page cache already.
    settled: Mutex<BTreeSet<u64>>,
}

impl<'a> Recovery<'a> {
    pub(super) fn new(
        disk: &'a dyn Disk,
        store_id: Uuid,
        applier: &'a mut Applier,
        clean: bool,
        index_is_lost: bool,
        acknowledged_below: u64,
        options: &'a StoreOptions,
    ) -> Self {
        Recovery {
            disk,
            store_id,
            applier,
            clean,
            index_is_lost,
            options,
            acknowledged_below,
            has_groups_after_end: false,
            settled: Mutex::default(),
        }
    }

    pub(super) fn run(mut self, indexed: Option<Position>) -> Result<Recovered, StoreError> {
        let names = self.disk.list().map_err(|error| failed(0, &error))?;
        let (mut file_ids, mut moved_file_ids) = (BTreeSet::<u64>::new(), BTreeSet::<u64>::new());
        let mut segment_ids = BTreeSet::<u64>::new();
        for file_id in names.iter().filter_map(|name| file_id_of(name)) {
            match FileKind::of(file_id) {
                FileKind::Log => file_ids.insert(file_id),
                FileKind::Moved => moved_file_ids.insert(file_id),
                FileKind::Segment => segment_ids.insert(file_id),
            };
        }
        if self.index_is_lost && !segment_ids.is_empty() {
            let what = "the index is lost, there is no copy of it, and only it knew the segments that were adopted from Kafka. Nothing is removed. Restore the folder from a backup, or go back to Kafka".into();
            return Err(StoreError::Io { file: "index".into(), what });
        }
        if self.index_is_lost {
            self.protect_moved_files(&moved_file_ids)?;
        }
        let checkpoint = indexed.as_ref().map_or(BEGINNING, cursor_at);
        if !self.clean {
            self.correct_groups(&file_ids, checkpoint)?;
        }
        let (mut cursor, lost_groups) = self.catch_up(&file_ids, checkpoint)?;

        // The index keeps the salt of a missing file, so a new one must not take its id.
        let indexed_ids = self.applier.files.keys().filter(|file_id| FileKind::of(**file_id) == FileKind::Moved);
        let next_moved_file_id =
            indexed_ids.chain(&moved_file_ids).max().map_or(FileKind::Moved.first_id(), |file_id| *file_id + 1);
        let highest = file_ids.last().copied().unwrap_or(0).max(self.applier.highest_log_file_id());
        let next_file_id = highest.max(cursor.file_id) + 1;
        let begun_at = cursor.sequence;
        let mut walked = match cursor.file_id {
            0 => None,
            file_id if file_ids.contains(&file_id) => Some(self.open_indexed(file_id)?),
            file_id if self.options.cut_damage => {
                tracing::warn!(file = file_name(file_id), "going on without a record file that is missing");
                // The log continues in whatever file has the next group.
                (cursor.file_id, cursor.position) = (0, 0);
                None
            }
            file_id => return Err(missing(file_id)),
        };
        let lacks_files = self.report_missing([&file_ids, &moved_file_ids, &segment_ids]);
        let lost_end = match &mut walked {
            Some(walked) => lost_end(walked, &cursor)?,
            None => None,
        };
        // New groups never go behind a part that is lost.
        self.clean &= lost_end.is_none();
        let synced_through = self.scout(&file_ids, cursor)?;
        loop {
            if let Some(walked) = &mut walked {
                // The index may get a position in this file, even if its first group is incomplete and it has no live run.
                self.applier.note_file(walked.seed);
                self.walk(walked, &mut cursor, synced_through)?;
            }
            match self.follow(&file_ids, &cursor)? {
                Some(next) => {
                    self.applier.note_length(cursor.file_id, cursor.position);
                    cursor.file_id = next.seed.file_id;
                    cursor.position = FILE_HEADER_BYTES as u64;
                    walked = Some(next);
                }
                None => break,
            }
        }
        let damage = match lost_groups.or(lost_end) {
            Some(lost_end) => Some(lost_end),
            None => self.damage_after(&file_ids, &cursor)?,
        };
        let groups_applied = cursor.sequence - begun_at;
        let end = LogEnd {
            sequence: cursor.sequence,
            group_crc: cursor.group_crc,
            file_id: cursor.file_id,
            position: cursor.position,
        };
        if let (Some(damage), true) = (&damage, self.index_is_lost) {
            tracing::error!(%damage, "there are record files that the index does not know");
            return Err(missing_index(&cursor));
        }
        let damage = self.reason_not_to_write(damage)?;
        let (mut current, mut leftovers, mut saved) = (None, Vec::new(), Vec::new());
        if damage.is_none() {
            saved = self.salvage(&file_ids, &cursor)?;
            leftovers = self.settle_moved_files(&moved_file_ids)?;
            if lacks_files {
                for file_id in leftovers.drain(..) {
                    self.keep_unindexed(file_id);
                }
            }
            leftovers.extend(segment_ids.iter().filter(|file_id| self.applier.salt(**file_id).is_none()));
            leftovers.extend(self.cut(&mut file_ids, checkpoint.file_id, &cursor)?);
            current = match walked {
                Some(walked) if self.clean && groups_applied == 0 => self.reuse(walked, &cursor)?,
                Some(walked) => self.seal(walked, &cursor)?,
                None => None,
            };
        }
        Ok(Recovered { end, next_file_id, next_moved_file_id, current, groups_applied, leftovers, damage, saved })
    }

    /// A repair has none, because it cuts the damage off.
    fn reason_not_to_write(&self, damage: Option<StoreError>) -> Result<Option<StoreError>, StoreError> {
        if !self.options.cut_damage {
            return Ok(unfinished_cut::find(&self.options.path)?.or(damage));
        }

        if let Some(damage) = damage {
            tracing::warn!(%damage, "removing everything after the damage");
        }
        Ok(None)
    }

    /// Opens a file to read its groups. Syncs it first, and then reads from the device. So recovery uses no data that exists only in the page cache after a
    /// failed sync of the last process.
    fn open(&self, file_id: u64) -> Result<Walked, StoreError> {
        let file = self.disk.open(&file_name(file_id)).map_err(|error| failed(file_id, &error))?;
        if !self.clean && !self.settled.lock().contains(&file_id) {
            file.sync().map_err(|error| failed(file_id, &error))?;
            file.drop_cache();
            self.settled.lock().insert(file_id);
        }
        let mut walked = Walked::new(file, Seed { file_id, salt: 0 })?;
        walked.on_loss = self.on_loss();
        walked.seed.salt = match self.applier.salt(file_id) {
            Some(salt) => salt,
            None => self.own_seed(&mut walked)?.salt,
        };
        Ok(walked)
    }

    /// A start must not give up on a block, because the error may pass.
    fn on_loss(&self) -> OnLoss {
        if self.options.cut_damage { OnLoss::ReadZeros } else { OnLoss::AdviseRepair }
    }

    /// The seed of a file that the index does not know.
    fn own_seed(&self, walked: &mut Walked) -> Result<Seed, StoreError> {
        let file_id = walked.seed.file_id;
        let damaged = |what| StoreError::Damaged { file: file_name(file_id), position: 0, what };
        match FileHeader::decode(walked.read(0, FILE_HEADER_BYTES)?) {
            Ok(FileHeader { store_id, seed }) if store_id == self.store_id && seed.file_id == file_id => Ok(seed),
            Ok(_) => Err(damaged("it belongs to another store or is another file renamed".to_owned())),
            // The groups still count only if they continue the log.
            Err(what) => seed_of_groups(&walked.file, file_id)?.ok_or_else(|| damaged(what)),
        }
    }

    /// Opens the file with the index's position. Recovery would cut another one that has its name.
    fn open_indexed(&self, file_id: u64) -> Result<Walked, StoreError> {
        let walked = self.open(file_id)?;
        if !self.options.cut_damage && is_other_file(&*walked.file, walked.seed) {
            let what = "it is from another log directory or another time than the index. Put the right files back, or let `ottla store repair` go on without their records".into();
            return Err(StoreError::Io { file: file_name(file_id), what });
        }
        Ok(walked)
    }

    /// Applies complete groups from the cursor on. Leaves the cursor after the last one.
    fn walk(&mut self, walked: &mut Walked, cursor: &mut Cursor, synced_through: u64) -> Result<(), StoreError> {
        while let Some(group) = walked.group(cursor, synced_through)? {
            *cursor = cursor_after(cursor, &group);
            self.applier.apply(cursor, &group.entries, &group.positions)?;
            self.applier.publish(&group.entries, |_, _| {});
        }
        Ok(())
    }

    /// Follows the group headers to the end. Returns the last group that was surely written whole. The runs of groups up to there need no reading now: a broken one is
    /// not an incomplete write, and its readers will get an error.
    fn scout(&self, file_ids: &BTreeSet<u64>, mut cursor: Cursor) -> Result<u64, StoreError> {
        let mut synced_through = 0;
        let mut walked = match cursor.file_id {
            0 => None,
            file_id => Some(self.open(file_id)?),
        };
        loop {
            if let Some(walked) = &mut walked {
                while let Some((header, crc)) = walked.header(cursor.position)?.filter(|(h, _)| follows(h, &cursor)) {
                    let Some(end) = header.used_end(cursor.position) else { break };
                    synced_through = synced_through.max(header.synced_through);
                    if self.options.has_kept_writes && header.sequence < self.acknowledged_below {
                        // The operating system still had the earlier groups, and `open` has synced them.
                        synced_through = synced_through.max(header.sequence.saturating_sub(1));
                    }
                    cursor.position = padded(end);
                    cursor.sequence += 1;
                    cursor.group_crc = crc;
                }
            }
            let Some(next) = self.follow(file_ids, &cursor)? else { return Ok(synced_through) };
            cursor.file_id = next.seed.file_id;
            cursor.position = FILE_HEADER_BYTES as u64;
            walked = Some(next);
        }
    }

    /// The file in which the log continues: its first group is the next one.
    fn follow(&self, file_ids: &BTreeSet<u64>, cursor: &Cursor) -> Result<Option<Walked>, StoreError> {
        for file_id in file_ids.range(cursor.file_id + 1..) {
            let mut walked = match self.open(*file_id) {
                Ok(walked) => walked,
                // The file has no header, because a crash interrupted its creation.
                Err(StoreError::Damaged { .. }) => continue,
                // A file that cannot be opened, synced or read now may still contain the next group. So this is an error, and nothing is cut.
                Err(error) => return Err(error),
            };
            let first = Cursor { file_id: *file_id, position: FILE_HEADER_BYTES as u64, ..*cursor };
            if walked.header(first.position)?.is_some_and(|(header, _)| follows(&header, &first)) {
                return Ok(Some(walked));
            }
        }
        Ok(None)
    }

    /// Looks after the end of the log for damage: a group that says that the broken one was synced, or a used file without a header.
    fn damage_after(&mut self, file_ids: &BTreeSet<u64>, cursor: &Cursor) -> Result<Option<StoreError>, StoreError> {
        for file_id in file_ids.range(cursor.file_id..) {
            let start = if *file_id == cursor.file_id { cursor.position } else { FILE_HEADER_BYTES as u64 };
            match self.open(*file_id) {
                Ok(mut walked) => {
                    let was_synced = walked.any_header(start, |_, header| {
                        self.has_groups_after_end = true;
                        header.synced_through >= cursor.sequence
                    })?;
                    if was_synced {
                        let what = format!("group {} was synced and is broken or gone", cursor.sequence);
                        let (file, position) = (file_name(cursor.file_id), cursor.position);
                        return Ok(Some(StoreError::Damaged { file, position, what }));
                    }
                }
                Err(error @ StoreError::Damaged { .. }) => {
                    let file = self
                        .disk
                        .open_for_read(&file_name(*file_id), Through::Cache)
                        .map_err(|e| failed(*file_id, &e))?;
                    let mut walked = Walked::new(file, Seed { file_id: *file_id, salt: 0 })?;
                    walked.on_loss = self.on_loss();
                    if walked.holds_anything(start)? {
                        return Ok(Some(error));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Saves the intact runs after the end of the log. If that fails, acknowledged ones stay.
    fn salvage(&self, file_ids: &BTreeSet<u64>, end: &Cursor) -> Result<Vec<SavedRuns>, StoreError> {
        if !self.has_groups_after_end && !self.options.cut_damage {
            return Ok(Vec::new());
        }

        let must_save = match self.options.cut_damage {
            true => !self.options.cut_unsaved,
            // Also with other replicas: the same power failure may have hit them.
            false => end.sequence < self.acknowledged_below,
        };
        let mut salvage = Salvage::new(&self.options.path, &self.applier.table, end.sequence);
        for file_id in file_ids.range(end.file_id..) {
            let file = file_name(*file_id);
            let start = if *file_id == end.file_id { end.position } else { FILE_HEADER_BYTES as u64 };
            match self.open(*file_id).and_then(|mut walked| salvage.save(&mut walked, start)) {
                // The file has no group of this store.
                Ok(()) | Err(StoreError::Damaged { .. }) => {}
                Err(error) if must_save => {
                    let what = format!(
                        "it has intact records behind a lost write, and they cannot be saved ({error}). Free some space, enlarge the disk, or give them up with `ottla store repair --lose-records`"
                    );
                    return Err(StoreError::Io { file, what });
                }
                Err(error) => tracing::warn!(%error, file, "cannot save the records behind an incomplete write"),
            }
        }
        if self.options.cut_damage { self.note_cut(salvage.saved) } else { Ok(salvage.saved) }
    }

    /// Returns the files of an interrupted repair, and the new ones after them.
    fn note_cut(&self, mut new: Vec<SavedRuns>) -> Result<Vec<SavedRuns>, StoreError> {
        let mut files = unfinished_cut::read(&self.options.path)?;
        new.retain(|one| files.iter().all(|known| known.path != one.path));
        if new.is_empty() {
            return Ok(files);
        }

        files.extend(new);
        if let Err(error) = unfinished_cut::write(&self.options.path, &files)
            && !self.options.cut_unsaved
        {
            let what = format!(
                "cannot note the records behind a lost write ({error}). Free some space, or go on with `ottla store repair --lose-records`"
            );
            return Err(StoreError::Io { file: crate::TRUNCATED.into(), what });
        }
        Ok(files)
    }

    /// Says which files with live records are missing. Their readers get an error, and everything else is served.
    /// Returns whether there is one.
    fn report_missing(&self, there: [&BTreeSet<u64>; 3]) -> bool {
        let mut is_any_missing = false;
        for (file_id, live_bytes) in self.applier.live_files() {
            if !there.iter().any(|file_ids| file_ids.contains(&file_id)) {
                let name = file_name(file_id);
                tracing::error!(
                    file = self.disk.borrowed_path(&name).unwrap_or(name),
                    bytes = live_bytes,
                    "a record file is missing; put it back, or let `ottla store repair` remove its records from the index"
                );
                is_any_missing = true;
            }
        }
        is_any_missing
    }

    /// Without the index, these files look unused. But adopted and mended records are in no other file.
    fn protect_moved_files(&self, file_ids: &BTreeSet<u64>) -> Result<(), StoreError> {
        if file_ids.iter().all(|file_id| self.options.cut_damage && self.keep_unindexed(*file_id)) {
            return Ok(());
        }

        let advice = match self.options.cut_damage {
            true => "They cannot be linked into truncated/unindexed/. Move them to a safe place, and repeat the repair",
            false => "Put missing files back, restore the folder from a backup, or run `ottla store repair`",
        };
        let what = format!(
            "the index is lost, no copy of it can be used, and only it knew the records in records/*.moved. Nothing is removed. {advice}"
        );
        Err(StoreError::Io { file: "index".into(), what })
    }

    /// The runs of a missing file may have moved to this one. The link outlasts a repair, after which nothing is missing.
    /// Returns whether the link is there.
    fn keep_unindexed(&self, file_id: u64) -> bool {
        let name = file_name(file_id);
        let file = self.options.path.join("records").join(&name);
        let folder = self.options.path.join(crate::TRUNCATED).join(crate::check::UNINDEXED);
        let link = folder.join(name);
        match std::fs::create_dir_all(folder).and_then(|()| std::fs::hard_link(&file, &link)) {
            Err(error) if !crate::io::borrowed::is_same_file(&file, &link) => {
                tracing::error!(file = %file.display(), %error, "cannot save a file that may have the missing records; it stays until a repair has searched it");
                false
            }
            _ => {
                tracing::warn!(file = %link.display(), "saved a file that may have the missing records; `ottla dump-log --print-data-log --files FILE` prints them");
                true
            }
        }
    }

    /// Removes the files after the end, the newest first, so that a crash leaves a log without gaps. Returns dead files before `indexed_file_id`.
    fn cut(&self, file_ids: &mut BTreeSet<u64>, indexed_file_id: u64, cursor: &Cursor) -> Result<Vec<u64>, StoreError> {
        let behind = file_ids.split_off(&(cursor.file_id + 1));
        // Whatever went wrong: a file with live records is never removed.
        let (needed, behind): (Vec<u64>, Vec<u64>) =
            behind.into_iter().partition(|file_id| self.applier.live_files().any(|(live, _)| live == *file_id));
        for file_id in behind.iter().rev() {
            self.disk.remove(&file_name(*file_id)).map_err(|error| failed(*file_id, &error))?;
        }
        if !behind.is_empty() {
            self.disk.sync_names().map_err(|error| failed(cursor.file_id, &error))?;
        }
        file_ids.extend(needed);
        // Files without a row, before the index's position: they were dead, but a crash prevented their removal. Later files without a row must stay, because
        // the next start begins at the same position until the index is flushed.
        let before = file_ids.range(..indexed_file_id).copied();
        Ok(before.filter(|file_id| self.applier.salt(*file_id).is_none()).collect())
    }

    /// Returns the files with moved runs that the index does not know, and cuts the others to their used length. After a clean stop, that is done already.
    fn settle_moved_files(&mut self, file_ids: &BTreeSet<u64>) -> Result<Vec<u64>, StoreError> {
        let mut unknown = Vec::new();
        for file_id in file_ids {
            match self.applier.salt(*file_id).zip(self.applier.length_bytes(*file_id)) {
                None => unknown.push(*file_id),
                Some(_) if self.clean => {}
                Some((salt, indexed_bytes)) => self.cut_moved_file(Seed { file_id: *file_id, salt }, indexed_bytes)?,
            }
        }
        Ok(unknown)
    }

    /// Keeps the groups that the index does not know. If a crash has interrupted a flush, the index's copy knows them.
    fn cut_moved_file(&mut self, seed: Seed, indexed_bytes: u64) -> Result<(), StoreError> {
        let name = file_name(seed.file_id);
        let failed = |error| failed(seed.file_id, &error);
        let mut walked = Walked::new(self.disk.open(&name).map_err(failed)?, seed)?;
        if walked.length <= indexed_bytes {
            return Ok(());
        }

        let mut used_bytes = indexed_bytes;
        while used_bytes < walked.length {
            used_bytes = match walked.group_at(used_bytes) {
                Ok(Some(group)) => group.end,
                Ok(None) => break,
                // No live run is there, so this is no reason to refuse the start.
                Err(_) => walked.length,
            };
        }
        self.applier.note_length(seed.file_id, used_bytes);

        if used_bytes < walked.length {
            self.disk.unshare(&name).map_err(failed)?;
            self.disk.open(&name).and_then(|file| file.set_len(used_bytes)).map_err(failed)?;
        }
        Ok(())
    }

    /// Cuts the last file after the last complete group. The next group goes to a new file with a new salt.
    fn seal(&mut self, walked: Walked, cursor: &Cursor) -> Result<Option<Current>, StoreError> {
        let file_id = cursor.file_id;
        self.applier.note_length(file_id, cursor.position);
        if walked.length > cursor.position {
            let cut = || {
                self.disk.unshare(&file_name(file_id))?;
                let file = self.disk.open(&file_name(file_id))?;
                file.set_len(cursor.position)?;
                file.sync()
            };
            cut().map_err(|error| failed(file_id, &error))?;
        }
        Ok(None)
    }

    /// The last file, if it has room for more groups. After a clean stop nothing follows its last group.
    fn reuse(&mut self, walked: Walked, cursor: &Cursor) -> Result<Option<Current>, StoreError> {
        let room = walked.length.saturating_sub(cursor.position);
        if room < BLOCK_BYTES as u64 {
            return Ok(None);
        }

        let name = file_name(cursor.file_id);
        let failed = |error| failed(cursor.file_id, &error);
        if self.disk.is_shared(&name).map_err(failed)? {
            // The other log directory would write to the same place.
            self.applier.note_length(cursor.file_id, cursor.position);
            return Ok(None);
        }
        let file = self.disk.open(&name).map_err(failed)?;
        Ok(Some(Current { file, seed: walked.seed, size_bytes: walked.length, position: cursor.position }))
    }
}

fn cursor_at(at: &Position) -> Cursor {
    Cursor { file_id: at.file_id, position: at.position, sequence: at.sequence, group_crc: at.group_crc }
}

fn cursor_after(cursor: &Cursor, group: &ReadGroup) -> Cursor {
    Cursor { file_id: cursor.file_id, position: group.end, sequence: cursor.sequence + 1, group_crc: group.crc }
}

/// Damage if the file has less than the index knows. The index is flushed only after the record files are on stable storage.
fn lost_end(walked: &mut Walked, indexed: &Cursor) -> Result<Option<StoreError>, StoreError> {
    let last_block = indexed.position.saturating_sub(BLOCK_BYTES as u64);
    if last_block < FILE_HEADER_BYTES as u64 {
        return Ok(None);
    }
    match walked.file.read_at(last_block, BLOCK_BYTES) {
        Ok(block) if block.iter().all(|byte| *byte == 0) => {}
        Err(error) if !is_loss(&error) => return Err(failed(indexed.file_id, &error)),
        // The index knows the runs in a bad sector, so they are ordinary damaged ones.
        _ => return Ok(None),
    }
    // Records may end with zeros, too. The groups tell.
    let mut position = FILE_HEADER_BYTES as u64;
    while position < indexed.position
        && let Some(group) = walked.group_at(position)?
    {
        position = group.end;
    }
    let what = format!("the index knows records up to byte {}, but the file has less", indexed.position);
    let file = file_name(indexed.file_id);
    Ok((position < indexed.position).then_some(StoreError::Damaged { file, position, what }))
}

fn missing(file_id: u64) -> StoreError {
    let what = "it is missing, and the index knows records in it; put it back, restore the folder from a backup, or let `ottla store repair` go on without it".into();
    StoreError::Io { file: file_name(file_id), what }
}

fn missing_index(cursor: &Cursor) -> StoreError {
    let what = format!(
        "the index is lost, there is no copy of it, and the record files alone do not say all it knew (group {} is not there). Nothing is removed. Restore the folder from a backup. Or move records/ and index/ to a safe place, and run `ottla store repair`. The broker then copies what other replicas have, and `ottla store salvage FOLDER` reads the moved records",
        cursor.sequence
    );
    StoreError::Io { file: "index".into(), what }
}
