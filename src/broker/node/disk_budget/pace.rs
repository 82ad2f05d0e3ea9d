//! How fast clients fill the log directories.

use std::mem::take;
use tokio::time::Instant;

#[derive(Default)]
pub struct Pace {
    last: Option<(Instant, u64)>,
    /// Since the last measurement.
    dropped_bytes: u64,
    /// So much of it had to go. The rest went because only whole runs can.
    needed_bytes: u64,
    /// Copied records that were counted, but not written yet at the last measurement.
    queued_bytes: u64,
    /// Between the last two measurements, with copied records.
    pub latest_bytes_per_s: f64,
    /// The average of about ten seconds, without them.
    pub bytes_per_s: f64,
}

/// What has happened between two measurements.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// What clients have written, or what they have deleted.
    pub client_bytes: u64,
    /// What came by moves, and while replicas caught up.
    pub copied_bytes: u64,
}

impl Pace {
    pub fn count_dropped(&mut self, dropped_bytes: u64, wanted_bytes: u64) {
        self.dropped_bytes += dropped_bytes;
        self.needed_bytes += dropped_bytes.min(wanted_bytes);
    }

    /// `counted_bytes` were queued since the last call, by moves and by replicas that catch up.
    pub fn measure(&mut self, now: Instant, live_bytes: u64, counted_bytes: u64) -> Change {
        let dropped_bytes = take(&mut self.dropped_bytes);
        let needed_bytes = take(&mut self.needed_bytes);
        let Some((at, before_bytes)) = self.last.replace((now, live_bytes)) else {
            return Change { client_bytes: 0, copied_bytes: counted_bytes };
        };

        // With `dropped_bytes`, a full budget of 2 GiB copied 0.3 instead of 0.04 bytes for each produced one.
        let grown_bytes = (live_bytes + needed_bytes).saturating_sub(before_bytes);
        let copied_bytes = grown_bytes.min(self.queued_bytes + counted_bytes);
        self.queued_bytes = (self.queued_bytes + counted_bytes - copied_bytes).min(counted_bytes);

        let seconds = now.duration_since(at).as_secs_f64().max(0.001);
        let weight = (seconds / 10.0).min(1.0);
        self.latest_bytes_per_s = grown_bytes as f64 / seconds;
        self.bytes_per_s += ((grown_bytes - copied_bytes) as f64 / seconds - self.bytes_per_s) * weight;
        Change { client_bytes: (before_bytes + copied_bytes).abs_diff(live_bytes + dropped_bytes), copied_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn copied_records_do_not_count_as_produced() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut pace = Pace::default();
        pace.measure(at(0), 100, 0);

        assert_eq!(pace.measure(at(1), 500, 450), Change { client_bytes: 0, copied_bytes: 400 });
        assert_eq!(pace.measure(at(2), 550, 0), Change { client_bytes: 0, copied_bytes: 50 });
        assert_eq!(pace.bytes_per_s, 0.0);
        assert_eq!(pace.measure(at(3), 560, 0), Change { client_bytes: 10, copied_bytes: 0 });
    }
}
