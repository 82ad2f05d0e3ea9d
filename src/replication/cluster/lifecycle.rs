//! A broker's life in the cluster: it registers, keeps its session by heartbeats, and leaves (Kafka's `BrokerLifecycleManager`). What it asks goes to the
//! quorum's leader, which may be this very node.

use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::decide::archives::ArchiveRequest;
use super::decide::isr::IsrChange;
use super::decide::losses::{self, FoundDirectory, Lacks, Losses};
use super::decide::rewinds::Rewind;
use super::metadata::lost_tails::LostTail;
use super::metadata::record::{BrokerState, Replicas};
use super::quorum::broker_messages::{BrokerAnswer, BrokerRequest, Heartbeat, refusal};
use super::quorum::raft::message::{Refusal, Request, Response};
use super::quorum::raft::network::TransportError;
use super::{ApiError, Cluster, ClusterError, MetadataImage, Part};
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

/// Docker kills after ten seconds.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(9);

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// What a running broker does before it registers again. After an error, it tries again with its next heartbeat.
pub type BeforeRenewal = Box<dyn Fn() -> BoxFuture<'static, Result<(), AnyError>> + Send + Sync>;

impl Cluster {
    /// Call it once, before [`Self::register_broker`].
    pub fn before_renewal(&self, prepare: BeforeRenewal) {
        self.before_renewal.get_or_init(|| prepare);
    }

    /// Returns the new epoch of a running broker whose registration does not hold any more.
    async fn renew_registration(&self, broker: BrokerState) -> Result<i64, AnyError> {
        if let Some(prepare) = self.before_renewal.get() {
            prepare().await?;
        }
        Ok(self.register(BrokerRequest::Register(broker)).await?)
    }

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
        let mut told = self.publisher.acknowledged();
        while self.beat(epoch, false).await? {
            sleep(EAGER).await;
        }
        let (cluster, publisher, lease) = (Arc::downgrade(self), self.publisher.clone(), self.lease());
        let keep = async move {
            let mut was_removed = false;
            loop {
                let pause = if lease.is_in_doubt() { AFTER_LAPSE } else { heartbeat_interval };
                tokio::select! {
                    () = sleep(pause) => {}
                    () = publisher.wait_leaver(told) => {}
                    () = lease.doubted() => {}
                }
                // Not after the heartbeat: it does not tell what this broker follows while it is on its way.
                told = publisher.acknowledged();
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
                        match cluster.renew_registration(broker.clone()).await {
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

    /// Needs balancing to be on.
    pub async fn want_replicas(&self, topic: String, replicas: u16) -> Result<(), ClusterError> {
        match self.ask_leader(BrokerRequest::WantReplicas { topic, replicas }).await? {
            BrokerAnswer::ReplicasWanted => Ok(()),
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
    /// `stop_began` limits the last step, so that a container is not killed before its logs are closed.
    pub async fn leave(&self, stop_began: Instant) {
        self.leaves.store(true, Ordering::Relaxed);
        self.leave_partitions().await;
        self.announce_stop_of_voter(stop_began + ANNOUNCED_WITHIN).await;
    }

    async fn leave_partitions(&self) {
        let image = self.image();
        let Some(own) = image.broker(self.node_id).filter(|_| image.brokers().count() > 1) else { return };
        let deadline = Instant::now() + LONGEST_FAREWELL;
        loop {
            match timeout(FAREWELL, self.beat(own.epoch, true)).await {
                Ok(Ok(true)) => return,
                Ok(Ok(false)) if Instant::now() < deadline => sleep(PAUSE).await,
                Ok(Ok(false)) => {
                    return tracing::warn!("this broker leaves before all others know who leads its partitions now");
                }
                Ok(Err(error)) => return tracing::warn!(%error, "this broker leaves without the quorum's knowing"),
                Err(_) => return tracing::warn!("this broker leaves without the quorum's knowing: no answer in time"),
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

    /// Takes replicas out of the ISR and the eligible replicas of partitions that this broker leads. Returns the offset of
    /// an image that has the change.
    ///
    /// # Errors
    /// As [`Self::change_isr`].
    pub async fn disqualify(&self, lagging: Vec<(TopicIdPartition, Replicas)>) -> Result<i64, ClusterError> {
        match self.ask_leader(BrokerRequest::Disqualify { id: self.node_id, epoch: self.own_epoch(), lagging }).await? {
            BrokerAnswer::Disqualified(offset) => Ok(offset),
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
