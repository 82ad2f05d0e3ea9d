//! A broker's life in the cluster: it registers, keeps its session by heartbeats, and leaves (Kafka's `BrokerLifecycleManager`). What it asks goes to the
//! quorum's leader, which may be this very node.

use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::controller::sessions::PULSES_COME_WITHIN;
use super::decide::archives::{self, ArchiveRequest};
use super::decide::brokers::{self, Newcomer};
use super::decide::isr::{self, IsrChange};
use super::decide::losses::{self, FoundDirectory, Lacks, Losses};
use super::decide::rewinds::{self, Rewind};
use super::decide::{configs, forgotten_epochs, forgotten_replicas, producer_ids, schemas, shrinking};
use super::metadata::lost_tails::LostTail;
use super::metadata::record::BrokerState;
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, Heartbeat, refusal};
use super::quorum::raft::message::{Refusal, Request, Response};
use super::quorum::raft::network::TransportError;
use super::voter::Voter;
use super::{ApiError, Cluster, ClusterError, Decision, MetadataImage, Part};
use crate::types::lease::Lease;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// Keeps one entry of the metadata log small.
const REPORTED_AT_ONCE: usize = 10_000;

/// How long a leader is looked for.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pause before the next try, when there is no leader or it does not answer.
const PAUSE: Duration = Duration::from_millis(10);

/// How long a broker tries to register while another one with its id seems to be alive, as in Kafka.
const DUPLICATE_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between these attempts.
const DUPLICATE_PAUSE: Duration = Duration::from_millis(500);

/// Pause between the heartbeats of a broker that waits to be let in.
const EAGER: Duration = Duration::from_millis(20);

/// Pause between the heartbeats of a broker whose lease is over or in doubt.
const AFTER_LAPSE: Duration = Duration::from_millis(100);

/// How long clients may wait for the new leaders after the end of a process. The quorum needs 150 to 250 ms.
const LONGEST_HANDOVER: Duration = Duration::from_millis(500);
const HANDOVER_CHECK: Duration = Duration::from_millis(2);

/// How long a broker that stops waits for an answer. The quorum may be gone, too.
const FAREWELL: Duration = Duration::from_millis(500);

/// How long a broker that stops waits until others lead its partitions.
const LONGEST_FAREWELL: Duration = Duration::from_secs(10);

/// Why a broker leaves the in-sync replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leaves {
    /// Its last process has ended, and the next one registers.
    Died,
    Stops,
}

fn registered(admitted: Result<(i64, i64, Lacks), ApiError>) -> BrokerAnswer {
    admitted.map_or_else(BrokerAnswer::from, |(epoch, offset, _)| BrokerAnswer::Registered { epoch, offset })
}

fn isr_changed(results: Vec<Result<(), ApiError>>) -> BrokerAnswer {
    let refusal = |result: Result<(), ApiError>| result.err().map(|refused| (refused.error.code(), refused.message));
    BrokerAnswer::IsrChanged(results.into_iter().map(refusal).collect())
}

