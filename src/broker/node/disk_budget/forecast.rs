//! Says early when a disk will be full, and which topic fills it.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::warn;

use super::Host;
use super::deletion::Policy;
use super::pool::{Level, Pool};
use crate::config::kafka_folder;
use crate::replica::space::TailCause;
use crate::status::losses::{DiskWarning, Obstacle};

/// From this share of the space on there is a warning, and new partitions go elsewhere.
const NEARLY_FULL_PERCENT: u64 = 75;
/// They also go elsewhere if other programs have left less than this, and less than a quarter of the disk.
const CROWDED_BYTES: u64 = 1024 * 1024 * 1024;
/// From this share on, there is one if the disk will be full within [`HORIZON`]. Below, a short burst would cause one.
const WATCHED_PERCENT: u64 = 25;
const HORIZON: Duration = Duration::from_secs(4 * 3600);
/// Growth is measured over one to two times this. Retention deletes in steps, by default every five minutes.
const WINDOW: Duration = Duration::from_secs(600);
/// The pause between two looks at all partitions, and how it grows with their number.
const LEAST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);
const LOGGED_EVERY: Duration = Duration::from_secs(600);

/// What takes space for good. Records on their way to the bucket, and copies of those there, do not count.
#[derive(Clone)]
struct Sample {
    at: Instant,
    bytes: u64,
    topic_bytes: HashMap<Arc<str>, u64>,
}

#[derive(Default)]
pub struct Forecast {
    /// At most two, the older one first.
    samples: VecDeque<Sample>,
    next_at: Option<Instant>,
    warning: Option<DiskWarning>,
    /// When the log last warned, and at how many percent.
    logged: Option<(Instant, u64)>,
    deleted_at: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
struct Outlook {
    used_percent: u64,
    full_in: Option<Duration>,
    topic: Arc<str>,
}

/// `None` if there is no reason to warn.
fn outlook(before: &Sample, now: &Sample, capacity_bytes: u64) -> Option<Outlook> {
    let used_percent = (now.bytes.saturating_mul(100) / capacity_bytes.max(1)).min(100);
    let free_bytes = capacity_bytes.saturating_sub(now.bytes);
    let grown_bytes = now.bytes.saturating_sub(before.bytes);
    let seconds = (now.at - before.at).as_secs_f64() * free_bytes as f64 / grown_bytes as f64;
    let full_in = Duration::try_from_secs_f64(seconds).ok().filter(|time| *time < HORIZON);

    // The one that grows most, or the largest if little grows.
    let (topic, _) = now.topic_bytes.iter().max_by_key(|(topic, bytes)| {
        let grown_bytes = bytes.saturating_sub(before.topic_bytes.get(*topic).copied().unwrap_or(0));
        (full_in.map(|_| grown_bytes), **bytes)
    })?;

    let is_due = used_percent >= NEARLY_FULL_PERCENT || (used_percent >= WATCHED_PERCENT && full_in.is_some());
    is_due.then(|| Outlook { used_percent, full_in, topic: Arc::clone(topic) })
}

/// Returns the pool's warning, and notes whether its directories have room for new partitions.
pub fn look(broker: &Host, pool: &mut Pool, level: &Level, obstacle: Option<Obstacle>) -> Option<DiskWarning> {
    let is_watched = level.live_bytes >= level.capacity_bytes / 100 * WATCHED_PERCENT;
    let needs_sample = pool.forecast.samples.back().is_none_or(|last| last.at.elapsed() >= WINDOW);
    if needs_sample || (is_watched && pool.forecast.next_at.is_none_or(|at| at <= Instant::now())) {
        pool.forecast.warning = renew(broker, pool, level, needs_sample);
    } else if !is_watched {
        pool.forecast.warning = None;
    }

    let is_full = pool.refuses_records();
    let forecast = &mut pool.forecast;
    let is_nearly_full = forecast.warning.as_ref().is_some_and(|one| one.used_percent >= NEARLY_FULL_PERCENT);
    for member in &pool.limited {
        let total_bytes = member.store.space().map_or(0, |space| space.total_bytes);
        let is_crowded = !level.is_budget && level.capacity_bytes < CROWDED_BYTES.min(total_bytes / 4);
        member.set_nearly_full(is_full || is_nearly_full || is_crowded);
    }

    // Where old records make room for new ones, the disk is meant to stay nearly full.
    let deletes_lately = forecast.deleted_at.is_some_and(|at| at.elapsed() < HORIZON);
    let is_steady = deletes_lately && !is_full && obstacle.is_none();
    let mut warning = forecast.warning.clone().filter(|warning| !(is_steady && warning.deletes))?;
    warning.obstacle = obstacle;
    if is_full {
        warning.full_in = Some(Duration::ZERO);
    }

    forecast.log(&warning);
    Some(warning)
}

fn renew(broker: &Host, pool: &mut Pool, level: &Level, keeps_sample: bool) -> Option<DiskWarning> {
    let contents = pool.contents(broker);
    let partitions = [contents.own, contents.borrowers].concat();
    let mut now = Sample { at: Instant::now(), bytes: pool.live_bytes(), topic_bytes: HashMap::new() };
    for partition in &partitions {
        let size_bytes = partition.log().size_bytes();
        let lasting_bytes = match partition.drains_to_bucket() {
            true if broker.replicas.tail_cause(partition) == TailCause::Slow => 0,
            _ if partition.is_tiered() => partition.estimated_bytes_from(partition.evictable_end()),
            _ => size_bytes,
        };
        now.bytes = now.bytes.saturating_sub(size_bytes.saturating_sub(lasting_bytes));
        *now.topic_bytes.entry(Arc::clone(partition.topic())).or_default() += lasting_bytes;
    }

    let forecast = &mut pool.forecast;
    forecast.next_at = Some(now.at + LEAST_PAUSE.max(PAUSE_PER_PARTITION.mul_f64(partitions.len() as f64)));
    if keeps_sample {
        if forecast.samples.len() == 2 {
            forecast.samples.pop_front();
        }
        forecast.samples.push_back(now.clone());
    }

    let Outlook { used_percent, full_in, topic } = outlook(forecast.samples.front()?, &now, level.capacity_bytes)?;
    let policy = Policy::current(broker);
    let tail_cause = partitions
        .iter()
        .filter(|one| *one.topic() == topic && one.drains_to_bucket())
        .map(|one| broker.replicas.tail_cause(one))
        .find(|cause| *cause != TailCause::Slow);
    let paths = pool.limited.iter().map(|one| kafka_folder::configured(one.store.path()).display().to_string());
    Some(DiskWarning {
        log_dirs: paths.collect(),
        is_budget: level.is_budget,
        is_taken: level.is_taken,
        used_percent,
        full_in,
        topic_bytes: now.topic_bytes.get(&topic).copied().unwrap_or(0),
        tail_cause,
        deletes: partitions.iter().any(|one| *one.topic() == topic && policy.may_delete(one) && !one.is_catching_up()),
        topic,
        has_kafka_files: pool.stores().any(|store| store.borrowed_bytes() > 0),
        obstacle: None,
    })
}

impl Forecast {
    pub fn note_deletion(&mut self) {
        self.deleted_at = Some(Instant::now());
    }

