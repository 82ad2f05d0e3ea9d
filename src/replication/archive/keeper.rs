//! The keeper marks the bucket as this cluster's, and deletes what the cluster does not need. Nobody else deletes.
//!
//! Every node with a bucket runs this, but only the quorum's leader keeps. It deletes in this order:
//!
//! 1. It lists segments.
//! 2. It lists the bases. Whoever has uploaded one of these segments has written a base before. If that base is not
//!    ours, the keeper stops.
//! 3. It commits a record. Then its metadata is newer than both lists.
//! 4. It deletes what this metadata neither needs nor can come to need. That stays true, so a pause does no harm.

mod bases;
pub mod check;
pub mod claim;
mod fate;
mod freed;
mod garbage_collector;
pub mod jobs;
pub mod problems;
mod sight;
#[cfg(test)]
mod tests;

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

pub use sight::may_upload;

use crate::bucket::{Bucket, BucketError};
use crate::cluster::metadata::archive::ARCHIVES_SINCE;
use crate::cluster::metadata::owner::Standing;
use crate::cluster::{Cluster, ClusterError};
use crate::metrics::Registry;
use crate::replica::manager::SharedConfig;
use bases::Bases;
use claim::Claimed;
use freed::Freed;
use garbage_collector::DeleteMetrics;
use jobs::Jobs;
use problems::{Duty, Failures};

/// How often the keeper looks at the metadata. It does not subscribe, because requests wait for subscribers.
const TICK: Duration = Duration::from_millis(100);

/// While archives change, a delete interval has so many bases. By them, a backup learns that it is old.
const BASES_PER_INTERVAL: u32 = 10;

/// For the requests with which another keeper answers our first base.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// The longest that the last base delays a stop.
const LAST_BASE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Quorum(#[from] ClusterError),
    #[error("the bucket is not this cluster's alone")]
    NotOwner,
}

pub struct Keeper {
    cluster: Arc<Cluster>,
    bucket: Arc<Bucket>,
    config: SharedConfig,
    metrics: DeleteMetrics,
    /// Held from a list of the bases until its result is committed.
    turn: tokio::sync::Mutex<()>,
    term: Mutex<Term>,
    failures: Failures,
    /// Since when this node's broker has waited for a base.
    waits_since: Mutex<Option<Instant>>,
    jobs: Jobs,
}

/// What the keeper forgets when it stops leading.
#[derive(Default)]
struct Term {
    /// Set while the bucket is ours alone, and has a base of this term.
    deletes_from: Option<Instant>,
    swept_at: Option<Instant>,
    /// Set while the bucket is ours alone, but has refused every base of this term. It may be full.
    refused_since: Option<Instant>,
    /// Set if a person has claimed the bucket. It is not stored, or a snapshot of the disk would inherit the claim.
    claimed: Option<Arc<Claimed>>,
    freed: Freed,
}

