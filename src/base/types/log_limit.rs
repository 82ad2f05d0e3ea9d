//! Limits log lines that clients can cause. The same line appears only once in ten minutes, and all lines together have
//! a maximum rate.

use ahash::RandomState;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Maximum number of lines in [`PERIOD`], for all clients together.
const LINES_PER_PERIOD: u32 = 20;
const PERIOD: Duration = Duration::from_secs(10);
/// How long the same line is not repeated.
const SAME_AGAIN: Duration = Duration::from_secs(600);
/// How many lines are remembered. When full, the old ones are removed first, then all.
const MOST_REMEMBERED: usize = 4096;

#[derive(Debug, Default)]
pub struct LogLimit {
    keys: LazyLock<RandomState>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    began: Option<Instant>,
    lines: u32,
    /// Key: a hash of the client and the reason. Value: when the line was last written, and how often it was suppressed
    /// since then.
    logged: HashMap<u64, (Instant, u64)>,
}

impl LogLimit {
    /// Returns `Some` if a line about `who_and_why` may be written, with the number of suppressed lines since the last
    /// one.
    pub fn pass(&self, who_and_why: &impl Hash) -> Option<u64> {
        self.pass_at(self.keys.hash_one(who_and_why), Instant::now())
    }

    fn pass_at(&self, key: u64, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if let Some((logged, suppressed)) = state.logged.get_mut(&key)
            && now.saturating_duration_since(*logged) < SAME_AGAIN
        {
            *suppressed += 1;
            return None;
        }
        if state.began.is_none_or(|began| now.saturating_duration_since(began) > PERIOD) {
            state.began = Some(now);
            state.lines = 0;
        }
        if state.lines >= LINES_PER_PERIOD {
            return None;
        }
        state.lines += 1;
        if state.logged.len() >= MOST_REMEMBERED {
            state.logged.retain(|_, (logged, _)| now.saturating_duration_since(*logged) < SAME_AGAIN);
            if state.logged.len() >= MOST_REMEMBERED {
                state.logged.clear();
            }
        }
        Some(state.logged.insert(key, (now, 0)).map_or(0, |(_, suppressed)| suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_lines_are_suppressed_and_counted() {
        let (limit, now) = (LogLimit::default(), Instant::now());
        assert_eq!(limit.pass_at(1, now), Some(0));
        assert_eq!(limit.pass_at(1, now), None);
        assert_eq!(limit.pass_at(1, now + SAME_AGAIN / 2), None);
        assert_eq!(limit.pass_at(2, now), Some(0));
        assert_eq!(limit.pass_at(1, now + SAME_AGAIN), Some(2));
        assert_eq!((limit.pass(&("10.0.0.1", "why")), limit.pass(&("10.0.0.1", "why"))), (Some(0), None));
    }

    #[test]
    fn many_peers_do_not_fill_the_log_nor_memory() {
        let (limit, mut now) = (LogLimit::default(), Instant::now());
        let passed = (0..1000).filter(|key| limit.pass_at(*key, now).is_some()).count();
        assert_eq!(passed, LINES_PER_PERIOD as usize);
        for key in 1000..1000 + 3 * MOST_REMEMBERED as u64 {
            now += PERIOD + Duration::from_millis(1);
            assert!(limit.pass_at(key, now).is_some());
        }
        assert!(limit.state.lock().logged.len() <= MOST_REMEMBERED);
    }
}
