//! Looks at all groups of this broker every few seconds, so that `/lag`, `/why` and `/metrics` can tell how their lag
//! changes. A look asks each coordinator once, and each other broker once. Then it reads a few batches, to
//! see which offsets have no record for consumers.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::gaps::Gaps;
use super::scan;
use super::speed::{Ends, Speed, Trend};
use crate::api::Broker;
use crate::client::ClientError;
use crate::client::offsets::{self, EARLIEST, LATEST, list_once};
use crate::cluster::{ConfigResource, MetadataImage};
use crate::group::kinds::GroupKind;
use crate::group::survey::{CommittedAt, SurveyedGroup};
use crate::peers::brokers::Brokers;
use crate::replica::Partition;
use crate::types::{BrokerId, TopicIdPartition};

/// The shortest pause between two looks.
const INTERVAL: Duration = Duration::from_secs(5);

/// The pause is at least this many times as long as the look, which takes long with millions of committed offsets.
const PAUSE_PER_LOOK: u32 = 100;

/// The number of different offsets of a partition that are looked up in its index.
const MOST_LOOKED_UP: usize = 8;

/// Clients commit every few seconds, so a partition is stuck if its offset stays for so long before unread records.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// A share coordinator that lacks replicas does not answer. The other groups must not wait for it.
const SHARE_GROUP_WITHIN: Duration = Duration::from_secs(10);

/// The part of a log that consumers can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    pub start_offset: i64,
    pub end_offset: i64,
}

impl Reach {
    pub fn of(partition: &Partition) -> Self {
        Self { start_offset: partition.start_offset(), end_offset: partition.high_watermark() }
    }

    /// Where a group reads on.
    pub fn position(&self, committed: &CommittedAt) -> i64 {
        self.done(&CommittedAt { finished: 0, ..*committed })
    }

    /// As [`CommittedAt::done`].
    pub fn done(&self, committed: &CommittedAt) -> i64 {
        committed.done(self.start_offset, self.end_offset)
    }
}

/// How far a group is behind, as it was at the last look.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Behind {
    pub records: i64,
    /// How long ago the oldest unread record was written, at least.
    pub oldest: Option<Duration>,
    pub speed: Speed,
    pub trend: Trend,
}

#[derive(Clone, Debug)]
struct Watched {
    at: Instant,
    /// The offsets of the last look, and the ends of their partitions.
    seen: HashMap<TopicIdPartition, (i64, i64)>,
    speed: Speed,
    by_topic: HashMap<Arc<str>, Speed>,
    /// Since when each partition with unread records has its offset.
    waiting_since: HashMap<(Arc<str>, i32), Instant>,
    behind: Behind,
}

impl Watched {
    fn stuck_partitions(&self) -> Vec<(Arc<str>, i32)> {
        let stuck = self.waiting_since.iter().filter(|(_, since)| self.at.duration_since(**since) >= STUCK_AFTER);
        let mut stuck: Vec<_> = stuck.map(|(partition, _)| partition.clone()).collect();
        stuck.sort_unstable();

        let others_go_on = stuck.len() < self.seen.len() && self.behind.trend != Trend::StandingStill;
        if others_go_on { stuck } else { Vec::new() }
    }
}

type Offsets = Vec<(Arc<str>, Vec<CommittedAt>)>;

/// Where a share group is.
#[derive(Clone, Debug, Default)]
pub struct ShareOffsets {
    pub offsets: Offsets,
    /// Whether a coordinator has not answered.
    pub is_partial: bool,
}

#[derive(Debug, Default)]
struct Known {
    ends: HashMap<TopicIdPartition, Ends>,
    reaches: HashMap<TopicIdPartition, Reach>,
    gaps: HashMap<TopicIdPartition, Gaps>,
    groups: HashMap<Arc<str>, Watched>,
    /// Where share groups are. Their coordinators may be on other brokers.
    shared: HashMap<Arc<str>, ShareOffsets>,
    /// Positions of groups whose time only the bucket knows.
    undated: BTreeSet<(TopicIdPartition, i64)>,
}

impl Known {
    /// As [`Gaps::unread`].
    fn unread(&self, id: &TopicIdPartition, reach: Reach, committed: &CommittedAt) -> (i64, i64) {
        self.gaps.get(id).unwrap_or(&Gaps::default()).unread(reach, committed)
    }
}

#[derive(Debug, Default)]
pub struct Lags(Mutex<Known>);

