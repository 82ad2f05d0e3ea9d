//! Prometheus's histograms, from metrics-exporter-prometheus.

use metrics::{Histogram, Key, Label, Level, Metadata, Recorder};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

use super::table::Metric;

/// The upper bounds of the buckets. The bound 0.6 keeps idle fetches, which wait 500 ms, from looking like a second.
const BOUNDS_SECONDS: &[f64] =
    &[0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 0.6, 1.0, 2.0, 5.0, 10.0, 30.0];

/// A recorder of its own, not the global one: a process may run several brokers.
pub struct Buckets(PrometheusRecorder);

impl Buckets {
    pub fn new() -> Self {
        // The library refuses only an empty list.
        Self(PrometheusBuilder::new().set_buckets(BOUNDS_SECONDS).unwrap_or_default().build_recorder())
    }

    /// The values of `labels` must come from the program: the recorder never removes a series.
    pub fn series(&self, metric: &'static Metric, labels: &[(&'static str, String)]) -> Histogram {
        let labels: Vec<Label> = labels.iter().map(|(name, text)| Label::new(*name, text.clone())).collect();
        self.0.describe_histogram(metric.name.into(), None, metric.help.into());
        self.0.register_histogram(&Key::from_parts(metric.name, labels), &Metadata::new(metric.name, Level::INFO, None))
    }

    /// Sorts the recorded values into their buckets. Until then, each of them takes memory.
    pub fn upkeep(&self) {
        self.0.handle().run_upkeep();
    }

    /// All series in Prometheus's text format, without empty lines like the rest of the page.
    pub fn render(&self) -> String {
        self.0.handle().render().replace("\n\n", "\n")
    }
}
