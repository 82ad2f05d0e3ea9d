//! What the groups of the newer protocols have in common: each decision is a list of changes, each change is one record,
//! and nothing else changes a group.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::{Followup, GroupEffects, GroupShard};
use crate::cluster::MetadataImage;
use crate::coordinator::records::CoordinatorRecord;
use crate::group::config::{GroupConfig, MemberSettings, StreamsSettings};
use crate::group::consumer::change::{Changes, Loaded, Logged};
use crate::group::consumer::{self, Change, ConsumerGroup, Draft, GroupError, Surroundings};
use crate::group::environment::{consumer_settings, share_settings, streams_settings};
use crate::group::kinds::{Group, GroupKind};
use crate::group::share::{self, ShareChange, ShareGroup};
use crate::group::streams::{self, StreamsChange, StreamsGroup};

/// Maximum number of targets in one batch, where they may be split. With some dozens of partitions each, this is well
/// below `max.message.bytes`.
const TARGETS_PER_BATCH: usize = 1_000;

/// Where the types of groups differ.
pub(super) trait Recorded: Logged + Sized {
    const KIND: GroupKind;
    type Settings;

    fn new(group_id: Arc<str>) -> Self;
    fn of(group: &mut Group) -> Option<&mut Self>;
    fn into_group(self) -> Group;
    fn settings(group_id: &Arc<str>, config: &GroupConfig, image: &MetadataImage) -> Self::Settings;
    fn forget_soft_state(&mut self);
    /// Notes the time of the group's last record, if the group can have offsets.
    fn note_change(&mut self, _at_ms: i64) {}
    fn followup(group_id: Arc<str>, undo: Vec<Self::Change>) -> Followup;
    fn record(group_id: &str, change: &Self::Change) -> CoordinatorRecord;
    /// Whether the change creates a missing group.
    fn says_something(change: &Self::Change) -> bool;
    fn brings_member(change: &Self::Change) -> bool;
    /// Whether the change is the target of one of many members, which may be split into several batches.
    fn may_split(_: &Self::Change) -> bool {
        false
    }
}

impl Recorded for ConsumerGroup {
    const KIND: GroupKind = GroupKind::Consumer;
    type Settings = MemberSettings;

    fn new(group_id: Arc<str>) -> Self {
        Self::new(group_id)
    }

    fn of(group: &mut Group) -> Option<&mut Self> {
        if let Group::Consumer(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Consumer(Box::new(self))
    }

    fn settings(group_id: &Arc<str>, config: &GroupConfig, image: &MetadataImage) -> MemberSettings {
        consumer_settings(group_id, config, image)
    }

    fn forget_soft_state(&mut self) {
        self.forget_soft_state();
    }

    fn note_change(&mut self, at_ms: i64) {
        self.changed_at_ms = at_ms;
    }

    fn followup(group_id: Arc<str>, undo: Vec<Change>) -> Followup {
        Followup::Changes { group_id, undo }
    }

    fn record(group_id: &str, change: &Change) -> CoordinatorRecord {
        consumer::records::record(group_id, change)
    }

    fn says_something(change: &Change) -> bool {
        change.says_something()
    }

    fn brings_member(change: &Change) -> bool {
        matches!(change, Change::Member(_, Some(_)))
    }

    fn may_split(change: &Change) -> bool {
        matches!(change, Change::Target(..))
    }
}

impl Recorded for ShareGroup {
    const KIND: GroupKind = GroupKind::Share;
    type Settings = MemberSettings;

    fn new(group_id: Arc<str>) -> Self {
        Self::new(group_id)
    }

    fn of(group: &mut Group) -> Option<&mut Self> {
        if let Group::Share(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Share(Box::new(self))
    }

    fn settings(group_id: &Arc<str>, config: &GroupConfig, image: &MetadataImage) -> MemberSettings {
        share_settings(group_id, config, image)
    }

    fn forget_soft_state(&mut self) {
        self.forget_soft_state();
    }

    fn followup(group_id: Arc<str>, undo: Vec<ShareChange>) -> Followup {
        Followup::ShareChanges { group_id, undo }
    }

    fn record(group_id: &str, change: &ShareChange) -> CoordinatorRecord {
        share::records::record(group_id, change)
    }

    fn says_something(change: &ShareChange) -> bool {
        change.says_something()
    }

    fn brings_member(change: &ShareChange) -> bool {
        matches!(change, ShareChange::Member(_, Some(_)))
    }
}

impl Recorded for StreamsGroup {
    const KIND: GroupKind = GroupKind::Streams;
    type Settings = StreamsSettings;

    fn new(group_id: Arc<str>) -> Self {
        Self::new(group_id)
    }

    fn of(group: &mut Group) -> Option<&mut Self> {
        if let Group::Streams(group) = group { Some(group) } else { None }
    }

    fn into_group(self) -> Group {
        Group::Streams(Box::new(self))
    }

    fn settings(group_id: &Arc<str>, config: &GroupConfig, image: &MetadataImage) -> StreamsSettings {
        streams_settings(group_id, config, image)
    }

