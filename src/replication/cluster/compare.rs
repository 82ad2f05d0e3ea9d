//! A voter from a backup compares itself with the others, before its Raft starts ([`super::quorum::restored`]).
//!
//! If the others have a leader without this voter, that leader has all that was committed. Otherwise any of them may be the only one that has it, so this voter
//! waits for all, and the longest log counts. A voter of 0.2.0 does not tell whether it is from a backup too.

use bytes::Bytes;
use openraft::{BasicNode, Membership};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::quorum::feed::{News, Pulled};
use super::quorum::form::Formation;
use super::quorum::raft::message::{self, Introduction, Message, Refusal, Request, Response, Standing};
use super::quorum::raft::network::{Network, TransportError};
use super::quorum::raft::{LogId, MemberId};
use super::quorum::restored::{self, Backup, Outcome, RESTORE_TERM_JUMP, TERM_JUMP};
use super::voter::{Start, Voter};
use super::{ClusterError, Part};
use crate::types::BrokerId;
use crate::types::task::JoinSet;
use crate::types::vital::VitalTasks;

/// Answers count only after this time. Until then a leader may count on an answer of this node's last process. And nodes that joined after the backup
/// need a moment to reach this one.
const LISTENING: Duration = Duration::from_millis(1500);

const PAUSE: Duration = Duration::from_millis(100);

/// When the log first says what is waited for, and how often after that.
const TELL_AFTER: Duration = Duration::from_secs(3);
const TELL_EVERY: Duration = Duration::from_secs(30);

/// Behind the end of all logs there is no news, only who leads and who the voters are.
const NO_NEWS: i64 = i64::MAX - 1;

/// What a backup waits for that knows of no other voter.
const UNKNOWN_VOTERS: &str = "the controllers that may have joined since this backup or copy was made. Without them, \
    it would begin a second cluster. Start them, or name all in controller.quorum.bootstrap.servers. If there are none, \
    or all are lost, start this node once with ottla.restore.alone=true";
const TAKES_OVER: &str = "This node had no vote, and would then become the only voter. Do that only if the folders and backups of all voters are lost for good";

/// What one controller says of itself.
#[derive(Clone, Debug)]
struct Answer {
    member: MemberId,
    address: String,
    last: Option<LogId>,
    term: u64,
    /// Whether it leads, and a majority follows it.
    leads: bool,
    /// See [`Request::HasForgotten`].
    has_forgotten: bool,
    voters: BTreeMap<BrokerId, String>,
}

impl Answer {
    /// Another log can become the quorum's only if all voters are lost.
    fn is_voter(&self) -> bool {
        self.voters.contains_key(&self.member.node_id)
    }
}

#[derive(Default)]
struct Heard {
    /// Whom to ask. Addresses of `controller.quorum.bootstrap.servers` have negative ids.
    addresses: BTreeMap<BrokerId, String>,
    /// Voters of which other nodes have told. They may have joined after the backup.
    voters: BTreeSet<BrokerId>,
    /// Running brokers that have newer metadata than the backup.
    ahead: BTreeSet<Uuid>,
    /// Where this node has reached itself.
    own_address: Option<String>,
}

pub struct Comparison {
    network: Network,
    pub backup: Backup,
    /// The configured voters, as others are told them.
    told: BTreeMap<BrokerId, String>,
    configured_address: String,
    /// `ottla.restore.without.nodes`
    left_out: BTreeSet<BrokerId>,
    /// Whether there may be voters that neither the backup nor the configuration names.
    misses_voters: bool,
    /// Whether each address of `controller.quorum.bootstrap.servers` stands for a voter.
    counts_servers: bool,
    heard: Mutex<Heard>,
    /// [`Formation::Member`] once the voter has started.
    pub formation: watch::Sender<Formation>,
}

