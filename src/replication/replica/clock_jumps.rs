//! Retention counts only the time that this broker has seen pass. Otherwise a clock that jumps a week ahead would delete
//! all records at once, and so would the restore of a backup that is a week old.
//!
//! ```text
//!   wall clock   ----+--------+ . . . jump . . . +--------------+---->
//!                    |<- 2 h->|                  |<---- 5 h --->| now
//!                    a record with this timestamp is 7 hours old
//! ```
//!
//! So a jump lengthens each retention until the broker has run for that retention. Records then take no more space than
//! without the jump, and a lowered retention works at once.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

/// Has the last [`RetentionTime`], in the folder `history`.
pub const NOTE_FILE: &str = "clock.json";

pub const HOUR_MS: i64 = 3_600_000;

/// A restart takes less, and a wrong time zone moves the clock further.
const LEAST_JUMP_MS: i64 = HOUR_MS * 5 / 6;

/// Enough for three years of nightly stops.
const MOST_JUMPS: usize = 1000;

/// What the wall clock showed before and after it jumped, in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    from_ms: i64,
    to_ms: i64,
}

impl Jump {
    fn size_ms(self) -> i64 {
        self.to_ms.saturating_sub(self.from_ms)
    }
}

/// A time of the wall clock, with the jumps that led to it. The default is the year 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionTime {
    pub now_ms: i64,
    /// The oldest first.
    jumps: Vec<Jump>,
}

impl RetentionTime {
    /// How far the clock has jumped ahead while the broker saw the last `period_ms` pass.
    pub fn jumped_ms(&self, period_ms: i64) -> i64 {
        let mut seen_ms = 0_i64;
        let mut jumped_ms = 0_i64;
        let mut until_ms = self.now_ms;
        for jump in self.jumps.iter().rev() {
            seen_ms = seen_ms.saturating_add(until_ms.saturating_sub(jump.to_ms).max(0));
            if seen_ms >= period_ms {
                break;
            }
            jumped_ms = jumped_ms.saturating_add(jump.size_ms());
            until_ms = jump.from_ms;
        }
        jumped_ms.max(0)
    }

    /// The time to compare with a timestamp that expires after `period_ms`.
    pub fn now_for_ms(&self, period_ms: i64) -> i64 {
        self.now_ms.saturating_sub(self.jumped_ms(period_ms))
    }

    /// Earlier timestamps have expired.
    pub fn expired_before_ms(&self, period_ms: i64) -> i64 {
        self.now_for_ms(period_ms).saturating_sub(period_ms)
    }
}

/// Whose clocks show a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    OwnClock,
    SeveralClocks,
}

#[derive(Default)]
enum State {
    #[default]
    TrustsClock,
    /// With the time that the last process has noted, if any.
    Starting(Option<RetentionTime>),
    Running(RetentionTime, Instant),
}

/// Compares the wall clock with the monotonic one. It does nothing until [`Self::watch`] is called.
#[derive(Default)]
pub struct ClockJumps {
    state: Mutex<State>,
    has_news: Notify,
}

impl ClockJumps {
    pub fn watch(&self, noted: Option<RetentionTime>) {
        *self.state.lock() = State::Starting(noted);
    }

    /// The time that retention has last asked for.
    pub fn last(&self) -> Option<RetentionTime> {
        match &*self.state.lock() {
            State::Running(time, _) => Some(time.clone()),
            State::TrustsClock | State::Starting(_) => None,
        }
    }

    /// Returns when [`Self::last`] has its first value, or a new jump.
    pub async fn next_news(&self) {
        self.has_news.notified().await;
    }

    pub(super) fn observe(&self, now_ms: i64, source: Source) -> RetentionTime {
        let mut state = self.state.lock();
        let is_first = matches!(*state, State::Starting(_));
        let (mut jumps, expected_ms) = match std::mem::take(&mut *state) {
            State::TrustsClock => return RetentionTime { now_ms, jumps: Vec::new() },
            State::Starting(None) => (Vec::new(), now_ms),
            // Other brokers may have taken records meanwhile, which must expire in time.
            State::Starting(Some(last)) if source == Source::SeveralClocks => (last.jumps, last.now_ms.max(now_ms)),
            State::Starting(Some(last)) => (last.jumps, last.now_ms),
            State::Running(last, seen_at) => {
                let elapsed_ms = i64::try_from(seen_at.elapsed().as_millis()).unwrap_or(i64::MAX);
                (last.jumps, last.now_ms.saturating_add(elapsed_ms))
            }
        };

        let jump = Jump { from_ms: expected_ms, to_ms: now_ms };
        let has_jumped = jump.size_ms().saturating_abs() >= LEAST_JUMP_MS;
        if has_jumped {
            jumps.push(jump);
            jumps.drain(..jumps.len().saturating_sub(MOST_JUMPS));
        }
        if has_jumped && jump.size_ms() > 0 {
            warn!("{}. {ADVICE}", sentence(jump.size_ms()));
        }

        let time = RetentionTime { now_ms, jumps };
        *state = State::Running(time.clone(), Instant::now());
        if is_first || has_jumped {
            self.has_news.notify_one();
        }
        time
    }
}

