//! When this node last heard of the others, and whose process has ended. Noted as soon as a message arrives, before anything has to wait for a disk or for its
//! turn.
//!
//! Every node keeps one quiet connection to each voter, its pulse. A kill closes it at once, so a pulse that ends without a goodbye, and that the same process
//! does not begin anew within [`GRACE`], says that the process is dead. Silence without an end says nothing: the process may be paused, or the network cut.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::raft::MemberId;
use super::unproven::Unproven;
use super::witness::Witness;
use crate::types::BrokerId;
use crate::types::time::SharedClock;

/// Members that spoke as leaders lately: the one that leads, and some that do not know yet that they are none any more.
const LEADERS_KEPT: usize = 4;

/// How long a process may take to come back after its pulse has ended.
const GRACE: Duration = Duration::from_millis(100);

/// A process that speaks at least this often is alive.
const ALIVE: Duration = Duration::from_secs(3);

/// Processes that are remembered because they know metadata that this quorum has lost.
const MOST_AHEAD: usize = 1000;

/// How long others must keep this process out before it gives up. What they know may be of its last run.
const KEPT_OUT_PATIENCE: Duration = Duration::from_secs(10);

/// How long an ended pulse is remembered.
const REMEMBERED: Duration = Duration::from_secs(600);

pub struct Contacts {
    clock: SharedClock,
    state: Mutex<State>,
    /// Changes when a pulse begins or ends.
    news: watch::Sender<()>,
    refused_votes: Notify,
    pub(crate) witness: Witness,
    pub(crate) unproven: Unproven,
}

#[derive(Default)]
struct State {
    /// Each member's last answer, also in wall-clock milliseconds.
    answers: HashMap<MemberId, (Instant, i64)>,
    /// The latest is last.
    leaders: Vec<(MemberId, Instant)>,
    pulses: Vec<Pulse>,
    /// The highest format version that each node reads, as its last message said.
    formats: HashMap<BrokerId, u8>,
    /// The process that speaks for each node, and when it last did.
    speakers: HashMap<BrokerId, (Uuid, Instant)>,
    /// Processes that were kept out because another one speaks for their node.
    copies: Vec<Uuid>,
    kept_out: Option<KeptOut>,
    /// Processes that have metadata of an earlier quorum.
    ahead: Vec<Uuid>,
    /// Brokers outside the quorum.
    followers: HashMap<BrokerId, Follower>,
}

/// How far a broker outside the quorum has followed it. Times are in wall-clock milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    pub member: MemberId,
    pub offset: i64,
    pub heard_at_ms: i64,
    /// When it last had all metadata; -1 if never.
    pub caught_up_at_ms: i64,
}

/// That others do not answer this process.
struct KeptOut {
    since: Instant,
    last: Instant,
    why: String,
    is_logged: bool,
}

/// What a message's sender is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speaker {
    Genuine,
    /// Another process that is alive has the same identity.
    Copy {
        /// Whether it was not known before.
        is_new: bool,
    },
}

/// The connection that shows that a process is alive.
struct Pulse {
    node: BrokerId,
    /// New at each start of the process.
    incarnation: Uuid,
    connection: u64,
    /// Whether the process has said that it is about to end.
    leaves: bool,
    end: Option<End>,
}

/// The end of a process, as its pulse shows it.
#[derive(Clone, Copy, Debug)]
pub struct End {
    pub at: Instant,
    /// From then on, the process counts as dead.
    pub dead_from: Instant,
}

impl Contacts {
    pub fn new(clock: SharedClock) -> Self {
        Self {
            clock,
            state: Mutex::default(),
            news: watch::Sender::new(()),
            refused_votes: Notify::new(),
            witness: Witness::default(),
            unproven: Unproven::default(),
        }
    }

    pub fn wall_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    /// A member has answered a question of this node's.
    pub fn answered(&self, member: MemberId) {
        let now_ms = self.clock.wall_ms();
        self.state.lock().answers.insert(member, (Instant::now(), now_ms));
    }

    /// A node's message says which format version it reads at most. Another one may be there after a restart.
    pub fn reads_up_to(&self, node: BrokerId, version: u8) {
        self.state.lock().formats.insert(node, version);
    }

