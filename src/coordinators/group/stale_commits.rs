//! Ignores or lowers a commit of records that its partition has lost.
//!
//! A correction (`lost_tails.rs`) or a fence does not reach the offsets that an application keeps for a later commit.
//! Kafka Connect's sinks and kafka-go commit them as new members, and the next consumer would skip new records. Without
//! a true leader epoch, such a commit shows only by being beyond the log's end.
//!
//! The client gets no error for it. It would repeat the commit until the log has grown that far, and some clients read none
//! of their partitions meanwhile. It must try again only if the leader does not answer, and no later commit would make up
//! for a wrong guess.

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use super::GroupCoordinator;
use super::ended_transactions::Moment;
use super::lost_tails::PartitionLeaders;
use super::offsets::OffsetKey;
use super::requests::{CommitRequest, TopicResults};
use super::shard::GroupShard;
use super::shard::lost_tails::partition_id;
use super::shard::stale_commits::{ComparedCommits, DoubtfulCommit, first_loss_after};
use crate::cluster::MetadataImage;
use crate::coordinator::records::Producer;
use crate::coordinator::runtime::Effects;
use crate::types::LeaderEpoch;
use crate::types::log_limit::LogLimit;

/// The commit of the client's other partitions waits that long too.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// An offset for each topic and partition.
pub(super) type PartitionOffsets = HashMap<(Arc<str>, i32), i64>;

enum FirstTry {
    Done(Vec<TopicResults>),
    NeedsEnds(Vec<DoubtfulCommit>),
}

/// The arguments of [`GroupShard::commit_transactional_offsets`].
#[derive(Clone, Copy)]
pub(super) struct Transaction {
    pub producer: Producer,
    pub verified_at: Option<Moment>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Committer {
    Member,
    Outsider,
    Transaction,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Counts,
    Ignored,
    Replaced(i64),
    /// The client gets `CoordinatorLoadInProgress`, and tries again.
    Postponed,
}

/// For a commit whose leader has told the `end`. `resumed_at` is the offset of the first record after the loss.
fn outcome_by_end(commit: &DoubtfulCommit, committer: Committer, end: i64, resumed_at: Option<i64>) -> Outcome {
    // The group was beyond the end before, and not because of a loss. Some programs store other positions there.
    let is_beyond_on_purpose =
        commit.safe_offset.is_some_and(|stored| stored > end) && !commit.is_true_epoch && commit.missed_loss.is_none();
    if commit.offset <= end || is_beyond_on_purpose {
        return Outcome::Counts;
    }

    let up_to_loss = resumed_at.map_or(Outcome::Postponed, |offset| Outcome::Replaced(offset.min(end)));
    match (commit.safe_offset, committer) {
        // Without any offset, the next consumer would follow `auto.offset.reset`, and could skip more.
        (None, _) => up_to_loss,
        // The transaction has processed the records before the loss, so they must not come again.
        (Some(_), Committer::Transaction) if commit.missed_loss.is_some() => up_to_loss,
        (Some(safe_offset), Committer::Transaction) => Outcome::Replaced(safe_offset),
        (Some(_), Committer::Member | Committer::Outsider) => Outcome::Ignored,
    }
}

fn outcome_without_leader(commit: &DoubtfulCommit, committer: Committer) -> Outcome {
    match committer {
        Committer::Member if commit.safe_offset.is_some() => Outcome::Ignored,
        // A member that stops without any offset leaves the next one to `auto.offset.reset`.
        Committer::Member => Outcome::Counts,
        // The next consumer gets that epoch, and can check it.
        Committer::Outsider | Committer::Transaction if commit.is_true_epoch => Outcome::Counts,
        // One guess would skip records, and the other would process them twice. An abort does neither.
        Committer::Transaction => Outcome::Postponed,
        // No later commit makes up for a reset. The leader will answer or be replaced soon.
        Committer::Outsider if commit.has_leader => Outcome::Postponed,
        // The partition may stay offline, and some clients try for ever.
        Committer::Outsider => Outcome::Counts,
    }
}

/// The last leader epoch before the first loss that this commit may not know of.
fn epoch_before_loss(image: &MetadataImage, commit: &DoubtfulCommit) -> Option<LeaderEpoch> {
    Some(first_loss_after(image, &partition_id(image, &commit.key)?, commit.leader_epoch)? - 1)
}

impl PartitionLeaders {
    /// The highest offsets that these commits can have: the log's end, or that of the epochs before the loss.
    /// Leaves out the partitions that have no leader, or whose leader does not answer in time.
    async fn ends(&self, doubtful: &[DoubtfulCommit]) -> PartitionOffsets {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut ends = PartitionOffsets::new();
        // While a leadership moves, one of the two brokers has old metadata for a moment.
        while self.add_ends(doubtful, deadline, &mut ends).await && Instant::now() + RETRY_PAUSE < deadline {
            sleep(RETRY_PAUSE).await;
        }
        ends
    }

