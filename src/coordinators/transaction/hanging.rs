//! Ends hanging transactions: those that are open in a partition, but that no coordinator will ever end (KIP-664). A
//! repair, a restore or an unclean election can leave them. They stop `read_committed` consumers, and their producer's
//! next commit would include them.
//!
//! The partition's leader asks all coordinators. It ends nothing unless every partition of `__transaction_state` has
//! answered, and one knows the outcome. Otherwise the transaction stays open until a person decides: other partitions
//! may have committed it.

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tracing::{debug, error, warn};

use super::TransactionCoordinator;
use super::markers::{MarkerError, NoAnswer};
use super::shard::TransactionShard;
use super::state::{NO_PRODUCER_EPOCH, Partitions, Phase, Producer, Transaction};
use super::traces::is_inherited;
use crate::client::calls::{AnsweredBy, Call, Needs, Tag};
use crate::cluster::ApiError;
use crate::coordinator::log::TransactionEnd;
use crate::coordinator::runtime::Effects;
use crate::log::LogError;
use crate::log::last_markers::Position;
use crate::log::producers::ProducerEntry;
use crate::protocol::end_marker::EndMarker;
use crate::replica::{Partition, rows};
use crate::store::StoreError;
use crate::types::topic_name::TRANSACTION_STATE_TOPIC;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// The coordinators are asked about a transaction that stays open from one check to the next.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Replaces it for some checks after a coordinator has lost records.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);
const URGENT_CHECKS: usize = 10;
/// A marker may wait for replicas for ever. The next check finds out what became of it.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);

/// A transaction that is open in a partition. The names of the fields are part of the format, here and below.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Open {
    topic: Arc<str>,
    partition: i32,
    leader_epoch: LeaderEpoch,
    first_offset: i64,
    producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
    /// Whether the log may have lost its end since the transaction began.
    #[serde(default)]
    may_lack_marker: bool,
    /// Where it begins, if that was in an earlier leader epoch.
    #[serde(default)]
    inherited_at: Option<(TopicIdPartition, Position)>,
}

#[derive(Serialize, Deserialize)]
pub struct Question {
    /// Partitions of `__transaction_state`, each with the oldest leader epoch that may answer.
    shards: Vec<(i32, LeaderEpoch)>,
    open: Vec<Open>,
    /// Whether to fence the producers of unknown transactions, so that they cannot commit the rest.
    fences: bool,
}

impl Call for Question {
    const TAG: Tag = Tag::OpenTransactions;
    const NEEDS: Needs<Self> = Needs::Node;
    const ANSWERED_BY: AnsweredBy = AnsweredBy::Receiver;
    type Answer = Vec<Verdict>;
}

/// What a coordinator says about an open transaction. Of several, the highest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    Unknown,
    /// This coordinator has lost records, but no decision that a partition was waiting for.
    Undecided,
    /// It may have been committed.
    InDoubt,
    /// It was committed, but the partition may lack a part. All markers may be lost too: then a person can still abort it.
    MayBePartial,
    /// It was aborted, or its producer was fenced before any decision.
    Aborted,
    /// It was committed, and the partition has lost its marker.
    Committed,
    /// The coordinator will end it.
    Pending,
    /// The coordinator cannot tell before its [`super::survey`] is over.
    Unready,
}

impl Verdict {
    fn of(commits: bool) -> Self {
        if commits { Self::Committed } else { Self::Aborted }
    }

    /// `None` if nobody knows.
    fn commits(self) -> Option<bool> {
        match self {
            Self::Committed => Some(true),
            Self::Aborted | Self::Undecided => Some(false),
            Self::Unknown | Self::InDoubt | Self::MayBePartial | Self::Pending | Self::Unready => None,
        }
    }
}

/// May block for an index read.
fn rows_of(partition: &Partition) -> Result<rows::Rows, StoreError> {
    let place = partition.log().place();
    rows::read(&*place.store, place.local_id)
}

/// Where the log last lost its end. What cannot be read may be anywhere.
fn lost_end(partition: &Partition) -> Option<i64> {
    let repaired = rows_of(partition).map_or(Some(i64::MAX), |noted| noted.number(rows::LOST_END));
    repaired.max(partition.rewound_to().unwrap_or(Some(i64::MAX)))
}

