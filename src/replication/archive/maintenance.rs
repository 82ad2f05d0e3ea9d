//! Starts the rare work on archives, `repair.rs` and `untiering.rs`, and repeats it with a backoff until it succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::peers::Peers;
use super::{Archiver, catching_panics, repair, untiering};
use crate::bucket::segment::SegmentName;
use crate::replica::Partition;
use crate::replica::archiving::Work;
use crate::types::TopicIdPartition;
use crate::types::task::JoinSet;

const PARTITIONS_AT_ONCE: usize = 16;
/// The pause grows by one `ottla.bucket.interval.ms` with each failure, up to so many. Each repair costs a list.
const MOST_INTERVALS: u32 = 30;

type Job = (TopicIdPartition, Work);

struct Backoff {
    failures: u32,
    until: Instant,
}

struct Maintenance {
    archiver: Arc<Archiver>,
    /// Repairs have their own turns, because queued backfills can hold all the others for hours.
    repair_turns: Arc<Semaphore>,
    untiering_turns: Arc<Semaphore>,
    backfill_turns: Arc<Semaphore>,
    /// Each returns whether it has succeeded.
    tasks: JoinSet<(Job, bool)>,
    running: BTreeSet<Job>,
    failed: BTreeMap<Job, Backoff>,
    /// Whether the bucket was gone at the last look.
    has_vanished: bool,
}

pub(super) async fn keep(archiver: &Arc<Archiver>) {
    let mut maintenance = Maintenance {
        archiver: Arc::clone(archiver),
        repair_turns: Arc::new(Semaphore::new(PARTITIONS_AT_ONCE)),
        untiering_turns: Arc::new(Semaphore::new(PARTITIONS_AT_ONCE)),
        backfill_turns: Arc::new(Semaphore::new(1)),
        tasks: JoinSet::new(),
        running: BTreeSet::new(),
        failed: BTreeMap::new(),
        has_vanished: false,
    };
    let mut claimed_in = archiver.cluster.image().owner().first_round;
    loop {
        sleep(archiver.interval()).await;
        maintenance.collect_results();

        // A claim follows a restore, or the loss of a bucket.
        let claim = archiver.cluster.image().owner().first_round;
        let earlier_claim = claimed_in;
        let may_upload = archiver.may_upload();
        if may_upload {
            claimed_in = claim;
        }

        let has_vanished = archiver.replicas.bucket().is_some_and(|bucket| bucket.objects().has_vanished());
        let was_gone = std::mem::replace(&mut maintenance.has_vanished, has_vanished);
        for partition in archiver.replicas.partitions().iter().filter(|partition| partition.archive().is_some()) {
            // A new log has not stored a claim.
            let handled_claim = partition.handled_claim().unwrap_or(earlier_claim);
            let is_claimed = may_upload && handled_claim != claim;
            if has_vanished || is_claimed {
                partition.suspect_all();
            }
            partition.note_handled_claim(if is_claimed { claim } else { handled_claim });

            // Evictions must not wait for the end of a backoff when the bucket is back.
            if is_claimed || (was_gone && !has_vanished) {
                partition.request_audit();
            }
            repair::check_stopped_chain(archiver, partition);
            maintenance.look_at(partition);
        }
    }
}

impl Maintenance {
    fn collect_results(&mut self) {
        while let Some(Ok((job, has_succeeded))) = self.tasks.try_join_next() {
            self.running.remove(&job);
            let failures = self.failed.remove(&job).map_or(0, |backoff| backoff.failures);
            if !has_succeeded {
                let until = Instant::now() + self.archiver.interval() * failures;
                self.failed.insert(job, Backoff { failures: MOST_INTERVALS.min(failures + 1), until });
            }
        }

        let replicas = &self.archiver.replicas;
        self.failed.retain(|job @ (id, work), _| {
            let partition = replicas.partition(id.topic_id, id.partition);
            let is_open = partition.is_some_and(|one| *work == Work::Repair || untiering::is_due(&one));
            if !is_open {
                replicas.archiving().report.lock().problems.remove(job);
            }
            is_open
        });
    }

    fn look_at(&mut self, partition: &Arc<Partition>) {
        for work in [Work::Repair, Work::Untiering] {
            let job = (partition.id(), work);
            // One repair is enough to notice that the bucket is back. More would keep topics from leaving it.
            let is_needless =
                self.has_vanished && work == Work::Repair && self.running.iter().any(|(_, other)| *other == work);
            if is_needless || self.running.contains(&job) {
                continue;
            }
            let is_due = match self.failed.get(&job) {
                _ if work == Work::Repair && partition.take_audit_request() => true,
                Some(backoff) => backoff.until <= Instant::now(),
                None if work == Work::Repair => repair::is_due(partition),
                None => untiering::is_due(partition),
            };
            if is_due {
                self.start(Arc::clone(partition), work);
            }
        }
    }

    fn start(&mut self, partition: Arc<Partition>, work: Work) {
        let job = (partition.id(), work);
        let archiver = Arc::clone(&self.archiver);
        let turns = Arc::clone(if work == Work::Repair { &self.repair_turns } else { &self.untiering_turns });
        let backfill_turns = Arc::clone(&self.backfill_turns);

        self.running.insert(job);
        self.tasks.spawn(async move {
            let _turn = turns.acquire().await;
            let result = match work {
                Work::Repair => catching_panics(repair::run(&archiver, &partition)).await,
                _ if !untiering::is_due(&partition) => Ok(()),
                _ => catching_panics(untiering::run(&archiver, &partition, &backfill_turns)).await,
            };
            archiver.note(&partition, work, &result);
            (job, result.is_ok())
        });
    }
}

/// Tells all replicas of the objects that this node's readers or `ottla bucket check` have found lost.
pub(super) async fn report_losses(archiver: &Archiver) {
    let Some(bucket) = archiver.replicas.bucket() else { return };
    let found = &archiver.replicas.archiving().found_lost;
    let mut known = BTreeSet::new();
    loop {
        let _ = tokio::time::timeout(archiver.interval(), found.some()).await;
        let missed: BTreeSet<String> = bucket.lately_lost().into_iter().map(|(key, _)| key).collect();
        let mut losses = found.take();
        let names = missed.difference(&known).filter_map(|key| SegmentName::parse(key));
        losses.extend(names.map(|name| (name.id, name.base_offset)));
        known = missed;

        let mut by_partition = BTreeMap::<TopicIdPartition, Vec<i64>>::new();
        for (id, offset) in losses {
            by_partition.entry(id).or_default().push(offset);
            if let Some(partition) = archiver.replicas.partition(id.topic_id, id.partition) {
                partition.suspect(offset);
            }
        }
        for (id, offsets) in by_partition {
            let mut peers = Peers::new(archiver, id);
            for offset in offsets {
                peers.report_lost(offset).await;
            }
        }
    }
}
