//! A voter whose disk went back to a snapshot, which it has learned from other nodes ([`super::witness`]).
//!
//! It has forgotten votes and entries, like one from a backup ([`super::restored`]), but its Raft runs already. So it
//! takes no part in Raft until the others have a leader without it, or all have answered. Then it gets a floor and a
//! new term.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::elect::LeaderWatch;
use super::form::Formation;
use super::raft::log_store::LogStore;
use super::raft::message::{Request, Response};
use super::raft::network::Network;
use super::raft::rpc::Candidacy;
use super::raft::{LogId, MemberId, Vote, WatchReceiver, lease};
use super::restored;
use super::storage::{QuorumSlot, QuorumStorage, QuorumWrite};
use crate::cluster::ClusterError;
use crate::cluster::metadata::format::encode;
use crate::store::Durability;
use crate::types::BrokerId;
use crate::types::blocking::may_block;
use crate::types::task::JoinSet;

/// Until then a leader may count on an answer of this node.
const SETTLING: Duration = Duration::from_millis(1500);
const PAUSE: Duration = Duration::from_millis(100);
/// A reminder can come before this node has applied its members, and counts only from then on.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Behind the end of all logs there is no news, only who leads and who the voters are.
const NO_NEWS: i64 = i64::MAX - 1;

const FROM_TIME_ALONE: &str = "this node's disk went back to the time before other controllers joined, for example to \
    a snapshot. Start it again: it then replaces its metadata with theirs, as a backup does. It keeps the records of \
    topics that they do not know";

fn failed(error: impl std::fmt::Display) -> ClusterError {
    ClusterError::Start(error.to_string())
}

/// What a controller says of itself.
struct Answer {
    last: Option<LogId>,
    term: u64,
    /// Whether it leads, and a majority follows it.
    leads: bool,
    voters: BTreeMap<BrokerId, String>,
}

pub struct Rollback {
    watch: Arc<LeaderWatch>,
    network: Network,
    store: Arc<dyn QuorumStorage>,
    /// `ottla.restore.without.nodes`
    left_out: BTreeSet<BrokerId>,
    formation: watch::Sender<Formation>,
}

impl Rollback {
    pub fn new(
        watch: &Arc<LeaderWatch>,
        network: &Network,
        store: Arc<dyn QuorumStorage>,
        left_out: BTreeSet<BrokerId>,
        formation: &watch::Sender<Formation>,
    ) -> Self {
        Self { watch: watch.clone(), network: network.clone(), store, left_out, formation: formation.clone() }
    }

    /// Runs for ever. It also stores what this node has seen of the others. `configured`: the voters that it was started with.
    pub async fn run(self, log: LogStore, configured: BTreeMap<BrokerId, String>) {
        tokio::join!(self.network.contacts.witness.keep_stored(log), self.recover_when_reminded(&configured));
    }

    async fn recover_when_reminded(&self, configured: &BTreeMap<BrokerId, String>) {
        let witness = &self.network.contacts.witness;
        loop {
            if witness.forgotten().is_some()
                && let Err(error) = self.recover(configured).await
            {
                let why = match error {
                    ClusterError::Start(why) => why,
                    other => other.to_string(),
                };
                self.formation.send_replace(Formation::Refused(why));
                return;
            }
            let _ = timeout(LOOK_AGAIN, witness.reminded.notified()).await;
        }
    }

