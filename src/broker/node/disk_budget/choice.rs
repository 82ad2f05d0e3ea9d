//! Chooses which records leave a full disk: first those that every active group has read, then the others. In both
//! steps the oldest go first, whichever broker leads their partition.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use crate::replica::{Partition, ReplicaManager};
use crate::store::{RunInfo, StoreError};

/// One choice takes no more, so that its runs fit into memory. The next one comes a moment later.
const MOST_CHOSEN_BYTES: u64 = 256 * 1024 * 1024;

/// So many runs are searched for a plausible timestamp.
const MOST_FUTURE_RUNS: usize = 1000;

/// How far a log may be cut.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Every active group has read the records before this offset.
    pub read_offset: i64,
    /// No record from this offset on may go.
    pub end_offset: i64,
    /// A later timestamp is a producer's mistake.
    pub latest_plausible_ms: i64,
}

struct Candidate {
    bounds: Bounds,
    /// From the log's start on.
    runs: Vec<RunInfo>,
}

impl Candidate {
    /// The timestamp of this run, or of a later one if this run's is in the future. Otherwise one such record would
    /// make all other logs lose their records first. A run without timestamps takes a later one's too.
    fn plausible_timestamp_ms(&self, position: usize) -> Option<i64> {
        let runs = self.runs.iter().skip(position).take(MOST_FUTURE_RUNS);
        runs.filter(|run| !run.lacks_timestamps())
            .map(|run| run.max_timestamp_ms)
            .find(|ms| *ms <= self.bounds.latest_plausible_ms)
    }

    /// Whether the rank of this run depends on runs that are not listed yet.
    fn needs_more(&self, position: usize) -> bool {
        self.runs.len() < position + MOST_FUTURE_RUNS && self.plausible_timestamp_ms(position).is_none()
    }
}

/// The records of a partition before `offset` are chosen.
pub struct Cut {
    pub partition: Arc<Partition>,
    pub offset: i64,
}

/// Returns how many runs each candidate loses, so that `wanted_bytes` become free, or as much as may.
fn choose(candidates: &[Candidate], wanted_bytes: u64) -> Vec<usize> {
    let rank = |number: usize, position: usize| {
        let candidate @ Candidate { bounds, runs } = candidates.get(number)?;
        let run = runs.get(position).filter(|run| run.last_offset < bounds.end_offset)?;
        let is_unread = run.last_offset >= bounds.read_offset;
        let own_ms = if run.lacks_timestamps() { bounds.latest_plausible_ms } else { run.max_timestamp_ms };
        let timestamp_ms = candidate.plausible_timestamp_ms(position).unwrap_or(own_ms);
        Some(Reverse((is_unread, timestamp_ms, number, run.length_bytes)))
    };
    let mut next: BinaryHeap<_> = (0..candidates.len()).filter_map(|number| rank(number, 0)).collect();

    let mut counts = vec![0; candidates.len()];
    let mut chosen_bytes = 0;
    while chosen_bytes < wanted_bytes
        && let Some(Reverse((_, _, number, length_bytes))) = next.pop()
    {
        chosen_bytes += length_bytes;
        counts[number] += 1;
        next.extend(rank(number, counts[number]));
    }
    counts
}

/// Lists as many runs as [`choose`] needs, and returns its choice. Changes nothing. It chooses nothing while the disk
/// of one of these logs hangs.
///
/// # Errors
/// If a log cannot be listed. It may have the oldest records, so no others are chosen in their place.
pub async fn oldest(
    replicas: &ReplicaManager,
    partitions: &[Arc<Partition>],
    bounds: impl Fn(&Partition) -> Bounds,
    wanted_bytes: u64,
) -> Result<Vec<Cut>, StoreError> {
    let candidate = |partition: &Arc<Partition>| Candidate { bounds: bounds(partition), runs: Vec::new() };
    let mut candidates: Vec<Candidate> = partitions.iter().map(candidate).collect();

    loop {
        let counts = choose(&candidates, wanted_bytes.min(MOST_CHOSEN_BYTES));
        let mut has_more = false;
        for ((candidate, partition), count) in candidates.iter_mut().zip(partitions).zip(&counts) {
            if candidate.needs_more(*count) {
                let listed = replicas.unless_stalled(partition.log(), list_more(candidate, partition)).await;
                let Some(listed) = listed else { return Ok(Vec::new()) };
                has_more |= listed?;
            }
        }
        if has_more {
            continue;
        }

        let cuts = candidates.iter().zip(partitions).zip(counts).filter_map(|((candidate, partition), count)| {
            let last = candidate.runs.get(count.checked_sub(1)?)?;
            Some(Cut { partition: Arc::clone(partition), offset: last.last_offset + 1 })
        });
        return Ok(cuts.collect());
    }
}