    /// The highest format version that a node reads. `None` if this node has not heard of it yet.
    pub fn format_of(&self, node: BrokerId) -> Option<u8> {
        self.state.lock().formats.get(&node).copied()
    }

    /// When a member last answered, in wall-clock milliseconds.
    pub fn last_answer_ms(&self, member: MemberId) -> Option<i64> {
        self.state.lock().answers.get(&member).map(|(_, wall_ms)| *wall_ms)
    }

    /// Whether a member has answered within this time.
    pub fn answered_within(&self, member: MemberId, time: Duration) -> bool {
        self.state.lock().answers.get(&member).is_some_and(|(at, _)| at.elapsed() < time)
    }

    /// A broker says how far it has followed the metadata, whose newest offset is `newest`.
    pub fn followed(&self, member: MemberId, offset: i64, newest: i64) {
        let heard_at_ms = self.clock.wall_ms();
        let followers = &mut self.state.lock().followers;
        let before = followers.get(&member.node_id).map_or(-1, |before| before.caught_up_at_ms);
        let caught_up_at_ms = if offset >= newest { heard_at_ms } else { before };
        followers.insert(member.node_id, Follower { member, offset, heard_at_ms, caught_up_at_ms });
    }

    /// The brokers that have spoken since this time.
    pub fn followers(&self, since_ms: i64) -> Vec<Follower> {
        let followers = &mut self.state.lock().followers;
        followers.retain(|_, follower| follower.heard_at_ms >= since_ms);
        followers.values().copied().collect()
    }

    /// A member has sent what only a leader sends.
    pub fn heard_leader(&self, leader: MemberId) {
        let leaders = &mut self.state.lock().leaders;
        leaders.retain(|(known, _)| *known != leader);
        if leaders.len() >= LEADERS_KEPT {
            leaders.remove(0);
        }
        leaders.push((leader, Instant::now()));
    }

    /// When this member last spoke as a leader.
    pub fn last_heard(&self, leader: MemberId) -> Option<Instant> {
        self.state.lock().leaders.iter().find(|(known, _)| *known == leader).map(|(_, at)| *at)
    }

    /// Notes that a process speaks for a node. A copied machine has the identity of the first one, its votes and its log. If both took part, each vote would count
    /// twice. So the one that was here first is heard, as long as it is alive.
    pub fn speaks(&self, node: BrokerId, incarnation: Uuid) -> Speaker {
        let state = &mut *self.state.lock();
        let is_open = |other: &Uuid| {
            state.pulses.iter().any(|pulse| pulse.node == node && pulse.incarnation == *other && pulse.end.is_none())
        };
        let known = state.speakers.get(&node);
        if known.is_some_and(|(other, at)| *other != incarnation && at.elapsed() < ALIVE && is_open(other)) {
            let is_new = !state.copies.contains(&incarnation);
            if is_new {
                state.copies.truncate(LEADERS_KEPT);
                state.copies.insert(0, incarnation);
            }
            return Speaker::Copy { is_new };
        }
        state.speakers.insert(node, (incarnation, Instant::now()));
        Speaker::Genuine
    }

    /// Notes that a process has metadata that this quorum has not.
    pub fn knows_too_much(&self, incarnation: Uuid) {
        let ahead = &mut self.state.lock().ahead;
        ahead.truncate(MOST_AHEAD);
        ahead.insert(0, incarnation);
    }

    pub fn is_ahead(&self, incarnation: Uuid) -> bool {
        self.state.lock().ahead.contains(&incarnation)
    }

    /// Somebody keeps this process out: it is a copy of another one, or has metadata of another quorum.
    pub fn kept_out(&self, why: &str) {
        let (now, own) = (Instant::now(), &mut self.state.lock().kept_out);
        match own {
            Some(copy) if copy.last.elapsed() < ALIVE => {
                copy.last = now;
                // Until then, the others may have taken this node's last run for alive.
                if copy.since.elapsed() > ALIVE && !std::mem::replace(&mut copy.is_logged, true) {
                    tracing::error!(why, "this node is kept out of the cluster");
                }
            }
            _ => {
                tracing::info!("the other nodes do not let this process in yet");
                *own = Some(KeptOut { since: now, last: now, why: why.to_owned(), is_logged: false });
            }
        }
    }

