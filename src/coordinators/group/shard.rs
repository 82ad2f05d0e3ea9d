//! The groups and offsets of one partition of `__consumer_offsets`. Handles requests, and keeps the state that the
//! partition's log describes.
//!
//! Changes of offsets, changes of groups of the consumer protocol, and new and deleted groups take effect at once. They
//! are reverted if their records cannot be stored. A classic group's state is different: the group continues by its own
//! rules, and its record only tells the next coordinator where to start.
//!
//! Reads no clock and does no IO.

mod classic_protocol;
mod consumer_protocol;
mod fencing;
mod lost_offsets;
pub(super) mod lost_tails;
mod offsets;
mod recorded;
mod share_protocol;
pub(super) mod stale_commits;
mod streams_protocol;
mod transactions;

use ahash::{HashMap, HashSet};
use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

use super::classic::{Action, AfterStore, Calls, ClassicGroup, GroupTimer, JoinReply, SyncReply, Token};
use super::consumer::records as consumer_records;
use super::consumer::{Change, ConsumerGroup, MemberTimer};
use super::ended_transactions::EndedTransactions;
use super::environment::Environment;
use super::kinds::{Group, GroupKind};
use super::offsets::{OffsetKey, OffsetUndo, Offsets, Topics};
use super::records::{Fencing, KEY_HIGHEST_KNOWN, Key, fenced_group_record, group_record, group_tombstone};
use super::records::{parse_group, parse_key, parse_offset};
use super::requests::ListedGroup;
use super::share::records as share_records;
use super::share::{ShareChange, ShareGroup};
use super::streams::records as streams_records;
use super::streams::{StreamsChange, StreamsGroup};
use super::telemetry::GroupMetrics;
use super::topics::TopicHashes;
use crate::coordinator::leadership::NoOp;
use crate::coordinator::log::AppendError;
use crate::coordinator::records::{CoordinatorRecord, FormatError, Replayed};
use crate::coordinator::runtime::{Effects, Shard, client_error};

use self::consumer_protocol::{Outcome, Work};
pub use self::lost_offsets::LOSS_MARK_PREFIX;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ShardTimer {
    /// Belongs to a classic group.
    Group(Arc<str>, GroupTimer),
    /// Belongs to a member of a group whose assignments the broker makes.
    Member(Arc<str>, MemberTimer),
    /// A streams group has waited for more members.
    StreamsDelay(Arc<str>),
    /// A group's fenced members have had time to notice it.
    Fenced(Arc<str>),
    /// The members of all groups have had time to notice a rewind.
    Rewound,
    /// Time for another try to store a group's fence after a rewind.
    FenceAgain(Arc<str>),
    /// Time for another try to store the mark of lost offsets.
    MarkLossAgain,
    /// Time to remove expired offsets.
    Expiry,
}

/// What to do after records were stored, or failed to be stored.
#[derive(Debug)]
pub enum Followup {
    /// A classic group's own record.
    Group {
        group_id: Arc<str>,
        then: AfterStore,
    },
    Offset(OffsetUndo),
    /// This group's members were fenced because the only broker went back.
    Fence(Arc<str>),
    /// The mark of lost offsets.
    LossMark,
    /// An offset commit has created this group.
    GroupCreated(Arc<str>),
    GroupRemoved(Group),
    /// A group was created, or has replaced another one.
    GroupReplaced {
        group_id: Arc<str>,
        before: Option<Group>,
    },
    /// Reverts changes of a group of the consumer protocol, the last one first.
    Changes {
        group_id: Arc<str>,
        undo: Vec<Change>,
    },
    ShareChanges {
        group_id: Arc<str>,
        undo: Vec<ShareChange>,
    },
    StreamsChanges {
        group_id: Arc<str>,
        undo: Vec<StreamsChange>,
    },
}

type GroupEffects = Effects<GroupShard>;

