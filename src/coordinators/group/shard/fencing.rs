//! Fences the members of a group whose positions in memory may be ahead of a log (`../lost_tails.rs`).
//!
//! To a client this looks like a session timeout: it drops its positions, joins again and fetches the committed offsets.

use std::sync::Arc;
use tracing::warn;

use super::{GroupEffects, GroupShard, ShardTimer, millis};
use crate::cluster::decide::rewinds::Rewind;
use crate::group::classic::ClassicGroup;
use crate::group::kinds::Group;
use crate::group::offsets::OffsetKey;
use crate::group::streams::StreamsGroup;

impl GroupShard {
    fn has_reader(&self, key: &OffsetKey) -> bool {
        self.groups.get(&key.group).is_some_and(|group| group.member_count() > 0 && group.is_subscribed_to(&key.topic))
    }

    /// Whether a member reads this partition that would not notice a lost tail.
    pub(super) fn needs_fencing(&self, key: &OffsetKey) -> bool {
        // Without an offset, a fenced member would follow `auto.offset.reset`, and could skip even more.
        let committed = self.offsets.get(&key.group, &key.topic, key.partition);
        committed.is_some_and(|entry| entry.value.checked_epoch().is_none()) && self.has_reader(key)
    }

    /// Whether a member could skip records after the only broker went back.
    pub(super) fn may_skip_after(&self, group_id: &Arc<str>, rewind: Rewind) -> bool {
        // A restored node uses leader epochs again, so no client can notice the loss.
        let is_restored = rewind >= Rewind::Whole;
        let keys = self.offsets.keys_of(group_id);
        keys.iter().any(|key| if is_restored { self.has_reader(key) } else { self.needs_fencing(key) })
    }

    /// All members go, because any of them may have the partition during a rebalance.
    pub(super) fn fence_members(&mut self, group_id: &Arc<str>, effects: &mut GroupEffects) {
        let Some(group) = self.groups.get(group_id) else { return };
        warn!(group = %group_id, members = group.member_count(), "a partition may have lost records that this group had read. Its members must join again, so that they skip no new ones");

        if let Some(session_ms) = longest_classic_session_ms(group) {
            self.fenced_groups.insert(Arc::clone(group_id));
            effects.set_timer(ShardTimer::Fenced(Arc::clone(group_id)), millis(session_ms));
        }

        let fenced = match group {
            Group::Classic(_) => {
                self.with_classic(group_id, effects, ClassicGroup::dismiss_all);
                Ok(())
            }
            Group::Consumer(group) => {
                let member_ids: Vec<_> = group.members().map(|(id, _)| Arc::clone(id)).collect();
                self.fence(group_id, &member_ids, effects)
            }
            Group::Streams(group) => {
                let member_ids: Vec<_> = group.members().map(|(id, _)| Arc::clone(id)).collect();
                self.decide_on::<StreamsGroup, _>(group_id, effects, |draft, _| {
                    member_ids.iter().for_each(|member_id| draft.fence(member_id));
                    Ok(())
                })
            }
            // Its members keep no positions.
            Group::Share(_) => Ok(()),
        };
        debug_assert!(fenced.is_ok(), "the group exists, and no member stays that could need a migration");
    }
}

fn longest_classic_session_ms(group: &Group) -> Option<i32> {
    match group {
        Group::Classic(group) => group.members().map(|member| member.session_timeout_ms).max(),
        Group::Consumer(group) => {
            let classic = group.members().filter_map(|(_, member)| member.data.classic.as_ref());
            classic.map(|member| member.session_timeout_ms).max()
        }
        Group::Streams(_) | Group::Share(_) => None,
    }
}