    async fn recover(&self, configured: &BTreeMap<BrokerId, String>) -> Result<(), ClusterError> {
        tracing::warn!(
            "this controller has forgotten votes or metadata: its disk went back in time, for example to a snapshot. It does not vote until it has compared itself with the others"
        );
        let counts_from = Instant::now() + SETTLING;
        let mut tell_at = counts_from;
        let mut addresses = self.members();
        if addresses.is_empty() {
            // It has lost its whole log.
            addresses.clone_from(configured);
        }

        while let Some(forgotten) = self.network.contacts.witness.forgotten() {
            if self.has_missed_growth().await {
                may_block(|| restored::mark_missed_growth(&*self.store))?;
                return Err(failed(FROM_TIME_ALONE));
            }
            sleep(PAUSE).await;
            if Instant::now() < counts_from {
                continue;
            }

            let answers = self.ask_all(&addresses).await;
            self.note_other_voters(&answers);
            addresses.extend(answers.values().flat_map(|answer| answer.voters.clone()));
            if self.has_missed_growth().await {
                continue;
            }
            let term = answers.values().map(|answer| answer.term).fold(forgotten.vote.term, u64::max);
            match self.floor(&answers) {
                Ok(floor) => self.conclude(floor, term.saturating_add(1)).await?,
                Err(missing) if missing.is_empty() && Instant::now() >= tell_at => {
                    tell_at = Instant::now() + TELL_EVERY;
                    tracing::warn!(
                        "this node has lost its metadata, and no other voter answers. Start them. If they run, stop this node, move its folder quorum/ away, and start it again"
                    );
                }
                Err(missing) if Instant::now() >= tell_at => {
                    tell_at = Instant::now() + TELL_EVERY;
                    let ids: Vec<String> = self.left_out.iter().chain(&missing).map(BrokerId::to_string).collect();
                    tracing::warn!(
                        "this node went back in time, and waits for the nodes {missing:?}, which may have newer metadata. Start them. To go on without what only they have, start this node with ottla.restore.without.nodes={}",
                        ids.join(",")
                    );
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Whether it takes itself for the only voter, although a controller that it does not know remembers it, or another one
    /// has a vote. Then it has elected itself and written entries, so it cannot simply follow their leader.
    async fn has_missed_growth(&self) -> bool {
        let own = self.network.member;
        // Raft's metrics may not show yet that this node has just given a vote to another one.
        let config = self.watch.raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
        let Ok(config) = config else { return false };
        let is_stranger = |other: MemberId| config.membership().get_node(&other).is_none();

        let witness = &self.network.contacts.witness;
        config.voter_ids().eq([own]) && (witness.has_missed_growth() || witness.reminded_by().is_some_and(is_stranger))
    }

    fn note_other_voters(&self, answers: &BTreeMap<BrokerId, Answer>) {
        let own_id = self.network.member.node_id;
        let names_others = |answer: &&Answer| answer.voters.keys().any(|voter| *voter != own_id);
        for last in answers.values().filter(names_others).filter_map(|answer| answer.last) {
            self.network.contacts.witness.hear_of_other_voters(last);
        }
    }

    /// Also those without a vote, which may have one by now.
    fn members(&self) -> BTreeMap<BrokerId, String> {
        let config = self.watch.raft.server_metrics().borrow_watched().membership_config.clone();
        config.nodes().map(|(member, node)| (member.node_id, node.addr.clone())).collect()
    }

    fn own(&self) -> Answer {
        let now = self.watch.raft.server_metrics().borrow_watched().clone();
        let membership = now.membership_config.membership();
        let address = |voter| membership.get_node(&voter).map_or_else(String::new, |node| node.addr.clone());
        let voters = membership.voter_ids().map(|voter| (voter.node_id, address(voter))).collect();
        Answer { last: self.watch.standing().last_log_id, term: now.vote.leader_id.term, leads: false, voters }
    }

    /// The result includes this node.
    async fn ask_all(&self, addresses: &BTreeMap<BrokerId, String>) -> BTreeMap<BrokerId, Answer> {
        let own_id = self.network.member.node_id;
        let mut asked = JoinSet::new();
        for (node, address) in addresses.clone().into_iter().filter(|(node, _)| *node != own_id) {
            let network = self.network.clone();
            asked.spawn(async move { ask(&network, node, &address).await.map(|answer| (node, answer)) });
        }

        let mut answers = BTreeMap::from([(own_id, self.own())]);
        while let Some(answer) = asked.join_next().await {
            answers.extend(answer.ok().flatten());
        }
        answers
    }

    /// The end of a log that has all committed entries, or else the voters that must still answer.
    fn floor(&self, answers: &BTreeMap<BrokerId, Answer>) -> Result<Option<LogId>, Vec<BrokerId>> {
        if let Some(leader) = answers.values().filter(|answer| answer.leads).max_by_key(|answer| answer.term) {
            return Ok(leader.last);
        }

        let of_voters = answers.iter().filter(|(node, answer)| answer.voters.contains_key(*node));
        let Some((_, longest)) = of_voters.max_by_key(|(_, answer)| answer.last) else {
            return Err(self.own().voters.into_keys().collect());
        };
        let is_missing = |node: &BrokerId| !answers.contains_key(node) && !self.left_out.contains(node);
        let missing: Vec<BrokerId> = longest.voters.keys().copied().filter(is_missing).collect();
        if missing.is_empty() { Ok(longest.last) } else { Err(missing) }
    }

    /// The new term is beyond all that this voter has forgotten, so it takes part again. It also ends the term of a
    /// leader that counts on forgotten entries.
    async fn conclude(&self, floor: Option<LogId>, term: u64) -> Result<(), ClusterError> {
        let floor = self.watch.raise_floor(floor);
        self.save(QuorumSlot::Restored, &floor)?;

        let for_nobody = Candidacy { vote: Vote::new(term, MemberId::default()), last_log_id: self.own().last };
        if lease::vote(&self.watch.raft, for_nobody).await.map_err(failed)?.vote_granted {
            self.save(QuorumSlot::ComparedIn, &term)?;
            self.network.contacts.witness.compared(term);
            tracing::info!(term, "this controller has compared itself with the others, and takes part again");
        }
        // Raft publishes the vote a moment later.
        sleep(PAUSE).await;
        Ok(())
    }

    fn save(&self, slot: QuorumSlot, value: &impl Serialize) -> Result<(), ClusterError> {
        let write = QuorumWrite::Slot(slot, encode(value).map_err(failed)?);
        may_block(|| self.store.write(vec![write], Durability::Synced)).map_err(failed)
    }
}

async fn ask(network: &Network, node: BrokerId, address: &str) -> Option<Answer> {
    let pulled = network.ask(node, address, None, Request::Pull { after: NO_NEWS }).await.ok()?;
    // Last, so that a leader's log has all that it had committed when it said that it leads.
    let standing = network.ask(node, address, None, Request::Canvass).await.ok()?;
    let (Response::Pull(pulled), Response::Canvass(standing)) = (pulled, standing) else { return None };

    Some(Answer {
        last: standing.last_log_id,
        term: u64::try_from(pulled.leader_epoch).unwrap_or(0),
        leads: pulled.leader == Some(node),
        voters: pulled.voters,
    })
}