impl Comparison {
    /// `None` if the voter can start at once: it is not from a backup, or it can only be alone.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn begin(start: &Start) -> Result<Option<Arc<Self>>, ClusterError> {
        if !restored::is_uncompared(&*start.store)? {
            return Ok(None);
        }
        let (network, backup) = (start.network.clone(), Backup::read(&*start.store)?);
        let logged = backup.membership.nodes().map(|(member, node)| (member.node_id, node.addr.clone()));
        let mut addresses: BTreeMap<BrokerId, String> = logged.collect();
        addresses.extend(start.voters.clone());
        addresses.remove(&network.member.node_id);
        let is_alone = addresses.is_empty() && !start.founding.listens;
        // A list that the node has noted itself is no newer than the backup's voters, and may name removed nodes.
        let counts_servers = !start.founding.is_self_managed || backup.voters().is_empty();
        let names_others = counts_servers && start.voters.len() > 1;
        let knows_others = backup.voters().len() > 1 || (names_others && !backup.has_missed_growth);
        let comparison = Self {
            network,
            backup,
            told: start.told(),
            configured_address: start.address.clone(),
            left_out: start.left_out.clone(),
            misses_voters: start.founding.may_have_grown && !knows_others,
            counts_servers,
            heard: Mutex::new(Heard { addresses, ..Heard::default() }),
            formation: watch::Sender::new(Formation::Waits("the other controllers, to compare its backup".to_owned())),
        };
        match comparison.decide(&BTreeMap::new(), &BTreeMap::new()) {
            Ok(outcome) if is_alone => {
                restored::conclude(&*start.store, start.network.member, &comparison.backup, outcome).map(|()| None)
            }
            _ => Ok(Some(Arc::new(comparison))),
        }
    }

    /// Compares, and then puts the voter into `place`. Runs for ever, because the voter's tasks end with it.
    pub(crate) async fn start_voter(self: Arc<Self>, start: Start, place: Arc<OnceLock<Part>>) {
        let (outcome, mut tasks) = (self.run().await, VitalTasks::default());
        // It blocks, once in the life of such a node.
        let voter = match restored::conclude(&*start.store, self.network.member, &self.backup, outcome) {
            Ok(()) => Voter::open(start, &mut tasks).await,
            Err(error) => Err(error),
        };
        self.formation.send_replace(match voter {
            Ok(voter) => {
                place.get_or_init(|| Part::Voter(Box::new(voter)));
                Formation::Member
            }
            Err(error) => Formation::Refused(error.to_string()),
        });
        std::future::pending().await
    }

    /// Asks until the answers are enough.
    async fn run(&self) -> Outcome {
        tracing::info!("this node is from a backup: it compares its metadata with those of the other controllers");
        let began = Instant::now();
        let mut tell_at = began + TELL_AFTER;
        // The first round finds out this node's address.
        let mut own_address = String::new();
        loop {
            let counts = began.elapsed() >= LISTENING;
            let (answers, failures) = self.ask_all(own_address).await;
            own_address = self.address();
            match self.decide(&answers, &failures) {
                Ok(outcome) if counts => return self.note(outcome),
                Ok(_) => {}
                Err(waits) => {
                    if Instant::now() >= tell_at {
                        tell_at = Instant::now() + TELL_EVERY;
                        tracing::warn!("this node is from a backup, and waits for {waits}");
                    }
                    self.formation.send_replace(Formation::Waits(waits));
                }
            }
            sleep(PAUSE).await;
        }
    }

    fn note(&self, outcome: Outcome) -> Outcome {
        if !outcome.keeps_log {
            tracing::info!("another controller has newer metadata than this node's backup: this node copies them");
            return outcome;
        }
        tracing::info!("no controller has newer metadata than this node's backup: the cluster goes on with them");
        // They would mix two histories.
        self.heard.lock().ahead.iter().for_each(|broker| self.network.contacts.knows_too_much(*broker));
        if let Some(membership) = &outcome.membership {
            let voters: Vec<BrokerId> = membership.voter_ids().map(|member| member.node_id).collect();
            tracing::warn!(?voters, "most voters of the backup are lost: the metadata quorum goes on with these");
        }
        outcome
    }

    fn address(&self) -> String {
        let named = self.network.configured.get(&self.network.member.node_id).cloned();
        named.or_else(|| self.heard.lock().own_address.clone()).unwrap_or_else(|| self.configured_address.clone())
    }

    fn own(&self) -> Answer {
        let (last, term, voters) = (self.backup.last, self.backup.term, self.backup.voters());
        Answer {
            member: self.network.member,
            address: self.address(),
            last,
            term,
            leads: false,
            has_forgotten: true,
            voters,
        }
    }

    /// It says that it has a log, so that nobody begins a new quorum meanwhile.
    fn introduction(&self, address: String) -> Introduction {
        Introduction { member: self.network.member, address, voters: self.told.clone(), has_log: true, objection: None }
    }

    /// The answers of the other nodes, and why some are missing.
    async fn ask_all(&self, own_address: String) -> (BTreeMap<BrokerId, Answer>, BTreeMap<BrokerId, String>) {
        let own = self.network.member;
        let mut asked = JoinSet::new();
        let addresses = self.heard.lock().addresses.clone();
        for (node, address) in addresses {
            let (network, introduction) = (self.network.clone(), self.introduction(own_address.clone()));
            asked.spawn(async move { (node, ask(&network, node, &address, introduction).await) });
        }
        let (mut answers, mut failures) = (BTreeMap::new(), BTreeMap::new());
        while let Some(joined) = asked.join_next().await {
            match joined {
                Ok((_, Ok(answer))) if answer.member.node_id == own.node_id => {
                    self.heard.lock().own_address = Some(answer.address);
                }
                Ok((_, Ok(answer))) => {
                    self.learn(&answer.voters);
                    self.network.addresses.found(answer.member.node_id, &answer.address);
                    answers.insert(answer.member.node_id, answer);
                }
                Ok((node, Err(why))) => drop(failures.insert(node, why)),
                Err(_) => {}
            }
        }
        (answers, failures)
    }

    fn learn(&self, voters: &BTreeMap<BrokerId, String>) {
        for (id, address) in voters.iter().filter(|(id, _)| **id >= 0 && **id != self.network.member.node_id) {
            self.heard.lock().addresses.entry(*id).or_insert_with(|| address.clone());
            // The address book tries one after the other.
            self.network.addresses.of(*id, address);
        }
    }

    /// # Errors
    /// What is waited for, and the way out.
    fn decide(
        &self,
        answers: &BTreeMap<BrokerId, Answer>,
        failures: &BTreeMap<BrokerId, String>,
    ) -> Result<Outcome, String> {
        let mut own = self.own();
        if answers.values().any(|other| other.is_voter() && other.last.is_some()) {
            own.last = self.backup.comparable_last();
        }
        let all = || answers.values().chain([&own]);
        let next_term = all().map(|answer| answer.term).max().unwrap_or(0) + 1;
        if let Some(leader) = answers.values().filter(|answer| answer.leads).max_by_key(|answer| answer.term) {
            if own.is_voter() && leader.last < own.last && !leader.voters.contains_key(&own.member.node_id) {
                let id = leader.member.node_id;
                return Err(format!(
                    "a decision: node {id} leads a metadata quorum that has less than this backup, and in which this node has no vote. To go on with the backup, start node {id} with a backup of its own or an empty folder. To go on without it, start this node with an empty folder"
                ));
            }
            let keeps_log = leader.last == own.last;
            return Ok(Outcome { floor: leader.last, keeps_log, term: next_term, membership: None, has_leader: true });
        }
        // Of equal logs, this node's own is the last.
        let longest = all().filter(|answer| answer.is_voter()).max_by_key(|answer| answer.last);
        let is_own = longest.is_none_or(|longest| longest.member == own.member);
        let mut expected: BTreeSet<BrokerId> = longest.unwrap_or(&own).voters.keys().copied().collect();
        expected.extend(self.network.configured.keys().filter(|id| **id >= 0));
        if is_own {
            expected.extend(&self.heard.lock().voters);
        }
        let would_take_over = longest.is_none() && own.last.is_some();
        let warn = |wait| if would_take_over { format!("{wait}. {TAKES_OVER}") } else { wait };
        self.check_complete(&expected, answers, failures).map_err(warn)?;
        let Some(floor) = longest.and_then(|longest| longest.last) else {
            return match own.last {
                None => {
                    Ok(Outcome { floor: None, keeps_log: true, term: next_term, membership: None, has_leader: false })
                }
                Some(last) => self.replace_lost_voters(last, next_term, answers, failures),
            };
        };
        if is_own && self.misses_voters {
            return Err(UNKNOWN_VOTERS.to_owned());
        }
        let present = all().filter(|answer| own.voters.contains_key(&answer.member.node_id));
        let present: BTreeMap<MemberId, BasicNode> =
            present.map(|answer| (answer.member, BasicNode::new(&answer.address))).collect();
        let can_elect = |voters: &BTreeSet<MemberId>| {
            voters.iter().filter(|voter| present.contains_key(voter)).count() * 2 > voters.len()
        };
        let are_too_few = is_own && !self.backup.membership.get_joint_config().iter().all(can_elect);

        // Those that have compared themselves already have an empty log, or have raised their term for all.
        let has_kept_log = |id: &&BrokerId| answers.get(id).is_some_and(|one| !one.has_forgotten && one.last.is_some());
        let voters = &longest.unwrap_or(&own).voters;
        let may_have_forgotten = 2 * voters.keys().filter(has_kept_log).count() < voters.len();
        let term = next_term.max(floor.leader_id.term + if may_have_forgotten { RESTORE_TERM_JUMP } else { TERM_JUMP });
        let membership = are_too_few.then(|| Membership::from(present));
        Ok(Outcome { floor: Some(floor), keeps_log: own.last == Some(floor), term, membership, has_leader: false })
    }

    /// This node had no vote, and no voter has a log. The observer with the longest one becomes the only voter.
    fn replace_lost_voters(
        &self,
        last: LogId,
        next_term: u64,
        answers: &BTreeMap<BrokerId, Answer>,
        failures: &BTreeMap<BrokerId, String>,
    ) -> Result<Outcome, String> {
        let own = self.own();
        // A voter without a log may only lack its volume, so a person must give it up.
        if !own.voters.keys().all(|id| self.left_out.contains(id)) {
            let ids: BTreeSet<&BrokerId> = own.voters.keys().chain(&self.left_out).collect();
            let ids = ids.into_iter().map(BrokerId::to_string).collect::<Vec<_>>().join(",");
            return Err(format!(
                "a controller that has a vote and the metadata: this one had no vote. Restore the backup of a voter. If the folders of all voters are lost for good, start this node with ottla.restore.without.nodes={ids}"
            ));
        }

        let members = self.backup.membership.nodes().map(|(member, _)| member.node_id).collect();
        self.check_complete(&members, answers, failures)?;
        // All observers must choose the same one, or there would be two quorums.
        let rank = |answer: &Answer| (answer.last, Reverse(answer.member.node_id));
        if let Some(better) = answers.values().filter(|other| rank(other) > rank(&own)).max_by_key(|other| rank(other))
        {
            let id = better.member.node_id;
            return Err(format!(
                "node {id}, which has at least the metadata of this node. Start it from a backup of its own, with the same ottla.restore.without.nodes"
            ));
        }

        // The other observers stay members, because they may know only the addresses of the lost voters.
        let is_member = |answer: &&Answer| self.backup.membership.get_node(&answer.member).is_some();
        let present = answers.values().filter(is_member).chain([&own]);
        let nodes: BTreeMap<MemberId, BasicNode> =
            present.map(|answer| (answer.member, BasicNode::new(&answer.address))).collect();
        let membership = Membership::new(vec![[own.member].into()], nodes).map_err(|error| error.to_string())?;

        let term = next_term.max(last.leader_id.term + RESTORE_TERM_JUMP);
        Ok(Outcome { floor: Some(last), keeps_log: true, term, membership: Some(membership), has_leader: false })
    }

    fn check_complete(
        &self,
        expected: &BTreeSet<BrokerId>,
        answers: &BTreeMap<BrokerId, Answer>,
        failures: &BTreeMap<BrokerId, String>,
    ) -> Result<(), String> {
        let is_absent = |id: &&BrokerId| **id != self.network.member.node_id && !answers.contains_key(id);
        let missing: Vec<BrokerId> =
            expected.iter().filter(is_absent).filter(|id| !self.left_out.contains(id)).copied().collect();
        if !missing.is_empty() {
            let name = |id: &BrokerId| match failures.get(id) {
                Some(why) => format!("node {id} ({why})"),
                None => format!("node {id}"),
            };
            let names = missing.iter().map(name).collect::<Vec<_>>().join(" and ");
            let ids = self.left_out.iter().chain(&missing).map(BrokerId::to_string).collect::<Vec<_>>().join(",");
            return Err(format!(
                "{names}, which may have newer metadata. Start each with its own folder, its backup or an empty folder. To go on without them, and without what only they have, start this node with ottla.restore.without.nodes={ids}"
            ));
        }
        // Addresses have no ids, and this node may not reach its own. So they are counted.
        let servers: Vec<(&BrokerId, &String)> = self.network.configured.iter().filter(|(id, _)| **id < 0).collect();
        if self.counts_servers && answers.len() + 1 + self.left_out.iter().filter(is_absent).count() < servers.len() {
            let silent = servers.iter().filter(|(id, _)| failures.contains_key(id));
            let silent = silent.map(|(_, address)| address.as_str()).collect::<Vec<_>>().join(" and ");
            if !silent.is_empty() {
                return Err(format!(
                    "the controllers at {silent}, which may have newer metadata. Start each with its own folder, its backup or an empty folder. To go on without them, and without what only they have, take them out of controller.quorum.bootstrap.servers"
                ));
            }
        }
        Ok(())
    }

    /// Answers another node's message, which came by this connection. Nothing changes the log or the vote.
    pub fn answer(&self, message: &[u8], connection: u64) -> Bytes {
        let answer = match message::from_bytes::<Message>("a message", message) {
            Ok((message, _, rest)) => self.respond(message, message::split_sender(rest).0, connection),
            Err(error) => Response::Refused(Refusal::Unreadable { what: error.to_string() }),
        };
        message::to_bytes(answer.since(), &answer).map(Bytes::from).unwrap_or_default()
    }

    fn respond(&self, message: Message, sender: Option<Uuid>, connection: u64) -> Response {
        let Message { cluster_id, from, to, request } = message;
        let Network { member, contacts, .. } = &self.network;
        if cluster_id != self.network.cluster_id {
            return Response::Refused(Refusal::OtherCluster { cluster_id: self.network.cluster_id.clone() });
        }
        if to.is_some_and(|to| to.node_id == member.node_id) {
            // Only voters address a member.
            self.heard.lock().voters.insert(from.node_id);
        }
        match request {
            // So nobody counts on its vote.
            Request::Canvass if to.is_none() => {
                Response::Canvass(Standing { misses_leader: false, last_log_id: self.backup.comparable_last() })
            }
            Request::Meet(other) => {
                self.met(&other);
                Response::Meet(self.introduction(self.address()))
            }
            Request::Pull { after } => {
                if (self.backup.image.offset() + 1..NO_NEWS).contains(&after) {
                    self.heard.lock().ahead.extend(sender);
                }
                let leader_epoch = i32::try_from(self.backup.term).unwrap_or(i32::MAX);
                let voters = self.backup.voters();
                Response::Pull(Pulled { leader: None, leader_epoch, voters, news: News::Commands(Vec::new()) })
            }
            Request::Pulse { incarnation } => {
                contacts.pulse_began(from.node_id, incarnation, connection);
                Response::Done
            }
            Request::Goodbye { incarnation } => {
                contacts.said_goodbye(from.node_id, incarnation);
                Response::Done
            }
            Request::HasForgotten => Response::HasForgotten(true),
            Request::MissesPulse { incarnation } => {
                Response::MissesPulse(contacts.misses_pulse(from.node_id, incarnation))
            }
            Request::Clock => Response::Clock { wall_ms: contacts.wall_ms() },
            _ => Response::Refused(Refusal::OtherMember { member: *member }),
        }
    }

    fn met(&self, other: &Introduction) {
        let id = other.member.node_id;
        if id == self.network.member.node_id {
            return;
        }
        if !other.address.is_empty() {
            self.network.addresses.found(id, &other.address);
            self.heard.lock().addresses.insert(id, other.address.clone());
        }
        if other.has_log {
            self.learn(&other.voters);
            self.heard.lock().voters.extend(other.voters.keys().filter(|id| **id >= 0));
        }
    }

    /// Returns once the voter has started.
    ///
    /// # Errors
    /// Why it cannot.
    pub async fn ended(&self) -> Result<(), String> {
        let mut formation = self.formation.subscribe();
        match formation.wait_for(|now| !matches!(now, Formation::Waits(_))).await.as_deref() {
            Ok(Formation::Refused(why)) => Err(why.clone()),
            _ => Ok(()),
        }
    }
}