impl Open {
    fn ask_for_decision(&self, verdict: Verdict) {
        let Self { topic, partition, first_offset, producer_id, .. } = self;
        let doubt = if verdict == Verdict::MayBePartial {
            "a hanging transaction was committed, but a part of it may be missing"
        } else {
            "nobody knows whether a hanging transaction was committed"
        };
        error!(
            producer_id,
            "{doubt}, so it stays open and read_committed consumers wait. Look at its other partitions, and run `ottla transactions --bootstrap-server HOST:PORT abort --topic {topic} --partition {partition} --start-offset {first_offset}`, or the same with `commit`"
        );
    }

    fn of(partition: &Partition, producer_id: i64, entry: &ProducerEntry) -> Option<Self> {
        let first_offset = entry.current_txn_first_offset?;
        let leader_epoch = partition.check_leader(-1).ok()?.leader_epoch;
        let begin = partition.log().position_at(first_offset).ok()?;

        Some(Self {
            first_offset,
            leader_epoch,
            inherited_at: begin.filter(|begin| begin.leader_epoch < leader_epoch).map(|begin| (partition.id(), begin)),
            topic: Arc::clone(partition.topic()),
            partition: partition.id().partition,
            producer_id,
            producer_epoch: entry.producer_epoch,
            coordinator_epoch: entry.coordinator_epoch,
            may_lack_marker: lost_end(partition) > entry.current_txn_first_offset,
        })
    }

    fn is_doubted_in(&self, noted: &rows::Rows) -> bool {
        noted.doubted_transaction(self.producer_id) == Some(self.first_offset)
    }

    fn producer(&self) -> Producer {
        Producer { id: self.producer_id, epoch: self.producer_epoch }
    }

    /// `None` unless the partition has confirmed a marker for it.
    fn verdict_by_receipt(&self, known: &Transaction) -> Option<Verdict> {
        let (id, begin) = self.inherited_at?;
        let has_ended = known.receipts.seen(id).has_ended(begin);
        has_ended.then(|| known.receipts.is_committed(id, begin).map_or(Verdict::InDoubt, Verdict::of))
    }

    fn was_ongoing_when_retired(&self, shard: &TransactionShard) -> bool {
        let ongoing = shard.retired.get(&self.producer_id).and_then(Option::as_ref);
        let ongoing = ongoing.filter(|ongoing| self.verdict_by_receipt(ongoing).is_none());
        !self.may_lack_marker && ongoing.is_some_and(|ongoing| self.verdict(ongoing) == Verdict::Pending)
    }

    /// Whether the shard has lost it before anybody decided on it.
    fn is_undecided(&self, shard: &TransactionShard) -> bool {
        let from = shard.undecided_from.get(&self.producer_id);
        !self.may_lack_marker && from.is_some_and(|epoch| *epoch <= self.producer_epoch)
    }

    /// Holds a commit back if both the partition and the coordinator went back while this producer id was in use.
    fn unless_partial(&self, verdict: Verdict, shard: &TransactionShard) -> Verdict {
        let have_both_gone_back =
            self.may_lack_marker && shard.losses.may_be_rewound() && shard.retired.contains_key(&self.producer_id);
        if verdict == Verdict::Committed && have_both_gone_back { Verdict::MayBePartial } else { verdict }
    }

    /// No transactional id of the shard has this producer id now.
    fn verdict_without_id(&self, shard: &TransactionShard) -> Verdict {
        if self.was_ongoing_when_retired(shard) || self.is_undecided(shard) {
            return Verdict::Aborted;
        }
        if shard.retired.contains_key(&self.producer_id) || shard.undecided_from.contains_key(&self.producer_id) {
            let commits = shard.all().find_map(|(id, _)| shard.is_committed(id, self.producer()));
            return commits.map_or(Verdict::InDoubt, Verdict::of);
        }

        // A producer id that has used up its epochs was here, so another shard's repair says nothing about it.
        if self.may_lack_marker || !shard.losses.rule_out_decision() || shard.has_ended_some_of(self.producer_id) {
            return Verdict::InDoubt;
        }
        if shard.losses.are_new() { Verdict::Undecided } else { Verdict::Unknown }
    }

