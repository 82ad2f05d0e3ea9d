//! How the work with the bucket goes, and its metrics. `why/bucket.rs` has the sentences.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

use crate::api::Broker;
use crate::bucket::BucketError;
use crate::bucket::cloud::Cloud;
use crate::bucket::cloud::traffic::{Request, Tallies};
use crate::bucket::segment::SegmentName;
use crate::metrics::{Metric, Scrape, table};
use crate::replica::archiving::{Report, Work};

/// The objects that readers have lately missed. One that retention has deleted under a reader is no loss.
pub(super) fn lost_objects(broker: &Broker) -> Vec<(SegmentName, BucketError)> {
    let image = broker.cluster.image();
    let is_needed = |name: &SegmentName| {
        let chain = image.archive(&name.id).and_then(|archive| archive.chain);
        chain.is_some_and(|chain| name.number >= chain.first_number && name.base_offset >= chain.oldest.base_offset)
    };
    let lost = broker.replicas.bucket().map(|bucket| bucket.lately_lost()).unwrap_or_default();
    lost.into_iter().filter_map(|(key, error)| Some((SegmentName::parse(&key).filter(is_needed)?, error))).collect()
}

/// For how long uploads have failed, and why.
pub(super) fn failing_uploads(cloud: &Cloud, report: &Report) -> Option<(Duration, String)> {
    let uploads = report.problems.iter().filter(|((_, work), _)| *work == Work::Upload);
    let oldest = uploads.min_by_key(|(_, problem)| problem.since);
    let age = oldest.map(|(_, problem)| problem.since.elapsed()).unwrap_or_default();
    match cloud.traffic().outages().remove(&Request::Put) {
        Some(outage) => Some((outage.since.elapsed().max(age), outage.sentence)),
        None => {
            oldest.map(|((id, _), problem)| (age, format!("{}-{}: {}", problem.topic, id.partition, problem.error)))
        }
    }
}

pub fn register(broker: &Arc<Broker>, cloud: Arc<Cloud>) {
    let weak = Arc::downgrade(broker);
    // A broker that may not use the bucket has no failed upload, but its disk fills all the same.
    let barred_since: Mutex<Option<Instant>> = Mutex::default();
    broker.metrics.on_scrape(move |scrape| {
        let Some(broker) = weak.upgrade() else { return };
        let report = broker.replicas.archiving().report();
        let is_barred = broker.config().is_broker() && !broker.replicas.archiving().makes_space();
        let mut since = barred_since.lock();
        *since = since.or_else(|| Some(Instant::now())).filter(|_| is_barred);
        let failing = failing_uploads(&cloud, &report).map(|(age, _)| age).max(since.map(|since| since.elapsed()));
        scrape.set(&table::BUCKET_UPLOAD_FAILING_SECONDS, &[], failing.unwrap_or_default().as_secs() as f64);
        scrape.set(&table::BUCKET_LOST_OBJECTS, &[], lost_objects(&broker).len() as f64);
        by_topic(scrape, &table::REMOTE_COPY_LAG_BYTES, &report.tails);
        by_topic(scrape, &table::REMOTE_COPY_LAG_SEGMENTS, &report.full_segments);
        by_topic(scrape, &table::REMOTE_LOG_SIZE_BYTES, &archived_bytes(&broker));
        traffic(scrape, &broker, &cloud);
    });
}

/// By topic, of the partitions that this broker leads.
pub(super) fn archived_bytes(broker: &Broker) -> BTreeMap<Arc<str>, u64> {
    let (image, mut bytes) = (broker.cluster.image(), BTreeMap::<Arc<str>, u64>::new());
    for (id, archive) in image.archives() {
        if image.partition(id).is_some_and(|state| state.leader == broker.id)
            && let Some(topic) = image.topic_name(&id.topic_id)
        {
            *bytes.entry(Arc::clone(topic)).or_default() += archive.bytes();
        }
    }
    bytes
}

fn by_topic(scrape: &mut Scrape, metric: &'static Metric, values: &BTreeMap<Arc<str>, u64>) {
    scrape.set(metric, &[], values.values().sum::<u64>() as f64);
    for (topic, value) in values {
        scrape.set(metric, &[("topic", topic)], *value as f64);
    }
}

fn traffic(scrape: &mut Scrape, broker: &Broker, cloud: &Cloud) {
    let image = broker.cluster.image();
    let name = |id: &str| image.topic_name(&id.parse::<Uuid>().ok()?).cloned();
    let traffic = cloud.traffic().of_segments(|id| name(id).is_some());
    tallies(scrape, &[], &traffic.total);
    for (id, of_topic) in &traffic.topics {
        if let Some(topic) = name(id) {
            tallies(scrape, &[("topic", &topic)], of_topic);
        }
    }
}

fn tallies(scrape: &mut Scrape, labels: &[(&'static str, &str)], tallies: &Tallies) {
    let [put, get, delete] =
        [Request::Put, Request::Get, Request::Delete].map(|request| tallies.get(&request).copied().unwrap_or_default());
    for (metric, value) in [
        (&table::REMOTE_COPY_REQUESTS, put.requests),
        (&table::REMOTE_COPY_ERRORS, put.errors),
        (&table::REMOTE_COPY_BYTES, put.bytes),
        (&table::REMOTE_FETCH_REQUESTS, get.requests),
        (&table::REMOTE_FETCH_ERRORS, get.errors),
        (&table::REMOTE_FETCH_BYTES, get.bytes),
        (&table::REMOTE_DELETE_REQUESTS, delete.requests),
        (&table::REMOTE_DELETE_ERRORS, delete.errors),
    ] {
        scrape.set(metric, labels, value as f64);
    }
}