    /// Why this process must stop, if others have kept it out for long.
    pub fn must_stop(&self) -> Option<String> {
        let state = self.state.lock();
        let copy = state.kept_out.as_ref();
        let copy = copy.filter(|copy| copy.last.elapsed() < ALIVE && copy.since.elapsed() > KEPT_OUT_PATIENCE);
        copy.map(|copy| copy.why.clone())
    }

    /// A process has opened its pulse, or has opened it again.
    pub fn pulse_began(&self, node: BrokerId, incarnation: Uuid, connection: u64) {
        let pulses = &mut self.state.lock().pulses;
        let is_same = |pulse: &Pulse| pulse.node == node && pulse.incarnation == incarnation;
        pulses.retain(|pulse| !is_same(pulse) && pulse.end.is_none_or(|end| end.at.elapsed() < REMEMBERED));
        pulses.push(Pulse { node, incarnation, connection, leaves: false, end: None });
        self.news.send_replace(());
    }

    /// A process says that it is about to end.
    pub fn said_goodbye(&self, node: BrokerId, incarnation: Uuid) {
        let pulses = &mut self.state.lock().pulses;
        if let Some(pulse) = pulses.iter_mut().find(|pulse| pulse.node == node && pulse.incarnation == incarnation) {
            let now = Instant::now();
            (pulse.leaves, pulse.end) = (true, Some(End { at: now, dead_from: now }));
            self.news.send_replace(());
        }
    }

    /// The other side has closed a connection. It may have been a pulse.
    pub fn connection_ended(&self, connection: u64) {
        let pulses = &mut self.state.lock().pulses;
        if let Some(pulse) = pulses.iter_mut().find(|pulse| pulse.connection == connection) {
            let now = Instant::now();
            pulse.end = Some(End { at: now, dead_from: if pulse.leaves { now } else { now + GRACE } });
            self.news.send_replace(());
        }
    }

    /// This side has ended a connection, for example because it was idle or TCP's keepalive has failed. That is only
    /// silence, so the process keeps its session until it opens a new pulse. The same holds for a reset, which may come
    /// from a firewall: a process that ends has no unread bytes on its pulse, so its kernel closes that in order.
    pub fn connection_given_up(&self, connection: u64) {
        let pulses = &mut self.state.lock().pulses;
        if let Some(place) = pulses.iter().position(|pulse| pulse.connection == connection && pulse.end.is_none()) {
            let node = pulses.remove(place).node;
            // The end of an earlier process would pass for the node's last one.
            pulses.retain(|pulse| pulse.node != node || pulse.end.is_none());
        }
    }

    /// The end of one process. `None` if it is alive, or if this node never saw its pulse.
    pub fn end_of_process(&self, node: BrokerId, incarnation: Uuid) -> Option<End> {
        let state = self.state.lock();
        state.pulses.iter().find(|pulse| pulse.node == node && pulse.incarnation == incarnation)?.end
    }

    /// Whether the pulse of this process is open.
    pub fn has_pulse(&self, node: BrokerId, incarnation: Uuid) -> bool {
        let is_open = |pulse: &Pulse| pulse.node == node && pulse.incarnation == incarnation && pulse.end.is_none();
        self.state.lock().pulses.iter().any(is_open)
    }

    /// Whether this process has an open pulse, or has just spoken and no pulse has shown its end. A missing pulse alone
    /// proves nothing: this node closes them all when it stops, while it still decides.
    pub fn shows_life(&self, node: BrokerId, incarnation: Uuid) -> bool {
        let state = self.state.lock();
        match state.pulses.iter().find(|pulse| pulse.node == node && pulse.incarnation == incarnation) {
            Some(pulse) => pulse.end.is_none(),
            None => state.speakers.get(&node).is_some_and(|(known, at)| *known == incarnation && at.elapsed() < ALIVE),
        }
    }

    /// Whether a process that runs should open a new pulse. One that has said goodbye must not.
    pub fn misses_pulse(&self, node: BrokerId, incarnation: Uuid) -> bool {
        let state = self.state.lock();
        let pulse = state.pulses.iter().find(|pulse| pulse.node == node && pulse.incarnation == incarnation);
        pulse.is_none_or(|pulse| pulse.end.is_some() && !pulse.leaves)
    }

