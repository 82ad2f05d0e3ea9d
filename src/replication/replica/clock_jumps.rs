//! Retention counts only the time that a broker of the cluster has seen pass. Otherwise a clock that jumps a week ahead
//! would delete all records at once, and so would the restore of backups that are a week old.
//!
//! ```text
//!   wall clock   ----+--------+ . . . jump . . . +--------------+---->
//!                    |<- 2 h->|                  |<---- 5 h --->| now
//!                    a record with this timestamp is 7 hours old
//! ```
//!
//! So a jump lengthens each retention until the cluster has run for that retention. A lowered retention works at once.
//! Records take more space than without the jump only if the clock had jumped back before.
//!
//! A broker's own long stop is a jump, until another broker tells it that this time has passed (`confirmed_time.rs`).

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

use crate::types::BrokerId;

/// Has the last [`RetentionTime`], in the folder `history`.
pub const NOTE_FILE: &str = "clock.json";

const HOUR_MS: i64 = 3_600_000;

/// A restart takes less, and a wrong time zone moves the clock further.
const LEAST_JUMP_MS: i64 = HOUR_MS * 5 / 6;

/// Enough for three years of nightly stops.
const MOST_JUMPS: usize = 1000;

/// A broker that is just starting answers sooner.
const WARN_OF_SILENCE_AFTER: Duration = Duration::from_secs(60);

/// The last moment before the wall clock jumped, in either direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Jump {
    from_ms: i64,
    /// [`RetentionTime::seen_ms`] at that moment.
    seen_ms: i64,
}

impl Jump {
    /// How far the wall clock was ahead of the time that brokers had seen. Only a jump changes that distance.
    fn clock_lead_ms(self) -> i64 {
        self.from_ms.saturating_sub(self.seen_ms)
    }
}

/// A time of the wall clock, with the jumps that led to it. The default is the year 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionTime {
    pub now_ms: i64,
    /// How much time the cluster's brokers have seen pass. Jumps do not count. Brokers take over the highest value.
    seen_ms: i64,
    /// The newest first.
    jumps: Vec<Jump>,
}

impl RetentionTime {
    /// How far the clock has jumped ahead while the last `period_ms` passed. An earlier jump back does not lessen that,
    /// because the records in between have the timestamps of a clock that was behind.
    pub fn jumped_ms(&self, period_ms: i64) -> i64 {
        let recent = self.jumps.iter().filter(|jump| self.seen_ms.saturating_sub(jump.seen_ms) < period_ms);
        recent.map(|jump| self.jumped_since_ms(*jump)).fold(0, i64::max)
    }

    /// The time to compare with a timestamp that expires after `period_ms`.
    pub fn now_for_ms(&self, period_ms: i64) -> i64 {
        self.now_ms.saturating_sub(self.jumped_ms(period_ms))
    }

    /// Earlier timestamps have expired.
    pub fn expired_before_ms(&self, period_ms: i64) -> i64 {
        self.now_for_ms(period_ms).saturating_sub(period_ms)
    }

    /// Describes the jumps of the last hour, if the clock is ahead by them.
    pub fn recent_jump(&self) -> Option<String> {
        sentence(self.jumped_ms(HOUR_MS))
    }

    fn jumped_since_ms(&self, jump: Jump) -> i64 {
        self.now_ms.saturating_sub(self.seen_ms).saturating_sub(jump.clock_lead_ms())
    }

    fn advance(&mut self, by_ms: i64) {
        self.now_ms = self.now_ms.saturating_add(by_ms);
        self.seen_ms = self.seen_ms.saturating_add(by_ms);
    }

    /// Moves on to `now_ms`, after `elapsed_ms` of the monotonic clock. Returns the jump, if that is one.
    fn step_to(&mut self, now_ms: i64, elapsed_ms: i64) -> Option<Jump> {
        self.advance(elapsed_ms);
        let step_ms = now_ms.saturating_sub(self.now_ms);
        if step_ms.saturating_abs() < LEAST_JUMP_MS {
            self.advance(step_ms);
            return None;
        }

        let jump = Jump { from_ms: self.now_ms, seen_ms: self.seen_ms };
        self.add_jumps(&[jump]);
        self.now_ms = now_ms;
        Some(jump)
    }

    /// Neither the order nor a repetition changes the result.
    fn merge(&mut self, other: &Self) {
        self.seen_ms = self.seen_ms.max(other.seen_ms);
        self.add_jumps(&other.jumps);
    }

    fn add_jumps(&mut self, jumps: &[Jump]) {
        self.jumps.extend(jumps);
        self.jumps.sort_unstable_by_key(|jump| (Reverse(jump.seen_ms), jump.from_ms));
        // An older jump matters only if the clock was further behind than before any later one.
        self.jumps.dedup_by(|older, newer| older.clock_lead_ms() >= newer.clock_lead_ms());
        self.jumps.truncate(MOST_JUMPS);
    }
}

#[derive(Default)]
enum State {
    #[default]
    TrustsClock,
    /// With the time that the last process has noted, if any.
    Starting(Option<RetentionTime>),
    Running(Running),
}