    /// `known` is the state of the transactional id that has this producer id.
    fn verdict(&self, known: &Transaction) -> Verdict {
        // A truncation can take the epoch with it.
        let is_older = self.producer_epoch != NO_PRODUCER_EPOCH && self.producer_epoch < known.producer.epoch;

        match known.phase {
            Phase::Prepared(_) => Verdict::Pending,
            Phase::Ongoing if known.has(&self.topic, self.partition) && !is_older => Verdict::Pending,
            Phase::Empty | Phase::Ongoing | Phase::Complete(_) => Verdict::Unknown,
        }
    }
}

impl Question {
    fn put_to(&self, shard: &mut TransactionShard, effects: &mut Effects<TransactionShard>) -> Vec<Verdict> {
        let wanted: BTreeSet<i64> = self.open.iter().map(|open| open.producer_id).collect();
        let found = shard.all().filter(|(_, known)| wanted.contains(&known.producer.id));
        let found: HashMap<_, _> =
            found.map(|(id, known)| (known.producer.id, (Arc::clone(id), Arc::clone(known)))).collect();

        let judge = |open: &Open| {
            let Some((id, known)) = found.get(&open.producer_id) else {
                return open.unless_partial(open.verdict_without_id(shard), shard);
            };

            if shard.awaits_survey(id, &[(Arc::clone(&open.topic), [open.partition].into())].into()) {
                return Verdict::Unready;
            }

            let by_epoch = shard.is_committed(id, open.producer()).map(Verdict::of);
            let verdict = match by_epoch.or_else(|| open.verdict_by_receipt(known)) {
                Some(verdict) => verdict,
                None if open.was_ongoing_when_retired(shard) => Verdict::Aborted,
                None if open.verdict(known) == Verdict::Pending => Verdict::Pending,
                None if open.may_lack_marker => {
                    shard.are_all_committed(id, open.producer()).map_or(Verdict::InDoubt, Verdict::of)
                }
                None if open.is_undecided(shard) => Verdict::Aborted,
                None => Verdict::InDoubt,
            };
            if self.fences && verdict == Verdict::InDoubt {
                shard.retire(id, effects);
            }
            open.unless_partial(verdict, shard)
        };
        self.open.iter().map(judge).collect()
    }
}

fn merge(verdicts: &mut [Verdict], more: Vec<Verdict>) {
    for (verdict, other) in verdicts.iter_mut().zip(more) {
        *verdict = other.max(*verdict);
    }
}

impl TransactionCoordinator {
    /// Ends hanging transactions in the partitions that this broker leads. Runs until it is dropped.
    pub async fn end_hanging(self: Arc<Self>) {
        let mut before = BTreeSet::new();
        let mut reported = BTreeSet::new();
        let mut urgent_checks = 0;
        loop {
            let pause = if urgent_checks > 0 { URGENT_INTERVAL } else { CHECK_INTERVAL };
            urgent_checks = match timeout(pause, self.lost_records.notified()).await {
                Ok(()) => URGENT_CHECKS,
                Err(_) => usize::saturating_sub(urgent_checks, 1),
            };
            if self.markers.brokers.cluster.image().topic(TRANSACTION_STATE_TOPIC).is_none() {
                continue;
            }

            let coordinator = Arc::clone(&self);
            let listed = crate::types::task::spawn_blocking(move || coordinator.list_open(urgent_checks > 0));
            let now = listed.await.unwrap_or_default();
            reported.retain(|open| now.contains(open));
            self.end_forgotten(now.intersection(&before).cloned().collect(), &mut reported).await;
            before = now;
        }
    }

    /// Blocks. Leaves out partitions that nobody has used since the start, unless it `reads_idle` ones.
    fn list_open(&self, reads_idle: bool) -> BTreeSet<Open> {
        let mut open = BTreeSet::new();
        for partition in self.markers.replicas.partitions() {
            let may_have_some = reads_idle || partition.known_stable_offset() < partition.high_watermark();
            if may_have_some && partition.check_leader(-1).is_ok() {
                let producers = partition.log().producers_in_transaction().unwrap_or_default();
                open.extend(producers.iter().filter_map(|(id, entry)| Open::of(&partition, *id, entry)));
            }
        }
        open
    }

    fn replica(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        self.markers.replicas.partition(self.markers.brokers.cluster.image().topic_id(topic)?, index)
    }

