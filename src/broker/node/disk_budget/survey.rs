//! Finds out how far the consumer groups and share groups of the whole cluster have read.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::api::Broker;
use crate::client::ClientError;
use crate::client::offsets::NEWEST_BY_NAME;
use crate::group::kinds::GroupKind;
use crate::peers::brokers::Brokers;
use crate::protocol::messages::{AVAILABLE_GROUPS_TAG, DescribeShareGroupOffsetsRequest, OffsetsOfGroupRequest};
use crate::replica::Partition;
use crate::types::topic_name::GROUP_METADATA_TOPIC;
use crate::types::{BrokerId, LeaderEpoch};

/// How long a group without members is active after its last commit. Other brokers do not tell that time, so their groups are active until their offsets expire.
/// Share groups have no such time, so they are always active.
const ACTIVE_MS: i64 = 24 * 3600 * 1000;
/// The default of `message.timestamp.after.max.ms`.
const CLOCK_SKEW_MS: i64 = 3600 * 1000;
/// How long an answer counts before the next question. This broker's own coordinators are asked more often.
const OWN_COUNTS_FOR: Duration = Duration::from_secs(2);
const OTHERS_COUNT_FOR: Duration = Duration::from_secs(10);
/// After a start, groups must load first. If one does not answer for this time, records are deleted without asking it.
const PATIENCE: Duration = Duration::from_secs(30);
/// A share coordinator answers only after its last write, which can wait for replicas without a limit.
const SHARE_GROUP_WITHIN: Duration = Duration::from_secs(5);
/// The number of groups in one request to another broker.
const GROUPS_PER_REQUEST: usize = 100;

/// An active group's committed offset for a partition.
#[derive(Clone)]
pub struct Read {
    pub group: Arc<str>,
    pub offset: i64,
}

/// The committed offsets of active groups, by topic and partition.
#[derive(Clone, Default)]
pub struct Reads(HashMap<(Arc<str>, i32), Vec<Read>>);

impl Reads {
    fn add(&mut self, group: &Arc<str>, topic: &Arc<str>, partition: i32, offset: i64) {
        // Clients can commit any offset.
        let read = Read { group: Arc::clone(group), offset: offset.max(0) };
        self.0.entry((Arc::clone(topic), partition)).or_default().push(read);
    }

    /// Takes the offsets that only the other answer has.
    fn add_missing(&mut self, other: &Self) {
        for (partition, reads) in &other.0 {
            let known = self.0.entry(partition.clone()).or_default();
            let groups: HashSet<Arc<str>> = known.iter().map(|read| Arc::clone(&read.group)).collect();
            known.extend(reads.iter().filter(|read| !groups.contains(&read.group)).cloned());
        }
    }

    pub fn of_partition(&self, partition: &Partition) -> &[Read] {
        self.0.get(&(Arc::clone(partition.topic()), partition.id().partition)).map_or(&[], Vec::as_slice)
    }

    /// The offset up to which every active group has read.
    pub fn read_by_all(&self, partition: &Partition) -> i64 {
        self.of_partition(partition).iter().map(|read| read.offset).min().unwrap_or(i64::MAX)
    }
}

/// For each partition of `__consumer_offsets`. `None` if it is offline.
type GroupLeaders = Vec<Option<(BrokerId, LeaderEpoch)>>;

/// The last answer of another broker.
struct Answer {
    at: Instant,
    /// If not, earlier answers stand in for the offsets that it lacks.
    is_complete: bool,
    leaders: GroupLeaders,
    reads: Reads,
}

pub struct Survey {
    /// This broker, and the way to the others.
    coordinators: Option<(Arc<Broker>, Brokers)>,
    pub reads: Reads,
    /// The last known positions of this broker's groups. They count if nobody answers for a group.
    own: Reads,
    others: BTreeMap<BrokerId, Answer>,
    asked_at: Option<Instant>,
    rests_until: Option<Instant>,
    /// When the last survey without missing groups ended, or when the node started.
    complete_at: Instant,
}

impl Survey {
    pub fn new(broker: &Arc<Broker>) -> Self {
        let listener = &broker.config().listeners.inter_broker;
        let brokers = Brokers::new(&broker.quorum_leader, broker.id, listener);
        Self { coordinators: Some((Arc::clone(broker), brokers)), ..Self::without_groups() }
    }

    pub fn without_groups() -> Self {
        Self {
            coordinators: None,
            reads: Reads::default(),
            own: Reads::default(),
            others: BTreeMap::new(),
            asked_at: None,
            rests_until: None,
            complete_at: Instant::now(),
        }
    }