/// Returns whether there were more runs.
async fn list_more(candidate: &mut Candidate, partition: &Partition) -> Result<bool, StoreError> {
    let offset = candidate.runs.last().map_or(partition.log().start_offset(), |last| last.last_offset + 1);
    if offset >= candidate.bounds.end_offset {
        return Ok(false);
    }

    let place = partition.log().place();
    let runs = place.store.list_runs(place.local_id, offset, 2 * candidate.runs.len() + 2).await?;
    candidate.runs.extend_from_slice(&runs);
    Ok(!runs.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One run of ten records and 100 bytes for each timestamp.
    fn log(timestamps_ms: &[i64], read_offset: i64, end_offset: i64) -> Candidate {
        let run = |(number, timestamp_ms): (i64, &i64)| RunInfo {
            base_offset: number * 10,
            last_offset: number * 10 + 9,
            max_timestamp_ms: *timestamp_ms,
            length_bytes: 100,
        };
        let bounds = Bounds { read_offset, end_offset, latest_plausible_ms: 100 };
        Candidate { bounds, runs: (0..).zip(timestamps_ms).map(run).collect() }
    }

    #[test]
    fn the_oldest_runs_of_all_logs_go_and_no_more_than_needed() {
        let logs = [log(&[1, 3, 9], 0, 30), log(&[2, 4, 5], 0, 30), log(&[8], 0, 10)];
        assert_eq!(choose(&logs, 0), [0, 0, 0]);
        assert_eq!(choose(&logs, 300), [2, 1, 0]);
        assert_eq!(choose(&logs, 401), [2, 3, 0]);
    }

    #[test]
    fn unread_records_go_last_however_old_they_are() {
        let logs = [log(&[1, 2], 9, 20), log(&[7, 8, 9], 20, 30)];
        assert_eq!(choose(&logs, 200), [0, 2]);
        assert_eq!(choose(&logs, 300), [1, 2]);
    }

    #[test]
    fn nothing_goes_beyond_the_end_offset() {
        assert_eq!(choose(&[log(&[1, 2, 3], i64::MAX, 19), log(&[], 0, 0)], u64::MAX), [1, 0]);
    }

    #[test]
    fn a_timestamp_from_the_future_does_not_shield_its_log() {
        assert_eq!(choose(&[log(&[900, 1, 2], 0, 30), log(&[5, 6], 0, 20)], 300), [3, 0]);
        assert_eq!(choose(&[log(&[900, 9], 0, 20), log(&[5, 6], 0, 20)], 200), [0, 2]);
        assert!(log(&[1, 900], 0, 30).needs_more(1) && !log(&[900, 1], 0, 30).needs_more(0));
    }

    #[test]
    fn a_run_without_timestamps_is_not_the_oldest() {
        assert_eq!(choose(&[log(&[-1, 9], 0, 20), log(&[5], 0, 10)], 100), [0, 1]);
        assert_eq!(choose(&[log(&[-1, 2], 0, 20), log(&[5], 0, 10)], 100), [1, 0]);
        assert_eq!(choose(&[log(&[-1], 0, 10), log(&[5], 0, 10)], 100), [0, 1]);
    }

    #[test]
    fn an_old_timestamp_does_not_take_the_newer_runs_before_it() {
        assert_eq!(choose(&[log(&[9, 1], 0, 20), log(&[5, 6], 0, 20)], 200), [0, 2]);
    }
}
