//! `retention.ms` and `retention.bytes` of a partition that has all its records on the disk.
//!
//! Kafka ages records without a timestamp by the time of their segment file. Here, the first check that meets one notes
//! the time and the high watermark. All such records below it expire a retention later.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Partition, ReplicaError};
use crate::config::TopicConfig;
use crate::log::LogError;
use crate::log::read::ReadRange;
use crate::log::removal::Reason;
use crate::protocol::record_batch::BatchView;
use crate::replica::clock_jumps::RetentionTime;
use crate::replica::rows::{self, UNTIMED_END, UNTIMED_EPOCH, UNTIMED_SEEN_AT};
use crate::store::{Retention, RunInfo};
use crate::types::blocking::may_block;

const RUNS_AT_ONCE: usize = 1000;

/// The log had its records below this offset at this time.
#[derive(Clone, Copy)]
struct Sighting {
    end_offset: i64,
    at_ms: i64,
}

/// How far a round of retention may delete. Take it before the quorum confirms the settings: later records may have been
/// written under a longer retention, which this broker has not heard of yet.
#[derive(Clone, Copy)]
pub struct RetentionLimit {
    high_watermark: i64,
    /// Where `retention.bytes` let the log start. Later records must not push earlier ones out either.
    start_by_size: i64,
    truncations: usize,
    needs_room: bool,
}

impl Partition {
    /// `needs_room`: its log directory is nearly full.
    pub async fn retention_limit(&self, needs_room: bool) -> Result<RetentionLimit, ReplicaError> {
        let config = self.config();
        let truncations = self.log.truncations();
        let high_watermark = self.high_watermark();

        let start_by_size = match by_size(&config, high_watermark).filter(|_| self.expires_on_disk(&config)) {
            Some(retention) => self.log.retained_from(retention).await?,
            None => 0,
        };
        Ok(RetentionLimit { high_watermark, start_by_size, truncations, needs_room })
    }

    /// Removes records after the topic's retention (`cleanup.policy=delete`). Returns the new log start offset if it
    /// has moved.
    pub async fn retain(&self, limit: RetentionLimit, time: &RetentionTime) -> Result<Option<i64>, ReplicaError> {
        let config = self.config();
        if !self.expires_on_disk(&config) {
            return Ok(None);
        }

        let still_applies = || Arc::ptr_eq(&config, &self.config()) && self.log.truncations() == limit.truncations;
        let mut moved = None;
        if let Some(retention) = by_size(&config, limit.start_by_size)
            && limit.start_by_size > self.log.start_offset()
        {
            let may_delete = || still_applies() && self.decides_on_retention(limit);
            moved = self.log.retain(retention, Reason::Retention, may_delete).await?;
        }
        if config.retention_ms >= 0 {
            moved = self.retain_by_age(&config, limit, time, still_applies).await?.or(moved);
        }
        Ok(moved)
    }

    fn expires_on_disk(&self, config: &TopicConfig) -> bool {
        config.cleanup_delete && !self.is_tiered() && !self.gone.load(Ordering::Acquire)
    }

    /// A follower takes its leader's log start. With a start of its own, a wrong setting that only its check has met
    /// would stay unnoticed until it leads, and then delete on all replicas. But a full disk must get room without a leader.
    fn decides_on_retention(&self, limit: RetentionLimit) -> bool {
        let leadership = self.leadership();
        limit.needs_room || leadership.replicas <= 1 || leadership.leader == self.broker_id
    }

