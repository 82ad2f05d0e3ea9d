//! A **newcomer** is a replica that was not asked when this log gave records up. Nobody waits for one. When it is in sync,
//! it is asked once, and its records go straight into the holes. The log gets no gap for that, because a search would stop
//! all readers, and take the repaired replica and its copies out of the ISR together.
//!
//! In a compacted log, a returned value may be a deleted one. So that log first takes the newcomer's later tombstones, and
//! does get a gap behind the value until it has checked them. And it compares itself with the others, because the hole may
//! have had tombstones.

use kafka_protocol::messages::fetch_request::FetchPartition;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{ASKS_IF_STABLE, Answer, Attempt, Undecided};
use crate::cluster::PartitionState;
use crate::log::LogError;
use crate::log::patch::{PATCH_RUNS, Patch};
use crate::replica::partition::{GivenUp, Outcome, ReplicaError};
use crate::replica::replicator::Replicator;
use crate::replica::rows;
use crate::store::{Health, StateRow};
use crate::types::BrokerId;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Wakes the menders of the partitions that have a newcomer. Runs for ever.
pub(in crate::replica) async fn watch(replicator: &Replicator) {
    let replicas = &replicator.replicas;
    let pending = &replicas.pending_changes.given_up;
    let mut watched = BTreeSet::new();
    loop {
        if watched.is_empty() {
            pending.some().await;
        }
        watched.extend(pending.take());

        let image = replicator.cluster.image();
        watched.retain(|id| {
            let partition = replicas.partition(id.topic_id, id.partition).filter(|one| one.has_given_up());
            let Some(partition) = partition else { return false };
            let Some(state) = image.partition(id) else { return true };
            let own_id = replicas.broker_id();
            for other in state.replicas.iter().copied().filter(|other| *other != own_id && image.is_active(*other)) {
                partition.ask_if_new(other, are_in_sync(state, own_id, other));
            }
            true
        });
        sleep(LOOK_EVERY).await;
    }
}

/// Until then, one of them may have a tail that the partition has discarded, or lack the markers of its transactions.
fn are_in_sync(state: &PartitionState, one: BrokerId, other: BrokerId) -> bool {
    state.has_leader() && state.isr.contains(&one) && state.isr.contains(&other)
}

