//! The quorum's leader takes up voters: those that `controller.quorum.voters` names and that are new, and those whose directory was emptied, which replace their
//! former selves. Other controllers follow without a vote until they get one ([`super::reconfigure`], `controller/voters.rs`). It also notes in the log where members have moved.

use openraft::{BasicNode, ChangeMembers};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::addresses::Addresses;
use super::contacts::Contacts;
use super::form::lost_metadata;
use super::raft::message::{Introduction, Request, Response};
use super::raft::network::Network;
use super::raft::{MemberId, Raft, WatchReceiver};
use crate::cluster::metadata::publish::Publisher;
use crate::types::BrokerId;

/// A member that answered within this time is alive.
pub(crate) const ALIVE: Duration = Duration::from_secs(3);

/// Pause between two looks at who is there and how far the new members are.
const PAUSE: Duration = Duration::from_millis(100);

/// Entries that a new member may be behind when it gets a vote.
const CAUGHT_UP_ENTRIES: u64 = 16;

pub struct Members {
    pub member: MemberId,
    pub raft: Raft,
    pub contacts: Arc<Contacts>,
    pub publisher: Arc<Publisher>,
    /// Held from a look at the voters until the change that follows from it.
    pub changing: tokio::sync::Mutex<()>,
    network: Network,
    /// `controller.quorum.voters`, with addresses.
    pub voters: BTreeMap<BrokerId, String>,
    /// As others are told them: `controller.quorum.bootstrap.servers` has no ids, so they get negative ones.
    told: BTreeMap<BrokerId, String>,
    /// Whether this node has started with records, but without metadata.
    has_lost_metadata: bool,
    /// Who asked to be taken up, or has moved.
    newcomers: Mutex<BTreeMap<BrokerId, Newcomer>>,
    somebody_came: Notify,
    /// Controllers with the log of another quorum.
    strangers: Mutex<BTreeSet<MemberId>>,
}

#[derive(Clone)]
struct Newcomer {
    member: MemberId,
    address: String,
    /// Whether it has been in a quorum.
    has_log: bool,
}

impl Members {
    pub fn new(
        network: Network,
        raft: Raft,
        publisher: Arc<Publisher>,
        voters: BTreeMap<BrokerId, String>,
        told: BTreeMap<BrokerId, String>,
        has_lost_metadata: bool,
    ) -> Self {
        Self {
            member: network.member,
            raft,
            contacts: network.contacts.clone(),
            publisher,
            changing: tokio::sync::Mutex::default(),
            network,
            voters,
            told,
            has_lost_metadata,
            newcomers: Mutex::default(),
            somebody_came: Notify::new(),
            strangers: Mutex::default(),
        }
    }

    fn book(&self) -> &Addresses {
        &self.network.addresses
    }

