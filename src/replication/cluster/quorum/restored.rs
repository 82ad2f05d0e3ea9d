//! The store of a voter that comes from a backup.
//!
//! Such a voter has forgotten votes that it gave and entries that it confirmed, and it may believe that it still leads. So Raft does not start on its store
//! before it has compared itself with the others ([`crate::cluster::compare`]). The result is one write:
//!
//! - a **floor**: the end of the longest log. Until its own log is that long, the voter does not ask for votes, and it never votes for a shorter log;
//! - a new term. It ends the term of every leader that still counts on what this voter had confirmed;
//! - an empty log, unless no other one is longer. An older backup may even be of another history, so nothing of it is kept.

use openraft::raft::AppendEntriesRequest;
use openraft::{BasicNode, EntryPayload, Membership};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use super::raft::snapshot::SnapshotDescription;
use super::raft::{Entry, LeaderId, LogId, MemberId, QuorumTypes, Raft, Vote, WatchReceiver};
use crate::cluster::ClusterError;
use crate::cluster::metadata::apply::apply;
use crate::cluster::metadata::delta::Delta;
use crate::cluster::metadata::format::{decode, encode};
use crate::cluster::metadata::image::MetadataImage;
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumWrite};
use crate::store::Durability;
use crate::types::BrokerId;

/// How much of the log is in memory at once.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// Nobody knows the terms between a backup and the failure. The new term must be higher, or a node that was left out could win an election with its old log.
pub(crate) const TERM_JUMP: u64 = 1000;

/// The jump if most voters have lost their logs. Then even the longest log may lack committed entries. Each copy of
/// the log shows the restore by this jump. Elections that fail would take weeks to add as many terms.
pub(crate) const RESTORE_TERM_JUMP: u64 = 1_000_000;

fn failed(error: impl Display) -> ClusterError {
    ClusterError::Start(error.to_string())
}

/// Whether the store is from a backup, and has not been compared with the others yet.
pub(crate) fn is_uncompared(store: &dyn QuorumStorage) -> Result<bool, ClusterError> {
    Ok(store.slot(QuorumSlot::Restored).map_err(failed)?.is_some_and(|bytes| bytes.is_empty()))
}

/// Lets the next start treat the store as a backup from the time when its voter was the only one.
pub(crate) fn mark_missed_growth(store: &dyn QuorumStorage) -> Result<(), ClusterError> {
    let marks =
        vec![QuorumWrite::Slot(QuorumSlot::MissedGrowth, vec![1]), QuorumWrite::Slot(QuorumSlot::Restored, Vec::new())];
    store.write(marks, Durability::Synced).map_err(failed)
}

/// The floor of a store that was compared. `None` if it never was restored.
pub(crate) fn floor(store: &dyn QuorumStorage) -> Result<Option<LogId>, ClusterError> {
    read_slot(store, QuorumSlot::Restored, "the floor of a restored log").map(Option::flatten)
}

/// See [`QuorumSlot::CopiesUpTo`].
pub(crate) fn copies_up_to(store: &dyn QuorumStorage) -> Result<Option<LogId>, ClusterError> {
    read_slot(store, QuorumSlot::CopiesUpTo, "the end of the log to copy").map(Option::flatten)
}

/// See [`QuorumSlot::ResumedAt`].
pub(crate) fn resumed_at(store: &dyn QuorumStorage) -> Result<Option<i64>, ClusterError> {
    read_slot(store, QuorumSlot::ResumedAt, "the offset of a restored log")
}

/// See [`QuorumSlot::ForgottenAfter`].
pub(crate) fn forgotten_after(store: &dyn QuorumStorage) -> Result<Option<i64>, ClusterError> {
    read_slot(store, QuorumSlot::ForgottenAfter, "the offset of a restored log")
}

fn read_slot<T: DeserializeOwned>(
    store: &dyn QuorumStorage,
    slot: QuorumSlot,
    what: &'static str,
) -> Result<Option<T>, ClusterError> {
    let stored = store.slot(slot).map_err(failed)?;
    stored.map(|bytes| decode(what, &bytes).map_err(failed)).transpose()
}

/// What a store has, read without Raft.
pub struct Backup {
    pub(crate) last: Option<LogId>,
    pub(crate) term: u64,
    pub(crate) membership: Membership<MemberId, BasicNode>,
    /// See [`QuorumSlot::MissedGrowth`].
    pub has_missed_growth: bool,
    /// With all entries of the log, committed or not.
    pub image: Arc<MetadataImage>,
}