impl Attempt<'_> {
    /// For a patch that has got all it can. Its log was repaired, or is damaged and follows the repair of another one.
    /// `is_lost`: no intact log has answered for it. Returns false if a replica must be asked again.
    pub(super) async fn give_up(
        &mut self,
        patch: &Patch,
        answers: &[(BrokerId, Answer)],
        is_lost: bool,
    ) -> Result<bool, LogError> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::ForgottenHoles.is_back() {
            return Ok(true);
        }
        let first_missing = patch.first_missing(patch.offsets.start);
        let Some(from_offset) = first_missing.filter(|_| self.partition.takes_returned_records()) else {
            return Ok(true);
        };
        let answered = || answers.iter().filter(|(_, answer)| *answer != Answer::Silent);
        let asked = answered().map(|(id, _)| *id).collect();
        let mut holes = GivenUp { offsets: from_offset..patch.offsets.end, asked, may_hide_epochs: false };

        if self.is_compacted && !is_lost {
            // Compaction has left these gaps, unless the replicas that have answered say otherwise.
            let mut has_copied_hole = false;
            for (source, answer) in answered() {
                let Some(of_source) = self.holes_behind(*source, *answer).await else { return Ok(false) };
                match of_source.filter(|of_source| of_source.overlaps(&holes.offsets)) {
                    Some(of_source) => {
                        has_copied_hole = true;
                        holes.asked.extend(of_source.asked);
                    }
                    None if *answer == Answer::Whole => return Ok(true),
                    None => {}
                }
            }
            if !has_copied_hole {
                return Ok(true);
            }
        }

        self.store_given_up(holes.join(self.partition.given_up().as_ref())).await?;
        Ok(true)
    }

    /// As [`Self::holes_of`]. A replica that is still being mended may give up more, so it is asked each time.
    async fn holes_behind(&mut self, source: BrokerId, answer: Answer) -> Option<Option<GivenUp>> {
        if answer != Answer::Whole {
            return self.holes_of(source).await;
        }
        if !self.known_holes.contains_key(&source) {
            let holes = self.holes_of(source).await?;
            self.known_holes.insert(source, holes);
        }
        self.known_holes.get(&source).cloned()
    }

    pub(super) async fn store_copied_holes(&self) -> Result<(), LogError> {
        let copied = self.partition.copied_holes();
        let Some(joined) = GivenUp::join_all(copied.iter().cloned()) else { return Ok(()) };
        let given_up = joined.join(self.partition.given_up().as_ref());

        // Their rows may still be queued. One change replaces them, so a crash leaves either them or the joined row.
        self.partition.log().flush().await?;
        let deletions = copied.iter().map(|holes| StateRow { value: None, ..holes.copied_row() });
        self.store_rows(deletions.chain([given_up.row()]).collect()).await?;
        self.partition.set_given_up(Some(given_up));
        self.partition.forget_copied_holes(&copied);
        Ok(())
    }

    async fn store_given_up(&self, given_up: GivenUp) -> Result<(), LogError> {
        self.store_rows(vec![given_up.row()]).await?;
        self.partition.set_given_up(Some(given_up));
        Ok(())
    }

    pub(super) async fn ask_newcomers(&mut self) -> Result<(), ReplicaError> {
        let Some(mut given_up) = self.partition.given_up() else { return Ok(()) };
        if !self.partition.takes_returned_records() {
            self.partition.set_given_up(None);
            return Ok(());
        }

        // Each attempt that fails for lack of room could make readers wait for markers.
        if self.partition.log().place().store.health() != Health::Writable {
            return Ok(());
        }

        // What such a one has given may be deleted values. The comparison drops them, unless all replicas have them.
        for gone in self.partition.damage().newcomers_in_progress.into_iter().filter(|id| !self.others.contains(id)) {
            self.partition.set_newcomer_in_progress(gone, false);
        }

        let own_id = self.replicator.replicas.broker_id();
        for source in self.others.clone() {
            // A search that is under way comes first: it may give up more. So do markers that readers wait for.
            if self.partition.gap().is_some() {
                break;
            }
            let is_due = !given_up.asked.contains(&source) && are_in_sync(&self.state, own_id, source);
            if is_due && self.ask_newcomer(source, &given_up).await? {
                given_up.asked.insert(source);
                self.store_given_up(given_up.clone()).await?;
            }
        }
        Ok(())
    }

    /// Returns false if this replica must be asked again.
    async fn ask_newcomer(&mut self, source: BrokerId, given_up: &GivenUp) -> Result<bool, ReplicaError> {
        let partition = self.partition;
        if !partition.damage().newcomers_in_progress.contains(&source) {
            let Some(has_copied) = self.fill_holes(source, given_up).await? else { return Ok(false) };
            if self.is_compacted {
                self.plan_comparison_beside_readers(given_up.offsets.end).await?;
            }
            if !has_copied {
                info!(topic = %partition.topic(), partition = partition.id().partition, source, "another replica has none of the given-up records that this one lacks");
                return Ok(true);
            }
            partition.set_newcomer_in_progress(source, true);
        }

        // People take the next line for the sign that the newcomer may go.
        if self.is_compacted && !partition.is_mended() {
            return Ok(false);
        }
        partition.set_newcomer_in_progress(source, false);
        warn!(topic = %partition.topic(), partition = partition.id().partition, offsets = ?given_up.offsets, source, "copied records from another replica that a repair had given up. Consumers that have passed these offsets have missed them");
        Ok(true)
    }

    /// Returns whether the source had any of the records. `None` if it has not sent all.
    async fn fill_holes(&mut self, source: BrokerId, given_up: &GivenUp) -> Result<Option<bool>, ReplicaError> {
        let (partition, log) = (self.partition, self.partition.log());
        let mut unread = given_up.offsets.start.max(log.start_offset())..given_up.offsets.end.min(log.end_offset());
        if !unread.is_empty() && !self.is_stable(source, unread.end - 1).await {
            return Ok(None);
        }

        // The source may leave the partition at any time. If this fails, the tombstones still follow the values.
        // Those within the holes come with their batches.
        let purged = unread.end..log.purged_end()?;
        if self.is_compacted
            && !unread.is_empty()
            && !purged.is_empty()
            && self.check_outdated(source).await? == Some(false)
        {
            self.take_tombstones(source, purged).await?;
        }

        let mut has_copied = false;
        while !unread.is_empty() {
            let mut patch = log.begin_patch(unread.clone(), PATCH_RUNS).await?;
            if let Some(error) = &patch.damage {
                // All replicas are asked for these records anyway.
                partition.read_failed(error);
                unread.start = patch.offsets.end;
                continue;
            }

            patch.offsets.end = patch.offsets.end.min(unread.end);
            patch.may_hide_epochs_below = given_up.may_hide_epochs.then_some(unread.end);
            let before = patch.clone();
            if !self.prepare_for_old_values(source, &patch).await?
                || self.copy(source, &mut patch, Undecided::Wait).await? == Answer::Silent
            {
                return Ok(None);
            }
            let offsets = patch.offsets.clone();
            unread.start = offsets.end;
            if patch.added_bytes() == 0 {
                continue;
            }

            // Only if needed, because readers wait for it, and a follower falls behind. The offset of the lost marker may
            // be in an earlier hole.
            if patch.may_lack_commits(&before) {
                self.note_missing_markers(given_up.offsets.start.max(log.start_offset())..offsets.end).await?;
            }
            if self.is_compacted && !has_copied {
                self.store_rows(vec![rows::filled_by(source)]).await?;
            }
            let is_applied = match self.is_compacted {
                true => self.apply(patch, Outcome::Done).await?,
                false => patch.apply(log).await?,
            };
            if !is_applied {
                return Ok(None);
            }
            has_copied = true;
        }
        Ok(Some(has_copied))
    }

    /// If tombstones behind the patch are gone here, they must follow from the source. Returns false if it may lack them.
    async fn prepare_for_old_values(&mut self, source: BrokerId, patch: &Patch) -> Result<bool, ReplicaError> {
        self.to_follow.clear();
        self.has_unclean_values = false;
        if !self.is_compacted {
            return Ok(true);
        }

        let purged_end = self.partition.log().purged_end()?;
        if patch.offsets.start < purged_end {
            if self.check_outdated(source).await? != Some(false) {
                return Ok(false);
            }
            self.to_follow.push(source);
            self.has_unclean_values = !self.connections.is_clean(source, purged_end).await;
        }
        Ok(self.is_sound(source).await)
    }

    /// Whether a replica knows how all transactions up to this offset have ended. If an open one is aborted later, a log
    /// that has not seen its beginning would not hide its records.
    async fn is_stable(&mut self, source: BrokerId, offset: i64) -> bool {
        let wanted = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(ASKS_IF_STABLE);
        let Some(data) = self.connections.fetch(source, wanted).await else { return false };
        // An older version takes it for a request for records.
        data.error_code == 0 && data.last_stable_offset > offset && data.records.is_none_or(|all| all.is_empty())
    }
}
