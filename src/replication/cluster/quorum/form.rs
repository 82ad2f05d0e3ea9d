//! How a voter comes into its quorum, and stays known there.
//!
//! A new quorum forms once all voters of `controller.quorum.voters` have met, and the one with the lowest id writes the first log entry: with fewer, a voter whose
//! directory was emptied could found a second one beside the first. The same goes for `controller.quorum.bootstrap.servers`. If that names nobody but this node,
//! others may exist all the same: so it listens for a while whether somebody knows it ([`super::elsewhere`]).
//!
//! A voter that finds a quorum waits until its leader takes it up ([`super::members`]).

use futures_util::future::join_all;
use openraft::BasicNode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::elect::LeaderWatch;
use super::elsewhere::Elsewhere;
use super::quorum_id::FILE as QUORUM_ID_FILE;
use super::raft::message::{Introduction, Refusal, Request, Response};
use super::raft::network::{Network, TransportError};
use super::raft::{MemberId, Raft, WatchReceiver};
use crate::cluster::Founding;
use crate::cluster::metadata::format::encode;
use crate::cluster::quorum::storage::{QuorumSlot, QuorumStorage, QuorumStoreError, QuorumWrite};
use crate::store::Durability;
use crate::types::BrokerId;
use crate::types::task::JoinSet;

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// A quorum of one has nobody to miss.
const PAUSE_ALONE: Duration = Duration::from_secs(2);

/// How long somebody must object to this node before it gives up: what he knows may be of a run that has just ended.
const OBJECTION_PATIENCE: Duration = Duration::from_secs(10);

/// The one objection that a node outwaits: it ends when a controller with the metadata starts.
const LOST_METADATA: &str = "has records, but has lost its metadata. Start a controller that has them, or put its folder quorum/ back from a backup. If only a node without a vote has them, see 'If all voters are lost' in docs/backups.md. To begin a new cluster without the records, move the contents of its log directories away";

/// When it is told what is waited for: first after this time, then as often.
const TELL_AFTER: Duration = Duration::from_secs(3);

/// How long a node that would be alone listens before it begins a quorum. Others try to reach it several times a second.
const LISTENING: Duration = Duration::from_millis(1500);

/// How long a node may take to find itself at one of the configured addresses. Not every network lets it reach itself.
const SELF_SEARCH: Duration = Duration::from_secs(3);

/// A member that misses the leader this long asks who the voters are. All may have changed while it was away.
const SEARCH_AFTER: Duration = Duration::from_secs(5);

/// A member without a vote that is silent for this long may have lost its disk.
const GREET_AFTER: Duration = Duration::from_secs(1);

/// How far a voter is on its way into the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formation {
    /// What is waited for.
    Waits(String),
    /// It will not come to anything.
    Refused(String),
    Member,
}

pub struct Founder {
    pub network: Network,
    pub raft: Raft,
    pub watch: Arc<LeaderWatch>,
    pub elsewhere: Arc<Elsewhere>,
    pub store: Arc<dyn QuorumStorage>,
    /// Every voter and its address, this node included. `controller.quorum.bootstrap.servers` only has addresses: then their ids are negative.
    pub voters: BTreeMap<BrokerId, String>,
    /// Where others reach this node, as its own configuration has it, for one that is not in the list.
    pub configured_address: String,
    /// Whom to ask: `voters`, and the members of a quorum that they know.
    pub others: BTreeMap<BrokerId, String>,
    /// Whether the configuration names no other controller.
    pub is_alone: bool,
    pub founding: Founding,
    pub formation: watch::Sender<Formation>,
}

/// What the others said, all together.
#[derive(Default)]
struct Met {
    members: BTreeMap<MemberId, BasicNode>,
    missing: Vec<String>,
    objection: Option<String>,
    is_there_another_cluster: bool,
    is_there_a_quorum: bool,
    has_met_itself: bool,
}

impl Founder {
    /// Runs until Raft stops, or the others refuse this node.
    pub async fn run(mut self) {
        let why = match self.join().await {
            Ok(true) => {
                self.formation.send_replace(Formation::Member);
                self.stay_known().await
            }
            Ok(false) => None,
            Err(why) => Some(why),
        };
        if let Some(why) = why {
            tracing::error!(why, "this node cannot be in the metadata quorum");
            self.formation.send_replace(Formation::Refused(why));
        }
    }

