//! Many timers in one ordered map per shard. The shard only sleeps until the earliest deadline.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

/// Setting a key again replaces its deadline. A later deadline costs one lookup only, because most timers are put off
/// again and again and never fire.
#[derive(Debug)]
pub struct Timers<K> {
    /// When to look at a timer: at its deadline, or at an earlier one that it had before.
    looks: BTreeMap<(Instant, u64), K>,
    by_key: HashMap<K, Timer>,
    /// Keeps timers with the same deadline in the order in which they were set.
    next_sequence: u64,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    set_at: Instant,
    deadline: Instant,
    /// Its key in `looks`.
    look: (Instant, u64),
}

impl<K> Default for Timers<K> {
    fn default() -> Self {
        Self { looks: BTreeMap::new(), by_key: HashMap::new(), next_sequence: 0 }
    }
}

impl<K: Clone + Eq + Hash> Timers<K> {
    pub fn set(&mut self, key: K, now: Instant, after: Duration) {
        let deadline = now + after;
        match self.by_key.get_mut(&key) {
            Some(timer) if timer.look.0 < deadline => {
                (timer.set_at, timer.deadline) = (now, deadline);
                return;
            }
            Some(timer) => {
                self.looks.remove(&timer.look);
            }
            None => {}
        }
        self.look_at(key, now, deadline);
    }

    fn look_at(&mut self, key: K, set_at: Instant, deadline: Instant) {
        let look = (deadline, self.next_sequence);
        self.next_sequence += 1;
        self.by_key.insert(key.clone(), Timer { set_at, deadline, look });
        self.looks.insert(look, key);
    }

    pub fn cancel(&mut self, key: &K) {
        if let Some(timer) = self.by_key.remove(key) {
            self.looks.remove(&timer.look);
        }
    }

    pub fn is_set(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    /// Puts off all timers by this time.
    pub fn put_off(&mut self, by: Duration) {
        for timer in self.by_key.values_mut() {
            timer.set_at += by;
            timer.deadline += by;
            timer.look.0 += by;
        }
        let looks = std::mem::take(&mut self.looks);
        self.looks = looks.into_iter().map(|((when, sequence), key)| ((when + by, sequence), key)).collect();
    }

    /// When the timer was set last, and when it is due.
    pub fn times(&self, key: &K) -> Option<(Instant, Instant)> {
        self.by_key.get(key).map(|timer| (timer.set_at, timer.deadline))
    }

    /// When to call [`Self::pop_due`] next. Possibly no timer is due then.
    pub fn next_look(&self) -> Option<Instant> {
        self.looks.first_key_value().map(|((when, _), _)| *when)
    }

    /// Removes and returns the earliest timer if it is due.
    pub fn pop_due(&mut self, now: Instant) -> Option<K> {
        while self.next_look().is_some_and(|look| look <= now) {
            let ((when, _), key) = self.looks.pop_first()?;
            match self.by_key.remove(&key) {
                Some(timer) if timer.deadline > when => self.look_at(key, timer.set_at, timer.deadline),
                _ => return Some(key),
            }
        }
        None
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_can_be_put_off() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::default();
        timers.set("moved", start, Duration::from_millis(5));
        timers.set("moved", start, Duration::from_millis(20));
        timers.set("first", start, Duration::from_millis(10));
        timers.put_off(Duration::from_millis(100));
        timers.set("new", start, Duration::from_millis(115));
        assert_eq!(timers.pop_due(at(109)), None);
        let fired: Vec<_> = std::iter::from_fn(|| timers.pop_due(at(120))).collect();
        assert_eq!(fired, ["first", "new", "moved"]);
        assert!(timers.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn fires_in_order_and_once() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut timers = Timers::default();
        timers.set("late", start, Duration::from_millis(30));
        timers.set("moved", start, Duration::from_millis(10));
        timers.set("same a", start, Duration::from_millis(20));
        timers.set("same b", start, Duration::from_millis(20));
        timers.set("cancelled", start, Duration::from_millis(5));
        timers.cancel(&"cancelled");
        timers.set("moved", start, Duration::from_millis(25));
        assert_eq!(timers.times(&"moved"), Some((start, at(25))));
        assert!(timers.next_look() <= Some(at(20)), "never too late");
        assert_eq!(timers.pop_due(at(19)), None);
        assert_eq!(timers.pop_due(at(26)), Some("same a"));
        assert_eq!(timers.pop_due(at(26)), Some("same b"));
        assert_eq!(timers.pop_due(at(26)), Some("moved"));
        assert_eq!(timers.pop_due(at(26)), None);
        assert_eq!(timers.len(), 1);
        assert_eq!(timers.pop_due(at(30)), Some("late"));
        assert!(timers.is_empty());
        assert_eq!(timers.next_look(), None);
    }
}
