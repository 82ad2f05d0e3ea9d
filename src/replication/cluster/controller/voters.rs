//! The quorum's leader keeps one, three or five voters ([`super::seats`]), and lets removed nodes go.
//!
//! It does not run with `controller.quorum.voters`. Each leader counts all times anew, so it takes nobody for lost
//! whom it has not missed itself.

use openraft::ChangeMembers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::propose::Proposals;
use super::seats::{self, Candidate, Presence, Removal};
use crate::cluster::metadata::balance::NodeMark;
use crate::cluster::metadata::members::MemberChange;
use crate::cluster::quorum::members::{ALIVE, Members};
use crate::cluster::quorum::raft::MemberId;
use crate::cluster::{ApiError, Decision, MetadataImage};

const PAUSE: Duration = Duration::from_millis(500);

/// A learner follows the log this long before it gets a vote.
const STEADY_AFTER: Duration = Duration::from_secs(5);

/// A voter that is away this long gives its vote to a learner.
const LOST_AFTER: Duration = Duration::from_secs(60);

/// Since when a member follows the log, or does not.
#[derive(Clone, Copy)]
struct Streak {
    follows: bool,
    since: Instant,
}

pub struct VoteKeeper {
    members: Arc<Members>,
    proposals: Proposals,
    /// The term in which the streaks were counted.
    term: Option<u64>,
    streaks: BTreeMap<MemberId, Streak>,
}

impl VoteKeeper {
    pub fn new(members: Arc<Members>, proposals: Proposals) -> Self {
        Self { members, proposals, term: None, streaks: BTreeMap::new() }
    }

    /// Runs for ever.
    pub async fn run(mut self) {
        loop {
            let image = self.members.publisher.image();
            if !image.is_balancing() && image.node_marks().next().is_none() && self.streaks.is_empty() {
                let next_offset = image.offset() + 1;
                drop(image);
                self.members.publisher.wait_applied(next_offset).await;
                continue;
            }

            let term = self.proposals.watch.leads_in();
            if std::mem::replace(&mut self.term, term) != term {
                self.streaks.clear();
            }
            if term.is_some()
                && self.members.has_committed_in_term()
                && let Err(error) = self.step().await
            {
                tracing::debug!(%error, "the voters stay as they are for now");
            }
            sleep(PAUSE).await;
        }
    }

    async fn step(&mut self) -> Result<(), ApiError> {
        let members = Arc::clone(&self.members);
        let _only_change = members.changing.lock().await;
        let (voters, all) = members.membership();
        self.count_streaks(&all);

        if let Some(goal) = members.unfinished_change() {
            return members.replace_voters(goal).await;
        }
        if !voters.contains(&members.member) {
            members.resign().await;
            return Ok(());
        }

        // A new leader may not have applied the newest marks yet, nor heard of all who are alive.
        let image = members.publisher.image();
        if self.presence(members.member, &image) != Presence::Steady {
            return Ok(());
        }

        // `Members` first settles which directory of such a node counts.
        let has_namesake = |one: &MemberId| all.iter().any(|other| other.node_id == one.node_id && other != one);
        let settled = all.iter().filter(|one| voters.contains(*one) || !has_namesake(one));
        let candidates: Vec<Candidate> =
            settled.map(|one| self.candidate(*one, voters.contains(one), &image)).collect();
        if let Some(next) = seats::next_voters(&candidates, image.is_balancing()) {
            return members.replace_voters(next).await;
        }

        let is_gone = |one: &MemberId| {
            image.node_mark(one.node_id) == Some(NodeMark::Removed) && self.presence(*one, &image) == Presence::Lost
        };
        let gone = all.difference(&voters).copied().find(is_gone);
        match gone {
            Some(gone) => self.forget(gone).await,
            None => Ok(()),
        }
    }

    fn count_streaks(&mut self, all: &BTreeSet<MemberId>) {
        let members = &self.members;
        self.streaks.retain(|member, _| all.contains(member));

        for member in all {
            let has_ended = members.contacts.end_of_node(member.node_id).is_some();
            let answers = members.contacts.answered_within(*member, ALIVE) && !has_ended;
            let follows = *member == members.member || (answers && members.has_log(member));
            if self.streaks.get(member).is_none_or(|streak| streak.follows != follows) {
                self.streaks.insert(*member, Streak { follows, since: Instant::now() });
            }
        }
    }

    fn presence(&self, member: MemberId, image: &MetadataImage) -> Presence {
        let is_excused = image.hold(member.node_id).is_some();
        match self.streaks.get(&member) {
            Some(Streak { follows: true, since }) if since.elapsed() >= STEADY_AFTER => Presence::Steady,
            Some(Streak { follows: true, .. }) => Presence::Arriving,
            Some(Streak { since, .. }) if since.elapsed() >= LOST_AFTER && !is_excused => Presence::Lost,
            _ => Presence::Away,
        }
    }

    fn candidate(&self, member: MemberId, is_voter: bool, image: &MetadataImage) -> Candidate {
        let id = member.node_id;
        let broker = image.broker(id);
        let has_replicas =
            || image.topics().any(|topic| topic.partitions.iter().any(|partition| partition.replicas.contains(&id)));
        let removal = match image.node_mark(id) {
            None => Removal::None,
            Some(NodeMark::Leaving(_)) if has_replicas() => Removal::Draining,
            Some(_) => Removal::Due,
        };
        // A node that may restart now must not become needed for the majority.
        let is_about_to_stop = image.hold(id).is_some() || broker.is_some_and(|one| one.in_controlled_shutdown);
        let presence = match self.presence(member, image) {
            Presence::Steady | Presence::Arriving if is_about_to_stop => Presence::Away,
            presence => presence,
        };

        Candidate {
            member,
            is_voter,
            is_leader: member == self.members.member,
            is_broker: broker.is_some(),
            rack: broker.and_then(|broker| broker.rack.clone()),
            presence,
            removal,
            choice: image.member_notes().votes.get(&id).copied(),
        }
    }

    async fn forget(&self, gone: MemberId) -> Result<(), ApiError> {
        let records = vec![MemberChange::Departed { directory_id: gone.directory_id }.into()];
        self.proposals.propose(move |_| Decision { records, reply: () }).await?;

        self.members.change(ChangeMembers::RemoveNodes([gone].into())).await?;
        tracing::info!(node_id = gone.node_id, "a removed node has stopped, and gets the metadata log no longer");
        Ok(())
    }
}
