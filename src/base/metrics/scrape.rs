//! Collects the series of one scrape and writes them in Prometheus's text format, under all names of each metric.

use super::table::{self, Kind, Metric};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Suffixes of a summary: nothing for its quantiles.
const SUMMARY_PARTS: &[&str] = &["", "_sum", "_count"];
const WHOLE: &[&str] = &[""];

/// The series of one metric. Each line has labels, a space and the value. The name is added when the page is written.
struct Family {
    metric: &'static Metric,
    series: usize,
    lines: String,
}

#[derive(Default)]
pub struct Scrape {
    /// Sorted by name, because the format wants a metric's series together.
    families: BTreeMap<&'static str, Family>,
    /// The lines of metrics that clients have pushed, by name.
    pushed: BTreeMap<String, String>,
    /// Series beyond their metric's limit.
    left_out: usize,
}

impl Scrape {
    /// Adds a series of a gauge or counter. If the metric has its maximum number of series, the series is left out and
    /// counted.
    pub fn set(&mut self, metric: &'static Metric, labels: &[(&'static str, &str)], value: f64) {
        if let Some(wrong) =
            misuse(metric, metric.kind, labels)
                .or(matches!(metric.kind, Kind::Histogram | Kind::Buckets).then_some("it needs a handle"))
        {
            tracing::error!(
                metric = metric.name,
                wrong,
                "the use of a metric does not match its row in src/base/metrics/table.rs"
            );
            return;
        }
        if let Some(lines) = self.lines(metric) {
            write_labels(lines, labels.iter().copied());
            let _ = writeln!(lines, " {value}");
        }
    }

    /// Adds a series that a client has pushed, so its metric is not in the table. `series` is the name with the first
    /// labels, and `labels` has the others: `name{a="1",` and `b="2"`. The caller limits the number of series. The name
    /// must begin with one of [`table::PUSHED_PREFIXES`].
    pub fn set_pushed(&mut self, series: &str, labels: &str, value: f64) {
        let (name, first_labels) = series.split_at(series.find('{').unwrap_or(series.len()));
        if !self.pushed.contains_key(name) {
            self.pushed.insert(name.to_owned(), String::new());
        }
        if let Some(lines) = self.pushed.get_mut(name) {
            let _ = writeln!(lines, "{name}{first_labels}{labels}}} {value}");
        }
    }

    /// Counts series that had no place.
    pub fn leave_out(&mut self, series: usize) {
        self.left_out += series;
    }

    /// Adds a series that comes from a handle.
    pub(super) fn add(&mut self, metric: &'static Metric, labels: &[(&'static str, String)], value: f64) {
        if let Some(lines) = self.lines(metric) {
            write_labels(lines, labels.iter().map(|(name, text)| (*name, text.as_str())));
            let _ = writeln!(lines, " {value}");
        }
    }

    /// Adds a summary. `parts` has the quantiles with their label; sum and count follow.
    pub(super) fn add_summary(
        &mut self,
        metric: &'static Metric,
        labels: &[(&'static str, String)],
        quantiles: impl Iterator<Item = (&'static str, f64)>,
        sum: f64,
        count: u64,
    ) {
        let Some(lines) = self.lines(metric) else { return };
        let labels = || labels.iter().map(|(name, text)| (*name, text.as_str()));
        for (quantile, value) in quantiles {
            write_labels(lines, labels().chain([("quantile", quantile)]));
            let _ = writeln!(lines, " {value}");
        }
        for (suffix, value) in [("_sum", sum), ("_count", count as f64)] {
            lines.push_str(suffix);
            write_labels(lines, labels());
            let _ = writeln!(lines, " {value}");
        }
    }

    /// `None` if the metric has its maximum number of series.
    fn lines(&mut self, metric: &'static Metric) -> Option<&mut String> {
        let family =
            self.families.entry(metric.name).or_insert_with(|| Family { metric, series: 0, lines: String::new() });
        if family.series >= metric.max_series {
            self.left_out += 1;
            return None;
        }
        family.series += 1;
        Some(&mut family.lines)
    }

    pub fn page(mut self) -> String {
        let left_out = self.left_out;
        self.set(&table::SERIES_LEFT_OUT, &[], left_out as f64);
        let bytes: usize =
            self.families.values().map(|family| family.lines.len() * (2 + family.metric.also.len())).sum();
        let mut page = String::with_capacity(bytes * 2);
        for family in self.families.values() {
            let metric = family.metric;
            for name in metric.names() {
                let parts = if metric.kind == Kind::Histogram { SUMMARY_PARTS } else { WHOLE };
                for part in parts {
                    let kind = type_of(metric.kind, name);
                    let _ = writeln!(page, "# HELP {name}{part} {}\n# TYPE {name}{part} {kind}", metric.help);
                    // Labels begin with a brace, a value with a space.
                    let of_part =
                        |line: &&str| line.strip_prefix(part).is_some_and(|rest| rest.starts_with(['{', ' ']));
                    for line in family.lines.lines().filter(of_part) {
                        page.push_str(name);
                        page.push_str(line);
                        page.push('\n');
                    }
                }
            }
        }
        for (name, lines) in &self.pushed {
            // A client's counters end with `_total`.
            let kind = if name.ends_with("_total") { Kind::Counter } else { Kind::Gauge };
            let kind = type_of(kind, name);
            let _ = writeln!(page, "# HELP {name} Pushed by clients (KIP-714).\n# TYPE {name} {kind}");
            page.push_str(lines);
        }
        page
    }
}

/// The type in Prometheus's format. A name that breaks the format's conventions (a counter without `_total`, a gauge
/// with a histogram's suffix) is "untyped", which tools accept. Summaries are untyped too: Prometheus 3 would change
/// the quantile 0.50 to 0.5, and dashboards would not find it.
fn type_of(kind: Kind, name: &str) -> &'static str {
    match kind {
        Kind::Counter if name.ends_with("_total") => "counter",
        Kind::Gauge if !["_total", "_count", "_sum", "_bucket"].iter().any(|ending| name.ends_with(ending)) => "gauge",
        Kind::Counter | Kind::Gauge | Kind::Histogram | Kind::Buckets => "untyped",
    }
}

fn write_labels<'a>(line: &mut String, labels: impl Iterator<Item = (&'static str, &'a str)>) {
    let mut any = false;
    for (name, text) in labels {
        line.push(if any { ',' } else { '{' });
        any = true;
        write_label(line, name, text);
    }
    if any {
        line.push('}');
    }
}

/// Writes `name="text"`.
pub fn write_label(line: &mut String, name: &str, text: &str) {
    line.push_str(name);
    line.push_str("=\"");
    for c in text.chars() {
        match c {
            '\\' => line.push_str("\\\\"),
            '"' => line.push_str("\\\""),
            '\n' => line.push_str("\\n"),
            other => line.push(other),
        }
    }
    line.push('"');
}

/// Why a metric cannot be used like this.
pub(super) fn misuse(metric: &Metric, kind: Kind, labels: &[(&'static str, &str)]) -> Option<&'static str> {
    let is_known = |name: &str| metric.labels.contains(&name);
    if metric.kind != kind {
        Some("it is of another kind")
    } else if !labels.iter().all(|(name, _)| is_known(name)) {
        Some("it has no such label")
    } else {
        None
    }
}