impl Lags {
    /// `None` if the group has no offsets, or was not looked at yet.
    pub fn behind(&self, group: &str) -> Option<Behind> {
        self.0.lock().groups.get(group).map(|watched| watched.behind)
    }

    /// The topics and partitions in which a group stands still, while it goes on in others.
    pub fn stuck_partitions(&self, group: &str) -> Vec<(Arc<str>, i32)> {
        self.0.lock().groups.get(group).map(Watched::stuck_partitions).unwrap_or_default()
    }

    /// The unread records of each group that has some.
    pub fn all(&self) -> Vec<(Arc<str>, i64)> {
        let known = self.0.lock();
        let behind = known.groups.iter().filter(|(_, watched)| watched.behind.records > 0);
        behind.map(|(group, watched)| (Arc::clone(group), watched.behind.records)).collect()
    }

    pub fn read_per_second(&self, group: &str, topic: &str) -> Option<f64> {
        Some(self.0.lock().groups.get(group)?.by_topic.get(topic)?.read)
    }

    /// Asks for the offsets of a share group before the next look.
    pub(super) async fn renew_shared(&self, broker: &Broker, group: &str) {
        let shared = share_offsets(broker, group).await;
        self.0.lock().shared.insert(group.into(), shared);
    }

    /// The log of a partition that another broker leads.
    pub fn reach(&self, id: &TopicIdPartition) -> Option<Reach> {
        self.0.lock().reaches.get(id).copied()
    }

    /// The number of records of a partition that a group can still get.
    pub fn unread(&self, id: &TopicIdPartition, reach: Reach, committed: &CommittedAt) -> i64 {
        self.0.lock().unread(id, reach, committed).0
    }

    /// The offsets of a share group.
    pub fn shared(&self, group: &str) -> ShareOffsets {
        self.0.lock().shared.get(group).cloned().unwrap_or_default()
    }
}

/// Looks until it is dropped.
pub async fn watch(broker: Arc<Broker>, lags: Arc<Lags>) {
    let brokers = Brokers::new(&broker.quorum_leader, broker.id, &broker.config().listeners.inter_broker);
    loop {
        let began = Instant::now();
        let reading = look(&broker, &brokers, &lags).await;
        let pause = INTERVAL.max(began.elapsed().saturating_sub(reading) * PAUSE_PER_LOOK);
        let _ = tokio::join!(sleep(pause), timeout(pause, date_evicted(&broker, &lags)));
    }
}

/// Asks the bucket once for the time of each position. It runs between two looks, so that none waits for it.
async fn date_evicted(broker: &Broker, lags: &Lags) {
    let next = || lags.0.lock().undated.pop_first();
    let began = Instant::now();
    // The last request needs time to end.
    while began.elapsed() < INTERVAL / 2
        && let Some((id, offset)) = next()
    {
        let Some(partition) = broker.replicas.partition(id.topic_id, id.partition) else { continue };
        let blocks = partition.blocks_back_from(offset).await.unwrap_or_default();
        if let Some(block) = blocks.first().filter(|block| block.max_timestamp_ms >= 0)
            && let Some(at) = instant_of(broker, block.max_timestamp_ms)
            && let Some(ends) = lags.0.lock().ends.get_mut(&id)
        {
            ends.add_earlier(at, block.end_offset);
        }
    }
}

fn instant_of(broker: &Broker, timestamp_ms: i64) -> Option<Instant> {
    let age_ms = broker.clock.wall_ms().saturating_sub(timestamp_ms);
    Instant::now().checked_sub(Duration::from_millis(u64::try_from(age_ms).unwrap_or(0)))
}

