//! Changes of a group. Each change is one record in the log. Decisions and loading use the same code.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use super::partitions::{Held, Partitions};
use super::{ConsumerGroup, Current, Member, MemberData, MemberState, ResolvedRegex};

/// The content of one record. `None` removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Group {
        epoch: i32,
        metadata_hash: i64,
    },
    Member(Arc<str>, Option<Box<MemberData>>),
    Current(Arc<str>, Option<Box<Current>>),
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// Comes after the targets of the same epoch.
    TargetMade {
        epoch: i32,
        timestamp_ms: i64,
    },
    Regex(Arc<str>, Option<ResolvedRegex>),
    /// Whether the record about topics exists that Kafka wrote before 4.1.
    OldMetadata(bool),
}

impl Change {
    /// Whether the change creates a missing group. Changes that only remove something do not.
    pub fn says_something(&self) -> bool {
        match self {
            Self::Group { .. } => true,
            Self::Member(_, data) => data.is_some(),
            Self::Current(_, current) => current.is_some(),
            Self::Target(_, target) => target.is_some(),
            Self::TargetMade { epoch, .. } => *epoch >= 0,
            Self::Regex(_, resolved) => resolved.is_some(),
            Self::OldMetadata(is_there) => *is_there,
        }
    }
}

impl ConsumerGroup {
    /// Makes the change, and returns the change that reverts it. Revert the last change first.
    pub fn apply(&mut self, change: Change) -> Change {
        match change {
            Change::Group { epoch, metadata_hash } => Change::Group {
                epoch: std::mem::replace(&mut self.epoch, epoch),
                metadata_hash: std::mem::replace(&mut self.metadata_hash, metadata_hash),
            },
            Change::Member(member_id, Some(data)) => self.put_member(member_id, *data),
            Change::Member(member_id, None) => {
                let removed = self.members.remove(&member_id);
                if let Some(member) = &removed {
                    self.count_data(&member_id, &member.data, false);
                    self.count_current(&member_id, &member.current, false);
                }
                Change::Member(member_id, removed.map(|member| Box::new(member.data)))
            }
            Change::Current(member_id, current) => self.put_current(member_id, current.map(|current| *current)),
            Change::Target(member_id, target) => {
                let before = match target {
                    Some(target) => self.targets.insert(member_id.clone(), target),
                    None => self.targets.remove(&member_id),
                };
                Change::Target(member_id, before)
            }
            Change::TargetMade { epoch, timestamp_ms } => Change::TargetMade {
                epoch: std::mem::replace(&mut self.target_epoch, epoch),
                timestamp_ms: std::mem::replace(&mut self.target_timestamp_ms, timestamp_ms),
            },
            Change::Regex(regex, resolved) => {
                let before = match resolved {
                    Some(resolved) => self.regexes.insert(regex.clone(), resolved),
                    None => self.regexes.remove(&regex),
                };
                Change::Regex(regex, before)
            }
            Change::OldMetadata(is_there) => {
                Change::OldMetadata(std::mem::replace(&mut self.has_old_metadata, is_there))
            }
        }
    }

    fn put_member(&mut self, member_id: Arc<str>, mut data: MemberData) -> Change {
        // Members with equal subscriptions share one object.
        if let Some((shared, _)) = self.subscriptions.get_key_value(&data.subscription) {
            data.subscription = shared.clone();
        }
        self.count_data(&member_id, &data, true);
        let Some(member) = self.members.get_mut(&member_id) else {
            let member = Member { data, current: Current::default() };
            self.count_current(&member_id, &member.current, true);
            self.members.insert(member_id.clone(), member);
            return Change::Member(member_id, None);
        };
        let before = std::mem::replace(&mut member.data, data);
        self.count_data(&member_id, &before, false);
        Change::Member(member_id, Some(Box::new(before)))
    }

    fn put_current(&mut self, member_id: Arc<str>, current: Option<Current>) -> Change {
        // In a compacted log, a record may come before the member's own record.
        let is_new = !self.members.contains_key(&member_id);
        if is_new && current.is_none() {
            return Change::Current(member_id, None);
        }
        if is_new {
            self.put_member(member_id.clone(), MemberData::default());
        }
        let current = current.unwrap_or_else(Current::of_one_that_left);
        let before = self.members.get(&member_id).map(|member| member.current.clone()).unwrap_or_default();
        self.count_current(&member_id, &before, false);
        self.count_current(&member_id, &current, true);
        if let Some(member) = self.members.get_mut(&member_id) {
            member.current = current;
        }
        Change::Current(member_id, Some(Box::new(before)))
    }

