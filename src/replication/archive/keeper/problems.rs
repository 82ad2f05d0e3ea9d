//! What the keeper tells people, in the log and in `/why`.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{Keeper, KeeperError};
use crate::bucket::Sight;
use crate::cluster::Cluster;
use crate::cluster::metadata::owner::Standing;
use crate::metrics::{Registry, table};

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A broker that waits longer than this for a base says so.
const BASE_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct Problem {
    /// The kind, for programs.
    pub what: &'static str,
    pub sentence: String,
    pub advice: &'static str,
}

impl Problem {
    pub fn of_standing(standing: Standing) -> Option<Self> {
        let (what, sentence, advice) = match standing {
            Standing::Own => return None,
            Standing::Shared => (
                "bucket_shared",
                "another cluster has written to the bucket, probably a copy or the original of this one: uploads go on, but nothing is deleted there",
                "stop the one that you do not need, and run `ottla bucket claim` on the one that stays; before that, `ottla bucket salvage` can save the records of the other",
            ),
            Standing::Restored => (
                "bucket_restored",
                "this cluster has started from a backup or a copied folder, and its original may need objects in the bucket: uploads go on, but nothing is deleted there",
                "if the original is gone for good, save its newer records with `ottla bucket salvage`, and run `ottla bucket claim`",
            ),
            Standing::Foreign => (
                "bucket_foreign",
                "the bucket belongs to another cluster, or this one is an old backup or copy: nothing is uploaded or deleted there, and all records stay on the disks",
                "give a new cluster its own ottla.bucket.url. A restored one needs this bucket: if its original is gone for good, save its newer records with `ottla bucket salvage`, and run `ottla bucket claim`",
            ),
            Standing::Ousted => (
                "bucket_ousted",
                "another cluster has claimed the bucket, and may delete what it does not need: nothing is uploaded or deleted by this one, and all records stay on the disks",
                "stop this cluster; or run `ottla bucket claim`, at once to take the bucket back, or after you have set a new ottla.bucket.url",
            ),
            Standing::Missing => (
                "bucket_missing",
                "this cluster has records in a bucket, but its mark in bases/ is missing at ottla.bucket.url: nothing is uploaded or deleted there, and all records stay on the disks",
                "set the former URL again, or copy all objects to this one, bases/ last; if they are lost, `ottla bucket claim` goes on with what is left",
            ),
        };
        Some(Self { what, sentence: sentence.to_owned(), advice })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duty {
    Bases,
    Sight,
    OldBases,
    Segments,
}

/// The duties whose last try has failed, and why.
#[derive(Default)]
pub(super) struct Failures(Mutex<BTreeMap<Duty, String>>);

impl Failures {
    pub fn note(&self, duty: Duty, error: Option<&KeeperError>) {
        match error {
            Some(KeeperError::Bucket(error)) => drop(self.0.lock().insert(duty, error.to_string())),
            // The quorum reports its own troubles.
            Some(KeeperError::Quorum(_)) => {}
            Some(KeeperError::NotOwner) | None => drop(self.0.lock().remove(&duty)),
        }
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    /// Only one, because they usually have the same cause.
    fn first(&self) -> Option<Problem> {
        let failures = self.0.lock();
        let (duty, error) = failures.first_key_value()?;
        let effect = match duty {
            Duty::Bases => "cannot confirm that the bucket is this cluster's, so brokers that start upload nothing",
            Duty::Sight => "cannot read this cluster's mark in the bucket, so this node uploads nothing",
            Duty::OldBases | Duty::Segments => "cannot delete unneeded objects in the bucket",
        };
        let advice = "check the bucket, its free space, and this node's rights to list, read, write and delete there; it tries again by itself";
        Some(Problem { what: "bucket_keeper", sentence: format!("{effect}: {error}"), advice })
    }
}

pub(super) fn register_gauge(cluster: &Arc<Cluster>, metrics: &Registry) {
    let cluster = Arc::downgrade(cluster);
    metrics.on_scrape(move |scrape| {
        let Some(cluster) = cluster.upgrade() else { return };
        let has_other = !matches!(cluster.image().owner().standing, Standing::Own | Standing::Missing);
        scrape.set(&table::BUCKET_OTHER_OWNER, &[], f64::from(has_other));
    });
}

impl Keeper {
    pub fn problems(&self) -> Vec<Problem> {
        let standing = self.cluster.image().owner().standing;
        let differs = (standing.keeps_segments() && *self.bucket.sight.lock() == Sight::Lacks).then(|| Problem {
            what: "bucket_differs",
            sentence: "this node does not find what the quorum's leader has written to the bucket: it uploads nothing, and keeps all records on its disks".to_owned(),
            advice: "give all nodes the same ottla.bucket.url and endpoint; with file://, they must all see the same folder. Keep both buckets until `ottla bucket check` misses nothing",
        });
        let waits = self.waits_since.lock().filter(|since| since.elapsed() >= BASE_TIME).map(|_| Problem {
            what: "bucket_unconfirmed",
            sentence: "the quorum's leader has not written to the bucket since this broker started, so this broker uploads nothing".to_owned(),
            advice: "give the controllers the same ottla.bucket.url and keys as the brokers; `ottla why --cluster` shows their errors",
        });
        [Problem::of_standing(standing), differs, self.failures.first().or(waits)].into_iter().flatten().collect()
    }

    /// Logs each kind of problem when it begins and when it ends.
    pub(super) async fn log_problems(&self) {
        let mut logged: Vec<&'static str> = Vec::new();
        loop {
            sleep(LOG_INTERVAL).await;
            let problems = self.problems();
            for Problem { what, sentence, advice } in problems.iter().filter(|one| !logged.contains(&one.what)) {
                warn!(what, "{sentence}. Advice: {advice}");
            }
            let current: Vec<&'static str> = problems.iter().map(|problem| problem.what).collect();
            for what in logged.iter().filter(|what| !current.contains(what)) {
                info!(what, "this problem with the bucket has ended");
            }
            logged = current;
        }
    }
}