    fn forget_soft_state(&mut self) {
        self.forget_soft_state();
    }

    fn note_change(&mut self, at_ms: i64) {
        self.changed_at_ms = at_ms;
    }

    fn followup(group_id: Arc<str>, undo: Vec<StreamsChange>) -> Followup {
        Followup::StreamsChanges { group_id, undo }
    }

    fn record(group_id: &str, change: &StreamsChange) -> CoordinatorRecord {
        streams::records::record(group_id, change)
    }

    fn says_something(change: &StreamsChange) -> bool {
        change.says_something()
    }

    fn brings_member(change: &StreamsChange) -> bool {
        matches!(change, StreamsChange::Member(_, Some(_)))
    }
}

impl GroupShard {
    /// Applies a record while loading. It replaces a group of another type.
    pub(super) fn replay_change<G: Recorded>(
        &mut self,
        group_id: Arc<str>,
        loaded: Loaded<G::Change>,
        timestamp_ms: i64,
    ) {
        let group = self.groups.get_mut(&group_id).and_then(G::of);
        match (loaded, group) {
            (Loaded::Change(change), Some(group)) => {
                group.apply(change);
                group.note_change(timestamp_ms);
            }
            (Loaded::Change(change), None) if G::says_something(&change) => {
                let mut group = G::new(group_id.clone());
                group.apply(change);
                group.note_change(timestamp_ms);
                self.groups.insert(group_id, group.into_group());
            }
            (Loaded::Removed, Some(_)) => drop(self.groups.remove(&group_id)),
            (Loaded::Change(_) | Loaded::Removed, None) => {}
        }
    }

    /// Runs a decision on a group. An error reverts all its changes.
    ///
    /// # Errors
    /// `GroupIdNotFound` if there is no such group of this type, otherwise the errors of `decide`.
    pub(super) fn decide_on<G: Recorded, R>(
        &mut self,
        group_id: &str,
        effects: &mut GroupEffects,
        decide: impl FnOnce(&mut Draft<'_, G>, &mut Surroundings<'_, G::Settings>) -> Result<R, GroupError>,
    ) -> Result<R, GroupError> {
        let (config, topics) = (self.environment.config(), self.environment.topics());
        let found = self.groups.get_mut(group_id).and_then(|group| {
            let group_id = group.id().clone();
            G::of(group).map(|group| (group_id, group))
        });
        let Some((group_id, group)) = found else { return Err(self.not_found::<G>(group_id)) };
        let settings = G::settings(&group_id, &config, &topics.image);
        let (hashes, now_ms) = (&mut self.hashes, effects.now_ms);
        let mut around = Surroundings { config: &config, settings, topics: &topics, hashes, now_ms, shown: None };
        let mut draft = Draft::new(group);
        let decided = decide(&mut draft, &mut around)?;
        let changes = draft.finish();
        if !changes.made.is_empty() {
            group.note_change(now_ms);
        }
        Self::append_changes::<G>(&group_id, changes, effects);
        Ok(decided)
    }

    pub(super) fn not_found<G: Recorded>(&self, group_id: &str) -> GroupError {
        let message = match self.groups.get(group_id) {
            Some(_) => format!("Group {group_id} is not a {} group.", G::KIND.name()),
            None => format!("Group {group_id} not found."),
        };
        GroupError::new(ResponseError::GroupIdNotFound, message)
    }

    /// Puts a decision's changes into the log. Many targets may be split into several batches, and a batch that
    /// fails takes the later ones along. A target takes effect with its last record, so a part of one has no effect.
    pub(super) fn append_changes<G: Recorded>(
        group_id: &Arc<str>,
        changes: Changes<G::Change>,
        effects: &mut GroupEffects,
    ) {
        let Changes { made, mut undo, timers } = changes;
        let (mut targets, mut in_batch) = (0, 0);
        for change in &made {
            let may_split = G::may_split(change);
            if may_split && targets >= TARGETS_PER_BATCH {
                // The first changes are at the end.
                let of_batch = undo.split_off(undo.len() - in_batch);
                effects.follow_up(G::followup(group_id.clone(), of_batch));
                effects.continue_in_next_batch();
                (targets, in_batch) = (0, 0);
            }
            effects.append(G::record(group_id, change));
            targets = if may_split { targets + 1 } else { 0 };
            in_batch += 1;
        }
        if !undo.is_empty() {
            effects.follow_up(G::followup(group_id.clone(), undo));
        }
        Self::set_member_timers(group_id, timers, effects);
    }

    /// Reverts changes whose records could not be stored. Members that exist again get new sessions.
    pub(super) fn take_back<G: Recorded>(
        &mut self,
        group_id: &Arc<str>,
        undo: Vec<G::Change>,
        effects: &mut GroupEffects,
    ) {
        let Some(group) = self.groups.get_mut(group_id).and_then(G::of) else { return };
        let brings_members = undo.iter().any(G::brings_member);
        undo.into_iter().for_each(|change| drop(group.apply(change)));
        group.forget_soft_state();
        if brings_members {
            self.begin_sessions(group_id, effects);
        }
    }
}
