//! Before a follower truncates committed records, it asks its leader which transactions are open there
//! (`log/reopened.rs`).
//!
//! The answer fits only where both logs are equal. Fetches can take several truncations to find that offset (KIP-595),
//! and the follower could be elected between them. So it finds the offset here, and truncates once.

use serde::{Deserialize, Serialize};

use super::ask_leader;
use super::leaders::Leaders;
use super::partition::Location;
use super::{Partition, ReplicaManager};
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::log::LogError;
use crate::log::reopened::Reopened;
use crate::types::{LeaderEpoch, TopicIdPartition};

#[derive(Serialize, Deserialize)]
pub struct OpenAt {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    offset: i64,
    /// Of the follower's last record before the offset. `None` if it knows that the logs are equal up to there.
    last_epoch: Option<LeaderEpoch>,
}

#[derive(Serialize, Deserialize)]
pub enum OpenAtAnswer {
    Open(Vec<Reopened>),
    /// As [`Location::Diverges`].
    Diverges {
        epoch: LeaderEpoch,
        end_offset: i64,
    },
}

impl Call for OpenAt {
    const TAG: Tag = Tag::OpenAt;
    const NEEDS: Needs<Self> = Needs::Broker;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = OpenAtAnswer;
}

pub fn answer(replicas: &ReplicaManager, question: OpenAt) -> Result<OpenAtAnswer, ApiError> {
    let OpenAt { id, leader_epoch, offset, last_epoch } = question;
    ask_leader::answer(replicas, id, leader_epoch, |partition| {
        let log = partition.log();
        match last_epoch.map(|last_epoch| log.diverging_epoch(last_epoch, offset)) {
            Some(Ok(Some((epoch, end_offset)))) => Ok(OpenAtAnswer::Diverges { epoch, end_offset }),
            // Below its start, the log knows no epochs. The follower starts over then.
            None | Some(Ok(None) | Err(LogError::OffsetOutOfRange { .. })) => {
                log.open_at(offset).map(OpenAtAnswer::Open)
            }
            Some(Err(error)) => Err(error),
        }
    })
}

/// A truncation below the high watermark.
pub(super) struct Truncation {
    /// What the leader has last said of the follower's log.
    pub location: Location,
    pub cut: i64,
    pub reopened: Vec<Reopened>,
}

/// For a follower whose fetch was answered with this location, which asks for this cut. It may have to cut earlier.
pub(super) async fn plan(
    leaders: Option<&dyn Leaders>,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    mut location: Location,
    mut cut: i64,
) -> Result<Truncation, LogError> {
    let log = partition.log();
    loop {
        let last_epoch = log.epoch_at(cut.saturating_sub(1))?;
        #[cfg(any(test, feature = "testing"))]
        let last_epoch = last_epoch.filter(|_| !crate::sim::old_bugs::OldBug::TruncatedInRounds.is_back());

        match ask(leaders, partition, leader_epoch, cut, last_epoch).await? {
            OpenAtAnswer::Open(reopened) => return Ok(Truncation { location, cut, reopened }),
            OpenAtAnswer::Diverges { epoch, end_offset } => {
                let earlier = log.diverges_at(epoch, end_offset)?;
                if earlier >= cut {
                    // This log has changed meanwhile.
                    return Err(LogError::Truncating(partition.id()));
                }
                location = Location::Diverges { epoch, end_offset };
                cut = earlier;
            }
        }
    }
}

/// For a follower that has compared its records with the leader's, and found the first difference at `cut`.
pub(super) async fn open_at_fork(
    leaders: &dyn Leaders,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    cut: i64,
) -> Result<Vec<Reopened>, LogError> {
    match ask(Some(leaders), partition, leader_epoch, cut, None).await? {
        OpenAtAnswer::Open(reopened) => Ok(reopened),
        OpenAtAnswer::Diverges { .. } => Err(LogError::Truncating(partition.id())),
    }
}

async fn ask(
    leaders: Option<&dyn Leaders>,
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    cut: i64,
    last_epoch: Option<LeaderEpoch>,
) -> Result<OpenAtAnswer, LogError> {
    let log = partition.log();
    let keeps_a_part = log.start_offset() < cut && cut < log.end_offset();
    let question = OpenAt { id: partition.id(), leader_epoch, offset: cut, last_epoch };

    let answer = match leaders.filter(|_| keeps_a_part) {
        Some(leaders) => ask_leader::ask(leaders, partition, &question).await?,
        None => None,
    };
    Ok(answer.unwrap_or(OpenAtAnswer::Open(Vec::new())))
}
