//! Keeps the used ids in the cluster's metadata too, so that no loss of `_schemas` frees one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::{sleep, timeout};
use tracing::debug;
use uuid::Uuid;

use super::error::{RegistryError, Result, code};
use super::record::Key;
use super::rules::{Change, Decision};
use super::state::{Filter, State, Version};
use super::subject;
use super::{LEADER_PATIENCE, SchemaRegistry, WORK_PATIENCE};
use crate::cluster::metadata::schema_ids::{SchemaIds, UsedId};
use crate::types::blocking::may_block;

/// These keep an entry of the quorum's log small.
const MAX_CONTEXTS_AT_ONCE: usize = 100;
const MAX_CHECKSUMS_AT_ONCE: usize = 2000;

impl SchemaRegistry {
    pub fn used_ids(&self) -> SchemaIds {
        SchemaIds::of(&self.brokers.cluster.image())
    }

    /// Whether a schema has or had this id, in any context.
    pub fn was_given(&self, id: i32) -> bool {
        let used = self.used_ids();
        self.state().contexts().any(|context| used.checksum(context, id).is_some())
    }

    /// Whether a record that this node has not read yet could give the id another meaning for this subject. The
    /// metadata have an id before the topic has.
    pub fn may_mean_other_schema(&self, id: i32, subject: &str) -> bool {
        self.state().is_in_other_context(subject) || self.used_ids().is_ambiguous(id)
    }

    /// The active controller notices that its clock was corrected only when it has something to decide.
    pub(super) async fn check_clock_again(&self, change: &Change) {
        if let Change::Register(offer) = change
            && self.used_ids().blocking_restore(subject::context(&offer.subject)).is_some()
            && let Err(error) = self.brokers.cluster.use_schema_ids(Vec::new()).await
        {
            debug!(%error, "cannot ask the active controller to read its clock again");
        }
    }

    /// Comes before the schema's record, because anybody may learn the id from that. If the record then fails, the id
    /// stays unused.
    pub(super) async fn reserve(&self, used: UsedId) -> Result<()> {
        if self.used_ids().records_for(&used).is_empty() {
            return Ok(());
        }
        if used.is_new {
            let wait = self.used_ids().clock(&used.context).wait_for(used.id, self.clock.wall_ms());
            sleep(wait).await;
        }

        self.brokers.cluster.use_schema_ids(vec![used.clone()]).await.map_err(|error| {
            RegistryError::new(
                code::STORE,
                format!("The metadata quorum cannot store the schema's id: {error}. Try again"),
            )
        })?;

        // The change is then decided again.
        if self.used_ids().is_outdated(&used) {
            return Err(RegistryError::no_leader("it has only now learned that the ids must jump"));
        }
        if self.used_ids().is_taken(&used) {
            return Err(RegistryError::no_leader("another leader has given the id meanwhile"));
        }
        Ok(())
    }

    /// Stores the ids that other registries and older versions have given. Runs until it is dropped.
    pub(super) async fn keep_foreign_ids(&self) {
        let mut compared = Compared::default();
        let mut complete_at = None;
        loop {
            self.rounds.ended.notified().await;
            let state = self.state();
            let position = Some((state.position.topic_id, state.position.offset));
            if complete_at == position || self.led().is_err() {
                continue;
            }

            let ids = may_block(|| compared.only_in_topic(&state, &self.used_ids()));
            if ids.is_empty() {
                complete_at = position;
                continue;
            }

            let stored = timeout(WORK_PATIENCE, self.brokers.cluster.use_schema_ids(ids)).await;
            if !matches!(stored, Ok(Ok(()))) {
                debug!(?stored, "cannot store the highest schema ids in the metadata yet");
                sleep(LEADER_PATIENCE).await;
            }
        }
    }
}

/// Refuses a deleted schema whose id has got another one since. It is back if `_schemas` has lost its newest records.
///
/// # Errors
/// With the way out.
pub fn check_not_replaced(used_ids: &SchemaIds, version: &Version) -> Result<()> {
    let id = version.id;
    if !used_ids.has_other_schema(subject::context(&version.subject), id, || version.schema.content.checksum()) {
        return Ok(());
    }

    let message = format!(
        "An import has given the id {id} to another schema, but this node still has the deleted one. If that lasts, the \
         topic _schemas has lost records: delete all versions with this id permanently, and import the newer schema again"
    );
    Err(RegistryError::new(code::STORE, message))
}

/// What the metadata must have before the decision's records are written: its id, and the ids that lose their last version.
pub(super) fn changed_by(decision: &Decision, state: &State) -> Vec<UsedId> {
    let tombstones = decision.records.iter().filter(|record| record.value.is_none());
    let removed: BTreeSet<Key> = tombstones.filter_map(|record| Key::decode(&record.key).ok().flatten()).collect();
    let is_removed = |version: &Version| removed.contains(&Key::Schema(Arc::clone(&version.subject), version.number));

    let mut by_context: BTreeMap<&str, BTreeMap<i32, u32>> = BTreeMap::new();
    for key in &removed {
        let Key::Schema(name, number) = key else { continue };
        let Some(version) = state.version(name, *number, Filter::All) else { continue };

        let context = subject::context(name);
        let is_added_again = decision.used_id.as_ref().is_some_and(|used| used.id == version.id);
        if !is_added_again && state.uses(context, version.id).all(is_removed) {
            by_context.entry(context).or_default().insert(version.id, version.schema.content.checksum());
        }
    }

    let deletions = by_context.into_iter().map(|(context, deleted)| UsedId {
        context: context.to_owned(),
        checksums: deleted.clone(),
        deleted,
        ..UsedId::default()
    });
    deletions.chain(decision.used_id.clone()).collect()
}

/// How far the topic's ids are known to be in the metadata.
#[derive(Default)]
pub(super) struct Compared {
    topic_id: Uuid,
    /// By context.
    next_ids: BTreeMap<String, i32>,
}

impl Compared {
    pub fn only_in_topic(&mut self, state: &State, known: &SchemaIds) -> Vec<UsedId> {
        if self.topic_id != state.position.topic_id {
            *self = Self { topic_id: state.position.topic_id, ..Self::default() };
        }

        let mut all = Vec::new();
        let mut room = MAX_CHECKSUMS_AT_ONCE;
        for (context, highest) in state.highest_ids() {
            let next_id = self.next_ids.entry(context.to_owned()).or_default();
            let missing = state.ids_from(context, *next_id).filter(|id| known.checksum(context, *id).is_none());
            let with_checksum = |id| Some((id, state.uses(context, id).next()?.schema.content.checksum()));
            let checksums: BTreeMap<i32, u32> = missing.take(room).filter_map(with_checksum).collect();
            *next_id = checksums.keys().next().copied().unwrap_or(highest.saturating_add(1));
            room -= checksums.len();

            if highest > known.highest(context) || !checksums.is_empty() {
                all.push(UsedId { context: context.to_owned(), id: highest, checksums, ..UsedId::default() });
            }
            if room == 0 || all.len() == MAX_CONTEXTS_AT_ONCE {
                break;
            }
        }
        all
    }
}