#[derive(Debug)]
pub struct GroupShard {
    partition: i32,
    environment: Arc<Environment>,
    metrics: GroupMetrics,
    groups: HashMap<Arc<str>, Group>,
    offsets: Offsets,
    /// The groups whose members were fenced lately.
    fenced_groups: HashSet<Arc<str>>,
    /// The only broker went back a few minutes ago.
    was_rewound_lately: bool,
    /// While loading: those that were fenced when their last record was written, with its time.
    loaded_fences: HashMap<Arc<str>, i64>,
    /// The groups whose fence after a rewind is not in the log yet.
    pending_fences: HashSet<Arc<str>>,
    ends: EndedTransactions,
    hashes: TopicHashes,
    next_token: Token,
    joins: HashMap<Token, oneshot::Sender<JoinReply>>,
    syncs: HashMap<Token, oneshot::Sender<SyncReply>>,
    /// Records of an unknown type or version that were skipped while loading.
    skipped: u64,
    /// The log has damaged records, and nobody has agreed yet to go on without them.
    is_damaged: bool,
    /// Offsets may be lost, and the log has no mark of that yet (`lost_offsets.rs`).
    has_unmarked_loss: bool,
    /// The key of that mark, if this shard has had one.
    loss_mark: Option<OffsetKey>,
    /// No retention of offsets begins before this time.
    adopted_at_ms: Option<i64>,
    /// By group and topic: since when a group with members has offsets of a topic, but no subscriber for it.
    unsubscribed_since_ms: HashMap<(Arc<str>, Arc<str>), i64>,
}

fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

impl GroupShard {
    pub fn new(partition: i32, environment: Arc<Environment>, metrics: GroupMetrics) -> Self {
        Self {
            partition,
            ends: EndedTransactions::new(environment.moments.clone()),
            environment,
            metrics,
            groups: HashMap::default(),
            offsets: Offsets::default(),
            fenced_groups: HashSet::default(),
            was_rewound_lately: false,
            loaded_fences: HashMap::default(),
            pending_fences: HashSet::default(),
            hashes: TopicHashes::default(),
            next_token: 0,
            joins: HashMap::default(),
            syncs: HashMap::default(),
            skipped: 0,
            is_damaged: false,
            has_unmarked_loss: false,
            loss_mark: None,
            adopted_at_ms: None,
            unsubscribed_since_ms: HashMap::default(),
        }
    }

    pub(super) fn group(&self, group_id: &str) -> Option<&Group> {
        self.groups.get(group_id)
    }

    /// When a member of the group sends its next heartbeat. `interval_ms` is what the group says.
    pub(super) fn next_heartbeat_ms(&self, group_id: &str, interval_ms: i32, effects: &GroupEffects) -> i32 {
        let members = self.groups.get(group_id).map_or(0, Group::member_count);
        self.environment.next_heartbeat_ms(interval_ms, members, effects.now_ms)
    }

    fn classic(&self, group_id: &str) -> Option<&ClassicGroup> {
        match self.groups.get(group_id)? {
            Group::Classic(group) => Some(group),
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => None,
        }
    }

    fn token(&mut self) -> Token {
        self.next_token += 1;
        self.next_token
    }

