//! The state of one partition of `__share_group_state`, and the rules for its changes.

use kafka_protocol::ResponseError;
use std::collections::HashMap;
use std::sync::Arc;

use super::state::{
    ANY_CREATION, NO_STATE_EPOCH, NOT_CREATED, START_AFTER_LOSS, ShareState, UNKNOWN, Update, combined,
};
use super::{Progress, SharePartitionId, Surroundings, Write, lost_tails, records};
use crate::cluster::MetadataImage;
use crate::cluster::metadata::lost_tails::LostTail;
use crate::coordinator::log::AppendError;
use crate::coordinator::records::{CoordinatorRecord, Replayed};
use crate::coordinator::runtime::{Effects, Shard};
use crate::types::share_partition::NOT_BEGUN;
use crate::types::{LeaderEpoch, TopicIdPartition};

struct Kept {
    state: ShareState,
    /// The number of updates since the last snapshot.
    updates: u32,
}

pub struct ShareShard {
    partition: i32,
    around: Arc<Surroundings>,
    kept: HashMap<SharePartitionId, Kept>,
    /// The number of records in the log, about.
    records: usize,
    /// While loading: the offset after the last record. The log is not compacted, so a gap is a loss.
    next_offset: Option<i64>,
    has_lost_records: bool,
    /// These losses leave no gap, because new records have taken their offsets.
    lost_tails: Vec<LostTail>,
    /// While loading: the states whose first position may be lost.
    replaced_positions: Vec<SharePartitionId>,
}

/// The state before a change, to revert it.
pub struct Before(SharePartitionId, Option<Kept>);

pub type ShareEffects = Effects<ShareShard>;

impl ShareShard {
    pub fn new(partition: i32, around: Arc<Surroundings>) -> Self {
        let lost_tails = (around.own_lost_tails)(partition);
        Self {
            partition,
            around,
            kept: HashMap::new(),
            records: 0,
            next_offset: None,
            has_lost_records: false,
            lost_tails,
            replaced_positions: Vec::new(),
        }
    }

    fn check_partition(&self, id: &SharePartitionId) -> Result<(), ResponseError> {
        let exists = (0..(self.around.partition_count)(id.topic_id)).contains(&id.partition);
        if exists { Ok(()) } else { Err(ResponseError::UnknownTopicOrPartition) }
    }

    fn known(&self, id: &SharePartitionId) -> Result<&Kept, ResponseError> {
        self.kept.get(id).ok_or(ResponseError::InvalidRequest)
    }

    /// Refuses a request that is about a deleted state. Its offsets could make a new group skip records.
    fn check_creation(&self, id: &SharePartitionId, created_ms: i64) -> Result<(), ResponseError> {
        let is_same = self.kept.get(id).map_or(NOT_CREATED, |kept| kept.state.created_ms) == created_ms;
        if is_same || created_ms == ANY_CREATION { Ok(()) } else { Err(ResponseError::FencedStateEpoch) }
    }

    fn put(&mut self, id: &SharePartitionId, kept: Option<Kept>, effects: &mut ShareEffects) {
        self.records += 1;
        let before = match kept {
            Some(kept) => self.kept.insert(id.clone(), kept),
            None => self.kept.remove(id),
        };
        effects.follow_up(Before(id.clone(), before));
    }

    /// Creates the state of a partition, or sets another offset. [`NOT_BEGUN`] replaces an existing state only if
    /// `created_ms` names it.
    ///
    /// # Errors
    /// `FencedStateEpoch` if there is a newer state or another one than `created_ms` says, `UnknownTopicOrPartition`.
    pub fn initialize(
        &mut self,
        id: &SharePartitionId,
        state_epoch: i32,
        start: i64,
        created_ms: i64,
        effects: &mut ShareEffects,
    ) -> Result<(), ResponseError> {
        let previous = self.kept.get(id).map(|kept| &kept.state);
        let has_same_epoch = previous.is_some_and(|previous| previous.state_epoch == state_epoch);
        let has_same_start = previous.is_some_and(|previous| previous.start_offset == start);
        // The request has created this state itself, and its answer was lost.
        if created_ms == NOT_CREATED && has_same_epoch && has_same_start {
            return self.check_partition(id);
        }
        self.check_creation(id, created_ms)?;

        // The group coordinator repeats its request, or has lost its record of this state.
        if start == NOT_BEGUN && previous.is_some() && (created_ms == ANY_CREATION || has_same_epoch) {
            return self.check_partition(id);
        }
        if previous.is_some_and(|previous| previous.state_epoch > state_epoch) {
            return Err(ResponseError::FencedStateEpoch);
        }
        self.check_partition(id)?;
        // The partition's leader must not take this start for one from before a loss (`lost_tails.rs`).
        let leader_epoch =
            (self.around.last_lost_tail)(TopicIdPartition { topic_id: id.topic_id, partition: id.partition });
        let state = ShareState { leader_epoch, ..ShareState::begun(state_epoch, start, previous, effects.now_ms) };
        effects.append(records::snapshot(id, &state));
        self.put(id, Some(Kept { state, updates: 0 }), effects);
        Ok(())
    }

