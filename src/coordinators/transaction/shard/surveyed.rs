//! What loaded transactional ids may do until their [`Survey`] is over, and what follows from it.

use kafka_protocol::ResponseError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::{Delay, Known, TransactionEffects, TransactionShard};
use crate::transaction::state::{EPOCH_PER_TRANSACTION, NO_PRODUCER_ID, Partitions, Phase, Refusal, Transaction};
use crate::transaction::survey::{Behind, Findings, Survey};

/// Whether the state of an id is known to be its newest.
pub(super) enum Standing {
    Newest,
    /// No silent partition can know the outcome of its loaded transaction. It may use the partitions that have answered.
    LoadedIdle,
    /// Any partition may have a marker of its transaction. So it waits for all.
    LoadedOpen,
    /// Until its producer id is retired.
    Behind(Behind),
}

/// Whether its epochs are used up, and it goes on with another producer id when its markers are written.
fn is_rotating(transaction: &Transaction) -> bool {
    transaction.next_producer_id != NO_PRODUCER_ID
}

fn overlap(some: &Partitions, others: &Partitions) -> bool {
    some.iter().any(|(topic, indexes)| others.get(topic).is_some_and(|other| !other.is_disjoint(indexes)))
}

impl TransactionShard {
    pub(super) fn begin_survey(&mut self) {
        if !(self.around.can_logs_diverge)() {
            return;
        }

        let mut loaded = BTreeMap::new();
        let mut offsets = Vec::new();
        for id in self.some(|transaction| transaction.producer.epoch < i16::MAX || is_rotating(transaction)) {
            let is_fenced_anyway = self.is_doubtful(&id);
            let Some(known) = self.known.get_mut(&id).filter(|_| !is_fenced_anyway) else { continue };
            let is_open = known.transaction.phase == Phase::Ongoing;
            known.standing = if is_open { Standing::LoadedOpen } else { Standing::LoadedIdle };
            offsets.push((Arc::clone(&id), known.loaded_offset.unwrap_or(0)));

            // Its client has been told the next producer id, so lost records would be about that one.
            let stored = &known.transaction;
            let rotated = is_rotating(stored).then(|| stored.complete(stored.updated_ms)).flatten();
            let transaction = rotated.map_or_else(|| Arc::clone(stored), Arc::new);
            loaded.insert(transaction.producer.id, (id, transaction));
        }
        let (is_ours, unfinished_since) = (Arc::clone(&self.is_ours), Default::default());
        (self.around.survey)(Survey { partition: self.partition, loaded, offsets, is_ours, unfinished_since });
    }

    /// A record is doubted by its offset, so each later one must carry that doubt to the next load.
    pub(super) fn note_unsurveyed(&self, id: &str, next: &mut Transaction) {
        #[cfg(any(test, feature = "testing"))]
        if crate::sim::old_bugs::OldBug::ForgottenDoubt.is_back() {
            return;
        }

        let Some(known) = self.known.get(id) else { return };
        let (before, noted) = (known.transaction.producer, next.receipts.unsurveyed_from_epoch);
        // Once the survey has reported, only doubted ids still count as loaded.
        let doubted_from = noted.or(self.unheard.as_ref().map(|_| before.epoch));
        let from_epoch = match &known.standing {
            // No survey has asked about it. Its fence takes the doubt over.
            Standing::Newest if self.is_doubtful(id) => noted,
            Standing::Newest => None,
            Standing::Behind(behind) => noted.or(Some(behind.lost_from_epoch())),
            _ if next.producer.id != before.id => doubted_from.map(|_| 0),
            Standing::LoadedIdle | Standing::LoadedOpen => doubted_from,
        };
        if from_epoch != noted {
            Arc::make_mut(&mut next.receipts).unsurveyed_from_epoch = from_epoch;
        }
    }

    /// Whether the id must wait before it does anything with these partitions.
    pub(in crate::transaction) fn awaits_survey(&self, id: &str, partitions: &Partitions) -> bool {
        match self.known.get(id).map(|known| &known.standing) {
            None | Some(Standing::Newest) => false,
            Some(Standing::LoadedIdle) => self.unheard.as_ref().is_none_or(|unheard| overlap(partitions, unheard)),
            Some(Standing::LoadedOpen | Standing::Behind(_)) => true,
        }
    }

