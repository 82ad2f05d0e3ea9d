//! Estimates how fast Kafka's logs grew. It goes by the records' timestamps, because a copied file has a new time.

use super::survey::{KafkaLog, Survey};
use super::walk::Walk;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The average over the segments that Kafka wrote to on its last day.
pub fn bytes_per_hour(survey: &Survey, now_ms: i64) -> u64 {
    let segments = survey.partitions.iter().flat_map(|log| &log.recovered.segments);
    let filled = segments.filter(|segment| segment.content.length_bytes > 0);
    let end_ms = filled.map(|segment| segment.content.max_timestamp_ms).max().unwrap_or(0).min(now_ms);
    survey.partitions.iter().filter_map(|log| of_partition(survey, log, end_ms)).sum()
}

fn of_partition(survey: &Survey, log: &KafkaLog, end_ms: i64) -> Option<u64> {
    let recent =
        || log.recovered.segments.iter().skip_while(|segment| segment.content.max_timestamp_ms < end_ms - DAY_MS);
    let bytes: u64 = recent().map(|segment| segment.content.length_bytes).sum();

    // A running Kafka may have deleted the oldest ones meanwhile.
    let begin_ms = recent().find_map(|segment| {
        let path = survey.path.join(log.folder_name()).join(&segment.files.log);
        let first = Walk::open(&path, segment.files.base_offset, None).ok()?.peek().ok()??;
        Some(first.header.map(|header| header.max_timestamp_ms).filter(|ms| *ms > 0).unwrap_or(end_ms - DAY_MS))
    })?;
    let span_ms = end_ms.saturating_sub(begin_ms).max(MINUTE_MS);
    Some((bytes as f64 * HOUR_MS as f64 / span_ms as f64) as u64)
}
