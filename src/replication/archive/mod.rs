//! Moves records to the bucket, and deletes them there. See `README.md`.

mod builder;
mod copies;
mod eviction;
pub mod keeper;
pub mod known_losses;
pub mod local_starts;
mod maintenance;
mod marker_search;
mod orphans;
mod peers;
mod rebuild;
mod recovery;
mod repair;
mod retention;
mod shrinking;
mod tails;
mod untiering;
mod upload;

use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;
use tracing::{debug, info, warn};

pub use keeper::Keeper;
pub use retention::delete_records;
pub use shrinking::{check_shrinking, drop_check};

use crate::bucket::BucketError;
use crate::cluster::{Cluster, ClusterError};
use crate::log::LogError;
use crate::replica::archiving::{Problem, Work};
use crate::replica::leaders::Leaders;
use crate::replica::manager::SharedConfig;
use crate::replica::partition::ReplicaError;
use crate::replica::{Partition, ReplicaManager};
use crate::store::Health;
use crate::types::time::SharedClock;

/// The log names so many partitions with a problem. If the bucket is away, all have the same.
const MOST_LOGGED: usize = 10;

/// What each broker does for the archives of its partitions.
pub struct Archiver {
    pub replicas: Arc<ReplicaManager>,
    pub cluster: Arc<Cluster>,
    /// The way to other replicas.
    pub leaders: Arc<dyn Leaders>,
    pub config: SharedConfig,
    pub clock: SharedClock,
}

#[derive(Clone, Debug, Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("neither the bucket nor a replica that answers has offsets {} to {}", .0.start, .0.end - 1)]
    NoCopy(Range<i64>),
    /// The work cannot go on yet. The text tells people why.
    #[error("{0}")]
    Waits(String),
    #[error("the work has panicked, which is a bug: please report it with the log")]
    Panicked,
}

impl ArchiveError {
    /// Whether the leader, the archive or the log start has changed meanwhile, which is no fault.
    fn is_outdated(&self) -> bool {
        match self {
            Self::Bucket(_) | Self::NoCopy(_) | Self::Waits(_) | Self::Panicked => false,
            Self::Log(error) | Self::Replica(ReplicaError::Log(error)) => {
                matches!(error, LogError::OffsetOutOfRange { .. } | LogError::Truncating(_))
            }
            Self::Replica(error) => !matches!(error, ReplicaError::Store(_)),
            Self::Cluster(error) => matches!(
                error.kafka_error(),
                ResponseError::InvalidUpdateVersion
                    | ResponseError::NotLeaderOrFollower
                    | ResponseError::UnknownTopicOrPartition
            ),
        }
    }
}

impl Archiver {
    /// Runs until it is dropped.
    pub async fn run(self) {
        if self.replicas.bucket().is_none() {
            // Without a bucket there is nothing to do, unless the cluster has had one.
            self.replicas.archiving().to_evict.some().await;
        }
        let archiver = Arc::new(self);
        tokio::join!(
            tails::upload_when_due(&archiver),
            retention::keep(&archiver),
            eviction::keep(&archiver),
            local_starts::keep(&archiver),
            known_losses::keep(&archiver),
            recovery::keep(&archiver),
            maintenance::keep(&archiver),
            maintenance::report_losses(&archiver)
        );
    }

    fn may_upload(&self) -> bool {
        let (image, id) = (self.cluster.image(), self.replicas.broker_id());
        self.replicas.bucket().is_some_and(|bucket| keeper::may_upload(bucket, &image, id))
    }

    /// `ottla.bucket.interval.ms`
    fn record_time_ms(&self) -> i64 {
        self.cluster.record_time_ms(self.clock.wall_ms())
    }

    fn interval(&self) -> Duration {
        millis(self.config.load().bucket_interval_ms)
    }

    /// Notes how some work has ended, for the log and for `/why`.
    fn note<T>(&self, partition: &Partition, work: Work, result: &Result<T, ArchiveError>) {
        let (topic, index) = (partition.topic(), partition.id().partition);
        let problems = &mut self.replicas.archiving().report.lock().problems;
        let key = (partition.id(), work);
        match result {
            Ok(_) => {
                if problems.remove(&key).is_some() && problems.is_empty() {
                    info!("the work with the bucket goes on");
                }
            }
            Err(error) if error.is_outdated() => debug!(%topic, partition = index, ?work, %error, "trying again"),
            Err(error)
                if work == Work::Recovery
                    && matches!(partition.log().place().store.health(), Health::ReadOnly { .. }) =>
            {
                // The store reports that. Nobody must give up the bucket's records for it.
                problems.remove(&key);
                debug!(%topic, partition = index, %error, "this replica waits for its log directory");
            }
            Err(error) => {
                let since = problems.get(&key).map(|known| known.since);
                if since.is_none() && problems.len() < MOST_LOGGED {
                    let consequence = match work {
                        Work::Upload => {
                            "cannot copy records to the bucket; they stay on the disk, and when that is full, producers are refused"
                        }
                        Work::Retention => "cannot delete old records in the bucket; trying again",
                        Work::Repair => "the bucket lacks records; disks that have them keep them. See `ottla why`",
                        Work::Untiering => "the partition cannot leave the bucket or a broker yet; trying again",
                        Work::Recovery if matches!(error, ArchiveError::Waits(_)) => "this replica waits for a repair",
                        Work::Recovery => {
                            "this replica lacks records that are in the bucket, and waits for them; check this node's ottla.bucket.url and the bucket. To give them up, set the topic's remote.storage.enable=false and remote.log.delete.on.disable=true"
                        }
                    };
                    warn!(%topic, partition = index, %error, "{consequence}");
                }
                let since = since.unwrap_or_else(Instant::now);
                problems.insert(key, Problem { topic: Arc::clone(topic), error: error.to_string(), since });
            }
        }
    }
}

/// A panic must not leave its partition marked as busy for good.
async fn catching_panics<T>(work: impl Future<Output = Result<T, ArchiveError>>) -> Result<T, ArchiveError> {
    AssertUnwindSafe(Box::pin(work)).catch_unwind().await.unwrap_or(Err(ArchiveError::Panicked))
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(ms.max(1).unsigned_abs())
}
