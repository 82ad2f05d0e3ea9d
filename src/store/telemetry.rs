//! What a store counts and measures. Handles are looked up once. Without a registry nothing is counted.

use metrics::{Counter, Histogram};

use crate::metrics::{Registry, table};

#[derive(Clone, Debug)]
pub struct StoreMetrics {
    pub(super) group_writes: Histogram,
    pub(super) group_bytes: Histogram,
    /// Duration of syncs, and of writes that are durable by themselves.
    pub(super) sync_ms: Histogram,
    pub(super) read_from_memory_bytes: Counter,
    pub(super) read_from_disk_bytes: Counter,
    /// Bytes that were written again by the mover or by compaction.
    pub(super) moved_bytes: Counter,
    pub(super) write_ways: WriteWays,
}

/// Bytes of write groups, by their way.
#[derive(Clone, Debug)]
pub(super) struct WriteWays {
    pub page_cache: Counter,
    pub spool: Counter,
    pub direct: Counter,
    pub overflow: Counter,
    pub durable: Counter,
}

impl WriteWays {
    fn new(counter: impl Fn(&'static str) -> Counter) -> Self {
        Self {
            page_cache: counter("page_cache"),
            spool: counter("spool"),
            direct: counter("direct"),
            overflow: counter("overflow"),
            durable: counter("durable"),
        }
    }
}

impl StoreMetrics {
    pub fn new(registry: &Registry) -> Self {
        let read = |from| registry.counter(&table::STORE_READ_BYTES, &[("from", from)]);
        Self {
            group_writes: registry.histogram(&table::STORE_GROUP_WRITES, &[]),
            group_bytes: registry.histogram(&table::STORE_GROUP_BYTES, &[]),
            sync_ms: registry.histogram(&table::LOG_FLUSH_TIME_MS, &[]),
            read_from_memory_bytes: read("memory"),
            read_from_disk_bytes: read("disk"),
            moved_bytes: registry.counter(&table::STORE_MOVED_BYTES, &[]),
            write_ways: WriteWays::new(|way| registry.counter(&table::STORE_WRITE_WAY_BYTES, &[("way", way)])),
        }
    }
}

impl Default for StoreMetrics {
    fn default() -> Self {
        Self {
            group_writes: Histogram::noop(),
            group_bytes: Histogram::noop(),
            sync_ms: Histogram::noop(),
            read_from_memory_bytes: Counter::noop(),
            read_from_disk_bytes: Counter::noop(),
            moved_bytes: Counter::noop(),
            write_ways: WriteWays::new(|_| Counter::noop()),
        }
    }
}
