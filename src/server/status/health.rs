//! Whether a node is healthy and ready, for the probes of Kubernetes and of load balancers. Nothing here waits for a
//! worker thread.

use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

use super::Status;
use super::why::{self, readable};
use crate::api::Broker;
use crate::net::settings::{BODY_GRACE, BODY_TIME};
use crate::store::Health;

/// The broker is unhealthy if no request gets memory for this long. It has closed the connections of slow clients by then,
/// so it will not recover without a restart.
const MEMORY_STALL: Duration = BODY_GRACE.saturating_add(BODY_TIME).saturating_mul(2);

/// The broker is unhealthy if a new task does not begin for this long. Then it serves no client either.
const WORKER_STALL: Duration = Duration::from_secs(30);

/// With less free space, a log directory may be unable to make its next record file.
const NO_SPACE_BYTES: u64 = 4 * 1024 * 1024;

/// Whether something is fine, and if not, why.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Condition {
    /// What is wrong or missing, one short phrase each. Empty if all is well.
    pub reasons: Vec<String>,
}

impl Condition {
    pub fn is_good(&self) -> bool {
        self.reasons.is_empty()
    }
}

/// What an `acks=all` write survives once it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Durability {
    /// `synced`, `replicated` or `written`.
    pub name: &'static str,
    /// The same as a sentence.
    pub meaning: &'static str,
}

/// Finds out whether the node's worker threads still run tasks. Probes have a thread of their own, so their answer
/// alone does not show it.
pub(super) struct WorkerCheck {
    runtime: Handle,
    /// When a task was spawned that has not run yet.
    spawned_at: Arc<Mutex<Option<Instant>>>,
}

impl WorkerCheck {
    pub fn of_this_runtime() -> Self {
        Self { runtime: Handle::current(), spawned_at: Arc::default() }
    }

    /// How long the task of an earlier call has been waiting for a worker.
    fn stalled_for(&self) -> Duration {
        let mut spawned_at = self.spawned_at.lock();
        if let Some(at) = *spawned_at {
            return at.elapsed();
        }
        *spawned_at = Some(Instant::now());
        let shared = Arc::clone(&self.spawned_at);
        self.runtime.spawn(async move { *shared.lock() = None });
        Duration::ZERO
    }
}

pub fn stall_limit(broker: &Broker) -> Duration {
    Duration::from_millis(broker.config().disk_stall_timeout_ms.unsigned_abs())
}

/// A sentence for each log directory that hangs, and for the metadata log.
pub fn hung_disks(broker: &Broker) -> Vec<String> {
    let limit = stall_limit(broker);
    let hangs = |what: &str, time| format!("the disk of {what} has not answered for {}", readable(time));

    let stores = broker.replicas.stores().iter().filter_map(|store| {
        let time = store.stall(limit)?;
        let what = format!("log directory {}", store.path().display());
        if store.restart_helps() {
            let time = readable(time);
            return Some(format!(
                "{what} is full, and its writes and deletions have waited for {time}: free some space, or restart the broker"
            ));
        }

        // Writes also wait on a volume without any space, and a start would fail there.
        let is_full = store.space().is_ok_and(|space| space.usable_bytes < NO_SPACE_BYTES);
        (!is_full).then(|| hangs(&what, time))
    });
    let metadata = broker.cluster.stall(limit).map(|time| hangs("the metadata log", time));
    stores.chain(metadata).collect()
}

/// Not all strays go by themselves when the disk is full, and no topic shows their space.
fn strays_on_full_broker(broker: &Broker) -> Option<String> {
    let is_full = broker.replicas.stores().iter().any(|store| matches!(store.health(), Health::LowSpace { .. }));
    let count = if is_full { broker.replicas.stray_count() } else { 0 };
    (count > 0).then(|| {
        format!(
            "partitions that were set aside take space on this broker ({count} in all). Stop it, and list them with `ottla store strays`. If nobody needs their records, `ottla store strays --remove` deletes them"
        )
    })
}

impl Status {
    /// Good as long as a restart would not help.
    pub fn health(&self) -> Condition {
        // Without a broker, nothing has failed yet: a failed start ends the process.
        let stores = self.progress.broker().into_iter().flat_map(|broker| broker.replicas.stores());
        let reasons = stores.filter_map(|store| match store.health() {
            Health::Writable => None,
            // A restart would not free space, so this is a warning.
            Health::LowSpace { .. } => None,
            // Neither would it repair a disk.
            Health::ReadOnly { .. } if store.offline().is_some() => None,
            Health::ReadOnly { reason } => {
                Some(format!("log directory {} is read-only because a write failed: {reason}", store.path().display()))
            }
        });
        let stalled = self.request_memory.stalled_for();
        let memory = (stalled > MEMORY_STALL)
            .then(|| format!("no request has got memory for {} (queued.max.request.bytes)", readable(stalled)));
        let stalled = self.workers.stalled_for();
        let workers =
            (stalled > WORKER_STALL).then(|| format!("no worker thread has been free for {}", readable(stalled)));
        let disks = self.progress.broker().map(|broker| hung_disks(broker)).unwrap_or_default();
        let is_stale = self.progress.broker().is_some_and(|broker| broker.cluster.is_stale());
        let metadata =
            is_stale.then(|| "this node lacks metadata because it could not write its metadata log".to_owned());
        Condition { reasons: reasons.chain(disks).chain(metadata).chain(memory).chain(workers).collect() }
    }

