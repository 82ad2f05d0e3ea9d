//! A member's next step towards its target. It first gives up partitions, and then gets new ones. It gets a partition
//! only when no other member has it, so no partition ever has two readers.
//!
//! ```text
//!              target changed                 all given up, all free
//!   Stable ----------------------> UnrevokedPartitions ---------------> Stable
//!     |                                    |  all given up, some not free  ^
//!     +------- nothing to give up -----> UnreleasedPartitions -------------+ free
//! ```

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::partitions::{Held, Partitions};
use super::{ConsumerGroup, Current, GroupError, Member, MemberState};
use crate::cluster::MetadataImage;

/// The input for a member's next step, besides the group.
pub struct Step<'a> {
    pub target_epoch: i32,
    pub target: &'a Partitions,
    /// The request has changed the member's topics. Partitions of other topics are revoked at once.
    pub subscription_changed: bool,
    /// The partitions that the member has. `None` if it did not send them.
    pub owned: Option<&'a Partitions>,
    pub image: &'a MetadataImage,
}

impl ConsumerGroup {
    /// Returns the member's new assignment, or `None` if nothing changes.
    ///
    /// # Errors
    /// `FencedMemberEpoch` if the member's state in the log is one of a later version.
    pub fn next_step(&self, member_id: &str, step: &Step<'_>) -> Result<Option<Current>, GroupError> {
        let Some(member) = self.members.get(member_id) else { return Ok(None) };
        let current = &member.current;
        let next = match current.state {
            MemberState::Stable if current.epoch != step.target_epoch => self.towards_target(member_id, member, step),
            MemberState::Stable if !step.subscription_changed => return Ok(None),
            MemberState::Stable => self.without_other_topics(member, step),
            MemberState::UnrevokedPartitions if !has_given_up(&current.revoking, step.owned) => {
                if !step.subscription_changed {
                    return Ok(None);
                }
                self.without_other_topics(member, step)
            }
            MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => {
                self.towards_target(member_id, member, step)
            }
            MemberState::Unknown => {
                if step.owned.is_none_or(|owned| !owned.is_empty()) {
                    let message = "The consumer group member is in a unknown state. The member must abandon all its partitions and rejoin.";
                    return Err(GroupError::new(ResponseError::FencedMemberEpoch, message));
                }
                self.towards_target(member_id, member, step)
            }
        };
        Ok(Some(next).filter(|next| next != current))
    }

    fn may_hold(&self, member: &Member, topic_id: &Uuid, image: &MetadataImage) -> bool {
        image.topic_name(topic_id).is_some_and(|name| self.has_topic(&member.data.subscription, name))
    }

    /// Revokes the topics that the member no longer subscribes to. The next target does the rest.
    fn without_other_topics(&self, member: &Member, step: &Step<'_>) -> Current {
        let current = &member.current;
        let (kept, lost): (Vec<_>, Vec<_>) =
            current.assigned.iter().partition(|(topic_id, ..)| self.may_hold(member, topic_id, step.image));
        if lost.is_empty() {
            return current.clone();
        }
        let revoking: Held = current.revoking.iter().chain(lost).collect();
        let next = Current { previous_epoch: current.epoch, assigned: kept.into_iter().collect(), ..current.clone() };
        if has_given_up(&revoking, step.owned) {
            return next;
        }
        Current { state: MemberState::UnrevokedPartitions, revoking, ..next }
    }

    fn towards_target(&self, member_id: &str, member: &Member, step: &Step<'_>) -> Current {
        let current = &member.current;
        let mut assigned = Held::default();
        let mut revoking = Held::default();
        for (topic_id, partition, epoch) in current.assigned.iter() {
            let stays = step.target.contains(&topic_id, partition) && self.may_hold(member, &topic_id, step.image);
            let held = if stays { &mut assigned } else { &mut revoking };
            held.insert(topic_id, partition, epoch);
        }
        if !has_given_up(&revoking, step.owned) {
            // The epoch stays until the member has given up its partitions.
            return Current {
                epoch: current.epoch,
                previous_epoch: current.epoch,
                state: MemberState::UnrevokedPartitions,
                assigned,
                revoking,
            };
        }
        let mut waits = false;
        for (topic_id, partitions) in step.target.topics() {
            if !self.may_hold(member, topic_id, step.image) {
                continue;
            }
            for &partition in partitions {
                if assigned.contains(topic_id, partition) {
                    continue;
                }
                // Partitions that the member itself was giving up are free for it.
                if self.owners.get(&(*topic_id, partition)).is_none_or(|owner| **owner == *member_id) {
                    assigned.insert(*topic_id, partition, step.target_epoch);
                } else {
                    waits = true;
                }
            }
        }
        Current {
            epoch: step.target_epoch,
            previous_epoch: current.epoch,
            state: if waits { MemberState::UnreleasedPartitions } else { MemberState::Stable },
            assigned,
            revoking: Held::default(),
        }
    }

    /// Whether other members still have partitions of this member's target.
    pub fn waits_for_others(&self, member_id: &str) -> bool {
        let Some(member) = self.members.get(member_id) else { return false };
        member.current.state == MemberState::UnreleasedPartitions
            && self.target(member_id).iter().any(|(topic_id, partition)| {
                !member.current.assigned.contains(&topic_id, partition)
                    && self.owners.contains_key(&(topic_id, partition))
            })
    }
}

/// Whether the member has given up all of these. A member that does not send its partitions has not, unless there are
/// none.
fn has_given_up(revoking: &Held, owned: Option<&Partitions>) -> bool {
    revoking.is_empty()
        || owned.is_some_and(|owned| !owned.iter().any(|(topic_id, partition)| revoking.contains(&topic_id, partition)))
}
