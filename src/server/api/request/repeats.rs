//! Kafka answers a name as often as a request repeats it. With large answers, a short request could fill the memory.

use std::collections::HashMap;
use std::hash::Hash;

/// Clients repeat a name only by mistake.
const MOST_ANSWERS: usize = 8;

pub struct Counter<K>(HashMap<K, usize>);

impl<K> Default for Counter<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Hash + Eq> Counter<K> {
    /// Counts the key. Returns false if it has come too often already.
    pub fn admits(&mut self, key: K) -> bool {
        let count = self.0.entry(key).or_default();
        *count += 1;
        *count <= MOST_ANSWERS
    }
}

/// Leaves out the entries whose key has come too often already.
pub fn limit<T, K: Hash + Eq>(mut entries: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut counter = Counter::default();
    entries.retain(|entry| counter.admits(key(entry)));
    entries
}