    /// Whether a silent partition may have a later transaction than the loaded one.
    pub(super) fn may_have_gone_on(&self, id: &str) -> bool {
        let is_loaded = |known: &Known| matches!(known.standing, Standing::LoadedIdle) && known.loaded_offset.is_some();
        self.doubted.contains(id) && self.known.get(id).is_some_and(is_loaded)
    }

    pub(super) fn check_surveyed(&mut self, id: &str, partitions: &Partitions) -> Result<(), Delay> {
        if self.awaits_survey(id, partitions) { Err(self.delayed(id, Refusal::Completing)) } else { Ok(()) }
    }

    /// Takes all findings so far. `is_ours` tells this shard's survey from that of an earlier load.
    pub(in crate::transaction) fn surveyed(
        &mut self,
        is_ours: &Arc<AtomicBool>,
        mut findings: Findings,
        effects: &mut TransactionEffects,
    ) -> Result<(), ResponseError> {
        if !Arc::ptr_eq(is_ours, &self.is_ours) {
            return Err(ResponseError::NotCoordinator);
        }

        let have_all_answered = findings.unheard.is_empty();
        self.unheard = Some(findings.unheard);
        for id in self.some(|_| true) {
            let Some(known) = self.known.get_mut(&id) else { continue };
            let producer_ids = [known.transaction.producer.id, known.transaction.next_producer_id];
            let behind = findings.behind.remove(&id).filter(|one| producer_ids.contains(&one.loaded.producer.id));
            let has_outcome = behind.as_ref().is_some_and(|behind| behind.is_committed.is_some());
            let is_over = have_all_answered || !(findings.doubted.contains(&id) || findings.unsurveyed.contains(&id));
            // If it began after the loss, only its own partitions can have its marker.
            let is_undecided = !findings.doubted.contains(&id)
                && self.unheard.as_ref().is_some_and(|unheard| !overlap(&known.transaction.partitions, unheard));
            // Waiting requests ask again.
            known.waiting.clear();
            if matches!(known.standing, Standing::LoadedOpen) && known.held_until_ms.is_some() {
                known.held_until_ms = Some(effects.now_ms);
            }

            match (&known.standing, behind) {
                (Standing::Newest | Standing::Behind(_), _) => {}
                (Standing::LoadedOpen, None) if !is_over && is_undecided => known.standing = Standing::LoadedIdle,
                (Standing::LoadedOpen, _) if !is_over && !has_outcome => known.held_until_ms = Some(effects.now_ms),
                (_, Some(behind)) => known.standing = Standing::Behind(behind),
                (_, None) if is_over => known.standing = Standing::Newest,
                (_, None) => {}
            }
            self.catch_up(&id, effects);
        }
        self.doubted = findings.doubted;
        Ok(())
    }

    pub(super) fn behind(&self, id: &str) -> Option<&Behind> {
        match &self.known.get(id)?.standing {
            Standing::Behind(behind) => Some(behind),
            Standing::Newest | Standing::LoadedIdle | Standing::LoadedOpen => None,
        }
    }

    /// If the id is behind: repeats the decision that a marker shows, and retires the producer id after that.
    pub(super) fn catch_up(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        let Some(behind) = self.behind(id) else { return };
        let open = self.get(id).filter(|known| known.phase == Phase::Ongoing);
        let Some((open, commits)) = open.zip(behind.is_committed) else { return self.retire(id, effects) };

        let mut next = Transaction { phase: Phase::Prepared(commits), updated_ms: effects.now_ms, ..open.clone() };
        if next.version >= EPOCH_PER_TRANSACTION {
            next.producer.epoch = next.producer.epoch.saturating_add(1);
        }
        tracing::warn!(%id, commits, "the lost decision of a transaction is restored from a marker");

        effects.cut();
        if let Err(error) = self.change(id, next, effects) {
            tracing::error!(%id, %error, "cannot end a transaction");
        }
    }
}
