//! How the transactions of one producer epoch have ended. Without version 2 of the protocol, a rewound partition cannot
//! tell which of them it has open. That does not matter if all have ended alike.

use std::collections::VecDeque;

use super::state::{Phase, Producer, Transaction};

const MOST_SESSIONS: usize = 4;

/// All transactions since one InitProducerId.
struct Session {
    producer: Producer,
    /// Where the log's last gap ended at its beginning. A later gap may have had any of its decisions.
    gap_end: i64,
    has_commit: bool,
    has_abort: bool,
}

#[derive(Default)]
pub(super) struct Sessions {
    /// The oldest first.
    known: VecDeque<Session>,
    /// Who has begun the transaction that is not complete. Its decision may have a higher epoch.
    writer: Option<Producer>,
}

impl Sessions {
    /// Takes the next state of the transactional id. A decision counts even if its record fails, which only adds doubt.
    pub(super) fn follow(&mut self, state: &Transaction, gap_end: i64) {
        if state.receipts.lost_from_epoch.is_some() {
            self.known.clear();
        }

        match state.phase {
            Phase::Empty if self.known.iter().any(|session| session.producer == state.producer) => {}
            Phase::Empty => {
                if self.known.len() == MOST_SESSIONS {
                    self.known.pop_front();
                }
                self.known.push_back(Session {
                    producer: state.producer,
                    gap_end,
                    has_commit: false,
                    has_abort: false,
                });
            }
            Phase::Ongoing => self.writer = Some(state.producer),
            Phase::Prepared(commits) => {
                if let Some(session) = self.known.iter_mut().rfind(|session| Some(session.producer) == self.writer) {
                    session.has_commit |= commits;
                    session.has_abort |= !commits;
                }
            }
            Phase::Complete(_) => self.writer = None,
        }
    }

    /// Whether the decided transactions of this producer are committed. `None` unless all are known, and agree.
    pub(super) fn are_committed(&self, producer: Producer, gap_end: i64) -> Option<bool> {
        let session = self.known.iter().find(|session| session.producer == producer && session.gap_end == gap_end)?;
        (session.has_commit != session.has_abort).then_some(session.has_commit)
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::Begun;
    use super::*;

    #[test]
    fn only_a_whole_session_with_one_outcome_is_a_proof() {
        let Ok(Begun::Ready(new)) = Transaction::begin(None, None, 1000, Some(7), 0) else { panic!("not begun") };
        let mut sessions = Sessions::default();
        for phase in [Phase::Empty, Phase::Ongoing, Phase::Prepared(true), Phase::Complete(true), Phase::Ongoing] {
            sessions.follow(&Transaction { phase, ..new.clone() }, 0);
        }
        assert_eq!(sessions.are_committed(new.producer, 0), Some(true));
        assert_eq!(sessions.are_committed(new.producer, 3), None, "records are missing");

        sessions.follow(&new.fenced(0), 0);
        assert_eq!(sessions.are_committed(new.producer, 0), None);
    }
}
