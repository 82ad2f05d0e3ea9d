//! Compares docs/metrics.md with the table of metrics. To renew the page:
//!
//! `OTTLA_RENEW_DOCS=1 scripts/cargo.sh test -p ottla-base --lib reference_is_current`

use super::table::{ALL, Kind, Metric};
use crate::types::generated_page::check_or_renew;

/// The page is written by hand up to this line.
const MARKER: &str = "<!-- A test writes the rest of this page, from metrics/table.rs. -->\n";

/// Each section's title, and how its names begin. A metric is in the first section that fits.
const SECTIONS: &[(&str, &[&str])] = &[
    ("Ottla's own", &["ottla_"]),
    ("The process", &["process_"]),
    ("Topics and groups", &["kafka_broker", "kafka_topic_", "kafka_consumergroup_"]),
    ("Kafka's metrics", &[""]),
];

fn section_of(metric: &Metric) -> Option<&'static str> {
    let fits = |prefixes: &[&str]| prefixes.iter().any(|prefix| metric.name.starts_with(prefix));
    SECTIONS.iter().find(|(_, prefixes)| fits(prefixes)).map(|(title, _)| *title)
}

fn row(metric: &Metric) -> String {
    let names: Vec<String> = metric.names().map(|name| format!("`{name}`")).collect();
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "summary",
        Kind::Buckets => "histogram",
    };
    let help = metric.help.replace('|', "\\|");
    format!("| {} | {kind} | {} | {help} |\n", names.join("<br>"), metric.labels.join(", "))
}

fn section(title: &str) -> String {
    let rows: String = ALL.iter().copied().filter(|metric| section_of(metric) == Some(title)).map(row).collect();
    format!("\n## {title}\n\n| names | type | labels | meaning |\n|---|---|---|---|\n{rows}")
}

#[test]
fn the_reference_is_current() {
    check_or_renew("docs/metrics.md", |page| {
        let (by_hand, _) = page.split_once(MARKER).unwrap_or_else(|| panic!("docs/metrics.md lacks the line {MARKER}"));
        let sections: String = SECTIONS.iter().map(|(title, _)| section(title)).collect();
        format!("{by_hand}{MARKER}{sections}")
    });
}
