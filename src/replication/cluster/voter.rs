//! The part of a voter: Raft with its log and its state machine, and what decides when it asks to be elected and who its members are.

mod broker_requests;
mod confirmation;
mod later_voters;

use bytes::Bytes;
use openraft::errors::{InitializeError, RaftError};
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use openraft::{BasicNode, SnapshotPolicy, StepDownPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use uuid::Uuid;

use super::controller::balance::{Balancer, ElectionConfig};
use super::controller::drains::Drains;
use super::controller::leaderless;
use super::controller::observations::Observations;
use super::controller::orphans::Orphans;
use super::controller::propose::{Proposals, Proposer};
use super::controller::sessions::{Guard, Sessions};
use super::controller::voters::VoteKeeper;
use super::decide::Decision;
use super::decide::features::before_elr;
use super::metadata::change::ELR_VERSION;
use super::metadata::image::MetadataImage;
use super::metadata::lineage::Lineage;
use super::metadata::publish::Publisher;
use super::metadata::record::Record;
use super::quorum::broker_messages::BrokerRequest;
use super::quorum::catch_up::{self, CatchUp};
use super::quorum::contacts::{Contacts, Speaker};
use super::quorum::elect::{ElectionTiming, Elector, LeaderWatch};
use super::quorum::elsewhere::Elsewhere;
use super::quorum::feed::{Feed, ImageBytes, News, PULL_WAIT, Pulled, WITHOUT_WAIT};
use super::quorum::form::{Formation, Founder, was_second};
use super::quorum::majority::Majority;
use super::quorum::members::Members;
use super::quorum::quorum_id;
use super::quorum::raft::log_store::LogStore;
use super::quorum::raft::message::{self, Message, Refusal, Request, Response};
use super::quorum::raft::network::Network;
use super::quorum::raft::rpc::{Appended, Failure};
use super::quorum::raft::snapshot::Snapshots;
use super::quorum::raft::state_machine::StateMachine;
use super::quorum::raft::transfer::SnapshotReceiver;
use super::quorum::raft::{LogId, MemberId, QuorumTypes, Raft, WatchReceiver, lease};
use super::quorum::restored;
use super::quorum::rollback::Rollback;
use super::quorum::status::QuorumStatus;
use super::quorum::unproven;
use super::quorum::versions;
use super::quorum::witness::Promise;
use super::{ClusterError, ClusterMetrics, Founding, Inheritance, QuorumTiming};
use crate::cluster::quorum::storage::{LentStore, QuorumStorage};
use crate::metrics::sampled::Sampled;
use crate::security::sasl::first_users::FirstUser;
use crate::types::BrokerId;
use crate::types::task;
use crate::types::time::SharedClock;
use crate::types::vital::{VitalTasks, vital};

/// How long a quorum of one may take to lead itself.
const SINGLE_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the last tasks may take to let go of the store when the handle is closed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Raft's heartbeat interval. [`super::quorum::elect`] decides when a leader is lost.
const HEARTBEAT_MS: u64 = 100;
/// For a node whose configuration names no other controller. Mostly it has nobody to send them to.
const HEARTBEAT_ALONE_MS: u64 = 300;

/// A log entry is sent to members that are at most this many entries behind; others get the snapshot.
const ENTRIES_KEPT_BEHIND_SNAPSHOT: u64 = 1024;

/// How long a silent broker is shown among those that follow the quorum, as in Kafka.
const FOLLOWER_KEPT_MS: i64 = 300_000;

/// How often a voter from a backup says that it still lacks metadata, and what it says.
const CATCH_UP_NOTICE: Duration = Duration::from_secs(20);
const NEWER_METADATA: &str = "a leader of the quorum, who sends it the newest metadata. Start the other controllers. If the one with the newest metadata is lost, restore the backups of all controllers again";

/// What a voter starts with.
pub struct Start {
    pub network: Network,
    pub features: BTreeMap<Arc<str>, i16>,
    pub users: Vec<FirstUser>,
    pub inheritance: Option<Arc<Inheritance>>,
    pub voters: BTreeMap<BrokerId, String>,
    pub address: String,
    pub founding: Founding,
    /// `ottla.restore.without.nodes`
    pub left_out: BTreeSet<BrokerId>,
    pub store: Arc<dyn QuorumStorage>,
    pub clock: SharedClock,
    pub may_be_snapshot: bool,
    pub timing: QuorumTiming,
    pub elections: ElectionConfig,
    pub metrics: ClusterMetrics,
    pub publisher: Arc<Publisher>,
}

impl Start {
    /// Whether the configuration names no other controller.
    pub fn is_alone(&self) -> bool {
        self.voters.keys().all(|node| *node == self.network.member.node_id)
    }

    /// The configured voters, as others are told them: `controller.quorum.bootstrap.servers` names no ids.
    pub fn told(&self) -> BTreeMap<BrokerId, String> {
        match self.is_alone() && !self.founding.is_quorum_named {
            true => BTreeMap::from([(-2, self.address.clone())]),
            false => self.voters.clone(),
        }
    }
}

pub struct Voter {
    network: Network,
    raft: Raft,
    publisher: Arc<Publisher>,
    feed: Arc<Feed>,
    image_bytes: ImageBytes,
    incoming_snapshot: SnapshotReceiver,
    inheritance: Option<Arc<Inheritance>>,
    /// Closed once Raft's last task has let go of the store.
    store_closed: watch::Receiver<()>,
    proposals: Proposals,
    pub clock: SharedClock,
    members: Arc<Members>,
    majority: Majority,
    catch_up: CatchUp,
    formation: watch::Sender<Formation>,
    /// Whether this node's last run has ended because it found another quorum of its cluster.
    was_second: bool,
    /// If this voter has given up its log for that of the others: the last entry that it must copy from them.
    copies_up_to: Option<LogId>,
    elsewhere: Arc<Elsewhere>,
    pub sessions: Arc<Sessions>,
    pub orphans: Arc<Orphans>,
    pub drains: Drains,
    pub observations: parking_lot::Mutex<Observations>,
    commit_latency_ms: Arc<Sampled>,
}

impl Voter {
    /// Starts Raft on what the store holds. A voter that can only be alone makes a new quorum where there is none; others set out to find each other.
    pub async fn open(start: Start, tasks: &mut VitalTasks) -> Result<Self, ClusterError> {
        let failed = |error: &dyn std::fmt::Display| ClusterError::Start(error.to_string());
        let (is_alone, told) = (start.is_alone(), start.told());
        let Start { network, features, users, voters, address, founding, store, .. } = start;
        let Start { clock, timing, elections, metrics, publisher, inheritance, left_out, .. } = start;
        let (store, store_closed) = LentStore::new(store);
        if let Some(own) = voters.get(&network.member.node_id) {
            network.addresses.set_own(own);
        }
        let (member, floor, resumed_at) = (network.member, restored::floor(&*store)?, restored::resumed_at(&*store)?);
        let forgotten_after = restored::forgotten_after(&*store)?;
        let copies_up_to = restored::copies_up_to(&*store)?;
        network.contacts.unproven.begin(&*store, start.may_be_snapshot)?;
        let (feed, snapshots) = (Arc::new(Feed::default()), Snapshots::new(store.clone()));
        let machine = StateMachine::open(snapshots.clone(), publisher.clone(), feed.clone());
        let was_second = is_alone && was_second(&*store).map_err(|error| failed(&error))?;
        let log = LogStore::open(store.clone(), snapshots.saved()).map_err(|error| failed(&error))?;
        let cluster_id = network.cluster_id.clone();
        let heartbeat_ms = if is_alone { HEARTBEAT_ALONE_MS } else { HEARTBEAT_MS };
        let config = config(&cluster_id, heartbeat_ms, timing.snapshot_entries).map_err(|error| failed(&error))?;
        let machine = machine.map_err(|error| failed(&error))?;
        let voters_since = machine.voters_since();
        let raft =
            Raft::new(member, config, network.clone(), log.clone(), machine).await.map_err(|error| failed(&error))?;
        let is_begun = raft.is_initialized().await.map_err(|error| failed(&error))?;
        network.contacts.witness.begin(member, &raft, voters_since, &*store)?;
        let commit_latency_ms = Arc::new(Sampled::default());
        let (sender, queue) = mpsc::unbounded_channel();
        let majority = Majority { network: network.clone(), raft: raft.clone() };
        let proposer = Proposer {
            member,
            raft: raft.clone(),
            store: store.clone(),
            majority: majority.clone(),
            publisher: publisher.clone(),
            bootstrap: bootstrap(&cluster_id, network.incarnation, features, elections.min_in_sync, users),
            commit_latency_ms: commit_latency_ms.clone(),
            inheritance: inheritance.clone(),
            resumed_at,
            restored_at: forgotten_after,
            forgotten_after,
            unproven_in: None,
            clock_watch: unproven::ClockWatch::new(clock.clone()),
            clock: clock.clone(),
            caught_up_in: None,
            overdue_write: None,
        };
        // Not among the tasks: it ends when the last proposal is answered.
        task::spawn(vital(proposer.run(queue)));
        let watch = LeaderWatch::new(member, raft.clone(), network.contacts.clone(), timing.elections(), floor);
        tasks.spawn(Elector { watch: watch.clone(), network: network.clone() }.run());
        let members = Arc::new(Members::new(
            network.clone(),
            raft.clone(),
            publisher.clone(),
            voters.clone(),
            told.clone(),
            founding.has_lost_metadata,
        ));
        tasks.spawn(members.clone().run());
        let proposals = Proposals::new(sender, watch.clone(), metrics);
        let own = proposals.clone();
        let decide_here = move || own.clone().committed_offset();
        tasks.spawn(unproven::catch_up(network.clone(), raft.clone(), publisher.clone(), log.clone(), decide_here));
        if !founding.is_quorum_named {
            tasks.spawn(VoteKeeper::new(members.clone(), proposals.clone()).run());
        }
        let sessions = Arc::new(Sessions::new(Duration::from_millis(timing.session_ms)));
        let guard = Guard {
            node_id: member.node_id,
            sessions: sessions.clone(),
            publisher: publisher.clone(),
            proposals: proposals.clone(),
        };
        tasks.spawn(guard.run());
        let orphans = Arc::new(Orphans::default());
        let drains = Drains::new(proposals.clone());
        let balancer = Balancer {
            node_id: member.node_id,
            config: elections,
            publisher: publisher.clone(),
            proposals: proposals.clone(),
            orphans: orphans.clone(),
            drains: drains.clone(),
        };
        tasks.spawn(balancer.run());
        tasks.spawn(leaderless::log_waits(publisher.clone(), proposals.clone()));
        let formation = watch::Sender::new(Formation::Waits("its start".to_owned()));
        let elsewhere = Arc::new(Elsewhere::default());
        if is_alone && !is_begun && !founding.listens {
            initialize_alone(&raft, member, voters.values().next().cloned().unwrap_or_default()).await?;
        }
        if is_alone && (is_begun || !founding.listens) && !was_second {
            formation.send_replace(Formation::Member);
        }
        tasks.spawn(Rollback::new(&watch, &network, store.clone(), left_out, &formation).run(log, voters.clone()));
        let founder = Founder {
            network: network.clone(),
            raft: raft.clone(),
            watch,
            elsewhere: elsewhere.clone(),
            store,
            configured_address: address,
            others: voters,
            voters: told,
            is_alone,
            founding,
            formation: formation.clone(),
        };
        tasks.spawn(founder.run());
        let image_bytes = ImageBytes::default();
        Ok(Self {
            network,
            raft,
            publisher,
            feed,
            image_bytes,
            incoming_snapshot: SnapshotReceiver::default(),
            inheritance,
            store_closed,
            proposals,
            clock,
            members,
            majority,
            catch_up: CatchUp::default(),
            formation,
            was_second,
            copies_up_to,
            elsewhere,
            sessions,
            orphans,
            drains,
            observations: Default::default(),
            commit_latency_ms,
        })
    }

    pub fn node_id(&self) -> BrokerId {
        self.network.member.node_id
    }

    /// Of this process.
    pub fn incarnation_id(&self) -> Uuid {
        self.network.incarnation
    }

    pub fn contacts(&self) -> &Contacts {
        &self.network.contacts
    }

    pub fn image(&self) -> Arc<MetadataImage> {
        self.publisher.image()
    }

    /// The voters of the quorum now, with their addresses.
    pub fn voters(&self) -> impl Fn() -> BTreeMap<BrokerId, String> + Send + Sync + use<> {
        let (raft, network) = (self.raft.clone(), self.network.clone());
        move || addresses(&raft, &network)
    }

    /// Asks Raft itself: its metrics lag behind.
    pub async fn is_only_voter(&self) -> Result<bool, ClusterError> {
        let member = self.network.member;
        self.raft
            .with_raft_state(move |state| state.membership_state.effective().membership().voter_ids().eq([member]))
            .await
            .map(|is_only| is_only && !self.proposals.watch.is_below_floor())
            .map_err(|error| ClusterError::Start(error.to_string()))
    }

    /// A quorum of one waits for nobody: it elects itself at once.
    pub async fn lead_alone(&self) -> Result<(), ClusterError> {
        self.raft
            .wait(Some(SINGLE_LEADER_TIMEOUT))
            .current_leader(self.network.member, "a quorum of one elects itself")
            .await
            .map_err(|error| ClusterError::Start(error.to_string()))?;
        // Deciding anything brings the image up to date and writes a new cluster's first records.
        let decided = self.propose(|_| Decision::unchanged(())).await.map(drop);
        // Then `refused` says why this node stops.
        if self.contacts().witness.has_missed_growth() { Ok(()) } else { decided }
    }

    pub async fn propose<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&MetadataImage) -> Decision<T> + Send + 'static,
    ) -> Result<(T, i64), ClusterError> {
        self.proposals.propose(decide).await
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    /// What is waited for, if the quorum has no majority.
    pub fn missing_majority(&self) -> Option<String> {
        self.majority.missing()
    }

    pub fn formation(&self) -> Formation {
        match self.formation.borrow().clone() {
            Formation::Member if self.proposals.watch.is_below_floor() => Formation::Waits(NEWER_METADATA.to_owned()),
            formation => formation,
        }
    }

    /// Returns once a voter from a backup has applied all that the others had when it came back. Older metadata could delete replicas that are in use.
    pub async fn has_caught_up(&self) {
        let (floor, mut metrics) = (self.proposals.watch.floor(), self.raft.data_metrics());
        loop {
            let waited = timeout(CATCH_UP_NOTICE, metrics.wait_until(|now| now.last_applied >= floor)).await;
            match waited.map(|applied| applied.is_ok()) {
                Ok(true) => return,
                Ok(false) => break,
                Err(_) => tracing::warn!("this node is from a backup, and waits for {NEWER_METADATA}"),
            }
        }
        std::future::pending().await
    }

    /// Returns once it is sure that this node's quorum is the only one of its cluster. That is in doubt only when the last run has found another one.
    pub async fn is_sure(&self) {
        let mut formation = self.formation.subscribe();
        if self.was_second && formation.wait_for(|now| *now == Formation::Member).await.is_err() {
            std::future::pending().await
        }
    }

    /// Why the others do not want this node. Waits for ever when they do.
    pub async fn refused(&self) -> String {
        let mut formation = self.formation.subscribe();
        let why = match formation.wait_for(|now| matches!(now, Formation::Refused(_))).await.as_deref() {
            Ok(Formation::Refused(why)) => Some(why.clone()),
            _ => None,
        };
        match why {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    pub fn leader(&self) -> Option<(BrokerId, String)> {
        // Raft lets a leader go on whom no majority answers, or who has no vote. The others may have elected another one, and brokers that reach only this node would
        // never hear of it (KAFKA-15489).
        let is_followed = self.has_quorum();
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        let is_voter = |member: &MemberId| now.membership_config.voter_ids().any(|voter| voter == *member);
        let leads = |leader: &MemberId| *leader != self.network.member || (is_followed && is_voter(leader));
        let leader = now.current_leader.filter(leads)?;
        let logged = now.membership_config.membership().get_node(&leader).map_or("", |node| &node.addr);
        Some((leader.node_id, self.network.address(leader.node_id, logged)))
    }

    /// Whether this node is the only voter. Then it has applied all that anybody has.
    fn leads_alone(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let now = metrics.borrow_watched();
        now.current_leader == Some(self.network.member) && now.membership_config.voter_ids().eq([self.network.member])
    }

    pub fn is_caught_up(&self) -> bool {
        self.catch_up.is_done(&self.raft, || self.has_quorum())
    }

    /// Whether Raft has this node lead, although the voters that are needed for a majority do not answer.
    pub fn leads_nobody(&self) -> bool {
        self.proposals.watch.leads_in().is_some() && self.missing_majority().is_some()
    }

    pub fn health(&self) -> Result<(), String> {
        self.raft.metrics().borrow_watched().running_state.clone().map_err(|error| error.to_string())
    }

    pub fn status(&self) -> QuorumStatus {
        let Network { member, contacts, .. } = &self.network;
        let now_ms = self.clock.wall_ms();
        let mut status = QuorumStatus::new(&self.raft.metrics().borrow_watched(), *member, now_ms, contacts);
        if status.leader_id == member.node_id {
            status.add_followers(contacts.followers(now_ms - FOLLOWER_KEPT_MS), self.image().offset());
        }
        status
    }

    pub fn commit_latency_ms(&self) -> (f64, f64) {
        self.commit_latency_ms.shown()
    }

    pub async fn snapshot(&self) -> Result<(), ClusterError> {
        self.raft.trigger().snapshot().await.map_err(|error| ClusterError::Internal(error.to_string()))
    }

    pub async fn close(&self) {
        self.proposals.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "the metadata quorum did not stop cleanly");
        }
        // Nothing is ever sent: this ends with the sender.
        let mut closed = self.store_closed.clone();
        if timeout(RELEASE_TIMEOUT, closed.changed()).await.is_err() {
            tracing::warn!("the metadata quorum's store is still in use");
        }
    }

    /// Answers another node's message, which came by this connection.
    pub async fn answer(&self, message: &[u8], connection: u64) -> Bytes {
        let message = message::from_bytes::<Message>("a message", message);
        let sender = message.as_ref().map_or(-1, |(message, ..)| message.from.node_id);
        let (answer, testimony) = match message {
            Ok((message, reads, rest)) => self.receive(message, reads, rest, connection).await,
            Err(error) => (Response::Refused(Refusal::Unreadable { what: error.to_string() }), Vec::new()),
        };
        match message::to_bytes(answer.since(), &answer) {
            Ok(mut bytes) => {
                bytes.extend(self.network.quorum.to_bytes(sender, quorum_id::Effect::None));
                bytes.extend(testimony);
                bytes.into()
            }
            Err(error) => {
                tracing::error!(%error, "an answer to another node cannot be encoded");
                Bytes::new()
            }
        }
    }

    /// Returns the answer, and the testimony that follows it.
    async fn receive(&self, message: Message, reads: u8, rest: &[u8], connection: u64) -> (Response, Vec<u8>) {
        let from = message.from.node_id;
        let (sender, rest) = message::split_sender(rest);
        let ((quorum, lineage), testimony) = quorum_id::split(rest);
        self.contacts().reads_up_to(from, reads);

        if message.cluster_id == self.network.cluster_id && self.network.quorum.rejects(quorum, &from) {
            let member = self.network.member;
            if message.seeks_node_of(member) {
                self.elsewhere.sought_by_other_quorum(&message);
            }
            return (Response::Refused(Refusal::OtherMember { member }), Vec::new());
        }
        if message.cluster_id == self.network.cluster_id && self.network.quorum.is_fork(&lineage, from) {
            let member = self.network.member;
            if self.leads_alone() && message.to == Some(member) {
                // It went back to the time before the others joined.
                self.elsewhere.sought_by_other_quorum(&message);
            }
            return (Response::Refused(Refusal::OtherMember { member }), Vec::new());
        }
        if let Some(refusal) = self.keeps_out(&message, sender).await {
            return (Response::Refused(refusal), Vec::new());
        }

        let witness = (message.cluster_id == self.network.cluster_id).then(|| &self.contacts().witness);
        if let Some(witness) = witness {
            witness.hear(self.node_id(), testimony);
        }
        let answer = self.respond(message, &lineage, reads, connection).await;
        (answer, witness.map(|witness| witness.testify(self.node_id(), from)).unwrap_or_default())
    }

    /// Why a process is not heard, if it is not: its machine is a copy, or it has metadata that this quorum has lost. `sender`: the process. Older versions do not say it.
    async fn keeps_out(&self, message: &Message, sender: Option<Uuid>) -> Option<Refusal> {
        let Network { member, contacts, cluster_id, incarnation: own, addresses, .. } = &self.network;
        let sender = sender.filter(|_| message.cluster_id == *cluster_id)?;
        let node_id = message.from.node_id;
        let speaker = match message.from == *member {
            true if sender == *own => Speaker::Genuine,
            true => Speaker::Copy { is_new: false },
            false => contacts.speaks(node_id, sender),
        };
        let Speaker::Copy { is_new } = speaker else {
            if let Request::Pull { after } = message.request
                && after < i64::MAX - 1
                && self.has_lost_metadata(after).await
            {
                contacts.knows_too_much(sender);
            }
            return contacts.is_ahead(sender).then_some(Refusal::Forgotten);
        };
        let address = if message.from == *member { addresses.own() } else { addresses.of(node_id, "") };
        if is_new {
            tracing::error!(
                node_id,
                address,
                "another process says that it is this node, which is alive: it is kept out. Is its machine a copy?"
            );
        }
        Some(Refusal::Copy { node_id, address })
    }

    /// `reads` is the highest format version that the sender reads.
    async fn respond(&self, message: Message, lineage: &Lineage, reads: u8, connection: u64) -> Response {
        let knows_this_node = message.seeks_node_of(self.network.member);
        let Message { cluster_id, from, to, request } = message;
        let Network { member, cluster_id: own, contacts, .. } = &self.network;
        if knows_this_node && (to.is_some() || cluster_id != *own) {
            self.elsewhere.sought(from, &cluster_id, &request, cluster_id == *own);
        }
        if cluster_id != *own {
            return Response::Refused(Refusal::OtherCluster { cluster_id: own.clone() });
        }
        if to.is_some_and(|to| to != *member) {
            return Response::Refused(Refusal::OtherMember { member: *member });
        }
        self.notice_later_leader(from, &request).await;
        let watch = &self.proposals.watch;
        if request.is_of_raft() && self.members.is_stranger(from) && !watch.is_below_floor() {
            if watch.floor().is_some() {
                // The backup is from the time when this node was alone, and it has not heard of the others in time.
                self.elsewhere.sought(from, &cluster_id, &request, true);
            }
            return Response::Refused(Refusal::OtherMember { member: *member });
        }
        if (request.is_of_raft() && watch.has_forgotten()) || self.withholds_vote(&request).await {
            return Response::Refused(Refusal::OtherMember { member: *member });
        }
        match request {
            Request::Append(request) if restored::replaces_applied(&self.raft, &request) => {
                self.formation.send_replace(Formation::Refused(super::forks::left_behind()));
                Response::Refused(Refusal::OtherMember { member: *member })
            }
            // A voter that is still copying the log has nothing of its own to lose.
            Request::InstallSnapshot(chunk)
                if watch.standing().last_log_id >= self.copies_up_to
                    && restored::hides_restore(&self.raft, &chunk.snapshot, lineage.continues(&self.image())) =>
            {
                self.formation.send_replace(Formation::Refused(restored::MISSED_RESTORE.to_owned()));
                Response::Refused(Refusal::OtherMember { member: *member })
            }
            Request::Vote(request) if request.last_log_id < watch.floor() => {
                let vote = self.raft.server_metrics().borrow_watched().vote;
                Response::Vote(Ok(VoteResponse::new(vote, watch.floor(), false)))
            }
            Request::Append(request) => {
                contacts.heard_leader(from);
                self.append(request).await
            }
            Request::Vote(request) => {
                let is_unproven = contacts.unproven.is_own_disk() && reads >= unproven::SINCE;
                match lease::vote(&self.raft, request).await {
                    Ok(vote) if vote.vote_granted && is_unproven => Response::UnprovenVote(vote),
                    answer => Response::Vote(answer.map_err(|_| Failure::STOPPED)),
                }
            }
            Request::InstallSnapshot(request) => {
                contacts.heard_leader(from);
                Response::InstallSnapshot(self.incoming_snapshot.receive(&self.raft, request).await)
            }
            Request::Canvass => Response::Canvass(watch.standing_towards(from)),
            Request::Meet(other) => {
                if other.has_log && other.member.node_id != member.node_id {
                    self.elsewhere.met(&other);
                }
                let too_old = versions::objection(&self.image(), reads);
                Response::Meet(self.members.meet(&other, too_old).await)
            }
            Request::Pull { after } => Response::Pull(self.pulled(after, reads).await),
            Request::Pulse { incarnation } => {
                contacts.pulse_began(from.node_id, incarnation, connection);
                Response::Done
            }
            Request::Broker(request) => {
                if let BrokerRequest::Heartbeat(heartbeat) = &request {
                    contacts.followed(from, heartbeat.offset, self.image().offset());
                }
                Response::Broker(self.decide(request).await)
            }
            Request::Inheritance => Response::Inheritance(self.inheritance.clone()),
            Request::HasForgotten => Response::HasForgotten(watch.has_forgotten()),
            Request::MissesPulse { incarnation } => {
                Response::MissesPulse(contacts.misses_pulse(from.node_id, incarnation))
            }
            Request::Clock => Response::Clock { wall_ms: contacts.wall_ms() },
            Request::Goodbye { incarnation } => {
                contacts.said_goodbye(from.node_id, incarnation);
                Response::Done
            }
        }
    }

    async fn append(&self, request: AppendEntriesRequest<QuorumTypes>) -> Response {
        let committed = catch_up::commit_index(&request);
        let promise = Promise { vote: request.vote.leader_id, log_id: request.last_log_id() };

        let answer = self.raft.append_entries(request).await.map(Appended::from).map_err(|_| Failure::STOPPED);
        if answer == Ok(Appended::All) {
            self.contacts().witness.appended(promise);
        }
        if let Some(index) = committed
            && !matches!(answer, Err(_) | Ok(Appended::HigherVote(_)))
        {
            self.catch_up.leader_has_committed(index);
        }
        Response::Append(answer)
    }

    async fn pulled(&self, after: i64, reads: u8) -> Pulled {
        // Without news there is still something to tell: who leads.
        if after != WITHOUT_WAIT {
            let _ = timeout(PULL_WAIT, self.publisher.wait_applied(after + 1)).await;
        }
        let image = self.publisher.image();
        let news = if image.offset() <= after {
            News::Commands(Vec::new())
        } else if let Some(commands) = self.feed.after(after).filter(|_| reads >= image.format_version()) {
            News::Commands(commands)
        } else {
            match self.image_bytes.of(image).await {
                Ok(bytes) => News::Image(versions::for_reader(bytes.to_vec(), reads)),
                Err(error) => {
                    tracing::error!(error, "the metadata cannot be sent to a broker");
                    News::Commands(Vec::new())
                }
            }
        };
        let term = self.raft.server_metrics().borrow_watched().vote.leader_id.term;
        let hears_leader = !self.proposals.watch.standing().misses_leader;
        Pulled {
            leader: self.leader().filter(|_| hears_leader).map(|(leader, _)| leader),
            leader_epoch: i32::try_from(term).unwrap_or(i32::MAX),
            voters: addresses(&self.raft, &self.network),
            news,
        }
    }
}