async fn ask(network: &Network, node: BrokerId, address: &str, own: Introduction) -> Result<Answer, String> {
    let address = network.address(node, address);
    let ask = |request| network.ask(node, &address, None, request);
    let met = ask(Request::Meet(own)).await.map_err(|error| error.to_string())?;
    // Before the term, which rises when the comparison ends.
    let has_forgotten = match ask(Request::HasForgotten).await {
        Ok(answer) => matches!(answer, Response::HasForgotten(true)),
        Err(TransportError::Refused { refusal: Refusal::Unreadable { .. }, .. }) => false,
        Err(error) => return Err(error.to_string()),
    };
    let pulled = ask(Request::Pull { after: NO_NEWS }).await.map_err(|error| error.to_string())?;
    // Last, so that a leader's log has all that it had committed when it said that it leads.
    let standing = ask(Request::Canvass).await.map_err(|error| error.to_string())?;
    let (Response::Meet(other), Response::Pull(pulled), Response::Canvass(standing)) = (met, pulled, standing) else {
        return Err(format!("{address} answers what was not asked"));
    };
    Ok(Answer {
        member: other.member,
        last: standing.last_log_id,
        term: u64::try_from(pulled.leader_epoch).unwrap_or(0),
        leads: pulled.leader == Some(other.member.node_id),
        has_forgotten,
        voters: pulled.voters,
        address: address.clone(),
    })
}
