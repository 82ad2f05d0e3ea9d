//! kafka_exporter's metrics for the whole cluster on one page. Its dashboards read a single instance.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::cluster::{Answers, Asker, Subject};
use super::lag::{self, LagReport};
use super::{Status, gauges};
use crate::api::Broker;
use crate::cluster::MetadataImage;
use crate::metrics::{Scrape, table};

/// What only one broker knows. Other nodes read it, so a new field needs a default.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Share {
    partitions: Vec<Offsets>,
    lag: LagReport,
}

#[derive(Serialize, Deserialize)]
struct Offsets {
    topic: String,
    partition: i32,
    log_start_offset: i64,
    high_watermark: i64,
}

impl Status {
    /// Asks the brokers that are alive. `None` until this node serves clients.
    pub async fn exporter_page(self: &Arc<Self>, asker: &Asker) -> Option<String> {
        let broker = self.progress.broker()?;
        let image = broker.cluster.image();
        let alive = image.brokers().filter(|known| !known.fenced).map(|known| known.id).collect();
        let answers = self.ask_nodes(broker, alive, (asker, &Subject::Exporter), self.exporter_share()).await;

        let with_partitions = broker.config().metrics_partition_series;
        self.report(move |_| page(&image, &answers, with_partitions)).await.ok()
    }

    pub(super) async fn exporter_share(self: &Arc<Self>) -> Result<Share, String> {
        let share = self.report(|status| {
            let broker = status.progress.broker()?;
            Some(Share { partitions: led_partitions(broker), lag: lag::report(broker, &status.lags) })
        });
        share.await.map(Option::unwrap_or_default).map_err(|error| error.to_string())
    }
}

fn led_partitions(broker: &Broker) -> Vec<Offsets> {
    let all = broker.replicas.partitions();
    let led = all.iter().filter(|partition| partition.check_leader(-1).is_ok());
    led.map(|partition| Offsets {
        topic: partition.topic().to_string(),
        partition: partition.id().partition,
        log_start_offset: partition.start_offset(),
        high_watermark: partition.high_watermark(),
    })
    .collect()
}

/// The series that follow from the metadata alone. On `/metrics`, only the quorum's leader has them.
pub(super) fn brokers_and_topics(image: &MetadataImage, scrape: &mut Scrape) {
    // As clients see them.
    let alive = || image.brokers().filter(|known| !known.fenced);
    scrape.set(&table::BROKERS, &[], alive().count() as f64);
    for known in alive() {
        let endpoint = known.endpoints.first();
        let address = endpoint.map_or_else(String::new, |endpoint| format!("{}:{}", endpoint.host, endpoint.port));
        scrape.set(&table::BROKER_INFO, &[("id", &known.id.to_string()), ("address", &address)], 1.0);
    }

    for topic in image.topics() {
        scrape.set(&table::TOPIC_PARTITIONS, &[("topic", &topic.name)], f64::from(topic.partition_count()));
    }
}

fn page(image: &MetadataImage, answers: &Answers<Share>, with_partitions: bool) -> String {
    let mut scrape = Scrape::default();
    scrape.set(&table::MISSING_BROKERS, &[], answers.missing.len() as f64);
    brokers_and_topics(image, &mut scrape);
    if with_partitions {
        partitions(image, answers, &mut scrape);
    }

    // By name, because two brokers report a group that has just moved.
    let groups = answers.reports.values().flat_map(|share| &share.lag.groups);
    let groups: BTreeMap<_, _> = groups.map(|lag| (&lag.group, lag)).collect();
    for lag in groups.values() {
        gauges::group_lag(lag, with_partitions, &mut scrape);
    }
    scrape.page()
}

fn partitions(image: &MetadataImage, answers: &Answers<Share>, scrape: &mut Scrape) {
    let told = answers.reports.values().flat_map(|share| &share.partitions);
    let told: BTreeMap<_, _> = told.map(|offsets| ((offsets.topic.as_str(), offsets.partition), offsets)).collect();

    for topic in image.topics() {
        for (index, state) in (0_i32..).zip(&topic.partitions) {
            let partition = index.to_string();
            let labels: &[(&'static str, &str)] = &[("topic", &topic.name), ("partition", &partition)];
            let is_under_replicated = state.isr.len() < state.replicas.len();
            scrape.set(&table::TOPIC_PARTITION_LEADER, labels, f64::from(state.leader));
            scrape.set(&table::TOPIC_PARTITION_LEADER_IS_PREFERRED, labels, f64::from(state.has_preferred_leader()));
            scrape.set(&table::TOPIC_PARTITION_REPLICAS, labels, state.replicas.len() as f64);
            scrape.set(&table::TOPIC_PARTITION_IN_SYNC_REPLICA, labels, state.isr.len() as f64);
            scrape.set(&table::TOPIC_PARTITION_UNDER_REPLICATED, labels, f64::from(is_under_replicated));

            if let Some(offsets) = told.get(&(&*topic.name, index)) {
                scrape.set(&table::TOPIC_PARTITION_CURRENT_OFFSET, labels, offsets.high_watermark as f64);
                scrape.set(&table::TOPIC_PARTITION_OLDEST_OFFSET, labels, offsets.log_start_offset as f64);
            }
        }
    }
}