    /// Asks all coordinators, if the last answers are old. Returns whether the reads are known well enough to delete records.
    pub async fn refresh(&mut self) -> bool {
        if self.asked_at.is_some_and(|at| at.elapsed() < OWN_COUNTS_FOR) {
            return true;
        }
        if self.rests_until.is_some_and(|until| Instant::now() < until) {
            return self.asked_at.is_some();
        }
        // The disk had room for a while. Groups may have been reset since, so missing ones get their time again.
        if self.asked_at.take_if(|at| at.elapsed() > 2 * PATIENCE).is_some() {
            self.complete_at = Instant::now();
        }

        let began = Instant::now();
        let leaders = self.group_leaders();
        let (own, is_own_complete) = self.ask_own().await;
        let earlier = std::mem::replace(&mut self.own, own.clone());
        if !is_own_complete {
            self.own.add_missing(&earlier);
        }
        let have_all_answered = self.ask_others(&leaders).await && is_own_complete;
        // A group whose coordinator is offline or has moved meanwhile is in no answer.
        if have_all_answered && !leaders.contains(&None) && leaders == self.group_leaders() {
            self.complete_at = Instant::now();
        } else if self.complete_at.elapsed() < PATIENCE {
            // A round that has waited for a silent broker is too old to delete anything, so the next ones must not wait.
            self.rests_until = Some(Instant::now() + began.elapsed());
            // Older answers are safe, because groups only read on.
            return self.asked_at.is_some();
        } else {
            warn!(
                "some consumer groups do not answer; old records are deleted without knowing whether these groups have read them"
            );
            // The next warning comes after as much time again.
            self.complete_at = Instant::now();
        }
        self.reads = own;
        // A group that has moved can be in two answers. A complete one of its present coordinator counts.
        let mut answers: Vec<&Answer> = self.others.values().collect();
        answers.sort_by_key(|answer| Reverse((answer.leaders == leaders && answer.is_complete, answer.at)));
        answers.into_iter().for_each(|answer| self.reads.add_missing(&answer.reads));
        self.reads.add_missing(&self.own);
        self.asked_at = Some(Instant::now());
        true
    }

    /// The latest timestamp that a record can honestly have.
    pub fn latest_plausible_ms(&self) -> i64 {
        let now_ms = self.coordinators.as_ref().map_or(i64::MAX, |(broker, _)| broker.clock.wall_ms());
        now_ms.saturating_add(CLOCK_SKEW_MS)
    }

