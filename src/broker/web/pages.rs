//! The HTTP pages of the node: metrics, health, readiness, consumer lag, and why clients are stuck. They are available
//! from the beginning of a start.

use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

use super::auth::{Guard, Login, Verdict};
use super::server::{Condition, Durability, Pages};
use crate::api::users::page_login::{PageLogins, Refusal};
use crate::config::BrokerConfig;
use crate::metrics::Registry;
use crate::net::limits::ConnectionLimits;
use crate::net::request_memory::RequestMemory;
use crate::net::settings::{BODY_GRACE, BODY_TIME};
use crate::status::lag::{self, Lags};
use crate::status::losses::Losses;
use crate::status::progress::Progress;
use crate::status::why::{self, WhyAsked, readable};
use crate::store::Health;

/// The broker is unhealthy if no request gets memory for this long. It has closed the connections of slow clients by then,
/// so it will not recover without a restart.
const MEMORY_STALL: Duration = BODY_GRACE.saturating_add(BODY_TIME).saturating_mul(2);

pub struct NodePages {
    pub config: Arc<BrokerConfig>,
    pub metrics: Arc<Registry>,
    pub progress: Arc<Progress>,
    pub limits: [Arc<ConnectionLimits>; 2],
    pub losses: Arc<Losses>,
    pub lags: Arc<Lags>,
    pub request_memory: RequestMemory,
    pub logins: PageLogins,
}

impl Pages for NodePages {
    fn metrics(&self) -> String {
        self.metrics.render()
    }

    fn lag(&self) -> Option<String> {
        self.progress.broker().map(|broker| lag::page(broker, &self.lags))
    }

    fn health(&self) -> Condition {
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
        Condition { reasons: reasons.chain(memory).collect() }
    }

    fn warnings(&self) -> Vec<String> {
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
        low_space.chain(uncreated).collect()
    }

    fn readiness(&self) -> Condition {
        let mut condition = self.health();
        condition.reasons.extend(self.warnings());
        condition.reasons.extend(self.progress.awaited());
        condition
    }

    fn durability(&self) -> Durability {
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

    fn guard(&self) -> Option<Guard> {
        super::guard::of(&self.config)
    }

    fn log_in(&self, login: Login) -> BoxFuture<'static, Verdict> {
        let (broker, logins) = (self.progress.broker().cloned(), self.logins.clone());
        Box::pin(async move {
            let Some(broker) = broker else { return Verdict::Starting };
            match logins.check(broker, login.host, login.user, login.password).await {
                Ok(()) => Verdict::Welcome,
                Err(Refusal::WrongLogin) => Verdict::WrongLogin,
                Err(Refusal::NoRight) => Verdict::NoRight,
            }
        })
    }

    fn why(&self, asked: &WhyAsked) -> String {
        match self.progress.broker() {
            Some(broker) => why::page(broker, &self.limits, &self.losses, &self.lags, asked),
            None => why::before_it_serves(&self.progress.awaited().unwrap_or_default(), asked),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;
    use crate::net::settings::ConnectionQuotas;
    use crate::status::progress::Step;

    fn pages() -> NodePages {
        let config = Arc::new(BrokerConfig::new(Settings::default()).unwrap());
        let metrics = Registry::new();
        let progress = Progress::new(&metrics);
        let limits = [(); 2].map(|()| ConnectionLimits::new(ConnectionQuotas::of(&config)));
        let request_memory = RequestMemory::new(1000);
        let (losses, lags, logins) = (Arc::default(), Arc::default(), PageLogins::default());
        NodePages { config, metrics, progress, limits, losses, lags, request_memory, logins }
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_without_memory_for_requests_is_unhealthy() {
        let pages = pages();
        let lane = pages.request_memory.lane(1, false).clone();
        let mut held = Vec::new();
        while let Ok(grant) = tokio::time::timeout(Duration::from_secs(1), lane.clone().reserve(100, 100)).await {
            held.push(grant);
        }
        let waiting = tokio::spawn(lane.reserve(100, 100));
        tokio::time::sleep(MEMORY_STALL).await;
        assert!(pages.health().is_good());
        tokio::time::sleep(Duration::from_secs(1)).await;
        let reasons = pages.health().reasons;
        assert!(reasons.len() == 1 && reasons[0].contains("queued.max.request.bytes"), "{reasons:?}");
        drop(held);
        waiting.await.unwrap();
        assert!(pages.health().is_good());
    }

    #[test]
    fn a_starting_node_reports_what_it_waits_for() {
        let pages = pages();
        let progress = Arc::clone(&pages.progress);
        for (step, message, state) in [
            (Step::OpeningLogDirectories, "opening the log directories", 1),
            (Step::FollowingMetadata, "applying the metadata", 2),
            (Step::Registering, "registering", 2),
            (Step::MakingDeclaredTopics, "ottla.bootstrap.file", 2),
        ] {
            progress.takes(step);
            let reasons = pages.readiness().reasons;
            assert!(reasons.len() == 1 && reasons[0].contains(message), "{reasons:?}");
            // A restart would not help, so the liveness probe must succeed.
            assert!(pages.health().is_good() && pages.lag().is_none());
            let why = pages.why(&WhyAsked { as_text: true, ..WhyAsked::default() });
            assert!(why.starts_with("this broker: the node has been starting for ") && why.contains(message), "{why}");
            assert!(pages.metrics().contains(&format!("kafka_server_kafkaserver_brokerstate {state}\n")));
        }
        progress.stops();
        assert_eq!(pages.readiness().reasons, ["the node is stopping"]);
    }
}