    /// Calls a function on a classic group, if it exists, and runs its actions.
    fn with_classic<R>(
        &mut self,
        group_id: &str,
        effects: &mut GroupEffects,
        call: impl FnOnce(&mut ClassicGroup, &mut Calls<'_>) -> R,
    ) -> Option<R> {
        let Some(Group::Classic(group)) = self.groups.get_mut(group_id) else { return None };
        let group_id = group.group_id.clone();
        let config = self.environment.config();
        let mut actions = Vec::new();
        let result = call(group, &mut Calls { config: &config, now_ms: effects.now_ms, actions: &mut actions });
        self.act(&group_id, actions, effects);
        Some(result)
    }

    fn act(&mut self, group_id: &Arc<str>, actions: Vec<Action>, effects: &mut GroupEffects) {
        for action in actions {
            match action {
                Action::AnswerJoin(token, reply) => {
                    if let Some(waiting) = self.joins.remove(&token) {
                        let _ = waiting.send(reply);
                    }
                }
                Action::AnswerSync(token, reply) => {
                    if let Some(waiting) = self.syncs.remove(&token) {
                        let _ = waiting.send(reply);
                    }
                }
                Action::SetTimer { timer, after_ms } => {
                    effects.set_timer(ShardTimer::Group(group_id.clone(), timer), millis(after_ms));
                }
                Action::CancelTimer(timer) => effects.cancel_timer(ShardTimer::Group(group_id.clone(), timer)),
                Action::Store { group, then } => {
                    let record = if self.fenced_groups.contains(group_id) { fenced_group_record } else { group_record };
                    effects.append(record(group_id, &group));
                    effects.follow_up(Followup::Group { group_id: group_id.clone(), then });
                }
            }
        }
    }

    /// Appends the records that remove a group from the log.
    fn append_removal(group: &Group, effects: &mut GroupEffects) {
        let group_id = group.id();
        match group {
            Group::Classic(_) => effects.append(group_tombstone(group_id)),
            Group::Consumer(group) => {
                group.removal().iter().for_each(|change| effects.append(consumer_records::record(group_id, change)));
                consumer_records::tombstones(group_id).into_iter().for_each(|record| effects.append(record));
            }
            Group::Share(group) => {
                group.removal().iter().for_each(|change| effects.append(share_records::record(group_id, change)));
                share_records::tombstones(group_id).into_iter().for_each(|record| effects.append(record));
            }
            Group::Streams(group) => {
                group.removal().iter().for_each(|change| effects.append(streams_records::record(group_id, change)));
                streams_records::tombstones(group_id).into_iter().for_each(|record| effects.append(record));
            }
        }
    }

    fn remove_group(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) {
        if let Some(group) = self.groups.remove(group_id) {
            Self::append_removal(&group, effects);
            effects.follow_up(Followup::GroupRemoved(group));
        }
    }

    /// Deletes a group with its offsets.
    /// Errors: `GroupIdNotFound`, `NonEmptyGroup`.
    pub fn delete_group(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) -> Result<(), ResponseError> {
        let group = self.groups.get(group_id).ok_or(ResponseError::GroupIdNotFound)?;
        group.validate_delete()?;
        let keys = self.offsets.keys_of(group_id);
        tracing::info!(group = %group_id, offsets = keys.len(), "deleted the group");
        effects.cut();
        self.remove_offsets(keys, offsets::Split::InOrder, effects);
        self.remove_group(group_id, effects);
        Ok(())
    }

    /// ListGroups: the groups in these states and of these types (if empty: any).
    pub fn list(&self, states: &[String], kinds: &[GroupKind]) -> Vec<ListedGroup> {
        let wanted = |group: &&Group| {
            (states.is_empty() || states.iter().any(|state| state.eq_ignore_ascii_case(group.state().name())))
                && (kinds.is_empty() || kinds.contains(&group.kind()))
        };
        let listed = |group: &Group| ListedGroup {
            group_id: group.id().clone(),
            protocol_type: group.protocol_type(),
            state: group.state(),
            kind: group.kind(),
        };
        self.groups.values().filter(wanted).map(listed).collect()
    }

    /// All groups with their committed offsets.
    pub(super) fn each_group(&self) -> impl Iterator<Item = (&Group, Option<&Topics>)> {
        self.groups.values().map(|group| (group, self.offsets.group(group.id())))
    }

    fn replay_record(
        &mut self,
        timestamp_ms: i64,
        transaction: Option<i64>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), FormatError> {
        match (parse_key(key)?, value) {
            (Key::Offset { group, topic, partition }, Some(value)) => {
                let mut value = parse_offset(value)?;
                // The record may be from Kafka or an older version.
                if transaction.is_some() {
                    value.fencing = Fencing::Never;
                }
                let group = match self.groups.get_key_value(group) {
                    Some((group, _)) => group.clone(),
                    None => {
                        let group = group.into();
                        self.ensure_simple_group(&group, value.commit_timestamp_ms, None);
                        group
                    }
                };
                match transaction {
                    Some(producer_id) => {
                        let key = OffsetKey { group, topic: topic.into(), partition };
                        self.offsets.put_pending(producer_id, key, value);
                    }
                    None => self.offsets.restore(&group, topic, partition, value),
                }
            }
            (Key::Offset { group, topic, partition }, None) => {
                self.offsets.remove(&OffsetKey { group: group.into(), topic: topic.into(), partition });
            }
            (Key::Group { group }, Some(value)) => {
                let group: Arc<str> = group.into();
                let loaded = ClassicGroup::from_stored(group.clone(), parse_group(value)?);
                self.replay_fence(&group, value, timestamp_ms);
                self.groups.insert(group, Group::classic(loaded));
            }
            (Key::Group { group }, None) => {
                self.groups.remove(group);
                self.loaded_fences.remove(group);
            }
            (Key::Other(kind), value) => match consumer_records::parse(key, value)? {
                Some((group_id, loaded)) => self.replay_change::<ConsumerGroup>(group_id, loaded, timestamp_ms),
                None => {
                    if let Some((group_id, loaded)) = share_records::parse(key, value)? {
                        self.replay_change::<ShareGroup>(group_id, loaded, timestamp_ms);
                        return Ok(());
                    }
                    if let Some((group_id, loaded)) = streams_records::parse(key, value)? {
                        self.replay_change::<StreamsGroup>(group_id, loaded, timestamp_ms);
                        return Ok(());
                    }
                    self.skipped += 1;
                    if !(0..=KEY_HIGHEST_KNOWN).contains(&kind) {
                        tracing::warn!(partition = self.partition, kind, "skipped a record of an unknown type");
                    }
                }
            },
        }
        Ok(())
    }
}

#[cfg(test)]
impl GroupShard {
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    pub fn all_offsets(&self) -> Vec<(OffsetKey, super::records::CommittedOffset)> {
        self.offsets.all()
    }

