//! Reads a store as a consumer does, for tests.

use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

use crate::conformance::block_on;
use crate::types::piece::Piece;
use crate::{Cut, ReadRequest, RecordStore, Run, RunInfo, Select, StoreError};

/// Wants all of each run, and notes which it has got.
struct Consumer {
    taken: Arc<Mutex<Vec<RunInfo>>>,
}

impl Select for Consumer {
    fn cut(&mut self, run: &RunInfo, batches: &[u8]) -> Result<Cut, String> {
        self.taken.lock().push(*run);
        Ok(Cut { range: Some(0..batches.len()), full: false })
    }
}

/// An answer that is not sent yet.
pub(crate) struct Answer {
    pub pieces: Vec<Piece>,
    taken: Vec<RunInfo>,
}

impl Answer {
    pub(crate) fn bytes(&self) -> Bytes {
        let pieces: Vec<_> = self.pieces.iter().map(|piece| piece.clone().into_memory().expect("the bytes")).collect();
        pieces.concat().into()
    }

    pub(crate) fn runs(&self) -> Vec<Run> {
        let mut bytes = self.bytes();
        let run = |info: &RunInfo| {
            let batches = bytes.split_to(info.length_bytes as usize);
            Run { info: *info, pinned_bytes: batches.len(), pieces: vec![batches] }
        };
        let runs = self.taken.iter().map(run).collect();
        assert!(bytes.is_empty(), "{} bytes belong to no run", bytes.len());
        runs
    }
}

pub(crate) fn consume(store: &dyn RecordStore, request: ReadRequest) -> Result<Answer, StoreError> {
    let taken = Arc::default();
    let pieces = block_on(store.read_parts(request, Box::new(Consumer { taken: Arc::clone(&taken) })))?;
    let taken = taken.lock().clone();
    Ok(Answer { pieces, taken })
}

/// All runs of a request's offsets, in as many answers as it takes.
pub(crate) fn consume_all(store: &dyn RecordStore, mut request: ReadRequest) -> Result<Vec<Run>, StoreError> {
    let mut runs: Vec<Run> = Vec::new();
    loop {
        let more = consume(store, request)?.runs();
        let Some(last) = more.last() else { return Ok(runs) };
        request.from_offset = last.info.last_offset + 1;
        runs.extend(more);
    }
}
