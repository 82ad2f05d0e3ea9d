//! Strays: partitions in a store that the metadata does not assign to this broker. There are two reasons. The topic was deleted, or the replica moved away, and the
//! store has not heard of it, for example because of a crash. Or the metadata was lost, or comes from an old backup, and does not know the topic any more.
//!
//! Only the first kind may be removed, and only after some days. The metadata has surely seen a partition's end if it knows other partitions of this broker, so it is not a
//! new one, and if it was past the partition's creation when this broker registered, so it is not an old copy. Everything else is kept for ever, as in Kafka;
//! `ottla store strays` removes it when people say so.
//!
//! Callers pass an image that contains everything that was committed before the start, so no partition in use is
//! touched.

use tracing::{error, info, warn};

use super::super::rows::{self, CREATED_AT, STRAY_KEPT, STRAY_SINCE, row};
use super::{Found, ReplicaManager, submit_and_wait};
use crate::cluster::metadata::image::MetadataImage;
use crate::store::{LocalId, StoreError, Write};
use crate::types::TopicIdPartition;

/// If the metadata comes from an old copy, the other brokers may have added this many records before this one registers.
const MOST_BY_OTHERS: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stray {
    since_ms: i64,
    /// Whether the metadata has surely seen the partition and its end. If not, it is never removed.
    is_over: bool,
}

/// Stored when a partition is created.
pub(super) fn note_creation(local_id: LocalId, metadata_offset: i64) -> Write {
    Write::State { local_id, state: vec![row(CREATED_AT, Some(metadata_offset))] }
}

/// Removes the mark of a stray, because the metadata contains the partition.
pub(super) fn unmark(local_id: LocalId) -> Write {
    Write::State { local_id, state: vec![row(STRAY_SINCE, None), row(STRAY_KEPT, None)] }
}

impl ReplicaManager {
    /// Sets aside all partitions that no image contains. `image` must have everything that was committed before this
    /// broker started. Returns the number of strays.
    pub async fn set_strays_aside(&self, image: &MetadataImage, now_ms: i64) -> Result<usize, StoreError> {
        self.delete_lost_futures().await;
        let unclaimed: Vec<(TopicIdPartition, Found)> = {
            let found = self.found.read();
            let strays = found.iter().filter(|(id, _)| !self.is_given(image, id));
            strays.map(|(id, found)| (*id, found.clone())).collect()
        };
        let recognised = self.recognised.lock().take().unwrap_or(0);
        if unclaimed.is_empty() {
            return Ok(0);
        }
        let registered_at = image.broker(self.options.broker_id).map(|broker| broker.epoch);
        let by_others = if image.brokers().count() > 1 { MOST_BY_OTHERS } else { 0 };
        let (mut kept, mut kept_bytes) = (0, 0);
        for (id, found) in &unclaimed {
            let Some(store) = self.options.stores.get(found.store) else { continue };
            let rows = rows::read(&**store, found.row.local_id)?;
            let since_ms = rows.number(STRAY_SINCE);
            let has_seen = |created_at| recognised > 0 && registered_at.is_some_and(|at| created_at < at - by_others);
            let is_over = rows.number(STRAY_KEPT).is_none() && rows.number(CREATED_AT).is_some_and(has_seen);
            let stray = Stray { since_ms: since_ms.unwrap_or(now_ms), is_over };
            if since_ms.is_none() || (!is_over && rows.number(STRAY_KEPT).is_none()) {
                let state = vec![row(STRAY_SINCE, Some(stray.since_ms)), row(STRAY_KEPT, (!is_over).then_some(1))];
                submit_and_wait(store, vec![Write::State { local_id: found.row.local_id, state }]).await?;
            }
            let (bytes, log_dir) = (found.row.size_bytes, store.path().display());
            match is_over {
                true => {
                    warn!(partition = %id, bytes, since_ms = stray.since_ms, %log_dir, "set aside a partition of no topic")
                }
                false => (kept, kept_bytes) = (kept + 1, kept_bytes + bytes),
            }
            if let Some(found) = self.found.write().get_mut(id) {
                found.stray = Some(stray);
            }
        }
        if kept > 0 {
            error!(
                partitions = kept,
                bytes = kept_bytes,
                "the metadata does not know some partitions in the log directories, and maybe never did: it may have been lost, or restored from an old backup. They are kept. If you do not need them, `ottla store strays --remove` removes them while the broker is stopped"
            );
        }
        Ok(unclaimed.len())
    }

