//! Memory for write groups. Large groups lie one after the other in chunks of huge pages, and a chunk is used again after its last reader.
//!
//! Fresh pages from the system cost more than the copy into them. And a device gets a direct write as a list of pieces: one for each page.

use bytes::BytesMut;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::BLOCK_BYTES;

/// The allocator handles shorter groups well. And their producers may be so slow that each chunk goes back to the system before it is free again.
const SHORTEST_BYTES: usize = 128 * 1024;
const CHUNK_BYTES: usize = 16 * 1024 * 1024;
const HUGE_PAGE_BYTES: usize = 2 * 1024 * 1024;
/// A chunk that has got no group for so long goes back to the system, after its last reader.
const KEPT_FOR: Duration = Duration::from_secs(3);

/// Empty memory for one group, at an address that direct IO accepts.
pub(crate) struct Room {
    pub bytes: BytesMut,
    /// How much memory stays in use while somebody has a part of the group.
    pub pinned_bytes: usize,
    /// Whether only a device is expected to read the group soon.
    pub is_for_device: bool,
}

impl Room {
    /// Shares its memory with no other group.
    pub(crate) fn alone(bytes: usize) -> Self {
        let mut memory = BytesMut::with_capacity(bytes + BLOCK_BYTES);
        align(&mut memory);
        Room { bytes: memory, pinned_bytes: bytes, is_for_device: false }
    }
}

#[derive(Default)]
pub(crate) struct GroupMemory {
    /// What is left of each chunk, and when it got its last group. The newest is last.
    chunks: VecDeque<(BytesMut, Instant)>,
}

impl GroupMemory {
    /// `bytes` are whole blocks.
    pub(crate) fn take(&mut self, bytes: usize, now: Instant) -> Room {
        if !(SHORTEST_BYTES..=CHUNK_BYTES / 2).contains(&bytes) {
            return Room::alone(bytes);
        }
        let newest = self.chunks.pop_back_if(|(rest, _)| rest.capacity() >= bytes);
        let mut room = newest.map_or_else(|| self.empty_chunk(), |(rest, _)| rest);
        self.chunks.push_back((room.split_off(bytes), now));
        Room { bytes: room, pinned_bytes: CHUNK_BYTES, is_for_device: false }
    }

    fn empty_chunk(&mut self) -> BytesMut {
        let free = self.chunks.iter_mut().rposition(|(rest, _)| rest.try_reclaim(CHUNK_BYTES));
        let Some((mut chunk, _)) = free.and_then(|at| self.chunks.remove(at)) else { return huge_pages(CHUNK_BYTES) };
        align(&mut chunk);
        chunk
    }

    /// When [`Self::release`] has something to do. The newest chunk stays: otherwise each group of a slow producer would begin one, and keep all of it in use.
    pub(crate) fn next_release(&self) -> Option<Instant> {
        self.chunks.front().filter(|_| self.chunks.len() > 1).map(|(_, used)| *used + KEPT_FOR)
    }

    /// Gives the system back what was not needed for a while.
    pub(crate) fn release(&mut self, now: Instant) {
        while self.next_release().is_some_and(|at| at <= now) {
            self.chunks.pop_front();
        }
    }
}

/// Empty memory with room for `bytes`, at an address that direct IO accepts. It has huge pages where the system gives them.
#[allow(unsafe_code, reason = "there is no safe call that asks for huge pages")]
pub fn huge_pages(bytes: usize) -> BytesMut {
    let mut memory = BytesMut::with_capacity(bytes + BLOCK_BYTES);
    align(&mut memory);
    let spare = memory.spare_capacity_mut();
    if let Some(pages) = spare.get_mut(spare.as_ptr().align_offset(HUGE_PAGE_BYTES)..) {
        // SAFETY: the memory is ours, and this advice changes neither its content nor who may use it. If the system refuses, the pages stay small.
        let _ =
            unsafe { rustix::mm::madvise(pages.as_mut_ptr().cast(), pages.len(), rustix::mm::Advice::LinuxHugepage) };
    }
    memory
}

/// Like [`huge_pages`], but the first byte is in a huge page, too. That takes more addresses, which are never used.
pub(crate) fn only_huge_pages(bytes: usize) -> BytesMut {
    if bytes < HUGE_PAGE_BYTES {
        return Room::alone(bytes).bytes;
    }
    let mut memory = huge_pages(bytes + HUGE_PAGE_BYTES);
    memory.split_off(memory.as_ptr().align_offset(HUGE_PAGE_BYTES).min(HUGE_PAGE_BYTES))
}

/// Lets empty memory begin at the next block.
fn align(memory: &mut BytesMut) {
    let skipped = memory.as_ptr().align_offset(BLOCK_BYTES).min(BLOCK_BYTES);
    *memory = memory.split_off(skipped);
}

#[cfg(test)]
mod tests {
    use super::*;

    const HALF: usize = CHUNK_BYTES / 2;

    #[test]
    fn a_chunk_is_used_again_only_after_its_last_reader() {
        let (mut memory, now) = (GroupMemory::default(), Instant::now());
        let mut first = memory.take(HALF, now).bytes;
        first.extend_from_slice(b"records");
        let (address, slice) = (first.as_ptr(), first.freeze().slice(..3));
        let others: Vec<Room> = (0..3).map(|_| memory.take(HALF, now)).skip(1).collect();
        assert!(others.iter().all(|room| room.bytes.as_ptr() != address));
        assert_eq!(slice, b"rec".as_slice());
        drop(slice);
        let again = memory.take(HALF, now).bytes;
        assert_eq!((again.as_ptr(), again.len(), memory.chunks.len()), (address, 0, 2));
    }

    #[test]
    fn groups_of_any_size_get_aligned_room() {
        let mut memory = GroupMemory::default();
        for bytes in [BLOCK_BYTES, SHORTEST_BYTES, HALF, HALF, SHORTEST_BYTES + BLOCK_BYTES, 2 * CHUNK_BYTES] {
            let room = memory.take(bytes, Instant::now()).bytes;
            assert!(room.capacity() >= bytes && room.as_ptr().align_offset(BLOCK_BYTES) == 0, "{bytes} bytes");
        }
    }

    #[test]
    fn full_chunks_go_back_when_nobody_writes() {
        let (mut memory, now) = (GroupMemory::default(), Instant::now());
        let rooms: Vec<Room> = (0..3).map(|_| memory.take(HALF, now)).collect();
        memory.release(now + KEPT_FOR / 2);
        assert_eq!(memory.next_release(), Some(now + KEPT_FOR));
        memory.release(now + KEPT_FOR);
        assert_eq!(memory.next_release(), None);
        let next = memory.take(HALF, now + KEPT_FOR).bytes;
        assert_eq!(next.as_ptr(), rooms[2].bytes.as_ptr().wrapping_add(HALF), "a slow producer fills the newest one");
    }
}