    /// Returns the state to the partition's leader. After that, leaders with an older epoch cannot write.
    ///
    /// # Errors
    /// `InvalidRequest` if there is no state, `FencedLeaderEpoch`, `UnknownTopicOrPartition`.
    pub fn read(
        &mut self,
        id: &SharePartitionId,
        leader_epoch: LeaderEpoch,
        effects: &mut ShareEffects,
    ) -> Result<ShareState, ResponseError> {
        let Kept { state, .. } = self.known(id)?;
        if state.leader_epoch > leader_epoch {
            return Err(ResponseError::FencedLeaderEpoch);
        }
        self.check_partition(id)?;
        let told = state.clone();
        if state.leader_epoch < leader_epoch {
            let update = Update {
                snapshot_epoch: state.snapshot_epoch,
                leader_epoch,
                start_offset: state.start_offset,
                complete: state.complete,
                batches: Vec::new(),
            };
            self.change(id, update, effects)?;
        }
        Ok(told)
    }

    /// # Errors
    /// As [`Self::read`], and `FencedStateEpoch` for a leader with an older state.
    pub fn write(
        &mut self,
        id: &SharePartitionId,
        write: &Write,
        effects: &mut ShareEffects,
    ) -> Result<(), ResponseError> {
        let Kept { state, .. } = self.known(id)?;
        self.check_creation(id, write.created_ms)?;
        if state.leader_epoch > write.leader_epoch {
            return Err(ResponseError::FencedLeaderEpoch);
        }
        if state.state_epoch > write.state_epoch {
            return Err(ResponseError::FencedStateEpoch);
        }
        self.check_partition(id)?;
        // Two writes may arrive in the wrong order. The start never moves back, and finished records stay finished.
        let complete = match write.start_offset.cmp(&state.start_offset) {
            std::cmp::Ordering::Less => state.complete,
            std::cmp::Ordering::Equal => state.complete.max(write.complete),
            std::cmp::Ordering::Greater => write.complete,
        };
        let start_offset = state.start_offset.max(write.start_offset);
        let batches = combined(&[], &write.batches, start_offset);
        let update = Update {
            snapshot_epoch: state.snapshot_epoch,
            leader_epoch: state.leader_epoch,
            start_offset,
            complete,
            batches,
        };
        self.change(id, update, effects)
    }

    /// Appends the change, or a snapshot after many changes.
    fn change(
        &mut self,
        id: &SharePartitionId,
        update: Update,
        effects: &mut ShareEffects,
    ) -> Result<(), ResponseError> {
        let known = self.known(id)?;
        let changed = known.state.updated(&update);
        let kept = if known.updates >= self.around.updates_per_snapshot {
            let state = changed.snapshot(effects.now_ms);
            effects.append(records::snapshot(id, &state));
            Kept { state, updates: 0 }
        } else {
            effects.append(records::update(id, &update));
            Kept { state: changed, updates: known.updates + 1 }
        };
        self.put(id, Some(kept), effects);
        Ok(())
    }