    pub fn all_pending_offsets(&self) -> Vec<(OffsetKey, i64, super::records::CommittedOffset)> {
        self.offsets.all_pending()
    }
}

impl NoOp for GroupShard {
    fn no_op() -> CoordinatorRecord {
        super::records::offset_tombstone("", "", -1)
    }
}

impl Shard for GroupShard {
    type Timer = ShardTimer;
    type Followup = Followup;
    type Job = Work;
    type Outcome = Outcome;

    fn may_be_lost(&self, record: &CoordinatorRecord) -> bool {
        super::records::may_be_lost(record)
    }

    fn must_sync(&self, record: &CoordinatorRecord) -> bool {
        super::records::must_sync(record)
    }

    fn replay(&mut self, replayed: Replayed<'_>) {
        match replayed {
            Replayed::Record { offset, timestamp_ms, transaction, key, value } => {
                if let Err(error) = self.replay_record(timestamp_ms, transaction, key, value) {
                    self.skipped += 1;
                    tracing::error!(partition = self.partition, offset, %error, "skipped an invalid record");
                }
            }
            Replayed::Marker { producer_id, committed } => drop(self.offsets.end_transaction(producer_id, committed)),
        }
    }

    fn lost_records(&mut self, _: i64) {
        self.is_damaged = true;
    }

    fn unrecorded_loss(&mut self) {
        self.has_unmarked_loss = true;
    }

    fn adopted(&mut self, at_ms: i64) {
        self.adopted_at_ms = Some(at_ms);
    }

    fn loaded(&mut self, effects: &mut GroupEffects) {
        tracing::debug!(
            partition = self.partition,
            groups = self.groups.len(),
            skipped = self.skipped,
            "groups loaded"
        );
        self.resume_fences(effects);
        self.forget_missing_topics(effects);
        self.rewind_forgotten_partitions(effects);
        let mut group_ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        group_ids.sort();
        let rewind = self.environment.rewinds.lock().get(&self.partition).copied();
        if rewind.is_some() {
            self.was_rewound_lately = true;
            effects.set_timer(ShardTimer::Rewound, fencing::FENCED_FOR);
        }
        for group_id in group_ids {
            self.with_classic(&group_id, effects, ClassicGroup::loaded);
            self.begin_sessions(&group_id, effects);
            if rewind.is_some_and(|rewind| self.may_skip_after(&group_id, rewind)) {
                self.fence_after_rewind(group_id, effects);
            }
        }
        self.forget_rewind_if_fenced();
        self.find_or_put_loss_mark(effects);
        if rewind.is_some() {
            self.doubt_all_offsets(effects);
        }
        self.add_topic_ids(effects);
        self.expire_later(effects);
    }

