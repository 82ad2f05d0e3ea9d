//! What a store counts and measures. Handles are looked up once. Without a registry nothing is counted.

use metrics::{Counter, Histogram};
use std::time::Duration;

use crate::metrics::{Registry, table};

#[derive(Clone, Debug)]
pub struct StoreMetrics {
    pub(super) group_writes: Histogram,
    pub(super) group_bytes: Histogram,
    /// Duration of syncs, and of writes that are durable by themselves.
    sync_ms: Histogram,
    sync_seconds: Histogram,
    pub(super) read_from_memory_bytes: Counter,
    pub(super) read_from_disk_bytes: Counter,
    /// Bytes that were written again by the mover or by compaction.
    pub(super) moved_bytes: Counter,
    pub(super) read_ways: ReadWays,
    pub(super) write_ways: WriteWays,
}

/// Bytes of records that were read, by their way.
#[derive(Clone, Debug)]
pub(super) struct ReadWays {
    pub memory: Counter,
    pub scan: Counter,
    pub load: Counter,
    pub read_ahead: Counter,
}

impl ReadWays {
    fn new(counter: impl Fn(&'static str) -> Counter) -> Self {
        Self {
            memory: counter("memory"),
            scan: counter("scan"),
            load: counter("load"),
            read_ahead: counter("read_ahead"),
        }
    }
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
            sync_seconds: registry.buckets(&table::SYNC_DURATION, &[]),
            read_from_memory_bytes: read("memory"),
            read_from_disk_bytes: read("disk"),
            moved_bytes: registry.counter(&table::STORE_MOVED_BYTES, &[]),
            read_ways: ReadWays::new(|way| registry.counter(&table::STORE_READ_WAY_BYTES, &[("way", way)])),
            write_ways: WriteWays::new(|way| registry.counter(&table::STORE_WRITE_WAY_BYTES, &[("way", way)])),
        }
    }

    pub(super) fn synced(&self, took: Duration) {
        self.sync_ms.record(took.as_secs_f64() * 1000.0);
        self.sync_seconds.record(took.as_secs_f64());
    }
}

impl Default for StoreMetrics {
    fn default() -> Self {
        Self {
            group_writes: Histogram::noop(),
            group_bytes: Histogram::noop(),
            sync_ms: Histogram::noop(),
            sync_seconds: Histogram::noop(),
            read_from_memory_bytes: Counter::noop(),
            read_from_disk_bytes: Counter::noop(),
            moved_bytes: Counter::noop(),
            read_ways: ReadWays::new(|_| Counter::noop()),
            write_ways: WriteWays::new(|_| Counter::noop()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{append_of, block_on, create, write};
    use crate::disk::{DiskStore, StoreOptions};
    use crate::read::test_consumer::consume_all;
    use crate::{Durability, LogStore, ReadRequest, Write};

    fn counted(registry: &Registry, metric: &str, way: &str) -> u64 {
        let (page, series) = (registry.render(), format!("ottla_store_{metric}_way_bytes_total{{way=\"{way}\"}} "));
        let value = page.lines().find_map(|line| line.strip_prefix(&series));
        value.expect("the series").parse().expect("a number")
    }

    #[test]
    fn each_byte_counts_for_the_way_that_it_takes() {
        const SHORT: u64 = 8_000;
        const LONG: u64 = 300_000;
        let (folder, registry) = (tempfile::tempdir().expect("a folder"), Registry::new());
        let options = StoreOptions {
            metrics: StoreMetrics::new(&registry),
            record_file_bytes: 2 << 20,
            scan_chunk_bytes: 64 << 10,
            free_space_floor_bytes: Some(0),
            // No run moves.
            spare_waste_bytes: Some(1 << 30),
            ..StoreOptions::new(folder.path())
        };
        let store = DiskStore::open(options).expect("open");
        let written = |way| counted(&registry, "write", way);
        let read = || ["memory", "scan", "load", "read_ahead"].map(|way| counted(&registry, "read", way));
        let (short, long) = (create(&store, 0), create(&store, 1));
        for offset in 0..10 {
            write(&store, Write::Append(append_of(short, offset, 1, SHORT as usize))).expect("append");
        }
        assert!(written("durable") > 10 * SHORT && written("page_cache") + written("direct") == 0);
        // The first file becomes full.
        for (offset, bytes) in (0..).zip([LONG; 10].into_iter().chain([100])) {
            let (sender, receiver) = std::sync::mpsc::channel();
            let done = Box::new(move |result| sender.send(result).expect("the test waits"));
            let append = Write::Append(append_of(long, offset, 1, bytes as usize));
            store.submit(append, Durability::Written, done).expect("accepted");
            receiver.recv().expect("done").expect("written");
        }
        assert!(written("direct") > 10 * LONG && written("page_cache") > 0 && written("spool") == 0);

        let request = |local_id, from_offset, end_offset| ReadRequest {
            local_id,
            from_offset,
            end_offset,
            max_bytes: 1 << 20,
            most_bytes: 1 << 20,
        };
        store.read_cached(&request(long, 10, 11)).expect("in memory");
        consume_all(&store, request(long, 1, 3)).expect("read");
        consume_all(&store, request(short, 0, 10)).expect("read");
        block_on(store.read(request(short, 0, 1))).expect("read");
        assert_eq!(read(), [100, 10 * SHORT, 2 * LONG, SHORT], "has the temporary folder direct IO?");
    }
}
