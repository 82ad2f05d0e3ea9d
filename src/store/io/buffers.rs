//! Reuses the memory of reads. Getting fresh pages from the system costs more than the read itself, on virtual machines several times as much.
//!
//! The total is bounded. Buffers beyond the bound go back to the system.

use parking_lot::Mutex;
use std::sync::Arc;

use super::BLOCK_BYTES;

/// The length of a kept buffer is a multiple of this. A buffer also serves reads that are up to a fifth shorter.
const STEP_BYTES: usize = 16 * 1024;
/// The allocator handles shorter buffers well, and longer ones are too rare to keep.
const KEPT_LENGTHS: std::ops::RangeInclusive<usize> = STEP_BYTES..=128 * STEP_BYTES;
/// Limit for all kept buffers together.
const KEPT_BYTES: usize = 8 * 1024 * 1024;

#[derive(Default)]
struct Kept {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

/// Buffers that wait for reuse.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<Kept>>);

/// A buffer, and which part of it holds the data. Returns to the pool when it is dropped.
pub struct Buffer {
    memory: Vec<u8>,
    from: usize,
    to: usize,
    home: Buffers,
}

impl Buffers {
    /// A buffer with room for `bytes`. Its address is a multiple of [`BLOCK_BYTES`]. It may contain old data.
    pub fn take(&self, bytes: usize) -> Buffer {
        let mut length = bytes + BLOCK_BYTES;
        if length >= *KEPT_LENGTHS.start() {
            length = length.next_multiple_of(STEP_BYTES);
        }
        let memory = self.kept(length).unwrap_or_else(|| zeros(length));
        let from = memory.as_ptr().align_offset(BLOCK_BYTES).min(BLOCK_BYTES);
        Buffer { memory, from, to: from + bytes, home: self.clone() }
    }

    fn kept(&self, length: usize) -> Option<Vec<u8>> {
        if !KEPT_LENGTHS.contains(&length) {
            return None;
        }
        let mut kept = self.0.lock();
        // The newest ones are most likely still in the processor's caches.
        let fits = length..=length + length / 4;
        let place = kept.buffers.iter().rposition(|buffer| fits.contains(&buffer.len()))?;
        let buffer = kept.buffers.remove(place);
        kept.bytes -= buffer.len();
        Some(buffer)
    }
}

/// Not `vec![0; length]`: then the allocator returns pages to the system and takes fresh ones, each with a page fault.
#[expect(clippy::slow_vector_initialization, reason = "it is faster here, see above")]
fn zeros(length: usize) -> Vec<u8> {
    let mut memory = Vec::with_capacity(length);
    memory.resize(length, 0);
    memory
}

impl Buffer {
    /// The whole room that was asked for.
    pub fn room(&mut self) -> &mut [u8] {
        self.memory.get_mut(self.from..self.to).unwrap_or_default()
    }

    /// Keeps only the part from `from` to `to`.
    pub fn narrow(&mut self, from: usize, to: usize) {
        self.to = (self.from + to).min(self.to);
        self.from = (self.from + from).min(self.to);
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.memory.get(self.from..self.to).unwrap_or_default()
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let memory = std::mem::take(&mut self.memory);
        if !KEPT_LENGTHS.contains(&memory.len()) {
            return;
        }
        let mut kept = self.home.0.lock();
        if kept.bytes + memory.len() <= KEPT_BYTES {
            kept.bytes += memory.len();
            kept.buffers.push(memory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_buffer_is_reused_after_its_last_reader() {
        let buffers = Buffers::default();
        let mut buffer = buffers.take(200_000);
        assert_eq!((buffer.room().len(), buffer.room().as_ptr() as usize % BLOCK_BYTES), (200_000, 0));
        buffer.room().fill(7);
        buffer.narrow(10, 20);
        let bytes = Bytes::from_owner(buffer);
        let slice = bytes.slice(2..4);
        let address = bytes.as_ptr() as usize - 10;
        assert_eq!(bytes, [7; 10].as_slice());
        drop(bytes);
        // A slice keeps the buffer in use.
        assert_ne!(buffers.take(200_000).room().as_ptr() as usize, address);
        assert_eq!(slice, [7; 2].as_slice());
        drop(slice);
        assert_eq!(buffers.take(199_000).room().as_ptr() as usize, address);
    }

    #[test]
    fn kept_buffers_are_bounded() {
        let buffers = Buffers::default();
        let many: Vec<Buffer> = (0..40).map(|_| buffers.take(1 << 20)).collect();
        drop(many);
        let kept = buffers.0.lock();
        assert!(kept.bytes <= KEPT_BYTES && kept.bytes > KEPT_BYTES / 2, "{}", kept.bytes);
        assert_eq!(kept.bytes, kept.buffers.iter().map(Vec::len).sum::<usize>());
        drop(kept);
        drop(buffers.take(64 << 20));
        assert!(buffers.0.lock().bytes <= KEPT_BYTES);
    }
}