    /// Returns true once this node has a log, and false when Raft has stopped.
    ///
    /// # Errors
    /// Why the others do not want this node.
    async fn join(&mut self) -> Result<bool, String> {
        if self.was_elsewhere() {
            self.listen_again().await?;
        }
        let began = Instant::now();
        let mut pause = FIRST_PAUSE;
        let mut objected_since = None;
        let mut reached_since = None;
        let mut told = began;
        loop {
            match self.raft.is_initialized().await {
                Ok(false) => {}
                Ok(true) => return Ok(true),
                Err(_) => return Ok(false),
            }
            let met = self.meet(false).await;
            if met.has_met_itself {
                reached_since.get_or_insert_with(Instant::now);
            }
            if self.network.addresses.own().is_empty() && (met.missing.is_empty() || began.elapsed() > SELF_SEARCH) {
                self.network.addresses.set_own(&self.configured_address);
            }
            if met.is_there_a_quorum {
                self.find_members().await;
            }
            self.others.extend(self.elsewhere.seen().voters);
            let objection = met.objection.or_else(|| self.other_cluster());
            if objection.is_none() {
                objected_since = None;
            }
            let has_listened = met.members.len() > 1
                || reached_since.is_some_and(|since: Instant| since.elapsed() >= LISTENING)
                || began.elapsed() >= SELF_SEARCH;
            let is_listed = self.is_alone || self.is_named() || met.has_met_itself;
            let former = self.former_quorum();
            let waits = match objection {
                Some(why) if why.ends_with(LOST_METADATA) => why,
                Some(why) => {
                    let since = *objected_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > OBJECTION_PATIENCE {
                        return Err(why);
                    }
                    why
                }
                None if met.is_there_a_quorum => "the quorum's leader, to take up this voter".to_owned(),
                None if !met.missing.is_empty() => format!("the other voters: {}", met.missing.join("; ")),
                None if self.founding.has_lost_metadata => lost_metadata(self.network.member.node_id),
                None if former.is_some() => former.unwrap_or_default(),
                None if !is_listed => {
                    "a metadata quorum: this node cannot begin one, because controller.quorum.bootstrap.servers does not name it".to_owned()
                }
                None if self.is_alone && self.founding.joins => {
                    "the other nodes of the cluster whose token this node has: start them. To begin a new cluster, start this node with an empty folder and without the token".to_owned()
                }
                None if !has_listened => "other controllers, which may know this node".to_owned(),
                None => {
                    self.found(met.members).await;
                    "the quorum's first leader".to_owned()
                }
            };
            if told.elapsed() > TELL_AFTER {
                told = Instant::now() + 9 * TELL_AFTER;
                tracing::info!(waits, "waiting for the metadata quorum");
            }
            self.formation.send_replace(Formation::Waits(waits));
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Why this node, which has no log, must not begin a quorum: others know one in which it was.
    fn former_quorum(&self) -> Option<String> {
        let seen = self.elsewhere.seen();
        if let Some((seeker, _)) = seen.seeker.filter(|(_, cluster)| *cluster == self.network.cluster_id) {
            return Some(format!(
                "the metadata quorum in which this node was before its folder was emptied. Node {seeker} still looks for it there. Write the addresses of all controllers into controller.quorum.bootstrap.servers, so that this node finds them; or, if that quorum is given up, stop node {seeker}"
            ));
        }
        // All voters that it knows have answered, and none of them has a log.
        let informed = seen.informed?;
        Some(format!(
            "this cluster's metadata, which its controllers have lost. Node {informed} still knows them. If it has taken over as the voter, empty this node's folders, and start it with --join and the address of that node. Otherwise bring back the controllers' folders; or, to begin again without topics, stop all brokers until the controllers are ready, and delete {QUORUM_ID_FILE} in their log directories"
        ))
    }

    /// Why this node's cluster, whose id nobody has asked for, must not begin.
    fn other_cluster(&self) -> Option<String> {
        let (seeker, cluster) = self.elsewhere.seen().seeker?;
        (self.founding.is_id_made_up && cluster != self.network.cluster_id).then(|| {
            format!(
                "node {seeker} of cluster {cluster} knows this node, whose folder is empty: start it with CLUSTER_ID={cluster} and a new folder, or give it another node.id and other ports if it does not belong there"
            )
        })
    }

    /// Introduces this node again whenever it misses the leader: the one that took it up may have had a successor already, which has never heard of this node. And
    /// when it has moved, until the quorum's log has the new address. Returns why this node must stop, or `None` when Raft has stopped.
    async fn stay_known(&mut self) -> Option<String> {
        let (began, mut has_warned, mut told) = (Instant::now(), false, 0);
        let mut search_at = began + SEARCH_AFTER;
        let mut has_told_of_second_cluster = false;
        let metrics = self.raft.server_metrics();
        loop {
            let (is_only_voter, is_only_member, logged) = {
                let now = metrics.borrow_watched();
                let membership = now.membership_config.membership();
                let logged = membership.get_node(&self.network.member).map(|node| node.addr.clone());
                let own = self.network.member;
                // A deposed leader may have spoken to this node, and sent no log. Then it knows no member at all, and has to introduce itself.
                let is_only_member = membership.nodes().map(|(member, _)| *member).eq([own]);
                (membership.voter_ids().eq([own]), is_only_member, logged)
            };
            let pause = if is_only_member { PAUSE_ALONE } else { LONGEST_PAUSE };
            let _ = timeout(pause, self.elsewhere.news.notified()).await;
            self.raft.metrics().borrow_watched().running_state.as_ref().ok()?;
            if !is_only_voter || self.watch.is_below_floor() {
                // Other nodes depend on this one by now, so it goes on.
                if !has_told_of_second_cluster && let Some(why) = self.second_cluster() {
                    tracing::error!("{why}");
                    has_told_of_second_cluster = true;
                }
                self.elsewhere.forget();
            } else if let Some(why) = self.second_quorum() {
                return Some(why);
            }
            if is_only_member {
                if !self.is_alone && !has_warned {
                    has_warned = self.warn_of_neighbours().await;
                }
                continue;
            }
            told = self.advise(told);
            if self.founding.is_self_managed && self.watch.leads_in().is_some() {
                self.greet_silent_learners().await;
            }
            let own = self.network.addresses.own();
            let is_unsettled = own.is_empty() && !self.configured_address.is_empty();
            if is_unsettled || logged.is_some_and(|logged| logged != own) || self.watch.standing().misses_leader {
                self.others.extend(self.members());
                let met = self.meet(true).await;
                if let Some(why) = self.left_over(&met) {
                    return Some(why);
                }
                if met.is_there_a_quorum && Instant::now() >= search_at {
                    self.find_members().await;
                    search_at = Instant::now() + SEARCH_AFTER;
                }
                if is_unsettled && self.network.addresses.own().is_empty() && began.elapsed() > SELF_SEARCH {
                    self.network.addresses.set_own(&self.configured_address);
                }
            } else {
                search_at = Instant::now() + SEARCH_AFTER;
            }
        }
    }

    /// A node with a new disk needs an address to return to. Pulses tell that only to voters.
    async fn greet_silent_learners(&self) {
        let stored = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let introduction = Introduction {
            member: self.network.member,
            address: self.network.addresses.own(),
            voters: BTreeMap::new(),
            has_log: true,
            objection: None,
        };

        let mut greetings = Vec::new();
        for (member, node) in stored.nodes() {
            let is_voter = stored.voter_ids().any(|voter| voter == *member);
            if !is_voter && !self.network.contacts.answered_within(*member, GREET_AFTER) {
                greetings.push(self.network.ask(member.node_id, &node.addr, None, Request::Meet(introduction.clone())));
            }
        }
        let _ = timeout(GREET_AFTER, join_all(greetings)).await;
    }

    /// Warns if the configuration names fewer controllers than there are voters. `told`: for how many this was done. Returns the same for the next time.
    fn advise(&self, told: usize) -> usize {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        let voters: Vec<String> = membership
            .voter_ids()
            .map(|voter| {
                let logged = membership.get_node(&voter).map_or("", |node| &node.addr);
                self.network.address(voter.node_id, logged)
            })
            .collect();
        let named = self.network.configured.len();
        if self.is_named() || self.founding.is_self_managed || voters.len() <= named.max(told) {
            return told;
        }
        tracing::warn!(
            "controller.quorum.bootstrap.servers names {named} of {} controllers. Write all of them there, because a node that has lost its folder finds the others by this list: {}",
            voters.len(),
            voters.join(",")
        );
        voters.len()
    }

    /// Warns if a controller that the configuration names is in another quorum than this node, which is alone in its own.
    async fn warn_of_neighbours(&self) -> bool {
        // Without an address, so that nobody takes it up.
        let met = self.introduce(true, String::new()).await;
        // One that has joined this quorum meanwhile has a log, too.
        let has_neighbour = met.is_there_a_quorum && self.members().is_empty();
        if has_neighbour {
            tracing::error!(
                "this node has a metadata quorum of its own, but the other controllers in its configuration are in another one. Compare their topics with this node's. If theirs are the right ones, stop this node, move its folder quorum/ to a safe place, and start it again"
            );
        }
        has_neighbour
    }

    /// The other members of the quorum, as its log has them.
    fn members(&self) -> BTreeMap<BrokerId, String> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let others = now.membership_config.membership().nodes().filter(|(member, _)| **member != self.network.member);
        others.map(|(member, node)| (member.node_id, node.addr.clone())).collect()
    }

    /// Why this quorum of one must end: this node began it while it did not reach another one, in which it was before.
    fn second_quorum(&self) -> Option<String> {
        if let Some(why) = self.second_cluster() {
            self.remember(&why);
            return Some(why);
        }

        let leader = self.elsewhere.seen().leader?;
        let why = format!(
            "this node has begun a second metadata quorum: node {leader} leads another one of the same cluster, in which this node was before its folder was emptied or put back from a backup. \
             What was written here since then is only in this node's folder, and so are partitions without another replica. Keep a copy of it: `ottla store salvage` reads its records/. Then start this node with an empty folder, and with the addresses of all controllers in controller.quorum.bootstrap.servers. \
             If instead the other quorum is given up, stop its nodes, and start this one again"
        );
        self.remember(&why);
        Some(why)
    }

    /// Why this node must stop: it was removed, and another cluster has taken the place of its own. Kubernetes keeps the
    /// volume of a removed node, and gives it to a later cluster that grows.
    fn left_over(&self, met: &Met) -> Option<String> {
        let Network { member, cluster_id, quorum, .. } = &self.network;
        let node_id = member.node_id;
        let is_replaced = met.is_there_another_cluster || quorum.has_just_rejected();

        (is_replaced && quorum.has_removed(node_id) && self.watch.standing().misses_leader).then(|| {
            format!(
                "this folder is left from node {node_id}, which was removed from cluster {cluster_id} and has handed over its replicas. Another cluster runs at the controllers' addresses now. \
                 To add this node to that cluster, let it join with an empty folder. In Kubernetes, delete this pod and its volume claim. Keep the folders of all other nodes"
            )
        })
    }

    /// `--cluster` with an empty folder cannot know of its former cluster while all other nodes are down.
    ///
    /// A folder of a cluster that was given up looks the same from here, so the advice must be safe in both cases.
    /// A removed node is no seeker: it has no records to miss.
    fn second_cluster(&self) -> Option<String> {
        let seen = self.elsewhere.seen();
        let (seeker, cluster) = seen.seeker?;
        let is_other = seen.is_other_quorum || cluster != self.network.cluster_id;
        (self.founding.is_self_managed && is_other).then(|| {
            format!(
                "either this node has begun a second cluster, or node {seeker} runs on a folder of an earlier one: that node is of cluster {cluster}, and knows this node with another folder. \
                 Delete neither folder: each may have the only copy of its cluster's records. \
                 To keep this node's cluster, stop node {seeker} and the other nodes of the earlier cluster, and start this node again if it has stopped. They can join with new folders. \
                 Only if this node has lost its disk and you want the earlier cluster back, follow 'A second cluster' in docs/cluster.md"
            )
        })
    }

    /// So that the next start asks again before it serves anybody. An empty text forgets it.
    fn remember(&self, why: &str) {
        let written = encode(&why).map_err(|error| error.to_string()).and_then(|bytes| {
            let write = QuorumWrite::Slot(QuorumSlot::SecondQuorum, bytes);
            // It blocks, once in the life of such a node.
            self.store.write(vec![write], Durability::Synced).map_err(|error| error.to_string())
        });
        if let Err(error) = written {
            tracing::warn!(error, "cannot remember that there is another metadata quorum");
        }
    }

    /// Whether the last run has ended because of another quorum. In doubt, a moment of listening does no harm.
    fn was_elsewhere(&self) -> bool {
        was_second(&*self.store).unwrap_or(true)
    }

    async fn listen_again(&self) -> Result<(), String> {
        self.formation.send_replace(Formation::Waits("other controllers, which know this node".to_owned()));
        let _ = timeout(SELF_SEARCH, self.elsewhere.news.notified()).await;
        match self.second_quorum() {
            Some(why) => Err(why),
            None => {
                tracing::info!("the other metadata quorum of this cluster does not speak any more");
                self.remember("");
                Ok(())
            }
        }
    }

    fn is_named(&self) -> bool {
        self.voters.keys().all(|id| *id >= 0)
    }

    /// Looks for the quorum's members, if the configuration does not name them: only their leader can take up this node.
    async fn find_members(&mut self) {
        if self.is_named() {
            return;
        }
        for (node, address) in self.others.clone() {
            // Behind the end of all logs there is no news, only who the voters are.
            let request = Request::Pull { after: i64::MAX - 1 };
            if node != self.network.member.node_id
                && let Ok(Response::Pull(pulled)) = self.network.ask(node, &address, None, request).await
                && !pulled.voters.is_empty()
            {
                self.others =
                    self.voters.iter().map(|(id, address)| (*id, address.clone())).chain(pulled.voters).collect();
                return;
            }
        }
    }

    /// Writes the first log entry, if that is for this node to do.
    async fn found(&self, members: BTreeMap<MemberId, BasicNode>) {
        if members.first_key_value().is_none_or(|(first, _)| *first != self.network.member) {
            return;
        }
        let voters: Vec<String> = members.iter().map(|(member, node)| format!("{member}@{}", node.addr)).collect();
        match self.raft.initialize(members).await {
            Ok(()) => tracing::info!(voters = voters.join(","), "all voters have met: a new metadata quorum begins"),
            // Somebody's vote or log has come meanwhile.
            Err(error) => tracing::debug!(%error, "no new metadata quorum"),
        }
    }

    async fn meet(&self, has_log: bool) -> Met {
        self.introduce(has_log, self.network.addresses.own()).await
    }

    async fn introduce(&self, has_log: bool, address: String) -> Met {
        let me = self.network.member;
        let addresses = self.network.addresses.clone();
        let introduction = Introduction { member: me, address, voters: self.voters.clone(), has_log, objection: None };
        let mut asked = JoinSet::new();
        for (node, address) in self.others.clone() {
            let (network, introduction) = (self.network.clone(), introduction.clone());
            asked.spawn(async move {
                let answer = network.ask(node, &address, None, Request::Meet(introduction)).await;
                (node, address, answer)
            });
        }
        let mut met = Met::default();
        while let Some(answer) = asked.join_next().await {
            let Ok((node, address, answer)) = answer else { continue };
            match answer {
                Ok(Response::Meet(other)) if other.member == me => {
                    met.has_met_itself = true;
                    if addresses.own().is_empty() {
                        addresses.set_own(&address);
                    }
                }
                Ok(Response::Meet(other)) => {
                    if node < 0 && other.member.node_id != me.node_id {
                        addresses.found(other.member.node_id, &address);
                    }
                    self.note(&mut met, node, &address, other);
                }
                // Whether this node reaches itself does not matter.
                _ if node == me.node_id => {}
                Ok(other) => met.missing.push(format!("node {node} answers {}", other.name())),
                Err(error @ TransportError::Refused { refusal: Refusal::OtherCluster { .. }, .. }) => {
                    met.objection = Some(error.to_string());
                    met.is_there_another_cluster = true;
                }
                Err(error) => met.missing.push(error.to_string()),
            }
        }
        met.members.insert(me, BasicNode::new(addresses.own()));
        met
    }

    fn note(&self, met: &mut Met, node: BrokerId, address: &str, other: Introduction) {
        let me = self.network.member;
        if node >= 0 && other.member.node_id != node {
            let found = other.member.node_id;
            met.missing.push(format!(
                "controller.quorum.voters says that node {node} is at {address}, but node {found} is there: check the ids and addresses"
            ));
            return;
        }
        if other.member.node_id == me.node_id {
            met.objection = Some(format!(
                "another node with node.id {} answers at {address}: give each node a node.id of its own, and stop the other one if it is this node's earlier run",
                me.node_id
            ));
            return;
        }
        met.objection = met.objection.take().or(other.objection);
        met.is_there_a_quorum |= other.has_log;
        met.members.insert(other.member, BasicNode::new(address));
    }
}

/// Why no quorum may begin with this node.
pub(crate) fn lost_metadata(node_id: BrokerId) -> String {
    format!("node {node_id} {LOST_METADATA}")
}

/// Whether the quorum that a store is of was found to be the second one of its cluster.
pub(crate) fn was_second(store: &dyn QuorumStorage) -> Result<bool, QuorumStoreError> {
    let nothing = encode(&"").unwrap_or_default();
    Ok(store.slot(QuorumSlot::SecondQuorum)?.is_some_and(|bytes| bytes != nothing))
}
