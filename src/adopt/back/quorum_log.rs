//! Which entries of a stopped voter's log Kafka gets.
//!
//! A leader that was cut off, and those that followed it, have entries that the majority may have replaced.

use super::{changes, export};
use crate::cluster::Backup;
use crate::cluster::metadata::format::decode;
use crate::cluster::quorum::raft::{Entry, LogId, MemberId, base_offset_of};
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumStoreError, QuorumWrite, StoredSnapshot};
use crate::rank::Rank;
use crate::store::Durability;
use crate::{AdoptError, failed};

/// Up to so many voters, a leader and one follower are a majority.
const SMALL_QUORUM: usize = 3;

pub(super) struct Kept {
    pub backup: Backup,
    pub rank: Rank,
    /// Whether it has entries that the other voters may have replaced, and that are unsafe in spite of the rank.
    pub may_be_overruled: bool,
}

impl Kept {
    fn whole(backup: Backup, may_be_overruled: bool) -> Self {
        Self { rank: Rank::committed(backup.image.offset()), backup, may_be_overruled }
    }
}

pub(super) fn read(store: impl QuorumStorage, has_crashed: bool) -> Result<Kept, AdoptError> {
    let whole = Backup::read(&store).map_err(failed)?;
    let voter_count = whole.voters().len();
    let committed = slot::<Option<LogId>>(&store, QuorumSlot::Committed)?.flatten().map(|entry| entry.index);
    let last = store.last_entry().map_err(failed)?.map(|(index, _)| index);
    if voter_count <= 1 || last <= committed {
        return Ok(Kept::whole(whole, false));
    }
    // The commit is not synced. So after a crash, any of the later entries may have been acknowledged.
    let (Some(committed), Some(last), false) = (committed, last, has_crashed) else {
        return Ok(Kept::whole(whole, has_crashed));
    };

    let mut log = Prefix { last: last_to_keep(&store, committed, last)?, store };
    let kept = Backup::read(&log).map_err(failed)?;
    let proven_offset = last_base_offset(&log, committed)?;
    log.last = committed;
    let certain = Backup::read(&log).map_err(failed)?;

    let committed_offset = proven_offset.unwrap_or(i64::MIN).max(certain.image.offset());
    let rank = Rank { committed_offset, has_more: kept.image.offset() > committed_offset };

    // This node may have followed a leader that was cut off. Changes of brokers and ISRs must pass: the voters that
    // stop last always have some. By its rank, this node loses against those that know of a later commit.
    let may_be_overruled = voter_count > SMALL_QUORUM
        && !changes::between(&export::of_image(&certain.image), &export::of_image(&kept.image)).is_empty();
    Ok(Kept { backup: kept, rank, may_be_overruled })
}

/// The offset on which the last command beyond `committed` rests. A leader decides only on committed metadata, so
/// this proves a commit, also one that the voter has forgotten in an earlier power failure.
fn last_base_offset(log: &Prefix<impl QuorumStorage>, committed: u64) -> Result<Option<i64>, AdoptError> {
    for index in (committed + 1..=log.last).rev() {
        if let Some(offset) = entry(log, index)?.as_ref().and_then(base_offset_of) {
            return Ok(Some(offset));
        }
    }
    Ok(None)
}

/// A leader is the first to know of a commit, so nobody counts on its own entries beyond that. Those of another leader
/// stay: that one may have committed them with this node's copy.
fn last_to_keep(store: &impl QuorumStorage, committed: u64, last: u64) -> Result<u64, AdoptError> {
    let member = slot::<MemberId>(store, QuorumSlot::Member)?;
    for index in (committed + 1..=last).rev() {
        let Some(entry) = entry(store, index)? else { break };
        if Some(entry.log_id.leader_id.node_id) != member {
            return Ok(index);
        }
    }
    Ok(committed)
}

fn entry(store: &impl QuorumStorage, index: u64) -> Result<Option<Entry>, AdoptError> {
    let found = store.entries(index, index + 1, usize::MAX).map_err(failed)?.pop();
    found.map(|(_, bytes)| decode("a log entry", &bytes).map_err(failed)).transpose()
}

fn slot<T: serde::de::DeserializeOwned>(store: &impl QuorumStorage, slot: QuorumSlot) -> Result<Option<T>, AdoptError> {
    store.slot(slot).map_err(failed)?.map(|bytes| decode("a marker", &bytes).map_err(failed)).transpose()
}

/// Hides the entries after `last`. They stay on the disk, because `--keep ottla` needs the whole log.
struct Prefix<S> {
    store: S,
    last: u64,
}

impl<S: QuorumStorage> QuorumStorage for Prefix<S> {
    fn write(&self, writes: Vec<QuorumWrite>, durability: Durability) -> Result<(), QuorumStoreError> {
        self.store.write(writes, durability)
    }

    fn entries(&self, from: u64, end: u64, max_bytes: usize) -> Result<Vec<(u64, Vec<u8>)>, QuorumStoreError> {
        let mut entries = self.store.entries(from, end, max_bytes)?;
        entries.retain(|(index, _)| *index <= self.last);
        Ok(entries)
    }

    fn last_entry(&self) -> Result<Option<(u64, Vec<u8>)>, QuorumStoreError> {
        Ok(self.entries(self.last, self.last + 1, usize::MAX)?.pop())
    }

    fn slot(&self, slot: QuorumSlot) -> Result<Option<Vec<u8>>, QuorumStoreError> {
        self.store.slot(slot)
    }

