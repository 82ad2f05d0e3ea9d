//! The metrics of Kafka's log cleaner, for the compactor.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::log::compaction::pass::Report;
use crate::metrics::{Registry, Scrape, table};
use crate::types::time::SharedClock;

/// The result of one check of all partitions.
#[derive(Clone, Default, Debug)]
pub(super) struct Tally {
    pub max_ratio: f64,
    pub max_delay_ms: i64,
    /// For each log directory: the number of damaged partitions, and the bytes that should be compacted in them.
    pub uncleanable: BTreeMap<String, (u32, u64)>,
}

/// The last compaction.
#[derive(Clone, Copy, Default, Debug)]
struct Last {
    bytes_left_percent: f64,
    key_memory_percent: f64,
    seconds: f64,
}

#[derive(Default)]
struct Figures {
    looked_at_ms: i64,
    tally: Tally,
    last: Last,
    is_dead: bool,
}

/// Written by the compactor, read at each scrape.
#[derive(Default)]
pub(super) struct Status {
    figures: Mutex<Figures>,
}

impl Status {
    pub(super) fn shown_by(metrics: &Registry, clock: &SharedClock) -> Arc<Self> {
        let status = Arc::new(Self::default());
        status.figures.lock().looked_at_ms = clock.wall_ms();
        let (shown, clock) = (Arc::clone(&status), Arc::clone(clock));
        metrics.on_scrape(move |scrape| shown.figures.lock().show(clock.wall_ms(), scrape));
        status
    }

    pub(super) fn looked(&self, now_ms: i64, tally: Tally) {
        let mut figures = self.figures.lock();
        (figures.looked_at_ms, figures.tally) = (now_ms, tally);
    }

    pub(super) fn compacted(&self, report: &Report, took: Duration) {
        self.figures.lock().last = Last {
            bytes_left_percent: 100.0 * report.bytes_left as f64 / report.bytes_read.max(1) as f64,
            key_memory_percent: 100.0 * report.key_memory_used,
            seconds: took.as_secs_f64(),
        };
    }

    pub(super) fn died(&self) {
        self.figures.lock().is_dead = true;
    }
}

impl Figures {
    /// The values are whole numbers, as in Kafka.
    fn show(&self, now_ms: i64, scrape: &mut Scrape) {
        let Self { looked_at_ms, tally, last, is_dead } = self;
        scrape.set(&table::CLEANER_MAX_DIRTY_PERCENT, &[], (100.0 * tally.max_ratio).floor());
        scrape.set(&table::CLEANER_MAX_COMPACTION_DELAY, &[], (tally.max_delay_ms / 1000) as f64);
        scrape.set(&table::CLEANER_TIME_SINCE_LAST_RUN, &[], now_ms.saturating_sub(*looked_at_ms).max(0) as f64);
        scrape.set(&table::CLEANER_RECOPY_PERCENT, &[], last.bytes_left_percent.floor());
        scrape.set(&table::CLEANER_MAX_BUFFER_UTILIZATION, &[], last.key_memory_percent.floor());
        scrape.set(&table::CLEANER_MAX_CLEAN_TIME, &[], last.seconds.floor());
        scrape.set(&table::CLEANER_DEAD_THREADS, &[], f64::from(u8::from(*is_dead)));
        for (log_dir, (partitions, bytes)) in &tally.uncleanable {
            let labels: &[(&'static str, &str)] = &[("logdirectory", log_dir)];
            scrape.set(&table::UNCLEANABLE_PARTITIONS, labels, f64::from(*partitions));
            scrape.set(&table::UNCLEANABLE_BYTES, labels, *bytes as f64);
        }
    }
}