    /// The process of a node whose pulse is open.
    pub fn process_of(&self, node: BrokerId) -> Option<Uuid> {
        let state = self.state.lock();
        state.pulses.iter().rfind(|pulse| pulse.node == node && pulse.end.is_none()).map(|pulse| pulse.incarnation)
    }

    /// Whether a node's pulse is open, or a process of it has just spoken and no pulse has shown its end. After this
    /// node's restart, the others need a moment to notice that their pulses lead to its last process.
    pub fn seems_to_run(&self, node: BrokerId) -> bool {
        let state = self.state.lock();
        let pulses = || state.pulses.iter().filter(|pulse| pulse.node == node);
        let speaker = state.speakers.get(&node).filter(|(_, at)| at.elapsed() < ALIVE);
        pulses().any(|pulse| pulse.end.is_none())
            || speaker.is_some_and(|(incarnation, _)| pulses().all(|pulse| pulse.incarnation != *incarnation))
    }

    /// As [`Self::seems_to_run`], but not for a node that is paused or cut off.
    pub fn is_speaking(&self, node: BrokerId) -> bool {
        let heard_at = {
            let state = self.state.lock();
            let answers = state.answers.iter().filter(|(member, _)| member.node_id == node).map(|(_, (at, _))| *at);
            answers.chain(state.speakers.get(&node).map(|(_, at)| *at)).max()
        };
        heard_at.is_some_and(|at| at.elapsed() < ALIVE) && self.seems_to_run(node)
    }

    /// The end of a node's last process. `None` if one is alive, or if this node never saw a pulse.
    pub fn end_of_node(&self, node: BrokerId) -> Option<End> {
        let state = self.state.lock();
        let ends = state.pulses.iter().filter(|pulse| pulse.node == node).map(|pulse| pulse.end);
        // `None` as soon as one has no end.
        ends.collect::<Option<Vec<End>>>()?.into_iter().max_by_key(|end| end.at)
    }

    pub fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Somebody does not vote for this node.
    pub fn refused_vote(&self) {
        self.refused_votes.notify_waiters();
    }

    /// Resolves with the next refusal after this call.
    pub fn next_refused_vote(&self) -> Notified<'_> {
        self.refused_votes.notified()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::time::SystemClock;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn a_node_without_a_pulse_seems_to_run_while_it_speaks() {
        let contacts = Contacts::new(Arc::new(SystemClock));
        let process = Uuid::from_u128(7);
        assert!(!contacts.seems_to_run(1));

        contacts.speaks(1, process);
        assert!(contacts.seems_to_run(1));
        tokio::time::sleep(ALIVE).await;
        assert!(!contacts.seems_to_run(1));

        contacts.pulse_began(1, process, 5);
        assert!(contacts.seems_to_run(1));
        contacts.speaks(1, process);
        contacts.connection_ended(5);
        assert!(!contacts.seems_to_run(1));
    }

    #[tokio::test]
    async fn a_pulse_that_this_side_gives_up_is_no_death() {
        let contacts = Contacts::new(Arc::new(SystemClock));
        let process = Uuid::from_u128(7);
        contacts.pulse_began(1, Uuid::from_u128(6), 4);
        contacts.connection_ended(4);

        contacts.pulse_began(1, process, 5);
        contacts.connection_given_up(5);
        assert!(contacts.end_of_node(1).is_none() && contacts.misses_pulse(1, process));
    }

    #[tokio::test]
    async fn an_ended_pulse_is_missed_unless_its_process_has_said_goodbye() {
        let contacts = Contacts::new(Arc::new(SystemClock));
        let process = Uuid::from_u128(7);
        assert!(contacts.misses_pulse(1, process));

        contacts.pulse_began(1, process, 5);
        assert!(!contacts.misses_pulse(1, process));
        contacts.connection_ended(5);
        assert!(contacts.misses_pulse(1, process));

        contacts.pulse_began(1, process, 6);
        contacts.said_goodbye(1, process);
        assert!(!contacts.misses_pulse(1, process));
    }
}
