//! The rates of this broker, and its last hour. It is only in memory, and stays below one megabyte.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Console, Visit};
use crate::metrics::distribution::QUANTILES;
use crate::metrics::table;
use crate::metrics::topic::Traffic;

const STEP: Duration = Duration::from_secs(10);
const POINTS: usize = 360;
/// So many topics have a history, and so many groups. Those with only zeros need none.
const MAX_NAMED: usize = 200;

/// A value for each step, the newest last.
pub type Series = Vec<Option<f32>>;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Rates {
    pub records_in_per_second: f64,
    pub bytes_in_per_second: f64,
    pub bytes_out_per_second: f64,
}

impl Rates {
    fn of(traffic: Traffic, during: Duration) -> Self {
        let [records_in_per_second, bytes_in_per_second, bytes_out_per_second] =
            traffic.map(|count| count as f64 / during.as_secs_f64().max(1.0));
        Self { records_in_per_second, bytes_in_per_second, bytes_out_per_second }
    }
}

impl AddAssign for Rates {
    fn add_assign(&mut self, other: Self) {
        self.records_in_per_second += other.records_in_per_second;
        self.bytes_in_per_second += other.bytes_in_per_second;
        self.bytes_out_per_second += other.bytes_out_per_second;
    }
}

#[derive(Debug, Serialize)]
pub struct History {
    start_ms: i64,
    step_ms: i64,
    series: BTreeMap<String, Series>,
}

impl History {
    /// Adds up the series of several brokers. Of times, the longest counts.
    pub fn of(visit: &Visit, parts: Vec<(String, Series)>) -> Self {
        let points = parts.iter().map(|(_, part)| part.len()).max().unwrap_or(0);
        let mut series: BTreeMap<String, Series> = BTreeMap::new();
        for (name, part) in parts {
            let is_time = name.ends_with("_ms");
            let sums = series.entry(name).or_insert_with(|| vec![None; points]);
            for (sum, value) in sums.iter_mut().rev().zip(part.into_iter().rev()) {
                *sum = (*sum).into_iter().chain(value).reduce(|a, b| if is_time { a.max(b) } else { a + b });
            }
        }
        let step_ms = STEP.as_millis() as i64;
        let newest_ms = visit.console.recorder.0.lock().sampled_ms;
        Self { start_ms: newest_ms - points.saturating_sub(1) as i64 * step_ms, step_ms, series }
    }
}

/// NaN stands for no value.
struct Ring(VecDeque<f32>);

impl Default for Ring {
    fn default() -> Self {
        Self(VecDeque::with_capacity(POINTS))
    }
}

impl Ring {
    fn push(&mut self, value: f64) {
        if self.0.len() == POINTS {
            self.0.pop_front();
        }
        self.0.push_back(value as f32);
    }

    fn series(&self) -> Series {
        self.0.iter().map(|value| value.is_finite().then_some(*value)).collect()
    }
}

#[derive(Default)]
struct Named {
    rings: HashMap<Arc<str>, Ring>,
    /// For so many steps, every value above zero has found room.
    complete_steps: usize,
}

impl Named {
    fn push(&mut self, mut values: HashMap<Arc<str>, f64>) {
        self.rings.retain(|name, ring| {
            ring.push(values.remove(name).unwrap_or(0.0));
            ring.0.iter().any(|value| *value > 0.0)
        });
        let mut new: Vec<_> = values.into_iter().filter(|(_, value)| *value > 0.0).collect();
        new.sort_unstable_by(|a, b| b.1.total_cmp(&a.1));
        let room = MAX_NAMED.saturating_sub(self.rings.len());
        self.complete_steps = if new.len() > room { 0 } else { (self.complete_steps + 1).min(POINTS) };
        for (name, value) in new.into_iter().take(room) {
            self.rings.entry(name).or_default().push(value);
        }
    }

    /// Empty if nothing is known.
    fn series(&self, name: &str) -> Series {
        let known = self.rings.get(name).map(Ring::series).unwrap_or_default();
        [vec![Some(0.0); self.complete_steps.saturating_sub(known.len())], known].concat()
    }
}

struct Recorded {
    totals: BTreeMap<&'static str, Ring>,
    topics: Named,
    groups: Named,
    /// The traffic of the last step, and when that step began and ended.
    traffic: Vec<(Arc<str>, Traffic)>,
    step: (Instant, Instant),
    sampled_ms: i64,
    /// The number of all produce requests, and their time in milliseconds.
    produces: (u64, f64),
}

pub struct Recorder(Mutex<Recorded>);