    /// Marks the transaction as in doubt. The mark is on disk, because a later repair restarts the broker.
    fn note_doubt(&self, open: &Open) {
        let Some(partition) = self.replica(&open.topic, open.partition) else { return };
        if !rows_of(&partition).is_ok_and(|noted| open.is_doubted_in(&noted)) {
            // If that fails, the next check tries again.
            let _ = partition.log().store_rows(vec![rows::doubted_transaction(open.producer_id, open.first_offset)]);
        }
    }

    /// A later repair says nothing about what was in doubt before it.
    fn with_earlier_doubt(&self, open: &Open, verdict: Verdict) -> Verdict {
        let may_have_been_doubted = || {
            let Some(partition) = self.replica(&open.topic, open.partition) else { return true };
            let Ok(noted) = rows_of(&partition) else { return true };
            // Only the leader of that time has the note.
            let was_replicated = partition.leadership().replicas > 1 || noted.number(rows::HIGH_WATERMARK).is_some();
            open.is_doubted_in(&noted) || (was_replicated && open.inherited_at.is_some())
        };
        if verdict == Verdict::Undecided && may_have_been_doubted() { Verdict::InDoubt } else { verdict }
    }

    /// The producer's open transaction in a partition that this broker leads.
    fn find_open(&self, topic: &str, index: i32, producer_id: i64) -> Result<Option<Open>, LogError> {
        let Some(partition) = self.replica(topic, index) else { return Ok(None) };
        let entry = partition.log().producer(producer_id)?;
        Ok(entry.and_then(|entry| Open::of(&partition, producer_id, &entry)))
    }

    /// False if that cannot be read, so that no marker is written.
    fn is_still_open(&self, open: &Open) -> bool {
        self.find_open(&open.topic, open.partition, open.producer_id).is_ok_and(|now| now.as_ref() == Some(open))
    }

    /// `reported`: those for which the log has asked for a decision.
    async fn end_forgotten(&self, suspects: Vec<Open>, reported: &mut BTreeSet<Open>) {
        // Nor does a coordinator know a transaction that has just ended. So the first question fences nobody.
        let mut forgotten = self.not_pending(suspects, false).await.unwrap_or_default();
        forgotten.retain(|(open, _)| self.is_still_open(open));
        // A deposed leader does not see the markers that its successor takes.
        if self.markers.brokers.cluster.lease().is_in_doubt() {
            return;
        }

        let forgotten = forgotten.into_iter().map(|(open, _)| open).collect();
        for (open, verdict) in self.not_pending(forgotten, true).await.unwrap_or_default() {
            if !self.is_still_open(&open) {
                continue;
            }
            let Some(commits) = self.with_earlier_doubt(&open, verdict).commits() else {
                self.note_doubt(&open);
                if reported.insert(open.clone()) {
                    open.ask_for_decision(verdict);
                }
                continue;
            };

            if let Err(error) = self.end_open(&open, commits).await {
                debug!(topic = %open.topic, partition = open.partition, %error, "cannot end a hanging transaction yet");
            }
        }
    }

