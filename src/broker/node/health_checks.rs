//! Lets a container pass its health check while its broker waits for brokers that start only after that.

use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

use super::Tasks;
use crate::adopt::meeting;
use crate::api::Broker;
use crate::api::dispatch::Dispatcher;
use crate::api::health_checks::HealthChecks;
use crate::metrics::Registry;
use crate::net::listener::Server;

/// Brokers that start together have a quorum by then.
const PATIENCE: Duration = Duration::from_secs(5);

/// Answers until the result is dropped. Only for brokers that have met at a ZooKeeper: with KRaft, Kafka waits too.
pub(super) fn answer_early(broker: &Arc<Broker>, dispatcher: &Arc<Dispatcher>, server: &Server) -> Tasks {
    let mut tasks = Tasks::default();
    let config = broker.config();
    if config.listeners.get(meeting::LISTENER).is_none() || config.static_settings().container_image().is_none() {
        return tasks;
    }

    let server = server.try_clone();
    let checks = HealthChecks { broker: Arc::clone(broker), dispatcher: Arc::clone(dispatcher) };
    tasks.spawn(async move {
        tokio::time::sleep(PATIENCE).await;
        if checks.broker.cluster.image().brokers().count() < 2 {
            return;
        }
        let started = server.and_then(|server| server.start(Arc::new(checks), &Registry::new()));
        match started {
            Ok(_running) => {
                info!("answering only health checks from this container until a majority of the brokers runs");
                std::future::pending::<()>().await;
            }
            Err(error) => warn!(%error, "cannot answer health checks until a majority of the brokers runs"),
        }
    });
    tasks
}
