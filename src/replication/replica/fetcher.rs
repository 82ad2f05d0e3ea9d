//! Copies records from one other broker: those of the partitions that it leads and of which this broker has a replica (Kafka's `ReplicaFetcherThread`).
//!
//! One connection with one Fetch at a time. The next Fetch is sent when the records of the last one are written. It tells the leader how far this replica is.

mod checks;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId as WireBrokerId, FetchRequest};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, error, info, warn};
use uuid::Uuid;

use self::checks::{Check, NEXT_SLICE};
use super::followers::LEADER_WENT_BACK;
use super::gap_causes::{self, GapCauses};
use super::holes;
use super::leaders::{LeaderConnection, LeaderError};
use super::partition::{LeaderLog, Location, Partition, ReplicaError};
use super::replicator::Replicator;
use super::waiters::OffsetWait;
use crate::log::LogError;
use crate::protocol::record_batch::BatchView;
use crate::types::log_limit::LogLimit;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// A leader that is dead does not lead for so long. So one that cannot be reached then has a wrong address.
const MISSED_AFTER: Duration = Duration::from_secs(15);

/// Pause before the first new try after an error. It doubles with each try, up to `replica.fetch.backoff.ms`.
const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// The bytes of a fetch that finds out whether a log directory takes records again.
const TRIAL_BYTES: i32 = 4096;

/// How long the leader may hold a Fetch while the newest records are not committed here. It doubles while nothing comes, up to the second value. Without this limit,
/// consumers that read from this replica would see new records only with the ones after them.
const FIRST_WAIT: Duration = Duration::from_millis(5);
const LAST_WAIT: Duration = Duration::from_millis(40);

/// New partitions that come within this time interrupt a waiting Fetch only once.
const GATHER: Duration = Duration::from_millis(1);

/// If an answer is later than this, its connection may be broken.
const LATE: Duration = Duration::from_millis(100);

/// How long questions about gaps may delay the other partitions. No further one begins after that.
const GAP_QUESTIONS_FOR: Duration = Duration::from_millis(100);

/// The partitions that a fetcher copies.
#[derive(Default)]
pub(super) struct Following {
    partitions: Mutex<HashMap<TopicIdPartition, Arc<Partition>, ahash::RandomState>>,
    /// Rises with each partition that is added.
    added: AtomicU64,
    came: Notify,
}

impl Following {
    pub(super) fn add(&self, partition: Arc<Partition>) {
        self.partitions.lock().insert(partition.id(), partition);
        self.added.fetch_add(1, Ordering::AcqRel);
        self.came.notify_one();
    }

    pub(super) fn remove(&self, id: &TopicIdPartition) {
        self.partitions.lock().remove(id);
    }

    /// Returns when there is a partition.
    async fn some(&self) {
        while self.partitions.lock().is_empty() {
            self.came.notified().await;
        }
    }

    /// Returns when partitions were added after `seen`.
    async fn more_than(&self, seen: u64) {
        while self.added.load(Ordering::Acquire) == seen {
            self.came.notified().await;
        }
    }
}

pub(super) struct Fetcher {
    leader: BrokerId,
    replicator: Arc<Replicator>,
    following: Arc<Following>,
}

/// A partition in a fetch session.
struct Followed {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    /// The offset in the last request. The leader believes that this replica has everything before it.
    asked_from: i64,
    /// The log had a gap at the last request or its answer. Then only the mender changes the log.
    has_gap: bool,
    pause: Duration,
    /// After an error, the session goes on without the partition until this time.
    rests_until: Option<Instant>,
    is_in_session: bool,
    /// The log directory did not take its records, and still has no room. Then each try copies little.
    is_refused: bool,
    check: Check,
    /// Before the next attempt to compare.
    check_pause: Duration,
    /// See [`crate::replica::comparison::Comparison::leader_stays`].
    leader_stays: bool,
    is_first_answer: bool,
    /// What the leader has last said.
    gap_causes: Option<GapCauses>,
}

/// What a partition does after an answer.
enum Next {
    /// It fetches from its new end.
    Fetch,
    /// It has ignored an answer. It leaves the fetch session and joins it again, so that the leader repeats the high watermark.
    Rejoin,
    /// It waits for the metadata: this leader or this epoch is over.
    Leave,
    /// It tries again after a pause.
    Rest,
    /// As `Rest`: the log directory takes no records.
    Refused,
}

