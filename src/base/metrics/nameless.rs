//! The page of metrics for strangers: without the series that name a topic, a group, a user or a client.

use super::table::PUSHED_PREFIXES;

/// Labels whose values come from the program or its configuration. Any other label may hold a name.
const HARMLESS_LABELS: &[&str] = &[
    "acktype",
    "address",
    "broker",
    "current_state",
    "delayedoperation",
    "error",
    "featurename",
    "from",
    "id",
    "le",
    "listener",
    "log_dir",
    "logdirectory",
    "partition",
    "protocol",
    "quantile",
    "reason",
    "request",
    "state",
    "version",
];

/// Filters a page in Prometheus's text format.
pub fn without_names(page: &str) -> String {
    page.split_inclusive('\n').filter(|line| is_harmless(line)).collect()
}

fn is_harmless(line: &str) -> bool {
    let comment = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE "));
    if PUSHED_PREFIXES.iter().any(|prefix| comment.unwrap_or(line).starts_with(prefix)) {
        return false;
    }
    // Each part but the last ends with a label.
    let mut labels = line.rsplit("=\"").skip(1).filter_map(|part| part.rsplit(['{', ',']).next());
    comment.is_some() || labels.all(|label| HARMLESS_LABELS.contains(&label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_series_without_names_stay() {
        let kept = "# HELP a Bytes.\n# TYPE a counter\na 1\nb{request=\"Fetch\",quantile=\"0.5\"} 2\n";
        let named = [
            "a{topic=\"secret\"} 1",
            "c{partition=\"0\",consumergroup=\"x,state=\"} 1",
            "d{new_label=\"secret\"} 1",
            "# TYPE client_secret gauge",
            "client_secret{state=\"x\"} 1\n",
        ];
        assert_eq!(without_names(&format!("{kept}{}", named.join("\n"))), kept);
    }
}
