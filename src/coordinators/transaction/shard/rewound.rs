//! Fences all producers after the only broker went back in time. Its logs may agree with each other, so only a running
//! producer is ahead. It could commit a transaction that lacks records, or one that it has aborted.

use std::sync::Arc;

use super::{TransactionEffects, TransactionShard};
use crate::transaction::state::{Partitions, Phase};

impl TransactionShard {
    pub(super) fn begin_fencing(&mut self, effects: &mut TransactionEffects) {
        if self.around.rewound.lock().contains(&self.partition) && !self.known.is_empty() {
            self.unfenced = self.known.keys().cloned().collect();
            self.fence_rewound(effects);
            self.around.lost_records.notify_one();
        }
    }

    /// Goes on with the fences that had to wait, or have failed. Returns whether all are stored.
    pub(in crate::transaction) fn fence_rewound(&mut self, effects: &mut TransactionEffects) -> bool {
        for id in self.unfenced.clone() {
            self.fence_if_doubtful(&id, effects);
        }
        self.unfenced.is_empty()
    }

    /// Takes the next step: ends the id's transaction, and then uses up its epochs, because the producer may have any.
    pub(super) fn fence_if_rewound(&mut self, id: &Arc<str>, effects: &mut TransactionEffects) {
        // Another log directory may have a commit marker.
        if !self.unfenced.contains(id) || self.awaits_survey(id, &Partitions::new()) {
            return;
        }

        match self.get(id) {
            Some(known) if matches!(known.phase, Phase::Prepared(_)) => {}
            Some(known) if known.phase == Phase::Ongoing => {
                // A marker with the highest epoch would also abort an earlier transaction that has lost its marker.
                let next = known.fenced(effects.now_ms);
                tracing::warn!(%id, producer_id = next.producer.id, "a transaction is aborted, because a restore or a power failure may have lost a part of it");

                effects.cut();
                if let Err(error) = self.change(id, next, effects) {
                    tracing::error!(%id, %error, "cannot abort a transaction");
                }
            }
            Some(known) if known.producer.epoch < i16::MAX => self.retire(id, effects),
            _ => drop(self.unfenced.remove(id)),
        }
    }
}
