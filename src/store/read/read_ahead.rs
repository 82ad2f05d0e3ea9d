//! Decides what the operating system should read before somebody asks for it. So the device is busy while earlier data is checked and sent.
//!
//! The partitions of a record file are interleaved. A consumer of several partitions reads the same part of a file once for each of them, and so do several
//! consumers of one topic. The page cache keeps the part for all of them. This file knows only positions in files, not runs.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;

use super::way::{DENSE_SHARE, JOINED_GAP_BYTES};

/// The most that is read ahead of one reader.
const MOST_AHEAD_BYTES: u64 = 4 * 1024 * 1024;
/// Reading ahead happens in steps of at least this size.
const LEAST_AHEAD_BYTES: u64 = 512 * 1024;
/// How many readers' positions are remembered.
const WAYS: usize = 32;

/// Ranges of bytes in files.
pub(crate) type Parts = Vec<(u64, Range<u64>)>;

/// What was read ahead, and for how far. The longest unused entry comes first.
#[derive(Default)]
pub(crate) struct ReadAhead {
    ways: Mutex<VecDeque<(u64, Range<u64>)>>,
}

impl ReadAhead {
    /// What to read for a reader that wants `wanted`, in the order of its log. With `written_to` the reader will go on, and the answer includes what follows,
    /// up to where that file is written.
    pub(crate) fn parts(&self, wanted: &[(u64, Range<u64>)], written_to: Option<&dyn Fn(u64) -> u64>) -> Parts {
        let mut parts = joined(wanted, u64::MAX);
        let bytes = |parts: &[(u64, Range<u64>)]| parts.iter().map(|(_, part)| part.end - part.start).sum::<u64>();
        if bytes(wanted) * DENSE_SHARE < bytes(&parts) {
            return joined(wanted, JOINED_GAP_BYTES);
        }
        if let (Some((file_id, last)), Some(written_to)) = (parts.last_mut(), written_to) {
            let ahead = (last.end - last.start).clamp(LEAST_AHEAD_BYTES, MOST_AHEAD_BYTES);
            // The page cache would keep unwritten bytes as zeros.
            last.end = last.end.saturating_add(ahead).min(written_to(*file_id)).max(last.end);
        }
        let mut ways = self.ways.lock();
        parts.retain_mut(|(file_id, part)| {
            if let Some(at) = ways.iter().position(|(of, way)| of == file_id && way.contains(&part.start))
                && let Some((_, way)) = ways.remove(at)
            {
                // A neighbour, or this reader earlier, has caused this part to be read. A few more bytes can wait.
                let is_known = part.end <= way.end || (written_to.is_some() && part.end - way.end < LEAST_AHEAD_BYTES);
                part.start = way.end;
                ways.push_back((*file_id, way.start..if is_known { way.end } else { part.end }));
                return !is_known;
            }
            if ways.len() >= WAYS {
                ways.pop_front();
            }
            ways.push_back((*file_id, part.clone()));
            true
        });
        parts
    }

    /// Forgets a deleted file.
    pub(crate) fn forget_file(&self, file_id: u64) {
        self.ways.lock().retain(|(of, _)| *of != file_id);
    }
}

/// Joins the parts of one file that are at most `gap_bytes` apart.
fn joined(wanted: &[(u64, Range<u64>)], gap_bytes: u64) -> Parts {
    let mut parts: Parts = Vec::new();
    for (file_id, part) in wanted {
        match parts.last_mut() {
            Some((of, last)) if of == file_id && part.start.saturating_sub(last.end) <= gap_bytes => {
                last.end = last.end.max(part.end);
            }
            _ => parts.push((*file_id, part.clone())),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1024;

    /// Ten parts of 100 KiB. The first is number `first`, and each next one is `every` numbers higher.
    fn interleaved(first: u64, every: u64) -> Parts {
        let at = |n: u64| (first + n * every) * 100 * KIB;
        (0..10).map(|n| (1, at(n)..at(n) + 100 * KIB)).collect()
    }

    #[test]
    fn neighbours_share_one_read_that_goes_ahead() {
        let ahead = ReadAhead::default();
        let first = ahead.parts(&interleaved(0, 6), Some(&|_| u64::MAX));
        assert_eq!(first, [(1, 0..55 * 100 * KIB + MOST_AHEAD_BYTES)]);
        for neighbour in 1..6 {
            assert_eq!(ahead.parts(&interleaved(neighbour, 6), Some(&|_| u64::MAX)), [], "{neighbour}");
        }
        // Its next read begins where the system was told to stop.
        let next = ahead.parts(&interleaved(60, 6), Some(&|_| u64::MAX));
        assert_eq!(next, [(1, first[0].1.end..115 * 100 * KIB + MOST_AHEAD_BYTES)]);
    }

    #[test]
    fn nothing_is_read_ahead_for_a_reader_that_stops() {
        assert_eq!(ReadAhead::default().parts(&interleaved(0, 1), None), [(1, 0..1000 * KIB)]);
    }

    #[test]
    fn only_the_wanted_parts_of_a_sparse_range_are_read() {
        let wanted = interleaved(3, 100);
        assert_eq!(ReadAhead::default().parts(&wanted, Some(&|_| u64::MAX)), wanted);
        assert_eq!(joined(&[(1, 0..10), (1, 20..30), (2, 30..40)], JOINED_GAP_BYTES), [(1, 0..30), (2, 30..40)]);
    }

    #[test]
    fn the_memory_is_bounded_and_forgets_deleted_files() {
        let ahead = ReadAhead::default();
        for file_id in 0..100 {
            assert_eq!(ahead.parts(&[(file_id, 0..1000 * KIB)], None).len(), 1);
        }
        assert_eq!(ahead.ways.lock().len(), WAYS);
        assert_eq!(ahead.parts(&[(99, 0..1000 * KIB)], None), []);
        ahead.forget_file(99);
        assert_eq!(ahead.parts(&[(99, 0..1000 * KIB)], None).len(), 1);
    }
}