impl Voter {
    /// Answers a broker as the quorum's leader.
    pub fn decide(&self, request: BrokerRequest) -> BoxFuture<'_, BrokerAnswer> {
        // Boxed, or each caller would compile it again.
        Box::pin(self.decide_inline(request))
    }

    async fn decide_inline(&self, request: BrokerRequest) -> BrokerAnswer {
        let decided = match request {
            BrokerRequest::Register(broker) => {
                let id = broker.id;
                let compare = move |image: &MetadataImage| {
                    let restored = rewinds::of_restore(image, id);
                    (Lacks { records: restored.is_some(), ..Lacks::default() }, restored)
                };
                self.register(broker, compare).await.map(registered)
            }
            BrokerRequest::RegisterUnreliable(broker) => {
                let lacks = Lacks { records: true, ..Lacks::default() };
                self.register(broker, move |_| (lacks, None)).await.map(registered)
            }
            BrokerRequest::RegisterWith { broker, directories } => self.register_with(broker, directories, None).await,
            BrokerRequest::RegisterRewound { broker, directories, rewind } => {
                self.register_with(broker, directories, Some(rewind)).await
            }
            BrokerRequest::Losses { id, epoch, losses } => {
                let decided = self.propose(move |image| losses::note(image, id, epoch, &losses)).await;
                decided.map(|(noted, _)| noted.map_or_else(BrokerAnswer::from, BrokerAnswer::LossesNoted))
            }
            BrokerRequest::Ends { id, epoch, ends } => {
                let noted = self.orphans.note(&self.image(), id, epoch, &ends, Vec::new());
                Ok(noted.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::EndsNoted))
            }
            BrokerRequest::EndsWithTails { id, epoch, ends, tails } => {
                let noted = self.orphans.note(&self.image(), id, epoch, &ends, tails);
                Ok(noted.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::EndsNoted))
            }
            // Its answer would let the broker go on as leader of partitions. The next leader of the quorum may have others lead them.
            BrokerRequest::Heartbeat(_) if !self.is_followed() => return BrokerAnswer::NotHere,
            BrokerRequest::Heartbeat(heartbeat) => {
                // Before the decision waits for its turn: a busy leader must not fence brokers that are alive.
                self.sessions.heard(heartbeat.id, heartbeat.offset);
                match heartbeat.leaves {
                    true => self.let_go(heartbeat.id, heartbeat.epoch).await,
                    false => self.hear(heartbeat).await,
                }
            }
            BrokerRequest::NearlyFull { id } => {
                self.sessions.note_nearly_full(id);
                Ok(BrokerAnswer::NearlyFullNoted)
            }
            BrokerRequest::NoteRetention { id, defaults } => {
                let decided = self.propose(move |image| super::static_retention::note(image, id, &defaults)).await;
                decided.map(|_| BrokerAnswer::RetentionNoted)
            }
            BrokerRequest::RaiseMinInSync(count) => {
                let decided = self.propose(move |image| configs::raise_default_min_in_sync(image, count)).await;
                decided.map(|_| BrokerAnswer::MinInSyncRaised)
            }
            BrokerRequest::LostTails(tails) => {
                let decided = self.propose(move |image| rewinds::note_lost_tails(image, tails)).await;
                decided.map(|_| BrokerAnswer::LostTailsNoted)
            }
            BrokerRequest::ForgottenEpochs(epochs) => {
                let decided = self.propose(move |image| forgotten_epochs::exceed(image, epochs)).await;
                decided.map(|_| BrokerAnswer::EpochsExceeded)
            }
            BrokerRequest::ForgottenReplicas { id, copies } => self.add_forgotten_replicas(id, copies).await,
            BrokerRequest::ForgottenBrokers(ids) => {
                let decided = self.propose(move |image| forgotten_replicas::add_brokers(image, &ids)).await;
                decided.map(|_| BrokerAnswer::BrokersAdded)
            }
            BrokerRequest::CommittedOffset => {
                self.publish_restore().await.map(|()| BrokerAnswer::CommittedOffset(self.image().offset()))
            }
            BrokerRequest::Usage { id, usage } => {
                self.observations.lock().note_usage(id, usage);
                Ok(BrokerAnswer::UsageNoted)
            }
            BrokerRequest::ProducerIds { id, epoch } => {
                let decided = self.propose(move |image| producer_ids::allocate(image, id, epoch)).await;
                decided.map(|(ids, _)| ids.map_or_else(BrokerAnswer::from, BrokerAnswer::ProducerIds))
            }
            BrokerRequest::ChangeArchive { id, epoch, request } => {
                let decided = self.propose(move |image| archives::change(image, id, epoch, &request)).await;
                decided.map(|(done, offset)| {
                    done.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::ArchiveChanged(offset))
                })
            }
            BrokerRequest::UseSchemaIds(ids) => {
                let now_ms = self.clock.wall_ms();
                let decided = self.propose(move |image| schemas::use_ids(image, &ids, now_ms)).await;
                decided.map(|((), offset)| BrokerAnswer::SchemaIdsUsed(offset))
            }
            BrokerRequest::ChangeIsr { id, epoch, changes } => {
                let decided = self.propose(move |image| isr::change(image, id, epoch, &changes)).await;
                decided.map(|(results, _)| results.map_or_else(BrokerAnswer::from, isr_changed))
            }
            BrokerRequest::Shrink { id, epoch, partition, partition_epoch } => {
                let decided =
                    self.propose(move |image| shrinking::complete(image, id, epoch, partition, partition_epoch)).await;
                decided.map(|(done, _)| done.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::Shrunk))
            }
            BrokerRequest::LeaveIsr { id, epoch, partitions } => {
                let decided = self.propose(move |image| isr::leave(image, id, epoch, &partitions)).await;
                decided.map(|(left, _)| left.map_or_else(BrokerAnswer::from, BrokerAnswer::IsrLeft))
            }
        };
        decided.unwrap_or_else(|error| match error {
            ClusterError::NotLeader { .. } | ClusterError::Superseded | ClusterError::Closed => BrokerAnswer::NotHere,
            other => ApiError::new(ResponseError::UnknownServerError, other.to_string()).into(),
        })
    }

    /// The metadata tell of a restore only after their next command.
    async fn publish_restore(&self) -> Result<(), ClusterError> {
        self.propose(|_| Decision::unchanged(())).await.map(drop)
    }

    async fn add_forgotten_replicas(
        &self,
        id: BrokerId,
        copies: Vec<TopicIdPartition>,
    ) -> Result<BrokerAnswer, ClusterError> {
        self.publish_restore().await?;
        self.propose(move |image| forgotten_replicas::add(image, id, &copies)).await?;
        Ok(BrokerAnswer::ReplicasAdded)
    }

    /// `rewind`: what the broker knows itself.
    async fn register_with(
        &self,
        broker: BrokerState,
        mut directories: Vec<FoundDirectory>,
        rewind: Option<Rewind>,
    ) -> Result<BrokerAnswer, ClusterError> {
        let witnessed = self.contacts().witness.correct(broker.id, &mut directories).then_some(Rewind::Whole);
        let (id, incarnation) = (broker.id, broker.incarnation_id);
        self.publish_restore().await?;

        let compare = move |image: &MetadataImage| {
            // Its own first attempt would make each directory look old.
            let is_repeated = image.broker(id).is_some_and(|before| before.incarnation_id == incarnation);
            let rewind = rewind.max(witnessed).max(rewinds::of_directories(image, id, &directories));
            let mut lacks = losses::compare(image, id, incarnation, &directories);

            let restored = rewinds::of_restore(image, id);
            lacks.records |= restored.is_some();
            (lacks, rewind.max(restored).filter(|_| !is_repeated))
        };

        Ok(match self.register(broker, compare).await? {
            Ok((epoch, offset, lacks)) => BrokerAnswer::Admitted { epoch, offset, lacks },
            Err(error) => error.into(),
        })
    }

    /// Returns the broker's epoch, the offset of an image that has the registration, and what the broker lacks by `compare`.
    async fn register(
        &self,
        broker: BrokerState,
        compare: impl FnOnce(&MetadataImage) -> (Lacks, Option<Rewind>) + Send + 'static,
    ) -> Result<Result<(i64, i64, Lacks), ApiError>, ClusterError> {
        let (id, incarnation) = (broker.id, broker.incarnation_id);
        let image = self.image();
        let is_alive = |other: &BrokerState| {
            !other.fenced
                && self.contacts().has_pulse(id, other.incarnation_id)
                && self.sessions.ends_at(id) > Instant::now()
        };
        if image.broker(id).is_some_and(|other| other.incarnation_id != incarnation && is_alive(other)) {
            let message = format!("another broker with node.id {id} is alive: give each node a node.id of its own");
            return Ok(Err(ApiError::new(ResponseError::DuplicateBrokerRegistration, message)));
        }
        self.fence_the_dead(id, Leaves::Died).await?;
        let is_own = id == self.node_id();
        let decide = move |image: &MetadataImage| {
            let (lacks, rewind) = compare(image);
            let newcomer = Newcomer { is_own, may_lack_records: lacks.records, reports_losses: lacks.is_any() };
            let Decision { mut records, reply } = brokers::admit(image, &broker, newcomer);
            if let Some(rewind) = rewind.filter(|_| reply.is_ok()) {
                records.extend(rewinds::after_registration(image, &records, id, rewind));
                records.extend(rewinds::doubted_tails(image, &records, &broker, rewind));
            }
            if lacks.records && reply.is_ok() {
                records.extend(rewinds::doubts_after_registration(image, &records, id));
            }
            Decision { records, reply: reply.map(|epoch| (epoch, lacks)) }
        };
        let (admitted, offset) = self.propose(decide).await?;
        self.sessions.began(id);
        Ok(admitted.map(|(epoch, lacks)| (epoch, offset, lacks)))
    }

    /// A broker is about to leave the in-sync replicas wherever others are in sync. Those must run: if all machines were off, the others may come back without their
    /// records, and this broker may be the one that has them.
    async fn fence_the_dead(&self, leaving: BrokerId, why: Leaves) -> Result<(), ClusterError> {
        loop {
            let image = self.image();
            if self.sessions.are_complete() || image.broker(leaving).is_none_or(|before| before.fenced) {
                return Ok(());
            }
            let is_dead = |other: &&Arc<BrokerState>| {
                let is_this = other.incarnation_id == self.incarnation_id();
                let is_silent = !is_this && !self.contacts().has_pulse(other.id, other.incarnation_id);
                !other.fenced && (is_silent || image.was_restored_after(other.epoch))
            };
            let (before, others): (Vec<_>, Vec<_>) = image.brokers().partition(|other| other.id == leaving);
            let mut dead: Vec<&Arc<BrokerState>> = others.into_iter().filter(is_dead).collect();
            if dead.is_empty() {
                return Ok(());
            }
            if self.sessions.age() < PULSES_COME_WITHIN {
                sleep(PAUSE).await;
                continue;
            }
            for other in &dead {
                tracing::warn!(broker = other.id, "broker fenced: it has not come back yet");
            }
            if why == Leaves::Died {
                dead.extend(before);
            }
            let dead: Vec<(BrokerId, i64)> = dead.into_iter().map(|other| (other.id, other.epoch)).collect();
            self.propose(move |image| brokers::fence_together(image, &dead)).await?;
            return Ok(());
        }
    }

    async fn hear(&self, heartbeat: Heartbeat) -> Result<BrokerAnswer, ClusterError> {
        let Heartbeat { id, epoch, offset, .. } = heartbeat;
        let decide = move |image: &MetadataImage| {
            let is_fenced = match brokers::check_heartbeat(image, id, epoch) {
                Ok(()) => image.broker(id).is_none_or(|broker| broker.fenced),
                Err(error) => return Decision::unchanged(Err(error)),
            };
            let Decision { records, reply: is_fenced } = if is_fenced && offset >= epoch {
                // The broker needs its own registration, not the end of the log: a busy log has no end (KAFKA-13959).
                let Decision { records, reply: is_back } = brokers::unfence(image, id, epoch);
                Decision { records, reply: !is_back }
            } else {
                Decision::unchanged(is_fenced)
            };
            Decision { records, reply: Ok(is_fenced) }
        };
        let (decided, _) = self.propose(decide).await?;
        Ok(decided.map_or_else(BrokerAnswer::from, |is_fenced| BrokerAnswer::Heard { is_fenced }))
    }

    /// A broker is about to stop: it is fenced, and may stop, once others lead what it led.
    async fn let_go(&self, id: BrokerId, epoch: i64) -> Result<BrokerAnswer, ClusterError> {
        self.fence_the_dead(id, Leaves::Stops).await?;
        let others_follow = self.sessions.others_follow(id, &self.image());
        let (decided, offset) = self.propose(move |image| brokers::let_go(image, id, epoch, others_follow)).await?;
        if let Ok(false) = decided {
            self.sessions.leaves(id, offset);
        }
        Ok(decided.map_or_else(BrokerAnswer::from, |is_fenced| BrokerAnswer::Heard { is_fenced }))
    }
}

