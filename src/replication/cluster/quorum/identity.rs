//! Which member of the quorum a store belongs to.

use uuid::Uuid;

use super::raft::MemberId;
use crate::cluster::ClusterError;
use crate::cluster::metadata::format::{decode, encode};
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumWrite};
use crate::store::Durability;

/// Returns the member that the store belongs to. An empty store becomes `new`'s, before any other node hears of this member.
pub(crate) fn settle(store: &dyn QuorumStorage, new: MemberId, is_alone: bool) -> Result<MemberId, ClusterError> {
    let failed = |error: &dyn std::fmt::Display| ClusterError::Start(error.to_string());
    if let Some(stored) = store.slot(QuorumSlot::Member).map_err(|error| failed(&error))? {
        return decode("the member's identity", &stored).map_err(|error| failed(&error));
    }
    // In the first format, members had no directory id.
    let has_log = store.last_entry().map_err(|error| failed(&error))?.is_some()
        || store.snapshot().map_err(|error| failed(&error))?.is_some();
    let member = if has_log { MemberId::new(new.node_id, Uuid::nil()) } else { new };
    let stored = encode(&member).map_err(|error| failed(&error))?;
    // If there are no other nodes, it is enough that the first log entry is synced later.
    let durability = if is_alone { Durability::Written } else { Durability::Synced };
    store.write(vec![QuorumWrite::Slot(QuorumSlot::Member, stored)], durability).map_err(|error| failed(&error))?;
    Ok(member)
}