/// The quorum's voters and their addresses.
fn addresses(raft: &Raft, network: &Network) -> BTreeMap<BrokerId, String> {
    let metrics = raft.server_metrics();
    let now = metrics.borrow_watched();
    let membership = now.membership_config.membership();
    let address = |voter: MemberId| {
        let logged = membership.get_node(&voter).map_or("", |node| &node.addr);
        network.address(voter.node_id, logged)
    };
    membership.voter_ids().map(|voter| (voter.node_id, address(voter))).collect()
}

/// The first log entry of a quorum of one, where there is none.
async fn initialize_alone(raft: &Raft, member: MemberId, address: String) -> Result<(), ClusterError> {
    let failed = |error: &dyn std::fmt::Display| ClusterError::Start(error.to_string());
    if raft.is_initialized().await.map_err(|error| failed(&error))? {
        return Ok(());
    }
    match raft.initialize(BTreeMap::from([(member, BasicNode::new(address))])).await {
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => {
            // Its tasks hold the store.
            let _ = raft.shutdown().await;
            Err(failed(&error))
        }
    }
}

impl QuorumTiming {
    fn elections(&self) -> ElectionTiming {
        ElectionTiming {
            silence: Duration::from_millis(self.silence_ms),
            election: Duration::from_millis(self.election_ms),
            longest_pause: Duration::from_millis(self.longest_pause_ms),
        }
    }
}