    fn snapshot(&self) -> Result<Option<StoredSnapshot>, QuorumStoreError> {
        self.store.snapshot()
    }
}

#[cfg(test)]
mod tests {
    use openraft::{BasicNode, EntryPayload, Membership};
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use uuid::Uuid;

    use super::*;
    use crate::cluster::metadata::format::{FIRST_VERSION, encode};
    use crate::cluster::metadata::record::{Command, Record};
    use crate::cluster::quorum::raft::LeaderId;
    use crate::cluster::quorum::storage::DiskQuorumStore;
    use crate::cluster::{ConfigResource, MetadataImage};
    use crate::types::BrokerId;

    const THIS_NODE: BrokerId = 1;
    const OTHER_NODE: BrokerId = 2;

    fn shorter_retention() -> Record {
        let resource = ConfigResource::all_brokers();
        Record::ConfigChanged { resource, key: "log.retention.ms".into(), value: Some("1".into()) }
    }

    fn routine() -> Record {
        Record::EligibleReplicasCleared { topic_id: None }
    }

    /// `tail` has the records beyond the known commit, each with its leader. Returns how many of them Kafka gets, and
    /// whether the node refuses.
    fn go_back(voter_count: BrokerId, tail: &[(BrokerId, Record)], has_crashed: bool) -> (i64, bool) {
        let entries = Vec::from_iter(tail.iter().map(|(leader, record)| (*leader, vec![record.clone()])));
        let kept = read_log(voter_count, &entries, 0, has_crashed);
        (kept.backup.image.offset() - MetadataImage::default().offset(), kept.may_be_overruled)
    }

    /// The voter knows that the first `committed_count` of these entries are committed.
    fn read_log(
        voter_count: BrokerId,
        entries: &[(BrokerId, Vec<Record>)],
        committed_count: u64,
        has_crashed: bool,
    ) -> Kept {
        let member = |id| MemberId::new(id, Uuid::from_u128(7));
        let log_id = |leader, index| LogId::new(LeaderId { term: index, node_id: member(leader) }, index);
        let append = |log_id: LogId, payload| QuorumWrite::Append {
            index: log_id.index,
            entry: encode(&Entry { log_id, payload }).unwrap(),
        };

        let voters: BTreeMap<_, _> = (1..=voter_count).map(|id| (member(id), BasicNode::default())).collect();
        let membership = Membership::from(voters);
        let mut writes = vec![
            append(log_id(THIS_NODE, 0), EntryPayload::Membership(membership)),
            QuorumWrite::Slot(QuorumSlot::Committed, encode(&Some(log_id(THIS_NODE, committed_count))).unwrap()),
            QuorumWrite::Slot(QuorumSlot::Member, encode(&member(THIS_NODE)).unwrap()),
        ];
        let mut base_offset = MetadataImage::default().offset();
        for (index, (leader, records)) in (1..).zip(entries) {
            let command = Command { version: FIRST_VERSION, base_offset, records: Arc::new(records.clone()) };
            base_offset += records.len() as i64;
            writes.push(append(log_id(*leader, index), EntryPayload::Normal(command)));
        }

        let folder = tempfile::tempdir().unwrap();
        let store = DiskQuorumStore::open(&folder.path().join("quorum")).unwrap();
        store.write(writes, Durability::Synced).unwrap();
        read(store, has_crashed).unwrap()
    }

    /// Of a follower among five voters. `sizes` has the number of records in each entry.
    fn rank(sizes: &[usize], committed_count: u64) -> Rank {
        let entries = Vec::from_iter(sizes.iter().map(|size| (OTHER_NODE, vec![routine(); *size])));
        let kept = read_log(5, &entries, committed_count, false);
        assert!(!kept.may_be_overruled);
        kept.rank
    }

    #[test]
    fn a_follower_of_a_minority_loses_against_one_committed_record() {
        assert!(rank(&[1, 50], 1) < rank(&[1, 1], 2));
        assert!(rank(&[1, 50], 1) < rank(&[1, 1, 1], 1), "the last entry proves the commit of the one before");
    }

    #[test]
    fn a_follower_that_has_not_heard_of_a_commit_wins_against_those_without_the_entry() {
        assert!(rank(&[1, 3], 1) > rank(&[1], 1));
        assert!(rank(&[1, 3, 1], 0) > rank(&[1, 3], 2));
    }

    #[test]
    fn a_leader_that_was_cut_off_gives_only_what_it_has_committed() {
        for voter_count in [3, 5] {
            assert_eq!(go_back(voter_count, &[(THIS_NODE, shorter_retention())], false), (0, false));
        }
        assert_eq!(go_back(1, &[(THIS_NODE, shorter_retention())], true), (1, false));
    }

    #[test]
    fn entries_that_another_leader_may_have_committed_stay() {
        assert_eq!(go_back(3, &[(OTHER_NODE, shorter_retention()), (THIS_NODE, routine())], false), (1, false));
        assert_eq!(go_back(3, &[(THIS_NODE, shorter_retention()), (OTHER_NODE, routine())], false), (2, false));
    }

    #[test]
    fn a_voter_that_cannot_know_refuses() {
        assert_eq!(go_back(3, &[(THIS_NODE, shorter_retention())], true), (1, true));
        assert_eq!(go_back(5, &[(OTHER_NODE, shorter_retention())], false), (1, true));
        assert_eq!(go_back(5, &[(OTHER_NODE, routine())], false), (1, false));
    }
}