    fn group_leaders(&self) -> GroupLeaders {
        let Some((broker, _)) = &self.coordinators else { return Vec::new() };
        let image = broker.cluster.image();
        let partitions = image.topic(GROUP_METADATA_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        partitions.map(|state| image.is_active(state.leader).then_some((state.leader, state.leader_epoch))).collect()
    }

    async fn ask_own(&self) -> (Reads, bool) {
        let Some((broker, _)) = &self.coordinators else { return (Reads::default(), true) };
        let survey = broker.groups.survey().await;
        let now_ms = broker.replicas.clock_jumps().now_for_ms(broker.clock.wall_ms(), ACTIVE_MS);
        let mut reads = Reads::default();
        for group in &survey.groups {
            for (topic, committed) in &group.offsets {
                for one in committed {
                    let is_recent = |at_ms: i64| now_ms.saturating_sub(at_ms) < ACTIVE_MS;
                    if group.members > 0 || one.commit_timestamp_ms.is_some_and(is_recent) {
                        reads.add(&group.group_id, topic, one.partition, one.offset);
                    }
                }
            }
        }

        let mut is_complete = survey.missing_partitions.is_empty();
        for group in survey.groups.iter().filter(|group| group.kind == GroupKind::Share) {
            is_complete &= Self::ask_own_share_group(broker, &group.group_id, &mut reads).await;
        }
        (reads, is_complete)
    }

    /// Returns whether all its positions are known.
    async fn ask_own_share_group(broker: &Broker, group_id: &Arc<str>, reads: &mut Reads) -> bool {
        let described = timeout(SHARE_GROUP_WITHIN, broker.share_groups.describe_offsets(group_id, None)).await;
        let Ok(Ok(described)) = described else { return false };
        let image = broker.cluster.image();
        for (id, progress) in &described {
            if let (Ok(progress), Some(topic)) = (progress, image.topic_name(&id.topic_id))
                && progress.start_offset >= 0
            {
                reads.add(group_id, topic, id.partition, progress.start_offset);
            }
        }
        described.iter().all(|(_, progress)| progress.is_ok())
    }

    /// Returns whether all other coordinators have answered.
    async fn ask_others(&mut self, leaders: &GroupLeaders) -> bool {
        let Some((own, brokers)) = &self.coordinators else { return true };
        let mut others: BTreeSet<BrokerId> = leaders.iter().flatten().map(|(id, _)| *id).collect();
        others.remove(&own.id);
        // The last answer of a broker that is gone stands in for the groups that have no coordinator now.
        if !leaders.contains(&None) {
            self.others.retain(|id, _| others.contains(id));
        }

        let mut have_all_answered = true;
        for other in others {
            let last = self.others.get(&other);
            let is_fresh = |last: &Answer| last.leaders == *leaders && last.at.elapsed() < OTHERS_COUNT_FOR;
            if last.is_some_and(|last| last.is_complete && is_fresh(last)) {
                continue;
            }

            let mut reads = Reads::default();
            let answered = Self::ask_other(brokers, other, &mut reads).await;
            let is_complete = matches!(answered, Ok(true));
            if !is_complete {
                debug!(broker = other, ?answered, "a broker has not told of all its consumer groups");
                have_all_answered = false;
                if reads.0.is_empty() {
                    continue;
                }
                last.into_iter().for_each(|last| reads.add_missing(&last.reads));
            }
            self.others.insert(other, Answer { at: Instant::now(), is_complete, leaders: leaders.clone(), reads });
        }
        have_all_answered
    }

    /// Returns false if the broker cannot tell of all its groups.
    async fn ask_other(brokers: &Brokers, broker: BrokerId, reads: &mut Reads) -> Result<bool, ClientError> {
        let request = ListGroupsRequest::default().with_unknown_tagged_field(AVAILABLE_GROUPS_TAG, Bytes::new());
        let listed = brokers.send(broker, &request).await?;
        let connection = brokers.connection(broker).await?;
        let version = connection.version_of::<OffsetFetchRequest>(NEWEST_BY_NAME)?;
        let mut is_complete = listed.error_code == 0;
        for groups in listed.groups.chunks(GROUPS_PER_REQUEST) {
            let asked = groups.iter().map(|group| {
                OffsetFetchRequestGroup::default().with_group_id(group.group_id.clone()).with_topics(None)
            });
            let request = OffsetFetchRequest::default().with_groups(asked.collect());
            for group in connection.send(&request, version).await?.groups {
                is_complete &= is_answer(group.error_code);
                let group_id: Arc<str> = Arc::from(group.group_id.as_str());
                for topic in group.topics {
                    let name: Arc<str> = Arc::from(topic.name.as_str());
                    for one in topic.partitions.iter().filter(|one| one.committed_offset >= 0) {
                        reads.add(&group_id, &name, one.partition_index, one.committed_offset);
                    }
                }
            }
        }

        for group in listed.groups.iter().filter(|group| group.group_type.as_str() == GroupKind::Share.name()) {
            is_complete &= Self::ask_other_share_group(brokers, broker, &group.group_id.as_str().into(), reads).await?;
        }
        Ok(is_complete)
    }

    async fn ask_other_share_group(
        brokers: &Brokers,
        broker: BrokerId,
        group_id: &Arc<str>,
        reads: &mut Reads,
    ) -> Result<bool, ClientError> {
        let groups = vec![OffsetsOfGroupRequest { group_id: group_id.to_string(), topics: None }];
        let answer = brokers.send(broker, &DescribeShareGroupOffsetsRequest { groups }).await?;

        for topic in answer.groups.iter().flat_map(|group| &group.topics) {
            let name = Arc::from(topic.topic_name.as_str());
            for one in topic.partitions.iter().filter(|one| one.error_code == 0 && one.start_offset >= 0) {
                reads.add(group_id, &name, one.partition_index, one.start_offset);
            }
        }

        let mut partitions = answer.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
        Ok(answer.groups.iter().all(|group| is_answer(group.error_code))
            && partitions.all(|one| is_answer(one.error_code)))
    }
}

/// A group or a topic that was deleted meanwhile needs no records.
fn is_answer(error_code: i16) -> bool {
    use ResponseError::{GroupIdNotFound, UnknownTopicId, UnknownTopicOrPartition};
    matches!(
        ResponseError::try_from_code(error_code),
        None | Some(GroupIdNotFound | UnknownTopicId | UnknownTopicOrPartition)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_answer_stands_in_only_for_missing_groups() {
        let topic = Arc::from("topic");
        let answer = |offsets: &[(&str, i64)]| {
            let mut reads = Reads::default();
            offsets.iter().for_each(|(group, offset)| reads.add(&Arc::from(*group), &topic, 0, *offset));
            reads
        };

        let mut reads = answer(&[("moved", 9)]);
        reads.add_missing(&answer(&[("moved", 1), ("offline", 2)]));
        let offsets: Vec<_> = reads.0[&(topic, 0)].iter().map(|read| (&*read.group, read.offset)).collect();
        assert_eq!(offsets, [("moved", 9), ("offline", 2)]);
    }
}