    /// Where each member is.
    pub fn addresses(&self) -> BTreeMap<BrokerId, String> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let nodes = now.membership_config.membership().nodes();
        nodes.map(|(member, node)| (member.node_id, self.network.address(member.node_id, &node.addr))).collect()
    }

    /// The address that each member has told the quorum last.
    pub fn logged_addresses(&self) -> Vec<(MemberId, String)> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.membership_config.nodes().map(|(member, node)| (*member, node.addr.clone())).collect()
    }

    /// Answers a node that is in no quorum yet or has moved, and remembers it for the leader's next look. `too_old` is why it could not follow, if that is so.
    pub async fn meet(&self, other: &Introduction, too_old: Option<String>) -> Introduction {
        let has_log = self.raft.is_initialized().await.unwrap_or(true);
        let (logged, leads) = {
            let metrics = self.raft.server_metrics();
            let now = metrics.borrow_watched();
            let logged = now.membership_config.membership().get_node(&other.member).map(|node| node.addr.clone());
            (logged, now.current_leader == Some(self.member))
        };
        // A member may have another configuration by now. Its vote counts all the same.
        let objection = if logged.is_some() { self.namesake(other) } else { self.objection(other, has_log) };
        let objection = too_old.or(objection);
        // Without an address, it still looks for itself.
        if !other.address.is_empty() && objection.is_none() && other.member != self.member {
            if logged.as_ref().is_some_and(|logged| *logged != other.address) {
                self.book().found(other.member.node_id, &other.address);
            }
            if leads && logged.as_ref() != Some(&other.address) {
                let (member, address) = (other.member, other.address.clone());
                let newcomer = Newcomer { member, address, has_log: other.has_log };
                self.newcomers.lock().insert(member.node_id, newcomer);
                self.somebody_came.notify_one();
            }
        }
        let (member, address, voters) = (self.member, self.book().own(), self.told.clone());
        Introduction { member, address, voters, has_log, objection }
    }

    /// Why the other one cannot be in a quorum with this node.
    fn objection(&self, other: &Introduction, has_log: bool) -> Option<String> {
        if self.has_lost_metadata && !has_log && !other.has_log {
            return Some(lost_metadata(self.member.node_id));
        }

        let id = other.member.node_id;
        let is_named = |voters: &BTreeMap<BrokerId, String>| voters.keys().all(|id| *id >= 0);
        if !is_named(&other.voters) || !is_named(&self.told) {
            return self.other_servers(other, has_log).or_else(|| self.namesake(other));
        }
        let ids = |voters: &BTreeMap<BrokerId, String>| voters.keys().copied().collect::<Vec<_>>();
        let (theirs, ours) = (ids(&other.voters), ids(&self.told));
        if theirs != ours {
            let own = self.member.node_id;
            return Some(format!(
                "controller.quorum.voters names the nodes {theirs:?} on node {id}, but {ours:?} on node {own}: it must be the same on all"
            ));
        }
        self.namesake(other)
    }

    /// Two nodes that only have `controller.quorum.bootstrap.servers` must have the same before there is a quorum: else they could found two.
    fn other_servers(&self, other: &Introduction, has_log: bool) -> Option<String> {
        let servers = |voters: &BTreeMap<BrokerId, String>| voters.values().cloned().collect::<BTreeSet<_>>();
        let (theirs, ours) = (servers(&other.voters), servers(&self.told));
        let (id, own) = (other.member.node_id, self.member.node_id);
        (!has_log && !other.has_log && theirs != ours).then(|| {
            format!(
                "controller.quorum.bootstrap.servers is {theirs:?} on node {id}, but {ours:?} on node {own}: it must be the same on all controllers that begin a quorum"
            )
        })
    }

    fn namesake(&self, other: &Introduction) -> Option<String> {
        let id = other.member.node_id;
        let metrics = self.raft.server_metrics();
        let namesake = metrics.borrow_watched().membership_config.nodes().find_map(|(member, node)| {
            let answered = self.contacts.answered_within(*member, ALIVE);
            (member.node_id == id && *member != other.member && answered).then(|| node.addr.clone())
        });
        namesake.map(|address| {
            format!("another node with node.id {id} is alive at {address}: give each node a node.id of its own")
        })
    }

    /// Takes up newcomers while this node leads. Runs for ever.
    pub async fn run(self: Arc<Self>) {
        loop {
            // Alone, a voter has nobody to take up until somebody comes.
            let is_alone = self.voters.keys().all(|node| *node == self.member.node_id);
            if is_alone && self.membership().1.len() <= 1 && self.own_move().is_none() {
                self.somebody_came.notified().await;
            }
            sleep(PAUSE).await;
            if !self.leads() {
                // Another leader will be asked.
                self.newcomers.lock().clear();
                self.resign_without_vote().await;
            } else if self.has_committed_in_term()
                && let Err(error) = self.take_up().await
            {
                tracing::debug!(error, "the quorum's members stay as they are for now");
            }
        }
    }

    /// Whether this node leads and has a vote. Without one it resigns soon, and must not take itself up again meanwhile.
    fn leads(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.current_leader == Some(self.member) && now.membership_config.voter_ids().any(|voter| voter == self.member)
    }

    /// Until then openraft refuses to change the members, and logs an error.
    pub fn has_committed_in_term(&self) -> bool {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        now.last_applied.is_some_and(|applied| applied.leader_id.term == now.current_term)
    }

    /// A node that was elected only to commit the loss of its vote must not go on leading.
    async fn resign_without_vote(&self) {
        let Ok(_only_change) = self.changing.try_lock() else { return };
        let is_due = {
            let metrics = self.raft.server_metrics();
            let now = metrics.borrow_watched();
            let mut voters = now.membership_config.voter_ids().chain(now.committed_membership_config.voter_ids());
            now.current_leader == Some(self.member) && !voters.any(|voter| voter == self.member)
        };
        if is_due {
            self.resign().await;
        }
    }

    /// One step: newcomers get the log first, and votes when they have it.
    async fn take_up(&self) -> Result<(), String> {
        let _only_change = self.changing.lock().await;
        if let Some(goal) = self.unfinished_change() {
            return self.replace_voters(goal).await.map_err(|error| error.to_string());
        }

        let (voters, members) = self.membership();
        let newcomers = std::mem::take(&mut *self.newcomers.lock());
        let mut moved: BTreeMap<MemberId, BasicNode> = self.own_move().into_iter().collect();
        for Newcomer { member, address, has_log } in newcomers.into_values() {
            if members.contains(&member) {
                moved.insert(member, BasicNode::new(address));
                continue;
            }
            let belongs = if has_log { self.is_of_this_quorum(member, &address, &members).await } else { Some(true) };
            if belongs == Some(false) && self.strangers.lock().insert(member) {
                tracing::error!(
                    node_id = member.node_id,
                    address,
                    "a controller has a metadata log that no member of this quorum wrote, so it does not get this one's. If it belongs to this cluster, stop it, move its folder quorum/ to a safe place, and start it again"
                );
            }
            if belongs != Some(true) {
                continue;
            }
            tracing::info!(node_id = member.node_id, address, "a new voter gets the metadata log");
            let added = self.raft.add_learner(member, BasicNode::new(address), false).await;
            added.map_err(|error| error.to_string())?;
        }
        if !moved.is_empty() {
            for (member, node) in &moved {
                tracing::info!(node_id = member.node_id, address = node.addr, "a controller has a new address");
            }
            let changed = self.raft.change_membership(ChangeMembers::SetNodes(moved), true).await;
            changed.map_err(|error| error.to_string())?;
        }
        let is_known = |id| self.voters.contains_key(&id) || voters.iter().any(|voter| voter.node_id == id);
        let is_listed = |member: &MemberId| is_known(member.node_id) && !voters.contains(member);
        let next = self.next_voters(&voters, members.iter().copied().filter(is_listed));
        // An even number of voters bears no more losses than one less.
        if next != voters && (next.len() % 2 == 1 || next.len() >= self.voters.len() || next.len() == voters.len()) {
            let ids: Vec<BrokerId> = next.iter().map(|member| member.node_id).collect();
            self.raft.change_membership(next, false).await.map_err(|error| error.to_string())?;
            tracing::info!(voters = ?ids, "the metadata quorum has new voters");
        }
        self.forget_former_selves().await
    }

    /// This node with its address, if the quorum's log has another one for it.
    fn own_move(&self) -> Option<(MemberId, BasicNode)> {
        let own = self.book().own();
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let logged = now.membership_config.membership().get_node(&self.member)?;
        (!own.is_empty() && logged.addr != own).then(|| (self.member, BasicNode::new(own)))
    }

    /// Whether a node's log was written by a member of this quorum. A leader that was deposed may have taken it up, so that this one has never heard of it. But two
    /// quorums can also have the same cluster id, and then one of them would overwrite the other's log. `None` if the node does not
    /// answer as this member.
    async fn is_of_this_quorum(&self, member: MemberId, address: &str, members: &BTreeSet<MemberId>) -> Option<bool> {
        if self.publisher.image().member_notes().departed.contains(&member.directory_id) {
            return Some(true);
        }

        let is_only_voter = self.membership().0.len() == 1;
        match self.network.ask(member.node_id, address, Some(member), Request::Canvass).await {
            Ok(Response::Canvass(standing)) => Some(standing.last_log_id.is_none_or(|last| {
                let writer = last.leader_id.node_id;
                // Among several voters, the one that wrote it may have lost its folder since, and be another member now.
                members.contains(&writer) || (!is_only_voter && members.iter().any(|one| one.node_id == writer.node_id))
            })),
            _ => None,
        }
    }

    /// The controllers that were reported because they have the log of another quorum.
    #[cfg(test)]
    pub fn strangers(&self) -> BTreeSet<MemberId> {
        self.strangers.lock().clone()
    }

    /// Whether somebody cannot lead this node or ask for its vote: this node is the only voter, and does not know him. He is of another quorum, whose log would
    /// replace this one's.
    pub fn is_stranger(&self, other: MemberId) -> bool {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        membership.voter_ids().eq([self.member]) && membership.get_node(&other).is_none()
    }

    /// Whom Raft last knew as the leader.
    pub fn leader(&self) -> Option<MemberId> {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.current_leader
    }

    /// The voters, and all members.
    pub fn membership(&self) -> (BTreeSet<MemberId>, BTreeSet<MemberId>) {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let membership = now.membership_config.membership();
        (membership.voter_ids().collect(), membership.nodes().map(|(member, _)| *member).collect())
    }

    /// Whether a member has the log, but for the last entries.
    pub fn has_log(&self, member: &MemberId) -> bool {
        let metrics = self.raft.data_metrics();
        let now = metrics.borrow_watched();
        let last = now.last_log.map_or(0, |log_id| log_id.index);
        let matched = now.replication.as_ref().and_then(|replication| replication.get(member)).copied().flatten();
        matched.is_some_and(|log_id| log_id.index + CAUGHT_UP_ENTRIES >= last)
    }

    /// The voters with the newcomers that have the log, each in place of its former self.
    fn next_voters(
        &self,
        voters: &BTreeSet<MemberId>,
        newcomers: impl Iterator<Item = MemberId>,
    ) -> BTreeSet<MemberId> {
        let mut next = voters.clone();
        for newcomer in newcomers.filter(|member| self.has_log(member)) {
            next.retain(|voter| voter.node_id != newcomer.node_id);
            next.insert(newcomer);
        }
        next
    }

    /// Lets go of members without a vote whose node lives with another directory.
    async fn forget_former_selves(&self) -> Result<(), String> {
        let (voters, all) = self.membership();
        let lives = |member: &MemberId| *member == self.member || self.contacts.answered_within(*member, ALIVE);
        // While the voter does not live, the other one may be on its way to replace it.
        let is_replaced = |member: &MemberId| {
            !lives(member) && all.iter().any(|other| other.node_id == member.node_id && lives(other))
        };
        let members: BTreeSet<MemberId> = all.difference(&voters).copied().filter(is_replaced).collect();
        if members.is_empty() {
            return Ok(());
        }
        let changed = self.raft.change_membership(ChangeMembers::RemoveNodes(members), false).await;
        changed.map(drop).map_err(|error| error.to_string())
    }
}