impl Backup {
    /// Whether the store is from a backup on which its voter has not started yet.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn is_in(store: &dyn QuorumStorage) -> Result<bool, ClusterError> {
        is_uncompared(store)
    }

    /// # Errors
    /// When the store cannot be read, or has a format that this build does not know.
    pub fn read(store: &dyn QuorumStorage) -> Result<Self, ClusterError> {
        let (mut last, mut membership, mut image) = (None, Membership::default(), MetadataImage::default());
        if let Some(snapshot) = store.snapshot().map_err(failed)? {
            let meta: SnapshotDescription =
                decode("a snapshot's description", &snapshot.description).map_err(failed)?;
            (last, membership) = (meta.last_log_id, meta.last_membership.membership().clone());
            image = MetadataImage::from_bytes(&snapshot.bytes).map_err(failed)?;
        }
        let mut next = last.map_or(0, |last| last.index + 1);
        loop {
            let entries = store.entries(next, u64::MAX, READ_BYTES).map_err(failed)?;
            let Some((index, _)) = entries.last() else { break };
            next = index + 1;
            for (_, bytes) in entries {
                let entry: Entry = decode("a log entry", &bytes).map_err(failed)?;
                last = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Membership(newer) => membership = newer,
                    EntryPayload::Normal(command) if command.base_offset == image.offset() => {
                        apply(&mut image, &command.records, &mut Delta::default()).map_err(failed)?;
                    }
                    EntryPayload::Normal(_) | EntryPayload::Blank => {}
                }
            }
        }
        let term = match store.slot(QuorumSlot::Vote).map_err(failed)? {
            Some(bytes) => decode::<Vote>("a vote", &bytes).map_err(failed)?.leader_id.term,
            None => 0,
        };
        let has_missed_growth =
            store.slot(QuorumSlot::MissedGrowth).map_err(failed)?.is_some_and(|mark| !mark.is_empty());
        Ok(Self { last, term, membership, has_missed_growth, image: Arc::new(image) })
    }

    /// The end of the log, for a comparison with other voters. An only voter that went back in time has begun new terms
    /// since, so its log would seem to be newer than theirs.
    pub(crate) fn comparable_last(&self) -> Option<LogId> {
        self.last.filter(|_| !self.has_missed_growth)
    }

    /// The voters, with their addresses.
    pub fn voters(&self) -> BTreeMap<BrokerId, String> {
        let address = |voter| self.membership.get_node(&voter).map_or_else(String::new, |node| node.addr.clone());
        self.membership.voter_ids().map(|voter| (voter.node_id, address(voter))).collect()
    }
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// `None` if nobody has a log.
    pub floor: Option<LogId>,
    /// Whether the floor is the end of this voter's log. The id alone does not say so after [`mark_missed_growth`].
    pub keeps_log: bool,
    /// Higher than every term that anybody has told.
    pub term: u64,
    /// The members from now on, if too few of the voters in the log are left to elect a leader.
    pub membership: Option<Membership<MemberId, BasicNode>>,
    /// Whether the others have a leader. Then the quorum has forgotten nothing.
    pub has_leader: bool,
}

/// Stores the outcome, whole or not at all. After a crash before that, the voter compares itself again.
pub(crate) fn conclude(
    store: &dyn QuorumStorage,
    member: MemberId,
    backup: &Backup,
    outcome: Outcome,
) -> Result<(), ClusterError> {
    let Outcome { floor, keeps_log, mut term, membership, has_leader } = outcome;
    let mut writes = Vec::new();
    if !keeps_log {
        writes.extend([QuorumWrite::Clear, QuorumWrite::Slot(QuorumSlot::Member, encode(&member).map_err(failed)?)]);
        let birth = store.slot(QuorumSlot::Birth).map_err(failed)?;
        writes.extend(birth.map(|birth| QuorumWrite::Slot(QuorumSlot::Birth, birth)));
    } else if !has_leader && backup.image.owner().confirmed.is_some() {
        writes.push(QuorumWrite::Slot(QuorumSlot::ResumedAt, encode(&backup.image.offset()).map_err(failed)?));
    }
    let goes_on_from_backup = floor.is_some() && keeps_log && !has_leader;
    if goes_on_from_backup {
        writes.push(QuorumWrite::Slot(QuorumSlot::ForgottenAfter, encode(&backup.image.offset()).map_err(failed)?));
    }
    if let (Some(membership), Some(last)) = (membership, floor) {
        let log_id = LogId::new(LeaderId { term, node_id: member }, last.index + 1);
        let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
        writes.push(QuorumWrite::Append { index: log_id.index, entry: encode(&entry).map_err(failed)? });
        term += 1;
    }
    if floor.is_some() {
        // A vote for nobody.
        let vote = Vote::new(term, MemberId::default());
        writes.push(QuorumWrite::Slot(QuorumSlot::Vote, encode(&vote).map_err(failed)?));
        writes.push(QuorumWrite::Slot(QuorumSlot::ComparedIn, encode(&term).map_err(failed)?));
    }
    let copies_up_to = floor.filter(|_| !keeps_log);
    writes.push(QuorumWrite::Slot(QuorumSlot::CopiesUpTo, encode(&copies_up_to).map_err(failed)?));
    writes.push(QuorumWrite::Slot(QuorumSlot::MissedGrowth, Vec::new()));
    writes.push(QuorumWrite::Slot(QuorumSlot::Restored, encode(&floor).map_err(failed)?));
    store.write(writes, Durability::Synced).map_err(failed)
}