struct Running {
    time: RetentionTime,
    observed_at: Instant,
    started_at: Instant,
    /// The brokers that have answered since the start, or since the last jump.
    heard: BTreeSet<BrokerId>,
    /// Whether those were all active brokers at the last check.
    has_heard_all: bool,
    has_warned_of_silence: bool,
    /// The log tells of it when the other brokers have answered, because it may be a stop that they have seen pass.
    unreported: Option<Jump>,
}

impl Running {
    fn new(time: RetentionTime) -> Self {
        Self {
            time,
            observed_at: Instant::now(),
            started_at: Instant::now(),
            heard: BTreeSet::new(),
            has_heard_all: false,
            has_warned_of_silence: false,
            unreported: None,
        }
    }

    /// A broker that has not answered may know of any jump before this process started.
    fn time_for_retention(&self) -> RetentionTime {
        let mut time = self.time.clone();
        if !self.has_heard_all {
            let running_ms = millis(self.observed_at.duration_since(self.started_at));
            // The longest one possible: from the year 1970.
            time.add_jumps(&[Jump { from_ms: 0, seen_ms: time.seen_ms.saturating_sub(running_ms) }]);
        }
        time
    }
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

    /// The time that was last observed.
    pub fn last(&self) -> Option<RetentionTime> {
        match &*self.state.lock() {
            State::Running(running) => Some(running.time.clone()),
            State::TrustsClock | State::Starting(_) => None,
        }
    }

    /// As [`RetentionTime::now_for_ms`], for callers that cannot wait for other nodes. It goes on from [`Self::last`] by the
    /// monotonic clock, so a jump that nobody has noticed yet does not count either.
    pub fn now_for_ms(&self, wall_ms: i64, period_ms: i64) -> i64 {
        match &*self.state.lock() {
            State::TrustsClock => wall_ms,
            State::Starting(_) => 0,
            State::Running(running) => {
                let mut time = running.time_for_retention();
                time.advance(millis(running.observed_at.elapsed()));
                time.now_for_ms(period_ms).min(wall_ms)
            }
        }
    }

    /// Returns when [`Self::last`] has its first value, a new jump, or what another broker has told.
    pub async fn next_news(&self) {
        self.has_news.notified().await;
    }

    pub(super) fn observe(&self, now_ms: i64) -> RetentionTime {
        let first_time = RetentionTime { now_ms, ..RetentionTime::default() };
        let mut state = self.state.lock();
        if let State::Starting(noted) = &mut *state {
            *state = State::Running(Running::new(noted.take().unwrap_or_else(|| first_time.clone())));
            self.has_news.notify_one();
        }
        let State::Running(running) = &mut *state else { return first_time };

        let before = std::mem::replace(&mut running.observed_at, Instant::now());
        if let Some(jump) = running.time.step_to(now_ms, millis(running.observed_at.duration_since(before))) {
            running.unreported = Some(jump);
            // If only this machine was suspended, the others have seen that time pass.
            running.heard.clear();
            self.has_news.notify_one();
        }
        running.time.clone()
    }

    /// Whether this broker watches its clock, and has not heard that one's time yet.
    pub(super) fn must_ask(&self, broker: BrokerId) -> bool {
        matches!(&*self.state.lock(), State::Running(running) if !running.heard.contains(&broker))
    }

    /// Takes over what another broker has seen. Call it after [`Self::observe`].
    pub(super) fn hear(&self, broker: BrokerId, told: &RetentionTime) {
        let State::Running(running) = &mut *self.state.lock() else { return };
        running.time.merge(told);
        running.heard.insert(broker);
        self.has_news.notify_one();
    }

    /// The time by which this broker may delete, after it has asked these brokers. `None` if it trusts its clock.
    pub(super) fn after_asking(&self, asked: &[BrokerId]) -> Option<RetentionTime> {
        let State::Running(running) = &mut *self.state.lock() else { return None };
        let silent: Vec<_> = asked.iter().filter(|broker| !running.heard.contains(broker)).collect();
        running.has_heard_all = silent.is_empty();

        if running.has_heard_all {
            let jumped_ms = running.unreported.take().map(|jump| running.time.jumped_since_ms(jump));
            if let Some(sentence) = jumped_ms.and_then(sentence) {
                warn!("{sentence}. {ADVICE}");
            }
        } else if running.started_at.elapsed() > WARN_OF_SILENCE_AFTER && !running.has_warned_of_silence {
            running.has_warned_of_silence = true;
            warn!(brokers = ?silent, "these brokers do not say whether the clock has jumped. Until they do, retention counts only the time since this broker's start. Check that it reaches their advertised.listeners");
        }
        Some(running.time_for_retention())
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

pub const ADVICE: &str =
    "If the clock is wrong, set it right. To delete expired records now, restart with ottla.retention.trust.clock=true";

fn sentence(jumped_ms: i64) -> Option<String> {
    let hours = jumped_ms.saturating_add(HOUR_MS / 2) / HOUR_MS;
    (jumped_ms >= LEAST_JUMP_MS).then(|| {
        format!(
            "the clock has jumped {hours} h ahead, or no broker ran for that long. Retention does not count this time"
        )
    })
}

#[cfg(test)]
mod tests;