    async fn retain_by_age(
        &self,
        config: &TopicConfig,
        limit: RetentionLimit,
        time: &RetentionTime,
        still_applies: impl Fn() -> bool + Sync,
    ) -> Result<Option<i64>, ReplicaError> {
        let older_than_ms = time.expired_before_ms(config.retention_ms);
        let retention = Retention {
            older_than_ms: Some(older_than_ms),
            keep_bytes: None,
            end_offset: limit.high_watermark.min(self.high_watermark()),
            untimed_end_offset: i64::MAX,
        };
        let furthest_start = self.log.retained_from(retention).await?;
        if furthest_start <= self.log.start_offset() {
            return Ok(None);
        }

        // One from a clock that was ahead would keep all later records too.
        let sighting = may_block(|| self.last_sighting())?.filter(|seen| seen.at_ms <= time.now_ms);
        let expired = sighting.filter(|seen| seen.at_ms < older_than_ms);
        let untimed_end_offset = expired.map_or(0, |seen| seen.end_offset);
        // Nobody here knows the age of the records in a hole. Other replicas would follow the start, and delete them.
        let first_hole = self.gap().filter(|_| self.look_at_damage(|damage| damage.has_holes));
        let end_offset = self.start_of_late_runs(furthest_start, config).await?.min(first_hole.unwrap_or(i64::MAX));
        let limits = Retention { untimed_end_offset, end_offset, ..retention };
        let may_delete = || still_applies() && self.decides_on_retention(limit);
        let moved = self.log.retain(limits, Reason::Retention, may_delete).await?;

        let start_offset = self.log.start_offset();
        let is_used_up = expired.is_some() && self.decides_on_retention(limit);
        let is_ageing = !is_used_up && sighting.is_some_and(|seen| seen.end_offset > start_offset);
        if start_offset < end_offset && !is_ageing && still_applies() {
            may_block(|| self.note(Sighting { end_offset: retention.end_offset, at_ms: time.now_ms }))?;
        }
        Ok(moved)
    }

    /// Kafka ages whole segments, so a transaction of records with old event times lives as long as its marker there.
    ///
    /// A run is **late** if it had expired already when the first kept one was written, and could share a segment with it.
    /// If late runs end in a transaction just before `kept_from`, this returns their start. Otherwise `kept_from`.
    async fn start_of_late_runs(&self, kept_from: i64, config: &TopicConfig) -> Result<i64, LogError> {
        let place = self.log.place();
        let around = place.store.list_runs(place.local_id, kept_from - 1, 2).await?;
        let [last_expired, first_kept] = around[..] else { return Ok(kept_from) };
        let is_late = |run: &RunInfo| {
            let earlier_ms = first_kept.max_timestamp_ms.saturating_sub(run.max_timestamp_ms);
            run.max_timestamp_ms >= 0 && config.retention_ms < earlier_ms && earlier_ms <= config.segment_ms
        };
        if !is_late(&last_expired) || !self.may_end_in_transaction(&last_expired).await {
            return Ok(kept_from);
        }

        let mut late: VecDeque<RunInfo> = VecDeque::new();
        let mut segment_bytes = first_kept.length_bytes;
        let mut from_offset = self.log.start_offset();
        while from_offset < kept_from {
            let runs = place.store.list_runs(place.local_id, from_offset, RUNS_AT_ONCE).await?;
            from_offset = runs.last().map_or(kept_from, |last| last.last_offset + 1);
            for run in runs.into_iter().take_while(|run| run.last_offset < kept_from) {
                late.push_back(run);
                segment_bytes += run.length_bytes;
                while (!is_late(&run) || segment_bytes > u64::from(config.segment_bytes.unsigned_abs()))
                    && let Some(first) = late.pop_front()
                {
                    segment_bytes -= first.length_bytes;
                }
            }
        }
        Ok(late.front().map_or(kept_from, |first| first.base_offset))
    }

    async fn may_end_in_transaction(&self, run: &RunInfo) -> bool {
        let (from_offset, end_offset) = (run.last_offset, run.last_offset + 1);
        let last = ReadRange { from_offset, end_offset, max_bytes: 1, at_least_one: true, most_bytes: usize::MAX };
        let Ok(records) = self.log.read_once(&last).await else { return true };

        let batch = records.pieces.first().and_then(|piece| BatchView::parse(piece).ok());
        batch.is_some_and(|batch| batch.header.attributes.is_transactional() && !batch.header.attributes.is_control())
    }

    fn last_sighting(&self) -> Result<Option<Sighting>, LogError> {
        let place = self.log.place();
        let rows = rows::read(&*place.store, place.local_id)?;
        let Some((end_offset, at_ms)) = rows.number(UNTIMED_END).zip(rows.number(UNTIMED_SEEN_AT)) else {
            return Ok(None);
        };

        // After a truncation, newer records have these offsets.
        let has_same_records = rows.number(UNTIMED_EPOCH) == self.epoch_before(end_offset)?;
        Ok((has_same_records && end_offset <= self.log.end_offset()).then_some(Sighting { end_offset, at_ms }))
    }

