//! Goes through a segment from batch to batch. It reads a batch's records only if somebody asks for them.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{RecordsError, at};
use crate::protocol::message_set::Message;
use crate::protocol::record_batch::{ATTRIBUTES_AT, BatchHeader, LOG_OVERHEAD_BYTES};
use crate::types::crc::crc32c_append;
use crate::types::limits::RECORD_BATCH_HEADER_BYTES;

/// Reads that follow each other grow from the first size to the second.
const LEAST_READ_BYTES: usize = 4096;
const MOST_READ_BYTES: usize = 512 * 1024;

/// A record batch, or a message of the formats 0 and 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub size_bytes: usize,
    pub last_offset: i64,
    pub max_timestamp_ms: i64,
    /// `None` for the old formats.
    pub header: Option<BatchHeader>,
}

pub(super) struct Walk {
    file: File,
    path: PathBuf,
    pub file_bytes: u64,
    /// Where the next batch begins, and the lowest offset that it may have.
    pub position: u64,
    pub next_offset: i64,
    /// All offsets of the segment are lower.
    offset_limit: i64,
    buffer: Vec<u8>,
    buffer_position: u64,
}

impl Walk {
    pub(super) fn open(path: &Path, base_offset: i64, next_segment: Option<i64>) -> Result<Self, RecordsError> {
        let file = File::open(path).map_err(at(path))?;
        Ok(Walk {
            file_bytes: file.metadata().map_err(at(path))?.len(),
            file,
            path: path.to_owned(),
            position: 0,
            next_offset: base_offset,
            // Kafka's indexes have 31 bits for an offset.
            offset_limit: next_segment.unwrap_or(i64::MAX).min(base_offset + (1 << 31)),
            buffer: Vec::new(),
            buffer_position: 0,
        })
    }

    /// Returns less at the end of the file.
    fn read(&mut self, position: u64, length: usize) -> Result<&[u8], RecordsError> {
        let left_bytes = usize::try_from(self.file_bytes.saturating_sub(position)).unwrap_or(usize::MAX);
        let length = length.min(left_bytes);
        let buffered = self.buffer_position..=self.buffer_position + self.buffer.len() as u64;
        if !buffered.contains(&position) || !buffered.contains(&(position + length as u64)) {
            let follows = position <= buffered.end() + LEAST_READ_BYTES as u64;
            let ahead = if follows { 2 * self.buffer.len() } else { 0 };
            self.buffer.resize(ahead.clamp(LEAST_READ_BYTES, MOST_READ_BYTES).max(length).min(left_bytes), 0);
            self.file.read_exact_at(&mut self.buffer, position).map_err(at(&self.path))?;
            self.buffer_position = position;
        }
        let from = (position - self.buffer_position) as usize;
        Ok(self.buffer.get(from..from + length).unwrap_or_default())
    }

    /// The next batch. `None` at the end of the file, and where no batch begins that could follow.
    pub(super) fn peek(&mut self) -> Result<Option<Batch>, RecordsError> {
        let (offsets, left_bytes) =
            (self.next_offset..self.offset_limit, self.file_bytes.saturating_sub(self.position));
        let bytes = self.read(self.position, RECORD_BATCH_HEADER_BYTES)?;
        let offset = bytes.first_chunk().map_or(-1, |offset| i64::from_be_bytes(*offset));
        let batch = match (BatchHeader::parse(bytes), bytes.get(8..17)) {
            (Ok(header), _) if offsets.contains(&header.base_offset) && header.last_offset_delta >= 0 => Batch {
                size_bytes: header.size_bytes(),
                last_offset: header.last_offset(),
                max_timestamp_ms: header.max_timestamp_ms,
                header: Some(header),
            },
            (Err(_), Some(&[l0, l1, l2, l3, .., 0 | 1])) => {
                let size_bytes = LOG_OVERHEAD_BYTES.saturating_add(u32::from_be_bytes([l0, l1, l2, l3]) as usize);
                // Other bytes can claim any size, and must not fill the memory.
                if !offsets.contains(&offset) || size_bytes as u64 > left_bytes {
                    return Ok(None);
                }

                // Zeros look like the oldest format. Only the checksum tells.
                match Message::parse(self.read(self.position, size_bytes)?) {
                    Ok(message) => Batch {
                        size_bytes,
                        last_offset: message.offset,
                        max_timestamp_ms: message.timestamp_ms(),
                        header: None,
                    },
                    Err(_) => return Ok(None),
                }
            }
            _ => return Ok(None),
        };
        Ok((batch.size_bytes as u64 <= left_bytes && offsets.contains(&batch.last_offset)).then_some(batch))
    }

    /// Whether an intact batch follows that only its distance from the base offset keeps out. Old cleaners wrote such
    /// segments (KAFKA-6264).
    pub(super) fn meets_overflow(mut self, next_segment: Option<i64>) -> Result<bool, RecordsError> {
        let Some(next_segment) = next_segment else { return Ok(false) };
        let usual_limit = std::mem::replace(&mut self.offset_limit, next_segment);
        match self.peek()? {
            Some(batch) if batch.last_offset >= usual_limit => self.is_intact(&batch),
            _ => Ok(false),
        }
    }

    /// Goes on behind the batch from [`Self::peek`].
    pub(super) fn pass(&mut self, batch: &Batch) {
        self.position += batch.size_bytes as u64;
        self.next_offset = batch.last_offset + 1;
    }

    /// The bytes of the batch from [`Self::peek`].
    pub(super) fn bytes(&mut self, batch: &Batch) -> Result<&[u8], RecordsError> {
        self.read(self.position, batch.size_bytes)
    }

    /// Whether the batch from [`Self::peek`] has the right checksum.
    pub(super) fn is_intact(&mut self, batch: &Batch) -> Result<bool, RecordsError> {
        let Some(header) = &batch.header else { return Ok(true) };
        let mut crc = 0;
        for from in (ATTRIBUTES_AT..batch.size_bytes).step_by(MOST_READ_BYTES) {
            let length = (batch.size_bytes - from).min(MOST_READ_BYTES);
            crc = crc32c_append(crc, self.read(self.position + from as u64, length)?);
        }
        Ok(crc == header.crc)
    }
}
