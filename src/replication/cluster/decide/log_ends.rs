//! What brokers still have of partitions that nobody leads, and who of them should lead.
//!
//! The metadata say who was in sync. After several failures at once, that may be nobody any more: one broker has lost its disk, and the others were without power, so each may
//! lack its newest records. Then only the logs themselves show who has most. The log with the newest last epoch, and of those the longest, has all that was committed,
//! unless its tail is contested ([`super::tails`]).

use serde::{Deserialize, Serialize};
use std::collections::HashMap;

use super::raised_minimums;
use super::tails::{Tail, was_left_behind};
use crate::cluster::metadata::image::{MetadataImage, Topic};
use crate::cluster::metadata::record::PartitionState;
use crate::types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// What one broker has of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaEnd {
    pub id: TopicIdPartition,
    /// Since when nobody leads: the broker appends nothing in this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of its last record, and the offset after it. `None` if it has nothing.
    pub last: Option<(LeaderEpoch, i64)>,
    /// Whether each record was on the disk before it was acknowledged, so that no power failure can have taken any.
    pub is_synced: bool,
    /// The first offset where records may be missing before the last one: some were damaged.
    pub gap: Option<i64>,
    /// Its high watermark. The leader's may have been further.
    pub committed: i64,
}

const UNKNOWN_OFFSET: i64 = -1;

impl ReplicaEnd {
    /// The replica may be in an offline log directory. It cannot lead now, but may come back with the longest log.
    pub fn offline(id: TopicIdPartition, leader_epoch: LeaderEpoch) -> Self {
        Self { id, leader_epoch, last: None, is_synced: false, gap: None, committed: UNKNOWN_OFFSET }
    }

    fn is_offline(&self) -> bool {
        self.committed == UNKNOWN_OFFSET
    }

    /// Whether the other one has nothing that is missing here. It may have begun to copy everything again.
    fn covers(&self, other: &Self) -> bool {
        let (Some(gap), Some((_, own_end)), Some((_, other_end))) = (self.gap, self.last, other.last) else {
            return false;
        };
        // A longer log of an older epoch has a discarded tail. A repair leaves a gap at the very end.
        other.gap.is_none() && other_end.min(own_end) <= gap && other.last <= self.last
    }

    /// Whether its newest records were never committed, although their epoch is newer than all that the last leader has. That one synced each record, so it
    /// led without them, and may have committed older ones in their place. Unless it is from a backup or a snapshot, which only a high watermark can show.
    fn is_abandoned(&self, last_leader: &Self) -> bool {
        let (Some((own_epoch, _)), Some((epoch, end_offset))) = (self.last, last_leader.last) else { return false };
        last_leader.is_synced && last_leader.gap.is_none() && epoch < own_epoch && self.committed < end_offset
    }
}

/// A partition that could get a leader, but that one may have less than another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Undecided {
    pub id: TopicIdPartition,
    /// Since when nobody leads.
    leader_epoch: LeaderEpoch,
}

/// Whether a later leader has replaced the tail of a log. Either way, only a person elects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    Possible,
    Likely,
}

/// Who led last, if nobody is left that has all records for sure.
fn last_leader(state: &PartitionState) -> Option<BrokerId> {
    let rare = state.rare.as_deref()?;
    let is_in_doubt = !state.has_leader() && state.isr.is_empty() && rare.eligible_leader_replicas.is_empty();
    rare.last_known_elr.first().copied().filter(|_| is_in_doubt)
}

/// As [`last_leader`], but `None` until the first election after a restore: then that broker may never have led. The same
/// holds if the list has several brokers, which are former replicas (`given_up.rs`).
fn known_last_leader(image: &MetadataImage, id: &TopicIdPartition, state: &PartitionState) -> Option<BrokerId> {
    let is_alone = state.rare.as_ref().is_some_and(|rare| rare.last_known_elr.len() == 1);
    last_leader(state).filter(|_| is_alone && !(image.was_restored_after(-1) && image.awaits_resumption(id)))
}

