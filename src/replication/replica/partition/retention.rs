//! `retention.ms` and `retention.bytes` of a partition that has all its records on the disk.
//!
//! Kafka ages records without a timestamp by the time of their segment file. Here, the first check that meets one notes
//! the time and the high watermark. All such records below it expire a retention later.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Partition, ReplicaError};
use crate::log::LogError;
use crate::log::removal::Reason;
use crate::replica::clock_jumps::RetentionTime;
use crate::replica::rows::{self, UNTIMED_END, UNTIMED_EPOCH, UNTIMED_SEEN_AT};
use crate::store::Retention;
use crate::types::blocking::may_block;

/// The log had its records below this offset at this time.
#[derive(Clone, Copy)]
struct Sighting {
    end_offset: i64,
    at_ms: i64,
}

impl Partition {
    /// Removes records after the topic's retention (`cleanup.policy=delete`). Returns the new log start offset if it
    /// has moved.
    pub async fn retain(&self, time: &RetentionTime) -> Result<Option<i64>, ReplicaError> {
        let config = self.config();
        if !config.cleanup_delete || self.is_tiered() || self.gone.load(Ordering::Acquire) {
            return Ok(None);
        }
        let is_unchanged = || Arc::ptr_eq(&config, &self.config());
        let retention = Retention {
            older_than_ms: (config.retention_ms >= 0).then(|| time.expired_before_ms(config.retention_ms)),
            keep_bytes: u64::try_from(config.retention_bytes).ok(),
            end_offset: self.high_watermark(),
            untimed_end_offset: i64::MAX,
        };
        let Some(older_than_ms) = retention.older_than_ms else {
            let is_limited = retention.keep_bytes.is_some();
            return Ok(if is_limited {
                self.log.retain(retention, Reason::Retention, is_unchanged).await?
            } else {
                None
            });
        };

        let furthest_start = self.log.retained_from(retention).await?;
        if furthest_start <= self.log.start_offset() {
            return Ok(None);
        }

        // One from a clock that was ahead would keep all later records too.
        let sighting = may_block(|| self.last_sighting())?.filter(|seen| seen.at_ms <= time.now_ms);
        let expired = sighting.filter(|seen| seen.at_ms < older_than_ms);
        let untimed_end_offset = expired.map_or(0, |seen| seen.end_offset);
        let moved =
            self.log.retain(Retention { untimed_end_offset, ..retention }, Reason::Retention, is_unchanged).await?;

        let start_offset = self.log.start_offset();
        let is_ageing = expired.is_none() && sighting.is_some_and(|seen| seen.end_offset > start_offset);
        if start_offset < furthest_start && !is_ageing {
            may_block(|| self.note(Sighting { end_offset: retention.end_offset, at_ms: time.now_ms }))?;
        }
        Ok(moved)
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

    fn epoch_before(&self, end_offset: i64) -> Result<Option<i64>, LogError> {
        Ok(self.log.epoch_at(end_offset - 1)?.map(i64::from))
    }
}
