//! Says in the log and in a metric which committed records this broker has dropped, and why ([`crate::log::removal`]).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::log::removal::Reason;
use crate::metrics::{Registry, table};

/// Retention and eviction can run many times a second. Further lines of one reason have the level `debug`.
const LINES_PER_WINDOW: u32 = 20;
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Removals {
    metrics: Option<Arc<Registry>>,
    /// By reason: when its window began, and the lines since.
    windows: Mutex<BTreeMap<&'static str, (Instant, u32)>>,
}

impl Removals {
    pub(super) fn new(metrics: Arc<Registry>) -> Self {
        Self { metrics: Some(metrics), windows: Mutex::default() }
    }

    pub(super) fn note(&self, topic: &str, partition: i32, why: Reason, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        let reason = why.label();
        if let Some(metrics) = &self.metrics {
            let counter = metrics.counter(&table::LOG_DROPPED_OFFSETS, &[("reason", reason)]);
            counter.increment(offsets.end.abs_diff(offsets.start));
        }

        if why == Reason::Diverged {
            warn!(%topic, partition, ?offsets, reason, "dropped committed records that the new leader does not have");
        } else if self.takes_line(reason) {
            info!(%topic, partition, ?offsets, reason, "dropped records from the disk");
        } else {
            debug!(%topic, partition, ?offsets, reason, "dropped records from the disk");
        }
    }

    fn takes_line(&self, reason: &'static str) -> bool {
        let mut windows = self.windows.lock();
        let (began, lines) = windows.entry(reason).or_insert((Instant::now(), 0));
        if began.elapsed() >= WINDOW {
            *began = Instant::now();
            *lines = 0;
        }

        *lines = lines.saturating_add(1);
        *lines <= LINES_PER_WINDOW
    }
}
