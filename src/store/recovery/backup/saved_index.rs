//! The copy of the index that a backup saves. A start from the backup needs intact groups only from its position on.

use rocksdb::{WriteBatch, WriteBatchIteratorCf};
use std::path::Path;
use std::{fs, io};
use uuid::Uuid;

use super::names;
use crate::index::copy::{self, Found};
use crate::index::keys::MetaKey;
use crate::index::values::Position;
use crate::io::errors::is_loss;

const WRITE_ANEW: &str = "restart the broker, which writes it anew, and try again";

#[derive(Default)]
pub(super) struct SavedIndex {
    pub name: String,
    /// Up to the last mark within the noted length. The broker may have added more.
    pub length_bytes: u64,
    /// Its `file_id` is 0 if the index knows no group.
    pub position: Position,
}

impl SavedIndex {
    /// `linked` is the folder that [`super::link_all`] has filled.
    pub(super) fn find(linked: &Path, store_id: Uuid) -> io::Result<Self> {
        match Self::read_newest(linked, store_id) {
            Err(error) if is_loss(&error) => {
                let copies = Vec::from_iter(names(linked)?.into_iter().filter(|name| copy::is_copy(name)));
                Err(io::Error::other(format!("records/{} cannot be read: {error}; {WRITE_ANEW}", copies.join(" or "))))
            }
            found => found,
        }
    }

    fn read_newest(linked: &Path, store_id: Uuid) -> io::Result<Self> {
        for copy in copy::find_in(linked, store_id)? {
            let name = copy.path.file_name().and_then(|name| name.to_str()).unwrap_or_default().to_owned();
            let noted_bytes = fs::read_to_string(linked.join(format!("{name}.length")))?;
            let noted_bytes = noted_bytes.parse().map_err(io::Error::other)?;

            let Some(length_bytes) = copy.up_to(noted_bytes)? else { continue };
            if copy.has_mark_in(length_bytes..noted_bytes)? {
                return Err(io::Error::other(format!("records/{name} is damaged; {WRITE_ANEW}")));
            }
            return Ok(Self { name, length_bytes, position: position_in(&copy.ending_at(length_bytes))? });
        }

        Err(io::Error::other(
            "there is no copy of the index yet; start the broker with this version of ottla once, and try again. If it does not start, copy the folder with `cp -a`",
        ))
    }
}

fn position_in(copy: &Found) -> io::Result<Position> {
    let mut last = LastPosition(None);
    copy.replay(|changes| {
        WriteBatch::from_data(changes).iterate_cf(&mut last);
        io::Result::Ok(())
    })?;
    Ok(last.0.unwrap_or_default())
}

/// Finds the index's position among its changes.
struct LastPosition(Option<Position>);

impl WriteBatchIteratorCf for LastPosition {
    fn put_cf(&mut self, family_id: u32, key: &[u8], value: &[u8]) {
        const DEFAULT_FAMILY_ID: u32 = 0;
        if family_id == DEFAULT_FAMILY_ID && key == MetaKey::Position.encode() {
            self.0 = Position::decode(value).ok();
        }
    }

    fn delete_cf(&mut self, _: u32, _: &[u8]) {}

    fn merge_cf(&mut self, _: u32, _: &[u8], _: &[u8]) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreAdmin;
    use crate::conformance::{block_on, create};
    use crate::disk::DiskStore;
    use crate::folder::read_or_make_properties;
    use crate::recovery::rebuild_tests::options;

    #[test]
    fn a_mark_behind_the_noted_length_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let store = DiskStore::open(options(folder.path())).unwrap();
        create(&store, 0);
        block_on(store.close()).unwrap();
        drop(store);

        let records = folder.path().join("records");
        let store_id = read_or_make_properties(folder.path()).unwrap().store_id;
        let copy = copy::find_in(&records, store_id).unwrap().remove(0);
        let position_with = |noted_bytes: u64| {
            fs::write(copy.path.with_extension("index.length"), noted_bytes.to_string()).unwrap();
            SavedIndex::find(&records, store_id).unwrap().position
        };

        let whole = fs::metadata(&copy.path).unwrap().len();
        let first_mark = (0..=whole).find_map(|length| copy.up_to(length).unwrap()).unwrap();
        assert!(position_with(first_mark).sequence < position_with(whole).sequence);
    }
}