    /// Updates the fields that are computed from the members. Call it with `true` for the new data first, then with
    /// `false` for the old, so that shared parts stay.
    fn count_data(&mut self, member_id: &Arc<str>, data: &MemberData, add: bool) {
        count(&mut self.subscriptions, &data.subscription, add);
        if !data.subscription.regex.is_empty() {
            count(&mut self.regex_members, &data.subscription.regex, add);
        }
        if let Some(assignor) = &data.assignor {
            let members = self.assignors.entry(assignor.clone()).or_insert(0);
            *members = if add { *members + 1 } else { members.saturating_sub(1) };
            if *members == 0 {
                self.assignors.remove(assignor);
            }
        }
        if let Some(classic) = &data.classic {
            self.classic_members = if add { self.classic_members + 1 } else { self.classic_members.saturating_sub(1) };
            classic.protocols.iter().for_each(|protocol| count(&mut self.classic_protocols, &protocol.name, add));
        }
        if let Some(instance_id) = &data.instance_id {
            if add {
                self.static_members.insert(instance_id.clone(), member_id.clone());
            } else if self.static_members.get(instance_id) == Some(member_id)
                && self
                    .members
                    .get(member_id)
                    .is_none_or(|member| member.data.instance_id.as_ref() != Some(instance_id))
            {
                self.static_members.remove(instance_id);
            }
        }
    }

    fn count_current(&mut self, member_id: &Arc<str>, current: &Current, add: bool) {
        if current.state == MemberState::Stable {
            count(&mut self.stable, &current.epoch, add);
        }
        for (topic_id, partition) in held(&current.assigned).chain(held(&current.revoking)) {
            if add {
                self.owners.insert((topic_id, partition), member_id.clone());
            } else if self.owners.get(&(topic_id, partition)) == Some(member_id) {
                self.owners.remove(&(topic_id, partition));
            }
        }
    }
}

fn held(partitions: &Held) -> impl Iterator<Item = (uuid::Uuid, i32)> {
    partitions.iter().map(|(topic_id, partition, _)| (topic_id, partition))
}

fn count<K: Clone + Eq + Hash>(counts: &mut HashMap<K, usize>, key: &K, add: bool) {
    match counts.get_mut(key) {
        Some(count) if add => *count += 1,
        Some(count) if *count > 1 => *count -= 1,
        Some(_) => {
            counts.remove(key);
        }
        None if add => {
            counts.insert(key.clone(), 1);
        }
        None => {}
    }
}

/// A deadline of a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberTimer {
    Session(Arc<str>),
    /// To give up its partitions.
    Revocation(Arc<str>),
    /// For a classic member, to join again.
    Join(Arc<str>),
    /// For a classic member, to send SyncGroup.
    Sync(Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimerCall {
    Set(MemberTimer, i32),
    /// Does not change a timer that is already set.
    SetIfAbsent(MemberTimer, i32),
    Cancel(MemberTimer),
}

/// A group whose state is exactly what the records in the log say.
pub trait Logged {
    type Change: Clone;

    /// Makes the change, and returns the change that reverts it. Revert the last change first.
    fn apply(&mut self, change: Self::Change) -> Self::Change;
}

impl Logged for ConsumerGroup {
    type Change = Change;

    fn apply(&mut self, change: Change) -> Change {
        Self::apply(self, change)
    }
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loaded<C = Change> {
    Change(C),
    /// The group is removed.
    Removed,
}

/// The changes of one decision, and how to revert them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes<C = Change> {
    pub made: Vec<C>,
    /// The last one first.
    pub undo: Vec<C>,
    pub timers: Vec<TimerCall>,
}

/// A group during one decision. Each change takes effect at once, so the next steps see it. Dropping a draft without
/// [`Draft::finish`] reverts all of them.
pub struct Draft<'a, G: Logged = ConsumerGroup> {
    group: &'a mut G,
    made: Vec<G::Change>,
    undo: Vec<G::Change>,
    timers: Vec<TimerCall>,
}

impl<'a, G: Logged> Draft<'a, G> {
    pub fn new(group: &'a mut G) -> Self {
        Self { group, made: Vec::new(), undo: Vec::new(), timers: Vec::new() }
    }

    pub fn make(&mut self, change: G::Change) {
        self.undo.push(self.group.apply(change.clone()));
        self.made.push(change);
    }

    pub fn timer(&mut self, call: TimerCall) {
        self.timers.push(call);
    }

    /// For fields that are not in the log. These changes are not reverted.
    pub fn soft(&mut self) -> &mut G {
        self.group
    }

    pub fn finish(mut self) -> Changes<G::Change> {
        let mut undo = std::mem::take(&mut self.undo);
        undo.reverse();
        Changes { made: std::mem::take(&mut self.made), undo, timers: std::mem::take(&mut self.timers) }
    }
}

impl<G: Logged> std::ops::Deref for Draft<'_, G> {
    type Target = G;

    fn deref(&self) -> &G {
        self.group
    }
}

impl<G: Logged> Drop for Draft<'_, G> {
    fn drop(&mut self) {
        while let Some(undo) = self.undo.pop() {
            self.group.apply(undo);
        }
    }
}