/// Returns how long it has read batches. That has a limit of its own.
async fn look(broker: &Broker, brokers: &Brokers, lags: &Lags) -> Duration {
    let mut groups = broker.groups.survey().await.groups;
    let mut shared: HashMap<Arc<str>, ShareOffsets> = HashMap::new();
    for group in groups.iter_mut().filter(|group| group.kind == GroupKind::Share) {
        let found = share_offsets(broker, &group.group_id).await;
        group.offsets.clone_from(&found.offsets);
        shared.insert(Arc::clone(&group.group_id), found);
    }
    let image = broker.cluster.image();
    let topic_ids: HashMap<Arc<str>, Uuid> = groups
        .iter()
        .flat_map(|group| &group.offsets)
        .filter_map(|(topic, _)| Some((Arc::clone(topic), image.topic_id(topic)?)))
        .collect();
    let reaches = reaches(broker, brokers, &groups, &topic_ids).await;
    let earlier = earlier_ends(broker, lags, &groups, &topic_ids).await;
    let now = Instant::now();
    let mut gaps = HashMap::new();
    for (id, positions) in positions(&groups, &topic_ids, &reaches) {
        let Some(reach) = reaches.get(&id) else { continue };
        let mut of_partition = lags.0.lock().gaps.get(&id).cloned().unwrap_or_default();
        of_partition.follow(positions, *reach, is_compacted(broker, &image, &id), now);
        gaps.insert(id, of_partition);
    }
    scan::read_on(broker, brokers, &reaches, &mut gaps).await;
    let reading = now.elapsed();
    let mut known = lags.0.lock();
    (known.shared, known.gaps) = (shared, gaps);
    known.undated.retain(|(id, _)| reaches.contains_key(id));
    known.ends.retain(|id, _| reaches.contains_key(id));
    for (id, reach) in &reaches {
        let of_partition =
            known.ends.entry(*id).or_insert_with(|| Ends::new(earlier.get(id).cloned().unwrap_or_default()));
        of_partition.note(now, reach.end_offset);
    }
    known.reaches = reaches;
    let before = std::mem::take(&mut known.groups);
    for group in groups.iter().filter(|group| !group.offsets.is_empty()) {
        let watched = look_at(group, before.get(&group.group_id), &topic_ids, &known, now);
        known.groups.insert(Arc::clone(&group.group_id), watched);
    }
    reading
}

/// For each partition, where the groups are that are not at its end.
fn positions(
    groups: &[SurveyedGroup],
    topic_ids: &HashMap<Arc<str>, Uuid>,
    reaches: &HashMap<TopicIdPartition, Reach>,
) -> HashMap<TopicIdPartition, BTreeSet<i64>> {
    let mut positions: HashMap<TopicIdPartition, BTreeSet<i64>> = HashMap::new();
    for (topic, committed) in groups.iter().flat_map(|group| &group.offsets) {
        let Some(topic_id) = topic_ids.get(topic).copied() else { continue };
        for one in committed {
            let id = TopicIdPartition { topic_id, partition: one.partition };
            if let Some(reach) = reaches.get(&id).filter(|reach| reach.done(one) < reach.end_offset) {
                positions.entry(id).or_default().insert(reach.position(one));
            }
        }
    }
    positions
}

fn is_compacted(broker: &Broker, image: &MetadataImage, id: &TopicIdPartition) -> bool {
    let configs = image.topic_name(&id.topic_id).and_then(|name| image.configs(&ConfigResource::topic(name.clone())));
    let policy = configs.and_then(|configs| configs.get("cleanup.policy"));
    policy.map_or_else(|| broker.config().topic_defaults.cleanup_compact, |policy| policy.contains("compact"))
}

/// Partitions that the group has not begun are left out.
async fn share_offsets(broker: &Broker, group_id: &str) -> ShareOffsets {
    let Ok(Ok(described)) = timeout(SHARE_GROUP_WITHIN, broker.share_groups.describe_offsets(group_id, None)).await
    else {
        return ShareOffsets { offsets: Vec::new(), is_partial: true };
    };
    let image = broker.cluster.image();
    let is_partial =
        described.iter().any(|(id, progress)| progress.is_err() && image.topic_name(&id.topic_id).is_some());

    let mut topics: BTreeMap<Arc<str>, Vec<CommittedAt>> = BTreeMap::new();
    for (id, progress) in described {
        if let Ok(progress) = progress
            && progress.start_offset >= 0
            && let Some(topic) = image.topic_name(&id.topic_id)
        {
            topics.entry(Arc::clone(topic)).or_default().push(CommittedAt {
                partition: id.partition,
                offset: progress.start_offset,
                finished: progress.complete.max(0).into(),
                commit_timestamp_ms: None,
            });
        }
    }
    ShareOffsets { offsets: topics.into_iter().collect(), is_partial }
}

