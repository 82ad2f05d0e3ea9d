//! Refuses the commit of a transaction if one of its partitions was rewound while it was open
//! (`cluster/decide/rewinds.rs`). That partition may have lost all of its part, so only the coordinator can notice it.

use kafka_protocol::ResponseError;
use std::sync::Arc;

use super::{TransactionEffects, TransactionShard};
use crate::transaction::markers::with_ids;
use crate::transaction::state::{Partitions, Phase, Transaction};

impl TransactionShard {
    /// `next` is the id's state with the `added` partitions.
    pub(super) fn note_earlier_rewinds(&self, id: &str, added: &Partitions, next: &mut Transaction) {
        let image = (self.around.image)();
        for (topic, partition) in with_ids(&image, added) {
            // An offline partition takes no records before its next election, so that one can lose none of them.
            let next_election =
                image.partition(&partition).filter(|state| !state.has_leader()).map(|state| state.leader_epoch + 1);
            let Some(leader_epoch) = next_election.or(image.rewound_in(&partition)) else { continue };
            if self.get(id).is_none_or(|known| !known.has(topic, partition.partition)) {
                Arc::make_mut(&mut next.receipts).earlier_rewinds.insert(partition, leader_epoch);
            }
        }
    }

    /// # Errors
    /// `ProducerFenced` if it aborts the id's open transaction.
    pub(super) fn abort_if_partition_is_rewound(
        &mut self,
        id: &Arc<str>,
        effects: &mut TransactionEffects,
    ) -> Result<(), ResponseError> {
        let Some(open) = self.describe(id) else { return Ok(()) };
        let Some((topic, partition)) = self.find_rewound(&open) else { return Ok(()) };

        tracing::warn!(%id, %topic, partition, "a transaction is aborted, because a restore, a repair or an unclean election may have lost a part of it; restart its producer");
        self.change(id, open.fenced(effects.now_ms), effects)?;
        Err(ResponseError::ProducerFenced)
    }

    /// A commit cannot be taken back if the rewind comes while its markers wait.
    pub(super) fn warn_if_partition_is_rewound(&self, id: &str) {
        let committed = self.get(id).filter(|known| known.phase == Phase::Prepared(true));
        if let Some((topic, partition)) = committed.and_then(|committed| self.find_rewound(committed)) {
            tracing::warn!(%id, %topic, partition, "a part of this committed transaction may be missing, because the partition has lost its newest records");
        }
    }

    fn find_rewound(&self, transaction: &Transaction) -> Option<(Arc<str>, i32)> {
        let image = (self.around.image)();
        let earlier = &transaction.receipts.earlier_rewinds;
        let rewound =
            with_ids(&image, &transaction.partitions).find(|(_, id)| image.rewound_in(id) > earlier.get(id).copied());
        rewound.map(|(topic, id)| (Arc::clone(topic), id.partition))
    }
}
