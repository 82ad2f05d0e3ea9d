//! What a node can tell about itself and its cluster: its health, why clients wait, how far groups are behind.
//!
//! [`Status`] is the way in. This room only reads the state of the others, and knows nothing of HTTP. Who asks this
//! node must have checked the right to see names. Other nodes check it again ([`cluster`]).

pub mod bucket;
pub mod cluster;
mod exporter;
pub mod few_replicas;
pub mod gauges;
pub mod health;
pub mod lag;
pub mod losses;
pub mod progress;
pub mod shared_addresses;
pub mod why;

use std::sync::{Arc, OnceLock};
use thiserror::Error;
use tokio::sync::Semaphore;

use crate::api::local_client::LocalClients;
use crate::bucket::cloud::Cloud;
use crate::config::BrokerConfig;
use crate::metrics::Registry;
use crate::net::limits::ConnectionLimits;
use crate::net::request_memory::RequestMemory;
use cluster::Dialers;
use health::WorkerCheck;
use lag::{LagReport, Lags};
use losses::Losses;
use progress::Progress;
use why::{WhyAsked, WhyReport};

/// How many reports are made at a time. Each needs a thread and memory for all that it names. Others wait.
pub const MAX_REPORTS: usize = 8;

/// The code that makes a report has panicked, or the node has ended.
#[derive(Clone, Copy, Debug, Error)]
#[error("making the report failed: see the node's log")]
pub struct ReportFailed;

/// The status of one node, from the beginning of its start.
pub struct Status {
    /// What the node has started with.
    pub config: Arc<BrokerConfig>,
    pub metrics: Arc<Registry>,
    pub progress: Arc<Progress>,
    pub losses: Arc<Losses>,
    pub lags: Arc<Lags>,
    /// Empty without `ottla.bucket.url`.
    pub cloud: OnceLock<Arc<Cloud>>,
    /// A sentence, while there is or may be a second cluster at this broker's ZooKeeper.
    pub second_cluster: parking_lot::Mutex<Option<String>>,
    limits: [Arc<ConnectionLimits>; 2],
    request_memory: RequestMemory,
    dialers: Arc<dyn Dialers>,
    clients: OnceLock<LocalClients>,
    workers: WorkerCheck,
    reports: Arc<Semaphore>,
}

impl Status {
    /// Must be called on the node's runtime.
    pub fn new(
        config: Arc<BrokerConfig>,
        limits: [Arc<ConnectionLimits>; 2],
        request_memory: RequestMemory,
        dialers: Arc<dyn Dialers>,
    ) -> Arc<Self> {
        let metrics = Registry::new();
        Arc::new(Self {
            config,
            progress: Progress::new(&metrics),
            metrics,
            losses: Arc::default(),
            lags: Arc::default(),
            cloud: OnceLock::new(),
            second_cluster: parking_lot::Mutex::default(),
            limits,
            request_memory,
            dialers,
            clients: OnceLock::new(),
            workers: WorkerCheck::of_this_runtime(),
            reports: Arc::new(Semaphore::new(MAX_REPORTS)),
        })
    }

    /// The node serves clients from now on, and answers the questions of other nodes.
    pub fn serves(self: &Arc<Self>, clients: LocalClients) {
        let broker = Arc::clone(clients.broker());
        let _ = self.clients.set(clients);
        self.progress.serves(&broker);
        self.answer_nodes(&broker);
    }

    /// `None` until the node serves clients.
    pub fn clients(&self) -> Option<&LocalClients> {
        self.clients.get()
    }

    /// Whether the listeners for clients take no connection from this address.
    pub fn bars(&self, ip: std::net::IpAddr) -> bool {
        let [of_brokers, _] = &self.limits;
        of_brokers.bars(ip.to_canonical())
    }

    /// Why the clients of this node wait.
    pub async fn why(self: &Arc<Self>, asked: WhyAsked) -> Result<WhyReport, ReportFailed> {
        self.report(move |status| match status.progress.broker() {
            Some(broker) => why::report(status, broker, &asked),
            None => why::before_it_serves(&status.progress.awaited().unwrap_or_default()),
        })
        .await
    }

    /// How far the groups that this node coordinates are behind. `None` until the node serves clients.
    pub async fn lag(self: &Arc<Self>) -> Result<Option<LagReport>, ReportFailed> {
        self.report(|status| Some(lag::report(status.progress.broker()?, &status.lags))).await
    }

    /// Runs work that blocks or takes milliseconds on a thread for that, [`MAX_REPORTS`] at a time.
    pub async fn report<T: Send + 'static>(
        self: &Arc<Self>,
        make: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, ReportFailed> {
        let turn = Arc::clone(&self.reports).acquire_owned().await;
        let status = Arc::clone(self);
        let made = tokio::task::spawn_blocking(move || {
            // The work goes on if its caller leaves, so the turn ends here.
            let _turn = turn;
            make(&status)
        });
        made.await.map_err(|_| ReportFailed)
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
impl Status {
    /// Of a node that has only begun its start.
    pub fn starting(overrides: &[(&str, &str)]) -> Arc<Self> {
        struct Plaintext;
        impl Dialers for Plaintext {
            fn to_brokers(&self) -> Result<Arc<crate::security::dial::Dialer>, String> {
                Ok(Arc::default())
            }

            fn to_controllers(&self) -> Arc<crate::security::dial::Dialer> {
                Arc::default()
            }
        }
        let mut settings = crate::config::Settings::default();
        for (name, value) in overrides {
            settings.set(*name, *value, crate::config::Origin::Ottla);
        }
        let config = Arc::new(BrokerConfig::new(settings).unwrap());
        let limits = [(); 2].map(|()| ConnectionLimits::new(crate::net::settings::ConnectionQuotas::of(&config)));
        Self::new(config, limits, RequestMemory::new(1000), Arc::new(Plaintext))
    }
}