    /// Notes that the metadata contains a partition that a store had at the start.
    pub(super) fn recognise(&self) {
        if let Some(recognised) = &mut *self.recognised.lock() {
            *recognised += 1;
        }
    }

    /// Why a partition may exist although no store has it: until the start is over, each partition that is not found may be in a log directory that could not be
    /// opened. It must not be made anew, unless it can only be new.
    pub(super) fn unopened(&self) -> Option<StoreError> {
        self.recognised.lock().as_ref()?;
        self.options.stores.iter().find_map(|store| store.offline())
    }

    fn is_given(&self, image: &MetadataImage, id: &TopicIdPartition) -> bool {
        let state = image.topic_by_id(&id.topic_id).and_then(|topic| topic.partition(id.partition));
        state.is_some_and(|state| state.replicas.contains(&self.options.broker_id))
    }

    pub fn stray_count(&self) -> usize {
        self.found.read().values().filter(|found| found.stray.is_some()).count()
    }

    /// Removes strays that were set aside at least `delay_ms` ago, if the metadata has surely seen their end.
    pub async fn remove_strays(&self, image: &MetadataImage, now_ms: i64, delay_ms: i64) -> Result<usize, StoreError> {
        let is_due = |stray: &Stray| stray.is_over && now_ms.saturating_sub(stray.since_ms) >= delay_ms;
        let due: Vec<(TopicIdPartition, Found)> = {
            let found = self.found.read();
            let due = found
                .iter()
                .filter(|(id, found)| found.stray.as_ref().is_some_and(is_due) && !self.is_given(image, id));
            due.map(|(id, found)| (*id, found.clone())).collect()
        };
        for (id, stray) in &due {
            // From now on no image can use it: a partition with this id is created again.
            if self.found.write().remove(id).is_none() {
                continue;
            }
            let Some(store) = self.options.stores.get(stray.store) else { continue };
            submit_and_wait(store, vec![Write::Delete { local_id: stray.row.local_id }]).await?;
            info!(partition = %id, log_dir = %store.path().display(), "removed a partition that had been set aside");
        }
        Ok(due.len())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{World, created};
    use crate::cluster::metadata::record::Record;
    use uuid::Uuid;

    const DAY_MS: i64 = 24 * 3600 * 1000;

    /// Starts the broker again on the same stores. Returns how many strays it sets aside, and how many it removes a week later.
    async fn restart(world: &mut World, now_ms: i64) -> (usize, usize) {
        world.restart().await;
        let aside = world.replicas.set_strays_aside(&world.image, now_ms).await.unwrap();
        let removed = world.replicas.remove_strays(&world.image, now_ms + 7 * DAY_MS, 4 * DAY_MS).await.unwrap();
        (aside, removed)
    }

    #[tokio::test]
    async fn only_partitions_whose_end_the_metadata_has_seen_are_removed() {
        let mut world = World::new(1);
        let [deleted, used] = [(); 2].map(|()| Uuid::new_v4());
        for (id, name) in [(used, "used"), (deleted, "deleted")] {
            world.follow(&[created(id, name, 1)]).await;
        }
        // The broker was killed between the deletion in the metadata and the one in the store.
        world.miss(&[Record::TopicDeleted { id: deleted }]);
        assert_eq!(restart(&mut world, 0).await, (1, 1));
        assert_eq!(world.stored(0).iter().map(|id| id.topic_id).collect::<Vec<_>>(), [used]);

        let old_copy = world.image.clone();
        for name in ["a", "b", "c"] {
            world.follow(&[created(Uuid::new_v4(), name, 1)]).await;
        }
        world.image = old_copy;
        for start in 0..5 {
            assert_eq!(restart(&mut world, start * 30 * DAY_MS).await, (3, 0));
            assert_eq!(world.stored(0).len(), 4);
        }
    }

    #[tokio::test]
    async fn new_metadata_removes_no_old_records() {
        let mut world = World::new(1);
        world.follow(&[created(Uuid::new_v4(), "old", 3)]).await;
        world.lose_metadata();
        // The new metadata has a topic for this broker before it starts.
        world.miss(&[created(Uuid::new_v4(), "new", 1), created(Uuid::new_v4(), "newer", 1)]);
        assert_eq!(restart(&mut world, 0).await, (3, 0));
        world.follow(&[created(Uuid::new_v4(), "newest", 1)]).await;
        assert_eq!(restart(&mut world, 30 * DAY_MS).await, (3, 0), "it does not forget that");
        assert_eq!(world.stored(0).len(), 6);
    }
}
