//! An election that deposes a healthy leader must not lose what `acks=1` has acknowledged. So the controller announces
//! it first, and the leader drains: from then on its `acks=1` writes wait for the in-sync replicas, and it reports when
//! these have the earlier writes too (`replica/draining.rs`).
//!
//! The planned end of the quorum is announced too. A leader that stops after it could not tell anybody that the eligible
//! replicas lack its writes, and one of these would lead after the restart.

use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use uuid::Uuid;

use super::propose::Proposals;
use crate::cluster::metadata::format::DRAINS_SINCE;
use crate::cluster::metadata::record::{PartitionLeader, Record};
use crate::cluster::quorum::broker_messages::{BrokerAnswer, BrokerRequest, refusal};
use crate::cluster::{Cluster, ClusterError, Decision, MetadataImage, Part};
use crate::types::topic_name::is_internal;
use crate::types::{BrokerId, TopicIdPartition};

/// How long a voter's stop waits for the leaders. Healthy ones need a few milliseconds.
const QUORUM_END_PATIENCE: Duration = Duration::from_secs(1);

/// How long it waits in all. The voter that stopped before it may have led the quorum, so an election can come first.
const VOTER_STOP_PATIENCE: Duration = Duration::from_millis(2500);
const MAJORITY_CHECK: Duration = Duration::from_millis(50);

/// What becomes of a decision if a leader does not drain in time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Undrained {
    /// It waits until the caller gives up. A sick leader is fenced meanwhile, and a sick follower leaves the ISR.
    Wait,
    /// Nothing of the decision happens.
    Fail,
    /// Only the elections of other partitions happen. The decision must have no other records.
    Skip,
}

impl Undrained {
    /// Healthy leaders need a few milliseconds. Whoever can try again must not hold up other work for long.
    fn patience(self) -> Duration {
        match self {
            Self::Wait => Duration::from_secs(3),
            Self::Fail | Self::Skip => Duration::from_millis(500),
        }
    }
}

/// When each leader has last reported.
type Reports = HashMap<PartitionLeader, Instant>;

/// Clones share it.
#[derive(Clone)]
pub struct Drains {
    proposals: Proposals,
    /// Only in memory: the next controller announces again.
    reports: watch::Sender<Reports>,
    /// The brokers that have not answered the announcement of the quorum's end.
    unready: watch::Sender<BTreeSet<BrokerId>>,
    /// The voters that have said that they stop, each with its process.
    stopping: Arc<Mutex<HashMap<BrokerId, Uuid>>>,
}

/// The end of one attempt to decide.
enum Step<T> {
    Decided(T),
    Announced(Vec<PartitionLeader>),
    GivenUp,
}

impl Drains {
    pub fn new(proposals: Proposals) -> Self {
        Self {
            proposals,
            reports: watch::Sender::default(),
            unready: watch::Sender::default(),
            stopping: Arc::default(),
        }
    }

    pub fn note(&self, image: &MetadataImage, leaders: Vec<PartitionLeader>) {
        let now = Instant::now();
        self.reports.send_modify(|reports| {
            reports.extend(leaders.into_iter().map(|leader| (leader, now)));
            reports.retain(|(id, epoch), _| image.partition(id).is_some_and(|state| state.leader_epoch == *epoch));
        });
    }

    /// Notes that a voter stops, and returns whether a majority stays. `running` has the process of each voter that runs.
    pub fn keeps_majority_without(&self, id: BrokerId, running: &HashMap<BrokerId, Uuid>, voter_count: usize) -> bool {
        let mut stopping = self.stopping.lock();
        stopping.extend(running.get(&id).map(|process| (id, *process)));
        running.iter().filter(|(voter, process)| stopping.get(voter) != Some(process)).count() * 2 > voter_count
    }

    pub fn note_ready_for_quorum_end(&self, id: BrokerId) {
        self.unready.send_if_modified(|unready| unready.remove(&id));
    }

    /// Returns when the leaders have disqualified the eligible replicas that lag, or have had their time.
    ///
    /// # Errors
    /// As [`Proposals::propose`].
    pub async fn announce_quorum_end(&self) -> Result<(), ClusterError> {
        let unready = self.unready.clone();
        let announce = move |image: &MetadataImage| {
            unready.send_replace(leaders_to_warn(image));
            let is_needed = !unready.borrow().is_empty();
            Decision { records: Vec::from_iter(is_needed.then_some(Record::QuorumEndAnnounced)), reply: () }
        };
        self.proposals.propose(announce).await?;

        let _ = timeout(QUORUM_END_PATIENCE, self.unready.subscribe().wait_for(BTreeSet::is_empty)).await;
        Ok(())
    }

