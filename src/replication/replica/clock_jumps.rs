//! Retention counts only the time that this broker has seen pass. Otherwise a clock that jumps a week ahead would delete
//! all records at once, and so would the restore of a backup that is a week old.
//!
//! ```text
//!   wall clock   ----+--------+ . . . jump . . . +--------------+---->
//!                    |<- 2 h->|                  |<---- 5 h --->| now
//!                    a record with this timestamp is 7 hours old
//! ```
//!
//! So a jump lengthens each retention until the broker has run for that retention. A lowered retention works at once.
//! Records take more space than without the jump only if the clock had jumped back before.
//!
//! A broker that was stopped or has a new disk asks the others for the jumps that it has missed (`confirmed_time.rs`).

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use crate::types::BrokerId;

/// Has the last [`RetentionTime`], in the folder `history`.
pub const NOTE_FILE: &str = "clock.json";

pub const HOUR_MS: i64 = 3_600_000;

/// A restart takes less, and a wrong time zone moves the clock further.
const LEAST_JUMP_MS: i64 = HOUR_MS * 5 / 6;

/// A broker that stays away must not let the disks of the others fill.
const ANSWERS_WITHIN: Duration = Duration::from_secs(300);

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

    /// Each broker notices a jump at its own next check.
    fn is_same(self, other: Self) -> bool {
        let apart_ms = self.from_ms.abs_diff(other.from_ms).max(self.to_ms.abs_diff(other.to_ms));
        apart_ms < LEAST_JUMP_MS.unsigned_abs()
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
    /// How far the clock has jumped ahead while the broker saw the last `period_ms` pass. An earlier jump back does not
    /// lessen that, because the records in between have the timestamps of a clock that was behind.
    pub fn jumped_ms(&self, period_ms: i64) -> i64 {
        let mut seen_ms = 0_i64;
        let mut jumped_ms = 0_i64;
        let mut most_ms = 0;
        let mut until_ms = self.now_ms;
        for jump in self.jumps.iter().rev() {
            seen_ms = seen_ms.saturating_add(until_ms.saturating_sub(jump.to_ms).max(0));
            if seen_ms >= period_ms {
                break;
            }
            jumped_ms = jumped_ms.saturating_add(jump.size_ms());
            most_ms = jumped_ms.max(most_ms);
            until_ms = jump.from_ms;
        }
        most_ms
    }

    /// The time to compare with a timestamp that expires after `period_ms`.
    pub fn now_for_ms(&self, period_ms: i64) -> i64 {
        self.now_ms.saturating_sub(self.jumped_ms(period_ms))
    }

    /// Earlier timestamps have expired.
    pub fn expired_before_ms(&self, period_ms: i64) -> i64 {
        self.now_for_ms(period_ms).saturating_sub(period_ms)
    }

    /// The jumps that follow those of another broker. They never shorten its retention.
    fn jumps_after(&self, known: &[Jump]) -> &[Jump] {
        let last_common = known.iter().rev().find_map(|own| self.jumps.iter().rposition(|jump| jump.is_same(*own)));
        let mut missed = self.jumps.get(last_common.map_or(0, |index| index + 1)..).unwrap_or_default();

        let is_earlier =
            |jump: &Jump| known.last().is_some_and(|last| jump.from_ms < last.to_ms.saturating_sub(LEAST_JUMP_MS));
        while let [first, rest @ ..] = missed
            && is_earlier(first)
        {
            missed = rest;
        }

        // That broker's own start shows it a clock that has gone back.
        let total_ms = |jumps: &[Jump]| jumps.iter().map(|jump| jump.size_ms()).fold(0, i64::saturating_add);
        while let [_, rest @ ..] = missed
            && total_ms(missed) <= -LEAST_JUMP_MS
        {
            missed = rest;
        }
        missed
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
    /// The brokers that have told this process their jumps.
    heard: Mutex<BTreeSet<BrokerId>>,
    has_counted_long_stop: AtomicBool,
    waits_since: OnceLock<Instant>,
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

    /// As [`RetentionTime::now_for_ms`], for callers that cannot wait for other nodes. It goes on from [`Self::last`] by the
    /// monotonic clock, so a jump that nobody has noticed yet does not count either.
    pub fn now_for_ms(&self, wall_ms: i64, period_ms: i64) -> i64 {
        match &*self.state.lock() {
            State::TrustsClock => wall_ms,
            State::Starting(_) => 0,
            State::Running(last, seen_at) => {
                let now_ms = last.now_ms.saturating_add(elapsed_ms(*seen_at));
                RetentionTime { now_ms, ..last.clone() }.now_for_ms(period_ms).min(wall_ms)
            }
        }
    }

    /// Whether this broker watches its clock, and has not heard that one's jumps yet.
    pub(super) fn must_ask(&self, broker: BrokerId) -> bool {
        !matches!(*self.state.lock(), State::TrustsClock) && !self.heard.lock().contains(&broker)
    }

    /// Whether retention must wait, although the active brokers were asked. After a long stop, any of the `others` may
    /// be the only one that has seen a jump.
    pub(super) fn awaits_answers(&self, has_asked: bool, mut others: impl Iterator<Item = BrokerId>) -> bool {
        let heard = self.heard.lock();
        let lacks_answer = match self.has_counted_long_stop.load(Ordering::Acquire) {
            true => others.any(|broker| !heard.contains(&broker)),
            false => has_asked && heard.is_empty(),
        };
        lacks_answer && self.waits_since.get_or_init(Instant::now).elapsed() < ANSWERS_WITHIN
    }

    /// Takes over the jumps that another broker has seen after this one's last. Call it after [`Self::observe`].
    pub(super) fn hear(&self, broker: BrokerId, told: &RetentionTime) {
        let State::Running(own, _) = &mut *self.state.lock() else { return };
        let missed = told.jumps_after(&own.jumps);
        if !missed.is_empty() {
            own.jumps.extend(missed);
            self.has_news.notify_one();
        }
        self.heard.lock().insert(broker);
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
            State::Starting(Some(last)) if source == Source::SeveralClocks => {
                self.has_counted_long_stop
                    .store(now_ms.saturating_sub(last.now_ms) >= LEAST_JUMP_MS, Ordering::Release);
                (last.jumps, last.now_ms.max(now_ms))
            }
            State::Starting(Some(last)) => (last.jumps, last.now_ms),
            State::Running(last, seen_at) => (last.jumps, last.now_ms.saturating_add(elapsed_ms(seen_at))),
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

fn elapsed_ms(since: Instant) -> i64 {
    i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX)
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
    async fn records_from_a_clock_that_was_behind_get_their_whole_retention() {
        let mut broker = Broker::new();
        broker.jump(-100 * DAY_MS);
        broker.run(DAY_MS).await;
        broker.jump(100 * DAY_MS);
        assert_eq!(broker.expired_before(7), -106);

        broker.run(7 * DAY_MS).await;
        assert_eq!(broker.expired_before(7), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_ahead_leaves_no_delay() {
        let mut broker = Broker::new();
        broker.jump(100 * DAY_MS);
        broker.run(DAY_MS).await;
        broker.jump(-100 * DAY_MS);
        assert_eq!(broker.expired_before(7), -6);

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
    async fn a_broker_takes_over_each_missed_jump_once() {
        let mut witness = Broker::new();
        witness.jump(10 * DAY_MS);
        let stopped = witness.restart(20 * DAY_MS, Source::SeveralClocks);
        witness.jump(20 * DAY_MS);

        let new = Broker::start(None, witness.wall_ms, Source::SeveralClocks);
        for broker in [stopped, new] {
            for id in [1, 2] {
                broker.jumps.hear(id, &witness.jumps.last().unwrap());
                assert_eq!(broker.expired_before(7), -7);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_jump_back_is_not_taken_for_a_missed_one() {
        let mut broker = Broker::new();
        broker.jump(30 * DAY_MS);
        broker.jump(-30 * DAY_MS);
        let outdated = broker.jumps.last().unwrap();

        for mut broker in [broker, Broker::new()] {
            broker.jump(8 * DAY_MS);
            broker.jumps.hear(1, &outdated);
            assert_eq!(broker.expired_before(7), -7);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_has_missed_any_jumps_deletes_no_more_than_one_that_has_seen_them() {
        for sizes_days in [&[-30, 8][..], &[8, -8, 8], &[30, -30, 8], &[-8, 8], &[8, 8, -3], &[30, -30, 8, -8, 8]] {
            for seen in 0..sizes_days.len() {
                let mut witness = Broker::new();
                sizes_days[..seen].iter().for_each(|days| witness.jump(days * DAY_MS));
                let noted = witness.jumps.last();
                sizes_days[seen..].iter().for_each(|days| witness.jump(days * DAY_MS));

                for noted in [noted, None] {
                    let broker = Broker::start(noted, witness.wall_ms, Source::SeveralClocks);
                    broker.jumps.hear(1, &witness.jumps.last().unwrap());
                    assert!(broker.expired_before(7) <= witness.expired_before(7), "{seen} of {sizes_days:?}");
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_stop_waits_for_brokers_that_are_down_and_not_for_ever() {
        let waits = |broker: &Broker| broker.jumps.awaits_answers(false, [1, 2].into_iter());
        assert!(!waits(&Broker::new().restart(HOUR_MS / 2, Source::SeveralClocks)));

        let broker = Broker::new().restart(8 * DAY_MS, Source::SeveralClocks);
        broker.jumps.hear(1, &RetentionTime::default());
        assert!(waits(&broker));
        tokio::time::advance(ANSWERS_WITHIN).await;
        assert!(!waits(&broker));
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