pub const ADVICE: &str =
    "If the clock is wrong, set it right. To delete expired records now, restart with ottla.retention.trust.clock=true";

pub fn sentence(jumped_ms: i64) -> String {
    format!(
        "the clock has jumped {} h ahead, or the broker did not run for that long. Retention does not count this time",
        jumped_ms.saturating_add(HOUR_MS / 2) / HOUR_MS
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const DAY_MS: i64 = 24 * HOUR_MS;
    const START_MS: i64 = 20_000 * DAY_MS;

    struct Broker {
        jumps: ClockJumps,
        wall_ms: i64,
    }

    impl Broker {
        fn start(noted: Option<RetentionTime>, wall_ms: i64, source: Source) -> Self {
            let jumps = ClockJumps::default();
            jumps.watch(noted);
            jumps.observe(wall_ms, source);
            Self { jumps, wall_ms }
        }

        fn new() -> Self {
            Self::start(None, START_MS, Source::OwnClock)
        }

        fn restart(&self, after_ms: i64, source: Source) -> Self {
            Self::start(self.jumps.last(), self.wall_ms + after_ms, source)
        }

        fn jump(&mut self, by_ms: i64) {
            self.wall_ms += by_ms;
            self.jumps.observe(self.wall_ms, Source::SeveralClocks);
        }

        async fn run(&mut self, for_ms: i64) {
            tokio::time::advance(Duration::from_millis(for_ms.unsigned_abs())).await;
            self.jump(for_ms);
        }

        /// In days since the first start.
        fn expired_before(&self, retention_days: i64) -> i64 {
            (self.jumps.last().unwrap().expired_before_ms(retention_days * DAY_MS) - START_MS) / DAY_MS
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_counts_only_when_the_broker_has_run_for_the_retention() {
        let mut broker = Broker::new();
        broker.run(10 * DAY_MS).await;
        broker.jump(100 * DAY_MS);
        assert_eq!([7, 1, 0].map(|days| broker.expired_before(days)), [3, 9, 110]);

        broker.run(2 * DAY_MS).await;
        assert_eq!([7, 1].map(|days| broker.expired_before(days)), [5, 111]);

        broker.run(5 * DAY_MS).await;
        assert_eq!(broker.expired_before(7), 110);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_right_leaves_no_delay() {
        for error_ms in [100 * DAY_MS, -100 * DAY_MS] {
            let mut broker = Broker::new();
            broker.jump(error_ms);
            broker.run(DAY_MS).await;
            broker.jump(-error_ms);
            assert_eq!(broker.expired_before(7), -6);
        }

        let mut broker = Broker::new();
        broker.jump(100 * DAY_MS);
        let mut broker = broker.restart(-100 * DAY_MS, Source::SeveralClocks);
        broker.run(DAY_MS).await;
        assert_eq!(broker.expired_before(7), -6);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_counts_only_if_other_clocks_confirm_it() {
        let broker = Broker::new();
        assert_eq!(broker.restart(30 * DAY_MS, Source::SeveralClocks).expired_before(7), 23);

        let alone = broker.restart(30 * DAY_MS, Source::OwnClock);
        assert_eq!(alone.expired_before(7), -7);
        assert_eq!(alone.restart(0, Source::SeveralClocks).expired_before(7), -7, "the jump outlasts a restart");
        assert_eq!(broker.restart(HOUR_MS / 2, Source::OwnClock).jumps.last().unwrap().jumped_ms(DAY_MS), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn regular_stops_do_not_add_up_for_ever() {
        let mut broker = Broker::new();
        for _ in 0..20 {
            broker.run(5 * DAY_MS).await;
            broker = broker.restart(2 * DAY_MS, Source::OwnClock);
        }
        assert_eq!(broker.expired_before(7), 20 * 7 - 7 - 2 * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_retention_does_not_overflow() {
        let broker = Broker::start(Some(RetentionTime::default()), START_MS, Source::OwnClock);
        assert_eq!(broker.jumps.last().unwrap().expired_before_ms(i64::MAX), -i64::MAX);
    }
}