    /// Returns whether a leader has left an end unknown. Unlike ListOffsets, this request needs no right on the topics.
    async fn add_ends(&self, doubtful: &[DoubtfulCommit], deadline: Instant, ends: &mut PartitionOffsets) -> bool {
        let image = &self.brokers.cluster.image();
        let mut questions = BTreeMap::<_, BTreeMap<i32, OffsetForLeaderPartition>>::new();
        for commit @ DoubtfulCommit { key, .. } in doubtful {
            if ends.contains_key(&(Arc::clone(&key.topic), key.partition)) {
                continue;
            }
            let state = image.topic(&key.topic).and_then(|topic| topic.partition(key.partition));
            let Some(state) = state.filter(|state| state.has_leader()) else { continue };
            let last_epoch = match commit.is_true_epoch {
                true => epoch_before_loss(image, commit).unwrap_or(commit.leader_epoch),
                false => state.leader_epoch,
            };
            let question = OffsetForLeaderPartition::default()
                .with_partition(key.partition)
                .with_current_leader_epoch(state.leader_epoch)
                .with_leader_epoch(last_epoch);
            questions.entry((state.leader, Arc::clone(&key.topic))).or_default().insert(key.partition, question);
        }

        let asked = questions.iter().map(|((leader, topic), questions)| {
            timeout_at(deadline, self.epoch_ends(image, *leader, topic, questions.values().cloned().collect()))
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await;

        let wanted = ends.len() + questions.values().map(BTreeMap::len).sum::<usize>();
        for (((_, topic), questions), answer) in questions.iter().zip(answers) {
            let Ok(Ok(answered)) = answer else { continue };
            for (partition, end) in questions.keys().zip(answered) {
                ends.extend(end.ok().flatten().map(|end| ((Arc::clone(topic), *partition), end)));
            }
        }
        ends.len() < wanted
    }

    /// Where the logs went on after their loss, for commits beyond the end whose group does not know that yet.
    async fn resumed_at(&self, doubtful: &[DoubtfulCommit], ends: &PartitionOffsets) -> PartitionOffsets {
        let mut offsets = PartitionOffsets::new();
        for commit in doubtful.iter().filter(|commit| commit.safe_offset.is_none() || commit.missed_loss.is_some()) {
            let partition = (Arc::clone(&commit.key.topic), commit.key.partition);
            let Some(&end) = ends.get(&partition).filter(|end| commit.offset > **end) else { continue };

            // One deadline for all would postpone a transaction of many partitions for ever.
            let Ok(Some(offset)) = timeout(LEADER_TIMEOUT, self.first_offset_after_loss(commit, end)).await else {
                break;
            };
            offsets.insert(partition, offset);
        }
        offsets
    }

    /// `None` if the leader does not answer. `end` if it knows no epoch from before a loss.
    async fn first_offset_after_loss(&self, commit: &DoubtfulCommit, end: i64) -> Option<i64> {
        let image = self.brokers.cluster.image();
        let id = partition_id(&image, &commit.key)?;
        let state = image.partition(&id).filter(|state| state.has_leader())?;
        // After a power failure, the metadata of a single node show only a new leader epoch.
        let before_missed_loss = commit.missed_loss.map(|lost_in| lost_in - 1);
        let last_epoch =
            before_missed_loss.or_else(|| epoch_before_loss(&image, commit)).unwrap_or(state.leader_epoch - 1);
        let question = OffsetForLeaderPartition::default()
            .with_partition(id.partition)
            .with_current_leader_epoch(state.leader_epoch)
            .with_leader_epoch(last_epoch);

        let mut ends = self.epoch_ends(&image, state.leader, &commit.key.topic, vec![question]).await.ok()?;
        Some(ends.pop()?.ok()?.unwrap_or(end))
    }
}

impl GroupCoordinator {
    pub(super) async fn commit_unless_stale(
        &self,
        request: Arc<CommitRequest>,
        transaction: Option<Transaction>,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        let Some(leaders) = &self.leaders else {
            return self.commit_as_is(request, transaction, ComparedCommits::new()).await;
        };

        let asked = Arc::clone(&request);
        let commit = move |shard: &mut GroupShard, effects: &mut Effects<GroupShard>| {
            let doubtful = shard.doubtful_commits(&asked, transaction.is_some());
            match doubtful.is_empty() {
                true => commit(shard, &asked, transaction, &ComparedCommits::new(), effects).map(FirstTry::Done),
                false => Ok(FirstTry::NeedsEnds(doubtful)),
            }
        };
        match self.write(&request.group_id, commit).await? {
            FirstTry::Done(results) => Ok(results),
            FirstTry::NeedsEnds(doubtful) => {
                let ends = Box::pin(leaders.ends(&doubtful)).await;
                let resumed_at = Box::pin(leaders.resumed_at(&doubtful, &ends)).await;
                let request = Arc::unwrap_or_clone(request);
                Box::pin(self.commit_within(request, transaction, doubtful, &ends, &resumed_at)).await
            }
        }
    }

    async fn commit_as_is(
        &self,
        request: Arc<CommitRequest>,
        transaction: Option<Transaction>,
        compared: ComparedCommits,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        let group = Arc::clone(&request.group_id);
        self.write(&group, move |shard, effects| commit(shard, &request, transaction, &compared, effects)).await
    }

    /// Commits the request, except for the `doubtful` offsets that may be beyond their `ends`.
    pub(super) async fn commit_within(
        &self,
        mut request: CommitRequest,
        transaction: Option<Transaction>,
        doubtful: Vec<DoubtfulCommit>,
        ends: &PartitionOffsets,
        resumed_at: &PartitionOffsets,
    ) -> Result<Vec<TopicResults>, ResponseError> {
        let committer = match transaction {
            Some(_) => Committer::Transaction,
            None if request.generation >= 0 => Committer::Member,
            None => Committer::Outsider,
        };

        let mut compared = ComparedCommits::new();
        let mut notes = Vec::new();
        for commit in doubtful.into_iter().rev() {
            let partition = (Arc::clone(&commit.key.topic), commit.key.partition);
            let end = ends.get(&partition).copied();
            let outcome = match end {
                Some(end) => outcome_by_end(&commit, committer, end, resumed_at.get(&partition).copied()),
                None => outcome_without_leader(&commit, committer),
            };
            if let Some(last_loss) = commit.last_loss.filter(|_| end.is_some()) {
                compared.insert(commit.key.clone(), last_loss);
            }

            let partitions = &mut request.topics[commit.topic_place].partitions;
            match outcome {
                Outcome::Counts => {}
                Outcome::Replaced(offset) => {
                    partitions[commit.place].offset = offset;
                    partitions[commit.place].leader_epoch = -1;
                }
                Outcome::Ignored | Outcome::Postponed => drop(partitions.remove(commit.place)),
            }
            notes.push((commit, end, outcome));
        }

        // A transaction waits as a whole, because old producers need another error for that (`txn_offset_commit.rs`).
        let is_postponed = |(_, _, outcome): &&(_, _, Outcome)| *outcome == Outcome::Postponed;
        if let Some((commit, end, outcome)) = notes.iter().find(is_postponed).filter(|_| transaction.is_some()) {
            // A producer or a member that is fenced must hear that instead.
            request.topics.clear();
            self.commit_as_is(Arc::new(request), transaction, compared).await?;
            log(commit, *end, *outcome);
            return Err(ResponseError::CoordinatorLoadInProgress);
        }

        let mut results = self.commit_as_is(Arc::new(request), transaction, compared).await?;
        for (commit, end, outcome) in notes.into_iter().rev() {
            log(&commit, end, outcome);
            let error = match outcome {
                Outcome::Counts | Outcome::Replaced(_) => continue,
                Outcome::Ignored => None,
                Outcome::Postponed => Some(ResponseError::CoordinatorLoadInProgress),
            };
            results[commit.topic_place].partitions.insert(commit.place, (commit.key.partition, error));
        }
        Ok(results)
    }
}

fn commit(
    shard: &mut GroupShard,
    request: &CommitRequest,
    transaction: Option<Transaction>,
    compared: &ComparedCommits,
    effects: &mut Effects<GroupShard>,
) -> Result<Vec<TopicResults>, ResponseError> {
    match transaction {
        Some(Transaction { producer, verified_at }) => {
            shard.commit_transactional_offsets(producer, verified_at, request, compared, effects)
        }
        None => shard.commit_offsets(request, compared, effects),
    }
}

fn log(commit: &DoubtfulCommit, end: Option<i64>, outcome: Outcome) {
    let DoubtfulCommit { key: OffsetKey { group, topic, partition }, offset, .. } = commit;
    match (outcome, end) {
        (Outcome::Counts, _) => {}
        (Outcome::Postponed, _) => {
            static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
            if let Some(suppressed) = LOG_LIMIT.pass(&commit.key) {
                warn!(%group, %topic, partition, offset, suppressed, "a commit may be of records that the partition has lost, and its leader does not answer. The client must try again until it does");
            }
        }
        (Outcome::Replaced(instead), _) => {
            warn!(%group, %topic, partition, offset, instead, "a client commits records that the partition has lost. The group gets a lower offset, so that it skips no new ones");
        }
        (Outcome::Ignored, Some(end)) => {
            warn!(%group, %topic, partition, offset, end, "a client commits records that the partition has lost. The group keeps its offset, so that it skips no new ones. To set an offset beyond the end on purpose, delete the old one first");
        }
        (Outcome::Ignored, None) => {
            warn!(%group, %topic, partition, offset, "a member may commit records that the partition has lost, and the leader does not answer. The group keeps its offset until a later commit");
        }
    }
}