impl Fetcher {
    pub(super) fn new(leader: BrokerId, replicator: Arc<Replicator>, following: Arc<Following>) -> Self {
        Self { leader, replicator, following }
    }

    pub(super) async fn run(self) {
        let mut pause = FIRST_PAUSE;
        let (mut is_told, mut is_warned) = (false, false);
        // Since when each attempt has failed.
        let mut fails_since: Option<Instant> = None;
        let mut answered_at = None;
        loop {
            self.following.some().await;
            while !self.is_registered() {
                sleep(FIRST_PAUSE).await;
            }
            let began = Instant::now();
            match self.copy(&mut answered_at).await {
                Ok(()) => {
                    (pause, fails_since) = (FIRST_PAUSE, None);
                    continue;
                }
                Err(error) => {
                    answered_at = None;
                    self.following.partitions.lock().values().for_each(|partition| partition.doubt_comparison());
                    if !std::mem::replace(&mut is_told, true) {
                        info!(leader = self.leader, %error, "cannot fetch from a leader; trying again");
                    }
                    let is_unreachable = matches!(error, LeaderError::Unreachable { .. });
                    let fails_for = fails_since.get_or_insert(began).elapsed();
                    if is_unreachable && fails_for > MISSED_AFTER && !std::mem::replace(&mut is_warned, true) {
                        warn!(leader = self.leader, %error, "no records are copied from a leader, because this broker does not reach the address that it advertises: check its advertised.listeners");
                    }
                }
            }
            if began.elapsed() > self.replicator.options.fetch_wait_max {
                (pause, is_told, is_warned) = (FIRST_PAUSE, false, false);
                fails_since = None;
            }
            sleep(pause).await;
            pause = (pause * 2).min(self.replicator.options.fetch_backoff.max(FIRST_PAUSE));
        }
    }

    /// Whether the cluster knows this process. If not, it may run on a copied machine: leaders would take its fetches for those of the original, and count on records that
    /// the original does not have.
    fn is_registered(&self) -> bool {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::CopiesCount.is_back() {
            return true;
        }
        let Replicator { replicas, cluster, .. } = &*self.replicator;
        replicas.may_lead(&cluster.image())
    }

    /// Copies records by one connection. Returns when there are new partitions, which must not wait for the answer to the Fetch that is under way.
    async fn copy(&self, answered_at: &mut Option<Instant>) -> Result<(), LeaderError> {
        let connection = self.replicator.leaders.connect(self.leader).await?;
        sleep(GATHER).await;
        let added = self.following.added.load(Ordering::Acquire);
        let mut session = Session::new(self.following.partitions.lock().values());
        let patience = self.replicator.options.fetch_wait_max + LATE;
        let is_unbroken = answered_at.is_some_and(|at| at.elapsed() < patience);
        session.plan_checks(&self.replicator, is_unbroken);
        loop {
            session.check(self.leader, &self.replicator).await;
            let request = session.request(&self.replicator, &self.following);
            if session.followed.is_empty() || !self.is_registered() {
                return Ok(());
            }
            let mut fetch = connection.fetch(&request);
            let answer = tokio::select! {
                answer = &mut fetch => answer?,
                () = self.following.more_than(added) => {
                    // After a slow write, one more answer spares the next session its comparisons.
                    let is_in_doubt = answered_at.is_some_and(|at| at.elapsed() >= patience);
                    if is_in_doubt && matches!(timeout(patience, fetch).await, Ok(Ok(_))) {
                        *answered_at = Some(Instant::now());
                    }
                    return Ok(());
                }
            };
            match ResponseError::try_from_code(answer.error_code) {
                None => {}
                // The leader has forgotten the session.
                Some(
                    ResponseError::FetchSessionIdNotFound
                    | ResponseError::InvalidFetchSessionEpoch
                    | ResponseError::FetchSessionTopicIdError,
                ) => {
                    session.begin_anew();
                    session.plan_checks(&self.replicator, false);
                    continue;
                }
                Some(error) => return Err(LeaderError::Refused(error)),
            }
            session.answered(answer.session_id);
            *answered_at = Some(Instant::now());
            let partitions = answer.responses.into_iter().flat_map(|topic| {
                let topic_id = topic.topic_id;
                topic.partitions.into_iter().map(move |data| (topic_id, data))
            });
            session.take(partitions, &self.replicator).await;
        }
    }
}