    fn note(&self, sighting: Sighting) -> Result<(), LogError> {
        Ok(self.log.store_rows(vec![
            rows::row(UNTIMED_END, Some(sighting.end_offset)),
            rows::row(UNTIMED_EPOCH, self.epoch_before(sighting.end_offset)?),
            rows::row(UNTIMED_SEEN_AT, Some(sighting.at_ms)),
        ])?)
    }

    /// For a truncation after which newer records have the same offsets and the same leader epoch.
    pub(super) fn forget_sighting(&self) -> Result<(), LogError> {
        Ok(self.log.store_rows(vec![rows::row(UNTIMED_END, None)])?)
    }

    fn epoch_before(&self, end_offset: i64) -> Result<Option<i64>, LogError> {
        Ok(self.log.epoch_at(end_offset - 1)?.map(i64::from))
    }
}

/// `None` without `retention.bytes`.
fn by_size(config: &TopicConfig, end_offset: i64) -> Option<Retention> {
    let keep_bytes = u64::try_from(config.retention_bytes).ok()?;
    Some(Retention { older_than_ms: None, keep_bytes: Some(keep_bytes), end_offset, untimed_end_offset: i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::partition::tests::{ME, append, fixture, led_by, open};

    #[tokio::test]
    async fn no_record_expires_behind_a_hole_that_waits_for_another_replica() {
        let (store, partition) = fixture();
        partition.set_leadership(&led_by(ME, 0, 1, 1));
        append(&partition).unwrap().done().await.unwrap();
        partition.log().store_rows(vec![rows::row(rows::GAP, Some(0))]).unwrap();

        let repaired = open(&store);
        repaired.set_leadership(&led_by(ME, 0, 1, 1));
        assert_eq!(repaired.find_gap(), Some(0));
        let mut much_later = RetentionTime::default();
        much_later.now_ms = i64::MAX / 2;
        let limit = repaired.retention_limit(false).await.unwrap();
        assert_eq!(repaired.retain(limit, &much_later).await, Ok(None));

        repaired.change_damage(|damage| *damage = Default::default());
        assert_eq!(repaired.retain(limit, &much_later).await, Ok(Some(1)));
    }

    #[tokio::test]
    async fn a_follower_leaves_retention_to_its_leader_unless_its_disk_is_full() {
        let mut much_later = RetentionTime::default();
        much_later.now_ms = i64::MAX / 2;

        for (retention_ms, retention_bytes, start) in [(1, -1, 2), (-1, 1, 1)] {
            let (_store, partition) = fixture();
            let mut config = (*partition.config()).clone();
            config.retention_ms = retention_ms;
            config.retention_bytes = retention_bytes;
            partition.set_config(Arc::new(config));
            partition.set_leadership(&led_by(ME, 0, 1, 1));
            for _ in 0..2 {
                append(&partition).unwrap().done().await.unwrap();
            }
            partition.set_leadership(&led_by(ME + 1, 1, 2, 2));

            for (is_full, moved) in [(false, None), (true, Some(start))] {
                let limit = partition.retention_limit(is_full).await.unwrap();
                assert_eq!(partition.retain(limit, &much_later).await, Ok(moved));
            }
        }
    }

    #[tokio::test]
    async fn records_that_come_after_the_confirmation_let_nothing_expire() {
        let mut much_later = RetentionTime::default();
        much_later.now_ms = i64::MAX / 2;

        for (retention_ms, retention_bytes, starts) in [(1, -1, [2, 4]), (-1, 1, [1, 3])] {
            let (_store, partition) = fixture();
            let mut config = (*partition.config()).clone();
            config.retention_ms = retention_ms;
            config.retention_bytes = retention_bytes;
            partition.set_config(Arc::new(config));
            partition.set_leadership(&led_by(ME, 0, 1, 1));
            let append_two = async || {
                for _ in 0..2 {
                    append(&partition).unwrap().done().await.unwrap();
                }
            };

            append_two().await;
            let limit = partition.retention_limit(false).await.unwrap();
            append_two().await;
            assert_eq!(partition.retain(limit, &much_later).await, Ok(Some(starts[0])));

            let next_limit = partition.retention_limit(false).await.unwrap();
            assert_eq!(partition.retain(next_limit, &much_later).await, Ok(Some(starts[1])));
        }
    }
}
