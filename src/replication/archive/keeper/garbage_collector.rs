//! The garbage collector deletes segments: in each delete interval those that the metadata has freed, and in a sweep
//! all unneeded ones.

use futures_util::TryStreamExt;
use metrics::Gauge;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::fate::{BATCH_OBJECTS, Garbage, Origin, judge};
use super::freed::{self, Places};
use super::{Duty, Keeper, KeeperError, TICK, milliseconds};
use crate::bucket::inventory::Object;
use crate::bucket::segment::{self, SEGMENTS, SegmentName};
use crate::cluster::metadata::owner::Standing;
use crate::metrics::{Registry, table};

/// The most that S3 deletes in one request.
const KEYS_PER_REQUEST: usize = 1000;

/// For all topics together: a deleted topic has no name any more.
pub(super) struct DeleteMetrics {
    lag_segments: Gauge,
    lag_bytes: Gauge,
}

impl DeleteMetrics {
    pub fn new(registry: &Registry) -> Self {
        Self {
            lag_segments: registry.gauge(&table::REMOTE_DELETE_LAG_SEGMENTS, &[]),
            lag_bytes: registry.gauge(&table::REMOTE_DELETE_LAG_BYTES, &[]),
        }
    }

    pub fn set_lag(&self, left: &[Garbage]) {
        self.lag_segments.set(left.len() as f64);
        self.lag_bytes.set(left.iter().map(|one| one.object.size_bytes as f64).fold(0.0, |sum, bytes| sum + bytes));
    }
}

impl Keeper {
    pub(super) async fn keep_deleting(&self) {
        let mut last: Option<Instant> = None;
        loop {
            sleep(TICK).await;
            if !self.may_delete_freed() {
                if self.cluster.image().owner().standing != Standing::Own {
                    // After a claim, deleting begins with a sweep.
                    self.term.lock().freed.places = Places::default();
                }
                self.failures.note(Duty::Segments, None);
            } else if last.is_none_or(|at| at.elapsed() >= self.delete_interval()) {
                last = Some(Instant::now());
                self.failures.note(Duty::Segments, self.delete_round().await.as_ref().err());
            }
        }
    }

    async fn delete_round(&self) -> Result<(), KeeperError> {
        let sweep_interval = milliseconds(self.config.load().bucket_sweep_interval_ms);
        let places = std::mem::take(&mut self.term.lock().freed.places);
        let mut round = Round { keeper: self, batch: Vec::new(), committed: HashSet::new(), given_up: HashSet::new() };
        // Also before a sweep, which cannot tell that these objects were committed.
        let deleted = round.delete_freed(&places).await;
        deleted.inspect_err(|_| self.term.lock().freed.places.add_earlier(places))?;
        if !self.may_delete() || self.term.lock().swept_at.is_some_and(|at| at.elapsed() < sweep_interval) {
            return Ok(());
        }

        // Set before the sweep, because a claim during it asks for another one.
        self.term.lock().swept_at = Some(Instant::now());
        round.sweep().await.inspect_err(|_| self.term.lock().swept_at = None)
    }
}

struct Round<'a> {
    keeper: &'a Keeper,
    /// Objects that may be unneeded.
    batch: Vec<Object>,
    /// Those of them that an earlier chain has named.
    committed: HashSet<SegmentName>,
    /// The segments of [`Places::given_up`]. A list does not tell them from objects of another history.
    given_up: HashSet<SegmentName>,
}