/// A fetch session (KIP-227) from the follower's side: a request contains only what changed since the last one.
struct Session {
    id: i32,
    epoch: i32,
    /// This broker's epoch, and whether it was active, at the last request.
    registration: Option<(i64, bool)>,
    followed: HashMap<TopicIdPartition, Followed, ahash::RandomState>,
    /// Partitions that belong into the next request.
    changed: Vec<TopicIdPartition>,
    /// When a request last named all partitions.
    all_named_at: Instant,
    /// [`super::pending_changes::PendingChanges::gaps`] at the last request.
    gaps: u64,
    forgotten: Vec<TopicIdPartition>,
    resting: usize,
    /// When partitions try again that have long been refused. They share one request, because the first partition of
    /// each gets a whole batch, however large.
    next_trial: Instant,
    /// Whether a partition may not have passed its check.
    has_checks: bool,
    /// For comparisons, so that one which hangs does not end the session.
    check_connections: Vec<Box<dyn LeaderConnection>>,
    checks_fail_since: Option<Instant>,
    /// Partitions with records above the high watermark.
    uncommitted: HashSet<TopicIdPartition, ahash::RandomState>,
    uncommitted_wait: Duration,
}

impl Session {
    fn new<'a>(partitions: impl Iterator<Item = &'a Arc<Partition>>) -> Self {
        let followed = partitions.map(|partition| {
            let followed = Followed {
                leader_epoch: partition.leadership().leader_epoch,
                partition: Arc::clone(partition),
                asked_from: 0,
                has_gap: false,
                pause: FIRST_PAUSE,
                rests_until: None,
                is_in_session: false,
                is_refused: false,
                check: Check::Passed,
                check_pause: NEXT_SLICE,
                leader_stays: false,
                is_first_answer: false,
                gap_causes: None,
            };
            (partition.id(), followed)
        });
        let followed: HashMap<_, _, _> = followed.collect();
        let changed = followed.keys().copied().collect();
        Self {
            id: 0,
            epoch: 0,
            registration: None,
            followed,
            changed,
            all_named_at: Instant::now(),
            gaps: 0,
            forgotten: Vec::new(),
            resting: 0,
            next_trial: Instant::now(),
            has_checks: true,
            check_connections: Vec::new(),
            checks_fail_since: None,
            uncommitted: HashSet::default(),
            uncommitted_wait: FIRST_WAIT,
        }
    }

    fn begin_anew(&mut self) {
        (self.id, self.epoch) = (0, 0);
        self.forgotten.clear();
        self.followed.values_mut().for_each(|followed| followed.is_in_session = false);
        self.name_all();
    }

    fn name_all(&mut self) {
        self.changed = self.followed.iter().filter(|(_, f)| f.rests_until.is_none()).map(|(id, _)| *id).collect();
        self.all_named_at = Instant::now();
    }

    fn answered(&mut self, session_id: i32) {
        if session_id == 0 {
            // The leader keeps no session: each request names everything.
            self.begin_anew();
        } else {
            self.id = session_id;
            self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        }
    }

    fn request(&mut self, replicator: &Replicator, following: &Following) -> FetchRequest {
        let options = &replicator.options;
        let own_id = replicator.replicas.broker_id();
        let registration = replicator.cluster.image().broker(own_id).map(|own| (own.epoch, own.is_active()));
        if self.registration != registration {
            // The leader must hear of each partition again before this broker can be in sync, even if nobody writes to it.
            self.begin_anew();
            self.registration = registration;
        } else if self.all_named_at.elapsed() > options.lag_time_max / 3 {
            // A leader can handle the last request of an earlier connection late. For idle partitions, nothing else would correct it.
            self.name_all();
        }
        let gaps = replicator.replicas.pending_changes.gaps.load(Ordering::Acquire);
        if std::mem::replace(&mut self.gaps, gaps) != gaps {
            // The leader of an idle partition would not answer, and would count this replica as in sync.
            self.name_all();
        }
        let mut longest_wait = self.wake(options.fetch_wait_max);
        if !self.uncommitted.is_empty() {
            longest_wait = longest_wait.min(self.uncommitted_wait);
            self.uncommitted_wait = (self.uncommitted_wait * 2).min(LAST_WAIT);
        }
        let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
        {
            let wanted = following.partitions.lock();
            for id in std::mem::take(&mut self.changed) {
                let Some(followed) = self.followed.get_mut(&id) else { continue };
                let partition = &followed.partition;
                let leadership = partition.leadership();
                if !wanted.contains_key(&id) || leadership.leader_epoch != followed.leader_epoch {
                    self.forget(&id);
                    continue;
                }
                let wait = if followed.check == Check::Due { followed.check_pause } else { partition.fetches_after() };
                let last_epoch = if wait.is_zero() { followed.last_epoch() } else { None };
                let Some(last_epoch) = last_epoch else {
                    let wait = if wait.is_zero() { options.fetch_backoff.max(FIRST_PAUSE) } else { wait };
                    followed.rests_until = Some(Instant::now() + wait);
                    longest_wait = longest_wait.min(wait);
                    self.resting += 1;
                    if std::mem::take(&mut followed.is_in_session) {
                        self.forgotten.push(id);
                    }
                    continue;
                };

                let log = partition.log();
                // Where records are missing, this replica has only what is before.
                let (end_offset, gap) = (log.end_offset(), partition.gap());
                let has_until = gap.map_or(end_offset, |gap| gap.max(log.start_offset()).min(end_offset));
                // Without an epoch, a log of Kafka's old message formats would pass for an empty one.
                let seems_empty = has_until == log.start_offset() && has_until < end_offset;
                let last_epoch = if seems_empty { last_epoch.max(0) } else { last_epoch };
                (followed.is_in_session, followed.asked_from, followed.has_gap) = (true, has_until, gap.is_some());
                followed.is_refused = followed.is_refused && !needs_whole_fetch(partition, replicator);
                let max_bytes =
                    if followed.is_refused || gap.is_some() { TRIAL_BYTES } else { options.fetch_max_bytes };
                let fetch_offset = if followed.check == Check::LeaderWentBack { LEADER_WENT_BACK } else { has_until };
                topics.entry(id.topic_id).or_default().push(
                    FetchPartition::default()
                        .with_partition(id.partition)
                        .with_current_leader_epoch(followed.leader_epoch)
                        .with_fetch_offset(fetch_offset)
                        .with_last_fetched_epoch(last_epoch)
                        .with_log_start_offset(partition.start_offset())
                        .with_partition_max_bytes(max_bytes),
                );
            }
        }
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for id in std::mem::take(&mut self.forgotten) {
            forgotten.entry(id.topic_id).or_default().push(id.partition);
        }
        let broker_epoch = registration.map_or(-1, |(epoch, _)| epoch);
        let topic = |(topic_id, partitions)| FetchTopic::default().with_topic_id(topic_id).with_partitions(partitions);
        let forget =
            |(topic_id, partitions)| ForgottenTopic::default().with_topic_id(topic_id).with_partitions(partitions);
        FetchRequest::default()
            .with_replica_state(
                ReplicaState::default().with_replica_id(WireBrokerId(own_id)).with_replica_epoch(broker_epoch),
            )
            .with_max_wait_ms(i32::try_from(longest_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(options.fetch_min_bytes)
            .with_max_bytes(options.fetch_response_max_bytes)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics.into_iter().map(topic).collect())
            .with_forgotten_topics_data(forgotten.into_iter().map(forget).collect())
    }

    /// Takes back partitions that have rested. Returns how long the next answer may take, so that the others are not late.
    fn wake(&mut self, fetch_wait_max: Duration) -> Duration {
        if self.resting == 0 {
            return fetch_wait_max;
        }
        let now = Instant::now();
        let mut longest_wait = fetch_wait_max;
        self.resting = 0;
        for (id, followed) in &mut self.followed {
            let Some(until) = followed.rests_until else { continue };
            if until <= now {
                followed.rests_until = None;
                self.changed.push(*id);
            } else {
                self.resting += 1;
                longest_wait = longest_wait.min(until - now);
            }
        }
        longest_wait
    }

    fn forget(&mut self, id: &TopicIdPartition) {
        self.uncommitted.remove(id);
        if self.followed.remove(id).is_some_and(|followed| followed.is_in_session) {
            self.forgotten.push(*id);
        }
    }

    /// Drops the records of a partition if they have a gap, and the leader does not say why, or may have filled it meanwhile.
    async fn ask_about_gaps(
        &mut self,
        answers: impl Iterator<Item = (Uuid, PartitionData)>,
        replicator: &Replicator,
    ) -> Vec<(Uuid, PartitionData)> {
        let mut answers: Vec<_> = answers.collect();
        let mut deadline = None;
        for (topic_id, data) in &mut answers {
            let id = TopicIdPartition { topic_id: *topic_id, partition: data.partition_index };
            let Some(followed) = self.followed.get_mut(&id).filter(|one| one.meets_unexplained_gap(data)) else {
                continue;
            };
            let has_time = Instant::now() < *deadline.get_or_insert_with(|| Instant::now() + GAP_QUESTIONS_FOR);
            let earlier = followed.gap_causes.take();
            followed.gap_causes = match has_time {
                true => gap_causes::ask(&*replicator.leaders, &followed.partition, followed.leader_epoch).await.ok(),
                false => None,
            };
            if followed.gap_causes.as_ref().is_none_or(|causes| causes.has_asked_since(earlier.as_ref())) {
                data.error_code = ResponseError::ReplicaNotAvailable.code();
            }
        }
        answers
    }

    /// Takes over an answer, and waits until its records are written.
    async fn take(&mut self, answers: impl Iterator<Item = (Uuid, PartitionData)>, replicator: &Replicator) {
        let longest_pause = replicator.options.fetch_backoff;
        let mut begun: Vec<(TopicIdPartition, PartitionData, Result<Option<OffsetWait>, ReplicaError>)> = Vec::new();
        let answers = self.ask_about_gaps(answers, replicator).await;
        // All records are queued before the first wait, so that the store writes them together.
        for (topic_id, mut data) in answers {
            let id = TopicIdPartition { topic_id, partition: data.partition_index };
            let Some(followed) = self.followed.get_mut(&id) else { continue };
            followed.has_gap |= followed.partition.gap().is_some();
            if data.error_code == 0 && std::mem::take(&mut followed.is_first_answer) {
                followed.check_own_end(&data, replicator);
            }
            if data.diverging_epoch.epoch >= 0 {
                self.has_checks |= followed.refuse_truncation(&data, replicator);
            }
            followed.note_answer(&data);
            if holes::are_announced_in(&data) {
                followed.partition.note_leader_has_holes();
            }
            let mut records = data.records.take().filter(|records| !records.is_empty() && data.error_code == 0);
            if followed.has_gap || followed.check != Check::Passed {
                records = None;
            }
            let is_outdated = |records: &mut Bytes| followed.partition.is_outdated(records, data.log_start_offset);
            if records.take_if(is_outdated).is_some() {
                data.error_code = ResponseError::OffsetOutOfRange.code();
            }
            // The log would take the hole before these records for the work of compaction.
            let has_shrunk = records.is_some() && followed.partition.log().next_offset() < followed.asked_from;
            if has_shrunk || replicator.replicas.copy_gate().holds_back(id, || first_epoch(records.as_ref(), &data)) {
                records = None;
                data.error_code = ResponseError::ReplicaNotAvailable.code();
            }
            let appended = records.as_ref().map(|records| followed.append(records, replicator)).transpose();
            match appended {
                Ok(Some(_)) => self.uncommitted_wait = FIRST_WAIT,
                Ok(None) => {}
                Err(_) => data.records = records,
            }
            begun.push((id, data, appended));
        }
        replicator.replicas.write_queued();
        let mut done: Vec<(TopicIdPartition, Next)> = Vec::with_capacity(begun.len());
        for (id, data, appended) in begun {
            let Some(followed) = self.followed.get(&id) else { continue };
            let is_empty_trial = followed.is_refused && matches!(appended, Ok(None));
            let taken = async {
                match appended {
                    Ok(Some(wait)) => wait.done().await?,
                    Ok(None) => {}
                    // A full disk gets space back when it deletes what the leader has deleted.
                    Err(ReplicaError::Log(error)) if error.is_refusal() => {
                        followed.follow(&data, replicator).await?;
                        return Err(error.into());
                    }
                    Err(error) => {
                        let can_retry = Box::pin(followed.remove_stand_ins(&data, replicator)).await?;
                        return if can_retry { Ok(Next::Fetch) } else { Err(error) };
                    }
                }
                followed.follow(&data, replicator).await
            };
            let next = match taken.await.unwrap_or_else(|error| followed.failed(&error)) {
                // Its next batch was too large for the trial.
                Next::Fetch if is_empty_trial => Next::Refused,
                next => next,
            };
            done.push((id, next));
        }
        for (id, next) in done {
            let Some(followed) = self.followed.get_mut(&id) else { continue };
            match next {
                Next::Fetch => {
                    followed.pause = FIRST_PAUSE;
                    followed.is_refused = false;
                    match followed.partition.high_watermark() < followed.partition.log().end_offset() {
                        true => self.uncommitted.insert(id),
                        false => self.uncommitted.remove(&id),
                    };
                    self.changed.push(id);
                }
                Next::Rejoin => {
                    followed.pause = FIRST_PAUSE;
                    // The leader takes the forgotten partitions out before it adds the named ones.
                    if std::mem::take(&mut followed.is_in_session) {
                        self.forgotten.push(id);
                    }
                    self.changed.push(id);
                }
                Next::Leave => self.forget(&id),
                Next::Rest | Next::Refused => {
                    followed.is_refused = matches!(next, Next::Refused);
                    let mut rests_until = Instant::now() + followed.pause;
                    if followed.is_refused && followed.pause >= longest_pause {
                        if self.next_trial <= Instant::now() {
                            self.next_trial = rests_until;
                        }
                        rests_until = self.next_trial;
                    }
                    followed.rests_until = Some(rests_until);
                    followed.pause = (followed.pause * 2).min(longest_pause.max(FIRST_PAUSE));
                    if std::mem::take(&mut followed.is_in_session) {
                        self.forgotten.push(id);
                    }
                    self.resting += 1;
                }
            }
        }
    }
}

