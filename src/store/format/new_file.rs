//! Creates record files, for the writer and for the mover.

use std::io;
use std::sync::Arc;
use uuid::Uuid;

use super::record_file::{FILE_HEADER_BYTES, FileHeader, PADDING, Seed, file_name};
use crate::io::{BLOCK_BYTES, Disk, DiskFile, WriteMode};

/// A new record file. Its name, header and allocated space are on stable storage.
pub(crate) struct NewFile {
    pub file: Arc<dyn DiskFile>,
    pub seed: Seed,
    pub size_bytes: u64,
}

/// Creates a record file of at least this size, with its header. All of it is on stable storage on return.
pub(crate) fn make_file(disk: &dyn Disk, store_id: Uuid, file_id: u64, size_bytes: u64) -> io::Result<NewFile> {
    let seed = Seed { file_id, salt: Uuid::new_v4().as_u64_pair().0 ^ Uuid::new_v4().as_u64_pair().1 };
    let size_bytes = size_bytes.max((FILE_HEADER_BYTES + BLOCK_BYTES) as u64);
    let name = file_name(file_id);
    let made = disk.create(&name, size_bytes).and_then(|file| {
        let header = FileHeader { store_id, seed }.encode();
        file.write_at(&aligned(&header), 0, WriteMode::Cached)?;
        file.sync()?;
        disk.sync_names()?;
        Ok(file)
    });
    match made {
        Ok(file) => Ok(NewFile { file, seed, size_bytes }),
        Err(error) => {
            // An incomplete file would only take space. A start ignores it.
            let _ = disk.remove(&name);
            Err(error)
        }
    }
}

/// Copies the bytes to an address that direct IO accepts, and pads them to whole blocks.
pub(crate) fn aligned(bytes: &[u8]) -> bytes::Bytes {
    let length = bytes.len().next_multiple_of(BLOCK_BYTES);
    let mut out: Vec<u8> = Vec::with_capacity(length + BLOCK_BYTES);
    let skipped = out.as_ptr().align_offset(BLOCK_BYTES).min(BLOCK_BYTES);
    out.resize(skipped, 0);
    out.extend_from_slice(bytes);
    out.resize(skipped + length, PADDING);
    bytes::Bytes::from(out).slice(skipped..)
}
