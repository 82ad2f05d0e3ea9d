//! Counts the requests to the bucket, and remembers which of them fail.

use metrics::Counter;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Failure;
use crate::metrics::{Registry, table};

/// A failure that has not happened again for this long is over: nobody needs that request any more.
const REMEMBERED: Duration = Duration::from_secs(360);
/// Topics with numbers of their own. Deleted ones are forgotten only at a scrape, which may never come.
const MAX_TOPICS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Request {
    Put,
    Get,
    List,
    Delete,
}

#[derive(Clone)]
pub(super) struct Counters {
    requests: Counter,
    errors: Counter,
}

impl Counters {
    pub fn count(&self, has_worked: bool) {
        self.requests.increment(1);
        self.errors.increment(u64::from(!has_worked));
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub requests: u64,
    pub errors: u64,
    pub bytes: u64,
}

pub type Tallies = BTreeMap<Request, Tally>;

/// The requests for segments.
#[derive(Clone, Debug, Default)]
pub struct SegmentTraffic {
    pub total: Tallies,
    /// By the topic's id, as the keys have it.
    pub topics: BTreeMap<String, Tallies>,
}

/// Requests of one kind fail, and none has worked since.
#[derive(Clone, Debug)]
pub struct Outage {
    pub since: Instant,
    pub sentence: String,
    pub last: Instant,
    is_refusal: bool,
}

pub struct Traffic {
    /// In the order of [`Request`].
    counters: [Counters; 4],
    segments: Mutex<SegmentTraffic>,
    outages: Mutex<BTreeMap<Request, Outage>>,
}

impl Traffic {
    pub(super) fn new(metrics: &Registry) -> Self {
        let counters = ["put", "get", "list", "delete"].map(|name| Counters {
            requests: metrics.counter(&table::BUCKET_REQUESTS, &[("request", name)]),
            errors: metrics.counter(&table::BUCKET_ERRORS, &[("request", name)]),
        });
        Self { counters, segments: Mutex::default(), outages: Mutex::default() }
    }

    pub(super) fn counters(&self, request: Request) -> Counters {
        self.counters[request as usize].clone()
    }

    /// `bytes` is `None` after a failure. Other objects than segments do not count.
    pub(super) fn count_segment(&self, request: Request, key: &str, bytes: Option<usize>) {
        let Some((topic, _)) = key.strip_prefix("segments/").and_then(|rest| rest.split_once('/')) else { return };
        let add = |tallies: &mut Tallies| {
            let tally = tallies.entry(request).or_default();
            tally.requests += 1;
            tally.errors += u64::from(bytes.is_none());
            tally.bytes += bytes.unwrap_or(0) as u64;
        };
        let mut segments = self.segments.lock();
        add(&mut segments.total);
        if segments.topics.len() < MAX_TOPICS || segments.topics.contains_key(topic) {
            add(segments.topics.entry(topic.to_owned()).or_default());
        }
    }

    /// Forgets the topics that do not exist.
    pub fn of_segments(&self, exists: impl Fn(&str) -> bool) -> SegmentTraffic {
        let mut segments = self.segments.lock();
        segments.topics.retain(|id, _| exists(id));
        segments.clone()
    }

    pub(super) fn ended(&self, request: Request, failure: Option<&Failure>) {
        let mut outages = self.outages.lock();
        let Some(failure @ (Failure::Away(sentence) | Failure::Wrong(sentence))) = failure else {
            // The bucket is back. But it may still refuse another kind of request, or have no space.
            outages.retain(|other, outage| *other != request && (outage.is_refusal || *other == Request::Put));
            return;
        };
        let last = Instant::now();
        let known = outages.get(&request).filter(|outage| outage.last.elapsed() < REMEMBERED);
        let (since, is_refusal) = (known.map_or(last, |outage| outage.since), matches!(failure, Failure::Wrong(_)));
        outages.insert(request, Outage { since, sentence: sentence.clone(), last, is_refusal });
    }

    pub fn outages(&self) -> BTreeMap<Request, Outage> {
        let mut outages = self.outages.lock();
        outages.retain(|_, outage| outage.last.elapsed() < REMEMBERED);
        outages.clone()
    }
}
