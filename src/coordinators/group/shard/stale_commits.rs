//! Chooses the commits that must be compared with their log's end (`../stale_commits.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::lost_tails::partition_id;
use super::{Followup, GroupEffects, GroupShard};
use crate::cluster::MetadataImage;
use crate::cluster::decide::forgotten_epochs::restored_in;
use crate::group::elapsed::is_over;
use crate::group::offsets::OffsetKey;
use crate::group::records::{CommittedOffset, Doubt, offset_record};
use crate::group::requests::{CommitPartition, CommitRequest};
use crate::types::{LeaderEpoch, TopicIdPartition};

/// One commit of a new record does not show that all clients have dropped their old offsets: it may be a reset, or come
/// from another member. This is the default of `max.poll.interval.ms`.
const DOUBT_AFTER_PASSING_MS: i64 = 300_000;

/// The commits that were compared with their log, each with the last loss before that.
pub type ComparedCommits = BTreeMap<OffsetKey, LeaderEpoch>;

/// An offset in a commit that may be of records that were lost.
pub(in crate::group) struct DoubtfulCommit {
    pub key: OffsetKey,
    pub offset: i64,
    pub leader_epoch: LeaderEpoch,
    /// Whether that is the epoch of the last record that the client has read.
    pub is_true_epoch: bool,
    /// An offset that skips no new records, or is corrected later. `None` if the group has none for this partition yet.
    pub safe_offset: Option<i64>,
    /// The first loss for which the group's offset is not corrected yet.
    pub missed_loss: Option<LeaderEpoch>,
    pub last_loss: Option<LeaderEpoch>,
    pub has_leader: bool,
    /// Its place among the request's topics, and among that topic's partitions.
    pub topic_place: usize,
    pub place: usize,
}

/// The first loss that a position from this epoch does not know of. A single node notes no lost tail for its restore.
pub(in crate::group) fn first_loss_after(
    image: &MetadataImage,
    id: &TopicIdPartition,
    leader_epoch: LeaderEpoch,
) -> Option<LeaderEpoch> {
    let restore = restored_in(image, id).filter(|restored_in| *restored_in > leader_epoch);
    image.lost_tail_after(id, leader_epoch).into_iter().chain(restore).min()
}

fn is_offline(image: &MetadataImage, key: &OffsetKey) -> bool {
    partition_id(image, key).and_then(|id| image.partition(&id)).is_some_and(|state| !state.has_leader())
}

/// Whether the metadata do not know yet where the log went on after its last loss.
fn awaits_report(image: &MetadataImage, key: &OffsetKey) -> bool {
    partition_id(image, key).is_some_and(|id| image.has_unlocated_loss(&id))
}

impl GroupShard {
    /// In the order of the request.
    pub(in crate::group) fn doubtful_commits(
        &self,
        request: &CommitRequest,
        in_transaction: bool,
    ) -> Vec<DoubtfulCommit> {
        let mut doubtful = Vec::new();
        let image = &self.environment.topics().image;
        let is_any_loss_known = self.was_rewound_lately || image.has_lost_tails();
        for (topic_place, topic) in request.topics.iter().enumerate() {
            for (place, commit) in topic.partitions.iter().enumerate() {
                let stored = || self.offsets.get(&request.group_id, &topic.name, commit.index);
                if !is_any_loss_known && stored().is_some_and(|stored| stored.value.doubt.is_none()) {
                    continue;
                }

                let (group, topic) = (Arc::clone(&request.group_id), Arc::clone(&topic.name));
                let key = OffsetKey { group, topic, partition: commit.index };
                let CommitPartition { offset, leader_epoch, .. } = *commit;
                if !self.is_doubtful(image, &key, offset, in_transaction) {
                    continue;
                }

                let is_true_epoch = self.true_epoch(request, in_transaction, &key, leader_epoch).is_some();
                let safe_offset = self.safe_offset(image, &key);
                let is_compared = if is_true_epoch {
                    // Otherwise `known_loss` judges it, which needs no leader.
                    self.has_unnoted_loss(image, &key)
                } else {
                    // People copy a group's offsets to a cluster before its records are there. But until the leader's
                    // report, only a comparison keeps a first offset from going back.
                    safe_offset.is_some() || request.generation >= 0 || in_transaction || awaits_report(image, &key)
                };
                if is_compared {
                    doubtful.push(DoubtfulCommit {
                        missed_loss: self.outdated(image, key.clone()).map(|outdated| outdated.losses.first),
                        last_loss: partition_id(image, &key).and_then(|id| image.last_lost_tail(&id)),
                        has_leader: !is_offline(image, &key),
                        key,
                        offset,
                        leader_epoch,
                        is_true_epoch,
                        safe_offset,
                        topic_place,
                        place,
                    });
                }
            }
        }
        doubtful
    }