impl Keeper {
    pub fn new(cluster: Arc<Cluster>, bucket: Arc<Bucket>, config: SharedConfig, metrics: &Registry) -> Arc<Self> {
        problems::register_gauge(&cluster, metrics);
        Arc::new(Self {
            cluster,
            bucket,
            config,
            metrics: DeleteMetrics::new(metrics),
            turn: tokio::sync::Mutex::default(),
            term: Mutex::default(),
            failures: Failures::default(),
            waits_since: Mutex::default(),
            jobs: Jobs::default(),
        })
    }

    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_while_leading(), self.watch_own_url(), self.log_problems(), self.jobs.end_abandoned());
    }

    /// For a node that stops. Writes a last base, so that every backup from its run is known to be old.
    pub async fn leave(&self) {
        self.jobs.end_all();
        if self.leads() {
            let _ = timeout(LAST_BASE_TIME, self.look(true)).await;
        }
    }

    fn leads(&self) -> bool {
        self.cluster.is_leader() && self.cluster.image().format_version() >= ARCHIVES_SINCE
    }

    async fn keep_while_leading(&self) {
        loop {
            if self.leads() {
                tokio::select! {
                    biased;
                    () = self.follow_metadata() => {}
                    () = self.keep_bases() => {}
                    () = self.keep_deleting() => {}
                }
                *self.term.lock() = Term::default();
                self.failures.clear();
                self.metrics.set_lag(&[]);
            }
            sleep(TICK).await;
        }
    }

    /// Returns when this node does not lead any more.
    async fn follow_metadata(&self) {
        let mut before = self.cluster.image();
        while self.leads() {
            let image = self.cluster.image();
            self.term.lock().freed.note(&before, &image);
            before = image;
            sleep(TICK).await;
        }
    }

    async fn keep_bases(&self) {
        // When the keeper last looked, and how many changes of archives it had seen by then.
        let mut last: Option<(Instant, u64)> = None;
        loop {
            let (began, changes) = (Instant::now(), self.term.lock().freed.changes);
            let has_changed = last.is_none_or(|(_, seen)| seen != changes);
            let pause = self.delete_interval() / if has_changed { BASES_PER_INTERVAL } else { 1 };
            let is_awaited = self.is_base_awaited();
            if is_awaited || last.is_none_or(|(at, _)| at.elapsed() >= pause) {
                let looked = self.look(has_changed || is_awaited).await;
                self.failures.note(Duty::Bases, looked.as_ref().err());
                match looked {
                    Ok(()) => last = Some((began, changes)),
                    Err(KeeperError::Quorum(ClusterError::Superseded)) => {}
                    Err(_) => sleep(self.retry_pause()).await,
                }
            }
            sleep(TICK).await;
        }
    }

    /// Whether a broker has registered since the newest base.
    fn is_base_awaited(&self) -> bool {
        let image = self.cluster.image();
        image.owner().standing.keeps_segments() && image.brokers().any(|broker| !image.may_use_bucket(broker.id))
    }

    async fn look(&self, wants_base: bool) -> Result<(), KeeperError> {
        let _turn = self.turn.lock().await;
        self.settle(&self.list_bases().await?, wants_base).await
    }

    /// Acts on a list of the bases.
    async fn settle(&self, bases: &Bases, wants_base: bool) -> Result<(), KeeperError> {
        let is_own = bases.standing == Standing::Own;
        let is_news = bases.standing != bases.owner.standing;
        // A copy may know all our bases. So we answer it with a new one.
        if bases.standing.keeps_segments() && (wants_base || is_news || !bases.has_own()) {
            let renewed = self.renew_base(bases).await;
            self.note_refusal(is_own && bases.has_own() && matches!(renewed, Err(KeeperError::Bucket(_))));
            renewed?;
            if is_own {
                self.term.lock().deletes_from.get_or_insert(Instant::now() + self.grace());
            }
        } else if is_news {
            self.commit_standing(bases).await?;
        }
        if !is_own {
            let mut term = self.term.lock();
            (term.deletes_from, term.swept_at) = (None, None);
            term.refused_since = None;
            term.claimed = None;
        }
        let outdated = bases.outdated();
        let failure = match self.may_delete() && !outdated.is_empty() {
            true => self.bucket.objects().delete(outdated).await.err().map(KeeperError::from),
            false => None,
        };
        // It is not returned, or each retry would write another base.
        self.failures.note(Duty::OldBases, failure.as_ref());
        Ok(())
    }

    fn may_delete(&self) -> bool {
        self.term.lock().deletes_from.is_some_and(|from| from <= Instant::now())
    }

    fn note_refusal(&self, is_refused: bool) {
        let mut term = self.term.lock();
        let lacks_base = is_refused && term.deletes_from.is_none();
        term.refused_since = lacks_base.then(|| term.refused_since.unwrap_or_else(Instant::now));
    }

    /// The way out of a full bucket: without a base, the keeper still deletes what it has seen people or retention
    /// delete. It does not sweep, because it cannot rule out that it is a copy.
    fn may_delete_freed(&self) -> bool {
        self.may_delete() || self.term.lock().refused_since.is_some_and(|since| since.elapsed() >= self.grace())
    }

    /// How long a new keeper deletes nothing. It cannot tell a restart from a copy. But an original that still runs
    /// lists the bases in each delete interval, and answers.
    fn grace(&self) -> Duration {
        2 * self.delete_interval() + ANSWER_TIME
    }

    fn delete_interval(&self) -> Duration {
        milliseconds(self.config.load().bucket_delete_interval_ms)
    }

    fn retry_pause(&self) -> Duration {
        milliseconds(self.config.load().bucket_interval_ms).min(self.delete_interval())
    }
}

fn milliseconds(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