/// For a new leader: whether its log has a [`RESTORE_TERM_JUMP`], and no command after it. That is all that it may know of
/// the restore: it may have kept its folder, or the first leader may have died too early.
pub(crate) fn is_unrecorded(store: &dyn QuorumStorage) -> Result<bool, ClusterError> {
    let Some((last_index, _)) = store.last_entry().map_err(failed)? else { return Ok(false) };
    let is_jump = |before: LogId, after: Option<LogId>| {
        after.is_some_and(|after| after.leader_id.term >= before.leader_id.term + RESTORE_TERM_JUMP)
    };

    let mut later = None;
    for index in (0..=last_index).rev() {
        let Some((_, bytes)) = store.entries(index, index + 1, READ_BYTES).map_err(failed)?.pop() else {
            let Some(purged) = store.slot(QuorumSlot::Purged).map_err(failed)? else { break };
            return Ok(is_jump(decode("the last purged entry", &purged).map_err(failed)?, later));
        };

        let entry: Entry = decode("a log entry", &bytes).map_err(failed)?;
        if is_jump(entry.log_id, later) {
            return Ok(true);
        }
        if matches!(entry.payload, EntryPayload::Normal(_)) {
            break;
        }
        later = Some(entry.log_id);
    }
    Ok(false)
}

/// Whether the leader would replace entries that this node has applied. Raft never does that. It happens when the quorum went on from backups
/// without this node, or this node from a disk snapshot as the only voter.
pub(crate) fn replaces_applied(raft: &Raft, request: &AppendEntriesRequest<QuorumTypes>) -> bool {
    let Some(applied) = raft.data_metrics().borrow_watched().last_applied else { return false };
    // A deposed leader may have anything.
    let is_current =
        request.vote >= raft.server_metrics().borrow_watched().vote && request.vote.leader_id >= applied.leader_id;
    // Leader ids never fall along one log.
    let contradicts = |log_id: LogId| {
        (log_id.index <= applied.index && log_id.leader_id > applied.leader_id)
            || (log_id.index >= applied.index && log_id.leader_id < applied.leader_id)
    };
    let mut sent = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    is_current && sent.any(contradicts)
}

/// Whether the quorum went on from backups between this node's last applied entry and the snapshot, as the jump of the
/// term shows. A snapshot cannot be compared with the log, and the topics that it lacks would count as deleted.
/// `continues_own`: the lineage shows that the leader has all metadata of this node.
pub(crate) fn hides_restore(raft: &Raft, snapshot: &SnapshotDescription, continues_own: bool) -> bool {
    let applied = raft.data_metrics().borrow_watched().last_applied;
    let Some((applied, last)) = applied.zip(snapshot.last_log_id) else { return false };

    // Many starts of an only voter look like the small jump.
    let jump = if continues_own { RESTORE_TERM_JUMP } else { TERM_JUMP };
    // The jump begins at the term of the backup, and this node has seen later ones.
    last.leader_id.term.saturating_sub(applied.leader_id.term) >= jump / 2
}

pub(crate) const MISSED_RESTORE: &str = "the other controllers seem to have been restored from backups without this \
    node. What was written since those backups may be only in this node's folders. Keep a copy of them if you need \
    that. Then start this node without the folder quorum/ in its metadata log directory";
