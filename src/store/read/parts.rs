//! Collects what a read returns: parts of files, and short parts that are copied together.

use bytes::BytesMut;
use std::ops::Range;

use crate::types::piece::{FileSlice, Piece};

/// The parts, in order.
#[derive(Default)]
pub(crate) struct Parts {
    pieces: Vec<Piece>,
    /// Short parts that follow the last piece, and then what [`Self::room`] has handed out.
    copied: BytesMut,
    /// Where the short parts end in `copied`.
    kept_bytes: usize,
}

impl Parts {
    /// With memory for so many bytes of short parts.
    pub(crate) fn with_room(bytes: usize) -> Self {
        Parts { copied: BytesMut::with_capacity(bytes), ..Parts::default() }
    }

    pub(crate) fn push(&mut self, slice: FileSlice) {
        self.seal();
        self.pieces.push(Piece::File(slice));
    }

    pub(crate) fn copy(&mut self, part: &[u8]) {
        self.copied.truncate(self.kept_bytes);
        self.copied.extend_from_slice(part);
        self.kept_bytes = self.copied.len();
    }

    /// Memory to read into, which saves a copy. Its content counts only after [`Self::keep`].
    pub(crate) fn room(&mut self, bytes: usize) -> &mut [u8] {
        self.copied.resize(self.kept_bytes + bytes, 0);
        &mut self.copied[self.kept_bytes..]
    }

    /// Adds this part of the last [`Self::room`].
    pub(crate) fn keep(&mut self, part: Range<usize>) {
        if part.start > 0 {
            self.copied[self.kept_bytes..].copy_within(part.clone(), 0);
        }
        self.kept_bytes += part.len();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pieces.iter().map(Piece::len).sum::<usize>() + self.kept_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.kept_bytes == 0
    }

    fn seal(&mut self) {
        if self.kept_bytes > 0 {
            self.pieces.push(self.copied.split_to(std::mem::take(&mut self.kept_bytes)).freeze().into());
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Piece> {
        self.seal();
        self.pieces
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::conformance::{append_of, block_on, content, create, write};
    use crate::disk::{DiskStore, StoreOptions};
    use crate::format::record_file::file_name;
    use crate::{Cut, LogStore, ReadRequest, RunInfo, Select, StoreError, Write};

    #[test]
    fn only_what_is_kept_of_a_room_counts() {
        let mut parts = Parts::with_room(4);
        parts.room(7).copy_from_slice(b"damaged");
        assert!(parts.is_empty());
        parts.room(6).copy_from_slice(b"-one--");
        parts.keep(1..4);
        parts.room(7).copy_from_slice(b"damaged");
        parts.copy(b" two");
        parts.room(7).copy_from_slice(b" three-");
        parts.keep(0..6);
        parts.room(8).copy_from_slice(b"unwanted");
        let pieces: Vec<_> = parts.finish().into_iter().map(|piece| piece.into_memory().expect("memory")).collect();
        assert_eq!(pieces, [b"one two three".as_slice()]);
    }

    /// Wants all of each run but the first byte.
    struct Rest;

    impl Select for Rest {
        fn cut(&mut self, _: &RunInfo, batches: &[u8]) -> Result<Cut, String> {
            Ok(Cut { range: Some(1..batches.len()), full: false })
        }
    }

    #[test]
    fn short_and_long_runs_arrive_in_order_up_to_a_damaged_one() {
        const LENGTHS: [usize; 7] = [100, 5_000, 20_000, 300, 8_192, 700, 900];
        let folder = tempfile::tempdir().expect("a folder");
        let options = StoreOptions { free_space_floor_bytes: Some(0), ..StoreOptions::new(folder.path()) };
        let store = DiskStore::open(options).expect("open");
        let local_id = create(&store, 0);
        for (offset, length) in (0..).zip(LENGTHS) {
            write(&store, Write::Append(append_of(local_id, offset, 1, length))).expect("append");
        }
        let read = |from_offset| {
            let request = ReadRequest { local_id, from_offset, end_offset: 7, max_bytes: 1 << 20, most_bytes: 1 << 20 };
            let parts = block_on(store.read_parts(request, Box::new(Rest)))?;
            Ok(parts.into_iter().flat_map(|part| part.into_memory().expect("the bytes")).collect::<Vec<u8>>())
        };
        let first = |runs| -> Vec<u8> {
            (0..runs).zip(LENGTHS).flat_map(|(offset, length)| content(local_id, offset, length).slice(1..)).collect()
        };
        assert!(read(0) == Ok(first(7)));

        let (_, run) = store.reader().live_runs(local_id).expect("runs").flatten().nth(5).expect("a run");
        let file =
            std::fs::File::options().write(true).open(folder.path().join("records").join(file_name(run.file_id)));
        file.expect("a file").write_all_at(b"wrong", run.position + 10).expect("write");
        assert!(read(0) == Ok(first(5)));
        assert!(matches!(read(5), Err(StoreError::BrokenRun { .. })));
    }
}
