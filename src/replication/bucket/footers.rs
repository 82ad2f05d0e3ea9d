//! The footers that were used last.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

use super::segment::{Footer, Segment};
use crate::types::TopicIdPartition;

/// A footer needs about this many times its stored length in memory, and a little more.
const DECODED_FACTOR: usize = 3;
const ENTRY_BYTES: usize = 256;

/// Whoever finds it empty downloads the footer, and the others wait for that.
type Cell = Arc<OnceCell<Arc<Footer>>>;
type Cells = HashMap<(TopicIdPartition, u64), Cell, ahash::RandomState>;

pub(super) struct Footers {
    most_bytes: usize,
    generations: Mutex<Generations>,
}

/// When the young ones fill half of the memory, they replace the old ones.
#[derive(Default)]
struct Generations {
    young: Cells,
    young_bytes: usize,
    old: Cells,
}

impl Footers {
    pub(super) fn new(most_bytes: usize) -> Self {
        Self { most_bytes, generations: Mutex::default() }
    }

    pub(super) fn cell(&self, id: TopicIdPartition, segment: &Segment) -> Cell {
        let key = (id, segment.random);
        let Generations { young, young_bytes, old } = &mut *self.generations.lock();
        if let Some(cell) = young.get(&key) {
            return Arc::clone(cell);
        }
        let cell = old.remove(&key).unwrap_or_default();
        let bytes = segment.footer_bytes as usize * DECODED_FACTOR + ENTRY_BYTES;
        if *young_bytes + bytes > self.most_bytes / 2 {
            (*old, *young_bytes) = (std::mem::take(young), 0);
        }
        *young_bytes += bytes;
        young.insert(key, Arc::clone(&cell));
        cell
    }
}
