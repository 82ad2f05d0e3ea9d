//! Copies record files from a disk that cannot read all of them.
//!
//! Lost blocks become zeros. The checksums of their runs still show the damage.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use super::{copy, make_file_like};
use crate::io::errors::is_loss;
use crate::io::{BLOCK_BYTES, Disk, DiskFile, Folder, Through};

/// How much of a file is in memory at once.
const PIECE_BYTES: u64 = 1024 * 1024;

#[derive(Default)]
pub(super) struct Copied {
    pub bytes: u64,
    pub zeroed: Vec<Range<u64>>,
}

/// Copies a whole file of `disk`. The system does that faster, but stops at a bad sector.
pub(super) fn copy_whole(disk: &Folder, from: &Path, to: &Path) -> io::Result<Copied> {
    match copy(from, to, u64::MAX) {
        Err(error) if is_loss(&error) => copy_from_device(disk, from, to, None),
        copied => Ok(Copied { bytes: copied?, zeroed: Vec::new() }),
    }
}

/// Copies a file of `disk` past the page cache, and makes it durable. Without `length_bytes`, up to its end.
pub(super) fn copy_from_device(disk: &Folder, from: &Path, to: &Path, length_bytes: Option<u64>) -> io::Result<Copied> {
    let source = disk.open_for_read(&from.file_name().unwrap_or_default().to_string_lossy(), Through::Device)?;
    let mut target = make_file_like(from, to)?;

    let mut copied = Copied::default();
    copied.add(&*source, &mut target, length_bytes.map_or_else(|| source.len(), Ok)?, PIECE_BYTES)?;
    if length_bytes.is_some_and(|wanted| copied.bytes < wanted) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    target.sync_all().map(|()| copied)
}

impl Copied {
    /// Goes on up to `end`, or to the end of the source.
    fn add(&mut self, source: &dyn DiskFile, target: &mut File, end: u64, piece_bytes: u64) -> io::Result<()> {
        while self.bytes < end {
            let piece_end = end.min(self.bytes + piece_bytes);
            match source.read_at(self.bytes, (piece_end - self.bytes) as usize) {
                Ok(piece) => {
                    target.write_all(&piece)?;
                    self.bytes += piece.len() as u64;
                }
                Err(error) if !is_loss(&error) => return Err(error),
                Err(_) if piece_bytes > BLOCK_BYTES as u64 => {
                    self.add(source, target, piece_end, BLOCK_BYTES as u64)?
                }
                Err(_) => self.add_zeros(target, piece_end)?,
            }
            if self.bytes < piece_end {
                break;
            }
        }
        Ok(())
    }

    fn add_zeros(&mut self, target: &mut File, end: u64) -> io::Result<()> {
        target.write_all(&vec![0; (end - self.bytes) as usize])?;
        match self.zeroed.last_mut().filter(|last| last.end == self.bytes) {
            Some(last) => last.end = end,
            None => self.zeroed.push(self.bytes..end),
        }
        self.bytes = end;
        Ok(())
    }
}