    /// The group's position.
    ///
    /// # Errors
    /// `UnknownTopicOrPartition`.
    pub fn progress(&self, id: &SharePartitionId) -> Result<Progress, ResponseError> {
        self.check_partition(id)?;
        let state = self.kept.get(id).map(|kept| &kept.state);
        Ok(state.map_or(
            Progress { state_epoch: NO_STATE_EPOCH, leader_epoch: 0, start_offset: NOT_BEGUN, complete: UNKNOWN },
            |state| Progress {
                state_epoch: state.state_epoch,
                leader_epoch: state.leader_epoch,
                start_offset: state.start_offset,
                complete: state.complete,
            },
        ))
    }

    /// Deletes the group's state in this partition, if there is one.
    pub fn delete(&mut self, id: &SharePartitionId, effects: &mut ShareEffects) {
        if self.kept.contains_key(id) {
            effects.append(records::removed(id));
            self.put(id, None, effects);
        }
    }

    /// Moves the groups back that are ahead of a lost tail (`lost_tails.rs`).
    pub fn follow_lost_tails(&mut self, image: &MetadataImage, effects: &mut ShareEffects) {
        let correct = |(id, Kept { state, .. }): (&SharePartitionId, &Kept)| {
            let partition = TopicIdPartition { topic_id: id.topic_id, partition: id.partition };
            let resumed_at = image.resumption_after(&partition, state.leader_epoch)?;
            let leader_epoch = image.last_lost_tail(&partition)?;

            let state = match lost_tails::corrected_start(state.start_offset, &state.batches, resumed_at) {
                Some(start_offset) => {
                    lost_tails::log_correction(id, start_offset);
                    ShareState::begun(state.state_epoch, start_offset, Some(state), effects.now_ms)
                }
                None => state.snapshot(effects.now_ms),
            };
            Some((id.clone(), ShareState { leader_epoch, ..state }))
        };

        let corrected: Vec<_> = self.kept.iter().filter_map(correct).collect();
        for (id, state) in corrected {
            effects.append(records::snapshot(&id, &state));
            self.put(&id, Some(Kept { state, updates: 0 }), effects);
            effects.cut();
        }
    }

    /// A partition that a restore has taken from the metadata can be added again, and is empty then.
    fn rewind_forgotten_partitions(&mut self, effects: &mut ShareEffects) {
        let rewind = |(id, Kept { state, .. }): (&SharePartitionId, &Kept)| {
            let is_forgotten = (1..=id.partition).contains(&(self.around.partition_count)(id.topic_id));
            let has_moved = (state.start_offset, state.leader_epoch) != (0, 0) || !state.batches.is_empty();
            (is_forgotten && has_moved).then(|| {
                lost_tails::log_correction(id, 0);
                let state = ShareState::begun(state.state_epoch, 0, Some(state), effects.now_ms);
                // The leader epochs of the new partition begin anew.
                (id.clone(), ShareState { leader_epoch: 0, ..state })
            })
        };

        let rewound: Vec<_> = self.kept.iter().filter_map(rewind).collect();
        for (id, state) in rewound {
            effects.append(records::snapshot(&id, &state));
            self.put(&id, Some(Kept { state, updates: 0 }), effects);
            effects.cut();
        }
    }

    /// Writes all states again if most records in the log are out of date. Returns whether it did: then older records are not needed any more.
    pub fn write_again(&mut self, effects: &mut ShareEffects) -> bool {
        if self.records <= 2 * self.kept.len() {
            return false;
        }
        self.records = 0;
        let ids: Vec<SharePartitionId> = self.kept.keys().cloned().collect();
        for id in ids {
            let Some(state) = self.kept.get(&id).map(|kept| kept.state.snapshot(effects.now_ms)) else { continue };
            effects.append(records::snapshot(&id, &state));
            self.put(&id, Some(Kept { state, updates: 0 }), effects);
            effects.cut();
        }
        true
    }

    fn replay_update(&mut self, id: SharePartitionId, update: &Update) {
        // Its snapshot is lost, or it is pruned and a newer one follows.
        const CREATED_MS: i64 = ANY_CREATION + 1;
        let without_snapshot =
            || Kept { state: ShareState::begun(NO_STATE_EPOCH, START_AFTER_LOSS, None, CREATED_MS), updates: 0 };
        let kept = self.kept.entry(id).or_insert_with(without_snapshot);
        if update.snapshot_epoch > kept.state.snapshot_epoch {
            // The missing snapshot may have moved the group back.
            kept.state.batches.clear();
            kept.state.snapshot_epoch = update.snapshot_epoch;
        }

        kept.state = kept.state.updated(update);
        kept.updates += 1;
    }

