//! How old unread records are, and whether a group catches up. Does no IO.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of samples per partition. The older they are, the further they are apart, so that they reach back far.
const SAMPLES: usize = 32;

/// Speeds are averages over about this time.
const AVERAGE: Duration = Duration::from_secs(60);

/// A difference of speeds below this share is noise.
const NOISE: f64 = 0.02;

/// The ends of a partition at several times, the oldest first.
#[derive(Clone, Debug, Default)]
pub struct Ends(VecDeque<(Instant, i64)>);

impl Ends {
    /// Begins with what the log's index tells.
    pub fn new(mut earlier: Vec<(Instant, i64)>) -> Self {
        // The time of a record is its producer's, so it may go back.
        earlier.sort_unstable_by_key(|(_, end_offset)| std::cmp::Reverse(*end_offset));
        let mut latest = None;
        for (at, _) in &mut earlier {
            let bound = latest.map_or(*at, |latest: Instant| latest.min(*at));
            (*at, latest) = (bound, Some(bound));
        }
        earlier.reverse();
        earlier.dedup_by_key(|(_, end_offset)| *end_offset);
        Self(earlier.into())
    }

    pub fn add_earlier(&mut self, at: Instant, end_offset: i64) {
        *self = Self::new(self.0.iter().copied().chain([(at, end_offset)]).collect());
    }

    pub fn note(&mut self, now: Instant, end_offset: i64) {
        // A truncated log begins a new history.
        if self.0.back().is_some_and(|(_, last)| *last > end_offset) {
            self.0.clear();
        }
        self.0.push_back((now, end_offset));
        if self.0.len() > SAMPLES {
            let at = |index: usize| self.0.get(index).map_or(now, |(at, _)| *at);
            let seconds = |from: usize, to: Instant| to.saturating_duration_since(at(from)).as_secs_f64();
            // How much is lost without this sample, as a part of its age.
            let weight = |index: &usize| seconds(index - 1, at(index + 1)) / seconds(*index, now).max(0.001);
            let least = (1..SAMPLES).min_by(|one, other| weight(one).total_cmp(&weight(other)));
            least.map(|index| self.0.remove(index));
        }
    }

    /// How long ago this record was written, at least.
    pub fn age(&self, now: Instant, offset: i64) -> Option<Duration> {
        let (at, _) = self.0.iter().find(|(_, end_offset)| *end_offset > offset)?;
        Some(now.saturating_duration_since(*at))
    }
}

/// Whether a group reads faster than records are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trend {
    /// The group was not watched for long enough.
    Unknown,
    CaughtUp,
    /// At the present speed, it has read everything after this time.
    CatchingUp(Duration),
    KeepingPace,
    FallingBehind,
    /// It reads nothing.
    StandingStill,
}

impl Trend {
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::CaughtUp => "caught_up",
            Self::CatchingUp(_) => "catching_up",
            Self::KeepingPace => "keeping_pace",
            Self::FallingBehind => "falling_behind",
            Self::StandingStill => "standing_still",
        }
    }
}

/// The speed of one group, in records per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Speed {
    pub read: f64,
    pub written: f64,
    /// How long the average reaches back.
    pub known_for: Duration,
}

impl Speed {
    /// Adds what was read and written during this time.
    pub fn add(&mut self, read: i64, written: i64, during: Duration) {
        let seconds = during.as_secs_f64().max(0.001);
        self.known_for += during;
        let weight = seconds / self.known_for.min(AVERAGE).as_secs_f64().max(seconds);
        self.read += (read.max(0) as f64 / seconds - self.read) * weight;
        self.written += (written.max(0) as f64 / seconds - self.written) * weight;
    }

    pub fn trend(&self, unread: i64) -> Trend {
        let gain = self.read - self.written;
        match () {
            () if unread <= 0 => Trend::CaughtUp,
            () if self.known_for.is_zero() => Trend::Unknown,
            // Less than one record in the time of the average.
            () if self.read * AVERAGE.as_secs_f64() < 1.0 => Trend::StandingStill,
            () if gain > self.read * NOISE => {
                // For more than a century, the time does not matter.
                Trend::CatchingUp(Duration::from_secs_f64((unread as f64 / gain).min(4e9)))
            }
            () if -gain > self.written * NOISE => Trend::FallingBehind,
            () => Trend::KeepingPace,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_a_record_is_when_the_log_passed_it() {
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        let mut ends = Ends::default();
        assert_eq!(ends.age(began, 0), None);
        for number in 0..1000 {
            ends.note(began + second * number, i64::from(number) * 10);
        }
        let now = began + second * 999;
        assert_eq!(ends.0.back(), Some(&(now, 9990)));
        assert_eq!(ends.age(now, 9990), None);
        assert_eq!(ends.age(now, 9985), Some(Duration::ZERO));
        assert_eq!(ends.age(now, 9950), Some(second * 3));
        // Older samples are further apart, but they do not end.
        let age = ends.age(now, 5000).unwrap();
        assert!((second * 200..second * 500).contains(&age), "{age:?}");
        assert!(ends.0.len() <= SAMPLES);
        ends.note(now, 100);
        assert_eq!(ends.age(now + second, 50), Some(second));
    }

    #[test]
    fn a_history_may_begin_before_the_broker_does() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let Some(before) = now.checked_sub(second * 60) else { return };
        let mut ends = Ends::new(vec![(before, 100), (before + second, 50), (now, 200)]);
        ends.note(now + second, 200);
        assert_eq!(ends.age(now + second, 150), Some(second));
        assert_eq!(ends.age(now + second, 70), Some(second * 61));
        assert_eq!(ends.age(now + second, 10), Some(second * 61));
    }

    #[test]
    fn the_trend_follows_from_both_speeds() {
        let ten = Duration::from_secs(10);
        let after = |read: i64, written: i64| {
            let mut speed = Speed::default();
            (0..30).for_each(|_| speed.add(read, written, ten));
            speed
        };
        assert_eq!(Speed::default().trend(5), Trend::Unknown);
        assert_eq!(after(0, 100).trend(0), Trend::CaughtUp);
        assert_eq!(after(0, 100).trend(5), Trend::StandingStill);
        assert_eq!(after(1000, 1000).trend(5000), Trend::KeepingPace);
        assert_eq!(after(1000, 2000).trend(5000), Trend::FallingBehind);
        assert_eq!(after(3000, 1000).trend(4000), Trend::CatchingUp(Duration::from_secs(20)));
    }
}
