//! To which topics a connection writes, and how fast. Times are in milliseconds since the connection has opened.

use std::sync::Arc;

/// A rate is that of the present period and the one before.
const PERIOD_MS: u64 = 10_000;
/// Further topics are counted when one of these has become idle.
const MAX_TOPICS: usize = 32;

#[derive(Clone, Debug, PartialEq)]
pub struct WriteRate {
    pub topic: Arc<str>,
    pub records_per_second: f64,
    pub bytes_per_second: f64,
    pub idle_ms: u64,
}

#[derive(Clone, Debug)]
struct Written {
    topic: Arc<str>,
    last_ms: u64,
    /// Records and bytes in the period of `last_ms`.
    present: (u64, u64),
    before: (u64, u64),
}

impl Written {
    fn advance(&mut self, now_ms: u64) {
        match (now_ms / PERIOD_MS).saturating_sub(self.last_ms / PERIOD_MS) {
            0 => {}
            1 => self.before = std::mem::take(&mut self.present),
            _ => (self.before, self.present) = Default::default(),
        }
        self.last_ms = now_ms;
    }
}

#[derive(Debug, Default)]
pub struct Writes(Vec<Written>);

impl Writes {
    pub fn add(&mut self, topic: &Arc<str>, records: u64, bytes: u64, now_ms: u64) {
        if let Some(known) = self.0.iter_mut().find(|one| Arc::ptr_eq(&one.topic, topic) || one.topic == *topic) {
            known.advance(now_ms);
            known.present = (known.present.0 + records, known.present.1 + bytes);
            return;
        }
        let new = || Written { topic: Arc::clone(topic), last_ms: now_ms, present: (records, bytes), before: (0, 0) };
        if self.0.len() < MAX_TOPICS {
            self.0.reserve_exact(1);
            self.0.push(new());
        } else if let Some(idle) = self.0.iter_mut().find(|one| one.last_ms + 2 * PERIOD_MS < now_ms) {
            *idle = new();
        }
    }

    pub fn rates(&self, now_ms: u64) -> Vec<WriteRate> {
        let seconds = now_ms.clamp(1000, PERIOD_MS + now_ms % PERIOD_MS) as f64 / 1000.0;
        let rate = |mut one: Written| {
            let idle_ms = now_ms.saturating_sub(one.last_ms);
            one.advance(now_ms);
            WriteRate {
                topic: one.topic,
                records_per_second: (one.before.0 + one.present.0) as f64 / seconds,
                bytes_per_second: (one.before.1 + one.present.1) as f64 / seconds,
                idle_ms,
            }
        };
        self.0.iter().cloned().map(rate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_follows_the_writes_and_ends_with_them() {
        let (mut writes, topic) = (Writes::default(), Arc::from("a"));
        (0..35).for_each(|second| writes.add(&topic, 7, 700, second * 1000));
        let expected = WriteRate { topic, records_per_second: 7.0, bytes_per_second: 700.0, idle_ms: 1000 };
        assert_eq!(writes.rates(35_000), [expected]);
        assert_eq!(writes.rates(50_000)[0].records_per_second, 0.0);
    }

    #[test]
    fn only_an_idle_topic_makes_room() {
        let mut writes = Writes::default();
        (0..100).for_each(|index| writes.add(&index.to_string().into(), 1, 1, 0));
        writes.add(&"late".into(), 1, 1, 30_000);
        let rates = writes.rates(30_000);
        assert_eq!((rates.len(), &*rates[0].topic, &*rates[1].topic), (MAX_TOPICS, "late", "1"));
    }
}