    /// Those that no coordinator will end. `None` unless all have answered.
    async fn not_pending(&self, open: Vec<Open>, fences: bool) -> Option<Vec<(Open, Verdict)>> {
        if open.is_empty() {
            return Some(Vec::new());
        }

        let mut coordinators: BTreeMap<BrokerId, Vec<(i32, LeaderEpoch)>> = BTreeMap::new();
        let image = self.markers.brokers.cluster.image();
        for (index, state) in (0..).zip(&image.topic(TRANSACTION_STATE_TOPIC)?.partitions) {
            coordinators.entry(state.leader).or_default().push((index, state.leader_epoch));
        }

        let mut verdicts = vec![Verdict::Unknown; open.len()];
        for (broker, shards) in coordinators {
            let answer = self.ask(broker, Question { shards, open: open.clone(), fences }).await;
            merge(&mut verdicts, answer.ok().filter(|answer| answer.len() == open.len())?);
        }
        Some(open.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict < Verdict::Pending).collect())
    }

    async fn ask(&self, broker: BrokerId, question: Question) -> Result<Vec<Verdict>, NoAnswer> {
        if broker == self.markers.brokers.own_id {
            return self.judge(question).await.map_err(|_| NoAnswer::Failed);
        }

        self.markers.others.verdicts(&self.markers.brokers, broker, question).await
    }

    /// Answers another broker's question about its open transactions.
    ///
    /// # Errors
    /// Those of a coordinator.
    pub async fn answer_about_open(&self, question: Question) -> Result<Vec<Verdict>, ApiError> {
        self.judge(question).await.map_err(ApiError::bare)
    }

    async fn judge(&self, question: Question) -> Result<Vec<Verdict>, ResponseError> {
        let question = Arc::new(question);
        let mut verdicts = vec![Verdict::Unknown; question.open.len()];
        for &(partition, leader_epoch) in &question.shards {
            let question = Arc::clone(&question);
            let decided = self.runtime.decide(partition, move |shard, effects| {
                if shard.leader_epoch() < leader_epoch {
                    return Err(ResponseError::NotCoordinator);
                }
                Ok(question.put_to(shard, effects))
            });
            merge(&mut verdicts, decided.await?);
        }
        Ok(verdicts)
    }

    /// The coordinator has confirmed a transaction of `producer` in these partitions, so it is done with all earlier
    /// ones. Ends what those have left open. Otherwise it would become a part of the new transaction.
    ///
    /// # Errors
    /// `CoordinatorNotAvailable` if a log cannot be read, or a marker cannot be written now. If nobody knows which one, the producer is fenced.
    pub async fn end_older(&self, id: &str, producer: Producer, partitions: &Partitions) -> Result<(), ResponseError> {
        for (topic, indexes) in partitions {
            for index in indexes {
                let open = self.find_open(topic, *index, producer.id);
                if let Some(open) = open.map_err(|_| ResponseError::CoordinatorNotAvailable)? {
                    self.end_if_older(id, producer, &open).await.ok_or(ResponseError::CoordinatorNotAvailable)?;
                }
            }
        }
        Ok(())
    }

    /// `None` if it may be an older one, and is still open.
    async fn end_if_older(&self, id: &str, producer: Producer, open: &Open) -> Option<()> {
        let has_older_epoch = (0..producer.epoch).contains(&open.producer_epoch);
        let partition =
            open.inherited_at.and_then(|(id, _)| self.markers.replicas.partition(id.topic_id, id.partition));
        let may_have_ended =
            partition.is_some_and(|one| is_inherited(&one, producer.id) && self.markers.can_logs_diverge());
        if !has_older_epoch && !may_have_ended {
            return Some(());
        }

        // A deposed leader may only have missed the marker.
        let fences = has_older_epoch && !self.markers.brokers.cluster.lease().is_in_doubt();
        match self.ask_about(id, open, fences).await {
            Ok(Verdict::Pending) | Err(NoAnswer::OlderVersion) if !has_older_epoch => Some(()),
            Ok(verdict) if self.is_still_open(open) => {
                self.end_open(open, self.with_earlier_doubt(open, verdict).commits()?).await.ok()
            }
            Ok(_) | Err(_) => None,
        }
    }

    /// Asks the coordinator of this transactional id.
    async fn ask_about(&self, id: &str, open: &Open, fences: bool) -> Result<Verdict, NoAnswer> {
        let image = self.markers.brokers.cluster.image();
        let index = self.partition_for(id);
        let state =
            image.topic(TRANSACTION_STATE_TOPIC).and_then(|topic| topic.partition(index)).ok_or(NoAnswer::Failed)?;

        let question = Question { shards: vec![(index, state.leader_epoch)], open: vec![open.clone()], fences };
        self.ask(state.leader, question).await?.first().copied().ok_or(NoAnswer::Failed)
    }

    async fn end_open(&self, open: &Open, committed: bool) -> Result<(), MarkerError> {
        let Open { partition, first_offset, producer_id, coordinator_epoch, .. } = *open;
        // With the next epoch and the rules of version 2, the log refuses the marker if a newer transaction is open.
        let producer_epoch = open.producer_epoch.saturating_add(1);
        let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch, committed };
        let end = TransactionEnd { marker, version_2: true, repeated_by: None, is_manual: false };

        let written = timeout(MARKER_TIMEOUT, self.markers.write_here(&open.topic, partition, end)).await;
        written.map_err(|_| MarkerError::Coordinator(ResponseError::RequestTimedOut))??;
        warn!(topic = %open.topic, partition, first_offset, producer_id, committed, "ended a hanging transaction, which no coordinator had open");
        if committed && open.may_lack_marker {
            warn!(topic = %open.topic, partition, first_offset, producer_id, "a part of this committed transaction may be missing, because the partition has lost its newest records");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::{Begun, EPOCH_PER_TRANSACTION, End};
    use super::super::tests::World;
    use super::*;

    /// The verdicts on what producer 7 has open in the partitions 0 and 1.
    async fn verdicts(world: &World) -> Vec<Verdict> {
        let open = |partition| Open {
            topic: "orders".into(),
            partition,
            leader_epoch: 0,
            first_offset: 0,
            producer_id: 7,
            producer_epoch: 0,
            coordinator_epoch: 0,
            may_lack_marker: false,
            inherited_at: None,
        };
        let question = Question { shards: Vec::new(), open: vec![open(0), open(1)], fences: true };
        let asked =
            world.runtime.decide(0, move |shard, effects| Ok::<_, ResponseError>(question.put_to(shard, effects)));
        asked.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_ongoing_transaction_of_a_retired_producer_is_aborted() {
        let mut world = World::new().await;
        let begun = world.runtime.decide(0, |shard, effects| {
            let producer = shard.begin(&"shop".into(), None, 60_000, Some(7), effects)?;
            shard.add(&"shop".into(), producer, &[("orders".into(), [1].into())].into(), 0, effects)
        });
        begun.await.unwrap();
        assert_eq!(verdicts(&world).await, [Verdict::InDoubt, Verdict::Aborted]);

        let ending = world.endings.recv().await.unwrap();
        let successor = world.runtime.decide(0, move |shard, effects| {
            shard.completed(&ending.id, ending.number, Arc::default(), effects);
            shard.begin(&ending.id, None, 60_000, Some(8), effects)
        });
        assert_eq!(successor.await.unwrap().id, 8);
        assert_eq!(verdicts(&world).await, [Verdict::InDoubt, Verdict::Aborted]);

        world.load_again().await;
        assert_eq!(verdicts(&world).await[0], Verdict::InDoubt, "another shard's repair must not abort it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_producer_id_that_has_used_up_its_epochs_is_not_unknown() {
        let mut world = World::new().await;
        let mut producer = Producer { id: 7, epoch: 0 };
        let begun =
            world.runtime.decide(0, |shard, effects| shard.begin(&"shop".into(), None, 60_000, Some(7), effects));
        begun.await.unwrap();

        while producer.id == 7 {
            let end = End { producer, commit: false, version: EPOCH_PER_TRANSACTION };
            let ended =
                world.runtime.decide(0, move |shard, effects| shard.end(&"shop".into(), &end, Some(8), effects));
            producer = ended.await.unwrap();
            let ending = world.endings.recv().await.unwrap();
            let completed = world.runtime.decide(0, move |shard, effects| {
                shard.completed(&ending.id, ending.number, Arc::default(), effects);
                Ok::<_, ResponseError>(())
            });
            completed.await.unwrap();
        }
        assert_eq!(verdicts(&world).await, [Verdict::InDoubt; 2], "another shard's repair must not abort it");
    }

    #[test]
    fn only_a_transaction_that_its_coordinator_will_not_end_hangs() {
        let Ok(Begun::Ready(new)) = Transaction::begin(None, None, 1000, Some(7), 0) else { panic!("not begun") };
        let open = Open {
            topic: "orders".into(),
            partition: 0,
            leader_epoch: 0,
            first_offset: 0,
            producer_id: 7,
            producer_epoch: 5,
            coordinator_epoch: 0,
            may_lack_marker: false,
            inherited_at: None,
        };

        for (phase, epoch, partition, version, expected) in [
            (Phase::Ongoing, 5, 0, 0, Verdict::Pending),
            (Phase::Ongoing, 5, 1, 0, Verdict::Unknown),
            (Phase::Ongoing, 6, 0, 0, Verdict::Unknown),
            (Phase::Prepared(true), 6, 0, 2, Verdict::Pending),
            (Phase::Complete(true), 5, 0, 2, Verdict::Unknown),
            (Phase::Complete(true), 6, 0, 0, Verdict::Unknown),
            (Phase::Complete(false), 6, 0, 2, Verdict::Unknown),
            (Phase::Empty, 5, 0, 0, Verdict::Unknown),
        ] {
            let partitions = [("orders".into(), [partition].into())].into();
            let known = Transaction { phase, producer: Producer { id: 7, epoch }, partitions, version, ..new.clone() };
            assert_eq!(open.verdict(&known), expected, "{known:?}");
        }
    }
}
