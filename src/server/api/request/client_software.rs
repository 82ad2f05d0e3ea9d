//! Counts open connections by client library, as named in ApiVersions (KIP-511).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::metrics::{Scrape, table};

/// The client library, as named in ApiVersions v3 and later (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSoftware {
    pub name: Arc<str>,
    pub version: Arc<str>,
}

impl ClientSoftware {
    /// Whether this is librdkafka, or a library on top of it, such as `confluent-kafka-python 2.16.2-rdkafka-2.16.0`.
    pub fn is_librdkafka(&self) -> bool {
        self.name.contains("rdkafka") || self.version.contains("rdkafka")
    }

    pub fn is_sarama(&self) -> bool {
        &*self.name == "sarama"
    }

    pub fn is_java(&self) -> bool {
        &*self.name == "apache-kafka-java"
    }
}

/// Number of different libraries counted separately. Clients may send any name, so all others count together.
const MAX_COUNTED: usize = 150;
const OTHER: &str = "other";

/// Name, version, listener.
type Key = (Arc<str>, Arc<str>, Arc<str>);

/// Open connections by software.
#[derive(Debug, Default)]
pub struct SoftwareCounts {
    counts: Mutex<BTreeMap<Key, usize>>,
}

/// A counted connection. Dropping this removes it from the count.
#[derive(Debug)]
pub struct Counted {
    counts: Arc<SoftwareCounts>,
    key: Key,
}

impl SoftwareCounts {
    pub fn count(self: &Arc<Self>, software: &ClientSoftware, listener: &Arc<str>) -> Counted {
        let mut key = (Arc::clone(&software.name), Arc::clone(&software.version), Arc::clone(listener));
        let mut counts = self.counts.lock();
        if counts.len() >= MAX_COUNTED && !counts.contains_key(&key) {
            key = (Arc::from(OTHER), Arc::from(OTHER), Arc::clone(listener));
        }
        *counts.entry(key.clone()).or_insert(0) += 1;
        Counted { counts: Arc::clone(self), key }
    }

    pub fn collect(&self, scrape: &mut Scrape) {
        for ((name, version, listener), count) in self.counts.lock().iter() {
            let labels: &[(&'static str, &str)] =
                &[("client_software_name", name), ("client_software_version", version), ("listener", listener)];
            scrape.set(&table::CLIENT_CONNECTIONS, labels, *count as f64);
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut counts = self.counts.counts.lock();
        match counts.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                counts.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn software(name: &str) -> ClientSoftware {
        ClientSoftware { name: Arc::from(name), version: Arc::from("1") }
    }

    #[test]
    fn librdkafka_is_known_by_name_and_version() {
        for (name, version, is_librdkafka) in [
            ("librdkafka", "2.16.0", true),
            ("confluent-kafka-python", "2.16.2-rdkafka-2.16.0", true),
            ("confluent-kafka-go", "2.12.0-librdkafka-2.12.0", true),
            ("apache-kafka-java", "4.4.0", false),
        ] {
            let software = ClientSoftware { name: Arc::from(name), version: Arc::from(version) };
            assert_eq!(software.is_librdkafka(), is_librdkafka, "{name}");
        }
    }

    #[test]
    fn counts_while_they_are_connected_and_only_so_many_apart() {
        let counts = Arc::new(SoftwareCounts::default());
        let listener: Arc<str> = Arc::from("PLAINTEXT");
        let (one, two) = (counts.count(&software("a"), &listener), counts.count(&software("a"), &listener));
        assert_eq!(counts.counts.lock().values().copied().collect::<Vec<_>>(), [2]);
        drop(one);
        let many: Vec<_> = (0..2 * MAX_COUNTED).map(|n| counts.count(&software(&format!("c{n}")), &listener)).collect();
        assert_eq!(counts.counts.lock().len(), MAX_COUNTED + 1);
        assert_eq!(counts.counts.lock().values().sum::<usize>(), 2 * MAX_COUNTED + 1);
        drop((two, many));
        assert!(counts.counts.lock().is_empty());
    }
}
