//! Counters for produce and fetch: one set for the broker and one per topic, as in Kafka's `BrokerTopicMetrics`.
//!
//! A topic's set exists while this broker has partitions of the topic, so deleted topics leave no series.

use super::scrape::Scrape;
use super::table::{self, Metric};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The order of the numbers in a set.
const COUNTED: [&Metric; 12] = [
    &table::MESSAGES_IN,
    &table::BYTES_IN,
    &table::BYTES_OUT,
    &table::BYTES_REJECTED,
    &table::TOTAL_PRODUCE_REQUESTS,
    &table::TOTAL_FETCH_REQUESTS,
    &table::FAILED_PRODUCE_REQUESTS,
    &table::FAILED_FETCH_REQUESTS,
    &table::PRODUCE_CONVERSIONS,
    &table::FETCH_CONVERSIONS,
    &table::REPLICATION_BYTES_IN,
    &table::REPLICATION_BYTES_OUT,
];

/// The broker's set has more numbers than a topic's: the last ones.
const COUNTED_PER_TOPIC: usize = COUNTED.len() - 2;

const MESSAGES_IN: usize = 0;
const BYTES_IN: usize = 1;
const BYTES_OUT: usize = 2;
const BYTES_REJECTED: usize = 3;
const PRODUCES: usize = 4;
const FETCHES: usize = 5;
const FAILED_PRODUCES: usize = 6;
const FAILED_FETCHES: usize = 7;
const PRODUCE_CONVERSIONS: usize = 8;
const FETCH_CONVERSIONS: usize = 9;
const REPLICATION_BYTES_IN: usize = 10;
const REPLICATION_BYTES_OUT: usize = 11;

/// Records in, bytes in and bytes out: the first numbers of a set.
pub type Traffic = [u64; 3];

/// The numbers of one topic or of the broker.
#[derive(Default)]
struct Set([AtomicU64; COUNTED.len()]);

impl Set {
    fn add(&self, counted: usize, amount: u64) {
        if let Some(number) = self.0.get(counted) {
            number.fetch_add(amount, Ordering::Relaxed);
        }
    }

    /// Whether nobody has produced to the topic or fetched from it. Kafka has no series for such a topic.
    fn is_untouched(&self) -> bool {
        self.0.iter().all(|number| number.load(Ordering::Relaxed) == 0)
    }