impl Round<'_> {
    async fn sweep(&mut self) -> Result<(), KeeperError> {
        self.add_folder(SEGMENTS).await?;
        self.flush().await
    }

    async fn delete_freed(&mut self, places: &Places) -> Result<(), KeeperError> {
        let image = self.keeper.cluster.image();
        for topic_id in &places.deleted_topics {
            self.add_folder(&format!("{SEGMENTS}{topic_id}/")).await?;
        }
        for ((id, number), archive) in &places.given_up {
            let Some(chain) = &archive.chain else { continue };
            match self.keeper.bucket.reachable_segments(*id, &chain.newest, archive.start_offset).await {
                Ok(segments) => self.given_up.extend(segments.iter().map(|segment| segment.name(*id))),
                Err(_) => {
                    let next = &mut self.keeper.term.lock().freed.places;
                    next.given_up.insert((*id, *number), Arc::clone(archive));
                    next.postponed.insert(*id);
                }
            }
        }

        let mut folders = places.postponed.clone();
        for (id, before) in &places.archives {
            let Some(after) = image.archive(id) else { continue };
            let Some(segments) = freed::segments(&self.keeper.bucket, *id, before, after).await else {
                folders.insert(*id);
                continue;
            };
            for segment in segments {
                self.committed.insert(segment.name(*id));
                self.add(Object { name: segment.name(*id), size_bytes: segment.object_bytes() }).await?;
            }
        }
        for id in folders {
            self.add_folder(&segment::folder(id)).await?;
        }
        self.flush().await
    }

    async fn add_folder(&mut self, folder: &str) -> Result<(), KeeperError> {
        let mut objects = self.keeper.bucket.objects().scan(folder);
        while let Some(listed) = objects.try_next().await? {
            if let Some(name) = SegmentName::parse(&listed.key) {
                self.add(Object { name, size_bytes: listed.size_bytes }).await?;
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn add(&mut self, object: Object) -> Result<(), KeeperError> {
        self.batch.push(object);
        if self.batch.len() < BATCH_OBJECTS { Ok(()) } else { self.flush().await }
    }

    /// Steps 2 to 4 of the order in `keeper.rs`.
    async fn flush(&mut self) -> Result<(), KeeperError> {
        let keeper = self.keeper;
        if self.batch.is_empty() {
            keeper.metrics.set_lag(&[]);
            return Ok(());
        }
        let turn = keeper.turn.lock().await;
        let bases = keeper.list_bases().await?;
        keeper.settle(&bases, false).await?;
        if !keeper.may_delete_freed() {
            return Err(KeeperError::NotOwner);
        }
        let image = keeper.commit_standing(&bases).await?;
        drop(turn);
        let committed = std::mem::take(&mut self.committed);
        let origins = |name: &SegmentName| match committed.contains(name) || self.given_up.contains(name) {
            true => Origin::Committed,
            false => Origin::noted(&image, name),
        };
        let mut judged =
            judge(&keeper.bucket, &image, bases.generation(), std::mem::take(&mut self.batch), &origins).await;
        // A claim may have come meanwhile. It leaves people time to salvage these objects.
        let claimed = keeper.term.lock().claimed.clone();
        let objects = judged.count_unclaimed(&image, claimed.as_deref());
        let due = claimed.filter(|_| keeper.may_delete());
        judged.keep_foreign(|name| due.as_ref().is_some_and(|claimed| claimed.gives_up(&image, name)));
        if objects > 0 {
            warn!(
                objects,
                "the bucket has records that this cluster has never had, so it may run on a backup or a snapshot of its disks. They stay. If the original is gone for good, `ottla bucket claim` says how to save or delete them"
            );
        }
        for (id, error) in judged.unreadable {
            if error.is_loss() {
                let topic = image.topic_name(&id.topic_id).map_or("", |name| &**name);
                warn!(topic, partition = id.partition, %error, "cannot tell which segments are needed, so they stay: run `ottla bucket check`");
            } else {
                keeper.term.lock().freed.places.postponed.insert(id);
            }
        }
        self.delete(&judged.unneeded).await
    }

    async fn delete(&self, mut left: &[Garbage]) -> Result<(), KeeperError> {
        let Keeper { bucket, metrics, .. } = self.keeper;
        metrics.set_lag(left);
        while !left.is_empty() {
            let (now, later) = left.split_at(left.len().min(KEYS_PER_REQUEST));
            let keys = now.iter().map(|one| one.object.name.key()).collect();
            bucket.objects().delete(keys).await?;
            for Garbage { object, reason } in now {
                info!(
                    key = object.name.key(),
                    size_bytes = object.size_bytes,
                    ?reason,
                    "deleted an object in the bucket"
                );
            }
            left = later;
            metrics.set_lag(left);
        }
        Ok(())
    }
}
