//! What the quorum's leader answers to brokers: registrations, heartbeats and their other requests. `../lifecycle.rs` asks.

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::Voter;
use crate::cluster::controller::drains::Undrained;
use crate::cluster::controller::sessions::PULSES_COME_WITHIN;
use crate::cluster::decide::brokers::{self, Newcomer};
use crate::cluster::decide::losses::{self, FoundDirectory, Lacks};
use crate::cluster::decide::rewinds::{self, Rewind};
use crate::cluster::decide::{
    archives, configs, forgotten_epochs, forgotten_replicas, growth, isr, producer_ids, schemas, shrinking,
};
use crate::cluster::metadata::record::BrokerState;
use crate::cluster::quorum::broker_messages::{BrokerAnswer, BrokerRequest, Heartbeat};
use crate::cluster::{ApiError, ClusterError, Decision, MetadataImage, declared_configs, static_retention};
use crate::types::{BrokerId, TopicIdPartition};

/// How often a registration looks whether the other brokers have connected.
const PULSE_CHECK: Duration = Duration::from_millis(10);

/// How long a dedicated controller may still run after it has announced its stop.
const STOP_TAKES: Duration = Duration::from_secs(1);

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
            BrokerRequest::Heartbeat(_) if !self.has_quorum() => return BrokerAnswer::NotHere,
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
            BrokerRequest::Drained(leaders) => {
                self.drains.note(&self.image(), leaders);
                Ok(BrokerAnswer::DrainsNoted)
            }
            BrokerRequest::WantReplicas { topic, replicas } => {
                let decided = self.propose(move |image| growth::want_replicas(image, &topic, replicas)).await;
                decided.map(|_| BrokerAnswer::ReplicasWanted)
            }
            BrokerRequest::NoteRetention { id, defaults } => {
                let decided = self.propose(move |image| static_retention::note(image, id, &defaults)).await;
                decided.map(|_| BrokerAnswer::RetentionNoted)
            }
            BrokerRequest::NoteDeclaredConfigs(configs) => self
                .propose(move |image| declared_configs::note(image, &configs))
                .await
                .map(|_| BrokerAnswer::DeclaredConfigsNoted),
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
                // A leader that is cut off may have a successor with newer metadata.
                let confirmed = self.publish_restore().and_then(|()| self.confirm_leadership()).await;
                confirmed.map(|()| BrokerAnswer::CommittedOffset(self.image().offset()))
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
                let decide =
                    move |image: &MetadataImage| shrinking::complete(image, id, epoch, partition, partition_epoch);
                let decided = self.drains.propose(Undrained::Fail, decide).await;
                decided.map(|done| done.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::Shrunk))
            }
            BrokerRequest::VoterStops(id) if self.keeps_majority_without(id) => Ok(BrokerAnswer::VoterMayStop),
            BrokerRequest::VoterStops(_) => {
                self.drains.announce_quorum_end().await.map(|()| BrokerAnswer::VoterMayStop)
            }
            BrokerRequest::Disqualify { id, epoch, lagging } => {
                if lagging.is_empty() {
                    self.drains.note_ready_for_quorum_end(id);
                }
                let decided = self.propose(move |image| isr::disqualify(image, id, epoch, &lagging)).await;
                decided
                    .map(|(done, offset)| done.map_or_else(BrokerAnswer::from, |()| BrokerAnswer::Disqualified(offset)))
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

    /// The process of a node that runs.
    fn process_of(&self, id: BrokerId) -> Option<Uuid> {
        if id == self.node_id() { Some(self.incarnation_id()) } else { self.contacts().process_of(id) }
    }

    /// Whether enough voters run to elect a leader. One that hangs counts too.
    pub(in crate::cluster) fn sees_majority(&self) -> bool {
        let (voters, _) = self.members().membership();
        let runs = |id: BrokerId| id == self.node_id() || self.contacts().seems_to_run(id);
        voters.iter().filter(|voter| runs(voter.node_id)).count() * 2 > voters.len()
    }

    fn keeps_majority_without(&self, stopping: BrokerId) -> bool {
        let image = self.image();
        let (voters, _) = self.members().membership();

        // A voter may have told an earlier leader that it stops. Only one with a broker shows that. Of three voters, the
        // earlier leader has announced the end itself then.
        let knows_all_stops = voters.len() <= 3 || self.sessions.term_age() >= STOP_TAKES;
        let stays = |id: &BrokerId| image.broker(*id).map_or(knows_all_stops, |broker| broker.is_active());
        let ids = voters.iter().map(|voter| voter.node_id).filter(stays);
        let running = ids.filter_map(|id| Some((id, self.process_of(id)?))).collect();
        self.drains.keeps_majority_without(stopping, &running, voters.len())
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
                let is_silent = !is_this && !self.contacts().shows_life(other.id, other.incarnation_id);
                !other.fenced && (is_silent || image.was_restored_after(other.epoch))
            };
            let (before, others): (Vec<_>, Vec<_>) = image.brokers().partition(|other| other.id == leaving);
            let mut dead: Vec<&Arc<BrokerState>> = others.into_iter().filter(is_dead).collect();
            if dead.is_empty() {
                return Ok(());
            }
            if self.sessions.age() < PULSES_COME_WITHIN {
                sleep(PULSE_CHECK).await;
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
