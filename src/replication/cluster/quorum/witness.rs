//! Nodes remember how far the others have come. So a node learns that its disk went back to a snapshot, which nothing
//! on that disk can show.
//!
//! Each message to a voter, and each answer, ends with a [`Testimony`]. It is read before the message takes effect. A
//! voter that went back recovers in [`super::rollback`]. A broker registers as one that may lack records.

use openraft::LogIdOptionExt;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Notify, watch};

use super::raft::log_store::LogStore;
use super::raft::snapshot::VotersSince;
use super::raft::{LeaderId, LogId, MemberId, QuorumTypes, Raft, RaftMetrics, WatchReceiver};
use super::restored::TERM_JUMP;
use super::storage::{QuorumSlot, QuorumStorage};
use crate::cluster::ClusterError;
use crate::cluster::decide::losses::FoundDirectory;
use crate::cluster::metadata::format::{decode, encode};
use crate::types::BrokerId;

/// Older nodes do not find the sender of a message that ends with a testimony.
pub const SINCE: u8 = 7;

const STORE_INTERVAL: Duration = Duration::from_millis(250);

/// What a voter has on its disk for good: its vote, and an entry that this leader will not truncate. It never falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Promise {
    pub vote: LeaderId,
    pub log_id: Option<LogId>,
}

/// How far a node has come. The order of the fields is part of the format, here and in the other types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
    voter: Option<(MemberId, Promise)>,
    /// Rises while a broker writes records (`node/generation.rs`).
    generation: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Testimony {
    sender: BrokerId,
    of_sender: Position,
    /// Another node may have the receiver's address by now.
    receiver: BrokerId,
    of_receiver: Position,
}

struct OwnVoter {
    member: MemberId,
    metrics: WatchReceiverOf<QuorumTypes, RaftMetrics>,
    voters_since: watch::Receiver<VotersSince>,
    /// With the end of the log, which a leader may still truncate. So nobody is told of it.
    at_start: Promise,
    appended: Option<Promise>,
    /// See [`QuorumSlot::ComparedIn`].
    compared_in: u64,
}

impl OwnVoter {
    fn promise(&self) -> Promise {
        let now = self.metrics.borrow_watched();
        let applied = Promise { vote: now.vote.leader_id, log_id: now.last_applied };
        self.appended.map_or(applied, |appended| appended.max(applied))
    }

    fn lacks(&self, (member, promise): &(MemberId, Promise)) -> bool {
        *member == self.member && (*promise > self.at_start.max(self.promise()) || self.lacks_as_only_voter(promise))
    }

    /// An only voter begins a new term at each start, so its term proves nothing. But nobody can truncate its log, which
    /// therefore has every entry that it has promised since it is alone.
    fn lacks_as_only_voter(&self, promise: &Promise) -> bool {
        let Some(promised) = promise.log_id.filter(|_| self.is_only_voter()) else { return false };
        let alone_since = self.alone_since();
        let now = self.metrics.borrow_watched();
        let since = alone_since.or(*now.membership_config.log_id());
        let was_made_since = since.is_some_and(|since| promise.vote >= since.leader_id);
        let is_purged = Some(promised.index) < now.purged.index();

        was_made_since
            && promise.vote.term > self.compared_in
            && !is_purged
            && now.log_id_list.get(promised.index) != Some(promised)
    }

    fn is_only_voter(&self) -> bool {
        self.metrics.borrow_watched().membership_config.voter_ids().eq([self.member])
    }

    fn alone_since(&self) -> Option<LogId> {
        let applied = *self.voters_since.borrow();
        let now = self.metrics.borrow_watched();
        let is_applied = applied.membership == *now.membership_config.log_id();
        applied.entry.filter(|_| is_applied && now.membership_config.voter_ids().eq([self.member]))
    }

    /// Whether a person has restored the metadata of one side without the other, as a jump of the term shows.
    /// Then nobody has forgotten anything unasked.
    fn is_parted_by_restore(&self, other: LogId) -> bool {
        other.leader_id.term.abs_diff(self.promise().vote.term) >= TERM_JUMP / 2
    }
}

