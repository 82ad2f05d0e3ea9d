//! The mark that says that this shard may have lost committed offsets (`../lost_offsets.rs`).
//!
//! It is the only offset of a group of its own. So it needs no new kind of record, every replica has it, and people can
//! see and delete it. It expires after `offsets.retention.minutes`, as the lost offsets of an idle group would have.

use kafka_protocol::ResponseError;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

use super::{Followup, GroupEffects, GroupShard, ShardTimer};
use crate::coordinator::partition_for;
use crate::group::offsets::OffsetKey;
use crate::group::records::{CommittedOffset, Fencing, offset_record};
use crate::types::topic_name::GROUP_METADATA_TOPIC;

pub const LOSS_MARK_PREFIX: &str = "__lost-offsets-";

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A name that belongs to this partition, so that DeleteGroups finds the group.
fn mark_group(partition: i32, partition_count: i32) -> Option<Arc<str>> {
    let mut names = (0..u32::MAX).map(|number| format!("{LOSS_MARK_PREFIX}{number}-in-partition-{partition}"));
    names.find(|name| partition_for(name, partition_count) == partition).map(Arc::from)
}

impl GroupShard {
    /// Whether a group without an offset may have had one.
    pub(in crate::group) fn may_have_lost_offsets(&self) -> bool {
        let is_stored = |key: &OffsetKey| self.offsets.get(&key.group, &key.topic, key.partition).is_some();
        self.has_unmarked_loss || self.loss_mark.as_ref().is_some_and(is_stored)
    }

    /// That group reads nothing, so it must not show a lag.
    pub(in crate::group) fn is_loss_mark(&self, group_id: &str) -> bool {
        self.loss_mark.as_ref().is_some_and(|key| *key.group == *group_id)
    }

    /// For a loss after the load. This shard still has the offsets, but the next one may not even see the damage.
    pub(in crate::group) fn mark_later_loss(&mut self, effects: &mut GroupEffects) {
        if !std::mem::replace(&mut self.has_unmarked_loss, true) {
            self.find_or_put_loss_mark(effects);
        }
    }

    pub(super) fn find_or_put_loss_mark(&mut self, effects: &mut GroupEffects) {
        if !self.has_unmarked_loss && !self.groups.keys().any(|group_id| group_id.starts_with(LOSS_MARK_PREFIX)) {
            return;
        }
        let topics = self.environment.topics();
        let partition_count = topics.image.topic(GROUP_METADATA_TOPIC).map_or(0, |topic| topic.partition_count());
        if self.partition >= partition_count {
            return;
        }
        let Some(group) = mark_group(self.partition, partition_count) else { return };

        let topic = GROUP_METADATA_TOPIC.into();
        self.loss_mark = Some(OffsetKey { group: Arc::clone(&group), topic, partition: self.partition });
        if self.may_have_lost_offsets() {
            warn!(
                partition = self.partition,
                "committed offsets may be lost, so groups without one begin at the log start, also new groups. That ends after offsets.retention.minutes, or with `ottla consumer-groups --bootstrap-server HOST:PORT --delete --group {group}`"
            );
        }
        if self.has_unmarked_loss {
            self.put_loss_mark(effects);
        }
    }

    pub(super) fn put_loss_mark(&mut self, effects: &mut GroupEffects) {
        let Some(key) = self.loss_mark.clone() else { return };
        let value = CommittedOffset {
            offset: -1,
            leader_epoch: -1,
            metadata: Arc::from(""),
            commit_timestamp_ms: effects.now_ms,
            expire_timestamp_ms: None,
            topic_id: self.environment.topics().image.topic_id(GROUP_METADATA_TOPIC).unwrap_or_default(),
            known_loss: None,
            doubt: None,
            fencing: Fencing::Always,
        };

        effects.append(offset_record(&key.group, &key.topic, key.partition, &value));
        self.ensure_simple_group(&key.group, effects.now_ms, Some(&mut *effects));
        effects.follow_up(Followup::Offset(self.offsets.put(key, value)));
        effects.follow_up(Followup::LossMark);
        effects.cut();
    }

    pub(super) fn loss_mark_stored(&mut self, error: Option<ResponseError>, effects: &mut GroupEffects) {
        if error.is_some() {
            effects.set_timer(ShardTimer::MarkLossAgain, RETRY_PAUSE);
        } else {
            self.has_unmarked_loss = false;
            effects.note_recorded_loss();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_a_name_for_its_mark() {
        for count in [1, 31, 50, 64, 200] {
            assert!((0..count).all(|partition| mark_group(partition, count).is_some()), "{count}");
        }
    }
}