    fn is_doubtful(&self, image: &MetadataImage, key: &OffsetKey, offset: i64, in_transaction: bool) -> bool {
        let Some(before) = self.offsets.get(&key.group, &key.topic, key.partition) else {
            return self.has_had_loss(image, key);
        };
        if self.is_outdated(image, key) {
            // Without a leader, a lower offset stays outdated and is corrected later. Records can come twice then.
            let may_go_back = is_offline(image, key) && !in_transaction;
            let is_harmless = offset == before.value.offset || (may_go_back && offset < before.value.offset);
            // A member that needs a fence must wait for it.
            return !is_harmless && !self.needs_fencing(key, true);
        }
        self.doubt_of(&before.value).is_some_and(|doubt| offset > doubt.above.max(before.value.offset))
    }

    fn has_had_loss(&self, image: &MetadataImage, key: &OffsetKey) -> bool {
        self.was_rewound_lately || partition_id(image, key).is_some_and(|id| first_loss_after(image, &id, -1).is_some())
    }

    /// Whether the partition's last loss may be one of a single node, which notes no lost tail.
    fn has_unnoted_loss(&self, image: &MetadataImage, key: &OffsetKey) -> bool {
        let is_restored = |id| restored_in(image, &id) > image.last_lost_tail(&id);
        self.was_rewound_lately
            || partition_id(image, key).is_some_and(|id| image.last_lost_tail(&id).is_none() || is_restored(id))
    }

    fn safe_offset(&self, image: &MetadataImage, key: &OffsetKey) -> Option<i64> {
        let value = &self.offsets.get(&key.group, &key.topic, key.partition)?.value;
        let doubt = value.doubt.filter(|_| !self.is_outdated(image, key));
        Some(doubt.map_or(value.offset, |doubt| doubt.above.max(value.offset)))
    }

    fn is_outdated(&self, image: &MetadataImage, key: &OffsetKey) -> bool {
        image.has_lost_tails() && self.outdated(image, key.clone()).is_some()
    }

    /// [`Self::doubt_all_offsets`] leaves some out, and a full disk may take none.
    fn doubt_of(&self, value: &CommittedOffset) -> Option<Doubt> {
        value.doubt.or(self.was_rewound_lately.then_some(Doubt::above(value.offset)))
    }

    /// [`CommittedOffset::doubt`] for a new commit.
    pub(super) fn doubt_after(
        &self,
        image: &MetadataImage,
        key: &OffsetKey,
        offset: i64,
        now_ms: i64,
    ) -> Option<Doubt> {
        let before = self.offsets.get(&key.group, &key.topic, key.partition);
        let Some(before) = before.filter(|_| !self.is_outdated(image, key)) else {
            // Nothing tells whether this is a record from before the loss.
            return self.has_had_loss(image, key).then_some(Doubt::above(offset));
        };

        let doubt = self.doubt_of(&before.value)?;
        if offset <= doubt.above.max(before.value.offset) {
            return Some(doubt);
        }
        match doubt.passed_at_ms {
            None => Some(Doubt { passed_at_ms: Some(now_ms), ..doubt }),
            Some(passed_at_ms) => (!is_over(passed_at_ms, DOUBT_AFTER_PASSING_MS, now_ms)).then_some(doubt),
        }
    }

    /// The only broker went back. The metadata note no lost tail for that, so the offsets must tell the next start.
    pub(super) fn doubt_all_offsets(&mut self, effects: &mut GroupEffects) {
        let keys: Vec<_> = self.groups.keys().flat_map(|group| self.offsets.keys_of(group)).collect();
        for key in keys {
            let Some(before) = self.offsets.get(&key.group, &key.topic, key.partition) else { continue };
            let value = CommittedOffset { doubt: Some(Doubt::above(before.value.offset)), ..before.value.clone() };
            // A later plain commit would win over the offset of an open transaction.
            let is_pending = self.offsets.has_pending(&key.group, &key.topic, key.partition);
            if value.offset < 0 || value == before.value || is_pending {
                continue;
            }

            effects.cut();
            effects.append(offset_record(&key.group, &key.topic, key.partition, &value));
            effects.follow_up(Followup::Offset(self.offsets.put(key, value)));
        }
    }
}