#[derive(Default)]
struct State {
    own: Option<OwnVoter>,
    /// The furthest position of each node. For this node, it is what others have said.
    furthest: BTreeMap<BrokerId, Position>,
    /// The generation that each node has now.
    generations: BTreeMap<BrokerId, Option<u64>>,
    /// The last controller that knew a promise which this node lacks.
    reminded_by: Option<MemberId>,
    /// How far a log goes in which other nodes have a vote, although this one takes itself for the only voter.
    with_other_voters: Option<LogId>,
}

impl State {
    /// A shorter log may be from before the others have lost their votes.
    fn has_missed_growth(&self) -> bool {
        let since = self.own.as_ref().and_then(OwnVoter::alone_since);
        since.is_some() && self.with_other_voters >= since
    }

    /// Returns whether that was new.
    fn raise(&mut self, node: BrokerId, told: Position) -> bool {
        let known = self.furthest.entry(node).or_default();
        let before = *known;

        known.generation = known.generation.max(told.generation);
        if let Some((member, promise)) = told.voter
            && known.voter.is_none_or(|(same, earlier)| same != member || earlier < promise)
        {
            known.voter = told.voter;
        }
        *known != before
    }
}

#[derive(Default)]
pub struct Witness {
    state: Mutex<State>,
    changed: Notify,
    /// Notified when [`Self::forgotten`] may have something.
    pub reminded: Notify,
}

impl Witness {
    /// This node's Raft has started, and has published its first metrics.
    pub fn begin(
        &self,
        member: MemberId,
        raft: &Raft,
        voters_since: watch::Receiver<VotersSince>,
        store: &dyn QuorumStorage,
    ) -> Result<(), ClusterError> {
        let failed = |error: &dyn std::fmt::Display| ClusterError::Start(error.to_string());
        let stored: BTreeMap<BrokerId, Position> = match store.slot(QuorumSlot::Witnessed) {
            Ok(Some(bytes)) => decode("the positions of other nodes", &bytes).map_err(|error| failed(&error))?,
            Ok(None) => BTreeMap::new(),
            Err(error) => return Err(failed(&error)),
        };
        let compared_in = match store.slot(QuorumSlot::ComparedIn).map_err(|error| failed(&error))? {
            Some(bytes) => decode("the term of a comparison", &bytes).map_err(|error| failed(&error))?,
            None => 0,
        };
        let vote = raft.server_metrics().borrow_watched().vote.leader_id;
        let at_start = Promise { vote, log_id: raft.data_metrics().borrow_watched().last_log };

        let mut state = self.state.lock();
        state.own =
            Some(OwnVoter { member, metrics: raft.metrics(), voters_since, at_start, appended: None, compared_in });
        for (node, position) in stored {
            state.raise(node, position);
        }
        Ok(())
    }

    /// Runs for ever. Needs no fsync: a witness that forgets accuses nobody.
    pub async fn keep_stored(&self, log: LogStore) {
        loop {
            self.changed.notified().await;
            let encoded = encode(&self.state.lock().furthest);
            if let Ok(bytes) = encoded {
                log.note(QuorumSlot::Witnessed, bytes);
            }
            tokio::time::sleep(STORE_INTERVAL).await;
        }
    }

    /// The end of a message or an answer from this node, which is `sender`.
    pub fn testify(&self, sender: BrokerId, receiver: BrokerId) -> Vec<u8> {
        let state = self.state.lock();
        let of_sender = Position {
            voter: state.own.as_ref().map(|own| (own.member, own.promise())),
            generation: state.generations.get(&sender).copied().flatten(),
        };
        let of_receiver = state.furthest.get(&receiver).copied().unwrap_or_default();
        encode(&Testimony { sender, of_sender, receiver, of_receiver }).unwrap_or_default()
    }

    /// Takes what [`Self::testify`] has made on another node of this cluster. Older nodes send nothing.
    pub fn hear(&self, own_id: BrokerId, bytes: &[u8]) {
        let Ok(Testimony { sender, of_sender, receiver, of_receiver }) = decode("a testimony", bytes) else { return };
        if sender == own_id {
            return;
        }

        let mut state = self.state.lock();
        state.generations.insert(sender, of_sender.generation);
        let mut is_new = state.raise(sender, of_sender);

        if receiver == own_id {
            let voter = of_receiver.voter.filter(|told| state.own.as_ref().is_some_and(|own| own.lacks(told)));
            is_new |= state.raise(own_id, Position { voter, ..of_receiver });
            if voter.is_some() {
                state.reminded_by = of_sender.voter.map(|(member, _)| member).or(state.reminded_by);
                self.reminded.notify_one();
            }
        }
        if is_new {
            self.changed.notify_one();
        }
    }