/// Whether a replica that was refused has room again. One that is in the ISR must get the next batch in any case: only a
/// refusal makes it leave, and until then writes wait for it.
fn needs_whole_fetch(partition: &Partition, replicator: &Replicator) -> bool {
    let own_id = replicator.replicas.broker_id();
    let image = replicator.cluster.image();
    if image.partition(&partition.id()).is_some_and(|state| state.isr.contains(&own_id)) {
        return true;
    }

    partition.has_room_to_follow(|| others_in_sync(partition, replicator))
        && replicator.replicas.check_room_to_copy(partition, || image).is_ok()
}

fn others_in_sync(partition: &Partition, replicator: &Replicator) -> usize {
    let own_id = replicator.replicas.broker_id();
    let image = replicator.cluster.image();
    image.partition(&partition.id()).map_or(usize::MAX, |state| state.isr.iter().filter(|id| **id != own_id).count())
}

/// The leader epoch of the first record that an answer gives the follower. Those in the bucket can have any.
fn first_epoch(records: Option<&Bytes>, data: &PartitionData) -> Option<LeaderEpoch> {
    if data.error_code == ResponseError::OffsetMovedToTieredStorage.code() {
        return Some(LeaderEpoch::MIN);
    }
    Some(BatchView::parse(records?).ok()?.header.leader_epoch)
}