    fn log(&mut self, warning: &DiskWarning) {
        let is_news = |(at, percent): (Instant, u64)| {
            let is_urgent = warning.full_in.is_some() && at.elapsed() >= LOGGED_EVERY;
            is_urgent || warning.used_percent >= percent + 20 || at.elapsed() >= HORIZON
        };
        if self.logged.is_none_or(is_news) {
            self.logged = Some((Instant::now(), warning.used_percent));
            warn!("{}; {}", warning.sentence(), warning.advice());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the topics `large` and `busy`, a minute apart, on a disk of 1,000 bytes.
    fn after_a_minute(before: [u64; 2], now: [u64; 2]) -> Option<(Option<u64>, String)> {
        let sample = |at, sizes: [u64; 2]| Sample {
            at,
            bytes: sizes.iter().sum(),
            topic_bytes: ["large", "busy"].map(Arc::from).into_iter().zip(sizes).collect(),
        };
        let start = Instant::now();
        let found = outlook(&sample(start, before), &sample(start + Duration::from_secs(60), now), 1000)?;
        Some((found.full_in.map(|time| time.as_secs()), found.topic.to_string()))
    }

    #[test]
    fn the_warning_names_the_time_and_the_topic_that_grows() {
        assert_eq!(after_a_minute([300, 0], [300, 100]), Some((Some(360), "busy".into())));
    }

    #[test]
    fn a_disk_that_does_not_grow_is_named_only_when_it_is_nearly_full() {
        assert_eq!(after_a_minute([600, 100], [600, 100]), None);
        assert_eq!(after_a_minute([700, 100], [700, 90]), Some((None, "large".into())));
    }

    #[test]
    fn a_burst_on_an_empty_disk_is_no_reason_to_warn() {
        assert_eq!(after_a_minute([0, 0], [0, 200]), None);
    }
}
