//! When this voter asks to be elected.
//!
//! A member that asks too early deposes a leader that others still hear, and nodes of 0.2.0 do not know openraft's pre-vote. Here a voter asks the others how they stand
//! first: it has itself elected when a majority misses the leader, too, and none of those has a longer log; of equals the one with the lowest id goes first. Whether it
//! is elected is Raft's matter, and nothing here can make that unsafe.

use openraft::ServerState;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::contacts::{Contacts, End};
use super::raft::message::{Request, Response, Standing};
use super::raft::network::Network;
use super::raft::{LogId, MemberId, Raft, WatchReceiver};
use crate::types::task::JoinSet;

/// How long the others may take to say how they stand. Those that are gone do not answer at all.
const CANVASS_PATIENCE: Duration = Duration::from_millis(150);

/// How long a member that is better placed may take to become leader before the next one tries.
const PRECEDENCE: Duration = Duration::from_millis(150);

/// How long the other votes may take once somebody has refused his.
const AFTER_REFUSAL: Duration = Duration::from_millis(30);

/// How long after the end of its process a leader's last message can come.
const STILL_ON_THE_WAY: Duration = Duration::from_millis(50);

/// The first pause after a round without a result.
const FIRST_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub struct ElectionTiming {
    /// A leader that is not heard of for this long is missed.
    pub silence: Duration,
    /// How long an election may take: two members sync their votes to disk.
    pub election: Duration,
    /// The longest pause between two attempts.
    pub longest_pause: Duration,
}

/// Whether this node misses the quorum's leader.
pub struct LeaderWatch {
    pub member: MemberId,
    pub raft: Raft,
    pub contacts: Arc<Contacts>,
    pub timing: ElectionTiming,
    /// For a voter from a backup or a snapshot: how long the longest log was when it came back ([`super::restored`]).
    floor: Mutex<Option<LogId>>,
    started: Instant,
    /// Since when this node asks for votes.
    candidate_since: Mutex<Option<Instant>>,
}

impl LeaderWatch {
    /// A new member that forms a quorum is a candidate from the beginning.
    pub fn new(
        member: MemberId,
        raft: Raft,
        contacts: Arc<Contacts>,
        timing: ElectionTiming,
        floor: Option<LogId>,
    ) -> Arc<Self> {
        let started = Instant::now();
        let floor = Mutex::new(floor);
        Arc::new(Self { member, raft, contacts, timing, floor, started, candidate_since: Mutex::new(Some(started)) })
    }

    /// From when on the leader is missed, unless it is heard of before; `None` while this node leads.
    fn missed_from(&self) -> Option<Instant> {
        let (leader, state) = {
            let metrics = self.raft.server_metrics();
            let now = metrics.borrow_watched();
            (now.current_leader, now.state)
        };
        match leader {
            _ if state == ServerState::Leader => None,
            _ if state == ServerState::Candidate => {
                Some(self.candidate_since.lock().map_or_else(Instant::now, |since| since + self.timing.election))
            }
            Some(leader) => {
                let heard = self.contacts.last_heard(leader);
                // A leader from before this node's start is either about to speak, or gone.
                let silent =
                    heard.map_or(self.started + self.timing.silence / 4, |heard| heard + self.patience_with(leader));
                // A leader that has spoken since its process ended is back. But its last message may come after the end.
                let is_back = |end: &End| heard.is_some_and(|at| at > end.at + STILL_ON_THE_WAY);
                let end = self.contacts.end_of_node(leader.node_id).filter(|end| !is_back(end));
                Some(end.map_or(silent, |end| end.dead_from.min(silent)))
            }
            None => Some(Instant::now()),
        }
    }

    /// A leader that has given up its vote falls silent on purpose.
    fn patience_with(&self, leader: MemberId) -> Duration {
        let metrics = self.raft.server_metrics();
        let has_resigned =
            metrics.borrow_watched().membership_config.membership().non_write_voter_ids().any(|one| one == leader);
        if has_resigned { self.timing.silence / 8 } else { self.timing.silence }
    }

