//! Before a follower copies a gap, it asks its leader where that comes from. Records may have been compacted away, or a
//! repair may have given them up. The metadata cannot tell: it may be from a backup, or the compaction has ended under
//! 0.2.0. In a compacted topic, it asks only a leader that announces holes (`holes.rs`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

use super::leaders::Leaders;
use super::partition::GivenUp;
use super::{Partition, ReplicaManager, ask_leader};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::patch::is_stand_in;
use crate::protocol::record_batch::Batches;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

#[derive(Serialize, Deserialize)]
pub struct AskGapCauses {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
}

/// A gap between the two offsets needs no note, or the leader does not know its cause either.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapCauses {
    /// Below this offset, compaction may have removed tombstones. An archive that ends earlier may have deleted keys.
    pub purged_end: i64,
    /// From this offset on, a gap is a hole. A replica that comes later may have its records.
    pub holes_from: i64,
    /// `None` if the leader does not know the leader epochs within its holes.
    pub epochs_in_holes: Option<EpochStarts>,
    /// The holes of a topic that is or was compacted. They may lie among the gaps of compaction.
    pub compacted_holes: Option<GivenUp>,
    /// The holes of any other topic, as far as the leader has a note of them.
    pub noted_holes: Option<GivenUp>,
}

/// Where leader epochs begin among some offsets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStarts {
    pub offsets: Range<i64>,
    pub starts: Vec<i64>,
}

impl GapCauses {
    pub const UNKNOWN: Self =
        Self { purged_end: 0, holes_from: i64::MAX, epochs_in_holes: None, compacted_holes: None, noted_holes: None };

    /// Whether the leader has asked a replica for its holes since then. Records that it has sent before may lack what that
    /// replica gave, and a follower that takes them would count it as asked too.
    pub(super) fn has_asked_since(&self, earlier: Option<&Self>) -> bool {
        let was_asked = |broker| earlier.is_some_and(|earlier| earlier.asked().any(|other| other == broker));
        !self.asked().all(was_asked)
    }

    fn asked(&self) -> impl Iterator<Item = BrokerId> {
        self.compacted_holes.iter().chain(&self.noted_holes).flat_map(|holes| holes.asked.iter().copied())
    }

    /// The replicas that need not be asked for a hole that comes from this leader. It has all that they had.
    pub(super) fn asked_for(&self, hole: &Range<i64>, leader: BrokerId) -> BTreeSet<BrokerId> {
        let noted = self.noted_holes.iter().filter(|holes| holes.overlaps(hole));
        noted.flat_map(|holes| holes.asked.iter().copied()).chain([leader]).collect()
    }

    /// A follower learns of an epoch from its first batch, so it misses one that begins in a gap. A repair leaves an empty
    /// batch there, but one of 0.2.0 does not.
    pub(super) fn may_hide_epoch(&self, gap: Range<i64>) -> bool {
        let has_none = |known: &EpochStarts| {
            let is_known = known.offsets.start <= gap.start && gap.end <= known.offsets.end;
            is_known && !known.starts.iter().any(|start| gap.contains(start))
        };
        !self.epochs_in_holes.as_ref().is_some_and(has_none)
    }
}

impl Call for AskGapCauses {
    const TAG: Tag = Tag::GapCauses;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = GapCauses;
}

pub fn answer(replicas: &ReplicaManager, question: AskGapCauses) -> Result<GapCauses, ApiError> {
    ask_leader::answer(replicas, question.id, question.leader_epoch, Partition::gap_causes)
}

pub(super) async fn ask(
    leaders: &dyn Leaders,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
) -> Result<GapCauses, LogError> {
    let question = AskGapCauses { id: partition.id(), leader_epoch };
    Ok(ask_leader::ask(leaders, partition, &question).await?.unwrap_or(GapCauses::UNKNOWN))
}

/// The end of the last batch that lacks records, or follows missing ones. The log ends at `next_offset` so far.
pub(super) fn end_of_gaps(records: &[u8], mut next_offset: i64) -> Option<i64> {
    let mut end_of_gaps = None;
    for batch in Batches::new(records).map_while(Result::ok) {
        let end_offset = batch.header.last_offset() + 1;
        if i64::from(batch.header.record_count) < end_offset - next_offset || is_stand_in(&batch.header) {
            end_of_gaps = Some(end_offset);
        }
        next_offset = next_offset.max(end_offset);
    }
    end_of_gaps
}
