//! How a store borrows Kafka's segments, and makes them its own. Everything here blocks.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::mpsc::channel;

use super::DiskStore;
use crate::format::record_file::{FileKind, file_id_of, file_name, index_names};
use crate::format::segment::Part;
use crate::index::values::RunValue;
use crate::io::Disk;
use crate::io::borrowed::{LIST, Paths, read_lent_paths};
use crate::reclaim::adoption::{Adoption, SegmentRows};
use crate::reclaim::mover::{Moved, WriterLink};
use crate::types::limits::RUN_TARGET_BYTES;
use crate::types::path_ext::PathExt;
use crate::write::file_manager::remove_file;
use crate::{AdoptedLog, Segment, StoreError};

impl DiskStore {
    /// See [`crate::StoreAdmin::borrow_segments`].
    pub(super) fn borrow(&self, logs: &[AdoptedLog]) -> Result<(), StoreError> {
        let known = self.shared.reader.segments().into_iter().map(|(file_id, _)| file_id);
        let mut file_id = known.chain(self.segment_files()?).max().unwrap_or(FileKind::Segment.first_id());
        let (mut paths, mut partitions) = (Paths::new(), Vec::new());
        for &AdoptedLog { local_id, end_offset, ref segments } in logs {
            let mut rows = Vec::new();
            for segment in segments {
                file_id += 1;
                let Segment { base_offset, last_offset, length_bytes, max_timestamp_ms, .. } = *segment;
                let part = Part { base_offset, last_offset, position: 0, length_bytes, max_timestamp_ms };
                let row =
                    RunValue::in_segment(file_id, &part, length_bytes > RUN_TARGET_BYTES as u64, max_timestamp_ms);
                let refused = || StoreError::Refused { local_id, what: format!("{segment:?}") };
                rows.push(row.filter(|_| length_bytes > 0 && last_offset < end_offset).ok_or_else(refused)?);
                paths.insert(file_name(file_id), segment.path.clone());
                let indexes = index_names(file_id).into_iter().zip([&segment.offset_index, &segment.time_index]);
                paths.extend(indexes.filter_map(|(name, path)| Some((name, path.clone()?))));
            }
            partitions.push(SegmentRows { local_id, end_offset, rows });
        }
        self.properties.allow_segments().map_err(|error| self.failed(&error))?;
        self.borrowing.borrow(paths).map_err(|error| self.failed(&error))?;
        let (sender, receiver) = channel();
        let done = Box::new(move |result| {
            let _ = sender.send(result);
        });
        self.shared.submit_moved(Moved::Segments(Adoption { partitions, done }))?;
        receiver.recv().unwrap_or(Err(StoreError::Closed))?;
        logs.iter().for_each(|log| self.shared.accept_applied_offsets(log.local_id));
        self.wait_for_index_copy()
    }

    /// See [`crate::StoreAdmin::own_segments`].
    pub(super) fn own(&self) -> Result<(), StoreError> {
        // After damage, the index may know less than there is.
        if let Some(reason) = self.shared.read_only() {
            return Err(StoreError::ReadOnly { reason });
        }
        self.check_list()?;
        self.borrowing.take_all().map_err(|error| self.failed(&error))?;
        self.shared.call_writer();
        let mut dead = self.segment_files()?;
        dead.retain(|file_id| self.shared.reader.salt(*file_id).is_none());
        self.wait_for_index_copy()?;
        dead.into_iter()
            .try_for_each(|file_id| remove_file(&*self.borrowing, file_id))
            .map_err(|error| self.failed(&error))
    }

    /// A segment that the list has lost would stay in Kafka's folder, and be deleted with it.
    pub(super) fn check_list(&self) -> Result<(), StoreError> {
        let folder = &self.shared.path;
        let listed = read_lent_paths(folder).map_err(|error| self.failed(&error))?;
        for (file_id, _) in self.shared.reader.segments() {
            let name = file_name(file_id);
            if !listed.contains_key(&name) && !folder.join("records").join(&name).is_there() {
                let what = format!(
                    "it does not say where the segment {name} is. Put this file back, or give the records up with `ottla store repair`"
                );
                return Err(StoreError::Io { file: folder.join(LIST).display().to_string(), what });
            }
        }
        Ok(())
    }

    fn segment_files(&self) -> Result<Vec<u64>, StoreError> {
        let names = self.borrowing.list().map_err(|error| self.failed(&error))?;
        Ok(names
            .iter()
            .filter_map(|name| file_id_of(name))
            .filter(|id| FileKind::of(*id) == FileKind::Segment)
            .collect())
    }

    /// Afterwards a lost index comes back with all that is flushed now.
    fn wait_for_index_copy(&self) -> Result<(), StoreError> {
        let Some(copy) = self.shared.index.copy() else { return Ok(()) };
        let (sender, receiver) = channel();
        copy.when_durable(Box::new(move || {
            let _ = sender.send(());
        }));
        receiver.recv().map_err(|_| StoreError::Closed)
    }

    fn failed(&self, error: &io::Error) -> StoreError {
        StoreError::Io { file: self.shared.path.display().to_string(), what: error.to_string() }
    }
}