    fn misses_leader(&self) -> bool {
        self.missed_from().is_some_and(|from| from <= Instant::now())
    }

    /// The term in which this node leads, if it does.
    pub fn leads_in(&self) -> Option<u64> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        (now.state == ServerState::Leader).then_some(now.vote.leader_id.term)
    }

    pub fn standing(&self) -> Standing {
        Standing { misses_leader: self.misses_leader(), last_log_id: self.last_log_id() }
    }

    /// The answer to a voter that thinks of an election. If that is the leader, it has restarted and leads no more.
    pub fn standing_towards(&self, candidate: MemberId) -> Standing {
        let has_led = self.raft.server_metrics().borrow_watched().current_leader == Some(candidate);
        let misses_leader = (has_led || self.misses_leader()) && !self.has_forgotten();
        Standing { misses_leader, last_log_id: self.last_log_id() }
    }

    /// Whether this voter went back in time, and has no floor for that yet ([`super::rollback`]).
    pub fn has_forgotten(&self) -> bool {
        self.contacts.witness.forgotten().is_some()
    }

    pub fn floor(&self) -> Option<LogId> {
        *self.floor.lock()
    }

    /// Returns the new floor.
    pub fn raise_floor(&self, to: Option<LogId>) -> Option<LogId> {
        let mut floor = self.floor.lock();
        *floor = to.max(*floor);
        *floor
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().last_log
    }

    /// Whether this node may lack entries that it has confirmed. Its log may even name it as the only voter, as it was long ago.
    pub fn is_below_floor(&self) -> bool {
        self.last_log_id() < self.floor()
    }

    /// A leader that has stopped while it was giving up its vote may have the longest log. Then it must lead once more.
    fn may_be_elected(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let mut voters = now.membership_config.voter_ids().chain(now.committed_membership_config.voter_ids());
        voters.any(|voter| voter == self.member)
    }

    /// Returns when the leader is missed by a node that may be elected; `None` when Raft has stopped.
    async fn missed(&self) -> Option<()> {
        let mut metrics = self.raft.server_metrics();
        let mut news = self.contacts.news();
        loop {
            metrics.borrow_and_update();
            self.raft.metrics().borrow_watched().running_state.as_ref().ok()?;
            let missed_from = if self.may_be_elected() { self.missed_from() } else { None };
            if missed_from.is_some_and(|from| from <= Instant::now()) {
                return Some(());
            }
            tokio::select! {
                changed = metrics.changed() => changed.ok()?,
                // The sender lives as long as `contacts`.
                _ = news.changed() => {}
                () = sleep_until(missed_from.unwrap_or(self.started)), if missed_from.is_some() => {}
            }
        }
    }

    /// Whether there is a leader before the time is over.
    async fn is_led_within(&self, patience: Duration) -> bool {
        let mut metrics = self.raft.server_metrics();
        let led = async {
            loop {
                metrics.borrow_and_update();
                let state = metrics.borrow_watched().state;
                if state != ServerState::Candidate && !self.misses_leader() {
                    return true;
                }
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
        };
        timeout(patience, led).await.unwrap_or(false)
    }
}

/// What the others said.
struct Canvass {
    /// The voters that would elect this one, itself included.
    supporters: BTreeSet<MemberId>,
    /// How many of those that miss the leader are better placed.
    better: usize,
}

pub struct Elector {
    pub watch: Arc<LeaderWatch>,
    pub network: Network,
}