    fn check_for_loss(&mut self, offset: i64) {
        if self.next_offset.is_some_and(|expected| expected < offset) {
            self.replay_loss();
        } else if self.lost_tails.iter().any(|tail| tail.resumed_at == Some(offset)) {
            self.replace_first_positions();
        }
    }

    fn replay_loss(&mut self) {
        self.has_lost_records = true;
        self.replace_first_positions();
    }

    /// A lost record may have had the first position of any state that has none yet. Later records overrule this.
    fn replace_first_positions(&mut self) {
        for (id, kept) in self.kept.iter_mut().filter(|(_, kept)| kept.state.start_offset == NOT_BEGUN) {
            self.replaced_positions.push(id.clone());
            kept.state.start_offset = START_AFTER_LOSS;
        }
    }

    /// Deletes everything about these topics.
    pub fn topics_deleted(&mut self, topic_ids: &[uuid::Uuid], effects: &mut ShareEffects) {
        let mut gone: Vec<SharePartitionId> =
            self.kept.keys().filter(|id| topic_ids.contains(&id.topic_id)).cloned().collect();
        gone.sort();
        for id in gone {
            self.delete(&id, effects);
            effects.cut();
        }
    }
}

impl Shard for ShareShard {
    type Timer = ();
    type Followup = Before;
    type Job = ();
    type Outcome = ();

    /// Each record is an acknowledgement.
    fn may_be_lost(&self, _record: &CoordinatorRecord) -> bool {
        false
    }

    fn replay(&mut self, replayed: Replayed<'_>) {
        let Replayed::Record { key, value, offset, .. } = replayed else { return };
        self.check_for_loss(offset);
        self.next_offset = Some(offset + 1);
        self.records += 1;

        match records::read(key, value) {
            Ok(Some((id, records::Loaded::Snapshot(state)))) => {
                self.kept.insert(id, Kept { state, updates: 0 });
            }
            Ok(Some((id, records::Loaded::Update(update)))) => self.replay_update(id, &update),
            Ok(Some((id, records::Loaded::Removed))) => drop(self.kept.remove(&id)),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(partition = self.partition, offset, %error, "skipped an invalid record of a share group's state");
                self.replay_loss();
            }
        }
    }

    fn reached_end(&mut self, end_offset: i64) {
        self.check_for_loss(end_offset);
        if self.lost_tails.iter().any(|tail| tail.resumed_at.is_none()) {
            self.replace_first_positions();
        }
    }

    fn loaded(&mut self, effects: &mut Effects<Self>) {
        for id in std::mem::take(&mut self.replaced_positions) {
            if self.kept.get(&id).is_some_and(|kept| kept.state.start_offset == START_AFTER_LOSS) {
                tracing::warn!(%id, "a share group's first position may be lost, so it begins at the start of the partition");
            }
        }

        if self.has_lost_records {
            tracing::warn!(
                partition = self.partition,
                "__share_group_state has lost records. Share groups may get records again that they have acknowledged"
            );
        }
        tracing::info!(
            partition = self.partition,
            share_partitions = self.kept.len(),
            "loaded the state of share groups"
        );
        // Topics that were deleted while no coordinator was there to hear of it.
        let of_topics = self.kept.keys().map(|id| id.topic_id);
        let mut gone: Vec<uuid::Uuid> = of_topics.filter(|id| (self.around.was_deleted)(*id)).collect();
        gone.sort_unstable();
        gone.dedup();
        self.topics_deleted(&gone, effects);
        self.rewind_forgotten_partitions(effects);
    }

    fn timer(&mut self, (): (), _: &mut Effects<Self>) {}

    fn appended(&mut self, Before(id, before): Before, result: Result<(), &AppendError>, _: &mut Effects<Self>) {
        if result.is_err() {
            match before {
                Some(kept) => drop(self.kept.insert(id, kept)),
                None => drop(self.kept.remove(&id)),
            }
        }
    }

    fn work((): ()) {}

    fn worked(&mut self, (): (), _: &mut Effects<Self>) {}

    fn unload(&mut self) {}
}
