//! Which decisions are synced although several replicas have them. A power failure of all machines takes the others, as it
//! takes the newest records of their transactions.

use super::markers::with_ids;
use super::state::{EPOCH_PER_TRANSACTION, Phase, Transaction};
use crate::cluster::{ConfigResource, MetadataImage};

/// `syncs_single_replica` is `ottla.sync.single.replica`.
pub(super) fn must_sync(image: &MetadataImage, decided: &Transaction, syncs_single_replica: bool) -> bool {
    if decided.phase != Phase::Prepared(true) {
        // An older client keeps its epoch. After a lost abort, its next commit would include the aborted records.
        return decided.version < EPOCH_PER_TRANSACTION;
    }

    // After a lost commit, records would be aborted that people have asked to keep through a power failure.
    let has_single_replica = || {
        with_ids(image, &decided.partitions).any(|(_, id)| image.partition(&id).is_some_and(|one| one.isr.len() <= 1))
    };
    decided.partitions.keys().any(|topic| syncs_each_record(image, topic))
        || (syncs_single_replica && has_single_replica())
}

/// The brokers' default needs no look, because it also holds for `__transaction_state`.
fn syncs_each_record(image: &MetadataImage, topic: &str) -> bool {
    let value = image.configs(&ConfigResource::topic(topic)).and_then(|configs| configs.get("flush.messages"));
    value.is_some_and(|value| value.trim().parse() == Ok(1))
}