    fn timer(&mut self, timer: ShardTimer, effects: &mut GroupEffects) {
        match timer {
            ShardTimer::Group(group_id, timer) => {
                self.with_classic(&group_id, effects, |group, calls| group.timer(&timer, calls));
            }
            ShardTimer::Member(group_id, timer) => match self.groups.get(&group_id) {
                Some(Group::Share(_)) => self.share_member_is_late(&group_id, &timer, effects),
                Some(Group::Streams(_)) => self.streams_member_is_late(&group_id, &timer, effects),
                _ => self.member_is_late(&group_id, &timer, effects),
            },
            ShardTimer::StreamsDelay(group_id) => self.streams_delay_is_over(&group_id, effects),
            ShardTimer::Fenced(group_id) => drop(self.fenced_groups.remove(&group_id)),
            ShardTimer::Rewound => self.was_rewound_lately = false,
            ShardTimer::FenceAgain(group_id) => self.fence_after_rewind(group_id, effects),
            ShardTimer::MarkLossAgain => self.put_loss_mark(effects),
            ShardTimer::Expiry => self.expire(effects),
        }
    }

    fn appended(&mut self, followup: Followup, result: Result<(), &AppendError>, effects: &mut GroupEffects) {
        if let Err(AppendError::TooLarge { bytes, max_bytes }) = result
            && let Followup::Group { group_id, .. }
            | Followup::Changes { group_id, .. }
            | Followup::ShareChanges { group_id, .. }
            | Followup::StreamsChanges { group_id, .. } = &followup
        {
            let wanted_bytes = bytes.saturating_mul(2);
            tracing::warn!(group = %group_id, bytes, max_bytes, "a group cannot rebalance, because its subscriptions and assignments do not fit into one batch; run `ottla configs --bootstrap-server HOST:PORT --alter --topic __consumer_offsets --add-config max.message.bytes={wanted_bytes}`");
        }

        let error = result.err().map(client_error);
        match (followup, error) {
            (Followup::Group { group_id, then }, error) => self.classic_stored(&group_id, then, error, effects),
            (Followup::Fence(group_id), error) => self.fence_stored(group_id, error, effects),
            (Followup::LossMark, error) => self.loss_mark_stored(error, effects),
            (Followup::Offset(undo), Some(_)) => self.offsets.undo(undo),
            (Followup::GroupCreated(group_id), Some(_)) => {
                if self.classic(&group_id).is_some_and(ClassicGroup::is_untouched) {
                    self.groups.remove(&group_id);
                }
            }
            (Followup::GroupRemoved(group), Some(_)) => {
                self.groups.entry(group.id().clone()).or_insert(group);
            }
            (Followup::GroupReplaced { group_id, before }, Some(_)) => {
                match before {
                    Some(group) => self.groups.insert(group_id.clone(), group),
                    None => self.groups.remove(&group_id),
                };
                self.with_classic(&group_id, effects, ClassicGroup::put_back);
                self.begin_sessions(&group_id, effects);
            }
            (Followup::Changes { group_id, undo }, Some(_)) => {
                self.take_back::<ConsumerGroup>(&group_id, undo, effects)
            }
            (Followup::ShareChanges { group_id, undo }, Some(_)) => {
                self.take_back::<ShareGroup>(&group_id, undo, effects)
            }
            (Followup::StreamsChanges { group_id, undo }, Some(_)) => {
                self.take_back::<StreamsGroup>(&group_id, undo, effects)
            }
            (_, None) => {}
        }
    }

    fn work(work: Work) -> Outcome {
        work.run()
    }

    fn worked(&mut self, outcome: Outcome, effects: &mut GroupEffects) {
        self.take_up(outcome, effects);
    }

    fn unload(&mut self) {
        let mut effects = Effects::new(0);
        let group_ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for group_id in group_ids {
            self.with_classic(&group_id, &mut effects, |group, calls| {
                group.unload(ResponseError::NotCoordinator, calls)
            });
        }
    }
}
