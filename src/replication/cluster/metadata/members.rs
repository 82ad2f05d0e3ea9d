//! What the metadata keep about nodes that join, vote and leave by themselves.

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::balance::BalanceChange;
use super::lineage::{Writer, Writers};
use super::record::Record;
use crate::types::BrokerId;

/// What a person has asked for with `add-controller` or `remove-controller`. Append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoteChoice {
    Given,
    Withheld,
}

/// Append only: the order is part of the stored form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// No other new node gets this id.
    IdGiven {
        id: BrokerId,
        ticket: Uuid,
    },
    Vote {
        id: BrokerId,
        choice: Option<VoteChoice>,
    },
    /// The quorum stops sending its log to this directory of a removed node. It may come back with it.
    Departed {
        directory_id: Uuid,
    },
    /// Among the first records of a quorum. It tells two quorums with the same cluster id apart.
    Founded {
        quorum_id: Uuid,
    },
    /// Ends a command ([`super::lineage`]).
    Wrote(Writer),
}

impl From<MemberChange> for Record {
    fn from(change: MemberChange) -> Self {
        BalanceChange::Member(change).into()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberNotes {
    pub tickets: OrdMap<BrokerId, Uuid>,
    pub votes: OrdMap<BrokerId, VoteChoice>,
    pub departed: OrdSet<Uuid>,
    pub quorum_id: Option<Uuid>,
    pub writers: Writers,
}

impl MemberNotes {
    pub(super) fn apply(&mut self, change: MemberChange) {
        match change {
            MemberChange::IdGiven { id, ticket } => _ = self.tickets.insert(id, ticket),
            MemberChange::Vote { id, choice: Some(choice) } => _ = self.votes.insert(id, choice),
            MemberChange::Vote { id, choice: None } => _ = self.votes.remove(&id),
            MemberChange::Departed { directory_id } => _ = self.departed.insert(directory_id),
            MemberChange::Founded { quorum_id } => self.quorum_id = Some(quorum_id),
            MemberChange::Wrote(writer) => self.writers.push(writer),
        }
    }

    pub(super) fn to_changes(&self) -> impl Iterator<Item = BalanceChange> {
        let tickets = self.tickets.iter().map(|(id, ticket)| MemberChange::IdGiven { id: *id, ticket: *ticket });
        let votes = self.votes.iter().map(|(id, choice)| MemberChange::Vote { id: *id, choice: Some(*choice) });
        let departed = self.departed.iter().map(|id| MemberChange::Departed { directory_id: *id });
        let founded = self.quorum_id.map(|quorum_id| MemberChange::Founded { quorum_id });
        let writers = self.writers.last(usize::MAX).into_iter().rev().map(MemberChange::Wrote);

        tickets.chain(votes).chain(departed).chain(founded).chain(writers).map(BalanceChange::Member)
    }
}
