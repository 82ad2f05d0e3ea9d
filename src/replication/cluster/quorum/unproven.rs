//! Tells a leader that the quorum may have forgotten committed entries, so that the schema ids must jump.
//!
//! A leader has all committed entries only if none of the voters that elected it has lost any. So a voter whose disk may
//! have gone back says so with each vote, and the leader notes it in its first entry. The voter is proven again when it
//! has caught up with a leader. A rolling restart thus causes no jump.

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::broker_messages::{BrokerAnswer, BrokerRequest};
use super::raft::log_store::LogStore;
use super::raft::message::{Request, Response};
use super::raft::network::Network;
use super::raft::{Raft, WatchReceiver};
use super::storage::{QuorumSlot, QuorumStorage, QuorumWrite};
use crate::cluster::ClusterError;
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::metadata::publish::Publisher;
use crate::cluster::metadata::schema_ids::SchemaIds;
use crate::store::Durability;
use crate::types::time::SharedClock;

/// The format version of [`Response::UnprovenVote`].
pub const SINCE: u8 = 7;

const PAUSE: Duration = Duration::from_millis(100);

/// Time services correct less than this in normal operation. Saving a machine, using it and putting it back takes longer.
const MIN_CLOCK_STEP_MS: i64 = 5000;

#[derive(Default)]
pub struct Unproven {
    is_own_disk: AtomicBool,
    /// The last term in which an unproven voter has voted for this one.
    vote_term: Mutex<Option<u64>>,
}

impl Unproven {
    /// Comes before Raft starts. The store remembers it, because the next start only proves what happened since this one.
    pub fn begin(&self, store: &dyn QuorumStorage, may_be_snapshot: bool) -> Result<(), ClusterError> {
        let failed = |error: &dyn std::fmt::Display| ClusterError::Start(error.to_string());
        let slot = |slot| store.slot(slot).map_err(|error| failed(&error));
        let was_unproven = slot(QuorumSlot::Unproven)?.is_some_and(|bytes| !bytes.is_empty());
        let is_unproven = may_be_snapshot && slot(QuorumSlot::Vote)?.is_some();

        if is_unproven && !was_unproven {
            // No proof outlives a power failure, so this needs no fsync.
            let note = vec![QuorumWrite::Slot(QuorumSlot::Unproven, vec![1])];
            store.write(note, Durability::Written).map_err(|error| failed(&error))?;
        }
        self.is_own_disk.store(is_unproven || was_unproven, Ordering::SeqCst);
        Ok(())
    }

    pub fn is_own_disk(&self) -> bool {
        self.is_own_disk.load(Ordering::SeqCst)
    }

    /// Comes before Raft counts the vote.
    pub fn note_vote(&self, term: u64) {
        let mut last = self.vote_term.lock();
        *last = (*last).max(Some(term));
    }

    /// Whether this node, as the leader of this term, may lack committed entries.
    pub fn has_elected(&self, term: u64) -> bool {
        self.is_own_disk() || *self.vote_term.lock() == Some(term)
    }
}

/// A process that resumes from a snapshot of its memory sees no restart. It only sees that its clock is set forward.
pub struct ClockWatch {
    clock: SharedClock,
    lead_ms: i64,
    has_led: bool,
    /// The time just after the last step, or 0.
    stepped_at_ms: i64,
}

impl ClockWatch {
    pub fn new(clock: SharedClock) -> Self {
        Self { lead_ms: clock.lead_over_monotonic_ms(), clock, has_led: false, stepped_at_ms: 0 }
    }

    /// By how much the clock was set forward since the last call.
    pub fn take_step_ms(&mut self) -> Option<i64> {
        let lead_before_ms = std::mem::replace(&mut self.lead_ms, self.clock.lead_over_monotonic_ms());
        Some(self.lead_ms.saturating_sub(lead_before_ms)).filter(|step_ms| *step_ms >= MIN_CLOCK_STEP_MS)
    }

    /// Differs between two runs from the same snapshot, once [`Self::asks_for_jump`] has seen their steps.
    pub fn salt(&self) -> u64 {
        self.stepped_at_ms.unsigned_abs()
    }

    /// The leader calls it before it decides anything.
    pub fn asks_for_jump(&mut self, image: &MetadataImage) -> bool {
        let had_led = std::mem::replace(&mut self.has_led, true);

        if let Some(step_ms) = self.take_step_ms() {
            self.stepped_at_ms = self.clock.wall_ms();
            tracing::info!(
                step_ms,
                "the clock was set forward, as after a snapshot of the machine, so new schema ids jump"
            );
            return true;
        }

        // A wrong clock does not become right by running on. But it may have been set before this process started.
        if had_led {
            return false;
        }
        let ids = SchemaIds::of(image);
        ids.has_wrong_restore_time() && ids.is_possible_time(self.clock.wall_ms())
    }
}

/// Ends when this voter is proven. `decide_here` proposes nothing, and returns the metadata offset if this node leads.
pub async fn catch_up<F: Future<Output = Option<i64>>>(
    network: Network,
    raft: Raft,
    publisher: Arc<Publisher>,
    log: LogStore,
    decide_here: impl Fn() -> F,
) {
    let unproven = &network.contacts.unproven;
    while unproven.is_own_disk() {
        let leads = raft.server_metrics().borrow_watched().current_leader == Some(network.member);
        let offset = if leads { decide_here().await } else { offset_of_leader(&network, &raft).await };
        let Some(offset) = offset else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };

        publisher.wait_applied(offset).await;
        log.note(QuorumSlot::Unproven, Vec::new());
        unproven.is_own_disk.store(false, Ordering::SeqCst);
        tracing::debug!(offset, "this voter has caught up, so its votes cause no jump of the schema ids");
    }
}

/// An offset after the leader's first entry. An older leader notes nothing, and is not asked.
async fn offset_of_leader(network: &Network, raft: &Raft) -> Option<i64> {
    let now = raft.server_metrics().borrow_watched().clone();
    let leader = now.current_leader.filter(|leader| network.contacts.format_of(leader.node_id) >= Some(SINCE))?;
    let address = &now.membership_config.membership().get_node(&leader)?.addr;

    let request = Request::Broker(BrokerRequest::UseSchemaIds(Vec::new()));
    match network.ask(leader.node_id, address, Some(leader), request).await {
        Ok(Response::Broker(BrokerAnswer::SchemaIdsUsed(offset))) => Some(offset),
        _ => None,
    }
}
