//! How far this replica has verified its copy for a reassignment that removes others ([`crate::replica::handover`]).

use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

use super::Partition;
use crate::cluster::PartitionState;
use crate::types::BrokerId;

/// A removed broker that is away for longer counts as dead.
const RESTART_TIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct HandoverState {
    /// Set while a reassignment removes replicas.
    running: Mutex<Option<Box<Handover>>>,
    /// Outside the lock, because each fetch reads it.
    has_unverified_log: AtomicBool,
}

struct Handover {
    /// The offsets whose objects were downloaded. They begin at the lowest local start that a broker has told.
    checked: Range<i64>,
    /// The removed replicas that were in sync when the reassignment began, and have not told their local start yet.
    awaited: Vec<BrokerId>,
    began: Instant,
    /// Whether this replica was new when it began.
    is_new: bool,
    /// Whether it removes this replica, which is an old one and in sync.
    replaces_this: bool,
    /// The local start of a removed replica, if that has records which this one has evicted.
    older_start: Option<i64>,
}

impl Partition {
    pub(super) fn note_removals(&self, state: &PartitionState) {
        let handover = &mut *self.handover.running.lock();
        let own = &self.broker_id;
        let stays = !state.removing().is_empty() && !state.removing().contains(own);
        let is_new = stays && state.adding().contains(own) && !state.isr.contains(own);
        if !is_new {
            self.handover.has_unverified_log.store(false, Ordering::Release);
        } else if !handover.as_ref().is_some_and(|known| known.is_new) {
            // A broker that catches up with the metadata may not see the end of the reassignment before.
            *handover = None;
            self.handover.has_unverified_log.store(self.log.end_offset() > 0, Ordering::Release);
        }

        if state.removing().is_empty() {
            *handover = None;
        } else if handover.is_none() {
            let awaited = state.removing().iter().copied().filter(|broker| state.isr.contains(broker)).collect();
            *handover = Some(Box::new(Handover {
                checked: i64::MAX..i64::MAX,
                awaited,
                began: Instant::now(),
                is_new,
                replaces_this: false,
                older_start: None,
            }));
        }

        if let Some(handover) = handover {
            handover.replaces_this =
                state.removing().contains(own) && state.isr.contains(own) && !state.adding().contains(own);
        }
    }

    /// Whether the running reassignment ends only after another replica has read or copied this one's records.
    pub(in crate::replica) fn is_handed_over(&self) -> bool {
        self.handover.running.lock().as_ref().is_some_and(|handover| handover.replaces_this)
    }

    /// Whether this replica is to replace another, with records that it had before and has not read since.
    pub(in crate::replica) fn has_unverified_log(&self) -> bool {
        self.handover.has_unverified_log.load(Ordering::Acquire)
    }

    pub(in crate::replica) fn note_log_verified(&self) {
        self.handover.has_unverified_log.store(false, Ordering::Release);
    }

    pub(super) fn end_handover(&self) {
        *self.handover.running.lock() = None;
    }

    /// Whether the reassignment waits until this broker has told its local start.
    pub(in crate::replica) fn awaits_start_of(&self, broker: BrokerId) -> bool {
        let handover = &*self.handover.running.lock();
        handover.as_ref().is_some_and(|one| one.awaited.contains(&broker) && one.began.elapsed() < RESTART_TIME)
    }

    pub(in crate::replica) fn note_start_of(&self, broker: BrokerId, start_offset: i64) {
        if let Some(handover) = &mut *self.handover.running.lock() {
            handover.awaited.retain(|awaited| *awaited != broker);
            if start_offset < handover.checked.start {
                handover.checked = start_offset..start_offset;
            }
        }
    }

    /// A replica that the reassignment removes has records from this offset on, which this one has evicted.
    pub(in crate::replica) fn note_older_start(&self, start_offset: i64) {
        if let Some(handover) = &mut *self.handover.running.lock() {
            handover.older_start = Some(start_offset);
        }
    }

    /// From where the reassignment needs evicted records back on this disk. An upload of them would do too, but that
    /// may take a day, or be disabled.
    pub(crate) fn awaited_backfill(&self) -> Option<i64> {
        let older_start = self.handover.running.lock().as_ref()?.older_start?;
        let gap = self.untiered_gap();
        Some(older_start.max(gap.start)).filter(|offset| *offset < gap.end)
    }

    /// The first offset whose object is not checked yet. `None` if this replica knows of no reassignment.
    pub(in crate::replica) fn handed_over_end(&self) -> Option<i64> {
        self.handover.running.lock().as_ref().map(|handover| handover.checked.end)
    }

    pub(in crate::replica) fn note_handed_over(&self, end_offset: i64) {
        if let Some(handover) = &mut *self.handover.running.lock() {
            handover.checked.end = end_offset.max(handover.checked.start);
        }
    }
}