impl Cluster {
    /// Asks the quorum's leader until it answers.
    pub(super) async fn ask_leader(&self, request: BrokerRequest) -> Result<BrokerAnswer, ClusterError> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = match self.part() {
                Part::Voter(voter) if self.is_leader() => voter.decide(request.clone()).await,
                _ => self.ask_other(request.clone(), deadline).await?,
            };
            match answer {
                BrokerAnswer::NotHere if Instant::now() + PAUSE < deadline => sleep(PAUSE).await,
                BrokerAnswer::NotHere => return Err(ClusterError::NotLeader { leader: self.leader() }),
                answer => return Ok(answer),
            }
        }
    }

    async fn ask_other(&self, request: BrokerRequest, deadline: Instant) -> Result<BrokerAnswer, ClusterError> {
        let Some((leader, address)) = self.leader_address() else { return Ok(BrokerAnswer::NotHere) };
        // The leader of before this node's restart may have lost its disk, and lead a second quorum at that address.
        let member = match self.part() {
            Part::Voter(voter) => voter.members().leader().filter(|member| member.node_id == leader),
            Part::Observer(_) => None,
        };
        let asked = self.pulser.network.ask(leader, &address, member, Request::Broker(request));
        Ok(match timeout_at(deadline, asked).await {
            Ok(Ok(Response::Broker(answer))) => answer,
            Ok(Ok(other)) => {
                tracing::warn!(leader, answer = other.name(), "the quorum's leader answers what was not asked");
                BrokerAnswer::NotHere
            }
            Ok(Err(TransportError::Refused { refusal: Refusal::Unreadable { what }, .. })) => {
                return Err(ClusterError::OldLeader { leader, what });
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "the quorum's leader does not answer");
                BrokerAnswer::NotHere
            }
            Err(_) => BrokerAnswer::NotHere,
        })
    }

    /// Registers this node as a broker and returns when it may lead: it has followed the metadata up to its registration, and others see it. From then on its
    /// session is kept. `broker`'s epoch and states are not looked at. `directories` says what its log directories still have.
    /// `take_stock` compares the replicas with the metadata. It learns whether a directory is missing.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] with the reason; [`ClusterError::NotLeader`] when the quorum has no leader for long.
    pub async fn register_broker(
        self: &Arc<Self>,
        broker: BrokerState,
        directories: Vec<FoundDirectory>,
        rewind: Option<Rewind>,
        take_stock: impl FnOnce(&MetadataImage, bool) -> Losses,
        heartbeat_interval: Duration,
    ) -> Result<(), ClusterError> {
        let (mut epoch, lacks) = self.register_after_last(broker.clone(), directories, rewind).await?;
        self.has_kept_records.store(!lacks.records && rewind.is_none(), Ordering::Release);
        // Also if nothing has changed: the last start may have ended before it reported a directory that is back.
        let losses = take_stock(&self.image(), lacks.directory);
        if !losses.is_empty() {
            self.report(epoch, losses).await?;
        }
        while self.beat(epoch, false).await? {
            sleep(EAGER).await;
        }
        let (cluster, publisher, lease) = (Arc::downgrade(self), self.publisher.clone(), self.lease());
        let keep = async move {
            let mut was_removed = false;
            loop {
                let told = publisher.acknowledged();
                let pause = if lease.is_in_doubt() { AFTER_LAPSE } else { heartbeat_interval };
                tokio::select! {
                    () = sleep(pause) => {}
                    () = publisher.wait_leaver(told) => {}
                    () = lease.doubted() => {}
                }
                let Some(cluster) = cluster.upgrade().filter(|cluster| !cluster.leaves.load(Ordering::Relaxed)) else {
                    return;
                };
                if cluster.idles_as_removed(&mut was_removed) {
                    continue;
                }
                if cluster.is_stale() {
                    // The quorum fences this broker, and others lead its partitions.
                    sleep(AFTER_LAPSE).await;
                    continue;
                }
                match cluster.beat(epoch, false).await {
                    Ok(false) => {}
                    Ok(true) => {
                        tracing::warn!("this broker is fenced: it leads nothing until the quorum lets it in again")
                    }
                    Err(error @ ClusterError::Refused { .. }) => {
                        tracing::warn!(%error, "this broker's registration does not hold any more: registering again");
                        match cluster.register(BrokerRequest::Register(broker.clone())).await {
                            Ok(renewed) => epoch = renewed,
                            Err(error) => tracing::error!(%error, "this broker cannot register"),
                        }
                    }
                    Err(error) => tracing::warn!(%error, "no heartbeat reaches the quorum's leader"),
                }
            }
        };
        self.tasks.lock().spawn(keep);
        Ok(())
    }

    /// As [`Self::register_with`]. After a power failure nobody has seen the end of this broker's last process, which seems to be alive until its session is over. So this
    /// waits for that.
    async fn register_after_last(
        &self,
        broker: BrokerState,
        directories: Vec<FoundDirectory>,
        rewind: Option<Rewind>,
    ) -> Result<(i64, Lacks), ClusterError> {
        let deadline = Instant::now() + DUPLICATE_PATIENCE;
        let mut is_told = false;
        let mut was_removed = false;
        loop {
            while self.idles_as_removed(&mut was_removed) {
                sleep(DUPLICATE_PAUSE).await;
            }
            match self.register_with(broker.clone(), directories.clone(), rewind).await {
                // It is removed, and its own metadata do not say so yet.
                Err(ClusterError::Refused { code, .. }) if code == ResponseError::BrokerIdNotRegistered.code() => {
                    sleep(DUPLICATE_PAUSE).await;
                }
                Err(ClusterError::Refused { code, message })
                    if code == ResponseError::DuplicateBrokerRegistration.code() && Instant::now() < deadline =>
                {
                    if !std::mem::replace(&mut is_told, true) {
                        tracing::warn!(
                            reason = message,
                            "this broker cannot register. If its machine has just restarted, it soon can: trying again for {} s",
                            DUPLICATE_PATIENCE.as_secs()
                        );
                    }
                    sleep(DUPLICATE_PAUSE).await;
                }
                registered => return registered,
            }
        }
    }

    /// Returns the broker's epoch, and how its directories differ from those of the last registration.
    async fn register_with(
        &self,
        broker: BrokerState,
        mut directories: Vec<FoundDirectory>,
        rewind: Option<Rewind>,
    ) -> Result<(i64, Lacks), ClusterError> {
        // Another voter may have told this node more than the leader knows.
        let went_back = self.pulser.network.contacts.witness.correct(broker.id, &mut directories);
        let rewind = rewind.max(went_back.then_some(Rewind::Whole));
        match self.ask_to_register(broker.clone(), directories.clone(), rewind).await {
            Ok(BrokerAnswer::Admitted { epoch, offset, lacks }) => {
                self.wait_published(offset).await;
                Ok((epoch, lacks))
            }
            Ok(other) => Err(refusal(other)),
            // An older version leads the quorum, and cannot compare.
            Err(ClusterError::OldLeader { .. }) => {
                let lacks = losses::compare(&self.image(), broker.id, broker.incarnation_id, &directories);
                let request = match lacks.records {
                    true => BrokerRequest::RegisterUnreliable(broker),
                    false => BrokerRequest::Register(broker),
                };
                Ok((self.register(request).await?, lacks))
            }
            Err(error) => Err(error),
        }
    }

    async fn ask_to_register(
        &self,
        broker: BrokerState,
        directories: Vec<FoundDirectory>,
        rewind: Option<Rewind>,
    ) -> Result<BrokerAnswer, ClusterError> {
        // A restored image does not show what the leader reads today.
        if let Some(rewind) = rewind {
            let request =
                BrokerRequest::RegisterRewound { broker: broker.clone(), directories: directories.clone(), rewind };
            match self.ask_leader(request).await {
                Err(ClusterError::OldLeader { .. }) => {}
                answer => return answer,
            }
        }
        self.ask_leader(BrokerRequest::RegisterWith { broker, directories }).await
    }

    /// Tells the quorum's leader what this broker lacks of single replicas. Returns the number of partitions that have changed because of it.
    ///
    /// # Errors
    /// As [`Self::change_isr`].
    pub async fn report_losses(&self, losses: Losses) -> Result<usize, ClusterError> {
        let epoch = self.image().broker(self.node_id).map_or(-1, |broker| broker.epoch);
        self.report(epoch, losses).await
    }

    /// The quorum's leader compares the values, because other brokers may ask at the same time. Returns false if it is
    /// too old for that.
    pub async fn raise_default_min_in_sync(&self, count: i32) -> Result<bool, ClusterError> {
        let request = BrokerRequest::RaiseMinInSync(count);
        if self.has_leader_older_than(request.since()) {
            return Ok(false);
        }

        match self.ask_leader(request).await? {
            BrokerAnswer::MinInSyncRaised => Ok(true),
            other => Err(refusal(other)),
        }
    }

    /// Adds these to the metadata.
    pub async fn report_lost_tails(&self, tails: &[(TopicIdPartition, LostTail)]) -> Result<(), ClusterError> {
        for some in tails.chunks(REPORTED_AT_ONCE) {
            match self.ask_leader(BrokerRequest::LostTails(some.to_vec())).await? {
                BrokerAnswer::LostTailsNoted => {}
                other => return Err(refusal(other)),
            }
        }
        Ok(())
    }

    /// Has the quorum go on above these leader epochs.
    pub async fn report_forgotten_epochs(
        &self,
        epochs: &[(TopicIdPartition, LeaderEpoch)],
    ) -> Result<(), ClusterError> {
        for some in epochs.chunks(REPORTED_AT_ONCE) {
            match self.ask_leader(BrokerRequest::ForgottenEpochs(some.to_vec())).await? {
                BrokerAnswer::EpochsExceeded => {}
                other => return Err(refusal(other)),
            }
        }
        Ok(())
    }

    /// The offset of the leader's metadata. If they were restored, they say so by then.
    pub async fn committed_offset(&self) -> Result<i64, ClusterError> {
        match self.ask_leader(BrokerRequest::CommittedOffset).await? {
            BrokerAnswer::CommittedOffset(offset) => Ok(offset),
            other => Err(refusal(other)),
        }
    }

    /// Makes the first elections after a restore wait for these brokers too.
    pub async fn report_forgotten_brokers(&self, ids: &[BrokerId]) -> Result<(), ClusterError> {
        match self.ask_leader(BrokerRequest::ForgottenBrokers(ids.to_vec())).await? {
            BrokerAnswer::BrokersAdded => Ok(()),
            other => Err(refusal(other)),
        }
    }

    /// Makes this broker a replica of these partitions, unless they have gone on since the restore.
    pub async fn report_forgotten_replicas(&self, copies: &[TopicIdPartition]) -> Result<(), ClusterError> {
        for some in copies.chunks(REPORTED_AT_ONCE) {
            match self.ask_leader(BrokerRequest::ForgottenReplicas { id: self.node_id, copies: some.to_vec() }).await? {
                BrokerAnswer::ReplicasAdded => {}
                other => return Err(refusal(other)),
            }
        }
        Ok(())
    }

    async fn report(&self, epoch: i64, losses: Losses) -> Result<usize, ClusterError> {
        let request = BrokerRequest::Losses { id: self.node_id, epoch, losses: losses.clone() };
        match self.ask_leader(request).await {
            Ok(BrokerAnswer::LossesNoted(partitions)) => Ok(partitions),
            Ok(other) => Err(refusal(other)),
            // It can at least let others lead.
            Err(ClusterError::OldLeader { .. }) => self.leave_isr([losses.gone, losses.damaged].concat()).await,
            Err(error) => Err(error),
        }
    }

    async fn register(&self, request: BrokerRequest) -> Result<i64, ClusterError> {
        match self.ask_leader(request).await? {
            BrokerAnswer::Registered { epoch, offset } => {
                self.wait_published(offset).await;
                Ok(epoch)
            }
            other => Err(refusal(other)),
        }
    }

    /// One heartbeat. Whether this broker is fenced.
    async fn beat(&self, epoch: i64, leaves: bool) -> Result<bool, ClusterError> {
        let heartbeat = Heartbeat { id: self.node_id, epoch, offset: self.publisher.acknowledged(), leaves };
        let (sent_at, leader, offset) = (Instant::now(), self.leader(), heartbeat.offset);
        match self.ask_leader(BrokerRequest::Heartbeat(heartbeat)).await? {
            BrokerAnswer::Heard { is_fenced } => {
                if !self.lease.is_over() {
                    self.lease.renew(sent_at);
                }
                if self.lease.is_in_doubt() && !leaves && self.has_newest_metadata(leader, offset).await {
                    self.lease.confirm(sent_at);
                }
                Ok(is_fenced)
            }
            other => Err(refusal(other)),
        }
    }

    /// The metadata for clients. If the process of a broker has just ended, waits until others lead its partitions: clients that have lost it ask at once who leads them now,
    /// and would otherwise try the dead broker for one more second.
    pub async fn image_for_clients(&self) -> Arc<MetadataImage> {
        loop {
            let image = self.image();
            let Part::Voter(voter) = self.part() else { return image };
            let has_just_ended = |broker: &Arc<BrokerState>| {
                let end = voter.contacts().end_of_process(broker.id, broker.incarnation_id);
                broker.is_active() && end.is_some_and(|end| end.at.elapsed() < LONGEST_HANDOVER)
            };
            if !image.brokers().any(has_just_ended) {
                return image;
            }
            sleep(HANDOVER_CHECK).await;
        }
    }

    /// The generation that all log directories of this broker have. The voters remember it, and notice if it falls.
    pub fn set_generation(&self, generation: Option<u64>) {
        self.pulser.network.contacts.witness.set_generation(self.node_id, generation);
    }

    /// The highest generation of this broker that other nodes have told it.
    pub fn highest_generation(&self) -> u64 {
        self.pulser.network.contacts.witness.highest_generation(self.node_id).unwrap_or(0)
    }

    /// How long this broker may believe that it leads what it led.
    pub fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.lease)
    }

    /// Gives up what this broker leads, so that others lead it before this process ends. Alone, there is nobody to give it to.
    pub async fn leave(&self) {
        self.leaves.store(true, Ordering::Relaxed);
        let image = self.image();
        let Some(own) = image.broker(self.node_id).filter(|_| image.brokers().count() > 1) else { return };
        let deadline = Instant::now() + LONGEST_FAREWELL;
        loop {
            match timeout(FAREWELL, self.beat(own.epoch, true)).await {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(Ok(false)) => {
                    tracing::warn!("this broker leaves before all others know who leads its partitions now");
                    return;
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, "this broker leaves without the quorum's knowing");
                    return;
                }
                Err(_) => {
                    tracing::warn!("this broker leaves without the quorum's knowing: no answer in time");
                    return;
                }
            }
        }
    }

    /// The broker epoch for requests that vouch for a log, or -1. An earlier process may have had more records than this
    /// one, so its registration does not count.
    fn own_epoch(&self) -> i64 {
        let image = self.image();
        let own = image.broker(self.node_id).filter(|broker| broker.incarnation_id == self.incarnation_id());
        own.map_or(-1, |broker| broker.epoch)
    }

    /// Asks the quorum's leader to change an archive. Returns when this broker's partitions have followed.
    ///
    /// # Errors
    /// After any of them, the change may still take effect.
    pub async fn change_archive(&self, request: ArchiveRequest) -> Result<(), ClusterError> {
        let epoch = self.own_epoch();
        match self.ask_leader(BrokerRequest::ChangeArchive { id: self.node_id, epoch, request }).await? {
            BrokerAnswer::ArchiveChanged(offset) => timeout_at(Instant::now() + PATIENCE, self.wait_published(offset))
                .await
                .map_err(|_| ClusterError::TimedOut { what: "following a change of an archive".into() }),
            other => Err(refusal(other)),
        }
    }

    /// Whether this broker's registration has shown that it has all records of its last run.
    pub fn has_kept_records(&self) -> bool {
        self.has_kept_records.load(Ordering::Acquire)
    }

    /// A block of producer ids that no broker ever had.
    pub(super) async fn producer_id_block(&self) -> Result<Range<i64>, ClusterError> {
        let epoch = self.image().broker(self.node_id).map_or(-1, |broker| broker.epoch);
        match self.ask_leader(BrokerRequest::ProducerIds { id: self.node_id, epoch }).await? {
            BrokerAnswer::ProducerIds(ids) => Ok(ids),
            other => Err(refusal(other)),
        }
    }

    /// Asks the quorum's leader to change in-sync replicas. The results are in the order of `changes`. A change that was accepted arrives with the metadata.
    ///
    /// # Errors
    /// [`ClusterError::Refused`] when this broker's registration does not hold any more; [`ClusterError::NotLeader`] when the quorum has no leader for long.
    pub async fn change_isr(&self, changes: Vec<IsrChange>) -> Result<Vec<Result<(), ApiError>>, ClusterError> {
        let count = changes.len();
        let changed = self.ask_for_isr(changes).await;
        let failed = changed.as_ref().map_or(count, |results| results.iter().filter(|result| result.is_err()).count());
        self.failed_isr_changes.fetch_add(failed as u64, Ordering::Relaxed);
        changed
    }

    async fn ask_for_isr(&self, changes: Vec<IsrChange>) -> Result<Vec<Result<(), ApiError>>, ClusterError> {
        let epoch = self.own_epoch();
        match self.ask_leader(BrokerRequest::ChangeIsr { id: self.node_id, epoch, changes }).await? {
            BrokerAnswer::IsrChanged(refusals) => Ok(refusals.into_iter().map(isr_result).collect()),
            other => Err(refusal(other)),
        }
    }

    /// Completes a reassignment that has waited for this broker to verify its copy.
    ///
    /// # Errors
    /// If the partition has another epoch now, and as [`Self::change_isr`].
    pub async fn shrink(&self, partition: TopicIdPartition, partition_epoch: i32) -> Result<(), ClusterError> {
        let epoch = self.own_epoch();
        match self.ask_leader(BrokerRequest::Shrink { id: self.node_id, epoch, partition, partition_epoch }).await? {
            BrokerAnswer::Shrunk => Ok(()),
            other => Err(refusal(other)),
        }
    }

    /// Leaves the in-sync replicas of partitions whose records this broker cannot store now. If it led them, others do then. Returns the number of partitions where somebody
    /// else is in sync.
    ///
    /// # Errors
    /// As [`Self::change_isr`].
    pub async fn leave_isr(&self, partitions: Vec<TopicIdPartition>) -> Result<usize, ClusterError> {
        let epoch = self.image().broker(self.node_id).map_or(-1, |broker| broker.epoch);
        match self.ask_leader(BrokerRequest::LeaveIsr { id: self.node_id, epoch, partitions }).await? {
            BrokerAnswer::IsrLeft(partitions) => Ok(partitions),
            other => Err(refusal(other)),
        }
    }
}

fn isr_result(refusal: Option<(i16, Option<String>)>) -> Result<(), ApiError> {
    let Some((code, message)) = refusal else { return Ok(()) };
    Err(ApiError { error: ResponseError::try_from_code(code).unwrap_or(ResponseError::UnknownServerError), message })
}