fn config(
    cluster_id: &str,
    heartbeat_ms: u64,
    snapshot_entries: u64,
) -> Result<Arc<openraft::Config>, openraft::ConfigError> {
    let config = openraft::Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: heartbeat_ms,
        // They only set the lease: `quorum::elect` starts all elections.
        election_timeout_min: lease::ENDLESS_MS - 1,
        election_timeout_max: lease::ENDLESS_MS,
        enable_elect: false,
        enable_leader_restore: Some(false),
        // Nodes of 0.2.0 do not know a transfer of leadership. See `Members::resign`.
        removed_leader_step_down: StepDownPolicy::Never,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_entries),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT_BEHIND_SNAPSHOT.min(snapshot_entries),
        ..openraft::Config::default()
    };
    config.validate().map(Arc::new)
}

/// A new cluster's first records.
fn bootstrap(
    cluster_id: &Arc<str>,
    random_id: Uuid,
    features: BTreeMap<Arc<str>, i16>,
    min_in_sync: i32,
    users: Vec<FirstUser>,
) -> Vec<Record> {
    let created = Record::ClusterCreated { cluster_id: cluster_id.clone() };
    let founded = quorum_id::first_record(&features, random_id);
    let keeps_elr = features.get(ELR_VERSION).is_some_and(|level| *level > 0);
    let configs = if keeps_elr { before_elr(&MetadataImage::default(), min_in_sync) } else { Vec::new() };
    let levels = features.into_iter().map(|(name, level)| Record::FeatureLevelChanged { name, level });
    let credentials = users.into_iter().map(|FirstUser { hash, name, credential }| Record::ScramCredentialChanged {
        user: name.into(),
        hash,
        credential: Some(credential),
    });
    std::iter::once(created).chain(configs).chain(levels).chain(founded).chain(credentials).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::options;
    use super::super::{Cluster, Part};
    use super::*;
    use crate::cluster::controller::propose::{Proposal, proposal};
    use crate::cluster::quorum::storage::MemoryQuorumStore;
    use tokio::sync::oneshot;

    /// A quorum of one does not start if its first change gets the answer of an earlier one.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn a_change_is_not_refused_because_there_was_no_leader_before() {
        let mut two = options(1, Arc::new(MemoryQuorumStore::default()));
        two.voters.insert(2, "nowhere:1".to_owned());
        let cluster = Cluster::open(two).await.unwrap();
        let Part::Voter(voter) = cluster.part() else { panic!("it has no vote") };
        let (raft, member) = (voter.raft.clone(), voter.network.member);
        let (both_wait, wait) = std::sync::mpsc::channel();
        // While this one is refused, the node becomes the leader.
        let early: Proposal = Box::new(move |image| {
            assert!(matches!(image, Err(ClusterError::NotLeader { leader: None })));
            wait.recv().unwrap();
            tokio::task::block_in_place(|| {
                tokio::runtime::Handle::current().block_on(async {
                    initialize_alone(&raft, member, String::new()).await.unwrap();
                    raft.wait(Some(SINGLE_LEADER_TIMEOUT)).current_leader(member, "it leads").await.unwrap();
                });
            });
            None
        });
        let (reply, answer) = oneshot::channel();
        let late = proposal(|_| Decision::unchanged(()), reply, &voter.proposals.metrics);
        let queue = voter.proposals.queue.lock().clone().unwrap();
        assert!(queue.send(early).is_ok() && queue.send(late).is_ok());
        both_wait.send(()).unwrap();
        answer.await.unwrap().unwrap();
    }
}