impl Recorder {
    pub fn new() -> Self {
        Self(Mutex::new(Recorded {
            totals: BTreeMap::new(),
            topics: Named::default(),
            groups: Named::default(),
            traffic: Vec::new(),
            step: (Instant::now(), Instant::now()),
            sampled_ms: 0,
            produces: (0, 0.0),
        }))
    }

    pub fn totals(&self) -> Vec<(String, Series)> {
        self.0.lock().totals.iter().map(|(name, ring)| ((*name).to_owned(), ring.series())).collect()
    }

    /// Records per second.
    pub fn of_topic(&self, name: &str) -> Series {
        self.0.lock().topics.series(name)
    }

    /// The lag, as long as this broker has `watched` the group.
    pub fn of_group(&self, name: &str, watched: Duration) -> Series {
        let mut series = self.0.lock().groups.series(name);
        let steps = watched.as_secs().div_ceil(STEP.as_secs()) as usize;
        series.split_off(series.len().saturating_sub(steps))
    }
}

impl Console {
    /// Runs until it is dropped.
    pub async fn record_history(self: Arc<Self>) {
        let mut steps = tokio::time::interval(STEP);
        steps.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            self.sample();
        }
    }

    fn sample(&self) {
        let (broker, now) = (&self.broker, Instant::now());
        let lags: HashMap<_, _> = self.status.lags.all().into_iter().map(|(name, lag)| (name, lag as f64)).collect();
        let disk_bytes: u64 = broker.replicas.stores().iter().map(|store| store.used_bytes()).sum();
        let produce = broker.metrics.summary(&table::TOTAL_TIME_MS, &[("request", "Produce")]);
        let p99 = QUANTILES.iter().zip(&produce.quantiles).find(|((name, _), _)| *name == "0.99");

        let mut recorded = self.recorder.0.lock();
        let traffic = broker.metrics.traffic_since_mark(true);
        let (mut all, mut topics) = (Rates::default(), HashMap::new());
        for (topic, traffic) in &traffic {
            let rates = Rates::of(*traffic, now - recorded.step.1);
            all += rates;
            topics.insert(Arc::clone(topic), rates.records_in_per_second);
        }
        let produces = produce.count.saturating_sub(recorded.produces.0);
        for (name, value) in [
            ("records_in_per_second", all.records_in_per_second),
            ("bytes_in_per_second", all.bytes_in_per_second),
            ("bytes_out_per_second", all.bytes_out_per_second),
            ("produce_mean_ms", (produce.sum - recorded.produces.1) / produces as f64),
            ("produce_p99_ms", p99.filter(|_| produces > 0).map_or(f64::NAN, |(_, value)| *value)),
            ("lag", lags.values().fold(0.0, |sum, lag| sum + lag)),
            ("disk_bytes", disk_bytes as f64),
        ] {
            recorded.totals.entry(name).or_default().push(value);
        }
        recorded.topics.push(topics);
        recorded.groups.push(lags);
        recorded.traffic = traffic;
        recorded.step = (recorded.step.1, now);
        recorded.sampled_ms = broker.clock.wall_ms();
        recorded.produces = (produce.count, produce.sum);
    }

    /// Of the topics with traffic since the last step began.
    pub(super) fn rates(&self) -> HashMap<Arc<str>, Rates> {
        let recorded = self.recorder.0.lock();
        let (mut rates, during) = (HashMap::<_, Rates>::new(), recorded.step.0.elapsed());
        for (topic, traffic) in recorded.traffic.iter().chain(&self.broker.metrics.traffic_since_mark(false)) {
            *rates.entry(Arc::clone(topic)).or_default() += Rates::of(*traffic, during);
        }
        rates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_needs_memory_only_for_an_hour_after_its_last_value() {
        let mut named = Named::default();
        named.push(HashMap::new());
        named.push(HashMap::from([("a".into(), 5.0)]));
        assert_eq!((named.series("a"), named.series("b")), (vec![Some(0.0), Some(5.0)], vec![Some(0.0); 2]));
        (0..POINTS).for_each(|_| named.push(HashMap::new()));
        assert!(named.rings.is_empty());
        assert_eq!(named.series("a"), vec![Some(0.0); POINTS]);
    }

    #[test]
    fn a_name_without_room_is_not_shown_as_zero() {
        let mut named = Named::default();
        named.push((1..=1000).map(|index| (index.to_string().into(), f64::from(index))).collect());
        assert_eq!((named.rings.len(), named.series("1000"), named.series("1")), (MAX_NAMED, vec![Some(1e3)], vec![]));
    }
}