    /// Problems that a restart would not solve.
    pub fn warnings(&self) -> Vec<String> {
        let Some(broker) = self.progress.broker() else { return Vec::new() };
        let low_space = broker.replicas.stores().iter().filter_map(|store| match store.health() {
            Health::LowSpace { free_bytes, needed_bytes } => {
                let path = store.path().display();
                Some(format!(
                    "log directory {path} has {free_bytes} bytes free, but needs {needed_bytes} to accept records"
                ))
            }
            Health::Writable | Health::ReadOnly { .. } => store.offline().map(|error| error.to_string()),
        });
        // Probes do not log in, and the sentence names a topic.
        let uncreated = why::uncreated_partitions(broker).map(|sentence| match self.config.http_login_required {
            true => "a partition could not be created: see /why".to_owned(),
            false => sentence,
        });
        low_space.chain(strays_on_full_broker(broker)).chain(uncreated).collect()
    }

    /// Good when the node can serve clients.
    pub fn readiness(&self) -> Condition {
        let mut condition = self.health();
        condition.reasons.extend(self.warnings());
        // A removed node would otherwise stop every rollout, and use up the disruption budget.
        if !self.progress.idles_as_removed(self.config.node_id) {
            condition.reasons.extend(self.progress.awaited());
        }
        condition
    }

    pub fn durability(&self) -> Durability {
        // Of a partition with one in-sync replica. With several, all of them have the write.
        match self.config.sync_single_replica {
            true => Durability {
                name: "synced",
                meaning: "an acks=all write is on stable storage when it is acknowledged: it survives a power failure, but not the loss of the disk",
            },
            false => Durability {
                name: "written",
                meaning: "an acks=all write has been passed to the operating system when it is acknowledged: it survives a crash of the process, but not a power failure (ottla.sync.single.replica=false)",
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::progress::Step;
    use crate::status::why::WhyAsked;

    #[tokio::test]
    async fn a_broker_whose_workers_run_nothing_is_unhealthy() {
        let status = Status::starting(&[]);
        assert!(status.health().is_good());
        // This test has the only worker, so the check's task has not run.
        *status.workers.spawned_at.lock().as_mut().unwrap() -= WORKER_STALL + Duration::from_secs(1);
        let reasons = status.health().reasons;
        assert!(reasons.len() == 1 && reasons[0].contains("no worker thread"), "{reasons:?}");
        tokio::spawn(async {}).await.unwrap();
        assert!(status.health().is_good());
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_without_memory_for_requests_is_unhealthy() {
        let status = Status::starting(&[]);
        let lane = status.request_memory.lane(1, false).clone();
        let mut held = Vec::new();
        while let Ok(grant) = tokio::time::timeout(Duration::from_secs(1), lane.clone().reserve(100, 100)).await {
            held.push(grant);
        }
        let waiting = tokio::spawn(lane.reserve(100, 100));
        tokio::time::sleep(MEMORY_STALL).await;
        assert!(status.health().is_good());
        tokio::time::sleep(Duration::from_secs(1)).await;
        let reasons = status.health().reasons;
        assert!(reasons.len() == 1 && reasons[0].contains("queued.max.request.bytes"), "{reasons:?}");
        drop(held);
        waiting.await.unwrap();
        assert!(status.health().is_good());
    }

    #[tokio::test]
    async fn a_starting_node_reports_what_it_waits_for() {
        let status = Status::starting(&[]);
        let progress = Arc::clone(&status.progress);
        for (step, message, state) in [
            (Step::OpeningLogDirectories, "opening the log directories", 1),
            (Step::FollowingMetadata, "applying the metadata", 2),
            (Step::Registering, "registering", 2),
            (Step::MakingDeclaredTopics, "ottla.bootstrap.file", 2),
        ] {
            progress.takes(step);
            let reasons = status.readiness().reasons;
            assert!(reasons.len() == 1 && reasons[0].contains(message), "{reasons:?}");
            // A restart would not help, so the liveness probe must succeed.
            assert!(status.health().is_good() && status.lag().await.unwrap().is_none());
            let why = status.why(WhyAsked::default()).await.unwrap().text();
            assert!(why.starts_with("this broker: the node has been starting for ") && why.contains(message), "{why}");
            assert!(status.metrics.render().contains(&format!("kafka_server_kafkaserver_brokerstate {state}\n")));
        }
        progress.stops();
        assert_eq!(status.readiness().reasons, ["the node is stopping"]);
    }
}