/// What the brokers have told the quorum's leader.
#[derive(Clone, Debug, Default)]
pub struct LogEnds(HashMap<BrokerId, Told>);

#[derive(Clone, Debug)]
struct Told {
    broker_epoch: i64,
    ends: HashMap<TopicIdPartition, ReplicaEnd>,
    tails: HashMap<TopicIdPartition, Tail>,
}

impl LogEnds {
    /// Replaces what the broker had told before.
    pub fn note(&mut self, broker: BrokerId, broker_epoch: i64, ends: &[ReplicaEnd]) {
        self.note_with_tails(broker, broker_epoch, ends, Vec::new());
    }

    /// `tails` has the order of `ends`. Older versions tell none.
    pub fn note_with_tails(&mut self, broker: BrokerId, broker_epoch: i64, ends: &[ReplicaEnd], tails: Vec<Tail>) {
        let tails = ends.iter().map(|end| end.id).zip(tails).collect();
        let ends = ends.iter().map(|end| (end.id, *end)).collect();
        self.0.insert(broker, Told { broker_epoch, ends, tails });
    }

    /// What a broker has told. An empty log has no last record, but all offsets below its start were committed. So it gets
    /// an epoch with which it loses to longer logs, and beats shorter ones unless it is from before a rewind.
    fn of(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> Option<ReplicaEnd> {
        let end = self.as_told(image, id, state, broker)?;
        let Some((own_epoch, own_end)) = self.empty_end(image, id, state, broker) else { return Some(end) };

        let all = || state.replicas.iter().filter_map(|other| self.as_told(image, id, state, *other)?.last);
        let epoch = match all().filter(|(_, end_offset)| *end_offset > own_end).min() {
            Some((epoch, _)) => epoch,
            None if image.rewound_in(id) > Some(own_epoch) => own_epoch,
            None => all().max()?.0,
        };
        Some(ReplicaEnd { last: Some((epoch, own_end)), ..end })
    }

    /// The epoch and the end of a log without records.
    fn empty_end(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> Option<(LeaderEpoch, i64)> {
        let start_offset = self.tail(id, broker)?.start_offset;
        self.as_told(image, id, state, broker)?.last.filter(|(_, end_offset)| *end_offset == start_offset)
    }

    fn tail(&self, id: &TopicIdPartition, broker: BrokerId) -> Option<&Tail> {
        self.0.get(&broker)?.tails.get(id)
    }

    fn as_told(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> Option<ReplicaEnd> {
        let told = self.0.get(&broker)?;
        let is_current = image.broker(broker).is_some_and(|now| now.epoch == told.broker_epoch);
        let end = told.ends.get(id).filter(|end| is_current && end.leader_epoch == state.leader_epoch)?;

        // After a restore, another broker may have reported a loss since. This one tells again when it has heard of it.
        let last_epoch = end.last.map_or(-1, |(epoch, _)| epoch);
        let is_outdated = told
            .tails
            .get(id)
            .is_some_and(|tail| tail.begins_committed && was_left_behind(image, id, last_epoch, tail.matched_epoch));
        (!is_outdated).then_some(*end)
    }

    /// Whether a broker that could lead one of these topics' partitions has not told yet what it has.
    pub fn is_awaited(&self, image: &MetadataImage, concerns: impl Fn(&Topic) -> bool) -> bool {
        image.topics().any(|topic| {
            let orphans = (0..).zip(&topic.partitions).filter(|(_, state)| !state.has_leader());
            let mut orphans = orphans.peekable();
            orphans.peek().is_some()
                && concerns(topic)
                && orphans.any(|(partition, state)| {
                    let id = TopicIdPartition { topic_id: topic.id, partition };
                    let mut active = state.replicas.iter().filter(|broker| image.is_active(**broker));
                    active.any(|broker| self.of(image, &id, state, *broker).is_none())
                })
        })
    }

    /// The partitions whose last leader is active again and has told what it has, or whose other replicas suffice.
    pub fn undecided(&self, image: &MetadataImage) -> impl Iterator<Item = Undecided> {
        let active = self.0.iter().filter(move |(broker, _)| image.is_active(**broker));
        active.flat_map(move |(broker, told)| {
            told.ends.keys().filter_map(move |id| {
                let state = image.partition(id).filter(|state| self.candidate(image, id, state) == Some(*broker))?;
                self.of(image, id, state, *broker).map(|end| Undecided { id: *id, leader_epoch: end.leader_epoch })
            })
        })
    }

    /// The one broker by which a partition is undecided.
    fn candidate(&self, image: &MetadataImage, id: &TopicIdPartition, state: &PartitionState) -> Option<BrokerId> {
        last_leader(state).filter(|broker| image.is_active(*broker)).or_else(|| {
            let topic = image.topic_by_id(&id.topic_id)?;
            let only_waits = self.suffice(image, topic, id, state) && self.may_drop_records(image, id);
            only_waits.then(|| self.best(image, id, state))?
        })
    }

    /// The replicas that may still come and tell what they have. A broker that people have unregistered will not.
    pub fn silent(&self, image: &MetadataImage, id: &TopicIdPartition) -> Vec<BrokerId> {
        let Some(state) = image.partition(id) else { return Vec::new() };
        let has_told =
            |broker| image.is_active(broker) && self.of(image, id, state, broker).is_some_and(|end| !end.is_offline());
        let replicas =
            state.replicas.iter().copied().filter(|broker| image.expects_broker(*broker) && !has_told(*broker));

        // After a restore, any broker may have one (`forgotten_replicas.rs`).
        let may_have_one = |broker: &BrokerId| !state.replicas.contains(broker) && image.awaits_resumption(id);
        replicas.chain(image.absent_since_restore().filter(may_have_one)).collect()
    }

    /// What the active replicas have.
    fn told(&self, image: &MetadataImage, id: &TopicIdPartition, state: &PartitionState) -> Vec<ReplicaEnd> {
        let active = state.replicas.iter().filter(|broker| image.is_active(**broker));
        active.filter_map(|broker| self.of(image, id, state, *broker)).collect()
    }

    /// Whether other replicas may have committed records in the place of this broker's newest ones.
    fn doubt(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> Option<Doubt> {
        let own = self.of(image, id, state, broker)?;
        let (last_epoch, end_offset) = own.last?;
        let tail = self.tail(id, broker)?;
        let nobody_led_later = last_epoch.saturating_add(1) >= state.leader_epoch;
        if nobody_led_later {
            return None;
        }

        // A later leader has committed and deleted offsets that this log does not know as committed.
        let mut empty_logs = state.replicas.iter().filter_map(|other| self.empty_end(image, id, state, *other));
        let unconfirmed = own.committed.max(tail.start_offset) + 1..=end_offset;
        if empty_logs.any(|(epoch, offset)| epoch > last_epoch && unconfirmed.contains(&offset)) {
            return Some(Doubt::Likely);
        }

        // A replica syncs the removal of an epoch before it can lead. So the last leader has led with this one.
        let of_last_leader = known_last_leader(image, id, state).and_then(|led| self.of(image, id, state, led)?.last);
        let was_kept = of_last_leader.is_some_and(|(epoch, _)| epoch == last_epoch);

        let doubt = |holder: &BrokerId| {
            let other = self.of(image, id, state, *holder)?;
            let other_last @ (_, other_end) = other.last?;
            let is_empty = self.empty_end(image, id, state, *holder).is_some();
            if is_empty && other_end <= own.committed {
                return None;
            }

            // That log has gone on after a loss that this one has missed.
            let other_tail = self.tail(id, *holder);
            let missed_loss = image.lost_tail_after(id, tail.matched_epoch.max(last_epoch));
            let was_chosen = other_tail.zip(missed_loss).is_some_and(|(chosen, loss)| chosen.matched_epoch >= loss);

            if let Some(cut) = image.discarded_from(id, other_last, last_epoch) {
                // A discarded tail was committed too, but before this log's records.
                let other_start = other_tail.map_or(other_end, |tail| tail.start_offset);
                if !was_chosen && !image.may_have_returned_to(id, cut.max(other_start), last_epoch) {
                    let may_have_returned = image.may_have_returned_below(id, other_end, last_epoch);
                    return self.doubt_without_witness(image, id, state).filter(|_| may_have_returned);
                }
                // Whoever has raised this log's start never saw that tail.
                if other_end <= tail.start_offset && (was_chosen || !was_kept) {
                    return Some(Doubt::Likely);
                }
            }

            let contested_from = tail.contested_from(other_last)?;
            let was_replaced = was_chosen || other.committed > contested_from || other.last == of_last_leader;
            if was_replaced { Some(Doubt::Likely) } else { (!was_kept).then_some(Doubt::Possible) }
        };
        state.replicas.iter().filter(|holder| image.is_active(**holder)).filter_map(doubt).max()
    }

    /// If no replica here has followed the last loss, its leader may have had any log start. That leader is absent, has
    /// lost its disk, or is here from a backup. In the last case, the log in doubt may well be its own.
    fn doubt_without_witness(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
    ) -> Option<Doubt> {
        let lost_in = image.last_resumed_loss(id)?;
        let has_log =
            |broker| image.is_active(broker) && self.of(image, id, state, broker).is_some_and(|end| end.last.is_some());
        let has_followed = |broker| self.tail(id, broker).is_some_and(|tail| tail.matched_epoch >= lost_in);

        if state.replicas.iter().any(|broker| has_log(*broker) && has_followed(*broker)) {
            None
        } else if state.replicas.iter().all(|broker| has_log(*broker)) {
            Some(Doubt::Possible)
        } else {
            Some(Doubt::Likely)
        }
    }

    /// Whether this broker's newest records were never committed, or others have likely taken their place.
    fn has_replaced_tail(
        &self,
        image: &MetadataImage,
        id: &TopicIdPartition,
        state: &PartitionState,
        broker: BrokerId,
    ) -> bool {
        let end_of = |broker| self.of(image, id, state, broker);
        let last_leader = known_last_leader(image, id, state).filter(|broker| image.is_active(*broker));
        let ends = end_of(broker).zip(last_leader.and_then(end_of));
        ends.is_some_and(|(own, led)| own.is_abandoned(&led))
            || self.doubt(image, id, state, broker) == Some(Doubt::Likely)
    }

    /// The active replica that has most. One with a gap comes behind those that have what it lacks, and one that has nothing is the last choice.
    pub fn best(&self, image: &MetadataImage, id: &TopicIdPartition, state: &PartitionState) -> Option<BrokerId> {
        let led_last = |broker| state.rare.as_ref().is_some_and(|rare| rare.last_known_elr.contains(&broker));
        let told = self.told(image, id, state);
        #[cfg(any(test, feature = "testing"))]
        if let Some(last_leader) = known_last_leader(image, id, state).filter(|broker| image.is_active(*broker))
            && crate::sim::old_bugs::OldBug::LastLeaderLeads.is_back()
        {
            return Some(last_leader);
        }
        let rank = |broker: &BrokerId| match self.of(image, id, state, *broker) {
            Some(end @ ReplicaEnd { last: Some((epoch, end_offset)), gap, .. }) => {
                let rank = match gap {
                    _ if self.has_replaced_tail(image, id, state, *broker) => 1,
                    None if !is_covered(&end, &told) => 4,
                    Some(_) => 3,
                    None => 2,
                };
                (rank, epoch, end_offset)
            }
            Some(end) if end.is_offline() => (-1, 0, 0),
            Some(_) => (0, 0, 0),
            // An older version does not tell.
            None => (1, 0, 0),
        };
        let active = state.replicas.iter().copied().filter(|broker| image.is_active(*broker));
        // Of equal ones, the last leader, or else the first of the list.
        active.rev().max_by_key(|broker| (rank(broker), led_last(*broker)))
    }

    /// Whether an election now could make a replica truncate acknowledged records. Then somebody must ask for it.
    ///
    /// A silent replica may have them, even if it was out of sync and the others synced each record: it went on fetching, and their disks may be snapshots. So
    /// may a log that goes further than the best one. If that log is damaged, the others mend it meanwhile.
    pub fn may_drop_records(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        let Some(state) = image.partition(id).filter(|_| image.elects_only_with_proof()) else { return false };

        let best = self.best(image, id, state);
        let is_contested = best.is_some_and(|broker| self.doubt(image, id, state, broker).is_some());
        let best_last = best.and_then(|broker| self.of(image, id, state, broker)?.last);
        let is_surpassed = self.told(image, id, state).iter().any(|end| end.last > best_last);
        is_contested || is_surpassed || !self.silent(image, id).is_empty()
    }

    /// The active replica that goes furthest beyond the best one, although it is damaged. An election that does not wait
    /// for its mending takes this one: it can still copy what it lacks, but a shorter leader would truncate it.
    pub fn longer_damaged(&self, image: &MetadataImage, id: &TopicIdPartition) -> Option<BrokerId> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::OverdueBesideLongerLog.is_back() {
            return None;
        }
        let state = image.partition(id).filter(|_| image.elects_only_with_proof())?;

        let best_last = self.best(image, id, state).and_then(|broker| self.of(image, id, state, broker)?.last);
        let longer = |broker: BrokerId| {
            let end = self.of(image, id, state, broker).filter(|end| end.gap.is_some() && end.last > best_last)?;
            (!self.has_replaced_tail(image, id, state, broker)).then_some((end.last, broker))
        };
        let active = state.replicas.iter().copied().filter(|broker| image.is_active(*broker));
        active.filter_map(longer).max().map(|(_, broker)| broker)
    }

    /// Whether the best replica has everything that was acknowledged, as far as any disk still has it, although the metadata do not say who was in sync.
    pub fn are_complete(
        &self,
        image: &MetadataImage,
        topic: &Topic,
        id: &TopicIdPartition,
        state: &PartitionState,
    ) -> bool {
        self.suffice(image, topic, id, state) && !self.may_drop_records(image, id)
    }

    /// Each acknowledged record was on as many replicas as `min.insync.replicas` says. If fewer than that have lost theirs, one of the others has it. Those that do
    /// not run may have more, unless each record was synced.
    fn suffice(&self, image: &MetadataImage, topic: &Topic, id: &TopicIdPartition, state: &PartitionState) -> bool {
        let is_eligible = state.rare.as_ref().is_some_and(|rare| !rare.eligible_leader_replicas.is_empty());
        if state.has_leader() || !state.isr.is_empty() || is_eligible {
            return false;
        }
        if last_leader(state).is_some_and(|led| image.is_active(led) && self.of(image, id, state, led).is_none()) {
            // It is about to tell.
            return false;
        }
        // Without the feature, the metadata do not say how many had to be in sync.
        let Some(needed) = image.elr_below(topic) else { return false };
        let needed = needed.min(raised_minimums::earlier(image, topic.id).unwrap_or(needed));
        // Earlier writes have not waited for replicas that are being added.
        let needed =
            needed.min(image.settled_replicas(id)).min(state.replicas.len().saturating_sub(state.adding().len()));
        let told = self.told(image, id, state);
        let have: Vec<&ReplicaEnd> = told.iter().filter(|end| end.last.is_some() && end.gap.is_none()).collect();
        if have.iter().max_by_key(|end| end.last).is_some_and(|best| is_covered(best, &told)) {
            return false;
        }
        let all_told = told.len() == state.replicas.len();
        let lost = state.replicas.len() - have.len();
        !have.is_empty() && lost < needed && (all_told || have.iter().all(|end| end.is_synced))
    }
}

fn is_covered(end: &ReplicaEnd, others: &[ReplicaEnd]) -> bool {
    others.iter().any(|other| other.covers(end))
}

#[cfg(test)]
mod tests;
