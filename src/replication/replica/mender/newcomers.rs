//! A **newcomer** is a replica that was not asked when this log gave records up. Nobody waits for one. When it runs, it
//! is asked once. Only if it has some of the records does the log get its gap back, as after a repair.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;
use tracing::warn;

use super::{Answer, Attempt};
use crate::config::outdated_replica::OutdatedReplicaPolicy;
use crate::log::LogError;
use crate::log::patch::{PATCH_RUNS, Patch};
use crate::replica::partition::{GivenUp, ReplicaError};
use crate::replica::replicator::Replicator;
use crate::replica::rows;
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
            let all = image.partition(id).into_iter().flat_map(|state| state.replicas.iter().copied());
            for other in all.filter(|other| *other != replicas.broker_id() && image.is_active(*other)) {
                partition.ask_if_new(other);
            }
            true
        });
        sleep(LOOK_EVERY).await;
    }
}

impl Attempt<'_> {
    /// For a patch of a repaired log that has got all it can.
    pub(super) async fn give_up(&self, patch: &Patch, answers: &[(BrokerId, Answer)]) -> Result<(), LogError> {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::ForgottenHoles.is_back() {
            return Ok(());
        }
        let Some(from_offset) = patch.first_missing(patch.offsets.start) else { return Ok(()) };
        let asked = answers.iter().filter(|(_, answer)| *answer != Answer::Silent).map(|(id, _)| *id).collect();
        self.add_given_up(GivenUp { offsets: from_offset..patch.offsets.end, asked }).await
    }

    /// The leader has asked the other replicas before it let this one pass.
    pub(super) async fn store_copied_holes(&self) -> Result<(), LogError> {
        let Some(offsets) = self.partition.take_copied_holes() else { return Ok(()) };
        let holes = GivenUp { offsets: offsets.clone(), asked: self.others.iter().copied().collect() };
        self.add_given_up(holes).await.inspect_err(|_| self.partition.add_copied_holes(offsets))
    }

    async fn add_given_up(&self, holes: GivenUp) -> Result<(), LogError> {
        self.store_given_up(holes.join(self.partition.given_up().as_ref())).await
    }

    async fn store_given_up(&self, given_up: GivenUp) -> Result<(), LogError> {
        self.store_rows(vec![given_up.row()]).await?;
        self.partition.set_given_up(Some(given_up));
        Ok(())
    }

    /// Returns whether the log has its gap back.
    pub(super) async fn ask_newcomers(&mut self) -> Result<bool, ReplicaError> {
        // A search that is under way comes first: it may give up more.
        let Some(mut given_up) = self.partition.given_up().filter(|_| self.partition.gap().is_none()) else {
            return Ok(false);
        };
        for source in self.others.clone() {
            if given_up.asked.contains(&source) || !self.replicator.cluster.image().is_active(source) {
                continue;
            }
            match self.has_records(source, given_up.offsets.clone()).await? {
                Some(true) => {
                    self.reopen(source, given_up.offsets).await?;
                    return Ok(true);
                }
                Some(false) => {
                    given_up.asked.insert(source);
                    self.store_given_up(given_up.clone()).await?;
                }
                None => {}
            }
        }
        Ok(false)
    }

    /// Whether a replica has records among these offsets that this log lacks and may take. `None` if it does not answer.
    async fn has_records(&mut self, source: BrokerId, offsets: Range<i64>) -> Result<Option<bool>, ReplicaError> {
        let (partition, log) = (self.partition, self.partition.log());
        let mut unread = offsets.start.max(log.start_offset())..offsets.end.min(log.end_offset());

        // An outdated replica would stop the readers again, until people repeat their decision.
        let takes_outdated = OutdatedReplicaPolicy::of(&partition.config()) == OutdatedReplicaPolicy::Copy;
        if self.is_compacted && unread.start < log.purged_end()? && !takes_outdated {
            let Some(is_outdated) = self.check_outdated(source).await? else { return Ok(None) };
            if is_outdated {
                return Ok(Some(false));
            }
        }

        while !unread.is_empty() {
            let mut trial = log.begin_patch(unread.clone(), PATCH_RUNS).await?;
            if let Some(error) = &trial.damage {
                // All replicas are asked for these records anyway.
                partition.read_failed(error);
            } else {
                let answer = self.copy(source, &mut trial).await?;
                if trial.added_bytes() > 0 {
                    return Ok(Some(true));
                }
                if answer == Answer::Silent {
                    return Ok(None);
                }
            }
            unread.start = trial.offsets.end;
        }
        Ok(Some(false))
    }

    /// The search that follows gives up anew what is still missing then.
    async fn reopen(&self, source: BrokerId, offsets: Range<i64>) -> Result<(), LogError> {
        let partition = self.partition;
        self.store_rows(vec![rows::row(rows::GAP, Some(offsets.start)), rows::row(rows::GIVEN_UP, None)]).await?;
        partition.set_given_up(None);
        partition.find_gap();
        self.replicator.replicas.pending_changes.scrubbed.add(partition.id());

        warn!(topic = %partition.topic(), partition = partition.id().partition, ?offsets, source, "another replica has records that a repair had given up, and this one copies them. Consumers that have passed these offsets have missed them");
        Ok(())
    }
}
