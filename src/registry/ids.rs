//! Keeps the highest ids in the cluster's metadata too, so that no loss of `_schemas` frees one.

use tokio::time::{sleep, timeout};
use tracing::debug;

use super::error::{RegistryError, Result, code};
use super::{LEADER_PATIENCE, SchemaRegistry, WORK_PATIENCE};
use crate::cluster::metadata::schema_ids::{SchemaIds, UsedId};

/// Keeps an entry of the quorum's log small.
const MAX_CONTEXTS_AT_ONCE: usize = 100;

impl SchemaRegistry {
    pub(super) fn used_ids(&self) -> SchemaIds {
        SchemaIds::of(&self.brokers.cluster.image())
    }

    /// Comes before the schema's record, because anybody may learn the id from that. If the record then fails, the id
    /// stays unused.
    pub(super) async fn reserve(&self, used: UsedId) -> Result<()> {
        if self.used_ids().records_for(&used).is_empty() {
            return Ok(());
        }
        self.brokers.cluster.use_schema_ids(vec![used]).await.map_err(|error| {
            RegistryError::new(code::STORE, format!("The metadata quorum cannot store the new id: {error}. Try again"))
        })
    }

    /// Stores the ids that other registries and older versions have given. Runs until it is dropped.
    pub(super) async fn keep_foreign_ids(&self) {
        loop {
            self.rounds.ended.notified().await;
            let ids = if self.led().is_ok() { self.ids_only_in_topic() } else { Vec::new() };
            if ids.is_empty() {
                continue;
            }

            let stored = timeout(WORK_PATIENCE, self.brokers.cluster.use_schema_ids(ids)).await;
            if !matches!(stored, Ok(Ok(()))) {
                debug!(?stored, "cannot store the highest schema ids in the metadata yet");
                sleep(LEADER_PATIENCE).await;
            }
        }
    }

    fn ids_only_in_topic(&self) -> Vec<UsedId> {
        let state = self.state();
        let known = self.used_ids();

        let higher = state.highest_ids().into_iter().filter(|(context, id)| *id > known.highest(context));
        let used = higher.map(|(context, id)| UsedId { context: context.to_owned(), id, after_restore_offset: None });
        used.take(MAX_CONTEXTS_AT_ONCE).collect()
    }
}