/// The logs of all partitions that groups read. Leaves out those whose leader does not answer.
async fn reaches(
    broker: &Broker,
    brokers: &Brokers,
    groups: &[SurveyedGroup],
    topic_ids: &HashMap<Arc<str>, Uuid>,
) -> HashMap<TopicIdPartition, Reach> {
    let image = broker.cluster.image();
    let (mut reaches, mut asked) = (HashMap::new(), HashSet::new());
    let mut elsewhere: BTreeMap<BrokerId, Vec<offsets::Partition>> = BTreeMap::new();
    for (topic, committed) in groups.iter().flat_map(|group| &group.offsets) {
        let Some(topic_id) = topic_ids.get(topic).copied() else { continue };
        for partition in committed.iter().map(|one| one.partition) {
            let id = TopicIdPartition { topic_id, partition };
            if !asked.insert(id) {
                continue;
            }
            match image.partition(&id).map(|state| state.leader) {
                Some(leader) if leader == broker.id => {
                    let partition = broker.replicas.partition(topic_id, partition);
                    reaches.extend(partition.map(|partition| (id, Reach::of(&partition))));
                }
                Some(leader) if leader >= 0 => {
                    elsewhere.entry(leader).or_default().push((topic.to_string(), partition))
                }
                _ => {}
            }
        }
    }
    for (leader, partitions) in elsewhere {
        let at = |timestamp: i64| partitions.iter().cloned().map(|partition| (partition, timestamp)).collect();
        let answers = async {
            let connection = brokers.connection(leader).await?;
            // The starts first, so that none is after its end.
            let starts = list_once(&connection, &at(EARLIEST), false).await?;
            Ok::<_, ClientError>((starts, list_once(&connection, &at(LATEST), false).await?))
        };
        match answers.await {
            Ok((mut starts, ends)) => reaches.extend(ends.into_iter().filter_map(|(partition, end)| {
                let start_offset = starts.remove(&partition)?.ok()?;
                let id = TopicIdPartition { topic_id: image.topic_id(&partition.0)?, partition: partition.1 };
                Some((id, Reach { start_offset, end_offset: end.ok()? }))
            })),
            Err(error) => tracing::debug!(leader, %error, "the lag of some groups is not known"),
        }
    }
    reaches
}

/// For partitions that are new here: when their log had passed the records that groups read next. The index tells that.
async fn earlier_ends(
    broker: &Broker,
    lags: &Lags,
    groups: &[SurveyedGroup],
    topic_ids: &HashMap<Arc<str>, Uuid>,
) -> HashMap<TopicIdPartition, Vec<(Instant, i64)>> {
    let mut wanted: HashMap<TopicIdPartition, BTreeSet<i64>> = HashMap::new();
    {
        let known = lags.0.lock();
        for (topic, committed) in groups.iter().flat_map(|group| &group.offsets) {
            let Some(topic_id) = topic_ids.get(topic).copied() else { continue };
            let ids = committed.iter().map(|one| (TopicIdPartition { topic_id, partition: one.partition }, one.offset));
            for (id, offset) in ids.filter(|(id, _)| !known.ends.contains_key(id)) {
                wanted.entry(id).or_default().insert(offset);
            }
        }
    }
    let mut earlier = HashMap::new();
    for (id, offsets) in wanted {
        let Some(partition) = broker.replicas.partition(id.topic_id, id.partition) else { continue };
        let (log, mut ends) = (partition.log(), Vec::new());
        for offset in offsets.into_iter().take(MOST_LOOKED_UP) {
            let offset = offset.max(partition.start_offset());
            if partition.is_evicted(offset) {
                lags.0.lock().undated.insert((id, offset));
            }
            let (place, from_offset) = (log.place(), offset.max(log.start_offset()));
            let found = place.store.find_timestamp(place.local_id, i64::MIN, from_offset).await;
            let Ok(Some(run)) = found else { continue };
            ends.extend(instant_of(broker, run.max_timestamp_ms).map(|at| (at, run.last_offset + 1)));
        }
        earlier.insert(id, ends);
    }
    earlier
}