    /// The log of another member ends with this entry. If this node is the only voter, the entry must be from its own log.
    /// That also works with nodes that send no testimony.
    pub fn hear_of_entry(&self, log_id: LogId) {
        let promise = Promise { vote: log_id.leader_id, log_id: Some(log_id) };
        let mut state = self.state.lock();
        let lacks = |own: &&OwnVoter| own.lacks_as_only_voter(&promise) && !own.is_parted_by_restore(log_id);
        let Some(member) = state.own.as_ref().filter(lacks).map(|own| own.member) else {
            return;
        };

        state.raise(member.node_id, Position { voter: Some((member, promise)), generation: None });
        self.changed.notify_one();
        self.reminded.notify_one();
    }

    /// The log of another member goes up to this entry, and has other voters than this node. Unlike an entry, that
    /// can be judged after a purge, and if both histories have used the same term.
    pub fn hear_of_other_voters(&self, last: LogId) {
        let has_forgotten = self.forgotten().is_some();
        let mut state = self.state.lock();
        let Some(own) = state.own.as_ref().filter(|own| own.is_only_voter()) else { return };
        if !has_forgotten && own.is_parted_by_restore(last) {
            return;
        }

        state.with_other_voters = state.with_other_voters.max(Some(last));
        if state.has_missed_growth() {
            self.reminded.notify_one();
        }
    }

    /// Whether this node went back to a time when it was the only voter, and others have got a vote since.
    pub fn has_missed_growth(&self) -> bool {
        self.state.lock().has_missed_growth()
    }

    /// The entry that has made this node the only voter. `None` if it is not, or has not applied its members yet.
    pub fn alone_since(&self) -> Option<LogId> {
        self.state.lock().own.as_ref()?.alone_since()
    }

    /// This voter is about to confirm entries to a leader.
    pub fn appended(&self, promise: Promise) {
        if let Some(own) = &mut self.state.lock().own {
            own.appended = own.appended.max(Some(promise));
        }
    }

    /// This voter has compared itself with the others, and has begun this term.
    pub fn compared(&self, term: u64) {
        if let Some(own) = &mut self.state.lock().own {
            own.compared_in = term;
        }
    }

    /// What this voter has promised, if it does not have that any more.
    pub fn forgotten(&self) -> Option<Promise> {
        let state = self.state.lock();
        let own = state.own.as_ref()?;
        if state.has_missed_growth() {
            return Some(own.promise());
        }

        let told = state.furthest.get(&own.member.node_id)?.voter?;
        own.lacks(&told).then_some(told.1)
    }

    /// Whether this node needs nobody's vote to lead.
    pub fn is_only_voter(&self) -> bool {
        self.state.lock().own.as_ref().is_some_and(OwnVoter::is_only_voter)
    }

    pub fn reminded_by(&self) -> Option<MemberId> {
        self.state.lock().reminded_by
    }

    pub fn set_generation(&self, own_id: BrokerId, generation: Option<u64>) {
        self.state.lock().generations.insert(own_id, generation);
    }

    pub fn highest_generation(&self, node: BrokerId) -> Option<u64> {
        self.state.lock().furthest.get(&node)?.generation
    }

    /// Corrects what a broker says of its log directories, if it was seen with a later generation than it has.
    /// Returns whether it was.
    pub fn correct(&self, broker: BrokerId, directories: &mut [FoundDirectory]) -> bool {
        let generation = self.state.lock().generations.get(&broker).copied().flatten();
        let went_back = generation.is_some() && generation < self.highest_generation(broker);
        if went_back {
            tracing::warn!(
                broker,
                "a disk of this broker went back in time, for example to a snapshot; other replicas lead until it has copied their records"
            );
            directories.iter_mut().for_each(|directory| directory.whole_since.clear());
        }
        went_back
    }
}
