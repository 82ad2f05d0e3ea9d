//! Which controllers should be the voters. A pure function; [`super::voters`] runs it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::metadata::members::VoteChoice;
use crate::cluster::quorum::raft::MemberId;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It has followed the log for a while.
    Steady,
    /// It follows the log since a moment.
    Arriving,
    /// As during a restart.
    Away,
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    None,
    /// It is leaving, and still has replicas.
    Draining,
    Due,
}

#[derive(Clone, Debug)]
pub struct Candidate {
    pub member: MemberId,
    pub is_voter: bool,
    pub is_leader: bool,
    pub is_broker: bool,
    pub rack: Option<Arc<str>>,
    pub presence: Presence,
    pub removal: Removal,
    pub choice: Option<VoteChoice>,
}

impl Candidate {
    fn is_alive(&self) -> bool {
        matches!(self.presence, Presence::Steady | Presence::Arriving)
    }

    fn may_get_vote(&self) -> bool {
        !self.is_voter && self.removal == Removal::None && self.choice != Some(VoteChoice::Withheld)
    }
}

/// `None` if the voters stay as they are. Without `is_automatic`, only the removal of a node changes them.
pub fn next_voters(all: &[Candidate], is_automatic: bool) -> Option<BTreeSet<MemberId>> {
    let voters: Vec<&Candidate> = all.iter().filter(|one| one.is_voter).collect();
    let staying: Vec<&Candidate> = voters.iter().copied().filter(|one| one.removal != Removal::Due).collect();
    if !is_automatic && staying.len() == voters.len() {
        return None;
    }

    // Dead nodes count, so that only a removal shrinks the quorum.
    let counts = |one: &&Candidate| one.removal != Removal::Due && (one.is_voter || one.is_broker || one.is_alive());
    let mut seats = match all.iter().filter(counts).count() {
        0..=2 => 1,
        3..=4 => 3,
        _ => 5,
    };
    if !is_automatic {
        seats = voters.len().min(seats);
    }
    if !is_automatic || staying.iter().any(|one| one.choice == Some(VoteChoice::Given)) {
        seats = staying.len().max(seats);
    }

    let learners = |presence: Presence| all.iter().filter(move |one| one.may_get_vote() && one.presence == presence);
    let pool: Vec<&Candidate> = staying.iter().copied().chain(learners(Presence::Steady)).collect();
    if pool.len() < seats {
        let loses_a_seat = pool.len() < voters.len();
        if loses_a_seat && learners(Presence::Arriving).next().is_some() {
            return None;
        }
        // An even number bears no more losses than one less.
        let grows_to_even = pool.len() > staying.len() && pool.len().is_multiple_of(2);
        seats = pool.len() - usize::from(grows_to_even);
    }

    let chosen = choose(pool, seats, is_automatic);
    let is_change = chosen.len() != voters.len() || chosen.iter().any(|one| !one.is_voter);
    let is_safe = has_live_majority(&voters) && has_live_majority(&chosen);
    (is_change && is_safe).then(|| chosen.iter().map(|one| one.member).collect())
}

fn has_live_majority(voters: &[&Candidate]) -> bool {
    voters.iter().filter(|one| one.is_alive()).count() * 2 > voters.len()
}

fn choose(mut pool: Vec<&Candidate>, seats: usize, is_automatic: bool) -> Vec<&Candidate> {
    let is_restarting = pool.iter().any(|one| one.presence == Presence::Away);
    let mut chosen: Vec<&Candidate> = Vec::new();

    while chosen.len() < seats {
        let drawbacks = |one: &&Candidate| {
            let is_learner = !one.is_voter;
            let in_same_rack = chosen.iter().filter(|other| other.rack == one.rack).count();
            // The gravest comes first.
            (
                is_learner && !is_automatic,
                one.presence == Presence::Lost,
                one.removal == Removal::Draining,
                is_learner && is_restarting,
                one.choice != Some(VoteChoice::Given),
                !one.is_alive(),
                in_same_rack,
                is_learner,
                !one.is_leader,
                one.member,
            )
        };
        let Some(best) = pool.iter().copied().min_by_key(drawbacks) else { break };
        pool.retain(|one| one.member != best.member);
        chosen.push(best);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each node from 1 on: `V`oter or `L`earner, then letters for its state, and a digit for its rack.
    fn next(nodes: &str, is_automatic: bool) -> String {
        let candidate = |(id, word): (i32, &str)| {
            let presences = [('n', Presence::Arriving), ('a', Presence::Away), ('x', Presence::Lost)];
            let removals = [('d', Removal::Draining), ('r', Removal::Due)];
            let choices = [('+', VoteChoice::Given), ('-', VoteChoice::Withheld)];
            Candidate {
                member: MemberId::new(id, uuid::Uuid::nil()),
                is_voter: word.contains('V'),
                is_leader: word.contains('*'),
                is_broker: true,
                rack: word.matches(char::is_numeric).next().map(Arc::from),
                presence: presences.iter().find(|one| word.contains(one.0)).map_or(Presence::Steady, |one| one.1),
                removal: removals.iter().find(|one| word.contains(one.0)).map_or(Removal::None, |one| one.1),
                choice: choices.iter().find(|one| word.contains(one.0)).map(|one| one.1),
            }
        };
        let mut all: Vec<Candidate> = (1..).zip(nodes.split(' ')).map(candidate).collect();
        let Some(voters) = next_voters(&all, is_automatic) else { return String::new() };

        all.iter_mut().for_each(|one| one.is_voter = voters.contains(&one.member));
        assert_eq!(next_voters(&all, is_automatic), None, "{nodes} does not come to rest");
        voters.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn voters_are_one_three_or_five() {
        for (nodes, wanted) in [
            ("V L", ""),
            ("V V*", "2"),
            ("V L Ln", ""),
            ("V L L L", "123"),
            ("V V V L La", ""),
            ("V V V L L L", "12345"),
            ("V V V Vx Vx", ""),
            ("V V Va L", ""),
            ("V V Vx L", "124"),
            ("V1 V1* V2 L3", "234"),
            ("V1 V1 V2a L3", ""),
            ("V V L-", ""),
            ("V V+", ""),
            ("Vd L", "2"),
            ("V V Vd", ""),
            ("V Vd* Vr", "1"),
            ("Va V Vr", "2"),
            ("V V Vr Ln", ""),
            ("V V Vr Lx", "12"),
            ("V Va Vr Lx", ""),
            ("Vr La", ""),
        ] {
            assert_eq!(next(nodes, true), wanted, "{nodes}");
        }
    }

    #[test]
    fn without_the_switch_only_a_removal_changes_the_voters() {
        for (nodes, wanted) in
            [("V L L", ""), ("V V Vx L", ""), ("V V Vr", "12"), ("V V Vr L L L", "124"), ("Vr L", "2")]
        {
            assert_eq!(next(nodes, false), wanted, "{nodes}");
        }
    }
}