    fn collect(&self, scrape: &mut Scrape, labels: &[(&'static str, &str)]) {
        let counted = if labels.is_empty() { COUNTED.len() } else { COUNTED_PER_TOPIC };
        for (metric, number) in COUNTED.iter().zip(&self.0).take(counted) {
            scrape.set(metric, labels, number.load(Ordering::Relaxed) as f64);
        }
    }
}

#[derive(Default)]
pub struct TopicSets {
    broker: Arc<Set>,
    topics: Mutex<BTreeMap<Arc<str>, Weak<TopicMetrics>>>,
}

impl TopicSets {
    /// The topic's counters, shared by everyone who asks.
    pub fn of(&self, topic: &Arc<str>) -> Arc<TopicMetrics> {
        let mut topics = self.topics.lock();
        if let Some(known) = topics.get(topic).and_then(Weak::upgrade) {
            return known;
        }
        let broker = Arc::clone(&self.broker);
        let metrics = Arc::new(TopicMetrics { topic: Set::default(), broker, marked: Default::default() });
        topics.insert(Arc::clone(topic), Arc::downgrade(&metrics));
        metrics
    }

    pub(super) fn collect(&self, scrape: &mut Scrape) {
        self.broker.collect(scrape, &[]);
        for (topic, metrics) in self.topics.lock().iter() {
            if let Some(metrics) = metrics.upgrade().filter(|metrics| !metrics.topic.is_untouched()) {
                metrics.topic.collect(scrape, &[("topic", topic)]);
            }
        }
    }

    pub(super) fn traffic_since_mark(&self, sets_mark: bool) -> Vec<(Arc<str>, Traffic)> {
        let mut active = Vec::new();
        for (topic, metrics) in self.topics.lock().iter() {
            let Some(metrics) = metrics.upgrade() else { continue };
            let mut traffic: Traffic = [0; 3];
            for ((since, total), marked) in traffic.iter_mut().zip(&metrics.topic.0).zip(&metrics.marked) {
                let total = total.load(Ordering::Relaxed);
                *since = total.saturating_sub(marked.load(Ordering::Relaxed));
                if sets_mark {
                    marked.store(total, Ordering::Relaxed);
                }
            }
            if traffic != [0; 3] {
                active.push((Arc::clone(topic), traffic));
            }
        }
        active
    }

    /// Removes the names of deleted topics.
    pub(super) fn tidy(&self) {
        self.topics.lock().retain(|_, metrics| metrics.strong_count() > 0);
    }
}

/// Counts a topic's traffic, for the topic and for the broker.
pub struct TopicMetrics {
    topic: Set,
    broker: Arc<Set>,
    /// The topic's [`Traffic`] at the last mark.
    marked: [AtomicU64; 3],
}

impl TopicMetrics {
    fn add(&self, counted: usize, amount: u64) {
        self.topic.add(counted, amount);
        self.broker.add(counted, amount);
    }

    /// Counts a successful produce to one partition.
    pub fn produced(&self, records: u64, bytes: u64) {
        self.add(PRODUCES, 1);
        self.add(MESSAGES_IN, records);
        self.add(BYTES_IN, bytes);
    }

    /// Counts a refused produce to one partition. Kafka counts a failure only for errors of the broker or the records
    /// (`is_failure`), and rejected bytes only for batches that are too large.
    pub fn produce_refused(&self, is_failure: bool, rejected_bytes: u64) {
        self.add(PRODUCES, 1);
        self.add(FAILED_PRODUCES, u64::from(is_failure));
        self.add(BYTES_REJECTED, rejected_bytes);
    }

    /// Counts records that a producer has sent in format 0 or 1.
    pub fn converted_for_produce(&self, records: u64) {
        self.add(PRODUCE_CONVERSIONS, records);
    }

    /// Counts records that a consumer needs in format 0 or 1.
    pub fn converted_for_fetch(&self, records: u64) {
        self.add(FETCH_CONVERSIONS, records);
    }

    /// Counts records that were copied from another broker.
    pub fn copied_in(&self, bytes: u64) {
        self.broker.add(REPLICATION_BYTES_IN, bytes);
    }

    /// Counts a follower's fetch from one partition.
    pub fn copied_out(&self, bytes: u64) {
        self.add(FETCHES, 1);
        self.broker.add(REPLICATION_BYTES_OUT, bytes);
    }

    /// Counts a fetch from one partition. `bytes` were sent.
    pub fn fetched(&self, bytes: u64, failed: bool) {
        self.add(FETCHES, 1);
        self.add(BYTES_OUT, bytes);
        if failed {
            self.add(FAILED_FETCHES, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Registry;
    use std::sync::Arc;

    fn lines(page: &str, name: &str) -> Vec<String> {
        let of_name = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        page.lines().filter(of_name).map(str::to_owned).collect()
    }

    #[test]
    fn counts_for_the_topic_and_for_the_broker_under_all_names() {
        let registry = Registry::new();
        let (a, b) = (registry.topic(&"a".into()), registry.topic(&"b".into()));
        registry.topic(&"a".into()).produced(2, 30);
        a.produced(1, 10);
        b.produced(1, 2);
        b.fetched(5, true);
        let page = registry.render();
        for name in ["bytesin_total", "bytesinpersec", "bytesinpersec_total"] {
            let name = format!("kafka_server_brokertopicmetrics_{name}");
            let wanted =
                [format!("{name} 42"), format!("{name}{{topic=\"a\"}} 40"), format!("{name}{{topic=\"b\"}} 2")];
            assert_eq!(lines(&page, &name), wanted);
        }
        assert!(page.contains("kafka_server_brokertopicmetrics_messagesin_total{topic=\"a\"} 3\n"), "{page}");
        assert!(page.contains("kafka_server_brokertopicmetrics_failedfetchrequests_total 1\n"), "{page}");
    }

    #[test]
    fn deleted_and_unused_topics_have_no_series() {
        let registry = Registry::new();
        let (gone, untouched): (Arc<_>, Arc<_>) = (registry.topic(&"gone".into()), registry.topic(&"untouched".into()));
        gone.produced(7, 70);
        assert!(registry.render().contains("topic=\"gone\""));
        drop(gone);
        let page = registry.render();
        assert!(!page.contains("topic=\"gone\"") && !page.contains("topic=\"untouched\""), "{page}");
        assert!(
            page.contains("kafka_server_brokertopicmetrics_messagesin_total 7\n"),
            "the broker's count stays: {page}"
        );
        registry.upkeep();
        let again = registry.topic(&"gone".into());
        again.produced(1, 1);
        registry.upkeep();
        let page = registry.render();
        assert!(
            page.contains("kafka_server_brokertopicmetrics_messagesin_total{topic=\"gone\"} 1\n"),
            "a new topic: {page}"
        );
        drop(untouched);
    }
}
