//! What clients that share a quota have used of it, and how long they were told to wait.

use tokio::time::Instant;

use super::limits::Who;
use crate::types::rate::{Expires, RateQuota, RateWindow};

/// Longer client ids have no metrics, because 50,000 clients may choose 32 KB each.
const LONGEST_NAME_BYTES: usize = 100;

#[derive(Debug)]
pub struct Usage {
    pub rate: RateQuota,
    /// `None` if the client id is too long.
    who: Option<(Option<Box<str>>, Option<Box<str>>)>,
    throttled: Option<(Instant, i32)>,
}

/// One series of each metric.
#[derive(Debug, PartialEq)]
pub struct Shown<'a> {
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
    /// Per second.
    pub rate: f64,
    pub throttle_time_ms: i32,
}

impl Usage {
    pub fn new(window: RateWindow, who: Who<'_>) -> Self {
        let is_short = who.client_id.is_none_or(|id| id.len() <= LONGEST_NAME_BYTES);
        let names = is_short.then(|| (who.user.map(Box::from), who.client_id.map(Box::from)));
        Self { rate: RateQuota::new(window), who: names, throttled: None }
    }

    pub fn throttled(&mut self, now: Instant, wait_ms: i32) {
        if wait_ms > 0 {
            self.throttled = Some((now, wait_ms));
        }
    }

    /// A wait that was told longer ago than `window` does not count.
    pub fn shown(&mut self, window: RateWindow, now: Instant) -> Option<Shown<'_>> {
        let rate = self.rate.rate(now);
        let lately = self.throttled.filter(|(at, _)| now.saturating_duration_since(*at) < window.total());
        let (user, client_id) = self.who.as_ref()?;
        Some(Shown {
            user: user.as_deref(),
            client_id: client_id.as_deref(),
            rate,
            throttle_time_ms: lately.map_or(0, |(_, wait_ms)| wait_ms),
        })
    }
}

impl Expires for Usage {
    fn is_over(&self, now: Instant) -> bool {
        self.rate.is_over(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_wait_is_shown_until_the_window_is_over() {
        let window = RateWindow::of(11, 1);
        let who = Who { user: Some("ann"), client_id: Some("app") };
        let mut usage = Usage::new(window, who);
        let start = Instant::now();
        usage.rate.add(1000.0, start);
        usage.throttled(start, 250);
        usage.throttled(start, 0);
        let expected = Shown { user: Some("ann"), client_id: Some("app"), rate: 100.0, throttle_time_ms: 250 };
        assert_eq!(usage.shown(window, start), Some(expected));
        let later = start + Duration::from_secs(12);
        assert_eq!(usage.shown(window, later).map(|shown| (shown.rate, shown.throttle_time_ms)), Some((0.0, 0)));
        let long = "x".repeat(101);
        assert_eq!(Usage::new(window, Who { user: None, client_id: Some(&long) }).shown(window, start), None);
    }
}