impl Elector {
    /// Runs until Raft stops.
    pub async fn run(self) {
        let mut pause = FIRST_PAUSE;
        // How many rounds others have had to get elected.
        let mut waited = 0;
        while self.watch.missed().await.is_some() {
            let canvass = self.canvass(pause > FIRST_PAUSE).await;
            let may_lack_entries = self.watch.has_forgotten() || self.watch.is_below_floor();
            let is_led = if may_lack_entries || !self.is_majority(&canvass.supporters) {
                false
            } else if canvass.better > waited {
                waited += 1;
                if !self.watch.is_led_within(PRECEDENCE).await {
                    continue;
                }
                true
            } else {
                let voters = canvass.supporters.len();
                tracing::info!(voters, "the metadata quorum has no leader: asking to be elected");
                match self.elect().await {
                    Some(is_led) => is_led,
                    None => return,
                }
            };
            if is_led {
                (pause, waited) = (FIRST_PAUSE, 0);
            } else {
                sleep(self.scattered(pause)).await;
                pause = (pause * 2).min(self.watch.timing.longest_pause);
            }
        }
    }

    /// Asks for votes. Whether there is a leader then; `None` when Raft has stopped.
    async fn elect(&self) -> Option<bool> {
        let refused = self.watch.contacts.next_refused_vote();
        *self.watch.candidate_since.lock() = Some(Instant::now());
        self.watch.raft.trigger().elect(false).await.ok()?;
        let is_led = tokio::select! {
            is_led = self.watch.is_led_within(self.watch.timing.election) => is_led,
            () = refused => self.watch.is_led_within(AFTER_REFUSAL).await,
        };
        *self.watch.candidate_since.lock() = None;
        Some(is_led)
    }

    /// Between half of `pause` and all of it, another part for each member and term, so that two do not meet again and again.
    fn scattered(&self, pause: Duration) -> Duration {
        let term = self.watch.raft.server_metrics().borrow_watched().vote.leader_id.term;
        let seed = u64::from(self.watch.member.node_id.unsigned_abs()).wrapping_add(term << 8);
        let part = seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 56;
        pause / 2 + pause * u32::try_from(part).unwrap_or(0) / 512
    }

    fn is_majority(&self, supporters: &BTreeSet<MemberId>) -> bool {
        let metrics = self.watch.raft.server_metrics();
        let now = metrics.borrow_watched();
        // Two sets of voters while they are being changed: each must agree.
        let sets = now.membership_config.membership().get_joint_config();
        sets.iter().all(|voters| voters.intersection(supporters).count() * 2 > voters.len())
    }

    /// The other voters, with their addresses. At first the leader that is missed is left out, because its silence costs time. But it may be back from a
    /// backup, and needed for a majority.
    fn others(&self, with_leader: bool) -> Vec<(MemberId, String)> {
        let metrics = self.watch.raft.server_metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let is_other =
            |voter: &MemberId| *voter != self.watch.member && (with_leader || Some(*voter) != now.current_leader);
        let address = |voter| membership.get_node(&voter).map_or_else(String::new, |node| node.addr.clone());
        membership.voter_ids().filter(is_other).map(|voter| (voter, address(voter))).collect()
    }

    async fn canvass(&self, with_leader: bool) -> Canvass {
        let member = self.watch.member;
        let own_log = self.watch.last_log_id();
        let mut asked = JoinSet::new();
        for (voter, address) in self.others(with_leader) {
            let network = self.network.clone();
            asked.spawn(async move {
                match network.ask(voter.node_id, &address, Some(voter), Request::Canvass).await {
                    Ok(Response::Canvass(standing)) => Some((voter, standing)),
                    _ => None,
                }
            });
        }
        let mut canvass = Canvass { supporters: BTreeSet::from([member]), better: 0 };
        let deadline = Instant::now() + CANVASS_PATIENCE;
        while let Ok(Some(answer)) = timeout_at(deadline, asked.join_next()).await {
            let Ok(Some((voter, Standing { misses_leader: true, last_log_id }))) = answer else { continue };
            if last_log_id <= own_log {
                canvass.supporters.insert(voter);
            }
            if (last_log_id, Reverse(voter)) > (own_log, Reverse(member)) {
                canvass.better += 1;
            }
        }
        canvass
    }
}
