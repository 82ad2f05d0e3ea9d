//! Kafka answers a name as often as a request repeats it. With large answers, a short request could fill the memory.

use std::collections::HashMap;
use std::hash::Hash;

/// Clients repeat a name only by mistake.
const MOST_ANSWERS: usize = 8;

/// Leaves out the entries whose key has come too often already.
pub fn limit<T, K: Hash + Eq>(mut entries: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut counts = HashMap::new();
    entries.retain(|entry| *counts.entry(key(entry)).and_modify(|count| *count += 1).or_insert(1) <= MOST_ANSWERS);
    entries
}