    /// As [`Proposals::propose`], but the leaders that the decision deposes drain first.
    ///
    /// # Errors
    /// As there. [`ClusterError::TimedOut`] also if a leader is kept because it has not drained.
    pub async fn propose<T: Send + 'static>(
        &self,
        undrained: Undrained,
        decide: impl Fn(&MetadataImage) -> Decision<T> + Clone + Send + 'static,
    ) -> Result<T, ClusterError> {
        let began = Instant::now();
        let deadline = began + undrained.patience();
        let mut reports = self.reports.subscribe();
        // Only a fresh report counts, so that no decision rests on one from a leader that has gone silent since.
        let has_drained = move |reports: &Reports, leader: &PartitionLeader| reports.get(leader) >= Some(&began);

        // While some leaders drain, further partitions can become ready for an election.
        loop {
            let (decide, known) = (decide.clone(), reports.clone());
            let overdue = (Instant::now() >= deadline).then_some(undrained);
            let attempt = move |image: &MetadataImage| {
                let decision = decide(image);
                next_step(image, decision, |leader| has_drained(&known.borrow(), leader), overdue)
            };

            match self.proposals.propose(attempt).await?.0 {
                Step::Decided(reply) => return Ok(reply),
                Step::Announced(leaders) => {
                    let has_all = |reports: &Reports| leaders.iter().all(|leader| has_drained(reports, leader));
                    let until = if overdue.is_some() { Instant::now() + undrained.patience() } else { deadline };
                    let _ = timeout_at(until, reports.wait_for(has_all)).await;
                }
                Step::GivenUp => {
                    return Err(ClusterError::TimedOut { what: "leaders to hand over their newest records".into() });
                }
            }
        }
    }
}

/// The leaders of the partitions that can have both a leader and eligible replicas, and take `acks=1` writes.
fn leaders_to_warn(image: &MetadataImage) -> BTreeSet<BrokerId> {
    if image.format_version() < DRAINS_SINCE {
        return BTreeSet::new();
    }

    let topics = image.topics().filter(|topic| !is_internal(&topic.name) && image.elr_below(topic) > Some(1));
    topics.flat_map(|topic| &topic.partitions).filter(|state| state.has_leader()).map(|state| state.leader).collect()
}

/// `overdue` is set once the leaders have had their time.
fn next_step<T>(
    image: &MetadataImage,
    Decision { mut records, reply }: Decision<T>,
    has_drained: impl Fn(&PartitionLeader) -> bool,
    overdue: Option<Undrained>,
) -> Decision<Step<T>> {
    let undrained = |record: &Record| deposed_by(image, record).into_iter().filter(|leader| !has_drained(leader));
    let leaders: Vec<_> = records.iter().flat_map(undrained).collect();
    if leaders.is_empty() || image.format_version() < DRAINS_SINCE {
        return Decision { records, reply: Step::Decided(reply) };
    }

    if overdue == Some(Undrained::Wait) {
        let (id, _) = leaders[0];
        tracing::warn!(
            partitions = leaders.len(),
            first_topic = image.topic_name(&id.topic_id).map_or("", |name| &**name),
            first_partition = id.partition,
            "an election waits until the in-sync replicas have the leaders' newest records. If a broker is sick, stop it"
        );
    }

    match overdue {
        // Announced again, because a report can get lost.
        None | Some(Undrained::Wait) => Decision {
            records: vec![Record::ElectionsAnnounced { leaders: leaders.clone() }],
            reply: Step::Announced(leaders),
        },
        Some(Undrained::Fail) => Decision::unchanged(Step::GivenUp),
        Some(Undrained::Skip) => {
            records.retain(|record| undrained(record).next().is_none());
            Decision { records, reply: Step::GivenUp }
        }
    }
}