impl Followed {
    /// `None` if the log's index cannot be read now.
    fn last_epoch(&self) -> Option<LeaderEpoch> {
        static LOG_LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);

        let (id, latest) = (self.partition.id(), self.partition.log().latest_epoch());
        if let Err(error) = &latest
            && LOG_LIMIT.pass(&id).is_some()
        {
            error!(topic = %self.partition.topic(), partition = id.partition, %error, "cannot follow the leader; trying again");
        }
        latest.ok().map(|latest| self.epoch_to_name(latest.map_or(-1, |latest| latest.epoch)))
    }

    fn meets_unexplained_gap(&self, data: &PartitionData) -> bool {
        let Some(records) = data.records.as_ref().filter(|records| !records.is_empty()) else { return false };
        let is_taken = data.error_code == 0 && !self.has_gap && self.check == Check::Passed;
        let end_of_gaps = || gap_causes::end_of_gaps(records, self.asked_from);
        if holes::are_announced_in(data) && self.partition.is_or_was_compacted() {
            // The leader may have given up more since its last answer.
            return is_taken && end_of_gaps().is_some();
        }

        // The leader may have compacted further since its last answer.
        let explained_end = self.gap_causes.as_ref().map(|causes| causes.holes_from);
        is_taken && end_of_gaps() > explained_end && !self.partition.config().cleanup_compact
    }

    fn append(&self, records: &Bytes, replicator: &Replicator) -> Result<OffsetWait, ReplicaError> {
        let others_in_sync = || others_in_sync(&self.partition, replicator);
        let room = replicator.replicas.check_room_to_copy(&self.partition, || replicator.cluster.image());
        room.map_err(|error| ReplicaError::Log(error.into()))?;

        let gap_causes = self.gap_causes.clone().unwrap_or(GapCauses::UNKNOWN);
        let written = self.partition.queue_replicated(records, self.leader_epoch, gap_causes, others_in_sync)?;
        if self.partition.is_catching_up()
            && let Some(directory) = replicator.replicas.space().directory_of(&self.partition)
        {
            directory.count_copied(records.len() as u64);
        }
        Ok(written)
    }

    /// After an append of the answer's records has failed. Returns whether the next one may succeed.
    async fn remove_stand_ins(&self, data: &PartitionData, replicator: &Replicator) -> Result<bool, ReplicaError> {
        let Some(records) = &data.records else { return Ok(false) };
        self.partition.remove_stand_ins_within(records, self.leader_epoch, Some(&*replicator.leaders)).await
    }

    /// Takes over what an answer says about the leader's log.
    async fn follow(&self, data: &PartitionData, replicator: &Replicator) -> Result<Next, ReplicaError> {
        if self.check != Check::Passed {
            return Ok(Next::Rest);
        }

        let gap = self.partition.gap().map(|gap| gap.max(self.partition.log().start_offset()));
        if self.has_gap || gap.is_some() {
            self.partition.follow_with_gap(data.high_watermark);
            // The leader must hear of a new gap at once, or it could count this replica as in sync.
            return Ok(if gap.is_none_or(|gap| gap < self.asked_from) { Next::Rejoin } else { Next::Rest });
        }
        let location = match ResponseError::try_from_code(data.error_code) {
            None if data.diverging_epoch.epoch >= 0 => {
                let (epoch, end_offset) = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset);
                Location::Diverges { epoch, end_offset }
            }
            None => Location::Continues,
            Some(ResponseError::OffsetOutOfRange) if data.log_start_offset >= 0 => Location::Outside,
            Some(ResponseError::OffsetMovedToTieredStorage) => {
                self.partition.skip_archive();
                return Ok(Next::Rest);
            }
            Some(ResponseError::FencedLeaderEpoch) => return Ok(Next::Leave),
            Some(error) => {
                let (topic, partition) = (self.partition.topic(), data.partition_index);
                debug!(%topic, partition, %error, "the leader does not answer for a partition yet");
                return Ok(Next::Rest);
            }
        };
        let leader = LeaderLog {
            location,
            high_watermark: data.high_watermark,
            log_start_offset: data.log_start_offset,
            // With that error, the leader sends the end of its log.
            log_end_offset: data.high_watermark,
        };
        self.partition.follow_leader(&leader, self.leader_epoch, Some(&*replicator.leaders)).await?;
        Ok(Next::Fetch)
    }

    fn failed(&self, error: &ReplicaError) -> Next {
        let (topic, partition) = (self.partition.topic(), self.partition.id().partition);
        match error {
            ReplicaError::FencedLeaderEpoch { .. } | ReplicaError::Unknown(_) => Next::Leave,
            ReplicaError::Log(LogError::Truncating(_)) => Next::Rest,
            ReplicaError::Log(error) if error.is_refusal() => {
                debug!(%topic, partition, %error, "the log directory takes no records from the leader");
                Next::Refused
            }
            _ => {
                warn!(%topic, partition, %error, "cannot take over records from the leader; trying again");
                Next::Rest
            }
        }
    }
}