fn look_at(
    group: &SurveyedGroup,
    before: Option<&Watched>,
    topic_ids: &HashMap<Arc<str>, Uuid>,
    known: &Known,
    now: Instant,
) -> Watched {
    let (mut seen, mut records, mut oldest) = (HashMap::new(), 0, None);
    let (mut read, mut written, mut by_topic) = (0, 0, HashMap::new());
    let mut waiting_since = HashMap::new();
    for (topic, committed) in &group.offsets {
        let in_other_topics = (read, written);
        let Some(topic_id) = topic_ids.get(topic).copied() else { continue };
        for one in committed {
            let id = TopicIdPartition { topic_id, partition: one.partition };
            let Some((of_partition, reach)) = known.ends.get(&id).zip(known.reaches.get(&id)) else { continue };
            let (done, end) = (reach.done(one), reach.end_offset);
            let (unread, first_offset) = known.unread(&id, *reach, one);
            if unread > 0 {
                records += unread;
                oldest = oldest.max(of_partition.age(now, first_offset));

                let partition = (Arc::clone(topic), one.partition);
                let unmoved = before.filter(|before| before.seen.get(&id).is_some_and(|(old, _)| *old == done));
                let since = unmoved.and_then(|before| before.waiting_since.get(&partition).copied());
                waiting_since.insert(partition, since.unwrap_or(now));
            }
            if let Some((done_before, end_before)) = before.and_then(|before| before.seen.get(&id)) {
                // The group has not read what was deleted since.
                read += done - (*done_before).max(reach.start_offset);
                written += end - end_before;
            }
            seen.insert(id, (done, end));
        }
        if let Some(before) = before {
            let mut speed = before.by_topic.get(topic).copied().unwrap_or_default();
            speed.add(read - in_other_topics.0, written - in_other_topics.1, now.saturating_duration_since(before.at));
            by_topic.insert(Arc::clone(topic), speed);
        }
    }
    let mut speed = before.map_or_else(Speed::default, |before| before.speed);
    if let Some(before) = before {
        speed.add(read, written, now.saturating_duration_since(before.at));
    }
    Watched {
        at: now,
        seen,
        speed,
        by_topic,
        waiting_since,
        behind: Behind { records, oldest, speed, trend: speed.trend(records) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::classic::State;
    use crate::group::kinds::GroupState;

    const TOPIC: Uuid = Uuid::from_u128(7);

    /// What a look finds when the group has committed `offset` and the log reaches from `start_offset` to `end_offset`.
    fn look(before: Option<&Watched>, now: Instant, offset: i64, (start_offset, end_offset): (i64, i64)) -> Watched {
        let committed = CommittedAt { partition: 0, offset, finished: 0, commit_timestamp_ms: None };
        let group = SurveyedGroup {
            group_id: "readers".into(),
            kind: GroupKind::Classic,
            state: GroupState::Classic(State::Stable),
            protocol_type: "consumer".into(),
            members: 1,
            offsets: vec![("orders".into(), vec![committed])],
        };
        let id = TopicIdPartition { topic_id: TOPIC, partition: 0 };
        let mut known = Known::default();
        known.ends.entry(id).or_default().note(now, end_offset);
        known.reaches.insert(id, Reach { start_offset, end_offset });
        look_at(&group, before, &HashMap::from([("orders".into(), TOPIC)]), &known, now)
    }

    #[test]
    fn a_partition_is_stuck_only_while_another_goes_on() {
        let began = Instant::now();
        let first = look(None, began, 3, (0, 100));
        let stuck = |after: Duration, offset, has_other: bool| {
            let mut watched = look(Some(&first), began + after, offset, (0, 200));
            watched.behind.trend = Trend::FallingBehind;
            watched.seen.extend(has_other.then_some((TopicIdPartition { topic_id: TOPIC, partition: 1 }, (9, 9))));
            watched.stuck_partitions()
        };

        assert_eq!(stuck(STUCK_AFTER, 3, true), [(Arc::from("orders"), 0)]);
        assert!(stuck(STUCK_AFTER, 4, true).is_empty());
        assert!(stuck(STUCK_AFTER / 2, 3, true).is_empty());
        assert!(stuck(STUCK_AFTER, 3, false).is_empty());
    }

    #[test]
    fn deleted_records_are_neither_unread_nor_read() {
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        assert_eq!(look(None, began, 10, (0, 1000)).behind.records, 990);
        let all_deleted = look(None, began, 10, (1000, 1000));
        assert_eq!((all_deleted.behind.records, all_deleted.behind.oldest), (0, None));
        assert_eq!(look(None, began, 10, (400, 1000)).behind.records, 600);
        // An offset that no log has.
        assert_eq!(look(None, began, i64::MAX, (0, 1000)).behind.records, 0);

        let first = look(None, began, 10, (0, 1000));
        let retention = look(Some(&first), began + second, 10, (400, 1000));
        assert_eq!((retention.speed.read, retention.speed.written), (0.0, 0.0));
        let reads = look(Some(&first), began + second, 450, (400, 1000));
        assert_eq!(reads.speed.read, 50.0);
        let goes_back = look(Some(&reads), began + second * 2, 420, (400, 1000));
        assert!(goes_back.speed.read < reads.speed.read);
    }
}