fn deposed_by(image: &MetadataImage, record: &Record) -> Vec<PartitionLeader> {
    match record {
        Record::PartitionChanged { topic_id, partition, state } => {
            let id = TopicIdPartition { topic_id: *topic_id, partition: *partition };
            let before = image.partition(&id).filter(|before| before.has_leader() && before.leader != state.leader);
            Vec::from_iter(before.map(|before| (id, before.leader_epoch)))
        }
        Record::BrokerUnregistered { id: broker, .. } => {
            let partitions = image.topics().flat_map(|topic| topic.partitions_by_id());
            let replicated = partitions.filter(|(_, state)| state.leader == *broker && state.replicas.len() > 1);
            replicated.map(|(id, state)| (id, state.leader_epoch)).collect()
        }
        _ => Vec::new(),
    }
}

impl Cluster {
    /// As [`Self::propose`], for what a person has asked for and may depose leaders. The caller sets the time limit.
    ///
    /// # Errors
    /// As there.
    pub async fn propose_draining<T: Send + 'static>(
        &self,
        decide: impl Fn(&MetadataImage) -> Decision<T> + Clone + Send + 'static,
    ) -> Result<T, ClusterError> {
        let voter = match self.part() {
            Part::Voter(voter) if self.is_leader() => voter,
            // It says why this node cannot decide.
            _ => return self.propose(decide).await,
        };

        let noting = move |image: &MetadataImage| decide(image).noting_change();
        let (reply, has_changed) = voter.drains.propose(Undrained::Wait, noting).await?;
        if !has_changed {
            voter.confirm_leadership().await?;
        }
        Ok(reply)
    }

    /// Call it when this node has left its partitions, before it stops.
    pub(in crate::cluster) async fn announce_stop_of_voter(&self, deadline: Instant) {
        let Part::Voter(voter) = self.part() else { return };
        if leaders_to_warn(&self.image()).is_empty() {
            return;
        }

        // Without an answer, the quorum has ended already.
        let asked = self.ask_leader(BrokerRequest::VoterStops(self.node_id()));
        let majority_is_gone = async {
            while voter.sees_majority() {
                sleep(MAJORITY_CHECK).await;
            }
        };
        tokio::select! {
            biased;
            _ = timeout_at(deadline.min(Instant::now() + VOTER_STOP_PATIENCE), asked) => {}
            () = majority_is_gone => {}
        }
    }

    /// # Errors
    /// If the quorum has no leader for long.
    pub async fn report_drained(&self, leaders: Vec<PartitionLeader>) -> Result<(), ClusterError> {
        match self.ask_leader(BrokerRequest::Drained(leaders)).await? {
            BrokerAnswer::DrainsNoted => Ok(()),
            other => Err(refusal(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::apply::apply;
    use crate::cluster::metadata::format::FEATURE;
    use crate::cluster::metadata::record::Replicas;
    use crate::cluster::{Delta, PartitionState};

    const TOPIC: Uuid = Uuid::from_u128(7);

    fn led_by(leader: i32) -> PartitionState {
        let replicas = Replicas::from_iter([1, 2]);
        PartitionState { leader, ..PartitionState::new(replicas.clone(), replicas).unwrap() }
    }

    fn election(partition: i32) -> Record {
        Record::PartitionChanged { topic_id: TOPIC, partition, state: led_by(2) }
    }

    /// What is written for the elections of two partitions, of which only the first has drained.
    fn written(format_version: u8, overdue: Option<Undrained>) -> Vec<Record> {
        let mut image = MetadataImage::default();
        let before = [
            Record::FeatureLevelChanged { name: FEATURE.into(), level: format_version.into() },
            Record::TopicCreated { id: TOPIC, name: "t".into(), partitions: vec![led_by(1), led_by(1)] },
        ];
        apply(&mut image, &before, &mut Delta::default()).unwrap();

        let decision = Decision { records: vec![election(0), election(1)], reply: () };
        next_step(&image, decision, |(id, _)| id.partition == 0, overdue).records
    }

    #[test]
    fn nobody_deposes_a_leader_that_has_not_drained() {
        let leaders = vec![(TopicIdPartition { topic_id: TOPIC, partition: 1 }, 0)];
        let announcement = [Record::ElectionsAnnounced { leaders }];
        assert_eq!(written(DRAINS_SINCE, None), announcement);
        assert_eq!(written(DRAINS_SINCE, Some(Undrained::Wait)), announcement);
        assert_eq!(written(DRAINS_SINCE, Some(Undrained::Fail)), []);
        assert_eq!(written(DRAINS_SINCE, Some(Undrained::Skip)), [election(0)]);
    }

    #[test]
    fn older_nodes_get_no_announcement() {
        assert_eq!(written(DRAINS_SINCE - 1, None), [election(0), election(1)]);
    }
}
