//! Metrics of share groups, as Kafka's `ShareGroupMetrics`. Those of single partitions are computed at the scrape.

use metrics::{Counter, Histogram};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::delivery::{Acknowledgement, Answer};
use crate::metrics::{Registry, table};

pub struct ShareMetrics {
    registry: Arc<Registry>,
    accepted: Counter,
    released: Counter,
    rejected: Counter,
    renewed: Counter,
    /// Milliseconds until a group's state in a partition is loaded.
    load_ms: Histogram,
    groups: Mutex<HashMap<Arc<str>, Fetches>>,
}

/// How the fetches of one group go.
#[derive(Clone)]
struct Fetches {
    acquire_ms: Histogram,
    ratio_percent: Histogram,
}

impl ShareMetrics {
    pub fn new(registry: &Arc<Registry>) -> Self {
        let answers = |name| registry.counter(&table::SHARE_ACKNOWLEDGEMENTS, &[("acktype", name)]);
        Self {
            registry: Arc::clone(registry),
            accepted: answers("Accept"),
            released: answers("Release"),
            rejected: answers("Reject"),
            renewed: answers("Renew"),
            load_ms: registry.histogram(&table::SHARE_PARTITION_LOAD_TIME_MS, &[]),
            groups: Mutex::default(),
        }
    }

    /// Counts what a member says of its records.
    pub fn acknowledged(&self, said: &[Acknowledgement]) {
        for batch in said {
            let length = u64::try_from(batch.last_offset - batch.first_offset + 1).unwrap_or(0);
            let each = if let [_] = batch.answers.as_slice() { length } else { 1 };
            for answer in &batch.answers {
                match answer {
                    Answer::Accept => self.accepted.increment(each),
                    Answer::Release => self.released.increment(each),
                    Answer::Reject => self.rejected.increment(each),
                    Answer::Renew => self.renewed.increment(each),
                    Answer::Gap => {}
                }
            }
        }
    }

    pub fn loaded(&self, took: Duration) {
        self.load_ms.record(took.as_secs_f64() * 1000.0);
    }

    /// A member got records from some of the partitions that it asked for.
    pub fn fetched(&self, group_id: &Arc<str>, took: Duration, partitions: usize, asked: usize) {
        let fetches = self.groups.lock().get(group_id).cloned();
        let fetches = fetches.unwrap_or_else(|| {
            let labels: &[(&'static str, &str)] = &[("group", group_id)];
            let fetches = Fetches {
                acquire_ms: self.registry.histogram(&table::SHARE_ACQUIRE_TIME_MS, labels),
                ratio_percent: self.registry.histogram(&table::SHARE_FETCH_RATIO, labels),
            };
            self.groups.lock().insert(Arc::clone(group_id), fetches.clone());
            fetches
        });
        fetches.acquire_ms.record(took.as_secs_f64() * 1000.0);
        fetches.ratio_percent.record(100.0 * partitions as f64 / asked.max(1) as f64);
    }

    /// These records are in the group's dead letter topic.
    pub fn letters_written(&self, group_id: &str, count: u64) {
        self.registry.counter(&table::DEAD_LETTERS, &[("group", group_id)]).increment(count);
    }

    /// A batch goes to the dead letter topic. Each try counts.
    pub fn letters_sent(&self, group_id: &str) {
        self.registry.counter(&table::DEAD_LETTER_REQUESTS, &[("group", group_id)]).increment(1);
    }

    /// A batch could not be written there.
    pub fn letters_failed(&self, group_id: &str) {
        self.registry.counter(&table::FAILED_DEAD_LETTER_REQUESTS, &[("group", group_id)]).increment(1);
    }
}
